//! Ends a decided write set, at primary and backup alike: applies it, logs it and records its outcome.

use twofold_proto::{
    ids::Version,
    message::{Outcome, WriteSetHeader},
};

use super::write_sets::{WriteSet, WriteSets, images};
use crate::worker::{
    Worker,
    context::{BYTES_PER_UNIT, Context, ROW_WORK},
    participant::ParticipantState,
    slab::{spare, spare_list},
    tasks::Task,
};

impl Worker {
    /// Takes a write set out of the open ones, at primary and replica alike: keeps the outcome, and applies it now or later if
    /// it is committed.
    pub(super) fn close(&mut self, slot: u32, outcome: Outcome) {
        let write_set = self.write_sets.slab.get_mut(slot).expect("it is open");
        let (header, reply_length) = (write_set.header, write_set.reply_length.into());
        let body = std::mem::take(&mut write_set.images);
        let open = &mut self.cx.partitions.get_mut(header.partition).open;
        let place = open.iter().position(|&other| other == slot).expect("open write sets are listed");
        open.remove(place);
        let at_once = self.write_sets.applies_at_once(&self.cx, &header);
        let rows = if at_once { u64::from(header.images) } else { 0 };
        self.cx.pacing.charge(rows * ROW_WORK + (body.len() / BYTES_PER_UNIT) as u64);
        self.settle(&header, &body, reply_length, outcome, at_once);
        self.write_sets.slab.get_mut(slot).expect("it is open").images = body;
        match outcome {
            Outcome::Committed(epoch) if !at_once => self.apply_later(slot, epoch),
            _ => {
                let write_set = self.write_sets.slab.remove(slot).expect("it is open");
                self.write_sets.finish_write_set(&mut self.cx, &mut self.participant, write_set, outcome);
            }
        }
    }

    /// Logs a write set if it is committed, applies it if `applies`, and keeps the outcome. `body` holds the images and then the
    /// reply, which is not logged.
    #[inline]
    pub(in crate::worker) fn settle(
        &mut self,
        header: &WriteSetHeader,
        body: &[u8],
        reply_length: usize,
        outcome: Outcome,
        applies: bool,
    ) {
        let (encoded, reply) = body.split_at(body.len() - reply_length);
        if let Outcome::Committed(epoch) = outcome {
            self.cx.epochs.note_write(epoch);
            let version = Version { epoch, number: header.number };
            for image in images(header, encoded).take_while(|_| applies) {
                if self.cx.keeps(image.table, image.schema_version) {
                    self.cx.store.apply(header.partition, version, &image);
                    #[cfg(feature = "mutations")]
                    {
                        self.cx.observed.work += 1;
                    }
                }
            }
            self.redo.log_commit(&mut self.cx, &self.moves, header, epoch, encoded);
        }
        #[cfg(feature = "mutations")]
        if self.cx.mutated(crate::mutation::Mutation::ForgetOutcomeEarly) {
            return;
        }
        #[cfg(feature = "mutations")]
        let reply: &[u8] = match self.cx.mutation.filter(|_| !self.cx.is_primary(header.partition)) {
            Some(crate::mutation::Mutation::ForgetReplies) => &[],
            Some(crate::mutation::Mutation::GuessReplies) if reply.len() == 2 => &[0, 2],
            _ => reply,
        };
        self.cx.outcomes.record(header, outcome, reply);
    }
}

impl WriteSets {
    /// Ends a write set that is applied or aborted: wakes its observers and, at the primary, frees its locks.
    pub(super) fn finish_write_set(
        &mut self,
        cx: &mut Context,
        participant: &mut ParticipantState,
        mut write_set: Box<WriteSet>,
        outcome: Outcome,
    ) {
        if let Some(interest) = write_set.interest.take() {
            cx.tasks.extend(interest.observers.into_iter().map(Task::Observer));
        }
        let (local, partition) = (write_set.local, write_set.header.partition);
        spare(&mut write_set.images);
        spare_list(&mut write_set.participants);
        self.slab.recycle(write_set);
        if let Some(local) = local {
            participant.independent_decided(cx, local, outcome);
            participant.release_partition(cx, self, local, partition);
        }
    }
}
