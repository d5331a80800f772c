//! The HTTP/JSON frontend. See `docs/reference/http.md`; `openapi.json` specifies it.
//!
//! It translates between JSON and the gRPC frontend's service, which checks privileges and quotas and runs the requests.

mod call;
mod json;
mod operation;
mod origin;
mod output;
mod problem;
mod rows;
mod scan;
mod sql;
mod tables;
mod value;

use std::{
    convert::Infallible,
    io,
    pin::pin,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use axum::{
    Extension, Router,
    http::{
        HeaderValue, Request, StatusCode,
        header::{CACHE_CONTROL, CONNECTION, X_CONTENT_TYPE_OPTIONS},
    },
    response::{IntoResponse, Response},
    routing::{get, post},
};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tonic::codegen::Service as _;
use twofold_apinode_common::{
    auth::access::Access,
    durations::{self, Slow},
    memory::{self, Watched},
    seats::{Frontend, Seats},
};
use twofold_client_driver::handle::Handle;
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    figure::{Figure, FigureKind},
    time::ClusterTime,
};
use twofold_runtime::{
    http::{HTTP, JSON},
    panics::contain,
    revocation::Watch,
};

use self::{call::Connection, problem::Problem};
use crate::service::{Service, caller::Caller};

const OPENAPI: &str = include_str!("openapi.json");

/// Bytes of the request line and the headers.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// How long a client may stay idle, take to send its headers, or leave a response unread. Load balancers commonly close idle
/// connections after 60 s, and should be the first to do so.
const IDLE_TIME: Duration = Duration::from_secs(75);
/// How long input is discarded before a connection closes. Unread input would reset it, and could destroy the response.
const LINGER_TIME: Duration = Duration::from_secs(2);

/// Reads a body as each kind of request on this table does. Returns whether any accepts it. Only for the fuzzer.
pub fn read_body(schema: &Schema, body: &[u8]) -> bool {
    let mut is_accepted = false;
    for format in [json::JsonFormat::Text, json::JsonFormat::Value] {
        let Ok(document) = json::Document::parse(body.to_vec(), format) else { return false };
        let root = document.root();
        for (_, reader) in operation::READERS {
            is_accepted |= reader(schema, root, ClusterTime(1)).is_ok();
        }
        is_accepted |= operation::named(schema, Some(root), "body", value::stored).is_ok()
            | scan::request(schema, root).is_ok()
            | sql::script(root).is_ok();
    }
    is_accepted
}

/// The state that all threads share.
#[derive(Debug)]
pub struct Server {
    seats: Arc<Seats>,
    hosts: Vec<String>,
    /// Responses by the first digit of their status.
    responses: [AtomicU64; 10],
}

impl Server {
    /// A server that answers to `hosts`, besides IP addresses and `localhost`. `memory` can lower the bytes that request
    /// bodies may take together in this process.
    pub fn new(threads: usize, max_connections: usize, hosts: Vec<String>, memory: usize) -> Arc<Server> {
        memory::limit_http_bodies(memory);
        Arc::new(Server { seats: Seats::new(threads, max_connections), hosts, responses: Default::default() })
    }

    /// Serves the connections of the thread at `place` until it is dropped. Needs a runtime for local tasks.
    pub async fn serve(
        self: Arc<Server>,
        place: usize,
        listener: TcpListener,
        handle: Handle,
        statements: Arc<twofold_apinode_mysql::Server>,
        access: Access,
    ) {
        let service = Service::new(handle, statements);
        let thread = Thread { server: self.clone(), router: router(), service, access };
        self.seats.clone().serve(place, listener, Rc::new(thread)).await;
    }

    /// Reports the metrics.
    pub fn figures(&self, tell: &mut dyn FnMut(Figure)) {
        self.seats.figures("http", tell);
        for class in [2, 4, 5] {
            let count = self.responses[class].load(Ordering::Relaxed);
            tell(Figure {
                kind: FigureKind::Counter,
                label: Some(("status", format!("{class}xx").into())),
                ..Figure::gauge("http", "responses", "HTTP responses by status class", count)
            });
        }
    }
}

fn router() -> Router {
    let unknown =
        |status, what| Problem::with_status(status, format!("{what}; /openapi.json describes the API"));
    Router::new()
        .route("/openapi.json", get(async || output::json(OPENAPI)))
        .route("/health", get(health))
        .route("/v1/sql", post(sql::run))
        .route("/v1/batch", post(rows::batch))
        .route("/v1/transaction", post(rows::transaction))
        .route("/v1/transaction/{token}", get(rows::transaction_status))
        .route("/v1/tables", get(tables::list))
        .route("/v1/tables/{table}", get(tables::describe))
        .route("/v1/tables/{table}/scan", post(scan::search))
        .route("/v1/tables/{table}/rows", get(scan::all).post(rows::insert))
        .route(
            "/v1/tables/{table}/rows/{*key}",
            get(rows::read).put(rows::write).patch(rows::update).delete(rows::delete),
        )
        .method_not_allowed_fallback(move || async move {
            unknown(StatusCode::METHOD_NOT_ALLOWED, "this path does not support the method")
        })
        .fallback(move || async move { unknown(StatusCode::NOT_FOUND, "unknown path") })
}

/// For load balancers that probe the port that they forward to. It needs no login.
async fn health(Extension(connection): Extension<Arc<Connection>>) -> Response {
    match *connection.service.handle.serving().borrow() {
        true => output::json(r#"{"status":"ready"}"#).into_response(),
        false => Problem::from(Error::new(ErrorCode::NotServing, "the node cannot reach all partitions"))
            .into_response(),
    }
}

struct Thread {
    pub(crate) server: Arc<Server>,
    router: Router,
    service: Service,
    access: Access,
}

impl Thread {
    async fn answer(&self, connection: Arc<Connection>, mut request: Request<Incoming>) -> Response {
        let (began, way) = (Instant::now(), connection.caller.way);
        let (method, uri) = (request.method().clone(), request.uri().clone());
        request.extensions_mut().insert(connection);
        let Ok(mut response) = match origin::check(request.headers(), &self.server.hosts, way.is_encrypted) {
            Ok(()) => self.router.clone().call(request).await,
            Err(problem) => Ok(problem.into_response()),
        };
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        let status = response.status();
        self.server.responses[usize::from(status.as_u16() / 100)].fetch_add(1, Ordering::Relaxed);
        durations::HTTP.ended(began, || {
            // Keys and tokens stay out of the log.
            let shown = if uri.path().starts_with("/v1/tables/") { 5 } else { 3 };
            let path: Vec<&str> = uri.path().split('/').take(shown).collect();
            let error = (!status.is_success()).then(|| status.to_string());
            Slow {
                peer: Some(way.peer),
                what: format!("{method} {}", path.join("/")),
                error,
                ..Slow::default()
            }
        });
        response
    }
}

impl Frontend for Thread {
    const NAME: &'static str = "HTTP";

    async fn converse(self: Rc<Self>, stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        rustix::net::sockopt::set_tcp_user_timeout(&stream, IDLE_TIME.as_millis() as u32)?;
        let mut stream = timeout(IDLE_TIME, self.access.accept(stream, HTTP)).await??;
        let connection = Arc::new(Connection {
            service: self.service.clone(),
            access: self.access.clone(),
            caller: Caller::new(Self::NAME, &stream)?,
            seat: Default::default(),
        });
        let certificate = Watch::new(&stream);
        let (thread, watched) = (&*self, Watched(&mut stream, connection.caller.memory.clone()));
        let service = service_fn(move |request| {
            let connection = connection.clone();
            async move {
                let answer = pin!(thread.answer(connection, request));
                let failed = |panicked| Problem::from(Error::from(panicked)).into_response();
                let mut response = contain(answer).await.unwrap_or_else(failed);
                // Statements and scans run in other tasks, which report a panic with this status too.
                if response.status() == StatusCode::INTERNAL_SERVER_ERROR {
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                Ok::<_, Infallible>(response)
            }
        });
        let requests = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIME)
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(TokioIo::new(watched), service);
        let served = tokio::select! {
            biased;
            error = certificate.revoked() => return Err(error),
            served = requests => served,
        };
        if !served.as_ref().is_err_and(hyper::Error::is_timeout) {
            // The connection is over, however this ends.
            let _ = timeout(LINGER_TIME, tokio::io::copy(&mut stream, &mut tokio::io::sink())).await;
        }
        served.map_err(io::Error::other)
    }

    fn refusal() -> Vec<u8> {
        let body =
            Problem::from(Error::new(ErrorCode::Overloaded, "this API node has too many HTTP connections"))
                .body();
        let head = "HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\nretry-after: 1";
        format!("{head}\r\ncontent-type: {JSON}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).into()
    }
}
