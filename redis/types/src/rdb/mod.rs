//! Redis's serialization format (RDB), as used by snapshots and by DUMP and RESTORE.

mod commands;
mod format;
mod input;
mod lzf;
mod object;
mod packed;
mod payload;
mod skip;
mod snapshot;
mod stream;
#[cfg(test)]
mod tests;

use std::{fmt, io};

pub(crate) use self::commands::{dump, dump_as, restore};
pub use self::{commands::serialize, format::Format, snapshot::SnapshotWriter, stream::WholeGroup};
pub use self::{
    payload::{Payload, PayloadWriter},
    snapshot::{Key, Record, Snapshot},
};
use crate::{
    fault::{Fault, check_size},
    layout::{ELEMENT_BYTES_MAX, MEMBER_BYTES_MAX, STRING_BYTES_MAX},
    value::{
        groups::check_name,
        stream::{Id, State, check_entry},
    },
};

/// The checksum of RDB files and of payloads.
static CRC: crc::Crc<u64, crc::Table<16>> = crc::Crc::<u64, crc::Table<16>>::new(&crc::CRC_64_REDIS);
type Checksum = crc::Digest<'static, u64, crc::Table<16>>;

/// A string value, or one part of a collection or a stream.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Piece<'a> {
    /// A whole string.
    String(&'a [u8]),
    /// The next element of a list.
    Element(&'a [u8]),
    /// A member of a set.
    Member(&'a [u8]),
    /// A member of a sorted set, with its score.
    Scored(&'a [u8], f64),
    /// A field of a hash, with its value.
    Field(&'a [u8], &'a [u8]),
    /// A field of a hash, with its value and its expiry time in Unix milliseconds.
    ExpiringField(&'a [u8], &'a [u8], u64),
    /// The next entry of a stream, with its fields and values.
    Entry(Id, &'a [&'a [u8]]),
    /// Follows the entries of a stream.
    Stream(State),
    /// Follows the state of a stream.
    Group(&'a WholeGroup),
}

impl Piece<'_> {
    /// Fails if the piece is too large for Twofold.
    pub fn check_size(&self) -> Result<(), Fault> {
        match *self {
            Piece::String(string) => check_size("a string", string.len(), STRING_BYTES_MAX as usize),
            Piece::Element(element) => check_size("a list element", element.len(), ELEMENT_BYTES_MAX),
            Piece::Member(member) | Piece::Scored(member, _) => {
                check_size("a member", member.len(), MEMBER_BYTES_MAX)
            }
            Piece::Field(field, value) | Piece::ExpiringField(field, value, _) => {
                check_size("a field", field.len(), MEMBER_BYTES_MAX)?;
                check_size("a field with its value", field.len() + value.len(), ELEMENT_BYTES_MAX)
            }
            Piece::Entry(_, words) => check_entry(words),
            Piece::Stream(_) => Ok(()),
            Piece::Group(group) => group
                .consumers
                .iter()
                .map(|(name, _)| name)
                .chain([&group.name])
                .try_for_each(|name| check_name(name)),
        }
    }
}

/// A feature that a reader lacks, as a plural noun: "arrays". The input remains readable after it.
pub type Unsupported = &'static str;

/// Why the input cannot be read any further.
#[derive(Debug)]
pub enum Error {
    /// The underlying reader failed.
    Io(io::Error),
    /// The input violates the format in this way.
    Damaged(&'static str),
    /// A record has this unknown type, and thus an unknown length.
    UnknownType(u8),
    /// The decoded strings have at least this many bytes, which exceeds the caller's limit.
    TooLarge(usize),
}

const TRUNCATED: Error = Error::Damaged("unexpected end of data");

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        if error.kind() == io::ErrorKind::UnexpectedEof { TRUNCATED } else { Error::Io(error) }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Io(error) => write!(f, "cannot read RDB data: {error}"),
            Error::Damaged(problem) => write!(f, "invalid RDB data: {problem}"),
            Error::UnknownType(code) => write!(f, "RDB type {code} is not supported and cannot be skipped"),
            Error::TooLarge(bytes) => write!(f, "an RDB value of {bytes} bytes is too large"),
        }
    }
}
