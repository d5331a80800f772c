//! The integers of the binary log.

use twofold_proto::wire::{Malformed, Reader};

pub(crate) trait Read<'a> {
    /// An unsigned little-endian integer of up to eight bytes.
    fn little(&mut self, bytes: usize) -> Result<u64, Malformed>;
    /// The same, big-endian.
    fn big(&mut self, bytes: usize) -> Result<u64, Malformed>;
    /// A length-encoded integer.
    fn packed(&mut self) -> Result<u64, Malformed>;
    /// Bytes that follow their little-endian length.
    fn prefixed(&mut self, length_bytes: usize) -> Result<&'a [u8], Malformed>;
}

fn integer_bytes<'a>(reader: &mut Reader<'a>, bytes: usize) -> Result<&'a [u8], Malformed> {
    if bytes > size_of::<u64>() { Err(Malformed("integer width")) } else { reader.bytes(bytes) }
}

impl<'a> Read<'a> for Reader<'a> {
    fn little(&mut self, bytes: usize) -> Result<u64, Malformed> {
        Ok(integer_bytes(self, bytes)?.iter().rev().fold(0, |all, &byte| all << 8 | u64::from(byte)))
    }

    fn big(&mut self, bytes: usize) -> Result<u64, Malformed> {
        Ok(integer_bytes(self, bytes)?.iter().fold(0, |all, &byte| all << 8 | u64::from(byte)))
    }

    fn packed(&mut self) -> Result<u64, Malformed> {
        match self.u8()? {
            0xfc => self.little(2),
            0xfd => self.little(3),
            0xfe => self.little(8),
            small => Ok(small.into()),
        }
    }

    fn prefixed(&mut self, length_bytes: usize) -> Result<&'a [u8], Malformed> {
        let length = self.little(length_bytes)?;
        self.bytes(length.min(u32::MAX.into()) as usize)
    }
}

pub(crate) trait Write {
    fn little(&mut self, value: u64, bytes: usize);
    fn big(&mut self, value: u64, bytes: usize);
    fn packed(&mut self, value: u64);
    fn prefixed(&mut self, content: &[u8], length_bytes: usize);
    /// Bytes that follow their length-encoded length.
    fn counted(&mut self, content: &[u8]);
}

impl Write for Vec<u8> {
    fn little(&mut self, value: u64, bytes: usize) {
        self.extend_from_slice(&value.to_le_bytes()[..bytes]);
    }

    fn big(&mut self, value: u64, bytes: usize) {
        self.extend_from_slice(&value.to_be_bytes()[size_of::<u64>() - bytes..]);
    }

    fn packed(&mut self, value: u64) {
        let (mark, bytes) = match value {
            ..0xfb => return self.push(value as u8),
            0xfb..0x1_0000 => (0xfc, 2),
            0x1_0000..0x100_0000 => (0xfd, 3),
            _ => (0xfe, 8),
        };
        self.push(mark);
        self.little(value, bytes);
    }

    fn prefixed(&mut self, content: &[u8], length_bytes: usize) {
        self.little(content.len() as u64, length_bytes);
        self.extend_from_slice(content);
    }

    fn counted(&mut self, content: &[u8]) {
        self.packed(content.len() as u64);
        self.extend_from_slice(content);
    }
}
