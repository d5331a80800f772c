//! `twofold-checkpoints`: how much a data node writes to its disk for each byte that is updated, by the amount of data.

use std::{fs, process::ExitCode, time::Instant};

use clap::Parser;
use serde_json::{Value, json};
use twofold_cluster_tests::{Cluster, Output, Phase, Plot, filled_with};

/// Starts a cluster for each data size, updates hot rows and then all rows, and reports the bytes that a data node
/// writes, including redo. Finally it kills all data nodes and reports the time until they serve again.
#[derive(Parser)]
#[command(name = "twofold-checkpoints", version)]
struct Arguments {
    /// Row counts to test
    #[arg(long, value_delimiter = ',', default_values_t = [100_000, 1_000_000])]
    rows: Vec<u64>,
    /// Row size in bytes, excluding the 8-byte key
    #[arg(long, default_value_t = 4000)]
    row_size: u64,
    /// Number of hot rows
    #[arg(long, default_value_t = 10_000)]
    hot_rows: u64,
    /// Gigabytes to update in each measurement; one more is updated before it
    #[arg(long, default_value_t = 3)]
    gigabytes: u64,
    #[command(flatten)]
    output: Output,
}

const KEY_BYTES: u64 = 8;
const GIGABYTE: u64 = 1_000_000_000;
/// The size of the updates in flight.
const IN_FLIGHT_BYTES: u64 = 256 << 10;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if cfg!(debug_assertions) {
        println!("this is a development build: results are not representative");
    }
    let mut lines = ["hot rows", "all rows"].map(|name| (name.to_owned(), Vec::new()));
    let mut results = Vec::new();
    for &rows in &arguments.rows {
        let (cluster, _) = filled_with(rows, arguments.row_size);
        let stored = (rows * (arguments.row_size + KEY_BYTES)) as f64 / GIGABYTE as f64;
        for ((name, points), updated) in lines.iter_mut().zip([arguments.hot_rows.min(rows), rows]) {
            update(&cluster, updated, arguments.row_size, GIGABYTE);
            let before = written_bytes(&cluster);
            let updates = update(&cluster, updated, arguments.row_size, arguments.gigabytes * GIGABYTE);
            let updated_bytes = updates.operations * (arguments.row_size + KEY_BYTES);
            let factor = (written_bytes(&cluster) - before) as f64 / updated_bytes as f64;
            let (rate, slowest_ms, refused) = (updates.rate(), updates.slowest_ms, updates.refused());
            println!(
                "{stored:.1} GB, {name}: {factor:.2} bytes written per byte, {rate:.0} updates/s, \
                 slowest {slowest_ms:.0} ms, {refused} refused"
            );
            points.push((stored, factor));
            results.push(json!({
                "rows": rows, "case": name, "written_per_byte": factor, "per_second": rate,
                "slowest_ms": slowest_ms, "refused": refused,
            }));
        }
        let (files, seconds) = (checkpoint_bytes(&cluster) as f64 / GIGABYTE as f64, restart(&cluster));
        println!("{stored:.1} GB, restart: {seconds:.1} s, from {files:.2} GB of checkpoints");
        results.push(json!({ "rows": rows, "case": "restart", "seconds": seconds, "checkpoint_gb": files }));
    }
    let plot = Plot {
        title: "Disk writes of a data node",
        x: "GB stored",
        y: "bytes per byte updated",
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

/// Updates random ones of the first rows until at least so many bytes have been written.
fn update(cluster: &Cluster, rows: u64, row_size: u64, bytes: u64) -> Phase {
    let (size, in_flight) = (row_size.to_string(), (IN_FLIGHT_BYTES / row_size).clamp(16, 1600).to_string());
    let arguments = ["--phases", "update", "--measure", "5", "--row-size", &size, "--in-flight", &in_flight];
    let mut updates = Phase::default();
    while updates.operations * (row_size + KEY_BYTES) < bytes {
        updates.run(cluster, rows, &arguments);
    }
    updates
}

/// What the first data node has sent to its disk, as the kernel counts it.
fn written_bytes(cluster: &Cluster) -> u64 {
    let path = format!("/proc/{}/io", cluster.pid("data1").expect("data1 runs"));
    let counts = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
    let bytes = counts.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok());
    bytes.unwrap_or_else(|| panic!("{path} has no write_bytes"))
}

fn checkpoint_bytes(cluster: &Cluster) -> u64 {
    let files = fs::read_dir(cluster.file("data1")).expect("data1 has a directory").flatten();
    let parts = files.filter(|file| file.file_name().to_string_lossy().starts_with("part-"));
    parts.filter_map(|part| Some(part.metadata().ok()?.len())).sum()
}

/// Seconds from a kill of all data nodes until they serve again.
fn restart(cluster: &Cluster) -> f64 {
    let (former, begin) = (["data1", "data2"].map(|name| (name, cluster.pid(name))), Instant::now());
    former.iter().for_each(|(name, _)| cluster.done(&["kill", name]));
    former.iter().for_each(|(name, pid)| cluster.wait_for_new_life(name, *pid));
    begin.elapsed().as_secs_f64()
}
