//! A connection's transaction.

use std::{
    cell::OnceCell,
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

use twofold_cluster_client::request::{
    Answer, Begin, End, Isolation, Operations, Request, Results, Statement,
};
use twofold_expr::{
    error::{SqlError, codes},
    program::routine::{Ending, Outcome},
};
use twofold_proto::{
    Durability,
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    failure::{Failure, TransactionToken},
    ids::{Epoch, TableId, ViewNumber},
    message::{Optimistic, TransactionState},
    operation::{
        LockMode, Operation,
        metadata_lock::{Binding, MetadataRequest},
        range_write::{self, RangeResult},
        routine::RoutineResult,
    },
    placement::KeyHash,
    time::Time,
};
use twofold_sql_exec::{Locked, LockedRows, Position, Refused, Written};
use twofold_sql_syntax::ast;

use super::{
    metadata_locks::{Encoder, WantedTable},
    snapshot::OpenSnapshot,
};
use crate::handle::{Early, Handle, Name};

/// How often the cluster is told that a transaction is in use.
const STAY_EVERY: Duration = Duration::from_millis(100);
/// Savepoints of a transaction.
const SAVEPOINTS_MAX: usize = 256;

/// The state of a transaction at a savepoint.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Savepoint {
    pub(super) position: Position,
    /// How many tables its statements had named.
    named: usize,
    /// Whether it had neither used a table nor opened a snapshot.
    is_first: bool,
}

/// A hold request that its query has not waited for.
pub(super) struct EarlyHold {
    pub request: Early,
    tables: Vec<TableId>,
    /// Whether it is the transaction's first request.
    begins: bool,
    /// Set once the transaction has taken the answer.
    outcome: OnceCell<Result<(), Failure>>,
}

/// An open transaction. To drop it rolls it back.
#[derive(Debug)]
pub(crate) struct Open {
    name: Option<Name>,
    begin: Option<Begin>,
    /// The next statement's.
    number: u32,
    /// How the data nodes treat its reads.
    pub(super) isolation: Isolation,
    /// Its level in SQL, which AND CHAIN passes on.
    pub(super) level: ast::Isolation,
    /// Whether its queries read one snapshot.
    pub(super) reads_snapshot: bool,
    /// That snapshot, once it is open.
    pub(super) snapshot: Option<Rc<OpenSnapshot>>,
    pub(super) read_only: bool,
    /// Their names and positions, in their order.
    pub(super) savepoints: Vec<(String, Savepoint)>,
    pub(super) written: Written,
    locked: LockedRows,
    /// The tables whose schema changes wait for it.
    held: Vec<TableId>,
    /// While this is set, its requests wait for that answer, and fail with it.
    early_hold: Weak<EarlyHold>,
    /// The tables that its statements have named.
    named: Vec<Arc<Schema>>,
    /// Whether it began WITH CONSISTENT SNAPSHOT, even at a level that ignores this.
    pub(super) began_eagerly: bool,
    /// Whether the data nodes have done more for it than to hold tables.
    has_work: bool,
    /// The catalog when its snapshot was opened.
    pub(super) snapshot_catalog: Option<Arc<twofold_cluster_client::tables::Tables>>,
    /// The latest system restart before its first scan of the latest rows.
    pub(super) scan_restart: Option<std::num::NonZeroU16>,
    /// When its last statement was answered.
    heard: Time,
    /// When its last statement was sent, and the client's membership view then. See [`Open::may_have_lost_locks`].
    sent: (Time, ViewNumber),
    /// When its commit is answered.
    pub durability: Option<Durability>,
    pub deadline: Option<Time>,
    pub receipt: Receipt,
    /// Whether it consists of one statement without stored programs, and whether its last request was to commit.
    pub(super) is_statement: bool,
    is_committing: bool,
}

/// What the latest answer has said about a transaction; see [`Answer::Statement`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Receipt {
    pub epoch: Epoch,
    pub token: Option<TransactionToken>,
    pub timestamp: u64,
}

/// What clients are told when their transaction is gone. By some errors they would try the statement alone again, and go on without all that
/// came before it.
fn ended(failure: Failure) -> Failure {
    use ErrorCode::*;
    let error = match failure.error.code {
        Timeout | LockWaitTimeout | NotServing | Overloaded | TooMany | NoLeader => {
            Error::new(TransactionFailed, failure.error.to_string())
        }
        _ => failure.error,
    };
    Failure { error, ..failure }
}

/// Like [`ended`], for a request after the transaction's first. The cluster client repeats the first until its partitions are
/// served, but a later one fails at once if it meets a handover.
fn ended_midway(failure: Failure) -> Failure {
    match failure.error.code {
        ErrorCode::NotServing => {
            Failure { error: Error::new(ErrorCode::PrimaryChanged, failure.error.text), ..failure }
        }
        _ => ended(failure),
    }
}

/// Whether an operation that has failed had passed the gates of its table.
fn has_used_table(operation: &Operation, failure: &Failure) -> bool {
    use ErrorCode::*;
    match failure.error.code {
        NoSuchRow | ConditionFalse | BadValue | DuplicateKey | DuplicateEntry | NoParentRow
        | RowIsReferenced => true,
        LockWaitTimeout => !MetadataRequest::is_hold(operation),
        _ => false,
    }
}

impl Open {
    /// Begins one; the cluster hears of it with the first statement. Each has to be answered by `deadline`.
    pub(super) fn new(
        handle: &Handle,
        isolation: Isolation,
        read_only: bool,
        durability: Option<Durability>,
        deadline: Option<Time>,
    ) -> Open {
        Open {
            name: Some(handle.new_transaction()),
            begin: Some(Begin { isolation, timestamp: None }),
            number: 1,
            isolation,
            level: match isolation {
                Isolation::ReadCommitted => ast::Isolation::ReadCommitted,
                Isolation::Serializable => ast::Isolation::Serializable,
            },
            reads_snapshot: false,
            snapshot: None,
            read_only,
            savepoints: Vec::new(),
            written: Written::default(),
            locked: LockedRows::default(),
            held: Vec::new(),
            early_hold: Weak::new(),
            named: Vec::new(),
            began_eagerly: false,
            has_work: false,
            snapshot_catalog: None,
            scan_restart: None,
            heard: handle.now(),
            sent: (handle.now(), handle.view_number()),
            durability,
            deadline,
            is_statement: false,
            is_committing: false,
            receipt: Receipt::default(),
        }
    }

    /// Begins one that only takes locks on tables.
    pub(crate) fn for_locks(handle: &Handle, deadline: Option<Time>) -> Open {
        Open::new(handle, Isolation::ReadCommitted, true, Some(Durability::Memory), deadline)
    }

    /// Makes a new transaction the victim of any deadlock that it is part of.
    pub fn yielding(self) -> Open {
        self.with_timestamp(Some(Begin::YIELDING))
    }

    /// Gives a new transaction the age of an earlier one.
    pub(super) fn with_timestamp(mut self, timestamp: Option<u64>) -> Open {
        self.begin = self.begin.map(|begin| Begin { timestamp, ..begin });
        self
    }

    /// Whether it is over.
    pub fn has_ended(&self) -> bool {
        self.name.is_none()
    }

    /// Its name in the thread's client, until it ends.
    pub fn handle(&self) -> Option<u64> {
        self.name.as_ref().map(Name::handle)
    }

    /// The position behind all statements so far.
    pub fn position(&self) -> Position {
        self.locked.position(self.number)
    }

    /// The rows that it has locked, until it ends.
    pub(super) fn locked(&mut self) -> Option<Locked<'_>> {
        self.name.as_ref()?;
        Some(Locked { rows: &mut self.locked, written: &mut self.written, request: self.number })
    }

    /// Runs operations as one statement.
    pub async fn run(
        &mut self,
        handle: &Handle,
        operations: &[Operation],
        end: End,
    ) -> Result<Results, Failure> {
        self.run_bound(handle, operations, end, Encoder::default()).await
    }

    /// Like [`Open::run`], for the operations of a SQL statement.
    pub(super) async fn run_bound(
        &mut self,
        handle: &Handle,
        operations: &[Operation],
        end: End,
        encoder: Encoder<'_>,
    ) -> Result<Results, Failure> {
        if self.locked.must_flush_before(operations) {
            Box::pin(self.carry(handle, &[], End::Stay, encoder)).await?;
        }
        loop {
            let had_tables = !self.held.is_empty();
            match self.carry(handle, operations, end, encoder).await {
                Err(failure) if had_tables && self.survives(handle, &failure) => {}
                result => return result,
            }
        }
    }

    /// Whether it has done nothing yet, and has no deadline, like a blind transaction.
    pub(super) fn can_commit_blind(&self) -> bool {
        self.begin.is_some() && self.scan_restart.is_none() && self.deadline.is_none()
    }

    /// Ends it without a request, because the data nodes do not have it.
    pub(super) fn forget(&mut self) {
        if let Some(name) = self.name.take() {
            name.ended();
        }
    }

    /// Whether its next request must carry deferred updates, which routines and lookups cannot.
    pub(super) fn has_deferred_updates(&self) -> bool {
        self.locked.has_unsent()
    }

    /// See [`Transactions::lock_by_entry`](super::Transactions::lock_by_entry).
    pub(super) async fn lock_by_entry(
        &mut self,
        handle: &Handle,
        (entry, row): (&Operation, &Operation),
        binding: Binding,
        encoder: Encoder<'_>,
    ) -> Result<Results, Failure> {
        loop {
            let (had_tables, had_work) = (!self.held.is_empty(), std::mem::replace(&mut self.has_work, true));
            let reads = encoder.encode_lookups((std::slice::from_ref(entry), row), binding, None, &self.held);
            let answer = self.send(handle, reads, End::Stay, None).await;
            let holds_table = match &answer {
                Ok(results) => binding.waits_to_read || !results.get(1).is_ok_and(<[u8]>::is_empty),
                Err(failure) if self.has_ended() => {
                    self.has_work = had_work;
                    if had_tables && self.survives(handle, failure) {
                        continue;
                    }
                    false
                }
                Err(failure) => match failure.operation {
                    Some(0) => binding.waits_to_read && has_used_table(entry, failure),
                    Some(_) => binding.waits_to_read || has_used_table(row, failure),
                    None => false,
                },
            };
            if holds_table && !self.held.contains(&row.table) {
                self.held.push(row.table);
            }
            return answer;
        }
    }

    /// Whether a routine can be its next request.
    pub(super) fn can_call_routine(&self) -> bool {
        !self.has_ended() && !self.read_only && !self.has_deferred_updates()
    }

    /// See [`Transactions::call_routine`](super::Transactions::call_routine).
    pub(super) async fn call_routine(
        &mut self,
        handle: &Handle,
        request: Operation,
        encoder: Encoder<'_>,
    ) -> Result<Option<Outcome>, Failure> {
        let (first, had_work) = (self.number, std::mem::replace(&mut self.has_work, true));
        let encoded = encoder.encode([&request].into_iter(), &self.held);
        let results = match self.send(handle, encoded, End::Stay, None).await {
            Ok(results) => results,
            Err(failure) => {
                self.has_work = had_work;
                // The first statement would run again after these, once it has its tables or has been bound again.
                let is_repeated = matches!(
                    failure.error.code,
                    ErrorCode::TableChanged | ErrorCode::StaleSchema | ErrorCode::NoSuchTable
                );
                let is_open = !self.has_ended()
                    || is_repeated && self.restart_if_ended(handle)
                    || !self.held.is_empty() && self.survives(handle, &failure);
                return if is_open { Ok(None) } else { Err(failure) };
            }
        };
        let parsed = results.get(0).map_err(|failure| failure.error.clone()).and_then(|result| {
            let result = RoutineResult::parse(result)?;
            Ok((result, Outcome::decode(result.outcome)?))
        });
        let (result, mut outcome) = parsed.map_err(|error| {
            // Dropping its name rolls it back.
            self.name = None;
            Error::new(
                ErrorCode::TransactionFailed,
                format!("the result of a procedure's statements was lost: {error}"),
            )
        })?;
        // A statement that runs again keeps its number, and so can release the locks of its first attempt.
        let is_finished = matches!(outcome.ending, Ending::NoRow | Ending::LockTimeout(_));
        self.number = first.saturating_add(outcome.tally.row_statements()).saturating_add(is_finished.into());
        self.held = std::mem::take(&mut outcome.held);
        self.locked.note_remote_writes(outcome.tally.bytes_written as usize, result.count.into());
        self.written.record_routine(first, result);
        Ok(Some(outcome))
    }

    /// The tables that it holds.
    pub(super) fn held(&self) -> &[TableId] {
        &self.held
    }

    /// Records the tables that a statement names. A schema change that has no lock can give a name to another table before the data
    /// nodes have rolled back the holders of the first. The transaction then ends here.
    pub(super) fn check_names(&mut self, tables: &[Arc<Schema>]) -> Result<(), Error> {
        for table in tables {
            if self.named.iter().any(|known| known.id == table.id && known.name == table.name) {
                continue;
            }
            if self.named.iter().any(|known| known.name == table.name && self.held.contains(&known.id)) {
                self.name = None;
                let text = format!("table `{}`, which the transaction uses, was replaced", table.name);
                return Err(Error::new(ErrorCode::StaleSchema, text));
            }
            self.named.push(table.clone());
        }
        Ok(())
    }

    /// Begins again if the data nodes have ended it before it did anything but hold tables. Returns whether it is open.
    pub(super) fn restart_if_ended(&mut self, handle: &Handle) -> bool {
        if self.has_ended() && !self.has_work && self.check_scans(handle).is_ok() {
            self.name = Some(handle.new_transaction());
            self.begin = Some(Begin { isolation: self.isolation, timestamp: None });
            self.held.clear();
        }
        !self.has_ended()
    }

    /// Ends the transaction if a system restart may have undone commits that its scans have seen. The data nodes cannot do that,
    /// because a scan leaves no state there.
    fn check_scans(&mut self, handle: &Handle) -> Result<(), Error> {
        if self.scan_restart.is_none_or(|restart| restart.get() == handle.system_restart()) {
            return Ok(());
        }
        self.name = None;
        Err(Error::new(
            ErrorCode::PrimaryChanged,
            "the cluster has restarted since the transaction scanned a table",
        ))
    }

    /// A transaction that has only read its snapshot outlives a failover or a long pause, without its tables.
    fn survives(&mut self, handle: &Handle, failure: &Failure) -> bool {
        use ErrorCode::{NoSuchTransaction, PrimaryChanged, StaleSchema, TransactionFailed};
        self.has_ended()
            && matches!(
                failure.error.code,
                NoSuchTransaction | PrimaryChanged | StaleSchema | TransactionFailed
            )
            && self.restart_if_ended(handle)
    }

    /// Sends the deferred updates, followed by these operations.
    async fn carry(
        &mut self,
        handle: &Handle,
        operations: &[Operation],
        end: End,
        encoder: Encoder<'_>,
    ) -> Result<Results, Failure> {
        let (number, had_work) = (self.number, self.has_work);
        let encoded = encoder.encode(self.locked.start(operations).iter().chain(operations), &self.held);
        // This must stay set if the caller stops waiting for the answer.
        self.has_work = had_work || !operations.iter().all(MetadataRequest::is_hold);
        let answer = self.send(handle, encoded, end, None).await;
        if answer.is_err() && self.has_ended() {
            self.has_work = had_work;
        }
        let results = self.locked.finish(number, answer).map_err(|refused| match refused {
            Refused::Request(failure) => {
                let failed = failure.operation.and_then(|at| operations.get(usize::from(at)));
                if let Some(operation) = failed.filter(|operation| has_used_table(operation, &failure)) {
                    self.note_held(operation, encoder);
                }
                failure
            }
            Refused::Deferred(failure) => {
                // Dropping its name rolls it back.
                self.name = None;
                failure
            }
        })?;
        match operations {
            _ if end != End::Stay => {}
            [request] if range_write::is_request(request) => {
                self.note_range_write(number, request, &results, encoder)
            }
            _ => {
                self.written.record(number, operations, &results);
                operations.iter().for_each(|operation| self.note_held(operation, encoder));
            }
        }
        Ok(results)
    }

    /// Records the rows that a range write has changed. If its result is unreadable, its statement fails and is undone.
    fn note_range_write(
        &mut self,
        number: u32,
        request: &Operation,
        results: &Results,
        encoder: Encoder<'_>,
    ) {
        let Some((bytes, Ok(result))) = results.get(0).ok().map(|bytes| (bytes, RangeResult::parse(bytes)))
        else {
            return;
        };
        if !result.is_declined && result.found > 0 {
            self.locked.note_remote_writes(0, result.found as usize);
            self.written.record_range_write(number, request.table, &result, bytes);
            self.note_held(request, encoder);
        }
    }

    /// Records that the transaction holds the table of an operation that has run, if it does.
    fn note_held(&mut self, operation: &Operation, encoder: Encoder<'_>) {
        let is_locking = operation.lock != LockMode::None || self.isolation == Isolation::Serializable;
        if is_locking
            && encoder.binding.is_some()
            && !MetadataRequest::is_for_change(operation)
            && !self.held.contains(&operation.table)
        {
            self.held.push(operation.table);
        }
    }

    /// Undoes all statements from this position on.
    pub async fn undo(&mut self, handle: &Handle, from: Position) -> Result<(), Failure> {
        self.locked.undo(from, &mut self.written);
        if from.request >= self.number || !self.has_work {
            return Ok(());
        }
        self.send(handle, Operations::default(), End::Stay, Some(from.request)).await.map(drop)
    }

    /// After a rollback to a savepoint, releases what InnoDB releases: everything if the savepoint precedes all use of tables, and
    /// otherwise the later tables, if no rows are locked. mysqldump relies on that to free each table that it has dumped.
    pub(super) async fn release_after(
        &mut self,
        handle: &Handle,
        savepoint: Savepoint,
        encoder: Encoder<'_>,
    ) {
        if self.has_work && !savepoint.is_first || self.named.len() == savepoint.named {
            return;
        }
        if savepoint.is_first {
            if self.has_work {
                // If this fails, the transaction has ended all the same.
                _ = self.send(handle, Operations::default(), End::Rollback, None).await;
            }
            (self.snapshot, self.written, self.locked, self.has_work) = Default::default();
        }
        self.named.truncate(savepoint.named);
        // The old transaction keeps the earlier tables until the new one holds them.
        let (held, _old) = (std::mem::take(&mut self.held), self.name.take());
        self.restart_if_ended(handle);
        let kept = self.named.iter().filter(|table| held.contains(&table.id));
        let holds: Vec<_> = kept.map(|table| self.hold_request(table.id, table.version, false)).collect();
        if !holds.is_empty() {
            self.held.extend(holds.iter().map(|hold| hold.table));
            if self.run_bound(handle, &holds, End::Stay, encoder).await.is_err() {
                self.restart_if_ended(handle);
                self.held.clear();
            }
        }
    }

    /// The request that makes it hold a table.
    pub(super) fn hold_request(&self, table: TableId, schema_version: u32, writes: bool) -> Operation {
        // One partition per transaction adds at most one participant to its commit.
        let hash = KeyHash::of(&self.handle().unwrap_or_default().to_le_bytes());
        MetadataRequest::Hold { writes }.operation(table, schema_version, hash)
    }

    /// Sends the hold request of a query that begins after this moment, and does not wait for the answer.
    pub(super) async fn hold_early(
        &mut self,
        handle: &Handle,
        tables: &[WantedTable],
        (binding, moment): (Binding, Optimistic),
    ) -> Option<Rc<EarlyHold>> {
        let mut holds = Operations { count: tables.len() as u16, bytes: Vec::new() };
        for &(table, version, _) in tables {
            binding.encode_in(Some(moment), &self.hold_request(table, version, false), &mut holds.bytes);
        }
        let begins = self.begin.is_some();
        let request = handle.send_early(self.request(handle, holds, End::Stay, None).ok()?).await;
        let tables = tables.iter().map(|(table, ..)| *table).collect();
        let hold = Rc::new(EarlyHold { request, tables, begins, outcome: OnceCell::new() });
        (self.early_hold, self.heard) = (Rc::downgrade(&hold), handle.now());
        Some(hold)
    }

    /// Waits for the answer to an early hold.
    async fn await_hold(&mut self, handle: &Handle, hold: &EarlyHold) -> Result<(), Failure> {
        let answer = hold.request.answer().await;
        let take = || {
            self.receive(handle, answer.clone(), hold.begins)?;
            self.held.extend(&hold.tables);
            Ok(())
        };
        hold.outcome.get_or_init(take).clone()
    }

    /// Lets its requests pass again after a query with an early hold. Fails if that hold has found the transaction ended.
    pub(super) async fn end_early_hold(&mut self, handle: &Handle) -> Result<(), Failure> {
        let Some(hold) = std::mem::take(&mut self.early_hold).upgrade() else { return Ok(()) };
        match self.await_hold(handle, &hold).await {
            Err(failure)
                if self.has_ended() && (self.held.is_empty() || !self.survives(handle, &failure)) =>
            {
                Err(failure)
            }
            _ => Ok(()),
        }
    }

    /// Keeps it from being taken for idle while it is in use without a statement of its own: scans are none.
    pub async fn stay(&mut self, handle: &Handle) -> Result<(), Failure> {
        if self.has_ended() || self.is_fresh(handle) { Ok(()) } else { self.renew(handle).await }
    }

    /// Whether it is open, and [`Open::stay`] has nothing to do.
    pub(super) fn is_fresh(&self, handle: &Handle) -> bool {
        !self.has_ended() && (self.begin.is_some() || handle.elapsed(self.heard) < STAY_EVERY)
    }

    /// Whether it may have written rows of a table, or has copies of some.
    pub(super) fn has_used_rows_of(&self, table: TableId) -> bool {
        self.written.may_include(table, None) || self.locked.has_table(table)
    }

    /// Whether it may have lost its locks or its uncommitted rows before the scans so far ended. Scans do not notice that, so the
    /// caller must then [renew](Open::renew) it.
    ///
    /// A worker announces a view before its replies. A transaction that a change of primary has ended therefore shows as a newer
    /// view, and one that was idle as elapsed time.
    pub fn may_have_lost_locks(&self, handle: &Handle) -> bool {
        let (time, view) = self.sent;
        let is_recent = || view == handle.view_number() && handle.elapsed(time) < STAY_EVERY;
        self.has_work && self.begin.is_none() && !self.has_ended() && !is_recent()
    }

    /// Restarts its idle time, and fails if it has ended.
    pub async fn renew(&mut self, handle: &Handle) -> Result<(), Failure> {
        match self.send(handle, Operations::default(), End::Stay, None).await {
            Err(failure) if !self.survives(handle, &failure) => Err(failure),
            _ => Ok(()),
        }
    }

    /// Ends it.
    pub async fn end(mut self, handle: &Handle, end: End) -> Result<(), Failure> {
        // The data nodes need not keep the versions that the commit replaces.
        self.snapshot = None;
        if self.begin.is_some() || self.has_ended() {
            self.forget();
            return Ok(());
        }
        if !self.has_work {
            // Dropping it releases its tables, and the client need not wait for that.
            return Ok(());
        }
        // Whatever became of it, nobody can go on with it.
        match end {
            End::Rollback => self.send(handle, Operations::default(), end, None).await,
            _ => self.carry(handle, &[], end, Encoder::default()).await,
        }
        .map(drop)
        .map_err(ended)
    }

    async fn send(
        &mut self,
        handle: &Handle,
        operations: Operations,
        end: End,
        undo: Option<u32>,
    ) -> Result<Results, Failure> {
        if let Some(hold) = self.early_hold.upgrade() {
            Box::pin(self.await_hold(handle, &hold)).await?;
        }
        let begins = self.begin.is_some();
        let answer = handle.submit(self.request(handle, operations, end, undo)?).await;
        self.receive(handle, answer, begins)
    }

    /// Its next request, which must be sent.
    #[inline]
    fn request(
        &mut self,
        handle: &Handle,
        operations: Operations,
        end: End,
        undo: Option<u32>,
    ) -> Result<Request, Failure> {
        if end != End::Rollback {
            self.check_scans(handle)?;
        }
        let Some(name) = &self.name else {
            return Err(Error::new(ErrorCode::NoSuchTransaction, "the transaction has ended").into());
        };
        let number = undo.unwrap_or(self.number);
        self.number = number + 1;
        self.sent = (handle.now(), handle.view_number());
        self.is_committing = end == End::Commit;
        Ok(Request::Statement(Statement {
            handle: name.handle(),
            begin: self.begin.take(),
            number,
            undo: undo.is_some(),
            operations,
            end,
            options: handle.options(self.durability, self.deadline),
        }))
    }

    /// Takes the answer to its last request, which `begins` it or not.
    #[inline]
    fn receive(&mut self, handle: &Handle, answer: Answer, begins: bool) -> Result<Results, Failure> {
        let ended = if begins { ended } else { ended_midway };
        self.heard = handle.now();
        match answer {
            Answer::Statement { state, epoch, token, timestamp, results } => {
                self.receipt = Receipt { epoch, token, timestamp };
                self.now(state);
                if !self.has_ended() {
                    self.check_scans(handle)?;
                }
                Ok(results)
            }
            Answer::Failed(failure) => {
                self.now(failure.state);
                // Nothing but the statement is lost then.
                let is_own_timeout = self.is_statement
                    && self.is_committing
                    && failure.error.code == ErrorCode::LockWaitTimeout;
                Err(if self.has_ended() && !is_own_timeout { ended(failure) } else { failure })
            }
            other => {
                let text = format!("unexpected response to a statement: {other:?}");
                Err(Error::new(ErrorCode::Internal, text).into())
            }
        }
    }

    fn now(&mut self, state: TransactionState) {
        if state != TransactionState::Open {
            self.forget();
        }
    }

    /// Sets a savepoint behind all statements so far.
    ///
    /// # Errors
    /// 1105 if there are too many.
    pub(super) fn savepoint(&mut self, name: String) -> Result<(), SqlError> {
        self.savepoints.retain(|(known, _)| !known.eq_ignore_ascii_case(&name));
        if self.savepoints.len() == SAVEPOINTS_MAX {
            let text = format!("A transaction can have at most {SAVEPOINTS_MAX} savepoints");
            return Err(SqlError::new(codes::UNKNOWN_ERROR, text));
        }
        let is_first =
            self.named.is_empty() && self.snapshot.is_none() && !self.has_work && !self.began_eagerly;
        self.savepoints
            .push((name, Savepoint { position: self.position(), named: self.named.len(), is_first }));
        Ok(())
    }

    /// Forgets a savepoint and all later ones, the savepoint itself only if it is said so. Returns the savepoint.
    ///
    /// # Errors
    /// 1305 if there is none of this name.
    pub(super) fn take_savepoint(&mut self, name: &str, itself: bool) -> Result<Savepoint, SqlError> {
        let place = self.savepoints.iter().position(|(known, _)| known.eq_ignore_ascii_case(name));
        let Some(place) = place else { return Err(unknown_savepoint(name)) };
        let savepoint = self.savepoints[place].1;
        self.savepoints.truncate(place + usize::from(!itself));
        Ok(savepoint)
    }
}

/// There is none of this name.
pub(super) fn unknown_savepoint(name: &str) -> SqlError {
    SqlError::new(codes::UNKNOWN_SAVEPOINT, format!("SAVEPOINT {name} does not exist"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whose_transaction_is_gone_is_not_told_to_try_the_statement_again() {
        let number = |code| {
            let failure = ended(Error::new(code, "no luck").into());
            SqlError::from(failure).number()
        };
        for code in [ErrorCode::Timeout, ErrorCode::Overloaded, ErrorCode::PrimaryChanged] {
            assert_eq!(number(code), 1213, "{code:?}");
        }
        assert_eq!((number(ErrorCode::OutcomePending), number(ErrorCode::DuplicateKey)), (1180, 1062));
    }

    #[test]
    fn a_handover_after_the_first_request_counts_as_a_change_of_primary() {
        let refusal =
            || Failure::from(Error::new(ErrorCode::NotServing, "node 14 is taking over partition 677"));
        assert_eq!(ended_midway(refusal()).error.code, ErrorCode::PrimaryChanged);
        assert_eq!(ended(refusal()).error.code, ErrorCode::TransactionFailed);
    }
}
