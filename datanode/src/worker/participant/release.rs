//! Key locks that protect nothing, and are given up or weakened before their transaction ends. See `docs/internals/locking.md`.

use twofold_proto::{
    catalog::{Purpose, replication::Role, schema::Schema},
    ids::PartitionId,
    operation::{
        OperationKind, OperationRef,
        metadata_lock::{Binding, Intent},
        range_lock::Release,
        result::ResultCode,
    },
};
use twofold_storage::{
    fragment::row_tag,
    lock::{LockId, LockKey},
};

use super::{
    ParticipantState,
    local::{FOR_INSERT, LOCKED_KEY_BYTES, Local, PendingWrite},
    statement::Progress,
};
use crate::worker::{Worker, context::Context, replica::WriteSets, write::Batches};

/// A lock stays if its transaction has taken this many later ones in the partition.
const LATER_LOCKS_MAX: usize = 2048;

impl ParticipantState {
    /// Runs a [`Release`], which has this position in its request.
    pub(super) fn release_key(
        &mut self,
        cx: &mut Context,
        (slot, index): (u32, u16),
        schema: &Schema,
        operation: &OperationRef<'_>,
        Release { since, key }: Release<'_>,
    ) -> Progress {
        let (partition, tag) =
            (operation.hash.partition(cx.config.partitions), row_tag(schema, &operation.hash, key));
        let local = self.locals.get(slot).expect("it runs");
        // A yield takes back the locks of its request by their places in the list.
        let has_steps =
            local.extra.iter().flat_map(|extra| &extra.steps).any(|step| step.partition == partition);
        if let Some(lock) = self.locks.find(&LockKey { table: schema.id, partition, tag, key })
            && self.locks.pending(lock).is_none()
            && !has_steps
        {
            let since = local.position(since);
            self.take_back(cx, slot, partition, lock, |taken| taken >= since);
        }
        self.plain_result(slot, index, ResultCode::Ok)
    }

    /// Takes back the lock on the key of an undone insert or change of a unique index, unless an earlier statement needs it.
    pub(super) fn release_undone(
        &mut self,
        cx: &mut Context,
        slot: u32,
        partition: PartitionId,
        write: PendingWrite,
    ) {
        if write.previous.is_some() {
            return;
        }
        let LockKey { table, tag, key, .. } = self.locks.key(write.lock);
        let is_new = cx.store.row(table, partition, tag, key).is_none();
        let is_entry = cx.tables.get(table).is_some_and(|schema| schema.purpose == Purpose::IndexEntries);
        self.take_back(cx, slot, partition, write.lock, |taken| match taken & FOR_INSERT {
            0 => (taken >> 1) as u32 == write.statement && (is_new || is_entry),
            _ => is_new,
        });
    }

    /// Downgrades a lock that the running statement has upgraded for a write that must now wait for a range. The range's owner
    /// would otherwise deadlock by reading the row again.
    pub(super) fn undo_upgrade(&mut self, cx: &mut Context, slot: u32, lock: LockId) {
        let local = self.locals.get(slot).expect("it runs");
        let start = local.position(local.statement.as_ref().expect("it runs").number);
        if self.locks.pending(lock).is_none()
            && self.locks.held_since(lock, slot).is_some_and(|since| since < start)
            && self.locks.exclusive_since(lock, slot).is_some_and(|since| since >= start)
        {
            self.locks.downgrade(lock, &mut self.woken);
            self.wake(cx);
        }
    }

    /// Releases a lock if the position at which it was taken is needless, or else downgrades it if that of its upgrade is.
    fn take_back(
        &mut self,
        cx: &mut Context,
        slot: u32,
        partition: PartitionId,
        lock: LockId,
        is_needless: impl Fn(u64) -> bool,
    ) {
        if self.locks.held_since(lock, slot).is_some_and(&is_needless) {
            self.give_up(cx, slot, partition, lock);
        } else if self.locks.exclusive_since(lock, slot).is_some_and(is_needless) {
            self.locks.downgrade(lock, &mut self.woken);
            self.wake(cx);
            let LockKey { table, tag, key, .. } = self.locks.key(lock);
            let key = key.to_vec();
            if let Some(schema) = cx.tables.get(table).cloned() {
                self.admit_futile_waiters(cx, lock, &schema, &LockKey { table, partition, tag, key: &key });
            }
        }
    }

    fn give_up(&mut self, cx: &mut Context, slot: u32, partition: PartitionId, lock: LockId) {
        let local = self.locals.get_mut(slot).expect("it holds the lock");
        let Some(here) = local.partitions.get_mut(partition) else { return };
        let Some(later) = here.locks.iter().rev().take(LATER_LOCKS_MAX).position(|held| *held == lock) else {
            return;
        };
        here.locks.remove(here.locks.len() - 1 - later);
        local.bytes -= LOCKED_KEY_BYTES;
        cx.pacing.charge(later as u64 / 8);
        self.locks.release(lock, slot, &mut self.woken);
        self.wake(cx);
    }

    /// Lets the first waiters for a shared lock share it, if they have asked for more before they could know that this is futile.
    pub fn admit_futile_waiters(
        &mut self,
        cx: &mut Context,
        lock: LockId,
        schema: &Schema,
        key: &LockKey<'_>,
    ) {
        while self.locks.exclusive(lock).is_none() && schema.role() == Role::Ordinary {
            let Some(waiter) = self.locks.waiters(lock).next() else { break };
            let Some(mut operation) = self.locals.get(waiter).and_then(Local::waiting_operation) else {
                break;
            };
            let is_futile = match Binding::take(&mut operation) {
                Some(Binding { intent: Intent::Row | Intent::Candidate, .. }) if !operation.writes() => {
                    cx.store.row(key.table, key.partition, key.tag, key.key).is_none()
                }
                binding => self.changes_nothing(cx, waiter, &operation, key, binding.is_some()),
            };
            if !is_futile || !self.locks.share_with_first(lock, &mut self.woken) {
                break;
            }
            self.wake(cx);
        }
    }

    /// Whether a write would leave the committed row as it is, and its client needs no exclusive lock then.
    #[inline]
    fn changes_nothing(
        &self,
        cx: &Context,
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
        match cx.store.row(key.table, key.partition, key.tag, key.key) {
            Some(row) => !needs_row && row.expiry().0 == 0,
            None => needs_row,
        }
    }

    /// Whether no transaction can be changing a key. An exclusive lock that the statement has just been granted is downgraded.
    pub(super) fn is_settled(
        &mut self,
        cx: &mut Context,
        batches: &mut Batches,
        write_sets: &mut WriteSets,
        slot: u32,
        key: &LockKey<'_>,
    ) -> bool {
        let statement = self.locals.get(slot).and_then(|local| local.statement.as_ref()).expect("it runs");
        let has_new_lock = statement.has_new_lock;
        batches.promote_key(cx, self, write_sets, key);
        let Some(lock) = self.locks.find(key) else { return true };
        let Some((holder, _)) = self.locks.exclusive(lock) else { return true };
        let is_new = holder == slot && has_new_lock && self.locks.pending(lock).is_none();
        if is_new {
            self.locks.downgrade(lock, &mut self.woken);
            self.wake(cx);
        }
        is_new
    }
}

impl Worker {
    /// Whether a write would add a row that exists or change one that does not, and no transaction is changing that. It then needs
    /// only a shared lock.
    #[inline]
    pub(in crate::worker) fn is_futile(
        &mut self,
        slot: u32,
        operation: &OperationRef<'_>,
        key: &LockKey<'_>,
        is_sql: bool,
    ) -> bool {
        self.participant.changes_nothing(&self.cx, slot, operation, key, is_sql)
            && self.participant.is_settled(&mut self.cx, &mut self.batches, &mut self.write_sets, slot, key)
    }
}
