//! Transactions that no client has asked for. They delete rows, and never wait.

use twofold_proto::ids::{PartitionId, TransactionId};
use twofold_storage::lock::{Acquired, LockId, LockKey, Mode};

use super::{ParticipantState, local::Origin};
use crate::worker::{context::Context, replica::WriteSets};

impl ParticipantState {
    /// Begins one in a partition. Returns its slot and its ID.
    pub fn begin_housekeeping(&mut self, cx: &mut Context, partition: PartitionId) -> (u32, TransactionId) {
        let id = cx.own_transaction();
        let slot = self.begin_local(cx, id, u64::MAX, Origin::Housekeeping);
        self.locals.get_mut(slot).expect("just begun").count_operation(partition);
        (slot, id)
    }

    /// Locks a key that has no batched write. If it is taken, this ends the transaction instead.
    pub fn lock_or_end(
        &mut self,
        cx: &mut Context,
        write_sets: &mut WriteSets,
        slot: u32,
        key: &LockKey<'_>,
    ) -> Option<LockId> {
        let lock = match self.locks.acquire(key, slot, Mode::Exclusive) {
            Acquired::Granted(lock) => lock,
            Acquired::Waits(lock) => {
                // Somebody else is at it.
                self.locks.cancel(lock, slot, &mut self.woken);
                self.end_local(cx, write_sets, slot);
                return None;
            }
        };
        self.locals.get_mut(slot).expect("just begun").hold(slot, lock, &mut self.locks);
        Some(lock)
    }
}
