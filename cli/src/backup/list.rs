//! The output of `twofold backup list`.

use indicatif::HumanBytes;
use serde_json::{Value, json};
use twofold_backup::{Backup, Inventory, Range, time};

pub fn print(inventory: &Inventory) {
    if let Err(empty) = inventory.require_backups() {
        return println!("{empty}");
    }
    println!("{:25}  {:24}  {:16}  {:>12}  {:>11}", "BACKUP", "AS OF", "CLUSTER", "ROWS", "SIZE");
    for Backup { id, manifest } in &inventory.backups {
        let (time, size) = (time::format(manifest.time), HumanBytes(manifest.bytes()).to_string());
        let note = if manifest.is_encrypted() { "  encrypted" } else { "" };
        println!("{id}  {time}  {:016x}  {:12}  {size:>11}{note}", manifest.position.cluster, manifest.rows);
    }
    for id in inventory.unfinished.keys() {
        println!("{id}  unfinished");
    }
    for (id, problem) in &inventory.damaged {
        println!("{id}  {problem}");
    }
    for range in inventory.ranges().iter().filter(|range| range.first != range.last) {
        println!("cluster {:016x} is recoverable from {range}", range.first.0.cluster);
    }
}

pub fn json(inventory: &Inventory) -> Value {
    let backups = inventory.backups.iter().map(|Backup { id, manifest }| {
        json!({
            "id": id,
            "cluster": format!("{:016x}", manifest.position.cluster),
            "time": time::format(manifest.time),
            "epoch": manifest.position.epoch.to_string(),
            "token": manifest.position.to_string(),
            "rows": manifest.rows,
            "changes": manifest.changes,
            "bytes": manifest.bytes(),
            "encrypted": manifest.is_encrypted(),
        })
    });
    let ranges = inventory.ranges().into_iter().map(|Range { first, last }| {
        json!({
            "cluster": format!("{:016x}", first.0.cluster),
            "from": time::format(first.1),
            "until": time::format(last.1),
            "first_epoch": first.0.epoch.to_string(),
            "last_epoch": last.0.epoch.to_string(),
        })
    });
    let damaged =
        inventory.damaged.iter().map(|(id, problem)| json!({ "id": id, "problem": problem.to_string() }));
    json!({
        "backups": Value::from_iter(backups),
        "unfinished": Value::from_iter(inventory.unfinished.keys().cloned()),
        "damaged": Value::from_iter(damaged),
        "ranges": Value::from_iter(ranges),
    })
}
