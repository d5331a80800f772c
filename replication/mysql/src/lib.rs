//! Replication from and to MySQL. See `docs/operating/move-from-mysql.md` and `docs/internals/binary-log.md`.
//!
//! The crate `twofold-binlog` makes the decisions, and this one performs the I/O.
//!
//! | Module | Runs in | Responsibility |
//! |---|---|---|
//! | [`inbound`] | The command line, and [`inbound::apply`] in an API node | Checks, copies, follows and verifies a server |
//! | [`log`] | API nodes | Writes this cluster's binary log, and sends it to replicas |

pub mod inbound;
pub mod log;

use std::{fmt, time::Duration};

use twofold_binlog::Invalid;
use twofold_proto::{
    error::{self, ErrorClass, ErrorCode},
    wire::Malformed,
};

/// Why a step has failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Error {
    /// The cause, and the remedy if there is one.
    pub text: String,
    /// MySQL's number, if a statement has failed.
    pub number: u16,
    /// The cluster's code, if the error is the cluster's.
    pub code: Option<ErrorCode>,
    /// Whether the step may have taken effect, or can succeed if it is repeated.
    pub is_temporary: bool,
    /// How long to wait before repeating a step that burdens the source.
    pub backoff: Duration,
}

/// The result of a step.
pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// A permanent error.
    pub fn new(text: impl Into<String>) -> Error {
        Error { text: text.into(), number: 0, code: None, is_temporary: false, backoff: Duration::ZERO }
    }

    fn within(self, context: impl fmt::Display) -> Error {
        Error { text: format!("{context}: {}", self.text), ..self }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl From<error::Error> for Error {
    fn from(error: error::Error) -> Error {
        let is_temporary = error.code.class() != ErrorClass::Permanent;
        Error { code: Some(error.code), is_temporary, ..Error::new(error.text) }
    }
}

impl From<Invalid> for Error {
    fn from(invalid: Invalid) -> Error {
        Error::new(invalid.0)
    }
}

impl From<Malformed> for Error {
    fn from(malformed: Malformed) -> Error {
        Invalid::from(malformed).into()
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Error {
        Error::new(format!("cannot use a temporary file: {error}"))
    }
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Error {
        // The message could quote a password.
        Error::new(format!("stored settings are invalid at byte {}", error.column()))
    }
}
