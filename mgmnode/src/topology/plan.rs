//! Chooses the partitions that move, and their slots.
//!
//! A group gives up its highest ranks and fills its lowest free ones. That keeps its nodes and workers even, whatever their
//! number, and leaves every other partition with its worker.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use twofold_proto::{
    ids::{GroupId, PartitionId},
    topology::{Goal, Move, Run, Slot, Topology},
};

/// The fewest moves that reach a goal. Its groups and its partition must exist, and no batch may be moving.
pub(super) fn moves(topology: &Topology, goal: Goal) -> Vec<Move> {
    let slots = topology.slots();
    let mut held: BTreeMap<GroupId, BTreeMap<u16, PartitionId>> =
        topology.groups.iter().map(|group| (group.id, BTreeMap::new())).collect();
    for (slot, number) in slots.iter().zip(0..) {
        held.entry(slot.group).or_default().insert(slot.rank, PartitionId(number));
    }
    let mut counts: BTreeMap<GroupId, usize> =
        held.iter().map(|(&group, ranks)| (group, ranks.len())).collect();
    let leaving: Vec<PartitionId> = if let Goal::Move { partition, to } = goal {
        *counts.entry(to).or_default() += 1;
        vec![partition]
    } else {
        level(&mut counts, goal.drained_group());
        held.iter().flat_map(|(group, ranks)| ranks.values().skip(counts[group])).copied().collect()
    };
    let free = held.iter().flat_map(|(&group, ranks)| {
        let free = (0..).filter(|rank| !ranks.contains_key(rank)).map(move |rank| Slot { group, rank });
        free.take(counts[&group].saturating_sub(ranks.len()))
    });
    let single = |(first, slot): (PartitionId, Slot)| Move {
        from: slots[usize::from(first.0)].group,
        to: Run { first, count: 1, slot },
    };
    merged(leaving.into_iter().zip(free).map(single).collect())
}

/// Gives the emptiest groups all partitions of the `drained` one or, without one, the surplus of the fullest.
fn level(counts: &mut BTreeMap<GroupId, usize>, drained: Option<GroupId>) {
    loop {
        let receivers = || {
            counts.iter().map(|(&group, &count)| (count, group)).filter(|(_, group)| Some(*group) != drained)
        };
        let (Some((least, to)), Some((most, fullest))) = (receivers().min(), receivers().max()) else {
            return;
        };
        let from = match drained {
            Some(group) if counts[&group] > 0 => group,
            None if most > least + 1 => fullest,
            _ => return,
        };
        counts.entry(from).and_modify(|count| *count -= 1);
        counts.insert(to, least + 1);
    }
}

/// The same moves in the fewest runs.
pub(super) fn merged(mut moves: Vec<Move>) -> Vec<Move> {
    moves.sort_by_key(|moved| moved.to.first);
    moves.dedup_by(|next, moved| moved.from == next.from && moved.to.absorb(next.to));
    moves
}

pub(super) fn partitions_in(moves: &[Move]) -> u16 {
    moves.iter().map(|moved| moved.to.count).sum()
}

pub(super) fn destinations(moves: &[Move]) -> BTreeSet<GroupId> {
    moves.iter().map(|moved| moved.to.slot.group).collect()
}

/// Takes up to `count` partitions from all pending moves in proportion, so that the groups work in parallel.
pub(super) fn take_batch(pending: &mut Vec<Move>, count: u16) -> Vec<Move> {
    let (total, mut left, mut batch) = (u32::from(partitions_in(pending)), count, Vec::new());
    pending.sort_by_key(|moved| Reverse(moved.to.count));
    for moved in pending.iter_mut() {
        let share = (u32::from(count) * u32::from(moved.to.count)).div_ceil(total) as u16;
        let taken = share.min(left).min(moved.to.count);
        batch.extend((taken > 0).then_some(Move { to: Run { count: taken, ..moved.to }, ..*moved }));
        (moved.to, left) = (moved.to.skip(taken), left - taken);
    }
    pending.retain(|moved| moved.to.count > 0);
    batch
}

/// The slot of each partition after these moves.
pub(super) fn slots_after(topology: &Topology, moves: &[Move]) -> Vec<Slot> {
    let mut slots = topology.slots();
    for (partition, slot) in moves.iter().flat_map(|moved| moved.to.iter()) {
        slots[usize::from(partition.0)] = slot;
    }
    slots
}
