//! Node groups, the partitions that they own, and changes to both. See `docs/internals/partition-moves.md`.
//!
//! A view has no explicit topology until the first change. Its groups and placement then follow from the configuration.

mod place;

use minicbor::{Decode, Encode};

pub use self::place::Place;
use crate::{
    config::ClusterConfig,
    ids::{Epoch, GroupId, NodeId, PartitionId},
    partition_set::PartitionSet,
    placement::partitions_of_groups,
};

/// The write sets that a partition can number between two moves are 2 to this power.
const NUMBER_BITS: u32 = 44;
/// The batches that a cluster can move in its lifetime.
pub const SWITCHES_MAX: u32 = (1 << (u64::BITS - NUMBER_BITS)) - 1;

/// The node groups and the partitions that each owns.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct Topology {
    /// By ascending ID.
    #[n(0)]
    pub groups: Vec<Group>,
    /// The ID of the next group. IDs are not reused.
    #[n(1)]
    pub next_group: GroupId,
    /// Every partition once, in order. Those of the batch are listed at their sources.
    #[n(2)]
    pub owners: Vec<Run>,
    /// The partitions that are moving now.
    #[cbor(n(3), decode_with = "crate::format::strict")]
    pub batch: Option<Batch>,
    /// The operator's request that is being carried out.
    #[cbor(n(4), decode_with = "crate::format::strict")]
    pub change: Option<Change>,
    /// The number of batches that have reached [`Phase::Switched`].
    #[n(5)]
    pub switches: u32,
    /// The value of `owners` by which the copies of fully replicated tables are addressed.
    #[n(6)]
    pub copy_layout: Vec<Run>,
    /// How those copies may be used.
    #[n(7)]
    pub copies: CopyState,
    /// Removed groups had commits up to this epoch, so a change stream cannot resume before it.
    #[n(8)]
    pub stream_floor: Epoch,
    /// The number of changes that were started, which is also the ID of the latest.
    #[n(9)]
    pub changes: u64,
    /// The ID of the latest change that was cancelled, or 0.
    #[n(10)]
    pub cancelled_change: u64,
}

/// A node group.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct Group {
    /// Its ID.
    #[n(0)]
    pub id: GroupId,
    /// In the order of preference: the home node if the group has one, and the others by ascending ID.
    #[n(1)]
    pub nodes: Vec<NodeId>,
    /// Set when its nodes first become `up`. From then on, the cluster needs one of them.
    #[n(2)]
    pub has_joined: bool,
    /// `None` until it first receives partitions.
    #[n(3)]
    pub history: Option<History>,
}

/// The epochs for which change streams must read a group's redo.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
pub struct History {
    /// The epoch before the first.
    #[n(0)]
    pub after: Epoch,
    /// The last one, if the group has been drained.
    #[n(1)]
    pub through: Option<Epoch>,
}

/// A partition's place in a group, as it is stored and sent. It selects the primary and the workers, as [`crate::placement`]
/// describes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Encode, Decode)]
pub struct Slot {
    /// The group.
    #[n(0)]
    pub group: GroupId,
    /// Unique within the group. It encodes the other fields of the internal `Place`.
    #[n(1)]
    pub rank: u16,
}

/// Consecutive partitions in consecutive slots of a group.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct Run {
    /// The first partition.
    #[n(0)]
    pub first: PartitionId,
    /// The number of partitions.
    #[n(1)]
    pub count: u16,
    /// The slot of the first.
    #[n(2)]
    pub slot: Slot,
}

/// Partitions that go from one group to another.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct Move {
    /// The source.
    #[n(0)]
    pub from: GroupId,
    /// The partitions, and their slots at the destination.
    #[n(1)]
    pub to: Run,
}

/// Moves that pass through their phases together.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct Batch {
    /// The moves.
    #[n(0)]
    pub moves: Vec<Move>,
    /// Their phase.
    #[n(1)]
    pub phase: Phase,
}

/// A phase of a move.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Encode, Decode)]
pub enum Phase {
    /// The destination copies the rows, and receives new writes without being waited for.
    #[n(0)]
    Copying,
    /// Commits and leases count both groups. The source is still primary.
    #[n(1)]
    Joint,
    /// The destination is primary, and the move can no longer be cancelled.
    #[n(2)]
    Switched,
}

/// A request to move partitions.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub struct Change {
    /// Its purpose.
    #[n(0)]
    pub goal: Goal,
    /// The moves that have not started.
    #[n(1)]
    pub pending: Vec<Move>,
    /// The number of partitions that it moves in all.
    #[n(2)]
    pub total: u16,
    /// The limit on copying.
    #[n(3)]
    pub rate: Rate,
    /// Whether the operator has paused it.
    #[n(4)]
    pub is_paused: bool,
}

/// The purpose of a [`Change`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Encode, Decode)]
pub enum Goal {
    /// Give all groups the same number of partitions.
    #[n(0)]
    Rebalance,
    /// Move one partition.
    #[n(1)]
    Move {
        /// The partition.
        #[n(0)]
        partition: PartitionId,
        /// Its destination.
        #[n(1)]
        to: GroupId,
    },
    /// Move all partitions out of a group, which stays in the cluster.
    #[n(2)]
    Drain(#[n(0)] GroupId),
    /// Drain a group and remove it.
    #[n(3)]
    Remove {
        /// The group.
        #[n(0)]
        group: GroupId,
        /// Whether snapshots and change streams that need the group fail instead of being waited for.
        #[n(1)]
        force: bool,
    },
}

/// A limit on the speed of copying.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
pub enum Rate {
    /// A worker slows down while it has requests to serve.
    #[default]
    #[n(0)]
    Auto,
    /// No limit.
    #[n(1)]
    Unlimited,
    /// For the whole cluster, counting each row once.
    #[n(2)]
    BytesPerSecond(#[n(0)] u64),
}

/// The steps that give the copies of fully replicated tables a new layout. They form a cycle in this order.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Encode, Decode)]
pub enum CopyState {
    /// The copies are complete.
    #[default]
    #[n(0)]
    Readable,
    /// They are written but no longer read.
    #[n(1)]
    WriteOnly,
    /// They are neither read nor written.
    #[n(2)]
    Unused,
    /// They are being deleted.
    #[n(3)]
    Clearing,
    /// They are written in the new layout, and backfilled.
    #[n(4)]
    Filling,
}

impl Goal {
    /// The group that is to lose all its partitions.
    pub fn drained_group(self) -> Option<GroupId> {
        match self {
            Goal::Drain(group) | Goal::Remove { group, .. } => Some(group),
            Goal::Rebalance | Goal::Move { .. } => None,
        }
    }
}

impl Run {
    /// Its partitions with their slots.
    pub fn iter(self) -> impl Iterator<Item = (PartitionId, Slot)> {
        (0..self.count).map(move |offset| self.skip(offset)).map(|rest| (rest.first, rest.slot))
    }

    /// The run without its first `count` partitions.
    #[must_use]
    pub fn skip(self, count: u16) -> Run {
        let slot = self.slot.advanced(count);
        Run { first: PartitionId(self.first.0 + count), count: self.count - count, slot }
    }

    /// Appends `next` if it continues this run. Returns whether it does.
    pub fn absorb(&mut self, next: Run) -> bool {
        let continues = self.skip(self.count) == Run { count: 0, ..next };
        self.count += if continues { next.count } else { 0 };
        continues
    }

    /// The shortest list of runs that gives each partition its slot.
    pub fn compress(slots: &[Slot]) -> Vec<Run> {
        let single = |(&slot, number)| Run { first: PartitionId(number), count: 1, slot };
        let mut runs: Vec<Run> = slots.iter().zip(0..).map(single).collect();
        runs.dedup_by(|next, run| run.absorb(*next));
        runs
    }
}

impl Batch {
    /// Its partitions with their slots at the destination.
    pub fn targets(&self) -> impl Iterator<Item = (PartitionId, Slot)> {
        self.moves.iter().flat_map(|moved| moved.to.iter())
    }

    /// The partitions that leave a group.
    pub fn leaving(&self, group: GroupId) -> PartitionSet {
        let moves = self.moves.iter().filter(|moved| moved.from == group);
        moves.flat_map(|moved| moved.to.iter()).map(|(partition, _)| partition).collect()
    }

    /// The groups with which a group exchanges partitions, possibly repeated.
    pub fn partners(&self, group: GroupId) -> impl Iterator<Item = GroupId> {
        let pairs = self.moves.iter().map(|moved| (moved.from, moved.to.slot.group));
        pairs
            .flat_map(|(from, to)| [(from, to), (to, from)])
            .filter_map(move |(own, other)| (own == group).then_some(other))
    }
}

impl Topology {
    /// The topology of a cluster that has never been changed.
    pub fn initial(config: &ClusterConfig) -> Topology {
        let mut slots = vec![Slot::default(); config.partitions.into()];
        let mut groups = Vec::new();
        for (partitions, id) in
            partitions_of_groups(config.groups(), config.partitions).iter().zip((0..).map(GroupId))
        {
            for (partition, position) in partitions.iter().zip(0..) {
                slots[usize::from(partition.0)] = Place { position, ..Place::first(id) }.slot();
            }
            groups.push(Group {
                id,
                nodes: config.group_nodes(id).collect(),
                has_joined: true,
                history: Some(History::default()),
            });
        }
        let owners = Run::compress(&slots);
        Topology {
            next_group: GroupId(groups.len() as u16),
            groups,
            copy_layout: owners.clone(),
            owners,
            batch: None,
            change: None,
            switches: 0,
            copies: CopyState::Readable,
            stream_floor: Epoch::default(),
            changes: 0,
            cancelled_change: 0,
        }
    }

    /// The group with this ID.
    pub fn group(&self, id: GroupId) -> Option<&Group> {
        self.groups.iter().find(|group| group.id == id)
    }

    /// The nodes of a group; none if it does not exist.
    pub fn nodes(&self, id: GroupId) -> &[NodeId] {
        self.group(id).map_or(&[], |group| &group.nodes)
    }

    /// The node that is the primary of all partitions of a group whenever it is `up`. A group without partitions has none.
    pub fn home(&self, id: GroupId) -> Option<NodeId> {
        self.owners.iter().find(|run| run.slot.group == id).filter(|run| run.slot.place().has_home)?;
        self.nodes(id).first().copied()
    }

    /// Gives a group a home, which must be one of its nodes, or none. No partition changes its workers.
    pub fn set_home(&mut self, id: GroupId, home: Option<NodeId>) {
        for group in self.groups.iter_mut().filter(|group| group.id == id) {
            group.nodes.sort_by_key(|&node| (Some(node) != home, node));
        }
        for run in self.owners.iter_mut().chain(&mut self.copy_layout).filter(|run| run.slot.group == id) {
            run.slot = Place { has_home: home.is_some(), ..run.slot.place() }.slot();
        }
    }

    /// Whether some group has this node.
    pub fn has_node(&self, node: NodeId) -> bool {
        self.groups.iter().any(|group| group.nodes.contains(&node))
    }

    /// The slot of each partition, as listed in `owners`.
    pub fn slots(&self) -> Vec<Slot> {
        self.owners.iter().flat_map(|run| run.iter()).map(|(_, slot)| slot).collect()
    }

    /// The phase of the batch, if there is one.
    pub fn phase(&self) -> Option<Phase> {
        Some(self.batch.as_ref()?.phase)
    }

    /// The goal of the change, if there is one.
    pub fn goal(&self) -> Option<Goal> {
        Some(self.change.as_ref()?.goal)
    }

    /// Whether no step is in progress or still to come.
    pub fn is_settled(&self) -> bool {
        self.change.is_none() && self.batch.is_none() && self.copies == CopyState::Readable
    }

    /// Whether clearing or filling the copies need not finish before the next step, because partitions move first.
    pub fn relayout_is_deferred(&self) -> bool {
        self.change.as_ref().is_some_and(|change| !change.pending.is_empty()) || self.fills_outdated_layout()
    }

    /// Whether partitions have moved since the backfill of the copies began.
    pub fn fills_outdated_layout(&self) -> bool {
        self.copies == CopyState::Filling && self.copy_layout != self.owners
    }

    /// In the partitions of the batch, the source's write sets have lower numbers and the destination's have at least this one.
    pub fn first_switched_number(&self) -> u64 {
        match self.phase() {
            Some(Phase::Switched) => u64::from(self.switches) << NUMBER_BITS,
            _ => u64::MAX,
        }
    }

    /// Whether its runs are consistent with a cluster of so many partitions.
    pub(crate) fn fits(&self, partitions: u16) -> bool {
        let is_within = |run: &Run| {
            [run.first.0, run.slot.place().position]
                .iter()
                .all(|start| start.checked_add(run.count).is_some_and(|end| end <= partitions))
        };
        let covers = |runs: &[Run]| {
            let end =
                |next: u16, run: &Run| (is_within(run) && run.first.0 == next).then(|| next + run.count);
            runs.iter().try_fold(0, end) == Some(partitions)
        };
        let moves = self.batch.iter().flat_map(|batch| &batch.moves);
        let moves = moves.chain(self.change.iter().flat_map(|change| &change.pending));
        covers(&self.owners)
            && covers(&self.copy_layout)
            && moves.clone().map(|moved| usize::from(moved.to.count)).sum::<usize>() <= partitions.into()
            && moves
                .map(|moved| &moved.to)
                .chain(&self.owners)
                .all(|run| is_within(run) && self.group(run.slot.group).is_some())
    }
}
