//! The periodic work that follows the president's message of each `epoch_ms`.

use twofold_proto::{
    ids::Epoch,
    time::{ClusterTime, Time},
};
use twofold_storage::ordered::BuildProgress;

use super::{marker::ask_for_acknowledgements, reclaim::is_short};
use crate::{
    local::{IDLE_EPOCH, Word},
    worker::{Worker, context::Context},
};

/// Slices of [`Worker::maintain`] per tick. Only the first runs in the tick itself, so ticks that queue up behind a busy worker
/// stay cheap.
const MAINTENANCE_SLICES: u8 = 8;
/// Likewise on a worker that has few requests. They fill about a tick.
const IDLE_MAINTENANCE_SLICES: u8 = 128;
/// Rows of dropped tables that a slice frees.
const FREED_ROWS: usize = 1250;
/// Rows that a slice enters into indexes that are being built.
const INDEXED_ROWS: u32 = 256;
/// The most searches for expired rows in one tick of an idle worker.
const IDLE_SEARCHES_MAX: u32 = 10;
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

    /// Goes on building indexes, and tells the node how far that is.
    fn build_indexes(&mut self, cx: &mut Context, rows: u32) -> BuildProgress {
        let progress = cx.store.build_indexes(rows);
        let is_built = progress == BuildProgress::Done;
        if is_built && self.indexes_told.0 < cx.tables.catalog_version() && rows > 0 {
            cx.counters.index_builds += 1;
        }
        let built = match is_built {
            true => cx.tables.catalog_version(),
            false => self.indexes_told.0.max(cx.store.indexes_built_up_to().min(cx.tables.catalog_version())),
        };
        let told = (built, progress == BuildProgress::Full);
        if std::mem::replace(&mut self.indexes_told, told) != told {
            cx.tell_node(Word::Indexes { built, full: told.1 });
        }
        progress
    }
}

impl Worker {
    /// The president's word, passed on by the node.
    pub(in crate::worker) fn on_epoch(&mut self, epoch: Epoch, complete: Epoch, time: ClusterTime) {
        self.cx.epoch = self.cx.epoch.max(epoch);
        self.idleness.note_epoch(epoch, time, self.cx.now);
        self.snapshots.note_node_epoch(epoch);
        self.snapshots.report_epoch(&mut self.cx);
        self.cx.time = self.cx.time.max(time);
        if complete > self.cx.complete {
            assert!(complete < self.cx.epoch, "epoch {complete:?} is complete in {:?}", self.cx.epoch);
            self.cx.complete = complete;
            self.cx.commit_order.note_reached(complete.next());
            self.cx.epochs.note_complete(complete);
        }
        self.coordinator.finish_logged(&mut self.cx);
        if self.redo.is_hurried() && self.cx.now.since(self.ticker.ticked) < self.cx.config.epoch() {
            self.redo.log_epoch(&mut self.cx);
            self.ticker.seal_all = true;
        } else {
            self.cx.announce_time();
            self.tick();
        }
    }

    pub(in crate::worker) fn tick_if_overdue(&mut self) {
        let pause = if self.idleness.is_idle() { IDLE_EPOCH } else { Default::default() };
        if self.cx.now.since(self.ticker.ticked) > pause + self.cx.config.epoch() * TICKS_MISSED {
            self.tick();
        }
    }

    /// What is done at each epoch, and now and then when there is nobody to end them.
    fn tick(&mut self) {
        let elapsed = self.cx.now.since(std::mem::replace(&mut self.ticker.ticked, self.cx.now));
        self.participant.shrink();
        self.cx.sampler.tick(self.cx.now);
        self.cx.announce_busy(!self.write_sets.unapplied().is_empty());
        self.cx.pacing.unthrottle();
        self.participant.repeat_deadlock_searches(&mut self.cx);
        self.cx.outcomes.complete(self.cx.complete, self.cx.now);
        self.disowned.forget_old(self.cx.now);
        self.query_scans.tick(self.cx.now);
        self.moves.pace_moves(&self.cx);
        self.allow_maintenance();
        self.maintain();
        // Eviction and the row cache keep memory full on purpose, and start compactions themselves.
        if !self.eviction.has_caches() && !self.cx.store.has_disk_tables() || !is_short(&self.cx) {
            self.reclaim.survey(&mut self.cx);
        }
        self.reclaim_memory();
        self.measuring.continue_measurement(&mut self.cx, &self.redo);
        self.enter_rows();
        self.on_timer();
        self.coordinator.end_idle_transactions(&mut self.cx);
        self.drop_failed_api_nodes();
        self.drop_lost_clients();
        // These searches keep their speed during long epochs.
        let epochs = elapsed.min(IDLE_EPOCH).as_millis() as u32 / self.cx.config.epoch_ms.max(1);
        for _ in 0..if self.idleness.is_idle() { epochs.clamp(1, IDLE_SEARCHES_MAX) } else { 1 } {
            self.purge_expired();
            self.patrol_pages();
        }
        self.run_redis_timers();
        self.redis.release_waiters(&mut self.cx, false);
        self.tick_eviction();
        self.tick_disk_tables();
        // Whatever the users write meanwhile, a copy comes to its end.
        for link in self.copies.links() {
            self.continue_copies(link, 1);
        }
        self.marker.continue_marker(&mut self.cx, &self.write_sets);
        self.redo.log_epoch(&mut self.cx);
        ask_for_acknowledgements(&mut self.cx);
        self.ticker.seal_all = true;
        self.update_idleness(true);
    }

    fn allow_maintenance(&mut self) {
        let is_busy = self.moves.is_busy(self.cx.now);
        self.ticker.maintenance_slices = if is_busy { MAINTENANCE_SLICES } else { IDLE_MAINTENANCE_SLICES };
    }

    /// Lets the indexes of a new catalog be built without waiting for the next tick.
    pub(super) fn begin_index_builds(&mut self) {
        if self.ticker.build_indexes(&mut self.cx, 0) == BuildProgress::Unfinished {
            self.allow_maintenance();
        }
    }

    /// Runs one slice of freeing dropped tables and unused pages, and of building indexes, if this tick has one left.
    pub(in crate::worker) fn maintain(&mut self) {
        let Some(left) = self.ticker.maintenance_slices.checked_sub(1) else { return };
        self.cx.store.free_doomed(FREED_ROWS);
        let has_more = self.ticker.build_indexes(&mut self.cx, INDEXED_ROWS) == BuildProgress::Unfinished
            || self.cx.store.is_freeing();
        self.ticker.maintenance_slices = if self.sweep_pages() || has_more { left } else { 0 };
    }

    pub(in crate::worker) fn on_timer(&mut self) {
        self.participant.time_out_lock_waits(&mut self.cx, &mut self.write_sets);
        self.run_tasks();
    }
}
