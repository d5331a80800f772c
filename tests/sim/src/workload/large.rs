//! Numbers as binary values, for [registers](super::registers) with large values. Every page of a value depends on its number and
//! position, so a value that is made of the wrong parts cannot be decoded.

use std::collections::BTreeSet;

use twofold_proto::{limits::ROW_BYTES_MAX, random::Random, time::Duration, time::Time};

const PAGE_BYTES: usize = 4096;
/// Large values in a run, and the least time between two. Simulating one takes several milliseconds.
const LARGE_MAX: usize = 80;
const LARGE_EVERY: Duration = Duration::from_millis(60);

/// Remembers which numbers have large values.
#[derive(Debug, Default)]
pub struct Values {
    large: BTreeSet<u64>,
    next_large: Time,
    /// Whether all values have a few pages instead.
    are_wide: bool,
}

/// Some values are refused by the data node first, and others are too large to be sent to it.
fn length(number: u64) -> usize {
    if number.is_multiple_of(4) {
        2 * ROW_BYTES_MAX + PAGE_BYTES
    } else {
        ROW_BYTES_MAX + (number % 3) as usize * PAGE_BYTES
    }
}

/// Spans both the cells and the separate allocations of the row arena.
fn wide_length(number: u64) -> usize {
    [1000, 6000, 40_000, 100_000][number as usize % 4]
}

fn page_head(number: u64, page: usize) -> [u8; 8] {
    (number + ((page as u64) << 32)).to_le_bytes()
}

impl Values {
    /// Values of up to 100 KB, which fit in a row.
    pub fn wide() -> Values {
        Values { are_wide: true, ..Values::default() }
    }

    /// Chooses the size for a number that has not been used yet.
    pub fn choose(&mut self, number: u64, now: Time, random: &mut Random) {
        if now >= self.next_large && self.large.len() < LARGE_MAX && !random.one_in(3) {
            self.large.insert(number);
            self.next_large = now + LARGE_EVERY;
        }
    }

    /// The latest number with a large value.
    pub fn latest(&self) -> Option<u64> {
        self.large.last().copied()
    }

    /// The value of a number.
    pub fn encode(&self, number: u64) -> Vec<u8> {
        let length = match self.large.contains(&number) {
            _ if self.are_wide => wide_length(number),
            true => length(number),
            false => 8,
        };
        let mut bytes = vec![0; length];
        for (page, bytes) in bytes.chunks_mut(PAGE_BYTES).enumerate() {
            bytes[..8].copy_from_slice(&page_head(number, page));
        }
        bytes
    }
}

/// The number of a value.
///
/// # Panics
/// Panics if the value is not whole.
pub fn decode(bytes: &[u8]) -> u64 {
    let number = u64::from_le_bytes(*bytes.first_chunk().expect("a value begins with its number"));
    assert!(
        [8, length(number), wide_length(number)].contains(&bytes.len()),
        "value {number} has {} bytes",
        bytes.len()
    );
    for (page, bytes) in bytes.chunks(PAGE_BYTES).enumerate() {
        assert_eq!(bytes[..8], page_head(number, page), "page {page} of value {number}");
    }
    number
}
