//! `twofold group add`.

use clap::Args;
use twofold_grpc::management::{
    ChangeTopologyRequest,
    change_topology_request::{Action, AddGroup, DataNode},
    topology_status::Group,
};
use twofold_mgmnode::config::NODE_ID_MAX;
use twofold_proto::{
    config::{Address, ClusterConfig, DataNodeConfig, NodeKind},
    ids::NodeId,
};

use crate::{
    client::{Failure, cluster_config},
    connect::credentials,
};

/// The port of a data node whose address names none.
pub const DATA_PORT: u16 = 2202;

#[derive(Args)]
pub struct Add {
    /// The group's data nodes, as many as `replicas`. By default the ID is the next free one, and the port 2202.
    #[arg(value_name = "[ID=]HOST[:PORT]", required = true, value_delimiter = ',', value_parser = parse_node)]
    nodes: Vec<(Option<NodeId>, Address)>,
    /// Worker threads per node [default: one per core]
    #[arg(long, value_name = "COUNT")]
    workers: Option<u16>,
    /// Only check the request.
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn parse_node(text: &str) -> Result<(Option<NodeId>, Address), String> {
    let Some((id, address)) = text.split_once('=') else {
        return Ok((None, Address::parse(text, DATA_PORT)?));
    };
    let id = id.parse().map_err(|_| format!("'{id}' is not a node ID; use 1 to {NODE_ID_MAX}"))?;
    Ok((Some(NodeId(id)), Address::parse(address, DATA_PORT)?))
}

/// The IDs that new data nodes can have: unused ones first, starting after the highest data node.
pub fn free_ids(config: &ClusterConfig) -> Vec<NodeId> {
    let highest = config.data_nodes.last().map(|node| node.id);
    let is_of_other_kind =
        |id| config.roster.names.get(&id).is_some_and(|name| NodeKind::Data.number_in(name).is_none());
    let mut free: Vec<NodeId> =
        (1..=NODE_ID_MAX).map(NodeId).filter(|&id| !config.has_node(id) && !is_of_other_kind(id)).collect();
    free.sort_by_key(|&id| (config.was_removed(id), Some(id) < highest));
    free
}

pub(super) fn message(DataNodeConfig { id, address, workers }: &DataNodeConfig) -> DataNode {
    DataNode {
        id: id.0.into(),
        host: address.host.clone(),
        port: address.port.into(),
        workers: (*workers).into(),
    }
}

/// Adds a group of these nodes, and returns it.
pub async fn send(management: &[Address], nodes: &[DataNodeConfig], dry_run: bool) -> Result<Group, Failure> {
    let action = Some(Action::AddGroup(AddGroup { nodes: nodes.iter().map(message).collect() }));
    let mut status =
        super::change(management, ChangeTopologyRequest { action, rate: String::new(), dry_run }).await?;
    status.groups.pop().ok_or_else(|| Failure("the management node reported no node group".into()))
}

/// The configuration of new nodes, with free IDs where none was given.
pub(super) fn new_nodes(
    config: &ClusterConfig,
    given: &[(Option<NodeId>, Address)],
    workers: Option<u16>,
) -> Result<Vec<DataNodeConfig>, Failure> {
    let mut free = free_ids(config).into_iter().filter(|&free| given.iter().all(|(id, _)| *id != Some(free)));
    let node = |(id, address): (Option<NodeId>, Address)| {
        let id = id
            .or_else(|| free.next())
            .ok_or_else(|| Failure(format!("all {NODE_ID_MAX} node IDs are in use")))?;
        Ok(DataNodeConfig { id, address, workers: workers.unwrap_or(0) })
    };
    given.iter().cloned().map(node).collect()
}

/// Prints how to start new nodes of these groups.
pub(super) fn explain_start(nodes: &[DataNodeConfig], groups: &[Group]) {
    for DataNodeConfig { id, address, .. } in nodes {
        let name = groups.iter().find_map(|group| group.nodes.get(&id.0.into())).map_or("", String::as_str);
        println!("To start {name} ({id}) at {address}:");
        if credentials().are_given() {
            println!("  - run `twofold certs add {name} {}`, and copy the new directory there", address.host);
        }
        println!(
            "  - run `systemctl start twofold-data@{id}` there, or `twofold-datanode --id {id} --mgm ADDRESS --dir DIR`"
        );
    }
    println!("In a local cluster, run `twofold cluster restart NAME` for each instead.");
}

impl Add {
    pub async fn run(self, management: &[Address]) -> Result<(), Failure> {
        let nodes = new_nodes(&cluster_config(management).await?, &self.nodes, self.workers)?;
        let group = send(management, &nodes, self.dry_run).await?;
        if self.dry_run {
            let nodes: Vec<String> =
                nodes.iter().map(|node| format!("{}={}", node.id, node.address)).collect();
            println!(
                "node group {} would have {}\ndry run: nothing was changed",
                group.id,
                nodes.join(" and ")
            );
            return Ok(());
        }
        println!("node group {} was added, without partitions", group.id);
        explain_start(&nodes, &[group]);
        println!("Then run `twofold rebalance`.");
        Ok(())
    }
}
