//! One version of the catalog, and the waits for a schema change to reach a later one.

use std::sync::Arc;

use twofold_cluster_client::request::CatalogVersion;
use twofold_proto::{
    catalog::Definitions,
    error::{Error, ErrorCode},
    ids::TableId,
    schema::Schema,
    sql_profile::SqlSettings,
    sql_view::SqlView,
    stored_program::{ProgramKey, StoredProgram},
};

use super::handle::Handle;

/// An iterator over a part of the catalog.
pub type Iter<'t, T> = Box<dyn Iterator<Item = &'t T> + 't>;

/// The tables, views and stored programs of one catalog version.
pub trait Tables {
    fn version(&self) -> CatalogVersion;

    /// The number of partitions of each table.
    fn partitions(&self) -> u16;

    /// The cluster's `sql_profile`.
    fn sql_settings(&self) -> SqlSettings;

    /// The table with this catalog name, hidden or not. Fails with [`ErrorCode::NoSuchTable`].
    fn table(&self, name: &str) -> Result<&Arc<Schema>, Error>;

    /// The catalog, with the tables that SQL must not see.
    fn definitions(&self) -> &Definitions;

    /// Whether the table that has the name of `old` has replaced it by TRUNCATE.
    fn was_truncated(&self, old: &Schema) -> bool;

    /// The tables that are not [hidden](twofold_proto::hidden) and whose names start with this text, by ascending name.
    fn schemas_with_prefix<'t>(&'t self, prefix: &'t str) -> Iter<'t, Arc<Schema>>;

    /// The names of the hidden tables, ascending.
    fn hidden_names(&self) -> Iter<'_, str>;
}

impl dyn Tables + '_ {
    pub(super) fn with_id(&self, id: TableId) -> Option<&Arc<Schema>> {
        self.table(&self.definitions().table_by_id(id)?.name).ok()
    }

    pub(super) fn has_generated_columns(&self, table: TableId) -> bool {
        self.definitions().table_by_id(table).is_some_and(|table| table.attributes.has_generated_columns())
    }

    /// All tables that are not hidden, by ascending name.
    pub fn schemas(&self) -> Iter<'_, Arc<Schema>> {
        self.schemas_with_prefix("")
    }

    pub(super) fn view(&self, name: &str) -> Option<&Arc<SqlView>> {
        self.definitions().view(name)
    }

    /// All views, by ascending name.
    pub(super) fn views(&self) -> impl Iterator<Item = &Arc<SqlView>> {
        self.definitions().views_by_name().iter()
    }

    pub(super) fn program(&self, key: &ProgramKey) -> Option<&Arc<StoredProgram>> {
        self.definitions().programs_by_key().get(key)
    }

    pub(super) fn has_programs(&self) -> bool {
        !self.definitions().programs().is_empty()
    }

    /// All stored programs, by ascending key.
    pub(super) fn programs(&self) -> impl Iterator<Item = &Arc<StoredProgram>> {
        self.definitions().programs_by_key().values()
    }

    /// The triggers of the table with this name, in the order in which they fire.
    pub fn triggers(&self, table: &str) -> &[Arc<StoredProgram>] {
        self.definitions().triggers(table)
    }

    /// The names of all tables that are not hidden.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.schemas().map(|schema| schema.name.as_str())
    }
}

fn is_losing_index(table: &Schema) -> bool {
    table.indexes.iter().any(|index| index.state.is_going())
}

/// Each wait returns the table's newest definition, and fails if the table is dropped meanwhile.
impl Handle {
    /// Waits until an added column can be used.
    pub(super) async fn wait_for_column(&self, table: &Schema, column: &str) -> Result<Arc<Schema>, Error> {
        self.wait_until(table, &|_, newest| Ok(newest.column_index(column).is_some())).await
    }

    /// Waits until a new index is built. Fails with the reason if it cannot be.
    pub(super) async fn wait_for_index(&self, table: &Schema, index: &str) -> Result<Arc<Schema>, Error> {
        let is_built = |tables: &dyn Tables, newest: &Schema| match newest.index_named(index) {
            Some(position) => Ok(newest.indexes[position].is_public()),
            None if is_losing_index(newest) => Ok(false),
            None => Err(tables.definitions().failed_build(newest.id, index).cloned().unwrap_or_else(|| {
                let text = format!("index `{index}` of table `{}` was dropped concurrently", table.name);
                Error::new(ErrorCode::StaleSchema, text)
            })),
        };
        self.wait_until(table, &is_built).await
    }

    /// Waits until no data node enforces a unique index that was dropped.
    pub(super) async fn wait_for_drop(&self, table: &Schema) -> Result<Arc<Schema>, Error> {
        self.wait_until(table, &|_, newest| Ok(!is_losing_index(newest))).await
    }

    async fn wait_until(&self, table: &Schema, holds: &Condition<'_>) -> Result<Arc<Schema>, Error> {
        loop {
            let tables = self.tables();
            let newest = tables.table(&table.name)?;
            if newest.id != table.id && !tables.was_truncated(table) {
                let text = format!("table `{}` was dropped and recreated concurrently", table.name);
                return Err(Error::new(ErrorCode::NoSuchTable, text));
            }
            if holds(&*tables, newest)? {
                return Ok(newest.clone());
            }
            self.wait_for(tables.version().next()).await;
        }
    }
}

type Condition<'c> = dyn Fn(&dyn Tables, &Schema) -> Result<bool, Error> + 'c;
