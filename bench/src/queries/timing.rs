//! Checks and times one query on all servers.

use std::time::{Duration, Instant};

use super::{
    results::{QueryResult, Timing},
    rows::{Row, first_difference},
    server::{Connection, Server},
    suite::Query,
};

/// A round repeats its query until it has run this long, so that short queries are measurable.
const ROUND_TIME: Duration = Duration::from_millis(200);

/// The measurement of a query on one server.
struct Measurement<'a> {
    server: &'a Server,
    connection: Connection<'a>,
    /// The result of the warm-up, which every later execution must repeat.
    rows: Vec<Row>,
    rounds_ms: Vec<f64>,
    executions: u32,
    cpu_seconds: f64,
}

impl<'a> Measurement<'a> {
    fn warm_up(server: &'a Server, database: &str, query: &Query) -> Result<Measurement<'a>, String> {
        let mut connection = server.connect(Some(database)).map_err(|error| error.to_string())?;
        let rows = connection.query(&query.text).map_err(|error| error.to_string())?;
        Ok(Measurement { server, connection, rows, rounds_ms: Vec::new(), executions: 0, cpu_seconds: 0.0 })
    }

    fn round(&mut self, query: &Query) -> Result<(), String> {
        let processes = &self.server.processes;
        let (before, round_start) = (processes.sample(), Instant::now());
        let (mut elapsed, mut executions) = (Duration::ZERO, 0);
        while elapsed < ROUND_TIME {
            let start = Instant::now();
            let rows = self.connection.query(&query.text).map_err(|error| error.to_string())?;
            elapsed += start.elapsed();
            executions += 1;
            if let Some(difference) = first_difference(["first run", "later run"], [&self.rows, &rows]) {
                return Err(format!("the result changed between runs: {difference}"));
            }
        }
        let cores: f64 = processes.between(&before, &processes.sample()).servers.values().sum();
        self.cpu_seconds += cores * round_start.elapsed().as_secs_f64();
        self.executions += executions;
        self.rounds_ms.push(1000.0 * elapsed.as_secs_f64() / f64::from(executions));
        Ok(())
    }

    fn finish(self) -> Timing {
        let cpu_known = !self.server.processes.servers.is_empty();
        let cpu_ms = cpu_known.then(|| 1000.0 * self.cpu_seconds / f64::from(self.executions));
        Timing::new(self.rows.len(), self.rounds_ms, cpu_ms)
    }
}

/// Runs a query once on each server, compares the rows, and then times it in interleaved rounds. A failure on one
/// server does not stop the measurement on the other.
pub fn measure(servers: &[Server], database: &str, query: &Query, rounds: u32) -> QueryResult {
    let mut measurements: Vec<_> =
        servers.iter().map(|server| Measurement::warm_up(server, database, query)).collect();
    let difference = match &measurements[..] {
        [Ok(a), Ok(b)] => first_difference([&a.server.name, &b.server.name], [&a.rows, &b.rows]),
        _ => None,
    };
    for _ in 0..rounds {
        for slot in &mut measurements {
            if let Ok(measurement) = slot
                && let Err(error) = measurement.round(query)
            {
                *slot = Err(error);
            }
        }
    }
    let mut timings = Vec::new();
    let mut errors = Vec::from_iter(difference);
    for (server, measurement) in servers.iter().zip(measurements) {
        let timing = measurement.map_err(|error| errors.push(format!("{}: {error}", server.name)));
        timings.push(timing.ok().map(Measurement::finish));
    }
    QueryResult::new(&query.name, timings, errors)
}
