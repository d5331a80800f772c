//! Home nodes, which are the primaries of all partitions of their groups.

use twofold_proto::{
    ids::{GroupId, NodeId},
    topology::Topology,
    view::MemberState,
};

use super::Situation;
use crate::status::name;

/// A request to change the home of a node group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HomeChange {
    /// Makes this data node the home of its group.
    Set(NodeId),
    /// Spreads the group's primaries over its nodes again.
    Clear(GroupId),
}

/// The home and the combined nodes of a node group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupLayout {
    /// Its ID.
    pub id: GroupId,
    /// Its home node.
    pub home: Option<NodeId>,
    /// Its running combined nodes, each with the ID of the API node in its process.
    pub combined: Vec<(NodeId, NodeId)>,
}

impl Situation<'_> {
    /// Like [`Situation::accept`].
    pub fn accept_home(&self, change: HomeChange) -> Result<(Topology, String), String> {
        let mut topology = self.view.full_topology(self.config).into_owned();
        let (group, home) = match change {
            HomeChange::Set(node) => match self.view.group_of(self.config, node) {
                Some(group) => (group, Some(node)),
                None => return Err(format!("node {node} is not a data node")),
            },
            HomeChange::Clear(group) => (group, None),
        };
        let nodes = topology.nodes(group).to_vec();
        if nodes.is_empty() {
            return Err(format!("there is no node group {group}"));
        }
        if !topology.is_settled() {
            return Err(
                "partitions are being moved; let that finish, or run `twofold rebalance cancel`".into()
            );
        }
        if home.is_some() && topology.owners.iter().all(|run| run.slot.group != group) {
            return Err(format!("node group {group} has no partitions; run `twofold rebalance` first"));
        }
        if home.is_none()
            && let Some(&node) = nodes.iter().find(|node| self.combined.contains_key(node))
        {
            let node = name(self.config, node);
            return Err(format!(
                "{node} is a combined node, so its group needs a home; first restart it with twofold-datanode, or with \
                 `twofold cluster restart {node} --separate`"
            ));
        }
        // A joining node could not follow a change of the primaries.
        let is_joining =
            |node: &NodeId| self.view.member(*node).is_some_and(|it| it.state != MemberState::Up);
        let joining = self.names(nodes.iter().copied().filter(is_joining));
        if !joining.is_empty() {
            return Err(format!("{joining} is joining the cluster; try again when it is up"));
        }
        if !nodes.iter().any(|&node| self.view.is_up(node)) {
            return Err(format!("no node of group {group} is up"));
        }
        topology.set_home(group, home);
        let event = match home {
            Some(node) => format!("{} is the home of node group {group}", name(self.config, node)),
            None => format!("node group {group} has no home"),
        };
        Ok((topology, event))
    }

    /// The topology that makes a combined node the home of a group that has none, if there is such a node.
    pub fn next_home(&self) -> Option<(Topology, String)> {
        let lacks_home = |node: &&NodeId| {
            let group = self.view.group_of(self.config, **node);
            group.and_then(|group| self.view.home(group)).is_none() && self.view.is_up(**node)
        };
        self.combined.keys().filter(lacks_home).find_map(|&node| self.accept_home(HomeChange::Set(node)).ok())
    }

    /// By ascending group ID.
    pub fn layouts(&self) -> Vec<GroupLayout> {
        let topology = self.view.full_topology(self.config);
        let layout = |id: GroupId| {
            let combined = self.combined.iter().filter(|(node, _)| topology.nodes(id).contains(node));
            GroupLayout {
                id,
                home: topology.home(id),
                combined: combined.map(|(data, api)| (*data, *api)).collect(),
            }
        };
        topology.groups.iter().map(|group| layout(group.id)).collect()
    }
}
