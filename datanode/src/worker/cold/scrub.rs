//! Slowly reads all rows on disk, so that damage is repaired while a buddy still has them. A backup reads them for no other reason.

use twofold_proto::time::Time;
use twofold_storage::store::Hand;

use super::{Waiter, spill::SLICE_ROWS};
use crate::worker::Worker;

#[derive(Debug, Default)]
pub(super) struct Scrub {
    hand: Hand,
    /// When the last batch began; `None` before there are rows on disk.
    since: Option<Time>,
    pub is_fetching: bool,
}

impl Worker {
    /// Fetches the next rows, at the pace of one pass in [`SpillLimits::scrub_period`](super::SpillLimits::scrub_period).
    pub(super) fn scrub(&mut self) {
        let (scrub, limits) = (&mut self.cold.scrub, &self.cold.limits);
        let live: u64 = self.store.cold_usage().files.values().sum();
        if live == 0 || scrub.is_fetching || !self.redo.loaded {
            return;
        }
        let elapsed = self.now.since(*scrub.since.get_or_insert(self.now));
        let due = u128::from(live) * elapsed.as_millis() / limits.scrub_period.as_millis().max(1);
        if due >= live.min(limits.step_bytes as u64).into() {
            let (mut rows, bytes) = (Vec::new(), due.min(limits.fetched_bytes_max as u128) as usize);
            scrub.hand = self.store.rows_on_disk(scrub.hand, (SLICE_ROWS, bytes), &mut rows);
            if !rows.is_empty() {
                (scrub.since, scrub.is_fetching) = (Some(self.now), true);
                self.fetch(Waiter::Scrub, Some(rows), false);
            }
        }
    }
}
