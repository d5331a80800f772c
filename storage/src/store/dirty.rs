//! Lists the places that have changed since the last checkpoint, and writes their rows. See `docs/internals/disk.md`.

use std::collections::VecDeque;

use smallvec::SmallVec;
use twofold_proto::{
    ids::{Epoch, PartitionId, TableId, Version},
    message::Image,
};

use super::Store;
use crate::place::Place;
use crate::{
    arena::{Arena, StoredRow},
    disk::redo::{put_rows, put_stubs, put_vacated},
};

/// The size of a change in a checkpoint, without its key and body.
const RECORD_BYTES: u64 = 40;
/// A list that would cost more than this share of a full checkpoint is given up, because a sweep of twice its size follows it.
const FULL_SHARE: u64 = 3;
/// A list takes at most this share of `data_memory`.
const MEMORY_SHARE: u64 = 32;
/// A list grows and shrinks by so many entries, and never copies them.
const CHUNK_ENTRIES: usize = 4096;
/// The places that are prefetched together.
const WRITTEN_TOGETHER: usize = 16;

#[derive(Clone, Copy, Debug)]
struct Change {
    table: TableId,
    tag: u32,
    partition: PartitionId,
    is_deletion: bool,
}

impl Change {
    fn place(&self) -> Place {
        Place { table: self.table, partition: self.partition, tag: self.tag }
    }
}

/// The places at which rows were written or deleted. A place can occur several times.
#[derive(Debug, Default)]
pub struct Changes {
    chunks: VecDeque<Vec<Change>>,
    bytes: u64,
}

impl Changes {
    /// About the size that they had in a checkpoint when they were listed.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether all have been written.
    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }
}

#[derive(Debug, Default)]
pub(super) struct Dirty {
    /// `None` if the next checkpoint must be a full one.
    changes: Option<Changes>,
    /// No row has a later epoch.
    newest: Epoch,
    /// The value of `newest` when the list began. A row of a later epoch is therefore listed.
    listed_after: Epoch,
}

impl Dirty {
    /// Notes that a row of the first epoch, if there was one, is replaced in the second. `bytes` is `None` for a deletion.
    #[inline]
    pub fn note(
        &mut self,
        place: Place,
        (old, new): (Option<Epoch>, Epoch),
        bytes: Option<usize>,
        arena: &Arena,
    ) {
        self.newest = self.newest.max(new);
        let is_needed = match bytes {
            Some(_) => old.is_none_or(|old| old <= self.listed_after),
            None => old.is_some(),
        };
        let Some(changes) = self.changes.as_mut().filter(|_| is_needed) else { return };
        let Place { table, partition, tag } = place;
        let change = Change { table, tag, partition, is_deletion: bytes.is_none() };
        changes.bytes += RECORD_BYTES + bytes.unwrap_or(0) as u64;
        match changes.chunks.back_mut().filter(|chunk| chunk.len() < CHUNK_ENTRIES) {
            Some(chunk) => chunk.push(change),
            None => self.add_chunk(change, arena),
        }
    }

    #[cold]
    fn add_chunk(&mut self, first: Change, arena: &Arena) {
        self.changes.take_if(|changes| {
            let memory = changes.chunks.len() * CHUNK_ENTRIES * size_of::<Change>();
            memory as u64 > arena.data_memory() / MEMORY_SHARE || is_too_large(changes, arena)
        });
        if let Some(changes) = &mut self.changes {
            let mut chunk = Vec::with_capacity(CHUNK_ENTRIES);
            chunk.push(first);
            changes.chunks.push_back(chunk);
        }
    }

    /// Gives the list up, because rows of up to this epoch change without being listed.
    pub fn forget(&mut self, epoch: Epoch) {
        (self.changes, self.newest) = (None, self.newest.max(epoch));
    }
}

fn is_too_large(changes: &Changes, arena: &Arena) -> bool {
    changes.bytes > arena.used_bytes() / FULL_SHARE
}

impl Store {
    /// The changes since [`Store::take_changes`], if they are known and cost less than a full checkpoint.
    pub fn changes(&self) -> Option<&Changes> {
        self.dirty.changes.as_ref().filter(|changes| !is_too_large(changes, &self.arena))
    }

    /// Takes the [`Store::changes`], and begins a new list.
    pub fn take_changes(&mut self) -> Option<Changes> {
        self.dirty.listed_after = self.dirty.newest;
        self.dirty.changes.replace(Changes::default()).filter(|changes| !is_too_large(changes, &self.arena))
    }

    /// Makes the next checkpoint a full one.
    pub fn forget_changes(&mut self) {
        self.dirty.forget(Epoch::default());
    }

    /// Takes a few places out of a list, and passes each of their records to `write`. It omits the partitions that are not `is_wanted`.
    pub fn checkpoint_changes(
        &self,
        changes: &mut Changes,
        is_wanted: impl Fn(PartitionId) -> bool,
        mut write: impl FnMut(&dyn Fn(&mut Vec<u8>)),
    ) {
        let Some(chunk) = changes.chunks.front_mut() else { return };
        let some = chunk.drain(chunk.len().saturating_sub(WRITTEN_TOGETHER)..);
        let places = some.as_slice().iter().map(Change::place);
        self.prefetch_entries(places.clone());
        self.prefetch_rows(places);
        for change in some.filter(|change| is_wanted(change.partition)) {
            let Change { table, tag, partition, is_deletion } = change;
            if is_deletion {
                write(&|out| put_vacated(change.place(), out));
            }
            for row in self.rows_at(change.place()) {
                let put = |out: &mut Vec<u8>| self.checkpoint_row((table, tag), row, &mut Vec::new(), out);
                match row.address() {
                    None => write(&|out| put_rows(partition, out, put)),
                    Some(_) => {
                        let mut stub = Vec::new();
                        put(&mut stub);
                        write(&|out| put_stubs(partition, &stub, out));
                    }
                }
            }
        }
        changes.chunks.pop_front_if(|chunk| chunk.is_empty());
    }

    fn rows_at(&self, Place { table, partition, tag }: Place) -> impl Iterator<Item = StoredRow<'_>> {
        let entries = self.fragment(table, partition).map_or(&[][..], |fragment| fragment.entries_of(tag));
        entries.iter().map(|entry| self.arena.row(entry.row()))
    }

    /// Deletes the rows at a place, except those of epochs after `limit`.
    pub fn vacate(&mut self, Place { table, partition, tag }: Place, limit: Epoch) {
        let rows = self.rows_at(Place { table, partition, tag }).filter(|row| row.version().epoch <= limit);
        let rows: SmallVec<[(Vec<u8>, Version); 1]> =
            rows.map(|row| (row.key().to_vec(), row.version())).collect();
        for (key, version) in rows {
            let image = Image { table, schema_version: 0, tag, key: &key, row: None };
            self.apply(partition, Version { number: version.number + 1, ..version }, &image);
        }
    }
}
