//! The I/O of SQL: the sockets of the MySQL protocol, spill files, and the host of the sessions in [`runner`]. gRPC's `Query` runs
//! statements, too.

mod connection;
mod connections;
mod digests;
pub(crate) mod host;
mod id_caches;
mod packets;
mod spill;
mod statistics;
mod tls;

use std::{
    io,
    rc::Rc,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use tokio::net::{TcpListener, TcpStream};
use twofold_apinode::sql::{
    budget::STATEMENT_MAX,
    error::{SqlError, codes},
    runner::{self, NodeSettings, Runner, Sizes},
    value::Datum,
    wire::{packet::Packets, result},
};
use twofold_client::handle::Handle;
use twofold_proto::figure::{Figure, FigureKind};

pub use self::host::set_node_id;
pub use crate::auth::Settings;
use crate::{
    auth::{Authenticator, HasAuthenticator, logins::PROPAGATION_TIME},
    seats::{Frontend, Seats},
    tokens::TokenKey,
};
use connections::Connections;
pub(crate) use connections::Presence;
use digests::{DigestTable, Digests};
pub(crate) use id_caches::{Counters, largest_id};
pub use spill::{Spill, SpillFile};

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

    /// Whether a thread has taken on the sweep of hidden tables.
    is_sweeping: AtomicBool,
    statistics: statistics::Statistics,
    sizes: Mutex<Arc<Sizes>>,
    node: NodeSettings,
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
            node: NodeSettings {
                query_memory: resources.query_memory,
                variables: variables.into(),
                process: twofold_runtime::clock::random_seed(),
                has_root_password: auth.settings.password.is_some(),
                account_propagation: PROPAGATION_TIME,
            },
            spill: resources.spill,
            seats: Seats::new(threads, connections_max),
            auth,
            connections: Connections::default(),
            counters: Counters::default(),
            digests: Digests::new(),
            is_sweeping: AtomicBool::new(false),
            statistics: statistics::Statistics::default(),
            sizes: Mutex::default(),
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
        let sessions = runner::Thread::new(host::new(self.clone(), handle.clone()), self.node.clone());
        if !self.is_sweeping.swap(true, Ordering::Relaxed) {
            tokio::task::spawn_local(sessions.clone().sweeper());
        }
        Rc::new(Thread { digests: self.digests.add_table(), server: self, handle, sessions })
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

/// What the connections of one thread share.
pub(crate) struct Thread {
    pub(crate) server: Arc<Server>,
    pub(crate) handle: Handle,
    sessions: Rc<runner::Thread>,
    digests: Arc<Mutex<DigestTable>>,
}

impl Thread {
    /// Charges a session's statements and their results to a user's share.
    pub(crate) fn charge(&self, runner: &mut Runner, share: Rc<crate::auth::limits::Share>) {
        let handle = self.handle.charged_to(share.account().clone());
        runner.charge_to(share, host::new(self.server.clone(), handle));
    }

    /// A new session of this connection.
    pub(crate) fn runner(&self, presence: Arc<Presence>) -> Runner {
        Runner::new(
            self.sessions.clone(),
            Rc::new(host::Connected { presence, digests: self.digests.clone() }),
        )
    }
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
