//! Clients' requests that wait for the decision on write sets.

use std::collections::BTreeMap;

use twofold_proto::{links::LinkId, message::Kind};

use crate::worker::Worker;

/// A client's read or step of a scan that waits for write sets which may be committed already.
#[derive(Debug)]
pub(in crate::worker) struct Observer {
    pub client: LinkId,
    pub kind: Kind,
    /// The snapshot of a step of a query scan.
    pub pin: Option<u64>,
    pub body: Vec<u8>,
    /// How many of them are undecided.
    pub left: usize,
}

/// By ticket. Each counts as an open request of its client.
#[derive(Debug, Default)]
pub(in crate::worker) struct Observers {
    waiting: BTreeMap<u64, Observer>,
}

impl Observers {
    #[inline]
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    pub fn bodies_of(&self, kind: Kind) -> impl Iterator<Item = &[u8]> {
        self.waiting.values().filter(move |observer| observer.kind == kind).map(|observer| &observer.body[..])
    }
}

impl Worker {
    pub(super) fn observe(&mut self, observer: Observer) -> u64 {
        let ticket = self.cx.ticket();
        self.cx.peers.opened(observer.client, 1);
        self.observers.waiting.insert(ticket, observer);
        ticket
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
        let ticket =
            self.observe(Observer { client, kind, pin, body: body.to_vec(), left: write_sets.len() });
        for slot in write_sets {
            self.write_sets.observe(slot, ticket);
        }
    }

    /// Notes that one of an observer's write sets is decided. Returns the observer if that was its last.
    pub(in crate::worker) fn count_down(&mut self, ticket: u64) -> Option<Observer> {
        let left = &mut self.observers.waiting.get_mut(&ticket)?.left;
        if *left > 1 {
            *left -= 1;
            return None;
        }
        let observer = self.observers.waiting.remove(&ticket)?;
        self.cx.peers.ended(observer.client, 1);
        Some(observer)
    }
}
