//! The I/O of SQL: the sockets of the MySQL protocol, spill files, and the host of the sessions in [`runner`]. gRPC's `Query` runs
//! statements, too.

mod connection;
mod connections;
mod digests;
pub mod host;
mod id_caches;
mod packets;
mod peers;
mod spill;
mod statistics;
mod status;
mod tls;
pub mod triggers;

use std::{
    io,
    rc::Rc,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::net::{TcpListener, TcpStream};
pub use twofold_apinode_common::auth::Settings;
use twofold_apinode_common::{
    auth::{Authenticator, HasAuthenticator, logins::PROPAGATION_TIME, tokens::TokenKey},
    seats::{Frontend, Seats},
};
use twofold_client_driver::handle::Handle;
use twofold_expr::{
    budget::STATEMENT_MAX,
    error::{SqlError, codes},
    value::Datum,
};
use twofold_proto::{
    Durability,
    figure::{Figure, FigureKind},
};
use twofold_sql_runner::{self as runner, Counter, NodeSettings, Runner, Sizes};
use twofold_sql_wire::{packet::Packets, result};

pub use self::host::set_node_id;
use connections::Connections;
pub use connections::{Place, Presence, SPARE_SESSIONS};
use digests::{DigestTable, Digests};
pub use id_caches::{Counters, largest_id};
pub use spill::{Spill, SpillFile};
use status::{NodeCounters, SessionCounters, ThreadCounters};

/// `long_query_time` if the slow log is off. It is MySQL's default.
const LONG_QUERY_TIME: Duration = Duration::from_secs(10);

/// The memory and disk space that statements may use, and whether they wait for the disks.
#[derive(Debug)]
pub struct Resources {
    /// The default limit of one statement, in bytes.
    pub query_memory: usize,
    /// Temporary files for rows that exceed it.
    pub spill: Spill,
    /// The choice for the sessions of the SQL port that make none.
    pub durability: Option<Durability>,
}

impl Default for Resources {
    fn default() -> Resources {
        Resources {
            query_memory: STATEMENT_MAX,
            spill: Spill::in_default_directory(Spill::DEFAULT_LIMIT),
            durability: None,
        }
    }
}

/// What all threads' connections share.
#[derive(Debug)]
pub struct Server {
    seats: Arc<Seats>,
    auth: Arc<Authenticator>,
    /// The open connections.
    pub connections: Connections,
    /// The other API nodes.
    pub peers: peers::Peers,
    /// The cached ranges of AUTO_INCREMENT values.
    pub counters: Counters,
    /// The statistics of statements.
    pub digests: Digests,

    /// Whether a thread has taken on the sweep of hidden tables.
    is_sweeping: AtomicBool,
    statistics: statistics::Statistics,
    sizes: Mutex<Arc<Sizes>>,
    node: NodeSettings,
    /// See [`Resources::durability`].
    durability: Option<Durability>,
    /// The temporary files of statements.
    pub spill: Spill,
    status: NodeCounters,
    /// Statements that take longer count in `Slow_queries`.
    long_query_time: Duration,
}

impl Server {
    /// For so many connections at most. Other frontends can share the authenticator.
    pub fn with_resources(
        threads: usize,
        connections_max: usize,
        auth: Arc<Authenticator>,
        resources: Resources,
    ) -> Arc<Server> {
        let has_tls = auth.settings.certificate.is_some();
        let hostname = std::fs::read_to_string("/proc/sys/kernel/hostname");
        let [high, low] = [(); 2].map(|()| twofold_runtime::clock::random_seed());
        let uuid = twofold_proto::catalog::mysql_replication::uuid_text(
            u128::from(high) << u64::BITS | u128::from(low),
        );
        let long_query_time = twofold_apinode_common::durations::slow_threshold().unwrap_or(LONG_QUERY_TIME);
        let variables = [
            ("have_ssl", if has_tls { "YES" } else { "DISABLED" }.into()),
            ("hostname", hostname.as_deref().map_or("localhost", str::trim).into()),
            ("long_query_time", Datum::Double(long_query_time.as_secs_f64())),
            ("max_connections", Datum::UInt(connections_max as u64)),
            ("require_secure_transport", auth.settings.require_tls.into()),
            ("server_uuid", Datum::Text(uuid)),
        ];
        Arc::new(Server {
            node: NodeSettings {
                query_memory: resources.query_memory,
                plan_memory: twofold_apinode_common::memory::plan_memory() / threads.max(1),
                variables: variables.into(),
                process: twofold_runtime::clock::random_seed(),
                has_root_password: auth.settings.password.is_some(),
                account_propagation: PROPAGATION_TIME,
            },
            durability: resources.durability,
            spill: resources.spill,
            seats: Seats::new(threads, connections_max),
            auth,
            connections: Connections::default(),
            peers: peers::Peers::default(),
            counters: Counters::default(),
            digests: Digests::new(),
            is_sweeping: AtomicBool::new(false),
            statistics: statistics::Statistics::default(),
            sizes: Mutex::default(),
            status: NodeCounters::default(),
            long_query_time,
        })
    }

    /// Serves the connections of the thread at this place, see `Seats::serve`.
    pub async fn serve(self: Arc<Server>, place: usize, listener: TcpListener, handle: Handle) {
        let seats = self.seats.clone();
        seats.serve(place, listener, self.thread(handle)).await;
    }

    /// The key that signs transaction tokens.
    pub fn token_key(&self) -> &TokenKey {
        self.auth.token_key()
    }

    /// What sessions of one thread share.
    pub fn thread(self: Arc<Server>, handle: Handle) -> Rc<Thread> {
        tokio::task::spawn_local(self.auth.clone().poll_accounts(handle.clone()));
        let sessions = runner::Thread::new(host::new(self.clone(), handle.clone()), self.node.clone());
        if !self.is_sweeping.swap(true, Ordering::Relaxed) {
            tokio::task::spawn_local(sessions.clone().sweeper());
            tokio::task::spawn_local(sessions.clone().scheduler());
        }
        Rc::new(Thread {
            digests: self.digests.add_table(),
            counters: self.status.add_thread(),
            server: self,
            handle,
            sessions,
        })
    }

    /// What all connections together have counted.
    pub fn figures(&self, tell: &mut dyn FnMut(Figure)) {
        let counts = self.status.totals();
        let counter = |name, help, value| Figure {
            kind: FigureKind::Counter,
            ..Figure::gauge("sql", name, help, value)
        };
        self.seats.figures("sql", tell);
        tell(counter("statements", "Statements executed", counts.statements()));
        for (name, help, counted) in [
            ("errors", "Statements that failed", Counter::Errors),
            ("slow_statements", "Statements that exceeded long_query_time", Counter::SlowQueries),
            ("read_bytes", "Bytes read", Counter::BytesReceived),
            ("written_bytes", "Bytes written", Counter::BytesSent),
            ("logins_failed", "Connections that ended without a login", Counter::AbortedConnects),
            ("connections_aborted", "Connections that ended without COM_QUIT", Counter::AbortedClients),
        ] {
            tell(counter(name, help, counts[counted]));
        }
        self.spill.figures(tell);
    }
}

impl HasAuthenticator for Server {
    fn authenticator(self: Arc<Self>) -> Arc<Authenticator> {
        self.auth.clone()
    }
}

/// What the connections of one thread share.
pub struct Thread {
    /// What all threads share.
    pub server: Arc<Server>,
    /// The thread's cluster client.
    pub handle: Handle,
    sessions: Rc<runner::Thread>,
    digests: Arc<Mutex<DigestTable>>,
    counters: Arc<ThreadCounters>,
}

impl Thread {
    /// Charges a session's statements and their results to a user's share.
    pub fn charge(
        &self,
        runner: &mut Runner,
        presence: &Arc<Presence>,
        share: Rc<twofold_apinode_common::auth::limits::Share>,
    ) {
        let handle = presence.handle(&self.handle, share.account()).deferring();
        runner.charge_to(share, host::new(self.server.clone(), handle));
    }

    /// A new session of this connection.
    pub fn runner(&self, presence: Arc<Presence>) -> Runner {
        self.counted_runner(presence, SessionCounters::new(self.counters.clone()))
    }

    /// The same, with counters that the caller shares.
    fn counted_runner(&self, presence: Arc<Presence>, counters: Rc<SessionCounters>) -> Runner {
        let (digests, long_query_ns) = (self.digests.clone(), self.server.long_query_time.as_nanos() as u64);
        Runner::new(
            self.sessions.clone(),
            Rc::new(host::Connected {
                presence,
                digests,
                counters,
                long_query_ns,
                local_lookup: Default::default(),
            }),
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
