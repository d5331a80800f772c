//! The errors of backup commands.

use std::fmt;

use twofold_proto::{error, wire::Malformed};

/// Why a command failed.
#[derive(Clone, Debug)]
pub enum Error {
    /// The cluster refused a request or stayed unavailable.
    Cluster(error::Error),
    /// The location cannot be read or written.
    Storage(String),
    /// The location's contents are damaged, or do not allow what was requested.
    Invalid(String),
    /// The command was asked to stop.
    Interrupted,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Cluster(error) => error.fmt(f),
            Error::Storage(text) | Error::Invalid(text) => f.write_str(text),
            Error::Interrupted => f.write_str("interrupted"),
        }
    }
}

impl std::error::Error for Error {}

impl From<error::Error> for Error {
    fn from(error: error::Error) -> Error {
        Error::Cluster(error)
    }
}

impl From<Malformed> for Error {
    fn from(malformed: Malformed) -> Error {
        Error::Invalid(malformed.to_string())
    }
}

impl From<tokio::task::JoinError> for Error {
    fn from(error: tokio::task::JoinError) -> Error {
        Error::Storage(error.to_string())
    }
}
