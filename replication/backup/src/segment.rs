//! The archived log consists of segments, each of which holds a range of whole epochs.
//!
//! ```text
//! log/CLUSTER/AFTER-NONCE-NUMBER.zst                          the leading files of a large segment
//! log/CLUSTER/AFTER-NONCE-NUMBER-THROUGH-CATALOG-TIME.zst     the last file, written once the others are durable
//! ```
//!
//! A listing therefore describes the whole log, and the files of an interrupted segment are never read. Segments overlap if two
//! followers have run at once. A segment's first schema event holds the whole catalog, because two readers of the stream need not
//! see the same catalog versions.

use twofold_proto::{catalog::delta::CatalogDelta, ids::Epoch, message::Catalog, time::ClusterTime};
use twofold_stream::{Event, Position};

use crate::{
    Error, Location,
    location::Entry,
    writer::{Writer, random},
};

/// Has a subdirectory for each cluster.
pub const LOG: &str = "log";

/// What the names of a segment's files have in common.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SegmentId {
    pub cluster: u64,
    /// The epoch before the segment's first.
    pub after: Epoch,
    nonce: u64,
}

impl SegmentId {
    /// The segment that a file belongs to, even if it is unfinished.
    pub(crate) fn of_file(name: &str) -> Option<SegmentId> {
        let &[cluster, after, nonce, number, ..] = &fields(name.strip_suffix(".tmp").unwrap_or(name))?[..]
        else {
            return None;
        };
        let id = SegmentId { cluster, after: Epoch(after), nonce };
        name.starts_with(&id.stem(number as usize)).then_some(id)
    }

    fn stem(self, number: usize) -> String {
        format!("{LOG}/{:016x}/{:016x}-{:016x}-{number:x}", self.cluster, self.after.0, self.nonce)
    }

    fn leading_name(self, number: usize) -> String {
        self.stem(number) + ".zst"
    }
}

fn fields(name: &str) -> Option<Vec<u64>> {
    name.strip_suffix(".zst")?
        .split(['/', '-'])
        .skip(1)
        .map(|field| u64::from_str_radix(field, 16).ok())
        .collect()
}

/// A finished segment.
#[derive(Clone, Copy, Debug)]
pub struct Segment {
    pub id: SegmentId,
    pub end: Position,
    pub time: ClusterTime,
    /// The number of files before the last.
    pub leading: u32,
    /// The size of the last file.
    pub bytes: u32,
}

impl Segment {
    pub(crate) fn from_last_file(file: &Entry) -> Option<Segment> {
        let [cluster, after, nonce, leading, through, catalog, time] = fields(&file.name)?.try_into().ok()?;
        let segment = Segment {
            id: SegmentId { cluster, after: Epoch(after), nonce },
            end: Position { cluster, epoch: Epoch(through), catalog },
            time: ClusterTime(time),
            leading: leading as u32,
            bytes: file.bytes.try_into().unwrap_or(u32::MAX),
        };
        (segment.last_name() == file.name).then_some(segment)
    }

    pub(crate) fn last_name(&self) -> String {
        format!(
            "{}-{:x}-{:x}-{:x}.zst",
            self.id.stem(self.leading as usize),
            self.end.epoch.0,
            self.end.catalog,
            self.time.0
        )
    }

    pub fn names(&self) -> impl Iterator<Item = String> {
        (0..self.leading as usize).map(|number| self.id.leading_name(number)).chain([self.last_name()])
    }
}

/// Writes a feed's events as consecutive segments.
pub struct LogWriter {
    location: Location,
    catalog: Catalog,
    id: SegmentId,
    files: Writer,
    has_catalog: bool,
    /// The latest event, if it is a checkpoint. Only there can a segment end.
    checkpoint: Option<(Position, ClusterTime)>,
}

impl LogWriter {
    pub fn new(location: &Location, start: Position) -> LogWriter {
        let id = SegmentId { cluster: start.cluster, after: start.epoch, nonce: random() };
        let files = Writer::new(location, move |number| id.leading_name(number));
        LogWriter {
            location: location.clone(),
            catalog: Catalog::default(),
            id,
            files,
            has_catalog: false,
            checkpoint: None,
        }
    }

    pub async fn push(&mut self, mut event: Event) -> Result<(), Error> {
        self.checkpoint = None;
        match &mut event {
            Event::Checkpoint { position, time, .. } => {
                self.checkpoint = Some((*position, *time));
                return Ok(());
            }
            Event::Schema { delta, .. } => {
                delta.apply(&mut self.catalog)?;
                if !std::mem::replace(&mut self.has_catalog, true) {
                    **delta = CatalogDelta::between(&Catalog::default(), &self.catalog);
                }
            }
            _ => {}
        }
        self.files.push(&event).await
    }

    /// The epoch at which the segment can end now, if any.
    pub fn boundary(&self) -> Option<Epoch> {
        self.checkpoint.map(|(position, _)| position.epoch)
    }

    pub fn has_changes(&self) -> bool {
        !self.files.is_empty()
    }

    /// Finishes the segment if it is at a boundary, and begins the next.
    pub async fn flush(&mut self) -> Result<Option<Segment>, Error> {
        let Some((end, time)) = self.checkpoint else { return Ok(None) };
        self.files.push(&Event::Checkpoint { position: end, time, has_more: false }).await?;
        let leading = self.files.drain().await?.len() as u32;
        let mut segment = Segment { id: self.id, end, time, leading, bytes: 0 };
        // A write that reports failure may still have finished the segment, so `discard` must not see these files.
        let next =
            LogWriter { catalog: std::mem::take(&mut self.catalog), ..LogWriter::new(&self.location, end) };
        segment.bytes = std::mem::replace(self, next).files.finish_as(segment.last_name()).await?.bytes;
        Ok(Some(segment))
    }

    /// Deletes the files of the unfinished segment, if possible.
    pub async fn discard(self) {
        self.files.discard().await;
    }
}
