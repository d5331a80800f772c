//! The tables that a worker knows.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
};

use twofold_proto::{
    catalog::{Definitions, schema::Schema},
    error::{Error, ErrorCode},
    ids::TableId,
    operation::{
        OperationKind, OperationRef,
        metadata_lock::{Binding, NameCheck},
    },
    row::key::key_text,
};
use twofold_storage::lock::LockKey;
use twofold_storage::table_map::TableMap;

use crate::worker::{cold::define_disk_table, context::Context, write::WritePlan};

/// The last change of a table that has invalidated bindings.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastChange {
    /// The oldest catalog version under which a statement may have been bound.
    pub catalog: u64,
    /// The table's version in that catalog. A request can raise the worker's own schema before the next catalog arrives.
    pub schema_version: u32,
    /// The catalog version since which the table has had its present CHECK constraints.
    pub checks_since: u64,
}

/// What the adopted catalog says. Only [catalog adoption](super) and [`Context::raise_version`] change it.
///
/// Each table here is defined in the store with the same schema. IDs are never reused, so an absent table whose ID is below
/// `next_table` was dropped.
#[derive(Debug, Default)]
pub(in crate::worker) struct Tables {
    pub(super) plans: TableMap<Rc<WritePlan>>,
    pub(super) catalog: Definitions,
    /// Whether that catalog enables the binary log.
    pub has_binary_log: bool,
    /// The parents and children of foreign keys.
    with_foreign_keys: BTreeSet<TableId>,
    with_backup_reads: BTreeSet<TableId>,
    /// See [`WritePlan::needs_upkeep`].
    with_upkeep: BTreeSet<TableId>,
    /// Tables of which there are rows here, and which the catalog will bring, or has had meanwhile.
    pub(super) unheard: BTreeSet<TableId>,
    pub(super) changes: TableChanges,
}

/// What decides whether a statement that was bound under an earlier catalog is still valid.
#[derive(Debug, Default)]
pub(in crate::worker) struct TableChanges {
    pub(super) changed: BTreeMap<TableId, LastChange>,
    /// The latest catalog version among those.
    pub(super) latest_change: u64,
    /// The entry tables of unique indexes that are being dropped. Other workers may have stopped adding to them.
    pub(super) withdrawn: BTreeSet<TableId>,
    /// The names that tables had before a RENAME, while no table has them.
    pub(super) former_names: BTreeMap<String, TableId>,
    /// By table, the latest catalog version in which another table has taken one of its former names.
    pub(super) retired: BTreeMap<TableId, u64>,
}

impl Tables {
    #[inline]
    pub fn plan(&self, table: TableId) -> Option<&Rc<WritePlan>> {
        self.plans.get(&table)
    }

    /// The plans that [need upkeep](WritePlan::needs_upkeep), by ascending ID.
    pub fn with_upkeep(&self) -> impl Iterator<Item = &WritePlan> {
        self.with_upkeep.iter().map(|table| &*self.plans[table])
    }

    #[inline]
    pub fn get(&self, table: TableId) -> Option<&Arc<Schema>> {
        self.plans.get(&table).map(|plan| &plan.schema)
    }

    pub fn contains(&self, table: TableId) -> bool {
        self.plans.get(&table).is_some()
    }

    pub fn catalog(&self) -> &Definitions {
        &self.catalog
    }

    pub fn catalog_version(&self) -> u64 {
        self.catalog.version
    }

    /// The lowest ID that no table has had yet.
    pub fn next_table(&self) -> u32 {
        self.catalog.next_table
    }

    /// The error for a table, or a version of it, that is not installed.
    pub fn mismatch(&self, table: TableId, version: u32) -> Error {
        match self.get(table) {
            Some(schema) if (1..schema.oldest_version()).contains(&version) => schema.outdated(),
            Some(schema) => {
                let text = format!("table {} has version {}, not {version}", schema.name, schema.version);
                Error::new(ErrorCode::StaleSchema, text)
            }
            None if table.0 < self.next_table() => {
                Error::new(ErrorCode::NoSuchTable, format!("table number {table} was dropped"))
            }
            None => Error::new(
                ErrorCode::StaleSchema,
                format!("table number {table} is not yet known on this node"),
            ),
        }
    }

    pub fn has_foreign_keys(&self) -> bool {
        !self.with_foreign_keys.is_empty()
    }

    /// The installed schemas of those of these tables that `catalog` has, and of their internal tables.
    pub(super) fn installed(&self, catalog: &Definitions, tables: &BTreeSet<TableId>) -> Vec<Arc<Schema>> {
        let mut schemas = Vec::new();
        for table in tables.iter().filter_map(|&id| catalog.table_by_id(id)) {
            let internal = catalog.internal_tables(table).into_iter().map(|internal| internal.id);
            schemas.extend(std::iter::once(table.id).chain(internal).filter_map(|id| self.get(id)).cloned());
        }
        schemas
    }

    /// The tables that backup replicas serve too.
    #[inline]
    pub fn with_backup_reads(&self) -> &BTreeSet<TableId> {
        &self.with_backup_reads
    }

    fn insert(&mut self, plan: WritePlan) {
        let table = plan.schema.id;
        for (set, is_member) in [
            (&mut self.with_foreign_keys, plan.has_foreign_keys),
            (&mut self.with_backup_reads, plan.schema.reads_backups()),
            (&mut self.with_upkeep, plan.needs_upkeep()),
        ] {
            set.remove(&table);
            set.extend(is_member.then_some(table));
        }
        self.plans.insert(table, Rc::new(plan));
    }

    pub(super) fn remove(&mut self, table: TableId) {
        self.plans.remove(&table);
        self.with_foreign_keys.remove(&table);
        self.with_backup_reads.remove(&table);
        self.with_upkeep.remove(&table);
        self.changes.changed.remove(&table);
        self.changes.retired.remove(&table);
        self.changes.former_names.retain(|_, renamed| *renamed != table);
    }

    /// Whether the store has rows of tables that no catalog has mentioned yet.
    pub fn has_unheard(&self) -> bool {
        !self.unheard.is_empty()
    }

    #[inline]
    pub fn changes(&self) -> &TableChanges {
        &self.changes
    }
}

impl std::ops::Index<TableId> for Tables {
    type Output = Arc<Schema>;

    fn index(&self, table: TableId) -> &Arc<Schema> {
        &self.plans[&table].schema
    }
}

impl TableChanges {
    /// Whether an operation with this binding certainly passes both checks.
    #[inline]
    pub fn is_clear(&self, binding: Option<Binding>) -> bool {
        self.withdrawn.is_empty() && binding.is_none_or(|binding| binding.catalog >= self.latest_change)
    }

    /// Whether another table has taken a name of the operation's table since the operation's [`NameCheck`].
    #[inline]
    pub fn has_outdated_name(&self, operation: &OperationRef<'_>) -> bool {
        !self.retired.is_empty()
            && NameCheck::of(operation.body).is_some_and(|check| {
                self.retired.get(&operation.table).is_some_and(|since| check.catalog < *since)
            })
    }

    pub fn check_entries(&self, operation: &OperationRef<'_>) -> Result<(), Error> {
        if operation.kind == OperationKind::Read { self.check_readable(operation.table) } else { Ok(()) }
    }

    /// Fails for the entry table of an index that is being dropped, which can lack entries.
    #[inline]
    pub fn check_readable(&self, table: TableId) -> Result<(), Error> {
        match self.withdrawn.contains(&table) {
            true => Err(Error::new(ErrorCode::StaleSchema, "the index is being dropped")),
            false => Ok(()),
        }
    }

    /// Refuses a row that its client has tested against the CHECK constraints of this catalog version, if those have changed.
    pub fn check_constraints_unchanged(&self, table: TableId, catalog: u64) -> Result<(), Error> {
        match self.changed.get(&table).is_some_and(|changed| catalog < changed.checks_since) {
            true => Err(Error::new(
                ErrorCode::StaleSchema,
                "the constraints have changed since the row was checked",
            )),
            false => Ok(()),
        }
    }

    pub fn check_binding(&self, schema: &Schema, binding: Binding) -> Result<(), Error> {
        if binding.catalog >= self.latest_change
            || self.changed.get(&schema.id).is_none_or(|changed| binding.catalog >= changed.catalog)
        {
            return Ok(());
        }
        let text = format!("table `{}` has changed since the statement began", schema.name);
        Err(Error::new(ErrorCode::TableChanged, text))
    }
}

impl Context {
    /// The table's schema, of which the client may know an older version.
    pub fn schema(&mut self, table: TableId, version: u32) -> Result<Arc<Schema>, Error> {
        match self.tables.plan(table) {
            Some(plan) if plan.accepts(version) => Ok(plan.schema.clone()),
            _ => self.next_plan(table, version).map(|plan| plan.schema.clone()),
        }
    }

    /// Like [`Context::schema`], with the table's plan.
    #[inline]
    pub fn plan(&mut self, table: TableId, version: u32) -> Result<Rc<WritePlan>, Error> {
        match self.tables.plan(table) {
            Some(plan) if plan.accepts(version) => Ok(plan.clone()),
            _ => self.next_plan(table, version),
        }
    }

    /// The plan for a schema version that is not installed, if it is the next one. The client has then heard of it first.
    #[cold]
    fn next_plan(&mut self, table: TableId, version: u32) -> Result<Rc<WritePlan>, Error> {
        match self.tables.get(table) {
            Some(schema)
                if schema.next().is_some_and(|next| next.version == version) && !self.direct.is_active() =>
            {
                self.raise_version(table);
                Ok(self.tables.plans[&table].clone())
            }
            _ => Err(self.tables.mismatch(table, version)),
        }
    }

    /// See [`WritePlan::needs_coordinator`].
    pub fn needs_coordinator(&self, table: TableId) -> bool {
        self.tables.plan(table).is_some_and(|plan| plan.needs_coordinator(self.membership.groups()))
    }

    /// A row for people.
    pub fn row_text(&self, key: &LockKey<'_>) -> String {
        match self.tables.get(key.table) {
            Some(schema) => format!("key {} of table `{}`", key_text(schema, key.key), schema.table().name),
            None => format!("a key of table number {}, which was dropped", key.table),
        }
    }

    /// Whether a row laid out by this version is to be kept: its table may have been dropped since.
    #[inline]
    pub fn keeps(&mut self, table: TableId, schema_version: u16) -> bool {
        match self.tables.plan(table) {
            Some(plan) if u32::from(schema_version) <= plan.version => true,
            Some(_) => {
                self.raise_version(table);
                true
            }
            // Ids are not used again.
            None if table.0 < self.tables.next_table() => false,
            None => {
                self.tables.unheard.insert(table);
                true
            }
        }
    }

    /// Installs a schema and compiles its plan. No other function does either.
    pub(super) fn define(&mut self, schema: Arc<Schema>, is_internal: bool) {
        let had_cold_rows = self.store.is_disk_table(schema.id);
        self.store.define(&schema);
        if schema.is_on_disk() {
            define_disk_table(self, &schema);
        }
        let plan = WritePlan::compile(schema, is_internal, had_cold_rows);
        #[cfg(feature = "mutations")]
        let plan = match self.mutated(crate::mutation::Mutation::AcceptOldColumnNumbers) {
            true => WritePlan { oldest_version: 1, ..plan },
            false => plan,
        };
        self.tables.insert(plan);
    }

    /// Somebody uses the next version of a table, so all data nodes know what it is, and the catalog that brings it is on its way. From
    /// here on rows are written by it alone: under the former version what the new columns of a row hold would be lost.
    fn raise_version(&mut self, table: TableId) {
        if let Some(plan) = self.tables.plan(table)
            && let Some(next) = plan.schema.next()
        {
            self.define(next.clone(), plan.is_internal);
        }
    }
}
