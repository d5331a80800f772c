//! Keeps recovery from reading data that only the page cache holds.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use twofold_datanode::disk::is_written_in_place;
use twofold_runtime::files::drop_cached_pages;

/// Makes the directory look as it would after a power cut, but with everything flushed that can be. The previous incarnation may have
/// exited because a flush failed.
pub fn discard(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(is_written_in_place) {
            drop_cached_pages(&entry.path())?;
        }
    }
    File::open(directory)?.sync_all()
}
