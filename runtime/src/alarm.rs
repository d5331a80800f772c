//! A timer for deadlines that nearly always move away before they are reached.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    task::coop::unconstrained,
    time::{Instant, Sleep, sleep},
};
use twofold_proto::time::Time;

use crate::clock::Clock;

/// The timer of one task. It is moved only to an earlier time, so a postponed deadline costs two comparisons.
#[derive(Debug, Default)]
pub struct Alarm {
    sleep: Option<Pin<Box<Sleep>>>,
    /// When `sleep` wakes the task.
    armed: Option<Time>,
}

impl Alarm {
    /// Is ready once `due` has passed, and otherwise wakes the task then, or earlier. Every call must come from the same task.
    #[inline]
    pub fn poll_until(&mut self, due: Time, context: &mut Context<'_>) -> Poll<()> {
        let is_waiting = self.sleep.as_ref().is_some_and(|sleep| !sleep.is_elapsed());
        if is_waiting && self.armed.is_some_and(|armed| armed <= due) {
            return Poll::Pending;
        }
        self.arm(due, context)
    }

    fn arm(&mut self, due: Time, context: &mut Context<'_>) -> Poll<()> {
        let sleep = self.sleep.get_or_insert_with(|| Box::pin(sleep(Duration::MAX)));
        self.armed = None;
        loop {
            let now = Clock.now();
            if due <= now {
                return Poll::Ready(());
            }
            sleep.as_mut().reset(Instant::now() + due.since(now));
            // If the task had used up its budget, the sleep would not register its waker.
            if Pin::new(&mut unconstrained(sleep.as_mut())).poll(context).is_pending() {
                self.armed = Some(due);
                return Poll::Pending;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[test]
    fn it_rings_at_the_latest_deadline_whether_that_moved_closer_or_away() {
        let ring = async |first_ms: u64| {
            let (mut alarm, start) = (Alarm::default(), Clock.now());
            let after = |ms| start + Duration::from_millis(ms);
            let _ = poll_fn(|task| Poll::Ready(alarm.poll_until(after(first_ms), task))).await;
            poll_fn(|task| alarm.poll_until(after(30), task)).await;
            assert!(Clock.now() >= after(30), "first set to {first_ms} ms");
        };
        for first_ms in [5, 3_600_000] {
            let limited = async || tokio::time::timeout(Duration::from_secs(60), ring(first_ms)).await;
            crate::thread::run(limited).unwrap().unwrap();
        }
    }
}
