//! What one session needs from its connection and its login.

use std::{rc::Rc, time::Duration};

use twofold_expr::{budget::Allowance, error::SqlError};
use twofold_proto::{
    error::Error,
    ids::{IndexId, TableId},
    time::Time,
};
use twofold_sql_accounts::account::Identity;

use super::{Audited, Counter, Counts, Digest, Guard, accounts::user::User};

/// A session's connection, as the process list, KILL and the statement statistics know it.
pub trait Presence {
    /// `CONNECTION_ID()`; 0 for the server's own sessions.
    fn number(&self) -> u32;

    /// Shows a statement in the process list, and forgets an earlier KILL QUERY.
    fn begins(&self, since: Time, command: &'static str, database: &Option<String>, text: &str);

    /// Sets the state that SHOW PROCESSLIST shows.
    fn set_state(&self, state: String);

    /// Fails with 1317 if the statement was killed.
    fn check(&self) -> Result<(), SqlError>;

    /// Closes the connection, which drops its session.
    fn end(&self);

    /// Counts a statement that has just ended.
    fn record(&self, executed: &Executed);

    /// Adds to a counter of the session and of its API node.
    fn count(&self, _: Counter, _amount: i64) {}

    /// The running statement has asked every worker for rows that this index could find directly if it were global.
    fn note_local_lookup(&self, _: TableId, _: IndexId) {}

    /// The session's counters. They are zero if it has none, like the server's own sessions.
    fn counts(&self) -> Counts {
        Counts::default()
    }

    /// Logs a statement that a stored program of this database is about to run.
    fn audit(&self, _: &Audited, _database: &str) {}
}

/// A statement for [`Presence::record`].
#[derive(Debug)]
pub struct Executed {
    /// When the statement started.
    pub began: Time,
    /// Its rows, or why it failed; `None` if it was dropped before its end.
    pub end: Option<Result<u64, SqlError>>,
    /// Whether those rows were sent rather than changed.
    pub sent_rows: bool,
    /// Whether it is an EXECUTE in a procedure, and so a part of a CALL.
    pub is_nested: bool,
    /// The session's `long_query_time`, unless that is the API node's.
    pub long_query_time: Option<std::time::Duration>,
    /// `None` until it has been parsed.
    pub digest: Option<Rc<Digest>>,
}

/// The presence of the server's own sessions, which have no connection.
pub(super) struct Unlisted;

impl Presence for Unlisted {
    fn number(&self) -> u32 {
        0
    }

    fn begins(&self, _: Time, _: &'static str, _: &Option<String>, _: &str) {}

    fn set_state(&self, _: String) {}

    fn check(&self) -> Result<(), SqlError> {
        Ok(())
    }

    fn end(&self) {}

    fn record(&self, _: &Executed) {}
}

/// A user's share of an API node: memory, and operations per second.
pub trait Quota: Allowance {
    /// Counts an operation, and returns how long it must wait for its turn. Fails if that would be too long.
    fn reserve_operation(&self) -> Result<Duration, Error>;

    /// Counts an operation that does not wait, because its session may hold locks.
    fn spend_operation(&self);
}

/// A connection's view of its account.
pub trait Watch {
    /// Brings the grants of `identity` up to date, and returns whether it lost a privilege. Fails once the login is invalid.
    fn update(&mut self, identity: &mut Identity) -> Result<bool, Error>;

    /// Replaces the active roles, which are the default ones at first.
    fn activate(&mut self, roles: twofold_sql_accounts::role::RoleChoice, identity: &mut Identity);

    /// The account as the API node last saw it.
    fn user(&self) -> Option<User>;

    /// Announces that this connection alters an account, so that it survives a change of its own password. Fails if another
    /// connection has changed the credentials first.
    fn announce(&self, before: &User, after: &User) -> Result<(), Error>;

    /// Postpones closing the connection until the result is dropped.
    fn keep_open(&self) -> Box<dyn Guard + '_>;
}
