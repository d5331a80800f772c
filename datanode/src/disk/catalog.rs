//! Decides whether a new catalog is appended to the [catalog log](twofold_storage::disk::catalog_log) or needs a new manifest.

use twofold_proto::catalog::{Definitions, Update};
use twofold_storage::disk::catalog_log::Base;

use super::Request;

/// The file of the catalog log.
pub const CATALOG_LOG: &str = "catalog-log";

/// The log may grow to the size of its manifest, or to this. Rewriting the manifest thus at most doubles the bytes written.
const LOG_BYTES_MIN: usize = 16 << 10;

/// The catalog of a data node's directory.
#[derive(Debug, Default)]
pub(super) struct StoredCatalog {
    /// The catalog that the directory is to have.
    pub current: Definitions,
    /// Whether the node waits for it to be written.
    pub is_due: bool,
    /// `None` while the next write must be that of a manifest.
    log: Option<Log>,
}

#[derive(Debug)]
struct Log {
    base: Base,
    /// The catalog at the end of the log.
    written: Definitions,
    bytes: usize,
    bytes_max: usize,
}

impl StoredCatalog {
    /// Notes that this manifest, which has the current catalog, is being written.
    pub fn restart_log(&mut self, manifest: &[u8]) {
        self.is_due = false;
        self.log = Some(Log {
            base: Base::of(manifest),
            written: self.current.clone(),
            bytes: 0,
            bytes_max: manifest.len().max(LOG_BYTES_MIN),
        });
    }

    /// Makes the next write that of a manifest.
    pub fn close_log(&mut self) {
        self.log = None;
    }

    /// The requests that append the current catalog and flush it; `None` if a manifest must be written instead.
    pub fn append(&mut self) -> Option<Vec<Request>> {
        let log = self.log.as_mut()?;
        let (offset, record) = (log.bytes, log.base.record(&Update::between(&log.written, &self.current)));
        if offset + record.len() > log.bytes_max {
            return None;
        }
        (log.written, log.bytes, self.is_due) = (self.current.clone(), offset + record.len(), false);
        let create = (offset == 0).then(|| Request::Create(CATALOG_LOG.into(), 0));
        let write = [Request::Write(CATALOG_LOG.into(), offset, record), Request::Sync(CATALOG_LOG.into())];
        Some(create.into_iter().chain(write).collect())
    }
}
