//! sysbench: its own scripts by SQL, and what it prints.

use std::{
    process::{Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use super::{servers::run, works::Server};
use crate::{
    Failure,
    cpu::Processes,
    queries::COLLATION,
    report::{CpuResult, LatencyResult, PhaseResult},
};

/// Before and after what is measured of the CPU time.
const MARGIN: Duration = Duration::from_secs(1);
/// The database and the size of the table that [`load`] fills.
pub const LOAD_DATABASE: &str = "sbload";
const LOADED_ROWS: u64 = 1_000_000;

/// The options that say where the server is, and how large the table.
pub fn target(server: Server, port: u16) -> String {
    let (driver, database) =
        if server == Server::PostgreSql { ("pgsql", "postgres") } else { ("mysql", "sbtest") };
    format!(
        "--db-driver={driver} --{driver}-host=127.0.0.1 --{driver}-port={port} --{driver}-user=root --{driver}-db={database} \
         --tables=1 --table-size=100000 --threads=16 --percentile=50 --histogram"
    )
}

/// Creates a database on Twofold or MariaDB, unless it exists. Their default collations differ, so it names one.
///
/// # Errors
/// If MariaDB's command line is missing, or the server refuses it.
pub fn create_database(port: u16, name: &str) -> Result<(), Failure> {
    let (port, create) = (
        format!("--port={port}"),
        format!("--execute=CREATE DATABASE IF NOT EXISTS {name} COLLATE {COLLATION}"),
    );
    run("mariadb", ["--host=127.0.0.1", &port, "--user=root", &create].into_iter())
}

/// Makes the table anew.
///
/// # Errors
/// If sysbench or MariaDB's command line are missing, or the server refuses it.
pub fn prepare(server: Server, port: u16) -> Result<(), Failure> {
    if server != Server::PostgreSql {
        create_database(port, "sbtest")?;
    }
    for command in ["cleanup", "prepare"] {
        run("sysbench", format!("{} oltp_point_select {command}", target(server, port)).split(' '))?;
    }
    Ok(())
}

/// Loads a table without a secondary index, and drops it again. An operation is one row. The CPU time includes what the servers do
/// until they are idle.
///
/// # Errors
/// If sysbench is missing or ends with an error.
pub fn load(words: &str, processes: &Processes) -> Result<PhaseResult, Failure> {
    processes.rest();
    let (before, start) = (processes.sample(), Instant::now());
    run("sysbench", format!("{words} prepare").split(' '))?;
    let seconds = start.elapsed().as_secs_f64();
    processes.rest();
    let usage = processes.between(&before, &processes.sample());
    let cpu_us_per_operation = CpuResult::of(&usage, LOADED_ROWS as f64 / start.elapsed().as_secs_f64());
    run("sysbench", format!("{words} cleanup").split(' '))?;
    processes.rest();
    Ok(PhaseResult {
        phase: "load".into(),
        operations: LOADED_ROWS,
        seconds,
        per_second: LOADED_ROWS as f64 / seconds,
        cpu_us_per_operation,
        ..PhaseResult::default()
    })
}

/// The options of [`load`].
pub fn load_target(port: u16) -> String {
    format!(
        "--db-driver=mysql --mysql-host=127.0.0.1 --mysql-port={port} --mysql-user=root --mysql-db={LOAD_DATABASE} --tables=1 \
         --table-size={LOADED_ROWS} --create_secondary=off"
    )
}

/// Runs a script for so many seconds.
///
/// # Errors
/// If sysbench is missing or ends with an error.
pub fn measure(words: &str, mut processes: Processes, seconds: u32) -> Result<PhaseResult, Failure> {
    let cannot = |error| format!("sysbench: {error} (is the package installed?)");
    let mut command = Command::new("sysbench");
    command.args(words.split(' ')).args([&format!("--time={seconds}"), "run"]);
    let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let child = child.map_err(cannot)?;
    processes.clients.push(child.id());
    sleep(MARGIN);
    let before = processes.sample();
    sleep(Duration::from_secs(seconds.into()).saturating_sub(2 * MARGIN));
    let usage = processes.between(&before, &processes.sample());
    let output = child.wait_with_output().map_err(cannot)?;
    let text = String::from_utf8_lossy(&output.stdout);
    match result(&text) {
        Some(result) if output.status.success() => {
            let cpu_us_per_operation = CpuResult::of(&usage, result.per_second);
            Ok(PhaseResult { seconds: seconds.into(), cpu_us_per_operation, ..result })
        }
        _ => {
            let complained = String::from_utf8_lossy(&output.stderr);
            Err(format!("sysbench {words}: {}: {text}{complained}", output.status).into())
        }
    }
}

/// What it prints at the end: transactions, errors after which it went on, and latencies in ms.
fn result(text: &str) -> Option<PhaseResult> {
    let field = |name: &str| {
        let line = text.lines().map(str::trim).find_map(|line| line.strip_prefix(name))?;
        Some(line.trim().replace(['(', ')'], ""))
    };
    let number = |name: &str, place| field(name)?.split_whitespace().nth(place)?.parse::<f64>().ok();
    let ignored = number("ignored errors:", 0)? as u64;
    let micros = |name| number(name, 0).map(|millis| millis * 1000.0);
    // A line of the histogram is `VALUE |**** COUNT`.
    let bucket = |line: &str| {
        let (value, bar) = line.split_once('|')?;
        Some((value.trim().parse::<f64>().ok()? * 1000.0, bar.trim_matches(['*', ' ']).parse::<f64>().ok()?))
    };
    let buckets: Vec<(f64, f64)> = text.lines().filter_map(bucket).collect();
    let quantile = |quantile: f64| {
        let mut left = quantile * buckets.iter().map(|(_, count)| count).sum::<f64>();
        let reaches = |(_, count): &&(f64, f64)| {
            left -= count;
            left <= 0.0
        };
        buckets.iter().find(reaches).map_or(0.0, |(value, _)| *value)
    };
    let latency_us = LatencyResult {
        mean: micros("avg:")?,
        p50: micros("50th percentile:")?,
        p95: quantile(0.95),
        p99: quantile(0.99),
        p999: quantile(0.999),
        max: micros("max:")?,
    };
    Some(PhaseResult {
        phase: "sql".into(),
        operations: number("transactions:", 0)? as u64,
        per_second: number("transactions:", 1)?,
        latency_us,
        retried: (ignored > 0).then(|| ("ignored errors".into(), ignored)).into_iter().collect(),
        ..PhaseResult::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_sysbench_prints_is_read() {
        let text = "SQL statistics:\n    transactions:                        17262  (1725.40 per sec.)\n    \
                    queries:                             17262  (1725.40 per sec.)\n    ignored errors:                      \
                    3      (0.30 per sec.)\n    reconnects:                          0      (0.00 per sec.)\n\n\
                    Latency (ms):\n         min:                                    0.21\n         avg:         \
                                               0.58\n         max:                                   15.81\n        \
                     50th percentile:                        0.53\n";
        let result = result(text).unwrap();
        assert_eq!((result.operations, result.per_second), (17_262, 1725.4));
        assert_eq!((result.latency_us.p50, result.latency_us.max), (530.0, 15_810.0));
        assert_eq!(result.retried["ignored errors"], 3);
        let histogram =
            "value  ---- distribution ---- count\n 0.500 |******** 980\n 2.000 |*  15\n 8.000 |    5\n";
        let LatencyResult { p95, p99, p999, .. } =
            super::result(&format!("{histogram}{text}")).unwrap().latency_us;
        assert_eq!([p95, p99, p999], [500.0, 2000.0, 8000.0]);
        assert!(super::result("FATAL: unable to connect").is_none());
    }
}
