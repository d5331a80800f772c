//! Combined nodes. The frontends are a client process on the data node's host. The two start and die together, and pause separately.

use twofold_mgmnode::topology::HomeChange;
use twofold_proto::{
    ids::WorkerId,
    link::{
        direct::{Attempt, DirectRead, LocalWorkers},
        links::Linked,
    },
    machine::Machine,
    message::{Kind as MessageKind, Life},
    view::View,
};

use super::{
    MachineId, World,
    machine::{Actor, Effect, Message},
    process::{Kind, State},
};

/// One of so many direct reads finds its worker in use.
const BUSY_EVERY: u64 = 16;

/// The workers of the data node in this place.
struct Latches<'a>(&'a mut World, usize);

impl LocalWorkers for Latches<'_> {
    fn try_read(&mut self, worker: WorkerId, read: &DirectRead<'_>, reply: &mut Vec<u8>) -> Attempt {
        let Latches(world, place) = self;
        let process = &mut world.processes[*place];
        let (now, is_paused) = (process.clock.local(world.now), process.state == State::Paused);
        let driver = process.machines.get_mut(1 + usize::from(worker.0)).and_then(Option::as_mut);
        let Some(Actor::Worker(worker)) = driver.map(|driver| &mut driver.actor) else {
            return Attempt::Busy;
        };
        if world.random.one_in(BUSY_EVERY) {
            return Attempt::Busy;
        }
        // Nothing wakes the worker afterwards, so the read must leave it nothing to send and nothing to wait for.
        let before = (worker.links().has_dirty(), worker.is_idle());
        let attempt = worker.try_read(now, read, reply);
        assert_eq!((worker.links().has_dirty(), worker.is_idle()), before, "a direct read has left work");
        worker.check();
        world
            .trace
            .say(world.now, || format!("process {place} is read directly by {:?}: {attempt:?}", read.kind));
        world.mark(match (attempt, read.kind) {
            (Attempt::Answered { .. }, _) if is_paused => "a paused worker was read directly",
            (Attempt::Answered { .. }, MessageKind::ReadReq) => "a key was read directly",
            (Attempt::Answered { .. }, MessageKind::RangeReq) => "a range was read directly",
            (Attempt::Answered { .. }, MessageKind::QueryReq) => "a query scan was read directly",
            (Attempt::Answered { .. }, _) => "a snapshot was read directly",
            _ => "a direct read was declined",
        });
        attempt
    }
}

impl World {
    /// Puts a client into the process of a data node, before either starts.
    pub fn combine(&mut self, client: usize, data: usize) {
        self.processes[client].host = data;
        self.processes[client].clock = self.processes[data].clock.clone();
    }

    /// The data node in whose process a client runs. The client of a removed node goes on alone.
    pub fn data_node_of(&self, client: usize) -> Option<usize> {
        let process = &self.processes[client];
        let is_combined = process.kind == Kind::Client && process.host != client;
        (is_combined && !self.is_removed(&self.processes[process.host])).then_some(process.host)
    }

    /// The client in the process of a data node.
    pub fn frontends_of(&self, data: usize) -> Option<usize> {
        (0..self.processes.len()).find(|&place| self.data_node_of(place) == Some(data))
    }

    pub(super) fn local_node(&self, client: usize) -> Option<Life> {
        let process = &self.processes[self.data_node_of(client)?];
        Some(Life { node: process.node, incarnation: process.incarnation })
    }

    /// Runs the direct reads that a client's step has set aside.
    pub(super) fn read_directly(&mut self, id: MachineId, actor: &mut Actor, effects: &mut Vec<Effect>) {
        let (host, local) = (self.processes[id.process].host, self.local(id));
        actor.read_directly(local, &mut Latches(self, host), effects);
    }

    /// Asks the leader to make a random data node the home of its group, or to clear that group's home.
    pub fn change_home(&mut self) {
        let (Some(leader), Some(register)) = (self.leader(), self.newest_register()) else { return };
        let (view, places) = (register.view().clone(), self.places(Kind::Data));
        self.note_homes(&view);
        // Most direct reads need the home to come back.
        let combined: Vec<usize> =
            places.iter().copied().filter(|&it| self.frontends_of(it).is_some()).collect();
        let choices = if combined.is_empty() || self.random.one_in(2) { &places } else { &combined };
        let node = self.processes[*self.random.pick(choices)].node;
        let change = match view.group_of(&self.config, node) {
            Some(group) if self.random.one_in(5) => HomeChange::Clear(group),
            _ => HomeChange::Set(node),
        };
        self.trace.say(self.now, || format!("process {} is told to {change:?}", leader.process));
        self.post(leader, Message::ChangeHome(change));
    }

    fn note_homes(&mut self, view: &View) {
        let is_away = |&place: &usize| {
            let node = self.processes[place].node;
            let home = view.group_of(&self.config, node).and_then(|group| view.home(group));
            self.frontends_of(place).is_some() && home.is_some_and(|home| home != node)
        };
        if self.places(Kind::Data).iter().any(is_away) {
            self.mark("the buddy of a combined node was the home");
        }
    }
}
