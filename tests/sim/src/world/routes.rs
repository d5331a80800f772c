//! Relays: the production rules choose the routes, and the outcome of a probe is computed instead of being sent.

use twofold_proto::{
    ids::NodeId,
    link::route::{PROBE_TIMEOUT, RELAY_HANDICAP, Route},
    time::Duration,
};

use super::{
    Event, MachineId, World,
    process::{Kind, State},
};

impl World {
    /// The process of a management or data node. It is its own host.
    pub(super) fn place_of(&self, node: NodeId) -> usize {
        let is_node =
            |process: &super::Process| process.node == node && !matches!(process.kind, Kind::Angel(_));
        self.processes.iter().position(is_node).unwrap_or_else(|| panic!("{node:?} is nobody"))
    }

    /// The host of a route's relay.
    pub(super) fn relay_of(&self, route: Route) -> Option<usize> {
        match route {
            Route::Direct => None,
            Route::Via(relay) => Some(self.place_of(relay)),
        }
    }

    /// Whether a connection can be made from one host to another.
    pub(super) fn is_passable(&self, from: usize, relay: Option<usize>, to: usize) -> bool {
        let is_open = |a, b| self.network.is_open(a, b);
        relay.map_or(is_open(from, to), |relay| {
            self.processes[relay].state == State::Running && is_open(from, relay) && is_open(relay, to)
        })
    }

    /// Starts a probe for a link of this machine, if one is due.
    pub(super) fn probe(&mut self, id: MachineId, target: NodeId, is_stalled: bool) {
        let (local, process) = (self.local(id), &mut self.processes[id.process]);
        process.routes.set_nodes(&self.config);
        let Some(probe) = process.routes.probe(local, id.node, target, is_stalled) else { return };
        let (from, to) = (process.host, self.place_of(target));
        let (mut winner, mut took) = (None, PROBE_TIMEOUT);
        for (route, delay) in probe.routes {
            let relay = self.relay_of(route);
            if self.processes[to].state == State::Running && self.is_passable(from, relay, to) {
                let trip = self.network.delay(&mut self.random, from, relay, to);
                let answered = delay + trip * 4 + relay.map_or(Duration::ZERO, |_| RELAY_HANDICAP);
                if answered < took {
                    (winner, took) = (Some(route), answered);
                }
            }
        }
        self.schedule(self.now + took, Event::Probed(id, target, winner));
    }

    pub(super) fn probed(&mut self, id: MachineId, target: NodeId, winner: Option<Route>) {
        let (local, process) = (self.local(id), &mut self.processes[id.process]);
        if process.life != id.life
            || process.state != State::Running
            || !process.routes.finish(local, target, winner)
        {
            return;
        }
        let machines = process.machines.len();
        self.trace.say(self.now, || format!("{id} reaches {target:?} by {winner:?}"));
        self.mark(if winner == Some(Route::Direct) {
            "a route became direct again"
        } else {
            "a route was relayed"
        });
        for index in 0..machines {
            let id = MachineId { index, ..id };
            self.with_driver(id, |world, driver| world.follow_routes(id, driver));
        }
    }

    /// A relay has died, and with it the connections that it forwarded.
    pub(super) fn cut_relayed(&mut self, place: usize) {
        for end in self.network.through(place) {
            self.mark("a relay died");
            self.cut(end);
        }
    }

    /// Nothing gets from one process to another until the network heals.
    pub fn block(&mut self, from: usize, to: usize) {
        self.network.block(from, to);
    }
}
