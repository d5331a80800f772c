//! Loading: checkpoints, then redo, given to all workers as it stands there.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use twofold_proto::ids::{Epoch, WorkerId};
use twofold_storage::disk::{frame::Frames, manifest::Branch, redo::Position};

use super::{
    Answer, Disk, Effect, FromDisk, Horizon, INITIAL, Lane, MANIFEST, PART, Purpose, Request, Stage, Word,
    number_of, open::Chain, part_name, segment_name,
};

/// Records that the workers have yet to take in, past which nothing more is read.
const AHEAD_BYTES: usize = 32 << 20;
/// Those that they are given at a time.
const GIVEN_BYTES: usize = 4 << 20;

/// A file to be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Source {
    Part(u64),
    /// A segment; frames that begin from here on are needed.
    Segment(u64),
}

/// How far loading is.
#[derive(Debug)]
pub(super) struct Load {
    horizon: Arc<Horizon>,
    left: VecDeque<Source>,
    /// Where redo ends: what is behind was not written whole.
    end: Position,
    chain: Chain,
    /// Blocks that were read, and what of them counts; their bytes.
    read: VecDeque<(Arc<[u8]>, Arc<Horizon>)>,
    read_bytes: usize,
    /// Bytes of each block that was given out, and how many workers have not taken it in.
    given: VecDeque<(usize, u16)>,
    given_bytes: usize,
    /// Blocks that each worker has taken in.
    taken: Vec<u64>,
    /// Blocks that all have taken in.
    done: u64,
}

impl Load {
    /// A worker has taken in its next block.
    fn taken(&mut self, worker: WorkerId) {
        let taken = &mut self.taken[usize::from(worker.0)];
        let block = &mut self.given[(*taken - self.done) as usize];
        *taken += 1;
        block.1 -= 1;
        while let Some((bytes, _)) = self.given.pop_front_if(|(_, waiting)| *waiting == 0) {
            self.given_bytes -= bytes;
            self.done += 1;
        }
    }
}

impl Disk {
    /// The node says what is to be loaded.
    pub(super) fn restore(&mut self, horizon: Option<Horizon>, effects: &mut Vec<Effect>) {
        let Stage::Found(open) = &mut self.stage else { panic!("restore {horizon:?} in {:?}", self.stage) };
        let mut open = std::mem::take(open);
        open.referenced.retain(|_| horizon.is_some());
        let orphans = self.restore_row_files(&open.row_files, &open.referenced, effects);
        let (end, segment) = open.end();
        self.checkpoints.next_part = open.next_part();
        let Some(horizon) = horizon else {
            // The manifest first: without it nothing of the rest counts. What says so itself goes last.
            let is_rest = |name: &&String| ![MANIFEST, INITIAL].contains(&name.as_str());
            let rest = open.files().iter().filter(is_rest).cloned().chain(orphans).collect();
            self.clear([vec![MANIFEST.into()], rest, vec![INITIAL.into()]], effects);
            let begin = Position::new(segment, 0);
            self.manifest.redo = begin;
            self.log.begin(begin, segment);
            self.make_segment(effects);
            return self.run(Epoch::default(), effects);
        };
        self.manifest = open.manifest().expect("something was found").clone();
        self.catalog.current = (&std::mem::take(&mut self.manifest.catalog)).into();
        self.version = self.version.max(open.version);
        self.manifest.branches.push(Branch { at: Position::new(segment, 0), limit: horizon.limit });
        let begin = self.manifest.redo.segment();
        let retained = self.retained.restore(std::mem::take(&mut self.manifest.spans), horizon.limit);
        let checkpoints = self.manifest.checkpoints.iter();
        let parts = checkpoints.flat_map(|checkpoint| checkpoint.parts.clone());
        let is_needed =
            |number: &u64| (retained.unwrap_or(begin).min(begin)..=end.segment()).contains(number);
        let (needed, others): (Vec<u64>, Vec<u64>) = open.segments.iter().copied().partition(is_needed);
        let loaded = needed.iter().copied().filter(|segment| *segment >= begin);
        let left = parts.map(Source::Part).chain(loaded.map(Source::Segment)).collect();
        self.log.begin(end, segment);
        self.log.segments = needed.into_iter().collect();
        // Before anything is made: the disk may be full of them.
        let valid: BTreeSet<u64> =
            self.manifest.checkpoints.iter().flat_map(|valid| valid.parts.clone()).collect();
        let is_unneeded = |number: &u64| !valid.contains(number);
        let parts = open.files().iter().filter_map(|name| number_of(name, PART)).filter(is_unneeded);
        let segments = others.into_iter().filter(|segment| open.vain != Some(*segment)).map(segment_name);
        let last = open.vain.map(segment_name).into_iter().collect();
        self.clear([parts.map(part_name).chain(orphans).collect(), segments.collect(), last], effects);
        self.stage = Stage::Loading(Load {
            horizon: Arc::new(horizon),
            left,
            end,
            chain: Chain::default(),
            read: VecDeque::new(),
            read_bytes: 0,
            given: VecDeque::new(),
            given_bytes: 0,
            taken: vec![0; usize::from(self.settings.workers)],
            done: 0,
        });
        self.make_segment(effects);
        self.load_on(effects);
    }

    /// Removes files, these before those, before the manifest names this life.
    fn clear(&mut self, files: [Vec<String>; 3], effects: &mut Vec<Effect>) {
        for files in files.into_iter().filter(|files| !files.is_empty()) {
            self.request(Lane::Background, Purpose::Clear, Request::Remove(files), effects);
        }
    }

    /// Gives the workers what was read, and reads the next file, unless they have enough to do.
    fn load_on(&mut self, effects: &mut Vec<Effect>) {
        let Stage::Loading(load) = &mut self.stage else { return };
        while load.given_bytes < GIVEN_BYTES
            && let Some((block, horizon)) = load.read.pop_front()
        {
            load.read_bytes -= block.len();
            load.given_bytes += block.len();
            load.given.push_back((block.len(), self.settings.workers));
            tell_workers(self.settings.workers, &FromDisk::Load(block, horizon), effects);
        }
        if self.log_lane.contains(&Purpose::Load) || load.read_bytes + load.given_bytes > AHEAD_BYTES {
            return;
        }
        match load.left.front() {
            Some(source) => {
                let name = match source {
                    Source::Part(number) => part_name(*number),
                    Source::Segment(number) => segment_name(*number),
                };
                self.request(Lane::Log, Purpose::Load, Request::Read(name), effects);
            }
            None if load.given.is_empty() => {
                let limit = load.horizon.limit;
                self.run(limit, effects);
            }
            None => {}
        }
    }

    /// A file was read: gives its records to the workers.
    pub(super) fn on_read(&mut self, answer: Answer, effects: &mut Vec<Effect>) {
        let Stage::Loading(load) = &mut self.stage else { panic!("{answer:?} in {:?}", self.stage) };
        let Answer::Bytes(bytes) = answer else { panic!("{answer:?} for a read") };
        let source = load.left.pop_front().expect("it was asked for");
        let (number, is_part) = match source {
            Source::Part(number) => (number, true),
            Source::Segment(number) => (number, false),
        };
        let mut frames = Frames::new(&bytes, self.manifest.mark(number));
        let whole_horizon = load.horizon.clone();
        while is_part || Position::new(number, frames.offset) < load.end {
            let Ok((at, header, payload)) = frames.read_next() else { break };
            let end = Position::new(number, frames.offset);
            match if is_part { Ok(true) } else { load.chain.take(&header, end) } {
                Ok(true) => {
                    if !is_part {
                        self.retained.loaded(&header, payload, Position::new(number, at)..end);
                    }
                    // The frames of a checkpoint name the place from which on it may lack something.
                    let place = if is_part { header.flushed } else { end };
                    let limit = self.manifest.limit(place).filter(|limit| *limit < whole_horizon.limit);
                    let horizon = match limit {
                        Some(limit) => Arc::new(Horizon { limit, view: whole_horizon.view.clone() }),
                        None => whole_horizon.clone(),
                    };
                    load.read_bytes += payload.len();
                    load.read.push_back((payload.into(), horizon));
                }
                Ok(false) => {}
                Err(fault) => return self.fail(fault, effects),
            }
        }
        let whole = if is_part {
            bytes.len() == frames.offset
        } else {
            number < load.end.segment() || frames.offset == load.end.offset()
        };
        if !whole {
            let name = if is_part { part_name(number) } else { segment_name(number) };
            return self.fail(format!("{name} is damaged at byte {}", frames.offset), effects);
        }
        self.load_on(effects);
    }

    pub(super) fn on_loaded(&mut self, worker: WorkerId, effects: &mut Vec<Effect>) {
        let Stage::Loading(load) = &mut self.stage else { panic!("{worker} has loaded in {:?}", self.stage) };
        load.taken(worker);
        self.load_on(effects);
    }

    /// From here on redo is written.
    fn run(&mut self, loaded: Epoch, effects: &mut Vec<Effect>) {
        self.stage = Stage::Running;
        tell_workers(self.settings.workers, &FromDisk::LoadEnd(loaded), effects);
        effects.push(Effect::Node(Word::Restored));
    }
}

fn tell_workers(workers: u16, message: &FromDisk, effects: &mut Vec<Effect>) {
    effects.extend((0..workers).map(|worker| Effect::Worker(WorkerId(worker), message.clone())));
}
