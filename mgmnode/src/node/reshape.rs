//! The leader's part in adding, removing and replacing nodes: preconditions, and the second step for learners.

use std::collections::BTreeMap;

use twofold_proto::{
    config::{ClusterConfig, NodeKind},
    error::{Error, ErrorCode},
    format::{self},
    ids::{NodeId, ViewNumber},
    time::{Duration, Time},
};

use super::{AdminReply, Effect, ManagementNode};
use crate::{
    events::Event,
    nodes::{NodeChange, Revision, promote},
    register::Command,
};

/// A management node that has sent no Raft message for this long counts as down. Running nodes also get this long to
/// connect to a new leader.
const SILENCE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Reshape {
    /// The proposed change, and the request that waits for it.
    proposed: Option<(Box<Revision>, Option<u64>)>,
    /// When each management node last sent a Raft message.
    pub heard: BTreeMap<NodeId, Time>,
}

fn not_now(text: String) -> Error {
    Error::new(ErrorCode::NotRunning, text)
}

impl ManagementNode {
    /// Proposes a change. The reply follows its commit.
    pub(super) fn begin_node_change(
        &mut self,
        now: Time,
        request: u64,
        change: &NodeChange,
    ) -> Result<(), Error> {
        self.check_store(now)?;
        let cancels = self.config().roster.learners().any(|node| *change == NodeChange::Remove(node));
        if let Some(error) =
            self.concurrent_node_change().filter(|_| !cancels || self.reshape.proposed.is_some())
        {
            return Err(error);
        }
        let revision = change.apply(self.config()).map_err(|text| Error::new(ErrorCode::BadConfig, text))?;

        match (change, revision.kind) {
            (NodeChange::AddApi { .. }, _) => {}
            (NodeChange::AddManagement { .. }, _) => self.check_all_respond(now)?,
            (NodeChange::Remove(_), NodeKind::Management) if cancels => {}
            (NodeChange::Remove(_), NodeKind::Management) => {
                self.check_majority(now, &revision.config)?;
                self.check_data_nodes_follow()?;
            }
            (NodeChange::Remove(node) | NodeChange::Replace(node, _), kind) => {
                self.check_stopped(now, *node, kind)?
            }
        }
        if self.propose_revision(revision, Some(request)) { Ok(()) } else { Err(self.no_leader()) }
    }

    /// Checks that this node leads with a current store. Data nodes may be down: their hosts have to be replaceable.
    fn check_store(&self, now: Time) -> Result<(), Error> {
        if self.leading.is_none() || !self.config_settled || self.is_behind() {
            return Err(self.loss(now).unwrap_or_else(|| self.no_leader()));
        }
        if self.register.view().number == ViewNumber::default() {
            return Err(not_now("the data nodes have not formed a membership view yet".into()));
        }
        if self.leading.is_some_and(|(_, since)| now.since(since) < SILENCE) {
            return Err(Error::new(ErrorCode::NoLeader, "the management leader has only just been elected"));
        }
        let (stored, known) = (self.config().roster.revision, self.file.roster.revision);
        if stored < known && self.reshape.proposed.is_none() {
            let text = format!(
                "the metadata store has revision {stored} of the node lists, but revision {known} exists"
            );
            return Err(Error::new(ErrorCode::RegisterLost, text));
        }
        Ok(())
    }

    /// The reason to refuse a second change of the nodes, while one is in progress.
    pub(super) fn concurrent_node_change(&self) -> Option<Error> {
        let roster = &self.config().roster;
        let what = if let Some((revision, _)) = &self.reshape.proposed {
            format!("a change of node {} is being committed", revision.node)
        } else if let Some(node) = roster.joining {
            let name = self.name(node);
            format!(
                "{name} ({node}) does not vote yet; start it, or cancel with `twofold node remove {name}`"
            )
        } else {
            format!("{} is being removed", self.name(roster.leaving?))
        };
        Some(not_now(format!("another node change is in progress: {what}")))
    }

    fn responds(&self, now: Time, node: NodeId) -> bool {
        let is_heard = self.reshape.heard.get(&node).is_some_and(|&heard| now.since(heard) < SILENCE);
        node == self.id || (is_heard && self.is_connected(node) && !self.empty.contains(&node))
    }

    fn silent_voters(&self, now: Time, config: &ClusterConfig) -> Vec<String> {
        config.voters().filter(|&node| !self.responds(now, node)).map(|node| self.name(node)).collect()
    }

    /// A node with an empty directory needs an answer from every other one.
    fn check_all_respond(&self, now: Time) -> Result<(), Error> {
        let (silent, voters) = (self.silent_voters(now, self.config()), self.config().voters().count());
        if silent.is_empty() {
            return Ok(());
        }
        Err(not_now(format!(
            "adding a management node requires all {voters} to be running; first start, replace or remove {}",
            silent.join(" and ")
        )))
    }

    fn check_majority(&self, now: Time, next: &ClusterConfig) -> Result<(), Error> {
        let (silent, voters) = (self.silent_voters(now, next), next.voters().count());
        let (running, majority) = (voters - silent.len(), voters / 2 + 1);
        if running >= majority {
            return Ok(());
        }
        Err(not_now(format!(
            "only {running} of the {voters} remaining voters would be running, and a majority is {majority}; first \
             start, replace or remove {}",
            silent.join(" and ")
        )))
    }

    /// A data node that knows only removed management nodes could not find the others.
    fn check_data_nodes_follow(&self) -> Result<(), Error> {
        let Some(&node) = self.unaware_data_nodes().first() else { return Ok(()) };
        let text = format!("{} has not confirmed the previous node change yet", self.name(node));
        Err(Error::new(ErrorCode::NoLeader, text))
    }

    fn check_stopped(&self, now: Time, node: NodeId, kind: NodeKind) -> Result<(), Error> {
        let runs = match kind {
            NodeKind::Management => self.responds(now, node),
            NodeKind::Data => self.present_life(now, node).is_some_and(|life| self.is_fresh(now, life)),
            NodeKind::Api => self.is_connected(node),
        };
        if runs {
            Err(not_now(format!("{} ({node}) is running; stop it first", self.name(node))))
        } else {
            Ok(())
        }
    }

    fn propose_revision(&mut self, mut revision: Revision, request: Option<u64>) -> bool {
        revision.config.version = self.next_version();
        let command = Command::Nodes(Box::new(revision.config.clone()));
        let proposal = self.proposal(Some(command), vec![Event::news(revision.text.clone())]);
        let proposed = self.replica.propose_members(format::encode(self.register.version(), &proposal));
        if proposed {
            self.reshape.proposed = Some((Box::new(revision), request));
        }
        proposed
    }

    /// Promotes a joining learner that has caught up, or removes a leaving one. Returns whether anything was proposed.
    pub(super) fn advance_learner(&mut self, now: Time) -> bool {
        if self.reshape.proposed.is_some() {
            return false;
        }
        let config = self.config();
        let step = match config.roster.leaving {
            Some(node) => NodeChange::Remove(node).apply(config).ok(),
            None => promote(config).filter(|step| {
                self.responds(now, step.node)
                    && self.replica.has_caught_up(step.node)
                    && self.check_majority(now, &step.config).is_ok()
            }),
        };
        step.is_some_and(|step| self.propose_revision(step, None))
    }

    /// Answers the waiting request. `done` is false if its entry was void, or this node stopped leading.
    pub(super) fn end_node_change(&mut self, done: bool, effects: &mut Vec<Effect>) {
        let Some((revision, Some(request))) = self.reshape.proposed.take() else { return };
        let text = "the node change was interrupted by an election or another change; `twofold show` lists the nodes";
        let reply = match done {
            true => AdminReply::NodeChanged(revision),
            false => AdminReply::Refused(Error::new(ErrorCode::OutcomePending, text)),
        };
        effects.push(Effect::Admin { request, reply });
    }
}
