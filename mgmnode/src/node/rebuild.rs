//! How a leader that has lost the register gets one from the data nodes.
//!
//! Whatever was agreed on and acted upon is known to a data node. So all of them are asked, and each has to remember
//! something, but for those that people give up; the register goes on from the newest view and catalog that any of them
//! knows, in the next generation: what somebody who was given up knows beyond that leads nowhere. See
//! `docs/internals/membership.md`.

use std::collections::BTreeMap;

use twofold_proto::{
    error::{Error, ErrorCode},
    format::{self, ClusterVersion},
    ids::{Endpoint, NodeId, ViewNumber},
    limits::REBUILD_WITHIN,
    message::{Catalog, Kind, Life, RegisterConf},
    time::Time,
    wire::Malformed,
};

use super::{AdminReply, Effect, ManagementNode, guard::CERTAIN};
use crate::{
    events::Event,
    register::{Command, first_table},
    status::nodes,
};

/// Ids that are left out: tables that were created last may be known to clients, and to no data node.
const IDS_LEFT_OUT: u32 = 1 << 16;

const REBUILT: &str = "the metadata store was rebuilt from the data nodes";

/// A rebuild that waits for answers, or to be agreed on.
#[derive(Debug)]
pub(super) struct Rebuild {
    request: u64,
    deadline: Time,
    asked: BTreeMap<Life, Option<RegisterConf>>,
    /// Who is given up. Those of them that run are asked nevertheless.
    without: Vec<NodeId>,
    /// The highest cluster version among the answers.
    version: ClusterVersion,
}

/// The catalog that a rebuilt register goes on from: newer than any that is known.
fn rebuilt(newest: &Catalog, view: ViewNumber) -> Option<Catalog> {
    let generation = u16::try_from(newest.version >> 48).ok()?.checked_add(1)?;
    let first = if newest.next_table == 0 { first_table(view) } else { newest.next_table };
    let next_table = first.checked_add(IDS_LEFT_OUT)?;
    let version = u64::from(generation) << 48 | 1;
    Some(Catalog { version, next_table, failed_builds: Vec::new(), ..newest.clone() })
}

/// The command that gives these up, too.
fn give_up(without: &[NodeId], others: &[NodeId]) -> String {
    let list: Vec<String> = without.iter().chain(others).map(NodeId::to_string).collect();
    format!("`twofold mgm rebuild --without {}`", list.join(","))
}

impl ManagementNode {
    /// Asks all data nodes; answered later.
    ///
    /// # Errors
    /// If this node does not lead, or a data node neither reports nor is given up, or is given up and heard by others.
    pub(super) fn begin_rebuild(
        &mut self,
        now: Time,
        request: u64,
        without: &[NodeId],
        effects: &mut Vec<Effect>,
    ) -> Result<(), Error> {
        if self.leading.is_none() {
            return Err(self.no_leader());
        }
        let config = self.config();
        if let Some(&other) = without.iter().find(|&&id| config.data_node(id).is_none()) {
            let text =
                format!("{} is not a data node; only data nodes can be excluded", self.names(&[other]));
            return Err(Error::new(ErrorCode::NoSuchNode, text));
        }
        let fresh = |node: NodeId| self.present_life(now, node).filter(|&life| self.is_fresh(now, life));
        let ids = || config.data_nodes.iter().map(|node| node.id);
        if !without.is_empty() && self.listening(now) < CERTAIN {
            let text =
                "this leader is new, and running nodes may not have reported to it yet; retry in a moment";
            return Err(Error::new(ErrorCode::NotRebuilt, text));
        }
        let missing: Vec<NodeId> = ids().filter(|id| !without.contains(id) && fresh(*id).is_none()).collect();
        if !missing.is_empty() {
            let text = format!(
                "no heartbeat from {}: start every node that can be started. If a node is permanently \
                 lost and its process has exited, exclude it, losing any metadata that only it had: \
                 {}",
                self.names(&missing),
                give_up(without, &missing)
            );
            return Err(Error::new(ErrorCode::NotRebuilt, text));
        }
        let asked: BTreeMap<Life, Option<RegisterConf>> =
            ids().filter_map(fresh).map(|life| (life, None)).collect();
        let hears =
            |life: &Life| self.reporters.get(life).into_iter().flat_map(|reporter| &reporter.report.hears);
        let mut heard = asked.keys().flat_map(|life| hears(life).map(|other| (life.node, *other)));
        let runs = |life: &Life| !asked.contains_key(life) && !self.gone.contains_key(life);
        if let Some((by, other)) = heard.find(|(_, other)| without.contains(&other.node) && runs(other)) {
            let text = format!(
                "{} cannot be excluded: it does not report to this leader, but {} has just heard from \
                 it; stop its process first, or find out why it cannot reach its management node",
                self.names(&[other.node]),
                self.names(&[by])
            );
            return Err(Error::new(ErrorCode::NotRebuilt, text));
        }
        if asked.is_empty() {
            return Err(Error::new(ErrorCode::NotRebuilt, "no data node is left to rebuild from"));
        }
        // Who is asked holds back what it would do under newer views.
        if !self.is_behind() {
            return Err(self.nothing_to_rebuild());
        }
        self.end_rebuild(
            Err(Error::new(ErrorCode::OutcomePending, "superseded by another rebuild request")),
            effects,
        );
        for life in asked.keys() {
            let link = self.links.to(Endpoint::node(life.node), life.incarnation);
            if let Some(link) = link.and_then(|link| self.links.get_mut(link)) {
                link.send_control(Kind::RegisterReq, &());
            }
        }
        self.rebuild = Some(Rebuild {
            request,
            deadline: now + REBUILD_WITHIN,
            asked,
            without: without.to_vec(),
            version: self.register.version(),
        });
        Ok(())
    }

    /// Nodes as people call them.
    fn names(&self, ids: &[NodeId]) -> String {
        let name = |id: &NodeId| {
            let named = nodes(self.config()).find(|(other, ..)| other == id);
            named.map_or(id.to_string(), |(id, _, name)| format!("{name} ({id})"))
        };
        ids.iter().map(name).collect::<Vec<_>>().join(" and ")
    }

    /// A data node says what it knows.
    pub(super) fn register_told(
        &mut self,
        from: Life,
        body: &[u8],
        effects: &mut Vec<Effect>,
    ) -> Result<(), Malformed> {
        let known: RegisterConf = format::decode(body)?;
        let Some(rebuild) = &mut self.rebuild else { return Ok(()) };
        let Some(answer) = rebuild.asked.get_mut(&from) else { return Ok(()) };
        *answer = Some(known);
        rebuild.version = rebuild.version.max(format::version_of(body));
        let Some(rebuild) = &self.rebuild else { return Ok(()) };
        let version = rebuild.version;
        let answers = rebuild.asked.iter().map(|(life, known)| Some((life.node, known.as_ref()?)));
        let Some(told) = answers.collect() else { return Ok(()) };
        let command = self.rebuilt(told, &rebuild.without);
        let proposed = command.and_then(|command| {
            match self.propose_at(version, Some(command), vec![Event::warning(REBUILT)]) {
                true => Ok(()),
                false => Err(self.no_leader()),
            }
        });
        if let Err(error) = proposed {
            self.end_rebuild(Err(error), effects);
        }
        Ok(())
    }

    fn nothing_to_rebuild(&self) -> Error {
        let text = match self.register.view().number {
            ViewNumber(0) => "no data node has any metadata: there is nothing to rebuild from".into(),
            view => format!(
                "the management nodes have view {view} and catalog {}, and no data node has anything \
                 newer: there is nothing to rebuild",
                self.register.definitions().version
            ),
        };
        Error::new(ErrorCode::NotRebuilt, text)
    }

    /// What to go on from.
    fn rebuilt(&self, told: Vec<(NodeId, &RegisterConf)>, without: &[NodeId]) -> Result<Command, Error> {
        let refused = |text: String| Err(Error::new(ErrorCode::NotRebuilt, text));
        let config = self.config();
        for (node, known) in &told {
            if known.config.roster.revision > config.roster.revision {
                return refused(format!(
                    "node {node} has newer node lists than the metadata store. Save the output of `twofold config \
                     show`, and restart the management nodes with that file and empty directories"
                ));
            }
            let placement = |config: &twofold_proto::config::ClusterConfig| {
                let ids: Vec<NodeId> = config.data_nodes.iter().map(|node| node.id).collect();
                (config.name.clone(), config.replicas, config.partitions, ids)
            };
            if placement(&known.config) != placement(config) || !known.view.fits(config) {
                return refused(format!(
                    "node {node} has a different configuration than the management nodes: name, \
                     replicas and data node IDs must match. Start the management nodes with the \
                     cluster's original twofold.toml"
                ));
            }
        }
        let (own_view, own_catalog) = (self.register.view().number, self.register.definitions().version);
        let known = || told.iter().filter(|(_, known)| known.took_part);
        let Some(view) = known().map(|(_, known)| &known.view).max_by_key(|view| view.number) else {
            return Err(self.nothing_to_rebuild());
        };
        // What is left of a cluster that was begun before this one says nothing. But the newest may be what does not belong here.
        let of_cluster = known().filter(|(_, known)| known.view.number.is_of_cluster_of(view.number));
        if 2 * of_cluster.clone().count() <= known().count() {
            let newest: Vec<NodeId> = of_cluster.map(|(node, _)| *node).collect();
            return refused(format!(
                "the metadata of {} belongs to a different, newer cluster '{}' than that of the other \
                 data nodes: stop the nodes that do not belong to this cluster",
                self.names(&newest),
                config.name
            ));
        }
        let catalog = of_cluster.map(|(_, known)| &known.catalog).max_by_key(|catalog| catalog.version);
        let Some(catalog) = catalog.filter(|catalog| view.number > own_view || catalog.version > own_catalog)
        else {
            return Err(self.nothing_to_rebuild());
        };
        let given_up = |node: &NodeId| without.contains(node);
        let who = |is: &dyn Fn(&NodeId, bool) -> bool| -> Vec<NodeId> {
            told.iter().filter(|(node, known)| is(node, known.took_part)).map(|(node, _)| *node).collect()
        };
        let running = who(&|node, took_part| took_part && given_up(node));
        if !running.is_empty() {
            return refused(format!(
                "{} cannot be excluded: it is running and may have metadata that no other node has; \
                 remove it from `--without`, or stop it first",
                self.names(&running)
            ));
        }
        let blank = who(&|node, took_part| !took_part && !given_up(node));
        if !blank.is_empty() {
            return refused(format!(
                "{} is running but has no metadata: its directory is empty, damaged or new. Restore \
                 its original directory if possible. Otherwise exclude it, losing any metadata that \
                 only it had: {}",
                self.names(&blank),
                give_up(without, &blank)
            ));
        }
        match (view.rebuilt(), rebuilt(catalog, view.number)) {
            (Some(view), Some(mut catalog)) => {
                self.keep_profile(&mut catalog);
                Ok(Command::Rebuild { predecessor: own_view, view, catalog })
            }
            _ => refused("the metadata store has reached the maximum number of rebuilds".into()),
        }
    }

    /// It was agreed on, or void.
    pub(super) fn answer_rebuild(&mut self, done: bool, effects: &mut Vec<Effect>) {
        let void = || {
            Error::new(ErrorCode::OutcomePending, "another change to the metadata store was committed first")
        };
        self.end_rebuild(done.then_some(()).ok_or_else(void), effects);
    }

    /// This node has stopped leading, or begun to.
    pub(super) fn fail_rebuild(&mut self, effects: &mut Vec<Effect>) {
        let text = "the management leader changed before the metadata store was rebuilt";
        self.end_rebuild(Err(Error::new(ErrorCode::OutcomePending, text)), effects);
    }

    /// Gives up waiting.
    pub(super) fn expire_rebuild(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let Some(rebuild) = self.rebuild.as_ref().filter(|rebuild| now >= rebuild.deadline) else { return };
        let silent: Vec<String> = rebuild
            .asked
            .iter()
            .filter(|(_, known)| known.is_none())
            .map(|(life, _)| life.node.to_string())
            .collect();
        let text = match silent.is_empty() {
            true => "the management nodes did not commit the rebuild in time".into(),
            false => format!("node {} did not send its metadata in time", silent.join(" and node ")),
        };
        self.end_rebuild(Err(Error::new(ErrorCode::OutcomePending, text)), effects);
    }

    fn end_rebuild(&mut self, result: Result<(), Error>, effects: &mut Vec<Effect>) {
        if let Some(Rebuild { request, .. }) = self.rebuild.take() {
            let reply = result.map_or_else(AdminReply::Refused, |()| AdminReply::Done);
            effects.push(Effect::Admin { request, reply });
        }
    }
}
