//! Admits clients' requests, and begins transactions and statements for them.

use std::collections::BTreeMap;

use twofold_proto::{
    catalog::unique,
    error::{Error, ErrorCode},
    ids::{Epoch, PartitionId, TransactionId},
    limits::{REQUEST_OPERATIONS_MAX, TRANSACTION_BYTES_MAX},
    link::links::LinkId,
    message::{
        BEGIN, BLIND, COMMIT, IndependentWrite, Kind, LockOptions, ROLLBACK, SERIALIZABLE,
        TABLE_LOCK_TIMESTAMP, TransactionConf, TransactionReq, TransactionState, UNDO, UndoOrd,
    },
    operation::{
        LockMode, OperationKind, OperationRef,
        metadata_lock::MetadataRequest,
        range_write::{self, is_range_write},
        routine,
    },
    wire::{Malformed, Reader},
};

use super::{
    Coordinated, CoordinatorState, Stage, Statement,
    answers::{Reply, answer_transaction, refuse_transaction},
    by_worker::Workers,
    segments::Segments,
    tell_worker,
};
use crate::worker::{Worker, context::Context, tasks::Task};

const BUSY: Malformed = Malformed("TransactionReq: the transaction is busy with another request");

/// Whether a request asks only for metadata locks and table locks or, if `allows_reads`, for shared locks.
fn is_passive(request: &TransactionReq, operations: &[u8], allows_reads: bool) -> bool {
    let mut reader = Reader::new(operations, "operations");
    let is_passive = |operation: OperationRef<'_>| {
        let is_for_table = operation.kind == OperationKind::LockRange
            && (request.timestamp == TABLE_LOCK_TIMESTAMP || MetadataRequest::of(&operation).is_some());
        let is_read =
            !operation.writes() && operation.lock != LockMode::Exclusive && !is_range_write(&operation);
        is_for_table || allows_reads && is_read
    };
    request.operations > 0
        && (0..request.operations).all(|_| OperationRef::parse(&mut reader).is_ok_and(is_passive))
}

impl Worker {
    /// A statement, a commit or a rollback (`TransactionReq`).
    pub(in crate::worker) fn on_transaction(
        &mut self,
        client: LinkId,
        body: &[u8],
        options: LockOptions,
    ) -> Result<(), Malformed> {
        let mut reader = Reader::new(body, "TransactionReq");
        let request = TransactionReq::parse(&mut reader)?;
        let operations = reader.rest();
        let id = TransactionId { session: self.cx.session(client), number: request.number };
        self.cx.counters.statements += 1;
        let (now, message) = (self.cx.now, (Kind::TransactionReq, options, body));
        if request.has(BEGIN)
            && !self.coordinator.coordinated.contains_key(&id)
            && !self.disowned.contains(id)
        {
            // Reads and DROP TABLE must stay possible while writes are refused. A reader may write later, and is then
            // aborted. Behind a disk that merely lags, it therefore waits now, when its client can still retry.
            let allows_reads = self.redo.is_durability_late(&self.cx)
                || request.has(COMMIT) && !self.redo.takes_writes(&self.cx);
            let is_unchecked = is_passive(&request, operations, allows_reads);
            let checked = self.check_statement(client);
            if checked.is_ok() && !is_unchecked && self.redo.delay(&self.cx, (client, id), message) {
                return Ok(());
            }
            if let Err(error) = checked
                .and_then(|()| if is_unchecked { Ok(()) } else { self.redo.check_writes(&mut self.cx) })
            {
                refuse_transaction(
                    &mut self.cx,
                    client,
                    request.request,
                    TransactionState::Aborted,
                    None,
                    error,
                );
                return Ok(());
            }
            self.coordinator.coordinate(&mut self.cx, client, id, &request).is_unchecked = is_unchecked;
        }
        let Some(coordinated) = self.coordinator.coordinated.get_mut(&id) else {
            let unknown =
                || Error::new(ErrorCode::NoSuchTransaction, format!("transaction {} is not open", id.number));
            let error = self.coordinator.failed.remove(&id).map_or_else(unknown, |(_, error)| error);
            refuse_transaction(&mut self.cx, client, request.request, TransactionState::Aborted, None, error);
            return Ok(());
        };
        if coordinated.stage != Stage::Executing || coordinated.statement.is_some() {
            return Err(BUSY);
        }
        coordinated.last_used = now;
        if coordinated.is_unchecked && request.operations > 0 && !is_passive(&request, operations, true) {
            if self.redo.delay(&self.cx, (client, id), message) {
                return Ok(());
            }
            coordinated.is_unchecked = false;
            if let Err(error) = self.redo.check_writes(&mut self.cx) {
                self.coordinator.abandon(&mut self.cx, id);
                refuse_transaction(
                    &mut self.cx,
                    client,
                    request.request,
                    TransactionState::Aborted,
                    None,
                    error,
                );
                return Ok(());
            }
        }
        if request.has(ROLLBACK) {
            self.coordinator.abandon(&mut self.cx, id);
            let conf = TransactionConf {
                request: request.request,
                state: TransactionState::Aborted,
                epoch: self.cx.epoch,
                results: 0,
            };
            answer_transaction(&mut self.cx, client, &conf, &[]);
            return Ok(());
        }
        if request.has(UNDO) {
            let undo = UndoOrd { transaction: id, statement: request.statement };
            for worker in self.coordinator.coordinated[&id].workers.workers() {
                let task = Task::Undo(self.cx.coordinator_here(), undo);
                tell_worker(&mut self.cx, worker, Kind::UndoOrd, &undo, task);
            }
        }
        if request.operations > 0
            && !request.has(BEGIN)
            && let Err(error) = self.check_statement(client)
        {
            refuse_transaction(&mut self.cx, client, request.request, TransactionState::Open, None, error);
            return Ok(());
        }
        if request.has(COMMIT) {
            let coordinated = self.coordinator.coordinated.get_mut(&id).expect("checked above");
            coordinated.commit_number = request.commit_number;
            coordinated.awaits_disk = self.cx.demand.is_in_durable_frame;
        }
        if let Some(call) = routine::call_in(request.operations, operations) {
            return self.coordinator.begin_routine(&mut self.cx, id, request, options, call);
        }
        if let Some(write) = range_write::request_in(request.operations, operations) {
            return self.coordinator.begin_range_write(
                &mut self.cx,
                id,
                Statement::new(&request, options),
                &write,
            );
        }
        if let Some(lookups) = unique::lookups_in(request.operations, operations)? {
            return self.coordinator.begin_lookups(&mut self.cx, id, (&request, options), lookups);
        }
        self.coordinator.begin_statement(&mut self.cx, id, &request, operations, false, options)
    }
}

impl CoordinatorState {
    /// Whether a transaction is open here, and locks all that it reads.
    pub fn is_serializable(&self, id: TransactionId) -> bool {
        self.coordinated.get(&id).is_some_and(|coordinated| coordinated.serializable)
    }

    /// Refuses a request that its client may not make, and rolls back its transaction.
    pub fn deny(
        &mut self,
        cx: &mut Context,
        client: LinkId,
        request: &TransactionReq,
        operation: Option<u16>,
        error: Error,
    ) -> Result<(), Malformed> {
        let id = TransactionId { session: cx.session(client), number: request.number };
        if self
            .coordinated
            .get(&id)
            .is_some_and(|open| open.stage != Stage::Executing || open.statement.is_some())
        {
            return Err(BUSY);
        }
        self.abandon(cx, id);
        refuse_transaction(cx, client, request.request, TransactionState::Aborted, operation, error);
        Ok(())
    }

    fn coordinate(
        &mut self,
        cx: &mut Context,
        client: LinkId,
        id: TransactionId,
        request: &TransactionReq,
    ) -> &mut Coordinated {
        let coordinated = Coordinated {
            client,
            timestamp: request.timestamp,
            serializable: request.has(SERIALIZABLE),
            stage: Stage::Executing,
            parts: BTreeMap::new(),
            unconfirmed: 0,
            workers: Workers::default(),
            statement: None,
            wrote: false,
            work: 0,
            awaits_disk: false,
            is_unchecked: false,
            everywhere: false,
            uses_copies: false,
            committing: None,
            reply: Reply::default(),
            commit_number: 0,
            prepared: Epoch::default(),
            began: cx.now,
            last_used: cx.now,
        };
        cx.peers.opened(client, 1);
        self.coordinated.entry(id).insert_entry(coordinated).into_mut()
    }

    /// An independent write that has to change entries of unique indexes, or copies: a transaction of several participants, answered
    /// as such a write is.
    pub fn coordinate_write(
        &mut self,
        cx: &mut Context,
        client: LinkId,
        id: TransactionId,
        write: &IndependentWrite,
        operation: &[u8],
        options: LockOptions,
    ) -> Result<(), Malformed> {
        if self.coordinated.contains_key(&id) {
            return Err(Malformed("WriteReq: the transaction is already in progress"));
        }
        let &IndependentWrite { request, number, timestamp, commit_number } = write;
        let flags = BEGIN | COMMIT;
        let request =
            TransactionReq { request, flags, number, timestamp, commit_number, statement: 1, operations: 1 };
        let coordinated = self.coordinate(cx, client, id, &request);
        (coordinated.commit_number, coordinated.awaits_disk) = (commit_number, cx.demand.is_in_durable_frame);
        self.begin_statement(cx, id, &request, operation, true, options)
    }

    fn begin_statement(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        request: &TransactionReq,
        operations: &[u8],
        alone: bool,
        options: LockOptions,
    ) -> Result<(), Malformed> {
        if usize::from(request.operations) > REQUEST_OPERATIONS_MAX
            || operations.len() > TRANSACTION_BYTES_MAX + size_of::<PartitionId>()
        {
            return Err(Malformed("TransactionReq: too large"));
        }
        if request.has(BLIND)
            && options == LockOptions::default()
            && self.begin_blind(cx, id, request, operations)?
        {
            return Ok(());
        }
        let may_split = cx.tables.has_foreign_keys() && request.operations > 1 && !options.skips_foreign_keys;
        let split = || Segments::split(operations, request.operations, request.has(COMMIT), &cx.tables);
        let mut statement = Statement::new(request, options);
        (statement.alone, statement.segments) = (alone, may_split.then(split).flatten());
        if statement.segments.is_some() {
            self.continue_statement(cx, id, statement);
            return Ok(());
        }
        self.send_operations(cx, id, statement, request.operations, operations)
    }
}
