//! Decides when a process reaches a node through another one. See `docs/internals/routes.md`.
//!
//! The driver on the connecting side of a link keeps a [`Watch`] on it. When a link stalls, the process [probes](Probe) the routes to its
//! node, and [`Routes`] adopts the one that answers first. Routes affect only availability: links are the same over any of them.

use std::collections::BTreeMap;

use crate::{
    config::ClusterConfig,
    ids::NodeId,
    link::links::{LinkId, Links},
    time::{Duration, Time},
};

/// How often a driver looks at its links while any of them waits or is relayed.
pub const WATCH_EVERY: Duration = Duration::from_millis(50);
/// How long a link may wait for an acknowledgement or a connection. With a probe, this stays below the default `failure_ms`.
const STALL: Duration = Duration::from_millis(140);
/// A probe without an answer ends after this time.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// A relay's answer counts only after this time, so that the direct route wins when a paused node answers all probes at once.
pub const RELAY_HANDICAP: Duration = Duration::from_millis(25);
/// The head start of the direct route. Each less preferred kind of relay starts another `RELAY_HANDICAP` later.
const HEAD_START: Duration = Duration::from_millis(50);
/// How many relays of each kind a probe tries. Later probes try others.
const DATA_RELAYS: usize = 2;
const MANAGEMENT_RELAYS: usize = 3;
/// The pause after a probe that changed nothing. It doubles while the stall lasts, and further if no route answers.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);
const PAUSE_UNREACHABLE: Duration = Duration::from_secs(4);
/// How often the direct route to a relayed node is tried.
const RECHECK_EVERY: Duration = Duration::from_secs(1);

/// The way to a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Route {
    /// A connection to the node's own port.
    #[default]
    Direct,
    /// A connection to this node, which forwards the bytes.
    Via(NodeId),
}

/// Finds out whether a link makes progress.
#[derive(Clone, Copy, Debug, Default)]
pub struct Watch(Option<Wait>);

#[derive(Clone, Copy, Debug)]
struct Wait {
    /// The frame whose acknowledgement is awaited, or `None` for a connection.
    frame: Option<u64>,
    since: Time,
    has_asked: bool,
}

/// The state of a watched link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    /// Everything is acknowledged.
    Idle,
    /// It has to be looked at again.
    Waiting,
    /// It has waited for too long.
    Stalled,
}

impl Watch {
    /// Looks at the link, and may request an acknowledgement. Unless the link is idle, the driver must then end a turn.
    pub fn look(&mut self, now: Time, links: &mut Links, id: LinkId) -> Progress {
        let Some(link) = links.get(id) else { return Progress::Idle };
        let is_connected = link.is_connected();
        self.0.take_if(|wait| match wait.frame {
            Some(frame) => !is_connected || link.acknowledged() >= frame,
            None => is_connected,
        });
        let Some(wait) = &mut self.0 else {
            if is_connected && link.acknowledged() >= link.position() {
                return Progress::Idle;
            }
            self.0 =
                Some(Wait { frame: is_connected.then(|| link.position()), since: now, has_asked: false });
            return Progress::Waiting;
        };
        if is_connected && !std::mem::replace(&mut wait.has_asked, true) {
            links.get_mut(id).expect("just seen").want_acknowledgement();
            return Progress::Waiting;
        }
        if now.since(wait.since) >= STALL { Progress::Stalled } else { Progress::Waiting }
    }
}

/// A race between routes to one node. Each starts after its delay, and the first that the node answers wins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Probe {
    /// The node to reach.
    pub target: NodeId,
    /// The direct route comes first.
    pub routes: Vec<(Route, Duration)>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Target {
    route: Route,
    /// When the latest probe ended, or will have ended.
    probed: Time,
    /// When the latest probe that a stall caused began, and the pause after it.
    stalled: Time,
    pause: Duration,
    was_unreachable: bool,
    /// Selects the relays of the next probe.
    probes: usize,
}

/// The routes of one process.
#[derive(Clone, Debug, Default)]
pub struct Routes {
    data_nodes: Vec<NodeId>,
    management_nodes: Vec<NodeId>,
    targets: BTreeMap<NodeId, Target>,
}

impl Routes {
    /// Adopts the nodes that can be relays.
    pub fn set_nodes(&mut self, config: &ClusterConfig) {
        self.data_nodes = config.data_nodes.iter().map(|node| node.id).collect();
        self.management_nodes = config.management_nodes.iter().map(|node| node.id).collect();
        self.targets.retain(|&node, _| config.has_node(node));
    }

    /// Whether any relay is known.
    pub fn has_relays(&self) -> bool {
        !self.management_nodes.is_empty()
    }

    /// Whether the node is a data node.
    pub fn is_data_node(&self, node: NodeId) -> bool {
        self.data_nodes.contains(&node)
    }

    /// The route for new connections to the node.
    pub fn route(&self, target: NodeId) -> Route {
        self.targets.get(&target).map_or(Route::Direct, |target| target.route)
    }

    /// The probe to run for a link of the node `own` that is stalled or relayed, if one is due. Its result goes to [`Routes::finish`].
    pub fn probe(&mut self, now: Time, own: NodeId, target: NodeId, is_stalled: bool) -> Option<Probe> {
        let state = self.targets.entry(target).or_default();
        let is_retry = is_stalled && now >= state.probed.max(state.stalled + state.pause);
        let is_recheck = state.route != Route::Direct && now >= state.probed + RECHECK_EVERY;
        if own == target || !is_retry && !is_recheck {
            return None;
        }
        if is_retry {
            let longest = if state.was_unreachable { PAUSE_UNREACHABLE } else { PAUSE_MAX };
            let is_new_stall = now >= state.stalled + state.pause + 2 * PROBE_TIMEOUT;
            state.pause = if is_new_stall { PAUSE_MIN } else { (2 * state.pause).clamp(PAUSE_MIN, longest) };
            state.stalled = now;
        }
        (state.probed, state.probes) = (now + PROBE_TIMEOUT, state.probes + 1);
        let mut routes = vec![(Route::Direct, Duration::ZERO)];
        routes.extend((state.route != Route::Direct).then_some((state.route, HEAD_START)));
        // Data nodes are preferred, so that management nodes stay off the request path.
        for (nodes, count, rank) in
            [(&self.data_nodes, DATA_RELAYS, 1), (&self.management_nodes, MANAGEMENT_RELAYS, 2)]
        {
            // Different processes begin with different relays.
            let first = (usize::from(own.0) + state.probes * count) % nodes.len().max(1);
            let others = nodes[first..].iter().chain(&nodes[..first]);
            let others =
                others.filter(|&&node| node != own && node != target && Route::Via(node) != state.route);
            routes.extend(
                others.take(count).map(|&node| (Route::Via(node), HEAD_START + RELAY_HANDICAP * rank)),
            );
        }
        Some(Probe { target, routes })
    }

    /// Adopts the winner of a probe. Returns whether the route has changed, in which case drivers reconnect their links to the node.
    pub fn finish(&mut self, now: Time, target: NodeId, winner: Option<Route>) -> bool {
        let Some(state) = self.targets.get_mut(&target) else { return false };
        (state.probed, state.was_unreachable) = (now, winner.is_none());
        let Some(winner) = winner.filter(|&winner| winner != state.route) else { return false };
        (state.route, state.pause) = (winner, PAUSE_MIN);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{Endpoint, Epoch, Incarnation};

    const OWN: NodeId = NodeId(21);
    const TARGET: NodeId = NodeId(11);

    fn at(millis: u64) -> Time {
        Time(0) + Duration::from_millis(60_000 + millis)
    }

    fn routes(data_nodes: u16) -> Routes {
        let ids = |first: u16, count| (first..first + count).map(NodeId).collect();
        Routes { data_nodes: ids(11, data_nodes), management_nodes: ids(1, 3), ..Routes::default() }
    }

    #[test]
    fn a_link_stalls_only_after_it_was_asked_for_an_acknowledgement() {
        let mut links = Links::new(Endpoint::node(OWN), Incarnation(1), "test");
        let (id, mut watch) = (links.add(Endpoint::node(TARGET), Incarnation(2)), Watch::default());
        links.connected(id, Incarnation(2), 0).unwrap();
        assert_eq!(watch.look(at(0), &mut links, id), Progress::Idle);
        links.get_mut(id).unwrap().send(1, 0, |_| ());
        links.seal(Epoch(0), false);
        // The driver itself was late.
        assert_eq!(watch.look(at(50), &mut links, id), Progress::Waiting);
        assert_eq!(watch.look(at(900), &mut links, id), Progress::Waiting);
        assert!(links.get(id).unwrap().wants_seal());
        links.seal(Epoch(0), false);
        assert_eq!(watch.look(at(950), &mut links, id), Progress::Stalled);
        assert!(!links.get(id).unwrap().wants_seal(), "one request is enough");
    }

    #[test]
    fn probes_of_a_dead_node_are_few_and_try_every_relay() {
        let (mut routes, mut relays, mut probes) = (routes(8), Vec::new(), 0);
        for millis in (0..60_000).step_by(50) {
            if let Some(probe) = routes.probe(at(millis), OWN, TARGET, true) {
                assert!(probe.routes.len() <= 6 && probe.routes[0].0 == Route::Direct, "{probe:?}");
                relays.extend(probe.routes.into_iter().map(|(route, _)| route));
                assert!(!routes.finish(at(millis), TARGET, None));
                probes += 1;
            }
        }
        assert!(probes <= 21, "{probes}");
        assert!((1..=3).chain(12..19).all(|id| relays.contains(&Route::Via(NodeId(id)))), "{relays:?}");
        assert!(!relays.contains(&Route::Via(TARGET)));
    }

    #[test]
    fn a_relayed_node_is_rechecked_until_the_direct_route_wins() {
        let (mut routes, relay) = (routes(2), Route::Via(NodeId(12)));
        assert_eq!(routes.probe(at(0), OWN, TARGET, false), None);
        assert!(routes.probe(at(0), OWN, TARGET, true).is_some());
        assert_eq!(routes.probe(at(500), OWN, TARGET, true), None, "one at a time");
        assert!(routes.finish(at(600), TARGET, Some(relay)));
        assert_eq!(routes.probe(at(1500), OWN, TARGET, false), None);
        let probe = routes.probe(at(1600), OWN, TARGET, false).unwrap();
        assert!(probe.routes[2..].iter().all(|&(other, delay)| other != relay && delay > probe.routes[1].1));
        assert!(routes.finish(at(1601), TARGET, Some(Route::Direct)));
        assert_eq!(routes.probe(at(9000), OWN, TARGET, false), None);
    }
}
