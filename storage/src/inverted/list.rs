//! The sorted postings of one term.

use std::collections::BTreeMap;

use smallvec::SmallVec;
use twofold_proto::ids::PartitionId;

/// Postings beyond which a chunk is split.
const CHUNK_MAX: usize = 128;
/// Postings by which a chunk grows at most.
const GROWTH_MAX: usize = 16;
/// The memory of a chunk in the tree, and the allocator's overhead.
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
    /// By their lower bounds, of which the first is [`Position::FIRST`]. Equal positions are in one chunk.
    by_start: BTreeMap<Position, Chunk>,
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
    fn add(&mut self, start: Position, mut chunk: Chunk) {
        chunk.shrink_to_fit();
        self.bytes += CHUNK_BYTES + heap_bytes(&chunk);
        self.by_start.insert(start, chunk);
    }

    fn take(&mut self, start: Position) -> Chunk {
        let chunk = self.by_start.remove(&start).expect("the chunk exists");
        self.bytes -= CHUNK_BYTES + heap_bytes(&chunk);
        chunk
    }

    /// Changes the chunk of a posting. Returns its lower bound and its new length.
    fn edit(&mut self, posting: Posting, change: impl FnOnce(&mut Chunk)) -> (Position, usize) {
        let chunk = self.by_start.range_mut(..=posting.position()).next_back();
        let (start, chunk) = chunk.expect("the first chunk starts at the first position");
        (self.bytes, self.len) = (self.bytes - heap_bytes(chunk), self.len - chunk.len());
        change(chunk);
        (self.bytes, self.len) = (self.bytes + heap_bytes(chunk), self.len + chunk.len());
        (*start, chunk.len())
    }

    fn split(&mut self, start: Position) {
        let mut lower = self.take(start);
        let middle = lower[lower.len() / 2].position();
        let at = lower.partition_point(|posting| posting.position() < middle);
        if at > 0 {
            self.add(middle, lower.drain(at..).collect());
        }
        self.add(start, lower);
    }

    /// Appends a small chunk to the one before it, if both fit in one.
    fn join(&mut self, start: Position, len: usize) {
        let before = self.by_start.range(..start).next_back();
        if let Some((&before, _)) = before.filter(|(_, chunk)| len == 0 || chunk.len() + len <= CHUNK_MAX) {
            let mut joined = self.take(before);
            joined.extend(self.take(start));
            self.add(before, joined);
        }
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
                let mut chunks = Chunks { len: chunk.len(), ..Chunks::default() };
                chunks.add(Position::FIRST, std::mem::take(chunk));
                *self = List::Long(Box::new(chunks));
                self.insert(posting);
            }
            List::Long(chunks) => {
                if let (start, CHUNK_MAX..) = chunks.edit(posting, |chunk| insert(chunk, posting)) {
                    chunks.split(start);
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
        let mut found = false;
        let (start, len) = chunks.edit(posting, |chunk| found = remove(chunk, posting));
        if len < CHUNK_MAX / 4 {
            chunks.join(start, len);
        }
        found
    }

    /// Frees a chunk of a list that is no longer used. Returns false if the rest can be dropped at once.
    pub fn free_some(&mut self) -> bool {
        let List::Long(chunks) = self else { return false };
        let last = chunks.by_start.last_key_value().map(|(start, _)| *start);
        last.map(|start| chunks.take(start)).is_some()
    }

    /// The postings from a position on, in ascending runs. Equal positions are in one run.
    pub fn runs(&self, from: Position) -> impl Iterator<Item = &[Posting]> {
        let (first, later) = match self {
            List::Short(chunk) => (chunk, None),
            List::Long(chunks) => {
                let first =
                    chunks.by_start.range(..=from).next_back().expect("a chunk starts at the first position");
                (first.1, Some(chunks.by_start.range(from.next()..).map(|(_, chunk)| &chunk[..])))
            }
        };
        let first = &first[first.partition_point(|posting| posting.position() < from)..];
        std::iter::once(first).chain(later.into_iter().flatten())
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
