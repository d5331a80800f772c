//! AUTO_INCREMENT arithmetic: the ids that an API node caches, and those that a statement reserves.
//!
//! Each table has one counter in the cluster, the lowest id that no API node has reserved. Normally every statement advances
//! it, so ids ascend across API nodes. Only a node that inserts continuously reserves ids ahead, and it consults the counter
//! again after at most `LEASE`.

use std::{ops::Range, time::Duration};

use twofold_expr::error::{SqlError, codes};
use twofold_proto::{catalog::replication::SITES_MAX, ids::Epoch};

/// How long an API node relies on what it last saw of a counter. A statement that resets a counter waits this long.
pub const LEASE: Duration = Duration::from_millis(50);
/// The number of reservations in a row, without a pause of [`LEASE`], after which a node reserves ahead.
const BUSY_STREAK: u64 = 100;
/// The most ids that a node reserves ahead.
const PREFETCH_MAX: u64 = 512;
/// A node reserves ahead at most one in this many values of the column's type.
const PREFETCH_SHARE: u64 = 1 << 14;
/// The largest block that `INSERT … SELECT` reserves, as in MySQL.
const BLOCK_MAX: u64 = 65_535;

/// One API node's knowledge of one counter. Times are measured from any fixed point of a monotonic clock.
#[derive(Clone, Debug, Default)]
pub struct IdCache {
    /// Reserved by this node and not yet given to a statement.
    ids: Range<u64>,
    ids_expire: Duration,
    /// A lower bound of the counter.
    floor: u64,
    floor_expires: Duration,
    /// Ids given out since the counter was last advanced.
    used: u64,
    streak: u64,
    streak_expires: Duration,
    /// An epoch that includes the writes of the counter on which `ids` and `floor` rest.
    epoch: Epoch,
}

impl IdCache {
    /// Whether a client that has seen `epoch` may rely on the cache: its commits then have at least the epoch of the counter's writes.
    /// The cache is emptied first if a system restart may have undone those.
    pub fn admits(&mut self, epoch: Epoch) -> bool {
        if epoch.restart() > self.epoch.restart() {
            *self = IdCache { epoch: Epoch::new(epoch.restart(), 0), ..IdCache::default() };
        }
        epoch >= self.epoch
    }

    /// Prepares for the result of a request to the counter, whose client had seen the epoch `asked` before it and `answered` after it.
    /// Returns false if a system restart may have undone that result.
    pub fn accepts(&mut self, asked: Epoch, answered: Epoch) -> bool {
        self.admits(answered);
        self.epoch = self.epoch.max(answered);
        asked.restart() == self.epoch.restart()
    }

    /// A lower bound of the counter; 0 if none is known.
    pub fn floor(&self, now: Duration) -> u64 {
        if now < self.floor_expires { self.floor } else { 0 }
    }

    /// Takes `count` consecutive ids and returns the first; `None` if the counter must be consulted.
    pub fn take(&mut self, count: u64, now: Duration) -> Option<u64> {
        if now >= self.ids_expire || self.available() < count {
            return None;
        }
        self.streak = if now < self.streak_expires { self.streak + 1 } else { 1 };
        self.streak_expires = now + LEASE;
        self.used += count;
        self.ids.start += count;
        Some(self.ids.start - count)
    }

    /// The number of cached ids, expired or not.
    pub fn available(&self) -> u64 {
        self.ids.end - self.ids.start
    }

    /// How many ids to reserve ahead, for a column whose largest value is `max`. It follows recent use, because ids that
    /// expire are lost once another node has advanced the counter.
    pub fn prefetch(&self, max: u64, now: Duration) -> u64 {
        if self.streak < BUSY_STREAK || now >= self.streak_expires {
            return 0;
        }
        let share = max.saturating_sub(self.ids.end) / PREFETCH_SHARE;
        (self.used + self.used / 4 + 1).min(PREFETCH_MAX).min(share)
    }

    /// Adds the ids reserved by a request sent at `asked`. Cached ids are kept only if the new ones continue them.
    pub fn refill(&mut self, reserved: Range<u64>, asked: Duration) {
        let start = if reserved.start == self.ids.end { self.ids.start } else { reserved.start };
        (self.ids, self.ids_expire, self.used) = (start..reserved.end, asked + LEASE, 0);
        self.saw_counter(reserved.end, asked);
    }

    /// Records the counter's value, as returned to a request sent at `asked`.
    pub fn saw_counter(&mut self, counter: u64, asked: Duration) {
        (self.floor, self.floor_expires) = (counter, asked + LEASE);
    }

    /// Discards cached ids below `next`. Returns whether the counter is known to have reached `next`.
    pub fn skip_to(&mut self, next: u64, now: Duration) -> bool {
        self.ids.start = next.clamp(self.ids.start, self.ids.end);
        next <= self.floor(now)
    }

    /// The next id to report to users, given the counter's value.
    pub fn next_id(&self, counter: u64) -> u64 {
        if counter == self.ids.end { self.ids.start } else { counter }
    }
}

/// The ids of one INSERT. Like InnoDB, it first reserves one for every row of a VALUES list, whether or not all need one.
#[derive(Clone, Debug, Default)]
pub struct StatementIds {
    ids: Range<u64>,
    /// The statement's row count; `None` for `INSERT … SELECT`, which reserves blocks of doubling size.
    rows: Option<u64>,
    rows_done: u64,
    reservations: u32,
    /// Rows that the last reservation was made for and that are still to come.
    expected: u64,
    /// The distance between the ids that it may use, and one of them; `None` for all ids.
    series: Option<(u64, u64)>,
}

impl StatementIds {
    /// For a statement with this many rows, or for `INSERT … SELECT`.
    pub fn new(rows: Option<u64>) -> StatementIds {
        StatementIds { rows, ..StatementIds::default() }
    }

    /// At an active-active site, only the ids that equal its number modulo [`SITES_MAX`] are used.
    #[must_use]
    pub fn at_site(self, site: Option<u8>) -> StatementIds {
        StatementIds { series: site.map(|site| (SITES_MAX.into(), site.into())).or(self.series), ..self }
    }

    /// Applies `auto_increment_increment` and `auto_increment_offset`.
    pub(crate) fn in_series(self, series: Option<(u64, u64)>) -> StatementIds {
        StatementIds { series, ..self }
    }

    /// The id for the next row; `None` if ids must be reserved first.
    pub fn peek(&self) -> Option<u64> {
        let skipped = self.series.map_or(0, |(step, offset)| (offset + step - self.ids.start % step) % step);
        self.ids.start.checked_add(skipped).filter(|id| *id < self.ids.end)
    }

    /// The id after those that it has reserved.
    pub(crate) fn end(&self) -> u64 {
        self.ids.end
    }

    /// How many consecutive ids to reserve, including those that belong to other sites.
    pub fn wanted(&self) -> u64 {
        self.rows_wanted() * self.series.map_or(1, |(step, _)| step)
    }

    fn rows_wanted(&self) -> u64 {
        match (self.expected, self.rows) {
            (_, Some(rows)) if self.reservations == 0 => rows,
            (_, Some(rows)) => rows - self.rows_done,
            (0, None) => 2u64.saturating_pow(self.reservations).min(BLOCK_MAX),
            (expected, None) => expected,
        }
    }

    /// Records that [`StatementIds::wanted`] ids were reserved, starting at `first`.
    pub fn reserved(&mut self, first: u64) {
        self.ids = first..first.saturating_add(self.wanted());
        self.expected = self.rows_wanted();
        self.reservations += 1;
    }

    /// Moves to the next row. `inserted` is the id of the row if it was inserted; otherwise its id is used again.
    pub fn advance(&mut self, inserted: Option<u64>) {
        self.rows_done += 1;
        self.expected = self.expected.saturating_sub(1);
        if let Some(id) = inserted {
            self.ids.start = self.ids.start.max(id.saturating_add(1));
        }
    }
}

/// The largest value of an integer type.
pub fn type_max(sql_type: twofold_expr::types::SqlType) -> u64 {
    sql_type.integer_range().map_or(0, |(_, max)| max as u64)
}

/// The error for a counter that has passed the largest value of its column.
pub fn exhausted() -> SqlError {
    let text = "Failed to read auto-increment value from storage engine: the column has no values left";
    SqlError::new(codes::AUTO_INCREMENT_EXHAUSTED, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes one id as an API node does. Returns it, and whether the counter was consulted.
    fn take(cache: &mut IdCache, counter: &mut u64, max: u64, now: Duration) -> (u64, bool) {
        if let Some(id) = cache.take(1, now) {
            return (id, false);
        }
        let first = *counter;
        *counter += 1 + cache.prefetch(max, now);
        cache.refill(first..*counter, now);
        (cache.take(1, now).unwrap(), true)
    }

    #[test]
    fn a_site_gets_its_own_ids_from_any_block() {
        for (site, first, expected) in [(1, 1, [1, 9, 17]), (8, 1, [8, 16, 24]), (2, 11, [18, 26, 34])] {
            let mut ids = StatementIds::new(Some(3)).at_site(Some(site));
            ids.reserved(first);
            for id in expected {
                assert_eq!(ids.peek(), Some(id));
                ids.advance(Some(id));
            }
            assert_eq!(ids.peek(), None);
        }
    }

    #[test]
    fn a_busy_node_rarely_consults_the_counter_and_leaves_no_gaps() {
        let (mut cache, mut counter, mut requests) = (IdCache::default(), 1, 0);
        for expected in 1..=100_000 {
            let (id, asked) = take(&mut cache, &mut counter, u64::MAX, Duration::from_micros(20 * expected));
            assert_eq!((id, cache.next_id(counter)), (expected, expected + 1));
            requests += u32::from(asked);
        }
        assert!(requests < 400, "{requests}");
        assert_eq!(take(&mut cache, &mut counter, u64::MAX, Duration::from_secs(9)), (100_001, true));
    }

    #[test]
    fn a_reset_is_seen_once_the_lease_ends() {
        let mut cache = IdCache::default();
        cache.refill(100..200, Duration::ZERO);
        assert!(cache.skip_to(150, LEASE / 2));
        assert_eq!(cache.take(2, LEASE / 2), Some(150));
        assert!(!cache.skip_to(5, LEASE));
        assert_eq!(take(&mut cache, &mut 1, u64::MAX, LEASE), (1, true));
    }

    #[test]
    fn a_client_relies_on_the_cache_only_from_the_epoch_of_its_reservation() {
        let mut cache = IdCache::default();
        assert!(cache.accepts(Epoch::new(1, 4), Epoch::new(1, 5)));
        cache.refill(100..200, Duration::ZERO);
        assert_eq!([4, 5, 6].map(|counter| cache.admits(Epoch::new(1, counter))), [false, true, true]);
        assert_eq!((cache.available(), cache.floor(Duration::ZERO)), (100, 200));
    }

    #[test]
    fn a_system_restart_empties_the_cache_and_voids_requests_in_flight() {
        let (mut cache, before, after) = (IdCache::default(), Epoch::new(1, 5), Epoch::new(2, 0));
        assert!(cache.accepts(before, before));
        cache.refill(100..200, Duration::ZERO);
        assert!(cache.admits(after));
        assert_eq!((cache.available(), cache.floor(Duration::ZERO)), (0, 0));
        assert!(!cache.admits(before) && !cache.accepts(before, before) && !cache.accepts(before, after));
        assert!(cache.accepts(after, after));
    }

    #[test]
    fn ids_of_small_types_are_not_reserved_ahead() {
        let (mut caches, mut counter) = ([IdCache::default(), IdCache::default()], 1);
        for expected in 1..=255 {
            let cache = &mut caches[expected as usize % 2];
            assert_eq!(take(cache, &mut counter, 255, Duration::ZERO).0, expected);
        }
    }
}
