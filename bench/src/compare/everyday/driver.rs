//! Runs statements over many connections.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use mysql_async::{Conn, prelude::Queryable as _};
use tokio::{
    runtime::{Builder, Runtime},
    task::JoinSet,
    time::timeout,
};

use crate::{
    measure::Tally,
    queries::{self, Row, Server, SqlError},
    report::PhaseResult,
};

use super::{
    data::{DATABASE, Size},
    literals::Literals,
    statements::{EARLIER_ID, Statement},
};

/// How often an execution is repeated after a deadlock, a lock wait timeout or an empty queue.
const RETRIES: u32 = 100;
const CLOSE_TIME: Duration = Duration::from_secs(1);

/// The result of one step.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Reply {
    /// Sorted, unless the step has ORDER BY.
    pub rows: Vec<Row>,
    /// Zero for anything but INSERT, UPDATE and DELETE: schema changes report how many rows they had to copy.
    pub affected: u64,
}

/// The executions of one measurement.
pub struct Load {
    pub statement: &'static Statement,
    pub size: Size,
    /// The measurement ends early if these run out.
    pub numbers: Range<u64>,
    pub connections: usize,
    /// Each connection starts at least one execution, and none after this time.
    pub duration: Duration,
}

/// A hash of the replies of each execution, by its number.
pub type Digests = BTreeMap<u64, u64>;

/// Connections to one server, which stay open between measurements.
pub struct Pool<'a> {
    server: &'a Server,
    threads: Vec<ClientThread>,
}

struct ClientThread {
    idle: Vec<Conn>,
    runtime: Runtime,
}

struct Shared {
    load: Load,
    next: AtomicU64,
    end: Instant,
    timeout: Duration,
}

impl<'a> Pool<'a> {
    pub fn new(server: &'a Server, threads: u16) -> Result<Pool<'a>, String> {
        let thread = |_| {
            let runtime = Builder::new_current_thread().enable_all().build();
            Ok(ClientThread { idle: Vec::new(), runtime: runtime.map_err(|error| error.to_string())? })
        };
        Ok(Pool { server, threads: (0..threads).map(thread).collect::<Result<_, String>>()? })
    }

    /// Runs one execution, and returns the reply to each step.
    pub fn execute(&mut self, steps: &[String]) -> Result<Vec<Reply>, String> {
        let thread = &mut self.threads[0];
        thread.open(self.server, 1)?;
        let mut conn = thread.idle.pop().expect("a connection was opened");
        let result =
            thread.runtime.block_on(execute(&mut conn, steps, self.server.timeout(), &mut BTreeMap::new()));
        match result {
            Ok(_) => thread.idle.push(conn),
            Err(_) => thread.runtime.block_on(close(conn)),
        }
        result
    }

    /// Inserts the rows that the executions with these numbers consume.
    pub fn supply(&mut self, statement: &Statement, size: Size, numbers: Range<u64>) -> Result<(), String> {
        let inserts = statement.supply.map(|supply| supply(size, numbers)).unwrap_or_default();
        inserts.into_iter().try_for_each(|insert| self.execute(&[insert]).map(drop))
    }

    /// Removes the rows that a statement has added.
    pub fn clean_up(&mut self, statement: &Statement, size: Size) -> Result<(), String> {
        let Some(cleanup) = statement.cleanup else { return Ok(()) };
        self.execute(&[Literals::new(size, 0).fill(cleanup)]).map(drop)
    }

    /// Throughput is the number of executions divided by the time until the last one ends.
    pub fn measure(&mut self, load: Load) -> Result<(PhaseResult, Digests), String> {
        let (server, threads, name) = (self.server, self.threads.len(), load.statement.name);
        let counts: Vec<usize> = (0..threads).map(|index| share(load.connections, threads, index)).collect();
        self.threads.iter_mut().zip(&counts).try_for_each(|(thread, &count)| thread.open(server, count))?;

        let (before, start) = (server.processes.sample(), Instant::now());
        let (next, end) = (AtomicU64::new(load.numbers.start), start + load.duration);
        let shared = &Arc::new(Shared { load, next, end, timeout: server.timeout() });
        let parts: Vec<_> = thread::scope(|scope| {
            let threads = self.threads.iter_mut().zip(counts);
            let running: Vec<_> =
                threads.map(|(thread, count)| scope.spawn(move || thread.run(shared, count))).collect();
            running.into_iter().flat_map(|thread| thread.join().expect("clients do not panic")).collect()
        });
        let usage = server.processes.between(&before, &server.processes.sample());

        let (mut tally, mut digests, mut finish) = (Tally::default(), Digests::new(), start);
        for part in parts {
            let part = part?;
            tally.done += part.executions.len() as u64;
            for Execution { number, digest, latency } in part.executions {
                tally.latencies.add(latency.as_nanos() as u64);
                digests.insert(number, digest);
            }
            for (cause, count) in part.retried {
                *tally.retried.entry(cause).or_default() += count;
            }
            finish = finish.max(part.finish);
        }
        Ok((PhaseResult::new(name, 1, (finish - start).as_secs_f64(), tally, &usage), digests))
    }
}

/// The number of connections of one thread.
fn share(connections: usize, threads: usize, index: usize) -> usize {
    connections / threads + usize::from(index < connections % threads)
}

struct Execution {
    number: u64,
    digest: u64,
    latency: Duration,
}

/// The work of one connection during a measurement.
struct Part {
    executions: Vec<Execution>,
    retried: BTreeMap<String, u64>,
    finish: Instant,
}

impl ClientThread {
    fn open(&mut self, server: &Server, count: usize) -> Result<(), String> {
        while self.idle.len() < count {
            let conn = self.runtime.block_on(server.open(Some(DATABASE)));
            self.idle.push(conn.map_err(|error| error.to_string())?);
        }
        Ok(())
    }

    fn run(&mut self, shared: &Arc<Shared>, count: usize) -> Vec<Result<Part, String>> {
        let conns = self.idle.split_off(self.idle.len() - count);
        let finished = self.runtime.block_on(async {
            let tasks: JoinSet<_> = conns.into_iter().map(|conn| repeat(conn, Arc::clone(shared))).collect();
            tasks.join_all().await
        });
        let mut keep_connection = |(conn, part)| {
            self.idle.push(conn);
            part
        };
        finished.into_iter().map(|result| result.map(&mut keep_connection)).collect()
    }
}

impl Drop for ClientThread {
    fn drop(&mut self) {
        for conn in self.idle.drain(..) {
            self.runtime.block_on(close(conn));
        }
    }
}

/// Also used after an error, because the connection may be in a transaction whose locks would block others.
async fn close(conn: Conn) {
    // If this fails, the socket is closed without COM_QUIT.
    let _ = timeout(CLOSE_TIME, conn.disconnect()).await;
}

async fn repeat(mut conn: Conn, shared: Arc<Shared>) -> Result<(Conn, Part), String> {
    let Load { statement, size, ref numbers, .. } = shared.load;
    let mut part = Part { executions: Vec::new(), retried: BTreeMap::new(), finish: Instant::now() };
    loop {
        let number = shared.next.fetch_add(1, Ordering::Relaxed);
        if number >= numbers.end {
            return Ok((conn, part));
        }
        let steps = steps(statement, size, number);
        let start = Instant::now();
        let replies = execute(&mut conn, &steps, shared.timeout, &mut part.retried).await;
        let replies = match replies {
            Ok(replies) => replies,
            Err(error) => {
                close(conn).await;
                return Err(error);
            }
        };
        part.finish = Instant::now();
        let mut hasher = DefaultHasher::new();
        replies.hash(&mut hasher);
        part.executions.push(Execution { number, digest: hasher.finish(), latency: part.finish - start });
        if part.finish >= shared.end {
            return Ok((conn, part));
        }
    }
}

/// The text of an execution.
pub fn steps(statement: &Statement, size: Size, number: u64) -> Vec<String> {
    let literals = Literals::new(size, number);
    statement.steps.iter().map(|step| literals.fill(step)).collect()
}

enum Stop {
    Sql(SqlError),
    /// A step needs [`EARLIER_ID`], but no earlier step gave one.
    NoRow,
}

async fn execute(
    conn: &mut Conn,
    steps: &[String],
    limit: Duration,
    retried: &mut BTreeMap<String, u64>,
) -> Result<Vec<Reply>, String> {
    let attempts = async {
        let mut retries = 0;
        loop {
            let cause = match attempt(conn, steps).await {
                Ok(replies) => return Ok(replies),
                Err(Stop::Sql(error)) if !error.is_retryable() => return Err(error.to_string()),
                Err(Stop::Sql(error)) => error.to_string(),
                Err(Stop::NoRow) => "the query returned no row".into(),
            };
            if retries == RETRIES {
                return Err(format!("{cause} (after {RETRIES} retries)"));
            }
            retries += 1;
            *retried.entry(cause).or_default() += 1;
            conn.query_drop("ROLLBACK").await.map_err(|error| error.to_string())?;
        }
    };
    timeout(limit, attempts).await.map_err(|_| format!("timed out after {} s", limit.as_secs()))?
}

async fn attempt(conn: &mut Conn, steps: &[String]) -> Result<Vec<Reply>, Stop> {
    let mut id: Option<String> = None;
    let mut replies = Vec::with_capacity(steps.len());
    for step in steps {
        let result = if step.contains(EARLIER_ID) {
            let step = step.replace(EARLIER_ID, id.as_ref().ok_or(Stop::NoRow)?);
            conn.query_map(step, queries::fields).await
        } else {
            conn.query_map(step.as_str(), queries::fields).await
        };
        let rows = result.map_err(|error| Stop::Sql(error.into()))?;
        if id.is_none() {
            let first_field = rows.first().and_then(|row| row.first()?.as_deref());
            let returned = first_field.map(|field| String::from_utf8_lossy(field).into_owned());
            id = returned.or_else(|| conn.last_insert_id().map(|id| id.to_string()));
        }
        replies.push(Reply::new(step, rows, conn.affected_rows()));
    }
    Ok(replies)
}

impl Reply {
    fn new(step: &str, mut rows: Vec<Row>, affected: u64) -> Reply {
        if !step.contains("ORDER BY") && !step.contains("order by") {
            rows.sort_unstable();
        }
        let verb = step.split(' ').next().unwrap_or_default();
        let changes_rows = ["INSERT", "UPDATE", "DELETE"].iter().any(|name| verb.eq_ignore_ascii_case(name));
        Reply { rows, affected: if changes_rows { affected } else { 0 } }
    }

    /// Describes the first difference from another server's reply.
    pub fn difference(&self, other: &Reply, names: [&str; 2]) -> Option<String> {
        if self.affected != other.affected {
            let [ours, theirs] = names;
            return Some(format!(
                "affected rows: {} on {ours}, {} on {theirs}",
                self.affected, other.affected
            ));
        }
        queries::first_difference(names, [&self.rows, &other.rows])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_share_the_connections() {
        assert_eq!([0, 1, 2].map(|index| share(32, 3, index)), [11, 11, 10]);
        assert_eq!([0, 1, 2].map(|index| share(1, 3, index)), [1, 0, 0]);
    }

    #[test]
    fn order_counts_only_with_order_by_and_affected_rows_only_for_writes() {
        let differs = |step: &str, rows: [[u8; 2]; 2], affected: [u64; 2]| {
            let [ours, theirs] = [0, 1].map(|side| {
                Reply::new(step, rows[side].map(|byte| vec![Some(vec![byte])]).to_vec(), affected[side])
            });
            ours.difference(&theirs, ["A", "B"]).is_some()
        };
        assert!(!differs("SELECT a FROM t", [[1, 2], [2, 1]], [0, 0]));
        assert!(differs("SELECT a FROM t", [[1, 2], [1, 3]], [0, 0]));
        assert!(differs("select a from t order by a", [[1, 2], [2, 1]], [0, 0]));
        assert!(differs("update t set a = 1", [[1, 2], [1, 2]], [1, 2]));
        assert!(!differs("ALTER TABLE t DROP a", [[1, 2], [1, 2]], [0, 9]));
    }
}
