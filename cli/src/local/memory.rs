//! Divides one memory limit among the nodes of a local cluster, which all run in this command's cgroup.

use twofold_proto::config::{ClusterConfig, NodeKind};
use twofold_runtime::memory::{
    Limit,
    sizing::{self, API_NODE_MIN, MANAGEMENT_NODE_MIN, MIB},
};

use crate::client::Failure;

/// The smallest valid `data_memory`.
const DATA_MEMORY_MIN: u64 = 16 * MIB;
/// Memory beyond this is more useful to the data nodes.
const API_NODE_MAX: u64 = 2048 * MIB;

/// The bytes that one node of this kind may use, in whole MiB.
pub fn share(limit: &Limit, config: &ClusterConfig, kind: NodeKind) -> u64 {
    let api_nodes = config.api_nodes.len() as u64;
    let api = (limit.bytes / 4 / api_nodes.max(1)).clamp(API_NODE_MIN, API_NODE_MAX);
    let others = api * api_nodes + MANAGEMENT_NODE_MIN * config.management_nodes.len() as u64;
    let bytes = match kind {
        NodeKind::Management => MANAGEMENT_NODE_MIN,
        NodeKind::Api => api,
        NodeKind::Data => limit.bytes.saturating_sub(others) / config.data_nodes.len() as u64,
    };
    bytes / MIB * MIB
}

/// The `data_memory` for a new cluster, if the default does not fit.
pub fn reduced_data_memory(limit: &Limit, config: &ClusterConfig) -> Result<Option<u64>, Failure> {
    let workers = config.data_nodes.iter().map(|node| node.workers).max().unwrap_or(1);
    let share = share(limit, config, NodeKind::Data);
    match sizing::data_memory_max(share, workers) {
        ..DATA_MEMORY_MIN => Err(Failure(format!(
            "the memory limit of {limit} leaves {} MiB for each data node, which needs at least {} MiB; raise \
             the limit, or use fewer nodes or workers (--data-nodes 1 --replicas 1 --workers 1)",
            share / MIB,
            sizing::data_node(DATA_MEMORY_MIN, workers) / MIB
        ))),
        most => Ok((most < config.data_memory).then_some(most)),
    }
}
