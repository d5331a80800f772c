//! The disk tables of a store, and their stubs in checkpoints. See `docs/internals/disk-table-storage.md`.

use std::{collections::BTreeMap, sync::Arc};

use twofold_proto::{
    catalog::{disk_table::ColdRows, schema::Schema},
    ids::{PartitionId, TableId, Version},
    message::{CopyRow, Image},
    operation::{
        BodyRef, Projection,
        evaluate::compare_versions,
        filter::{Condition, FILTER_DEPTH_MAX, Filter},
    },
    row::{RowRef, key::distribution_hash},
    wire::Malformed,
};

use super::Store;
use crate::place::Place;
use crate::{
    arena::{Arena, ColdUsage, NewRow, RowId, StoredRow, footprint},
    cold::{ADDRESS_BYTES, Address, pack, parse_stub},
    fragment::row_tag,
};

#[derive(Debug)]
struct DiskTable {
    schema: Arc<Schema>,
    /// By column, the bytes of its value that a stub keeps. The catalog never lets these grow.
    kept: Vec<usize>,
    /// Rows stay in memory unless their stubs are this much smaller.
    saving_min: Option<usize>,
}

#[derive(Debug, Default)]
pub(super) struct DiskTables {
    tables: BTreeMap<TableId, DiskTable>,
    /// The totals of the tables that have stubs.
    cold: BTreeMap<TableId, ColdRows>,
    buffers: (Vec<u8>, Vec<u8>),
}

impl DiskTable {
    /// Appends the packed skeleton of a row that is in memory. Fails if the row has columns that are not known here yet.
    fn put_packed(
        &self,
        row: StoredRow<'_>,
        skeleton: &mut Vec<u8>,
        out: &mut Vec<u8>,
    ) -> Result<(), Malformed> {
        skeleton.clear();
        RowRef::new(&self.schema, row.schema_version(), row.key(), row.body())?
            .put_skeleton(&self.kept, skeleton)?;
        pack(skeleton, out);
        Ok(())
    }
}

impl DiskTables {
    #[inline]
    pub fn covers(&self, table: TableId) -> bool {
        !self.tables.is_empty() && self.tables.contains_key(&table)
    }

    pub fn remove(&mut self, table: TableId) {
        self.tables.remove(&table);
        self.cold.remove(&table);
    }

    /// Adds a row to its table's totals, if it is a stub.
    fn count(&mut self, table: TableId, row: StoredRow<'_>) {
        if row.is_stub() {
            let cold = self.cold.entry(table).or_default();
            cold.rows += 1;
            cold.bytes += row.body_length() as u64;
            cold.saved_bytes += row.saved_bytes();
        }
    }

    /// Reverses [`DiskTables::count`].
    #[inline]
    pub fn uncount(&mut self, table: TableId, row: StoredRow<'_>) {
        if row.is_stub() {
            self.uncount_stub(table, row);
        }
    }

    #[inline(never)]
    fn uncount_stub(&mut self, table: TableId, stub: StoredRow<'_>) {
        let cold = self.cold.get_mut(&table).expect("the stub was counted");
        cold.rows -= 1;
        cold.bytes -= stub.body_length() as u64;
        cold.saved_bytes -= stub.saved_bytes();
        if cold.rows == 0 {
            self.cold.remove(&table);
        }
    }

    /// Adds a row without flags to the row cache, if its table is on disk and spilling it would save memory.
    #[inline]
    pub fn admit(&mut self, table: TableId, id: RowId, arena: &mut Arena) {
        if !self.tables.is_empty() && self.is_worth_spilling(table, arena.row(id)) {
            arena.set_cached(id);
        }
    }

    #[inline(never)]
    fn is_worth_spilling(&mut self, table: TableId, row: StoredRow<'_>) -> bool {
        let (Some(table), (skeleton, packed)) = (self.tables.get(&table), &mut self.buffers) else {
            return false;
        };
        packed.clear();
        table.put_packed(row, skeleton, packed).is_ok()
            && row.body().len() >= table.saving_min.map_or(1, |saving| ADDRESS_BYTES + packed.len() + saving)
    }

    /// Appends the packed skeleton of a stub or a cached row.
    pub fn put_packed(&self, table: TableId, row: StoredRow<'_>, out: &mut Vec<u8>) {
        match row.is_stub() {
            true => out.extend_from_slice(row.tail()),
            false => {
                self.tables[&table].put_packed(row, &mut Vec::new(), out).expect("cached rows are valid")
            }
        }
    }
}

/// Names one version of a row. Unlike a row ID, it stays meaningful when the store changes.
#[derive(Clone, Debug)]
pub struct RowHandle {
    /// Where the row is.
    pub place: Place,
    /// Its cell, up to the end of the key.
    head: smallvec::SmallVec<[u8; 64]>,
}

impl RowHandle {
    pub(super) fn new(place: Place, row: StoredRow<'_>) -> RowHandle {
        RowHandle { place, head: row.cell()[..row.cell().len() - row.tail().len()].into() }
    }

    pub(super) fn row(&self) -> StoredRow<'_> {
        StoredRow::of_cell(&self.head)
    }

    /// The memory of the row with this body.
    pub fn memory(&self, body: &[u8]) -> u64 {
        footprint(self.head.len() + body.len())
    }

    /// The encoded key.
    pub fn key(&self) -> &[u8] {
        self.row().key()
    }

    /// The version.
    pub fn version(&self) -> Version {
        self.row().version()
    }

    /// The address that the row had.
    ///
    /// # Panics
    /// Panics if it had none.
    pub fn address(&self) -> Address {
        self.row().address().expect("the row is on disk")
    }
}

impl Store {
    /// Lets a table's rows be spilled. Stubs keep the key and indexed columns, and a prefix of each column in `prefixes`.
    /// Call it again whenever the schema changes. Existing rows join the row cache through [`Store::admit_rows`].
    pub fn define_disk_table(
        &mut self,
        schema: &Arc<Schema>,
        prefixes: &[(u16, usize)],
        saving_min: Option<usize>,
    ) {
        let mut kept = vec![0; schema.next().unwrap_or(schema).columns.len()];
        let whole = schema.indexes.iter().flat_map(|index| &index.columns).chain(&schema.primary_key);
        for (column, bytes) in prefixes.iter().copied().chain(whole.map(|&column| (column, usize::MAX))) {
            kept[usize::from(column)] = bytes;
        }
        self.disk_tables.tables.insert(schema.id, DiskTable { schema: schema.clone(), kept, saving_min });
    }

    /// Whether a table's rows can be stubs.
    #[inline]
    pub fn is_disk_table(&self, table: TableId) -> bool {
        self.disk_tables.covers(table)
    }

    /// Whether any table's can.
    #[inline]
    pub fn has_disk_tables(&self) -> bool {
        !self.disk_tables.tables.is_empty()
    }

    /// The totals of the current rows of disk tables.
    #[inline]
    pub fn cold_usage(&self) -> &ColdUsage {
        self.arena.cold_usage()
    }

    /// The totals of each table that has cold rows.
    pub fn cold_rows(&self) -> &BTreeMap<TableId, ColdRows> {
        &self.disk_tables.cold
    }

    /// [`Store::used_bytes`] without the row cache, which yields to everything else.
    pub fn resident_bytes(&self) -> u64 {
        match self.cold_usage().cached_bytes {
            0 => self.used_bytes(),
            cached => self.live_bytes().saturating_sub(cached),
        }
    }

    /// Whether the stubs of a disk table have the whole values of these columns.
    pub fn stubs_have(&self, table: TableId, columns: impl IntoIterator<Item = u16>) -> bool {
        self.disk_tables.tables.get(&table).is_some_and(|table| {
            columns.into_iter().all(|column| table.kept.get(usize::from(column)) == Some(&usize::MAX))
        })
    }

    /// Whether they have all that an operation tests, aggregates or returns of an existing row.
    pub fn stubs_answer(&self, table: TableId, body: &BodyRef<'_>) -> bool {
        use twofold_proto::operation::aggregate::Aggregate::{Count, Max, Min, Rows, Sum};
        let is_known = |aggregate| match aggregate {
            Rows => true,
            Count(column) | Sum(column) | Min(column) | Max(column) => self.stubs_have(table, [column]),
        };
        body.before != Projection::All
            && self.stubs_have(table, body.before.columns())
            && self.stubs_decide(table, &body.conditions, FILTER_DEPTH_MAX)
            && body.aggregates.is_none_or(|all| all.list().is_ok_and(|all| all.into_iter().all(is_known)))
    }

    fn stubs_decide(&self, table: TableId, filter: &Filter<'_>, depth: usize) -> bool {
        filter.conditions().all(|condition| match condition {
            Ok(
                Condition::Column { column, .. } | Condition::IsNull(column) | Condition::IsNotNull(column),
            ) => self.stubs_have(table, [column]),
            Ok(Condition::All(list) | Condition::Any(list)) => {
                depth > 0 && self.stubs_decide(table, &list, depth - 1)
            }
            Ok(Condition::Exists | Condition::Absent | Condition::Version { .. } | Condition::Token(_)) => {
                true
            }
            Err(_) => false,
        })
    }

    /// The tag of a disk table's key. Ordered indexes do not store it.
    pub(super) fn tag_of(&self, table: TableId, key: &[u8]) -> Option<u32> {
        let schema = &self.disk_tables.tables.get(&table)?.schema;
        Some(row_tag(schema, &distribution_hash(schema, key).ok()?, key))
    }

    #[inline]
    pub(super) fn find(&self, Place { table, partition, tag }: Place, key: &[u8]) -> Option<RowId> {
        self.fragment(table, partition)?.find(tag, key, &self.arena)
    }

    /// The row, if it is still the current version of its key.
    pub(super) fn find_current(&self, handle: &RowHandle) -> Option<RowId> {
        self.find(handle.place, handle.key()).filter(|&id| self.arena.row(id).version() == handle.version())
    }

    /// Replaces a row by another form of the same version.
    pub(super) fn replace_cell(&mut self, Place { table, partition, tag }: Place, old: RowId, cell: &[u8]) {
        let new = self.arena.store_cell(cell);
        self.disk_tables.count(table, self.arena.row(new));
        self.disk_tables.uncount(table, self.arena.row(old));
        for index in self.indexes.of_mut(table) {
            index.enter(new, partition, &mut self.arena);
        }
        let of = self.partitions[usize::from(partition.0)].entry(table);
        of.fragment.replace(tag, old, new);
        of.units = of.units.wrapping_add(self.arena.units(new)).wrapping_sub(self.arena.units(old));
        self.arena.free(old);
    }

    /// [`Store::apply`] for a row of a checkpoint whose body is a stub.
    ///
    /// # Errors
    /// If the stub is malformed.
    pub fn apply_stub(&mut self, partition: PartitionId, stub: &CopyRow<'_>) -> Result<(), Malformed> {
        let (address, packed) = parse_stub(stub.body)?;
        let &CopyRow { table, tag, key, expiry, .. } = stub;
        let version = Version { epoch: stub.epoch, number: stub.number.into() };
        if let Some(known) = self.row(table, partition, tag, key) {
            if compare_versions(known.version(), version).is_ge() {
                return Ok(());
            }
            self.apply(partition, version, &Image { row: None, ..stub.image() });
        }
        let row = NewRow { version, schema_version: stub.schema_version.into(), expiry, key, body: packed };
        let id = self.arena.store_stub(&row, address);
        self.expiring.change(table, Default::default(), expiry);
        self.disk_tables.count(table, self.arena.row(id));
        for index in self.indexes.of_mut(table) {
            index.enter(id, partition, &mut self.arena);
        }
        let at = crate::inverted::Position::new(partition, tag);
        for index in self.indexes.inverted_mut(table).iter_mut().filter(|index| index.covers(at)) {
            let terms = index.addition(self.arena.row(id));
            index.change(at, terms, version.epoch, &mut self.arena);
        }
        self.dirty.forget(version.epoch);
        let of = self.partitions[usize::from(partition.0)].entry(table);
        of.writes += 1;
        of.units = of.units.wrapping_add(self.arena.units(id));
        of.fragment.insert(tag, id, &mut self.arena);
        Ok(())
    }

    /// Checks [`Store::cold_rows`] and [`Store::cold_usage`] against all rows. The latter is skipped while a dropped table
    /// is still being freed. For tests.
    ///
    /// # Panics
    /// Panics if they differ.
    pub fn check_cold(&self) {
        let (mut usage, mut tables) = (ColdUsage::default(), DiskTables::default());
        for of in self.partitions.iter().flat_map(|fragments| fragments.iter()) {
            for entry in of.fragment.groups(0).flat_map(|group| group.rows) {
                usage.add(self.arena.row(entry.row()));
                tables.count(of.table, self.arena.row(entry.row()));
            }
        }
        assert_eq!(tables.cold, self.disk_tables.cold);
        assert!(self.is_freeing() || usage == *self.cold_usage(), "{usage:?}, not {:?}", self.cold_usage());
    }
}

#[cfg(test)]
mod tests;
