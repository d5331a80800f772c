//! Describes the node groups and the change in progress.

use std::collections::BTreeMap;

use twofold_proto::{
    ids::{GroupId, NodeId, PartitionId, ViewNumber},
    message::DataSize,
    topology::{Goal, Move, Phase, Rate, Slot, Topology},
};

use super::{Situation, plan};
use crate::status::name;

/// The node groups and their data.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopologyStatus {
    /// The view that it is based on.
    pub view: ViewNumber,
    /// By ascending ID.
    pub groups: Vec<GroupStatus>,
    /// The setting, per node.
    pub data_memory: u64,
    /// Whether the size of every partition is known.
    pub is_measured: bool,
    /// `None` once everything has settled.
    pub change: Option<ChangeStatus>,
    /// The ID of the latest change that was cancelled, or 0.
    pub cancelled_change: u64,
}

/// One node group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupStatus {
    /// Its ID.
    pub id: GroupId,
    /// Its nodes, with their names.
    pub nodes: Vec<(NodeId, String)>,
    /// How many of them are `up`.
    pub up: usize,
    /// The number and size of its partitions.
    pub current: (u16, DataSize),
    /// The same after the change.
    pub target: (u16, DataSize),
    /// The most `data_memory` that one of its nodes has allocated.
    pub used_bytes: u64,
}

/// A change in progress.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangeStatus {
    /// Changes are numbered from 1.
    pub id: u64,
    /// Such as "removing node group 1".
    pub description: String,
    /// What it is doing or waiting for.
    pub activity: String,
    /// The number of partitions that it moves in all.
    pub total: u16,
    /// Its rate limit.
    pub rate: Rate,
    /// Whether it is paused.
    pub is_paused: bool,
    /// The partitions that have yet to arrive.
    pub transfers: Vec<Transfer>,
}

/// Partitions that go from one group to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Transfer {
    /// The source.
    pub from: GroupId,
    /// The destination.
    pub to: GroupId,
    /// `None` if they have not started.
    pub phase: Option<Phase>,
    /// Their number.
    pub partitions: u16,
    /// Their size.
    pub size: DataSize,
}

/// A number of bytes, rounded for display.
pub fn describe_size(bytes: u64) -> String {
    let unit = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")]
        .into_iter()
        .find(|(shift, _)| bytes >> shift > 0);
    unit.map_or(format!("{bytes} B"), |(shift, unit)| {
        format!("{:.1} {unit}", bytes as f64 / (1u64 << shift) as f64)
    })
}

/// A rate limit, for display.
pub fn describe_rate(rate: Rate) -> String {
    match rate {
        Rate::Auto => "auto".into(),
        Rate::Unlimited => "unlimited".into(),
        Rate::BytesPerSecond(rate) => format!("{}/s", describe_size(rate)),
    }
}

pub(super) fn describe_goal(goal: Goal) -> String {
    match goal {
        Goal::Rebalance => "rebalancing".into(),
        Goal::Move { partition, to } => format!("moving partition {partition} to node group {to}"),
        Goal::Drain(group) => format!("draining node group {group}"),
        Goal::Remove { group, .. } => format!("removing node group {group}"),
    }
}

impl Situation<'_> {
    pub(super) fn names(&self, nodes: impl IntoIterator<Item = NodeId>) -> String {
        nodes.into_iter().map(|node| name(self.config, node)).collect::<Vec<_>>().join(" and ")
    }

    pub(super) fn size_of(&self, moves: &[Move]) -> DataSize {
        let partitions = moves.iter().flat_map(|moved| moved.to.iter());
        partitions.filter_map(|(partition, _)| self.sizes.get(&partition)).copied().sum()
    }

    /// The number and size of each group's partitions, given the slots of all.
    pub(super) fn holdings(&self, slots: &[Slot]) -> BTreeMap<GroupId, (u16, DataSize)> {
        let mut holdings = BTreeMap::<GroupId, (u16, DataSize)>::new();
        for (slot, number) in slots.iter().zip(0..) {
            let (count, size) = holdings.entry(slot.group).or_default();
            (*count, *size) =
                (*count + 1, self.sizes.get(&PartitionId(number)).into_iter().copied().chain([*size]).sum());
        }
        holdings
    }

    /// Describes the view's topology, or one that could follow it.
    pub fn status(&self, topology: &Topology) -> TopologyStatus {
        let moving = topology.batch.as_ref().map_or(&[][..], |batch| &batch.moves);
        let pending = topology.change.as_ref().map_or(&[][..], |change| &change.pending);
        let (current, target) = (
            self.holdings(&topology.slots()),
            self.holdings(&plan::slots_after(topology, &[moving, pending].concat())),
        );
        let groups = topology.groups.iter().map(|group| GroupStatus {
            id: group.id,
            nodes: group.nodes.iter().map(|&node| (node, name(self.config, node))).collect(),
            up: group
                .nodes
                .iter()
                .filter(|&node| self.view.is_up(*node) && self.running.contains(node))
                .count(),
            current: current.get(&group.id).copied().unwrap_or_default(),
            target: target.get(&group.id).copied().unwrap_or_default(),
            used_bytes: group
                .nodes
                .iter()
                .filter_map(|node| self.used_bytes.get(node))
                .copied()
                .max()
                .unwrap_or(0),
        });
        let change = topology.change.as_ref();
        let change = (!topology.is_settled()).then(|| ChangeStatus {
            id: topology.changes,
            description: change
                .map_or("completing a cancelled change".into(), |change| describe_goal(change.goal)),
            activity: match change {
                Some(change) if change.is_paused && moving.is_empty() => "paused".into(),
                _ => self.next_step(topology).err().unwrap_or_else(|| "starting the next step".into()),
            },
            total: change.map_or(plan::partitions_in(moving), |change| change.total),
            rate: change.map_or(Rate::Auto, |change| change.rate),
            is_paused: change.is_some_and(|change| change.is_paused),
            transfers: [self.transfers(moving, topology.phase()), self.transfers(pending, None)].concat(),
        });
        let is_measured = self.sizes.len() == usize::from(self.config.partitions);
        TopologyStatus {
            view: self.view.number,
            cancelled_change: topology.cancelled_change,
            groups: groups.collect(),
            data_memory: self.config.data_memory,
            is_measured,
            change,
        }
    }

    fn transfers(&self, moves: &[Move], phase: Option<Phase>) -> Vec<Transfer> {
        let mut by_groups = BTreeMap::<_, Vec<Move>>::new();
        moves
            .iter()
            .for_each(|moved| by_groups.entry((moved.from, moved.to.slot.group)).or_default().push(*moved));
        let transfer = |((from, to), moves): (_, Vec<Move>)| Transfer {
            from,
            to,
            phase,
            partitions: plan::partitions_in(&moves),
            size: self.size_of(&moves),
        };
        by_groups.into_iter().map(transfer).collect()
    }
}
