//! Ordered indexes: of a table's rows in one worker, by the bytes of [`twofold_proto::row::index`].
//!
//! An index is a B+ tree: leaves of many entries, each eight bytes of its key and where the row is, and above them the standard
//! library's tree of the leaves' lower bounds. Keys are not kept: where those bytes do not tell, they are made from the row. So an
//! entry takes some 18 bytes whatever its columns, and an index is right as long as every change of a row passes by here *before*
//! the row's bytes change. NDB's ordered indexes are made likewise, of addresses and key prefixes
//! (storage/ndb/src/kernel/blocks/dbtux).
//!
//! An index that comes to a table with rows is *built* bit by bit: every write is entered from the beginning on, and a walk through the fragments
//! enters the rows that are there. Nobody may ask it before the walk is through.

use std::{cell::Cell, collections::BTreeMap, ops::Bound, sync::Arc};

use twofold_proto::{
    catalog::{Index, schema::Schema},
    ids::{Epoch, PartitionId},
    row::{
        RowRef,
        index::{EntryRange, encode_entry},
    },
};

use crate::{
    arena::{Arena, NewRow, RowId, StoredRow},
    versions::AsOf,
};

mod indexes;
mod leaf;
mod reader;
mod separator;

pub(crate) use indexes::Indexes;
pub(crate) use leaf::Entry;
use leaf::{LEAF_MAX, Leaf, common_length};
pub use reader::IndexReader;
use separator::Separator;

/// Entries of a leaf, below which it is joined with a neighbour that has room for them.
const LEAF_MIN: usize = LEAF_MAX / 4;
/// What a leaf takes in the tree above beyond the bytes of its bound, about: a half full node's share.
const LEAF_OVERHEAD: usize = 128;
/// Most entries fit a buffer of this size.
const USUAL_ENTRY_BYTES: usize = 64;

/// What makes keys of rows.
#[derive(Clone, Debug)]
struct Keys {
    schema: Arc<Schema>,
    index: Index,
}

impl Keys {
    fn encode(&self, schema_version: u32, key: &[u8], body: &[u8], out: &mut Vec<u8>) {
        let row = RowRef::new(&self.schema, schema_version, key, body);
        row.and_then(|row| encode_entry(&self.schema, &self.index, &row, out)).unwrap_or_else(|error| {
            panic!("table {}, index {}: {error} in a stored row", self.schema.name, self.index.name)
        });
    }

    #[inline]
    fn encode_stored(&self, row: &StoredRow<'_>, out: &mut Vec<u8>) {
        if self.index.columns.is_empty() {
            return out.extend_from_slice(row.key());
        }
        self.encode_columns(row, out);
    }

    fn encode_columns(&self, row: &StoredRow<'_>, out: &mut Vec<u8>) {
        out.reserve(USUAL_ENTRY_BYTES);
        self.encode(row.schema_version(), row.key(), row.indexed(&mut Vec::new()).body(), out);
    }

    /// The key of a stored row. It is encoded in `scratch`, unless it is the primary key.
    #[inline]
    fn of_row<'a>(&self, row: StoredRow<'a>, scratch: &'a mut Vec<u8>) -> &'a [u8] {
        if self.index.columns.is_empty() {
            return row.key();
        }
        scratch.clear();
        self.encode_stored(&row, scratch);
        scratch
    }

    /// Whether a write leaves the indexed values of a row as they are.
    #[inline]
    fn are_kept(&self, old: StoredRow<'_>, new: &NewRow<'_>) -> bool {
        if self.index.columns.is_empty() {
            return true;
        }
        let mut skeleton = Vec::new();
        let old = RowRef::new(&self.schema, old.schema_version(), new.key, old.indexed(&mut skeleton).body());
        let new = RowRef::new(&self.schema, new.schema_version, new.key, new.body);
        old.is_ok_and(|old| new.is_ok_and(|new| old.has_entry_of(&new, &self.index.columns)))
    }
}

/// An ordered index of a table in one worker.
#[derive(Debug)]
pub(crate) struct OrderedIndex {
    keys: Keys,
    /// By lower bound: a leaf's keys are not less than it, and less than the next one's. The first one's is empty.
    leaves: BTreeMap<Separator, Leaf>,
    /// The [`Leaf::removal`] of its last leaf, when that was freed.
    emptied: Epoch,
    /// How the arena has it.
    bytes: usize,
    /// Rows that were looked at by it.
    reads: Cell<u64>,
    /// Where the walk goes on that builds it: partition and tag.
    pub building: Option<(PartitionId, u64)>,
}

/// How far building indexes has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BuildProgress {
    /// There is nothing to build.
    Done,
    /// There is more to build.
    Unfinished,
    /// There is more to build, and no memory for it.
    Full,
}

impl OrderedIndex {
    fn new(schema: &Arc<Schema>, index: &Index, building: bool) -> OrderedIndex {
        OrderedIndex {
            keys: Keys { schema: schema.clone(), index: index.clone() },
            leaves: BTreeMap::new(),
            emptied: Epoch(0),
            bytes: 0,
            reads: Cell::default(),
            building: building.then_some((PartitionId(0), 0)),
        }
    }

    /// Whether its build may be given up where memory is short: nobody counts on it yet.
    pub fn is_optional(&self) -> bool {
        !self.keys.index.is_public()
    }

    /// A row is looked at by it.
    #[inline]
    pub fn count_read(&self) {
        self.reads.set(self.reads.get() + 1);
    }

    /// The key of a row that is stored.
    #[inline]
    pub fn key(&self, entry: &Entry, arena: &Arena, out: &mut Vec<u8>) {
        self.keys.encode_stored(&arena.row(entry.row), out);
    }

    /// Likewise for an entry's row.
    #[inline(always)]
    pub fn key_of_row(&self, row: &StoredRow<'_>, out: &mut Vec<u8>) {
        self.keys.encode_stored(row, out);
    }

    fn count(bound: &Separator, leaf: &Leaf) -> usize {
        LEAF_OVERHEAD + bound.len() + leaf.bytes()
    }

    /// Tells the arena what has changed.
    fn account(&mut self, taken: usize, given: usize, arena: &mut Arena) {
        arena.index_grew(given);
        arena.index_shrank(taken);
        self.bytes = self.bytes + given - taken;
    }

    /// Enters a row that is stored.
    pub fn enter(&mut self, row: RowId, partition: PartitionId, arena: &mut Arena) {
        let mut key = Vec::new();
        self.keys.encode_stored(&arena.row(row), &mut key);
        self.put(&key, row, partition, arena);
    }

    /// Points the entry with this key at its row's new place. An index that is being built may lack the entry, and gets it.
    fn relocate(
        &mut self,
        key: &[u8],
        (old, new): (RowId, RowId),
        partition: PartitionId,
        arena: &mut Arena,
    ) {
        if !self.leaves.is_empty()
            && let (_, leaf) = leaf_of(&mut self.leaves, key)
            && let Some(at) = leaf.position(key, old)
        {
            return leaf.set_row(at, new);
        }
        self.put(key, new, partition, arena);
    }

    /// Enters a row, or enters it anew in the place of the one with this key.
    fn put(&mut self, key: &[u8], row: RowId, partition: PartitionId, arena: &mut Arena) {
        if self.leaves.is_empty() {
            self.leaves.insert(Separator::default(), Leaf::default());
            self.account(0, LEAF_OVERHEAD, arena);
        }
        let (bound, leaf) = leaf_of(&mut self.leaves, key);
        let at = match leaf.search(key, &self.keys, arena) {
            Ok(at) => return leaf.set_row(at, row),
            Err(at) => at,
        };
        let taken = Self::count(bound, leaf);
        leaf.insert(at, key, row, partition);
        // The new row is in its place before it is entered, so that its key can be made as any other.
        let upper = (leaf.len() > LEAF_MAX).then(|| leaf.split(&self.keys, arena));
        let mut given = Self::count(bound, leaf);
        if let Some(upper) = upper {
            let (mut below, mut above) = (Vec::new(), Vec::new());
            let below = self.keys.of_row(arena.row(leaf[leaf.len() - 1].row), &mut below);
            let above = self.keys.of_row(arena.row(upper[0].row), &mut above);
            let bound = Separator::new(&above[..=common_length(below, above)]);
            given += Self::count(&bound, &upper);
            self.leaves.insert(bound, upper);
        }
        self.account(taken, given, arena);
    }

    /// Takes the key of a row out for a commit of this epoch. Returns whether it was there.
    fn remove(&mut self, key: &[u8], row: RowId, epoch: Epoch, arena: &mut Arena) -> bool {
        if self.leaves.is_empty() {
            return false;
        }
        let (bound, leaf) = leaf_of(&mut self.leaves, key);
        let Some(at) = leaf.position(key, row) else { return false };
        leaf.remove(at, epoch);
        if leaf.len() < LEAF_MIN {
            let bound = bound.clone();
            self.join(bound, arena);
        } else {
            let taken = Self::count(bound, leaf);
            leaf.trim();
            let given = Self::count(bound, leaf);
            self.account(taken, given, arena);
        }
        true
    }

    /// A leaf has few entries: joins it with the one before or behind it, where they fit in one.
    fn join(&mut self, bound: Separator, arena: &mut Arena) {
        let length = |leaf: &Leaf| leaf.len();
        let own = length(&self.leaves[&bound]);
        let behind = (Bound::Excluded(&bound), Bound::Unbounded);
        let before = self.leaves.range(..&bound).next_back().map(|(key, leaf)| (key, length(leaf)));
        let behind = self.leaves.range(behind).next().map(|(key, leaf)| (key, length(leaf)));
        let (left, right) = match (before, behind) {
            (Some((left, length)), _) if own + length <= LEAF_MAX => (left.clone(), bound),
            (_, Some((right, length))) if own + length <= LEAF_MAX => {
                let right = right.clone();
                (bound, right)
            }
            (None, None) if own == 0 => {
                self.emptied = self.emptied.max(self.leaves[&bound].removal);
                self.leaves.clear();
                let taken = self.bytes;
                return self.account(taken, 0, arena);
            }
            _ => return,
        };
        let upper = self.leaves.remove(&right).expect("just found");
        let lower = self.leaves.get_mut(&left).expect("just found");
        let taken = Self::count(&left, lower) + Self::count(&right, &upper);
        lower.append(upper);
        let given = Self::count(&left, lower);
        self.account(taken, given, arena);
    }

    /// The entries of a range, in order.
    pub fn entries<'a>(
        &'a self,
        range: &'a EntryRange,
        as_of: AsOf<'a>,
        arena: &'a Arena,
    ) -> impl DoubleEndedIterator<Item = &'a Entry> {
        self.leaves_of(range, as_of, arena).flatten()
    }

    /// Likewise, with those of each leaf together.
    pub fn leaves_of<'a>(
        &'a self,
        range: &'a EntryRange,
        as_of: AsOf<'a>,
        arena: &'a Arena,
    ) -> impl DoubleEndedIterator<Item = &'a [Entry]> {
        as_of.pass_removal(self.emptied);
        let from = &range.from[..];
        let to = range.to.as_deref();
        let end = to.map(Separator::new);
        let end = end.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let first = self.leaves.range(..=Separator::new(from)).next_back();
        let first = first.map(|(bound, _)| bound).filter(|_| !range.is_empty());
        let leaves = first.map(|first| self.leaves.range((Bound::Included(first), end)));
        let last = leaves.clone().and_then(|mut leaves| leaves.next_back()).map(|(bound, _)| bound);
        let place = |leaf: &Leaf, key: &[u8]| leaf.count_below(key, &self.keys, arena, &mut Vec::new());
        leaves.into_iter().flatten().map(move |(bound, leaf)| {
            as_of.pass_removal(leaf.removal);
            let start = if Some(bound) == first { place(leaf, from) } else { 0 };
            let stop = to.filter(|_| Some(bound) == last).map_or(leaf.len(), |to| place(leaf, to));
            &leaf[start..stop]
        })
    }

    /// Panics where an invariant is broken. Walks the whole index: for tests and samples.
    fn check(&self, arena: &Arena) {
        let mut previous: Option<Vec<u8>> = None;
        let mut bounds = self.leaves.keys().skip(1);
        let mut bytes = 0;
        for (bound, leaf) in &self.leaves {
            let next = bounds.next();
            bytes += Self::count(bound, leaf);
            assert!(previous.is_some() || bound.len() == 0, "the first leaf begins with {bound:?}");
            assert!(leaf.len() <= LEAF_MAX, "a leaf of {} entries", leaf.len());
            for entry in leaf.iter() {
                let mut key = Vec::new();
                self.key(entry, arena, &mut key);
                leaf.check_slot(entry, &key);
                assert!(previous.as_ref().is_none_or(|previous| *previous < key), "{key:?} is out of place");
                assert!(Separator::new(&key) >= *bound, "{key:?} is below its leaf's bound {bound:?}");
                assert!(
                    next.is_none_or(|next| Separator::new(&key) < *next),
                    "{key:?} belongs to the leaf from {next:?}"
                );
                previous = Some(key);
            }
        }
        assert_eq!(bytes, self.bytes, "bytes of the index");
    }
}

fn leaf_of<'l>(leaves: &'l mut BTreeMap<Separator, Leaf>, key: &[u8]) -> (&'l Separator, &'l mut Leaf) {
    leaves.range_mut(..=Separator::new(key)).next_back().expect("the first leaf's bound is less than any key")
}

#[cfg(test)]
#[path = "ordered_tests.rs"]
mod tests;
