//! Rows that do not fit the statement's memory.

use std::{cell::Cell, rc::Rc};

use twofold_expr::{
    batch::Batch,
    budget::Kept,
    codec::{put_batch, read_batch},
    error::{SqlError, codes},
    value::Datum,
};
use twofold_proto::wire::Reader;

use super::{Env, TempFile};

/// The number of partitions into which a hash operator splits its input.
pub(super) const PARTITIONS: usize = 32;
/// The memory of the rows that are written together, if the budget allows it.
const BLOCK_BYTES_MAX: usize = 128 << 10;
const BLOCK_BYTES_MIN: usize = 8 << 10;
/// See [`check_growth`]. It allows for a hash table that doubles.
const UNRESERVED_BYTES_MAX: usize = 32 << 20;

/// The size of a block such that `count` buffered blocks take about a quarter of the statement's memory.
pub(super) fn block_bytes(env: &Env<'_>, count: usize) -> usize {
    (env.context.keep().limit() / 4 / count).clamp(BLOCK_BYTES_MIN, BLOCK_BYTES_MAX)
}

/// A batch in memory or in a file.
pub(super) enum Block {
    Memory(Batch),
    Disk { file: SpillFile, offset: u64, length: usize },
}

impl Block {
    /// A copy of its rows.
    pub async fn read(&self) -> Result<Batch, SqlError> {
        let (file, offset, length) = match self {
            Block::Memory(batch) => return Ok(batch.clone()),
            Block::Disk { file, offset, length } => (file, *offset, *length),
        };
        let damaged = || SqlError::new(codes::INTERNAL, "a temporary file is damaged");
        let mut handle = file.0.take().ok_or_else(damaged)?;
        let bytes = handle.read(offset, length).await;
        file.0.set(Some(handle));
        read_batch(&mut Reader::new(&bytes?, "temporary file")).map_err(|_| damaged())
    }

    /// Its rows.
    pub(crate) async fn into_batch(self) -> Result<Batch, SqlError> {
        match self {
            Block::Memory(batch) => Ok(batch),
            block => block.read().await,
        }
    }
}

/// A temporary file that is created by its first write, and closed when its last block is dropped.
#[derive(Clone, Default)]
pub(super) struct SpillFile(Rc<Cell<Option<Box<dyn TempFile>>>>);

impl SpillFile {
    pub async fn write(&self, env: &mut Env<'_>, batch: &Batch) -> Result<Block, SqlError> {
        let mut bytes = Vec::new();
        put_batch(batch, &mut bytes);
        let length = bytes.len();
        let mut handle = self.0.take().map_or_else(|| env.backend.temp_file(), Ok)?;
        let offset = handle.append(bytes).await;
        self.0.set(Some(handle));
        if let Some(trace) = &mut env.trace {
            trace.spilled_bytes += length as u64;
        }
        Ok(Block::Disk { file: self.clone(), offset: offset?, length })
    }
}

/// Batches in their order of arrival: in memory while there is some to spare, and then in a file.
pub(super) struct Spool {
    pub blocks: Vec<Block>,
    /// The number of rows in all blocks.
    pub rows: u64,
    file: SpillFile,
    memory: Kept,
}

impl Spool {
    pub fn new(env: &Env<'_>) -> Spool {
        Spool { blocks: Vec::new(), rows: 0, file: SpillFile::default(), memory: env.context.keep() }
    }

    pub async fn push(&mut self, env: &mut Env<'_>, batch: Batch) -> Result<(), SqlError> {
        if batch.is_empty() {
            return Ok(());
        }
        self.rows += batch.len() as u64;
        let block = match self.memory.more_to_spare(batch.bytes()) {
            true => Block::Memory(batch),
            false => self.file.write(env, &batch).await?,
        };
        self.blocks.push(block);
        Ok(())
    }
}

/// Rows in a file, split by a hash so that equal keys are in the same partition.
pub(super) struct Partitions {
    file: SpillFile,
    parts: Vec<Partition>,
    /// Selects the bits of the hash, so that a partition can be split again.
    level: u32,
    block_bytes: usize,
}

struct Partition {
    blocks: Vec<Block>,
    buffer: Batch,
    bytes: usize,
}

impl Partitions {
    /// The level from which no unused bits of the hash are left.
    pub const LEVELS: u32 = 6;

    pub fn new(env: &Env<'_>, width: usize, level: u32) -> Partitions {
        let part = |_| Partition { blocks: Vec::new(), buffer: Batch::new(width), bytes: 0 };
        let parts = (0..PARTITIONS).map(part).collect();
        Partitions { file: SpillFile::default(), parts, level, block_bytes: block_bytes(env, PARTITIONS) }
    }

    /// Moves a row into its partition's buffer. [`Partitions::write`] must follow after at most a batch of rows.
    pub fn add(&mut self, hash: u64, row: &mut [Datum]) {
        // Hash tables use the lowest and the highest bits.
        let bits = hash >> (24 + self.level * PARTITIONS.ilog2());
        let part = &mut self.parts[bits as usize % PARTITIONS];
        part.bytes += row.iter().map(Datum::bytes).sum::<usize>().max(1);
        part.buffer.push(row.iter_mut().map(std::mem::take));
    }

    /// Writes the buffers that are full.
    pub async fn write(&mut self, env: &mut Env<'_>) -> Result<(), SqlError> {
        for part in self.parts.iter_mut().filter(|part| part.bytes >= self.block_bytes.max(1)) {
            part.blocks.push(self.file.write(env, &part.buffer).await?);
            (part.buffer, part.bytes) = (Batch::new(part.buffer.width()), 0);
        }
        env.pause().await
    }

    /// The blocks of each partition.
    pub async fn finish(mut self, env: &mut Env<'_>) -> Result<Vec<Vec<Block>>, SqlError> {
        self.block_bytes = 0;
        self.write(env).await?;
        Ok(self.parts.into_iter().map(|part| part.blocks).collect())
    }
}

/// Raises a reservation to `bytes`. Returns false, and leaves it unchanged, if the statement has no memory to spare.
pub(super) fn reserve(memory: &mut Kept, bytes: usize) -> bool {
    bytes <= memory.bytes() || memory.more_to_spare(bytes - memory.bytes())
}

/// Charges a hash table of so many bytes and entries. Returns whether its operator must go on in partitions of this level.
pub(super) fn must_spill(
    memory: &mut Kept,
    bytes: usize,
    entries: usize,
    level: u32,
) -> Result<bool, SqlError> {
    // A table no larger than a batch stays in memory, so that every level makes progress.
    if reserve(memory, bytes) || entries <= super::BATCH_ROWS && bytes <= 2 * super::BATCH_BYTES {
        return Ok(false);
    }
    if entries > 1 && level < Partitions::LEVELS {
        return Ok(true);
    }
    memory.more(bytes - memory.bytes()).map(|()| false)
}

/// Passes copies of blocks to a sink.
pub(super) async fn replay<'e>(
    blocks: &[Block],
    env: &mut Env<'e>,
    sink: &mut dyn super::Sink<'e>,
) -> super::Flow {
    for block in blocks {
        sink.push(env, block.read().await?).await?;
        env.pause().await?;
    }
    Ok(())
}

/// Fails if the rows of a single batch have grown a hash table far beyond its reservation, as huge computed keys can.
#[inline]
pub(super) fn check_growth(memory: &mut Kept, bytes: usize) -> Result<(), SqlError> {
    if bytes > memory.bytes() + UNRESERVED_BYTES_MAX { memory.more(bytes - memory.bytes()) } else { Ok(()) }
}
