//! The connections of one driver: which link has which, and who is being dialed.

use std::{collections::BTreeMap, sync::Arc, task::Waker};

use twofold_proto::{
    ids::{Endpoint, NodeId, WorkerId},
    link::{
        Hello, HelloReply, Link,
        links::{LinkEffect, LinkId, Linked, Links},
        route::{Progress, Route},
    },
    time::Time,
};

use crate::{
    connection::{Connection, Token},
    dial::{self, Attempted, Dialed, Dialing, Directory},
    handshake::{Connected, Failure},
    metrics::{DriverMetrics, Tally},
    queue::{Hold, Queue},
    transport::Arrival,
    trunk::{self, Trunk, fan_out},
};

/// Connections whose hello the machine has not answered yet, at most. It answers at once, unless it forgets.
const HELLOS_MAX: usize = 64;

#[derive(Default, Debug)]
struct Peer {
    connection: Option<Token>,
    /// Its fan-out channel, which ends with the connection.
    fan_out: Option<Token>,
    /// Whether the last write took that channel.
    is_fanning_out: bool,
    dialing: Option<Dialing>,
}

impl Peer {
    /// Closes its connection and its fan-out channel.
    fn close(&mut self, connections: &mut [Option<Connection>]) {
        for token in self.connection.take().into_iter().chain(self.fan_out.take()) {
            connections[token.place] = None;
        }
        self.is_fanning_out = false;
    }

    /// The connection for the link's next write. The accepting side answers where the last request arrived.
    #[inline]
    fn outlet(
        &mut self,
        connections: &[Option<Connection>],
        link: &Link,
        covered: &[NodeId],
    ) -> Option<Token> {
        let (own, Some(channel)) = (self.connection?, self.fan_out) else { return self.connection };
        let both = [connections[own.place].as_ref()?, connections[channel.place].as_ref()?];
        let is_fan_out = match self.dialing {
            Some(_) => covered.contains(&link.peer().node),
            None => both[1].last_read > both[0].last_read,
        };
        if both[usize::from(self.is_fanning_out)].is_flushed() {
            self.is_fanning_out = fan_out::is_taken(link, is_fan_out).unwrap_or(self.is_fanning_out);
        }
        Some(if self.is_fanning_out { channel } else { own })
    }
}

/// The trunk to each node over its latest route.
#[derive(Default, Debug)]
struct Trunks(BTreeMap<NodeId, (Route, Trunk)>);

impl Trunks {
    fn get(&mut self, node: NodeId, route: Route) -> Trunk {
        let known = self.0.remove(&node).filter(|(known, _)| *known == route);
        self.0.entry(node).or_insert(known.unwrap_or((route, Trunk::default()))).1.clone()
    }
}

#[derive(Debug)]
pub(crate) struct Network {
    directory: Directory,
    /// By [`Token::place`].
    connections: Vec<Option<Connection>>,
    generation: u64,
    peers: BTreeMap<LinkId, Peer>,
    trunks: Trunks,
    /// The holds that came with this turn's bytes. Their trunks wait for its writes.
    holds: Vec<Hold>,
    reads: u64,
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
            trunks: Trunks::default(),
            holds: Vec::new(),
            reads: 0,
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

    /// Notes that a connection had bytes.
    #[inline]
    pub fn note_read(&mut self, token: Token) {
        let Some(connection) = &mut self.connections[token.place] else { return };
        self.reads += 1;
        connection.last_read = self.reads;
        if let Some(hold) = connection.take_hold() {
            self.holds.push(hold);
        }
    }

    /// Whether [`Network::take_ready`] has to be called.
    #[inline]
    pub fn may_have_ready(&self) -> bool {
        !self.ready.is_drained()
    }

    /// Whether [`Network::take_attempts`] has to be called.
    #[inline]
    pub fn may_have_attempts(&self) -> bool {
        !self.attempts.is_drained()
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
    pub fn accept_trunk(&self, mut arrival: Arrival, hello: &Hello) {
        let to = hello.to.node;
        match self.directory.doors(to) {
            Some(doors) => trunk::accept(arrival, doors, !self.directory.is_data_node(hello.from.node)),
            None => {
                let reason = format!("this process accepts no trunks to node {to}");
                refuse(&mut arrival, &HelloReply::Refused { temporary: false, reason });
            }
        }
    }

    /// Accepts a fan-out channel for a link that is connected, and has none.
    pub fn accept_fan_out(&mut self, links: &Links, mut arrival: Arrival, hello: &Hello) {
        let link = links.to(hello.from, hello.incarnation).filter(|_| links.objection(hello).is_none());
        let peer = link.and_then(|link| self.peers.get(&link));
        let Some(&Peer { connection: Some(beside), fan_out: None, dialing: None, .. }) = peer else {
            let reason = "the link has no connection, or has a fan-out channel already".into();
            return refuse(&mut arrival, &HelloReply::Refused { temporary: true, reason });
        };
        if arrival
            .say(&HelloReply::Accepted { incarnation: links.incarnation(), received: 0 }.encode())
            .is_ok()
        {
            self.attach_fan_out(beside, arrival);
        }
    }

    /// Adds a fan-out channel to the link of a connection, or drops it if that has ended meanwhile.
    pub fn attach_fan_out(&mut self, beside: Token, arrival: Arrival) {
        let Some(&mut Connection { link, peer, crosses_zones, .. }) = self.connection(beside) else { return };
        let token = self.vacant_token();
        if let Ok(mut channel) = Connection::new(token, self.ready.clone(), link, peer, arrival, Vec::new()) {
            (channel.crosses_zones, channel.proven) = (crosses_zones, true);
            self.connections[token.place] = Some(channel);
            self.peers.entry(link).or_default().fan_out = Some(token);
        }
    }

    fn vacant_token(&mut self) -> Token {
        let place = self.connections.iter().position(Option::is_none).unwrap_or_else(|| {
            self.connections.push(None);
            self.connections.len() - 1
        });
        self.generation += 1;
        Token { place, generation: self.generation }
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
                if let Some(mut peer) = self.peers.remove(&link) {
                    peer.close(&mut self.connections);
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
        self.peers.entry(link).or_default().close(&mut self.connections);
        self.broken.retain(|other| *other != link);
        let token = self.vacant_token();
        match Connection::new(token, self.ready.clone(), link, to, socket, preamble) {
            Ok(mut connection) => {
                connection.crosses_zones = crosses_zones;
                self.peers.entry(link).or_default().connection = Some(token);
                self.connections[token.place] = Some(connection);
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
            peer.close(&mut self.connections);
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
        if let Some(Peer { connection: None, dialing: Some(dialing), .. }) = self.peers.get_mut(&link)
            && let Some(hello) = links.hello(link)
        {
            self.may_stall = true;
            let serial = self.next_serial;
            self.next_serial += 1;
            let (to, is_client) = (hello.to, self.directory.doors(hello.from.node).is_none());
            dialing.begin(link, serial, hello, &self.directory, &self.attempts, |route| {
                (trunk::is_shared(links, is_client, to) && self.directory.credentials().grant().is_none())
                    .then(|| self.trunks.get(to.node, route))
            });
        }
    }

    /// Takes in how an attempt went. What the machine has to know of is returned: either that the link is
    /// connected, or that it was refused. Anything else calls for [`Network::redial`].
    pub fn attempted(
        &mut self,
        links: &Links,
        attempted: Attempted,
    ) -> Option<(LinkId, Result<Connected, Failure>)> {
        let link = attempted.link;
        let dialing = self.peers.get_mut(&link)?.dialing.as_mut()?;
        if !dialing.finish(attempted.serial) {
            return None;
        }
        let (peer, route) = (dialing.to(), dialing.route);
        match attempted.result {
            Ok((socket, connected)) => {
                tracing::debug!("connected to {peer}");
                self.directory.reached(peer.node);
                let zones = [self.directory.zone(), &connected.zone];
                let has_socket = !matches!(socket, Arrival::Pipe(_));
                self.attach(link, peer, socket, Vec::new(), zones[0] != zones[1] && !zones.contains(&""));
                if has_socket
                    && self.directory.doors(links.own().node).is_none()
                    && fan_out::is_offered(links, peer)
                    && self.directory.credentials().grant().is_none()
                    && let Some(beside) = self.peers[&link].connection.zip(links.hello(link))
                {
                    let trunk = (route, self.trunks.get(peer.node, route));
                    dial::add_fan_out(beside, &self.directory, trunk, &self.attempts);
                }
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
        !self.unwritten.is_empty() || !self.holds.is_empty()
    }

    /// The link's socket takes bytes again.
    pub fn unblocked(&mut self, link: LinkId) {
        self.unwritten.push(link);
    }

    /// Writes to each of these links, and to those that had to wait, what their sockets take. The turn `fans_out` if it has a scan.
    pub fn write(&mut self, links: &mut Links, dirty: &mut Vec<LinkId>, fans_out: bool) {
        // Each epoch touches every link of a worker, and few of them have anything new.
        dirty.retain(|&id| {
            links.get(id).is_some_and(|link| link.has_unwritten() || link.acknowledged() < link.position())
        });
        if dirty.is_empty() && !self.has_to_write() {
            return;
        }
        let covered = if fans_out { fan_out::covered_nodes(links, dirty) } else { Vec::new() };
        if !self.unwritten.is_empty() {
            dirty.append(&mut self.unwritten);
        }
        for &id in &*dirty {
            let (Some(peer), Some(link)) = (self.peers.get_mut(&id), links.writing(id)) else { continue };
            let Some(token) = peer.outlet(&self.connections, link, &covered) else { continue };
            let Some(connection) = &mut self.connections[token.place] else { continue };
            self.may_stall |= peer.dialing.is_some() && link.acknowledged() < link.position();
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
        self.holds.clear();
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
        self.metrics
            .connections
            .set(self.peers.values().filter(|peer| peer.connection.is_some()).count() as i64);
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
