//! A table scan that another client can resume from a single number.
//!
//! A row's *position* is its partition, followed by the 32 bits of its hash tag. It depends only on the row's key, and every
//! worker reads its rows in that order. The streams are merged by always advancing the one that is furthest behind.

use twofold_proto::{
    error::Error,
    message::ALL_TAGS,
    placement::KeyHash,
    wire::{Reader, Writer},
};

use super::{Items, Query, StepId, StepLimits, Stream, Streams};
use crate::request::Request;

impl Stream {
    /// The lowest position that it can still return. A worker's cursor begins with a block of the big-endian position.
    fn position(&self) -> u64 {
        let block = Reader::new(&self.cursor, "query cursor").block().unwrap_or_default();
        let cursor =
            block.iter().take(POSITION_BYTES).fold(0, |position, byte| position << 8 | u64::from(*byte));
        let mut starts = self.partitions.iter().map(|partition| u64::from(partition.0) * ALL_TAGS);
        starts.find(|start| start + ALL_TAGS > cursor).map_or(Streams::END, |start| start.max(cursor))
    }
}

const POSITION_BYTES: usize = 6;

impl Streams {
    /// A position after all rows.
    pub const END: u64 = (1 << (8 * POSITION_BYTES)) - 1;

    /// Prepares a scan of a whole table from a position on. Drive it with [`Streams::next_in_hash_order`].
    ///
    /// # Errors
    /// As [`Streams::new`].
    pub fn from_position(id: u64, query: Query, partitions: u16, position: u64) -> Result<Streams, Error> {
        let mut streams = Streams::new(id, query, partitions, StepLimits::default())?;
        (streams.items, streams.target.index) = (Items::Fragments { tags: ALL_TAGS, counted: false }, None);
        streams.ready.clear();
        streams.start_pass();
        for stream in &mut streams.ready {
            stream.cursor.put_block(&position.min(Streams::END).to_be_bytes()[8 - POSITION_BYTES..]);
        }
        Ok(streams)
    }

    /// The position of a row, in a table whose distribution key is its whole primary key.
    pub fn position_of(hash: &KeyHash, partitions: u16) -> u64 {
        u64::from(hash.partition(partitions).0) * ALL_TAGS + (hash.index_seed() >> 32)
    }

    /// The request of the stream that is furthest behind.
    pub fn next_in_hash_order(&mut self) -> Option<(StepId, Request)> {
        let lowest = (0..self.ready.len()).min_by_key(|at| self.ready[*at].position())?;
        self.ready.swap(0, lowest);
        // Longer steps would read rows that the caller discards.
        self.ready[0].rows = self.limit;
        self.next_request()
    }

    /// The position below which all rows have been returned.
    pub fn position(&self) -> u64 {
        let all = self.ready.iter().chain(self.in_flight.values().map(|(stream, _)| stream));
        all.map(Stream::position).min().unwrap_or(Streams::END)
    }
}
