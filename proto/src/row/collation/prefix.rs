//! The first eight bytes of a sort key as a number, which decides most comparisons.

use super::{ASCII, Collation, Method};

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

impl Collation {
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

    /// Like [`Collation::sort_key_prefix`], if the first bytes of the text decide it. They need not have been validated.
    #[inline]
    pub fn quick_prefix(self, text: &[u8]) -> Option<u64> {
        // The ninth byte could continue a contraction, and the general collation would trim a trailing space.
        if let Some(&[start @ .., ninth]) = text.first_chunk::<9>()
            && u64::from_be_bytes(start) & HIGH_BITS == 0
            && ninth.is_ascii()
        {
            match self.method() {
                Method::General if start[7] != b' ' => return Some(uppercase(u64::from_be_bytes(start))),
                Method::Primary | Method::Contracting | Method::Levels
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
}

#[cfg(test)]
mod tests {
    use super::*;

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
