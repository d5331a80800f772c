//! `twofold node add`, `remove` and `replace`.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use clap::{Args, Subcommand, ValueEnum};
use tokio::time::sleep;
use tonic::Status;
use twofold_grpc::management::{
    AddNodeRequest, NodeChangeResponse, NodeKind, RemoveNodeRequest, ReplaceNodeRequest,
    nodes_client::NodesClient,
};
use twofold_proto::{
    config::{Address, ClusterConfig},
    ids::NodeId,
};

use crate::{
    client::{Failure, at_leader, cluster_config},
    connect::{Channel, credentials},
};

/// How long to wait for a removal to finish.
const PATIENCE: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_millis(100);

#[derive(Subcommand)]
pub enum Command {
    /// Adds an API or management node to the running cluster, and explains how to start it.
    ///
    /// An omitted port is that of the first node of the same kind, or the next higher one that no node uses on the
    /// host. Add management nodes one at a time.
    Add {
        /// Kind of node.
        kind: Kind,
        /// Node ID, 1 to 255 [default: one that was never used]
        #[arg(long)]
        id: Option<u32>,
        #[command(flatten)]
        location: Location,
        /// Threads of an API node [default: one per core]
        #[arg(long, value_name = "COUNT")]
        threads: Option<u32>,
    },
    /// Removes a stopped API node, or a management node. A running management node then exits.
    Remove {
        /// Node name (such as api2) or ID.
        node: String,
    },
    /// Moves a stopped or failed node to another host. It keeps its ID, its name and any omitted ports.
    Replace {
        /// Node name (such as data1) or ID.
        node: String,
        #[command(flatten)]
        location: Location,
    },
}

#[derive(Clone, Copy, ValueEnum)]
pub enum Kind {
    /// An API node.
    Api,
    /// A management node.
    Mgm,
}

#[derive(Args)]
pub struct Location {
    /// Host name or IP address of the node.
    #[arg(long)]
    host: String,
    /// Port of a data or management node.
    #[arg(long)]
    port: Option<u16>,
    /// Web console port of a management node.
    #[arg(long, value_name = "PORT")]
    web_port: Option<u16>,
    /// gRPC port of an API node.
    #[arg(long, value_name = "PORT")]
    grpc_port: Option<u16>,
    /// memcached port of an API node.
    #[arg(long, value_name = "PORT")]
    memcached_port: Option<u16>,
    /// SQL port of an API node.
    #[arg(long, value_name = "PORT")]
    sql_port: Option<u16>,
    /// Redis port of an API node; 0 disables it.
    #[arg(long, value_name = "PORT")]
    redis_port: Option<u16>,
    /// HTTP/JSON port of an API node; 0 disables it.
    #[arg(long, value_name = "PORT")]
    http_port: Option<u16>,
    /// Metrics port of an API node.
    #[arg(long, value_name = "PORT")]
    metrics_port: Option<u16>,
}

impl Location {
    fn ports(&self) -> BTreeMap<String, u32> {
        let ports = [
            ("port", self.port),
            ("web_port", self.web_port),
            ("grpc_port", self.grpc_port),
            ("memcached_port", self.memcached_port),
            ("sql_port", self.sql_port),
            ("redis_port", self.redis_port),
            ("http_port", self.http_port),
            ("metrics_port", self.metrics_port),
        ];
        ports.into_iter().filter_map(|(key, port)| Some((key.into(), port?.into()))).collect()
    }
}

impl Command {
    pub async fn run(self, management: &[Address]) -> Result<(), Failure> {
        // The given addresses may all belong to the node that is removed.
        let before = cluster_config(management).await?;
        let changed =
            at_leader(management, async |channel| self.send(NodesClient::new(channel)).await).await?;
        match &self {
            Command::Add { location, .. } | Command::Replace { location, .. } => {
                println!("{}", changed.text);
                print_next_steps(&changed, &location.host);
            }
            Command::Remove { .. } if changed.kind() == NodeKind::Management => {
                let after = await_removal(&before, &changed).await?;
                let left: Vec<String> =
                    after.management_nodes.iter().map(|node| node.address.to_string()).collect();
                println!("{} ({}) was removed; use --mgm {}", changed.name, changed.id, left.join(","));
                if left.len() == 2 {
                    println!("two management nodes tolerate no failure; add or remove another");
                }
            }
            Command::Remove { .. } => println!("{}", changed.text),
        }
        Ok(())
    }

    async fn send(&self, mut client: NodesClient<Channel>) -> Result<NodeChangeResponse, Status> {
        let response = match self {
            Command::Add { kind, id, location, threads } => {
                let kind = match kind {
                    Kind::Api => NodeKind::Api,
                    Kind::Mgm => NodeKind::Management,
                };
                let (host, ports, threads) = (location.host.clone(), location.ports(), threads.unwrap_or(0));
                client.add_node(AddNodeRequest { kind: kind.into(), id: *id, host, ports, threads }).await
            }
            Command::Remove { node } => client.remove_node(RemoveNodeRequest { node: node.clone() }).await,
            Command::Replace { node, location } => {
                let (node, host, ports) = (node.clone(), location.host.clone(), location.ports());
                client.replace_node(ReplaceNodeRequest { node, host, ports }).await
            }
        };
        Ok(response?.into_inner())
    }
}

async fn await_removal(
    before: &ClusterConfig,
    removed: &NodeChangeResponse,
) -> Result<ClusterConfig, Failure> {
    let id = NodeId(removed.id as u16);
    let others = before.management_nodes.iter().filter(|node| node.id != id);
    let others: Vec<Address> = others.map(|node| node.address.clone()).collect();
    let deadline = Instant::now() + PATIENCE;
    while Instant::now() < deadline {
        match cluster_config(&others).await {
            Ok(config) if config.was_removed(id) => return Ok(config),
            _ => sleep(RETRY).await,
        }
    }
    Err(Failure(format!(
        "{}, but that has not finished within {} s; keep it running until `twofold show` no longer lists it",
        removed.text,
        PATIENCE.as_secs()
    )))
}

fn print_next_steps(changed: &NodeChangeResponse, host: &str) {
    let NodeChangeResponse { id, name, .. } = changed;
    println!("To start it on {host}:");
    if credentials().are_given() {
        println!("  - run `twofold certs add {name} {host}`, and copy the new directory there");
    }
    let unit = match changed.kind() {
        NodeKind::Management => {
            println!("  - save the output of `twofold config show` there as twofold.toml");
            "mgm"
        }
        NodeKind::Api => "api",
        _ => "data",
    };
    println!("  - run `systemctl start twofold-{unit}@{id}` there");
    println!("In a local cluster, run `twofold cluster restart {name}` instead.");
}
