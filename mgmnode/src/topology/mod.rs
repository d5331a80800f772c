//! Decides how node groups and placement change. See `docs/internals/partition-moves.md`.

mod balance;
mod home;
mod load;
mod plan;
mod replicas;
mod request;
mod status;
pub(crate) mod steps;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub use home::{GroupLayout, HomeChange};
pub use load::{GroupLoad, LoadStatus};
pub use replicas::ReplicaChange;
pub use request::{Action, TopologyRequest};
pub use status::{ChangeStatus, GroupStatus, TopologyStatus, Transfer, describe_rate, describe_size};
use twofold_proto::{
    config::ClusterConfig,
    ids::{NodeId, PartitionId},
    load::Load,
    message::{DataSize, StepOrd},
    view::View,
};

/// What the decisions are based on.
#[derive(Debug)]
pub(crate) struct Situation<'a> {
    pub config: &'a ClusterConfig,
    pub view: &'a View,
    /// The reports of the members about the step of this view.
    pub steps: BTreeMap<NodeId, StepOrd>,
    /// The data nodes that are reporting and not leaving, whether members or not.
    pub running: BTreeSet<NodeId>,
    /// Those of them that have an API node in their process, each with the ID of that.
    pub combined: BTreeMap<NodeId, NodeId>,
    /// The latest measurements.
    pub sizes: &'a BTreeMap<PartitionId, DataSize>,
    pub used_bytes: &'a BTreeMap<NodeId, u64>,
    pub loads: &'a BTreeMap<NodeId, Load>,
}
