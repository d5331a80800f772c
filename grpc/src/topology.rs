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
