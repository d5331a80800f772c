//! A model of a reader that copies two rows and follows the redo of two replicas. See `docs/internals/model.md`.
//!
//! Each epoch has one commit, which writes or deletes one row. The commit protocol has its own model.

use stateright::{Model, Property};

const KEYS: usize = 2;
const EPOCHS: usize = 3;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// Only durable epochs are read.
    OnlyDurable,
    /// A replica does not serve the epochs that it received as a copy.
    OnlyLogged,
    /// A replica does not serve the commits that a system restart has undone.
    HonourCuts,
    /// No checkpoint precedes the epoch in which the copy ended.
    AwaitCopyEpoch,
    /// A copy fails if a system restart undoes that epoch.
    FailUndoneCopy,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct ChangeStream(pub Option<Rule>);

/// For each key, the epoch that wrote its row. The initial rows have epoch 0.
type Rows = [Option<usize>; KEYS];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Commit {
    key: usize,
    is_delete: bool,
    is_undone: bool,
    /// The replica that was down.
    missed_by: Option<usize>,
}

/// The state of the cluster and its reader.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    /// The commit of epoch n is at n - 1.
    commits: Vec<Commit>,
    durable: usize,
    /// The reader's rows, the last epoch that it has read, and the number of keys that it has copied.
    rows: Rows,
    position: usize,
    copied: usize,
    consistent_from: usize,
    has_failed: bool,
}

/// Something that can happen next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// A key is written or deleted, possibly while a replica is down.
    Commit(usize, bool, Option<usize>),
    /// The next epoch becomes durable.
    Flush,
    /// The cluster goes back to its durable epoch.
    Restart,
    /// The reader copies its next key.
    Copy,
    /// The reader asks this replica for its next epoch.
    Read(usize),
}

impl State {
    fn rows_at(&self, last: usize) -> Rows {
        let mut rows = [Some(0); KEYS];
        for (commit, epoch) in self.commits.iter().zip(1..=last).filter(|(commit, _)| !commit.is_undone) {
            rows[commit.key] = (!commit.is_delete).then_some(epoch);
        }
        rows
    }
}

impl ChangeStream {
    fn obeys(self, rule: Rule) -> bool {
        self.0 != Some(rule)
    }

    fn is_at_checkpoint(self, state: &State) -> bool {
        let is_consistent = state.position >= state.consistent_from || !self.obeys(Rule::AwaitCopyEpoch);
        state.copied == KEYS && is_consistent && !state.has_failed
    }
}

impl Model for ChangeStream {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Step>) {
        for key in (0..KEYS).filter(|_| state.commits.len() < EPOCHS) {
            actions.extend(
                [None, Some(0)]
                    .into_iter()
                    .flat_map(|down| [false, true].map(|deletes| Step::Commit(key, deletes, down))),
            );
        }
        actions
            .extend([Step::Flush, Step::Restart].into_iter().filter(|_| state.durable < state.commits.len()));
        actions.extend((state.copied < KEYS).then_some(Step::Copy));
        actions.extend([Step::Read(0), Step::Read(1)]);
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = Some(state).filter(|state| !state.has_failed)?.clone();
        match step {
            Step::Commit(key, is_delete, missed_by) => {
                next.commits.push(Commit { key, is_delete, is_undone: false, missed_by })
            }
            Step::Flush => next.durable += 1,
            Step::Restart => {
                next.commits[state.durable..].iter_mut().for_each(|commit| commit.is_undone = true);
                next.has_failed = state.consistent_from > state.durable && self.obeys(Rule::FailUndoneCopy);
                next.durable = state.commits.len();
            }
            Step::Copy => {
                if state.rows_at(EPOCHS)[state.copied] == Some(0) {
                    next.rows[state.copied] = Some(0);
                }
                (next.copied, next.consistent_from) = (state.copied + 1, state.commits.len());
            }
            Step::Read(replica) => {
                let commit = state.commits.get(state.position)?;
                let is_logged = commit.missed_by != Some(replica);
                next.position += 1;
                if next.position > state.durable && self.obeys(Rule::OnlyDurable)
                    || !is_logged && self.obeys(Rule::OnlyLogged)
                {
                    return None;
                }
                if is_logged && !(commit.is_undone && self.obeys(Rule::HonourCuts)) {
                    next.rows[commit.key] = (!commit.is_delete).then_some(next.position);
                }
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a checkpoint has the rows of its epoch", |model: &Self, state: &State| {
                !model.is_at_checkpoint(state) || state.rows == state.rows_at(state.position)
            }),
            Property::sometimes(
                "a stream continues across a system restart",
                |model: &Self, state: &State| {
                    model.is_at_checkpoint(state) && state.position == EPOCHS && state.commits[1].is_undone
                },
            ),
        ]
    }
}
