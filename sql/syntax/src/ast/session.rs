//! Statements about the session.

use super::{Expr, Name};

/// A statement that begins, ends or divides a transaction.
#[derive(Clone, PartialEq, Debug)]
pub enum Transaction {
    /// BEGIN or START TRANSACTION.
    Begin {
        /// READ ONLY or READ WRITE.
        read_only: Option<bool>,
        /// WITH CONSISTENT SNAPSHOT.
        snapshot: bool,
    },
    /// COMMIT.
    Commit(Completion),
    /// ROLLBACK.
    Rollback(Completion),
    /// SAVEPOINT.
    Savepoint(String),
    /// ROLLBACK TO SAVEPOINT.
    RollbackTo(String),
    /// RELEASE SAVEPOINT.
    Release(String),
    /// LOCK TABLES, with whether each lock is WRITE.
    LockTables(Vec<(Name, bool)>),
    /// UNLOCK TABLES.
    UnlockTables,
}

/// What follows COMMIT or ROLLBACK.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Completion {
    /// The session goes on without a transaction.
    Plain,
    /// AND CHAIN: another transaction begins.
    Chain,
    /// RELEASE: the connection closes.
    Release,
}

/// An item of SET.
#[derive(Clone, PartialEq, Debug)]
pub enum Setting {
    /// NAMES, with its collation.
    Names(String, Option<String>),
    /// CHARACTER SET.
    CharacterSet(String),
    /// A user variable, in lower case.
    User(String, Expr),
    /// A system variable.
    System {
        /// Its name in lower case.
        name: String,
        /// GLOBAL or PERSIST.
        is_global: bool,
        /// `None` for DEFAULT.
        value: Option<Expr>,
    },
    /// SET TRANSACTION.
    Transaction {
        /// ISOLATION LEVEL.
        isolation: Option<Isolation>,
        /// READ ONLY or READ WRITE.
        read_only: Option<bool>,
        /// Whether it applies to all later transactions, and not only to the next.
        session: bool,
    },
}

/// What a transaction's reads are protected from, as MySQL names it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    /// Plain reads take no locks.
    ReadCommitted,
    /// Every read is a locking read.
    Serializable,
    /// Reads see one snapshot, or the transaction is serializable; see `Session::is_repeatable_read_snapshot`.
    RepeatableRead,
    /// Behaves as [`Isolation::ReadCommitted`]. Drivers expect to read back the level that they set.
    ReadUncommitted,
}

impl Isolation {
    /// Whether each statement reads the latest committed rows.
    pub fn is_read_committed(self) -> bool {
        matches!(self, Isolation::ReadCommitted | Isolation::ReadUncommitted)
    }

    /// As `@@transaction_isolation` has it.
    pub fn name(self) -> &'static str {
        match self {
            Isolation::ReadUncommitted => "READ-UNCOMMITTED",
            Isolation::ReadCommitted => "READ-COMMITTED",
            Isolation::Serializable => "SERIALIZABLE",
            Isolation::RepeatableRead => "REPEATABLE-READ",
        }
    }

    /// By the name of a level.
    pub fn from_name(name: &str) -> Option<Isolation> {
        match name.to_uppercase().replace(' ', "-").as_str() {
            "READ-UNCOMMITTED" => Some(Isolation::ReadUncommitted),
            "READ-COMMITTED" => Some(Isolation::ReadCommitted),
            "REPEATABLE-READ" => Some(Isolation::RepeatableRead),
            "SERIALIZABLE" => Some(Isolation::Serializable),
            _ => None,
        }
    }
}
