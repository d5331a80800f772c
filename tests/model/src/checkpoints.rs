//! A model of one worker's incremental checkpoints. See `docs/internals/model.md`.
//!
//! Two rows are written and deleted between any two steps of the checkpoints. In every state, the valid checkpoints and the redo
//! that follows them must restore the rows.

use stateright::{Model, Property};

const ROWS: usize = 2;
const WRITES_MAX: usize = 3;
const CHECKPOINTS_MAX: u8 = 3;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// A deletion voids the earlier records of its place.
    RecordDeletions,
    /// The next list of changes begins when a checkpoint does, not when it ends.
    ListFromStart,
    /// Records are kept from where the sweep was a whole lap ago.
    KeepLap,
    /// Redo is kept from the start of the latest valid checkpoint, not from its end.
    KeepRedo,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct Chains(pub Option<Rule>);

/// The version of each row that exists.
type Rows = [Option<usize>; ROWS];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Record {
    Changed(usize, Option<usize>),
    Vacated(usize),
    Swept(usize, Option<usize>),
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Writing {
    redo_from: usize,
    /// Rows, each with whether it was deleted.
    changes: Vec<(usize, bool)>,
    records: Vec<Record>,
}

/// The state of the worker and its files.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct State {
    rows: Rows,
    /// Each write's row, and whether it is a deletion. Its version is its position, counted from 1.
    redo: Vec<(usize, bool)>,
    changes: Vec<(usize, bool)>,
    /// The next row of the sweep.
    next: usize,
    writing: Option<Writing>,
    begun: u8,
    valid: Vec<Record>,
    redo_from: usize,
}

/// What may happen next.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Action {
    /// A row is written, or deleted.
    Write(usize, bool),
    /// A checkpoint begins.
    Begin,
    /// It writes its next change, or else sweeps a row.
    Continue,
    /// It ends and becomes valid.
    End,
}

impl State {
    fn restored(&self) -> Rows {
        let mut rows = Rows::default();
        for record in &self.valid {
            match *record {
                Record::Changed(row, version) | Record::Swept(row, version) => {
                    rows[row] = rows[row].max(version)
                }
                Record::Vacated(row) => rows[row] = None,
            }
        }
        for (version, &(row, is_deletion)) in (1..).zip(&self.redo).skip(self.redo_from) {
            if rows[row] < Some(version) {
                rows[row] = (!is_deletion).then_some(version);
            }
        }
        rows
    }
}

impl Chains {
    fn has(&self, rule: Rule) -> bool {
        self.0 != Some(rule)
    }
}

impl Model for Chains {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let valid = (0..ROWS).map(|row| Record::Swept(row, Some(0))).collect();
        let (redo, changes) = Default::default();
        vec![State {
            rows: [Some(0); ROWS],
            redo,
            changes,
            next: 0,
            writing: None,
            begun: 0,
            valid,
            redo_from: 0,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for row in (0..ROWS).filter(|_| state.redo.len() < WRITES_MAX) {
            actions.push(Action::Write(row, false));
            actions.extend(state.rows[row].map(|_| Action::Write(row, true)));
        }
        match &state.writing {
            None => actions.extend((state.begun < CHECKPOINTS_MAX).then_some(Action::Begin)),
            Some(Writing { changes, records, .. }) => {
                let swept = records.iter().filter(|record| matches!(record, Record::Swept(..))).count();
                actions.extend((swept < ROWS).then_some(Action::Continue));
                actions.extend(changes.is_empty().then_some(Action::End));
            }
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut state = state.clone();
        match action {
            Action::Write(row, is_deletion) => {
                state.redo.push((row, is_deletion));
                state.rows[row] = (!is_deletion).then_some(state.redo.len());
                state.changes.push((row, is_deletion));
            }
            Action::Begin => {
                let changes = std::mem::take(&mut state.changes);
                state.writing = Some(Writing { redo_from: state.redo.len(), changes, records: Vec::new() });
                state.begun += 1;
            }
            Action::Continue => {
                let Writing { changes, records, .. } = state.writing.as_mut()?;
                if let Some((row, is_deletion)) = changes.pop() {
                    records.extend(
                        (is_deletion && self.has(Rule::RecordDeletions)).then_some(Record::Vacated(row)),
                    );
                    records.push(Record::Changed(row, state.rows[row]));
                } else {
                    records.push(Record::Swept(state.next, state.rows[state.next]));
                    state.next = (state.next + 1) % ROWS;
                }
            }
            Action::End => {
                let Writing { redo_from, records, .. } = state.writing.take()?;
                state.valid.extend(records);
                let lap = if self.has(Rule::KeepLap) { ROWS } else { ROWS - 1 };
                let mut swept =
                    (0..state.valid.len()).rev().filter(|at| matches!(state.valid[*at], Record::Swept(..)));
                let first = swept.nth(lap - 1)?;
                state.valid.drain(..first);
                state.redo_from = if self.has(Rule::KeepRedo) { redo_from } else { state.redo.len() };
                state.changes.retain(|_| self.has(Rule::ListFromStart));
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always("the files restore the rows", |_, state: &State| {
            state.restored() == state.rows
        })]
    }
}
