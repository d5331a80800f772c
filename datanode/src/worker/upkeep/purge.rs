//! Frees expired rows.

use twofold_proto::{
    ids::{PartitionId, TableId, TransactionId},
    operation::{change::Notes, evaluate::CurrentRow},
};
use twofold_redis::event::{Event, Note};
use twofold_storage::{lock::LockKey, store::Expired};

use crate::worker::{Worker, write::former_key};

/// Rows looked at for expiry at each tick that have not expired; and those freed at most.
const LOOKED_AT_ROWS: u32 = 512;
const PURGED_ROWS: u32 = 2048;

/// Where the search for expired rows goes on.
#[derive(Debug, Default)]
pub(in crate::worker) struct Purge {
    /// The keys of the Redis databases among the expired rows that it has deleted.
    pub(super) expired_keys: u64,
    partition: u16,
    table: TableId,
    cursor: u64,
}

impl Worker {
    /// Frees some expired rows, by ordinary transactions.
    pub(super) fn purge_expired(&mut self) {
        if !self.cx.store.has_expiring_rows()
            || !self.cx.has_lease()
            || self.redo.check_writes(&mut self.cx).is_err()
        {
            return;
        }
        let (mut others, mut wanted) = (LOOKED_AT_ROWS, PURGED_ROWS);
        for _ in 0..self.cx.partitions.len().min(64) {
            let partition = PartitionId(self.purge.partition);
            let (table, cursor) = (self.purge.table, self.purge.cursor);
            let found = if self.cx.partitions.served().contains(partition) {
                let left = (&mut others, &mut wanted);
                self.cx.store.find_expired(partition, table, cursor, self.cx.time, left)
            } else {
                Default::default()
            };
            for expired in &found.rows {
                self.purge_expired_row(partition, expired);
            }
            match found.next {
                Some((table, cursor)) => {
                    (self.purge.table, self.purge.cursor) = (table, cursor);
                    return;
                }
                None => {
                    self.purge.partition = (self.purge.partition + 1) % self.cx.config.partitions;
                    (self.purge.table, self.purge.cursor) = Default::default();
                }
            }
        }
    }

    pub(in crate::worker) fn purge_expired_row(&mut self, partition: PartitionId, expired: &Expired) {
        if self.purge_row(partition, expired).is_some() {
            self.count_expired(expired.table);
        }
    }

    pub(super) fn count_expired(&mut self, table: TableId) {
        self.cx.counters.purged += 1;
        self.purge.expired_keys += u64::from(self.redis.is_of_users(table));
    }

    /// Begins to delete a row, unless it is locked. Returns the slot and the ID of that transaction.
    pub(in crate::worker) fn purge_row(
        &mut self,
        partition: PartitionId,
        expired: &Expired,
    ) -> Option<(u32, TransactionId)> {
        let plan = self.cx.tables.plan(expired.table)?.clone();
        let (slot, id) = self.participant.begin_housekeeping(&mut self.cx, partition);
        let key = LockKey { table: expired.table, partition, tag: expired.tag, key: &expired.key };
        self.batches.promote_key(&mut self.cx, &mut self.participant, &mut self.write_sets, &key);
        let lock = self.participant.lock_or_end(&mut self.cx, &mut self.write_sets, slot, &key)?;
        let row = self.cx.store.row(expired.table, partition, expired.tag, &expired.key);
        let key_values = &row.map_or_else(Vec::new, |row| {
            if self.redis.has_heads(expired.table) {
                let events = match (1..=self.cx.time.0).contains(&row.expiry().0) {
                    true => self.redis.expiry_events(expired.table, || row.body(), row.expiry().0),
                    false => &[Event::Evicted],
                };
                return Note::encode(0, events.iter().copied());
            }
            former_key(&plan, Some(&CurrentRow::stored(&plan.schema, row.indexed(&mut Vec::new()))), None)
        });
        let pended =
            self.pend(slot, lock, plan.version as u16, None, Notes { key_values, ..Notes::default() }, false);
        pended.expect("a deletion needs no memory");
        self.independent_done(slot);
        self.run_tasks();
        Some((slot, id))
    }
}
