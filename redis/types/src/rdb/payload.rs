//! The serialized value of DUMP and RESTORE: a type code, the value, a format version and a checksum.

use super::{
    CRC, Error, Piece, Unsupported,
    format::{Difference, Format},
    input::{Input, VALKEY_VERSION_MIN},
    object,
    stream::StreamWriter,
};

/// The versions of Redis 5, 7.0 and 7.4. A payload has the oldest that can express it, because every later server accepts that.
const PLAIN_VERSION: u16 = 9;
const STREAM_VERSION: u16 = 10;
const FIELD_EXPIRY_VERSION: u16 = 12;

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
        (CRC.checksum(covered) == u64::from_le_bytes(*crc))
            .then(|| Payload { body, version: u16::from_le_bytes(*version) })
    }

    /// Whether it is in an encoding of streams or of expiring fields, which cluster versions before 19 cannot store.
    pub fn has_pieces(&self) -> bool {
        self.body.first().is_some_and(|code| object::STREAMS.contains(code) || *code > object::STREAMS[2])
    }

    /// Visits the pieces. If the value is unsupported, discard them.
    ///
    /// # Errors
    /// Those of `visit`, or if the value is damaged, or decompresses to more than `bytes_max`.
    pub fn read_pieces<E: From<Error>>(
        &self,
        bytes_max: usize,
        mut visit: impl FnMut(Piece<'_>) -> Result<(), E>,
    ) -> Result<Option<Unsupported>, E> {
        let mut input = Input::new(self.body, self.version, bytes_max);
        let code = input.byte()?;
        object::read(&mut input, code, &mut visit)
    }
}

/// Serializes the items of one value, in the plain encodings and without compression.
#[derive(Default)]
pub struct PayloadWriter {
    format: Format,
    code: u8,
    count: usize,
    bytes: Vec<u8>,
    /// Of each field of a hash, its offset in `bytes` and its expiry time.
    fields: Vec<(usize, Option<u64>)>,
    stream: Option<Box<StreamWriter>>,
}

impl PayloadWriter {
    /// A writer for these servers.
    pub fn new(format: Format) -> PayloadWriter {
        PayloadWriter { format, ..PayloadWriter::default() }
    }

    /// The size of the items so far.
    pub fn size(&self) -> usize {
        self.bytes.len() + self.stream.as_ref().map_or(0, |stream| stream.size())
    }

    /// Appends a piece. All pieces must belong to one type, and a string must be the only piece.
    pub fn push(&mut self, piece: Piece<'_>) {
        let (code, first, time) = match piece {
            Piece::String(string) => (object::STRING, string, None),
            Piece::Element(element) => (object::LIST, element, None),
            Piece::Member(member) => (object::SET, member, None),
            Piece::Scored(member, _) => (object::SORTED_SET, member, None),
            Piece::Field(field, _) => (object::HASH, field, None),
            Piece::ExpiringField(field, _, time) => (object::HASH, field, Some(time)),
            Piece::Entry(id, words) => return self.stream().push_entry(id, words),
            Piece::Stream(state) => return self.stream().state = state,
            Piece::Group(group) => return self.stream().push_group(group),
        };
        (self.code, self.count) = (code, self.count + 1);
        self.fields.extend((code == object::HASH).then_some((self.bytes.len(), time)));
        write_string(&mut self.bytes, first);
        match piece {
            Piece::Scored(_, score) => self.bytes.extend(score.to_le_bytes()),
            Piece::Field(_, value) | Piece::ExpiringField(_, value, _) => {
                write_string(&mut self.bytes, value)
            }
            _ => {}
        }
    }

    fn stream(&mut self) -> &mut StreamWriter {
        self.stream.get_or_insert_with(|| Box::new(StreamWriter::new(self.format)))
    }

    /// Why another format would encode the value differently, if one would.
    pub(super) fn difference(&self) -> Option<Difference> {
        match &self.stream {
            Some(stream) => stream.depends_on_format.then_some(Difference::Trailer),
            None => self.fields.iter().any(|(_, time)| time.is_some()).then_some(Difference::ExpiringFields),
        }
    }

    /// Each encoded field with its value, and its expiry time.
    fn encoded_fields(&self) -> impl Iterator<Item = (&[u8], Option<u64>)> {
        let ends = self.fields.iter().skip(1).map(|(start, _)| *start).chain([self.bytes.len()]);
        self.fields.iter().zip(ends).map(|(&(start, time), end)| (&self.bytes[start..end], time))
    }

    /// Each field follows its time, which is relative to the earliest.
    fn redis_hash(&self, earliest: u64) -> Vec<u8> {
        let mut bytes = [&[object::HASH_EXPIRING][..], &earliest.to_le_bytes()].concat();
        write_length(&mut bytes, self.count as u64);
        for (field, time) in self.encoded_fields() {
            write_length(&mut bytes, time.map_or(0, |time| time - earliest + 1));
            bytes.extend_from_slice(field);
        }
        bytes
    }

    /// Each field precedes its time, or -1.
    fn valkey_hash(&self) -> Vec<u8> {
        let mut bytes = vec![object::VALKEY_HASH_EXPIRING];
        write_length(&mut bytes, self.count as u64);
        for (field, time) in self.encoded_fields() {
            bytes.extend_from_slice(field);
            bytes.extend(time.unwrap_or(u64::MAX).to_le_bytes());
        }
        bytes
    }

    /// The type code with the value, and the version that they need.
    pub(super) fn into_object(self) -> (Vec<u8>, u16) {
        if let Some(stream) = self.stream {
            let version = if stream.depends_on_format { self.format.version() } else { STREAM_VERSION };
            let mut bytes = vec![object::STREAMS[1]];
            stream.finish(&mut bytes);
            return (bytes, version);
        }
        if let Some(earliest) = self.fields.iter().filter_map(|(_, time)| *time).min() {
            return match self.format.is_valkey() {
                true => (self.valkey_hash(), VALKEY_VERSION_MIN),
                false => (self.redis_hash(earliest), FIELD_EXPIRY_VERSION),
            };
        }
        let (mut bytes, mut header) = (self.bytes, vec![self.code]);
        if self.code != object::STRING {
            write_length(&mut header, self.count as u64);
        }
        bytes.splice(..0, header);
        (bytes, PLAIN_VERSION)
    }

    /// Returns the payload.
    pub fn finish(self) -> Vec<u8> {
        let (mut bytes, version) = self.into_object();
        bytes.extend(version.to_le_bytes());
        bytes.extend(CRC.checksum(&bytes).to_le_bytes());
        bytes
    }
}

pub(super) fn write_string(bytes: &mut Vec<u8>, string: &[u8]) {
    write_length(bytes, string.len() as u64);
    bytes.extend_from_slice(string);
}

pub(super) fn write_length(bytes: &mut Vec<u8>, length: u64) {
    match u32::try_from(length) {
        Ok(..0x40) => bytes.push(length as u8),
        Ok(0x40..0x4000) => bytes.extend((length as u16 | 0x4000).to_be_bytes()),
        Ok(length) => bytes.extend([0x80].into_iter().chain(length.to_be_bytes())),
        Err(_) => bytes.extend([0x81].into_iter().chain(length.to_be_bytes())),
    }
}
