//! What a worker is done with, and what it does at every tick: the president's word comes each `epoch_ms`.

use std::collections::BTreeSet;

use twofold_proto::{
    change::Notes,
    evaluate::CurrentRow,
    ids::{Epoch, PartitionId, TableId, TransactionId, ViewNumber},
    links::LinkId,
    time::{ClusterTime, Duration},
};
use twofold_storage::{
    lock::{Acquired, LockKey, Mode},
    ordered::BuildProgress,
    store::Expired,
};

use super::{Peer, Worker, local::Origin, partition::Part, replication::outstanding, waits::Action};
use crate::local::Word;

/// How long a client may be without a connection before its session ends here.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);
/// Rows looked at for expiry at each tick that have not expired; and those freed at most.
const LOOKED_AT_ROWS: u32 = 512;
const PURGED_ROWS: u32 = 2048;

/// Slices of [`Worker::maintain`] per tick. Only the first runs in the tick itself, so ticks that queue up behind a busy worker
/// stay cheap.
const MAINTENANCE_SLICES: u8 = 8;
/// Rows of dropped tables that a slice frees.
const FREED_ROWS: usize = 1250;
/// Rows that a slice enters into indexes that are being built.
const INDEXED_ROWS: u32 = 256;

/// The newest epoch that is being marked: all of it is decided, and the replicas are yet to confirm.
#[derive(Debug, Default)]
pub(super) struct Marker {
    pending: Option<Epoch>,
    done: Epoch,
}

impl Marker {
    /// Under a new view all is to be shown anew.
    pub fn reset(&mut self) {
        *self = Marker::default();
    }
}

/// Where the search for expired rows goes on.
#[derive(Debug, Default)]
pub(super) struct Purge {
    partition: u16,
    table: TableId,
    cursor: u64,
}

impl Worker {
    /// The president's word, passed on by the node.
    pub(super) fn on_epoch(&mut self, epoch: Epoch, complete: Epoch, time: ClusterTime) {
        self.epoch = self.epoch.max(epoch);
        self.snapshots.node_epoch = self.snapshots.node_epoch.max(epoch);
        self.report_epoch();
        self.time = self.time.max(time);
        if complete > self.complete {
            assert!(complete < self.epoch, "epoch {complete:?} is complete in {:?}", self.epoch);
            self.complete = complete;
        }
        if self.is_hurried() && self.now.since(self.ticked) < self.config.epoch() {
            self.log_epoch();
            self.seal_all = true;
        } else {
            self.announce_time();
            self.tick();
        }
    }

    /// What is done at each epoch, and now and then when there is nobody to end them.
    pub(super) fn tick(&mut self) {
        self.ticked = self.now;
        self.locks.shrink();
        self.announce_busy();
        self.pacing.unthrottle();
        self.repeat_deadlock_searches();
        self.outcomes.complete(self.complete, self.now);
        self.forget_old_disowned();
        self.query_scans.tick(self.now);
        self.pacing.maintenance_slices = MAINTENANCE_SLICES;
        self.maintain();
        self.pace_moves();
        self.reclaim_memory();
        self.continue_measurement();
        self.enter_rows();
        self.on_timer();
        self.end_idle_transactions();
        self.drop_lost_clients();
        self.purge_expired();
        self.patrol_pages();
        self.release_waiters(false);
        self.tick_eviction();
        self.tick_disk_tables();
        // Whatever the users write meanwhile, a copy comes to its end.
        for link in self.copies.iter().map(|copy| copy.link).collect::<BTreeSet<_>>() {
            self.continue_copies(link, 1);
        }
        self.continue_marker();
        self.log_epoch();
        self.ask_for_acknowledgements();
        self.seal_all = true;
    }

    /// Runs one slice of freeing dropped tables and unused pages, and of building indexes, if this tick has one left.
    pub(super) fn maintain(&mut self) {
        let Some(left) = self.pacing.maintenance_slices.checked_sub(1) else { return };
        self.store.free_doomed(FREED_ROWS);
        let has_more =
            self.build_indexes(INDEXED_ROWS) == BuildProgress::Unfinished || self.store.is_freeing();
        self.pacing.maintenance_slices = if self.sweep_pages() || has_more { left } else { 0 };
    }

    /// Goes on building indexes, and tells the node how far that is.
    pub(super) fn build_indexes(&mut self, rows: u32) -> BuildProgress {
        let progress = self.store.build_indexes(rows);
        let is_built = progress == BuildProgress::Done;
        if is_built && self.indexes_told.0 < self.catalog_version && rows > 0 {
            self.counters.index_builds += 1;
        }
        let built = match is_built {
            true => self.catalog_version,
            false => self.indexes_told.0.max(self.store.indexes_built_up_to().min(self.catalog_version)),
        };
        let told = (built, progress == BuildProgress::Full);
        if std::mem::replace(&mut self.indexes_told, told) != told {
            self.tell_node(Word::Indexes { built, full: told.1 });
        }
        progress
    }

    /// While commits wait for the disks: goes on with what their epoch waits for, as soon as it can.
    pub(super) fn hasten(&mut self) {
        if self.is_hurried() {
            self.continue_marker();
            self.run_tasks();
            self.ask_for_acknowledgements();
        }
    }

    /// Decisions go when something else does, at the latest now; who waits for them to have arrived is not to wait for
    /// the replica to have something to say.
    fn ask_for_acknowledgements(&mut self) {
        for &link in self.data_links.values() {
            if self.waits.ask(link)
                && let Some(link) = self.links.get_mut(link)
            {
                link.want_acknowledgement();
            }
        }
        // Who is being copied to is not waited for, yet what it has taken in need not be kept.
        for link in self.excluded() {
            if let Some(link) = self.links.get_mut(link).filter(|link| link.kept_bytes() > 0) {
                link.want_acknowledgement();
            }
        }
    }

    pub(super) fn on_timer(&mut self) {
        self.time_out_lock_waits();
        self.run_tasks();
    }

    /// Looks which epochs all is decided of here, and has the replicas confirm that they know.
    fn continue_marker(&mut self) {
        let open = self.open_epochs.first_key_value().map(|(epoch, _)| *epoch);
        let decided = open.map_or(self.epoch, |open| open.min(self.epoch)).previous();
        if self.state.is_none()
            || self.marker.pending.is_some()
            || decided <= self.marker.done
            || self.is_taking_over()
        {
            return;
        }
        self.marker.pending = Some(decided);
        let action = Action::Marked { view: self.view.number, epoch: decided };
        let excluded = self.excluded();
        let links = &self.links;
        let replicas = self.data_links.values().filter(|link| !excluded.contains(link));
        let unconfirmed = replicas.filter_map(|&link| outstanding(links, link));
        self.waits.add(unconfirmed, action, &mut self.tasks);
    }

    /// Links to joining nodes for which nobody waits yet: they know what they have not taken in.
    fn excluded(&self) -> BTreeSet<LinkId> {
        let mut joining: BTreeSet<LinkId> = self.joining().collect();
        if !joining.is_empty() {
            let led = self.partitions.iter().filter(|partition| partition.primary == Some(self.own));
            for link in led.flat_map(|partition| partition.replicas(Part::Included)) {
                joining.remove(&link);
            }
        }
        joining
    }

    /// Whether the view's takeovers are not done here yet.
    fn is_taking_over(&mut self) -> bool {
        !self.serves_all() || self.write_sets.iter().any(|(_, write_set)| write_set.doubt().is_some())
    }

    pub(super) fn on_marked(&mut self, view: ViewNumber, epoch: Epoch) {
        if view == self.view.number && self.marker.pending == Some(epoch) {
            self.marker = Marker { pending: None, done: epoch };
            self.tell_node(Word::Done(view, epoch));
        }
    }

    pub(super) fn less_open(&mut self, epoch: Epoch) {
        match self.open_epochs.get_mut(&epoch) {
            Some(1) => _ = self.open_epochs.remove(&epoch),
            Some(open) => *open -= 1,
            None => panic!("nothing of {epoch:?} is open: {:?}", self.open_epochs),
        }
    }

    fn drop_lost_clients(&mut self) {
        let now = self.now;
        let lost = |peer: &Peer| match peer {
            Peer::Client(client) => client.lost.is_some_and(|since| now.since(since) > CLIENT_TIMEOUT),
            Peer::Data(_) => false,
        };
        let lost: Vec<LinkId> =
            self.peers.iter().filter(|(_, peer)| lost(peer)).map(|(link, _)| *link).collect();
        for link in lost {
            self.drop_client(link);
        }
    }

    /// Frees some expired rows, by ordinary transactions.
    fn purge_expired(&mut self) {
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

    /// The id of a transaction that no client has asked for. All workers of a node share a session.
    pub(super) fn own_transaction(&mut self) -> TransactionId {
        self.own_transactions += 1;
        let number = u64::from(self.own.worker.0) << 48 | self.own_transactions;
        TransactionId { session: self.life.incarnation, number }
    }

    /// Begins to delete a row, unless it is locked. Returns the slot and the ID of that transaction.
    pub(super) fn purge_row(
        &mut self,
        partition: PartitionId,
        expired: &Expired,
    ) -> Option<(u32, TransactionId)> {
        let schema = self.schemas.get(&expired.table).cloned()?;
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
            self.former_key(Some(&CurrentRow::stored(&schema, row.indexed(&mut Vec::new()))), None)
        });
        let pended = self.pend(
            slot,
            lock,
            schema.version as u16,
            None,
            Notes { key_values, ..Notes::default() },
            false,
        );
        pended.expect("a deletion needs no memory");
        self.independent_done(slot);
        self.run_tasks();
        Some((slot, id))
    }
}
