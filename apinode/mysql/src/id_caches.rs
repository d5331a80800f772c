//! The caches of the AUTO_INCREMENT counters, which SQL and gRPC share across threads.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{
    sync::OwnedMutexGuard,
    time::{sleep, timeout},
};
use twofold_apinode_common::lock;
use twofold_client_driver::{handle::Handle, scan::Steps};
use twofold_cluster_client::request::{Answer, Operations, Options, Request, Results};
use twofold_expr::error::SqlError;
use twofold_proto::{
    catalog::{replication::COUNTERS_TABLE, schema::Schema},
    error::{Error, ErrorCode},
    ids::{Epoch, TableId},
    message::CatalogChange,
    time::Time,
};
use twofold_runtime::clock::Clock;
use twofold_sql_exec::auto_increment::IdCache;
use twofold_sql_runner::counters::{self, CounterHost, CounterKey};
use twofold_stream::replication::counters::definition;

/// One table's counter, as this process knows it.
#[derive(Debug, Default)]
struct Counter {
    cache: Mutex<IdCache>,
    /// Held while the cache is refilled, so that waiting statements share one request.
    refilling: Arc<tokio::sync::Mutex<()>>,
}

/// This process's access to the counters. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Counters(Arc<Mutex<BTreeMap<CounterKey, Arc<Counter>>>>);

impl Counters {
    fn counter(&self, key: CounterKey) -> Arc<Counter> {
        lock(&self.0).entry(key).or_default().clone()
    }

    pub(super) fn with_cache<R>(&self, key: CounterKey, change: impl FnOnce(&mut IdCache) -> R) -> R {
        change(&mut lock(&self.counter(key).cache))
    }

    pub(super) async fn lock_refill(&self, key: CounterKey) -> OwnedMutexGuard<()> {
        self.counter(key).refilling.clone().lock_owned().await
    }

    pub(super) fn forget(&self, key: CounterKey) {
        lock(&self.0).remove(&key);
    }

    fn through(&self, handle: &Handle) -> Counting {
        Counting { caches: self.clone(), handle: handle.clone() }
    }

    /// See [`counters::reserve`].
    pub async fn reserve(&self, handle: &Handle, table: &Schema, count: u64) -> Result<u64, SqlError> {
        counters::reserve(&self.through(handle), table, count).await
    }

    /// See [`counters::reserve_row_ids`].
    pub async fn reserve_row_ids(&self, handle: &Handle, count: u64) -> Result<u64, SqlError> {
        counters::reserve_row_ids(&self.through(handle), count).await
    }

    /// See [`counters::floor`].
    pub fn floor(&self, handle: &Handle, table: &Schema) -> u64 {
        counters::floor(&self.through(handle), table)
    }

    /// See [`counters::pass`].
    pub async fn pass(&self, handle: &Handle, table: &Schema, id: u64) -> Result<(), SqlError> {
        counters::pass(&self.through(handle), table, id).await
    }
}

/// The largest committed id of a table; 0 if none is positive. Takes no locks.
pub async fn largest_id(handle: &Handle, table: &Arc<Schema>) -> Result<u64, SqlError> {
    let Some(scan) = counters::largest_id_scan(table) else { return Ok(0) };
    let mut steps = match scan.ranges {
        Some(from_end) => Steps::new(handle, table, scan.program, 1, 0).by_index(from_end),
        None => Steps::new(handle, table, scan.program, 0, 0),
    };
    let mut largest = 0;
    while let Some(step) = steps.next().await? {
        largest = largest.max(counters::largest_id_in(&step.rows)?);
    }
    Ok(largest)
}

/// The counters for a task that is not tied to its thread.
struct Counting {
    caches: Counters,
    handle: Handle,
}

impl CounterHost for Counting {
    type Refill = OwnedMutexGuard<()>;

    fn clock(&self) -> Duration {
        Clock.now().since(Time(0))
    }

    fn key(&self, table: TableId) -> CounterKey {
        (self.handle.tables().newest().version.begun, table)
    }

    fn epoch(&self) -> Epoch {
        self.handle.local_epoch().max(Epoch::new(self.handle.system_restart(), 0))
    }

    fn with_cache<R>(&self, key: CounterKey, change: impl FnOnce(&mut IdCache) -> R) -> R {
        self.caches.with_cache(key, change)
    }

    async fn lock_refill(&self, key: CounterKey, patience: Duration) -> Option<OwnedMutexGuard<()>> {
        timeout(patience, self.caches.lock_refill(key)).await.ok()
    }

    async fn counters_table(&self) -> Result<Arc<Schema>, SqlError> {
        loop {
            if let Ok(schema) = self.handle.tables().newest().table(COUNTERS_TABLE) {
                return Ok(schema.clone());
            }
            match self.handle.submit(Request::Change(CatalogChange::CreateTable(definition()).into())).await {
                Answer::Catalog(version) => drop(self.handle.tables().wait_for(version).await),
                // Another request has created it, and that catalog is on its way.
                Answer::Failed(failure) if failure.error.code == ErrorCode::TableExists => {
                    sleep(Duration::from_millis(1)).await
                }
                Answer::Failed(failure) => return Err(failure.error.into()),
                other => {
                    let text = format!("unexpected response to a catalog change: {other:?}");
                    return Err(Error::new(ErrorCode::Internal, text).into());
                }
            }
        }
    }

    async fn run(&self, operations: Operations, options: Options) -> Results {
        self.handle.execute_admitted(operations, options, Ok(None)).await.0
    }
}
