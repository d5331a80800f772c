//! A worker's shared and exclusive key locks. A key can be locked whether or not its row exists.
//!
//! Requests are granted first come, first served, and the caller must detect deadlocks.

use std::collections::BTreeSet;

use smallvec::SmallVec;
use twofold_proto::{
    ids::{PartitionId, TableId, TransactionId},
    prefetch,
};

mod slots;

use slots::Slots;

/// The approximate size of one lock and its index entry, in bytes.
pub const LOCK_BYTES: usize = size_of::<Lock>() + 24;

/// How a key is locked.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Mode {
    /// Compatible with other shared locks.
    Shared,
    /// Compatible with nothing.
    Exclusive,
}

/// Whose lock: the slot of the worker's local transaction.
pub type Owner = u32;

/// When the transaction began, and its id to break ties: the smaller is older.
pub type Age = (u64, TransactionId);

/// A lock that exists; valid until its last holder, waiter and observer has left.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LockId(u32);

/// Which key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LockKey<'a> {
    /// Its table.
    pub table: TableId,
    /// Its partition.
    pub partition: PartitionId,
    /// Its tag in the hash index.
    pub tag: u32,
    /// Its encoding.
    pub key: &'a [u8],
}

/// The answer to a request for a lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acquired {
    /// It is held now, in this mode or a stronger one.
    Granted(LockId),
    /// The request stands in the queue.
    Waits(LockId),
}

/// What a change let through; the caller owns the buffer and reuses it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Woken {
    /// Waiters that hold the lock now.
    pub granted: Vec<(LockId, Owner)>,
    /// Tickets of observers of a lock that is exclusive no more.
    pub observers: Vec<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Holder {
    owner: Owner,
    mode: Mode,
    prepared: bool,
    /// See [`LockTable::list`].
    listed: bool,
    /// See [`LockTable::list_at`].
    since: u64,
    /// The position at which the hold became exclusive, or [`NEVER`].
    exclusive_since: u64,
}

const NEVER: u64 = u64::MAX;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Waiter {
    owner: Owner,
    mode: Mode,
}

/// Those who wait for a lock.
#[derive(Debug, Default)]
struct Queue {
    /// In the order in which they will be granted.
    waiters: Vec<Waiter>,
    observers: BTreeSet<u64>,
}

impl Queue {
    fn is_empty(&self) -> bool {
        self.waiters.is_empty() && self.observers.is_empty()
    }
}

#[derive(Debug, Default)]
#[repr(align(64))]
struct Lock {
    table: TableId,
    partition: PartitionId,
    tag: u32,
    key: SmallVec<[u8; 24]>,
    holders: SmallVec<[Holder; 1]>,
    /// Who wants to know of it, if anybody does: of most locks nobody.
    queue: Option<Box<Queue>>,
    /// The exclusive holder's newest pending write of the key, in the caller's numbering.
    pending: Option<u32>,
}

impl Lock {
    fn is(&self, key: &LockKey<'_>) -> bool {
        // After a partition move, a worker can hold several copies of a fully replicated row.
        self.tag == key.tag
            && self.table == key.table
            && self.partition == key.partition
            && self.key[..] == *key.key
    }

    fn assign(&mut self, key: &LockKey<'_>) {
        assert!(self.is_unused(), "a lock in use was free: {self:?}");
        (self.table, self.partition, self.tag, self.pending) = (key.table, key.partition, key.tag, None);
        self.key.clear();
        self.key.extend_from_slice(key.key);
    }

    fn mode_of(&self, owner: Owner) -> Option<Mode> {
        self.holders.iter().find(|holder| holder.owner == owner).map(|holder| holder.mode)
    }

    /// Whether a request is granted at once in arrival order. An upgrade passes the queue, which waits for it anyway.
    fn admits(&self, owner: Owner, mode: Mode) -> bool {
        self.compatible(owner, mode) && (self.waiters().is_empty() || self.mode_of(owner).is_some())
    }

    fn prefetch(&self) {
        prefetch::line(&self.tag);
        prefetch::line(&self.holders);
        prefetch::line(&self.queue);
        prefetch::line(&self.key);
        prefetch::line(&self.pending);
    }

    fn is_unused(&self) -> bool {
        self.holders.is_empty() && self.queue.as_ref().is_none_or(|queue| queue.is_empty())
    }

    fn waiters(&self) -> &[Waiter] {
        self.queue.as_ref().map_or(&[], |queue| &queue.waiters)
    }

    fn queue(&mut self) -> &mut Queue {
        self.queue.get_or_insert_default()
    }

    fn compatible(&self, owner: Owner, mode: Mode) -> bool {
        self.holders
            .iter()
            .all(|holder| holder.owner == owner || (mode == Mode::Shared && holder.mode == Mode::Shared))
    }
}

/// The locks of one worker.
#[derive(Debug, Default)]
pub struct LockTable {
    slots: Slots,

    /// For the simulator: how often a lock was requested, prepared or released.
    #[cfg(feature = "mutations")]
    pub operations: u64,
}

impl LockTable {
    /// No locks.
    pub fn new() -> LockTable {
        LockTable::default()
    }

    /// Frees some of the memory that a large transaction has left behind.
    pub fn shrink(&mut self) {
        self.slots.shrink();
    }

    /// How many keys are locked, waited for or observed.
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Whether none is.
    pub fn is_empty(&self) -> bool {
        self.slots.len() == 0
    }

    /// The lock on a key, if there is one.
    #[inline]
    pub fn find(&self, key: &LockKey<'_>) -> Option<LockId> {
        self.slots.find(key).map(LockId)
    }

    /// Has these locks brought into the cache.
    pub fn prefetch(&self, locks: impl Iterator<Item = LockId>) {
        locks.for_each(|id| self.slots.get(id.0).prefetch());
    }

    /// Asks for a lock. An owner has at most one request waiting.
    pub fn acquire(&mut self, key: &LockKey<'_>, owner: Owner, mode: Mode) -> Acquired {
        #[cfg(feature = "mutations")]
        {
            self.operations += 1;
        }
        let id = self.find(key).unwrap_or_else(|| LockId(self.slots.insert(key)));
        let lock = self.slots.get_mut(id.0);
        if lock.holders.iter().any(|holder| holder.owner == owner && holder.mode >= mode) {
            return Acquired::Granted(id);
        }
        if lock.admits(owner, mode) {
            Self::hold(lock, owner, mode);
            return Acquired::Granted(id);
        }
        let place = if lock.mode_of(owner).is_some() { 0 } else { lock.waiters().len() };
        lock.queue().waiters.insert(place, Waiter { owner, mode });
        Acquired::Waits(id)
    }

    /// Whether [`LockTable::acquire`] would grant a request at once, and the mode in which the owner holds the key already.
    pub fn peek(&self, key: &LockKey<'_>, owner: Owner, mode: Mode) -> (bool, Option<Mode>) {
        let lock = self.slots.find(key).map(|slot| self.slots.get(slot));
        lock.map_or((true, None), |lock| (lock.admits(owner, mode), lock.mode_of(owner)))
    }

    /// Notes that the owner has put a lock that it holds on its list. Returns false if it had done so before. The first call also records
    /// a position in the owner's transaction.
    #[inline]
    pub fn list_at(&mut self, id: LockId, owner: Owner, position: u64) -> bool {
        let mut holders = self.slots.get_mut(id.0).holders.iter_mut();
        let Some(holder) = holders.find(|holder| holder.owner == owner) else { return false };
        if holder.mode == Mode::Exclusive {
            holder.exclusive_since = holder.exclusive_since.min(position);
        }
        if holder.listed {
            return false;
        }
        (holder.listed, holder.since) = (true, position);
        true
    }

    /// That position, if the owner holds the lock.
    pub fn held_since(&self, id: LockId, owner: Owner) -> Option<u64> {
        self.slots.get(id.0).holders.iter().find(|holder| holder.owner == owner).map(|holder| holder.since)
    }

    /// The position at which the owner first held the lock exclusively, if it does.
    pub fn exclusive_since(&self, id: LockId, owner: Owner) -> Option<u64> {
        let holder = self.slots.get(id.0).holders.iter().find(|holder| holder.owner == owner)?;
        Some(holder.exclusive_since).filter(|since| *since != NEVER)
    }

    /// Turns an exclusive lock without a pending write into a shared one, and says who can go on.
    pub fn downgrade(&mut self, id: LockId, woken: &mut Woken) {
        let lock = self.slots.get_mut(id.0);
        lock.holders
            .iter_mut()
            .for_each(|holder| (holder.mode, holder.exclusive_since) = (Mode::Shared, NEVER));
        if let Some(queue) = &mut lock.queue {
            woken.observers.extend(std::mem::take(&mut queue.observers));
        }
        self.grant(id, woken);
    }

    /// Whether a key has no waiters, and all its holders but this owner are prepared: it is about to be free.
    pub fn is_ending(&self, key: &LockKey<'_>, owner: Owner) -> bool {
        let lock = self.slots.find(key).map(|slot| self.slots.get(slot));
        lock.is_none_or(|lock| {
            lock.waiters().is_empty()
                && lock.holders.iter().all(|holder| holder.prepared || holder.owner == owner)
        })
    }

    /// Whether the owner's request for a lock is in its queue.
    pub fn is_waiting(&self, id: LockId, owner: Owner) -> bool {
        self.slots.get(id.0).waiters().iter().rev().any(|waiter| waiter.owner == owner)
    }

    /// Whether the owner holds a lock exclusively. The lock need not exist any more.
    pub fn is_exclusive_to(&self, id: LockId, owner: Owner) -> bool {
        id.0 < self.slots.end() && self.slots.get(id.0).mode_of(owner) == Some(Mode::Exclusive)
    }

    /// Turns the first request in a lock's queue from exclusive into shared, unless it is an upgrade. Returns whether it did.
    pub fn share_with_first(&mut self, id: LockId, woken: &mut Woken) -> bool {
        let lock = self.slots.get_mut(id.0);
        let is_new = lock
            .waiters()
            .first()
            .is_some_and(|first| first.mode == Mode::Exclusive && lock.mode_of(first.owner).is_none());
        if is_new {
            lock.queue().waiters[0].mode = Mode::Shared;
            self.grant(id, woken);
        }
        is_new
    }

    /// The owners in a lock's queue.
    pub fn waiters(&self, id: LockId) -> impl Iterator<Item = Owner> {
        self.slots.get(id.0).waiters().iter().map(|waiter| waiter.owner)
    }

    /// The first waiter for a lock, if only the queue keeps the owner from sharing it with the holders.
    pub fn queued_behind(&self, id: LockId, owner: Owner) -> Option<Owner> {
        let lock = self.slots.get(id.0);
        let (first, later) = lock.waiters().split_first()?;
        let is_compatible = lock.holders.iter().all(|holder| holder.mode == Mode::Shared)
            && later.iter().any(|waiter| waiter.owner == owner && waiter.mode == Mode::Shared);
        is_compatible.then_some(first.owner)
    }

    /// The holders of a lock.
    pub fn holders(&self, id: LockId) -> impl Iterator<Item = Owner> {
        self.slots.get(id.0).holders.iter().map(|holder| holder.owner)
    }

    fn hold(lock: &mut Lock, owner: Owner, mode: Mode) {
        match lock.holders.iter_mut().find(|holder| holder.owner == owner) {
            Some(holder) => holder.mode = holder.mode.max(mode),
            None => lock.holders.push(Holder {
                owner,
                mode,
                prepared: false,
                listed: false,
                since: 0,
                exclusive_since: NEVER,
            }),
        }
    }

    /// Takes a lock for a transaction that is prepared already: after a change of the primary, before anybody else.
    ///
    /// # Panics
    /// Panics if somebody holds it.
    pub fn hold_prepared(&mut self, key: &LockKey<'_>, owner: Owner, pending: u32) -> LockId {
        #[cfg(feature = "mutations")]
        {
            self.operations += 1;
        }
        let id = self.find(key).unwrap_or_else(|| LockId(self.slots.insert(key)));
        let lock = self.slots.get_mut(id.0);
        assert!(lock.holders.is_empty(), "two prepared transactions write one key: {lock:?}, {owner}");
        lock.holders.push(Holder {
            owner,
            mode: Mode::Exclusive,
            prepared: true,
            listed: true,
            since: 0,
            exclusive_since: 0,
        });
        lock.pending = Some(pending);
        id
    }

    /// Notes that the owner can no longer abort by itself.
    pub fn set_prepared(&mut self, id: LockId, owner: Owner) {
        #[cfg(feature = "mutations")]
        {
            self.operations += 1;
        }
        let lock = self.slots.get_mut(id.0);
        let holder = lock.holders.iter_mut().find(|holder| holder.owner == owner);
        holder.expect("only a holder prepares").prepared = true;
    }

    /// Gives the owner's hold up, and says who can go on.
    pub fn release(&mut self, id: LockId, owner: Owner, woken: &mut Woken) {
        #[cfg(feature = "mutations")]
        {
            self.operations += 1;
        }
        let lock = self.slots.get_mut(id.0);
        let Some(place) = lock.holders.iter().position(|holder| holder.owner == owner) else { return };
        let holder = lock.holders.swap_remove(place);
        if holder.mode == Mode::Exclusive {
            lock.pending = None;
            if let Some(queue) = &mut lock.queue {
                woken.observers.extend(std::mem::take(&mut queue.observers));
            }
        }
        self.grant(id, woken);
    }

    /// Takes the owner's request out of the queue, if it is there, and says who can go on.
    pub fn cancel(&mut self, id: LockId, owner: Owner, woken: &mut Woken) {
        let lock = self.slots.get_mut(id.0);
        let Some(place) = lock.waiters().iter().position(|waiter| waiter.owner == owner) else { return };
        lock.queue().waiters.remove(place);
        self.grant(id, woken);
    }

    fn grant(&mut self, id: LockId, woken: &mut Woken) {
        let lock = self.slots.get_mut(id.0);
        while let Some(&Waiter { owner, mode }) = lock.waiters().first() {
            if !lock.compatible(owner, mode) {
                break;
            }
            lock.queue().waiters.remove(0);
            Self::hold(lock, owner, mode);
            woken.granted.push((id, owner));
        }
        if lock.is_unused() {
            lock.queue = None;
            self.slots.remove(id.0);
        }
    }

    /// The exclusive holder, and whether it is prepared.
    pub fn exclusive(&self, id: LockId) -> Option<(Owner, bool)> {
        let lock = self.slots.get(id.0);
        lock.holders.iter().find(|holder| holder.mode == Mode::Exclusive).map(|h| (h.owner, h.prepared))
    }

    /// A ticket that comes back in [`Woken::observers`] when the exclusive holder releases the lock.
    pub fn observe(&mut self, id: LockId, ticket: u64) {
        self.slots.get_mut(id.0).queue().observers.insert(ticket);
    }

    /// The ticket is not to come back any more, if it has not yet.
    pub fn forget(&mut self, id: LockId, ticket: u64) {
        if let Some(queue) = &mut self.slots.get_mut(id.0).queue {
            queue.observers.remove(&ticket);
        }
    }

    /// The exclusive holder's newest pending write of the key.
    pub fn pending(&self, id: LockId) -> Option<u32> {
        self.slots.get(id.0).pending
    }

    /// Sets it.
    pub fn set_pending(&mut self, id: LockId, pending: Option<u32>) {
        self.slots.get_mut(id.0).pending = pending;
    }

    /// Which key is locked.
    pub fn key(&self, id: LockId) -> LockKey<'_> {
        let lock = self.slots.get(id.0);
        LockKey { table: lock.table, partition: lock.partition, tag: lock.tag, key: &lock.key }
    }

    /// How many slots there are, whether their locks exist or not.
    pub fn slots(&self) -> u32 {
        self.slots.end()
    }

    /// Who holds the lock of a slot, then who waits for it, in order; each with whether it holds it.
    pub fn claims(&self, slot: u32) -> impl Iterator<Item = (LockKey<'_>, Owner, Mode, bool)> {
        let key = self.key(LockId(slot));
        let lock = self.slots.get(slot);
        let holders = lock.holders.iter().map(|holder| (holder.owner, holder.mode, true));
        let waiters = lock.waiters().iter().map(|waiter| (waiter.owner, waiter.mode, false));
        holders.chain(waiters).map(move |(owner, mode, granted)| (key, owner, mode, granted))
    }

    /// Panics where an invariant is broken.
    pub fn check(&self) {
        let live = (0..self.slots.end()).map(|slot| self.slots.get(slot)).filter(|lock| !lock.is_unused());
        assert_eq!(live.clone().count(), self.slots.len(), "locks in use are those in the index");
        for lock in live {
            let exclusive = lock.holders.iter().any(|holder| holder.mode == Mode::Exclusive);
            assert!(!exclusive || lock.holders.len() == 1, "an exclusive lock is shared: {lock:?}");
            let is_stuck =
                lock.waiters().first().is_some_and(|first| lock.compatible(first.owner, first.mode));
            assert!(!is_stuck, "the first waiter could have the lock: {lock:?}");
        }
    }
}

#[cfg(test)]
mod tests {
    use twofold_proto::random::Random;

    use super::*;

    const KEY: LockKey<'_> = LockKey { table: TableId(1), partition: PartitionId(2), tag: 7, key: b"k" };

    #[test]
    fn shared_locks_go_together_and_exclusive_ones_alone() {
        let mut locks = LockTable::new();
        let Acquired::Granted(id) = locks.acquire(&KEY, 1, Mode::Shared) else { panic!() };
        assert_eq!(locks.acquire(&KEY, 2, Mode::Shared), Acquired::Granted(id));
        assert_eq!(locks.acquire(&KEY, 3, Mode::Exclusive), Acquired::Waits(id));
        assert_eq!(locks.acquire(&KEY, 4, Mode::Shared), Acquired::Waits(id), "behind an earlier waiter");
        let mut woken = Woken::default();
        locks.release(id, 1, &mut woken);
        assert_eq!(woken, Woken::default());
        locks.release(id, 2, &mut woken);
        assert_eq!(woken.granted, [(id, 3)]);
        locks.release(id, 3, &mut woken);
        locks.release(id, 4, &mut woken);
        assert!(locks.is_empty());
        locks.check();
    }

    #[test]
    fn requests_are_granted_in_order_and_upgrades_go_first() {
        let mut locks = LockTable::new();
        let Acquired::Granted(id) = locks.acquire(&KEY, 9, Mode::Shared) else { panic!() };
        assert_eq!(locks.acquire(&KEY, 8, Mode::Shared), Acquired::Granted(id));
        assert_eq!(locks.acquire(&KEY, 5, Mode::Exclusive), Acquired::Waits(id));
        assert_eq!(locks.peek(&KEY, 1, Mode::Shared), (false, None));
        assert_eq!(locks.acquire(&KEY, 1, Mode::Exclusive), Acquired::Waits(id));
        assert_eq!(locks.acquire(&KEY, 9, Mode::Exclusive), Acquired::Waits(id));
        let mut woken = Woken::default();
        for owner in [8, 9, 5] {
            locks.release(id, owner, &mut woken);
            locks.check();
        }
        assert_eq!(woken.granted, [(id, 9), (id, 5), (id, 1)]);
    }

    #[test]
    fn many_locks_are_found_and_their_memory_is_freed() {
        let mut locks = LockTable::new();
        for _ in 0..2 {
            let key = |tag| LockKey { tag, ..KEY };
            let ids: Vec<_> = (0..1000).map(|tag| locks.acquire(&key(tag), 1, Mode::Shared)).collect();
            assert_eq!(locks.len(), 1000);
            for (tag, acquired) in (0..).zip(ids) {
                let id = locks.find(&key(tag)).unwrap();
                assert_eq!(acquired, Acquired::Granted(id));
                locks.release(id, 1, &mut Woken::default());
                locks.shrink();
            }
            assert_eq!((locks.len(), locks.slots()), (0, 2));
        }
    }

    #[test]
    fn a_shared_holder_upgrades_when_alone() {
        let mut locks = LockTable::new();
        let Acquired::Granted(id) = locks.acquire(&KEY, 1, Mode::Shared) else { panic!() };
        locks.acquire(&KEY, 2, Mode::Shared);
        assert_eq!(locks.acquire(&KEY, 2, Mode::Exclusive), Acquired::Waits(id));

        let mut woken = Woken::default();
        locks.cancel(id, 2, &mut woken);
        locks.release(id, 2, &mut woken);
        assert_eq!(locks.acquire(&KEY, 1, Mode::Exclusive), Acquired::Granted(id));
        assert_eq!(locks.exclusive(id), Some((1, false)));
    }

    #[test]
    fn whatever_happens_everyone_who_waits_is_granted_in_the_end() {
        for seed in 0..200 {
            let mut random = Random::new(seed);
            let mut locks = LockTable::new();
            let keys: Vec<Vec<u8>> = (0..4u8).map(|key| vec![key]).collect();
            let mut held: Vec<Vec<LockId>> = vec![Vec::new(); 12];
            let mut waits: Vec<Option<LockId>> = vec![None; 12];
            let mut woken = Woken::default();
            for step in 0..500 {
                let owner = random.below(12) as usize;
                let leaves = random.one_in(4) || step > 400;
                if !leaves && waits[owner].is_none() {
                    let key = &keys[random.below(4) as usize];
                    let key = LockKey { tag: u32::from(key[0] / 2), key, ..KEY };
                    let mode = if random.one_in(2) { Mode::Shared } else { Mode::Exclusive };
                    match locks.acquire(&key, owner as u32, mode) {
                        Acquired::Granted(id) => held[owner].push(id),
                        Acquired::Waits(id) => waits[owner] = Some(id),
                    }
                }
                if leaves {
                    if let Some(id) = waits[owner].take() {
                        locks.cancel(id, owner as u32, &mut woken);
                    }
                    for id in std::mem::take(&mut held[owner]) {
                        locks.release(id, owner as u32, &mut woken);
                    }
                }
                for (id, owner) in woken.granted.drain(..) {
                    assert_eq!(waits[owner as usize].take(), Some(id));
                    held[owner as usize].push(id);
                }
                locks.check();
            }
            for owner in 0..12 {
                if let Some(id) = waits[owner].take() {
                    locks.cancel(id, owner as u32, &mut woken);
                }
                for id in std::mem::take(&mut held[owner]) {
                    locks.release(id, owner as u32, &mut woken);
                }
                for (id, owner) in woken.granted.drain(..) {
                    waits[owner as usize] = None;
                    held[owner as usize].push(id);
                }
            }
            assert!(locks.is_empty(), "seed {seed}");
        }
    }
}
