//! What a worker knows of one partition.

use std::collections::BTreeMap;

use smallvec::SmallVec;
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Endpoint, Epoch, NodeId, PartitionId, ViewNumber},
    link::links::LinkId,
    message::{Coordinator, DecideReq, Life, OutcomeReq, PrepareReq, ReplicaState},
    partition_set::PartitionSet,
    prefetch,
};

use crate::worker::context::{Context, Said};

/// A partition as one worker sees it. Each write looks at one of thousands, so the fields that a batched write needs come first,
/// in one cache line.
#[derive(Debug, Default)]
#[repr(C, align(64))]
pub(in crate::worker) struct Partition {
    /// Whether this worker is its primary, has reconciled it and serves it, but for the lease.
    pub serving: bool,
    /// Who its primary is, under the worker's view.
    pub primary: Option<Endpoint>,
    /// The view that made it so, as far as this worker has seen.
    pub changed: ViewNumber,
    /// Number of the newest write set.
    pub number: u64,
    /// Links to its other replicas, and what each gets and counts for.
    pub replicas: SmallVec<[(LinkId, Part); 1]>,
    /// Slots of its open write sets.
    pub open: SmallVec<[u32; 4]>,
    /// What matters while it changes hands.
    pub handover: Box<Handover>,
}

/// What part another replica has in what happens to a partition, as its primary sees it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::worker) enum Part {
    /// It is joining and has not asked for a copy: it gets nothing.
    None,
    /// It is being copied to: it gets all that is new, and nobody waits for it.
    Gets,
    /// It has been sent all copies that it needs from this worker: transactions end, and epochs are done with, when it
    /// knows the decisions.
    Included,
    /// Commits count it.
    Counts,
}

impl Partition {
    /// Links to those replicas that have at least this part.
    pub fn replicas(&self, least: Part) -> impl Iterator<Item = LinkId> + '_ {
        self.replicas.iter().filter(move |(_, part)| *part >= least).map(|(link, _)| *link)
    }

    /// Whether the link leads to another of its replicas.
    pub fn has_replica(&self, link: LinkId) -> bool {
        self.replicas.iter().any(|(other, _)| *other == link)
    }

    /// Prefetches its first cache line; see [`crate::worker::ahead`].
    #[inline]
    pub fn prefetch(&self) {
        prefetch::line(&self.serving);
    }
}

const _: () = assert!(std::mem::offset_of!(Partition, open) <= 64);

/// What a worker knows of a partition that changes hands.
#[derive(Debug, Default)]
pub(in crate::worker) struct Handover {
    /// The view in which this worker became its primary.
    pub since: ViewNumber,
    /// The other replicas whose word is missing before it can be served.
    pub missing: Vec<NodeId>,
    /// Their words, and under which view.
    pub states: BTreeMap<NodeId, (ViewNumber, ReplicaState)>,
    /// What waits until it is served here.
    pub parked: Vec<Parked>,
    /// While this node is `syncing`: the life of the primary that it is copied from, once it is copied.
    pub copied_from: Option<Life>,
}

/// A message that waits until the partition is served.
#[derive(Debug)]
pub(in crate::worker) enum Parked {
    /// With the reply that the partition is to keep.
    Prepare(Coordinator, PrepareReq, Vec<u8>),
    Decide(Coordinator, DecideReq),
    Outcome(Option<LinkId>, OutcomeReq),
    Copy(LinkId, Epoch),
}

/// All partitions of the cluster, by number. Everybody reads them; only the replica's modules can borrow one mutably.
#[derive(Debug)]
pub(in crate::worker) struct Partitions {
    list: Vec<Partition>,
    /// Those whose `serving` flag is set.
    served: PartitionSet,
    /// Whether the worker serves each partition of which it is the primary, if that was asked since it changed.
    all_served: Option<bool>,
}

impl Partitions {
    pub fn new(count: u16) -> Partitions {
        let list = (0..count).map(|_| Partition::default()).collect();
        Partitions { list, served: PartitionSet::default(), all_served: None }
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.list.len()
    }

    #[inline]
    pub fn get(&self, partition: PartitionId) -> Option<&Partition> {
        self.list.get(usize::from(partition.0))
    }

    pub fn iter(&self) -> std::slice::Iter<'_, Partition> {
        self.list.iter()
    }

    #[inline]
    pub(super) fn get_mut(&mut self, partition: PartitionId) -> &mut Partition {
        &mut self.list[usize::from(partition.0)]
    }

    pub(super) fn iter_mut(&mut self) -> std::slice::IterMut<'_, Partition> {
        self.list.iter_mut()
    }

    #[inline]
    pub fn prefetch(&self, partition: PartitionId) {
        prefetch::element(&self.list, partition.0.into());
    }

    /// Whether the worker serves a partition as its primary, but for the lease.
    #[inline]
    pub fn serves(&self, partition: PartitionId) -> bool {
        self[partition].serving
    }

    #[inline]
    pub fn served(&self) -> &PartitionSet {
        &self.served
    }

    /// Whether the worker `own` serves each partition of which it is the primary.
    pub fn serves_all(&mut self, own: Endpoint) -> bool {
        let is_settled = |partition: &Partition| partition.serving || partition.primary != Some(own);
        *self.all_served.get_or_insert_with(|| self.list.iter().all(is_settled))
    }

    pub(super) fn begin_serving(&mut self, partition: PartitionId) {
        self.get_mut(partition).serving = true;
        self.served.insert(partition);
        self.all_served = None;
    }

    /// Must follow any change of a partition's primary.
    pub(super) fn note_new_primaries(&mut self) {
        self.all_served = None;
    }

    /// Must follow the clearing of any `serving` flag.
    pub(super) fn update_served(&mut self) {
        self.served = self.flagged().collect();
    }

    fn flagged(&self) -> impl Iterator<Item = PartitionId> {
        let served = self.list.iter().zip(0..).filter(|(partition, _)| partition.serving);
        served.map(|(_, number)| PartitionId(number))
    }

    /// At the primary: the number for a new write set.
    #[inline]
    pub fn next_number(&mut self, partition: PartitionId) -> u64 {
        let state = self.get_mut(partition);
        state.number += 1;
        state.number
    }

    /// Makes later write sets follow this number.
    #[inline]
    pub fn raise_number(&mut self, partition: PartitionId, number: u64) {
        let state = self.get_mut(partition);
        state.number = state.number.max(number);
    }

    /// Keeps a message until the partition is served.
    pub fn park(&mut self, partition: PartitionId, message: Parked) {
        self.get_mut(partition).handover.parked.push(message);
    }

    pub fn check(&self) {
        assert!(self.served.iter().eq(self.flagged()), "the set of served partitions: {:?}", self.served);
    }
}

impl std::ops::Index<PartitionId> for Partitions {
    type Output = Partition;

    #[inline]
    fn index(&self, partition: PartitionId) -> &Partition {
        &self.list[usize::from(partition.0)]
    }
}

impl Context {
    /// Whether what a replica hears of the partition counts: its primary says it, and as such. What it said before it
    /// lost the partition and got it back does not.
    pub(super) fn is_word_of_primary(&self, partition: PartitionId, said: Said) -> bool {
        let state = self.partitions.get(partition);
        state.is_some_and(|state| state.primary == Some(said.sender) && said.under >= state.changed)
    }

    /// Whether this worker is the partition's primary under the newest view.
    pub fn is_primary(&self, partition: PartitionId) -> bool {
        self.partitions.get(partition).is_some_and(|state| state.primary == Some(self.own))
    }

    /// Whether operations on the partition may be served now, or why not.
    pub fn check_serving(&mut self, partition: PartitionId) -> Result<(), Error> {
        let serving = self.partitions.get(partition).is_some_and(|state| state.serving);
        if serving && self.has_lease() {
            return Ok(());
        }
        self.counters.not_serving += 1;
        let text = match self.membership.map().primary(partition) {
            Some(primary) if primary != self.own => {
                format!(
                    "partition {partition} is served by node {}, not by node {}",
                    primary.node, self.own.node
                )
            }
            Some(_) if serving => format!("node {} has no lease", self.own.node),
            Some(_) => format!("node {} is taking over partition {partition}", self.own.node),
            None => format!("no node is serving partition {partition}"),
        };
        Err(Error::new(ErrorCode::NotServing, text))
    }
}
