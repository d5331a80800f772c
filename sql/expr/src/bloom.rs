//! Bloom filters over key hashes, with which a scan discards rows that have no partner in a join.

use twofold_proto::wire::{Malformed, Reader, Writer};

const WORDS_MAX: usize = (256 << 10) / 8;
const KEYS_PER_WORD: usize = 4;

/// A set of hashes with false positives, about 0.5% at the intended size. All bits of a hash are in one 64-bit word, so a test
/// reads one cache line.
#[derive(Clone, PartialEq, Debug)]
pub struct BloomFilter {
    /// Never empty.
    words: Vec<u64>,
}

impl BloomFilter {
    /// The most keys for which a filter is worthwhile. The largest filter then has about 17% false positives.
    pub const KEYS_MAX: usize = 16 * WORDS_MAX;

    /// An empty filter with 16 bits for each of `keys` keys, and at most 256 KiB.
    pub fn new(keys: usize) -> Self {
        BloomFilter { words: vec![0; keys.div_ceil(KEYS_PER_WORD).clamp(1, WORDS_MAX)] }
    }

    /// The high half of the hash selects the word, and the low half four bits in it.
    #[inline]
    fn locate(&self, hash: u64) -> (usize, u64) {
        let word = ((hash >> 32) * self.words.len() as u64) >> 32;
        let bit = |shift: u32| 1 << (hash >> shift & 63);
        (word as usize, bit(0) | bit(6) | bit(12) | bit(18))
    }

    /// Adds a [`crate::key::hash`].
    #[inline]
    pub fn insert(&mut self, hash: u64) {
        let (word, bits) = self.locate(hash);
        self.words[word] |= bits;
    }

    /// False only if the hash was never inserted.
    #[inline]
    pub fn contains(&self, hash: u64) -> bool {
        let (word, bits) = self.locate(hash);
        self.words[word] & bits == bits
    }

    /// The size of the filter in bytes, in memory and encoded.
    pub fn bytes(&self) -> usize {
        8 * self.words.len()
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(self.words.len() as u32);
        out.extend(self.words.iter().flat_map(|word| word.to_le_bytes()));
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<BloomFilter, Malformed> {
        let count = reader.varint()? as usize;
        if !(1..=WORDS_MAX).contains(&count) {
            return Err(Malformed("Bloom filter: size"));
        }
        let (words, _) = reader.bytes(8 * count)?.as_chunks();
        Ok(BloomFilter { words: words.iter().map(|word| u64::from_le_bytes(*word)).collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{key::hash, value::Datum};

    #[test]
    fn false_positives_are_rare_and_false_negatives_absent() {
        let of = |key: usize| hash(&[Datum::Int(key as i64)]);
        for (keys, percent) in [(0, 0), (10_000, 1), (BloomFilter::KEYS_MAX, 20)] {
            let mut filter = BloomFilter::new(keys);
            (0..keys).for_each(|key| filter.insert(of(key)));
            assert!((0..keys).all(|key| filter.contains(of(key))));
            let wrong = (keys..keys + 10_000).filter(|key| filter.contains(of(*key))).count();
            assert!(wrong <= 100 * percent, "{wrong} of 10000 with {keys} keys");
            assert!(filter.bytes() <= 256 << 10);
        }
    }
}
