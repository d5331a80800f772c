//! Descriptions of a cluster that topology changes and the gRPC messages have superseded.

use serde::{Deserialize, Serialize};

use crate::{config::ClusterConfig, ids::NodeId, message::Catalog, view::View};

/// Everything that a management node publishes, as its gRPC hands it out.
#[deprecated(note = "the gRPC messages have replaced it")]
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Published {
    /// The config.
    pub config: ClusterConfig,
    /// The newest view.
    pub view: View,
    /// The catalog.
    pub catalog: Catalog,
}

impl ClusterConfig {
    /// The other nodes of the node's group.
    #[deprecated(note = "it ignores changes of the groups; use `View::buddies`")]
    pub fn buddies(&self, node: NodeId) -> impl Iterator<Item = NodeId> + '_ {
        self.group_of(node)
            .into_iter()
            .flat_map(|group| self.group_nodes(group))
            .filter(move |&other| other != node)
    }
}
