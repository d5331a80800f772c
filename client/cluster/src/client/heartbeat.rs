//! The heartbeats by which an API node keeps the sessions of its threads alive. See "Failure of an API node" in
//! `docs/internals/membership.md`.

use twofold_proto::{
    ids::Incarnation,
    message::Kind,
    time::{Duration, Time},
};

use super::{Client, NEVER, cluster::Peer};

const INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct Heartbeats {
    sessions: Vec<Incarnation>,
    pub due: Time,
}

impl Default for Heartbeats {
    fn default() -> Heartbeats {
        Heartbeats { sessions: Vec::new(), due: NEVER }
    }
}

impl Heartbeats {
    #[inline]
    pub fn are_sent(&self) -> bool {
        !self.sessions.is_empty()
    }
}

impl Client {
    /// The session of its transactions.
    pub fn session(&self) -> Incarnation {
        self.setup.incarnation
    }

    /// Sends heartbeats for this session too. Workers end it when they stop, and keep it while they go on. A client that
    /// sends heartbeats must run no requests.
    pub fn send_heartbeats_for(&mut self, session: Incarnation) {
        self.heartbeats.sessions.push(session);
        self.hasten_heartbeat();
    }

    /// Makes the next heartbeat due at once, if this client sends any.
    pub(super) fn hasten_heartbeat(&mut self) {
        if self.heartbeats.are_sent() {
            self.heartbeats.due = self.now;
        }
    }

    pub(super) fn tick_heartbeats(&mut self) {
        if self.heartbeats.due > self.now {
            return;
        }
        self.heartbeats.due = self.now + INTERVAL;
        for (&id, _) in self.peers.iter().filter(|(_, peer)| matches!(peer, Peer::Worker { .. })) {
            if let Some(link) = self.links.get_mut(id).filter(|link| link.is_connected()) {
                link.send_control(Kind::HeartbeatReq, &self.heartbeats.sessions);
            }
        }
    }
}
