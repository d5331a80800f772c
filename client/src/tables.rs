//! What a process knows of the cluster's tables.

use std::{ops::Bound, sync::Arc};

use imbl::OrdMap;
use tokio::sync::watch;
use twofold_cluster_client::request::CatalogVersion;
use twofold_proto::{
    catalog::Definitions,
    config::MemcachedPrefix,
    error::{Error, ErrorCode},
    ids::TableId,
    message::Catalog,
    schema::Schema,
    sql_profile::{SQL_SETTINGS_TABLE, SqlProfile, SqlSettings},
    sql_view::SqlView,
    stored_program::{ProgramKey, StoredProgram},
    value::Value,
};
use twofold_stream::replication::sources::SOURCES_TABLE;

use crate::handle::TOKEN_KEY_TABLE;

/// The tables that no frontend can see.
const SECRET_TABLES: [&str; 3] = [TOKEN_KEY_TABLE, SOURCES_TABLE, SQL_SETTINGS_TABLE];

/// What the process knows of the cluster's tables.
#[derive(Clone, Debug, Default)]
pub struct Tables {
    /// Version of the catalog.
    pub version: CatalogVersion,
    /// How many partitions a table has; 0 before anything is known.
    pub partitions: u16,
    /// Which of memcached's keys live in which of them, by the config.
    pub prefixes: Vec<MemcachedPrefix>,
    definitions: Definitions,
    by_name: OrdMap<Arc<str>, Arc<Schema>>,
    sql_settings: SqlSettings,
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
    fn updated(&self, begun: u32, old: &Definitions, new: &Definitions) -> Result<Tables, Error> {
        let (mut by_name, sql_settings) = (self.by_name.clone(), new.sql_settings());
        let mut affected = new.affected_tables(old);
        if sql_settings.profile != self.sql_settings.profile {
            affected.extend(new.tables().map(|table| table.id));
        }
        for table in affected.iter().filter_map(|&id| old.table_by_id(id)) {
            by_name.remove(&*table.name);
        }
        let tables = affected.iter().filter_map(|&id| new.table_by_id(id));
        for table in tables.filter(|table| !SECRET_TABLES.contains(&&*table.name)) {
            let schema = new.schema(table).map_err(|invalid| Error::new(ErrorCode::BadTable, invalid.0))?;
            let schema = schema.with_normal_json(sql_settings.profile == SqlProfile::Innodb);
            by_name.insert(table.name.as_str().into(), Arc::new(schema));
        }
        Ok(Tables {
            version: CatalogVersion { begun, number: new.version },
            partitions: self.partitions,
            prefixes: self.prefixes.clone(),
            definitions: new.clone(),
            by_name,
            sql_settings,
        })
    }

    /// The catalog, with the tables that frontends must not see.
    #[doc(hidden)]
    pub fn definitions(&self) -> &Definitions {
        &self.definitions
    }

    /// Whether the table with this ID has generated columns.
    pub fn has_generated_columns(&self, table: TableId) -> bool {
        self.definitions.table_by_id(table).is_some_and(|table| table.attributes.has_generated_columns())
    }

    /// The key with which API nodes sign transaction tokens, once one of them has created it.
    pub fn token_key(&self) -> Option<&[u8]> {
        match &self.definitions.table(TOKEN_KEY_TABLE)?.columns.get(1)?.default {
            Some(Value::Binary(key)) => Some(key),
            _ => None,
        }
    }

    /// The cluster's `sql_profile`.
    #[doc(hidden)]
    pub fn sql_settings(&self) -> SqlSettings {
        self.sql_settings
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

    /// All stored programs, by ascending key.
    pub fn programs(&self) -> impl Iterator<Item = &Arc<StoredProgram>> {
        self.definitions.programs_by_key().values()
    }

    /// The triggers of the table with this name, in the order in which they fire.
    pub fn triggers(&self, table: &str) -> &[Arc<StoredProgram>] {
        self.definitions.triggers(table)
    }

    /// All tables that are not [hidden](twofold_proto::hidden), by ascending name.
    pub fn schemas(&self) -> impl Iterator<Item = &Arc<Schema>> {
        self.by_name.values().filter(|schema| !schema.is_hidden())
    }

    /// Those of them whose names start with this text.
    #[doc(hidden)]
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

    /// The names of all tables that are not [hidden](twofold_proto::hidden), ascending.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.schemas().map(|schema| &*schema.name)
    }

    /// The names of the [hidden](twofold_proto::hidden) tables, ascending.
    pub fn hidden_names(&self) -> impl Iterator<Item = &str> {
        self.by_name.values().filter(|schema| schema.is_hidden()).map(|schema| &*schema.name)
    }
}

/// The tables that all threads of the process know: whoever learns of a newer catalog publishes it to all.
#[derive(Clone, Debug, Default)]
pub struct SharedTables(watch::Sender<Arc<Tables>>);

impl SharedTables {
    /// Nothing yet.
    pub fn new() -> SharedTables {
        SharedTables::default()
    }

    /// Publishes these unless newer ones are known. Where memcached's keys live stays.
    pub fn publish(&self, tables: Tables) {
        self.0.send_if_modified(|known| {
            let newer = !known.is_known() || tables.version > known.version;
            if newer {
                *known = Arc::new(Tables { prefixes: known.prefixes.clone(), ..tables });
            }
            newer
        });
    }

    /// Like [`SharedTables::publish`], but lays out only the tables that have changed. `previous` is the catalog that the calling thread
    /// had before; unlike another thread's, it shares its definitions with `new`.
    pub(crate) fn update(
        &self,
        (begun, new): (u32, &Definitions),
        previous: Option<(u32, &Definitions)>,
        partitions: u16,
    ) -> Result<(), Error> {
        let known = self.newest();
        if known.is_known() && known.version >= (CatalogVersion { begun, number: new.version }) {
            return Ok(());
        }
        let is_known = |(begun, old): &(u32, &Definitions)| {
            known.version == CatalogVersion { begun: *begun, number: old.version }
        };
        let old = previous.filter(is_known).map_or(&known.definitions, |(_, old)| old);
        self.publish(Tables { partitions, ..known.updated(begun, old, new)? });
        Ok(())
    }

    /// Publishes which of memcached's keys live in which tables.
    pub fn map_keys(&self, prefixes: &[MemcachedPrefix]) {
        self.0.send_if_modified(|known| {
            let changed = known.prefixes != prefixes;
            if changed {
                *known = Arc::new(Tables { prefixes: prefixes.to_vec(), ..Tables::clone(known) });
            }
            changed
        });
    }

    /// The newest.
    pub fn newest(&self) -> Arc<Tables> {
        self.0.borrow().clone()
    }

    /// Waits for this version of the catalog, or a newer one.
    pub async fn wait_for(&self, version: CatalogVersion) -> Arc<Tables> {
        let mut receiver = self.0.subscribe();
        let tables = receiver.wait_for(|tables| tables.version >= version).await;
        tables.expect("the sender lives in self").clone()
    }

    /// The table, once it has this column, which was added to it.
    ///
    /// # Errors
    /// [`ErrorCode::NoSuchTable`] if it was dropped meanwhile.
    pub async fn wait_for_column(&self, table: &Schema, column: &str) -> Result<Arc<Schema>, Error> {
        self.wait_until(table, |_, newest| Ok(newest.column_index(column).is_some())).await
    }

    /// The table, once this index can be asked, which was given to it.
    ///
    /// # Errors
    /// Why it cannot be built: [`ErrorCode::DuplicateEntry`] for a unique one if two rows have the same, [`ErrorCode::TableFull`] if a data
    /// node lacks the memory. [`ErrorCode::StaleSchema`] if index or table were dropped meanwhile.
    pub async fn wait_for_index(&self, table: &Schema, index: &str) -> Result<Arc<Schema>, Error> {
        let is_built = |tables: &Tables, newest: &Schema| {
            if let Some(place) = newest.index_named(index) {
                return Ok(newest.indexes[place].is_public());
            }
            if is_losing_index(newest) {
                return Ok(false);
            }
            Err(match tables.definitions.failed_build(newest.id, index) {
                Some(error) => error.clone(),
                None => {
                    let text = format!("index `{index}` of table `{}` was dropped concurrently", table.name);
                    Error::new(ErrorCode::StaleSchema, text)
                }
            })
        };
        self.wait_until(table, is_built).await
    }

    /// The table, once no data node refuses a value by a unique index that it had.
    ///
    /// # Errors
    /// [`ErrorCode::NoSuchTable`] if it was dropped meanwhile.
    pub async fn wait_for_drop(&self, table: &Schema) -> Result<Arc<Schema>, Error> {
        self.wait_until(table, |_, newest| Ok(!is_losing_index(newest))).await
    }

    async fn wait_until(
        &self,
        table: &Schema,
        is_so: impl Fn(&Tables, &Schema) -> Result<bool, Error>,
    ) -> Result<Arc<Schema>, Error> {
        loop {
            let tables = self.newest();
            let newest = tables.table(&table.name)?;
            if newest.id != table.id && tables.successor(table).is_none() {
                let text = format!("table `{}` was dropped and recreated concurrently", table.name);
                return Err(Error::new(ErrorCode::NoSuchTable, text));
            }
            if is_so(&tables, newest)? {
                return Ok(newest.clone());
            }
            self.wait_for(tables.version.next()).await;
        }
    }
}

fn is_losing_index(table: &Schema) -> bool {
    table.indexes.iter().any(|index| index.state.is_going())
}
