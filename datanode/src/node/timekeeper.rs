//! Cluster time at a data node.
//!
//! Cluster time starts at the president's wall clock. From then on it advances with the monotonic clock, and is only
//! slewed towards the wall clock. It never steps, because a step forward would expire rows for good, and a node cannot
//! tell a faulty wall clock from a corrected one.

use twofold_proto::time::{ClusterClock, ClusterTime, Time};

use super::Event;

/// Milliseconds by which the time on disk may be ahead of the wall clock at a system restart. Beyond that, the time on
/// disk is taken to be wrong.
const RESTORED_AHEAD_MAX: u64 = 24 * 3600 * 1000;
/// A difference or jump of the wall clock of at least this many milliseconds is logged.
const LOGGED_OFFSET_MIN: u64 = 2000;

/// Produces cluster time as president, and tracks it otherwise in order to take over.
#[derive(Debug, Default)]
pub(super) struct Timekeeper {
    clock: ClusterClock,
    /// The newest time stamped on an epoch; 0 before the first.
    stamped: ClusterTime,
    /// The newest time found on disk.
    pub restored: ClusterTime,
    /// The wall clock in milliseconds since 1970, and when it was read.
    wall: Option<(u64, Time)>,
    /// The wall clock's last offset from cluster time in milliseconds, while a logged difference lasts.
    offset: Option<i64>,
}

impl Timekeeper {
    pub fn stamped(&self) -> ClusterTime {
        self.stamped
    }

    pub fn wall(&self, now: Time) -> Option<ClusterTime> {
        let (millis, then) = self.wall?;
        Some(ClusterTime(millis.saturating_add(now.since(then).as_millis() as u64)))
    }

    /// Takes a reading of the wall clock. Returns an event if it has left, or returned to, cluster time.
    pub fn set_wall_clock(&mut self, now: Time, millis: u64) -> Option<Event> {
        self.wall = Some((millis, now));
        let ahead_ms = millis.wrapping_sub(self.clock.read(now)?.0) as i64;
        if ahead_ms.unsigned_abs() < LOGGED_OFFSET_MIN / 2 {
            return self.offset.take().map(|_| Event::ClockAgrees);
        }
        let jumped = ahead_ms.abs_diff(self.offset.unwrap_or(0)) >= LOGGED_OFFSET_MIN;
        if jumped || self.offset.is_some() {
            self.offset = Some(ahead_ms);
        }
        jumped.then_some(Event::ClockDiffers { ahead_ms })
    }

    /// As president: the time to stamp on an epoch now.
    pub fn stamp(&mut self, now: Time) -> ClusterTime {
        match (self.clock.read(now), self.wall(now)) {
            (Some(_), Some(wall)) => self.clock.steer(now, wall),
            (None, Some(wall)) => {
                let is_plausible = self.restored.0 <= wall.0.saturating_add(RESTORED_AHEAD_MAX);
                self.clock.observe(now, if is_plausible { wall.max(self.restored) } else { wall });
            }
            (_, None) => {}
        }
        self.stamped = self.stamped.max(self.clock.read(now).unwrap_or_default());
        self.stamped
    }

    /// Takes the president's stamp.
    pub fn observe(&mut self, now: Time, time: ClusterTime) {
        if time > self.stamped {
            self.stamped = time;
            self.clock.observe(now, time);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WALL: u64 = 1_800_000_000_000;
    const HOUR: i64 = 3_600_000;

    /// A president that stamps every `epoch_ms`.
    #[derive(Default)]
    struct President {
        keeper: Timekeeper,
        epoch_ms: u64,
        now_ms: u64,
        events: Vec<Event>,
    }

    impl President {
        fn started(epoch_ms: u64, restored: u64) -> President {
            let mut president = President { epoch_ms, ..President::default() };
            president.keeper.restored = ClusterTime(restored);
            assert_eq!(president.keeper.stamp(Time(0)), ClusterTime(0), "the wall clock is not known yet");
            president.keeper.set_wall_clock(Time(0), WALL);
            president.keeper.stamp(Time(0));
            president
        }

        /// Runs with the wall clock off by `offset_ms`. Returns how far cluster time is then ahead of true time.
        fn run(&mut self, millis: u64, offset_ms: i64) -> i64 {
            for _ in 0..millis / self.epoch_ms {
                self.now_ms += self.epoch_ms;
                let (now, wall) = (Time::from_millis(self.now_ms), WALL + self.now_ms);
                self.events.extend(self.keeper.set_wall_clock(now, wall.saturating_add_signed(offset_ms)));
                self.keeper.stamp(now);
            }
            self.keeper.stamped().0 as i64 - (WALL + self.now_ms) as i64
        }
    }

    #[test]
    fn a_short_jump_is_logged_and_barely_moves_cluster_time() {
        for (epoch_ms, sign) in [(1, 1), (20, 1), (1000, 1), (1, -1), (20, -1)] {
            let mut president = President::started(epoch_ms, 0);
            assert_eq!(president.run(3000, 0), 0);
            assert_eq!(president.run(5000, sign * HOUR), sign * 250);
            assert_eq!(president.run(5000, 0), 0);
            assert_eq!(president.events, [Event::ClockDiffers { ahead_ms: sign * HOUR }, Event::ClockAgrees]);
        }
    }

    #[test]
    fn a_permanent_correction_is_reached_gradually() {
        for ahead_ms in [60_000, -60_000] {
            let mut president = President::started(20, 0);
            assert_eq!(president.run(600_000, ahead_ms), ahead_ms / 2);
            assert_eq!(president.run(900_000, ahead_ms), ahead_ms);
            assert_eq!(president.events, [Event::ClockDiffers { ahead_ms }, Event::ClockAgrees]);
        }
    }

    #[test]
    fn a_restart_continues_from_a_plausible_time_on_disk() {
        assert_eq!(President::started(20, WALL - 600_000).run(1000, 0), 0);
        assert_eq!(President::started(20, WALL + 600_000).run(1000, 0), 599_950);
        assert_eq!(President::started(20, WALL * 2).run(1000, 0), 0);
    }

    #[test]
    fn a_new_president_trusts_neither_its_wall_clock_nor_a_delayed_stamp() {
        let mut keeper = Timekeeper::default();
        keeper.set_wall_clock(Time(0), WALL + HOUR as u64);
        keeper.observe(Time(0), ClusterTime(WALL));
        keeper.observe(Time::from_millis(1000), ClusterTime(WALL + 20));
        assert_eq!(keeper.stamp(Time::from_millis(1100)), ClusterTime(WALL + 930 + 105));
    }
}
