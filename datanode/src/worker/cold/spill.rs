//! Keeps memory free by moving the rows of disk tables to disk. Each replica does so on its own.

use std::cell::Cell;

use twofold_proto::{time::Duration, view::MemberState};
use twofold_storage::store::Hand;

use super::{
    Cold,
    files::{Stream, block_bytes},
};
use crate::worker::{
    Worker,
    context::{COMPACTION_PERCENT, Context, TARGET_PERCENT},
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

impl Cold {
    #[inline]
    pub(super) fn wants_spill(&self, cx: &Context) -> bool {
        self.spill.has_work.get() || cx.store.cold_usage().cached_bytes > self.spill.next_slice
    }

    pub(super) fn can_promote(&self, cx: &Context, bytes: usize) -> bool {
        let most = self.spill.capacity + cx.memory_share(PROMOTION_PERCENT);
        cx.store.cold_usage().cached_bytes + bytes as u64 <= most && cx.has_margin(bytes)
    }

    /// Whether spilling is able to free memory soon.
    fn can_spill(&self, cx: &Context) -> bool {
        let is_large =
            cx.store.cold_usage().cached_bytes > cx.memory_share(CACHE_PERCENT_MIN) + block_bytes(cx) as u64;
        cx.store.has_disk_tables()
            && (self.spill.admission.is_some()
                || self.spill.compacts
                || is_large && self.files.is_working(cx.now)
                || cx.is_fragmented(0))
    }

    /// The part of the row cache that yields to cache tables.
    pub fn spare_cache_bytes(&self, cx: &Context) -> u64 {
        let spare = cx.store.cold_usage().cached_bytes.saturating_sub(cx.memory_share(CACHE_PERCENT_KEPT));
        if self.files.is_working(cx.now) { spare } else { 0 }
    }

    /// Asks for memory for a write of this size. Returns false if spilling cannot provide it.
    pub fn request_spill(&self, cx: &Context, bytes: usize) -> bool {
        let Spill { wanted, has_work, .. } = &self.spill;
        let can_help = self.can_spill(cx);
        if can_help && wanted.get() <= bytes {
            wanted.set(bytes + 1);
            has_work.set(true);
        }
        can_help
    }

    /// Whether a write of this size must wait for rows to be spilled. Even one that keeps its row's size may replace a stub.
    #[inline]
    pub fn awaits_spill(&self, cx: &Context, bytes: usize) -> bool {
        cx.store.has_disk_tables() && !cx.has_margin(bytes) && self.request_spill(cx, bytes)
    }

    /// A backup cannot refuse a write or make it wait.
    pub(super) fn is_overflowing(&self, cx: &Context) -> bool {
        cx.membership.state() == Some(MemberState::Up)
            && cx.store.used_bytes() > cx.store.data_memory() + OVERFLOW_BYTES
            && self.can_spill(cx)
    }

    /// The bytes that the clock hand should free now.
    fn spillable_excess(&self, cx: &Context) -> u64 {
        let (files, cached) = (&self.files, cx.store.cold_usage().cached_bytes);
        // The rows of a dropped table are still counted, but the hand cannot find them.
        let is_paused = !files.takes_rows(Stream::Spill, cx.now)
            || self.yields_to_compaction()
            || !cx.store.has_disk_tables();
        if is_paused { 0 } else { cached.saturating_sub(self.spill.capacity + files.spilling_bytes()) }
    }
}

impl Worker {
    /// Runs one slice of the clock hand, and of the compaction of memory.
    pub(super) fn spill(&mut self) {
        let (wanted, block_bytes) = (self.cold.spill.wanted.get(), block_bytes(&self.cx));
        let is_fragmented = self.cx.is_fragmented(wanted);
        self.cold.spill.compacts = (is_fragmented || self.cold.spill.compacts)
            && self.reclaim.compact_slice(&mut self.cx, is_fragmented);
        self.cold.spill.admission =
            self.cold.spill.admission.and_then(|at| self.cx.store.admit_rows(at, SLICE_ROWS / 4));
        self.cold.spill.capacity = cache_capacity(&self.cx, wanted);
        let excess = self.cold.spillable_excess(&self.cx);
        if excess > 0 {
            let (files, now) = (&mut self.cold.files, self.cx.now);
            let limits = (SLICE_ROWS, block_bytes.min(excess as usize));
            self.cold.spill.hand = self
                .cx
                .store
                .spill(self.cold.spill.hand, limits, |row, body| files.append(Stream::Spill, row, body, now));
        }
        let goes_on = self.cold.spillable_excess(&self.cx) > 0;
        let is_due = |since| wanted > 0 && !goes_on || self.cx.now.since(since) >= BLOCK_WAIT;
        let least =
            if self.cold.files.waiting_since(Stream::Spill).is_some_and(is_due) { 1 } else { block_bytes };
        self.cold.write_block(&mut self.cx, Stream::Spill, least);

        let spill = &mut self.cold.spill;
        spill.has_work.set(goes_on || spill.compacts || spill.admission.is_some());
        spill.next_slice =
            spill.capacity.max(self.cx.store.cold_usage().cached_bytes) + block_bytes as u64 / 4;
        if wanted > 0 && (self.cx.has_margin(wanted) || !self.cold.can_spill(&self.cx)) {
            self.cold.spill.wanted.set(0);
            self.cx.pacing.unthrottle();
            self.continue_copy_in();
        }
    }
}

/// The size that the row cache should have.
fn cache_capacity(cx: &Context, wanted: usize) -> u64 {
    let by_memory =
        cx.memory_share(TARGET_PERCENT).saturating_sub(cx.store.resident_bytes() + cx.demand(wanted));
    let by_ids = match cx.store.bytes_beyond_ids(COMPACTION_PERCENT) {
        0 => u64::MAX,
        beyond => cx.store.cold_usage().cached_bytes.saturating_sub(beyond),
    };
    let capacity = by_memory.min(by_ids).max(cx.memory_share(CACHE_PERCENT_MIN));
    capacity.min(cx.spill_limits.cache_bytes.unwrap_or(u64::MAX))
}
