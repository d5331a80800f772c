//! A model of the visibility rule of direct reads. See `docs/internals/model.md`.
//!
//! One transaction writes a row at the reader's worker and a row elsewhere. Its coordinator is that worker or a remote one. The
//! worker can be dropped from the view at any time without knowing it, and its successor then decides the transaction. It can also
//! stand still while frontends go on reading. No direct read may miss a commit that a client has seen, or show one that aborts.

use stateright::{Model, Property};

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// The read judges the lease by its own clock reading, not by that of the worker's last step.
    ReadClock,
    /// It passes an open write set only if this worker is the coordinator.
    DeclineForRemoteCoordinator,
    /// It passes that only while the coordinator has not decided.
    DeclineAfterDecision,
    /// It never returns the row of an open write set.
    ReadCommitted,
    /// The successor decides only after the lease has ended.
    AwaitFence,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct DirectRead(pub Option<Rule>);

/// The transaction at the reader's worker.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum WriteSet {
    #[default]
    None,
    Open,
    Applied,
    Dropped,
}

/// The state of the cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    is_coordinator: bool,
    write_set: WriteSet,
    /// Whether the other participant is prepared, once it has answered.
    other: Option<bool>,
    /// Whether the transaction commits, as decided by its coordinator and by the worker's successor.
    decision: Option<bool>,
    takeover: Option<bool>,
    is_dropped: bool,
    has_lost_lease: bool,
    /// Whether a step of the worker has seen the end of the lease.
    has_noticed: bool,
    /// A client has seen the commit: in its reply, or by a read at any primary.
    is_seen: bool,
    has_stale_read: bool,
    has_passed: bool,
}

/// A step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the names are those of the protocol")]
pub enum Action {
    Prepare,
    PrepareOther,
    RefuseOther,
    Decide,
    Apply,
    Acknowledge,
    DropWorker,
    EndLease,
    Tick,
    TakeOver,
    ReadDirectly,
}

impl DirectRead {
    /// Whether a direct read returns the new row, unless it declines.
    fn read(self, state: &State) -> Option<bool> {
        let lacks = |rule| self.0 == Some(rule);
        if state.has_lost_lease && (state.has_noticed || !lacks(Rule::ReadClock)) {
            return None;
        }
        let may_pass = match state.is_coordinator {
            true => state.decision.is_none() || lacks(Rule::DeclineAfterDecision),
            false => lacks(Rule::DeclineForRemoteCoordinator),
        };
        match state.write_set {
            WriteSet::Open => may_pass.then_some(lacks(Rule::ReadCommitted)),
            other => Some(other == WriteSet::Applied),
        }
    }
}

impl Model for DirectRead {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        [false, true].map(|is_coordinator| State { is_coordinator, ..State::default() }).into()
    }

    fn actions(&self, _: &State, actions: &mut Vec<Action>) {
        use Action::*;
        actions.extend([Prepare, PrepareOther, RefuseOther, Decide, Apply, Acknowledge]);
        actions.extend([DropWorker, EndLease, Tick, TakeOver, ReadDirectly]);
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        let is_open = state.write_set == WriteSet::Open;
        let is_fenced = state.is_dropped && (state.has_lost_lease || self.0 == Some(Rule::AwaitFence));
        match action {
            // A write set is prepared once the successor has it, which a dropped worker cannot bring about.
            Action::Prepare if state.write_set == WriteSet::None && !state.is_dropped => {
                next.write_set = WriteSet::Open;
            }
            Action::PrepareOther if state.other.is_none() => next.other = Some(true),
            Action::RefuseOther if state.other.is_none() => next.other = Some(false),
            Action::Decide if is_open && state.decision.is_none() => next.decision = Some(state.other?),
            Action::Apply if is_open => {
                next.write_set = if state.decision? { WriteSet::Applied } else { WriteSet::Dropped };
            }
            Action::Acknowledge => next.is_seen |= [state.decision, state.takeover].contains(&Some(true)),
            Action::DropWorker => next.is_dropped = true,
            Action::EndLease if state.is_dropped => next.has_lost_lease = true,
            Action::Tick => next.has_noticed = state.has_lost_lease,
            Action::TakeOver if is_fenced && state.takeover.is_none() => {
                next.takeover = Some(state.other? && state.write_set != WriteSet::None);
            }
            Action::ReadDirectly => {
                let is_new = self.read(state)?;
                next.has_stale_read |= state.is_seen && !is_new;
                next.has_passed |= is_open;
                next.is_seen |= is_new;
            }
            _ => return None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no read is stale", |_, state: &State| !state.has_stale_read),
            Property::always("no read is dirty", |_, state: &State| {
                !state.is_seen || state.other == Some(true)
            }),
            Property::sometimes("a read passes an open write set", |_, state: &State| state.has_passed),
        ]
    }
}
