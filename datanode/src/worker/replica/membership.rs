//! The membership view that the worker has adopted, and what follows from it.

use std::sync::Arc;

use twofold_proto::{
    config::ClusterConfig,
    ids::{GroupId, PartitionId},
    link::links::LinkId,
    message::Coordinator,
    placement::{Groups, PartitionMap},
    time::Time,
    topology::{CopyState, Topology},
    view::{MemberState, View},
};

use crate::worker::context::Context;

/// The adopted view. The map, the group and the state are derived from it when it is adopted; only [`super::view`] does that.
#[derive(Debug)]
pub(in crate::worker) struct Membership {
    pub(super) view: Arc<View>,
    /// Empty while this incarnation is no member.
    pub(super) map: PartitionMap,
    /// A partition of each worker that is the primary of any.
    pub(super) spread: Vec<PartitionId>,
    /// This node's group and state.
    pub(super) group: Option<GroupId>,
    pub(super) state: Option<MemberState>,
    /// Where the copies of fully replicated tables are, and whether they can be used.
    groups: Groups,
    copy_state: CopyState,
    lease_until: Time,
}

impl Membership {
    pub fn new(config: &ClusterConfig) -> Membership {
        Membership {
            view: Arc::default(),
            map: PartitionMap::default(),
            spread: Vec::new(),
            group: None,
            state: None,
            groups: Groups::new(config),
            copy_state: CopyState::default(),
            lease_until: Time::default(),
        }
    }

    pub fn set_lease(&mut self, until: Time) {
        self.lease_until = until;
    }

    /// Adopts a topology's layout of copies, if their state has changed or this is the first one. Returns whether it did.
    pub fn adopt_copies(&mut self, topology: &Topology, is_first: bool) -> bool {
        let adopts = std::mem::replace(&mut self.copy_state, topology.copies) != topology.copies || is_first;
        if adopts {
            self.groups = Groups::of(topology);
        }
        adopts
    }

    #[inline]
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    #[inline]
    pub fn map(&self) -> &PartitionMap {
        &self.map
    }

    #[inline]
    pub fn spread(&self) -> &[PartitionId] {
        &self.spread
    }

    #[inline]
    pub fn group(&self) -> Option<GroupId> {
        self.group
    }

    #[inline]
    pub fn state(&self) -> Option<MemberState> {
        self.state
    }

    #[inline]
    pub fn groups(&self) -> &Groups {
        &self.groups
    }

    #[inline]
    pub fn copy_state(&self) -> CopyState {
        self.copy_state
    }
}

impl Context {
    pub fn has_lease(&self) -> bool {
        self.has_lease_at(self.now)
    }

    pub fn has_lease_at(&self, now: Time) -> bool {
        #[cfg(feature = "mutations")]
        if self.mutated(crate::mutation::Mutation::IgnoreLease) {
            return true;
        }
        now < self.membership.lease_until
    }

    /// Whether the life that coordinates a transaction is in the view.
    pub fn is_coordinator_alive(&self, coordinator: &Coordinator) -> bool {
        self.membership.view.contains(coordinator.endpoint.node, coordinator.incarnation)
    }

    pub fn is_replica(&self, partition: PartitionId) -> bool {
        self.membership.map.replicas(partition).iter().any(|replica| replica.endpoint == self.own)
    }

    /// Links to nodes that are joining.
    pub fn joining(&self) -> impl Iterator<Item = LinkId> + '_ {
        let links = self.peers.data_links().iter();
        let joins = |node| {
            self.membership.view.member(node).is_some_and(|member| member.state == MemberState::Syncing)
        };
        links.filter(move |(endpoint, _)| joins(endpoint.node)).map(|(_, link)| *link)
    }
}
