//! Receives hellos and frames, and passes each message to the part that handles it.

use std::sync::Arc;

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Epoch, TransactionId},
    link::{
        FrameHeader, Hello, HelloReply, Message, Messages, Received,
        links::{LinkEffect, LinkId, LinkInput},
    },
    message::{self, Coordinator, Kind, LockOptions},
    time::Duration,
    view::View,
    wire::{Malformed, Reader},
};

use super::{
    Worker,
    context::{ClientPeer, Peer, Said},
    read::SnapshotRef,
    replica::on_copy_begin,
    tasks::Task,
};

/// How far a client's epoch may be ahead: some hours of epochs. A worker that slept that long has lost its role.
pub(super) const MAX_EPOCH_LEAD: u64 = 1 << 20;
/// How many views a client may be ahead.
const VIEWS_AHEAD_MAX: u64 = 1000;
/// How long a client may be without a connection before its session ends here.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);

impl Worker {
    pub(super) fn step_link(&mut self, input: LinkInput<'_>) {
        match input {
            LinkInput::Hello { connection, hello } => _ = self.on_hello(connection, &hello),
            LinkInput::Connected { link, incarnation, received } => {
                if self.cx.links.connected(link, incarnation, received).is_err() {
                    self.cx.link_effect(LinkEffect::Disconnect { link });
                }
            }
            // The driver tries again; the next view tells whether it is worth it.
            LinkInput::Refused { .. } => {}
            LinkInput::Disconnected { link } => {
                if let Some(link) = self.cx.links.get_mut(link) {
                    link.disconnected();
                }
                self.cx.peers.set_lost(link, Some(self.cx.now));
            }
            LinkInput::Frame { link, header, payload } => {
                self.idleness.note_frame(payload);
                self.on_frame(link, &header, payload);
            }
        }
    }

    /// Returns the link, if it accepts the connection.
    pub(super) fn on_hello(&mut self, connection: u64, hello: &Hello) -> Option<LinkId> {
        let refused =
            |temporary, reason: &str| (None, HelloReply::Refused { temporary, reason: reason.into() });
        let is_data = self.cx.config.data_node(hello.from.node).is_some();
        let (link, reply) = if let Some(reply) = self.cx.links.objection(hello) {
            (None, reply)
        } else if hello.from.node.0 != 0 && !self.cx.config.has_node(hello.from.node) {
            // It may be a new data node, which must not be taken for a client.
            refused(true, &format!("node {} is not in this node's configuration", hello.from.node))
        } else if let Some(link) = self.cx.abandoned_link(hello) {
            // The client gets a new link with its next attempt. This one could be a delayed duplicate.
            self.drop_client(link);
            refused(true, "the session's earlier link is being closed")
        } else if let Some(link) = self.cx.links.to(hello.from, hello.incarnation) {
            self.cx.peers.set_lost(link, None);
            let reply = self.cx.links.accept(link, hello);
            (matches!(reply, HelloReply::Accepted { .. }).then_some(link), reply)
        } else if is_data {
            refused(true, "the connecting incarnation is not in this node's membership view")
        } else if hello.received > 0 {
            // Its link was given up here while it was away: what was sent on it is lost, so it must begin again.
            refused(false, "the session has expired: it was disconnected for too long")
        } else {
            let link = self.cx.links.add(hello.from, hello.incarnation);
            let session = hello.incarnation;
            self.cx.peers.add_client(link, session, self.cx.now);
            self.cx.outcomes.session_known(session);
            self.cx.announce_view(link);
            let reply = self.cx.links.accept(link, hello);
            self.cx.announce_time();
            (Some(link), reply)
        };
        self.cx.link_effect(LinkEffect::Answer { connection, link, reply });
        link
    }

    /// Disconnects API nodes that were removed from the cluster.
    pub(super) fn drop_removed_clients(&mut self) {
        let is_removed = |id: &LinkId| {
            self.cx.peers.client(*id).is_some()
                && self.cx.links.get(*id).is_some_and(|link| self.cx.config.was_removed(link.peer().node))
        };
        for link in self.cx.links.ids().filter(is_removed).collect::<Vec<_>>() {
            self.drop_client(link);
        }
    }

    /// Ends a client's link and whatever it has open.
    pub(super) fn drop_client(&mut self, link: LinkId) {
        let Some(client) = self.cx.peers.remove_client(link) else { return };
        self.cx.links.remove(link);
        self.access.forget(link, self.cx.now);
        self.safety.forget(link);
        self.cx.link_effect(LinkEffect::Close { link });
        self.cx.outcomes.session_gone(client.session, self.cx.now);
        self.coordinator.abort_session(&mut self.cx, client.session);
        self.disowned.forget(client.session);
        self.snapshots.unpin_all(&mut self.cx, link);
    }

    fn on_frame(&mut self, id: LinkId, header: &FrameHeader, payload: &[u8]) {
        let received = match self.cx.links.receive(id, header) {
            Ok(received) => received,
            Err(malformed) => return self.on_malformed(id, malformed),
        };
        let is_client = self.cx.peers.client(id).is_some();
        if is_client && header.epoch.0 > self.cx.epoch.0 + MAX_EPOCH_LEAD {
            return self.on_malformed(id, Malformed("epoch from a client"));
        }
        let payload = if received == Received::New { payload } else { &[] };
        self.cx.demand.is_in_durable_frame = header.awaits_disk();
        let handled = if self.access.restricts(id) {
            self.on_restricted_frame(id, header.epoch, payload)
        } else {
            self.cx.epoch = self.cx.epoch.max(header.epoch);
            self.dispatch_messages(id, is_client, payload)
        };
        self.cx.demand.is_in_durable_frame = false;
        if let Err(malformed) = handled {
            return self.on_malformed(id, malformed);
        }
        let Some(link) = self.cx.links.writing(id) else { return };
        let before = link.acknowledged();
        link.processed(header);
        if link.wants_seal() {
            self.cx.links.get_mut(id);
        }
        let acknowledged = self.cx.links.get(id).map_or(before, |link| link.acknowledged());
        if acknowledged > before && !is_client {
            self.cx.waits.acknowledged(id, acknowledged, &mut self.cx.tasks);
            self.run_tasks();
            self.continue_copies(id, 0);
        }
    }

    /// Handles messages that are trusted, or have been checked.
    #[inline]
    pub(super) fn dispatch_messages(
        &mut self,
        id: LinkId,
        is_client: bool,
        payload: &[u8],
    ) -> Result<(), Malformed> {
        let (mut messages, mut prefetched) = (Messages::new(payload), 0);
        while let Some(next) = messages.clone().next() {
            self.on_messages(id, is_client, Kind::from_number(next?.kind)?, &mut messages, &mut prefetched)?;
            self.run_tasks();
            if self.cx.links.get(id).is_none() {
                // The message brought a view without the sender.
                break;
            }
        }
        Ok(())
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
            Kind::LockingReq if is_client && is_of_transaction(messages.clone()) => {}
            Kind::ReadReq | Kind::WriteReq | Kind::LockingReq if is_client => {
                let before = messages.bytes_left();
                self.on_key_requests(id, messages)?;
                // Otherwise the general handler runs the first request, or reports why it is invalid.
                if messages.bytes_left() < before {
                    return Ok(());
                }
            }
            Kind::CommitOrd if let Some(Peer::Data(peer)) = self.cx.peers.get(id) => {
                return self.on_commit_ords(Said { sender: peer.endpoint, under: peer.view }, messages);
            }
            Kind::DecideOrd if !is_client => {
                *prefetched = prefetched
                    .checked_sub(1)
                    .unwrap_or_else(|| self.prefetch_decisions(messages.clone()).saturating_sub(1));
            }
            _ => {}
        }
        let message = messages.next().expect("it was just seen")?;
        if is_client {
            self.on_client_message(id, kind, message.body)
        } else {
            self.on_data_message(id, kind, message)
        }
    }

    fn on_malformed(&mut self, id: LinkId, malformed: Malformed) {
        match self.cx.peers.get(id) {
            Some(Peer::Client(_)) => self.drop_client(id),
            Some(Peer::Data(peer)) => panic!("{malformed} from {:?} of {:?}", peer.endpoint, peer.life),
            None => {}
        }
    }

    fn on_data_message(&mut self, id: LinkId, kind: Kind, message: Message<'_>) -> Result<(), Malformed> {
        let Some(Peer::Data(peer)) = self.cx.peers.get(id) else { return Ok(()) };
        let (sender, life, said_under, body) = (peer.endpoint, peer.life, peer.view, message.body);
        let coordinator = Coordinator { endpoint: sender, incarnation: life.incarnation };
        match kind {
            Kind::ViewOrd => {
                let view = View::parse(body)?;
                self.cx.peers.note_view(id, view.number);
                self.adopt_view(Arc::new(view));
            }
            Kind::ExecuteReq => self.on_execute((coordinator, said_under), body, Default::default())?,
            Kind::LockingReq => match parse_locking(body)? {
                (options, Kind::ExecuteReq, body) => {
                    self.on_execute((coordinator, said_under), body, options)?
                }
                _ => return Err(Malformed("LockingReq")),
            },
            Kind::ExecuteConf | Kind::BlockedConf => {
                self.coordinator.on_execute_conf(&mut self.cx, sender, kind, body)?
            }
            Kind::YieldOrd => self.participant.on_yield(&mut self.cx, coordinator, message::control(body)?),
            Kind::ProbeOrd => {
                self.participant.on_probe(&mut self.cx, &self.coordinator, message::control(body)?)
            }
            Kind::CycleOrd => {
                self.participant.on_cycle(&mut self.cx, &mut self.write_sets, message::control(body)?)
            }
            Kind::ExecuteRef => {
                self.coordinator.on_execute_ref(&mut self.cx, sender, message::control(body)?)
            }
            Kind::UndoOrd => self.cx.tasks.push_back(Task::Undo(coordinator, message::control(body)?)),
            Kind::WoundOrd => self.cx.tasks.push_back(Task::Wounded(message::control(body)?)),
            Kind::EndOrd => self.cx.tasks.push_back(Task::End(coordinator, message::control(body)?)),
            Kind::PrepareReq => {
                let (request, reply) = message::control_with_tail(body)?;
                self.on_prepare(coordinator, request, reply);
            }
            Kind::PrepareConf => {
                self.coordinator.on_prepare_conf(&mut self.cx, Some(sender), message::control(body)?)
            }
            Kind::PrepareRef => {
                self.coordinator.on_prepare_ref(&mut self.cx, Some(sender), message::control(body)?)
            }
            Kind::DecideReq => self.on_decide(coordinator, message::control(body)?),
            Kind::DecideConf => {
                self.coordinator.on_decide_conf(&mut self.cx, Some(sender), message::control(body)?)
            }
            Kind::WriteSetReq => {
                let said = Said { sender, under: said_under };
                if let Some(conf) = self.write_sets.on_write_set(&mut self.cx, said, message)? {
                    self.coordinator.on_prepare_conf(&mut self.cx, Some(sender), conf);
                }
            }
            Kind::DecideOrd => self.on_decide_ord(Said { sender, under: said_under }, body)?,
            Kind::OutcomeReq => {
                self.write_sets.on_outcome_req(&mut self.cx, Some(id), message::control(body)?)
            }
            Kind::OutcomeConf => self.on_outcome_conf(message::control(body)?),
            Kind::ReplicaStateOrd => self.on_replica_state(sender.node, message::control(body)?),
            Kind::CatalogMarkOrd => {
                self.marks.on_catalog_mark(&mut self.cx, &mut self.redo, message::control(body)?)
            }
            Kind::RepairReq => self.cold.on_repair_req(&mut self.cx, id, body)?,
            Kind::RepairConf => self.cold.on_repair_conf(&mut self.cx, id, body)?,
            Kind::SpaceOrd => self.cold.note_space(sender, message::control(body)?, self.cx.now),
            Kind::CopyReq => self.on_copy_req(id, body)?,
            Kind::CopyBeginOrd => on_copy_begin(&mut self.cx, Said { sender, under: said_under }, body)?,
            Kind::CopyRowsOrd => self.on_copy_rows(Said { sender, under: said_under }, body)?,
            Kind::CopyEndOrd => self.on_copy_end(Said { sender, under: said_under }, body)?,
            Kind::IncludeOrd => self.on_include(Said { sender, under: said_under }),
            Kind::CloseOrd => {
                let said = Said { sender, under: said_under };
                self.closing.on_close_ord(&self.cx, (id, said), message::control(body)?)
            }
            Kind::ClosedRep => {
                let said = Said { sender, under: said_under };
                self.safety.on_closed_rep(&mut self.cx, said, message::control(body)?)
            }
            Kind::StatementDependencyOrd => {
                let (transaction, epoch) = message::control(body)?;
                self.coordinator.forward_dependency(&mut self.cx, transaction, epoch)
            }
            _ => return Err(Malformed("message between workers")),
        }
        Ok(())
    }

    pub(super) fn on_client_message(
        &mut self,
        client: LinkId,
        kind: Kind,
        body: &[u8],
    ) -> Result<(), Malformed> {
        match kind {
            Kind::ViewOrd => {
                let view = View::parse(body)?;
                // The register may have been rebuilt.
                let next_generation = self.cx.membership.view().number.next_generation();
                let is_near = [Some(self.cx.membership.view().number), next_generation]
                    .into_iter()
                    .flatten()
                    .any(|known| (known.0..=known.0 + VIEWS_AHEAD_MAX).contains(&view.number.0));
                // Who has none yet cannot tell; it has nothing to lose either.
                let is_first = self.cx.membership.view().number.0 == 0;
                if !view.fits(&self.cx.config)
                    || !(is_near || is_first || view.number < self.cx.membership.view().number)
                {
                    return Err(Malformed("ViewOrd: does not match the configuration"));
                }
                self.adopt_view(Arc::new(view));
                Ok(())
            }
            Kind::ReadReq => self.on_read(client, body),
            Kind::WriteReq => self.on_write(client, body, LockOptions::default()),
            Kind::TransactionReq => self.on_transaction(client, body, LockOptions::default()),
            Kind::LockingReq => match parse_locking(body)? {
                (options, Kind::WriteReq, body) => self.on_write(client, body, options),
                (options, Kind::TransactionReq, body) => self.on_transaction(client, body, options),
                _ => Err(Malformed("LockingReq")),
            },
            Kind::PinReq => message::control(body)
                .map(|request| self.snapshots.on_pin(&mut self.cx, &self.redo, client, request)),
            Kind::SealReq => self.snapshots.on_seal(&mut self.cx, client, message::control(body)?),
            Kind::UnpinOrd => {
                Reader::new(body, "UnpinOrd").u64().map(|pin| self.snapshots.unpin(&mut self.cx, client, pin))
            }
            Kind::SnapshotReq => self.on_snapshot_req(client, body, false),
            Kind::ClientCatalogOrd => Reader::new(body, "ClientCatalogOrd")
                .u64()
                .map(|version| self.snapshots.on_client_catalog(client, version)),
            Kind::StreamReq => self.on_stream_req(client, body),
            Kind::ScanReq => self.on_scan(client, body),
            Kind::RangeReq => self.on_range(client, body),
            Kind::QueryReq => self.on_query(client, body, None),
            Kind::InspectReq => {
                self.on_inspect(client, message::control(body)?);
                Ok(())
            }
            Kind::StatusReq => self.on_status(client, &message::control(body)?),
            Kind::MarkOrd => {
                let mark = Reader::new(body, "MarkOrd").u64()?;
                self.cx.outcomes.mark(self.cx.session(client), mark);
                Ok(())
            }
            Kind::HeartbeatReq => self.on_heartbeat(client, body),
            Kind::SessionEndOrd => {
                self.drop_client(client);
                Ok(())
            }
            Kind::DurableReq => {
                self.redo.on_durable_req(&mut self.cx, client, Epoch(Reader::new(body, "DurableReq").u64()?))
            }
            Kind::SafeReq => {
                self.safety.on_safe_req(&mut self.cx, client, Epoch(Reader::new(body, "SafeReq").u64()?))
            }
            Kind::CancelOrd => {
                let number = Reader::new(body, "CancelOrd").u64()?;
                self.on_cancel(TransactionId { session: self.cx.session(client), number });
                Ok(())
            }
            _ => Err(Malformed("client message")),
        }
    }

    /// Nobody waits for a transaction any more: refuses what it waits for, if that is still to be had. One that is
    /// prepared goes on, and one whose answer is on its way is ended by the client.
    fn on_cancel(&mut self, id: TransactionId) {
        self.resume_transaction(id);
        let text = format!(
            "the request reached its deadline, or was cancelled, before node {} completed it",
            self.cx.own.node
        );
        let error = Error::new(ErrorCode::Timeout, text);
        if self.coordinator.is_in_statement(id) {
            self.cx.counters.cancelled += 1;
            return self.coordinator.fail_coordinated(&mut self.cx, id, error);
        }
        if let Some(slot) = self.participant.lock_waits().independent_slot(id) {
            self.cx.counters.cancelled += 1;
            self.participant.statement_failed(&mut self.cx, &mut self.write_sets, slot, None, true, error);
        }
    }

    /// Runs a request that has waited. A step of a scan has seen the decisions that it must, and waits for no later ones.
    pub(super) fn repeat_request(
        &mut self,
        client: LinkId,
        kind: Kind,
        snapshot: Option<SnapshotRef>,
        body: &[u8],
    ) {
        let handled = match kind {
            _ if self.cx.links.get(client).is_none() => Ok(()),
            Kind::ScanReq => self.scan_now(client, body),
            Kind::RangeReq => self.range_now(client, body),
            Kind::SnapshotReq => self.on_snapshot_req(client, body, true),
            Kind::QueryReq => message::QueryReq::parse(body)
                .map(|step| self.start_query(client, snapshot, step, body, true)),
            _ => self.on_client_message(client, kind, body),
        };
        handled.expect("it was read once");
    }

    pub(super) fn drop_lost_clients(&mut self) {
        let is_lost = |client: &ClientPeer| {
            client.lost.is_some_and(|since| self.cx.now.since(since) > CLIENT_TIMEOUT)
                && !self.api_nodes.covers(client.session)
        };
        let lost: Vec<LinkId> =
            self.cx.peers.clients().filter(|(_, client)| is_lost(client)).map(|(link, _)| link).collect();
        for link in lost {
            self.drop_client(link);
        }
    }
}

/// The options of a `LockingReq`, and the request within it.
#[inline]
pub(super) fn parse_locking(body: &[u8]) -> Result<(LockOptions, Kind, &[u8]), Malformed> {
    let mut reader = Reader::new(body, "LockingReq");
    Ok((LockOptions::parse(&mut reader)?, Kind::from_number(reader.u8()?)?, reader.rest()))
}

/// Whether the next message, a `LockingReq`, wraps a statement of a transaction.
#[inline]
fn is_of_transaction(mut messages: Messages<'_>) -> bool {
    let wrapped = messages.next().and_then(|message| parse_locking(message.ok()?.body).ok());
    matches!(wrapped, Some((_, Kind::TransactionReq, _)))
}
