//! Clusters with the table of `twofold-bench lookup`, for benchmarks.

use std::process::Command;

use crate::{Cluster, binary, run};

/// What a row takes at most beside its values and a quarter of their size, with its share of what is not rows.
const OVERHEAD_BYTES: u64 = 131;
const MEMORY_LEAST: u64 = 256 << 20;

/// A cluster with so many rows.
///
/// # Panics
/// If it cannot be started or filled.
pub fn filled(rows: u64) -> Cluster {
    filled_with(rows, 100)
}

/// Likewise, with rows of so many bytes beside their keys.
///
/// # Panics
/// If it cannot be started or filled.
pub fn filled_with(rows: u64, row_size: u64) -> Cluster {
    let cluster = Cluster::start(&[]);
    let memory = (rows * (row_size + row_size / 4 + OVERHEAD_BYTES)).max(MEMORY_LEAST) >> 20;
    cluster.reconfigure(|config| {
        config.replace("[cluster]", &format!("[cluster]\ndata_memory = \"{memory}MiB\""))
    });
    let arguments = ["--phases", "insert", "--in-flight", "1600", "--row-size", &row_size.to_string()];
    let filled = run(&mut lookup(&cluster, rows, &arguments));
    assert!(filled.status.success(), "{}", String::from_utf8_lossy(&filled.stderr));
    cluster
}

/// The command `twofold-bench lookup` for that cluster.
pub fn lookup(cluster: &Cluster, rows: u64, arguments: &[&str]) -> Command {
    let mut command = Command::new(binary("twofold-bench"));
    command.args(["lookup", "--mgm", &cluster.management(), "--rows", &rows.to_string()]).args(arguments);
    command
}
