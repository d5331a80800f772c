//! Ends the sessions of API nodes that have failed. See "Failure of an API node" in `docs/internals/membership.md`.

use std::collections::BTreeMap;

use twofold_proto::{
    ids::Incarnation,
    limits::WORKERS_MAX,
    link::links::LinkId,
    message::control,
    time::{Duration, Time},
    wire::Malformed,
};

use crate::worker::Worker;

/// An API node without a heartbeat for this long has failed. Its locks end just before the default lock wait timeout.
const SILENCE_MAX: Duration = Duration::from_millis(4800);
/// After an exit notice, the time in which a node that still runs would have connected again.
const RECONNECT_TIME: Duration = Duration::from_millis(250);
/// How long an exit notice counts. It may only have meant a broken connection to the management node.
const NOTICE_LIFETIME: Duration = Duration::from_secs(2);
/// A longer time between two checks is this worker's own pause, in which it could hear nobody.
const PAUSE_MIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct ApiNode {
    /// The sessions of its threads.
    sessions: Vec<Incarnation>,
    heard: Time,
    /// When a management node last reported that its connection had closed.
    reported: Option<Time>,
}

/// The API nodes that send heartbeats, by the session that sends them.
#[derive(Debug, Default)]
pub(in crate::worker) struct ApiNodes {
    all: BTreeMap<Incarnation, ApiNode>,
    checked: Time,
}

impl ApiNodes {
    /// Whether a session belongs to an API node that has not failed. It then outlasts the loss of its own connection.
    pub fn covers(&self, session: Incarnation) -> bool {
        self.all.iter().any(|(own, node)| *own == session || node.sessions.contains(&session))
    }
}

impl Worker {
    pub(in crate::worker) fn on_heartbeat(&mut self, client: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let sessions: Vec<Incarnation> = control(body)?;
        let sender = self.cx.links.get(client).map(|link| link.peer().node);
        let is_api_node = sender.is_some_and(|node| self.cx.config.api_node(node).is_some());
        if !is_api_node || sessions.len() > WORKERS_MAX.into() {
            return Err(Malformed("heartbeat of a client"));
        }
        let node = ApiNode { sessions, heard: self.cx.now, reported: None };
        self.api_nodes.all.insert(self.cx.session(client), node);
        Ok(())
    }

    /// Notes that a management node has lost its connection to the session that sends an API node's heartbeats.
    pub fn note_exit_notice(&mut self, now: Time, session: Incarnation) {
        if let Some(node) = self.api_nodes.all.get_mut(&session) {
            node.reported = Some(now);
        }
    }

    pub(in crate::worker) fn drop_failed_api_nodes(&mut self) {
        let (now, peers) = (self.cx.now, &self.cx.peers);
        let has_paused = now.since(std::mem::replace(&mut self.api_nodes.checked, now)) > PAUSE_MIN;
        if has_paused {
            self.api_nodes.all.values_mut().for_each(|node| node.heard = now);
        }
        let has_failed = |session: &Incarnation, node: &mut ApiNode| {
            let lost = || peers.client(peers.link_of(*session)?)?.lost;
            let has_exited = node.reported.is_some_and(|at| now.since(at) < NOTICE_LIFETIME)
                && lost().is_some_and(|at| now.since(at) >= RECONNECT_TIME);
            has_exited || now.since(node.heard) >= SILENCE_MAX
        };
        for (own, node) in self.api_nodes.all.extract_if(.., has_failed).collect::<Vec<_>>() {
            for session in node.sessions.into_iter().chain([own]) {
                if let Some(link) = self.cx.peers.link_of(session) {
                    self.drop_client(link);
                }
            }
        }
    }
}
