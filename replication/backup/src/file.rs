//! A file of encoded events, which can be checked without any other file.
//!
//! ```text
//! u32 magic, u32 16         a skippable zstd frame, so that `zstd -d` reads the file
//! u32 checksum              CRC-32 of the file's base name and of everything after this field
//! u32 format
//! u32 size of the file
//! u32 size of the events
//! the events as a zstd frame
//! ```
//!
//! Numbers are little-endian. An encrypted file is all of this inside an age file.

use std::io::{self, Cursor};

use zstd::{
    bulk::Compressor,
    zstd_safe::{CParameter, ParamSwitch},
};

/// The version of files and manifests. Raise it when an older release could misread them, or their events, rows or catalogs.
pub const FORMAT: u32 = 1;
/// The version of the manifest of an encrypted backup, which is otherwise the same.
pub const ENCRYPTED_FORMAT: u32 = 2;
/// The uncompressed size after which events continue in another file.
pub const FILE_BYTES: usize = 4 << 20;
/// Exceeds [`FILE_BYTES`] plus the largest event, compressed or not.
pub const STORED_BYTES_MAX: u64 = 32 << 20;

const MAGIC: [u8; 8] = [0x5f, 0x2a, 0x4d, 0x18, 16, 0, 0, 0];
const CHECKED_FROM: usize = 12;
const HEADER_BYTES: usize = 24;
/// What encryption adds to the largest file.
const ENCRYPTION_BYTES_MAX: usize = 128 << 10;
const LEVEL: i32 = 1;
/// Makes zstd look for matches at fewer positions. That search is the largest cost of a backup.
const MATCH_STEP: u32 = 5;

fn checksum(name: &str, file: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(name.rsplit('/').next().unwrap_or(name).as_bytes());
    hasher.update(&file[CHECKED_FROM..]);
    hasher.finalize()
}

/// Returns the file and its checksum.
pub fn encode(name: &str, events: &[u8]) -> io::Result<(Vec<u8>, u32)> {
    let capacity = HEADER_BYTES + zstd::zstd_safe::compress_bound(events.len());
    if (capacity + ENCRYPTION_BYTES_MAX) as u64 > STORED_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let mut file = Vec::with_capacity(capacity);
    file.extend(MAGIC);
    file.resize(HEADER_BYTES, 0);
    let mut frame = Cursor::new(&mut file);
    frame.set_position(HEADER_BYTES as u64);
    let mut compressor = Compressor::new(LEVEL)?;
    compressor.set_parameter(CParameter::TargetLength(MATCH_STEP))?;
    // The larger step would otherwise turn off entropy coding, which saves the most on keys and numbers.
    compressor.set_parameter(CParameter::LiteralCompressionMode(ParamSwitch::Enable))?;
    compressor.compress_to_buffer(events, &mut frame)?;
    let fields = [FORMAT, file.len() as u32, events.len() as u32].map(u32::to_le_bytes);
    file[CHECKED_FROM..HEADER_BYTES].copy_from_slice(fields.as_flattened());
    let checksum = checksum(name, &file);
    file[MAGIC.len()..CHECKED_FROM].copy_from_slice(&checksum.to_le_bytes());
    Ok((file, checksum))
}

/// Returns the events, or the file's problem as a predicate. `expected` is the checksum in a manifest.
pub fn decode(name: &str, file: &[u8], expected: Option<u32>) -> Result<Vec<u8>, String> {
    let &[_, _, stored, format, size, events, ..] = file.as_chunks().0 else {
        return Err("is truncated: its header is incomplete".into());
    };
    let [stored, format, size, events] = [stored, format, size, events].map(u32::from_le_bytes);
    if !file.starts_with(&MAGIC) {
        return Err("is damaged: its header is invalid".into());
    }
    check_size(file.len() as u64, size.into())?;
    if stored != checksum(name, file) || expected.is_some_and(|expected| expected != stored) {
        return Err("is damaged: its checksum does not match".into());
    }
    check_format(format.into(), FORMAT)?;
    let capacity = STORED_BYTES_MAX.min(events.into()) as usize;
    zstd::bulk::decompress(&file[HEADER_BYTES..], capacity).map_err(|error| format!("is damaged: {error}"))
}

pub fn check_size(actual: u64, expected: u64) -> Result<(), String> {
    let state = if actual < expected { "truncated" } else { "damaged" };
    if actual == expected {
        Ok(())
    } else {
        Err(format!("is {state}: it has {actual} bytes instead of {expected}"))
    }
}

pub fn check_format(format: u64, newest: u32) -> Result<(), String> {
    if (FORMAT.into()..=newest.into()).contains(&format) {
        return Ok(());
    }
    Err(format!("has backup format {format}, but this release reads only up to format {newest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_changed_bit_truncation_or_renaming_is_detected() {
        let events = b"events ".repeat(20);
        let (file, checksum) = encode("a/1", &events).unwrap();
        assert_eq!(decode("moved/1", &file, Some(checksum)).unwrap(), events);
        assert_eq!(zstd::decode_all(&file[..]).unwrap(), events);
        assert!(decode("a/2", &file, None).is_err() && decode("a/1", &file, Some(!checksum)).is_err());
        for bit in 0..8 * file.len() {
            let mut changed = file.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(decode("a/1", &changed, None).is_err(), "{bit}");
            assert!(decode("a/1", &file[..bit / 8], None).unwrap_err().contains("truncated"));
        }
    }
}
