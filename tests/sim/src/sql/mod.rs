//! SQL sessions on the real runner, of which each client has one thread. See `docs/internals/simulation.md`.
//!
//! | Module | What its sessions do |
//! |---|---|
//! | `transfers`, `reports` | Run queries with known results, and transfers that keep a total |
//! | `rebuilds` | Rebuild a table while its rows are written and read |
//! | `schedules` | Run transactions, triggers and a procedure beside schema changes |
//! | `online_copy` | Replace a table by a copy that triggers keep up to date |
//! | `teams` | Look rows up in a global index, which is dropped and built again |
//! | `searches` | Compare full-text, multi-valued and vector searches with table scans |
//! | [`console`] | Run the statements of a single test |

pub mod console;
mod host;
mod node;
mod online_copy;
mod rebuilds;
mod reports;
mod scans;
mod schedules;
mod searches;
mod session;
mod teams;
mod transfers;
mod writes;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
};

pub(crate) use host::TOKENS;
use twofold_cluster_client::request::{Answer, CatalogVersion, Dependency};
use twofold_datanode::mutation::Mutation;
use twofold_proto::{random::Random, time::Duration};
use twofold_sql_exec::Pending;

use self::{
    node::ApiNode,
    online_copy::OnlineCopy,
    rebuilds::Rebuilds,
    schedules::Schedules,
    session::{Problem, Session},
    transfers::Transfers,
};
use crate::{
    checkers::{Verdict, Violation},
    history::SystemRestart,
    scenario::{Profile, Scenario},
    world::{
        World,
        process::{Kind, Process},
    },
};

/// What a group of sessions does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Style {
    /// Queries and transfers.
    Transfers,
    /// ALTER TABLE beside writers.
    Rebuilds,
    /// Transactions beside schema changes.
    Schedules,
    /// The steps of `pt-online-schema-change` beside writers.
    OnlineCopy,
    /// Lookups in a global index.
    Teams,
    /// Searches through inverted indexes.
    Searches,
    /// The part of [`Style::Schedules`] that has LOCK TABLES and autocommit range writes.
    Shelves,
    /// The part of it that drops columns.
    Columns,
    /// The part of it that locks rows by a unique value.
    Badges,
    /// The part of it that transfers amounts.
    Totals,
}

/// A deliberate mistake in a workload's SQL, which one of its checks must find.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flaw {
    /// A transfer reads a balance without a lock.
    UnlockedTransfer,
    /// A book is summed without locks.
    UnlockedSum,
    /// A trigger skips some rows.
    PartialTrigger,
    /// Foreign keys are not checked.
    UncheckedForeignKeys,
    /// Jobs are claimed without locks.
    UnlockedClaim,
    /// An online copy has no trigger for updates.
    MissingUpdateTrigger,
}

/// The result of a script or a statement.
type Outcome<T = ()> = Result<T, Problem>;

/// The tables, scripts and checks of a [`Style`].
trait Work {
    /// The statements that create its tables and programs.
    fn definitions(&self) -> Vec<String>;

    /// One action of a session. It may be dropped at any await, when its connection or API node ends.
    fn script<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome>;

    /// Checks the final state. It is repeated after a temporary failure.
    fn verdict<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome>;

    /// Forgets the commits that a system restart may have undone.
    fn restarted(&self, restart: SystemRestart);
}

/// What all API nodes and sessions of a run share.
#[derive(Default)]
struct Shared {
    mutation: Option<Mutation>,
    flaw: Option<Flaw>,
    is_calm: bool,
    has_innodb_profile: bool,
    /// The longest pause between two scripts.
    rest: Duration,
    /// The first version of the catalog with all tables.
    created: Cell<CatalogVersion>,
    is_ending: Cell<bool>,
    /// The number of system restarts.
    restarts: Cell<u64>,
    /// The last number that a script or a host has taken.
    last_number: Cell<u64>,
    /// The scripts that have succeeded.
    finished: Cell<u64>,
    /// Lines for the trace, if somebody reads it.
    lines: Option<RefCell<Vec<String>>>,
    marks: RefCell<BTreeMap<&'static str, u64>>,
    violation: RefCell<Option<Violation>>,
}

impl Shared {
    /// A number that has not been used in this run.
    fn fresh(&self) -> u64 {
        self.last_number.update(|last| last + 1);
        self.last_number.get()
    }

    fn say(&self, line: impl FnOnce() -> String) {
        if let Some(lines) = &self.lines {
            lines.borrow_mut().push(line());
        }
    }

    /// Counts a rare path.
    fn mark(&self, name: &'static str) {
        *self.marks.borrow_mut().entry(name).or_default() += 1;
    }
}

/// A client of the MySQL protocol, which connects again whenever its session has ended.
struct Seat {
    /// The position of its API node in [`Sql::nodes`].
    node: usize,
    work: Rc<dyn Work>,
    /// Shared with its session's task.
    is_connected: Rc<()>,
}

/// The API nodes of a run, and their sessions.
pub(crate) struct Sql {
    random: Random,
    shared: Rc<Shared>,
    works: Vec<Rc<dyn Work>>,
    /// The place of each client, and its API node while that runs.
    nodes: Vec<(usize, Option<ApiNode>)>,
    seats: Vec<Seat>,
}

impl Sql {
    /// Starts to create the tables. The first client must be ready.
    pub fn new(scenario: &Scenario, world: &mut World) -> Sql {
        let shared = Rc::new(Shared {
            mutation: scenario.mutation.filter(|_| !scenario.control),
            flaw: scenario.flaw,
            is_calm: scenario.profile == Profile::Calm,
            has_innodb_profile: scenario.has_innodb_profile(),
            rest: scenario.rest,
            lines: world.trace.is_read().then(RefCell::default),
            ..Shared::default()
        });
        let work = |&(style, _): &(Style, usize)| -> Rc<dyn Work> {
            match style {
                Style::Transfers => Rc::new(Transfers::default()),
                Style::Rebuilds => Rc::new(Rebuilds::default()),
                Style::Schedules => Rc::new(Schedules::default()),
                Style::OnlineCopy => Rc::new(OnlineCopy::default()),
                Style::Badges => Rc::new(schedules::badges::Badges),
                Style::Totals => Rc::new(schedules::totals::Totals),
                Style::Columns => Rc::new(schedules::columns::Columns),
                Style::Shelves => Rc::new(schedules::shelves::Shelves::default()),
                Style::Teams => Rc::new(teams::Teams),
                Style::Searches => Rc::new(searches::Searches),
            }
        };
        let mut sql = Sql {
            random: Random::new(scenario.seed ^ 0x591),
            shared,
            works: scenario.sql.iter().map(work).collect(),
            nodes: world.places(Kind::Client).into_iter().map(|place| (place, None)).collect(),
            seats: Vec::new(),
        };
        let definitions = sql.works.iter().flat_map(|work| work.definitions()).collect();
        sql.run_alone(world, |session| Box::pin(session.create(definitions)));
        sql
    }

    /// Starts one session on the first API node.
    fn run_alone(&mut self, world: &mut World, task: impl FnOnce(Session) -> Pending<'static, ()>) {
        self.step(world);
        self.nodes[0].1.as_mut().expect("the first client is ready").connect(self.random.fork(), task);
        self.step(world);
    }

    /// Spreads the scenario's sessions over the API nodes.
    pub fn begin(&mut self, scenario: &Scenario) {
        for (work, &(_, sessions)) in self.works.iter().zip(&scenario.sql) {
            for _ in 0..sessions {
                let node = self.seats.len() % self.nodes.len();
                self.seats.push(Seat { node, work: work.clone(), is_connected: Rc::default() });
            }
        }
    }

    pub fn answered(&self, client: usize, token: u64, answer: Answer, dependency: Dependency) {
        if let Some((_, Some(node))) = self.nodes.iter().find(|(place, _)| *place == client) {
            node.answered(token, answer, dependency);
        }
    }

    /// Follows the clients' deaths and starts, and runs the tasks that can make progress. Called after every event.
    pub fn step(&mut self, world: &mut World) {
        for (place, node) in &mut self.nodes {
            node.take_if(|node| !node.is_alive(world));
            if node.is_none() {
                *node = ApiNode::start(world, *place, &self.shared, &mut self.random);
            }
        }
        for seat in &self.seats {
            if Rc::strong_count(&seat.is_connected) == 1
                && let Some(node) = &mut self.nodes[seat.node].1
            {
                let (work, is_connected) = (seat.work.clone(), seat.is_connected.clone());
                node.connect(self.random.fork(), |session| {
                    Box::pin(async move {
                        session.serve(&*work).await;
                        drop(is_connected);
                    })
                });
            }
        }
        self.nodes.iter_mut().flat_map(|(_, node)| node).for_each(|node| node.run(world));
        for line in self.shared.lines.iter().flat_map(RefCell::take) {
            world.trace.say(world.now(), || line);
        }
    }

    pub fn restarted(&self, restart: SystemRestart) {
        self.shared.mark("SQL sessions went through a system restart");
        self.shared.restarts.update(|count| count + 1);
        self.works.iter().for_each(|work| work.restarted(restart));
    }

    pub fn finished(&self) -> u64 {
        self.shared.finished.get()
    }

    /// Lets the sessions finish their scripts and disconnect.
    pub fn end(&mut self) {
        self.shared.is_ending.set(true);
        self.seats.clear();
    }

    /// Whether all sessions have ended, and all that they left behind has been removed.
    pub fn is_idle(&self, world: &World) -> bool {
        let clients = world.processes().iter().filter_map(Process::client_machine);
        self.nodes.iter().flat_map(|(_, node)| node).all(ApiNode::is_idle)
            && !clients.flat_map(|client| &client.catalog().tables).any(|table| table.purpose().is_hidden())
    }

    /// Starts the checks of the final state.
    pub fn check(&mut self, world: &mut World) {
        let works = self.works.clone();
        self.run_alone(world, |session| Box::pin(session.check(works)));
    }

    /// The first violation that a session has found.
    pub fn verdict(&self) -> Verdict {
        self.shared.violation.borrow().clone().map_or(Ok(()), Err)
    }

    pub fn marks(&self) -> BTreeMap<&'static str, u64> {
        self.shared.marks.take()
    }
}
