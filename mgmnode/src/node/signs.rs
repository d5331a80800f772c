//! Whether nodes that need not say anything are still there: a process that hangs keeps its connections.

use std::collections::BTreeSet;

use twofold_proto::{
    ids::NodeId,
    link::links::{LinkId, Links},
    time::{Duration, Time},
};

use super::{AdminReply, Effect, ManagementNode};

/// Who gives no sign of life within this hangs.
const PATIENCE: Duration = Duration::from_secs(1);

/// Questions at a time for which signs of life are waited for; more are answered without.
const CALLS_MAX: usize = 100;

/// Management and API nodes were asked for a sign of life, and somebody waits for what comes of it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct RollCall {
    since: Time,
    /// Who was asked, by which link, and what is acknowledged by one who is there.
    asked: Vec<(NodeId, LinkId, u64)>,
    /// Whose question it is.
    request: u64,
}

impl RollCall {
    /// Who has given none yet.
    fn silent(&self, links: &Links) -> BTreeSet<NodeId> {
        let mut silent: BTreeSet<NodeId> = self.asked.iter().map(|(node, ..)| *node).collect();
        for (node, id, number) in &self.asked {
            // One of its threads is enough.
            if links.get(*id).is_none_or(|link| link.acknowledged() >= *number) {
                silent.remove(node);
            }
        }
        silent
    }
}

impl ManagementNode {
    /// Somebody wants to know how the cluster is.
    pub(super) fn call_roll(&mut self, now: Time, request: u64) {
        // Data nodes report by themselves; others are of no concern.
        let is_meant = |node: NodeId| {
            self.is_management(node) || self.config().api_nodes.iter().any(|other| other.id == node)
        };
        let peers = self.peers.iter().map(|(&link, peer)| (peer.endpoint.node, link));
        let is_asked = self.roll_calls.len() < CALLS_MAX;
        let peers: Vec<(NodeId, LinkId)> = peers.filter(|(node, _)| is_asked && is_meant(*node)).collect();
        let mut asked = Vec::new();
        for (node, id) in peers {
            if let Some(link) = self.links.get_mut(id).filter(|link| link.is_connected()) {
                asked.push((node, id, link.ask_for_sign()));
            }
        }
        self.roll_calls.push(RollCall { since: now, asked, request });
    }

    /// Answers those for whom everybody was heard, or has had the time for it.
    pub(super) fn end_roll_calls(&mut self, now: Time, effects: &mut Vec<Effect>) {
        for call in std::mem::take(&mut self.roll_calls) {
            let silent = call.silent(&self.links);
            if !silent.is_empty() && now.since(call.since.max(self.awake_since)) < PATIENCE {
                self.roll_calls.push(call);
                continue;
            }
            let reply = AdminReply::Status(Box::new(self.status(now, &silent)));
            effects.push(Effect::Admin { request: call.request, reply });
        }
    }
}
