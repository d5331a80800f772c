//! `twofold-endurance`: whether a cluster of real size takes a long load, a rejoin and a restart without refusing a write.

use std::{
    process::ExitCode,
    thread,
    time::{Duration, Instant},
};

use clap::Parser;
use serde_json::Value;
use twofold_cluster_tests::{Cluster, Phase, filled_with};

/// Loads a cluster and updates random rows as fast as it can. Then kills one data node under these updates,
/// and finally both.
///
/// Fails if a write is refused, a node restarts without having been killed, or a row is missing. The defaults
/// need 17 GB of memory and 35 GB of disk space.
#[derive(Parser)]
#[command(name = "twofold-endurance", version)]
struct Arguments {
    /// Number of rows
    #[arg(long, default_value_t = 30_000_000)]
    rows: u64,
    /// Row size in bytes, excluding the 8-byte key
    #[arg(long, default_value_t = 192)]
    row_size: u64,
    /// Duration of the updates before the first kill
    #[arg(long, default_value_t = 20.0)]
    minutes: f64,
}

const NODES: [&str; 2] = ["data1", "data2"];
const RECOVERY_MAX: Duration = Duration::from_secs(1800);
/// Longer than it takes a commit to become durable.
const SETTLE: Duration = Duration::from_secs(5);

struct Run {
    arguments: Arguments,
    cluster: Cluster,
    /// The processes of [`NODES`] after the last kill.
    pids: [Option<u64>; 2],
    problems: Vec<String>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if cfg!(debug_assertions) {
        println!("this is a development build: results are not representative");
    }
    let (cluster, inserts) = filled_with(arguments.rows, arguments.row_size);
    let pids = NODES.map(|name| cluster.pid(name));
    let mut run = Run { arguments, cluster, pids, problems: Vec::new() };
    run.report("load", &inserts, inserts.refused());
    run.update_steadily();
    run.rejoin();
    run.restart();
    run.problems.iter().for_each(|problem| eprintln!("{problem}"));
    if run.problems.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

impl Run {
    fn update(&self, updates: &mut Phase, seconds: f64) {
        let (size, seconds) = (self.arguments.row_size.to_string(), seconds.to_string());
        let arguments =
            ["--phases", "update", "--in-flight", "512", "--row-size", &size, "--measure", &seconds];
        updates.run(&self.cluster, self.arguments.rows, &arguments);
    }

    fn update_steadily(&mut self) {
        let mut updates = Phase::default();
        self.update(&mut updates, self.arguments.minutes * 60.0);
        self.report("updates", &updates, updates.refused());
    }

    /// Requests in flight to the killed node are repeated, so only failures and overload count as refusals.
    fn rejoin(&mut self) {
        let mut updates = Phase::default();
        let recovered = thread::scope(|scope| {
            let recovery = scope.spawn(|| {
                thread::sleep(SETTLE);
                self.kill(&NODES[1..])
            });
            while !recovery.is_finished() {
                self.update(&mut updates, 15.0);
            }
            recovery.join().expect("the node recovers")
        });
        println!("rejoin under updates: {recovered:.0} s");
        self.pids[1] = self.cluster.pid(NODES[1]);
        let overloads =
            updates.retried.iter().filter(|(error, _)| error.contains("3003")).map(|(_, count)| count);
        self.report("updates meanwhile", &updates, updates.failed.values().chain(overloads).sum());
    }

    fn restart(&mut self) {
        thread::sleep(SETTLE);
        let before = self.contents();
        println!("restart of both nodes: {:.0} s", self.kill(&NODES));
        let after = self.contents();
        println!("count and checksum of the rows: {after}");
        if after != before || after["count"] != self.arguments.rows {
            self.problems.push(format!("the rows were {before} before the restart, and {after} after it"));
        }
    }

    /// Returns the seconds until all nodes serve again.
    fn kill(&self, names: &[&str]) -> f64 {
        let (former, begin): (Vec<_>, _) =
            (names.iter().map(|name| self.cluster.pid(name)).collect(), Instant::now());
        names.iter().for_each(|name| self.cluster.done(&["kill", name]));
        let is_back =
            |(name, pid): (&&str, &Option<u64>)| self.cluster.pid(name).is_some_and(|new| Some(new) != *pid);
        while !names.iter().zip(&former).all(is_back) || self.cluster.status()["all_serve"] != true {
            assert!(begin.elapsed() < RECOVERY_MAX, "not all serve: {:#}", self.cluster.status());
            thread::sleep(Duration::from_secs(1));
        }
        begin.elapsed().as_secs_f64()
    }

    fn contents(&self) -> Value {
        // Updates change the last column.
        let last = self.arguments.row_size / 4;
        let query = format!("SELECT COUNT(*) AS count, SUM(c{last}) AS sum FROM twofold.bench_lookup");
        let output = self.cluster.twofold(&["sql", "--json", "-e", &query]);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).expect("one row is printed as JSON")
    }

    fn report(&mut self, name: &str, phase: &Phase, refused: u64) {
        let resident = self.cluster.resident_bytes(NODES[0]) as f64 / 1e9;
        println!(
            "{name}: {:.0} s, {:.0} per second, slowest {:.0} ms, {refused} refused, {resident:.1} GB resident",
            phase.seconds,
            phase.rate(),
            phase.slowest_ms
        );
        if refused > 0 {
            self.problems.push(format!("{name}: failed {:?}, repeated {:?}", phase.failed, phase.retried));
        }
        let pids = NODES.map(|name| self.cluster.pid(name));
        if std::mem::replace(&mut self.pids, pids) != pids {
            self.problems.push(format!("{name}: a data node has restarted"));
        }
    }
}
