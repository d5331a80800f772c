//! Changes of Raft's voters and learners. See "Changing the management nodes" in `docs/internals/membership.md`.

use raft::{
    INVALID_ID, SnapshotStatus, StateRole,
    eraftpb::{ConfChange, ConfChangeType, ConfState},
};
use twofold_proto::{config::ClusterConfig, ids::NodeId};

use super::{ELECTION_TICKS, ELECTION_TICKS_APART, Replica};
use crate::{config::MANAGEMENT_NODES_MAX, log::Stored};

/// The voters and learners of a configuration.
pub(crate) fn members(config: &ClusterConfig) -> ConfState {
    let number = |node: NodeId| u64::from(node.0);
    ConfState::from((config.voters().map(number), config.roster.learners().map(number)))
}

impl Replica {
    /// Proposes a command that may change the members. Returns false unless this node leads and has applied the previous one.
    ///
    /// The entry's type keeps Raft from campaigning while it is committed but not applied. Its `ConfChange` is not used:
    /// the members follow from the configuration that the command produces.
    pub(crate) fn propose_members(&mut self, command: Vec<u8>) -> bool {
        self.leads()
            && !self.node.raft.has_pending_conf()
            && self.node.propose_conf_change(command, ConfChange::default()).is_ok()
    }

    /// Adopts the members of the applied configuration. `log_id` names the log if it has no ID yet.
    pub(crate) fn reconfigure(&mut self, next: ConfState, log_id: u64) {
        let present = self.node.store().members().clone();
        if present == next {
            return;
        }
        if !next.voters.contains(&self.node.raft.id) && self.node.raft.state != StateRole::Follower {
            let term = self.term();
            self.node.raft.become_follower(term, INVALID_ID);
        }
        let is_gone = |id: &&u64| !next.voters.contains(id) && !next.learners.contains(id);
        let removed = present.voters.iter().chain(&present.learners).filter(is_gone);
        let changes = (next.voters.iter().map(|id| (id, ConfChangeType::AddNode)))
            .chain(next.learners.iter().map(|id| (id, ConfChangeType::AddLearnerNode)))
            .chain(removed.map(|id| (id, ConfChangeType::RemoveNode)));
        for (&node_id, change_type) in changes {
            let change = ConfChange { change_type, node_id, ..ConfChange::default() };
            self.node.apply_conf_change(&change).expect("voters are added first, so one always remains");
        }
        let log = self.node.mut_store();
        if log.id() == 0 {
            log.set_id(log_id);
        }
        log.set_members(next);
        // Raft ignores a snapshot that does not list its recipient.
        self.snapshot_due = true;
    }

    /// Starts again as if the directory were empty. The next write replaces everything that is stored.
    pub(crate) fn reset(&mut self, members: ConfState) {
        let id = NodeId(self.node.raft.id as u16);
        let (blank, _) =
            Replica::with_members(id, members, &Stored::default()).expect("an empty log is valid");
        *self = Replica { last_write: self.last_write, erase: true, ..blank };
    }

    /// Whether the log has no other voter or learner.
    pub(crate) fn is_alone(&self) -> bool {
        let members = self.node.store().members();
        members.voters == [self.node.raft.id] && members.learners.is_empty()
    }

    /// Ticks without a leader until this node campaigns. They differ between voters.
    pub(super) fn election_ticks(&self) -> usize {
        let lower = self.node.store().members().voters.iter().filter(|&&id| id < self.node.raft.id);
        ELECTION_TICKS + lower.count().min(MANAGEMENT_NODES_MAX - 1) * ELECTION_TICKS_APART
    }

    /// As leader: whether `node` has acknowledged the whole log.
    pub(crate) fn has_caught_up(&self, node: NodeId) -> bool {
        let progress = self.node.raft.prs().get(node.0.into());
        progress.is_some_and(|progress| progress.matched == self.node.raft.raft_log.last_index())
    }

    /// Whether a change of the members is stored and known to be committed, but not applied yet.
    pub(crate) fn has_unapplied_members(&self) -> bool {
        self.node.store().changes_members(self.applied.0 + 1..self.node.raft.raft_log.committed + 1)
    }

    /// Resumes probing after a snapshot. A recipient that is still blank discards it, and Raft would wait forever.
    pub(crate) fn snapshot_sent(&mut self, to: NodeId) {
        self.node.report_snapshot(to.0.into(), SnapshotStatus::Finish);
    }
}
