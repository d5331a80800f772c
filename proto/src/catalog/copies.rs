//! Fully replicated tables: every node group has all rows, so that a transaction reads them in the group where it runs. For small
//! tables that are much read and rarely written.
//!
//! A row itself is where that of any other table would be: whoever locks, writes or scans goes there. Each other group has a copy, at a
//! place that follows from the row's hash ([`Groups`](crate::placement::Groups)). A copy is a row of a table of its own, which has the
//! same columns and stands in no catalog, so it is replicated, logged, copied and taken over as every other row; and it comes and goes
//! as an entry of a unique index does ([`crate::catalog::unique`]), in the transaction that writes the row, whoever that is.

use crate::{
    catalog::{Table, unique::EntryChange},
    ids::TableId,
    row::RowRef,
};

/// The table of a fully replicated table's copies; `None` for other tables.
pub fn copies_table(table: &Table) -> Option<Table> {
    let of_copies = |id| Table { id, copies: None, indexes: Vec::new(), ..table.clone() };
    table.copies.map(of_copies)
}

/// Appends the [`EntryChange`]s of an operation that makes `after` of `before`, each given with the version of the schema by which it
/// is laid out. `table`: that of the copies.
pub fn copy_changes(
    table: TableId,
    operation: u16,
    before: Option<(u32, RowRef<'_>)>,
    after: Option<(u32, RowRef<'_>)>,
    out: &mut Vec<u8>,
) {
    for (comes, row) in [(false, before), (true, after)] {
        if let Some((version, row)) = row {
            EntryChange { operation, table, comes, version, entry: row.key(), row: row.body() }.encode(out);
        }
    }
}
