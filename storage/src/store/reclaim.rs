//! Frees partitions that have moved to another group, and compacts pages that are partly empty.

use smallvec::SmallVec;
use twofold_proto::{
    ids::{Epoch, PartitionId, TableId},
    prefetch,
};

use super::{CopyCursor, FREED_TOGETHER, OfTable, Store};
use crate::arena::RowId;
use crate::place::Place;

/// Examining this many hash entries takes about as long as relocating one row.
const ENTRIES_PER_ROW: usize = 32;

/// The position of a compaction.
#[derive(Clone, Copy, Debug, Default)]
pub struct Compaction {
    partition: PartitionId,
    cursor: CopyCursor,
}

/// Removing a row from a search index takes about as long as discarding this many other rows.
const SEARCHED_ROW_COST: usize = 64;

impl Store {
    /// Frees rows of a partition, counting `budget` down, and retains no versions. Returns whether the partition is empty.
    /// Until it is, it must not be read or written.
    pub fn discard(&mut self, partition: PartitionId, budget: &mut usize) -> bool {
        let fragments = &mut self.partitions[usize::from(partition.0)];
        while let Some(OfTable { table, units, fragment, .. }) = fragments.last_mut() {
            if *budget == 0 {
                return false;
            }
            let rows: SmallVec<[(u32, RowId); FREED_TOGETHER]> =
                std::iter::from_fn(|| fragment.pop_tagged()).take(FREED_TOGETHER).collect();
            *budget = budget.saturating_sub(rows.len().max(1));
            rows.iter().for_each(|(_, row)| prefetch::lines(self.arena.cell(*row)));
            for (tag, row) in rows {
                let searched = self.indexes.inverted_mut(*table).len();
                *budget = budget.saturating_sub(searched * SEARCHED_ROW_COST);
                let place = super::Place { table: *table, partition, tag };
                self.indexes.update_terms(place, (Some(row), None), Epoch::default(), &mut self.arena);
                self.indexes.leave(*table, Some(row), None, Epoch::default(), &mut self.arena);
                self.expiring.change(*table, self.arena.row(row).expiry(), Default::default());
                self.disk_tables.uncount(*table, self.arena.row(row));
                *units = units.wrapping_sub(self.arena.units(row));
                self.arena.free(row);
            }
            if fragment.is_empty() {
                fragment.clear(&mut self.arena);
                let table = *table;
                fragments.remove(table);
            }
        }
        true
    }

    /// The part of [`Store::used_bytes`] that a compaction would free.
    pub fn reclaimable_bytes(&self) -> u64 {
        self.arena.reclaimable_bytes()
    }

    /// The memory beyond [`Store::used_bytes`] that free pages may keep resident.
    pub fn idle_bytes(&self) -> u64 {
        self.arena.idle_bytes()
    }

    /// Returns some of [`Store::idle_bytes`] to the system, and whether there was any to return. Copies at most 2 MiB.
    pub fn release_idle_pages(&mut self) -> bool {
        self.arena.release_idle_pages()
    }

    /// Starts a compaction. It must be run to its end.
    pub fn begin_compaction(&mut self) -> Compaction {
        self.arena.retire_surplus_pages();
        Compaction::default()
    }

    /// Relocates about `rows` rows. Returns where to continue, or `None` at the end.
    pub fn compact(&mut self, mut at: Compaction, rows: usize) -> Option<Compaction> {
        let (mut budget, mut found, mut scratch) = (rows * ENTRIES_PER_ROW, Vec::new(), Vec::new());
        while budget > 0 {
            budget -= 1;
            let Some(of) =
                self.partitions.get(usize::from(at.partition.0))?.starting_at(at.cursor.table).first()
            else {
                at = Compaction { partition: PartitionId(at.partition.0 + 1), ..Compaction::default() };
                continue;
            };
            let first = if of.table == at.cursor.table { at.cursor.tag } else { 0 };
            at.cursor = CopyCursor { table: TableId(of.table.0 + 1), ..CopyCursor::default() };
            for group in of.fragment.groups(first) {
                if budget == 0 {
                    at.cursor = CopyCursor { table: of.table, tag: group.tag.into(), skip: 0 };
                    break;
                }
                budget -= 1;
                for row in
                    group.rows.iter().map(|entry| entry.row()).filter(|&row| self.arena.is_retired(row))
                {
                    prefetch::lines(self.arena.cell(row));
                    found.push((group.tag, row));
                    budget = budget.saturating_sub(ENTRIES_PER_ROW);
                }
            }
            let table = of.table;
            for (tag, old) in found.drain(..) {
                self.arena.row(old).cell().clone_into(&mut scratch);
                self.replace_cell(Place { table, partition: at.partition, tag }, old, &scratch);
            }
        }
        Some(at)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use twofold_proto::{
        catalog::{
            Column, Index, Table,
            schema::{ColumnType, Schema},
        },
        ids::{Epoch, IndexId, Version},
        message::Image,
        row::{encode_row, value::ValueRef},
        time::ClusterTime,
    };

    use super::*;

    fn schema() -> Arc<Schema> {
        let columns =
            vec![Column::new("k", ColumnType::U32), Column::new("v", ColumnType::Binary { max_bytes: 400 })];
        let indexes = vec![Index { id: IndexId(1), ..Index::new("by_key", vec![]) }];
        Arc::new(Schema::new(Table { id: TableId(1), indexes, ..Table::new("t", columns, vec![0]) }).unwrap())
    }

    fn write(store: &mut Store, schema: &Schema, id: u32) {
        let values = [ValueRef::UInt(id.into()), ValueRef::Binary(vec![id as u8; 400].into())];
        let (key, body) = encode_row(schema, &values).unwrap();
        let (tag, row) = (id.wrapping_mul(0x9e37_79b9), Some((ClusterTime(id.into()), &body[..])));
        let image = Image { table: schema.id, schema_version: 1, tag, key: &key, row };
        store.apply(PartitionId(id as u16 % 2), Version { epoch: Epoch(1), number: id.into() }, &image);
    }

    #[test]
    fn rows_that_return_during_a_compaction_need_no_more_pages() {
        let (schema, mut store) = (schema(), Store::new(2, 1 << 26));
        store.define(&schema);
        (0..10_000).for_each(|id| write(&mut store, &schema, id));
        let full = store.used_bytes();
        while !store.discard(PartitionId(1), &mut 100) {}
        let mut position = Some(store.begin_compaction());
        (1..10_000).step_by(2).for_each(|id| write(&mut store, &schema, id));
        while let Some(at) = position {
            assert!(store.used_bytes() <= full + full / 50, "{} bytes instead of {full}", store.used_bytes());
            position = store.compact(at, 20);
        }
        store.check_indexes();
        store.check_fragments();
    }

    #[test]
    fn discarding_half_of_the_rows_frees_half_of_the_memory() {
        let schema = schema();
        let write = |store: &mut Store, id| write(store, &schema, id);
        let [mut store, mut expected] = [1, 2].map(|step| {
            let mut store = Store::new(2, 1 << 26);
            store.define(&schema);
            (0..10_000).step_by(step).for_each(|id| write(&mut store, id));
            store
        });

        while !store.discard(PartitionId(1), &mut 100) {}
        assert!(store.used_bytes() > expected.used_bytes() * 3 / 2, "every page still has rows");
        let (mut position, mut id) = (Some(store.begin_compaction()), 9_950);
        while let Some(at) = position {
            (position, id) = (store.compact(at, 20), id + 2);
            write(&mut store, id);
            write(&mut expected, id);
        }

        store.check_indexes();
        store.check_fragments();
        assert!(store.is_empty(PartitionId(1)));
        assert_eq!(store.contents(PartitionId(0)), expected.contents(PartitionId(0)));
        assert!(store.used_bytes() < expected.used_bytes() * 11 / 10);
    }
}
