//! The stored form of definitions up to cluster version 24, which keeps many facts in strings. No other module knows these encodings:
//!
//! ```text
//! Table::comment     {"\0collate=\0" name " " length "\0" value} ["\0twofold=DISK\0"] comment ["\0collate=" name]
//! Column::declared   type [" auto_increment"] [" default now"] [" on update now"] {"\0" name "=" value "\0"}
//! Index::name        tells the role
//! an event           is a procedure whose name ends with a space, and whose data access is its schedule
//! ```
//!
//! The entries at the start of a comment are its *sections*, and the pairs at the end of a declaration are its *annotations*. Each
//! column of an index has an annotation with the options of that index.
//!
//! Decoding cannot fail. What has no field goes to the definition's *remainder*, so that encoding gives the same bytes again.
//!
//! Backups and retained redo need the decoder for good. The encoder is needed only while version 24 runs.

mod annotations;
mod column;
mod event;
mod index;
mod table;
#[cfg(test)]
mod tests;

pub use self::{column::ColumnRemainder, index::IndexRemainder, table::TableRemainder};
