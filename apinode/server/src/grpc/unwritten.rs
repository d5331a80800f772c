//! Results count as held until their responses are written. The connection meanwhile counts as waiting for its client.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use http_body_util::BodyExt;
use prost::bytes::Bytes;
use tonic::{
    Response,
    body::Body,
    codegen::{BoxFuture, Service, http},
    server::NamedService,
};
use twofold_apinode_common::memory::{Connection, UnreadResponse};
use twofold_client_driver::handle::{Handle, Held};

use crate::service::{calls::Calls, status::error_status};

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
