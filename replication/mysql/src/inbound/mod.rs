//! Moves databases in from a MySQL or MariaDB server, which is called the source.

mod accounts;
pub mod apply;
mod batcher;
mod canonical;
mod channels;
pub mod check;
mod copy;
pub mod cutover;
mod definition_line;
mod events;
mod globals;
pub mod import;
mod inventory;
pub mod link;
mod marks;
mod objects;
pub mod recopy;
mod snapshot;
pub mod source;
mod values;
pub mod verify;
mod way_back;

use std::borrow::Cow;

use futures_util::future::LocalBoxFuture;
use twofold_client_driver::handle::Handle;
use twofold_sql_runner::tool::TOOL_SETTINGS;

use crate::Result;

/// Gives a session the settings under which it writes the source's rows exactly.
const WRITER_SETTINGS: &str = "SET twofold_replica = ON, time_zone = '+00:00', timestamp = DEFAULT, foreign_key_checks = 0, \
    sql_mode = 'NO_AUTO_VALUE_ON_ZERO,STRICT_ALL_TABLES', collation_connection = DEFAULT, innodb_lock_wait_timeout = 50";

/// A value of a result, as MySQL's text protocol has it.
pub type Cell<'a> = Option<Cow<'a, [u8]>>;
/// Takes the rows of a result.
pub type RowSink<'a> = &'a mut dyn FnMut(&[Cell<'_>]);

/// An SQL session of this cluster, or of the source.
pub trait Session {
    /// Runs one statement, and returns the number of rows that it has affected.
    fn run<'a>(&'a mut self, sql: String, rows: RowSink<'a>) -> LocalBoxFuture<'a, Result<u64>>;

    /// Whether the server is MySQL.
    fn is_mysql(&self) -> bool {
        false
    }

    /// Whether the server is MariaDB.
    fn is_mariadb(&self) -> bool {
        false
    }
}

impl dyn Session {
    async fn execute(&mut self, sql: impl Into<String>) -> Result<u64> {
        self.run(sql.into(), &mut |_| {}).await
    }

    /// The few rows of a query. NULL is an empty string.
    async fn rows(&mut self, sql: impl Into<String>) -> Result<Vec<Vec<String>>> {
        let mut rows = Vec::new();
        self.run(sql.into(), &mut |row| rows.push(row.iter().map(text_of).collect())).await?;
        Ok(rows)
    }
}

fn text_of(cell: &Cell<'_>) -> String {
    String::from_utf8_lossy(cell.as_deref().unwrap_or_default()).into_owned()
}

/// What a step needs from the command line, or from its API node.
pub trait Console {
    /// This cluster.
    fn handle(&self) -> &Handle;
    /// Opens a session.
    fn session(&self) -> LocalBoxFuture<'_, Result<Box<dyn Session>>>;
    /// Shows how far a phase has come.
    fn progress(&self, phase: &'static str, done: u64, total: u64);
    /// Reports a step.
    fn note(&self, text: &str);
    /// Reports something that the user should act on.
    fn warn(&self, text: &str);
}

/// Opens a session that does not depend on this cluster's defaults.
async fn open(console: &dyn Console) -> Result<Box<dyn Session>> {
    let mut session = console.session().await?;
    session.execute(TOOL_SETTINGS).await?;
    Ok(session)
}

async fn writer(console: &dyn Console) -> Result<Box<dyn Session>> {
    let mut session = open(console).await?;
    session.execute(WRITER_SETTINGS).await?;
    Ok(session)
}
