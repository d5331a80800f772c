//! A model of a table rebuild: one row, a writer, and two workers that learn of catalog changes separately. See `docs/internals/model.md`.
//!
//! One worker has the row of the old table and the other that of the shadow. Commits and catch-up passes are atomic here.

use stateright::{Model, Property};

const WRITES: u8 = 3;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// The last pass runs under the table lock.
    CatchUpUnderLock,
    /// The swap waits until the shadow is durable.
    AwaitDurable,
    /// The lock is released only when the workers know that the table is closed.
    CloseBeforeUnlock,
    /// The rebuild fails if its lock was lost.
    VerifyLock,
    /// The swap is refused once the leader has reopened the table.
    SwapOnlyClosed,
    /// The new table accepts writes only when all workers know of the swap.
    OpenWhenAllKnow,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct Rebuild(pub Option<Rule>);

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Catalog {
    #[default]
    Open,
    Closed,
    Reopened,
    /// The shadow has replaced the table, and is closed.
    Swapped,
    Finished,
}

impl Catalog {
    fn has_new_table(self) -> bool {
        matches!(self, Catalog::Swapped | Catalog::Finished)
    }
}

/// The next step of the rebuild.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Phase {
    #[default]
    Copy,
    Lock,
    CatchUp,
    AwaitDurable,
    Close,
    Unlock,
    Swap,
    Ended,
}

const OLD: usize = 0;
const NEW: usize = 1;

/// The state of the cluster and its clients. A row's value is the number of the write that made it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    phase: Phase,
    is_locked: bool,
    catalog: Catalog,
    /// For the old table and for the shadow: the catalog that its worker knows, its row, and that row on disk.
    known: [Catalog; 2],
    rows: [u8; 2],
    on_disk: [u8; 2],
    writes: u8,
    /// The last committed write that survives, and the last that is durable.
    latest: u8,
    durable: u8,
}

/// Something that can happen next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The rebuild takes its next step.
    Rebuild,
    /// A client writes to the old table or to the new one.
    Write(usize),
    /// That table's worker adopts the catalog.
    Learn(usize),
    /// The management leader reopens a closed table, or opens a swapped one.
    Lead,
    /// A failover or a timeout ends the lock's transaction.
    LoseLock,
    /// An epoch becomes durable.
    Flush,
    /// The cluster restarts from its disks.
    Restart,
}

impl Rebuild {
    fn obeys(self, rule: Rule) -> bool {
        self.0 != Some(rule)
    }

    /// Takes the next step of the rebuild, unless it has to wait.
    fn advance(self, state: &mut State) -> Option<Phase> {
        Some(match state.phase {
            Phase::Copy => {
                state.rows[NEW] = state.rows[OLD];
                Phase::Lock
            }
            Phase::Lock => {
                state.is_locked = true;
                if self.obeys(Rule::CatchUpUnderLock) { Phase::CatchUp } else { Phase::AwaitDurable }
            }
            Phase::CatchUp => {
                state.rows[NEW] = state.rows[OLD];
                Phase::AwaitDurable
            }
            Phase::AwaitDurable if state.on_disk != state.rows && self.obeys(Rule::AwaitDurable) => {
                return None;
            }
            Phase::AwaitDurable => Phase::Close,
            Phase::Close => {
                state.catalog = Catalog::Closed;
                Phase::Unlock
            }
            Phase::Unlock if state.known.contains(&Catalog::Open) && self.obeys(Rule::CloseBeforeUnlock) => {
                return None;
            }
            Phase::Unlock => match std::mem::take(&mut state.is_locked) || !self.obeys(Rule::VerifyLock) {
                true => Phase::Swap,
                false => Phase::Ended,
            },
            Phase::Swap => {
                if state.catalog == Catalog::Closed || !self.obeys(Rule::SwapOnlyClosed) {
                    state.catalog = Catalog::Swapped;
                }
                Phase::Ended
            }
            Phase::Ended => return None,
        })
    }
}

impl Model for Rebuild {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Step>) {
        actions.extend([Step::Rebuild, Step::Lead, Step::LoseLock, Step::Flush, Step::Restart]);
        actions.extend([OLD, NEW].into_iter().flat_map(|table| [Step::Write(table), Step::Learn(table)]));
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::Rebuild => next.phase = self.advance(&mut next)?,
            Step::Write(table) => {
                let is_open = match state.known[table] {
                    Catalog::Open | Catalog::Reopened => table == OLD && !state.is_locked,
                    Catalog::Closed => false,
                    Catalog::Swapped => table == NEW && !self.obeys(Rule::OpenWhenAllKnow),
                    Catalog::Finished => table == NEW,
                };
                next.writes = Some(state.writes + 1).filter(|&writes| is_open && writes <= WRITES)?;
                (next.rows[table], next.latest) = (next.writes, next.writes);
            }
            Step::Learn(table) => next.known[table] = state.catalog,
            Step::Lead if state.catalog == Catalog::Closed => next.catalog = Catalog::Reopened,
            Step::Lead if state.known == [Catalog::Swapped; 2] => next.catalog = Catalog::Finished,
            Step::Lead => return None,
            Step::LoseLock => next.is_locked = false,
            Step::Flush => (next.on_disk, next.durable) = (state.rows, state.latest),
            Step::Restart => {
                (next.rows, next.latest, next.is_locked) = (state.on_disk, state.durable, false);
                next.known = [state.catalog; 2];
                // Snapshots end with the cluster.
                if matches!(state.phase, Phase::Lock | Phase::CatchUp) {
                    next.phase = Phase::Ended;
                }
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("every table that answers reads has the latest write", |_, state: &State| {
                let serves = |table: usize| state.known[table].has_new_table() == (table == NEW);
                [OLD, NEW].into_iter().all(|table| !serves(table) || state.rows[table] == state.latest)
            }),
            Property::sometimes("the new table is written", |_, state: &State| {
                state.rows[OLD] > 0 && state.rows[NEW] > state.rows[OLD] && state.catalog == Catalog::Finished
            }),
        ]
    }
}
