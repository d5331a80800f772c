//! The client's side of a query scan, as a state machine without I/O.
//!
//! A *stream* is a set of partitions, the items that remain to be read in them, and a cursor within the first item.
//! The streams' partition sets are disjoint, and a stream advances only by an answer that covers its whole set. Every row
//! that exists throughout is therefore read exactly once, however often streams are split.

mod hash_order;

use std::collections::{BTreeMap, VecDeque};

use twofold_proto::{
    error::{Error, ErrorCode},
    failure::Failure,
    limits::{QUERY_CACHED_PROGRAM_BYTES_MIN, QUERY_EFFORT_MAX, QUERY_ITEMS_MAX, QUERY_PROGRAM_BYTES_MAX},
    message::{ALL_TAGS, QueryConf, QueryReq, QueryTarget},
    partition_set::PartitionSet,
};

use super::{Query, items::Items};
use crate::request::{Answer, QueryStep, Request};

/// Steps of one scan that are in flight at once. This bounds the memory of replies in a large cluster.
const IN_FLIGHT_MAX: usize = 64;
/// Items that a request carries even if the last step finished none.
const WINDOW_MIN: usize = 16;
/// With a limit, a step may do this much work per wanted row, and at least [`LIMITED_EFFORT_MIN`].
const EFFORT_PER_ROW: u32 = 256;
const LIMITED_EFFORT_MIN: u32 = QUERY_EFFORT_MAX / 8;
/// Each step of a stream may return this many times the rows of the step before.
const GROWTH: u32 = 4;
/// Up to this limit, a scan probably ends with the replies that are already in flight.
const SMALL_LIMIT: u32 = 1024;

/// The largest steps that a scan asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StepLimits {
    /// Work, in units of about 10 ns.
    pub effort: u32,
    /// Keys or ranges in one request.
    pub items: usize,
}

impl Default for StepLimits {
    fn default() -> StepLimits {
        StepLimits { effort: QUERY_EFFORT_MAX, items: QUERY_ITEMS_MAX }
    }
}

/// Names a request of a scan until it is answered.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct StepId(u64);

#[derive(Debug)]
struct Stream {
    partitions: PartitionSet,
    /// Never empty.
    items: VecDeque<usize>,
    cursor: Vec<u8>,
    /// Items to send next. Unfinished items travel again, so this follows what the steps achieve.
    window: usize,
    /// Result rows to ask for next; 0 for no limit.
    rows: u32,
    /// Whether the partitions are expected to have one primary.
    routed: bool,
    /// Whether that worker is expected to have cached the program.
    cached: bool,
}

/// A running query scan. Submit each [`Streams::next_request`] to the cluster client, and pass its answer to
/// [`Streams::on_answer`].
#[derive(Debug)]
pub struct Streams {
    target: QueryTarget,
    items: Items,
    program_id: u64,
    program: Vec<u8>,
    limit: u32,
    limits: StepLimits,
    partitions: u16,
    ready: VecDeque<Stream>,
    /// With the number of items that were sent.
    in_flight: BTreeMap<StepId, (Stream, usize)>,
    next_step: u64,
    /// Rows that the first pass of a sample has counted.
    count: u64,
}

impl Streams {
    /// Prepares a scan in a cluster of so many partitions. No other scan of the same client may have this `id`.
    ///
    /// # Errors
    /// If the program, a key or a range is too long, or a partition does not exist.
    pub fn new(id: u64, query: Query, partitions: u16, limits: StepLimits) -> Result<Streams, Error> {
        let Query { schema, source, program, limit } = query;
        if partitions == 0 {
            return Err(Error::new(ErrorCode::NotServing, "the catalog has not been loaded yet"));
        }
        if !(1..=QUERY_PROGRAM_BYTES_MAX).contains(&program.len()) {
            let text = format!(
                "a scan program must have 1 to {QUERY_PROGRAM_BYTES_MAX} bytes, not {}",
                program.len()
            );
            return Err(Error::new(ErrorCode::TooLarge, text));
        }
        let items = Items::new(&schema, source, partitions, limit > 0)?;
        let mut streams = Streams {
            target: QueryTarget { table: schema.id, schema_version: schema.version, index: items.index() },
            items,
            program_id: id,
            program,
            limit,
            limits: StepLimits { items: limits.items.clamp(1, QUERY_ITEMS_MAX), ..limits },
            partitions,
            ready: VecDeque::new(),
            in_flight: BTreeMap::new(),
            next_step: 0,
            count: 0,
        };
        streams.start_pass();
        Ok(streams)
    }

    fn start_pass(&mut self) {
        let items = 0..self.items.len();
        let needed: Option<PartitionSet> = items.clone().map(|item| self.items.partition(item)).collect();
        let partitions = needed.unwrap_or_else(|| PartitionSet::all(self.partitions));
        if !partitions.is_empty() {
            let routed = partitions.len() == 1;
            let (items, window, rows) = (items.collect(), self.limits.items, self.limit);
            let cursor = Vec::new();
            self.ready.push_back(Stream { partitions, items, cursor, window, rows, routed, cached: false });
        }
    }

    /// Whether every reply has been returned.
    pub fn is_finished(&self) -> bool {
        self.ready.is_empty() && self.in_flight.is_empty()
    }

    /// Whether to submit the next steps while the caller consumes a reply. Under a small limit they would be wasted.
    pub fn reads_ahead(&self) -> bool {
        !(1..=SMALL_LIMIT).contains(&self.limit)
    }

    /// The next request to submit. `None` means that the scan is finished or waits for answers.
    pub fn next_request(&mut self) -> Option<(StepId, Request)> {
        if self.in_flight.len() >= IN_FLIGHT_MAX {
            return None;
        }
        let stream = self.ready.pop_front()?;
        let (request, sent) = if stream.routed {
            let step = self.step(&stream);
            (Request::QueryStep(QueryStep::new(&step)), step.source.items())
        } else {
            (Request::Primaries, 0)
        };
        self.next_step += 1;
        self.in_flight.insert(StepId(self.next_step), (stream, sent));
        Some((StepId(self.next_step), request))
    }

    fn step<'a>(&'a self, stream: &'a Stream) -> QueryReq<'a> {
        let effort = match stream.rows {
            0 => u32::MAX,
            rows => rows.saturating_mul(EFFORT_PER_ROW).max(LIMITED_EFFORT_MIN),
        };
        QueryReq {
            request: 0,
            partitions: stream.partitions.clone(),
            target: self.target,
            source: self.items.window(stream.items.iter().copied().take(stream.window)),
            cursor: &stream.cursor,
            effort: effort.min(self.limits.effort),
            rows: stream.rows,
            counted: matches!(self.items, Items::Fragments { counted: true, .. }),
            program_id: self.program_id,
            program: if stream.cached { &[] } else { &self.program },
        }
    }

    /// Takes the answer to a request, and returns the program's encoded reply if it contains one.
    ///
    /// # Errors
    /// If the request has failed. The scan is then incomplete and must be dropped.
    ///
    /// # Panics
    /// If the request is not in flight.
    pub fn on_answer(&mut self, id: StepId, answer: Answer) -> Result<Option<Vec<u8>>, Failure> {
        let (stream, sent) = self.in_flight.remove(&id).expect("each request is answered once");
        match answer {
            Answer::Primaries(primaries) => {
                self.split(&stream, &primaries)?;
                Ok(None)
            }
            Answer::Query(conf) if conf.reply.is_empty() && stream.cached => {
                self.ready.push_back(Stream { cached: false, ..stream });
                Ok(None)
            }
            Answer::Query(conf) if !conf.reply.is_empty() && conf.finished as usize <= sent => {
                Ok(Some(self.advance(stream, conf)))
            }
            Answer::Failed(failure) => Err(failure),
            _ => Err(Error::new(ErrorCode::Internal, "unexpected response to a query scan").into()),
        }
    }

    /// Replaces a stream by one for each primary of its partitions.
    fn split(&mut self, stream: &Stream, primaries: &[PartitionSet]) -> Result<(), Error> {
        let parts = primaries.iter().map(|primary| stream.partitions.intersection(primary));
        let parts: Vec<PartitionSet> = parts.filter(|part| !part.is_empty()).collect();
        let covered: usize = parts.iter().map(PartitionSet::len).sum();
        if covered != stream.partitions.len() {
            return Err(Error::new(ErrorCode::NotServing, "the primaries of some partitions are not known"));
        }
        for partitions in parts {
            let has_rows =
                |&item: &usize| self.items.partition(item).is_none_or(|id| partitions.contains(id));
            let items: VecDeque<usize> = stream.items.iter().copied().filter(has_rows).collect();
            if !items.is_empty() {
                // The cursor belongs to the first item, which another stream may have taken.
                let cursor = if items[0] == stream.items[0] { stream.cursor.clone() } else { Vec::new() };
                self.ready.push_back(Stream {
                    partitions,
                    items,
                    cursor,
                    routed: true,
                    cached: false,
                    ..*stream
                });
            }
        }
        Ok(())
    }

    fn advance(&mut self, mut stream: Stream, conf: QueryConf) -> Vec<u8> {
        let finished = conf.finished as usize;
        self.count = self.count.saturating_add(conf.count);
        stream.items.drain(..finished);
        if !stream.items.is_empty() {
            self.ready.push_back(Stream {
                cursor: conf.cursor,
                window: (2 * finished).max(WINDOW_MIN).min(self.limits.items),
                rows: stream.rows.saturating_mul(GROWTH),
                cached: self.program.len() >= QUERY_CACHED_PROGRAM_BYTES_MIN,
                ..stream
            });
        }
        if let Items::Count { sample } = self.items
            && self.is_finished()
            && sample > 0
            && self.count > 0
        {
            // Tags are uniform hashes, so one limit selects the same fraction of every partition.
            let tags = (u64::from(sample) * ALL_TAGS).div_ceil(self.count).min(ALL_TAGS);
            self.items = Items::Fragments { tags, counted: true };
            self.start_pass();
        }
        conf.reply
    }
}
