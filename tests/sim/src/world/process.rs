//! Processes: how they start, stand still, and die.

mod death;

use std::collections::{BTreeMap, VecDeque};

use twofold_cluster_client::client::{Bounds, Client, Setup};
use twofold_datanode::{
    disk::{self, Disk, Lane, Request, simulated::Files},
    node::{Node, Settings},
    worker::Worker,
};
use twofold_mgmnode::{
    log::{LogWrite, Stored},
    node::ManagementNode,
};
use twofold_proto::{
    ids::{Endpoint, Incarnation, NodeId, WorkerId},
    link::{links::Links, route::Routes},
    message::Life,
    time::{Duration, Time},
};

use crate::fault::NEW_FOR;

use super::{
    Event, MachineId, Output, World,
    angel::Angel,
    clock::Clock,
    driver::{Driver, Failed},
    machine::{Actor, Message},
    network::End,
    row_files::RowFiles,
    shared_epoch::SharedEpoch,
};
use death::Armed;
pub use death::{RARE_LONGER, Trigger};

/// Bytes of a segment of redo: few, so that there are many, and more than a worker hands over at a time.
const SEGMENT_BYTES: usize = 320 << 10;
/// How often the wall clock is shown to a node.
const WALL_CLOCK_EVERY: Duration = Duration::from_millis(500);

/// What kind of process it is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// A management node.
    Management,
    /// A data node.
    Data,
    /// A client.
    Client,
    /// The angel of the data node whose place in the list of processes this is.
    Angel(usize),
}

/// How a process is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    /// It does not run.
    Down,
    /// It runs.
    Running,
    /// It is stopped, as by SIGSTOP, until somebody lets it go on.
    Paused,
}

/// One process.
#[derive(Debug)]
pub struct Process {
    /// What it is.
    pub kind: Kind,
    /// Its id in the config.
    pub node: NodeId,
    /// Counts its lives.
    pub life: u32,
    /// The name of this life.
    pub incarnation: Incarnation,
    /// How it is.
    pub state: State,
    /// Since when it has been as it is.
    pub since: Time,
    /// Of its host.
    pub(crate) clock: Clock,
    pub(super) host: usize,
    pub(super) machines: Vec<Option<Box<Driver>>>,
    /// It has asked to end.
    pub(super) exit: Option<bool>,
    /// What it was asked to end for.
    pub(crate) stopping: bool,
    dying: bool,
    armed: Option<Armed>,
    pause_in_turn: Option<Duration>,
    pausing: Option<Duration>,
    deferred: Vec<Event>,
    /// A management node's disk.
    disk: Stored,
    writes: VecDeque<(u64, LogWrite)>,
    written_by: Time,
    /// A data node's files, and what is asked for of them, by lane: when the last one is done.
    pub(super) files: Files,
    requests: BTreeMap<Lane, (VecDeque<Request>, Time)>,
    /// No request is carried out before this time.
    disk_hangs_until: Time,
    /// How many workers it runs.
    pub workers: u16,
    /// How often its redo was flushed.
    pub flushes: u64,
    /// Whether its previous incarnation had another number.
    pub(super) has_changed_workers: bool,
    pub(super) row_files: RowFiles,
    pub(super) routes: Routes,
}

impl Process {
    /// Its machines that run in this process now.
    pub fn actors(&self) -> impl Iterator<Item = &Actor> {
        self.machines.iter().flatten().map(|driver| &driver.actor)
    }

    /// Its workers.
    pub fn worker_machines(&self) -> impl Iterator<Item = &Worker> {
        self.actors().filter_map(|actor| match actor {
            Actor::Worker(worker) => Some(&**worker),
            _ => None,
        })
    }

    /// The machine of a data node that is no worker.
    pub fn node_machine(&self) -> Option<&Node> {
        match self.actors().next() {
            Some(Actor::Node(node)) => Some(node),
            _ => None,
        }
    }

    /// The machine of a management node.
    pub fn management_machine(&self) -> Option<&ManagementNode> {
        match self.actors().next() {
            Some(Actor::Management(node)) => Some(node),
            _ => None,
        }
    }

    /// The machine of a client.
    pub fn client_machine(&self) -> Option<&Client> {
        match self.actors().next() {
            Some(Actor::Client(client)) => Some(client),
            _ => None,
        }
    }
}

impl World {
    pub(super) fn add_process(&mut self, kind: Kind, node: NodeId, workers: u16) -> usize {
        let place = self.processes.len();
        let (host, clock) = match kind {
            Kind::Angel(host) => (host, self.processes[host].clock.clone()),
            _ => (place, Clock::new(&mut self.random, self.now)),
        };
        self.processes.push(Process {
            kind,
            node,
            life: 0,
            incarnation: Incarnation(0),
            state: if matches!(kind, Kind::Angel(_)) { State::Running } else { State::Down },
            since: self.now,
            clock,
            host,
            machines: Vec::new(),
            exit: None,
            stopping: false,
            dying: false,
            armed: None,
            pause_in_turn: None,
            pausing: None,
            deferred: Vec::new(),
            disk: Stored::default(),
            writes: VecDeque::new(),
            written_by: Time(0),
            files: Files::default(),
            requests: BTreeMap::new(),
            disk_hangs_until: Time(0),
            has_changed_workers: false,
            flushes: 0,
            row_files: RowFiles::default(),
            routes: Routes::default(),
            workers,
        });
        place
    }

    /// Starts a process that is down, as a new life.
    pub fn start(&mut self, place: usize) {
        let awaits_host =
            self.data_node_of(place).is_some_and(|data| self.processes[data].state == State::Down);
        if self.processes[place].state != State::Down
            || self.is_removed(&self.processes[place])
            || awaits_host
        {
            return;
        }
        let mut incarnation = Incarnation(self.random.next_u64() | 1);
        // This includes the trusted client, so that all can query each other's outcomes.
        if let Some(grant) = self.grant.as_ref().filter(|_| self.processes[place].kind == Kind::Client) {
            incarnation = grant.session(incarnation);
        }
        // Now and then with another number of workers.
        let odds = if self.disk_tables.is_some() { 3 } else { 8 };
        let workers = self.random.one_in(odds).then(|| self.random.between(1, 3) as u16);
        let now = self.now;
        let process = &mut self.processes[place];
        if process.kind == Kind::Data && process.life > 0 {
            process.has_changed_workers = workers.is_some_and(|workers| workers != process.workers);
            process.workers = workers.unwrap_or(process.workers);
        }
        process.life += 1;
        (process.incarnation, process.routes) = (incarnation, Routes::default());
        (process.state, process.since) = (State::Running, now);
        (process.exit, process.stopping, process.dying) = (None, false, false);
        let mut actors = self.actors_of(place);
        let supported = self.choose_release(place);
        actors.iter_mut().for_each(|actor| actor.links().limit_version(supported));
        let process = &mut self.processes[place];
        let (life, node, senders) = (process.life, process.node, actors.len());
        process.machines = actors.into_iter().map(|actor| Some(Driver::new(actor, senders))).collect();
        self.trace.say(now, || format!("{node:?} starts life {life}"));
        if matches!(self.processes[place].kind, Kind::Data | Kind::Management) {
            // Before the first timer.
            let millis = self.processes[place].clock.wall(now);
            let id = MachineId { process: place, life, index: 0, node };
            self.with_driver(id, |_, driver| driver.post(senders, now, Message::WallClock(millis)));
            self.schedule(now + WALL_CLOCK_EVERY, Event::WallClock(place, life));
        }
        for index in 0..senders {
            let id = MachineId { process: place, life, index, node };
            self.with_driver(id, |world, driver| world.wake(id, driver, now));
        }
        if let Some(frontends) = self.frontends_of(place) {
            self.start(frontends);
        }
    }

    fn actors_of(&mut self, place: usize) -> Vec<Actor> {
        let process = &self.processes[place];
        let (node, incarnation, workers) = (process.node, process.incarnation, process.workers);
        let local = process.clock.local(self.now);
        let config = self.config.clone();
        match process.kind {
            Kind::Management => {
                let machine = ManagementNode::new((*config).clone(), node, incarnation, &process.disk);
                let machine = machine.unwrap_or_else(|error| panic!("{node:?} cannot start: {error}"));
                let machine =
                    if self.adapts_failure_timeout { machine } else { machine.with_fixed_failure_timeout() };
                vec![Actor::Management(Box::new(machine))]
            }
            Kind::Data => {
                let settings = Settings { config: config.clone(), id: node, incarnation, workers };
                let frontends = self.frontends_of(place).map(|client| self.processes[client].node);
                let mut machine = Node::new(local, settings).with_handoffs().with_frontends(frontends);
                machine.set_mutation(self.mutation);
                let mut actors = vec![Actor::Node(Box::new(machine))];
                let epoch = std::sync::Arc::new(SharedEpoch::default());
                for number in 0..workers {
                    let own = Endpoint::new(node, WorkerId(number));
                    let memory = config.data_memory / u64::from(workers);
                    let mut worker =
                        Worker::new(config.clone(), own, incarnation, memory).with_node_epoch(epoch.clone());
                    worker.set_mutation(self.mutation);
                    worker.set_pace(self.speed.pace);
                    if let Some(disk) = self.disk_tables {
                        worker.set_spill_limits(disk.limits);
                    }
                    actors.push(Actor::Worker(Box::new(worker)));
                }
                let settings = disk::Settings {
                    cluster: config.name.clone(),
                    node,
                    life: incarnation,
                    key: incarnation.0,
                    workers,
                    segment_bytes: if self.has_large_values {
                        2 * SEGMENT_BYTES + (64 << 10)
                    } else {
                        SEGMENT_BYTES
                    },
                    redo_bytes: config.redo_bytes,
                    flush: config.flush(),
                };
                let links = Links::new(Endpoint::node(node), incarnation, &config.name);
                let mut disk = Disk::new(settings).with_retention(config.change_retention);
                disk.set_mutation(self.mutation);
                actors.push(Actor::Disk(Box::new(disk), Box::new(links)));
                actors
            }
            Kind::Client => {
                let management = config.management_nodes.iter().map(|node| Endpoint::node(node.id)).collect();
                let grant = self.grant.clone().filter(|_| place != self.places(Kind::Client)[0]);
                let setup = Setup {
                    own: Endpoint::new(if grant.is_some() { NodeId(0) } else { node }, WorkerId(0)),
                    incarnation,
                    cluster: config.name.clone(),
                    management,
                    wall_clock_offset: process.clock.wall_at_zero(self.now),
                    seed: incarnation.0,
                    bounds: Bounds::default(),
                };
                let heartbeats = self.has_heartbeats.then(|| {
                    let (own, session) =
                        (Endpoint::node(node), Incarnation(incarnation.0.rotate_left(32) | 1));
                    let mut sender = Client::new(Setup { own, incarnation: session, ..setup.clone() });
                    sender.send_heartbeats_for(incarnation);
                    sender
                });
                let mut client = Client::with_grant(setup, grant);
                self.local_node(place).into_iter().for_each(|life| client.set_local_node(life));
                [client].into_iter().chain(heartbeats).map(|client| Actor::Client(Box::new(client))).collect()
            }
            Kind::Angel(_) => Vec::new(),
        }
    }

    /// The process dies at once; with its host, so that nobody hears of it, if that is said.
    pub fn kill(&mut self, place: usize, host: bool) {
        if self.processes[place].state == State::Down {
            return;
        }
        let (node, life) = (self.processes[place].node, self.processes[place].life);
        self.trace.say(self.now, || {
            format!("{node:?} dies in life {life}{}", if host { ", with its host" } else { "" })
        });
        let restart = self.restart_delay(place);
        self.bury(place, host, restart);
        if host && let Some(angel) = self.angel_of(place) {
            self.processes[angel].life += 1;
            self.bury(angel, true, restart);
            self.processes[angel].state = State::Running;
        }
        self.schedule(self.now + restart, Event::Start(place));
        if !host {
            self.send_angel(place);
        }
    }

    /// A byte of what a data node has written changes. Row files have faults of their own, because a start does not check them.
    pub fn damage(&mut self, place: usize) {
        let files = &mut self.processes[place].files;
        let written = |name: &String| files.written(name) > 0 && disk::row_file_number(name).is_none();
        let names: Vec<String> = files.names().into_iter().filter(written).collect();
        if names.is_empty() {
            return;
        }
        let name = self.random.pick(&names);
        let at = self.random.below(files.written(name) as u64) as usize;
        files.damage(name, at);
        self.trace.say(self.now, || format!("byte {at} of {name} of process {place} changes"));
    }

    /// The disk of a data node has no more room, or fails, until all heals or the time is up.
    pub fn break_disk(&mut self, place: usize, full: bool, span: Duration) {
        let files = &mut self.processes[place].files;
        match full {
            true => files.limit(Some(files.used())),
            false => files.fail(true),
        }
        self.trace.say(self.now, || {
            format!("the disk of process {place} is {}", if full { "full" } else { "broken" })
        });
        self.schedule(self.now + span, Event::MendDisk(place));
    }

    /// The disk of a data node completes no request for a time, also for the node's later incarnations.
    pub fn hang_disk(&mut self, place: usize, span: Duration) {
        self.processes[place].disk_hangs_until = self.now + span;
        self.trace.say(self.now, || format!("the disk of process {place} hangs for {span:?}"));
    }

    /// Ends the effect of [`World::break_disk`].
    pub fn mend_disk(&mut self, place: usize) {
        let files = &mut self.processes[place].files;
        files.limit(None);
        files.fail(false);
    }

    /// A management node dies, and what it has written with it.
    pub fn lose_disk(&mut self, place: usize) {
        self.kill(place, false);
        let process = &mut self.processes[place];
        process.disk = Stored::default();
    }

    /// Whether a management node has a Raft entry or snapshot on its disk.
    pub fn has_stored_log(&self, place: usize) -> bool {
        let disk = &self.processes[place].disk;
        !disk.entries.is_empty() || disk.snapshot.is_some()
    }

    fn restart_delay(&mut self, place: usize) -> Duration {
        let millis = match self.processes[place].kind {
            Kind::Data if self.random.one_in(4) => self.random.between(700, 3000),
            Kind::Data => self.random.between(20, 400),
            Kind::Management => self.random.between(50, 2500),
            Kind::Client | Kind::Angel(_) => self.random.between(20, 800),
        };
        Duration::from_millis(millis)
    }

    fn angel_of(&self, place: usize) -> Option<usize> {
        self.processes.iter().position(|process| process.kind == Kind::Angel(place))
    }

    /// The angel of a process that has ended tells the others.
    fn send_angel(&mut self, place: usize) {
        let process = &self.processes[place];
        if process.kind != Kind::Data {
            return;
        }
        let gone = Life { node: process.node, incarnation: process.incarnation };
        let delay = match self.random.below(8) {
            0 => self.random.between(1_000, 900_000),
            _ => self.random.between(100, 3_000),
        };
        self.schedule(self.now + Duration::from_micros(delay), Event::Angel(place, gone));
    }

    pub(super) fn start_angel(&mut self, place: usize, gone: Life) {
        let Some(angel) = self.angel_of(place) else { return };
        let management = self.config.management_nodes.iter().map(|node| Endpoint::node(node.id)).collect();
        let incarnation = Incarnation(self.random.next_u64() | 1);
        let machine = Angel::new(&self.config.name, incarnation, gone, management);
        let process = &mut self.processes[angel];
        process.machines.push(Some(Driver::new(Actor::Angel(Box::new(machine)), 0)));
        let index = process.machines.len() - 1;
        let id = MachineId { process: angel, life: process.life, index, node: process.node };
        let now = self.now;
        self.with_driver(id, |world, driver| world.wake(id, driver, now));
    }

    /// What is left when a process has ended.
    fn bury(&mut self, place: usize, host: bool, restart: Duration) {
        let runs_here = |process: &Process| process.kind == Kind::Client && process.state != State::Down;
        let frontends = self.processes.iter().position(|process| process.host == place && runs_here(process));
        if let Some(frontends) = frontends.filter(|&frontends| frontends != place) {
            self.mark("a combined node died");
            self.bury(frontends, host, restart);
            self.schedule(self.now + restart, Event::Start(frontends));
        }
        self.close_row_files(place, host);
        self.cut_relayed(place);
        let waiting = self.network.resume(place);
        self.deliver_stalled(waiting);
        let now = self.now;
        let process = &mut self.processes[place];
        (process.state, process.since) = (State::Down, now);
        (process.armed, process.pause_in_turn, process.pausing) = (None, None, None);
        (process.exit, process.dying) = (None, false);
        process.deferred.clear();
        let machines = std::mem::take(&mut process.machines);
        // What was being written may or may not be there.
        let writes = std::mem::take(&mut process.writes);
        let done = self.random.below(writes.len() as u64 + 1) as usize;
        for (_, write) in writes.into_iter().take(done) {
            self.processes[place].disk.write(&write);
        }
        let requests = std::mem::take(&mut self.processes[place].requests);
        let under_way: Vec<Request> =
            requests.into_values().filter_map(|(queue, _)| queue.into_iter().next()).collect();
        let files = &mut self.processes[place].files;
        if host {
            files.lose_power(&under_way, &mut self.random);
        } else {
            files.interrupt(&under_way, &mut self.random);
        }
        for driver in machines.into_iter().flatten() {
            if let Actor::Worker(worker) = &driver.actor {
                self.totals.add(worker.counters());
            }
            for end in driver.ends().collect::<Vec<_>>() {
                if host {
                    self.network.lose_in_flight(&mut self.random, end.other());
                    self.network.close(end);
                    let silence = restart.min(Duration::from_secs(5));
                    let later = Duration::from_millis(self.random.below(300));
                    self.schedule(now + silence + later, Event::Break(end.other()));
                } else {
                    self.close(end, true);
                }
            }
        }
        let process = &self.processes[place];
        if process.kind == Kind::Client {
            self.outputs.push(Output::Died { process: place, session: process.incarnation });
        }
    }

    /// The process stands still for a while.
    pub fn pause(&mut self, place: usize, span: Duration) {
        if self.processes[place].state != State::Running {
            return;
        }
        let node = self.processes[place].node;
        self.trace.say(self.now, || format!("{node:?} stands still for {span:?}"));
        let now = self.now;
        let process = &mut self.processes[place];
        (process.state, process.since) = (State::Paused, now);
        let life = process.life;
        self.network.pause(place);
        self.schedule(now + span, Event::Resume(place, life));
    }

    /// The process stands still in the middle of its next turn, after it has decided and before it has written.
    pub fn pause_in_turn(&mut self, place: usize, span: Duration) {
        self.processes[place].pause_in_turn = Some(span);
    }

    pub(super) fn resume(&mut self, place: usize, life: u32) {
        let now = self.now;
        let process = &mut self.processes[place];
        if process.life != life || process.state != State::Paused {
            return;
        }
        (process.state, process.since) = (State::Running, now);
        let (node, count) = (process.node, process.machines.len());
        self.trace.say(now, || format!("{node:?} goes on"));
        let waiting = self.network.resume(place);
        self.deliver_stalled(waiting);
        for event in std::mem::take(&mut self.processes[place].deferred) {
            self.schedule(now, event);
        }
        for index in 0..count {
            let id = MachineId { process: place, life, index, node };
            self.with_driver(id, |world, driver| {
                driver.turn_at = None;
                if driver.flush_at.is_some() {
                    let at = now + Duration::from_nanos(1_000 * (1 + index as u64));
                    driver.flush_at = Some(at);
                    world.schedule(at, Event::Flush(id));
                } else {
                    world.wake(id, driver, now);
                }
            });
        }
    }

    /// Whether the process is to stand still before the turn's writes.
    pub(super) fn holds_back(&mut self, id: MachineId) -> bool {
        let process = &mut self.processes[id.process];
        process.pausing = process.pausing.or(process.pause_in_turn.take());
        process.pausing.is_some()
    }

    /// After each turn: what has become of the process in it.
    pub(super) fn settle(&mut self, place: usize) {
        let process = &mut self.processes[place];
        if process.state == State::Down {
            return;
        }
        if let Some(restart) = process.exit {
            assert!(
                restart || process.stopping || self.config.data_node(process.node).is_none(),
                "{:?} ends for good though nobody asked it to",
                process.node
            );
            let delay = self.restart_delay(place);
            self.bury(place, false, delay);
            self.schedule(self.now + delay, Event::Start(place));
            self.send_angel(place);
        } else if process.dying {
            self.die(place);
        } else if let Some(span) = process.pausing.take() {
            self.pause(place, span);
        }
    }

    /// A data node is asked to end in order; it is started again after a while. A client is asked to end its session; it
    /// stays.
    pub fn stop(&mut self, place: usize) {
        let process = &mut self.processes[place];
        if matches!(process.kind, Kind::Data | Kind::Client) && process.state == State::Running {
            process.stopping = process.kind == Kind::Data;
            let id = MachineId { process: place, life: process.life, index: 0, node: process.node };
            self.post(id, Message::Stop);
        }
    }

    /// A management node writes.
    pub(super) fn persist(&mut self, id: MachineId, number: u64, write: LogWrite) {
        self.check_log_version(&write);
        let micros = match self.random.below(20) {
            0 => self.random.between(1_000, 60_000),
            _ => self.random.between(50, 1_500),
        };
        let process = &mut self.processes[id.process];
        process.writes.push_back((number, write));
        let at = process.written_by.max(self.now + Duration::from_micros(micros));
        process.written_by = at;
        self.schedule(at, Event::Persisted(id));
    }

    /// A data node's disk wants something done.
    pub(super) fn request(&mut self, id: MachineId, lane: Lane, request: Request) {
        self.check_file_version(&request);
        let is_long = matches!(request, Request::Create(..));
        let is_slow = self.redo_is_slow && lane == Lane::Log && !is_long;
        let is_new = self.now.since(self.processes[id.process].since) < NEW_FOR;
        let micros = match self.random.below(400) {
            // So that whoever joins is on disk late, and all others go on.
            _ if is_slow && is_new => self.random.between(200_000, 600_000),
            _ if is_slow => self.random.between(20_000, 150_000),
            0 => self.random.between(50_000, 900_000),
            1..100 if is_long => self.random.between(30_000, 400_000),
            1..10 => self.random.between(1_000, 30_000),
            _ => self.random.between(20, 1_000),
        };
        let time = self
            .redo_time
            .filter(|_| lane == Lane::Log)
            .or(self.segment_time.filter(|_| is_long))
            .unwrap_or(Duration::from_micros(micros));
        if lane == Lane::Log && matches!(request, Request::Sync(_) | Request::WriteThrough(..)) {
            self.processes[id.process].flushes += 1;
        }
        let (queue, done) = self.processes[id.process].requests.entry(lane).or_default();
        queue.push_back(request);
        *done = (*done).max(self.now) + time;
        let at = *done;
        self.schedule(at, Event::File(id, lane));
    }

    pub(super) fn carry_out_file(&mut self, id: MachineId, lane: Lane) {
        let process = &mut self.processes[id.process];
        if process.life != id.life {
            return;
        }
        if self.now < process.disk_hangs_until {
            let at = process.disk_hangs_until;
            return self.schedule(at, Event::File(id, lane));
        }
        let Some((queue, _)) = process.requests.get_mut(&lane) else { return };
        if let Some(request) = queue.front()
            && process.armed.as_ref().is_some_and(|armed| armed.trigger.is_in(request))
        {
            return self.die(id.process);
        }
        if let Some(request) = queue.pop_front() {
            let result = process.carry_out(self.now, lane, &request);
            match &request {
                Request::Replace(name, _) if name.starts_with("part-") => {
                    self.mark("a part of a checkpoint was written");
                }
                Request::Rename(name, _) if name.starts_with("redo-") => self.mark("redo was cut off"),
                Request::Remove(names) if names.iter().any(|name| name.starts_with("redo-")) => {
                    self.mark("redo was cut off");
                }
                _ => {}
            }
            self.post(id, Message::File(lane, result));
        }
    }

    pub(super) fn persisted(&mut self, id: MachineId) {
        let process = &mut self.processes[id.process];
        if process.life != id.life {
            return;
        }
        if let Some((number, write)) = process.writes.pop_front() {
            process.disk.write(&write);
            self.post(id, Message::Persisted(number));
        }
    }

    pub(super) fn show_wall_clock(&mut self, place: usize, life: u32) {
        let process = &self.processes[place];
        if process.life != life || process.state == State::Down {
            return;
        }
        let millis = process.clock.wall(self.now);
        let id = MachineId { process: place, life, index: 0, node: process.node };
        self.post(id, Message::WallClock(millis));
        self.schedule(self.now + WALL_CLOCK_EVERY, Event::WallClock(place, life));
    }

    /// Someone sets the wall clock of a host.
    pub fn set_wall_clock(&mut self, place: usize, back: bool, by: Duration) {
        self.processes[place].clock.set_wall(back, by);
    }

    /// The wall clocks of all data nodes are an hour ahead for a while.
    pub fn jump_wall_clocks(&mut self, lasting: Duration) {
        for place in self.places(Kind::Data) {
            self.processes[place].clock.jumped_until = self.now + lasting;
        }
    }

    /// Cluster time in milliseconds, as estimated by each client that has been told it.
    pub fn client_times(&self) -> impl Iterator<Item = u64> {
        self.processes.iter().filter_map(|process| {
            Some(process.client_machine()?.clock().read(process.clock.local(self.now))?.0)
        })
    }

    /// An attempt to connect goes out.
    pub(super) fn dial(&mut self, id: MachineId, failed: Failed) {
        let process = &mut self.processes[id.process];
        if process.state == State::Paused && process.life == id.life {
            process.deferred.push(Event::Dial(id, failed));
            return;
        }
        let from = process.host;
        let wanted =
            self.with_driver(id, |_, driver| Some((driver.dialing(failed)?, driver.route(failed.link))));
        let Some(((to, hello), route)) = wanted.flatten() else { return };
        let (place, relay) = (self.place_of(to.node), self.relay_of(route));
        let target = &self.processes[place];
        let (host, life) = (target.host, target.life);
        let index = if to.worker == WorkerId::NODE { 0 } else { 1 + usize::from(to.worker.0) };
        // A data node's disk listens to nobody.
        let machines = match target.kind {
            Kind::Data => 1 + usize::from(target.workers),
            _ => target.machines.len(),
        };
        let listens = target.state != State::Down && index < machines;
        let fails_after = if !self.is_passable(from, relay, host) {
            Some(Duration::from_secs(1))
        } else if !listens {
            Some(self.network.latency(&mut self.random, from, host) * 2)
        } else {
            None
        };
        if let Some(after) = fails_after {
            return self.schedule(self.now + after, Event::DialFailed(id, failed));
        }
        let acceptor = MachineId { process: place, life, index, node: to.node };
        let end = self.network.open((id, from), relay, (acceptor, host));
        self.with_driver(acceptor, |_, driver| driver.accepted(end.other()));
        self.with_driver(id, |_, driver| driver.dialed(end, failed));
        let due = self.network.send(&mut self.random, self.now, end, super::network::Item::Hello(hello));
        if let Some(due) = due {
            self.schedule(due, Event::Arrive(end.other()));
        }
        self.schedule(self.now + Duration::from_secs(2), Event::DialTimeout(id, end));
    }

    /// A handshake has taken too long.
    pub(super) fn dial_timeout(&mut self, id: MachineId, end: End) {
        let process = &mut self.processes[id.process];
        if process.state == State::Paused && process.life == id.life {
            process.deferred.push(Event::DialTimeout(id, end));
            return;
        }
        self.with_driver(id, |world, driver| {
            if driver.awaits_answer(end).is_some() {
                world.ended(id, driver, end);
                world.plan_turn(id, driver);
            }
        });
    }
}
