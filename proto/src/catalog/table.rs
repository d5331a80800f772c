//! The definition of a table.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    ColumnDef, IndexDef, IndexRole,
    legacy::{TableComment, TableRemainder},
};
use crate::{
    Durability,
    catalog::{disk_table::Storage, schema::Index},
    ids::{IndexId, TableId},
    row::dropped_columns::DroppedColumn,
    search::{Method, centroids::Centroids},
};

/// The name that SQL gives the index that orders the primary key.
pub const PRIMARY: &str = "PRIMARY";

/// What a table is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Purpose {
    /// An ordinary table.
    #[default]
    User,
    /// A temporary table, or one that a statement is still filling. See [`crate::catalog::hidden`].
    Hidden {
        /// The lease that keeps it alive.
        owner: u64,
        /// Whether the binary log keeps its changes, because it is to get a name.
        is_logged: bool,
    },
    /// It describes this cluster itself. A restore never replaces it, and it is writable on a standby.
    ClusterLocal,
    /// The keys of a Redis database.
    RedisKeys,
    /// The pages of its large values.
    RedisPages,
    /// Redis's scripts and subscriptions, or their pages.
    RedisInternal,
    /// The entries of a [unique](crate::catalog::unique) or [global](crate::catalog::global_index) index.
    IndexEntries,
}

impl Purpose {
    /// Whether it is [`Purpose::Hidden`].
    pub fn is_hidden(self) -> bool {
        matches!(self, Purpose::Hidden { .. })
    }

    /// The owner of a hidden table.
    pub fn owner(self) -> Option<u64> {
        if let Purpose::Hidden { owner, .. } = self { Some(owner) } else { None }
    }

    /// Whether it is [`Purpose::ClusterLocal`].
    pub fn is_cluster_local(self) -> bool {
        self == Purpose::ClusterLocal
    }

    /// Whether it holds data of Redis.
    pub fn is_redis(self) -> bool {
        matches!(self, Purpose::RedisKeys | Purpose::RedisPages | Purpose::RedisInternal)
    }
}

/// The rows that belong to some logical partition, in the form in which data nodes test it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Coverage {
    /// Every row.
    All,
    /// The rows that do not violate this encoded CHECK condition.
    Checked(Vec<u8>),
    /// Only SQL can evaluate the condition.
    OnlyInSql,
}

/// Rows that SQL no longer shows, and that are being deleted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Purge {
    /// The SQL text of their condition.
    pub condition: String,
    /// An encoded CHECK condition that exactly those rows violate. Without one, data nodes assume that every row does.
    pub check: Option<Vec<u8>>,
    /// Whether their children stay as they are, because the statement ran without `foreign_key_checks`.
    pub skips_foreign_keys: bool,
    /// The [`TableDef::partitioning`] before DROP PARTITION, which replicas keep until they have deleted the rows.
    pub former_partitioning: Option<String>,
}

/// The default for the string columns of a table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DefaultCollation {
    /// They hold bytes.
    Binary,
    /// They hold text, in the collation with this SQL name.
    Named(String),
}

/// A table. [`Table`](crate::catalog::schema::Table) is its stored form.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TableDef {
    /// Its ID.
    pub id: TableId,
    /// Its name, unique in the cluster.
    pub name: String,
    /// What it is for. The stored form tells that by the name, so it follows a new name only when it is decoded again.
    pub purpose: Purpose,
    /// The version of its schema, from 1. Each change of its columns raises it.
    pub version: u32,
    /// Its columns, followed by those of the next version.
    pub columns: Vec<ColumnDef>,
    /// The columns that it has dropped since it was created or rebuilt, by ascending ordinal.
    pub dropped_columns: Vec<DroppedColumn>,
    /// The positions of the columns by which rows are stored, in the key's order.
    pub primary_key: Vec<u16>,
    /// Those of them that place a row, in the same order.
    pub distribution_key: Vec<u16>,
    /// Its indexes.
    pub indexes: Vec<IndexDef>,
    /// The centroids of its vector indexes, by their [generations](crate::search::Method::Vector).
    pub centroids: BTreeMap<u32, Arc<Centroids>>,
    /// The table of its [copies](crate::catalog::copies), if it is fully replicated.
    pub copies: Option<TableId>,
    /// Where its rows are kept.
    pub storage: Storage,
    /// The durability of requests that choose none; `None` follows the cluster.
    pub durability: Option<Durability>,
    /// Its SQL comment.
    pub comment: TableComment,
    /// `None` if it is that of the first text column.
    pub default_collation: Option<DefaultCollation>,
    /// The SQL text of PARTITION BY, for logical partitions.
    pub partitioning: Option<String>,
    /// The rows that have one of those partitions. A table has it once it is created or altered at cluster version 24.
    pub coverage: Option<Coverage>,
    /// The SQL text of the time at which a row expires.
    pub expiry: Option<String>,
    /// The rows that DROP or TRUNCATE PARTITION has removed, until all of them are deleted.
    pub purge: Option<Purge>,
    /// The index that an ALTER TABLE has added, until that statement publishes its constraints.
    pub pending_index: Option<String>,
    /// What the codec must store again.
    pub remainder: TableRemainder,
}

impl TableDef {
    /// A table that is to be created, whose rows are placed by the whole primary key.
    pub fn new(name: impl Into<String>, columns: Vec<ColumnDef>, primary_key: Vec<u16>) -> TableDef {
        let name = name.into();
        TableDef {
            id: TableId(0),
            purpose: Purpose::of(&name),
            name,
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

    /// The column at this position.
    #[inline]
    pub fn column(&self, position: u16) -> &ColumnDef {
        &self.columns[usize::from(position)]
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
    pub fn index(&self, id: IndexId) -> Option<&IndexDef> {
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
    pub fn shown_columns(&self) -> impl Iterator<Item = (usize, &ColumnDef)> {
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

    /// The index that has the options of [`TableDef::declared_key`].
    pub fn primary_index(&self) -> Option<&IndexDef> {
        let ordering = || self.indexes.iter().find(|index| index.name == PRIMARY && index.columns.is_empty());
        self.key_prefixes().or_else(ordering)
    }

    fn key_prefixes(&self) -> Option<&IndexDef> {
        self.indexes.iter().find(|index| index.role == IndexRole::KeyPrefixes)
    }

    /// The columns that an index was declared with. Those of the index that orders the primary key are the key's.
    pub fn key_columns<'t>(&'t self, index: &'t Index) -> &'t [u16] {
        if index.columns.is_empty() { &self.primary_key } else { &index.columns }
    }

    /// The indexes that users see beside the primary key, by their [ranks](TableDef::index_rank).
    pub fn shown_indexes(&self) -> impl Iterator<Item = &IndexDef> {
        let is_shown = |index: &&IndexDef| {
            index.is_public() && !index.columns.is_empty() && index.role == IndexRole::Declared
        };
        let mut shown: Vec<&IndexDef> = self.indexes.iter().filter(is_shown).collect();
        shown.sort_by_key(|index| self.index_rank(index));
        shown.into_iter()
    }

    /// The order in which MySQL lists indexes and looks for duplicates: unique and NOT NULL, then unique, then the rest.
    pub fn index_rank(&self, index: &Index) -> u8 {
        match index.is_unique() {
            true => index.columns.iter().any(|&at| self.column(at).nullable).into(),
            false => {
                let own = self.indexes.iter().find(|own| own.name == index.name);
                2 + u8::from(matches!(own.and_then(IndexDef::search_method), Some(Method::Words(_))))
            }
        }
    }

    /// The indexes of a changed definition that have no ID yet, and so have to be built.
    pub fn added_indexes(&self) -> impl Iterator<Item = &IndexDef> {
        self.indexes.iter().filter(|index| index.id.0 == 0 && !index.columns.is_empty())
    }

    /// Whether any of its indexes is global.
    pub(crate) fn has_global_index(&self) -> bool {
        self.indexes.iter().any(IndexDef::is_global)
    }

    /// The IDs of the entry tables of its unique and global indexes.
    pub fn entry_table_ids(&self) -> impl Iterator<Item = TableId> {
        self.indexes.iter().filter_map(IndexDef::entry_table_id)
    }
}
