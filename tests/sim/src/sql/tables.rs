//! Presents a simulated client's catalog to the runner.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use twofold_apinode::{
    request::CatalogVersion,
    sql::runner::{Iter, Tables},
};
use twofold_proto::{
    constraint,
    error::{Error, ErrorCode},
    hidden::is_hidden,
    ids::TableId,
    message::Catalog,
    schema::{Schema, Table},
    sql_profile::{SqlProfile, SqlSettings},
    sql_view::SqlView,
    stored_program::{ProgramKey, StoredProgram},
};

#[derive(Default)]
pub struct KnownTables {
    version: CatalogVersion,
    partitions: u16,
    settings: SqlSettings,
    catalog: Arc<Catalog>,
    generated: BTreeSet<TableId>,
    schemas: BTreeMap<String, Arc<Schema>>,
    views: BTreeMap<String, Arc<SqlView>>,
    programs: BTreeMap<ProgramKey, Arc<StoredProgram>>,
    /// By the name of their table.
    triggers: BTreeMap<String, Vec<Arc<StoredProgram>>>,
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
    pub fn updated(&self, version: CatalogVersion, catalog: Arc<Catalog>) -> KnownTables {
        let mut constraints = constraint::resolve(&catalog);
        let schema = |table: &Table| {
            let schema = Schema::new(table.clone())
                .expect("the catalog is valid")
                .with_constraints(constraints.remove(&table.id))
                .with_role(catalog.role(table.id))
                .with_parts(catalog.parts.get(&table.id).copied())
                .with_closed(catalog.closed.contains_key(&table.id));
            (table.name.clone(), Arc::new(schema))
        };
        let (mut programs, mut triggers) = (BTreeMap::new(), BTreeMap::<String, Vec<_>>::new());
        for program in catalog.programs.iter().cloned().map(Arc::new) {
            if let Some(activation) = &program.activation {
                triggers.entry(activation.table.clone()).or_default().push(program.clone());
            }
            programs.insert(program.key(), program);
        }
        KnownTables {
            version,
            partitions: self.partitions,
            settings: self.settings,
            generated: catalog.with_generated_columns(),
            schemas: catalog.tables.iter().map(schema).collect(),
            views: catalog.views.iter().map(|view| (view.name.clone(), Arc::new(view.clone()))).collect(),
            programs,
            triggers,
            catalog,
        }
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

    fn with_id(&self, id: TableId) -> Option<&Arc<Schema>> {
        self.schemas.values().find(|schema| schema.id == id)
    }

    fn has_generated_columns(&self, table: TableId) -> bool {
        self.generated.contains(&table)
    }

    fn was_truncated(&self, old: &Schema) -> bool {
        let present = self.schemas.get(&old.name).map(|schema| schema.id);
        present.is_some_and(|id| {
            self.catalog.first_ids.get(&id).is_some_and(|first| (*first..id).contains(&old.id))
        })
    }

    fn failed_build(&self, table: TableId, index: &str) -> Option<&Error> {
        let mut builds = self.catalog.failed_builds.iter();
        builds.rfind(|build| build.table == table && build.index == index).map(|build| &build.error)
    }

    fn schemas(&self) -> Iter<'_, Arc<Schema>> {
        Box::new(self.schemas.values().filter(|schema| !is_hidden(&schema.name)))
    }

    fn hidden_names(&self) -> Iter<'_, str> {
        Box::new(self.schemas.keys().map(String::as_str).filter(|name| is_hidden(name)))
    }

    fn view(&self, name: &str) -> Option<&Arc<SqlView>> {
        self.views.get(name)
    }

    fn views(&self) -> Iter<'_, Arc<SqlView>> {
        Box::new(self.views.values())
    }

    fn program(&self, key: &ProgramKey) -> Option<&Arc<StoredProgram>> {
        self.programs.get(key)
    }

    fn has_programs(&self) -> bool {
        !self.programs.is_empty()
    }

    fn programs(&self) -> Iter<'_, Arc<StoredProgram>> {
        Box::new(self.programs.values())
    }

    fn triggers(&self, table: &str) -> &[Arc<StoredProgram>] {
        self.triggers.get(table).map_or(&[], Vec::as_slice)
    }
}
