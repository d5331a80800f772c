//! Changes the number of replicas. Only nodes outside the membership view are added or removed, so the rows travel by an ordinary
//! join, and a node goes by an ordinary departure.

use twofold_proto::{
    config::{ClusterConfig, DataNodeConfig},
    error::counted,
    ids::NodeId,
    limits::REPLICAS_MAX,
    topology::Topology,
};

use super::Situation;
use crate::{nodes, status::name};

/// A request to give every node group one more node, or one fewer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReplicaChange {
    /// A new node for each group, in the order of the groups.
    Add(Vec<DataNodeConfig>),
    /// A stopped node of each group.
    Remove(Vec<NodeId>),
}

impl Situation<'_> {
    /// Like [`Situation::accept`]. In a dry run, the nodes to remove may still be running.
    pub fn accept_replicas(
        &self,
        change: &ReplicaChange,
        dry_run: bool,
    ) -> Result<(Topology, String), String> {
        let mut topology = self.view.full_topology(self.config).into_owned();
        if !topology.is_settled() {
            return Err(
                "partitions are being moved; let that finish, or run `twofold rebalance cancel`".into()
            );
        }
        let (before, groups) = (self.config.replicas, topology.groups.len());
        let (after, count, removed) = match change {
            ReplicaChange::Add(added) => (before + 1, added.len(), &[][..]),
            ReplicaChange::Remove(removed) => (before - 1, removed.len(), &removed[..]),
        };
        if !(1..=REPLICAS_MAX).contains(&after) {
            return Err(format!(
                "the number of replicas is {before}, and must stay between 1 and {REPLICAS_MAX}"
            ));
        }
        if count != groups {
            return Err(format!("specify one data node for each node group: {groups} in all, not {count}"));
        }
        let homes: Vec<_> = topology.groups.iter().map(|group| (group.id, topology.home(group.id))).collect();
        let event = match change {
            ReplicaChange::Add(added) => {
                let config =
                    nodes::add_data_nodes(&ClusterConfig { replicas: after, ..self.config.clone() }, added)?;
                for (group, node) in topology.groups.iter_mut().zip(added) {
                    group.nodes.push(node.id);
                }
                format!(
                    "adding {}",
                    added.iter().map(|node| name(&config, node.id)).collect::<Vec<_>>().join(" and ")
                )
            }
            ReplicaChange::Remove(_) => self.remove_replicas(&mut topology, removed, dry_run)?,
        };
        for (group, home) in homes {
            topology.set_home(group, home.filter(|home| !removed.contains(home)));
        }
        // The primaries are redistributed, which a joining node could not follow.
        let staying =
            self.config.data_nodes.iter().map(|node| node.id).filter(|node| !removed.contains(node));
        let absent =
            self.names(staying.filter(|node| !self.view.is_up(*node) || !self.running.contains(node)));
        if !absent.is_empty() {
            return Err(format!(
                "all data nodes that stay must be up; start {absent}, or wait for the join to finish"
            ));
        }
        for run in topology.owners.iter_mut().chain(&mut topology.copy_layout) {
            run.slot = run.slot.place().resized(before.into(), after.into()).slot();
        }
        Ok((topology, format!("the cluster has {} after {event}", counted(after.into(), "replica"))))
    }

    fn remove_replicas(
        &self,
        topology: &mut Topology,
        removed: &[NodeId],
        dry_run: bool,
    ) -> Result<String, String> {
        for group in &mut topology.groups {
            let Some(place) = group.nodes.iter().position(|node| removed.contains(node)) else {
                let nodes = self.names(group.nodes.iter().copied());
                return Err(format!(
                    "specify one data node for each node group; group {} has {nodes}",
                    group.id
                ));
            };
            let spanned_zones = self.only_zone(&group.nodes).is_none();
            group.nodes.remove(place);
            if group.nodes.iter().all(|node| self.combined.contains_key(node)) {
                return Err(format!(
                    "node group {} must keep a replica without frontends; restart {} with twofold-datanode first",
                    group.id,
                    self.names(group.nodes.iter().copied().take(1))
                ));
            }
            if let Some(zone) = self.only_zone(&group.nodes).filter(|_| spanned_zones) {
                return Err(format!(
                    "node group {} would be left in zone {zone} alone; remove a node of that zone instead",
                    group.id
                ));
            }
        }
        match self.names(removed.iter().copied().filter(|node| self.view.member(*node).is_some())) {
            members if dry_run || members.is_empty() => {
                Ok(format!("removing {}", self.names(removed.iter().copied())))
            }
            members => Err(format!("stop {members} first")),
        }
    }
}
