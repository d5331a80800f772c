//! The cluster settings `sql_profile` and `read_only`.
//!
//! The catalog holds them, because only the catalog and the membership view survive the loss of the metadata store.
//! Before cluster version 25, the values are the column defaults of an empty, hidden table.

use minicbor::{Decode, Encode};

use crate::{
    Durability,
    catalog::{CatalogTable, Column, Definitions, Purpose, Table, globals::Globals, schema::ColumnType},
    error::{Error, ErrorCode},
    format::ClusterVersion,
    ids::TableId,
    message::Catalog,
    row::value::Value,
    time::Duration,
};

/// The table that holds the [`SqlSettings`] before cluster version 25. It exists only while they differ from the default.
pub const SQL_SETTINGS_TABLE: &str = "mysql.sql_settings";
/// The default of `innodb_lock_wait_timeout` in MySQL.
pub const INNODB_LOCK_WAIT: Duration = Duration::from_secs(50);

/// A preset of the isolation level, `repeatable_read` and the lock timeouts of SQL sessions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
#[cbor(index_only)]
#[non_exhaustive]
pub enum SqlProfile {
    /// READ COMMITTED and short lock waits. A catalog without settings has this profile.
    #[default]
    #[n(0)]
    Twofold,
    /// The defaults of MySQL with InnoDB, which new clusters have.
    #[n(1)]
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
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct SqlSettings {
    /// `sql_profile`.
    #[n(0)]
    pub profile: SqlProfile,
    /// In the catalog: whether the profile overrides the configuration files. In a file: whether the file names a profile.
    #[n(1)]
    pub is_explicit: bool,
    /// Whether `repeatable_read` is given, in a file or online.
    #[n(2)]
    pub has_repeatable_read: bool,
    /// Whether `lock_wait_timeout_ms` is given, in a file or online.
    #[n(3)]
    pub has_lock_wait_timeout: bool,
    /// `read_only`, which applies to all protocols.
    #[n(4)]
    pub is_read_only: bool,
    /// The profile that the cluster had when it reached version 25, which applies unless another is set. `None` before that version.
    #[n(5)]
    pub initial_profile: Option<SqlProfile>,
    /// [`Globals::durability`], which is stored there.
    #[cbor(skip)]
    pub durability: Option<Durability>,
}

/// The error for changing `what` while `read_only` is set.
pub fn refused_as_read_only(what: &str) -> Error {
    Error::new(ErrorCode::ReadOnly, format!("cannot change {what}: the cluster setting read_only is on"))
}

impl Definitions {
    /// The settings that it holds.
    pub fn sql_settings(&self) -> SqlSettings {
        self.sql.resolved(&self.globals, || Some(&self.table(SQL_SETTINGS_TABLE)?.table))
    }

    /// Converts the settings to the form of cluster version 25. A new cluster gets the InnoDB profile, and any other keeps its own.
    pub fn upgrade_sql_settings(&mut self, is_new_cluster: bool) {
        let old = SqlSettings { durability: None, ..self.sql_settings() };
        if let Some(table) = self.table(SQL_SETTINGS_TABLE).filter(|_| !old.is_empty()) {
            self.remove(table.id);
        }
        let profile = if is_new_cluster { SqlProfile::Innodb } else { old.profile };
        self.sql = SqlSettings { profile, initial_profile: Some(profile), ..old };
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
    /// Whether SQL follows MySQL's rules for table locks, metadata locks, subqueries in programs, views and JSON text.
    pub fn has_mysql_rules(self) -> bool {
        self.profile == SqlProfile::Innodb || self.initial_profile.is_some()
    }

    /// The profile that applies if neither a file nor `twofold config set` names one.
    pub fn default_profile(self) -> SqlProfile {
        self.initial_profile.unwrap_or(SqlProfile::Twofold)
    }

    /// The cluster version of the catalog that holds them.
    pub(super) fn cluster_version(self) -> ClusterVersion {
        if self.initial_profile.is_some() { ClusterVersion::V25 } else { ClusterVersion::V24 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == SqlSettings::default()
    }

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
        catalog.sql.resolved(&catalog.globals, || catalog.table(SQL_SETTINGS_TABLE))
    }

    /// The settings of a catalog whose field is `self`.
    fn resolved<'a>(self, globals: &Globals, table: impl FnOnce() -> Option<&'a Table>) -> SqlSettings {
        let stored = if self.is_empty() { table().map_or(self, SqlSettings::in_table) } else { self };
        SqlSettings { durability: globals.durability, ..stored }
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
            ..SqlSettings::default()
        }
    }

    /// Replaces the settings of a catalog. Its `next_table` must be a free ID.
    pub fn store(self, catalog: &mut Catalog) {
        catalog.globals.durability = self.durability;
        let stored = SqlSettings { durability: None, ..self };
        if stored.initial_profile.is_some() {
            catalog.sql = stored;
            return;
        }
        if let Some(old) = catalog.table(SQL_SETTINGS_TABLE) {
            catalog.remove(old.id);
        }
        if stored.is_empty() {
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
