//! A connection to one of a source cluster's API nodes.

use std::{io, iter::successors, sync::Arc, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use hyper_util::rt::TokioIo;
use prost::bytes::Bytes;
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{task::JoinSet, time::timeout};
use tokio_rustls::TlsConnector;
use tonic::{
    Code, Request, Status, Streaming,
    metadata::AsciiMetadataValue,
    transport::{Channel, Endpoint, Uri},
};
use tower::service_fn;
use twofold_proto::{
    config::Address,
    error::{Error, ErrorCode},
};
use twofold_runtime::{
    tcp,
    tls::{self, Stream},
};

use super::{
    SourceSettings,
    v1::{FollowRequest, FollowResponse, ProbeResponse, replication_client::ReplicationClient},
};
use crate::v1::{SqlRequest, twofold_client::TwofoldClient};

/// The time limit for the TCP and TLS handshakes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The time limit for a call's first response.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// A silent connection is pinged after the interval, and closed after the timeout.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(4);
/// The bytes that the source can send ahead. This bounds the throughput per round trip.
const WINDOW: u32 = 8 << 20;
/// Exceeds a batch that ends with the largest event.
const MESSAGE_MAX: usize = 32 << 20;

/// An API node of the source that has accepted a link.
#[derive(Debug)]
pub struct Connection {
    /// Its address.
    pub address: Address,
    /// Its description of the source.
    pub source: ProbeResponse,
    channel: Channel,
    authorization: Option<AsciiMetadataValue>,
}

impl Connection {
    /// Connects to the API node that first accepts `request`.
    ///
    /// # Errors
    /// The source's refusal, or `NotServing` with the reason for each address.
    pub async fn open(settings: &SourceSettings, request: &FollowRequest) -> Result<Connection, Error> {
        let (tls, mut attempts, mut failures) = (settings.tls_config()?, JoinSet::new(), Vec::new());
        for address in settings.checked_addresses()? {
            attempts.spawn(Connection::probe(address, tls.clone(), authorization(settings), request.clone()));
        }
        while let Some(attempt) = attempts.join_next().await {
            match attempt.map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))? {
                Ok(connection) => return Ok(connection),
                Err(error) => failures.push(error),
            }
        }
        // A stable order lets callers recognize a repeated failure.
        failures.sort_by(|a, b| a.text.cmp(&b.text));
        if let Some(refusal) = failures.iter().find(|error| error.code != ErrorCode::NotServing) {
            return Err(refusal.clone());
        }
        let reasons: Vec<String> = failures.into_iter().map(|error| error.text).collect();
        Err(Error::new(ErrorCode::NotServing, reasons.join("; ")))
    }

    async fn probe(
        address: Address,
        tls: Option<Arc<ClientConfig>>,
        authorization: Option<AsciiMetadataValue>,
        request: FollowRequest,
    ) -> Result<Connection, Error> {
        let channel = connect(address.clone(), tls).await.map_err(|error| unreachable(&address, &error))?;
        let mut connection = Connection { address, source: ProbeResponse::default(), channel, authorization };
        let request = connection.authorized(request);
        let response = connection.client().probe(request).await;
        connection.source = response.map_err(|status| failure(&connection.address, &status))?.into_inner();
        Ok(connection)
    }

    fn client(&self) -> ReplicationClient<Channel> {
        ReplicationClient::new(self.channel.clone()).max_decoding_message_size(MESSAGE_MAX)
    }

    fn authorized<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(authorization) = &self.authorization {
            request.metadata_mut().insert("authorization", authorization.clone());
        }
        request
    }

    /// Runs SQL at the source as the link's user, and returns the number of rows in its results.
    ///
    /// # Errors
    /// As [`Connection::open`], and those of the statements.
    pub async fn execute(&self, sql: &str) -> Result<usize, Error> {
        let request = self.authorized(SqlRequest { sql: sql.into(), ..SqlRequest::default() });
        let count = async {
            let (mut responses, mut rows) =
                (TwofoldClient::new(self.channel.clone()).query(request).await?.into_inner(), 0);
            while let Some(response) = responses.message().await? {
                rows += response.rows.len();
            }
            Ok(rows)
        };
        let count = timeout(CALL_TIMEOUT, count)
            .await
            .unwrap_or_else(|_| Err(Status::deadline_exceeded("timed out")));
        count.map_err(|status| failure(&self.address, &status))
    }

    /// Starts the stream.
    ///
    /// # Errors
    /// As [`Connection::open`].
    pub async fn follow(self, request: FollowRequest) -> Result<Events, Error> {
        let request = self.authorized(request);
        let response =
            self.client().follow(request).await.map_err(|status| failure(&self.address, &status))?;
        Ok(Events { messages: response.into_inner(), connection: self })
    }
}

/// A source's stream.
#[derive(Debug)]
pub struct Events {
    connection: Connection,
    messages: Streaming<FollowResponse>,
}

impl Events {
    /// Waits for one or more encoded events.
    ///
    /// # Errors
    /// The reason why the stream ended.
    pub async fn next(&mut self) -> Result<Bytes, Error> {
        let message = self.messages.message().await;
        let message =
            message.and_then(|message| message.ok_or_else(|| Status::unavailable("the stream ended")));
        message.map(|message| message.events).map_err(|status| failure(&self.connection.address, &status))
    }
}

fn authorization(settings: &SourceSettings) -> Option<AsciiMetadataValue> {
    let SourceSettings { user, password, .. } = settings;
    let text = format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")));
    let mut value = AsciiMetadataValue::try_from(text).ok().filter(|_| !user.is_empty())?;
    value.set_sensitive(true);
    Some(value)
}

async fn connect(
    address: Address,
    tls: Option<Arc<ClientConfig>>,
) -> Result<Channel, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .timeout(CALL_TIMEOUT)
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(2 * WINDOW)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true);
    endpoint.connect_with_connector(service_fn(move |_: Uri| dial(address.clone(), tls.clone()))).await
}

async fn dial(address: Address, tls: Option<Arc<ClientConfig>>) -> io::Result<TokioIo<Stream>> {
    let stream = tcp::connect(&address.to_string(), CONNECT_TIMEOUT).await?;
    stream.set_nodelay(true)?;
    let Some(config) = tls else { return Ok(TokioIo::new(Stream::Plain(stream))) };
    let name = ServerName::try_from(address.host).map_err(io::Error::other)?;
    let handshake = timeout(CONNECT_TIMEOUT, TlsConnector::from(config).connect(name, stream)).await?;
    let stream = handshake
        .map_err(|error| io::Error::other(format!("TLS handshake failed: {}", tls::said(&error))))?;
    Ok(TokioIo::new(Stream::Tls(Box::new(stream.into()))))
}

/// Reports the innermost cause, because the outer ones say only "transport error".
fn unreachable(address: &Address, error: &(dyn std::error::Error + 'static)) -> Error {
    let cause = successors(Some(error), |error| error.source()).last().unwrap_or(error);
    let reason = match cause.downcast_ref::<Status>() {
        Some(status) if status.code() == Code::Unimplemented => {
            "it is not an API node that supports replication".into()
        }
        Some(status) => status.message().into(),
        None => cause.downcast_ref().map_or_else(|| cause.to_string(), tls::said),
    };
    Error::new(ErrorCode::NotServing, format!("cannot reach the source at {address}: {reason}"))
}

/// Recovers the source's error from a status.
fn failure(address: &Address, status: &Status) -> Error {
    let named = status.metadata().get("twofold-code");
    let Some(&code) = named.and_then(|name| ErrorCode::ALL.iter().find(|code| *name == code.to_string()))
    else {
        return unreachable(address, status);
    };
    let text = status.message().trim_start_matches(&format!("{code}: "));
    let text = text.trim_end_matches(&format!("; {}", code.advice()));
    Error::new(code, format!("the source at {address} reports: {text}"))
}
