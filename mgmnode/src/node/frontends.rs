//! The leader's part in the life of API nodes: where they may share a process with a data node, and when they have exited.

use std::collections::BTreeMap;

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{NodeId, WorkerId},
    link::links::LinkId,
    message::Life,
    time::Time,
};

use super::ManagementNode;

impl ManagementNode {
    /// The running data nodes that have an API node in their process, each with the ID of that.
    pub(super) fn combined_nodes(&self, now: Time) -> BTreeMap<NodeId, NodeId> {
        let staying = self.reporters.iter().filter(|(life, reporter)| {
            reporter.told.is_none() && reporter.report.leaving.is_none() && self.is_fresh(now, **life)
        });
        staying.filter_map(|(life, reporter)| Some((life.node, reporter.frontends?))).collect()
    }

    /// The reason to refuse a combined node. A request that crashes frontends could otherwise take all replicas of a group.
    pub(super) fn objection_to_frontends(&self, now: Time, life: Life) -> Option<Error> {
        self.reporters.get(&life)?.frontends?;
        let view = self.register.view();
        let (group, combined) = (view.group_of(self.config(), life.node)?, self.combined_nodes(now));
        let nodes: Vec<NodeId> = view.group_nodes(self.config(), group).collect();
        // The node whose departure disturbs least is refused.
        let last =
            nodes.iter().max_by_key(|&&node| (!view.is_up(node), view.home(group) != Some(node), node));
        if last != Some(&life.node) || !nodes.iter().all(|node| combined.contains_key(node)) {
            return None;
        }
        let name = self.name(life.node);
        let text = format!(
            "{name} cannot be a combined node, because node group {group} must keep a replica without frontends: a request that \
             crashes them could otherwise stop all replicas and lose commits; run {name} with twofold-datanode"
        );
        Some(Error::new(ErrorCode::JoinRefused, text))
    }

    /// Sends an exit notice to the data nodes if this link carried an API node's heartbeats. The kernel closes a process's connections
    /// when it exits. The workers decide, by whether they have lost their own connections too.
    pub(super) fn report_api_exit(&mut self, link: LinkId) {
        let Some(peer) = self.peers.get(&link) else { return };
        let life = Life { node: peer.endpoint.node, incarnation: peer.incarnation };
        if self.leading.is_some()
            && peer.endpoint.worker == WorkerId::NODE
            && self.config().api_node(life.node).is_some()
        {
            for link in self.peers.keys().copied().collect::<Vec<_>>() {
                self.send_gone(link, life);
            }
        }
    }
}
