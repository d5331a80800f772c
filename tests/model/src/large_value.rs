//! A model of one row with a large value, a writer that replaces it, and a reader without locks. See `docs/internals/model.md`.
//!
//! Commits are atomic here, and a snapshot is a copy of the committed state: other models check both.

use std::collections::BTreeMap;

use stateright::{Model, Property};

const PARTS: u8 = 2;
const WRITES: u8 = 3;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// Each value gets a reference that was never used before.
    NewReference,
    /// The parts of a reference are deleted in the transaction that takes it out of its row.
    DeleteReplacedParts,
    /// The parts of a failed statement are undone with it.
    UndoParts,
    /// A reader that misses a part reads the row again in a snapshot.
    RereadInSnapshot,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct LargeValue(pub Option<Rule>);

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Rows {
    reference: Option<u8>,
    /// By reference and index, the number of the write that made the part.
    parts: BTreeMap<(u8, u8), u8>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Reader {
    /// It is about to read the row.
    Starting,
    /// It has read this reference, and these of its parts.
    Fetching(u8, Vec<u8>),
    Done(Vec<u8>),
    Failed,
}

/// The state of the cluster and its clients.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct State {
    committed: Rows,
    /// The rows as the writer's transaction sees them, and the number of parts that its statement has written.
    pending: Option<(Rows, u8)>,
    writes: u8,
    reader: Reader,
    snapshot: Option<Rows>,
}

/// Something that can happen next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The writer writes its next part. After the last, it writes the row and commits.
    Write,
    /// The writer's statement fails, and its transaction commits without it.
    Fail,
    /// The reader reads the row or its next part.
    Read,
}

impl LargeValue {
    fn obeys(self, rule: Rule) -> bool {
        self.0 != Some(rule)
    }

    fn write(self, state: &mut State) {
        let reference = if self.obeys(Rule::NewReference) { state.writes } else { state.writes % 2 };
        let (mut rows, written) = state.pending.take().unwrap_or_else(|| (state.committed.clone(), 0));
        if written < PARTS {
            rows.parts.insert((reference, written), state.writes);
            state.pending = Some((rows, written + 1));
            return;
        }
        let replaced = rows.reference.replace(reference).filter(|old| *old != reference);
        rows.parts.retain(|(of, _), _| Some(*of) != replaced || !self.obeys(Rule::DeleteReplacedParts));
        (state.committed, state.writes) = (rows, state.writes + 1);
    }

    fn read(self, state: &mut State) -> Option<()> {
        let rows = state.snapshot.as_ref().unwrap_or(&state.committed);
        state.reader = match &state.reader {
            Reader::Starting => Reader::Fetching(rows.reference?, Vec::new()),
            Reader::Fetching(_, parts) if parts.len() == usize::from(PARTS) => Reader::Done(parts.clone()),
            Reader::Fetching(reference, parts) => match rows.parts.get(&(*reference, parts.len() as u8)) {
                Some(part) => Reader::Fetching(*reference, [&parts[..], &[*part]].concat()),
                None if state.snapshot.is_none() && self.obeys(Rule::RereadInSnapshot) => {
                    state.snapshot = Some(state.committed.clone());
                    Reader::Starting
                }
                None => Reader::Failed,
            },
            Reader::Done(_) | Reader::Failed => return None,
        };
        Some(())
    }
}

impl Model for LargeValue {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            committed: Rows::default(),
            pending: None,
            writes: 0,
            reader: Reader::Starting,
            snapshot: None,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Step>) {
        actions.push(Step::Read);
        actions.extend([Step::Write, Step::Fail].into_iter().filter(|_| state.writes < WRITES));
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::Write => self.write(&mut next),
            Step::Fail => {
                let (rows, _) = next.pending.take()?;
                next.writes += 1;
                if !self.obeys(Rule::UndoParts) {
                    next.committed = rows;
                }
            }
            Step::Read => self.read(&mut next)?,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a value is read whole", |_, state: &State| match &state.reader {
                Reader::Done(parts) => parts.iter().all(|part| *part == parts[0]),
                reader => *reader != Reader::Failed,
            }),
            Property::always("exactly the parts of the row's reference exist", |_, state: &State| {
                let Rows { reference, parts } = &state.committed;
                parts
                    .keys()
                    .copied()
                    .eq(reference.iter().flat_map(|&of| (0..PARTS).map(move |index| (of, index))))
            }),
            Property::sometimes("a read ends in a snapshot", |_, state: &State| {
                state.snapshot.is_some() && matches!(state.reader, Reader::Done(_))
            }),
        ]
    }
}
