//! Checkpoints: one worker after the other writes its rows, in small steps.
//!
//! They keep pace with redo: a turn of each worker, and one more, end before redo has grown by three quarters of what it may take. So
//! whatever the load, redo is cut off in time, and no more is written than that needs.
//!
//! A worker's checkpoints form one sequence of parts, of which each checkpoint makes a prefix obsolete. A full one keeps only its own.

use std::collections::{BTreeMap, VecDeque};

use twofold_proto::ids::{Epoch, WorkerId};
use twofold_storage::disk::{
    frame::{FrameHeader, frame_bytes, put_frame},
    manifest::Checkpoint,
    redo::{Position, parse_continuation},
};

use super::{Disk, Effect, FromDisk, Lane, Purpose, Request, part_name};

/// Bytes that a worker is given to write at a time.
const BUDGET_BYTES: usize = 256 << 10;
/// The most bytes that a worker has been asked for and has not sent. It handles all waiting budgets before its next request.
const OUTSTANDING_BYTES_MAX: u64 = 4 << 20;
/// Bytes of rows that are on their way to the disk, past which a worker gets no more to write.
const WINDOW_BYTES: usize = 64 << 20;
/// A checkpoint that is less far behind its pace does not delay writers.
const LATE_BYTES_MIN: u64 = 32 << 20;

/// A checkpoint that is being written.
#[derive(Debug)]
struct Writing {
    worker: WorkerId,
    /// What the worker logs from here on may not be in it; `None`: it was told to begin and has not.
    begin: Option<Position>,
    first_part: u64,
    /// What goes into the part that is being filled.
    part: Vec<u8>,
    /// What the worker's rows take, and a bit more.
    bytes: u64,
    /// What the worker was given to write, what it has sent, and what it should have been given by now.
    given: u64,
    sent: u64,
    due: u64,
    /// Reflects nothing of a later epoch; known when all rows are there.
    newest: Option<Epoch>,
    /// Parts that are being written, and row files that are being flushed.
    unwritten: usize,
    /// The length of the prefix of its worker's [`Chain`] that it makes obsolete.
    obsolete: u64,
}

/// The rows that a worker has sent for the checkpoints of this incarnation.
#[derive(Debug, Default)]
struct Chain {
    bytes: u64,
    /// The parts that the latest checkpoint needs, each with the value of `bytes` at its end.
    parts: VecDeque<(u64, u64)>,
}

/// The checkpoints.
#[derive(Debug, Default)]
pub(super) struct Checkpoints {
    writing: Option<Writing>,
    /// Whole, but what they reflect is not durable yet. Each with the first part of its worker that it needs.
    waiting: VecDeque<(Checkpoint, u64)>,
    chains: BTreeMap<WorkerId, Chain>,
    /// Whose turn is next.
    next_worker: u16,
    pub(super) next_part: u64,
    /// Bytes of redo that a copy took, until each worker has had its turn.
    pub(super) granted: u64,
    /// Redo written since the last turn went on.
    grown: u64,
    /// By segment, the bytes of rows that moves have brought. They take no more space than their checkpoint will, so they
    /// neither count towards `redo_bytes` nor set the pace.
    moved: BTreeMap<u64, u64>,
    /// Those of them that are not written yet.
    moved_unwritten: u64,
    /// How many of this incarnation have been started, and how many have become valid, in the same order.
    pub(super) begun: u64,
    pub(super) validated: u64,
    /// Checkpoints are not paced until this many have been written.
    hastened_until: u64,
}

impl Checkpoints {
    /// Has every worker write a new checkpoint at full speed, unless such a round is unfinished.
    pub(super) fn hasten(&mut self, workers: u16) {
        if self.validated >= self.hastened_until {
            self.hastened_until = self.begun + u64::from(workers);
        }
    }

    /// Redo has grown.
    pub(super) fn grew(&mut self, bytes: u64) {
        self.grown += bytes.saturating_sub(self.moved_unwritten);
        self.moved_unwritten = self.moved_unwritten.saturating_sub(bytes);
    }

    pub(super) fn moved_in(&mut self, worker: WorkerId, end: Position, bytes: u64) {
        *self.moved.entry(end.segment()).or_default() += bytes;
        self.moved_unwritten += bytes;
        if let Some(writing) = self.writing.as_mut().filter(|writing| writing.worker == worker) {
            // Its checkpoint has become longer than planned.
            writing.due += bytes;
        }
    }

    pub(super) fn moved_bytes(&self) -> u64 {
        self.moved.values().sum()
    }

    /// The checkpoint of this worker, whose turn it is.
    fn writing_of(&mut self, worker: WorkerId) -> &mut Writing {
        let writing = self.writing.as_mut().filter(|writing| writing.worker == worker);
        writing.expect("it was told to begin")
    }
}

impl Disk {
    /// Whether all that this life has to hold is on disk, so that checkpoints of it can be relied on.
    pub(super) fn is_whole(&self) -> bool {
        self.manifest.life == self.settings.life
    }

    pub(super) fn begin_checkpoint(&mut self, worker: WorkerId, bytes: u64) {
        let begin = self.log.end();
        let writing = self.checkpoints.writing_of(worker);
        (writing.begin, writing.bytes) = (Some(begin), bytes);
    }

    /// Rows came; they go into parts, and those to disk.
    pub(super) fn checkpoint_rows(&mut self, worker: WorkerId, records: Vec<u8>, effects: &mut Vec<Effect>) {
        let writing = self.checkpoints.writing_of(worker);
        if let Some(obsolete) = parse_continuation(&records) {
            writing.obsolete = obsolete;
            return;
        }
        let position = writing.begin.expect("it has begun");
        writing.sent += records.len() as u64;
        if writing.part.len() + frame_bytes(records.len()) > self.settings.segment_bytes {
            self.write_part(effects);
        }
        let (life, workers) = (self.settings.life, self.settings.workers);
        let header = FrameHeader {
            file: self.manifest.mark(self.checkpoints.next_part),
            life,
            flushed: position,
            previous: position,
            worker,
            workers,
        };
        let writing = self.checkpoints.writing.as_mut().expect("just seen");
        put_frame(&header, &records, &mut writing.part);
        self.checkpoints.chains.entry(worker).or_default().bytes += records.len() as u64;
    }

    fn write_part(&mut self, effects: &mut Vec<Effect>) {
        let writing = self.checkpoints.writing.as_mut().expect("it is being written");
        let bytes = std::mem::take(&mut writing.part);
        writing.unwritten += 1;
        let chain = self.checkpoints.chains.entry(writing.worker).or_default();
        chain.parts.push_back((self.checkpoints.next_part, chain.bytes));
        let name = part_name(self.checkpoints.next_part);
        self.checkpoints.next_part += 1;
        self.request(Lane::Background, Purpose::Part, Request::Replace(name, bytes), effects);
    }

    pub(super) fn end_checkpoint(&mut self, worker: WorkerId, newest: Epoch, effects: &mut Vec<Effect>) {
        let flushes = self.flush_row_files(effects);
        let writing = self.checkpoints.writing_of(worker);
        writing.newest = Some(newest);
        writing.unwritten += flushes;
        if !writing.part.is_empty() {
            self.write_part(effects);
        }
        self.finish_checkpoint();
    }

    pub(super) fn on_part_written(&mut self) {
        self.checkpoints.writing.as_mut().expect("it is being written").unwritten -= 1;
        self.finish_checkpoint();
    }

    /// Whole and on disk: from now on it waits for what it reflects to be durable.
    fn finish_checkpoint(&mut self) {
        let next = self.checkpoints.next_part;
        let done = |writing: &mut Writing| writing.newest.is_some() && writing.unwritten == 0;
        let Some(writing) = self.checkpoints.writing.take_if(done) else { return };
        let Writing { worker, begin, first_part, newest, obsolete, .. } = writing;
        let parts = &mut self.checkpoints.chains.entry(worker).or_default().parts;
        while parts.pop_front_if(|(_, end)| *end <= obsolete).is_some() {}
        let first_needed = parts.front().map_or(next, |(part, _)| *part);
        let checkpoint = Checkpoint {
            life: self.settings.life,
            worker,
            parts: first_part..next,
            begin: begin.expect("it has begun"),
            newest: newest.expect("it is whole"),
        };
        self.checkpoints.waiting.push_back((checkpoint, first_needed));
    }

    /// Makes checkpoints valid, gives the worker more to do, and begins the next one when it is time.
    pub(super) fn continue_checkpoints(&mut self, effects: &mut Vec<Effect>) {
        while let Some((checkpoint, first_needed)) =
            self.checkpoints.waiting.pop_front_if(|(checkpoint, _)| checkpoint.newest <= self.durable)
        {
            self.make_valid(checkpoint, first_needed);
            self.checkpoints.validated += 1;
            self.drop_obsolete_row_files(effects);
        }
        let is_urgent = self.is_congested()
            || self.is_checkpoint_late()
            || self.checkpoints.begun <= self.checkpoints.hastened_until;
        if let Some(writing) = &mut self.checkpoints.writing {
            // Redo is needed from the beginning of the oldest checkpoint on, which is one more turn ago than there are workers.
            let turns = u64::from(self.settings.workers) + 1;
            let share = self.settings.redo_bytes / 4 * 3 / turns;
            let grown = std::mem::take(&mut self.checkpoints.grown);
            // Something in any case, so that it ends. When writes are refused redo does not grow any more.
            writing.due +=
                (u128::from(grown) * u128::from(writing.bytes) / u128::from(share.max(1))) as u64 + 1;
            let unwritten = writing.part.len() + writing.unwritten * self.settings.segment_bytes;
            if writing.begin.is_some()
                && writing.newest.is_none()
                && (writing.due > writing.given || (is_urgent && writing.sent >= writing.given))
                && writing.given < writing.sent + OUTSTANDING_BYTES_MAX
                && unwritten < WINDOW_BYTES
            {
                writing.given += BUDGET_BYTES as u64;
                effects.push(Effect::Worker(writing.worker, FromDisk::Budget(BUDGET_BYTES)));
            }
        } else if self.is_whole() && self.is_checkpoint_due() {
            if self.checkpoints.begun + u64::from(self.settings.workers) == self.checkpoints.hastened_until {
                self.row_files.begin_checkpoint_round();
            }
            self.checkpoints.begun += 1;
            let worker = WorkerId(self.checkpoints.next_worker);
            self.checkpoints.next_worker = (worker.0 + 1) % self.settings.workers;
            self.checkpoints.writing = Some(Writing {
                worker,
                begin: None,
                first_part: self.checkpoints.next_part,
                part: Vec::new(),
                bytes: 0,
                given: 0,
                sent: 0,
                due: 0,
                newest: None,
                unwritten: 0,
                obsolete: self.checkpoints.chains.get(&worker).map_or(0, |chain| chain.bytes),
            });
            effects.push(Effect::Worker(worker, FromDisk::Checkpoint));
        }
    }

    /// Whether the disk has let the checkpoint fall behind its pace by more than an eighth of its length. If writers wait then, all
    /// turns still end before redo is full.
    pub(super) fn is_checkpoint_late(&self) -> bool {
        self.checkpoints.writing.as_ref().is_some_and(|writing| {
            writing.newest.is_none() && writing.due > writing.given + (writing.bytes / 8).max(LATE_BYTES_MIN)
        })
    }

    /// Redo has grown by its share of what it may take since the worker's turn came last, or disk tables need a checkpoint.
    fn is_checkpoint_due(&self) -> bool {
        let Checkpoints { begun, hastened_until, waiting, .. } = &self.checkpoints;
        if begun < hastened_until {
            return waiting.len() < usize::from(self.settings.workers);
        }
        waiting.is_empty()
            && self.redo_bytes() > self.settings.redo_bytes / 4 + self.checkpoints.moved_bytes()
    }

    /// Adds a checkpoint, and drops its worker's parts before `first_needed`. Those of former lives go when all workers have one.
    fn make_valid(&mut self, checkpoint: Checkpoint, first_needed: u64) {
        let (life, worker, checkpoints) =
            (checkpoint.life, checkpoint.worker, &mut self.manifest.checkpoints);
        checkpoints.push(checkpoint);
        let mut left = checkpoints.len();
        checkpoints.retain_mut(|own| {
            left -= 1;
            if (own.life, own.worker) != (life, worker) {
                return true;
            }
            let first = first_needed.clamp(own.parts.start, own.parts.end);
            self.unneeded.extend((std::mem::replace(&mut own.parts.start, first)..first).map(part_name));
            // The latest one says where redo begins, even if it has no rows.
            !own.parts.is_empty() || left == 0
        });
        let own = checkpoints.iter().filter(|checkpoint| checkpoint.life == life);
        let latest: BTreeMap<WorkerId, Position> =
            own.map(|checkpoint| (checkpoint.worker, checkpoint.begin)).collect();
        if latest.len() == usize::from(self.settings.workers) {
            let former = checkpoints.extract_if(.., |checkpoint| checkpoint.life != life);
            self.unneeded.extend(former.flat_map(|checkpoint| checkpoint.parts).map(part_name));
            let begin = latest.into_values().min().expect("one of each worker");
            self.manifest.redo = begin;
            self.manifest.branches.retain(|branch| branch.at > begin);
            self.checkpoints.granted = 0;
            self.checkpoints.moved.retain(|segment, _| *segment >= begin.segment());
        }
        self.manifest_changed = true;
    }
}
