//! Disk space set aside while there are row files.
//!
//! Deleting rows frees space only after redo, a checkpoint and the manifest have been written. The reserve makes room for them when
//! another program has filled the file system.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use twofold_datanode::disk::row_file_number;

const NAME: &str = "reserve";
const BYTES: u64 = 64 << 20;
/// The free space needed to create the reserve. It exceeds `BYTES`, so that a released reserve is not taken back at once.
const FREE_BYTES_MIN: u64 = 3 * BYTES;

/// The bytes that can be written without the reserve.
pub fn free_bytes(directory: &Path) -> io::Result<u64> {
    let system = statvfs(directory)?;
    // Some network and FUSE file systems report no sizes at all.
    Ok(if system.f_blocks == 0 { u64::MAX } else { system.f_bavail.saturating_mul(system.f_frsize) })
}

/// The reserve file of a data directory.
pub struct Reserve {
    directory: PathBuf,
    /// Held while the file is created or removed.
    changing: Mutex<()>,
    releases: AtomicU64,
}

impl Reserve {
    pub fn new(directory: &Path) -> Reserve {
        Reserve { directory: directory.into(), changing: Mutex::new(()), releases: AtomicU64::new(0) }
    }

    /// Creates the file if there are row files and ample space, and removes it if there are none. The node works without a reserve,
    /// so a failure is only logged.
    pub fn maintain(&self) {
        let _guard = self.changing.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err(error) = self.create_or_remove() {
            tracing::debug!("cannot maintain {}: {error}", self.directory.join(NAME).display());
        }
    }

    fn create_or_remove(&self) -> io::Result<()> {
        let path = self.directory.join(NAME);
        let size = fs::metadata(&path).ok().map(|file| file.len());
        let mut entries = fs::read_dir(&self.directory)?.flatten();
        if !entries.any(|entry| entry.file_name().to_str().and_then(row_file_number).is_some()) {
            return size.map_or(Ok(()), |_| fs::remove_file(path));
        }
        if size != Some(BYTES) && free_bytes(&self.directory)? >= FREE_BYTES_MIN {
            fallocate(File::create(path)?, FallocateFlags::empty(), 0, BYTES)?;
        }
        Ok(())
    }

    /// Runs `write`. If `should_retry` accepts its result, releases the reserve and runs it once more.
    pub fn retry<T>(&self, mut write: impl FnMut() -> T, should_retry: impl Fn(&T) -> bool) -> T {
        let releases = self.releases.load(Ordering::Relaxed);
        let result = write();
        if !should_retry(&result) {
            return result;
        }
        self.release();
        // Another lane may have run out of space at the same time, and released it first.
        if self.releases.load(Ordering::Relaxed) == releases { result } else { write() }
    }

    fn release(&self) {
        let _guard = self.changing.lock().unwrap_or_else(PoisonError::into_inner);
        if fs::remove_file(self.directory.join(NAME)).is_ok() {
            // A journaling file system reuses the blocks only after a commit. If that fails, the retry reports it.
            let _ = File::open(&self.directory).and_then(|directory| directory.sync_all());
            self.releases.fetch_add(1, Ordering::Relaxed);
            tracing::warn!(
                "the file system of {} is full: using the reserve of {} MiB; free some disk space now",
                self.directory.display(),
                BYTES >> 20
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use twofold_datanode::disk::row_file_name;

    use super::*;

    #[test]
    fn the_reserve_follows_the_row_files_and_allows_one_retry() {
        let directory = tempfile::tempdir().unwrap();
        let (path, rows) = (directory.path().join(NAME), directory.path().join(row_file_name(7)));
        let reserve = Reserve::new(directory.path());
        let attempts = |is_full| {
            let mut count = 0;
            reserve.retry(|| count += 1, |()| is_full);
            count
        };
        reserve.maintain();
        assert!(!path.exists());
        fs::write(&rows, "").unwrap();
        reserve.maintain();
        assert!(fs::metadata(&path).unwrap().blocks() * 512 >= BYTES);
        assert_eq!([attempts(false), attempts(true), attempts(true)], [1, 2, 1]);
        reserve.maintain();
        assert!(path.exists());
        fs::remove_file(rows).unwrap();
        reserve.maintain();
        assert!(!path.exists());
    }
}
