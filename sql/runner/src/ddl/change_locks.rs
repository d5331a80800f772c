//! The lock that a schema change holds on its tables until all data nodes have the change. See `docs/internals/locking.md`.

use std::sync::Arc;

use twofold_cluster_client::{request::End, tables::Tables};
use twofold_expr::error::{SqlError, codes};
use twofold_proto::{
    catalog::schema::Schema,
    ids::TableId,
    operation::{LockMode, metadata_lock::Barred},
};
use twofold_sql_accounts::name::TableName;
use twofold_sql_bind::{AlterMethod, Define, ProgramDefinition};

use crate::{
    context::SessionContext,
    ddl::{SchemaChange, SchemaChanges},
    run::Runner,
    transaction::{Open, table_locks::Locks, table_wait::Gates},
};

/// Dropping it releases it.
pub(crate) struct ChangeLock {
    tables: Vec<TableId>,
    open: Open,
}

impl SessionContext {
    /// The catalog names of the existing tables that a statement changes.
    pub(crate) fn changed_by(&self, define: &Define, catalog: &Tables) -> Vec<String> {
        let stored = |name: &TableName| self.stored_name(name).catalog();
        match define {
            Define::Truncate(name) => vec![stored(name)],

            Define::DropTables { names, .. } => names.iter().map(stored).collect(),
            Define::DropDatabase { name, .. } => {
                let is_in = |table: &&str| TableName::from_catalog(table).database == *name;
                catalog.names().filter(is_in).map(str::to_owned).collect()
            }
            Define::Alter(alteration) => vec![alteration.old.name.clone()],
            Define::Rename { tables, .. } => tables.iter().map(|change| change.old.name.clone()).collect(),
            Define::Program(definition) => {
                let trigger = match &**definition {
                    ProgramDefinition::Create { program, .. } => Some(program),
                    ProgramDefinition::Drop { key, .. } => catalog.program(key).map(|program| &**program),
                    ProgramDefinition::Alter(..) => None,
                };
                trigger
                    .and_then(|trigger| Some(trigger.activation.as_ref()?.table.clone()))
                    .into_iter()
                    .collect()
            }
            // OPTIMIZE TABLE locks each table when it replaces it.
            Define::Optimize(_)
            | Define::CreateDatabase { .. }
            | Define::AlterDatabase { .. }
            | Define::CreateTable { .. }
            | Define::CreateHidden(_)
            | Define::DropTemporary { .. }
            | Define::CreateView { .. }
            | Define::DropViews { .. } => Vec::new(),
        }
    }
}

impl SchemaChange<'_> {
    /// See [`SchemaChanges::lock_named`].
    pub(super) async fn lock_named(
        &mut self,
        names: &[String],
        bound: u64,
        readers_pass: bool,
    ) -> Result<(), SqlError> {
        let Runner { cx, transaction, schema_changes, .. } = &mut *self.runner;
        schema_changes.lock_named(cx, &transaction.locks, names, bound, readers_pass).await
    }

    /// Lets another session write the tables that the statement has locked. Returns whether that has borrowed the locks of LOCK TABLES,
    /// which it must give back.
    pub(super) async fn lend_locks(&mut self, assistant: &mut Runner) -> Result<bool, SqlError> {
        let Some(ChangeLock { tables, open }) = self.schema_changes.lock.take() else { return Ok(false) };
        let is_locked = |table: &TableId| self.transaction.locks.has(*table);
        if !tables.iter().any(is_locked) {
            assistant.transaction.locks = Locks::of_schema_change(self, &tables, open);
            return Ok(false);
        }
        if !tables.iter().all(is_locked) {
            return Err(SqlError::new(
                codes::TABLE_NOT_LOCKED_FOR_WRITE,
                "LOCK TABLES must lock both tables, or neither",
            ));
        }
        open.end(self.handle(), End::Rollback).await?;
        assistant.transaction.locks = std::mem::take(&mut self.transaction.locks);
        Ok(true)
    }

    /// Waits for the transactions that hold the tables of a schema change, and keeps others out. `bound` is the catalog version
    /// under which the statement was bound.
    ///
    /// # Errors
    /// As [`TableWait::take_locks`](crate::transaction::table_wait::TableWait::take_locks).
    pub(crate) async fn lock_for_change(&mut self, define: &Define, bound: u64) -> Result<(), SqlError> {
        let names = self.changed_by(define, &self.handle().tables());
        // MySQL's other changes begin with an exclusive lock.
        let readers_pass = match define {
            Define::Alter(alteration) => {
                matches!(alteration.choose_method(), Ok(AlterMethod::Rebuild { .. }))
            }
            _ => matches!(define, Define::Program(_)),
        };
        self.lock_named(&names, bound, readers_pass).await?;
        if matches!(define, Define::Truncate(_) | Define::DropTables { .. } | Define::DropDatabase { .. }) {
            let catalog = self.handle().tables();
            for table in names.iter().filter_map(|name| catalog.table(name).ok()) {
                self.await_large_values(table).await?;
            }
        }
        Ok(())
    }
}

impl SchemaChanges {
    /// Like [`SchemaChange::lock_for_change`], for those of these tables that exist. Keeps the present lock if it covers them.
    pub(crate) async fn lock_named(
        &mut self,
        cx: &SessionContext,
        held: &Locks,
        names: &[String],
        bound: u64,
        readers_pass: bool,
    ) -> Result<(), SqlError> {
        let catalog = cx.handle().tables();
        let existing =
            names.iter().filter_map(|name| catalog.table(name).ok()).filter(|schema| !schema.is_hidden());
        let mut schemas: Vec<&Arc<Schema>> = existing.collect();
        schemas.sort_unstable_by_key(|schema| schema.id);
        schemas.dedup_by_key(|schema| schema.id);
        let tables: Vec<TableId> = schemas.iter().map(|schema| schema.id).collect();
        let covers = |lock: &ChangeLock| tables.iter().all(|table| lock.tables.contains(table));
        if tables.is_empty() || self.lock.as_ref().is_some_and(covers) {
            return Ok(());
        }
        self.unlock_change(cx).await;
        let locks: Vec<_> = schemas.iter().map(|schema| (&***schema, LockMode::Exclusive)).collect();
        let gates = Gates { barred: Barred::All, bound, readers_pass };
        let open = held.table_wait(cx).take_locks(cx, &locks, gates).await?;
        self.lock = Some(ChangeLock { tables, open });
        Ok(())
    }

    /// Releases the lock without waiting.
    pub(crate) fn drop_lock(&mut self) {
        self.lock = None;
    }

    /// Hands the lock over to a rebuild of this table.
    pub(crate) fn take_change_lock(&mut self, table: TableId) -> Option<Open> {
        self.lock.take_if(|lock| lock.tables == [table]).map(|lock| lock.open)
    }

    /// Releases the lock, if the statement still has it.
    pub(crate) async fn unlock_change(&mut self, cx: &SessionContext) {
        if let Some(lock) = self.lock.take() {
            // If it was lost, the data nodes have rolled back the transactions that came in.
            _ = lock.open.end(cx.handle(), End::Rollback).await;
        }
    }
}
