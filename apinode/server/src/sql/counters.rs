//! The AUTO_INCREMENT counters, which are rows of a system table. [`IdCache`] decides when they are consulted.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use tokio::time::{sleep, timeout};
use twofold_apinode::{
    client::DEFAULT_DEADLINE,
    request::{Operations, Options},
    sql::{
        auto_increment::{IdCache, LEASE, exhausted, type_max},
        bind::auto_increment_column,
        error::{SqlError, codes},
        exec::KEYS_AT_ONCE,
        types::SqlType,
    },
};
use twofold_client::{handle::Handle, scan};
use twofold_proto::{
    error::{Error, ErrorCode},
    filter::{Comparison, FilterBuilder},
    ids::TableId,
    index::EntryRange,
    operation::{Change, Columns, Operation, OperationKind, ResultCode, ResultRef},
    row::encode_row,
    schema::Schema,
    value::ValueRef,
    wire::Reader,
};
use twofold_stream::replication::counters::{NEXT, definition};

use super::define;

/// Holds, by table id, the lowest id that no API node has reserved. A missing row means 1.
const TABLE: &str = twofold_proto::replication::COUNTERS_TABLE;
/// The counter of the hidden keys of all tables without a primary key. No table has this id.
const ROW_IDS: TableId = TableId(0);
/// Added to that counter. Smaller keys are left to the clients of other protocols, which choose their own.
const ROW_ID_BASE: u64 = 1 << 63;

/// One table's counter, as this process knows it.
#[derive(Debug, Default)]
struct Counter {
    cache: Mutex<IdCache>,
    /// Held while the cache is refilled, so that waiting statements share one request.
    refilling: tokio::sync::Mutex<()>,
}

impl Counter {
    fn cache(&self) -> MutexGuard<'_, IdCache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// This process's access to the counters.
#[derive(Debug)]
pub(crate) struct Counters {
    /// By the time at which the cluster was initialized, since table ids then start again, and by table id.
    known: Mutex<BTreeMap<(u32, TableId), Arc<Counter>>>,
    clock: Instant,
}

impl Counters {
    pub fn new() -> Counters {
        Counters { known: Mutex::default(), clock: Instant::now() }
    }

    fn counter(&self, handle: &Handle, table: TableId) -> Arc<Counter> {
        let key = (handle.tables().newest().version.begun, table);
        self.known.lock().unwrap_or_else(PoisonError::into_inner).entry(key).or_default().clone()
    }

    /// Reserves `count` consecutive ids and returns the first. They may exceed the column's type.
    pub async fn reserve(&self, handle: &Handle, table: &Schema, count: u64) -> Result<u64, SqlError> {
        // Only a primary key of one column reveals that another node stored a cached id explicitly. Otherwise none are cached.
        let prefetch_below = || {
            let is_key = auto_increment_column(table).is_some_and(|column| table.primary_key == [column]);
            id_max(table).filter(|_| is_key).unwrap_or(0)
        };
        self.reserve_from(handle, table.id, count, prefetch_below).await
    }

    /// Reserves `count` consecutive hidden keys and returns the first.
    pub async fn reserve_row_ids(&self, handle: &Handle, count: u64) -> Result<u64, SqlError> {
        Ok(self.reserve_from(handle, ROW_IDS, count, || u64::MAX).await? | ROW_ID_BASE)
    }

    async fn reserve_from(
        &self,
        handle: &Handle,
        table: TableId,
        count: u64,
        prefetch_below: impl FnOnce() -> u64,
    ) -> Result<u64, SqlError> {
        let counter = self.counter(handle, table);
        if let Some(first) = counter.cache().take(count, self.clock.elapsed()) {
            return Ok(first);
        }
        let schema = define::ensure(handle, definition).await?;
        let waits =
            |_| SqlError::new(codes::LOCK_WAIT_TIMEOUT, format!("timed out waiting for table `{TABLE}`"));
        let _refilling = timeout(DEFAULT_DEADLINE, counter.refilling.lock()).await.map_err(waits)?;
        let prefetch_below = prefetch_below();
        let mut reusable = counter.cache().available();
        loop {
            let asked = self.clock.elapsed();
            if let Some(first) = counter.cache().take(count, asked) {
                return Ok(first);
            }
            // The first request assumes that the new ids will continue the cached ones.
            let wanted = count + counter.cache().prefetch(prefetch_below, asked);
            let more = wanted.saturating_sub(std::mem::take(&mut reusable));
            let mut advance = operation(&schema, OperationKind::Write, table, 1 + more)?;
            advance.assign(NEXT, Change::Add(ValueRef::UInt(more)));
            advance.after = Columns::List(vec![NEXT]);
            // A result that was lost with a data node takes its ids with it.
            let Some(end) = run(handle, advance).await? else { continue };
            let mut cache = counter.cache();
            cache.refill(end.saturating_sub(more)..end, asked);
            if let Some(first) = cache.take(count, asked) {
                return Ok(first);
            }
        }
    }

    /// Moves the counter past an id that is in use.
    pub async fn pass(&self, handle: &Handle, table: &Schema, id: u64) -> Result<(), SqlError> {
        let (counter, next, asked) =
            (self.counter(handle, table.id), id.saturating_add(1), self.clock.elapsed());
        if counter.cache().skip_to(next, asked) {
            return Ok(());
        }
        let schema = define::ensure(handle, definition).await?;
        let mut raise = operation(&schema, OperationKind::Write, table.id, next)?;
        raise.conditions.any(|any| any.absent().compare(NEXT, Comparison::Less, &ValueRef::UInt(next)));
        let before = run(handle, raise).await?;
        counter.cache().saw_counter(before.unwrap_or(0).max(next), asked);
        Ok(())
    }

    /// Sets the counter to `next`, or past the table's largest id. Returns once no API node relies on the old value.
    pub async fn reset(&self, handle: &Handle, table: &Arc<Schema>, next: u64) -> Result<(), SqlError> {
        let next = next.max(largest_id(handle, table).await?.saturating_add(1));
        let schema = define::ensure(handle, definition).await?;
        let before = run(handle, operation(&schema, OperationKind::Write, table.id, next)?).await?;
        *self.counter(handle, table.id).cache() = IdCache::default();
        if before != Some(1) {
            sleep(LEASE).await;
        }
        Ok(())
    }

    /// Removes the counter of a table whose ID is no longer in use. A failure only leaves an unused row behind.
    pub async fn discard(&self, handle: &Handle, table: &Schema) {
        let tables = handle.tables().newest();
        self.known.lock().unwrap_or_else(PoisonError::into_inner).remove(&(tables.version.begun, table.id));
        if id_max(table).is_some()
            && let Ok(schema) = tables.table(TABLE)
            && let Ok(mut delete) = operation(schema, OperationKind::Delete, table.id, 0)
        {
            delete.row = None;
            _ = run(handle, delete).await;
        }
    }

    /// The next id of each of these tables that has an AUTO_INCREMENT column.
    pub async fn next_ids(
        &self,
        handle: &Handle,
        tables: impl IntoIterator<Item = &Schema>,
    ) -> Result<BTreeMap<TableId, u64>, SqlError> {
        let tables: Vec<_> = tables.into_iter().filter_map(|table| Some((table, id_max(table)?))).collect();
        let mut found: BTreeMap<_, _> = tables.iter().map(|(table, _)| (table.id, 1)).collect();
        let Ok(schema) = handle.tables().newest().table(TABLE).cloned() else { return Ok(found) };
        for tables in tables.chunks(KEYS_AT_ONCE) {
            let reads = tables.iter().map(|(table, _)| operation(&schema, OperationKind::Read, table.id, 0));
            let reads = reads.collect::<Result<Vec<_>, _>>()?;
            let (results, _held) = handle.execute(Operations::encode(&reads), Options::default()).await;
            for (index, (table, max)) in tables.iter().enumerate() {
                if let Some(value) = returned_number(results.get(index)?)? {
                    found.insert(table.id, self.counter(handle, table.id).cache().next_id(value).min(*max));
                }
            }
        }
        Ok(found)
    }
}

/// The largest value of a table's AUTO_INCREMENT column; `None` if it has none.
pub(crate) fn id_max(table: &Schema) -> Option<u64> {
    auto_increment_column(table)
        .map(|column| type_max(SqlType::of_column(&table.columns[usize::from(column)])))
}

/// The largest committed id of a table; 0 if none is positive. Takes no locks.
pub(crate) async fn largest_id(handle: &Handle, table: &Arc<Schema>) -> Result<u64, SqlError> {
    let Some(column) = auto_increment_column(table) else { return Ok(0) };
    let program = scan::program(&[column], &FilterBuilder::new(), None);
    let mut steps =
        match table.indexes.iter().find(|index| table.key_columns(index)[0] == column && index.is_public()) {
            Some(index) => {
                let ranges = vec![EntryRange::default()];
                let from_end = scan::Ranges { index: index.id, ranges, descending: true, partition: None };
                scan::Steps::new(handle, table, program, 1, 0).by_index(from_end)
            }
            None => scan::Steps::new(handle, table, program, 0, 0),
        };
    let mut largest = 0;
    while let Some(step) = steps.next().await? {
        for result in step.rows.iter().take(step.count) {
            largest = largest.max(returned_number(result?)?.unwrap_or(0));
        }
    }
    Ok(largest)
}

/// An operation that returns the previous value of a table's counter. A write stores `next`.
fn operation(schema: &Schema, kind: OperationKind, table: TableId, next: u64) -> Result<Operation, Error> {
    let values = [ValueRef::UInt(table.0.into()), ValueRef::UInt(next)];
    let (key, body) = encode_row(schema, &values).map_err(|refusal| refusal.error(schema, None))?;
    let mut operation = Operation::new(kind, schema, key)?;
    operation.row = kind.writes().then_some(body);
    operation.before = Columns::List(vec![NEXT]);
    Ok(operation)
}

async fn run(handle: &Handle, operation: Operation) -> Result<Option<u64>, SqlError> {
    // The caller may hold locks or places that admitted requests wait for.
    let (results, _held) =
        handle.execute_admitted(Operations::encode([operation]), Options::default(), Ok(None)).await;
    returned_number(results.get(0)?)
}

/// The first value that an operation returned, of the new row if it returned that; `None` if it is missing or negative.
fn returned_number(result: &[u8]) -> Result<Option<u64>, SqlError> {
    let result = ResultRef::parse(&mut Reader::new(result, "result")).map_err(Error::from)?;
    match result.head.code {
        ResultCode::Ok | ResultCode::ConditionFalse | ResultCode::NotFound => {}
        ResultCode::OutOfRange => return Err(exhausted()),
        code => return Err(Error::new(ErrorCode::Internal, format!("table `{TABLE}`: {code}")).into()),
    }
    let value = result.after.or(result.before).and_then(|row| row.values().next());
    Ok(value.transpose().map_err(Error::from)?.and_then(|value| u64::try_from(value.as_integer()?).ok()))
}
