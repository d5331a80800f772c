//! Facts that the simulator checks a worker by: its lock waits, its deadlock victims and the work that it has done.

use twofold_proto::{
    ids::TransactionId,
    message::{LockWait, WriteSetHeader},
};

use super::{Worker, context::Context, participant::ParticipantState};

/// An edge of the wait-for graph.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct WaitEdge {
    /// The transaction that waits.
    pub waiter: TransactionId,
    /// Identifies its wait at the worker.
    pub number: u64,
    /// A transaction that it waits for.
    pub blocker: TransactionId,
}

/// What has happened since the last [`Worker::take_observed`].
#[derive(Debug, Default)]
pub struct Observed {
    /// The current edges.
    pub edges: Vec<WaitEdge>,
    /// The edges that existed when a cycle was being confirmed. They may have gone since.
    pub earlier_edges: Vec<WaitEdge>,
    /// The cycles whose last member was aborted.
    pub cycles: Vec<Vec<LockWait>>,
    /// Lock table operations and applied rows. They are counted independently of the estimates that pace the worker.
    pub work: u64,
}

impl Worker {
    /// Returns the observations since the last call.
    pub fn take_observed(&mut self) -> Observed {
        self.cx.observed.work += self.participant.take_lock_operations();
        self.cx.observed.edges = wait_edges(&self.cx, &self.participant);
        std::mem::take(&mut self.cx.observed)
    }
}

impl Context {
    pub fn note_confirmed(&mut self, header: &WriteSetHeader) {
        self.confirmed.0 += 1;
        self.confirmed.1.insert(header.partition, (header.number, self.membership.view().number));
    }
}

pub(super) fn record_waits(cx: &mut Context, participant: &ParticipantState) {
    let edges = wait_edges(cx, participant);
    cx.observed.earlier_edges.extend(edges);
}

fn wait_edges(cx: &Context, participant: &ParticipantState) -> Vec<WaitEdge> {
    let mut edges = Vec::new();
    for slot in participant.lock_waits().slots() {
        let LockWait { transaction: waiter, number, .. } =
            participant.lock_wait(cx, slot).expect("it has a deadline");
        let blockers =
            participant.awaited(slot).into_iter().filter_map(|blocker| participant.locals().get(blocker));
        edges.extend(blockers.map(|blocker| WaitEdge { waiter, number, blocker: blocker.id }));
    }
    edges
}
