//! The periodic work that follows the president's message of each `epoch_ms`.

use twofold_proto::{
    ids::Epoch,
    time::{ClusterTime, Time},
};
use twofold_storage::ordered::BuildProgress;

use crate::{local::Word, worker::Worker};

/// Slices of [`Worker::maintain`] per tick. Only the first runs in the tick itself, so ticks that queue up behind a busy worker
/// stay cheap.
const MAINTENANCE_SLICES: u8 = 8;
/// Rows of dropped tables that a slice frees.
const FREED_ROWS: usize = 1250;
/// Rows that a slice enters into indexes that are being built.
const INDEXED_ROWS: u32 = 256;
/// After so many epochs without the president's word a worker ticks by itself.
const TICKS_MISSED: u32 = 5;

/// What the periodic work remembers between ticks.
#[derive(Debug, Default)]
pub(in crate::worker) struct Ticker {
    /// When the last tick was.
    ticked: Time,
    /// Whether the end of this event-loop iteration seals the frames of all links.
    seal_all: bool,
    /// How many more slices of [`Worker::maintain`] may run before the next tick.
    maintenance_slices: u8,
    /// What the node was told of indexes: of which version they are built, and whether memory is short.
    indexes_told: (u64, bool),
}

impl Ticker {
    #[inline]
    pub fn has_work(&self) -> bool {
        self.maintenance_slices > 0
    }

    #[inline]
    pub fn take_seal_all(&mut self) -> bool {
        std::mem::take(&mut self.seal_all)
    }
}

impl Worker {
    /// The president's word, passed on by the node.
    pub(in crate::worker) fn on_epoch(&mut self, epoch: Epoch, complete: Epoch, time: ClusterTime) {
        self.cx.epoch = self.cx.epoch.max(epoch);
        self.snapshots.note_node_epoch(epoch);
        self.report_epoch();
        self.cx.time = self.cx.time.max(time);
        if complete > self.cx.complete {
            assert!(complete < self.cx.epoch, "epoch {complete:?} is complete in {:?}", self.cx.epoch);
            self.cx.complete = complete;
        }
        if self.is_hurried() && self.cx.now.since(self.ticker.ticked) < self.cx.config.epoch() {
            self.log_epoch();
            self.ticker.seal_all = true;
        } else {
            self.announce_time();
            self.tick();
        }
    }

    pub(in crate::worker) fn tick_if_overdue(&mut self) {
        if self.cx.now.since(self.ticker.ticked) > self.cx.config.epoch() * TICKS_MISSED {
            self.tick();
        }
    }

    /// What is done at each epoch, and now and then when there is nobody to end them.
    fn tick(&mut self) {
        self.ticker.ticked = self.cx.now;
        self.participant.shrink();
        self.announce_busy(!self.write_sets.unapplied().is_empty());
        self.cx.pacing.unthrottle();
        self.repeat_deadlock_searches();
        self.cx.outcomes.complete(self.cx.complete, self.cx.now);
        self.disowned.forget_old(self.cx.now);
        self.query_scans.tick(self.cx.now);
        self.ticker.maintenance_slices = MAINTENANCE_SLICES;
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
        for link in self.copies.links() {
            self.continue_copies(link, 1);
        }
        self.continue_marker();
        self.log_epoch();
        self.ask_for_acknowledgements();
        self.ticker.seal_all = true;
    }

    /// Runs one slice of freeing dropped tables and unused pages, and of building indexes, if this tick has one left.
    pub(in crate::worker) fn maintain(&mut self) {
        let Some(left) = self.ticker.maintenance_slices.checked_sub(1) else { return };
        self.cx.store.free_doomed(FREED_ROWS);
        let has_more =
            self.build_indexes(INDEXED_ROWS) == BuildProgress::Unfinished || self.cx.store.is_freeing();
        self.ticker.maintenance_slices = if self.sweep_pages() || has_more { left } else { 0 };
    }

    /// Goes on building indexes, and tells the node how far that is.
    pub(super) fn build_indexes(&mut self, rows: u32) -> BuildProgress {
        let progress = self.cx.store.build_indexes(rows);
        let is_built = progress == BuildProgress::Done;
        if is_built && self.ticker.indexes_told.0 < self.cx.tables.catalog_version() && rows > 0 {
            self.cx.counters.index_builds += 1;
        }
        let built = match is_built {
            true => self.cx.tables.catalog_version(),
            false => self
                .ticker
                .indexes_told
                .0
                .max(self.cx.store.indexes_built_up_to().min(self.cx.tables.catalog_version())),
        };
        let told = (built, progress == BuildProgress::Full);
        if std::mem::replace(&mut self.ticker.indexes_told, told) != told {
            self.tell_node(Word::Indexes { built, full: told.1 });
        }
        progress
    }

    pub(in crate::worker) fn on_timer(&mut self) {
        self.time_out_lock_waits();
        self.run_tasks();
    }
}
