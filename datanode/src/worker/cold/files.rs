//! Appends blocks of rows to the worker's row files, and releases the files that it no longer needs.

use std::collections::{BTreeMap, VecDeque};

use twofold_proto::time::{Duration, Time};
use twofold_storage::{arena::ColdUsage, cold::Address, store::RowHandle};

use super::{Cold, tell_row_files};
use crate::{disk::ToRowFiles, worker::context::Context};

/// Blocks of one stream that are being written at once.
const BLOCKS_IN_FLIGHT: usize = 4;
/// A block is at most one part in this many of `data_memory`.
const BLOCKS_PER_MEMORY: u64 = 128;
/// Files grow with the data, so that there are about this many.
const FILES: u64 = 64;
const FILE_BYTES_MAX: u64 = 256 << 20;
/// The pause after a write that found the disk full.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Requests stop waiting for a disk that has not finished a write in this time.
const STALLED_AFTER: Duration = Duration::from_secs(10);

/// Rows that have survived a compaction tend to live longer than others, so they get files of their own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stream {
    Spill,
    Compaction,
}

#[derive(Debug, Default)]
pub(super) struct File {
    /// Its size, or this worker's share of it.
    pub bytes: u64,
    pub is_damaged: bool,
    /// Whether another worker that shared it has released it.
    pub is_abandoned: bool,
    /// It is not compacted again before this time.
    pub rests_until: Time,
}

#[derive(Debug, Default)]
struct Block {
    rows: Vec<(RowHandle, Address)>,
    /// The memory of these rows.
    memory: u64,
    since: Time,
}

#[derive(Debug, Default)]
struct Output {
    file: Option<u32>,
    /// The block being filled. Its addresses are relative to `bodies`.
    block: Block,
    bodies: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct Files {
    has_adopted: bool,
    pub all: BTreeMap<u32, File>,
    /// The number of the next file, and the distance to the one after it.
    pub numbers: Option<(u32, u32)>,
    /// The size of the released files that checkpoints still need.
    pub released_bytes: u64,
    /// By [`Stream`].
    outputs: [Output; 2],
    in_flight: VecDeque<(Stream, u32, Block)>,
    retry_at: Time,
}

impl Files {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty() && self.released_bytes == 0
    }

    pub fn bytes(&self) -> u64 {
        self.all.values().map(|file| file.bytes).sum::<u64>() + self.released_bytes
    }

    /// Adopts the files of earlier incarnations. One that is smaller than its rows is missing or truncated. A file that is named
    /// again must be vacated.
    pub fn adopt(&mut self, shares: Vec<(u32, u64)>, usage: &ColdUsage) {
        let is_repeated = std::mem::replace(&mut self.has_adopted, true);
        for (number, bytes) in shares {
            if is_repeated {
                self.all.entry(number).and_modify(|file| file.is_abandoned = true);
                continue;
            }
            let is_damaged = usage.files.get(&number).is_some_and(|live| *live > bytes);
            self.all.insert(number, File { bytes, is_damaged, ..File::default() });
        }
    }

    pub(crate) fn note_damage(&mut self, number: u32) {
        self.all.entry(number).and_modify(|file| file.is_damaged = true);
        self.close(number);
    }

    /// Stops appending to a file.
    pub fn close(&mut self, number: u32) {
        self.outputs.iter_mut().for_each(|output| _ = output.file.take_if(|open| *open == number));
    }

    pub fn is_working(&self, now: Time) -> bool {
        self.numbers.is_some()
            && now >= self.retry_at
            && self.in_flight.front().is_none_or(|(.., block)| now.since(block.since) < STALLED_AFTER)
    }

    fn blocks_of(&self, stream: Stream) -> impl Iterator<Item = &Block> {
        self.in_flight.iter().filter(move |(of, ..)| *of == stream).map(|(.., block)| block)
    }

    pub(crate) fn takes_rows(&self, stream: Stream, now: Time) -> bool {
        self.is_working(now) && self.blocks_of(stream).count() < BLOCKS_IN_FLIGHT
    }

    pub(crate) fn is_writing(&self, stream: Stream) -> bool {
        self.blocks_of(stream).next().is_some()
    }

    pub(crate) fn is_being_written(&self, number: u32) -> bool {
        self.in_flight.iter().any(|(_, file, _)| *file == number)
    }

    /// The memory of the cached rows that are on their way to disk.
    pub(crate) fn spilling_bytes(&self) -> u64 {
        self.blocks_of(Stream::Spill)
            .chain([&self.outputs[Stream::Spill as usize].block])
            .map(|block| block.memory)
            .sum()
    }

    /// When the first row was added to the block being filled.
    pub(crate) fn waiting_since(&self, stream: Stream) -> Option<Time> {
        let block = &self.outputs[stream as usize].block;
        (!block.rows.is_empty()).then_some(block.since)
    }

    pub fn append(&mut self, stream: Stream, row: RowHandle, body: &[u8], now: Time) {
        let Output { block, bodies, .. } = &mut self.outputs[stream as usize];
        if block.rows.is_empty() {
            block.since = now;
        }
        block.memory += row.memory(body);
        let address = if stream == Stream::Compaction { row.address() } else { Address::of(body) };
        block.rows.push((row, Address { offset: bodies.len() as u32, ..address }));
        bodies.extend_from_slice(body);
    }
}

impl Cold {
    /// Writes the block of a stream, if it has at least so many bytes.
    pub(super) fn write_block(&mut self, cx: &mut Context, stream: Stream, least: usize) {
        let Files { all, numbers, outputs, in_flight, .. } = &mut self.files;
        let output = &mut outputs[stream as usize];
        let Some((next, stride)) = numbers.as_mut().filter(|_| output.bodies.len() >= least) else { return };
        let number = *output.file.get_or_insert_with(|| {
            std::mem::replace(
                next,
                next.checked_add(*stride).expect("a node writes fewer than 2^32 row files"),
            )
        });
        let spare = Vec::with_capacity(output.bodies.len() * 5 / 4);
        let (mut bodies, mut block) =
            (std::mem::replace(&mut output.bodies, spare), std::mem::take(&mut output.block));
        bodies.resize(bodies.len().next_multiple_of(cx.spill_limits.alignment), 0);
        let file = all.entry(number).or_default();
        let offset = file.bytes as u32;
        file.bytes += bodies.len() as u64;
        for (_, address) in &mut block.rows {
            (address.file, address.offset) = (number, offset + address.offset);
        }
        in_flight.push_back((stream, number, block));

        // The space that is reserved for a compaction must hold a whole file.
        let live = cx.store.cold_usage().live_bytes();
        let most = (live / FILES).min(cx.store.data_memory() / 4).min(FILE_BYTES_MAX);
        output.file.take_if(|_| file.bytes >= most.max(cx.spill_limits.file_bytes_min as u64));
        self.counts.written_bytes += bodies.len() as u64;
        if let Some(compaction) = &mut self.compaction {
            compaction.written[stream as usize] += bodies.len();
        }
        tell_row_files(cx, ToRowFiles::Write(number, offset, bodies));
    }

    pub(super) fn on_block_written(&mut self, cx: &mut Context, is_written: bool) {
        let (_, number, block) = self.files.in_flight.pop_front().expect("a block was being written");
        let mut cell = Vec::new();
        for (row, address) in &block.rows {
            #[cfg(feature = "mutations")]
            let row = &cx.store.unchecked(row, cx.mutated(crate::mutation::Mutation::InstallStaleAddress));
            cx.store.finish_write(row, is_written.then_some(*address), &mut cell);
        }
        if !is_written {
            self.files.close(number);
            self.files.retry_at = cx.now + RETRY_AFTER;
        }
        self.spill.wake();
    }

    /// Releases the files that no row, retained version, read or write refers to.
    pub(super) fn release_files(&mut self, cx: &mut Context) {
        let files = &mut self.files;
        let is_needed = |number: u32| {
            let (is_retained, is_read) =
                (cx.store.versions().needs_file(number), self.fetches.needs_file(number));
            #[cfg(feature = "mutations")]
            let (is_retained, is_read) = (
                is_retained && cx.mutation != Some(crate::mutation::Mutation::ReleaseRetainedRows),
                is_read && cx.mutation != Some(crate::mutation::Mutation::ReleaseUnderReads),
            );
            cx.store.cold_usage().files.contains_key(&number)
                || is_retained
                || is_read
                || self.compaction.as_ref().is_some_and(|compaction| compaction.needs_file(number))
                || files.is_being_written(number)
        };
        let unused: Vec<u32> = files.all.keys().copied().filter(|&number| !is_needed(number)).collect();
        for &number in &unused {
            files.released_bytes += files.all.remove(&number).expect("just listed").bytes;
            files.close(number);
        }
        if !unused.is_empty() {
            // The files are deleted after the next checkpoint, which must therefore replace all that refer to them.
            cx.store.forget_changes();
            tell_row_files(cx, ToRowFiles::Release(unused));
        }
    }
}

pub(super) fn block_bytes(cx: &Context) -> usize {
    cx.spill_limits.block_bytes.min((cx.store.data_memory() / BLOCKS_PER_MEMORY) as usize).max(1)
}
