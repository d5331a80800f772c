//! What operations leave in their transaction: results, follow-ups and pending versions.

use twofold_proto::{
    ids::{PartitionId, TableId},
    message::Image,
    operation::{
        change::{Notes, RowChange},
        reply::PLAIN_RESULT_BYTES,
    },
    time::ClusterTime,
};
use twofold_storage::lock::LockId;

use super::{ParticipantState, local::PendingWrite, reservation};
use crate::worker::{context::Context, slab::SpareBuffers};

impl ParticipantState {
    /// The buffer of a running statement's results.
    #[inline]
    pub fn results_mut(&mut self, slot: u32) -> &mut Vec<u8> {
        &mut self.locals.get_mut(slot).and_then(|local| local.statement.as_mut()).expect("it runs").results
    }

    /// Records that a transaction has locked a key of this table exclusively.
    #[inline]
    pub fn note_exclusive(&mut self, slot: u32, table: TableId) {
        let local = self.locals.get_mut(slot).expect("it runs");
        if !local.is_independent() && !local.tables.contains(&table) {
            local.tables.push(table);
        }
    }

    /// Adds encoded changes of other rows, which the coordinator makes after the statement's operations.
    pub fn add_follow_ups(&mut self, slot: u32, changes: Vec<u8>) {
        let statement =
            self.locals.get_mut(slot).and_then(|local| local.statement.as_mut()).expect("it runs");
        statement.entries.get_or_insert_default().0.extend(changes);
    }

    /// Sets the latest time at which a transaction can be prepared, unless it has one.
    pub fn set_commit_deadline(&mut self, slot: u32, deadline: ClusterTime) {
        self.locals
            .get_mut(slot)
            .expect("it runs")
            .extra
            .get_or_insert_default()
            .commit_by
            .get_or_insert(deadline);
    }

    /// Makes room for pending versions of so many bytes in a partition in which a transaction has a lock.
    pub fn reserve_images(&mut self, slot: u32, partition: PartitionId, bytes: usize) {
        let here = self.locals.get_mut(slot).and_then(|local| local.partitions.get_mut(partition));
        reserve(&mut here.expect("it has a lock").images, &mut self.spare_images, bytes);
    }

    /// Appends a pending version of about `bytes` bytes, which [`crate::worker::Worker::pend`] has admitted. `index_units` is
    /// `None` if the row needs no more memory than the one that it replaces.
    #[inline]
    pub fn add_pending(
        &mut self,
        cx: &mut Context,
        slot: u32,
        lock: LockId,
        (schema_version, row): (u16, Option<(ClusterTime, &[u8])>),
        notes: Notes<'_>,
        (bytes, index_units): (usize, Option<u16>),
    ) {
        let key = self.locks.key(lock);
        let local = self.locals.get_mut(slot).expect("it runs");
        let here = local.partitions.get_mut(key.partition).expect("it has the lock");
        reserve(&mut here.images, &mut self.spare_images, bytes);
        let from = here.images.len() as u32;
        let image = Image { table: key.table, schema_version, tag: key.tag, key: key.key, row };
        RowChange { image, notes }.encode(&mut here.images);
        let bytes = here.images.len() as u32 - from;
        let reserved = reservation(bytes, index_units);
        (here.bytes, here.reserved) = (here.bytes + bytes, here.reserved + reserved);
        (local.bytes, local.writes) = (local.bytes + bytes as usize, local.writes + 1);
        cx.memory.add_pending(bytes as usize, reserved as usize);
        let statement = local.statement.as_ref().map_or(0, |statement| statement.number);
        here.writes.push(PendingWrite {
            statement,
            lock,
            from,
            previous: self.locks.pending(lock),
            index_units,
        });
        self.locks.set_pending(lock, Some(here.writes.len() as u32 - 1));
    }
}

#[inline]
fn reserve(images: &mut Vec<u8>, spare: &mut SpareBuffers, bytes: usize) {
    if images.capacity() == 0 {
        *images = spare.take();
    }
    // The reply is appended to this buffer at Prepare, which should not copy a large row again. Growing by a quarter
    // keeps the real memory of a large transaction close to what is counted.
    if images.capacity() - images.len() < bytes + PLAIN_RESULT_BYTES {
        images.reserve_exact(bytes + PLAIN_RESULT_BYTES + images.len() / 4);
    }
}
