//! Sets of partitions.

use crate::{
    ids::PartitionId,
    wire::{Malformed, Reader, Writer},
};

const WORD_BITS: usize = u64::BITS as usize;
/// Words that hold every partition number.
const WORDS_MAX: usize = (u16::MAX as usize + 1) / WORD_BITS;

/// A set of partitions, as a bitmap.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PartitionSet {
    /// The last word is never zero, so equal sets have equal words.
    words: Vec<u64>,
}

impl PartitionSet {
    /// All partitions of a cluster that has `count`.
    pub fn all(count: u16) -> PartitionSet {
        let mut words = vec![u64::MAX; usize::from(count) / WORD_BITS];
        words.push((1 << (usize::from(count) % WORD_BITS)) - 1);
        PartitionSet::trimmed(words)
    }

    fn trimmed(mut words: Vec<u64>) -> PartitionSet {
        words.truncate(words.iter().rposition(|&word| word != 0).map_or(0, |last| last + 1));
        PartitionSet { words }
    }

    /// Adds a partition.
    pub fn insert(&mut self, partition: PartitionId) {
        let number = usize::from(partition.0);
        if self.words.len() <= number / WORD_BITS {
            self.words.resize(number / WORD_BITS + 1, 0);
        }
        self.words[number / WORD_BITS] |= 1 << (number % WORD_BITS);
    }

    /// Whether the set has this partition.
    #[inline]
    pub fn contains(&self, partition: PartitionId) -> bool {
        let number = usize::from(partition.0);
        self.words.get(number / WORD_BITS).is_some_and(|word| word >> (number % WORD_BITS) & 1 != 0)
    }

    /// The number of partitions.
    pub fn len(&self) -> usize {
        self.words.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Whether the set has no partition.
    pub fn is_empty(&self) -> bool {
        self.words.is_empty()
    }

    /// The partitions in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = PartitionId> {
        members(self.words.iter().copied())
    }

    /// The lowest partition that `other` lacks.
    pub fn first_outside(&self, other: &PartitionSet) -> Option<PartitionId> {
        // The usual answer comes from a loop without branches.
        let outside = self.words.iter().zip(&other.words).fold(0, |bits, (own, other)| bits | own & !other);
        if outside == 0 && self.words.len() <= other.words.len() {
            return None;
        }
        let others = other.words.iter().chain(std::iter::repeat(&0));
        members(self.words.iter().zip(others).map(|(own, other)| own & !other)).next()
    }

    /// The partitions that both sets have.
    #[must_use]
    pub fn intersection(&self, other: &PartitionSet) -> PartitionSet {
        PartitionSet::trimmed(self.words.iter().zip(&other.words).map(|(own, other)| own & other).collect())
    }

    /// Appends the set.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u16(self.words.len() as u16);
        out.extend(self.words.iter().flat_map(|word| word.to_le_bytes()));
    }

    /// Reads a set.
    pub fn parse(reader: &mut Reader<'_>) -> Result<PartitionSet, Malformed> {
        let length = usize::from(reader.u16()?);
        if length > WORDS_MAX {
            return Err(Malformed("partition set: too long"));
        }
        let (words, _) = reader.bytes(length * size_of::<u64>())?.as_chunks();
        Ok(PartitionSet::trimmed(words.iter().copied().map(u64::from_le_bytes).collect()))
    }
}

fn members(words: impl Iterator<Item = u64>) -> impl Iterator<Item = PartitionId> {
    words.enumerate().flat_map(|(index, mut word)| {
        std::iter::from_fn(move || {
            let bit = (word != 0).then(|| word.trailing_zeros() as usize)?;
            word &= word - 1;
            Some(PartitionId((index * WORD_BITS + bit) as u16))
        })
    })
}

impl FromIterator<PartitionId> for PartitionSet {
    fn from_iter<I: IntoIterator<Item = PartitionId>>(partitions: I) -> PartitionSet {
        let mut set = PartitionSet::default();
        partitions.into_iter().for_each(|partition| set.insert(partition));
        set
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::{collection::btree_set, prelude::*};

    use super::*;

    fn set<'a>(numbers: impl IntoIterator<Item = &'a u16>) -> PartitionSet {
        numbers.into_iter().copied().map(PartitionId).collect()
    }

    #[test]
    fn all_has_exactly_the_partitions_of_the_cluster() {
        for count in [0, 1, 63, 64, 65, 3840, u16::MAX] {
            assert_eq!(PartitionSet::all(count), (0..count).map(PartitionId).collect());
        }
    }

    proptest! {
        #[test]
        fn behaves_like_an_ordered_set(a in btree_set(0..200u16, 0..40), b in btree_set(0..140u16, 0..140)) {
            let (left, right) = (set(&a), set(&b));
            prop_assert_eq!(&left.iter().map(|partition| partition.0).collect::<BTreeSet<_>>(), &a);
            prop_assert!((0..300).all(|number| left.contains(PartitionId(number)) == a.contains(&number)));
            prop_assert_eq!(left.intersection(&right), set(a.intersection(&b)));
            prop_assert_eq!(left.first_outside(&right), a.difference(&b).next().copied().map(PartitionId));
            let mut bytes = Vec::new();
            left.encode(&mut bytes);
            prop_assert_eq!(PartitionSet::parse(&mut Reader::new(&bytes, "test")), Ok(left));
        }
    }
}
