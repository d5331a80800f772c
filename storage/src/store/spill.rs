//! Walks over the rows of disk tables: the clock hand of the row cache, and the search for the rows of files being compacted.
//!
//! All walks follow the order of table scans. Rows that a scan reads together therefore tend to be neighbors on disk.

use smallvec::SmallVec;
use twofold_proto::{
    ids::{PartitionId, TableId},
    prefetch,
};

use super::{RowHandle, Store};
use crate::place::Place;
use crate::{
    arena::{Residence, RowId, footprint},
    cold::Address,
};

/// Rows that are prefetched together.
const BATCH_ROWS: usize = 32;

/// The position of a walk.
#[derive(Clone, Copy, Debug, Default)]
pub struct Hand {
    partition: PartitionId,
    table: TableId,
    tag: u64,
}

impl Hand {
    /// The position before the rows of a partition.
    pub fn at(partition: PartitionId) -> Hand {
        Hand { partition, ..Hand::default() }
    }
}

impl Store {
    /// Visits about `rows` rows, or fewer if the sizes that `visit` returns add up to `bytes`. It may replace the row that it is
    /// given. Returns where to continue, or `None` at the end.
    fn walk_disk_rows(
        &mut self,
        mut at: Hand,
        (mut rows, mut bytes): (usize, usize),
        mut visit: impl FnMut(&mut Store, Place, RowId) -> usize,
    ) -> Option<Hand> {
        while rows > 0 {
            let partition = at.partition;
            let fragments = self.partitions.get(usize::from(partition.0))?.starting_at(at.table);
            rows = rows.saturating_sub(1 + fragments.len() / 8);
            let Some(of) = fragments.iter().find(|of| self.disk_tables.covers(of.table)) else {
                at = Hand::at(PartitionId(partition.0 + 1));
                continue;
            };
            let (table, mut batch) = (of.table, SmallVec::<[_; BATCH_ROWS]>::new());
            let first = if table == at.table { at.tag } else { 0 };
            at = Hand { partition, table: TableId(table.0 + 1), tag: 0 };
            for group in of.fragment.groups(first) {
                if batch.len() >= BATCH_ROWS {
                    at = Hand { partition, table, tag: group.tag.into() };
                    break;
                }
                group.rows.iter().for_each(|entry| prefetch::element(self.arena.cell(entry.row()), 0));
                batch.extend_from_slice(group.rows);
            }
            rows = rows.saturating_sub(batch.len());
            for group in batch.chunk_by(|a, b| a.tag() == b.tag()) {
                let tag = group[0].tag();
                if bytes == 0 {
                    return Some(Hand { partition, table, tag: tag.into() });
                }
                for entry in group {
                    bytes = bytes.saturating_sub(visit(self, Place { table, partition, tag }, entry.row()));
                }
            }
        }
        Some(at)
    }

    /// Adds about `rows` rows to the row cache that were written before their table was known to be on disk.
    pub fn admit_rows(&mut self, at: Hand, rows: usize) -> Option<Hand> {
        self.walk_disk_rows(at, (rows, 1), |store, place, id| {
            let row = store.arena.row(id);
            if !row.is_stub() && !row.is_cached() {
                store.disk_tables.admit(place.table, id, &mut store.arena);
            }
            0
        })
    }

    /// Advances the clock hand, within limits on the rows visited and the bytes spilled. An idle row becomes a stub if it is on
    /// disk already. Otherwise it is passed to `write`, and stays until [`Store::finish_write`].
    pub fn spill(
        &mut self,
        at: Hand,
        limits: (usize, usize),
        mut write: impl FnMut(RowHandle, &[u8]),
    ) -> Hand {
        let mut cell = Vec::new();
        let next = self.walk_disk_rows(at, limits, |store, place, id| {
            let row = store.arena.row(id);
            if !row.is_cached() || row.is_queued() {
                return 0;
            }
            if !row.is_marked() {
                store.arena.set_marked(id, true);
                return 0;
            }
            let bytes = footprint(row.cell().len()) as usize;
            match row.address() {
                Some(address) => store.change_residence(place, id, Residence::Disk(address), &mut cell),
                None => {
                    write(RowHandle::new(place, row), row.body());
                    store.arena.set_queued(id, true);
                }
            }
            bytes
        });
        next.unwrap_or_default()
    }

    /// Collects the rows that have an address, within limits on the rows visited and the size of their bodies.
    pub fn rows_on_disk(&mut self, at: Hand, limits: (usize, usize), rows: &mut Vec<RowHandle>) -> Hand {
        let next = self.walk_disk_rows(at, limits, |store, place, id| {
            let row = store.arena.row(id);
            rows.extend(row.address().map(|_| RowHandle::new(place, row)));
            row.address().map_or(0, |address| address.length as usize)
        });
        next.unwrap_or_default()
    }

    /// Collects the stubs that refer to the given files, within limits on the rows visited and the size of their bodies.
    /// Cached rows just lose their addresses, since they may well change before they are spilled again.
    pub fn evacuate(
        &mut self,
        at: Hand,
        limits: (usize, usize),
        is_evacuated: impl Fn(u32) -> bool,
        stubs: &mut Vec<RowHandle>,
    ) -> Option<Hand> {
        let mut cell = Vec::new();
        self.walk_disk_rows(at, limits, |store, place, id| {
            let row = store.arena.row(id);
            let Some(address) = row.address().filter(|address| is_evacuated(address.file)) else { return 0 };
            if row.is_stub() {
                stubs.push(RowHandle::new(place, row));
            } else {
                let residence = Residence::Cache { address: None, is_idle: row.is_marked() };
                store.change_residence(place, id, residence, &mut cell);
            }
            address.length as usize
        })
    }

    /// Records where the body of a row was written, or that the write failed. Does nothing if the row has changed since.
    pub fn finish_write(&mut self, handle: &RowHandle, address: Option<Address>, cell: &mut Vec<u8>) {
        let Some(id) = self.find_current(handle) else { return };
        let row = self.arena.row(id);
        match address {
            Some(address) if row.address().is_some() => self.arena.set_address(id, address),
            Some(address) if row.is_marked() => {
                self.change_residence(handle.place, id, Residence::Disk(address), cell)
            }
            Some(_) => {
                self.change_residence(handle.place, id, Residence::Cache { address, is_idle: false }, cell)
            }
            None => self.arena.set_queued(id, false),
        }
    }

    /// Changes the state of a row that is in memory.
    fn change_residence(&mut self, place: Place, id: RowId, residence: Residence, cell: &mut Vec<u8>) {
        let row = self.arena.row(id);
        row.rebuild(residence, cell, |out| match residence {
            Residence::Disk(_) => self.disk_tables.put_packed(place.table, row, out),
            Residence::Memory | Residence::Cache { .. } => out.extend_from_slice(row.body()),
        });
        self.replace_cell(place, id, cell);
    }
}
