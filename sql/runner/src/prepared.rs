//! Prepared statements of a connection.

use std::{collections::BTreeMap, fmt, rc::Rc};

use twofold_cluster_client::request::CatalogVersion;
use twofold_expr::{
    budget::Kept,
    error::{SqlError, codes},
};
use twofold_sql_bind::{
    PlaceholderTypes,
    session::{BindScope, PACKET_MAX},
};
use twofold_sql_exec::statement::Compiled;
use twofold_sql_syntax::{Parsed, Syntax, text};
use twofold_sql_wire::command::Parameters;

use super::{Counter, Digest, Presence, Runner, cursor::Cursor};

/// Prepared statements of a connection, and bytes of their texts and of values that were sent ahead.
const STATEMENTS_MAX: usize = 16_382;
const BYTES_MAX: usize = PACKET_MAX;

/// A prepared statement.
#[derive(Debug)]
pub struct Prepared {
    /// Its syntax tree.
    pub parsed: Rc<Parsed>,
    /// The types and long values that the client has sent.
    pub parameters: Parameters,
    /// What it was bound for last, and the catalog's version then; the result, unless it holds once only.
    pub bound: Option<(BindScope, CatalogVersion, PlaceholderTypes, Rc<Compiled>)>,
    /// As the client wrote it.
    pub text: String,
    /// For statement statistics.
    pub digest: Rc<Digest>,
    /// The default database when it was prepared. A later USE does not redirect it.
    pub database: Option<String>,
    /// The rows that COM_STMT_FETCH has yet to read.
    pub cursor: Option<Cursor>,
    /// Why a value that was sent ahead is incomplete. COM_STMT_SEND_LONG_DATA has no reply, so the next execution reports it.
    pub late_error: Option<SqlError>,
    _counted: Counted,
    _memory: Kept,
}

/// Keeps a statement in `Prepared_stmt_count`, however its session ends.
struct Counted(Rc<dyn Presence>);

impl Counted {
    fn new(presence: Rc<dyn Presence>) -> Counted {
        presence.count(Counter::Prepared, 1);
        Counted(presence)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.count(Counter::Prepared, -1);
    }
}

impl fmt::Debug for Counted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Counted")
    }
}

impl Prepared {
    /// Closes the cursor and discards the values that were sent ahead.
    pub fn reset(&mut self) {
        (self.cursor, self.late_error) = (None, None);
        self.parameters.reset();
    }
}

/// All of a connection.
#[derive(Debug, Default)]
pub struct PreparedStatements {
    by_number: BTreeMap<u32, Prepared>,
    last: u32,
    bytes: usize,
    /// The budget that the statements share.
    memory: Option<Kept>,
}

impl PreparedStatements {
    /// Prepares a statement, and gives its number.
    pub fn add(&mut self, query: &[u8], runner: &Runner) -> Result<u32, SqlError> {
        let session = &runner.session;
        let mut script = text::Script::new(query, session.sql_mode)?;
        let first = script.next(session.sql_mode)?;
        let statement = match &first {
            Some(statement) if script.remaining() == 0 => text::decode(statement, session.charsets.client)?,
            None => return Err(SqlError::new(codes::EMPTY_QUERY, "Query was empty")),
            Some(_) => {
                let text =
                    "You have an error in your SQL syntax: only one statement can be prepared at a time";
                return Err(SqlError::new(codes::SYNTAX, text));
            }
        };
        if self.by_number.len() == STATEMENTS_MAX || self.bytes + statement.len() > BYTES_MAX {
            let text = format!(
                "Can't create more than {STATEMENTS_MAX} prepared statements, or {BYTES_MAX} bytes of them"
            );
            return Err(SqlError::new(codes::TOO_MANY_PREPARED, text));
        }
        let parsed = Rc::new(runner.parse(&statement)?.0);
        let mut memory =
            self.memory.get_or_insert_with(|| Kept::with_limit(runner.share.clone(), usize::MAX)).another();
        memory.more(if session.is_replica { 0 } else { parsed.bytes })?;
        if matches!(parsed.statement, Syntax::Load(_)) {
            let text = "This command is not supported in the prepared statement protocol yet";
            return Err(SqlError::new(codes::NOT_PREPARABLE, text));
        }
        let parameters = Parameters::new(parsed.placeholders);
        self.bytes += statement.len();
        // Numbers that are in use are passed over when they come round again.
        loop {
            self.last = self.last.wrapping_add(1).max(1);
            if !self.by_number.contains_key(&self.last) {
                break;
            }
        }
        let prepared = Prepared {
            digest: Digest::new(session.database.clone(), &statement, &parsed),
            parsed,
            parameters,
            bound: None,
            text: statement.into_owned(),
            database: session.database.clone(),
            cursor: None,
            late_error: None,
            _counted: Counted::new(runner.presence.clone()),
            _memory: memory,
        };
        self.by_number.insert(self.last, prepared);
        Ok(self.last)
    }

    /// The statement of this number.
    pub fn get(&mut self, number: u32, what: &str) -> Result<&mut Prepared, SqlError> {
        self.by_number.get_mut(&number).ok_or_else(|| {
            let text = format!("Unknown prepared statement handler ({number}) given to {what}");
            SqlError::new(codes::UNKNOWN_PREPARED, text)
        })
    }

    /// The bytes of the values that were sent ahead of their executions.
    pub fn long_data_bytes(&self) -> usize {
        self.by_number.values().map(|prepared| prepared.parameters.bytes()).sum()
    }

    /// Adds to a value of a statement.
    pub fn append(&mut self, number: u32, parameter: u16, data: &[u8]) {
        let room = BYTES_MAX.saturating_sub(self.long_data_bytes());
        let Some(prepared) = self.by_number.get_mut(&number) else { return };
        let own = prepared.parameters.bytes();
        if let Err(error) =
            prepared.parameters.append(parameter, data, room.saturating_add(own).min(PACKET_MAX))
        {
            prepared.late_error = Some(error);
        }
    }

    /// Forgets a statement.
    pub fn close(&mut self, number: u32) {
        if let Some(prepared) = self.by_number.remove(&number) {
            self.bytes -= prepared.text.len();
        }
    }

    /// Forgets all.
    pub fn clear(&mut self) {
        self.by_number.clear();
        (self.bytes, self.memory) = (0, None);
    }
}
