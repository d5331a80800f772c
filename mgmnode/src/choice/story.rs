//! What the log says of a view: who comes and goes, and why.

use twofold_proto::{
    config::ClusterConfig,
    ids::NodeId,
    message::Life,
    view::{Leases, Member, MemberState, View},
};

use super::{Choice, Facts, life};
use crate::{events::Event, membership::Membership, status::name};

/// What happens when `next` follows the newest view. To be asked with the facts from which it was made.
pub fn events(config: &ClusterConfig, membership: &Membership, facts: &Facts, next: &View) -> Vec<Event> {
    let choice = Choice { config, membership, view: membership.view(), facts };
    let mut events = choice.departures(next);
    events.extend(choice.arrivals(next));
    let leases = next.leases;
    if leases != choice.view.leases && leases == Leases::of(leases.held_ms) && choice.view.number.0 > 0 {
        events.push(Event::news(format!("lease duration is now {} ms", leases.held_ms)));
    }
    for event in &mut events {
        event.text = format!("view {}: {}", next.number, event.text);
    }
    events
}

impl Choice<'_> {
    fn names(&self, nodes: impl Iterator<Item = NodeId>) -> String {
        nodes.map(|node| name(self.config, node)).collect::<Vec<_>>().join(" and ")
    }

    fn departures(&self, next: &View) -> Vec<Event> {
        let gone = self.view.members.iter().filter(|member| !next.contains(member.node, member.incarnation));
        if next.members.is_empty() {
            let why = gone.filter(|member| self.is_dead(life(member)));
            let why: Vec<String> = why
                .map(|member| {
                    format!("{}: {}", name(self.config, member.node), self.why_dropped(member, next))
                })
                .collect();
            return vec![Event::warning(format!(
                "all data nodes of a node group have exited; the cluster is restarting from disk. {}",
                why.join("; ")
            ))];
        }
        let told = gone.map(|member| {
            let successors = self.view.buddies(self.config, member.node).filter(|&buddy| next.is_up(buddy));
            let takeover = match member.state {
                MemberState::Up => format!("; its partitions are taken over by {}", self.names(successors)),
                _ => String::new(),
            };
            let (name, why) = (name(self.config, member.node), self.why_dropped(member, next));
            Event::warning(format!("{name} was dropped: {why}{takeover}"))
        });
        told.collect()
    }

    fn why_dropped(&self, member: &Member, next: &View) -> String {
        let life = life(member);
        let heard = self.facts.heard.get(&life);
        if let Some(how) = self.facts.gone.get(&life) {
            return if how.is_empty() { "its process exited".into() } else { how.clone() };
        }
        if self.has_successor(member) {
            return "its process exited and was restarted".into();
        }
        if self.fresh(life).is_none() {
            let silence = heard.map_or(self.facts.listening, |heard| heard.age);
            return format!("no heartbeat for {} ms{}", silence.as_millis(), self.witnesses(life));
        }
        if let Some(reason) = heard.and_then(|heard| heard.report.leaving.as_ref()) {
            return format!("it is leaving: {reason}");
        }
        if let Some(fault) = self.disk_fault(member) {
            return fault;
        }
        let separated = next.members.iter().filter(|other| self.are_separated(member, other));
        match self.names(separated.map(|other| other.node)) {
            none if none.is_empty() => "the other nodes continue without it".into(),
            others => format!("it lost contact with {others}"),
        }
    }

    /// Which other data nodes do not hear a silent one either. Those that do may have heard it a moment later than the leader.
    fn witnesses(&self, silent: Life) -> String {
        let others = self.view.members.iter().filter_map(|member| self.fresh(life(member)));
        let deaf = others.filter(|heard| !heard.report.hears.contains(&silent));
        match self.names(deaf.map(|heard| heard.report.life.node)) {
            none if none.is_empty() => none,
            names => format!("; confirmed by {names}"),
        }
    }

    fn arrivals(&self, next: &View) -> Vec<Event> {
        let is_first = self.view.members.is_empty();
        let lost_a_source = |member: &Member| {
            self.view
                .buddies(self.config, member.node)
                .any(|buddy| self.view.is_up(buddy) && !next.is_up(buddy))
        };
        let told = next.members.iter().filter_map(|member| {
            let before = self.view.state(member.node, member.incarnation);
            let name = name(self.config, member.node);
            let what = match (before, member.state) {
                (before, state) if before == Some(state) => return None,
                (None, MemberState::Up) => "is up",
                (_, MemberState::Up) if self.is_new(member.node) => "is up, and can receive partitions",
                _ if self.is_new(member.node) => return None,
                (None, _) if is_first => "is copying data from its buddies",
                (None, _) => "has joined and is copying missing data",
                (_, MemberState::Ready) => "has finished copying and is about to serve",
                (_, MemberState::Up) => "is up and serves its partitions again",
                (_, MemberState::Syncing) if lost_a_source(member) => {
                    "is copying again: a source node was dropped"
                }
                (_, MemberState::Syncing) => "is copying again: the primaries of its partitions have moved",
            };
            Some(Event::news(format!("{name} {what}")))
        });
        told.collect()
    }
}
