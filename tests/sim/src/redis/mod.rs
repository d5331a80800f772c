//! Redis connections on the real engine, of which each client has one. See `docs/internals/simulation.md`.

mod cache;
mod collections;
mod connection;
mod history;
mod oracle;
mod pages;
mod port;
mod record;
mod scripts;
mod streams;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    task::{Context, Waker},
};

pub(crate) use cache::MEMORY as CACHE_MEMORY;
pub(crate) use port::TOKENS;
use twofold_cluster_client::request::Answer;
use twofold_proto::{random::Random, time::Duration};
use twofold_redis::value::KeyType;
use twofold_redis_engine::{Engine, Pending};

use self::{
    connection::{Connection, read_group},
    port::{Port, Scheduler},
    record::Record,
    scripts::{NotingHooks, Scripts},
};
use crate::{
    checkers::{Verdict, Violation},
    scenario::Scenario,
    world::{World, process::Kind},
};

/// The connections of each style.
const CONNECTIONS: usize = 5;

/// What some connections do with the keys that they share.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Style {
    /// INCR, MSET, MGET and DEL.
    Counters,
    /// One writes rarely, so that the others can often read without locks.
    Quiet,
    /// Create, delete and watch them.
    Watched,
    /// Push, pop, move and wait for elements.
    Queues,
    /// Rename and copy lists that are large enough to be staged.
    Paged,
    /// Use lists in a second database, which one of them flushes.
    Flushed,
    /// Change, read, merge, rename and copy hashes, sets or sorted sets.
    Collection(KeyType),
    /// Write more lists than fit in memory to a cache database. These connections share no keys.
    Cached,
    /// Add to streams, and read, acknowledge and claim their entries in a consumer group. Also let hash fields expire.
    Streams,
    /// Run a script that does not declare its keys, and pop from its list.
    Scripts,
}

impl Style {
    /// The styles that use strings and lists without eviction.
    pub const BASIC: [Style; 6] =
        [Style::Counters, Style::Quiet, Style::Watched, Style::Queues, Style::Paged, Style::Flushed];
    /// The styles that use the other types.
    pub const COLLECTIONS: [Style; 3] = [
        Style::Collection(KeyType::Hash),
        Style::Collection(KeyType::Set),
        Style::Collection(KeyType::SortedSet),
    ];

    fn db(self) -> u8 {
        u8::from(self == Style::Flushed)
    }
}

#[derive(Default)]
struct Shared {
    scheduler: Rc<Scheduler>,
    /// By the place of each client that is ready.
    engines: RefCell<BTreeMap<usize, (Port, Rc<Engine>)>>,
    /// By the place of each client.
    scripts: RefCell<BTreeMap<usize, Rc<Scripts>>>,
    notes_events: bool,
    record: RefCell<Record>,
    rest: Duration,
    is_ending: Cell<bool>,
    /// The number of system restarts.
    restarts: Cell<u64>,
    /// The bytes that [`Style::Cached`] has tried to write.
    cached_bytes: Cell<u64>,
}

impl Shared {
    async fn engine(&self, client: usize) -> Rc<Engine> {
        loop {
            if let Some((_, engine)) = self.engines.borrow().get(&client) {
                return engine.clone();
            }
            self.scheduler.sleep(Duration::from_millis(10)).await;
        }
    }

    fn mark(&self, name: &'static str) {
        *self.record.borrow_mut().marks.entry(name).or_default() += 1;
    }
}

struct Task {
    future: Pending<'static, ()>,
    /// See [`Scheduler::requests`].
    requests: Cell<(u64, u64)>,
}

/// The workload.
pub(crate) struct Redis {
    random: Random,
    shared: Rc<Shared>,
    clients: Vec<usize>,
    /// Also those of dead clients, whose commands may still be ending.
    ports: Vec<Port>,
    tasks: Vec<Task>,
}

impl Redis {
    pub fn start(scenario: &Scenario, world: &mut World) -> Redis {
        let shared = Rc::new(Shared {
            rest: scenario.rest,
            notes_events: scenario.redis.contains(&Style::Scripts),
            ..Shared::default()
        });
        let (random, clients) = (Random::new(scenario.seed ^ 0x4ed1), world.places(Kind::Client));
        let mut redis = Redis { random, shared, clients, ports: Vec::new(), tasks: Vec::new() };
        for &style in &scenario.redis {
            for number in 0..CONNECTIONS {
                let (client, random) = (*redis.random.pick(&redis.clients), redis.random.fork());
                redis
                    .spawn(Connection { shared: redis.shared.clone(), random, client, style, number }.work());
            }
        }
        redis.step(world);
        redis
    }

    fn spawn(&mut self, future: impl Future<Output = ()> + 'static) {
        self.tasks.push(Task { future: Box::pin(future), requests: Cell::default() });
    }

    pub fn answered(&mut self, world: &mut World, client: usize, token: u64, answer: Answer) {
        if let Some((port, _)) = self.shared.engines.borrow().get(&client) {
            port.answered(token, answer);
        }
        self.step(world);
    }

    /// Runs the tasks until all of them wait.
    pub fn step(&mut self, world: &mut World) {
        self.update_engines(world);
        let scheduler = &self.shared.scheduler;
        scheduler.now.set(world.now());
        loop {
            // The second pass runs the tasks to which another has passed a combined write or its result.
            for _ in 0..2 {
                self.tasks.retain_mut(|task| {
                    scheduler.requests.swap(&task.requests);
                    let poll = task.future.as_mut().poll(&mut Context::from_waker(Waker::noop()));
                    scheduler.requests.swap(&task.requests);
                    poll.is_pending()
                });
            }
            if !self.ports.iter().any(|port| port.flush(world)) {
                break;
            }
        }
        scheduler.alarms.borrow_mut().drain(..).for_each(|at| world.wake_me(at, TOKENS));
    }

    fn update_engines(&mut self, world: &World) {
        let mut engines = self.shared.engines.borrow_mut();
        engines.retain(|_, (port, _)| port.is_alive(world));
        for &place in &self.clients {
            if world.processes()[place].client_machine().is_some_and(|client| client.is_ready()) {
                engines.entry(place).or_insert_with(|| {
                    let port = Port::new(world, place, self.shared.scheduler.clone());
                    self.ports.push(port.clone());
                    let engine = Engine::new(Box::new(port.clone()), self.random.next_u64());
                    (
                        port,
                        Rc::new(if self.shared.notes_events {
                            engine.with_hooks(Box::new(NotingHooks))
                        } else {
                            engine
                        }),
                    )
                });
            }
        }
        engines.values().for_each(|(port, _)| port.observe(world));
    }

    pub fn restarted(&self) {
        self.shared.mark("Redis keys went through a system restart");
        self.shared.restarts.update(|count| count + 1);
        self.shared.record.borrow_mut().groups.iter_mut().for_each(|group| group.is_closed = true);
    }

    pub fn finished(&self) -> u64 {
        self.shared.record.borrow().finished
    }

    pub fn end(&self) {
        self.shared.is_ending.set(true);
    }

    pub fn is_idle(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Starts the final read of all keys.
    pub fn read_all(&mut self, world: &mut World) {
        let (shared, client) = (self.shared.clone(), self.clients[0]);
        let styles: Vec<Style> = shared.record.borrow().groups.iter().map(|group| group.style).collect();
        self.spawn(async move {
            for (group, style) in styles.into_iter().enumerate() {
                read_group(&shared, client, style, group).await;
            }
        });
        self.step(world);
    }

    /// Checks the stored values of an idle cluster, and returns how many pages the sweeper has yet to free.
    pub fn garbage(world: &World) -> usize {
        (0..=cache::DB).map(|db| pages::garbage(world, db)).sum()
    }

    pub fn judge(self, world: &mut World, is_calm: bool) -> Verdict {
        let mut record = self.shared.record.take();
        record.judge(is_calm)?;
        if is_calm && record.marks.contains_key(cache::REFUSED) {
            return Err(Violation {
                anomaly: cache::REFUSED,
                explanation: "eviction was too slow without faults".into(),
            });
        }
        world.marks.append(&mut record.marks);
        world.marks.insert("pages were staged", self.shared.scheduler.stagings.get());
        let [committed, refused] = self.shared.scheduler.blind.each_ref().map(Cell::get);
        world
            .marks
            .extend([("a blind transaction committed", committed), ("a blind transaction failed", refused)]);
        Ok(())
    }
}
