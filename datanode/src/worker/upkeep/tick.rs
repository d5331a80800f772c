//! The periodic work that follows the president's message of each `epoch_ms`.

use std::collections::BTreeSet;

use twofold_proto::{ids::Epoch, time::ClusterTime};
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
pub(in crate::worker) const TICKS_MISSED: u32 = 5;

impl Worker {
    /// The president's word, passed on by the node.
    pub(in crate::worker) fn on_epoch(&mut self, epoch: Epoch, complete: Epoch, time: ClusterTime) {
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
    pub(in crate::worker) fn tick(&mut self) {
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
    pub(in crate::worker) fn maintain(&mut self) {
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
        if is_built && self.indexes_told.0 < self.tables.catalog_version() && rows > 0 {
            self.counters.index_builds += 1;
        }
        let built = match is_built {
            true => self.tables.catalog_version(),
            false => {
                self.indexes_told.0.max(self.store.indexes_built_up_to().min(self.tables.catalog_version()))
            }
        };
        let told = (built, progress == BuildProgress::Full);
        if std::mem::replace(&mut self.indexes_told, told) != told {
            self.tell_node(Word::Indexes { built, full: told.1 });
        }
        progress
    }

    pub(in crate::worker) fn on_timer(&mut self) {
        self.time_out_lock_waits();
        self.run_tasks();
    }
}
