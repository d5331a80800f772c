//! The cluster settings `sql_profile` and `read_only`.
//!
//! The catalog holds them, because only the catalog and the membership view survive the loss of the metadata store.
//! As with the key for transaction tokens, the values are the column defaults of an empty, hidden table.

use crate::{
    Durability,
    catalog::{CatalogTable, Definitions, Purpose},
    error::{Error, ErrorCode},
    ids::TableId,
    message::Catalog,
    schema::{Column, ColumnType, Table},
    time::Duration,
    value::Value,
};

/// The table that holds the [`SqlSettings`]. It exists only while they differ from the default.
#[doc(hidden)]
pub const SQL_SETTINGS_TABLE: &str = "mysql.sql_settings";
/// The default of `innodb_lock_wait_timeout` in MySQL.
#[doc(hidden)]
pub const INNODB_LOCK_WAIT: Duration = Duration::from_secs(50);

/// A set of defaults for SQL sessions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum SqlProfile {
    /// Twofold's own defaults, which apply unless a profile is set.
    #[default]
    Twofold,
    /// The behavior of MySQL with InnoDB. Requires cluster version 14.
    Innodb,
}

impl SqlProfile {
    /// The value of the setting.
    pub fn name(self) -> &'static str {
        match self {
            SqlProfile::Twofold => "twofold",
            SqlProfile::Innodb => "innodb",
        }
    }

    /// The profile that a value of the setting names.
    pub fn from_name(name: &str) -> Option<SqlProfile> {
        [SqlProfile::Twofold, SqlProfile::Innodb].into_iter().find(|profile| profile.name() == name)
    }
}

/// The profile, and the settings that override parts of it.
#[doc(hidden)]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SqlSettings {
    /// `sql_profile`.
    pub profile: SqlProfile,
    /// In the catalog: whether the profile overrides the configuration files. In a file: whether the file names a profile.
    pub is_explicit: bool,
    /// Whether `repeatable_read` is given, in a file or online.
    pub has_repeatable_read: bool,
    /// Whether `lock_wait_timeout_ms` is given, in a file or online.
    pub has_lock_wait_timeout: bool,
    /// `read_only`, which applies to all protocols. Requires cluster version 15.
    pub is_read_only: bool,
    /// [`Globals::durability`](crate::globals::Globals::durability).
    pub durability: Option<Durability>,
}

/// The error for changing `what` while `read_only` is set.
#[doc(hidden)]
pub fn refused_as_read_only(what: &str) -> Error {
    Error::new(ErrorCode::ReadOnly, format!("cannot change {what}: the cluster setting read_only is on"))
}

impl Definitions {
    /// The settings that it holds.
    pub fn sql_settings(&self) -> SqlSettings {
        let settings = self.table(SQL_SETTINGS_TABLE).map(|table| SqlSettings::in_table(&table.stored));
        SqlSettings { durability: self.globals.durability, ..settings.unwrap_or_default() }
    }

    /// Whether `read_only` is set and covers this table. Temporary tables, the cluster's own records and Redis subscriptions
    /// and scripts are exempt.
    pub fn is_frozen(&self, table: &CatalogTable) -> bool {
        let is_exempt =
            matches!(table.purpose, Purpose::ClusterLocal | Purpose::Hidden { .. } | Purpose::RedisInternal);
        self.sql_settings().is_read_only && !is_exempt
    }
}

impl SqlSettings {
    /// Whether the profile makes REPEATABLE READ read snapshots, whatever the default of `repeatable_read` is.
    pub fn reads_snapshots(self) -> bool {
        self.profile == SqlProfile::Innodb && !self.has_repeatable_read
    }

    /// Whether SQL has MySQL's lock timeouts instead of `lock_wait_timeout_ms`.
    pub fn has_innodb_timeouts(self) -> bool {
        self.profile == SqlProfile::Innodb && !self.has_lock_wait_timeout
    }

    /// The settings that a catalog holds.
    pub fn of(catalog: &Catalog) -> SqlSettings {
        let settings = catalog.table(SQL_SETTINGS_TABLE).map(SqlSettings::in_table);
        SqlSettings { durability: catalog.globals.durability, ..settings.unwrap_or_default() }
    }

    fn in_table(table: &Table) -> SqlSettings {
        let flag = |name| {
            let mut columns = table.columns.iter();
            columns.any(|column| column.name == name && column.default == Some(Value::Bool(true)))
        };
        SqlSettings {
            profile: if flag("is_innodb") { SqlProfile::Innodb } else { SqlProfile::Twofold },
            is_explicit: flag("is_explicit"),
            has_repeatable_read: flag("has_repeatable_read"),
            has_lock_wait_timeout: flag("has_lock_wait_timeout"),
            is_read_only: flag("is_read_only"),
            durability: None,
        }
    }

    /// Replaces the settings of a catalog. Its `next_table` must be a free ID.
    pub fn store(self, catalog: &mut Catalog) {
        if let Some(old) = catalog.table(SQL_SETTINGS_TABLE) {
            catalog.remove(old.id);
        }
        catalog.globals.durability = self.durability;
        if (SqlSettings { durability: None, ..self }) == SqlSettings::default() {
            return;
        }
        let flag = |name, value| Column::new(name, ColumnType::Bool).with_default(Value::Bool(value));
        let mut columns = vec![
            Column::new("id", ColumnType::U8),
            flag("is_innodb", self.profile == SqlProfile::Innodb),
            flag("is_explicit", self.is_explicit),
            flag("has_repeatable_read", self.has_repeatable_read),
            flag("has_lock_wait_timeout", self.has_lock_wait_timeout),
        ];
        columns.extend(self.is_read_only.then(|| flag("is_read_only", true)));
        let id = TableId(catalog.next_table);
        catalog.tables.push(Table { id, ..Table::new(SQL_SETTINGS_TABLE, columns, vec![0]) });
        catalog.next_table += 1;
    }
}
