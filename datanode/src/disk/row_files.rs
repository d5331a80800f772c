//! The row files of disk tables: writing them, deciding when they can be deleted, and watching the free space. See
//! `docs/internals/disk-table-storage.md`.
//!
//! Workers decide what goes into a file, and read it without this machine. The files belong to the node nevertheless, because
//! after a restart with another number of workers, several of them have rows in one file.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use twofold_proto::{
    ids::WorkerId,
    time::{Duration, Time},
};

use super::{Answer, Disk, Effect, Fault, FromDisk, Lane, Request, Stage, number_of};

const ROW_FILE: &str = "rows-";
/// Free space is measured this often, and after every segment's worth of rows.
const MEASURE_EVERY: Duration = Duration::from_millis(500);
/// After this long without a write to a row file, a checkpoint spares a restart the replay of those rows.
const QUIET: Duration = Duration::from_secs(2);
/// Obsolete files hasten the checkpoints once they are one part in this many of all row files.
const OBSOLETE_SHARE: u64 = 16;
/// A hastened checkpoint may write this many bytes for each one that it frees, after waiting as many seconds.
const CHECKPOINT_COST_MAX: u64 = 16;
/// Redo segments whose size is added to the reserved space.
const SLACK_SEGMENTS: u64 = 4;

/// The name of a row file in the node's directory.
pub fn row_file_name(number: u32) -> String {
    format!("{ROW_FILE}{number:010}")
}

/// The number of the row file with this name.
pub fn row_file_number(name: &str) -> Option<u32> {
    number_of(name, ROW_FILE)?.try_into().ok()
}

/// A worker's read of a row file. Reads may complete in any order, and none may delay the worker's thread.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RowRead {
    /// Identifies the result.
    pub id: u64,
    /// See [`row_file_name`]. The file is not deleted before the worker has the result.
    pub file: u32,
    /// Not aligned.
    pub offset: u32,
    /// Not aligned.
    pub length: u32,
}

/// The ID of a [`RowRead`], and exactly its bytes or the reason why they cannot be read.
pub type RowReadResult = (u64, Result<Vec<u8>, String>);

/// The free disk space of a node, compared with what its redo and checkpoints may need.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub enum Space {
    /// Disk tables can grow.
    #[default]
    Ample,
    /// Their rows can be updated, but not inserted or enlarged.
    Low,
    /// Their rows can only be deleted.
    Exhausted,
}

/// From a worker to the disk.
#[derive(Clone, PartialEq, Debug)]
pub enum ToRowFiles {
    /// Appends a block to a file at this offset; 0 creates the file. Answered in order, with [`FromRowFiles::Written`].
    Write(u32, u32, Vec<u8>),
    /// After loading: the bytes of the worker's rows in each file. Answered with [`FromRowFiles::Shares`].
    Loaded(Vec<(u32, u64)>),
    /// Nothing in the worker's memory refers to these files any more.
    Release(Vec<u32>),
    /// Sent regularly while there are disk tables.
    Status {
        /// Memory in use, which bounds the size of the worker's checkpoint.
        used_bytes: u64,
        /// Whether rows arrive faster than they can be moved to disk.
        is_overflowing: bool,
    },
}

/// From the disk to a worker.
#[derive(Clone, PartialEq, Debug)]
pub enum FromRowFiles {
    /// Before loading: the number of the worker's first new file, and the distance between its numbers.
    Numbers(u32, u32),
    /// The worker's share of each earlier file's size; 0 if the file is missing. A later message names a file that another worker has
    /// released, so that this one's rows keep all of it on disk.
    Shares(Vec<(u32, u64)>),
    /// Whether the oldest block was written.
    Written(bool),
    /// So many bytes of the files that the worker has released are being deleted.
    Deleted(u64),
    /// The free space has changed.
    Space(Space),
    /// Results of reads, which the worker's driver delivers itself.
    Read(Vec<RowReadResult>),
}

#[derive(Debug, Default)]
struct RowFile {
    bytes: u64,
    /// The workers that have or had rows in it, each with its share of the size.
    shares: BTreeMap<WorkerId, u64>,
    /// How many of them have released it.
    releases: usize,
}

/// A file that only checkpoints can refer to.
#[derive(Debug)]
struct Obsolete {
    file: u32,
    since: Time,
    /// It can go once this many checkpoints of this incarnation are valid.
    until: u64,
}

/// What a request in [`Lane::Rows`] is for.
#[derive(Debug)]
enum Pending {
    Create,
    Write(WorkerId, u32),
    Sync,
    Measure,
}

#[derive(Debug, Default)]
pub(super) struct RowFiles {
    files: BTreeMap<u32, RowFile>,
    bytes: u64,
    unflushed: BTreeSet<u32>,
    obsolete: VecDeque<Obsolete>,
    obsolete_bytes: u64,
    lane: VecDeque<Pending>,
    /// Files below this number are from earlier incarnations.
    first_new: u32,
    loaded_workers: u16,
    /// By worker, its latest [`ToRowFiles::Status`].
    status: BTreeMap<WorkerId, (u64, bool)>,
    /// Bytes written since the latest hastened round of checkpoints began, and when the last of them were.
    unsettled_bytes: u64,
    written_at: Time,
    space: Space,
    free_bytes: u64,
    measured_at: Time,
    unmeasured_bytes: usize,
    #[cfg(feature = "mutations")]
    mutation: Option<crate::mutation::Mutation>,
}

impl RowFiles {
    pub fn is_overflowing(&self) -> bool {
        self.status.values().any(|(_, is_overflowing)| *is_overflowing)
    }

    pub fn begin_checkpoint_round(&mut self) {
        self.unsettled_bytes = 0;
    }

    fn used_memory(&self) -> u64 {
        self.status.values().map(|(bytes, _)| bytes).sum()
    }

    fn request(&mut self, pending: Pending, request: Request, effects: &mut Vec<Effect>) {
        self.lane.push_back(pending);
        effects.push(Effect::Io(Lane::Rows, request));
    }
}

fn tell(worker: WorkerId, message: FromRowFiles, effects: &mut Vec<Effect>) {
    effects.push(Effect::Worker(worker, FromDisk::RowFiles(message)));
}

impl Disk {
    /// Injects a deliberate fault.
    #[cfg(feature = "mutations")]
    pub fn set_mutation(&mut self, mutation: Option<crate::mutation::Mutation>) {
        self.row_files.mutation = mutation;
    }

    /// Adopts the files that checkpoints refer to. Returns the names of the others that were `found`.
    pub(super) fn restore_row_files(
        &mut self,
        found: &BTreeMap<u32, u64>,
        referenced: &BTreeSet<u32>,
        effects: &mut Vec<Effect>,
    ) -> Vec<String> {
        let rows = &mut self.row_files;
        for &file in referenced {
            let bytes = found.get(&file).copied().unwrap_or(0);
            rows.files.insert(file, RowFile { bytes, ..RowFile::default() });
            rows.bytes += bytes;
        }
        rows.first_new = found.keys().chain(referenced).max().map_or(0, |last| last.saturating_add(1));
        for worker in 0..self.settings.workers {
            let first = rows.first_new.saturating_add(worker.into());
            tell(WorkerId(worker), FromRowFiles::Numbers(first, self.settings.workers.into()), effects);
        }
        found.keys().filter(|file| !referenced.contains(file)).map(|&file| row_file_name(file)).collect()
    }

    pub(super) fn on_row_files(
        &mut self,
        now: Time,
        worker: WorkerId,
        message: ToRowFiles,
        effects: &mut Vec<Effect>,
    ) {
        let rows = &mut self.row_files;
        match message {
            ToRowFiles::Write(number, offset, block) => {
                let file = rows.files.entry(number).or_default();
                file.bytes += block.len() as u64;
                file.shares.insert(worker, file.bytes);
                rows.bytes += block.len() as u64;
                rows.unsettled_bytes += block.len() as u64;
                rows.unmeasured_bytes += block.len();
                rows.written_at = now;
                if offset == 0 {
                    rows.request(Pending::Create, Request::Create(row_file_name(number), 0), effects);
                }
                let request = Request::Write(row_file_name(number), offset as usize, block);
                rows.request(Pending::Write(worker, number), request, effects);
            }
            ToRowFiles::Loaded(live) => {
                for (number, bytes) in live.into_iter().filter(|(number, _)| *number < rows.first_new) {
                    rows.files.entry(number).or_default().shares.insert(worker, bytes);
                }
                rows.loaded_workers += 1;
                if rows.loaded_workers == self.settings.workers {
                    self.divide_row_files(now, effects);
                }
                return;
            }
            ToRowFiles::Release(numbers) => {
                for number in numbers {
                    let file = self.row_files.files.get_mut(&number).expect("the worker had rows in it");
                    file.releases += 1;
                    for (&other, &share) in
                        file.shares.iter().filter(|(other, _)| file.releases == 1 && **other != worker)
                    {
                        tell(other, FromRowFiles::Shares(vec![(number, share)]), effects);
                    }
                    self.retire_if_unused(number, now);
                }
            }
            ToRowFiles::Status { used_bytes, is_overflowing } => {
                rows.status.insert(worker, (used_bytes, is_overflowing));
            }
        }
        let rows = &mut self.row_files;
        if now.since(rows.measured_at) >= MEASURE_EVERY
            || rows.unmeasured_bytes >= self.settings.segment_bytes
        {
            (rows.measured_at, rows.unmeasured_bytes) = (now, 0);
            rows.request(Pending::Measure, Request::FreeSpace, effects);
        }
        if self.wants_checkpoints(now) {
            self.checkpoints.hasten(self.settings.workers);
        }
    }

    /// Attributes the dead space of earlier files to the workers, in proportion to their rows there.
    fn divide_row_files(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let (mut shares, mut numbers) = (BTreeMap::<WorkerId, Vec<_>>::new(), Vec::new());
        for (&number, file) in self.row_files.files.range_mut(..self.row_files.first_new) {
            let live: u64 = file.shares.values().sum();
            for (&worker, share) in &mut file.shares {
                *share = share.saturating_mul(file.bytes) / live.max(1);
                shares.entry(worker).or_default().push((number, *share));
            }
            numbers.push(number);
        }
        numbers.into_iter().for_each(|number| self.retire_if_unused(number, now));
        shares.into_iter().for_each(|(worker, shares)| tell(worker, FromRowFiles::Shares(shares), effects));
    }

    fn retire_if_unused(&mut self, file: u32, since: Time) {
        let rows = &mut self.row_files;
        let RowFile { bytes, shares, releases } = &rows.files[&file];
        if *releases == shares.len() {
            // Workers take turns, so by then every valid checkpoint has begun after this moment.
            let until = self.checkpoints.begun + u64::from(self.settings.workers);
            #[cfg(feature = "mutations")]
            let until =
                until - u64::from(rows.mutation == Some(crate::mutation::Mutation::DeleteRowFilesEarly));
            rows.obsolete.push_back(Obsolete { file, since, until });
            rows.obsolete_bytes += bytes;
        }
    }

    /// Whether a round of checkpoints is worth its cost now, whatever the size of redo.
    fn wants_checkpoints(&self, now: Time) -> bool {
        let rows = &self.row_files;
        let cost = rows.used_memory();
        let frees_space = rows.obsolete.front().is_some_and(|oldest| {
            let patience = (1 + now.since(oldest.since).as_secs()).min(CHECKPOINT_COST_MAX);
            rows.space != Space::Ample
                || rows.obsolete_bytes * OBSOLETE_SHARE >= rows.bytes
                    && rows.obsolete_bytes * patience >= cost
        });
        let shortens_restart = rows.unsettled_bytes > cost / 2 && now.since(rows.written_at) >= QUIET;
        (frees_space || shortens_restart) && rows.free_bytes > cost
    }

    /// Flushes the rows that a finished checkpoint can refer to. Returns how many flushes it must wait for.
    pub(super) fn flush_row_files(&mut self, effects: &mut Vec<Effect>) -> usize {
        #[cfg(feature = "mutations")]
        if self.row_files.mutation == Some(crate::mutation::Mutation::SkipRowFileFlush) {
            return 0;
        }
        let files = std::mem::take(&mut self.row_files.unflushed);
        for &file in &files {
            self.row_files.request(Pending::Sync, Request::Sync(row_file_name(file)), effects);
        }
        files.len()
    }

    /// Lets the files go that no valid checkpoint refers to, once the manifest is on disk.
    pub(super) fn drop_obsolete_row_files(&mut self, effects: &mut Vec<Effect>) {
        let (rows, mut deleted) = (&mut self.row_files, BTreeMap::<WorkerId, u64>::new());
        while let Some(obsolete) =
            rows.obsolete.pop_front_if(|oldest| oldest.until <= self.checkpoints.validated)
        {
            let file = rows.files.remove(&obsolete.file).expect("obsolete files are known");
            rows.bytes -= file.bytes;
            rows.obsolete_bytes -= file.bytes;
            file.shares.into_iter().for_each(|(worker, bytes)| *deleted.entry(worker).or_default() += bytes);
            self.unneeded.push(row_file_name(obsolete.file));
        }
        deleted.into_iter().for_each(|(worker, bytes)| tell(worker, FromRowFiles::Deleted(bytes), effects));
    }

    pub(super) fn on_row_io(&mut self, now: Time, result: Result<Answer, Fault>, effects: &mut Vec<Effect>) {
        match (self.row_files.lane.pop_front().expect("answers come to requests alone"), result) {
            _ if matches!(self.stage, Stage::Failed) => return,
            (Pending::Create, Ok(_)) => {}
            (Pending::Write(worker, file), Ok(_)) => {
                self.row_files.unflushed.insert(file);
                tell(worker, FromRowFiles::Written(true), effects);
            }
            (Pending::Sync, Ok(_)) => self.on_part_written(),
            (Pending::Measure, Ok(Answer::FreeSpace(bytes))) => self.on_free_space(bytes, effects),
            (Pending::Measure, Ok(answer)) => panic!("{answer:?} for the free space"),
            (Pending::Create, Err(fault)) if fault.full => self.on_free_space(0, effects),
            // The rows are still in memory. The file may be missing because there was no room to create it.
            (Pending::Write(worker, _), Err(fault))
                if fault.full || self.row_files.space == Space::Exhausted =>
            {
                self.on_free_space(0, effects);
                tell(worker, FromRowFiles::Written(false), effects);
            }
            (_, Err(fault)) => return self.fail(fault.text, effects),
        }
        self.go_on(now, effects);
    }

    /// A node that cannot write redo or a checkpoint has to leave, so row files must stop growing well before that.
    fn on_free_space(&mut self, free_bytes: u64, effects: &mut Vec<Effect>) {
        let segment = self.settings.segment_bytes as u64;
        let redo = (self.settings.redo_bytes + self.retention())
            .saturating_sub(self.log.segments.len() as u64 * segment);
        let parts: u64 =
            self.manifest.checkpoints.iter().map(|valid| valid.parts.clone().skip(1).count() as u64).sum();
        let memory = self.row_files.used_memory();
        // A full checkpoint can follow incremental ones, which take up to half as much again.
        let checkpoints = memory + (memory + memory / 2).saturating_sub(parts * segment);
        // Each margin leaves room for one compaction.
        let margin = memory / 2 + SLACK_SEGMENTS * segment;
        let space = match free_bytes.saturating_sub(redo + checkpoints) / margin {
            0 => Space::Exhausted,
            1 => Space::Low,
            _ => Space::Ample,
        };
        self.row_files.free_bytes = free_bytes;
        if std::mem::replace(&mut self.row_files.space, space) != space {
            (0..self.settings.workers)
                .for_each(|worker| tell(WorkerId(worker), FromRowFiles::Space(space), effects));
        }
    }
}
