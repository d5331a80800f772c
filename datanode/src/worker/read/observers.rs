//! Clients' requests that wait for the decision on write sets.

use std::collections::BTreeMap;

use twofold_proto::{link::links::LinkId, message::Kind};

use super::snapshot::SnapshotRef;
use crate::worker::{context::Context, replica::WriteSets};

/// A client's read or step of a scan that waits for write sets which may be committed already.
#[derive(Debug)]
pub(in crate::worker) struct Observer {
    pub client: LinkId,
    pub kind: Kind,
    /// The snapshot of a step of a query scan.
    pub snapshot: Option<SnapshotRef>,
    pub body: Vec<u8>,
    /// How many of them are undecided.
    pub left: usize,
}

/// An observer counts as one more open request for each so many bytes, so that the limits on those also bound its memory.
const BYTES_PER_REQUEST: usize = 256;

impl Observer {
    fn requests(&self) -> usize {
        1 + self.body.len() / BYTES_PER_REQUEST
    }
}

/// By ticket. They count as open requests of their clients.
#[derive(Debug, Default)]
pub(in crate::worker) struct Observers {
    waiting: BTreeMap<u64, Observer>,
    requests: usize,
}

impl Observers {
    #[inline]
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// The open requests that they count as.
    #[inline]
    pub fn requests(&self) -> usize {
        self.requests
    }

    pub fn bodies_of(&self, kind: Kind) -> impl Iterator<Item = &[u8]> {
        self.waiting.values().filter(move |observer| observer.kind == kind).map(|observer| &observer.body[..])
    }

    pub(super) fn observe(&mut self, cx: &mut Context, observer: Observer) -> u64 {
        let ticket = cx.ticket();
        cx.peers.opened(observer.client, observer.requests());
        self.requests += observer.requests();
        self.waiting.insert(ticket, observer);
        ticket
    }

    /// Handles a request when these write sets are decided. A direct read is declined instead.
    pub(super) fn observe_all(
        &mut self,
        cx: &mut Context,
        write_sets: &mut WriteSets,
        client: LinkId,
        (kind, snapshot, body): (Kind, Option<SnapshotRef>, &[u8]),
        slots: Vec<u32>,
    ) {
        if cx.direct.is_active() {
            return;
        }
        let ticket =
            self.observe(cx, Observer { client, kind, snapshot, body: body.to_vec(), left: slots.len() });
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
        cx.peers.ended(observer.client, observer.requests());
        self.requests -= observer.requests();
        Some(observer)
    }
}
