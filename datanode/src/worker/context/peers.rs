//! The other ends of the links: workers and clients.

use twofold_proto::{
    error::Error,
    ids::{Endpoint, Epoch, Incarnation, ViewNumber},
    limits::CLIENT_LINK_BYTES_MAX,
    link::{Hello, Link},
    links::LinkId,
    message::{self, Kind, Life},
    time::{ClusterTime, Duration, Time},
    wire::Writer,
};

use crate::worker::Worker;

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

impl Worker {
    /// The used link of a client that starts from the beginning. A client forgets its link when a view removes this node, and
    /// that view can be lost with the management nodes' data.
    pub(in crate::worker) fn abandoned_link(&self, hello: &Hello) -> Option<LinkId> {
        let id = self.links.to(hello.from, hello.incarnation).filter(|_| hello.received == 0)?;
        let is_used = self.links.get(id).is_some_and(|link| link.received() > 0 || link.acknowledged() > 0);
        (is_used && matches!(self.peers.get(&id), Some(Peer::Client(_)))).then_some(id)
    }

    /// Sends cluster time to the clients that are due for it. They count relative expiry times from it.
    pub(in crate::worker) fn announce_time(&mut self) {
        if self.time == ClusterTime::default() {
            return;
        }
        for (&link, peer) in &mut self.peers {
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

    pub(in crate::worker) fn session(&self, client: LinkId) -> Incarnation {
        match self.peers.get(&client) {
            Some(Peer::Client(client)) => client.session,
            _ => Incarnation::default(),
        }
    }

    /// Something of a client is open from now on.
    pub(in crate::worker) fn opened(&mut self, client: LinkId) {
        if let Some(Peer::Client(peer)) = self.peers.get_mut(&client) {
            peer.open += 1;
        }
    }

    /// Something of a client has ended. One that is gone is not counted any more.
    pub(in crate::worker) fn ended(&mut self, client: LinkId) {
        if let Some(Peer::Client(peer)) = self.peers.get_mut(&client) {
            peer.open -= 1;
        }
    }

    /// The link to a client, for another message. A client that has far too much to read goes instead.
    #[inline]
    pub(in crate::worker) fn client_link(&mut self, client: LinkId) -> Option<&mut Link> {
        let link = self.links.get_mut(client)?;
        if link.kept_bytes() > 2 * CLIENT_LINK_BYTES_MAX {
            self.unread.insert(client);
            return None;
        }
        Some(link)
    }

    #[inline]
    pub(in crate::worker) fn answer_write(
        &mut self,
        client: LinkId,
        request: u32,
        epoch: Epoch,
        result: &[u8],
    ) {
        if let Some(link) = self.client_link(client) {
            link.send(Kind::WriteConf as u8, 0, |out| {
                out.put_u32(request);
                out.put_u64(epoch.0);
                out.put(result);
            });
        }
    }

    pub(in crate::worker) fn answer_operation(&mut self, client: LinkId, request: u32, result: &[u8]) {
        if let Some(link) = self.client_link(client) {
            link.send(Kind::OperationConf as u8, 0, |out| {
                out.put_u32(request);
                out.put(result);
            });
        }
    }

    pub(in crate::worker) fn refuse_operation(&mut self, client: LinkId, request: u32, error: &Error) {
        if let Some(link) = self.client_link(client) {
            link.send(Kind::OperationRef as u8, 0, |out| message::put_operation_ref(out, request, error));
        }
    }

    pub(in crate::worker) fn announce_view(&mut self, link: LinkId) {
        let view = self.view.clone();
        if view.number.0 > 0
            && let Some(link) = self.links.get_mut(link)
        {
            link.send(Kind::ViewOrd as u8, 0, |out| view.put(out));
        }
    }
}
