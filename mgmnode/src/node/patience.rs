//! Lengthens the failure timeout and the leases while the cluster is overloaded. See `docs/internals/membership.md`.

use std::{borrow::Cow, collections::VecDeque};

use twofold_proto::{
    config::ClusterConfig,
    time::{Duration, Time},
};

use super::ManagementNode;
use crate::{config::LEASE_MS_MAX, events::Event};

/// The failure timeout grows to at most this multiple of `failure_ms`.
const FACTOR_MAX: u32 = 8;
/// The timeout is at least this multiple of the delay that keeps occurring.
const MARGIN: u32 = 8;
/// How many delays make an overload. One pause, or one change of route, is none.
const DELAYS_MIN: usize = 5;
/// Delays that end this close together have one cause.
const SAME_CAUSE: Duration = Duration::from_millis(500);
/// How long a delay counts.
const MEMORY: Duration = Duration::from_secs(60);

/// The recent delays of reports from members that then turned out to be alive.
#[derive(Debug, Default)]
pub(super) struct Patience {
    /// When each ended, and its length. Oldest first.
    delays: VecDeque<(Time, Duration)>,
    /// The timeout is `failure_ms` doubled this many times.
    doublings: u32,
    pub is_fixed: bool,
}

impl Patience {
    /// Notes that a member's report has arrived this much later than it was due.
    pub fn observe(&mut self, now: Time, delay: Duration, failure: Duration) {
        if self.is_fixed || delay < failure / 4 {
            return;
        }
        match self.delays.back_mut() {
            Some((ended, longest)) if now.since(*ended) < SAME_CAUSE => *longest = delay.max(*longest),
            _ => self.delays.push_back((now, delay)),
        }
    }

    /// Recomputes the factor, and returns whether it has changed.
    fn update(&mut self, now: Time, failure: Duration) -> bool {
        self.delays.retain(|(ended, _)| now.since(*ended) < MEMORY);
        let is_exceeded = |doublings: &u32| {
            let longer = self.delays.iter().filter(|(_, delay)| *delay * MARGIN > failure * (1 << doublings));
            longer.count() >= DELAYS_MIN
        };
        let doublings = (0..FACTOR_MAX.ilog2()).take_while(is_exceeded).count() as u32;
        std::mem::replace(&mut self.doublings, doublings) != doublings
    }

    fn factor(&self) -> u32 {
        1 << self.doublings
    }
}

impl ManagementNode {
    /// The same node with a failure timeout that never grows, for simulations that rely on timely evictions.
    #[must_use]
    pub fn with_fixed_failure_timeout(mut self) -> ManagementNode {
        self.patience.is_fixed = true;
        self
    }

    /// How long a member may be silent now.
    pub(super) fn failure_timeout(&self) -> Duration {
        self.config().failure() * self.patience.factor()
    }

    /// `config` with that timeout in place of `failure_ms`. Leases grow alike, because a lapsed lease aborts transactions.
    pub(super) fn with_failure_timeout<'c>(&self, config: &'c ClusterConfig) -> Cow<'c, ClusterConfig> {
        let mut config = Cow::Borrowed(config);
        if self.patience.factor() > 1 {
            let config = config.to_mut();
            config.failure_ms *= self.patience.factor();
            config.lease_ms = LEASE_MS_MAX.min(config.lease_ms * self.patience.factor());
        }
        config
    }

    pub(super) fn adapt_failure_timeout(&mut self, now: Time) {
        if !self.patience.update(now, self.config().failure()) {
            return;
        }
        let millis = self.failure_timeout().as_millis();
        self.tell(match self.patience.factor() {
            1 => Event::news(format!("heartbeats are on time again; the failure timeout is {millis} ms")),
            _ => Event::warning(format!(
                "heartbeats are often late, probably because of overload; the failure timeout is {millis} ms"
            )),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAILURE: Duration = Duration::from_millis(500);

    /// The factor at each of these seconds, if a delay of that many milliseconds ends then.
    fn factors(delays: &[(u64, u64)]) -> Vec<u32> {
        let mut patience = Patience::default();
        let after = |&(second, millis): &(u64, u64)| {
            let now = Time::from_millis(1000 * second);
            patience.observe(now, Duration::from_millis(millis), FAILURE);
            patience.update(now, FAILURE);
            patience.factor()
        };
        delays.iter().map(after).collect()
    }

    #[test]
    fn only_repeated_delays_lengthen_the_timeout() {
        assert_eq!(factors(&[(1, 3000); 20]), [1; 20], "one pause delays the reports of all members");
        assert_eq!(factors(&[1, 2, 3, 4, 5, 6].map(|second| (second, 100))), [1; 6]);
        assert_eq!(factors(&[1, 2, 3, 4, 5].map(|second| (second, 200))), [1, 1, 1, 1, 4]);
    }

    #[test]
    fn the_timeout_is_bounded_and_returns_after_a_quiet_minute() {
        let delays = [(1, 9000), (2, 9000), (3, 9000), (4, 9000), (5, 9000), (60, 0), (61, 0)];
        assert_eq!(factors(&delays)[4..], [8, 8, 1]);
    }
}
