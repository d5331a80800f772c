//! The machine of a management node: a voter of the register, and, while it leads, the one who decides.
//!
//! It tells everyone who has a link to it what the register says, and collects the reports of the data nodes. The
//! parts: `peers` the links, `reports` what data nodes say, `requests` what clients and people ask for, `trouble` what
//! they have to mend, `signs` who of them hangs, `telling` the cluster's log, `settings` what people change of the config, `guard` what keeps a leader from deciding that has lost its register, `rebuild` how it gets one
//! from the data nodes, `enquiry` how a voter comes back that has lost its own.

mod access;
mod cutover;
mod disks;
mod enquiry;
mod frontends;
mod guard;
mod lists;
mod migration;
mod patience;
mod peers;
mod rebuild;
mod reports;
mod requests;
mod reshape;
mod settings;
mod signs;
mod sql_profile;
mod telling;
#[cfg(test)]
mod tests;
mod topology;
mod trouble;
mod upgrade;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use twofold_proto::{
    access::Grant,
    catalog::{Definitions, sql_profile::SqlSettings},
    config::ClusterConfig,
    error::{Error, ErrorCode},
    figure::Figure,
    format::{self, ClusterVersion},
    ids::{Endpoint, Epoch, GroupId, Incarnation, NodeId, ViewNumber},
    link::{
        FrameHeader, Hello, Message, Messages, Received,
        links::{LinkEffect, LinkId, LinkInput, Linked, Links},
    },
    machine::Machine,
    message::{DiskRep, Kind, Life},
    time::{Duration, Time},
    view::{MemberState, View},
    wire::Malformed,
};

use self::{
    enquiry::Enquiry, guard::Behind, peers::Peer, rebuild::Rebuild, reports::Reporter,
    requests::PendingChange, settings::PendingSetting, signs::RollCall, trouble::StandStill,
    upgrade::Upgrade,
};
pub use self::{
    requests::{AdminCommand, AdminReply},
    upgrade::Versions,
};
use crate::{
    choice, config,
    events::Event,
    log::{LogWrite, Stored},
    notice::Notice,
    register::{Applied, Command, Proposal, Register, SystemRestart, stored_config},
    replica::{Committed, Output, Replica, TICK, decode_message, members},
};

/// What happens to a management node.
#[derive(Debug)]
pub enum Input<'a> {
    /// Something about a link.
    Link(LinkInput<'a>),
    /// Time has passed.
    Timer,
    /// Milliseconds since 1970, now and then: for people, nothing is decided by it.
    WallClock(u64),
    /// The write of this id, and all before it, are on disk for good.
    Persisted {
        /// The number of [`Effect::Persist`].
        id: u64,
    },
    /// Somebody asks by the management interface; answered by [`Effect::Admin`].
    Admin {
        /// Comes back in the answer.
        request: u64,
        /// What is asked.
        command: AdminCommand,
    },
}

/// What a management node wants done.
#[derive(Clone, PartialEq, Debug)]
pub enum Effect {
    /// Something about a link.
    Link(LinkEffect),
    /// Write this, all or nothing, after all before it; then say [`Input::Persisted`].
    Persist {
        /// Counts the writes from 1.
        id: u64,
        /// What to write.
        write: LogWrite,
    },
    /// The answer to [`Input::Admin`].
    Admin {
        /// The request's number.
        request: u64,
        /// The answer.
        reply: AdminReply,
    },
    /// Something for the log.
    Notice(Notice),
}

/// The machine of a management node; its endpoint is [`Endpoint::node`].
#[derive(Debug)]
pub struct ManagementNode {
    id: NodeId,
    /// This node's own file, with the newest node lists that it knows. The register's config may be another.
    file: ClusterConfig,
    /// What the file says about SQL.
    file_sql: SqlSettings,
    sql: sql_profile::SqlState,
    lists: lists::Lists,
    reshape: reshape::Reshape,
    links: Links,
    peers: BTreeMap<LinkId, Peer>,
    /// The last catalog that was sent on each link, from which its next delta starts.
    sent_catalogs: BTreeMap<LinkId, Definitions>,
    /// The links of restricted clients.
    grants: BTreeMap<LinkId, Arc<Grant>>,
    replica: Replica,
    /// While its directory is empty.
    enquiry: Option<Enquiry>,
    /// Management nodes that keep another log: their directories are from before the register was lost, or this one's is.
    strangers: BTreeSet<NodeId>,
    /// Other management nodes whose directories were empty when they were heard last.
    empty: BTreeSet<NodeId>,
    register: Register,
    /// What came out of `replica` and was not dealt with yet.
    output: Output,
    started: bool,
    tick_due: Time,
    last_step: Time,
    /// Since when this process has been awake without a break, so that silence of others means something.
    awake_since: Time,
    /// The term in which this node leads and may decide, and since when.
    leading: Option<(u64, Time)>,
    cutovers: cutover::Cutovers,
    topology: topology::TopologyState,
    /// The leader as it was told in the log.
    told_leader: (u64, Option<NodeId>),
    /// A view is proposed and not decided yet.
    view_proposed: bool,
    /// The newest view that anybody remembers who is connected, or was.
    remembered: ViewNumber,
    /// This leader has proposed its config, or found that it cannot.
    config_settled: bool,
    /// As leader: data nodes know more than the register.
    behind: Option<Behind>,
    /// As leader: groups that do not serve and wait for people.
    stand_still: Option<StandStill>,
    /// What was on disk when it started is applied, and the log says so.
    recalled: bool,
    /// What the wall clock said, and when.
    wall_clock: Option<(Time, u64)>,
    /// Something changed on which decisions depend.
    evaluate: bool,
    reporters: BTreeMap<Life, Reporter>,
    /// The last bad report on each disk that is not known to work again.
    bad_disks: BTreeMap<NodeId, (Life, DiskRep)>,
    patience: patience::Patience,
    /// Lives that have ended, when that was heard, and how they did.
    gone: BTreeMap<Life, (Time, String)>,
    changes: Vec<PendingChange>,
    last_change: u64,
    rebuild: Option<Rebuild>,
    /// Whether the end of a change of the catalog is proposed and not yet agreed.
    end_proposed: bool,
    setting: Option<PendingSetting>,
    /// While people wait to hear how the cluster is.
    roll_calls: Vec<RollCall>,
    /// Whether it was looked if this node's file says what the register does.
    compared: bool,
    /// What the cluster's log is to say.
    untold: Vec<Event>,
    /// The management and API nodes that were connected lately.
    others: BTreeSet<NodeId>,
    upgrade: Upgrade,
    announcements: migration::Announcements,
}

impl ManagementNode {
    /// A life of the management node `id`, with the config of its own file and what is stored of the register.
    ///
    /// # Errors
    /// If the config does not have the node or is that of another cluster, or what is stored cannot be used.
    pub fn new(
        config: ClusterConfig,
        id: NodeId,
        incarnation: Incarnation,
        stored: &Stored,
    ) -> Result<ManagementNode, Error> {
        let voters: Vec<NodeId> = config.management_nodes.iter().map(|node| node.id).collect();
        if !voters.contains(&id) {
            let text = format!("node {id} is not a management node; the configuration has {voters:?}");
            return Err(Error::new(ErrorCode::NoSuchNode, text));
        }
        stored.check_format().map_err(|reason| {
            Error::new(ErrorCode::NotSupported, format!("cannot read the metadata store: {reason}"))
        })?;
        let present = stored_config(stored);
        if let Some(ClusterConfig { name, .. }) =
            present.as_ref().filter(|present| present.name != config.name)
        {
            let text = format!(
                "the configuration has name = \"{}\", but this node's directory belongs to cluster \
                 '{name}', which cannot be renamed: restore the name in twofold.toml, or use an empty \
                 directory to create a new cluster",
                config.name
            );
            return Err(Error::new(ErrorCode::BadConfig, text));
        }
        // Raft goes by these from its first step on.
        let ids = |config: &ClusterConfig| {
            let ids = config.management_nodes.iter().map(|node| node.id.to_string());
            ids.collect::<Vec<_>>().join(", ")
        };
        let same_revision =
            present.as_ref().filter(|present| present.roster.revision == config.roster.revision);
        if let Some(present) = same_revision.map(ids).filter(|present| *present != ids(&config)) {
            let text = format!(
                "the configuration has management nodes {}, but this node's directory belongs to a \
                 cluster with {present}, which cannot be changed by editing twofold.toml: restore them \
                 and run `twofold node add` or `remove`, or use an empty directory to create a new cluster",
                ids(&config)
            );
            return Err(Error::new(ErrorCode::BadConfig, text));
        }
        let present = present.as_ref().unwrap_or(&config);
        let file = config.with_newer_nodes_of(present);
        if let Some(reason) = lists::retirement(id, &config, &file) {
            return Err(Error::new(ErrorCode::BadConfig, reason));
        }
        let (replica, snapshot) = Replica::with_members(id, members(present), stored)?;
        let register = match snapshot {
            Some(bytes) => Register::decode(&bytes)?,
            None => Register::default(),
        };
        Ok(ManagementNode {
            id,
            links: Links::new(Endpoint::node(id), incarnation, &config.name),
            file,
            file_sql: SqlSettings::default(),
            sql: Default::default(),
            lists: lists::Lists::new(&config),
            reshape: reshape::Reshape::default(),
            peers: BTreeMap::new(),
            sent_catalogs: BTreeMap::new(),
            grants: BTreeMap::new(),
            replica,
            enquiry: None,
            strangers: BTreeSet::new(),
            empty: BTreeSet::new(),
            register,
            output: Output::default(),
            started: false,
            tick_due: Time::default(),
            last_step: Time::default(),
            awake_since: Time::default(),
            leading: None,
            cutovers: cutover::Cutovers::default(),
            topology: Default::default(),
            told_leader: (0, None),
            view_proposed: false,
            remembered: ViewNumber::default(),
            config_settled: false,
            behind: None,
            stand_still: None,
            recalled: *stored == Stored::default(),
            wall_clock: None,
            evaluate: false,
            reporters: BTreeMap::new(),
            bad_disks: BTreeMap::new(),
            patience: patience::Patience::default(),
            gone: BTreeMap::new(),
            changes: Vec::new(),
            last_change: 0,
            rebuild: None,
            end_proposed: false,
            setting: None,
            roll_calls: Vec::new(),
            compared: false,
            untold: Vec::new(),
            others: BTreeSet::new(),
            upgrade: Upgrade::default(),
            announcements: BTreeMap::new(),
        })
    }

    /// The register as far as it is known here.
    pub fn register(&self) -> &Register {
        &self.register
    }

    /// The leader, as far as is known.
    pub fn leader(&self) -> Option<NodeId> {
        self.replica.leader()
    }

    /// Whether this node decides.
    pub fn is_leading(&self) -> bool {
        self.leading.is_some()
    }

    /// Whether it votes: it has no directory that was lost and is not made good yet.
    pub fn votes(&self) -> bool {
        self.replica.standing().voter
    }

    /// The agreed config, or the file's before there is one.
    fn config(&self) -> &ClusterConfig {
        self.register.config().unwrap_or(&self.file)
    }

    fn is_management(&self, node: NodeId) -> bool {
        self.file.management_nodes.iter().any(|other| other.id == node)
    }

    /// Notes when this process was asleep: what others said meanwhile may still be on its way.
    fn note_pause(&mut self, now: Time) {
        if !self.started || now.since(self.last_step) >= self.failure_timeout() / 2 {
            self.awake_since = now;
        }
        self.last_step = now;
    }

    fn tick(&mut self, now: Time, effects: &mut Vec<Effect>) {
        if !self.started {
            self.started = true;
            self.announce_lists(effects);
            self.connect_to_peers(effects);
        }
        if now < self.tick_due {
            return;
        }
        self.tick_due = now + TICK;
        self.replica.tick();
        self.enquire(now, effects);
        self.evaluate = true;
        self.forget_old(now, effects);
        self.drop_removed(now, effects);
        self.record_certificates();
        self.adapt_failure_timeout(now);
        self.note_behind(now);
        self.note_stand_still(now);
        self.note_others();
        self.compare_file(effects);
        self.expire_rebuild(now, effects);
        self.catch_up();
        self.repeat_stops(now);
    }

    fn link(&mut self, now: Time, input: LinkInput<'_>, effects: &mut Vec<Effect>) {
        match input {
            LinkInput::Hello { connection, hello } => self.hello(connection, &hello, None, effects),
            LinkInput::Connected { link, incarnation, received } => {
                self.connected(link, incarnation, received, effects);
            }
            LinkInput::Refused { link, .. } => self.refused(link, effects),
            LinkInput::Disconnected { link } => {
                self.disconnected(now, link);
                self.report_api_exit(link);
            }
            LinkInput::Frame { link, header, payload } => self.frame(now, link, &header, payload, effects),
        }
    }

    fn frame(
        &mut self,
        now: Time,
        link: LinkId,
        header: &FrameHeader,
        payload: &[u8],
        effects: &mut Vec<Effect>,
    ) {
        let taken = match self.links.receive(link, header) {
            Ok(Received::New) => Messages::new(payload).try_for_each(|message| {
                message.and_then(|message| self.message(now, link, &message, effects))
            }),
            Ok(Received::Nothing) => Ok(()),
            Err(malformed) => Err(malformed),
        };
        match taken {
            Ok(()) => {
                if let Some(link) = self.links.get_mut(link) {
                    link.processed(header);
                }
            }
            Err(malformed) => self.cut_off(link, &malformed, effects),
        }
    }

    fn message(
        &mut self,
        now: Time,
        link: LinkId,
        message: &Message<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Malformed> {
        let Some((peer, incarnation)) = self.links.get(link).map(|link| (link.peer(), link.incarnation()))
        else {
            return Ok(());
        };
        if self.lists.retired || self.file.was_removed(peer.node) {
            return Ok(());
        }
        // A kind without a name here is of a later version.
        let Ok(kind) = Kind::from_number(message.kind) else { return Ok(()) };
        match kind {
            _ if self.grants.contains_key(&link) => self.restricted_message(now, link, kind, message.body),
            Kind::RaftOrd => {
                let (log, raft) = decode_message(message.body)?;
                if !self.is_management(peer.node)
                    || (raft.from, raft.to) != (peer.node.0.into(), self.id.0.into())
                {
                    return Err(Malformed("raft message"));
                }
                self.empty.remove(&peer.node);
                if self.replica.standing().log == log {
                    if self.resume_for(link) && self.can_follow(&raft, effects) {
                        self.reshape.heard.insert(peer.node, now);
                        self.replica.receive(raft);
                    }
                } else if !self.replica.is_blank() && self.strangers.insert(peer.node) {
                    effects.push(Effect::Notice(Notice::OtherLog { node: peer.node }));
                }
                Ok(())
            }
            Kind::NodesRep => {
                self.receive_lists(Life { node: peer.node, incarnation }, message.body, effects)
            }
            Kind::VersionRep => self.receive_version(link, message.body),
            Kind::VoterReq => self.voter_request(link, peer.node, incarnation, message.body, effects),
            Kind::VoterConf => self.voter_answer(peer.node, incarnation, message.body, effects),
            Kind::ReportOrd => {
                self.report(now, link, Life { node: peer.node, incarnation }, peer.worker, message.body)
            }
            Kind::DiskRep => self.on_disk_report(now, Life { node: peer.node, incarnation }, message.body),
            Kind::GoneOrd => self.gone(now, peer.node, message.body, effects),
            Kind::StepOrd => self.on_step(Life { node: peer.node, incarnation }, message.body),
            Kind::UsageConf => self.on_usage(Life { node: peer.node, incarnation }, message.body),
            Kind::StreamReq => self.stream_request(link, message.body),
            Kind::CatalogReq => self.catalog_request(now, link, message.body),
            Kind::RegisterConf => {
                self.register_told(Life { node: peer.node, incarnation }, message.body, effects)
            }
            // A view comes before the first message under it; here the register knows better, unless it has just begun.
            Kind::ViewOrd => {
                self.remembered = self.remembered.max(View::parse(message.body)?.number);
                Ok(())
            }
            _ => Err(Malformed("message: management nodes do not accept this kind")),
        }
    }

    /// Carries out what Raft wants, applies what is agreed, and decides, until nothing is left to do.
    fn pump(&mut self, now: Time, effects: &mut Vec<Effect>) {
        loop {
            self.replica.pump(&mut self.output);
            if !self.output.committed.is_empty() {
                for committed in std::mem::take(&mut self.output.committed) {
                    self.apply(committed, effects);
                }
                self.follow_store(effects);
            }
            self.yield_to_newer_lists(effects);
            if self.lists.retired {
                return;
            }
            self.note_recalled(effects);
            if self.register.applied_version() >= ClusterVersion::OLDEST {
                self.replica.compact(|| self.register.encode(), &mut self.output);
            }
            for (id, write) in self.output.writes.drain(..) {
                effects.push(Effect::Persist { id, write });
            }
            for message in std::mem::take(&mut self.output.messages) {
                self.send_raft(&message);
            }
            self.note_leader(now, effects);
            if self.unmigrated_version().is_some()
                || !self.decide(now) && !self.serve_topology_requests(now, effects) && !self.propose_untold()
            {
                return;
            }
        }
    }

    fn apply(&mut self, committed: Committed, effects: &mut Vec<Effect>) {
        let before = (
            self.register.config().cloned(),
            self.register.view().clone(),
            self.register.definitions().version,
        );
        let version = self.register.version();
        let mut notices = Vec::new();
        let is_news = !matches!(committed, Committed::Command { replayed: true, .. });
        match committed {
            Committed::Snapshot(bytes) => {
                self.register = Register::decode(&bytes).expect("snapshots are checked on arrival");
            }
            Committed::Command { bytes, .. } => {
                let proposal: Proposal = format::decode(&bytes).expect("entries are checked on arrival");
                let applied = self.register.apply_entry(format::version_of(&bytes), proposal.command);
                if applied.as_ref().is_none_or(Applied::is_done) {
                    let log =
                        proposal.events.into_iter().map(|event| self.register.note(proposal.at_ms, event));
                    notices.extend(log.map(Notice::Logged));
                }
                self.applied(applied, effects);
            }
        }
        let upgraded = self.register.version() > version;
        if upgraded {
            self.version_raised(effects);
            // Settings of the file that the previous version lacked can now be applied, or must be refused.
            self.config_settled &= config::supported_part(&self.file, version) == self.file;
        }
        let (config, view, catalog) = before;
        if self.register.config() != config.as_ref() {
            self.publish(Kind::ConfigOrd);
        }
        if self.register.view() != &view {
            self.publish(Kind::ViewOrd);
        }
        if self.register.definitions().version != catalog || upgraded {
            self.publish(Kind::CatalogOrd);
        }
        if is_news {
            effects.extend(notices.into_iter().map(Effect::Notice));
        }
        self.evaluate = true;
    }

    /// Something was agreed on: whoever waits for it is answered.
    fn applied(&mut self, applied: Option<Applied>, effects: &mut Vec<Effect>) {
        match applied {
            Some(Applied::Config(Err(reason))) => self.refuse_file(&reason),
            Some(Applied::Set(result)) => self.answer_setting(result, effects),
            Some(Applied::Nodes(done)) => self.end_node_change(done, effects),
            Some(Applied::View(is_taken)) => {
                self.view_proposed = false;
                self.end_topology_request(is_taken, effects);
            }
            Some(Applied::Rebuilt(done)) => {
                self.view_proposed = false;
                self.answer_rebuild(done, effects);
                // What was agreed on and told to nobody is gone with the former register.
                self.fail_changes();
            }
            Some(Applied::Catalog(origin, result)) => {
                self.end_proposed = false;
                self.sql_settings_applied(origin, &result, effects);
                self.catalog_changed(origin, result);
            }
            Some(Applied::Config(Ok(())) | Applied::Certificate(_)) | None => {}
        }
    }

    fn refuse_file(&mut self, reason: &str) {
        self.sql.is_file_rejected = true;
        let text = format!("the twofold.toml of {} was rejected: {reason}", self.name(self.id));
        self.tell(Event::warning(text));
    }

    /// Says once where the register stands that was on disk: how it came there is no news.
    fn note_recalled(&mut self, effects: &mut Vec<Effect>) {
        if !self.recalled && self.replica.knows_history() {
            self.recalled = true;
            let (view, tables) = (self.register.view().clone(), self.register.definitions().table_count());
            if self.register.config().is_some() {
                effects.push(Effect::Notice(Notice::Recalled { view, tables }));
            }
        }
    }

    fn note_leader(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let (term, leader) = (self.replica.term(), self.replica.leader());
        if leader != self.told_leader.1 || (leader.is_some() && term != self.told_leader.0) {
            self.told_leader = (term, leader);
            effects.push(Effect::Notice(Notice::Leader { term, leader }));
        }
        let leads = self.replica.leads().then_some(term);
        if leads != self.leading.map(|(term, _)| term) {
            self.leading = leads.map(|term| (term, now));
            self.view_proposed = false;
            self.end_proposed = false;
            self.config_settled = false;
            self.sql = Default::default();
            self.evaluate = true;
            self.end_topology_request(false, effects);
            self.fail_undecided_changes();
            self.fail_rebuild(effects);
            self.fail_setting(effects);
            self.end_node_change(false, effects);
            self.fail_finalize(effects);
            if leads.is_some() {
                self.tell(Event::news(format!(
                    "{} is the management leader in term {term}",
                    self.name(self.id)
                )));
            }
        }
    }

    /// How long reports have come in without a break, for decisions.
    fn listening(&self, now: Time) -> Duration {
        let leading = self.leading.map_or(Duration::ZERO, |(_, since)| now.since(since));
        leading.min(now.since(self.awake_since))
    }

    /// As leader: proposes what should change; returns whether anything was proposed.
    fn decide(&mut self, now: Time) -> bool {
        if self.leading.is_none() || !std::mem::take(&mut self.evaluate) {
            return false;
        }
        if !self.config_settled {
            self.sql.is_file_rejected = false;
            match self.usable_file().and_then(|file| Ok((self.register.config_of(&file)?, file))) {
                Err(reason) => self.refuse_file(&reason),
                Ok((_, file)) if self.register.goes_by(&file) => {}
                Ok((next, file)) => {
                    let file = ClusterConfig { version: self.next_version(), ..file };
                    let event = self.config_event(&next);
                    self.config_settled = self.propose_at(
                        self.register.version(),
                        Some(Command::Config(Box::new(file))),
                        vec![event],
                    );
                    return self.config_settled;
                }
            }
            self.config_settled = true;
        }
        if self.is_behind() {
            return false;
        }
        self.order_stops(now);
        if self.advance_learner(now) {
            return true;
        }
        if self.propose_sql_settings(now) || self.end_change(now) {
            return true;
        }
        if self.view_proposed {
            return false;
        }
        let Some(config) = self.register.config() else { return false };
        let (config, facts) = (&*self.with_failure_timeout(config), self.facts(now));
        let Some(mut view) = choice::next_view(config, self.register.membership(), &facts) else {
            return self.advance_topology(now);
        };
        let before = self.register.view();
        let predecessor = before.number;
        let mut version = self.register.version();
        if predecessor == ViewNumber::default() {
            version = self.initial_version();
            view.number = ViewNumber::first(self.beginning(now));
        }
        let mut events = choice::events(config, self.register.membership(), &facts, &view);
        let command = match view.restart > before.restart && before.restart > 0 {
            true => {
                let at_ms = self.wall_clock(now);
                let restart = SystemRestart::told_by(&view, at_ms);
                events.splice(0..0, restart.map(|restart| Event::warning(restart.to_string())));
                Command::Restart { predecessor, view, at_ms }
            }
            false => Command::View { predecessor, view },
        };
        self.view_proposed = self.propose_at(version, Some(command), events);
        self.view_proposed
    }

    /// When the cluster begins whose first view is to be made, in seconds since 1970: after any other that is remembered, whatever the
    /// clock says.
    fn beginning(&self, now: Time) -> u32 {
        let seconds = u32::try_from(self.wall_clock(now) / 1000).unwrap_or(u32::MAX);
        match self.remembered {
            ViewNumber(0) => seconds,
            former => seconds.max(former.begun().saturating_add(1)),
        }
    }

    /// Milliseconds since 1970; 0 if that is not known.
    fn wall_clock(&self, now: Time) -> u64 {
        self.wall_clock.map_or(0, |(at, millis)| millis.saturating_add(now.since(at).as_millis() as u64))
    }
}

impl Machine for ManagementNode {
    type Input<'a> = Input<'a>;
    type Effect = Effect;

    fn step(&mut self, now: Time, input: Input<'_>, effects: &mut Vec<Effect>) {
        self.note_pause(now);
        match input {
            Input::Link(input) => self.link(now, input, effects),
            Input::Timer => self.tick(now, effects),
            Input::WallClock(millis) => self.wall_clock = Some((now, millis)),
            Input::Persisted { id } => self.replica.persisted(id, &mut self.output),
            Input::Admin { request, command } => {
                if let Some(reply) = self.administrate(now, request, command, effects) {
                    effects.push(Effect::Admin { request, reply });
                }
            }
        }
    }

    fn next_timeout(&self) -> Option<Time> {
        Some(self.tick_due)
    }

    fn figures(&self, tell: &mut dyn FnMut(Figure)) {
        let mut gauge = |name, help, value| tell(Figure::gauge("register", name, help, value));
        gauge("leads", "1 if this node is the Raft leader", u64::from(self.replica.leads()));
        gauge("has_leader", "1 if this node knows of a leader", u64::from(self.replica.leader().is_some()));
        let help =
            "How long a data node may be silent before it is removed; exceeds failure_ms under overload";
        gauge("failure_timeout_ms", help, self.failure_timeout().as_millis() as u64);
        gauge("term", "Current Raft term", self.replica.term());
        let (view, catalog) = (self.register.view(), self.register.definitions());
        gauge("view", "Number of the latest membership view", view.number.counter());
        gauge("restart", "Number of system restarts", view.restart.into());
        for (name, help, state) in [
            ("members_up", "Data nodes that are up", MemberState::Up),
            ("members_ready", "Data nodes that are about to serve", MemberState::Ready),
            ("members_syncing", "Data nodes that are copying data from their buddies", MemberState::Syncing),
        ] {
            gauge(name, help, view.members.iter().filter(|member| member.state == state).count() as u64);
        }
        if let Some(config) = self.register.config() {
            let serving =
                |group: GroupId| view.group_nodes(config, group).filter(|&node| view.is_up(node)).count();
            let at_risk = view
                .joined_groups(config)
                .into_iter()
                .filter(|&group| config.replicas > 1 && serving(group) <= 1);
            gauge("data_nodes", "Configured data nodes", config.data_nodes.len() as u64);
            gauge(
                "groups_at_risk",
                "Node groups with at most one data node up, if more than one replica is configured",
                at_risk.count() as u64,
            );
        }
        gauge("cluster_version", "Cluster version in use", self.register.version().0.into());
        gauge(
            "supported_version",
            "Newest cluster version that this node supports",
            self.links.supported().0.into(),
        );
        gauge("catalog", "Version of the catalog", catalog.version);
        gauge("tables", "Tables", catalog.table_count() as u64);
        gauge("peers", "Processes connected to this node", self.peers.len() as u64);
    }

    fn check(&self) {
        self.replica.check();
        let view = self.register.view();
        if let Some(config) = self.register.config() {
            for group in view.joined_groups(config) {
                assert!(
                    view.members.is_empty() || view.group_nodes(config, group).any(|node| view.is_up(node)),
                    "{group:?} has no up member: {view:?}"
                );
            }
        }
        for link in self.peers.keys() {
            assert!(self.links.get(*link).is_some(), "a peer without a link: {:?}", self.peers);
        }
    }
}

impl Linked for ManagementNode {
    fn link_input(input: LinkInput<'_>) -> Input<'_> {
        Input::Link(input)
    }

    fn link_effect(effect: Effect) -> Result<LinkEffect, Effect> {
        match effect {
            Effect::Link(effect) => Ok(effect),
            other => Err(other),
        }
    }

    fn links(&mut self) -> &mut Links {
        &mut self.links
    }

    fn restricted_hello(
        &mut self,
        now: Time,
        connection: u64,
        hello: &Hello,
        grant: Arc<Grant>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Error> {
        self.note_pause(now);
        self.admit_restricted(connection, hello, grant, effects)
    }

    fn end_turn(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.pump(now, effects);
        self.answer_changes(now);
        self.finish_setting(now, effects);
        self.end_roll_calls(now, effects);
        // Management nodes take no part in epochs.
        self.links.seal(Epoch(0), false);
    }
}
