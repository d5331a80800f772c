//! The other ends of the links: workers and clients.

use std::collections::{BTreeMap, BTreeSet};

use twofold_proto::{
    error::Error,
    ids::{Endpoint, Epoch, Incarnation, ViewNumber},
    limits::CLIENT_LINK_BYTES_MAX,
    link::{Hello, Link, links::LinkId},
    message::{self, Kind, Life},
    time::{ClusterTime, Duration, Time},
    wire::Writer,
};

use super::Context;

/// How often a client is sent cluster time.
const ANNOUNCE_TIME_EVERY: Duration = Duration::from_millis(500);

/// What is known of the other end of a link.
#[derive(Debug)]
pub(in crate::worker) enum Peer {
    Data(DataPeer),
    Client(ClientPeer),
}

/// A worker of another data node.
#[derive(Debug)]
pub(in crate::worker) struct DataPeer {
    pub life: Life,
    pub endpoint: Endpoint,
    /// The newest view that it has announced on the link: what it sends now is said under it.
    pub view: ViewNumber,
}

/// Who says something, and under which view.
#[derive(Clone, Copy, Debug)]
pub(in crate::worker) struct Said {
    pub sender: Endpoint,
    pub under: ViewNumber,
}

/// A client's thread.
#[derive(Debug)]
pub(in crate::worker) struct ClientPeer {
    pub session: Incarnation,
    /// The newest epoch that it waits for to be durable; 0: for none.
    pub wanted: Epoch,
    /// Requests and transactions that it has open here.
    pub open: usize,
    /// Since when it has no connection.
    pub lost: Option<Time>,
    /// When it is next sent cluster time.
    pub time_due: Time,
}

/// The peers of all links. A worker has a link to each other worker of each member of its view, and to no other worker.
#[derive(Debug, Default)]
pub(in crate::worker) struct Peers {
    all: BTreeMap<LinkId, Peer>,
    /// The links of the [`Peer::Data`] among them.
    data_links: BTreeMap<Endpoint, LinkId>,
    /// The links of the [`Peer::Client`] among them.
    sessions: BTreeMap<Incarnation, LinkId>,
    /// Clients that have too much to read; they go at the end of the step.
    unread: BTreeSet<LinkId>,
}

impl Peers {
    #[inline]
    pub fn get(&self, link: LinkId) -> Option<&Peer> {
        self.all.get(&link)
    }

    #[inline]
    pub fn client(&self, link: LinkId) -> Option<&ClientPeer> {
        if let Some(Peer::Client(client)) = self.all.get(&link) { Some(client) } else { None }
    }

    #[inline]
    fn client_mut(&mut self, link: LinkId) -> Option<&mut ClientPeer> {
        if let Some(Peer::Client(client)) = self.all.get_mut(&link) { Some(client) } else { None }
    }

    #[inline]
    pub fn link_of(&self, session: Incarnation) -> Option<LinkId> {
        self.sessions.get(&session).copied()
    }

    pub fn clients(&self) -> impl Iterator<Item = (LinkId, &ClientPeer)> {
        self.all.iter().filter_map(
            |(&link, peer)| if let Peer::Client(client) = peer { Some((link, client)) } else { None },
        )
    }

    #[inline]
    pub fn data_links(&self) -> &BTreeMap<Endpoint, LinkId> {
        &self.data_links
    }

    pub fn add_worker(&mut self, link: LinkId, life: Life, endpoint: Endpoint) {
        self.data_links.insert(endpoint, link);
        self.all.insert(link, Peer::Data(DataPeer { life, endpoint, view: ViewNumber::default() }));
    }

    pub fn remove_worker(&mut self, endpoint: Endpoint) -> Option<LinkId> {
        self.data_links.remove(&endpoint).inspect(|link| _ = self.all.remove(link))
    }

    /// A worker has announced a view on its link.
    pub fn note_view(&mut self, link: LinkId, view: ViewNumber) {
        if let Some(Peer::Data(peer)) = self.all.get_mut(&link) {
            peer.view = peer.view.max(view);
        }
    }

    pub fn add_client(&mut self, link: LinkId, session: Incarnation, now: Time) {
        let client = ClientPeer { session, wanted: Epoch::default(), open: 0, lost: None, time_due: now };
        self.all.insert(link, Peer::Client(client));
        self.sessions.insert(session, link);
    }

    pub fn remove_client(&mut self, link: LinkId) -> Option<ClientPeer> {
        let Some(Peer::Client(client)) = self.all.remove(&link) else { return None };
        if self.link_of(client.session) == Some(link) {
            self.sessions.remove(&client.session);
        }
        Some(client)
    }

    /// Records since when a client has no connection, or that it has one.
    pub fn set_lost(&mut self, link: LinkId, since: Option<Time>) {
        if let Some(client) = self.client_mut(link) {
            client.lost = since;
        }
    }

    /// So many more requests or transactions of a client are open.
    #[inline]
    pub fn opened(&mut self, link: LinkId, count: usize) {
        if let Some(client) = self.client_mut(link) {
            client.open += count;
        }
    }

    /// So many have ended. Those of a client that is gone are not counted any more.
    #[inline]
    pub fn ended(&mut self, link: LinkId, count: usize) {
        if let Some(client) = self.client_mut(link) {
            client.open -= count;
        }
    }

    /// Notes that a client waits for an epoch to be durable. Returns false if it is gone.
    pub fn await_durable(&mut self, link: LinkId, epoch: Epoch) -> bool {
        self.client_mut(link).map(|client| client.wanted = client.wanted.max(epoch)).is_some()
    }

    /// The clients that wait for any epoch to be durable. Those that waited for this one at most stop waiting.
    pub fn note_durable(&mut self, durable: Epoch) -> Vec<LinkId> {
        let mut waiting = Vec::new();
        for (&link, peer) in &mut self.all {
            if let Peer::Client(client) = peer
                && client.wanted > Epoch::default()
            {
                waiting.push(link);
                if client.wanted <= durable {
                    client.wanted = Epoch::default();
                }
            }
        }
        waiting
    }

    /// A client that must be disconnected because it does not read its responses.
    #[inline]
    pub fn pop_unread(&mut self) -> Option<LinkId> {
        self.unread.pop_first()
    }
}

impl Context {
    /// The used link of a client that starts from the beginning. A client forgets its link when a view removes this node, and
    /// that view can be lost with the management nodes' data.
    pub fn abandoned_link(&self, hello: &Hello) -> Option<LinkId> {
        let id = self.links.to(hello.from, hello.incarnation).filter(|_| hello.received == 0)?;
        let is_used = self.links.get(id).is_some_and(|link| link.received() > 0 || link.acknowledged() > 0);
        (is_used && self.peers.client(id).is_some()).then_some(id)
    }

    /// Sends cluster time to the clients that are due for it. They count relative expiry times from it.
    pub fn announce_time(&mut self) {
        if self.time == ClusterTime::default() {
            return;
        }
        for (&link, peer) in &mut self.peers.all {
            if let Peer::Client(client) = peer
                && client.time_due <= self.now
                && client.lost.is_none()
                && let Some(link) = self.links.get_mut(link)
                && link.kept_bytes() <= CLIENT_LINK_BYTES_MAX
            {
                client.time_due = self.now + ANNOUNCE_TIME_EVERY;
                link.send(Kind::TimeOrd as u8, 0, |out| out.put_u64(self.time.0));
            }
        }
    }

    pub fn session(&self, client: LinkId) -> Incarnation {
        self.peers.client(client).map_or(Incarnation::default(), |client| client.session)
    }

    /// The link to a client, for another message. A client that has far too much to read goes instead. A direct read has no
    /// link, so refusing it declines it.
    #[inline]
    pub fn client_link(&mut self, client: LinkId) -> Option<&mut Link> {
        if self.direct.is_active() {
            return None;
        }
        let link = self.links.get_mut(client)?;
        if link.kept_bytes() > 2 * CLIENT_LINK_BYTES_MAX {
            self.peers.unread.insert(client);
            return None;
        }
        Some(link)
    }

    #[inline]
    pub fn answer_write(&mut self, client: LinkId, request: u32, epoch: Epoch, result: &[u8]) {
        if let Some(link) = self.client_link(client) {
            link.send(Kind::WriteConf as u8, 0, |out| {
                out.put_u32(request);
                out.put_u64(epoch.0);
                out.put(result);
            });
        }
    }

    pub fn answer_operation(&mut self, client: LinkId, request: u32, result: &[u8]) {
        self.answer(client, Kind::OperationConf, |out| {
            out.put_u32(request);
            out.put(result);
        });
    }

    /// Answers a request, which can be a direct read.
    #[inline]
    pub fn answer(&mut self, client: LinkId, kind: Kind, write: impl FnOnce(&mut Vec<u8>)) {
        if self.direct.is_active() {
            self.direct.record(kind, write);
        } else if let Some(link) = self.client_link(client) {
            link.send(kind as u8, 0, write);
        }
    }

    pub fn refuse_operation(&mut self, client: LinkId, request: u32, error: &Error) {
        if let Some(link) = self.client_link(client) {
            link.send(Kind::OperationRef as u8, 0, |out| message::put_operation_ref(out, request, error));
        }
    }

    pub fn announce_view(&mut self, link: LinkId) {
        let view = self.membership.view().clone();
        if view.number.0 > 0
            && let Some(link) = self.links.get_mut(link)
        {
            link.send(Kind::ViewOrd as u8, 0, |out| view.put(out));
        }
    }
}
