//! `twofold cluster add-group` and `remove-group`.
//!
//! The directory is not locked while data moves, so that other commands can stop and start nodes meanwhile.

use std::{net::TcpListener, path::Path, time::Duration};

use twofold_grpc::management::{
    ChangeTopologyRequest,
    change_topology_request::{Action, Control, RemoveGroup},
};
use twofold_proto::{
    config::{Address, ClusterConfig, DataNodeConfig},
    ids::NodeId,
};
use twofold_runtime::memory::{limit, sizing::MIB};

use super::{commands, directory::Directory, memory, ports, start, sync};
use crate::{
    client::{Failure, cluster_config},
    topology::{self, MoveOptions, add},
};

/// The addresses of the management nodes. Those of a stopped cluster could belong to another one by now.
fn management(path: &Path) -> Result<Vec<Address>, Failure> {
    let directory = Directory::look(path)?;
    let config = directory.config()?;
    match directory.running().is_empty() {
        true => Err(Failure("the cluster is not running; start it with `cluster start`".into())),
        false => Ok(config.management_nodes.into_iter().map(|node| node.address).collect()),
    }
}

/// Starts a new group, and rebalances.
pub async fn add_group(
    path: &Path,
    rate: Option<String>,
    zones: &[String],
    patience: Duration,
) -> Result<(), Failure> {
    let (management, rebalance) = (management(path)?, Action::Control(Control::Rebalance.into()));
    // A bad rate or an incomplete group would otherwise be reported only after the group was added.
    let check = ChangeTopologyRequest {
        action: Some(rebalance.clone()),
        rate: rate.clone().unwrap_or_default(),
        dry_run: true,
    };
    topology::change(&management, check).await?;
    let nodes = new_nodes(cluster_config(&management).await?)?;
    let group = add::send(&management, &nodes, false).await?;
    println!(
        "starting node group {}: {}",
        group.id,
        group.nodes.into_values().collect::<Vec<_>>().join(", ")
    );
    sync::refresh(path).await?;
    let ids: Vec<NodeId> = nodes.iter().map(|node| node.id).collect();
    start::start_added(path, &ids, zones, patience).await.map_err(|Failure(text)| {
        Failure(format!(
            "{text}\nno data was moved; `cluster remove-group {}` removes the group again",
            group.id
        ))
    })?;
    MoveOptions { rate, ..MoveOptions::default() }.start(&management, rebalance).await
}

/// Nodes like the last one, on the next free ports, if this machine has the memory for them.
fn new_nodes(mut config: ClusterConfig) -> Result<Vec<DataNodeConfig>, Failure> {
    let ids: Vec<NodeId> = config.nodes().map(|(id, ..)| id).collect();
    let listed: Vec<u16> =
        ids.iter().flat_map(|&id| ports::of_node(&config, id)).map(|(_, port)| port).collect();
    let last = config.data_nodes.last().expect("a valid configuration has data nodes");
    let is_free =
        |port: &u16| !listed.contains(port) && TcpListener::bind((&*last.address.host, *port)).is_ok();
    let places = add::free_ids(&config).into_iter().zip((last.address.port..=u16::MAX).filter(is_free));
    let node = |(id, port)| DataNodeConfig {
        id,
        address: Address { port, ..last.address.clone() },
        workers: last.workers,
    };
    let nodes: Vec<DataNodeConfig> = places.take(config.replicas.into()).map(node).collect();
    config.data_nodes.extend(nodes.clone());
    if let Some(limit) = limit().map_err(Failure)?
        && let Some(most) = memory::reduced_data_memory(&limit, &config)?
    {
        return Err(Failure(format!(
            "{} data nodes with data_memory = {} MiB exceed the memory limit of {limit}; first run `twofold config set data_memory {}MiB`",
            config.data_nodes.len(),
            config.data_memory / MIB,
            most / MIB
        )));
    }
    Ok(nodes)
}

/// Removes a group, stops its nodes and deletes their data. Their logs stay.
pub async fn remove_group(path: &Path, group: u32, force: bool, rate: Option<String>) -> Result<(), Failure> {
    let management = management(path)?;
    let groups = topology::status(&management).await?.groups.into_iter();
    let nodes = groups.filter(|other| other.id == group).flat_map(|group| group.nodes);
    let combined = Directory::look(path)?.placement().combined.clone();
    MoveOptions { rate, ..MoveOptions::default() }
        .start(&management, Action::RemoveGroup(RemoveGroup { group, force }))
        .await?;
    sync::refresh(path).await?;
    let directory = Directory::open(path)?;
    let config = directory.config()?;
    for (_, name) in nodes.filter(|(id, _)| config.was_removed(NodeId(*id as u16))) {
        commands::end(
            &config,
            &Vec::from_iter(directory.process(&name).map(|process| (name.clone(), process))),
        )
        .await?;
        directory.empty_node(&name)?;
        println!("{name} has stopped, and its data directory was deleted");
        if let Some(api) = combined.get(&name) {
            println!("{api} has stopped with it; `cluster restart {api}` starts it as a separate node");
        }
    }
    Ok(())
}
