//! Balances node groups by the bytes and the requests of their partitions, where their numbers alone do not.

use std::collections::BTreeMap;

use twofold_proto::{
    ids::{GroupId, PartitionId},
    topology::{Goal, Move, Slot, Topology},
};

use super::{Situation, plan};

/// A group is overloaded beyond this multiple of its share.
const TOLERANCE: f64 = 1.1;
/// Each partition counts as at least this large, so that the first rows of a cluster do not decide its layout.
const BYTES_MIN: u64 = 16 << 10;
/// Fewer row operations per second than this in the whole cluster are disregarded.
const RATE_MIN: f64 = 500.0;
/// A partition with this multiple of the mean can move by itself. Each such move enlarges every membership view, hence the limit.
const OUTLIER_FACTOR: f64 = 8.0;
const OUTLIERS_MAX: usize = 64;

/// Fractions of the cluster's bytes and of its requests.
type Weight = [f64; 2];

/// Scales the weights so that they add up to 1, or leaves them at 0.
fn normalized(weights: Vec<Weight>) -> Vec<Weight> {
    let totals = [0, 1].map(|kind| weights.iter().map(|weight| weight[kind]).sum::<f64>().max(1.0));
    weights.iter().map(|weight| [weight[0] / totals[0], weight[1] / totals[1]]).collect()
}

struct Scales {
    /// By partition.
    weights: Vec<Weight>,
    /// What each group should hold: bytes by its memory, and requests by its workers. A drained group is absent.
    shares: BTreeMap<GroupId, Weight>,
}

impl Scales {
    fn held(&self, slots: &[Slot]) -> BTreeMap<GroupId, Weight> {
        let mut held: BTreeMap<_, _> = self.shares.keys().map(|&group| (group, Weight::default())).collect();
        for (slot, weight) in slots.iter().zip(&self.weights) {
            let sum = held.entry(slot.group).or_default();
            *sum = [sum[0] + weight[0], sum[1] + weight[1]];
        }
        held
    }

    /// The largest ratio of a group's bytes or requests to its share.
    fn peak(&self, slots: &[Slot]) -> f64 {
        let ratio = |(group, held): (GroupId, Weight)| {
            self.shares
                .get(&group)
                .map_or(f64::INFINITY, |share| (held[0] / share[0]).max(held[1] / share[1]))
        };
        self.held(slots).into_iter().map(ratio).fold(0.0, f64::max)
    }

    /// The destination of each partition that moves. Every move lowers the sum of the groups' squared loads.
    fn level(&self, slots: &[Slot]) -> Vec<(PartitionId, GroupId)> {
        let size = |partition: &usize| self.weights[*partition][0].max(self.weights[*partition][1]);
        let mut ordinary: Vec<usize> = (0..slots.len()).collect();
        ordinary.sort_by(|a, b| size(b).total_cmp(&size(a)));
        let count =
            ordinary.partition_point(|partition| size(partition) * slots.len() as f64 > OUTLIER_FACTOR);
        let outliers: Vec<usize> = ordinary.drain(..count.min(OUTLIERS_MAX)).collect();
        ordinary.sort_by_key(|&partition| std::cmp::Reverse(slots[partition]));
        let (mut held, mut moves) = (self.held(slots), Vec::new());
        // Partitions go in runs, each to one group, because a view lists runs.
        let mut try_move = |run: &[usize]| {
            let from = slots[run[0]].group;
            let weight: Weight =
                [0, 1].map(|kind| run.iter().map(|&partition| self.weights[partition][kind]).sum());
            let cost = |group: &GroupId| {
                let own = if *group == from { -0.5 } else { 0.5 };
                (0..2)
                    .map(|kind| {
                        weight[kind] * (held[group][kind] + own * weight[kind]) / self.shares[group][kind]
                    })
                    .sum::<f64>()
            };
            let best = self.shares.keys().min_by(|a, b| cost(a).total_cmp(&cost(b)));
            let is_better = |to: &&GroupId| !self.shares.contains_key(&from) || cost(to) * 1.01 < cost(&from);
            let Some(&to) = best.filter(is_better) else { return false };
            for (group, sign) in [(from, -1.0), (to, 1.0)] {
                held.entry(group).and_modify(|sum| *sum = [0, 1].map(|kind| sum[kind] + sign * weight[kind]));
            }
            moves.extend(run.iter().map(|&partition| (PartitionId(partition as u16), to)));
            true
        };
        outliers.chunks(1).for_each(|single| _ = try_move(single));
        let length = slots.len().div_ceil(self.shares.len() * 32);
        let of_groups = ordinary.chunk_by(|a, b| slots[*a].group == slots[*b].group);
        let mut runs: Vec<_> = of_groups.map(|partitions| partitions.chunks(length).peekable()).collect();
        while runs.iter_mut().filter_map(|runs| runs.next_if(|run| try_move(run))).count() > 0 {}
        moves
    }
}

impl Situation<'_> {
    /// The moves that reach a goal. See [`plan::moves`], which suffices while data and requests are spread evenly.
    pub(super) fn plan(&self, topology: &Topology, goal: Goal) -> Vec<Move> {
        let by_number = plan::moves(topology, goal, |group| self.data_memory(topology.nodes(group)));
        let (scales, slots) = (self.scales(topology, goal), topology.slots());
        let peak_after = |moves: &[Move]| scales.peak(&plan::slots_after(topology, moves));
        if matches!(goal, Goal::Move { .. }) || peak_after(&by_number) <= TOLERANCE {
            return by_number;
        }
        let by_weight = plan::placed(&slots, scales.level(&slots));
        // Rates are estimates, and moves are not free, so each plan must be clearly better than the simpler ones.
        let has_empty_group = scales.held(&slots).values().any(|held| held[0] == 0.0);
        let plans =
            [Some(by_number), (!has_empty_group).then(Vec::new), Some(by_weight)].into_iter().flatten();
        let better = |best: Vec<Move>, next: Vec<Move>| {
            if peak_after(&next) + (TOLERANCE - 1.0) / 2.0 < peak_after(&best) { next } else { best }
        };
        plans.reduce(better).unwrap_or_default()
    }

    fn scales(&self, topology: &Topology, goal: Goal) -> Scales {
        let mut rates = self.total_load().partitions;
        if rates.values().sum::<f64>() < RATE_MIN {
            rates.clear();
        }
        let weight = |partition| {
            let bytes = self.sizes.get(&partition).map_or(0, |size| size.bytes).max(BYTES_MIN);
            [bytes as f64, rates.get(&partition).copied().unwrap_or(0.0)]
        };
        let groups = topology.groups.iter().filter(|group| Some(group.id) != goal.drained_group());
        let capacities = groups.clone().map(|group| {
            let workers = group.nodes.iter().filter_map(|&node| Some(self.view.member(node)?.workers)).min();
            let usual = self.view.members.first().map_or(1, |member| member.workers);
            [self.data_memory(&group.nodes) as f64, workers.unwrap_or(usual).into()]
        });
        Scales {
            weights: normalized((0..self.config.partitions).map(PartitionId).map(weight).collect()),
            shares: groups.map(|group| group.id).zip(normalized(capacities.collect())).collect(),
        }
    }
}
