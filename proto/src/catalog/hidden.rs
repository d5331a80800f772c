//! Names of hidden tables: temporary tables, and tables that a statement is still filling.
//!
//! A hidden table is an ordinary table of the catalog, named `database.#sql-OWNER-NUMBER`. Listings omit it, and API
//! nodes drop it once its owner's lease has ended.

pub(crate) const PREFIX: &str = "#sql-";
const OWNER_DIGITS: usize = 16;

/// The name, without its database, of an owner's table with this number.
pub fn hidden_name(owner: u64, number: u64) -> String {
    format!("{PREFIX}{owner:0OWNER_DIGITS$x}-{number}")
}
