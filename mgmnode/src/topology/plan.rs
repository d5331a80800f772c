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
    topology::{Goal, Move, Place, Run, Slot, Topology},
};

/// The fewest moves that reach a goal, with partitions in proportion to each group's capacity. The goal's groups and its partition
/// must exist, and no batch may be moving.
pub(super) fn moves(topology: &Topology, goal: Goal, capacity: impl Fn(GroupId) -> u64) -> Vec<Move> {
    let slots = topology.slots();
    if let Goal::Move { partition, to } = goal {
        return placed(&slots, vec![(partition, to)]);
    }
    let mut held: BTreeMap<GroupId, BTreeMap<u16, PartitionId>> =
        topology.groups.iter().map(|group| (group.id, BTreeMap::new())).collect();
    for (slot, number) in slots.iter().zip(0..) {
        held.entry(slot.group).or_default().insert(slot.place().position, PartitionId(number));
    }
    let mut counts: BTreeMap<GroupId, usize> =
        held.iter().map(|(&group, ranks)| (group, ranks.len())).collect();
    level(&mut counts, &held.keys().map(|&group| (group, capacity(group))).collect(), goal.drained_group());
    let leaving = held.iter().flat_map(|(group, ranks)| ranks.values().skip(counts[group])).copied();
    let receivers = held.iter().flat_map(|(&group, ranks)| (ranks.len()..counts[&group]).map(move |_| group));
    placed(&slots, leaving.zip(receivers).collect())
}

/// The moves of these partitions to the lowest free slots of these groups.
pub(super) fn placed(slots: &[Slot], mut destinations: Vec<(PartitionId, GroupId)>) -> Vec<Move> {
    let (taken, mut next): (BTreeSet<Slot>, BTreeMap<_, _>) =
        (slots.iter().copied().collect(), BTreeMap::new());
    destinations.sort_by_key(|(partition, _)| slots[usize::from(partition.0)]);
    let single = |(first, group): (PartitionId, GroupId)| {
        let like = |group| {
            taken.iter().find(|slot| slot.group == group).map_or(Place::first(group), |slot| slot.place())
        };
        let (like, positions) = next.entry(group).or_insert_with(|| (like(group), 0..));
        let slot =
            positions.map(|position| Place { position, ..*like }.slot()).find(|slot| !taken.contains(slot));
        Move {
            from: slots[usize::from(first.0)].group,
            to: Run { first, count: 1, slot: slot.expect("positions do not end") },
        }
    };
    merged(destinations.into_iter().map(single).collect())
}

/// Gives the emptiest groups all partitions of the `drained` one or, without one, the surplus of the fullest.
fn level(
    counts: &mut BTreeMap<GroupId, usize>,
    capacities: &BTreeMap<GroupId, u64>,
    drained: Option<GroupId>,
) {
    loop {
        // How full each receiver would be with so many more partitions.
        let receivers = |more: usize| {
            let others = counts.iter().filter(|(group, _)| Some(**group) != drained);
            others.map(move |(&group, count)| {
                ((((count + more) as u128) << 64) / u128::from(capacities[&group].max(1)), group)
            })
        };
        let (Some((least, to)), Some((most, fullest))) = (receivers(1).min(), receivers(0).max()) else {
            return;
        };
        let from = match drained {
            Some(group) if counts[&group] > 0 => group,
            None if most > least => fullest,
            _ => return,
        };
        counts.entry(from).and_modify(|count| *count -= 1);
        counts.entry(to).and_modify(|count| *count += 1);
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
        // Within a batch, a group either sends or receives.
        if batch
            .iter()
            .any(|other: &Move| other.from == moved.to.slot.group || other.to.slot.group == moved.from)
        {
            continue;
        }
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
