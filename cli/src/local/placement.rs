//! What `twofold.toml` does not say about a local cluster's nodes: which of them share a process, and their zones.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use twofold_proto::{
    config::{ClusterConfig, NodeKind},
    ids::NodeId,
};

use crate::client::Failure;

/// By the names of the nodes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Placement {
    /// The API node in the process of each combined data node.
    pub combined: BTreeMap<String, String>,
    pub zones: BTreeMap<String, String>,
    /// The zones over which further node groups are spread.
    pub zone_names: Vec<String>,
}

fn names(config: &ClusterConfig, wanted: NodeKind) -> Vec<String> {
    config.nodes().filter(|(_, kind, _)| *kind == wanted).map(|(.., name)| name).collect()
}

impl Placement {
    /// The node whose process runs this one: a data node for the API node of a combined node, and otherwise the node itself.
    pub fn host_of<'a>(&'a self, name: &'a str) -> &'a str {
        self.combined.iter().find(|(_, api)| *api == name).map_or(name, |(data, _)| data)
    }

    /// Combines the first data node of each group with an API node. If there are several of those, one stays separate for failover.
    pub fn combine(&mut self, config: &ClusterConfig) -> Result<(), Failure> {
        if config.replicas < 2 {
            return Err(Failure(
                "--combined needs at least 2 replicas: each node group must keep a replica without frontends, or a request that \
                 crashes them would lose commits"
                    .into(),
            ));
        }
        let mut api_nodes = names(config, NodeKind::Api);
        api_nodes.truncate(api_nodes.len().max(2) - 1);
        let firsts = names(config, NodeKind::Data).into_iter().step_by(config.replicas.into());
        self.combined = firsts.zip(api_nodes).collect();
        Ok(())
    }

    /// Forgets the nodes that are no longer in the cluster. The other part of a combined node is then a separate node.
    pub fn forget_removed(&mut self, config: &ClusterConfig) {
        let exists = |name: &String| config.nodes().any(|(.., known)| known == *name);
        self.combined.retain(|data, api| exists(data) && exists(api));
        self.zones.retain(|name, _| exists(name));
    }

    /// Spreads the nodes of each group, and the API nodes, over these zones.
    pub fn assign_zones(&mut self, config: &ClusterConfig, zones: &[String]) {
        self.zone_names = zones.into();
        // Consecutive nodes form the groups of a new cluster.
        for kind in [NodeKind::Data, NodeKind::Api] {
            self.zones.extend(names(config, kind).into_iter().zip(zones.iter().cloned().cycle()));
        }
    }

    /// Spreads the nodes of a new group over these zones, or else over the cluster's.
    pub fn assign_group(&mut self, config: &ClusterConfig, nodes: &[NodeId], zones: &[String]) {
        let zones = if zones.is_empty() { &self.zone_names } else { zones };
        let added = config.nodes().filter(|(id, ..)| nodes.contains(id)).map(|(.., name)| name);
        self.zones.extend(added.zip(zones.iter().cloned().cycle()));
    }

    pub fn to_json(&self) -> Value {
        json!({ "combined": self.combined, "zones": self.zones, "zone_names": self.zone_names })
    }

    pub fn from_json(mut value: Value) -> Option<Placement> {
        let mut field = |name: &str| value.get_mut(name).map(Value::take);
        Some(Placement {
            combined: serde_json::from_value(field("combined")?).ok()?,
            zones: serde_json::from_value(field("zones")?).ok()?,
            zone_names: serde_json::from_value(field("zone_names")?).ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::local::layout::Shape;

    #[test]
    fn each_group_keeps_a_separate_replica_and_the_cluster_a_separate_api_node() {
        let combined = |data_nodes, api_nodes, replicas| {
            let (data_nodes, api_nodes) = (Some(data_nodes), Some(api_nodes));
            let config =
                Shape { data_nodes, api_nodes, replicas: Some(replicas), ..Shape::default() }.read()?;
            let mut placement = Placement::default();
            placement.combine(&config)?;
            assert_eq!(Placement::from_json(placement.to_json()).as_ref(), Some(&placement));
            Ok::<_, Failure>(
                placement.combined.iter().map(|(data, api)| format!("{data}+{api}")).collect::<Vec<_>>(),
            )
        };
        assert_eq!(combined(2, 1, 2).unwrap(), ["data1+api1"]);
        assert_eq!(combined(4, 2, 2).unwrap(), ["data1+api1"]);
        assert_eq!(combined(6, 3, 3).unwrap(), ["data1+api1", "data4+api2"]);
        assert!(combined(2, 2, 1).unwrap_err().0.contains("a replica without frontends"));
    }
}
