//! MySQL's binary log, in both directions. See `docs/internals/binary-log.md`.
//!
//! This crate performs no I/O.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`read`] | Turns the events of a MySQL or MariaDB server into statements for this cluster |
//! | [`write`](mod@write) | Turns this cluster's changes into events |
//! | [`position`] | Positions in a server's log, and sets of GTIDs |
//! | [`object`] | The names of tables, views and programs |
//! | [`table`] | A table as both directions see it |

mod bytes;
mod decimal;
mod format;
mod json;
pub mod object;
pub mod position;
pub mod read;
pub mod table;
#[cfg(test)]
mod tests;
pub mod write;

use std::fmt;

pub use format::{Header, modes};
use twofold_proto::wire::Malformed;

/// Why an event cannot be read, applied or written. The text names the remedy, if there is one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Invalid(pub String);

impl Invalid {
    fn new(text: impl Into<String>) -> Invalid {
        Invalid(text.into())
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<Malformed> for Invalid {
    fn from(malformed: Malformed) -> Invalid {
        Invalid(format!("malformed {}", malformed.0))
    }
}
