//! Runs the operations of a statement in order, and reports their results to the coordinator.

use smallvec::SmallVec;
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Epoch, TransactionId, ViewNumber},
    limits::TRANSACTION_BYTES_MAX,
    message::{
        self, ALONE, Coordinator, ENTER, ExecuteConf, ExecuteRef, ExecuteReq, IndependentWrite, Kind,
        LockOptions, PREPARE, SERIALIZABLE, TENTATIVE, WhenLocked,
    },
    operation::{
        OperationKind, OperationRef,
        metadata_lock::Binding,
        result::{ResultCode, ResultHead},
    },
    wire::{Malformed, Reader, Writer, put_block_with},
};

use super::{
    BlindPart, ParticipantState,
    local::{Local, Origin, Statement, Wait},
    lock_wait::Blocker,
    locking::lock_mode,
    metadata_locks::name_taken,
};
use crate::worker::{
    Worker,
    ahead::WIDE_GROUP,
    context::{BYTES_PER_UNIT, Context, ROW_WORK},
    replica::WriteSets,
    tasks::Task,
};

/// Bytes before each result of a statement: u16 index, u32 length.
pub(super) const RESULT_FRAME: usize = 6;
/// A flag of an `ExecuteReq` that a TC gives to its own worker: the request is one of a long series, and must not start in an
/// event-loop iteration that has used up its time. The bit has no other meaning in that message.
pub(in crate::worker) const PACED: u8 = message::COMMIT;

/// How one operation went.
pub(in crate::worker) enum Progress {
    Done,
    Waits(Wait),
    /// It would have to wait for a lock, and its statement must not. A range lock that only prepared transactions block names the
    /// last of its blockers, for which a [range write](super::range_write) waits nevertheless.
    Conflict(Option<Blocker>),
}

/// How a statement went.
pub(super) enum Ran<'a> {
    Complete,
    /// It is tentative, and this operation would have to wait.
    Blocked(u16),
    Waits {
        wait: Wait,
        /// What is left.
        operations: &'a [u8],
    },
    Failed {
        operation: u16,
        open: bool,
        error: Error,
    },
}

impl Worker {
    /// A TC wants operations run (`ExecuteReq`).
    pub(in crate::worker) fn on_execute(
        &mut self,
        (coordinator, view): (Coordinator, ViewNumber),
        body: &[u8],
        options: LockOptions,
    ) -> Result<(), Malformed> {
        let mut reader = Reader::new(body, "ExecuteReq");
        let request = ExecuteReq::parse(&mut reader)?;
        if request.flags & PREPARE == 0 {
            self.execute(coordinator, &request, reader.rest(), options);
            return Ok(());
        }
        let (prepare, tail) = message::control_with_tail(reader.rest())?;
        let mut reader = Reader::new(tail, "ExecuteReq");
        let reply = reader.block()?;
        self.on_blind(coordinator, BlindPart { execute: request, prepare, view }, reply, reader.rest());
        Ok(())
    }

    pub(in crate::worker) fn execute(
        &mut self,
        coordinator: Coordinator,
        request: &ExecuteReq,
        operations: &[u8],
        options: LockOptions,
    ) {
        match self.begin_statement(coordinator, request, operations, options) {
            Ok(slot) if request.flags & PACED != 0 && self.cx.pacing.is_spent() => {
                self.participant.suspend(&mut self.cx, &mut self.write_sets, slot, Wait::Turn, operations)
            }
            Ok(slot) => self.run_statement(slot, operations),
            Err(error) => {
                let &ExecuteReq { transaction, statement, .. } = request;
                refuse_statement(&mut self.cx, coordinator, transaction, statement, None, false, error)
            }
        }
    }

    /// Returns the slot of the statement's transaction. An error ends the transaction.
    pub(super) fn begin_statement(
        &mut self,
        coordinator: Coordinator,
        request: &ExecuteReq,
        operations: &[u8],
        options: LockOptions,
    ) -> Result<u32, Error> {
        let id = request.transaction;
        if self.participant.refused.contains_key(&id) {
            return Err(Error::new(
                ErrorCode::TransactionFailed,
                format!("transaction {id:?} has lost its locks"),
            ));
        }
        let slot = match self.participant.local_ids.get(&id) {
            Some(&slot) => slot,
            None => self.participant.begin_local(
                &mut self.cx,
                id,
                request.timestamp,
                Origin::Coordinated(coordinator),
            ),
        };
        let local = self.participant.locals.get_mut(slot).expect("indexed locals exist");
        if local.origin != Origin::Coordinated(coordinator) {
            let text = format!(
                "transaction {id:?} already has another coordinator: a client reused a transaction number"
            );
            return Err(Error::new(ErrorCode::Malformed, text));
        }
        assert!(
            local.statement.is_none() && !local.prepared,
            "a statement in the middle of another: {local:?}"
        );
        let has = |flag: u8| request.flags & flag != 0;
        let serializable = has(SERIALIZABLE);
        let mut reader = Reader::new(operations, "operations");
        // All are counted before any runs: what the TC counted when it sent them.
        while let Ok((_, operation)) = parse_operation(&mut reader) {
            if lock_mode(&operation, serializable).is_some() {
                local.count_operation(operation.hash.partition(self.cx.config.partitions));
            }
        }
        local.set_options(options);
        local.statement = Some(Statement {
            number: request.statement,
            serializable,
            alone: has(ALONE),
            enters: has(ENTER),
            tentative: has(TENTATIVE),
            left: request.operations,
            ..Statement::default()
        });
        Ok(slot)
    }

    /// Goes on with the statement that waited for this, unless it has ended meanwhile.
    pub(in crate::worker) fn resume(&mut self, slot: u32, transaction: TransactionId, wait: Wait) {
        let waits = |local: &&Local| {
            local.id == transaction && local.waiting().is_some_and(|waiting| waiting.wait == wait)
        };
        let Some(local) = self.participant.locals.get(slot).filter(waits) else { return };
        let (origin, timestamp, options) = (local.origin, local.timestamp, local.options());
        let Some(waiting) = self.participant.take_wait(&mut self.cx, slot) else { return };
        let operation = OperationRef::parse(&mut Reader::new(&waiting.operations, "operations"));
        if let Origin::Independent { client, request, commit_number } = origin
            && operation.is_ok_and(|operation| self.cx.needs_coordinator(operation.table))
        {
            // The table has been given a unique index meanwhile, whose entries are elsewhere.
            let number = transaction.number;
            self.participant.end_local(&mut self.cx, &mut self.write_sets, slot);
            let write = IndependentWrite { request, number, timestamp, commit_number };
            let begun = self.coordinator.coordinate_write(
                &mut self.cx,
                client,
                transaction,
                &write,
                &waiting.operations,
                options,
            );
            return begun
                .unwrap_or_else(|malformed| self.cx.refuse_operation(client, request, &malformed.into()));
        }
        self.run_statement(slot, &waiting.operations);
    }

    pub(super) fn run_statement(&mut self, slot: u32, operations: &[u8]) {
        let mut reader = Reader::new(operations, "operations");
        self.cx.store.forget_dependency();
        let ran = self.run_operations(slot, &mut reader);
        if let Some(epoch) = self.cx.store.dependency() {
            self.report_statement_dependency(slot, epoch, matches!(ran, Ran::Complete));
        }
        match ran {
            Ran::Waits { wait, operations } => {
                self.participant.suspend(&mut self.cx, &mut self.write_sets, slot, wait, operations)
            }
            Ran::Complete => self.statement_done(slot, None),
            Ran::Blocked(operation) => self.statement_done(slot, Some(operation)),
            Ran::Failed { operation, open, error } => self.participant.statement_failed(
                &mut self.cx,
                &mut self.write_sets,
                slot,
                Some(operation),
                open,
                error,
            ),
        }
    }

    /// Tells the client, through the TC, that a statement has read a commit of this epoch.
    fn report_statement_dependency(&mut self, slot: u32, epoch: Epoch, is_complete: bool) {
        let Some(local) = self.participant.locals.get(slot) else { return };
        match local.origin {
            Origin::Coordinated(coordinator) if coordinator.endpoint == self.cx.own => {
                self.coordinator.forward_dependency(&mut self.cx, local.id, epoch);
            }
            Origin::Coordinated(coordinator) => {
                if let Some(&link) = self.cx.peers.data_links().get(&coordinator.endpoint) {
                    self.cx.send_control(link, Kind::StatementDependencyOrd, &(local.id, epoch));
                }
            }
            // Its own commit is at least as late.
            Origin::Independent { .. } if is_complete && local.writes > 0 => {}
            Origin::Independent { client, request, .. } => self.cx.send_dependency(client, request, epoch),
            Origin::Housekeeping => {}
        }
    }

    pub(super) fn run_operations<'a>(&mut self, slot: u32, reader: &mut Reader<'a>) -> Ran<'a> {
        if self.participant.locals.get(slot).is_some_and(|local| local.extra.is_some()) {
            if let Err(error) = self.participant.check_table_locks(&self.cx, slot) {
                return Ran::Failed { operation: 0, open: false, error };
            }
            if !self.participant.continue_undo(&mut self.cx, &mut self.write_sets, slot) {
                return Ran::Waits { wait: Wait::Turn, operations: reader.rest() };
            }
        }
        let start = self.cx.pacing.start();
        loop {
            let local = self.participant.locals.get_mut(slot).expect("the statement's transaction is here");
            let independent = local.is_independent();
            let statement = local.statement.as_mut().expect("a statement runs");
            if statement.left == 0 {
                return Ran::Complete;
            }
            let (before, begins_group) =
                (reader.rest(), statement.left > 1 && usize::from(statement.done).is_multiple_of(WIDE_GROUP));
            if self.cx.pacing.is_over(start) {
                return Ran::Waits { wait: Wait::Turn, operations: before };
            }
            if begins_group {
                self.prefetch_operations(before);
            }
            let parsed = if independent {
                OperationRef::parse(reader).map(|operation| (0, operation))
            } else {
                parse_operation(reader)
            };
            let (index, mut operation) = match parsed {
                Ok(parsed) => parsed,
                Err(malformed) => {
                    return Ran::Failed { operation: 0, open: true, error: malformed.into() };
                }
            };
            if let Err(error) = self.check_snapshot_of(&operation) {
                return Ran::Failed { operation: index, open: true, error };
            }
            if self.cx.tables.changes().has_outdated_name(&operation) {
                let error = name_taken(&self.cx.tables[operation.table]);
                return Ran::Failed { operation: index, open: true, error };
            }
            let binding = Binding::take(&mut operation);
            if !independent && self.eviction.awaits_eviction(&self.cx, &operation) {
                return Ran::Waits { wait: Wait::Memory, operations: before };
            }
            if self.cx.store.has_disk_tables() {
                match self.cold.await_operation(
                    &mut self.cx,
                    &self.participant,
                    slot,
                    &operation,
                    reader.rest(),
                ) {
                    Ok(None) => {}
                    Ok(Some(wait)) => return Ran::Waits { wait, operations: before },
                    Err(error) => return Ran::Failed { operation: index, open: true, error },
                }
            }
            self.cx.pacing.charge(ROW_WORK + (operation.body.len() / BYTES_PER_UNIT) as u64);
            let progress = match self.run_operation(slot, index, &operation, binding) {
                Ok(Progress::Conflict(_)) => self.participant.on_conflict(&self.cx, slot, index, &operation),
                progress => progress,
            };
            match progress {
                Ok(Progress::Conflict(_)) => return Ran::Blocked(index),
                Ok(Progress::Done) => {
                    let local = self.participant.locals.get_mut(slot).expect("it goes on");
                    let statement = local.statement.as_mut().expect("it goes on");
                    statement.left -= 1;
                    statement.done += 1;
                    statement.has_new_lock = false;
                    if statement.bytes() > TRANSACTION_BYTES_MAX {
                        return Ran::Failed { operation: index, open: true, error: results_too_large() };
                    }
                }
                Ok(Progress::Waits(wait)) => return Ran::Waits { wait, operations: before },
                Err((open, error)) => return Ran::Failed { operation: index, open, error },
            }
        }
    }

    fn statement_done(&mut self, slot: u32, blocked: Option<u16>) {
        let local = self.participant.locals.get_mut(slot).expect("its statement is done");
        let statement = local.statement.take().expect("it is done");
        let (id, origin) = (local.id, local.origin);
        match origin {
            Origin::Coordinated(coordinator) if coordinator.endpoint == self.cx.own => {
                let results = split_results(statement.results, statement.done);
                let entries = statement.entries.unwrap_or_default().0;
                self.participant.forget_if_unlocked(&mut self.cx, &mut self.write_sets, slot);
                self.cx.tasks.push_back(Task::Executed {
                    transaction: id,
                    statement: statement.number,
                    results,
                    entries,
                    blocked,
                });
            }
            Origin::Coordinated(coordinator) => {
                self.participant.forget_if_unlocked(&mut self.cx, &mut self.write_sets, slot);
                let Some(&link) = self.cx.peers.data_links().get(&coordinator.endpoint) else { return };
                let Some(link) = self.cx.links.get_mut(link) else { return };
                let conf =
                    ExecuteConf { transaction: id, statement: statement.number, results: statement.done };
                let kind = if blocked.is_some() { Kind::BlockedConf } else { Kind::ExecuteConf };
                link.send(kind as u8, 0, |out| {
                    blocked.into_iter().for_each(|operation| out.put_u16(operation));
                    conf.encode(out);
                    out.put(&statement.results);
                    out.put(statement.entries.as_ref().map_or(&[], |entries| &entries.0));
                });
            }
            Origin::Independent { .. } | Origin::Housekeeping => {
                assert!(statement.entries.is_none(), "entries of unique indexes need a TC: {local:?}");
                local.result = statement.results;
                local.result.drain(..RESULT_FRAME);
                self.independent_done(slot);
            }
        }
    }
}

impl ParticipantState {
    /// Skips or fails an operation that must not wait, unless its statement is merely tentative.
    fn on_conflict(
        &mut self,
        cx: &Context,
        slot: u32,
        index: u16,
        operation: &OperationRef<'_>,
    ) -> Result<Progress, (bool, Error)> {
        let local = self.locals.get(slot).expect("it runs");
        match local.options().when_locked {
            WhenLocked::Wait => Ok(Progress::Conflict(None)),
            _ if local.statement.as_ref().is_some_and(|statement| statement.tentative) => {
                Ok(Progress::Conflict(None))
            }
            WhenLocked::Skip if operation.kind == OperationKind::Read => {
                Ok(self.plain_result(slot, index, ResultCode::NotFound))
            }
            WhenLocked::Skip | WhenLocked::Fail => {
                let name = cx.tables.get(operation.table).map_or("", |schema| &schema.name);
                let text = format!("another transaction has locked rows of table `{name}`");
                Err((true, Error::new(ErrorCode::LockWaitTimeout, text)))
            }
        }
    }

    /// Finishes an operation with a result that has no row.
    pub(super) fn plain_result(&mut self, slot: u32, index: u16, code: ResultCode) -> Progress {
        let results =
            &mut self.locals.get_mut(slot).expect("it runs").statement.as_mut().expect("it runs").results;
        results.put_u16(index);
        put_block_with(results, |out| ResultHead::new(code).encode(out));
        Progress::Done
    }

    /// A transaction that only read without locks leaves no trace.
    pub(super) fn forget_if_unlocked(&mut self, cx: &mut Context, write_sets: &mut WriteSets, slot: u32) {
        if self.locals.get(slot).is_some_and(|local| local.partitions.is_empty()) {
            self.end_local(cx, write_sets, slot);
        }
    }

    /// A statement's part here failed: undoes it, and tells the TC or the client.
    pub fn statement_failed(
        &mut self,
        cx: &mut Context,
        write_sets: &mut WriteSets,
        slot: u32,
        operation: Option<u16>,
        open: bool,
        error: Error,
    ) {
        let statement = self.end_statement(cx, write_sets, slot).expect("it failed");
        let &Local { id, origin, ref extra, .. } = self.locals.get(slot).expect("its statement failed");
        // The TC would never learn of those partitions, and so could not release their locks at a commit.
        let step = extra.as_ref().and_then(|extra| extra.range_step.as_ref());
        let open = open && !step.is_some_and(|step| step.has_operations());
        self.wake(cx);
        match origin {
            Origin::Coordinated(coordinator) => {
                self.undo_from(cx, write_sets, slot, statement.number);
                self.forget_if_unlocked(cx, write_sets, slot);
                refuse_statement(cx, coordinator, id, statement.number, operation, open, error);
            }
            Origin::Independent { client, request, .. } => {
                self.end_local(cx, write_sets, slot);
                cx.refuse_operation(client, request, &error);
            }
            Origin::Housekeeping => self.end_local(cx, write_sets, slot),
        }
    }
}

/// An operation of a statement, after its index there.
pub(in crate::worker) fn parse_operation<'a>(
    reader: &mut Reader<'a>,
) -> Result<(u16, OperationRef<'a>), Malformed> {
    Ok((reader.u16()?, OperationRef::parse(reader)?))
}

pub(in crate::worker) fn results_too_large() -> Error {
    let text = format!(
        "the statement's results and its changes to unique indexes and row copies exceed \
         {TRANSACTION_BYTES_MAX} bytes"
    );
    Error::new(ErrorCode::TooLarge, text)
}

/// Results by index.
pub(in crate::worker) type Results = SmallVec<[(u16, Vec<u8>); 1]>;

/// Separates about `count` results, each after its [`RESULT_FRAME`]. A single one keeps the buffer.
fn split_results(mut bytes: Vec<u8>, count: u16) -> Results {
    let (mut reader, mut results) = (Reader::new(&bytes, "results"), Results::with_capacity(count.into()));
    while let Ok(index) = reader.u16() {
        let result = reader.block().expect("written here");
        if RESULT_FRAME + result.len() == bytes.len() {
            bytes.drain(..RESULT_FRAME);
            results.push((index, bytes));
            break;
        }
        results.push((index, result.to_vec()));
    }
    results
}

pub(in crate::worker) fn parse_result(reader: &mut Reader<'_>) -> Result<(u16, Vec<u8>), Malformed> {
    Ok((reader.u16()?, reader.block()?.to_vec()))
}

fn refuse_statement(
    cx: &mut Context,
    coordinator: Coordinator,
    transaction: TransactionId,
    statement: u32,
    operation: Option<u16>,
    open: bool,
    error: Error,
) {
    let refusal = ExecuteRef { transaction, statement, operation, open, error };
    if coordinator.endpoint == cx.own {
        cx.tasks.push_back(Task::ExecuteFailed(refusal));
    } else if let Some(&link) = cx.peers.data_links().get(&coordinator.endpoint) {
        cx.send_control(link, Kind::ExecuteRef, &refusal);
    }
}
