//! Reads requests from HTTP/2 streams, and writes responses to them.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
};

use h2::{Reason, RecvStream, SendStream, server::SendResponse};
use hyper::body::{Body as HttpBody, Frame};
use prost::bytes::Bytes;
use tokio::time::Instant;
use tonic::{
    Status,
    body::Body,
    codegen::http::{HeaderMap, HeaderValue, Response, header::CONTENT_TYPE},
};

use super::intake::small_message;
use crate::auth::lock;

/// When a connection's client last sent a call or a part of one.
#[derive(Clone, Debug)]
pub(super) struct LastHeard(Arc<Mutex<Instant>>);

impl LastHeard {
    pub fn now() -> LastHeard {
        LastHeard(Arc::new(Mutex::new(Instant::now())))
    }

    pub fn renew(&self) {
        *lock(&self.0) = Instant::now();
    }

    pub fn time(&self) -> Instant {
        *lock(&self.0)
    }
}

/// The body of a request. Its trailers have no meaning in gRPC, and are dropped.
pub(super) struct RequestBody {
    stream: RecvStream,
    /// What [`RequestBody::only_message`] has read and not used.
    unread: Bytes,
    heard: LastHeard,
}

impl RequestBody {
    pub fn new(stream: RecvStream, heard: LastHeard) -> RequestBody {
        RequestBody { stream, unread: Bytes::new(), heard }
    }

    fn poll_data(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        let data = ready!(self.stream.poll_data(context));
        if let Some(Ok(data)) = data.as_ref().filter(|data| !matches!(data, Ok(data) if data.is_empty())) {
            self.stream.flow_control().release_capacity(data.len())?;
            self.heard.renew();
        }
        Poll::Ready(data)
    }

    /// The message of a body that has a small one in a single frame, and nothing else. Any other body can still be read from its start.
    pub async fn only_message(&mut self) -> Option<Bytes> {
        while let Some(data) = poll_fn(|context| self.poll_data(context)).await {
            // The stream reports its error again.
            match data.ok()? {
                data if data.is_empty() => continue,
                data if self.unread.is_empty() => self.unread = data,
                data => self.unread = [&self.unread[..], &data].concat().into(),
            }
            small_message(&self.unread)?;
        }
        Some(self.unread.slice(small_message(&self.unread)?))
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let body = self.get_mut();
        if !body.unread.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut body.unread)))));
        }
        body.poll_data(context).map_ok(Frame::data).map_err(Status::from)
    }
}

/// Answers a call with one message and the status OK.
pub(super) fn send_message(respond: &mut SendResponse<Bytes>, message: Bytes) -> Result<(), h2::Error> {
    let (mut head, mut trailers) = (Response::new(()), HeaderMap::new());
    head.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
    let mut stream = respond.send_response(head, false)?;
    stream.send_data(message, false)?;
    stream.send_trailers(trailers)
}

/// Sends a response as fast as its client reads it.
pub(super) async fn send_response(
    respond: &mut SendResponse<Bytes>,
    response: Response<Body>,
) -> Result<(), h2::Error> {
    let (head, mut body) = response.into_parts();
    let mut stream = respond.send_response(Response::from_parts(head, ()), body.is_end_stream())?;
    if body.is_end_stream() {
        return Ok(());
    }
    loop {
        let next = poll_fn(|context| match stream.poll_reset(context)? {
            Poll::Ready(reason) => Poll::Ready(Err(h2::Error::from(reason))),
            Poll::Pending => Pin::new(&mut body).poll_frame(context).map(Ok),
        });
        match next.await?.map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(data))) => send_data(&mut stream, data).await?,
            Some(Ok(Err(frame))) => return stream.send_trailers(frame.into_trailers().unwrap_or_default()),
            Some(Err(_)) => {
                stream.send_reset(Reason::INTERNAL_ERROR);
                return Ok(());
            }
            None => return stream.send_data(Bytes::new(), true),
        }
    }
}

/// Queues data once the stream has room for some of it. Reserving more would starve the connection's other streams.
async fn send_data(stream: &mut SendStream<Bytes>, data: Bytes) -> Result<(), h2::Error> {
    if data.is_empty() {
        return Ok(());
    }
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        poll_fn(|context| stream.poll_capacity(context)).await.ok_or(Reason::CANCEL)??;
    }
    stream.send_data(data, false)
}
