//! Where an export is written, so that a failure leaves nothing that looks complete.

use std::{
    fs::{self, File, Permissions},
    io::{self, Write},
    os::{fd::AsFd, unix::fs::PermissionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use tempfile::TempPath;
use tokio::task::spawn_blocking;

/// Ends a stream whose export has failed. The quote is never closed, so importing the stream fails too.
const INCOMPLETE: &[u8] = b"\"INCOMPLETE: the export failed, and rows are missing\n";

pub struct Destination {
    file: Arc<File>,
    /// For a regular file: the temporary file that is written, which is deleted on drop, and the final path.
    rename: Option<(TempPath, PathBuf)>,
    has_written: bool,
}

impl Destination {
    /// Opens a file, or standard output for `None`.
    pub fn open(path: Option<&Path>) -> io::Result<Destination> {
        let stream = |file| Destination { file: Arc::new(file), rename: None, has_written: false };
        let Some(path) = path else { return Ok(stream(io::stdout().as_fd().try_clone_to_owned()?.into())) };
        let existing = fs::metadata(path).ok();
        if existing.as_ref().is_some_and(|metadata| !metadata.is_file()) {
            return File::options().write(true).open(path).map(stream);
        }
        // A symbolic link stays, and its target is replaced.
        let path = if existing.is_some() { fs::canonicalize(path)? } else { std::path::absolute(path)? };
        let permissions = existing.map_or(Permissions::from_mode(0o666), |metadata| metadata.permissions());
        let directory = path.parent().unwrap_or(&path);
        fs::metadata(directory)?;
        let temporary = tempfile::Builder::new()
            .prefix(".twofold-")
            .suffix(".partial")
            .permissions(permissions)
            .tempfile_in(directory)?;
        let (file, temporary) = temporary.into_parts();
        Ok(Destination { rename: Some((temporary, path)), ..stream(file) })
    }

    /// Writes whole rows. A slow reader must not block the thread that serves the connection.
    pub async fn write(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        let file = self.file.clone();
        self.has_written = true;
        spawn_blocking(move || (&*file).write_all(&bytes)).await?
    }

    /// Gives a file its name.
    pub fn finish(self) -> io::Result<()> {
        let Some((temporary, path)) = self.rename else { return Ok(()) };
        self.file.sync_all()?;
        Ok(temporary.persist(path)?)
    }

    /// Removes a file or marks a stream. Returns a sentence that says which.
    pub fn abandon(self) -> &'static str {
        if self.rename.is_some() || !self.has_written {
            return "Nothing was written.";
        }
        // The stream itself may be what failed.
        let _ = (&*self.file).write_all(INCOMPLETE);
        "The output is incomplete."
    }
}
