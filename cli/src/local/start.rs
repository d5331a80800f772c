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
use twofold_mgmnode::status;
use twofold_proto::{
    catalog::sql_profile::SqlProfile,
    config::{ClusterConfig, NodeKind},
    error::ErrorCode,
    ids::NodeId,
};
use twofold_runtime::memory::{LIMIT_VARIABLE, limit, sizing::MIB};

use crate::{certs, client::Failure, connect::credentials};

use super::{
    angel,
    commands::{self, find, find_process},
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
/// The leader usually sets a home within a few milliseconds.
const HOME_TIME: Duration = Duration::from_secs(5);
/// How much of a log is shown when a node fails.
const LOG_BYTES_SHOWN: u64 = 4096;
const LOG_LINES_SHOWN: usize = 12;

/// How a cluster is started.
#[derive(Clone, Debug)]
pub struct Options {
    /// The `sql_profile` that it must have.
    pub sql_profile: Option<SqlProfile>,
    /// It has combined nodes.
    pub combined: bool,
    /// The zones of its nodes, if they are to change.
    pub zones: Vec<String>,
    /// Its nodes speak TLS.
    pub with_tls: bool,
    /// Without the rows that it has on disk.
    pub initial: bool,
    /// How long it may take.
    pub patience: Duration,
}

/// Starts a cluster.
pub async fn start(path: &Path, shape: &Shape, options: Options) -> Result<(), Failure> {
    let Options { sql_profile, combined, zones, with_tls, initial, patience } = options;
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
        None => match new_config(shape, combined, patience).await {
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
    directory.place(|placement| {
        if combined && placement.combined.is_empty() {
            placement.combine(&config)?;
        }
        if !zones.is_empty() {
            placement.assign_zones(&config, &zones);
        }
        Ok(())
    })?;
    let reserved = reserve_ports(&config, &ids(&config), patience).await?;
    if with_tls || directory.certificate(certs::CLIENT).is_some() {
        directory.certify(&config)?;
    }
    let mut nodes = Vec::new();
    let started = async {
        for (id, kind, name) in status::nodes(&config) {
            if directory.placement().host_of(&name) != name {
                continue;
            }
            let initial = initial && kind == NodeKind::Data;
            nodes.push(launch(&mut directory, &config, id, kind, &reserved, initial)?);
        }
        if let Some(notice) = wait(&directory, &config, &mut nodes, patience).await? {
            return Ok(Some(notice));
        }
        await_homes(&directory, &config, patience).await;
        super::sql_profile::ensure(&config, sql_profile, patience).await.map(|()| None)
    };
    match started.await {
        Ok(Some(notice)) => {
            println!("{notice}");
            Ok(())
        }
        Ok(None) => {
            print!("{}", report::table(&current(&directory, &config).await));
            for (data, api) in &directory.placement().combined {
                println!("{data} and {api} are one combined node");
            }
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
async fn new_config(shape: &Shape, combined: bool, patience: Duration) -> Result<String, Failure> {
    let with_failover = shape.read()?.groups() as u16 + 1;
    let shape = Shape { api_nodes: shape.api_nodes.or(combined.then_some(with_failover)), ..shape.clone() };
    let (config, mut text) = (shape.read()?, shape.config());
    if combined {
        super::placement::Placement::default().combine(&config)?;
    }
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

/// Waits until the group of each combined node has a home, so that no first transaction meets that handover. The leader sets it
/// unless partitions are moving.
async fn await_homes(directory: &Directory, config: &ClusterConfig, patience: Duration) {
    let management: Vec<_> = config.management_nodes.iter().map(|node| node.address.clone()).collect();
    let until = Instant::now() + patience.min(HOME_TIME);
    while !directory.placement().combined.is_empty() && Instant::now() < until {
        let Ok(homes) = crate::topology::home::status(&management).await else { return };
        if homes.groups.iter().all(|group| group.combined.is_empty() || group.home.is_some()) {
            return;
        }
        sleep(LOOK_AGAIN).await;
    }
}

/// What a restart makes of a data node.
#[derive(Clone, Debug)]
pub enum Layout {
    /// A combined node with this API node, or with the first separate one.
    Combined(Option<String>),
    /// A data node without frontends.
    Separate,
}

/// The API node that the process of a data node is to have.
fn frontends_for(
    directory: &Directory,
    config: &ClusterConfig,
    nodes: &[Node],
    name: &str,
    layout: Layout,
) -> Result<Option<String>, Failure> {
    let Layout::Combined(wanted) = layout else { return Ok(None) };
    let placement = directory.placement();
    let group = nodes.iter().find(|node| node.name == name).and_then(|node| node.group);
    let mut buddies =
        nodes.iter().filter(|node| node.kind == NodeKind::Data && node.group == group && node.name != name);
    if buddies.all(|buddy| placement.combined.contains_key(&buddy.name)) {
        return Err(Failure(format!(
            "{name} cannot be a combined node: its group must keep a replica without frontends, or a request that crashes them \
             could stop all replicas and lose commits"
        )));
    }
    let wanted = wanted.map(|text| find(config, &text)).transpose()?.map(|(api, _)| api);
    let wanted = wanted.or_else(|| placement.combined.get(name).cloned());
    let is_free = |node: &&Node| {
        node.kind == NodeKind::Api && [name, &node.name].contains(&placement.host_of(&node.name))
    };
    let found = nodes.iter().filter(is_free).find(|node| wanted.as_ref().is_none_or(|api| *api == node.name));
    found.map(|node| Some(node.name.clone())).ok_or_else(|| match wanted {
        Some(api) => Failure(format!("{api} is not a separate API node")),
        None => Failure("there is no separate API node; add one with `twofold node add api`".into()),
    })
}

/// Restarts one node, or both parts of a combined node.
pub async fn restart(
    path: &Path,
    node: &str,
    initial: bool,
    layout: Option<Layout>,
    patience: Duration,
) -> Result<(), Failure> {
    let mut directory = Directory::open(path)?;
    let config = directory.config()?;
    let (name, kind) = find_process(&directory, &config, node)?;
    if layout.is_some() && kind != NodeKind::Data {
        return Err(Failure(format!("cannot use --combined or --separate: {name} is not a data node")));
    }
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
    let stops_data_node = kind == NodeKind::Data && directory.process(&name).is_some();
    let nodes =
        if stops_data_node || layout.is_some() { current(&directory, &config).await } else { Vec::new() };
    if stops_data_node {
        guard_last(&nodes, &name)?;
    }
    let former = directory.placement().combined.get(&name).cloned();
    if matches!(layout, Some(Layout::Separate)) && former.is_none() {
        return Err(Failure(format!("cannot use --separate: {name} is not a combined node")));
    }
    let frontends = match layout {
        Some(layout) => frontends_for(&directory, &config, &nodes, &name, layout)?,
        None => former.clone(),
    };
    for name in frontends.iter().chain([&name]) {
        let running = directory.process(name).map(|process| (name.clone(), process));
        commands::end(&config, running.as_slice()).await?;
    }
    directory.place(|placement| {
        placement.combined.remove(&name);
        placement.combined.extend(frontends.clone().map(|api| (name.clone(), api)));
        Ok(())
    })?;
    let id_of = |name: &String| status::find(&config, name).map_err(|error| Failure(error.text));
    let joined = frontends.clone().filter(|api| Some(api) != former.as_ref());
    let (id, freed) = (id_of(&name)?, former.filter(|api| Some(api) != frontends.as_ref()));
    let starting: Vec<NodeId> =
        [&name].into_iter().chain(&frontends).chain(&freed).map(id_of).collect::<Result<_, _>>()?;
    let reserved = reserve_ports(&config, &starting, patience).await?;
    let mut launched = vec![launch(&mut directory, &config, id, kind, &reserved, initial)?];
    if let Some(api) = &freed {
        launched.push(launch(&mut directory, &config, id_of(api)?, NodeKind::Api, &reserved, false)?);
    }
    if let Some(notice) = wait(&directory, &config, &mut launched, patience).await? {
        println!("{notice}");
        return Ok(());
    }
    await_homes(&directory, &config, patience).await;
    if let Some(api) = freed {
        println!("{api} is a separate node again; `twofold group home --clear GROUP` spreads the primaries");
    }
    if let Some(api) = joined {
        println!("{name} and {api} are one combined node");
        if directory.placement().combined.len() == config.api_nodes.len() {
            println!("no separate API node is left; `twofold node add api` adds one for failover");
        }
    }
    let nodes = current(&directory, &config).await;
    match nodes.iter().any(|node| node.id == id && awaits_new_buddy(node, &nodes)) {
        true => println!("{name} has been started, and waits for the other nodes of its new group"),
        false => println!("{name} has been restarted and is serving"),
    }
    Ok(())
}

/// Starts the data nodes of a new group.
pub async fn start_added(
    path: &Path,
    ids: &[NodeId],
    zones: &[String],
    patience: Duration,
) -> Result<(), Failure> {
    let mut directory = Directory::open(path)?;
    let config = directory.config()?;
    directory.place(|placement| {
        placement.assign_group(&config, ids, zones);
        Ok(())
    })?;
    let reserved = reserve_ports(&config, ids, patience).await?;
    let mut nodes = Vec::new();
    for &id in ids {
        nodes.push(launch(&mut directory, &config, id, NodeKind::Data, &reserved, false)?);
    }
    wait(&directory, &config, &mut nodes, patience).await.map(drop)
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
    /// The API node in its process, if it is a combined node.
    frontends: Option<NodeId>,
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
    // An API node can have been removed from the cluster meanwhile.
    let frontends = directory.placement().combined.get(name);
    let frontends = frontends.and_then(|api| Some((status::find(config, api).ok()?, api.clone())));
    let binary = binary(if frontends.is_some() { NodeKind::Api } else { kind })?;
    // A data node's program has an angel of its own.
    let mut command = if kind == NodeKind::Data { Command::new(&binary) } else { angel::command(&binary)? };
    let (main_id, main_name) = frontends.as_ref().map_or((id, name), |(id, name)| (*id, name));
    command.arg("--id").arg(main_id.0.to_string());
    if frontends.is_some() {
        command.arg("--data-node").arg(id.0.to_string());
        if let Some(certificate) = directory.certificate(name) {
            command.arg("--data-node-tls").arg(certificate);
        }
    }
    if let Some(zone) = directory.placement().zones.get(name) {
        command.arg("--zone").arg(zone);
    }
    match kind {
        NodeKind::Management => command.arg("--config").arg(directory.config_path()),
        NodeKind::Data | NodeKind::Api => command.arg("--mgm").arg(management.join(",")),
    };
    if kind != NodeKind::Api {
        let own = directory.of_node(name);
        fs::create_dir_all(&own).map_err(|error| failed(&own, error))?;
        command.arg("--dir").arg(own);
    }
    for port in reserved.skipped.iter().filter(|port| port.node == *main_name) {
        command.arg(ports::option(port.key)).arg("0");
    }
    if initial {
        command.arg("--initial");
    }
    if let Some(certificate) = directory.certificate(main_name) {
        command.arg("--tls").arg(certificate);
    }
    // What was meant for one node by hand is not for all of these.
    for (variable, _) in std::env::vars_os().filter(|(name, _)| is_setting(name)) {
        command.env_remove(variable);
    }
    if let Some(limit) = limit().map_err(Failure)? {
        let kinds = [kind].into_iter().chain(frontends.as_ref().map(|_| NodeKind::Api));
        let bytes: u64 = kinds.map(|kind| memory::share(&limit, config, kind)).sum();
        command.env(LIMIT_VARIABLE, format!("{}MiB", bytes / MIB));
    }
    command.envs(credentials().secret_file().map(|file| ("TWOFOLD_SECRET_FILE", file)));
    command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
    // It outlives this command and does not hear the terminal's interrupts.
    let child = command.process_group(0).spawn().map_err(|error| failed(&binary, error))?;
    if let Some(process) = Process::of(child.id()) {
        directory.note(name, process)?;
    }
    Ok(Launched { id, frontends: frontends.map(|(id, _)| id), name: name.into(), child, log, log_start })
}

/// Whether a variable of the environment stands for an option of a node, other than logging, security, transport, placement,
/// durability, Redis discovery or the limits of SQL statements.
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
        "TWOFOLD_REDIS_SENTINEL_MASTER",
        "TWOFOLD_REDIS_REPORTED_VERSION",
    ];
    let is_inherited =
        name.starts_with("TWOFOLD_LOG") || name.ends_with("_DURABILITY") || inherited.contains(&&*name);
    name.starts_with("TWOFOLD_") && !is_inherited
}

/// A launched node that has exited.
struct Ended {
    id: NodeId,
    has_succeeded: bool,
    /// Its exit status and the end of its log.
    text: String,
}

impl Launched {
    fn runs(&self, node: NodeId) -> bool {
        self.id == node || self.frontends == Some(node)
    }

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

/// Waits until these nodes serve. In a cluster that awaits its migration, it waits until they run, and returns a notice.
async fn wait(
    directory: &Directory,
    config: &ClusterConfig,
    launched: &mut [Launched],
    patience: Duration,
) -> Result<Option<String>, Failure> {
    let until = Instant::now() + patience;
    let management: Vec<_> = config.management_nodes.iter().map(|node| node.address.clone()).collect();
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
        if let Some(shown) = shown.as_ref().filter(|shown| !shown.trouble.is_empty())
            && let Some(versions) = crate::upgrade::pending_migration(&management).await
            && (versions.nodes.iter().filter(|node| node.supports.is_none()))
                .all(|node| launched.iter().all(|launched| launched.name != node.name))
        {
            return Ok(Some(format!("the nodes are running, but do not serve yet: {}", shown.trouble)));
        }
        let nodes = report::nodes(directory, config, shown.as_ref());
        let is_awaited =
            |node: &&Node| launched.iter().any(|launched| launched.runs(node.id)) && !is_removed(node.id);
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
                let awaited = launched.iter().find(|launched| launched.runs(node.id));
                if let Some(launched) = awaited
                    && !health::serves(node).await
                {
                    missing.push(format!("{} is not serving clients yet", launched.name));
                }
            }
        }
        if missing.is_empty() {
            return Ok(None);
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
