//! Moves the bytes of an HTTP/2 connection between its socket and its [`Connection`], and notices a client that is gone.

use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    sync::{Arc, Mutex},
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::{Instant, Sleep, sleep, timeout},
};

use super::{
    http2::{Connection, Fields, Violation},
    streams::{RequestBody, Responder, open_call},
};
use crate::auth::lock;

/// A client that has been silent for this long is pinged, and has as long again to answer. Otherwise one whose host is gone would keep
/// its transactions open. It also has this long for its preface.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// How long the report of a violation may wait for the socket.
const GOODBYE_TIME: Duration = Duration::from_secs(1);
/// The input buffer doubles when a read fills it. The larger size holds several frames.
const INPUT_BYTES_MIN: usize = 4 << 10;
const INPUT_BYTES_MAX: usize = 64 << 10;

/// A client's connection. Dropping it ends the calls.
pub(super) struct Socket<S> {
    stream: S,
    connection: Arc<Mutex<Connection>>,
    input: Vec<u8>,
    calls: Vec<(u32, Fields)>,
    needs_flush: bool,
    /// When the latest frame arrived.
    heard: Instant,
    has_pinged: bool,
    violation: Option<Violation>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    pub fn new(stream: S) -> Socket<S> {
        Socket {
            stream,
            connection: Arc::default(),
            input: Vec::with_capacity(INPUT_BYTES_MIN),
            calls: Vec::new(),
            needs_flush: false,
            heard: Instant::now(),
            has_pinged: false,
            violation: None,
        }
    }

    /// Passes each call to `start`, until the client disconnects.
    pub async fn serve(mut self, mut start: impl FnMut(Fields, RequestBody, Responder)) -> io::Result<()> {
        let mut timer = pin!(sleep(KEEPALIVE));
        let result = poll_fn(|context| {
            if self.read(context)?.is_ready() {
                return Poll::Ready(Ok(()));
            }
            for (id, fields) in self.calls.drain(..) {
                let (body, responder) = open_call(&self.connection, id);
                start(fields, body, responder);
            }
            self.keep_alive(timer.as_mut(), context)?;
            self.write(context)?;
            Poll::Pending
        })
        .await;
        if self.violation.is_some() {
            lock(&self.connection).close(self.violation);
            let output = lock(&self.connection).output().to_vec();
            let goodbye = async { self.stream.write_all(&output).await.and(self.stream.shutdown().await) };
            // The violation is the error to report.
            let _ = timeout(GOODBYE_TIME, goodbye).await;
        }
        result
    }

    /// Handles the input that has arrived, but yields to other tasks after a full buffer. Returns `Ready` at its end.
    fn read(&mut self, context: &mut Context<'_>) -> io::Result<Poll<()>> {
        let (mut connection, mut total) = (lock(&self.connection), 0);
        while connection.wants_input() {
            if total >= INPUT_BYTES_MAX {
                context.waker().wake_by_ref();
                break;
            }
            match pin!(self.stream.read_buf(&mut self.input)).poll(context)? {
                Poll::Ready(0) => return Ok(Poll::Ready(())),
                Poll::Ready(bytes) => total += bytes,
                Poll::Pending => break,
            }
            if self.input.len() == self.input.capacity() && self.input.len() < INPUT_BYTES_MAX {
                self.input.reserve_exact(self.input.len());
            }
            match connection.receive(&self.input, &mut self.calls) {
                Ok(0) => {}
                Ok(used) => {
                    self.input.drain(..used);
                    (self.heard, self.has_pinged) = (Instant::now(), false);
                }
                Err(violation) => {
                    self.violation = Some(violation);
                    return Err(io::Error::new(io::ErrorKind::InvalidData, violation.to_string()));
                }
            }
        }
        Ok(Poll::Pending)
    }

    /// Writes as much of the output as the socket takes.
    fn write(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let mut connection = lock(&self.connection);
        let was_reading = connection.wants_input();
        while !connection.output().is_empty() {
            match Pin::new(&mut self.stream).poll_write(context, connection.output())? {
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(written) => connection.advance(written),
                Poll::Pending => break,
            }
            self.needs_flush = true;
        }
        if connection.output().is_empty() {
            connection.wake_on_output(context.waker());
            self.needs_flush =
                self.needs_flush && Pin::new(&mut self.stream).poll_flush(context)?.is_pending();
        }
        if !was_reading && connection.wants_input() {
            context.waker().wake_by_ref();
        }
        Ok(())
    }

    /// The timer is set again only when it fires, so a busy connection hardly pays for it.
    fn keep_alive(&mut self, mut timer: Pin<&mut Sleep>, context: &mut Context<'_>) -> io::Result<()> {
        while timer.as_mut().poll(context).is_ready() {
            let (now, mut connection) = (Instant::now(), lock(&self.connection));
            if self.has_pinged || !connection.is_established() {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "the client does not respond"));
            }
            if self.heard + KEEPALIVE <= now {
                connection.ping();
                self.input.shrink_to(INPUT_BYTES_MIN);
                (self.heard, self.has_pinged) = (now, true);
            }
            timer.as_mut().reset(self.heard + KEEPALIVE);
        }
        Ok(())
    }
}

impl<S> Drop for Socket<S> {
    fn drop(&mut self) {
        lock(&self.connection).close(None);
    }
}
