//! Clusters with the table of `twofold-bench lookup`, for benchmarks.

use std::process::Command;

use crate::{Cluster, binary, run};

/// What a row takes at most, with its share of what is not rows.
const ROW_BYTES: u64 = 256;
const MEMORY_LEAST: u64 = 256 << 20;

/// A cluster with so many rows.
///
/// # Panics
/// If it cannot be started or filled.
pub fn filled(rows: u64) -> Cluster {
    let cluster = Cluster::start(&[]);
    let memory = (rows * ROW_BYTES).max(MEMORY_LEAST) >> 20;
    cluster.reconfigure(|config| {
        config.replace("[cluster]", &format!("[cluster]\ndata_memory = \"{memory}MiB\""))
    });
    let filled = run(&mut lookup(&cluster, rows, &["--phases", "insert", "--in-flight", "1600"]));
    assert!(filled.status.success(), "{}", String::from_utf8_lossy(&filled.stderr));
    cluster
}

/// The command `twofold-bench lookup` for that cluster.
pub fn lookup(cluster: &Cluster, rows: u64, arguments: &[&str]) -> Command {
    let mut command = Command::new(binary("twofold-bench"));
    command.args(["lookup", "--mgm", &cluster.management(), "--rows", &rows.to_string()]).args(arguments);
    command
}
