//! ALTER TABLE, RENAME TABLE and OPTIMIZE TABLE. See `docs/reference/sql-alter.md`.

use std::{collections::BTreeSet, pin::pin, time::Duration};

use twofold_cluster_client::tables::Awaited;
use twofold_expr::{
    error::{SqlError, codes},
    expression::{Context, Level},
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    catalog::{
        Index, Table,
        constraint::Revision,
        redefine::{Redefinition, ViewRename, displaces_data},
        schema::Schema,
    },
    error::{Error, ErrorCode},
    message::CatalogChange,
};
use twofold_sql_accounts::name::TableName;
use twofold_sql_bind::{
    AlterMethod, ConstraintPlan, TableAlteration, check_values,
    definitions::{
        index::{cannot_drop, duplicate_name},
        partition_values::check_partition_values,
    },
    table_exists,
    writes::partition_rows::record_coverage,
};
use twofold_sql_wire::result::ResultColumn;

use super::{define::check_database, rebuild::Rebuild};
use crate::{
    MEMCACHED_TABLE, Output, Stop,
    catalog::changed,
    counters::{self, id_max},
    ddl::SchemaChange,
    tasks::{Either, first},
    transaction::table_wait::was_overtaken,
};

/// How often the build of a unique index looks for transactions that may hold it up.
const WRITERS_CHECK: Duration = Duration::from_millis(100);

/// Why an index is not made or dropped, in MySQL's words.
fn of_index(error: Error, name: &str) -> SqlError {
    match error.code {
        ErrorCode::IndexExists => duplicate_name(name),
        ErrorCode::NoSuchIndex => cannot_drop(name),
        _ => error.into(),
    }
}

/// The error of a statement whose rebuild has failed.
fn of_rebuild(stop: Stop, alteration: &TableAlteration) -> Stop {
    match (stop, &alteration.unless_empty) {
        (Stop::Failed(error), Some(cause)) if error.code == codes::NO_DEFAULT => cause.clone().into(),
        // The copy has been discarded, so the statement can start again.
        (Stop::Failed(error), _) if error.code == codes::TABLE_CHANGED && !was_overtaken(&error) => {
            SqlError { text: error.text.clone(), ..Error::new(ErrorCode::TableChanged, error.text).into() }
                .into()
        }
        (stop, _) => stop,
    }
}

/// The note for DISABLE KEYS and ENABLE KEYS.
fn note_keys(name: &TableName, context: &Context<'_>) {
    let text = format!("Table storage engine for '{}' doesn't have this option", name.table);
    context.warnings.borrow_mut().push(Level::Note, SqlError::new(codes::NO_SUCH_OPTION, text));
}

impl SchemaChange<'_> {
    /// Runs ALTER TABLE. Returns the number of rows that were copied.
    pub(crate) async fn alter(
        &mut self,
        alteration: &TableAlteration,
        context: &Context<'_>,
    ) -> Result<u64, Stop> {
        let mut tables = vec![alteration];
        tables.extend(alteration.redis_pages.as_deref());
        // If the statement fails between the two tables, the database must not appear to be wholly in memory.
        if !alteration.new.is_on_disk() {
            tables.reverse();
        }
        let mut copied = 0;
        for table in tables {
            copied += self.alter_table(table, context).await?;
        }
        Ok(copied)
    }

    /// Alters one table atomically.
    async fn alter_table(
        &mut self,
        alteration: &TableAlteration,
        context: &Context<'_>,
    ) -> Result<u64, Stop> {
        let mut alteration = alteration.clone();
        if !alteration.inherits.is_empty() {
            self.inherit(&alteration.name.database, &mut alteration.new.columns, &alteration.inherits)
                .await?;
        }
        check_values(&alteration.new.columns)?;
        check_partition_values(&alteration.new, &self.session)?;
        record_coverage(&mut alteration.new, &self.session)?;
        self.check_row_size(&alteration.new)?;
        if self.must_rebuild_for_log(&alteration) {
            alteration = alteration.rebuilding();
        }
        let ConstraintPlan { revision, adds, of_copy } =
            self.in_constraint_scope(|scope| alteration.plan_constraints(scope))?;
        let TableAlteration { name, new_name, old, new, .. } = &alteration;
        if new_name.database != name.database {
            check_database(self.handle(), &new_name.database).await?;
        }
        let stored = TableName::from_catalog(&new.name);
        let copied = match alteration.choose_method()? {
            AlterMethod::InPlace(new) if adds => {
                self.add_constraints(old, *new, revision.new).await.map(|()| 0)?
            }
            AlterMethod::InPlace(new) => self.alter_in_place(old, *new, Some(revision)).await.map(|()| 0)?,
            AlterMethod::Rebuild { copied, blocks_writes } => {
                let rebuild = Rebuild {
                    old: old.clone(),
                    new: new.clone(),
                    copied,
                    blocks_writes,
                    revision,
                    of_copy,
                    next_id: alteration.next_id,
                };
                self.rebuild(rebuild, context).await.map_err(|stop| of_rebuild(stop, &alteration))?
            }
        };
        self.drop_redundant_indexes(&stored).await?;
        if adds {
            // The order is cosmetic, and the statement has succeeded.
            _ = self.list_reused_indexes_last(&stored, old).await;
        }
        if self.stored_name(name) != *name {
            self.runner.schema_changes.rename_temporary(&mut self.runner.cx, name, new_name);
        }
        if let Some(next) = alteration.next_id {
            self.reset_counter(&stored, next).await?;
        }
        if alteration.toggles_keys {
            note_keys(name, context);
        }
        Ok(copied)
    }

    /// MySQL creates an implicit index again for each new foreign key that uses it.
    async fn list_reused_indexes_last(&mut self, name: &TableName, old: &Schema) -> Result<(), SqlError> {
        let schema = self.handle().tables().table(&name.catalog())?.clone();
        let (before, now, mut table) =
            (&old.constraints().declared, &schema.constraints().declared, schema.table().clone());
        for key in
            now.foreign_keys.iter().filter(|key| before.foreign_keys.iter().all(|old| old.name != key.name))
        {
            table.indexes.sort_by_key(|index| {
                let columns = index.columns.iter().map(|&at| &schema.columns[usize::from(at)].name);
                now.implicit_indexes.contains(&index.name) && columns.eq(&key.columns)
            });
        }
        self.alter_in_place(&schema, table, None).await
    }

    /// Replaces a definition, and waits until its new columns and its new index can be used.
    pub(crate) async fn alter_in_place(
        &mut self,
        old: &Schema,
        new: Table,
        constraints: Option<Revision>,
    ) -> Result<(), SqlError> {
        if new == *old.table() && constraints.as_ref().is_none_or(|revision| revision.old == revision.new) {
            return Ok(());
        }
        let (handle, column) = (self.handle().clone(), new.columns.get(old.columns.len()));
        let change = Redefinition { old: old.table().clone(), new: new.clone(), constraints };
        self.redefine(vec![change], Vec::new()).await?;
        // The waits find the table by the name and ID of this schema.
        let renamed = Schema::new(Table { name: new.name.clone(), ..old.table().clone() })
            .map_err(|invalid| Error::new(ErrorCode::BadTable, invalid.0))?;
        // The change has been made, so it is too late to fail, unless an index cannot be built.
        if new.version > old.version {
            _ = self.await_open(new.id).await;
        } else if let Some(column) = column
            && let Ok(Ok(table)) =
                self.patiently(handle.wait_until(&renamed, Awaited::Column(&column.name))).await
        {
            // A worker without the new version would accept the statements that wait behind this one as they were bound.
            self.await_data_nodes(&table).await;
        }
        if let Some(index) = new.added_indexes().next() {
            // Indexes are built beside other transactions.
            self.runner.schema_changes.unlock_change(&self.runner.cx).await;
            let built = self.await_build(&renamed, index, index.entry_table_id().is_some()).await;
            if built.is_err() {
                // The statement was killed or has timed out, and must leave nothing behind.
                _ = changed(
                    &handle,
                    CatalogChange::DropIndex { table: new.name.clone(), index: index.name.clone() },
                )
                .await;
            }
            // A concurrent rebuild of the table builds the index too.
            let is_public = |table: &Table| {
                table.index_named(&index.name).is_some_and(|at| table.indexes[at].is_public())
            };
            if let Err(error) = built?
                && !handle.tables().table(&new.name).is_ok_and(|table| is_public(table))
            {
                return Err(error.into());
            }
        }
        let is_dropped = |index: &Index| new.indexes.iter().all(|kept| kept.id != index.id);
        if old.indexes.iter().any(|index| index.entry_table_id().is_some() && is_dropped(index)) {
            _ = self.patiently(handle.wait_until(&renamed, Awaited::DroppedIndex)).await;
        }
        Ok(())
    }

    /// Waits for a new index. The backfill of an entry table starts only when the open writers have ended. That wait shows in the
    /// process list and obeys `lock_wait_timeout`, but a transaction that begins later does not fail the build.
    async fn await_build(
        &mut self,
        table: &Schema,
        index: &Index,
        has_entries: bool,
    ) -> Result<Result<(), Error>, SqlError> {
        let handle = self.handle().clone();
        let mut built = pin!(handle.wait_until(table, Awaited::Index(&index.name)));
        if !has_entries {
            return self.patiently(built).await.map(|built| built.map(drop));
        }
        let mut is_first = true;
        loop {
            let mut wait = self.transaction.locks.table_wait(&self.cx);
            let writers = async {
                handle.sleep(WRITERS_CHECK).await;
                wait.for_writers(&[table], handle.wall_clock() as u64).await
            };
            match first(&mut built, writers).await {
                Either::Left(built) => return Ok(built.map(drop)),
                Either::Right(Err(failure))
                    if is_first && failure.error.code == ErrorCode::LockWaitTimeout =>
                {
                    return Err(self.wait_failed(failure));
                }
                Either::Right(_) => is_first = false,
            }
            self.breathe().await?;
        }
    }

    /// Waits until all data nodes have the latest catalog. An API node can learn of a step that the management leader takes
    /// by itself before they do.
    pub(crate) async fn await_data_nodes(&mut self, table: &Schema) {
        let (handle, same) = (self.handle().clone(), &table.constraints().declared);
        // This changes nothing, and is answered like any other change.
        let barrier =
            CatalogChange::ReplaceConstraints { table: table.id, old: same.clone(), new: same.clone() };
        _ = self.patiently(changed(&handle, barrier)).await;
    }

    /// Renames tables and views at once.
    pub(crate) async fn rename(&self, tables: &[Redefinition], views: &[ViewRename]) -> Result<(), SqlError> {
        // If that table was dropped, an API node must be able to create it again in order to start.
        if views.iter().any(|view| view.name == MEMCACHED_TABLE) {
            return Err(table_exists(&TableName::from_catalog(MEMCACHED_TABLE)));
        }
        let database = |change: &Redefinition| TableName::from_catalog(&change.new.name).database;
        for database in tables.iter().map(database).collect::<BTreeSet<_>>() {
            check_database(self.handle(), &database).await?;
        }
        self.redefine(tables.to_vec(), views.to_vec()).await
    }

    async fn redefine(&self, tables: Vec<Redefinition>, views: Vec<ViewRename>) -> Result<(), SqlError> {
        tables.iter().try_for_each(|change| self.check_trigger_move(&change.old.name, &change.new.name))?;
        self.check_renamed_constraints(&tables)?;
        if tables.iter().any(|change| displaces_data(&change.old, &change.new)) {
            self.check_restart()?;
        }
        let names = tables.iter().map(|change| &change.new.name).chain(views.iter().map(|view| &view.name));
        let is_vacated = |name: &&String| tables.iter().any(|change| change.old.name == **name);
        let names: Vec<String> = names.filter(|name| !is_vacated(name)).cloned().collect();
        changed(self.handle(), CatalogChange::Redefine { tables, views }).await.map_err(|error| {
            match names.iter().find(|name| names.len() == 1 || self.handle().tables().table(name).is_ok()) {
                Some(name) if error.code == ErrorCode::TableExists => {
                    table_exists(&TableName::from_catalog(name))
                }
                _ => error.into(),
            }
        })
    }

    /// Rebuilds tables, and sends MySQL's report.
    pub(crate) async fn optimize(
        &mut self,
        tables: &[(TableName, Result<TableAlteration, SqlError>)],
        context: &Context<'_>,
        output: &mut Output<'_>,
    ) -> Result<(), Stop> {
        let mut rows = Vec::new();
        for (name, alteration) in tables {
            let result = match alteration {
                Ok(alteration) => self.recreate(alteration, context).await,
                Err(error) => Err(error.clone().into()),
            };
            let messages = match result {
                Err(Stop::Failed(SqlError { failure: Some(failure), .. }))
                    if failure.error.code == ErrorCode::TableFull =>
                {
                    [
                        (
                            "note",
                            "No memory to recreate the table; free space is compacted in the background"
                                .into(),
                        ),
                        ("status", "OK".into()),
                    ]
                }
                Ok(_) => [
                    ("note", "Table does not support optimize, doing recreate + analyze instead".into()),
                    ("status", "OK".into()),
                ],
                Err(Stop::Failed(error)) if error.code != codes::INTERRUPTED => {
                    [("Error", error.text), ("status", "Operation failed".into())]
                }
                Err(stop) => return Err(stop),
            };
            let row = |(kind, text): (&str, String)| {
                vec![Datum::Text(name.to_string()), "optimize".into(), kind.into(), Datum::Text(text)]
            };
            rows.extend(messages.map(row));
        }
        let columns = ["Table", "Op", "Msg_type", "Msg_text"];
        output.rows(&columns.map(|name| ResultColumn::computed(name, SqlType::Varchar(1024))), rows).await
    }

    async fn recreate(&mut self, alteration: &TableAlteration, context: &Context<'_>) -> Result<u64, Stop> {
        if !alteration.old.is_on_disk() {
            self.check_memory(&alteration.old, &alteration.new).await?;
        }
        self.alter(alteration, context).await
    }

    /// Drops an index, and waits until nobody is refused a value by it.
    pub(crate) async fn drop_index(&mut self, name: &TableName, index: &str) -> Result<(), SqlError> {
        let handle = self.handle().clone();
        let before = handle.tables().table(&name.catalog())?.clone();
        let change = CatalogChange::DropIndex { table: name.catalog(), index: index.to_owned() };
        changed(&handle, change).await.map_err(|error| of_index(error, index))?;
        self.patiently(handle.wait_until(&before, Awaited::DroppedIndex)).await??;
        Ok(())
    }

    /// Sets a table's AUTO_INCREMENT counter, if it has one.
    pub(crate) async fn reset_counter(&self, name: &TableName, next: u64) -> Result<(), SqlError> {
        let schema = self.handle().tables().table(&name.catalog())?.clone();
        if id_max(&schema).is_some() {
            counters::reset(self.handle(), &schema, next).await?;
        }
        Ok(())
    }
}
