//! The sorted postings of one term.

use smallvec::SmallVec;
use twofold_proto::{ids::PartitionId, prefetch};

/// Postings beyond which a chunk is split.
const CHUNK_MAX: usize = 128;
/// Postings by which a chunk grows at most.
const GROWTH_MAX: usize = 16;
/// The memory of a chunk in its list, and the allocator's overhead.
const CHUNK_BYTES: usize = 64;

/// A partition and a tag, in the order of a table's fragments.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Position(u64);

impl Position {
    pub const FIRST: Position = Position(0);

    pub fn new(partition: PartitionId, tag: u32) -> Position {
        Position(u64::from(partition.0) << 32 | u64::from(tag))
    }

    #[inline]
    pub fn partition(self) -> PartitionId {
        PartitionId((self.0 >> 32) as u16)
    }

    #[inline]
    pub fn tag(self) -> u32 {
        self.0 as u32
    }

    pub fn next(self) -> Position {
        Position(self.0 + 1)
    }
}

/// A row's position, and how often it has a term.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Posting(u64);

impl Posting {
    pub fn new(at: Position, count: usize) -> Posting {
        Posting(at.0 << 16 | count.min(u16::MAX.into()) as u64)
    }

    #[inline]
    pub fn position(self) -> Position {
        Position(self.0 >> 16)
    }

    /// At least the number of occurrences.
    #[inline]
    pub fn count(self) -> u32 {
        if self.0 as u16 == u16::MAX { u32::MAX } else { u32::from(self.0 as u16) }
    }
}

type Chunk = SmallVec<[Posting; 2]>;

/// A multiset: rows with equal tags can have equal postings.
#[derive(Debug)]
pub(super) enum List {
    Short(Chunk),
    Long(Box<Chunks>),
}

#[derive(Debug, Default)]
pub(super) struct Chunks {
    /// The ascending lower bounds of the chunks, of which the first is [`Position::FIRST`]. Equal positions are in one chunk.
    starts: Vec<Position>,
    all: Vec<Chunk>,
    len: usize,
    bytes: usize,
}

impl Default for List {
    fn default() -> List {
        List::Short(Chunk::new())
    }
}

fn heap_bytes(chunk: &Chunk) -> usize {
    if chunk.spilled() { chunk.capacity() * size_of::<Posting>() } else { 0 }
}

fn insert(chunk: &mut Chunk, posting: Posting) {
    if chunk.len() == chunk.capacity() {
        chunk.reserve_exact(chunk.len().min(GROWTH_MAX));
    }
    chunk.insert(chunk.partition_point(|other| *other < posting), posting);
}

fn remove(chunk: &mut Chunk, posting: Posting) -> bool {
    let found = chunk.binary_search(&posting).map(|at| chunk.remove(at)).is_ok();
    if chunk.capacity() > 2 * chunk.len() {
        chunk.shrink_to_fit();
    }
    found
}

impl Chunks {
    /// The number of the chunk that a position belongs to.
    fn find(&self, at: Position) -> usize {
        self.starts.partition_point(|start| *start <= at) - 1
    }

    fn add(&mut self, number: usize, start: Position, mut chunk: Chunk) {
        chunk.shrink_to_fit();
        (self.bytes, self.len) = (self.bytes + CHUNK_BYTES + heap_bytes(&chunk), self.len + chunk.len());
        self.starts.insert(number, start);
        self.all.insert(number, chunk);
    }

    fn take(&mut self, number: usize) -> Chunk {
        self.starts.remove(number);
        let chunk = self.all.remove(number);
        (self.bytes, self.len) = (self.bytes - CHUNK_BYTES - heap_bytes(&chunk), self.len - chunk.len());
        if self.all.capacity() > 4 * self.all.len() {
            self.starts.shrink_to_fit();
            self.all.shrink_to_fit();
        }
        chunk
    }

    fn edit<T>(&mut self, number: usize, change: impl FnOnce(&mut Chunk) -> T) -> T {
        let chunk = &mut self.all[number];
        (self.bytes, self.len) = (self.bytes - heap_bytes(chunk), self.len - chunk.len());
        let result = change(chunk);
        (self.bytes, self.len) = (self.bytes + heap_bytes(chunk), self.len + chunk.len());
        result
    }

    fn split(&mut self, number: usize) {
        let chunk = &self.all[number];
        let middle = chunk[chunk.len() / 2].position();
        let at = chunk.partition_point(|posting| posting.position() < middle);
        if at > 0 {
            let upper = self.edit(number, |lower| {
                let upper = lower.drain(at..).collect();
                lower.shrink_to_fit();
                upper
            });
            self.add(number + 1, middle, upper);
        }
    }

    /// Appends a small chunk to the one before it, if both fit in one.
    fn join(&mut self, number: usize) {
        let len = self.all[number].len();
        if number > 0 && (len == 0 || self.all[number - 1].len() + len <= CHUNK_MAX) {
            let small = self.take(number);
            self.edit(number - 1, |joined| {
                joined.extend(small);
                joined.shrink_to_fit();
            });
        }
    }
}

/// Loads the parts of these lists that a change at a position needs.
///
/// A change follows a chain of pointers that are rarely cached. Taking each step for all lists together overlaps those misses.
pub(super) fn prefetch_position<'a>(lists: impl Iterator<Item = &'a List>, at: Position) {
    let lists: SmallVec<[&List; 64]> =
        lists.inspect(|list| prefetch::element(std::slice::from_ref(*list), 0)).collect();
    for list in &lists {
        if let List::Long(chunks) = list {
            prefetch::element(std::slice::from_ref(&**chunks), 0);
        }
    }
    let chunk = |list: &'a List| match list {
        List::Short(chunk) => chunk,
        List::Long(chunks) => &chunks.all[chunks.find(at)],
    };
    let chunks: SmallVec<[&Chunk; 64]> = lists.into_iter().map(chunk).collect();
    for chunk in chunks {
        (0..chunk.len())
            .step_by(prefetch::LINE / size_of::<Posting>())
            .for_each(|at| prefetch::element(chunk, at));
    }
}

impl List {
    pub fn len(&self) -> usize {
        match self {
            List::Short(chunk) => chunk.len(),
            List::Long(chunks) => chunks.len,
        }
    }

    /// Its memory outside the tree of terms.
    pub fn bytes(&self) -> usize {
        match self {
            List::Short(chunk) => heap_bytes(chunk),
            List::Long(chunks) => chunks.bytes,
        }
    }

    pub fn insert(&mut self, posting: Posting) {
        match self {
            List::Short(chunk) if chunk.len() < CHUNK_MAX => insert(chunk, posting),
            List::Short(chunk) => {
                let mut chunks = Chunks::default();
                chunks.add(0, Position::FIRST, std::mem::take(chunk));
                *self = List::Long(Box::new(chunks));
                self.insert(posting);
            }
            List::Long(chunks) => {
                let number = chunks.find(posting.position());
                chunks.edit(number, |chunk| insert(chunk, posting));
                if chunks.all[number].len() >= CHUNK_MAX {
                    chunks.split(number);
                }
            }
        }
    }

    /// Returns whether it had the posting.
    pub fn remove(&mut self, posting: Posting) -> bool {
        let chunks = match self {
            List::Short(chunk) => return remove(chunk, posting),
            List::Long(chunks) => chunks,
        };
        let number = chunks.find(posting.position());
        let found = chunks.edit(number, |chunk| remove(chunk, posting));
        if chunks.all[number].len() < CHUNK_MAX / 4 {
            chunks.join(number);
        }
        found
    }

    /// Frees a chunk of a list that is no longer used. Returns false if the rest can be dropped at once.
    pub fn free_some(&mut self) -> bool {
        let List::Long(chunks) = self else { return false };
        chunks.all.len().checked_sub(1).map(|last| chunks.take(last)).is_some()
    }

    /// The postings from a position on, in ascending runs. Equal positions are in one run.
    pub fn runs(&self, from: Position) -> impl Iterator<Item = &[Posting]> {
        let (first, later) = match self {
            List::Short(chunk) => (chunk, &[][..]),
            List::Long(chunks) => {
                let number = chunks.find(from);
                (&chunks.all[number], &chunks.all[number + 1..])
            }
        };
        let first = &first[first.partition_point(|posting| posting.position() < from)..];
        std::iter::once(first).chain(later.iter().map(|chunk| &chunk[..]))
    }

    /// The position of the posting that follows `count` others from a position on.
    pub fn position_after(&self, from: Position, mut count: usize) -> Option<Position> {
        self.runs(from).find_map(|run| {
            let found = run.get(count).map(|posting| posting.position());
            count = count.saturating_sub(run.len());
            found
        })
    }
}
