//! The cluster version, and the versioned encoding of metadata. See `docs/internals/stored-formats.md`.
//!
//! Manifests, Raft entries, Raft snapshots and the messages that carry a catalog or a configuration are encoded for a
//! cluster version:
//!
//! ```text
//! version 3       the frozen layout of release 0.1.0, without a header
//! version 4 on    u8 0xff, u16 version, CBOR with numbered fields
//! ```
//!
//! No version 3 value begins with 0xff, so a reader needs no context. The header also spreads the cluster version:
//! a node adopts the version of the Raft entry or catalog that it receives.

pub(crate) mod definition;
mod replay;
pub mod v3;

use std::{any::type_name, fmt};

use minicbor::{Decode, Decoder, Encode};

use self::definition::Definition;
use crate::{
    catalog::{Column, Table, delta::CatalogDelta},
    error::{Error, ErrorCode},
    link::{Link, PROTOCOL_VERSION},
    message::{CatalogChange, Kind},
    wire::{Malformed, Reader, Writer},
};

const HEADER_MARK: u8 = 0xff;

/// Selects the stored formats and messages that a cluster uses. It never decreases.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Encode, Decode)]
#[cbor(transparent)]
pub struct ClusterVersion(#[n(0)] pub u16);

impl ClusterVersion {
    /// That of release 0.1.0, whose stored formats are the oldest that can be read.
    pub const FIRST: ClusterVersion = ClusterVersion(3);
    /// That of release 0.1.3.
    pub const V24: ClusterVersion = ClusterVersion(24);
    /// Adds closed epochs, replies that wait for what they have read, the durability of tables and of the cluster, and the record of
    /// the nodes' certificates.
    pub const V25: ClusterVersion = ClusterVersion(25);
    /// The oldest version at which a cluster serves. One below it only waits to be finalized.
    pub const OLDEST: ClusterVersion = ClusterVersion::V24;
    /// The newest version that this build supports. It announces this number in its handshakes.
    pub const NEWEST: ClusterVersion = ClusterVersion(PROTOCOL_VERSION);

    /// Returns the version if this build can read its formats.
    ///
    /// # Errors
    /// [`FormatError::Unsupported`] otherwise.
    pub fn check(self) -> Result<ClusterVersion, FormatError> {
        match (ClusterVersion::FIRST..=ClusterVersion::NEWEST).contains(&self) {
            true => Ok(self),
            false => Err(FormatError::Unsupported(self)),
        }
    }

    /// The reason to refuse a schema change that a rolled-back node could not read.
    pub fn objection(self, change: &CatalogChange) -> Option<Error> {
        let feature = (self < ClusterVersion::V25).then(|| change.feature_of_version_25())??;
        Some(self.unsupported(feature, ClusterVersion::V25))
    }

    /// The reason to refuse a valid table definition that a rolled-back node would take for invalid.
    pub fn objection_to_definition(self, table: &Table) -> Option<Error> {
        let newer = table.new_feature().filter(|_| self < ClusterVersion::V25);
        let (feature, since) =
            newer.map(|feature| (feature, 25)).or_else(|| replay::missing_feature(self.0, table))?;
        Some(self.unsupported(feature, ClusterVersion(since)))
    }

    /// Says why a cluster of this version does not serve, if it is below [`ClusterVersion::OLDEST`].
    pub fn awaited_migration(self) -> Option<String> {
        (self < ClusterVersion::OLDEST).then(|| {
            format!(
                "the cluster has version {self}, and this release serves from version {}: stop all nodes, start them all with this release, \
                 and run `twofold upgrade finalize`. Until then the previous release can still start",
                ClusterVersion::OLDEST
            )
        })
    }

    /// The error for using `feature`, which was introduced in version `since`, at this version.
    pub fn unsupported(self, feature: &str, since: ClusterVersion) -> Error {
        let text = format!(
            "{feature} requires cluster version {since}, and the cluster stays at version {self} until you run \
             `twofold upgrade finalize`"
        );
        Error::new(ErrorCode::NotSupported, text)
    }
}

impl Table {
    /// Names a feature that it uses and that requires cluster version 25.
    pub(crate) fn new_feature(&self) -> Option<&'static str> {
        if self.durability.is_some() {
            return Some("a table's DURABILITY");
        }
        let is_newer = |column: &Column| column.collation.since() == ClusterVersion::V25;
        self.columns.iter().any(is_newer).then_some("the collation `utf8mb4_0900_ai_ci` without contractions")
    }
}

impl CatalogChange {
    fn feature_of_version_25(&self) -> Option<&'static str> {
        match self {
            CatalogChange::CreateTable(table) | CatalogChange::CreateConstrained { table, .. } => {
                table.new_feature()
            }
            CatalogChange::CreateIndex { index, .. } => index.feature_of_version_25(),
            CatalogChange::Redefine { tables, .. } => {
                tables.iter().find_map(|change| change.new.new_feature())
            }
            // Every replica applies a patch, and an older one would ignore these options.
            CatalogChange::Patch(delta) if CatalogDelta::drops_of(self).is_none() => {
                let delta = CatalogDelta::parse(delta).ok()?;
                delta
                    .tables
                    .iter()
                    .find_map(|entry| entry.table.new_feature())
                    .or(delta.globals.map(|_| "SET GLOBAL"))
            }
            _ => None,
        }
    }
}

/// A node uses the oldest formats until it learns that the cluster has moved on.
impl Default for ClusterVersion {
    fn default() -> ClusterVersion {
        ClusterVersion::OLDEST
    }
}

impl AsRef<ClusterVersion> for ClusterVersion {
    fn as_ref(&self) -> &ClusterVersion {
        self
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Why versioned bytes cannot be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FormatError {
    /// Another release wrote them.
    Unsupported(ClusterVersion),
    /// They are invalid for the version that they declare.
    Malformed(Malformed),
}

impl fmt::Display for FormatError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FormatError::Unsupported(version) => write!(
                f,
                "format version {version} is not supported by this release, which reads versions {} to {}; run \
                 the release that wrote it",
                ClusterVersion::FIRST,
                ClusterVersion::NEWEST
            ),
            FormatError::Malformed(malformed) => malformed.fmt(f),
        }
    }
}

impl std::error::Error for FormatError {}

impl From<Malformed> for FormatError {
    fn from(malformed: Malformed) -> FormatError {
        FormatError::Malformed(malformed)
    }
}

impl From<FormatError> for Malformed {
    fn from(error: FormatError) -> Malformed {
        match error {
            FormatError::Unsupported(_) => Malformed("metadata: unsupported format version"),
            FormatError::Malformed(malformed) => malformed,
        }
    }
}

/// A type with an encoding for every supported cluster version.
pub trait Versioned: v3::Layout + Encode<ClusterVersion> + for<'b> Decode<'b, ClusterVersion> {}

impl<T: v3::Layout + Encode<ClusterVersion> + for<'b> Decode<'b, ClusterVersion>> Versioned for T {}

/// Encodes `value` with the header of `version`.
pub fn encode<T: Versioned>(version: ClusterVersion, value: &T) -> Vec<u8> {
    let mut out = Vec::new();
    put(version, value, &mut out);
    out
}

fn put<T: Versioned>(version: ClusterVersion, value: &T, out: &mut Vec<u8>) {
    put_header(version, out);
    put_body(version, value, out);
}

pub(crate) fn put_header(version: ClusterVersion, out: &mut Vec<u8>) {
    if version > ClusterVersion::FIRST {
        out.put_u8(HEADER_MARK);
        out.put_u16(version.0);
    }
}

/// Appends `value` without a header, for containers that record the version themselves.
///
/// # Panics
/// Never: writing to a vector cannot fail.
pub fn put_body<T: Versioned>(mut version: ClusterVersion, value: &T, out: &mut Vec<u8>) {
    match version {
        ClusterVersion::FIRST => value.write_v3(out),
        _ => minicbor::encode_with(value, out, &mut version).expect("writing to a vector cannot fail"),
    }
}

pub(crate) fn split(bytes: &[u8]) -> (ClusterVersion, &[u8]) {
    match bytes {
        [HEADER_MARK, low, high, body @ ..] => (ClusterVersion(u16::from_le_bytes([*low, *high])), body),
        _ => (ClusterVersion::FIRST, bytes),
    }
}

/// The version that encoded bytes declare.
pub fn version_of(bytes: &[u8]) -> ClusterVersion {
    split(bytes).0
}

/// Decodes the output of [`encode`]. Memory use is proportional to the length of the input.
///
/// # Errors
/// If the version is not supported, or the bytes are not exactly one value.
pub fn decode<T: Versioned>(bytes: &[u8]) -> Result<T, FormatError> {
    let (version, body) = split(bytes);
    decode_body(version, body)
}

/// Decodes the output of [`put_body`].
///
/// # Errors
/// As [`decode`].
pub fn decode_body<T: Versioned>(mut version: ClusterVersion, body: &[u8]) -> Result<T, FormatError> {
    if version.check()? == ClusterVersion::FIRST {
        let mut reader = Reader::new(body, type_name::<T>());
        let value = T::read_v3(&mut reader)?;
        reader.finish()?;
        return Ok(value);
    }
    let mut decoder = Decoder::new(body);
    match decoder.decode_with(&mut version) {
        Ok(value) if decoder.position() == body.len() => Ok(value),
        _ => Err(Malformed(type_name::<T>()).into()),
    }
}

/// Decodes an optional field that contains an enum. By default, minicbor reads an unknown variant there as `None`,
/// which would silently drop a command or a column's default.
///
/// # Errors
/// If the value is invalid or has an unknown variant.
pub fn strict<'b, C, T: Decode<'b, C>>(
    decoder: &mut Decoder<'b>,
    context: &mut C,
) -> Result<Option<T>, minicbor::decode::Error> {
    Option::decode(decoder, context).map_err(minicbor::decode::Error::message)
}

impl Link {
    /// Sends metadata in the encoding of `version`.
    pub fn send_versioned<T: Versioned>(&mut self, kind: Kind, version: ClusterVersion, value: &T) {
        self.send(kind as u8, 0, |out| put(version, value, out));
    }
}
