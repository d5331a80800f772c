//! Writing redo: what workers append goes into frames, and frames into segments.

use std::{
    collections::{BTreeSet, VecDeque},
    ops::RangeInclusive,
};

use twofold_proto::{
    format::ClusterVersion,
    ids::{Epoch, WorkerId},
    time::{ClusterTime, Duration, Time},
};
use twofold_storage::disk::{
    frame::{ALIGNMENT, FrameHeader, frame_bytes, put_end_mark, put_frame},
    redo::{Position, put_closed},
};

use super::{Disk, Effect, FromDisk, Lane, Purpose, Request, SEGMENT, number_of, segment_name};

/// Bytes appended that are written without waiting longer. A flush costs the processor as much as some MiB written, so it
/// pays to have few.
const WRITE_BYTES: usize = 4 << 20;
/// Bytes appended and not yet on disk, past which writers wait however fast the disk is.
const QUEUED_BYTES_MAX: usize = 64 << 20;
/// Writers wait while more is queued than the disk writes in this time, within these bounds.
const QUEUED_TIME: Duration = Duration::from_millis(250);
const QUEUED_BYTES: RangeInclusive<usize> = 2 << 20..=32 << 20;
/// Smaller flushes do not show how fast the disk is.
const MEASURED_BYTES_MIN: usize = 1 << 20;
/// Segments that are made ahead.
const SPARE_SEGMENTS: usize = 2;
/// A frame of less than this also takes its worker's next records, if they are as few, because each frame is padded.
const MERGED_BYTES_MAX: usize = 16 << 10;

/// The payload of a frame that is yet to be written.
#[derive(Debug)]
struct Queued {
    worker: WorkerId,
    records: Vec<u8>,
    /// The bytes of them that the worker has appended. The others are the node's records of closed epochs.
    appended: usize,
    /// The last such epoch, or 0.
    closed: Epoch,
}

/// What a prefix of the log contains.
#[derive(Clone, Debug)]
struct Progress {
    /// Bytes of each worker's records.
    appended: Vec<u64>,
    closed: Epoch,
}

/// Redo as it is written.
#[derive(Debug)]
pub(super) struct Log {
    /// Where the next frame goes, if it fits, and that segment has been made.
    next: Position,
    is_open: bool,
    /// Whether what waits has to wait for a new segment.
    stalled: bool,
    /// Where the last frame ends.
    previous: Position,
    /// Up to where all is on disk.
    flushed: Position,
    /// The segments that hold something that is needed, and those that are made.
    pub(super) segments: BTreeSet<u64>,
    /// Segments that are made and empty.
    pub(super) spare: VecDeque<u64>,
    /// The number of the next segment that is made.
    next_segment: u64,
    queue: VecDeque<Queued>,
    queued: usize,
    /// Since when something waits.
    due: Option<Time>,
    urgent: bool,
    /// Where the flush in flight ends.
    flushing: Option<Position>,
    /// When it began, and its size.
    last_flush: (Time, usize),
    /// What the disk has lately written in [`QUEUED_TIME`].
    queue_limit: usize,
    /// What is written or being written, and what is flushed.
    written: Progress,
    told: Progress,
    /// The epoch that each worker has closed.
    closed: Vec<Epoch>,
}

impl Log {
    pub(super) fn new(workers: u16) -> Log {
        let none = Progress { appended: vec![0; workers.into()], closed: Epoch::default() };
        Log {
            next: Position::default(),
            is_open: false,
            stalled: false,
            previous: Position::default(),
            flushed: Position::default(),
            segments: BTreeSet::new(),
            spare: VecDeque::new(),
            next_segment: 0,
            queue: VecDeque::new(),
            queued: 0,
            due: None,
            urgent: false,
            flushing: None,
            last_flush: Default::default(),
            queue_limit: *QUEUED_BYTES.end(),
            written: none.clone(),
            told: none,
            closed: vec![Epoch::default(); workers.into()],
        }
    }

    /// Goes on behind `end`, in new segments.
    pub(super) fn begin(&mut self, end: Position, segment: u64) {
        (self.previous, self.flushed) = (end, end);
        self.next_segment = segment;
        self.next = Position::new(segment, 0);
    }

    /// Where the next frame goes at the earliest.
    pub(super) fn end(&self) -> Position {
        self.next
    }

    /// When what waits is to be flushed.
    pub(super) fn due(&self) -> Option<Time> {
        if self.flushing.is_some() || self.stalled { None } else { self.due }
    }

    /// Whether records arrive faster than they are written.
    pub(super) fn is_slow(&self) -> bool {
        (self.flushing.is_some() || self.stalled) && self.queued > self.queue_limit
    }

    pub(super) fn check(&self, segment_bytes: usize) {
        assert!(self.next.offset() <= segment_bytes, "{:?} in segments of {segment_bytes}", self.next);
        assert!(self.flushed <= self.previous, "{:?} is flushed of {:?}", self.flushed, self.previous);
        assert_eq!(self.queued, self.queue.iter().map(|frame| frame.records.len()).sum::<usize>());
    }

    fn enqueue(&mut self, frame: Queued) {
        self.queued += frame.records.len();
        let can_join = |last: &&mut Queued| {
            (last.worker == frame.worker || frame.appended == 0)
                && last.records.len().max(frame.records.len()) < MERGED_BYTES_MAX
        };
        let Some(last) = self.queue.back_mut().filter(can_join) else { return self.queue.push_back(frame) };
        last.records.extend_from_slice(&frame.records);
        (last.appended, last.closed) = (last.appended + frame.appended, last.closed.max(frame.closed));
    }

    fn closed_by_all(&self) -> Epoch {
        self.closed.iter().copied().min().unwrap_or_default()
    }
}

impl Disk {
    pub(super) fn append(&mut self, now: Time, worker: WorkerId, records: Vec<u8>, urgent: bool) {
        let fits = frame_bytes(records.len()) + ALIGNMENT <= self.settings.segment_bytes;
        assert!(fits, "{} bytes of records in segments of {}", records.len(), self.settings.segment_bytes);
        let log = &mut self.log;
        log.urgent |= urgent;
        if !records.is_empty() {
            log.enqueue(Queued { worker, appended: records.len(), records, closed: Epoch::default() });
            log.due.get_or_insert(now + self.settings.flush);
        }
    }

    /// Logs a closed epoch for the whole node once the last worker has closed it, and has that flushed at once.
    pub(super) fn close(
        &mut self,
        now: Time,
        worker: WorkerId,
        records: Vec<u8>,
        (epoch, time): (Epoch, ClusterTime),
    ) {
        self.append(now, worker, records, false);
        // A worker can learn the cluster version first. Its commits then wait for complete epochs.
        if self.version < ClusterVersion::V25 {
            return;
        }
        let (before, log) = (self.log.closed_by_all(), &mut self.log);
        log.closed[usize::from(worker.0)] = epoch;
        let (closed, mut records) = (log.closed_by_all(), Vec::new());
        if closed > before {
            put_closed(closed, time, &mut records);
            log.enqueue(Queued { worker, records, appended: 0, closed });
            log.urgent = true;
        }
    }

    /// Writes and flushes what waits, if it is time and no flush is under way.
    pub(super) fn write_log(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.log.stalled = false;
        let log = &self.log;
        let is_time = log.urgent || log.queued >= WRITE_BYTES || log.due.is_some_and(|due| now >= due);
        if log.queue.is_empty() || log.flushing.is_some() || !is_time {
            return;
        }
        let (mut writes, queued) = (Vec::new(), log.queued);
        while !self.log.queue.is_empty() {
            let Some(file) = self.current_segment() else { break };
            let (offset, bytes) = self.fill(file);
            writes.push(Request::WriteThrough(segment_name(file), offset, bytes));
        }
        let Some(last) = writes.pop() else {
            self.log.stalled = true;
            return self.make_segment(effects);
        };
        for write in writes {
            self.request(Lane::Log, Purpose::Flush(false), write, effects);
        }
        self.request(Lane::Log, Purpose::Flush(true), last, effects);
        let log = &mut self.log;
        log.flushing = Some(log.previous);
        log.last_flush = (now, queued - log.queued);
        log.urgent &= !log.queue.is_empty();
        log.due = if log.queue.is_empty() { None } else { Some(now) };
        self.make_segment(effects);
    }

    /// The segment that the first of the queue goes to; `None`: it has yet to be made.
    fn current_segment(&mut self) -> Option<u64> {
        let log = &mut self.log;
        let Queued { records, .. } = log.queue.front().expect("something waits");
        let has_room =
            log.next.offset() + frame_bytes(records.len()) + ALIGNMENT <= self.settings.segment_bytes;
        if log.is_open && has_room {
            return Some(log.next.segment());
        }
        let segment = log.spare.pop_front()?;
        (log.next, log.is_open) = (Position::new(segment, 0), true);
        Some(segment)
    }

    /// Frames of what waits, as many as fit into the segment, and where they go.
    fn fill(&mut self, file: u64) -> (usize, Vec<u8>) {
        let (log, settings, mark) = (&mut self.log, &self.settings, self.manifest.mark(file));
        let start = log.next.offset();
        let waiting: usize = log.queue.iter().map(|frame| frame_bytes(frame.records.len())).sum();
        let mut bytes = Vec::with_capacity(waiting.min(settings.segment_bytes - start) + ALIGNMENT);
        while let Some(Queued { records, .. }) = log.queue.front()
            && start + bytes.len() + frame_bytes(records.len()) + ALIGNMENT <= settings.segment_bytes
        {
            let Queued { worker, records, appended, closed } = log.queue.pop_front().expect("just seen");
            let header = FrameHeader {
                file: mark,
                life: settings.life,
                flushed: log.flushed,
                previous: log.previous,
                worker,
                workers: settings.workers,
            };
            let at = Position::new(file, start + bytes.len());
            put_frame(&header, &records, &mut bytes);
            log.previous = Position::new(file, start + bytes.len());
            self.retained.current.add(&header, &records, at..log.previous);
            log.queued -= records.len();
            log.written.appended[usize::from(worker.0)] += appended as u64;
            log.written.closed = log.written.closed.max(closed);
            self.checkpoints.grew(records.len() as u64);
        }
        log.next = Position::new(file, start + bytes.len());
        put_end_mark(&mut bytes);
        (start, bytes)
    }

    pub(super) fn on_flushed(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let log = &mut self.log;
        if let (began, bytes @ MEASURED_BYTES_MIN..) = log.last_flush {
            let limit = bytes as u128 * QUEUED_TIME.as_micros() / now.since(began).as_micros().max(1);
            log.queue_limit =
                limit.clamp(*QUEUED_BYTES.start() as u128, *QUEUED_BYTES.end() as u128) as usize;
        }
        log.flushed = log.flushing.take().expect("a flush is in flight");
        let lacks_spare = log.spare.is_empty();
        let (Log { written, told, .. }, workers) = (log, (0..).map(WorkerId));
        for (worker, (&flushed, &known)) in workers.zip(written.appended.iter().zip(&told.appended)) {
            if flushed > known {
                effects.push(Effect::Worker(worker, FromDisk::Flushed { bytes: flushed, lacks_spare }));
            }
            if written.closed > told.closed {
                effects.push(Effect::Worker(worker, FromDisk::Closed(written.closed)));
            }
        }
        told.appended.clone_from(&written.appended);
        told.closed = written.closed;
    }

    /// Has some segments ahead.
    pub(super) fn make_segment(&mut self, effects: &mut Vec<Effect>) {
        let under_way = |purpose: &&super::Purpose| matches!(purpose, Purpose::Segment(_));
        let ahead = self.log.spare.len() + self.background.iter().filter(under_way).count();
        for _ in ahead..SPARE_SEGMENTS {
            let bytes = self.settings.segment_bytes;
            self.add_segment(|name| Request::Create(name, bytes), effects);
        }
    }

    fn add_segment(&mut self, request: impl FnOnce(String) -> Request, effects: &mut Vec<Effect>) {
        let number = self.log.next_segment;
        self.log.next_segment += 1;
        self.log.segments.insert(number);
        self.request(Lane::Background, Purpose::Segment(number), request(segment_name(number)), effects);
    }

    /// A file that the manifest does without, now that it is on disk. A segment becomes the next one, as long as redo may take its
    /// room: to fill a new one with zeros is as much to write as what goes into it.
    pub(super) fn do_without(&mut self, file: String, effects: &mut Vec<Effect>) {
        let has_room = self.log.segments.len() as u64 * (self.settings.segment_bytes as u64)
            < self.settings.redo_bytes + self.retention();
        if number_of(&file, SEGMENT).is_some() && has_room {
            self.add_segment(|name| Request::Rename(file, name), effects);
        } else {
            self.request(Lane::Background, Purpose::Remove, Request::Remove(vec![file]), effects);
        }
    }

    /// Bytes of redo that a restart would need now.
    pub(super) fn redo_bytes(&self) -> u64 {
        let (first, next) = (self.manifest.redo.segment(), self.log.next);
        let before = self.log.segments.range(first..).take_while(|number| **number < next.segment());
        before.count() as u64 * self.settings.segment_bytes as u64 + next.offset() as u64
    }

    /// A node that is not whole has nobody's writes to refuse: what it copies takes as much redo as it takes.
    pub(super) fn is_congested(&self) -> bool {
        let redo_bytes_max =
            self.settings.redo_bytes / 10 * 9 + self.checkpoints.granted + self.checkpoints.moved_bytes();
        self.log.queued > QUEUED_BYTES_MAX || (self.is_whole() && self.redo_bytes() > redo_bytes_max)
    }

    /// Segments that the manifest makes superfluous: their files' names.
    pub(super) fn take_unneeded(&mut self) -> Vec<String> {
        let first = self.trim_retained();
        let unneeded: Vec<u64> = self.log.segments.range(..first).copied().collect();
        self.log.segments.retain(|number| !unneeded.contains(number));
        unneeded.into_iter().map(segment_name).collect()
    }
}
