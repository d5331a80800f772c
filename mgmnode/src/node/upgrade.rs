//! Raising the cluster version. See `docs/internals/stored-formats.md`.
//!
//! The cluster version is the highest version of any committed Raft entry. The leader finalizes an upgrade by
//! proposing an entry in the new encoding, once it sees that every node supports it.

use raft::eraftpb;
use twofold_proto::{
    catalog::{CatalogTable, DeclaredType, Definitions, Purpose},
    error::{Error, ErrorCode, counted},
    format::{self, ClusterVersion},
    ids::{Endpoint, NodeId, WorkerId},
    link::{Hello, links::LinkId},
    message::Kind,
    time::Time,
    wire::{Malformed, Reader, Writer},
};

use super::{AdminReply, Effect, ManagementNode};
use crate::{
    events::Event,
    format::check_message,
    notice::Notice,
    register::{CATALOG_BYTES_MAX, Command},
};

/// Requests that can wait for one finalization.
const WAITING_MAX: usize = 100;

/// The versions in a cluster, as one management node sees them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Versions {
    /// The version in use.
    pub active: ClusterVersion,
    /// Each configured node's name, and the newest version that it supports if it is connected.
    pub nodes: Vec<(String, Option<ClusterVersion>)>,
    /// The newest version that each connection of a native client supports.
    pub clients: Vec<ClusterVersion>,
    /// The changes of behavior that finalizing would bring, and that can break applications.
    pub changes: Vec<String>,
}

impl Versions {
    /// The version that finalizing would activate: the newest that any node supports.
    pub fn target(&self) -> ClusterVersion {
        self.nodes.iter().filter_map(|(_, version)| *version).fold(self.active, Ord::max)
    }

    /// The reasons why the target cannot be activated yet.
    pub fn blockers(&self) -> Vec<String> {
        let target = self.target();
        if target == self.active {
            return Vec::new();
        }
        let nodes = self.nodes.iter().filter_map(|(name, version)| match version {
            None => Some(format!("{name} is not connected")),
            Some(version) => (*version < target).then(|| format!("{name} runs an older release")),
        });
        let clients = self.clients.iter().filter(|version| **version < target).count();
        let clients = (clients > 0)
            .then(|| format!("an older release of the Rust client has {}", counted(clients, "connection")));
        nodes.chain(clients).collect()
    }
}

#[derive(Debug, Default)]
pub(super) struct Upgrade {
    /// Requests that wait for the finalizing entry to commit.
    waiting: Vec<u64>,
    /// Raft ID and term of a leader that sent something this node cannot apply.
    ignored_leader: Option<(u64, u64)>,
}

impl ManagementNode {
    /// Connected peers, except angels and bootstrap requests: an angel keeps running its old program after a rolling
    /// restart, and neither takes part in the protocol.
    fn versioned_peers(&self) -> impl Iterator<Item = (NodeId, ClusterVersion)> {
        self.peers.iter().filter_map(|(&link, peer)| {
            let counts = self.links.get(link)?.is_connected() && peer.endpoint.worker != WorkerId::ASIDE;
            counts.then_some((peer.endpoint.node, peer.supported?))
        })
    }

    pub(super) fn versions(&self) -> Versions {
        let of = |node: NodeId| {
            self.versioned_peers().filter_map(move |(peer, version)| (peer == node).then_some(version))
        };
        let supported = |node| {
            if node == self.id {
                Some(self.links.supported())
            } else {
                of(node).min().or_else(|| self.announced_version(node))
            }
        };
        // A cluster that awaits its migration cannot adopt a file that omits a retired node.
        let config = if self.unmigrated_version().is_some() { &self.file } else { self.config() };
        let mut versions = Versions {
            active: self.unmigrated_version().unwrap_or(self.register.version()),
            nodes: config.nodes().map(|(id, _, name)| (name, supported(id))).collect(),
            clients: of(NodeId(0)).collect(),
            changes: Vec::new(),
        };
        if versions.active < ClusterVersion::V25 && versions.target() >= ClusterVersion::V25 {
            versions.changes = breaking_changes(self.register.definitions());
        }
        versions
    }

    /// A new cluster has no data to roll back with, so it starts at the newest version that its running nodes share.
    pub(super) fn initial_version(&self) -> ClusterVersion {
        self.versioned_peers().map(|(_, version)| version).fold(self.links.supported(), Ord::min)
    }

    /// Starts to finalize an upgrade. Returns the reply, unless it follows the commit.
    pub(super) fn finalize(&mut self, now: Time, request: u64) -> Option<AdminReply> {
        let refuse = |error| Some(AdminReply::Refused(error));
        if self.leading.is_none() && !self.replica.is_paused() {
            return refuse(self.no_leader());
        }
        if self.unmigrated_version().is_none()
            && let Some(error) = self.objection_to_change(now)
        {
            return refuse(error);
        }
        let versions = self.versions();
        let (target, blockers) = (versions.target(), versions.blockers());
        if target == versions.active {
            return Some(AdminReply::Finalized(target));
        }
        if !blockers.is_empty() {
            let text = format!("cannot finalize cluster version {target}: {}", blockers.join(", "));
            return refuse(Error::new(ErrorCode::NotRunning, text));
        }
        let hidden = self.register.definitions().tables().find(|table| table.purpose.is_hidden());
        if let Some(name) = hidden.map(|table| &table.name).filter(|_| versions.active.0 < 8) {
            let text = format!(
                "cannot finalize cluster version {target}: the name of table `{name}` is now reserved for \
                 temporary tables; copy its rows to another table and drop it"
            );
            return refuse(Error::new(ErrorCode::NotSupported, text));
        }
        let bytes = format::encode(target, self.register.definitions()).len();
        if bytes > CATALOG_BYTES_MAX {
            let text = format!(
                "cannot finalize cluster version {target}: the catalog would have {bytes} bytes, above the limit \
                 of {CATALOG_BYTES_MAX}; drop unused tables first"
            );
            return refuse(Error::new(ErrorCode::NotSupported, text));
        }
        if self.replica.is_paused() {
            // The client asks again once there is a leader.
            self.replica.resume();
            return refuse(self.no_leader());
        }
        if self.upgrade.waiting.len() >= WAITING_MAX {
            return refuse(Error::new(ErrorCode::Overloaded, "the upgrade is already being finalized"));
        }
        let event = Event::news(format!("upgrade finalized: the cluster version is now {target}"));
        if self.upgrade.waiting.is_empty() && !self.propose_at(target, None, vec![event]) {
            return refuse(self.no_leader());
        }
        self.upgrade.waiting.push(request);
        None
    }

    /// Called when an applied entry or snapshot has raised the cluster version, before anything is published.
    pub(super) fn version_raised(&mut self, effects: &mut Vec<Effect>) {
        let version = self.register.version();
        // A node may have been rolled back after the leader's check. It learns the reason when it reconnects.
        let management: Vec<NodeId> = self.file.management_nodes.iter().map(|node| node.id).collect();
        self.drop_links(effects, |peer| {
            peer.supported < Some(version)
                && !is_angel(peer.endpoint)
                && !management.contains(&peer.endpoint.node)
        });
        self.answer_finalize(&AdminReply::Finalized(version), effects);
    }

    /// Called when the leader changes.
    pub(super) fn fail_finalize(&mut self, effects: &mut Vec<Effect>) {
        let text = "the management leader changed while finalizing; run `twofold upgrade finalize` again";
        self.answer_finalize(&AdminReply::Refused(Error::new(ErrorCode::OutcomePending, text)), effects);
    }

    fn answer_finalize(&mut self, reply: &AdminReply, effects: &mut Vec<Effect>) {
        let waiting = self.upgrade.waiting.drain(..);
        effects.extend(waiting.map(|request| Effect::Admin { request, reply: reply.clone() }));
    }

    /// The reason to refuse a peer that does not support the cluster version.
    pub(super) fn version_objection(&self, hello: &Hello) -> Option<String> {
        let active = self.register.version();
        (hello.version < active.0 && !is_angel(hello.from)).then(|| {
            let remedy = match hello.version < ClusterVersion::OLDEST.0 {
 true => "install the release that the management nodes run. To upgrade from before release 0.1.3, stop all nodes first",
 false => "install the release that the other nodes run" };
 format!("the cluster has been upgraded to cluster version {active}, and this program supports versions up to {}; {remedy}", hello.version)
        })
    }

    /// A handshake carries only the connecting side's version, so the accepting management node sends its own.
    pub(super) fn send_version(&mut self, link: LinkId) {
        let supported = self.links.supported();
        if let Some(link) = self.links.get_mut(link) {
            link.send(Kind::VersionRep as u8, 0, |out| out.put_u16(supported.0));
        }
    }

    pub(super) fn receive_version(&mut self, link: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let supported = ClusterVersion(Reader::new(body, "VersionRep").u16()?);
        if let Some(peer) = self.peers.get_mut(&link) {
            peer.supported = Some(supported);
        }
        Ok(())
    }

    /// Whether Raft may process a message. After an unreadable entry, its sender is ignored for the rest of the term.
    /// Answering its heartbeats would keep a leader in office that might never commit again.
    pub(super) fn can_follow(&mut self, message: &eraftpb::Message, effects: &mut Vec<Effect>) -> bool {
        let sender = Some((message.from, message.term));
        if self.upgrade.ignored_leader == sender {
            return false;
        }
        let Err(error) = check_message(message, self.links.supported()) else { return true };
        self.upgrade.ignored_leader = sender;
        effects.push(Effect::Notice(Notice::Unreadable { leader: NodeId(message.from as u16), error }));
        false
    }

    /// Proposes an entry that raises the cluster version to at least `version`.
    pub(super) fn propose_at(
        &mut self,
        version: ClusterVersion,
        command: Option<Command>,
        events: Vec<Event>,
    ) -> bool {
        let proposal = self.proposal(command, events);
        self.replica.propose(format::encode(version.max(self.register.version()), &proposal))
    }
}

/// What cluster version 25 changes for the applications of a cluster with this catalog.
fn breaking_changes(catalog: &Definitions) -> Vec<String> {
    const NAMES_MAX: usize = 20;
    let affecting = |change: &str, names: Vec<&str>| {
        let more = names.len().checked_sub(NAMES_MAX).filter(|&more| more > 0);
        let more = more.map_or(String::new(), |more| format!(" and {more} more"));
        (!names.is_empty())
            .then(|| format!("{change}: {}{more}", names[..names.len().min(NAMES_MAX)].join(", ")))
    };
    let tables = |is_affected: &dyn Fn(&CatalogTable) -> bool| {
        let tables = catalog.tables().filter(|table| table.purpose == Purpose::User && is_affected(table));
        tables.map(|table| table.name.as_str()).collect()
    };
    let mut changes = Vec::from_iter(affecting(
        "Native clients can no longer make writes that would skip the triggers of these tables",
        tables(&|table| !catalog.triggers(&table.name).is_empty()),
    ));
    if catalog.sql_settings().has_mysql_rules() {
        return changes;
    }
    changes.extend(
        [
            "LOCK TABLES ... WRITE also blocks readers, and schema changes wait for transactions that have read the table",
            "Subqueries in SET, DO, CALL, IF and RETURN take shared locks",
        ]
        .map(String::from),
    );
    changes.extend(affecting(
        "SQL returns MySQL's normal form of the JSON columns in these tables",
        tables(&|table| table.columns.iter().any(|column| column.declared_type == DeclaredType::Json)),
    ));
    let views = catalog.views().iter().filter(|view| !view.invoker);
    changes.extend(affecting(
        "These views fail for every user if their definer is missing or lacks privileges",
        views.map(|view| view.name.as_str()).collect(),
    ));
    changes
}

fn is_angel(endpoint: Endpoint) -> bool {
    endpoint.worker == WorkerId::ASIDE && endpoint.node != NodeId(0)
}
