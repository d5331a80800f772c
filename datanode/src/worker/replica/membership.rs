//! The membership view that the worker has adopted, and what follows from it.

use twofold_proto::{ids::PartitionId, links::LinkId, message::Coordinator, time::Time, view::MemberState};

use crate::worker::Worker;

impl Worker {
    pub(in crate::worker) fn has_lease(&self) -> bool {
        self.has_lease_at(self.now)
    }

    pub(in crate::worker) fn has_lease_at(&self, now: Time) -> bool {
        #[cfg(feature = "mutations")]
        if self.mutated(crate::mutation::Mutation::IgnoreLease) {
            return true;
        }
        now < self.lease_until
    }

    /// Whether the life that coordinates a transaction is in the view.
    pub(in crate::worker) fn is_coordinator_alive(&self, coordinator: &Coordinator) -> bool {
        self.view.contains(coordinator.endpoint.node, coordinator.incarnation)
    }

    pub(in crate::worker) fn is_replica(&self, partition: PartitionId) -> bool {
        self.map.replicas(partition).iter().any(|replica| replica.endpoint == self.own)
    }

    /// Links to nodes that are joining.
    pub(in crate::worker) fn joining(&self) -> impl Iterator<Item = LinkId> + '_ {
        let links = self.data_links.iter();
        let joins = |node| self.view.member(node).is_some_and(|member| member.state == MemberState::Syncing);
        links.filter(move |(endpoint, _)| joins(endpoint.node)).map(|(_, link)| *link)
    }
}
