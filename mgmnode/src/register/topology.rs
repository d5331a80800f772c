//! Changes the node groups of the view and the data nodes of the configuration together.

use twofold_proto::{
    config::{ClusterConfig, DataNodeConfig},
    ids::{NodeId, ViewNumber},
    view::View,
};

use super::Register;
use crate::nodes;

impl Register {
    /// Applies [`Command::Topology`](super::Command::Topology). Returns whether it was taken.
    pub(super) fn apply_topology(
        &mut self,
        predecessor: ViewNumber,
        view: View,
        added: &[DataNodeConfig],
        version: u64,
    ) -> bool {
        let Some(config) = &self.config else { return false };
        let ids = config.data_nodes.iter().map(|node| node.id);
        let removed: Vec<NodeId> = ids.filter(|&node| view.group_of(config, node).is_none()).collect();
        let group = view.topology.iter().flat_map(|topology| &topology.groups).next();
        let config = &ClusterConfig {
            replicas: group.map_or(config.replicas, |group| group.nodes.len() as u8),
            ..config.clone()
        };
        let next = match (added, &removed[..]) {
            ([], []) => return self.apply_view(predecessor, view),
            ([], removed) => Ok(nodes::remove_data_nodes(config, removed)),
            (added, _) => nodes::add_data_nodes(config, added),
        };
        let Ok(next) = next else { return false };
        let version = version.max(config.version + 1);
        let is_taken = self.apply_view(predecessor, view);
        if is_taken {
            self.config = Some(ClusterConfig { version, ..next });
        }
        is_taken
    }
}
