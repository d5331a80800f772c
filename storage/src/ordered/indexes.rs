//! All indexes of a worker, ordered and inverted. Every change of a row passes by here.

use std::sync::Arc;

use twofold_proto::{
    catalog::schema::{IndexState, Schema},
    ids::{Epoch, IndexId, PartitionId, TableId},
    message::IndexReport,
    row::index::EntryRange,
};

use super::{Keys, OrderedIndex};
use crate::{
    arena::{Arena, NewRow, RowId},
    inverted::{InvertedIndex, Position},
    place::Place,
    table_map::TableMap,
    versions::AsOf,
};

/// What a write makes of a row's entry in one index.
#[derive(Debug, Default)]
struct Change {
    old: Vec<u8>,
    new: Vec<u8>,
    /// Whether the indexed values stay the same. Neither entry is then made.
    is_kept: bool,
}

/// All indexes of a worker.
#[derive(Debug, Default)]
pub(crate) struct Indexes {
    /// Includes every table with an index that is being built.
    building: std::collections::BTreeSet<TableId>,
    /// By table, in the order of its definition; only tables with indexes.
    tables: TableMap<Vec<OrderedIndex>>,
    /// What was dropped: freed bit by bit.
    doomed: Vec<OrderedIndex>,
    /// Like `tables` and `doomed`, for search indexes.
    inverted: TableMap<Vec<InvertedIndex>>,
    doomed_inverted: Vec<InvertedIndex>,
    /// The latest epoch in which any row has changed.
    latest_write: Epoch,
    /// Of the write under way, by index; kept for their memory.
    changes: Vec<Change>,
    /// A deliberate fault: updates change no entry.
    #[cfg(feature = "mutations")]
    pub skip_updates: bool,
    /// A deliberate fault: what is not built yet is asked.
    #[cfg(feature = "mutations")]
    pub answer_unbuilt: bool,
}

impl Indexes {
    /// Takes a table's definition: makes indexes that are new, to be built if there may be rows, and drops those that are gone.
    pub fn define(&mut self, schema: &Arc<Schema>, has_rows: bool) {
        self.define_inverted(schema, has_rows);
        let mut known = self.tables.remove(&schema.id).unwrap_or_default();
        let mut indexes = Vec::with_capacity(schema.indexes.len());
        for index in schema.indexes.iter().filter(|index| schema.search_index(index.id).is_none()) {
            let place = known.iter().position(|known| known.keys.index.id == index.id);
            indexes.push(match place.map(|place| known.swap_remove(place)) {
                Some(known) => {
                    OrderedIndex { keys: Keys { schema: schema.clone(), index: index.clone() }, ..known }
                }
                None => OrderedIndex::new(schema, index, has_rows),
            });
        }
        self.doomed.extend(known);
        self.building.extend(indexes.iter().any(|index| index.building.is_some()).then_some(schema.id));
        if !indexes.is_empty() {
            self.tables.insert(schema.id, indexes);
        }
    }

    fn define_inverted(&mut self, schema: &Arc<Schema>, has_rows: bool) {
        let mut known = self.inverted.remove(&schema.id).unwrap_or_default();
        let define = |(number, index): (usize, &twofold_proto::search::SearchIndex)| match known
            .iter()
            .position(|known| index.continues(known.definition()))
        {
            Some(at) => known.swap_remove(at).redefined(schema, number),
            None => InvertedIndex::new(schema, number, has_rows, self.latest_write),
        };
        let indexes: Vec<InvertedIndex> = schema.search_indexes().iter().enumerate().map(define).collect();
        self.doomed_inverted.extend(known);
        self.building.extend(indexes.iter().any(|index| index.building.is_some()).then_some(schema.id));
        if !indexes.is_empty() {
            self.inverted.insert(schema.id, indexes);
        }
    }

    /// The search index with this ID, if all of its rows are in it.
    pub fn built_inverted(&self, table: TableId, id: IndexId) -> Option<&InvertedIndex> {
        let found = self.inverted.get(&table)?.iter().find(|index| index.definition().id == id);
        found.filter(|index| index.building.is_none())
    }

    pub fn inverted_mut(&mut self, table: TableId) -> &mut [InvertedIndex] {
        self.inverted.get_mut(&table).map_or(&mut [], Vec::as_mut_slice)
    }

    pub fn all_inverted(&self) -> impl Iterator<Item = &InvertedIndex> {
        self.inverted.iter().flat_map(|(_, indexes)| indexes)
    }

    /// Updates the search indexes for a row that is about to change in this epoch.
    #[inline]
    pub fn update_terms(
        &mut self,
        place: Place,
        (old, new): (Option<RowId>, Option<&NewRow<'_>>),
        epoch: Epoch,
        arena: &mut Arena,
    ) {
        self.latest_write = self.latest_write.max(epoch);
        if self.inverted.is_empty() {
            return;
        }
        let at = Position::new(place.partition, place.tag);
        for index in self.inverted_mut(place.table) {
            let difference = index.difference(at, old.map(|old| arena.row(old)), new);
            index.change(at, difference, epoch, arena);
        }
    }

    /// Takes all indexes of a table away.
    pub fn drop_table(&mut self, table: TableId) {
        self.doomed.extend(self.tables.remove(&table).unwrap_or_default());
        self.doomed_inverted.extend(self.inverted.remove(&table).unwrap_or_default());
    }

    /// Whether something that was dropped still takes memory.
    pub fn is_freeing(&self) -> bool {
        !self.doomed.is_empty() || !self.doomed_inverted.is_empty()
    }

    /// Frees so many leaves at most of what was dropped.
    pub fn free_doomed(&mut self, leaves: usize, arena: &mut Arena) {
        // A term or a chunk of postings is much smaller than a leaf.
        for _ in 0..8 * leaves {
            let Some(index) = self.doomed_inverted.last_mut() else { break };
            if !index.free_some(arena) {
                self.doomed_inverted.pop();
            }
        }
        let mut left = leaves;
        while let Some(index) = self.doomed.last_mut() {
            while let Some((bound, leaf)) = if left > 0 { index.leaves.pop_last() } else { None } {
                index.account(OrderedIndex::count(&bound, &leaf), 0, arena);
                left -= 1;
            }
            if left == 0 {
                return;
            }
            self.doomed.pop();
        }
    }

    fn get(&self, table: TableId, index: IndexId) -> Option<&OrderedIndex> {
        self.tables.get(&table)?.iter().find(|known| known.keys.index.id == index)
    }

    /// The index of this id, if all of its rows are in it.
    pub fn get_built(&self, table: TableId, index: IndexId) -> Option<&OrderedIndex> {
        #[cfg(feature = "mutations")]
        if self.answer_unbuilt {
            return self.get(table, index);
        }
        self.get(table, index).filter(|index| index.building.is_none())
    }

    /// What there is to tell of them, by table.
    pub fn reports(&self) -> impl Iterator<Item = IndexReport> {
        let inverted = self.all_inverted().map(|index| IndexReport {
            table: index.schema.id,
            index: index.definition().id,
            bytes: index.bytes as u64,
            reads: index.reads.get(),
        });
        let ordered = self.tables.iter().flat_map(|(&table, indexes)| {
            indexes.iter().map(move |index| IndexReport {
                table,
                index: index.keys.index.id,
                bytes: index.bytes as u64,
                reads: index.reads.get(),
            })
        });
        ordered.chain(inverted)
    }

    /// The ordered indexes of a table.
    pub fn of_mut(&mut self, table: TableId) -> &mut [OrderedIndex] {
        self.tables.get_mut(&table).map_or(&mut [], Vec::as_mut_slice)
    }

    /// The tables of which indexes are being built.
    fn unbuilt(&self) -> Vec<TableId> {
        self.building.iter().copied().filter(|table| self.unbuilt_of(*table).next().is_some()).collect()
    }

    /// Like [`Indexes::unbuilt`], and later calls need not look at the other tables again.
    pub(crate) fn forget_built(&mut self) -> Vec<TableId> {
        self.building = self.unbuilt().into_iter().collect();
        self.building.iter().copied().collect()
    }

    /// The states of a table's indexes that are being built.
    fn unbuilt_of(&self, table: TableId) -> impl Iterator<Item = IndexState> {
        let ordered = self.tables.get(&table).into_iter().flatten().filter(|index| index.building.is_some());
        let inverted =
            self.inverted.get(&table).into_iter().flatten().filter(|index| index.building.is_some());
        ordered.map(|index| index.keys.index.state).chain(inverted.map(InvertedIndex::state))
    }

    /// Up to which version of the catalog all indexes that came with it are built, while some are not.
    pub fn built_up_to(&self) -> u64 {
        let unbuilt = self.building.iter().flat_map(|table| self.unbuilt_of(*table));
        let before = unbuilt.map(|state| match state {
            // Nobody waits for them yet, or any more.
            IndexState::Announced | IndexState::DeleteOnly | IndexState::Withdrawn | IndexState::Leaving => {
                u64::MAX
            }
            IndexState::Building { since } => since.saturating_sub(1),
            IndexState::Public => 0,
        });
        before.min().unwrap_or(u64::MAX)
    }

    /// A row is about to change in this epoch: takes the entries out that it does not keep. [`Indexes::enter`] follows if there is a new one.
    #[inline]
    pub fn leave(
        &mut self,
        table: TableId,
        old: Option<RowId>,
        new: Option<&NewRow<'_>>,
        epoch: Epoch,
        arena: &mut Arena,
    ) {
        if self.tables.is_empty() {
            return;
        }
        let Some(indexes) = self.tables.get_mut(&table) else { return };
        self.changes.resize_with(indexes.len(), Change::default);
        for (index, change) in indexes.iter_mut().zip(&mut self.changes) {
            change.is_kept = old.zip(new).is_some_and(|(old, new)| index.keys.are_kept(arena.row(old), new));
            if change.is_kept {
                continue;
            }
            change.old.clear();
            change.new.clear();
            if let Some(new) = new {
                index.keys.encode(new.schema_version, new.key, new.body, &mut change.new);
            }
            let Some(old) = old else { continue };
            #[cfg(feature = "mutations")]
            if self.skip_updates && new.is_some() {
                change.new.clear();
                index.keys.encode_stored(&arena.row(old), &mut change.new);
            }
            index.keys.encode_stored(&arena.row(old), &mut change.old);
            if new.is_none() || change.old != change.new {
                let was_there = index.remove(&change.old, old, epoch, arena) || index.building.is_some();
                assert!(was_there, "index {} lacks {:?}", index.keys.index.name, change.old);
            }
        }
    }

    /// The row is as it becomes, at this place; that of before, if another, is still there.
    #[inline]
    pub fn enter(
        &mut self,
        table: TableId,
        partition: PartitionId,
        row: RowId,
        old: Option<RowId>,
        arena: &mut Arena,
    ) {
        if self.tables.is_empty() {
            return;
        }
        for (index, change) in self.tables.get_mut(&table).into_iter().flatten().zip(&mut self.changes) {
            match (change.is_kept, old == Some(row)) {
                (true, true) => {}
                (true, false) => {
                    change.new.clear();
                    index.keys.encode_stored(&arena.row(row), &mut change.new);
                    let old = old.expect("only an existing row keeps its entry");
                    index.relocate(&change.new, (old, row), partition, arena);
                }
                (false, true) if change.old == change.new => {}
                (false, _) => index.put(&change.new, row, partition, arena),
            }
        }
    }

    /// Whether each index has the entries of these rows of a table, and no others; those that are being built aside.
    ///
    /// # Panics
    /// Panics where not, or where an invariant is broken.
    pub fn check(&self, mut rows: impl FnMut(TableId) -> Vec<(PartitionId, RowId)>, arena: &Arena) {
        for (&table, indexes) in self.tables.iter() {
            let mut expected = rows(table);
            expected.sort_unstable();
            for index in indexes {
                index.check(arena);
                let all = EntryRange::default();
                let mut entries: Vec<(PartitionId, RowId)> = index
                    .entries(&all, AsOf::LATEST, arena)
                    .map(|entry| (entry.partition, entry.row))
                    .collect();
                entries.sort_unstable();
                let name = &index.keys.index.name;
                assert!(
                    index.building.is_some() || entries == expected,
                    "index {name}: {entries:?}, not {expected:?}"
                );
            }
        }
    }
}
