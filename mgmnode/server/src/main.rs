//! The management node's process.

mod conditions;
mod console;
mod format_file;
mod memory;
mod owner;
mod service;
mod store;

use std::{fmt::Display, path::PathBuf, process::ExitCode, sync::Arc, time::Duration};

use clap::Parser;
use hyper::Request;
use tokio::{net::TcpListener, time};
use tokio_stream::StreamExt;
use tonic::service::interceptor::InterceptedService;
use twofold_grpc::{
    management::{
        conditions_server::ConditionsServer, homes_server::HomesServer, management_server::ManagementServer,
        nodes_server::NodesServer, placement_server::PlacementServer, topology_server::TopologyServer,
        upgrade_server::UpgradeServer,
    },
    transport::{Accepted, GRPC, only_grpc},
};
use twofold_mgmnode::{config, node::ManagementNode};
use twofold_proto::{
    catalog::sql_profile::SqlSettings,
    config::{Address, ClusterConfig, ManagementNodeConfig},
    error::ErrorCode,
    ids::{NodeId, WorkerId},
};
use twofold_runtime::{
    Credentials, Directory, Driver, EXIT_DO_NOT_RESTART, Listener, Mailbox, Metrics,
    audit::{self, Peer},
    clock, http, listener, logging,
    memory::{exit_before_oom, require, sizing},
    resolver, signals, thread,
};

use crate::{
    console::Console,
    owner::{Administration, Message, Process},
    service::Service,
    store::Store,
};

/// Twofold management node: stores the cluster's configuration and catalog, and decides membership.
///
/// Run 1, 3 or 5 of them, each with the same config file and its own persistent directory.
/// All of them must be running for the first start.
/// Data nodes, API nodes and the `twofold` command find the cluster by their addresses.
#[derive(Parser)]
#[command(name = "twofold-mgmnode", version)]
struct Arguments {
    /// Cluster configuration file; `twofold config explain` describes the settings.
    #[arg(long, env = "TWOFOLD_CONFIG", default_value = "twofold.toml")]
    config: PathBuf,
    /// ID of this management node in the configuration file.
    #[arg(long, env = "TWOFOLD_ID", default_value_t = 1)]
    id: u16,
    /// Directory of the metadata store. Never share it between nodes. A node restarted with an empty
    /// directory does not participate until all other management nodes have reported their Raft state.
    #[arg(long, env = "TWOFOLD_DIR")]
    dir: PathBuf,
    /// Address to listen on instead of the configured host (0.0.0.0 for all interfaces).
    #[arg(long, env = "TWOFOLD_BIND", value_name = "HOST")]
    bind: Option<String>,
    /// This node's certificate directory, created by `twofold certs`. Use it on all nodes or on none.
    #[arg(long, env = "TWOFOLD_TLS", value_name = "DIR")]
    tls: Option<PathBuf>,
    /// File with the secret that all nodes and native clients of a cluster without TLS must know
    #[arg(long, env = "TWOFOLD_SECRET_FILE", value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// To enable --tls or --secret-file in a running cluster, restart all nodes with allow, then prefer, then require
    #[arg(long, env = "TWOFOLD_AUTH_MODE", value_name = "MODE", default_value = "require")]
    auth_mode: twofold_runtime::AuthMode,
    /// Append management commands to this file, as JSON lines
    #[arg(long, env = "TWOFOLD_AUDIT_LOG", value_name = "FILE")]
    audit_log: Option<PathBuf>,
    /// Allow non-loopback addresses without TLS: anyone who can reach the node can read and change everything.
    #[arg(long, env = "TWOFOLD_INSECURE")]
    insecure: bool,
    /// Availability zone of this machine, such as eu-west-1a.
    #[arg(long, env = "TWOFOLD_ZONE", value_name = "NAME", value_parser = twofold_runtime::zone_name)]
    zone: Option<String>,
    /// Accept only TCP connections. By default, nodes and clients on the same machine connect through a Unix socket.
    #[arg(long, env = "TWOFOLD_TCP_ONLY")]
    tcp_only: bool,
    /// Log format: text or json.
    #[arg(long, env = "TWOFOLD_LOG_FORMAT", default_value_t)]
    log_format: logging::Format,
    /// Log level: error, warn, info, debug, trace, or levels per module.
    #[arg(long, env = "TWOFOLD_LOG", default_value = "info")]
    log: String,
}

/// How often the machine is told what the wall clock says.
const WALL_CLOCK_EVERY: Duration = Duration::from_secs(1);

/// Why the process ends.
struct Failure {
    code: u8,
    text: String,
}

/// A failure that starting again would not mend.
fn setting(error: impl Display) -> Failure {
    Failure { code: EXIT_DO_NOT_RESTART, text: error.to_string() }
}

fn failure(error: impl Display) -> Failure {
    Failure { code: 1, text: error.to_string() }
}

fn main() -> ExitCode {
    twofold_docgen::run_if_requested::<Arguments>();
    twofold_runtime::files::create_privately();
    let arguments = Arguments::parse();
    if let Err(code) = logging::init_node(arguments.log_format, &arguments.log) {
        return code;
    }
    match run(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure { code, text }) => {
            tracing::error!("{text}");
            ExitCode::from(code)
        }
    }
}

/// The config, and the part of it that is this node's.
fn read_config(arguments: &Arguments) -> Result<(ClusterConfig, SqlSettings, ManagementNodeConfig), Failure> {
    let file = arguments.config.display().to_string();
    let text =
        std::fs::read_to_string(&arguments.config).map_err(|error| setting(format!("{file}: {error}")))?;
    let (config, sql) = config::read_with_sql(&file, &text).map_err(setting)?;
    let own = config.management_nodes.iter().find(|node| node.id == NodeId(arguments.id));
    let ids: Vec<String> = config.management_nodes.iter().map(|node| node.id.to_string()).collect();
    let missing =
        || setting(format!("{file} has no [[mgm]] with id = {}; it has {}", arguments.id, ids.join(", ")));
    let own = own.cloned().ok_or_else(missing)?;
    Ok((config, sql, own))
}

fn run(arguments: &Arguments) -> Result<(), Failure> {
    let (config, sql, own) = read_config(arguments)?;
    let host = arguments.bind.as_ref().unwrap_or(&own.address.host);
    let address = Address { host: host.clone(), port: own.address.port };
    require(sizing::MANAGEMENT_NODE_MIN).map_err(setting)?;
    exit_before_oom("raise the limit").map_err(failure)?;
    config.management_nodes.iter().for_each(|node| resolver::prefetch(&node.address.to_string()));
    let credentials = Credentials::load(arguments.tls.as_deref()).map_err(setting)?;
    let credentials =
        credentials.with_secret(arguments.secret_file.as_deref(), arguments.auth_mode).map_err(setting)?;
    audit::open(arguments.audit_log.as_deref(), arguments.id).map_err(setting)?;
    let runtime = thread::runtime().map_err(failure)?;
    // First of all: a second process for this id must not vote.
    let bind = |port| runtime.block_on(listener::bind_when_available(host, port)).map_err(setting);
    let (socket, web) = (bind(own.address.port)?, bind(own.web_port)?);
    for port in [&socket, &web] {
        credentials.allow(port.local_addr().map_err(failure)?, arguments.insecure).map_err(setting)?;
    }
    let (store, stored) = Store::open(&arguments.dir).map_err(|error| match error.kind() {
        std::io::ErrorKind::Unsupported => setting(error),
        _ => failure(error),
    })?;
    let machine = ManagementNode::new(config, NodeId(arguments.id), clock::incarnation(), &stored).map_err(
        |error| match error.code {
            ErrorCode::BadConfig | ErrorCode::NotSupported => setting(error),
            _ => failure(error),
        },
    )?;
    let machine = machine.with_sql_settings(sql);
    let config = machine.node_lists().clone();
    let directory = Directory::with_credentials(credentials.clone()).with_zone(arguments.zone.as_deref());
    directory.publish(&config);
    let mailbox = Mailbox::new();
    let administration = Administration::new(mailbox.clone(), config.clone());
    let process =
        Process::new(store, mailbox.clone(), &administration, directory.clone()).map_err(failure)?;
    let (metrics, own) = (Metrics::new(), credentials.clone());
    metrics.ask(move |tell| own.figures(tell));
    let routes = directory.clone();
    metrics.ask(move |tell| routes.figures(tell));
    let register = metrics.driver("register");
    let listener = Listener::new([(WorkerId::NODE, mailbox.door())])
        .with_credentials(credentials.clone())
        .with_tcp_only(arguments.tcp_only)
        .with_relay(NodeId(arguments.id), directory.clone());
    let machine_mailbox = mailbox.clone();
    let machine = thread::spawn("register", move || {
        Driver::new(machine, process, machine_mailbox, directory, register).run()
    })
    .map_err(failure)?;
    tracing::info!("listening on {address}");
    let service = Arc::new(Service::new(credentials.clone(), administration));
    let (console, events) = Console::new(&config, &credentials, service.clone());
    let pages = move |request: Request<_>| {
        let (metrics, console) = (metrics.clone(), console.clone());
        async move {
            match request.uri().path() {
                "/metrics" => metrics.answer(&request),
                _ => console.answer(request).await,
            }
        }
    };
    let beside = async {
        tokio::select! {
            () = http::serve((web, credentials.clone()), pages) => (),
            () = credentials.clone().follow() => (),
            () = events => (),
            () = tell_time(&mailbox) => (),
        }
    };
    let served = runtime.block_on(serve(socket, listener, service, beside));
    runtime.shutdown_background();
    served?;
    mailbox.stop();
    match machine.join() {
        Ok(ended) => ended.map_err(failure),
        Err(_) => Err(failure("the metadata store thread panicked")),
    }
}

/// Tells the machine what the wall clock says.
async fn tell_time(mailbox: &Mailbox<Message>) {
    let mut ticks = time::interval(WALL_CLOCK_EVERY);
    loop {
        ticks.tick().await;
        // A machine that has ended needs it no more.
        let _ = mailbox.send(Message::WallClock(clock::wall_clock_ms()));
    }
}

/// Lets nodes and people in until the system asks to stop.
async fn serve(
    socket: TcpListener,
    mut listener: Listener,
    service: Arc<Service>,
    beside: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let mut stop = signals::StopRequests::catch().map_err(failure)?;
    let others = listener.others(GRPC).map(|stream| {
        stream.map(|stream| {
            let peer = Peer::of(&stream);
            Accepted::new(stream, peer)
        })
    });
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(twofold_grpc::DESCRIPTORS)
        .build_v1()
        .map_err(failure)?;
    let people = tonic::transport::Server::builder()
        .add_service(reflection)
        .add_service(InterceptedService::new(ConditionsServer::from_arc(service.clone()), only_grpc))
        .add_service(InterceptedService::new(NodesServer::from_arc(service.clone()), only_grpc))
        .add_service(InterceptedService::new(HomesServer::from_arc(service.clone()), only_grpc))
        .add_service(InterceptedService::new(PlacementServer::from_arc(service.clone()), only_grpc))
        .add_service(InterceptedService::new(TopologyServer::from_arc(service.clone()), only_grpc))
        .add_service(InterceptedService::new(UpgradeServer::from_arc(service.clone()), only_grpc))
        .add_service(InterceptedService::new(ManagementServer::from_arc(service), only_grpc))
        .serve_with_incoming(others);
    tokio::select! {
        () = listener.serve(socket) => Err(failure("the listener stopped unexpectedly")),
        ended = people => Err(failure(format!("the gRPC server stopped unexpectedly: {ended:?}"))),
        () = beside => Err(failure("the web server or the clock task stopped unexpectedly")),
        () = stop.next() => Ok(()),
    }
}
