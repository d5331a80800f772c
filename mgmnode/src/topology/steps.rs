//! Advances a change by one step, once all members have finished the previous one.

use twofold_proto::{
    ids::{Epoch, NodeId},
    message::Awaiting,
    topology::{Batch, Change, CopyState, Goal, History, Phase, Rate, Run, SWITCHES_MAX, Topology},
    view::{MemberState, View},
};

use super::{Situation, plan, status::describe_goal};

/// A batch has at most this fraction of the partitions, because their writes are not batched while they move.
const BATCHES_MIN: u16 = 8;
/// The same under [`Rate::Auto`], unless the batch would have fewer than [`SMALL_BATCH_BYTES`].
const AUTO_BATCHES_MIN: u16 = 32;
const SMALL_BATCH_BYTES: u64 = 4 << 20;
/// The usual size of a batch. A failure or a pause discards its copy.
const BATCH_BYTES: u64 = 256 << 20;
/// Under a rate limit, a batch takes about so many seconds at most.
const BATCH_SECONDS: u64 = 2;

/// Returns the partitions of a batch that has not been switched to the pending moves.
pub(super) fn cancel_batch(topology: &mut Topology) {
    let batch = topology.batch.take_if(|batch| batch.phase < Phase::Switched);
    if let (Some(batch), Some(change)) = (batch, &mut topology.change) {
        change.pending = plan::merged([&batch.moves[..], &change.pending].concat());
    }
}

fn release_batch(topology: &mut Topology) {
    if let Some(batch) = topology.batch.take() {
        topology.owners = Run::compress(&plan::slots_after(topology, &batch.moves));
        // A group loses its home with its last partition.
        for id in batch.moves.iter().map(|moved| moved.from) {
            if topology.home(id).is_none() {
                topology.set_home(id, None);
            }
        }
    }
}

/// Adjusts the topology of `next` to a change of its members.
pub(crate) fn follow_members(before: &View, next: &mut View) {
    let Some(mut topology) = next.topology.take() else { return };
    for group in &mut topology.groups {
        group.has_joined |= group.nodes.iter().any(|&node| next.is_up(node));
    }
    let moves = topology.batch.iter().flat_map(|batch| &batch.moves);
    let mut nodes =
        moves.flat_map(|moved| [moved.from, moved.to.slot.group]).flat_map(|group| topology.nodes(group));
    if nodes.any(|&node| before.member(node) != next.member(node)) {
        cancel_batch(&mut topology);
    }
    if next.members.is_empty() {
        // A system restart. The destination of a switched batch has it on disk at every possible cut.
        release_batch(&mut topology);
    }
    next.topology = Some(topology);
}

/// Whether a node must wait before it joins, because it would copy partitions that its group is about to release.
pub(crate) fn delays_join(view: &View, node: NodeId) -> bool {
    let (Some(topology), Some(batch)) = (&view.topology, view.batch()) else { return false };
    batch.phase == Phase::Switched
        && batch.moves.iter().any(|moved| topology.nodes(moved.from).contains(&node))
}

impl Situation<'_> {
    /// The topology that follows an unsettled one, with an entry for the cluster log; or what it is waiting for.
    pub fn next_step(&self, current: &Topology) -> Result<(Topology, Option<String>), String> {
        let mut topology = current.clone();
        let is_hurried = matches!(current.goal(), Some(Goal::Remove { force: true, .. }))
            || self
                .running
                .iter()
                .any(|&node| self.view.member(node).is_none() && delays_join(self.view, node));
        let awaits_rebuilds = current.phase() == Some(Phase::Switched) && !is_hurried;
        let durable =
            self.await_members(if awaits_rebuilds { Awaiting::Nothing } else { Awaiting::Memory })?;
        match (&mut topology.batch, current.change.as_ref()) {
            (Some(Batch { phase: phase @ Phase::Copying, .. }), _) => *phase = Phase::Joint,
            (Some(Batch { phase: phase @ Phase::Joint, .. }), _) => {
                *phase = Phase::Switched;
                topology.switches += 1;
            }
            (Some(_), _) => {
                release_batch(&mut topology);
                // The next batch has other partitions, so it need not wait for the release.
                topology = self.start_batch(&topology, durable).unwrap_or(topology);
            }
            (None, Some(change)) if !change.pending.is_empty() => {
                topology = self.start_batch(current, durable)?
            }
            (None, Some(Change { is_paused: true, .. })) => return Err("paused".into()),
            (None, change) => {
                self.await_joins(current)?;
                let wants_layout = current.copy_layout != current.owners
                    && !matches!(current.goal(), Some(Goal::Move { .. }));
                match change {
                    Some(change) if current.copies == CopyState::Readable && !wants_layout => {
                        return self.conclude(topology, change, durable);
                    }
                    _ => advance_copies(&mut topology),
                }
            }
        }
        Ok((topology, None))
    }

    /// Waits until all `up` members have come so far, and returns the latest durable epoch.
    fn await_members(&self, needed: Awaiting) -> Result<Epoch, String> {
        let awaiting = |node: NodeId| {
            self.steps
                .get(&node)
                .filter(|_| self.running.contains(&node))
                .map_or(Awaiting::View, |step| step.awaiting)
        };
        let up = || self.view.up_members().map(|member| member.node);
        let least = up().map(awaiting).min().ok_or("waiting for the cluster to restart")?;
        if least >= needed {
            return Ok(self.steps.values().map(|step| step.durable).max().unwrap_or_default());
        }
        let nodes = self.names(up().filter(|&node| awaiting(node) == least));
        Err(match least {
            Awaiting::View | Awaiting::Nothing => format!("waiting for {nodes} to confirm the last step"),
            Awaiting::Snapshots => {
                format!("waiting for open snapshots that need the former partitions of {nodes}")
            }
            Awaiting::Rows => format!("copying rows to {nodes}"),
            Awaiting::Transactions => format!("waiting up to 10 s for open transactions on {nodes}"),
            Awaiting::Copies => "redistributing fully replicated tables".into(),
            Awaiting::Durability => "flushing to disk".into(),
            Awaiting::Memory => format!("freeing memory on {nodes}"),
            Awaiting::Streams => format!("waiting for change streams to finish reading from {nodes}"),
            Awaiting::Rebuild => "waiting for a pass of ALTER TABLE".into(),
        })
    }

    /// A joining node must catch up within one view, so further steps could starve it.
    fn await_joins(&self, topology: &Topology) -> Result<(), String> {
        let nodes =
            topology.groups.iter().filter(|group| group.has_joined).flat_map(|group| &group.nodes).copied();
        match self.names(
            nodes
                .filter(|&node| self.view.member(node).is_some_and(|member| member.state != MemberState::Up)),
        ) {
            joining if joining.is_empty() => Ok(()),
            joining => Err(format!("waiting for {joining} to rejoin")),
        }
    }

    fn start_batch(&self, current: &Topology, durable: Epoch) -> Result<Topology, String> {
        let mut topology = current.clone();
        let change = topology
            .change
            .as_mut()
            .filter(|change| !change.is_paused && !change.pending.is_empty())
            .ok_or("paused")?;
        if current.switches >= SWITCHES_MAX {
            return Err(format!("the cluster has reached its limit of {SWITCHES_MAX} batches"));
        }
        self.await_joins(current)?;
        let average = self.size_of(&change.pending).bytes / u64::from(plan::partitions_in(&change.pending));
        let bytes = match change.rate {
            Rate::BytesPerSecond(rate) => rate.saturating_mul(BATCH_SECONDS).min(BATCH_BYTES),
            Rate::Auto => (average * u64::from(self.config.partitions / AUTO_BATCHES_MIN))
                .clamp(SMALL_BATCH_BYTES, BATCH_BYTES),
            Rate::Unlimited => BATCH_BYTES,
        };
        let count = (bytes / average.max(1)).clamp(1, self.config.partitions.div_ceil(BATCHES_MIN).into());
        let moves = plan::take_batch(&mut change.pending, count as u16);
        let destinations = plan::destinations(&moves);
        for group in topology.groups.iter_mut().filter(|group| destinations.contains(&group.id)) {
            let absent = self.names(group.nodes.iter().copied().filter(|&node| !self.view.is_up(node)));
            if !absent.is_empty() {
                return Err(format!(
                    "waiting for {absent} to join, because only a complete group receives partitions"
                ));
            }
            group.history.get_or_insert(History { after: durable, through: None }).through = None;
        }
        self.check_memory(current, &moves)?;
        topology.batch = Some(Batch { moves, phase: Phase::Copying });
        Ok(topology)
    }

    /// Takes the last steps of a change whose partitions have all moved.
    fn conclude(
        &self,
        mut topology: Topology,
        change: &Change,
        durable: Epoch,
    ) -> Result<(Topology, Option<String>), String> {
        let drained = topology.groups.iter_mut().find(|group| Some(group.id) == change.goal.drained_group());
        let history = drained.and_then(|group| group.history.as_mut());
        if let Some(History { through: through @ None, .. }) = history {
            *through = Some(durable);
            return Ok((topology, None));
        }
        self.await_members(Awaiting::Nothing)?;
        if let Goal::Remove { group: removed, .. } = change.goal {
            topology.stream_floor =
                history.and_then(|history| history.through).unwrap_or_default().max(topology.stream_floor);
            topology.groups.retain(|group| group.id != removed);
        }
        topology.change = None;
        Ok((topology, Some(format!("{} is complete", describe_goal(change.goal)))))
    }
}

fn advance_copies(topology: &mut Topology) {
    topology.copies = match topology.copies {
        CopyState::Readable => CopyState::WriteOnly,
        CopyState::WriteOnly => CopyState::Unused,
        CopyState::Unused => CopyState::Clearing,
        CopyState::Clearing => {
            topology.copy_layout.clone_from(&topology.owners);
            CopyState::Filling
        }
        CopyState::Filling if topology.fills_outdated_layout() => CopyState::Unused,
        CopyState::Filling => CopyState::Readable,
    };
}
