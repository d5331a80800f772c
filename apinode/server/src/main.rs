//! The API node's program.

mod arguments;
mod combined;

use std::{
    io, net::SocketAddr, path::PathBuf, pin::pin, process::ExitCode, sync::Arc,
    thread::available_parallelism, time::Duration,
};

use clap::Parser;
use tokio::{
    net::{TcpListener, TcpSocket},
    sync::{mpsc, watch},
    task::spawn_local,
    time,
};
use twofold_apinode_common::{
    auth::{self, Authenticator, access::Access, certificate::Certificate, limits},
    durations, memory as accounts,
    monitor::Monitor,
};
use twofold_apinode_mysql::{self as sql, triggers::Triggers};
use twofold_apinode_redis as redis;
use twofold_apinode_server::{
    cluster, grpc, heartbeat, http::Server as HttpServer, memcached, replication, web::Web,
};
use twofold_client_driver::{
    admission::Admission,
    connect::{self, Connect, Message, connect_evaluating},
    handle::SharedTables,
};
use twofold_cluster_client::client::Bounds;
use twofold_datanode_server::{Failure, Frontends, Host, LocalNode};
use twofold_proto::{
    Durability,
    config::{ApiNodeConfig, ClusterConfig},
    ids::{Endpoint, Incarnation, NodeId, WorkerId},
};
use twofold_runtime::{
    Credentials, Directory, Mailbox, Metrics, bootstrap, descriptors, http, listener, logging,
    memory::{
        self, Limit,
        sizing::{API_NODE_MIN, ApiBudgets},
    },
    metrics::DriverMetrics,
    panics,
    signals::StopRequests,
    thread, tls,
};
use twofold_sql_wire::password::StoredPassword;

use arguments::{Arguments, DiscoveryPort};

/// Statements and rows are many small pieces of memory: a quarter of an SQL thread's time with the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Connections that the system keeps for a thread until they are accepted.
const BACKLOG: u32 = 1024;
/// Descriptors of the process beside those of memcached's and SQL's clients: of gRPC's, of data nodes, of files.
const OTHER_DESCRIPTORS: u64 = 2048;
/// How long a node that was asked to stop waits for its answers.
const STOP_TIME: Duration = Duration::from_secs(10);
/// How long it then lets gRPC connections deliver their last responses. Streams and idle clients can keep them open.
const DELIVERY_TIME: Duration = Duration::from_millis(200);

fn main() -> ExitCode {
    twofold_docgen::run_if_requested::<Arguments>();
    twofold_runtime::files::create_privately();
    let arguments = Arguments::parse();
    if let Err(code) = logging::init_node(arguments.log_format, &arguments.log) {
        return code;
    }
    let Some(data_node) = arguments.combined.data_node else {
        // The exit codes of an API node do not distinguish a port that is in use.
        let report = |failure| match failure {
            Failure::PortTaken(text) => Failure::Setting(text).report(),
            other => other.report(),
        };
        return run(&arguments, None).map_or_else(report, |()| ExitCode::SUCCESS);
    };
    match arguments.data_node(data_node) {
        Ok(data_node) => {
            let id = NodeId(arguments.id);
            let frontends = Frontends { id, run: Box::new(move |host| run(&arguments, Some(host))) };
            twofold_datanode_server::run(&data_node, Some(frontends))
        }
        Err(failure) => failure.report(),
    }
}

/// Runs the API node, alone or beside the data node of a `host`.
fn run(arguments: &Arguments, host: Option<Host>) -> Result<(), Failure> {
    durations::log_slow(Duration::from_millis(arguments.slow_ms));
    let credentials = Credentials::load(arguments.tls.as_deref())
        .and_then(|credentials| {
            credentials.with_secret(arguments.secret_file.as_deref(), arguments.auth_mode)
        })
        .map_err(Failure::Setting)?;
    twofold_runtime::audit::open(arguments.audit_log.as_deref(), arguments.id).map_err(Failure::Setting)?;
    if let Some(path) = &arguments.key_file {
        replication::decrypt_with(path).map_err(Failure::Setting)?;
    }
    // Refuses a bad directory without waiting for the management nodes.
    arguments.spill_dir.clone().map(|dir| arguments.spill_in(dir)).transpose()?;
    let config = match &host {
        Some(host) => host.config.clone(),
        None => Arc::new(bootstrap::learn_config(&arguments.mgm, &credentials, NodeId(arguments.id))),
    };
    let section = arguments.section(&config)?;
    thread::run(|| live(arguments, &credentials, &config, &section, host))?
}

/// Where requests to stop come from.
enum Stops {
    Signals(StopRequests),
    DataNode(mpsc::UnboundedReceiver<()>),
}

impl Stops {
    async fn next(&mut self) {
        match self {
            Stops::Signals(signals) => signals.next().await,
            Stops::DataNode(requests) => _ = requests.recv().await,
        }
    }
}

/// What differs in a combined node.
struct Placement {
    data_node: Option<LocalNode>,
    memory: Option<Limit>,
}

/// A thread's cluster client, before it runs.
struct ClientSetup {
    /// For the thread that renews the leases of replication links, which follows the others in number.
    for_leases: Connect,
    connect: Connect,
    bounds: Bounds,
    metrics: DriverMetrics,
    admission: Admission,
    data_node: Option<LocalNode>,
    /// Takes its session, for which heartbeats are then sent.
    heartbeats: Mailbox<Incarnation>,
}

/// The sockets of one thread: bound, not listening yet.
struct Sockets {
    grpc: TcpSocket,
    memcached: TcpSocket,
    sql: TcpSocket,
    redis: Option<TcpSocket>,
    redis_discovery: Option<TcpSocket>,
    http: Option<TcpSocket>,
}

/// What all threads serve with.
#[derive(Clone)]
struct Servers {
    auth: Arc<Authenticator>,
    memcached: Arc<memcached::Server>,
    sql: Arc<sql::Server>,
    redis: Arc<redis::Server>,
    http: Arc<HttpServer>,
    monitor: Monitor,
    web: Arc<Web>,
    choices: Choices,
    /// Whether the node has been asked to stop.
    is_stopping: watch::Sender<bool>,
}

/// The durability of each protocol's requests that choose none. SQL's belongs to its sessions.
#[derive(Clone, Copy)]
struct Choices {
    grpc: Option<Durability>,
    http: Option<Durability>,
    redis: Option<Durability>,
    memcached: Option<Durability>,
}

/// What a thread tells the process.
enum Report {
    Serves,
    Ended(Result<(), String>),
}

async fn live(
    arguments: &Arguments,
    credentials: &Credentials,
    config: &Arc<ClusterConfig>,
    section: &ApiNodeConfig,
    host: Option<Host>,
) -> Result<(), Failure> {
    let metrics = Metrics::new();
    let port = listener::bind_when_available(&section.host, section.metrics_port)
        .await
        .map_err(Failure::of_binding)?;
    credentials.allow(port.local_addr()?, arguments.insecure).map_err(Failure::Setting)?;
    spawn_local(credentials.clone().follow());
    // `section.host` may have been replaced by --bind.
    let configured = config.api_nodes.iter().find(|node| node.id == section.id).unwrap_or(section);
    let web = Web::new(metrics.clone(), credentials, configured.host.clone());
    let pages = web.clone();
    spawn_local(http::serve((port, credentials.clone()), move |request| pages.clone().answer(request)));
    let sockets = bind_frontends(section, arguments.discovery_port(section)?).await?;
    let (placement, mut stops, started) = match host {
        Some(Host { node, memory, started, stops, .. }) => {
            (Placement { data_node: Some(node), memory }, Stops::DataNode(stops), Some(started))
        }
        None => {
            let memory = memory::require(API_NODE_MIN).map_err(Failure::Setting)?;
            memory::exit_before_oom("raise the limit, or lower --max-connections")?;
            // Only now, so that a signal ends the wait for a port.
            (Placement { data_node: None, memory }, Stops::Signals(StopRequests::catch()?), None)
        }
    };
    let (mailboxes, mut reports, is_stopping) =
        start(arguments, credentials, config, section, sockets, (&metrics, web), placement)?;
    // A data node that has failed meanwhile ends the process.
    started.into_iter().for_each(|started| _ = started.send(()));
    let threads = mailboxes.len();
    let (mut serving, mut running) = (0, threads);
    let mut deadline = None;
    while running > 0 {
        let stop_time = async {
            match deadline {
                Some(deadline) => time::sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            Some(report) = reports.recv() => match report {
                Report::Serves => {
                    serving += 1;
                    if serving == threads {
                        let (id, ports) = (section.id, describe_ports(section));
                        tracing::info!("node {id} of cluster '{}' serves {ports}, with {threads} threads", config.name);
                    }
                }
                Report::Ended(Ok(())) => running -= 1,
                Report::Ended(Err(text)) => return Err(Failure::System(text)),
            },
            () = stops.next() => {
                if deadline.replace(time::Instant::now() + STOP_TIME).is_some() {
                    return Err(Failure::System("second stop signal received: exiting without finishing requests".into()));
                }
                tracing::info!("stopping: finishing in-flight requests first");
                is_stopping.send_replace(true);
                for mailbox in &mailboxes {
                    // One that has ended needs not be told.
                    let _ = mailbox.send(Message::Stop);
                }
            }
            () = stop_time => {
                let text = format!("requests still in flight after {STOP_TIME:?}: exiting anyway");
                return Err(Failure::System(text));
            }
        }
    }
    Ok(())
}

fn describe_ports(section: &ApiNodeConfig) -> String {
    let ports = [
        ("gRPC", Some(section.grpc_port)),
        ("memcached", Some(section.memcached_port)),
        ("SQL", Some(section.sql_port)),
        ("Redis", section.redis_port),
        ("HTTP", section.http_port),
    ];
    let describe = |(name, port): (&str, Option<u16>)| Some(format!("{name} on {}:{}", section.host, port?));
    ports.into_iter().filter_map(describe).collect::<Vec<_>>().join(", ")
}

type Started = (Vec<Mailbox<Message>>, mpsc::UnboundedReceiver<Report>, watch::Sender<bool>);

/// Starts the threads.
fn start(
    arguments: &Arguments,
    credentials: &Credentials,
    config: &Arc<ClusterConfig>,
    section: &ApiNodeConfig,
    sockets: Vec<Sockets>,
    (metrics, web): (&Metrics, Arc<Web>),
    Placement { data_node, memory }: Placement,
) -> Result<Started, Failure> {
    let threads = sockets.len() as u16;
    let bounds = apply_memory_limit(memory, threads);
    let of = |protocols: u64| protocols * arguments.max_connections as u64 + OTHER_DESCRIPTORS;
    let protocols = 2 + section.optional_ports().count() as u64;
    // The protocols rarely reach their limits together, so enough for one will do where there cannot be more.
    let allowed = (2..=protocols).rev().find_map(|count| descriptors::allow(of(count)).ok());
    if let Err(error) = allowed.map_or_else(|| descriptors::allow(of(1)), Ok) {
        let needed = of(1);
        tracing::warn!(
            "cannot raise the open file limit to {needed} ({error}); see ulimit -n and --max-connections"
        );
    }
    let memcached = memcached::Server::new(section.memcached_port, threads.into(), arguments.max_connections);
    let settings = arguments.auth(credentials)?;
    // Without one of their own, clients are shown that of the node.
    let of_node = credentials.dir().map(|dir| dir.join(tls::CERTIFICATE));
    let shown = settings
        .certificate
        .clone()
        .filter(|_| arguments.tls_cert.is_some() && arguments.tls_cert != of_node);
    let own = credentials.clone();
    metrics.ask(move |tell| {
        own.figures(tell);
        shown.iter().for_each(|certificate| certificate.figures(tell));
    });
    let auth = Authenticator::new(settings);
    sql::set_node_id(arguments.id);
    let sql = sql::Server::with_resources(
        threads.into(),
        arguments.max_connections,
        auth.clone(),
        arguments.resources()?,
    );
    web.start(sql.clone(), threads.into());
    let mut hosts = arguments.http_hosts.clone();
    hosts.extend(config.api_node(section.id).map(|node| node.host.clone()));
    let request_bytes = bounds.bytes.saturating_mul(threads.into());
    let http = HttpServer::new(threads.into(), arguments.max_connections, hosts, request_bytes);
    let requests = http.clone();
    metrics.ask(move |tell| requests.figures(tell));
    let redis =
        redis::Server::new(section.redis_port.unwrap_or(0), threads.into(), arguments.max_connections);
    arguments.redis_reported_version.iter().for_each(|version| redis.set_version(version.clone()));
    if let Some((port, redis_port)) = arguments.discovery_port(section)?.zip(section.redis_port) {
        let host = arguments
            .redis_announce_host
            .clone()
            .unwrap_or_else(|| config.api_node(section.id).unwrap_or(section).host.clone());
        redis.enable_discovery(
            redis::Member { id: section.id.0, host, port, redis_port },
            data_node.is_some(),
            arguments.redis_sentinel_names.clone(),
            arguments.redis_sentinel_master,
        );
    }
    let commands = redis.clone();
    metrics.ask(move |tell| commands.figures(tell));
    let choices = Choices {
        grpc: arguments.grpc_durability,
        http: arguments.http_durability,
        redis: arguments.redis_durability,
        memcached: arguments.memcached_durability,
    };
    let servers = Servers {
        auth,
        memcached,
        sql,
        redis,
        http,
        monitor: Monitor::default(),
        web,
        choices,
        is_stopping: watch::Sender::new(false),
    };
    let (items, statements) = (servers.memcached.clone(), servers.sql.clone());
    metrics.ask(move |tell| items.figures(tell));
    metrics.ask(move |tell| statements.figures(tell));
    metrics.ask(durations::figures);
    metrics.ask(panics::figures);
    metrics.ask(accounts::figures);
    spawn_local(accounts::watch_connections());
    let monitor = servers.monitor.clone();
    metrics.ask(move |tell| monitor.figures(tell));
    metrics.ask(grpc::changes::figures);
    grpc::changes::limit_subscriptions(arguments.max_subscriptions);
    let mut directory = Directory::with_credentials(credentials.clone()).with_zone(arguments.zone.as_deref());
    if let Some(data_node) = &data_node {
        directory = directory.beside(&data_node.directory);
    }
    let (tables, admission) = (SharedTables::new(), Admission::default());
    let door = admission.clone();
    metrics.ask(move |tell| door.figures(tell));
    directory.publish(config);
    let routes = directory.clone();
    metrics.ask(move |tell| routes.figures(tell));
    tables.map_keys(&config.memcached);
    // It serves no requests, so its metrics would only dilute those of the threads.
    let heartbeats =
        heartbeat::start(section.id, config, directory.clone(), Metrics::new().driver("heartbeat"));
    let (report, reports) = mpsc::unbounded_channel();
    let mut mailboxes = Vec::new();
    for (place, sockets) in (0..).zip(sockets) {
        let mailbox = Mailbox::new();
        mailboxes.push(mailbox.clone());
        let connect = Connect {
            own: Endpoint::new(section.id, WorkerId(place)),
            config: config.clone(),
            directory: directory.clone(),
            tables: tables.clone(),
            mailbox,
        };
        let name = format!("api{place}");
        let own = Endpoint::new(section.id, WorkerId(threads));
        let client = ClientSetup {
            for_leases: Connect { own, mailbox: Mailbox::new(), ..connect.clone() },
            connect,
            bounds,
            metrics: metrics.driver(&name),
            admission: admission.of_another_thread(),
            data_node: data_node.clone(),
            heartbeats: heartbeats.clone(),
        };
        let (servers, report) = (servers.clone(), report.clone());
        thread::spawn(&name, move || async move {
            let ended = serve(client, sockets, servers, &report).await;
            // The process that does not listen any more is about to end.
            let _ = report.send(Report::Ended(ended.map_err(|error| error.to_string())));
        })?;
    }
    Ok((mailboxes, reports, servers.is_stopping))
}

/// Sizes the budgets to the memory limit, if there is one. Returns those of each thread's client.
fn apply_memory_limit(limit: Option<Limit>, threads: u16) -> Bounds {
    let mut bounds = Bounds::default();
    if let Some(limit) = limit {
        tracing::info!("the memory limit is {limit}");
        let budgets = ApiBudgets::new(limit.bytes, threads);
        limits::limit_statement_memory(budgets.statements);
        accounts::limit_requests(limit.bytes);
        bounds.bytes = bounds.bytes.min(budgets.requests);
        bounds.result_bytes = bounds.result_bytes.min(budgets.results);
    }
    bounds
}

/// Binds the sockets of all threads.
async fn bind_frontends(
    section: &ApiNodeConfig,
    discovery_port: Option<u16>,
) -> Result<Vec<Sockets>, Failure> {
    let cores = || available_parallelism().map_or(1, |cores| cores.get() as u16);
    let threads = if section.threads > 0 { section.threads } else { cores() };
    let bind = async |port| -> Result<Vec<TcpSocket>, Failure> {
        // Only a socket that does not share its port notices another API node there. It is closed at once.
        let address = listener::bind_when_available(&section.host, port)
            .await
            .map_err(Failure::of_binding)?
            .local_addr()?;
        Ok((0..threads).map(|_| bind_shared(address)).collect::<io::Result<_>>()?)
    };
    let grpc = bind(section.grpc_port).await?;
    let memcached = bind(section.memcached_port).await?;
    let sql = bind(section.sql_port).await?;
    let optional = async |port| match port {
        Some(port) => bind(port).await,
        None => Ok(Vec::new()),
    };
    let (mut redis, mut http) = (optional(section.redis_port).await?, optional(section.http_port).await?);
    let mut redis_discovery = optional(discovery_port).await?;
    let all = grpc.into_iter().zip(memcached).zip(sql);
    Ok(all
        .map(|((grpc, memcached), sql)| Sockets {
            grpc,
            memcached,
            sql,
            redis: redis.pop(),
            redis_discovery: redis_discovery.pop(),
            http: http.pop(),
        })
        .collect())
}

fn bind_shared(address: SocketAddr) -> io::Result<TcpSocket> {
    let named =
        |error: io::Error| io::Error::new(error.kind(), format!("cannot listen on {address}: {error}"));
    let open = || {
        let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        socket.set_reuseaddr(true)?;
        socket.set_reuseport(true)?;
        // Connections have this from their listener: one whose client's host is gone ends.
        socket.set_keepalive(true)?;
        socket.bind(address)?;
        Ok(socket)
    };
    open().map_err(named)
}

/// What a thread does: its client, and, once the cluster serves, its listeners.
async fn serve(
    ClientSetup { connect: own, bounds, metrics, admission, data_node, heartbeats, for_leases }: ClientSetup,
    sockets: Sockets,
    servers: Servers,
    report: &mpsc::UnboundedSender<Report>,
) -> Result<(), Box<dyn std::error::Error>> {
    let (node, place) = (own.own.node, own.own.worker.0.into());
    let account = accounts::thread_account(bounds.result_bytes);
    let (driver, handle) = connect_evaluating(
        own,
        bounds,
        metrics,
        Some(account),
        Some(|| Box::new(twofold_expr::program::RowExpressions::default())),
        data_node.map(|node| connect::LocalNode { life: node.life, workers: Box::new(node.latches) }),
    );
    // Without the main thread, the process is about to end.
    _ = heartbeats.send(driver.local().machine().session());
    let handle = handle.with_admission(admission);
    spawn_local(servers.sql.clone().watch_transactions(driver.local()));
    let listen = async {
        let prepared = cluster::prepare(&handle).await;
        spawn_local(cluster::prepare_others(handle.clone(), prepared));
        let token_key = servers.auth.token_key().clone();
        token_key.load(&handle).await;
        if place == 0 {
            spawn_local(token_key.follow(handle.clone()));
            spawn_local(servers.monitor.follow(handle.clone()));
            spawn_local(replication::supervise_with_sql(
                handle.clone(),
                node,
                Some((servers.sql.clone(), for_leases)),
            ));
        }
        let (access, choices) = (Access::new(servers.auth, handle.clone()), servers.choices);
        let items = sockets.memcached.listen(BACKLOG)?;
        spawn_local(servers.memcached.serve(
            place,
            items,
            handle.with_durability(choices.memcached),
            access.with_durability(choices.memcached),
            Triggers::new(servers.sql.clone(), handle.clone()),
        ));
        let statements = sockets.sql.listen(BACKLOG)?;
        spawn_local(servers.sql.clone().serve(place, statements, handle.clone()));
        if let Some(socket) = sockets.redis {
            let listeners = (
                socket.listen(BACKLOG)?,
                sockets.redis_discovery.map(|socket| socket.listen(BACKLOG)).transpose()?,
            );
            spawn_local(servers.redis.serve_ports(
                place,
                listeners,
                handle.with_durability(choices.redis),
                access.clone(),
            ));
        }
        if let Some(socket) = sockets.http {
            let (requests, sql) = (socket.listen(BACKLOG)?, servers.sql.clone());
            spawn_local(servers.http.serve(
                place,
                requests,
                handle.clone(),
                sql,
                access.with_durability(choices.http),
            ));
        }
        let calls: TcpListener = sockets.grpc.listen(BACKLOG)?;
        let server = grpc::Server::new(handle.clone(), servers.sql, access.with_durability(choices.grpc))?;
        servers.web.add_thread(handle.clone());
        // The process that does not listen any more is about to end.
        let _ = report.send(Report::Serves);
        let stop =
            async move { _ = servers.is_stopping.subscribe().wait_for(|is_stopping| *is_stopping).await };
        Ok::<_, Box<dyn std::error::Error>>(spawn_local(server.serve(calls, stop)))
    };
    let mut client = pin!(driver.run());
    let calls = tokio::select! {
        () = &mut client => return Ok(()),
        listening = listen => listening?,
    };
    client.await;
    _ = time::timeout(DELIVERY_TIME, calls).await;
    Ok(())
}

impl Arguments {
    /// Who may come to the frontends, and how.
    fn auth(&self, credentials: &Credentials) -> Result<auth::Settings, Failure> {
        let own = |name: &str| credentials.dir().map(|dir| dir.join(name));
        let files = self.tls_cert.clone().zip(self.tls_key.clone());
        let certificate = match files.or_else(|| own(tls::CERTIFICATE).zip(own(tls::KEY))) {
            Some((certificate, key)) => {
                let loaded = Certificate::load(certificate, key, own(tls::AUTHORITY));
                let loaded =
                    Arc::new(loaded.map_err(|text| Failure::Setting(format!("TLS for clients: {text}")))?);
                spawn_local(loaded.clone().follow());
                Some(loaded)
            }
            None => None,
        };
        if self.require_tls && certificate.is_none() {
            return Err(Failure::Setting(
                "--require-tls needs a certificate: --tls, or --tls-cert and --tls-key".into(),
            ));
        }
        let (password, require_tls, insecure) = (self.password()?, self.require_tls, self.insecure);
        Ok(auth::Settings { password, certificate, require_tls, insecure })
    }

    /// The memory, disk space and durability of SQL statements.
    fn resources(&self) -> Result<sql::Resources, Failure> {
        let spill = match &self.spill_dir {
            Some(directory) => self.spill_in(directory.clone())?,
            None => sql::Spill::in_default_directory(self.spill_limit),
        };
        Ok(sql::Resources { query_memory: self.query_memory, spill, durability: self.sql_durability })
    }

    fn spill_in(&self, directory: PathBuf) -> Result<sql::Spill, Failure> {
        let name = directory.display().to_string();
        sql::Spill::new(directory, self.spill_limit)
            .map_err(|error| Failure::Setting(format!("--spill-dir {name}: cannot create a file: {error}")))
    }

    /// The password of SQL's user, if it has one.
    fn password(&self) -> Result<Option<StoredPassword>, Failure> {
        let Some(file) = &self.sql_password_file else { return Ok(None) };
        let refused =
            |what: String| Failure::Setting(format!("--sql-password-file {}: {what}", file.display()));
        let text = std::fs::read_to_string(file).map_err(|error| refused(error.to_string()))?;
        match text.lines().next().unwrap_or_default() {
            "" => Err(refused("the first line is empty; it must contain the password".into())),
            password => Ok(Some(StoredPassword::new(password.as_bytes()))),
        }
    }

    /// The Redis discovery port, if there is one.
    fn discovery_port(&self, section: &ApiNodeConfig) -> Result<Option<u16>, Failure> {
        let refused = |cause: &str| Failure::Setting(format!("cannot use --redis-discovery-port: {cause}"));
        let port = match (self.redis_discovery_port, section.redis_port) {
            (None, _) => return Ok(None),
            (_, None) => return Err(refused("this node has no redis_port")),
            (Some(DiscoveryPort::Exactly(port)), _) => port,
            (Some(DiscoveryPort::AboveRedisPort(offset)), Some(port)) => {
                port.checked_add(offset).ok_or_else(|| refused("it exceeds 65535"))?
            }
        };
        section
            .ports()
            .find(|(_, other)| *other == port)
            .map_or(Ok(Some(port)), |(key, _)| Err(refused(&format!("{key} is also {port}"))))
    }

    /// This node's section of the config, with what the command line says instead.
    fn section(&self, config: &ClusterConfig) -> Result<ApiNodeConfig, Failure> {
        let section = config.api_nodes.iter().find(|node| node.id == NodeId(self.id));
        let Some(mut section) = section.cloned() else {
            let ids: Vec<String> = config.api_nodes.iter().map(|node| node.id.to_string()).collect();
            let (id, name) = (self.id, &config.name);
            let known = ids.join(", ");
            return Err(Failure::Setting(format!(
                "node {id} is not an API node of cluster '{name}'; its API nodes are {known}"
            )));
        };
        section.host = self.bind.clone().unwrap_or(section.host);
        section.grpc_port = self.grpc_port.unwrap_or(section.grpc_port);
        section.memcached_port = self.memcached_port.unwrap_or(section.memcached_port);
        section.sql_port = self.sql_port.unwrap_or(section.sql_port);
        section.redis_port = self.redis_port.or(section.redis_port).filter(|&port| port != 0);
        section.http_port = self.http_port.or(section.http_port).filter(|&port| port != 0);
        section.metrics_port = self.metrics_port.unwrap_or(section.metrics_port);
        section.threads = self.threads.unwrap_or(section.threads);
        // The listeners use SO_REUSEPORT, so two protocols on one port would each get some of its connections.
        for (index, (key, port)) in section.ports().enumerate().filter(|(_, (_, port))| *port != 0) {
            if let Some((other, _)) = section.ports().take(index).find(|(_, other)| *other == port) {
                return Err(Failure::Setting(format!(
                    "{key} and {other} are both {port}; change one of them"
                )));
            }
        }
        Ok(section)
    }
}
