//! Statements that wait: for a lock, for another transaction's end, for cold rows, or for their next slice.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use smallvec::SmallVec;
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::TransactionId,
    message::{AwaitedLock, WaitReport},
    operation::{LockMode, OperationKind},
    time::{Duration, Time},
};
use twofold_storage::{lock::LockId, range_lock::RangeId};

use super::{
    ParticipantState,
    local::{Statement, Wait, Waiting},
    ranges::Barred,
};
use crate::worker::{
    context::{Context, Job, check_statement_bytes},
    replica::WriteSets,
};

/// How much longer a statement waits at a time for rows of a commit that is being applied.
const APPLY_GRACE: Duration = Duration::from_millis(500);

/// What another transaction has that a statement waits for.
#[derive(Clone, Copy, Debug)]
pub(in crate::worker) enum Blocker {
    /// An exclusive lock, and the slot of its holder.
    Lock(LockId, u32),
    Range(RangeId),
    /// An earlier write that waits for range locks, by the slot of its transaction.
    Writer(u32),
    WriteSet(u32),
    /// A whole transaction, by its slot, because of a metadata lock.
    Transaction(u32),
}

/// The transaction behind a [`Blocker`]. Slots and lock IDs are reused, so a blocker counts only while its owner is the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Owner {
    pub slot: u32,
    pub transaction: TransactionId,
    /// The tag of the locked key, or 0.
    tag: u32,
}

/// A statement that waits until the first of its blockers has gone. That one has its ticket.
#[derive(Debug)]
pub(super) struct Blocked {
    pub slot: u32,
    pub transaction: TransactionId,
    blockers: Vec<(Blocker, Option<Owner>)>,
}

#[derive(Debug, Default)]
pub(in crate::worker) struct LockWaits {
    /// The slots of waiting transactions, by the time at which they give up.
    deadlines: BTreeSet<(Time, u32)>,
    /// Those that are independent writes, so that they can be found by their ID.
    pub(super) independent: BTreeMap<TransactionId, u32>,
    /// The writes that wait for range locks, by slot.
    pub(super) barred: BTreeMap<u32, Barred>,
    /// When to search for a deadlock again: the slot and the number of its wait.
    pub(super) probes: VecDeque<(Time, u32, u64)>,
    /// The statements that wait for other transactions outside the queue of a lock, by ticket.
    pub(super) blocked: BTreeMap<u64, Blocked>,
}

impl LockWaits {
    /// The slots of the waiting transactions.
    #[cfg(feature = "mutations")]
    pub fn slots(&self) -> impl Iterator<Item = u32> {
        self.deadlines.iter().map(|(_, slot)| *slot)
    }

    pub fn next_deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    #[inline]
    pub fn blocked_statements(&self) -> usize {
        self.blocked.len()
    }

    /// The slot of an independent write that waits.
    pub fn independent_slot(&self, id: TransactionId) -> Option<u32> {
        self.independent.get(&id).copied()
    }
}

impl ParticipantState {
    /// Makes a statement wait until the first of these has gone.
    pub fn await_end(
        &mut self,
        cx: &mut Context,
        write_sets: &mut WriteSets,
        slot: u32,
        blockers: Vec<Blocker>,
    ) -> Wait {
        let (transaction, first) = (self.locals.get(slot).expect("it runs").id, blockers[0]);
        let blockers = blockers.into_iter().map(|blocker| (blocker, self.owner(blocker))).collect();
        let ticket = cx.ticket();
        self.lock_waits.blocked.insert(ticket, Blocked { slot, transaction, blockers });
        match first {
            Blocker::Lock(lock, _) => self.locks.observe(lock, ticket),
            Blocker::Range(range) => self.ranges.observe(range, ticket),
            Blocker::Transaction(other) => self.metadata.observe(other, ticket),
            Blocker::Writer(writer) => {
                self.lock_waits.barred.get_mut(&writer).expect("it is barred").observers.insert(ticket);
            }
            Blocker::WriteSet(write_set) => write_sets.observe(write_set, ticket),
        }
        Wait::Decision(ticket)
    }

    /// Ends the wait that has this ticket, if it is a statement's. Returns the slot and the ID of its transaction.
    pub fn unblock(&mut self, ticket: u64) -> Option<(u32, TransactionId)> {
        self.lock_waits.blocked.remove(&ticket).map(|blocked| (blocked.slot, blocked.transaction))
    }

    /// Suspends a statement with the operations that it has left.
    pub(super) fn suspend(
        &mut self,
        cx: &mut Context,
        write_sets: &mut WriteSets,
        slot: u32,
        wait: Wait,
        operations: &[u8],
    ) {
        let local = self.locals.get_mut(slot).expect("it waits");
        let timeout =
            Some(local.options().timeout_ms).filter(|ms| *ms > 0).unwrap_or(cx.config.lock_wait_timeout_ms);
        let (transaction, deadline) = (local.id, cx.now + Duration::from_millis(timeout.into()));
        let number = cx.ticket();
        let statement = local.statement.as_mut().expect("it waits");
        statement.waits = Some(Box::new(Waiting {
            wait,
            number,
            deadline,
            operations: operations.to_vec(),
            probes: SmallVec::new(),
        }));
        cx.memory.hold_for_statement(statement.held());
        if let Err(error) = check_statement_bytes(cx.own, cx.memory.statement_bytes()) {
            return self.statement_failed(cx, write_sets, slot, None, true, error);
        }
        if wait == Wait::Turn {
            return cx.postpone(Job::Statement { slot, transaction });
        }
        if local.is_independent() {
            self.lock_waits.independent.insert(transaction, slot);
        }
        if let Wait::Rows(_) = wait {
            return;
        }
        if wait == Wait::Memory {
            return cx.pacing.throttle(Job::Write { slot, transaction });
        }
        cx.counters.lock_waits += 1;
        self.lock_waits.deadlines.insert((deadline, slot));

        self.search_deadlock(cx, slot);
    }

    /// Ends the wait of a statement, if it waits.
    #[inline]
    pub(super) fn take_wait(&mut self, cx: &mut Context, slot: u32) -> Option<Box<Waiting>> {
        let local = self.locals.get_mut(slot)?;
        let statement = local.statement.as_mut()?;
        cx.memory.release_from_statement(statement.held());
        let waiting = statement.waits.take()?;
        self.lock_waits.deadlines.remove(&(waiting.deadline, slot));
        if self.lock_waits.independent.get(&local.id) == Some(&slot) {
            self.lock_waits.independent.remove(&local.id);
        }
        Some(waiting)
    }

    /// Ends a statement before it is done, and withdraws its requests for locks. Others may have to be [woken](ParticipantState::wake).
    #[inline]
    pub(super) fn end_statement(
        &mut self,
        cx: &mut Context,
        write_sets: &mut WriteSets,
        slot: u32,
    ) -> Option<Statement> {
        self.locals.get(slot)?.statement.as_ref()?;
        self.ranges.cancel(slot, &mut self.woken);
        self.unbar(slot);
        match self.take_wait(cx, slot).map(|waiting| waiting.wait) {
            Some(Wait::Lock(lock)) => self.locks.cancel(lock, slot, &mut self.woken),
            Some(Wait::Decision(ticket)) => self.stop_observing(write_sets, ticket),
            Some(Wait::Turn | Wait::Memory | Wait::Rows(_)) | None => {}
        }
        self.locals.get_mut(slot)?.statement.take()
    }

    fn stop_observing(&mut self, write_sets: &mut WriteSets, ticket: u64) {
        let Some(Blocked { blockers, .. }) = self.lock_waits.blocked.remove(&ticket) else {
            return;
        };
        match blockers[0].0 {
            Blocker::Lock(lock, _) => self.locks.forget(lock, ticket),
            Blocker::Range(range) => self.ranges.forget(range, ticket),
            Blocker::Transaction(other) => self.metadata.forget(other, ticket),
            Blocker::Writer(writer) => {
                self.lock_waits.barred.get_mut(&writer).map(|barred| barred.observers.remove(&ticket));
            }
            Blocker::WriteSet(slot) => write_sets.forget(slot, ticket),
        }
    }

    /// The slots of the transactions that must end, or stop waiting, before this one can go on.
    ///
    /// Earlier waiters for a key are left out. A transaction waits for one lock at a time, so they wait only for the holders too.
    pub(super) fn blockers(&self, slot: u32) -> SmallVec<[u32; 4]> {
        match self.locals.get(slot).and_then(|local| local.waiting()).map(|waiting| waiting.wait) {
            Some(Wait::Lock(lock)) if self.locks.is_waiting(lock, slot) => {
                self.locks.holders(lock).filter(|holder| *holder != slot).collect()
            }
            Some(Wait::Decision(ticket)) => {
                let Some(Blocked { blockers, .. }) = self.lock_waits.blocked.get(&ticket) else {
                    return SmallVec::new();
                };
                let current = blockers.iter().filter(|(blocker, owner)| self.owner(*blocker) == *owner);
                current.filter_map(|(_, owner)| owner.map(|owner| owner.slot)).collect()
            }
            _ => SmallVec::new(),
        }
    }

    /// The answer to [`Subject::LOCK_WAITS`](twofold_proto::message::Subject::LOCK_WAITS).
    pub fn report_waits(&self, cx: &Context) -> impl Iterator<Item = WaitReport> {
        self.lock_waits.deadlines.iter().filter_map(|&(_, slot)| self.report_wait(cx, slot))
    }

    /// The lock that a transaction waits for, and its blockers.
    fn report_wait(&self, cx: &Context, slot: u32) -> Option<WaitReport> {
        let local = self.locals.get(slot)?;
        let operation = local.waiting_operation()?;
        let is_exclusive = operation.lock == LockMode::Exclusive || operation.writes();
        let (table, partition, lock) = match local.waiting()?.wait {
            Wait::Lock(lock) => {
                let key = self.locks.key(lock);
                (key.table, key.partition, AwaitedLock::Key { key: key.key.to_vec(), is_exclusive })
            }
            Wait::Decision(ticket) => {
                let lock = match self.lock_waits.blocked.get(&ticket)?.blockers[0].0 {
                    Blocker::Transaction(_) => AwaitedLock::Table,
                    _ if operation.kind == OperationKind::LockRange => AwaitedLock::Range,
                    _ => AwaitedLock::Key { key: operation.key.to_vec(), is_exclusive },
                };
                (operation.table, operation.hash.partition(cx.config.partitions), lock)
            }
            Wait::Turn | Wait::Memory | Wait::Rows(_) => return None,
        };
        let blockers =
            self.blockers(slot).into_iter().filter_map(|blocker| Some(self.locals.get(blocker)?.id));
        Some(WaitReport { table, partition, lock, waiter: local.id, blockers: blockers.collect() })
    }

    pub(super) fn owner(&self, blocker: Blocker) -> Option<Owner> {
        let (slot, tag) = match blocker {
            Blocker::Lock(lock, holder) if self.locks.is_exclusive_to(lock, holder) => {
                (holder, self.locks.key(lock).tag)
            }
            Blocker::Range(range) => (self.ranges.get(range)?.owner, 0),
            Blocker::Writer(writer) if self.lock_waits.barred.contains_key(&writer) => (writer, 0),
            Blocker::Transaction(other) => (other, 0),
            Blocker::Lock(..) | Blocker::Writer(_) | Blocker::WriteSet(_) => return None,
        };
        Some(Owner { slot, transaction: self.locals.get(slot)?.id, tag })
    }

    /// Fails the statements that have waited for too long.
    pub fn time_out_lock_waits(&mut self, cx: &mut Context, write_sets: &mut WriteSets) {
        while let Some(&(deadline, slot)) = self.lock_waits.deadlines.first()
            && deadline <= cx.now
        {
            // Its client knows that the holder has committed, and does not expect to wait for it at all.
            let is_prepared = |holder: &u32| self.locals.get(*holder).is_some_and(|local| local.prepared);
            let is_applying =
                !write_sets.unapplied().is_empty() && self.blockers(slot).iter().all(is_prepared);
            let statement = self.locals.get_mut(slot).and_then(|local| local.statement.as_mut());
            let waiting = statement
                .and_then(|statement| statement.waits.as_mut())
                .expect("a deadline ends with its wait");
            if is_applying {
                waiting.deadline = cx.now + APPLY_GRACE;
                self.lock_waits.deadlines.pop_first();
                self.lock_waits.deadlines.insert((waiting.deadline, slot));
                continue;
            }
            cx.counters.lock_timeouts += 1;
            let text = format!("timed out waiting for {}", self.wait_text(cx, slot));
            self.statement_failed(
                cx,
                write_sets,
                slot,
                None,
                true,
                Error::new(ErrorCode::LockWaitTimeout, text),
            );
        }
    }

    /// What a transaction waits for, for an error message.
    pub(super) fn wait_text(&self, cx: &Context, slot: u32) -> String {
        match self.locals.get(slot).and_then(|local| local.waiting()).map(|waiting| waiting.wait) {
            Some(Wait::Lock(lock)) => {
                format!("the lock on {}", cx.row_text(&self.locks.key(lock)))
            }
            _ => "another transaction that writes or has read the same rows".into(),
        }
    }
}
