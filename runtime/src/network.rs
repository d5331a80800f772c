//! The connections of one driver: which link has which, and who is being dialed.

use std::{collections::BTreeMap, sync::Arc, task::Waker};

use twofold_proto::{
    ids::{Endpoint, NodeId, WorkerId},
    link::HelloReply,
    links::{LinkEffect, LinkId, Linked, Links},
    route::{Progress, Route},
    time::Time,
};

use crate::{
    connection::{Connection, Token},
    dial::{Attempted, Dialed, Dialing, Directory},
    handshake::{Connected, Failure},
    metrics::{DriverMetrics, Tally},
    queue::Queue,
    transport::Arrival,
    trunk::{self, Trunk},
};

/// Connections whose hello the machine has not answered yet, at most. It answers at once, unless it forgets.
const HELLOS_MAX: usize = 64;

#[derive(Default, Debug)]
struct Peer {
    connection: Option<Token>,
    dialing: Option<Dialing>,
}

#[derive(Debug)]
pub(crate) struct Network {
    directory: Directory,
    /// By [`Token::place`].
    connections: Vec<Option<Connection>>,
    generation: u64,
    peers: BTreeMap<LinkId, Peer>,
    /// The trunk to each node over its latest route.
    trunks: BTreeMap<NodeId, (Route, Trunk)>,
    hellos: BTreeMap<u64, Arrival>,
    next_hello: u64,
    ready: Arc<Queue<Token>>,
    attempts: Arc<Queue<Dialed>>,
    next_serial: u64,
    /// Links that have lost their connection, of which the machine has not been told.
    broken: Vec<LinkId>,
    /// Links that have something to write though the machine did not touch them.
    unwritten: Vec<LinkId>,
    /// Whether a link that this side connects may be waiting for its peer.
    pub may_stall: bool,
    pub tally: Tally,
    metrics: DriverMetrics,
}

impl Network {
    pub fn new(directory: Directory, metrics: DriverMetrics) -> Network {
        // Each connection is listed once, and has one attempt under way, so these bound themselves.
        let (ready, attempts) = (Arc::new(Queue::new(usize::MAX)), Arc::new(Queue::new(usize::MAX)));
        directory.subscribe(&attempts);
        Network {
            directory,
            connections: Vec::new(),
            generation: 0,
            peers: BTreeMap::new(),
            trunks: BTreeMap::new(),
            hellos: BTreeMap::new(),
            next_hello: 1,
            ready,
            attempts,
            next_serial: 1,
            broken: Vec::new(),
            unwritten: Vec::new(),
            may_stall: false,
            tally: Tally::default(),
            metrics,
        }
    }

    pub fn connection(&mut self, token: Token) -> Option<&mut Connection> {
        self.connections.get_mut(token.place)?.as_mut().filter(|connection| connection.token() == token)
    }

    /// The connections whose sockets are ready.
    pub fn take_ready(&self, into: &mut Vec<Token>, waker: &Waker) {
        self.ready.take(into, waker);
    }

    /// Leaves the connection for the next turn, as it is.
    pub fn put_off(&self, token: Token) {
        // Refused only when the driver has ended.
        let _ = self.ready.push(token);
    }

    pub fn take_attempts(&self, into: &mut Vec<Dialed>, waker: &Waker) {
        self.attempts.take(into, waker);
    }

    /// Keeps a connection until the machine has answered its hello; returns the name for it.
    pub fn greeted(&mut self, socket: Arrival) -> u64 {
        if self.hellos.len() >= HELLOS_MAX {
            self.hellos.pop_first();
        }
        let name = self.next_hello;
        self.next_hello += 1;
        self.hellos.insert(name, socket);
        name
    }

    /// Serves a trunk to this node on the driver's thread.
    pub fn accept_trunk(&self, mut arrival: Arrival, to: NodeId) {
        match self.directory.doors(to) {
            Some(doors) => trunk::accept(arrival, doors),
            None => {
                let reason = format!("this process accepts no trunks to node {to}");
                refuse(&mut arrival, &HelloReply::Refused { temporary: false, reason });
            }
        }
    }

    /// Does what the machine asks.
    pub fn carry_out(&mut self, links: &Links, effect: LinkEffect) {
        match effect {
            LinkEffect::Connect { link, to } => {
                let peer = self.peers.entry(link).or_default();
                if peer.dialing.is_none() {
                    peer.dialing = Some(Dialing::new(to));
                    self.redial(links, link);
                }
            }
            LinkEffect::Answer { connection, link, reply } => self.answer(links, connection, link, &reply),
            LinkEffect::Close { link } => {
                if let Some(Peer { connection: Some(token), .. }) = self.peers.remove(&link) {
                    self.connections[token.place] = None;
                }
                self.broken.retain(|other| *other != link);
            }
            LinkEffect::Disconnect { link } => {
                if let Some(token) = self.peers.get(&link).and_then(|peer| peer.connection) {
                    self.lose(token, &"closed by this node");
                }
            }
        }
    }

    fn answer(&mut self, links: &Links, name: u64, link: Option<LinkId>, reply: &HelloReply) {
        let Some(mut socket) = self.hellos.remove(&name) else {
            tracing::warn!(name, "handshake reply came too late: the connection is closed");
            return;
        };
        match (link.and_then(|link| Some((link, links.get(link)?.peer()))), reply) {
            (Some((link, peer)), HelloReply::Accepted { .. }) => {
                tracing::debug!("connected to {peer}");
                self.attach(link, peer, socket, reply.encode_in(self.directory.zone()), false);
            }
            _ => {
                self.tally.refusals += 1;
                tracing::debug!(?reply, "refused a connection");
                refuse(&mut socket, reply);
            }
        }
    }

    /// Makes this the link's connection; an older one is closed.
    fn attach(
        &mut self,
        link: LinkId,
        to: Endpoint,
        socket: Arrival,
        preamble: Vec<u8>,
        crosses_zones: bool,
    ) {
        let peer = self.peers.entry(link).or_default();
        if let Some(token) = peer.connection.take() {
            self.connections[token.place] = None;
        }
        self.broken.retain(|other| *other != link);
        let place = self.connections.iter().position(Option::is_none).unwrap_or_else(|| {
            self.connections.push(None);
            self.connections.len() - 1
        });
        self.generation += 1;
        let token = Token { place, generation: self.generation };
        match Connection::new(token, self.ready.clone(), link, to, socket, preamble) {
            Ok(mut connection) => {
                connection.crosses_zones = crosses_zones;
                peer.connection = Some(token);
                self.connections[place] = Some(connection);
                self.unwritten.push(link);
                self.tally.connects += 1;
            }
            Err(error) => {
                tracing::warn!("cannot set up the connection with {to}: {error}");
                self.broken.push(link);
            }
        }
    }

    /// Closes a connection that is of no use any more; the machine is told in this turn or the next.
    pub fn lose(&mut self, token: Token, why: &dyn std::fmt::Display) {
        let Some(connection) =
            self.connections[token.place].take_if(|connection| connection.token() == token)
        else {
            return;
        };
        let peer = connection.peer;
        match peer.worker {
            // It came to say or ask one thing.
            WorkerId::ASIDE => tracing::debug!("disconnected from {peer}: {why}"),
            _ => tracing::info!("disconnected from {peer}: {why}"),
        }
        self.tally.disconnects += 1;
        self.broken.push(connection.link);
        if let Some(peer) = self.peers.get_mut(&connection.link) {
            peer.connection = None;
            if let Some(dialing) = &mut peer.dialing {
                dialing.ended(connection.proven);
            }
        }
    }

    /// A link whose loss of its connection the machine has to be told of.
    pub fn next_broken(&mut self) -> Option<LinkId> {
        self.broken.pop()
    }

    pub fn has_broken(&self) -> bool {
        !self.broken.is_empty()
    }

    /// Begins the next attempt to connect, if this is the side that does.
    pub fn redial(&mut self, links: &Links, link: LinkId) {
        if let Some(Peer { connection: None, dialing: Some(dialing) }) = self.peers.get_mut(&link)
            && let Some(hello) = links.hello(link)
        {
            self.may_stall = true;
            let serial = self.next_serial;
            self.next_serial += 1;
            let (to, is_client) = (hello.to, self.directory.doors(hello.from.node).is_none());
            dialing.begin(link, serial, hello, &self.directory, &self.attempts, |route| {
                let known = self.trunks.remove(&to.node).filter(|(known, _)| *known == route);
                let (_, shared) =
                    self.trunks.entry(to.node).or_insert(known.unwrap_or((route, Trunk::default())));
                trunk::is_shared(links, is_client, to).then(|| shared.clone())
            });
        }
    }

    /// Takes in how an attempt went. What the machine has to know of is returned: either that the link is
    /// connected, or that it was refused. Anything else calls for [`Network::redial`].
    pub fn attempted(&mut self, attempted: Attempted) -> Option<(LinkId, Result<Connected, Failure>)> {
        let link = attempted.link;
        let dialing = self.peers.get_mut(&link)?.dialing.as_mut()?;
        if !dialing.finish(attempted.serial) {
            return None;
        }
        let peer = dialing.to();
        match attempted.result {
            Ok((socket, connected)) => {
                tracing::debug!("connected to {peer}");
                self.directory.reached(peer.node);
                let zones = [self.directory.zone(), &connected.zone];
                self.attach(link, peer, socket, Vec::new(), zones[0] != zones[1] && !zones.contains(&""));
                Some((link, Ok(connected)))
            }
            Err(failure) => {
                dialing.failed(&failure, &self.directory);
                self.tally.refusals += u64::from(matches!(failure, Failure::Refused { .. }));
                Some((link, Err(failure)))
            }
        }
    }

    /// Looks for stalled links among those that this side connects. Returns whether to end a turn and look again.
    pub fn watch(&mut self, now: Time, links: &mut Links) -> bool {
        if !self.directory.has_relays() {
            return false;
        }
        let mut is_pending = false;
        for (&link, peer) in &mut self.peers {
            let Some(dialing) = peer.dialing.as_mut().filter(|dialing| !dialing.is_refused()) else {
                continue;
            };
            let (progress, is_relayed) =
                (dialing.watch.look(now, links, link), dialing.route != Route::Direct);
            if progress == Progress::Stalled || is_relayed {
                self.directory.probe(now, links.own().node, dialing.to().node, progress == Progress::Stalled);
            }
            is_pending |= progress != Progress::Idle || is_relayed;
        }
        self.may_stall = is_pending;
        is_pending
    }

    /// Reconnects the links whose route has changed.
    pub fn follow_routes(&mut self, links: &Links) {
        let is_outdated = |dialing: &Dialing| dialing.route != self.directory.route(dialing.to().node);
        let outdated = self.peers.iter().filter(|(_, peer)| peer.dialing.as_ref().is_some_and(is_outdated));
        for (link, connection) in outdated.map(|(&link, peer)| (link, peer.connection)).collect::<Vec<_>>() {
            match connection {
                Some(token) => self.lose(token, &"its route has changed"),
                // A link that has just broken is dialed once the machine knows.
                None if self.broken.contains(&link) => {}
                None => self.redial(links, link),
            }
        }
    }

    /// Whether a link is to be written to in the next turn, whatever happens in it.
    pub fn has_to_write(&self) -> bool {
        !self.unwritten.is_empty()
    }

    /// The link's socket takes bytes again.
    pub fn unblocked(&mut self, link: LinkId) {
        self.unwritten.push(link);
    }

    /// Writes to each of these links, and to those that had to wait, what their sockets take.
    pub fn write(&mut self, links: &mut Links, dirty: &mut Vec<LinkId>) {
        // Each epoch touches every link of a worker, and few of them have anything new.
        dirty.retain(|&id| {
            links.get(id).is_some_and(|link| {
                link.unwritten().next().is_some() || link.acknowledged() < link.position()
            })
        });
        dirty.append(&mut self.unwritten);
        for &id in &*dirty {
            let Some(Peer { connection: Some(token), dialing }) = self.peers.get(&id) else { continue };
            let token = *token;
            let Some(connection) = &mut self.connections[token.place] else { continue };
            let Some(link) = links.writing(id) else { continue };
            self.may_stall |= dialing.is_some() && link.acknowledged() < link.position();
            match connection.write(link) {
                Ok(written) => {
                    self.tally.bytes_out += written.bytes as u64;
                    if connection.crosses_zones {
                        self.tally.cross_zone_bytes += written.bytes as u64;
                    }
                    self.tally.writes += written.calls as u64;
                    if written.more {
                        self.unwritten.push(id);
                    }
                }
                Err(error) => self.lose(token, &error),
            }
        }
    }

    /// Whether a connection holds bytes that its peer could still be given.
    pub fn has_unwritten(&self, links: &Links) -> bool {
        self.connections
            .iter()
            .flatten()
            .any(|connection| links.get(connection.link).is_some_and(|link| connection.has_unwritten(link)))
    }

    /// Adds what was counted to the metrics.
    pub fn publish(&mut self) {
        self.metrics.add(&self.tally);
        self.tally = Tally::default();
    }

    /// Sets the metrics that are looked at now and then.
    pub fn publish_sizes(&self, machine: &mut impl Linked, mailbox: usize) {
        self.metrics.tell(machine);
        let links = machine.links();
        let kept: usize = links.ids().filter_map(|id| links.get(id)).map(|link| link.kept_bytes()).sum();
        self.metrics.kept_bytes.set(kept as i64);
        self.metrics.connections.set(self.connections.iter().flatten().count() as i64);
        self.metrics.mailbox.set(mailbox as i64);
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.ready.close();
        self.attempts.close();
    }
}

/// Says no, and why, to who has said hello.
pub(crate) fn refuse(socket: &mut Arrival, reply: &HelloReply) {
    if let Err(error) = socket.say(&reply.encode()) {
        tracing::debug!("could not send a handshake refusal: {error}");
    }
}
