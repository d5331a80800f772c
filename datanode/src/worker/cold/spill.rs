//! Keeps memory free by moving the rows of disk tables to disk. Each replica does so on its own.

use std::cell::Cell;

use twofold_proto::{time::Duration, view::MemberState};
use twofold_storage::store::Hand;

use super::files::Stream;
use crate::worker::{
    Worker,
    context::{COMPACTION_PERCENT, TARGET_PERCENT},
};

/// Rows that one slice visits.
pub(super) const SLICE_ROWS: usize = 8192;
/// The row cache is not shrunk below this share of `data_memory`, because the clock hand would pass too many stubs per row.
const CACHE_PERCENT_MIN: u64 = 1;
/// Cache tables evict rows rather than shrink it below this share.
const CACHE_PERCENT_KEPT: u64 = 10;
/// Reads stop adding rows to it this far above the target, so that they cannot starve writes.
const PROMOTION_PERCENT: u64 = 4;
/// Memory beyond `data_memory` at which a backup has the cluster refuse writes.
const OVERFLOW_BYTES: u64 = 8 << 20;
/// How long a block waits for more rows.
const BLOCK_WAIT: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub(super) struct Spill {
    hand: Hand,
    /// The walk over the existing rows of a new disk table.
    admission: Option<Hand>,
    has_work: Cell<bool>,
    /// The size of the largest write that is waiting for memory.
    wanted: Cell<usize>,
    /// The size of the row cache at which memory would be at its target, as of the last slice.
    capacity: u64,
    /// The size beyond which the next slice is due.
    next_slice: u64,
    /// Whether the last slice took part in a compaction of memory.
    compacts: bool,
    /// What the disk was last told.
    pub is_overflowing: bool,
}

impl Spill {
    pub fn admit_all(&mut self) {
        self.admission = Some(Hand::default());
        self.wake();
    }

    pub fn wake(&self) {
        self.has_work.set(true);
    }
}

impl Worker {
    #[inline]
    pub(super) fn wants_spill(&self) -> bool {
        self.cold.spill.has_work.get() || self.cx.store.cold_usage().cached_bytes > self.cold.spill.next_slice
    }

    pub(super) fn can_promote(&self, bytes: usize) -> bool {
        let most = self.cold.spill.capacity + self.memory_share(PROMOTION_PERCENT);
        self.cx.store.cold_usage().cached_bytes + bytes as u64 <= most && self.has_margin(bytes)
    }

    /// Whether spilling is able to free memory soon.
    fn can_spill(&self) -> bool {
        let is_large = self.cx.store.cold_usage().cached_bytes
            > self.memory_share(CACHE_PERCENT_MIN) + self.block_bytes() as u64;
        self.cx.store.has_disk_tables()
            && (self.cold.spill.admission.is_some()
                || self.cold.spill.compacts
                || is_large && self.cold.files.is_working(self.cx.now)
                || self.is_fragmented(0))
    }

    /// The part of the row cache that yields to cache tables.
    pub(in crate::worker) fn spare_cache_bytes(&self) -> u64 {
        let spare =
            self.cx.store.cold_usage().cached_bytes.saturating_sub(self.memory_share(CACHE_PERCENT_KEPT));
        if self.cold.files.is_working(self.cx.now) { spare } else { 0 }
    }

    /// Asks for memory for a write of this size. Returns false if spilling cannot provide it.
    pub(in crate::worker) fn request_spill(&self, bytes: usize) -> bool {
        let Spill { wanted, has_work, .. } = &self.cold.spill;
        let can_help = self.can_spill();
        if can_help && wanted.get() <= bytes {
            wanted.set(bytes + 1);
            has_work.set(true);
        }
        can_help
    }

    /// Whether a write of this size must wait for rows to be spilled. Even one that keeps its row's size may replace a stub.
    #[inline]
    pub(in crate::worker) fn awaits_spill(&self, bytes: usize) -> bool {
        self.cx.store.has_disk_tables() && !self.has_margin(bytes) && self.request_spill(bytes)
    }

    /// A backup cannot refuse a write or make it wait.
    pub(super) fn is_overflowing(&self) -> bool {
        self.cx.membership.state() == Some(MemberState::Up)
            && self.cx.store.used_bytes() > self.cx.store.data_memory() + OVERFLOW_BYTES
            && self.can_spill()
    }

    /// The size that the row cache should have.
    fn cache_capacity(&self, wanted: usize) -> u64 {
        let by_memory = self
            .memory_share(TARGET_PERCENT)
            .saturating_sub(self.cx.store.resident_bytes() + self.demand(wanted));
        let by_ids = match self.cx.store.bytes_beyond_ids(COMPACTION_PERCENT) {
            0 => u64::MAX,
            beyond => self.cx.store.cold_usage().cached_bytes.saturating_sub(beyond),
        };
        let capacity = by_memory.min(by_ids).max(self.memory_share(CACHE_PERCENT_MIN));
        capacity.min(self.cx.spill_limits.cache_bytes.unwrap_or(u64::MAX))
    }

    /// Runs one slice of the clock hand, and of the compaction of memory.
    pub(super) fn spill(&mut self) {
        let (wanted, block_bytes) = (self.cold.spill.wanted.get(), self.block_bytes());
        let is_fragmented = self.is_fragmented(wanted);
        self.cold.spill.compacts =
            (is_fragmented || self.cold.spill.compacts) && self.compact_slice(is_fragmented);
        self.cold.spill.admission =
            self.cold.spill.admission.and_then(|at| self.cx.store.admit_rows(at, SLICE_ROWS / 4));
        self.cold.spill.capacity = self.cache_capacity(wanted);
        let excess = self.spillable_excess();
        if excess > 0 {
            let (files, now) = (&mut self.cold.files, self.cx.now);
            let limits = (SLICE_ROWS, block_bytes.min(excess as usize));
            self.cold.spill.hand = self
                .cx
                .store
                .spill(self.cold.spill.hand, limits, |row, body| files.append(Stream::Spill, row, body, now));
        }
        let goes_on = self.spillable_excess() > 0;
        let is_due = |since| wanted > 0 && !goes_on || self.cx.now.since(since) >= BLOCK_WAIT;
        let least =
            if self.cold.files.waiting_since(Stream::Spill).is_some_and(is_due) { 1 } else { block_bytes };
        self.write_block(Stream::Spill, least);

        let spill = &mut self.cold.spill;
        spill.has_work.set(goes_on || spill.compacts || spill.admission.is_some());
        spill.next_slice =
            spill.capacity.max(self.cx.store.cold_usage().cached_bytes) + block_bytes as u64 / 4;
        if wanted > 0 && (self.has_margin(wanted) || !self.can_spill()) {
            self.cold.spill.wanted.set(0);
            self.cx.pacing.unthrottle();
            self.continue_copy_in();
        }
    }

    /// The bytes that the clock hand should free now.
    fn spillable_excess(&self) -> u64 {
        let (files, cached) = (&self.cold.files, self.cx.store.cold_usage().cached_bytes);
        // The rows of a dropped table are still counted, but the hand cannot find them.
        let is_paused = !files.takes_rows(Stream::Spill, self.cx.now)
            || self.yields_to_compaction()
            || !self.cx.store.has_disk_tables();
        if is_paused { 0 } else { cached.saturating_sub(self.cold.spill.capacity + files.spilling_bytes()) }
    }
}
