//! A small server of HTTP/1.1: the metrics of every process, and the pages of one that has some.

use std::{convert::Infallible, io, net::IpAddr, sync::Arc, time::Duration};

use http_body_util::{BodyExt, Full, combinators::UnsyncBoxBody};
use hyper::{
    HeaderMap, Request, Response, StatusCode,
    body::{Bytes, Incoming},
    header::{CONTENT_TYPE, HOST, HeaderValue},
    http::uri::Authority,
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time,
};

use crate::{Credentials, audit::Peer, listener::Others, revocation::Watch, tls::Stream};

/// Clients that are served at once; more wait.
const CLIENTS_MAX: usize = 64;
/// How long a client may stay connected. What is told without an end has to end before, and clients come again.
pub const CLIENT_TIME_MAX: Duration = Duration::from_secs(30);

/// This protocol by ALPN.
pub const HTTP: &[u8] = b"http/1.1";

/// The media type of plain text.
pub const TEXT: &str = "text/plain; charset=utf-8";
/// The media type of JSON.
pub const JSON: &str = "application/json";

/// What an answer says: all at once, or as it comes.
pub type Body = UnsyncBoxBody<Bytes, Infallible>;

/// Where clients come from.
#[derive(Debug)]
pub enum Clients {
    /// A port of their own, where they have to see and show these.
    Port(TcpListener, Credentials),
    /// A port of links: those that speak another protocol.
    Others(Others),
}

impl From<(TcpListener, Credentials)> for Clients {
    fn from((port, credentials): (TcpListener, Credentials)) -> Clients {
        Clients::Port(port, credentials)
    }
}

impl From<Others> for Clients {
    fn from(others: Others) -> Clients {
        Clients::Others(others)
    }
}

impl Clients {
    async fn next(&mut self) -> io::Result<Client> {
        match self {
            Clients::Port(port, credentials) => crate::descriptors::accept_client(port)
                .await
                .map(|stream| Client::New(stream, credentials.clone())),
            Clients::Others(others) => others.next().await.map(Client::Known),
        }
    }
}

enum Client {
    New(TcpStream, Credentials),
    Known(Stream),
}

/// An answer with all that it says, of this media type.
pub fn answer(status: StatusCode, media_type: &'static str, text: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(Full::new(text.into()).boxed_unsync());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

/// The response to `GET /health`: 200, or 503 with the reason.
pub fn health(state: Result<(), String>) -> Response<Body> {
    match state {
        Ok(()) => answer(StatusCode::OK, TEXT, "ok\n"),
        Err(reason) => answer(StatusCode::SERVICE_UNAVAILABLE, TEXT, reason + "\n"),
    }
}

/// Whether the `Host` header is an IP address, `localhost` or one of the server's own names. The owner of any other name
/// can point it at this server, and so read the response through a visitor's browser (DNS rebinding).
pub fn is_addressed_to(headers: &HeaderMap, is_own: impl Fn(&str) -> bool) -> bool {
    let authority = headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    authority.is_some_and(|authority| {
        let host = authority.host().trim_matches(['[', ']']);
        host == "localhost" || is_own(host) || host.parse::<IpAddr>().is_ok()
    })
}

/// Whether a request that [`serve`] has received is from another Unix user of this machine, without a certificate.
pub fn is_from_other_user<T>(request: &Request<T>) -> bool {
    request.extensions().get::<Peer>().is_none_or(|peer| peer.is_other_user)
}

/// The response to such a request, if it is for more than health or metrics.
pub fn refuse_other_user() -> Response<Body> {
    answer(
        StatusCode::FORBIDDEN,
        TEXT,
        "on the node's machine, only its own Unix user and root may use this page\n",
    )
}

/// Answers requests until it is dropped.
pub async fn serve<F>(
    clients: impl Into<Clients>,
    answer: impl Fn(Request<Incoming>) -> F + Clone + Send + 'static,
) where
    F: Future<Output = Response<Body>> + Send,
{
    let mut clients = clients.into();
    let permits = Arc::new(Semaphore::new(CLIENTS_MAX));
    loop {
        let Ok(permit) = permits.clone().acquire_owned().await else { return };
        let client = match clients.next().await {
            Ok(client) => client,
            Err(error) => {
                tracing::warn!("HTTP: cannot accept a connection: {error}");
                time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let answer = answer.clone();
        tokio::spawn(async move {
            let served = async {
                let stream = match client {
                    Client::New(stream, credentials) => credentials.accept(stream, HTTP).await?,
                    Client::Known(stream) => stream,
                };
                let (peer, watch) = (Peer::of(&stream), Watch::new(&stream));
                let requests = serve_client(stream, move |mut request| {
                    request.extensions_mut().insert(peer.clone());
                    answer(request)
                });
                tokio::select! {
                    biased;
                    error = watch.revoked() => Err(error),
                    served = requests => served,
                }
            };
            if let Ok(Err(error)) = time::timeout(CLIENT_TIME_MAX, served).await {
                tracing::debug!("HTTP: {error}");
            }
            drop(permit);
        });
    }
}

/// Answers the requests of one client.
///
/// # Errors
/// If the connection breaks, or speaks no HTTP.
pub async fn serve_client<F>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    answer: impl Fn(Request<Incoming>) -> F,
) -> io::Result<()>
where
    F: Future<Output = Response<Body>>,
{
    let service = service_fn(move |request| {
        let answer = answer(request);
        async { Ok::<_, Infallible>(answer.await) }
    });
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new());
    server.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
}
