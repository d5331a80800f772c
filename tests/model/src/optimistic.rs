//! A model of an optimistic snapshot that reads one row at each of two workers. See `docs/internals/model.md`.
//!
//! Each transaction writes some of these rows, and may delete them. Frames carry epochs, but nobody but a transaction's participants
//! learns of it. The first worker can fail over to a backup that has missed its latest epochs.

use stateright::{Model, Property};

const WORKERS: usize = 2;
const WRITERS: usize = 2;
const EPOCH_MAX: u8 = 3;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// A read raises its worker's epoch above the snapshot's.
    Seal,
    /// It waits for a write set that is stamped with the snapshot's epoch or an earlier one.
    AwaitStamped,
    /// It waits for a later one that was open when it arrived.
    AwaitCommitted,
    /// It fails if the row is newer than the snapshot.
    CheckRows,
    /// It fails if the row was deleted after the snapshot's epoch.
    CheckRemovals,
    /// It fails if the worker is in another view than the snapshot.
    CheckView,
    /// The snapshot has an epoch that every worker has left.
    PrecedeAllWorkers,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct OptimisticSnapshot {
    /// The rule to leave out.
    pub without: Option<Rule>,
    /// Whether this is the client's own choice of an epoch, and not that of a pinned snapshot whose seals are in flight.
    pub is_exact: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Writer {
    /// Which rows it writes, and whether it deletes them.
    writes: [bool; WORKERS],
    deletes: bool,
    stamps: [Option<u8>; WORKERS],
    is_applied: [bool; WORKERS],
    /// The view of its latest message.
    view: u8,
    /// Whether it was acknowledged before the snapshot opened, and whether it began afterwards.
    is_early: bool,
    is_late: bool,
    /// Whether it began after the other transaction was acknowledged.
    follows_other: bool,
}

impl Writer {
    /// Its commit epoch, once all its participants are prepared.
    fn epoch(&self) -> Option<u8> {
        let stamps = (0..WORKERS).filter(|at| self.writes[*at]).map(|at| self.stamps[at]);
        stamps.collect::<Option<Vec<u8>>>()?.into_iter().max()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Read {
    Unsent,
    /// It has arrived, and found this transaction's write set open.
    Arrived(Option<usize>),
    /// It has returned the row after these transactions' writes.
    Done([bool; WRITERS]),
    Failed,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Worker {
    epoch: u8,
    view: u8,
    /// The epoch of the row's last change, and whether that has deleted it.
    changed: (u8, bool),
    read: Read,
}

/// The state of the workers, the transactions and the snapshot.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct State {
    workers: [Worker; WORKERS],
    writers: [Writer; WRITERS],
    /// The snapshot's epoch and view.
    snapshot: Option<(u8, u8)>,
}

impl State {
    /// The transaction whose write set is open at a worker.
    fn holder(&self, worker: usize) -> Option<usize> {
        self.writers.iter().position(|writer| writer.stamps[worker].is_some() && !writer.is_applied[worker])
    }

    /// For each of a transaction's rows that was read, whether the read has seen its write.
    fn sightings(&self, writer: usize) -> impl Iterator<Item = bool> {
        let written = (0..WORKERS).filter(move |at| self.writers[writer].writes[*at]);
        written.filter_map(move |at| {
            if let Read::Done(seen) = self.workers[at].read { Some(seen[writer]) } else { None }
        })
    }
}

/// Something that can happen next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// A worker learns of a new epoch.
    Tick(usize),
    /// A transaction is stamped at a worker.
    Prepare(usize, usize),
    /// Its write is applied there.
    Apply(usize, usize),
    /// The backup of the first worker takes over.
    FailOver,
    /// The client opens the snapshot with this epoch.
    Open(u8),
    /// The read at a worker arrives, or is answered.
    Read(usize),
}

impl OptimisticSnapshot {
    fn obeys(self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    /// Advances the read at a worker, unless it has to wait.
    fn read(self, state: &mut State, at: usize) -> Option<Read> {
        let ((epoch, view), holder) = (state.snapshot?, state.holder(at));
        let worker = &mut state.workers[at];
        worker.view = worker.view.max(view);
        let Read::Arrived(earlier) = worker.read else {
            if self.obeys(Rule::Seal) {
                worker.epoch = worker.epoch.max(epoch + 1);
            }
            return (worker.read == Read::Unsent).then_some(Read::Arrived(holder));
        };
        if let Some(writer) = holder {
            let is_stamped = state.writers[writer].stamps[at] <= Some(epoch);
            if if is_stamped {
                self.obeys(Rule::AwaitStamped)
            } else {
                holder == earlier && self.obeys(Rule::AwaitCommitted)
            } {
                return None;
            }
        }
        let (changed, is_deleted) = worker.changed;
        let check = if is_deleted { Rule::CheckRemovals } else { Rule::CheckRows };
        Some(
            match changed > epoch && self.obeys(check) || worker.view != view && self.obeys(Rule::CheckView) {
                true => Read::Failed,
                false => Read::Done(state.writers.map(|writer| writer.is_applied[at])),
            },
        )
    }
}

impl Model for OptimisticSnapshot {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let workers = [Worker { epoch: 1, view: 0, changed: (0, false), read: Read::Unsent }; WORKERS];
        let writer = |writes, deletes| Writer { writes, deletes, ..Writer::default() };
        let with = |writes, deletes| {
            let writers = [writer([true, true], deletes), writer(writes, false)];
            State { workers, writers, snapshot: None }
        };
        [[true, false], [false, true]]
            .into_iter()
            .flat_map(|writes| [with(writes, false), with(writes, true)])
            .chain([State {
                workers,
                writers: [writer([true, false], false), writer([false, true], false)],
                snapshot: None,
            }])
            .collect()
    }

    fn actions(&self, _: &State, actions: &mut Vec<Step>) {
        actions.extend((0..EPOCH_MAX).map(Step::Open).chain([Step::FailOver]));
        for at in 0..WORKERS {
            actions.extend([Step::Tick(at), Step::Read(at)]);
            actions
                .extend((0..WRITERS).flat_map(|writer| [Step::Prepare(writer, at), Step::Apply(writer, at)]));
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::Tick(at) if state.workers[at].epoch < EPOCH_MAX => next.workers[at].epoch += 1,
            Step::Prepare(number, at) if state.holder(at).is_none() => {
                let (writer, worker) = (&mut next.writers[number], &mut next.workers[at]);
                if !writer.writes[at] || writer.stamps[at].is_some() {
                    return None;
                }
                writer.is_late |= state.snapshot.is_some() && writer.stamps == [None; WORKERS];
                writer.follows_other |=
                    state.writers[1 - number].epoch().is_some() && writer.stamps == [None; WORKERS];
                writer.stamps[at] = Some(worker.epoch);
                writer.view = writer.view.max(worker.view);
            }
            Step::Apply(number, at) if state.holder(at) == Some(number) => {
                let (writer, worker) = (&mut next.writers[number], &mut next.workers[at]);
                let epoch = writer.epoch()?;
                writer.is_applied[at] = true;
                (worker.epoch, worker.view) = (worker.epoch.max(epoch), worker.view.max(writer.view));
                worker.changed = (epoch, writer.deletes);
            }
            Step::FailOver if state.workers[0].view == 0 => {
                // The backup has the epochs of the write sets, and a read in flight is sent to it again.
                let worker = &mut next.workers[0];
                let stamps = state.writers.iter().filter_map(|writer| writer.stamps[0]);
                (worker.epoch, worker.view) = (stamps.fold(worker.changed.0.max(1), u8::max), 1);
                if matches!(worker.read, Read::Arrived(_)) {
                    worker.read = Read::Unsent;
                }
            }
            Step::Open(epoch) if state.snapshot.is_none() => {
                let mut epochs = state.workers.iter().map(|worker| worker.epoch);
                let is_possible = match self.is_exact && self.obeys(Rule::PrecedeAllWorkers) {
                    true => epochs.all(|own| epoch < own),
                    false => epochs.any(|own| epoch <= own),
                };
                next.snapshot = Some(is_possible.then_some((epoch, state.workers[0].view))?);
                next.writers.iter_mut().for_each(|writer| writer.is_early = writer.epoch().is_some());
            }
            Step::Read(at) => next.workers[at].read = self.read(&mut next, at)?,
            Step::Tick(_) | Step::Prepare(..) | Step::Apply(..) | Step::FailOver | Step::Open(_) => {
                return None;
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a transaction is seen whole or not at all", |_, state: &State| {
                (0..WRITERS).all(|writer| state.sightings(writer).min() == state.sightings(writer).max())
            }),
            Property::always("an acknowledged commit is seen", |_, state: &State| {
                (0..WRITERS)
                    .all(|writer| !state.writers[writer].is_early || state.sightings(writer).all(|seen| seen))
            }),
            Property::always(
                "an exact snapshot lacks later transactions",
                |model: &OptimisticSnapshot, state: &State| {
                    let mut late =
                        (0..WRITERS).filter(|writer| model.is_exact && state.writers[*writer].is_late);
                    late.all(|writer| state.sightings(writer).all(|seen| !seen))
                },
            ),
            Property::always(
                "commits are seen in their order",
                |model: &OptimisticSnapshot, state: &State| {
                    let is_reordered = |later: usize| {
                        state.writers[later].follows_other
                            && state.sightings(later).any(|seen| seen)
                            && state.sightings(1 - later).any(|seen| !seen)
                    };
                    !model.is_exact || !(0..WRITERS).any(is_reordered)
                },
            ),
            Property::sometimes("both reads see a transaction", |_, state: &State| {
                state.sightings(0).filter(|seen| *seen).count() == WORKERS
            }),
        ]
    }
}
