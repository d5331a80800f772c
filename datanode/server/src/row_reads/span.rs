//! Turns reads of rows into aligned disk requests, and their bytes back into rows.

use std::{collections::VecDeque, ops::Range};

use twofold_datanode::disk::{RowRead, RowReadResult};

use super::OpenFiles;

/// Reading this many unwanted bytes costs less than another request.
const GAP_MAX: u64 = 4096;
const MERGED_BYTES_MAX: u64 = 128 << 10;

/// Neighbouring reads that one disk request serves.
pub struct Span {
    pub file: u32,
    pub range: Range<u64>,
    pub failed_in_ring: bool,
    reads: Vec<RowRead>,
}

fn range_of(read: &RowRead) -> Range<u64> {
    read.offset.into()..u64::from(read.offset) + u64::from(read.length)
}

impl Span {
    fn new(read: RowRead) -> Span {
        Span { file: read.file, range: range_of(&read), failed_in_ring: false, reads: vec![read] }
    }

    pub fn merge(mut reads: Vec<RowRead>) -> VecDeque<Span> {
        reads.sort_unstable_by_key(|read| (read.file, read.offset));
        let mut spans = VecDeque::<Span>::new();
        for read in reads {
            let range = range_of(&read);
            if let Some(last) = spans.back_mut()
                && last.file == read.file
                && range.start <= last.range.end + GAP_MAX
                && range.end <= last.range.start + MERGED_BYTES_MAX
            {
                last.range.end = last.range.end.max(range.end);
                last.reads.push(read);
            } else {
                spans.push_back(Span::new(read));
            }
        }
        spans
    }

    pub fn length(&self) -> usize {
        (self.range.end - self.range.start) as usize
    }

    /// Copies each read's bytes out of a buffer that holds the whole span.
    pub fn results(&self, buffer: &Buffer) -> impl Iterator<Item = RowReadResult> {
        self.reads.iter().map(|read| (read.id, Ok(buffer.get(range_of(read)).to_vec())))
    }

    pub fn read_blocking(&self, files: &OpenFiles) -> Vec<RowReadResult> {
        match (files.read(self.file, &self.range), &self.reads[..]) {
            (Ok(buffer), _) => self.results(&buffer).collect(),
            (Err(error), [read]) => vec![(read.id, Err(error.to_string()))],
            // A bad sector or a truncation must not fail the intact rows beside it.
            (Err(_), reads) => reads.iter().flat_map(|&read| Span::new(read).read_blocking(files)).collect(),
        }
    }
}

/// Memory for a range of a file, with the address, offset and length aligned as O_DIRECT requires.
pub struct Buffer {
    memory: Vec<u8>,
    aligned: Range<usize>,
    /// The file offset to read from.
    pub offset: u64,
    /// A read of this many bytes covers the range. The file may end before the buffer does.
    pub needed: usize,
}

impl Buffer {
    /// `alignment` is a power of two.
    pub fn new(range: &Range<u64>, alignment: usize) -> Buffer {
        let offset = range.start - range.start % alignment as u64;
        let needed = (range.end - offset) as usize;
        let length = needed.next_multiple_of(alignment);
        let memory = vec![0; length + alignment];
        let start = memory.as_ptr().align_offset(alignment);
        Buffer { memory, aligned: start..start + length, offset, needed }
    }

    /// The memory to read into. It stays at its address when the buffer is moved.
    pub fn target(&mut self) -> &mut [u8] {
        &mut self.memory[self.aligned.clone()]
    }

    pub(super) fn get(&self, range: Range<u64>) -> &[u8] {
        let index = |offset| self.aligned.start + (offset - self.offset) as usize;
        &self.memory[index(range.start)..index(range.end)]
    }
}
