//! The description of a backup. It is written last, so a backup without one is unfinished.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use twofold_proto::time::ClusterTime;
use twofold_stream::Position;

use crate::file::{ENCRYPTED_FORMAT, FORMAT, check_format};

/// Has a subdirectory for each backup.
pub const BACKUPS: &str = "backups";
const MANIFEST: &str = "manifest.json";

pub fn manifest_name(id: &str) -> String {
    format!("{BACKUPS}/{id}/{MANIFEST}")
}

pub fn data_name(id: &str, number: usize) -> String {
    format!("{BACKUPS}/{id}/{number:06}.zst")
}

/// The ID of the backup that a file belongs to. Other programs' files have none, and so are never deleted.
pub fn backup_of(name: &str) -> Option<&str> {
    let name = name.strip_suffix(".tmp").unwrap_or(name);
    let (id, base) = name.split_once('/')?.1.split_once('/')?;
    let (time, random) = id.split_once("Z-")?;
    let is_id = time.len() == "20260102T030405".len() && u32::from_str_radix(random, 16).is_ok();
    (is_id && (base == MANIFEST || name == data_name(id, base.strip_suffix(".zst")?.parse().ok()?)))
        .then_some(id)
}

pub fn new_id(now: ClusterTime) -> String {
    format!(
        "{}-{:08x}",
        crate::time::timestamp(now).strftime("%Y%m%dT%H%M%SZ"),
        crate::writer::random() as u32
    )
}

/// A complete backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Manifest {
    /// The point at which the backup is consistent.
    #[serde(serialize_with = "write_token", deserialize_with = "read_token")]
    pub position: Position,
    /// The time of that point.
    pub time: ClusterTime,
    /// The rows that were copied. A row that changed before the copy reached it counts only in `changes`.
    pub rows: u64,
    /// The row changes that were committed during the copy.
    pub changes: u64,
    /// In the order of their numbers.
    pub(crate) files: Vec<StoredFile>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_encrypted: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StoredFile {
    pub bytes: u32,
    pub checksum: u32,
}

#[derive(Serialize, Deserialize)]
struct Envelope<T> {
    format: u64,
    /// CRC-32 of `backup` as compact JSON.
    checksum: u32,
    backup: T,
}

impl Manifest {
    /// The compressed size of the backup.
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| u64::from(file.bytes)).sum()
    }

    /// Whether reading the backup needs a key.
    pub fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let format = if self.is_encrypted { ENCRYPTED_FORMAT } else { FORMAT };
        to_json(&Envelope { format: format.into(), checksum: crc32fast::hash(&to_json(self)), backup: self })
    }

    /// Fails with the file's problem as a predicate.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Manifest, String> {
        let invalid = |error: serde_json::Error| {
            format!("is {}: {error}", if error.is_eof() { "truncated" } else { "damaged" })
        };
        check_format(
            serde_json::from_slice::<Envelope<de::IgnoredAny>>(bytes).map_err(invalid)?.format,
            ENCRYPTED_FORMAT,
        )?;
        let Envelope::<Manifest> { checksum, backup, .. } = serde_json::from_slice(bytes).map_err(invalid)?;
        if checksum == crc32fast::hash(&to_json(&backup)) {
            Ok(backup)
        } else {
            Err("is damaged: its checksum does not match".into())
        }
    }
}

fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("a manifest has only numbers and strings")
}

fn write_token<S: Serializer>(position: &Position, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(position)
}

fn read_token<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Position, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(|_| de::Error::custom("invalid position"))
}
