//! The catalog log: the changes of the catalog since the manifest was written.
//!
//! ```text
//! record    u32 length, u32 checksum, an `Update`, zeros up to a multiple of 512 bytes
//! ```
//!
//! The checksum also covers the checksum of the manifest, so a new manifest invalidates all records. No two records share a sector,
//! so an interrupted write cannot damage an earlier one.

use twofold_proto::{
    catalog::{Definitions, Update},
    wire::{Malformed, Reader, Writer},
};

use super::manifest::ManifestError;

const SECTOR: usize = 512;
const HEADER_BYTES: usize = 8;

/// Identifies the manifest that a log continues.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Base([u8; 4]);

impl Base {
    /// That of the manifest file with these contents.
    pub fn of(manifest: &[u8]) -> Base {
        Base(manifest.first_chunk().copied().unwrap_or_default())
    }

    fn checksum(self, update: &[u8]) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&self.0);
        hasher.update(update);
        hasher.finalize()
    }

    /// The record of an update.
    pub fn record(self, update: &Update) -> Vec<u8> {
        let (update, mut out) = (update.to_bytes(), Vec::new());
        out.put_u32(update.len() as u32);
        out.put_u32(self.checksum(&update));
        out.put(&update);
        out.resize(out.len().next_multiple_of(SECTOR), 0);
        out
    }

    fn first_update(self, log: &[u8]) -> Option<&[u8]> {
        let mut reader = Reader::new(log, "catalog log");
        let (length, checksum) = (reader.u32().ok()?, reader.u32().ok()?);
        reader.bytes(length as usize).ok().filter(|update| length > 0 && self.checksum(update) == checksum)
    }

    /// Applies a log to the manifest's catalog, up to the first record that is incomplete or belongs to another manifest.
    ///
    /// # Errors
    /// If an intact record cannot be decoded or applied, or follows a damaged one.
    pub fn replay(self, mut log: &[u8], catalog: &mut Definitions) -> Result<(), ManifestError> {
        while let Some(update) = self.first_update(log) {
            let applied = Update::parse(update).and_then(|update| update.apply(catalog));
            applied.map_err(|error| ManifestError::Unreadable(error.into()))?;
            log = log.get((HEADER_BYTES + update.len()).next_multiple_of(SECTOR)..).unwrap_or_default();
        }
        // Each record is flushed before the next one is written.
        match (0..log.len()).step_by(SECTOR).any(|at| self.first_update(&log[at..]).is_some()) {
            true => Err(ManifestError::Damaged(Malformed("a record is damaged"))),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_ends_at_a_torn_record_and_belongs_to_one_manifest() {
        let catalog = |version| {
            let mut catalog = Definitions::default();
            catalog.version = version;
            catalog
        };
        let (base, other) = (Base::of(b"this"), Base::of(b"that"));
        let log: Vec<u8> =
            (1..4).flat_map(|at| base.record(&Update::between(&catalog(at), &catalog(at + 1)))).collect();
        let replayed = |base: Base, log: &[u8]| {
            let mut catalog = catalog(1);
            base.replay(log, &mut catalog).map(|()| catalog.version)
        };
        assert_eq!((replayed(base, &log), replayed(other, &log)), (Ok(4), Ok(1)));
        assert_eq!(replayed(base, &log[..2 * SECTOR + HEADER_BYTES]), Ok(3));
        assert_eq!(replayed(base, &[&log[..SECTOR], &[0; SECTOR]].concat()), Ok(2));
        let mut damaged = log;
        damaged[SECTOR + HEADER_BYTES] ^= 1;
        assert_eq!(replayed(base, &damaged), Err(ManifestError::Damaged(Malformed("a record is damaged"))));
    }
}
