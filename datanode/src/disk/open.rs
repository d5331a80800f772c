//! Opening: what stands on disk, and how far it is whole.

use std::collections::{BTreeMap, BTreeSet};

use twofold_proto::{
    catalog::Definitions,
    format::ClusterVersion,
    ids::{Epoch, Incarnation, WorkerId},
    time::ClusterTime,
};
use twofold_storage::disk::{
    catalog_log::Base,
    frame::{FrameHeader, Frames, NoFrame},
    manifest::{Manifest, ManifestError},
    redo::{Position, Record, records},
};

use super::{
    Answer, Disk, Effect, Found, INITIAL, Lane, MANIFEST, PART, Purpose, Request, SEGMENT, Stage, Word,
    catalog::CATALOG_LOG, number_of, part_name, row_file_number, segment_name,
};

/// What a life's workers have written.
#[derive(Debug, Default)]
struct Life {
    workers: u16,
    /// The last complete epoch that each has written.
    complete: BTreeMap<WorkerId, Epoch>,
    /// The last epoch that all have closed.
    closed: Epoch,
}

/// Redo as one chain of frames, each of which says where the one before ends.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Chain {
    /// Where the first segment begins that is needed.
    begin: Position,
    /// Where the last frame ends.
    end: Option<Position>,
    /// What the newest frame knew to be on disk.
    flushed: Position,
}

impl Chain {
    /// Whether a frame that ends there is the next one. If not it is what is left of a flush that was interrupted.
    ///
    /// # Errors
    /// If what is missing before it had been flushed.
    pub(super) fn take(&mut self, header: &FrameHeader, end: Position) -> Result<bool, String> {
        let is_next = self.end.is_none_or(|last| last == header.previous);
        if is_next {
            self.end = Some(end);
        }
        self.flushed = self.flushed.max(header.flushed);
        self.whole()?;
        Ok(is_next)
    }

    /// Whether all that had been flushed is there.
    fn whole(&self) -> Result<(), String> {
        let end = self.end.unwrap_or(self.begin);
        match self.flushed > end {
            true => Err(format!(
                "redo is damaged from {} to {}: the records in this range cannot be read",
                place(end),
                place(self.flushed)
            )),
            false => Ok(()),
        }
    }
}

/// Why a file cannot be used.
enum Unusable {
    /// The node discards its data and copies it from a buddy.
    Damaged(String),
    /// The checksum is right, so another release wrote it. The node exits and leaves its files alone.
    Unreadable(String),
}

impl Unusable {
    fn frame_format(file: &str, format: u16) -> Unusable {
        Unusable::Unreadable(format!(
            "{file}: frame format {format} is not supported by this release; run the release that wrote it"
        ))
    }
}

/// What is known so far.
#[derive(Debug, Default)]
pub(super) struct Open {
    begun: bool,
    /// All files that are ours, until the next life needs none of them.
    files: Vec<String>,
    /// The sizes of the row files, and those that checkpoints refer to.
    pub(super) row_files: BTreeMap<u32, u64>,
    pub(super) referenced: BTreeSet<u32>,
    manifest: Option<Manifest>,
    /// Set while the manifest's catalog log is yet to be read.
    catalog_log: Option<Base>,
    /// The manifest's version.
    pub(super) version: ClusterVersion,
    /// Segments yet to be looked through, the last one first; and parts of checkpoints.
    left: Vec<u64>,
    parts: Vec<u64>,
    /// Segments yet to be flushed: a process that was killed may have written what is read here and not flushed it.
    unflushed: Vec<u64>,
    /// All that were there.
    pub(super) segments: Vec<u64>,
    /// The first of lives that came to nothing. It alone says where redo had ended before them.
    pub(super) vain: Option<u64>,
    lives: BTreeMap<Incarnation, Life>,
    chain: Chain,
    /// The newest cluster time that is noted.
    time: ClusterTime,
    /// Where redo is needed from on.
    begin: Position,
    /// Whether nothing of it is to be restored.
    initial: bool,
    /// Why what is here is of no use.
    fault: Option<String>,
}

impl Open {
    pub(super) fn has_begun(&self) -> bool {
        self.begun
    }

    pub(super) fn manifest(&self) -> Option<&Manifest> {
        self.manifest.as_ref()
    }

    /// All that is here, to be removed.
    pub(super) fn files(&self) -> &[String] {
        &self.files
    }

    /// Where redo ends, and the number of a segment that was never there: what a life writes stands behind its branch, and
    /// so behind that of each life before, even where a power cut took all segments that this one had made.
    pub(super) fn end(&self) -> (Position, u64) {
        let branches = self.manifest.iter().flat_map(|manifest| &manifest.branches);
        let made = self.segments.iter().map(|last| last + 1);
        // A restart skips the segments before this one, even if its file is gone.
        let first = self.manifest.iter().map(|manifest| manifest.redo.segment());
        let next = branches.map(|branch| branch.at.segment()).chain(made).chain(first).max();
        (self.chain.end.unwrap_or_default(), next.unwrap_or(0))
    }

    /// A number that no part had.
    pub(super) fn next_part(&self) -> u64 {
        let parts = self.files.iter().filter_map(|name| number_of(name, PART));
        parts.max().map_or(0, |last| last + 1)
    }

    /// The last epoch that all workers of the manifest's life have logged to its end.
    fn logged(&self, manifest: &Manifest) -> Option<Epoch> {
        let life = self.lives.get(&manifest.life)?;
        let epochs = (0..life.workers).map(|worker| life.complete.get(&WorkerId(worker)).copied());
        epochs.collect::<Option<Vec<Epoch>>>()?.into_iter().min()
    }

    /// A checkpoint became valid when redo, behind its beginning, had on disk the end of the newest epoch that is in it.
    fn reaches_checkpoints(&self) -> Result<(), String> {
        let Some(manifest) = &self.manifest else { return Ok(()) };
        let own = manifest.checkpoints.iter().filter(|checkpoint| checkpoint.life == manifest.life);
        let newest = own.map(|checkpoint| checkpoint.newest).max();
        match newest.filter(|newest| self.logged(manifest) < Some(*newest)) {
            Some(newest) => Err(format!(
                "redo is damaged from {} onward: records up to epoch {newest} cannot be read",
                place(self.chain.end.unwrap_or(self.chain.begin))
            )),
            None => Ok(()),
        }
    }

    fn found(&self) -> Option<Found> {
        let manifest = self.manifest.as_ref()?;
        let begun = manifest.branches.last().map(|branch| branch.limit);
        // A life that ended before its first epoch was on disk leaves what it knew of the cluster.
        let complete = self.logged(manifest).max(begun).unwrap_or_default();
        let (view, catalog) = (manifest.view.clone(), manifest.catalog.clone());
        let closed = self.lives.get(&manifest.life).map_or(complete, |life| life.closed.max(complete));
        Some(Found { life: manifest.life, complete, closed, time: self.time, view, catalog })
    }

    fn replay_catalog_log(&mut self, log: &[u8]) -> Result<(), ManifestError> {
        if let (Some(base), Some(manifest)) = (self.catalog_log.take(), &mut self.manifest) {
            let mut catalog = Definitions::from(&manifest.catalog);
            base.replay(log, &mut catalog)?;
            manifest.catalog = catalog.to_catalog();
        }
        Ok(())
    }

    /// The frames of a file.
    fn frames<'a>(&self, number: u64, bytes: &'a [u8]) -> Frames<'a> {
        Frames::new(bytes, self.manifest.as_ref().expect("it is read first").mark(number))
    }

    /// Looks through a part of a checkpoint.
    fn check_part(&mut self, number: u64, bytes: &[u8]) -> Result<(), Unusable> {
        let mut frames = self.frames(number, bytes);
        while let Ok((at, _, payload)) = frames.read_next() {
            if let Some(error) = records(payload).find_map(|record| record.and_then(Record::check).err()) {
                return Err(Unusable::Unreadable(format!("{} at byte {at}: {error}", part_name(number))));
            }
            for record in records(payload) {
                let Ok(Record::Stubs(stubs)) = record else { continue };
                let stubs =
                    stubs.rows().flatten().flat_map(|row| twofold_storage::cold::parse_stub(row.body));
                self.referenced.extend(stubs.map(|(address, _)| address.file));
            }
        }
        if let Err(NoFrame::Format(format)) = frames.read_next() {
            return Err(Unusable::frame_format(&part_name(number), format));
        }
        match frames.offset == bytes.len() {
            true => Ok(()),
            false => {
                Err(Unusable::Damaged(format!("{} is damaged at byte {}", part_name(number), frames.offset)))
            }
        }
    }

    /// Whether a life has begun behind the manifest's and ended before it was whole: what it logged is of no use to anybody.
    fn came_to_nothing(&self, life: Incarnation, segment: u64) -> bool {
        let manifest = self.manifest.as_ref().expect("it is read first");
        let begun = manifest.branches.last().map_or(0, |branch| branch.at.segment());
        life != manifest.life && segment >= begun
    }

    /// Looks through a segment.
    fn scan(&mut self, number: u64, bytes: &[u8]) -> Result<(), Unusable> {
        let mut frames = self.frames(number, bytes);
        let end = loop {
            match frames.read_next() {
                Ok((_, header, _)) if self.came_to_nothing(header.life, number) => {
                    // All segments behind are of such lives, too.
                    self.vain = Some(number);
                    self.left.clear();
                    self.unflushed.retain(|segment| *segment < number);
                    self.chain.flushed = self.chain.flushed.max(header.flushed);
                    return self.chain.whole().map_err(Unusable::Damaged);
                }
                Ok((at, header, payload)) => {
                    let at = Position::new(number, at);
                    if !self
                        .chain
                        .take(&header, Position::new(number, frames.offset))
                        .map_err(Unusable::Damaged)?
                    {
                        continue;
                    }
                    let life = self.lives.entry(header.life).or_default();
                    life.workers = header.workers;
                    for record in records(payload) {
                        let record = record
                            .and_then(Record::check)
                            .map_err(|error| Unusable::Unreadable(format!("{}: {error}", place(at))))?;
                        match record {
                            Record::Complete(epoch) => _ = life.complete.insert(header.worker, epoch),
                            Record::Closed(epoch, time) => {
                                (life.closed, self.time) = (epoch, self.time.max(time))
                            }
                            Record::Time(time) => self.time = self.time.max(time),
                            Record::Images(_)
                            | Record::Rows(_)
                            | Record::Stubs(_)
                            | Record::Catalog(..)
                            | Record::Mirrored(_)
                            | Record::Reset(_) => {}
                        }
                    }
                }
                Err(end) => break end,
            }
        };
        match end {
            NoFrame::Format(format) => Err(Unusable::frame_format(&segment_name(number), format)),
            NoFrame::End | NoFrame::Broken => {
                let flushed = frames.flushed_behind().unwrap_or_default();
                self.chain.flushed = self.chain.flushed.max(flushed);
                self.chain.whole().map_err(Unusable::Damaged)
            }
        }
    }
}

fn place(at: Position) -> String {
    format!("{} at byte {}", segment_name(at.segment()), at.offset())
}

impl Disk {
    /// Begins to look what is there.
    pub(super) fn open(&mut self, effects: &mut Vec<Effect>) {
        if let Stage::Opening(open) = &mut self.stage
            && !open.begun
        {
            open.begun = true;
            self.request(Lane::Background, Purpose::Open, Request::List, effects);
        }
    }

    pub(super) fn on_opened(&mut self, answer: Answer, effects: &mut Vec<Effect>) {
        let Stage::Opening(open) = &mut self.stage else { panic!("{answer:?} in {:?}", self.stage) };
        match answer {
            Answer::Files(files) => {
                let ours = |name: &String| {
                    name == MANIFEST
                        || name == INITIAL
                        || name == CATALOG_LOG
                        || number_of(name, SEGMENT).is_some()
                        || number_of(name, PART).is_some()
                };
                open.row_files =
                    files.iter().filter_map(|(name, bytes)| Some((row_file_number(name)?, *bytes))).collect();
                open.files = files.into_iter().map(|(name, _)| name).filter(ours).collect();
                let mut segments: Vec<u64> =
                    open.files.iter().filter_map(|name| number_of(name, SEGMENT)).collect();
                segments.sort_unstable();
                open.left = segments.iter().rev().copied().collect();
                open.segments = segments;
                open.initial = open.files.iter().any(|name| name == INITIAL);
                if !open.initial && open.files.iter().any(|name| name == MANIFEST) {
                    return self.request(
                        Lane::Background,
                        Purpose::Open,
                        Request::Read(MANIFEST.into()),
                        effects,
                    );
                }
                // Without one nothing here was ever whole.
                open.left.clear();
            }
            Answer::Bytes(bytes) if open.manifest.is_none() => match Manifest::read(&bytes) {
                Ok((manifest, version)) => {
                    open.version = version;
                    open.catalog_log =
                        open.files.iter().any(|name| name == CATALOG_LOG).then(|| Base::of(&bytes));
                    self.on_manifest(manifest);
                }
                Err(error) => self.reject(MANIFEST, error, effects),
            },
            Answer::Bytes(bytes) if open.catalog_log.is_some() => {
                if let Err(error) = open.replay_catalog_log(&bytes) {
                    self.reject(CATALOG_LOG, error, effects);
                }
            }
            Answer::Bytes(bytes) => {
                let looked = match open.left.pop() {
                    Some(number) => open.scan(number, &bytes),
                    None => {
                        let number = open.parts.pop().expect("it was asked for");
                        open.check_part(number, &bytes)
                    }
                };
                match looked {
                    Ok(()) => {}
                    Err(Unusable::Damaged(fault)) => self.unusable(fault),
                    Err(Unusable::Unreadable(reason)) => self.refuse(reason, effects),
                }
            }
            Answer::Done | Answer::FreeSpace(_) => {}
        }
        self.look_on(effects);
    }

    fn on_manifest(&mut self, manifest: Manifest) {
        let Stage::Opening(open) = &mut self.stage else { return };
        let parts = manifest.checkpoints.iter().flat_map(|checkpoint| checkpoint.parts.clone());
        // The ranges may be huge. One more part than there are files is enough to find a missing one.
        open.parts = parts.take(open.files.len() + 1).collect();
        let present: BTreeSet<&String> = open.files.iter().collect();
        let missing = open.parts.iter().map(|part| part_name(*part)).find(|name| !present.contains(name));
        open.left.retain(|segment| *segment >= manifest.redo.segment());
        open.chain.begin = Position::new(manifest.redo.segment(), 0);
        open.unflushed = open.left.clone();
        // The log had reached the place from which on it is needed.
        open.begin = manifest.redo;
        open.manifest = Some(manifest);
        if let Some(name) = missing {
            self.unusable(format!("{name}: the file is missing"));
        }
    }

    fn reject(&mut self, file: &str, error: ManifestError, effects: &mut Vec<Effect>) {
        match error {
            ManifestError::Damaged(error) => self.unusable(format!("{file}: {error}")),
            ManifestError::Unreadable(error) => self.refuse(format!("{file}: {error}"), effects),
        }
    }

    fn refuse(&mut self, reason: String, effects: &mut Vec<Effect>) {
        self.stage = Stage::Failed;
        effects.push(Effect::Node(Word::Unreadable(reason)));
    }

    /// Nothing of what is here can be relied on.
    fn unusable(&mut self, fault: String) {
        let Stage::Opening(open) = &mut self.stage else { return };
        open.left.clear();
        open.parts.clear();
        open.catalog_log = None;
        open.fault = Some(fault);
    }

    /// Reads the next segment, or says what was found.
    fn look_on(&mut self, effects: &mut Vec<Effect>) {
        let Stage::Opening(open) = &mut self.stage else { return };
        let segment = open.left.last().map(|number| segment_name(*number));
        let catalog_log = open.catalog_log.map(|_| CATALOG_LOG.to_owned());
        if let Some(name) =
            catalog_log.or(segment).or_else(|| open.parts.last().map(|number| part_name(*number)))
        {
            return self.request(Lane::Background, Purpose::Open, Request::Read(name), effects);
        }
        if open.fault.is_none()
            && let Some(number) = open.unflushed.pop()
        {
            let request = Request::Sync(segment_name(number));
            return self.request(Lane::Background, Purpose::Open, request, effects);
        }
        let mut open = std::mem::take(open);
        if open.fault.is_none() {
            open.chain.flushed = open.chain.flushed.max(open.begin);
            open.fault = open.chain.whole().and_then(|()| open.reaches_checkpoints()).err();
        }
        if open.version > ClusterVersion::OLDEST {
            effects.push(Effect::Node(Word::Version(open.version)));
        }
        let word = match &open.fault {
            Some(fault) => Word::Damaged(fault.clone()),
            None if open.initial => Word::Initial,
            None => Word::Found(open.found()),
        };
        effects.push(Effect::Node(word));
        self.stage = Stage::Found(open);
    }
}
