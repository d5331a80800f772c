//! Progress under faults that stay: cut links, and overload. The cluster has three management, two data and two API nodes.

use std::env;

use twofold_cluster_client::request::{Answer, Operations, Options, Request};
use twofold_proto::{
    catalog::{
        delta::CatalogDelta,
        schema::{ColumnType, Schema},
        sql_profile::SqlSettings,
    },
    ids::Incarnation,
    message::CatalogChange,
    random::Random,
    row::value::ValueRef,
    time::Duration,
    view::Leases,
};
use twofold_sim::{
    fault::{are_all_up, newest_view},
    many::spread,
    scenario::config,
    workload::rows,
    world::{Output, World, process::Kind},
};

use super::threads;

/// The places of the processes. The management nodes come first.
const DATA: [usize; 2] = [3, 4];
const API: [usize; 2] = [5, 6];
/// The time within which the cluster must serve again.
const RECOVERY: Duration = Duration::from_secs(3);
/// A request that takes longer than this has waited for something other than the network and a flush.
const PROMPT: Duration = Duration::from_millis(200);

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

struct Cluster {
    world: World,
    requests: u64,
}

impl Cluster {
    fn start(seed: u64, configure: impl FnOnce(&mut World)) -> Cluster {
        let mut world = World::new(config(2, 2, 3, 2, 8), &[1, 1], Random::new(seed), None, None);
        (world.has_relays, world.adapts_failure_timeout) = (true, true);
        // A random flush can take longer than `PROMPT`.
        world.redo_time = Some(millis(1));
        configure(&mut world);
        assert_eq!((world.places(Kind::Data), world.places(Kind::Client)), (DATA.into(), API.into()));
        (0..=API[1]).for_each(|place| world.start(place));
        let mut cluster = Cluster { world, requests: 0 };
        cluster.until(are_all_up);
        assert!(cluster.creates_table("t"));
        cluster.until(|world| API.iter().all(|&api| schema(world, api).is_some()));
        assert!(cluster.write(10 * RECOVERY));
        cluster
    }

    /// Runs for a time, or until these many requests from `first` on have succeeded. Returns whether they have.
    fn run(&mut self, span: Duration, first: u64, mut awaited: usize) -> bool {
        let (end, mut outputs) = (self.world.now() + span, Vec::new());
        while awaited > 0 && self.world.advance(end, &mut outputs) {
            for output in outputs.drain(..) {
                let Output::Answer { token, answer, .. } = output else { continue };
                let is_success = match answer {
                    Answer::Operations(results) => results.iter().all(|result| result.is_ok()),
                    answer => matches!(answer, Answer::Catalog(_)),
                };
                awaited -= usize::from(token >= first && is_success);
            }
        }
        self.world.check_primaries();
        awaited == 0
    }

    fn pass(&mut self, span: Duration) {
        self.run(span, u64::MAX, 1);
    }

    fn until(&mut self, condition: impl Fn(&World) -> bool) {
        let end = self.world.now() + Duration::from_secs(60);
        while !condition(&self.world) {
            assert!(self.world.now() < end, "no progress");
            self.pass(millis(10));
        }
    }

    fn submit(&mut self, api: usize, request: Request) {
        self.world.submit(api, self.requests, request);
        self.requests += 1;
    }

    fn creates_table(&mut self, name: &str) -> bool {
        let first = self.requests;
        self.submit(
            API[0],
            Request::Change(CatalogChange::CreateTable(rows::table(name, ColumnType::U64)).into()),
        );
        self.run(RECOVERY, first, 1)
    }

    /// Whether both API nodes write rows on both data nodes within this time.
    fn write(&mut self, patience: Duration) -> bool {
        let first = self.requests;
        for api in API {
            let schema = schema(&self.world, api).expect("the table exists");
            let writes = (0..8).map(|row| rows::write(&schema, self.requests * 8 + row, ValueRef::UInt(row)));
            let operations = Operations::encode(writes);
            self.submit(api, Request::Independent { operations, options: Options::default() });
        }
        self.run(patience, first, API.len())
    }

    /// Keeps writing, and returns whether writes are prompt when [`RECOVERY`] has passed.
    fn recovers(&mut self) -> bool {
        let end = self.world.now() + RECOVERY;
        while self.world.now() < end {
            let next = end.min(self.world.now() + millis(500));
            self.write(next.since(self.world.now()));
            self.pass(next.since(self.world.now()));
        }
        self.write(PROMPT)
    }

    fn set_read_only(&mut self, is_read_only: bool) {
        let present =
            self.world.processes()[API[0]].client_machine().expect("it runs").catalog().as_ref().clone();
        let (first, mut wanted) = (self.requests, present.clone());
        SqlSettings { is_read_only, ..SqlSettings::of(&present) }.store(&mut wanted);
        let patch = CatalogChange::Patch(CatalogDelta::between(&present, &wanted).to_bytes());
        self.submit(API[0], Request::Change(patch.into()));
        assert!(self.run(RECOVERY, first, 1));
    }

    /// The incarnations of the data nodes that are up.
    fn members(&self) -> Vec<Incarnation> {
        let view = newest_view(&self.world);
        view.members
            .iter()
            .filter(|member| view.is_up(member.node))
            .map(|member| member.incarnation)
            .collect()
    }

    /// How many views there have been.
    fn views(&self) -> u64 {
        newest_view(&self.world).number.counter()
    }
}

fn schema(world: &World, api: usize) -> Option<Schema> {
    let table = world.processes()[api].client_machine()?.catalog().table("t")?;
    Some(Schema::new(table.clone()).expect("it is valid"))
}

/// The directions in which nothing passes.
type Cut = Vec<(usize, usize)>;

/// Every way to cut `count` of these links, each in one direction or both.
fn cuts(links: &[(usize, usize)], count: usize) -> Vec<Cut> {
    let Some(rest) = count.checked_sub(1) else { return vec![Cut::new()] };
    let mut all = Vec::new();
    for (at, &(a, b)) in links.iter().enumerate() {
        for own in [&[(a, b)][..], &[(b, a)], &[(a, b), (b, a)]] {
            all.extend(cuts(&links[at + 1..], rest).into_iter().map(|others| [own, &others].concat()));
        }
    }
    all
}

/// The links of the first API node stand for those of both, because a client affects no other node's routes.
fn links() -> Vec<(usize, usize)> {
    (0..=API[0]).flat_map(|b| (0..b).map(move |a| (a, b))).collect()
}

/// Leaves a cut in place, and then perhaps kills a data node's host. Returns what went wrong.
fn survive(cut: &Cut, victim: Option<usize>, has_relays: bool) -> Result<(), &'static str> {
    let seed = cut.iter().fold(1, |seed, &(from, to)| seed * 64 + (8 * from + to) as u64);
    let mut cluster = Cluster::start(seed, |world| world.has_relays = has_relays);
    let members = cluster.members();
    cut.iter().for_each(|&(from, to)| cluster.world.block(from, to));
    cluster.recovers().then_some(()).ok_or("writes do not recover")?;
    cluster.creates_table("u").then_some(()).ok_or("no table can be created")?;
    (cluster.members() == members).then_some(()).ok_or("a node was removed")?;
    let Some(victim) = victim else { return Ok(()) };
    cluster.world.kill(victim, true);
    cluster.recovers().then_some(()).ok_or("writes do not recover from the crash")
}

fn assert_all_survived(cases: impl Iterator<Item = (Cut, Option<usize>)> + Send) {
    let (mut count, mut failed) = (0, Vec::new());
    let run = |(cut, victim): &(Cut, Option<usize>)| survive(cut, *victim, true);
    spread(threads(), cases, run, |case, result| {
        count += 1;
        failed.extend(result.err().map(|problem| format!("{case:?}: {problem}")));
        failed.len() < 20
    });
    println!("{count} cases");
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

/// Unless `SIM_ALL_SEEDS` is set, a test runs only one in so many of its cases.
fn stride(one_in: usize) -> usize {
    if env::var_os("SIM_ALL_SEEDS").is_some() { 1 } else { one_in }
}

/// Any two nodes have four disjoint routes of at most two links, so three cuts never separate them.
#[test]
fn every_cut_of_up_to_three_links_is_survived() {
    let all = [(1, 1), (2, stride(5)), (3, stride(59))]
        .map(|(count, step)| cuts(&links(), count).into_iter().step_by(step));
    assert_all_survived(all.into_iter().flatten().map(|cut| (cut, None)));
}

/// The crash takes one route away.
#[test]
fn a_crash_after_a_cut_of_up_to_two_links_is_survived() {
    let all = (1..=2).flat_map(|count| cuts(&links(), count));
    assert_all_survived(
        all.flat_map(|cut| DATA.map(|victim| (cut.clone(), Some(victim)))).step_by(stride(13)),
    );
}

#[test]
fn without_relays_cuts_stop_writes() {
    let both = |links: &[(usize, usize)]| links.iter().flat_map(|&(a, b)| [(a, b), (b, a)]).collect();
    // The first management node leads.
    for cut in [both(&[(API[0], DATA[0])]), both(&[(0, DATA[0]), (0, DATA[1]), (DATA[0], DATA[1])])] {
        assert_eq!(survive(&cut, None, false), Err("writes do not recover"), "{cut:?}");
        assert_eq!(survive(&cut, None, true), Ok(()), "{cut:?}");
    }
}

/// Pauses every node again and again, mostly briefly, for a time. Returns whether the same data nodes stayed up.
fn overload(cluster: &mut Cluster, random: &mut Random, span: Duration) -> bool {
    let (members, end) = (cluster.members(), cluster.world.now() + span);
    while cluster.world.now() < end {
        let pause = if random.one_in(25) { random.between(500, 1200) } else { random.between(20, 250) };
        cluster.world.pause(random.below(API[0] as u64) as usize, millis(pause));
        cluster.pass(millis(60));
    }
    members.len() == DATA.len() && cluster.members() == members
}

#[test]
fn evictions_stop_under_overload_and_resume_after_it() {
    for (seed, adapts) in [(1, false), (1, true), (2, true), (3, true)] {
        let mut cluster = Cluster::start(seed, |world| world.adapts_failure_timeout = adapts);
        let mut random = Random::new(seed);
        overload(&mut cluster, &mut random, Duration::from_secs(30));
        assert_eq!(overload(&mut cluster, &mut random, Duration::from_secs(90)), adapts, "seed {seed}");
        assert_eq!(
            newest_view(&cluster.world).leases.held_ms,
            if adapts { 2000 } else { 250 },
            "seed {seed}"
        );
        cluster.pass(Duration::from_secs(70));
        assert_eq!(newest_view(&cluster.world).leases, Leases::of(250), "seed {seed}");
        for round in 0..10 {
            cluster.until(are_all_up);
            cluster.pass(millis(1000));
            let (views, hung) = (cluster.views(), DATA[round % 2]);
            cluster.world.pause(hung, millis(2000));
            cluster.pass(millis(700));
            assert!(cluster.views() > views, "seed {seed}: hang {round} is not noticed in time");
            cluster.pass(millis(1400));
        }
    }
}

#[test]
fn read_only_outlasts_failovers_and_a_system_restart() {
    for (seed, victims) in [(1, &[DATA[0]][..]), (2, &[0, DATA[1]]), (3, &[0, 1, 2, DATA[0], DATA[1]])] {
        let mut cluster = Cluster::start(seed, |_| {});
        cluster.set_read_only(true);
        victims.iter().for_each(|&victim| cluster.world.kill(victim, true));
        assert!(!cluster.write(RECOVERY), "seed {seed}");
        victims.iter().for_each(|&victim| cluster.world.start(victim));
        cluster.until(are_all_up);
        assert!(!cluster.write(RECOVERY) && !cluster.creates_table("u"), "seed {seed}");
        cluster.set_read_only(false);
        assert!(cluster.write(RECOVERY) && cluster.creates_table("u"), "seed {seed}");
    }
}
