//! `twofold replicas`.

use std::time::{Duration, Instant};

use clap::Subcommand;
use twofold_grpc::management::{
    ChangeReplicasRequest, StopNodeRequest, TopologyStatus, management_client::ManagementClient,
    placement_client::PlacementClient,
};
use twofold_proto::{
    config::{Address, NodeKind},
    error::counted,
    ids::NodeId,
};

use super::add;
use crate::client::{Failure, at_leader, cluster_config, show};

/// How long the nodes to remove may take to leave the membership view.
const DEPARTURE_TIME: Duration = Duration::from_secs(30);
const RETRY_EVERY: Duration = Duration::from_millis(200);

#[derive(Subcommand)]
pub enum Replicas {
    /// Adds a data node to each node group, and explains how to start them. Each copies its group's rows when it starts.
    Add {
        /// One node for each group, in the order of `twofold group list`. By default the ID is the next free one, and the port 2202.
        #[arg(value_name = "[ID=]HOST[:PORT]", required = true, value_delimiter = ',', value_parser = add::parse_node)]
        nodes: Vec<(Option<NodeId>, Address)>,
        /// Worker threads per node [default: as configured for the group's first node]
        #[arg(long, value_name = "COUNT")]
        workers: Option<u16>,
        /// Only check the request.
        #[arg(long)]
        dry_run: bool,
    },
    /// Stops a data node of each node group, and removes it from the cluster.
    Remove {
        /// One node of each group, by name or ID.
        #[arg(value_name = "NODE", required = true, value_delimiter = ',')]
        nodes: Vec<String>,
        /// Only check the request.
        #[arg(long)]
        dry_run: bool,
    },
}

async fn send(management: &[Address], request: ChangeReplicasRequest) -> Result<TopologyStatus, Failure> {
    at_leader(management, async |channel| {
        Ok(PlacementClient::new(channel).change_replicas(request.clone()).await?.into_inner())
    })
    .await
}

fn report(status: &TopologyStatus, dry_run: bool) {
    let replicas = counted(status.groups.first().map_or(0, |group| group.nodes.len()), "replica");
    match dry_run {
        true => println!("the cluster would have {replicas}\ndry run: nothing was changed"),
        false => println!("the cluster is now configured for {replicas}"),
    }
}

impl Replicas {
    pub async fn run(self, management: &[Address]) -> Result<(), Failure> {
        let config = cluster_config(management).await?;
        match self {
            Replicas::Add { nodes, workers, dry_run } => {
                let mut nodes = add::new_nodes(&config, &nodes, workers)?;
                for (node, group) in nodes.iter_mut().zip(super::status(management).await?.groups) {
                    let buddy = group.nodes.keys().find_map(|&id| config.data_node(NodeId(id as u16)));
                    node.workers = workers.or(buddy.map(|buddy| buddy.workers)).unwrap_or(0);
                }
                let add = nodes.iter().map(add::message).collect();
                let status =
                    send(management, ChangeReplicasRequest { add, remove: Vec::new(), dry_run }).await?;
                report(&status, dry_run);
                if !dry_run {
                    add::explain_start(&nodes, &status.groups);
                    println!("A group has its new replica once `twofold show` lists that node as up.");
                }
            }
            Replicas::Remove { nodes, dry_run } => {
                let find = |given: &String| {
                    let mut data_nodes = config.nodes().filter(|(_, kind, _)| *kind == NodeKind::Data);
                    let found = data_nodes.find(|(id, _, name)| name == given || id.to_string() == *given);
                    found
                        .map(|(id, ..)| id.0.into())
                        .ok_or_else(|| Failure(format!("there is no data node '{given}'")))
                };
                let ids = nodes.iter().map(find).collect::<Result<_, _>>()?;
                report(&remove(management, ids, dry_run).await?, dry_run);
                if !dry_run {
                    println!(
                        "Disable the services of the removed nodes. Their data directories can be deleted."
                    );
                }
            }
        }
        Ok(())
    }
}

async fn remove(management: &[Address], ids: Vec<u32>, dry_run: bool) -> Result<TopologyStatus, Failure> {
    let request = |dry_run| ChangeReplicasRequest { add: Vec::new(), remove: ids.clone(), dry_run };
    let checked = send(management, request(true)).await?;
    if dry_run {
        return Ok(checked);
    }
    for node in show(management)
        .await?
        .nodes
        .into_iter()
        .filter(|node| ids.contains(&node.id) && node.incarnation != 0)
    {
        println!("stopping {}", node.name);
        let stop = StopNodeRequest { node: node.name, force: false };
        at_leader(management, async |channel| {
            Ok(ManagementClient::new(channel).stop_node(stop.clone()).await?.into_inner())
        })
        .await?;
    }
    let deadline = Instant::now() + DEPARTURE_TIME;
    loop {
        match send(management, request(false)).await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(RETRY_EVERY).await,
            result => return result,
        }
    }
}
