//! Blocking access to a directory. New files and directories are private, because backups hold password hashes.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::Path,
};

use super::Entry;

pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let (parent, temporary) = (parent(path)?, path.with_added_extension("tmp"));
    create_directory(parent)?;
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let written =
        file.write_all(bytes).and_then(|()| file.sync_all()).and_then(|()| fs::rename(&temporary, path));
    written.inspect_err(|_| _ = fs::remove_file(&temporary))?;
    File::open(parent)?.sync_all()
}

fn create_directory(path: &Path) -> io::Result<()> {
    if path.try_exists()? {
        return Ok(());
    }
    create_directory(parent(path)?)?;
    // `recursive` tolerates a concurrent creation.
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    File::open(parent(path)?)?.sync_all()
}

pub fn read(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    match fs::metadata(path)? {
        metadata if !metadata.is_file() => Err(io::Error::other("not a regular file")),
        metadata if metadata.len() > bytes_max => Err(ErrorKind::FileTooLarge.into()),
        _ => fs::read(path),
    }
}

pub fn list<T>(root: &Path, parent: &str, select: impl Fn(Entry) -> Option<T>) -> io::Result<Vec<T>> {
    let mut selected = Vec::new();
    for directory in if_found(fs::read_dir(root.join(parent)))?.into_iter().flatten() {
        let directory = directory?;
        if !directory.path().is_dir() {
            continue;
        }
        for file in if_found(fs::read_dir(directory.path()))?.into_iter().flatten() {
            let file = file?;
            // Another command can rename or delete files meanwhile.
            let Some(metadata) = if_found(fs::metadata(file.path()))? else { continue };
            let name = format!("{parent}/{}/{}", directory.file_name().display(), file.file_name().display());
            selected.extend(select(Entry { name, bytes: metadata.len(), modified: metadata.modified()? }));
        }
    }
    Ok(selected)
}

/// Deletes a file, and its directory if that becomes empty.
pub fn delete(path: &Path) -> io::Result<()> {
    if_found(fs::remove_file(path))?;
    _ = fs::remove_dir(parent(path)?);
    Ok(())
}

fn parent(path: &Path) -> io::Result<&Path> {
    path.parent().ok_or_else(|| ErrorKind::InvalidInput.into())
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
