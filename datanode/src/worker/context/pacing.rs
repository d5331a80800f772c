//! Bounds the work of one event-loop iteration. See `docs/internals/large-transactions.md`.
//!
//! Work is estimated in units of about 10 ns. A request that exceeds its slice leaves the rest as a job. The worker then asks
//! for its timer at once, and continues the jobs after it has served the other requests.

use std::collections::{BTreeMap, VecDeque};

use twofold_proto::{
    ids::{PartitionId, TransactionId},
    link::links::LinkId,
    message::{Coordinator, DecideReq, Kind, OutcomeReq, PrepareReq},
    time::{Duration, Time},
};

use super::{
    Context,
    waits::{Action, outstanding},
};
use crate::worker::Worker;

/// The work of running an operation, or of changing a row or one of its index entries.
pub(in crate::worker) const ROW_WORK: u64 = 100;
/// The work of creating, releasing or visiting a lock.
pub(in crate::worker) const LOCK_WORK: u64 = 15;
/// The work of preparing or deciding a partition, without its rows.
pub(in crate::worker) const PARTITION_WORK: u64 = 150;
/// Bytes that are copied per unit of work.
pub(in crate::worker) const BYTES_PER_UNIT: usize = 16;
/// Slices that the requests of one iteration may use together.
const SLICES_PER_TURN: u64 = 4;
const COMMAND_BYTES_PER_TURN: u64 = 16 << 20;
/// How often clients are told that a large commit is in progress.
const BUSY_EVERY: Duration = Duration::from_secs(1);

/// The sizes of a worker's slices. The simulator shrinks them, so that small transactions take the paths of large ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pace {
    /// The work of one request, or of one kind of background work, in one iteration.
    pub slice: u64,
    /// The work that a request may do even in a busy iteration, so that ordinary transactions never become jobs. At least 1.
    pub least: u64,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace { slice: 25_000, least: 64 * ROW_WORK }
    }
}

/// The rest of a request.
#[derive(Debug)]
pub(in crate::worker) enum Job {
    Statement {
        slot: u32,
        transaction: TransactionId,
    },
    /// A statement that waits for evictions.
    Write {
        slot: u32,
        transaction: TransactionId,
    },
    Undo {
        slot: u32,
        transaction: TransactionId,
    },
    /// With the reply that its first partition keeps.
    Prepare(Coordinator, PrepareReq, Vec<u8>),
    Decide(Coordinator, DecideReq),
    Outcome(Option<LinkId>, OutcomeReq),
    /// Decides an in-doubt write set whose outcome is known.
    Resolve(PartitionId, TransactionId),
}

#[derive(Debug, Default)]
pub(in crate::worker) struct Pacing {
    pace: Pace,
    /// This iteration's work on requests and jobs, on applying write sets, and on releasing locks.
    used: u64,
    applied: u64,
    released: u64,
    /// Bytes that Redis commands have processed in this iteration. A command cannot be divided into slices.
    commands: u64,
    /// Bytes of checkpoints and redo that this iteration has loaded.
    loaded: usize,
    jobs: VecDeque<Job>,
    /// Jobs that wait for the replicas to acknowledge their last slice, by number.
    paused: BTreeMap<u64, Job>,
    next_pause: u64,
    /// Jobs that wait for the redo to be flushed or for evictions, but no longer than until the next tick.
    throttled: Vec<Job>,
    /// Whether a takeover has been postponed.
    has_takeovers: bool,
    /// Since when clients have not been told of the commit in progress.
    busy_since: Option<Time>,
}

impl Pacing {
    #[inline]
    pub fn charge(&mut self, work: u64) {
        self.used += work;
    }

    /// Marks the start of a slice.
    #[inline]
    pub fn start(&self) -> u64 {
        self.used
    }

    /// Whether the slice that began at this mark must end. It never ends before some work is charged.
    #[inline]
    pub fn is_over(&self, start: u64) -> bool {
        let own = self.used - start;
        own >= self.pace.least && (own >= self.pace.slice || self.is_spent())
    }

    /// Whether this iteration should begin nothing that can wait.
    pub fn is_spent(&self) -> bool {
        self.used >= self.pace.slice.saturating_mul(SLICES_PER_TURN)
    }

    pub fn end_turn(&mut self) {
        (self.used, self.applied, self.released, self.commands, self.loaded) = (0, 0, 0, 0, 0);
    }

    /// Whether further Redis commands must wait for the next iteration.
    pub fn defers_commands(&self) -> bool {
        self.commands > COMMAND_BYTES_PER_TURN
    }

    pub fn is_idle(&self) -> bool {
        self.jobs.is_empty() && self.paused.is_empty() && self.throttled.is_empty()
    }

    /// Drops the rest of a Prepare whose transaction has been decided.
    pub fn drop_prepare(&mut self, id: TransactionId) {
        if !self.is_idle() {
            let stays = |job: &Job| !matches!(job, Job::Prepare(_, request, _) if request.transaction == id);
            self.jobs.retain(stays);
            self.paused.retain(|_, job| stays(job));
        }
    }

    pub fn throttle(&mut self, job: Job) {
        self.throttled.push(job);
    }

    pub fn unthrottle(&mut self) {
        self.jobs.extend(self.throttled.drain(..));
    }

    /// Large commits stay throttled, so that they leave the last redo segment to other commits.
    pub fn unthrottle_writes(&mut self) {
        self.jobs.extend(self.throttled.extract_if(.., |job| !matches!(job, Job::Decide(..))));
    }

    /// Whether a job or a takeover can be continued at once.
    pub fn has_work(&self) -> bool {
        !self.jobs.is_empty() || self.has_takeovers
    }

    /// The next job, unless this iteration has used up a slice.
    pub fn next_job(&mut self) -> Option<Job> {
        self.jobs.pop_front_if(|_| self.used < self.pace.slice)
    }

    /// Takes a job that was paused for the replicas.
    pub fn take_paused(&mut self, number: u64) -> Option<Job> {
        self.paused.remove(&number)
    }

    pub fn resume(&mut self, job: Job) {
        self.jobs.push_back(job);
    }

    /// Whether a takeover was postponed. If so, it gets the time of a whole iteration.
    pub fn resume_takeovers(&mut self) -> bool {
        if self.has_takeovers {
            self.used = 0;
        }
        std::mem::take(&mut self.has_takeovers)
    }

    pub fn postpone_takeovers(&mut self) {
        self.has_takeovers = true;
    }

    #[inline]
    pub fn pace(&self) -> Pace {
        self.pace
    }

    /// Whether this iteration has time left for applying write sets.
    pub fn may_apply(&self) -> bool {
        self.applied < self.pace.slice
    }

    pub fn charge_applying(&mut self, work: u64) {
        self.applied += work;
    }

    /// Whether this iteration has time for so much more work on releasing locks.
    #[inline]
    pub fn may_release(&self, work: u64) -> bool {
        self.released + work <= self.pace.slice
    }

    #[inline]
    pub fn charge_releasing(&mut self, work: u64) {
        self.released += work;
    }

    #[inline]
    pub fn charge_commands(&mut self, bytes: u64) {
        self.commands += bytes;
    }

    /// What reads have charged in this iteration, for [`Pacing::restore_usage`].
    #[inline]
    pub fn usage(&self) -> (u64, u64) {
        (self.used, self.commands)
    }

    #[inline]
    pub fn restore_usage(&mut self, usage: (u64, u64)) {
        (self.used, self.commands) = usage;
    }

    pub fn loaded_bytes(&self) -> usize {
        self.loaded
    }

    pub fn charge_loading(&mut self, bytes: usize) {
        self.loaded += bytes;
    }
}

impl Worker {
    /// Changes the sizes of its slices. For the simulator.
    pub fn set_pace(&mut self, pace: Pace) {
        #[cfg(feature = "mutations")]
        if self.cx.mutated(crate::mutation::Mutation::SkipPacing) {
            return;
        }
        self.cx.pacing.pace = pace;
    }
}

impl Context {
    pub fn postpone(&mut self, job: Job) {
        self.counters.postponed += 1;
        self.pacing.jobs.push_back(job);
    }

    /// Continues a job once the replicas have processed everything sent so far. They handle a whole frame in one step, so they
    /// rely on the primary to pace them.
    pub fn postpone_for_replicas(&mut self, job: Job) {
        self.counters.postponed += 1;
        self.pacing.next_pause += 1;
        let number = self.pacing.next_pause;
        self.pacing.paused.insert(number, job);
        let is_replica = |node| {
            self.membership.view().counts(node)
                && self.membership.view().replica_peers(&self.config, self.own.node).any(|peer| peer == node)
        };
        let links = self.peers.data_links().iter().filter(|(endpoint, _)| is_replica(endpoint.node));
        let positions: Vec<_> = links.filter_map(|(_, &link)| outstanding(&self.links, link)).collect();
        for &(link, _) in &positions {
            self.links.get_mut(link).into_iter().for_each(|link| link.want_acknowledgement());
        }
        self.waits.add(positions.into_iter(), Action::Continue(number), &mut self.tasks);
    }

    /// Keeps clients from timing out behind a commit that takes seconds.
    pub fn announce_busy(&mut self, is_applying: bool) {
        let is_committing = is_applying || !self.pacing.is_idle();
        if !is_committing {
            self.pacing.busy_since = None;
        } else if self.now.since(*self.pacing.busy_since.get_or_insert(self.now)) >= BUSY_EVERY {
            self.pacing.busy_since = Some(self.now);
            for client in self.peers.clients().map(|(link, _)| link).collect::<Vec<_>>() {
                self.client_link(client)
                    .into_iter()
                    .for_each(|link| link.send(Kind::BusyOrd as u8, 0, |_| ()));
            }
        }
    }
}
