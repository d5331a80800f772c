//! Slots that are reused, with what they hold: buffers keep their capacity.

use smallvec::{Array, SmallVec};

/// Values by slot number.
#[derive(Debug)]
pub(super) struct Slab<T> {
    slots: Vec<Option<Box<T>>>,
    /// One bit for each slot that has a value. A large transaction leaves thousands of empty slots, and every scan lists the others.
    occupied: Vec<u64>,
    free: Vec<u32>,
    spare: Vec<Box<T>>,
}

/// Values kept for their buffers: what is under way at once in a busy worker.
const SPARE_MAX: usize = 8192;
/// A buffer of a spare value has this many bytes at most.
const SPARE_BYTES_MAX: usize = 2048;

/// Makes a buffer one of a spare value. What stands in it stays, so that it can be brought into the cache.
pub(super) fn spare(buffer: &mut Vec<u8>) {
    if buffer.capacity() > SPARE_BYTES_MAX {
        *buffer = Vec::new();
    }
}

/// Empty buffers for images. The last one given is taken first, while it is still in the cache.
#[derive(Debug, Default)]
pub(super) struct SpareBuffers(Vec<Vec<u8>>);

impl SpareBuffers {
    #[inline]
    pub fn give(&mut self, mut buffer: Vec<u8>) {
        if (1..=SPARE_BYTES_MAX).contains(&buffer.capacity()) && self.0.len() < SPARE_MAX {
            twofold_proto::prefetch::lines(&buffer);
            buffer.clear();
            self.0.push(buffer);
        }
    }

    #[inline]
    pub fn take(&mut self) -> Vec<u8> {
        self.0.pop().unwrap_or_default()
    }
}

/// Like [`spare`], for a list.
pub(super) fn spare_list<A: Array>(list: &mut SmallVec<A>) {
    if list.spilled() && list.capacity() * size_of::<A::Item>() > SPARE_BYTES_MAX {
        *list = SmallVec::new();
    }
}

impl<T> Default for Slab<T> {
    fn default() -> Slab<T> {
        Slab { slots: Vec::new(), occupied: Vec::new(), free: Vec::new(), spare: Vec::new() }
    }
}

impl<T: Default> Slab<T> {
    /// A value for a new slot: used before, or fresh. The caller resets it.
    pub fn recycled(&mut self) -> Box<T> {
        self.spare.pop().unwrap_or_default()
    }

    pub fn insert(&mut self, value: Box<T>) -> u32 {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.occupied.resize(self.slots.len().div_ceil(64), 0);
            (self.slots.len() - 1) as u32
        });
        self.slots[slot as usize] = Some(value);
        self.occupied[slot as usize / 64] |= 1 << (slot % 64);
        slot
    }

    pub fn remove(&mut self, slot: u32) -> Option<Box<T>> {
        let value = self.slots.get_mut(slot as usize)?.take()?;
        self.occupied[slot as usize / 64] &= !(1 << (slot % 64));
        self.free.push(slot);
        Some(value)
    }

    /// Keeps a removed value for its buffers.
    pub fn recycle(&mut self, value: Box<T>) {
        if self.spare.len() < SPARE_MAX {
            self.spare.push(value);
        }
    }

    #[inline]
    pub fn get(&self, slot: u32) -> Option<&T> {
        self.slots.get(slot as usize)?.as_deref()
    }

    #[inline]
    pub fn get_mut(&mut self, slot: u32) -> Option<&mut T> {
        self.slots.get_mut(slot as usize)?.as_deref_mut()
    }

    /// The values in the order of their slots.
    pub fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        let (mut words, mut end, mut bits, mut left) = (self.occupied.iter(), 0, 0, self.len());
        std::iter::from_fn(move || {
            left = left.checked_sub(1)?;
            while bits == 0 {
                (bits, end) = (*words.next()?, end + 64);
            }
            let slot = end - 64 + u64::trailing_zeros(bits);
            bits &= bits - 1;
            Some((slot, self.get(slot)?))
        })
    }

    pub fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_lists_exactly_the_occupied_slots() {
        let mut slab = Slab::<u32>::default();
        for value in 0..300 {
            assert_eq!(slab.insert(Box::new(value)), value);
        }
        let kept = [0, 63, 64, 257, 299];
        (0..300).filter(|slot| !kept.contains(slot)).for_each(|slot| drop(slab.remove(slot)));
        assert_eq!(slab.iter().map(|(slot, value)| (slot, *value)).collect::<Vec<_>>(), kept.map(|n| (n, n)));
        assert!(slab.remove(1).is_none());
        assert_eq!(slab.insert(Box::new(7)), 298);
        assert_eq!(slab.iter().map(|(_, value)| *value).collect::<Vec<_>>(), [0, 63, 64, 257, 7, 299]);
    }
}
