//! What a data node has on disk: the redo log and the checkpoints, as bytes. No IO: the data node's disk machine says what
//! is to be written and read, and knows these formats.
//!
//! - [`frame`]: what is written in one piece, with a checksum. Redo segments and parts of checkpoints are frames, one behind the other.
//! - [`redo`]: the records in a frame.
//! - [`manifest`]: which checkpoints are valid, and where redo begins.
//! - [`span`]: which epochs the retained redo has, and where.
//!
//! Frames carry `FORMAT`. The manifest carries the cluster version, which covers the whole directory.

pub mod catalog_log;
pub mod frame;
pub mod manifest;
pub mod redo;
pub mod span;

/// The version of frames and their records. Another one is refused.
pub(crate) const FORMAT: u16 = 3;
