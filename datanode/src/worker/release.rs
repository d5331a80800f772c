//! Key locks that protect nothing, and are given up or weakened before their transaction ends. See `docs/locking.md`.

use twofold_proto::{
    format::ClusterVersion,
    ids::PartitionId,
    operation::{OperationKind, OperationRef, ResultCode},
    range_lock::Release,
    schema::Schema,
};
use twofold_storage::{
    fragment::row_tag,
    lock::{LockId, LockKey},
};

use super::{
    Worker,
    local::{LOCKED_KEY_BYTES, PendingWrite},
    query::Progress,
};

/// A lock stays if its transaction has taken this many later ones in the partition.
const LATER_LOCKS_MAX: usize = 2048;

impl Worker {
    /// Runs a [`Release`], which has this position in its request.
    pub(super) fn release_key(
        &mut self,
        (slot, index): (u32, u16),
        schema: &Schema,
        operation: &OperationRef<'_>,
        Release { since, key }: Release<'_>,
    ) -> Progress {
        let (partition, tag) =
            (operation.hash.partition(self.config.partitions), row_tag(schema, &operation.hash, key));
        let local = self.locals.get(slot).expect("it runs");
        // A yield takes back the locks of its request by their places in the list.
        let has_steps =
            local.extra.iter().flat_map(|extra| &extra.steps).any(|step| step.partition == partition);
        if let Some(lock) = self.locks.find(&LockKey { table: schema.id, partition, tag, key })
            && self.locks.held_since(lock, slot).is_some_and(|held| held >= local.position(since))
            && self.locks.pending(lock).is_none()
            && !has_steps
        {
            self.give_up(slot, partition, lock);
        }
        self.plain_result(slot, index, ResultCode::Ok)
    }

    /// Releases the key of an insert that has been undone, unless an earlier statement had locked it.
    pub(super) fn release_undone(&mut self, slot: u32, partition: PartitionId, write: PendingWrite) {
        let LockKey { table, tag, key, .. } = self.locks.key(write.lock);
        if self.version >= ClusterVersion::V14
            && write.previous.is_none()
            && self.locks.held_since(write.lock, slot).is_some_and(|held| held as u32 == write.statement)
            && self.store.row(table, partition, tag, key).is_none()
        {
            self.give_up(slot, partition, write.lock);
        }
    }

    fn give_up(&mut self, slot: u32, partition: PartitionId, lock: LockId) {
        let local = self.locals.get_mut(slot).expect("it holds the lock");
        let Some(here) = local.partitions.get_mut(partition) else { return };
        let Some(later) = here.locks.iter().rev().take(LATER_LOCKS_MAX).position(|held| *held == lock) else {
            return;
        };
        here.locks.remove(here.locks.len() - 1 - later);
        local.bytes -= LOCKED_KEY_BYTES;
        self.pacing.charge(later as u64 / 8);
        self.locks.release(lock, slot, &mut self.woken);
        self.wake();
    }

    /// Whether a write would add a row that exists or change one that does not, and no transaction is changing that. It then needs
    /// only a shared lock, so one that it has just been granted after a wait is downgraded.
    #[inline]
    pub(super) fn is_futile(
        &mut self,
        slot: u32,
        operation: &OperationRef<'_>,
        key: &LockKey<'_>,
        is_sql: bool,
    ) -> bool {
        let statement = self.locals.get(slot).and_then(|local| local.statement.as_ref()).expect("it runs");
        // Other clients may rely on the exclusive lock. The entries of unique indexes come from a TC, whatever the client.
        if !(is_sql || statement.alone && operation.kind == OperationKind::Insert) {
            return false;
        }
        let has_new_lock = statement.has_new_lock;
        let keeps_row = || {
            let body = operation.parse_body();
            body.is_ok_and(|body| {
                body.expiry.is_none() && body.assignments.is_some_and(|list| list.0.is_empty())
            })
        };
        let needs_row = match operation.kind {
            OperationKind::Update | OperationKind::Delete => true,
            OperationKind::Insert => false,
            OperationKind::Write if keeps_row() => false,
            _ => return false,
        };
        // A row that can expire may be gone when the operation is evaluated.
        let is_futile = self.version >= ClusterVersion::V14
            && match self.store.row(key.table, key.partition, key.tag, key.key) {
                Some(row) => !needs_row && row.expiry().0 == 0,
                None => needs_row,
            };
        if !is_futile {
            return false;
        }
        self.promote_key(key);
        let Some(lock) = self.locks.find(key) else { return true };
        let Some((holder, _)) = self.locks.exclusive(lock) else { return true };
        let is_new = holder == slot && has_new_lock && self.locks.pending(lock).is_none();
        if is_new {
            self.locks.downgrade(lock, &mut self.woken);
            self.wake();
        }
        is_new
    }
}
