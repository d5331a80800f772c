//! The sketches of a vector index's rows, in chunks by list and position.

use std::collections::BTreeMap;

use super::{
    Position,
    sketch::{Outline, Sketch},
};

/// Rows beyond which a chunk is split.
const CHUNK_MAX: usize = 64;
/// Rows by which a chunk grows.
const GROWTH: usize = 4;
/// The memory of a chunk in the tree, and the allocator's overhead.
const CHUNK_BYTES: usize = 128;

/// A row's sketch, and the number of its list.
pub(super) type Listed = (u16, Sketch<i8>);

/// Sorted by position.
#[derive(Debug, Default)]
struct Chunk {
    rows: Vec<(Position, Outline)>,
    /// Those of one row after another.
    levels: Vec<i8>,
}

impl Chunk {
    fn bytes(&self) -> usize {
        CHUNK_BYTES + self.rows.capacity() * size_of::<(Position, Outline)>() + self.levels.capacity()
    }

    fn shrink(&mut self) {
        self.rows.shrink_to_fit();
        self.levels.shrink_to_fit();
    }

    fn first_at(&self, at: Position) -> usize {
        self.rows.partition_point(|(own, _)| *own < at)
    }
}

/// By list and lower bound. No chunk is empty, and equal positions are in one chunk.
#[derive(Debug, Default)]
pub(super) struct Sketches {
    chunks: BTreeMap<(u16, Position), Chunk>,
    pub bytes: usize,
}

impl Sketches {
    /// The key of the chunk that has a position, or would have it.
    fn key_of(&self, list: u16, at: Position) -> (u16, Position) {
        let first = (list, Position::FIRST);
        self.chunks.range(first..=(list, at)).next_back().map_or(first, |(key, _)| *key)
    }

    fn take(&mut self, key: (u16, Position)) -> Chunk {
        self.chunks.remove(&key).inspect(|chunk| self.bytes -= chunk.bytes()).unwrap_or_default()
    }

    fn put(&mut self, key: (u16, Position), chunk: Chunk) {
        if !chunk.rows.is_empty() {
            self.bytes += chunk.bytes();
            self.chunks.insert(key, chunk);
        }
    }

    pub fn insert(&mut self, at: Position, (list, sketch): Listed) {
        let (key, width) = (self.key_of(list, at), sketch.levels.len());
        let mut chunk = self.take(key);
        if chunk.rows.len() == chunk.rows.capacity() {
            chunk.rows.reserve_exact(GROWTH);
            chunk.levels.reserve_exact(GROWTH * width);
        }
        let place = chunk.first_at(at);
        chunk.rows.insert(place, (at, sketch.outline));
        chunk.levels.splice(place * width..place * width, sketch.levels);
        let middle = chunk.rows[chunk.rows.len() / 2].0;
        if chunk.rows.len() > CHUNK_MAX
            && let place @ 1.. = chunk.first_at(middle)
        {
            let upper =
                Chunk { rows: chunk.rows.split_off(place), levels: chunk.levels.split_off(place * width) };
            self.put((list, middle), upper);
            chunk.shrink();
        }
        self.put(key, chunk);
    }

    /// Returns whether it had the sketch.
    pub fn remove(&mut self, at: Position, (list, sketch): &Listed) -> bool {
        let (key, width) = (self.key_of(*list, at), sketch.levels.len());
        let mut chunk = self.take(key);
        let found = (chunk.first_at(at)..chunk.first_at(at.next())).find(|place| {
            chunk.rows[*place].1 == sketch.outline && chunk.levels[place * width..][..width] == sketch.levels
        });
        if let Some(place) = found {
            chunk.rows.remove(place);
            chunk.levels.drain(place * width..(place + 1) * width);
        }
        if chunk.rows.capacity() > chunk.rows.len() + 2 * GROWTH {
            chunk.shrink();
        }
        self.put(key, chunk);
        found.is_some()
    }

    /// Frees a chunk. Returns false if none is left.
    pub fn free_some(&mut self) -> bool {
        self.chunks.pop_last().map(|(_, chunk)| self.bytes -= chunk.bytes()).is_some()
    }

    /// The sketches of a list from a position on, in order.
    pub fn rows(&self, list: u16, from: Position) -> impl Iterator<Item = (Position, Outline, &[i8])> {
        let chunks =
            self.chunks.range(self.key_of(list, from)..).take_while(move |((own, _), _)| *own == list);
        chunks.flat_map(move |((_, start), chunk)| {
            let first = if *start < from { chunk.first_at(from) } else { 0 };
            let width = chunk.levels.len() / chunk.rows.len();
            let levels = chunk.levels[first * width..].chunks_exact(width);
            chunk.rows[first..].iter().zip(levels).map(|((at, outline), levels)| (*at, *outline, levels))
        })
    }

    /// Panics unless it has exactly these sketches.
    pub fn check(&self, expected: &[(Position, Listed)]) {
        for (at, (list, sketch)) in expected {
            let mut own = self.rows(*list, *at).take_while(|(own, ..)| own == at);
            assert!(
                own.any(|(_, outline, levels)| outline == sketch.outline && levels == sketch.levels),
                "a sketch is missing"
            );
        }
        assert_eq!(
            self.chunks.values().map(|chunk| chunk.rows.len()).sum::<usize>(),
            expected.len(),
            "sketches"
        );
        assert_eq!(
            self.chunks.values().map(Chunk::bytes).sum::<usize>(),
            self.bytes,
            "bytes of the sketches"
        );
    }
}
