//! The participant: transactions at the primaries of their rows, with their locks and pending versions.
//!
//! | module | responsibility |
//! |---|---|
//! | `local` | what one transaction has here |
//! | `statement` | running a statement's operations; each takes the path in [`super::write`] |
//! | `independent` | single-row autocommit writes that are not batched |
//! | `housekeeping` | transactions that no client has asked for |
//! | `locking`, `intents`, `release` | key locks: taking them, taking weaker ones, and giving them up early |
//! | `ranges`, `metadata_locks` | locks on ranges and on tables |
//! | `locking_scan`, `children` | scans that see locked and uncommitted rows |
//! | `range_write` | writes of the rows that the worker finds in an index |
//! | `lock_wait`, `deadlock` | statements that wait |
//! | `pending` | results, follow-ups and pending versions |
//! | `prepare`, `answers` | Prepare and the decision |
//! | `blind` | operations that arrive with their Prepare |
//! | `unwind` | undoing statements and releasing locks |
//! | `handover` | changes of primaries and coordinators |

mod answers;
mod blind;
mod children;
mod deadlock;
mod handover;
mod housekeeping;
mod independent;
mod intents;
mod local;
mod lock_wait;
mod locking;
mod locking_scan;
mod metadata_locks;
mod pending;
mod prepare;
mod range_write;
mod ranges;
mod release;
mod statement;
mod unwind;

use std::collections::{BTreeMap, VecDeque};

use twofold_proto::{error::Error, ids::TransactionId, message::Coordinator};
use twofold_storage::{
    lock::{LockId, LockTable, Woken},
    range_lock::RangeLocks,
};

pub(super) use self::{
    answers::{decided_everywhere, send_prepare_conf},
    blind::BlindPart,
    children::{Found, is_search, search},
    local::{HeldTable, LOCKED_KEY_BYTES, Local, LocalPartition, Origin, Wait, reservation},
    lock_wait::Blocker,
    locking::lock_mode,
    locking_scan::unexaminable,
    statement::{PACED, Progress, Results, parse_operation, parse_result, results_too_large},
};
use self::{local::Statement, lock_wait::LockWaits, metadata_locks::MetadataLocks};
use super::{
    context::Context,
    slab::{Slab, SpareBuffers},
};

/// The transactions that have locks or a statement at this worker. Other parts can read them, but change them only by methods.
///
/// Every owner and waiter in `locks`, `ranges`, `metadata` and `lock_waits` is the slot of a transaction in `locals`. A slot is not
/// reused until all its locks are released.
#[derive(Debug, Default)]
pub(super) struct ParticipantState {
    locals: Slab<Local>,
    /// The slots of those that have a coordinator and have not ended.
    local_ids: BTreeMap<TransactionId, u32>,
    locks: LockTable,
    ranges: RangeLocks,
    metadata: MetadataLocks,
    /// Waiters that a release has let through. Whoever releases a lock must have them [woken](ParticipantState::wake).
    woken: Woken,
    lock_waits: LockWaits,
    /// Locks that are released in slices, with the slots of their transactions.
    releasing: VecDeque<(u32, LocalPartition)>,
    /// Transactions that have lost what they had here, until their TCs have ended them; and why.
    refused: BTreeMap<TransactionId, (Coordinator, Error)>,
    spare_images: SpareBuffers,
    /// The sum of [`Local::pending_index_bytes`].
    pending_index_bytes: usize,
}

impl ParticipantState {
    #[inline]
    pub fn pending_index_bytes(&self) -> usize {
        self.pending_index_bytes
    }

    #[inline]
    pub fn locals(&self) -> &Slab<Local> {
        &self.locals
    }

    #[inline]
    pub fn locks(&self) -> &LockTable {
        &self.locks
    }

    #[inline]
    pub fn ranges(&self) -> &RangeLocks {
        &self.ranges
    }

    #[inline]
    pub fn metadata(&self) -> &MetadataLocks {
        &self.metadata
    }

    #[inline]
    pub fn lock_waits(&self) -> &LockWaits {
        &self.lock_waits
    }

    /// A transaction that has a coordinator.
    #[inline]
    pub fn find(&self, id: TransactionId) -> Option<&Local> {
        self.locals.get(*self.local_ids.get(&id)?)
    }

    pub fn is_idle(&self) -> bool {
        self.locals.is_empty() && self.locks.is_empty() && self.ranges.is_empty()
    }

    /// Whether locks are left to be released in slices.
    #[inline]
    pub fn is_releasing(&self) -> bool {
        !self.releasing.is_empty()
    }

    /// Has a `Task::Observer` with this ticket queued when an exclusive lock is released.
    pub fn observe_lock(&mut self, lock: LockId, ticket: u64) {
        self.locks.observe(lock, ticket);
    }

    /// Frees the memory of locks that are gone.
    pub fn shrink(&mut self) {
        self.locks.shrink();
    }

    /// The operations on the lock table since the last call.
    #[cfg(feature = "mutations")]
    pub fn take_lock_operations(&mut self) -> u64 {
        std::mem::take(&mut self.locks.operations)
    }

    /// Checks the invariants. Returns its shares of the pending, the reserved and the statement bytes.
    pub fn check(&self) -> (usize, usize, usize) {
        self.locks.check();
        self.ranges.check();
        let indexes = self.locals.iter().map(|(_, local)| local.pending_index_bytes());
        assert_eq!(
            indexes.sum::<usize>(),
            self.pending_index_bytes,
            "bytes of the indexes on pending versions"
        );
        for slot in self.metadata.slots() {
            assert!(
                self.locals.get(slot).is_some_and(|local| !local.has_ended),
                "metadata locks of slot {slot}"
            );
        }
        for (transaction, slot) in &self.local_ids {
            assert!(self.locals.get(*slot).is_some_and(|local| local.id == *transaction), "{transaction:?}");
        }
        for (&ticket, blocked) in &self.lock_waits.blocked {
            let local = self.locals.get(blocked.slot).filter(|local| local.id == blocked.transaction);
            let wait = local.and_then(|local| local.statement.as_ref()?.wait());
            assert_eq!(wait, Some(Wait::Decision(ticket)), "{blocked:?} waits for nothing");
        }
        let partitions = self.locals.iter().flat_map(|(_, local)| local.partitions.iter());
        let partitions = partitions.chain(self.releasing.iter().map(|(_, here)| here));
        let (pending, reserved) = partitions.fold((0, 0), |(bytes, reserved), here| {
            (bytes + here.bytes as usize, reserved + here.reserved as usize)
        });
        let waiting = self.locals.iter().filter_map(|(_, local)| local.statement.as_ref());
        (pending, reserved, waiting.map(Statement::held).sum())
    }

    fn begin_local(&mut self, cx: &mut Context, id: TransactionId, timestamp: u64, origin: Origin) -> u32 {
        let mut local = self.locals.recycled();
        local.reset(id, timestamp, origin);
        let indexed = !local.is_independent();
        let slot = self.locals.insert(local);
        if let Origin::Independent { client, .. } = origin {
            cx.peers.opened(client, 1);
        }
        if indexed {
            let replaced = self.local_ids.insert(id, slot);
            assert_eq!(replaced, None, "{id:?} is here twice");
        }
        slot
    }
}
