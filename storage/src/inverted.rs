//! Inverted indexes: from the terms of a table's rows in one worker to those rows. See `docs/internals/search-indexes.md`.
//!
//! A posting names a row by its partition and tag, not by its address. Moving a row within memory therefore changes no posting, and
//! all replicas have the postings in the same order. Rows with equal tags cannot be told apart, so a search yields all of them.

mod list;
mod search;
mod sketch;
mod sketches;
mod term;

use std::{cell::Cell, collections::BTreeMap, ops::Bound, sync::Arc};

use twofold_proto::{
    catalog::schema::{IndexState, Schema},
    ids::{Epoch, PartitionId},
    row::RowRef,
    search::{SearchIndex, centroids},
};

use self::{
    list::List,
    sketch::Sketch,
    sketches::{Listed, Sketches},
    term::Term,
};
pub(crate) use self::{
    list::{Position, Posting},
    search::{Counted, Matches},
};
use crate::arena::{Arena, NewRow, StoredRow};

/// The memory of a term in the tree, including its share of half-empty nodes.
const TERM_BYTES: usize = 3 * size_of::<(Term, List)>() / 2;

/// A search index of a table in one worker.
#[derive(Debug)]
pub(crate) struct InvertedIndex {
    pub schema: Arc<Schema>,
    /// Its position among the schema's search indexes.
    number: usize,
    lists: BTreeMap<Term, List>,
    sketches: Sketches,
    pub bytes: usize,
    /// The rows that it has yielded.
    pub reads: Cell<u64>,
    /// The latest epoch in which a posting was removed, or a row changed that a build had not reached.
    pub removal: Epoch,
    /// While it is being built, it has exactly the rows before this partition and tag.
    pub building: Option<(PartitionId, u64)>,
}

impl InvertedIndex {
    /// It lacks the versions that were replaced up to the epoch `removal`.
    pub fn new(schema: &Arc<Schema>, number: usize, is_building: bool, removal: Epoch) -> InvertedIndex {
        InvertedIndex {
            schema: schema.clone(),
            number,
            lists: BTreeMap::new(),
            sketches: Sketches::default(),
            bytes: 0,
            reads: Cell::default(),
            removal,
            building: is_building.then_some((PartitionId(0), 0)),
        }
    }

    /// The same index under a new definition of its table.
    pub fn redefined(self, schema: &Arc<Schema>, number: usize) -> InvertedIndex {
        InvertedIndex { schema: schema.clone(), number, ..self }
    }

    pub fn definition(&self) -> &SearchIndex {
        &self.schema.search_indexes()[self.number]
    }

    pub fn state(&self) -> IndexState {
        self.schema.index(self.definition().id).map_or(IndexState::Public, |index| index.state)
    }

    /// Whether it has the rows at a position. A build adds the others when it reaches them.
    pub fn covers(&self, at: Position) -> bool {
        self.building.is_none_or(|next| (at.partition(), u64::from(at.tag())) < next)
    }

    /// The distinct terms of a row, each with the number of its occurrences.
    fn terms(&self, row: &RowRef<'_>) -> Vec<(Term, usize)> {
        let mut terms = Vec::new();
        self.definition().each_term(row, &mut |term| terms.push((Term::new(term), 1)));
        terms.sort_unstable();
        terms.dedup_by(|next, kept| {
            let is_same = next.0 == kept.0;
            kept.1 += usize::from(is_same);
            is_same
        });
        terms
    }

    /// The terms of a row, and its sketch if it is in a list of a vector index.
    fn entries(&self, row: &RowRef<'_>) -> Entries {
        let (terms, definition) = (self.terms(row), self.definition());
        let sketch = definition.sketched_by().and_then(|metric| {
            let list = centroids::list(&terms.first()?.0.bytes().collect::<Vec<u8>>())?;
            Some((list, Sketch::of_row(row.get(definition.columns[0]).ok()?.as_bytes()?, metric)))
        });
        Entries { terms, sketch }
    }

    fn row<'a>(&'a self, version: u32, key: &'a [u8], body: &'a [u8]) -> RowRef<'a> {
        RowRef::new(&self.schema, version, key, body)
            .unwrap_or_else(|error| panic!("table {}: {error} in a stored row", self.schema.name))
    }

    fn stored<'a>(&'a self, row: StoredRow<'a>, skeleton: &'a mut Vec<u8>) -> RowRef<'a> {
        self.row(row.schema_version(), row.key(), row.indexed(skeleton).body())
    }

    /// What changes if a row is replaced: the terms that go, and those that come.
    pub fn difference(
        &self,
        at: Position,
        old: Option<StoredRow<'_>>,
        new: Option<&NewRow<'_>>,
    ) -> Difference {
        if !self.covers(at) {
            return Difference::default();
        }
        let mut skeleton = Vec::new();
        let old = old.map(|old| self.stored(old, &mut skeleton));
        let new = new.map(|new| self.row(new.schema_version, new.key, new.body));
        if old.zip(new).is_some_and(|(old, new)| old.has_entry_of(&new, &self.definition().columns)) {
            return Difference::default();
        }
        let [mut removed, mut added] =
            [old, new].map(|row| row.map(|row| self.entries(&row)).unwrap_or_default());
        if !removed.terms.is_empty() && !added.terms.is_empty() {
            let without = |these: &[(Term, usize)], those: &[(Term, usize)]| -> Vec<_> {
                these.iter().filter(|term| those.binary_search(term).is_err()).cloned().collect()
            };
            (removed.terms, added.terms) =
                (without(&removed.terms, &added.terms), without(&added.terms, &removed.terms));
        }
        Difference { removed, added }
    }

    /// What a stored row adds to an index that lacks it.
    pub fn addition(&self, row: StoredRow<'_>) -> Difference {
        Difference { removed: Entries::default(), added: self.entries(&self.stored(row, &mut Vec::new())) }
    }

    pub fn change(&mut self, at: Position, difference: Difference, epoch: Epoch, arena: &mut Arena) {
        let before = self.bytes;
        let Difference { removed, added } = difference;
        if !removed.terms.is_empty() || removed.sketch.is_some() || !self.covers(at) {
            self.removal = self.removal.max(epoch);
        }
        self.bytes -= self.sketches.bytes;
        if let Some(sketch) = &removed.sketch {
            assert!(self.sketches.remove(at, sketch), "a vector index of {} lacks a row", self.schema.name);
        }
        if let Some(sketch) = added.sketch {
            self.sketches.insert(at, sketch);
        }
        self.bytes += self.sketches.bytes;
        // A build only appends.
        if self.building.is_none() {
            let terms = removed.terms.iter().chain(&added.terms);
            list::prefetch_position(terms.filter_map(|(term, _)| self.lists.get(term)), at);
        }
        for (term, count) in removed.terms {
            let list = self.lists.get_mut(&term).expect("the index has the terms of its rows");
            self.bytes -= list.bytes();
            assert!(
                list.remove(Posting::new(at, count)),
                "a search index of {} lacks a row",
                self.schema.name
            );
            if list.len() == 0 {
                self.bytes -= TERM_BYTES + term.heap_bytes();
                self.lists.remove(&term);
            } else {
                self.bytes += list.bytes();
            }
        }
        for (term, count) in added.terms {
            let term_bytes = TERM_BYTES + term.heap_bytes();
            let list = self.lists.entry(term).or_default();
            self.bytes -= list.bytes();
            list.insert(Posting::new(at, count));
            self.bytes += list.bytes() + if list.len() == 1 { term_bytes } else { 0 };
        }
        arena.index_grew(self.bytes.saturating_sub(before));
        arena.index_shrank(before.saturating_sub(self.bytes));
    }

    /// Frees some memory of a dropped index. Returns false if none is left.
    pub fn free_some(&mut self, arena: &mut Arena) -> bool {
        let before = self.sketches.bytes;
        let freed = if self.sketches.free_some() {
            before - self.sketches.bytes
        } else {
            let Some(mut last) = self.lists.last_entry() else { return false };
            let before = last.get().bytes();
            match last.get_mut().free_some() {
                true => before - last.get().bytes(),
                false => before + TERM_BYTES + last.remove_entry().0.heap_bytes(),
            }
        };
        self.bytes -= freed;
        arena.index_shrank(freed);
        true
    }

    /// The lists of a term, or of all terms with a prefix, from the term `from` on.
    fn lists_of<'a>(
        &'a self,
        key: &'a [u8],
        is_prefix: bool,
        from: &[u8],
    ) -> impl Iterator<Item = (&'a Term, &'a List)> + use<'a> {
        let lists = self.lists.range((Bound::Included(Term::new(key.max(from))), Bound::Unbounded));
        lists.take_while(move |(term, _)| term.starts_with(key) && (is_prefix || term.len() == key.len()))
    }

    /// Panics unless it has exactly the terms of these rows.
    pub fn check<'a>(&self, rows: impl Iterator<Item = (Position, StoredRow<'a>)>) {
        let (mut expected, mut sketches) = (Vec::new(), Vec::new());
        for (at, row) in rows {
            if self.covers(at) {
                let Entries { terms, sketch } = self.addition(row).added;
                sketches.extend(sketch.map(|sketch| (at, sketch)));
                expected.extend(terms.into_iter().map(|(term, count)| (term, Posting::new(at, count))));
            }
        }
        expected.sort_unstable();
        let postings = |(term, list): (&Term, &List)| {
            let all = list.runs(Position::FIRST).flatten().map(|posting| (term.clone(), *posting));
            all.collect::<Vec<_>>()
        };
        let found: Vec<(Term, Posting)> = self.lists.iter().flat_map(postings).collect();
        assert!(found == expected, "a search index of {}: {found:?}, not {expected:?}", self.schema.name);
        let bytes = self.lists.iter().map(|(term, list)| TERM_BYTES + term.heap_bytes() + list.bytes());
        self.sketches.check(&sketches);
        assert_eq!(bytes.sum::<usize>() + self.sketches.bytes, self.bytes, "bytes of the index");
    }
}

#[derive(Debug, Default)]
struct Entries {
    /// Each with the number of its occurrences.
    terms: Vec<(Term, usize)>,
    sketch: Option<Listed>,
}

/// What a row loses and gains.
#[derive(Debug, Default)]
pub(crate) struct Difference {
    removed: Entries,
    added: Entries,
}

impl Difference {
    pub fn terms(&self) -> usize {
        self.removed.terms.len() + self.added.terms.len()
    }
}

#[cfg(test)]
mod tests;
