//! The system restarts that can follow a power loss.

use super::{ClosedEpochs, Epoch, Outcome, Record, Role, Rule, State};

impl ClosedEpochs {
    /// The latest epoch that a node's disk can restore.
    fn restorable(&self, state: &State, node: usize) -> Epoch {
        let flushed = state.nodes[node].flushed;
        if self.obeys(Rule::RestartFromClosed) {
            flushed.closed.max(flushed.complete)
        } else {
            flushed.complete
        }
    }

    /// Each possible cut, with each eligible node that can load it.
    ///
    /// Any eligible node can be the only one of its group to return. The cuts are therefore the marks of eligible nodes that
    /// some node of each group has reached.
    fn loads(&self, state: &State) -> impl Iterator<Item = (Epoch, usize)> {
        let eligible = self.members(state.view, Role::Up);
        let best = |group| {
            let nodes = eligible.clone().filter(|&node| self.group(node) == group);
            nodes.map(|node| self.restorable(state, node)).max().expect("a group has an `up` member")
        };
        let latest = best(0).min(best(1));
        let cuts =
            eligible.clone().map(|node| self.restorable(state, node)).filter(move |&cut| cut <= latest);
        cuts.flat_map(move |cut| {
            eligible
                .clone()
                .filter(move |&node| self.restorable(state, node) >= cut)
                .map(move |node| (cut, node))
        })
    }

    /// Whether a node that loads up to `cut` has a transaction's row.
    fn restores(state: &State, cut: Epoch, node: usize, index: usize) -> bool {
        let node = &state.nodes[node];
        matches!(node.records[index], Record::Committed(epoch) if epoch <= cut) && !node.is_late[index]
    }

    fn writes_at(&self, index: usize, node: usize) -> bool {
        self.scenario.transactions[index].groups.contains(&self.group(node))
    }

    /// Whether every restart restores a transaction, on all its replicas.
    pub(super) fn survives(&self, state: &State, index: usize) -> bool {
        self.loads(state)
            .all(|(cut, node)| !self.writes_at(index, node) || Self::restores(state, cut, node, index))
    }

    /// Whether each node restores exactly the commits up to the cut, and those include all that they read.
    pub(super) fn restarts_are_consistent(&self, state: &State) -> bool {
        self.loads(state).all(|(cut, node)| {
            let is_in_cut = |index: usize| matches!(state.transactions[index].outcome, Some(Outcome::Committed(epoch)) if epoch <= cut);
            (0..self.scenario.transactions.len()).filter(|&index| self.writes_at(index, node)).all(|index| {
                let mut sources = state.transactions[index].read_from.into_iter().flatten();
                Self::restores(state, cut, node, index) == is_in_cut(index)
                    && (!is_in_cut(index) || sources.all(|source| is_in_cut(source.into())))
            })
        })
    }
}
