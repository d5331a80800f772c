//! One incarnation of an API node: a runner thread, and the executor of its tasks.
#![expect(clippy::disallowed_types, reason = "a waker must be Sync, though it stays on this thread")]

use std::{
    cell::Cell,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Wake, Waker},
};

use twofold_cluster_client::request::{Answer, Dependency};
use twofold_expr::{budget::STATEMENT_MIN, error::SqlError};
use twofold_proto::{
    ids::Incarnation,
    random::Random,
    time::{Duration, Time},
};
use twofold_sql_exec::{Pending, Progress};
use twofold_sql_runner::{Executed, NodeSettings, Presence, Runner, Thread};

use super::{Shared, TOKENS, host::Port, session::Session};
use crate::world::{World, process::State};

/// A session's connection.
pub struct Connection {
    number: u32,
    shared: Rc<Shared>,
    /// The true time at which it closes, whatever its session is doing.
    pub closes_at: Cell<Option<Time>>,
    /// What the answers to its session rest on.
    deferred: Rc<Cell<Dependency>>,
}

impl Presence for Connection {
    fn number(&self) -> u32 {
        self.number
    }

    fn begins(&self, _: Time, _: &'static str, _: &Option<String>, _: &str) {}

    fn set_state(&self, state: String) {
        if state == Progress::CatchingUp.to_string() {
            self.shared.mark("a rebuild caught up with concurrent writes");
        } else if state.contains("metadata lock") {
            self.shared.mark("an SQL statement waited for a metadata lock");
        }
    }

    fn check(&self) -> Result<(), SqlError> {
        Ok(())
    }

    fn end(&self) {
        self.shared.mark("an SQL session lost its lease");
        self.closes_at.set(Some(Time(0)));
    }

    fn record(&self, executed: &Executed) {
        if executed.end.is_none() {
            self.shared.mark("an SQL statement lost its connection");
        }
    }
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

struct Task {
    future: Pending<'static, ()>,
    woken: Arc<Woken>,
    /// `None` for the runner's own tasks.
    connection: Option<Rc<Connection>>,
}

impl Task {
    fn new(future: Pending<'static, ()>, connection: Option<Rc<Connection>>) -> Task {
        Task { future, woken: Arc::new(Woken(AtomicBool::new(true))), connection }
    }

    fn is_closed(&self, now: Time) -> bool {
        self.connection.as_ref().and_then(|connection| connection.closes_at.get()).is_some_and(|at| at <= now)
    }

    fn is_due(&self, now: Time) -> bool {
        self.woken.0.load(Ordering::Relaxed) || self.is_closed(now)
    }

    /// Polls it if it was woken. Returns whether it goes on.
    fn run(&mut self, now: Time) -> bool {
        if self.is_closed(now) {
            return false;
        }
        !self.woken.0.swap(false, Ordering::Relaxed)
            || self
                .future
                .as_mut()
                .poll(&mut Context::from_waker(&Waker::from(self.woken.clone())))
                .is_pending()
    }
}

/// It pauses and dies with its client.
pub struct ApiNode {
    place: usize,
    incarnation: Incarnation,
    port: Rc<Port>,
    thread: Rc<Thread>,
    /// The sweeper comes first.
    tasks: Vec<Task>,
    /// The time of the last wake that the world was asked for.
    alarm: Option<Time>,
}

impl ApiNode {
    /// `None` unless the client at this place is ready.
    pub(super) fn start(
        world: &World,
        place: usize,
        shared: &Rc<Shared>,
        random: &mut Random,
    ) -> Option<ApiNode> {
        let process = &world.processes()[place];
        process.client_machine().filter(|client| process.state == State::Running && client.is_ready())?;
        let port = Port::new(shared.clone(), world.config(), process.node, random.fork());
        port.read_catalog(process);
        let settings = NodeSettings {
            query_memory: STATEMENT_MIN,
            plan_memory: usize::MAX,
            variables: Arc::default(),
            process: random.next_u64(),
            has_root_password: false,
            account_propagation: Duration::ZERO,
        };
        let thread = Thread::new(port.clone(), settings);
        let tasks = vec![Task::new(thread.clone().sweeper(), None)];
        Some(ApiNode { place, incarnation: process.incarnation, port, thread, tasks, alarm: None })
    }

    pub fn is_alive(&self, world: &World) -> bool {
        let process = &world.processes()[self.place];
        process.state != State::Down && process.incarnation == self.incarnation && !self.tasks.is_empty()
    }

    pub fn is_idle(&self) -> bool {
        self.tasks.len() <= 1
    }

    /// Gives a new session to a task.
    pub fn connect(&mut self, random: Random, task: impl FnOnce(Session) -> Pending<'static, ()>) {
        let shared = self.port.shared.clone();
        let connection = Rc::new(Connection {
            number: shared.fresh() as u32,
            shared,
            closes_at: Cell::new(None),
            deferred: Rc::default(),
        });
        let runner = Runner::new(self.thread.clone(), connection.clone());
        let session = Session::new(runner, connection.clone(), self.port.clone(), random);
        self.tasks.push(Task::new(task(session), Some(connection)));
    }

    pub fn answered(&self, token: u64, answer: Answer, dependency: Dependency) {
        self.port.answered(token, answer, dependency);
    }

    /// Runs the tasks until all of them wait, and hands their requests to the client.
    pub fn run(&mut self, world: &mut World) {
        let (process, now) = (&world.processes()[self.place], world.now());
        if process.state != State::Running {
            return;
        }
        self.port.read_catalog(process);
        self.port.fire_timers(now);
        if self.tasks.iter().any(|task| task.is_due(now)) {
            self.port.read_clocks(process, now);
            while self.tasks.iter().any(|task| task.is_due(now)) && !self.port.has_crashed() {
                self.tasks.retain_mut(|task| {
                    self.port.deferred.replace(task.connection.as_ref().map(|own| own.deferred.clone()));
                    task.run(now)
                });
                self.tasks.extend(self.port.take_spawned().into_iter().map(|future| Task::new(future, None)));
            }
            if self.port.has_crashed() {
                self.drop_tasks();
            }
            self.port.flush(world, self.place);
        }
        if let Some(next) = self.port.next_timer()
            && self.alarm.is_none_or(|alarm| alarm <= now || next < alarm)
        {
            self.alarm = Some(next);
            world.wake_me(next, TOKENS);
        }
    }

    /// Also drops the clean-up that they start, which would keep the port alive.
    fn drop_tasks(&mut self) {
        self.tasks.clear();
        while !self.port.take_spawned().is_empty() {}
    }
}

impl Drop for ApiNode {
    fn drop(&mut self) {
        self.drop_tasks();
    }
}
