//! Clients' requests that wait for the decision on write sets.

use twofold_proto::{ids::TransactionId, links::LinkId, message::Kind};

use crate::worker::{
    Worker,
    participant::{Blocker, Owner, Wait},
};

/// What waits for write sets of transactions that may be committed already.
#[derive(Debug)]
pub(in crate::worker) enum Observer {
    /// A client's read or step of a scan, until so many write sets are decided.
    /// `pin` is the snapshot of a step of a query scan.
    Request { client: LinkId, kind: Kind, pin: Option<u64>, body: Vec<u8>, left: usize },
    /// A statement, until the first of its blockers has gone. That one has the ticket.
    Statement { slot: u32, transaction: TransactionId, blockers: Vec<(Blocker, Option<Owner>)> },
}

impl Observer {
    /// The client that waits.
    fn client(&self) -> Option<LinkId> {
        match self {
            Observer::Request { client, .. } => Some(*client),
            Observer::Statement { .. } => None,
        }
    }
}

impl Worker {
    pub(in crate::worker) fn observe(&mut self, observer: Observer) -> u64 {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        if let Some(client) = observer.client() {
            self.opened(client);
        }
        self.observers.insert(ticket, observer);
        ticket
    }

    /// What an observer waited for has happened, once.
    pub(in crate::worker) fn on_observed(&mut self, ticket: u64) {
        match self.observers.get_mut(&ticket) {
            None => return,
            Some(Observer::Request { left, .. }) if *left > 1 => return *left -= 1,
            Some(_) => {}
        }
        let observer = self.observers.remove(&ticket).expect("just seen");
        if let Some(client) = observer.client() {
            self.ended(client);
        }
        match observer {
            Observer::Statement { slot, transaction, .. } => {
                self.resume(slot, transaction, Wait::Decision(ticket));
            }
            Observer::Request { client, kind: Kind::QueryReq, pin, body, .. } => {
                self.query_scans.resume(client, pin, body)
            }
            Observer::Request { client, kind, pin, body, .. } => {
                self.repeat_request(client, kind, pin, &body)
            }
        }
    }

    /// Handles a request when these write sets are decided.
    pub(super) fn observe_all(
        &mut self,
        client: LinkId,
        kind: Kind,
        pin: Option<u64>,
        body: &[u8],
        write_sets: Vec<u32>,
    ) {
        let ticket = self.observe(Observer::Request {
            client,
            kind,
            pin,
            body: body.to_vec(),
            left: write_sets.len(),
        });
        for slot in write_sets {
            self.write_sets.get_mut(slot).expect("open").interest().observers.insert(ticket);
        }
    }
}
