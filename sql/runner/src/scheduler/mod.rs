//! Work that no statement starts: events, the deletion of expired rows and of dropped partitions, and the training of vector indexes.
//!
//! Every API node runs the scheduler. A job on a table first takes a user lock, and a run of an event is claimed in a table, so only
//! one node does each.

mod events;
pub(super) mod expiry;
mod kmeans;
mod vectors;

use std::{cell::Cell, collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use twofold_expr::value::Datum;
use twofold_proto::{
    catalog::{replication::Role, schema::Schema},
    ids::TableId,
    time::Time,
};
use twofold_sql_accounts::name::TableName;

use super::{Runner, Severity, Stop, Thread};
use crate::ddl::SchemaChange;

const TICK: Duration = Duration::from_millis(500);
/// The least time between two jobs on a table. It is also at least this many times as long as the last one took.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// The time at which a table is due again; `None` while its job runs.
type Due = Rc<Cell<Option<Time>>>;

fn needs_upkeep(schema: &Schema) -> bool {
    let options = &schema.table();
    let has_work = options.expiry.is_some()
        || options.purge.is_some()
        || vectors::vector_indexes(schema).next().is_some();
    has_work && !schema.is_hidden() && schema.role() != Role::ReadOnly
}

/// Whether another cluster or a MySQL server decides what a table contains.
fn is_replica(schema: &Schema) -> bool {
    schema.role() == Role::ReadOnly || schema.is_link_target()
}

pub(super) async fn run(thread: Rc<Thread>) {
    let handle = &thread.handle;
    let (mut version, mut tables, mut events) =
        (None, BTreeMap::<TableId, Due>::new(), events::Events::default());
    loop {
        handle.sleep(TICK).await;
        let catalog = handle.tables();
        if version.replace(catalog.version) != Some(catalog.version) {
            let due =
                |id| (id, tables.get(&id).cloned().unwrap_or_else(|| Rc::new(Cell::new(Some(handle.now())))));
            tables = catalog
                .schemas()
                .filter(|schema| needs_upkeep(schema))
                .map(|schema| due(schema.id))
                .collect();
            events.follow(&catalog);
        }
        events.start_due(&thread);
        for (id, due) in tables.iter().filter(|(_, due)| due.get().is_some_and(|due| due <= handle.now())) {
            if let Some(schema) = catalog.with_id(*id) {
                due.set(None);
                handle.spawn(Box::pin(keep_up(thread.clone(), schema.clone(), due.clone())));
            }
        }
    }
}

async fn keep_up(thread: Rc<Thread>, schema: Arc<Schema>, due: Due) {
    let (handle, began) = (thread.handle.clone(), thread.handle.now());
    let mut runner = Runner::of_ours(thread);
    // A table that has been changed or dropped meanwhile is looked at again soon.
    if let Err(Stop::Failed(error)) = runner.upkeep(&schema).await
        && handle.tables().with_id(schema.id).is_some_and(|now| Arc::ptr_eq(now, &schema))
    {
        let name = TableName::from_catalog(&schema.name);
        handle.log(
            Severity::Warning,
            format_args!(
                "cannot delete old rows or train the vector index of {name}: error {}",
                error.summary()
            ),
        );
    }
    runner.reset().await;
    due.set(Some(handle.now() + (handle.elapsed(began) * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)));
}

impl Runner {
    async fn upkeep(&mut self, schema: &Arc<Schema>) -> Result<(), Stop> {
        if schema.purge.is_some() {
            // The lock only avoids duplicate work, and cannot be taken while memory is full.
            if !self.lock_upkeep(schema, 0).await.unwrap_or(true) {
                return Ok(());
            }
            return SchemaChange::new(&mut self.assistant())
                .purge(&TableName::from_catalog(&schema.name), &|| Ok(()))
                .await;
        }
        let expiry = schema.expiry.as_ref().filter(|_| !is_replica(schema));
        let is_outgrown = self.has_outgrown_centroids(schema).await?;
        if (expiry.is_some() || is_outgrown) && self.lock_upkeep(schema, 0).await? {
            if let Some(expiry) = expiry {
                self.delete_expired(schema, expiry).await?;
            }
            // Another node may have trained it before the lock was free.
            let current = self
                .handle()
                .tables()
                .table(&schema.name)
                .map_err(twofold_expr::error::SqlError::from)?
                .clone();
            if is_outgrown && self.has_outgrown_centroids(&current).await? {
                self.train_vector_indexes(&schema.name).await?;
            }
        }
        Ok(())
    }

    /// Waits at most this many seconds for the right to work on a table. It lasts until the runner is reset.
    pub(super) async fn lock_upkeep(&mut self, schema: &Schema, seconds: u32) -> Result<bool, Stop> {
        let (_, rows) =
            self.collect(&format!("SELECT GET_LOCK('twofold.upkeep.{}', {seconds})", schema.id.0)).await?;
        Ok(rows.first().and_then(|row| row.first()).and_then(Datum::to_i128) == Some(1))
    }

    /// ANALYZE TABLE trains the vector indexes of a table at once.
    pub(super) async fn analyze_vectors(&mut self, schema: &Schema) -> Result<(), Stop> {
        if vectors::vector_indexes(schema).next().is_none() || schema.role() == Role::ReadOnly {
            return Ok(());
        }
        let mut ours = Runner::of_ours(self.thread.clone());
        let locked = async {
            while !ours.lock_upkeep(schema, 1).await? {
                self.presence.check()?;
            }
            Ok(self.train_vector_indexes(&schema.name).await?)
        };
        let trained = locked.await;
        ours.reset().await;
        trained
    }
}
