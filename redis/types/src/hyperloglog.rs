//! HyperLogLog in Redis's encoding, so that these strings can move between the two servers.
//!
//! ```text
//! string   "HYLL", u8 0 (dense) or 1 (sparse), 3 zero bytes, u64 cached count whose top bit marks it as stale
//! dense    16,384 registers of 6 bits, least significant bit first
//! sparse   runs: 00xxxxxx or 01xxxxxx xxxxxxxx for x + 1 zeros; 1vvvvvxx for x + 1 registers of v + 1
//! ```

use crate::{
    fault::{Fault, Result},
    resp::Output,
    value::Value,
};

const INDEX_BITS: u32 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
/// The bits of a hash that remain for the value of a register.
const RANK_BITS: usize = 64 - INDEX_BITS as usize;
const HEADER_BYTES: usize = 16;
const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS * 6 / 8;
const SPARSE_BYTES_MAX: usize = 3000;
const SPARSE_VALUE_MAX: u8 = 32;
const STALE: u64 = 1 << 63;
/// The work of decoding or encoding all registers. See [`Limits::work`](crate::value::Limits::work).
const CODING_WORK: usize = 2 * REGISTERS;

/// MurmurHash64A, with Redis's seed.
fn hash(element: &[u8]) -> u64 {
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    let mix = |word: u64| word ^ word >> 47;
    let (words, tail) = element.as_chunks();
    let mut hash =
        words.iter().fold(0xadc8_3b19 ^ (element.len() as u64).wrapping_mul(FACTOR), |hash, word| {
            (hash ^ mix(u64::from_le_bytes(*word).wrapping_mul(FACTOR)).wrapping_mul(FACTOR))
                .wrapping_mul(FACTOR)
        });
    if !tail.is_empty() {
        hash = (hash ^ tail.iter().rev().fold(0, |word, &byte| word << 8 | u64::from(byte)))
            .wrapping_mul(FACTOR);
    }
    mix(mix(hash).wrapping_mul(FACTOR))
}

/// The register of an element, and the least value that it gives to that register.
fn register_of(element: &[u8]) -> (usize, u8) {
    let hash = hash(element);
    (hash as usize % REGISTERS, (hash >> INDEX_BITS | 1 << RANK_BITS).trailing_zeros() as u8 + 1)
}

/// Returns whether a string is dense, or fails if it is no HyperLogLog.
fn is_dense(string: &[u8]) -> Result<bool> {
    match string {
        [b'H', b'Y', b'L', b'L', 0, ..] if string.len() == DENSE_BYTES => Ok(true),
        [b'H', b'Y', b'L', b'L', 1, ..] if string.len() >= HEADER_BYTES => Ok(false),
        _ => Err(Fault::reply("WRONGTYPE Key is not a valid HyperLogLog string value.")),
    }
}

/// The offset of the three bytes that hold a register of a dense string, and its shift within them.
fn dense_place(index: usize) -> (usize, usize) {
    (HEADER_BYTES + index / 4 * 3, index % 4 * 6)
}

fn word(bytes: &[u8]) -> u32 {
    u32::from_le_bytes([bytes[0], bytes[1], bytes[2], 0])
}

/// The union of some HyperLogLogs.
pub struct Registers {
    values: Vec<u8>,
    is_dense: bool,
}

impl Default for Registers {
    fn default() -> Registers {
        Registers { values: vec![0; REGISTERS], is_dense: false }
    }
}

impl Registers {
    /// Adds the elements of a string.
    pub fn merge(&mut self, string: &[u8]) -> Result<()> {
        if is_dense(string)? {
            self.is_dense = true;
            for (values, bytes) in
                self.values.as_chunks_mut::<4>().0.iter_mut().zip(string[HEADER_BYTES..].as_chunks::<3>().0)
            {
                *values = std::array::from_fn(|at| values[at].max((word(bytes) >> (6 * at)) as u8 & 63));
            }
            return Ok(());
        }
        let invalid = || Fault::reply("INVALIDOBJ Corrupted HLL object detected");
        let (mut codes, mut rest) =
            (string[HEADER_BYTES..].iter().map(|&code| usize::from(code)), &mut self.values[..]);
        while let Some(code) = codes.next() {
            let (length, value) = match code {
                ..0x40 => (code, 0),
                0x40..0x80 => ((code & 0x3f) << 8 | codes.next().ok_or_else(invalid)?, 0),
                _ => (code & 3, (code >> 2 & 0x1f) as u8 + 1),
            };
            let run = rest.split_off_mut(..=length).ok_or_else(invalid)?;
            if value > 0 {
                run.iter_mut().for_each(|register| *register = value.max(*register));
            }
        }
        if rest.is_empty() { Ok(()) } else { Err(invalid()) }
    }

    /// The string. It is sparse if all of its sources were, and it is small enough.
    pub fn encode(&self) -> Vec<u8> {
        let header = |encoding: u8| [&b"HYLL"[..], &[encoding, 0, 0, 0], &STALE.to_le_bytes()].concat();
        if !self.is_dense && self.values.iter().max() <= Some(&SPARSE_VALUE_MAX) {
            let mut string = header(1);
            for run in self.values.chunk_by(|a, b| a == b) {
                match (run[0], run.len() - 1) {
                    (0, length @ ..0x40) => string.push(length as u8),
                    (0, length) => string.extend((0x4000 | length as u16).to_be_bytes()),
                    (value, _) => string
                        .extend(run.chunks(4).map(|part| 0x80 | (value - 1) << 2 | (part.len() - 1) as u8)),
                }
            }
            if string.len() <= SPARSE_BYTES_MAX {
                return string;
            }
        }
        let mut string = header(0);
        for values in self.values.as_chunks::<4>().0 {
            string.extend(
                &values.iter().rev().fold(0, |word, &value| word << 6 | u32::from(value)).to_le_bytes()[..3],
            );
        }
        string
    }

    /// The number of distinct elements, by the estimator of Otmar Ertl (arXiv:1702.01284).
    pub fn count(&self) -> u64 {
        let (mut histogram, registers) = ([0u32; 64], REGISTERS as f64);
        self.values.iter().for_each(|&value| histogram[usize::from(value)] += 1);
        let saturated = registers * tau((registers - f64::from(histogram[RANK_BITS + 1])) / registers);
        let sum = histogram[1..=RANK_BITS]
            .iter()
            .rev()
            .fold(saturated, |sum, &count| (sum + f64::from(count)) * 0.5);
        let sum = sum + registers * sigma(f64::from(histogram[0]) / registers);
        ((0.5 / std::f64::consts::LN_2 * registers * registers / sum).round() as u64).min(i64::MAX as u64)
    }
}

fn sigma(mut x: f64) -> f64 {
    let (mut weight, mut sum) = (1.0, if x == 1.0 { f64::INFINITY } else { x });
    loop {
        x *= x;
        let previous = sum;
        (sum, weight) = (sum + x * weight, 2.0 * weight);
        if sum == previous {
            return sum;
        }
    }
}

fn tau(mut x: f64) -> f64 {
    let (mut weight, mut sum) = (1.0, 1.0 - x);
    while x != 0.0 {
        (x, weight) = (x.sqrt(), weight * 0.5);
        let previous = sum;
        sum -= (1.0 - x).powi(2) * weight;
        if sum == previous {
            return sum / 3.0;
        }
    }
    0.0
}

/// The key's string, as far as a HyperLogLog can reach, or `None` if it is absent.
fn stored(value: &mut Value<'_>) -> Result<Option<Vec<u8>>> {
    let (exists, string) = (value.key_type().is_some(), value.string()?);
    exists.then(|| string.read(0..(HEADER_BYTES + 2 * REGISTERS + 1) as u64).map(Into::into)).transpose()
}

fn decode(value: &Value<'_>, string: Option<&[u8]>) -> Result<Registers> {
    let mut registers = Registers::default();
    value.charge(CODING_WORK)?;
    string.map_or(Ok(()), |string| registers.merge(string)).map(|()| registers)
}

pub(crate) fn pfadd(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let (old, elements) = (stored(value)?, args[2..].iter().map(|element| register_of(element)));
    let mut is_changed = old.is_none();
    let new = match old {
        Some(mut string) if is_dense(&string)? => {
            for (index, least) in elements {
                let (offset, shift) = dense_place(index);
                let old = word(&string[offset..]);
                if (old >> shift) as u8 & 63 < least {
                    let new = old & !(63 << shift) | u32::from(least) << shift;
                    string[offset..offset + 3].copy_from_slice(&new.to_le_bytes()[..3]);
                    is_changed = true;
                }
            }
            string[HEADER_BYTES - 1] |= 0x80;
            string
        }
        sparse => {
            let mut registers = decode(value, sparse.as_deref())?;
            for (index, least) in elements {
                is_changed |= registers.values[index] < least;
                registers.values[index] = registers.values[index].max(least);
            }
            registers.encode()
        }
    };
    out.count(is_changed.into());
    if is_changed { value.set_string(&new) } else { Ok(()) }
}

/// Unlike in Redis, this never stores the count, so it needs no lock.
pub(crate) fn pfcount(value: &mut Value<'_>, _: &[&[u8]], out: &mut Output) -> Result<()> {
    let string = stored(value)?;
    string.as_deref().map(is_dense).transpose()?;
    let cached =
        string.as_ref().and_then(|string| string[8..].first_chunk()).map(|bytes| u64::from_le_bytes(*bytes));
    match cached.filter(|count| count & STALE == 0) {
        Some(count) => out.count(count),
        None => out.count(decode(value, string.as_deref())?.count()),
    }
    Ok(())
}

/// `_pfmerge key string` adds the elements of a string.
pub(crate) fn merge(value: &mut Value<'_>, args: &[&[u8]], out: &mut Output) -> Result<()> {
    let string = stored(value)?;
    let mut registers = decode(value, string.as_deref())?;
    registers.merge(args[2])?;
    out.ok();
    value.set_string(&registers.encode())
}
