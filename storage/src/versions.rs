//! Replaced row versions that snapshots still need. See `docs/internals/snapshots.md`.
//!
//! A version is visible to the snapshots from its commit epoch up to, but excluding, the epoch that replaced it. Each
//! retained version belongs to one pin that can see it. When that pin goes, the version passes to another one or is freed.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use smallvec::SmallVec;
use twofold_proto::{
    catalog::schema::Schema,
    ids::{Epoch, IndexId, PartitionId, TableId, TableSet},
    operation::evaluate::CurrentRow,
    row::index::encode_entry,
};

use crate::{
    arena::{ColdUsage, StoredRow},
    place::Place,
};

mod merge;
mod watch;

pub(crate) use merge::OldEntry;
pub use merge::{AsOf, Merger};
pub(crate) use watch::Watch;

/// The approximate overhead of a version and of each of its entries, in bytes.
const ROW_OVERHEAD: usize = 96;
const ENTRY_OVERHEAD: usize = 96;
/// Versions that are examined for each new one while the memory limit is exceeded.
const COLLECTED_PER_VERSION: usize = 8;

/// Names a pin. A lower number is an older pin.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PinId(u64);

#[derive(Debug)]
struct OldRow {
    place: Place,
    /// The row as the arena stored it.
    cell: Box<[u8]>,
    /// The epoch of the commit that replaced or deleted it.
    until: Epoch,
}

impl OldRow {
    fn row(&self) -> StoredRow<'_> {
        StoredRow::of_cell(&self.cell)
    }

    fn position(&self) -> Vec<u8> {
        fragment_position(self.place.partition, self.place.tag, self.row().key())
    }
}

/// The position of a row in the order of partition, tag and key.
pub(crate) fn fragment_position(partition: PartitionId, tag: u32, key: &[u8]) -> Vec<u8> {
    [&partition.0.to_be_bytes()[..], &tag.to_be_bytes(), key].concat()
}

/// Versions by their position in one order. All versions at a position have the same primary key.
#[derive(Debug, Default)]
struct Order(BTreeMap<Box<[u8]>, SmallVec<[Arc<OldRow>; 1]>>);

impl Order {
    /// Returns the memory added.
    fn insert(&mut self, position: Vec<u8>, old: &Arc<OldRow>) -> usize {
        let bytes = position.len() + ENTRY_OVERHEAD;
        self.0.entry(position.into()).or_default().push(old.clone());
        bytes
    }

    /// Returns the memory freed. An index that is newer than the version has no entry for it.
    fn remove(&mut self, position: &[u8], old: &Arc<OldRow>) -> usize {
        let Some(versions) = self.0.get_mut(position) else { return 0 };
        let Some(at) = versions.iter().position(|other| Arc::ptr_eq(other, old)) else { return 0 };
        versions.swap_remove(at);
        if versions.is_empty() {
            self.0.remove(position);
        }
        position.len() + ENTRY_OVERHEAD
    }

    fn range<'a>(
        &'a self,
        from: &[u8],
        to: Option<&[u8]>,
        epoch: Epoch,
    ) -> impl DoubleEndedIterator<Item = OldEntry<'a>> + use<'a> {
        let end = to.map_or(Bound::Unbounded, |to| Bound::Excluded(to.max(from)));
        self.0.range::<[u8], _>((Bound::Included(from), end)).map(move |(position, versions)| OldEntry {
            item: 0,
            position,
            partition: versions[0].place.partition,
            row: visible(versions, epoch),
        })
    }
}

fn visible(versions: &[Arc<OldRow>], epoch: Epoch) -> Option<StoredRow<'_>> {
    let old = versions.iter().find(|old| epoch < old.until && old.row().version().epoch <= epoch)?;
    Some(old.row())
}

#[derive(Debug, Default)]
struct TableVersions {
    by_place: Order,
    /// Each index with the latest schema that has it. A dropped index stays until the table has no versions.
    by_index: BTreeMap<IndexId, (Arc<Schema>, Order)>,
}

/// A version's entry in an index of this schema.
fn entry(schema: &Schema, index: IndexId, old: &OldRow) -> Option<Vec<u8>> {
    let (mut entry, mut skeleton) = (Vec::new(), Vec::new());
    let row = Some(old.row().indexed(&mut skeleton)).filter(|row| row.schema_version() <= schema.version)?;
    encode_entry(schema, schema.index(index)?, &CurrentRow::stored(schema, row).row, &mut entry).ok()?;
    Some(entry)
}

#[derive(Debug)]
struct Pin {
    tables: TableSet,
    /// The snapshot's epoch if it is sealed, and otherwise the least that it can become.
    epoch: Epoch,
    is_sealed: bool,
    rows: Vec<Arc<OldRow>>,
}

/// The pins of one worker, and the versions retained for them.
#[derive(Debug, Default)]
pub struct Versions {
    pins: BTreeMap<PinId, Pin>,
    sealed: BTreeSet<(Epoch, PinId)>,
    unsealed: BTreeSet<(Epoch, PinId)>,
    next_pin: u64,
    /// Includes the tables of all pins.
    pinned_tables: TableSet,
    schemas: BTreeMap<TableId, Arc<Schema>>,
    tables: BTreeMap<TableId, TableVersions>,
    /// Versions that belong to no pin.
    orphans: Vec<Vec<Arc<OldRow>>>,
    bytes: usize,
    bytes_max: usize,
    expired: u64,
    /// Of the versions that are stubs.
    cold: ColdUsage,
    /// Deliberate fault: versions get no index entries.
    #[cfg(feature = "mutations")]
    pub skips_entries: bool,
    /// Deliberate fault: deleted rows are not retained.
    #[cfg(feature = "mutations")]
    pub skips_deleted: bool,
}

impl Versions {
    /// Sets the memory past which the oldest pin is dropped.
    pub fn set_limit(&mut self, bytes: usize) {
        self.bytes_max = bytes;
    }

    /// The approximate size of the retained versions, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the body of a retained version is in this row file.
    pub fn needs_file(&self, file: u32) -> bool {
        self.cold.files.contains_key(&file)
    }

    /// The number of pins.
    pub fn pins(&self) -> usize {
        self.pins.len()
    }

    /// How many pins were dropped for lack of memory.
    pub fn expired(&self) -> u64 {
        self.expired
    }

    /// Whether the pin still exists.
    pub fn is_pinned(&self, id: PinId) -> bool {
        self.pins.contains_key(&id)
    }

    /// Starts to retain versions of these tables for a snapshot of epoch `least` or later. No applied commit may be later.
    pub fn pin(&mut self, tables: TableSet, least: Epoch) -> PinId {
        self.next_pin += 1;
        let id = PinId(self.next_pin);
        self.pins.insert(id, Pin { tables, epoch: least, is_sealed: false, rows: Vec::new() });
        self.unsealed.insert((least, id));
        self.pinned_tables = self.pinned_tables.union(tables);
        id
    }

    /// Fixes the epoch of a pin's snapshot. Returns false if it is fixed already, or too early for the pin.
    pub fn seal(&mut self, id: PinId, epoch: Epoch) -> bool {
        let Some(pin) = self.pins.get_mut(&id) else { return true };
        if pin.is_sealed || epoch < pin.epoch {
            return false;
        }
        self.unsealed.remove(&(pin.epoch, id));
        self.sealed.insert((epoch, id));
        (pin.epoch, pin.is_sealed) = (epoch, true);
        self.orphans.extend(Some(std::mem::take(&mut pin.rows)).filter(|rows| !rows.is_empty()));
        true
    }

    /// Removes a pin, if it still exists. [`Versions::collect`] frees its versions.
    pub fn unpin(&mut self, id: PinId) {
        let Some(pin) = self.pins.remove(&id) else { return };
        if pin.is_sealed { &mut self.sealed } else { &mut self.unsealed }.remove(&(pin.epoch, id));
        self.orphans.extend(Some(pin.rows).filter(|rows| !rows.is_empty()));
        // With many pins the set may stay too large for a while, which costs only a search per write.
        if self.pins.len() <= 64 {
            self.pinned_tables = self.pins.values().fold(TableSet::EMPTY, |all, pin| all.union(pin.tables));
        }
    }

    /// Whether [`Versions::collect`] has work.
    pub fn has_garbage(&self) -> bool {
        !self.orphans.is_empty()
    }

    /// Frees a version whose pin has gone, or passes it to another pin. Returns false if there is none.
    pub fn collect(&mut self) -> bool {
        let Some(rows) = self.orphans.last_mut() else { return false };
        let old = rows.pop().expect("lists of orphans are not empty");
        self.orphans.pop_if(|rows| rows.is_empty());
        if let Some(pin) = self.reader_of(old.place.table, old.row().version().epoch, old.until) {
            pin.rows.push(old);
            return true;
        }
        if old.row().is_stub() {
            self.cold.remove(old.row());
        }
        let table = self.tables.get_mut(&old.place.table).expect("a version is in its table");
        self.bytes -= old.cell.len() + ROW_OVERHEAD + table.by_place.remove(&old.position(), &old);
        for (&index, (schema, order)) in &mut table.by_index {
            self.bytes -= entry(schema, index, &old).map_or(0, |entry| order.remove(&entry, &old));
        }
        if table.by_place.0.is_empty() {
            self.tables.remove(&old.place.table);
        }
        true
    }

    /// A pin whose snapshot may see a version.
    fn reader_of(&mut self, table: TableId, from: Epoch, until: Epoch) -> Option<&mut Pin> {
        let end = (until, PinId(0));
        let sealed = self.sealed.range((from.min(until), PinId(0))..end);
        let mut candidates = sealed.chain(self.unsealed.range(..end).filter(|_| from < until));
        let &(_, id) = candidates.find(|(_, id)| self.pins[id].tables.may_contain(table))?;
        self.pins.get_mut(&id)
    }

    pub(crate) fn define(&mut self, schema: &Arc<Schema>) {
        self.schemas.insert(schema.id, schema.clone());
    }

    pub(crate) fn drop_table(&mut self, table: TableId) {
        self.schemas.remove(&table);
    }

    /// Whether a pin may need the replaced rows of a table.
    #[inline]
    pub(crate) fn covers(&self, table: TableId) -> bool {
        self.pinned_tables.may_contain(table)
    }

    /// Retains a row that a commit in epoch `until` replaces, if a snapshot can see it.
    #[cold]
    pub(crate) fn retain(&mut self, place: Place, row: StoredRow<'_>, until: Epoch) {
        let Some(pin) = self.reader_of(place.table, row.version().epoch, until) else { return };
        let old = Arc::new(OldRow { place, cell: row.cell().into(), until });
        pin.rows.push(old.clone());
        if row.is_stub() {
            self.cold.add(row);
        }
        let table = self.tables.entry(place.table).or_default();
        self.bytes += old.cell.len() + ROW_OVERHEAD + table.by_place.insert(old.position(), &old);
        #[cfg(feature = "mutations")]
        if self.skips_entries {
            return;
        }
        if let Some(schema) = self.schemas.get(&place.table) {
            for index in schema.indexes.iter().filter(|index| schema.search_index(index.id).is_none()) {
                let Some(entry) = entry(schema, index.id, &old) else { continue };
                let (known, order) =
                    table.by_index.entry(index.id).or_insert_with(|| (schema.clone(), Order::default()));
                known.clone_from(schema);
                self.bytes += order.insert(entry, &old);
            }
        }
        for _ in 0..COLLECTED_PER_VERSION {
            if self.bytes <= self.bytes_max || !(self.collect() || self.expire_oldest()) {
                break;
            }
        }
    }

    /// Drops the oldest pin of a table that has versions.
    fn expire_oldest(&mut self) -> bool {
        let is_concerned = |pin: &Pin| self.tables.keys().any(|table| pin.tables.may_contain(*table));
        let Some((&id, _)) = self.pins.iter().find(|(_, pin)| is_concerned(pin)) else { return false };
        self.unpin(id);
        self.expired += 1;
        true
    }

    /// A table's versions as a snapshot of this epoch sees them.
    pub fn as_of(&self, table: TableId, epoch: Epoch) -> AsOf<'_> {
        AsOf::new(epoch, self.tables.get(&table))
    }

    /// The keys of a partition that have retained versions, from a tag on. Each comes with its tag and with the epoch in which
    /// the latest of them was replaced.
    pub(crate) fn replaced(
        &self,
        table: TableId,
        partition: PartitionId,
        first: u32,
    ) -> impl Iterator<Item = (u32, &[u8], Epoch)> {
        let from = fragment_position(partition, first, &[]).into_boxed_slice();
        let positions =
            self.tables.get(&table).into_iter().flat_map(move |table| table.by_place.0.range(from.clone()..));
        positions
            .filter_map(|(_, versions)| versions.iter().max_by_key(|old| old.until))
            .take_while(move |old| old.place.partition == partition)
            .map(|old| (old.place.tag, old.row().key(), old.until))
    }

    /// Panics where an invariant is broken.
    pub fn check(&self) {
        assert_eq!(self.pins.len(), self.sealed.len() + self.unsealed.len(), "pins by epoch");
        let is_unused = self.pins.is_empty() && self.orphans.is_empty();
        assert!(
            !is_unused || (self.bytes == 0 && self.tables.is_empty()),
            "versions without a pin: {self:?}"
        );
    }
}

#[cfg(test)]
mod tests;
