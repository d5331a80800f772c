//! The leaves of an ordered index. A leaf stores the bytes that all its keys begin with once, and the next eight in each slot.
//!
//! Only keys with equal slots are compared by reading their rows.

use std::ops::Deref;

use twofold_proto::{
    ids::{Epoch, PartitionId},
    prefetch,
};

use super::Keys;
use crate::arena::{Arena, RowId};

/// Entries of a leaf, past which it is split. Few in tests, so that small tables have many leaves.
pub(super) const LEAF_MAX: usize = if cfg!(test) { 8 } else { 256 };
const SLOT_BYTES: usize = size_of::<u64>();

/// A row's place in an index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Entry {
    /// The bytes of its key that follow the leaf's prefix, padded with zeros.
    slot: u64,
    pub row: RowId,
    pub partition: PartitionId,
}

const _: () = assert!(size_of::<Entry>() == 16);

#[inline]
fn slot_of(rest: &[u8]) -> u64 {
    let mut bytes = [0; SLOT_BYTES];
    let length = rest.len().min(SLOT_BYTES);
    bytes[..length].copy_from_slice(&rest[..length]);
    u64::from_be_bytes(bytes)
}

pub(super) fn common_length(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

/// A key, prepared for comparisons with the entries of one leaf.
pub(super) struct Sought<'k> {
    bytes: &'k [u8],
    slot: u64,
    /// Whether the entries with an equal slot are below the key, if that is known without their rows.
    are_ties_below: Option<bool>,
}

impl Sought<'_> {
    #[inline]
    pub fn is_above(&self, entry: &Entry, keys: &Keys, arena: &Arena, scratch: &mut Vec<u8>) -> bool {
        if entry.slot != self.slot {
            return entry.slot < self.slot;
        }
        self.are_ties_below.unwrap_or_else(|| keys.of_row(arena.row(entry.row), scratch) < self.bytes)
    }
}

/// Entries in ascending order.
#[derive(Debug, Default)]
pub(super) struct Leaf {
    /// Every key begins with these bytes. They may have more in common.
    prefix: Box<[u8]>,
    entries: Vec<Entry>,
    /// No later commit has removed an entry between its bounds. Splits and joins pass this on.
    pub removal: Epoch,
}

impl Deref for Leaf {
    type Target = [Entry];

    #[inline]
    fn deref(&self) -> &[Entry] {
        &self.entries
    }
}

impl Leaf {
    /// The memory that it has allocated.
    pub fn bytes(&self) -> usize {
        self.prefix.len() + self.entries.capacity() * size_of::<Entry>()
    }

    /// The rest of a key that begins with the prefix.
    #[inline]
    fn strip_prefix<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        // An empty prefix has no memory. With AVX-512, `memcmp` still loads from its address under a mask, which is very slow.
        if self.prefix.is_empty() { Some(key) } else { key.strip_prefix(&*self.prefix) }
    }

    #[inline]
    pub fn sought<'k>(&self, bytes: &'k [u8]) -> Sought<'k> {
        let (slot, are_ties_below) = match self.strip_prefix(bytes) {
            // A tie begins with a key that fits into the slot, unless the key's last zeros are the tie's padding.
            Some(rest) => {
                (slot_of(rest), (rest.len() <= SLOT_BYTES && rest.last() != Some(&0)).then_some(false))
            }
            None if bytes < &*self.prefix => (0, Some(false)),
            None => (u64::MAX, Some(true)),
        };
        Sought { bytes, slot, are_ties_below }
    }

    /// The position of the first entry whose slot is not below `slot`, and the entries that have this slot.
    ///
    /// A leaf is seldom cached. A binary search would wait for each cache miss in turn, while the loads of each pass here overlap.
    #[inline]
    fn ties(&self, slot: u64) -> (usize, &[Entry]) {
        const STRIDE: usize = LEAF_MAX.isqrt();
        let run = STRIDE * self.chunks_exact(STRIDE).filter(|run| run[STRIDE - 1].slot < slot).count();
        let start = run + self[run..].iter().take(STRIDE).filter(|entry| entry.slot < slot).count();
        // A slot is usually unique, which spares the rest of the leaf.
        let rest = match &self[start..] {
            [first, second, ..] if second.slot != slot => std::slice::from_ref(first),
            rest => rest,
        };
        (start, &rest[..rest.partition_point(|entry| entry.slot == slot)])
    }

    /// The number of entries below a bound.
    pub fn count_below(&self, bound: &[u8], keys: &Keys, arena: &Arena, scratch: &mut Vec<u8>) -> usize {
        let sought = self.sought(bound);
        let (start, ties) = self.ties(sought.slot);
        start + ties.partition_point(|entry| sought.is_above(entry, keys, arena, scratch))
    }

    /// The position of a key's entry, or else the one at which it belongs.
    pub fn search(&self, key: &[u8], keys: &Keys, arena: &Arena) -> Result<usize, usize> {
        let Some(rest) = self.strip_prefix(key) else {
            return Err(if key < &*self.prefix { 0 } else { self.len() });
        };
        let (start, ties) = self.ties(slot_of(rest));
        let mut scratch = Vec::new();
        let mut compare = |entry: &Entry| keys.of_row(arena.row(entry.row), &mut scratch).cmp(key);
        // Keys often ascend, so the last entry is tried first.
        let Some((last, others)) = ties.split_last() else { return Err(start) };
        match compare(last) {
            std::cmp::Ordering::Less => Err(start + ties.len()),
            std::cmp::Ordering::Equal => Ok(start + others.len()),
            std::cmp::Ordering::Greater => {
                others.binary_search_by(compare).map(|at| start + at).map_err(|at| start + at)
            }
        }
    }

    /// The position of the entry of a row that has this key. No row is read.
    pub fn position(&self, key: &[u8], row: RowId) -> Option<usize> {
        let (start, ties) = self.ties(slot_of(self.strip_prefix(key)?));
        ties.iter().position(|entry| entry.row == row).map(|at| start + at)
    }

    pub fn set_row(&mut self, at: usize, row: RowId) {
        self.entries[at].row = row;
    }

    pub fn insert(&mut self, at: usize, key: &[u8], row: RowId, partition: PartitionId) {
        self.shorten_prefix(common_length(&self.prefix, key));
        if self.len() == self.entries.capacity() {
            self.entries.reserve_exact(self.len() / 8 + 4);
        }
        self.entries.insert(at, Entry { slot: slot_of(&key[self.prefix.len()..]), row, partition });
    }

    pub fn remove(&mut self, at: usize, epoch: Epoch) {
        self.entries.remove(at);
        self.removal = epoch.max(self.removal);
    }

    /// Releases spare capacity if there is much.
    pub fn trim(&mut self) {
        if self.entries.capacity() > self.len() + self.len() / 3 + 8 {
            self.entries.shrink_to(self.len() + 4);
        }
    }

    /// Moves the end of the prefix into the slots. No row is read.
    fn shorten_prefix(&mut self, length: usize) {
        let moved = &self.prefix[length..];
        if moved.is_empty() {
            return;
        }
        let (head, shift) = (slot_of(moved), 8 * moved.len().min(SLOT_BYTES) as u32);
        for entry in &mut self.entries {
            entry.slot = head | entry.slot.checked_shr(shift).unwrap_or(0);
        }
        self.prefix = self.prefix[..length].into();
    }

    /// Whether some entries can be told apart only by reading their rows.
    pub fn has_ties(&self) -> bool {
        self.windows(2).any(|pair| pair[0].slot == pair[1].slot)
    }

    /// Takes the longest possible prefix. That reads every row, so it is done only if slots are equal and would gain a byte.
    fn lengthen_prefix(&mut self, keys: &Keys, arena: &Arena) {
        let (true, [first, .., last]) = (self.has_ties(), &self[..]) else { return };
        let (mut scratch, mut other) = (Vec::new(), Vec::new());
        let first = keys.of_row(arena.row(first.row), &mut scratch);
        let length = common_length(first, keys.of_row(arena.row(last.row), &mut other));
        if length == self.prefix.len() {
            return;
        }
        self.prefix = first[..length].into();
        self.iter().for_each(|entry| prefetch::line(&arena.cell(entry.row)[0]));
        for entry in &mut self.entries {
            entry.slot = slot_of(&keys.of_row(arena.row(entry.row), &mut scratch)[length..]);
        }
    }

    /// Returns the upper half of a leaf that is too full. The rows of all its entries must be stored.
    pub fn split(&mut self, keys: &Keys, arena: &Arena) -> Leaf {
        let entries = self.entries.split_off(LEAF_MAX / 2);
        let mut upper = Leaf { prefix: self.prefix.clone(), entries, removal: self.removal };
        self.entries.shrink_to_fit();
        self.lengthen_prefix(keys, arena);
        upper.lengthen_prefix(keys, arena);
        upper
    }

    /// Adds the entries of the next leaf.
    pub fn append(&mut self, mut upper: Leaf) {
        if self.is_empty() {
            self.prefix.clone_from(&upper.prefix);
        } else if !upper.is_empty() {
            let length = common_length(&self.prefix, &upper.prefix);
            self.shorten_prefix(length);
            upper.shorten_prefix(length);
        }
        self.removal = upper.removal.max(self.removal);
        self.entries.reserve_exact(upper.len());
        self.entries.extend_from_slice(&upper);
    }

    /// Panics unless the entry's slot is right for this key.
    pub fn check_slot(&self, entry: &Entry, key: &[u8]) {
        assert_eq!(key.strip_prefix(&*self.prefix).map(slot_of), Some(entry.slot), "the slot of {key:?}");
    }
}
