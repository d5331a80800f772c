//! The node's cache of descriptors for reading row files.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, ErrorKind, IoSliceMut},
    mem,
    ops::Range,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock, PoisonError, RwLock, RwLockWriteGuard},
};

use rustix::{
    fs::{AtFlags, Mode, OFlags, StatxFlags, open, statx},
    io::{Errno, ReadWriteFlags, pread, preadv2, retry_on_intr},
    process::{Resource, getrlimit},
};
use twofold_datanode::disk::row_file_name;
use twofold_runtime::descriptors;

use super::span::Buffer;

/// The cache takes a quarter of this many descriptors, or of the process's limit if that is lower.
const DESCRIPTORS_WANTED: u64 = 65_536;
/// Used where the kernel does not report the alignment, as before Linux 6.1. It suits disks with 4 KiB sectors too.
const DEFAULT_ALIGNMENT: usize = 4096;

/// The alignment that O_DIRECT requires for a file, if the kernel reports it.
pub fn direct_alignment(file: &File) -> Option<usize> {
    let status = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN).ok()?;
    Some(status.stx_dio_offset_align.max(status.stx_dio_mem_align) as usize)
        .filter(|bytes| bytes.is_power_of_two())
}

/// Reads a part of a file. The page cache is bypassed where possible, because its readahead would race with direct writes.
pub fn read_range(path: &Path, range: Range<u64>) -> io::Result<Vec<u8>> {
    let read = |is_direct| OpenFile::open(path, is_direct)?.read(&range);
    Ok(read(true).or_else(|_| read(false))?.get(range).to_vec())
}

pub struct OpenFile {
    pub file: File,
    /// Of the offsets, lengths and addresses of reads. A power of two.
    pub alignment: usize,
    /// Whether its file system can start a read without waiting for it.
    pub is_nonblocking: bool,
}

impl OpenFile {
    fn open(path: &Path, is_direct: bool) -> io::Result<OpenFile> {
        let mut flags = OFlags::RDONLY | OFlags::CLOEXEC;
        flags.set(OFlags::DIRECT, is_direct);
        // Updating the access time can wait for the file system's journal. Only the file's owner may turn it off.
        let file = File::from(match open(path, flags | OFlags::NOATIME, Mode::empty()) {
            Err(Errno::PERM) => open(path, flags, Mode::empty())?,
            opened => opened?,
        });
        if !is_direct {
            return Ok(OpenFile { file, alignment: 1, is_nonblocking: false });
        }
        let alignment = direct_alignment(&file).unwrap_or(DEFAULT_ALIGNMENT);
        // This reads beyond the end of any row file, so it only tests whether the flag is supported.
        let mut probe = Buffer::new(&(0..1), alignment);
        let probed = preadv2(&file, &mut [IoSliceMut::new(probe.target())], 1 << 33, ReadWriteFlags::NOWAIT);
        Ok(OpenFile { file, alignment, is_nonblocking: matches!(probed, Ok(_) | Err(Errno::AGAIN)) })
    }

    fn read(&self, range: &Range<u64>) -> io::Result<Buffer> {
        let (mut buffer, mut filled) = (Buffer::new(range, self.alignment), 0);
        while filled < buffer.needed {
            let offset = buffer.offset + filled as u64;
            let bytes = retry_on_intr(|| pread(&self.file, &mut buffer.target()[filled..], offset))?;
            filled += bytes;
            if filled < buffer.needed && (bytes == 0 || !bytes.is_multiple_of(self.alignment)) {
                let text = format!("the file is shorter than {} bytes", range.end);
                return Err(io::Error::new(ErrorKind::UnexpectedEof, text));
            }
        }
        Ok(buffer)
    }
}

#[derive(Default)]
struct Cache {
    files: BTreeMap<u32, Arc<OpenFile>>,
    /// Eviction rotates through the file numbers, so that a hit needs no bookkeeping.
    last_evicted: u32,
}

impl Cache {
    fn evict(&mut self) -> Option<Arc<OpenFile>> {
        let later = self.files.range(self.last_evicted.wrapping_add(1)..);
        self.last_evicted = *later.chain(&self.files).next()?.0;
        self.files.remove(&self.last_evicted)
    }
}

/// Shared by all workers. No file is opened or closed under its lock.
pub struct OpenFiles {
    directory: PathBuf,
    cache: RwLock<Cache>,
    pub(super) capacity: OnceLock<usize>,
}

impl OpenFiles {
    pub fn new(directory: &Path) -> OpenFiles {
        OpenFiles { directory: directory.into(), cache: RwLock::default(), capacity: OnceLock::new() }
    }

    /// Closes a file that is being deleted, because a descriptor would keep its space allocated.
    pub fn close(&self, number: u32) {
        let _closed = self.lock().files.remove(&number);
    }

    /// Never waits for the disk.
    pub(super) fn cached(&self, number: u32) -> Option<Arc<OpenFile>> {
        self.cache.read().unwrap_or_else(PoisonError::into_inner).files.get(&number).cloned()
    }

    /// Blocks. Uses the page cache only if the file system refuses O_DIRECT.
    pub(super) fn read(&self, number: u32, range: &Range<u64>) -> io::Result<Buffer> {
        let file = self.cached(number).map_or_else(|| self.open(number, true), Ok);
        match file.and_then(|file| file.read(range)) {
            Err(error) if error.kind() == ErrorKind::InvalidInput => self.open(number, false)?.read(range),
            result => result,
        }
    }

    fn open(&self, number: u32, is_direct: bool) -> io::Result<Arc<OpenFile>> {
        let capacity = *self.capacity.get_or_init(claim_descriptors);
        let path = self.directory.join(row_file_name(number));
        let file = Arc::new(match OpenFile::open(&path, is_direct) {
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE)) => {
                let all = mem::take(&mut self.lock().files);
                drop(all);
                OpenFile::open(&path, is_direct)?
            }
            opened => opened?,
        });
        let mut cache = self.lock();
        let _evicted = (cache.files.len() >= capacity).then(|| cache.evict());
        let _replaced = cache.files.insert(number, file.clone());
        drop(cache);
        Ok(file)
    }

    fn lock(&self) -> RwLockWriteGuard<'_, Cache> {
        self.cache.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Raises the soft limit on descriptors, and returns the cache's share of it.
fn claim_descriptors() -> usize {
    let limit = getrlimit(Resource::Nofile);
    let [soft, hard] =
        [limit.current, limit.maximum].map(|limit| limit.unwrap_or(u64::MAX).min(DESCRIPTORS_WANTED));
    descriptors::allow(hard).map_or(soft, |()| hard) as usize / 4
}
