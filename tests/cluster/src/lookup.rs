//! Clusters with the table of `twofold-bench lookup`, for benchmarks.

use std::{collections::BTreeMap, fs, process::Command};

use serde_json::Value;

use crate::{Cluster, binary, run};

/// What a row takes at most beside its values and a quarter of their size, with its share of what is not rows.
const OVERHEAD_BYTES: u64 = 131;
const MEMORY_LEAST: u64 = 256 << 20;

/// A cluster with so many rows.
///
/// # Panics
/// If it cannot be started or filled.
pub fn filled(rows: u64) -> Cluster {
    filled_with(rows, 100).0
}

/// Likewise, with rows of so many bytes beside their keys, and with the result of the inserts.
///
/// # Panics
/// If it cannot be started or filled.
pub fn filled_with(rows: u64, row_size: u64) -> (Cluster, Phase) {
    let cluster = Cluster::start(&[]);
    let memory = (rows * (row_size + row_size / 4 + OVERHEAD_BYTES)).max(MEMORY_LEAST) >> 20;
    cluster.reconfigure(|config| {
        config.replace("[cluster]", &format!("[cluster]\ndata_memory = \"{memory}MiB\""))
    });
    let arguments = ["--phases", "insert", "--in-flight", "1600", "--row-size", &row_size.to_string()];
    let mut inserts = Phase::default();
    inserts.run(&cluster, rows, &arguments);
    (cluster, inserts)
}

/// The sum of one or more runs of a phase of `twofold-bench lookup`.
#[derive(Default, Debug)]
pub struct Phase {
    /// Successful operations.
    pub operations: u64,
    /// The measured time.
    pub seconds: f64,
    /// The longest latency.
    pub slowest_ms: f64,
    /// The operations that failed, by error.
    pub failed: BTreeMap<String, u64>,
    /// The requests that the client repeated, by error.
    pub retried: BTreeMap<String, u64>,
}

impl Phase {
    /// Runs the benchmark with these arguments, which name one phase, and adds its result.
    ///
    /// # Panics
    /// If the benchmark fails.
    pub fn run(&mut self, cluster: &Cluster, rows: u64, arguments: &[&str]) {
        let file = cluster.file("phase.json");
        let mut command = lookup(cluster, rows, arguments);
        let output = run(command.args(["--warm-up", "0", "--cool-down", "0", "--json"]).arg(&file));
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let report: Value =
            serde_json::from_slice(&fs::read(&file).expect("it was written")).expect("it is JSON");
        let result = &report["results"][0];
        self.operations += result["operations"].as_u64().expect("a result has operations");
        self.seconds += result["seconds"].as_f64().expect("a result has a duration");
        self.slowest_ms = self.slowest_ms.max(result["latency_us"]["max"].as_f64().unwrap_or(0.0) / 1000.0);
        for (name, sums) in [("failed", &mut self.failed), ("retried", &mut self.retried)] {
            for (error, count) in result[name].as_object().into_iter().flatten() {
                *sums.entry(error.clone()).or_default() += count.as_u64().unwrap_or(0);
            }
        }
    }

    /// Operations per second.
    pub fn rate(&self) -> f64 {
        self.operations as f64 / self.seconds
    }

    /// The requests that a data node has refused, whether or not a retry has succeeded.
    pub fn refused(&self) -> u64 {
        self.failed.values().chain(self.retried.values()).sum()
    }
}

/// The command `twofold-bench lookup` for that cluster.
pub fn lookup(cluster: &Cluster, rows: u64, arguments: &[&str]) -> Command {
    let mut command = Command::new(binary("twofold-bench"));
    command.args(["lookup", "--mgm", &cluster.management(), "--rows", &rows.to_string()]).args(arguments);
    command
}
