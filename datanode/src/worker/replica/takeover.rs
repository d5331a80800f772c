//! Changes a partition's primary: the old one steps down, and the new one reconciles the replicas before it serves.

use std::collections::{BTreeMap, BTreeSet};

use twofold_proto::{
    ids::{Endpoint, Incarnation, NodeId, PartitionId, TransactionId, ViewNumber},
    link::links::LinkId,
    message::{DecideOrd, Kind, Life, Outcome, ReplicaState, ReplicaStateOrd},
    partition_set::PartitionSet,
    topology::Phase,
    view::{MemberState, View},
};

use super::{
    outcomes::OUTCOMES_IN_MESSAGE,
    partition::{Parked, Part},
    write_sets::WriteSets,
};
use crate::worker::{Worker, context::Context, participant::Origin, tasks::Task};

/// What a worker must know of other incarnations before it takes a partition over.
#[derive(Debug, Default)]
pub(in crate::worker) struct Takeover {
    /// Lives that a view has dropped from the group and that may still hold a lease. No partition is taken over while there are any.
    unfenced: BTreeSet<Life>,
    /// Those that hold none.
    fenced: BTreeSet<Life>,
    /// The lives of the view that the partitions' primaries were chosen by.
    known_lives: BTreeMap<NodeId, Incarnation>,
}

impl Takeover {
    /// Members of the group that the view dropped may hold a lease until the node says that they are fenced. And what is committed
    /// without one that was counted may be committed here alone.
    pub(super) fn remember_unfenced(&mut self, cx: &Context, write_sets: &mut WriteSets, before: &View) {
        let buddies: BTreeSet<NodeId> = before.replica_peers(&cx.config, cx.own.node).collect();
        for member in &before.members {
            let life = Life { node: member.node, incarnation: member.incarnation };
            let dropped = !cx.membership.view().contains(member.node, member.incarnation);
            if !dropped || !buddies.contains(&member.node) {
                continue;
            }
            if !self.fenced.contains(&life) {
                self.unfenced.insert(life);
            }
            if member.state >= MemberState::Ready {
                write_sets.bereaved = cx.membership.view().number;
            }
        }
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::SkipFence) {
            self.unfenced.clear();
        }
        write_sets.has_unfenced = !self.unfenced.is_empty();
    }

    fn is_same_life(&self, cx: &Context, node: NodeId) -> bool {
        let now = cx.membership.view().member(node).map(|member| member.incarnation);
        self.known_lives.get(&node).copied() == now
    }
}

impl Worker {
    /// A life holds no lease any more.
    pub(in crate::worker) fn on_fenced(&mut self, life: Life) {
        self.takeover.fenced.insert(life);
        if self.takeover.unfenced.remove(&life) {
            self.write_sets.has_unfenced = !self.takeover.unfenced.is_empty();
            self.write_sets.release_commits(&mut self.cx);
            self.try_serve_all();
        }
    }

    /// Gives every partition its new primary and replicas. Returns those whose primary changed. `held` are the
    /// partitions that had a replica here in the `previous` view.
    pub(super) fn update_partitions(
        &mut self,
        previous: &View,
        held: &PartitionSet,
    ) -> BTreeSet<PartitionId> {
        let mut changed = BTreeSet::new();
        let mut words = BTreeMap::new();
        let mut recent = self.cx.outcomes.recent();
        for number in 0..self.cx.membership.map().partitions() {
            let partition = PartitionId(number);
            let primary = self.cx.membership.map().primary(partition);
            let before = std::mem::replace(&mut self.cx.partitions.get_mut(partition).primary, primary);
            // The life counts too: a primary that came back under its id is another.
            let same_life = before.is_none_or(|before| {
                before == self.cx.own || self.takeover.is_same_life(&self.cx, before.node)
            });
            let moved = before != primary || !same_life;
            if moved {
                changed.insert(partition);
            }
            if !self.cx.is_replica(partition) {
                if held.contains(partition) {
                    self.leave_partition(partition, previous);
                }
                continue;
            }
            if !held.contains(partition) {
                self.cx.partitions.get_mut(partition).changed = self.cx.membership.view().number;
            }
            update_replicas(&mut self.cx, partition, moved);
            if moved {
                let decided = recent.remove(&partition).unwrap_or_default();
                self.primary_changed(partition, before, primary, decided, &mut words);
            } else if primary == Some(self.cx.own) {
                replicas_changed(&mut self.cx, &mut self.write_sets, partition);
            }
        }
        self.copies.retain(|link, partition| self.cx.partitions[partition].has_replica(link));
        // While this node loads nothing may be written over what it has.
        if self.redo.is_loaded() {
            send_replica_states(&mut self.cx, words);
        }
        self.takeover.known_lives = self
            .cx
            .membership
            .view()
            .members
            .iter()
            .map(|member| (member.node, member.incarnation))
            .collect();
        changed
    }

    fn primary_changed(
        &mut self,
        partition: PartitionId,
        before: Option<Endpoint>,
        primary: Option<Endpoint>,
        decided: Vec<(u64, TransactionId, Outcome)>,
        words: &mut BTreeMap<Endpoint, Vec<(PartitionId, ReplicaState)>>,
    ) {
        let view = self.cx.membership.view().number;
        if before == Some(self.cx.own) {
            self.step_down(partition);
        }
        let state = self.cx.partitions.get_mut(partition);
        (state.serving, state.changed) = (false, view);
        self.cx.partitions.note_new_primaries();
        if primary == Some(self.cx.own) {
            let others: Vec<NodeId> = self
                .cx
                .membership
                .map()
                .replicas(partition)
                .iter()
                .filter(|replica| replica.endpoint != self.cx.own && replica.state >= MemberState::Ready)
                .map(|replica| replica.endpoint.node)
                .collect();
            let state = self.cx.partitions.get_mut(partition);
            state.handover.since = view;
            state.handover.missing = others;
            take_early_states(&mut self.cx, partition);
        } else if self.cx.membership.state() >= Some(MemberState::Ready) {
            let open = self.cx.partitions[partition]
                .open
                .iter()
                .map(|&slot| self.write_sets.get(slot).expect("open").header)
                .map(|header| (header.number, header.transaction))
                .collect();
            if let Some(primary) = primary {
                let word = ReplicaState { open, decided, goes_on: false };
                words.entry(primary).or_default().push((partition, word));
            }
        } else {
            self.copies.renew_copy(&mut self.cx, &mut self.write_sets, partition);
        }
    }

    /// Serves the partition no more: transactions that are not prepared lose, the others become what they are at
    /// any replica.
    fn step_down(&mut self, partition: PartitionId) {
        self.cx.partitions.get_mut(partition).handover.parked.clear();
        if !self.cx.partitions.serves(partition) {
            return;
        }
        let open = self.cx.partitions[partition].open.clone();
        for slot in open {
            let write_set = self.write_sets.slab.get_mut(slot).expect("open");
            let local = write_set.step_down();
            let header = write_set.header;
            self.cx.epochs.close(header.prepared);
            let independent = |local: &u32| {
                let local = self.participant.locals().get(*local).expect("it is prepared");
                !matches!(local.origin, Origin::Coordinated(_))
            };
            if let Some(local) = local.filter(independent) {
                let handed = self.participant.hand_over_independent(local);
                self.coordinator.coordinate_independent(&mut self.cx, handed, &header);
            }
        }
        for slot in self.write_sets.unapplied.of(partition) {
            let write_set = self.write_sets.slab.get_mut(slot).expect("queued write sets exist");
            let outcome = Outcome::Committed(write_set.applying().expect("it is queued").epoch);
            // An independent write is otherwise answered when it is applied, but its transaction ends here.
            if let Some(local) = write_set.step_down() {
                self.participant.independent_decided(&mut self.cx, local, outcome);
            }
        }
        self.participant.lose_partition(&mut self.cx, &mut self.write_sets, partition);
        self.copies.retain(|_, copied| copied != partition);
    }

    /// The word of another replica (`ReplicaStateOrd`).
    pub(in crate::worker) fn on_replica_state(&mut self, node: NodeId, order: ReplicaStateOrd) {
        for (partition, word) in order.partitions {
            if self.cx.partitions.get(partition).is_none() {
                continue;
            }
            let state = self.cx.partitions.get_mut(partition);
            match state.handover.states.get_mut(&node) {
                Some((view, before)) if *view == order.view && before.goes_on => {
                    before.open.extend(word.open);
                    before.decided.extend(word.decided);
                    before.goes_on = word.goes_on;
                }
                _ => _ = state.handover.states.insert(node, (order.view, word)),
            }
            take_early_states(&mut self.cx, partition);
            self.try_serve(partition);
        }
    }

    pub(in crate::worker) fn try_serve_all(&mut self) {
        for partition in 0..self.cx.membership.map().partitions() {
            self.try_serve(PartitionId(partition));
        }
    }

    /// Serves a partition if nothing is missing for it any more.
    fn try_serve(&mut self, partition: PartitionId) {
        let may = self.redo.is_loaded() && self.takeover.unfenced.is_empty();
        let state = self.cx.partitions.get_mut(partition);
        if state.serving || state.primary != Some(self.cx.own) || !may {
            return;
        }
        #[cfg(feature = "mutations")]
        if self.cx.mutation == Some(crate::mutation::Mutation::ServeBeforeReconciling) {
            state.handover.missing.clear();
        }
        if !state.handover.missing.is_empty() {
            return;
        }
        let has_work = !state.open.is_empty();
        if has_work && self.cx.pacing.is_spent() {
            self.cx.pacing.postpone_takeovers();
            return;
        }
        self.learn_decisions(partition);
        // Committed rows have no locks here, so they must all be in the store before anybody can read or change them.
        if self.write_sets.unapplied().has(partition) {
            self.cx.pacing.postpone_takeovers();
            return;
        }
        self.participant.finish_releases(&mut self.cx, partition);
        self.cx.counters.takeovers += 1;
        self.moves.succeed_source(&mut self.cx, partition);
        reconcile(&mut self.cx, &self.write_sets, partition);
        self.participant.rebuild_locks(&mut self.cx, &mut self.write_sets, partition);
        self.cx.partitions.begin_serving(partition);
        self.coordinator.restart_backfill(partition);
        let open = self.cx.partitions[partition].open.clone();
        for slot in open {
            self.write_sets.await_confirmation(&mut self.cx, slot);
            let header = self.write_sets.get(slot).expect("open").header;
            if !header.refusal && !self.cx.is_coordinator_alive(&header.coordinator) {
                self.doubt(slot);
            }
        }
        for parked in std::mem::take(&mut self.cx.partitions.get_mut(partition).handover.parked) {
            match parked {
                // What a TC said that has left the view meanwhile does not count.
                Parked::Prepare(coordinator, ..) | Parked::Decide(coordinator, _)
                    if !self.cx.is_coordinator_alive(&coordinator) => {}
                Parked::Prepare(coordinator, request, reply) => self.on_prepare(coordinator, request, &reply),
                Parked::Decide(coordinator, request) => self.on_decide(coordinator, request),
                Parked::Outcome(link, request) => self.cx.tasks.push_back(Task::Outcome { link, request }),
                Parked::Copy(link, since) => self.begin_copy(link, partition, since),
            }
        }
    }

    /// What other replicas know to be decided is decided here.
    fn learn_decisions(&mut self, partition: PartitionId) {
        let states = std::mem::take(&mut self.cx.partitions.get_mut(partition).handover.states);
        for &(number, transaction, outcome) in states.values().flat_map(|(_, state)| &state.decided) {
            let Some(slot) = self.write_sets.find_numbered(&self.cx, partition, number) else { continue };
            if self.write_sets.get(slot).expect("open").header.transaction == transaction {
                self.close(slot, outcome);
            }
        }
        self.cx.partitions.get_mut(partition).handover.states = states;
    }

    /// Stops replicating a partition whose move was completed or cancelled by the view that follows `before`.
    fn leave_partition(&mut self, partition: PartitionId, before: &View) {
        let state = self.cx.partitions.get_mut(partition);
        // No message about it is accepted until it returns.
        state.changed = ViewNumber(u64::MAX);
        state.replicas.clear();
        *state.handover = Default::default();
        for slot in std::mem::take(&mut state.open) {
            let write_set = self.write_sets.slab.remove(slot).expect("it was open");
            self.write_sets.finish_write_set(
                &mut self.cx,
                &mut self.participant,
                write_set,
                Outcome::Aborted,
            );
        }
        self.copies.stop_pulling(partition);
        let was_owner = before.batch().is_some_and(|batch| batch.phase == Phase::Switched);
        #[cfg(feature = "mutations")]
        let was_owner = was_owner && !self.cx.mutated(crate::mutation::Mutation::FreePinnedPartitions);
        // Earlier checkpoints have its rows, and it may return to another worker.
        self.cx.store.forget_changes();
        self.reclaim.depart(partition, if was_owner { self.moves.switched() } else { ViewNumber::default() });
    }
}

/// What a replica says to one primary, in messages of a bounded size.
pub(in crate::worker) fn split_words(
    view: ViewNumber,
    words: Vec<(PartitionId, ReplicaState)>,
) -> Vec<ReplicaStateOrd> {
    let mut orders = Vec::new();
    let mut partitions = Vec::new();
    let mut room = OUTCOMES_IN_MESSAGE;
    for (partition, mut word) in words {
        let mut goes_on = true;
        while goes_on {
            let open = word.open.split_off(word.open.len().saturating_sub(room));
            room -= open.len();
            let decided = word.decided.split_off(word.decided.len().saturating_sub(room));
            room -= decided.len();
            goes_on = !word.open.is_empty() || !word.decided.is_empty();
            partitions.push((partition, ReplicaState { open, decided, goes_on }));
            if room == 0 {
                orders.push(ReplicaStateOrd { view, partitions: std::mem::take(&mut partitions) });
                room = OUTCOMES_IN_MESSAGE;
            }
        }
    }
    if !partitions.is_empty() {
        orders.push(ReplicaStateOrd { view, partitions });
    }
    orders
}

pub(super) fn send_replica_states(
    cx: &mut Context,
    words: BTreeMap<Endpoint, Vec<(PartitionId, ReplicaState)>>,
) {
    for (primary, word) in words {
        let Some(&link) = cx.peers.data_links().get(&primary) else { continue };
        for order in split_words(cx.membership.view().number, word) {
            cx.send_control(link, Kind::ReplicaStateOrd, &order);
        }
    }
}

fn update_replicas(cx: &mut Context, partition: PartitionId, moved: bool) {
    let state = cx.partitions.get_mut(partition);
    let before = std::mem::take(&mut state.replicas);
    for replica in cx.membership.map().replicas(partition) {
        let Some(&link) = cx.peers.data_links().get(&replica.endpoint) else { continue };
        // Who joins copies anew from a new primary, and goes on with one that stays.
        let kept = before.iter().find(|(other, _)| *other == link && !moved);
        let part = match replica.state {
            MemberState::Syncing => kept.map_or(Part::None, |(_, part)| (*part).min(Part::Included)),
            MemberState::Ready | MemberState::Up => Part::Counts,
        };
        state.replicas.push((link, part));
    }
}

/// Still its primary, with other replicas: those that left are not waited for, and those that count now are.
fn replicas_changed(cx: &mut Context, write_sets: &mut WriteSets, partition: PartitionId) {
    let view = cx.membership.view().clone();
    cx.partitions.get_mut(partition).handover.missing.retain(|&node| view.counts(node));
    if !cx.partitions.serves(partition) {
        return;
    }
    let open = cx.partitions[partition].open.clone();
    for slot in open {
        if write_sets.get(slot).is_some_and(|write_set| !write_set.confirmed) {
            write_sets.await_confirmation(cx, slot);
        }
    }
}

/// Counts the words that came under a view at least as new as that which made this worker the primary.
fn take_early_states(cx: &mut Context, partition: PartitionId) {
    let state = cx.partitions.get_mut(partition);
    let since = state.handover.since;
    state.handover.states.retain(|_, (view, _)| *view >= since);
    let states = &state.handover.states;
    state.handover.missing.retain(|node| states.get(node).is_none_or(|(_, word)| word.goes_on));
}

/// Makes the replicas agree, after [`Worker::learn_decisions`]. This replica is the truth: what others have open and it does
/// not is decided, or dropped; what it has open and they do not is sent.
fn reconcile(cx: &mut Context, write_sets: &WriteSets, partition: PartitionId) {
    let states = std::mem::take(&mut cx.partitions.get_mut(partition).handover.states);
    let replicas = cx.membership.map().replicas(partition).to_vec();
    let open: Vec<u32> = cx.partitions[partition].open.iter().copied().collect();
    // Who is joining gets a copy.
    for replica in replicas.into_iter().filter(|replica| replica.state >= MemberState::Ready) {
        let Some(&link) = cx.peers.data_links().get(&replica.endpoint) else { continue };
        let theirs = states.get(&replica.endpoint.node).map_or(&[][..], |(_, theirs)| &theirs.open);
        for &(number, transaction) in theirs {
            tell_decision(cx, write_sets, link, partition, number, transaction);
        }
        for &slot in &open {
            let write_set = write_sets.get(slot).expect("open");
            let header = &write_set.header;
            if theirs.contains(&(header.number, header.transaction)) {
                continue;
            }
            if let Some(link) = cx.links.get_mut(link) {
                link.send(Kind::WriteSetReq as u8, 0, |out| write_set.encode(out));
            }
        }
        if let Some(link) = cx.links.get_mut(link) {
            link.want_acknowledgement();
        }
    }
    for slot in open {
        let prepared = write_sets.get(slot).expect("open").header.prepared;
        cx.epochs.open(prepared);
    }
}

/// Says what became of a write set that another replica has open, unless it is open here too.
fn tell_decision(
    cx: &mut Context,
    write_sets: &WriteSets,
    link: LinkId,
    partition: PartitionId,
    number: u64,
    transaction: TransactionId,
) {
    let open = write_sets.find_numbered(cx, partition, number).and_then(|slot| write_sets.get(slot));
    if open.is_some_and(|open| open.header.transaction == transaction) {
        return;
    }
    #[cfg(feature = "mutations")]
    if cx.mutated(crate::mutation::Mutation::ForgetOutcomes) {
        return;
    }
    // A write set that this replica lacks was never confirmed: to drop it is to refuse it.
    let outcome = cx.outcomes.find(partition, transaction).unwrap_or(Outcome::Aborted);
    let order = DecideOrd { partition, number, transaction, outcome };
    if let Some(link) = cx.links.get_mut(link) {
        link.send(Kind::DecideOrd as u8, 0, |out| order.encode(out));
    }
}
