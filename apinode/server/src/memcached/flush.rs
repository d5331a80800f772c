//! `flush_all`. The time of a delayed one is a row in the cluster, so that it outlasts its API node.

use std::{sync::Arc, time::Duration};

use tokio::{task::JoinSet, time::sleep};
use twofold_client_driver::handle::Handle;
use twofold_cluster_client::request::{Answer, Operations, Options, Request, Results};
use twofold_memcached::item;
use twofold_proto::{
    catalog::{
        Column, Table,
        schema::{ColumnType, Schema},
    },
    error::{Error, ErrorCode},
    ids::PartitionId,
    operation::{
        BodyRef, Change, Operation, OperationKind, Projection, filter::Comparison, result::ResultRef,
    },
    row::value::{Value, ValueRef},
    time::ClusterTime,
    wire::Reader,
};
use twofold_stream::rows;

/// Partitions that a flush_all works on at a time.
const FLUSH_PARTITIONS: usize = 16;
/// Items that it deletes at a time.
const FLUSH_ROWS: u32 = 512;
/// Has a row while a flush is pending. It is created by the first delayed one.
const PENDING_TABLE: &str = "mysql.memcached_flush";
const KEY: [Value; 1] = [Value::UInt(0)];
/// The column with the time at which the flush is due.
const DUE: u16 = 1;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A flush that has not ended after this many milliseconds is due again.
const CLAIM_MS: u64 = 60_000;

/// Deletes all items at this time, instead of at that of a pending flush.
pub(super) async fn at(handle: &Handle, items: Arc<Schema>, time: ClusterTime) -> Result<(), Error> {
    if time > handle.cluster_time() {
        let columns = vec![Column::new("id", ColumnType::U8), Column::new("due_ms", ColumnType::U64)];
        let pending = match pending_table(handle) {
            Some(pending) => pending,
            None => rows::ensure_table(handle, Table::new(PENDING_TABLE, columns, vec![0])).await?.into(),
        };
        let write = rows::write(&pending, &[KEY[0].clone(), Value::UInt(time.0)])?;
        return rows::transact(handle, &[write]).await.map(drop);
    }
    if let Some(pending) = pending_table(handle) {
        applies(handle, rows::operation(&pending, OperationKind::Delete, &KEY)?).await?;
    }
    delete_all(handle, items).await
}

/// Every API node runs this, and one of them takes each flush.
pub(super) async fn run_when_due(handle: Handle) {
    loop {
        sleep(POLL_INTERVAL).await;
        if let Some(pending) = pending_table(&handle)
            && let Err(error) = run_if_due(&handle, &pending).await
            && error.code != ErrorCode::ReadOnly
        {
            tracing::warn!("memcached: cannot run a delayed flush_all yet: {}", error.code);
        }
    }
}

fn pending_table(handle: &Handle) -> Option<Arc<Schema>> {
    handle.tables().newest().table(PENDING_TABLE).ok().cloned()
}

async fn run_if_due(handle: &Handle, pending: &Schema) -> Result<(), Error> {
    let due = rows::read(handle, pending, &KEY).await?.map(|mut row| row.swap_remove(DUE.into()));
    let now = handle.cluster_time().0;
    let Some(due) = due.filter(|due| due.as_integer() <= Some(now.into())) else { return Ok(()) };
    let while_due_at = |kind, due: &Value| {
        let mut operation = rows::operation(pending, kind, &KEY)?;
        operation.conditions.compare(DUE, Comparison::Equal, due);
        Ok::<_, Error>(operation)
    };
    let (mut claim, claimed) = (while_due_at(OperationKind::Update, &due)?, Value::UInt(now + CLAIM_MS));
    claim.assign(DUE, Change::Set(claimed.clone()));
    if applies(handle, claim).await? {
        let items = handle.tables().newest().table(item::TABLE)?.clone();
        delete_all(handle, items).await?;
        applies(handle, while_due_at(OperationKind::Delete, &claimed)?).await?;
    }
    Ok(())
}

/// Runs a write. Returns false if its row is missing, or its condition false.
async fn applies(handle: &Handle, operation: Operation) -> Result<bool, Error> {
    match rows::transact(handle, &[operation]).await {
        Err(error) if matches!(error.code, ErrorCode::NoSuchRow | ErrorCode::ConditionFalse) => Ok(false),
        result => result.map(|_| true),
    }
}

/// Deletes the rows that are there now.
async fn delete_all(handle: &Handle, schema: Arc<Schema>) -> Result<(), Error> {
    let partitions = handle.tables().newest().partitions;
    let mut under_way = JoinSet::new();
    for partition in 0..partitions {
        if under_way.len() == FLUSH_PARTITIONS {
            joined(under_way.join_next().await)?;
        }
        under_way.spawn(delete_partition(handle.clone(), schema.clone(), PartitionId(partition)));
    }
    while let Some(result) = under_way.join_next().await {
        joined(Some(result))?;
    }
    Ok(())
}

fn joined(result: Option<Result<Result<(), Error>, tokio::task::JoinError>>) -> Result<(), Error> {
    match result {
        Some(Ok(result)) => result,
        Some(Err(error)) => Err(Error::new(ErrorCode::Internal, format!("flush_all: {error}"))),
        None => Ok(()),
    }
}

async fn delete_partition(handle: Handle, schema: Arc<Schema>, partition: PartitionId) -> Result<(), Error> {
    let key = schema.primary_key[0].to_le_bytes();
    let mut program = Vec::new();
    BodyRef { before: Projection::Columns(&key), ..BodyRef::default() }.encode(&mut program);
    let mut cursor = Some(0);
    while let Some(from) = cursor {
        let step = Request::ScanStep {
            table: schema.id,
            schema_version: schema.version,
            partition,
            cursor: from,
            rows: FLUSH_ROWS,
            program: program.clone(),
            deadline: None,
        };
        let rows = match handle.submit(step).await {
            Answer::Scan { cursor: next, rows } => {
                cursor = next;
                rows
            }
            Answer::Failed(failure) => return Err(failure.error),
            other => panic!("unexpected response to a scan step: {other:?}"),
        };
        if rows.is_empty() {
            continue;
        }
        let (results, _) = handle.execute(deletions(&schema, &rows)?, Options::default()).await;
        // That someone else has deleted one meanwhile is a result, not a failure.
        if let Some(failure) = results.iter().find_map(Result::err) {
            return Err(failure.error.clone());
        }
    }
    Ok(())
}

fn deletions(schema: &Schema, rows: &Results) -> Result<Operations, Error> {
    let mut operations = Operations::default();
    for row in rows.iter() {
        let row = row.map_err(|failure| failure.error.clone())?;
        let result = ResultRef::parse(&mut Reader::new(row, "scanned row"))?;
        let values = result.before.map(|row| row.values()).into_iter().flatten().next();
        let Some(Ok(ValueRef::Binary(key))) = values else {
            return Err(Error::new(ErrorCode::Internal, "a scanned item has no key"));
        };
        Operation::new(OperationKind::Delete, schema, key.into_owned())?.encode(&mut operations.bytes);
        operations.count += 1;
    }
    Ok(operations)
}
