//! The redo log of a worker. See `docs/internals/disk.md`.

mod checkpoint;
mod closing;
mod delay;
mod durability;
mod load;
mod safety;
mod sweep;

use std::{collections::VecDeque, sync::Arc};

use twofold_proto::{
    figure::{Figure, FigureKind},
    ids::{Epoch, PartitionId, Version, ViewNumber},
    limits::{KEY_BYTES_MAX, ROW_BYTES_MAX},
    message::{CopyRow, Image, WriteSetHeader},
    time::Time,
    view::MemberState,
    wire::{Malformed, Reader, Writer},
};
use twofold_storage::disk::{
    frame::PAYLOAD_MAX,
    redo::{put_catalog, put_complete, put_images, put_mirrored, put_reset, put_rows, put_time},
};

use self::{checkpoint::Walk, delay::Delayed, sweep::Sweep};
pub(in crate::worker) use self::{closing::Closing, safety::Safety};
use crate::{
    disk::{FromDisk, Horizon, ToDisk},
    local::Word,
    worker::{
        Effect, Worker, ahead::prefetch_end, cold::Cold, context::Context, read::answer_stream, upkeep::Moves,
    },
};

/// Bytes of records that are handed over at a time; one record may be longer.
const HANDED_BYTES: usize = 256 << 10;
/// Bytes handed over and not on disk yet, past which a node that joins asks for no more partitions.
const COPIED_AHEAD_BYTES: u64 = 16 << 20;
/// Bytes of a node's redo that are not on disk yet, past which a large commit pauses. Durable commits wait behind them.
const DECIDED_AHEAD_BYTES: u64 = 2 << 20;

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

/// What the worker has to do with the disk.
#[derive(Debug, Default)]
pub(in crate::worker) struct Redo {
    /// Records that have yet to be handed over.
    records: Vec<u8>,
    /// The bytes of them that are rows of arriving partitions.
    moved: u64,
    /// Bytes that were handed over, and how many of them are on disk.
    handed: u64,
    flushed: u64,
    /// Whether the log had no spare segment at the last flush.
    lacks_spare: bool,
    /// Blocks that wait for the next event-loop iteration, or for memory.
    unloaded: VecDeque<(Arc<[u8]>, Arc<Horizon>)>,
    /// Whether all that was on disk has been loaded.
    loaded: bool,
    /// The newest complete epoch that was logged, and those whose records are not flushed yet, with where these end.
    logged: Epoch,
    unflushed: VecDeque<(u64, Epoch)>,
    /// All up to this epoch was loaded, and nothing later.
    restored: Epoch,
    /// Syncing: under this view all is copied, by this epoch; reported once that is flushed.
    copied: Option<(ViewNumber, Epoch)>,
    checkpoint: Option<Walk>,
    sweep: Sweep,
    /// The newest epoch that is on the disks of all nodes, and when some later ones began, the oldest first.
    durable: Epoch,
    begun: VecDeque<(Epoch, Time)>,
    /// When `durable` last advanced.
    progressed: Time,
    /// Commits up to this epoch wait for the disks; those of clients that have asked here, up to this one.
    wanted: Epoch,
    asked: Epoch,
    congested: bool,
    delayed: Delayed,
    delayed_writes: u64,
    full_checkpoints: u64,
    incremental_checkpoints: u64,
}

impl Redo {
    #[inline]
    pub fn is_loaded(&self) -> bool {
        self.loaded
    }

    #[inline]
    pub fn restored(&self) -> Epoch {
        self.restored
    }

    #[inline]
    pub fn durable(&self) -> Epoch {
        self.durable
    }

    #[cfg(feature = "mutations")]
    pub fn is_congested(&self) -> bool {
        self.congested
    }

    pub fn figures(&self, tell: &mut dyn FnMut(Figure)) {
        let mut counter = |name, help, value| {
            tell(Figure { kind: FigureKind::Counter, ..Figure::gauge("worker", name, help, value) })
        };
        counter("checkpoint_bytes", "Size of the rows written to checkpoints", self.sweep.sent);
        counter("full_checkpoints", "Checkpoints that wrote all rows", self.full_checkpoints);
        counter(
            "incremental_checkpoints",
            "Checkpoints that wrote the changed rows and a share of the others",
            self.incremental_checkpoints,
        );
        counter(
            "delayed_writes",
            "Writes that waited because a data node's disk was behind",
            self.delayed_writes,
        );
    }

    /// A write set is committed.
    #[inline]
    pub(super) fn log_commit(
        &mut self,
        cx: &mut Context,
        moves: &Moves,
        header: &WriteSetHeader,
        epoch: Epoch,
        images: &[u8],
    ) {
        if header.images > 0 {
            let version = Version { epoch, number: header.number };
            if moves.is_mirrored(cx, header) {
                return self.log_mirrored(cx, moves, header.partition, version, images);
            }
            for piece in pieces(images, |reader| Image::parse(reader).map(drop)) {
                let before = self.records.len();
                put_images(header.partition, version, &mut self.records, |out| out.put(piece));
                prefetch_end(&self.records, self.records.len() - before);
                self.hand_over(cx, HANDED_BYTES);
            }
        }
    }

    #[cold]
    fn log_mirrored(
        &mut self,
        cx: &mut Context,
        moves: &Moves,
        partition: PartitionId,
        version: Version,
        images: &[u8],
    ) {
        for piece in pieces(images, |reader| Image::parse(reader).map(drop)) {
            put_mirrored(partition, version, piece, &mut self.records);
            self.hand_over(cx, HANDED_BYTES);
        }
        if cx.partitions.serves(partition) {
            moves.succeed_source(cx, partition);
        }
    }

    /// Voids the rows that the disk may have from an earlier stay of an arriving partition.
    pub fn log_reset(&mut self, cx: &mut Context, partition: PartitionId) {
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::SkipPartitionReset) {
            return;
        }
        put_reset(partition, &mut self.records);
        self.hand_over(cx, HANDED_BYTES);
    }

    /// Rows were copied to this node.
    pub fn log_rows(&mut self, cx: &mut Context, moves: &Moves, partition: PartitionId, rows: &[u8]) {
        for piece in pieces(rows, |reader| CopyRow::parse(reader).map(drop)) {
            put_rows(partition, &mut self.records, |out| out.put(piece));
            self.moved += if moves.is_copying(partition) { piece.len() as u64 } else { 0 };
            self.hand_over(cx, HANDED_BYTES);
        }
    }

    /// A row was removed that the primary has not.
    pub(super) fn log_image(
        &mut self,
        cx: &mut Context,
        partition: PartitionId,
        version: Version,
        image: &Image<'_>,
    ) {
        put_images(partition, version, &mut self.records, |out| image.encode(out));
        self.hand_over(cx, HANDED_BYTES);
    }

    pub fn log_catalog(&mut self, cx: &mut Context, epoch: Epoch, version: u64) {
        put_catalog(epoch, version, &mut self.records);
        self.hand_over(cx, HANDED_BYTES);
    }

    /// Hands over what is logged, if it is that much.
    fn hand_over(&mut self, cx: &mut Context, least: usize) {
        if self.records.len() >= least.max(1) {
            self.append(cx, false);
        }
    }

    /// Hands over what is logged; `urgent`: to be flushed at once.
    fn append(&mut self, cx: &mut Context, urgent: bool) {
        let records = self.take_records(cx);
        cx.effects.push(Effect::Disk(ToDisk::Append { worker: cx.own.worker, records, urgent }));
    }

    /// The worker has logged all its commits up to this epoch.
    fn log_closed(&mut self, cx: &mut Context, epoch: Epoch) {
        let records = self.take_records(cx);
        cx.effects.push(Effect::Disk(ToDisk::Close { worker: cx.own.worker, records, epoch, time: cx.time }));
    }

    fn take_records(&mut self, cx: &mut Context) -> Vec<u8> {
        // The next ones will be about as many.
        let room = Vec::with_capacity(self.records.len() + self.records.len() / 8);
        let records = std::mem::replace(&mut self.records, room);
        assert!(
            records.len() <= PAYLOAD_MAX,
            "{} bytes of records are more than a frame takes",
            records.len()
        );
        self.handed += records.len() as u64;
        if self.moved > 0 {
            cx.effects.push(Effect::Disk(ToDisk::Moved(cx.own.worker, std::mem::take(&mut self.moved))));
        }
        records
    }

    /// Whether it holds all that it has to hold.
    fn is_whole(&self, cx: &Context) -> bool {
        self.loaded
            && (cx.membership.state() >= Some(MemberState::Ready)
                || self.copied.is_some_and(|(view, _)| view == cx.membership.view().number))
    }

    /// An epoch has ended.
    pub fn log_epoch(&mut self, cx: &mut Context) {
        if self.is_whole(cx) && cx.complete > self.logged {
            put_complete(cx.complete, &mut self.records);
            put_time(cx.time, &mut self.records);
            #[cfg(feature = "mutations")]
            if cx.mutated(crate::mutation::Mutation::DurableBeforeFlush) {
                cx.tell_node(Word::Durable(cx.complete));
            }
            self.logged = cx.complete;
            let end = self.handed + self.records.len() as u64;
            self.unflushed.push_back((end, cx.complete));
            self.append(cx, self.is_hurried());
        }
        self.hand_over(cx, 0);
    }

    /// Syncing: all is copied from the primaries of this view.
    pub(super) fn all_copied(&mut self, cx: &mut Context) {
        if self.copied.is_none_or(|(view, _)| view != cx.membership.view().number) {
            // After a system restart, a copy can end before the first epoch has arrived. It has brought the state at the cut.
            let cut = cx.membership.view().cuts.last().map(|cut| cut.epoch).unwrap_or_default();
            let (view, epoch) = (cx.membership.view().number, cx.epoch.max(cut));
            self.copied = Some((view, epoch));
            #[cfg(feature = "mutations")]
            if cx.mutated(crate::mutation::Mutation::UpBeforeDurable) {
                cx.tell_node(Word::Durable(epoch));
                cx.tell_node(Word::Copied(view, epoch));
            }
        }
    }

    /// Whether a large commit can log its next slice. It leaves the last segment to other commits. If it has to wait for a flush,
    /// that starts at once.
    pub fn admit_slice(&mut self, cx: &mut Context, cold: &Cold) -> bool {
        if self.lacks_spare || self.handed - self.flushed > DECIDED_AHEAD_BYTES / u64::from(cx.node_workers())
        {
            self.append(cx, true);
            return false;
        }
        !cold.awaits_spill(cx, 0)
    }

    /// Whether the disk keeps up with what is copied to this node.
    pub fn disk_keeps_up(&self, cx: &Context, cold: &Cold) -> bool {
        self.handed - self.flushed <= COPIED_AHEAD_BYTES && !cold.awaits_spill(cx, 0)
    }
}

impl Worker {
    pub(in crate::worker) fn on_disk(&mut self, message: FromDisk) {
        match message {
            FromDisk::Load(block, horizon) => {
                // It says whose replica this worker is. The node's word may come later.
                self.adopt_view(horizon.view.clone());
                #[cfg(feature = "mutations")]
                let horizon = match self.cx.mutated(crate::mutation::Mutation::RestorePastCut) {
                    true => Arc::new(horizon.past()),
                    false => horizon,
                };
                self.redo.unloaded.push_back((block, horizon));
                self.redo.load_blocks(&mut self.cx, &self.cold);
            }
            FromDisk::LoadEnd(restored) => self.on_load_end(restored),
            FromDisk::Flushed { bytes, lacks_spare } => {
                self.redo.lacks_spare = lacks_spare;
                self.on_flushed(bytes);
            }
            FromDisk::Closed(epoch) => {
                self.closing.note_flushed(epoch);
                self.safety.report(&mut self.cx, epoch);
            }
            FromDisk::Checkpoint => self.redo.begin_checkpoint(&mut self.cx, &self.write_sets, &self.reclaim),
            FromDisk::Log(client, request, result) => answer_stream(&mut self.cx, client, request, &result),
            FromDisk::RowFiles(message) => self.on_row_files(message),
            FromDisk::Budget(bytes) => self.redo.continue_checkpoint(&mut self.cx, &self.reclaim, bytes),
        }
    }

    fn on_flushed(&mut self, bytes: u64) {
        self.redo.flushed = bytes;
        match self.redo.lacks_spare {
            true => self.cx.pacing.unthrottle_writes(),
            false => self.cx.pacing.unthrottle(),
        }
        self.continue_copy_in();
        let mut durable = None;
        while let Some((_, epoch)) = self.redo.unflushed.pop_front_if(|(end, _)| *end <= bytes) {
            durable = Some(epoch);
        }
        let Some(durable) = durable else { return };
        self.cx.tell_node(Word::Durable(durable));
        let view = self.cx.membership.view().number;
        if let Some((copied, epoch)) = self.redo.copied
            && copied == view
            && durable >= epoch
        {
            self.cx.tell_node(Word::Copied(view, epoch));
        }
    }
}
