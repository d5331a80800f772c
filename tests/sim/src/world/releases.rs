//! Mixed releases: an operator upgrades nodes, rolls some back, and keeps trying to finalize.
//!
//! A process "runs the old release" by announcing the previous cluster version. The invariant is that nothing is
//! stored or sent in the new format while any host still has the old release, so that every node can be rolled back.

use std::collections::BTreeSet;

use twofold_datanode::disk::{Answer, MANIFEST, Request};
use twofold_mgmnode::{log::LogWrite, node::AdminCommand};
use twofold_proto::{
    format::{ClusterVersion, version_of},
    link::{Message, Messages},
    message::Kind as MessageKind,
};
use twofold_storage::disk::manifest::Manifest;

use super::{
    World,
    process::{Kind, Process},
};

/// The hosts that have the old release. There are none unless the scenario is an upgrade.
#[derive(Debug, Default)]
pub(super) struct Releases {
    old: BTreeSet<usize>,
    /// Upgraded last. The operator rolls nodes back only while it is old, and so never during a finalization.
    last: usize,
    /// The newest version of the other hosts, if that is not this build's.
    new: Option<ClusterVersion>,
}

impl World {
    /// Installs the old release on some hosts, before any starts. One is a data node, which keeps the new cluster at
    /// the old version.
    pub fn install_old_release(&mut self) {
        let hosts = [Kind::Management, Kind::Data, Kind::Client].map(|kind| self.places(kind));
        let kind = self.random.pick(&hosts);
        let last = *self.random.pick(kind);
        let some = hosts.concat().into_iter().filter(|_| self.random.one_in(4));
        self.releases = Releases { old: some.chain([hosts[1][0], last]).collect(), last, new: None };
    }

    /// Installs a release that supports at most this version on all hosts, before any starts.
    pub fn install_release(&mut self, version: ClusterVersion) {
        self.releases.new = Some(version);
    }

    /// The newest version that the new release supports.
    pub(super) fn new_version(&self) -> ClusterVersion {
        self.releases.new.unwrap_or(ClusterVersion::NEWEST)
    }

    /// The process that the operator restarts next.
    pub fn next_to_upgrade(&self) -> Option<usize> {
        self.releases.old.iter().copied().min_by_key(|&place| place == self.releases.last)
    }

    /// Asks the leader to finalize, whether or not all nodes are upgraded.
    pub fn try_finalize(&mut self) {
        if let Some(leader) = self.leader() {
            self.administrate(leader, AdminCommand::Finalize);
        }
    }

    /// Chooses the release of a starting process, and returns the newest version that it supports.
    pub(super) fn choose_release(&mut self, place: usize) -> ClusterVersion {
        let Releases { old, last, .. } = &mut self.releases;
        let has_formed = self.processes.iter().filter_map(Process::node_machine).any(|node| node.took_part());
        if !old.is_empty() && self.processes[place].life > 1 && has_formed {
            if !old.contains(&place) && self.random.one_in(4) {
                old.insert(place);
                self.mark("a node was rolled back");
            } else if place != *last || old.len() == 1 {
                old.remove(&place);
            }
        }
        if self.releases.old.contains(&place) { ClusterVersion::OLDEST } else { self.new_version() }
    }

    fn check_readable(&self, what: &str, version: impl FnOnce() -> ClusterVersion) {
        let old = &self.releases.old;
        assert!(
            old.is_empty() || version() <= ClusterVersion::OLDEST,
            "{what} has the new format while processes {old:?} are old"
        );
    }

    pub(super) fn check_frame_version(&self, payload: &[u8]) {
        use MessageKind::{CatalogOrd, CatalogReq, CloseOrd, ConfigOrd, RegisterConf};
        self.check_readable("a message", || {
            let kinds = [CatalogOrd, CatalogReq, ConfigOrd, RegisterConf].map(|kind| kind as u8);
            let version = |message: Message<'_>| match message.kind {
                kind if kind >= CloseOrd as u8 => ClusterVersion::V25,

                kind if kinds.contains(&kind) => version_of(message.body),
                _ => ClusterVersion::OLDEST,
            };
            Messages::new(payload).flatten().map(version).max().unwrap_or_default()
        });
    }

    pub(super) fn check_log_version(&self, write: &LogWrite) {
        self.check_readable("the Raft log", || write.version());
    }

    pub(super) fn check_file_version(&self, request: &Request) {
        if let Request::Replace(name, bytes) = request
            && name == MANIFEST
        {
            self.check_readable("a manifest", || Manifest::read(bytes).expect("it was just encoded").1);
        }
    }

    /// Whether every data node's manifest has reached the cluster version.
    pub fn manifests_are_current(&mut self) -> bool {
        let management = self.processes.iter().filter_map(Process::management_machine);
        let active = management.map(|node| node.register().version()).max().unwrap_or_default();
        self.processes
            .iter_mut()
            .filter(|process| process.kind == Kind::Data && self.config.data_node(process.node).is_some())
            .all(|process| {
                let manifest = process.files.carry_out(&Request::Read(MANIFEST.into()));
                let Ok(Answer::Bytes(bytes)) = manifest else { return false };
                Manifest::read(&bytes).is_ok_and(|(_, version)| version >= active)
            })
    }
}
