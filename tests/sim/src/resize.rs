//! An operator who keeps adding and removing node groups and moving partitions, and the timing of faults between the steps.

use std::collections::BTreeMap;

use twofold_mgmnode::topology::{Action, ReplicaChange};
use twofold_proto::{
    config::{Address, DataNodeConfig},
    ids::{NodeId, PartitionId, ViewNumber},
    random::Random,
    time::{Duration, Time},
    topology::{CopyState, Goal, Rate, Topology},
};

use crate::{
    fault::newest_view,
    scenario::{Feature, Profile, Scenario, feature_of},
    world::{World, process::State},
};

/// The most data nodes, unless that is fewer than two groups.
const NODES_MAX: usize = 6;

#[derive(Debug)]
pub(crate) struct Resizer {
    random: Random,
    next_action: Time,
    seen: ViewNumber,
    goal: Option<Goal>,
    /// The changes that have ended.
    pub changes: u64,
    /// Whether groups are added and removed. Otherwise two groups exchange partitions.
    resizes: bool,
    /// The fewest replicas, if their number is changed.
    replicas_min: Option<u8>,
    /// The nodes that were stopped in order to be removed, and until when that is requested.
    removing: Option<(Vec<NodeId>, Time)>,
    pub marks: BTreeMap<String, u64>,
}

impl Resizer {
    pub fn new(scenario: &Scenario) -> Resizer {
        let (seed, resizes) = (scenario.seed, scenario.mutation.is_none());
        // These faults destroy a disk, and rely on a buddy that the removal of a replica may take.
        let least = if scenario.profile == Profile::Damage { 2 } else { 1 };
        let replicas_min = (feature_of(seed) == Some(Feature::Replicas)).then_some(least);
        let (next_action, seen, goal, changes, marks) = Default::default();
        Resizer {
            random: Random::new(seed ^ 0x3057),
            next_action,
            seen,
            goal,
            changes,
            resizes,
            replicas_min,
            removing: None,
            marks,
        }
    }

    /// Follows the metadata store. At some new steps, returns the delay of a fault.
    pub fn observe(&mut self, world: &mut World) -> Option<Duration> {
        let view = world.newest_register()?.view();
        if view.number <= self.seen {
            return None;
        }
        self.seen = view.number;
        let topology = view.topology.clone()?;
        let is_step = view.history.last().is_some_and(|past| past.members == view.members);
        world.follow_data_nodes();
        if let (Some(goal), None) = (std::mem::replace(&mut self.goal, topology.goal()), topology.goal()) {
            self.changes += 1;
            match goal {
                Goal::Remove { group, .. } if topology.group(group).is_none() && group.0 == 0 => {
                    world.mark("the first node group was removed")
                }
                Goal::Move { .. } => world.mark("a single partition was moved"),
                _ => {}
            }
        }
        let within = *self.random.pick(&[300, 3_000, 30_000]);
        (is_step && self.random.one_in(7)).then(|| Duration::from_micros(self.random.below(within)))
    }

    /// Records in which phase a fault struck.
    pub fn note_fault(&mut self, topology: &Topology, fault: &str) {
        let class = match fault {
            "data node dies" | "host dies" => "a kill",
            "network is split" | "host is cut off" => "a split",
            "power is lost" | "all data nodes die" | "node group dies" => "a system restart",
            "management loses its register" => "a lost metadata store",
            _ => return,
        };
        let phase = match topology.phase() {
            Some(phase) => format!("{phase:?}"),
            None if topology.copies != CopyState::Readable => "Relayout".into(),
            None => return,
        };
        *self.marks.entry(format!("{class} in phase {phase}")).or_default() += 1;
    }

    /// Makes a request now and then. At the end of a run, only lets the current change finish.
    pub fn act(&mut self, world: &mut World, is_ending: bool) {
        if world.now() < self.next_action {
            return;
        }
        self.next_action = world.now() + Duration::from_millis(self.random.between(20, 300));
        world.stop_removed_nodes();
        let topology = newest_view(world).full_topology(world.config()).into_owned();
        if !is_ending && topology.is_settled() && self.change_replicas(world, &topology) {
            return;
        }
        let rate = *self.random.pick(&[Rate::Auto, Rate::Unlimited, Rate::BytesPerSecond(1 << 20)]);
        let action = match (&topology.change, self.random.below(24)) {
            (Some(change), _) if change.is_paused => Action::Resume,
            _ if is_ending => return,
            (Some(_), 0) => Action::Pause,
            (Some(_), 1) if self.random.one_in(2) => Action::Cancel,
            (Some(_), 2) => Action::SetRate(rate),
            (Some(_), _) => return,
            (None, _) => self.choose_change(world, &topology, rate),
        };
        world.change_topology(action);
    }

    /// Sometimes takes a step towards one more or one fewer replica. Returns whether it did.
    fn change_replicas(&mut self, world: &mut World, topology: &Topology) -> bool {
        let Some(least) = self.replicas_min else { return false };
        self.removing.take_if(|(nodes, until)| world.now() > *until || !topology.has_node(nodes[0]));
        if let Some((nodes, _)) = &self.removing {
            world.change_replicas(ReplicaChange::Remove(nodes.clone()));
            self.next_action = world.now() + Duration::from_millis(20);
            return true;
        }
        let (config, groups) = (world.config().clone(), topology.groups.len());
        // Without a management leader, the nodes of an earlier attempt are still up. Stopping their buddies would stop whole groups.
        // So would stopping the buddy of a node that has restarted, and whose earlier life is still in the view.
        let view = newest_view(world);
        let runs = |node: NodeId| {
            let stays = |place: usize| {
                let process = &world.processes()[place];
                process.state == State::Running
                    && view.contains(node, process.incarnation)
                    && !world.is_to_end(place)
            };
            world.data_place(node).is_some_and(stays)
        };
        let is_whole =
            view.up_members().filter(|member| runs(member.node)).count() == config.data_nodes.len();
        match self.random.below(5) {
            0 | 1 if config.data_nodes.len() + groups <= NODES_MAX => {
                world.change_replicas(ReplicaChange::Add(new_nodes(world, groups)))
            }
            2 if is_whole && config.replicas > least => {
                let nodes: Vec<NodeId> =
                    topology.groups.iter().map(|group| *self.random.pick(&group.nodes)).collect();
                for &node in &nodes {
                    world.stop(world.data_place(node).expect("it runs"));
                }
                (self.removing, self.next_action) =
                    (Some((nodes, world.now() + Duration::from_secs(1))), world.now());
            }
            _ => return false,
        }
        true
    }

    fn choose_change(&mut self, world: &World, topology: &Topology, rate: Rate) -> Action {
        let (config, group) = (world.config(), self.random.pick(&topology.groups).id);
        let has_room = self.resizes && config.data_nodes.len() + usize::from(config.replicas) <= NODES_MAX;
        let has_empty =
            topology.groups.iter().any(|group| topology.owners.iter().all(|run| run.slot.group != group.id));
        let goal = match self.random.below(8) {
            0..6 if has_empty => Goal::Rebalance,
            choice if topology.groups.len() == 1 || (has_room && choice < 2) => {
                return Action::AddGroup(new_nodes(world, config.replicas.into()));
            }
            0..4 if self.resizes => Goal::Remove { group, force: false },
            0..6 => Goal::Drain(group),
            6 => Goal::Move {
                partition: PartitionId(self.random.below(config.partitions.into()) as u16),
                to: group,
            },
            _ => Goal::Rebalance,
        };
        Action::Start(goal, rate)
    }
}

/// Reuses the IDs of removed nodes, and so their old directories.
fn new_nodes(world: &World, count: usize) -> Vec<DataNodeConfig> {
    let is_running =
        |id| world.data_place(id).is_some_and(|place| world.processes()[place].state != State::Down);
    let free = (11..).map(NodeId).filter(|&id| world.config().data_node(id).is_none() && !is_running(id));
    let node = |id: NodeId| DataNodeConfig {
        id,
        address: Address { host: format!("added-{id}"), port: 1 },
        workers: 0,
    };
    free.take(count).map(node).collect()
}
