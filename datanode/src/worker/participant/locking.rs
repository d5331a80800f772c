//! Takes key locks, and takes them away.

use twofold_proto::{
    error::Error,
    ids::PartitionId,
    message::{Kind, WhenLocked, WoundOrd},
    operation::{LockMode, OperationRef, range_write::is_range_write},
};
use twofold_storage::lock::{Acquired, LockId, LockKey, Mode};

use super::{
    ParticipantState,
    children::is_search,
    local::{LOCKED_KEY_BYTES, Origin, Taken, Wait},
    statement::Progress,
};
use crate::worker::{Worker, context::Context, replica::WriteSets, tasks::Task};

impl Worker {
    /// Locks a key for an operation, or returns how the operation goes on without the lock.
    pub(in crate::worker) fn lock(
        &mut self,
        slot: u32,
        index: u16,
        key: &LockKey<'_>,
        mode: Mode,
    ) -> Result<Result<LockId, Progress>, Error> {
        self.batches.promote_key(&mut self.cx, &mut self.participant, &mut self.write_sets, key);
        let local = self.participant.locals.get(slot).expect("it runs");
        if let Err(error) = self.check_transaction_memory(local, LOCKED_KEY_BYTES)
            && self.participant.locks.find(key).is_none()
        {
            return Err(error);
        }
        let is_tentative = local.statement.as_ref().is_some_and(|statement| statement.tentative);
        let mut held = None;
        if is_tentative || local.options().when_locked != WhenLocked::Wait {
            let is_free;
            (is_free, held) = self.participant.locks.peek(key, slot, mode);
            // The client of a prepared holder may know that it has committed, so its lock must not count as taken.
            if !is_free && (is_tentative || !self.participant.locks.is_ending(key, slot)) {
                return Ok(Err(Progress::Conflict(None)));
            }
        }
        match self.participant.locks.acquire(key, slot, mode) {
            Acquired::Granted(lock) => {
                let local = self.participant.locals.get_mut(slot).expect("it runs");
                local.hold(slot, lock, &mut self.participant.locks);
                if is_tentative {
                    local.record_step(index, key.partition, Taken::Key(lock, held));
                }
                Ok(Ok(lock))
            }
            Acquired::Waits(lock) => {
                // The key's holder may be waiting behind this write for a range.
                self.participant.unbar(slot);
                self.participant.wake(&mut self.cx);
                Ok(Err(Progress::Waits(Wait::Lock(lock))))
            }
        }
    }
}

impl ParticipantState {
    /// Takes all its locks from a transaction that is not prepared in this partition, for good.
    pub fn take_locks(
        &mut self,
        cx: &mut Context,
        write_sets: &mut WriteSets,
        slot: u32,
        partition: PartitionId,
        error: Error,
    ) {
        let local = self.locals.get(slot).expect("holders exist");
        if !local.prepared {
            return self.fail_local(cx, write_sets, slot, error);
        }
        // In another partition of this worker only: here it will refuse.
        if let Origin::Coordinated(coordinator) = local.origin {
            self.refused.insert(local.id, (coordinator, error));
        }
        self.release_partition(cx, write_sets, slot, partition);
    }

    /// Ends a local transaction that is not prepared, and tells its TC; whatever else comes of it is refused.
    pub(super) fn fail_local(
        &mut self,
        cx: &mut Context,
        write_sets: &mut WriteSets,
        slot: u32,
        error: Error,
    ) {
        let local = self.locals.get(slot).expect("it is to fail");
        assert!(!local.prepared, "a prepared transaction fails only by decision: {local:?}");
        let (id, origin) = (local.id, local.origin);
        match origin {
            Origin::Coordinated(coordinator) => {
                self.refused.insert(id, (coordinator, error.clone()));
                let wound = WoundOrd { transaction: id, error };
                if coordinator.endpoint == cx.own {
                    cx.tasks.push_back(Task::Wounded(wound));
                } else if let Some(&link) = cx.peers.data_links().get(&coordinator.endpoint) {
                    cx.send_control(link, Kind::WoundOrd, &wound);
                }
            }
            Origin::Independent { client, request, .. } => cx.refuse_operation(client, request, &error),
            Origin::Housekeeping => {}
        }
        self.end_local(cx, write_sets, slot);
    }

    /// The lock and the slot of a key's writer that may be committed already: a read without a lock waits for the decision.
    pub fn undecided(
        &self,
        cx: &Context,
        write_sets: &WriteSets,
        key: &LockKey<'_>,
    ) -> Option<(LockId, u32)> {
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::ReadThroughPrepared) {
            return None;
        }
        let lock = self.locks.find(key)?;
        let (owner, prepared) = self.locks.exclusive(lock)?;
        let local = self.locals.get(owner).filter(|_| prepared)?;
        let here = local.partitions.get(key.partition)?;
        here.write_set.filter(|&slot| write_sets.may_be_committed(cx, slot)).map(|_| (lock, owner))
    }
}

/// How an operation locks its key.
pub(in crate::worker) fn lock_mode(operation: &OperationRef<'_>, serializable: bool) -> Option<Mode> {
    match operation.lock {
        _ if operation.writes() => Some(Mode::Exclusive),
        LockMode::Shared if is_search(operation) || is_range_write(operation) => None,
        LockMode::Exclusive => Some(Mode::Exclusive),
        LockMode::Shared => Some(Mode::Shared),
        LockMode::None => serializable.then_some(Mode::Shared),
    }
}
