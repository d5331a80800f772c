//! What all parts of a worker share, and borrow for the time of a call.
//!
//! Nothing here calls a part. Work for another part is left as a [`Task`].

mod commit_order;
mod demand;
mod direct;
mod epochs;
mod memory;
mod pacing;
mod peers;
mod sampler;
mod waits;

#[cfg(feature = "mutations")]
use std::collections::BTreeMap;
use std::{collections::VecDeque, sync::Arc};

use twofold_expr::program::RowExpressions;
#[cfg(feature = "mutations")]
use twofold_proto::ids::{PartitionId, ViewNumber};
use twofold_proto::{
    config::ClusterConfig,
    format::ClusterVersion,
    ids::{Endpoint, Epoch, Incarnation, TransactionId},
    link::links::{LinkEffect, LinkId, Links},
    message::{Coordinator, Kind, Life, put_control},
    time::{ClusterTime, Time},
};
use twofold_storage::store::Store;

pub(super) use self::{
    commit_order::CommitOrder,
    memory::{COMPACTION_PERCENT, TARGET_PERCENT, check_statement_bytes},
    pacing::{BYTES_PER_UNIT, Job, LOCK_WORK, PARTITION_WORK, ROW_WORK},
    peers::{ClientPeer, Peer, Said},
    waits::{Action, outstanding},
};
pub use self::{commit_order::NodeEpoch, pacing::Pace};
use self::{
    demand::Demand, direct::DirectReply, epochs::OpenEpochs, memory::Memory, pacing::Pacing, peers::Peers,
    waits::Waits,
};
#[cfg(feature = "mutations")]
use super::observe::Observed;
use super::{
    Effect,
    cold::SpillLimits,
    metrics::Counters,
    replica::{Membership, Outcomes, Partitions},
    tasks::Task,
    upkeep::Tables,
};
use crate::local::{FromWorker, Word};

/// The surroundings of a worker's parts: plain values, and services that keep their own fields private.
#[derive(Debug)]
pub(super) struct Context {
    pub config: Arc<ClusterConfig>,
    pub spill_limits: SpillLimits,
    pub own: Endpoint,
    pub life: Life,
    /// The highest cluster version that the node knows.
    pub version: ClusterVersion,

    /// The clocks, which never go back. `complete` is the newest epoch known to be complete, and is never after `epoch`.
    pub now: Time,
    pub time: ClusterTime,
    pub epoch: Epoch,
    pub complete: Epoch,

    pub store: Store,
    pub links: Links,
    pub direct: DirectReply,
    /// Empty between steps.
    pub tasks: VecDeque<Task>,
    pub effects: Vec<Effect>,

    pub counters: Counters,
    /// Reads without a snapshot that it has answered as a backup.
    pub nearby_reads: u64,
    /// A buffer whose contents mean nothing between calls.
    pub scratch: Vec<u8>,
    /// Evaluates the expressions of a write, whose cost must then be taken.
    pub expressions: RowExpressions,

    pub membership: Membership,
    pub partitions: Partitions,
    pub peers: Peers,
    pub tables: Tables,
    pub outcomes: Outcomes,
    pub epochs: OpenEpochs,
    pub demand: Demand,
    pub commit_order: CommitOrder,
    pub memory: Memory,
    pub pacing: Pacing,
    pub waits: Waits,
    pub sampler: sampler::Sampler,

    next_ticket: u64,
    /// How many transactions the worker has begun that no client has asked for.
    own_transactions: u64,
    #[cfg(feature = "mutations")]
    pub observed: Observed,
    /// For the simulator: how many write sets it has confirmed; by partition, the last one's number, and under which view.
    #[cfg(feature = "mutations")]
    pub confirmed: (u64, BTreeMap<PartitionId, (u64, ViewNumber)>),
    #[cfg(feature = "mutations")]
    pub mutation: Option<crate::mutation::Mutation>,
}

impl Context {
    pub fn new(
        config: Arc<ClusterConfig>,
        own: Endpoint,
        incarnation: Incarnation,
        data_memory: u64,
    ) -> Context {
        Context {
            spill_limits: SpillLimits::default(),
            own,
            life: Life { node: own.node, incarnation },
            version: ClusterVersion::default(),
            now: Time::default(),
            time: ClusterTime::default(),
            epoch: Epoch::default(),
            complete: Epoch::default(),
            store: Store::new(config.partitions, data_memory),
            links: Links::new(own, incarnation, &config.name),
            direct: DirectReply::default(),
            tasks: VecDeque::new(),
            effects: Vec::new(),
            counters: Counters::default(),
            nearby_reads: 0,
            expressions: RowExpressions::default(),
            scratch: Vec::new(),
            membership: Membership::new(&config),
            partitions: Partitions::new(config.partitions),
            peers: Peers::default(),
            tables: Tables::default(),
            outcomes: Outcomes::default(),
            epochs: OpenEpochs::default(),
            demand: Demand::default(),
            commit_order: CommitOrder::default(),
            memory: Memory::new(&config),
            pacing: Pacing::default(),
            waits: Waits::default(),
            sampler: Default::default(),
            next_ticket: 1,
            own_transactions: 0,
            #[cfg(feature = "mutations")]
            observed: Observed::default(),
            #[cfg(feature = "mutations")]
            confirmed: Default::default(),
            #[cfg(feature = "mutations")]
            mutation: None,
            config,
        }
    }

    /// The number of workers of this node, or 1 while it is no member.
    pub fn node_workers(&self) -> u16 {
        self.membership.view().member(self.own.node).map_or(1, |member| member.workers.max(1))
    }

    /// A new number for something that waits. All parts draw from one series, so a ticket names its owner.
    pub fn ticket(&mut self) -> u64 {
        self.next_ticket += 1;
        self.next_ticket - 1
    }

    /// Whether a deliberate fault is at work.
    #[cfg(feature = "mutations")]
    pub fn mutated(&self, mutation: crate::mutation::Mutation) -> bool {
        self.mutation == Some(mutation)
    }

    pub fn tell_node(&mut self, word: Word) {
        self.effects.push(Effect::Node(FromWorker { worker: self.own.worker, word }));
    }

    pub fn link_effect(&mut self, effect: LinkEffect) {
        self.effects.push(Effect::Link(effect));
    }

    /// Sends a control message to an endpoint of the view; to itself it is a task.
    pub fn send_control<T: serde::Serialize>(&mut self, link: LinkId, kind: Kind, value: &T) {
        if let Some(link) = self.links.get_mut(link) {
            link.send(kind as u8, 0, |out| put_control(out, value));
        }
    }

    pub fn coordinator_here(&self) -> Coordinator {
        Coordinator { endpoint: self.own, incarnation: self.life.incarnation }
    }

    /// The id of a transaction that no client has asked for. All workers of a node share a session.
    pub fn own_transaction(&mut self) -> TransactionId {
        self.own_transactions += 1;
        let number = u64::from(self.own.worker.0) << 48 | self.own_transactions;
        TransactionId { session: self.life.incarnation, number }
    }
}
