//! The command line.

use std::path::PathBuf;

use clap::Parser;
use twofold_proto::{
    config::{Address, ClusterConfig, DataNodeConfig},
    ids::{Incarnation, NodeId},
    limits::WORKERS_MAX,
};
use twofold_runtime::logging::Format;

use crate::Failure;

/// Twofold data node: stores a share of the cluster's rows in memory and serves them.
///
/// The node fetches the cluster configuration, including its listen address, from the management nodes. It
/// then joins the cluster and copies its data from its buddies. If the node exits, a small parent process,
/// the angel, notifies the cluster immediately and restarts it.
#[derive(Clone, Debug, Parser)]
#[command(name = "twofold-datanode", version, after_help = AFTER_HELP)]
pub struct Arguments {
    /// One or more management nodes: HOST or HOST:PORT, separated by commas
    #[arg(long, env = "TWOFOLD_MGM", value_name = "HOST:PORT", value_delimiter = ',', required = true)]
    #[arg(value_parser = Address::of_management)]
    pub mgm: Vec<String>,

    /// This node's ID in the cluster configuration
    #[arg(long, env = "TWOFOLD_ID", value_parser = clap::value_parser!(u16).range(1..))]
    pub id: u16,

    /// Data directory, created if missing and locked for this node's exclusive use
    #[arg(long, env = "TWOFOLD_DIR")]
    pub dir: PathBuf,

    /// Number of worker threads (default: the configured number, or one per core)
    #[arg(long, env = "TWOFOLD_WORKERS", value_parser = clap::value_parser!(u16).range(1..=i64::from(WORKERS_MAX)))]
    pub workers: Option<u16>,

    /// Address to listen on instead of the configured host (0.0.0.0 for all interfaces)
    #[arg(long, env = "TWOFOLD_BIND", value_name = "HOST")]
    pub bind: Option<String>,

    /// Directory with this node's certificate, created by `twofold certs`. Use TLS on all nodes or on none
    #[arg(long, env = "TWOFOLD_TLS", value_name = "DIR")]
    pub tls: Option<PathBuf>,

    /// File with the secret that all nodes and native clients of a cluster without TLS must know
    #[arg(long, env = "TWOFOLD_SECRET_FILE", value_name = "FILE")]
    pub secret_file: Option<PathBuf>,

    /// To enable --tls or --secret-file in a running cluster, restart all nodes with allow, then prefer, then require
    #[arg(long, env = "TWOFOLD_AUTH_MODE", value_name = "MODE", default_value = "require")]
    pub auth_mode: twofold_runtime::AuthMode,

    /// Allow listening on a non-loopback address without TLS. Anyone who can reach the node can read and
    /// modify all data
    #[arg(long, env = "TWOFOLD_INSECURE")]
    pub insecure: bool,

    /// Availability zone of this machine, such as eu-west-1a
    #[arg(long, env = "TWOFOLD_ZONE", value_name = "NAME", value_parser = twofold_runtime::zone_name)]
    pub zone: Option<String>,

    /// Memory for rows and indexes on this node, instead of the cluster's data_memory. Give all nodes of a group the same value
    #[arg(long, env = "TWOFOLD_NODE_DATA_MEMORY", value_name = "SIZE", value_parser = data_memory)]
    pub data_memory: Option<u64>,

    /// Accept only TCP connections. By default, nodes and clients on the same machine connect through a Unix socket
    #[arg(long, env = "TWOFOLD_TCP_ONLY")]
    pub tcp_only: bool,

    /// Read the cold rows of disk tables with threads, even where io_uring is available
    #[arg(long, env = "TWOFOLD_NO_IO_URING")]
    pub no_io_uring: bool,

    /// Discard local data and copy it from this node's buddies. If all data nodes are started with this
    /// option, the cluster starts with no rows
    #[arg(long)]
    pub initial: bool,

    /// Log level, or per-module levels
    #[arg(long, env = "TWOFOLD_LOG", default_value = "info")]
    pub log: String,

    /// Format of the log on stderr: text or json
    #[arg(long, env = "TWOFOLD_LOG_FORMAT", default_value_t)]
    pub log_format: Format,

    /// Incarnation of this process, assigned by its angel.
    #[arg(long, hide = true, value_parser = incarnation)]
    pub incarnation: Option<Incarnation>,
}

const AFTER_HELP: &str = "\
On SIGTERM, the node leaves the cluster and exits. A second SIGTERM speeds up the shutdown.

Exit codes: 0 stopped on request; 69 port already in use; 78 invalid setting on the command line or in the \
configuration; 1 system error; 128+N terminated by signal N.";

fn incarnation(text: &str) -> Result<Incarnation, String> {
    match text.parse() {
        Ok(number) if number > 0 => Ok(Incarnation(number)),
        _ => Err("expected a number greater than 0".into()),
    }
}

fn data_memory(text: &str) -> Result<u64, String> {
    Some(twofold_runtime::memory::parse_size(text)?)
        .filter(|bytes| *bytes >= 16 << 20)
        .ok_or_else(|| "the minimum is 16MiB".into())
}

impl Arguments {
    /// Reads the node's certificate or secret.
    pub fn credentials(&self) -> Result<twofold_runtime::Credentials, String> {
        twofold_runtime::Credentials::load(self.tls.as_deref())?
            .with_secret(self.secret_file.as_deref(), self.auth_mode)
    }

    /// This node's section of the config.
    pub fn section<'a>(&self, config: &'a ClusterConfig) -> Result<&'a DataNodeConfig, Failure> {
        config.data_node(NodeId(self.id)).ok_or_else(|| {
            let ids: Vec<String> = config.data_nodes.iter().map(|node| node.id.to_string()).collect();
            Failure::Setting(format!(
                "node {} is not a data node of cluster '{}'; its data nodes are {}",
                self.id,
                config.name,
                ids.join(", ")
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn management_nodes_are_separated_by_commas() {
        let arguments = ["twofold-datanode", "--mgm", "a,b:7", "--id", "11", "--dir", "d"];
        let arguments = Arguments::try_parse_from(arguments).unwrap();
        assert_eq!(arguments.mgm, ["a:1186", "b:7"]);
        assert!(Arguments::try_parse_from(["twofold-datanode", "--id", "11", "--dir", "d"]).is_err());
    }
}
