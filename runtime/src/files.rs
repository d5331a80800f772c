//! The permissions of files, and the flushes that a node needs before it relies on its directory.

use std::{
    fs::{self, File, Permissions},
    io::{self, ErrorKind},
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::Path,
};

use rustix::{
    fs::{Advice, Mode, fadvise},
    process::{geteuid, umask},
};

/// The permission bits of the group and of others.
const NOT_OWNER: u32 = 0o077;

/// Makes all files and directories that this process and its children create private to their user.
pub fn create_privately() {
    umask(Mode::from_raw_mode(NOT_OWNER));
}

/// Takes all permissions on an existing file or directory from other users. Does nothing to one that this user does not own.
pub fn make_private(path: &Path) {
    if let Ok(found) = fs::metadata(path)
        && found.uid() == geteuid().as_raw()
        && found.mode() & NOT_OWNER != 0
        && let Err(error) = fs::set_permissions(path, Permissions::from_mode(found.mode() & !NOT_OWNER))
    {
        tracing::warn!("cannot make {} private: {error}", path.display());
    }
}

/// Makes the regular files in a directory private. Also makes the directory private, unless other entries show that it is shared.
///
/// # Errors
/// If the directory cannot be read.
pub fn make_files_private(directory: &Path) -> io::Result<()> {
    let mut is_shared = false;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            make_private(&entry.path());
        } else {
            is_shared |= entry.file_name() != "lost+found";
        }
    }
    if !is_shared && !Mode::from_raw_mode(fs::metadata(directory)?.mode()).contains(Mode::SVTX) {
        make_private(directory);
    }
    Ok(())
}

/// Creates a directory and its missing ancestors, and calls `flush` on each directory of its file system that leads to it.
///
/// Existing ancestors are flushed too, because a script or a killed process may have just created them.
///
/// # Errors
/// If a directory cannot be created or flushed.
pub fn create_directory(path: &Path, mut flush: impl FnMut(&File) -> io::Result<()>) -> io::Result<()> {
    fs::create_dir_all(path)?;
    let path = path.canonicalize()?;
    let device = fs::metadata(&path)?.dev();
    for ancestor in path.ancestors().skip(1) {
        if fs::metadata(ancestor)?.dev() != device {
            break;
        }
        match File::open(ancestor) {
            Ok(directory) => flush(&directory)?,
            // A directory that this user may only pass through belongs to someone else.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Flushes a file and drops it from the page cache, so that later reads return what the disk holds.
///
/// When writeback fails, Linux keeps the pages and marks them clean. Reads then return data that is not on disk, and the next flush
/// succeeds without writing it.
///
/// # Errors
/// If the file cannot be opened or flushed.
pub fn drop_cached_pages(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    // Dirty pages would not be dropped.
    file.sync_data()?;
    Ok(fadvise(&file, 0, None, Advice::DontNeed)?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_shared_directory_keeps_its_permissions() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        fs::create_dir(at("own")).unwrap();
        fs::write(at("file"), "").unwrap();
        let names = ["", "own", "file"];
        names.iter().for_each(|name| fs::set_permissions(at(name), Permissions::from_mode(0o755)).unwrap());
        let modes = || names.map(|name| fs::metadata(at(name)).unwrap().mode() & 0o777);
        make_files_private(&at("")).unwrap();
        assert_eq!(modes(), [0o755, 0o755, 0o700]);
        make_files_private(&at("own")).unwrap();
        assert_eq!(modes(), [0o755, 0o700, 0o700]);
    }

    #[test]
    fn the_parent_of_every_new_directory_is_flushed() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        fs::create_dir(at("target")).unwrap();
        symlink(at("target"), at("link")).unwrap();
        let mut flushed = Vec::new();
        let note = |directory: &File| directory.metadata().map(|found| flushed.push(found.ino()));
        create_directory(&at("link/a/b"), note).unwrap();
        assert!(at("target/a/b").is_dir());
        assert_eq!(
            flushed[..3],
            ["target/a", "target", ""].map(|name| fs::metadata(at(name)).unwrap().ino())
        );
        let error = create_directory(&at("c"), |_| Err(io::Error::other("broken"))).unwrap_err();
        assert_eq!(error.to_string(), "broken");
    }
}
