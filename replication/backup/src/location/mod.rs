//! The place where backups are stored. File names are relative to it, and use `/`.

mod directory;
mod s3;

use std::{fmt, io, path::PathBuf, sync::Arc, time::SystemTime};

use tokio::task::spawn_blocking;
use twofold_encryption::{Keys, Unreadable};

use crate::{Error, file::STORED_BYTES_MAX};

/// A directory, or a prefix in an S3 bucket.
#[derive(Clone)]
pub struct Location {
    text: Arc<str>,
    store: Store,
    /// For the data files. Manifests and file names are not encrypted.
    pub(crate) keys: Arc<Keys>,
}

#[derive(Clone)]
enum Store {
    Directory(PathBuf),
    S3(s3::Bucket),
}

/// A file in a listing.
#[derive(Debug)]
pub(crate) struct Entry {
    pub name: String,
    pub bytes: u64,
    pub modified: SystemTime,
}

impl Location {
    /// Interprets a path or `s3://BUCKET/PREFIX`, without accessing it. S3 is configured by `AWS_*` variables.
    ///
    /// # Errors
    /// If the text or the variables are invalid, or S3 credentials are missing.
    pub fn open(text: &str) -> Result<Location, Error> {
        let (text, store) = match text.split_once("://") {
            Some(("s3", rest)) => {
                (text.to_owned(), Store::S3(s3::Bucket::open(rest).map_err(Error::Invalid)?))
            }
            Some((scheme, _)) => {
                return Err(Error::Invalid(format!(
                    "{scheme}:// is not supported: use a directory or s3://BUCKET/PREFIX"
                )));
            }
            None => {
                let path = std::path::absolute(text)
                    .map_err(|error| Error::Invalid(format!("invalid location: {error}")))?;
                (path.display().to_string(), Store::Directory(path))
            }
        };
        Ok(Location { text: text.trim_end_matches('/').into(), store, keys: Arc::default() })
    }

    /// Encrypts new files with these keys, and decrypts existing ones.
    #[must_use]
    pub fn with_keys(self, keys: Keys) -> Location {
        Location { keys: Arc::new(keys), ..self }
    }

    pub(crate) fn decrypt(&self, name: &str, stored: Vec<u8>) -> Result<Vec<u8>, Error> {
        self.keys.decrypt(stored).map_err(|problem| match problem {
            // Nobody must be advised to remove a backup for that reason.
            Unreadable::NoKey | Unreadable::WrongKey => Error::Storage(format!("{self}/{name} {problem}")),
            Unreadable::Damaged => self.invalid(name, &problem.to_string()),
        })
    }

    /// Stores a file atomically and durably.
    pub(crate) async fn write(&self, name: &str, bytes: Vec<u8>) -> Result<(), Error> {
        let written = match &self.store {
            Store::Directory(root) => {
                let path = root.join(name);
                spawn_blocking(move || directory::write(&path, &bytes)).await?
            }
            Store::S3(bucket) => bucket.write(name, bytes).await,
        };
        written.map_err(|error| self.failed("write", name, &error))
    }

    pub(crate) async fn read(&self, name: &str) -> Result<Vec<u8>, Error> {
        let read = match &self.store {
            Store::Directory(root) => {
                let path = root.join(name);
                spawn_blocking(move || directory::read(&path, STORED_BYTES_MAX)).await?
            }
            Store::S3(bucket) => bucket.read(name, STORED_BYTES_MAX).await,
        };
        read.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => self.invalid(name, "is missing"),
            io::ErrorKind::FileTooLarge => {
                self.invalid(name, "is damaged: it is larger than any backup file")
            }
            _ => self.failed("read", name, &error),
        })
    }

    /// Lists the files in the subdirectories of `parent`, in any order. Only the results of `select` take memory.
    pub(crate) async fn list<T: Send + 'static>(
        &self,
        parent: &'static str,
        select: impl Fn(Entry) -> Option<T> + Send + 'static,
    ) -> Result<Vec<T>, Error> {
        let listed = match self.store.clone() {
            Store::Directory(root) => spawn_blocking(move || directory::list(&root, parent, select)).await?,
            Store::S3(bucket) => bucket.list(parent, select).await,
        };
        listed.map_err(|error| self.failed("list", parent, &error))
    }

    /// Deletes those of the files that exist.
    pub(crate) async fn delete(&self, names: Vec<String>) -> Result<(), Error> {
        let deleted = match self.store.clone() {
            Store::Directory(root) => {
                spawn_blocking(move || names.iter().try_for_each(|name| directory::delete(&root.join(name))))
                    .await?
            }
            Store::S3(bucket) => bucket.delete(names).await,
        };
        deleted.map_err(|error| self.failed("delete from", "", &error))
    }

    /// The error for a file's contents. `problem` is a predicate, such as "is missing".
    pub(crate) fn invalid(&self, name: &str, problem: &str) -> Error {
        Error::Invalid(format!("{self}/{name} {problem}"))
    }

    fn failed(&self, verb: &str, name: &str, error: &io::Error) -> Error {
        Error::Storage(format!("cannot {verb} {self}/{name}: {error}"))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
