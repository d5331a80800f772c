//! The node's links: to every management node, whichever life of it answers, and to the other members of the view, life
//! to life; of two data nodes the one with the higher id connects.

use std::sync::Arc;

use twofold_proto::{
    catalog::{CatalogReceiver, Definitions},
    config::ClusterConfig,
    error::{Error, ErrorCode},
    format,
    ids::{Endpoint, ViewNumber, WorkerId},
    link::{
        FrameHeader, Hello, HelloReply, Link, Message, Messages, Received,
        links::{LinkEffect, LinkId, LinkInput},
    },
    message::{EpochDoneRep, EpochOrd, GoneOrd, Kind, Life, StopOrd, control, control_with_tail},
    time::Time,
    view::View,
    wire::{Malformed, Reader},
};

use super::{Effect, Event, Handoff, Node};
use crate::{disk::ToDisk, local::ToWorker};

/// Unacknowledged bytes past which nothing more is said to a peer that does not read: all that is said here is
/// said again.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// What a management node has told of its register on a link.
#[derive(Debug, Default)]
pub(super) struct Register {
    /// Its newest view.
    view: ViewNumber,
    /// A catalog that was not looked at yet, as that view is older than the one adopted here.
    catalog: Option<Definitions>,
    receiver: CatalogReceiver,
}

impl Node {
    pub(super) fn on_link(&mut self, now: Time, input: LinkInput<'_>, effects: &mut Vec<Effect>) {
        match input {
            LinkInput::Hello { connection, hello } => self.on_hello(now, connection, &hello, effects),
            LinkInput::Connected { link, incarnation, received } => {
                match self.links.connected(link, incarnation, received) {
                    Ok(()) => self.greet(now, link),
                    Err(malformed) => self.break_off(link, malformed, effects),
                }
            }
            LinkInput::Refused { link, .. } => self.on_refused(link, effects),
            LinkInput::Disconnected { link } => {
                if let Some(link) = self.links.get_mut(link) {
                    link.disconnected();
                }
            }
            LinkInput::Frame { link, header, payload } => self.on_frame(now, link, &header, payload, effects),
        }
    }

    /// Connects to the management nodes that have no link yet.
    pub(super) fn connect_management(&mut self, effects: &mut Vec<Effect>) {
        for node in &self.config.management_nodes {
            if !self.management.contains_key(&node.id) {
                let to = Endpoint::node(node.id);
                let link = self.links.add(to, Default::default());
                self.management.insert(node.id, link);
                self.registers.insert(link, Register::default());
                effects.push(Effect::Link(LinkEffect::Connect { link, to }));
            }
        }
    }

    /// Connects to the members of the view that have no link yet, as far as that is this side's to do.
    pub(super) fn connect_peers(&mut self, effects: &mut Vec<Effect>) {
        for (life, peer) in &mut self.peers {
            if life.node < self.life.node && peer.link.is_none() {
                let to = Endpoint::node(life.node);
                let link = self.links.add(to, life.incarnation);
                peer.link = Some(link);
                effects.push(Effect::Link(LinkEffect::Connect { link, to }));
            }
        }
    }

    fn on_hello(&mut self, now: Time, connection: u64, hello: &Hello, effects: &mut Vec<Effect>) {
        let (link, reply) = match self.objection(hello) {
            Some(refusal) => (None, refusal),
            None => {
                let life = Life { node: hello.from.node, incarnation: hello.incarnation };
                let peer = self.peers.get_mut(&life).expect("without an objection it is a peer");
                let link = *peer.link.get_or_insert_with(|| self.links.add(hello.from, hello.incarnation));
                let reply = self.links.accept(link, hello);
                (matches!(reply, HelloReply::Accepted { .. }).then_some(link), reply)
            }
        };
        effects.push(Effect::Link(LinkEffect::Answer { connection, link, reply }));
        if let Some(link) = link {
            self.greet(now, link);
        }
    }

    fn objection(&self, hello: &Hello) -> Option<HelloReply> {
        let refuse = |temporary, reason| Some(HelloReply::Refused { temporary, reason });
        if let Some(refusal) = self.links.objection(hello) {
            Some(refusal)
        } else if hello.from.worker != WorkerId::NODE {
            refuse(
                false,
                format!(
                    "{:?} accepts connections only from other data nodes, not from {:?}",
                    self.links.own(),
                    hello.from
                ),
            )
        } else if hello.from.node <= self.life.node {
            refuse(
                false,
                format!(
                    "the data node with the higher ID must open the connection, not node {}",
                    hello.from.node
                ),
            )
        } else if self.state().is_none() {
            refuse(true, format!("node {} is not in view {}", self.life.node, self.view.number))
        } else if !self.view.contains(hello.from.node, hello.incarnation) {
            refuse(
                true,
                format!("this incarnation of node {} is not in view {}", hello.from.node, self.view.number),
            )
        } else {
            None
        }
    }

    /// First words on a connection.
    fn greet(&mut self, now: Time, id: LinkId) {
        let Some(link) = self.links.get(id) else { return };
        if self.management.contains_key(&link.peer().node) {
            self.report_nodes(id);
            self.report_to(now, id);
        } else {
            // Not only with the next tick: when the peer soon counts, no lease has to wait for its acknowledgement.
            self.send_heartbeat(now, id);
        }
    }

    fn on_refused(&mut self, id: LinkId, effects: &mut Vec<Effect>) {
        let Some(link) = self.links.get(id) else { return };
        let (node, known) = (link.peer().node, link.incarnation().0 != 0);
        // A management node that was started anew, or has forgotten the link. All that it is told it is told again, so
        // the new link owes it nothing.
        if known && self.management.remove(&node).is_some() {
            self.drop_link(id, effects);
            self.connect_management(effects);
        }
    }

    pub(super) fn drop_link(&mut self, id: LinkId, effects: &mut Vec<Effect>) {
        self.announced.remove(&id);
        self.registers.remove(&id);
        if self.links.remove(id).is_some() {
            effects.push(Effect::Link(LinkEffect::Close { link: id }));
        }
    }

    /// The view drops the life at the other end: nothing is read from it any more, and the link is closed once it has
    /// had time to carry the view.
    pub(super) fn part_with(&mut self, id: LinkId, effects: &mut Vec<Effect>) {
        if self.links.get(id).is_some_and(Link::is_connected) {
            self.closing.push(id);
        } else {
            self.drop_link(id, effects);
        }
    }

    /// Closes the links to lives that the view has dropped. They have had a tick's time to be told of it.
    pub(super) fn close_dropped(&mut self, effects: &mut Vec<Effect>) {
        for id in std::mem::take(&mut self.closing) {
            self.drop_link(id, effects);
        }
    }

    fn break_off(&mut self, id: LinkId, Malformed(what): Malformed, effects: &mut Vec<Effect>) {
        let Some(link) = self.links.get_mut(id) else { return };
        link.disconnected();
        let peer = link.peer();
        effects.push(Effect::Event(Event::Malformed { peer, what }));
        effects.push(Effect::Link(LinkEffect::Disconnect { link: id }));
    }

    /// The link, to say something: it is connected and its peer reads, no worker hangs, and the view has been sent on
    /// it first.
    pub(super) fn line(&mut self, id: LinkId) -> Option<&mut Link> {
        let link = self.links.get(id)?;
        if !link.is_connected() || link.kept_bytes() > KEPT_BYTES_MAX || self.suspended() {
            return None;
        }
        let link = self.links.get_mut(id)?;
        if self.announced.insert(id, self.view.number) != Some(self.view.number) {
            link.send(Kind::ViewOrd as u8, 0, |out| self.view.put(out));
        }
        Some(link)
    }

    /// Sends the view on all links that do not have it.
    pub(super) fn announce(&mut self) {
        for id in self.links.ids().collect::<Vec<_>>() {
            self.line(id);
        }
    }

    fn on_frame(
        &mut self,
        now: Time,
        id: LinkId,
        header: &FrameHeader,
        payload: &[u8],
        effects: &mut Vec<Effect>,
    ) {
        if self.closing.contains(&id) {
            return;
        }
        let Some(link) = self.links.get(id) else { return };
        let from = Life { node: link.peer().node, incarnation: link.incarnation() };
        let received = match self.links.receive(id, header) {
            Ok(received) => received,
            Err(malformed) => return self.break_off(id, malformed, effects),
        };
        self.epochs.see(header.epoch);
        // A node whose worker hangs still acknowledges frames.
        if !payload.is_empty() {
            self.hear(now, from);
        }
        if received == Received::New {
            for message in Messages::new(payload) {
                let done = message.and_then(|message| self.on_message(now, id, from, message, effects));
                if let Err(malformed) = done {
                    return self.break_off(id, malformed, effects);
                }
                if self.links.get(id).is_none() || self.closing.contains(&id) {
                    // The view that it brought does not have its sender.
                    return;
                }
            }
        }
        if let Some(link) = self.links.get_mut(id) {
            link.processed(header);
        }
    }

    fn on_message(
        &mut self,
        now: Time,
        id: LinkId,
        from: Life,
        message: Message<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Malformed> {
        let kind = Kind::from_number(message.kind)?;
        if kind == Kind::ViewOrd {
            let view = View::parse(message.body)?;
            if let Some(peer) = self.peers.get_mut(&from) {
                peer.view = peer.view.max(view.number);
            }
            let told = self.registers.get_mut(&id).map(|register| register.view = view.number);
            self.learn(now, Arc::new(view), effects);
            if told.is_some() {
                self.learn_catalog(id, effects);
            }
            Ok(())
        } else if self.management.contains_key(&from.node) {
            self.on_management(now, id, (kind, message.body), effects)
        } else {
            self.on_peer(now, id, from, (kind, message.body), effects)
        }
    }

    fn on_management(
        &mut self,
        now: Time,
        id: LinkId,
        (kind, body): (Kind, &[u8]),
        effects: &mut Vec<Effect>,
    ) -> Result<(), Malformed> {
        match kind {
            Kind::ConfigOrd => self.learn_config(now, &format::decode(body)?, effects),
            Kind::CatalogOrd => {
                let Some(register) = self.registers.get_mut(&id) else { return Ok(()) };
                let adopted = self.catalog.clone().unwrap_or_default();
                register.catalog = register.receiver.receive(body, &adopted)?;
                self.learn_version(format::version_of(body), effects);
                self.learn_catalog(id, effects);
            }
            Kind::RegisterReq if self.storage.is_open() => {
                let (known, version) = (self.tell_register(now), self.storage.version());
                if let Some(link) = self.line(id) {
                    link.send_versioned(Kind::RegisterConf, version, &known);
                }
            }
            // It is asked again once it has reported.
            Kind::RegisterReq => {}
            Kind::UsageReq => self.on_usage_req(id, control(body)?, effects),
            Kind::GoneRep => match control::<GoneOrd>(body)?.life {
                Life { node, incarnation } if self.config.api_node(node).is_some() => {
                    for worker in self.workers.ids().collect::<Vec<_>>() {
                        self.hand_off(Handoff::ExitNotice(worker, incarnation), effects);
                    }
                }
                life => self.on_gone(now, life, effects),
            },
            Kind::StopOrd => self.on_stop_ord(now, control::<StopOrd>(body)?, effects),
            _ => return Err(Malformed("message: unexpected kind from a management node")),
        }
        Ok(())
    }

    /// Adopts newer settings, and node lists of a higher revision. Other differences take effect after a restart.
    pub(super) fn learn_config(&mut self, now: Time, told: &ClusterConfig, effects: &mut Vec<Effect>) {
        let is_revised = told.roster.revision > self.config.roster.revision;
        let address =
            |config: &ClusterConfig| config.data_node(self.life.node).map(|own| own.address.clone());
        if is_revised && address(told) != address(&self.config) {
            let (restart, text) = match address(told) {
                Some(address) => (true, format!("node {} was moved to {address}", self.life.node)),
                None => (false, format!("node {} was removed from the cluster", self.life.node)),
            };
            let error = Error::new(ErrorCode::NotServing, text);
            return self.on_stop_ord(now, StopOrd { life: self.life, restart, error }, effects);
        }
        let mut config = self.config.with_newer_nodes_of(told);
        if told.version >= config.version && told.roster.revision == config.roster.revision {
            config = config.with_settings_of(told);
            // Workers refuse unlisted nodes, and an API node can also be added by editing twofold.toml.
            let added: Vec<_> =
                told.api_nodes.iter().filter(|api| !config.has_node(api.id)).cloned().collect();
            config.api_nodes.extend(added);
            config.api_nodes.sort_by_key(|api| api.id);
            if config != *told {
                effects.push(Effect::Event(Event::ConfigDiffers));
            }
        }
        if config == *self.config {
            return;
        }
        let config = Arc::new(config);
        let former = std::mem::replace(&mut self.config, config.clone());
        effects.push(Effect::Disk(ToDisk::Config(config.clone())));
        let data_memory = config.data_memory / u64::from(self.workers.count());
        self.tell(&ToWorker::Config { config, data_memory }, effects);
        // Others may count on heartbeats that come more often.
        self.next_tick = now;
        if is_revised {
            self.relink_management(&former, effects);
        }
    }

    /// Follows a change of the management nodes or their addresses.
    fn relink_management(&mut self, former: &ClusterConfig, effects: &mut Vec<Effect>) {
        for (node, link) in self.management.clone() {
            if self.config.management_node(node) == former.management_node(node) {
                self.report_nodes(link);
            } else {
                self.management.remove(&node);
                self.drop_link(link, effects);
            }
        }
        self.connect_management(effects);
    }

    /// Confirms the adopted node lists. A management node that lost its directory learns them this way.
    fn report_nodes(&mut self, id: LinkId) {
        if !self.config.roster.is_initial()
            && let Some(link) = self.links.get_mut(id).filter(|link| link.is_connected())
        {
            let version = self.storage.version();
            link.send_versioned(Kind::NodesRep, version, &*self.config);
        }
    }

    /// Takes over what a management node has told of the catalog, if that is newer, once it knows the view that is
    /// adopted here. Its register may have been lost: then it knows an older view, and its tables are others, whatever
    /// the version says.
    fn learn_catalog(&mut self, id: LinkId, effects: &mut Vec<Effect>) {
        let Some(register) = self.registers.get_mut(&id).filter(|register| register.view >= self.view.number)
        else {
            return;
        };
        let Some(catalog) = register.catalog.take() else { return };
        if self.catalog.as_ref().is_none_or(|known| catalog.version > known.version) {
            for worker in self.workers.ids().collect::<Vec<_>>() {
                self.hand_off(Handoff::Worker(worker, catalog.clone()), effects);
            }
            self.catalog = Some(catalog);
            self.remember(effects);
        }
    }

    fn on_peer(
        &mut self,
        now: Time,
        id: LinkId,
        from: Life,
        (kind, body): (Kind, &[u8]),
        effects: &mut Vec<Effect>,
    ) -> Result<(), Malformed> {
        match kind {
            Kind::HeartbeatReq => self.on_heartbeat(now, id, from, sent_time(body)?),
            Kind::HeartbeatConf => self.on_heartbeat_conf(now, from, sent_time(body)?, effects)?,
            Kind::EpochOrd => self.on_epoch_ord(now, from, control::<EpochOrd>(body)?, effects),
            Kind::ExpediteOrd => self.is_wanted(control(body)?),
            Kind::EpochDoneRep => match control_with_tail::<EpochDoneRep>(body)? {
                (report, tail @ ([] | [1])) => self.on_epoch_done(from, report, !tail.is_empty()),
                _ => return Err(Malformed("EpochDoneRep")),
            },
            Kind::GoneOrd if control::<GoneOrd>(body)?.life == from => self.on_gone(now, from, effects),
            _ => return Err(Malformed("message: unexpected kind from a data node")),
        }
        Ok(())
    }
}

fn sent_time(body: &[u8]) -> Result<Time, Malformed> {
    let mut reader = Reader::new(body, "heartbeat");
    let time = Time(reader.u64()?);
    reader.finish()?;
    Ok(time)
}
