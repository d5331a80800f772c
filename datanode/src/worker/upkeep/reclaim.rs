//! Frees the rows of partitions that this worker no longer replicates, once no snapshot needs them, and compacts memory.

use std::collections::BTreeMap;

use twofold_proto::{
    ids::{PartitionId, ViewNumber},
    time::{Duration, Time},
    topology::Goal,
};
use twofold_storage::store::Compaction;

use super::moves::Moves;
use crate::worker::{Worker, context::Context, read::Snapshots};

/// Rows that one slice frees or relocates.
const SLICE_ROWS: usize = 512;
/// How often the worker looks for memory that deletes have left behind.
const SURVEY_EVERY: Duration = Duration::from_millis(250);
/// Less than this is not worth a pass over all rows.
const RECLAIMED_MIN: u64 = 1 << 20;
/// Free pages up to this size stay resident.
const IDLE_MIN: u64 = 4 << 20;
/// Above this share of `data_memory`, a compaction starts early and does not give way to requests.
const SHORT_PERCENT: u64 = 80;

/// Whether to compact `free` of `used` bytes. While deletes go on, most relocated rows would be deleted next.
fn is_worth_compacting(free: u64, used: u64, is_growing: bool, is_short: bool) -> bool {
    let share = match (is_short, is_growing) {
        (true, false) => 32,
        (true, true) | (false, false) => 8,
        (false, true) => 2,
    };
    free >= RECLAIMED_MIN && free > used / share
}

pub(super) fn is_short(cx: &Context) -> bool {
    cx.store.used_bytes() > cx.memory_share(SHORT_PERCENT)
}

/// The partitions that have left and still have rows here, and the compaction of memory.
#[derive(Debug, Default)]
pub(in crate::worker) struct Reclaim {
    /// The partitions to free. Snapshots that were pinned before the given view read them here.
    departed: BTreeMap<PartitionId, ViewNumber>,
    wants_compaction: bool,
    compaction: Option<Compaction>,
    /// Whether the last slice left work that could be done at once.
    has_work: bool,
    /// The time of the last survey, and the reclaimable bytes then.
    surveyed: (Time, u64),
    /// Whether free pages are being returned to the system.
    is_releasing: bool,
}

impl Reclaim {
    /// Whether the next ticks will free memory.
    pub(super) fn is_active(&self) -> bool {
        !self.is_idle() || self.wants_compaction || self.is_releasing
    }

    /// Whether the store may still have rows of a partition from before it departed.
    pub fn holds(&self, partition: PartitionId) -> bool {
        self.departed.contains_key(&partition)
    }

    pub fn is_idle(&self) -> bool {
        self.departed.is_empty() && self.compaction.is_none()
    }

    /// Notes that a partition has left. Snapshots that were pinned before the view `switched` still read it here.
    pub fn depart(&mut self, partition: PartitionId, switched: ViewNumber) {
        self.departed.entry(partition).or_insert(switched);
        self.has_work = true;
    }

    pub fn request_compaction(&mut self) {
        self.wants_compaction = true;
    }

    /// Whether there is memory that can be freed without waiting for a snapshot.
    pub fn is_freeing(&self) -> bool {
        self.has_work || self.wants_compaction
    }

    /// Whether a departed partition is kept for a snapshot.
    pub(super) fn is_retained(&self, cx: &Context, snapshots: &Snapshots, partition: PartitionId) -> bool {
        self.departed.get(&partition).is_some_and(|&switched| snapshots.oldest_pin(cx) < switched)
    }

    pub(super) fn retains_partitions(&self, cx: &Context, snapshots: &Snapshots) -> bool {
        self.departed.values().max().is_some_and(|&switched| snapshots.oldest_pin(cx) < switched)
    }

    /// Whether slices run between ticks as well. Sending rows comes first, unless memory is short.
    #[inline]
    pub fn reclaims_eagerly(&self, cx: &Context, moves: &Moves) -> bool {
        self.has_work
            && (!moves.yields_to_requests(cx) || self.compaction.is_some() && is_short(cx))
            && (!moves.is_source() || cx.store.used_bytes() > cx.store.data_memory() / 2)
    }

    /// Requests a compaction if deletes have left enough free cells, and returns free pages to the system. Runs once per tick.
    pub(super) fn survey(&mut self, cx: &mut Context) {
        self.is_releasing = self.is_releasing && cx.store.release_idle_pages();
        if cx.now.since(self.surveyed.0) < SURVEY_EVERY || self.compaction.is_some() || cx.store.is_freeing()
        {
            return;
        }
        let (free, used) = (cx.store.reclaimable_bytes(), cx.store.used_bytes());
        let (_, before) = std::mem::replace(&mut self.surveyed, (cx.now, free));
        self.wants_compaction |= is_worth_compacting(free, used, free > before, is_short(cx));
        self.is_releasing |= !self.wants_compaction && cx.store.idle_bytes() > IDLE_MIN.max(used / 16);
    }

    /// Runs one slice of a compaction, which it begins if `may_begin`. Returns whether there was one.
    pub fn compact_slice(&mut self, cx: &mut Context, may_begin: bool) -> bool {
        let position = self.compaction.or_else(|| may_begin.then(|| cx.store.begin_compaction()));
        self.compaction = position.and_then(|at| cx.store.compact(at, SLICE_ROWS));
        position.is_some()
    }
}

impl Worker {
    /// Runs one slice of freeing or compaction.
    pub(in crate::worker) fn reclaim_memory(&mut self) {
        if self.reclaim.is_idle() && !self.reclaim.wants_compaction {
            self.reclaim.has_work = false;
            return;
        }
        let view = self.cx.membership.view().clone();
        let change = view.topology.as_ref().and_then(|topology| topology.change.as_ref());
        if change.is_some_and(|change| matches!(change.goal, Goal::Remove { force: true, .. })) {
            let returning =
                self.reclaim.departed.iter().filter(|(partition, _)| self.cx.is_replica(**partition));
            let switched = returning.map(|(_, switched)| *switched).max().unwrap_or_default();
            self.snapshots.drop_pins_before(&mut self.cx, switched);
        }
        let (oldest, mut budget) = (self.snapshots.oldest_pin(&self.cx), SLICE_ROWS);
        let Reclaim { departed, wants_compaction, compaction, has_work, .. } = &mut self.reclaim;
        let unused = departed.iter().filter(|&(&partition, &switched)| {
            oldest >= switched && !self.write_sets.unapplied().has(partition)
        });
        let freed: Vec<PartitionId> = unused
            .map(|(&partition, _)| partition)
            .take_while(|&partition| self.cx.store.discard(partition, &mut budget))
            .collect();
        for partition in freed {
            departed.remove(&partition);
        }
        *wants_compaction |= budget < SLICE_ROWS;
        if budget > 0 && compaction.is_none() && *wants_compaction {
            // Rows that are about to leave are not worth relocating, unless the node needs the memory.
            let is_moving = change.is_some_and(|change| !change.is_paused && !change.pending.is_empty())
                || view.batch().is_some();
            let (free, used) = (self.cx.store.reclaimable_bytes(), self.cx.store.used_bytes());
            if !is_moving || (used > self.cx.store.data_memory() / 2 && free > used / 16) {
                *wants_compaction = false;
                *compaction = (free > used / 100).then(|| self.cx.store.begin_compaction());
            }
        }
        *compaction = compaction.and_then(|at| self.cx.store.compact(at, budget));
        *has_work = budget == 0 || compaction.is_some();
        self.pull_arriving();
    }
}
