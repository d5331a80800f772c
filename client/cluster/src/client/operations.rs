//! Independent operations, one by one or in batches, and steps of scans.
//!
//! Equal reads of one turn are one call. A call that was begun in this turn has not left: frames do when the turn ends. So
//! whoever joins it is answered by a read that a worker begins after the joiner has asked; nobody sees a state that is
//! older than its own question. What was sent in an earlier turn is joined by nobody: its worker may have read already.

use hashbrown::HashTable;
use twofold_proto::{
    error::{Error, ErrorCode},
    failure::Failure,
    ids::{Epoch, PartitionId, TableId},
    limits::{KEY_BYTES_MAX, REQUEST_OPERATIONS_MAX, TRANSACTION_BYTES_MAX},
    link::links::LinkId,
    message::{self, ScanConf, TransactionState},
    operation::{
        BodyRef, LockMode, OPERATION_BODY_MAX, OperationKind, OperationRef, locking_scan::LockingProgram,
        result::ResultCode,
    },
    row::collation::bytes_prefix,
    wire::{Malformed, Reader, Writer},
};

use crate::request::{Answer, Dependency, Operations, Options, Request, ResultDemand, Results};

use super::{
    Client,
    calls::{Call, Owner, Stage, Terms, Within, Work},
    direct::{self, Deferred},
    dispatch::SWEEP_EVERY,
    durable::Basis,
};

/// An independent request, until all its operations are answered.
#[derive(Debug)]
struct Batch {
    token: u64,
    results: Results,
    /// What the results may have in bytes.
    bytes_max: usize,
    left: u16,
    /// The encoded operations that involve large values, by position. A job completes them after the others.
    deferred: Vec<(u16, Vec<u8>)>,
    terms: Terms,
    /// What the results rest on.
    dependency: Dependency,
    /// The operations whose results are withdrawn if that does not become safe.
    dependent: Vec<u16>,
}

/// Independent requests by slot.
#[derive(Debug, Default)]
pub(super) struct Batches {
    slots: Vec<Option<Batch>>,
    free: Vec<u32>,
    /// Of all their results.
    bytes: usize,
}

/// Calls of reads that were begun in this turn, by the key's hash. One may have ended, and its slot have another's
/// call, since.
#[derive(Debug, Default)]
pub(super) struct UnsentReads(HashTable<(u64, u32)>);

impl UnsentReads {
    /// They are about to be sent.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}

impl Batches {
    /// The token of a batch's request.
    pub fn token(&self, slot: u32) -> Option<u64> {
        Some(self.slots.get(slot as usize)?.as_ref()?.token)
    }

    fn insert(&mut self, batch: Batch) -> u32 {
        match self.free.pop() {
            Some(slot) => {
                self.slots[slot as usize] = Some(batch);
                slot
            }
            None => {
                self.slots.push(Some(batch));
                (self.slots.len() - 1) as u32
            }
        }
    }

    /// Fills in a result. Returns the batch when it was the last.
    fn fill(&mut self, slot: u32, operation: u16, result: Result<&[u8], Failure>) -> Option<Batch> {
        let batch = self.slots[slot as usize].as_mut();
        let batch = batch.expect("a batch stays until its last operation is answered");
        match result {
            Ok(bytes) => {
                self.bytes += bytes.len();
                batch.results.set(operation.into(), bytes);
            }
            Err(failure) => batch.results.fail(operation.into(), failure),
        }
        self.count_down(slot)
    }

    #[inline]
    fn get_mut(&mut self, slot: u32) -> &mut Batch {
        self.slots[slot as usize].as_mut().expect("a batch stays until its last operation is answered")
    }

    #[inline]
    fn count_down(&mut self, slot: u32) -> Option<Batch> {
        self.get_mut(slot).left -= 1;
        let done = self.slots[slot as usize].take_if(|batch| batch.left == 0)?;
        self.free.push(slot);
        self.bytes -= done.results.bytes();
        Some(done)
    }

    /// Whether a result of so many bytes fits its batch.
    fn room(&self, slot: u32, bytes: usize) -> Result<(), Error> {
        let batch = self.slots[slot as usize].as_ref();
        let batch = batch.expect("a batch stays until its last operation is answered");
        if batch.results.bytes() + bytes <= batch.bytes_max {
            return Ok(());
        }
        let text = format!("results exceed the limit of {} bytes per request", batch.bytes_max);
        Err(Error::new(ErrorCode::TooLarge, text))
    }

    /// Every operation that a batch waits for has one call.
    pub fn check(&self, owners: impl Iterator<Item = Owner>) {
        let mut left: Vec<u16> =
            self.slots.iter().map(|batch| batch.as_ref().map_or(0, |batch| batch.left)).collect();
        for owner in owners {
            if let Owner::Part { batch, operation } = owner {
                let left = &mut left[batch as usize];
                *left =
                    left.checked_sub(1).unwrap_or_else(|| panic!("operation {operation} of batch {batch}"));
            }
        }
        assert!(left.iter().all(|&left| left == 0), "operations without a call, by batch: {left:?}");
        let bytes: usize = self.slots.iter().flatten().map(|batch| batch.results.bytes()).sum();
        assert_eq!(self.bytes, bytes, "bytes of the results of batches");
    }
}

/// Reads the operations of a request, one after the other.
pub(super) fn read_operations(
    operations: &Operations,
) -> impl Iterator<Item = Result<OperationRef<'_>, Malformed>> {
    let mut reader = Reader::new(&operations.bytes, "operations");
    (0..operations.count).map(move |_| OperationRef::parse(&mut reader))
}

/// Whether a request's operations are whole, and no more than allowed.
pub(super) fn check_operations(operations: &Operations) -> Result<(), Error> {
    let (count, bytes) = (usize::from(operations.count), operations.bytes.len());
    if count > REQUEST_OPERATIONS_MAX || bytes > TRANSACTION_BYTES_MAX {
        let text = format!(
            "the request has {count} operations and {bytes} bytes; the limits are {REQUEST_OPERATIONS_MAX} \
             operations and {TRANSACTION_BYTES_MAX} bytes"
        );
        return Err(Error::new(ErrorCode::TooLarge, text));
    }
    let mut reader = Reader::new(&operations.bytes, "operations");
    for _ in 0..count {
        OperationRef::parse(&mut reader)?;
    }
    let read = bytes - reader.rest().len();
    if read != bytes {
        let text = format!("{count} operations occupy {read} bytes; expected {bytes}");
        return Err(Error::new(ErrorCode::Malformed, text));
    }
    Ok(())
}

fn size(operation: &OperationRef<'_>) -> usize {
    twofold_proto::operation::OPERATION_HEADER + operation.key.len() + operation.body.len()
}

/// The reads of a larger batch rarely meet equal ones, and do not look for them.
const SHARING_BATCH_MAX: usize = 64;

/// Results up to this many bytes are always kept.
pub(super) const SMALL_RESULT: usize = 64;

impl Client {
    /// Starts an operation as a transaction of its own; returns its call. Its owner is told, unless it could not even
    /// begin.
    #[inline]
    pub(super) fn operate(
        &mut self,
        owner: Owner,
        mut terms: Terms,
        operation: &OperationRef<'_>,
    ) -> Result<u32, Error> {
        let partitions = self.partitions()?;
        if operation.key.len() > KEY_BYTES_MAX {
            let text = format!("a key of {} bytes exceeds the limit of {KEY_BYTES_MAX}", operation.key.len());
            return Err(Error::new(ErrorCode::KeyTooLarge, text));
        }
        if operation.body.len() > OPERATION_BODY_MAX {
            let text = format!(
                "an operation of {} bytes exceeds the limit of {OPERATION_BODY_MAX}",
                operation.body.len()
            );
            return Err(Error::new(ErrorCode::TooLarge, text));
        }
        if operation.kind == OperationKind::LockRange {
            let text = "a range can only be locked in a transaction";
            return Err(Error::new(ErrorCode::Malformed, text));
        }
        match terms.within {
            Within::Snapshot(_) if operation.writes() => {
                return Err(Error::new(ErrorCode::Malformed, "a snapshot is read-only"));
            }
            Within::Locking(_) if !operation.writes() => terms.within = Within::Nothing,
            _ => {}
        }
        let partition = operation.hash.partition(partitions);
        let work = if operation.writes() { Work::Write(operation.kind) } else { Work::Read };
        // Alone, a read that locks sees no more than one that does not.
        let lock = if operation.writes() { operation.lock } else { LockMode::None };
        let operation = OperationRef { lock, ..*operation };
        let slot = self.open_call(work, owner, terms, partition, |body| operation.encode(body))?;
        let call = self.calls.get_mut(slot);
        call.token.partition = partition;
        if operation.writes() {
            let of_table = || self.tables.of(&self.catalog, operation.table, true);
            call.durability = terms.policy.durability.unwrap_or_else(of_table);
        }
        self.launch(slot);
        Ok(slot)
    }

    /// Starts a read, or joins one that is the same and has not been sent.
    fn read(&mut self, owner: Owner, terms: Terms, operation: &OperationRef<'_>) -> Result<(), Error> {
        // Rows with one distribution key have the same hash, and usually differ in the last bytes of their keys.
        let tail = bytes_prefix(&operation.key[operation.key.len().saturating_sub(8)..]).swap_bytes();
        let hash = operation.hash.index_seed() ^ tail.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let deadline = terms.deadline;
        let same = |&(_, slot): &(u64, u32)| {
            let call = self.calls.get(slot);
            matches!(call.work, Work::Read)
                && call.owner != Owner::Nobody
                && (call.within, call.is_extensible, call.policy) == (terms.within, terms.is_extensible, terms.policy)
                // Deadlines are kept no more exactly than that.
                && call.deadline.since(deadline).max(deadline.since(call.deadline)) <= SWEEP_EVERY
                && OperationRef::parse(&mut Reader::new(&call.body, "operation"))
                    .is_ok_and(|known| known == OperationRef { lock: LockMode::None, ..*operation })
        };
        if let Some(&(_, slot)) = self.unsent_reads.0.find(hash, same)
            && self.calls.has_room(&self.setup.bounds)
        {
            self.room_for_results(owner, 1)?;
            self.counters.shared += 1;
            self.calls.share(slot, owner);
            return Ok(());
        }
        let slot = self.operate(owner, terms, operation)?;
        self.unsent_reads.0.insert_unique(hash, (hash, slot), |&(hash, _)| hash);
        Ok(())
    }

    /// How many partitions there are.
    pub(super) fn partitions(&self) -> Result<u16, Error> {
        let unknown = || {
            Error::new(
                ErrorCode::NotServing,
                "the cluster state has not been received from a management node yet",
            )
        };
        self.cluster.config.as_ref().map(|config| config.partitions).ok_or_else(unknown)
    }

    pub(super) fn submit_independent(
        &mut self,
        token: u64,
        operations: Operations,
        options: &Options,
        within: Within,
    ) {
        if let Err(error) = self.check_request(&operations) {
            return self.answer_error(token, error);
        }
        let results = Results::new(operations.count.into());
        if operations.count == 0 {
            return self.answer(token, Answer::Operations(results));
        }
        let terms = self.terms_of(options, within);
        let bytes_max = options.result_bytes.unwrap_or(TRANSACTION_BYTES_MAX);
        let (left, (deferred, dependency, dependent)) = (operations.count, Default::default());
        let batch = Batch { token, results, bytes_max, left, deferred, terms, dependency, dependent };
        let batch = self.batches.insert(batch);
        match &mut self.direct {
            Some(direct) if operations.count <= direct::BATCH_MAX => {
                direct.deferred.push_back(Deferred::Batch(batch, terms, operations));
            }
            _ => self.start_batch(batch, terms, &operations, 0),
        }
    }

    /// Starts the operations of a new batch. `answered` has a bit for each that was read directly.
    #[inline(always)]
    pub(super) fn start_batch(&mut self, batch: u32, terms: Terms, operations: &Operations, answered: u128) {
        let within = terms.within;
        let mut reader = Reader::new(&operations.bytes, "operations");
        for index in 0..operations.count {
            let (owner, before) = (Owner::Part { batch, operation: index }, reader.rest());
            let Ok(operation) = OperationRef::parse_large(&mut reader) else { unreachable!("checked above") };
            if operation.body.len() > OPERATION_BODY_MAX && !matches!(within, Within::Snapshot(_)) {
                self.defer(batch, index, before[..size(&operation)].to_vec());
                continue;
            }
            if answered != 0 && answered >> index & 1 == 1 {
                continue;
            }
            let begun = match operation.writes() || usize::from(operations.count) > SHARING_BATCH_MAX {
                true => self.operate(owner, terms, &operation).map(drop),
                false => self.read(owner, terms, &operation),
            };
            if let Err(error) = begun {
                self.tell_operation(owner, Err(error.into()));
            }
        }
    }

    /// Leaves an encoded operation of a batch to a job.
    fn defer(&mut self, batch: u32, operation: u16, bytes: Vec<u8>) {
        self.batches.get_mut(batch).deferred.push((operation, bytes));
        if let Some(done) = self.batches.count_down(batch) {
            self.end_batch(done);
        }
    }

    fn end_batch(&mut self, Batch { token, results, mut deferred, terms, dependency, dependent, .. }: Batch) {
        let basis = Basis::new(dependency, terms);
        if deferred.is_empty() {
            return self.answer_operations(token, results, basis, dependent);
        }
        deferred.sort_unstable_by_key(|(operation, _)| *operation);
        self.start_independent_job(token, terms, deferred, results, (dependency, dependent));
    }

    /// Like [`Client::tell_operation`], for a result that may rest on recent commits.
    #[inline]
    pub(super) fn tell_dependent(&mut self, owner: Owner, result: Result<&[u8], Failure>, basis: Basis) {
        match owner {
            Owner::Operation(_) if basis.dependency.must_wait() => {
                self.hold_answer(owner, Answer::Operations(Results::of(result)), basis, vec![0]);
            }
            _ => {
                self.note_in_batch(owner, basis.dependency);
                self.tell_operation(owner, result);
            }
        }
    }

    /// Records what the next result of an operation rests on, if it is part of a batch.
    #[inline]
    pub(super) fn note_in_batch(&mut self, owner: Owner, dependency: Dependency) {
        let Owner::Part { batch, operation } = owner else { return };
        if dependency.is_empty() {
            return;
        }
        let batch = self.batches.get_mut(batch);
        if batch.terms.policy.is_deferred {
            batch.dependency.merge(dependency);
        } else if dependency.is_durable {
            batch.dependency.merge(dependency);
            batch.dependent.push(operation);
        }
    }

    /// Tells who submitted an operation.
    #[inline]
    pub(super) fn tell_operation(&mut self, owner: Owner, result: Result<&[u8], Failure>) {
        match owner {
            Owner::Nobody => {}
            Owner::Operation(token) => {
                self.counters.answered += 1;
                self.replies.push(token, result);
            }
            Owner::Part { batch, operation } => {
                if let Some(done) = self.batches.fill(batch, operation, result) {
                    self.end_batch(done);
                }
            }
            Owner::Request(token) => panic!("request {token} is no single operation"),
            Owner::Piece(number) => panic!("step {number} of a scan is no single operation"),
        }
    }

    /// The operation was done, and has written nothing (`OperationConf`).
    pub(super) fn on_operation_conf(&mut self, link: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader::new(body, "OperationConf");
        let request = reader.u32()?;
        let result = reader.rest();
        let call = self.calls.answered(request, Stage::Sent(link))?;
        if !matches!(call.work, Work::Read | Work::Write(_)) {
            return Err(Malformed("OperationConf: not for an operation"));
        }
        if call.owner == Owner::Nobody {
            if call.committing {
                self.learn(request, message::Outcome::Aborted);
            }
            self.release(request);
            return Ok(());
        }
        let is_settled = call.dependency == Epoch::default();
        let (owner, sharers) = self.calls.take_owners(request);
        for &owner in &sharers {
            self.tell_done(request, owner, result);
        }
        self.calls.put_back(request, sharers);
        if !(is_settled && self.collect(owner, result)) {
            self.tell_done(request, owner, result);
        }
        self.release(request);
        Ok(())
    }

    /// Does what [`Client::tell_done`] would for an ordinary result that leaves its batch unfinished. Returns false for any other.
    #[inline(always)]
    fn collect(&mut self, owner: Owner, result: &[u8]) -> bool {
        let Owner::Part { batch, operation } = owner else { return false };
        let has_room = self.result_bytes() + result.len() <= self.setup.bounds.result_bytes / 2;
        let batch = self.batches.get_mut(batch);
        let is_ordinary = has_room
            && batch.left > 1
            && batch.results.bytes() + result.len() <= batch.bytes_max
            && result.first() != Some(&(ResultCode::RowTooBig as u8));
        if is_ordinary {
            batch.results.set(operation.into(), result);
            batch.left -= 1;
            self.batches.bytes += result.len();
        }
        is_ordinary
    }

    /// The write was done, and is committed (`WriteConf`).
    pub(super) fn on_write_conf(&mut self, link: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader::new(body, "WriteConf");
        let (request, epoch) = (reader.u32()?, Epoch(reader.u64()?));
        let call = self.calls.answered(request, Stage::Sent(link))?;
        if !matches!(call.work, Work::Write(_)) {
            return Err(Malformed("WriteConf: not for a write"));
        }
        if call.owner == Owner::Nobody {
            self.learn(request, message::Outcome::Committed(epoch));
            self.release(request);
            return Ok(());
        }
        self.deliver_write(request, epoch, Some(reader.rest()));
        Ok(())
    }

    /// Answers a committed write with its result, or reports that the result is lost.
    #[inline]
    pub(super) fn deliver_write(&mut self, slot: u32, epoch: Epoch, result: Option<&[u8]>) {
        let (is_held, owner) = (self.note_commit(slot, epoch), self.calls.get(slot).owner);
        let room = match result {
            Some(result) if is_held && result.len() > SMALL_RESULT => {
                self.room_for_results(owner, result.len())
            }
            Some(result) => self.room_in_batch(owner, result),
            None => Ok(()),
        };
        let result = result
            .filter(|_| room.is_ok())
            .ok_or_else(|| self.result_lost(slot, TransactionState::Committed, epoch, room.as_ref().err()));
        match is_held {
            true => self.hold(slot, epoch, Results::of(result)),
            false => self.tell_write(slot, result),
        }
    }

    /// Answers a write that is committed and durable enough, and frees its call.
    #[inline]
    pub(super) fn tell_write(&mut self, slot: u32, result: Result<&[u8], Failure>) {
        let owner = std::mem::replace(&mut self.calls.get_mut(slot).owner, Owner::Nobody);
        self.note_in_batch(owner, self.calls.get(slot).dependency());
        self.tell_operation(owner, result);
        self.release(slot);
    }

    /// Answers an operation that has written nothing. It fails if there is no room for its result.
    #[inline]
    fn tell_done(&mut self, slot: u32, owner: Owner, result: &[u8]) {
        if result.first() == Some(&(ResultCode::RowTooBig as u8))
            && let Owner::Part { batch, operation } = owner
            && let token = self.batches.get_mut(batch).token
            && self.may_start_job(token)
        {
            return self.defer(batch, operation, self.calls.get(slot).body.clone());
        }
        let result = self.room_in_batch(owner, result).map(|()| result).map_err(Failure::from);
        self.tell_dependent(owner, result, self.basis(slot, TransactionState::Aborted));
    }

    /// Answers a read that had no call. Returns false for a row with large values, which needs one.
    #[inline]
    pub(super) fn tell_read(&mut self, owner: Owner, result: &[u8], dependency: Dependency) -> bool {
        let is_whole = result.first() != Some(&(ResultCode::RowTooBig as u8));
        if is_whole {
            self.note_in_batch(owner, dependency);
            let result = self.room_in_batch(owner, result).map(|()| result).map_err(Failure::from);
            self.tell_operation(owner, result);
        }
        is_whole
    }

    /// Whether a result can be held until the rest of its batch, if any, is answered.
    #[inline]
    fn room_in_batch(&self, owner: Owner, result: &[u8]) -> Result<(), Error> {
        match owner {
            Owner::Part { batch, .. } if result.len() > SMALL_RESULT => self
                .batches
                .room(batch, result.len())
                .and_then(|()| self.room_for_results(owner, result.len())),
            _ => Ok(()),
        }
    }

    /// Bytes of results that are in memory here.
    pub(super) fn result_bytes(&self) -> usize {
        self.batches.bytes
            + self.held.bytes()
            + self.ranges.bytes()
            + self.handed_out.as_ref().map_or(0, |handed_out| handed_out.bytes())
    }

    /// Whether there may be so many more bytes of results for this owner.
    #[inline]
    pub(super) fn room_for_results(&self, owner: Owner, bytes: usize) -> Result<(), Error> {
        let (used, limit) = (self.result_bytes(), self.setup.bounds.result_bytes);
        if used + bytes <= limit / 2 {
            return Ok(());
        }
        self.room_under_pressure(owner, ResultDemand { bytes, collected: 0, used, limit })
    }

    #[cold]
    fn room_under_pressure(&self, owner: Owner, mut demand: ResultDemand) -> Result<(), Error> {
        let token = match owner {
            Owner::Operation(token) | Owner::Request(token) => Some(token),
            Owner::Part { batch, .. } => self.batches.slots[batch as usize].as_ref().map(|batch| {
                demand.collected = batch.results.bytes();
                batch.token
            }),
            Owner::Piece(number) => self.ranges.token(number),
            Owner::Nobody => None,
        };
        if self.handed_out.as_ref().map_or(demand.fits(), |handed_out| handed_out.admits(token, demand)) {
            return Ok(());
        }
        let text = format!("{} bytes of results are waiting to be read by clients", demand.used);
        Err(Error::new(ErrorCode::Overloaded, text))
    }

    /// The operation or step of a scan was not tried (`OperationRef`).
    pub(super) fn on_operation_ref(&mut self, link: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let (request, error) = message::operation_ref(body)?;
        let call = self.calls.answered(request, Stage::Sent(link))?;
        if matches!(call.work, Work::Statement(_) | Work::Question) {
            return Err(Malformed("OperationRef: not for an operation"));
        }
        self.refused(request, error, None, TransactionState::Aborted);
        Ok(())
    }

    pub(super) fn submit_scan(&mut self, token: u64, request: Request, within: Within) {
        let Request::ScanStep { table, schema_version, partition, cursor, rows, program, deadline } = request
        else {
            panic!("{request:?} is no step of a scan");
        };
        let work = Work::Scan { table, schema_version, cursor, rows };
        let terms = self.terms(deadline, within);
        let opened = self.check_scan(partition, &program).and_then(|()| {
            self.open_call(work, Owner::Request(token), terms, partition, |body| body.put(&program))
        });
        match opened {
            Ok(slot) => self.launch(slot),
            Err(error) => self.answer_error(token, error),
        }
    }

    pub(super) fn check_scan(&self, partition: PartitionId, program: &[u8]) -> Result<(), Error> {
        let partitions = self.partitions()?;
        if partition.0 >= partitions {
            let text =
                format!("partition {partition} is out of range: there are {partitions}, numbered from 0");
            return Err(Error::new(ErrorCode::Malformed, text));
        }
        if program.len() > OPERATION_BODY_MAX {
            let text =
                format!("a program of {} bytes exceeds the limit of {OPERATION_BODY_MAX}", program.len());
            return Err(Error::new(ErrorCode::TooLarge, text));
        }
        if message::changes_through(program).is_none() && LockingProgram::parse(program).is_none() {
            BodyRef::parse(OperationKind::Read, program)?;
        }
        Ok(())
    }

    /// Rows (`ScanConf`).
    pub(super) fn on_scan_conf(&mut self, link: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader::new(body, "ScanConf");
        let conf = ScanConf::parse(&mut reader)?;
        let call = self.calls.answered(conf.request, Stage::Sent(link))?;
        if !matches!(call.work, Work::Scan { .. }) {
            return Err(Malformed("ScanConf: not for a scan"));
        }
        let owner = call.owner;
        if let Err(error) = self.room_for_results(owner, body.len()) {
            self.conclude_failed(conf.request, error, None, TransactionState::Aborted);
            return Ok(());
        }
        let mut rows = Results::new(0);
        for _ in 0..conf.rows {
            rows.push(reader.block()?);
        }
        reader.finish()?;
        let owner = std::mem::replace(&mut self.calls.get_mut(conf.request).owner, Owner::Nobody);
        if let Owner::Request(token) = owner {
            let basis = self.basis(conf.request, TransactionState::Aborted);
            self.answer_on(token, Answer::Scan { cursor: conf.cursor, rows }, basis);
        }
        self.release(conf.request);
        Ok(())
    }

    /// Whether all that the call uses is in the newest catalog that is known here, or may be in one that is on its way.
    pub(super) fn fits_catalog(&self, call: &Call) -> bool {
        /// The threads of a process share their catalogs, so a caller can be ahead of its client. The number of attempts is
        /// limited, because the table may instead be one of a cluster that this one has replaced.
        const AHEAD_ATTEMPTS: u32 = 24;
        let fits = |id: TableId, version: u32| {
            self.catalog.has_version(id, version)
                || id.0 >= self.catalog.next_table && call.attempts < AHEAD_ATTEMPTS
        };
        let count = match call.work {
            Work::Scan { table, schema_version, .. } => return fits(table, schema_version),
            Work::Range { table, schema_version, index, .. } => {
                let mut indexes = self.catalog.owner_of(table).into_iter().flat_map(|table| &table.indexes);
                return fits(table, schema_version)
                    && indexes.any(|known| known.id == index && !known.state.is_going());
            }
            Work::Query(target) => return self.knows_target(target),
            Work::Read | Work::Write(_) => 1,
            Work::Statement(statement) => statement.operations,
            Work::Question => return true,
        };
        let mut reader = Reader::new(&call.body, "operations");
        (0..count).all(|_| {
            OperationRef::parse(&mut reader)
                .is_ok_and(|operation| fits(operation.table, operation.schema_version))
        })
    }
}
