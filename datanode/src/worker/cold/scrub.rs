//! Slowly reads all rows on disk, so that damage is repaired while a buddy still has them. A backup reads them for no other reason.

use twofold_proto::{
    ids::PartitionId,
    time::{ClusterTime, Duration, Time},
};
use twofold_storage::store::Hand;

use super::{Cold, fetch::Waiter, spill::SLICE_ROWS};
use crate::worker::{context::Context, replica::Redo};

#[derive(Debug, Default)]
pub(super) struct Scrub {
    hand: Hand,
    /// When the last batch began; `None` before there are rows on disk.
    since: Option<Time>,
    pub is_fetching: bool,
}

/// Derives the starting point from the clock, so that a node that restarts often still reaches all partitions.
fn first_partition(time: ClusterTime, period: Duration, partitions: u16) -> PartitionId {
    let period = period.as_millis().max(1);
    PartitionId((u128::from(time.0) % period * u128::from(partitions) / period) as u16)
}

impl Cold {
    /// Fetches the next rows, at the pace of one pass in [`SpillLimits::scrub_period`](super::SpillLimits::scrub_period).
    pub(super) fn scrub(&mut self, cx: &mut Context, redo: &Redo) {
        let (scrub, limits) = (&mut self.scrub, &cx.spill_limits);
        let live = cx.store.cold_usage().live_bytes();
        if live == 0 || scrub.is_fetching || !redo.is_loaded() || cx.time == ClusterTime::default() {
            return;
        }
        if scrub.since.is_none() {
            scrub.hand = Hand::at(first_partition(cx.time, limits.scrub_period, cx.config.partitions));
        }
        let elapsed = cx.now.since(*scrub.since.get_or_insert(cx.now));
        let due = u128::from(live) * elapsed.as_millis() / limits.scrub_period.as_millis().max(1);
        if due >= live.min(limits.step_bytes as u64).into() {
            let (mut rows, bytes) = (Vec::new(), due.min(limits.fetched_bytes_max as u128) as usize);
            scrub.hand = cx.store.rows_on_disk(scrub.hand, (SLICE_ROWS, bytes), &mut rows);
            if !rows.is_empty() {
                (scrub.since, scrub.is_fetching) = (Some(cx.now), true);
                self.fetch(cx, Waiter::Scrub, Some(rows), false);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn daily_restarts_continue_the_weekly_pass() {
        const DAY_MS: u64 = 86_400_000;
        let first = |day| first_partition(ClusterTime(day * DAY_MS), Duration::from_millis(7 * DAY_MS), 70).0;
        assert_eq!([700, 701, 706, 707].map(first), [0, 10, 60, 0]);
    }
}
