//! The properties of tables and columns that [`Table`] and [`Column`] have no fields for. [`legacy`](super::legacy) stores them.

use std::collections::BTreeMap;

#[cfg(doc)]
use crate::schema::{Column, Table};
use crate::{collation::Strength, disk_table::Storage, key_part::KeyPart};

/// The declared types of spatial columns, by their numbers in well-known binary.
pub const GEOMETRY_TYPES: [&str; 8] = [
    "geometry",
    "point",
    "linestring",
    "polygon",
    "multipoint",
    "multilinestring",
    "multipolygon",
    "geomcollection",
];

/// What a table is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Purpose {
    /// An ordinary table.
    #[default]
    User,
    /// A temporary table, or one that a statement is still filling. See [`crate::hidden`].
    Hidden {
        /// The lease that keeps it alive.
        owner: u64,
    },
    /// It describes this cluster itself. A restore never replaces it, and it is writable on a standby.
    ClusterLocal,
    /// The keys of a Redis database.
    RedisKeys,
    /// The pages of large Redis values, or Redis's scripts and subscriptions.
    RedisInternal,
    /// The entries of a [unique](crate::unique) or [global](crate::global_index) index.
    IndexEntries,
}

impl Purpose {
    /// Whether it is [`Purpose::Hidden`].
    pub fn is_hidden(self) -> bool {
        matches!(self, Purpose::Hidden { .. })
    }
}

/// The options of CREATE TABLE, as [`Table::options`] reads them and [`Table::edit_options`] changes them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TableOptions {
    /// Where the rows are kept.
    pub storage: Storage,
    /// The text after COMMENT.
    pub comment: String,
    /// The name of the default collation, or `binary`; `None` if it is that of the first text column.
    pub default_collation: Option<String>,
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
    /// The [`TableOptions::partitioning`] before DROP PARTITION, which replicas keep until they have deleted the rows.
    pub former_partitioning: Option<String>,
}

/// A generated column's definition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Generated {
    /// Its SQL text.
    pub expression: String,
    /// STORED rather than VIRTUAL. The values of both kinds are stored.
    pub is_stored: bool,
}

/// What SQL declares about a column beyond its type, as [`Column::attributes`] reads it and [`Column::edit_attributes`] changes it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ColumnAttributes {
    /// AUTO_INCREMENT.
    pub auto_increment: bool,
    /// DEFAULT CURRENT_TIMESTAMP.
    pub default_now: bool,
    /// ON UPDATE CURRENT_TIMESTAMP.
    pub update_now: bool,
    /// Whether it is the key of a table without a primary key, or holds an indexed expression.
    pub is_hidden: bool,
    /// INVISIBLE: `*` and an INSERT without a column list omit it.
    pub is_invisible: bool,
    /// The strength of its [collator](Column::collator).
    pub strength: Strength,
    /// The SRID of a spatial column that declares one.
    pub srid: Option<u32>,
    /// Whether it places the rows of a table with PARTITION BY HASH; see [`crate::placement::KeyHash::spread`].
    pub is_spread: bool,
    /// The SQL text of `DEFAULT (expression)`.
    pub default_expression: Option<String>,
    /// Its expression, if it is a generated column.
    pub generated: Option<Generated>,
    /// Its options in each index that has any, by the name of the index.
    pub key_parts: BTreeMap<String, KeyPart>,
}

impl ColumnAttributes {
    /// Whether a value that a client omits comes from a counter, the clock or an expression.
    pub fn is_automatic(&self) -> bool {
        self.auto_increment
            || self.default_now
            || self.update_now
            || self.is_hidden
            || self.default_expression.is_some()
    }
}

/// All such properties of a table, decoded once for each of its definitions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TableAttributes {
    /// What it is for.
    pub purpose: Purpose,
    /// Its options.
    pub options: TableOptions,
    /// Whether its least recently used rows may be evicted.
    pub is_cache: bool,
    /// Whether backup replicas answer reads by key. It never changes for a table ID, so all nodes agree on it.
    pub reads_backups: bool,
    /// Those of each column.
    pub columns: Vec<ColumnAttributes>,
}

impl TableAttributes {
    /// Whether its cold rows are kept on disk.
    pub fn is_on_disk(&self) -> bool {
        self.options.storage == Storage::Disk
    }

    /// Whether SQL computes the values of some column.
    pub fn has_generated_columns(&self) -> bool {
        self.columns.iter().any(|column| column.generated.is_some())
    }
}
