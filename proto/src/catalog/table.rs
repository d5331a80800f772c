//! The definition of a table.

use std::{collections::BTreeMap, sync::Arc};

use minicbor::{Decode, Encode};

use super::{Column, Index, IndexRole, Purpose, TableComment, legacy::TableRemainder};
use crate::{
    Durability,
    catalog::disk_table::Storage,
    format::{
        definition::{Current, is_default},
        strict,
    },
    ids::{IndexId, TableId},
    row::dropped_columns::DroppedColumn,
    search::{Method, centroids::Centroids},
};

/// The name that SQL gives the index that orders the primary key.
pub const PRIMARY: &str = "PRIMARY";

/// The rows that belong to some logical partition, in the form in which data nodes test it.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Coverage {
    /// Every row.
    #[n(0)]
    All,
    /// The rows that do not violate this encoded CHECK condition.
    #[n(1)]
    Checked(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
    /// Only SQL can evaluate the condition.
    #[n(2)]
    OnlyInSql,
}

/// Rows that SQL no longer shows, and that are being deleted.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Purge {
    /// The SQL text of their condition.
    #[n(0)]
    pub condition: String,
    /// An encoded CHECK condition that exactly those rows violate. Without one, data nodes assume that every row does.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub check: Option<Vec<u8>>,
    /// Whether their children stay as they are, because the statement ran without `foreign_key_checks`.
    #[n(2)]
    pub skips_foreign_keys: bool,
    /// The [`Table::partitioning`] before DROP PARTITION, which replicas keep until they have deleted the rows.
    #[n(3)]
    pub former_partitioning: Option<String>,
}

/// The default for the string columns of a table.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum DefaultCollation {
    /// They hold bytes.
    #[n(0)]
    Binary,
    /// They hold text, in the collation with this SQL name.
    #[n(1)]
    Named(#[n(0)] String),
}

/// A table.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[cbor(map, context_bound = "Current")]
pub struct Table {
    /// Its ID.
    #[n(0)]
    pub id: TableId,
    /// Its name, unique in the cluster.
    #[n(1)]
    pub name: String,
    /// The version of its schema, from 1. Each change of its columns raises it.
    #[n(2)]
    pub version: u32,
    /// Its columns, followed by those of the next version.
    #[n(3)]
    pub columns: Vec<Column>,
    /// The columns that it has dropped since it was created or rebuilt, by ascending ordinal.
    #[cbor(n(4), skip_if = "is_default")]
    pub dropped_columns: Vec<DroppedColumn>,
    /// The positions of the columns by which rows are stored, in the key's order.
    #[n(5)]
    pub primary_key: Vec<u16>,
    /// Those of them that place a row, in the same order.
    #[n(6)]
    pub distribution_key: Vec<u16>,
    /// Its indexes.
    #[n(7)]
    pub indexes: Vec<Index>,
    /// The centroids of its vector indexes, by their [generations](crate::search::Method::Vector).
    #[cbor(n(8), with = "crate::search::centroids::stored")]
    pub centroids: BTreeMap<u32, Arc<Centroids>>,
    /// The table of its [copies](crate::catalog::copies), if it is fully replicated.
    #[n(9)]
    pub copies: Option<TableId>,
    /// Where its rows are kept.
    #[cbor(n(10), skip_if = "is_default")]
    pub storage: Storage,
    /// The durability of requests that choose none; `None` follows the cluster.
    #[cbor(n(11), decode_with = "strict")]
    pub durability: Option<Durability>,
    /// Its SQL comment.
    #[cbor(n(12), skip_if = "is_default")]
    pub comment: TableComment,
    /// `None` if it is that of the first text column.
    #[cbor(n(13), decode_with = "strict")]
    pub default_collation: Option<DefaultCollation>,
    /// The SQL text of PARTITION BY, for logical partitions.
    #[n(14)]
    pub partitioning: Option<String>,
    /// The rows that have one of those partitions. A table has it once it is created or altered at cluster version 24.
    #[cbor(n(15), decode_with = "strict")]
    pub coverage: Option<Coverage>,
    /// The SQL text of the time at which a row expires.
    #[n(16)]
    pub expiry: Option<String>,
    /// The rows that DROP or TRUNCATE PARTITION has removed, until all of them are deleted.
    #[n(17)]
    pub purge: Option<Purge>,
    /// The index that an ALTER TABLE has added, until that statement publishes its constraints.
    #[n(18)]
    pub pending_index: Option<String>,
    /// The parts of an older stored form that have no field.
    #[cbor(n(19), skip_if = "is_default")]
    pub remainder: TableRemainder,
}

impl Table {
    /// A table that is to be created, whose rows are placed by the whole primary key.
    pub fn new(name: impl Into<String>, columns: Vec<Column>, primary_key: Vec<u16>) -> Table {
        Table {
            id: TableId(0),
            name: name.into(),
            version: 1,
            columns,
            dropped_columns: Vec::new(),
            distribution_key: primary_key.clone(),
            primary_key,
            indexes: Vec::new(),
            centroids: BTreeMap::new(),
            copies: None,
            storage: Storage::Memory,
            durability: None,
            comment: TableComment::default(),
            default_collation: None,
            partitioning: None,
            coverage: None,
            expiry: None,
            purge: None,
            pending_index: None,
            remainder: TableRemainder::default(),
        }
    }

    /// The same table, fully replicated. The catalog gives the table of the copies its ID.
    #[must_use]
    pub fn fully_replicated(self) -> Table {
        Table { copies: Some(TableId(0)), ..self }
    }

    /// The same table as a disk table.
    #[must_use]
    pub fn on_disk(self) -> Table {
        Table { storage: Storage::Disk, ..self }
    }

    /// What it is for.
    pub fn purpose(&self) -> Purpose {
        Purpose::of(&self.name)
    }

    /// The column at this position.
    #[inline]
    pub fn column(&self, position: impl Into<usize>) -> &Column {
        &self.columns[position.into()]
    }

    /// The position of the column with this name, whatever the case of its letters.
    pub fn column_index(&self, name: &str) -> Option<u16> {
        crate::catalog::schema::position_of_name(self.columns.iter().map(|column| &*column.name), name)
            .map(|at| at as u16)
    }

    /// The position of the index with this name, whatever the case of its letters.
    pub fn index_named(&self, name: &str) -> Option<usize> {
        crate::catalog::schema::position_of_name(self.indexes.iter().map(|index| &*index.name), name)
    }

    /// The index with this ID.
    #[inline]
    pub fn index(&self, id: IndexId) -> Option<&Index> {
        self.indexes.iter().find(|index| index.id == id)
    }

    /// The version of its newest column, which is the table's next one if that is to come.
    pub fn newest_version(&self) -> u32 {
        self.columns.last().map_or(0, |column| column.since).max(self.version)
    }

    /// Whether its cold rows are kept on disk.
    #[inline]
    pub fn is_on_disk(&self) -> bool {
        self.storage == Storage::Disk
    }

    /// Whether SQL computes the values of some column.
    pub fn has_generated_columns(&self) -> bool {
        self.columns.iter().any(|column| column.generated.is_some())
    }

    /// Whether a row can belong to none of its partitions.
    pub fn may_lack_partition(&self) -> bool {
        self.partitioning.is_some() && self.coverage != Some(Coverage::All)
    }

    /// The columns that users see, with their positions.
    pub fn shown_columns(&self) -> impl Iterator<Item = (usize, &Column)> {
        self.columns.iter().enumerate().filter(|(_, column)| !column.is_hidden)
    }

    /// Whether any column is a stored generated column.
    pub fn has_stored_generated(&self) -> bool {
        self.columns.iter().any(|column| column.generated.as_ref().is_some_and(|it| it.is_stored))
    }

    /// The position of its AUTO_INCREMENT column.
    pub fn auto_increment_column(&self) -> Option<u16> {
        self.columns.iter().position(|column| column.auto_increment).map(|at| at as u16)
    }

    /// Whether its rows are stored by a hidden column.
    pub fn is_keyless(&self) -> bool {
        matches!(self.primary_key[..], [only] if self.column(only).is_hidden)
    }

    /// The columns of the primary key as SQL has declared it; none if it has not.
    pub fn declared_key(&self) -> &[u16] {
        let stored = if self.is_keyless() { &[] } else { &self.primary_key[..] };
        self.key_prefixes().map_or(stored, |index| &index.columns)
    }

    /// The index that has the options of [`Table::declared_key`].
    pub fn primary_index(&self) -> Option<&Index> {
        let ordering = || self.indexes.iter().find(|index| index.name == PRIMARY && index.columns.is_empty());
        self.key_prefixes().or_else(ordering)
    }

    fn key_prefixes(&self) -> Option<&Index> {
        self.indexes.iter().find(|index| index.role == IndexRole::KeyPrefixes)
    }

    /// The columns that an index was declared with. Those of the index that orders the primary key are the key's.
    pub fn key_columns<'t>(&'t self, index: &'t Index) -> &'t [u16] {
        if index.columns.is_empty() { &self.primary_key } else { &index.columns }
    }

    /// The indexes that users see beside the primary key, by their [ranks](Table::index_rank).
    pub fn shown_indexes(&self) -> impl Iterator<Item = &Index> {
        let is_shown = |index: &&Index| {
            index.is_public() && !index.columns.is_empty() && index.role == IndexRole::Declared
        };
        let mut shown: Vec<&Index> = self.indexes.iter().filter(is_shown).collect();
        shown.sort_by_key(|index| self.index_rank(index));
        shown.into_iter()
    }

    /// The order in which MySQL lists indexes and looks for duplicates: unique and NOT NULL, then unique, then the rest.
    pub fn index_rank(&self, index: &Index) -> u8 {
        match index.is_unique() {
            true => index.columns.iter().any(|&at| self.column(at).nullable).into(),
            false => 2 + u8::from(matches!(index.search_method(), Some(Method::Words(_)))),
        }
    }

    /// The indexes of a changed definition that have no ID yet, and so have to be built.
    pub fn added_indexes(&self) -> impl Iterator<Item = &Index> {
        self.indexes.iter().filter(|index| index.id.0 == 0 && !index.columns.is_empty())
    }

    /// Whether any of its indexes is global.
    pub(crate) fn has_global_index(&self) -> bool {
        self.indexes.iter().any(Index::is_global)
    }

    /// The IDs of the entry tables of its unique and global indexes.
    pub fn entry_table_ids(&self) -> impl Iterator<Item = TableId> {
        self.indexes.iter().filter_map(Index::entry_table_id)
    }
}
