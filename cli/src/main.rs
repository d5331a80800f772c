//! The command for people.

mod backup;
mod certs;
mod changes;
mod client;
mod connect;
mod data;
mod doctor;
mod keys;
mod local;
mod log;
mod mysql;
mod nodes;
mod passwords;
mod probe;
mod redis;
mod replication;
mod rolling;
mod screen;
mod sql;
mod top;
mod topology;
mod transfer;
mod upgrade;
mod watch;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use clap::{CommandFactory, Parser, Subcommand, error::ErrorKind};
use twofold_grpc::{
    conditions,
    management::{
        GetConfigRequest, NodeKind, NodeState, RebuildRegisterRequest, RestartNodeRequest, SetConfigRequest,
        ShowResponse, StopNodeRequest,
    },
    show,
};
use twofold_mgmnode::config;
use twofold_proto::{
    config::{Address, MANAGEMENT_PORT},
    error::counted,
    ids::ViewNumber,
};
use twofold_runtime::Credentials;

use crate::client::{Client, Failure};

/// How long one call may take.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Inspects and manages a Twofold cluster.
#[derive(Parser)]
#[command(name = "twofold", version)]
struct Arguments {
    /// Client certificate directory created by `twofold certs`, for clusters that use TLS. If it contains
    /// only `ca.pem`, API nodes require a user name.
    #[arg(long, global = true, env = "TWOFOLD_TLS", value_name = "DIR")]
    tls: Option<PathBuf>,
    /// File with the cluster secret, if the nodes were started with one.
    #[arg(long, global = true, env = "TWOFOLD_SECRET_FILE", value_name = "FILE")]
    secret_file: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

/// Where management nodes are.
#[derive(clap::Args)]
struct Management {
    /// Management nodes, as comma-separated HOST or HOST:PORT; the first to respond is used.
    #[arg(
        long,
        global = true,
        env = "TWOFOLD_MGM",
        default_value = "127.0.0.1:1186",
        value_name = "HOST:PORT,…"
    )]
    #[arg(value_delimiter = ',', value_parser = management_address)]
    mgm: Vec<Address>,
}

fn management_address(text: &str) -> Result<Address, String> {
    Address::parse(text, MANAGEMENT_PORT)
}

#[derive(Subcommand)]
enum Command {
    /// Shows all nodes with their groups, states and addresses, and the current leader.
    Show {
        #[command(flatten)]
        at: Management,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Reports cluster health; exits with 0 if healthy, 1 if degraded, 2 if unavailable.
    ///
    /// Also lists the conditions that need an operator, such as full memory or failing replication, with their remedies.
    Status {
        #[command(flatten)]
        at: Management,
        /// Count any such condition as degraded.
        #[arg(long)]
        strict: bool,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Shows node states live until q or Ctrl-C; without a terminal, prints one line per change.
    Watch {
        #[command(flatten)]
        at: Management,
        /// Print JSON, one line per change.
        #[arg(long)]
        json: bool,
    },
    /// Prints the cluster log: nodes joining and leaving, elections, restarts, config and table changes.
    ///
    /// Times are in UTC. '!' marks a warning. The management nodes keep the last 1000 entries.
    Log(log::Log),
    /// Shows data and API node activity until q or Ctrl-C: operations per second, open transactions, memory.
    Top(top::Top),
    /// Checks this machine and the cluster, before or after startup, and suggests fixes.
    ///
    /// Exits with 0 if all checks pass, 1 on warnings, 2 if a problem prevents the cluster from working.
    Doctor(doctor::Doctor),
    Probe(probe::Probe),
    /// Adds, removes, replaces, stops and restarts nodes.
    Node {
        #[command(flatten)]
        at: Management,
        #[command(subcommand)]
        command: NodeCommand,
    },
    /// Lists, adds and removes node groups while the cluster serves.
    Group {
        #[command(flatten)]
        at: Management,
        #[command(subcommand)]
        command: topology::Group,
    },
    /// Changes the number of replicas online.
    Replicas {
        #[command(flatten)]
        at: Management,
        #[command(subcommand)]
        command: topology::replicas::Replicas,
    },
    /// Moves partitions until data and requests are spread evenly over the node groups, and controls moves in progress.
    ///
    /// Interrupting this command does not stop the moves; use `rebalance pause` or `rebalance cancel`.
    Rebalance {
        #[command(flatten)]
        at: Management,
        #[command(flatten)]
        command: topology::Rebalance,
    },
    /// Shows the progress of an upgrade, and finalizes it.
    Upgrade {
        #[command(flatten)]
        at: Management,
        #[command(subcommand)]
        command: upgrade::Command,
    },
    /// Repairs the management nodes.
    Mgm {
        #[command(flatten)]
        at: Management,
        #[command(subcommand)]
        command: ManagementCommand,
    },
    /// Manages the TLS certificates with which nodes authenticate each other.
    Certs(certs::Certs),
    /// Reads, explains and changes the config.
    Config {
        #[command(subcommand)]
        command: ConfigCommand,
    },
    /// Lists, shows, creates and drops tables.
    Table(data::Table),
    /// Prints a row. Exits with 3 if it does not exist.
    Get(data::Get),
    /// Inserts or replaces a row.
    Set(data::Set),
    /// Deletes a row. Exits with 3 if it does not exist.
    Delete(data::Delete),
    /// Prints the rows of a table, in no particular order.
    Scan(data::Scan),
    /// Runs SQL, in an interactive shell or from a script.
    Sql(sql::Sql),
    Import(transfer::Import),
    Export(transfer::Export),
    Backup(backup::Backup),
    Keygen(keys::Keygen),
    Restore(backup::Restore),
    Changes(changes::Changes),
    Replication(replication::Replication),
    Mysql(mysql::Mysql),
    Redis(redis::Redis),
    /// Starts and manages a local cluster for evaluation, development and testing.
    Cluster(local::Cluster),
    /// Prints the version of this command.
    Version,
    /// Use `node stop` or `cluster stop` instead.
    #[command(hide = true)]
    Stop(Misnamed),
    /// Use `node restart` or `cluster restart` instead.
    #[command(hide = true)]
    Restart(Misnamed),
}

#[derive(clap::Args)]
struct Misnamed {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    _rest: Vec<String>,
}

#[derive(Subcommand)]
enum NodeCommand {
    #[command(flatten)]
    Change(nodes::Command),
    /// Asks a node to hand over its partitions and stop.
    Stop(NodeChoice),
    /// Explains how to start a stopped node on its host; the cluster cannot start it remotely.
    Start {
        /// Node name (such as data1) or ID.
        node: String,
    },
    /// Restarts a node, or all data nodes one at a time.
    Restart {
        #[command(flatten)]
        choice: Option<NodeChoice>,
        /// Restart all data nodes, each once the previous one is up. The cluster stays available. Each node
        /// starts the executable currently installed at its path.
        #[arg(long, conflicts_with = "NodeChoice", required_unless_present = "node")]
        rolling: bool,
        /// Time limit per node, in seconds.
        #[arg(long, requires = "rolling", default_value_t = 3600, value_name = "SECONDS")]
        timeout: u64,
    },
}

#[derive(Subcommand)]
enum ManagementCommand {
    /// Rebuilds the metadata store (membership views and tables) from the data nodes, after a majority of
    /// management nodes have permanently lost their directories.
    ///
    /// All management nodes must be running, with empty directories (or identical old copies). All data nodes
    /// must be running; they keep serving during the rebuild.
    Rebuild {
        /// Data nodes to exclude, as comma-separated names or IDs. Use only for nodes that have exited
        /// permanently or lost their directories: metadata changes and commits that only they held are lost.
        /// If they return, they copy all data from the other nodes.
        #[arg(long, value_delimiter = ',', value_name = "NODE,…")]
        without: Vec<String>,
    },
}

#[derive(clap::Args)]
struct NodeChoice {
    /// Node name (such as data1) or ID.
    node: String,
    /// Proceed even if this is the last serving node of its group. The cluster is then unavailable until this
    /// node, or a buddy with all data on disk, is started again.
    #[arg(long)]
    force: bool,
}

#[derive(Subcommand)]
enum ConfigCommand {
    /// Validates a config file and reports each error with its line number.
    Check {
        /// Config file.
        #[arg(default_value = "twofold.toml")]
        file: PathBuf,
    },
    /// Explains every setting, with its default.
    Explain {
        /// Explain only this setting, such as data_memory.
        key: Option<String>,
    },
    /// Prints the cluster's effective config, including defaults, and the source of each setting.
    Show {
        #[command(flatten)]
        at: Management,
        /// Print JSON, without the sources.
        #[arg(long)]
        json: bool,
    },
    /// Changes a `[cluster]` setting at runtime.
    ///
    /// The change takes effect on all nodes immediately, overrides twofold.toml and persists across restarts.
    Set {
        #[command(flatten)]
        at: Management,
        /// Setting name; see `twofold config explain`.
        key: String,
        /// New value, such as 400 or 2GiB.
        #[arg(allow_hyphen_values = true)]
        value: String,
    },
    /// Undoes `config set`, restoring the value from twofold.toml or the default.
    Unset {
        #[command(flatten)]
        at: Management,
        /// Setting name; `twofold config show` shows which are overridden.
        key: String,
    },
}

/// Who pipes the output into `head` has read what was to be read.
fn end_when_nobody_reads() {
    let panics = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        // What `print!` says; there is no other way to know (library/std/src/io/stdio.rs).
        if panic.payload_as_str().is_some_and(|text| text.starts_with("failed printing to stdout")) {
            std::process::exit(1);
        }
        panics(panic);
    }));
}

fn main() -> ExitCode {
    twofold_runtime::panics::install();
    end_when_nobody_reads();
    if let Some(code) = local::angel::run_if_requested() {
        return code;
    }
    twofold_docgen::run_if_requested::<Arguments>();
    twofold_runtime::files::create_privately();
    let arguments = Arguments::parse();
    passwords::hide_in_process_list();
    match run(arguments) {
        Ok(code) => code,
        Err(Failure(text)) => {
            eprintln!("twofold: {text}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: Arguments) -> Result<ExitCode, Failure> {
    let credentials = Credentials::load_client(arguments.tls.as_deref()).map_err(Failure)?;
    connect::show(
        credentials.with_secret(arguments.secret_file.as_deref(), Default::default()).map_err(Failure)?,
    );
    match arguments.command {
        Command::Version => println!("twofold {}", env!("CARGO_PKG_VERSION")),
        Command::Config { command: ConfigCommand::Explain { key: None } } => print!("{}", config::explain()),
        Command::Config { command: ConfigCommand::Explain { key: Some(key) } } => {
            print!("{}", config::explain_one(&key).map_err(Failure)?);
        }
        Command::Config { command: ConfigCommand::Check { file } } => check(&file)?,
        Command::Config { command: ConfigCommand::Show { at, json } } => {
            let text = call(&at, async |client| client.config(GetConfigRequest {}).await)?.toml;
            if json {
                let config: serde_json::Value = toml::from_str(&text)
                    .map_err(|error| Failure(format!("invalid config from the management node: {error}")))?;
                println!("{config:#}");
            } else {
                print!("{text}");
            }
        }
        Command::Config { command: ConfigCommand::Set { at, key, value } } => {
            let request = SetConfigRequest { key, value: Some(value) };
            println!("{}", call(&at, async |client| client.set(request).await)?.text);
        }
        Command::Config { command: ConfigCommand::Unset { at, key } } => {
            let request = SetConfigRequest { key, value: None };
            println!("{}", call(&at, async |client| client.set(request).await)?.text);
        }
        Command::Upgrade { at, command } => finish(command.run(&at.mgm))?,
        Command::Group { at, command } => finish(command.run(&at.mgm))?,
        Command::Replicas { at, command } => finish(command.run(&at.mgm))?,
        Command::Rebalance { at, command } => finish(command.run(&at.mgm))?,
        Command::Probe(command) => finish(command.run())?,
        Command::Log(command) => finish(command.run())?,
        Command::Show { at, json } => {
            let shown = finish(client::show(&at.mgm))?;
            match json {
                true => println!("{:#}", show::json(&shown)),
                false => print!("{}", show::table(&shown)),
            }
        }
        Command::Status { at, strict, json } => {
            let shown = finish(client::show(&at.mgm))?;
            let found = match finish(client::conditions(&at.mgm, &shown)) {
                Err(Failure(text)) if !strict => {
                    eprintln!("twofold: cannot list the conditions: {text}");
                    Vec::new()
                }
                found => found?,
            };
            match json {
                true => println!("{:#}", conditions::json(&shown, &found)),
                false => print!("{}", conditions::status(&shown, &found)),
            }
            let health =
                if strict { conditions::strict_health(&shown, &found) } else { show::health(&shown) };
            return Ok(ExitCode::from(health as u8));
        }
        Command::Watch { at, json } => finish(watch::run(&at.mgm, json))?,
        Command::Top(command) => finish(top::run(command))?,
        Command::Doctor(command) => return finish(doctor::run(command)),
        Command::Node { at, command: NodeCommand::Change(command) } => finish(command.run(&at.mgm))?,
        Command::Node { at, command: NodeCommand::Stop(NodeChoice { node, force }) } => {
            let request = StopNodeRequest { node: node.clone(), force };
            call(&at, async |client| client.stop(request.clone()).await)?;
            println!("{node} was asked to stop");
        }
        Command::Node { at, command: NodeCommand::Start { node } } => {
            let shown = finish(client::show(&at.mgm))?;
            return Err(Failure(how_to_start(&shown, &node)));
        }
        Command::Node { at, command: NodeCommand::Restart { choice: None, timeout, .. } } => {
            finish(rolling::restart(&at.mgm, Duration::from_secs(timeout)))?;
        }
        Command::Node {
            at,
            command: NodeCommand::Restart { choice: Some(NodeChoice { node, force }), .. },
        } => {
            let request = RestartNodeRequest { node: node.clone(), force };
            call(&at, async |client| client.restart(request.clone()).await)?;
            println!("{node} was asked to restart");
        }
        Command::Mgm { at, command: ManagementCommand::Rebuild { without } } => {
            let shown = call(&at, async |client| {
                client.rebuild(RebuildRegisterRequest { without }).await?;
                client.show().await
            })?;
            let view = ViewNumber(shown.view);
            println!("metadata store rebuilt: view {view}, {}", counted(shown.tables as usize, "table"));
        }
        Command::Certs(command) => certs::run(&command)?,
        Command::Table(command) => return finish(command.run()),
        Command::Get(command) => return finish(command.run()),
        Command::Set(command) => return finish(command.run()),
        Command::Delete(command) => return finish(command.run()),
        Command::Scan(command) => return finish(command.run()),
        Command::Sql(command) => return finish(command.run()),
        Command::Import(command) => return finish(command.run()),
        Command::Export(command) => return finish(command.run()),
        Command::Replication(command) => finish(command.run())?,
        Command::Mysql(command) => return finish(command.run()),
        Command::Redis(command) => command.run()?,
        Command::Changes(command) => return finish(command.run()),
        Command::Keygen(command) => command.run()?,
        Command::Backup(command) => finish(command.run())?,
        Command::Restore(command) => finish(command.run())?,
        Command::Cluster(command) => return finish(local::run(command)),
        Command::Stop(_) => misnamed("stop"),
        Command::Restart(_) => misnamed("restart"),
    }
    Ok(ExitCode::SUCCESS)
}

/// What to do to have a node started.
fn how_to_start(shown: &ShowResponse, named: &str) -> String {
    let known = shown.nodes.iter().find(|node| node.name == named || node.id.to_string() == named);
    let Some(node) = known else {
        let names: Vec<&str> = shown.nodes.iter().map(|node| &*node.name).collect();
        return format!("unknown node '{named}'; valid nodes: {}", names.join(", "));
    };
    let (id, name, host) = (node.id, &node.name, &node.host);
    if node.state() != NodeState::Down {
        return format!("{name} is already running; use `twofold node restart {name}` to restart it");
    }
    let unit = match node.kind() {
        NodeKind::Management => "mgm",
        NodeKind::Api => "api",
        _ => "data",
    };
    format!(
        "{name} is down and must be started on its host, {host}: run `systemctl start \
         twofold-{unit}@{id}`, or `twofold cluster restart {name}` if it was created by `cluster \
         start`"
    )
}

/// Says what is meant.
fn misnamed(verb: &str) -> ! {
    let node = format!("`twofold node {verb} NODE` {verb}s a data node of any cluster");
    let local = match verb {
        "stop" => "`twofold cluster stop` stops an entire local cluster".into(),
        _ => format!("`twofold cluster {verb} NODE` {verb}s any node of a local cluster"),
    };
    let text = format!("unknown command `twofold {verb}`: {node}; {local}");
    Arguments::command().error(ErrorKind::InvalidSubcommand, text).exit()
}

fn check(file: &std::path::Path) -> Result<(), Failure> {
    let name = file.display().to_string();
    let text = std::fs::read_to_string(file).map_err(|error| Failure(format!("{name}: {error}")))?;
    let config = config::read(&name, &text).map_err(|error| Failure(format!("invalid config\n{error}")))?;
    println!(
        "{name} is valid: cluster '{}', {} management, {} data and {} API nodes, {} replicas",
        config.name,
        config.management_nodes.len(),
        config.data_nodes.len(),
        config.api_nodes.len(),
        config.replicas
    );
    Ok(())
}

/// Runs a command to its end.
fn finish<T>(command: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure(format!("cannot start: {error}")))?;
    runtime.block_on(command)
}

/// Asks a management node.
fn call<T>(at: &Management, call: impl AsyncFnOnce(&mut Client) -> Result<T, Failure>) -> Result<T, Failure> {
    finish(async {
        let mut client = Client::connect(&at.mgm, CALL_TIMEOUT).await?;
        call(&mut client).await
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn addresses_are_options_where_they_are_used() {
        for good in [
            &["show", "--mgm", "db1,[::1]:99"][..],
            &["node", "stop", "--mgm", "db1", "data1"],
            &["config", "show", "--mgm", "db1"],
            &["config", "set", "--mgm", "db1", "lease_ms", "400"],
            &["config", "unset", "--mgm", "db1", "lease_ms"],
            &["log", "--mgm", "db1", "-f", "-n", "5", "--since", "10m", "--json"],
            &["mgm", "rebuild", "--mgm", "db1", "--without", "data1,12"],
            &["get", "--api", "db1,db2:7", "fruit", "pear"],
            &["table", "list", "--api", "db1"],
            &["sql", "--api", "db1", "shop", "-e", "SELECT 1"],
        ] {
            Arguments::try_parse_from([&["twofold"], good].concat())
                .map(drop)
                .unwrap_or_else(|error| panic!("{error}"));
        }
        for (bad, word) in [
            (&["get", "--mgm", "db1", "fruit", "pear"][..], "--mgm"),
            (&["config", "explain", "--mgm", "db1"], "--mgm"),
            (&["cluster", "--mgm", "db1", "status"], "--mgm"),
            (&["show", "--api", "db1"], "--api"),
            (&["show", "--mgm", "db1:x"], "use HOST or HOST:PORT"),
        ] {
            let refused =
                Arguments::try_parse_from([&["twofold"], bad].concat()).map(drop).unwrap_err().to_string();
            assert!(refused.contains(word), "{bad:?}: {refused}");
        }
    }
}
