//! Changes of a table's definition that leave its stored rows valid. See `docs/reference/sql-alter.md`.
//!
//! The table keeps its ID and the layout of its rows. Nodes and clients that still have the old definition therefore read
//! and write its rows correctly, unless it drops columns. Their requests are then refused.

use minicbor::{Decode, Encode};

use crate::{
    catalog::{Column, Index, Table, schema::ColumnType, sql_view::SqlView},
    format::{ClusterVersion, definition},
    search::SearchIndex,
};

/// The replacement of a table's definition.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(context_bound = "AsRef<ClusterVersion>")]
pub struct Redefinition {
    /// The definition that the catalog must still have.
    #[cbor(n(0), with = "definition")]
    pub old: Table,
    /// Its replacement. The old columns that stay keep their order, and must keep their values. Further columns form the
    /// table's next version. Indexes are identified by their IDs: missing ones are dropped, and those with ID 0 are built.
    #[cbor(n(1), with = "definition")]
    pub new: Table,
    /// The change of its constraints; `None` if its columns stay as they are.
    #[cbor(n(2), decode_with = "crate::format::strict")]
    pub constraints: Option<crate::catalog::constraint::Revision>,
}

/// A new name for a view.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct ViewRename {
    /// The view that the catalog must still have.
    #[n(0)]
    pub old: SqlView,
    /// Its new name.
    #[n(1)]
    pub name: String,
}

/// Whether stored values of the table `old` disappear, or get another name, when `new` becomes its definition. Nothing relies on the
/// contents of a hidden table.
pub fn displaces_data(old: &Table, new: &Table) -> bool {
    let keeps_names = old.name == new.name
        && old.columns.len() <= new.columns.len()
        && old.columns.iter().zip(&new.columns).all(|(old, new)| old.name == new.name);
    let drops = old.dropped_columns != new.dropped_columns || new.purge.is_some() && new.purge != old.purge;
    !old.purpose().is_hidden() && (!keeps_names || drops)
}

impl Redefinition {
    /// Changes only the table's name.
    pub fn rename(old: &Table, name: String) -> Redefinition {
        Redefinition { old: old.clone(), new: Table { name, ..old.clone() }, constraints: None }
    }

    /// Whether `table` looks like the result of this change.
    pub fn has_made(&self, table: &Table) -> bool {
        // The metadata store assigns the IDs and states of indexes, and the version.
        let declared = |table: &Table| {
            let staying = table.indexes.iter().filter(|index| !index.state.is_going());
            let mut indexes: Vec<Index> =
                staying.map(|index| Index::new(&*index.name, Vec::new()).with_options_of(index)).collect();
            indexes.sort_by(|a, b| a.name.cmp(&b.name));
            Table { version: 0, indexes, ..table.clone() }
        };
        declared(table) == declared(&self.new)
    }
}

impl Table {
    /// This definition without the columns that a later one drops; `None` if they cannot be dropped in place.
    pub fn narrowed_for(&self, new: &Table) -> Option<Table> {
        self.without_columns(&self.columns_dropped_by(new))
    }

    /// Whether its rows and index entries are valid for a later definition.
    pub fn keeps_rows_in(&self, new: &Table) -> bool {
        let Some(old) = &self.narrowed_for(new) else { return false };
        let unique_prefixes = |index: &Index| {
            let count = if index.is_unique() { index.columns.len() } else { 0 };
            (0..count).map(|position| index.part(position).prefix).collect::<Vec<_>>()
        };
        let keeps_index = |index: &Index| {
            index.id.0 == 0
                || old.index(index.id).is_some_and(|before| {
                    (&before.columns, before.entry_table_id()) == (&index.columns, index.entry_table_id())
                        && old.truncation(before) == new.truncation(index)
                        && SearchIndex::of(old, before) == SearchIndex::of(new, index)
                        && unique_prefixes(before) == unique_prefixes(index)
                })
        };
        (old.id, old.version, old.copies) == (new.id, new.version, new.copies)
            && (&old.primary_key, &old.distribution_key) == (&new.primary_key, &new.distribution_key)
            && old.dropped_columns == new.dropped_columns
            && old.reads_backups() == new.reads_backups()
            && old.columns.len() <= new.columns.len()
            && old.columns.iter().zip(&new.columns).all(|(old, new)| old.keeps_values_in(new))
            && new.columns[old.columns.len()..].iter().all(|column| column.since == self.version + 1)
            && new.indexes.iter().all(keeps_index)
    }
}

impl Column {
    /// Whether every value of it is a value of `new`, with the same bytes in rows, keys and indexes. That includes the value
    /// in rows that predate the column.
    pub fn keeps_values_in(&self, new: &Column) -> bool {
        let is_wider = match (self.column_type, new.column_type) {
            (ColumnType::Text { .. }, ColumnType::Text { .. })
            | (ColumnType::Binary { .. }, ColumnType::Binary { .. }) => {
                self.column_type.length_max() <= new.column_type.length_max()
                    && self.column_type.is_large() == new.column_type.is_large()
            }
            (old, new) => old == new,
        };
        is_wider
            && (self.collation, self.nullable, self.since) == (new.collation, new.nullable, new.since)
            && self.vector_dimensions() == new.vector_dimensions()
            && self.is_spread == new.is_spread
            && (self.since == 1 || self.initial_value() == new.initial_value())
    }
}
