//! The change stream, and the procedures that apply it to another cluster. See `docs/internals/change-stream.md`.
//!
//! This crate performs no I/O. It reaches a cluster only through [`Host`], which the Rust client and the simulator implement.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`feed`] | Produces the stream's [`Event`]s, from `window` (redo) and `copy` (existing rows) |
//! | [`subscription`] | Decodes the stream for users |
//! | [`restore`] | Loads a recorded stream into new tables |
//! | [`replication`] | Applies another cluster's stream, as a standby or as an active-active site |
//! | `mirror`, `load` | Translate a source's tables and rows, and write them in bulk |
//! | [`host`], [`rows`] | Requests with retries |

pub mod backups;
mod copy;
mod erasure;
mod event;
pub mod feed;
pub mod host;
pub mod lease;
mod load;
mod mirror;
pub mod replication;
pub mod restore;
pub mod rows;
pub mod subscription;
mod window;

pub use event::{Event, Position};
pub use feed::{Feed, Start};
pub use host::Host;
