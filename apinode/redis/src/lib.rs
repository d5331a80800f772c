//! The Redis frontend: connections, and the commands that do not operate on keys. See `docs/reference/redis.md`.

mod admin;
mod blocking;
mod changes;
mod clients;
mod cluster;
mod deferral;
mod discovery;
mod dispatch;
mod login;
mod memory;
mod multi;
mod pubsub;
mod script;
mod sentinel;
mod session;
mod settings;
mod socket;
mod stats;
mod tracking;
mod user;
mod words;

use std::{
    future::{pending, poll_fn},
    io,
    pin::pin,
    rc::Rc,
    sync::{Arc, OnceLock},
    task::Poll,
    time::{Duration, Instant},
};

use tokio::{
    net::{TcpListener, TcpStream},
    task::spawn_local,
    time::timeout,
};
use twofold_apinode_common::{
    auth::access::{Access, Way},
    memory::Purpose,
    seats::{Frontend, Seats},
};
use twofold_client_driver::handle::Handle;
use twofold_proto::figure::Figure;
use twofold_redis_engine::Engine;
use twofold_runtime::revocation::Watch;

pub use self::discovery::Member;
pub use self::sentinel::MasterChoice;
use self::{
    blocking::Queues,
    changes::{Changes, EngineHooks},
    clients::{Clients, Signal},
    discovery::Discovery,
    pubsub::Broker,
    session::Session,
    settings::Settings,
    socket::Socket,
    stats::Stats,
    tracking::Tracking,
};

/// The Redis release whose behavior this frontend follows. Libraries select features by it.
const REDIS_VERSION: &str = "7.0.15";
const HANDSHAKE_TIME: Duration = Duration::from_secs(10);

/// The state that the connections of all threads share.
pub struct Server {
    port: u16,
    started: Instant,
    seats: Arc<Seats>,
    /// One for each thread.
    stats: Vec<Arc<Stats>>,
    clients: Clients,
    queues: Queues,
    scripts: script::Scheduler,
    broker: Broker,
    barrier: pubsub::Barrier,
    thresholds: admin::Thresholds,
    usage: admin::UsageCache,
    settings: Settings,
    changes: Changes,
    tracking: Arc<Tracking>,
    monitors: admin::Monitors,
    slow_log: admin::SlowLog,
    rate: stats::Rate,
    /// Set if the node has a discovery port.
    discovery: OnceLock<Discovery>,
    version: OnceLock<String>,
}

impl Server {
    /// A server for at most `connections_max` connections. `INFO` reports the port.
    pub fn new(port: u16, threads: usize, connections_max: usize) -> Arc<Server> {
        Arc::new(Server {
            port,
            started: Instant::now(),
            scripts: Default::default(),
            seats: Seats::new(threads, connections_max),
            stats: (0..threads).map(|_| Arc::default()).collect(),
            clients: Clients::default(),
            queues: Queues::default(),
            broker: Broker::default(),
            barrier: pubsub::Barrier::default(),
            thresholds: admin::Thresholds::default(),
            usage: admin::UsageCache::default(),
            settings: Settings::default(),
            changes: Changes::default(),
            tracking: Arc::default(),
            monitors: admin::Monitors::default(),
            slow_log: admin::SlowLog::default(),
            rate: stats::Rate::default(),
            discovery: OnceLock::new(),
            version: OnceLock::new(),
        })
    }

    /// Makes HELLO and INFO report another version of Redis.
    pub fn set_version(&self, version: String) {
        self.version.get_or_init(|| version);
    }

    fn version(&self) -> &str {
        self.version.get().map_or(REDIS_VERSION, String::as_str)
    }

    /// Makes this node a member of the emulated Redis Cluster, and a Sentinel for masters with these names.
    pub fn enable_discovery(
        &self,
        own: Member,
        is_combined: bool,
        master_names: Vec<String>,
        choice: MasterChoice,
    ) {
        self.discovery.get_or_init(|| Discovery::new(own, is_combined, master_names, choice));
    }

    /// Serves the connections of thread number `place`. See `Seats::serve`. The second listener is that of the discovery port.
    pub async fn serve_ports(
        self: Arc<Server>,
        place: usize,
        (listener, discovery): (TcpListener, Option<TcpListener>),
        handle: Handle,
        access: Access,
    ) {
        let (seats, stats) = (self.seats.clone(), self.stats[place].clone());
        let engine =
            cluster::engine(handle.clone()).with_hooks(Box::new(EngineHooks(self.clone(), stats.clone())));
        let volatile = cluster::volatile_engine(&handle);
        let thread = Rc::new(Thread {
            server: self,
            stats,
            engine,
            volatile,
            handle,
            access,
            habits: Default::default(),
        });
        if place == 0 {
            spawn_local(thread.clone().run_services());
        }
        if let Some(listener) = discovery {
            spawn_local(seats.clone().accept(place, listener, thread.clone()));
        }
        seats.serve(place, listener, thread).await;
    }

    /// Reports the metrics.
    pub fn figures(&self, report: &mut dyn FnMut(Figure)) {
        self.seats.figures("redis", report);
        stats::figures(&self.stats, report);
        let gauge = |name, help, value: usize| Figure::gauge("redis", name, help, value as u64);
        report(gauge("blocked_clients", "Connections waiting in a blocking command", self.clients.blocked()));
        report(gauge(
            "buffer_bytes",
            "Memory of large buffers, queued commands and subscriptions",
            twofold_apinode_common::memory::used(Purpose::RedisBuffers),
        ));
    }
}

/// The state that the connections of one thread share.
struct Thread {
    pub server: Arc<Server>,
    stats: Arc<Stats>,
    engine: Engine,
    /// For messages and leases in the internal database, which no restart has to keep. It never waits for the disks.
    volatile: Engine,
    pub handle: Handle,
    access: Access,
    habits: script::KnownHabits,
}

impl Thread {
    /// Runs the tasks of which a process has one.
    async fn run_services(self: Rc<Thread>) {
        let server = &self.server;
        let discovery = async {
            if let Some(discovery) = server.discovery.get() {
                discovery.run(&self).await;
            }
        };
        tokio::join!(
            server.broker.run(&self.volatile, &self.stats),
            server.settings.follow(&self),
            server.changes.run(&self),
            discovery
        );
    }
}

impl Frontend for Thread {
    const NAME: &'static str = "Redis";

    async fn converse(self: Rc<Thread>, stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        // Pools open connections long before they use them.
        stream.readable().await?;
        let stream = timeout(HANDSHAKE_TIME, self.access.accept(stream, b"redis")).await??;
        let way = Way::of_cache(&stream)?;
        let task = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        let client = self.server.clients.add(way, stream.socket().local_addr()?, task);
        let memory = twofold_apinode_common::memory::connect(
            Self::NAME,
            Some(client.id),
            way.peer,
            stream.peer_name(),
        );
        let certificate = Watch::new(&stream);
        let socket = Socket::new(stream, memory, self.stats.clone());
        let mut session = Session::new(self, client.clone(), socket);
        let close_if_revoked = async {
            certificate.revoked().await;
            // The session ends by itself, because it has to remove its subscriptions.
            client.signal(Signal::Close);
            pending().await
        };
        let requests = pin!(session.serve());
        let requests = deferral::DEFERRAL.scope(Default::default(), requests);
        tokio::select! {
            biased;
            () = close_if_revoked => {}
            () = cluster::CLIENT_ID.scope(client.id, cluster::CALLER.scope(Default::default(), requests)) => {}
        }
        Ok(())
    }

    fn refusal() -> Vec<u8> {
        b"-ERR max number of clients reached\r\n".to_vec()
    }
}
