//! Writing past the page cache (O_DIRECT, open(2)). What is written here is seldom read again: the kernel's
//! copies of it would take processor time, and push what is worked with out of the caches.

use std::{
    fs::File,
    io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use rustix::fs::OFlags;

use crate::row_reads::direct_alignment;

/// Bytes written at a time.
const PIECE: usize = 1 << 20;
/// Where in memory the kernel takes bytes from: multiples of this suit all disks.
const MEMORY_ALIGNMENT: usize = 4096;
/// The sector size to try where the kernel does not report it, as before Linux 6.1.
const SECTOR: usize = 512;

/// A file, opened for writes through the page cache and, where possible, past it.
#[derive(Debug)]
struct Target {
    cached: File,
    direct: Option<File>,
}

impl Target {
    fn new(path: &Path, cached: File) -> Target {
        let direct = File::options().write(true).custom_flags(OFlags::DIRECT.bits() as i32).open(path).ok();
        Target { cached, direct }
    }

    fn open(path: &Path) -> io::Result<Target> {
        Ok(Target::new(path, File::options().write(true).open(path)?))
    }
}

/// Writes files. It has the memory that the kernel takes their bytes from.
#[derive(Debug)]
pub struct Writer {
    memory: Vec<u8>,
    /// Where in it the aligned part begins.
    start: usize,
    /// The offsets and lengths of direct writes are multiples of this. All files are on one file system.
    sector: Option<usize>,
    /// The file of the last [`Writer::write_through`].
    current: Option<(PathBuf, Target)>,
}

impl Writer {
    /// With memory of its own.
    pub fn new() -> Writer {
        let memory = vec![0; PIECE + MEMORY_ALIGNMENT];
        let start = memory.as_ptr().align_offset(MEMORY_ALIGNMENT);
        Writer { memory, start, sector: None, current: None }
    }

    /// Writes `bytes` to a new file, in place of any of that name, and flushes it.
    ///
    /// # Errors
    /// What the system says.
    pub fn create(&mut self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let file = Target::new(path, File::create(path)?);
        self.write(&file, 0, pieces_of(bytes))?;
        file.cached.sync_all()
    }

    /// Makes a new file of so many zeros, in place of any of that name, and flushes it.
    ///
    /// # Errors
    /// What the system says.
    pub(crate) fn create_zeros(&mut self, path: &Path, bytes: usize) -> io::Result<()> {
        let file = Target::new(path, File::create(path)?);
        let (mut left, mut are_zeros) = (bytes, false);
        self.write(&file, 0, |piece| {
            if !are_zeros {
                piece.fill(0);
                are_zeros = true;
            }
            let length = left.min(piece.len());
            left -= length;
            length
        })?;
        file.cached.sync_all()
    }

    /// Writes `bytes` to a file, from an offset on. They may still be in the page cache, or in the disk's.
    ///
    /// # Errors
    /// What the system says.
    pub(crate) fn write_at(&mut self, path: &Path, offset: usize, bytes: &[u8]) -> io::Result<()> {
        self.write(&Target::open(path)?, offset, pieces_of(bytes))
    }

    /// Like [`Writer::write_at`], but also flushes the file, and keeps it open for the next call. Its name must never be given to
    /// another file.
    ///
    /// # Errors
    /// What the system says.
    pub(crate) fn write_through(&mut self, path: &Path, offset: usize, bytes: &[u8]) -> io::Result<()> {
        let (path, file) = match self.current.take().filter(|(current, _)| current == path) {
            Some(current) => current,
            None => (path.into(), Target::open(path)?),
        };
        self.write(&file, offset, pieces_of(bytes))?;
        file.cached.sync_data()?;
        self.current = Some((path, file));
        Ok(())
    }

    /// `next` puts what is to be written next at the start of the memory, which has what it was left with, and says how
    /// much that is: less than there is room for is the last.
    fn write(
        &mut self,
        Target { cached, direct }: &Target,
        mut offset: usize,
        mut next: impl FnMut(&mut [u8]) -> usize,
    ) -> io::Result<()> {
        let sector =
            *self.sector.get_or_insert_with(|| direct_alignment(cached).unwrap_or(SECTOR).min(PIECE));
        loop {
            // Partial sectors at either end go through the page cache.
            let room = if offset.is_multiple_of(sector) { PIECE } else { sector - offset % sector };
            let piece = &mut self.memory[self.start..self.start + room];
            let length = next(piece);
            let sectors = length / sector * sector;
            let (sectors, rest) = piece[..length].split_at(sectors);
            let written = direct.as_ref().map(|file| file.write_all_at(sectors, offset as u64));
            match written {
                Some(Ok(())) => {}
                // Not with this file system or this disk.
                None => cached.write_all_at(sectors, offset as u64)?,
                Some(Err(error)) if error.kind() == io::ErrorKind::InvalidInput => {
                    cached.write_all_at(sectors, offset as u64)?;
                }
                Some(Err(error)) => return Err(error),
            }
            cached.write_all_at(rest, (offset + sectors.len()) as u64)?;
            offset += length;
            if length < room {
                return Ok(());
            }
        }
    }
}

fn pieces_of(mut bytes: &[u8]) -> impl FnMut(&mut [u8]) -> usize {
    move |piece| {
        let (next, rest) = bytes.split_at(bytes.len().min(piece.len()));
        piece[..next.len()].copy_from_slice(next);
        bytes = rest;
        next.len()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn bytes_arrive_whatever_their_number_and_place() {
        [None, Some(SECTOR), Some(4096)].into_iter().for_each(write_and_compare);
    }

    fn write_and_compare(sector: Option<usize>) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        let mut writer = Writer { sector, ..Writer::new() };
        let bytes: Vec<u8> = (0..3 * PIECE + 700).map(|at| (at / 7) as u8).collect();
        for length in [0, 1, SECTOR, PIECE - 1, PIECE, PIECE + SECTOR, bytes.len()] {
            writer.create(&path, &bytes[..length]).unwrap();
            assert_eq!(fs::read(&path).unwrap(), bytes[..length], "{length} bytes");
        }
        for length in [0, 1, PIECE, 2 * PIECE + 700] {
            writer.create_zeros(&path, length).unwrap();
            assert_eq!(fs::read(&path).unwrap(), vec![0; length]);
        }
        writer.create(&path, &bytes).unwrap();
        let mut expected = bytes.clone();
        for (offset, length) in [(SECTOR, 3 * SECTOR), (5, 2 * SECTOR), (PIECE - SECTOR, PIECE), (0, 1)] {
            let changed: Vec<u8> = bytes[..length].iter().map(|byte| !byte).collect();
            let write = if offset % 2 == 0 { Writer::write_through } else { Writer::write_at };
            write(&mut writer, &path, offset, &changed).unwrap();
            expected[offset..offset + length].copy_from_slice(&changed);
            assert!(fs::read(&path).unwrap() == expected, "{length} bytes from {offset} on");
        }
    }
}
