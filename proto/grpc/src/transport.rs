//! gRPC over the connections of a cluster, which have TLS or not.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::{
    Request, Status,
    codegen::http::header::CONTENT_TYPE,
    transport::{Channel, Endpoint, Error, Uri, server::Connected},
};
use tower::service_fn;
use twofold_proto::config::Address;
use twofold_runtime::{Credentials, resolver, revocation::Watch, tcp, tls::Stream};

/// This protocol by ALPN.
pub const GRPC: &[u8] = b"h2";

/// Whether a call is one of gRPC's: a page of somebody else, which a browser lets call with the certificate of its user, cannot say so.
///
/// # Errors
/// If it is not.
pub fn only_grpc(call: Request<()>) -> Result<Request<()>, Status> {
    match call.metadata().get(CONTENT_TYPE.as_str()).is_some_and(|said| is_grpc(said.as_bytes())) {
        true => Ok(call),
        false => Err(Status::invalid_argument("this endpoint accepts only gRPC requests")),
    }
}

/// Whether this `content-type` is that of gRPC with protobuf, and not gRPC-Web's or another codec's.
pub fn is_grpc(content_type: &[u8]) -> bool {
    matches!(
        content_type.split(|byte| *byte == b';').next(),
        Some(b"application/grpc" | b"application/grpc+proto")
    )
}

/// Connects to a node. That, and each call, may take as long as `patience`; name resolution does not count.
///
/// # Errors
/// If nobody answers there, or not as our nodes do.
pub async fn connect(
    address: &Address,
    credentials: &Credentials,
    patience: Duration,
) -> Result<Channel, Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
    resolver::warm([address.to_string()]).await;
    let (address, credentials) = (address.clone(), credentials.clone());
    let dial = service_fn(move |_: Uri| {
        let (address, credentials) = (address.clone(), credentials.clone());
        async move {
            let stream = tcp::connect(&address.to_string(), patience).await?;
            stream.set_nodelay(true)?;
            let stream = credentials.connect(stream, &address.host, GRPC).await?;
            // A client, too, must leave a peer whose certificate is revoked.
            Ok::<_, io::Error>(TokioIo::new(Accepted::new(stream, ())))
        }
    });
    endpoint.connect_timeout(patience).timeout(patience).connect_with_connector(dial).await
}

/// A connection that a server has accepted, and what calls that come by it carry in their extensions. It fails once its
/// peer's certificate is revoked.
#[derive(Debug)]
pub struct Accepted<I = ()> {
    stream: Stream,
    watch: Watch,
    info: I,
}

impl<I> Accepted<I> {
    /// This connection with that.
    pub fn new(stream: Stream, info: I) -> Accepted<I> {
        Accepted { watch: Watch::new(&stream), stream, info }
    }

    /// Performs a read or write, unless the peer's certificate is revoked.
    #[inline]
    fn poll<T>(
        &mut self,
        context: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut Stream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        self.watch.check()?;
        let result = operation(Pin::new(&mut self.stream), context);
        if result.is_pending() {
            self.watch.wake_on_revocation(context.waker());
            self.watch.check()?;
        }
        result
    }
}

impl<I: Clone + Send + Sync + 'static> Connected for Accepted<I> {
    type ConnectInfo = I;

    fn connect_info(&self) -> I {
        self.info.clone()
    }
}

impl<I: Unpin> AsyncRead for Accepted<I> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.get_mut().poll(context, |stream, context| stream.poll_read(context, buffer))
    }
}

impl<I: Unpin> AsyncWrite for Accepted<I> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().poll(context, |stream, context| stream.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().poll(context, |stream, context| stream.poll_write_vectored(context, pieces))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll(context, |stream, context| stream.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }
}
