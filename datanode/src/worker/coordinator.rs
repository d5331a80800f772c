//! The TC: drives transactions that clients began here. Statements go to the primaries, then Prepare, then the decision.

mod answers;
mod rounds;
mod segments;

use std::collections::{BTreeMap, BTreeSet};

use twofold_proto::{
    error::{Error, ErrorCode},
    format::ClusterVersion,
    ids::{Endpoint, Epoch, PartitionId, TransactionId},
    limits::{REQUEST_OPERATIONS_MAX, TRANSACTION_BYTES_MAX},
    links::LinkId,
    message::{
        ALONE, BEGIN, COMMIT, DecideConf, DecideReq, ENTER, ExecuteConf, ExecuteRef, ExecuteReq,
        IndependentWrite, Kind, LockOptions, Outcome, Participant, PrepareConf, PrepareRef, PrepareReq,
        ROLLBACK, SERIALIZABLE, TABLE_LOCK_TIMESTAMP, TENTATIVE, TransactionConf, TransactionReport,
        TransactionReq, TransactionStage, TransactionState, UNDO, UndoOrd, WhenLocked, WoundOrd,
        WriteSetHeader, put_control,
    },
    metadata_lock::{Binding, Intent, MetadataRequest},
    operation::{OperationKind, OperationRef},
    partition_set::PartitionSet,
    placement::KeyHash,
    range_lock::LockedRange,
    result::ResultCode,
    time::{Duration, Time},
    topology::CopyState,
    wire::{Malformed, Reader, Writer},
};

use self::{
    answers::Reply,
    rounds::{Round, Selection},
    segments::Segments,
};
use super::{
    Task, Worker,
    client::check_statement_bytes,
    entries::{Entries, nearest},
    local::Origin,
    query::{PACED, Results, lock_mode, parse_result, results_too_large},
};

/// A participant, as its TC sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Part {
    operations: u32,
    /// The primary that the TC deals with.
    endpoint: Endpoint,
    /// Prepared there, with this stamp.
    stamp: Option<Epoch>,
    /// It knows the decision, and its replicas too.
    knows: bool,
}

/// How far a transaction is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Between statements, or in one.
    Executing,
    /// Prepare was sent: only a participant's refusal aborts now.
    Preparing,
    /// All is decided; participants are being told.
    Decided(Outcome),
}

/// A statement under way.
#[derive(Debug)]
pub(super) struct Statement {
    /// The client's request.
    request: u32,
    pub number: u32,
    commit: bool,
    begins: bool,
    /// Workers that have not answered.
    waits: BTreeSet<Endpoint>,
    /// By operation; none once it has failed.
    results: Vec<Option<Vec<u8>>>,
    result_bytes: usize,
    pub failure: Option<ExecuteRef>,
    /// It is an independent write, and answered as such.
    alone: bool,
    pub entries: Entries,
    options: LockOptions,
    round: Option<Box<Round>>,
    /// The position of the first of the operations that are being sent.
    pub first: u16,
    segments: Option<Box<Segments>>,
}

impl Statement {
    /// Bytes that are held for it.
    fn held(&self) -> usize {
        self.result_bytes
            + self.results.len() * size_of::<Option<Vec<u8>>>()
            + self.round.as_ref().map_or(0, |round| round.operations.len())
            + self.segments.as_ref().map_or(0, |segments| segments.operations.len())
    }

    /// Whether foreign keys make it take any number of rounds.
    fn is_stepwise(&self) -> bool {
        self.segments.is_some() || self.entries.foreign_keys.is_some()
    }

    /// Fails: its results are needed no more. Returns the bytes that were held for them.
    pub fn fail(&mut self, failure: ExecuteRef) -> usize {
        let held = self.held();
        (self.results, self.result_bytes, self.round, self.failure) = (Vec::new(), 0, None, Some(failure));
        self.segments = None;
        held
    }
}

/// A client that waits for a commit.
#[derive(Debug)]
enum Committing {
    Transaction {
        request: u32,
        results: Vec<Option<Vec<u8>>>,
        /// Bytes of them.
        held: usize,
    },
    /// An independent write whose partition was handed over meanwhile.
    Operation { request: u32, result: Vec<u8> },
}

/// A transaction that is coordinated here.
#[derive(Debug)]
pub(super) struct Coordinated {
    pub client: LinkId,
    timestamp: u64,
    serializable: bool,
    stage: Stage,
    /// By partition: those in which it holds locks, as far as the TC knows.
    parts: BTreeMap<PartitionId, Part>,
    /// How many of them have yet to confirm Prepare, or the decision.
    unconfirmed: usize,
    /// Workers that ran something for it, locks or not.
    workers: BTreeSet<Endpoint>,
    pub statement: Option<Statement>,
    wrote: bool,
    /// It has only asked for locks on tables, so nothing has checked yet whether the cluster accepts writes.
    is_unchecked: bool,
    /// It has locked rows of all partitions, under the view of then.
    everywhere: bool,
    /// It has read or written copies of a fully replicated table.
    pub uses_copies: bool,
    /// The request that asked for the commit, not answered yet.
    committing: Option<Committing>,
    reply: Reply,
    commit_number: u64,
    /// The epoch in which Prepare was sent.
    prepared: Epoch,
    pub began: Time,
    last_used: Time,
}

impl Coordinated {
    /// Whether a switch of the `moving` partitions would abort it, and it began by `since` or holds table locks.
    pub fn deserves_grace(&self, moving: &PartitionSet, since: Time) -> bool {
        self.stage == Stage::Executing
            && (self.began <= since || self.timestamp == TABLE_LOCK_TIMESTAMP)
            && (self.everywhere || self.parts.keys().any(|&partition| moving.contains(partition)))
    }

    /// What there is to tell of it.
    pub fn report(&self, transaction: TransactionId, client: Endpoint, now: Time) -> TransactionReport {
        let stage = match (self.stage, &self.statement) {
            (Stage::Executing, None) => TransactionStage::Idle,
            (Stage::Executing, Some(_)) => TransactionStage::Executing,
            (Stage::Preparing, _) => TransactionStage::Preparing,
            (Stage::Decided(_), _) => TransactionStage::Decided,
        };
        TransactionReport {
            transaction,
            client,
            stage,
            age_us: now.since(self.began).as_micros() as u64,
            idle_us: now.since(self.last_used).as_micros() as u64,
            operations: self.parts.values().map(|part| u64::from(part.operations)).sum(),
            partitions: self.parts.len() as u16,
        }
    }
}

/// Whether a request asks only for metadata locks or table locks.
fn locks_only_tables(request: &TransactionReq, operations: &[u8]) -> bool {
    let mut reader = Reader::new(operations, "operations");
    let is_for_table = |operation: OperationRef<'_>| {
        operation.kind == OperationKind::LockRange
            && (request.timestamp == TABLE_LOCK_TIMESTAMP || MetadataRequest::of(&operation).is_some())
    };
    request.operations > 0
        && (0..request.operations).all(|_| OperationRef::parse(&mut reader).is_ok_and(is_for_table))
}

impl Worker {
    /// A statement, a commit or a rollback (`TransactionReq`).
    pub(super) fn on_transaction(
        &mut self,
        client: LinkId,
        body: &[u8],
        options: LockOptions,
    ) -> Result<(), Malformed> {
        let mut reader = Reader::new(body, "TransactionReq");
        let request = TransactionReq::parse(&mut reader)?;
        let operations = reader.rest();
        let id = TransactionId { session: self.session(client), number: request.number };
        self.counters.statements += 1;
        let now = self.now;
        if request.has(BEGIN) && !self.coordinated.contains_key(&id) && !self.disowned.contains(id) {
            // Reads and DROP TABLE must stay possible while writes are refused.
            let is_unchecked = locks_only_tables(&request, operations);
            let checked = self.check_statement(client);
            if let Err(error) = checked.and_then(|()| if is_unchecked { Ok(()) } else { self.check_writes() })
            {
                self.refuse_transaction(client, request.request, TransactionState::Aborted, None, error);
                return Ok(());
            }
            self.coordinate(client, id, &request).is_unchecked = is_unchecked;
        }
        let Some(coordinated) = self.coordinated.get_mut(&id) else {
            let unknown =
                || Error::new(ErrorCode::NoSuchTransaction, format!("transaction {} is not open", id.number));
            let error = self.failed.remove(&id).map_or_else(unknown, |(_, error)| error);
            self.refuse_transaction(client, request.request, TransactionState::Aborted, None, error);
            return Ok(());
        };
        if coordinated.stage != Stage::Executing || coordinated.statement.is_some() {
            return Err(Malformed("TransactionReq: the transaction is busy with another request"));
        }
        coordinated.last_used = now;
        if coordinated.is_unchecked && request.operations > 0 && !locks_only_tables(&request, operations) {
            coordinated.is_unchecked = false;
            if let Err(error) = self.check_writes() {
                self.abandon(id);
                self.refuse_transaction(client, request.request, TransactionState::Aborted, None, error);
                return Ok(());
            }
        }
        if request.has(ROLLBACK) {
            self.abandon(id);
            let conf = TransactionConf {
                request: request.request,
                state: TransactionState::Aborted,
                epoch: self.epoch,
                results: 0,
            };
            self.answer_transaction(client, &conf, &[]);
            return Ok(());
        }
        if request.has(UNDO) {
            let workers = self.coordinated[&id].workers.clone();
            let undo = UndoOrd { transaction: id, statement: request.statement };
            for worker in workers {
                self.tell_worker(worker, Kind::UndoOrd, &undo, Task::Undo(self.coordinator_here(), undo));
            }
        }
        if request.operations > 0
            && !request.has(BEGIN)
            && let Err(error) = self.check_statement(client)
        {
            self.refuse_transaction(client, request.request, TransactionState::Open, None, error);
            return Ok(());
        }
        if request.has(COMMIT) {
            let coordinated = self.coordinated.get_mut(&id).expect("checked above");
            coordinated.commit_number = request.commit_number;
        }
        self.begin_statement(id, &request, operations, false, options)
    }

    fn coordinate(
        &mut self,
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
            workers: BTreeSet::new(),
            statement: None,
            wrote: false,
            is_unchecked: false,
            everywhere: false,
            uses_copies: false,
            committing: None,
            reply: Reply::default(),
            commit_number: 0,
            prepared: Epoch::default(),
            began: self.now,
            last_used: self.now,
        };
        self.opened(client);
        self.coordinated.entry(id).insert_entry(coordinated).into_mut()
    }

    /// An independent write that has to change entries of unique indexes, or copies: a transaction of several participants, answered
    /// as such a write is.
    pub(super) fn coordinate_write(
        &mut self,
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
        self.coordinate(client, id, &request).commit_number = commit_number;
        self.begin_statement(id, &request, operation, true, options)
    }

    fn begin_statement(
        &mut self,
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
        let may_split = self.has_foreign_keys && request.operations > 1 && !options.skips_foreign_keys;
        let split = || Segments::split(operations, request.operations, request.has(COMMIT), &self.schemas);
        let statement = Statement {
            request: request.request,
            number: request.statement,
            commit: request.has(COMMIT),
            begins: request.has(BEGIN),
            waits: BTreeSet::new(),
            results: vec![None; usize::from(request.operations)],
            result_bytes: 0,
            failure: None,
            alone,
            entries: Entries::default(),
            options,
            round: None,
            first: 0,
            segments: may_split.then(split).flatten(),
        };
        if statement.segments.is_some() {
            self.continue_statement(id, statement);
            return Ok(());
        }
        self.send_operations(id, statement, request.operations, operations)
    }

    /// Sends operations of a statement to the primaries.
    pub(super) fn send_operations(
        &mut self,
        id: TransactionId,
        statement: Statement,
        count: u16,
        operations: &[u8],
    ) -> Result<(), Malformed> {
        self.send_round(id, statement, count, operations, Selection::From(0))
    }

    fn send_round(
        &mut self,
        id: TransactionId,
        mut statement: Statement,
        count: u16,
        operations: &[u8],
        selection: Selection,
    ) -> Result<(), Malformed> {
        // The first worker that is to take a lock, and whether another one is too.
        let (mut locking, mut locks_at_several, mut next) = (None, false, None);
        let mut parts: BTreeMap<Endpoint, (u16, Vec<u8>)> = BTreeMap::new();
        let mut reader = Reader::new(operations, "operations");
        let reads_copies = self.steps.copies == CopyState::Readable;
        #[cfg(feature = "mutations")]
        let reads_copies = reads_copies || self.mutated(crate::mutation::Mutation::ReadUnfilledCopies);
        let coordinated = self.coordinated.get_mut(&id).expect("it has a statement");
        let (mut lost, mut at_rows) = (None, Vec::new());
        for index in statement.first..count {
            let before = reader.rest();
            let operation = OperationRef::parse(&mut reader)?;
            let bytes = &before[..before.len() - reader.rest().len()];
            let is_locked = lock_mode(&operation, coordinated.serializable).is_some();
            let copy = self.group.filter(|_| reads_copies).and_then(|group| {
                nearest(&operation, is_locked, &self.schemas, &self.groups, group, &mut at_rows)
            });
            if !selection.has_operation(index) {
                continue;
            }
            self.counters.copies_read += u64::from(copy.is_some());
            coordinated.uses_copies |= copy.is_some();
            let operation = copy.unwrap_or(operation);
            let own = operation.hash.partition(self.config.partitions);
            if statement.alone {
                coordinated.reply.partition.get_or_insert(own);
            }
            let everywhere =
                operation.kind == OperationKind::LockRange && LockedRange::of(&operation)?.everywhere;
            coordinated.everywhere |= everywhere;
            if self.has_foreign_keys && statement.entries.binding.is_none() {
                statement.entries.binding = Binding::split(operation.body).0;
            }
            next = matches!(selection, Selection::Only(..))
                .then_some(Selection::From(index + u16::from(!everywhere)));
            // What all workers are to lock counts as an operation of one partition of each.
            let partitions = if everywhere { &self.spread[..] } else { std::slice::from_ref(&own) };
            for &partition in partitions {
                let Some(primary) = self.map.primary(partition) else {
                    lost = Some(partition);
                    continue;
                };
                if !selection.has_worker(primary) {
                    continue;
                }
                let (count, buffer) = parts.entry(primary).or_default();
                *count += 1;
                buffer.put_u16(index);
                match everywhere {
                    true => {
                        OperationRef { hash: KeyHash::in_partition(partition), ..operation }.encode(buffer);
                    }
                    false if copy.is_some() => operation.encode(buffer),
                    false => buffer.put(bytes),
                }
                coordinated.wrote |= operation.writes();
                if is_locked {
                    let fresh = Part { operations: 0, endpoint: primary, stamp: None, knows: false };
                    let part = coordinated.parts.entry(partition).or_insert(fresh);
                    part.operations += 1;
                    locks_at_several |= *locking.get_or_insert(primary) != primary;
                }
            }
        }
        if statement.commit && !reader.is_empty() {
            coordinated.reply.partition = Some(PartitionId(reader.u16()?));
        }
        reader.finish()?;
        if let Some(partition) = lost {
            let client = coordinated.client;
            self.abandon(id);
            let error =
                Error::new(ErrorCode::NotServing, format!("no node is serving partition {partition}"));
            self.refuse_statement_of(client, &statement, TransactionState::Aborted, None, error);
            return Ok(());
        }
        coordinated.workers.extend(parts.keys());
        statement.waits = parts.keys().copied().collect();
        let flag = |set: bool, flag: u8| if set { flag } else { 0 };
        let of_entries = statement.entries.under_way() || statement.entries.foreign_key_round().is_some();
        let mut options = statement.options;
        // SQL refuses foreign keys whose actions would change a generated column or its inputs.
        options.maintains_generated |= statement.entries.foreign_key_round().is_some();
        if options.when_locked == WhenLocked::Wait
            && statement.entries.binding.is_some_and(|binding| binding.intent == Intent::Child)
            && statement.entries.foreign_key_round().is_some_and(|work| work.locks_parents())
        {
            options.when_locked = WhenLocked::Skip;
        }
        let is_tentative = locks_at_several
            && match options.when_locked {
                WhenLocked::Wait => self.locks.is_in_arrival_order(),
                WhenLocked::Fail => self.version >= ClusterVersion::V14,
                WhenLocked::Skip => false,
            };
        if is_tentative || next.is_some() {
            let (operations, workers) = (operations.to_vec(), parts.keys().copied().collect());
            statement.round = Some(Box::new(Round { operations, count, workers, next, ..Round::default() }));
        }
        let flags = flag(coordinated.serializable, SERIALIZABLE)
            | flag(is_tentative, TENTATIVE)
            | flag(statement.alone || of_entries, ALONE)
            | flag(!of_entries && self.entering.is_under_way(id), ENTER);
        let (timestamp, number) = (coordinated.timestamp, statement.number);
        let paced = flag(statement.is_stepwise(), PACED);
        self.statement_bytes += statement.held();
        coordinated.statement = Some(statement);
        for (worker, (count, operations)) in parts {
            let request =
                ExecuteReq { transaction: id, timestamp, statement: number, flags, operations: count };
            if worker == self.own {
                let request = ExecuteReq { flags: flags | paced, ..request };
                self.tasks.push_back(Task::Execute { request, operations, options });
            } else if let Some(link) = self.data_links.get(&worker).and_then(|&link| self.links.get_mut(link))
            {
                link.send_locking(Kind::ExecuteReq, options, |out| {
                    request.encode(out);
                    out.put(&operations);
                });
            }
        }
        self.statement_answered(id);
        Ok(())
    }

    /// A worker has run its part (`ExecuteConf`), or the start of it (`BlockedConf`).
    pub(super) fn on_execute_conf(
        &mut self,
        sender: Endpoint,
        kind: Kind,
        body: &[u8],
    ) -> Result<(), Malformed> {
        let mut reader = Reader::new(body, "ExecuteConf");
        let blocked = (kind == Kind::BlockedConf).then(|| reader.u16()).transpose()?;
        let conf = ExecuteConf::parse(&mut reader)?;
        let results = (0..conf.results).map(|_| parse_result(&mut reader)).collect::<Result<_, _>>()?;
        self.on_executed(sender, conf.transaction, conf.statement, results, reader.rest(), blocked)
    }

    pub(super) fn on_executed(
        &mut self,
        sender: Endpoint,
        id: TransactionId,
        number: u32,
        results: Results,
        entries: &[u8],
        blocked: Option<u16>,
    ) -> Result<(), Malformed> {
        let Some(coordinated) = self.coordinated.get_mut(&id) else { return Ok(()) };
        let Some(statement) = coordinated.statement.as_mut().filter(|statement| statement.number == number)
        else {
            return Ok(());
        };
        if let Some(round) = &mut statement.round {
            round.blocked =
                round.blocked.into_iter().chain(blocked.map(|operation| (operation, sender))).min();
        }
        if statement.entries.under_way() {
            let entries = &mut statement.entries;
            let changed = |(place, result): (u16, Vec<u8>)| {
                entries.changed(place, &result, &self.schemas, self.steps.copies)
            };
            if let Err((operation, error)) = results.into_iter().try_for_each(changed)
                && statement.failure.is_none()
            {
                let (operation, open) = (Some(operation), true);
                let failure = ExecuteRef { transaction: id, statement: number, operation, open, error };
                self.statement_bytes -= statement.fail(failure);
            }
            statement.waits.remove(&sender);
            self.statement_answered(id);
            return Ok(());
        }
        if statement.failure.is_none() {
            match &mut statement.round {
                Some(round) => round.entries.put(entries),
                None => statement.entries.note(entries)?,
            }
            if let Some(work) = statement.entries.foreign_key_round() {
                work.record(results);
                statement.waits.remove(&sender);
                self.statement_answered(id);
                return Ok(());
            }
            let bytes = entries.len() + results.iter().map(|(_, result)| result.len()).sum::<usize>();
            statement.result_bytes += bytes;
            self.statement_bytes += bytes;
            for (index, result) in results {
                if let Some(place) = statement.results.get_mut(usize::from(index)) {
                    let replaced = place.replace(result).map_or(0, |earlier| earlier.len());
                    statement.result_bytes -= replaced;
                    self.statement_bytes -= replaced;
                }
            }
            let error = if statement.result_bytes > TRANSACTION_BYTES_MAX {
                Some(results_too_large())
            } else {
                check_statement_bytes(self.own, self.statement_bytes).err()
            };
            if let Some(error) = error {
                let (operation, open) = (None, true);
                let failure = ExecuteRef { transaction: id, statement: number, operation, open, error };
                self.statement_bytes -= statement.fail(failure);
            }
        }
        statement.waits.remove(&sender);
        self.statement_answered(id);
        Ok(())
    }

    /// A worker could not run its part (`ExecuteRef`).
    pub(super) fn on_execute_ref(&mut self, sender: Endpoint, mut failure: ExecuteRef) {
        let id = failure.transaction;
        let Some(coordinated) = self.coordinated.get_mut(&id) else { return };
        let statement =
            coordinated.statement.as_mut().filter(|statement| statement.number == failure.statement);
        let Some(statement) = statement else { return };
        statement.entries.explain(&mut failure, &self.schemas);
        // The failure that ends the transaction counts most, then the first.
        if statement.failure.as_ref().is_none_or(|other| other.open && !failure.open) {
            self.statement_bytes -= statement.fail(failure);
        }
        statement.waits.remove(&sender);
        self.statement_answered(id);
    }

    /// Goes on if all workers have answered.
    pub(super) fn statement_answered(&mut self, id: TransactionId) {
        let coordinated = self.coordinated.get_mut(&id).expect("it has a statement");
        let Some(mut statement) = coordinated.statement.take_if(|statement| statement.waits.is_empty())
        else {
            return;
        };
        self.statement_bytes -= statement.held();
        let client = coordinated.client;
        if let Some(failure) = statement.failure.take() {
            let whole = !failure.open || (statement.begins && statement.commit);
            if whole {
                self.cannot_enter(id, statement.entries.fault, &failure.error);
                self.abandon(id);
            } else {
                let undo = UndoOrd { transaction: id, statement: statement.number };
                for worker in coordinated.workers.clone() {
                    self.tell_worker(worker, Kind::UndoOrd, &undo, Task::Undo(self.coordinator_here(), undo));
                }
            }
            let state = if whole { TransactionState::Aborted } else { TransactionState::Open };
            return self.refuse_statement_of(client, &statement, state, failure.operation, failure.error);
        }
        let Some(statement) = self.after_round(id, statement) else { return };
        let Some(statement) = self.end_foreign_key_round(id, statement) else { return };
        if statement.alone
            && let Some(Some(result)) = statement.results.first()
            && result.first() != Some(&(ResultCode::Ok as u8))
        {
            if result.first() == Some(&(ResultCode::NotFound as u8)) {
                // A row that has gone needs no entries.
                self.entering.end(id);
            }
            self.abandon(id);
            return self.answer_operation(client, statement.request, result);
        }
        if statement.entries.are_to_be_changed() {
            return self.change_entries(id, statement);
        }
        let Some(statement) = self.continue_statement(id, statement) else { return };
        let (held, coordinated) =
            (statement.held(), self.coordinated.get_mut(&id).expect("it has a statement"));
        if !statement.entries.have_changed && self.entering.end_unless_deleting(id) {
            self.abandon(id);
            return;
        }
        if statement.commit {
            let Statement { request, mut results, alone, .. } = statement;
            coordinated.committing = Some(match alone {
                false => {
                    self.statement_bytes += held;
                    Committing::Transaction { request, results, held }
                }
                true => {
                    let result = results.pop().flatten().unwrap_or_default();
                    Committing::Operation { request, result }
                }
            });
            return self.prepare_all(id);
        }
        let conf = TransactionConf {
            request: statement.request,
            state: TransactionState::Open,
            epoch: self.epoch,
            results: statement.results.len() as u16,
        };
        self.answer_transaction(client, &conf, &statement.results);
    }

    /// The partition of an independent write that is prepared is handed over: from here on this worker is its TC as
    /// that of any other transaction, and asks the new primary.
    pub(super) fn coordinate_independent(&mut self, local: u32, header: &WriteSetHeader) {
        let local = self.locals.get_mut(local).expect("it is prepared");
        let (client, committing) = match local.origin {
            Origin::Independent { client, request, .. } => {
                let result = std::mem::take(&mut local.result);
                (client, Some(Committing::Operation { request, result }))
            }
            _ => (LinkId::NONE, None),
        };
        // The write set already carries the reply to the new primary.
        let reply =
            Reply { partition: None, bytes: committing.as_ref().map(Committing::reply).unwrap_or_default() };
        self.statement_bytes += reply.bytes.len();
        let part = Part { operations: 1, endpoint: self.own, stamp: None, knows: false };
        let coordinated = Coordinated {
            client,
            timestamp: local.age().0,
            serializable: false,
            stage: Stage::Preparing,
            parts: BTreeMap::from([(header.partition, part)]),
            unconfirmed: 1,
            workers: BTreeSet::new(),
            statement: None,
            wrote: true,
            is_unchecked: false,
            everywhere: false,
            uses_copies: false,
            committing,
            reply,
            commit_number: header.commit_number,
            prepared: header.prepared,
            began: self.now,
            last_used: self.now,
        };
        *self.open_epochs.entry(header.prepared).or_default() += 1;
        self.opened(client);
        self.coordinated.insert(header.transaction, coordinated);
    }

    /// Asks all participants to prepare.
    fn prepare_all(&mut self, id: TransactionId) {
        let coordinated = self.coordinated.get_mut(&id).expect("it commits");
        (coordinated.stage, coordinated.unconfirmed) = (Stage::Preparing, coordinated.parts.len());
        coordinated.prepared = self.epoch;
        if let Some(committing) = coordinated.committing.as_ref().filter(|_| coordinated.wrote) {
            coordinated.reply.bytes = committing.reply();
            self.statement_bytes += coordinated.reply.bytes.len();
        }
        *self.open_epochs.entry(self.epoch).or_default() += 1;
        if coordinated.parts.is_empty() {
            return self.conclude(id, Outcome::Committed(self.epoch));
        }
        let partitions = coordinated.parts.keys().copied().collect();
        self.send_prepare(id, partitions);
    }

    fn send_prepare(&mut self, id: TransactionId, partitions: BTreeSet<PartitionId>) {
        let coordinated = &self.coordinated[&id];
        let participants: Vec<Participant> = coordinated
            .parts
            .iter()
            .map(|(&partition, part)| Participant { partition, operations: part.operations })
            .collect();
        let (commit_number, read_only, epoch) =
            (coordinated.commit_number, !coordinated.wrote, coordinated.prepared);
        for (worker, mut partitions) in self.by_worker(id, partitions) {
            let reply = coordinated.reply.address(&mut partitions);
            let request = PrepareReq {
                transaction: id,
                commit_number,
                read_only,
                epoch,
                participants: participants.clone(),
                partitions,
            };
            if worker == self.own {
                self.tasks.push_back(Task::Prepare(request, reply.into()));
            } else if let Some(link) = self.data_links.get(&worker).and_then(|&link| self.links.get_mut(link))
            {
                link.send(Kind::PrepareReq as u8, 0, |out| {
                    put_control(out, &request);
                    out.put(reply);
                });
            }
        }
    }

    fn by_worker(
        &self,
        id: TransactionId,
        partitions: BTreeSet<PartitionId>,
    ) -> BTreeMap<Endpoint, Vec<PartitionId>> {
        let parts = &self.coordinated[&id].parts;
        let mut workers: BTreeMap<Endpoint, Vec<PartitionId>> = BTreeMap::new();
        for partition in partitions {
            workers.entry(parts[&partition].endpoint).or_default().push(partition);
        }
        workers
    }

    /// A participant is prepared (`PrepareConf`). `sender`: `None` is this worker.
    pub(super) fn on_prepare_conf(&mut self, sender: Option<Endpoint>, conf: PrepareConf) {
        let sender = sender.unwrap_or(self.own);
        let Some(coordinated) = self.coordinated.get_mut(&conf.transaction) else { return };
        let Some(part) = coordinated.parts.get_mut(&conf.partition) else { return };
        // A primary that the newest view deposed does not count.
        if coordinated.stage != Stage::Preparing || part.endpoint != sender {
            return;
        }
        coordinated.unconfirmed -= usize::from(part.stamp.replace(conf.stamp).is_none());
        #[cfg(feature = "mutations")]
        if self.mutation == Some(crate::mutation::Mutation::CommitOnFirstConfirmation) {
            return self.conclude(conf.transaction, Outcome::Committed(conf.stamp));
        }
        if coordinated.unconfirmed == 0
            && let Some(epoch) = coordinated.parts.values().filter_map(|part| part.stamp).max()
        {
            self.conclude(conf.transaction, Outcome::Committed(epoch));
        }
    }

    /// A participant refuses (`PrepareRef`).
    pub(super) fn on_prepare_ref(&mut self, sender: Option<Endpoint>, refusal: PrepareRef) {
        let sender = sender.unwrap_or(self.own);
        let id = refusal.transaction;
        let Some(coordinated) = self.coordinated.get_mut(&id) else { return };
        let part = coordinated.parts.get(&refusal.partition);
        if coordinated.stage != Stage::Preparing || part.is_none_or(|part| part.endpoint != sender) {
            return;
        }
        let client = coordinated.client;
        match coordinated.committing.take() {
            Some(Committing::Transaction { request, held, .. }) => {
                self.statement_bytes -= held;
                self.refuse_transaction(client, request, TransactionState::Aborted, None, refusal.error);
            }
            Some(Committing::Operation { request, .. }) => {
                self.refuse_operation(client, request, &refusal.error)
            }
            None => {}
        }
        self.conclude(id, Outcome::Aborted);
    }

    /// The outcome is known: tells the client, then the participants.
    fn conclude(&mut self, id: TransactionId, outcome: Outcome) {
        let coordinated = self.coordinated.get_mut(&id).expect("it was prepared");
        (coordinated.stage, coordinated.unconfirmed) = (Stage::Decided(outcome), coordinated.parts.len());
        let (client, committing) = (coordinated.client, coordinated.committing.take());
        let commit_number = coordinated.commit_number;
        self.counters.rows_entered += u64::from(self.entering.decided(id, outcome));
        let (read_only, parts) =
            (!coordinated.wrote, coordinated.parts.keys().copied().collect::<BTreeSet<_>>());
        match outcome {
            Outcome::Committed(epoch) => {
                self.counters.commits += 1;
                match committing {
                    Some(Committing::Transaction { request, results, held }) => {
                        self.statement_bytes -= held;
                        let state = TransactionState::Committed;
                        let conf = TransactionConf { request, state, epoch, results: results.len() as u16 };
                        self.answer_transaction(client, &conf, &results);
                    }
                    Some(Committing::Operation { request, result }) => {
                        self.answer_write(client, request, epoch, &result)
                    }
                    None => {}
                }
                if read_only {
                    // Participants let go when they confirmed, and keep nothing that could be asked for.
                    self.outcomes.keep_read(id, commit_number, epoch);
                    return self.finish(id);
                }
            }
            Outcome::Aborted => self.counters.aborts += 1,
        }
        self.send_decision(id, outcome, parts);
    }

    fn send_decision(&mut self, id: TransactionId, outcome: Outcome, partitions: BTreeSet<PartitionId>) {
        for (worker, partitions) in self.by_worker(id, partitions) {
            let request = DecideReq { transaction: id, outcome, partitions };
            if worker == self.own {
                self.tasks.push_back(Task::Decide(request));
            } else if let Some(&link) = self.data_links.get(&worker) {
                self.send_control(link, Kind::DecideReq, &request);
            }
        }
    }

    /// A participant and its replicas know the decision (`DecideConf`). `sender`: `None` is this worker.
    pub(super) fn on_decide_conf(&mut self, sender: Option<Endpoint>, conf: DecideConf) {
        let sender = sender.unwrap_or(self.own);
        let Some(coordinated) = self.coordinated.get_mut(&conf.transaction) else { return };
        if !matches!(coordinated.stage, Stage::Decided(_)) {
            return;
        }
        // The replicas of a primary that the newest view deposed may have discarded what they acknowledged to it.
        let part = coordinated.parts.get_mut(&conf.partition).filter(|part| part.endpoint == sender);
        if let Some(part) = part {
            coordinated.unconfirmed -= usize::from(!std::mem::replace(&mut part.knows, true));
        }
        if coordinated.unconfirmed == 0 {
            self.finish(conf.transaction);
        }
    }

    /// Everybody knows: forgets the transaction.
    fn finish(&mut self, id: TransactionId) {
        let coordinated = self.coordinated.remove(&id).expect("it was decided");
        self.statement_bytes -= coordinated.reply.bytes.len();
        self.ended(coordinated.client);
        self.less_open(coordinated.prepared);
    }

    /// What was decided, of a transaction that is not forgotten yet.
    pub(super) fn coordinated_outcome(&self, id: TransactionId) -> Option<Outcome> {
        match self.coordinated.get(&id)?.stage {
            Stage::Decided(outcome) => Some(outcome),
            _ => None,
        }
    }

    /// Whether a statement of a transaction that is coordinated here is under way.
    pub(super) fn is_in_statement(&self, id: TransactionId) -> bool {
        self.coordinated.get(&id).is_some_and(|coordinated| coordinated.statement.is_some())
    }

    /// A participant has taken the locks away to resolve a deadlock (`WoundOrd`), or has lost them otherwise.
    pub(super) fn on_wounded(&mut self, wound: WoundOrd) {
        self.fail_coordinated(wound.transaction, wound.error);
    }

    /// Ends a transaction that is not in Prepare, and tells its client at once if it waits, else with its next request.
    pub(super) fn fail_coordinated(&mut self, id: TransactionId, error: Error) {
        let Some(coordinated) = self.coordinated.get(&id) else { return };
        if coordinated.stage != Stage::Executing {
            // The participant refuses Prepare, or has been told the decision.
            return;
        }
        let client = coordinated.client;
        if let Some(statement) = self.abandon(id) {
            self.refuse_statement_of(client, &statement, TransactionState::Aborted, None, error);
        } else {
            self.failed.insert(id, (self.now, error));
        }
    }

    /// Ends a transaction that is not in Prepare; the statement that it was in.
    pub(super) fn abandon(&mut self, id: TransactionId) -> Option<Statement> {
        if self.coordinated.get(&id)?.stage != Stage::Executing {
            return None;
        }
        self.counters.aborts += 1;
        self.entering.decided(id, Outcome::Aborted);
        let coordinated = self.coordinated.remove(&id).expect("just seen");
        self.statement_bytes -= coordinated.statement.as_ref().map_or(0, Statement::held);
        self.ended(coordinated.client);
        for worker in coordinated.workers {
            self.tell_worker(worker, Kind::EndOrd, &id, Task::End(self.coordinator_here(), id));
        }
        coordinated.statement
    }

    fn tell_worker<T: serde::Serialize>(&mut self, worker: Endpoint, kind: Kind, value: &T, task: Task) {
        if worker == self.own {
            self.tasks.push_back(task);
        } else if let Some(&link) = self.data_links.get(&worker) {
            self.send_control(link, kind, value);
        }
    }

    /// A view has changed primaries: what is under way goes on with the new ones, or fails.
    pub(super) fn redirect_coordinated(
        &mut self,
        changed: &BTreeSet<PartitionId>,
        gone: &BTreeSet<Endpoint>,
    ) {
        #[cfg(feature = "mutations")]
        let holds_on = !self.mutated(crate::mutation::Mutation::LoseRangeLocks);
        #[cfg(not(feature = "mutations"))]
        let holds_on = true;
        let ids: Vec<TransactionId> = self.coordinated.keys().copied().collect();
        for id in ids {
            let coordinated = self.coordinated.get_mut(&id).expect("listed");
            let map = &self.map;
            let mut moved = BTreeSet::new();
            for (&partition, part) in &mut coordinated.parts {
                let Some(primary) = map.primary(partition) else { continue };
                if changed.contains(&partition) {
                    part.endpoint = primary;
                    let was_confirmed = part.stamp.take().is_some() && coordinated.stage == Stage::Preparing;
                    coordinated.unconfirmed += usize::from(was_confirmed);
                    moved.insert(partition);
                }
            }
            match coordinated.stage {
                Stage::Executing => {
                    let statement = coordinated.statement.as_ref();
                    let waits = statement.is_some_and(|statement| !statement.waits.is_disjoint(gone));
                    let used = coordinated.workers.intersection(gone).next().is_some();
                    // What was locked everywhere was so under one view.
                    let unlocked = coordinated.everywhere && holds_on && !changed.is_empty();
                    if !moved.is_empty() || waits || used || unlocked {
                        let text = "a node used by the transaction has left the cluster or handed over its \
                             partitions";
                        self.fail_coordinated(id, Error::new(ErrorCode::PrimaryChanged, text));
                    }
                }
                Stage::Preparing => self.send_prepare(id, moved),
                Stage::Decided(outcome) => {
                    moved.retain(|partition| !coordinated.parts[partition].knows);
                    self.send_decision(id, outcome, moved);
                }
            }
        }
    }

    /// Ends transactions that their clients have forgotten.
    pub(super) fn end_idle_transactions(&mut self) {
        let limit = Duration::from_millis(self.config.idle_transaction_ms.into());
        let now = self.now;
        let idle: Vec<TransactionId> = self
            .coordinated
            .iter()
            .filter(|(_, transaction)| {
                transaction.stage == Stage::Executing && transaction.statement.is_none()
            })
            .filter(|(_, transaction)| now.since(transaction.last_used) > limit)
            .map(|(id, _)| *id)
            .collect();
        for id in idle {
            let text =
                format!("the transaction was idle for more than {} ms", self.config.idle_transaction_ms);
            self.fail_coordinated(id, Error::new(ErrorCode::NoSuchTransaction, text));
        }
        self.failed.retain(|_, (since, _)| now.since(*since) <= limit);
    }

    /// Bytes held for statements and their results until they are answered. For checks.
    pub(super) fn coordinated_bytes(&self) -> usize {
        let of = |coordinated: &Coordinated| {
            let committing = match &coordinated.committing {
                Some(Committing::Transaction { held, .. }) => *held,
                _ => 0,
            };
            coordinated.statement.as_ref().map_or(0, Statement::held)
                + committing
                + coordinated.reply.bytes.len()
        };
        self.coordinated.values().map(of).sum()
    }
}
