//! Range locks: of the rows that a scan of a SERIALIZABLE transaction reads, so that nobody changes them or puts others among them until it has
//! ended (`docs/internals/transactions.md`). The scan itself reads committed rows as any other does.

use std::{cell::Cell, collections::BTreeSet};

use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    ids::{PartitionId, TableId, TransactionId},
    message::{Image, TABLE_LOCK_TIMESTAMP, WhenLocked},
    operation::{
        LockMode, OperationRef,
        evaluate::CurrentRow,
        metadata_lock::Binding,
        range_lock::{LockedRange, Release},
        result::ResultCode,
    },
    row::RowRef,
    time::ClusterTime,
};
use twofold_storage::{
    lock::{LockId, LockKey},
    place::Place,
    range_lock::{RangeId, Rows},
};

use super::{
    ParticipantState,
    local::{LOCKED_KEY_BYTES, Local, Taken},
    lock_wait::Blocker,
    statement::Progress,
};
use crate::worker::{
    Worker,
    context::{Context, LOCK_WORK},
    replica::WriteSets,
};

/// A transaction with more pending versions at a worker is taken to have written every row of its tables.
const WRITES_EXAMINED_MAX: u32 = 8192;

/// Two ranges are taken to have a row of this worker in common if they have more than this many of its backup copies.
const COPIES_EXAMINED_MAX: u32 = 64;

/// A write that waits for range locks. Ranges that are requested later wait for it in turn, so that it cannot starve.
#[derive(Debug)]
pub(super) struct Barred {
    /// The number of the first such range.
    since: u64,
    place: Place,
    key: Vec<u8>,
    /// The schema version and the body of the new row, unless it is deleted.
    row: Option<(u16, Vec<u8>)>,
    /// Tickets of the range requests that wait for it.
    pub observers: BTreeSet<u64>,
}

impl Worker {
    /// Locks rows for a transaction, once no other one has an undecided write among them. The error says whether the transaction
    /// can go on.
    pub(in crate::worker) fn lock_range(
        &mut self,
        slot: u32,
        index: u16,
        schema: &Schema,
        operation: &OperationRef<'_>,
        binding: Option<Binding>,
    ) -> Result<Progress, (bool, Error)> {
        if let Some(release) =
            operation.parse_body().ok().and_then(|body| Release::of(operation.kind, body.row))
        {
            return Ok(self.participant.release_key(&mut self.cx, (slot, index), schema, operation, release));
        }
        let partition = operation.hash.partition(self.cx.config.partitions);
        let (wanted, gate) =
            LockedRange::with_gate(operation).map_err(|malformed| (true, malformed.into()))?;
        if wanted.everywhere && !self.cx.partitions.serves_all(self.cx.own) {
            let text = format!("node {} is taking over partitions", self.cx.own.node);
            return Err((false, Error::new(ErrorCode::NotServing, text)));
        }
        let local = self.participant.locals.get(slot).expect("it runs");
        let (age, options) = (local.age(), local.options());
        let is_tentative = local.statement.as_ref().is_some_and(|statement| statement.tentative);
        if let Some(timestamp) = gate {
            if let Some(id) = self
                .participant
                .ranges
                .add_gate(schema.id, (slot, age), partition, timestamp)
                .filter(|_| is_tentative)
            {
                self.participant.locals.get_mut(slot).expect("it runs").record_step(
                    index,
                    partition,
                    Taken::Range(id),
                );
            }
            return Ok(self.participant.plain_result(slot, index, ResultCode::Ok));
        }
        let rows = Rows { partition: (!wanted.everywhere).then_some(partition), of_index: wanted.of_index };
        let for_update = operation.lock == LockMode::Exclusive && options.table_locks == 0;
        #[cfg(feature = "mutations")]
        let for_update = for_update && !self.cx.mutated(crate::mutation::Mutation::ShareRanges);
        let (id, had) =
            self.participant.ranges.request_with(schema.id, (slot, age), partition, rows, for_update);
        if had {
            return Ok(self.participant.plain_result(slot, index, ResultCode::Ok));
        }
        let is_sql = local.held_tables.iter().any(|held| held.table == schema.id && held.is_bound);
        // A range that is only requested must not hold up a transaction whose rows it may be waiting for.
        let may_wait_for_it = |rival| {
            local.tables.contains(&schema.id)
                && self.participant.ranges.get(rival).is_some_and(|lock| !lock.is_granted())
        };
        let mut blockers: Vec<Blocker> = self
            .participant
            .ranges
            .rivals(id)
            .filter(|rival| {
                !is_sql || !may_wait_for_it(*rival) && self.participant.share_a_row(&self.cx, id, *rival)
            })
            .map(Blocker::Range)
            .collect();
        // InnoDB's gap locks do not queue behind an insert that waits.
        let passes_inserts = binding.is_some_and(|binding| binding.waits_to_read);
        blockers.extend(self.writers_among(slot, schema, id, passes_inserts));
        if blockers.is_empty() {
            self.participant.ranges.grant(id);
            if is_tentative {
                self.participant.locals.get_mut(slot).expect("it runs").record_step(
                    index,
                    partition,
                    Taken::Range(id),
                );
            }
            return Ok(self.participant.plain_result(slot, index, ResultCode::Ok));
        }
        let meets_write_set = matches!(blockers[0], Blocker::WriteSet(_));
        if is_tentative || (options.when_locked != WhenLocked::Wait && !meets_write_set) {
            self.participant.ranges.release_one(id, &mut self.participant.woken);
            self.participant.wake(&mut self.cx);
            let is_prepared = |blocker| self.participant.is_prepared(blocker);
            return Ok(Progress::Conflict(
                blockers.last().copied().filter(|_| blockers.iter().all(is_prepared)),
            ));
        }
        Ok(Progress::Waits(self.participant.await_end(&mut self.cx, &mut self.write_sets, slot, blockers)))
    }

    /// The undecided writes of others among the rows of a range: what was there before, or comes. Undone statements do not count, but
    /// those do that a later one has overwritten, as it may be undone. So do rows that are locked exclusively, unless there are too many
    /// locks to examine. Prepared ones come last.
    fn writers_among(
        &mut self,
        slot: u32,
        schema: &Schema,
        id: RangeId,
        passes_inserts: bool,
    ) -> Vec<Blocker> {
        let epoch = self.cx.epoch;
        self.batches.promote_tables(
            &mut self.cx,
            &mut self.participant,
            &mut self.write_sets,
            [schema.id].into_iter().collect(),
            epoch,
        );
        let range = self.participant.ranges.get(id).expect("just asked for");
        let (rows, is_table_lock) = (&range.rows, range.is_table_lock());
        let is_in_range = |partition| rows.partition.is_none_or(|own| own == partition);
        let examined = Cell::new(0);
        let is_among = |partition: PartitionId, image: &Image<'_>| {
            examined.set(examined.get() + 1);
            if image.table != schema.id || !is_in_range(partition) {
                return false;
            }
            let version = image.schema_version.into();
            let comes = image.row.map(|(_, body)| RowRef::new(schema, version, image.key, body));
            let goes = self.cx.store.row(image.table, partition, image.tag, image.key);
            let mut skeleton = Vec::new();
            let goes = goes.map(|row| CurrentRow::stored(schema, row.indexed(&mut skeleton)).row);
            // What cannot be read may be anywhere.
            comes.is_some_and(|row| row.map_or(true, |row| rows.have(schema, partition, &row)))
                || goes.is_some_and(|row| rows.have(schema, partition, &row))
        };
        let mut writers = Vec::new();
        let may_have_written = |local: &Local| local.is_independent() || local.tables.contains(&schema.id);
        for (other, local) in
            self.participant.locals.iter().filter(|(other, local)| *other != slot && may_have_written(local))
        {
            for here in local.partitions.iter().filter(|here| is_in_range(here.partition)) {
                let is_large = local.writes > WRITES_EXAMINED_MAX;
                let write =
                    here.writes.iter().find(|write| is_large || is_among(here.partition, &here.image(write)));
                let is_about_to_write = |lock: &LockId| {
                    examined.set(examined.get() + 1);
                    let LockKey { table, partition, tag, key } = self.participant.locks.key(*lock);
                    let locked = Image { table, schema_version: 0, tag, key, row: None };
                    self.participant.locks.exclusive(*lock).is_some_and(|(holder, _)| holder == other)
                        && match is_table_lock {
                            true => examined.get() > WRITES_EXAMINED_MAX || table == schema.id,
                            false => is_among(partition, &locked),
                        }
                };
                let lock = match write {
                    None if !local.prepared
                        && (is_table_lock
                            || examined.get() + here.locks.len() as u32 <= WRITES_EXAMINED_MAX) =>
                    {
                        here.locks.iter().copied().find(is_about_to_write)
                    }
                    write => write.map(|write| write.lock),
                };
                writers.extend(lock.map(|lock| Blocker::Lock(lock, other)));
                // A prepared transaction is decided in each partition separately.
                if lock.is_some() && !local.prepared {
                    break;
                }
            }
        }
        // A write that waits for one of this transaction's ranges must not be waited for.
        if !self.participant.ranges.holds_any(slot, schema.id)
            && self.participant.locals.get(slot).expect("it runs").options().table_locks == 0
        {
            for (&other, barred) in
                self.participant.lock_waits.barred.iter().filter(|(_, barred)| barred.since <= id.1)
            {
                let (Place { table, partition, tag }, key) = (barred.place, &barred.key[..]);
                let schema_version = barred.row.as_ref().map_or(0, |(version, _)| *version);
                let row = barred
                    .row
                    .as_ref()
                    .filter(|_| !passes_inserts)
                    .map(|(_, body)| (ClusterTime(0), &body[..]));
                if is_among(partition, &Image { table, schema_version, tag, key, row }) {
                    writers.push(Blocker::Writer(other));
                }
            }
        }
        let prepared = self.write_sets.iter().filter(|(_, write_set)| {
            let partition = write_set.header.partition;
            let is_large = examined.get() + write_set.header.images > WRITES_EXAMINED_MAX
                || write_set.applying().is_some();
            self.cx.partitions.serves(partition)
                && is_in_range(partition)
                && write_set.may_write(schema.id)
                && (is_large || write_set.images().any(|image| is_among(partition, &image)))
        });
        // The last one usually ends last, which saves looking again after each.
        writers.extend(prepared.last().map(|(number, _)| Blocker::WriteSet(number)));
        self.cx.pacing.charge(
            u64::from(examined.get()) * LOCK_WORK
                + (self.participant.locals.len() + self.write_sets.len()) as u64,
        );
        writers
    }
}

impl ParticipantState {
    /// Whether this blocker of a range belongs to a prepared transaction, which ends without waiting for another lock.
    fn is_prepared(&self, blocker: &Blocker) -> bool {
        match *blocker {
            Blocker::WriteSet(_) => true,
            Blocker::Range(_) => self
                .owner(*blocker)
                .and_then(|owner| self.locals.get(owner.slot))
                .is_some_and(|local| local.prepared),
            Blocker::Lock(..) | Blocker::Writer(_) | Blocker::Transaction(_) => false,
        }
    }

    /// Whether two overlapping ranges may have a committed row of this worker in common. Like InnoDB's gap locks, the ranges of SQL
    /// statements do not exclude each other where they are empty.
    fn share_a_row(&self, cx: &Context, own: RangeId, rival: RangeId) -> bool {
        // LOCK TABLES excludes every range.
        let of_index = |id| {
            let lock = self.ranges.get(id).filter(|lock| lock.age.0 != TABLE_LOCK_TIMESTAMP)?;
            Some(lock.rows.of_index.as_ref())
        };
        let (Some(a), Some(b)) = (of_index(own), of_index(rival)) else { return true };
        let (Some((index, a)), Some((_, b))) = (a.or(b), b.or(a)) else { return true };
        let Some(mut reader) = cx.store.index_reader(own.0, *index) else { return true };
        let (to, mut has_row, mut copies) = (a.to.iter().chain(&b.to).min(), false, 0);
        reader.visit((&a.from).max(&b.from), to.map(Vec::as_slice), |_, partition, _| {
            copies += 1;
            has_row = cx.partitions.serves(partition) || copies > COPIES_EXAMINED_MAX;
            !has_row
        });
        has_row
    }

    /// Whether a range of this table is locked or requested, or a write still waits for one.
    #[inline]
    pub fn has_range_locks(&self, table: TableId) -> bool {
        !self.ranges.is_empty() && self.ranges.of_table(table).next().is_some()
            || !self.lock_waits.barred.is_empty()
                && self.lock_waits.barred.values().any(|barred| barred.place.table == table)
    }

    /// Like [`ParticipantState::has_range_locks`], for any table.
    #[inline]
    pub fn has_any_range_locks(&self) -> bool {
        !self.ranges.is_empty() || !self.lock_waits.barred.is_empty()
    }

    /// The ranges of others that keep a transaction from changing a row. `versions` are the row as it was and as it becomes.
    pub fn barring(
        &self,
        slot: u32,
        schema: &Schema,
        partition: PartitionId,
        versions: &[RowRef<'_>],
    ) -> Vec<RangeId> {
        let local = self.locals.get(slot).expect("it runs");
        let holder = self.table_lock_holder(local);
        // A requested range that may be waiting for this transaction must not hold it up.
        let may_pass =
            holder.is_some() || local.tables.contains(&schema.id) || self.ranges.holds_any(slot, schema.id);
        let since = self.lock_waits.barred.get(&slot).map_or(u64::MAX, |barred| barred.since);
        self.ranges.containing(schema, partition, versions, |id, lock| {
            lock.owner != slot
                && Some(lock.owner) != holder
                && match lock.gate {
                    // A single write cannot deadlock with the table lock that follows.
                    Some(from) => !may_pass && !local.is_independent() && local.timestamp >= from,
                    None => lock.is_granted() || (!may_pass && id.1 < since),
                }
        })
    }

    /// Returns how a write goes on if it cannot pass these ranges. `write` is its lock and the body of its new row.
    pub fn make_way(
        &mut self,
        cx: &mut Context,
        write_sets: &mut WriteSets,
        slot: u32,
        schema: &Schema,
        barring: &[RangeId],
        (lock, body): (LockId, Option<&[u8]>),
    ) -> Option<Progress> {
        let since = self.unbar(slot).unwrap_or(self.ranges.next_number());
        self.wake(cx);
        let local = self.locals.get(slot).expect("it runs");
        let is_tentative = local.statement.as_ref().is_some_and(|statement| statement.tentative);
        if !barring.is_empty() && (is_tentative || local.options().when_locked != WhenLocked::Wait) {
            // A tentative statement gives up the key when it yields.
            if !is_tentative {
                self.release_if_new(cx, slot, lock, self.locks.key(lock).partition);
            }
            return Some(Progress::Conflict(None));
        }
        let blockers: Vec<Blocker> = barring
            .iter()
            .filter(|&&id| self.ranges.get(id).is_some())
            .map(|&id| Blocker::Range(id))
            .collect();
        if blockers.is_empty() {
            return None;
        }
        let LockKey { table, partition, tag, key } = self.locks.key(lock);
        let (place, key) = (Place { table, partition, tag }, key.to_vec());
        let row = body.map(|body| (schema.version as u16, body.to_vec()));
        self.lock_waits.barred.insert(slot, Barred { since, place, key, row, observers: BTreeSet::new() });
        self.undo_upgrade(cx, slot, lock);
        self.release_if_new(cx, slot, lock, partition);
        Some(Progress::Waits(self.await_end(cx, write_sets, slot, blockers)))
    }

    /// Gives up the key that a barred write has just locked. The range's owner probably wants to change the same row, and would
    /// deadlock with the write.
    pub(super) fn release_if_new(
        &mut self,
        cx: &mut Context,
        slot: u32,
        lock: LockId,
        partition: PartitionId,
    ) {
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::KeepBarredKey) {
            return;
        }
        let local = self.locals.get_mut(slot).expect("it runs");
        if std::mem::take(&mut local.statement.as_mut().expect("it runs").has_new_lock) {
            let here = local.partitions.get_mut(partition).expect("it has the lock");
            // After a wait for the row's stamp, that lock is the newest, and both are kept.
            if here.locks.last() != Some(&lock) {
                return;
            }
            here.locks.pop();
            local.bytes -= LOCKED_KEY_BYTES;
            self.locks.release(lock, slot, &mut self.woken);
            self.wake(cx);
        }
    }

    /// Ends a write's wait for ranges, and returns its [`Barred::since`]. Others may have to be [woken](ParticipantState::wake).
    pub fn unbar(&mut self, slot: u32) -> Option<u64> {
        let barred = self.lock_waits.barred.remove(&slot)?;
        self.woken.observers.extend(barred.observers);
        Some(barred.since)
    }

    /// The slot of the transaction that holds table locks for this one.
    pub(super) fn table_lock_holder(&self, local: &Local) -> Option<u32> {
        let number = Some(local.options().table_locks).filter(|number| *number != 0)?;
        self.local_ids.get(&TransactionId { session: local.id.session, number }).copied()
    }

    pub(super) fn check_table_locks(&self, cx: &Context, slot: u32) -> Result<(), Error> {
        let local = self.locals.get(slot).expect("it runs");
        if local.options().table_locks == 0 || self.table_lock_holder(local).is_some() {
            return Ok(());
        }
        let text = format!("the session's table locks on node {} were lost", cx.own.node);
        Err(Error::new(ErrorCode::TransactionFailed, text))
    }

    /// Moves the table locks and gates of a dropped table to its successor, if it has one.
    pub fn pass_on_table_locks(&mut self, cx: &mut Context, dropped: TableId, successor: Option<TableId>) {
        let is_holder =
            |slot| self.locals.get(slot).is_some_and(|local| local.timestamp == TABLE_LOCK_TIMESTAMP);
        self.ranges.pass_on(dropped, successor, is_holder, &mut self.woken);
        self.metadata.pass_on(dropped, successor);
        self.wake(cx);
    }
}
