//! What the client knows of the cluster: config and view; its links, and which of them serves which partition.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use twofold_proto::{
    catalog::Definitions,
    config::ClusterConfig,
    format::{self, ClusterVersion},
    ids::{Endpoint, Epoch, Incarnation, PartitionId, WorkerId},
    link::{
        FrameHeader, Message, Messages, Received,
        links::{LinkEffect, LinkId, LinkInput},
    },
    message::{self, Kind, Life},
    partition_set::PartitionSet,
    placement::PartitionMap,
    time::{ClusterClock, ClusterTime, Time},
    view::View,
    wire::{Malformed, Reader, Writer},
};

use super::{Client, Effect, calls::AHEAD, dependencies::TableDurability};

/// What is at the other end of a link.
#[derive(Debug)]
pub(super) enum Peer {
    Management,
    Worker {
        life: Life,
        /// Whether it has ever answered: then there is something to lose.
        known: bool,
        /// The mark that it was told last; none yet on this link.
        marked: Option<u64>,
        /// The epoch of its last frame.
        epoch: Epoch,
    },
}

/// The workers to which requests go.
#[derive(Debug, Default)]
pub(super) struct Routes {
    /// By partition; [`LinkId::NONE`] where there is none.
    pub links: Vec<LinkId>,
    /// Each of those links, once.
    pub used: BTreeSet<LinkId>,
    /// The partitions of each of them.
    pub partitions: Arc<[PartitionSet]>,
}

impl Routes {
    pub fn new(partitions: u16, route: impl Fn(PartitionId) -> Option<LinkId>) -> Routes {
        let links: Vec<_> =
            (0..partitions).map(|number| route(PartitionId(number)).unwrap_or(LinkId::NONE)).collect();
        let mut by_link: BTreeMap<LinkId, PartitionSet> = BTreeMap::new();
        for (&link, number) in links.iter().zip(0..) {
            by_link.entry(link).or_default().insert(PartitionId(number));
        }
        Routes { links, used: by_link.keys().copied().collect(), partitions: by_link.into_values().collect() }
    }

    #[inline]
    pub fn link(&self, partition: PartitionId) -> LinkId {
        self.links.get(usize::from(partition.0)).copied().unwrap_or(LinkId::NONE)
    }

    /// A partition of each link.
    pub fn spread(&self) -> Vec<PartitionId> {
        self.partitions.iter().filter_map(|partitions| partitions.iter().next()).collect()
    }
}

/// The client's knowledge of the cluster, apart from the catalog.
#[derive(Debug, Default)]
pub(super) struct Cluster {
    pub config: Option<Arc<ClusterConfig>>,
    /// The last configuration that was ignored for its older node lists. It applies if the cluster was recreated.
    outdated_config: Option<Box<ClusterConfig>>,
    /// The highest version in which a catalog has arrived.
    pub version: ClusterVersion,
    pub view: Arc<View>,
    pub map: Arc<PartitionMap>,
    /// To the primaries.
    pub routes: Routes,
    /// The newest that was seen in any frame.
    pub epoch: Epoch,
    pub clock: ClusterClock,
    /// When it last learned of a system restart.
    pub restarted_at: Time,
    /// The last [`Effect::Serves`].
    serves: bool,
}

impl Client {
    pub(super) fn connect_management(&mut self) {
        for endpoint in self.setup.management.clone() {
            if self.links.to_any(endpoint).next().is_none() {
                self.add_link(endpoint, Incarnation(0), Peer::Management);
            }
        }
    }

    /// Makes a link. The first message on it is the view.
    fn add_link(&mut self, to: Endpoint, incarnation: Incarnation, peer: Peer) {
        let link = self.links.add(to, incarnation);
        self.peers.insert(link, peer);
        self.announce_view(link);
        self.push_link_effect(LinkEffect::Connect { link, to });
    }

    fn remove_link(&mut self, link: LinkId) {
        self.peers.remove(&link);
        self.catalog.forget_link(link);
        self.links.remove(link);
        self.push_link_effect(LinkEffect::Close { link });
    }

    fn announce_view(&mut self, link: LinkId) {
        if self.cluster.view.number.0 > 0 {
            let view = &*self.cluster.view;
            let link = self.links.get_mut(link).expect("it is there");
            link.send_later(Kind::ViewOrd as u8, 0, |out| view.put(out));
        }
    }

    pub(super) fn step_link(&mut self, input: LinkInput<'_>) {
        match input {
            // Nobody connects to a client.
            LinkInput::Hello { connection, .. } => {
                let reason = "a client does not accept connections".to_string();
                let reply = twofold_proto::link::HelloReply::Refused { temporary: false, reason };
                self.push_link_effect(LinkEffect::Answer { connection, link: None, reply });
            }
            LinkInput::Connected { link, incarnation, received } => {
                self.on_connected(link, incarnation, received)
            }
            LinkInput::Refused { link, temporary, .. } => self.on_refused_link(link, temporary),
            LinkInput::Disconnected { link } => {
                if let Some(link) = self.links.get_mut(link) {
                    link.disconnected();
                }
                self.tell_serves();
            }
            LinkInput::Frame { link, header, payload } => {
                if self.on_frame(link, &header, payload).is_err() {
                    self.push_link_effect(LinkEffect::Disconnect { link });
                }
            }
        }
    }

    fn on_connected(&mut self, id: LinkId, incarnation: Incarnation, received: u64) {
        // A worker that has given a link up refuses one of which something had arrived here.
        let unheard = self.links.get(id).is_some_and(|link| link.has_written() && link.received() == 0);
        if received == 0 && unheard && matches!(self.peers.get(&id), Some(Peer::Worker { known: true, .. })) {
            // It may have processed what was written and then given the link up: not to be told twice.
            return self.renew_link(id);
        }
        if self.links.connected(id, incarnation, received).is_err() {
            return self.push_link_effect(LinkEffect::Disconnect { link: id });
        }
        let mark = Some(self.session.mark());
        if let Some(Peer::Worker { known, marked, .. }) = self.peers.get_mut(&id) {
            *known = true;
            if *marked < mark {
                self.flushes.mark_moved(self.now);
            }
            self.hasten_heartbeat();
        }
        self.tell_serves();
    }

    /// Says whether the cluster can be served, if that has changed.
    pub(super) fn tell_serves(&mut self) {
        let connected = |&link: &LinkId| self.links.get(link).is_some_and(|link| link.is_connected());
        let serves = self.is_ready() && !self.is_stopping() && self.cluster.routes.used.iter().all(connected);
        if std::mem::replace(&mut self.cluster.serves, serves) != serves {
            self.effects.push(Effect::Serves(serves));
        }
    }

    /// The driver tries again, but two things it cannot get over: a management node that was started anew, and a
    /// worker that has given this client up while it was away.
    fn on_refused_link(&mut self, id: LinkId, temporary: bool) {
        let Some(link) = self.links.get(id) else { return };
        match self.peers[&id] {
            Peer::Management if link.incarnation().0 != 0 => self.replace_management_link(id),
            Peer::Worker { known: true, .. } if !temporary => self.renew_link(id),
            _ => {}
        }
    }

    /// Gives up the link to a management node, so that its unanswered requests are never retransmitted.
    pub(super) fn replace_management_link(&mut self, id: LinkId) {
        let Some(to) = self.links.get(id).map(|link| link.peer()) else { return };
        self.remove_link(id);
        self.add_link(to, Incarnation(0), Peer::Management);
        self.changes_lost(id);
    }

    /// Begins the link to a worker anew. What became of requests on the old one is to be asked.
    fn renew_link(&mut self, id: LinkId) {
        let (Some(link), Some(&Peer::Worker { life, .. })) = (self.links.get(id), self.peers.get(&id)) else {
            return;
        };
        let (to, incarnation) = (link.peer(), link.incarnation());
        self.counters.links_renewed += 1;
        self.remove_link(id);
        self.add_link(
            to,
            incarnation,
            Peer::Worker { life, known: false, marked: None, epoch: Epoch::default() },
        );
        self.find_routes();
        self.reroute_snapshots(Some(id));
        self.calls_lost();
    }

    fn on_frame(&mut self, id: LinkId, header: &FrameHeader, payload: &[u8]) -> Result<(), Malformed> {
        let Some(peer) = self.peers.get_mut(&id) else { return Ok(()) };
        let is_worker = matches!(peer, Peer::Worker { .. });
        let received = self.links.receive(id, header)?;
        if let Peer::Worker { epoch, .. } = peer {
            // A direct read may have seen a later one.
            *epoch = header.epoch.max(*epoch);
        }
        self.cluster.epoch = self.cluster.epoch.max(header.epoch);
        if received == Received::New {
            let mut ahead = Messages::new(payload);
            ahead.by_ref().take(AHEAD).for_each(|message| self.prefetch_call(message));
            for message in Messages::new(payload) {
                ahead.next().into_iter().for_each(|message| self.prefetch_call(message));
                let message = message?;
                let kind = Kind::from_number(message.kind)?;
                if is_worker {
                    self.on_worker_message(id, kind, message.body)?;
                } else {
                    self.on_management_message(id, kind, message.body)?;
                }
                if self.links.get(id).is_none() {
                    // The message was a view without its sender.
                    return Ok(());
                }
            }
        }
        let Some(link) = self.links.writing(id) else { return Ok(()) };
        link.processed(header);
        if link.wants_seal() {
            self.links.get_mut(id);
        }
        Ok(())
    }

    /// Has the call that a message answers brought into the cache, if it is that of a single operation.
    fn prefetch_call(&self, message: Result<Message<'_>, Malformed>) {
        let Ok(message) = message else { return };
        if (message.kind == Kind::OperationConf as u8 || message.kind == Kind::WriteConf as u8)
            && let Ok(request) = Reader::new(message.body, "answer").u32()
        {
            self.calls.prefetch(request);
        }
    }

    pub(super) fn on_worker_message(
        &mut self,
        link: LinkId,
        kind: Kind,
        body: &[u8],
    ) -> Result<(), Malformed> {
        match kind {
            Kind::OperationConf => self.on_operation_conf(link, body),
            Kind::WriteConf => self.on_write_conf(link, body),
            Kind::OperationRef => self.on_operation_ref(link, body),
            Kind::ScanConf => self.on_scan_conf(link, body),
            Kind::RangeConf => self.on_range_conf(link, body),
            Kind::QueryConf => self.on_query_conf(link, body),
            Kind::QueryRef => self.on_query_ref(link, body),
            Kind::TransactionConf => self.on_transaction_conf(link, body),
            Kind::TransactionRef => self.on_transaction_ref(link, message::control(body)?),
            Kind::StreamConf => self.on_stream_conf(body),
            Kind::DurableConf | Kind::SafeConf => self.on_durable_conf(kind, body),
            Kind::DependencyOrd => self.on_dependency_ord(link, body),
            Kind::InspectConf => {
                self.on_inspect_conf(link, message::control(body)?, body.len());
                Ok(())
            }
            Kind::EvictionsConf => {
                let ((request, evictions), tail) = message::control_with_tail(body)?;
                if let Some(link) = self.links.get(link).filter(|_| !tail.is_empty()) {
                    self.inspections.note_expired_keys(link.peer(), message::control(tail)?);
                }
                let report = message::Report { evictions, ..Default::default() };
                self.on_inspect_conf(link, message::InspectConf { request, rest: None, report }, body.len());
                Ok(())
            }
            Kind::ExpiringTablesConf => {
                let (request, expiring_tables) = message::control(body)?;
                let report = message::Report { expiring_tables, ..Default::default() };
                self.on_inspect_conf(link, message::InspectConf { request, rest: None, report }, body.len());
                Ok(())
            }
            Kind::DiskTablesConf => {
                let (request, statistics, cold_rows) = message::control(body)?;
                let report =
                    message::Report { disk_tables: Some(statistics), cold_rows, ..Default::default() };
                self.on_inspect_conf(link, message::InspectConf { request, rest: None, report }, body.len());
                Ok(())
            }
            Kind::PinConf => message::control(body).map(|conf| self.on_pin_conf(link, conf)),
            Kind::SealConf => Reader::new(body, "SealConf").u64().map(|pin| self.on_seal_conf(link, pin)),
            Kind::BusyOrd => {
                self.extend_deadlines();
                Ok(())
            }
            Kind::StatusConf => self.on_status_conf(link, body),
            Kind::TimeOrd => {
                self.cluster.clock.observe(self.now, ClusterTime(Reader::new(body, "TimeOrd").u64()?));
                self.effects.push(Effect::Clock(self.cluster.clock));
                Ok(())
            }
            Kind::ViewOrd => {
                self.adopt_view(View::parse(body)?);
                Ok(())
            }
            _ => Err(Malformed("message from a worker to a client")),
        }
    }

    fn on_management_message(&mut self, link: LinkId, kind: Kind, body: &[u8]) -> Result<(), Malformed> {
        match kind {
            Kind::ConfigOrd => self.adopt_config(format::decode(body)?),
            Kind::ViewOrd => self.adopt_view(View::parse(body)?),
            Kind::CatalogOrd => {
                let Some(catalog) = self.catalog.receive(link, body)? else { return Ok(()) };
                let version = format::version_of(body);
                if version > self.cluster.version {
                    self.cluster.version = version;
                    self.effects.push(Effect::Version(version));
                }
                self.adopt_catalog(catalog);
            }
            Kind::StreamConf => self.on_stream_conf(body)?,
            Kind::CatalogConf => self.on_catalog_conf(link, message::control(body)?),
            // What management nodes tell everybody may grow; the rest is not for clients.
            _ => {}
        }
        Ok(())
    }

    fn adopt_config(&mut self, config: ClusterConfig) {
        if self.cluster.config.as_deref() == Some(&config) {
            return;
        }
        if self.cluster.config.as_ref().is_some_and(|known| known.roster.revision > config.roster.revision) {
            self.cluster.outdated_config = Some(Box::new(config));
            return;
        }
        self.tables = TableDurability::new(config.durability);
        let config = Arc::new(config);
        self.effects.push(Effect::Config(config.clone()));
        if !config.roster.is_initial() {
            self.relink_management(&config);
        }
        self.cluster.config = Some(config);
        self.connect_workers(false);
        self.tell_catalog();
    }

    /// Connects to added and moved management nodes, and disconnects from removed ones.
    fn relink_management(&mut self, config: &ClusterConfig) {
        let former = self.cluster.config.as_deref().unwrap_or(config);
        let is_obsolete = |node| {
            let present = config.management_node(node);
            present.is_none() || present != former.management_node(node)
        };
        let obsolete = self.setup.management.iter().filter(|to| is_obsolete(to.node));
        let obsolete: Vec<LinkId> = obsolete.flat_map(|&to| self.links.to_any(to)).collect();
        obsolete.iter().for_each(|&link| self.remove_link(link));
        self.setup.management = config.management_nodes.iter().map(|node| Endpoint::node(node.id)).collect();
        self.connect_management();
        obsolete.iter().for_each(|&link| self.changes_lost(link));
    }

    fn adopt_catalog(&mut self, catalog: Definitions) {
        if !self.catalog.adopt(catalog) {
            return;
        }
        self.tables.clear();
        self.announce_catalog();
        self.tell_catalog();
        self.changes_known();
    }

    /// Says which tables there are, once requests can be made.
    fn tell_catalog(&mut self) {
        if self.is_ready() {
            self.catalog.offer(self.cluster.view.number.begun());
        }
        self.tell_serves();
    }

    fn adopt_view(&mut self, view: View) {
        if view.number <= self.cluster.view.number {
            return;
        }
        self.counters.views += 1;
        let is_another =
            self.cluster.view.number.0 > 0 && !self.cluster.view.number.is_of_cluster_of(view.number);
        if is_another || view.restart != self.cluster.view.restart {
            // Cluster time may start again from an earlier value.
            self.cluster.clock = ClusterClock::default();
            if self.cluster.view.restart > 0 {
                self.cluster.restarted_at = self.now;
            }
        }
        self.cluster.view = Arc::new(view);
        if is_another {
            self.forget_cluster();
        }
        let view = self.cluster.view.clone();
        let gone = |peer: &Peer| match peer {
            Peer::Worker { life, .. } => !view.contains(life.node, life.incarnation),
            Peer::Management => false,
        };
        let gone: Vec<LinkId> =
            self.peers.iter().filter(|(_, peer)| gone(peer)).map(|(&link, _)| link).collect();
        for link in gone {
            self.remove_link(link);
        }
        for link in self.links.ids().collect::<Vec<_>>() {
            self.announce_view(link);
        }
        self.connect_workers(true);
        self.tell_catalog();
    }

    /// The cluster was begun anew: nothing of what the former one had is there. Of tables it hears when there are some.
    fn forget_cluster(&mut self) {
        self.catalog.clear();
        self.tables.clear();
        self.cluster.epoch = Epoch::default();
        self.lose_held();
        // Revisions of the node lists start again too.
        if let Some(config) = self.cluster.outdated_config.take().map(Arc::<ClusterConfig>::from) {
            self.effects.push(Effect::Config(config.clone()));
            self.relink_management(&config);
            self.tables = TableDurability::new(config.durability);
            self.cluster.config = Some(config);
        }
    }

    /// Config or view is new: makes the links that are missing, and sends again what has lost its link or waited
    /// for a primary.
    fn connect_workers(&mut self, is_new_view: bool) {
        let (Some(config), view) = (self.cluster.config.clone(), self.cluster.view.clone()) else { return };
        // Those that still copy, too: they keep the outcomes of what they are sent until its session has confirmed them.
        for member in &view.members {
            let life = Life { node: member.node, incarnation: member.incarnation };
            for worker in 0..member.workers {
                let to = Endpoint::new(member.node, WorkerId(worker));
                if config.data_node(member.node).is_some() && self.links.to(to, member.incarnation).is_none()
                {
                    self.add_link(
                        to,
                        member.incarnation,
                        Peer::Worker { life, known: false, marked: None, epoch: Epoch::default() },
                    );
                }
            }
        }
        self.cluster.map = Arc::new(PartitionMap::new(&config, &view));
        self.find_routes();
        if is_new_view {
            self.reroute_snapshots(None);
        }
        self.expire_stream_requests();
        self.calls_lost();
        self.run_all_waiting();
        self.release_durable();
        self.ask_durable();
    }

    fn find_routes(&mut self) {
        let route = |partition| {
            let primary = self.cluster.map.primary(partition)?;
            self.links.to(primary, self.cluster.view.member(primary.node)?.incarnation)
        };
        self.cluster.routes = Routes::new(self.cluster.map.partitions(), route);
        self.tell_serves();
    }

    /// The link to the partition's primary.
    #[inline]
    pub(super) fn route(&self, partition: PartitionId) -> LinkId {
        self.cluster.routes.link(partition)
    }

    /// Tells the workers of the mark. Those without a connection hear of it when they have one.
    pub(super) fn tick_mark(&mut self) {
        if self.flushes.tick(self.now) {
            let mark = self.session.mark();
            for (&id, peer) in &mut self.peers {
                let Peer::Worker { marked, .. } = peer else { continue };
                if *marked < Some(mark) && self.links.get(id).is_some_and(|link| link.is_connected()) {
                    *marked = Some(mark);
                    let link = self.links.get_mut(id).expect("just seen");
                    link.send_later(Kind::MarkOrd as u8, 0, |out| out.put_u64(mark));
                }
            }
        }
    }

    /// Tells one worker of the mark, if it has not been: it is to be asked about a commit of this session, and answers by
    /// what it knows to be confirmed.
    pub(super) fn tell_mark(&mut self, id: LinkId) {
        let mark = self.session.mark();
        if let Some(Peer::Worker { marked, .. }) = self.peers.get_mut(&id)
            && *marked < Some(mark)
        {
            *marked = Some(mark);
            let link = self.links.get_mut(id).expect("peers have links");
            link.send_later(Kind::MarkOrd as u8, 0, |out| out.put_u64(mark));
        }
    }

    pub(super) fn send_session_end(&mut self) {
        for (&id, peer) in &self.peers {
            if let Peer::Worker { .. } = peer {
                let link = self.links.get_mut(id).expect("peers have links");
                link.send(Kind::SessionEndOrd as u8, 0, |_| ());
            }
        }
    }
}
