//! Clients' requests that wait for the decision on write sets.

use std::collections::BTreeMap;

use twofold_proto::{links::LinkId, message::Kind};

use crate::worker::{context::Context, replica::WriteSets};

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

    pub(super) fn observe(&mut self, cx: &mut Context, observer: Observer) -> u64 {
        let ticket = cx.ticket();
        cx.peers.opened(observer.client, 1);
        self.waiting.insert(ticket, observer);
        ticket
    }

    /// Handles a request when these write sets are decided.
    pub(super) fn observe_all(
        &mut self,
        cx: &mut Context,
        write_sets: &mut WriteSets,
        client: LinkId,
        (kind, pin, body): (Kind, Option<u64>, &[u8]),
        slots: Vec<u32>,
    ) {
        let ticket = self.observe(cx, Observer { client, kind, pin, body: body.to_vec(), left: slots.len() });
        for slot in slots {
            write_sets.observe(slot, ticket);
        }
    }

    /// Notes that one of an observer's write sets is decided. Returns the observer if that was its last.
    pub fn count_down(&mut self, cx: &mut Context, ticket: u64) -> Option<Observer> {
        let left = &mut self.waiting.get_mut(&ticket)?.left;
        if *left > 1 {
            *left -= 1;
            return None;
        }
        let observer = self.waiting.remove(&ticket)?;
        cx.peers.ended(observer.client, 1);
        Some(observer)
    }
}
