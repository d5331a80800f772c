//! The changes behind `twofold node add`, `remove` and `replace`.

use std::collections::BTreeMap;

use twofold_proto::{
    config::{Address, ApiNodeConfig, Certificates, ClusterConfig, ManagementNodeConfig, NodeKind},
    ids::NodeId,
};

use super::{enroll, revise};
use crate::{
    config::{self, MANAGEMENT_NODES_MAX, NODE_ID_MAX, canonical_host},
    status::name,
};

/// Where a node is to listen.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Location {
    /// Host name or IP address.
    pub host: String,
    /// The ports that the operator chose, by their keys in `twofold.toml`. 0 disables an optional port.
    pub ports: BTreeMap<String, u16>,
}

/// An operator's request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NodeChange {
    /// Adds an API node.
    AddApi {
        /// Its ID; by default one that was never used.
        id: Option<NodeId>,
        /// Its address. Omitted ports are the first API node's, or the next free ones.
        location: Location,
        /// Its threads; 0 means one per core.
        threads: u16,
    },
    /// Adds a management node, as a learner.
    AddManagement {
        /// Its ID; by default one that was never used.
        id: Option<NodeId>,
        /// Its address. Omitted ports are the first management node's, or the next free ones.
        location: Location,
    },
    /// Removes an API node or a learner, or makes a voter a leaving learner.
    Remove(NodeId),
    /// Moves a node of any kind. Omitted ports stay as they are.
    Replace(NodeId, Location),
}

/// The result of a change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Revision {
    /// The configuration with the new node lists.
    pub config: ClusterConfig,
    /// The node that was changed.
    pub node: NodeId,
    /// Its kind.
    pub kind: NodeKind,
    /// The entry for the cluster log.
    pub text: String,
}

impl NodeChange {
    /// Returns the next revision of `config`.
    ///
    /// # Errors
    /// If the result would not be a valid cluster.
    pub fn apply(&self, config: &ClusterConfig) -> Result<Revision, String> {
        let mut next = revise(config);
        let (node, kind, what) = match self {
            NodeChange::AddApi { id, location, threads } => {
                let first = config.api_nodes.first().ok_or("the configuration has no API node")?;
                let id = id.map_or_else(|| unused_id(&next, first.id), Ok)?;
                enroll(&mut next, id, NodeKind::Api)?;
                next.api_nodes.push(ApiNodeConfig { id, threads: *threads, ..first.clone() });
                next.api_nodes.sort_by_key(|node| node.id);
                let address = place(&mut next, id, location, used_ports(config, location))?;
                (id, NodeKind::Api, format!("was added at {address}"))
            }
            NodeChange::AddManagement { id, location } => {
                if config.management_nodes.len() >= MANAGEMENT_NODES_MAX {
                    return Err(format!(
                        "the cluster already has the maximum of {MANAGEMENT_NODES_MAX} management nodes"
                    ));
                }
                let first =
                    config.management_nodes.first().ok_or("the configuration has no management node")?;
                let id = id.map_or_else(|| unused_id(&next, first.id), Ok)?;
                enroll(&mut next, id, NodeKind::Management)?;
                next.management_nodes.push(ManagementNodeConfig { id, ..first.clone() });
                next.management_nodes.sort_by_key(|node| node.id);
                next.roster.joining = Some(id);
                let address = place(&mut next, id, location, used_ports(config, location))?;
                (
                    id,
                    NodeKind::Management,
                    format!("was added at {address}; it will vote once it has caught up"),
                )
            }
            NodeChange::Remove(id) => (*id, kind_of(config, *id)?, remove(&mut next, *id)?.into()),
            NodeChange::Replace(id, location) => {
                let kind = kind_of(config, *id)?;
                let address = place(&mut next, *id, location, Vec::new())?;
                if next == revise(config) && !vacate(&mut next.certificates, *id) {
                    return Err(format!("{} is already at {address}", name(config, *id)));
                }
                (*id, kind, format!("was moved to {address}"))
            }
        };
        config::check_nodes(&next)?;
        let text = format!("{} ({node}) {what}", next.roster.names[&node]);
        Ok(Revision { config: next, node, kind, text })
    }
}

/// Makes the joining management node a voter, if there is one.
pub(crate) fn promote(config: &ClusterConfig) -> Option<Revision> {
    let node = config.roster.joining?;
    let mut next = revise(config);
    next.roster.joining = None;
    let text = format!(
        "{} ({node}) has caught up and is one of {} voters",
        name(config, node),
        next.voters().count()
    );
    Some(Revision { config: next, node, kind: NodeKind::Management, text })
}

fn kind_of(config: &ClusterConfig, node: NodeId) -> Result<NodeKind, String> {
    let kind = config.nodes().find_map(|(id, kind, _)| (id == node).then_some(kind));
    kind.ok_or_else(|| format!("there is no node {node}"))
}

fn unused_id(config: &ClusterConfig, from: NodeId) -> Result<NodeId, String> {
    let mut ids = (from.0..=NODE_ID_MAX).chain(1..from.0).map(NodeId);
    ids.find(|id| !config.roster.names.contains_key(id)).ok_or_else(|| {
        format!("all {NODE_ID_MAX} node IDs have been used; an API node can be given the ID of a removed one")
    })
}

fn remove(config: &mut ClusterConfig, id: NodeId) -> Result<&'static str, String> {
    let name = name(config, id);
    match kind_of(config, id)? {
        NodeKind::Data => {
            Err(format!("{name} is a data node; remove its node group with `twofold group remove`"))
        }
        NodeKind::Api if config.api_nodes.len() == 1 => {
            Err(format!("{name} is the only API node; add another first"))
        }
        NodeKind::Api => {
            config.api_nodes.retain(|node| node.id != id);
            Ok("was removed")
        }
        NodeKind::Management if config.roster.learners().any(|learner| learner == id) => {
            config.management_nodes.retain(|node| node.id != id);
            config.roster.joining.take_if(|node| *node == id);
            config.roster.leaving.take_if(|node| *node == id);
            Ok("was removed")
        }
        NodeKind::Management if config.voters().count() == 1 => {
            Err(format!("{name} is the only management node that votes; add another first"))
        }
        NodeKind::Management => {
            config.roster.leaving = Some(id);
            Ok("no longer votes and is being removed")
        }
    }
}

/// A node's host, and its ports with their keys. The first port is the one that `twofold show` prints.
struct Listeners<'c> {
    id: NodeId,
    host: &'c mut String,
    ports: Vec<(&'static str, &'c mut u16)>,
}

fn listeners(config: &mut ClusterConfig) -> impl Iterator<Item = Listeners<'_>> {
    let management = config.management_nodes.iter_mut().map(|node| Listeners {
        id: node.id,
        host: &mut node.address.host,
        ports: vec![("port", &mut node.address.port), ("web_port", &mut node.web_port)],
    });
    let data = config.data_nodes.iter_mut().map(|node| Listeners {
        id: node.id,
        host: &mut node.address.host,
        ports: vec![("port", &mut node.address.port)],
    });
    let api = config.api_nodes.iter_mut().map(|node| Listeners {
        id: node.id,
        host: &mut node.host,
        ports: [
            ("grpc_port", &mut node.grpc_port),
            ("memcached_port", &mut node.memcached_port),
            ("sql_port", &mut node.sql_port),
            ("metrics_port", &mut node.metrics_port),
        ]
        .into_iter()
        .chain(node.redis_port.as_mut().map(|port| ("redis_port", port)))
        .chain(node.http_port.as_mut().map(|port| ("http_port", port)))
        .collect(),
    });
    management.chain(data).chain(api)
}

/// The ports that a new node at `location` cannot be given by default.
fn used_ports(config: &ClusterConfig, location: &Location) -> Vec<u16> {
    let (mut config, host) = (config.clone(), canonical_host(&location.host));
    let ports =
        listeners(&mut config).filter(|node| canonical_host(node.host) == host).flat_map(|node| node.ports);
    ports.map(|(_, port)| *port).chain(location.ports.values().copied()).collect()
}

/// Gives a node its address, and returns it. Omitted ports are raised until they are not in `avoided`.
fn place(
    config: &mut ClusterConfig,
    id: NodeId,
    location: &Location,
    mut avoided: Vec<u16>,
) -> Result<Address, String> {
    let mut chosen = location.ports.clone();
    if let Some(node) = config.api_nodes.iter_mut().find(|node| node.id == id) {
        for (key, port) in [("redis_port", &mut node.redis_port), ("http_port", &mut node.http_port)] {
            if let Some(number) = chosen.remove(key) {
                *port = (number != 0).then_some(number);
            }
        }
    }
    let mut node =
        listeners(config).find(|node| node.id == id).ok_or_else(|| format!("there is no node {id}"))?;
    let keys: Vec<&str> = node.ports.iter().map(|(key, _)| *key).collect();
    if let Some(key) = chosen.keys().find(|key| !keys.contains(&key.as_str())) {
        return Err(format!("this kind of node has no `{key}`; it has {}", keys.join(", ")));
    }
    node.host.clone_from(&location.host);
    for (key, port) in &mut node.ports {
        if let Some(&chosen) = location.ports.get(*key) {
            **port = chosen;
        } else {
            **port = (**port..=u16::MAX).find(|port| !avoided.contains(port)).unwrap_or(**port);
            avoided.push(**port);
        }
    }
    Ok(Address { host: location.host.clone(), port: *node.ports[0].1 })
}

/// Makes a node's next certificate count as that of a new host, even at the same address. Returns false if the node has had none.
pub(crate) fn vacate(certificates: &mut Certificates, node: NodeId) -> bool {
    certificates.presented.get_mut(&node).map(|(address, _)| address.port = 0).is_some()
}
