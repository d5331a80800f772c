//! Undoes statements and releases locks, in slices if there are many.

use twofold_proto::{
    ids::{PartitionId, TransactionId},
    message::{Coordinator, ExecuteConf, Kind, UndoOrd, YieldOrd},
};
use twofold_storage::lock::Mode;

#[cfg(feature = "mutations")]
use super::local::Step;
use super::{
    ParticipantState,
    local::{FOR_INSERT, LOCKED_KEY_BYTES, LocalPartition, Origin, PendingWrite, Taken, reservation},
};
use crate::worker::{
    context::{BYTES_PER_UNIT, Context, Job, LOCK_WORK},
    replica::WriteSets,
    slab::spare,
    tasks::Task,
};

/// Locks that are released between two looks at the slice.
const RELEASED_TOGETHER: usize = 256;

impl ParticipantState {
    /// Forgets a local transaction: its request for a lock, its pending versions and the locks it still holds. Its slot stays
    /// taken until all of them are released.
    pub fn end_local(&mut self, cx: &mut Context, write_sets: &mut WriteSets, slot: u32) {
        self.end_statement(cx, write_sets, slot);
        let Some(local) = self.locals.get_mut(slot) else { return };
        let (id, origin) = (local.id, std::mem::take(&mut local.origin));
        self.pending_index_bytes -= local.pending_index_bytes();
        (local.has_ended, local.extra) = (true, None);
        match origin {
            Origin::Independent { client, .. } => cx.peers.ended(client, 1),
            Origin::Coordinated(_) => _ = self.local_ids.remove(&id),
            Origin::Housekeeping => {}
        }
        while let Some(here) = self.locals.get_mut(slot).and_then(|local| local.partitions.pop()) {
            self.release(cx, slot, here);
        }
        self.ranges.release(slot, None, &mut self.woken);
        self.metadata.release(slot, cx.epoch, &mut self.woken);
        self.free_if_released(slot);
        self.wake(cx);
    }

    /// Gives up the locks in one partition.
    pub fn release_partition(
        &mut self,
        cx: &mut Context,
        write_sets: &mut WriteSets,
        slot: u32,
        partition: PartitionId,
    ) {
        let Some(local) = self.locals.get_mut(slot) else { return };
        if local.partitions.iter().all(|here| here.partition == partition) {
            return self.end_local(cx, write_sets, slot);
        }
        if let Some(here) = local.partitions.remove(partition) {
            self.release(cx, slot, here);
        }
        self.ranges.release(slot, Some(partition), &mut self.woken);
        self.wake(cx);
    }

    #[inline]
    fn release(&mut self, cx: &mut Context, slot: u32, mut here: LocalPartition) {
        let local = self.locals.get_mut(slot).expect("it holds locks");
        let (pace, work) = (cx.pacing.pace(), here.locks.len() as u64 * LOCK_WORK);
        let is_small = here.locks.len() <= 1 || (local.bytes / BYTES_PER_UNIT) as u64 <= pace.least;
        if is_small || cx.pacing.may_release(work) {
            self.release_some(cx, slot, &mut here, usize::MAX);
        } else {
            local.releasing += 1;
            cx.counters.postponed += 1;
            self.releasing.push_back((slot, here));
        }
    }

    /// Drops the partition's pending versions, and releases so many of its locks at most.
    #[inline]
    fn release_some(&mut self, cx: &mut Context, slot: u32, here: &mut LocalPartition, locks: usize) {
        let left = here.locks.len().saturating_sub(locks);
        let (released, bytes) = (here.locks.len() - left, std::mem::take(&mut here.bytes) as usize);
        if released > 4 {
            self.locks.prefetch(here.locks[left..].iter().copied().take(RELEASED_TOGETHER));
        }
        for &lock in &here.locks[left..] {
            self.locks.release(lock, slot, &mut self.woken);
        }
        here.locks.truncate(left);
        cx.pacing
            .charge_releasing(released as u64 * LOCK_WORK + (here.images.len() / BYTES_PER_UNIT / 4) as u64);
        self.spare_images.give(std::mem::take(&mut here.images));
        cx.memory.remove_pending(bytes, std::mem::take(&mut here.reserved) as usize);
        self.locals.get_mut(slot).expect("it holds locks").bytes -= bytes + released * LOCKED_KEY_BYTES;
    }

    #[inline]
    fn free_if_released(&mut self, slot: u32) {
        if self.locals.get(slot).is_some_and(|local| local.has_ended && local.releasing == 0) {
            let mut local = self.locals.remove(slot).expect("just seen");
            spare(&mut local.result);
            local.partitions.shrink();
            self.locals.recycle(local);
        }
    }

    pub fn release_slice(&mut self, cx: &mut Context) {
        while cx.pacing.may_release(1)
            && let Some((slot, mut here)) = self.releasing.pop_front()
        {
            let locks = RELEASED_TOGETHER.min(cx.pacing.pace().slice.div_ceil(LOCK_WORK) as usize);
            self.release_some(cx, slot, &mut here, locks);
            match here.locks.is_empty() {
                true => self.released(slot),
                false => self.releasing.push_front((slot, here)),
            }
        }
        self.wake(cx);
    }

    /// Releases now the locks in a partition that wait for that. Returns whether there were any.
    pub fn finish_releases(&mut self, cx: &mut Context, partition: PartitionId) -> bool {
        let mut found = false;
        while let Some(at) = self.releasing.iter().position(|(_, here)| here.partition == partition) {
            let (slot, mut here) = self.releasing.remove(at).expect("just found");
            self.release_some(cx, slot, &mut here, usize::MAX);
            self.released(slot);
            self.wake(cx);
            found = true;
        }
        found
    }

    fn released(&mut self, slot: u32) {
        self.locals.get_mut(slot).expect("its slot is kept").releasing -= 1;
        self.free_if_released(slot);
    }

    /// Turns what the lock table let through into tasks.
    #[inline]
    pub fn wake(&mut self, cx: &mut Context) {
        if !self.woken.granted.is_empty() || !self.woken.observers.is_empty() {
            self.queue_woken(cx);
        }
    }

    fn queue_woken(&mut self, cx: &mut Context) {
        for (lock, slot) in self.woken.granted.drain(..) {
            let local = self.locals.get_mut(slot).expect("who has ended waits for no lock");
            // From now on it has the lock to release, whatever comes before it goes on.
            local.hold(slot, lock, &mut self.locks);
            cx.tasks.push_back(Task::Resume { slot, transaction: local.id, lock });
        }
        cx.tasks.extend(self.woken.observers.drain(..).map(Task::Observer));
    }

    /// Takes back the pending versions of all statements from this one on. The locks stay, except those of new keys.
    pub(super) fn undo_from(
        &mut self,
        cx: &mut Context,
        write_sets: &mut WriteSets,
        slot: u32,
        statement: u32,
    ) {
        let local = self.locals.get_mut(slot).expect("it is undone");
        let newest =
            local.partitions.iter().filter_map(|here| self.locks.held_since(*here.locks.last()?, slot));
        let rewinds = newest.max().is_some_and(|since| since > local.position(statement) + FOR_INSERT);
        let (transaction, extra) = (local.id, local.extra.get_or_insert_default());
        extra.rewinds += u32::from(rewinds);
        extra.steps.clear();
        let earlier = extra.undo_from.replace(extra.undo_from.map_or(statement, |from| from.min(statement)));
        if !self.continue_undo(cx, write_sets, slot) && earlier.is_none() {
            cx.postpone(Job::Undo { slot, transaction });
        }
    }

    /// Returns whether no undo is left. Until then, the transaction's later requests must wait.
    #[inline]
    pub fn continue_undo(&mut self, cx: &mut Context, write_sets: &mut WriteSets, slot: u32) -> bool {
        let local = self.locals.get(slot).expect("it is here");
        let Some(from) = local.extra.as_ref().and_then(|extra| extra.undo_from) else { return true };
        let start = cx.pacing.start();
        let is_undone =
            |here: &LocalPartition| here.writes.last().is_some_and(|write| write.statement >= from);
        let partitions: Vec<_> =
            local.partitions.iter().filter(|here| is_undone(here)).map(|here| here.partition).collect();
        for partition in partitions {
            while self
                .locals
                .get(slot)
                .and_then(|local| local.partitions.get(partition))
                .is_some_and(is_undone)
            {
                if cx.pacing.is_over(start) {
                    return false;
                }
                let scans = self.scans_awaiting(cx, slot, partition);
                let write = self.pop_write(cx, slot, partition);
                self.release_undone(cx, slot, partition, write);
                if self.locks.is_exclusive_to(write.lock, slot) {
                    self.dismiss(cx, write_sets, scans);
                }
            }
        }
        self.locals.get_mut(slot).and_then(|local| local.extra.as_mut()).expect("just seen").undo_from = None;
        true
    }

    fn pop_write(&mut self, cx: &mut Context, slot: u32, partition: PartitionId) -> PendingWrite {
        let local = self.locals.get_mut(slot).expect("it is undone");
        let here = local.partitions.get_mut(partition).expect("it has written there");
        let write = here.writes.pop().expect("it has written there");
        let bytes = here.images.len() as u32 - write.from;
        here.images.truncate(write.from as usize);
        for index in local.extra.iter_mut().flat_map(|extra| extra.pending_indexes.values_mut()) {
            index.rewind(partition, here.writes.len());
        }
        let reserved = reservation(bytes, write.index_units);
        (here.bytes, here.reserved) = (here.bytes - bytes, here.reserved - reserved);
        (local.bytes, local.writes) = (local.bytes - bytes as usize, local.writes - 1);
        cx.memory.remove_pending(bytes as usize, reserved as usize);
        self.locks.set_pending(write.lock, write.previous);
        cx.pacing.charge(LOCK_WORK);
        write
    }

    /// What a TC's transaction has here. One of another TC with its id is a client's mistake, and not for this one to end.
    fn local_of(&self, coordinator: Coordinator, id: TransactionId) -> Option<u32> {
        let slot = *self.local_ids.get(&id)?;
        self.locals.get(slot).filter(|local| local.origin == Origin::Coordinated(coordinator)).map(|_| slot)
    }

    /// The TC undoes statements (`UndoOrd`).
    pub fn on_undo(
        &mut self,
        cx: &mut Context,
        write_sets: &mut WriteSets,
        coordinator: Coordinator,
        undo: UndoOrd,
    ) {
        let Some(slot) = self.local_of(coordinator, undo.transaction) else { return };
        self.end_statement(cx, write_sets, slot);
        self.wake(cx);
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::SkipUndo) {
            return self.forget_if_unlocked(cx, write_sets, slot);
        }
        self.undo_from(cx, write_sets, slot, undo.statement);
        self.forget_if_unlocked(cx, write_sets, slot);
    }

    /// The TC must wait for an earlier operation, and must not hold the locks of later ones meanwhile (`YieldOrd`).
    pub fn on_yield(&mut self, cx: &mut Context, coordinator: Coordinator, order: YieldOrd) {
        if let Some((statement, link)) = order.confirm.zip(cx.peers.data_links().get(&coordinator.endpoint))
            && let Some(link) = cx.links.get_mut(*link)
        {
            let conf = ExecuteConf { transaction: order.transaction, statement, results: 0 };
            link.send(Kind::ExecuteConf as u8, 0, |out| conf.encode(out));
        }
        let Some(slot) = self.local_of(coordinator, order.transaction) else { return };
        let extra = self.locals.get_mut(slot).and_then(|local| local.extra.as_mut());
        let steps = extra.map(|extra| std::mem::take(&mut extra.steps)).unwrap_or_default();
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::SkipYield) {
            return self.yield_writes_only(cx, slot, &steps, order.from);
        }
        for step in steps.into_iter().rev().take_while(|step| step.index >= order.from) {
            let has_later = |here: &LocalPartition| here.writes.len() > step.writes;
            while self
                .locals
                .get(slot)
                .and_then(|local| local.partitions.get(step.partition))
                .is_some_and(has_later)
            {
                self.pop_write(cx, slot, step.partition);
            }
            let local = self.locals.get_mut(slot).expect("indexed locals exist");
            let Some(here) = local.partitions.get_mut(step.partition) else { continue };
            match step.taken {
                Taken::Key(lock, None) => {
                    assert_eq!(here.locks.pop(), Some(lock), "locks are yielded in reverse order");
                    local.bytes -= LOCKED_KEY_BYTES;
                    self.locks.release(lock, slot, &mut self.woken);
                }
                Taken::Key(lock, Some(Mode::Shared)) => self.locks.downgrade(lock, &mut self.woken),
                Taken::Key(_, Some(Mode::Exclusive)) => {}
                Taken::Range(range) => self.ranges.release_one(range, &mut self.woken),
            }
        }
        self.wake(cx);
    }

    /// [`Mutation::SkipYield`](crate::mutation::Mutation::SkipYield).
    #[cfg(feature = "mutations")]
    fn yield_writes_only(&mut self, cx: &mut Context, slot: u32, steps: &[Step], from: u16) {
        for step in steps.iter().rev().take_while(|step| step.index >= from) {
            let here = self.locals.get(slot).and_then(|local| local.partitions.get(step.partition));
            for _ in step.writes..here.map_or(0, |here| here.writes.len()) {
                self.pop_write(cx, slot, step.partition);
            }
        }
    }

    /// The TC has ended a transaction that it has not prepared (`EndOrd`).
    pub fn on_end(
        &mut self,
        cx: &mut Context,
        write_sets: &mut WriteSets,
        coordinator: Coordinator,
        transaction: TransactionId,
    ) {
        if self.refused.get(&transaction).is_some_and(|(other, _)| *other == coordinator) {
            self.refused.remove(&transaction);
        }
        if let Some(slot) = self.local_of(coordinator, transaction) {
            let local = self.locals.get(slot).expect("indexed locals exist");
            assert!(!local.prepared, "EndOrd after Prepare: {local:?}");
            self.end_local(cx, write_sets, slot);
        }
    }
}
