//! The tables, views and stored programs of one catalog version, as frontends see them.

use std::{ops::Bound, sync::Arc};

use imbl::OrdMap;
use twofold_proto::{
    catalog::{
        Definitions,
        mysql_replication::{BinaryLog, LOG_DATA_TABLE, LOG_TABLE, TARGETS_TABLE},
        schema::Schema,
        sql_profile::{SQL_SETTINGS_TABLE, SqlSettings},
        sql_view::SqlView,
        stored_program::{ProgramKey, StoredProgram},
        way_back::WAY_BACK_TABLE,
    },
    config::MemcachedPrefix,
    error::{Error, ErrorCode},
    failure::Failure,
    ids::TableId,
    message::Catalog,
};

use crate::{contracting::ContractingDatabases, request::CatalogVersion};

/// The catalog entry that holds the key for signing transaction tokens. [`Tables`] hides it from all frontends.
pub const TOKEN_KEY_TABLE: &str = Definitions::TOKEN_KEY_TABLE;
/// Has a row for each replication link.
pub const SOURCES_TABLE: &str = "mysql.replication_sources";

/// Has the time at which SQL created each table.
pub const CREATION_TIMES_TABLE: &str = "mysql.creation_times";

/// The tables that no frontend can see.
const SECRET_TABLES: [&str; 8] = [
    TOKEN_KEY_TABLE,
    SOURCES_TABLE,
    SQL_SETTINGS_TABLE,
    TARGETS_TABLE,
    WAY_BACK_TABLE,
    LOG_TABLE,
    LOG_DATA_TABLE,
    CREATION_TIMES_TABLE,
];

/// What the process knows of the cluster's tables.
#[derive(Clone, Debug, Default)]
pub struct Tables {
    /// Version of the catalog.
    pub version: CatalogVersion,
    /// How many partitions a table has; 0 before anything is known.
    pub partitions: u16,
    /// Which of memcached's keys live in which of them, by the config.
    pub prefixes: Vec<MemcachedPrefix>,
    /// The databases that keep the older variant of the default collation.
    pub contracting: ContractingDatabases,
    definitions: Definitions,
    by_name: OrdMap<Arc<str>, Arc<Schema>>,
    sql_settings: SqlSettings,
    binary_log: Option<BinaryLog>,
    has_link_targets: bool,
    loaded: u64,
}

impl Tables {
    /// The tables of a catalog, laid out. Its cluster began at this time.
    ///
    /// # Errors
    /// The first table whose definition makes no sense.
    pub fn new(begun: u32, catalog: &Catalog, partitions: u16) -> Result<Tables, Error> {
        Tables { partitions, ..Tables::default() }.updated(begun, &Definitions::default(), &catalog.into())
    }

    /// The tables of the catalog `new`. `old` must equal the catalog of `self`.
    pub fn updated(&self, begun: u32, old: &Definitions, new: &Definitions) -> Result<Tables, Error> {
        self.updated_under(new.sql_settings(), begun, old, new)
    }

    /// The same, under settings that need not be the catalog's.
    pub fn updated_under(
        &self,
        sql_settings: SqlSettings,
        begun: u32,
        old: &Definitions,
        new: &Definitions,
    ) -> Result<Tables, Error> {
        let (mut by_name, mut loaded) = (self.by_name.clone(), self.loaded);
        let mut contracting = self.contracting.clone();
        let mut affected = new.affected_tables(old);
        if sql_settings.has_mysql_rules() != self.sql_settings.has_mysql_rules() {
            affected.extend(new.tables().map(|table| table.id));
        }
        for table in affected.iter().filter_map(|&id| old.table_by_id(id)) {
            if by_name.remove(&*table.name).is_some() {
                contracting.remove(table);
            }
        }
        let tables = affected.iter().filter_map(|&id| new.table_by_id(id));
        for table in tables.filter(|table| !SECRET_TABLES.contains(&&*table.name)) {
            let schema = new.schema(table).map_err(|invalid| Error::new(ErrorCode::BadTable, invalid.0))?;
            let schema = schema.with_normal_json(sql_settings.has_mysql_rules());
            by_name.insert(table.name.as_str().into(), Arc::new(schema));
            contracting.add(table);
            loaded += 1;
        }
        Ok(Tables {
            version: CatalogVersion { begun, number: new.version },
            partitions: self.partitions,
            prefixes: self.prefixes.clone(),
            definitions: new.clone(),
            contracting,
            by_name,
            sql_settings,
            binary_log: new.binary_log(),
            has_link_targets: new.table(TARGETS_TABLE).is_some(),
            loaded,
        })
    }

    /// The number of table definitions in this version, including hidden ones.
    pub fn held(&self) -> usize {
        self.by_name.len()
    }

    /// The number of table definitions that were laid out for this version and for those that it was updated from.
    pub fn loaded(&self) -> u64 {
        self.loaded
    }

    /// The catalog, with the tables that frontends must not see.
    pub fn definitions(&self) -> &Definitions {
        &self.definitions
    }

    /// Whether the table with this ID has generated columns.
    pub fn has_generated_columns(&self, table: TableId) -> bool {
        self.definitions.table_by_id(table).is_some_and(|table| table.has_generated_columns())
    }

    /// The key with which API nodes sign transaction tokens, once one of them has created it.
    pub fn token_key(&self) -> Option<&[u8]> {
        self.definitions.token_key()
    }

    /// The cluster's `sql_profile`.
    pub fn sql_settings(&self) -> SqlSettings {
        self.sql_settings
    }

    /// The binary log, if it is enabled.
    pub fn binary_log(&self) -> Option<BinaryLog> {
        self.binary_log
    }

    /// Whether some database follows a MySQL server.
    pub fn has_link_targets(&self) -> bool {
        self.has_link_targets
    }

    /// Whether this is more than nothing.
    pub fn is_known(&self) -> bool {
        self.partitions > 0
    }

    /// The table of this name.
    ///
    /// # Errors
    /// [`ErrorCode::NoSuchTable`], or [`ErrorCode::NotServing`] before anything is known.
    pub fn table(&self, name: &str) -> Result<&Arc<Schema>, Error> {
        if !self.is_known() {
            return Err(Error::new(ErrorCode::NotServing, "the catalog has not been loaded yet"));
        }
        self.by_name.get(name).ok_or_else(|| {
            let text = if name.is_empty() {
                "no table specified".into()
            } else {
                format!("table `{name}` does not exist")
            };
            Error::new(ErrorCode::NoSuchTable, text)
        })
    }

    /// The SQL view of this name.
    pub fn view(&self, name: &str) -> Option<&Arc<SqlView>> {
        self.definitions.view(name)
    }

    /// All SQL views, by ascending name.
    pub fn views(&self) -> impl Iterator<Item = &Arc<SqlView>> {
        self.definitions.views_by_name().iter()
    }

    /// The stored procedure, function or trigger with this key.
    pub fn program(&self, key: &ProgramKey) -> Option<&Arc<StoredProgram>> {
        self.definitions.programs_by_key().get(key)
    }

    /// Whether there is any stored program.
    pub fn has_programs(&self) -> bool {
        !self.definitions.programs().is_empty()
    }

    /// All stored programs, by ascending key.
    pub fn programs(&self) -> impl Iterator<Item = &Arc<StoredProgram>> {
        self.definitions.programs_by_key().values()
    }

    /// The triggers of the table with this name, in the order in which they fire.
    pub fn triggers(&self, table: &str) -> &[Arc<StoredProgram>] {
        self.definitions.triggers(table)
    }

    /// All tables that are not [hidden](twofold_proto::catalog::hidden), by ascending name.
    pub fn schemas(&self) -> impl Iterator<Item = &Arc<Schema>> {
        self.by_name.values().filter(|schema| !schema.is_hidden())
    }

    /// Those of them whose names start with this text.
    pub fn schemas_with_prefix<'t>(&'t self, prefix: &'t str) -> impl Iterator<Item = &'t Arc<Schema>> {
        let later = self.by_name.range::<_, str>((Bound::Included(prefix), Bound::Unbounded));
        let matching =
            later.map(|(_, schema)| schema).take_while(move |schema| schema.name.starts_with(prefix));
        matching.filter(|schema| !schema.is_hidden())
    }

    /// The table with this ID.
    pub fn with_id(&self, id: TableId) -> Option<&Arc<Schema>> {
        self.by_name.get(&*self.definitions.table_by_id(id)?.name)
    }

    /// The names of all tables that are not [hidden](twofold_proto::catalog::hidden), ascending.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.schemas().map(|schema| &*schema.name)
    }

    /// The names of the [hidden](twofold_proto::catalog::hidden) tables, ascending.
    pub fn hidden_names(&self) -> impl Iterator<Item = &str> {
        self.by_name.values().filter(|schema| schema.is_hidden()).map(|schema| &*schema.name)
    }

    /// The present table, if `old` has been truncated. A table that was dropped and created again is no successor.
    pub fn successor(&self, old: &Schema) -> Option<&Arc<Schema>> {
        if self.definitions.table_by_id(old.id).is_some() {
            return None;
        }
        let present = self.table(&old.name).ok()?;
        // IDs ascend. If the table got its name by a rename, an ID in this range can be that of an earlier table with the
        // name, whose operations may not fit.
        let first = self.definitions.table_by_id(present.id)?.first_id?;
        let fits = || {
            (&old.primary_key, &old.distribution_key) == (&present.primary_key, &present.distribution_key)
                && old.version >= present.oldest_version()
                && old.columns.len() <= present.columns.len()
                && old.columns.iter().zip(&present.columns).all(|(old, new)| old.keeps_values_in(new))
        };
        ((first..present.id).contains(&old.id) && fits()).then_some(present)
    }

    /// Checks that writes for the definition `old` would not go to a table whose name another table has taken.
    ///
    /// # Errors
    /// [`ErrorCode::NoSuchTable`] otherwise.
    pub fn check_not_retired(&self, old: &Schema) -> Result<(), Error> {
        let is_taken = self.by_name.get(&*old.name).is_some_and(|present| present.id != old.id);
        let Some(renamed) = is_taken.then(|| self.with_id(old.id)).flatten() else { return Ok(()) };
        let (old, new) = (&old.name, &renamed.name);
        let text = format!(
            "table `{old}` was renamed to `{new}` and another table has taken its name; open it again"
        );
        Err(Error::new(ErrorCode::NoSuchTable, text))
    }

    /// Makes a data node's refusal of an old table ID a temporary error, unless one of the tables that the request
    /// `used` is known to have been dropped, or to have lost a column.
    pub fn explain<'s>(&self, failure: Failure, used: impl IntoIterator<Item = &'s Arc<Schema>>) -> Failure {
        if failure.error.code == ErrorCode::TableChanged {
            let retired = used.into_iter().find_map(|old| self.check_not_retired(old).err());
            return Failure { error: retired.unwrap_or(failure.error), ..failure };
        }
        let exists = |old: &Arc<Schema>| {
            let is_same =
                |present: &Arc<Schema>| present.id == old.id && present.oldest_version() <= old.version;
            self.successor(old).is_some() || self.table(&old.name).is_ok_and(is_same)
        };
        if failure.error.code != ErrorCode::NoSuchTable || !used.into_iter().all(exists) {
            return failure;
        }
        Failure { error: table_replaced(), ..failure }
    }

    /// The table's present definition, once the change has taken effect.
    ///
    /// # Errors
    /// [`ErrorCode::NoSuchTable`] if the table was dropped meanwhile, or the reason why an index cannot be built.
    pub fn completed(&self, table: &Schema, change: Awaited<'_>) -> Result<Option<&Arc<Schema>>, Error> {
        let newest = self.table(&table.name)?;
        if newest.id != table.id && self.successor(table).is_none() {
            let text = format!("table `{}` was dropped and recreated concurrently", table.name);
            return Err(Error::new(ErrorCode::NoSuchTable, text));
        }
        let is_losing_index = newest.indexes.iter().any(|index| index.state.is_going());
        let is_complete = match change {
            Awaited::Column(column) => newest.column_index(column).is_some(),
            Awaited::DroppedIndex => !is_losing_index,
            Awaited::Index(index) => match newest.index_named(index) {
                Some(position) => newest.indexes[position].is_public(),
                None if is_losing_index => false,
                None => {
                    let text = format!("index `{index}` of table `{}` was dropped concurrently", table.name);
                    let failure = self.definitions.failed_build(newest.id, index).cloned();
                    return Err(failure.unwrap_or_else(|| Error::new(ErrorCode::StaleSchema, text)));
                }
            },
        };
        Ok(is_complete.then_some(newest))
    }
}

/// A schema change that takes effect in a later version of the catalog.
#[derive(Clone, Copy, Debug)]
pub enum Awaited<'a> {
    /// An added column can be used.
    Column(&'a str),
    /// A new index is built.
    Index(&'a str),
    /// No data node enforces a unique index that was dropped.
    DroppedIndex,
}

/// The temporary error for a request that used the old ID of a table.
pub fn table_replaced() -> Error {
    Error::new(ErrorCode::StaleSchema, "a table was truncated or dropped during the request")
}
