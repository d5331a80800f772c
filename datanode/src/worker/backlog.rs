//! Continues postponed work, with one slice of each kind in an event-loop iteration.

use super::{
    Worker,
    context::{Job, ROW_WORK},
    participant::Wait,
};

impl Worker {
    /// Whether [`Worker::run_backlog`] has something to do.
    pub(super) fn has_backlog(&self) -> bool {
        self.cx.pacing.has_work()
            || self.ticker.has_work()
            || self.coordinator.entering().is_due()
            || self.access.has_work(&self.cx)
            || self.reclaim.reclaims_eagerly(&self.cx, &self.moves)
            || self.eviction.has_work()
            || self.redo.can_resume(&self.cx)
            || self.redo.can_load(&self.cx, &self.cold)
            || self.cold.has_disk_table_work(&self.cx)
            || self.write_sets.next_to_apply(&self.cx).is_some()
            || self.participant.is_releasing()
            || self.cx.store.versions().has_garbage()
    }

    /// Gives one slice to each kind of postponed work.
    pub(super) fn run_backlog(&mut self) {
        if !self.has_backlog() {
            return;
        }
        self.cx.pacing.end_turn();
        while let Some(job) = self.cx.pacing.next_job() {
            self.run_job(job);
            self.cx.pacing.charge(1);
            self.run_tasks();
        }
        self.resume_delayed();
        self.release_held();
        self.apply_slice();
        self.participant.release_slice(&mut self.cx);
        self.maintain();
        self.continue_backfill();
        if self.eviction.has_work() {
            self.evict();
        }
        self.run_disk_table_work();
        self.redo.load_blocks(&mut self.cx, &self.cold);
        if self.reclaim.reclaims_eagerly(&self.cx, &self.moves) {
            self.reclaim_memory();
        }
        if self.cx.pacing.resume_takeovers() {
            self.try_serve_all();
        }
        for _ in 0..self.cx.pacing.pace().slice.div_ceil(2 * ROW_WORK) {
            if !self.cx.store.versions_mut().collect() {
                break;
            }
        }
    }

    fn run_job(&mut self, job: Job) {
        match job {
            Job::Statement { slot, transaction } => self.resume(slot, transaction, Wait::Turn),
            Job::Write { slot, transaction } => self.resume(slot, transaction, Wait::Memory),
            Job::Undo { slot, transaction } => {
                if self.participant.locals().get(slot).is_some_and(|local| local.id == transaction)
                    && !self.participant.continue_undo(&mut self.cx, &mut self.write_sets, slot)
                {
                    self.cx.postpone(Job::Undo { slot, transaction });
                }
            }
            Job::Prepare(coordinator, ..) | Job::Decide(coordinator, _)
                if !self.cx.is_coordinator_alive(&coordinator) => {}
            #[cfg(feature = "mutations")]
            job @ Job::Decide(..)
                if self.redo.is_congested()
                    && self.cx.mutated(crate::mutation::Mutation::WaitForCongestion) =>
            {
                self.cx.pacing.throttle(job)
            }
            Job::Prepare(coordinator, request, reply) => self.on_prepare(coordinator, request, &reply),
            Job::Decide(coordinator, request) => self.on_decide(coordinator, request),
            Job::Outcome(link, request) => self.write_sets.on_outcome_req(&mut self.cx, link, request),
            Job::Resolve(partition, transaction) => {
                if let Some(slot) = self.write_sets.find_write_set(&self.cx, partition, transaction) {
                    self.try_resolve(slot);
                }
            }
        }
    }

    pub(super) fn on_slice_replicated(&mut self, number: u64) {
        match self.cx.pacing.take_paused(number) {
            Some(job @ Job::Decide(..)) if !self.redo.admit_slice(&mut self.cx, &self.cold) => {
                self.cx.pacing.throttle(job)
            }
            Some(job) => self.cx.pacing.resume(job),
            None => {}
        }
    }
}
