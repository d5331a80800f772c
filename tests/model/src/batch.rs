//! A model of two autocommit increments of one row, which its primary may batch. The primary can be handed over to the backup at
//! any step. See `docs/internals/model.md`.

use stateright::{Model, Property};

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// A marked key is not batched again.
    ObserveMark,
    /// A locked key is not batched.
    ObserveLock,
    /// A batched write is promoted before its key is locked.
    PromoteForLock,
    /// It is promoted before a snapshot reads its table.
    PromoteForSnapshot,
    /// It is promoted before a query for an outcome is answered.
    PromoteForStatus,
    /// It is promoted before a view is adopted.
    PromoteAtView,
    /// The commit of a batch skips the promoted writes.
    SkipPromoted,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct Batches(pub Option<Rule>);

/// A write's state at the first primary.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Stage {
    #[default]
    NotBegun,
    Batched,
    /// It holds the lock and has a write set.
    Prepared,
    Committed,
    /// Its client must ask the new primary.
    HandedOver,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Frame {
    #[default]
    NotSent,
    Sent,
    Applied,
    /// The backup had become the primary. It acknowledges the frame all the same.
    Discarded,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Write {
    stage: Stage,
    frame: Frame,
    value: u8,
    /// Whether its batch still waits for the acknowledgement.
    has_batch: bool,
    /// Whether it was stamped before the snapshot was opened.
    is_in_snapshot: bool,
    /// How often its client was told of a commit.
    answers: u8,
    is_reported_aborted: bool,
}

/// The state of both replicas and of the clients.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct State {
    writes: [Write; 2],
    primary_row: u8,
    backup_row: u8,
    primary_has_view: bool,
    backup_has_view: bool,
    has_snapshot: bool,
    /// The results of the snapshot's first and latest read.
    reads: Option<(u8, u8)>,
    has_promoted: bool,
}

/// Something that can happen next. A number is that of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The write joins a batch.
    Batch(usize),
    /// The write asks for the lock, and is prepared if it gets it.
    Lock(usize),
    /// The backup receives it.
    Deliver(usize),
    /// The acknowledgement commits its batch.
    CommitBatch(usize),
    /// The acknowledgement commits its write set.
    CommitWriteSet(usize),
    /// Another session asks for its outcome.
    Ask(usize),
    /// A snapshot is opened.
    OpenSnapshot,
    /// The snapshot reads the row.
    Read,
    /// The backup adopts the view that makes it the primary.
    AdoptAtBackup,
    /// The primary adopts that view.
    AdoptAtPrimary,
}

impl State {
    fn has(&self, stage: Stage) -> bool {
        self.writes.iter().any(|write| write.stage == stage)
    }

    fn begin(&mut self, index: usize, stage: Stage) {
        let (value, has_batch) = (self.primary_row + 1, stage == Stage::Batched);
        let is_in_snapshot = !self.has_snapshot;
        self.writes[index] =
            Write { stage, frame: Frame::Sent, value, has_batch, is_in_snapshot, ..Write::default() };
    }

    fn commit(&mut self, index: usize) {
        let write = &mut self.writes[index];
        (write.stage, write.answers) = (Stage::Committed, write.answers + 1);
        self.primary_row = write.value;
    }

    /// An acknowledgement never overtakes the view under which its frame was processed.
    fn is_acknowledged(&self, index: usize) -> bool {
        match self.writes[index].frame {
            Frame::Applied => true,
            Frame::Discarded => self.primary_has_view,
            Frame::NotSent | Frame::Sent => false,
        }
    }
}

impl Batches {
    fn obeys(self, rule: Rule) -> bool {
        self.0 != Some(rule)
    }

    fn promote(self, rule: Rule, state: &mut State) {
        for write in state.writes.iter_mut().filter(|write| write.stage == Stage::Batched && self.obeys(rule))
        {
            (write.stage, state.has_promoted) = (Stage::Prepared, true);
        }
    }
}

impl Model for Batches {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Step>) {
        use Step::*;
        actions.extend([OpenSnapshot, Read, AdoptAtBackup, AdoptAtPrimary]);
        for step in [Batch, Lock, Deliver, CommitBatch, CommitWriteSet, Ask] {
            actions.extend([step(0), step(1)]);
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let (mut next, serves) = (*state, !state.primary_has_view);
        let stage = |index: usize| state.writes[index].stage;
        match step {
            Step::Batch(index) if serves && stage(index) == Stage::NotBegun => {
                if state.has(Stage::Batched) && self.obeys(Rule::ObserveMark)
                    || state.has(Stage::Prepared) && self.obeys(Rule::ObserveLock)
                {
                    return None;
                }
                next.begin(index, Stage::Batched);
            }
            Step::Lock(index) if serves && stage(index) == Stage::NotBegun => {
                self.promote(Rule::PromoteForLock, &mut next);
                if !next.has(Stage::Prepared) {
                    next.begin(index, Stage::Prepared);
                }
            }
            Step::Deliver(index) if state.writes[index].frame == Frame::Sent => match state.backup_has_view {
                true => next.writes[index].frame = Frame::Discarded,
                false => {
                    (next.writes[index].frame, next.backup_row) = (Frame::Applied, state.writes[index].value)
                }
            },
            Step::CommitBatch(index) if state.writes[index].has_batch && state.is_acknowledged(index) => {
                next.writes[index].has_batch = false;
                if stage(index) == Stage::Batched || !self.obeys(Rule::SkipPromoted) {
                    next.commit(index);
                }
            }
            Step::CommitWriteSet(index)
                if stage(index) == Stage::Prepared && state.is_acknowledged(index) =>
            {
                next.commit(index);
            }
            Step::Ask(index) if serves && stage(index) != Stage::NotBegun => {
                self.promote(Rule::PromoteForStatus, &mut next);
                // The answer comes from the write sets and the kept outcomes alone.
                next.writes[index].is_reported_aborted |= next.writes[index].stage == Stage::Batched;
            }
            Step::OpenSnapshot => next.has_snapshot = true,
            Step::Read if serves && state.has_snapshot => {
                self.promote(Rule::PromoteForSnapshot, &mut next);
                let seen = |stage| {
                    next.writes.iter().filter(|write| write.is_in_snapshot && write.stage == stage).count()
                };
                let (waits, value) = (seen(Stage::Prepared) > 0, seen(Stage::Committed) as u8);
                if !waits {
                    next.reads = Some((state.reads.map_or(value, |(first, _)| first), value));
                }
            }
            Step::AdoptAtBackup => next.backup_has_view = true,
            Step::AdoptAtPrimary if serves => {
                self.promote(Rule::PromoteAtView, &mut next);
                next.primary_has_view = true;
                for write in next.writes.iter_mut().filter(|write| write.stage == Stage::Prepared) {
                    write.stage = Stage::HandedOver;
                }
            }
            _ => return None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("every acknowledged write is on the backup", |_, state: &State| {
                state.writes.iter().filter(|write| write.answers > 0).count() <= state.backup_row.into()
            }),
            Property::always("one outcome, reported once", |_, state: &State| {
                state.writes.iter().all(|write| write.answers + u8::from(write.is_reported_aborted) <= 1)
            }),
            Property::always("repeated reads agree", |_, state: &State| {
                state.reads.is_none_or(|(first, latest)| first == latest)
            }),
            Property::sometimes("both commit in batches", |_, state: &State| {
                state.primary_row == 2 && !state.has_promoted
            }),
            Property::sometimes("both commit after a promotion", |_, state: &State| {
                state.primary_row == 2 && state.has_promoted
            }),
        ]
    }
}
