//! The part of the language bindings that they all share. It is internal: applications use `twofold-client` or a binding.
//!
//! The Rust client does the routing, batching and outcome recovery. This crate adds SQL values, calls that need no runtime of the
//! caller's, and handles that are safe to misuse. See `docs/internals/bindings.md`.

mod call;
mod column;
mod connection;
mod error;
mod handle;
mod operation;
pub mod packed;
mod scan;
mod table;
mod transaction;

pub use call::Call;
pub use column::{Column, Value};
pub use connection::{Connection, Options};
pub use error::{Error, Result, guard};
pub use handle::{Handle, Object};
pub use operation::{Batch, Kind, Mode, Role, Term};
pub use scan::{Range, Scan};
pub use table::{Outcomes, Row, Table};
pub use transaction::Transaction;
pub use twofold_client::{ErrorClass, TransactionOutcome};
