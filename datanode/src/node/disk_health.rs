//! Measures how long the node waits for its disk, and reports that to the management nodes. See "Disk failure" in
//! `docs/internals/disk.md`.

use std::collections::VecDeque;

use twofold_proto::{
    format::ClusterVersion,
    ids::{Epoch, ViewNumber},
    message::DiskRep,
    time::Duration,
    view::MemberState,
};

use super::Node;

/// How long a wait counts towards [`DiskRep::longest_wait`] after its end.
const MEMORY: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct DiskHealth {
    /// The sum of the heartbeat intervals in which all workers responded. Time in which the process or a worker stood still is
    /// not blamed on the disk.
    clock: Duration,
    /// The question that the workers must answer before `clock` advances again.
    question: u64,
    /// The epoch and the view on disk at the last measurement.
    stored: (Epoch, ViewNumber),
    /// Since when, by `clock`, something newer has been waiting for the disk.
    waiting_since: Option<Duration>,
    /// The current wait beyond `flush_ms`.
    wait: Duration,
    /// Recent values of `wait` with their times. The longest is first.
    recent: VecDeque<(Duration, Duration)>,
    /// An epoch that was current under a view. No later one was durable before the president counted that view's members.
    first_epoch: (ViewNumber, Epoch),
}

impl DiskHealth {
    pub(super) fn wait(&self) -> Duration {
        self.wait
    }

    /// Advances the clock by `step`. A wait counts once it exceeds `allowance`.
    fn measure(
        &mut self,
        step: Duration,
        stored: (Epoch, ViewNumber),
        is_waiting: bool,
        allowance: Duration,
    ) {
        self.clock += step;
        if std::mem::replace(&mut self.stored, stored) != stored || !is_waiting {
            self.waiting_since = None;
        }
        let since = if is_waiting { *self.waiting_since.get_or_insert(self.clock) } else { self.clock };
        self.wait = (self.clock - since).saturating_sub(allowance);
        while self.recent.pop_back_if(|(_, wait)| *wait <= self.wait).is_some() {}
        self.recent.push_back((self.clock, self.wait));
        while self.recent.pop_front_if(|(at, _)| self.clock - *at > MEMORY).is_some() {}
    }
}

impl Node {
    /// Runs once per heartbeat.
    pub(super) fn measure_disk(&mut self) {
        if self.epochs.ordered == self.view.number && self.disk_health.first_epoch.0 != self.view.number {
            self.disk_health.first_epoch = (self.view.number, self.epochs.epoch);
        }
        if !self.workers.all_answered(self.disk_health.question) {
            return;
        }
        self.disk_health.question = self.workers.last_question();
        // This node's own disk is compared with the complete epoch, which does not depend on any other disk.
        let is_behind = self.own_durable() < self.epochs.complete || self.storage.awaits_manifest();
        let is_counted = self.state() >= Some(MemberState::Ready) && self.storage.is_whole();
        let is_waiting = is_behind && is_counted && self.storage.is_writing();
        let stored = (self.own_durable(), self.storage.stored_view());
        self.disk_health.measure(self.heartbeat(), stored, is_waiting, self.config.flush());
    }

    /// `None` before cluster version 25.
    pub(super) fn disk_report(&self) -> Option<DiskRep> {
        if self.storage.version() < ClusterVersion::V25 {
            return None;
        }
        let DiskHealth { wait, recent, first_epoch: (view, first_epoch), .. } = &self.disk_health;
        let (flushed, oldest) = (self.own_durable(), self.storage.oldest());
        #[cfg(feature = "mutations")]
        let oldest = match self.epochs.mutation {
            Some(crate::mutation::Mutation::HideCopiedEpoch) => Epoch::default(),
            _ => oldest,
        };
        Some(DiskRep {
            failure: self.storage.failure().map(String::from),
            flushed,
            stored_view: self.storage.stored_view(),
            oldest,
            caught_up: (flushed > Epoch::default() && flushed >= *first_epoch).then_some(*view),
            wait: *wait,
            longest_wait: recent.front().map(|(_, wait)| *wait).unwrap_or_default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The wait and the longest recent one, in seconds, after each second with this flushed epoch. One second is allowed.
    fn waits(seconds: &[(u64, bool)]) -> Vec<(u64, u64)> {
        let (mut health, second) = (DiskHealth::default(), Duration::from_secs(1));
        let after = |&(flushed, is_waiting): &(u64, bool)| {
            health.measure(second, (Epoch(flushed), ViewNumber(1)), is_waiting, second);
            (health.wait.as_secs(), health.recent[0].1.as_secs())
        };
        seconds.iter().map(after).collect()
    }

    #[test]
    fn a_disk_that_progresses_or_has_no_work_is_not_waited_for() {
        assert_eq!(waits(&[1, 1, 2, 2, 3, 3].map(|flushed| (flushed, true))), [(0, 0); 6]);
        assert_eq!(waits(&[(1, false); 6]), [(0, 0); 6]);
    }

    #[test]
    fn a_wait_is_remembered_after_its_end() {
        let measured = waits(&[1, 1, 1, 1, 2, 3, 4, 5].map(|flushed| (flushed, true)));
        assert_eq!(measured, [(0, 0), (0, 0), (1, 1), (2, 2), (0, 2), (0, 2), (0, 2), (0, 0)]);
    }
}
