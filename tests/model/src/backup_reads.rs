//! A model of committed reads at a backup replica. See `docs/internals/model.md`.
//!
//! The primary writes one row twice, and may drop its backup at any time without the backup's knowledge. No read at either replica
//! may return an older version than a client has seen, by a read or by a commit.

use std::collections::VecDeque;

use stateright::{Model, Property};

const WRITES_MAX: u8 = 2;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// The backup applies a write set only after the primary's decision.
    AwaitDecision,
    /// The backup answers no read while it has an open write set.
    RefuseWhileOpen,
    /// The backup answers only under a lease.
    NeedLease,
    /// The primary commits without a dropped backup only after that lease has ended.
    AwaitFence,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct BackupReads(pub Option<Rule>);

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Message {
    WriteSet(u8),
    Decision,
}

/// Versions count the writes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    /// At the primary: the latest version that it has sent, and that it has applied.
    sent: u8,
    committed: u8,
    link: VecDeque<Message>,
    /// Likewise at the backup, which acknowledges what it has received.
    received: u8,
    applied: u8,
    is_dropped: bool,
    has_lost_lease: bool,
    /// The newest version that a client has seen.
    seen: u8,
    has_stale_read: bool,
}

/// A step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the names are those of the protocol")]
pub enum Action {
    Write,
    Deliver,
    Commit,
    DropBackup,
    EndLease,
    ReadPrimary,
    ReadBackup,
}

impl State {
    fn show(&mut self, version: u8) {
        self.has_stale_read |= version < self.seen;
        self.seen = self.seen.max(version);
    }
}

impl Model for BackupReads {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Action>) {
        use Action::*;
        actions.extend([Write, Deliver, Commit, DropBackup, EndLease, ReadPrimary, ReadBackup]);
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let (mut next, lacks) = (state.clone(), |rule| self.0 == Some(rule));
        let is_alone = state.is_dropped && (state.has_lost_lease || lacks(Rule::AwaitFence));
        let backup_answers = (state.applied == state.received || lacks(Rule::RefuseWhileOpen))
            && (!state.has_lost_lease || lacks(Rule::NeedLease));
        match action {
            Action::Write if state.sent == state.committed && state.sent < WRITES_MAX => {
                next.sent += 1;
                next.link.push_back(Message::WriteSet(next.sent));
            }
            Action::Deliver => match next.link.pop_front()? {
                Message::WriteSet(version) if lacks(Rule::AwaitDecision) => {
                    (next.received, next.applied) = (version, version)
                }
                Message::WriteSet(version) => next.received = version,
                Message::Decision => next.applied = state.received,
            },
            Action::Commit if state.committed < state.sent && (state.received == state.sent || is_alone) => {
                next.committed = state.sent;
                next.show(state.sent);
                next.link.push_back(Message::Decision);
            }
            Action::DropBackup => next.is_dropped = true,
            Action::EndLease if state.is_dropped => next.has_lost_lease = true,
            Action::ReadPrimary => next.show(state.committed),
            Action::ReadBackup if backup_answers => next.show(state.applied),
            _ => return None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always("no read is stale", |_, state: &State| !state.has_stale_read)]
    }
}
