//! Transactions that no client has asked for. They delete rows, and never wait.

use twofold_proto::ids::{PartitionId, TransactionId};
use twofold_storage::lock::{Acquired, LockId, LockKey, Mode};

use super::local::Origin;
use crate::worker::Worker;

impl Worker {
    /// Begins one in a partition. Returns its slot and its ID.
    pub(in crate::worker) fn begin_housekeeping(&mut self, partition: PartitionId) -> (u32, TransactionId) {
        let id = self.own_transaction();
        let slot = self.begin_local(id, u64::MAX, Origin::Housekeeping);
        self.participant.locals.get_mut(slot).expect("just begun").count_operation(partition);
        (slot, id)
    }

    /// Locks a key that has no batched write. If it is taken, this ends the transaction instead.
    pub(in crate::worker) fn lock_or_end(
        &mut self,
        (slot, id): (u32, TransactionId),
        key: &LockKey<'_>,
    ) -> Option<LockId> {
        let lock = match self.participant.locks.acquire(key, slot, Mode::Exclusive, (u64::MAX, id)) {
            Acquired::Granted(lock) => lock,
            Acquired::Waits(lock) => {
                // Somebody else is at it.
                self.participant.locks.cancel(lock, slot, &mut self.participant.woken);
                self.end_local(slot);
                return None;
            }
            // Ages are the clients' word: one may be as young. It goes first.
            Acquired::Wound(_) => {
                self.end_local(slot);
                return None;
            }
        };
        self.participant.locals.get_mut(slot).expect("just begun").hold(
            slot,
            lock,
            &mut self.participant.locks,
        );
        Some(lock)
    }
}
