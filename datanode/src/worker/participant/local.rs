//! What a transaction has at a worker: locks, pending versions, and the statement that is under way.

use std::collections::BTreeMap;

use smallvec::SmallVec;
use twofold_proto::{
    catalog::schema::Schema,
    ids::{Endpoint, IndexId, PartitionId, TableId, TransactionId, Version},
    limits::PARTITIONS,
    link::links::LinkId,
    message::{Coordinator, Image, LockOptions},
    operation::{
        OperationRef,
        change::{Notes, RowChange},
        evaluate::CurrentRow,
    },
    prefetch,
    row::RowRef,
    time::{ClusterTime, Time},
    wire::Reader,
};
use twofold_storage::{
    lock::{LOCK_BYTES, LockId, LockTable, Mode},
    range_lock::RangeId,
};

use super::{children::PendingIndex, range_write::RangeStep};
use crate::worker::slab::spare_list;

/// Memory that a locked key takes in the lock table and in its transaction's lists, about.
pub(in crate::worker) const LOCKED_KEY_BYTES: usize = LOCK_BYTES + 32;
/// Up to this many partitions of a transaction are searched linearly.
const SEARCHED_MAX: usize = 8;

/// Where a local transaction came from.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(in crate::worker) enum Origin {
    /// An independent write of a client: this worker is its TC, and there is no other participant.
    Independent { client: LinkId, request: u32, commit_number: u64 },
    /// A worker's own, to free an expired row.
    #[default]
    Housekeeping,
    /// A transaction that this coordinator drives.
    Coordinated(Coordinator),
}

/// What a transaction is in one partition of this worker.
#[derive(Debug, Default)]
pub(in crate::worker) struct LocalPartition {
    pub partition: PartitionId,
    /// Operations that may take locks, undone ones too.
    pub operations: u32,
    /// Once prepared: the slot of its write set.
    pub write_set: Option<u32>,
    pub locks: SmallVec<[LockId; 4]>,
    /// Its pending versions in order, and their encoded images. Both move to the write set at Prepare.
    pub writes: SmallVec<[PendingWrite; 1]>,
    pub images: Vec<u8>,
    /// The size of those images, and what they reserve in `data_memory`. They count until the locks are released.
    pub bytes: u32,
    pub reserved: u32,
}

impl LocalPartition {
    /// The image of a pending version.
    pub fn image(&self, write: &PendingWrite) -> Image<'_> {
        Image::parse(&mut Reader::new(&self.images[write.from as usize..], "image")).expect("written here")
    }

    /// The notes of a pending version.
    pub fn notes(&self, write: &PendingWrite) -> Notes<'_> {
        RowChange::parse(&mut Reader::new(&self.images[write.from as usize..], "image"))
            .expect("written here")
            .notes
    }

    /// The row as a pending version has it.
    pub fn pending_row<'a>(
        &'a self,
        pending: u32,
        schema: &'a Schema,
        key: &'a [u8],
    ) -> Option<CurrentRow<'a>> {
        let image = self.image(&self.writes[pending as usize]);
        let (expiry, body) = image.row?;
        let schema_version = image.schema_version.into();
        let row = RowRef::new(schema, schema_version, key, body).expect("evaluated here");
        Some(CurrentRow { row, schema_version, version: Version::default(), expiry })
    }
}

/// The partitions of a transaction at this worker, in no order.
#[derive(Debug, Default)]
pub(in crate::worker) struct LocalPartitions {
    list: SmallVec<[LocalPartition; 1]>,
    /// By partition, its position in a long list. An entry is valid only if the list has that partition there.
    places: Option<Box<[u16; PARTITIONS as usize]>>,
}

impl LocalPartitions {
    #[inline]
    fn place(&self, partition: PartitionId) -> Option<usize> {
        let Some(places) = &self.places else {
            return self.list.iter().position(|here| here.partition == partition);
        };
        let place = usize::from(*places.get(usize::from(partition.0))?);
        self.list.get(place).filter(|here| here.partition == partition).map(|_| place)
    }

    #[inline]
    pub fn get(&self, partition: PartitionId) -> Option<&LocalPartition> {
        self.place(partition).map(|place| &self.list[place])
    }

    #[inline]
    pub fn get_mut(&mut self, partition: PartitionId) -> Option<&mut LocalPartition> {
        self.place(partition).map(|place| &mut self.list[place])
    }

    /// The entry of a partition, which is added if it is missing.
    #[inline]
    pub fn entry(&mut self, partition: PartitionId) -> &mut LocalPartition {
        let place = self.place(partition).unwrap_or(self.list.len());
        if place == self.list.len() {
            self.list.push(LocalPartition { partition, ..LocalPartition::default() });
            if self.places.is_some() || place >= SEARCHED_MAX {
                let first = if self.places.is_some() { place } else { 0 };
                let places = self.places.get_or_insert_with(|| Box::new([0; PARTITIONS as usize]));
                (first..=place).for_each(|at| places[usize::from(self.list[at].partition.0)] = at as u16);
            }
        }
        &mut self.list[place]
    }

    pub fn remove(&mut self, partition: PartitionId) -> Option<LocalPartition> {
        let place = self.place(partition)?;
        let removed = self.list.swap_remove(place);
        if let Some((places, moved)) = self.places.as_mut().zip(self.list.get(place)) {
            places[usize::from(moved.partition.0)] = place as u16;
        }
        Some(removed)
    }

    #[inline]
    pub fn pop(&mut self) -> Option<LocalPartition> {
        self.list.pop()
    }

    #[inline]
    pub fn iter(&self) -> std::slice::Iter<'_, LocalPartition> {
        self.list.iter()
    }

    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Frees the memory of an empty list that was long.
    #[inline]
    pub fn shrink(&mut self) {
        self.places = None;
        spare_list(&mut self.list);
    }
}

/// A pending version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::worker) struct PendingWrite {
    pub statement: u32,
    pub lock: LockId,
    /// Where its image begins in [`LocalPartition::images`].
    pub from: u32,
    /// The key's pending version before this one.
    pub previous: Option<u32>,
    /// See [`reservation`].
    pub index_units: Option<u16>,
}

/// The `data_memory` that a pending version reserves: its image and its index entries, or nothing if the row does not grow.
#[inline]
pub(in crate::worker) fn reservation(image_bytes: u32, index_units: Option<u16>) -> u32 {
    index_units.map_or(0, |index_units| image_bytes + crate::worker::write::index_bytes(index_units) as u32)
}

/// The state that few transactions need.
#[derive(Debug, Default)]
pub(in crate::worker) struct Extra {
    /// Those of the current statement.
    pub options: LockOptions,
    /// What the last request has done, if it was tentative.
    pub steps: Vec<Step>,
    /// The first statement of an undo that is not finished.
    pub undo_from: Option<u32>,
    /// How often an undo has freed statement numbers under which it had taken locks.
    pub rewinds: u32,
    /// Whether the membership view has changed since the transaction first wrote here, so that it may have lost locks elsewhere.
    pub spans_views: bool,
    /// The latest time at which it can be prepared, if it has stamped a row.
    pub commit_by: Option<ClusterTime>,
    /// Its pending versions in the indexes that foreign keys or locking scans have searched.
    pub pending_indexes: BTreeMap<IndexId, PendingIndex>,
    /// The step of a range write, while it waits.
    pub range_step: Option<Box<RangeStep>>,
}

/// How to take back one operation of a tentative request.
#[derive(Debug)]
pub(in crate::worker) struct Step {
    pub index: u16,
    pub partition: PartitionId,
    /// The number of the partition's pending versions before it.
    pub writes: usize,
    pub taken: Taken,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::worker) enum Taken {
    /// With the mode in which the transaction held it before.
    Key(LockId, Option<Mode>),
    Range(RangeId),
}

/// A statement under way.
#[derive(Debug, Default)]
pub(in crate::worker) struct Statement {
    pub number: u32,
    pub serializable: bool,
    /// What its operation refuses stands in the result.
    pub alone: bool,
    /// Rows that it reads are to have all their entries in unique indexes.
    pub enters: bool,
    /// It stops at an operation that would wait for a lock.
    pub tentative: bool,
    /// Whether the current operation has locked a key that the transaction did not hold before.
    pub has_new_lock: bool,
    /// Whether its reads lock keys that the transaction is about to insert.
    pub locks_for_insert: bool,
    /// Operations left; each after a u16 index, but for independent writes.
    pub left: u16,
    /// Results so far: u16 index, u32 length, result.
    pub results: Vec<u8>,
    pub done: u16,
    /// What its operations do to entries of unique indexes, and to copies.
    pub entries: Option<Box<Changes>>,
    /// What it waits for, if it does: few do.
    pub waits: Option<Box<Waiting>>,
}

/// A table whose schema changes wait for a transaction.
#[derive(Clone, Copy, Debug)]
pub(in crate::worker) struct HeldTable {
    pub table: TableId,
    /// Whether a SQL statement has used it.
    pub is_bound: bool,
    /// Whether the transaction has meant to write it or to lock rows exclusively, even in vain.
    pub writes: bool,
}

/// Added to the [`Local::position`] of a lock that was taken for a later insert.
pub(super) const FOR_INSERT: u64 = 1;

/// Changes of entries and copies, encoded (`twofold_proto::catalog::unique`).
#[derive(Debug, Default)]
pub(in crate::worker) struct Changes(pub Vec<u8>);

/// A statement that waits.
#[derive(Debug)]
pub(in crate::worker) struct Waiting {
    pub wait: Wait,
    /// Identifies this wait at the worker.
    pub number: u64,
    /// The latest deadlock probes that have passed it, each by its origin and number.
    pub probes: SmallVec<[(Endpoint, u64); 4]>,
    /// When that is too long.
    pub deadline: Time,
    /// The operations that are left, from the one that waits on.
    pub operations: Vec<u8>,
}

impl Statement {
    pub fn wait(&self) -> Option<Wait> {
        self.waits.as_ref().map(|waiting| waiting.wait)
    }

    /// Bytes of what it has to tell so far.
    pub fn bytes(&self) -> usize {
        self.results.len() + self.entries.as_ref().map_or(0, |entries| entries.0.len())
    }

    /// Bytes that are held for it while it waits.
    pub fn held(&self) -> usize {
        self.waits.as_ref().map_or(0, |waiting| waiting.operations.len() + self.bytes())
    }
}

/// What a statement waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::worker) enum Wait {
    Lock(LockId),
    /// The end of another transaction, which has written a row that it reads without a lock, or has to do with a range that one of them
    /// has locked; the observer's ticket.
    Decision(u64),
    /// Its next slice of the worker's time.
    Turn,
    /// The eviction of rows of cache tables, or the spilling of rows of disk tables.
    Memory,
    /// Cold rows; the ticket of their fetch.
    Rows(u64),
}

/// What a transaction has at this worker. Most have one of each, which is kept in place: many are under way at once.
#[derive(Debug, Default)]
#[repr(align(64))]
pub(in crate::worker) struct Local {
    pub id: TransactionId,
    pub timestamp: u64,
    pub origin: Origin,
    pub partitions: LocalPartitions,
    /// Memory of its locks and pending versions, as `transaction_memory` counts it.
    pub bytes: usize,
    /// The number of its pending versions, with those that are prepared.
    pub writes: u32,
    /// How many of its former partitions have locks that are still to be released.
    pub releasing: u16,
    /// Whether those locks are all that is left of it.
    pub has_ended: bool,
    /// The tables in which it has locked keys exclusively, unless it is independent.
    pub tables: SmallVec<[TableId; 4]>,
    /// The tables whose schema changes wait for it.
    pub held_tables: SmallVec<[HeldTable; 2]>,
    pub extra: Option<Box<Extra>>,
    pub statement: Option<Statement>,
    pub prepared: bool,
    /// The result of an independent write, until it is decided.
    pub result: Vec<u8>,
}

impl Local {
    pub fn reset(&mut self, id: TransactionId, timestamp: u64, origin: Origin) {
        (self.id, self.timestamp, self.origin) = (id, timestamp, origin);
        (self.statement, self.prepared, self.has_ended, self.writes) = (None, false, false, 0);
        self.tables.clear();
        self.held_tables.clear();
    }

    /// Has its cache lines brought into the cache; see [`crate::worker::ahead`].
    pub fn prefetch(&self) {
        prefetch::line(&self.id);
        prefetch::line(&self.partitions.list);
        prefetch::line(&self.partitions.places);
        prefetch::line(&self.statement);
        prefetch::line(&self.result);
        prefetch::line(&self.bytes);
        prefetch::line(&self.prepared);
    }

    pub fn holds_table(&self, table: TableId) -> bool {
        self.held_tables.iter().any(|held| held.table == table)
    }

    #[inline]
    pub fn hold_table(&mut self, new: HeldTable) {
        match self.held_tables.iter_mut().find(|held| held.table == new.table) {
            Some(held) => {
                (held.is_bound, held.writes) = (held.is_bound | new.is_bound, held.writes | new.writes)
            }
            None => self.held_tables.push(new),
        }
    }

    /// Whether a statement waits.
    pub fn is_waiting(&self) -> bool {
        self.statement.is_some()
    }

    pub fn waiting(&self) -> Option<&Waiting> {
        self.statement.as_ref()?.waits.as_deref()
    }

    /// The operation at which its statement waits, with its binding.
    pub fn waiting_operation(&self) -> Option<OperationRef<'_>> {
        let reader = &mut Reader::new(&self.waiting()?.operations, "operations");
        if !self.is_independent() {
            reader.u16().ok()?;
        }
        OperationRef::parse(reader).ok()
    }

    #[inline]
    pub fn options(&self) -> LockOptions {
        self.extra.as_ref().map_or_else(LockOptions::default, |extra| extra.options)
    }

    /// Starts a request with these options.
    #[inline]
    pub fn set_options(&mut self, options: LockOptions) {
        if self.extra.is_some() || options != LockOptions::default() {
            let extra = self.extra.get_or_insert_default();
            extra.options = options;
            extra.steps.clear();
            extra.range_step = None;
        }
    }

    /// Records what an operation of a tentative request has locked, before it writes.
    pub fn record_step(&mut self, index: u16, partition: PartitionId, taken: Taken) {
        let writes = self.partitions.get(partition).map_or(0, |here| here.writes.len());
        self.extra.get_or_insert_default().steps.push(Step { index, partition, writes, taken });
    }

    pub fn age(&self) -> (u64, TransactionId) {
        (self.timestamp, self.id)
    }

    /// Whether it has something in this partition and is not prepared there.
    pub fn is_open(&self, partition: PartitionId) -> bool {
        self.partitions.get(partition).is_some_and(|here| here.write_set.is_none())
    }

    pub fn is_independent(&self) -> bool {
        !matches!(self.origin, Origin::Coordinated(_))
    }

    #[inline]
    pub fn count_operation(&mut self, partition: PartitionId) {
        self.partitions.entry(partition).operations += 1;
    }

    /// All its locks.
    pub fn locks(&self) -> impl Iterator<Item = LockId> + '_ {
        self.partitions.iter().flat_map(|here| here.locks.iter().copied())
    }

    /// The position of a statement among all that it has sent, including undone ones with the same number.
    #[inline]
    pub fn position(&self, statement: u32) -> u64 {
        u64::from(self.extra.as_ref().map_or(0, |extra| extra.rewinds)) << 33 | u64::from(statement) << 1
    }

    /// It has been granted a lock, in a partition in which its operations were counted. `slot` is its own.
    #[inline]
    pub fn hold(&mut self, slot: u32, lock: LockId, locks: &mut LockTable) {
        let (number, for_insert) = self
            .statement
            .as_ref()
            .map_or((0, false), |statement| (statement.number, statement.locks_for_insert));
        if locks.list_at(lock, slot, self.position(number) + u64::from(for_insert) * FOR_INSERT) {
            let here = self.partitions.get_mut(locks.key(lock).partition);
            here.expect("operations are counted before they run").locks.push(lock);
            self.bytes += LOCKED_KEY_BYTES;
            if let Some(statement) = &mut self.statement {
                statement.has_new_lock = true;
            }
        }
    }
}

const _: () = assert!(size_of::<Local>() <= 320, "what is under way is kept in few cache lines");
