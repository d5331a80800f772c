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

pub mod v3;

use std::{any::type_name, fmt};

use minicbor::{Decode, Decoder, Encode};

use crate::{
    catalog::{ColumnDef, IndexDef, TableDef},
    catalog_delta::CatalogDelta,
    collation::{Collation, Strength},
    error::{Error, ErrorCode},
    limits::KEY_BYTES_MAX,
    link::{Link, PROTOCOL_VERSION},
    message::{CatalogChange, Kind},
    wire::{Malformed, Reader, Writer},
};

const HEADER_MARK: u8 = 0xff;

/// Selects the stored formats and messages that a cluster uses. It never decreases.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ClusterVersion(pub u16);

impl ClusterVersion {
    /// The stored formats of release 0.1.0.
    pub const V3: ClusterVersion = ClusterVersion(3);
    /// Adds extensible metadata, and the `utf8mb4_bin` and `utf8mb3` collations.
    pub const V4: ClusterVersion = ClusterVersion(4);
    /// Adds query scans and SQL views.
    pub const V5: ClusterVersion = ClusterVersion(5);
    /// Adds snapshots, deadlock detection, large transactions and their settings, and TRUNCATE as a catalog change.
    pub const V6: ClusterVersion = ClusterVersion(6);
    /// Adds large values, zero dates, and the `unicode_ci`, `latin1` and `ascii` collations.
    pub const V7: ClusterVersion = ClusterVersion(7);
    /// Adds foreign keys, CHECK constraints, table rebuilds and the remaining forms of ALTER TABLE.
    pub const V8: ClusterVersion = ClusterVersion(8);
    /// Adds stored procedures, functions and triggers, and privileges by statement kind and by table.
    pub const V9: ClusterVersion = ClusterVersion(9);
    /// Adds the change stream, on which backups and replication between clusters are built.
    pub const V10: ClusterVersion = ClusterVersion(10);
    /// Adds online changes of nodes and node groups.
    pub const V11: ClusterVersion = ClusterVersion(11);
    /// Adds Redis commands, the Redis and HTTP ports, and eviction.
    pub const V12: ClusterVersion = ClusterVersion(12);
    /// Adds disk tables.
    pub const V13: ClusterVersion = ClusterVersion(13);
    /// Adds metadata locks, locking scans that see pending rows, and the `sql_profile` setting.
    pub const V14: ClusterVersion = ClusterVersion(14);
    /// Sends and stores changes of the catalog as deltas.
    pub const V15: ClusterVersion = ClusterVersion(15);
    /// Incremental checkpoints, and reads in a snapshot or by a unique key that a coordinator runs.
    pub const V16: ClusterVersion = ClusterVersion(16);
    /// Adds global indexes, reads from backup replicas, and changes of the number of replicas.
    pub const V17: ClusterVersion = ClusterVersion(17);
    /// Adds replication from MySQL, and the binary log.
    pub const V18: ClusterVersion = ClusterVersion(18);
    /// Adds Redis streams, HyperLogLog, geo commands, expiring hash fields and keyspace events.
    pub const V19: ClusterVersion = ClusterVersion(19);
    /// Adds blind transactions, and Redis commands whose replies the sender has assumed.
    pub const V20: ClusterVersion = ClusterVersion(20);
    /// Adds search indexes, vector and spatial columns, invisible columns and indexes, logical partitions, row expiry in SQL, events,
    /// roles and column privileges.
    pub const V21: ClusterVersion = ClusterVersion(21);
    /// Adds the collations `utf8mb4_0900_as_ci` and `utf8mb4_0900_as_cs`.
    pub const V22: ClusterVersion = ClusterVersion(22);
    /// Adds atomic drops of partitions and of several objects, named HASH partitions, renaming of events, CHECK constraints on large
    /// values, and the creation times of tables.
    pub const V23: ClusterVersion = ClusterVersion(23);
    /// Adds home nodes, combined nodes, and the heartbeats of API nodes.
    pub const V24: ClusterVersion = ClusterVersion(24);
    /// Adds closed epochs, replies that wait for what they have read, the durability of tables and of the cluster, and the record of
    /// the nodes' certificates.
    pub const V25: ClusterVersion = ClusterVersion(25);
    /// The oldest version that this build supports.
    pub const OLDEST: ClusterVersion = ClusterVersion::V3;
    /// The newest version that this build supports. It announces this number in its handshakes.
    pub const NEWEST: ClusterVersion = ClusterVersion(PROTOCOL_VERSION);

    /// Returns the version if this build supports it.
    ///
    /// # Errors
    /// [`FormatError::Unsupported`] otherwise.
    pub fn check(self) -> Result<ClusterVersion, FormatError> {
        match (ClusterVersion::OLDEST..=ClusterVersion::NEWEST).contains(&self) {
            true => Ok(self),
            false => Err(FormatError::Unsupported(self)),
        }
    }

    /// The reason to refuse a schema change that a rolled-back node could not read.
    pub fn objection(self, change: &CatalogChange) -> Option<Error> {
        let (feature, since) = self.missing_feature(change)?;
        Some(self.unsupported(&feature, since))
    }

    /// The reason to refuse a valid table definition that a rolled-back node would take for invalid.
    pub fn objection_to_definition(self, table: &TableDef) -> Option<Error> {
        if let Some((feature, since)) = self.missing_option(table) {
            return Some(self.unsupported(feature, since));
        }
        if self < ClusterVersion::V21
            && let Some(feature) = table.feature_of_version_21()
        {
            return Some(self.unsupported(feature, ClusterVersion::V21));
        }
        if self >= ClusterVersion::V9 {
            return None;
        }
        let column = |at: &u16| table.column(*at);
        // Earlier versions count four bytes for a character of any character set.
        let is_long = |index: &IndexDef| {
            let wide = index
                .columns
                .iter()
                .map(|at| ColumnDef { collation: Collation::Binary, ..column(at).clone() });
            wide.enumerate()
                .map(|(position, wide)| wide.key_bytes(index.part(position).prefix))
                .sum::<usize>()
                > KEY_BYTES_MAX
        };
        let feature = if table.primary_key.iter().any(|at| column(at).column_type.is_float()) {
            "a floating-point column in a primary key"
        } else if table.indexes.iter().any(is_long) {
            "an index of more than 768 characters"
        } else {
            return None;
        };
        Some(self.unsupported(feature, ClusterVersion::V9))
    }

    /// The error for using `feature`, which was introduced in version `since`, at this version.
    pub fn unsupported(self, feature: &str, since: ClusterVersion) -> Error {
        let text = format!(
            "{feature} requires cluster version {since}, and the cluster stays at version {self} until you run \
             `twofold upgrade finalize`"
        );
        Error::new(ErrorCode::NotSupported, text)
    }

    /// Names an option of `table` that this version lacks, with the version that introduced it.
    fn missing_option(self, table: &TableDef) -> Option<(&'static str, ClusterVersion)> {
        if self < ClusterVersion::V25 && table.durability.is_some() {
            return Some(("a table's DURABILITY", ClusterVersion::V25));
        }
        if self < ClusterVersion::V25
            && table.columns.iter().any(|column| column.collation == Collation::AiCi)
        {
            return Some(("the collation `utf8mb4_0900_ai_ci` without contractions", ClusterVersion::V25));
        }
        if self < ClusterVersion::V23 && table.purge.is_some() {
            return Some(("an unfinished DROP PARTITION", ClusterVersion::V23));
        }
        if self < ClusterVersion::V23 && table.pending_index.is_some() {
            return Some(("an unfinished ADD FOREIGN KEY", ClusterVersion::V23));
        }
        if self < ClusterVersion::V23 && table.oldest_version() > 1 {
            return Some(("a column that was dropped without a rebuild", ClusterVersion::V23));
        }
        let has_strength = |column: &ColumnDef| column.collation.strength() > Strength::Primary;
        if self < ClusterVersion::V22 && table.columns.iter().any(has_strength) {
            return Some(("an accent-sensitive collation", ClusterVersion::V22));
        }
        if self < ClusterVersion::V17 && table.has_global_index() {
            return Some(("a global index", ClusterVersion::V17));
        }
        if self < ClusterVersion::V17 && table.reads_backups() {
            return Some(("READ_BACKUP", ClusterVersion::V17));
        }
        if self < ClusterVersion::V13 && table.is_on_disk() {
            return Some(("a disk table", ClusterVersion::V13));
        }
        (self < ClusterVersion::V12 && table.is_cache()).then_some(("eviction", ClusterVersion::V12))
    }

    /// Names a feature of `change` that this version lacks, with the version that introduced it.
    fn missing_feature(self, change: &CatalogChange) -> Option<(String, ClusterVersion)> {
        let option = match change {
            CatalogChange::CreateTable(table) | CatalogChange::CreateConstrained { table, .. } => {
                self.missing_option(&TableDef::from_stored(table))
            }
            CatalogChange::Redefine { tables, .. } => {
                tables.iter().find_map(|change| self.missing_option(&TableDef::from_stored(&change.new)))
            }
            _ if self < ClusterVersion::V23 && CatalogDelta::drops_of(change).is_some() => {
                Some(("dropping several objects at once", ClusterVersion::V23))
            }
            // Every replica applies a patch, and an older one would ignore these options.
            CatalogChange::Patch(delta) if self < ClusterVersion::V25 => {
                CatalogDelta::parse(delta).ok().and_then(|delta| {
                    let of_tables = (delta.tables.iter())
                        .find_map(|entry| self.missing_option(&TableDef::from_stored(&entry.table)));
                    of_tables.or(delta.globals.map(|_| ("SET GLOBAL", ClusterVersion::V25)))
                })
            }
            _ => None,
        };
        if let Some((feature, since)) = option {
            return Some((feature.into(), since));
        }
        let columns = match change {
            CatalogChange::CreateTable(table) => &table.columns,
            CatalogChange::AddColumns { columns, .. } => columns,
            CatalogChange::CreateView { .. } | CatalogChange::DropView(_) => {
                return (self < ClusterVersion::V5).then(|| ("a view".into(), ClusterVersion::V5));
            }
            CatalogChange::TruncateTable(_) => {
                return (self < ClusterVersion::V6)
                    .then(|| ("truncating a table".into(), ClusterVersion::V6));
            }
            CatalogChange::AddParts(_) => {
                return (self < ClusterVersion::V7)
                    .then(|| ("a row of more than 1 MiB".into(), ClusterVersion::V7));
            }
            CatalogChange::CreateConstrained { .. }
            | CatalogChange::ReplaceConstraints { .. }
            | CatalogChange::DropReferenced(_)
            | CatalogChange::TruncateReferenced(_) => {
                return (self < ClusterVersion::V8)
                    .then(|| ("a foreign key or CHECK constraint".into(), ClusterVersion::V8));
            }
            CatalogChange::Redefine { .. } => {
                return (self < ClusterVersion::V8)
                    .then(|| ("altering or renaming a table".into(), ClusterVersion::V8));
            }
            CatalogChange::CloseTable { .. } | CatalogChange::SwapTable(_) => {
                return (self < ClusterVersion::V8)
                    .then(|| ("rebuilding a table".into(), ClusterVersion::V8));
            }
            CatalogChange::Program(_) => {
                return (self < ClusterVersion::V9)
                    .then(|| ("a stored procedure, function or trigger".into(), ClusterVersion::V9));
            }
            CatalogChange::Patch(_) => {
                return (self < ClusterVersion::V10)
                    .then(|| ("restore or replication".into(), ClusterVersion::V10));
            }
            CatalogChange::DropTable(_)
            | CatalogChange::CreateIndex { .. }
            | CatalogChange::DropIndex { .. }
            | CatalogChange::EndBuild { .. }
            | CatalogChange::Advance { .. } => return None,
        };
        columns.iter().find_map(|column| {
            if self < ClusterVersion::V8 && column.has_annotations() {
                return Some((format!("the definition of column `{}`", column.name), ClusterVersion::V8));
            }
            let since = ColumnDef::from_stored(column).collation.since();
            let feature = || format!("the collation of column `{}`", column.name);
            (since > self).then(|| (feature(), since))
        })
    }
}

/// A node uses the oldest formats until it learns that the cluster has moved on.
impl Default for ClusterVersion {
    fn default() -> ClusterVersion {
        ClusterVersion::OLDEST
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
                ClusterVersion::OLDEST,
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
pub trait Versioned: v3::Layout + Encode<()> + for<'b> Decode<'b, ()> {}

impl<T: v3::Layout + Encode<()> + for<'b> Decode<'b, ()>> Versioned for T {}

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
    if version > ClusterVersion::V3 {
        out.put_u8(HEADER_MARK);
        out.put_u16(version.0);
    }
}

/// Appends `value` without a header, for containers that record the version themselves.
///
/// # Panics
/// Never: writing to a vector cannot fail.
pub fn put_body<T: Versioned>(version: ClusterVersion, value: &T, out: &mut Vec<u8>) {
    match version {
        ClusterVersion::V3 => value.write_v3(out),
        _ => minicbor::encode(value, out).expect("writing to a vector cannot fail"),
    }
}

pub(crate) fn split(bytes: &[u8]) -> (ClusterVersion, &[u8]) {
    match bytes {
        [HEADER_MARK, low, high, body @ ..] => (ClusterVersion(u16::from_le_bytes([*low, *high])), body),
        _ => (ClusterVersion::V3, bytes),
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
pub fn decode_body<T: Versioned>(version: ClusterVersion, body: &[u8]) -> Result<T, FormatError> {
    if version.check()? == ClusterVersion::V3 {
        let mut reader = Reader::new(body, type_name::<T>());
        let value = T::read_v3(&mut reader)?;
        reader.finish()?;
        return Ok(value);
    }
    let mut decoder = Decoder::new(body);
    match decoder.decode() {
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
