//! Presents a simulated client's catalog to the runner.

use std::{collections::BTreeMap, sync::Arc};

use twofold_apinode::{
    request::CatalogVersion,
    sql::runner::{Iter, Tables},
};
use twofold_proto::{
    catalog::{Definitions, TableDef},
    error::{Error, ErrorCode},
    message::Catalog,
    schema::Schema,
    sql_profile::{SqlProfile, SqlSettings},
};

#[derive(Default)]
pub struct KnownTables {
    version: CatalogVersion,
    partitions: u16,
    settings: SqlSettings,
    catalog: Definitions,
    schemas: BTreeMap<String, Arc<Schema>>,
}

impl KnownTables {
    pub fn empty(partitions: u16, has_innodb_profile: bool) -> KnownTables {
        let mut settings = SqlSettings::default();
        if has_innodb_profile {
            // MySQL's lock timeouts would outlast a run.
            (settings.profile, settings.has_lock_wait_timeout) = (SqlProfile::Innodb, true);
        }
        KnownTables { partitions, settings, ..KnownTables::default() }
    }

    /// The tables of another catalog of the same cluster.
    pub fn updated(&self, version: CatalogVersion, catalog: &Catalog) -> KnownTables {
        let catalog = self.catalog.replaced_by(catalog);
        let schema =
            |table: &TableDef| (table.name.clone(), Arc::new(catalog.schema(table).expect("it is valid")));
        let schemas = catalog.tables().map(schema).collect();
        KnownTables { version, partitions: self.partitions, settings: self.settings, schemas, catalog }
    }
}

impl Tables for KnownTables {
    fn version(&self) -> CatalogVersion {
        self.version
    }

    fn partitions(&self) -> u16 {
        self.partitions
    }

    fn sql_settings(&self) -> SqlSettings {
        self.settings
    }

    fn table(&self, name: &str) -> Result<&Arc<Schema>, Error> {
        let missing = || Error::new(ErrorCode::NoSuchTable, format!("table `{name}` does not exist"));
        self.schemas.get(name).ok_or_else(missing)
    }

    fn definitions(&self) -> &Definitions {
        &self.catalog
    }

    fn was_truncated(&self, old: &Schema) -> bool {
        let present = self.catalog.table(&old.name);
        present.is_some_and(|table| table.first_id.is_some_and(|first| (first..table.id).contains(&old.id)))
    }

    fn schemas_with_prefix<'t>(&'t self, prefix: &'t str) -> Iter<'t, Arc<Schema>> {
        Box::new(
            self.schemas
                .values()
                .filter(move |schema| !schema.is_hidden() && schema.name.starts_with(prefix)),
        )
    }

    fn hidden_names(&self) -> Iter<'_, str> {
        Box::new(self.schemas.values().filter(|schema| schema.is_hidden()).map(|schema| &*schema.name))
    }
}
