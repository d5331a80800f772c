//! Records when the rows of cache tables were last used, and samples them for eviction.
//!
//! Time is counted in *generations*, each of which ends when a share of the cache has been filled with new rows. A row's
//! header holds the generation of its last use. The count wraps, so a row can look younger than it is, but never older.

use std::cell::RefCell;

use twofold_proto::{
    ids::{PartitionId, TableId},
    prefetch,
};

use super::{OfTable, Store};
use crate::arena::{Arena, GENERATIONS, RowId, StoredRow};
use crate::place::Place;

/// Generations in which a full cache is replaced. Unused rows are evicted long before their count wraps.
const GENERATIONS_PER_FILL: u64 = 12;

#[derive(Debug, Default)]
pub(super) struct Recency {
    /// The cache tables and their dependents, ascending.
    tables: Vec<TableId>,
    /// Tables whose rows count towards the cache, but only go with a row of a cache table.
    dependents: Vec<TableId>,
    generation: u8,
    /// Bytes of new rows in this generation.
    added: u64,
    /// Bytes that are not available to cache tables.
    unavailable: u64,
    /// Rows whose read is not yet in their header, because readers share the store.
    reads: RefCell<Vec<(Place, RowId)>>,
}

impl Recency {
    #[inline]
    pub fn covers(&self, table: TableId) -> bool {
        !self.tables.is_empty() && self.tables.binary_search(&table).is_ok()
    }

    #[inline(never)]
    pub fn read(&self, place: Place, id: RowId, row: StoredRow<'_>) {
        if row.generation() != self.generation {
            self.reads.borrow_mut().push((place, id));
        }
    }

    #[inline]
    pub fn written(&mut self, table: TableId, id: RowId, is_new: bool, arena: &mut Arena) {
        if self.covers(table) {
            self.record_write(id, is_new, arena);
        }
    }

    #[inline(never)]
    fn record_write(&mut self, id: RowId, is_new: bool, arena: &mut Arena) {
        self.added += u64::from(is_new) * u64::from(arena.units(id)) * 8;
        if self.added > arena.data_memory().saturating_sub(self.unavailable) / GENERATIONS_PER_FILL {
            (self.generation, self.added) = ((self.generation + 1) % GENERATIONS, 0);
        }
        arena.set_generation(id, self.generation);
    }
}

/// A sampled row of a cache table. It is valid until the store changes.
#[derive(Clone, Copy, Debug)]
pub struct Candidate {
    /// Its table, partition and tag.
    pub place: Place,
    id: RowId,
}

impl Store {
    /// Sets the tables whose key reads and writes are recorded. The rows of `dependents` are never sampled.
    pub fn set_caches(&mut self, mut tables: Vec<TableId>, dependents: Vec<TableId>) {
        tables.extend(&dependents);
        tables.sort_unstable();
        (self.recency.tables, self.recency.dependents) = (tables, dependents);
    }

    /// Sets the bytes that the rows of cache tables can grow to, which determines the length of a generation.
    pub fn set_cache_capacity(&mut self, bytes: u64) {
        self.recency.unavailable = self.data_memory().saturating_sub(bytes);
    }

    /// Marks the rows that [`Store::read`] has returned since the last call as recently used. Call it in each event-loop iteration.
    pub fn record_reads(&mut self) {
        while let Some((Place { table, partition, tag }, id)) = self.recency.reads.get_mut().pop() {
            let group =
                self.fragment(table, partition).and_then(|fragment| fragment.groups(tag.into()).next());
            if group.is_some_and(|group| group.rows.iter().any(|entry| entry.row() == id)) {
                self.arena.set_generation(id, self.recency.generation);
            }
        }
    }

    /// What [`Store::used_bytes`] would be after a compaction.
    pub fn live_bytes(&self) -> u64 {
        self.arena.live_bytes()
    }

    /// The bytes of rows to delete before at most this share of the row IDs is in use.
    pub fn bytes_beyond_ids(&self, percent: u64) -> u64 {
        self.arena.bytes_beyond_ids(percent)
    }

    fn cache_fragments(&self, partition: PartitionId) -> impl Iterator<Item = &OfTable> + Clone {
        let fragments = self.partitions[usize::from(partition.0)].iter();
        fragments.filter(|of| self.recency.covers(of.table) && !of.fragment.is_empty())
    }

    /// The memory of a partition's rows in cache tables.
    pub fn cache_bytes(&self, partition: PartitionId) -> u64 {
        self.cache_fragments(partition).map(|of| u64::from(of.units) * 8).sum()
    }

    /// Appends about `rows` distinct rows of a partition's cache tables, in proportion to their row counts, from a tag on.
    pub fn sample(&self, partition: PartitionId, tag: u32, rows: usize, sample: &mut Vec<Candidate>) {
        let fragments =
            self.cache_fragments(partition).filter(|of| !self.recency.dependents.contains(&of.table));
        let total: usize = fragments.clone().map(|of| of.fragment.len()).sum();
        // Carrying the remainders gives small tables their chance without favoring them.
        let mut carry = tag as usize % total.max(1);
        for OfTable { table, fragment, .. } in fragments {
            carry += fragment.len() * rows.min(total);
            let entries = fragment.groups(tag.into()).chain(fragment.groups(0)).flat_map(|group| group.rows);
            for entry in entries.take(carry / total) {
                prefetch::element(self.arena.cell(entry.row()), 0);
                sample.push(Candidate {
                    place: Place { table: *table, partition, tag: entry.tag() },
                    id: entry.row(),
                });
            }
            carry %= total;
        }
    }

    /// A candidate's row, and the generations since its last use.
    pub fn examine(&self, candidate: Candidate) -> (StoredRow<'_>, u8) {
        let row = self.arena.row(candidate.id);
        (row, self.recency.generation.wrapping_sub(row.generation()) % GENERATIONS)
    }

    /// The memory of a candidate's row.
    pub fn size_of(&self, candidate: Candidate) -> u64 {
        u64::from(self.arena.units(candidate.id)) * 8
    }
}
