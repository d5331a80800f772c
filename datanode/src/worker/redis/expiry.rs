//! Removes expired hash fields, and expires keys on time for the clients that are told about it.
//!
//! Commands leave a timer for each such key that they meet. Timers are lost in a failover and limited in number, so a slow patrol
//! visits all hashes as well. The worker's ordinary purge does the same for keys.

use std::collections::BTreeSet;

use twofold_proto::{
    catalog::replication::Role,
    ids::{PartitionId, TableId},
    operation::{LockMode, OperationKind, OperationRef},
    placement::KeyHash,
};
use twofold_redis::{
    event::Event,
    layout,
    operation::{Options, Program, Task, put_command},
    resp::Protocol,
    value::field_expiry,
};
use twofold_storage::{fragment::row_tag, lock::LockKey, store::Expired};

use super::{Database, evaluate::Changes, sweep::Target};
use crate::worker::Worker;

/// The memory of a worker's timers. The latest ones are dropped first.
const TIMERS_BYTES: usize = 8 << 20;
const TIMER_OVERHEAD: usize = 96;
/// The timers that run in one tick, and the purges of fields among them.
const TICK_TIMERS: usize = 1024;
const TICK_PURGES: usize = 64;
/// The head rows and the partitions that the patrol visits in one tick.
const PATROL_ROWS: usize = 64;
const PATROL_TARGETS: usize = 16;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Timer {
    time: u64,
    table: TableId,
    partition: PartitionId,
    tag: u32,
    key: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct Timers {
    by_time: BTreeSet<Timer>,
    bytes: usize,
    /// Where the patrol continues.
    patrol: (Target, u64),
}

impl Timers {
    /// Looks at a head row again at a cluster time.
    pub fn set(&mut self, time: u64, &LockKey { table, partition, tag, key }: &LockKey<'_>) {
        if self.by_time.insert(Timer { time, table, partition, tag, key: key.to_vec() }) {
            self.bytes += TIMER_OVERHEAD + key.len();
        }
        while self.bytes > TIMERS_BYTES
            && let Some(latest) = self.by_time.pop_last()
        {
            self.bytes -= TIMER_OVERHEAD + latest.key.len();
        }
    }

    /// Sets a timer for the earliest field, if this is the body of a hash with expiring fields.
    #[inline]
    pub fn set_for_fields(&mut self, body: &[u8], key: &LockKey<'_>) {
        if let Some(state) = field_expiry::State::of_body(body) {
            self.set(state.earliest, key);
        }
    }

    fn pop_due(&mut self, now: u64) -> Option<Timer> {
        self.by_time.first().filter(|timer| timer.time <= now)?;
        self.by_time.pop_first().inspect(|timer| self.bytes -= TIMER_OVERHEAD + timer.key.len())
    }
}

impl Database {
    /// A standby's source purges for it. The rows of a disk table may have to be fetched, which only a command can wait for.
    pub(super) fn purges_fields(&self) -> bool {
        [&self.heads, &self.pages]
            .iter()
            .all(|table| table.role() == Role::Ordinary && !table.is_closed() && !table.is_on_disk())
    }

    /// The state of the expiring fields in a head row, if it has any that this worker purges.
    fn expiring_fields<'r>(&self, body: impl FnOnce() -> &'r [u8]) -> Option<field_expiry::State> {
        self.purges_fields().then(body).and_then(field_expiry::State::of_body)
    }

    /// The keyspace events of a head row that has expired at this time, which may be that of the last field of a hash.
    pub(super) fn expiry_events<'r>(&self, body: impl FnOnce() -> &'r [u8], expiry: u64) -> &'static [Event] {
        match self.expiring_fields(body) {
            Some(state) if state.key_expiry != Some(expiry) => &[Event::Hexpired, Event::Del],
            _ => &[Event::Expired],
        }
    }
}

impl Worker {
    /// Once per tick: runs the timers that are due, and moves the patrol on.
    pub(in crate::worker) fn run_redis_timers(&mut self) {
        if !self.redis.can_sweep(&self.cx, &self.redo) {
            return;
        }
        self.patrol_heads();
        let (now, mut purges, mut postponed) = (self.cx.time.0, 0, Vec::new());
        for _ in 0..TICK_TIMERS {
            let Some(Timer { table, partition, tag, key, .. }) = self.redis.timers.pop_due(now) else {
                break;
            };
            let row = self
                .cx
                .store
                .row(table, partition, tag, &key)
                .filter(|_| self.cx.partitions.serves(partition));
            let Some((row, database)) = row.zip(self.redis.database(table)) else { continue };
            let fields = database.expiring_fields(|| row.body());
            let (has_expired, head) = ((1..=now).contains(&row.expiry().0), Expired { table, tag, key });
            if has_expired {
                self.purge_expired_row(partition, &head);
            } else if fields.is_some_and(|state| state.earliest <= now) {
                purges += 1;
                if self.purge_fields(&LockKey { table, partition, tag, key: &head.key }).is_none() {
                    postponed.push((partition, head));
                }
            }
            if purges == TICK_PURGES {
                break;
            }
        }
        for (partition, Expired { table, tag, key }) in postponed {
            self.redis.timers.set(now, &LockKey { table, partition, tag, key: &key });
        }
    }

    fn patrol_heads(&mut self) {
        let mut budget = PATROL_ROWS;
        for _ in 0..PATROL_TARGETS {
            let (target @ (number, partition), cursor) = self.redis.timers.patrol;
            let database = self
                .redis
                .databases
                .iter()
                .find(|database| database.number == number && database.purges_fields());
            let mut next = None;
            if let Some(Database { heads, .. }) = database.filter(|_| self.cx.partitions.serves(partition)) {
                let rows;
                (rows, next) = self.cx.store.rows_from(heads.id, partition, cursor, budget);
                budget = budget.saturating_sub(rows.len());
                for row in rows.into_iter().filter(|row| field_expiry::State::of_body(row.body()).is_some()) {
                    let tag = row_tag(heads, &KeyHash::of(row.key()), row.key());
                    self.redis.timers.set_for_fields(
                        row.body(),
                        &LockKey { table: heads.id, partition, tag, key: row.key() },
                    );
                }
            }
            self.redis.timers.patrol =
                next.map_or_else(|| (self.redis.next_target(&self.cx, target), 0), |next| (target, next));
            if budget == 0 {
                break;
            }
        }
    }

    /// Removes some expired fields in a transaction of this worker. Returns `None` if something is locked.
    fn purge_fields(&mut self, key: &LockKey<'_>) -> Option<()> {
        if self.participant.has_any_range_locks() || self.write_sets.unapplied().has(key.partition) {
            return None;
        }
        let (slot, _) = self.participant.begin_housekeeping(&mut self.cx, key.partition);
        self.batches.promote_key(&mut self.cx, &mut self.participant, &mut self.write_sets, key);
        let lock = self.participant.lock_or_end(&mut self.cx, &mut self.write_sets, slot, key)?;
        let (mut commands, mut body, hash) = (Vec::new(), Vec::new(), KeyHash::of(key.key));
        Options { origin: Some(0), ..Options::default() }.encode(&mut commands);
        put_command("_hpurge", &[], Protocol::Resp2, &mut commands);
        let program = Program { commands: &commands, ..Program::new(Task::Run, 0) };
        let changes = self.evaluate_commands(&program, key, Some(slot), Some(&mut body), &mut Vec::new());
        let changes = changes.ok().flatten().filter(|changes| self.are_pages_free(key, &hash, changes));
        let (kind, table) = (OperationKind::Write, key.table);
        let operation = OperationRef {
            kind,
            lock: LockMode::Exclusive,
            table,
            schema_version: 1,
            hash,
            key: key.key,
            body: &[],
        };
        match changes.map(|changes| self.pend_changes((slot, 0), &operation, (key, lock), &body, &changes)) {
            Some(Ok(None)) => self.independent_done(slot),
            _ => self.participant.end_local(&mut self.cx, &mut self.write_sets, slot),
        }
        self.run_tasks();
        Some(())
    }

    /// SQL can lock pages without their head.
    fn are_pages_free(&self, head: &LockKey<'_>, hash: &KeyHash, changes: &Changes) -> bool {
        self.redis.database(head.table).is_some_and(|Database { pages, .. }| {
            changes.pages.keys().all(|&number| {
                let mut key = Vec::new();
                layout::put_page_key(head.key, changes.generation, number, &mut key);
                let page = LockKey { table: pages.id, tag: row_tag(pages, hash, &key), key: &key, ..*head };
                self.participant.locks().find(&page).is_none()
            })
        })
    }
}
