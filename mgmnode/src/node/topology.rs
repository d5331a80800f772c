//! Collects what topology decisions need from the data nodes, and proposes their results.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use twofold_proto::{
    config::DataNodeConfig,
    error::{Error, ErrorCode},
    ids::{Endpoint, NodeId, PartitionId},
    load::Load,
    message::{DataSize, Kind, Life, Usage, control, control_with_tail},
    time::{Duration, Time},
    topology::Topology,
    view::View,
    wire::Malformed,
};

use super::{AdminReply, Effect, ManagementNode};
use crate::{
    events::Event,
    register::Command,
    topology::{Action, GroupLayout, HomeChange, LoadStatus, ReplicaChange, Situation, TopologyRequest},
};

/// Sizes are measured this often during a change, and a status accepts sizes of this age.
const MEASURE_EVERY: Duration = Duration::from_secs(1);
/// How long a request waits for sizes.
const MEASURE_WITHIN: Duration = Duration::from_secs(3);
const WAITING_MAX: usize = 256;

/// What an operator has asked for.
#[derive(PartialEq, Debug)]
enum Order {
    Groups(Action),
    Replicas(ReplicaChange),
    Home(HomeChange),
}

/// A request that waits for a measurement.
#[derive(Debug)]
struct Waiting {
    number: u64,
    order: Order,
    dry_run: bool,
    deadline: Time,
}

#[derive(Debug, Default)]
pub(super) struct TopologyState {
    sizes: BTreeMap<PartitionId, DataSize>,
    used_bytes: BTreeMap<NodeId, u64>,
    loads: BTreeMap<NodeId, Load>,
    /// The latest measurement: its number, its start, the nodes yet to answer, and whether a change was in progress.
    round: u64,
    asked: Option<Time>,
    missing: BTreeSet<Life>,
    was_changing: bool,
    waiting: VecDeque<Waiting>,
    /// The request whose view is being committed.
    proposed: Option<u64>,
}

impl ManagementNode {
    fn situation(&self, now: Time) -> Situation<'_> {
        let view = self.register.view();
        let members = self.reporters.iter().filter(|(life, _)| view.contains(life.node, life.incarnation));
        let steps = members.filter_map(|(life, reporter)| {
            Some((life.node, reporter.step.filter(|step| step.view == view.number)?))
        });
        let running = self
            .reporters
            .iter()
            .filter(|(life, reporter)| self.is_fresh(now, **life) && reporter.report.leaving.is_none());
        let TopologyState { sizes, used_bytes, loads, .. } = &self.topology;
        Situation {
            config: self.config(),
            view,
            steps: steps.collect(),
            running: running.map(|(life, _)| life.node).collect(),
            combined: self.combined_nodes(now),
            sizes,
            used_bytes,
            loads,
        }
    }

    fn unsettled_topology(&self) -> Option<&Topology> {
        self.register.view().topology.as_deref().filter(|topology| !topology.is_settled())
    }

    pub(super) fn on_step(&mut self, life: Life, body: &[u8]) -> Result<(), Malformed> {
        let step = Some(control(body)?);
        if let Some(reporter) = self.reporters.get_mut(&life) {
            self.evaluate |= std::mem::replace(&mut reporter.step, step) != step;
        }
        Ok(())
    }

    pub(super) fn on_usage(&mut self, life: Life, body: &[u8]) -> Result<(), Malformed> {
        let (((round, usage), tail), partitions) =
            (control_with_tail::<(u64, Usage)>(body)?, self.config().partitions);
        if self.register.view().contains(life.node, life.incarnation) {
            let state = &mut self.topology;
            state
                .sizes
                .extend(usage.partitions.into_iter().filter(|(partition, _)| partition.0 < partitions));
            if !tail.is_empty() {
                state.loads.insert(life.node, control(tail)?);
            }
            state.used_bytes.insert(life.node, usage.used_bytes);
            state.missing.retain(|other| *other != life || round != state.round);
            self.evaluate = true;
        }
        Ok(())
    }

    /// Asks the `up` members for their sizes, unless that was done within `max_age`.
    fn measure(&mut self, now: Time, max_age: Duration) {
        let is_changing = self.unsettled_topology().is_some();
        let state = &mut self.topology;
        let is_recent = state.asked.is_some_and(|asked| now.since(asked) < max_age)
            && (is_changing || !state.was_changing);
        if is_recent {
            return;
        }
        (state.round, state.asked, state.was_changing) = (state.round + 1, Some(now), is_changing);
        state.missing.clear();
        state.used_bytes.retain(|&node, _| self.register.view().is_up(node));
        state.loads.retain(|&node, _| self.register.view().is_up(node));
        for member in self.register.view().up_members() {
            let link = self.links.to(Endpoint::node(member.node), member.incarnation);
            if let Some(link) =
                link.and_then(|link| self.links.get_mut(link)).filter(|link| link.is_connected())
            {
                link.send_control(Kind::UsageReq, &state.round);
                state.missing.insert(Life { node: member.node, incarnation: member.incarnation });
            }
        }
    }

    /// Queues a request for [`ManagementNode::serve_topology_requests`].
    pub(super) fn begin_topology_request(
        &mut self,
        now: Time,
        number: u64,
        request: TopologyRequest,
    ) -> Result<(), Error> {
        self.queue_order(now, number, Order::Groups(request.action), request.dry_run)
    }

    /// Like a step with [`AdminCommand::Topology`](super::AdminCommand::Topology), and answered in the same way.
    pub fn change_replicas(
        &mut self,
        now: Time,
        request: u64,
        change: ReplicaChange,
        dry_run: bool,
        effects: &mut Vec<Effect>,
    ) {
        self.note_pause(now);
        if let Err(error) = self.queue_order(now, request, Order::Replicas(change), dry_run) {
            effects.push(Effect::Admin { request, reply: AdminReply::Refused(error) });
        }
    }

    /// Like [`ManagementNode::change_replicas`].
    pub fn change_home(&mut self, now: Time, request: u64, change: HomeChange, effects: &mut Vec<Effect>) {
        self.note_pause(now);
        if let Err(error) = self.queue_order(now, request, Order::Home(change), false) {
            effects.push(Effect::Admin { request, reply: AdminReply::Refused(error) });
        }
    }

    /// The homes and the combined nodes.
    pub fn layouts(&self, now: Time) -> Vec<GroupLayout> {
        self.situation(now).layouts()
    }

    /// The load as of the latest measurement, which a request for the topology refreshes.
    pub fn load_status(&self, now: Time) -> LoadStatus {
        self.situation(now).load_status(self.register.definitions())
    }

    fn queue_order(&mut self, now: Time, number: u64, order: Order, dry_run: bool) -> Result<(), Error> {
        if self.topology.waiting.len() >= WAITING_MAX {
            return Err(Error::new(
                ErrorCode::Overloaded,
                format!("{WAITING_MAX} topology requests are already waiting"),
            ));
        }
        self.measure(
            now,
            if matches!(order, Order::Groups(Action::Start(..))) { Duration::ZERO } else { MEASURE_EVERY },
        );
        self.topology.waiting.push_back(Waiting { number, order, dry_run, deadline: now + MEASURE_WITHIN });
        Ok(())
    }

    /// Answers the requests whose sizes have arrived. Returns whether one of them was proposed instead.
    pub(super) fn serve_topology_requests(&mut self, now: Time, effects: &mut Vec<Effect>) -> bool {
        while let Some(Waiting { order, deadline, .. }) = self.topology.waiting.front() {
            let is_measuring =
                now < *deadline && self.topology.missing.iter().any(|&life| self.is_fresh(now, life));
            if is_measuring || (self.view_proposed && *order != Order::Groups(Action::Status)) {
                break;
            }
            let Waiting { number, order, dry_run, .. } =
                self.topology.waiting.pop_front().expect("just seen");
            match self.serve_topology_request(now, order, dry_run).transpose() {
                Some(reply) => effects.push(Effect::Admin {
                    request: number,
                    reply: reply.unwrap_or_else(AdminReply::Refused),
                }),
                None => {
                    self.topology.proposed = Some(number);
                    return true;
                }
            }
        }
        false
    }

    /// The reply, or `None` if it follows the commit.
    fn serve_topology_request(
        &mut self,
        now: Time,
        order: Order,
        dry_run: bool,
    ) -> Result<Option<AdminReply>, Error> {
        if order == Order::Groups(Action::Status) {
            // A store that is being replayed, or was lost, would report a running change as finished.
            let is_current = self.recalled && self.leader().is_some() && !self.is_behind();
            return if is_current {
                Ok(Some(self.topology_status(now)))
            } else {
                Err(self.loss(now).unwrap_or_else(|| self.no_leader()))
            };
        }
        if self.leading.is_none() || !self.config_settled {
            return Err(self.no_leader());
        }
        self.objection_to_change(now).map_or(Ok(()), Err)?;
        if matches!(order, Order::Groups(Action::AddGroup(_)) | Order::Replicas(_)) {
            self.concurrent_node_change().map_or(Ok(()), Err)?;
        }
        let situation = self.situation(now);
        let accepted = match &order {
            Order::Groups(action) => situation.accept(action),
            Order::Replicas(change) => situation.accept_replicas(change, dry_run),
            Order::Home(change) => situation.accept_home(*change),
        };
        let (topology, event) = accepted.map_err(|text| Error::new(ErrorCode::TopologyRefused, text))?;
        if dry_run {
            return Ok(Some(AdminReply::Topology(situation.status(&topology))));
        }
        let added = match order {
            Order::Groups(Action::AddGroup(nodes)) | Order::Replicas(ReplicaChange::Add(nodes)) => nodes,
            _ => Vec::new(),
        };
        if self.propose_topology(topology, added, Some(event)) { Ok(None) } else { Err(self.no_leader()) }
    }

    fn topology_status(&self, now: Time) -> AdminReply {
        AdminReply::Topology(self.situation(now).status(&self.register.view().full_topology(self.config())))
    }

    /// Answers the request whose view was proposed, if there is one. `is_taken` is false if its fate is unknown.
    pub(super) fn end_topology_request(&mut self, is_taken: bool, effects: &mut Vec<Effect>) {
        let Some(request) = self.topology.proposed.take() else { return };
        let text =
            "the management leader changed, or another change came first; check `twofold rebalance status`";
        let reply = if is_taken {
            self.topology_status(self.last_step)
        } else {
            AdminReply::Refused(Error::new(ErrorCode::OutcomePending, text))
        };
        effects.push(Effect::Admin { request, reply });
    }

    /// As leader, while the members stay as they are: proposes the next step of a change, or a home for the group of a combined
    /// node. Returns whether it did.
    pub(super) fn advance_topology(&mut self, now: Time) -> bool {
        let Some(topology) = self.unsettled_topology() else {
            let may_lack_home = self.reporters.values().any(|reporter| reporter.frontends.is_some())
                && self.objection_to_change(now).is_none();
            let home = may_lack_home.then(|| self.situation(now).next_home()).flatten();
            return home
                .is_some_and(|(topology, event)| self.propose_topology(topology, Vec::new(), Some(event)));
        };
        let step = self.situation(now).next_step(topology);
        if topology.change.as_ref().is_some_and(|change| !change.is_paused) {
            self.measure(now, MEASURE_EVERY);
        }
        step.is_ok_and(|(topology, event)| self.propose_topology(topology, Vec::new(), event))
    }

    fn propose_topology(
        &mut self,
        topology: Topology,
        added: Vec<DataNodeConfig>,
        event: Option<String>,
    ) -> bool {
        let before = self.register.view();
        let mut members = before.members.clone();
        members.retain(|member| topology.has_node(member.node));
        let view = View { topology: Some(Box::new(topology)), ..before.next(before.restart, members) };
        let command =
            Command::Topology { predecessor: before.number, view, added, version: self.next_version() };
        self.view_proposed = self.propose(command, event.into_iter().map(Event::news).collect());
        self.view_proposed
    }
}
