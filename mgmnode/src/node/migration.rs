//! A cluster below the oldest running version waits for `twofold upgrade finalize`. See `docs/internals/stored-formats.md`.
//!
//! Meanwhile Raft is paused, so that the stored log stays as the previous release left it. Data nodes and API nodes get no usable
//! configuration, so they open no file. They only announce themselves, which lets finalizing check that all run this release.

use std::collections::BTreeMap;

use twofold_proto::{
    error::{Error, ErrorCode},
    format::ClusterVersion,
    ids::{NodeId, WorkerId},
    link::{Hello, HelloReply, links::LinkId},
    time::{Duration, Time},
};

use super::ManagementNode;

/// How long an announcement counts. Nodes repeat theirs every second.
const ANNOUNCEMENT_LIFETIME: Duration = Duration::from_secs(5);

/// When each waiting node last tried to connect, and the newest version that it supports.
pub(super) type Announcements = BTreeMap<NodeId, (Time, ClusterVersion)>;

impl ManagementNode {
    /// The version of the cluster, if it is too old to serve.
    pub(super) fn unmigrated_version(&self) -> Option<ClusterVersion> {
        let version = self.register.applied_version();
        match version < ClusterVersion::OLDEST {
            true => (self.register.has_view() || self.replica.is_paused()).then_some(version),
            // The stored commit index may cover no entry.
            false => self.replica.is_paused().then_some(ClusterVersion::FIRST),
        }
    }

    /// The error for anything that such a cluster cannot do.
    pub(super) fn awaited_migration(&self) -> Option<Error> {
        Some(Error::new(ErrorCode::NotServing, self.unmigrated_version()?.awaited_migration()?))
    }

    /// Refuses everyone but management nodes and requests for the configuration, and notes the attempts of nodes.
    pub(super) fn refuse_until_migrated(&mut self, hello: &Hello) -> Option<HelloReply> {
        let (reason, node) = (self.awaited_migration()?.text, hello.from.node);
        let is_aside = hello.from.worker == WorkerId::ASIDE;
        if self.is_management(node) || node == NodeId(0) && is_aside {
            return None;
        }
        // An angel can outlive the release that started it.
        let counts = !is_aside || hello.version >= self.links.supported().0;
        if counts && hello.cluster == self.file.name && self.file.nodes().any(|(id, ..)| id == node) {
            self.announcements.insert(node, (self.last_step, ClusterVersion(hello.version)));
        }
        Some(HelloReply::Refused { temporary: true, reason })
    }

    /// The newest version that a waiting node supports.
    pub(super) fn announced_version(&self, node: NodeId) -> Option<ClusterVersion> {
        let (at, version) = self.announcements.get(&node)?;
        (self.last_step.since(*at) < ANNOUNCEMENT_LIFETIME).then_some(*version)
    }

    /// Whether a Raft message on this link may be processed. A node of this release sends one only after the checks have passed.
    pub(super) fn resume_for(&mut self, link: LinkId) -> bool {
        if self.peers.get(&link).is_some_and(|peer| peer.supported > Some(ClusterVersion::OLDEST)) {
            self.replica.resume();
        }
        !self.replica.is_paused()
    }
}
