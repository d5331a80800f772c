//! A model of two consecutive commits beside the opening of a pinned snapshot. See `docs/internals/model.md`.
//!
//! Each of two node groups has two nodes of two workers. A commit is replicated to the same worker of the other node in its group.
//! A frame is handled at any time after it was sent, and its acknowledgement arrives at once.

use stateright::{Model, Property};

const WORKERS: usize = 8;
const NODES: usize = WORKERS / 2;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// The workers of a node share its epoch.
    ShareEpoch,
    /// A commit on a pinned worker waits for the nodes of the other group.
    WitnessBeforeSeal,
    /// It does so after that worker's seal too.
    WitnessAfterSeal,
    /// One node of the other group is not enough.
    WitnessOnEveryNode,
}

/// The model, with at most one rule left out. The first commit has worker 0 as its primary.
#[derive(Clone, Copy, Debug)]
pub struct CommitOrder {
    /// The primary of the second commit, from 1 to 7.
    pub second: usize,
    /// The rule to leave out.
    pub without: Option<Rule>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Pin {
    #[default]
    Absent,
    Unsealed,
    Sealed,
}

/// The state of the cluster and the snapshot. Pins and seals of workers other than the two primaries count as [`Step::Tick`].
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    epochs: [u8; WORKERS],
    /// At the primary of each commit.
    pins: [Pin; 2],
    stamps: [Option<u8>; 2],
    /// The nodes whose first worker has yet to receive a frame from the first commit's primary.
    awaited: [bool; NODES],
    /// The snapshot's epoch, which is final once both primaries are pinned.
    snapshot: u8,
}

/// Something that can happen next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// This worker learns of the next epoch.
    Tick(usize),
    /// This commit's primary answers the pin.
    Pin(usize),
    /// This commit's primary handles the seal.
    Seal(usize),
    /// This commit is stamped.
    Stamp(usize),
    /// This node receives the frame of the first commit.
    Deliver(usize),
}

impl CommitOrder {
    fn obeys(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn primary(&self, commit: usize) -> usize {
        [0, self.second][commit]
    }

    /// A worker sends a frame, before which it publishes its epoch.
    fn send(&self, state: &mut State, worker: usize) {
        if self.obeys(Rule::ShareEpoch) {
            state.raise(worker ^ 1, state.epochs[worker]);
        }
    }

    fn replicate_first(&self, state: &mut State) {
        let has_witnesses = match state.pins[0] {
            Pin::Absent => false,
            Pin::Unsealed => self.obeys(Rule::WitnessBeforeSeal),
            Pin::Sealed => self.obeys(Rule::WitnessAfterSeal),
        };
        state.awaited = [false, true, has_witnesses, has_witnesses && self.obeys(Rule::WitnessOnEveryNode)];
        self.send(state, 0);
    }
}

impl State {
    fn raise(&mut self, worker: usize, epoch: u8) {
        self.epochs[worker] = self.epochs[worker].max(epoch);
    }

    /// Whether the snapshot shows each commit, once that is decided.
    fn shown(&self) -> Option<[bool; 2]> {
        let stamps = [self.stamps[0]?, self.stamps[1]?];
        (!self.pins.contains(&Pin::Absent)).then(|| stamps.map(|stamp| stamp <= self.snapshot))
    }
}

impl Model for CommitOrder {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Step>) {
        actions.extend((0..WORKERS).filter(|&worker| state.epochs[worker] == 0).map(Step::Tick));
        actions.extend((0..NODES).filter(|&node| state.awaited[node]).map(Step::Deliver));
        for (commit, pin) in state.pins.into_iter().enumerate() {
            match pin {
                Pin::Absent => actions.push(Step::Pin(commit)),
                Pin::Unsealed if !state.pins.contains(&Pin::Absent) => actions.push(Step::Seal(commit)),
                _ => {}
            }
        }
        // The second commit begins after the acknowledgement of the first.
        if !state.awaited.contains(&true) {
            actions.extend(state.stamps.iter().position(Option::is_none).map(Step::Stamp));
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::Tick(worker) => next.epochs[worker] += 1,
            Step::Pin(commit) => {
                next.pins[commit] = Pin::Unsealed;
                next.snapshot = state.snapshot.max(state.stamps[commit].unwrap_or(0));
            }
            Step::Seal(commit) => {
                next.pins[commit] = Pin::Sealed;
                next.raise(self.primary(commit), state.snapshot + 1);
            }
            Step::Stamp(commit) => {
                next.stamps[commit] = Some(state.epochs[self.primary(commit)]);
                if commit == 0 {
                    self.replicate_first(&mut next);
                }
            }
            Step::Deliver(node) => {
                next.awaited[node] = false;
                next.raise(2 * node, state.stamps[0]?);
                self.send(&mut next, 2 * node);
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("commits are seen in their order", |_, state: &State| {
                state.shown() != Some([false, true])
            }),
            Property::sometimes("only the first commit is seen", |_, state: &State| {
                state.shown() == Some([true, false])
            }),
        ]
    }
}
