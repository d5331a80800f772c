//! SQL: the requests that statements make of the cluster, and the sockets of the MySQL protocol. gRPC's `Query` runs statements, too.

mod alter;
mod backend;
mod change_locks;
mod connection;
mod connections;
mod constraints;
mod counters;
mod cursor;
mod define;
mod delivery;
mod digests;
mod grants;
mod hidden;
pub(crate) mod host;
mod information;
mod load;
mod metadata_locks;
mod named;
mod output;
mod prepared;
mod programs;
mod rebuild;
mod run;
mod serializable;
mod settings;
mod show;
mod sizes;
mod snapshot;
mod spill;
mod standby;
mod statement;
mod statistics;
mod system;
mod table_locks;
mod temporary;
mod time_limit;
mod tls;
mod transaction;
mod user_locks;
mod users;
mod views;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    io,
    rc::Rc,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::net::{TcpListener, TcpStream};
use twofold_apinode::{
    request::{CatalogVersion, Failure},
    sql::{
        bind::PlaceholderTypes,
        budget::STATEMENT_MAX,
        error::{SqlError, codes},
        exec::Compiled,
        plan::query::Query,
        session::{ClusterSettings, PlanScope, ReplicationRole},
        value::Datum,
        wire::{packet::Packets, result},
    },
};
use twofold_client::handle::Handle;
use twofold_proto::{
    error::Error,
    figure::{Figure, FigureKind},
};

pub use self::host::set_node_id;
pub use crate::auth::Settings;
use crate::{
    auth::{Authenticator, HasAuthenticator},
    seats::{Frontend, Seats},
    tokens::TokenKey,
};
use connections::Connections;
pub(crate) use counters::{Counters, id_max, largest_id};
use digests::{Digest, DigestTable, Digests};
pub(crate) use output::{Output, Writer};
pub(crate) use run::{Outcome, Runner};
pub use spill::{Spill, SpillFile};
pub(crate) use statement::{Source, shares};

/// Plans that a thread keeps, and bytes of their statements' texts.
const PLANS_MAX: usize = 1024;
const PLAN_TEXT_MAX: usize = 4096;

/// The memory and disk space that statements may use.
#[derive(Debug)]
pub struct Resources {
    /// The default limit of one statement, in bytes.
    pub query_memory: usize,
    /// Temporary files for rows that exceed it.
    pub spill: Spill,
}

impl Default for Resources {
    fn default() -> Resources {
        Resources { query_memory: STATEMENT_MAX, spill: Spill::in_default_directory(Spill::DEFAULT_LIMIT) }
    }
}

/// What all threads' connections share.
#[derive(Debug)]
pub struct Server {
    seats: Arc<Seats>,
    auth: Arc<Authenticator>,
    pub(crate) connections: Connections,
    pub(crate) counters: Counters,
    pub(crate) digests: Digests,
    /// Distinguishes this process from other API nodes in the rows of user locks.
    process: u64,
    /// Whether a thread has taken on the sweep of hidden tables.
    is_sweeping: AtomicBool,
    statistics: statistics::Statistics,
    sizes: sizes::SizeCache,
    query_memory: usize,
    /// The system variables that describe this node.
    variables: Arc<[(&'static str, Datum)]>,
    pub(crate) spill: Spill,
    statements: AtomicU64,
    errors: AtomicU64,
}

impl Server {
    /// For so many connections at most.
    pub fn new(threads: usize, connections_max: usize, settings: Settings) -> Arc<Server> {
        Server::with_resources(threads, connections_max, Authenticator::new(settings), Resources::default())
    }

    /// Like [`Server::new`], with an authenticator that other frontends share, and with these resources.
    pub fn with_resources(
        threads: usize,
        connections_max: usize,
        auth: Arc<Authenticator>,
        resources: Resources,
    ) -> Arc<Server> {
        let has_tls = auth.settings.certificate.is_some();
        let hostname = std::fs::read_to_string("/proc/sys/kernel/hostname");
        let [high, low] = [(); 2].map(|()| twofold_runtime::clock::random_seed());
        let digits = format!("{high:016x}{low:016x}");
        let uuid = [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &digits[part]).join("-");
        let variables = [
            ("have_ssl", if has_tls { "YES" } else { "DISABLED" }.into()),
            ("hostname", hostname.as_deref().map_or("localhost", str::trim).into()),
            ("max_connections", Datum::UInt(connections_max as u64)),
            ("require_secure_transport", auth.settings.require_tls.into()),
            ("server_uuid", Datum::Text(uuid)),
        ];
        Arc::new(Server {
            query_memory: resources.query_memory,
            variables: variables.into(),
            spill: resources.spill,
            seats: Seats::new(threads, connections_max),
            auth,
            connections: Connections::default(),
            counters: Counters::new(),
            digests: Digests::new(),
            process: twofold_runtime::clock::random_seed(),
            is_sweeping: AtomicBool::new(false),
            statistics: statistics::Statistics::default(),
            sizes: sizes::SizeCache::default(),
            statements: AtomicU64::new(0),
            errors: AtomicU64::new(0),
        })
    }

    /// Serves the connections of the thread at this place, see [`Seats::serve`].
    pub async fn serve(self: Arc<Server>, place: usize, listener: TcpListener, handle: Handle) {
        let seats = self.seats.clone();
        seats.serve(place, listener, self.thread(handle)).await;
    }

    /// The key that signs transaction tokens.
    pub fn token_key(&self) -> &TokenKey {
        self.auth.token_key()
    }

    /// What sessions of one thread share.
    pub(crate) fn thread(self: Arc<Server>, handle: Handle) -> Rc<Thread> {
        tokio::task::spawn_local(self.auth.clone().poll_accounts(handle.clone()));
        let thread = Rc::new(Thread {
            digests: self.digests.add_table(),
            server: self,
            handle,
            plans: RefCell::default(),
            retained_plans: RefCell::default(),
            settings: Cell::new(None),
            programs: programs::ProgramCache::default(),
            stack_start: programs::stack_position(),
        });
        if !thread.server.is_sweeping.swap(true, Ordering::Relaxed) {
            tokio::task::spawn_local(hidden::sweep_hidden_tables(thread.clone()));
        }
        thread
    }

    /// What all connections together have counted.
    pub fn figures(&self, tell: &mut dyn FnMut(Figure)) {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let counter = |name, help, value| Figure {
            kind: FigureKind::Counter,
            ..Figure::gauge("sql", name, help, value)
        };
        self.seats.figures("sql", tell);
        tell(counter("statements", "Statements executed", load(&self.statements)));
        tell(counter("errors", "Statements that failed", load(&self.errors)));
        self.spill.figures(tell);
    }
}

impl HasAuthenticator for Server {
    fn authenticator(self: Arc<Self>) -> Arc<Authenticator> {
        self.auth.clone()
    }
}

/// A bound statement, and the catalog's version that it was bound by.
#[derive(Clone, Debug)]
struct Plan {
    version: CatalogVersion,
    placeholders: usize,
    types: Rc<PlaceholderTypes>,
    statement: Rc<Compiled>,
    digest: Rc<Digest>,
}

/// What the connections of one thread share.
pub(crate) struct Thread {
    pub(crate) server: Arc<Server>,
    handle: Handle,
    /// By what they hold for and their text.
    plans: RefCell<BTreeMap<(PlanScope, String), Plan>>,
    /// Plans that were made with statistics, in the order in which they expire.
    retained_plans: RefCell<VecDeque<(Duration, Rc<Query>)>>,
    /// The cluster settings, and when they were read.
    settings: Cell<Option<(Instant, ClusterSettings, ReplicationRole)>>,
    programs: programs::ProgramCache,
    digests: Arc<Mutex<DigestTable>>,
    /// An address near the start of the thread's stack.
    stack_start: usize,
}

impl Frontend for Thread {
    const NAME: &'static str = "SQL";

    fn converse(self: Rc<Thread>, stream: TcpStream) -> impl Future<Output = io::Result<()>> {
        connection::converse(self, stream)
    }

    fn refusal() -> Vec<u8> {
        let mut packets = Packets::new(0);
        result::put_error(&mut packets, &SqlError::new(codes::TOO_MANY_CONNECTIONS, "Too many connections"));
        packets.output().to_vec()
    }
}

impl Thread {
    /// The plan of this text, if it is known and still good.
    fn plan(&self, scope: PlanScope, text: &str, version: CatalogVersion) -> Option<Plan> {
        let key = (scope, text.to_owned());
        let plans = self.plans.borrow();
        plans.get(&key).filter(|plan| plan.version == version).cloned()
    }

    fn keep_plan(&self, scope: PlanScope, text: &str, plan: Plan) {
        if text.len() > PLAN_TEXT_MAX {
            return;
        }
        let mut plans = self.plans.borrow_mut();
        if plans.len() >= PLANS_MAX {
            // Who has so many different texts gains nothing from keeping them.
            plans.clear();
        }
        plans.insert((scope, text.to_owned()), plan);
    }
}

/// Why a statement has come to an end early.
#[derive(Debug)]
pub(crate) enum Stop {
    /// It has failed; the connection goes on.
    Failed(SqlError),
    /// The client is gone.
    Gone(io::Error),
}

impl From<SqlError> for Stop {
    fn from(error: SqlError) -> Stop {
        Stop::Failed(error)
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Stop {
        Stop::Gone(error)
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        Stop::Failed(error.into())
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Failed(failure.into())
    }
}

impl From<&Failure> for Stop {
    fn from(failure: &Failure) -> Stop {
        Stop::Failed(failure.into())
    }
}
