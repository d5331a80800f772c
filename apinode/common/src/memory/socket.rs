//! Reports a connection's waits for its client to its memory account, and fails them once it is evicted.

use std::{
    future::poll_fn,
    io::{self, IoSlice},
    ops::Deref,
    pin::{Pin, pin},
    sync::atomic::Ordering,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

use super::{Account, AwaitedRequest, Connection, Purpose};

/// An idle SQL connection with more statement memory than this has open cursors. Less can be left over from closed ones.
const IDLE_STATEMENT_BYTES: usize = 256 << 10;

impl Account {
    /// Waits for a SQL client's next command. A client that does not fetch from its cursors has stopped reading, too.
    pub async fn await_command(&self, read: impl Future<Output = io::Result<usize>>) -> io::Result<usize> {
        let has_cursors = self.bytes(Purpose::Statements) > IDLE_STATEMENT_BYTES;
        let (unread, mut read) = (has_cursors.then(|| self.connection.unread_response()), pin!(read));
        poll_fn(|context| {
            if unread.is_some() {
                self.connection.watch_wait(context)?;
            }
            read.as_mut().poll(context)
        })
        .await
    }
}

impl Connection {
    /// Waits for more of a request that holds memory. The caller reports what it has [`received`](Connection::received).
    pub async fn await_request<T>(&self, read: impl Future<Output = T>) -> io::Result<T> {
        let (_awaited, mut read) = (AwaitedRequest::new(self), pin!(read));
        poll_fn(|context| {
            self.watch_wait(context)?;
            read.as_mut().poll(context).map(Ok)
        })
        .await
    }

    /// Fails if the connection is evicted, and otherwise has an eviction wake the task.
    pub fn watch_wait(&self, context: &Context<'_>) -> io::Result<()> {
        self.wake_on_eviction(context.waker());
        self.check()
    }

    /// Records the outcome of a write, whose value is the number of bytes written.
    #[inline]
    pub fn watch(&self, context: &Context<'_>, write: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        match write {
            Poll::Ready(Ok(bytes)) => self.wrote(bytes),
            Poll::Ready(Err(_)) => return write,
            Poll::Pending => {
                self.blocked();
                self.wake_on_eviction(context.waker());
            }
        }
        self.check()?;
        write
    }

    #[inline]
    fn check(&self) -> io::Result<()> {
        if self.is_evicted() { Err(self.eviction()) } else { Ok(()) }
    }

    #[cold]
    fn eviction(&self) -> io::Error {
        let reason = "the client does not read its results or finish its request, and others need its memory";
        if let Some((protocol, peer)) = self.label.protocol.zip(self.label.peer)
            && !self.is_eviction_logged.swap(true, Ordering::Relaxed)
        {
            tracing::warn!("{protocol}: closing the connection from {peer}: {reason}");
        }
        io::Error::new(io::ErrorKind::ConnectionAborted, reason)
    }
}

/// A stream, and a reference to its [`Connection`].
#[derive(Debug)]
pub struct Watched<S, C>(pub S, pub C);

impl<S: AsyncRead + Unpin, C: Deref<Target = Connection> + Unpin> AsyncRead for Watched<S, C> {
    /// Under HTTP/2 flow control, a stalled connection waits to read instead of to write.
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Watched(stream, connection) = self.get_mut();
        let read = Pin::new(stream).poll_read(context, buffer);
        if read.is_pending() {
            connection.wake_on_eviction(context.waker());
        }
        connection.check()?;
        read
    }
}

impl<S: AsyncWrite + Unpin, C: Deref<Target = Connection> + Unpin> AsyncWrite for Watched<S, C> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let Watched(stream, connection) = self.get_mut();
        let write = Pin::new(stream).poll_write(context, bytes);
        connection.watch(context, write)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Watched(stream, connection) = self.get_mut();
        let write = Pin::new(stream).poll_write_vectored(context, pieces);
        connection.watch(context, write)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Watched(stream, connection) = self.get_mut();
        match Pin::new(stream).poll_flush(context) {
            Poll::Ready(flushed) if !connection.is_sending() => Poll::Ready(flushed),
            flush => connection.watch(context, flush.map_ok(|()| 0)).map_ok(drop),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().0).poll_shutdown(context)
    }
}

impl<S: Connected, C> Connected for Watched<S, C> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> S::ConnectInfo {
        self.0.connect_info()
    }
}
