//! One connection of a link: a transport, and what of a frame has not arrived yet.

use std::{
    io::{self, IoSlice, IoSliceMut},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Wake, Waker},
};

use twofold_proto::{
    ids::Endpoint,
    link::{FRAME_HEADER, FrameHeader, Link, links::LinkId},
};

use crate::{
    queue::{Hold, Queue},
    transport::{Arrival, Transport},
};

/// Bytes that are read from a connection at once, and in a turn: a full frame.
pub(crate) const READ_BYTES: usize = 256 << 10;
/// Bytes written to a connection in a turn at most, so that a fast peer does not keep the others waiting.
const WRITE_BYTES: usize = 4 << 20;
/// Pieces of one write.
const PIECES: usize = 64;
/// A buffer for large frames is kept up to this size.
const PARTIAL_BYTES_KEPT: usize = READ_BYTES;

/// A connection's name in its driver. Places are reused; the generation tells their uses apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Token {
    pub place: usize,
    pub generation: u64,
}

/// Puts a connection on its driver's list when its socket is ready.
#[derive(Debug)]
struct Signal {
    token: Token,
    listed: AtomicBool,
    ready: Arc<Queue<Token>>,
}

impl Signal {
    fn list(&self) {
        if !self.listed.swap(true, Ordering::AcqRel) {
            // A driver whose list is closed has ended.
            let _ = self.ready.push(self.token);
        }
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.list();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.list();
    }
}

/// What a read brought.
pub(crate) enum Received {
    /// There was nothing.
    Nothing,
    /// The peer has closed.
    End,
    /// This many bytes at the start of the buffer. If `frame`, a frame that [`Connection::take_frame`] gives comes before them.
    Bytes { bytes: usize, frame: bool, total: usize },
}

/// How a write went.
#[derive(Clone, Copy, Default)]
pub(crate) struct Written {
    /// Bytes.
    pub bytes: usize,
    /// System calls.
    pub calls: usize,
    /// The turn's share is used up; there is more.
    pub more: bool,
}

#[derive(Debug)]
pub(crate) struct Connection {
    pub link: LinkId,
    pub peer: Endpoint,
    transport: Transport,
    signal: Arc<Signal>,
    waker: Waker,
    /// The beginning of a frame; what is missing is read behind it.
    partial: Vec<u8>,
    /// To be written before the link's frames: the answer to a hello.
    preamble: Vec<u8>,
    preamble_written: usize,
    /// The socket takes no more for now.
    pub blocked: bool,
    /// The peer has closed; what it said before is still read.
    has_ended: bool,
    /// Whether a frame has arrived: a connection that works.
    pub proven: bool,
    /// Whether this side has connected to another availability zone. It then counts the bytes of both directions.
    pub crosses_zones: bool,
    /// The driver's count of reads when this one last had bytes.
    pub last_read: u64,
}

impl Connection {
    pub fn new(
        token: Token,
        ready: Arc<Queue<Token>>,
        link: LinkId,
        peer: Endpoint,
        arrival: Arrival,
        preamble: Vec<u8>,
    ) -> io::Result<Connection> {
        let signal = Arc::new(Signal { token, listed: AtomicBool::new(false), ready });
        let waker = Waker::from(signal.clone());
        let transport = Transport::new(arrival, &waker)?;
        // Whatever arrived before now is found by the first turn.
        signal.list();
        Ok(Connection {
            link,
            peer,
            transport,
            waker,
            signal,
            partial: Vec::new(),
            preamble,
            preamble_written: 0,
            blocked: false,
            has_ended: false,
            proven: false,
            crosses_zones: false,
            last_read: 0,
        })
    }

    pub fn token(&self) -> Token {
        self.signal.token
    }

    /// The driver has taken the connection from its list.
    pub fn unlist(&self) {
        self.signal.listed.store(false, Ordering::Release);
    }

    /// Puts it on the list for the next turn.
    pub fn list(&self) {
        self.signal.list();
    }

    /// Has the next bytes put the connection on the list.
    pub fn await_bytes(&self) {
        if self.transport.has_bytes(&self.waker) {
            self.list();
        }
    }

    /// Whether a blocked socket takes bytes again; if not, it will list the connection.
    ///
    /// # Errors
    /// As [`Transport::takes_bytes`].
    pub fn unblock(&mut self) -> io::Result<bool> {
        if !self.blocked || self.has_ended {
            return Ok(false);
        }
        self.blocked = !self.transport.takes_bytes(&self.waker)?;
        Ok(!self.blocked)
    }

    /// Reads once. A frame whose beginning is here already is completed where it is; what follows goes to the
    /// start of `buffer`, of which the caller decodes whole frames in place, and gives the rest to
    /// [`Connection::keep`].
    pub fn receive(&mut self, buffer: &mut [u8]) -> io::Result<Received> {
        match FrameHeader::parse(&self.partial).map_err(io::Error::other)? {
            None => {
                let start = self.partial.len();
                buffer[..start].copy_from_slice(&self.partial);
                self.partial.clear();
                let pieces = &mut [IoSliceMut::new(&mut buffer[start..])];
                match self.transport.read(pieces) {
                    Ok(0) => Ok(Received::End),
                    Ok(bytes) => Ok(Received::Bytes { bytes: start + bytes, frame: false, total: bytes }),
                    Err(error) => {
                        self.partial.extend_from_slice(&buffer[..start]);
                        nothing_if_not_ready(error)
                    }
                }
            }
            Some(header) => self.receive_rest(header.length, buffer),
        }
    }

    fn receive_rest(&mut self, length: usize, buffer: &mut [u8]) -> io::Result<Received> {
        let start = self.partial.len();
        // Memory follows what arrives, not what a header claims.
        let step = (length - start).min(READ_BYTES);
        self.partial.resize(start + step, 0);
        let last = start + step == length;
        let behind = if last { buffer } else { &mut [] };
        let pieces = &mut [IoSliceMut::new(&mut self.partial[start..]), IoSliceMut::new(behind)];
        let result = self.transport.read(pieces);
        let total = *result.as_ref().unwrap_or(&0);
        self.partial.truncate(start + total.min(step));
        match result {
            Ok(0) => Ok(Received::End),
            Ok(_) => {
                let bytes = total.saturating_sub(step);
                Ok(Received::Bytes { bytes, frame: self.partial.len() == length, total })
            }
            Err(error) => nothing_if_not_ready(error),
        }
    }

    /// See [`Transport::take_hold`].
    pub fn take_hold(&self) -> Option<Hold> {
        self.transport.take_hold()
    }

    /// Whether its transport has taken all bytes that were offered, and the answer to the hello.
    pub fn is_flushed(&self) -> bool {
        !self.blocked && self.preamble.is_empty()
    }

    /// The frame that was completed in its own buffer.
    pub fn take_frame(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.partial)
    }

    /// Takes that buffer back, for the next.
    pub fn return_buffer(&mut self, mut buffer: Vec<u8>) {
        if buffer.capacity() <= PARTIAL_BYTES_KEPT {
            buffer.clear();
            self.partial = buffer;
        }
    }

    /// Keeps the beginning of a frame for the next read.
    pub fn keep(&mut self, bytes: &[u8]) {
        debug_assert!(bytes.is_empty() || self.partial.is_empty(), "one frame at a time is incomplete");
        self.partial.extend_from_slice(bytes);
    }

    /// Whether [`Connection::write`] would have something to do.
    pub fn has_unwritten(&self, link: &Link) -> bool {
        self.preamble_written < self.preamble.len()
            || link.unwritten().next().is_some()
            || self.transport.has_unwritten(&self.waker)
    }

    /// Writes what there is until the socket takes no more.
    pub fn write(&mut self, link: &mut Link) -> io::Result<Written> {
        let mut written = Written::default();
        while !self.blocked {
            if !self.transport.flush()? {
                self.blocked = true;
                self.unblock()?;
                continue;
            }
            let preamble = Some(&self.preamble[self.preamble_written..]).filter(|bytes| !bytes.is_empty());
            if preamble.is_none() && !link.has_unwritten() {
                break;
            }
            if written.bytes >= WRITE_BYTES {
                written.more = true;
                break;
            }
            let (offered, result) = match link.unwritten_frame().filter(|_| preamble.is_none()) {
                Some(frame) => (frame.len(), self.transport.write(&[IoSlice::new(frame)])),
                None => {
                    let (mut pieces, mut count, mut offered) = ([IoSlice::new(&[]); PIECES], 0, 0);
                    for (piece, bytes) in pieces.iter_mut().zip(preamble.into_iter().chain(link.unwritten()))
                    {
                        (*piece, count, offered) = (IoSlice::new(bytes), count + 1, offered + bytes.len());
                    }
                    (offered, self.transport.write(&pieces[..count]))
                }
            };
            let taken = match result {
                Ok(taken) => taken,
                Err(error) => match error.kind() {
                    io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset => {
                        (self.blocked, self.has_ended) = (true, true);
                        self.list();
                        return Ok(written);
                    }
                    _ => return Err(error),
                },
            };
            written.calls += 1;
            written.bytes += taken;
            self.wrote(link, taken);
            if taken < offered {
                self.blocked = true;
                self.unblock()?;
            }
        }
        Ok(written)
    }

    fn wrote(&mut self, link: &mut Link, taken: usize) {
        let preamble = taken.min(self.preamble.len() - self.preamble_written);
        self.preamble_written += preamble;
        if preamble > 0 && self.preamble_written == self.preamble.len() {
            self.preamble = Vec::new();
            self.preamble_written = 0;
        }
        link.wrote(taken - preamble);
    }
}

fn nothing_if_not_ready(error: io::Error) -> io::Result<Received> {
    if error.kind() == io::ErrorKind::WouldBlock { Ok(Received::Nothing) } else { Err(error) }
}

/// The whole frame at the start of `bytes`, if it is there, and its payload.
pub(crate) fn first_frame(bytes: &[u8]) -> io::Result<Option<(FrameHeader, &[u8])>> {
    match FrameHeader::parse(bytes).map_err(io::Error::other)? {
        Some(header) => Ok(bytes.get(FRAME_HEADER..header.length).map(|payload| (header, payload))),
        None => Ok(None),
    }
}
