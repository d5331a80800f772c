//! Transactions: in one request, and interactive. A TC takes one request of a transaction at a time, so further
//! statements wait here.

use std::collections::{BTreeMap, VecDeque};

use twofold_proto::{
    Durability,
    error::{Error, ErrorCode},
    failure::{Failure, TransactionToken},
    format::ClusterVersion,
    ids::{Epoch, PartitionId, TableId},
    link::links::LinkId,
    message::{
        BEGIN, BLIND, COMMIT, LockOptions, ROLLBACK, SERIALIZABLE, TransactionConf, TransactionRef,
        TransactionState, UNDO,
    },
    operation::{
        LockMode, OperationRef,
        range_write::{self, RangeResult},
        routine::{self, RoutineResult},
    },
    time::{Duration, Time},
    wire::{Malformed, Reader, Writer},
};

use crate::request::{
    self, Answer, Begin, Dependency, End, Isolation, Locking, Operations, Options, Results,
};

use super::{
    Client, DEFAULT_DEADLINE, LOCK_ANSWER_TIME, NEVER,
    calls::{Owner, Stage, Statement, Terms, Within, Work},
    durable::Basis,
    large::needs_job,
    operations::{SMALL_RESULT, read_operations},
};

/// How far an attempt may lie back to which a retry refers.
const AGE_MAX_MICROS: u64 = 10 * 60 * 1_000_000;

/// Transactions are looked for that are idle this often: an eighth of how long they may be, within these.
const IDLE_SWEEP_MIN: Duration = Duration::from_millis(10);
const IDLE_SWEEP_MAX: Duration = Duration::from_secs(1);

/// A partition that a transaction has locked, and so a participant: it may be asked for the outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Locked {
    partition: PartitionId,
    writes: bool,
}

/// An interactive transaction.
#[derive(Debug)]
pub(super) struct Interactive {
    timestamp: u64,
    serializable: bool,
    hint: Option<PartitionId>,
    /// Its id and TC, once a statement has succeeded there.
    token: Option<TransactionToken>,
    /// One that it has written if there is any, be it undone again: it stays a participant.
    locked: Option<Locked>,
    /// The tables in which it has written.
    tables: Vec<TableId>,
    /// The version of the catalog when it began.
    catalog: u64,
    /// The statement under way.
    call: Option<u32>,
    /// Statements that wait for it: each with its token and deadline.
    queue: VecDeque<(u64, Terms, request::Statement)>,
    /// What its statements have read, and whether one of them was durable.
    dependency: Dependency,
    /// When it began or a statement was answered last.
    last_used: Time,
}

impl Interactive {
    /// Its ID, once a statement has succeeded.
    pub fn id(&self) -> Option<twofold_proto::ids::TransactionId> {
        self.token.map(|token| token.transaction)
    }

    /// Records the tables that these operations write.
    fn keep_tables(&mut self, operations: &[u8]) {
        let mut reader = Reader::new(operations, "operations");
        for operation in std::iter::from_fn(|| OperationRef::parse(&mut reader).ok()) {
            if operation.writes() && !self.tables.contains(&operation.table) {
                self.tables.push(operation.table);
            }
        }
    }

    /// Whether a statement more cannot run: the queue ends with a rollback.
    fn is_ending(&self) -> bool {
        self.queue.back().is_some_and(|(_, _, statement)| statement.end == End::Rollback)
    }
}

/// A partition that these operations lock: one that they write, if there is any; `before`, if that is as good.
fn locks(
    before: Option<Locked>,
    bytes: &[u8],
    count: u16,
    serializable: bool,
    partitions: u16,
) -> Option<Locked> {
    let mut best = before;
    let mut reader = Reader::new(bytes, "operations");
    for _ in 0..count {
        if best.is_some_and(|locked| locked.writes) {
            break;
        }
        let operation = OperationRef::parse(&mut reader).expect("operations were checked");
        let locks = serializable || operation.lock != LockMode::None;
        let writes = operation.writes() || range_write::is_anchor(&operation);
        if writes || (locks && best.is_none()) {
            best = Some(Locked { partition: operation.hash.partition(partitions), writes });
        }
    }
    best
}

/// Why a transaction ends with a statement that was to go back to a savepoint, and was refused.
pub(super) fn not_undone(error: Error) -> Error {
    let text = format!(
        "{}; the transaction is rolled back because the rollback to the savepoint failed",
        error.text
    );
    Error::new(error.code, text)
}

/// The partition that coordinates: the hint's, or the first operation's.
fn coordinating(operations: &Operations, hint: Option<PartitionId>, partitions: u16) -> Option<PartitionId> {
    hint.or_else(|| {
        let first = read_operations(operations).next()?.expect("operations were checked");
        Some(first.hash.partition(partitions))
    })
}

/// The interactive transactions.
#[derive(Debug)]
pub(super) struct Transactions {
    /// By the frontend's handle.
    pub by_handle: BTreeMap<u64, Interactive>,
    /// When idle ones are looked for next.
    idle_at: Time,
}

impl Default for Transactions {
    fn default() -> Transactions {
        Transactions { by_handle: BTreeMap::new(), idle_at: NEVER }
    }
}

impl Transactions {
    pub fn len(&self) -> usize {
        self.by_handle.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_handle.is_empty()
    }

    #[inline]
    pub fn due(&self) -> Time {
        self.idle_at
    }
}

impl Client {
    pub(super) fn submit_transaction(
        &mut self,
        token: u64,
        operations: Operations,
        isolation: Isolation,
        options: &Options,
        within: Within,
    ) {
        let checked = self.check_request(&operations).and_then(|()| self.partitions());
        let partitions = match checked {
            Ok(partitions) => partitions,
            Err(error) => return self.answer_error(token, error),
        };
        let terms = self.terms_of(options, within);
        if needs_job(&operations) {
            return self.start_transaction_job(
                token,
                terms,
                operations,
                Begin { isolation, timestamp: None },
            );
        }
        let hint = options.hint.map(|hash| hash.partition(partitions));
        let Some(partition) = coordinating(&operations, hint, partitions) else {
            return self.answer_empty(token, TransactionState::Committed, self.timestamp());
        };
        let serializable = isolation == Isolation::Serializable;
        let locked = locks(None, &operations.bytes, operations.count, serializable, partitions);
        let statement = Statement {
            handle: None,
            flags: BEGIN
                | COMMIT
                | if serializable { SERIALIZABLE } else { 0 }
                | if within == Within::Blind { BLIND } else { 0 },
            number: 1,
            operations: operations.count,
            writes: locked.is_some_and(|locked| locked.writes),
        };
        let work = Work::Statement(statement);
        match self
            .open_call(work, Owner::Request(token), terms, partition, |body| body.put(&operations.bytes))
        {
            Ok(slot) => {
                let durability = self.durability_of(terms.policy, &operations.bytes);
                let call = self.calls.get_mut(slot);
                call.durability = durability;
                call.token.partition = locked.map_or(partition, |locked| locked.partition);
                self.launch(slot);
            }
            Err(error) => self.answer_error(token, error),
        }
    }

    /// The number by which data nodes know a transaction, once it has begun.
    pub(super) fn transaction_number(&self, handle: u64) -> Option<u64> {
        Some(self.transactions.by_handle.get(&handle)?.token?.transaction.number)
    }

    pub(super) fn lock_options(&self, locking: Locking) -> Result<LockOptions, Error> {
        let number = |handle| {
            let lost = || Error::new(ErrorCode::TransactionFailed, "the session's table locks were lost");
            self.transaction_number(handle).ok_or_else(lost)
        };
        Ok(LockOptions {
            when_locked: locking.when_locked,
            timeout_ms: locking
                .timeout
                .map_or(0, |timeout| timeout.as_millis().clamp(1, u32::MAX.into()) as u32),
            table_locks: locking.table_locks.map_or(Ok(0), number)?,
            skips_foreign_keys: locking.skips_foreign_keys,
            applies_sql_rules: locking.applies_sql_rules,
            is_verbatim: locking.is_verbatim,
            skips_triggers: locking.skips_triggers && self.cluster.version >= ClusterVersion::V25,
        })
    }

    /// How old a transaction is that begins now, or goes back to an earlier attempt. That is the user's word: it may not
    /// be older than any honest one, else it wins for ever, nor younger than the others.
    fn age(&self, earlier: Option<u64>) -> u64 {
        if earlier == Some(Begin::YIELDING) {
            return Begin::YIELDING;
        }
        let now = self.timestamp();
        earlier.map_or(now, |earlier| earlier.clamp(now.saturating_sub(AGE_MAX_MICROS), now))
    }

    /// Answers a statement that needed nobody.
    pub(super) fn answer_empty(&mut self, token: u64, state: TransactionState, timestamp: u64) {
        let (epoch, results) = (self.cluster.epoch, Results::new(0));
        self.answer(token, Answer::Statement { state, epoch, token: None, timestamp, results });
    }

    pub(super) fn submit_statement(&mut self, token: u64, statement: request::Statement, within: Within) {
        let statement = match self.jobs.is_empty() {
            true => Some(statement),
            false => self.queue_behind_job(token, within, statement),
        };
        let Some(statement) = statement else { return };
        let handle = statement.handle;
        let checked = self
            .check_request(&statement.operations)
            .and_then(|()| self.begin_interactive(handle, statement.begin, &statement.options));
        if let Err(error) = checked {
            return self.refuse_statement(token, &statement, error);
        }
        // Who has waited too long for a lock can go on with the transaction, who is late cannot.
        let lock_wait = self.cluster.config.as_ref().map_or(0, |config| config.lock_wait_timeout_ms);
        let lock_wait = lock_wait.max(within.lock_options().timeout_ms);
        let patience = DEFAULT_DEADLINE.max(Duration::from_millis(lock_wait.into()) + LOCK_ANSWER_TIME);
        let deadline = self.deadline(statement.options.deadline.or(Some(patience)));
        let policy = self.policy.with(statement.options.durability);
        let terms = Terms { deadline, is_extensible: statement.options.deadline.is_none(), within, policy };
        let queued_max = self.setup.bounds.queued_statements;
        let interactive = self.transactions.by_handle.get_mut(&handle).expect("just seen");
        if interactive.call.is_none() {
            return self.start_statement(token, terms, statement);
        }
        if interactive.is_ending() {
            let text = format!("transaction {handle} is about to be rolled back");
            return self.answer_error(token, Error::new(ErrorCode::NoSuchTransaction, text));
        }
        // A rollback that were refused might leave the transaction open for good.
        if interactive.queue.len() < queued_max || statement.end == End::Rollback {
            return interactive.queue.push_back((token, terms, statement));
        }
        let text = format!("the transaction already has {queued_max} queued statements");
        self.refuse_statement(token, &statement, Error::new(ErrorCode::TooMany, text));
    }

    /// Makes the transaction if the statement begins it.
    fn begin_interactive(
        &mut self,
        handle: u64,
        begin: Option<Begin>,
        options: &Options,
    ) -> Result<(), Error> {
        let partitions = self.partitions()?;
        let known = self.transactions.by_handle.contains_key(&handle);
        let Some(begin) = begin else {
            let unknown = || {
                let limit = self.idle_limit().as_millis();
                let text =
                    format!("transaction {handle} is not open: it has ended, or was idle for {limit} ms");
                Error::new(ErrorCode::NoSuchTransaction, text)
            };
            return if known { Ok(()) } else { Err(unknown()) };
        };
        if known {
            return Err(Error::new(ErrorCode::Malformed, format!("transaction {handle} is already open")));
        }
        if self.transactions.len() >= self.setup.bounds.transactions {
            let text = format!("{} transactions are already open on this client", self.transactions.len());
            return Err(Error::new(ErrorCode::TooMany, text));
        }
        let interactive = Interactive {
            timestamp: self.age(begin.timestamp),
            serializable: begin.isolation == Isolation::Serializable,
            hint: options.hint.map(|hash| hash.partition(partitions)),
            token: None,
            locked: None,
            tables: Vec::new(),
            catalog: self.catalog.version,
            call: None,
            queue: VecDeque::new(),
            dependency: Dependency::default(),
            last_used: self.now,
        };
        self.transactions.by_handle.insert(handle, interactive);
        self.transactions.idle_at = self.transactions.idle_at.min(self.now + self.idle_limit());
        Ok(())
    }

    /// Answers a statement that its TC will not hear of. If it was to go back to a savepoint, that ends the transaction:
    /// what it should have undone stands, and the numbers of the statements to come would be those of others.
    pub(super) fn refuse_statement(&mut self, token: u64, statement: &request::Statement, error: Error) {
        let handle = statement.handle;
        let interactive = self.transactions.by_handle.get(&handle).filter(|_| statement.begin.is_none());
        let open = interactive.map(|interactive| (interactive.timestamp, interactive.call));
        let undoes = statement.undo && open.is_some();
        let (state, error) = match open {
            Some(_) if !undoes => (TransactionState::Open, error),
            Some(_) => (TransactionState::Aborted, not_undone(error)),
            None => (TransactionState::Aborted, error),
        };
        let timestamp = open.map_or(0, |(timestamp, _)| timestamp);
        self.answer(token, Answer::Failed(Failure { state, timestamp, ..error.into() }));
        if undoes {
            let text =
                format!("transaction {handle} is rolled back: a later rollback to a savepoint was refused");
            self.end_now(handle, Error::new(ErrorCode::TransactionFailed, text));
        }
    }

    /// Nobody waits for the transaction any more.
    pub(super) fn abandon(&mut self, handle: u64) {
        if self.transactions.by_handle.contains_key(&handle) {
            let text = format!("transaction {handle} was abandoned");
            self.end_now(handle, Error::new(ErrorCode::NoSuchTransaction, text));
        }
    }

    /// Ends an open transaction without waiting for its statement under way, which fails so.
    fn end_now(&mut self, handle: u64, error: Error) {
        let Some(slot) = self.transactions.by_handle[&handle].call else {
            return self.end_interactive(handle);
        };
        self.cancel(slot);
        match self.calls.get(slot).stage {
            // Nothing of it is at a TC.
            Stage::Waiting(_) => self.conclude_failed(slot, error, None, TransactionState::Aborted),
            // If this commits all the same, whoever asked hears that from `Status`.
            _ if self.calls.get(slot).commits_writes() => self.tell_pending(slot),
            // If the TC has answered already, it is rolled back with that.
            _ => self.tell_failure(slot, error, None, TransactionState::Aborted),
        }
    }

    /// Ends a transaction that has no statement under way, and says so to nobody but its TC.
    fn end_interactive(&mut self, handle: u64) {
        let known = self.transactions.by_handle.get(&handle).and_then(|interactive| interactive.token);
        self.statement_over(Some(handle), TransactionState::Aborted);
        let Some(known) = known else { return };
        let work = Work::Statement(Statement {
            handle: None,
            flags: ROLLBACK,
            number: 0,
            operations: 0,
            writes: false,
        });
        // A client that stops ends its session, and all transactions with it.
        if let Ok(slot) = self.open_call(work, Owner::Nobody, NEVER, known.partition, |_| ()) {
            self.calls.get_mut(slot).token = known;
            self.roll_back(slot);
        }
    }

    /// How long a transaction may lie without a statement. Its TC ends it then, too.
    fn idle_limit(&self) -> Duration {
        Duration::from_millis(
            self.cluster.config.as_ref().map_or(0, |config| config.idle_transaction_ms.into()),
        )
    }

    /// Forgets transactions that their users have forgotten.
    pub(super) fn forget_idle(&mut self) {
        let (now, limit) = (self.now, self.idle_limit());
        let is_idle = |interactive: &Interactive| {
            interactive.call.is_none() && now.since(interactive.last_used) > limit
        };
        self.transactions.by_handle.retain(|_, interactive| !is_idle(interactive));
        // All are looked at each time, so not too often.
        let soon = now + (limit / 8).clamp(IDLE_SWEEP_MIN, IDLE_SWEEP_MAX);
        self.transactions.idle_at =
            match self.transactions.by_handle.values().map(|interactive| interactive.last_used).min() {
                Some(earliest) => soon.max(earliest + limit + Duration::from_nanos(1)),
                None => NEVER,
            };
    }

    /// Takes the statements that wait for the one under way.
    pub(super) fn take_queue(&mut self, handle: u64) -> VecDeque<(u64, Terms, request::Statement)> {
        std::mem::take(&mut self.transactions.by_handle.get_mut(&handle).expect("it has a statement").queue)
    }

    /// Runs a statement with large values as a job. If no statement has reached a coordinator yet, the job begins the
    /// transaction, with the same isolation level and timestamp.
    fn start_large_statement(&mut self, token: u64, terms: Terms, statement: request::Statement) {
        let later = self.take_queue(statement.handle);
        let Interactive { token: known, serializable, timestamp, .. } =
            self.transactions.by_handle[&statement.handle];
        let isolation = if serializable { Isolation::Serializable } else { Isolation::ReadCommitted };
        let begin = known.is_none().then_some(Begin { isolation, timestamp: Some(timestamp) });
        if begin.is_some() {
            self.transactions.by_handle.remove(&statement.handle);
        }
        self.start_statement_job(token, terms, request::Statement { begin, ..statement }, later);
    }

    /// Refuses the commit of a transaction that has written a table that has been dropped since. A data node that has not heard of
    /// the drop would accept it, while another already holds the transaction's rows in a new table of that name.
    fn check_written_tables(&self, handle: u64, last: &Operations) -> Result<(), Error> {
        let (catalog, Interactive { tables, catalog: began, .. }) =
            (&self.catalog, &self.transactions.by_handle[&handle]);
        let is_unknown = |table: TableId| table.0 >= catalog.next_table;
        let is_dropped = |table: &TableId| !is_unknown(*table) && catalog.owner_of(*table).is_none();
        if *began != catalog.version && tables.iter().any(is_dropped) {
            let text = "a table in which the transaction has written was dropped, truncated or rebuilt";
            return Err(Error::new(ErrorCode::StaleSchema, text));
        }
        // Another thread has learned of a new table first, from a catalog that may also drop the older ones.
        let written = read_operations(last).flatten().filter(OperationRef::writes).map(|write| write.table);
        if tables.iter().any(|table| !is_unknown(*table))
            && tables.iter().copied().chain(written).any(is_unknown)
        {
            let text = "the transaction has written a table that this client's catalog does not have yet";
            return Err(Error::new(ErrorCode::StaleSchema, text));
        }
        Ok(())
    }

    /// Records the tables that a successful statement of an interactive transaction has written.
    fn keep_tables(&mut self, slot: u32) {
        let Some(interactive) =
            self.handle_of(slot).and_then(|handle| self.transactions.by_handle.get_mut(&handle))
        else {
            return;
        };
        interactive.keep_tables(&self.calls.get(slot).body);
    }

    /// Records what a statement of an interactive transaction has read.
    pub(super) fn keep_dependency(&mut self, slot: u32) {
        if let Some(interactive) =
            self.handle_of(slot).and_then(|handle| self.transactions.by_handle.get_mut(&handle))
        {
            // After a restart, the transaction is one that has begun again.
            interactive.dependency.epoch = self.calls.get(slot).dependency;
        }
    }

    /// What the answer of a call rests on, if it leaves its transaction in this state.
    #[inline]
    pub(super) fn basis(&self, slot: u32, state: TransactionState) -> Basis {
        let call = self.calls.get(slot);
        let mut basis = Basis::new(call.dependency(), call.terms());
        // Within a transaction only the commit waits, so the answer merely reports its dependency.
        if let Work::Statement(statement) = call.work {
            basis.is_deferred |= state == TransactionState::Open || !statement.has(COMMIT);
        }
        basis
    }

    /// Records the writes that the TC has made for a routine, as if this client had sent them.
    fn keep_routine_writes(&mut self, slot: u32, result: RoutineResult<'_>) {
        let partitions = self.cluster.map.partitions();
        if let Some(interactive) =
            self.handle_of(slot).and_then(|handle| self.transactions.by_handle.get_mut(&handle))
        {
            interactive.locked = locks(interactive.locked, result.writes, result.count, false, partitions);
            interactive.keep_tables(result.writes);
        }
    }

    /// Likewise for the rows that a range write has locked in this table.
    fn keep_range_write(&mut self, slot: u32, table: TableId, result: &RangeResult) {
        if let Some(interactive) =
            self.handle_of(slot).and_then(|handle| self.transactions.by_handle.get_mut(&handle))
            && let Some(&partition) = result.partitions.first()
        {
            let earlier = interactive.locked.filter(|locked| locked.writes);
            interactive.locked = earlier.or(Some(Locked { partition, writes: true }));
            if !interactive.tables.contains(&table) {
                interactive.tables.push(table);
            }
        }
    }

    /// Sends a statement, or answers it if there is nothing to send.
    fn start_statement(&mut self, token: u64, terms: Terms, statement: request::Statement) {
        if needs_job(&statement.operations) && statement.end != End::Rollback {
            return self.start_large_statement(token, terms, statement);
        }
        let request::Statement { handle, number, undo, mut operations, end, .. } = statement;
        if end == End::Commit
            && let Err(error) = self.check_written_tables(handle, &operations)
        {
            self.answer(token, Answer::Failed(Failure { state: TransactionState::Aborted, ..error.into() }));
            return self.end_interactive(handle);
        }
        let partitions = self.partitions().expect("known since the transaction began");
        let interactive = self.transactions.by_handle.get(&handle).expect("it has a statement");
        let (timestamp, serializable, known) =
            (interactive.timestamp, interactive.serializable, interactive.token);
        if end == End::Rollback {
            operations = Operations::default();
        }
        // One that knows the transaction hears of every statement: it is in use.
        if known.is_none() && operations.count == 0 {
            return self.end_empty(handle, token, end);
        }
        let locked = locks(interactive.locked, &operations.bytes, operations.count, serializable, partitions);
        let partition = coordinating(&operations, interactive.hint, partitions).unwrap_or_default();
        let flag = |set: bool, flag: u8| if set { flag } else { 0 };
        let work = Work::Statement(Statement {
            handle: Some(handle),
            flags: match known {
                None => BEGIN | flag(serializable, SERIALIZABLE),
                Some(_) => flag(undo && end != End::Rollback, UNDO),
            } | flag(end == End::Commit, COMMIT)
                | flag(end == End::Rollback, ROLLBACK),
            number,
            operations: operations.count,
            writes: locked.is_some_and(|locked| locked.writes),
        });
        match self
            .open_call(work, Owner::Request(token), terms, partition, |body| body.put(&operations.bytes))
        {
            Ok(slot) => {
                let interactive = self.transactions.by_handle.get_mut(&handle).expect("just seen");
                let mut of_tables = || match interactive.dependency.is_durable {
                    true => Durability::Disk,
                    false => self.tables.of_operations(&self.catalog, &operations.bytes),
                };
                let call = self.calls.get_mut(slot);
                call.timestamp = timestamp;
                call.durability = terms.policy.durability.unwrap_or_else(&mut of_tables);
                interactive.dependency.is_durable |= call.durability.is_disk();
                call.dependency = interactive.dependency.epoch;
                call.token = known.unwrap_or_default();
                call.token.partition = locked.map_or(partition, |locked| locked.partition);
                interactive.call = Some(slot);
                self.launch(slot);
            }
            Err(error) if undo && known.is_some() => {
                let (state, error) = (TransactionState::Aborted, not_undone(error));
                self.answer(token, Answer::Failed(Failure { state, timestamp, ..error.into() }));
                self.end_interactive(handle);
            }
            Err(error) => {
                let state = if known.is_some() { TransactionState::Open } else { TransactionState::Aborted };
                self.answer(token, Answer::Failed(Failure { state, timestamp, ..error.into() }));
                self.statement_over(Some(handle), state);
            }
        }
    }

    /// A statement that no TC need hear of.
    fn end_empty(&mut self, handle: u64, token: u64, end: End) {
        let state = match end {
            End::Stay => TransactionState::Open,
            End::Commit => TransactionState::Committed,
            End::Rollback => TransactionState::Aborted,
        };
        let interactive = self.transactions.by_handle.get(&handle).expect("it has a statement");
        self.answer_empty(token, state, interactive.timestamp);
        self.statement_over(Some(handle), state);
    }

    /// The interactive transaction that the call is a statement of.
    pub(super) fn handle_of(&self, slot: u32) -> Option<u64> {
        match self.calls.get(slot).work {
            Work::Statement(statement) => statement.handle,
            _ => None,
        }
    }

    /// A statement was answered: the transaction ends, or goes on with the next.
    pub(super) fn statement_over(&mut self, handle: Option<u64>, state: TransactionState) {
        let Some(handle) = handle else { return };
        let interactive =
            self.transactions.by_handle.get_mut(&handle).expect("a statement of it was answered");
        interactive.call = None;
        interactive.last_used = self.now;
        if state == TransactionState::Open {
            if let Some((token, terms, statement)) = interactive.queue.pop_front() {
                self.start_statement(token, terms, statement);
            }
            return;
        }
        let ended = self.transactions.by_handle.remove(&handle).expect("just seen");
        for (token, _, statement) in ended.queue {
            if statement.end == End::Rollback {
                self.answer_empty(token, TransactionState::Aborted, ended.timestamp);
                continue;
            }
            let text = format!("transaction {handle} was ended by an earlier statement");
            let error = Error::new(ErrorCode::NoSuchTransaction, text);
            self.answer(token, Answer::Failed(Failure { timestamp: ended.timestamp, ..error.into() }));
        }
    }

    /// A statement has run (`TransactionConf`).
    pub(super) fn on_transaction_conf(&mut self, link: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader::new(body, "TransactionConf");
        let conf = TransactionConf::parse(&mut reader)?;
        let slot = conf.request;
        let call = self.calls.answered(slot, Stage::Sent(link))?;
        let Work::Statement(statement) = call.work else {
            return Err(Malformed("TransactionConf: no statement"));
        };
        let expected = match statement.flags & (COMMIT | ROLLBACK) {
            0 => TransactionState::Open,
            COMMIT => TransactionState::Committed,
            _ => TransactionState::Aborted,
        };
        if conf.state != expected || conf.results != statement.operations {
            return Err(Malformed("TransactionConf: does not match the request"));
        }
        let results = match conf.results {
            1 => &[Some(reader.block()?)][..],
            count => &(0..count).map(|_| reader.block().map(Some)).collect::<Result<Vec<_>, _>>()?,
        };
        reader.finish()?;
        if call.owner != Owner::Nobody {
            if let [Some(result)] = results[..]
                && routine::call_in(statement.operations, &call.body).is_some()
            {
                self.keep_routine_writes(slot, RoutineResult::parse(result)?);
            } else if let [Some(result)] = results[..]
                && let Some(OperationRef { table, .. }) =
                    range_write::request_in(statement.operations, &call.body)
            {
                self.keep_range_write(slot, table, &RangeResult::parse(result)?);
            } else if conf.state == TransactionState::Open && statement.writes {
                self.keep_tables(slot);
            }
            self.deliver_statement(slot, conf.state, conf.epoch, results);
            return Ok(());
        }
        match conf.state {
            TransactionState::Open => self.roll_back(slot),
            TransactionState::Committed => {
                self.learn(slot, twofold_proto::message::Outcome::Committed(conf.epoch));
                self.release(slot);
            }
            TransactionState::Aborted => self.release(slot),
        }
        Ok(())
    }

    /// A statement has failed (`TransactionRef`).
    pub(super) fn on_transaction_ref(
        &mut self,
        link: LinkId,
        refusal: TransactionRef,
    ) -> Result<(), Malformed> {
        let call = self.calls.answered(refusal.request, Stage::Sent(link))?;
        let Work::Statement(statement) = call.work else {
            return Err(Malformed("TransactionRef: no statement"));
        };
        if refusal.state == TransactionState::Committed {
            return Err(Malformed("TransactionRef: a commit cannot be refused"));
        }
        if statement.has(ROLLBACK) {
            // The TC had ended it before.
            self.conclude_rolled_back(refusal.request);
            return Ok(());
        }
        if refusal.state == TransactionState::Open {
            self.keep_transaction(refusal.request);
            // Refused as a whole it has locked nothing.
            if refusal.operation.is_some() {
                self.keep_locks(refusal.request);
            }
        }
        self.refused(refusal.request, refusal.error, refusal.operation, refusal.state);
        Ok(())
    }

    /// The transaction of this call is open at its TC from now on.
    fn keep_transaction(&mut self, slot: u32) {
        let call = self.calls.get(slot);
        let Some(handle) = self.handle_of(slot) else { return };
        if call.owner != Owner::Nobody
            && let Some(interactive) = self.transactions.by_handle.get_mut(&handle)
        {
            interactive.token = Some(call.token);
        }
    }

    /// There is nothing left of the transaction, as was asked for.
    pub(super) fn conclude_rolled_back(&mut self, slot: u32) {
        if self.calls.get(slot).owner == Owner::Nobody {
            return self.release(slot);
        }
        self.tell_statement(slot, TransactionState::Aborted, self.cluster.epoch, Results::new(0));
    }

    /// Answers a statement that has succeeded, and frees its call.
    pub(super) fn tell_statement(
        &mut self,
        slot: u32,
        state: TransactionState,
        epoch: Epoch,
        results: Results,
    ) {
        let writes = self.calls.get(slot).commits_writes();
        if state == TransactionState::Committed && writes && self.note_commit(slot, epoch) {
            return self.hold(slot, epoch, results);
        }
        if state == TransactionState::Open {
            self.keep_transaction(slot);
            self.keep_locks(slot);
        }
        let (handle, basis) = (self.handle_of(slot), self.basis(slot, state));
        let call = self.calls.get_mut(slot);
        let owner = std::mem::replace(&mut call.owner, Owner::Nobody);
        let (timestamp, transaction) = (call.timestamp, writes.then(|| call.users_token()));
        self.release(slot);
        if let Owner::Request(token) = owner {
            let answer = Answer::Statement { state, epoch, token: transaction, timestamp, results };
            self.answer_on(token, answer, basis);
            self.statement_over(handle, state);
        }
    }

    /// Remembers what the statement has locked, be it undone.
    fn keep_locks(&mut self, slot: u32) {
        let call = self.calls.get(slot);
        let Work::Statement(statement) = call.work else { return };
        let Some(interactive) =
            statement.handle.and_then(|handle| self.transactions.by_handle.get_mut(&handle))
        else {
            return;
        };
        let (serializable, partitions) = (interactive.serializable, self.cluster.map.partitions());
        interactive.locked =
            locks(interactive.locked, &call.body, statement.operations, serializable, partitions);
    }

    /// Answers a successful statement. A result that is missing, or for which there is no room, becomes a failure. That
    /// failure is temporary only if repeating the operation, or the transaction, cannot apply a write twice.
    pub(super) fn deliver_statement(
        &mut self,
        slot: u32,
        state: TransactionState,
        epoch: Epoch,
        received: &[Option<&[u8]>],
    ) {
        let call = self.calls.get(slot);
        let bytes = received.iter().flatten().map(|result| result.len()).sum();
        let room = self.room_for_results(call.owner, bytes);
        if room.is_ok() && received.iter().all(Option::is_some) {
            let mut results = Results::with_capacity(received.len(), bytes);
            received.iter().flatten().for_each(|result| results.push(result));
            return self.tell_statement(slot, state, epoch, results);
        }
        let mut repeatable = Vec::new();
        if room.is_err() {
            let mut reader = Reader::new(&call.body, "operations");
            let operations = std::iter::from_fn(|| OperationRef::parse(&mut reader).ok());
            repeatable.extend(operations.map(|operation| !operation.writes() && !call.commits_writes()));
        }
        let mut results = Results::new(received.len());
        for (index, result) in received.iter().enumerate() {
            match (result, &room) {
                (Some(result), Err(error)) if result.len() > SMALL_RESULT => match repeatable[index] {
                    true => results.fail(index, error.clone().into()),
                    false => results.fail(index, self.result_lost(slot, state, epoch, Some(error))),
                },
                (Some(result), _) => results.set(index, result),
                (None, _) => results.fail(index, self.result_lost(slot, state, epoch, None)),
            }
        }
        self.tell_statement(slot, state, epoch, results);
    }

    pub(super) fn check_transactions(&self) {
        let looked_for = self.transactions.is_empty() || self.transactions.idle_at != NEVER;
        assert!(looked_for, "nobody looks for idle ones of {} transactions", self.transactions.len());
        for (handle, interactive) in &self.transactions.by_handle {
            let call = interactive.call.map(|slot| self.calls.get(slot));
            assert_eq!(call.is_none(), interactive.call.is_none(), "transaction {handle}");
            if let Some(call) = call {
                let statement =
                    matches!(call.work, Work::Statement(statement) if statement.handle == Some(*handle));
                assert!(statement && call.owner != Owner::Nobody, "transaction {handle} waits for {call:?}");
            }
            assert!(
                interactive.queue.is_empty() || call.is_some(),
                "transaction {handle} has stopped: {interactive:?}"
            );
        }
    }
}
