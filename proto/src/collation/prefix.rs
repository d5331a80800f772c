//! The successor of [`Collation`], which is released and so cannot gain variants.

use std::cmp::Ordering;

use super::{ASCII, Collation, Method, Repertoire, first_difference, levels};
use crate::format::ClusterVersion;

/// The first eight bytes as a big-endian number, padded with zeros.
#[inline]
pub fn bytes_prefix(bytes: &[u8]) -> u64 {
    match (bytes.first_chunk(), bytes.first_chunk().zip(bytes.last_chunk())) {
        (Some(&first), _) => u64::from_be_bytes(first),
        // The halves overlap in equal bits.
        (None, Some((&first, &last))) => {
            u64::from(u32::from_be_bytes(first)) << 32
                | u64::from(u32::from_be_bytes(last)) << (64 - 8 * bytes.len())
        }
        (None, None) => bytes.iter().rev().fold(0, |prefix, &byte| prefix >> 8 | u64::from(byte) << 56),
    }
}

/// The highest bit of each byte.
const HIGH_BITS: u64 = u64::from_be_bytes([0x80; 8]);

/// Converts eight ASCII characters at once.
#[inline]
fn uppercase(ascii: u64) -> u64 {
    let at_least = |bound: u8| ascii + u64::from_be_bytes([0x80 - bound; 8]);
    let lowercase = at_least(b'a') & !at_least(b'z' + 1) & HIGH_BITS;
    ascii ^ lowercase >> 2
}

/// The last level of the Unicode Collation Algorithm that a comparison considers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub enum Strength {
    /// Letters. Every [`Collation`] has this one level.
    #[default]
    Primary,
    /// Accents.
    Secondary,
    /// Case, width and other variants.
    Tertiary,
}

/// Any supported collation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Collator {
    /// One that the released type names.
    Basic(Collation),
    /// `utf8mb4_0900_as_ci`.
    AccentSensitive,
    /// `utf8mb4_0900_as_cs`.
    CaseSensitive,
}

impl Default for Collator {
    fn default() -> Collator {
        Collator::BINARY
    }
}

impl From<Collation> for Collator {
    #[inline]
    fn from(base: Collation) -> Collator {
        Collator::Basic(base)
    }
}

impl Collator {
    /// `utf8mb4_0900_bin`.
    pub const BINARY: Collator = Collator::Basic(Collation::Binary);
    /// `utf8mb4_0900_ai_ci`.
    pub const AI_CI: Collator = Collator::Basic(Collation::AiCi);
    /// `utf8mb4_0900_as_ci`.
    pub const AS_CI: Collator = Collator::AccentSensitive;
    /// `utf8mb4_0900_as_cs`.
    pub const AS_CS: Collator = Collator::CaseSensitive;

    /// Those that [`Collation`] lacks.
    const NEWER: &[Collator] = &[Collator::AS_CI, Collator::AS_CS];

    /// All of them, by [number](Collator::number).
    pub const ALL: [Collator; Collation::ALL.len() + Collator::NEWER.len()] = {
        let (mut all, mut at) = ([Collator::BINARY; _], 0);
        while at < all.len() {
            all[at] = match at.checked_sub(Collation::ALL.len()) {
                None => Collator::Basic(Collation::ALL[at]),
                Some(newer) => Collator::NEWER[newer],
            };
            at += 1;
        }
        all
    };

    /// The strength applies only to [`Collation::AiCi`].
    #[inline]
    pub const fn new(base: Collation, strength: Strength) -> Collator {
        match (base, strength) {
            (Collation::AiCi, Strength::Secondary) => Collator::AS_CI,
            (Collation::AiCi, Strength::Tertiary) => Collator::AS_CS,
            _ => Collator::Basic(base),
        }
    }

    /// The nearest released collation, which has the same character set.
    #[inline]
    pub const fn base(self) -> Collation {
        match self {
            Collator::Basic(base) => base,
            Collator::AccentSensitive | Collator::CaseSensitive => Collation::AiCi,
        }
    }

    /// The collation of a released field that was set to this one's base. A program may have assigned another since.
    #[inline]
    pub fn unless_changed(self, field: Collation) -> Collator {
        if self.base() == field { self } else { field.into() }
    }

    /// Its strength.
    #[inline]
    pub const fn strength(self) -> Strength {
        match self {
            Collator::Basic(_) => Strength::Primary,
            Collator::AccentSensitive => Strength::Secondary,
            Collator::CaseSensitive => Strength::Tertiary,
        }
    }

    /// Its number in messages.
    pub fn number(self) -> u8 {
        match self {
            Collator::Basic(base) => base as u8,
            Collator::AccentSensitive => 16,
            Collator::CaseSensitive => 17,
        }
    }

    /// The cluster version that introduced it.
    pub fn since(self) -> ClusterVersion {
        match self {
            Collator::Basic(base) => base.since(),
            Collator::AccentSensitive | Collator::CaseSensitive => ClusterVersion::V22,
        }
    }

    /// See [`Collation::repertoire`].
    pub const fn repertoire(self) -> Repertoire {
        self.base().repertoire()
    }

    /// See [`Collation::is_binary`].
    #[inline]
    pub fn is_binary(self) -> bool {
        self == Collator::BINARY
    }

    /// See [`Collation::is_by_code_point`].
    pub fn is_by_code_point(self) -> bool {
        matches!(self, Collator::Basic(base) if base.is_by_code_point())
    }

    /// See [`Collation::is_exact`].
    pub fn is_exact(self) -> bool {
        matches!(self, Collator::Basic(base) if base.is_exact())
    }

    /// Whether no two printable ASCII characters are equal.
    pub fn is_case_sensitive(self) -> bool {
        self.is_exact() || self == Collator::CaseSensitive
    }

    /// Appends the sort key of a text.
    #[inline]
    pub fn put_sort_key(self, text: &str, out: &mut Vec<u8>) {
        match self {
            Collator::Basic(base) => base.put_sort_key(text, out),
            Collator::AccentSensitive | Collator::CaseSensitive => {
                levels::put_sort_key(text, self.strength(), out)
            }
        }
    }

    /// The sort key of a text.
    pub fn sort_key(self, text: &str) -> Vec<u8> {
        let mut key = Vec::with_capacity(text.len() + 1 + 4 * self.strength() as usize);
        self.put_sort_key(text, &mut key);
        key
    }

    /// The first bytes of a text's sort key as a big-endian number, padded with zeros. Texts with different numbers compare as
    /// those do. `scratch` is a buffer for the whole key, which most ASCII text does not need.
    #[inline]
    pub fn sort_key_prefix(self, text: &str, scratch: &mut Vec<u8>) -> u64 {
        if let Some(prefix) = self.quick_prefix(text.as_bytes()) {
            return prefix;
        }
        scratch.clear();
        self.put_sort_key(text, scratch);
        bytes_prefix(scratch)
    }

    /// Like [`Collator::sort_key_prefix`], if the first bytes of the text decide it. They need not have been validated.
    #[inline]
    pub fn quick_prefix(self, text: &[u8]) -> Option<u64> {
        // The ninth byte could continue a contraction, and the general collation would trim a trailing space.
        if let Some(&[start @ .., ninth]) = text.first_chunk::<9>()
            && u64::from_be_bytes(start) & HIGH_BITS == 0
            && ninth.is_ascii()
        {
            let method = match self {
                Collator::Basic(base) => base.method(),
                Collator::AccentSensitive | Collator::CaseSensitive => Method::Primary,
            };
            match method {
                Method::General if start[7] != b' ' => return Some(uppercase(u64::from_be_bytes(start))),
                Method::Primary
                    if let codes = start.map(|byte| ASCII[usize::from(byte & 0x7f)])
                        && !codes.contains(&0) =>
                {
                    return Some(u64::from_be_bytes(codes));
                }
                _ => {}
            }
        }
        self.is_binary().then(|| bytes_prefix(text))
    }

    /// The part of a sort key that holds the primary weights.
    pub(crate) fn primary_part(self, key: &[u8]) -> &[u8] {
        match self {
            Collator::Basic(_) => key,
            Collator::AccentSensitive | Collator::CaseSensitive => {
                key.split(|byte| *byte == levels::SEPARATOR).next().unwrap_or(key)
            }
        }
    }

    /// Appends bytes that equal words share, and that begin with those of any prefix of the word. They have no useful order.
    #[inline]
    pub(crate) fn put_term(self, word: &str, out: &mut Vec<u8>) {
        let base = match self {
            Collator::Basic(base) => base,
            Collator::AccentSensitive | Collator::CaseSensitive => {
                return levels::put_term(word, self.strength(), out);
            }
        };
        base.put_sort_key(word, out);
        if matches!(base.method(), Method::PaddedBytes | Method::PaddedGeneral | Method::Table(_)) {
            out.pop();
        }
    }

    /// See [`Collation::text_of_key`].
    pub fn text_of_key(self, key: &[u8]) -> String {
        let primary = self.primary_part(key);
        let letters = self.base().text_of_key(primary);
        match key.get(primary.len() + 1..) {
            Some(further) => levels::respell(&letters, further),
            None => letters,
        }
    }

    /// Compares two texts as their sort keys do.
    #[inline]
    pub fn compare(self, a: &str, b: &str) -> Ordering {
        match self {
            Collator::Basic(base) => base.compare(a, b),
            Collator::AccentSensitive | Collator::CaseSensitive => self.compare_levels(a, b),
        }
    }

    fn compare_levels(self, a: &str, b: &str) -> Ordering {
        match first_difference(a.as_bytes(), b.as_bytes()) {
            Some(order) if order.is_ne() => order,
            _ if a == b => Ordering::Equal,
            _ => self.sort_key(a).cmp(&self.sort_key(b)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_positions() {
        assert!((0..).zip(Collator::ALL).all(|(number, collator)| collator.number() == number));
    }

    #[test]
    fn prefixes_are_padded_and_uppercased_like_single_bytes() {
        let bytes = [1, 0xff, 3, 0x80, 5, 6, 0x7f, 8, 9];
        for length in 0..=bytes.len() {
            let padded = std::array::from_fn(|at| if at < length { bytes[at] } else { 0 });
            assert_eq!(bytes_prefix(&bytes[..length]), u64::from_be_bytes(padded), "{length} bytes");
        }
        for byte in 0..0x80 {
            let word = [byte, 0x7f, byte, b'a', byte, 0, b'z', byte];
            assert_eq!(
                uppercase(u64::from_be_bytes(word)).to_be_bytes(),
                word.map(|byte| byte.to_ascii_uppercase())
            );
        }
    }
}
