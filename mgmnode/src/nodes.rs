//! Online changes of the configuration's node lists, as pure functions. See `docs/operating/scaling.md`.

mod change;

use twofold_proto::{
    config::{ClusterConfig, DataNodeConfig, NodeKind},
    ids::NodeId,
};

pub use self::change::{Location, NodeChange, Revision};
pub(crate) use self::change::{promote, vacate};
use crate::config::{self, NODE_ID_MAX, roster::next_name};

/// Starts the next revision of the node lists. Names stop depending on positions from here on.
fn revise(config: &ClusterConfig) -> ClusterConfig {
    let mut next = config.clone();
    next.roster.names.extend(config.nodes().map(|(id, _, name)| (id, name)));
    next.roster.revision += 1;
    next.version += 1;
    next
}

/// Checks that a new node can have `id`, and names it.
fn enroll(config: &mut ClusterConfig, id: NodeId, kind: NodeKind) -> Result<(), String> {
    if !(1..=NODE_ID_MAX).contains(&id.0) {
        return Err(format!("node ID {id} is out of range; use 1 to {NODE_ID_MAX}"));
    }
    if let Some(name) = config.roster.names.get(&id) {
        if config.has_node(id) {
            return Err(format!("node ID {id} is already used by {name}"));
        }
        // The directory of a removed management node could otherwise vote again.
        if kind == NodeKind::Management || kind.number_in(name).is_none() {
            return Err(format!("node ID {id} belonged to {name}, which was removed; use another ID"));
        }
    }
    let name = next_name(config, kind);
    config.roster.names.insert(id, name);
    Ok(())
}

/// Returns the next revision of `config`, with these data nodes.
///
/// # Errors
/// If an ID, host or port is invalid or in use, a limit is exceeded, or the nodes do not form whole node groups.
pub(crate) fn add_data_nodes(
    config: &ClusterConfig,
    nodes: &[DataNodeConfig],
) -> Result<ClusterConfig, String> {
    let mut next = revise(config);
    for node in nodes {
        enroll(&mut next, node.id, NodeKind::Data)?;
        next.data_nodes.push(node.clone());
    }
    next.data_nodes.sort_by_key(|node| node.id);
    config::check_nodes(&next)?;
    Ok(next)
}

/// Returns the next revision of `config`, without these data nodes.
pub(crate) fn remove_data_nodes(config: &ClusterConfig, nodes: &[NodeId]) -> ClusterConfig {
    let mut next = revise(config);
    next.data_nodes.retain(|node| !nodes.contains(&node.id));
    next
}
