//! What data nodes say of themselves, and what follows for those that may not be.

use std::collections::BTreeMap;

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Endpoint, NodeId, WorkerId},
    limits::{DATA_NODES_MAX, WORKERS_MAX},
    link::links::LinkId,
    message::{DiskRep, GoneOrd, Kind, Life, ReportOrd, StepOrd, StopOrd, control, control_with_tail},
    time::{Duration, Time},
    wire::Malformed,
};

use super::{Effect, ManagementNode};
use crate::{
    choice::{Facts, Heard, is_of_another_cluster},
    events::Event,
    notice::Notice,
};

/// Lives of one node that are remembered at once.
const LIVES_MAX: usize = 8;
/// Bytes of what is said of an end.
const HOW_BYTES_MAX: usize = 200;
/// How long a life that is heard no more, or has ended, is remembered.
const MEMORY: Duration = Duration::from_secs(60);
/// After which a node that goes on is told once more to stop.
const TOLD_AGAIN: Duration = Duration::from_secs(1);

/// A life that reports.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Reporter {
    pub link: LinkId,
    /// When it reported first.
    pub first: Time,
    /// When it reported last.
    pub last: Time,
    /// Since when its reports have come without a silence between them.
    pub steady_since: Time,
    /// Since when it has reported the view that it reports.
    pub known_since: Time,
    /// Since when it has asked to leave.
    pub leaving_since: Option<Time>,
    pub report: ReportOrd,
    pub disk: Option<DiskRep>,
    /// The API node in its process, if it is a combined node.
    pub frontends: Option<NodeId>,
    /// The peers that its reports have stopped naming as heard, and since when.
    pub unheard: BTreeMap<Life, Time>,
    /// Its progress in a topology change.
    pub step: Option<StepOrd>,
    /// When it was last told to stop, and how.
    pub told: Option<(Time, StopOrd)>,
}

fn leaving_since(since: Option<Time>, report: &ReportOrd, now: Time) -> Option<Time> {
    report.leaving.is_some().then(|| since.unwrap_or(now))
}

impl ManagementNode {
    pub(super) fn report(
        &mut self,
        now: Time,
        link: LinkId,
        life: Life,
        worker: WorkerId,
        body: &[u8],
    ) -> Result<(), Malformed> {
        let (report, tail) = control_with_tail::<ReportOrd>(body)?;
        let frontends = if tail.is_empty() { None } else { Some(control(tail)?) };
        let is_own =
            report.life == life && worker == WorkerId::NODE && self.config().data_node(life.node).is_some();
        let bounded = (1..=WORKERS_MAX).contains(&report.workers)
            && report.hears.len() <= DATA_NODES_MAX
            && report.counts.len() <= DATA_NODES_MAX;
        if !is_own || !bounded {
            return Err(Malformed("report"));
        }
        let (silence, heartbeat, failure) =
            (self.failure_timeout() / 2, self.config().heartbeat(), self.config().failure());
        let is_member = self.register.view().contains(life.node, life.incarnation);
        match self.reporters.get_mut(&life) {
            Some(reporter) => {
                if now.since(reporter.last) >= silence {
                    reporter.steady_since = now;
                }
                if is_member {
                    self.patience.observe(now, now.since(reporter.last).saturating_sub(heartbeat), failure);
                }
                if reporter.report.hears != report.hears {
                    reporter.unheard.extend(reporter.report.hears.iter().map(|&peer| (peer, now)));
                    let view = self.register.view();
                    reporter.unheard.retain(|peer, _| {
                        !report.hears.contains(peer) && view.contains(peer.node, peer.incarnation)
                    });
                }
                if reporter.report.view != report.view {
                    reporter.known_since = now;
                }
                reporter.leaving_since = leaving_since(reporter.leaving_since, &report, now);
                self.evaluate |= reporter.report != report;
                (reporter.link, reporter.last, reporter.report) = (link, now, report);
            }
            None => {
                self.make_room(life.node);
                let leaving_since = leaving_since(None, &report, now);
                let reporter = Reporter {
                    link,
                    first: now,
                    last: now,
                    steady_since: now,
                    known_since: now,
                    leaving_since,
                    report,
                    disk: None,
                    frontends,
                    unheard: BTreeMap::new(),
                    step: None,
                    told: None,
                };
                self.reporters.insert(life, reporter);
                self.evaluate = true;
            }
        }
        Ok(())
    }

    /// Forgets the longest silent life of a node that has too many.
    fn make_room(&mut self, node: NodeId) {
        let lives = || self.reporters.iter().filter(|(life, _)| life.node == node);
        if lives().count() < LIVES_MAX {
            return;
        }
        let oldest = lives().min_by_key(|(_, reporter)| reporter.last).map(|(&life, _)| life);
        if let Some(life) = oldest {
            self.reporters.remove(&life);
        }
    }

    pub(super) fn gone(
        &mut self,
        now: Time,
        from: NodeId,
        body: &[u8],
        effects: &mut Vec<Effect>,
    ) -> Result<(), Malformed> {
        let GoneOrd { life, mut how } = control(body)?;
        how.truncate(how.floor_char_boundary(HOW_BYTES_MAX));
        let relayed = self.is_management(from);
        if (life.node != from && !relayed) || self.config().data_node(life.node).is_none() {
            return Err(Malformed("goodbye"));
        }
        if self.gone.contains_key(&life) {
            return Ok(());
        }
        self.gone.insert(life, (now, how.clone()));
        self.evaluate = true;
        effects.push(Effect::Notice(Notice::Gone { life, how: how.clone() }));
        let links: Vec<(LinkId, NodeId)> =
            self.peers.iter().map(|(&link, peer)| (link, peer.endpoint.node)).collect();
        for (link, node) in links {
            self.send_gone(link, life);
            // Whoever was told first tells the other management nodes: one of them decides.
            if !relayed
                && self.is_management(node)
                && let Some(link) = self.links.get_mut(link).filter(|link| link.is_connected())
            {
                link.send_control(Kind::GoneOrd, &GoneOrd { life, how: how.clone() });
            }
        }
        Ok(())
    }

    pub(super) fn forget_lives(&mut self, now: Time) {
        let view = self.register.view();
        self.reporters.retain(|life, reporter| {
            now.since(reporter.last) < MEMORY || view.contains(life.node, life.incarnation)
        });
        self.gone.retain(|life, (since, _)| {
            now.since(*since) < MEMORY || view.contains(life.node, life.incarnation)
        });
    }

    /// What the next view depends on.
    pub(super) fn facts(&self, now: Time) -> Facts {
        // Data nodes go by `failure_ms`, so a peer counts as heard for the rest of a longer timeout.
        let extension = self.failure_timeout() - self.config().failure();
        let heard = |(&life, reporter): (&Life, &Reporter)| {
            let mut report = reporter.report.clone();
            let recent = reporter.unheard.iter().filter(|(_, since)| now.since(**since) < extension);
            report.hears.extend(recent.map(|(&peer, _)| peer));
            let heard = Heard {
                age: now.since(reporter.last),
                // What came last before the end of a connection is no sign of life.
                steady: match self.links.get(reporter.link).is_some_and(|link| link.is_connected()) {
                    true => now.since(reporter.steady_since),
                    false => Duration::ZERO,
                },
                first: now.since(reporter.first),
                known: now.since(reporter.known_since),
                leaving: reporter.leaving_since.map_or(Duration::ZERO, |since| now.since(since)),
                report,
                disk: reporter.disk.clone(),
            };
            (life, heard)
        };
        // Who joins may be sent rows of any version that there is.
        let (view, catalog) = (self.register.view(), self.register.definitions().version);
        let counts = |(life, reporter): &(&Life, &Reporter)| {
            view.contains(life.node, life.incarnation) || reporter.report.catalog >= catalog
        };
        Facts {
            heard: self.reporters.iter().filter(counts).map(heard).collect(),
            gone: self.gone.iter().map(|(&life, (_, how))| (life, how.clone())).collect(),
            listening: self.listening(now),
        }
    }

    pub(super) fn is_fresh(&self, now: Time, life: Life) -> bool {
        let failure = self.failure_timeout();
        !self.gone.contains_key(&life)
            && self.reporters.get(&life).is_some_and(|reporter| now.since(reporter.last) < failure)
    }

    /// Tells lives that were dropped to begin anew, and second processes of one id to end.
    pub(super) fn order_stops(&mut self, now: Time) {
        let lives: Vec<Life> = self
            .reporters
            .iter()
            .filter(|(life, reporter)| reporter.told.is_none() && self.is_fresh(now, **life))
            .map(|(&life, _)| life)
            // The nodes of a removed group exit by themselves.
            .filter(|life| self.config().has_node(life.node))
            .collect();
        let is_known = self.is_known();
        for life in lives {
            if self.register.membership().was_dropped(life) {
                let reason = format!("node {} was dropped from the cluster and must restart", life.node);
                self.tell_to_stop(now, life, true, Error::new(ErrorCode::NotServing, reason));
            } else if is_of_another_cluster(&self.reporters[&life].report, self.register.view(), is_known) {
                let reason = format!(
                    "the directory of node {} has rows of another cluster '{}', created at a \
                     different time; start the node with its own directory, or with --initial to \
                     discard them",
                    life.node,
                    self.config().name
                );
                self.tell_to_stop(now, life, false, Error::new(ErrorCode::JoinRefused, reason));
            } else if self.is_second(life) {
                let reason = format!(
                    "node {} is already running; give this node a unique ID, or stop the other process",
                    life.node
                );
                self.tell_to_stop(now, life, false, Error::new(ErrorCode::JoinRefused, reason));
            } else if let Some(objection) = self.objection_to_frontends(now, life) {
                self.tell_to_stop(now, life, false, objection);
            }
        }
    }

    /// Whether an older life of the node, or the one in the view, has gone on reporting beside this one for so long
    /// that both live.
    fn is_second(&self, life: Life) -> bool {
        let view = self.register.view();
        let Some(own) = self.reporters.get(&life) else { return false };
        if view.contains(life.node, life.incarnation) {
            return false;
        }
        self.reporters.iter().any(|(&other, reporter)| {
            let is_first = view.contains(other.node, other.incarnation) || reporter.first < own.first;
            other.node == life.node
                && other != life
                && is_first
                && !self.gone.contains_key(&other)
                && !self.register.membership().was_dropped(other)
                && reporter.last.since(own.first) >= self.failure_timeout()
        })
    }

    pub(super) fn tell_to_stop(&mut self, now: Time, life: Life, restart: bool, error: Error) -> bool {
        let link = self.links.to(Endpoint::node(life.node), life.incarnation);
        let Some(link) = link.and_then(|link| self.links.get_mut(link)) else { return false };
        let order = StopOrd { life, restart, error };
        link.send_control(Kind::StopOrd, &order);
        let what = if restart { "restart" } else { "stop" };
        let text = format!("{} was ordered to {what}: {}", self.name(life.node), order.error.text);
        self.tell(Event::warning(text));
        if let Some(reporter) = self.reporters.get_mut(&life) {
            reporter.told = Some((now, order));
        }
        true
    }

    /// Says to those once more who report on as if they had not been told to stop: the order goes with its link.
    pub(super) fn repeat_stops(&mut self, now: Time) {
        for (life, reporter) in &mut self.reporters {
            let Some((told, order)) = &mut reporter.told else { continue };
            let goes_on = reporter.report.leaving.is_none() && reporter.last > *told;
            if !goes_on || now.since(*told) < TOLD_AGAIN {
                continue;
            }
            let link = self.links.to(Endpoint::node(life.node), life.incarnation);
            if let Some(link) = link.and_then(|link| self.links.get_mut(link)) {
                link.send_control(Kind::StopOrd, order);
                *told = now;
            }
        }
    }
}
