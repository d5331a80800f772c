//! The cluster as a management node sees it, for people; and how people name nodes.

use std::time::Duration;

use twofold_proto::{
    config::{Address, ClusterConfig, NodeKind},
    error::{Error, ErrorCode},
    ids::{GroupId, Incarnation, NodeId, ViewNumber},
};

use crate::register::SystemRestart;

/// How a node is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum NodeState {
    /// It serves: an `up` data node, a management leader, a connected API node.
    Up,
    /// A management node that follows the leader.
    Follower,
    /// A data node that is about to be `up`.
    Ready,
    /// A data node that copies its partitions.
    Syncing,
    /// A data node that reports and is in no view yet.
    Starting,
    /// It is connected, or a data node of the view that has reported, and says nothing any more: it may run.
    Silent,
    /// A management node whose directory was empty, which takes no part before all others have said what it may have promised.
    Empty,
    /// It has ended, or nothing was ever heard of it here.
    Down,
}

impl NodeState {
    /// The word for it.
    pub fn name(self) -> &'static str {
        match self {
            NodeState::Up => "up",
            NodeState::Follower => "follower",
            NodeState::Ready => "ready",
            NodeState::Syncing => "syncing",
            NodeState::Starting => "starting",
            NodeState::Silent => "silent",
            NodeState::Empty => "empty",
            NodeState::Down => "down",
        }
    }
}

/// One node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeStatus {
    /// Its id.
    pub id: NodeId,
    /// Its name, such as `data1`.
    pub name: String,
    /// What it is.
    pub kind: NodeKind,
    /// A data node's group.
    pub group: Option<GroupId>,
    /// Whether that group was added and has never been up.
    pub is_in_new_group: bool,
    /// Where it listens.
    pub address: Address,
    /// How it is.
    pub state: NodeState,
    /// A data node's life, or 0.
    pub incarnation: Incarnation,
    /// A data node's workers, or 0.
    pub workers: u16,
    /// How long ago a data node reported last.
    pub age: Option<Duration>,
    /// Whether a data node wants to leave.
    pub leaving: bool,
    /// Set if a data node's disk has failed or hangs.
    pub disk: Option<DiskProblem>,
}

/// A failed or hung disk.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DiskProblem {
    /// Names the node and the reason.
    pub text: String,
    /// What the operator has to do.
    pub remedy: String,
}

/// The cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// Its name.
    pub cluster: String,
    /// Who says so.
    pub node: NodeId,
    /// The management leader, if one is known; it knows best.
    pub leader: Option<NodeId>,
    /// Raft's term.
    pub term: u64,
    /// The newest view.
    pub view: ViewNumber,
    /// How often the cluster was started.
    pub restart: u16,
    /// The catalog's version.
    pub catalog: u64,
    /// How many tables there are.
    pub tables: usize,
    /// Copies of each row.
    pub replicas: u8,
    /// What keeps the leader from deciding or a group from serving, and what to do about it.
    pub trouble: Option<String>,
    /// The last system restart.
    pub system_restart: Option<SystemRestart>,
    /// All nodes: management, data, API, each by id.
    pub nodes: Vec<NodeStatus>,
}

/// All nodes of a config, see [`ClusterConfig::nodes`].
pub fn nodes(config: &ClusterConfig) -> impl Iterator<Item = (NodeId, NodeKind, String)> + '_ {
    config.nodes()
}

/// What people call a node.
pub fn name(config: &ClusterConfig, node: NodeId) -> String {
    let named = nodes(config).find_map(|(id, _, name)| (id == node).then_some(name));
    named.unwrap_or_else(|| format!("node {node}"))
}

/// Where the nodes serve their metrics, by their names; management nodes have the web console there.
pub fn web_addresses(config: &ClusterConfig) -> impl Iterator<Item = (NodeKind, String, Address)> + '_ {
    let at = |host: &str, port| Address { host: host.into(), port };
    let management = config.management_nodes.iter().map(move |node| at(&node.address.host, node.web_port));
    let data = config.data_nodes.iter().map(|node| node.address.clone());
    let api = config.api_nodes.iter().map(move |node| at(&node.host, node.metrics_port));
    let addresses = management.chain(data).chain(api);
    nodes(config).zip(addresses).map(|((_, kind, name), address)| (kind, name, address))
}

/// The node of this name or id.
///
/// # Errors
/// [`ErrorCode::NoSuchNode`] with the names that there are.
pub fn find(config: &ClusterConfig, text: &str) -> Result<NodeId, Error> {
    let found = nodes(config).find(|(id, _, name)| name == text || id.to_string() == text);
    found.map(|(id, ..)| id).ok_or_else(|| {
        let names: Vec<String> = nodes(config).map(|(id, _, name)| format!("{name} ({id})")).collect();
        Error::new(
            ErrorCode::NoSuchNode,
            format!("there is no node '{text}'; the nodes are {}", names.join(", ")),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::config;

    #[test]
    fn nodes_are_found_by_name_and_id() {
        let config = config(2, &[11, 15]);
        for (text, id) in [("mgm1", 1), ("data1", 11), ("data2", 15), ("15", 15), ("api1", 21)] {
            assert_eq!(find(&config, text), Ok(NodeId(id)), "{text}");
        }
        for text in ["data3", "12", "", "DATA1"] {
            let error = find(&config, text).unwrap_err();
            assert_eq!(error.code, ErrorCode::NoSuchNode);
            assert_eq!(
                error.text,
                format!(
                    "there is no node '{text}'; the nodes are mgm1 (1), data1 (11), data2 (15), api1 (21)"
                )
            );
        }
    }
}
