//! The codec between the typed definitions and [`Table`](crate::catalog::schema::Table), their stored form, which keeps many facts in strings.
//! No other module knows these encodings:
//!
//! ```text
//! Table::name        tells the purpose
//! Table::comment     {"\0collate=\0" name " " length "\0" value} ["\0twofold=DISK\0"] comment ["\0collate=" name]
//! Column::declared   type [" auto_increment"] [" default now"] [" on update now"] {"\0" name "=" value "\0"}
//! Index::name        tells the role
//! ```
//!
//! The entries at the start of a comment are its *sections*, and the pairs at the end of a declaration are its *annotations*. Each
//! column of an index has an annotation with the options of that index.
//!
//! Decoding cannot fail. What has no field goes to the definition's *remainder*, so that encoding gives the same bytes again.

pub(crate) mod annotations;
mod column;
mod comment;
pub(crate) mod index;
mod names;
pub(crate) mod table;
#[cfg(test)]
mod tests;
mod types;

pub use self::{
    column::ColumnRemainder, comment::TableComment, index::IndexRemainder, table::TableRemainder,
};

fn when(condition: bool, text: &str) -> &str {
    if condition { text } else { "" }
}
