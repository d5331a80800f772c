//! The memory that clients make this process hold. See "Memory" in `docs/internals/frontends.md`.
//!
//! `accounts` decides. This file has the process's tree, its limits and its clock.

mod accounts;
mod report;
mod requests;
mod socket;

use std::{
    net::SocketAddr,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use twofold_client_driver::handle::Holder;
use twofold_cluster_client::request::ResultDemand;
use twofold_proto::{
    error::{Error, ErrorCode},
    figure::{Figure, FigureKind},
};

pub use self::{
    accounts::{
        Account, AwaitedRequest, Budget, Connection, Pool, Purpose, Refusal, Reservation, UnreadResponse,
        User,
    },
    report::rows,
    requests::{PartialRequest, SMALL_REQUEST, reserve_request},
    socket::Watched,
};
use accounts::{Label, Node};

const REDIS_BUFFERS_MAX: usize = 4 << 30;
const REDIS_COPIES_MAX: usize = 2 << 30;
const HTTP_BODIES_MAX: usize = 256 << 20;
/// The budget for gRPC requests, and that for partial requests, on a node without a memory limit.
const REQUESTS_DEFAULT: usize = 2 << 30;
/// The fraction of a memory limit that each of them gets otherwise.
const REQUESTS_DIVISOR: u64 = 8;
/// A request is copied several times, so it may have only this fraction of a memory limit.
const LARGEST_REQUEST_DIVISOR: usize = 5;
/// The fractions of a memory limit for cached plans and for SQL sessions, and the bytes of a session while a statement runs.
const PLANS_DIVISOR: usize = 8;
const SESSIONS_DIVISOR: usize = 4;
const SESSION_BYTES: usize = 48 << 10;
/// The fraction of working memory that idle Lua interpreters may keep.
const INTERPRETERS_DIVISOR: usize = 8;
/// The interval of [`Node::tick`]. A client is stalled 1 to 1.5 s after it has stopped reading.
const TICK: Duration = Duration::from_millis(500);

static NODE: LazyLock<Arc<Node>> = LazyLock::new(|| {
    let node = Node::default();
    node.budget(Pool::Only(Purpose::RedisBuffers)).set_limit(REDIS_BUFFERS_MAX);
    node.budget(Pool::Only(Purpose::RedisCopies)).set_limit(REDIS_COPIES_MAX);
    node.budget(Pool::Only(Purpose::GrpcRequests)).set_limit(REQUESTS_DEFAULT);
    node.budget(Pool::Only(Purpose::PartialRequests)).set_limit(REQUESTS_DEFAULT);
    Arc::new(node)
});
static NODE_LIMIT: AtomicUsize = AtomicUsize::new(usize::MAX);
static OWN: LazyLock<Arc<Account>> = LazyLock::new(|| NODE.connect(Label::default()).account(None));

pub(crate) fn limit_working_memory(bytes: usize) {
    NODE.budget(Pool::Working).set_limit(bytes);
    NODE.budget(Pool::Only(Purpose::Interpreters)).set_limit(bytes / INTERPRETERS_DIVISOR);
}

/// Sets the limit on the bodies of all HTTP requests.
pub fn limit_http_bodies(bytes: usize) {
    NODE.budget(Pool::Only(Purpose::HttpBodies)).set_limit(bytes.min(HTTP_BODIES_MAX));
}

/// Sizes the budgets for incoming requests to the node's memory limit.
pub fn limit_requests(node_limit: u64) {
    NODE_LIMIT.store(node_limit.try_into().unwrap_or(usize::MAX), Ordering::Relaxed);
    let bytes = usize::try_from(node_limit / REQUESTS_DIVISOR).unwrap_or(usize::MAX);
    NODE.budget(Pool::Only(Purpose::GrpcRequests)).set_limit(bytes);
    NODE.budget(Pool::Only(Purpose::PartialRequests)).set_limit(bytes);
}

/// In bytes.
pub fn largest_request() -> usize {
    NODE_LIMIT.load(Ordering::Relaxed) / LARGEST_REQUEST_DIVISOR
}

/// The bytes of the plans that all threads may keep.
pub fn plan_memory() -> usize {
    NODE_LIMIT.load(Ordering::Relaxed) / PLANS_DIVISOR
}

/// The SQL sessions of all protocols that fit.
pub fn sessions_max() -> usize {
    NODE_LIMIT.load(Ordering::Relaxed) / SESSIONS_DIVISOR / SESSION_BYTES
}

/// The bytes that the node holds for a purpose.
pub fn used(purpose: Purpose) -> usize {
    NODE.budget(Pool::Only(purpose)).used()
}

/// The account of memory that belongs to no client.
pub fn own_account() -> &'static Arc<Account> {
    &OWN
}

/// The account of the calling thread's results that belong to no connection. `limit` is that of the thread's cluster client.
pub fn thread_account(limit: usize) -> Arc<dyn Holder> {
    NODE.budget(Pool::Only(Purpose::Results)).set_limit(limit);
    NODE.connect(Label { thread: Some(thread::current().id()), ..Label::default() }).account(None)
}

/// Adds a connection of the calling thread. It gets an `id` if its protocol has none.
pub fn connect(
    protocol: &'static str,
    id: Option<u64>,
    peer: SocketAddr,
    certificate: Option<String>,
) -> Arc<Connection> {
    static NEXT_ID: AtomicU64 = AtomicU64::new(1);
    let id = id.unwrap_or_else(|| NEXT_ID.fetch_add(1, Ordering::Relaxed));
    NODE.connect(Label {
        protocol: Some(protocol),
        id,
        peer: Some(peer),
        certificate,
        thread: Some(thread::current().id()),
    })
}

/// Finds stalled connections for as long as it runs.
pub async fn watch_connections() {
    loop {
        tokio::time::sleep(TICK).await;
        NODE.tick();
    }
}

/// Reports the metrics.
pub fn figures(report: &mut dyn FnMut(Figure)) {
    let help = "Memory of SQL statements, Redis buffers and copies, and Lua";
    report(Figure::gauge("api", "working_memory_bytes", help, NODE.budget(Pool::Working).used() as u64));
    let help =
        "Connections that were closed because their clients had stalled and others needed their memory";
    let closed = Figure::gauge("api", "stalled_connections_closed", help, NODE.evictions());
    report(Figure { kind: FigureKind::Counter, ..closed });
}

impl Holder for Account {
    fn hold(&self, bytes: usize) {
        // Results have no budget that could refuse them.
        let _ = self.charge(Purpose::Results, bytes);
    }

    fn release(&self, bytes: usize) {
        Account::release(self, Purpose::Results, bytes);
    }

    fn admits(&self, demand: ResultDemand) -> bool {
        Account::admits(self, demand)
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Error {
        let text = match refusal {
            Refusal::Quota(limit) => format!(
                "the user's statements exceed their total memory limit of {} MiB on this API node",
                limit >> 20
            ),
            Refusal::Node(Pool::Only(Purpose::RedisBuffers), limit) => {
                format!("the Redis connections of this API node exceed their limit of {} GiB", limit >> 30)
            }
            Refusal::Node(Pool::Only(Purpose::RedisCopies), limit) => {
                format!("Redis transactions hold more than {} MiB on this API node", limit >> 20)
            }
            Refusal::Node(Pool::Only(Purpose::HttpBodies), _) => {
                "this API node's memory for HTTP requests is full; send fewer or smaller ones".into()
            }
            Refusal::Node(Pool::Only(Purpose::GrpcRequests | Purpose::PartialRequests), limit) => format!(
                "this API node's {} MiB for incoming requests are in use; send fewer large ones at a time",
                limit >> 20
            ),
            Refusal::Node(_, limit) => {
                format!("this API node's memory limit allows {} MiB for all statements together", limit >> 20)
            }
            Refusal::TooLarge(limit) => {
                format!("this API node's memory limit allows requests of up to {} MiB", limit >> 20)
            }
            Refusal::Evicted => {
                "the connection is closing because its client did not read its results or finish its request"
                    .into()
            }
        };
        Error::new(ErrorCode::Overloaded, text)
    }
}
