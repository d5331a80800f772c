//! A model of the row files of one data node, from a spill to the deletion of its file. See `docs/internals/model.md`.
//!
//! Two workers have one row each. Both rows start in one file, as after a change of the worker count. One row can go to a second file.
//! Redo is always durable, and the checkpoint protocol has its own tests.

use stateright::{Model, Property};

const WORKERS: usize = 2;
const FILES: usize = 2;

/// A rule of the protocol that a check can leave out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// A row gets its new address only once its block is written.
    AwaitWrite,
    /// It gets that address only if it has not changed meanwhile.
    RecheckRow,
    /// A version that is retained for a snapshot holds its file.
    HoldForSnapshot,
    /// A pending read holds its file.
    HoldForRead,
    /// A file is obsolete only when all of its workers have released it.
    AwaitAllReleases,
    /// Row files are flushed between the end of a checkpoint's scan and its validation.
    FlushAfterScan,
    /// An obsolete file waits for a new checkpoint of every worker.
    AwaitRound,
    /// A checkpoint that had begun before does not count for that round.
    SkipRunningCheckpoint,
    /// The file is deleted only when the manifest with these checkpoints is on disk.
    AwaitManifest,
    /// A restart keeps the files that checkpoints refer to, even if redo replaces all of their rows.
    KeepReferenced,
}

/// The model, with at most one rule left out.
#[derive(Clone, Copy, Debug)]
pub struct RowFiles(pub Option<Rule>);

/// A row in memory, or a stub if it has a file.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Row {
    version: u8,
    file: Option<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Worker {
    row: Row,
    retained: Option<Row>,
    reading: Option<Row>,
    /// The stub that the row becomes after a spill or a compaction.
    writing: Option<Row>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Stage {
    #[default]
    Absent,
    /// By these workers.
    Held([bool; WORKERS]),
    /// Until so many more checkpoints are valid.
    Obsolete(u8),
    Deletable,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct File {
    stage: Stage,
    /// The version of its rows, once they are written.
    content: Option<u8>,
    is_flushed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Checkpoint {
    Begun,
    Scanned(Row),
    Flushed(Row),
}

/// The memory and the directory of the node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct State {
    workers: [Worker; WORKERS],
    files: [File; FILES],
    next_file: u8,
    /// The worker that writes the running or the next checkpoint.
    turn: usize,
    running: Option<Checkpoint>,
    /// The valid checkpoints, and those in the manifest on disk.
    valid: [Row; WORKERS],
    manifest: [Row; WORKERS],
}

/// Something that can happen next. Most steps name a worker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The first worker's row is replaced while a snapshot is open.
    Update,
    /// That snapshot ends.
    CloseSnapshot,
    /// A row in memory is put into a block.
    Spill(usize),
    /// The read of a cold row starts.
    Read(usize),
    /// It ends, and the row returns to memory.
    Promote(usize),
    /// It ends, and compaction puts the row into a block.
    Relocate(usize),
    /// The block reaches its file, unflushed.
    Write(usize),
    /// The row gets its new address.
    Install(usize),
    /// The worker gives up this file.
    Release(usize, u8),
    /// A checkpoint begins or takes its next step.
    Checkpoint,
    /// The manifest is replaced.
    WriteManifest,
    /// This file is deleted.
    Delete(u8),
    /// The node loses its unflushed writes and restarts.
    PowerCut,
}

impl State {
    fn is_readable(&self, row: Row) -> bool {
        row.file.is_none_or(|file| self.files[usize::from(file)].content == Some(row.version))
    }

    fn start_block(&mut self, worker: usize, version: u8) -> Option<()> {
        let file = self.files.get_mut(usize::from(self.next_file))?;
        file.stage = Stage::Held(std::array::from_fn(|other| other == worker));
        let earlier = self.workers[worker].writing.replace(Row { version, file: Some(self.next_file) });
        self.next_file += 1;
        earlier.is_none().then_some(())
    }

    fn flush(&mut self) {
        self.files.iter_mut().for_each(|file| file.is_flushed = file.content.is_some());
    }
}

impl RowFiles {
    fn obeys(self, rule: Rule) -> bool {
        self.0 != Some(rule)
    }

    fn release(self, state: &mut State, worker: usize, file: u8) -> Option<()> {
        let Worker { row, retained, reading, writing } = state.workers[worker];
        let retained = retained.filter(|_| self.obeys(Rule::HoldForSnapshot));
        let reading = reading.filter(|_| self.obeys(Rule::HoldForRead));
        if [Some(row), retained, reading, writing].into_iter().flatten().any(|row| row.file == Some(file)) {
            return None;
        }
        let stage = &mut state.files[usize::from(file)].stage;
        let Stage::Held(holders) = stage else { return None };
        std::mem::take(&mut holders[worker]).then_some(())?;
        if !holders.contains(&true) || !self.obeys(Rule::AwaitAllReleases) {
            let round = if self.obeys(Rule::AwaitRound) { WORKERS as u8 } else { 1 };
            let skips = state.running.is_some() && self.obeys(Rule::SkipRunningCheckpoint);
            *stage = Stage::Obsolete(round + u8::from(skips));
        }
        Some(())
    }

    fn continue_checkpoint(self, state: &mut State) {
        let is_scanned = matches!(state.running, Some(Checkpoint::Scanned(_)));
        let flushes = if self.obeys(Rule::FlushAfterScan) { is_scanned } else { state.running.is_none() };
        if flushes {
            state.flush();
        }
        state.running = match state.running {
            None => Some(Checkpoint::Begun),
            Some(Checkpoint::Begun) => Some(Checkpoint::Scanned(state.workers[state.turn].row)),
            Some(Checkpoint::Scanned(row)) => Some(Checkpoint::Flushed(row)),
            Some(Checkpoint::Flushed(row)) => {
                state.valid[state.turn] = row;
                state.turn = (state.turn + 1) % WORKERS;
                for file in &mut state.files {
                    if let Stage::Obsolete(left) = &mut file.stage {
                        *left = left.saturating_sub(1);
                    }
                }
                None
            }
        };
    }

    fn restart(self, state: &mut State) {
        (state.valid, state.running, state.turn) = (state.manifest, None, 0);
        for (worker, stored) in state.workers.iter_mut().zip(state.manifest) {
            let version = worker.row.version;
            let row = Row { version, file: stored.file.filter(|_| stored.version == version) };
            *worker = Worker { row, ..Worker::default() };
        }
        for (file, number) in state.files.iter_mut().zip(0..) {
            let holders = state.workers.map(|worker| worker.row.file == Some(number));
            let is_referenced = state.manifest.iter().any(|row| row.file == Some(number));
            file.content = file.content.filter(|_| file.is_flushed);
            if holders.contains(&true) {
                file.stage = Stage::Held(holders);
            } else if is_referenced && self.obeys(Rule::KeepReferenced) {
                file.stage = Stage::Obsolete(WORKERS as u8);
            } else {
                *file = File::default();
            }
        }
    }
}

impl Model for RowFiles {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let rows = [Row { version: 0, file: Some(0) }; WORKERS];
        let mut files = [File::default(); FILES];
        files[0] = File { stage: Stage::Held([true; WORKERS]), content: Some(0), is_flushed: true };
        let workers = rows.map(|row| Worker { row, ..Worker::default() });
        vec![State { workers, files, next_file: 1, turn: 0, running: None, valid: rows, manifest: rows }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Step>) {
        use Step::*;
        actions.extend([CloseSnapshot, Checkpoint, WriteManifest, PowerCut]);
        actions.extend((state.workers[0].row.version == 0).then_some(Update));
        actions.extend((0..state.next_file).map(Delete));
        for worker in 0..WORKERS {
            actions.extend([Spill, Read, Promote, Relocate, Write, Install].map(|step| step(worker)));
            actions.extend((0..state.next_file).map(|file| Release(worker, file)));
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::Update => {
                let old = std::mem::replace(&mut next.workers[0].row, Row { version: 1, file: None });
                next.workers[0].retained = old.file.map(|_| old);
            }
            Step::CloseSnapshot => _ = next.workers[0].retained.take()?,
            Step::Spill(worker) => {
                let row = Some(state.workers[worker].row).filter(|row| row.file.is_none())?;
                next.start_block(worker, row.version)?;
            }
            Step::Read(worker) => {
                let Worker { row, reading, .. } = &mut next.workers[worker];
                (row.file.is_some() && reading.replace(*row).is_none()).then_some(())?;
            }
            Step::Promote(worker) => {
                let Worker { row, reading, .. } = &mut next.workers[worker];
                if reading.take()? == *row {
                    row.file = None;
                }
            }
            Step::Relocate(worker) => {
                let read = next.workers[worker].reading.take()?;
                next.start_block(worker, read.version)?;
            }
            Step::Write(worker) => {
                let stub = state.workers[worker].writing?;
                next.files[usize::from(stub.file?)].content = Some(stub.version);
            }
            Step::Install(worker) => {
                let Worker { row, writing, .. } = &mut next.workers[worker];
                let stub = writing
                    .take()
                    .filter(|stub| state.is_readable(*stub) || !self.obeys(Rule::AwaitWrite))?;
                if stub.version == row.version || !self.obeys(Rule::RecheckRow) {
                    row.file = stub.file;
                }
            }
            Step::Release(worker, file) => self.release(&mut next, worker, file)?,
            Step::Checkpoint => self.continue_checkpoint(&mut next),
            Step::WriteManifest => {
                next.manifest = state.valid;
                let passed = next.files.iter_mut().filter(|file| file.stage == Stage::Obsolete(0));
                passed.for_each(|file| file.stage = Stage::Deletable);
            }
            Step::Delete(file) => match std::mem::take(&mut next.files[usize::from(file)]).stage {
                Stage::Deletable => {}
                Stage::Obsolete(0) if !self.obeys(Rule::AwaitManifest) => {}
                _ => return None,
            },
            Step::PowerCut => self.restart(&mut next),
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("every stub in memory is readable", |_, state: &State| {
                let rows = state
                    .workers
                    .iter()
                    .flat_map(|worker| [Some(worker.row), worker.retained, worker.reading]);
                rows.flatten().all(|row| state.is_readable(row))
            }),
            Property::always("every stub on disk survives a power cut", |_, state: &State| {
                let is_flushed = |file| state.files[usize::from(file)].is_flushed;
                state.manifest.iter().all(|row| state.is_readable(*row) && row.file.is_none_or(is_flushed))
            }),
            Property::sometimes("the shared file is compacted and deleted", |_, state: &State| {
                state.files[0].stage == Stage::Absent && state.manifest.iter().any(|row| row.file.is_some())
            }),
        ]
    }
}
