//! What the leader has taken down in the cluster's log.

use std::collections::BTreeSet;

use twofold_proto::{config::ClusterConfig, ids::NodeId};

use super::ManagementNode;
use crate::{
    config,
    events::Event,
    register::{Command, Proposal},
    status::name,
};

/// Events that wait to be proposed; more than a leader has ever to say at once.
const UNTOLD_MAX: usize = 100;

impl ManagementNode {
    /// Proposes a command, if any; `events`: what the log says if it is taken. Returns whether it was proposed.
    pub(super) fn propose(&mut self, command: impl Into<Option<Command>>, events: Vec<Event>) -> bool {
        self.propose_at(self.register.version(), command.into(), events)
    }

    pub(super) fn proposal(&self, command: Option<Command>, events: Vec<Event>) -> Proposal {
        Proposal { command, at_ms: self.wall_clock(self.last_step), events }
    }

    /// Has the log say something, as soon as nothing more urgent is to be agreed on. Only the leader is heard.
    pub(super) fn tell(&mut self, event: Event) {
        if self.leading.is_some() && self.untold.len() < UNTOLD_MAX {
            self.untold.push(event);
        }
    }

    /// Proposes what waits. Returns whether anything was proposed.
    pub(super) fn propose_untold(&mut self) -> bool {
        if self.leading.is_none() {
            self.untold.clear();
        }
        if self.untold.is_empty() {
            return false;
        }
        let events = std::mem::take(&mut self.untold);
        self.propose(None, events)
    }

    pub(super) fn name(&self, node: NodeId) -> String {
        name(self.config(), node)
    }

    /// As leader: says which management and API nodes have come and gone. Those that were there before it led are no news.
    pub(super) fn note_others(&mut self) {
        self.others.retain(|&node| !self.file.was_removed(node));
        let api = self.config().api_nodes.iter().map(|node| node.id);
        let management = self.file.management_nodes.iter().map(|node| node.id);
        let others = api.chain(management).filter(|&id| id != self.id);
        let present: BTreeSet<NodeId> = others.filter(|&id| self.is_connected(id)).collect();
        if self.leading.is_none() {
            if self.leader().is_some_and(|leader| self.is_connected(leader)) {
                self.others = present;
                return;
            }
            // That a management node is gone is told by the next one that leads: it may be the leader.
            self.others.retain(|&node| self.file.management_nodes.iter().any(|other| other.id == node));
            self.others.extend(present);
            return;
        }
        let before = std::mem::replace(&mut self.others, present);
        for &node in self.others.clone().difference(&before) {
            self.tell(Event::news(format!("{} has joined", self.name(node))));
        }
        for &node in before.difference(&self.others.clone()) {
            let text =
                format!("{} is gone: its connection to the management leader was closed", self.name(node));
            self.tell(Event::warning(text));
        }
    }

    /// What the log says when the config becomes that of this node's file.
    pub(super) fn config_event(&self, next: &ClusterConfig) -> Event {
        let own = self.name(self.id);
        let Some(present) = self.register.config() else {
            return Event::news(format!(
                "cluster '{}' was initialized from the twofold.toml of {own}",
                next.name
            ));
        };
        let changes: Vec<String> = config::differences(present, next)
            .map(|(key, before, after)| format!("{key} changed from {before} to {after}"))
            .collect();
        let changes = if changes.is_empty() { "node settings".into() } else { changes.join(", ") };
        Event::news(format!("applied changes from the twofold.toml of {own}: {changes}"))
    }
}
