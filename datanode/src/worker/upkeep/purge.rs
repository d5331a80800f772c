//! Frees expired rows.

use twofold_proto::{
    change::Notes,
    evaluate::CurrentRow,
    ids::{PartitionId, TableId, TransactionId},
};
use twofold_storage::{
    lock::{Acquired, LockKey, Mode},
    store::Expired,
};

use crate::worker::{Worker, participant::Origin};

/// Rows looked at for expiry at each tick that have not expired; and those freed at most.
const LOOKED_AT_ROWS: u32 = 512;
const PURGED_ROWS: u32 = 2048;

/// Where the search for expired rows goes on.
#[derive(Debug, Default)]
pub(in crate::worker) struct Purge {
    partition: u16,
    table: TableId,
    cursor: u64,
}

impl Worker {
    /// Frees some expired rows, by ordinary transactions.
    pub(super) fn purge_expired(&mut self) {
        if !self.has_lease() || self.check_writes().is_err() {
            return;
        }
        let (mut others, mut wanted) = (LOOKED_AT_ROWS, PURGED_ROWS);
        for _ in 0..self.partitions.len().min(64) {
            let partition = PartitionId(self.purge.partition);
            let (table, cursor) = (self.purge.table, self.purge.cursor);
            let found = if self.partition(partition).serving {
                let left = (&mut others, &mut wanted);
                self.store.find_expired(partition, table, cursor, self.time, left)
            } else {
                Default::default()
            };
            for expired in &found.rows {
                self.counters.purged += u64::from(self.purge_row(partition, expired).is_some());
            }
            match found.next {
                Some((table, cursor)) => {
                    (self.purge.table, self.purge.cursor) = (table, cursor);
                    return;
                }
                None => {
                    self.purge.partition = (self.purge.partition + 1) % self.config.partitions;
                    (self.purge.table, self.purge.cursor) = Default::default();
                }
            }
        }
    }

    /// Begins to delete a row, unless it is locked. Returns the slot and the ID of that transaction.
    pub(super) fn purge_row(
        &mut self,
        partition: PartitionId,
        expired: &Expired,
    ) -> Option<(u32, TransactionId)> {
        let plan = self.tables.plan(expired.table)?.clone();
        let id = self.own_transaction();
        let slot = self.begin_local(id, u64::MAX, Origin::Housekeeping);
        self.locals.get_mut(slot).expect("just begun").count_operation(partition);
        let key = LockKey { table: expired.table, partition, tag: expired.tag, key: &expired.key };
        self.promote_key(&key);
        let lock = match self.locks.acquire(&key, slot, Mode::Exclusive, (u64::MAX, id)) {
            Acquired::Granted(lock) => lock,
            Acquired::Waits(lock) => {
                // Somebody else is at it.
                self.locks.cancel(lock, slot, &mut self.woken);
                self.end_local(slot);
                return None;
            }
            // Ages are the clients' word: one may be as young. It goes first.
            Acquired::Wound(_) => {
                self.end_local(slot);
                return None;
            }
        };
        self.locals.get_mut(slot).expect("just begun").hold(slot, lock, &mut self.locks);
        let row = self.store.row(expired.table, partition, expired.tag, &expired.key);
        let key_values = &row.map_or_else(Vec::new, |row| {
            self.former_key(
                &plan,
                Some(&CurrentRow::stored(&plan.schema, row.indexed(&mut Vec::new()))),
                None,
            )
        });
        let pended =
            self.pend(slot, lock, plan.version as u16, None, Notes { key_values, ..Notes::default() }, false);
        pended.expect("a deletion needs no memory");
        self.independent_done(slot);
        self.run_tasks();
        Some((slot, id))
    }
}
