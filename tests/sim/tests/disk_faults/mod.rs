//! Disks that fail or hang: the cluster resumes, and a power cut afterwards loses no durable commit.

use twofold_cluster_client::request::{Answer, Operations, Options, Request};
use twofold_datanode::mutation::Mutation;
use twofold_proto::{
    Durability,
    catalog::schema::{ColumnType, Schema},
    format::ClusterVersion,
    ids::Incarnation,
    message::CatalogChange,
    operation::LockMode,
    random::Random,
    row::value::ValueRef,
    time::Duration,
    view::MemberState,
};
use twofold_sim::{
    fault::{are_all_up, newest_view},
    scenario::config,
    workload::rows,
    world::{Output, World, process::Kind},
};

/// Enough rows for every partition to have some.
const ROWS: u64 = 64;
/// Longer than any scenario.
const FOREVER: Duration = Duration::from_secs(3600);

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// One management node and one client. Data nodes are named by their index.
struct Cluster {
    world: World,
    data: Vec<usize>,
    client: usize,
    requests: u64,
}

impl Cluster {
    fn start(seed: u64, replicas: u8, groups: u16) -> Cluster {
        Cluster::start_with(seed, (replicas, groups), ClusterVersion::NEWEST, None)
    }

    fn start_with(
        seed: u64,
        (replicas, groups): (u8, u16),
        version: ClusterVersion,
        mutation: Option<Mutation>,
    ) -> Cluster {
        let nodes = groups * u16::from(replicas);
        let (config, workers) = (config(replicas, nodes, 1, 1, 12), vec![2; nodes.into()]);
        let mut world = World::new(config, &workers, Random::new(seed), mutation, None);
        world.install_release(version);
        for kind in [Kind::Management, Kind::Data, Kind::Client] {
            world.places(kind).into_iter().for_each(|place| world.start(place));
        }
        let (data, client) = (world.places(Kind::Data), world.places(Kind::Client)[0]);
        let mut cluster = Cluster { world, data, client, requests: 0 };
        cluster.until_all_are_up();
        let created = cluster
            .ask(Request::Change(CatalogChange::CreateTable(rows::table("t", ColumnType::U64)).into()));
        assert!(matches!(created, Answer::Catalog(_)), "{created:?}");
        cluster.pass(seconds(1));
        cluster
    }

    fn pass(&mut self, span: Duration) {
        let end = self.world.now() + span;
        while self.world.advance(end, &mut Vec::new()) {}
        self.world.check_primaries();
    }

    #[track_caller]
    fn until(&mut self, condition: impl Fn(&Cluster) -> bool) {
        let end = self.world.now() + seconds(60);
        while !condition(self) {
            assert!(self.world.now() < end, "no progress: {:#?}", self.log());
            self.pass(Duration::from_millis(1));
        }
    }

    #[track_caller]
    fn until_all_are_up(&mut self) {
        self.until(|cluster| are_all_up(&cluster.world));
    }

    fn ask(&mut self, request: Request) -> Answer {
        self.requests += 1;
        self.world.submit(self.client, self.requests, request);
        let (end, mut outputs) = (self.world.now() + seconds(60), Vec::new());
        loop {
            assert!(self.world.advance(end, &mut outputs), "no answer");
            if let Some(Output::Answer { answer, .. }) = outputs.pop() {
                return answer;
            }
        }
    }

    fn schema(&self) -> Schema {
        let client = self.world.processes()[self.client].client_machine().expect("it runs");
        Schema::new(client.catalog().table("t").expect("it was created").clone()).expect("it is valid")
    }

    /// Whether all rows are set to `value` within the default deadline.
    fn write(&mut self, value: u64, durability: Durability) -> bool {
        let schema = self.schema();
        let operations =
            Operations::encode((0..ROWS).map(|row| rows::write(&schema, row, ValueRef::UInt(value))));
        let answer = self.ask(Request::Independent {
            operations,
            options: Options { durability: Some(durability), ..Options::default() },
        });
        matches!(answer, Answer::Operations(results) if results.iter().all(|result| result.is_ok()))
    }

    /// The lowest value of any row. A missing row counts as 0.
    fn lowest_value(&mut self) -> u64 {
        let schema = self.schema();
        let operations = Operations::encode((0..ROWS).map(|row| rows::read(&schema, row, LockMode::None)));
        let answer = self.ask(Request::Independent { operations, options: Options::default() });
        let Answer::Operations(results) = answer else { panic!("{answer:?}") };
        let values =
            results.iter().map(|result| rows::result(&schema, result.expect("the read succeeds")).before);
        values.map(|value| value.as_ref().map_or(0, rows::number)).min().expect("there are rows")
    }

    fn state(&self, node: usize) -> Option<MemberState> {
        let process = &self.world.processes()[self.data[node]];
        newest_view(&self.world).state(process.node, process.incarnation)
    }

    fn incarnations(&self) -> Vec<Incarnation> {
        newest_view(&self.world).members.iter().map(|member| member.incarnation).collect()
    }

    fn restarts(&self) -> u16 {
        newest_view(&self.world).restart - 1
    }

    fn log(&self) -> Vec<String> {
        let management = self.world.processes()[0].management_machine().expect("it runs");
        management.register().log().since(0, usize::MAX).into_iter().map(|entry| entry.event.text).collect()
    }

    #[track_caller]
    fn assert_logged(&self, text: &str) {
        assert!(self.log().iter().any(|entry| entry.contains(text)), "{:#?}", self.log());
    }

    /// Stops nodes for a time, after which they restart and join.
    fn take_out(&mut self, nodes: &[usize], span: Duration) {
        nodes.iter().for_each(|&node| self.world.pause(self.data[node], span));
        self.until(|cluster| nodes.iter().all(|&node| cluster.state(node).is_none()));
    }

    fn fail_disks(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|&node| self.world.break_disk(self.data[node], false, FOREVER));
    }

    fn mend_disks(&mut self) {
        self.data.iter().for_each(|&place| self.world.mend_disk(place));
    }

    /// Cuts the power of all data nodes, and waits until they are back with working disks.
    fn cut_power(&mut self) {
        self.data.iter().for_each(|&place| self.world.kill(place, true));
        self.mend_disks();
        self.until_all_are_up();
        self.pass(seconds(1));
    }
}

/// The `absent` nodes return to groups whose last nodes have `failed` disks.
fn replace_failed(mut cluster: Cluster, absent: &[usize], failed: &[usize], fails_during_copy: bool) {
    cluster.take_out(absent, seconds(8));
    assert!(cluster.write(1, Durability::Disk));
    let mut value = 1;
    if fails_during_copy {
        cluster.until(|cluster| absent.iter().any(|&node| cluster.state(node).is_some()));
        cluster.fail_disks(failed);
    } else {
        cluster.fail_disks(failed);
        value += 1;
        assert!(cluster.write(value, Durability::Memory));
        assert!(!cluster.write(value, Durability::Disk));
    }
    cluster.until(|cluster| absent.iter().all(|&node| cluster.state(node) == Some(MemberState::Up)));
    cluster.pass(seconds(1));
    assert_eq!(cluster.lowest_value(), value, "the commits in memory are kept");
    assert!(cluster.write(3, Durability::Disk));
    cluster.mend_disks();
    cluster.until_all_are_up();
    assert_eq!(cluster.restarts(), 0);
    cluster.cut_power();
    assert_eq!(cluster.lowest_value(), 3);
}

#[test]
fn a_returning_buddy_replaces_a_last_node_whose_disk_has_failed() {
    // The `up` node with the lowest index is the president.
    let cases: [(u8, u16, &[usize], &[usize]); 6] = [
        (2, 1, &[0], &[1]),
        (2, 1, &[1], &[0]),
        (3, 1, &[0, 2], &[1]),
        (2, 2, &[1], &[0]),
        (2, 2, &[2], &[3]),
        (2, 2, &[0, 3], &[1, 2]),
    ];
    for (seed, (replicas, groups, absent, failed)) in (1..).zip(cases) {
        for fails_during_copy in [false, true] {
            println!("seed {seed}, fails during the copy: {fails_during_copy}");
            replace_failed(Cluster::start(seed, replicas, groups), absent, failed, fails_during_copy);
        }
    }
}

#[test]
fn a_single_group_replaces_it_at_cluster_version_24() {
    for (replicas, absent, failed) in [(2, &[0][..], 1), (3, &[1, 2], 0)] {
        let cluster = Cluster::start_with(1, (replicas, 1), ClusterVersion::V24, None);
        replace_failed(cluster, absent, &[failed], false);
    }
}

/// The second group's disk ends before the copy in the first, which therefore could not restore the cut.
#[test]
fn no_replacement_is_up_while_another_group_has_only_an_older_disk() {
    for (mutation, state, value) in
        [(None, MemberState::Ready, 1), (Some(Mutation::HideCopiedEpoch), MemberState::Up, 0)]
    {
        let mut cluster = Cluster::start_with(1, (2, 2), ClusterVersion::NEWEST, mutation);
        cluster.take_out(&[2], FOREVER);
        cluster.take_out(&[0], seconds(5));
        assert!(cluster.write(1, Durability::Disk));
        cluster.fail_disks(&[1, 3]);
        cluster.pass(Duration::from_millis(500));
        assert!(cluster.write(2, Durability::Memory));
        cluster.pass(seconds(15));
        assert_eq!(cluster.state(0), Some(state));
        cluster.assert_logged("the disk of data4 has failed: ");
        cluster.cut_power();
        assert_eq!(cluster.lowest_value(), value, "{mutation:?}");
    }
}

#[test]
fn a_node_whose_disk_hangs_is_removed_before_a_commit_times_out() {
    for (seed, (replicas, groups, hung)) in (1..).zip([(2, 1, 0), (2, 1, 1), (3, 1, 1), (2, 2, 3)]) {
        let mut cluster = Cluster::start(seed, replicas, groups);
        let mut others = cluster.incarnations();
        let removed = others.remove(hung);
        cluster.world.hang_disk(cluster.data[hung], seconds(20));
        assert!(cluster.write(1, Durability::Disk), "seed {seed}");
        assert_eq!(cluster.incarnations(), others);
        cluster
            .assert_logged(&format!("data{} was dropped: its disk has completed no flush for 3", hung + 1));
        cluster.pass(seconds(5));
        assert_ne!(cluster.world.processes()[cluster.data[hung]].incarnation, removed, "it has restarted");
        assert!(!cluster.log().iter().any(|entry| entry.contains("works again")));
        cluster.until_all_are_up();
        cluster.assert_logged(&format!("the disk of data{} works again", hung + 1));
        cluster.cut_power();
        assert_eq!(cluster.lowest_value(), 1);
    }
}

/// Its commits wait for the manifest with the view that removed the crashed node, so epochs may stop too.
#[test]
fn a_hung_disk_is_found_during_a_failover() {
    let mut cluster = Cluster::start(1, 3, 1);
    cluster.world.hang_disk(cluster.data[1], seconds(60));
    cluster.take_out(&[0], FOREVER);
    assert!(cluster.write(1, Durability::Disk));
    assert_eq!([1, 2].map(|node| cluster.state(node)), [None, Some(MemberState::Up)]);
}

#[test]
fn a_returning_buddy_replaces_a_last_node_whose_disk_hangs() {
    let mut cluster = Cluster::start(1, 2, 2);
    cluster.take_out(&[0], seconds(8));
    assert!(cluster.write(1, Durability::Disk));
    cluster.world.hang_disk(cluster.data[1], FOREVER);
    assert!(cluster.write(2, Durability::Memory));
    cluster.until(|cluster| cluster.state(0) == Some(MemberState::Up));
    cluster.pass(seconds(1));
    assert_eq!(cluster.lowest_value(), 2);
    assert!(cluster.write(3, Durability::Disk));
    assert_eq!((cluster.state(1), cluster.restarts()), (None, 0));
}

#[test]
fn a_stall_of_all_disks_removes_nobody() {
    for (seed, groups) in [(1, 1), (2, 2)] {
        let mut cluster = Cluster::start(seed, 2, groups);
        let members = cluster.incarnations();
        // The disks neither stop nor resume at the same moment.
        for place in cluster.data.clone() {
            cluster.world.hang_disk(place, seconds(15));
            cluster.pass(Duration::from_millis(600));
        }
        assert!(!cluster.write(1, Durability::Disk));
        cluster.assert_logged("the disk of data2 hangs");
        cluster.pass(seconds(15));
        assert!(cluster.write(2, Durability::Disk));
        assert_eq!(cluster.incarnations(), members);
    }
}

#[test]
fn a_slow_disk_removes_nobody() {
    let mut cluster = Cluster::start(1, 2, 1);
    let members = cluster.incarnations();
    for value in 1..=8 {
        cluster.world.hang_disk(cluster.data[0], seconds(2));
        assert!(cluster.write(value, Durability::Disk));
    }
    assert_eq!(cluster.incarnations(), members);
}

#[test]
fn a_single_replica_recovers_from_a_failed_disk_by_a_restart() {
    let mut cluster = Cluster::start(1, 1, 2);
    assert!(cluster.write(1, Durability::Disk));
    cluster.fail_disks(&[1]);
    assert!(!cluster.write(2, Durability::Disk));
    cluster.mend_disks();
    cluster.world.stop(cluster.data[1]);
    cluster.until(|cluster| cluster.restarts() == 1 && are_all_up(&cluster.world));
    cluster.pass(seconds(1));
    assert_eq!(cluster.lowest_value(), 1);
    assert!(cluster.write(3, Durability::Disk));
}
