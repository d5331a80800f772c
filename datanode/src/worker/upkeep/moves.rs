//! A worker's part in moving partitions between node groups. See `docs/internals/partition-moves.md`.
//!
//! The view makes the destination a replica, so `copy` and `takeover` do most of the work. This module starts and paces the
//! copies, and decides which group's redo a commit belongs to.

use std::collections::VecDeque;

use twofold_proto::{
    ids::{Epoch, PartitionId, ViewNumber},
    message::{Awaiting, WriteSetHeader},
    partition_set::PartitionSet,
    time::{Duration, Time},
    topology::{Phase, Rate},
    view::View,
};

use super::reclaim::Reclaim;
use crate::worker::{Worker, context::Context};

/// Partitions that a worker requests at once.
const PULLED_AT_ONCE: usize = 64;
/// A worker that handles more requests per second is busy.
const BUSY_REQUESTS: u64 = 1000;
/// It stays so for this long, which bridges the pauses of a handover.
const BUSY_FOR: Duration = Duration::from_millis(500);
/// The bytes per second that a busy worker sends under [`Rate::Auto`].
const BUSY_RATE: u64 = 2 << 20;
/// Unused allowance accumulates for this long.
const BURST: Duration = Duration::from_millis(100);

/// This worker's share of the current batch of moves, and the pace of its copies.
#[derive(Debug, Default)]
pub(in crate::worker) struct Moves {
    /// `None` unless the batch involves this worker's group.
    transit: Option<Box<Transit>>,
    /// Arriving partitions that have not been requested yet.
    unrequested: VecDeque<PartitionId>,
    /// The view that last switched partitions. Snapshots of earlier views read them at the source.
    switched: ViewNumber,
    /// The bytes that may still be sent. Negative after a message that exceeded it.
    allowance: i64,
    /// The time of the last tick, and the requests handled by then.
    sampled: (Time, u64),
    busy_until: Time,
}

#[derive(Debug)]
struct Transit {
    leaving: PartitionSet,
    arriving: PartitionSet,
    phase: Phase,
    first_switched_number: u64,
    /// The partitions of the batch of which this worker is primary, and all of them.
    share: (u64, u64),
}

impl Moves {
    /// Whether a partition is being copied to or from another group.
    pub fn is_copying(&self, partition: PartitionId) -> bool {
        let is_listed =
            |transit: &Transit| transit.leaving.contains(partition) || transit.arriving.contains(partition);
        self.transit.as_ref().is_some_and(|transit| transit.phase == Phase::Copying && is_listed(transit))
    }

    pub fn is_busy(&self, now: Time) -> bool {
        now < self.busy_until
    }

    /// Whether this worker's group is a source of the batch.
    pub fn is_source(&self) -> bool {
        self.transit.as_ref().is_some_and(|transit| !transit.leaving.is_empty())
    }

    /// The view that last switched partitions.
    pub fn switched(&self) -> ViewNumber {
        self.switched
    }

    /// Whether no more rows may be sent until the next tick.
    pub fn is_throttled(&self) -> bool {
        self.allowance <= 0
    }

    pub fn note_sent(&mut self, bytes: usize) {
        self.allowance -= bytes as i64;
    }

    /// Adopts the batch of a new view, after its partition map.
    pub fn adopt_batch(&mut self, cx: &Context, reclaim: &mut Reclaim, before: &View) {
        let view = cx.membership.view().clone();
        if view.switches() != before.switches() {
            self.switched = view.number;
        }
        if view.batch() == before.batch() && view.members == before.members {
            return;
        }
        self.transit = None;
        if view.batch() != before.batch() {
            self.unrequested.clear();
        }
        let (Some(topology), Some(batch), Some(group)) =
            (&view.topology, view.batch(), cx.membership.group())
        else {
            return;
        };
        if batch.partners(group).next().is_none() {
            return;
        }
        let arriving: PartitionSet =
            batch.targets().filter(|(_, slot)| slot.group == group).map(|(partition, _)| partition).collect();
        if batch.phase == Phase::Copying && view.batch() != before.batch() {
            self.unrequested = arriving.iter().filter(|&partition| cx.is_replica(partition)).collect();
            // The leader's memory check assumes that free cells of any size can be used.
            if !arriving.is_empty() {
                reclaim.request_compaction();
            }
        }
        let own =
            batch.targets().filter(|(partition, _)| cx.membership.map().primary(*partition) == Some(cx.own));
        self.transit = Some(Box::new(Transit {
            leaving: batch.leaving(group),
            arriving,
            phase: batch.phase,
            first_switched_number: topology.first_switched_number(),
            share: (own.count() as u64, batch.targets().count() as u64),
        }));
    }

    /// Whether the background work of a change should give way to requests.
    pub fn yields_to_requests(&self, cx: &Context) -> bool {
        self.is_busy(cx.now) && rate(cx) != Rate::Unlimited
    }

    /// Renews the allowance for copying, once per tick.
    pub(super) fn pace_moves(&mut self, cx: &Context) {
        let counters = &cx.counters;
        let requests = counters.reads + counters.writes + counters.statements + counters.scans;
        let (then, earlier) = std::mem::replace(&mut self.sampled, (cx.now, requests));
        let elapsed = cx.now.since(then).min(BURST);
        let amount =
            |rate: u64, time: Duration| (u128::from(rate) * time.as_micros()).div_ceil(1_000_000) as i64;
        if (requests - earlier) as i64 > amount(BUSY_REQUESTS, elapsed.max(cx.config.epoch())) {
            self.busy_until = cx.now + BUSY_FOR;
        }
        let Some(&Transit { share: (own, all), .. }) = self.transit.as_deref() else {
            self.allowance = self.allowance.min(0);
            return;
        };
        let rate = match rate(cx) {
            Rate::BytesPerSecond(rate) => {
                rate.saturating_mul(own * u64::from(cx.config.replicas)) / all.max(1)
            }
            Rate::Auto if self.yields_to_requests(cx) => BUSY_RATE,
            Rate::Auto | Rate::Unlimited => u64::MAX,
        };
        self.allowance = (self.allowance + amount(rate, elapsed)).min(amount(rate, BURST));
    }

    /// Whether a commit is logged only for recovery here, because change streams read it from the group that prepared it.
    #[inline]
    #[cfg_attr(not(feature = "mutations"), expect(unused_variables, reason = "only a mutation uses `cx`"))]
    pub fn is_mirrored(&self, cx: &Context, header: &WriteSetHeader) -> bool {
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::StreamMirroredCommits) {
            return false;
        }
        self.transit.as_ref().is_some_and(|transit| match header.number < transit.first_switched_number {
            true => transit.arriving.contains(header.partition),
            false => transit.leaving.contains(header.partition),
        })
    }

    /// At the destination, makes later write sets follow those of the source in both number and epoch. One key's changes
    /// in one epoch are then in one group's redo.
    #[cold]
    pub fn succeed_source(&self, cx: &mut Context, partition: PartitionId) {
        let is_switched =
            |transit: &&Transit| transit.phase == Phase::Switched && transit.arriving.contains(partition);
        let Some(&Transit { first_switched_number, .. }) = self.transit.as_deref().filter(is_switched) else {
            return;
        };
        cx.epoch = cx.epoch.max(cx.epochs.newest_write().next());
        // Row versions keep only the low 32 bits, which must go on counting.
        let number = cx.partitions[partition].number as u32;
        cx.partitions.raise_number(partition, first_switched_number | u64::from(number));
    }
}

impl Worker {
    /// Requests more of the arriving partitions.
    pub(in crate::worker) fn pull_arriving(&mut self) {
        while self.copies.pulled() < PULLED_AT_ONCE
            && self.redo.disk_keeps_up(&self.cx, &self.cold)
            && !self.cold.is_disk_full(&self.cx)
            && let Some(partition) =
                self.moves.unrequested.pop_front_if(|partition| !self.reclaim.holds(*partition))
        {
            self.redo.log_reset(&mut self.cx, partition);
            self.copies.request_copy(&mut self.cx, partition, Epoch::default(), false);
        }
    }

    /// What the copying phase is waiting for at this worker.
    pub(super) fn copy_progress(&self) -> Awaiting {
        match self.moves.unrequested.front() {
            Some(&partition) if self.reclaim.is_retained(&self.cx, &self.snapshots, partition) => {
                Awaiting::Snapshots
            }
            None if self.copies.pulled() == 0 => Awaiting::Nothing,
            _ => Awaiting::Rows,
        }
    }
}

fn rate(cx: &Context) -> Rate {
    cx.membership
        .view()
        .topology
        .as_ref()
        .and_then(|topology| topology.change.as_ref())
        .map_or(Rate::Auto, |change| change.rate)
}
