//! Takes range locks. See `docs/internals/locking.md`.
//!
//! Each worker grants its part of a range separately, so a request that waits would hold an arbitrary part of it. A scan
//! therefore locks its range only up to the first contended row, and waits for that row's key.

use twofold_cluster_client::scan::{self, Ranges};
use twofold_expr::error::{SqlError, codes};
use twofold_proto::{
    catalog::schema::Schema,
    error::Error,
    limits::REQUEST_OPERATIONS_MAX,
    message::WhenLocked,
    operation::{
        LockMode, Operation,
        filter::FilterBuilder,
        locking_scan::{Candidate, Contended, LockingProgram},
        metadata_lock::Intent,
    },
    row::index::EntryRange,
};
use twofold_sql_plan::operators::Scan;

use super::{
    Env, IndexScan,
    isolation::{ReadMode, is_dismissal},
    read::{KEYS_AT_ONCE, Path},
    transaction::lock_failed,
};

/// The rows that a scan waits for singly. It then queues for the rest of its range, so that writers cannot starve it.
pub(super) const ROW_WAITS_MAX: u32 = 8;
/// A scan with more ranges queues for them at once.
pub(super) const RANGES_MAX: usize = 32;

/// The range locks that a scan takes before it reads.
#[derive(Default)]
pub(super) struct RangeLocks {
    operations: Vec<Operation>,
    /// The same ranges, if contended rows can be found in them.
    ordered: Vec<Ranges>,
}

impl RangeLocks {
    pub fn of(path: &Path, scan: &Scan, env: &Env<'_>) -> RangeLocks {
        let (schema, lock) = (&scan.table.schema, env.range_lock(scan));
        if lock == LockMode::None {
            return RangeLocks::default();
        }
        let mut ordered: Vec<Ranges> = path.scans(schema).into_iter().flatten().collect();
        let operations = match path {
            Path::Ranges { .. } => {
                ordered.iter().flat_map(|ranges| operations(schema, Some(ranges), lock)).collect()
            }
            _ => operations(schema, None, lock),
        };
        if operations.len() > RANGES_MAX || scan.when_locked != WhenLocked::Wait || !env.has_locking_scans() {
            ordered.clear();
        }
        RangeLocks { operations, ordered }
    }

    pub async fn take(&self, scan: &Scan, env: &mut Env<'_>) -> Result<(), SqlError> {
        if self.ordered.is_empty() {
            return request(&self.operations, scan.when_locked, env).await;
        }
        match request(&self.operations, WhenLocked::Fail, env).await {
            Err(error) if error.code == codes::LOCK_NOWAIT => {}
            result => return result,
        }
        for ranges in &self.ordered {
            for range in &ranges.ranges {
                Box::pin(take_in_order(scan, ranges, range, env)).await?;
            }
        }
        Ok(())
    }
}

fn operations(schema: &Schema, ranges: Option<&Ranges>, lock: LockMode) -> Vec<Operation> {
    let mut locks = scan::locks(schema, ranges);
    locks.iter_mut().for_each(|operation| operation.lock = lock);
    locks
}

async fn request(locks: &[Operation], when_locked: WhenLocked, env: &mut Env<'_>) -> Result<(), SqlError> {
    for some in locks.chunks(KEYS_AT_ONCE.min(REQUEST_OPERATIONS_MAX)) {
        env.lock(some, when_locked).await.map_err(|failure| lock_failed(failure, when_locked))?;
    }
    Ok(())
}

/// Locks these ranges for a scan.
pub(super) async fn lock(scan: &Scan, ranges: &Ranges, env: &mut Env<'_>) -> Result<(), SqlError> {
    if ranges.ranges.iter().all(EntryRange::is_empty) {
        return Ok(());
    }
    request(&operations(&scan.table.schema, Some(ranges), env.range_lock(scan)), scan.when_locked, env).await
}

/// Locks one of these ranges, waiting for its uncommitted rows in the order of the index.
async fn take_in_order(
    scan: &Scan,
    of: &Ranges,
    range: &EntryRange,
    env: &mut Env<'_>,
) -> Result<(), SqlError> {
    let only = |range| Ranges { ranges: vec![range], ..*of };
    let (mut rest, mut awaited) = (range.clone(), None::<AwaitedRow>);
    for waits in 0.. {
        let pending = if waits < ROW_WAITS_MAX { first_pending(scan, only(rest), env).await? } else { None };
        let prefix =
            pending.as_ref().map_or_else(|| range.clone(), |(entry, _)| range.after(entry, !of.descending));
        lock(scan, &only(prefix), env).await?;
        if let Some(awaited) = awaited {
            awaited.release(scan, env).await?;
        }
        let Some((entry, key)) = pending else { break };
        awaited = AwaitedRow::lock(scan, key, env).await?;
        rest = range.rest(entry, of.descending);
    }
    Ok(())
}

/// The entry and the key of the first row that another transaction has written or locked exclusively.
async fn first_pending(
    scan: &Scan,
    ranges: Ranges,
    env: &mut Env<'_>,
) -> Result<Option<(Vec<u8>, Vec<u8>)>, SqlError> {
    let schema = scan.table.schema.clone();
    let program = LockingProgram {
        transaction: env.backend.transaction_handle().unwrap_or_default(),
        is_exclusive: false,
        includes_own: false,
        contended: Contended::AllVersions,
        indexed: &[],
        // No other row passes this filter.
        body: &scan::program(&[], FilterBuilder::new().absent(), None),
    }
    .to_bytes();
    let mut replies = env.backend.scan(IndexScan { schema, program, ranges: Some(ranges) });
    while let Some(results) = replies.next(1).await? {
        if let Some(result) = results.iter().next() {
            let Candidate { entry, key, .. } = Candidate::parse(result?).map_err(Error::from)?;
            return Ok(Some((entry.to_vec(), key.to_vec())));
        }
        env.pause().await?;
    }
    Ok(None)
}

/// The lock on a row that a scan has waited for. It keeps later waiters back until a range lock covers the row's place.
pub(super) struct AwaitedRow {
    pub key: Vec<u8>,
    mark: Option<u32>,
}

impl AwaitedRow {
    /// Returns `None` if the scan should look for the row again.
    pub async fn lock(scan: &Scan, key: Vec<u8>, env: &mut Env<'_>) -> Result<Option<AwaitedRow>, SqlError> {
        let (mark, mode) =
            (env.backend.next_request(), ReadMode { intent: Intent::Candidate, ..env.latest(scan) });
        match env.read_keys(&scan.table.schema, std::slice::from_ref(&key), &[], &mode).await {
            Err(error) if is_dismissal(&error) => Ok(None),
            locked => locked.map(|_| Some(AwaitedRow { key, mark })),
        }
    }

    /// Releases the key, unless the transaction had locked it before.
    pub async fn release(self, scan: &Scan, env: &mut Env<'_>) -> Result<(), SqlError> {
        env.release(&scan.table.schema, &[self.key], self.mark).await
    }
}
