//! `twofold cluster`: a whole cluster on this machine, to try, develop and test.

pub mod angel;
mod commands;
mod directory;
mod groups;
pub mod health;
mod layout;
mod memory;
mod placement;
pub mod ports;
pub mod process;
mod report;
mod sql_profile;
mod start;
mod sync;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use clap::{Args, Subcommand};

use crate::client::Failure;
use layout::Shape;
use report::Health;

/// Exit codes of `status`, after those of an init script (Linux Standard Base, 22.2).
const EXIT_NOT_ALL_SERVE: u8 = 3;
const EXIT_NONE_RUNS: u8 = 4;

/// Starts and manages a local cluster.
#[derive(Args, Debug)]
pub struct Cluster {
    /// Directory for the cluster's config, data and logs
    #[arg(long, global = true, env = "TWOFOLD_CLUSTER_DIR", default_value = "run", value_name = "DIR")]
    dir: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Starts all nodes, waits until they are serving, and prints their addresses
    ///
    /// Omitted options are taken from the existing cluster in DIR, or from the defaults.
    Start {
        #[command(flatten)]
        shape: Shape,
        /// Isolation level and lock waits of SQL: `innodb` or `twofold`. Changes the setting of an existing cluster [default: innodb]
        #[arg(long, value_name = "PROFILE", value_parser = twofold_mgmnode::config::parse_profile)]
        sql_profile: Option<twofold_proto::catalog::sql_profile::SqlProfile>,
        /// Run the first API node inside the first data node of each group, for reads without a network hop. By default, a further
        /// API node runs separately, for failover
        #[arg(long)]
        combined: bool,
        /// Availability zones, separated by commas, over which the nodes of each group and the API nodes are spread
        #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = twofold_runtime::zone_name)]
        zones: Vec<String>,
        /// Enable TLS and generate a certificate for each node
        #[arg(long)]
        with_tls: bool,
        /// Permanently discard all rows on the data nodes' disks; table definitions are kept
        #[arg(long)]
        initial: bool,
        /// How long to wait for the nodes, in seconds
        #[arg(long, value_name = "SECONDS", default_value_t = 60)]
        timeout: u64,
    },
    /// Shows each node: its state, process and ports
    ///
    /// Exits with 0 if all nodes are serving, 3 if some are not, 4 if none is running.
    Status {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Stops all nodes
    Stop,
    /// Kills a node (SIGKILL). A data node is restarted by its angel; other nodes lose theirs too, and need `restart`
    Kill {
        /// Node name, as shown by `status`
        node: String,
        /// Simulate a host failure: also kill the data node's angel
        #[arg(long)]
        host: bool,
    },
    /// Suspends a node and its angel (SIGSTOP)
    Pause {
        /// Node name, as shown by `status`
        node: String,
    },
    /// Resumes a paused node
    Resume {
        /// Node name, as shown by `status`
        node: String,
    },
    /// Starts or restarts a node and waits until it is serving
    Restart {
        /// Node name, as shown by `status`
        node: String,
        /// Discard the node's local data and copy it from its buddies
        #[arg(long)]
        initial: bool,
        /// Make this data node a combined node, with the frontends of an API node [default: the first separate one]
        #[arg(long, value_name = "API_NODE", num_args = 0..=1, require_equals = true, conflicts_with = "separate")]
        combined: Option<Option<String>>,
        /// Split this combined node into a data node and an API node
        #[arg(long)]
        separate: bool,
        /// How long to wait for the node, in seconds
        #[arg(long, value_name = "SECONDS", default_value_t = 60)]
        timeout: u64,
    },
    /// Starts another node group, and waits until its share of the data has moved to it
    AddGroup {
        /// Rate limit: auto (slows down under load), unlimited, or a size per second such as 50MiB [default: auto]
        #[arg(long)]
        rate: Option<String>,
        /// Availability zones of its nodes, separated by commas [default: those of `cluster start`]
        #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = twofold_runtime::zone_name)]
        zones: Vec<String>,
        /// How long to wait for the new nodes to start, in seconds
        #[arg(long, value_name = "SECONDS", default_value_t = 60)]
        timeout: u64,
    },
    /// Moves a node group's data to the other groups, then stops its nodes and deletes their directories
    RemoveGroup {
        /// Group number, as shown by `twofold group list`
        group: u32,
        /// Do not wait for snapshots and change streams that still need the group; they fail
        #[arg(long)]
        force: bool,
        /// Rate limit: auto (slows down under load), unlimited, or a size per second such as 50MiB [default: auto]
        #[arg(long)]
        rate: Option<String>,
    },
    /// Prints the log of a node
    Logs {
        /// Node name, as shown by `status`
        node: String,
        /// Print only the last COUNT lines
        #[arg(long, value_name = "COUNT")]
        lines: Option<u32>,
        /// Keep printing new lines
        #[arg(long)]
        follow: bool,
    },
    /// Removes a stopped cluster with its config, files and logs
    Wipe,
}

/// Carries out a command.
///
/// # Errors
/// If it cannot be done, in words for people.
pub async fn run(Cluster { dir, command }: Cluster) -> Result<ExitCode, Failure> {
    directory::show_certificate(&dir)?;
    sync::refresh(&dir).await?;
    match command {
        Command::Start { shape, sql_profile, combined, zones, with_tls, initial, timeout } => {
            let options = start::Options {
                sql_profile,
                combined,
                zones,
                with_tls,
                initial,
                patience: Duration::from_secs(timeout),
            };
            start::start(&dir, &shape, options).await?;
        }
        Command::Status { json } => {
            return Ok(match report::status(&dir, json).await? {
                Health::AllServe => ExitCode::SUCCESS,
                Health::NotAllServe => ExitCode::from(EXIT_NOT_ALL_SERVE),
                Health::NoneRuns => ExitCode::from(EXIT_NONE_RUNS),
            });
        }
        Command::Stop => commands::stop(&dir).await?,
        Command::Kill { node, host } => commands::kill(&dir, &node, host).await?,
        Command::Pause { node } => commands::pause(&dir, &node)?,
        Command::Resume { node } => commands::resume(&dir, &node)?,
        Command::Restart { node, initial, combined, separate, timeout } => {
            let layout =
                combined.map(start::Layout::Combined).or(separate.then_some(start::Layout::Separate));
            start::restart(&dir, &node, initial, layout, Duration::from_secs(timeout)).await?;
        }
        Command::AddGroup { rate, zones, timeout } => {
            groups::add_group(&dir, rate, &zones, Duration::from_secs(timeout)).await?
        }
        Command::RemoveGroup { group, force, rate } => groups::remove_group(&dir, group, force, rate).await?,
        Command::Logs { node, lines, follow } => commands::logs(&dir, &node, lines, follow)?,
        Command::Wipe => commands::wipe(&dir)?,
    }
    Ok(ExitCode::SUCCESS)
}
