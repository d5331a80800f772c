//! The register on disk: a sled database under the node's directory, in which each write is all or nothing.
//!
//! Three things of sled 0.34 need care. Its `flush` hands the bytes to the system and no further, so after it `db` is synced here.
//! A snapshot of its own that was not finished when the process ended (`*.generating`) is left behind, and taken for a good one:
//! it is deleted before opening. And pages above 128 KiB get files of their own (`blobs`), which are named on disk before they are
//! there, and not always removed: so values are stored in pieces, of which no page has that much.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use twofold_mgmnode::log::{LogWrite, Stored};
use twofold_runtime::files::{create_directory, drop_cached_pages, make_private};

use crate::format_file::FormatFile;

const HARD_STATE: &[u8] = b"hard state";
const SNAPSHOT: &[u8] = b"snapshot";
/// Term and index, big endian.
const JOIN_POINT: &[u8] = b"join point";
/// Big endian.
const LOG_ID: &[u8] = b"log id";
/// Followed by the index, big endian.
const ENTRY: &[u8] = b"entry ";
/// Bytes of a piece of a value. A page has 16 and, before it is split, some more.
const PIECE_BYTES: usize = 4 << 10;
/// Bytes that sled keeps in memory; all is read once, at the start.
const CACHE_BYTES: u64 = 1 << 20;

/// Makes what was written to a file survive a loss of power.
pub type Sync = Box<dyn FnMut(&File) -> io::Result<()> + Send>;

/// The register on disk.
pub struct Store {
    directory: PathBuf,
    /// Opening changes its files, so that of an older cluster is opened only for the first write.
    database: Option<Database>,
    /// Takes the place of sled's lock until then.
    lock: Option<File>,
    format: FormatFile,
    sync: Sync,
}

struct Database {
    sled: sled::Db,
    file: File,
}

fn entry_key(index: u64) -> Vec<u8> {
    [ENTRY, &index.to_be_bytes()].concat()
}

/// The index of the entry that a key is of.
fn index_of(key: &[u8]) -> io::Result<u64> {
    let index = key[ENTRY.len()..].first_chunk();
    index
        .map(|index| u64::from_be_bytes(*index))
        .ok_or_else(|| io::Error::other("invalid log entry key in the metadata store"))
}

fn named(path: &Path) -> impl Fn(io::Error) -> io::Error + use<> {
    let name = path.display().to_string();
    move |error| io::Error::new(error.kind(), format!("{name}: {error}"))
}

/// Deletes sled's unfinished snapshots.
fn delete_unfinished(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "generating") {
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

/// Takes the lock that sled takes, which also keeps out an earlier release.
fn lock_database(path: &Path) -> io::Result<File> {
    let file = File::open(path)?;
    file.try_lock().map_err(|error| io::Error::other(format!("could not acquire its lock: {error}")))?;
    Ok(file)
}

fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    make_private(to);
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            copy_directory(&from, &to)?
        } else {
            fs::copy(from, to).map(drop)?
        }
    }
    Ok(())
}

impl Store {
    /// Opens what is stored under a directory, which is made if need be, and reads it.
    ///
    /// # Errors
    /// If the directory cannot be used, another process has it, or what is there is damaged.
    pub fn open(directory: &Path) -> io::Result<(Store, Stored)> {
        Store::open_with(directory, Box::new(File::sync_data))
    }

    /// The same, with another way to sync a file.
    pub fn open_with(directory: &Path, mut sync: Sync) -> io::Result<(Store, Stored)> {
        let directory = directory.join("register");
        let with_name = named(&directory);
        create_directory(&directory, &mut sync).map_err(&with_name)?;
        make_private(&directory);
        let format = FormatFile::check(&directory).map_err(&with_name)?;
        let (path, copy) = (directory.join("db"), directory.with_extension("copy"));
        let is_untouched = format.awaits_migration() && path.exists();
        let lock = is_untouched.then(|| lock_database(&path)).transpose().map_err(&with_name)?;
        if copy.exists() {
            fs::remove_dir_all(&copy).map_err(named(&copy))?;
        }
        let (stored, database) = if is_untouched {
            copy_directory(&directory, &copy).map_err(named(&copy))?;
            let stored = Database::open(&copy, &mut sync).and_then(|database| database.read());
            fs::remove_dir_all(&copy).map_err(named(&copy))?;
            (stored.map_err(&with_name)?, None)
        } else {
            let database = Database::open(&directory, &mut sync).map_err(&with_name)?;
            let stored = database.read()?;
            sync(&database.file)?;
            (stored, Some(database))
        };
        Ok((Store { directory, database, lock, format, sync }, stored))
    }

    /// Carries out some writes, in their order; returns once they are on disk for good.
    ///
    /// # Errors
    /// If the disk fails. What is stored then is some of the writes, each whole or not at all; nothing more may be
    /// written.
    pub fn write(&mut self, writes: &[LogWrite]) -> io::Result<()> {
        self.lock = None;
        let database = match &mut self.database {
            Some(database) => database,
            closed => closed.insert(Database::open(&self.directory, &mut self.sync)?),
        };
        for write in writes {
            self.format.raise(write.version(), &mut self.sync)?;
            database.write(write)?;
        }
        database.sled.flush()?;
        (self.sync)(&database.file)
    }
}

impl Database {
    fn open(directory: &Path, sync: &mut Sync) -> io::Result<Database> {
        delete_unfinished(directory)?;
        // The previous process may have exited because a flush failed.
        let path = directory.join("db");
        if path.exists() {
            drop_cached_pages(&path)?;
        }
        let sled =
            sled::Config::new().path(directory).cache_capacity(CACHE_BYTES).flush_every_ms(None).open()?;
        let file = File::open(path)?;
        // The files that were made now have names that last.
        sync(&File::open(directory)?)?;
        Ok(Database { sled, file })
    }

    fn read(&self) -> io::Result<Stored> {
        let number = |bytes: &[u8]| bytes.try_into().map(u64::from_be_bytes);
        let value = |key| {
            let pieces = self.sled.scan_prefix(key).values().collect::<Result<Vec<_>, _>>()?;
            io::Result::Ok((!pieces.is_empty()).then(|| pieces.concat()))
        };
        let mut stored =
            Stored { hard_state: value(HARD_STATE)?, snapshot: value(SNAPSHOT)?, ..Stored::default() };
        if let Some(bytes) = value(JOIN_POINT)? {
            let (term, index) = bytes.split_at_checked(8).unwrap_or_default();
            let malformed = |_| io::Error::other("invalid join point in the metadata store");
            stored.join_point = Some((number(term).map_err(malformed)?, number(index).map_err(malformed)?));
        }
        if let Some(bytes) = value(LOG_ID)? {
            stored.id =
                number(&bytes).map_err(|_| io::Error::other("invalid log ID in the metadata store"))?;
        }
        for item in self.sled.scan_prefix(ENTRY) {
            let (key, piece) = item?;
            stored.entries.entry(index_of(&key)?).or_default().extend_from_slice(&piece);
        }
        Ok(stored)
    }

    fn write(&self, write: &LogWrite) -> io::Result<()> {
        let mut batch = sled::Batch::default();
        for item in self.sled.scan_prefix(ENTRY).keys() {
            let key = item?;
            if !write.keep.contains(&index_of(&key)?) {
                batch.remove(key);
            }
        }
        for (index, bytes) in &write.entries {
            self.put(&mut batch, &entry_key(*index), bytes)?;
        }
        if let Some(snapshot) = &write.snapshot {
            self.put(&mut batch, SNAPSHOT, snapshot)?;
        }
        match write.join_point {
            Some((term, index)) => {
                batch.insert(JOIN_POINT, &[term.to_be_bytes(), index.to_be_bytes()].concat()[..]);
            }
            None => batch.remove(JOIN_POINT),
        }
        batch.insert(LOG_ID, &write.id.to_be_bytes());
        batch.insert(HARD_STATE, &write.hard_state[..]);
        self.sled.apply_batch(batch)?;
        Ok(())
    }

    /// Puts a value in pieces: the first has its key, the others a number behind that.
    fn put(&self, batch: &mut sled::Batch, key: &[u8], value: &[u8]) -> io::Result<()> {
        for former in self.sled.scan_prefix(key).keys() {
            batch.remove(former?);
        }
        batch.insert(key, &value[..value.len().min(PIECE_BYTES)]);
        for (number, piece) in (0u32..).zip(value.chunks(PIECE_BYTES)).skip(1) {
            batch.insert([key, &number.to_be_bytes()].concat(), piece);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{
        os::unix::fs::MetadataExt,
        sync::{Arc, Mutex},
        thread,
        time::{Duration, Instant},
    };

    use super::*;

    fn write(keep: std::ops::Range<u64>, entries: &[(u64, &[u8])], snapshot: Option<&[u8]>) -> LogWrite {
        LogWrite {
            hard_state: format!("hard state with {}", entries.len()).into_bytes(),
            snapshot: snapshot.map(<[u8]>::to_vec),
            keep,
            entries: entries.iter().map(|(index, bytes)| (*index, bytes.to_vec())).collect(),
            join_point: snapshot.map(|bytes| (7, bytes.len() as u64)),
            id: entries.len() as u64,
        }
    }

    /// Opens what was open before: sled's own threads let go of its lock a moment after its last handle.
    fn reopen(directory: &Path) -> (Store, Stored) {
        let patience = Instant::now() + Duration::from_secs(30);
        loop {
            match Store::open(directory) {
                Err(error) if error.to_string().contains("lock") && Instant::now() < patience => {
                    thread::sleep(Duration::from_millis(5));
                }
                opened => return opened.unwrap(),
            }
        }
    }

    #[test]
    fn what_is_read_is_what_was_written() {
        let folder = tempfile::tempdir().unwrap();
        let large = vec![7; 3 << 20];
        let rounds = [
            vec![write(0..u64::MAX, &[(1, b"a"), (2, b"b"), (3, b"c")], None)],
            vec![write(0..2, &[(2, b"x")], None), write(0..3, &[(3, b"y"), (300, &large)], None)],
            vec![write(3..u64::MAX, &[], Some(&large))],
            vec![write(0..0, &[], Some(b"small"))],
            vec![],
        ];
        let mut expected = Stored::default();
        for writes in rounds {
            let (mut store, stored) = reopen(folder.path());
            assert_eq!(stored, expected);
            store.write(&writes).unwrap();
            writes.iter().for_each(|write| expected.write(write));
        }
        let (_, stored) = reopen(folder.path());
        assert_eq!(stored, expected);
    }

    #[test]
    fn a_write_returns_after_the_database_file_was_synced() {
        let folder = tempfile::tempdir().unwrap();
        let synced = Arc::new(Mutex::new(Vec::new()));
        let note = synced.clone();
        let sync = move |file: &File| {
            note.lock().unwrap().push(file.metadata()?.ino());
            Ok(())
        };
        let (mut store, _) = Store::open_with(folder.path(), Box::new(sync)).unwrap();
        let database = fs::metadata(folder.path().join("register/db")).unwrap().ino();
        synced.lock().unwrap().clear();
        store.write(&[write(0..u64::MAX, &[(1, b"a")], None)]).unwrap();
        let inodes = || synced.lock().unwrap().drain(..).collect::<Vec<u64>>();
        assert_eq!(inodes(), [database]);
        store.write(&[write(0..u64::MAX, &[(2, &vec![1; 2 << 20])], Some(&vec![2; 1 << 20]))]).unwrap();
        assert_eq!(inodes(), [database]);
        let blobs = folder.path().join("register/blobs");
        assert_eq!(fs::read_dir(blobs).unwrap().count(), 0, "all is in the database");
    }

    #[test]
    fn all_new_directories_are_flushed() {
        let folder = tempfile::tempdir().unwrap();
        let synced = Arc::new(Mutex::new(Vec::new()));
        let note = synced.clone();
        let sync = move |file: &File| file.metadata().map(|found| note.lock().unwrap().push(found.ino()));
        Store::open_with(&folder.path().join("a/b"), Box::new(sync)).unwrap();
        for name in ["", "a", "a/b", "a/b/register"] {
            let inode = fs::metadata(folder.path().join(name)).unwrap().ino();
            assert!(synced.lock().unwrap().contains(&inode), "'{name}'");
        }
    }

    #[test]
    fn a_sync_that_fails_fails_the_write() {
        let folder = tempfile::tempdir().unwrap();
        let fails = Arc::new(Mutex::new(false));
        let flag = fails.clone();
        let sync =
            move |_: &File| if *flag.lock().unwrap() { Err(io::Error::other("broken")) } else { Ok(()) };
        let (mut store, _) = Store::open_with(folder.path(), Box::new(sync)).unwrap();
        *fails.lock().unwrap() = true;
        let error = store.write(&[write(0..u64::MAX, &[(1, b"a")], None)]).unwrap_err();
        assert_eq!(error.to_string(), "broken");
    }

    #[test]
    fn the_format_file_is_raised_before_newer_data_wherever_a_write_stops() {
        // A Raft entry whose data (field 4) has the header of version 4.
        let newer = [write(0..u64::MAX, &[(2, &[0x22, 3, 0xff, 4, 0])], None)];
        for syncs in 0..=3 {
            let folder = tempfile::tempdir().unwrap();
            let format = || fs::read_to_string(folder.path().join("register/format")).ok();
            let (mut store, _) = Store::open(folder.path()).unwrap();
            store.write(&[write(0..u64::MAX, &[(1, b"a")], None)]).unwrap();
            assert_eq!(format(), None);
            let mut allowed = 0..syncs;
            store.sync = Box::new(move |_| allowed.next().map(drop).ok_or(io::Error::other("killed")));
            assert_eq!(store.write(&newer).is_ok(), syncs == 3);
            drop(store);

            // The first two syncs are those of the format file and its directory.
            let (mut store, stored) = reopen(folder.path());
            assert_eq!((stored.entries.len(), format().is_some()), (1 + syncs / 2, syncs > 0));
            store.write(&newer).unwrap();
            assert_eq!(format().as_deref(), Some("4\n"));
        }
    }

    #[test]
    fn unfinished_snapshots_are_deleted_before_opening() {
        let folder = tempfile::tempdir().unwrap();
        drop(Store::open(folder.path()).unwrap());
        let left = folder.path().join("register/snap.0000000000000000.generating");
        fs::write(&left, b"half").unwrap();
        let (mut store, stored) = reopen(folder.path());
        assert_eq!(stored, Stored::default());
        assert!(left.exists(), "a store that may be an older cluster's is unchanged until the first write");
        store.write(&[]).unwrap();
        assert!(!left.exists());
    }

    #[test]
    fn the_copy_of_an_older_store_is_private() {
        let folder = tempfile::tempdir().unwrap();
        let [from, to] = ["from", "to"].map(|name| folder.path().join(name));
        fs::create_dir_all(from.join("blobs")).unwrap();
        copy_directory(&from, &to).unwrap();
        for path in [&to, &to.join("blobs")] {
            assert_eq!(fs::metadata(path).unwrap().mode() & 0o077, 0, "{}", path.display());
        }
    }

    #[test]
    fn a_directory_that_cannot_be_used_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("file");
        fs::write(&file, b"").unwrap();
        let Err(error) = Store::open(&file) else { panic!("a file was taken for a directory") };
        assert!(error.to_string().starts_with(&file.display().to_string()), "{error}");
        // The first time it is new, and the second time it is read from a copy.
        for _ in 0..2 {
            let _first = reopen(folder.path());
            let Err(error) = Store::open(folder.path()) else { panic!("two have it open") };
            assert!(error.to_string().contains("register"), "{error}");
        }
    }
}
