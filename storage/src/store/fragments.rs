//! The fragments of one partition. Finding a table's fragment takes constant time, however many tables there are.

use std::{cell::Cell, mem, ops::Deref, slice};

use twofold_proto::{
    ids::{PartitionId, TableId},
    message::FragmentReport,
};

use crate::fragment::Fragment;

/// A table's fragment, and its counters, which share a cache line with it.
#[derive(Debug)]
pub(super) struct OfTable {
    pub table: TableId,
    /// Memory of its rows, in units of 8 bytes; past 32 GiB the rest of that.
    pub units: u32,
    pub reads: Cell<u64>,
    pub writes: u64,
    pub fragment: Fragment,
}

impl OfTable {
    fn new(table: TableId) -> OfTable {
        OfTable { table, units: 0, reads: Cell::default(), writes: 0, fragment: Fragment::new() }
    }

    pub fn report(&self, partition: PartitionId) -> FragmentReport {
        FragmentReport {
            partition,
            table: self.table,
            rows: self.fragment.len() as u64,
            bytes: u64::from(self.units) * 8 + self.fragment.bytes() as u64,
            reads: self.reads.get(),
            writes: self.writes,
        }
    }
}

/// Ordered by table ID.
#[derive(Debug)]
#[repr(align(64))]
pub(super) enum Fragments {
    /// Stored inline, which saves a cache miss.
    One(OfTable),
    List {
        list: Vec<OfTable>,
        /// The last known position of a table, indexed by the low bits of its ID. A lookup corrects a wrong one. The length is 0 or
        /// a power of two.
        hints: Box<[Cell<u32>]>,
        /// The table that was found last, and its position. Repeated accesses then read no hint.
        latest: Cell<Option<(TableId, u32)>>,
    },
}

const _: () = assert!(size_of::<Fragments>() == 64);

impl Default for Fragments {
    fn default() -> Fragments {
        Fragments::List { list: Vec::new(), hints: Box::default(), latest: Cell::default() }
    }
}

impl Deref for Fragments {
    type Target = [OfTable];

    #[inline]
    fn deref(&self) -> &[OfTable] {
        match self {
            Fragments::One(only) => slice::from_ref(only),
            Fragments::List { list, .. } => list,
        }
    }
}

impl Fragments {
    /// The position of a table's fragment, or else the one at which it belongs.
    #[inline]
    fn position(&self, table: TableId) -> Result<usize, usize> {
        let (list, hints, latest) = match self {
            Fragments::One(only) if only.table == table => return Ok(0),
            Fragments::One(only) => return Err(usize::from(only.table < table)),
            Fragments::List { list, hints, latest } => (list, hints, latest),
        };
        if let Some((_, at)) = latest.get().filter(|(found, _)| *found == table) {
            return Ok(at as usize);
        }
        let Some(hint) = hints.get(table.0 as usize & hints.len().wrapping_sub(1)) else { return Err(0) };
        if list.get(hint.get() as usize).is_none_or(|of| of.table != table) {
            hint.set(search(list, table)? as u32);
        }
        latest.set(Some((table, hint.get())));
        Ok(hint.get() as usize)
    }

    #[inline]
    fn as_mut_slice(&mut self) -> &mut [OfTable] {
        match self {
            Fragments::One(only) => slice::from_mut(only),
            Fragments::List { list, .. } => list,
        }
    }

    #[inline]
    pub fn of(&self, table: TableId) -> Option<&OfTable> {
        self.position(table).ok().map(|at| &self[at])
    }

    /// The fragment of a table, which is created if it is missing.
    #[inline]
    pub fn entry(&mut self, table: TableId) -> &mut OfTable {
        let at = self.position(table).unwrap_or_else(|at| {
            self.edit(|list| list.insert(at, OfTable::new(table)));
            at
        });
        &mut self.as_mut_slice()[at]
    }

    /// The fragments of this table and of later ones.
    pub fn starting_at(&self, table: TableId) -> &[OfTable] {
        &self[self.position(table).unwrap_or_else(|at| at)..]
    }

    pub fn last_mut(&mut self) -> Option<&mut OfTable> {
        self.as_mut_slice().last_mut()
    }

    pub fn remove(&mut self, table: TableId) -> Option<OfTable> {
        self.position(table).ok().map(|at| self.edit(|list| list.remove(at)))
    }

    #[cold]
    fn edit<T>(&mut self, edit: impl FnOnce(&mut Vec<OfTable>) -> T) -> T {
        let (mut list, mut hints) = match mem::take(self) {
            Fragments::One(only) => (vec![only], Box::default()),
            Fragments::List { list, hints, .. } => (list, hints),
        };
        let result = edit(&mut list);
        // Dropped tables leave gaps among the IDs, so there are spare hints.
        if hints.len() < 2 * list.len() {
            hints = vec![Cell::new(0); (2 * list.len()).next_power_of_two()].into();
        }
        *self = match <[OfTable; 1]>::try_from(list) {
            Ok([only]) => Fragments::One(only),
            Err(list) => Fragments::List { list, hints, latest: Cell::default() },
        };
        result
    }
}

#[cold]
fn search(list: &[OfTable], table: TableId) -> Result<usize, usize> {
    match list.last() {
        // A new table has the highest ID.
        Some(last) if last.table < table => Err(list.len()),
        _ => list.binary_search_by_key(&table, |of| of.table),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn ten_thousand_tables_are_found_without_a_search() {
        let (mut fragments, tables) = (Fragments::default(), (100..10_100).map(TableId));
        tables.clone().for_each(|table| _ = fragments.entry(table));
        assert!(tables.clone().all(|table| fragments.of(table).is_some_and(|of| of.table == table)));
        let Fragments::List { list, hints, .. } = &fragments else { panic!("they are not in a list") };
        let hinted = |table: TableId| list[hints[table.0 as usize % hints.len()].get() as usize].table;
        assert!(tables.clone().map(hinted).eq(tables));
    }

    proptest! {
        #[test]
        fn fragments_behave_like_a_set(steps in proptest::collection::vec((any::<bool>(), 0u32..6, 0u32..4), 0..80)) {
            let (mut fragments, mut model) = (Fragments::default(), BTreeSet::new());
            // IDs that differ by 64 share a hint.
            let all: Vec<TableId> = (0..200).map(TableId).collect();
            for (adds, low, high) in steps {
                let table = TableId(low + 64 * high);
                if adds {
                    prop_assert_eq!(fragments.entry(table).table, table);
                    model.insert(table);
                } else {
                    prop_assert_eq!(fragments.remove(table).map(|of| of.table), model.take(&table));
                }
                for table in &all {
                    prop_assert_eq!(fragments.of(*table).map(|of| &of.table), model.get(table));
                    prop_assert!(fragments.starting_at(*table).iter().map(|of| &of.table).eq(model.range(table..)));
                }
            }
        }
    }
}
