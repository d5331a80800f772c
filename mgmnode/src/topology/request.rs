//! Checks an operator's request, and turns it into the next topology.

use twofold_proto::{
    config::DataNodeConfig,
    error::counted,
    ids::{GroupId, NodeId},
    topology::{Change, Goal, Group, Move, Rate, Topology},
};

use super::{
    Situation, describe_size, plan,
    status::{describe_goal, describe_rate},
    steps::cancel_batch,
};
use crate::{nodes, status::name};

/// The share of `data_memory` beyond which a data node refuses inserts.
const USABLE_PERCENT: u64 = 95;
/// The lowest rate limit, in bytes per second.
const RATE_MIN: u64 = 1 << 10;

/// A request about node groups. It is answered with the resulting [`TopologyStatus`](super::TopologyStatus).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopologyRequest {
    /// What to do.
    pub action: Action,
    /// Whether the request is only checked.
    pub dry_run: bool,
}

/// What a [`TopologyRequest`] does.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Nothing. Any management node answers this.
    Status,
    /// Adds an empty group.
    AddGroup(Vec<DataNodeConfig>),
    /// Starts a change.
    Start(Goal, Rate),
    /// Suspends the change. A batch that has not been switched is copied again later.
    Pause,
    /// Continues it.
    Resume,
    /// Ends it. The partitions that have moved stay where they are.
    Cancel,
    /// Changes its rate limit.
    SetRate(Rate),
}

impl Situation<'_> {
    /// The topology that carries out an action, and a description for the cluster log; or the reason for refusing it.
    pub fn accept(&self, action: &Action) -> Result<(Topology, String), String> {
        let mut topology = self.view.full_topology(self.config).into_owned();
        if let Action::Start(_, Rate::BytesPerSecond(rate @ ..RATE_MIN))
        | Action::SetRate(Rate::BytesPerSecond(rate @ ..RATE_MIN)) = action
        {
            return Err(format!("the rate limit is {rate} bytes per second; the minimum is {RATE_MIN}"));
        }
        let event = match (action, &mut topology.change) {
            (Action::Status, _) => String::new(),
            (Action::AddGroup(nodes), None) => self.add_group(&mut topology, nodes)?,
            (Action::Start(goal, rate), None) => self.start(&mut topology, *goal, *rate)?,
            (_, None) => return Err("no partitions are being moved".into()),
            (&Action::Start(goal @ Goal::Remove { group, force: true }, rate), Some(change))
                if change.goal == Goal::Remove { group, force: false } =>
            {
                change.goal = goal;
                change.rate = if rate == Rate::Auto { change.rate } else { rate };
                format!("{} was forced", describe_goal(goal))
            }
            (Action::AddGroup(_) | Action::Start(..), Some(change)) => {
                let moving = topology.batch.as_ref().map_or(0, |batch| plan::partitions_in(&batch.moves));
                return Err(format!(
                    "{} is {}, with {} of {} left to move; let it finish, or run `twofold rebalance cancel`",
                    describe_goal(change.goal),
                    if change.is_paused { "paused" } else { "in progress" },
                    plan::partitions_in(&change.pending) + moving,
                    counted(change.total.into(), "partition"),
                ));
            }
            (Action::SetRate(rate), Some(change)) => {
                change.rate = *rate;
                format!("the rate limit for {} is now {}", describe_goal(change.goal), describe_rate(*rate))
            }
            (Action::Resume, Some(change)) => {
                change.is_paused = false;
                format!("{} was resumed", describe_goal(change.goal))
            }
            (Action::Pause, Some(change)) => {
                change.is_paused = true;
                format!("{} was paused", describe_goal(change.goal))
            }
            (Action::Cancel, Some(change)) => format!("{} was cancelled", describe_goal(change.goal)),
        };
        if matches!(action, Action::Pause | Action::Cancel) {
            cancel_batch(&mut topology);
        }
        if *action == Action::Cancel {
            (topology.change, topology.cancelled_change) = (None, topology.changes);
        }
        Ok((topology, event))
    }

    fn add_group(&self, topology: &mut Topology, added: &[DataNodeConfig]) -> Result<String, String> {
        let replicas = usize::from(self.config.replicas);
        if added.len() != replicas {
            return Err(format!(
                "a node group needs exactly {} (replicas = {replicas}), but the request has {}",
                counted(replicas, "data node"),
                added.len()
            ));
        }
        if let Some(node) =
            added.iter().find(|node| added.iter().filter(|other| other.id == node.id).count() > 1)
        {
            return Err(format!("node ID {} is listed twice", node.id));
        }
        let config = nodes::add_data_nodes(self.config, added)?;
        let (id, mut nodes) =
            (topology.next_group, added.iter().map(|node| node.id).collect::<Vec<NodeId>>());
        topology.next_group =
            GroupId(id.0.checked_add(1).ok_or("the cluster has used all 65,535 group IDs")?);
        nodes.sort();
        let names: Vec<String> = nodes.iter().map(|&node| name(&config, node)).collect();
        topology.groups.push(Group { id, nodes, has_joined: false, history: None });
        Ok(format!("node group {id} was added, with {}", names.join(" and ")))
    }

    fn start(&self, topology: &mut Topology, goal: Goal, rate: Rate) -> Result<String, String> {
        if let Some(batch) = &topology.batch {
            let moving = counted(plan::partitions_in(&batch.moves).into(), "partition");
            return Err(format!(
                "a cancelled change is still completing the move of {moving}; try again in a moment"
            ));
        }
        self.check_goal(topology, goal)?;
        let pending = self.plan(topology, goal);
        for group in plan::destinations(&pending) {
            let nodes = topology.nodes(group);
            let absent: Vec<NodeId> =
                nodes.iter().copied().filter(|node| !self.running.contains(node)).collect();
            if !absent.is_empty() {
                return Err(format!(
                    "node group {group} would receive partitions, but it is incomplete, with {} of {} running; start {}",
                    nodes.len() - absent.len(),
                    counted(nodes.len(), "node"),
                    self.names(absent)
                ));
            }
            if let Some(zone) = self.only_zone(nodes) {
                return Err(format!(
                    "node group {group} would receive partitions, but all its nodes are in zone {zone}; move one to another zone"
                ));
            }
        }
        self.check_memory(topology, &pending)?;
        let total = plan::partitions_in(&pending);
        topology.changes += 1;
        topology.change = Some(Change { goal, pending, total, rate, is_paused: false });
        Ok(format!("{} has begun, with {} to move", describe_goal(goal), counted(total.into(), "partition")))
    }

    fn check_goal(&self, topology: &Topology, goal: Goal) -> Result<(), String> {
        let (Goal::Move { to: group, .. } | Goal::Drain(group) | Goal::Remove { group, .. }) = goal else {
            return Ok(());
        };
        let partitions = self.config.partitions;
        if topology.group(group).is_none() {
            let ids: Vec<String> = topology.groups.iter().map(|group| group.id.to_string()).collect();
            return Err(format!("there is no node group {group}; valid groups: {}", ids.join(", ")));
        }
        match goal {
            Goal::Move { partition, .. } => match topology.slots().get(usize::from(partition.0)) {
                None => Err(format!(
                    "there is no partition {partition}; they are numbered from 0 to {}",
                    partitions - 1
                )),
                Some(slot) if slot.group == group => {
                    Err(format!("partition {partition} is already in node group {group}"))
                }
                Some(_) => Ok(()),
            },
            _ if topology.groups.len() == 1 => Err(format!(
                "node group {group} is the last one, and holds all {partitions} partitions; add another group first"
            )),
            _ => Ok(()),
        }
    }

    /// Checks that the destinations can hold the partitions of these moves.
    pub(super) fn check_memory(&self, topology: &Topology, moves: &[Move]) -> Result<(), String> {
        if !moves.is_empty() && self.sizes.len() < self.config.partitions.into() {
            let (known, all) = (self.sizes.len(), self.config.partitions);
            return Err(format!(
                "the data nodes have reported the sizes of only {known} of {all} partitions; try again once they have loaded their rows"
            ));
        }
        let after = self.holdings(&plan::slots_after(topology, moves));
        for group in plan::destinations(moves) {
            let (partitions, size) = after[&group];
            let data_memory = self.data_memory(topology.nodes(group));
            let usable = data_memory / 100 * USABLE_PERCENT;
            if size.bytes > usable {
                return Err(format!(
                    "each node of group {group} would need {} for {}, but can use only {} ({USABLE_PERCENT}% of data_memory = {}); \
                     raise data_memory or delete rows",
                    describe_size(size.bytes),
                    counted(partitions.into(), "partition"),
                    describe_size(usable),
                    describe_size(data_memory),
                ));
            }
        }
        Ok(())
    }
}
