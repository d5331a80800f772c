//! Batches of single-row autocommit writes at their primary. See `docs/internals/transactions.md`.
//!
//! Most such writes meet no other transaction, so they need no transaction state, lock or write set of their own. A batch holds
//! the new rows of consecutive requests in one buffer, marks their keys, and waits for one acknowledgement.
//!
//! A batched write is equivalent to a prepared write set. Code that could observe that write set or its lock must first *promote*
//! the write, which creates both. The rest of the worker therefore never deals with batches.

use hashbrown::HashTable;
use smallvec::SmallVec;
use twofold_proto::{
    ids::{Epoch, Incarnation, TableSet, TransactionId},
    limits::LINK_BYTES_MAX,
    link::links::LinkId,
    message::{
        Coordinator, Image, IndependentWrite, Kind, LockOptions, Outcome, Participant, WriteSetHeader,
    },
    operation::{
        OperationRef,
        change::{Notes, RowChange},
        evaluate::{Action as Change, CurrentRow, evaluate_with},
        metadata_lock::Binding,
        reply::LONG_RESULTS_BYTES_MAX,
    },
    wire::{Reader, Writer},
};
use twofold_redis::operation::is_command;
use twofold_storage::{lock::LockKey, place::Place};

use super::{former_key::former_key, memory::may_grow, plan::WritePlan};
use crate::worker::{
    Worker,
    ahead::prefetch_end,
    context::{Action, BYTES_PER_UNIT, Context, ROW_WORK, outstanding},
    participant::{Origin, ParticipantState, reservation},
    replica::{Part, WriteSets},
    slab::Slab,
};

/// A batch is closed when it reaches either size. Load limits are checked once per batch, so they can be exceeded by as much.
const BATCH_WRITES_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 48 << 10;
/// The size of an operation and its current row, beyond which an ordinary write set is cheaper because it copies less.
const ROW_BYTES_MAX: usize = 8 << 10;
/// Batches that are kept for their buffers.
const SPARE_BATCHES_MAX: usize = 32;

/// One write of a batch.
#[derive(Debug)]
struct BatchedWrite {
    place: Place,
    /// The number of its write set in the partition.
    number: u64,
    /// These three are from its [`IndependentWrite`].
    request: u32,
    transaction: u64,
    commit_number: u64,
    /// The position of its image in [`Batch::bytes`]. Its result follows.
    start: u32,
    image_length: u32,
    result_length: u16,
    /// See [`reservation`].
    index_units: Option<u16>,
    /// Whether it has left the batch.
    is_promoted: bool,
}

impl BatchedWrite {
    fn reserved(&self) -> u32 {
        reservation(self.image_length, self.index_units)
    }
}

/// Writes of one client in one epoch, whose partitions have the same backup.
#[derive(Debug, Default)]
struct Batch {
    client: LinkId,
    session: Incarnation,
    /// `None` if this worker has the only replica.
    backup: Option<LinkId>,
    stamp: Epoch,
    /// The tables of its writes that are not promoted, and possibly more.
    tables: TableSet,
    writes: Vec<BatchedWrite>,
    bytes: Vec<u8>,
}

impl Batch {
    fn may_write(&self, tables: TableSet, through: Epoch) -> bool {
        self.stamp <= through && self.tables.intersects(tables)
    }

    /// The image and the result of a write, as a write set holds them.
    #[inline]
    fn body(&self, write: &BatchedWrite) -> &[u8] {
        &self.bytes[write.start as usize..][..write.image_length as usize + usize::from(write.result_length)]
    }
}

/// Marks the key of a batched write. Keys with the same tag share a mark, so at most one of them is batched.
#[derive(Clone, Copy, Debug)]
struct Mark {
    /// See [`mark_of`].
    key: u64,
    slot: u32,
    index: u32,
}

#[inline]
fn mark_of(place: Place) -> u64 {
    u64::from(place.table.0) << 32 | u64::from(place.tag)
}

#[inline]
fn hash(mark: u64) -> u64 {
    mark.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// The batches that are not committed yet.
///
/// Each write that is not promoted has exactly one mark, and its key has no lock.
#[derive(Debug, Default)]
pub(in crate::worker) struct Batches {
    all: Slab<Batch>,
    /// The slots of those that still take writes, one for each backup. Empty between runs of key requests.
    open: SmallVec<[u32; 2]>,
    marks: HashTable<Mark>,
    #[expect(clippy::vec_box, reason = "the slab holds boxes")]
    spare: Vec<Box<Batch>>,
    /// The result of the write that is being evaluated.
    result: Vec<u8>,
}

impl Batches {
    /// The number of batched writes.
    #[inline]
    pub fn len(&self) -> usize {
        self.marks.len()
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn oldest_stamp(&self) -> Option<Epoch> {
        self.all.iter().map(|(_, batch)| batch.stamp).min()
    }

    /// Whether a write to a key with this tag is batched.
    pub fn has(&self, place: Place) -> bool {
        self.find(place).is_some()
    }

    #[inline]
    fn find(&self, place: Place) -> Option<Mark> {
        let key = mark_of(place);
        self.marks.find(hash(key), |mark| mark.key == key).copied()
    }

    #[inline]
    fn unmark(&mut self, place: Place) {
        let key = mark_of(place);
        self.marks.find_entry(hash(key), |mark| mark.key == key).expect("batched writes are marked").remove();
    }

    fn recycle(&mut self, mut batch: Box<Batch>) {
        if self.spare.len() < SPARE_BATCHES_MAX {
            batch.writes.clear();
            batch.bytes.clear();
            self.spare.push(batch);
        }
    }

    /// Checks the marks. Returns the writes' shares of `Memory::pending_bytes` and `Memory::reserved_bytes`.
    pub fn check(&self) -> (usize, usize) {
        assert!(self.open.is_empty(), "batches are left open");
        let (mut writes, mut bytes, mut reserved) = (0, 0, 0);
        for (slot, batch) in self.all.iter() {
            for (write, index) in batch.writes.iter().zip(0..).filter(|(write, _)| !write.is_promoted) {
                assert!(self.find(write.place).is_some_and(|mark| (mark.slot, mark.index) == (slot, index)));
                writes += 1;
                bytes += write.image_length as usize;
                reserved += write.reserved() as usize;
            }
        }
        assert_eq!(writes, self.len(), "marks of batched writes");
        (bytes, reserved)
    }

    /// Lets the open batches wait for their backups. This must precede any other handling of requests or tasks.
    pub fn close_batches(&mut self, cx: &mut Context) {
        while let Some(slot) = self.open.pop() {
            let batch = self.all.get(slot).expect("it is open");
            let (writes, bytes) = (batch.writes.len(), batch.bytes.len());
            let Batch { client, backup, stamp, tables, .. } = *batch;
            if writes == 0 {
                let batch = self.all.remove(slot).expect("it is open");
                self.recycle(batch);
                continue;
            }
            cx.peers.opened(client, writes);
            cx.epochs.open(stamp);
            cx.epochs.note_write(stamp);
            cx.demand.note_write(stamp);
            cx.pacing.charge(writes as u64 * ROW_WORK + (bytes / BYTES_PER_UNIT) as u64);
            cx.counters.writes += writes as u64;
            cx.counters.write_sets += writes as u64;
            cx.counters.batched_writes += writes as u64;
            #[cfg(feature = "mutations")]
            let backup = backup.filter(|_| !cx.mutated(crate::mutation::Mutation::CommitWithoutReplicas));
            request_acknowledgement(cx, backup);
            let position = backup.and_then(|link| outstanding(&cx.links, link));
            let witnesses = cx.witnesses(stamp, tables);
            cx.waits.add(position.into_iter().chain(witnesses), Action::Batch(slot), &mut cx.tasks);
        }
    }

    /// Promotes the batched write of a key, if there is one.
    #[inline]
    pub fn promote_key(
        &mut self,
        cx: &mut Context,
        participant: &mut ParticipantState,
        write_sets: &mut WriteSets,
        &LockKey { table, partition, tag, .. }: &LockKey<'_>,
    ) {
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::LockPastBatch) {
            return;
        }
        if !self.marks.is_empty()
            && let Some(mark) = self.find(Place { table, partition, tag })
        {
            self.promote(cx, participant, write_sets, mark.slot, mark.index as usize);
        }
    }

    /// Whether [`Batches::promote_tables`] could find a write.
    pub fn has_writes_to(&self, tables: TableSet, through: Epoch) -> bool {
        !self.marks.is_empty() && self.all.iter().any(|(_, batch)| batch.may_write(tables, through))
    }

    /// Promotes at least the batched writes to these tables that are stamped with this epoch or an earlier one.
    pub fn promote_tables(
        &mut self,
        cx: &mut Context,
        participant: &mut ParticipantState,
        write_sets: &mut WriteSets,
        tables: TableSet,
        through: Epoch,
    ) {
        if self.marks.is_empty() {
            return;
        }
        let slots: Vec<u32> = self
            .all
            .iter()
            .filter(|(_, batch)| batch.may_write(tables, through))
            .map(|(slot, _)| slot)
            .collect();
        for slot in slots {
            let batch = self.all.get_mut(slot).expect("just listed");
            batch.tables = TableSet::EMPTY;
            for index in 0..batch.writes.len() {
                self.promote(cx, participant, write_sets, slot, index);
            }
        }
    }

    /// Promotes all batched writes.
    pub fn promote_all(
        &mut self,
        cx: &mut Context,
        participant: &mut ParticipantState,
        write_sets: &mut WriteSets,
    ) {
        self.promote_tables(cx, participant, write_sets, TableSet::ALL, cx.epoch);
    }

    /// Gives a batched write the transaction state, lock and write set of an ordinary prepared write.
    fn promote(
        &mut self,
        cx: &mut Context,
        participant: &mut ParticipantState,
        write_sets: &mut WriteSets,
        slot: u32,
        index: usize,
    ) {
        debug_assert!(self.open.is_empty(), "a write is promoted while batches are open");
        let write = &mut self.all.get_mut(slot).expect("it has a write").writes[index];
        if std::mem::replace(&mut write.is_promoted, true) {
            return;
        }
        cx.counters.promoted_writes += 1;
        let batch = self.all.get(slot).expect("it has a write");
        let (write, client, backup) = (&batch.writes[index], batch.client, batch.backup);
        let header = header(batch, write, cx.coordinator_here());
        let (place @ Place { table, partition, tag }, reserved) = (write.place, write.reserved());
        let BatchedWrite { request, commit_number, image_length, result_length, .. } = *write;
        let mut write_set = write_sets.recycled();
        write_set.reset(header, None, &[Participant { partition, operations: 1 }]);
        write_set.images.extend_from_slice(batch.body(write));
        self.unmark(place);

        // The client's count of open requests passes from the batch to the new state.
        cx.peers.ended(client, 1);
        let (image, result) = write_set.images.split_at(image_length as usize);
        let key = Image::parse(&mut Reader::new(image, "image")).expect("written here").key;
        let origin = Origin::Independent { client, request, commit_number };
        let key = LockKey { table, partition, tag, key };
        let owner =
            participant.adopt_batched(cx, header.transaction, origin, &key, (image_length, reserved), result);

        (write_set.local, write_set.place, write_set.commits_at) = (Some(owner), Some(place), backup);
        write_set.tables.insert(table);
        write_set.reply_length = result_length;
        let write_set = write_sets.open_write_set(cx, write_set);
        participant.note_write_set(owner, partition, write_set);
        cx.epochs.open(header.prepared);
        request_acknowledgement(cx, backup);
        write_sets.await_confirmation(cx, write_set);
    }
}

impl Worker {
    /// Runs a write that its plan [can batch](WritePlan::can_batch). Returns false, without any effect, if it needs an ordinary
    /// transaction. That includes every write that fails with an error.
    #[inline]
    pub(in crate::worker) fn batch_write(
        &mut self,
        client: LinkId,
        write: &IndependentWrite,
        (operation, binding): (&OperationRef<'_>, Option<Binding>),
        place: Place,
        plan: &WritePlan,
    ) -> bool {
        let (Place { table, partition, tag }, schema) = (place, &*plan.schema);
        let state = &self.cx.partitions[partition];
        // Only with these replicas is a write set committed as soon as all of them have it.
        let backup = match state.replicas[..] {
            [] if state.serving => None,
            [(link, Part::Counts)] if state.serving => Some(link),
            _ => return false,
        };
        let key = LockKey { table, partition, tag, key: operation.key };
        if self.batches.find(place).is_some()
            || self.participant.locks().find(&key).is_some()
            || self.participant.has_range_locks(table)
            || plan.has_cold_rows && self.cold.bars_batching(&mut self.cx, place, operation)
        {
            return false;
        }
        let Some(slot) = self.open_batch(client, backup) else { return false };
        let session = self.batches.all.get(slot).expect("it is open").session;
        self.cx.scratch.clear();
        self.batches.result.clear();
        self.cx.store.forget_dependency();
        let (mut commanded, mut events) = (None, Vec::new());
        if is_command(operation) {
            let mut result = std::mem::take(&mut self.batches.result);
            let is_short = operation.body.len() <= ROW_BYTES_MAX;
            let Some((action, note)) =
                is_short.then(|| self.evaluate_for_batch(operation, &key, &mut result)).flatten()
            else {
                return false;
            };
            (commanded, events) = (Some(action), note);
            self.batches.result = result;
        }
        let stored = self.cx.store.row(table, partition, tag, operation.key);
        if operation.body.len() + stored.map_or(0, |row| row.body().len()) > ROW_BYTES_MAX
            || self.disowned.contains(TransactionId { session, number: write.number })
        {
            return false;
        }

        let current = stored.map(|row| CurrentRow::stored(schema, row));
        let (body, result) = (&mut self.cx.scratch, &mut self.batches.result);
        let (expressions, time) = (&self.cx.expressions, self.cx.time);
        let change = commanded.map_or_else(
            || evaluate_with(expressions, schema, operation, current.as_ref(), time, body, result),
            Ok,
        );
        self.cx.pacing.charge((expressions.take_cost() / BYTES_PER_UNIT) as u64);
        let row = match change {
            // A replica keeps no longer result.
            _ if result.len() > LONG_RESULTS_BYTES_MAX => {
                *result = Vec::new();
                return false;
            }
            Ok(Change::Put { expiry }) => Some((expiry, &self.cx.scratch[..])),
            Ok(Change::Delete) => None,
            Ok(Change::Nothing) | Err(_) => {
                let result = std::mem::take(result);
                self.cx.report_dependency(client, write.request);
                self.cx.answer_operation(client, write.request, &result);
                self.batches.result = result;
                self.cx.counters.writes += 1;
                return true;
            }
        };
        let rows = (current.as_ref(), row.map(|(_, body)| body));
        if plan.rules.is_some()
            && plan.check_rules(&self.cx, (operation, binding), LockOptions::default(), rows).is_err()
        {
            return false;
        }
        let former_key = former_key(plan, current.as_ref(), row.map(|(_, body)| (plan.version, body)));
        let notes =
            Notes { key_values: if events.is_empty() { &former_key } else { &events }, ..Notes::default() };
        let noted = super::before_image::with_before_image(&self.cx, &key, notes);
        let notes = noted.as_ref().map_or(notes, |key_values| Notes { key_values, ..notes });
        let replaced = current.map(|old| (old.row.body().len(), old.expiry));
        let grows = row.is_some_and(|(expiry, body)| may_grow((body.len(), expiry), replaced));
        let index_units = grows.then_some(plan.index_units);
        let bytes = Image::HEADER_BYTES + operation.key.len() + self.cx.scratch.len() + notes.bytes();
        if !self.has_ample_memory(bytes, index_units)
            || current.is_none() && self.cx.store.is_crowded(table, partition, tag)
        {
            return false;
        }

        let coordinator = self.cx.coordinator_here();
        let Batches { all, marks, result, .. } = &mut self.batches;
        let batch = all.get_mut(slot).expect("it is open");
        let start = batch.bytes.len();
        let schema_version = plan.version as u16;
        let image = Image { table, schema_version, tag, key: operation.key, row };
        RowChange { image, notes }.encode(&mut batch.bytes);
        let image_length = batch.bytes.len() - start;
        batch.bytes.put(result);
        let number = self.cx.partitions.next_number(partition);
        let batched = BatchedWrite {
            place,
            number,
            request: write.request,
            transaction: write.number,
            commit_number: write.commit_number,
            start: start as u32,
            image_length: image_length as u32,
            result_length: result.len() as u16,
            index_units,
            is_promoted: false,
        };
        if let Some(link) = backup.and_then(|link| self.cx.links.get_mut(link)) {
            link.send(Kind::CommitOrd as u8, 0, |out| {
                let before = out.len();
                header(batch, &batched, coordinator).encode(out);
                Participant { partition, operations: 1 }.encode(out);
                out.put(&batch.bytes[start..]);
                prefetch_end(out, out.len() - before);
            });
        }
        let mark = Mark { key: mark_of(place), slot, index: batch.writes.len() as u32 };
        marks.insert_unique(hash(mark.key), mark, |mark| hash(mark.key));
        self.cx.memory.add_pending(image_length, batched.reserved() as usize);
        batch.tables.insert(table);
        batch.writes.push(batched);
        let is_full = batch.writes.len() >= BATCH_WRITES_MAX || batch.bytes.len() >= BATCH_BYTES_MAX;
        if plan.redis_database.is_some() && self.redis.has_heads(table) {
            let (is_put, body) = (row.is_some(), std::mem::take(&mut self.cx.scratch));
            self.redis.note_head_write(&mut self.cx, place, operation.key, is_put.then_some(&body));
            self.cx.scratch = body;
        }
        if is_full {
            self.batches.close_batches(&mut self.cx);
        }
        true
    }

    /// The slot of the open batch for a backup. A new one is opened only if nothing could refuse or delay a write.
    #[inline]
    fn open_batch(&mut self, client: LinkId, backup: Option<LinkId>) -> Option<u32> {
        let Batches { all, open, .. } = &self.batches;
        let found = open.iter().find(|&&slot| all.get(slot).is_some_and(|batch| batch.backup == backup));
        found.copied().or_else(|| self.new_batch(client, backup))
    }

    fn new_batch(&mut self, client: LinkId, backup: Option<LinkId>) -> Option<u32> {
        let lag = backup.and_then(|link| self.cx.links.get(link)).map_or(0, |link| link.kept_bytes());
        let is_clear = self.cx.has_lease()
            && !self.write_sets.holds_commits(&self.cx)
            && lag <= LINK_BYTES_MAX
            && self.check_load(client).is_ok()
            && self.redo.takes_writes(&self.cx);
        if !is_clear {
            return None;
        }
        let mut batch = self.batches.spare.pop().unwrap_or_default();
        (batch.client, batch.session, batch.backup) = (client, self.cx.session(client), backup);
        (batch.stamp, batch.tables) = (self.cx.epoch, TableSet::EMPTY);
        let slot = self.batches.all.insert(batch);
        self.batches.open.push(slot);
        Some(slot)
    }

    /// The backup has a batch, which commits the writes that are still in it. A change of view would have promoted them.
    pub(in crate::worker) fn commit_batch(&mut self, slot: u32) {
        let batch = self.batches.all.remove(slot).expect("a batch stays until it is acknowledged");
        let (coordinator, mut committed) = (self.cx.coordinator_here(), 0);
        self.for_each_row(
            &batch.writes,
            |write| write.place,
            |worker, write| {
                if write.is_promoted {
                    return;
                }
                let (header, body) = (header(&batch, write, coordinator), batch.body(write));
                #[cfg(feature = "mutations")]
                worker.cx.note_confirmed(&header);
                worker.settle(
                    &header,
                    body,
                    write.result_length.into(),
                    Outcome::Committed(batch.stamp),
                    true,
                );
                worker.cx.answer_write(
                    batch.client,
                    write.request,
                    batch.stamp,
                    &body[write.image_length as usize..],
                );
                worker.batches.unmark(write.place);
                worker.cx.memory.remove_pending(write.image_length as usize, write.reserved() as usize);
                committed += 1;
            },
        );
        self.cx.peers.ended(batch.client, committed);
        self.cx.counters.commits += committed as u64;
        self.cx.pacing.charge(committed as u64 * ROW_WORK + (batch.bytes.len() / BYTES_PER_UNIT) as u64);
        self.cx.epochs.close(batch.stamp);
        self.batches.recycle(batch);
    }
}

/// The header of a batched write's write set.
#[inline]
fn header(batch: &Batch, write: &BatchedWrite, coordinator: Coordinator) -> WriteSetHeader {
    WriteSetHeader {
        partition: write.place.partition,
        number: write.number,
        transaction: TransactionId { session: batch.session, number: write.transaction },
        commit_number: write.commit_number,
        coordinator,
        prepared: batch.stamp,
        stamp: batch.stamp,
        refusal: false,
        participants: 1,
        images: 1,
    }
}

fn request_acknowledgement(cx: &mut Context, link: Option<LinkId>) {
    if let Some(link) = link.and_then(|link| cx.links.get_mut(link)) {
        link.want_acknowledgement();
    }
}
