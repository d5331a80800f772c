//! The HTTP/2 server of the gRPC port. It answers a small `Execute` call itself, and passes other calls to tonic's services.

use std::{convert::Infallible, pin::pin, rc::Rc, sync::Arc, time::Duration};

use h2::{Ping, PingPong, RecvStream, server::SendResponse};
use prost::bytes::Bytes;
use tokio::{
    net::TcpListener,
    select,
    task::spawn_local,
    time::{Instant, sleep_until, timeout},
};
use tokio_stream::StreamExt;
use tonic::{
    Status,
    body::Body,
    codegen::http::{Request, Response, header::AUTHORIZATION, request::Parts},
    service::Routes,
    transport::server::Connected,
};
use tower::ServiceExt;
use twofold_client::handle::Handle;
use twofold_grpc::transport::Accepted;
use twofold_runtime::panics::contain;

use super::{
    Caller, Origin, Twofold,
    access::{HANDSHAKE_TIME, has_grpc_content},
    contained,
    encoded::EXECUTE,
    incoming,
    intake::framed,
    parse_timeout, routes,
    status::error_status,
    streams::{LastHeard, RequestBody, send_message, send_response},
    unwritten, within,
};
use crate::{
    access::{Access, Principal},
    memory::Watched,
    sql,
};

/// A client that has been silent for this long is pinged, and has as long again to answer. Otherwise one whose host is gone would keep
/// its transactions open.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// The flow-control windows for requests. A connection with many small unread frames is closed for abuse once they take half of its
/// window. The window of a session that is not being read fills long before that.
const STREAM_WINDOW: u32 = 64 << 10;
const CONNECTION_WINDOW: u32 = 8 << 20;
const HEADER_BYTES_MAX: u32 = 16 << 10;

/// The gRPC server of one thread.
#[derive(Debug)]
pub struct Server {
    service: Twofold,
    routes: Routes,
    access: Access,
}

enum Reply {
    /// The only message of a successful call, with its prefix.
    Message(Bytes),
    Other(Response<Body>),
}

impl Reply {
    fn error(status: Status) -> Reply {
        Reply::Other(status.into_http())
    }
}

impl Server {
    /// Needs a runtime for local tasks.
    ///
    /// # Errors
    /// As for [`services`](super::services).
    pub fn new(
        handle: Handle,
        statements: Arc<sql::Server>,
        access: Access,
    ) -> Result<Server, tonic_reflection::server::Error> {
        let service = Twofold::new(handle, statements);
        Ok(Server { routes: routes(service.clone(), access.clone())?.prepare(), service, access })
    }

    /// Serves the connections of a port until it is dropped.
    pub async fn serve(self, listener: TcpListener) {
        let (mut connections, server) = (incoming(listener, self.access.clone()), Rc::new(self));
        while let Some(Ok(stream)) = connections.next().await {
            let server = server.clone();
            spawn_local(async move {
                if let Err(error) = server.serve_connection(stream).await {
                    tracing::debug!("gRPC: a connection has failed: {error}");
                }
            });
        }
    }

    async fn serve_connection(self: Rc<Self>, stream: Accepted<Caller>) -> Result<(), h2::Error> {
        let caller = Rc::new(stream.connect_info());
        let handshake = h2::server::Builder::new()
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_header_list_size(HEADER_BYTES_MAX)
            .handshake(Watched(stream, caller.memory.clone()));
        let Ok(connection) = timeout(HANDSHAKE_TIME, handshake).await else { return Ok(()) };
        let (mut connection, heard) = (connection?, LastHeard::now());
        let pings = connection.ping_pong().expect("a new connection has its pings");
        let accept = async {
            while let Some((request, respond)) = connection.accept().await.transpose()? {
                heard.renew();
                // Tokio would copy an unboxed future eight times.
                spawn_local(Box::pin(self.clone().serve_call(
                    caller.clone(),
                    heard.clone(),
                    request,
                    respond,
                )));
            }
            Ok(())
        };
        select! {
            biased;
            result = accept => result,
            result = await_silence(pings, &heard) => result,
        }
    }

    /// Runs a call until it has been answered, or its client cancels it.
    async fn serve_call(
        self: Rc<Self>,
        caller: Rc<Caller>,
        heard: LastHeard,
        request: Request<RecvStream>,
        mut respond: SendResponse<Bytes>,
    ) {
        let (head, body) = request.into_parts();
        let limit = head.headers.get("grpc-timeout").and_then(|value| parse_timeout(value.to_str().ok()?));
        let expiry = async {
            match limit {
                Some(limit) => tokio::time::sleep(limit).await,
                None => std::future::pending().await,
            }
        };
        let reply = select! {
            biased;
            reply = self.reply(&caller, head, RequestBody::new(body, heard), limit) => reply,
            _ = std::future::poll_fn(|context| respond.poll_reset(context)) => return,
            () = expiry => Reply::error(Status::cancelled("Timeout expired")),
        };
        let sent = match reply {
            Reply::Message(message) => send_message(&mut respond, message),
            Reply::Other(response) => Box::pin(send_response(&mut respond, response)).await,
        };
        if let Err(error) = sent {
            tracing::debug!("gRPC: a response was not sent: {error}");
        }
    }

    async fn reply(
        &self,
        caller: &Caller,
        mut head: Parts,
        mut body: RequestBody,
        limit: Option<Duration>,
    ) -> Reply {
        if head.uri.path() == EXECUTE
            && has_grpc_content(&head.headers)
            && let Some(user) = caller.recent_user(head.headers.get(AUTHORIZATION))
            && let Some(message) = body.only_message().await
        {
            let executed = contain(pin!(self.execute(caller, &user, &message, limit))).await;
            return executed.map_err(contained::status).flatten().map_or_else(Reply::error, Reply::Message);
        }
        head.extensions.insert(caller.clone());
        let Ok::<_, Infallible>(response) =
            Box::pin(self.routes.clone().oneshot(Request::from_parts(head, body))).await;
        Reply::Other(response)
    }

    async fn execute(
        &self,
        caller: &Caller,
        user: &Principal,
        message: &Bytes,
        limit: Option<Duration>,
    ) -> Result<Bytes, Status> {
        let _open = self.service.calls.open(&self.service.handle).map_err(error_status)?;
        let origin = Origin { user, peer: Some(caller.way.peer), deadline: limit.map(within) };
        let (response, held) = self.service.execute_message(&origin, message).await?;
        Ok(unwritten::message(framed(&response.0)?, held, &caller.memory))
    }
}

/// Returns once the client has failed to answer a ping.
async fn await_silence(mut pings: PingPong, heard: &LastHeard) -> Result<(), h2::Error> {
    loop {
        sleep_until(heard.time() + KEEPALIVE).await;
        if heard.time() + KEEPALIVE <= Instant::now() {
            let Ok(pong) = timeout(KEEPALIVE, pings.ping(Ping::opaque())).await else { return Ok(()) };
            pong?;
            heard.renew();
        }
    }
}
