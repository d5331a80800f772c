//! The row files of disk tables: reads, faults, and the checks that need to see the files.

use std::collections::{BTreeMap, BTreeSet};

use twofold_cluster_client::request::Request as ClientRequest;
use twofold_datanode::{
    disk::{
        Answer, Fault, FromDisk, FromRowFiles, Lane, Request, RowRead, ToDisk, ToRowFiles, row_file_name,
        row_file_number,
    },
    local::ToWorker,
    worker::Worker,
};
use twofold_proto::{
    catalog::disk_table::{DiskTableReport, Storage},
    ids::PartitionId,
    message::CatalogChange,
    time::{Duration, Time},
};
use twofold_storage::{cold::Address, store::RowContent};

use super::{
    Event, MachineId, World,
    machine::{Actor, Effect, Message},
    process::{Kind, Process},
};

/// What the simulator knows of one host's row files.
#[derive(Debug, Default)]
pub(super) struct RowFiles {
    /// The files of pending reads, by machine and read ID.
    pending: BTreeMap<(usize, u64), u32>,
    /// The intact contents of the files that were damaged.
    originals: BTreeMap<u32, Vec<u8>>,
    was_damaged: bool,
    slow_until: Time,
    /// Until this time, so many bytes are free. Only row files are held to that, so the node keeps running.
    shortage: (Time, u64),
}

impl RowFiles {
    pub fn heal(&mut self) {
        (self.slow_until, self.shortage) = Default::default();
    }
}

impl Process {
    /// The rows of a partition at one of its workers, without any injected damage.
    ///
    /// # Panics
    /// Panics if the body of a stub is not in its file.
    pub fn contents(&self, worker: &Worker, partition: PartitionId) -> Vec<RowContent> {
        worker.store().contents_with(partition, |address: Address| {
            let original = self.row_files.originals.get(&address.file).map(Vec::as_slice);
            let files = self.files.bytes(&row_file_name(address.file)).into_iter().chain(original);
            let mut bodies =
                files.filter_map(|file| file.get(address.offset as usize..address.end() as usize));
            let body = bodies.find(|body| address.matches(body));
            body.unwrap_or_else(|| panic!("{:?} has lost the row at {address:?}", self.node)).to_vec()
        })
    }

    /// The sizes of its row files, by number.
    pub fn row_file_sizes(&self) -> BTreeMap<u32, u64> {
        let size = |name: String| Some((row_file_number(&name)?, self.files.bytes(&name)?.len() as u64));
        self.files.names().into_iter().filter_map(size).collect()
    }

    pub(super) fn carry_out(&mut self, now: Time, lane: Lane, request: &Request) -> Result<Answer, Fault> {
        let RowFiles { pending, originals, shortage: (until, free), .. } = &mut self.row_files;
        match request {
            Request::FreeSpace if now < *until => return Ok(Answer::FreeSpace(*free)),
            Request::Create(name, _) | Request::Write(name, ..)
                if lane == Lane::Rows && now < *until && *free == 0 =>
            {
                return Err(Fault { full: true, text: format!("{name}: full") });
            }
            Request::Create(name, _) => originals.retain(|file, _| row_file_number(name) != Some(*file)),
            Request::Remove(names) => {
                let removed: BTreeSet<u32> = names.iter().filter_map(|name| row_file_number(name)).collect();
                let read = pending.values().find(|file| removed.contains(file));
                assert_eq!(read, None, "{:?} deletes a row file under a pending read", self.node);
            }
            _ => {}
        }
        self.files.carry_out(request)
    }
}

impl World {
    /// The rows of all partitions at their primaries.
    pub fn primary_rows(&self) -> impl Iterator<Item = RowContent> {
        self.processes.iter().flat_map(move |process| {
            process.worker_machines().flat_map(move |worker| {
                let served = (0..self.config.partitions).map(PartitionId).filter(|&at| worker.serves(at));
                served.flat_map(move |partition| process.contents(worker, partition))
            })
        })
    }

    /// Makes a new table a disk table, if the scenario says so.
    pub(super) fn choose_storage(&self, request: &mut ClientRequest) {
        use CatalogChange::{CreateConstrained, CreateTable};
        if let ClientRequest::Change(change) = request
            && let CreateTable(table) | CreateConstrained { table, .. } = &mut **change
            && self.disk_tables.is_some_and(|disk| !disk.converts)
            && !table.purpose().is_cluster_local()
        {
            table.storage = Storage::Disk;
        }
    }

    /// Inspects an effect, and returns whether to carry it out. Without disk tables, the two messages that every start exchanges
    /// about row files are dropped, because their delays would change the history of every regression seed.
    pub(super) fn admit_effect(&mut self, id: MachineId, actor: &Actor, effect: &mut Effect) -> bool {
        match (effect, self.disk_tables, actor) {
            (Effect::ToWorker(_, ToWorker::Disk(FromDisk::RowFiles(FromRowFiles::Numbers(..)))), None, _)
            | (Effect::ToDisk(ToDisk::RowFiles(_, ToRowFiles::Loaded(_))), None, _) => return false,
            (Effect::ToDisk(ToDisk::RowFiles(_, message)), Some(disk), Actor::Worker(worker)) => {
                match message {
                    ToRowFiles::Status { used_bytes, .. } => {
                        *used_bytes = disk.checkpoint_cost.min(*used_bytes)
                    }
                    ToRowFiles::Loaded(files) if !files.is_empty() => self.check_loaded_stubs(id, worker),
                    _ => {}
                }
            }
            _ => {}
        }
        true
    }

    /// Most rows are overwritten before they are read, which would hide their loss.
    fn check_loaded_stubs(&mut self, id: MachineId, worker: &Worker) {
        let process = &self.processes[id.process];
        for partition in (0..self.config.partitions).map(PartitionId) {
            process.contents(worker, partition);
        }
        worker.store().check_cold();
        if process.has_changed_workers {
            self.mark("stubs were loaded by another number of workers");
        }
        self.mark("a worker restarted from stubs");
    }

    /// Splits the reads into groups that complete independently.
    pub(super) fn start_row_reads(&mut self, id: MachineId, mut reads: Vec<RowRead>) {
        let files = &mut self.processes[id.process].row_files;
        for read in &reads {
            assert_eq!(files.pending.insert((id.index, read.id), read.file), None, "{id} repeats {read:?}");
        }
        let is_slow = self.now < files.slow_until;
        self.random.shuffle(&mut reads);
        while !reads.is_empty() {
            let group = reads.split_off(self.random.below(reads.len() as u64) as usize);
            let micros = match self.random.below(100) {
                0..10 if is_slow => self.random.between(200_000, 2_000_000),
                _ if is_slow => self.random.between(1_000, 100_000),
                0..3 => self.random.between(1_000, 20_000),
                _ => self.random.between(20, 600),
            };
            self.schedule(self.now + Duration::from_micros(micros), Event::ReadRows(id, group));
        }
    }

    pub(super) fn finish_row_reads(&mut self, id: MachineId, reads: Vec<RowRead>) {
        let Process { life, files, row_files, .. } = &mut self.processes[id.process];
        if *life != id.life {
            return;
        }
        let result = |read: RowRead| {
            row_files.pending.remove(&(id.index, read.id))?;
            let range = read.offset as usize..(read.offset + read.length) as usize;
            let bytes = files.bytes(&row_file_name(read.file)).and_then(|file| file.get(range));
            let is_damaged = row_files.originals.contains_key(&read.file);
            assert!(bytes.is_some() || is_damaged, "{id} reads bytes that do not exist: {read:?}");
            Some((read.id, bytes.map(<[u8]>::to_vec).ok_or_else(|| "missing".to_owned())))
        };
        let results = FromRowFiles::Read(reads.into_iter().filter_map(result).collect());
        self.post(id, Message::ToWorker(ToWorker::Disk(FromDisk::RowFiles(results))));
    }

    /// Reads take up to two seconds for a while.
    pub fn slow_down_row_reads(&mut self, place: usize, span: Duration) {
        self.processes[place].row_files.slow_until = self.now + span;
        self.trace.say(self.now, || format!("process {place} reads rows slowly for {span:?}"));
        self.mark("rows were read slowly");
    }

    /// Leaves so many bytes free for a while.
    pub fn limit_row_files(&mut self, place: usize, free: u64, span: Duration) {
        self.processes[place].row_files.shortage = (self.now + span, free);
        self.trace.say(self.now, || format!("process {place} has {free} bytes free for {span:?}"));
    }

    /// Corrupts up to every byte of a row file, or deletes it. A file is only damaged once.
    pub fn damage_row_file(&mut self, place: usize, file: u32, deletes: bool) {
        let (Process { files, row_files, .. }, name) = (&mut self.processes[place], row_file_name(file));
        if row_files.originals.contains_key(&file) {
            return;
        }
        let original = files.bytes(&name).expect("it exists").to_vec();
        if deletes {
            files.carry_out(&Request::Remove(vec![name.clone()])).expect("the disk works");
        } else {
            let stride = self.random.between(1, 16) as usize + original.len() / 256;
            (0..original.len()).rev().step_by(stride).for_each(|at| files.damage(&name, at));
        }
        row_files.originals.insert(file, original);
        row_files.was_damaged = true;
        self.trace.say(self.now, || format!("{name} of process {place} is damaged; deleted: {deletes}"));
        self.mark(if deletes { "a row file was lost" } else { "a row file was corrupted" });
    }

    /// Checks and counts what the workers of a process have done. Called once for each incarnation.
    fn collect_row_reports(&mut self, place: usize) -> Vec<DiskTableReport> {
        let process = &self.processes[place];
        let reports: Vec<_> = process.worker_machines().map(Worker::disk_table_report).collect();
        for report in &reports {
            let is_explained = report.damaged_rows == 0 || process.row_files.was_damaged;
            assert!(is_explained, "{:?} has found damage that no fault caused: {report:?}", process.node);
            for (name, count) in [
                ("a key lookup missed the row cache", report.misses),
                ("a compaction finished", report.compactions),
                ("a compaction moved a byte", report.compacted_bytes),
                ("a damaged row was repaired", report.repaired_rows),
            ] {
                *self.marks.entry(name).or_default() += count;
            }
        }
        reports
    }

    /// The same for the processes that run at the end.
    pub fn collect_final_row_reports(&mut self) {
        self.places(Kind::Data).into_iter().for_each(|place| _ = self.collect_row_reports(place));
    }

    /// The process is about to die, possibly with its host.
    pub(super) fn close_row_files(&mut self, place: usize, host: bool) {
        self.processes[place].row_files.pending.clear();
        if self.collect_row_reports(place).iter().any(|report| report.is_compacting) {
            self.mark(if host {
                "the power failed during a compaction"
            } else {
                "a process died during a compaction"
            });
        }
    }
}
