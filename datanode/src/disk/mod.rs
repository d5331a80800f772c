//! The data node's disk: one redo log for all workers, their checkpoints, and the loading of both.
//!
//! A machine like the others: what is to be read and written are effects, and what came of it are inputs. There are four
//! [lanes](Lane); in each, requests are carried out one after the other, in order. Redo has its own, so nothing else holds up a flush.
//!
//! A life of the machine:
//!
//! 1. `open` reads the manifest and looks through redo: where it ends, up to which complete epoch its workers had
//!    written it, and whether it is whole. The node is told ([`Word::Found`]).
//! 2. The node says what of it to load ([`ToDisk::Restore`]): all up to some epoch, or nothing. `load` gives records to all workers, each of which
//!    takes those of its partitions, so that their number may be another than before.
//! 3. From then on `log` writes what workers append, and flushes it, one flush for all; `checkpoint` takes one worker
//!    after the other through its rows.
//!
//! Files are never longer than [`Settings::segment_bytes`], so each is read as a whole.

mod catalog;
mod checkpoint;
mod load;
mod log;
mod open;
mod row_files;
#[cfg(any(test, feature = "mutations"))]
pub mod simulated;
mod stream;

use std::{collections::VecDeque, sync::Arc};

use twofold_proto::{
    catalog::Definitions,
    config::ClusterConfig,
    figure::Figure,
    format::ClusterVersion,
    ids::{Epoch, Incarnation, NodeId, ViewNumber, WorkerId},
    link::links::LinkId,
    machine::Machine,
    message::{Catalog, StreamResult},
    time::{ClusterTime, Duration, Time},
    view::{MemberState, View},
};
use twofold_storage::disk::{manifest::Manifest, redo::Position};

use self::{
    catalog::StoredCatalog, checkpoint::Checkpoints, load::Load, log::Log, open::Open, stream::Retained,
};
pub use catalog::CATALOG_LOG;
pub use row_files::{
    FromRowFiles, RowRead, RowReadResult, Space, ToRowFiles, row_file_name, row_file_number,
};
pub use stream::RelayedRead;

/// The file that says what is valid in a directory, and whose it is.
pub const MANIFEST: &str = "manifest";
/// A file by which people say that nothing of what stands here is to be restored. It goes with the rest.
pub const INITIAL: &str = "initial";

/// Whose a manifest is: the cluster's name, and the node. `None` if it is damaged.
pub fn owner(manifest: &[u8]) -> Option<(String, NodeId)> {
    let manifest = Manifest::decode(manifest).ok()?;
    Some((manifest.cluster, manifest.node))
}

/// How the names of segments and of a checkpoint's parts begin.
const SEGMENT: &str = "redo-";
const PART: &str = "part-";

fn segment_name(number: u64) -> String {
    format!("{SEGMENT}{number:010}")
}

fn part_name(number: u64) -> String {
    format!("{PART}{number:010}")
}

/// Whether recovery reads parts of this file that may never have been flushed. It uses other files only after a successful flush.
pub fn is_written_in_place(name: &str) -> bool {
    name == CATALOG_LOG || number_of(name, SEGMENT).is_some()
}

/// The number in a file's name, if it is of this kind.
fn number_of(name: &str, prefix: &str) -> Option<u64> {
    name.strip_prefix(prefix)?.parse().ok()
}

/// In which order requests are carried out: those of one lane one after the other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Lane {
    /// Redo, and the manifest: commits may wait for either.
    Log,
    /// All else.
    Background,
    /// The reads of change streams.
    Stream,
    /// The writes of disk tables.
    Rows,
}

/// Something to do with the files of the node's directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Name and length of all files: [`Answer::Files`].
    List,
    /// All of a file: [`Answer::Bytes`].
    Read(String),
    /// Makes a file of so many zeros, in place of any of that name, and flushes it and its directory.
    Create(String, usize),
    /// Writes bytes from an offset on.
    Write(String, usize, Vec<u8>),
    /// Flushes what was written to a file (fdatasync(2)).
    Sync(String),
    /// A [`Request::Write`] and a [`Request::Sync`] in one, for redo. The file can stay open for the next one.
    WriteThrough(String, usize, Vec<u8>),
    /// Makes these bytes the file, all or nothing, and flushes that.
    Replace(String, Vec<u8>),
    /// Gives a file another name, and flushes that.
    Rename(String, String),
    /// Removes files, one after the other, and flushes that. They may be missing.
    Remove(Vec<String>),
    /// From an offset of a file, so many bytes: [`Answer::Bytes`].
    ReadAt(String, usize, usize),
    /// The bytes that can still be written: [`Answer::FreeSpace`]. Only requested while there are disk tables.
    FreeSpace,
}

/// What a request brought.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// It is done.
    Done,
    /// The files.
    Files(Vec<(String, u64)>),
    /// What stands in the file.
    Bytes(Vec<u8>),
    /// In bytes.
    FreeSpace(u64),
}

/// A request that failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fault {
    /// Whether there was no room on the disk.
    pub full: bool,
    /// What failed, at which file, and why.
    pub text: String,
}

/// Which records may be restored.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Horizon {
    /// None of a later epoch.
    pub limit: Epoch,
    /// The view under which they are. What it says that system restarts went back behind never was.
    pub view: Arc<View>,
}

impl Horizon {
    /// The same with one epoch more: a deliberate fault.
    #[cfg(feature = "mutations")]
    pub fn past(&self) -> Horizon {
        let mut view = (*self.view).clone();
        if let Some(cut) = view.cuts.last_mut() {
            cut.epoch = cut.epoch.next();
        }
        Horizon { limit: self.limit.next(), view: Arc::new(view) }
    }

    /// Whether what was committed in this epoch stays.
    pub(crate) fn keeps(&self, epoch: Epoch) -> bool {
        epoch <= self.limit && self.view.keeps(epoch)
    }
}

/// From the node and its workers to the disk.
#[derive(Clone, PartialEq, Debug)]
pub enum ToDisk {
    /// The node, once it was told what was found: what of it is to be loaded. `None`: all of it goes.
    Restore(Option<Horizon>),
    /// The node has adopted these, and what stands on disk is this life's: all that it has to hold was loaded or copied, and is
    /// flushed. To be answered with [`Word::Remembered`].
    Remember {
        /// The view.
        view: Arc<View>,
        /// The catalog.
        catalog: Arc<Catalog>,
    },
    /// The node: go by the settings of this config.
    Config(Arc<ClusterConfig>),
    /// The node: epochs up to this one are on the disks of all nodes that count.
    Durable(Epoch),
    /// A worker: records for redo.
    Append {
        /// Which worker.
        worker: WorkerId,
        /// Its records.
        records: Vec<u8>,
        /// Whether somebody waits for them to be flushed.
        urgent: bool,
    },
    /// A worker has closed epochs. To be answered with [`FromDisk::Closed`] once all workers have, and that is flushed.
    Close {
        /// Which worker.
        worker: WorkerId,
        /// Its last records of those epochs, which may be none.
        records: Vec<u8>,
        /// The newest of the epochs.
        epoch: Epoch,
        /// Its cluster time.
        time: ClusterTime,
    },
    /// A worker has taken in [`FromDisk::Load`].
    Loaded(WorkerId),
    /// A worker begins its checkpoint; it has appended all that it has logged. Its rows take about so many bytes.
    Begin(WorkerId, u64),
    /// Rows of its checkpoint, as records.
    Rows(WorkerId, Vec<u8>),
    /// The checkpoint is whole, and reflects nothing of a later epoch.
    End(WorkerId, Epoch),
    /// The node has learned a higher cluster version: write its formats from now on.
    Upgrade(ClusterVersion),
    /// The node is `up`, and has logged every commit after this epoch. Earlier ones may have reached it as a copy.
    LogsAfter(Epoch),
    /// A worker relays a request of a change stream. It is answered with [`FromDisk::Log`].
    ReadLog(Box<RelayedRead>),
    /// So many bytes of a worker's next records are the rows of partitions that move to this node.
    Moved(WorkerId, u64),
    /// A worker, about the files of disk tables.
    RowFiles(WorkerId, ToRowFiles),
}

/// From the disk to a worker.
#[derive(Clone, PartialEq, Debug)]
pub enum FromDisk {
    /// Records to take in, those of its partitions that the horizon keeps. To be answered with [`ToDisk::Loaded`].
    Load(Arc<[u8]>, Arc<Horizon>),
    /// That was all: what was committed up to this epoch, and nothing later.
    LoadEnd(Epoch),
    /// Some of its records have been flushed.
    Flushed {
        /// How many bytes are on disk, of all that it has appended.
        bytes: u64,
        /// Whether the log is in its last segment, and stalls unless the next one is created before that is full.
        lacks_spare: bool,
    },
    /// The disk has all commits of the node's group up to this epoch, and a system restart can use them.
    Closed(Epoch),
    /// It is to begin a checkpoint.
    Checkpoint,
    /// It may send so many bytes more of its checkpoint's rows.
    Budget(usize),
    /// The answer for a client, to the request with this number.
    Log(LinkId, u32, Box<StreamResult>),
    /// About the files of disk tables.
    RowFiles(FromRowFiles),
}

/// What was found on disk.
#[derive(Clone, PartialEq, Debug)]
pub struct Found {
    /// The life that wrote it last.
    pub life: Incarnation,
    /// The last epoch of which all stands there.
    pub complete: Epoch,
    /// The last epoch that a system restart can restore, which is at least that. It may not be complete in the cluster.
    pub closed: Epoch,
    /// Cluster time when it wrote last, about.
    pub time: ClusterTime,
    /// The newest view that it had adopted.
    pub view: View,
    /// The newest catalog.
    pub catalog: Catalog,
}

/// From the disk to the node.
#[derive(Clone, PartialEq, Debug)]
#[expect(clippy::large_enum_variant, reason = "the large variant occurs once, at startup")]
pub enum Word {
    /// What can be restored; `None`: nothing.
    Found(Option<Found>),
    /// People have said that nothing of what stands on disk is to be restored.
    Initial,
    /// What stands on disk is of no use: where it is damaged, or whose it is. It goes when the node restores nothing.
    Damaged(String),
    /// All is loaded, or removed: redo is written from now on.
    Restored,
    /// The manifest is on disk.
    Remembered {
        /// Whose data it says this is.
        life: Incarnation,
        /// The newest view that it knows.
        view: ViewNumber,
        /// The version of its catalog.
        catalog: u64,
    },
    /// Whether redo takes about as much room as it may, or grows faster than it can be written.
    Congested(bool),
    /// Nothing more can be written.
    Failed(String),
    /// The manifest's version, if it is above the oldest. Precedes [`Word::Found`].
    Version(ClusterVersion),
    /// The files are intact, but this build cannot read them. The disk does nothing more.
    Unreadable(String),
}

/// What happens to a disk.
#[derive(Clone, PartialEq, Debug)]
pub enum Input {
    /// Somebody says something.
    Local(ToDisk),
    /// The oldest request of a lane was carried out.
    Io(Lane, Result<Answer, Fault>),
    /// [`Machine::next_timeout`] has passed.
    Timer,
}

/// What a disk wants done.
#[derive(Clone, PartialEq, Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "only the variant with a catalog is large, and few messages are queued"
)]
pub enum Effect {
    /// A request, behind those of its lane.
    Io(Lane, Request),
    /// Tell a worker.
    Worker(WorkerId, FromDisk),
    /// Tell the node.
    Node(Word),
}

/// What a disk is made from.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The cluster's name.
    pub cluster: String,
    /// The node's id.
    pub node: NodeId,
    /// This life.
    pub life: Incarnation,
    /// Random, and a secret: the key of the directory, if it has none yet.
    pub key: u64,
    /// How many workers run.
    pub workers: u16,
    /// Bytes of a segment of redo, and of a checkpoint's part at most.
    pub segment_bytes: usize,
    /// Bytes that redo takes before writes are refused.
    pub redo_bytes: u64,
    /// How long what is appended waits for its flush at most.
    pub flush: Duration,
}

/// What a request is for; the answers of a lane come in the order of its requests.
#[derive(Clone, PartialEq, Debug)]
enum Purpose {
    Open,
    Load,
    /// A step of a flush; true: the last one.
    Flush(bool),
    Segment(u64),
    Part,
    /// Then this is said, and these files go.
    Manifest(Box<Word>, Vec<String>),
    /// A step of an append to the catalog log, other than the last.
    CatalogLog,
    Remove,
    /// The removal of what must not stand here any more when the manifest names this life.
    Clear,
}

#[derive(Debug)]
enum Stage {
    Opening(Open),
    /// The node has been told, and has yet to say what is to be loaded.
    Found(Open),
    Loading(Load),
    Running,
    /// Something could not be written. Nothing is from then on.
    Failed,
}

/// The machine. Its first step is a timer's.
#[derive(Debug)]
pub struct Disk {
    settings: Settings,
    stage: Stage,
    /// Its catalog is empty, except while it is being encoded.
    manifest: Manifest,
    catalog: StoredCatalog,
    /// The version in which the manifest is written.
    version: ClusterVersion,
    /// Whether the manifest has changed since it was last written.
    manifest_changed: bool,
    /// Files that the manifest, as it is now, does without.
    unneeded: Vec<String>,
    log: Log,
    checkpoints: Checkpoints,
    retained: Retained,
    row_files: row_files::RowFiles,
    durable: Epoch,
    congested: bool,
    log_lane: VecDeque<Purpose>,
    background: VecDeque<Purpose>,
}

impl Disk {
    /// A disk of a process that starts.
    ///
    /// # Panics
    /// Panics if a segment cannot hold the longest frame.
    pub fn new(settings: Settings) -> Disk {
        let manifest = Manifest {
            cluster: settings.cluster.clone(),
            node: settings.node,
            key: settings.key,
            checkpoints: Vec::new(),
            redo: Position::default(),
            branches: Vec::new(),
            // Nobody's: what is here is not whole.
            life: Incarnation::default(),
            view: View::default(),
            catalog: Catalog::default(),
            spans: Vec::new(),
        };
        Disk {
            stage: Stage::Opening(Open::default()),
            manifest,
            catalog: StoredCatalog::default(),
            version: ClusterVersion::default(),
            manifest_changed: false,
            unneeded: Vec::new(),
            log: Log::new(settings.workers),
            checkpoints: Checkpoints::default(),
            retained: Retained::new(settings.life),
            row_files: Default::default(),
            durable: Epoch::default(),
            congested: false,
            log_lane: VecDeque::new(),
            background: VecDeque::new(),
            settings,
        }
    }

    fn request(&mut self, lane: Lane, purpose: Purpose, request: Request, effects: &mut Vec<Effect>) {
        match lane {
            Lane::Log => self.log_lane.push_back(purpose),
            Lane::Background => self.background.push_back(purpose),
            Lane::Stream | Lane::Rows => unreachable!("{lane:?} tracks its own requests"),
        }
        effects.push(Effect::Io(lane, request));
    }

    fn on_io(&mut self, now: Time, lane: Lane, result: Result<Answer, Fault>, effects: &mut Vec<Effect>) {
        let purposes = match lane {
            Lane::Log => &mut self.log_lane,
            Lane::Background => &mut self.background,
            Lane::Stream => return self.on_log_read(result, effects),
            Lane::Rows => return self.on_row_io(now, result, effects),
        };
        let purpose = purposes.pop_front().expect("answers come to requests alone");
        if matches!(self.stage, Stage::Failed) {
            return;
        }
        let answer = match result {
            Ok(answer) => answer,
            Err(fault) => return self.fail(fault.text, effects),
        };
        match purpose {
            Purpose::Open => self.on_opened(answer, effects),
            Purpose::Load => self.on_read(answer, effects),
            Purpose::Flush(last) if last => self.on_flushed(now, effects),
            Purpose::Segment(number) => self.log.spare.push_back(number),
            Purpose::Part => self.on_part_written(),
            Purpose::Manifest(word, unneeded) => {
                effects.push(Effect::Node(*word));
                for file in unneeded {
                    self.do_without(file, effects);
                }
            }
            Purpose::Flush(_) | Purpose::CatalogLog | Purpose::Remove | Purpose::Clear => {}
        }
        self.go_on(now, effects);
    }

    /// Nothing is written from here on: what was, stays as it is.
    fn fail(&mut self, text: String, effects: &mut Vec<Effect>) {
        self.stage = Stage::Failed;
        effects.push(Effect::Node(Word::Failed(text)));
    }

    /// Does what can be done now.
    fn go_on(&mut self, now: Time, effects: &mut Vec<Effect>) {
        match self.stage {
            Stage::Running => {}
            // A node that joins gets writes while it loads.
            Stage::Loading(_) => return self.write_log(now, effects),
            _ => return,
        }
        self.write_log(now, effects);
        self.continue_checkpoints(effects);
        self.write_manifest(effects);
        let is_slow = self.log.is_slow() || self.is_checkpoint_late();
        let congested = is_slow || self.is_congested() || self.row_files.is_overflowing();
        if congested != self.congested {
            self.congested = congested;
            effects.push(Effect::Node(Word::Congested(congested)));
        }
    }

    /// Writes the manifest if it has changed; what it makes superfluous goes once it is on disk.
    fn write_manifest(&mut self, effects: &mut Vec<Effect>) {
        // What is cleared in another lane may be the former manifest, which must not take this one with it, or redo that would
        // stand before this life's.
        if !(self.manifest_changed || self.catalog.is_due) || self.background.contains(&Purpose::Clear) {
            return;
        }
        let Manifest { life, view, .. } = &self.manifest;
        let word = Box::new(Word::Remembered {
            life: *life,
            view: view.number,
            catalog: self.catalog.current.version,
        });
        if !std::mem::take(&mut self.manifest_changed)
            && let Some(mut requests) = self.catalog.append()
        {
            let flush = requests.pop().expect("an append ends with a flush");
            requests
                .into_iter()
                .for_each(|request| self.request(Lane::Log, Purpose::CatalogLog, request, effects));
            return self.request(Lane::Log, Purpose::Manifest(word, Vec::new()), flush, effects);
        }
        let mut unneeded = std::mem::take(&mut self.unneeded);
        unneeded.extend(self.take_unneeded());
        self.manifest.catalog = self.catalog.current.to_catalog();
        let bytes = self.manifest.encode_for(self.version);
        self.manifest.catalog = Catalog::default();
        self.catalog.restart_log(&bytes);
        self.request(
            Lane::Log,
            Purpose::Manifest(word, unneeded),
            Request::Replace(MANIFEST.into(), bytes),
            effects,
        );
    }

    /// Like a step with [`ToDisk::Remember`], without a copy of the catalog.
    pub fn remember(&mut self, now: Time, view: &View, catalog: Definitions, effects: &mut Vec<Effect>) {
        if matches!(self.stage, Stage::Failed) {
            return;
        }
        self.manifest_changed |= self.manifest.life != self.settings.life || self.manifest.view != *view;
        // It has copied all; until it is `up` it may have to once more.
        let is_up = view.member(self.settings.node).is_some_and(|own| own.state == MemberState::Up);
        if self.manifest.life != self.settings.life || !is_up {
            self.manifest.life = self.settings.life;
            self.checkpoints.granted = self.redo_bytes();
        }
        (self.manifest.view, self.catalog.current, self.catalog.is_due) = (view.clone(), catalog, true);
        self.go_on(now, effects);
    }

    fn on_local(&mut self, now: Time, message: ToDisk, effects: &mut Vec<Effect>) {
        match message {
            ToDisk::ReadLog(relayed) => return self.read_log(*relayed, effects),
            _ if matches!(self.stage, Stage::Failed) => return,
            ToDisk::LogsAfter(epoch) => {
                if self.retained.serve_after(epoch) {
                    self.catalog.close_log();
                }
            }
            ToDisk::Restore(horizon) => self.restore(horizon, effects),
            ToDisk::Remember { view, catalog } => {
                return self.remember(now, &view, self.catalog.current.replaced_by(&catalog), effects);
            }
            ToDisk::Config(config) => {
                (self.settings.redo_bytes, self.settings.flush) = (config.redo_bytes, config.flush());
                self.manifest_changed |= config.change_retention < self.retention() && self.is_whole();
                self.retained.bytes = config.change_retention;
            }
            ToDisk::Upgrade(version) => {
                // Replacing the manifest is the whole migration, so a crash leaves either version intact.
                self.manifest_changed |= version > self.version && self.is_whole();
                self.version = self.version.max(version);
            }
            ToDisk::Durable(epoch) => self.durable = self.durable.max(epoch),
            ToDisk::Append { worker, records, urgent } => self.append(now, worker, records, urgent),
            ToDisk::Close { worker, records, epoch, time } => self.close(now, worker, records, (epoch, time)),
            ToDisk::Moved(worker, bytes) => self.checkpoints.moved_in(worker, self.log.end(), bytes),
            ToDisk::RowFiles(worker, message) => self.on_row_files(now, worker, message, effects),
            ToDisk::Loaded(worker) => self.on_loaded(worker, effects),
            ToDisk::Begin(worker, bytes) => self.begin_checkpoint(worker, bytes),
            ToDisk::Rows(worker, records) => self.checkpoint_rows(worker, records, effects),
            ToDisk::End(worker, newest) => self.end_checkpoint(worker, newest, effects),
        }
        self.go_on(now, effects);
    }
}

impl Machine for Disk {
    type Input<'a> = Input;
    type Effect = Effect;

    fn step(&mut self, now: Time, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Local(message) => self.on_local(now, message, effects),
            Input::Io(lane, result) => self.on_io(now, lane, result, effects),
            Input::Timer => {
                self.open(effects);
                self.go_on(now, effects);
            }
        }
    }

    fn next_timeout(&self) -> Option<Time> {
        match &self.stage {
            Stage::Opening(open) if !open.has_begun() => Some(Time(0)),
            Stage::Running => self.log.due(),
            _ => None,
        }
    }

    fn figures(&self, tell: &mut dyn FnMut(Figure)) {
        let mut gauge = |name, help, value| tell(Figure::gauge("disk", name, help, value));
        gauge("redo_bytes", "Size of the redo that a restart would need now", self.redo_bytes());
        gauge("redo_bytes_max", "Maximum size of the redo log", self.settings.redo_bytes);
    }

    fn check(&self) {
        self.log.check(self.settings.segment_bytes);
        let (begin, end) = (self.manifest.redo, self.log.end());
        assert!(
            !matches!(self.stage, Stage::Running) || begin <= end,
            "redo begins at {begin:?} and ends at {end:?}"
        );
    }
}

#[cfg(test)]
mod tests;
