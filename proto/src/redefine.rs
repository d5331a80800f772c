//! Changes of a table's definition that leave its stored rows valid. See `docs/reference/sql-alter.md`.
//!
//! The table keeps its ID and the layout of its rows. Nodes and clients that still have the old definition therefore read
//! and write its rows correctly, unless it drops columns. Their requests are then refused.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::{
    index::truncation,
    schema::{Column, ColumnType, Index, Table},
    search::SearchIndex,
    sql_view::SqlView,
};

/// The replacement of a table's definition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct Redefinition {
    /// The definition that the catalog must still have.
    #[n(0)]
    pub old: Table,
    /// Its replacement. The old columns that stay keep their order, and must satisfy [`keeps_values`]. Further columns form the
    /// table's next version. Indexes are identified by their IDs: missing ones are dropped, and those with ID 0 are built.
    #[n(1)]
    pub new: Table,
    /// The change of its constraints; `None` if its columns stay as they are.
    #[cbor(n(2), decode_with = "crate::format::strict")]
    pub constraints: Option<crate::constraint::Revision>,
}

/// A new name for a view.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, Encode, Decode)]
pub struct ViewRename {
    /// The view that the catalog must still have.
    #[n(0)]
    pub old: SqlView,
    /// Its new name.
    #[n(1)]
    pub name: String,
}

impl Redefinition {
    /// Changes only the table's name.
    pub fn rename(old: &Table, name: String) -> Redefinition {
        Redefinition { old: old.clone(), new: Table { name, ..old.clone() }, constraints: None }
    }

    /// The old definition without the columns that the change drops; `None` if they cannot be dropped in place.
    #[doc(hidden)]
    pub fn narrowed(&self) -> Option<Table> {
        self.old.without_columns(&self.old.columns_dropped_by(&self.new))
    }

    /// Whether the rows and index entries of the old table are valid for the new one.
    pub fn keeps_rows(&self) -> bool {
        let (Some(old), new) = (&self.narrowed(), &self.new) else { return false };
        let keeps_index = |index: &Index| {
            let before = old.indexes.iter().find(|before| before.id == index.id);
            index.id.0 == 0
                || before.is_some_and(|before| {
                    let prefixes = |table: &Table, index: &Index| {
                        let parts = table.key_parts(index).into_iter().filter(|_| index.is_unique());
                        parts.map(|part| part.prefix).collect::<Vec<_>>()
                    };
                    (&before.columns, old.entry_table_id(before))
                        == (&index.columns, new.entry_table_id(index))
                        && truncation(old, before) == truncation(new, index)
                        && SearchIndex::of(old, before) == SearchIndex::of(new, index)
                        && prefixes(old, before) == prefixes(new, index)
                })
        };
        (old.id, old.version, old.copies) == (new.id, new.version, new.copies)
            && (&old.primary_key, &old.distribution_key) == (&new.primary_key, &new.distribution_key)
            && old.dropped_columns() == new.dropped_columns()
            && old.reads_backups() == new.reads_backups()
            && old.columns.len() <= new.columns.len()
            && old.columns.iter().zip(&new.columns).all(|(old, new)| keeps_values(old, new))
            && new.columns[old.columns.len()..].iter().all(|column| column.since == self.old.version + 1)
            && new.indexes.iter().all(keeps_index)
    }

    /// Whether `table` looks like the result of this change.
    pub fn has_made(&self, table: &Table) -> bool {
        let Redefinition { new, .. } = self;
        let names = |table: &Table| {
            let staying = table.indexes.iter().filter(|index| !index.state.is_going());
            staying.map(|index| index.name.clone()).collect::<std::collections::BTreeSet<_>>()
        };
        (table.id, &table.name, &table.columns, &table.comment)
            == (new.id, &new.name, &new.columns, &new.comment)
            && names(table) == names(new)
    }
}

/// Whether every value of `old` is a value of `new`, with the same bytes in rows, keys and indexes. That includes the value
/// in rows that predate the column.
pub fn keeps_values(old: &Column, new: &Column) -> bool {
    let is_wider = match (old.column_type, new.column_type) {
        (ColumnType::Text { .. }, ColumnType::Text { .. })
        | (ColumnType::Binary { .. }, ColumnType::Binary { .. }) => {
            old.column_type.length_max() <= new.column_type.length_max()
                && old.column_type.is_large() == new.column_type.is_large()
        }
        (old, new) => old == new,
    };
    is_wider
        && (old.collator(), old.nullable, old.since) == (new.collator(), new.nullable, new.since)
        && old.vector_dimensions() == new.vector_dimensions()
        && old.attributes().is_spread == new.attributes().is_spread
        && (old.since == 1 || old.initial_value() == new.initial_value())
}
