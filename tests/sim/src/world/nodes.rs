//! The hosts of data nodes that are added and removed.

use twofold_mgmnode::{
    node::AdminCommand,
    register::Register,
    topology::{Action, ReplicaChange, TopologyRequest},
};
use twofold_proto::{ids::NodeId, time::Duration};

use super::{
    World,
    process::{Kind, Process},
};

impl World {
    /// The metadata store of the management node with the latest view.
    pub(crate) fn newest_register(&self) -> Option<&Register> {
        let registers =
            self.processes.iter().filter_map(Process::management_machine).map(|node| node.register());
        registers.max_by_key(|register| register.view().number)
    }

    pub(crate) fn data_place(&self, node: NodeId) -> Option<usize> {
        self.processes.iter().position(|process| process.node == node && process.kind == Kind::Data)
    }

    /// Whether a process belongs to a node group that was removed.
    pub(crate) fn is_removed(&self, process: &Process) -> bool {
        process.kind == Kind::Data && self.config.data_node(process.node).is_none()
    }

    pub(crate) fn change_topology(&mut self, action: Action) {
        if let Some(leader) = self.leader() {
            self.administrate(leader, AdminCommand::Topology(TopologyRequest { action, dry_run: false }));
        }
    }

    pub(crate) fn change_replicas(&mut self, change: ReplicaChange) {
        if let Some(leader) = self.leader() {
            self.trace.say(self.now, || format!("process {} is told to {change:?}", leader.process));
            self.post(leader, super::machine::Message::ChangeReplicas(change));
        }
    }

    /// Updates the configuration file from the metadata store, and starts the data nodes that it gains.
    pub(crate) fn follow_data_nodes(&mut self) {
        let stored = self.newest_register().and_then(Register::config);
        let Some(stored) = stored.filter(|stored| stored.data_nodes != self.config.data_nodes) else {
            return;
        };
        let config = self.config.with_nodes_of(stored);
        let added: Vec<NodeId> = config
            .data_nodes
            .iter()
            .map(|node| node.id)
            .filter(|&id| self.config.data_node(id).is_none())
            .collect();
        match (self.config.replicas, config.replicas) {
            (1, 2) => self.mark("a second replica was added"),
            (2, 3) => self.mark("a third replica was added"),
            (3, 2) => self.mark("the third replica was removed"),
            (2, 1) => self.mark("the second replica was removed"),
            _ => {}
        }
        self.config = config.into();
        for node in added {
            let place = self.data_place(node).unwrap_or_else(|| {
                let workers = self.random.between(1, 2) as u16;
                let place = self.add_process(Kind::Data, node, workers);
                self.add_process(Kind::Angel(place), node, 0);
                place
            });
            let delay = Duration::from_millis(self.random.below(200));
            self.start_after(place, delay);
            self.mark("a data node was added");
        }
    }

    /// A removed node exits by itself unless it is cut off.
    pub(crate) fn stop_removed_nodes(&mut self) {
        for place in 0..self.processes.len() {
            if self.is_removed(&self.processes[place]) && self.random.one_in(4) {
                self.kill(place, true);
            }
        }
    }

    /// Whether the file lists the data nodes that the cluster's disks know, as a rebuild of the metadata store requires.
    pub(crate) fn has_stable_nodes(&self) -> bool {
        let ids = || self.config.data_nodes.iter().map(|node| node.id);
        self.newest_register().is_none_or(|register| {
            let topologies = register
                .view()
                .history
                .last()
                .and_then(|past| past.topology.as_ref())
                .into_iter()
                .chain(&register.view().topology);
            topologies.flat_map(|topology| &topology.groups).all(|group| {
                group.has_joined
                    && ids().any(|id| id == group.nodes[0])
                    && group.nodes.len() == usize::from(self.config.replicas)
            })
        })
    }
}
