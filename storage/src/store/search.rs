//! Builds search indexes, and feeds their candidates to the steps of query scans. Positions are those of a walk in hash order.

use std::{cell::Cell, cmp::Ordering};

use twofold_proto::{
    catalog::schema::{IndexState, Schema},
    ids::{Epoch, PartitionId, TableId},
    message::{ALL_TAGS, QueryReq, StepSource},
    search::Search,
    wire::{Reader, Writer},
};

use super::{
    Stop, Store, Visitor,
    walk::{Candidate, KEY_WORK, Score, Source, compare_places},
};
use crate::place::Place;
use crate::{
    inverted::{Counted, Matches, Position},
    ordered::BuildProgress,
    versions::{AsOf, OldEntry, fragment_position},
};

/// Rows that are looked up together. Few if scores can spare the later ones.
const BATCH_ROWS: usize = 128;
const RANKED_BATCH_ROWS: usize = 16;

/// The work of adding a row to an ordered index, which is the unit of [`Store::build_indexes`].
const ORDERED_ROW_WORK: u64 = 100;
/// The bytes of text that are split into words in one unit of work.
const BYTES_PER_WORK: u64 = 4;

impl Store {
    /// Continues to build a table's search indexes, for as long as `left` rows of an ordered index would take.
    pub(super) fn build_inverted(&mut self, table: TableId, left: &mut u32, has_room: bool) -> BuildProgress {
        for index in self.indexes.inverted_mut(table) {
            while let Some((partition, tag)) = index.building {
                if !has_room && index.state() != IndexState::Public {
                    return BuildProgress::Full;
                }
                if *left == 0 {
                    return BuildProgress::Unfinished;
                }
                let Some(fragments) = self.partitions.get(usize::from(partition.0)) else {
                    index.building = None;
                    break;
                };
                *left -= 1;
                index.building = Some((PartitionId(partition.0 + 1), 0));
                let groups = fragments.of(table).into_iter().flat_map(|of| of.fragment.groups(tag));
                for (number, group) in groups.enumerate() {
                    if *left == 0 && number > 0 {
                        index.building = Some((partition, group.tag.into()));
                        break;
                    }
                    for entry in group.rows {
                        let row = self.arena.row(entry.row());
                        let (terms, bytes) = (index.addition(row), row.indexed(&mut Vec::new()).body().len());
                        let work = index.definition().work_for(terms.terms()) + bytes as u64 / BYTES_PER_WORK;
                        *left = left.saturating_sub(1 + (work / ORDERED_ROW_WORK) as u32);
                        index.change(Position::new(partition, group.tag), terms, Epoch(0), &mut self.arena);
                    }
                }
            }
        }
        BuildProgress::Done
    }

    pub(super) fn check_inverted(&self) {
        for index in self.indexes.all_inverted() {
            let fragments = (0..self.partitions.len() as u16)
                .filter_map(|id| Some((PartitionId(id), self.fragment(index.schema.id, PartitionId(id))?)));
            index.check(fragments.flat_map(|(partition, fragment)| {
                fragment.groups(0).flat_map(move |group| {
                    let at = Position::new(partition, group.tag);
                    group.rows.iter().map(move |entry| (at, self.arena.row(entry.row())))
                })
            }));
        }
    }

    /// Like [`Store::walk`], for a search of the step's index. Rows whose score is less than `least` may be left out.
    pub fn search<'a>(
        &'a self,
        as_of: AsOf<'a>,
        (schema, step): (&Schema, &QueryReq<'_>),
        (search, least): (&Search, &Cell<f64>),
        from: &[u8],
        visitor: &mut impl Visitor<'a>,
    ) -> Option<Stop> {
        let index = self.indexes.built_inverted(schema.id, step.target.index?)?;
        let (start, key) = match *from {
            [p0, p1, t0, t1, t2, t3, ref key @ ..] => {
                let partition = PartitionId(u16::from_be_bytes([p0, p1]));
                (Position::new(partition, u32::from_be_bytes([t0, t1, t2, t3])), key)
            }
            _ => (Position::FIRST, &[][..]),
        };
        let Some(matches) = index.matches(search, &step.partitions, start) else {
            let all_rows = QueryReq { source: StepSource::Fragments(ALL_TAGS), ..step.clone() };
            return self.walk(as_of, schema, &all_rows, from, visitor);
        };
        as_of.pass_removal(index.removal);
        // Retained versions have no postings, so all of them are candidates.
        let old = as_of.by_place(from, None).map(|entry| OldEntry {
            row: entry.row.filter(|_| step.partitions.contains(entry.partition)),
            ..entry
        });
        let least = matches.ranks().then_some(least);
        let (table, reads) = (schema.id, &index.reads);
        let source = Candidates { store: self, table, matches, taken: 0, start: (start, key), least, reads };
        Some(self.drain(source, as_of.merger(old), from, visitor))
    }

    /// One step of a search that [counts](Search::counts). Returns the numbers for the reply, where the step has ended, and its work.
    pub fn count_terms(
        &self,
        step: &QueryReq<'_>,
        search: &Search,
        from: &[u8],
        work_max: u64,
    ) -> Option<(Vec<u64>, Stop, u64)> {
        let table = step.target.table;
        let index = self.indexes.built_inverted(table, step.target.index?)?;
        self.watch.pass_count(table);
        self.watch.depend_on(index.removal);
        let mut reader = Reader::new(from, "position");
        let mut resume = || {
            let (number, partition, tag) = (reader.u32().ok()?, reader.u16().ok()?, reader.u32().ok()?);
            Some((number as usize, reader.rest(), Position::new(PartitionId(partition), tag)))
        };
        let start = resume().unwrap_or((0, &[], Position::FIRST));
        let Counted { mut counts, next, work } = index.count(search, &step.partitions, start, work_max);
        let rows =
            step.partitions.iter().filter(|_| from.is_empty()).map(|id| self.rows_of(table, id) as u64);
        counts.push(rows.sum());
        let mut stop = Stop { finished: next.is_none().into(), ..Stop::default() };
        if let Some((number, term, at)) = next {
            stop.position.put_u32(number as u32);
            stop.position.put_u16(at.partition().0);
            stop.position.put_u32(at.tag());
            stop.position.put(&term);
        }
        Some((counts, stop, work))
    }
}

struct Candidates<'a, 's> {
    store: &'a Store,
    table: TableId,
    matches: Matches<'s>,
    /// How many of the window's matches have been passed on.
    taken: usize,
    /// The first position, and the lowest key that is left there.
    start: (Position, &'s [u8]),
    least: Option<&'s Cell<f64>>,
    reads: &'a Cell<u64>,
}

impl Candidates<'_, '_> {
    fn next(&self) -> Option<Position> {
        self.matches.found.get(self.taken).map(|(at, _)| *at).or(self.matches.next)
    }
}

impl<'a> Source<'a> for Candidates<'a, '_> {
    const HAS_SCORES: bool = true;

    fn fill(&mut self, batch: &mut Vec<Candidate<'a>>) -> u64 {
        let (store, table, mut work) = (self.store, self.table, 0);
        let (most, least) =
            self.least.map_or((BATCH_ROWS, f64::MIN), |least| (RANKED_BATCH_ROWS, least.get()));
        if self.taken == self.matches.found.len() {
            (work, self.taken) = (self.matches.advance(least), 0);
        }
        let mut wanted = Vec::with_capacity(most);
        while let Some(&(at, score)) = self.matches.found.get(self.taken).filter(|_| wanted.len() < most) {
            wanted.extend((f64::from(score) >= least).then_some((at, score)));
            self.taken += 1;
        }
        store.prefetch_entries(wanted.iter().map(|(at, _)| Place {
            table,
            partition: at.partition(),
            tag: at.tag(),
        }));
        for &(at, score) in &wanted {
            let (partition, tag, first) = (at.partition(), at.tag(), batch.len());
            let group =
                store.fragment(table, partition).and_then(|fragment| fragment.groups(tag.into()).next());
            let rows = group.iter().filter(|group| group.tag == tag).flat_map(|group| group.rows);
            let is_alone = rows.clone().count() == 1;
            let rows = rows.map(|entry| entry.row());
            let rows = rows.filter(|&row| at != self.start.0 || store.arena.row(row).key() >= self.start.1);
            batch.extend(rows.map(|row| Candidate {
                item: 0,
                partition,
                tag,
                row,
                score: Score { bound: score, is_alone },
                reads: self.reads,
            }));
            if batch.len() > first + 1 {
                batch[first..].sort_unstable_by_key(|candidate| store.arena.row(candidate.row).key());
            }
        }
        work + wanted.len() as u64 * KEY_WORK
    }

    fn is_exhausted(&self) -> bool {
        self.next().is_none()
    }

    fn position(&mut self, candidate: &Candidate<'a>) -> Vec<u8> {
        fragment_position(candidate.partition, candidate.tag, self.store.arena.row(candidate.row).key())
    }

    fn compare(&mut self, position: &[u8], candidate: &Candidate<'a>) -> Ordering {
        compare_places(position, candidate, self.store)
    }

    fn stop(&mut self) -> Stop {
        let position = self.next().map(|at| fragment_position(at.partition(), at.tag(), &[]));
        Stop { finished: position.is_none().into(), position: position.unwrap_or_default(), count: 0 }
    }
}
