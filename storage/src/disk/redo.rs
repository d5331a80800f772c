//! Records: what a worker's store was made to hold, in the order in which it was.
//!
//! A record of redo is written when a commit is decided, at primary and replica alike; nothing undecided is on disk. A checkpoint is records
//! too, of all rows. Records say what became of keys, not how, and carry versions: replayed twice, or over what came later,
//! they do no harm. The log is not in the order of epochs; who restores to an epoch leaves out what is later.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use twofold_proto::{
    ids::{Epoch, PartitionId, TableId, Version},
    limits::{KEY_BYTES_MAX, ROW_BYTES_MAX},
    message::{CopyRow, Image},
    time::ClusterTime,
    wire::{Malformed, Reader, Writer, put_block_with},
};

use crate::place::Place;

/// A place in the log: segment and offset, in order.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize, Encode, Decode,
)]
#[cbor(transparent)]
pub struct Position(#[n(0)] pub u64);

impl Position {
    /// This many bytes behind the segment's beginning.
    ///
    /// # Panics
    /// Panics past 2^32 segments or bytes.
    pub fn new(segment: u64, offset: usize) -> Position {
        let (segment, offset) = (u32::try_from(segment), u32::try_from(offset));
        let (segment, offset) = (segment.expect("segments are few"), offset.expect("segments are short"));
        Position(u64::from(segment) << 32 | u64::from(offset))
    }

    /// The segment's number.
    pub fn segment(self) -> u64 {
        self.0 >> 32
    }

    /// Bytes from its beginning.
    pub fn offset(self) -> usize {
        (self.0 & u64::from(u32::MAX)) as usize
    }
}

const IMAGES: u8 = 1;
const ROWS: u8 = 2;
const COMPLETE: u8 = 3;
const TIME: u8 = 4;
const CATALOG: u8 = 5;
const MIRRORED: u8 = 6;
const RESET: u8 = 7;
const STUBS: u8 = 8;
const VACATED: u8 = 9;
const CONTINUES: u8 = 10;
const CLOSED: u8 = 11;

/// What one version made of some keys of a partition: a commit, or a removal that a copy brought.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Images<'a> {
    /// The partition.
    pub partition: PartitionId,
    /// Their version.
    pub version: Version,
    images: &'a [u8],
}

impl<'a> Images<'a> {
    /// The images as they were logged, with their notes.
    pub fn encoded(&self) -> &'a [u8] {
        self.images
    }

    /// The rows, or their absence.
    pub fn images(&self) -> impl Iterator<Item = Result<Image<'a>, Malformed>> + use<'a> {
        all(self.images, "image", Image::parse)
    }
}

/// Rows as they were copied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rows<'a> {
    /// Their partition.
    pub partition: PartitionId,
    rows: &'a [u8],
}

impl<'a> Rows<'a> {
    /// Each of them.
    pub fn rows(&self) -> impl Iterator<Item = Result<CopyRow<'a>, Malformed>> + use<'a> {
        all(self.rows, "row", CopyRow::parse)
    }
}

/// Parses what stands one behind the other, up to the first that is malformed.
fn all<'a, T>(
    bytes: &'a [u8],
    what: &'static str,
    parse: impl Fn(&mut Reader<'a>) -> Result<T, Malformed>,
) -> impl Iterator<Item = Result<T, Malformed>> {
    let mut reader = Some(Reader::new(bytes, what));
    std::iter::from_fn(move || {
        let left = reader.as_mut().filter(|reader| !reader.is_empty())?;
        let item = parse(left);
        if item.is_err() {
            reader = None;
        }
        Some(item)
    })
}

/// A record, read in place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Record<'a> {
    /// What became of some keys.
    Images(Images<'a>),
    /// Rows, as a checkpoint or a copy has them.
    Rows(Rows<'a>),
    /// All that its worker has to hold of this epoch and those before stands in the log or in a checkpoint; the epoch is
    /// complete in the cluster.
    Complete(Epoch),
    /// Cluster time when this was written.
    Time(ClusterTime),
    /// In this epoch, a primary used the catalog of this version.
    Catalog(Epoch, u64),
    /// A commit of a moving partition that change streams read from the other group.
    Mirrored(Images<'a>),
    /// A partition is about to be copied from another group, so its earlier rows are void.
    Reset(PartitionId),
    /// Rows of a checkpoint whose bodies are [stubs](crate::cold).
    Stubs(Rows<'a>),
    /// The commits of this epoch and the earlier ones precede this record, for all workers of the node. Other nodes may lack some.
    /// It was written at this cluster time. Requires cluster version 25.
    Closed(Epoch, ClusterTime),
}

impl Record<'_> {
    /// Checks that the record's rows can be parsed and are small enough to store. Column values are not examined.
    pub fn check(self) -> Result<Self, Malformed> {
        let fits = |Image { key, row, .. }: Image<'_>| {
            let bytes = key.len() + row.map_or(0, |(_, body)| body.len());
            let fits = key.len() <= KEY_BYTES_MAX && bytes <= ROW_BYTES_MAX;
            fits.then_some(()).ok_or(Malformed("record: row too large"))
        };
        match self {
            Record::Images(images) | Record::Mirrored(images) => {
                images.images().try_for_each(|image| fits(image?))?
            }
            Record::Rows(rows) => rows.rows().try_for_each(|row| fits(row?.image()))?,
            Record::Stubs(rows) => {
                rows.rows().try_for_each(|row| crate::cold::parse_stub(row?.body).and(fits(row?.image())))?
            }
            Record::Complete(_)
            | Record::Closed(..)
            | Record::Time(_)
            | Record::Catalog(..)
            | Record::Reset(_) => {}
        }
        Ok(self)
    }
}

/// Appends the record of what became of some keys. `write` appends the images.
pub fn put_images(
    partition: PartitionId,
    version: Version,
    out: &mut Vec<u8>,
    write: impl FnOnce(&mut Vec<u8>),
) {
    out.put_u8(IMAGES);
    out.put_u16(partition.0);
    out.put_u64(version.epoch.0);
    out.put_u64(version.number);
    put_block_with(out, write);
}

/// Appends a [`Record::Mirrored`].
pub fn put_mirrored(partition: PartitionId, version: Version, images: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    put_images(partition, version, out, |out| out.put(images));
    out[start] = MIRRORED;
}

/// Appends a [`Record::Reset`].
pub fn put_reset(partition: PartitionId, out: &mut Vec<u8>) {
    out.put_u8(RESET);
    out.put_u16(partition.0);
}

/// Appends the record of rows. `write` appends these, as [`crate::store::Store::copy_out`] does.
pub fn put_rows<T>(partition: PartitionId, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    out.put_u8(ROWS);
    out.put_u16(partition.0);
    put_block_with(out, write)
}

/// Appends a [`Record::Stubs`].
pub fn put_stubs(partition: PartitionId, stubs: &[u8], out: &mut Vec<u8>) {
    out.put_u8(STUBS);
    out.put_u16(partition.0);
    out.put_block(stubs);
}

/// Appends the record of a complete epoch.
pub fn put_complete(epoch: Epoch, out: &mut Vec<u8>) {
    out.put_u8(COMPLETE);
    out.put_u64(epoch.0);
}

/// Appends a [`Record::Closed`].
pub fn put_closed(epoch: Epoch, time: ClusterTime, out: &mut Vec<u8>) {
    out.put_u8(CLOSED);
    out.put_u64(epoch.0);
    out.put_u64(time.0);
}

/// Appends the record of cluster time.
pub fn put_time(time: ClusterTime, out: &mut Vec<u8>) {
    out.put_u8(TIME);
    out.put_u64(time.0);
}

/// Appends a [`Record::Catalog`].
pub fn put_catalog(epoch: Epoch, version: u64, out: &mut Vec<u8>) {
    out.put_u8(CATALOG);
    out.put_u64(epoch.0);
    out.put_u64(version);
}

/// Appends an [`Item::Vacated`].
pub(crate) fn put_vacated(Place { table, partition, tag }: Place, out: &mut Vec<u8>) {
    out.put_u8(VACATED);
    out.put_u16(partition.0);
    out.put_u32(table.0);
    out.put_u32(tag);
}

/// The last message of a checkpoint that continues its worker's earlier ones. It is not stored. Of all bytes of checkpoints that the
/// worker has sent, the first `obsolete` are no longer needed.
pub fn continuation(obsolete: u64) -> Vec<u8> {
    [&[CONTINUES][..], &obsolete.to_le_bytes()].concat()
}

/// The obsolete bytes of a [`continuation`]; `None` for records.
pub fn parse_continuation(message: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(message.strip_prefix(&[CONTINUES])?.try_into().ok()?))
}

/// A record of any kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Item<'a> {
    /// One that redo or a full checkpoint can have.
    Record(Record<'a>),
    /// In an incremental checkpoint: the earlier rows at this place are void.
    Vacated(Place),
}

/// The items of a frame's payload, up to the first that is malformed.
pub fn items(payload: &[u8]) -> impl Iterator<Item = Result<Item<'_>, Malformed>> {
    all(payload, "record", |reader| match reader.u8()? {
        VACATED => {
            let (partition, table) = (PartitionId(reader.u16()?), TableId(reader.u32()?));
            Ok(Item::Vacated(Place { table, partition, tag: reader.u32()? }))
        }
        kind => parse(kind, reader).map(Item::Record),
    })
}

/// The records of a frame's payload, up to the first that is malformed. The deletions of an incremental checkpoint are left out.
pub fn records(payload: &[u8]) -> impl Iterator<Item = Result<Record<'_>, Malformed>> {
    items(payload).filter_map(|item| match item {
        Ok(Item::Record(record)) => Some(Ok(record)),
        Ok(Item::Vacated(_)) => None,
        Err(malformed) => Some(Err(malformed)),
    })
}

fn parse<'a>(kind: u8, reader: &mut Reader<'a>) -> Result<Record<'a>, Malformed> {
    match kind {
        kind @ (IMAGES | MIRRORED) => {
            let images = Images {
                partition: PartitionId(reader.u16()?),
                version: Version { epoch: Epoch(reader.u64()?), number: reader.u64()? },
                images: reader.block()?,
            };
            Ok(if kind == IMAGES { Record::Images(images) } else { Record::Mirrored(images) })
        }
        RESET => Ok(Record::Reset(PartitionId(reader.u16()?))),
        ROWS => Ok(Record::Rows(Rows { partition: PartitionId(reader.u16()?), rows: reader.block()? })),
        STUBS => Ok(Record::Stubs(Rows { partition: PartitionId(reader.u16()?), rows: reader.block()? })),
        COMPLETE => Ok(Record::Complete(Epoch(reader.u64()?))),
        CLOSED => Ok(Record::Closed(Epoch(reader.u64()?), ClusterTime(reader.u64()?))),
        TIME => Ok(Record::Time(ClusterTime(reader.u64()?))),
        CATALOG => Ok(Record::Catalog(Epoch(reader.u64()?), reader.u64()?)),
        _ => Err(Malformed("record")),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use twofold_proto::ids::TableId;

    use super::*;

    #[test]
    fn records_are_read_as_they_were_written() {
        let put = Image {
            table: TableId(1),
            schema_version: 2,
            tag: 3,
            key: b"key",
            row: Some((ClusterTime(4), b"body")),
        };
        let deleted = Image { row: None, key: b"other", ..put };
        let row = CopyRow {
            table: TableId(1),
            schema_version: 1,
            tag: 2,
            epoch: Epoch(3),
            number: 4,
            expiry: ClusterTime(0),
            key: b"k",
            body: b"b",
        };
        let mut out = Vec::new();
        let version = Version { epoch: Epoch(10), number: 17 };
        put_images(PartitionId(3), version, &mut out, |out| {
            [put, deleted].iter().for_each(|image| image.encode(out));
        });
        put_rows(PartitionId(5), &mut out, |out| [row, row].iter().for_each(|row| row.encode(out)));
        put_complete(Epoch(11), &mut out);
        put_time(ClusterTime(12), &mut out);
        put_closed(Epoch(13), ClusterTime(14), &mut out);

        let read: Vec<Record<'_>> = records(&out).collect::<Result<_, _>>().unwrap();
        let [Record::Images(images), Record::Rows(copied), complete, time, closed] = read[..] else {
            panic!("{read:?}")
        };
        assert_eq!((images.partition, images.version), (PartitionId(3), version));
        assert_eq!(images.images().collect::<Result<Vec<_>, _>>().unwrap(), [put, deleted]);
        assert_eq!(copied.partition, PartitionId(5));
        assert_eq!(copied.rows().collect::<Result<Vec<_>, _>>().unwrap(), [row, row]);
        assert_eq!((complete, time), (Record::Complete(Epoch(11)), Record::Time(ClusterTime(12))));
        assert_eq!(closed, Record::Closed(Epoch(13), ClusterTime(14)));
    }

    #[test]
    fn positions_are_in_order() {
        let position = Position::new(7, 512);
        assert_eq!((position.segment(), position.offset()), (7, 512));
        assert!(Position::new(7, 1024) > position && Position::new(8, 0) > Position::new(7, 1024));
    }

    proptest! {
        #[test]
        fn no_bytes_are_too_bad_to_be_looked_at(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            for record in records(&bytes) {
                match record {
                    Ok(Record::Images(images)) => _ = images.images().count(),
                    Ok(Record::Rows(rows)) => _ = rows.rows().count(),
                    _ => {}
                }
            }
        }
    }
}
