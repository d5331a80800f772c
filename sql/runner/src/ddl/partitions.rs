//! The rows of logical partitions, when ALTER TABLE changes those. See `docs/internals/schema-changes.md`.
//!
//! DROP and TRUNCATE PARTITION take effect with one catalog change, which records the condition of the removed rows. SQL does not
//! see those rows from then on. The *purge* deletes them in batches and then removes the condition. Any API node can finish it.

use std::{sync::Arc, time::Duration};

use twofold_expr::{
    error::{SqlError, codes},
    expression::Context,
    sql_mode::SqlMode,
};
use twofold_proto::{
    Durability,
    catalog::{Purge, Table, schema::Schema},
    error::{Error, ErrorCode},
};
use twofold_sql_accounts::name::{TableName, quoted};
use twofold_sql_bind::{
    AlterMethod, TableAlteration, definitions::partition_change::PartitionWork, session::Duty,
};
use twofold_sql_exec::statement::Compiled;

use crate::{Runner, Severity, Stop, ddl::SchemaChange};

/// The condition for a truncation of every partition. As in MySQL, only that restarts the AUTO_INCREMENT counter.
const ALL_ROWS: &str = "TRUE";
/// How often a statement starts its purge before it leaves that to the scheduler, and the pause in between.
const PURGE_ATTEMPTS: u32 = 20;
const PURGE_PAUSE: Duration = Duration::from_millis(500);

pub(crate) fn qualified(name: &TableName) -> String {
    format!("{}.{}", quoted(&name.database), quoted(&name.table))
}

/// The tables of a statement that had an unfinished purge when it was bound.
pub(crate) fn purged_tables(statement: &Compiled) -> impl Iterator<Item = &Arc<Schema>> {
    let tables = statement.origin().into_iter().flat_map(|origin| &origin.tables);
    tables.filter(|table| table.purge.is_some())
}

impl SchemaChange<'_> {
    /// Runs an ALTER TABLE that concerns the rows of partitions. Returns the number of rows that were copied.
    pub(super) async fn alter_partitions(
        &mut self,
        alteration: &TableAlteration,
        work: &PartitionWork,
        context: &Context<'_>,
    ) -> Result<u64, Stop> {
        match work {
            // A rebuild would wait for the assistant's lock.
            PartitionWork::Check(_)
                if !is_checked_in_place(alteration)? || self.must_rebuild_for_log(alteration) =>
            {
                return self.alter(&alteration.rebuilding(), context).await;
            }
            PartitionWork::Delete(_) | PartitionWork::DeleteAll if !is_one_step(alteration)? => {
                return Err(
                    SqlError::not_supported("DROP or TRUNCATE PARTITION together with this change").into()
                );
            }
            PartitionWork::DeleteAll
                if !alteration.old.constraints().is_referenced()
                    && alteration.new == *alteration.old.table() =>
            {
                self.await_large_values(&alteration.old).await?;
                return self.truncate(&alteration.name).await;
            }
            _ => {}
        }
        let mut assistant = self.assistant();
        let is_borrowed = self.lend_locks(&mut assistant).await?;
        let result = match work {
            PartitionWork::Check(condition) => {
                match SchemaChange::new(&mut assistant)
                    .has_row(&alteration.name, &format!("NOT {condition}"))
                    .await
                {
                    Ok(true) => Err(twofold_sql_exec::uncovered_rows().into()),
                    Ok(false) => self.alter(alteration, context).await,
                    Err(stop) => Err(stop),
                }
            }
            PartitionWork::Exchange(condition, other) => {
                self.exchange(&mut assistant, &alteration.old, condition, other).await.map(|()| 0)
            }
            PartitionWork::Delete(purge) => {
                self.remove_rows(&mut assistant, alteration, purge, is_borrowed, context).await.map(|()| 0)
            }
            PartitionWork::DeleteAll => {
                let skips_foreign_keys = !self.session.checks_foreign_keys();
                let purge = Purge {
                    condition: ALL_ROWS.into(),
                    check: None,
                    skips_foreign_keys,
                    former_partitioning: None,
                };
                self.remove_rows(&mut assistant, alteration, &purge, is_borrowed, context).await.map(|()| 0)
            }
        };
        if is_borrowed {
            self.transaction.locks = std::mem::take(&mut assistant.transaction.locks);
        }
        assistant.reset().await;
        result
    }

    async fn has_row(&mut self, table: &TableName, condition: &str) -> Result<bool, Stop> {
        Ok(!self
            .collect(&format!("SELECT 1 FROM {} WHERE {condition} LIMIT 1", qualified(table)))
            .await?
            .1
            .is_empty())
    }

    /// DROP or TRUNCATE PARTITION. The assistant has the table's lock, which `is_borrowed` from LOCK TABLES or its own.
    async fn remove_rows(
        &mut self,
        assistant: &mut Runner,
        alteration: &TableAlteration,
        purge: &Purge,
        is_borrowed: bool,
        context: &Context<'_>,
    ) -> Result<(), Stop> {
        let TableAlteration { name, old, .. } = alteration;
        let (table, condition) = (qualified(name), &purge.condition);
        let is_referenced = SchemaChange::new(assistant).prepare_foreign_keys(old, purge).await?;
        if is_referenced {
            // A foreign key can refuse a deletion, and the purge must not fail.
            assistant.collect("BEGIN").await?;
            assistant.collect(&format!("DELETE FROM {table} WHERE {condition}")).await?;
            assistant.collect("ROLLBACK").await?;
        }
        let resets_counter = condition == ALL_ROWS;
        self.breathe().await?;
        // The catalog version makes the text unique, so that a late purge cannot end a later one.
        let (mut marked, version) = (alteration.clone(), self.version().number);
        let former_partitioning =
            old.partitioning.clone().filter(|former| marked.new.partitioning.as_ref() != Some(former));
        let purge =
            Purge { condition: format!("{condition} /* {version} */"), former_partitioning, ..purge.clone() };
        marked.new.purge = Some(purge);
        self.alter(&marked, context).await?;

        // It is too late to fail, or to be killed.
        // The action of a foreign key could move a row into the purge, or out of it.
        let has_parent = !old.constraints().declared.foreign_keys.is_empty();
        if !is_referenced && !has_parent && !resets_counter && !is_borrowed {
            _ = assistant.transaction.locks.unlock_tables(&mut assistant.cx).await;
        }

        let purged = async {
            // The lock only avoids duplicate work, and cannot be taken while memory is full.
            _ = assistant.lock_upkeep(old, 0).await;
            for attempts_left in (0..PURGE_ATTEMPTS).rev() {
                match SchemaChange::new(assistant).purge(name, &|| Ok(())).await {
                    Err(_) if attempts_left > 0 => assistant.handle().sleep(PURGE_PAUSE).await,
                    result => {
                        result?;
                        break;
                    }
                }
            }
            if resets_counter {
                assistant.transaction.check_locks_held(&assistant.cx)?;
                SchemaChange::new(assistant).reset_counter(name, 1).await?;
            }
            Ok(())
        };
        if let Err(Stop::Failed(error)) = purged.await {
            self.handle().log(
                Severity::Info,
                format_args!("the purge of {name} continues in the background: {}", error.text),
            );
        }
        Ok(())
    }

    /// Makes an assistant treat foreign keys as a purge's statement does. Returns whether deletions can then concern children.
    async fn prepare_foreign_keys(&mut self, table: &Schema, purge: &Purge) -> Result<bool, Stop> {
        if purge.skips_foreign_keys {
            self.collect("SET foreign_key_checks = 0").await?;
        }
        Ok(table.constraints().is_referenced() && !purge.skips_foreign_keys)
    }

    /// Deletes the rows of a table's dropped and truncated partitions, for as long as `check` succeeds. Requires an assistant.
    pub(crate) async fn purge(
        &mut self,
        name: &TableName,
        check: &dyn Fn() -> Result<(), SqlError>,
    ) -> Result<(), Stop> {
        let (schema, restart) =
            (self.handle().tables().table(&name.catalog())?.clone(), self.handle().system_restart());
        let Some(purge) = &schema.purge else { return Ok(()) };
        (self.session.duty, self.session.is_replica) = (Duty::Purge, schema.is_link_target());
        // A row that got a child after the statement had lost its lock stays.
        let verb = if self.prepare_foreign_keys(&schema, purge).await? { "DELETE IGNORE" } else { "DELETE" };
        self.delete_in_batches(verb, name, "TRUE", check).await?;
        // A system restart rolls back rows, but not the catalog.
        if self.await_durability().await?.is_none_or(|epoch| epoch.restart() != restart) {
            return Err(Error::new(ErrorCode::Timeout, "the cluster restarted during the purge").into());
        }
        let purged = Table { purge: None, ..schema.table().clone() };
        Ok(self.alter_in_place(&schema, purged, None).await?)
    }

    /// Waits until the tables of a statement have other definitions than those with a purge, at most for `lock_wait_timeout`.
    pub(crate) async fn await_purges(&mut self, statement: &Compiled) -> Result<(), SqlError> {
        let (handle, wait) = (self.handle().clone(), self.transaction.locks.table_wait(&self.cx));
        loop {
            let catalog = handle.tables();
            let is_current =
                |old: &Arc<Schema>| catalog.with_id(old.id).is_some_and(|now| now.table() == old.table());
            if !purged_tables(statement).any(is_current) {
                return Ok(());
            }
            if wait.is_over() {
                let text = "the rows of a dropped or truncated partition are still being deleted";
                return Err(Error::new(ErrorCode::LockWaitTimeout, text).into());
            }
            handle.timeout(super::define::BREATH, handle.wait_for(catalog.version.next())).await;
            self.breathe().await?;
        }
    }

    /// EXCHANGE PARTITION, as one transaction of an assistant that has locked both tables.
    async fn exchange(
        &mut self,
        assistant: &mut Runner,
        schema: &Schema,
        condition: &str,
        other: &TableName,
    ) -> Result<(), Stop> {
        if SchemaChange::new(assistant).has_row(other, &format!("NOT ({condition})")).await? {
            return Err(SqlError::new(
                codes::ROW_OUTSIDE_PARTITION,
                "Found a row that does not match the partition",
            )
            .into());
        }
        let stored = schema
            .shown_columns()
            .filter(|(_, column)| column.generated.as_ref().is_none_or(|it| it.is_stored));
        let columns = stored.map(|(_, column)| quoted(&column.name)).collect::<Vec<_>>().join(",");
        let buffer = TableName { table: format!("exchange {:x}", self.handle().entropy()), ..other.clone() };
        let [table, other, buffer] = [&TableName::from_catalog(&schema.name), other, &buffer].map(qualified);
        let copy = |from: &str, to: &str, condition: &str| {
            format!("INSERT INTO {to} ({columns}) SELECT {columns} FROM {from} WHERE {condition}")
        };
        for statement in [
            format!("CREATE TEMPORARY TABLE {buffer} SELECT {columns} FROM {other}"),
            "SET durability = 'disk'".into(),
            "BEGIN".into(),
            format!("DELETE FROM {other}"),
            copy(&table, &other, condition),
            format!("DELETE FROM {table} WHERE {condition}"),
            copy(&buffer, &table, "TRUE"),
            "COMMIT".into(),
        ] {
            self.breathe().await?;
            assistant.collect(&statement).await?;
        }
        Ok(())
    }
}

impl Runner {
    /// A session with all privileges that stores rows unchanged. Its commits do not wait for the disks.
    pub(crate) fn assistant(&self) -> Runner {
        let mut assistant = Runner::of_ours(self.thread.clone());
        let session = &mut assistant.session;
        (session.duty, session.is_replica, session.durability) =
            (Duty::Partitions, self.session.is_replica, Some(Durability::Memory));
        session.use_sql_mode(SqlMode::parse("NO_AUTO_VALUE_ON_ZERO", drop).unwrap_or_default());
        assistant
    }
}

/// Whether the other clauses of a statement fit into the catalog change that starts a purge.
fn is_one_step(alteration: &TableAlteration) -> Result<bool, SqlError> {
    let is_instant = matches!(alteration.choose_method()?, AlterMethod::InPlace(new) if new.added_indexes().next().is_none() && new.version == alteration.old.version);
    Ok(is_instant && !alteration.adds_constraints() && alteration.new_name == alteration.name)
}

/// Whether a query of the old table can check the new partitions. Otherwise a rebuild checks each row.
fn is_checked_in_place(alteration: &TableAlteration) -> Result<bool, SqlError> {
    let old = &alteration.old;
    let keeps_layout = |new: &Table| (&new.columns, &new.indexes) == (&old.columns, &old.indexes);
    Ok(matches!(alteration.choose_method()?, AlterMethod::InPlace(new) if keeps_layout(&new))
        && !alteration.adds_constraints())
}
