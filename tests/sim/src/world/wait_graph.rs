//! The true wait-for graph of all workers over time, by which deadlock detection is checked.

use std::collections::{BTreeMap, BTreeSet};

use twofold_datanode::worker::{Observed, WaitEdge};
use twofold_proto::{
    ids::{Endpoint, WorkerId},
    message::LockWait,
    time::{Duration, Time},
};

use super::{MachineId, World};

/// How long a deadlock may last in a run without faults.
const DEADLOCK_MAX: Duration = Duration::from_millis(100);

/// An edge, with the worker where it waits.
type Edge = (Endpoint, WaitEdge);

#[derive(Debug, Default)]
pub(super) struct WaitGraph {
    /// The first and last step at which each edge may have existed.
    steps: BTreeMap<Edge, (u64, u64)>,
    /// The current edges, and since when they exist. Those of dead workers stay.
    current: BTreeMap<Edge, Time>,
}

impl WaitGraph {
    /// Whether all edges of a cycle existed at one moment.
    fn has_had(&self, cycle: &[LockWait]) -> bool {
        let (mut first, mut last) = (0, u64::MAX);
        for (wait, next) in cycle.iter().zip(cycle.iter().cycle().skip(1)) {
            let edge = WaitEdge { waiter: wait.transaction, number: wait.number, blocker: next.transaction };
            let Some(&(from, to)) = self.steps.get(&(wait.worker, edge)) else { return false };
            (first, last) = (first.max(from), last.min(to));
        }
        first <= last
    }
}

impl World {
    /// Records a worker's waits after a step, and panics if it has aborted a victim that was in no cycle.
    pub(super) fn observe_waits(&mut self, id: MachineId, before: &[WaitEdge], observed: &Observed) {
        if before == observed.edges && observed.earlier_edges.is_empty() && observed.cycles.is_empty() {
            return;
        }
        let (worker, step) = (Endpoint::new(id.node, WorkerId(id.index as u16 - 1)), self.trace.steps);
        let graph = &mut self.waits;
        for &edge in
            before.iter().chain(&observed.earlier_edges).filter(|edge| !observed.edges.contains(edge))
        {
            graph.steps.entry((worker, edge)).or_insert((step, step)).1 = step;
            graph.current.remove(&(worker, edge));
        }
        for &edge in observed.edges.iter().filter(|edge| !before.contains(edge)) {
            graph.steps.entry((worker, edge)).or_insert((step, step)).1 = u64::MAX;
            graph.current.insert((worker, edge), self.now);
        }
        for cycle in &observed.cycles {
            assert!(
                self.waits.has_had(cycle),
                "{id} aborts the victim of a cycle that never existed: {cycle:?}"
            );
            if cycle.iter().any(|wait| wait.worker.node != id.node) {
                self.mark("a deadlock spanned several nodes");
            }
            if cycle.len() > 2 {
                self.mark("a deadlock had more than two transactions");
            }
        }
    }

    /// Panics if a deadlock has lasted for too long. It holds only without faults.
    pub fn check_deadlocks(&self) {
        let old = self.waits.current.iter().filter(|(_, since)| self.now.since(**since) > DEADLOCK_MAX);
        let mut edges: Vec<WaitEdge> = old.map(|((_, edge), _)| *edge).collect();
        while !edges.is_empty() {
            let (waiters, count): (BTreeSet<_>, _) =
                (edges.iter().map(|edge| edge.waiter).collect(), edges.len());
            edges.retain(|edge| waiters.contains(&edge.blocker));
            assert!(edges.len() < count, "a deadlock has lasted for {DEADLOCK_MAX:?}: {edges:?}");
        }
    }
}
