//! Calls `Execute` with encoded requests, and decodes only whether each operation succeeded.

use prost::{
    Message,
    bytes::{BufMut, Bytes},
};
use tonic::{
    Code, Request, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::http::uri::PathAndQuery,
    transport::Channel,
};
use twofold_grpc::v1 as pb;

use crate::{callers::Fallible, measure::Tally};

/// An `ExecuteResponse` without its rows.
#[derive(Message)]
pub struct Response {
    #[prost(message, repeated, tag = "1")]
    pub results: Vec<Outcome>,
}

#[derive(Message)]
pub struct Outcome {
    #[prost(message, optional, boxed, tag = "1")]
    pub error: Option<Box<pb::Error>>,
    #[prost(bool, tag = "2")]
    existed: bool,
}

struct Encoded;

impl Codec for Encoded {
    type Encode = Bytes;
    type Decode = Response;
    type Encoder = Encoded;
    type Decoder = Encoded;

    fn encoder(&mut self) -> Encoded {
        Encoded
    }

    fn decoder(&mut self) -> Encoded {
        Encoded
    }
}

impl Encoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, request: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&request);
        Ok(())
    }
}

impl Decoder for Encoded {
    type Item = Response;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Response>, Status> {
        Response::decode(buffer).map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}

pub struct Client(Grpc<Channel>);

impl Client {
    pub fn new(channel: Channel) -> Client {
        Client(Grpc::new(channel).max_decoding_message_size(usize::MAX))
    }

    pub async fn execute(&mut self, request: Bytes) -> Result<Response, Status> {
        self.0.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let path = PathAndQuery::from_static("/twofold.v1.Twofold/Execute");
        Ok(self.0.unary(Request::new(request), path, Encoded).await?.into_inner())
    }

    /// Returns the number of operations that found their row, and notes the others in `tally`. Repeats a transaction after a conflict.
    pub async fn count(&mut self, request: Bytes, tally: &mut Tally) -> Fallible<u64> {
        let response = loop {
            match self.execute(request.clone()).await {
                Err(status) if status.code() == Code::Aborted => {
                    *tally.retried.entry("aborted".into()).or_default() += 1
                }
                other => break other?,
            }
        };
        let mut done = 0;
        for outcome in response.results {
            match outcome.error {
                Some(error) => tally.fail(error.code),
                None if outcome.existed => done += 1,
                None => tally.fail("not found"),
            }
        }
        Ok(done)
    }
}
