//! Transactions that replace one key's value by staged pages, beside the sweeper.

use std::collections::BTreeSet;

use stateright::{Model, Property};

const PAGES: u8 = 2;
const ATTEMPTS: u8 = 3;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// Of a locked key, the sweeper deletes only generations that have been in its head.
    SpareLockedKeys,
    /// The head is written only once the staged pages are applied.
    AwaitApplied,
    /// A transaction that has lost its lock cannot prepare.
    VerifyLock,
    /// A new primary locks the keys of prepared writes before it sweeps.
    RelockPrepared,
    /// A generation is never used twice.
    NewGeneration,
    /// A generation that was reported as replaced is still compared with the head, because the write may abort.
    CompareWithHead,
    /// The sweeper also looks for generations that were not reported.
    Patrol,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct Staging(pub Option<Rule>);

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Writer {
    #[default]
    Idle,
    /// It has committed this many pages.
    Staging(u8),
    Prepared,
}

/// The state of the key's primary and the writer.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    head: Option<u8>,
    /// By generation and number.
    pages: BTreeSet<(u8, u8)>,
    /// Pages that are committed, but not yet visible at the primary.
    unapplied: BTreeSet<(u8, u8)>,
    replaced: BTreeSet<u8>,
    is_locked: bool,
    writer: Writer,
    attempts: u8,
}

/// Something that can happen next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The writer locks the key, stages a page, prepares the head or commits.
    Write,
    /// The primary applies a staged page.
    Apply,
    /// The writer's transaction aborts.
    Abort,
    /// Another worker becomes the primary.
    FailOver,
    /// The sweeper deletes a page.
    Sweep((u8, u8)),
}

impl Staging {
    fn obeys(self, rule: Rule) -> bool {
        self.0 != Some(rule)
    }

    fn may_sweep(self, state: &State, generation: u8) -> bool {
        let is_unused = state.head != Some(generation);
        if state.replaced.contains(&generation) {
            return is_unused || !self.obeys(Rule::CompareWithHead);
        }
        is_unused && self.obeys(Rule::Patrol) && !(state.is_locked && self.obeys(Rule::SpareLockedKeys))
    }
}

impl Model for Staging {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Step>) {
        actions.extend([Step::Write, Step::Apply, Step::Abort, Step::FailOver]);
        actions.extend(
            state.pages.iter().copied().filter(|page| self.may_sweep(state, page.0)).map(Step::Sweep),
        );
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        let generation = if self.obeys(Rule::NewGeneration) { state.attempts } else { state.attempts % 2 };
        match (step, state.writer) {
            (Step::Write, Writer::Idle) if state.attempts < ATTEMPTS => {
                (next.writer, next.is_locked, next.attempts) = (Writer::Staging(0), true, state.attempts + 1);
            }
            (Step::Write, Writer::Staging(page @ ..PAGES)) => {
                next.unapplied.insert((generation, page));
                next.writer = Writer::Staging(page + 1);
            }
            (Step::Write, _) if !state.unapplied.is_empty() && self.obeys(Rule::AwaitApplied) => return None,
            (Step::Write, Writer::Staging(_)) if state.is_locked || !self.obeys(Rule::VerifyLock) => {
                next.replaced.extend(state.head);
                (next.writer, next.is_locked) = (Writer::Prepared, true);
            }
            (Step::Write, Writer::Prepared) => {
                (next.writer, next.is_locked, next.head) = (Writer::Idle, false, Some(generation))
            }
            (Step::Write, _) => return None,
            (Step::Apply, _) => next.pages.extend(next.unapplied.pop_first()),
            (Step::Abort, _) => (next.writer, next.is_locked) = (Writer::Idle, false),
            (Step::FailOver, writer) => {
                next.replaced.clear();
                next.is_locked = writer == Writer::Prepared && self.obeys(Rule::RelockPrepared);
            }
            (Step::Sweep(page), _) => _ = next.pages.remove(&page),
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("the head has all of its pages", |_, state: &State| {
                state.head.is_none_or(|head| (0..PAGES).all(|page| state.pages.contains(&(head, page))))
            }),
            Property::always("other pages of an idle key get swept", |model: &Staging, state: &State| {
                state.writer != Writer::Idle
                    || state.pages.iter().all(|&(of, _)| state.head == Some(of) || model.may_sweep(state, of))
            }),
            Property::sometimes("staged pages are swept after a lock is lost", |_, state: &State| {
                state.writer == Writer::Staging(PAGES) && state.pages.is_empty() && state.unapplied.is_empty()
            }),
            Property::sometimes("the last attempt commits", |_, state: &State| state.head == Some(ATTEMPTS)),
        ]
    }
}
