//! An index of redo by epoch, for the change stream. See `docs/internals/change-stream.md`.

use std::{collections::VecDeque, ops::Range};

use minicbor::{Decode, Encode};
use twofold_proto::{
    ids::{Epoch, Incarnation},
    time::ClusterTime,
};

use super::{
    frame::FrameHeader,
    redo::{Position, Record, records},
};

/// Extents grow to about this size.
const EXTENT_BYTES: usize = 1 << 20;
/// The latest extents are not merged, so that a reader that keeps up reads little twice.
const UNMERGED_EXTENTS: usize = 32;

/// Consecutive frames of one segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
struct Extent {
    #[n(0)]
    start: Position,
    #[n(1)]
    end: Position,
    /// No record before its end has a later epoch.
    #[n(2)]
    newest: Epoch,
    /// All records up to this epoch are before its end.
    #[n(3)]
    complete: Epoch,
}

impl Extent {
    fn bytes(&self) -> usize {
        self.end.offset().saturating_sub(self.start.offset())
    }
}

/// The redo of one incarnation, and the epochs of which it has every commit.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Span {
    /// The incarnation.
    #[n(0)]
    pub life: Incarnation,
    /// The epoch before the first that it has.
    #[n(1)]
    pub after: Epoch,
    /// The last epoch that counts, once a later incarnation has started.
    #[n(2)]
    pub through: Option<Epoch>,
    #[n(3)]
    extents: VecDeque<Extent>,
    /// The last [`Record::Closed`].
    #[n(4)]
    closed: Option<(Epoch, ClusterTime)>,
    /// The latest complete epoch that each worker has logged.
    #[cbor(skip)]
    workers: Vec<Epoch>,
}

impl Span {
    /// An incarnation that has logged nothing.
    pub fn new(life: Incarnation) -> Span {
        Span {
            life,
            after: Epoch::default(),
            through: None,
            extents: VecDeque::new(),
            closed: None,
            workers: Vec::new(),
        }
    }

    /// Indexes the next frame, which is at `place`.
    pub fn add(&mut self, header: &FrameHeader, payload: &[u8], place: Range<Position>) {
        let (mut newest, complete) =
            self.extents.back().map_or_else(Default::default, |last| (last.newest, last.complete));
        self.workers.resize(header.workers.into(), complete);
        for record in records(payload).flatten() {
            newest = newest.max(match record {
                Record::Images(images) => images.version.epoch,
                Record::Catalog(epoch, _) => epoch,
                Record::Closed(epoch, time) => self.closed.insert((epoch, time)).0,
                Record::Complete(epoch) => {
                    self.workers
                        .get_mut(usize::from(header.worker.0))
                        .into_iter()
                        .for_each(|own| *own = epoch);
                    epoch
                }
                Record::Rows(_)
                | Record::Stubs(_)
                | Record::Time(_)
                | Record::Mirrored(_)
                | Record::Reset(_) => continue,
            });
        }
        let complete = self.workers.iter().copied().min().unwrap_or(complete);
        self.extents.push_back(Extent { start: place.start, end: place.end, newest, complete });
        // A reader takes whole extents, so one must be flushed entirely or not at all.
        let Some(previous) = self.extents.len().checked_sub(2) else { return };
        if self.extents[previous].end > header.flushed {
            self.merge(previous);
        } else if let Some(old) = previous.checked_sub(UNMERGED_EXTENTS) {
            self.merge(old);
        }
    }

    /// Joins an extent with the next, if it is small.
    fn merge(&mut self, at: usize) {
        let (first, second) = (self.extents[at], self.extents[at + 1]);
        if first.end == second.start && first.bytes() < EXTENT_BYTES {
            self.extents[at] = Extent { start: first.start, ..second };
            self.extents.remove(at + 1);
        }
    }

    /// The last epoch that it has.
    pub fn last_epoch(&self) -> Epoch {
        let last = self.closed_tail().map_or(self.last_complete(), |(closed, _)| closed);
        self.through.map_or(last, |through| through.min(last))
    }

    fn last_complete(&self) -> Epoch {
        self.extents.back().map_or(self.after, |last| last.complete)
    }

    /// The last closed epoch and its time, if a system restart has kept epochs that were closed but not complete.
    pub fn closed_tail(&self) -> Option<(Epoch, ClusterTime)> {
        let kept = self.through?;
        self.closed.filter(|&(closed, _)| closed.min(kept) > self.last_complete())
    }

    /// The first segment that it needs.
    pub fn first_segment(&self) -> Option<u64> {
        self.extents.front().map(|first| first.start.segment())
    }

    /// Gives up the segments before this one.
    pub fn trim(&mut self, segment: u64) {
        while let Some(gone) = self.extents.pop_front_if(|first| first.start.segment() < segment) {
            self.after = self.after.max(gone.newest);
        }
    }

    /// A copy for the manifest, with one extent for each segment before `end`.
    #[must_use]
    pub fn summary(&self, end: u64) -> Span {
        let mut extents = VecDeque::<Extent>::new();
        for extent in self.extents.iter().take_while(|extent| extent.start.segment() < end) {
            let start =
                extents.pop_back_if(|last| last.end == extent.start).map_or(extent.start, |last| last.start);
            extents.push_back(Extent { start, ..*extent });
        }
        Span { extents, workers: Vec::new(), ..*self }
    }

    /// Where the records after an epoch begin, and the epoch that is complete about `bytes` later. That includes the first of those
    /// records, so that a large commit that was logged long before its epoch is not passed over again and again.
    pub fn seek(&self, after: Epoch, bytes: usize) -> Option<(Position, Epoch)> {
        let first = self.extents.partition_point(|extent| extent.newest <= after);
        let (mut read, Extent { start, newest, .. }) = (0, *self.extents.get(first)?);
        let last = self.extents.range(first..).find(|extent| {
            read += extent.bytes();
            read >= bytes && extent.complete >= newest
        });
        Some((start, last.map_or(self.last_epoch(), |last| last.complete)))
    }

    /// The next frames from `cursor` on, within one segment, until the epoch `through` is complete. `None` if there are no more.
    pub fn next_frames(&self, cursor: Position, through: Epoch) -> Option<Range<Position>> {
        let first = self.extents.partition_point(|extent| extent.end <= cursor);
        let last = self.extents.partition_point(|extent| extent.complete < through);
        let start = self.extents.get(first)?.start.max(cursor);
        let wanted = self.extents.iter().take(last + 1).skip(first);
        Some(start..wanted.take_while(|extent| extent.start.segment() == start.segment()).last()?.end)
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};
    use twofold_proto::ids::WorkerId;

    use super::*;
    use crate::disk::{
        frame::FileMark,
        redo::{put_catalog, put_complete},
    };

    /// Two workers log records ahead of their complete epochs. Returns the span, and the place and epoch of each record.
    fn logged(frames: &[(u16, u64, bool)]) -> (Span, Vec<(Position, Epoch)>) {
        let (mut span, mut all) = (Span::new(Incarnation(1)), Vec::new());
        let (mut complete, mut flushed) = ([0; 2], Position(0));
        for (at, &(worker, ahead, starts_flush)) in frames.iter().enumerate() {
            let start = Position::new(at as u64 / 20, at % 20 * 512);
            let (own, mut payload) = (&mut complete[usize::from(worker)], Vec::new());
            *own += 1;
            put_catalog(Epoch(*own + ahead), 1, &mut payload);
            put_complete(Epoch(*own), &mut payload);
            flushed = if starts_flush { start } else { flushed };
            let (file, worker) = (FileMark::new(0, 0), WorkerId(worker));
            let header = FrameHeader { file, life: span.life, flushed, previous: start, worker, workers: 2 };
            span.add(&header, &payload, start..Position(start.0 + 512));
            all.push((start, Epoch(*own + ahead)));
        }
        (span, all)
    }

    proptest! {
        #[test]
        fn a_range_includes_all_records_of_its_epochs(frames in vec((0..2u16, 0..4u64, any::<bool>()), 1..200), first in 0..3u64) {
            let (mut span, records) = logged(&frames);
            span.trim(first);
            for span in [span.summary(u64::MAX), span] {
                for after in (span.after.0..span.last_epoch().0).map(Epoch) {
                    let ((mut cursor, through), mut read) = (span.seek(after, 2000).unwrap(), Vec::new());
                    prop_assert!(through > after && cursor.segment() >= first);
                    while let Some(frames) = span.next_frames(cursor, through) {
                        cursor = frames.end;
                        read.push(frames);
                    }
                    for (place, _) in records.iter().filter(|(_, epoch)| after < *epoch && *epoch <= through) {
                        prop_assert!(read.iter().any(|frames| frames.contains(place)));
                    }
                }
            }
        }
    }
}
