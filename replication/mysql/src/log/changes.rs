//! Holds the changes of an epoch, in a temporary file if they are many.

use std::{collections::BTreeMap, fs::File, io, os::unix::fs::FileExt, path::PathBuf};

use twofold_proto::{
    ids::TableId,
    operation::change::{BeforeImage, RowChange, row_changes},
    wire::Malformed,
};

use crate::Result;

/// Beyond this, the changes are divided by the hashes of their keys, so that one bucket at a time is in memory.
const MEMORY_BYTES_MAX: usize = 8 << 20;
const BUCKETS: usize = 1024;

/// An offset and a length in the file.
type Extent = (u64, usize);

/// The version and the body of a row.
pub(super) type Body<'a> = (u16, &'a [u8]);

/// The net change of a row.
pub(super) struct Net<'a> {
    pub table: TableId,
    pub key: &'a [u8],
    pub before: Option<Body<'a>>,
    pub after: Option<Body<'a>>,
}

pub(super) struct Changes {
    directory: PathBuf,
    memory: Vec<u8>,
    file: Option<File>,
    file_bytes: u64,
    /// Empty while all changes are in memory.
    buckets: Vec<Vec<Extent>>,
    /// The rows of the parts of large values that were written or deleted, by their table and key.
    parts: BTreeMap<(TableId, Vec<u8>), Extent>,
}

impl Changes {
    pub fn new(directory: PathBuf) -> Changes {
        Changes {
            directory,
            memory: Vec::new(),
            file: None,
            file_bytes: 0,
            buckets: Vec::new(),
            parts: BTreeMap::new(),
        }
    }

    pub fn take(&mut self) -> Changes {
        std::mem::replace(self, Changes::new(self.directory.clone()))
    }

    pub fn is_empty(&self) -> bool {
        self.memory.is_empty() && self.buckets.is_empty()
    }

    pub fn add(&mut self, change: &RowChange<'_>) -> Result<()> {
        change.encode(&mut self.memory);
        if self.memory.len() > MEMORY_BYTES_MAX { self.spill() } else { Ok(()) }
    }

    pub fn add_part(&mut self, change: &RowChange<'_>) -> Result<()> {
        let body = match (change.image.row, BeforeImage::split(change.notes.key_values)?.0) {
            (Some((_, body)), _) | (_, Some(BeforeImage::Row { body, .. })) => body,
            _ => return Ok(()),
        };
        let extent = self.append(body)?;
        self.parts.insert((change.image.table, change.image.key.to_vec()), extent);
        Ok(())
    }

    pub fn part(&self, table: TableId, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        self.parts.get(&(table, key.to_vec())).map(|extent| self.read(&[*extent])).transpose()
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<Extent> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile_in(&self.directory)?),
        };
        file.write_all_at(bytes, self.file_bytes)?;
        self.file_bytes += bytes.len() as u64;
        Ok((self.file_bytes - bytes.len() as u64, bytes.len()))
    }

    fn read(&self, extents: &[Extent]) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        for (&(offset, length), file) in extents.iter().zip(self.file.iter().cycle()) {
            let start = bytes.len();
            bytes.resize(start + length, 0);
            file.read_exact_at(&mut bytes[start..], offset)?;
        }
        Ok(bytes)
    }

    fn spill(&mut self) -> Result<()> {
        let mut divided = vec![Vec::new(); BUCKETS];
        for change in row_changes(&std::mem::take(&mut self.memory)) {
            let change = change?;
            change.encode(&mut divided[change.image.tag as usize % BUCKETS]);
        }
        self.buckets.resize(BUCKETS, Vec::new());
        for (at, bytes) in divided.iter().enumerate().filter(|(_, bytes)| !bytes.is_empty()) {
            let extent = self.append(bytes)?;
            self.buckets[at].push(extent);
        }
        Ok(())
    }

    /// Ends the additions, and returns the number of buckets.
    pub fn finish(&mut self) -> Result<usize> {
        if !self.buckets.is_empty() {
            self.spill()?;
        }
        Ok(self.buckets.len().max(1))
    }

    /// All changes of some keys, in commit order for each.
    pub fn bucket(&self, at: usize) -> io::Result<std::borrow::Cow<'_, [u8]>> {
        Ok(match self.buckets.get(at) {
            Some(extents) => self.read(extents)?.into(),
            None => self.memory[..].into(),
        })
    }
}

/// The rows that differ after these changes, by table and key. Changes that the stream has repeated do no harm.
pub(super) fn net(changes: &[u8]) -> std::result::Result<Vec<Net<'_>>, Malformed> {
    let mut all = row_changes(changes).collect::<std::result::Result<Vec<_>, _>>()?;
    all.sort_by_key(|change| (change.image.table, change.image.key));
    let mut nets = Vec::new();
    for of_key in all.chunk_by(|a, b| (a.image.table, a.image.key) == (b.image.table, b.image.key)) {
        let (first, last) = (&of_key[0], &of_key[of_key.len() - 1].image);
        let before = match BeforeImage::split(first.notes.key_values)?.0 {
            Some(BeforeImage::Row { schema_version, body }) => Some((schema_version, body)),
            _ => None,
        };
        let after = last.row.map(|(_, body)| (last.schema_version, body));
        nets.extend((before != after).then_some(Net { table: last.table, key: last.key, before, after }));
    }
    Ok(nets)
}

#[cfg(test)]
mod tests {
    use twofold_proto::{message::Image, operation::change::Notes, time::ClusterTime};

    use super::*;

    #[test]
    fn a_spilled_epoch_has_the_first_and_last_version_of_each_row() {
        let (mut changes, rows) = (Changes::new(std::env::temp_dir()), 3000u32);
        let body = |round: u8| vec![round; 1000];
        for round in 0..4 {
            for number in 0..rows {
                let (key, before, after) = (number.to_be_bytes(), body(round), body(round + 1));
                let noted = BeforeImage::Row { schema_version: 1, body: &before }.followed_by(&[]);
                let image = Image {
                    table: TableId(1),
                    schema_version: 1,
                    tag: number,
                    key: &key,
                    row: Some((ClusterTime(0), &after)),
                };
                changes
                    .add(&RowChange { image, notes: Notes { key_values: &noted, ..Notes::default() } })
                    .unwrap();
                assert!(changes.memory.len() <= MEMORY_BYTES_MAX);
            }
        }
        let mut found = 0;
        assert_eq!(changes.finish(), Ok(BUCKETS));
        for at in 0..BUCKETS {
            for net in net(&changes.bucket(at).unwrap()).unwrap() {
                assert_eq!((net.before, net.after), (Some((1, &body(0)[..])), Some((1, &body(4)[..]))));
                found += 1;
            }
        }
        assert_eq!(found, rows);
    }
}
