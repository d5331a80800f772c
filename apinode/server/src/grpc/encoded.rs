//! Routes the methods with row operations past the generated server, so that their handlers read and write encoded messages.

use std::{
    convert::Infallible,
    marker::PhantomData,
    sync::Arc,
    task::{Context, Poll},
};

use prost::{
    Message,
    bytes::{Buf, BufMut, Bytes},
};
use tonic::{
    Request, Status,
    body::Body,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::{BoxFuture, Service, http},
    server::{Grpc, NamedService},
};
use tower::service_fn;
use twofold_grpc::{codec::REQUEST_BYTES_MAX, v1::twofold_server::TwofoldServer};

use super::{
    Twofold,
    compression::with_compression,
    intake::{Metered, Received},
};

const EXECUTE: &str = "/twofold.v1.Twofold/Execute";

/// A request or response in protobuf's encoding.
#[derive(Debug)]
pub(super) struct Encoded(pub Bytes);

impl Encoded {
    /// A message with these fields, and with others that are already encoded.
    pub fn new(message: &impl Message, mut others: Vec<u8>) -> Encoded {
        message.encode(&mut others).expect("a vector grows as needed");
        Encoded(others.into())
    }
}

impl Received for Encoded {
    fn decode(encoded: Bytes) -> Result<Encoded, Status> {
        Ok(Encoded(encoded))
    }
}

/// The codec of a method that receives a `T` and sends an [`Encoded`].
struct Verbatim<T>(PhantomData<T>);

impl<T: Received + Send + 'static> Codec for Verbatim<T> {
    type Encode = Encoded;
    type Decode = T;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Verbatim(PhantomData)
    }

    fn decoder(&mut self) -> Self {
        Verbatim(PhantomData)
    }
}

impl<T> Encoder for Verbatim<T> {
    type Item = Encoded;
    type Error = Status;

    fn encode(&mut self, Encoded(message): Encoded, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl<T: Received> Decoder for Verbatim<T> {
    type Item = T;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<T>, Status> {
        T::decode(buffer.copy_to_bytes(buffer.remaining())).map(Some)
    }
}

fn method<T: Received + Send + 'static>() -> Grpc<Verbatim<T>> {
    with_compression!(Grpc::new(Verbatim(PhantomData)))
        .apply_max_message_size_config(Some(REQUEST_BYTES_MAX), Some(usize::MAX))
}

/// The service `twofold.v1.Twofold`.
#[derive(Clone, Debug)]
pub(super) struct Router {
    service: Arc<Twofold>,
    generated: TwofoldServer<Twofold>,
}

impl Router {
    pub fn new(service: Twofold) -> Router {
        let service = Arc::new(service);
        let generated = with_compression!(TwofoldServer::from_arc(service.clone()))
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .max_encoding_message_size(usize::MAX);
        Router { service, generated }
    }
}

impl NamedService for Router {
    const NAME: &'static str = TwofoldServer::<Twofold>::NAME;
}

impl Service<http::Request<Metered>> for Router {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Metered>) -> Self::Future {
        let service = self.service.clone();
        match request.uri().path() {
            EXECUTE => Box::pin(async move {
                let handler = service_fn(move |request: Request<Encoded>| {
                    let service = service.clone();
                    Box::pin(async move { service.execute_encoded(request).await })
                });
                Ok(method().unary(handler, request).await)
            }),
            "/twofold.v1.Twofold/Session" => Box::pin(async move {
                let handler =
                    service_fn(move |request| std::future::ready(Ok(service.open_session(request))));
                Ok(method().streaming(handler, request).await)
            }),
            "/twofold.v1.Twofold/Snapshot" => Box::pin(async move {
                let handler =
                    service_fn(move |request| std::future::ready(Ok(service.open_snapshot(request))));
                Ok(method().streaming(handler, request).await)
            }),
            _ => self.generated.call(request),
        }
    }
}

/// The reply of the generated server's methods that [`Router`] never calls.
pub(super) fn not_routed<T>() -> Result<T, Status> {
    Err(Status::internal("this method is not served by the generated server"))
}
