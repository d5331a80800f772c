//! What comes over the links: hellos, frames, and whose messages they hold.

use std::sync::Arc;

use twofold_proto::{
    ids::{Endpoint, Epoch, Incarnation, ViewNumber},
    limits::CLIENT_LINK_BYTES_MAX,
    link::{FrameHeader, Hello, HelloReply, Messages, Received},
    links::{LinkEffect, LinkId, LinkInput},
    message::{self, Coordinator, Kind, Life},
    time::{ClusterTime, Duration, Time},
    view::View,
    wire::{Malformed, Writer},
};

use super::{Task, Worker, client::parse_locking};

/// How far a client's epoch may be ahead: some hours of epochs. A worker that slept that long has lost its role.
pub(super) const MAX_EPOCH_LEAD: u64 = 1 << 20;

/// How often a client is sent cluster time.
const ANNOUNCE_TIME_EVERY: Duration = Duration::from_millis(500);

/// What is known of the other end of a link.
#[derive(Debug)]
pub(super) enum Peer {
    Data(DataPeer),
    Client(ClientPeer),
}

/// A worker of another data node.
#[derive(Debug)]
pub(super) struct DataPeer {
    pub life: Life,
    pub endpoint: Endpoint,
    /// The newest view that it has announced on the link: what it sends now is said under it.
    pub view: ViewNumber,
}

/// Who says something, and under which view.
#[derive(Clone, Copy, Debug)]
pub(super) struct Said {
    pub sender: Endpoint,
    pub under: ViewNumber,
}

/// A client's thread.
#[derive(Debug)]
pub(super) struct ClientPeer {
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
    pub(super) fn step_link(&mut self, input: LinkInput<'_>) {
        match input {
            LinkInput::Hello { connection, hello } => self.on_hello(connection, &hello),
            LinkInput::Connected { link, incarnation, received } => {
                if self.links.connected(link, incarnation, received).is_err() {
                    self.link_effect(LinkEffect::Disconnect { link });
                }
            }
            // The driver tries again; the next view tells whether it is worth it.
            LinkInput::Refused { .. } => {}
            LinkInput::Disconnected { link } => {
                if let Some(link) = self.links.get_mut(link) {
                    link.disconnected();
                }
                let now = self.now;
                if let Some(Peer::Client(client)) = self.peers.get_mut(&link) {
                    client.lost = Some(now);
                }
            }
            LinkInput::Frame { link, header, payload } => self.on_frame(link, &header, payload),
        }
    }

    pub(super) fn on_hello(&mut self, connection: u64, hello: &Hello) {
        let refused =
            |temporary, reason: &str| (None, HelloReply::Refused { temporary, reason: reason.into() });
        let is_data = self.config.data_node(hello.from.node).is_some();
        let (link, reply) = if let Some(reply) = self.links.objection(hello) {
            (None, reply)
        } else if hello.from.node.0 != 0 && !self.config.has_node(hello.from.node) {
            // It may be a new data node, which must not be taken for a client.
            refused(true, &format!("node {} is not in this node's configuration", hello.from.node))
        } else if let Some(link) = self.abandoned_link(hello) {
            // The client gets a new link with its next attempt. This one could be a delayed duplicate.
            self.drop_client(link);
            refused(true, "the session's earlier link is being closed")
        } else if let Some(link) = self.links.to(hello.from, hello.incarnation) {
            if let Some(Peer::Client(client)) = self.peers.get_mut(&link) {
                client.lost = None;
            }
            let reply = self.links.accept(link, hello);
            (matches!(reply, HelloReply::Accepted { .. }).then_some(link), reply)
        } else if is_data {
            refused(true, "the connecting incarnation is not in this node's membership view")
        } else if hello.received > 0 {
            // Its link was given up here while it was away: what was sent on it is lost, so it must begin again.
            refused(false, "the session has expired: it was disconnected for too long")
        } else {
            let link = self.links.add(hello.from, hello.incarnation);
            let session = hello.incarnation;
            let client =
                ClientPeer { session, wanted: Epoch::default(), open: 0, lost: None, time_due: self.now };
            self.peers.insert(link, Peer::Client(client));
            self.outcomes.session_known(session);
            self.announce_view(link);
            let reply = self.links.accept(link, hello);
            self.announce_time();
            (Some(link), reply)
        };
        self.link_effect(LinkEffect::Answer { connection, link, reply });
    }

    /// The used link of a client that starts from the beginning. A client forgets its link when a view removes this node, and
    /// that view can be lost with the management nodes' data.
    fn abandoned_link(&self, hello: &Hello) -> Option<LinkId> {
        let id = self.links.to(hello.from, hello.incarnation).filter(|_| hello.received == 0)?;
        let is_used = self.links.get(id).is_some_and(|link| link.received() > 0 || link.acknowledged() > 0);
        (is_used && matches!(self.peers.get(&id), Some(Peer::Client(_)))).then_some(id)
    }

    /// Sends cluster time to the clients that are due for it. They count relative expiry times from it.
    pub(super) fn announce_time(&mut self) {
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

    /// Disconnects API nodes that were removed from the cluster.
    pub(super) fn drop_removed_clients(&mut self) {
        let is_removed = |id: &LinkId| {
            matches!(self.peers.get(id), Some(Peer::Client(_)))
                && self.links.get(*id).is_some_and(|link| self.config.was_removed(link.peer().node))
        };
        for link in self.links.ids().filter(is_removed).collect::<Vec<_>>() {
            self.drop_client(link);
        }
    }

    /// Ends a client's link and whatever it has open.
    pub(super) fn drop_client(&mut self, link: LinkId) {
        let Some(Peer::Client(client)) = self.peers.remove(&link) else { return };
        self.links.remove(link);
        self.link_effect(LinkEffect::Close { link });
        self.outcomes.session_gone(client.session, self.now);
        self.abort_session(client.session);
        self.disowned.forget(client.session);
        self.unpin_all(link);
    }

    pub(super) fn on_frame(&mut self, id: LinkId, header: &FrameHeader, payload: &[u8]) {
        let received = match self.links.receive(id, header) {
            Ok(received) => received,
            Err(malformed) => return self.on_malformed(id, malformed),
        };
        let is_client = matches!(self.peers.get(&id), Some(Peer::Client(_)));
        if is_client && header.epoch.0 > self.epoch.0 + MAX_EPOCH_LEAD {
            return self.on_malformed(id, Malformed("epoch from a client"));
        }
        self.epoch = self.epoch.max(header.epoch);
        if received == Received::New {
            let (mut messages, mut prefetched) = (Messages::new(payload), 0);
            while let Some(next) = messages.clone().next() {
                let handled = next.and_then(|next| {
                    self.on_messages(
                        id,
                        is_client,
                        Kind::from_number(next.kind)?,
                        &mut messages,
                        &mut prefetched,
                    )
                });
                if let Err(malformed) = handled {
                    return self.on_malformed(id, malformed);
                }
                self.run_tasks();
                if self.links.get(id).is_none() {
                    // The message brought a view without the sender.
                    return;
                }
            }
        }
        let Some(link) = self.links.writing(id) else { return };
        let before = link.acknowledged();
        link.processed(header);
        if link.wants_seal() {
            self.links.get_mut(id);
        }
        let acknowledged = self.links.get(id).map_or(before, |link| link.acknowledged());
        if acknowledged > before && !is_client {
            self.waits.acknowledged(id, acknowledged, &mut self.tasks);
            self.run_tasks();
            self.continue_copies(id, 0);
        }
    }

    /// Handles the next message, which is of this kind, or a run of them. `prefetched` counts the decisions ahead whose write sets
    /// are already prefetched.
    fn on_messages(
        &mut self,
        id: LinkId,
        is_client: bool,
        kind: Kind,
        messages: &mut Messages<'_>,
        prefetched: &mut usize,
    ) -> Result<(), Malformed> {
        match kind {
            Kind::ReadReq | Kind::WriteReq | Kind::LockingReq if is_client => {
                let before = messages.bytes_left();
                self.on_key_requests(id, messages)?;
                // Otherwise the general handler runs the first request, or reports why it is invalid.
                if messages.bytes_left() < before {
                    return Ok(());
                }
            }
            Kind::CommitOrd if let Some(Peer::Data(peer)) = self.peers.get(&id) => {
                return self.on_commit_ords(Said { sender: peer.endpoint, under: peer.view }, messages);
            }
            Kind::DecideOrd if !is_client => {
                *prefetched = prefetched
                    .checked_sub(1)
                    .unwrap_or_else(|| self.prefetch_decisions(messages.clone()).saturating_sub(1));
            }
            _ => {}
        }
        let body = messages.next().expect("it was just seen")?.body;
        if is_client { self.on_client_message(id, kind, body) } else { self.on_data_message(id, kind, body) }
    }

    pub(super) fn on_malformed(&mut self, id: LinkId, malformed: Malformed) {
        match self.peers.get(&id) {
            Some(Peer::Client(_)) => self.drop_client(id),
            Some(Peer::Data(peer)) => panic!("{malformed} from {:?} of {:?}", peer.endpoint, peer.life),
            None => {}
        }
    }

    pub(super) fn on_data_message(&mut self, id: LinkId, kind: Kind, body: &[u8]) -> Result<(), Malformed> {
        let Some(Peer::Data(peer)) = self.peers.get(&id) else { return Ok(()) };
        let (sender, life, said_under) = (peer.endpoint, peer.life, peer.view);
        let coordinator = Coordinator { endpoint: sender, incarnation: life.incarnation };
        match kind {
            Kind::ViewOrd => {
                let view = View::parse(body)?;
                if let Some(Peer::Data(peer)) = self.peers.get_mut(&id) {
                    peer.view = peer.view.max(view.number);
                }
                self.adopt_view(Arc::new(view));
            }
            Kind::ExecuteReq => self.on_execute(coordinator, body, Default::default())?,
            Kind::LockingReq => match parse_locking(body)? {
                (options, Kind::ExecuteReq, body) => self.on_execute(coordinator, body, options)?,
                _ => return Err(Malformed("LockingReq")),
            },
            Kind::ExecuteConf | Kind::BlockedConf => self.on_execute_conf(sender, kind, body)?,
            Kind::YieldOrd => self.on_yield(coordinator, message::control(body)?),
            Kind::ProbeOrd => self.on_probe(message::control(body)?),
            Kind::CycleOrd => self.on_cycle(message::control(body)?),
            Kind::ExecuteRef => self.on_execute_ref(sender, message::control(body)?),
            Kind::UndoOrd => self.tasks.push_back(Task::Undo(coordinator, message::control(body)?)),
            Kind::WoundOrd => self.tasks.push_back(Task::Wounded(message::control(body)?)),
            Kind::EndOrd => self.tasks.push_back(Task::End(coordinator, message::control(body)?)),
            Kind::PrepareReq => {
                let (request, reply) = message::control_with_tail(body)?;
                self.on_prepare(coordinator, request, reply);
            }
            Kind::PrepareConf => self.on_prepare_conf(Some(sender), message::control(body)?),
            Kind::PrepareRef => self.on_prepare_ref(Some(sender), message::control(body)?),
            Kind::DecideReq => self.on_decide(coordinator, message::control(body)?),
            Kind::DecideConf => self.on_decide_conf(Some(sender), message::control(body)?),
            Kind::WriteSetReq => self.on_write_set(Said { sender, under: said_under }, body)?,
            Kind::DecideOrd => self.on_decide_ord(Said { sender, under: said_under }, body)?,
            Kind::OutcomeReq => self.on_outcome_req(Some(id), message::control(body)?),
            Kind::OutcomeConf => self.on_outcome_conf(message::control(body)?),
            Kind::ReplicaStateOrd => self.on_replica_state(sender.node, message::control(body)?),
            Kind::CatalogMarkOrd => self.on_catalog_mark(message::control(body)?),
            Kind::RepairReq => self.on_repair_req(id, body)?,
            Kind::RepairConf => self.on_repair_conf(id, body)?,
            Kind::SpaceOrd => self.cold.space.note(sender, message::control(body)?, self.now),
            Kind::CopyReq => self.on_copy_req(id, body)?,
            Kind::CopyBeginOrd => self.on_copy_begin(Said { sender, under: said_under }, body)?,
            Kind::CopyRowsOrd => self.on_copy_rows(Said { sender, under: said_under }, body)?,
            Kind::CopyEndOrd => self.on_copy_end(Said { sender, under: said_under }, body)?,
            Kind::IncludeOrd => self.on_include(Said { sender, under: said_under }),
            _ => return Err(Malformed("message between workers")),
        }
        Ok(())
    }
}
