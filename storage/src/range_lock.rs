//! Locks on ranges of rows, of one worker: on rows that are there and on rows that may come. They are shared; who writes a row asks whether
//! somebody else has locked a range that the row is in, or comes to be in.
//!
//! A range is requested before its rows are free of others' writes. From then on it bars later writers, so that it cannot starve.
//!
//! A range that is locked *for update* also excludes later ones of that kind that overlap it. Otherwise two transactions that scan a range in
//! order to change it would deadlock.

use std::collections::{BTreeMap, BTreeSet};

use twofold_proto::{
    catalog::schema::Schema,
    ids::{IndexId, PartitionId, TableId},
    row::{
        RowRef,
        index::{EntryRange, encode_entry},
    },
};

use crate::lock::{Age, Owner, Woken};

/// Ranges of a table that an owner may have locked here; with one more it has locked all of its rows.
const RANGES_OF_OWNER_MAX: usize = 64;
/// Likewise, counting those that the owner's next range covers, as when a scan with a LIMIT extends its lock.
const EXTENSIONS_OF_OWNER_MAX: usize = 512;
/// Bytes of the bounds of a range; who asks for one with longer ones locks all rows of the table.
const BOUNDS_BYTES_MAX: usize = 2048;
/// Ranges that may be locked here in all; whoever comes then locks all rows of a table, which takes less memory.
const RANGES_MAX: usize = 16_384;

/// A lock that exists.
pub type RangeId = (TableId, u64);

/// Which rows of a table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rows {
    /// Those of this partition; `None`: of all that are written here.
    pub partition: Option<PartitionId>,
    /// Those with an entry within this range of this index; `None`: all.
    pub of_index: Option<(IndexId, EntryRange)>,
}

impl Rows {
    /// Whether all of the others are among them.
    fn cover(&self, other: &Rows) -> bool {
        let indexed = match (&self.of_index, &other.of_index) {
            (None, _) => true,
            (Some((index, range)), Some((other, inner))) => index == other && range.covers(inner),
            (Some(_), None) => false,
        };
        indexed && (self.partition.is_none() || self.partition == other.partition)
    }

    /// Whether both certainly have a possible row in common. Ranges of different indexes are taken to be disjoint.
    fn overlap(&self, other: &Rows) -> bool {
        let is_before = |a: &EntryRange, b: &EntryRange| a.to.as_ref().is_some_and(|to| *to <= b.from);
        let indexed = match (&self.of_index, &other.of_index) {
            (Some((index, a)), Some((other, b))) => index == other && !is_before(a, b) && !is_before(b, a),
            _ => true,
        };
        indexed && self.partition.zip(other.partition).is_none_or(|(a, b)| a == b)
    }

    /// Whether a row of this partition is one of them. What cannot be told, because the index is gone, is.
    pub fn have(&self, schema: &Schema, partition: PartitionId, row: &RowRef<'_>) -> bool {
        if self.partition.is_some_and(|own| own != partition) {
            return false;
        }
        let Some((index, range)) = &self.of_index else { return true };
        let Some(index) = schema.index(*index) else { return true };
        let mut entry = Vec::new();
        encode_entry(schema, index, row, &mut entry).is_err() || range.contains(&entry)
    }
}

/// A range, asked for or locked.
#[derive(Debug)]
pub struct RangeLock {
    /// Whose it is.
    pub owner: Owner,
    /// How old that is.
    pub age: Age,
    /// The partition with whose locks it goes.
    pub partition: PartitionId,
    /// What is locked.
    pub rows: Rows,
    /// Set if it is only a gate, which blocks the transactions with this or a later timestamp.
    pub gate: Option<u64>,
    granted: bool,
    for_update: bool,
    /// Whether it only keeps its rows from leaving it.
    is_entry_lock: bool,
    /// Tickets of writers that wait for its end.
    observers: BTreeSet<u64>,
}

impl RangeLock {
    /// A shared range that is requested but not yet granted.
    fn new(owner: Owner, age: Age, partition: PartitionId, rows: Rows) -> RangeLock {
        RangeLock {
            owner,
            age,
            partition,
            rows,
            gate: None,
            granted: false,
            for_update: false,
            is_entry_lock: false,
            observers: BTreeSet::new(),
        }
    }

    /// Whether it is held, not merely requested.
    pub fn is_granted(&self) -> bool {
        self.granted
    }

    /// Whether its owner has scanned it in order to change its rows.
    pub fn is_for_update(&self) -> bool {
        self.for_update
    }

    /// Whether it is for update and covers all rows. It then also conflicts with exclusive locks on keys that are not yet written.
    pub fn is_table_lock(&self) -> bool {
        self.for_update && self.rows.partition.is_none() && self.rows.of_index.is_none()
    }
}

/// The ranges that are locked at one worker.
#[derive(Debug, Default)]
pub struct RangeLocks {
    locks: BTreeMap<RangeId, RangeLock>,
    by_owner: BTreeSet<(Owner, RangeId)>,
    next: u64,
}

impl RangeLocks {
    /// Whether there is none: then nobody who writes has anything to ask.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.locks.is_empty()
    }

    /// How many there are, those that are asked for among them.
    pub fn len(&self) -> usize {
        self.locks.len()
    }

    /// The lock of this name, if it has not been released.
    pub fn get(&self, id: RangeId) -> Option<&RangeLock> {
        self.locks.get(&id)
    }

    fn of_owner(&self, owner: Owner) -> impl Iterator<Item = RangeId> {
        let all = (owner, (TableId(0), 0))..=(owner, (TableId(u32::MAX), u64::MAX));
        self.by_owner.range(all).map(|&(_, id)| id)
    }

    /// Asks for rows of a table. Says whether the owner has them locked already; else they are to be [granted](Self::grant) once no other
    /// transaction has an undecided write among them. A request for update must also wait for its [rivals](Self::rivals).
    pub fn request_with(
        &mut self,
        table: TableId,
        (owner, age): (Owner, Age),
        partition: PartitionId,
        mut rows: Rows,
        mut for_update: bool,
    ) -> (RangeId, bool) {
        let own = self
            .of_owner(owner)
            .filter(|id| id.0 == table && !self.locks[id].is_entry_lock)
            .collect::<Vec<_>>();
        let is_extended = |pair: &&[RangeId]| self.locks[&pair[1]].rows.cover(&self.locks[&pair[0]].rows);
        let is_full = own.len() >= EXTENSIONS_OF_OWNER_MAX
            || own.len() - own.windows(2).filter(is_extended).count() >= RANGES_OF_OWNER_MAX;
        let covers = |lock: &RangeLock| {
            lock.gate.is_none()
                && !lock.is_entry_lock
                && (lock.for_update || !for_update || is_full || !lock.granted)
                && lock.rows.cover(&rows)
        };
        if let Some(id) = own.iter().find(|id| covers(&self.locks[id])) {
            return (*id, self.locks[id].granted);
        }
        let bounds = rows
            .of_index
            .as_ref()
            .map_or(0, |(_, range)| range.from.len() + range.to.as_ref().map_or(0, Vec::len));
        if is_full || self.locks.len() >= RANGES_MAX || bounds > BOUNDS_BYTES_MAX {
            (rows, for_update) = (Rows { partition: None, of_index: None }, false);
        }
        (self.insert(table, RangeLock { for_update, ..RangeLock::new(owner, age, partition, rows) }), false)
    }

    /// Grants a gate on a table. Returns `None`, and does nothing, if the owner already has a range there.
    pub fn add_gate(
        &mut self,
        table: TableId,
        (owner, age): (Owner, Age),
        partition: PartitionId,
        timestamp: u64,
    ) -> Option<RangeId> {
        if self.of_owner(owner).any(|id| id.0 == table) {
            return None;
        }
        let all = RangeLock::new(owner, age, partition, Rows { partition: None, of_index: None });
        Some(self.insert(table, RangeLock { gate: Some(timestamp), granted: true, ..all }))
    }

    /// Grants a lock that bars only the writes which remove a row from these. No such write may be undecided.
    pub fn add_entry_lock(
        &mut self,
        table: TableId,
        (owner, age): (Owner, Age),
        partition: PartitionId,
        rows: Rows,
    ) -> RangeId {
        let lock = RangeLock::new(owner, age, partition, rows);
        self.insert(table, RangeLock { granted: true, is_entry_lock: true, ..lock })
    }

    fn insert(&mut self, table: TableId, lock: RangeLock) -> RangeId {
        let id = (table, self.next);
        self.next += 1;
        self.by_owner.insert((lock.owner, id));
        self.locks.insert(id, lock);
        id
    }

    /// The earlier ranges of other owners that exclude a request for update.
    pub fn rivals(&self, id: RangeId) -> impl Iterator<Item = RangeId> {
        let own = self.locks.get(&id).filter(|own| own.for_update);
        // They wait for a range that this owner has, so it must not wait for them.
        let is_behind = move |own: &RangeLock, lock: &RangeLock| {
            let held =
                self.of_owner(own.owner).filter(|other| other.0 == id.0).map(|other| &self.locks[&other]);
            !lock.granted && { held }
                .any(|held| held.granted && held.for_update && held.rows.overlap(&lock.rows))
        };
        own.into_iter().flat_map(move |own| {
            let others = self.locks.range((id.0, 0)..=(id.0, u64::MAX)).filter(move |(other, lock)| {
                (lock.granted || **other < id)
                    && lock.for_update
                    && lock.owner != own.owner
                    && lock.rows.overlap(&own.rows)
                    && !is_behind(own, lock)
            });
            others.map(|(other, _)| *other)
        })
    }

    /// The granted ranges of a table that may have some of these rows.
    pub fn held_among(&self, table: TableId, rows: &Rows) -> impl Iterator<Item = &RangeLock> {
        let index = |rows: &Rows| rows.of_index.as_ref().map(|(index, _)| *index);
        self.locks.range((table, 0)..=(table, u64::MAX)).map(|(_, lock)| lock).filter(move |lock| {
            lock.granted
                && lock.gate.is_none()
                && !lock.is_entry_lock
                && (index(&lock.rows) != index(rows) || lock.rows.overlap(rows))
        })
    }

    /// Whether the owner holds a lock on all rows of this table.
    pub fn holds_all(&self, owner: Owner, table: TableId) -> bool {
        self.of_owner(owner).filter(|id| id.0 == table).map(|id| &self.locks[&id]).any(|lock| {
            lock.granted
                && lock.gate.is_none()
                && lock.rows.partition.is_none()
                && lock.rows.of_index.is_none()
        })
    }

    /// Whether the owner holds a range of this table.
    pub fn holds_any(&self, owner: Owner, table: TableId) -> bool {
        self.of_owner(owner).any(|id| id.0 == table && self.locks[&id].granted)
    }

    /// A number above that of every range requested so far, and not above that of any later one.
    pub fn next_number(&self) -> u64 {
        self.next
    }

    /// From now on the rows are locked.
    ///
    /// # Panics
    /// Panics if it has been released.
    pub fn grant(&mut self, id: RangeId) {
        self.locks.get_mut(&id).expect("who asks is there").granted = true;
    }

    /// The ranges that pass a test and contain one of these versions of a row. A [table lock](RangeLock::is_table_lock) or a gate needs none.
    pub fn containing(
        &self,
        schema: &Schema,
        partition: PartitionId,
        versions: &[RowRef<'_>],
        test: impl Fn(RangeId, &RangeLock) -> bool,
    ) -> Vec<RangeId> {
        let of_table = self.locks.range((schema.id, 0)..=(schema.id, u64::MAX));
        let contains = |lock: &RangeLock| {
            let has = |row| lock.rows.have(schema, partition, row);
            match versions {
                [old, new] if lock.is_entry_lock => has(old) && !has(new),
                _ => lock.is_table_lock() || lock.gate.is_some() || versions.iter().any(has),
            }
        };
        of_table.filter(|(id, lock)| test(**id, lock) && contains(lock)).map(|(&id, _)| id).collect()
    }

    /// Gives up one range, if it still exists.
    pub fn release_one(&mut self, id: RangeId, woken: &mut Woken) {
        if let Some(lock) = self.locks.remove(&id) {
            self.by_owner.remove(&(lock.owner, id));
            woken.observers.extend(lock.observers);
        }
    }

    /// Removes the granted locks on all rows of a table whose owners satisfy `is_chosen`, and grants them on its `successor`.
    pub fn pass_on(
        &mut self,
        table: TableId,
        successor: Option<TableId>,
        is_chosen: impl Fn(Owner) -> bool,
        woken: &mut Woken,
    ) {
        let moves = |_: &RangeId, lock: &mut RangeLock| {
            lock.granted && lock.rows.of_index.is_none() && is_chosen(lock.owner)
        };
        let moved: Vec<_> = self.locks.extract_if((table, 0)..=(table, u64::MAX), moves).collect();
        for (id, mut lock) in moved {
            self.by_owner.remove(&(lock.owner, id));
            woken.observers.extend(std::mem::take(&mut lock.observers));
            if let Some(successor) = successor {
                self.by_owner.insert((lock.owner, (successor, id.1)));
                self.locks.insert((successor, id.1), lock);
            }
        }
    }

    /// A ticket that comes back in [`Woken::observers`] when the lock is released.
    ///
    /// # Panics
    /// Panics if it has been.
    pub fn observe(&mut self, id: RangeId, ticket: u64) {
        self.locks.get_mut(&id).expect("it is in the way").observers.insert(ticket);
    }

    /// The ticket is not to come back any more, if it has not yet.
    pub fn forget(&mut self, id: RangeId, ticket: u64) {
        if let Some(lock) = self.locks.get_mut(&id) {
            lock.observers.remove(&ticket);
        }
    }

    /// Gives up what an owner has; with a partition only what goes with that.
    pub fn release(&mut self, owner: Owner, partition: Option<PartitionId>, woken: &mut Woken) {
        self.remove(owner, |lock| partition.is_none_or(|partition| partition == lock.partition), woken);
    }

    /// Takes back what an owner has asked for and not got.
    pub fn cancel(&mut self, owner: Owner, woken: &mut Woken) {
        self.remove(owner, |lock| !lock.granted, woken);
    }

    fn remove(&mut self, owner: Owner, goes: impl Fn(&RangeLock) -> bool, woken: &mut Woken) {
        if self.is_empty() {
            return;
        }
        for id in self.of_owner(owner).collect::<Vec<_>>() {
            if goes(&self.locks[&id]) {
                self.release_one(id, woken);
            }
        }
    }

    /// Those who have locked rows of a table or asked for them, and the partitions with which these locks go.
    pub fn of_table(&self, table: TableId) -> impl Iterator<Item = (Owner, PartitionId)> {
        let of_table = self.locks.range((table, 0)..=(table, u64::MAX));
        of_table.map(|(_, lock)| (lock.owner, lock.partition))
    }

    /// Those who have locked rows of all partitions, and the partitions with which these locks go.
    pub fn everywhere(&self) -> impl Iterator<Item = (Owner, PartitionId)> {
        let everywhere = self.locks.values().filter(|lock| lock.rows.partition.is_none());
        everywhere.map(|lock| (lock.owner, lock.partition))
    }

    /// All, by table: whose they are, the partitions with which they go, and whether they are granted.
    pub fn iter(&self) -> impl Iterator<Item = (TableId, Owner, PartitionId, bool)> {
        self.locks.iter().map(|(&(table, _), lock)| (table, lock.owner, lock.partition, lock.granted))
    }

    /// Panics where an invariant is broken.
    pub fn check(&self) {
        assert_eq!(self.locks.len(), self.by_owner.len(), "ranges are listed by owner");
        for (owner, id) in &self.by_owner {
            assert!(self.locks.get(id).is_some_and(|lock| lock.owner == *owner), "{owner} has no {id:?}");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Bound;

    use twofold_proto::{
        catalog::{Column, Index, Table, schema::ColumnType},
        ids::TransactionId,
        row::{encode_row, value::ValueRef},
    };

    use super::*;

    const PARTITION: PartitionId = PartitionId(3);

    fn schema() -> Schema {
        Schema::new(Table {
            id: TableId(1),
            indexes: vec![Index { id: IndexId(2), ..Index::new("v", vec![1]) }],
            ..Table::new(
                "t",
                vec![Column::new("k", ColumnType::U64), Column::new("v", ColumnType::U64)],
                vec![0],
            )
        })
        .unwrap()
    }

    fn from_to(schema: &Schema, from: u64, to: u64) -> Rows {
        let (from, to) = (ValueRef::UInt(from), ValueRef::UInt(to));
        let (from, to) = (Bound::Included(&from), Bound::Included(&to));
        let range = EntryRange::new(schema, &schema.indexes[0], &[], from, to).unwrap();
        Rows { partition: None, of_index: Some((IndexId(2), range)) }
    }

    fn age(n: u64) -> Age {
        (n, TransactionId::default())
    }

    /// Who bars this writer from giving a row another value.
    fn barring(locks: &RangeLocks, schema: &Schema, writer: u32, values: &[u64]) -> Vec<Owner> {
        let value = |&value: &u64| encode_row(schema, &[ValueRef::UInt(7), ValueRef::UInt(value)]).unwrap();
        let rows: Vec<_> = values.iter().map(value).collect();
        let versions: Vec<_> =
            rows.iter().map(|(key, body)| RowRef::new(schema, 1, key, body).unwrap()).collect();
        let barring = locks.containing(schema, PARTITION, &versions, |_, lock| {
            lock.owner != writer && (lock.granted || lock.owner < writer)
        });
        barring.into_iter().map(|id| locks.get(id).unwrap().owner).collect()
    }

    #[test]
    fn a_row_that_is_in_a_range_or_comes_to_be_is_barred() {
        let (schema, mut locks) = (schema(), RangeLocks::default());
        let (id, had) =
            locks.request_with(TableId(1), (4, age(4)), PARTITION, from_to(&schema, 10, 20), false);
        assert!(!had);
        assert_eq!(barring(&locks, &schema, 9, &[15]), [4], "it is asked for, and the writer is younger");
        assert_eq!(barring(&locks, &schema, 1, &[15]), [], "the writer is older, and may be first");
        locks.grant(id);
        for (values, barred) in [(&[15][..], true), (&[20, 21], true), (&[9, 10], true), (&[9, 21], false)] {
            assert_eq!(barring(&locks, &schema, 1, values), vec![4; barred.into()], "{values:?}");
        }
        assert_eq!(barring(&locks, &schema, 4, &[15]), [], "its own");
        let again = locks.request_with(TableId(1), (4, age(4)), PARTITION, from_to(&schema, 12, 20), false);
        assert_eq!(again, (id, true), "a part of what it has");
        let mut woken = Woken::default();
        locks.observe(id, 77);
        locks.release(4, Some(PartitionId(0)), &mut woken);
        assert_eq!(woken, Woken::default());
        locks.check();
        locks.release(4, Some(PARTITION), &mut woken);
        assert_eq!(woken.observers, [77]);
        assert!(locks.is_empty());
    }

    #[test]
    fn what_is_asked_for_can_be_taken_back() {
        let (schema, mut locks, mut woken) = (schema(), RangeLocks::default(), Woken::default());
        let mut request = |from, to| {
            locks.request_with(TableId(1), (4, age(4)), PARTITION, from_to(&schema, from, to), false).0
        };
        let (had, asked) = (request(10, 20), request(30, 40));
        locks.grant(had);
        for (id, ticket) in [(had, 75), (asked, 76), (asked, 77)] {
            locks.observe(id, ticket);
        }
        locks.forget(asked, 76);
        locks.cancel(4, &mut woken);
        assert_eq!(woken.observers, [77]);
        assert_eq!(
            (barring(&locks, &schema, 9, &[15]), barring(&locks, &schema, 9, &[35])),
            (vec![4], vec![])
        );
        locks.forget(asked, 77);
        locks.check();
    }

    #[test]
    fn many_ranges_become_the_table() {
        let (schema, mut locks) = (schema(), RangeLocks::default());
        for n in 0..2 * RANGES_OF_OWNER_MAX as u64 {
            let (id, _) = locks.request_with(
                TableId(1),
                (4, age(4)),
                PARTITION,
                from_to(&schema, 10 * n, 10 * n + 1),
                false,
            );
            locks.grant(id);
        }
        locks.check();
        assert_eq!(locks.len(), RANGES_OF_OWNER_MAX + 1);
        assert_eq!(barring(&locks, &schema, 9, &[5]), [4]);
        assert_eq!(locks.everywhere().next(), Some((4, PARTITION)));
    }
}
