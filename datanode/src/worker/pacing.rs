//! Bounds the work of one event-loop iteration. See `docs/internals/large-transactions.md`.
//!
//! Work is estimated in units of about 10 ns. A request that exceeds its slice leaves the rest as a job. The worker then asks
//! for its timer at once, and continues the jobs after it has served the other requests.

use std::collections::{BTreeMap, VecDeque};

use twofold_proto::{
    format::ClusterVersion,
    ids::{PartitionId, TransactionId},
    links::LinkId,
    message::{Coordinator, DecideReq, Kind, OutcomeReq, PrepareReq},
    time::{Duration, Time},
};

use super::{Peer, Worker, local::Wait, replication::outstanding, waits::Action};

/// The work of running an operation, or of changing a row or one of its index entries.
pub(super) const ROW_WORK: u64 = 100;
/// The work of creating, releasing or visiting a lock.
pub(super) const LOCK_WORK: u64 = 15;
/// The work of preparing or deciding a partition, without its rows.
pub(super) const PARTITION_WORK: u64 = 150;
/// Bytes that are copied per unit of work.
pub(super) const BYTES_PER_UNIT: usize = 16;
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
pub(super) enum Job {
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
pub(super) struct Pacing {
    pub pace: Pace,
    /// This iteration's work on requests and jobs, on applying write sets, and on releasing locks.
    used: u64,
    pub applied: u64,
    pub released: u64,
    /// Bytes that Redis commands have processed in this iteration. A command cannot be divided into slices.
    pub commands: u64,
    /// Bytes of checkpoints and redo that this iteration has loaded.
    pub loaded: usize,
    jobs: VecDeque<Job>,
    /// Jobs that wait for the replicas to acknowledge their last slice, by number.
    paused: BTreeMap<u64, Job>,
    next_pause: u64,
    /// Jobs that wait for the redo to be flushed or for evictions, but no longer than until the next tick.
    throttled: Vec<Job>,
    /// Whether a takeover has been postponed.
    pub has_takeovers: bool,
    /// How many more slices of [`Worker::maintain`] may run before the next tick.
    pub maintenance_slices: u8,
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
}

impl Worker {
    /// Changes the sizes of its slices. For the simulator.
    pub fn set_pace(&mut self, pace: Pace) {
        #[cfg(feature = "mutations")]
        if self.mutated(crate::mutation::Mutation::SkipPacing) {
            return;
        }
        self.pacing.pace = pace;
    }

    pub(super) fn postpone(&mut self, job: Job) {
        self.counters.postponed += 1;
        self.pacing.jobs.push_back(job);
    }

    /// Continues a job once the replicas have processed everything sent so far. They handle a whole frame in one step, so they
    /// rely on the primary to pace them.
    pub(super) fn postpone_for_replicas(&mut self, job: Job) {
        self.counters.postponed += 1;
        self.pacing.next_pause += 1;
        let number = self.pacing.next_pause;
        self.pacing.paused.insert(number, job);
        let is_replica = |node| {
            self.view.counts(node)
                && self.view.replica_peers(&self.config, self.own.node).any(|peer| peer == node)
        };
        let links = self.data_links.iter().filter(|(endpoint, _)| is_replica(endpoint.node));
        let positions: Vec<_> = links.filter_map(|(_, &link)| outstanding(&self.links, link)).collect();
        for &(link, _) in &positions {
            self.links.get_mut(link).into_iter().for_each(|link| link.want_acknowledgement());
        }
        self.waits.add(positions.into_iter(), Action::Continue(number), &mut self.tasks);
    }

    pub(super) fn on_slice_replicated(&mut self, number: u64) {
        match self.pacing.paused.remove(&number) {
            Some(job @ Job::Decide(..)) if !self.disk_keeps_up() => self.pacing.throttled.push(job),
            job => self.pacing.jobs.extend(job),
        }
    }

    /// Whether [`Worker::run_backlog`] has something to do.
    pub(super) fn has_backlog(&self) -> bool {
        !self.pacing.jobs.is_empty()
            || self.pacing.has_takeovers
            || self.pacing.maintenance_slices > 0
            || self.reclaims_eagerly()
            || self.eviction.has_work.get()
            || self.can_load()
            || self.has_disk_table_work()
            || !self.unapplied.is_empty()
            || !self.releasing.is_empty()
            || self.store.versions().has_garbage()
    }

    /// Gives one slice to each kind of postponed work.
    pub(super) fn run_backlog(&mut self) {
        if !self.has_backlog() {
            return;
        }
        self.pacing.end_turn();
        while self.pacing.used < self.pacing.pace.slice
            && let Some(job) = self.pacing.jobs.pop_front()
        {
            self.run_job(job);
            self.pacing.charge(1);
            self.run_tasks();
        }
        self.apply_slice();
        self.release_slice();
        self.maintain();
        if self.eviction.has_work.get() {
            self.evict();
        }
        self.run_disk_table_work();
        self.load_blocks();
        if self.reclaims_eagerly() {
            self.reclaim_memory();
        }
        if std::mem::take(&mut self.pacing.has_takeovers) {
            self.pacing.used = 0;
            self.try_serve_all();
        }
        for _ in 0..self.pacing.pace.slice.div_ceil(2 * ROW_WORK) {
            if !self.store.versions_mut().collect() {
                break;
            }
        }
    }

    fn run_job(&mut self, job: Job) {
        match job {
            Job::Statement { slot, transaction } => self.resume(slot, transaction, Wait::Turn),
            Job::Write { slot, transaction } => self.resume(slot, transaction, Wait::Memory),
            Job::Undo { slot, transaction } => {
                if self.locals.get(slot).is_some_and(|local| local.id == transaction)
                    && !self.continue_undo(slot)
                {
                    self.postpone(Job::Undo { slot, transaction });
                }
            }
            Job::Prepare(coordinator, ..) | Job::Decide(coordinator, _)
                if !self.is_coordinator_alive(&coordinator) => {}
            #[cfg(feature = "mutations")]
            job @ Job::Decide(..)
                if self.redo.congested && self.mutated(crate::mutation::Mutation::WaitForCongestion) =>
            {
                self.pacing.throttled.push(job)
            }
            Job::Prepare(coordinator, request, reply) => self.on_prepare(coordinator, request, &reply),
            Job::Decide(coordinator, request) => self.on_decide(coordinator, request),
            Job::Outcome(link, request) => self.on_outcome_req(link, request),
            Job::Resolve(partition, transaction) => {
                if let Some(slot) = self.find_write_set(partition, transaction) {
                    self.try_resolve(slot);
                }
            }
        }
    }

    /// Keeps clients from timing out behind a commit that takes seconds.
    pub(super) fn announce_busy(&mut self) {
        let is_committing = !self.unapplied.is_empty() || !self.pacing.is_idle();
        if !is_committing || self.version < ClusterVersion::V6 {
            self.pacing.busy_since = None;
        } else if self.now.since(*self.pacing.busy_since.get_or_insert(self.now)) >= BUSY_EVERY {
            self.pacing.busy_since = Some(self.now);
            let clients = self.peers.iter().filter(|(_, peer)| matches!(peer, Peer::Client(_)));
            for client in clients.map(|(link, _)| *link).collect::<Vec<_>>() {
                self.client_link(client)
                    .into_iter()
                    .for_each(|link| link.send(Kind::BusyOrd as u8, 0, |_| ()));
            }
        }
    }
}
