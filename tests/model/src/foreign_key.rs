//! A model of one transaction that inserts a child row, one that deletes its parent, and a failure of the parent's primary. See
//! `docs/internals/model.md`.
//!
//! The commit protocol is reduced to its effect on locks: other models check it.

use stateright::{Model, Property};

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// The insert holds a shared lock on the parent.
    LockParent,
    /// A search waits for child rows that are prepared.
    AwaitPrepared,
    /// A search waits for child rows that are not prepared yet, if the view has changed since they were written.
    AwaitOpen,
    /// The search begins when the delete has the lock that inserts take: that of the parent, or of its entry in a unique index.
    LockFirst,
}

/// The model, with at most one rule left out, and with or without the failure.
#[derive(Clone, Copy, Debug)]
pub struct ForeignKey {
    /// The rule that is left out.
    pub without: Option<Rule>,
    /// Whether the parent's primary can fail.
    pub fails: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Child {
    #[default]
    Absent,
    Open,
    Prepared,
    Committed,
}

/// The insert's state in the parent's partition.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Check {
    #[default]
    NotDone,
    Done,
    /// The primary has failed before Prepare, so its successor will refuse.
    Lost,
    Prepared,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Delete {
    #[default]
    NotBegun,
    Locked,
    /// It has searched, and has yet to get its lock.
    SearchedEarly,
    Searched,
    Committed,
    Aborted,
}

/// The state of both partitions and transactions.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    child: Child,
    check: Check,
    has_shared_lock: bool,
    /// Whether the insert is committed, once that is decided.
    outcome: Option<bool>,
    delete: Delete,
    has_failed: bool,
    /// Whether the child was written before the failure.
    spans_views: bool,
}

/// Something that can happen next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The insert writes the child row.
    WriteChild,
    /// It reads the parent.
    ReadParent,
    /// It prepares in the child's partition.
    PrepareChild,
    /// It prepares in the parent's partition.
    PrepareParent,
    /// It commits if both are prepared, and otherwise aborts.
    Decide,
    /// The child's partition learns the decision.
    TellChild,
    /// The parent's partition learns the decision.
    TellParent,
    /// The delete locks the parent, searches for children, or commits. A child restricts it.
    Delete,
    /// It searches before it has its lock.
    SearchEarly,
    /// The parent's primary fails. Its successor has no shared locks.
    Fail,
}

impl ForeignKey {
    fn obeys(self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn delete(self, state: State) -> Option<Delete> {
        Some(match (state.delete, state.child) {
            (Delete::NotBegun, _) if !state.has_shared_lock => Delete::Locked,
            (Delete::SearchedEarly, _) if !state.has_shared_lock => Delete::Searched,
            (Delete::Locked, Child::Open) if state.spans_views && self.obeys(Rule::AwaitOpen) => return None,
            (Delete::Locked, Child::Prepared) if self.obeys(Rule::AwaitPrepared) => return None,
            (Delete::Locked, Child::Committed) => Delete::Aborted,
            (Delete::Locked, _) => Delete::Searched,
            (Delete::Searched, _) => Delete::Committed,
            _ => return None,
        })
    }
}

impl Model for ForeignKey {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Step>) {
        use Step::*;
        actions.extend([
            WriteChild,
            ReadParent,
            PrepareChild,
            PrepareParent,
            Decide,
            TellChild,
            TellParent,
            Delete,
        ]);
        actions.extend(self.fails.then_some(Fail));
        actions.extend((!self.obeys(Rule::LockFirst)).then_some(SearchEarly));
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = *state;
        let (is_open, is_deleting) =
            (state.outcome.is_none(), matches!(state.delete, Delete::Locked | Delete::Searched));
        let (is_written, is_checked) = (state.child != Child::Absent, state.check != Check::NotDone);
        match step {
            Step::WriteChild if is_open && !is_written => next.child = Child::Open,
            Step::ReadParent if is_open && !is_checked && is_written => match state.delete {
                _ if is_deleting && self.obeys(Rule::LockParent) => return None,
                Delete::Committed => next.outcome = Some(false),
                _ => (next.check, next.has_shared_lock) = (Check::Done, self.obeys(Rule::LockParent)),
            },
            Step::PrepareChild if is_open && is_checked && state.child == Child::Open => {
                next.child = Child::Prepared
            }
            Step::PrepareParent if is_open && state.check == Check::Done => next.check = Check::Prepared,
            Step::Decide if is_open => {
                next.outcome = Some((state.child, state.check) == (Child::Prepared, Check::Prepared));
            }
            Step::TellChild => next.child = if state.outcome? { Child::Committed } else { Child::Absent },
            Step::TellParent if !is_open => next.has_shared_lock = false,
            Step::Delete => next.delete = self.delete(*state)?,
            Step::SearchEarly if state.delete == Delete::NotBegun => {
                let searched = self.delete(State { delete: Delete::Locked, ..*state })?;
                next.delete = if searched == Delete::Searched { Delete::SearchedEarly } else { searched };
            }
            Step::Fail if !state.has_failed => {
                (next.has_failed, next.has_shared_lock) = (true, false);
                next.spans_views = is_written;
                next.check = if state.check == Check::Done { Check::Lost } else { state.check };
                next.delete = if is_deleting { Delete::Aborted } else { state.delete };
            }
            _ => return None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no child is committed without its parent", |_, state: &State| {
                state.outcome != Some(true) || state.delete != Delete::Committed
            }),
            Property::always("only a failure lets the two deadlock", |model: &ForeignKey, state: &State| {
                let awaits_parent =
                    (state.child, state.check, state.delete) == (Child::Open, Check::NotDone, Delete::Locked);
                state.has_failed || !awaits_parent || model.delete(*state).is_some()
            }),
            Property::sometimes("the child is committed", |_, state: &State| state.child == Child::Committed),
            Property::sometimes("the parent is deleted", |_, state: &State| {
                state.delete == Delete::Committed
            }),
        ]
    }
}
