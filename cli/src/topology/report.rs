//! Node groups and moves as text.

use twofold_grpc::management::{
    LoadStatus, TopologyStatus,
    topology_status::{Amount, Change, Group, Transfer},
};
use twofold_mgmnode::topology::describe_size;
use twofold_proto::error::counted;

/// A table of the groups. A value that the change alters is followed by its target.
pub fn groups(status: &TopologyStatus, load: &LoadStatus) -> String {
    let measured = |text: String| if status.measured { text } else { "?".into() };
    let row = |group: &Group| {
        let changing = |show: fn(Amount) -> String| match [group.current, group.target]
            .map(|amount| show(amount.unwrap_or_default()))
        {
            [current, target] if current == target => current,
            [current, target] => format!("{current} -> {target}"),
        };
        let own = load.groups.iter().find(|own| own.id == group.id);
        let percent = group.used_bytes * 100 / own.map_or(status.data_memory, |own| own.data_memory).max(1);
        [
            group.id.to_string(),
            group.nodes.values().cloned().collect::<Vec<_>>().join(", "),
            format!("{} of {}", group.nodes_up, group.nodes.len()),
            changing(|amount| amount.partitions.to_string()),
            measured(changing(|amount| amount.rows.to_string())),
            measured(changing(|amount| describe_size(amount.bytes))),
            measured(format!("{} ({percent}%)", describe_size(group.used_bytes))),
        ]
    };
    let header = ["GROUP", "NODES", "UP", "PARTITIONS", "ROWS", "DATA", "MEMORY"].map(String::from);
    let rows: Vec<_> = [header].into_iter().chain(status.groups.iter().map(row)).collect();
    twofold_grpc::show::aligned(&rows)
}

/// Tables of the groups' load, and of the partitions and keys with at least one operation per second.
pub fn load(load: &LoadStatus) -> String {
    fn table(header: [&str; 4], rows: impl Iterator<Item = [String; 4]>) -> Option<String> {
        let rows: Vec<_> = [header.map(String::from)].into_iter().chain(rows).collect();
        (rows.len() > 1).then(|| twofold_grpc::show::aligned(&rows))
    }
    let groups = load.groups.iter().map(|group| {
        [
            group.id.to_string(),
            format!("{:.0}", group.rate),
            describe_size(group.data_memory),
            group.zones.join(", "),
        ]
    });
    let partitions = load.partitions.iter().filter(|hot| hot.rate >= 1.0).map(|hot| {
        [
            hot.partition.to_string(),
            format!("{:.0}", hot.rate),
            hot.group.to_string(),
            describe_size(hot.bytes),
        ]
    });
    let keys = load.keys.iter().filter(|hot| hot.rate >= 1.0).map(|hot| {
        [
            hot.table.escape_debug().to_string(),
            format!("{:.0}", hot.rate),
            hot.partition.to_string(),
            hot.key.clone(),
        ]
    });
    let tables = [
        table(["GROUP", "OPS/S", "CAPACITY", "ZONES"], groups),
        table(["PARTITION", "OPS/S", "GROUP", "DATA"], partitions),
        table(["TABLE", "OPS/S", "PARTITION", "KEY"], keys),
    ];
    tables.into_iter().flatten().collect::<Vec<_>>().join("\n")
}

fn transfer(transfer: &Transfer) -> String {
    let Amount { partitions, rows, bytes } = transfer.amount.unwrap_or_default();
    let (partitions, rows) = (counted(partitions as usize, "partition"), counted(rows as usize, "row"));
    format!(
        "  group {} -> group {}: {partitions}, {rows}, {}",
        transfer.from_group,
        transfer.to_group,
        describe_size(bytes)
    )
}

/// What a new change will move.
pub fn plan(status: &TopologyStatus) -> String {
    let Some(change) = &status.change else { return String::new() };
    let left = counted((change.total_partitions - change.moved_partitions) as usize, "partition");
    let transfers: String = change.transfers.iter().map(|each| transfer(each) + "\n").collect();
    format!("{}: {left} to move\n{transfers}", change.description)
}

pub fn activity(change: &Change) -> String {
    format!(
        "{} of {} moved: {}",
        change.moved_partitions,
        counted(change.total_partitions as usize, "partition"),
        change.activity
    )
}

pub fn progress(status: &TopologyStatus) -> String {
    let Some(change) = &status.change else { return "no partitions are being moved\n".into() };
    let transfers: String =
        change.transfers.iter().map(|each| format!("{} ({})\n", transfer(each), each.phase)).collect();
    format!("{} (rate limit: {})\n{}\n{transfers}", change.description, change.rate, activity(change))
}
