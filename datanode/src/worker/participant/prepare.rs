//! A primary's part in the commit: Prepare, and the decision.

use std::borrow::Cow;

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Epoch, PartitionId, TransactionId},
    message::{Coordinator, DecideReq, Outcome, Participant, PrepareReq, WriteSetHeader},
    operation::reply,
};
use twofold_storage::{lock::LockKey, place::Place};

use super::{
    ParticipantState,
    answers::{refuse_prepare, send_prepare_conf},
    local::{Local, Origin},
};
use crate::worker::{
    Worker,
    ahead::WIDE_GROUP,
    context::{Action, BYTES_PER_UNIT, Context, Job, LOCK_WORK, PARTITION_WORK},
    replica::{Parked, WriteSets},
};

/// The participants that a partition's write set lists. Only the first resolves an in-doubt transaction and needs all.
fn listed_by(partition: PartitionId, all: &[Participant]) -> Cow<'_, [Participant]> {
    match all.binary_search_by_key(&partition, |participant| participant.partition) {
        Ok(place) if place > 0 && all.len() > 2 => Cow::Owned(vec![all[0], all[place]]),
        _ => Cow::Borrowed(all),
    }
}

impl Worker {
    /// A TC wants the partitions named prepared (`PrepareReq`). The first of them keeps `reply`.
    pub(in crate::worker) fn on_prepare(
        &mut self,
        coordinator: Coordinator,
        mut request: PrepareReq,
        reply: &[u8],
    ) {
        if let Some(&slot) = self.participant.local_ids.get(&request.transaction) {
            if !self.participant.continue_undo(&mut self.cx, &mut self.write_sets, slot) {
                return self.cx.postpone(Job::Prepare(coordinator, request, reply.to_vec()));
            }
            self.participant.refuse_old_stamps(&self.cx, slot);
        }
        let start = self.cx.pacing.start();
        for place in 0..request.partitions.len() {
            if self.cx.pacing.is_over(start) {
                request.partitions.drain(..place);
                return self.cx.postpone_for_replicas(Job::Prepare(coordinator, request, Vec::new()));
            }
            if place.is_multiple_of(WIDE_GROUP) {
                self.prefetch_participants(request.transaction, &request.partitions[place..]);
            }
            let partition = request.partitions[place];
            let reply = if place == 0 { reply } else { &[] };
            if !self.cx.is_primary(partition) {
                // The TC has yet to learn of the view; it will ask the new primary.
                continue;
            }
            self.cx.pacing.charge(PARTITION_WORK);
            let participants = listed_by(partition, &request.participants);
            if !self.cx.partitions.serves(partition) {
                let request = PrepareReq {
                    partitions: vec![partition],
                    participants: participants.into_owned(),
                    ..request
                };
                let parked = Parked::Prepare(coordinator, request, reply.to_vec());
                self.cx.partitions.park(partition, parked);
                continue;
            }
            self.prepare(coordinator, &request, partition, reply, &participants);
        }
    }

    fn prepare(
        &mut self,
        coordinator: Coordinator,
        request: &PrepareReq,
        partition: PartitionId,
        reply: &[u8],
        participants: &[Participant],
    ) {
        let id = request.transaction;
        if let Some(slot) = self.write_sets.find_write_set(&self.cx, partition, id) {
            if self.write_sets.get(slot).expect("just found").header.refusal {
                return refuse_prepare(&mut self.cx, coordinator, id, partition);
            }
            return self.write_sets.confirm_again(&mut self.cx, slot);
        }
        let expected = participants.iter().find(|participant| participant.partition == partition);
        let slot = self.participant.local_ids.get(&id).copied();
        let local = slot.and_then(|slot| self.participant.locals.get(slot));
        let can_prepare = match (local, expected) {
            (Some(local), Some(expected)) => {
                !self.participant.refused.contains_key(&id)
                    && self.cx.has_lease()
                    && has_all_operations(&self.cx, local, expected)
            }
            _ => false,
        };
        if !can_prepare {
            self.cx.pacing.charge(self.cx.outcomes.search_work());
            // A TC that asks again, after a change of the primary, may be late.
            if let Some(Outcome::Committed(stamp)) = self.cx.outcomes.find(partition, id) {
                return send_prepare_conf(&mut self.cx, coordinator, id, partition, stamp);
            }
            return refuse_prepare(&mut self.cx, coordinator, id, partition);
        }
        let slot = slot.expect("it can prepare");
        if request.read_only {
            self.participant.release_partition(&mut self.cx, &mut self.write_sets, slot, partition);
            let stamp = self.cx.epoch;
            return send_prepare_conf(&mut self.cx, coordinator, id, partition, stamp);
        }
        self.prepare_partition(
            slot,
            partition,
            (request.commit_number, reply),
            coordinator,
            request.epoch,
            participants,
        );
    }

    /// Stamps and numbers the write set of a partition, and sends it to the replicas.
    /// `reply` comes from the TC; an independent write's reply is its own result.
    pub(super) fn prepare_partition(
        &mut self,
        slot: u32,
        partition: PartitionId,
        (commit_number, reply): (u64, &[u8]),
        coordinator: Coordinator,
        prepared: Epoch,
        participants: &[Participant],
    ) {
        let local = self.participant.locals.get_mut(slot).expect("it has run");
        local.prepared = true;
        let here = local.partitions.entry(partition);
        for &lock in &here.locks {
            self.participant.locks.set_prepared(lock, slot);
        }
        self.cx
            .pacing
            .charge(here.locks.len() as u64 * LOCK_WORK + (here.images.len() / BYTES_PER_UNIT) as u64);
        let (writes, mut images) = (std::mem::take(&mut here.writes), std::mem::take(&mut here.images));
        let mut count = writes.len();
        if writes.iter().any(|write| write.previous.is_some()) {
            let (mut newest, ends) =
                (self.participant.spare_images.take(), writes.iter().skip(1).map(|next| next.from as usize));
            for ((write, to), place) in writes.iter().zip(ends.chain([images.len()])).zip(0..) {
                match self.participant.locks.pending(write.lock) == Some(place) {
                    true => newest.extend_from_slice(&images[write.from as usize..to]),
                    false => count -= 1,
                }
            }
            self.participant.spare_images.give(std::mem::replace(&mut images, newest));
        }
        let number = self.cx.partitions.next_number(partition);
        let header = WriteSetHeader {
            partition,
            number,
            transaction: local.id,
            commit_number,
            coordinator,
            prepared,
            stamp: self.cx.epoch.max(prepared),
            refusal: false,
            participants: participants.len() as u16,
            images: count as u32,
        };
        let mut write_set = self.write_sets.recycled();
        self.participant.spare_images.give(std::mem::take(&mut write_set.images));
        write_set.reset(header, Some(slot), participants);
        write_set.answer_coordinator = matches!(local.origin, Origin::Coordinated(_));
        for write in &writes {
            let LockKey { table, tag, .. } = self.participant.locks.key(write.lock);
            write_set.place.get_or_insert(Place { table, partition, tag });
            write_set.tables.insert(table);
        }
        write_set.images = images;
        let reply_start = write_set.images.len();
        match local.origin {
            Origin::Independent { .. } => reply::encode([&local.result[..]], &mut write_set.images),
            Origin::Coordinated(_) | Origin::Housekeeping => write_set.images.extend_from_slice(reply),
        }
        write_set.reply_length = (write_set.images.len() - reply_start) as u16;
        let write_set = self.write_sets.open_write_set(&mut self.cx, write_set);
        self.participant.note_write_set(slot, partition, write_set);
        self.write_sets.replicate(&mut self.cx, write_set);
    }

    /// The TC has decided (`DecideReq`).
    pub(in crate::worker) fn on_decide(&mut self, coordinator: Coordinator, mut request: DecideReq) {
        let id = request.transaction;
        self.cx.pacing.drop_prepare(id);
        let start = self.cx.pacing.start();
        for place in 0..request.partitions.len() {
            if self.cx.pacing.is_over(start) {
                request.partitions.drain(..place);
                return self.cx.postpone_for_replicas(Job::Decide(coordinator, request));
            }
            self.cx.pacing.charge(PARTITION_WORK);
            if place.is_multiple_of(WIDE_GROUP) {
                self.prefetch_participants(id, &request.partitions[place..]);
            }
            let partition = request.partitions[place];
            if !self.cx.is_primary(partition) {
                continue;
            }
            if !self.cx.partitions.serves(partition) {
                let request = DecideReq { partitions: vec![partition], ..request };
                self.cx.partitions.park(partition, Parked::Decide(coordinator, request));
                continue;
            }
            // A client that names a wrong coordinator can have a refusal planted beside the locks. That decides itself.
            if let Some(slot) = self.write_sets.find_write_set(&self.cx, partition, id)
                && self.write_sets.get(slot).is_some_and(|set| !set.header.refusal)
            {
                self.decide(slot, request.outcome);
            } else {
                self.participant.abandon_unprepared(&mut self.cx, &mut self.write_sets, id, partition);
            }
            // Also for a decision that is old news here: the other replicas must have it before the TC may forget.
            self.cx.when_replicated(partition, Action::Decided { coordinator, transaction: id, partition });
        }
        self.participant.refused.remove(&id);
    }
}

impl ParticipantState {
    /// Records the write set by which a transaction is prepared in a partition.
    #[inline]
    pub fn note_write_set(&mut self, slot: u32, partition: PartitionId, write_set: u32) {
        let here = self.locals.get_mut(slot).and_then(|local| local.partitions.get_mut(partition));
        here.expect("it is prepared").write_set = Some(write_set);
    }

    /// The TC has aborted a transaction that refused Prepare in this partition.
    fn abandon_unprepared(
        &mut self,
        cx: &mut Context,
        write_sets: &mut WriteSets,
        id: TransactionId,
        partition: PartitionId,
    ) {
        let Some(&slot) = self.local_ids.get(&id) else { return };
        // A repeated decision can find the write set committed but not applied. It must keep its locks.
        let here = self.locals.get(slot).and_then(|local| local.partitions.get(partition));
        if here.is_none_or(|here| here.write_set.is_none()) {
            self.release_partition(cx, write_sets, slot, partition);
        }
    }

    /// Refuses a transaction whose stamps are so old that another site could purge a later tombstone before they arrive.
    fn refuse_old_stamps(&mut self, cx: &Context, slot: u32) {
        if let Some(local) = self.locals.get(slot)
            && local
                .extra
                .as_ref()
                .and_then(|extra| extra.commit_by)
                .is_some_and(|deadline| cx.time > deadline)
            && let Origin::Coordinated(coordinator) = local.origin
        {
            let text = "the transaction stayed open too long after it wrote to an active-active table";
            self.refused.insert(local.id, (coordinator, Error::new(ErrorCode::TransactionFailed, text)));
        }
    }
}

/// Whether nothing of the transaction was lost or is under way here.
#[cfg_attr(not(feature = "mutations"), expect(unused_variables, reason = "only a mutation uses `cx`"))]
fn has_all_operations(cx: &Context, local: &Local, expected: &Participant) -> bool {
    #[cfg(feature = "mutations")]
    if cx.mutated(crate::mutation::Mutation::SkipOperationCount) {
        return true;
    }
    let here = local.partitions.get(expected.partition);
    !local.is_waiting() && here.is_some_and(|here| here.operations == expected.operations)
}
