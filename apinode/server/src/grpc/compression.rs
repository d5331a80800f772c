//! Compressed calls. Tonic would decompress a request without charging it to the node's budget, so that is done here.

use std::io::{self, Cursor, Read};

use flate2::bufread::{GzDecoder, ZlibDecoder};
use futures_util::stream::try_unfold;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use prost::bytes::Bytes;
use tokio::task::yield_now;
use tonic::{Status, body::Body, codegen::http::HeaderMap};
use twofold_apinode_common::memory::SMALL_REQUEST;
use twofold_grpc::codec::REQUEST_BYTES_MAX;

use super::intake::{HEADER, Intake, Metered, header, length};

const ENCODING: &str = "grpc-encoding";
const ACCEPT_ENCODING: &str = "grpc-accept-encoding";
/// The bytes that are decompressed at a time. Most messages have fewer, and are decompressed only once.
const CHUNK: usize = SMALL_REQUEST + 1;

/// Enables both encodings on a service of tonic.
macro_rules! with_compression {
    ($service:expr) => {{
        use tonic::codec::CompressionEncoding::{Deflate, Gzip};
        $service
            .accept_compressed(Gzip)
            .accept_compressed(Deflate)
            .send_compressed(Gzip)
            .send_compressed(Deflate)
    }};
}
pub(super) use with_compression;

/// Has a response compressed only if its request is. Many clients accept compression without wanting to pay for it.
pub(super) fn choose_for_response(headers: &mut HeaderMap) {
    if Encoding::of(headers).is_none() {
        headers.remove(ACCEPT_ENCODING);
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Encoding {
    Gzip,
    Deflate,
}

impl Encoding {
    fn of(headers: &HeaderMap) -> Option<Encoding> {
        match headers.get(ENCODING)?.as_bytes() {
            b"gzip" => Some(Encoding::Gzip),
            b"deflate" => Some(Encoding::Deflate),
            _ => None,
        }
    }

    /// Removes a request's encoding. An unknown one stays, for tonic to refuse.
    pub fn take(headers: &mut HeaderMap) -> Option<Encoding> {
        Encoding::of(headers).inspect(|_| _ = headers.remove(ENCODING))
    }

    /// Reads the content of a message that begins with its header.
    fn reader(self, message: &Bytes) -> Result<Box<dyn Read + Send>, Status> {
        let content = Cursor::new(message.slice(HEADER..));
        Ok(match (message[0], self) {
            (0, _) => Box::new(content),
            (1, Encoding::Gzip) => Box::new(GzDecoder::new(content)),
            (1, Encoding::Deflate) => Box::new(ZlibDecoder::new(content)),
            (flag, _) => {
                return Err(Status::internal(format!("a message has the invalid compression flag {flag}")));
            }
        })
    }
}

/// Turns the messages of a body into uncompressed ones. Each is decompressed as it is read, which is after it has been charged.
pub(super) fn decompressed(body: Metered, encoding: Encoding, intake: Intake) -> Body {
    let messages = Decompressor { body, encoding, intake, rest: None };
    Body::new(StreamBody::new(try_unfold(messages, |mut messages| async {
        Ok::<_, Status>(messages.next().await?.map(|bytes| (Frame::data(bytes), messages)))
    })))
}

struct Decompressor {
    body: Metered,
    encoding: Encoding,
    /// That of the uncompressed messages.
    intake: Intake,
    /// What is left of the current message.
    rest: Option<Box<dyn Read + Send>>,
}

fn read_chunk(reader: &mut (dyn Read + Send)) -> Result<Vec<u8>, Status> {
    let invalid = |error: io::Error| Status::internal(format!("cannot decompress the request: {error}"));
    let mut chunk = Vec::new();
    reader.take(CHUNK as u64).read_to_end(&mut chunk).map_err(invalid)?;
    Ok(chunk)
}

fn check_length(bytes: usize) -> Result<(), Status> {
    match bytes > REQUEST_BYTES_MAX {
        true => Err(Status::out_of_range(format!("the request exceeds {REQUEST_BYTES_MAX} bytes"))),
        false => Ok(()),
    }
}

impl Decompressor {
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        if let Some(mut rest) = self.rest.take() {
            yield_now().await;
            let chunk = read_chunk(&mut *rest)?;
            self.rest = Some(rest).filter(|_| chunk.len() == CHUNK);
            return Ok(Some(chunk.into()));
        }
        let Some(message) = self.receive().await? else { return Ok(None) };
        let mut reader = self.encoding.reader(&message)?;
        let first = read_chunk(&mut *reader)?;
        if first.len() < CHUNK {
            self.body.take_charge();
            return Ok(Some([&header(first.len())[..], &first].concat().into()));
        }
        // The header needs the length.
        let mut total = CHUNK;
        while let bytes @ 1.. = read_chunk(&mut *reader)?.len() {
            total += bytes;
            check_length(total)?;
            yield_now().await;
        }
        self.intake.add_to_next(self.body.take_charge());
        self.rest = Some(self.encoding.reader(&message)?);
        Ok(Some(Bytes::copy_from_slice(&header(total))))
    }

    /// The next message with its header. No frame of a [`Metered`] body has parts of two.
    async fn receive(&mut self) -> Result<Option<Bytes>, Status> {
        let mut message = Vec::new();
        while let Some(Ok(data)) = self.body.frame().await.transpose()?.map(Frame::into_data) {
            message.extend_from_slice(&data);
            let Some(&header) = message.first_chunk() else { continue };
            check_length(length(header))?;
            match HEADER + length(header) - message.len() {
                0 => return Ok(Some(message.into())),
                missing => message.reserve_exact(missing),
            }
        }
        if message.is_empty() { Ok(None) } else { Err(super::intake::truncated()) }
    }
}
