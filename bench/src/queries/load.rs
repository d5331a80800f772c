//! Creates, fills and analyzes the tables of a suite.

use std::{
    iter,
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use clap::Args;

use crate::Failure;

use super::{
    rows,
    server::{Connection, Server, SqlError},
    suite::{Lines, Suite},
};

const CONNECTIONS: usize = 4;
const ROWS_PER_INSERT: usize = 500;
const RETRIES: u32 = 300;
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// An empty table that is created last, so that an interrupted load is not mistaken for a complete one.
const MARKER: &str = "load_complete";
/// Twofold, MariaDB and MySQL all have this collation.
pub const COLLATION: &str = "utf8mb4_general_ci";

/// Choices in the table definitions.
#[derive(Args, Clone, Debug)]
pub struct Schema {
    /// Omit PARTITION BY KEY on Twofold, so that all servers get the same query benchmark tables
    #[arg(long)]
    pub plain_schema: bool,
}

/// Replaces the suite's tables on a server.
///
/// # Errors
/// If a statement fails.
pub fn load(server: &Server, suite: &Suite, schema: &Schema) -> Result<(), Failure> {
    let database = suite.database();
    let mut connection = server.connect(None).map_err(|error| format!("{}: {error}", server.name))?;
    let mut execute = |statement: String| {
        connection.query(&statement).map_err(|error| format!("{}: {statement}: {error}", server.name))
    };
    execute(format!("CREATE DATABASE IF NOT EXISTS {database}"))?;
    execute(format!("USE {database}"))?;
    execute(format!("DROP TABLE IF EXISTS {MARKER}"))?;
    for table in suite.tables {
        execute(format!("DROP TABLE IF EXISTS {}", table.name))?;
        execute(table.create(COLLATION, server.is_twofold() && !schema.plain_schema))?;
        let lines = (table.generate)(suite.scale);
        let start = Instant::now();
        let rows = fill(server, &database, lines, &|batch| table.insert(batch))
            .map_err(|error| format!("{}: cannot load {database}.{}: {error}", server.name, table.name))?;
        let seconds = start.elapsed().as_secs_f64();
        println!("{}: loaded {rows} rows into {database}.{} in {seconds:.1} s", server.name, table.name);
    }
    execute(format!("CREATE TABLE {MARKER} (id INT NOT NULL PRIMARY KEY)"))?;
    Ok(())
}

/// Runs ANALYZE TABLE on the suite's tables.
///
/// # Errors
/// If the statement fails, or reports an error in its result.
pub fn analyze(server: &Server, suite: &Suite) -> Result<(), Failure> {
    let database = suite.database();
    suite.tables.iter().try_for_each(|table| analyze_table(server, &database, table.name))?;
    println!("{}: analyzed {database}", server.name);
    Ok(())
}

/// Runs ANALYZE TABLE on one table.
///
/// # Errors
/// If the statement fails, or reports an error in its result.
pub fn analyze_table(server: &Server, database: &str, table: &str) -> Result<(), Failure> {
    let statement = format!("ANALYZE TABLE {database}.{table}");
    let failed = |error: String| format!("{}: {statement}: {error}", server.name);
    let messages = server.connect(None).and_then(|mut connection| connection.query(&statement));
    let messages = messages.map_err(|error| failed(error.to_string()))?;
    // The third column is Msg_type.
    let is_error =
        |row: &&rows::Row| matches!(row.get(2), Some(Some(kind)) if kind.eq_ignore_ascii_case(b"error"));
    messages.iter().find(is_error).map_or(Ok(()), |row| Err(failed(rows::display(row)).into()))
}

/// Checks that the suite was loaded completely.
///
/// # Errors
/// If it was not.
pub fn check(server: &Server, suite: &Suite) -> Result<(), Failure> {
    let statement = format!("SELECT id FROM {}.{MARKER}", suite.database());
    match server.connect(None).and_then(|mut connection| connection.query(&statement)) {
        Ok(_) => Ok(()),
        Err(error) => Err(format!(
            "{}: {error}; run `twofold-bench queries load --suite {} --scale {}` first",
            server.name, suite.name, suite.scale
        )
        .into()),
    }
}

/// Inserts all rows over several connections and returns their number. `statement` builds the INSERT of a batch.
///
/// # Errors
/// If a statement fails.
pub fn fill(
    server: &Server,
    database: &str,
    lines: Lines,
    statement: &(dyn Fn(&[String]) -> String + Sync),
) -> Result<usize, SqlError> {
    let lines = Mutex::new(lines);
    let lines = || lines.lock().expect("generators do not panic");
    let insert_batches = || {
        let mut connection = server.connect(Some(database))?;
        let mut rows = 0;
        loop {
            let batch: Vec<String> = lines().by_ref().take(ROWS_PER_INSERT).collect();
            if batch.is_empty() {
                return Ok(rows);
            }
            insert(&mut connection, &statement(&batch))?;
            rows += batch.len();
        }
    };
    // After an error, the other connections find no more rows and stop too.
    let work = || insert_batches().inspect_err(|_| *lines() = Box::new(iter::empty()));
    thread::scope(|scope| {
        let threads: Vec<_> = (0..CONNECTIONS).map(|_| scope.spawn(work)).collect();
        threads.into_iter().map(|thread| thread.join().expect("loaders do not panic")).sum()
    })
}

fn insert(connection: &mut Connection<'_>, statement: &str) -> Result<(), SqlError> {
    for _ in 0..RETRIES {
        match connection.query(statement) {
            Err(error) if error.is_retryable() => thread::sleep(RETRY_DELAY),
            result => return result.map(drop),
        }
    }
    connection.query(statement).map(drop)
}
