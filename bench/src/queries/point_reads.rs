//! Measures reads by primary key while a heavy query runs in a loop on another connection.

use std::{
    iter,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use twofold_proto::random::Random;

use crate::{measure::Latencies, report::LatencyResult};

use super::{
    results::PointReads,
    server::{Connection, Server, SqlError},
    suite::Suite,
};

const DURATION: Duration = Duration::from_secs(10);
/// The intended time between the starts of two reads.
const INTERVAL: Duration = Duration::from_millis(2);

/// Measures one server for ten seconds.
///
/// # Errors
/// If the heavy query or a read fails.
pub fn measure(server: &Server, suite: &Suite) -> Result<PointReads, String> {
    let connect = || server.connect(Some(&suite.database())).map_err(|error| error.to_string());
    let (mut heavy, mut reader) = (connect()?, connect()?);
    let stop = AtomicBool::new(false);
    let (heavy_runs, latencies) = thread::scope(|scope| {
        let looping = scope.spawn(|| {
            let runs = repeat(&mut heavy, &suite.heavy_query.text, &stop);
            stop.store(true, Ordering::Relaxed);
            runs
        });
        let latencies = read(&mut reader, suite, &stop);
        stop.store(true, Ordering::Relaxed);
        (looping.join().expect("the query loop does not panic"), latencies)
    });
    let heavy_query = suite.heavy_query.name.clone();
    let heavy_runs = heavy_runs.map_err(|error| format!("{heavy_query}: {error}"))?;
    let latency_us = LatencyResult::of(latencies?.histogram());
    Ok(PointReads { server: server.name.clone(), heavy_query, heavy_runs, latency_us })
}

fn repeat(connection: &mut Connection<'_>, query: &str, stop: &AtomicBool) -> Result<u64, SqlError> {
    let mut runs = 0;
    while !stop.load(Ordering::Relaxed) {
        connection.query(query)?;
        runs += 1;
    }
    Ok(runs)
}

fn read(connection: &mut Connection<'_>, suite: &Suite, stop: &AtomicBool) -> Result<Latencies, String> {
    let mut random = Random::new(1);
    let mut latencies = Latencies::default();
    let start = Instant::now();
    while start.elapsed() < DURATION && !stop.load(Ordering::Relaxed) {
        let statement = format!("{}{}", suite.point_read, random.between(1, suite.point_read_keys));
        let sent = Instant::now();
        let rows = connection.query(&statement).map_err(|error| format!("{statement}: {error}"))?;
        let latency = sent.elapsed();
        if rows.len() != 1 {
            return Err(format!("{statement}: expected 1 row, got {}", rows.len()));
        }
        samples(latency).for_each(|sample| latencies.add(sample.as_nanos() as u64));
        thread::sleep(INTERVAL.saturating_sub(latency));
    }
    Ok(latencies)
}

/// A read's latency, followed by the wait of each read that fell due meanwhile and could not be sent. Without
/// those, a long stall would be a single sample and would not show in the percentiles.
fn samples(latency: Duration) -> impl Iterator<Item = Duration> {
    iter::successors(Some(latency), |wait| wait.checked_sub(INTERVAL))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_counts_against_every_read_that_it_delays() {
        let micros = |latency| {
            samples(Duration::from_micros(latency)).map(|wait| wait.as_micros()).collect::<Vec<_>>()
        };
        assert_eq!(micros(300), [300]);
        assert_eq!(micros(7000), [7000, 5000, 3000, 1000]);
    }
}
