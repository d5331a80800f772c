//! A queue of bytes in temporary files. Redis disconnects a replica that reads slowly, so the backlog is kept here.

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, BufRead, Read},
    os::unix::fs::FileExt,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use crate::redis::{
    now,
    stop::{Result, Stop},
};

/// Disk space is released in units of this size.
const SEGMENT_BYTES: u64 = 16 << 20;

/// A file of chunks, each after its arrival time and length.
struct Segment {
    file: File,
    written: u64,
    read: u64,
}

#[derive(Default)]
struct Queue {
    segments: VecDeque<Segment>,
    end: Option<Stop>,
}

impl Queue {
    fn unread(&mut self) -> Option<&mut Segment> {
        self.segments.pop_front_if(|segment| segment.read >= SEGMENT_BYTES);
        self.segments.front_mut().filter(|segment| segment.read < segment.written)
    }
}

#[derive(Default)]
pub struct Spool {
    queue: Mutex<Queue>,
    changed: Condvar,
}

impl Spool {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `bytes` must not be empty.
    pub fn append(&self, bytes: &[u8]) -> io::Result<()> {
        let chunk = [&now().to_le_bytes(), &(bytes.len() as u64).to_le_bytes(), bytes].concat();
        let segments = &mut self.lock().segments;
        if segments.back().is_none_or(|segment| segment.written >= SEGMENT_BYTES) {
            segments.push_back(Segment { file: tempfile::tempfile()?, written: 0, read: 0 });
        }
        if let Some(segment) = segments.back_mut() {
            segment.file.write_all_at(&chunk, segment.written)?;
            segment.written += chunk.len() as u64;
        }
        self.changed.notify_one();
        Ok(())
    }

    /// The reader gets this error after the last byte.
    pub fn close(&self, stop: Stop) {
        self.lock().end = Some(stop);
        self.changed.notify_one();
    }
}

pub struct Reader {
    spool: Arc<Spool>,
    chunk: Vec<u8>,
    consumed: usize,
    /// When the last byte read had arrived, in Unix milliseconds.
    pub arrival: i64,
    /// The stream's offset after the last byte read.
    pub offset: u64,
}

impl Reader {
    pub fn new(spool: Arc<Spool>, offset: u64) -> Reader {
        Reader { spool, chunk: Vec::new(), consumed: 0, arrival: now(), offset }
    }

    /// Returns whether a byte is available within the timeout.
    pub fn wait(&mut self, timeout: Duration) -> Result<bool> {
        if self.consumed < self.chunk.len() {
            return Ok(true);
        }
        let is_idle = |queue: &mut Queue| queue.unread().is_none() && queue.end.is_none();
        let waited = self.spool.changed.wait_timeout_while(self.spool.lock(), timeout, is_idle);
        let (mut queue, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let Some(segment) = queue.unread() else { return queue.end.clone().map_or(Ok(false), Err) };
        let mut read = |bytes: &mut [u8]| {
            segment.file.read_exact_at(bytes, segment.read).map(|()| segment.read += bytes.len() as u64)
        };
        let mut header = [[0; 8]; 2];
        read(header.as_flattened_mut())?;
        self.chunk.resize(u64::from_le_bytes(header[1]) as usize, 0);
        read(&mut self.chunk)?;
        (self.arrival, self.consumed) = (i64::from_le_bytes(header[0]), 0);
        Ok(true)
    }
}

impl BufRead for Reader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while !self.wait(Duration::from_secs(60)).map_err(io::Error::other)? {}
        Ok(&self.chunk[self.consumed..])
    }

    fn consume(&mut self, amount: usize) {
        self.consumed += amount;
        self.offset += amount as u64;
    }
}

impl Read for Reader {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(bytes)?;
        self.consume(length);
        Ok(length)
    }
}
