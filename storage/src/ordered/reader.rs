//! Reads many ranges of an ordered index. A range that begins shortly after the last one needs no descent of the tree.

use std::{cell::Cell, ops::Bound};

use twofold_proto::{ids::PartitionId, prefetch, row::index::EntryRange};

use super::{
    Entry, OrderedIndex, Separator,
    leaf::{Leaf, Sought},
};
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
    /// The current leaf, after its lower bound.
    current: Option<(&'a Separator, &'a Leaf)>,
    /// The next entry in the leaf.
    at: usize,
    scratch: Vec<u8>,
}

impl<'a> IndexReader<'a> {
    pub(crate) fn new(index: &'a OrderedIndex, as_of: AsOf<'a>, arena: &'a Arena) -> IndexReader<'a> {
        as_of.pass_removal(index.emptied);
        IndexReader { index, as_of, arena, current: None, at: 0, scratch: Vec::new() }
    }

    /// The index's count of examined rows.
    pub(crate) fn reads(&self) -> &'a Cell<u64> {
        &self.index.reads
    }

    /// The key of a row's entry.
    pub(crate) fn key(&mut self, row: RowId) -> &[u8] {
        self.index.keys.of_row(self.arena.row(row), &mut self.scratch)
    }

    fn is_below(&mut self, entry: &Entry, key: &Sought<'_>) -> bool {
        key.is_above(entry, &self.index.keys, self.arena, &mut self.scratch)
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
        if let Some((_, leaf)) = self.current.filter(|(_, leaf)| (1..leaf.len()).contains(&self.at)) {
            let key = leaf.sought(key);
            if self.is_below(&leaf[self.at - 1], &key) && !self.is_below(&leaf[leaf.len() - 1], &key) {
                self.at += self.count_below(&leaf[self.at..], &key);
                return false;
            }
        }
        if let Some((bound, leaf)) = self.index.leaves.range(..=Separator::new(key)).next_back() {
            self.as_of.pass_removal(leaf.removal);
            self.current = Some((bound, leaf));
            self.at = leaf.count_below(key, &self.index.keys, self.arena, &mut self.scratch);
        }
        true
    }

    /// Moves past the next entries of one leaf that are below `to`, and returns them. None are left if it is empty.
    pub(crate) fn next_run(&mut self, to: Option<&[u8]>) -> &'a [Entry] {
        let leaf = loop {
            let after = match self.current {
                Some((_, leaf)) if self.at < leaf.len() => break leaf,
                Some((bound, _)) => Bound::Excluded(bound),
                None => Bound::Unbounded,
            };
            let Some(next) = self.index.leaves.range((after, Bound::Unbounded)).next() else { return &[] };
            self.as_of.pass_removal(next.1.removal);
            (self.current, self.at) = (Some(next), 0);
        };
        let rest = &leaf[self.at..];
        let length = to.map_or(rest.len(), |to| self.count_below(rest, &leaf.sought(to)));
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
                let row = arena.row(entry.row);
                self.as_of.depend_on(row.version().epoch);
                if !visit(self.key(entry.row), entry.partition, row) {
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
                    let row = arena.row(entry.row);
                    self.as_of.depend_on(row.version().epoch);
                    (entry.partition, row)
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
        self.at == self.current.map_or(0, |(_, leaf)| leaf.len())
    }
}
