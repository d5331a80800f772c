//! `twofold-recovery`: how long it takes until all nodes serve again, by the amount of data.

use std::{
    process::{Child, ExitCode, Stdio},
    time::{Duration, Instant},
};

use clap::{Parser, ValueEnum};
use serde_json::{Value, json};
use twofold_cluster_tests::{Cluster, Output, Plot, eventually, filled, lookup, median_and_worst};

/// Starts a cluster for each data size, kills or restarts data nodes, and reports the time until all nodes
/// are up again.
///
/// Rows have an 8-byte key and 100 bytes of data. Timing starts at the command that stops the node.
#[derive(Parser)]
#[command(name = "twofold-recovery", version)]
struct Arguments {
    /// Row counts to test
    #[arg(long, value_delimiter = ',', default_values_t = [100_000, 1_000_000])]
    rows: Vec<u64>,
    /// Scenario to run [default: all]
    #[arg(long, value_enum)]
    case: Vec<Case>,
    /// Rounds per scenario
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Case {
    /// A data node is killed and recovers from its disk, with no concurrent writes
    Node,
    /// A data node is killed and recovers under continuous updates
    Load,
    /// A data node is stopped and starts with an empty disk
    Initial,
    /// All data nodes are killed
    System,
}

/// Load before the fault.
const STEADY: Duration = Duration::from_secs(2);

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if cfg!(debug_assertions) {
        println!("this is a development build: results are not representative");
    }
    let cases = match arguments.case.is_empty() {
        true => Case::value_variants().to_vec(),
        false => arguments.case.clone(),
    };
    let mut lines: Vec<(String, Vec<(f64, f64)>)> =
        cases.iter().map(|case| (said(*case), Vec::new())).collect();
    let mut results = Vec::new();
    for &rows in &arguments.rows {
        let cluster = filled(rows);
        for (case, (name, points)) in cases.iter().zip(&mut lines) {
            let seconds: Vec<f64> =
                (0..arguments.rounds).map(|number| round(&cluster, *case, number, rows)).collect();
            let (median, worst) = median_and_worst(seconds.iter().copied());
            println!("{rows} rows, {name}: median {median:.1} s, worst {worst:.1} s");
            points.push((rows as f64, median));
            results.push(json!({ "rows": rows, "case": name, "seconds": seconds }));
        }
    }
    let plot = Plot {
        title: "Median time until all nodes are up again",
        x: "rows of 108 bytes",
        y: "seconds",
        lines: &lines,
    };
    match arguments.output.write(&Value::Array(results), &plot) {
        Ok(()) => ExitCode::SUCCESS,
        Err(text) => {
            eprintln!("{text}");
            ExitCode::FAILURE
        }
    }
}

fn said(case: Case) -> String {
    let text = match case {
        Case::Node => "a node killed",
        Case::Load => "a node killed, under updates",
        Case::Initial => "a node with an empty disk",
        Case::System => "all nodes killed",
    };
    text.into()
}

/// Updates, until it is dropped.
struct Updates(Child);

impl Updates {
    fn start(cluster: &Cluster, rows: u64) -> Updates {
        let arguments = ["--phases", "update", "--in-flight", "512", "--warm-up", "0", "--measure", "600"];
        let child = lookup(cluster, rows, &arguments).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        std::thread::sleep(STEADY);
        Updates(child.expect("the load starts"))
    }
}

impl Drop for Updates {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Seconds until all serve again.
fn round(cluster: &Cluster, case: Case, number: u32, rows: u64) -> f64 {
    let node = ["data1", "data2"][number as usize % 2];
    let load = (case == Case::Load).then(|| Updates::start(cluster, rows));
    let former = ["data1", "data2"].map(|name| (name, cluster.pid(name)));
    let ends = |name: &str| case == Case::System || name == node;
    let begin = Instant::now();
    match case {
        Case::Node | Case::Load => cluster.done(&["kill", node]),
        Case::Initial => cluster.done(&["restart", node, "--initial"]),
        Case::System => former.iter().for_each(|(name, _)| cluster.done(&["kill", name])),
    }
    eventually(|| {
        let is_former = |(name, pid): &(&str, Option<u64>)| ends(name) && cluster.pid(name) == *pid;
        former.iter().find(|one| is_former(one)).map(|(name, _)| format!("{name} has not restarted"))
    });
    cluster.wait();
    let seconds = begin.elapsed().as_secs_f64();
    if let Some(mut load) = load {
        assert!(
            load.0.try_wait().expect("a child can be waited for").is_none(),
            "the load has ended before the node was back"
        );
    }
    println!("{rows} rows, {}, {node}: {seconds:.1} s", said(case));
    seconds
}
