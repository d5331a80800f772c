//! Time as machines see it: a parameter, never a clock.

use std::{fmt, ops};

use serde::{Deserialize, Serialize};

use crate::limits::CLOCK_DRIFT_PER_MILLE;

pub use std::time::Duration;

/// Nanoseconds of one process's CLOCK_BOOTTIME. Comparable within a process only.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Time(pub u64);

impl Time {
    /// The time this many milliseconds after the clock's zero.
    pub const fn from_millis(millis: u64) -> Time {
        Time(millis * 1_000_000)
    }

    /// How long after `earlier` this is; zero if it is before.
    pub const fn since(self, earlier: Time) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl ops::Add<Duration> for Time {
    type Output = Time;
    fn add(self, duration: Duration) -> Time {
        Time(self.0.saturating_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl fmt::Debug for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}ms", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}

/// Milliseconds since 1970 as the president stamps them on epochs: monotone, at nearly the rate of real time. Rows expire by it.
#[derive(
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Default,
    Debug,
    Serialize,
    Deserialize,
    minicbor::Encode,
    minicbor::Decode,
)]
#[cbor(transparent)]
pub struct ClusterTime(#[n(0)] pub u64);

/// How much faster or slower than the president's monotonic clock cluster time may run, as a fraction of 1,000.
pub const SLEW_PER_MILLE: u32 = 50;

/// A process's estimate of cluster time, carried forward by its monotonic clock.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ClusterClock {
    /// Cluster time since 1970, and the local time at which it held. Finer than [`ClusterTime`], because the slew
    /// during one epoch can be less than a millisecond.
    anchor: Option<(Duration, Time)>,
}

impl ClusterClock {
    /// The estimate for `now`; `None` before the first observation.
    pub fn read(&self, now: Time) -> Option<ClusterTime> {
        let (time, then) = self.anchor?;
        Some(ClusterTime(u64::try_from((time + now.since(then)).as_millis()).unwrap_or(u64::MAX)))
    }

    /// Takes a report of cluster time. A report may have been delayed, so the estimate does not fall below the time
    /// that the cluster must have reached at its slowest rate.
    pub fn observe(&mut self, now: Time, reported: ClusterTime) {
        let slowest = 1000 - SLEW_PER_MILLE - 2 * CLOCK_DRIFT_PER_MILLE;
        let floor = self.anchor.map(|(time, then)| time + now.since(then) * slowest / 1000);
        self.anchor = Some((Duration::from_millis(reported.0).max(floor.unwrap_or_default()), now));
    }

    /// Advances to `now`, as close to `target` as [`SLEW_PER_MILLE`] allows. Does nothing before the first observation.
    pub fn steer(&mut self, now: Time, target: ClusterTime) {
        let Some((time, then)) = self.anchor else { return };
        let elapsed = now.since(then);
        let (nominal, slew) = (time + elapsed, elapsed * SLEW_PER_MILLE / 1000);
        self.anchor = Some((Duration::from_millis(target.0).clamp(nominal - slew, nominal + slew), now));
    }
}
