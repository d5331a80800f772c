//! The node groups as JSON, for the command line and the console.

use serde_json::{Value, json};

use crate::management::{
    TopologyStatus,
    topology_status::{Amount, Change, Group, Transfer},
};

/// The status with the field names of its protobuf message.
pub fn json(status: &TopologyStatus) -> Value {
    let amount = |amount: Option<Amount>| {
        let Amount { partitions, rows, bytes } = amount.unwrap_or_default();
        json!({ "partitions": partitions, "rows": rows, "bytes": bytes })
    };
    let group = |Group { id, nodes, nodes_up, current, target, used_bytes }: &Group| {
        json!({
            "id": id, "nodes": nodes, "nodes_up": nodes_up, "current": amount(*current), "target": amount(*target),
            "used_bytes": used_bytes,
        })
    };
    let transfer = |of: &Transfer| json!({ "from_group": of.from_group, "to_group": of.to_group, "phase": of.phase, "amount": amount(of.amount) });
    let change = |change: &Change| {
        json!({
            "description": change.description, "activity": change.activity, "rate": change.rate, "paused": change.paused,
            "total_partitions": change.total_partitions, "moved_partitions": change.moved_partitions,
            "transfers": Value::from_iter(change.transfers.iter().map(transfer)),
        })
    };
    json!({
        "groups": Value::from_iter(status.groups.iter().map(group)),
        "data_memory": status.data_memory,
        "measured": status.measured,
        "change": status.change.as_ref().map(change),
    })
}

/// The load of the node groups, as `twofold group load --json` prints it.
pub fn load_json(load: &crate::management::LoadStatus) -> Value {
    let groups = load.groups.iter().map(|group| {
        json!({ "id": group.id, "data_memory": group.data_memory, "rate": group.rate, "zones": group.zones })
    });
    let partitions = load.partitions.iter().map(
        |hot| json!({ "partition": hot.partition, "group": hot.group, "rate": hot.rate, "bytes": hot.bytes }),
    );
    let keys = load.keys.iter().map(
        |hot| json!({ "table": hot.table, "key": hot.key, "partition": hot.partition, "rate": hot.rate }),
    );
    json!({
        "groups": Value::from_iter(groups),
        "partitions": Value::from_iter(partitions),
        "keys": Value::from_iter(keys),
    })
}
