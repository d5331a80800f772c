//! The two halves of a call's HTTP/2 stream.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll},
};

use hyper::body::{Body as HttpBody, Frame};
use prost::bytes::{Buf, Bytes};
use tonic::{
    Status,
    body::Body,
    codegen::http::{HeaderMap, Response},
};

use super::{
    http2::{Connection, Reason, put_field},
    intake::small_message,
};
use crate::auth::lock;

/// The header blocks of a successful call: `:status: 200` and `content-type: application/grpc`, and then `grpc-status: 0`.
const OK_HEADERS: &[u8] = b"\x88\x0f\x10\x10application/grpc";
const OK_TRAILERS: &[u8] = b"\0\x0bgrpc-status\x010";

/// The halves of a new stream. All of them stay on the connection's thread, but tonic requires `Send`.
pub(super) fn open_call(connection: &Arc<Mutex<Connection>>, id: u32) -> (RequestBody, Responder) {
    let body = RequestBody { connection: connection.clone(), id, unread: Bytes::new() };
    (body, Responder { connection: connection.clone(), id })
}

/// The body of a request.
pub(super) struct RequestBody {
    connection: Arc<Mutex<Connection>>,
    id: u32,
    /// What [`RequestBody::only_message`] has read and not used.
    unread: Bytes,
}

impl RequestBody {
    /// The message of a body that has a small one, which has arrived at once, and nothing else. Any other body can still be read from
    /// its start.
    pub async fn only_message(&mut self) -> Option<Bytes> {
        while let Some(data) = poll_fn(|context| lock(&self.connection).poll_data(self.id, context)).await {
            // The stream reports its error again.
            match data.ok()? {
                data if self.unread.is_empty() => self.unread = data,
                data => self.unread = [&self.unread[..], &data].concat().into(),
            }
            small_message(&self.unread)?;
        }
        let start = small_message(&self.unread)?.start;
        let mut message = std::mem::take(&mut self.unread);
        message.advance(start);
        Some(message)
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
        lock(&body.connection).poll_data(body.id, context).map_ok(Frame::data).map_err(
            |reason| match reason {
                Reason::CANCEL => Status::cancelled("the client has cancelled the call"),
                _ => Status::internal("the call or its connection has ended before the request"),
            },
        )
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        lock(&self.connection).give_up_request(self.id);
    }
}

/// Sends the response of a call. Dropping it earlier cancels the call.
pub(super) struct Responder {
    connection: Arc<Mutex<Connection>>,
    id: u32,
}

impl Responder {
    /// Completes once the client has cancelled the call, or is gone.
    pub fn poll_reset(&self, context: &Context<'_>) -> Poll<()> {
        lock(&self.connection).poll_reset(self.id, context)
    }

    pub fn reset(self, reason: Reason) {
        lock(&self.connection).send_reset(self.id, reason);
    }

    /// Answers with one message and the status OK.
    pub async fn send_message(self, message: Bytes) {
        lock(&self.connection).send_headers(self.id, OK_HEADERS, false);
        self.send_data(message).await;
        lock(&self.connection).send_headers(self.id, OK_TRAILERS, true);
    }

    /// Sends a response as fast as its client reads it.
    pub async fn send_response(self, response: Response<Body>) {
        let ((head, mut body), mut block) = (response.into_parts(), Vec::with_capacity(128));
        put_field(b":status", head.status.as_str().as_bytes(), &mut block);
        self.send_fields(block, &head.headers, body.is_end_stream());
        if body.is_end_stream() {
            return;
        }
        loop {
            let next = poll_fn(|context| match self.poll_reset(context) {
                Poll::Ready(()) => Poll::Ready(None),
                Poll::Pending => Pin::new(&mut body).poll_frame(context),
            });
            match next.await.map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => self.send_data(data).await,
                Some(Ok(Err(frame))) => {
                    return self.send_fields(Vec::new(), &frame.into_trailers().unwrap_or_default(), true);
                }
                Some(Err(_)) => return self.reset(Reason::INTERNAL_ERROR),
                None => return lock(&self.connection).send_end(self.id),
            }
        }
    }

    fn send_fields(&self, mut block: Vec<u8>, fields: &HeaderMap, ends_stream: bool) {
        fields.iter().for_each(|(name, value)| put_field(name.as_ref(), value.as_bytes(), &mut block));
        lock(&self.connection).send_headers(self.id, &block, ends_stream);
    }

    async fn send_data(&self, data: Bytes) {
        lock(&self.connection).send_data(self.id, data);
        poll_fn(|context| lock(&self.connection).poll_sent(self.id, context)).await;
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        lock(&self.connection).give_up_response(self.id);
    }
}
