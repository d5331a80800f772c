//! What people ask of the cluster as a whole: all workers are asked at once, again and again until they have told all. Who does not
//! answer for a second is left out.

use std::collections::{BTreeMap, BTreeSet};

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Endpoint, NodeId},
    link::links::LinkId,
    message::{InspectConf, InspectReq, Kind, Report, Subject},
    time::{Duration, Time},
};

use super::{Client, NEVER, cluster::Peer};
use crate::request::{Answer, Inspected};

/// How long a worker may take for an answer.
const PATIENCE: Duration = Duration::from_secs(1);
/// Questions under way, and bytes of the answers to one.
const INSPECTIONS_MAX: usize = 16;
const REPORT_BYTES_MAX: usize = 32 << 20;

/// A question under way.
#[derive(Debug)]
struct Inspection {
    token: u64,
    deadline: Time,
    /// Workers that have more to tell, by their links.
    asked: BTreeMap<LinkId, Endpoint>,
    bytes: usize,
    inspected: Box<Inspected>,
}

/// Questions under way, by number.
#[derive(Debug, Default)]
pub(super) struct Inspections {
    /// The Redis keys that each worker has last reported as expired, and their sum.
    expired_keys: (BTreeMap<Endpoint, u64>, u64),
    open: BTreeMap<u32, Inspection>,
    next: u32,
}

impl Inspections {
    pub fn note_expired_keys(&mut self, worker: Endpoint, count: u64) {
        let (by_worker, sum) = &mut self.expired_keys;
        by_worker.insert(worker, count);
        *sum = by_worker.values().fold(0, |sum, count| count.saturating_add(sum));
    }

    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// When somebody has taken too long.
    pub fn due(&self) -> Time {
        self.open.values().map(|inspection| inspection.deadline).min().unwrap_or(NEVER)
    }
}

impl Client {
    /// The Redis keys that workers have deleted after their expiry, as of their last reports of evictions.
    #[inline]
    pub fn expired_keys(&self) -> u64 {
        self.inspections.expired_keys.1
    }

    pub(super) fn submit_inspection(&mut self, token: u64, subject: Option<Subject>) {
        let Some(config) = self.cluster.config.clone().filter(|_| self.is_ready()) else {
            let error = Error::new(ErrorCode::NotServing, "the cluster state is not known yet");
            return self.answer_error(token, error);
        };
        if self.inspections.open.len() >= INSPECTIONS_MAX {
            let text =
                format!("{INSPECTIONS_MAX} cluster status requests are already in flight on this client");
            return self.answer_error(token, Error::new(ErrorCode::Overloaded, text));
        }

        let request = self.inspections.next;
        self.inspections.next = request.wrapping_add(1);
        let (mut management, mut asked) = (BTreeSet::<NodeId>::new(), BTreeMap::new());
        let mut reports = BTreeMap::new();
        for (&id, peer) in &self.peers {
            let Some(link) = self.links.get_mut(id) else { continue };
            match (peer, subject) {
                (Peer::Management, _) if link.is_connected() => drop(management.insert(link.peer().node)),
                (Peer::Worker { .. }, Some(subject)) => {
                    reports.insert(link.peer(), None);
                    if link.is_connected() {
                        link.send_control(Kind::InspectReq, &InspectReq { request, subject });
                        asked.insert(id, link.peer());
                    }
                }
                _ => {}
            }
        }
        let inspected = Box::new(Inspected {
            own: self.setup.own.node,
            config,
            view: self.cluster.view.clone(),
            management: management.into_iter().collect(),
            reports,
        });
        let inspection = Inspection { token, deadline: self.now + PATIENCE, asked, bytes: 0, inspected };
        self.inspections.open.insert(request, inspection);
        self.end_inspections();
    }

    /// What a worker tells (`InspectConf`), in so many bytes.
    pub(super) fn on_inspect_conf(&mut self, id: LinkId, conf: InspectConf, bytes: usize) {
        let InspectConf { request, rest, report } = conf;
        let inspection = self.inspections.open.get_mut(&request);
        // It may have taken too long.
        let Some(inspection) = inspection.filter(|inspection| inspection.asked.contains_key(&id)) else {
            return;
        };
        let Some(link) = self.links.get_mut(id) else { return };
        inspection.bytes += bytes;
        if inspection.bytes > REPORT_BYTES_MAX {
            let text = format!("the data nodes' reports exceed the limit of {REPORT_BYTES_MAX} bytes");
            let token = inspection.token;
            self.inspections.open.remove(&request);
            return self.answer_error(token, Error::new(ErrorCode::TooLarge, text));
        }
        let told = inspection.inspected.reports.entry(link.peer()).or_default();
        told.get_or_insert_with(Report::default).extend(report);
        match rest {
            Some(subject) => {
                inspection.deadline = self.now + PATIENCE;
                link.send_control(Kind::InspectReq, &InspectReq { request, subject });
            }
            None => drop(inspection.asked.remove(&id)),
        }
        self.end_inspections();
    }

    pub(super) fn tick_inspections(&mut self) {
        if self.inspections.due() <= self.now {
            self.end_inspections();
        }
    }

    /// Answers those questions to which nobody has more to say, or has taken too long.
    fn end_inspections(&mut self) {
        let now = self.now;
        let is_over =
            |_: &u32, inspection: &mut Inspection| inspection.asked.is_empty() || inspection.deadline <= now;
        let over: Vec<Inspection> =
            self.inspections.open.extract_if(.., is_over).map(|(_, inspection)| inspection).collect();
        for Inspection { token, asked, mut inspected, .. } in over {
            // What is not all there would be taken for all.
            inspected.reports.extend(asked.into_values().map(|worker| (worker, None)));
            self.answer(token, Answer::Inspected(inspected));
        }
    }
}
