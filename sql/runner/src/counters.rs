//! The AUTO_INCREMENT counters, which are rows of a system table. [`IdCache`] decides when they are consulted.
//!
//! A counter is written before the rows that rely on it commit, and in no later epoch. It is therefore on disk whenever they are,
//! without a flush of its own.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use twofold_cluster_client::{
    client::DEFAULT_DEADLINE,
    request::{Operations, Options, Results},
    scan,
};
use twofold_expr::{
    error::{SqlError, codes},
    types::SqlType,
};
use twofold_proto::{
    Durability,
    catalog::{Index, schema::Schema},
    error::{Error, ErrorCode},
    ids::{Epoch, TableId},
    operation::{
        Change, Columns, Operation, OperationKind,
        filter::{Comparison, FilterBuilder},
        result::{ResultCode, ResultRef},
    },
    row::{encode_row, index::EntryRange, value::ValueRef},
    time::Time,
    wire::Reader,
};
use twofold_sql_exec::{
    IndexScan, KEYS_AT_ONCE,
    auto_increment::{IdCache, LEASE, exhausted, type_max},
};
use twofold_stream::replication::counters::{NEXT, definition};

use super::{Guard, handle::Handle};
use crate::catalog::ensure;

/// Holds, by table id, the lowest id that no API node has reserved. A missing row means 1.
const TABLE: &str = twofold_proto::catalog::replication::COUNTERS_TABLE;
/// The counter of the hidden keys of all tables without a primary key. No table has this id.
const ROW_IDS: TableId = TableId(0);
/// Added to that counter. Smaller keys are left to the clients of other protocols, which choose their own.
const ROW_ID_BASE: u64 = 1 << 63;

/// Names a counter: the time at which the cluster was initialized, since table ids then start again, and a table id.
pub type CounterKey = (u32, TableId);

/// What reserving ids needs. gRPC shares the counters with SQL and needs futures that are `Send`, so this is no part of
/// [`Host`](super::Host).
pub trait CounterHost {
    /// Keeps other statements from refilling a cache until it is dropped.
    type Refill;

    /// The time of a monotonic clock that all users of the caches share.
    fn clock(&self) -> Duration;

    /// The key of a table's counter.
    fn key(&self, table: TableId) -> CounterKey;

    /// The latest epoch that the client has seen. It is at least the first of the latest system restart that the client knows of.
    fn epoch(&self) -> Epoch;

    /// Gives `change` the API node's cache of a counter.
    fn with_cache<R>(&self, key: CounterKey, change: impl FnOnce(&mut IdCache) -> R) -> R;

    /// Waits for the right to refill a cache; `None` after `patience`.
    fn lock_refill(&self, key: CounterKey, patience: Duration) -> impl Future<Output = Option<Self::Refill>>;

    /// The table of counters, which is created if it is missing.
    fn counters_table(&self) -> impl Future<Output = Result<Arc<Schema>, SqlError>>;

    /// Runs operations without waiting for admission. The caller may hold locks or places that admitted requests wait for.
    fn run(&self, operations: Operations, options: Options) -> impl Future<Output = Results>;
}

impl CounterHost for Handle {
    type Refill = Box<dyn Guard>;

    fn clock(&self) -> Duration {
        self.now().since(Time(0))
    }

    fn key(&self, table: TableId) -> CounterKey {
        (self.tables().version.begun, table)
    }

    fn epoch(&self) -> Epoch {
        (**self).epoch().max(Epoch::new(self.system_restart(), 0))
    }

    fn with_cache<R>(&self, key: CounterKey, change: impl FnOnce(&mut IdCache) -> R) -> R {
        let (mut change, mut result) = (Some(change), None);
        self.with_id_cache(key, &mut |cache| result = change.take().map(|change| change(cache)));
        result.expect("the host calls it once")
    }

    async fn lock_refill(&self, key: CounterKey, patience: Duration) -> Option<Box<dyn Guard>> {
        self.timeout(patience, self.lock_id_cache(key)).await
    }

    async fn counters_table(&self) -> Result<Arc<Schema>, SqlError> {
        ensure(self, definition).await
    }

    async fn run(&self, operations: Operations, options: Options) -> Results {
        self.execute_admitted(operations, options).await
    }
}

/// Gives `read` the cache of a counter, if the host's client may rely on it.
fn cached<R>(handle: &impl CounterHost, key: CounterKey, read: impl FnOnce(&mut IdCache) -> R) -> Option<R> {
    let epoch = handle.epoch();
    handle.with_cache(key, |cache| cache.admits(epoch).then(|| read(cache)))
}

/// Gives `record` the cache for the result of a request that was sent in the epoch `asked`, unless a system restart may have undone it.
fn answered<R>(
    handle: &impl CounterHost,
    key: CounterKey,
    asked: Epoch,
    record: impl FnOnce(&mut IdCache) -> R,
) -> Option<R> {
    let epoch = handle.epoch();
    handle.with_cache(key, |cache| cache.accepts(asked, epoch).then(|| record(cache)))
}

/// Reserves `count` consecutive ids and returns the first. They may exceed the column's type.
pub async fn reserve(handle: &impl CounterHost, table: &Schema, count: u64) -> Result<u64, SqlError> {
    // Only a primary key of one column reveals that another node stored a cached id explicitly. Otherwise none are cached.
    let prefetch_below = || {
        let is_key = table.auto_increment_column().is_some_and(|column| table.primary_key == [column]);
        id_max(table).filter(|_| is_key).unwrap_or(0)
    };
    reserve_from(handle, table.id, count, prefetch_below).await
}

/// Reserves `count` consecutive hidden keys and returns the first.
pub async fn reserve_row_ids(handle: &impl CounterHost, count: u64) -> Result<u64, SqlError> {
    Ok(reserve_from(handle, ROW_IDS, count, || u64::MAX).await? | ROW_ID_BASE)
}

async fn reserve_from(
    handle: &impl CounterHost,
    table: TableId,
    count: u64,
    prefetch_below: impl FnOnce() -> u64,
) -> Result<u64, SqlError> {
    let (key, now) = (handle.key(table), handle.clock());
    if let Some(first) = cached(handle, key, |cache| cache.take(count, now)).flatten() {
        return Ok(first);
    }
    let schema = handle.counters_table().await?;
    let waits = || SqlError::new(codes::LOCK_WAIT_TIMEOUT, format!("timed out waiting for table `{TABLE}`"));
    let _refilling = handle.lock_refill(key, DEFAULT_DEADLINE).await.ok_or_else(waits)?;
    let prefetch_below = prefetch_below();
    let mut reusable = handle.with_cache(key, |cache| cache.available());
    loop {
        let (asked, epoch) = (handle.clock(), handle.epoch());
        if let Some(first) = cached(handle, key, |cache| cache.take(count, asked)).flatten() {
            return Ok(first);
        }
        // The first request assumes that the new ids will continue the cached ones.
        let wanted = count + handle.with_cache(key, |cache| cache.prefetch(prefetch_below, asked));
        let more = wanted.saturating_sub(std::mem::take(&mut reusable));
        let mut advance = operation(&schema, OperationKind::Write, table, 1 + more)?;
        advance.assign(NEXT, Change::Add(ValueRef::UInt(more)));
        advance.after = Columns::List(vec![NEXT]);
        // A result that was lost with a data node takes its ids with it.
        let Some(end) = run(handle, advance, Durability::Memory).await? else { continue };
        let taken = answered(handle, key, epoch, |cache| {
            cache.refill(end.saturating_sub(more)..end, asked);
            cache.take(count, asked)
        });
        if let Some(first) = taken.flatten() {
            return Ok(first);
        }
    }
}

/// A value that a table's counter is known to have reached, or 0. Rows with smaller ids need no [`pass`].
pub fn floor(handle: &impl CounterHost, table: &Schema) -> u64 {
    cached(handle, handle.key(table.id), |cache| cache.floor(handle.clock())).unwrap_or(0)
}

/// Moves the counter past an id. That must precede the commit of the id's row.
pub async fn pass(handle: &impl CounterHost, table: &Schema, id: u64) -> Result<(), SqlError> {
    raise(handle, table, id, Durability::Memory).await
}

/// Like [`pass`]. A counter that no row follows needs `Disk`.
pub(super) async fn raise(
    handle: &impl CounterHost,
    table: &Schema,
    id: u64,
    durability: Durability,
) -> Result<(), SqlError> {
    let (key, next) = (handle.key(table.id), id.saturating_add(1));
    loop {
        let (asked, epoch) = (handle.clock(), handle.epoch());
        // The cache drops smaller ids even if this client cannot rely on it yet.
        if handle.with_cache(key, |cache| cache.admits(epoch) & cache.skip_to(next, asked)) {
            return Ok(());
        }
        let schema = handle.counters_table().await?;
        let mut raise = operation(&schema, OperationKind::Write, table.id, next)?;
        raise.conditions.any(|any| any.absent().compare(NEXT, Comparison::Less, &ValueRef::UInt(next)));
        let counter = run(handle, raise, durability).await?.unwrap_or(0).max(next);
        if answered(handle, key, epoch, |cache| cache.saw_counter(counter, asked)).is_some() {
            return Ok(());
        }
    }
}

/// Sets the counter to `next`, or past the table's largest id. Returns once that is on disk, and no API node relies on the old value.
pub(super) async fn reset(handle: &Handle, table: &Arc<Schema>, next: u64) -> Result<(), SqlError> {
    let next = next.max(largest_id(handle, table).await?.saturating_add(1));
    let schema = handle.counters_table().await?;
    let before =
        run(handle, operation(&schema, OperationKind::Write, table.id, next)?, Durability::Disk).await?;
    handle.with_cache(handle.key(table.id), |cache| *cache = IdCache::default());
    if before != Some(1) {
        handle.sleep(LEASE).await;
    }
    Ok(())
}

/// Removes the counter of a table whose ID is no longer in use. A failure only leaves an unused row behind.
pub(super) async fn discard(handle: &Handle, table: &Schema) {
    let tables = handle.tables();
    handle.forget_id_cache(handle.key(table.id));
    if id_max(table).is_some()
        && let Ok(schema) = tables.table(TABLE)
        && let Ok(mut delete) = operation(schema, OperationKind::Delete, table.id, 0)
    {
        delete.row = None;
        _ = run(handle, delete, Durability::Memory).await;
    }
}

/// The next id of each of these tables that has an AUTO_INCREMENT column.
pub(super) async fn next_ids(
    handle: &Handle,
    tables: impl IntoIterator<Item = &Schema>,
) -> Result<BTreeMap<TableId, u64>, SqlError> {
    let tables: Vec<_> = tables.into_iter().filter_map(|table| Some((table, id_max(table)?))).collect();
    let mut found: BTreeMap<_, _> = tables.iter().map(|(table, _)| (table.id, 1)).collect();
    let Ok(schema) = handle.tables().table(TABLE).cloned() else { return Ok(found) };
    for tables in tables.chunks(KEYS_AT_ONCE) {
        let reads = tables.iter().map(|(table, _)| operation(&schema, OperationKind::Read, table.id, 0));
        let reads = reads.collect::<Result<Vec<_>, _>>()?;
        let results = handle.execute(Operations::encode(&reads), Options::default()).await;
        for (index, (table, max)) in tables.iter().enumerate() {
            if let Some(value) = returned_number(results.get(index)?)? {
                let next =
                    cached(handle, handle.key(table.id), |cache| cache.next_id(value)).unwrap_or(value);
                found.insert(table.id, next.min(*max));
            }
        }
    }
    Ok(found)
}

/// The largest value of a table's AUTO_INCREMENT column; `None` if it has none.
pub fn id_max(table: &Schema) -> Option<u64> {
    table.auto_increment_column().map(|column| type_max(SqlType::of(table.column(column))))
}

/// The scan that finds a table's largest id; `None` if it has no AUTO_INCREMENT column. If it has ranges, its first row suffices.
pub fn largest_id_scan(table: &Arc<Schema>) -> Option<IndexScan> {
    let column = table.auto_increment_column()?;
    let index = table.indexes.iter().find(|index| table.key_columns(index)[0] == column && index.is_public());
    let from_end = |index: &Index| scan::Ranges {
        index: index.id,
        ranges: vec![EntryRange::default()],
        descending: true,
        partition: None,
    };
    let program = scan::program(&[column], &FilterBuilder::new(), None);
    Some(IndexScan { schema: table.clone(), program, ranges: index.map(from_end) })
}

/// The largest id in a reply to that scan; 0 if none is positive.
pub fn largest_id_in(rows: &Results) -> Result<u64, SqlError> {
    rows.iter().try_fold(0, |largest, row| Ok(returned_number(row?)?.unwrap_or(0).max(largest)))
}

/// The largest committed id of a table; 0 if none is positive. Takes no locks.
pub(super) async fn largest_id(handle: &Handle, table: &Arc<Schema>) -> Result<u64, SqlError> {
    let Some(scan) = largest_id_scan(table) else { return Ok(0) };
    let is_ordered = scan.ranges.is_some();
    let (mut replies, mut largest) = (handle.scan(scan), 0);
    while let Some(rows) = replies.next(is_ordered.into()).await? {
        largest = largest.max(largest_id_in(&rows)?);
        if is_ordered && !rows.is_empty() {
            break;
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

async fn run(
    handle: &impl CounterHost,
    operation: Operation,
    durability: Durability,
) -> Result<Option<u64>, SqlError> {
    let options = Options { durability: Some(durability), ..Options::default() };
    let results = handle.run(Operations::encode([operation]), options).await;
    returned_number(results.get(0)?)
}

/// The first value that an operation returned, of the new row if it returned that; `None` if it is missing or negative.
pub(super) fn returned_number(result: &[u8]) -> Result<Option<u64>, SqlError> {
    let result = ResultRef::parse(&mut Reader::new(result, "result")).map_err(Error::from)?;
    match result.head.code {
        ResultCode::Ok | ResultCode::ConditionFalse | ResultCode::NotFound => {}
        ResultCode::OutOfRange => return Err(exhausted()),
        code => return Err(Error::new(ErrorCode::Internal, format!("table `{TABLE}`: {code}")).into()),
    }
    let value = result.after.or(result.before).and_then(|row| row.values().next());
    Ok(value.transpose().map_err(Error::from)?.and_then(|value| u64::try_from(value.as_integer()?).ok()))
}
