//! The serialized value of DUMP and RESTORE: a type code, the value, a format version and a checksum.

use super::{Error, Item, Unsupported, checksum::crc64, input::Input, object};

/// The version of Redis 5. Every later server accepts it.
const WRITTEN_VERSION: u16 = 9;

/// A serialized value with a correct checksum.
pub struct Payload<'a> {
    body: &'a [u8],
    version: u16,
}

impl<'a> Payload<'a> {
    /// Returns `None` if the checksum is missing or wrong.
    pub fn new(bytes: &'a [u8]) -> Option<Payload<'a>> {
        let (covered, crc) = bytes.split_last_chunk()?;
        let (body, version) = covered.split_last_chunk()?;
        (crc64(0, covered) == u64::from_le_bytes(*crc))
            .then(|| Payload { body, version: u16::from_le_bytes(*version) })
    }

    /// Visits the items. If the value is unsupported, discard them.
    ///
    /// # Errors
    /// Those of `visit`, or if the value is damaged, or decompresses to more than `bytes_max`.
    pub fn read<E: From<Error>>(
        &self,
        bytes_max: usize,
        mut visit: impl FnMut(Item<'_>) -> Result<(), E>,
    ) -> Result<Option<Unsupported>, E> {
        let mut input = Input::new(self.body, self.version, bytes_max);
        let code = input.byte()?;
        object::read(&mut input, code, &mut visit)
    }
}

/// Serializes the items of one value, in the plain encodings and without compression.
#[derive(Default)]
pub struct PayloadWriter {
    code: u8,
    count: usize,
    bytes: Vec<u8>,
}

impl PayloadWriter {
    /// The size of the items so far.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Appends an item. All items must be of one kind, and a string must be the only item.
    pub fn push(&mut self, item: Item<'_>) {
        let (code, first) = match item {
            Item::String(string) => (object::STRING, string),
            Item::Element(element) => (object::LIST, element),
            Item::Member(member) => (object::SET, member),
            Item::Scored(member, _) => (object::SORTED_SET, member),
            Item::Field(field, _) => (object::HASH, field),
        };
        (self.code, self.count) = (code, self.count + 1);
        self.string(first);
        match item {
            Item::Scored(_, score) => self.bytes.extend(score.to_le_bytes()),
            Item::Field(_, value) => self.string(value),
            _ => {}
        }
    }

    fn string(&mut self, string: &[u8]) {
        write_length(&mut self.bytes, string.len());
        self.bytes.extend_from_slice(string);
    }

    /// Returns the payload.
    pub fn finish(self) -> Vec<u8> {
        let (mut bytes, mut header) = (self.bytes, vec![self.code]);
        if self.code != object::STRING {
            write_length(&mut header, self.count);
        }
        bytes.splice(..0, header);
        bytes.extend(WRITTEN_VERSION.to_le_bytes());
        bytes.extend(crc64(0, &bytes).to_le_bytes());
        bytes
    }
}

fn write_length(bytes: &mut Vec<u8>, length: usize) {
    match u32::try_from(length) {
        Ok(..0x40) => bytes.push(length as u8),
        Ok(0x40..0x4000) => bytes.extend((length as u16 | 0x4000).to_be_bytes()),
        Ok(length) => bytes.extend([0x80].into_iter().chain(length.to_be_bytes())),
        Err(_) => bytes.extend([0x81].into_iter().chain((length as u64).to_be_bytes())),
    }
}
