//! Finds out when this worker has finished a step of a topology change. See `docs/internals/partition-moves.md`.

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Epoch, ViewNumber},
    message::Awaiting,
    partition_set::PartitionSet,
    time::{Duration, Time},
    topology::{CopyState, Goal, Phase, Topology},
    view::{MemberState, View},
};

use crate::{local::Word, worker::Worker};

/// How long a step waits for the transactions that it would abort.
const GRACE: Duration = Duration::from_secs(10);
/// A group is removed once no change stream has read its redo for this long.
const STREAM_SILENCE: Duration = Duration::from_secs(10);

/// How far this worker is in the current step. The barrier starts again with each view.
#[derive(Debug, Default)]
pub(in crate::worker) struct Steps {
    /// When the topology last changed.
    since: Time,
    barrier: Barrier,
    reported: Option<(ViewNumber, Awaiting)>,
    /// When a change stream last asked for redo.
    stream_read: Option<Time>,
}

impl Steps {
    pub fn note_stream_read(&mut self, now: Time) {
        self.stream_read = Some(now);
    }
}

/// Waits until every transaction that was prepared before it is decided, known to all replicas and durable.
#[derive(Clone, Copy, Debug, Default)]
enum Barrier {
    #[default]
    Unstarted,
    Complete(Epoch),
    /// A transaction can commit in a later epoch than that of its Prepare, hence the second round.
    Durable(Epoch),
}

impl Worker {
    /// Starts the step that a new view defines. `before` is `None` in the first view with this incarnation.
    pub(in crate::worker) fn adopt_step(&mut self, before: Option<&View>) {
        self.steps.barrier = Barrier::Unstarted;
        let view = self.cx.membership.view().clone();
        let Some(topology) = &view.topology else { return };
        if before.is_none_or(|before| before.topology != view.topology) {
            self.steps.since = self.cx.now;
        }
        if self.cx.membership.adopt_copies(topology, before.is_none()) {
            self.find_unentered();
        }
    }

    pub(in crate::worker) fn report_step(&mut self) {
        if self.cx.membership.view().topology.as_ref().is_none_or(|topology| topology.is_settled())
            || self.cx.membership.state() != Some(MemberState::Up)
        {
            return;
        }
        let view = self.cx.membership.view().clone();
        let report = view.topology.as_ref().map(|topology| (view.number, self.awaiting(topology)));
        if std::mem::replace(&mut self.steps.reported, report) != report
            && let Some((view, awaiting)) = report
        {
            self.tell_node(Word::Step(view, awaiting));
        }
    }

    fn awaiting(&mut self, topology: &Topology) -> Awaiting {
        if !self.redo.is_loaded() || !self.cx.partitions.serves_all(self.cx.own) {
            return Awaiting::View;
        }
        let in_grace = self.cx.now.since(self.steps.since) < GRACE;
        let work = match topology.phase() {
            Some(Phase::Copying) => return self.copy_progress(),
            Some(_) => Awaiting::Nothing,
            None => self.relayout_progress(topology, in_grace),
        };
        if work != Awaiting::Nothing {
            self.steps.barrier = Barrier::Unstarted;
            return work;
        }
        if !self.passes_barrier() {
            return Awaiting::Durability;
        }
        match &topology.batch {
            Some(batch) if batch.phase == Phase::Joint && in_grace => {
                let moving: PartitionSet = batch.targets().map(|(partition, _)| partition).collect();
                let is_open = self.coordinator.deserves_grace(&moving, self.steps.since);
                if is_open { Awaiting::Transactions } else { Awaiting::Nothing }
            }
            Some(batch) if batch.phase == Phase::Switched && self.may_serve_rebuild() => Awaiting::Rebuild,
            Some(_) => Awaiting::Nothing,
            None => self.cleanup_progress(topology, in_grace),
        }
    }

    fn passes_barrier(&mut self) -> bool {
        #[cfg(feature = "mutations")]
        if self.mutated(crate::mutation::Mutation::SkipMoveBarrier) {
            return true;
        }
        self.steps.barrier = match self.steps.barrier {
            Barrier::Unstarted => Barrier::Complete(self.cx.epoch),
            Barrier::Complete(epoch) if self.cx.complete >= epoch => Barrier::Durable(self.cx.epoch),
            Barrier::Complete(_) => return false,
            Barrier::Durable(epoch) => {
                return self.redo.durable() >= epoch
                    && self.write_sets.remembered() >= self.cx.membership.view().number;
            }
        };
        self.tell_node(Word::Expedite(self.cx.epoch));
        false
    }

    /// A rebuild asks an old snapshot for later changes, which a source lacks once it stops replicating.
    fn may_serve_rebuild(&self) -> bool {
        self.moves.is_source()
            && self.snapshots.has_hidden_tables()
            && self.oldest_pin() < self.moves.switched()
    }

    fn relayout_progress(&mut self, topology: &Topology, in_grace: bool) -> Awaiting {
        match topology.copies {
            CopyState::WriteOnly | CopyState::Unused => {
                let older = self.coordinator.users_of_copies(self.steps.since);
                for &id in older.iter().filter(|_| !in_grace) {
                    let text =
                        "the copies of a fully replicated table that the transaction used are being moved";
                    self.fail_coordinated(id, Error::new(ErrorCode::PrimaryChanged, text));
                }
                if older.is_empty() { Awaiting::Nothing } else { Awaiting::Transactions }
            }
            // A backfill can lack memory, which must not keep partitions from moving to a new group.
            _ if topology.relayout_is_deferred() => Awaiting::Nothing,
            CopyState::Clearing | CopyState::Filling if self.coordinator.entering().has_copies_left() => {
                Awaiting::Copies
            }
            _ => Awaiting::Nothing,
        }
    }

    fn cleanup_progress(&self, topology: &Topology, in_grace: bool) -> Awaiting {
        let (group, force) = match topology.goal() {
            Some(Goal::Remove { group, force }) if Some(group) == self.cx.membership.group() => {
                (group, force)
            }
            _ if self.reclaim.is_freeing() => return Awaiting::Memory,
            _ => return Awaiting::Nothing,
        };
        let is_drained = topology.group(group).and_then(|group| group.history?.through).is_some();
        if force || !is_drained {
            Awaiting::Nothing
        } else if self.retains_partitions() {
            Awaiting::Snapshots
        } else if in_grace && !self.coordinator.is_empty() {
            Awaiting::Transactions
        } else if self.steps.stream_read.is_some_and(|read| self.cx.now.since(read) < STREAM_SILENCE) {
            Awaiting::Streams
        } else {
            Awaiting::Nothing
        }
    }
}
