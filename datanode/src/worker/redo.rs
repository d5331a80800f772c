//! What the worker has on disk: what it logs, its checkpoint, and loading. See `docs/internals/disk.md`.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use smallvec::SmallVec;
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Epoch, PartitionId, Version, ViewNumber},
    limits::{KEY_BYTES_MAX, ROW_BYTES_MAX},
    links::LinkId,
    message::{CopyRow, Image, Kind, ReplicaState, WriteSetHeader},
    time::{Duration, Time},
    view::MemberState,
    wire::{Malformed, Reader, Writer},
};
use twofold_storage::{
    disk::{
        frame::PAYLOAD_MAX,
        redo::{
            Images, Record, put_catalog, put_complete, put_images, put_mirrored, put_reset, put_rows,
            put_stubs, put_time, records,
        },
    },
    store::{CopyCursor, Place},
};

use super::{Effect, Peer, Worker, ahead::prefetch_end};
use crate::{
    disk::{FromDisk, Horizon, ToDisk, ToRowFiles},
    local::Word,
};

/// Bytes of records that are handed over at a time; one record may be longer.
const HANDED_BYTES: usize = 256 << 10;
/// How long ago what is on no disk yet may have been committed: so much is lost at most when all nodes fail at once.
const DURABLE_WITHIN: Duration = Duration::from_secs(2);
/// How often it is noted when an epoch began, and how often at most while none becomes durable.
const NOTED_EVERY: Duration = Duration::from_millis(100);
const NOTED_MAX: usize = 32;
/// Bytes handed over and not on disk yet, past which a node that joins asks for no more partitions.
const COPIED_AHEAD_BYTES: u64 = 16 << 20;
/// Bytes of rows that a checkpoint hands over at a time, but for the last row.
const ROWS_BYTES: usize = 64 << 10;
/// An event-loop iteration loads no further block after this many bytes, so that the worker answers its node in time.
const LOADED_BYTES_PER_TURN: usize = 128 << 10;
/// Images that are brought into the cache together when they are loaded.
const RESTORED_AT_ONCE: usize = 16;

// What waits to be handed over, and a record of as much, of which the last row may be as long as one can be.
const _: () = assert!(2 * HANDED_BYTES + ROW_BYTES_MAX + KEY_BYTES_MAX + 1024 < PAYLOAD_MAX);

/// Cuts what stands one behind the other, and was read before, into pieces for a record each: all that a transaction writes may
/// be more than a frame takes.
fn pieces<'b>(
    mut left: &'b [u8],
    skip: fn(&mut Reader<'b>) -> Result<(), Malformed>,
) -> impl Iterator<Item = &'b [u8]> {
    std::iter::from_fn(move || {
        let mut end = left.len();
        if end > HANDED_BYTES {
            let mut reader = Reader::new(left, "piece");
            while left.len() - reader.rest().len() < HANDED_BYTES && !reader.is_empty() {
                skip(&mut reader).unwrap_or_else(|error| panic!("it was read before: {error}"));
            }
            end -= reader.rest().len();
        }
        let (piece, rest) = left.split_at(end);
        left = rest;
        (!piece.is_empty()).then_some(piece)
    })
}

/// Images that were loaded and are to be applied.
type Restored<'b> = SmallVec<[(PartitionId, Version, Image<'b>); RESTORED_AT_ONCE]>;

/// What the worker has to do with the disk.
#[derive(Debug, Default)]
pub(super) struct Redo {
    /// Records that have yet to be handed over.
    records: Vec<u8>,
    /// The bytes of them that are rows of arriving partitions.
    moved: u64,
    /// Bytes that were handed over, and how many of them are on disk.
    handed: u64,
    flushed: u64,
    /// Blocks that wait for the next event-loop iteration, or for memory.
    unloaded: VecDeque<(Arc<[u8]>, Arc<Horizon>)>,
    /// Whether all that was on disk has been loaded.
    pub loaded: bool,
    /// The newest complete epoch that was logged, and those whose records are not flushed yet, with where these end.
    logged: Epoch,
    unflushed: VecDeque<(u64, Epoch)>,
    /// All up to this epoch was loaded, and nothing later.
    pub restored: Epoch,
    /// Syncing: under this view all is copied, by this epoch; reported once that is flushed.
    copied: Option<(ViewNumber, Epoch)>,
    checkpoint: Option<Walk>,
    /// The newest epoch that is on the disks of all nodes, and when some later ones began, the oldest first.
    pub durable: Epoch,
    begun: VecDeque<(Epoch, Time)>,
    /// Commits up to this epoch wait for the disks; those of clients that have asked here, up to this one.
    wanted: Epoch,
    asked: Epoch,
    pub congested: bool,
}

/// How far a checkpoint is.
#[derive(Debug, Default)]
struct Walk {
    partition: u16,
    cursor: CopyCursor,
    /// No later epoch is in it.
    newest: Epoch,
    /// Write sets that were logged before it began may not be applied yet. This is the budget that waits for them.
    withheld: Option<usize>,
}

impl Worker {
    /// A write set is committed.
    #[inline]
    pub(super) fn log_commit(&mut self, header: &WriteSetHeader, epoch: Epoch, images: &[u8]) {
        if header.images > 0 {
            let version = Version { epoch, number: header.number };
            if self.is_mirrored(header) {
                return self.log_mirrored(header.partition, version, images);
            }
            for piece in pieces(images, |reader| Image::parse(reader).map(drop)) {
                let before = self.redo.records.len();
                put_images(header.partition, version, &mut self.redo.records, |out| out.put(piece));
                prefetch_end(&self.redo.records, self.redo.records.len() - before);
                self.hand_over(HANDED_BYTES);
            }
        }
    }

    #[cold]
    fn log_mirrored(&mut self, partition: PartitionId, version: Version, images: &[u8]) {
        for piece in pieces(images, |reader| Image::parse(reader).map(drop)) {
            put_mirrored(partition, version, piece, &mut self.redo.records);
            self.hand_over(HANDED_BYTES);
        }
        if self.serves(partition) {
            self.succeed_source(partition);
        }
    }

    /// Voids the rows that the disk may have from an earlier stay of an arriving partition.
    pub(super) fn log_reset(&mut self, partition: PartitionId) {
        #[cfg(feature = "mutations")]
        if self.mutated(crate::mutation::Mutation::SkipPartitionReset) {
            return;
        }
        put_reset(partition, &mut self.redo.records);
        self.hand_over(HANDED_BYTES);
    }

    /// Rows were copied to this node.
    pub(super) fn log_rows(&mut self, partition: PartitionId, rows: &[u8]) {
        for piece in pieces(rows, |reader| CopyRow::parse(reader).map(drop)) {
            put_rows(partition, &mut self.redo.records, |out| out.put(piece));
            self.redo.moved += if self.moves.is_copying(partition) { piece.len() as u64 } else { 0 };
            self.hand_over(HANDED_BYTES);
        }
    }

    /// A row was removed that the primary has not.
    pub(super) fn log_image(&mut self, partition: PartitionId, version: Version, image: &Image<'_>) {
        put_images(partition, version, &mut self.redo.records, |out| image.encode(out));
        self.hand_over(HANDED_BYTES);
    }

    pub(super) fn log_catalog(&mut self, epoch: Epoch, version: u64) {
        put_catalog(epoch, version, &mut self.redo.records);
        self.hand_over(HANDED_BYTES);
    }

    /// Hands over what is logged, if it is that much.
    fn hand_over(&mut self, least: usize) {
        if self.redo.records.len() >= least.max(1) {
            self.append(false);
        }
    }

    /// Hands over what is logged; `urgent`: to be flushed at once.
    fn append(&mut self, urgent: bool) {
        // The next ones will be about as many.
        let room = Vec::with_capacity(self.redo.records.len() + self.redo.records.len() / 8);
        let records = std::mem::replace(&mut self.redo.records, room);
        assert!(
            records.len() <= PAYLOAD_MAX,
            "{} bytes of records are more than a frame takes",
            records.len()
        );
        self.redo.handed += records.len() as u64;
        if self.redo.moved > 0 {
            self.effects
                .push(Effect::Disk(ToDisk::Moved(self.own.worker, std::mem::take(&mut self.redo.moved))));
        }
        let message = ToDisk::Append { worker: self.own.worker, records, urgent };
        self.effects.push(Effect::Disk(message));
    }

    /// Whether it holds all that it has to hold.
    fn is_whole(&self) -> bool {
        self.redo.loaded
            && (self.state >= Some(MemberState::Ready)
                || self.redo.copied.is_some_and(|(view, _)| view == self.view.number))
    }

    /// An epoch has ended.
    pub(super) fn log_epoch(&mut self) {
        if self.is_whole() && self.complete > self.redo.logged {
            put_complete(self.complete, &mut self.redo.records);
            put_time(self.time, &mut self.redo.records);
            #[cfg(feature = "mutations")]
            if self.mutated(crate::mutation::Mutation::DurableBeforeFlush) {
                self.tell_node(Word::Durable(self.complete));
            }
            self.redo.logged = self.complete;
            let end = self.redo.handed + self.redo.records.len() as u64;
            self.redo.unflushed.push_back((end, self.complete));
            self.append(self.is_hurried());
        }
        self.hand_over(0);
    }

    /// Whether commits wait for the disks.
    pub(super) fn is_hurried(&self) -> bool {
        self.redo.wanted > self.redo.durable
    }

    /// A client waits for an epoch to be durable (`DurableReq`).
    pub(super) fn on_durable_req(&mut self, client: LinkId, epoch: Epoch) -> Result<(), Malformed> {
        if epoch > self.epoch {
            return Err(Malformed("DurableReq: epoch is in the future"));
        }
        #[cfg(feature = "mutations")]
        if self.mutated(crate::mutation::Mutation::AnswerBeforeDurable) {
            self.tell_durable(client, epoch);
            return Ok(());
        }
        if epoch <= self.redo.durable {
            self.tell_durable(client, self.redo.durable);
        } else if let Some(Peer::Client(peer)) = self.peers.get_mut(&client) {
            peer.wanted = peer.wanted.max(epoch);
            self.redo.asked = self.redo.asked.max(epoch);
            self.tell_node(Word::Wanted(epoch));
        }
        Ok(())
    }

    fn tell_durable(&mut self, client: LinkId, durable: Epoch) {
        if let Some(link) = self.client_link(client) {
            link.send(Kind::DurableConf as u8, 0, |out| out.put_u64(durable.0));
        }
    }

    /// Tells the clients that wait.
    fn tell_waiting(&mut self, durable: Epoch) {
        let mut waiting = Vec::new();
        for (&link, peer) in &mut self.peers {
            if let Peer::Client(client) = peer
                && client.wanted > Epoch::default()
            {
                waiting.push(link);
                if client.wanted <= durable {
                    client.wanted = Epoch::default();
                }
            }
        }
        for link in waiting {
            self.tell_durable(link, durable);
        }
    }

    /// Syncing: all is copied from the primaries of this view.
    pub(super) fn all_copied(&mut self) {
        if self.redo.copied.is_none_or(|(view, _)| view != self.view.number) {
            let (view, epoch) = (self.view.number, self.epoch);
            self.redo.copied = Some((view, epoch));
            #[cfg(feature = "mutations")]
            if self.mutated(crate::mutation::Mutation::UpBeforeDurable) {
                self.tell_node(Word::Durable(epoch));
                self.tell_node(Word::Copied(view, epoch));
            }
        }
    }

    /// The president's word on the disks.
    pub(super) fn written(&mut self, durable: Epoch, wanted: Epoch, congested: bool) {
        if durable > self.redo.durable && self.redo.asked > self.redo.durable {
            self.tell_waiting(durable);
        }
        let redo = &mut self.redo;
        (redo.durable, redo.wanted, redo.congested) = (durable, wanted, congested);
        while redo.begun.pop_front_if(|(epoch, _)| *epoch <= durable).is_some() {}
        if redo.begun.len() < NOTED_MAX
            && redo.begun.back().is_none_or(|(_, at)| self.now.since(*at) >= NOTED_EVERY)
        {
            redo.begun.push_back((self.epoch, self.now));
        }
    }

    /// Whether [`Worker::check_writes`] would succeed. Unlike it, this counts no refusal.
    pub(super) fn takes_writes(&self) -> bool {
        !self.redo.congested && !self.is_durability_late() && self.check_outcomes().is_ok()
    }

    /// Whether some node's disk is falling behind, well before writes would be refused for that.
    pub(super) fn disks_lag(&self) -> bool {
        let usual = self.config.flush() + self.config.epoch() * 10;
        self.redo.congested || self.redo.begun.front().is_some_and(|(_, at)| self.now.since(*at) > usual)
    }

    fn is_durability_late(&self) -> bool {
        self.redo.begun.front().is_some_and(|(_, at)| self.now.since(*at) > DURABLE_WITHIN)
    }

    /// Whether more can be committed: the outcomes be kept, and what is written be on disk before long.
    pub(super) fn check_writes(&mut self) -> Result<(), Error> {
        let Redo { durable, congested, .. } = &self.redo;
        let text = if *congested {
            self.counters.disk_busy += 1;
            "a data node's disk cannot keep up".into()
        } else if self.is_durability_late() {
            self.counters.not_durable += 1;
            let seconds = DURABLE_WITHIN.as_secs();
            format!("commits made after epoch {durable}, {seconds} s ago, are not on all disks yet")
        } else {
            return self.check_outcomes();
        };
        Err(Error::new(ErrorCode::Overloaded, text))
    }

    pub(super) fn on_disk(&mut self, message: FromDisk) {
        match message {
            FromDisk::Load(block, horizon) => {
                // It says whose replica this worker is. The node's word may come later.
                self.adopt_view(horizon.view.clone());
                #[cfg(feature = "mutations")]
                let horizon = match self.mutated(crate::mutation::Mutation::RestorePastCut) {
                    true => Arc::new(horizon.past()),
                    false => horizon,
                };
                self.redo.unloaded.push_back((block, horizon));
                self.load_blocks();
            }
            FromDisk::LoadEnd(restored) => self.on_load_end(restored),
            FromDisk::Flushed(bytes) => self.on_flushed(bytes),
            FromDisk::Checkpoint => {
                self.hand_over(0);
                let newest = self.epoch.max(self.redo.restored);
                let withheld = (!self.unapplied.is_empty()).then_some(0);
                self.redo.checkpoint = Some(Walk { newest, withheld, ..Walk::default() });
                let message = ToDisk::Begin(self.own.worker, self.store.used_bytes());
                self.effects.push(Effect::Disk(message));
            }
            FromDisk::Log(client, request, result) => self.answer_stream(client, request, &result),
            FromDisk::RowFiles(message) => self.on_row_files(message),
            FromDisk::Budget(bytes) => self.continue_checkpoint(bytes),
        }
    }

    /// Whether the disk keeps up with what is copied to this node.
    pub(super) fn disk_keeps_up(&self) -> bool {
        self.redo.handed - self.redo.flushed <= COPIED_AHEAD_BYTES && !self.awaits_spill(0)
    }

    fn on_flushed(&mut self, bytes: u64) {
        self.redo.flushed = bytes;
        self.pacing.unthrottle();
        self.continue_copy_in();
        let mut durable = None;
        while let Some((_, epoch)) = self.redo.unflushed.pop_front_if(|(end, _)| *end <= bytes) {
            durable = Some(epoch);
        }
        let Some(durable) = durable else { return };
        self.tell_node(Word::Durable(durable));
        let view = self.view.number;
        if let Some((copied, epoch)) = self.redo.copied
            && copied == view
            && durable >= epoch
        {
            self.tell_node(Word::Copied(view, epoch));
        }
    }

    #[inline]
    pub(super) fn can_load(&self) -> bool {
        !self.redo.unloaded.is_empty() && !self.awaits_spill(0)
    }

    pub(super) fn load_blocks(&mut self) {
        while self.pacing.loaded < LOADED_BYTES_PER_TURN && self.can_load() {
            let (block, horizon) = self.redo.unloaded.pop_front().expect("a block waits");
            self.pacing.loaded += block.len();
            self.load(&block, &horizon)
                .unwrap_or_else(|error| panic!("a checked frame has records: {error}"));
            self.effects.push(Effect::Disk(ToDisk::Loaded(self.own.worker)));
        }
    }

    /// Takes in the records of its partitions.
    fn load(&mut self, block: &Arc<[u8]>, horizon: &Horizon) -> Result<(), Malformed> {
        let mut group = Restored::new();
        for record in records(block) {
            match record? {
                Record::Images(Images { partition, version, .. })
                | Record::Mirrored(Images { partition, version, .. })
                    if !horizon.keeps(version.epoch) || !self.is_replica(partition) => {}
                Record::Images(images) | Record::Mirrored(images) => {
                    for image in images.images() {
                        self.restore(images.partition, images.version, image?, &mut group);
                    }
                }
                Record::Rows(rows) => {
                    if !self.is_replica(rows.partition) {
                        continue;
                    }
                    for row in rows.rows() {
                        let row = row?;
                        if horizon.keeps(row.epoch) {
                            let version = Version { epoch: row.epoch, number: row.number.into() };
                            self.restore(rows.partition, version, row.image(), &mut group);
                        }
                    }
                }
                Record::Stubs(stubs) if !self.is_replica(stubs.partition) => {}
                Record::Stubs(stubs) => {
                    for stub in stubs.rows() {
                        let stub = stub?;
                        if horizon.keeps(stub.epoch) && self.keeps(stub.table, stub.schema_version) {
                            self.store.apply_stub(stubs.partition, &stub)?;
                        }
                    }
                }
                Record::Reset(partition) if self.is_replica(partition) => {
                    self.apply_restored(&mut group);
                    self.store.discard(partition, &mut { usize::MAX });
                }
                Record::Complete(_) | Record::Time(_) | Record::Catalog(..) | Record::Reset(_) => {}
            }
        }
        self.apply_restored(&mut group);
        Ok(())
    }

    pub(super) fn is_replica(&self, partition: PartitionId) -> bool {
        self.map.replicas(partition).iter().any(|replica| replica.endpoint == self.own)
    }

    fn restore<'b>(
        &mut self,
        partition: PartitionId,
        version: Version,
        image: Image<'b>,
        group: &mut Restored<'b>,
    ) {
        if self.keeps(image.table, image.schema_version) {
            group.push((partition, version, image));
            if group.len() == RESTORED_AT_ONCE {
                self.apply_restored(group);
            }
        }
    }

    fn apply_restored(&mut self, group: &mut Restored<'_>) {
        let places =
            || group.iter().map(|&(partition, _, Image { table, tag, .. })| Place { table, partition, tag });
        self.store.prefetch_entries(places());
        self.store.prefetch_rows(places());
        for (partition, version, image) in group.drain(..) {
            self.store.apply(partition, version, &image);
        }
    }

    /// All is loaded: from now on it takes part.
    fn on_load_end(&mut self, restored: Epoch) {
        (self.redo.loaded, self.redo.restored) = (true, restored);
        self.tell_row_files(ToRowFiles::Loaded(self.store.cold_usage().files.clone().into_iter().collect()));
        self.redo.begun.push_back((self.epoch, self.now));
        if self.state.is_none() {
            return;
        }
        // Until now nobody was told that what is here can be written over.
        let mut words = BTreeMap::new();
        for number in 0..self.map.partitions() {
            let partition = PartitionId(number);
            let Some(primary) = self.map.primary(partition).filter(|primary| *primary != self.own) else {
                continue;
            };
            if self.is_replica(partition) && self.state >= Some(MemberState::Ready) {
                let word = ReplicaState { open: vec![], decided: vec![], goes_on: false };
                words.entry(primary).or_insert_with(Vec::new).push((partition, word));
            }
        }
        self.send_replica_states(words);
        self.try_serve_all();
        self.continue_copy_in();
        self.run_tasks();
    }

    /// A write set has been applied, which the checkpoint may have waited for.
    pub(super) fn resume_checkpoint(&mut self) {
        let walk = self.redo.checkpoint.as_mut().filter(|_| self.unapplied.is_empty());
        if let Some(budget) = walk.and_then(|walk| walk.withheld.take()) {
            self.continue_checkpoint(budget);
        }
    }

    /// Sends some more rows of the checkpoint.
    fn continue_checkpoint(&mut self, budget: usize) {
        if let Some(Walk { withheld: Some(withheld), .. }) = &mut self.redo.checkpoint {
            *withheld += budget;
            return;
        }
        let Some(mut walk) = self.redo.checkpoint.take() else { return };
        let mut sent = 0;
        // Within a tag it goes on at once: the tag's rows may have changed when it comes back.
        while sent < budget || walk.cursor.skip > 0 {
            let rows = self.next_rows(&mut walk);
            if rows.is_empty() {
                // What it reflects was committed by now.
                let newest = self.epoch.max(walk.newest);
                #[cfg(feature = "mutations")]
                let newest = match self.mutated(crate::mutation::Mutation::CheckpointTooNew) {
                    true => Epoch::default(),
                    false => newest,
                };
                self.hand_over(0);
                return self.effects.push(Effect::Disk(ToDisk::End(self.own.worker, newest)));
            }
            sent += rows.len();
            self.effects.push(Effect::Disk(ToDisk::Rows(self.own.worker, rows)));
        }
        self.redo.checkpoint = Some(walk);
    }

    /// Records of some more rows of the checkpoint; none: that was all.
    fn next_rows(&self, walk: &mut Walk) -> Vec<u8> {
        let mut out = Vec::with_capacity(ROWS_BYTES + ROWS_BYTES / 8);
        while out.len() < ROWS_BYTES && usize::from(walk.partition) < self.partitions.len() {
            let (partition, start) = (PartitionId(walk.partition), out.len());
            let mut stubs = Vec::new();
            let (next, has_rows) = put_rows(partition, &mut out, |out| {
                // It may have returned to another worker, whose reset can precede this checkpoint.
                if self.reclaim.holds(partition) {
                    return (None, false);
                }
                let before = out.len();
                (
                    self.store.checkpoint_out(partition, walk.cursor, ROWS_BYTES - start, out, &mut stubs),
                    out.len() > before,
                )
            });
            if !has_rows {
                out.truncate(start);
            }
            if !stubs.is_empty() {
                put_stubs(partition, &stubs, &mut out);
            }
            match next {
                Some(cursor) => walk.cursor = cursor,
                None => (walk.partition, walk.cursor) = (walk.partition + 1, CopyCursor::default()),
            }
        }
        out
    }
}
