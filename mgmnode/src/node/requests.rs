//! What clients and people ask for: changes of the catalog, stops, and how the cluster is.

use std::collections::BTreeSet;

use twofold_proto::{
    catalog::{
        CatalogTable, Index, Purpose, Table, redefine::Redefinition, schema::IndexState,
        stored_program::ProgramChange,
    },
    config::{Address, NodeKind},
    error::{Error, ErrorCode},
    format::{self, ClusterVersion},
    ids::{Endpoint, Incarnation, NodeId},
    link::links::LinkId,
    message::{
        CatalogChange, CatalogConf, CatalogReq, Kind, Life, ReportOrd, StreamReply, StreamRequest, control,
    },
    time::{Duration, Time},
    view::{Member, MemberState},
    wire::Malformed,
};

use super::{Effect, ManagementNode, Versions};
use crate::{
    events::{Entry, Event},
    nodes::{NodeChange, Revision},
    register::{COMMAND_BYTES_MAX, Command, Origin},
    status::{NodeState, NodeStatus, Status, nodes},
    topology::{TopologyRequest, TopologyStatus},
};

/// Changes of the catalog under way at once.
const CHANGES_MAX: usize = 1024;
/// How long a change may take until all `up` nodes know it.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// What people ask for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AdminCommand {
    /// How is the cluster? The answer waits up to a second for nodes that may hang.
    Status,
    /// Who leads the management nodes? Answered at once.
    Leader,
    /// Stop a node.
    Stop {
        /// Which.
        node: NodeId,
        /// Whether its angel is to start it again.
        restart: bool,
        /// Even if it is the last of its group that serves.
        force: bool,
    },
    /// What config does the cluster go by, and where does each setting come from?
    Config,
    /// Change a setting of `[cluster]`.
    Set {
        /// Which.
        key: String,
        /// The new value. `None`: what twofold.toml says, or the default.
        value: Option<String>,
    },
    /// Add, remove or replace a node.
    Node(NodeChange),
    /// What has happened?
    Log {
        /// Only what happened after this time, in milliseconds since 1970.
        after_ms: u64,
        /// Only so many, the newest.
        most: usize,
    },
    /// Rebuild the register from what the data nodes know.
    Rebuild {
        /// The data nodes that are given up: they have ended, or remember nothing; what only they knew may be lost.
        without: Vec<NodeId>,
    },
    /// Report the cluster version and the versions that the nodes support.
    Versions,
    /// Raise the cluster version to the newest that the nodes support.
    Finalize,
    /// Show or change the node groups.
    Topology(TopologyRequest),
}

/// The answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AdminReply {
    /// The cluster as this node sees it.
    Status(Box<Status>),
    /// The leader, as far as this node knows.
    Leader(Option<NodeId>),
    /// The node was told.
    Done,
    /// The config, or what it is now.
    Text(String),
    /// What has happened, the oldest first.
    Log(Vec<Entry>),
    /// The committed result of [`AdminCommand::Node`].
    NodeChanged(Box<Revision>),
    /// Nothing was done, and why.
    Refused(Error),
    /// The answer to [`AdminCommand::Versions`].
    Versions(Versions),
    /// The cluster version after [`AdminCommand::Finalize`].
    Finalized(ClusterVersion),
    /// The answer to [`AdminCommand::Topology`].
    Topology(TopologyStatus),
}

/// A change of the catalog that was proposed here.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PendingChange {
    number: u64,
    link: LinkId,
    request: u32,
    deadline: Time,
    /// The catalog's version with it, once it is agreed.
    version: Option<u64>,
    /// A patch skips the steps of ordinary changes, so joining nodes must know it before any row depends on it.
    awaits_joining: bool,
}

/// The objects of one change that the log names.
const LOGGED_DROPS_MAX: usize = 100;

/// What the log says of a change that people have made.
fn catalog_event(change: &CatalogChange) -> Option<Event> {
    let text = match change {
        // Applications create temporary tables routinely.
        CatalogChange::CreateTable(Table { name, .. })
        | CatalogChange::CreateConstrained { table: Table { name, .. }, .. }
        | CatalogChange::DropTable(name)
            if Purpose::of(name).is_hidden() =>
        {
            return None;
        }
        CatalogChange::CreateTable(table) | CatalogChange::CreateConstrained { table, .. } => {
            format!("table `{}` was created", table.name)
        }
        CatalogChange::DropTable(table) | CatalogChange::DropReferenced(table) => {
            format!("table `{table}` was dropped")
        }
        CatalogChange::CreateIndex { table, index } => {
            format!("creating index `{}` on table `{table}`", index.name)
        }
        CatalogChange::DropIndex { table, index } => {
            format!("index `{index}` of table `{table}` was dropped")
        }
        CatalogChange::AddColumns { table, .. } => format!("adding columns to table `{table}`"),
        CatalogChange::Redefine { tables, .. } => match tables.first()? {
            Redefinition { new, .. } if new.purpose().is_hidden() => return None,
            Redefinition { old, new, .. } if old.purpose().is_hidden() => {
                format!("table `{}` was created", new.name)
            }
            Redefinition { old, new, .. } if old.name == new.name => {
                format!("table `{}` was altered", old.name)
            }
            Redefinition { old, new, .. } if tables.len() == 1 => {
                format!("table `{}` was renamed to `{}`", old.name, new.name)
            }
            Redefinition { old, .. } => {
                format!("{} tables were renamed, including `{}`", tables.len(), old.name)
            }
        },
        CatalogChange::CreateView { view, .. } => format!("view `{}` was defined", view.name),
        CatalogChange::DropView(view) => format!("view `{view}` was dropped"),
        CatalogChange::Program(change) => {
            let (key, verb) = match &**change {
                ProgramChange::Create { program, .. } => (program.key(), "created"),
                ProgramChange::Replace { new, .. } => (new.key(), "altered"),
                ProgramChange::Drop(key) => (key.clone(), "dropped"),
                ProgramChange::DropAll(_) => return None,
            };
            format!("{} `{}.{}` was {verb}", key.kind.keyword().to_lowercase(), key.database, key.name)
        }
        CatalogChange::SwapTable(swap) => format!("table `{}` was rebuilt", swap.name),
        CatalogChange::CloseTable { .. } | CatalogChange::Patch(_) => return None,
        CatalogChange::ReplaceConstraints { old, new, .. } if old == new => return None,
        CatalogChange::ReplaceConstraints { table, .. } => {
            format!("the constraints of table number {table} were changed")
        }
        // Applications truncate tables routinely, which would push important events out of the bounded log.
        CatalogChange::TruncateTable(_)
        | CatalogChange::TruncateReferenced(_)
        | CatalogChange::AddParts(_) => return None,
        CatalogChange::EndBuild { .. } | CatalogChange::Advance { .. } => return None,
    };
    Some(Event::news(text))
}

/// Why a node is to stop, for its log.
fn reason(last_of_group: bool) -> &'static str {
    match last_of_group {
        true => "forced by an administrator although it is the last node of its group: the cluster stops",
        false => "requested by an administrator",
    }
}

impl ManagementNode {
    pub(super) fn no_leader(&self) -> Error {
        let leader = self.leader().filter(|&leader| leader != self.id);
        let address = |node: NodeId| {
            let config = self.file.management_nodes.iter().find(|other| other.id == node)?;
            Some(config.address.to_string())
        };
        let text = match leader.and_then(|leader| Some((leader, address(leader)?))) {
            Some((leader, address)) => {
                format!("send the request to the management leader, node {leader} at {address}")
            }
            None if self.replica.is_blank() => {
                "this management node's directory is empty, so it cannot participate until all others \
             have reported their state. If a majority of the management directories are permanently \
             lost, stop all management nodes, empty the remaining directories, start the nodes again, \
             and run `twofold mgm rebuild`"
                    .into()
            }
            None => "no management leader is known".into(),
        };
        Error::new(ErrorCode::NoLeader, text)
    }

    pub(super) fn catalog_request(&mut self, now: Time, link: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let CatalogReq { request, change } = format::decode(body)?;
        let refusal = if let Some(denial) = self.denial_of(link, &change) {
            Some(denial)
        } else if self.leading.is_none() {
            Some(self.no_leader())
        } else if self.changes.len() >= CHANGES_MAX {
            Some(Error::new(
                ErrorCode::Overloaded,
                format!("{CHANGES_MAX} schema changes are already in progress"),
            ))
        } else if matches!(change, CatalogChange::EndBuild { .. } | CatalogChange::Advance { .. }) {
            Some(Error::new(ErrorCode::Malformed, "only the management leader can complete a schema change"))
        } else {
            self.objection_to_change(now).or_else(|| self.register.version().objection(&change))
        };
        if let Some(error) = refusal {
            self.answer(link, request, Err(error));
            return Ok(());
        }
        self.last_change += 1;
        let number = self.last_change;
        let origin = Origin { node: self.id, incarnation: self.links.incarnation(), number };
        let drops = twofold_proto::catalog::delta::CatalogDelta::drops_of(&change);
        let awaits_joining = drops.is_none() && matches!(change, CatalogChange::Patch(_));
        let events = drops
            .iter()
            .flatten()
            .take(LOGGED_DROPS_MAX)
            .chain([&change])
            .filter_map(catalog_event)
            .collect();
        let proposal = self.proposal(Some(Command::Catalog { origin, change }), events);
        let command = format::encode(self.register.version(), &proposal);
        if command.len() > COMMAND_BYTES_MAX {
            let text =
                format!("the schema change is {} bytes; the limit is {COMMAND_BYTES_MAX}", command.len());
            self.answer(link, request, Err(Error::new(ErrorCode::TooLarge, text)));
        } else if self.replica.propose(command) {
            let deadline = now + CHANGE_TIMEOUT;
            self.changes.push(PendingChange {
                number,
                link,
                request,
                deadline,
                version: None,
                awaits_joining,
            });
        } else {
            self.answer(link, request, Err(self.no_leader()));
        }
        Ok(())
    }

    /// Returns an earlier catalog to a change stream.
    pub(super) fn stream_request(&mut self, link: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let (request, StreamRequest::Catalog(version)) = control(body)? else {
            return Err(Malformed("StreamReq"));
        };
        let reply = |catalog| (StreamReply::Catalog, format::encode(self.register.version(), &catalog));
        let result = self.register.catalog_at(version).map(reply);
        if let Some(link) = self.links.get_mut(link) {
            link.send_stream_conf(request, &result);
        }
        Ok(())
    }

    fn answer(&mut self, link: LinkId, request: u32, result: Result<u64, Error>) {
        if let Some(link) = self.links.get_mut(link) {
            link.send_control(Kind::CatalogConf, &CatalogConf { request, result });
        }
    }

    pub(super) fn catalog_changed(&mut self, origin: Origin, result: Result<u64, Error>) {
        if (origin.node, origin.incarnation) != (self.id, self.links.incarnation()) {
            return;
        }
        let Some(place) = self.changes.iter().position(|change| change.number == origin.number) else {
            return;
        };
        match result {
            Ok(version) => self.changes[place].version = Some(version),
            Err(error) => {
                let change = self.changes.remove(place);
                self.answer(change.link, change.request, Err(error));
            }
        }
    }

    /// The register was rebuilt: what was agreed on may have been left out.
    pub(super) fn fail_changes(&mut self) {
        for change in std::mem::take(&mut self.changes) {
            let text = "the metadata store was rebuilt during the schema change";
            self.answer(change.link, change.request, Err(Error::new(ErrorCode::OutcomePending, text)));
        }
    }

    /// This node has stopped leading, or begun to: what it proposed and is not agreed may or may not be some day.
    pub(super) fn fail_undecided_changes(&mut self) {
        let undecided: Vec<PendingChange> =
            self.changes.extract_if(.., |change| change.version.is_none()).collect();
        for change in undecided {
            let text = "the management leader changed before the schema change was committed";
            self.answer(change.link, change.request, Err(Error::new(ErrorCode::OutcomePending, text)));
        }
    }

    /// As leader: proposes the end of a change of the catalog that waits for data nodes. Returns whether it did.
    pub(super) fn end_change(&mut self, now: Time) -> bool {
        // A view without members says nothing of those who will have the rows again.
        if self.end_proposed || self.register.view().members.is_empty() {
            return false;
        }
        let overdue = self.cutovers.overdue(self.register.definitions(), now);
        let Some(change) = overdue.or_else(|| self.end_of_build()).or_else(|| self.next_step()) else {
            return false;
        };
        self.last_change += 1;
        let (node, incarnation) = (self.id, self.links.incarnation());
        let origin = Origin { node, incarnation, number: self.last_change };
        self.end_proposed = self.propose(Command::Catalog { origin, change }, Vec::new());
        self.end_proposed
    }

    /// What a member of the view has reported.
    pub(super) fn report_of(&self, member: &Member) -> Option<&ReportOrd> {
        let life = Life { node: member.node, incarnation: member.incarnation };
        self.reporters.get(&life).map(|reporter| &reporter.report)
    }

    /// Tables get their next versions, and unique indexes come nearer, once all data nodes know of the step before: nobody is sent a row
    /// that it cannot read, and nobody leaves an entry behind.
    fn next_step(&self) -> Option<CatalogChange> {
        let catalog = self.register.definitions();
        let waits = |index: &Index| !matches!(index.state, IndexState::Building { .. } | IndexState::Public);
        let is_to_come = |table: &CatalogTable| {
            (table.newest_version() > table.version || table.indexes.iter().any(waits))
                && !catalog.is_read_only(table)
        };
        if !catalog.changing_tables().any(is_to_come) && catalog.closed.values().all(Option::is_some) {
            return None;
        }
        let view = self.register.view();
        let knows =
            |member: &Member| self.report_of(member).is_some_and(|report| report.catalog >= catalog.version);
        let (view, all_know) = (view.number, view.members.iter().all(knows));
        all_know.then_some(CatalogChange::Advance { view, catalog: catalog.version })
    }

    /// An index is public, once all nodes that serve have built it, and dropped, if one of them finds that it cannot be. If one has no
    /// memory for all that are being built, the newest is dropped, and then it is seen whether the others fit.
    fn end_of_build(&self) -> Option<CatalogChange> {
        let (catalog, view) = (self.register.definitions(), self.register.view());
        let indexes = catalog.changing_tables().flat_map(|table| &table.indexes);
        let unbuilt: Vec<&Index> =
            indexes.filter(|index| !index.is_public() && !index.state.is_going()).collect();
        let newest = unbuilt.iter().max_by_key(|index| index.id)?;
        let end =
            |index: &Index, failure| CatalogChange::EndBuild { index: index.id, view: view.number, failure };
        if let Some(built) = unbuilt.iter().find(|index| self.is_built(index)) {
            return Some(end(built, None));
        }
        // A node that is syncing is not `ready` before it has all indexes.
        let members = view.members.iter().filter(|member| member.state != MemberState::Syncing);
        members.filter_map(|member| self.report_of(member)).find_map(|report| {
            if let Some((id, error)) = &report.unbuildable
                && let Some(index) = unbuilt.iter().find(|index| index.id == *id)
            {
                return Some(end(index, Some(error.clone())));
            }
            let is_full = report.index_full && report.catalog >= catalog.version;
            let text = || format!("node {} has no memory for index `{}`", report.life.node, newest.name);
            is_full.then(|| end(newest, Some(Error::new(ErrorCode::TableFull, text()))))
        })
    }

    /// Whether all that serve have all rows in the index. Entries of a unique or global one are theirs who are primaries under this view; and all members
    /// have to know that writes are entered, whoever will be a primary.
    fn is_built(&self, index: &Index) -> bool {
        let IndexState::Building { since } = index.state else { return false };
        let (view, has_entries) = (self.register.view(), index.entry_table_id().is_some());
        view.members.iter().all(|member| {
            let is_syncing = member.state == MemberState::Syncing;
            let Some(report) = self.report_of(member) else { return is_syncing && !has_entries };
            let is_entered = match is_syncing {
                true => report.catalog >= since,
                false => report.view == view.number && report.entered >= since,
            };
            (is_syncing || report.indexed >= since) && (!has_entries || is_entered)
        })
    }

    /// Answers the changes that all `up` nodes know, and those that take too long.
    pub(super) fn answer_changes(&mut self, now: Time) {
        if self.changes.is_empty() {
            return;
        }
        if let Some(error) = self.loss(now) {
            for change in std::mem::take(&mut self.changes) {
                self.answer(change.link, change.request, Err(error.clone()));
            }
            return;
        }
        let behind = self.is_behind();
        let known_by = |least: MemberState| {
            let members = self.register.view().members.iter().filter(|member| member.state >= least);
            members
                .map(|member| self.report_of(member).map_or(0, |report| report.catalog))
                .min()
                .unwrap_or(u64::MAX)
        };
        let (by_up, by_all) = (known_by(MemberState::Up), known_by(MemberState::Syncing));
        let is_done = |change: &PendingChange| {
            let known = if change.awaits_joining { by_all } else { by_up };
            change.version.is_some_and(|version| version <= known && !behind)
        };
        let ended: Vec<PendingChange> =
            self.changes.extract_if(.., |change| is_done(change) || now >= change.deadline).collect();
        for change in ended {
            let result = match change.version {
                Some(version) if is_done(&change) => Ok(version),
                _ => {
                    let text = "not all data nodes applied the schema change in time";
                    Err(Error::new(ErrorCode::OutcomePending, text))
                }
            };
            self.answer(change.link, change.request, result);
        }
    }

    /// The answer, unless it comes later.
    pub(super) fn administrate(
        &mut self,
        now: Time,
        request: u64,
        command: AdminCommand,
        effects: &mut Vec<Effect>,
    ) -> Option<AdminReply> {
        let changes = !matches!(
            command,
            AdminCommand::Status
                | AdminCommand::Versions
                | AdminCommand::Finalize
                | AdminCommand::Leader
                | AdminCommand::Config
                | AdminCommand::Log { .. }
        );
        match command {
            _ if changes && let Some(error) = self.awaited_migration() => Some(AdminReply::Refused(error)),
            AdminCommand::Status => {
                self.call_roll(now, request);
                None
            }
            AdminCommand::Versions => Some(AdminReply::Versions(self.versions())),
            AdminCommand::Finalize => self.finalize(now, request),
            AdminCommand::Topology(asked) => {
                self.begin_topology_request(now, request, asked).err().map(AdminReply::Refused)
            }
            AdminCommand::Leader => Some(AdminReply::Leader(self.leader())),
            AdminCommand::Stop { node, restart, force } => Some(match self.stop(now, node, restart, force) {
                Ok(()) => AdminReply::Done,
                Err(error) => AdminReply::Refused(error),
            }),
            AdminCommand::Config => Some(AdminReply::Text(self.describe_config())),
            AdminCommand::Set { key, value } => {
                self.begin_setting(request, &key, value.as_deref()).err().map(AdminReply::Refused)
            }
            AdminCommand::Node(change) => {
                self.begin_node_change(now, request, &change).err().map(AdminReply::Refused)
            }
            AdminCommand::Log { after_ms, most } => {
                Some(AdminReply::Log(self.register.log().since(after_ms, most)))
            }
            AdminCommand::Rebuild { without } => {
                self.begin_rebuild(now, request, &without, effects).err().map(AdminReply::Refused)
            }
        }
    }

    fn stop(&mut self, now: Time, node: NodeId, restart: bool, force: bool) -> Result<(), Error> {
        if self.leading.is_none() {
            return Err(self.no_leader());
        }
        let Some((_, kind, name)) = nodes(self.config()).find(|(id, ..)| *id == node) else {
            return Err(Error::new(ErrorCode::NoSuchNode, format!("there is no node {node}")));
        };
        if self.is_behind() && !force {
            // Who is the last of its group is not known.
            return Err(self.loss(now).unwrap_or_else(|| self.no_leader()));
        }
        let not_running = || {
            let then = if restart { "start it on its own machine" } else { "there is nothing to stop" };
            Error::new(ErrorCode::NotRunning, format!("{name} ({node}) is not running; {then}"))
        };
        if let Some((host, _)) = self.combined_nodes(now).into_iter().find(|(_, api)| *api == node) {
            let (host, verb) = (self.name(host), if restart { "restart" } else { "stop" });
            let text =
                format!("{name} ({node}) is part of a combined node; to {verb} both parts, name {host}");
            return Err(Error::new(ErrorCode::NotSupported, text));
        }
        match kind {
            NodeKind::Management | NodeKind::Api => {
                let (what, unit) = match kind {
                    NodeKind::Api => ("an API node", "api"),
                    _ => ("a management node", "mgm"),
                };
                let (done, verb, local) = match restart {
                    true => ("restarted", "restart", "restart"),
                    false => ("stopped", "stop", "kill"),
                };
                let text = format!(
                    "{name} ({node}) is {what}, and only data nodes can be {done} remotely: on its \
                     host, run `systemctl {verb} twofold-{unit}@{node}`, or `twofold cluster {local} \
                     {name}` if it was created by `cluster start`"
                );
                Err(Error::new(ErrorCode::NotSupported, text))
            }
            NodeKind::Data => {
                let life = self.present_life(now, node).ok_or_else(not_running)?;
                let last = self.is_last_of_group(now, life);
                if last && !force {
                    let text = format!("{name} ({node}) is the last serving node of its group");
                    return Err(Error::new(ErrorCode::LastOfGroup, text));
                }
                // The code says whether it is to wait until a buddy has taken over.
                let code = if last { ErrorCode::LastOfGroup } else { ErrorCode::Stopping };
                let error = Error::new(code, reason(last));
                self.tell_to_stop(now, life, restart, error).then_some(()).ok_or_else(not_running)
            }
        }
    }

    /// The life of a data node that is meant by its id: the one in the view, else the one that reports.
    pub(super) fn present_life(&self, now: Time, node: NodeId) -> Option<Life> {
        let member = self.register.view().member(node);
        let in_view = member.map(|member| Life { node, incarnation: member.incarnation });
        let lives = || self.reporters.keys().copied().filter(|life| life.node == node);
        in_view
            .filter(|&life| self.is_fresh(now, life))
            .or_else(|| lives().find(|&life| self.is_fresh(now, life)))
            .or(in_view.filter(|life| self.reporters.contains_key(life)))
    }

    /// Whether nobody else of the group is `up`, alive, and about to stay.
    fn is_last_of_group(&self, now: Time, life: Life) -> bool {
        let view = self.register.view();
        let stays = |node: NodeId| {
            view.member(node).is_some_and(|member| {
                let life = Life { node, incarnation: member.incarnation };
                let leaving = |life| {
                    self.reporters
                        .get(&life)
                        .is_none_or(|other| other.told.is_some() || other.report.leaving.is_some())
                };
                member.state == MemberState::Up && self.is_fresh(now, life) && !leaving(life)
            })
        };
        view.is_up(life.node) && !view.buddies(self.config(), life.node).any(stays)
    }

    /// The cluster as this node sees it. `silent`: who is connected and gives no sign of life.
    pub(super) fn status(&self, now: Time, silent: &BTreeSet<NodeId>) -> Status {
        let config = self.config();
        Status {
            cluster: config.name.clone(),
            node: self.id,
            leader: self.leader(),
            term: self.replica.term(),
            view: self.register.view().number,
            restart: self.register.view().restart,
            catalog: self.register.definitions().version,
            tables: self.register.definitions().table_count(),
            replicas: config.replicas,
            trouble: (self.awaited_migration().map(|error| error.text))
                .or_else(|| self.loss(now).map(|error| error.to_string()))
                .or_else(|| self.stopped_groups(now)),
            system_restart: self.register.system_restart().cloned(),
            nodes: nodes(config)
                .map(|(id, kind, name)| {
                    let status = self.node_status(now, id, kind, name);
                    let is_silent = silent.contains(&id) && status.state != NodeState::Down;
                    if is_silent { NodeStatus { state: NodeState::Silent, ..status } } else { status }
                })
                .collect(),
        }
    }

    fn node_status(&self, now: Time, id: NodeId, kind: NodeKind, name: String) -> NodeStatus {
        let config = self.config();
        let life = self.present_life(now, id).filter(|_| kind == NodeKind::Data);
        let reporter = life.and_then(|life| self.reporters.get(&life));
        let address = match kind {
            NodeKind::Management => {
                config.management_nodes.iter().find(|node| node.id == id).map(|node| node.address.clone())
            }
            NodeKind::Data => config.data_node(id).map(|node| node.address.clone()),
            NodeKind::Api => config
                .api_nodes
                .iter()
                .find(|node| node.id == id)
                .map(|node| Address { host: node.host.clone(), port: node.grpc_port }),
        };
        NodeStatus {
            id,
            name,
            kind,
            group: self.register.view().group_of(config, id),
            is_in_new_group: (self.register.view().topology.iter().flat_map(|topology| &topology.groups))
                .any(|group| !group.has_joined && group.nodes.contains(&id)),
            address: address.unwrap_or_else(|| panic!("{id:?} has no address in {config:?}")),
            state: match kind {
                NodeKind::Management => self.management_state(id),
                NodeKind::Data => self.data_state(now, id, life),
                NodeKind::Api if self.is_connected(id) => NodeState::Up,
                NodeKind::Api => NodeState::Down,
            },
            incarnation: life.map_or(Incarnation(0), |life| life.incarnation),
            workers: reporter.map_or(0, |reporter| reporter.report.workers),
            age: reporter.map(|reporter| now.since(reporter.last)),
            leaving: reporter.is_some_and(|reporter| reporter.report.leaving.is_some())
                && life.is_some_and(|life| self.is_fresh(now, life)),
            disk: self.disk_problem(now, id),
        }
    }

    pub(super) fn is_connected(&self, node: NodeId) -> bool {
        self.peers.iter().any(|(&link, peer)| {
            peer.endpoint.node == node && self.links.get(link).is_some_and(|link| link.is_connected())
        })
    }

    fn management_state(&self, id: NodeId) -> NodeState {
        let alive =
            id == self.id || self.links.to_any(Endpoint::node(id)).next().is_some() && self.is_connected(id);
        // Of one that was told by the others what it has lost only the leader hears.
        let may_know = self.replica.leads() || self.leader().is_none();
        let is_empty =
            if id == self.id { self.replica.is_blank() } else { may_know && self.empty.contains(&id) };
        match alive {
            true if self.config().roster.joining == Some(id) && self.leader().is_some() => NodeState::Syncing,
            true if is_empty => NodeState::Empty,
            true if self.leader() == Some(id) => NodeState::Up,
            true => NodeState::Follower,
            false => NodeState::Down,
        }
    }

    fn data_state(&self, now: Time, node: NodeId, life: Option<Life>) -> NodeState {
        let in_view = self.register.view().member(node).is_some();
        let Some(life) = life.filter(|&life| self.is_fresh(now, life)) else {
            let may_run = life.is_some_and(|life| !self.gone.contains_key(&life));
            return if in_view && may_run { NodeState::Silent } else { NodeState::Down };
        };
        match self.register.view().state(node, life.incarnation) {
            Some(MemberState::Up) => NodeState::Up,
            Some(MemberState::Ready) => NodeState::Ready,
            Some(MemberState::Syncing) => NodeState::Syncing,
            None => NodeState::Starting,
        }
    }
}
