//! Checks the memory of the node groups, and reports moves in progress.

use twofold_grpc::management::TopologyStatus;

use super::Finding;

/// Inserts and moves stop at 95%.
const FULL_PERCENT: u64 = 90;

pub fn findings(status: &TopologyStatus) -> Vec<Finding> {
    let full = status.groups.iter().filter_map(|group| {
        let percent = group.used_bytes * 100 / status.data_memory.max(1);
        let text = format!("node group {} uses {percent}% of data_memory", group.id);
        (percent >= FULL_PERCENT)
            .then(|| Finding::warning("groups", text, "raise data_memory, add a node group or delete rows"))
    });
    let change = status.change.iter().map(|change| {
        let text = format!("{} has not finished: {}", change.description, change.activity);
        Finding::warning("groups", text, "see `twofold rebalance status`")
    });
    full.chain(change).collect()
}

#[cfg(test)]
mod tests {
    use twofold_grpc::management::topology_status::{Change, Group};

    use super::*;

    #[test]
    fn full_groups_and_unfinished_changes_are_reported() {
        let groups =
            [(0, 89), (1, 93)].map(|(id, used_bytes)| Group { id, used_bytes, ..Group::default() }).into();
        let change = Some(Change {
            description: "rebalancing".into(),
            activity: "paused".into(),
            ..Change::default()
        });
        let found =
            findings(&TopologyStatus { groups, change, data_memory: 100, ..TopologyStatus::default() });
        let texts: Vec<_> = found.iter().map(|finding| &finding.measured).collect();
        assert_eq!(texts, ["node group 1 uses 93% of data_memory", "rebalancing has not finished: paused"]);
    }
}
