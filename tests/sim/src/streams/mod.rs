//! Change streams, restores and replication, with the real code of `twofold_stream`.
//!
//! The run's cluster is the source, under its usual workloads and faults. Each other cluster is a world with its own topology, clocks
//! and faults. The worlds advance in lockstep.

mod active;
mod contents;
mod port;
mod readers;
mod targets;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    pin::Pin,
    rc::Rc,
    task::{Context, Waker},
};

pub(crate) use port::TOKENS;
use twofold_cluster_client::request::Answer;
use twofold_proto::{
    catalog::{Column, Table, mysql_replication::LOG_TABLE, replication::Stamp, schema::ColumnType},
    config::DEFAULT_CHANGE_RETENTION,
    error::{Error, ErrorClass, ErrorCode},
    random::Random,
    row::value::Value,
    time::{Duration, Time},
};
use twofold_stream::{
    Host, Position,
    replication::{Mode, admin},
};

use self::{
    contents::{Contents, Summary},
    port::Port,
    readers::History,
};
use crate::{
    fault::{Faults, are_all_up},
    scenario::{BINARY_LOG_SEEDS, Profile, Scenario},
    world::{Output, World},
};

/// How often the tasks run.
const STEP: Duration = Duration::from_millis(1);
/// How long converged sites must ship no row.
const QUIET: Duration = Duration::from_secs(3);

/// What the other clusters do with the stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Consumer {
    /// One restores backups.
    Restore,
    /// One is a standby.
    Standby,
    /// Two are active-active sites with the source.
    Active,
}

/// What the tasks have seen.
#[derive(Default)]
struct Evidence {
    is_ending: bool,
    /// Whether links copy again without a gap. Most runs do not, because a copy would repair a divergence.
    repeats_copies: bool,
    histories: Vec<History>,
    /// The history of the reader that keeps up.
    steady: usize,
    /// The standby's position and contents whenever its applier had stopped.
    standby_states: Vec<(Position, Summary)>,
    /// By key, the greatest stamp that was shipped, with its row.
    winners: BTreeMap<Vec<u8>, (Stamp, Option<u64>)>,
    last_shipment: Time,
    gap: Option<Error>,
    last_error: Option<Error>,
    marks: BTreeMap<&'static str, u64>,
}

type Shared = Rc<RefCell<Evidence>>;

impl Evidence {
    fn mark(&mut self, name: &'static str) {
        *self.marks.entry(name).or_default() += 1;
    }

    /// Notes an error that a fault can cause, and returns whether it is a gap.
    fn failed(&mut self, error: &Error) -> bool {
        use ErrorCode::{ConditionFalse, RegisterLost, StreamGap};
        let is_expected = error.code.class() != ErrorClass::Permanent
            || matches!(error.code, StreamGap | ConditionFalse | RegisterLost);
        assert!(is_expected, "a stream failed: {error}");
        self.last_error = Some(error.clone());
        if error.code == StreamGap {
            self.mark("a stream had a gap");
            // Readers go back to old tokens, for which the removal of a node group cannot wait.
            if !error.text.ends_with("was removed") {
                self.gap = Some(error.clone());
            }
        }
        error.code == StreamGap
    }
}

/// Its presence makes data nodes note before-images. Its default value is the log's UUID.
fn log_table() -> Table {
    let uuid = Column::new("uuid", ColumnType::Binary { max_bytes: 16 })
        .with_default(Value::Binary(vec![1; 16].into()));
    Table::new(LOG_TABLE, vec![Column::new("id", ColumnType::U64), uuid], vec![0])
}

async fn pause(port: &Port, random: &mut Random, longest_ms: u64) {
    port.sleep(Duration::from_millis(random.between(1, longest_ms))).await;
}

struct Peer {
    world: World,
    faults: Faults,
    port: Port,
}

impl Peer {
    fn start(source: &Scenario, random: &mut Random) -> Peer {
        let profiles = [Profile::Calm, Profile::Deaths, Profile::Everything, Profile::Loss];
        // The search for a mutation can take many seeds.
        let workers_max = if source.mutation.is_some() { 2 } else { 6 };
        let is_small = |scenario: &Scenario| {
            scenario.workers.iter().sum::<u16>() <= workers_max && !scenario.is_upgrade()
        };
        let mut scenarios =
            std::iter::repeat_with(|| Scenario::of(random.next_u64(), *random.pick(&profiles)));
        let mut scenario = scenarios.find(is_small).expect("the sequence is endless");
        scenario.make_room_for_streams();
        let mutation = source.mutation.filter(|_| !source.control);
        let mut world = World::new(scenario.config.clone(), &scenario.workers, random.fork(), mutation, None);
        world.has_large_values = true;
        world.disk_tables = source.disk;
        let (is_behind, skew) = (random.one_in(2), Duration::from_millis(random.below(5000)));
        for place in 0..world.processes().len() {
            world.set_wall_clock(place, is_behind, skew);
            world.start_after(place, Duration::ZERO);
        }
        Peer { world, faults: Faults::new(random.fork(), &scenario), port: Port::default() }
    }

    fn advance(&mut self, until: Time) {
        let mut outputs = Vec::new();
        while self.world.advance(until, &mut outputs) {
            self.faults.watch(&mut self.world);
        }
        for output in outputs {
            if let Output::Answer { token, answer, .. } = output {
                self.port.answered(token, answer);
            }
        }
    }
}

/// The other clusters of a run, and the tasks that connect them.
pub(crate) struct Streams {
    consumer: Consumer,
    random: Random,
    port: Port,
    peers: Vec<Peer>,
    tasks: Vec<Pin<Box<dyn Future<Output = ()>>>>,
    shared: Shared,
    next_step: Time,
}

impl Streams {
    /// Starts the other clusters and sets up their links. That is done once [`Streams::is_prepared`].
    pub fn new(scenario: &Scenario, consumer: Consumer) -> Streams {
        let mut random = Random::new(scenario.seed ^ 0x57ea);
        let count = if consumer == Consumer::Active { 2 } else { 1 };
        let peers = (0..count).map(|_| Peer::start(scenario, &mut random)).collect();
        let (port, tasks, shared, next_step) = Default::default();
        let mut streams = Streams { consumer, random, port, peers, tasks, shared, next_step };
        let has_binary_log = BINARY_LOG_SEEDS.contains(&scenario.seed);
        for (port, site) in streams.ports().into_iter().zip(1..) {
            streams.spawn(async move |_, mut random| {
                while port.time().0 == 0 {
                    port.sleep(STEP).await;
                }
                if has_binary_log && site == 1 {
                    twofold_stream::rows::ensure_table(&port, log_table())
                        .await
                        .expect("there are no faults yet");
                }
                if consumer == Consumer::Standby && site == 2 {
                    admin::add_link(&port, "1", Mode::Standby, false).await.expect("there are no faults yet");
                } else if consumer == Consumer::Active {
                    active::prepare(&port, site, &mut random).await.expect("there are no faults yet");
                    for other in (1..=3).filter(|other| *other != site) {
                        admin::add_link(&port, &other.to_string(), Mode::Active, false)
                            .await
                            .expect("there are no faults yet");
                    }
                }
            });
        }
        streams
    }

    fn ports(&self) -> Vec<Port> {
        [&self.port].into_iter().chain(self.peers.iter().map(|peer| &peer.port)).cloned().collect()
    }

    fn spawn<F: Future<Output = ()> + 'static>(&mut self, task: impl FnOnce(Shared, Random) -> F) {
        self.tasks.push(Box::pin(task(self.shared.clone(), self.random.fork())));
    }

    pub fn is_prepared(&self) -> bool {
        self.tasks.is_empty()
    }

    pub fn begin(&mut self) {
        self.shared.borrow_mut().repeats_copies = self.random.one_in(3);
        let ports = self.ports();
        let port = |at: usize| ports[at].clone();
        for is_restless in [false, true] {
            self.spawn(|shared, random| readers::read(port(0), shared, random, is_restless));
        }
        let link = |from: usize, to, mode| {
            move |shared, random| {
                targets::replicate(port(from), port(to), (from + 1).to_string(), mode, shared, random)
            }
        };
        match self.consumer {
            Consumer::Restore => {
                self.spawn(|shared, random| targets::restore(port(0), port(1), shared, random))
            }
            Consumer::Standby => self.spawn(link(0, 1, Mode::Standby)),
            Consumer::Active => {
                for at in 0..ports.len() {
                    self.spawn(|shared, random| active::purge(port(at), shared, random));
                    for other in (0..ports.len()).filter(|other| *other != at) {
                        self.spawn(|shared, random| active::work(port(at), shared, random));
                        self.spawn(link(other, at, Mode::Active));
                    }
                }
            }
        }
    }

    pub fn answered(&self, token: u64, answer: Answer) {
        self.port.answered(token, answer);
    }

    /// Brings the other clusters and the tasks up to the source's time.
    pub fn step(&mut self, source: &mut World) {
        if source.now() < self.next_step {
            return;
        }
        self.next_step = source.now() + STEP;
        self.peers.iter_mut().for_each(|peer| peer.advance(source.now()));
        self.tasks
            .retain_mut(|task| task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        self.port.exchange(source);
        self.peers.iter_mut().for_each(|peer| peer.port.exchange(&mut peer.world));
    }

    /// May cause a fault in each other cluster.
    pub fn strike(&mut self) {
        for peer in self.peers.iter_mut().filter(|_| self.random.one_in(2)) {
            peer.faults.strike(&mut peer.world);
        }
    }

    pub fn heal(&mut self) {
        self.shared.borrow_mut().is_ending = true;
        self.shared.borrow_mut().repeats_copies = false;
        self.peers.iter_mut().for_each(|peer| peer.world.heal());
    }

    /// Why the consumers do not match the source yet, if so.
    pub fn difference(&self, source: &World) -> Option<String> {
        let (shared, expected) = (self.shared.borrow(), Contents::stored(source));
        let differ = |what: &str, found: &dyn std::fmt::Debug, expected: &dyn std::fmt::Debug| {
            Some(format!(
                "{what} has {found:?} instead of {expected:?}; the last error was {:?}",
                shared.last_error
            ))
        };
        let (summary, replayed) = (expected.summary(), shared.histories[shared.steady].latest());
        if !are_all_up(source) || replayed != Some(&summary) {
            return differ("the replayed stream", &replayed, &summary);
        }
        let shared_rows = |contents: &Contents| {
            contents
                .catalog
                .table(active::TABLE)
                .and_then(|table| contents.rows.get(&table.id))
                .cloned()
                .unwrap_or_default()
        };
        let rows = shared_rows(&expected);
        for found in self.peers.iter().map(|peer| Contents::stored(&peer.world)) {
            match self.consumer {
                Consumer::Restore if !shared.marks.contains_key("a restore was checked") => {
                    return differ("the target", &0, &"a restore");
                }
                Consumer::Standby if found.summary() != summary => {
                    return differ("the standby", &found.summary(), &summary);
                }
                Consumer::Active if shared_rows(&found) != rows => {
                    return differ("a site", &shared_rows(&found), &rows);
                }
                Consumer::Active if source.now().since(shared.last_shipment) < QUIET => {
                    return Some("sites keep sending rows".into());
                }
                _ => {}
            }
        }
        let (key, winner) = shared.winners.iter().find(|(key, (_, row))| rows.get(*key) != row.as_ref())?;
        differ(&format!("key {key:?}"), &rows.get(key), winner)
    }

    /// Ends the tasks and checks what they saw. Returns the rare paths that they took.
    pub fn judge(mut self, source: &mut World, faults: &Faults) -> BTreeMap<&'static str, u64> {
        self.tasks.clear();
        self.port.exchange(source);
        let mut evidence = self.shared.take();
        for history in &evidence.histories {
            evidence.histories.iter().for_each(|other| history.compare(other));
        }
        for (position, found) in std::mem::take(&mut evidence.standby_states) {
            let mut states = evidence.histories.iter().filter_map(|history| history.at(position.epoch));
            if let Some((_, expected)) = states.find(|(catalog, _)| *catalog == position.catalog) {
                assert_eq!(
                    found, *expected,
                    "the standby differs from its source at epoch {}",
                    position.epoch
                );
                evidence.mark("a stopped standby was checked");
            }
        }
        let loses_history = |world: &World, faults: &Faults| {
            world.config().change_retention < DEFAULT_CHANGE_RETENTION
                || world.marks.contains_key("the register was rebuilt")
                || faults.happened.contains_key("data node dies and its disk is damaged")
        };
        let may_have_gap = loses_history(source, faults)
            || self.peers.iter().any(|peer| loses_history(&peer.world, &peer.faults));
        assert!(may_have_gap || evidence.gap.is_none(), "a gap without a cause: {:?}", evidence.gap);
        evidence.marks
    }
}
