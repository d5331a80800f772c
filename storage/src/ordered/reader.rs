//! Reads many ranges of an ordered index. A range that begins shortly after the last one needs no descent of the tree.

use std::{cell::Cell, ops::Bound};

use twofold_proto::{ids::PartitionId, index::EntryRange, prefetch};

use super::{Entry, OrderedIndex, Separator, prefix};
use crate::{
    arena::{Arena, RowId, StoredRow},
    versions::AsOf,
};

/// Rows that [`IndexReader::visit`] prefetches ahead.
const ROWS_AHEAD: usize = 8;

/// A position in an ordered index.
#[derive(Debug)]
pub struct IndexReader<'a> {
    index: &'a OrderedIndex,
    as_of: AsOf<'a>,
    arena: &'a Arena,
    /// The lower bound of the current leaf.
    bound: Option<&'a Separator>,
    leaf: &'a [Entry],
    /// The next entry in the leaf.
    at: usize,
    scratch: Vec<u8>,
}

impl<'a> IndexReader<'a> {
    pub(crate) fn new(index: &'a OrderedIndex, as_of: AsOf<'a>, arena: &'a Arena) -> IndexReader<'a> {
        as_of.pass_removal(index.emptied);
        IndexReader { index, as_of, arena, bound: None, leaf: &[], at: 0, scratch: Vec::new() }
    }

    /// The index's count of examined rows.
    pub(crate) fn reads(&self) -> &'a Cell<u64> {
        &self.index.reads
    }

    /// The key of a row's entry.
    pub(crate) fn key(&mut self, row: RowId) -> &[u8] {
        let row = self.arena.row(row);
        if self.index.keys.index.columns.is_empty() {
            return row.key();
        }
        self.scratch.clear();
        self.index.keys.encode_stored(&row, &mut self.scratch);
        &self.scratch
    }

    fn is_below(&mut self, entry: &Entry, key: &Sought<'_>) -> bool {
        if entry.prefix != key.prefix || key.is_short {
            return entry.prefix < key.prefix;
        }
        self.key(entry.row) < key.bytes
    }

    /// How many of the first `entries` are below the key. The cost is logarithmic in the result.
    fn count_below(&mut self, entries: &[Entry], key: &Sought<'_>) -> usize {
        let (mut start, mut step) = (0, 1);
        while entries.get(start + step - 1).is_some_and(|entry| self.is_below(entry, key)) {
            start += step;
            step *= 2;
        }
        let end = entries.len().min(start + step - 1);
        start + entries[start..end].partition_point(|entry| self.is_below(entry, key))
    }

    /// Moves to the first entry that is not below `key`. Returns whether that took a descent of the tree.
    pub(crate) fn seek(&mut self, key: &[u8]) -> bool {
        let (key, leaf) = (Sought::new(key), self.leaf);
        let is_ahead = self.at > 0
            && self.at < leaf.len()
            && self.is_below(&leaf[self.at - 1], &key)
            && !self.is_below(&leaf[leaf.len() - 1], &key);
        if is_ahead {
            self.at += self.count_below(&leaf[self.at..], &key);
            return false;
        }
        let mut below = self.index.leaves.range(..=Separator::new(key.bytes));
        if let Some((bound, leaf)) = below.next_back() {
            self.as_of.pass_removal(leaf.removal);
            let leaf = &leaf.entries[..];
            (self.bound, self.leaf) = (Some(bound), leaf);
            self.at = leaf.partition_point(|entry| self.is_below(entry, &key));
        }
        true
    }

    /// Moves past the next entries of one leaf that are below `to`, and returns them. None are left if it is empty.
    pub(crate) fn next_run(&mut self, to: Option<&[u8]>) -> &'a [Entry] {
        while self.at == self.leaf.len() {
            let mut above = self
                .index
                .leaves
                .range((self.bound.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
            let Some((bound, leaf)) = above.next() else { return &[] };
            self.as_of.pass_removal(leaf.removal);
            (self.bound, self.leaf, self.at) = (Some(bound), &leaf.entries, 0);
        }
        let rest = &self.leaf[self.at..];
        let length = to.map_or(rest.len(), |to| self.count_below(rest, &Sought::new(to)));
        self.at += length;
        &rest[..length]
    }

    /// Calls `visit` with the key, partition and row of each entry from `from` to before `to`, until it returns false.
    pub fn visit(
        &mut self,
        from: &[u8],
        to: Option<&[u8]>,
        mut visit: impl FnMut(&[u8], PartitionId, StoredRow<'a>) -> bool,
    ) {
        let arena = self.arena;
        self.seek(from);
        loop {
            let run = self.next_run(to);
            let mut ahead = run.iter().map(|entry| prefetch::lines(arena.cell(entry.row)));
            ahead.by_ref().take(ROWS_AHEAD).for_each(drop);
            for entry in run {
                ahead.next();
                self.index.count_read();
                if !visit(self.key(entry.row), entry.partition, arena.row(entry.row)) {
                    return;
                }
            }
            if run.is_empty() || !self.is_at_end_of_leaf() {
                return;
            }
        }
    }

    /// Calls `visit` for each entry of a range, with its partition and row if the partition passes `is_read`. Returns the key of the
    /// entry for which it has returned false.
    #[doc(hidden)]
    pub fn scan(
        &mut self,
        range: &EntryRange,
        is_read: impl Fn(PartitionId) -> bool,
        mut visit: impl FnMut(Option<(PartitionId, StoredRow<'a>)>) -> bool,
    ) -> Option<Vec<u8>> {
        let arena = self.arena;
        self.seek(&range.from);
        loop {
            let run = self.next_run(range.to.as_deref());
            let read = run.iter().filter(|entry| is_read(entry.partition));
            let mut ahead = read.map(|entry| prefetch::lines(arena.cell(entry.row)));
            ahead.by_ref().take(ROWS_AHEAD).for_each(drop);
            for entry in run {
                let row = is_read(entry.partition).then(|| {
                    ahead.next();
                    self.index.count_read();
                    (entry.partition, arena.row(entry.row))
                });
                if !visit(row) {
                    return Some(self.key(entry.row).to_vec());
                }
            }
            if run.is_empty() || !self.is_at_end_of_leaf() {
                return None;
            }
        }
    }

    /// If not, the last run has ended at its upper bound.
    pub(crate) fn is_at_end_of_leaf(&self) -> bool {
        self.at == self.leaf.len()
    }
}

/// A key to compare entries with.
struct Sought<'k> {
    bytes: &'k [u8],
    prefix: u64,
    /// Whether every entry with the same prefix begins with the key, so that its row need not be read. Prefixes are padded
    /// with zeros, which rules out keys that end with one.
    is_short: bool,
}

impl<'k> Sought<'k> {
    fn new(bytes: &'k [u8]) -> Sought<'k> {
        let is_short = bytes.len() <= size_of::<u64>() && bytes.last() != Some(&0);
        Sought { bytes, prefix: prefix(bytes), is_short }
    }
}
