//! The time from which relative expiry times are counted.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use twofold_proto::time::{ClusterClock, ClusterTime, Time};

/// The wall clock is used while it is within this many milliseconds of cluster time. It is steadier than the estimate,
/// which varies with the delay of each report.
const WALL_CLOCK_TOLERANCE: u64 = 100;

/// A cluster client's estimate of cluster time, readable from any thread.
#[derive(Clone, Debug, Default)]
pub struct SharedClock {
    /// Cluster time minus monotonic time, in milliseconds, wrapping; 0 until cluster time is known.
    offset: Arc<AtomicU64>,
}

fn millis(time: Time) -> u64 {
    time.0 / 1_000_000
}

impl SharedClock {
    pub fn publish(&self, now: Time, clock: ClusterClock) {
        if let Some(time) = clock.read(now) {
            self.offset.store(time.0.wrapping_sub(millis(now)), Ordering::Relaxed);
        }
    }

    pub fn is_known(&self) -> bool {
        self.offset.load(Ordering::Relaxed) != 0
    }

    /// Cluster time at `now`, when the local wall clock shows `wall`.
    pub fn read(&self, now: Time, wall: ClusterTime) -> ClusterTime {
        let offset = self.offset.load(Ordering::Relaxed);
        let estimate = offset.wrapping_add(millis(now));
        if offset == 0 || estimate.abs_diff(wall.0) <= WALL_CLOCK_TOLERANCE {
            wall
        } else {
            ClusterTime(estimate)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wall_clock_that_is_off_is_ignored() {
        let (shared, mut clock) = (SharedClock::default(), ClusterClock::default());
        let read = |wall| shared.read(Time::from_millis(3000), ClusterTime(wall)).0;
        assert_eq!(read(7), 7);
        clock.observe(Time::from_millis(1000), ClusterTime(5_000_000));
        shared.publish(Time::from_millis(1500), clock);
        assert_eq!([7, 5_002_030, 9_000_000].map(read), [5_002_000, 5_002_030, 5_002_000]);
    }
}
