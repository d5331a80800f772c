//! The input rows of window functions, by their number in the whole input.

use std::{collections::VecDeque, mem::take};

use twofold_expr::{batch::Batch, budget::Kept, error::SqlError, expression::tree::Expr, key, value::Datum};
use twofold_sql_bind::tree::Window;

use crate::{
    Env,
    spill::{Block, SpillFile, block_bytes, reserve},
};

/// The rows that are read between two pauses.
const READS_PER_PAUSE: u32 = 4096;
/// The places at which one function reads: the start of its frame, the end, and an aggregate's pass in between.
const READERS_PER_FUNCTION: usize = 3;

/// How a row relates to the one before it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Boundary {
    /// They are peers.
    None,
    /// They differ in ORDER BY only.
    Peers,
    /// They are in different partitions.
    Partition,
}

struct Page {
    /// The number of its first row.
    first: u64,
    /// Each row has its [`Boundary`] as an additional column.
    rows: Block,
    /// The number of the row after its last.
    end: u64,
    /// The memory that it is charged.
    bytes: usize,
}

pub(super) struct Buffer<'e> {
    /// The number of rows so far, including released ones.
    pub len: u64,
    /// The number of columns.
    pub width: usize,
    /// Whether the input has ended.
    pub is_complete: bool,
    pages: VecDeque<Page>,
    memory: Kept,
    file: SpillFile,
    /// Copies of pages in the file, with their first row and their bytes. The last one was used most recently.
    cache: Vec<(u64, Batch, usize)>,
    cache_pages: usize,
    /// Reserved before the input runs, because the operators below take what memory they find.
    cache_memory: Kept,
    page_bytes: usize,
    reads: u32,
    /// The keys of PARTITION BY, then those of ORDER BY.
    keys: Vec<&'e Expr>,
    partition_keys: usize,
    /// Their values in the latest row.
    latest: Option<Vec<Datum>>,
}

impl<'e> Buffer<'e> {
    pub fn new(env: &Env<'_>, windows: &'e [Window]) -> Buffer<'e> {
        let (partition, order) =
            windows.first().map_or((&[][..], &[][..]), |window| (&window.partition, &window.order));
        let cache_pages = 1 + READERS_PER_FUNCTION * windows.len();
        let (page_bytes, mut cache_memory) = (block_bytes(env, 4 * cache_pages), env.context.keep());
        // A page ends with the row that fills it, so it can be somewhat larger.
        reserve(&mut cache_memory, (cache_pages + 1) * page_bytes);
        Buffer {
            len: 0,
            width: 0,
            is_complete: false,
            pages: VecDeque::new(),
            memory: env.context.keep(),
            file: SpillFile::default(),
            cache: Vec::new(),
            cache_pages,
            cache_memory,
            page_bytes,
            reads: 0,
            keys: partition.iter().chain(order.iter().map(|order| &order.expr)).collect(),
            partition_keys: partition.len(),
            latest: None,
        }
    }

    pub async fn append(&mut self, env: &mut Env<'_>, mut batch: Batch) -> Result<(), SqlError> {
        self.width = batch.width();
        let (mut rows, mut bytes, mut keys) = (Batch::new(self.width + 1), 0, Vec::new());
        for index in 0..batch.len() {
            let row = batch.row_mut(index);
            keys.clear();
            for key in &self.keys {
                keys.push(key.evaluate(row, &env.context)?);
            }
            let boundary = Datum::Int(self.boundary_before(&keys) as i64);
            keys = self.latest.replace(keys).unwrap_or_default();
            bytes += boundary.bytes() + row.iter().map(Datum::bytes).sum::<usize>();
            rows.push(row.iter_mut().map(take).chain([boundary]));
            if bytes >= self.page_bytes || index + 1 == batch.len() {
                let rows = std::mem::replace(&mut rows, Batch::new(self.width + 1));
                self.push_page(env, rows, take(&mut bytes)).await?;
            }
        }
        Ok(())
    }

    fn boundary_before(&self, keys: &[Datum]) -> Boundary {
        let split = self.partition_keys;
        match &self.latest {
            Some(latest) if key::equal(latest, keys) => Boundary::None,
            Some(latest) if key::equal(&latest[..split], &keys[..split]) => Boundary::Peers,
            _ => Boundary::Partition,
        }
    }

    async fn push_page(&mut self, env: &mut Env<'_>, rows: Batch, bytes: usize) -> Result<(), SqlError> {
        let first = self.len;
        self.len += rows.len() as u64;
        let (rows, bytes) = match self.memory.more_to_spare(bytes) {
            true => (Block::Memory(rows), bytes),
            false => (self.file.write(env, &rows).await?, 0),
        };
        self.pages.push_back(Page { first, rows, end: self.len, bytes });
        Ok(())
    }

    /// Frees the pages that have only rows before `row`.
    pub fn release(&mut self, row: u64) {
        let unneeded = self.pages.partition_point(|page| page.end <= row);
        self.memory.less(self.pages.drain(..unneeded).map(|page| page.bytes).sum());
        self.cache.retain(|(first, rows, _)| first + rows.len() as u64 > row);
    }

    /// A row that has been appended and not released, followed by its boundary.
    async fn stored(&mut self, env: &mut Env<'_>, row: u64) -> Result<&[Datum], SqlError> {
        self.reads += 1;
        if self.reads == READS_PER_PAUSE {
            self.reads = 0;
            env.pause().await?;
        }
        let page = &self.pages[self.pages.partition_point(|page| page.end <= row)];
        let index = (row - page.first) as usize;
        if let Block::Memory(rows) = &page.rows {
            return Ok(rows.row(index));
        }
        match self.cache.iter().rposition(|(first, ..)| *first == page.first) {
            Some(cached) => self.cache[cached..].rotate_left(1),
            None => {
                if self.cache.len() == self.cache_pages {
                    self.cache.remove(0);
                }
                let rows = page.rows.read().await?;
                let bytes = rows.bytes();
                let total = bytes + self.cache.iter().map(|(.., bytes)| bytes).sum::<usize>();
                self.cache_memory.more(total.saturating_sub(self.cache_memory.bytes()))?;
                self.cache.push((page.first, rows, bytes));
            }
        }
        Ok(self.cache[self.cache.len() - 1].1.row(index))
    }

    pub async fn row(&mut self, env: &mut Env<'_>, row: u64) -> Result<&[Datum], SqlError> {
        let width = self.width;
        Ok(&self.stored(env, row).await?[..width])
    }

    pub async fn boundary(&mut self, env: &mut Env<'_>, row: u64) -> Result<Boundary, SqlError> {
        Ok(match self.stored(env, row).await?.last() {
            Some(&Datum::Int(stored)) if stored == Boundary::None as i64 => Boundary::None,
            Some(&Datum::Int(stored)) if stored == Boundary::Peers as i64 => Boundary::Peers,
            _ => Boundary::Partition,
        })
    }

    pub async fn evaluate(&mut self, env: &mut Env<'_>, expr: &Expr, row: u64) -> Result<Datum, SqlError> {
        expr.evaluate(self.row(env, row).await?, &env.context)
    }
}
