//! Deletes the least recently used rows of cache tables when memory runs low. See `docs/reference/eviction.md`.
//!
//! Only a row's primary evicts it, by an ordinary replicated delete. Eviction starts well below the limit of writes, so they
//! rarely wait for it.

use std::{
    cell::Cell,
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
};

use twofold_proto::{
    ids::{PartitionId, TableId, TransactionId},
    operation::{OperationKind, OperationRef, evaluate::CurrentRow},
};
use twofold_storage::{
    arena::StoredRow,
    lock::LockKey,
    place::Place,
    store::{Candidate, Expired},
};

use crate::worker::{
    Worker,
    cold::Cold,
    context::{COMPACTION_PERCENT, Context, TARGET_PERCENT},
    participant::ParticipantState,
    redis::{Redis, ValuePages},
};

const BIAS_PERCENT_MAX: u64 = 3;
/// Rows that are compared with each other, and how many of them come from one partition.
const SAMPLE_ROWS: usize = 256;
const PARTITION_ROWS: usize = 16;
/// At most one part in this many of a sample is evicted, by rows and by bytes.
const SAMPLED_PER_VICTIM: usize = 8;
/// Samples per event-loop iteration, normally and when writes are waiting.
const SLICE_SAMPLES: usize = 4;
const URGENT_SLICE_SAMPLES: usize = 32;
/// Deletions that may wait for their replicas.
const IN_FLIGHT_MAX: usize = 8192;
/// Partitions that are measured per tick.
const MEASURED_PARTITIONS: u16 = 256;

/// The state of eviction. It is reset whenever the catalog has no cache table.
#[derive(Debug, Default)]
pub(in crate::worker) struct Eviction {
    /// The cache tables, each with the rows that this worker has evicted from it.
    counts: BTreeMap<TableId, u64>,
    /// Whether another slice should run before the next tick.
    has_work: Cell<bool>,
    /// The size of the largest write that is waiting for memory.
    wanted: Cell<usize>,
    /// Whether the last slice lacked memory and could free none.
    is_exhausted: bool,
    /// Whether the last slice took part in a compaction.
    compacts: bool,
    /// Counts the visits of partitions, and so selects the next partition and tag.
    visits: u64,
    /// The value of `visits` when a row was last evicted, or none had to be.
    progressed: u64,
    /// The slot, the transaction and the size of each deletion that may be undecided, and the sum of the sizes.
    in_flight: VecDeque<(u32, TransactionId, u64)>,
    in_flight_bytes: u64,
    /// The pages of evicted Redis values, until they are swept.
    orphans: Vec<ValuePages>,
    /// The memory of the cache tables' rows at the last census.
    cache_bytes: u64,
    /// Bytes that are added to the target.
    bias: i64,
    census: Census,
}

impl Eviction {
    #[inline]
    pub fn has_work(&self) -> bool {
        self.has_work.get()
    }

    #[inline]
    pub fn cache_bytes(&self) -> u64 {
        self.cache_bytes
    }

    #[inline]
    pub fn counts(&self) -> &BTreeMap<TableId, u64> {
        &self.counts
    }

    /// Follows a new catalog.
    pub fn find_caches(&mut self, cx: &mut Context, redis: &Redis) {
        let caches = cx.tables.with_upkeep().filter(|plan| plan.is_cache).map(|plan| &plan.schema);
        let counts = &mut self.counts;
        *counts = caches.map(|schema| (schema.id, counts.get(&schema.id).copied().unwrap_or(0))).collect();
        let tables: Vec<TableId> = counts.keys().copied().collect();
        if tables.is_empty() {
            *self = Eviction::default();
        }
        let pages = tables.iter().filter_map(|&table| redis.page_table(table)).collect();
        cx.store.set_caches(tables, pages);
        (self.is_exhausted, self.progressed) = (false, self.visits);
    }

    #[inline]
    pub(super) fn has_caches(&self) -> bool {
        !self.counts.is_empty()
    }

    /// Asks for memory for a write of this size. Returns false if eviction cannot provide it.
    pub fn request_eviction(&self, cx: &Context, bytes: usize) -> bool {
        let Eviction { wanted, has_work, is_exhausted, .. } = self;
        let can_help =
            self.has_caches() && !is_exhausted && cx.demand(bytes) < cx.memory_share(TARGET_PERCENT);
        if can_help {
            wanted.set(wanted.get().max(bytes).max(1));
            has_work.set(true);
        }
        can_help
    }

    /// Whether an operation of a transaction must wait for evictions. Unlike an autocommit write, it would not be retried.
    #[inline]
    pub fn awaits_eviction(&self, cx: &Context, operation: &OperationRef<'_>) -> bool {
        let bytes = operation.key.len() + operation.body.len();
        self.has_caches()
            && operation.writes()
            && operation.kind != OperationKind::Delete
            && !cx.has_margin(bytes)
            && self.request_eviction(cx, bytes)
    }

    /// Buddies store the same rows, so the one that reached the target first would evict all of its own partitions and the
    /// other none. A worker whose partitions have less than their share of the cache therefore raises its target.
    fn continue_census(&mut self, cx: &mut Context, cold: &Cold) {
        let mut census = std::mem::take(&mut self.census);
        let end = census.next.saturating_add(MEASURED_PARTITIONS).min(cx.config.partitions);
        for partition in (census.next..end).map(PartitionId).filter(|&partition| cx.is_replica(partition)) {
            let (bytes, served) =
                (cx.store.cache_bytes(partition), u64::from(cx.partitions.serves(partition)));
            census.partitions += 1;
            census.bytes += bytes;
            census.served_partitions += served;
            census.served_bytes += served * bytes;
        }
        if end < cx.config.partitions {
            self.census = Census { next: end, ..census };
            return;
        }
        self.cache_bytes = census.bytes;
        let fair = census.bytes * census.served_partitions / census.partitions.max(1);
        let most = cx.memory_share(BIAS_PERCENT_MAX) as i64;
        self.bias = ((fair as i64 - census.served_bytes as i64) / 4).clamp(-most, most);
        let free = cx
            .memory_share(TARGET_PERCENT)
            .saturating_sub(cx.store.live_bytes() - cold.spare_cache_bytes(cx));
        cx.store.set_cache_capacity(census.bytes + free);
    }

    /// Records that a housekeeping transaction will free this much memory.
    pub fn expect_freed(&mut self, slot: u32, id: TransactionId, bytes: u64) {
        if self.has_caches() {
            self.in_flight.push_back((slot, id, bytes));
            self.in_flight_bytes += bytes;
        }
    }

    /// The bytes to evict, beyond the deletions in flight.
    fn excess(&mut self, cx: &Context, participant: &ParticipantState, cold: &Cold) -> u64 {
        while let Some(&(slot, id, bytes)) = self.in_flight.front()
            && participant.locals().get(slot).is_none_or(|local| local.id != id)
        {
            self.in_flight.pop_front();
            self.in_flight_bytes -= bytes;
        }
        let target = cx.memory_share(TARGET_PERCENT).saturating_add_signed(self.bias);
        let needed = cx.store.live_bytes() - cold.spare_cache_bytes(cx) + cx.demand(self.wanted.get());
        let excess = needed.saturating_sub(target).max(cx.store.bytes_beyond_ids(COMPACTION_PERCENT));
        let orphaned: u64 = self.orphans.iter().map(|pages| pages.bytes).sum();
        excess.saturating_sub(self.in_flight_bytes + orphaned)
    }

    fn take_sample(&mut self, cx: &Context) -> Vec<Candidate> {
        let (mut sample, partitions) =
            (Vec::with_capacity(SAMPLE_ROWS + PARTITION_ROWS), cx.config.partitions);
        for _ in 0..partitions {
            self.visits += 1;
            let round = (self.visits / u64::from(partitions)) as u32;
            let partition = PartitionId((self.visits % u64::from(partitions)) as u16);
            if cx.partitions.serves(partition) {
                // Multiples of the golden ratio cover the tags evenly.
                let tag = round.wrapping_add(partition.0.into()).wrapping_mul(0x9e37_79b9);
                cx.store.sample(partition, tag, PARTITION_ROWS, &mut sample);
            }
            if sample.len() >= SAMPLE_ROWS {
                break;
            }
        }
        sample
    }
}

/// A measurement of the cache tables in progress.
#[derive(Debug, Default)]
struct Census {
    next: u16,
    partitions: u64,
    bytes: u64,
    served_partitions: u64,
    served_bytes: u64,
}

impl Worker {
    pub(super) fn tick_eviction(&mut self) {
        if self.eviction.has_caches() {
            self.eviction.continue_census(&mut self.cx, &self.cold);
            self.evict();
        }
    }

    /// Runs one slice of eviction and compaction.
    pub(in crate::worker) fn evict(&mut self) {
        self.eviction.has_work.set(false);
        // The memory of a dropped table is about to be free.
        if !self.eviction.has_caches()
            || !self.cx.has_lease()
            || !self.redo.takes_writes(&self.cx)
            || self.cx.store.is_freeing()
        {
            return;
        }
        let wanted = self.eviction.wanted.get();
        let is_fragmented = self.cx.is_fragmented(wanted);
        let compacts = (is_fragmented || self.eviction.compacts)
            && self.reclaim.compact_slice(&mut self.cx, is_fragmented);
        self.eviction.compacts = compacts;

        let mut orphans = std::mem::take(&mut self.eviction.orphans);
        orphans.retain(|&pages| self.redis.awaits_sweep(pages));
        self.eviction.orphans = orphans;
        self.cx.store.record_reads();
        let (mut is_done, mut is_stuck) = (false, false);
        for _ in 0..if wanted > 0 { URGENT_SLICE_SAMPLES } else { SLICE_SAMPLES } {
            let excess = self.eviction.excess(&self.cx, &self.participant, &self.cold);
            is_done =
                excess == 0 || self.eviction.in_flight.len() + self.eviction.orphans.len() >= IN_FLIGHT_MAX;
            if is_done || self.evict_sample(excess) {
                self.eviction.progressed = self.eviction.visits;
            }
            is_stuck =
                self.eviction.visits - self.eviction.progressed >= u64::from(self.cx.config.partitions);
            if is_done || is_stuck {
                break;
            }
        }
        self.eviction.is_exhausted =
            is_stuck && !compacts && self.eviction.in_flight.is_empty() && self.eviction.orphans.is_empty();
        self.eviction.has_work.set(compacts || !(is_done || is_stuck));
        if self.eviction.is_exhausted || is_done && self.cx.has_margin(wanted) {
            self.eviction.wanted.set(0);
        }
    }

    /// Evicts the oldest rows of a new sample, until `excess` bytes are covered. Returns whether it found any.
    fn evict_sample(&mut self, mut excess: u64) -> bool {
        let sample = self.eviction.take_sample(&self.cx);
        let age = |&candidate: &Candidate| {
            let (row, age) = self.cx.store.examine(candidate);
            let has_expired = row.expiry().0 != 0 && row.expiry() <= self.cx.time;
            is_evictable(&self.cx, &self.participant, candidate.place, row).then_some((
                has_expired,
                age,
                candidate,
            ))
        };
        let mut ranked: Vec<_> = sample.iter().filter_map(age).collect();
        ranked.sort_by_key(|&(has_expired, age, _)| Reverse((has_expired, age)));
        let pages = |candidate: Candidate| {
            self.redis.pages_of(&self.cx, candidate.place, self.cx.store.examine(candidate).0.body())
        };
        let size =
            |candidate| self.cx.store.size_of(candidate) + pages(candidate).map_or(0, |pages| pages.bytes);
        let sampled_bytes: u64 = ranked.iter().map(|&(.., candidate)| size(candidate)).sum();
        excess = excess.min(sampled_bytes / SAMPLED_PER_VICTIM as u64);
        ranked.truncate(ranked.len().div_ceil(SAMPLED_PER_VICTIM));
        // The first deletion can invalidate the candidates.
        let mut victims = Vec::new();
        for (has_expired, _, candidate) in ranked {
            let (Place { table, partition, tag }, bytes) =
                (candidate.place, self.cx.store.size_of(candidate));
            let key = self.cx.store.examine(candidate).0.key().to_vec();
            victims.push((partition, Expired { table, tag, key }, bytes, pages(candidate), has_expired));
            excess = excess.saturating_sub(size(candidate));
            if excess == 0 {
                break;
            }
        }
        let before = self.eviction.in_flight.len();
        for (partition, row, bytes, pages, has_expired) in victims {
            let Some((slot, id)) = self.purge_row(partition, &row) else { continue };
            self.eviction.expect_freed(slot, id, bytes);
            self.eviction.orphans.extend(pages);
            if has_expired {
                self.count_expired(row.table);
            } else {
                self.cx.counters.evicted += 1;
                self.eviction.counts.entry(row.table).and_modify(|count| *count += 1);
            }
        }
        self.eviction.in_flight.len() > before
    }
}

/// Whether a DELETE of the row would neither wait nor fail.
fn is_evictable(
    cx: &Context,
    participant: &ParticipantState,
    Place { table, partition, tag }: Place,
    row: StoredRow<'_>,
) -> bool {
    let Some(schema) = cx.tables.get(table).filter(|schema| !schema.is_closed()) else {
        return false;
    };
    let is_outside_ranges = || {
        let versions = [CurrentRow::stored(schema, row).row];
        participant.ranges().containing(schema, partition, &versions, |_, _| true).is_empty()
    };
    participant.locks().find(&LockKey { table, partition, tag, key: row.key() }).is_none()
        && (participant.ranges().is_empty() || is_outside_ranges())
}
