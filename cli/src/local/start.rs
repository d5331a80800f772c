//! Starting nodes, and waiting until they serve.

use std::{
    ffi::OsStr,
    fs::{self, File, OpenOptions},
    io::{Read, Seek, SeekFrom},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use tokio::{net::TcpSocket, time::sleep};
use twofold_grpc::{management::ShowResponse, show};
use twofold_mgmnode::status::{self, NodeKind};
use twofold_proto::{config::ClusterConfig, error::ErrorCode, ids::NodeId, sql_profile::SqlProfile};
use twofold_runtime::memory::{LIMIT_VARIABLE, limit, sizing::MIB};

use crate::{certs, client::Failure, connect::credentials};

use super::{
    angel,
    commands::{self, find},
    directory::Directory,
    health,
    layout::Shape,
    memory,
    ports::{self, Port},
    process::Process,
    report::{self, Node},
};

/// Between two looks at the cluster.
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// How much of a log is shown when a node fails.
const LOG_BYTES_SHOWN: u64 = 4096;
const LOG_LINES_SHOWN: usize = 12;

/// How a cluster is started.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The `sql_profile` that it must have.
    pub sql_profile: Option<SqlProfile>,
    /// Its nodes speak TLS.
    pub with_tls: bool,
    /// Without the rows that it has on disk.
    pub initial: bool,
    /// How long it may take.
    pub patience: Duration,
}

/// Starts a cluster.
pub async fn start(path: &Path, shape: &Shape, options: Options) -> Result<(), Failure> {
    let Options { sql_profile, with_tls, initial, patience } = options;
    let mut directory = Directory::make(path)?;
    let config = match directory.existing_config()? {
        Some(config) => {
            let contradictions = shape.contradictions(&config);
            if !contradictions.is_empty() {
                let (dir, what) = (directory.path().display(), contradictions.join("; "));
                return Err(Failure(format!(
                    "{dir} already contains a different cluster: {what}; run `cluster wipe` first, or \
                     use another --dir"
                )));
            }
            config
        }
        None => match new_config(shape, patience).await {
            Ok(text) => directory.create(&super::sql_profile::add_to_file(text, sql_profile))?,
            Err(failure) => {
                directory.abandon();
                return Err(failure);
            }
        },
    };
    let running: Vec<String> = directory.running().into_iter().map(|(name, _)| name).collect();
    if !running.is_empty() {
        let names = running.join(", ");
        return Err(Failure(format!(
            "the cluster is already running: {names}; see `cluster status`, or start a stopped node \
             with `cluster restart NODE`"
        )));
    }
    let reserved = reserve_ports(&config, &ids(&config), patience).await?;
    if with_tls || directory.certificate(certs::CLIENT).is_some() {
        directory.certify(&config)?;
    }
    let mut nodes = Vec::new();
    let started = async {
        for (id, kind, _) in status::nodes(&config) {
            let initial = initial && kind == NodeKind::Data;
            nodes.push(launch(&mut directory, &config, id, kind, &reserved, initial)?);
        }
        wait(&directory, &config, &mut nodes, patience).await?;
        super::sql_profile::ensure(&config, sql_profile, patience).await
    };
    match started.await {
        Ok(()) => {
            print!("{}", report::table(&current(&directory, &config).await));
            if let Some((.., console)) = status::web_addresses(&config).next() {
                println!("\nweb console: {}", credentials().url(&console));
            }
            if let Some(addresses) = report::addresses(&config) {
                println!("{addresses}");
            }
            if let Some(own) = directory.certificate(certs::CLIENT) {
                println!("for `twofold` and other programs: export TWOFOLD_TLS={}", own.display());
            }
            Ok(())
        }
        // To be mended while all run.
        Err(failure) if health::show(&config).await.as_ref().is_some_and(is_lost) => Err(failure),
        Err(failure) => {
            commands::stop_all(&directory, &config).await?;
            Err(failure)
        }
    }
}

/// The `twofold.toml` of a new cluster, if this machine has the memory and the ports for it.
async fn new_config(shape: &Shape, patience: Duration) -> Result<String, Failure> {
    let (config, mut text) = (shape.read()?, shape.config());
    if let Some(limit) = limit().map_err(Failure)?
        && let Some(bytes) = memory::reduced_data_memory(&limit, &config)?
    {
        let setting = format!("data_memory = \"{}MiB\"", bytes / MIB);
        eprintln!("using {setting} to fit the memory limit of {limit}");
        text = text.replacen("[cluster]\n", &format!("[cluster]\n{setting}\n"), 1);
    }
    for Port { key, number, .. } in reserve_ports(&config, &ids(&config), patience).await?.skipped {
        text =
            text.replace(&format!("\n{key} = {number}\n"), &format!("\n# {key} = {number} # was in use\n"));
    }
    Ok(text)
}

/// Starts one node anew.
pub async fn restart(path: &Path, node: &str, initial: bool, patience: Duration) -> Result<(), Failure> {
    let mut directory = Directory::open(path)?;
    let config = directory.config()?;
    let (name, kind) = find(&config, node)?;
    if initial && kind != NodeKind::Data {
        return Err(Failure(format!("cannot use --initial: {name} is not a data node")));
    }
    let manages = |(_, kind, name): (NodeId, NodeKind, String)| {
        kind == NodeKind::Management && directory.process(&name).is_some()
    };
    if kind != NodeKind::Management && !status::nodes(&config).any(manages) {
        return Err(Failure(format!(
            "{name} cannot join because no management node is running; `cluster start` starts all nodes"
        )));
    }
    if kind == NodeKind::Data && directory.process(&name).is_some() {
        guard_last(&current(&directory, &config).await, &name)?;
    }
    if let Some(process) = directory.process(&name) {
        commands::end(&config, &[(name.clone(), process)]).await?;
    }
    let id = status::find(&config, &name).map_err(|error| Failure(error.text))?;
    let reserved = reserve_ports(&config, &[id], patience).await?;
    let launched = launch(&mut directory, &config, id, kind, &reserved, initial)?;
    wait(&directory, &config, &mut [launched], patience).await?;
    let nodes = current(&directory, &config).await;
    match nodes.iter().any(|node| node.id == id && awaits_new_buddy(node, &nodes)) {
        true => println!("{name} has been started, and waits for the other nodes of its new group"),
        false => println!("{name} has been restarted and is serving"),
    }
    Ok(())
}

/// Starts the data nodes of a new group.
pub async fn start_added(path: &Path, ids: &[NodeId], patience: Duration) -> Result<(), Failure> {
    let mut directory = Directory::open(path)?;
    let config = directory.config()?;
    let reserved = reserve_ports(&config, ids, patience).await?;
    let mut nodes = Vec::new();
    for &id in ids {
        nodes.push(launch(&mut directory, &config, id, NodeKind::Data, &reserved, false)?);
    }
    wait(&directory, &config, &mut nodes, patience).await
}

/// Whether the management nodes have lost their register: no waiting helps.
fn is_lost(shown: &ShowResponse) -> bool {
    shown.trouble.starts_with(&ErrorCode::RegisterLost.to_string())
}

fn ids(config: &ClusterConfig) -> Vec<NodeId> {
    status::nodes(config).map(|(id, ..)| id).collect()
}

/// Without the last member of a group the cluster stops.
fn guard_last(nodes: &[Node], name: &str) -> Result<(), Failure> {
    let Some(own) = nodes.iter().find(|node| node.name == name).and_then(|node| node.group) else {
        return Ok(());
    };
    let group: Vec<&Node> = nodes.iter().filter(|node| node.group == Some(own)).collect();
    let is_last = group.iter().all(|node| node.serves() == (node.name == name));
    match is_last {
        true => Err(Failure(format!(
            "{name} is the last serving node of its group: the cluster would be unavailable until it \
             is back; first bring up another node of the group ({})",
            group.iter().map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ")
        ))),
        false => Ok(()),
    }
}

async fn current(directory: &Directory, config: &ClusterConfig) -> Vec<Node> {
    report::nodes(directory, config, health::show(config).await.as_ref())
}

/// The ports of nodes that are about to start.
struct Reserved {
    _sockets: Vec<TcpSocket>,
    /// Optional ports that other programs listen on.
    skipped: Vec<Port>,
}

async fn reserve_ports(
    config: &ClusterConfig,
    ids: &[NodeId],
    patience: Duration,
) -> Result<Reserved, Failure> {
    let mut wanted = ports::all(config, ids);
    let mut taken = ports::faults(wanted.iter().filter(|port| port.is_optional()).cloned().collect());
    taken.retain(|fault| !fault.is_temporary());
    wanted.retain(|port| taken.iter().all(|fault| fault.port != *port));
    let sockets = ports::reserve(wanted, patience).await.map_err(|faults| {
        let lines: String = faults.iter().map(|fault| format!("{fault}\n")).collect();
        Failure(format!("{lines}stop the processes using these ports, or shift all ports with --offset"))
    })?;
    for fault in &taken {
        eprintln!(
            "warning: {fault}; starting without it. To use another port, edit the cluster's twofold.toml"
        );
    }
    Ok(Reserved { _sockets: sockets, skipped: taken.into_iter().map(|fault| fault.port).collect() })
}

/// A node that was started by this command.
struct Launched {
    id: NodeId,
    name: String,
    child: Child,
    log: PathBuf,
    /// Where its log began.
    log_start: u64,
}

/// The binaries are beside this one.
fn binary(kind: NodeKind) -> Result<PathBuf, Failure> {
    let name = match kind {
        NodeKind::Management => "twofold-mgmnode",
        NodeKind::Data => "twofold-datanode",
        NodeKind::Api => "twofold-apinode",
    };
    let path = std::env::current_exe()?.with_file_name(name);
    match path.exists() {
        true => Ok(path),
        false => Err(Failure(format!("{} is missing; install it beside `twofold`", path.display()))),
    }
}

fn launch(
    directory: &mut Directory,
    config: &ClusterConfig,
    id: NodeId,
    kind: NodeKind,
    reserved: &Reserved,
    initial: bool,
) -> Result<Launched, Failure> {
    let name = &status::name(config, id);
    let log = directory.log(name);
    let failed = |path: &Path, error| Failure(format!("{}: {error}", path.display()));
    let output =
        OpenOptions::new().create(true).append(true).open(&log).map_err(|error| failed(&log, error))?;
    let log_start = output.metadata()?.len();
    let management: Vec<String> =
        config.management_nodes.iter().map(|node| node.address.to_string()).collect();
    let binary = binary(kind)?;
    // A data node's program has an angel of its own.
    let mut command = if kind == NodeKind::Data { Command::new(&binary) } else { angel::command(&binary)? };
    command.arg("--id").arg(id.0.to_string());
    match kind {
        NodeKind::Management => command.arg("--config").arg(directory.config_path()),
        NodeKind::Data | NodeKind::Api => command.arg("--mgm").arg(management.join(",")),
    };
    if kind != NodeKind::Api {
        let own = directory.of_node(name);
        fs::create_dir_all(&own).map_err(|error| failed(&own, error))?;
        command.arg("--dir").arg(own);
    }
    for port in reserved.skipped.iter().filter(|port| port.node == *name) {
        command.arg(ports::option(port.key)).arg("0");
    }
    if initial {
        command.arg("--initial");
    }
    if let Some(certificate) = directory.certificate(name) {
        command.arg("--tls").arg(certificate);
    }
    // What was meant for one node by hand is not for all of these.
    for (variable, _) in std::env::vars_os().filter(|(name, _)| is_setting(name)) {
        command.env_remove(variable);
    }
    if let Some(limit) = limit().map_err(Failure)? {
        command.env(LIMIT_VARIABLE, format!("{}MiB", memory::share(&limit, config, kind) / MIB));
    }
    command.envs(credentials().secret_file().map(|file| ("TWOFOLD_SECRET_FILE", file)));
    command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
    // It outlives this command and does not hear the terminal's interrupts.
    let child = command.process_group(0).spawn().map_err(|error| failed(&binary, error))?;
    if let Some(process) = Process::of(child.id()) {
        directory.note(name, process)?;
    }
    Ok(Launched { id, name: name.into(), child, log, log_start })
}

/// Whether a variable of the environment stands for an option of a node, other than logging, security, transport, placement, what Redis clients are told or the limits of SQL statements.
fn is_setting(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    let inherited = [
        "TWOFOLD_SLOW_MS",
        "TWOFOLD_QUERY_MEMORY",
        "TWOFOLD_SPILL_DIR",
        "TWOFOLD_SPILL_LIMIT",
        "TWOFOLD_TCP_ONLY",
        "TWOFOLD_ZONE",
        "TWOFOLD_NODE_DATA_MEMORY",
        "TWOFOLD_AUTH_MODE",
        "TWOFOLD_KEY_FILE",
        "TWOFOLD_AUDIT_LOG",
        "TWOFOLD_NO_IO_URING",
        "TWOFOLD_REDIS_DISCOVERY_PORT",
        "TWOFOLD_REDIS_ANNOUNCE_HOST",
        "TWOFOLD_REDIS_SENTINEL_NAMES",
        "TWOFOLD_REDIS_REPORTED_VERSION",
    ];
    name.starts_with("TWOFOLD_") && !name.starts_with("TWOFOLD_LOG") && !inherited.contains(&&*name)
}

/// A launched node that has exited.
struct Ended {
    id: NodeId,
    has_succeeded: bool,
    /// Its exit status and the end of its log.
    text: String,
}

impl Launched {
    fn ended(&mut self) -> Option<Ended> {
        let status = self.child.try_wait().ok()??;
        let said = self.said().unwrap_or_default();
        let text = format!("{} exited ({status}):\n{said}", self.name);
        Some(Ended { id: self.id, has_succeeded: status.success(), text })
    }

    /// The last lines of its log.
    fn said(&self) -> Option<String> {
        let mut file = File::open(&self.log).ok()?;
        let end = file.metadata().ok()?.len();
        file.seek(SeekFrom::Start(self.log_start.max(end.saturating_sub(LOG_BYTES_SHOWN)))).ok()?;
        let mut bytes = Vec::new();
        file.take(LOG_BYTES_SHOWN).read_to_end(&mut bytes).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        let lines: Vec<&str> = text.lines().collect();
        let shown = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
        Some(shown.iter().map(|line| format!("    {line}")).collect::<Vec<_>>().join("\n"))
    }
}

/// The nodes of a new group become `up` together, so the first one that is started stays `ready`.
fn awaits_new_buddy(node: &Node, nodes: &[Node]) -> bool {
    let group = || nodes.iter().filter(|other| other.group == node.group);
    node.state == "ready" && !group().any(Node::serves) && group().any(|other| other.state == "stopped")
}

/// Waits until these nodes serve.
async fn wait(
    directory: &Directory,
    config: &ClusterConfig,
    launched: &mut [Launched],
    patience: Duration,
) -> Result<(), Failure> {
    let until = Instant::now() + patience;
    loop {
        let ended: Vec<_> = launched.iter_mut().filter_map(Launched::ended).collect();
        let shown = health::show(config).await;
        // The removal of a node group can finish at any time. Its nodes then exit successfully, or fail to start.
        let is_removed = |id: NodeId| {
            config.data_node(id).is_some()
                && shown
                    .as_ref()
                    .is_some_and(|shown| shown.nodes.iter().all(|node| node.id != u32::from(id.0)))
        };
        if let Some(failed) = ended.into_iter().find(|node| !node.has_succeeded && !is_removed(node.id)) {
            return Err(Failure(failed.text));
        }
        if let Some(shown) = shown.as_ref().filter(|shown| is_lost(shown)) {
            return Err(Failure(format!("{}\nthe processes were left running", shown.trouble)));
        }
        let nodes = report::nodes(directory, config, shown.as_ref());
        let is_awaited =
            |node: &&Node| launched.iter().any(|launched| launched.id == node.id) && !is_removed(node.id);
        let mut missing: Vec<String> = nodes
            .iter()
            .filter(is_awaited)
            // A management node with an empty directory waits for all others, which may be to be started after it.
            .filter(|node| !node.serves() && node.state != "empty")
            .filter(|node| !awaits_new_buddy(node, &nodes))
            .map(|node| format!("{} is {}", node.name, node.state))
            .collect();
        if missing.is_empty() {
            for node in &config.api_nodes {
                let awaited = launched.iter().find(|launched| launched.id == node.id);
                if let Some(launched) = awaited
                    && !health::serves(node).await
                {
                    missing.push(format!("{} is not serving clients yet", launched.name));
                }
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        if Instant::now() >= until {
            let (seconds, what) = (patience.as_secs(), missing.join(", "));
            let notes = shown.as_ref().map(show::notes).unwrap_or_default();
            let text = format!("timed out after {seconds} s: {what}; see `cluster logs NODE`\n{notes}");
            return Err(Failure(text.trim_end().into()));
        }
        sleep(LOOK_AGAIN).await;
    }
}
