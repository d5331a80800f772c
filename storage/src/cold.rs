//! The addresses and stubs of cold rows. Both are stored formats. See `docs/internals/disk-table-storage.md`.
//!
//! ```text
//! address   u32 file, u32 offset, u32 length, u32 CRC-32 of the body
//! stub      the address, then the packed skeleton (`RowRef::put_skeleton`)
//! packed    any number of: u8 count, that many bytes, u8 count of the zeros that follow
//! ```

use twofold_proto::{limits::ROW_BYTES_MAX, wire::Malformed};

/// Bytes of an encoded [`Address`].
pub(crate) const ADDRESS_BYTES: usize = 16;
const RUN_MAX: usize = u8::MAX as usize;

/// Where a row's body is on disk. An address is never reused while the process lives.
///
/// The checksum is here rather than beside the body, so that lost and misdirected writes are detected too.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Address {
    /// The number of the row file.
    pub file: u32,
    /// The position in it.
    pub offset: u32,
    /// Bytes of the body; at least 1.
    pub length: u32,
    /// Its CRC-32.
    pub checksum: u32,
}

impl Address {
    /// The address of a body at the start of file 0.
    pub fn of(body: &[u8]) -> Address {
        Address { file: 0, offset: 0, length: body.len() as u32, checksum: crc32fast::hash(body) }
    }

    /// Whether these bytes have its length and checksum.
    pub fn matches(&self, body: &[u8]) -> bool {
        body.len() == self.length as usize && crc32fast::hash(body) == self.checksum
    }

    /// The position after the body.
    pub fn end(&self) -> u32 {
        self.offset + self.length
    }

    pub(crate) fn to_bytes(self) -> [u8; ADDRESS_BYTES] {
        let words = [self.file, self.offset, self.length, self.checksum].map(u32::to_le_bytes);
        words.as_flattened().try_into().expect("four words")
    }

    pub(crate) fn from_bytes(bytes: &[u8; ADDRESS_BYTES]) -> Address {
        let word = |at: usize| u32::from_le_bytes(bytes.as_chunks().0[at]);
        Address { file: word(0), offset: word(1), length: word(2), checksum: word(3) }
    }
}

/// Splits a stub of a checkpoint into its address and its packed skeleton.
///
/// # Errors
/// If no row can have this stub.
pub fn parse_stub(stub: &[u8]) -> Result<(Address, &[u8]), Malformed> {
    let (address, packed) = stub.split_first_chunk().ok_or(Malformed("stub: too short"))?;
    let address = Address::from_bytes(address);
    let skeleton: usize = runs(packed).map(|(bytes, zeros)| bytes.len() + zeros).sum();
    let is_valid = (skeleton.max(1)..=ROW_BYTES_MAX).contains(&(address.length as usize))
        && address.offset.checked_add(address.length).is_some();
    is_valid.then_some((address, packed)).ok_or(Malformed("stub: length"))
}

/// Appends a skeleton without its runs of zeros, so that unindexed fixed-width columns take no memory.
pub(crate) fn pack(mut skeleton: &[u8], out: &mut Vec<u8>) {
    while !skeleton.is_empty() {
        let run = skeleton.windows(3).take(RUN_MAX).position(|bytes| bytes == [0; 3]);
        let (bytes, rest) = skeleton.split_at(run.unwrap_or(skeleton.len().min(RUN_MAX)));
        let zeros = rest.iter().take(RUN_MAX).take_while(|byte| **byte == 0).count();
        out.push(bytes.len() as u8);
        out.extend_from_slice(bytes);
        out.push(zeros as u8);
        skeleton = &rest[zeros..];
    }
}

pub(crate) fn unpack(packed: &[u8], out: &mut Vec<u8>) {
    for (bytes, zeros) in runs(packed) {
        out.extend_from_slice(bytes);
        out.resize(out.len() + zeros, 0);
    }
}

fn runs(mut packed: &[u8]) -> impl Iterator<Item = (&[u8], usize)> {
    std::iter::from_fn(move || {
        let (&count, rest) = packed.split_first()?;
        let (bytes, rest) = rest.split_at_checked(count.into())?;
        let (&zeros, rest) = rest.split_first()?;
        packed = rest;
        Some((bytes, zeros.into()))
    })
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    #[test]
    fn a_thousand_zeros_take_eight_bytes() {
        let mut packed = Vec::new();
        pack(&[0; 1000], &mut packed);
        assert_eq!(packed, [0, 255, 0, 255, 0, 255, 0, 235]);
    }

    proptest! {
        #[test]
        fn packing_loses_nothing(runs in vec((0..3u8, prop_oneof![0..4usize, 250..520usize]), 0..12)) {
            let skeleton: Vec<u8> = runs.into_iter().flat_map(|(byte, count)| vec![byte; count]).collect();
            let (mut packed, mut unpacked) = (Vec::new(), Vec::new());
            pack(&skeleton, &mut packed);
            unpack(&packed, &mut unpacked);
            prop_assert_eq!(unpacked, skeleton);
        }
    }
}
