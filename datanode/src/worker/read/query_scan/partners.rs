//! The rows of joined tables, in the partition of the scanned row.

use std::{cell::RefCell, ops::Bound};

use twofold_expr::program::Partners;
use twofold_proto::{
    catalog::{Index, schema::Schema},
    ids::{PartitionId, TableId},
    operation::evaluate::CurrentRow,
    row::{
        RowRef,
        index::EntryRange,
        key::{distribution_hash, encode_key},
        value::ValueRef,
    },
    time::ClusterTime,
    wire::Malformed,
};
use twofold_storage::{
    arena::StoredRow, fragment::row_tag, ordered::IndexReader, store::Store, versions::AsOf,
};

use super::{Refusal, cache::Compiled, unusable_index};

const WRONG_JOIN: Malformed = Malformed("program: a join is read in the wrong way");

pub(super) struct JoinedTables<'a> {
    store: &'a Store,
    pub now: ClusterTime,
    /// The most rows that the step returns.
    rows: usize,
    /// The partition of the scanned row.
    pub partition: PartitionId,
    /// A join is in use while later ones are read, so each has its own cell.
    joins: Vec<Access<'a>>,
}

enum Access<'a> {
    /// The join's rows are part of the program.
    None,
    Key(&'a Schema, AsOf<'a>, RefCell<Lookups<'a>>),
    Index(&'a Schema, AsOf<'a>, &'a Index, RefCell<IndexReader<'a>>),
}

/// Consecutive rows often have the same partner, so the last lookup is remembered.
#[derive(Default)]
struct Lookups<'a> {
    key: Vec<u8>,
    last_key: Vec<u8>,
    last: Option<(PartitionId, Option<RowRef<'a>>)>,
}

impl<'a> JoinedTables<'a> {
    pub fn new(
        store: &'a Store,
        compiled: &'a Compiled,
        (now, rows): (ClusterTime, usize),
        as_of: impl Fn(TableId) -> AsOf<'a>,
    ) -> Result<Self, Refusal> {
        let mut joins = Vec::with_capacity(compiled.joined.len());
        for join in &compiled.joined {
            joins.push(match join {
                None => Access::None,
                Some((target, schema)) => match target.index {
                    None => Access::Key(schema, as_of(schema.id), RefCell::default()),
                    Some(id) => {
                        match schema.index(id).zip(store.index_reader_as_of(as_of(schema.id), schema.id, id))
                        {
                            Some((index, reader)) => {
                                Access::Index(schema, as_of(schema.id), index, RefCell::new(reader))
                            }
                            None => return Err(unusable_index(schema, *target)),
                        }
                    }
                },
            });
        }
        Ok(JoinedTables { store, now, rows, partition: PartitionId(0), joins })
    }

    /// A row of the current partition, unless it has expired or must be fetched first.
    #[inline]
    pub fn live(&self, schema: &'a Schema, row: StoredRow<'a>) -> Option<RowRef<'a>> {
        let current = CurrentRow::stored(schema, self.store.whole(schema.id, self.partition, row)?);
        current.is_live(self.now).then_some(current.row)
    }
}

impl Partners for JoinedTables<'_> {
    #[inline]
    fn is_spent(&self) -> bool {
        self.store.is_step_spent(self.rows)
    }

    fn find(&self, join: usize, keys: &[ValueRef<'_>]) -> Result<Option<RowRef<'_>>, Malformed> {
        let Some(Access::Key(schema, as_of, lookups)) = self.joins.get(join) else { return Err(WRONG_JOIN) };
        let Lookups { key, last_key, last } = &mut *lookups.borrow_mut();
        key.clear();
        if encode_key(schema, keys, key).is_err() {
            return Ok(None);
        }
        if let Some((partition, row)) = *last
            && partition == self.partition
            && key == last_key
        {
            return Ok(row);
        }
        let tag = row_tag(schema, &distribution_hash(schema, key)?, key);
        let current = self.store.read(schema.id, self.partition, tag, key);
        let row = as_of.row(self.partition, tag, key, current).and_then(|row| self.live(schema, row));
        std::mem::swap(key, last_key);
        *last = Some((self.partition, row));
        Ok(row)
    }

    fn scan(
        &self,
        join: usize,
        keys: &[ValueRef<'_>],
        from: Option<&[u8]>,
        visit: &mut dyn FnMut(&[u8], Option<&RowRef<'_>>) -> bool,
    ) -> Result<(), Malformed> {
        let Some(Access::Index(schema, as_of, index, reader)) = self.joins.get(join) else {
            return Err(WRONG_JOIN);
        };
        let Ok(range) = EntryRange::new(schema, index, keys, Bound::Unbounded, Bound::Unbounded) else {
            return Ok(());
        };
        let from = from.unwrap_or_default().max(&range.from[..]);
        let mut visit = |entry: &[u8], partition, row: Option<_>| {
            visit(
                entry,
                row.filter(|_| partition == self.partition).and_then(|row| self.live(schema, row)).as_ref(),
            )
        };
        let (mut merger, mut goes_on) = (as_of.index_merger(index.id, from, range.to.as_deref()), true);
        reader.borrow_mut().visit(from, range.to.as_deref(), |entry, partition, row| {
            goes_on = merger.visit_through(Some((entry, partition, row)), &mut visit);
            goes_on
        });
        if goes_on {
            merger.visit_through(None, &mut visit);
        }
        Ok(())
    }
}
