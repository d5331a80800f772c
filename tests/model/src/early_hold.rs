//! A model of a query that reads before its hold request has arrived, beside a session that writes twice under LOCK TABLES. See
//! `docs/internals/model.md`.
//!
//! It has the worker that receives the hold. The query may read at any other, which checks nothing.

use stateright::{Model, Property};

const EPOCH_MAX: u8 = 3;
const WRITES: u8 = 2;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// The hold fails at a gate, instead of waiting.
    FailAtGate,
    /// It also fails if a gate was lifted after its epoch.
    CheckLifted,
    /// The worker has left that epoch before the query begins.
    UseEndedEpoch,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct EarlyHold {
    /// The rule to leave out.
    pub without: Option<Rule>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Hold {
    #[default]
    Unsent,
    /// With its epoch.
    Sent(u8),
    Waiting,
    Granted,
    Failed,
}

/// The state of the worker and the two sessions.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    epoch: u8,
    /// The worker's epoch as the API node has last heard it.
    heard: u8,
    has_gate: bool,
    /// The epoch in which the gate was lifted.
    lifted: Option<u8>,
    writes: u8,
    hold: Hold,
    /// The writes that the query has seen.
    seen: Option<u8>,
}

/// Something that can happen next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The worker's epoch advances.
    Tick,
    /// The API node hears of that.
    Hear,
    /// The locking session sets its gate, writes once there is no holder, or lifts the gate.
    Lock,
    /// The query sends its hold.
    Begin,
    /// It reads.
    Read,
    /// The worker runs the hold.
    Hold,
}

impl Model for EarlyHold {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Step>) {
        actions.extend([Step::Tick, Step::Hear, Step::Lock, Step::Begin, Step::Read, Step::Hold]);
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let (mut next, obeys) = (state.clone(), |rule| self.without != Some(rule));
        match (step, state.hold) {
            (Step::Tick, _) if state.epoch < EPOCH_MAX => next.epoch += 1,
            (Step::Hear, _) => next.heard = state.epoch,
            (Step::Lock, _) if state.lifted.is_some() => return None,
            (Step::Lock, _) if !state.has_gate => next.has_gate = true,
            (Step::Lock, Hold::Granted) => return None,
            (Step::Lock, _) if state.writes < WRITES => next.writes += 1,
            (Step::Lock, _) => (next.has_gate, next.lifted) = (false, Some(state.epoch)),
            (Step::Begin, Hold::Unsent) => {
                next.hold = Hold::Sent(state.heard.checked_sub(obeys(Rule::UseEndedEpoch).into())?)
            }
            (Step::Read, hold) if hold != Hold::Unsent && state.seen.is_none() => {
                next.seen = Some(state.writes)
            }
            (Step::Hold, Hold::Sent(_)) if state.has_gate => {
                next.hold = if obeys(Rule::FailAtGate) { Hold::Failed } else { Hold::Waiting }
            }
            (Step::Hold, Hold::Sent(epoch)) if state.lifted > Some(epoch) && obeys(Rule::CheckLifted) => {
                next.hold = Hold::Failed
            }
            (Step::Hold, Hold::Sent(_) | Hold::Waiting) if !state.has_gate => next.hold = Hold::Granted,
            _ => return None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a query sees the table as its hold finds it", |_, state: &State| {
                state.hold != Hold::Granted || state.seen.is_none_or(|seen| seen == state.writes)
            }),
            Property::sometimes("a query follows the lock", |_, state: &State| {
                state.hold == Hold::Granted && state.seen == Some(WRITES)
            }),
        ]
    }
}
