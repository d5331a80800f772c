//! Temporary files for rows that do not fit a statement's memory.
//!
//! The files have no name, so the kernel reclaims them when they are closed or the process dies. Opening, reading, writing and closing
//! all happen on the runtime's blocking threads.

use std::{
    fs::{self, File, OpenOptions},
    hash::{BuildHasher, RandomState},
    io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use rustix::{fs::OFlags, io::Errno};
use tokio::{runtime, task::spawn_blocking};
use twofold_expr::error::{Code, SqlError, codes};
use twofold_proto::figure::{Figure, FigureKind};
use twofold_sql_exec::{Pending, TempFile};

/// Unlike `/tmp`, this is on disk almost everywhere. It is writable in containers and under systemd's `PrivateTmp`.
const DEFAULT_DIRECTORY: &str = "/var/tmp";

/// An API node's spill directory and the space used in it. Clones share both.
#[derive(Clone, Debug)]
pub struct Spill(Arc<Space>);

#[derive(Debug, Default)]
struct Space {
    directory: PathBuf,
    /// `spill_limit`, in bytes.
    limit: u64,
    /// Bytes in all open files.
    used: AtomicU64,
    files: AtomicU64,
    created: AtomicU64,
    written: AtomicU64,
    errors: AtomicU64,
}

/// An append-only temporary file. Dropping it frees its space.
#[derive(Debug)]
pub struct SpillFile {
    /// `None` only while it is dropped.
    shared: Option<Arc<Shared>>,
}

/// The part of a file that a blocking thread keeps alive if the statement is abandoned during I/O.
#[derive(Debug)]
struct Shared {
    space: Arc<Space>,
    /// Opened by the first append.
    file: OnceLock<File>,
    /// The bytes charged to `space`.
    length: AtomicU64,
}

impl Spill {
    /// The default of `spill_limit`, in bytes.
    pub(crate) const DEFAULT_LIMIT: u64 = 8 << 30;

    /// Spills at most `limit` bytes to `directory`.
    ///
    /// # Errors
    /// If no file can be created there.
    pub fn new(directory: PathBuf, limit: u64) -> io::Result<Spill> {
        open_unnamed(&directory)?;
        Ok(Spill(Arc::new(Space { directory, limit, ..Space::default() })))
    }

    /// The directory of the temporary files.
    pub fn directory(&self) -> &Path {
        &self.0.directory
    }

    /// Spills to `/var/tmp`, or else to the system's temporary directory. If neither is writable, only statements that spill fail.
    pub fn in_default_directory(limit: u64) -> Spill {
        let usable = Spill::new(DEFAULT_DIRECTORY.into(), limit).or_else(|error| {
            Spill::new(std::env::temp_dir(), limit).map_err(|_| error).inspect(|spill| {
                tracing::warn!(
                    "{DEFAULT_DIRECTORY} is not writable; spilling to {}",
                    spill.0.directory.display()
                );
            })
        });
        usable.unwrap_or_else(|error| {
            tracing::warn!("cannot spill to {DEFAULT_DIRECTORY} ({error}); large queries need --spill-dir");
            Spill(Arc::new(Space { directory: DEFAULT_DIRECTORY.into(), limit, ..Space::default() }))
        })
    }

    /// A new, empty file.
    ///
    /// # Errors
    /// 1038 if spilling is disabled.
    pub fn create(&self) -> Result<SpillFile, SqlError> {
        if self.0.limit == 0 {
            let text = "Out of sort memory: the statement needs more than query_memory, and spill_limit is 0";
            return Err(SqlError::new(codes::OUT_OF_SORT_MEMORY, text));
        }
        let shared = Shared { space: self.0.clone(), file: OnceLock::new(), length: AtomicU64::new(0) };
        self.0.files.fetch_add(1, Relaxed);
        Ok(SpillFile { shared: Some(Arc::new(shared)) })
    }

    /// The number of files that have been created.
    pub(super) fn created(&self) -> u64 {
        self.0.created.load(Relaxed)
    }

    /// Reports the metrics.
    pub fn figures(&self, tell: &mut dyn FnMut(Figure)) {
        let gauge = |name, help, value: &AtomicU64| Figure::gauge("sql", name, help, value.load(Relaxed));
        let counter = |name, help, value| Figure { kind: FigureKind::Counter, ..gauge(name, help, value) };
        tell(gauge("spill_files", "Open spill files", &self.0.files));
        tell(gauge("spill_used_bytes", "Size of the open spill files", &self.0.used));
        tell(Figure::gauge("sql", "spill_limit_bytes", "Maximum size of all spill files", self.0.limit));
        tell(counter("spill_written_bytes", "Bytes written to spill files", &self.0.written));
        tell(counter("spill_errors", "Spill file operations that failed", &self.0.errors));
    }
}

impl Space {
    fn reserve(&self, bytes: u64) -> Result<(), SqlError> {
        let add = |used: u64| used.checked_add(bytes).filter(|used| *used <= self.limit);
        self.used.fetch_update(Relaxed, Relaxed, add).map(drop).map_err(|_| {
            self.errors.fetch_add(1, Relaxed);
            let limit = self.limit;
            let text =
                format!("Disk full: this API node's temporary files exceed {limit} bytes (spill_limit)");
            SqlError::new(codes::DISK_FULL, text)
        })
    }

    fn error(&self, code: Code, action: &str, error: &io::Error) -> SqlError {
        self.errors.fetch_add(1, Relaxed);
        let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        let text = format!(
            "Cannot {action} a temporary file in '{}' (spill_dir): {error}",
            self.directory.display()
        );
        SqlError::new(if is_full { codes::DISK_FULL } else { code }, text)
    }
}

impl SpillFile {
    /// Appends `bytes` and returns their offset.
    ///
    /// # Errors
    /// 1021 if the disk is full or `spill_limit` is reached; 1004 or 1026 for other I/O errors.
    pub async fn append(&mut self, bytes: Vec<u8>) -> Result<u64, SqlError> {
        self.blocking(move |shared| shared.append(&bytes)).await
    }

    /// Reads exactly `length` bytes.
    ///
    /// # Errors
    /// 1024 for an I/O error or a range beyond the end of the file.
    pub async fn read(&mut self, offset: u64, length: usize) -> Result<Vec<u8>, SqlError> {
        self.blocking(move |shared| {
            shared.read(offset, length).map_err(|error| shared.space.error(codes::FILE_READ, "read", &error))
        })
        .await
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Shared) -> Result<T, SqlError> + Send + 'static,
    ) -> Result<T, SqlError> {
        let shared = self.shared.clone().expect("set until the file is dropped");
        let done = spawn_blocking(move || work(&shared)).await;
        done.map_err(|error| {
            SqlError::new(codes::INTERNAL, format!("Temporary file I/O was aborted: {error}"))
        })?
    }
}

impl TempFile for SpillFile {
    fn append(&mut self, bytes: Vec<u8>) -> Pending<'_, Result<u64, SqlError>> {
        Box::pin(SpillFile::append(self, bytes))
    }

    fn read(&mut self, offset: u64, length: usize) -> Pending<'_, Result<Vec<u8>, SqlError>> {
        Box::pin(SpillFile::read(self, offset, length))
    }
}

impl Drop for SpillFile {
    fn drop(&mut self) {
        // Closing a large file frees its blocks, which can take long.
        if let (Some(shared), Ok(runtime)) = (self.shared.take(), runtime::Handle::try_current()) {
            runtime.spawn_blocking(move || drop(shared));
        }
    }
}

impl Shared {
    fn append(&self, bytes: &[u8]) -> Result<u64, SqlError> {
        let (space, length) = (&self.space, bytes.len() as u64);
        let file = match self.file.get() {
            Some(file) => file,
            None => {
                let file = open_unnamed(&space.directory)
                    .map_err(|error| space.error(codes::CANNOT_CREATE_FILE, "create", &error))?;
                space.created.fetch_add(1, Relaxed);
                self.file.get_or_init(|| file)
            }
        };
        space.reserve(length)?;
        let offset = self.length.fetch_add(length, Relaxed);
        file.write_all_at(bytes, offset).map_err(|error| space.error(codes::FILE_WRITE, "write", &error))?;
        space.written.fetch_add(length, Relaxed);
        Ok(offset)
    }

    fn read(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        if offset.saturating_add(length as u64) > self.length.load(Relaxed) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut bytes = vec![0; length];
        if let Some(file) = self.file.get() {
            file.read_exact_at(&mut bytes, offset)?;
        }
        Ok(bytes)
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        drop(self.file.take());
        self.space.used.fetch_sub(*self.length.get_mut(), Relaxed);
        self.space.files.fetch_sub(1, Relaxed);
    }
}

fn open_unnamed(directory: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).mode(0o600);
    match options.clone().custom_flags((OFlags::TMPFILE | OFlags::EXCL).bits().cast_signed()).open(directory)
    {
        // Some file systems, such as NFS, lack O_TMPFILE.
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::OPNOTSUPP | Errno::ISDIR)) => {
            let path = directory.join(format!("twofold-spill-{:016x}", RandomState::new().hash_one(0)));
            let file = options.create_new(true).open(&path)?;
            fs::remove_file(path).map(|()| file)
        }
        opened => opened,
    }
}

#[cfg(test)]
mod tests {
    use std::{os::unix::fs::MetadataExt, time::Duration};

    use super::*;

    #[tokio::test]
    async fn files_are_private_unnamed_and_readable() {
        let spill = Spill::new(std::env::temp_dir(), 100).unwrap();
        let mut file = spill.create().unwrap();
        assert_eq!(file.append(b"abc".into()).await, Ok(0));
        assert_eq!(file.append(b"defg".into()).await, Ok(3));
        assert_eq!(file.read(2, 3).await.unwrap(), b"cde");
        assert_eq!(file.read(5, 3).await.unwrap_err().number(), 1024);
        assert_eq!(file.read(1, usize::MAX).await.unwrap_err().number(), 1024);
        let metadata = file.shared.as_ref().unwrap().file.get().unwrap().metadata().unwrap();
        assert_eq!((metadata.nlink(), metadata.mode() & 0o777), (0, 0o600));
    }

    #[tokio::test]
    async fn files_share_the_limit_until_they_are_dropped() {
        let spill = Spill::new(std::env::temp_dir(), 100).unwrap();
        let (mut first, mut second) = (spill.create().unwrap(), spill.create().unwrap());
        first.append(vec![1; 60]).await.unwrap();
        let error = second.append(vec![2; 41]).await.unwrap_err();
        assert!(error.number() == 1021 && error.text.contains("spill_limit"), "{error}");
        drop(first);
        while spill.0.files.load(Relaxed) > 1 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(second.append(vec![2; 100]).await, Ok(0));
        assert_eq!((spill.0.used.load(Relaxed), spill.0.written.load(Relaxed)), (100, 160));
    }

    #[test]
    fn unusable_settings_are_reported() {
        assert!(Spill::new("/nonexistent/spill".into(), 100).is_err());
        assert_eq!(Spill::new(std::env::temp_dir(), 0).unwrap().create().unwrap_err().number(), 1038);
        let space = Space { directory: "/spill".into(), ..Space::default() };
        let error = space.error(codes::FILE_WRITE, "write", &Errno::NOSPC.into());
        assert!(error.number() == 1021 && error.text.contains("'/spill'"), "{error}");
    }
}
