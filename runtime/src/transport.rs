//! The byte stream under a link or a trunk: a socket, with or without TLS, or a pipe. No call waits.

use std::{
    io::{self, IoSlice, IoSliceMut},
    os::fd::OwnedFd,
    sync::Arc,
    task::{Context, Waker},
};

use twofold_proto::access::Grant;

use crate::{
    pipe::{CAPACITY, Pipe},
    queue::Hold,
    socket::Socket,
    tls::Session,
};

/// A connection on its way to its driver, often from another thread.
#[derive(Debug)]
pub(crate) enum Arrival {
    Plain(OwnedFd),
    Tls(OwnedFd, Box<Session>),
    Pipe(Pipe),
    /// A [fan-out channel](crate::trunk::fan_out) for a link that is connected already.
    FanOut(Pipe),
}

impl Arrival {
    /// The peer's grant, if its certificate is restricted.
    pub fn grant(&self) -> Option<Arc<Grant>> {
        if let Arrival::Tls(_, session) = self { session.grant.clone() } else { None }
    }

    /// Sends a short message. The connection is new and its buffer empty, so it takes the message at once.
    pub fn say(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Arrival::Plain(socket) => rustix::io::write(socket, bytes)?,
            Arrival::Tls(socket, session) => rustix::io::write(socket, &session.encrypt(bytes)?)?,
            Arrival::Pipe(pipe) | Arrival::FanOut(pipe) => pipe.write(&[IoSlice::new(bytes)])?,
        };
        Ok(())
    }
}

/// A connection that the runtime of this thread watches.
#[derive(Debug)]
pub(crate) enum Transport {
    Plain(Socket),
    Tls(Socket, Box<Session>),
    Pipe(Pipe),
}

impl Transport {
    /// The waker is told if the peer's certificate is revoked, after which reads and writes fail.
    pub fn new(arrival: Arrival, waker: &Waker) -> io::Result<Transport> {
        Ok(match arrival {
            Arrival::Plain(socket) => Transport::Plain(Socket::new(socket)?),
            Arrival::Tls(socket, session) => {
                session.watch.wake_on_revocation(waker);
                Transport::Tls(Socket::new(socket)?, session)
            }
            Arrival::Pipe(pipe) | Arrival::FanOut(pipe) => Transport::Pipe(pipe),
        })
    }

    /// See [`Socket::has_bytes`].
    #[inline]
    pub fn has_bytes(&self, waker: &Waker) -> bool {
        match self {
            Transport::Tls(_, session) if session.may_have_more => true,
            Transport::Plain(socket) | Transport::Tls(socket, _) => {
                socket.has_bytes(&mut Context::from_waker(waker))
            }
            Transport::Pipe(pipe) => pipe.readable(waker).is_some(),
        }
    }

    /// See [`Socket::takes_bytes`].
    pub fn takes_bytes(&mut self, waker: &Waker) -> io::Result<bool> {
        match self {
            Transport::Plain(socket) | Transport::Tls(socket, _) => {
                socket.takes_bytes(&mut Context::from_waker(waker))
            }
            Transport::Pipe(pipe) => Ok(pipe.unread(waker) < CAPACITY),
        }
    }

    #[inline]
    pub fn read(&mut self, pieces: &mut [IoSliceMut<'_>]) -> io::Result<usize> {
        match self {
            Transport::Plain(socket) => socket.read(pieces),
            Transport::Tls(socket, session) => session.read(socket, pieces),
            Transport::Pipe(pipe) => pipe.read(pieces),
        }
    }

    /// See [`Pipe::take_hold`].
    #[inline]
    pub fn take_hold(&self) -> Option<Hold> {
        if let Transport::Pipe(pipe) = self { pipe.take_hold() } else { None }
    }

    /// Returns the number of bytes taken, which is 0 if the stream is full.
    #[inline]
    pub fn write(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        let result = match self {
            Transport::Plain(socket) => socket.write(pieces),
            Transport::Tls(socket, session) => session.write(socket, pieces),
            Transport::Pipe(pipe) => pipe.write(pieces),
        };
        result.or_else(|error| if error.kind() == io::ErrorKind::WouldBlock { Ok(0) } else { Err(error) })
    }

    /// Writes what TLS has buffered, and returns whether that was all.
    #[inline]
    pub fn flush(&mut self) -> io::Result<bool> {
        if let Transport::Tls(socket, session) = self { session.flush(socket) } else { Ok(true) }
    }

    /// Whether some of the bytes that it has taken would be lost if the thread ended now.
    pub fn has_unwritten(&self, waker: &Waker) -> bool {
        match self {
            Transport::Plain(_) => false,
            Transport::Tls(_, session) => session.has_unwritten(),
            Transport::Pipe(pipe) => pipe.unread(waker) > 0,
        }
    }
}
