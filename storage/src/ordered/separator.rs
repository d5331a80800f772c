//! The keys of the tree above the leaves.

use std::cmp::Ordering;

/// The bytes of a key that are stored in the tree's nodes.
const HEAD_BYTES: usize = 15;

/// The lower bound of a leaf. It sorts like its bytes, but most comparisons need no memory outside the tree's nodes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Separator {
    /// The first bytes, padded with zeros, and then their number.
    head: u128,
    tail: Box<[u8]>,
}

impl Separator {
    #[inline]
    pub fn new(key: &[u8]) -> Separator {
        let (first, tail) = key.split_at(key.len().min(HEAD_BYTES));
        let mut head = [0; HEAD_BYTES + 1];
        head[..first.len()].copy_from_slice(first);
        head[HEAD_BYTES] = first.len() as u8;
        Separator { head: u128::from_be_bytes(head), tail: tail.into() }
    }

    /// The length of the key.
    pub fn len(&self) -> usize {
        usize::from(self.head as u8) + self.tail.len()
    }
}

impl Ord for Separator {
    #[inline]
    fn cmp(&self, other: &Separator) -> Ordering {
        if self.head == other.head { self.tail.cmp(&other.tail) } else { self.head.cmp(&other.head) }
    }
}

impl PartialOrd for Separator {
    fn partial_cmp(&self, other: &Separator) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separators_sort_like_their_bytes() {
        let mut keys = vec![Vec::new()];
        for length in 0..HEAD_BYTES + 3 {
            for (filler, last) in [(0, 0), (0, 1), (0, 255), (255, 0), (255, 255)] {
                keys.push([vec![filler; length], vec![last]].concat());
            }
        }
        for a in &keys {
            assert_eq!(Separator::new(a).len(), a.len());
            for b in &keys {
                assert_eq!(Separator::new(a).cmp(&Separator::new(b)), a.cmp(b), "{a:?} and {b:?}");
            }
        }
    }
}
