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

use super::moves::Moves;
use crate::{
    local::Word,
    worker::{
        Worker,
        context::Context,
        coordinator::CoordinatorState,
        read::Snapshots,
        replica::{Redo, WriteSets},
    },
};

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

    /// Starts the step that a new view defines. `before` is `None` in the first view with this incarnation.
    pub fn adopt_step(
        &mut self,
        cx: &mut Context,
        coordinator: &mut CoordinatorState,
        before: Option<&View>,
    ) {
        self.barrier = Barrier::Unstarted;
        let view = cx.membership.view().clone();
        let Some(topology) = &view.topology else { return };
        if before.is_none_or(|before| before.topology != view.topology) {
            self.since = cx.now;
        }
        if cx.membership.adopt_copies(topology, before.is_none()) {
            coordinator.find_unentered(cx);
        }
    }

    fn passes_barrier(&mut self, cx: &mut Context, write_sets: &WriteSets, redo: &Redo) -> bool {
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::SkipMoveBarrier) {
            return true;
        }
        self.barrier = match self.barrier {
            Barrier::Unstarted => Barrier::Complete(cx.epoch),
            Barrier::Complete(epoch) if cx.complete >= epoch => Barrier::Durable(cx.epoch),
            Barrier::Complete(_) => return false,
            Barrier::Durable(epoch) => {
                return redo.durable() >= epoch && write_sets.remembered() >= cx.membership.view().number;
            }
        };
        cx.tell_node(Word::Expedite(cx.epoch));
        false
    }

    fn relayout_progress(
        &self,
        cx: &mut Context,
        coordinator: &mut CoordinatorState,
        topology: &Topology,
        in_grace: bool,
    ) -> Awaiting {
        match topology.copies {
            CopyState::WriteOnly | CopyState::Unused => {
                let older = coordinator.users_of_copies(self.since);
                for &id in older.iter().filter(|_| !in_grace) {
                    let text =
                        "the copies of a fully replicated table that the transaction used are being moved";
                    coordinator.fail_coordinated(cx, id, Error::new(ErrorCode::PrimaryChanged, text));
                }
                if older.is_empty() { Awaiting::Nothing } else { Awaiting::Transactions }
            }
            // A backfill can lack memory, which must not keep partitions from moving to a new group.
            _ if topology.relayout_is_deferred() => Awaiting::Nothing,
            CopyState::Clearing | CopyState::Filling if coordinator.entering().has_copies_left() => {
                Awaiting::Copies
            }
            _ => Awaiting::Nothing,
        }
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
            self.cx.tell_node(Word::Step(view, awaiting));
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
            None => self.steps.relayout_progress(&mut self.cx, &mut self.coordinator, topology, in_grace),
        };
        if work != Awaiting::Nothing {
            self.steps.barrier = Barrier::Unstarted;
            return work;
        }
        if !self.steps.passes_barrier(&mut self.cx, &self.write_sets, &self.redo) {
            return Awaiting::Durability;
        }
        match &topology.batch {
            Some(batch) if batch.phase == Phase::Joint && in_grace => {
                let moving: PartitionSet = batch.targets().map(|(partition, _)| partition).collect();
                let is_open = self.coordinator.deserves_grace(&moving, self.steps.since);
                if is_open { Awaiting::Transactions } else { Awaiting::Nothing }
            }
            Some(batch)
                if batch.phase == Phase::Switched
                    && may_serve_rebuild(&self.cx, &self.snapshots, &self.moves) =>
            {
                Awaiting::Rebuild
            }
            Some(_) => Awaiting::Nothing,
            None => self.cleanup_progress(topology, in_grace),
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
        } else if self.reclaim.retains_partitions(&self.cx, &self.snapshots) {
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

/// A rebuild asks an old snapshot for later changes, which a source lacks once it stops replicating.
fn may_serve_rebuild(cx: &Context, snapshots: &Snapshots, moves: &Moves) -> bool {
    moves.is_source() && snapshots.has_hidden_tables() && snapshots.oldest_pin(cx) < moves.switched()
}
