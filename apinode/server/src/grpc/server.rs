//! The gRPC port: its connections, and the settings of tonic's server.

use std::{convert::Infallible, io, sync::Arc, time::Duration};

use futures_util::future::Either;
use rustix::net::sockopt;
use tokio::{
    net::{TcpListener, TcpStream},
    select,
    sync::mpsc,
    task::spawn_local,
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Status,
    body::Body,
    codegen::http::{Request, Response, StatusCode, header::CONTENT_TYPE},
    service::Routes,
};
use tower::{ServiceExt, service_fn};
use twofold_apinode_common::{
    auth::access::Access,
    memory::{self, Watched},
};
use twofold_apinode_mysql as sql;
use twofold_client_driver::handle::Handle;
use twofold_grpc::transport::{Accepted, GRPC, is_grpc};

use super::{Twofold, compression, intake, routes};
use crate::service::caller::Caller;

/// The unread request data of a call and of a connection. See `QUEUED_MAX` in `intake.rs` for their ratio.
const STREAM_WINDOW: u32 = 256 << 10;
const CONNECTION_WINDOW: u32 = 32 << 20;
/// The calls of a connection.
const STREAMS_MAX: u32 = 1 << 16;
/// The size of a call's metadata, in which HTTP/2 adds [`FIELD_OVERHEAD`] to each field.
const METADATA_BYTES_MAX: usize = 16 << 10;
const FIELD_OVERHEAD: usize = 32;
/// Beyond this size, the library refuses the metadata without a gRPC status.
const HEADER_LIST_BYTES_MAX: u32 = 128 << 10;
/// How long a client may take for its first byte and for TLS.
const HANDSHAKE_TIME: Duration = Duration::from_secs(10);
/// A silent connection is probed, so that the transactions of a host that is gone end within 20 s. The pings of HTTP/2 would queue
/// behind the responses that a proxy has not read yet, and so end a slow scan.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(10);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEPALIVE_PROBES: u32 = 5;
/// Connections that the server has not taken yet.
const ARRIVALS: usize = 64;
/// The pause after accepting has failed, for lack of descriptors.
const ACCEPT_WAIT: Duration = Duration::from_millis(100);

/// It is closed if its client stalls while others need its memory.
type Connection = Watched<Accepted<Caller>, Arc<memory::Connection>>;

/// The gRPC server of one thread.
#[derive(Debug)]
pub struct Server {
    routes: Routes,
    access: Access,
}

impl Server {
    /// Needs a runtime for local tasks.
    ///
    /// # Errors
    /// If the descriptors of the services are damaged, which a build cannot bring about.
    pub fn new(
        handle: Handle,
        statements: Arc<sql::Server>,
        access: Access,
    ) -> Result<Server, tonic_reflection::server::Error> {
        Ok(Server { routes: routes(Twofold::new(handle, statements), access.clone())?.prepare(), access })
    }

    /// Serves the connections of a port. After `stop` it sends GOAWAY, and returns when their calls have ended.
    pub async fn serve(self, listener: TcpListener, stop: impl Future<Output = ()>) {
        let (arrivals, connections) = mpsc::channel(ARRIVALS);
        spawn_local(accept(listener, self.access, arrivals));
        let service = service_fn(move |mut request: Request<Body>| match refusal(&request) {
            Some(response) => Either::Left(std::future::ready(Ok::<_, Infallible>(response))),
            None => {
                compression::choose_for_response(request.headers_mut());
                Either::Right(self.routes.clone().oneshot(request))
            }
        });
        let served = tonic::transport::Server::builder()
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_concurrent_streams(STREAMS_MAX)
            // By default, the connection is closed if 20 calls are cancelled before they have started.
            .http2_max_pending_accept_reset_streams(Some(STREAMS_MAX as usize))
            .http2_max_header_list_size(HEADER_LIST_BYTES_MAX)
            .serve_with_incoming_shutdown(service, ReceiverStream::new(connections), stop);
        if let Err(error) = served.await {
            tracing::error!("gRPC: the server has failed: {error}");
        }
    }
}

/// The response to a request that no service may see.
fn refusal(request: &Request<Body>) -> Option<Response<Body>> {
    let headers = request.headers();
    if !headers.get(CONTENT_TYPE).is_some_and(|value| is_grpc(value.as_bytes())) {
        let mut response = Status::invalid_argument("this port accepts only gRPC requests").into_http();
        *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        return Some(response);
    }
    let bytes: usize =
        headers.iter().map(|(name, value)| name.as_str().len() + value.len() + FIELD_OVERHEAD).sum();
    (bytes > METADATA_BYTES_MAX).then(|| {
        Status::resource_exhausted(format!(
            "the metadata of the call exceeds {} KiB",
            METADATA_BYTES_MAX >> 10
        ))
        .into_http()
    })
}

/// Accepts connections until the server has stopped.
async fn accept(listener: TcpListener, access: Access, arrivals: mpsc::Sender<io::Result<Connection>>) {
    loop {
        let accepted = select! {
            accepted = twofold_runtime::descriptors::accept_client(&listener) => accepted,
            () = arrivals.closed() => return,
        };
        let stream = match accepted {
            Ok(stream) => stream,
            Err(error) => {
                tracing::warn!("gRPC: cannot accept a connection: {error}");
                tokio::time::sleep(ACCEPT_WAIT).await;
                continue;
            }
        };
        let (access, arrivals) = (access.clone(), arrivals.clone());
        spawn_local(async move {
            match timeout(HANDSHAKE_TIME, set_up(stream, &access)).await {
                // A server that has stopped needs none.
                Ok(Ok(connection)) => drop(arrivals.send(Ok(connection)).await),
                Ok(Err(error)) => tracing::debug!("gRPC: connection setup failed: {error}"),
                Err(_) => tracing::debug!("gRPC: connection setup timed out"),
            }
        });
    }
}

async fn set_up(stream: TcpStream, access: &Access) -> io::Result<Connection> {
    // Otherwise HTTP/2 stalls for 40 ms at a time.
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(&stream, true)?;
    sockopt::set_tcp_keepidle(&stream, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(&stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(&stream, KEEPALIVE_PROBES)?;
    // The library would wait for a silent client for ever.
    stream.peek(&mut [0]).await?;
    let stream = access.accept(stream, GRPC).await?;
    let caller = Caller::new("gRPC", &stream)?;
    caller.memory.queued_messages.set_limit(intake::QUEUED_MAX);
    let memory = caller.memory.clone();
    Ok(Watched(Accepted::new(stream, caller), memory))
}
