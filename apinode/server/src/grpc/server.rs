//! The HTTP/2 server of the gRPC port. It answers a small `Execute` call itself, and passes other calls to tonic's services.

use std::{convert::Infallible, future::poll_fn, pin::pin, rc::Rc, sync::Arc, time::Duration};

use prost::bytes::Bytes;
use tokio::{net::TcpListener, select, task::spawn_local};
use tokio_stream::StreamExt;
use tonic::{Status, body::Body, codegen::http::Response, service::Routes, transport::server::Connected};
use tower::ServiceExt;
use twofold_client::handle::Handle;
use twofold_grpc::transport::{Accepted, is_grpc};
use twofold_runtime::panics::contain;

use super::{
    Caller, Origin, Twofold, contained,
    encoded::EXECUTE,
    http2::{Fields, HEADER_BYTES_MAX, Reason},
    incoming,
    intake::framed,
    parse_timeout, routes,
    socket::Socket,
    status::error_status,
    streams::{RequestBody, Responder},
    unwritten, within,
};
use crate::{
    access::{Access, Principal},
    memory::Watched,
    sql,
};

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
    Other(Box<Response<Body>>),
    /// The request is not valid HTTP.
    Malformed,
}

impl Reply {
    fn error(status: Status) -> Reply {
        Reply::Other(Box::new(status.into_http()))
    }
}

/// The fields of a request that the server reads itself. Of a repeated field, the first counts.
#[derive(Default)]
struct Head<'f> {
    path: Option<&'f [u8]>,
    content_type: Option<&'f [u8]>,
    authorization: Option<&'f [u8]>,
    timeout: Option<&'f [u8]>,
}

impl<'f> Head<'f> {
    fn of(fields: &'f Fields) -> Head<'f> {
        let mut head = Head::default();
        for (name, value) in fields.iter() {
            let field = match name {
                b":path" => &mut head.path,
                b"content-type" => &mut head.content_type,
                b"authorization" => &mut head.authorization,
                b"grpc-timeout" => &mut head.timeout,
                _ => continue,
            };
            field.get_or_insert(value);
        }
        head
    }

    fn is_execute(&self) -> bool {
        self.path == Some(EXECUTE.as_bytes()) && self.content_type.is_some_and(is_grpc)
    }

    fn time_limit(&self) -> Option<Duration> {
        parse_timeout(str::from_utf8(self.timeout?).ok()?)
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
            spawn_local(server.clone().serve_connection(stream));
        }
    }

    async fn serve_connection(self: Rc<Self>, stream: Accepted<Caller>) {
        let caller = Rc::new(stream.connect_info());
        let start = |fields, body, responder| {
            // Tokio would copy an unboxed future eight times.
            spawn_local(Box::pin(self.clone().serve_call(caller.clone(), fields, body, responder)));
        };
        if let Err(error) = Socket::new(Watched(stream, caller.memory.clone())).serve(start).await {
            tracing::debug!("gRPC: a connection has failed: {error}");
        }
    }

    /// Runs a call until it has been answered, or its client cancels it.
    async fn serve_call(
        self: Rc<Self>,
        caller: Rc<Caller>,
        fields: Fields,
        body: RequestBody,
        responder: Responder,
    ) {
        let head = Head::of(&fields);
        let limit = head.time_limit();
        let expiry = async {
            match limit {
                Some(limit) => tokio::time::sleep(limit).await,
                None => std::future::pending().await,
            }
        };
        let reply = select! {
            biased;
            reply = self.reply(&caller, (&fields, &head), body, limit) => reply,
            () = poll_fn(|context| responder.poll_reset(context)) => return,
            () = expiry => Reply::error(Status::cancelled("Timeout expired")),
        };
        match reply {
            Reply::Message(message) => responder.send_message(message).await,
            Reply::Other(response) => Box::pin(responder.send_response(*response)).await,
            Reply::Malformed => responder.reset(Reason::PROTOCOL_ERROR),
        }
    }

    async fn reply(
        &self,
        caller: &Caller,
        (fields, head): (&Fields, &Head<'_>),
        mut body: RequestBody,
        limit: Option<Duration>,
    ) -> Reply {
        if fields.is_too_large() {
            let text = format!("the metadata of the call exceeds {} KiB", HEADER_BYTES_MAX >> 10);
            return Reply::error(Status::resource_exhausted(text));
        }
        if head.is_execute()
            && let Some(user) = caller.recent_user(head.authorization)
            && let Some(message) = body.only_message().await
        {
            let executed = contain(pin!(self.execute(caller, &user, &message, limit))).await;
            return executed.map_err(contained::status).flatten().map_or_else(Reply::error, Reply::Message);
        }
        let Some(mut request) = fields.to_request(body) else { return Reply::Malformed };
        request.extensions_mut().insert(caller.clone());
        let Ok::<_, Infallible>(response) = Box::pin(self.routes.clone().oneshot(request)).await;
        Reply::Other(Box::new(response))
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
