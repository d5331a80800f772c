//! How a management node follows the node lists: from its store, its peers and the data nodes.
//!
//! Only committed lists are ever sent, so the highest revision is right whoever reports it. It decides the links and whom
//! a blank node asks. Raft's members follow the store alone.

use std::collections::{BTreeMap, BTreeSet};

use twofold_proto::{
    config::{Address, CertificateId, ClusterConfig},
    format::{self, ClusterVersion},
    ids::{Endpoint, Incarnation, NodeId, ViewNumber},
    link::links::LinkId,
    message::{Kind, Life},
    time::{Duration, Time},
    wire::Malformed,
};

use super::{Effect, ManagementNode};
use crate::{
    config::check_nodes,
    notice::Notice,
    register::{Command, Register, certificates},
    replica::{Output, members},
};

/// How long links to a removed node stay open, so that it can learn of its removal.
const FAREWELL: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Lists {
    /// The revision in this node's `twofold.toml`.
    file_revision: u64,
    /// The revision that each peer reported last.
    confirmed: BTreeMap<NodeId, (Incarnation, u64)>,
    /// The certificates that peers have reported as refused.
    refused: BTreeSet<CertificateId>,
    /// Certificates that nodes have presented, until the leader can record them.
    observed: BTreeMap<NodeId, (Address, CertificateId)>,
    /// When to close the links to removed nodes.
    farewell_ends: Option<Time>,
    /// This process must not take part any more.
    pub retired: bool,
}

impl Lists {
    pub(super) fn new(file: &ClusterConfig) -> Lists {
        Lists { file_revision: file.roster.revision, ..Lists::default() }
    }
}

/// Why the process that was started as node `id` of `own` has no place in `newer`, if so.
pub(super) fn retirement(id: NodeId, own: &ClusterConfig, newer: &ClusterConfig) -> Option<String> {
    let Some(listed) = newer.management_node(id) else {
        return Some(format!("management node {id} was removed from the cluster"));
    };
    (own.management_node(id)?.address != listed.address).then(|| {
        format!(
            "management node {id} was moved to {}; start it there, with the file that `twofold config show` prints",
            listed.address
        )
    })
}

impl ManagementNode {
    /// This node's file, with the newest node lists that it knows.
    pub fn node_lists(&self) -> &ClusterConfig {
        &self.file
    }

    /// Reports the certificate that a node has presented on its metrics port. The leader records it, if that changes anything.
    pub fn observe_certificate(&mut self, node: NodeId, address: Address, id: CertificateId) {
        match certificates::observe(self.config(), node, &address, &id, &self.unrecorded_refusals()) {
            Some(_) => self.lists.observed.insert(node, (address, id)),
            None => self.lists.observed.remove(&node),
        };
    }

    fn unrecorded_refusals(&self) -> Vec<CertificateId> {
        self.lists.refused.difference(&self.config().certificates.refused).cloned().collect()
    }

    pub(super) fn record_certificates(&mut self) {
        // A removed node needs its certificate until it has learned of its removal.
        let may_record = self.leading.is_some()
            && self.register.version() >= ClusterVersion::V25
            && self.lists.farewell_ends.is_none()
            && !self.is_behind();
        while may_record && let Some((node, (address, id))) = self.lists.observed.pop_first() {
            let (refused, version) = (self.unrecorded_refusals(), self.next_version());
            self.propose(Command::Certificate { node, address, id, refused, version }, Vec::new());
        }
    }

    /// The members of the view that have not confirmed the current node lists.
    pub(super) fn unaware_data_nodes(&self) -> Vec<NodeId> {
        let unaware = self.register.view().members.iter().filter(|member| {
            let confirmed =
                self.lists.confirmed.get(&member.node).filter(|(life, _)| *life == member.incarnation);
            confirmed.map_or(0, |&(_, revision)| revision) < self.config().roster.revision
        });
        unaware.map(|member| member.node).collect()
    }

    /// Sends the lists to another management node, before any message that depends on them.
    pub(super) fn send_lists(&mut self, link: LinkId) {
        if !self.file.roster.is_initial()
            && let Some(link) = self.links.get_mut(link).filter(|link| link.is_connected())
        {
            link.send_versioned(Kind::NodesRep, self.register.version(), &self.file);
        }
    }

    pub(super) fn receive_lists(
        &mut self,
        from: Life,
        body: &[u8],
        effects: &mut Vec<Effect>,
    ) -> Result<(), Malformed> {
        if !self.is_management(from.node) && self.config().data_node(from.node).is_none() {
            return Err(Malformed("node lists: the sender is not a data or management node"));
        }
        let reported: ClusterConfig = format::decode(body)?;
        self.lists.confirmed.insert(from.node, (from.incarnation, reported.roster.revision));
        self.lists.refused.extend(reported.certificates.refused.iter().cloned());
        if reported.roster.revision > self.file.roster.revision {
            let next = self.file.with_nodes_of(&reported);
            check_nodes(&next).map_err(|_| Malformed("node lists"))?;
            self.adopt_lists(next, effects);
            // A store that is about to be rebuilt takes its configuration from the file.
            self.config_settled &= self.register.view().number != ViewNumber::default();
        }
        Ok(())
    }

    /// Called after entries or a snapshot were applied.
    pub(super) fn follow_store(&mut self, effects: &mut Vec<Effect>) {
        let Some(config) = self.register.config() else { return };
        // A sole voter's log has no ID. It is derived from the state, so that a crash before the next write cannot change
        // it. A rebuilt store has another catalog generation.
        let log_id = (1 << 63)
            | (u64::from(self.register.view().number.begun()) << 16)
            | (self.register.definitions().version >> 48);
        self.replica.reconfigure(members(config), log_id);
        if config.roster.revision > self.file.roster.revision {
            self.adopt_lists(self.file.with_nodes_of(config), effects);
        }
    }

    fn adopt_lists(&mut self, next: ClusterConfig, effects: &mut Vec<Effect>) {
        if let Some(reason) = retirement(self.id, &self.file, &next) {
            return self.retire(reason, effects);
        }
        let former = std::mem::replace(&mut self.file, next);
        self.announce_lists(effects);
        if self.replica.is_blank() {
            self.replica.reset(members(&self.file));
            self.restart_enquiry();
        }
        for node in &former.management_nodes {
            if self.file.management_node(node.id).is_some_and(|listed| listed.address != node.address) {
                self.drop_links(effects, |peer| peer.endpoint.node == node.id);
            }
            for link in self.links.to_any(Endpoint::node(node.id)).collect::<Vec<_>>() {
                self.send_lists(link);
            }
        }
        self.connect_to_peers(effects);
        self.lists.farewell_ends = Some(self.last_step + FAREWELL);
    }

    /// Passes the lists to the process, if they are newer than its file.
    pub(super) fn announce_lists(&self, effects: &mut Vec<Effect>) {
        let file_revision = self.lists.file_revision;
        if self.file.roster.revision > file_revision {
            effects.push(Effect::Notice(Notice::NodeLists {
                config: Box::new(self.file.clone()),
                file_revision,
            }));
        }
    }

    pub(super) fn drop_removed(&mut self, now: Time, effects: &mut Vec<Effect>) {
        if self.lists.farewell_ends.take_if(|end| now >= *end).is_some() {
            let lists = self.file.clone();
            self.drop_links(effects, |peer| lists.was_removed(peer.endpoint.node));
        }
    }

    /// Ends the leadership of a node that elected itself because its store predates the other management nodes.
    pub(super) fn yield_to_newer_lists(&mut self, effects: &mut Vec<Effect>) {
        let is_outdated =
            self.register.config().is_none_or(|own| own.roster.revision < self.file.roster.revision);
        if !(is_outdated
            && self.replica.leads()
            && self.replica.is_alone()
            && self.file.management_nodes.len() > 1)
        {
            return;
        }
        if self.register.view().number == ViewNumber::default() {
            // The directory was empty, so nothing has been decided.
            self.replica.reset(members(&self.file));
            (self.register, self.output) = (Register::default(), Output::default());
        } else {
            let reason = "this node's directory is a copy from before other management nodes were added; \
                          empty it and start the node again";
            self.retire(reason.into(), effects);
        }
    }

    fn retire(&mut self, reason: String, effects: &mut Vec<Effect>) {
        if !std::mem::replace(&mut self.lists.retired, true) {
            effects.push(Effect::Notice(Notice::Retired(reason)));
        }
    }
}
