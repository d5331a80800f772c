//! Reads or writes a snapshot in one pass, holding one item at a time.

use std::io::Read;

use super::{
    CRC, Checksum, Error, PayloadWriter, Piece, Unsupported,
    format::{Difference, Format},
    input::Input,
    object,
    payload::{write_length, write_string},
    skip,
};
use crate::fault::MAX_EXCERPT;

/// Lower codes are the types of values.
const OPCODE_MIN: u8 = 224;
const SLOT_SIZES: u8 = 244;
const FUNCTION: u8 = 245;
const MODULE_STATE: u8 = 247;
const IDLE_TIME: u8 = 248;
const FREQUENCY: u8 = 249;
const PROPERTY: u8 = 250;
const DATABASE_SIZES: u8 = 251;
const EXPIRY_MS: u8 = 252;
const EXPIRY_SECONDS: u8 = 253;
const SELECT: u8 = 254;
const END: u8 = 255;
/// A server logs the properties whose names start with a percent sign while it loads a file.
const WARNING_PROPERTY: &[u8] = b"%twofold-warning";

/// An RDB file of Redis or Valkey.
pub struct Snapshot<R> {
    input: Input<R>,
    database: u64,
}

/// An entry of a snapshot.
#[derive(Debug)]
pub enum Record {
    /// A key. The next call must be `Snapshot::pieces`.
    Key(Key),
    /// The name and value of a property, such as `redis-ver`.
    Property(Vec<u8>, Vec<u8>),
    /// The source code of a function library.
    Function(Vec<u8>),
}

/// A key of a snapshot.
#[derive(Debug)]
pub struct Key {
    /// The number of its database.
    pub database: u64,
    /// Its name.
    pub name: Vec<u8>,
    /// Its expiry time in Unix milliseconds, which may have passed.
    pub expiry: Option<i64>,
    code: u8,
}

impl<R: Read> Snapshot<R> {
    /// Reads the header. Later format versions are accepted, since a changed encoding gets a new type code.
    ///
    /// # Errors
    /// If the input is not an RDB file.
    pub fn open(reader: R) -> Result<Snapshot<R>, Error> {
        let mut input = Input::new(reader, 0, usize::MAX);
        let header: [u8; 9] = input.array()?;
        let digits = header.strip_prefix(b"REDIS").or_else(|| header.strip_prefix(b"VALKEY"));
        let version = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        input.version = version.ok_or(Error::Damaged("unknown file signature"))?;
        Ok(Snapshot { input, database: 0 })
    }

    /// The number of bytes read.
    pub fn position(&self) -> u64 {
        self.input.position
    }

    /// The next record, or `None` once the checksum at the end has been verified.
    ///
    /// # Errors
    /// If the input is damaged or has an unknown record.
    pub fn record(&mut self) -> Result<Option<Record>, Error> {
        let (input, mut expiry) = (&mut self.input, None);
        loop {
            match input.byte()? {
                code @ ..OPCODE_MIN => {
                    return Ok(Some(Record::Key(Key {
                        database: self.database,
                        name: input.string()?,
                        expiry,
                        code,
                    })));
                }
                PROPERTY => return Ok(Some(Record::Property(input.string()?, input.string()?))),
                FUNCTION => return Ok(Some(Record::Function(input.string()?))),
                SELECT => self.database = input.length()?,
                EXPIRY_MS => expiry = Some(i64::from_le_bytes(input.array()?)),
                EXPIRY_SECONDS => expiry = Some(i64::from(i32::from_le_bytes(input.array()?)) * 1000),
                // Modules write this even if they have no keys.
                MODULE_STATE => skip::module(input)?,
                FREQUENCY => _ = input.byte()?,
                IDLE_TIME => input.skip_lengths(1)?,
                DATABASE_SIZES => input.skip_lengths(2)?,
                SLOT_SIZES => input.skip_lengths(3)?,
                END => {
                    let (computed, stored) =
                        (input.crc.clone().finalize(), u64::from_le_bytes(input.array()?));
                    // A server with `rdbchecksum no` writes zero.
                    let is_valid = stored == computed || stored == 0;
                    return if is_valid { Ok(None) } else { Err(Error::Damaged("wrong checksum")) };
                }
                code => return Err(Error::UnknownType(code)),
            }
        }
    }

    /// Visits the pieces of the key that was just returned. If the value is unsupported, discard them.
    ///
    /// # Errors
    /// Those of `visit` and of [`Snapshot::record`].
    pub fn pieces<E: From<Error>>(
        &mut self,
        key: &Key,
        mut visit: impl FnMut(Piece<'_>) -> Result<(), E>,
    ) -> Result<Option<Unsupported>, E> {
        object::read(&mut self.input, key.code, &mut visit)
    }
}

/// Writes an RDB file. Each method appends to a buffer, which the caller may empty in between.
pub struct SnapshotWriter {
    crc: Checksum,
    database: Option<u8>,
    format: Format,
    /// The differences that the file has a warning about.
    reported: Vec<Difference>,
}

impl SnapshotWriter {
    /// Appends the header.
    pub fn new(format: Format, out: &mut Vec<u8>) -> SnapshotWriter {
        let mut writer = SnapshotWriter { crc: CRC.digest(), database: None, format, reported: Vec::new() };
        let version = format.file_version();
        let header =
            if format.is_valkey() { format!("VALKEY{version:03}") } else { format!("REDIS{version:04}") };
        writer.put(header.as_bytes(), out);
        writer
    }

    /// The format that the values must have.
    pub fn format(&self) -> Format {
        self.format
    }

    fn put(&mut self, bytes: &[u8], out: &mut Vec<u8>) {
        self.crc.update(bytes);
        out.extend_from_slice(bytes);
    }

    /// Whether the file must not have this value, because the server that will load it is unknown.
    pub fn refuses(&self, value: &PayloadWriter) -> bool {
        self.format == Format::Auto && value.difference() == Some(Difference::Trailer)
    }

    /// Appends a key. If it is the first of its kind that some servers cannot load, a warning precedes it, and is returned.
    pub fn key(
        &mut self,
        (database, name): (u8, &[u8]),
        expiry: Option<u64>,
        value: PayloadWriter,
        out: &mut Vec<u8>,
    ) -> Option<String> {
        let difference = value.difference().filter(|difference| !self.reported.contains(difference));
        self.reported.extend(difference);
        let warning = difference.map(|difference| {
            format!(
                "key \"{}\" in database {database} has {}; for another server, change rdb-format with CONFIG SET in Twofold and \
                 fetch the file again",
                name[..name.len().min(MAX_EXCERPT)].escape_ascii(),
                self.format.describe(difference)
            )
        });
        let (mut header, (object, _)) = (Vec::new(), value.into_object());
        if let Some(warning) = &warning {
            header.push(PROPERTY);
            write_string(&mut header, WARNING_PROPERTY);
            write_string(&mut header, warning.as_bytes());
        }
        if self.database.replace(database) != Some(database) {
            header.push(SELECT);
            write_length(&mut header, database.into());
        }
        header.extend(expiry.into_iter().flat_map(|time| [EXPIRY_MS].into_iter().chain(time.to_le_bytes())));
        header.push(object[0]);
        write_string(&mut header, name);
        self.put(&header, out);
        self.put(&object[1..], out);
        warning
    }

    /// Appends the end and the checksum.
    pub fn finish(mut self, out: &mut Vec<u8>) {
        self.put(&[END], out);
        out.extend(self.crc.finalize().to_le_bytes());
    }
}
