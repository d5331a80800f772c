//! Placement: one MD5 of the distribution key, one map from partitions to nodes and workers.
//!
//! The map is a pure function of config and view, the same everywhere. Replicas of a partition are the nodes of
//! its group; with i the partition's position in its group of R nodes, their order starts at `i % R`, and the worker is
//! `(i / R) % workers`, whatever the role. The first `up` node in that order is the primary. While a partition
//! [moves](crate::topology), the nodes of the other group follow, and none of them is `up` for it. If R is changed, the workers
//! keep following the original R. In a group with a home node, the order of every partition starts there.

use std::collections::BTreeMap;

use crate::{
    config::ClusterConfig,
    ids::{Endpoint, GroupId, PartitionId, WorkerId},
    limits::PARTITIONS,
    md5_lanes,
    topology::{CopyState, Phase, Slot, Topology},
    view::{MemberState, View},
};

/// The MD5 of a distribution key. The first 8 bytes pick the partition, the last 8 seed the hash index inside it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct KeyHash(pub [u8; 16]);

impl KeyHash {
    /// Hashes the canonical encoding of a distribution key.
    pub fn of(distribution_key: &[u8]) -> KeyHash {
        KeyHash(md5::compute(distribution_key).0)
    }

    /// Appends [`KeyHash::of`] each key. Groups of short keys are hashed together, which is several times faster.
    pub fn of_each(keys: &[impl AsRef<[u8]>], hashes: &mut Vec<KeyHash>) {
        for group in keys.chunks(md5_lanes::LANES) {
            let keys = std::array::from_fn(|lane| group.get(lane).map_or(&[][..], AsRef::as_ref));
            if group.len() > md5_lanes::LANES / 4 && keys.iter().all(|key| key.len() <= md5_lanes::BYTES_MAX)
            {
                hashes.extend(md5_lanes::digests(keys)[..group.len()].iter().copied().map(KeyHash));
            } else {
                hashes.extend(group.iter().map(|key| KeyHash::of(key.as_ref())));
            }
        }
    }

    /// Like [`KeyHash::of`] for one integer column, but consecutive values are spread evenly over node groups and workers.
    pub fn spread(distribution_key: &[u8]) -> KeyHash {
        /// Of the numbers that are coprime to the 3,840 partitions, this one balances the ids 1 to n best in the worst case,
        /// over clusters of up to 8 groups and 16 workers. It is part of the stored format.
        const STRIDE: u64 = 2743;
        let number = distribution_key.iter().fold(0u64, |number, byte| number << 8 | u64::from(*byte));
        // A multiple of the partition count keeps the cycle unbroken, and the product within 64 bits.
        let head = number % (u64::from(PARTITIONS) << 32) * STRIDE;
        let mut hash = KeyHash::of(distribution_key);
        hash.0[..8].copy_from_slice(&head.to_be_bytes());
        hash
    }

    /// The partition, of `partitions`.
    #[inline]
    pub fn partition(&self, partitions: u16) -> PartitionId {
        // Division by a constant compiles to a multiplication. Only tests use other numbers of partitions.
        let head = self.head();
        PartitionId(if partitions == PARTITIONS {
            head % u64::from(PARTITIONS)
        } else {
            head % u64::from(partitions)
        } as u16)
    }

    fn head(&self) -> u64 {
        let (head, _) = self.0.split_first_chunk().expect("16 bytes hold 8");
        u64::from_be_bytes(*head)
    }

    /// A hash of this partition, however many there are.
    pub fn in_partition(partition: PartitionId) -> KeyHash {
        KeyHash(u128::from(partition.0).rotate_left(64).to_be_bytes())
    }

    /// The same seed of the hash index, in this partition.
    #[must_use]
    pub fn moved(&self, partition: PartitionId) -> KeyHash {
        let mut hash = KeyHash::in_partition(partition);
        hash.0[8..].copy_from_slice(&self.0[8..]);
        hash
    }

    /// The seed of the hash index.
    pub fn index_seed(&self) -> u64 {
        let (_, tail) = self.0.split_last_chunk().expect("16 bytes hold 8");
        u64::from_be_bytes(*tail)
    }
}

/// The partitions of each group, by rank, for this many groups.
///
/// Adding a group takes partitions from the tails of the others alone, as few as make all even: what stays keeps
/// its rank, so its place.
pub fn partitions_of_groups(groups: usize, partitions: u16) -> Vec<Vec<PartitionId>> {
    assert!(groups > 0 && groups <= usize::from(partitions), "{groups} groups for {partitions} partitions");
    let mut result = vec![(0..partitions).map(PartitionId).collect::<Vec<_>>()];
    for count in 2..=groups {
        let mut added = Vec::new();
        let (share, remainder) = (usize::from(partitions) / count, usize::from(partitions) % count);
        for (place, group) in result.iter_mut().enumerate() {
            let keep = share + usize::from(place < remainder);
            added.extend(group.drain(keep.min(group.len())..));
        }
        result.push(added);
    }
    result
}

/// Which node group has which partitions, and so where copies of rows are ([`crate::catalog::copies`]).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Groups {
    /// By group, then by rank.
    partitions: BTreeMap<GroupId, Vec<PartitionId>>,
    /// By partition.
    groups: Vec<GroupId>,
}

impl Groups {
    /// The initial layout of this config.
    pub fn new(config: &ClusterConfig) -> Groups {
        Groups::of(&Topology::initial(config))
    }

    /// The layout in which copies are written. It has no copies while they are unused.
    pub fn of(topology: &Topology) -> Groups {
        let mut slots: Vec<_> = topology.copy_layout.iter().flat_map(|run| run.iter()).collect();
        let groups = slots.iter().map(|(_, slot)| slot.group).collect();
        let mut partitions = BTreeMap::<GroupId, Vec<PartitionId>>::new();
        if !matches!(topology.copies, CopyState::Unused | CopyState::Clearing) {
            slots.sort_by_key(|(_, slot)| *slot);
            slots
                .into_iter()
                .for_each(|(partition, slot)| partitions.entry(slot.group).or_default().push(partition));
        }
        Groups { partitions, groups }
    }

    /// Whether there are several, so that there are copies.
    pub fn are_several(&self) -> bool {
        self.partitions.len() > 1
    }

    /// By which hash this group has its copy of the row with this one; `None` for the group that has the row itself.
    pub fn copy(&self, row: &KeyHash, group: GroupId) -> Option<KeyHash> {
        let count = self.groups.len() as u16;
        if self.groups[usize::from(row.partition(count).0)] == group {
            return None;
        }
        let partitions = self.partitions.get(&group)?;
        // What is left of the hash once it has said where the row is: so copies are even, too.
        let place = row.head() / u64::from(count) % partitions.len() as u64;
        Some(row.moved(partitions[place as usize]))
    }

    /// By which hashes the other groups have their copies.
    pub fn copies(&self, row: KeyHash) -> impl Iterator<Item = KeyHash> + '_ {
        self.partitions.keys().filter_map(move |&group| self.copy(&row, group))
    }
}

/// One replica of a partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Replica {
    /// Where it is.
    pub endpoint: Endpoint,
    /// What it may do.
    pub state: MemberState,
}

/// Where a partition's replicas are.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Placement {
    group: GroupId,
    /// In the partition's order; only members of the view.
    replicas: Vec<Replica>,
    primary: Option<Endpoint>,
}

/// Where every partition is, under one view.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PartitionMap {
    placements: Vec<Placement>,
}

impl PartitionMap {
    /// The map of this config and view.
    pub fn new(config: &ClusterConfig, view: &View) -> PartitionMap {
        let topology = view.full_topology(config);
        let replicas = |slot: Slot, at_most: MemberState| {
            let (place, nodes) = (slot.place(), topology.nodes(slot.group));
            (0..nodes.len())
                .filter_map(move |step| {
                    view.member(nodes[(place.first_node(nodes.len()) + step) % nodes.len()])
                })
                .map(move |member| {
                    let worker = place.worker(nodes.len(), member.workers.max(1).into());
                    Replica {
                        endpoint: Endpoint::new(member.node, WorkerId(worker as u16)),
                        state: member.state.min(at_most),
                    }
                })
        };
        let place = |owner: Slot| {
            let replicas: Vec<Replica> = replicas(owner, MemberState::Up).collect();
            let primary = replicas.iter().find(|replica| replica.state == MemberState::Up);
            Placement { group: owner.group, primary: primary.map(|replica| replica.endpoint), replicas }
        };
        let slots = topology.slots();
        let mut placements: Vec<Placement> = slots.iter().copied().map(place).collect();
        if let Some(batch) = &topology.batch {
            for (partition, destination) in batch.targets() {
                let (source, placement) =
                    (slots[usize::from(partition.0)], &mut placements[usize::from(partition.0)]);
                let (owner, other, at_most) = match batch.phase {
                    Phase::Copying => (source, destination, MemberState::Syncing),
                    Phase::Joint => (source, destination, MemberState::Ready),
                    Phase::Switched => (destination, source, MemberState::Ready),
                };
                *placement = place(owner);
                placement.replicas.extend(replicas(other, at_most));
            }
        }
        PartitionMap { placements }
    }

    /// How many partitions there are.
    pub fn partitions(&self) -> u16 {
        self.placements.len() as u16
    }

    /// The worker that orders the partition's writes and answers its reads; none before the first view, or where
    /// the group has no `up` member.
    #[inline]
    pub fn primary(&self, partition: PartitionId) -> Option<Endpoint> {
        self.placements.get(usize::from(partition.0))?.primary
    }

    /// The partition's replicas in the view, whatever their state, in the partition's order.
    #[inline]
    pub fn replicas(&self, partition: PartitionId) -> &[Replica] {
        self.placements.get(usize::from(partition.0)).map_or(&[], |placement| &placement.replicas)
    }

    /// The partition's group.
    pub fn group(&self, partition: PartitionId) -> Option<GroupId> {
        Some(self.placements.get(usize::from(partition.0))?.group)
    }

    /// A partition of each worker that is the primary of any: the first.
    pub fn spread(&self) -> Vec<PartitionId> {
        let mut first = BTreeMap::new();
        for partition in (0..self.partitions()).map(PartitionId) {
            if let Some(primary) = self.primary(partition) {
                first.entry(primary).or_insert(partition);
            }
        }
        first.into_values().collect()
    }

    /// The partitions that have a replica at this worker.
    pub fn partitions_at(&self, endpoint: Endpoint) -> impl Iterator<Item = PartitionId> + '_ {
        (0..self.partitions()).map(PartitionId).filter(move |&partition| {
            self.replicas(partition).iter().any(|replica| replica.endpoint == endpoint)
        })
    }
}
