//! The states of a disk table's rows, and the totals that follow from them.
//!
//! | flags | state |
//! |---|---|
//! | none | Too small to be spilled |
//! | `CACHED` | Only in memory; with `QUEUED`, on its way to a row file |
//! | `CACHED`, `HAS_ADDRESS` | In memory and on disk |
//! | `STUB`, `HAS_ADDRESS` | Only on disk. The packed skeleton takes the place of the body. |
//!
//! `MARKED` on a cached row means that it has not been used since the clock hand passed. A write clears all flags.

use std::collections::BTreeMap;

use super::{
    Arena, CACHED, CELL_MAX, GENERATION_SHIFT, HAS_ADDRESS, HAS_EXPIRY, MARKED, NewRow, OBJECT_UNIT, RowId,
    STUB, StoredRow, class_bytes, class_of, read_u32,
};
use crate::cold::{ADDRESS_BYTES, Address, unpack};

/// No table both evicts rows and spills them, so a cached row has no generation.
const QUEUED: u32 = 1 << GENERATION_SHIFT;

/// Totals over the rows of disk tables.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ColdUsage {
    /// Memory of the rows in the row cache.
    pub cached_bytes: u64,
    /// Rows that are only on disk.
    pub stubs: u64,
    /// By row file, the bytes that rows refer to; never 0.
    pub files: BTreeMap<u32, u64>,
}

/// The memory of a row of this many bytes, including its header.
pub(crate) fn footprint(length: usize) -> u64 {
    (if length > CELL_MAX { length.next_multiple_of(OBJECT_UNIT) } else { class_bytes(class_of(length)) })
        as u64
}

impl ColdUsage {
    /// The bytes of all row files that rows refer to.
    pub fn live_bytes(&self) -> u64 {
        self.files.values().sum()
    }

    pub(crate) fn add(&mut self, row: StoredRow<'_>) {
        self.cached_bytes += u64::from(row.is_cached()) * footprint(row.bytes.len());
        self.stubs += u64::from(row.is_stub());
        if let Some(address) = row.address() {
            *self.files.entry(address.file).or_default() += u64::from(address.length);
        }
    }

    pub(crate) fn remove(&mut self, row: StoredRow<'_>) {
        self.cached_bytes -= u64::from(row.is_cached()) * footprint(row.bytes.len());
        self.stubs -= u64::from(row.is_stub());
        if let Some(address) = row.address() {
            let bytes = self.files.get_mut(&address.file).expect("the row was counted");
            *bytes -= u64::from(address.length);
            if *bytes == 0 {
                self.files.remove(&address.file);
            }
        }
    }
}

/// The state of a new cell.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Residence {
    Memory,
    Cache { address: Option<Address>, is_idle: bool },
    Disk(Address),
}

impl<'a> StoredRow<'a> {
    /// Whether its body is only on disk.
    #[inline]
    pub fn is_stub(&self) -> bool {
        self.word & STUB != 0
    }

    /// Whether the row cache has to know of a read.
    #[inline]
    pub fn is_stub_or_idle(&self) -> bool {
        self.word & (STUB | MARKED) != 0
    }

    pub(crate) fn is_cached(&self) -> bool {
        self.word & CACHED != 0
    }

    pub(crate) fn is_queued(&self) -> bool {
        self.word & QUEUED != 0
    }

    /// Where its body is on disk, if it is.
    #[inline]
    pub fn address(&self) -> Option<Address> {
        let header = (self.word & HAS_ADDRESS != 0).then(|| &self.bytes[..self.key_start()])?;
        header.last_chunk().map(Address::from_bytes)
    }

    /// Bytes of its body, wherever that is.
    #[inline]
    pub fn body_length(&self) -> usize {
        self.address().map_or_else(|| self.tail().len(), |address| address.length as usize)
    }

    /// The memory that a stub saves, compared with its row in a memory table.
    pub(crate) fn saved_bytes(&self) -> u64 {
        let whole = self.bytes.len() - ADDRESS_BYTES - self.tail().len() + self.body_length();
        footprint(whole).saturating_sub(footprint(self.bytes.len()))
    }

    /// The row itself, or the skeleton of a stub. Only key columns, indexed columns and references may be read from it.
    #[inline]
    pub fn indexed<'b>(self, buffer: &'b mut Vec<u8>) -> StoredRow<'b>
    where
        'a: 'b,
    {
        if self.is_stub() { self.skeleton(buffer) } else { self }
    }

    #[inline(never)]
    fn skeleton(self, buffer: &mut Vec<u8>) -> StoredRow<'_> {
        buffer.reserve(2 * self.bytes.len());
        self.rebuild(Residence::Memory, buffer, |out| unpack(self.tail(), out));
        StoredRow::of_cell(buffer)
    }

    /// Fills `cell` with this row's version, expiry time and key, followed by what `put_tail` appends.
    pub(crate) fn rebuild(
        &self,
        residence: Residence,
        cell: &mut Vec<u8>,
        put_tail: impl FnOnce(&mut Vec<u8>),
    ) {
        let (flags, address) = match residence {
            Residence::Memory => (0, None),
            Residence::Cache { address, is_idle } => (CACHED | if is_idle { MARKED } else { 0 }, address),
            Residence::Disk(address) => (STUB, Some(address)),
        };
        cell.clear();
        cell.extend_from_slice(&self.bytes[..self.key_start() - self.address().map_or(0, |_| ADDRESS_BYTES)]);
        address.into_iter().for_each(|address| cell.extend_from_slice(&address.to_bytes()));
        cell.extend_from_slice(self.key());
        put_tail(cell);
        let word = cell.len() as u32 | self.word & HAS_EXPIRY | flags | address.map_or(0, |_| HAS_ADDRESS);
        cell[..4].copy_from_slice(&word.to_le_bytes());
    }
}

impl Arena {
    #[inline]
    pub(crate) fn cold_usage(&self) -> &ColdUsage {
        &self.cold
    }

    /// Stores a row with its flags, past the bound if necessary.
    pub(crate) fn store_cell(&mut self, cell: &[u8]) -> RowId {
        let id = self.allocate(cell.len(), u64::MAX).unwrap_or_else(|| self.panic_without_ids());
        self.rows += 1;
        self.pages.get_mut(id.page())[id.offset()..][..cell.len()].copy_from_slice(cell);
        self.cold.add(StoredRow::of_cell(cell));
        id
    }

    /// Stores a stub, past the bound if necessary. The body of `row` is the packed skeleton.
    pub(crate) fn store_stub(&mut self, row: &NewRow<'_>, address: Address) -> RowId {
        let length = row.length() + ADDRESS_BYTES;
        let id = self.allocate(length, u64::MAX).unwrap_or_else(|| self.panic_without_ids());
        self.rows += 1;
        self.write(id, row);
        let (cell, header) = (self.row_bytes(id), row.length() - row.key.len() - row.body.len());
        cell.copy_within(header..row.length(), header + ADDRESS_BYTES);
        cell[header..][..ADDRESS_BYTES].copy_from_slice(&address.to_bytes());
        let word = length as u32 | read_u32(cell, 0) & HAS_EXPIRY | STUB | HAS_ADDRESS;
        cell[..4].copy_from_slice(&word.to_le_bytes());
        self.with_usage(id, ColdUsage::add);
        id
    }

    /// Takes a row that is about to be freed or overwritten out of the totals.
    #[inline]
    pub(super) fn uncount(&mut self, id: RowId) {
        if read_u32(self.row_bytes(id), 0) & (CACHED | STUB) != 0 {
            self.with_usage(id, ColdUsage::remove);
        }
    }

    #[inline(never)]
    fn with_usage(&mut self, id: RowId, count: fn(&mut ColdUsage, StoredRow<'_>)) {
        let mut usage = std::mem::take(&mut self.cold);
        count(&mut usage, self.row(id));
        self.cold = usage;
    }

    /// Adds a row without flags to the row cache.
    pub(crate) fn set_cached(&mut self, id: RowId) {
        self.set_flag(id, CACHED, true);
        self.set_queued(id, false);
        self.with_usage(id, ColdUsage::add);
    }

    pub(crate) fn set_queued(&mut self, id: RowId, is_queued: bool) {
        self.set_flag(id, QUEUED, is_queued);
    }

    /// Replaces the address of a row that has one.
    pub(crate) fn set_address(&mut self, id: RowId, address: Address) {
        self.with_usage(id, ColdUsage::remove);
        let end = self.row(id).key_start();
        self.row_bytes(id)[end - ADDRESS_BYTES..end].copy_from_slice(&address.to_bytes());
        self.with_usage(id, ColdUsage::add);
    }
}
