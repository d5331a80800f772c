use twofold_proto::{
    config::{Address, DataNodeConfig},
    ids::{Epoch, GroupId},
    message::Awaiting,
    placement::PartitionMap,
    topology::{Goal, Phase, Rate, Run, Topology},
};

use super::*;
use crate::testing::{config, view};

/// Three groups with 100 KiB in each partition.
struct Cluster {
    config: ClusterConfig,
    view: View,
    sizes: BTreeMap<PartitionId, DataSize>,
    used_bytes: BTreeMap<NodeId, u64>,
    loads: BTreeMap<NodeId, Load>,
    awaiting: Awaiting,
}

const REMOVE: Action = Action::Start(Goal::Remove { group: GroupId(0), force: false }, Rate::Auto);

impl Cluster {
    fn new() -> Cluster {
        let config =
            ClusterConfig { partitions: 3840, data_memory: 1 << 30, ..config(2, &[11, 12, 13, 14, 15, 16]) };
        let sizes =
            (0..3840).map(|number| (PartitionId(number), DataSize { rows: 1, bytes: 100 << 10 })).collect();
        let view = view("1 r1: 11a=up 12a=up 13a=up 14a=up 15a=up 16a=up");
        Cluster {
            config,
            view,
            sizes,
            used_bytes: BTreeMap::new(),
            loads: BTreeMap::new(),
            awaiting: Awaiting::Nothing,
        }
    }

    fn situation(&self) -> Situation<'_> {
        let Cluster { config, view, sizes, used_bytes, loads, awaiting } = self;
        let running: BTreeSet<NodeId> = view.members.iter().map(|member| member.node).collect();
        let step = StepOrd { view: view.number, awaiting: *awaiting, durable: Epoch(7) };
        Situation {
            combined: BTreeMap::new(),
            config,
            view,
            steps: running.iter().map(|&node| (node, step)).collect(),
            running,
            sizes,
            used_bytes,
            loads,
        }
    }

    fn topology(&self) -> Topology {
        self.view.full_topology(&self.config).into_owned()
    }

    fn ask(&mut self, action: &Action) -> Result<(), String> {
        self.view.topology = Some(self.situation().accept(action)?.0.into());
        Ok(())
    }

    fn report(&mut self, node: u16) -> &mut Load {
        self.loads
            .entry(NodeId(node))
            .or_insert(Load { data_memory: self.config.data_memory, ..Load::default() })
    }

    /// Rebalances, and returns the number of moved partitions.
    fn rebalance(&mut self) -> u16 {
        self.ask(&Action::Start(Goal::Rebalance, Rate::Auto)).unwrap();
        let total = self.topology().change.unwrap().total;
        self.finish();
        total
    }

    fn step(&mut self) -> Result<(), String> {
        self.view.topology = Some(self.situation().next_step(&self.topology())?.0.into());
        Ok(())
    }

    fn finish(&mut self) -> Vec<u16> {
        while !self.topology().is_settled() {
            self.step().unwrap();
        }
        self.situation().status(&self.topology()).groups.iter().map(|group| group.current.0).collect()
    }
}

#[test]
fn growing_by_one_group_gives_the_placement_of_a_new_cluster() {
    let of_size = |groups: u16| {
        Topology::initial(&ClusterConfig { partitions: 3840, ..config(1, &Vec::from_iter(11..11 + groups)) })
    };
    for groups in 2..12 {
        let grown = Topology { groups: of_size(groups).groups, ..of_size(groups - 1) };
        let moves = plan::moves(&grown, Goal::Rebalance, |_| 1);
        assert_eq!(plan::partitions_in(&moves), 3840 / groups);
        assert_eq!(
            Run::compress(&plan::slots_after(&grown, &moves)),
            of_size(groups).owners,
            "{groups} groups"
        );
    }
}

#[test]
fn removing_a_group_moves_only_its_partitions() {
    let mut cluster = Cluster::new();
    let before = cluster.topology().slots();
    cluster.ask(&REMOVE).unwrap();
    assert_eq!(cluster.finish(), [1920, 1920]);
    let after = cluster.topology();
    assert!(before.iter().zip(after.slots()).all(|(old, new)| (*old == new) == (old.group != GroupId(0))));
    assert_eq!(
        after.slots().into_iter().filter(|slot| slot.rank < 1920).collect::<BTreeSet<_>>().len(),
        3840
    );
    assert_eq!((after.stream_floor, after.copy_layout), (Epoch(7), after.owners));
}

#[test]
fn a_failure_cancels_a_batch_only_before_the_switch() {
    for (steps, phase_after) in [(1, None), (2, None), (3, Some(Phase::Switched))] {
        let mut cluster = Cluster::new();
        cluster.ask(&REMOVE).unwrap();
        (0..steps).for_each(|_| cluster.step().unwrap());
        let mut restart = cluster.view.next(1, Vec::new());
        steps::follow_members(&cluster.view, &mut restart);
        assert_eq!(restart.batch(), None);
        assert_eq!(restart.topology.unwrap().owners == cluster.topology().owners, phase_after.is_none());

        let mut next = cluster.view.next(1, cluster.view.members[1..].to_vec());
        steps::follow_members(&cluster.view, &mut next);
        cluster.view = next;
        assert_eq!(cluster.topology().phase(), phase_after);
        assert_eq!(cluster.finish(), [1920, 1920], "a source need not be complete");
    }
}

#[test]
fn a_change_can_be_paused_and_cancelled() {
    let mut cluster = Cluster::new();
    cluster.ask(&REMOVE).unwrap();
    (0..4).for_each(|_| cluster.step().unwrap());
    cluster.ask(&Action::Pause).unwrap();
    assert_eq!(cluster.step(), Err("paused".into()));
    cluster.ask(&Action::Resume).unwrap();
    cluster.step().unwrap();
    cluster.awaiting = Awaiting::Rows;
    assert!(cluster.step().unwrap_err().starts_with("copying rows to data1"));
    cluster.ask(&Action::Cancel).unwrap();
    assert_eq!(cluster.finish(), [1160, 1340, 1340]);
}

#[test]
fn impossible_requests_are_refused_with_their_numbers() {
    let refusal = |cluster: &mut Cluster, action: Action, expected: &str| {
        let text = cluster.ask(&action).unwrap_err();
        assert!(text.contains(expected), "{text}");
    };
    let node =
        |id| DataNodeConfig { id: NodeId(id), address: Address { host: "new".into(), port: id }, workers: 0 };
    let start = |goal| Action::Start(goal, Rate::Auto);
    let cluster = &mut Cluster::new();
    refusal(
        cluster,
        Action::AddGroup(vec![node(17)]),
        "exactly 2 data nodes (replicas = 2), but the request has 1",
    );
    refusal(cluster, Action::AddGroup(vec![node(16), node(17)]), "16");
    refusal(cluster, start(Goal::Drain(GroupId(3))), "no node group 3; valid groups: 0, 1, 2");
    refusal(cluster, start(Goal::Move { partition: PartitionId(3840), to: GroupId(0) }), "from 0 to 3839");
    refusal(
        cluster,
        start(Goal::Move { partition: PartitionId(0), to: GroupId(0) }),
        "already in node group 0",
    );
    refusal(cluster, Action::Start(Goal::Rebalance, Rate::BytesPerSecond(0)), "the minimum is 1024");
    refusal(cluster, Action::Pause, "no partitions are being moved");
    cluster.config.data_memory = 190 << 20;
    refusal(cluster, REMOVE, "would need 187.5 MiB for 1920 partitions, but can use only 180.5 MiB");

    let cluster = &mut Cluster::new();
    let last = cluster.view.members.pop().unwrap();
    refusal(cluster, REMOVE, "with 1 of 2 nodes running; start data6");
    cluster.view.members.push(last);
    cluster.ask(&REMOVE).unwrap();
    refusal(
        cluster,
        start(Goal::Rebalance),
        "removing node group 0 is in progress, with 1280 of 1280 partitions left",
    );
    cluster.finish();
    cluster.ask(&start(Goal::Remove { group: GroupId(1), force: false })).unwrap();
    assert_eq!(cluster.finish(), [3840]);
    refusal(cluster, start(Goal::Drain(GroupId(2))), "the last one, and holds all 3840 partitions");
}

#[test]
fn groups_get_partitions_in_proportion_to_their_smallest_node() {
    let mut cluster = Cluster::new();
    (cluster.report(15).data_memory, cluster.report(16).data_memory) = (2 << 30, 9 << 30);
    cluster.rebalance();
    assert_eq!((cluster.finish(), cluster.rebalance()), (vec![960, 960, 1920], 0));
}

#[test]
fn large_and_busy_partitions_are_spread_and_then_stay() {
    let mut cluster = Cluster::new();
    cluster.sizes.insert(PartitionId(0), DataSize { rows: 1, bytes: 120 << 20 });
    cluster.report(11).partitions.extend((1..10).map(|number| (PartitionId(7 * number), 1000.0)));
    assert!(cluster.rebalance() < 1000);
    let (situation, topology) = (cluster.situation(), cluster.topology());
    assert!(situation.load_status(&Default::default()).groups.iter().all(|group| group.rate == 3000.0));
    let megabytes: Vec<u64> =
        situation.holdings(&topology.slots()).values().map(|(_, size)| size.bytes >> 20).collect();
    assert!(megabytes.iter().all(|size| (160..=170).contains(size)), "{megabytes:?}");
    assert!(topology.owners.len() < 64, "{} runs", topology.owners.len());
    assert_eq!(cluster.rebalance(), 0);
    cluster.ask(&REMOVE).unwrap();
    assert_eq!(cluster.finish().iter().sum::<u16>(), 3840);
}

#[test]
fn one_hot_partition_moves_nothing() {
    let mut cluster = Cluster::new();
    cluster.report(11).partitions.insert(PartitionId(5), 50_000.0);
    assert_eq!(cluster.rebalance(), 0);
}

#[test]
fn a_group_within_one_zone_receives_nothing() {
    let mut cluster = Cluster::new();
    (11..)
        .zip(["a", "b", "a", "b", "b", "b"])
        .for_each(|(node, zone)| cluster.report(node).zone = zone.into());
    assert!(cluster.ask(&REMOVE).unwrap_err().contains("all its nodes are in zone b"));
    cluster.report(16).zone = "c".into();
    cluster.ask(&REMOVE).unwrap();
}

#[test]
fn another_replica_keeps_rows_with_their_workers_and_shares_the_primaries() {
    for workers in [1, 2, 3, 4, 6, 16] {
        let mut cluster = Cluster::new();
        cluster.view.members.iter_mut().for_each(|member| member.workers = workers);
        let (initial, before) = (cluster.topology(), PartitionMap::new(&cluster.config, &cluster.view));
        let grown = config(3, &[11, 12, 13, 14, 15, 16, 17, 18, 19]);
        let add = ReplicaChange::Add(grown.data_nodes[6..].to_vec());
        cluster.view.topology = Some(cluster.situation().accept_replicas(&add, false).unwrap().0.into());
        cluster.config = ClusterConfig { partitions: 3840, ..grown };
        let (ids, model) = ([17, 18, 19].map(NodeId), cluster.view.members[0]);
        cluster.view.members.extend(ids.map(|node| twofold_proto::view::Member { node, ..model }));
        assert!(cluster.view.fits(&cluster.config));

        let (after, mut primaries) =
            (PartitionMap::new(&cluster.config, &cluster.view), BTreeMap::<_, u16>::new());
        for partition in (0..3840).map(PartitionId) {
            assert!(
                before.replicas(partition).iter().all(|replica| after.replicas(partition).contains(replica))
            );
            *primaries.entry(after.primary(partition).unwrap()).or_default() += 1;
        }
        assert!(primaries.values().all(|count| count.abs_diff(3840 / 9 / workers) <= 5), "{primaries:?}");

        let remove = ReplicaChange::Remove(ids.into());
        assert!(cluster.situation().accept_replicas(&remove, false).unwrap_err().starts_with("stop "));
        cluster.view.members.truncate(6);
        assert_eq!(cluster.situation().accept_replicas(&remove, false).unwrap().0, initial);
        cluster.view.members.pop();
        assert!(cluster.situation().accept_replicas(&remove, false).unwrap_err().contains("must be up"));
    }
}
