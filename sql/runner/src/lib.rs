//! Runs a session's statements: transactions, schema changes, locks, stored programs and SHOW.
//!
//! A [`Runner`] is one session, and the sessions of a [`Thread`] share their plans. They reach the cluster, the clock and the rest of
//! their API node only through a [`Host`], and their connection through a [`Presence`] and a [`Writer`]. The API node and the
//! simulator each implement those.
//!
//! | Module | Type | Responsibility |
//! |---|---|---|
//! | `statement`, `run` | [`Runner`] | Bind a statement, dispatch it, and repeat it after a schema change |
//! | `backend` | | Serves the executor |
//! | `context` | [`SessionContext`] | The variables and the connection, which all other parts use |
//! | `transaction` | `Transactions`, `Locks` | The open transaction, its snapshot and its metadata locks; and LOCK TABLES. They do not use the runner. |
//! | `ddl` | `SchemaChanges`, `SchemaChange` | The lock and the hidden tables of schema changes; and a running one |
//! | `programs` | `Invocations`, `Interpreter` | The frames of procedures, functions, triggers and events; and their execution |
//! | `user_locks` | `UserLocks` | GET_LOCK |
//! | `rows` | [`RowSession`] | The row operations that fire triggers |
//! | `show`, [`accounts`] | | Statements about the catalog, the cluster and its users |

pub mod accounts;
mod backend;
mod binary_log;
mod catalog;
mod context;
pub mod counters;
mod cursor;
mod ddl;
mod delivery;
mod digest;
mod durable;
mod globals;
mod handle;
mod host;
mod load;
mod named;
mod output;
mod prepared;
mod presence;
mod programs;
mod read_only;
mod rows;
mod run;
mod scheduler;
mod settings;
mod show;
mod statement;
mod tasks;
mod thread;
mod time_limit;
pub mod tool;
mod tracking;
mod transaction;
mod user_locks;

use std::io;

use twofold_expr::error::SqlError;
use twofold_proto::{error::Error, failure::Failure};
pub use twofold_sql_syntax::{
    audit::Audited,
    counter::{Counter, Counts},
};

pub use self::{
    context::SessionContext,
    cursor::Cursor,
    digest::{Digest, DigestKey},
    handle::Name,
    host::{Accounts, Admission, Cluster, Guard, Host, Node, NodeStatus, Scheduler, Severity, Ticket},
    output::{Output, Writer},
    prepared::{Prepared, PreparedStatements},
    presence::{Executed, Presence, Quota, Watch},
    rows::{NewRows, RowSession},
    run::{Outcome, Runner},
    show::{is_like, sizes::Sizes},
    statement::{Source, shares},
    thread::{NodeSettings, Thread},
};

/// The table of memcached's items, which every API node needs in order to start.
pub const MEMCACHED_TABLE: &str = "memcached";

/// Why a statement has come to an end early.
#[derive(Debug)]
pub enum Stop {
    /// It has failed; the connection goes on.
    Failed(SqlError),
    /// The client is gone.
    Gone(io::Error),
}

impl From<SqlError> for Stop {
    fn from(error: SqlError) -> Stop {
        Stop::Failed(error)
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Stop {
        Stop::Gone(error)
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        Stop::Failed(error.into())
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Failed(failure.into())
    }
}

impl From<&Failure> for Stop {
    fn from(failure: &Failure) -> Stop {
        Stop::Failed(failure.into())
    }
}
