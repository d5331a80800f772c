//! The primitives of the format: lengths and strings.

use std::io::Read;

use super::{CRC, Checksum, Error, lzf};

/// The largest single string, or packed collection, that is read into memory.
const STRING_BYTES_MAX: usize = 1 << 30;
/// Memory is allocated in these steps as the bytes arrive, because a declared length may be false.
const STEP_BYTES: usize = 64 << 10;
/// Valkey numbers its own format versions from here.
pub const VALKEY_VERSION_MIN: u16 = 80;

pub struct Input<R> {
    reader: R,
    pub version: u16,
    /// The checksum of the bytes read.
    pub crc: Checksum,
    /// The number of bytes read.
    pub position: u64,
    decoded: usize,
    decoded_max: usize,
}

impl<R: Read> Input<R> {
    /// `decoded_max` limits the total size of all strings after decompression.
    pub fn new(reader: R, version: u16, decoded_max: usize) -> Input<R> {
        Input { reader, version, crc: CRC.digest(), position: 0, decoded: 0, decoded_max }
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), Error> {
        self.reader.read_exact(bytes)?;
        self.crc.update(bytes);
        self.position += bytes.len() as u64;
        Ok(())
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let mut bytes = [0; N];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    pub fn byte(&mut self) -> Result<u8, Error> {
        self.array().map(|[byte]| byte)
    }

    pub fn bytes(&mut self, length: usize) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        while bytes.len() < length {
            let start = bytes.len();
            bytes.resize(length.min(start + STEP_BYTES), 0);
            self.fill(&mut bytes[start..])?;
        }
        Ok(bytes)
    }

    pub fn length(&mut self) -> Result<u64, Error> {
        let first = self.byte()?;
        self.length_after(first)
    }

    fn length_after(&mut self, first: u8) -> Result<u64, Error> {
        match first {
            0x00..0x40 => Ok(first.into()),
            0x40..0x80 => Ok(u16::from_be_bytes([first & 0x3F, self.byte()?]).into()),
            0x80 => Ok(u32::from_be_bytes(self.array()?).into()),
            0x81 => Ok(u64::from_be_bytes(self.array()?)),
            _ => Err(Error::Damaged("unknown length encoding")),
        }
    }

    pub(crate) fn skip_lengths(&mut self, count: usize) -> Result<(), Error> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    pub fn string(&mut self) -> Result<Vec<u8>, Error> {
        let integer: i32 = match self.byte()? {
            0xC0 => i8::from_le_bytes(self.array()?).into(),
            0xC1 => i16::from_le_bytes(self.array()?).into(),
            0xC2 => i32::from_le_bytes(self.array()?),
            0xC3 => {
                let (stored, length) = (string_size(self.length()?)?, string_size(self.length()?)?);
                let compressed = self.bytes(stored)?;
                self.count_decoded(length)?;
                return lzf::decompress(&compressed, length)
                    .ok_or(Error::Damaged("invalid compressed string"));
            }
            first => {
                let length = string_size(self.length_after(first)?)?;
                let bytes = self.bytes(length)?;
                self.count_decoded(length)?;
                return Ok(bytes);
            }
        };
        Ok(integer.to_string().into_bytes())
    }

    /// Accounts for bytes that decoding produces.
    pub(crate) fn count_decoded(&mut self, length: usize) -> Result<(), Error> {
        self.decoded = self.decoded.saturating_add(length);
        if self.decoded > self.decoded_max { Err(Error::TooLarge(self.decoded)) } else { Ok(()) }
    }
}

fn string_size(length: u64) -> Result<usize, Error> {
    let size = usize::try_from(length).ok().filter(|size| *size <= STRING_BYTES_MAX);
    size.ok_or(Error::Damaged("a string is longer than 1 GiB"))
}
