//! Runs a worker's step of a range write. See `docs/internals/range-writes.md`.
//!
//! A step works in *chunks*. It first finds the matching rows of a chunk, and makes sure that it can lock them all. It then writes them
//! as ordinary operations, in the same event-loop iteration. It waits only for prepared transactions, and only before a chunk.

use twofold_proto::{
    catalog::{Index, schema::Schema},
    error::Error,
    ids::{PartitionId, TransactionId},
    limits::TRANSACTION_BYTES_MAX,
    operation::{
        BodyRef, LockMode, Operation, OperationRef,
        evaluate::{CurrentRow, holds_with},
        filter::Filter,
        metadata_lock::{Binding, Intent},
        range_lock::LockedRange,
        range_write::{RangeResult, RangeWrite},
        result::ResultRef,
    },
    partition_set::PartitionSet,
    placement::KeyHash,
    row::{index::EntryRange, key::distribution_hash},
    wire::{Reader, Writer, put_block_with},
};
use twofold_redis::operation::is_command;
use twofold_storage::{
    fragment::row_tag,
    lock::{LockKey, Mode},
    place::Place,
};

use super::{
    ParticipantState,
    children::prepared_putting,
    local::{Local, Wait},
    lock_wait::Blocker,
    statement::{Progress, RESULT_FRAME},
};
use crate::worker::{
    Worker,
    ahead::WIDE_GROUP,
    context::{BYTES_PER_UNIT, Context, ROW_WORK},
};

/// The chunks of a resumable step.
const CHUNKS_MAX: u32 = 16;
/// How many transactions a chunk waits for before its step is declined. A busy range may never be without a prepared write.
const WAITS_MAX: u32 = 8;
/// The work of testing a row.
const FILTER_WORK: u64 = 5;
/// A step takes no further chunk once its follow-ups have half of this size, and is declined if they exceed it.
const FOLLOW_UP_BYTES_MAX: usize = TRANSACTION_BYTES_MAX / 4;

/// A step that is in progress.
#[derive(Debug, Default)]
pub(in crate::worker) struct RangeStep {
    /// The first entry of the next chunk.
    from: Vec<u8>,
    chunks: u32,
    waits: u32,
    /// The last transaction that it has waited for. A large one ends partition by partition, and counts once.
    awaited: Option<TransactionId>,
    result: RangeResult,
}

impl RangeStep {
    /// Whether it has run operations that the TC has not counted.
    pub(super) fn has_operations(&self) -> bool {
        !self.result.partitions.is_empty()
    }
}

/// What a step looks for.
struct Target<'a> {
    schema: &'a Schema,
    request: &'a RangeWrite,
    filter: Filter<'a>,
    /// The partition of the step's hash.
    partition: PartitionId,
    /// The write of each row, without its conditions and its key.
    write: OperationRef<'a>,
    locks_ranges: bool,
}

struct Match {
    hash: KeyHash,
    place: Place,
    key: Vec<u8>,
}

impl Match {
    fn lock_key(&self) -> LockKey<'_> {
        let Place { table, partition, tag } = self.place;
        LockKey { table, partition, tag, key: &self.key }
    }
}

#[derive(Default)]
struct Chunk {
    rows: Vec<Match>,
    /// The parts of the ranges that it has examined.
    covered: Vec<EntryRange>,
    /// The first entry that it has not.
    next: Option<Vec<u8>>,
}

/// Why a chunk cannot be written now.
enum Obstacle {
    /// The client must run the statement in another way.
    Declined,
    Prepared(Blocker),
    Waits(Wait),
    /// The transaction cannot go on.
    Failed(Error),
}

impl Worker {
    /// Runs the next chunk of a step, which has this position in its request. The error says whether the transaction can go on.
    #[inline(never)]
    pub(in crate::worker) fn write_range(
        &mut self,
        (slot, position): (u32, u16),
        schema: &Schema,
        operation: &OperationRef<'_>,
        binding: Option<Binding>,
    ) -> Result<Progress, (bool, Error)> {
        let request = RangeWrite::of(operation).map_err(|malformed| (true, malformed.into()))?;
        let parsed = request.template().and_then(|write| Ok((write, write.parse_body()?)));
        let (write, body) = parsed.map_err(|malformed| (true, malformed.into()))?;
        let mut unconditional = Vec::new();
        BodyRef { conditions: Filter::default(), ..body }.encode(&mut unconditional);
        let target = Target {
            schema,
            request: &request,
            filter: body.conditions,
            partition: operation.hash.partition(self.cx.config.partitions),
            write: OperationRef { body: &unconditional, ..write },
            locks_ranges: binding.is_some_and(|binding| binding.intent == Intent::Ranges),
        };
        let local = self.participant.locals.get_mut(slot).expect("it runs");
        // A row's operation must not wait, because it could not be resumed.
        local.statement.as_mut().expect("it runs").tentative = true;
        let mut step = local.extra.get_or_insert_default().range_step.take().unwrap_or_else(|| {
            let from = request.rest.cursors.first().map(|(_, entry)| entry.clone()).unwrap_or_default();
            Box::new(RangeStep { from, ..RangeStep::default() })
        });
        let lists_keys = !request.is_resumable;
        let next = self.next_chunk(slot, &target, &step).and_then(|chunk| {
            if request.is_resumable || chunk.next.is_none() {
                let context =
                    (slot, position, binding.map(|binding| Binding { intent: Intent::Any, ..binding }));
                if target.locks_ranges {
                    self.lock_ranges(context, &target, &mut step.result)?;
                }
                self.write_chunk(context, &target.write, &chunk.rows, lists_keys, &mut step.result)?;
            }
            Ok(chunk.next)
        });
        let statement = self.participant.locals.get(slot).and_then(|local| local.statement.as_ref());
        let has_capacity = statement.expect("it runs").bytes() < FOLLOW_UP_BYTES_MAX / 2;
        let wait = match next {
            Ok(Some(next)) if request.is_resumable && has_capacity && step.chunks + 1 < CHUNKS_MAX => {
                (step.from, step.chunks, step.waits) = (next, step.chunks + 1, 0);
                Some(Wait::Turn)
            }
            Ok(next) => {
                step.result.rest.cursors.extend(next.map(|entry| (target.partition, entry)));
                None
            }
            Err(Obstacle::Waits(wait)) => Some(wait),
            Err(Obstacle::Prepared(blocker)) if step.waits < WAITS_MAX => {
                let awaited = match blocker {
                    Blocker::Lock(_, holder) => self.participant.locals.get(holder).map(|local| local.id),
                    Blocker::WriteSet(set) => self.write_sets.get(set).map(|set| set.header.transaction),
                    Blocker::Range(_) => self.participant.owner(blocker).map(|owner| owner.transaction),
                    Blocker::Writer(_) | Blocker::Transaction(_) => None,
                };
                step.waits +=
                    u32::from(awaited.is_none() || std::mem::replace(&mut step.awaited, awaited) != awaited);
                Some(self.participant.await_end(&mut self.cx, &mut self.write_sets, slot, vec![blocker]))
            }
            Err(Obstacle::Declined | Obstacle::Prepared(_)) => {
                step.result.is_declined = true;
                None
            }
            Err(Obstacle::Failed(error)) => return Err((false, error)),
        };
        let local = self.participant.locals.get_mut(slot).expect("it runs");
        if let Some(wait) = wait {
            local.extra.get_or_insert_default().range_step = Some(step);
            return Ok(Progress::Waits(wait));
        }
        let statement = local.statement.as_mut().expect("it runs");
        statement.entries.take_if(|_| step.result.is_declined);
        statement.results.put_u16(position);
        put_block_with(&mut statement.results, |out| step.result.encode(out));
        self.cx.counters.scans += 1;
        Ok(Progress::Done)
    }

    /// Finds the rows of the next chunk, if no other transaction is in their way.
    fn next_chunk(&mut self, slot: u32, target: &Target<'_>, step: &RangeStep) -> Result<Chunk, Obstacle> {
        let &Target { schema, request, .. } = target;
        let is_same_view = request.rest.view == self.cx.membership.view().number;
        if step.result.is_declined
            || request.is_everywhere && !(is_same_view && self.cx.partitions.serves_all(self.cx.own))
            || !target.locks_ranges && self.participant.has_range_locks(schema.id)
            || self.cx.store.is_disk_table(schema.id)
            || schema.parts().is_some()
            || is_command(&target.write)
        {
            return Err(Obstacle::Declined);
        }
        let index = schema.index(request.index).ok_or(Obstacle::Declined)?;
        let is_rival = |(other, local): &(u32, &Local)| {
            *other != slot && !local.prepared && !local.has_ended && local.tables.contains(&schema.id)
        };
        let rivals: Vec<u32> = match request.sees_pending {
            true => self.participant.locals.iter().filter(is_rival).map(|(other, _)| other).collect(),
            false => Vec::new(),
        };
        self.cx.pacing.charge((self.participant.locals.len() + self.write_sets.len()) as u64);
        let start = self.cx.pacing.start();
        if !rivals
            .iter()
            .all(|&rival| self.participant.index_pending(&mut self.cx, rival, schema, index, start))
        {
            return Err(Obstacle::Waits(Wait::Turn));
        }
        let chunk = self.participant.find_rows(&mut self.cx, target, index, &step.from, &rivals)?;
        if !request.is_resumable && chunk.next.is_some() {
            return Ok(chunk);
        }
        let is_covered = |entry: &[u8]| {
            let after = chunk.covered.partition_point(|range| *range.from <= *entry);
            chunk.covered[..after].last().is_some_and(|range| range.contains(entry))
        };
        let prepared = prepared_putting(&mut self.cx, &self.write_sets, schema, index, is_covered);
        #[cfg(feature = "mutations")]
        let prepared =
            prepared.filter(|_| !self.cx.mutated(crate::mutation::Mutation::WriteRangePastPrepared));
        if let Some(blocker) = prepared {
            return Err(Obstacle::Prepared(blocker));
        }
        for row in &chunk.rows {
            let key = row.lock_key();
            self.batches.promote_key(&mut self.cx, &mut self.participant, &mut self.write_sets, &key);
            self.participant.check_free(slot, &key)?;
        }
        Ok(chunk)
    }

    /// Locks the ranges of a step exclusively. They can reach beyond its chunk, and so meet further prepared transactions.
    fn lock_ranges(
        &mut self,
        (slot, position, binding): (u32, u16, Option<Binding>),
        &Target { schema, request, partition, .. }: &Target<'_>,
        result: &mut RangeResult,
    ) -> Result<(), Obstacle> {
        #[cfg(feature = "mutations")]
        if self.cx.mutated(crate::mutation::Mutation::WriteRangeUnlocked) {
            return Ok(());
        }
        for range in &request.ranges {
            let range = LockedRange {
                everywhere: request.is_everywhere,
                of_index: Some((request.index, range.clone())),
            };
            let mut lock = Operation::lock_range(schema, KeyHash::in_partition(partition), &range);
            lock.lock = LockMode::Exclusive;
            let lock = lock.to_bytes();
            let lock =
                OperationRef::parse(&mut Reader::new(&lock, "range lock")).map_err(|_| Obstacle::Declined)?;
            self.participant.locals.get_mut(slot).expect("it runs").count_operation(partition);
            result.partitions.push(partition);
            let progress = self.run_operation(slot, position, &lock, binding);
            let local = self.participant.locals.get_mut(slot).expect("it runs");
            local.statement.as_mut().expect("it runs").results.clear();
            check_done(progress, result)?;
        }
        Ok(())
    }

    fn write_chunk(
        &mut self,
        (slot, position, binding): (u32, u16, Option<Binding>),
        write: &OperationRef<'_>,
        rows: &[Match],
        lists_keys: bool,
        result: &mut RangeResult,
    ) -> Result<(), Obstacle> {
        for (at, Match { hash, place, key }) in rows.iter().enumerate() {
            if at.is_multiple_of(WIDE_GROUP) {
                self.cx.store.prefetch_entries(rows[at..].iter().take(WIDE_GROUP).map(|row| row.place));
            }
            self.participant.locals.get_mut(slot).expect("it runs").count_operation(place.partition);
            result.partitions.push(place.partition);
            let progress =
                self.run_operation(slot, position, &OperationRef { hash: *hash, key, ..*write }, binding);
            let local = self.participant.locals.get_mut(slot).expect("it runs");
            let statement = local.statement.as_mut().expect("it runs");
            let own = statement.results.get(RESULT_FRAME..).unwrap_or_default();
            let has_changed =
                ResultRef::parse(&mut Reader::new(own, "result")).is_ok_and(|own| own.head.changed);
            statement.results.clear();
            statement.has_new_lock = false;
            result.keys.extend(lists_keys.then(|| (key.clone(), has_changed)));
            check_done(progress, result)?;
            if statement.bytes() > FOLLOW_UP_BYTES_MAX {
                return Err(Obstacle::Declined);
            }
            (result.found, result.changed) = (result.found + 1, result.changed + u32::from(has_changed));
        }
        Ok(())
    }
}

/// Interrupts a step unless its operation has finished.
fn check_done(progress: Result<Progress, (bool, Error)>, result: &mut RangeResult) -> Result<(), Obstacle> {
    match progress {
        Ok(Progress::Done) => Ok(()),
        Ok(Progress::Waits(wait)) => {
            result.is_declined = true;
            Err(Obstacle::Waits(wait))
        }
        Ok(Progress::Conflict(Some(blocker))) => Err(Obstacle::Prepared(blocker)),
        Ok(Progress::Conflict(None)) | Err((true, _)) => Err(Obstacle::Declined),
        Err((false, error)) => Err(Obstacle::Failed(error)),
    }
}

impl ParticipantState {
    /// Tests the committed rows from an entry on, for one slice of work. `rivals` are the open transactions whose uncommitted
    /// versions count.
    fn find_rows(
        &self,
        cx: &mut Context,
        &Target { schema, request, ref filter, partition: own, ref write, .. }: &Target<'_>,
        index: &Index,
        from: &[u8],
        rivals: &[u32],
    ) -> Result<Chunk, Obstacle> {
        let rivals = || rivals.iter().filter_map(|&rival| self.locals.get(rival));
        // Finding a row's lock takes a hash of its key, which most rows that do not match are spared.
        let mut contested = PartitionSet::default();
        rivals().flat_map(|rival| rival.partitions.iter()).for_each(|here| contested.insert(here.partition));
        let is_read = |partition| {
            if request.is_everywhere { cx.partitions.serves(partition) } else { partition == own }
        };
        let mut reader = cx.store.index_reader(schema.id, index.id).ok_or(Obstacle::Declined)?;
        let (mut chunk, mut work, mut is_declined) = (Chunk::default(), 0, false);
        let mut test = |partition, row: &CurrentRow<'_>| {
            let is_match = row.is_live(cx.time) && holds_with(&cx.expressions, filter, row).ok()?;
            if !is_match && !contested.contains(partition) {
                return Some(FILTER_WORK);
            }
            let (key, table) = (row.row.key(), schema.id);
            let hash = distribution_hash(schema, key).ok()?;
            let tag = row_tag(schema, &hash, key);
            if is_match {
                chunk.rows.push(Match { hash, place: Place { table, partition, tag }, key: key.to_vec() });
                return Some(ROW_WORK + (write.body.len().max(row.row.body().len()) / BYTES_PER_UNIT) as u64);
            }
            // Its holder may have deferred an update that makes it match.
            let holder = self.locks.find(&LockKey { table, partition, tag, key });
            let holder = holder.and_then(|lock| self.locals.get(self.locks.exclusive(lock)?.0));
            holder.is_none_or(|holder| rivals().all(|rival| rival.id != holder.id)).then_some(4 * FILTER_WORK)
        };
        for range in request.ranges.iter().filter(|range| range.to.as_deref().is_none_or(|to| to > from)) {
            let range = range.rest(from.max(&range.from).to_vec(), false);
            chunk.next = reader.scan(&range, is_read, |row| {
                if work >= cx.pacing.pace().slice {
                    return false;
                }
                let cost =
                    row.map_or(Some(1), |(partition, row)| test(partition, &CurrentRow::stored(schema, row)));
                work += cost.unwrap_or_default() + (cx.expressions.take_cost() / BYTES_PER_UNIT) as u64;
                is_declined = cost.is_none();
                !is_declined
            });
            chunk.covered.push(EntryRange { to: chunk.next.clone().or(range.to), from: range.from });
            if chunk.next.is_some() {
                break;
            }
        }
        cx.pacing.charge(work + request.ranges.len() as u64);
        let has_pending = |rival: &Local| {
            chunk.covered.iter().any(|range| rival.pending_in(index.id, range).next().is_some())
        };
        if is_declined || rivals().any(has_pending) { Err(Obstacle::Declined) } else { Ok(chunk) }
    }

    /// Succeeds if the transaction can lock this key at once, and has not written it.
    fn check_free(&self, slot: u32, key: &LockKey<'_>) -> Result<(), Obstacle> {
        let Some(lock) = self.locks.find(key) else { return Ok(()) };
        match self.locks.exclusive(lock) {
            Some((holder, true)) => Err(Obstacle::Prepared(Blocker::Lock(lock, holder))),
            _ if self.locks.peek(key, slot, Mode::Exclusive).0 && self.locks.pending(lock).is_none() => {
                Ok(())
            }
            _ => Err(Obstacle::Declined),
        }
    }
}
