//! Results count as held until their responses are written. The connection meanwhile counts as waiting for its client.

use std::{
    convert::Infallible,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
};

use http_body_util::BodyExt;
use prost::bytes::Bytes;
use tokio_stream::{Stream, wrappers::ReceiverStream};
use tonic::{
    Response, Status,
    body::Body,
    codegen::{BoxFuture, Service, http},
    server::NamedService,
};
use twofold_apinode_common::memory::{Connection, UnreadResponse};
use twofold_client_driver::{
    admission::Places,
    handle::{Handle, Held},
};

use twofold_proto::error::Error;

use super::status::error_status;

/// A response of a stream, and what is held for it.
pub(super) type Item<T> = (Result<T, Status>, Option<Held>);

/// Responses of a stream. What is held for one is given back when the next is asked for, which is when it is written but
/// for the connection's own buffers.
#[derive(Debug)]
pub struct Unwritten<T> {
    responses: ReceiverStream<Item<T>>,
    written: Option<Held>,
}

impl<T> Unwritten<T> {
    pub(super) fn new(responses: ReceiverStream<Item<T>>) -> Unwritten<T> {
        Unwritten { responses, written: None }
    }
}

impl<T> Stream for Unwritten<T> {
    type Item = Result<T, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.written = None;
        Pin::new(&mut self.responses).poll_next(context).map(|item| {
            let (response, held) = item?;
            self.written = held;
            Some(response)
        })
    }
}

/// What is held for a response that is no stream, on its way to [`until_written`].
#[derive(Clone, Debug)]
struct OnItsWay(Arc<Held>);

/// Bytes of a body, which the connection drops when they are written; the body itself is gone long before.
struct Owned {
    bytes: Bytes,
    _held: Option<Arc<Held>>,
    _unread: UnreadResponse,
}

impl AsRef<[u8]> for Owned {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// This response, for which something is held until it is written.
pub(super) fn response<T>(message: T, held: Option<Held>) -> Response<T> {
    let mut response = Response::new(message);
    if let Some(held) = held {
        response.extensions_mut().insert(OnItsWay(Arc::new(held)));
    }
    response
}

/// Ties what is held for a response, and its connection's wait, to the bytes of its body.
pub(super) fn until_written(
    mut response: http::Response<Body>,
    connection: Arc<Connection>,
) -> http::Response<Body> {
    let held = response.extensions_mut().remove::<OnItsWay>().map(|held| held.0);
    let own = move |bytes| {
        Bytes::from_owner(Owned { bytes, _held: held.clone(), _unread: connection.unread_response() })
    };
    response.map(|body| Body::new(body.map_frame(move |frame| frame.map_data(&own))))
}

/// Operations that count of one call that waits: by itself none keeps the others out.
const WAITING_MAX: usize = 1024;

/// The calls of a thread.
#[derive(Clone, Debug, Default)]
pub(super) struct Calls {
    /// Those that are not answered.
    open: Counter,
    /// Operations that wait to be admitted.
    waiting: Counter,
}

impl Calls {
    /// Operations that wait to be admitted.
    pub fn waiting(&self) -> usize {
        self.waiting.0.load(Ordering::Relaxed)
    }

    /// Counts a call until the result is dropped.
    ///
    /// # Errors
    /// `TF-3003`: too many others wait.
    pub fn open(&self, handle: &Handle) -> Result<Counts, Error> {
        let call = self.open.add(1);
        handle.check_calls(call.before, self.waiting()).map(|()| call)
    }

    /// Waits until so many operations of a call are admitted.
    ///
    /// # Errors
    /// `TF-3003`: too many wait already, or that takes too long.
    pub async fn admit(&self, operations: usize, handle: &Handle) -> Result<Places, Error> {
        let waiting = self.waiting.add(operations.min(WAITING_MAX));
        handle.check_calls(0, waiting.before)?;
        handle.admit(operations).await
    }
}

#[derive(Clone, Debug, Default)]
struct Counter(Arc<AtomicUsize>);

/// Something counts until this is dropped.
pub(super) struct Counts {
    counter: Counter,
    count: usize,
    /// What counted before.
    before: usize,
}

impl Counter {
    fn add(&self, count: usize) -> Counts {
        Counts { before: self.0.fetch_add(count, Ordering::Relaxed), count, counter: self.clone() }
    }
}

impl Drop for Counts {
    fn drop(&mut self) {
        self.counter.0.fetch_sub(self.count, Ordering::Relaxed);
    }
}

/// A service that refuses calls, unread, while too many others wait.
#[derive(Clone, Debug)]
pub(super) struct Counted<S> {
    pub service: S,
    pub handle: Handle,
    pub calls: Calls,
}

impl<S: NamedService> NamedService for Counted<S> {
    const NAME: &'static str = S::NAME;
}

impl<S, B> Service<http::Request<B>> for Counted<S>
where
    S: Service<http::Request<B>, Response = http::Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let open_call = match self.calls.open(&self.handle) {
            Ok(call) => call,
            Err(error) => return Box::pin(async { Ok(error_status(error).into_http()) }),
        };
        let response = self.service.call(request);
        Box::pin(async {
            let _open_call = open_call;
            response.await
        })
    }
}
