//! A model of a locking scan beside two transactions that insert rows. See `docs/internals/model.md`.
//!
//! Each transaction writes its keys in ascending order, and locks each until it ends. A step of the scan reads all keys at once.
//! Every key is at a worker of its own, so a range lock is granted key by key, in any order.
//! A scan that locks ranges may first be tried as a range write, whose steps run at the workers in any order and never wait for an
//! open transaction. A step that waits for a prepared one is a step that runs later.

use stateright::{Model, Property};

const KEYS: usize = 3;
const WRITERS: usize = 2;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// A step reports uncommitted rows.
    ReportPending,
    /// The keys after a row are read again once that row is locked.
    Rescan,
    /// A range lock ends before the first contended row, whose key is locked next.
    StopAtContended,
    /// The rows of a range are read after its lock has been granted everywhere.
    ReadAfterLock,
    /// A step of a range write locks its range, and not only its rows.
    LockWrittenRange,
    /// A declined range write releases its locks.
    ReleaseDeclined,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct LockingScan {
    /// The rule to leave out.
    pub without: Option<Rule>,
    /// Whether the scan locks ranges, as it does from REPEATABLE READ on.
    pub locks_ranges: bool,
}

/// A set of keys, one bit each.
type Keys = u8;

fn below(key: usize) -> Keys {
    (1 << key) - 1
}

/// The first key of a set, or [`KEYS`].
fn first(keys: Keys) -> usize {
    KEYS.min(keys.trailing_zeros() as usize)
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Phase {
    /// The workers of these keys have yet to take their step.
    RangeWrite(Keys),
    Scan,
    /// Locks the range that ends before this key.
    LockRange(usize),
    LockRow(usize),
    Done,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Writer {
    written: Keys,
    /// Those that it wrote before the scan's first step.
    early: Keys,
    /// Whether it has committed, once it has ended.
    committed: Option<bool>,
}

/// The state of the table and the transactions.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct State {
    rows: Keys,
    writers: [Writer; WRITERS],
    phase: Phase,
    /// The first key that the scan has not passed.
    position: usize,
    /// The rows that its last step has reported.
    candidates: Option<Keys>,
    /// The keys that its row and range locks cover.
    locked: Keys,
    returned: Keys,
}

impl State {
    fn pending(&self) -> Keys {
        let open = self.writers.iter().filter(|writer| writer.committed.is_none());
        open.fold(0, |keys, writer| keys | writer.written)
    }

    /// The writers that have committed, or may still, once the scan is done.
    fn survivors(&self) -> impl Iterator<Item = &Writer> {
        self.writers.iter().filter(|writer| self.phase == Phase::Done && writer.committed != Some(false))
    }
}

/// Something that can happen next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// A writer inserts or updates the row with this key.
    Write(usize, usize),
    /// A writer commits or rolls back.
    End(usize, bool),
    /// The worker of this key grants its part of the range.
    Grant(usize),
    /// The worker of this key takes its step of the range write.
    WriteRange(usize),
    /// The scan takes its next step.
    Advance,
}

impl LockingScan {
    fn obeys(self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    /// Takes the scan's next step, unless it has to wait.
    fn advance(self, state: &mut State) -> Option<Phase> {
        let row_or_end = |key| if key < KEYS { Phase::LockRow(key) } else { Phase::Done };
        Some(match state.phase {
            Phase::Scan => {
                let pending = if self.obeys(Rule::ReportPending) { state.pending() } else { 0 };
                state.candidates.take_if(|_| self.obeys(Rule::Rescan));
                let candidates = *state.candidates.get_or_insert(state.rows | pending);
                match self.locks_ranges {
                    true if self.obeys(Rule::StopAtContended) => Phase::LockRange(first(pending)),
                    true => Phase::LockRange(KEYS),
                    false => row_or_end(first(candidates & !below(state.position))),
                }
            }
            Phase::LockRange(end) if below(end) & !state.locked == 0 => {
                let rows = if self.obeys(Rule::ReadAfterLock) { state.rows } else { state.candidates? };
                state.returned |= rows & below(end);
                row_or_end(end)
            }
            Phase::LockRow(key) if state.pending() & 1 << key == 0 => {
                // A missing key stays locked only if a range is about to cover it.
                state.locked |= if self.locks_ranges { 1 << key } else { state.rows & 1 << key };
                state.returned |= state.rows & 1 << key;
                state.position = key + 1;
                Phase::Scan
            }
            Phase::RangeWrite(0) => Phase::Done,
            Phase::RangeWrite(_) | Phase::LockRange(_) | Phase::LockRow(_) | Phase::Done => return None,
        })
    }

    fn write_range(self, state: &mut State, key: Keys) -> Option<Phase> {
        let Phase::RangeWrite(remaining) = state.phase else { return None };
        state.candidates = Some((remaining & key != 0).then_some(0)?);
        if state.pending() & key != 0 {
            state.returned = 0;
            state.locked = if self.obeys(Rule::ReleaseDeclined) { 0 } else { state.locked };
            return Some(Phase::Scan);
        }
        state.returned |= state.rows & key;
        state.locked |= if self.obeys(Rule::LockWrittenRange) { key } else { state.rows & key };
        Some(Phase::RangeWrite(remaining & !key))
    }
}

impl Model for LockingScan {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let writers = Default::default();
        let with = |rows, phase| State {
            rows,
            writers,
            phase,
            position: 0,
            candidates: None,
            locked: 0,
            returned: 0,
        };
        let phases =
            [Phase::Scan].into_iter().chain(self.locks_ranges.then_some(Phase::RangeWrite(below(KEYS))));
        phases.flat_map(|phase| (0..=below(KEYS)).map(move |rows| with(rows, phase))).collect()
    }

    fn actions(&self, _: &State, actions: &mut Vec<Step>) {
        actions.extend(
            (0..KEYS).flat_map(|key| [Step::Grant(key), Step::WriteRange(key)]).chain([Step::Advance]),
        );
        for writer in 0..WRITERS {
            actions.extend((0..KEYS).map(|key| Step::Write(writer, key)));
            actions.extend([true, false].map(|commits| Step::End(writer, commits)));
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        let is_free = |key: usize| (state.pending() | state.locked) & 1 << key == 0;
        match step {
            Step::Write(writer, _) | Step::End(writer, _) if state.writers[writer].committed.is_some() => {
                return None;
            }
            Step::Write(writer, key) if is_free(key) && state.writers[writer].written <= below(key) => {
                next.writers[writer].written |= 1 << key;
                next.writers[writer].early |= Keys::from(state.candidates.is_none()) << key;
            }
            Step::End(writer, commits) => {
                next.writers[writer].committed = Some(commits);
                next.rows |= if commits { state.writers[writer].written } else { 0 };
            }
            Step::Grant(key) if is_free(key) && matches!(state.phase, Phase::LockRange(end) if key < end) => {
                next.locked |= 1 << key;
            }
            Step::WriteRange(key) => next.phase = self.write_range(&mut next, 1 << key)?,
            Step::Advance => next.phase = self.advance(&mut next)?,
            Step::Write(..) | Step::Grant(_) => return None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a writer that began first is seen whole", |_, state: &State| {
                state.survivors().all(|writer| writer.early == 0 || writer.written & !state.returned == 0)
            }),
            Property::always("a writer that began first is never blocked", |_, state: &State| {
                let mut open = state.writers.iter().filter(|writer| writer.committed.is_none());
                // A range write delays it only until a step is declined.
                matches!(state.phase, Phase::RangeWrite(_))
                    || open.all(|writer| state.locked <= below(first(writer.early)))
            }),
            Property::always("a locked range has no phantom", |model: &LockingScan, state: &State| {
                !model.locks_ranges
                    || state.phase != Phase::Done
                    || state.returned == state.rows | state.pending()
            }),
            Property::sometimes("a row that was written during the scan is seen", |_, state: &State| {
                state.survivors().any(|writer| writer.early != 0 && writer.written != writer.early)
            }),
        ]
    }
}
