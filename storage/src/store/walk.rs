//! Feeds rows to one step of a query scan.
//!
//! Rows are collected in batches, so that each can be prefetched some rows before it is visited. A walk stops at a
//! *position*, which depends only on the row's contents: any replica can continue from it, whatever has changed meanwhile.

use std::{cell::Cell, cmp::Ordering};

use twofold_proto::{
    catalog::schema::Schema,
    ids::{IndexId, PartitionId, TableId},
    message::{ALL_TAGS, QueryReq, StepRange, StepSource},
    partition_set::PartitionSet,
    placement::KeyHash,
    wire::Writer,
};

use super::Store;
use crate::place::Place;
use crate::{
    arena::{RowId, StoredRow},
    fragment::row_tag,
    ordered::IndexReader,
    versions::{AsOf, Merger, OldEntry, fragment_position},
};

/// Rows after which a batch is complete. A step that stops early has collected the rest in vain.
const BATCH_ROWS: usize = 256;
/// Work after which a batch is complete.
const BATCH_WORK: u64 = 1024;
/// Keys that are looked up together.
const BATCH_KEYS: usize = 32;
/// Rows that are prefetched ahead.
const ROWS_AHEAD: usize = 12;

// Work is counted in units of about 10 ns.
const ROW_WORK: u64 = 2;
pub(super) const KEY_WORK: u64 = 12;
const FRAGMENT_WORK: u64 = 8;
const NEAR_SEEK_WORK: u64 = 10;
const FAR_SEEK_WORK: u64 = 60;
const OLD_ROW_WORK: u64 = 20;
const ENTRIES_PER_UNIT: u64 = 4;

/// What a search index knows of a candidate's score.
#[derive(Clone, Copy, Debug, Default)]
pub struct Score {
    /// At least its score.
    pub bound: f32,
    /// Whether no other row has its tag, so that the bound comes from its own postings.
    pub is_alone: bool,
}

/// Receives the rows of a walk.
pub trait Visitor<'a> {
    /// Adds the walk's own work to the step's, in units of about 10 ns.
    fn charge(&mut self, work: u64);

    /// Whether the step should end. A walk makes some progress before it asks.
    fn is_full(&self) -> bool;

    /// Takes a row, which may have expired. `at_start` tells whether it is exactly at the position where the walk began.
    /// Returns false to end the walk at this row.
    fn visit(&mut self, partition: PartitionId, row: StoredRow<'a>, at_start: bool) -> bool;

    /// Like [`Visitor::visit`], for the current version of a candidate of a search.
    fn visit_scored(
        &mut self,
        partition: PartitionId,
        row: StoredRow<'a>,
        at_start: bool,
        _score: Score,
    ) -> bool {
        self.visit(partition, row, at_start)
    }
}

/// Where a walk has ended.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Stop {
    /// How many items of the source are finished.
    pub finished: usize,
    /// The position within the next item; empty at its start.
    pub position: Vec<u8>,
    /// The rows that [`StepSource::Count`] has counted.
    pub count: u64,
}

#[derive(Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub item: u32,
    pub partition: PartitionId,
    /// Set by walks in hash order only.
    pub tag: u32,
    pub row: RowId,
    /// Set if the source [has scores](Source::HAS_SCORES).
    pub score: Score,
    /// The counter of the fragment or index that found the row.
    pub reads: &'a Cell<u64>,
}

pub(super) trait Source<'a> {
    const HAS_SCORES: bool = false;

    /// Appends the next rows, if any, and returns the work done. Always advances.
    fn fill(&mut self, batch: &mut Vec<Candidate<'a>>) -> u64;

    fn is_exhausted(&self) -> bool;

    fn position(&mut self, candidate: &Candidate<'a>) -> Vec<u8>;

    /// Compares a position in the candidate's item with the candidate's own.
    fn compare(&mut self, position: &[u8], candidate: &Candidate<'a>) -> Ordering;

    /// Where to continue after all rows that were appended.
    fn stop(&mut self) -> Stop;
}

impl Store {
    /// A reader of an ordered index; `None` if the index does not exist or is not built yet.
    pub fn index_reader(&self, table: TableId, index: IndexId) -> Option<IndexReader<'_>> {
        self.index_reader_as_of(self.latest(), table, index)
    }

    /// Likewise in a snapshot. The caller merges the reader's entries with the retained versions.
    pub fn index_reader_as_of<'a>(
        &'a self,
        as_of: AsOf<'a>,
        table: TableId,
        index: IndexId,
    ) -> Option<IndexReader<'a>> {
        Some(IndexReader::new(self.indexes.get_built(table, index)?, as_of, &self.arena))
    }

    /// Visits the rows of a step's source in its partitions, from a position in the first item. The partitions must
    /// exist. Returns `None` if the step's index does not exist or is not built yet.
    pub fn walk<'a>(
        &'a self,
        as_of: AsOf<'a>,
        schema: &Schema,
        step: &QueryReq<'_>,
        from: &[u8],
        visitor: &mut impl Visitor<'a>,
    ) -> Option<Stop> {
        let partitions = &step.partitions;
        let fragments = |tags| Fragments::new(self, schema.id, partitions, tags, from);
        let within = |wanted: Option<PartitionId>, entry: OldEntry<'a>| {
            let is_read =
                partitions.contains(entry.partition) && wanted.is_none_or(|id| id == entry.partition);
            OldEntry { row: entry.row.filter(|_| is_read), ..entry }
        };
        Some(match &step.source {
            StepSource::Count => {
                self.watch.pass_count(schema.id);
                self.drain(fragments(0), AsOf::LATEST.merger(std::iter::empty()), from, visitor)
            }
            StepSource::Fragments(tags) => {
                as_of.pass_table(schema.id);
                let is_sampled = |entry: &OldEntry<'_>| {
                    entry.position[2..6] < tags.to_be_bytes()[4..] || *tags >= ALL_TAGS
                };
                let old = as_of
                    .by_place(from, None)
                    .map(|entry| OldEntry { row: entry.row.filter(|_| is_sampled(&entry)), ..entry });
                self.drain(
                    fragments(*tags),
                    as_of.merger(old.map(|entry| within(None, entry))),
                    from,
                    visitor,
                )
            }
            StepSource::Keys(keys) => {
                let old = keys.iter().zip(0..).filter_map(|((hash, key), item)| {
                    let partition = hash.partition(self.partitions.len() as u16);
                    let row = as_of.old_row(partition, row_tag(schema, hash, key), key)?;
                    Some(within(None, OldEntry { item, position: &[], partition, row: Some(row) }))
                });
                self.drain(
                    Keys { store: self, as_of, schema, partitions, keys, next: 0 },
                    as_of.merger(old),
                    from,
                    visitor,
                )
            }
            StepSource::Ranges(ranges) => {
                let index = step.target.index?;
                let reader = self.index_reader_as_of(as_of, schema.id, index)?;
                let old = ranges.iter().zip(0..).flat_map(|(range, item)| {
                    let start = if item == 0 { range.from.max(from) } else { range.from };
                    as_of
                        .by_index(index, start, range.to)
                        .map(move |entry| within(range.partition, OldEntry { item, ..entry }))
                });
                self.drain(
                    Ranges { reader, partitions, ranges, from, next: 0, last: None },
                    as_of.merger(old),
                    from,
                    visitor,
                )
            }
        })
    }

    pub(super) fn drain<'a, S: Source<'a>>(
        &'a self,
        mut source: S,
        mut merger: Merger<'a, '_>,
        from: &[u8],
        visitor: &mut impl Visitor<'a>,
    ) -> Stop {
        let mut batch = Vec::new();
        let mut is_first = true;
        while !source.is_exhausted() {
            batch.clear();
            visitor.charge(source.fill(&mut batch));
            let mut ahead = batch.iter().map(|candidate| self.arena.prefetch(candidate.row));
            ahead.by_ref().take(ROWS_AHEAD).for_each(drop);
            for candidate in &batch {
                ahead.next();
                let mut order = |old: &OldEntry<'_>| {
                    old.item.cmp(&candidate.item).then_with(|| source.compare(old.position, candidate))
                };
                while let Some(old) = merger.before(&mut order) {
                    if let Some(stop) = visit_old(old, from, std::mem::take(&mut is_first), visitor) {
                        return stop;
                    }
                }
                let row = merger.resolve(self.arena.row(candidate.row), order);
                let at_start = is_first && candidate.item == 0 && source.position(candidate) == from;
                let is_done = (is_first || !visitor.is_full()) && {
                    candidate.reads.set(candidate.reads.get() + 1);
                    visitor.charge(ROW_WORK);
                    row.is_none_or(|row| {
                        // The score is that of the current version.
                        match S::HAS_SCORES && row.version() == self.arena.row(candidate.row).version() {
                            true => visitor.visit_scored(candidate.partition, row, at_start, candidate.score),
                            false => visitor.visit(candidate.partition, row, at_start),
                        }
                    })
                };
                if !is_done {
                    let position = source.position(candidate);
                    return Stop { finished: candidate.item as usize, position, count: 0 };
                }
                is_first = false;
            }
            if visitor.is_full() {
                break;
            }
        }
        let stop = source.stop();
        while let Some(old) =
            merger.before(|old| (old.item as usize, old.position).cmp(&(stop.finished, &stop.position)))
        {
            if let Some(stop) = visit_old(old, from, std::mem::take(&mut is_first), visitor) {
                return stop;
            }
        }
        stop
    }
}

/// Visits a retained version, or returns the end of the walk at it.
fn visit_old<'a>(
    old: OldEntry<'a>,
    from: &[u8],
    is_first: bool,
    visitor: &mut impl Visitor<'a>,
) -> Option<Stop> {
    let at_start = is_first && old.item == 0 && old.position == from;
    let is_done = (is_first || !visitor.is_full()) && {
        visitor.charge(OLD_ROW_WORK);
        old.row.is_none_or(|row| visitor.visit(old.partition, row, at_start))
    };
    (!is_done).then(|| Stop { finished: old.item as usize, position: old.position.to_vec(), count: 0 })
}

/// Compares a position in hash order with a candidate's.
pub(super) fn compare_places(position: &[u8], candidate: &Candidate<'_>, store: &Store) -> Ordering {
    let (partition, tag) = (candidate.partition.0.to_be_bytes(), candidate.tag.to_be_bytes());
    let key = store.arena.row(candidate.row).key();
    (&position[..2], &position[2..6], &position[6..]).cmp(&(&partition, &tag, key))
}

/// Rows by partition, tag and key. A position is those three, big-endian.
struct Fragments<'a, 's> {
    store: &'a Store,
    table: TableId,
    /// The unfinished partitions, last first.
    partitions: Vec<PartitionId>,
    /// Only rows with a lower tag are read. With 0, the rows are counted instead.
    tags: u64,
    /// The lowest tag and key that are left in the current partition.
    tag: u32,
    key: &'s [u8],
    count: u64,
}

impl<'a, 's> Fragments<'a, 's> {
    fn new(store: &'a Store, table: TableId, set: &PartitionSet, tags: u64, from: &'s [u8]) -> Self {
        let (first, tag, key) = match *from {
            [p0, p1, t0, t1, t2, t3, ref key @ ..] => {
                (PartitionId(u16::from_be_bytes([p0, p1])), u32::from_be_bytes([t0, t1, t2, t3]), key)
            }
            _ => Default::default(),
        };
        let mut partitions: Vec<PartitionId> =
            set.iter().skip_while(|&partition| partition < first).collect();
        partitions.reverse();
        // After a split, the position may lie in a partition of another stream.
        let (tag, key) = if set.contains(first) { (tag, key) } else { Default::default() };
        Fragments { store, table, partitions, tags, tag, key, count: 0 }
    }

    /// Appends rows of a partition. Returns the next tag if the batch is complete before the partition's end.
    fn fill_from(&mut self, partition: PartitionId, batch: &mut Vec<Candidate<'a>>) -> Option<u32> {
        let (of, arena) = (self.store.of_table(self.table, partition)?, &self.store.arena);
        if self.tags == 0 {
            self.count += of.fragment.len() as u64;
            return None;
        }
        for group in of.fragment.groups(self.tag.into()).take_while(|group| u64::from(group.tag) < self.tags)
        {
            if batch.len() >= BATCH_ROWS {
                return Some(group.tag);
            }
            let (start, tag) = (batch.len(), group.tag);
            let rows = group.rows.iter().map(|entry| entry.row());
            let rows = rows.filter(|&row| tag != self.tag || arena.row(row).key() >= self.key);
            batch.extend(rows.map(|row| Candidate {
                item: 0,
                partition,
                tag,
                row,
                score: Score::default(),
                reads: &of.reads,
            }));
            if group.rows.len() > 1 {
                // Replicas keep rows of equal tag in different orders.
                batch[start..].sort_unstable_by_key(|candidate| arena.row(candidate.row).key());
            }
        }
        None
    }
}

impl<'a> Source<'a> for Fragments<'a, '_> {
    fn fill(&mut self, batch: &mut Vec<Candidate<'a>>) -> u64 {
        let mut work = 0;
        while work < BATCH_WORK
            && batch.len() < BATCH_ROWS
            && let Some(&partition) = self.partitions.last()
        {
            work += FRAGMENT_WORK;
            let next = self.fill_from(partition, batch);
            (self.tag, self.key) = (next.unwrap_or(0), &[]);
            if next.is_none() {
                self.partitions.pop();
            }
        }
        work
    }

    fn is_exhausted(&self) -> bool {
        self.partitions.is_empty()
    }

    fn position(&mut self, candidate: &Candidate<'a>) -> Vec<u8> {
        fragment_position(candidate.partition, candidate.tag, self.store.arena.row(candidate.row).key())
    }

    fn compare(&mut self, position: &[u8], candidate: &Candidate<'a>) -> Ordering {
        compare_places(position, candidate, self.store)
    }

    fn stop(&mut self) -> Stop {
        let position = self.partitions.last().map(|&partition| fragment_position(partition, self.tag, &[]));
        Stop {
            finished: position.is_none().into(),
            position: position.unwrap_or_default(),
            count: self.count,
        }
    }
}

/// Rows by primary key. An item has one row at most, so positions are empty.
struct Keys<'a, 's> {
    store: &'a Store,
    as_of: AsOf<'a>,
    schema: &'s Schema,
    partitions: &'s PartitionSet,
    keys: &'s [(KeyHash, &'s [u8])],
    next: usize,
}

impl<'a> Source<'a> for Keys<'a, '_> {
    fn fill(&mut self, batch: &mut Vec<Candidate<'a>>) -> u64 {
        let (store, table) = (self.store, self.schema.id);
        let items = self.next..self.keys.len().min(self.next + BATCH_KEYS);
        let place = |item: usize| {
            let (hash, key) = &self.keys[item];
            let partition = hash.partition(store.partitions.len() as u16);
            let place = Place { table, partition, tag: row_tag(self.schema, hash, key) };
            self.partitions.contains(partition).then_some((item, place))
        };
        let places: Vec<(usize, Place)> = items.clone().filter_map(place).collect();
        store.prefetch_entries(places.iter().map(|(_, place)| *place));
        store.prefetch_rows(places.iter().map(|(_, place)| *place));
        for (item, Place { partition, tag, .. }) in places {
            let Some(of) = store.of_table(table, partition) else { continue };
            match of.fragment.find(tag, self.keys[item].1, &store.arena) {
                Some(row) => batch.push(Candidate {
                    item: item as u32,
                    partition,
                    tag,
                    row,
                    score: Score::default(),
                    reads: &of.reads,
                }),
                None => {
                    of.reads.set(of.reads.get() + 1);
                    self.as_of.pass_missing(tag);
                }
            }
        }
        self.next = items.end;
        items.len() as u64 * KEY_WORK
    }

    fn is_exhausted(&self) -> bool {
        self.next == self.keys.len()
    }

    fn position(&mut self, _: &Candidate<'a>) -> Vec<u8> {
        Vec::new()
    }

    fn compare(&mut self, _: &[u8], _: &Candidate<'a>) -> Ordering {
        Ordering::Equal
    }

    fn stop(&mut self) -> Stop {
        Stop { finished: self.next, ..Stop::default() }
    }
}

/// Rows in ranges of an ordered index. A position is the lowest entry that is left.
struct Ranges<'a, 's> {
    reader: IndexReader<'a>,
    partitions: &'s PartitionSet,
    ranges: &'s [StepRange<'s>],
    /// The position in the first range.
    from: &'s [u8],
    /// The first unfinished range.
    next: usize,
    /// The last entry passed in that range, once the reader is in it.
    last: Option<RowId>,
}

impl<'a> Source<'a> for Ranges<'a, '_> {
    fn fill(&mut self, batch: &mut Vec<Candidate<'a>>) -> u64 {
        let mut work = 0;
        while work < BATCH_WORK
            && batch.len() < BATCH_ROWS
            && let Some(range) = self.ranges.get(self.next)
        {
            if self.last.is_none() {
                let from = if self.next == 0 { range.from.max(self.from) } else { range.from };
                work += if self.reader.seek(from) { FAR_SEEK_WORK } else { NEAR_SEEK_WORK };
            }
            let run = self.reader.next_run(range.to);
            work += 1 + run.len() as u64 / ENTRIES_PER_UNIT;
            let (item, reads) = (self.next as u32, self.reader.reads());
            let wanted = run.iter().filter(|entry| {
                self.partitions.contains(entry.partition)
                    && range.partition.is_none_or(|partition| partition == entry.partition)
            });
            batch.reserve(run.len());
            batch.extend(wanted.map(|entry| Candidate {
                item,
                partition: entry.partition,
                tag: 0,
                row: entry.row,
                score: Score::default(),
                reads,
            }));
            self.last = run.last().filter(|_| self.reader.is_at_end_of_leaf()).map(|entry| entry.row);
            self.next += usize::from(self.last.is_none());
        }
        work
    }

    fn is_exhausted(&self) -> bool {
        self.next == self.ranges.len()
    }

    fn position(&mut self, candidate: &Candidate<'a>) -> Vec<u8> {
        self.reader.key(candidate.row).to_vec()
    }

    fn compare(&mut self, position: &[u8], candidate: &Candidate<'a>) -> Ordering {
        position.cmp(self.reader.key(candidate.row))
    }

    fn stop(&mut self) -> Stop {
        let mut position = Vec::new();
        if let Some(row) = self.last {
            position.put(self.reader.key(row));
            position.put_u8(0);
        }
        Stop { finished: self.next, position, count: 0 }
    }
}

#[cfg(test)]
mod tests;
