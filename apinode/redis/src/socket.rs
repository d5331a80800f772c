//! A connection's socket and input buffers.

use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::timeout,
};
use twofold_apinode_common::{
    auth::limits::Share,
    memory::{AwaitedRequest, Connection, Watched},
};
use twofold_redis::fault::Fault;
use twofold_runtime::tls::Stream;

use super::{
    memory::{BufferMemory, SMALL_BUFFER},
    stats::{Counter, Stats},
};

const FIRST_BUFFER: usize = 1 << 10;
const LINGER_TIME: Duration = Duration::from_secs(1);

/// Why a connection cannot continue.
pub(super) enum Broken {
    Disconnected,
    Overflow(Fault),
}

impl From<io::Error> for Broken {
    fn from(error: io::Error) -> Broken {
        tracing::debug!("Redis: connection closed: {error}");
        Broken::Disconnected
    }
}

/// Bytes that were received and are not yet executed.
#[derive(Default)]
pub(super) struct Input {
    bytes: Vec<u8>,
    memory: BufferMemory,
}

impl Input {
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Whether it is large enough to be charged.
    pub fn holds_memory(&self) -> bool {
        self.memory.bytes() > 0
    }

    pub fn consume(&mut self, length: usize) {
        let capacity = self.bytes.capacity();
        let was_full = self.bytes.len() == capacity;
        self.bytes.drain(..length);
        if capacity > SMALL_BUFFER && self.bytes.len() < SMALL_BUFFER {
            self.bytes.shrink_to(SMALL_BUFFER);
            self.memory = BufferMemory::default();
        } else if was_full && capacity < SMALL_BUFFER {
            // The client's next pipeline should fit in one read.
            self.bytes.reserve_exact((capacity * 4).min(SMALL_BUFFER) - self.bytes.len());
        }
    }

    fn reserve(&mut self, share: &Share, more: usize) -> Result<(), Broken> {
        let length = self.bytes.len();
        if self.bytes.capacity() - length < more {
            let more = more.max(FIRST_BUFFER).max(length.min(128 << 20));
            self.memory
                .resize(share, (length + more).saturating_sub(SMALL_BUFFER))
                .map_err(Broken::Overflow)?;
            self.bytes.reserve_exact(more);
        }
        Ok(())
    }
}

pub(super) struct Socket {
    stream: Stream,
    pub memory: Arc<Connection>,
    stats: Arc<Stats>,
    /// The quota of the authenticated user, if there is one.
    pub share: Option<Share>,
    /// Input that arrived while commands still borrowed the main buffer.
    ahead: Input,
    has_ended: bool,
    /// The bytes of the output that an unfinished `send` has written.
    written: usize,
    unsent: BufferMemory,
}

impl Socket {
    pub fn new(stream: Stream, memory: Arc<Connection>, stats: Arc<Stats>) -> Socket {
        Socket {
            stream,
            memory,
            stats,
            share: None,
            ahead: Input::default(),
            has_ended: false,
            written: 0,
            unsent: BufferMemory::default(),
        }
    }

    /// Appends at least one byte to `input`.
    pub fn poll_receive(&mut self, context: &mut Context<'_>, input: &mut Input) -> Poll<Result<(), Broken>> {
        if self.ahead.bytes.is_empty() {
            ready!(self.poll_read(context, Some(input)))?;
            return Poll::Ready(if self.has_ended { Err(Broken::Disconnected) } else { Ok(()) });
        }
        let bytes = std::mem::take(&mut self.ahead).bytes;
        input.reserve(&self.share.clone().unwrap_or_default(), bytes.len())?;
        input.bytes.extend_from_slice(&bytes);
        Poll::Ready(Ok(()))
    }

    /// Records that the connection holds memory until its client goes on, for as long as the result is kept.
    pub fn await_client(&self, context: &Context<'_>) -> Result<AwaitedRequest<Arc<Connection>>, Broken> {
        self.memory.watch_wait(context)?;
        Ok(AwaitedRequest::new(self.memory.clone()))
    }

    /// Reads once into `input`, or else ahead.
    fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        input: Option<&mut Input>,
    ) -> Poll<Result<(), Broken>> {
        let input = input.unwrap_or(&mut self.ahead);
        input.reserve(self.share.as_ref().unwrap_or(&Share::default()), 1)?;
        let length = ready!(pin!(self.stream.read_buf(&mut input.bytes)).poll(context))?;
        self.stats.add(Counter::ReadBytes, length);
        self.memory.received(length);
        self.has_ended = length == 0;
        Poll::Ready(Ok(()))
    }

    /// Buffers input until the client closes its side.
    pub fn poll_end(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Broken>> {
        while !self.has_ended {
            ready!(self.poll_read(context, None))?;
        }
        Poll::Ready(Ok(()))
    }

    /// Writes and clears `output`. Until it is done, the caller may only append to it.
    pub fn poll_send(&mut self, context: &mut Context<'_>, output: &mut Vec<u8>) -> Poll<Result<(), Broken>> {
        if self.poll_write(context, output)?.is_ready() {
            self.stats.add(Counter::WrittenBytes, std::mem::take(&mut self.written));
            output.clear();
            output.shrink_to(SMALL_BUFFER);
            self.unsent.shrink(usize::MAX);
            return Poll::Ready(Ok(()));
        }
        self.charge_unsent(output).map_err(Broken::Overflow)?;
        if self.share.is_some() {
            // Many libraries write a whole pipeline before they read, and would deadlock if we stopped reading.
            ready!(self.poll_end(context))?;
        }
        Poll::Pending
    }

    /// Charges output that has to wait to the user's quota, until it is sent.
    pub fn charge_unsent(&mut self, output: &[u8]) -> Result<(), Fault> {
        let Some(share) = &self.share else { return Ok(()) };
        self.unsent.resize(share, output.len().saturating_sub(SMALL_BUFFER))
    }

    /// Whether a part of the output has been written.
    pub fn is_sending(&self) -> bool {
        self.written > 0
    }

    fn poll_write(&mut self, context: &mut Context<'_>, output: &[u8]) -> Poll<io::Result<()>> {
        let mut stream = Watched(&mut self.stream, &*self.memory);
        while self.written < output.len() {
            match ready!(Pin::new(&mut stream).poll_write(context, &output[self.written..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                length => self.written += length,
            }
        }
        Pin::new(&mut stream).poll_flush(context)
    }

    /// Tries briefly to deliver the last replies. Closing with unread input would reset the connection and discard them.
    pub async fn close(&mut self, output: &[u8]) {
        let linger = async {
            poll_fn(|context| self.poll_write(context, output)).await?;
            self.stream.shutdown().await?;
            tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await
        };
        // The connection ends whatever the result.
        let _ = timeout(LINGER_TIME, linger).await;
    }
}
