//! A byte stream within the process. It connects two of its drivers, or a driver and a [trunk](crate::trunk), without descriptors.

use std::{
    collections::VecDeque,
    io::{self, ErrorKind, IoSlice, IoSliceMut, Read},
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
};

use tokio::io::{AsyncRead, ReadBuf};

use crate::queue::Hold;

/// The most unread bytes in each direction.
pub(crate) const CAPACITY: usize = 512 << 10;
/// An empty buffer keeps at most this much memory, because a worker can have thousands of links.
const KEPT_BYTES: usize = 8 << 10;

/// One direction. Each waker is used once.
#[derive(Debug, Default)]
struct Buffer {
    bytes: VecDeque<u8>,
    is_closed: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
    /// The reader drops it once it has answered the bytes.
    hold: Option<Hold>,
}

fn lock(buffer: &Mutex<Buffer>) -> MutexGuard<'_, Buffer> {
    buffer.lock().unwrap_or_else(PoisonError::into_inner)
}

/// One end of a pipe. It behaves like a nonblocking socket: once it is dropped, the other end can still read what it has written.
#[derive(Debug)]
pub(crate) struct Pipe {
    inbound: Arc<Mutex<Buffer>>,
    outbound: Arc<Mutex<Buffer>>,
}

impl Pipe {
    pub fn pair() -> (Pipe, Pipe) {
        let near = Pipe { inbound: Arc::default(), outbound: Arc::default() };
        let far = Pipe { inbound: near.outbound.clone(), outbound: near.inbound.clone() };
        (near, far)
    }

    /// The bytes that can be read, which are 0 at the end of the stream. With `None`, the waker is told when that changes.
    pub fn readable(&self, waker: &Waker) -> Option<usize> {
        let mut buffer = lock(&self.inbound);
        if buffer.bytes.is_empty() && !buffer.is_closed {
            buffer.reader = Some(waker.clone());
            return None;
        }
        Some(buffer.bytes.len())
    }

    /// The written bytes that the other end has yet to read. If there are any, the waker is told of its next read.
    pub fn unread(&self, waker: &Waker) -> usize {
        let mut buffer = lock(&self.outbound);
        if !buffer.bytes.is_empty() {
            buffer.writer = Some(waker.clone());
        }
        buffer.bytes.len()
    }

    pub fn read(&self, pieces: &mut [IoSliceMut<'_>]) -> io::Result<usize> {
        let mut buffer = lock(&self.inbound);
        if buffer.bytes.is_empty() && !buffer.is_closed {
            return Err(ErrorKind::WouldBlock.into());
        }
        let mut total = 0;
        for piece in pieces {
            let length = piece.len().min(buffer.bytes.len());
            buffer.bytes.read_exact(&mut piece[..length])?;
            total += length;
        }
        if buffer.bytes.is_empty() {
            buffer.bytes.shrink_to(KEPT_BYTES);
        }
        let writer = buffer.writer.take();
        drop(buffer);
        writer.into_iter().for_each(Waker::wake);
        Ok(total)
    }

    /// Takes as many bytes as fit, which can be none.
    pub fn write(&self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        self.write_holding(pieces, None)
    }

    /// The hold that came with the bytes read so far.
    pub fn take_hold(&self) -> Option<Hold> {
        lock(&self.inbound).hold.take()
    }

    /// Like [`Pipe::write`], and hands a hold to the reader.
    pub fn write_holding(&self, pieces: &[IoSlice<'_>], hold: Option<Hold>) -> io::Result<usize> {
        let mut buffer = lock(&self.outbound);
        if buffer.is_closed {
            return Err(ErrorKind::BrokenPipe.into());
        }
        buffer.hold = hold;
        let before = buffer.bytes.len();
        for piece in pieces {
            let length = piece.len().min(CAPACITY - buffer.bytes.len());
            buffer.bytes.extend(&piece[..length]);
        }
        let (taken, reader) = (buffer.bytes.len() - before, buffer.reader.take());
        drop(buffer);
        reader.into_iter().for_each(Waker::wake);
        Ok(taken)
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        let closed = Buffer { is_closed: true, ..Buffer::default() };
        let writer = std::mem::replace(&mut *lock(&self.inbound), closed).writer;
        let reader = {
            let mut buffer = lock(&self.outbound);
            buffer.is_closed = true;
            buffer.reader.take()
        };
        writer.into_iter().chain(reader).for_each(Waker::wake);
    }
}

impl AsyncRead for Pipe {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.readable(context.waker()).is_none() {
            return Poll::Pending;
        }
        let length = Pipe::read(&self, &mut [IoSliceMut::new(out.initialize_unfilled())])?;
        out.advance(length);
        Poll::Ready(Ok(()))
    }
}
