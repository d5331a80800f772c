//! Lets synchronous readers use cold rows.
//!
//! A reader passes each row through [`Store::whole`], and skips those that are not available. Afterwards it must call
//! [`Store::take_accesses`]. If any row was missing, its result is void: the worker fetches the rows and runs it again.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

use twofold_proto::ids::{PartitionId, TableId, Version};

use super::{RowHandle, Store};
use crate::place::Place;
use crate::{
    arena::{Residence, StoredRow},
    cold::Address,
};

/// A reader that meets more stubs and idle rows than this is a scan.
const SHORT_ROWS: usize = 64;
/// A step may read this many cold rows however few it is to return, because a filter may reject them.
const STEP_ROWS_MIN: usize = 8;
const STEP_ROWS_MAX: usize = 1024;

/// The rows of disk tables that one reader has met.
#[derive(Debug, Default)]
pub struct Accesses {
    /// The stubs, whether their bodies were available or not.
    pub stubs: Vec<RowHandle>,
    /// The size of their bodies.
    bytes: usize,
    /// The first body that was not.
    pub missing: Option<Address>,
    /// The first cached rows that the clock hand had marked.
    idle: Vec<RowHandle>,
}

#[derive(Debug, Default)]
pub(super) struct Fetched {
    /// Whole cells, outside `data_memory`.
    cells: BTreeMap<Address, Vec<u8>>,
    accesses: RefCell<Accesses>,
    has_accesses: Cell<bool>,
    step_bytes: usize,
}

/// The state of a key in a disk table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lookup {
    /// It has no row.
    Absent,
    /// Its row is in memory.
    Hit,
    /// Its row is cold, but has been fetched.
    Fetched,
    /// Its row must be fetched.
    Miss,
}

impl Store {
    /// Sets the size of the cold rows after which a step of a scan ends.
    pub fn set_step_bytes(&mut self, bytes: usize) {
        self.fetched.step_bytes = bytes;
    }

    /// A row with its body, or `None` if that must be fetched first. Records the access.
    #[inline]
    pub fn whole<'a>(
        &'a self,
        table: TableId,
        partition: PartitionId,
        row: StoredRow<'a>,
    ) -> Option<StoredRow<'a>> {
        if row.is_stub_or_idle() { self.access(table, partition, None, row) } else { Some(row) }
    }

    #[inline(never)]
    fn access<'a>(
        &'a self,
        table: TableId,
        partition: PartitionId,
        tag: Option<u32>,
        row: StoredRow<'a>,
    ) -> Option<StoredRow<'a>> {
        let handle = || {
            let tag = tag.or_else(|| self.tag_of(table, row.key())).unwrap_or(0);
            RowHandle::new(Place { table, partition, tag }, row)
        };
        self.fetched.has_accesses.set(true);
        let mut accesses = self.fetched.accesses.borrow_mut();
        if !row.is_stub() {
            if accesses.idle.len() <= SHORT_ROWS {
                accesses.idle.push(handle());
            }
            return Some(row);
        }
        accesses.stubs.push(handle());
        accesses.bytes += row.body_length();
        let whole = Some(self.or_fetched(row)).filter(|row| !row.is_stub());
        if whole.is_none() {
            accesses.missing = accesses.missing.or(row.address());
        }
        whole
    }

    /// Replaces a stub by its fetched row, if there is one, without recording an access.
    #[inline]
    pub fn or_fetched<'a>(&'a self, row: StoredRow<'a>) -> StoredRow<'a> {
        if row.is_stub() { self.fetched_row(row).unwrap_or(row) } else { row }
    }

    #[inline(never)]
    fn fetched_row(&self, stub: StoredRow<'_>) -> Option<StoredRow<'_>> {
        self.fetched.cells.get(&stub.address()?).map(|cell| StoredRow::of_cell(cell))
    }

    /// Records an access to a key's row, if it is a stub.
    pub fn require(&self, place: Place, key: &[u8]) {
        if let Some(row) = self.find(place, key).map(|id| self.arena.row(id)).filter(StoredRow::is_stub) {
            self.access(place.table, place.partition, Some(place.tag), row);
        }
    }

    /// Records accesses to the stubs of a partition's wanted tables, from a table and tag on, up to the first group of equal tag
    /// that starts after `bytes`. Rows that are not needed count as 8 bytes, and others as their bodies and 8 bytes.
    pub fn require_rows(
        &self,
        partition: PartitionId,
        (first_table, first_tag): (TableId, u64),
        mut bytes: usize,
        is_wanted: impl Fn(TableId) -> bool,
        is_needed: impl Fn(Version) -> bool,
    ) {
        for (table, fragment) in self.tables_from(partition, first_table).filter(|(id, _)| is_wanted(*id)) {
            for group in fragment.groups(if table == first_table { first_tag } else { 0 }) {
                if bytes == 0 {
                    return;
                }
                bytes = bytes.saturating_sub(size_of::<u64>() * group.rows.len());
                let rows = group.rows.iter().map(|entry| self.arena.row(entry.row()));
                for row in rows.filter(|row| is_needed(row.version())) {
                    bytes = bytes.saturating_sub(row.body_length());
                    if row.is_stub() {
                        self.access(table, partition, Some(group.tag), row);
                    }
                }
            }
        }
    }

    /// Prepares an operation on a key of a disk table, and marks its row as used. Records no access.
    pub fn look_up(&mut self, place: Place, key: &[u8]) -> Lookup {
        let Some(id) = self.find(place, key) else { return Lookup::Absent };
        let row = self.arena.row(id);
        if row.is_stub() {
            return if self.fetched_row(row).is_some() { Lookup::Fetched } else { Lookup::Miss };
        }
        if row.is_marked() {
            self.arena.set_marked(id, false);
        }
        Lookup::Hit
    }

    /// Whether the current reader has met a stub or an idle row.
    #[inline]
    pub fn has_accesses(&self) -> bool {
        self.fetched.has_accesses.get()
    }

    /// The size of the cold rows that it has met.
    pub fn accessed_bytes(&self) -> usize {
        self.fetched.accesses.borrow().bytes
    }

    /// Whether its result is void.
    #[inline]
    pub fn has_missed(&self) -> bool {
        self.has_accesses() && self.fetched.accesses.borrow().missing.is_some()
    }

    /// Whether a step that returns at most `rows` rows has met enough stubs. Fetched ones count too, so that a repeated step
    /// goes no further than its first attempt.
    #[inline]
    pub fn is_step_spent(&self, rows: usize) -> bool {
        self.has_accesses() && {
            let accesses = self.fetched.accesses.borrow();
            accesses.bytes >= self.fetched.step_bytes.max(1)
                || accesses.stubs.len() >= rows.clamp(STEP_ROWS_MIN, STEP_ROWS_MAX)
        }
    }

    /// Whether the current reader has met so few rows that they may enter the row cache.
    pub fn is_step_short(&self) -> bool {
        let accesses = self.fetched.accesses.borrow();
        accesses.stubs.len() + accesses.idle.len() <= SHORT_ROWS
            && accesses.bytes < self.fetched.step_bytes / 2
    }

    /// Ends a reader. With `marks_used`, its cached rows count as recently used.
    pub fn take_accesses(&mut self, marks_used: bool) -> Accesses {
        self.fetched.has_accesses.set(false);
        let accesses = self.fetched.accesses.take();
        for handle in accesses.idle.iter().filter(|_| marks_used) {
            self.look_up(handle.place, handle.key());
        }
        accesses
    }

    /// Makes the body of a stub available to readers.
    pub fn add_fetched(&mut self, stub: &RowHandle, body: &[u8]) {
        let mut cell = Vec::with_capacity(stub.row().cell().len() + body.len());
        // A row that is read only once leaves the cache when the clock hand first reaches it.
        let residence = Residence::Cache { address: Some(stub.address()), is_idle: true };
        stub.row().rebuild(residence, &mut cell, |out| out.extend_from_slice(body));
        self.fetched.cells.insert(stub.address(), cell);
    }

    /// The body at an address, if it has been fetched.
    pub fn fetched_body(&self, address: Address) -> Option<&[u8]> {
        self.fetched.cells.get(&address).map(|cell| StoredRow::of_cell(cell).body())
    }

    /// Forgets a fetched body. With `promotes`, it replaces its stub, if that is still current.
    pub fn remove_fetched(&mut self, stub: &RowHandle, promotes: bool) {
        if let Some(cell) = self.fetched.cells.remove(&stub.address())
            && promotes
            && let Some(id) = self.find_current(stub)
            && self.arena.row(id).is_stub()
            && self.arena.row(id).address() == Some(stub.address())
        {
            self.replace_cell(stub.place, id, &cell);
        }
    }

    /// Deliberate fault: replaces whatever version the key has now by a fetched row.
    #[cfg(feature = "mutations")]
    pub fn promote_unchecked(&mut self, stub: &RowHandle) {
        if let Some((id, cell)) =
            self.find(stub.place, stub.key()).zip(self.fetched.cells.get(&stub.address()).cloned())
        {
            self.replace_cell(stub.place, id, &cell);
        }
    }

    /// Deliberate fault, if `is_faulty`: the handle of whatever version the key has now.
    #[cfg(feature = "mutations")]
    pub fn unchecked(&self, handle: &RowHandle, is_faulty: bool) -> RowHandle {
        let current = self.find(handle.place, handle.key()).filter(|_| is_faulty);
        current.map_or_else(|| handle.clone(), |id| RowHandle::new(handle.place, self.arena.row(id)))
    }

    /// A given version of a key, current or retained: its body, or the stub to fetch.
    pub fn find_version(
        &self,
        place: Place,
        key: &[u8],
        version: Version,
    ) -> Option<Result<&[u8], RowHandle>> {
        let current = self.find(place, key).map(|id| self.arena.row(id));
        let row =
            self.versions.as_of(place.table, version.epoch).row(place.partition, place.tag, key, current);
        let row = self.or_fetched(row.filter(|row| row.version() == version)?);
        Some(if row.is_stub() { Err(RowHandle::new(place, row)) } else { Ok(row.body()) })
    }
}
