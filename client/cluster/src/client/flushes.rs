//! When the messages leave that can wait for others: the session's mark, and the ends of snapshots.

use twofold_proto::time::{Duration, Time};

use super::NEVER;

/// How soon workers are told that the mark has moved, if something goes to them anyway; and at the latest.
const MARK_EVERY: Duration = Duration::from_millis(20);
const MARK_AT_LATEST: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) struct Flushes {
    /// When workers are told of the mark next.
    mark_at: Time,
    /// When the waiting messages leave at the latest.
    flush_at: Time,
    /// Whether they leave at the end of this turn.
    seal_all: bool,
}

impl Default for Flushes {
    fn default() -> Flushes {
        Flushes { mark_at: NEVER, flush_at: NEVER, seal_all: false }
    }
}

impl Flushes {
    #[inline]
    pub fn due(&self) -> Time {
        self.mark_at.min(self.flush_at)
    }

    /// The mark is larger than what some worker was told.
    #[inline]
    pub fn mark_moved(&mut self, now: Time) {
        if self.mark_at == NEVER {
            self.mark_at = now + MARK_EVERY;
        }
    }

    /// Has the waiting messages leave by this time.
    pub fn flush_by(&mut self, time: Time) {
        self.flush_at = self.flush_at.min(time);
    }

    /// Returns whether the workers are to be told of the mark now.
    pub fn tick(&mut self, now: Time) -> bool {
        let tells_mark = self.mark_at <= now;
        if tells_mark {
            self.mark_at = NEVER;
            self.flush_by(now + MARK_AT_LATEST);
        }
        if self.flush_at <= now {
            (self.flush_at, self.seal_all) = (NEVER, true);
        }
        tells_mark
    }

    #[inline]
    pub fn seals_all(&self) -> bool {
        self.seal_all
    }

    #[inline]
    pub fn take_seal_all(&mut self) -> bool {
        std::mem::take(&mut self.seal_all)
    }
}
