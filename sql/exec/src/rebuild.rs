//! Copies a table into a shadow with another definition while it serves, and swaps the two. See `docs/internals/schema-changes.md`.

mod convert;
mod rows;

use std::{collections::BinaryHeap, fmt, rc::Rc, time::Duration};

use twofold_cluster_client::{
    request::{Answer, Isolation, Operations, Options, Request, Results},
    scan::Ranges,
};
use twofold_expr::{
    error::{SqlError, codes},
    expression::{Context, tree::Expr},
};
use twofold_proto::{
    Durability,
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    failure::Failure,
    ids::{Epoch, TableId},
    limits::TRANSACTION_BYTES_MAX,
    message::{CatalogChange, Outcome, Status, Swap, changes_program},
    operation::{
        Operation, OperationKind,
        result::{ResultCode, ResultRef},
    },
    row::index::EntryRange,
    wire::Reader,
};
use twofold_sql_bind::tree::Conversion;

use self::rows::{Converter, OldRow};
use super::{
    IndexScan, Pending, Replies, Snapshot,
    transaction::{head, refused},
};

/// The rows, and their bytes, at which writes to the shadow are sent.
const WRITE_ROWS: usize = 1024;
const WRITE_BYTES: usize = TRANSACTION_BYTES_MAX / 4;
/// Changed rows that are read together. With large values, it is a 32nd of that.
const READ_ROWS: usize = 256;
/// Catch-up passes without the lock. If writers are faster than the copy, they then wait for the rest.
const PASSES_MAX: u32 = 8;
/// How long writes to the shadow are tried. Giving up costs the whole copy.
const WRITE_DEADLINE: Duration = Duration::from_secs(30);

/// A snapshot and its epoch.
pub type DatedSnapshot = (Rc<dyn Snapshot>, Epoch);

/// What a rebuild needs from its surroundings. The runner implements it.
pub trait RebuildHost {
    /// Sends a request to the cluster. The client knows a catalog change by the time that it is answered.
    fn submit(&mut self, request: Request) -> Pending<'_, Answer>;

    /// Opens an exact snapshot of a table.
    fn snapshot(&mut self, table: TableId) -> Pending<'_, Result<DatedSnapshot, Failure>>;

    /// Begins a transaction that locks a table for writing, and waits for the lock.
    fn lock<'a>(&'a mut self, table: &'a Schema) -> Pending<'a, Result<(), SqlError>>;

    /// Commits that transaction, which fails if the lock was ever lost.
    fn unlock(&mut self) -> Pending<'_, Result<(), SqlError>>;

    /// Moves the shadow's AUTO_INCREMENT counter past `largest_id` and past the old table's counter.
    fn carry_counter(&mut self, largest_id: u64) -> Pending<'_, Result<(), SqlError>>;

    /// The value of the statement's AUTO_INCREMENT option, from which a column that starts to count is filled.
    fn first_id(&self) -> u64 {
        1
    }

    /// Publishes the progress, keeps the lock alive and lets other sessions run. Fails if the statement was killed.
    fn pause(&mut self, progress: Progress) -> Pending<'_, Result<(), SqlError>>;
}

/// The state of a rebuild, as SHOW PROCESSLIST has it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    /// So many rows have been copied.
    Copying(usize),
    /// Rows that have changed during the copy are being copied again.
    CatchingUp,
    /// Open transactions still have writes in the table.
    Locking,
    /// The copy is complete.
    Swapping,
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Progress::Copying(rows) => write!(f, "copy to tmp table: {rows} rows"),
            Progress::CatchingUp => f.write_str("applying concurrent changes"),
            Progress::Locking => f.write_str("Waiting for table level lock"),
            Progress::Swapping => f.write_str("rename result table"),
        }
    }
}

/// A rebuild whose shadow table exists and is empty.
#[derive(Clone, Debug)]
pub struct Rebuild {
    /// The table, its shadow and the conversion of their rows.
    pub conversion: Conversion,
    /// The change that completes the rebuild.
    pub swap: Swap,
    /// Whether writers wait throughout, even if the rebuild could run beside them.
    pub blocks_writes: bool,
    /// The most changed rows that are left for the last pass, during which writers wait, unless passes do not get there.
    pub last_pass_rows: usize,
    /// The time for CURRENT_TIMESTAMP defaults, in microseconds since 1970.
    pub now: i64,
}

/// The error for rows that would have no partition.
pub fn uncovered_rows() -> SqlError {
    SqlError::new(codes::NO_PARTITION_FOR_VALUE, "Table has no partition for some existing values")
}

impl Rebuild {
    /// Runs the rebuild, and returns the number of rows in the first copy. Each new row must satisfy `coverage`, the condition of
    /// the table's logical partitions.
    ///
    /// # Errors
    /// If a row cannot be converted, or the cluster fails. The caller then releases the lock and drops the shadow. The old
    /// table is intact unless the error says that the outcome is unknown.
    pub async fn run_checking(
        &self,
        coverage: Option<&Expr>,
        context: &Context<'_>,
        host: &mut dyn RebuildHost,
    ) -> Result<usize, SqlError> {
        let (conversion, old) = (&self.conversion, &self.conversion.old.schema);
        let mut converter = Converter::new(conversion, context, self.now, host.first_id());
        converter.coverage = coverage;
        let is_online = !self.blocks_writes && converter.is_repeatable();
        let mut copier = Copier { converter, host, pending: Vec::new(), pending_bytes: 0 };
        if !is_online {
            copier.lock().await?;
        }
        let mut copied = copier.host.snapshot(old.id).await?;
        let rows = copier.copy(&*copied.0).await?;
        if is_online {
            let mut changed = rows;
            for _ in 0..PASSES_MAX {
                if changed <= self.last_pass_rows {
                    break;
                }
                changed = copier.catch_up(&mut copied).await?;
            }
            copier.lock().await?;
            copier.catch_up(&mut copied).await?;
        }
        drop(copied);

        let Copier { converter, host, .. } = copier;
        host.pause(Progress::Swapping).await?;
        host.carry_counter(converter.largest_id).await?;
        // A system restart rolls rows back, but not the catalog.
        let (_, written) = host.snapshot(old.id).await?;
        match host.submit(Request::AwaitDurable(written)).await {
            Answer::Status(Status::Decided(Outcome::Committed(_))) => {}
            Answer::Failed(failure) => return Err(failure.into()),
            _ => {
                return Err(
                    Error::new(ErrorCode::Timeout, "the rebuilt table did not reach the disks").into()
                );
            }
        }
        // The lock can be lost at any time. Once the table is closed, the commit proves that nothing has changed.
        change(host, CatalogChange::CloseTable { table: old.id, shadow: self.swap.shadow }).await?;
        host.unlock().await?;
        change(host, CatalogChange::SwapTable(Box::new(self.swap.clone()))).await?;
        Ok(rows)
    }
}

async fn change(host: &mut dyn RebuildHost, change: CatalogChange) -> Result<(), Failure> {
    match host.submit(Request::Change(change.into())).await {
        Answer::Catalog(_) => Ok(()),
        other => Err(unexpected(other)),
    }
}

fn unexpected(answer: Answer) -> Failure {
    match answer {
        Answer::Failed(failure) => failure,
        other => Error::new(ErrorCode::Internal, format!("unexpected response: {other:?}")).into(),
    }
}

/// The error for a write to the shadow whose outcome is unknown. The statement's own outcome is known: it has failed.
fn outcome_unknown(write: &Failure) -> SqlError {
    Error::new(ErrorCode::Timeout, write.error.text.clone()).into()
}

/// A scan of all rows in the order in which InnoDB stores them; `None` if no index has that order.
fn clustered_order(table: &Schema) -> Option<Ranges> {
    let mut indexes = table.indexes.iter().filter(|index| index.is_public());
    // Without a primary key, the first unique key of NOT NULL columns takes its place.
    let is_required = |&column: &u16| !table.columns[usize::from(column)].nullable;
    let stand_in = indexes
        .clone()
        .find(|index| table.is_keyless() && index.is_unique() && index.columns.iter().all(is_required));
    let index = stand_in.or_else(|| indexes.find(|index| index.columns.is_empty()))?;
    let columns = table.key_columns(index);
    let descending = (0..columns.len()).all(|position| index.part(position).descending);
    Some(Ranges { index: index.id, ranges: vec![EntryRange::default()], descending, partition: None })
}

struct Copier<'a> {
    converter: Converter<'a>,
    host: &'a mut dyn RebuildHost,
    /// Writes to the shadow that have not been sent, and their size.
    pending: Vec<Operation>,
    pending_bytes: usize,
}

impl Copier<'_> {
    async fn lock(&mut self) -> Result<(), SqlError> {
        self.host.pause(Progress::Locking).await?;
        self.host.lock(&self.converter.conversion.old.schema).await
    }

    fn scan(
        &self,
        snapshot: &dyn Snapshot,
        program: Vec<u8>,
        ranges: Option<Ranges>,
    ) -> Box<dyn Replies<Results>> {
        snapshot.scan(IndexScan { schema: self.converter.conversion.old.schema.clone(), program, ranges })
    }

    /// Copies all rows of a snapshot, and returns their number.
    async fn copy(&mut self, snapshot: &dyn Snapshot) -> Result<usize, SqlError> {
        let ranges =
            clustered_order(&self.converter.conversion.old.schema).filter(|_| self.converter.needs_order());
        if ranges.is_none() && !self.converter.is_repeatable() {
            return self.copy_in_key_order(snapshot).await;
        }
        let mut replies = self.scan(snapshot, self.converter.program(), ranges);
        while let Some(results) = replies.next(0).await? {
            for result in results.iter() {
                let Some(row) = OldRow::parse(result?)? else { continue };
                let insert = self.converter.insert(&row)?;
                self.queue(insert).await?;
            }
            self.host.pause(Progress::Copying(self.converter.rows)).await?;
        }
        self.flush().await?;
        Ok(self.converter.rows)
    }

    /// Like [`Copier::copy`], for a table without an ordered primary index. Each scan finds as many of the next keys as fit in memory.
    async fn copy_in_key_order(&mut self, snapshot: &dyn Snapshot) -> Result<usize, SqlError> {
        let mut last = None;
        loop {
            let (mut keys, mut memory, mut is_full) =
                (BinaryHeap::new(), self.converter.context.keep(), false);
            let mut replies = self.scan(snapshot, self.converter.key_program(), None);
            while let Some(results) = replies.next(0).await? {
                for result in results.iter() {
                    let Some(row) = OldRow::parse(result?)? else { continue };
                    let key = self.converter.key(&row)?;
                    if last.as_ref().is_some_and(|last| key <= *last) {
                        continue;
                    }
                    is_full = is_full
                        || !memory.more_to_spare(key.len() + size_of_val(&key)) && keys.len() >= WRITE_ROWS;
                    keys.push(key);
                    if is_full {
                        keys.pop();
                    }
                }
                self.host.pause(Progress::Copying(self.converter.rows)).await?;
            }
            let mut keys = keys.into_sorted_vec();
            for keys in keys.chunks(self.rows_per_read()) {
                for row in self.read(snapshot, keys).await? {
                    let insert = self.converter.insert(&row)?;
                    self.queue(insert).await?;
                }
                self.host.pause(Progress::Copying(self.converter.rows)).await?;
            }
            if !is_full {
                self.flush().await?;
                return Ok(self.converter.rows);
            }
            last = keys.pop();
        }
    }

    fn rows_per_read(&self) -> usize {
        if self.converter.conversion.old.schema.owns_parts() { READ_ROWS / 32 } else { READ_ROWS }
    }

    /// Brings the shadow from the snapshot that it has `copied` to a new one. Returns the number of changed rows.
    ///
    /// All deletes precede all inserts, so the shadow reports a duplicate only if the new snapshot has one.
    async fn catch_up(&mut self, copied: &mut DatedSnapshot) -> Result<usize, SqlError> {
        let schema = &self.converter.conversion.old.schema;
        let next = self.host.snapshot(schema.id).await?;
        let (mut keys, mut memory) = (Vec::new(), self.converter.context.keep());
        let mut replies = self.scan(&*copied.0, changes_program(next.1), None);
        while let Some(results) = replies.next(0).await? {
            for result in results.iter() {
                let head = ResultRef::parse(&mut Reader::new(result?, "key")).map_err(Error::from)?.head;
                let key = head.key.unwrap_or_default().to_vec();
                memory.more(key.len() + size_of_val(&key))?;
                keys.push(key);
            }
            self.host.pause(Progress::CatchingUp).await?;
        }
        for (snapshot, inserts) in [(&copied.0, false), (&next.0, true)] {
            for keys in keys.chunks(self.rows_per_read()) {
                for row in self.read(&**snapshot, keys).await? {
                    let write =
                        if inserts { self.converter.insert(&row) } else { self.converter.delete(&row) };
                    self.queue(write?).await?;
                }
                self.host.pause(Progress::CatchingUp).await?;
            }
            self.flush().await?;
        }
        *copied = next;
        Ok(keys.len())
    }

    /// The rows that a snapshot has for these keys.
    async fn read(&self, snapshot: &dyn Snapshot, keys: &[Vec<u8>]) -> Result<Vec<OldRow>, SqlError> {
        let reads = keys.iter().map(|key| self.converter.read(key)).collect::<Result<Vec<_>, _>>()?;
        let (results, mut rows) = (snapshot.read(&reads).await, Vec::new());
        for (read, result) in reads.chunks(1).zip(results.iter()) {
            rows.extend(match result {
                // The large values of several rows can exceed the size of a reply.
                Err(failure) if failure.error.code == ErrorCode::TooLarge => {
                    OldRow::parse(snapshot.read(read).await.get(0)?)?
                }
                result => OldRow::parse(result?)?,
            });
        }
        Ok(rows)
    }

    async fn queue(&mut self, write: Operation) -> Result<(), SqlError> {
        let bytes = write.key.len() + write.body_bytes();
        if self.pending.len() == WRITE_ROWS || self.pending_bytes + bytes > WRITE_BYTES {
            self.flush().await?;
        }
        self.pending.push(write);
        self.pending_bytes += bytes;
        Ok(())
    }

    /// Sends writes to the shadow. With a unique index each insert is a distributed transaction, so they share one.
    async fn send(&mut self, writes: &[Operation]) -> Result<Results, SqlError> {
        // The swap waits for the disks once.
        let options = Options {
            durability: Some(Durability::Memory),
            deadline: Some(WRITE_DEADLINE),
            ..Options::default()
        };
        let is_insert = |write: &Operation| write.kind == OperationKind::Insert;
        if self.converter.conversion.new.schema.has_unique() && writes.iter().all(is_insert) {
            let (operations, isolation) = (Operations::encode(writes), Isolation::ReadCommitted);
            match self.host.submit(Request::Transaction { operations, isolation, options }).await {
                Answer::Statement { results, .. } => return Ok(results),
                Answer::Failed(failure) if failure.error.code == ErrorCode::OutcomePending => {
                    return Err(outcome_unknown(&failure));
                }
                // Independent writes find the first row that fails.
                Answer::Failed(_) => {}
                other => return Err(unexpected(other).into()),
            }
        }
        match self.host.submit(Request::Independent { operations: Operations::encode(writes), options }).await
        {
            Answer::Operations(results) => Ok(results),
            other => Err(unexpected(other).into()),
        }
    }

    async fn flush(&mut self) -> Result<(), SqlError> {
        let writes = std::mem::take(&mut self.pending);
        self.pending_bytes = 0;
        if writes.is_empty() {
            return Ok(());
        }
        let results = self.send(&writes).await?;
        let table = &self.converter.conversion.new;
        for (write, result) in writes.iter().zip(results.iter()) {
            let code = match result {
                Err(failure) if failure.error.code == ErrorCode::DuplicateKey => ResultCode::AlreadyExists,
                Err(failure) if failure.error.code == ErrorCode::OutcomePending => {
                    return Err(outcome_unknown(failure));
                }
                result => head(result?)?.0,
            };
            // A copy is missing if it has expired.
            if !matches!(code, ResultCode::Ok | ResultCode::NotFound) {
                return Err(refused(table, write, code));
            }
        }
        Ok(())
    }
}
