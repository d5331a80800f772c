//! Retains redo and reads it for change streams. See `docs/internals/change-stream.md`.
//!
//! Reads have a lane of their own and never keep a segment from being reused, so they cannot delay a commit.

use std::{collections::VecDeque, ops::Range};

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Epoch, Incarnation, WorkerId},
    link::links::LinkId,
    message::{Image, LogPage, LogRead, LoggedCommit, StreamReply, StreamResult},
    time::ClusterTime,
    wire::{Malformed, Reader},
};
use twofold_storage::disk::{
    frame::{FrameHeader, Frames, PAYLOAD_MAX, frame_bytes},
    redo::{Images, Position, Record, records},
    span::Span,
};

use super::{Answer, Disk, Effect, Fault, FromDisk, Lane, Request, Stage, segment_name};
use crate::local::IDLE_EPOCH;

/// The redo that a range of epochs usually takes at most.
const RANGE_BYTES: usize = 4 << 20;
/// The redo in one page, which holds any frame.
const PAGE_BYTES: usize = frame_bytes(PAYLOAD_MAX);
/// The requests that can wait.
const QUEUED_MAX: usize = 256;

/// A client's request for redo, as a worker relays it.
#[derive(Clone, PartialEq, Debug)]
pub struct RelayedRead {
    /// The worker.
    pub worker: WorkerId,
    /// Its link to the client.
    pub client: LinkId,
    /// The number of the request.
    pub request: u32,
    /// The request.
    pub read: LogRead,
}

/// The retained redo and its readers.
#[derive(Debug)]
pub(super) struct Retained {
    /// The setting `change_retention`.
    pub bytes: u64,
    /// The spans of earlier incarnations, oldest first.
    earlier: Vec<Span>,
    /// The incarnation whose last segments are indexed while they are loaded.
    unindexed: Option<Incarnation>,
    pub current: Span,
    /// Whether the node is `up`, so that `current` has its first epoch.
    is_serving: bool,
    queue: VecDeque<RelayedRead>,
    /// The request whose frames are being read, and where they start.
    reading: Option<(RelayedRead, Position)>,
}

impl Retained {
    pub fn new(life: Incarnation) -> Retained {
        let (bytes, earlier, unindexed, is_serving, queue, reading) = Default::default();
        Retained { bytes, earlier, unindexed, current: Span::new(life), is_serving, queue, reading }
    }

    /// Adopts a manifest's spans, of which nothing after `limit` is restored. Returns the first segment that they need.
    pub fn restore(&mut self, spans: Vec<Span>, limit: Epoch) -> Option<u64> {
        self.unindexed = spans.iter().find(|span| span.through.is_none()).map(|span| span.life);
        self.earlier = spans;
        self.earlier
            .iter_mut()
            .for_each(|span| span.through = Some(span.through.unwrap_or(limit).min(limit)));
        self.current.after = limit;
        self.earlier.iter().find_map(Span::first_segment)
    }

    pub fn loaded(&mut self, header: &FrameHeader, payload: &[u8], place: Range<Position>) {
        if let Some(span) = self.earlier.last_mut().filter(|_| self.unindexed == Some(header.life)) {
            span.add(header, payload, place);
        }
    }

    ///
    /// Returns whether that changes the manifest's spans.
    pub fn serve_after(&mut self, epoch: Epoch) -> bool {
        let is_new = !self.is_serving || epoch > self.current.after;
        (self.current.after, self.is_serving) = (self.current.after.max(epoch), true);
        is_new
    }

    /// The span that has the epoch after this one, or will have it.
    fn span(&self, after: Epoch) -> Option<&Span> {
        let earlier = self.earlier.iter().filter(|span| after < span.last_epoch());
        earlier.chain([&self.current]).find(|span| span.after <= after)
    }
}

impl Disk {
    /// The same disk with this `change_retention`, until [`ToDisk::Config`](super::ToDisk::Config) changes it. The default is none.
    #[must_use]
    pub fn with_retention(mut self, bytes: u64) -> Disk {
        self.retained.bytes = bytes;
        self
    }

    pub(super) fn retention(&self) -> u64 {
        self.retained.bytes
    }

    /// Gives up the redo that neither a restart nor the retention needs, and updates the manifest. Returns the first segment to keep.
    pub(super) fn trim_retained(&mut self) -> u64 {
        let (needed, count) =
            (self.manifest.redo.segment(), self.retention().div_ceil(self.settings.segment_bytes as u64));
        let latest = self.log.segments.range(..self.log.end().segment()).rev().take(count as usize);
        let first = latest.fold(needed, |first, &segment| first.min(segment));
        let Retained { earlier, current, is_serving, .. } = &mut self.retained;
        earlier.iter_mut().chain([&mut *current]).for_each(|span| span.trim(first));
        earlier.retain(|span| span.after < span.last_epoch());
        let spans = earlier
            .iter()
            .map(|span| span.summary(u64::MAX))
            .chain(is_serving.then(|| current.summary(needed)));
        self.manifest.spans = spans.collect();
        first
    }

    pub(super) fn read_log(&mut self, relayed: RelayedRead, effects: &mut Vec<Effect>) {
        if self.retained.queue.len() >= QUEUED_MAX {
            let text = format!("node {} has {QUEUED_MAX} change stream requests waiting", self.settings.node);
            return answer(&relayed, Err(Error::new(ErrorCode::Overloaded, text)), effects);
        }
        self.retained.queue.push_back(relayed);
        self.start_log_read(effects);
    }

    fn start_log_read(&mut self, effects: &mut Vec<Effect>) {
        while self.retained.reading.is_none()
            && let Some(mut relayed) = self.retained.queue.pop_front()
        {
            match self.locate(&mut relayed.read) {
                Ok(Some(Range { start, end })) => {
                    let bytes = PAGE_BYTES.min(end.offset().saturating_sub(start.offset()));
                    effects.push(Effect::Io(
                        Lane::Stream,
                        Request::ReadAt(segment_name(start.segment()), start.offset(), bytes),
                    ));
                    self.retained.reading = Some((relayed, start));
                }
                Ok(None) => answer(
                    &relayed,
                    Ok((StreamReply::Log(self.empty_page(&relayed.read)), Vec::new())),
                    effects,
                ),
                Err(error) => answer(&relayed, Err(error), effects),
            }
        }
    }

    /// Finds the frames of a request's next page, and limits its range to the epochs that can be served.
    fn locate(&self, read: &mut LogRead) -> Result<Option<Range<Position>>, Error> {
        let node = self.settings.node;
        if !self.retained.is_serving || !matches!(self.stage, Stage::Running) {
            return Err(Error::new(ErrorCode::NotServing, format!("node {node} is not up")));
        }
        let gap = || Error::new(ErrorCode::StreamGap, format!("node {node} does not have those changes"));
        let span = self.retained.span(read.after).ok_or_else(gap)?;
        let (start, end) = match read.cursor {
            Some(cursor) => (Position(cursor), read.through),
            None => span.seek(read.after, RANGE_BYTES).unwrap_or_default(),
        };
        read.through = read.through.min(end).min(span.last_epoch()).min(self.durable).max(read.after);
        Ok(span.next_frames(start, read.through).filter(|_| read.through > read.after))
    }

    fn empty_page(&self, read: &LogRead) -> LogPage {
        // No worker has logged a time for these epochs. Their commits are at most one long epoch younger than the last time known.
        let tail = self.retained.span(read.after).and_then(Span::closed_tail);
        let times = tail.map(|(epoch, time)| (epoch, ClusterTime(time.0 + IDLE_EPOCH.as_millis() as u64)));
        LogPage {
            through: read.through,
            durable: self.durable,
            times: times.into_iter().collect(),
            ..LogPage::default()
        }
    }

    /// Unlike other I/O errors, one of a stream's read does not fail the disk: its segment may have been reused.
    pub(super) fn on_log_read(&mut self, result: Result<Answer, Fault>, effects: &mut Vec<Effect>) {
        let (mut relayed, start) = self.retained.reading.take().expect("a read is in flight");
        let page = match result {
            Ok(Answer::Bytes(bytes)) => self.page(&mut relayed.read, start, &bytes),
            Ok(other) => panic!("{other:?} for a read"),
            Err(fault) => {
                Err(Error::new(ErrorCode::NotServing, format!("node {}: {}", self.settings.node, fault.text)))
            }
        };
        answer(&relayed, page, effects);
        self.start_log_read(effects);
    }

    fn page(&self, read: &mut LogRead, start: Position, bytes: &[u8]) -> StreamResult {
        let (mut page, mut data) = (self.empty_page(read), Vec::new());
        let mut frames = Frames::new(bytes, self.manifest.mark(start.segment()));
        while let Ok((_, _, payload)) = frames.read_next() {
            select(payload, read, &mut page, &mut data)?;
        }
        read.cursor = Some(start.0 + frames.offset as u64);
        page.next = self.locate(read)?.map(|frames| frames.start.0);
        if frames.offset == 0 {
            let (node, file) = (self.settings.node, segment_name(start.segment()));
            return Err(Error::new(
                ErrorCode::StreamGap,
                format!("{file} of node {node} is damaged at byte {}", start.offset()),
            ));
        }
        Ok((StreamReply::Log(page), data))
    }
}

fn answer(to: &RelayedRead, result: StreamResult, effects: &mut Vec<Effect>) {
    effects.push(Effect::Worker(to.worker, FromDisk::Log(to.client, to.request, Box::new(result))));
}

/// Adds the wanted records of a frame to a page.
fn select(payload: &[u8], read: &LogRead, page: &mut LogPage, data: &mut Vec<u8>) -> Result<(), Malformed> {
    let (is_wanted, mut complete) = (|epoch| read.after < epoch && epoch <= read.through, Epoch::default());
    for record in records(payload) {
        match record? {
            Record::Images(images) if is_wanted(images.version.epoch) => select_images(&images, read, data)?,
            Record::Catalog(epoch, version) if is_wanted(epoch) => page.catalogs.push((epoch, version)),
            Record::Complete(epoch) => complete = epoch,
            Record::Time(time) if complete > read.after => page.times.push((complete, time)),
            _ => {}
        }
    }
    Ok(())
}

fn select_images(images: &Images<'_>, read: &LogRead, data: &mut Vec<u8>) -> Result<(), Malformed> {
    let (start, mut is_empty, mut reader) = (data.len(), true, Reader::new(images.encoded(), "image"));
    LoggedCommit::put(images.partition, images.version, data, |out| {
        while !reader.is_empty() {
            let rest = reader.rest();
            if read.tables.contains(&Image::parse(&mut reader)?.table) {
                out.extend_from_slice(&rest[..rest.len() - reader.rest().len()]);
                is_empty = false;
            }
        }
        Ok::<_, Malformed>(())
    })?;
    if is_empty {
        data.truncate(start);
    }
    Ok(())
}
