//! The memory of the lock table. It grows and shrinks in small pieces, because a transaction can lock millions of keys, and
//! copying or rehashing them all at once would stall the worker.

use hashbrown::HashTable;
use twofold_proto::ids::TableId;

use super::{Lock, LockKey};

/// Slots below this number serve ordinary load. They are in one array with one index, and are never given back.
const NEAR_SLOTS: u32 = if cfg!(test) { 2 } else { 1 << 15 };
/// The other slots are allocated in chunks of this size.
const CHUNK_SLOTS: u32 = if cfg!(test) { 2 } else { 1 << 12 };
/// Their index consists of this many hash tables.
const FAR_INDEXES: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Slots {
    near: Vec<Lock>,
    near_index: HashTable<u32>,
    near_free: Vec<u32>,
    far: Vec<Box<[Lock]>>,
    /// Each entry has its lock's hash, so that growing reads no locks. Complete while `far_taken` is not 0.
    far_indexes: Vec<HashTable<(u32, u32)>>,
    far_free: Vec<u32>,
    /// The far slots that have been handed out since they were last all free.
    far_taken: u32,
}

fn hash(table: TableId, tag: u32) -> u64 {
    (u64::from(table.0) << 32 | u64::from(tag)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// A key's index among the far ones, and its entry's hash before and after [`spread`].
fn far_place(table: TableId, tag: u32) -> (usize, u32, u64) {
    let short = (hash(table, tag) >> 32) as u32;
    (tag as usize % FAR_INDEXES, short, spread(short))
}

fn spread(short: u32) -> u64 {
    u64::from(short) << 32 | u64::from(short)
}

impl Slots {
    /// The number of slots in use.
    #[inline]
    pub fn len(&self) -> usize {
        self.near_index.len() + self.far_taken as usize - self.far_free.len()
    }

    /// No slot in use has this number or a higher one.
    pub fn end(&self) -> u32 {
        self.near.len() as u32 + self.far_taken
    }

    #[inline]
    pub fn get(&self, slot: u32) -> &Lock {
        self.near.get(slot as usize).unwrap_or_else(|| {
            let far = slot - NEAR_SLOTS;
            &self.far[(far / CHUNK_SLOTS) as usize][(far % CHUNK_SLOTS) as usize]
        })
    }

    #[inline]
    pub fn get_mut(&mut self, slot: u32) -> &mut Lock {
        self.near.get_mut(slot as usize).unwrap_or_else(|| {
            let far = slot - NEAR_SLOTS;
            &mut self.far[(far / CHUNK_SLOTS) as usize][(far % CHUNK_SLOTS) as usize]
        })
    }

    #[inline]
    pub fn find(&self, key: &LockKey<'_>) -> Option<u32> {
        if !self.near_index.is_empty()
            && let Some(&slot) =
                self.near_index.find(hash(key.table, key.tag), |&slot| self.near[slot as usize].is(key))
        {
            return Some(slot);
        }
        if self.far_taken == 0 {
            return None;
        }
        let (index, short, hash) = far_place(key.table, key.tag);
        let found =
            self.far_indexes[index].find(hash, |&(other, slot)| other == short && self.get(slot).is(key));
        found.map(|&(_, slot)| slot)
    }

    /// Takes a slot for a key that has none.
    pub fn insert(&mut self, key: &LockKey<'_>) -> u32 {
        let slot = self.near_free.pop().unwrap_or_else(|| self.take_new());
        self.get_mut(slot).assign(key);
        if slot < NEAR_SLOTS {
            let near = &self.near;
            self.near_index.insert_unique(hash(key.table, key.tag), slot, |&other| {
                let other = &near[other as usize];
                hash(other.table, other.tag)
            });
        } else {
            let (index, short, hash) = far_place(key.table, key.tag);
            self.far_indexes[index].insert_unique(hash, (short, slot), |&(short, _)| spread(short));
        }
        slot
    }

    fn take_new(&mut self) -> u32 {
        if self.near.len() < NEAR_SLOTS as usize {
            self.near.push(Lock::default());
            return self.near.len() as u32 - 1;
        }
        self.far_free.pop().unwrap_or_else(|| {
            if self.far_taken == self.far.len() as u32 * CHUNK_SLOTS {
                self.far.push((0..CHUNK_SLOTS).map(|_| Lock::default()).collect());
            }
            self.far_indexes.resize_with(FAR_INDEXES, HashTable::new);
            self.far_taken += 1;
            NEAR_SLOTS + self.far_taken - 1
        })
    }

    pub fn remove(&mut self, slot: u32) {
        let &Lock { table, tag, .. } = self.get(slot);
        if slot < NEAR_SLOTS {
            let entry = self.near_index.find_entry(hash(table, tag), |&other| other == slot);
            entry.expect("every lock is indexed").remove();
            return self.near_free.push(slot);
        }
        let (index, _, hash) = far_place(table, tag);
        let entry = self.far_indexes[index].find_entry(hash, |&(_, other)| other == slot);
        entry.expect("every lock is indexed").remove();
        self.far_free.push(slot);
    }

    /// Frees some of the memory that a large transaction has left behind.
    pub fn shrink(&mut self) {
        if self.far_free.len() == self.far_taken as usize {
            (self.far_free, self.far_taken) = (Vec::new(), 0);
            self.far.truncate(self.far.len().saturating_sub(4));
            self.far_indexes.truncate(self.far_indexes.len().saturating_sub(32));
        }
    }
}
