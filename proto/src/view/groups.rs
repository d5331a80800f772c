//! The node groups of a view, whether its topology is explicit or follows from the configuration.

use std::borrow::Cow;

use super::View;
use crate::{
    config::ClusterConfig,
    ids::{GroupId, NodeId},
    topology::{Batch, Phase, Topology},
};

impl View {
    /// Its topology. Deriving it takes time in proportion to the number of partitions.
    pub fn full_topology(&self, config: &ClusterConfig) -> Cow<'_, Topology> {
        self.topology.as_deref().map_or_else(|| Cow::Owned(Topology::initial(config)), Cow::Borrowed)
    }

    /// The partitions that are moving.
    pub fn batch(&self) -> Option<&Batch> {
        self.topology.as_ref()?.batch.as_ref()
    }

    /// The number of times that partitions have been switched to another group.
    pub fn switches(&self) -> u32 {
        self.topology.as_ref().map_or(0, |topology| topology.switches)
    }

    /// The groups that need an `up` member: all except those that have yet to join.
    pub fn joined_groups(&self, config: &ClusterConfig) -> Vec<GroupId> {
        match &self.topology {
            Some(topology) => {
                topology.groups.iter().filter(|group| group.has_joined).map(|group| group.id).collect()
            }
            None => (0..config.groups() as u16).map(GroupId).collect(),
        }
    }

    /// The group of a data node.
    pub fn group_of(&self, config: &ClusterConfig, node: NodeId) -> Option<GroupId> {
        match &self.topology {
            Some(topology) => Some(topology.groups.iter().find(|group| group.nodes.contains(&node))?.id),
            None => config.group_of(node),
        }
    }

    /// See [`Topology::home`].
    pub fn home(&self, group: GroupId) -> Option<NodeId> {
        self.topology.as_ref()?.home(group)
    }

    /// The nodes of a group, by ascending ID, except that its home comes first.
    pub fn group_nodes(&self, config: &ClusterConfig, group: GroupId) -> impl Iterator<Item = NodeId> {
        let explicit = self.topology.iter().flat_map(move |topology| topology.nodes(group)).copied();
        explicit.chain(config.group_nodes(group).filter(|_| self.topology.is_none()))
    }

    /// The other nodes of a node's group.
    pub fn buddies(&self, config: &ClusterConfig, node: NodeId) -> impl Iterator<Item = NodeId> {
        let nodes = self.group_of(config, node).into_iter().flat_map(|group| self.group_nodes(config, group));
        nodes.filter(move |&other| other != node)
    }

    /// The nodes whose replicas count together with this node's: its buddies, and the other groups of its moves once they
    /// are joint. A node may be repeated.
    pub fn replica_peers(&self, config: &ClusterConfig, node: NodeId) -> impl Iterator<Item = NodeId> {
        let joint = self.batch().filter(|batch| batch.phase >= Phase::Joint).zip(self.group_of(config, node));
        let partners = joint.into_iter().flat_map(|(batch, group)| batch.partners(group));
        self.buddies(config, node).chain(partners.flat_map(|group| self.group_nodes(config, group)))
    }
}
