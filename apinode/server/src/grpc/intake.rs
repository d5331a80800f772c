//! Charges large request messages to the node's budget before they are read.
//!
//! [`Metered`] follows the framing of a call's body, and holds a large message back until its declared length is reserved. A unary call
//! keeps the reservation until it ends. In a stream, each message has its own.

use std::{
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
};

use futures_util::future::BoxFuture;
use hyper::body::{Body as HttpBody, Frame};
use prost::{Name, bytes::Bytes};
use tokio_stream::Stream;
use tonic::{Code, Request, Status, Streaming, body::Body, codegen::http};
use twofold_apinode_common::{
    auth::access::Principal,
    lock,
    memory::{self, Account, AwaitedRequest, Purpose, Refusal, Reservation, SMALL_REQUEST},
};
use twofold_grpc::codec::{self, REQUEST_BYTES_MAX};
use twofold_proto::error::{Error, ErrorCode};

use super::compression::{Encoding, decompressed};
use crate::service::status::error_status;

/// The prefix of a message: a compression flag, and its length.
pub(super) const HEADER: usize = 5;
const EMPTY_MESSAGE: [u8; HEADER] = [0; HEADER];
/// The messages of a connection that may wait for memory. Each keeps a stream's window of the connection's window, and the messages
/// that have their memory need the rest.
pub(super) const QUEUED_MAX: usize = 96;

/// The large message of a call, which its body shares with its handler.
#[derive(Clone, Debug, Default)]
pub(super) struct Intake(Arc<Mutex<Slot>>);

#[derive(Debug, Default)]
struct Slot {
    /// Whether the handler reads [`Messages`].
    is_stream: bool,
    /// The encoding of the stream's next message.
    diverted: Option<Vec<u8>>,
    memory: Option<Reservation>,
    /// The charge for the compressed form of the next message.
    compressed: Option<Reservation>,
}

impl Intake {
    /// Makes this a part of the next message's charge. A separate one could keep that message from ever fitting the budget.
    pub fn add_to_next(&self, compressed: Option<Reservation>) {
        lock(&self.0).compressed = compressed;
    }
}

/// Prepares the request of an authenticated call. A unary request stays charged until the last clone of its [`Intake`] is dropped.
pub(super) fn meter(
    mut request: http::Request<Body>,
    user: Arc<Principal>,
) -> (http::Request<Metered>, Intake) {
    let (intake, account) = (Intake::default(), user.share.account().clone());
    request.extensions_mut().insert(user);
    request.extensions_mut().insert(intake.clone());
    let encoding = Encoding::take(request.headers_mut());
    (request.map(|body| Metered::of(body, encoding, account, intake.clone())), intake)
}

/// The body of a request.
pub(super) struct Metered {
    body: Body,
    account: Arc<Account>,
    intake: Intake,
    /// Received, and not yet passed on.
    unread: Bytes,
    state: State,
    awaited: Option<AwaitedRequest<Arc<memory::Connection>>>,
}

enum State {
    /// This many bytes of a header have arrived, and are held back.
    Header([u8; HEADER], usize),
    Queued([u8; HEADER], BoxFuture<'static, Result<Reservation, Refusal>>),
    /// The rest of a message is passed on.
    Passing {
        left: usize,
        is_large: bool,
    },
    /// The rest of a stream's large message is collected here. Tonic would keep a buffer of that size until the stream ends.
    Diverting {
        left: usize,
        message: Vec<u8>,
    },
}

const BETWEEN_MESSAGES: State = State::Header([0; HEADER], 0);

pub(super) fn length([_, length @ ..]: [u8; HEADER]) -> usize {
    u32::from_be_bytes(length) as usize
}

/// The header of an uncompressed message of at most [`REQUEST_BYTES_MAX`].
pub(super) fn header(length: usize) -> [u8; HEADER] {
    let [a, b, c, d] = (length as u32).to_be_bytes();
    [0, a, b, c, d]
}

/// Whether a message is charged. An oversized one is refused at its header.
fn is_large(header: [u8; HEADER]) -> bool {
    (SMALL_REQUEST + 1..=REQUEST_BYTES_MAX).contains(&length(header))
}

pub(super) fn truncated() -> Status {
    Status::internal("the request ends in the middle of a message")
}

/// A place among the messages of a connection that wait for memory.
struct Place(Arc<memory::Connection>);

impl Drop for Place {
    fn drop(&mut self) {
        self.0.queued_messages.release(1);
    }
}

async fn reserve(
    account: Arc<Account>,
    more: usize,
    compressed: Option<Reservation>,
) -> Result<Reservation, Refusal> {
    let mut memory = compressed.unwrap_or_else(|| Reservation::new(&account, Purpose::GrpcRequests));
    let bytes = memory.bytes() + more;
    if more > memory::largest_request() {
        return Err(Refusal::TooLarge(memory::largest_request()));
    }
    if let Err(refusal) = memory.resize_request(bytes) {
        if !account.connection.queued_messages.take(1) {
            return Err(refusal);
        }
        let _place = Place(account.connection.clone());
        memory::reserve_request(&mut memory, bytes).await?;
    }
    Ok(memory)
}

impl Metered {
    fn new(body: Body, account: Arc<Account>, intake: Intake) -> Metered {
        Metered { body, account, intake, unread: Bytes::new(), state: BETWEEN_MESSAGES, awaited: None }
    }

    fn of(mut body: Body, encoding: Option<Encoding>, account: Arc<Account>, intake: Intake) -> Metered {
        if let Some(encoding) = encoding {
            body = decompressed(
                Metered::new(body, account.clone(), Intake::default()),
                encoding,
                intake.clone(),
            );
        }
        Metered::new(body, account, intake)
    }

    /// Ends the charge for the last message, which allows for another large one.
    pub fn take_charge(&self) -> Option<Reservation> {
        lock(&self.intake.0).memory.take()
    }

    /// Consumes some of `unread`, which is not empty. Returns the bytes to pass on, if any.
    fn advance(&mut self) -> Result<Option<Bytes>, Status> {
        match &mut self.state {
            State::Header(header, filled) => {
                // The usual case: the beginning of a frame is a small message, which needs no copy.
                if let Some(&whole) =
                    self.unread.first_chunk().filter(|whole| *filled == 0 && !is_large(**whole))
                {
                    self.state =
                        State::Passing { left: HEADER.saturating_add(length(whole)), is_large: false };
                    return Ok(None);
                }
                let part = self.unread.split_to(self.unread.len().min(HEADER - *filled));
                header[*filled..][..part.len()].copy_from_slice(&part);
                *filled += part.len();
                let header = *header;
                if *filled < HEADER {
                    return Ok(None);
                }
                if !is_large(header) {
                    return Ok(Some(self.pass(header)));
                }
                let mut slot = lock(&self.intake.0);
                if slot.memory.is_some() {
                    let text = "this method takes one request message, but the call has several";
                    return Err(error_status(Error::new(ErrorCode::Malformed, text)));
                }
                self.state = State::Queued(
                    header,
                    Box::pin(reserve(self.account.clone(), length(header), slot.compressed.take())),
                );
                Ok(None)
            }
            State::Queued(..) => Ok(None),
            State::Passing { left, .. } => {
                let part = self.unread.split_to(self.unread.len().min(*left));
                *left -= part.len();
                if *left == 0 {
                    self.state = BETWEEN_MESSAGES;
                }
                Ok(Some(part))
            }
            State::Diverting { left, message } => {
                let part = self.unread.split_to(self.unread.len().min(*left));
                *left -= part.len();
                message.extend_from_slice(&part);
                if *left > 0 {
                    return Ok(None);
                }
                // Tonic decodes all that it has before it asks for more, so this placeholder is the next message that it returns.
                lock(&self.intake.0).diverted = Some(std::mem::take(message));
                self.state = BETWEEN_MESSAGES;
                Ok(Some(Bytes::from_static(&EMPTY_MESSAGE)))
            }
        }
    }

    /// Begins to pass on a message whose header was held back.
    fn pass(&mut self, header: [u8; HEADER]) -> Bytes {
        self.state = match length(header) {
            0 => BETWEEN_MESSAGES,
            left => State::Passing { left, is_large: is_large(header) },
        };
        Bytes::copy_from_slice(&header)
    }

    /// Begins to read a large message. Returns the bytes to pass on, if any.
    fn admit(&mut self, header: [u8; HEADER], memory: Reservation) -> Option<Bytes> {
        let mut slot = lock(&self.intake.0);
        slot.memory = Some(memory);
        // Tonic refuses a flag that is left.
        if slot.is_stream && header[0] == 0 {
            let left = length(header);
            self.state = State::Diverting { left, message: Vec::with_capacity(left) };
            return None;
        }
        drop(slot);
        Some(self.pass(header))
    }
}

impl HttpBody for Metered {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        loop {
            let passed = if let State::Queued(header, reservation) = &mut this.state {
                let (header, reserved) = (*header, ready!(reservation.as_mut().poll(context)));
                this.state = BETWEEN_MESSAGES;
                this.admit(header, reserved.map_err(|refusal| error_status(refusal.into()))?)
            } else if !this.unread.is_empty() {
                this.advance()?
            } else {
                let is_charged =
                    matches!(this.state, State::Passing { is_large: true, .. } | State::Diverting { .. });
                let connection = &this.account.connection;
                let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(context) else {
                    if is_charged {
                        this.awaited.get_or_insert_with(|| AwaitedRequest::new(connection.clone()));
                    }
                    return Poll::Pending;
                };
                this.awaited = None;
                match frame.transpose()?.map(Frame::into_data) {
                    Some(Ok(data)) => this.unread = data,
                    _ if matches!(this.state, State::Header(_, 1..) | State::Diverting { .. }) => {
                        return Poll::Ready(Some(Err(truncated())));
                    }
                    trailers => return Poll::Ready(trailers.and_then(Result::err).map(Ok)),
                }
                if is_charged {
                    connection.received(this.unread.len());
                }
                None
            };
            if let Some(bytes) = passed {
                return Poll::Ready(Some(Ok(Frame::data(bytes))));
            }
        }
    }
}

/// A request message.
pub(super) trait Received: Sized {
    fn decode(encoded: Bytes) -> Result<Self, Status>;
}

impl<T: Name + Default> Received for T {
    fn decode(encoded: Bytes) -> Result<T, Status> {
        codec::decode(encoded)
    }
}

/// The requests of a stream. A large one stays charged until the next is asked for.
pub(super) struct Messages<T> {
    messages: Streaming<T>,
    intake: Intake,
    current: Option<Reservation>,
}

impl<T> Messages<T> {
    pub fn new(request: Request<Streaming<T>>) -> Messages<T> {
        let intake = request.extensions().get::<Intake>().cloned().unwrap_or_default();
        lock(&intake.0).is_stream = true;
        Messages { messages: request.into_inner(), intake, current: None }
    }
}

/// Whether an error of [`Messages`] is a lack of memory. After any other, the call is cancelled or broken.
pub(super) fn is_refusal(status: &Status) -> bool {
    status.code() == Code::ResourceExhausted
}

impl<T: Received> Stream for Messages<T> {
    type Item = Result<T, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        this.current = None;
        let next = ready!(Pin::new(&mut this.messages).poll_next(context));
        let mut slot = lock(&this.intake.0);
        this.current = slot.memory.take();
        let Some(encoded) = slot.diverted.take() else { return Poll::Ready(next) };
        Poll::Ready(Some(T::decode(encoded.into())))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use flate2::{Compression, bufread::GzEncoder};
    use http_body_util::StreamBody;
    use prost::Message;
    use tokio_stream::StreamExt;
    use tonic::codec::Codec;
    use twofold_grpc::v1::SqlRequest;

    use super::*;

    const SIZES: [usize; 7] =
        [0, 10, SMALL_REQUEST + 1, 2 * SMALL_REQUEST, 0, SMALL_REQUEST / 2, SMALL_REQUEST + 2];

    fn encode(sizes: &[usize]) -> Vec<u8> {
        let framed = |size: &usize| {
            let message = SqlRequest { sql: "x".repeat(*size), ..SqlRequest::default() }.encode_to_vec();
            [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat()
        };
        sizes.iter().flat_map(framed).collect()
    }

    /// The request that tonic makes of a body that arrives in frames of this size.
    fn request(bytes: &[u8], frame: usize) -> (Request<Streaming<SqlRequest>>, Arc<Account>) {
        encoded_request(bytes, frame, None)
    }

    fn encoded_request(
        bytes: &[u8],
        frame: usize,
        encoding: Option<Encoding>,
    ) -> (Request<Streaming<SqlRequest>>, Arc<Account>) {
        let frames =
            bytes.chunks(frame).map(|part| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(part))));
        let body = Body::new(StreamBody::new(tokio_stream::iter(frames.collect::<Vec<_>>())));
        let account = memory::connect("gRPC", None, ([127, 0, 0, 1], 1).into(), None).account(None);
        let (intake, decoder) =
            (Intake::default(), codec::Checked::<SqlRequest, SqlRequest>::default().decoder());
        let body = Metered::of(body, encoding, account.clone(), intake.clone());
        let mut request = Request::new(Streaming::new_request(decoder, body, None, None));
        request.extensions_mut().insert(intake);
        (request, account)
    }

    #[tokio::test]
    async fn a_stream_is_charged_for_its_current_large_message_however_it_is_framed() {
        for frame in [1, 3, 5, 7, 16 << 10, usize::MAX] {
            let (request, account) = request(&encode(&SIZES), frame);
            let mut messages = Messages::new(request);
            for size in SIZES {
                let message = messages.next().await.unwrap().unwrap();
                let charged = if size > SMALL_REQUEST { message.encoded_len() } else { 0 };
                assert_eq!(
                    (message.sql.len(), account.bytes(Purpose::GrpcRequests)),
                    (size, charged),
                    "{frame}"
                );
            }
            assert!(messages.next().await.is_none());
            assert_eq!(account.bytes(Purpose::GrpcRequests), 0);
        }
    }

    fn compress(framed: &[u8], level: u32) -> Vec<u8> {
        let mut message = Vec::new();
        GzEncoder::new(&framed[HEADER..], Compression::new(level)).read_to_end(&mut message).unwrap();
        [&[1], &header(message.len())[1..], &message].concat()
    }

    #[tokio::test]
    async fn a_compressed_message_is_charged_for_both_its_forms() {
        for (level, frame) in [(0, 1000), (6, 1), (6, usize::MAX)] {
            let compressed = SIZES.map(|size| compress(&encode(&[size]), level));
            let (request, account) = encoded_request(&compressed.concat(), frame, Some(Encoding::Gzip));
            let mut messages = Messages::new(request);
            for (size, compressed) in SIZES.into_iter().zip(compressed) {
                let message = messages.next().await.unwrap().unwrap();
                let forms = [message.encoded_len(), compressed.len() - HEADER];
                let charged = forms.into_iter().filter(|bytes| *bytes > SMALL_REQUEST).sum();
                assert_eq!((message.sql.len(), account.bytes(Purpose::GrpcRequests)), (size, charged));
            }
            assert!(messages.next().await.is_none());
        }
    }

    #[tokio::test]
    async fn a_message_that_decompresses_beyond_the_limit_is_refused() {
        let bytes = compress(&vec![0; HEADER + REQUEST_BYTES_MAX + 1], 1);
        let (request, _) = encoded_request(&bytes, 16 << 10, Some(Encoding::Gzip));
        assert_eq!(Messages::new(request).next().await.unwrap().unwrap_err().code(), Code::OutOfRange);
    }

    #[tokio::test]
    async fn a_truncated_message_is_an_error() {
        for length in [3, HEADER, 1000] {
            let (request, _) = request(&encode(&[2 * SMALL_REQUEST])[..length], 100);
            assert_eq!(Messages::new(request).next().await.unwrap().unwrap_err().code(), Code::Internal);
        }
    }

    #[tokio::test]
    async fn a_unary_call_is_charged_for_one_message_until_it_ends() {
        let (mut request, account) = request(&encode(&[2 * SMALL_REQUEST; 2]), 1000);
        let message = request.get_mut().message().await.unwrap().unwrap();
        assert_eq!(request.get_mut().message().await.unwrap_err().code(), Code::InvalidArgument);
        assert_eq!(account.bytes(Purpose::GrpcRequests), message.encoded_len());
        drop(request);
        assert_eq!(account.bytes(Purpose::GrpcRequests), 0);
    }
}
