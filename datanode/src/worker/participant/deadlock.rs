//! Deadlock detection by edge chasing (Chandy, Misra and Haas, 1983). See `docs/internals/locking.md`.
//!
//! Each new wait sends a probe along the wait-for graph. A probe that returns has seen the edges of a cycle at different
//! times, so it visits them once more before the youngest transaction is aborted.

use smallvec::{SmallVec, smallvec};
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Endpoint, TransactionId},
    message::{CycleOrd, Kind, LockWait, ProbeOrd},
    time::Duration,
};

use super::{
    ParticipantState,
    local::{Local, Origin, Wait},
};
#[cfg(feature = "mutations")]
use crate::worker::observe::record_waits;
use crate::worker::{
    context::{Context, LOCK_WORK},
    coordinator::CoordinatorState,
    replica::WriteSets,
    tasks::Task,
};

/// Longer cycles are left to the lock wait timeout.
const CYCLE_MAX: usize = 256;
/// A wait is probed again this often, because one probe reports only some of the cycles through it.
const PROBE_EVERY: Duration = Duration::from_millis(30);
const PROBES_PER_TICK: usize = 256;
/// The probes that a wait remembers, so that it forwards each only once.
const PROBES_REMEMBERED: usize = 4;

impl ParticipantState {
    /// Starts a search for a cycle through a waiting transaction.
    pub(super) fn search_deadlock(&mut self, cx: &mut Context, slot: u32) {
        let Some(local) = self.locals.get(slot) else { return };
        let Some(waiting) = local.waiting() else { return };
        // It holds no lock. A cycle through its place in the queue is found by a later waiter.
        if local.is_independent() && matches!(waiting.wait, Wait::Lock(_)) {
            return;
        }
        self.lock_waits.probes.push_back((cx.now + PROBE_EVERY, slot, waiting.number));
        let number = cx.ticket();
        self.follow(cx, number, &mut Vec::new(), slot);
    }

    pub fn repeat_deadlock_searches(&mut self, cx: &mut Context) {
        let (now, mut searches) = (cx.now, 0);
        while searches < PROBES_PER_TICK
            && let Some((_, slot, number)) = self.lock_waits.probes.pop_front_if(|(due, ..)| *due <= now)
        {
            if self.lock_wait(cx, slot).is_some_and(|wait| wait.number == number) {
                searches += 1;
                self.search_deadlock(cx, slot);
            }
        }
    }

    pub fn lock_wait(&self, cx: &Context, slot: u32) -> Option<LockWait> {
        let local = self.locals.get(slot)?;
        let number = local
            .waiting()
            .filter(|waiting| !matches!(waiting.wait, Wait::Turn | Wait::Memory | Wait::Rows(_)))?
            .number;
        // The client retries an independent write unnoticed, which makes it the best victim.
        let timestamp = if local.is_independent() { u64::MAX } else { local.timestamp };
        Some(LockWait { transaction: local.id, timestamp, worker: cx.own, number })
    }

    /// The edges of a waiter. One that is compatible with the holders has an edge to the head of the queue instead, because
    /// aborting that transaction also breaks the cycle.
    pub fn awaited(&self, slot: u32) -> SmallVec<[u32; 4]> {
        if let Some(Wait::Lock(lock)) =
            self.locals.get(slot).and_then(Local::waiting).map(|waiting| waiting.wait)
            && let Some(first) = self.locks.queued_behind(lock, slot)
        {
            return smallvec![first];
        }
        self.blockers(slot)
    }

    fn waiting_slot(&self, id: TransactionId) -> Option<u32> {
        self.local_ids.get(&id).or_else(|| self.lock_waits.independent.get(&id)).copied()
    }

    /// Extends a probe's path by the wait of a local transaction, and visits its blockers.
    fn follow(&mut self, cx: &mut Context, number: u64, path: &mut Vec<LockWait>, slot: u32) {
        let Some(wait) = self.lock_wait(cx, slot) else { return };
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::IgnoreRangeWaits)
            && self.lock_waits.barred.contains_key(&slot)
        {
            return;
        }
        if path.len() >= CYCLE_MAX || path.iter().any(|earlier| earlier.transaction == wait.transaction) {
            return;
        }
        let probe = (path.first().unwrap_or(&wait).worker, number);
        let statement = self.locals.get_mut(slot).and_then(|local| local.statement.as_mut());
        let probes = &mut statement.and_then(|statement| statement.waits.as_mut()).expect("it waits").probes;
        if probes.contains(&probe) {
            return;
        }
        probes.truncate(PROBES_REMEMBERED - 1);
        probes.insert(0, probe);
        path.push(wait);
        for blocker in self.awaited(slot) {
            cx.pacing.charge(LOCK_WORK);
            let Some(local) = self.locals.get(blocker).filter(|local| !local.prepared && !local.has_ended)
            else {
                continue;
            };
            if local.id == path[0].transaction {
                let mut cycle = path.clone();
                let youngest =
                    (0..cycle.len()).max_by_key(|&at| (cycle[at].timestamp, cycle[at].transaction));
                cycle.rotate_left(youngest.map_or(0, |at| at + 1));
                cx.tasks.push_back(Task::Cycle(CycleOrd { cycle, confirmed: 0 }));
            } else if self.lock_wait(cx, blocker).is_some() {
                self.follow(cx, number, path, blocker);
            } else if let Origin::Coordinated(coordinator) = local.origin {
                let probe = ProbeOrd { number, path: path.clone(), blocker: local.id, to_coordinator: true };
                send_probe(cx, coordinator.endpoint, probe);
            }
        }
        path.pop();
    }

    pub fn on_probe(&mut self, cx: &mut Context, coordinator: &CoordinatorState, mut probe: ProbeOrd) {
        if probe.to_coordinator {
            for worker in coordinator.workers_of_statement(probe.blocker) {
                send_probe(cx, worker, ProbeOrd { to_coordinator: false, ..probe.clone() });
            }
        } else if let Some(slot) = self.waiting_slot(probe.blocker) {
            self.follow(cx, probe.number, &mut probe.path, slot);
        }
    }

    pub fn on_cycle(&mut self, cx: &mut Context, write_sets: &mut WriteSets, mut order: CycleOrd) {
        #[cfg(feature = "mutations")]
        {
            record_waits(cx, self);
            if cx.mutated(crate::mutation::Mutation::SkipCycleConfirmation) {
                order.confirmed = order.cycle.len() - 1;
            }
        }
        while let Some(&wait) = order.cycle.get(order.confirmed) {
            if wait.worker != cx.own {
                if let Some(&link) = cx.peers.data_links().get(&wait.worker) {
                    cx.send_control(link, Kind::CycleOrd, &order);
                }
                return;
            }
            order.confirmed += 1;
            let next = order.cycle[order.confirmed % order.cycle.len()].transaction;
            let is_next = |blocker: &u32| {
                self.locals.get(*blocker).is_some_and(|local| local.id == next && !local.has_ended)
            };
            let still_waits = |slot: &u32| {
                self.lock_wait(cx, *slot) == Some(wait) && self.awaited(*slot).iter().any(is_next)
            };
            let Some(slot) = self.waiting_slot(wait.transaction).filter(still_waits) else { return };
            if order.confirmed == order.cycle.len() {
                cx.counters.deadlocks += 1;
                #[cfg(feature = "mutations")]
                cx.observed.cycles.push(order.cycle.clone());
                let text = format!(
                    "deadlock of {} transactions while waiting for {}",
                    order.cycle.len(),
                    self.wait_text(cx, slot)
                );
                self.fail_local(cx, write_sets, slot, Error::new(ErrorCode::Deadlock, text));
            }
        }
    }
}

fn send_probe(cx: &mut Context, worker: Endpoint, probe: ProbeOrd) {
    if worker == cx.own {
        cx.tasks.push_back(Task::Probe(probe));
    } else if let Some(&link) = cx.peers.data_links().get(&worker) {
        cx.send_control(link, Kind::ProbeOrd, &probe);
    }
}
