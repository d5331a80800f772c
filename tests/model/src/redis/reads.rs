//! A read of two keys at different workers, without locks, beside transactions that write or delete them.

use std::collections::BTreeSet;

use stateright::{Model, Property};

const WRITES: u8 = 2;
const LAST_EPOCH: u8 = 3;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// An existing key reports the epoch of its row.
    ReportModification,
    /// An absent key reports the epoch of its deletion.
    ReportDeletion,
    /// A new primary reports at least the epoch of its view, because a copy does not include deletions.
    ReportView,
    /// The reports are compared with an epoch that was complete before the reads were sent.
    HorizonBeforeSending,
    /// A read waits for a prepared write of its key.
    AwaitPrepared,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct Reads(pub Option<Rule>);

/// The number of the write that set a key, if it exists.
type Value = Option<u8>;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Part {
    Locked,
    /// With its stamp.
    Prepared(u8),
    /// With the commit epoch.
    Committed(u8),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Key {
    value: Value,
    modified: u8,
    write: Option<(Value, Part)>,
    /// The value and the epoch that the reader has received.
    report: Option<(Value, u8)>,
}

/// The state of the cluster and its clients.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    keys: [Key; 2],
    epoch: u8,
    writes: u8,
    horizon: Option<u8>,
    /// The committed values at each instant since the reads were sent.
    instants: BTreeSet<[Value; 2]>,
    is_accepted: Option<bool>,
}

impl State {
    fn stamps(&self) -> impl Iterator<Item = u8> {
        self.keys.iter().filter_map(|key| match key.write?.1 {
            Part::Locked => None,
            Part::Prepared(epoch) | Part::Committed(epoch) => Some(epoch),
        })
    }

    fn complete(&self) -> u8 {
        self.stamps().min().unwrap_or(self.epoch) - 1
    }
}

/// Something that can happen next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// A transaction locks some keys, to write this value.
    Begin([bool; 2], Option<u8>),
    /// It prepares at a key, or applies its commit there.
    Advance(usize),
    /// A new epoch starts.
    Tick,
    /// A key moves to a worker that has copied it.
    HandOver(usize),
    /// The reader sends its requests.
    Send,
    /// A worker answers.
    Read(usize),
    /// The reader accepts the values, or falls back to locks.
    Validate,
}

impl Model for Reads {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State { epoch: 1, ..State::default() }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Step>) {
        if state.is_accepted.is_some() {
            return;
        }
        if state.writes < WRITES && state.keys.iter().all(|key| key.write.is_none()) {
            for keys in [[true, true], [true, false], [false, true]] {
                actions.extend([None, Some(state.writes)].map(|value| Step::Begin(keys, value)));
            }
        }
        actions.extend((0..2).flat_map(|key| [Step::Advance(key), Step::HandOver(key), Step::Read(key)]));
        actions.extend([Step::Tick, Step::Send, Step::Validate]);
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let (mut next, obeys) = (state.clone(), |rule| self.0 != Some(rule));
        match step {
            Step::Begin(keys, value) => {
                next.writes += 1;
                for (key, is_written) in next.keys.iter_mut().zip(keys) {
                    key.write = is_written.then_some((value, Part::Locked));
                }
            }
            Step::Advance(at) => match state.keys[at].write? {
                (value, Part::Locked) => next.keys[at].write = Some((value, Part::Prepared(state.epoch))),
                (_, Part::Prepared(_)) if matches!(state.keys[1 - at].write, Some((_, Part::Locked))) => {
                    return None;
                }
                (_, Part::Prepared(_)) => {
                    let committed = Part::Committed(state.stamps().max()?);
                    next.keys.iter_mut().flat_map(|key| &mut key.write).for_each(|write| write.1 = committed);
                }
                (value, Part::Committed(modified)) => {
                    next.keys[at] = Key { value, modified, write: None, ..state.keys[at] }
                }
            },
            Step::Tick if state.epoch < LAST_EPOCH => next.epoch += 1,
            Step::HandOver(at) if state.keys[at].value.is_none() => {
                next.keys[at].modified = if obeys(Rule::ReportView) { state.epoch } else { 0 };
            }
            Step::Send if state.horizon.is_none() => next.horizon = Some(state.complete()),
            Step::Read(at) if state.horizon.is_some() && state.keys[at].report.is_none() => {
                let key = &mut next.keys[at];
                if obeys(Rule::AwaitPrepared) && key.write.is_some_and(|(_, part)| part != Part::Locked) {
                    return None;
                }
                let rule = if key.value.is_some() { Rule::ReportModification } else { Rule::ReportDeletion };
                key.report = Some((key.value, if obeys(rule) { key.modified } else { 0 }));
            }
            Step::Validate => {
                let horizon =
                    if obeys(Rule::HorizonBeforeSending) { state.horizon? } else { state.complete() };
                next.is_accepted = Some(state.keys[0].report?.1.max(state.keys[1].report?.1) <= horizon);
            }
            _ => return None,
        }
        if next.horizon.is_some() {
            next.instants.insert(next.keys.map(|key| match key.write {
                Some((value, Part::Committed(_))) => value,
                _ => key.value,
            }));
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("an accepted read shows one instant", |_, state: &State| {
                state.is_accepted != Some(true)
                    || state.instants.contains(&state.keys.map(|key| key.report?.0))
            }),
            Property::sometimes(
                "a read of a written key is accepted during another write",
                |_, state: &State| {
                    state.is_accepted == Some(true)
                        && state.instants.len() > 1
                        && matches!(state.keys[0].report, Some((Some(_), _)))
                },
            ),
        ]
    }
}
