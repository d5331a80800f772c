//! The configurations that the tests explore. Each is small, and stresses one part of the protocol.

use super::{
    Epoch, NODES,
    Role::{self, Absent, Ready, Syncing, Up},
    Transaction, View,
};

/// The nodes, views and transactions of one check.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The group of each node.
    pub(super) groups: [usize; NODES],
    /// The views, in order. Each may come at any time that the membership protocol allows.
    pub(super) views: Vec<View>,
    /// Each starts when the one before it has an outcome, which may be long before a flush.
    pub(super) transactions: Vec<Transaction>,
    /// Whether a client reads a row outside a transaction.
    pub(super) has_read: bool,
    /// Whether epochs also become complete and durable.
    pub(super) completes: bool,
    /// Whether the flush of `Closed` is a step of its own.
    pub(super) flushes_late: bool,
    /// The epoch that no worker leaves.
    pub(super) last_epoch: Epoch,
    /// Whether group 1 takes steps. If not, it has no transactions, and its disk has every epoch.
    pub(super) has_second_group: bool,
}

const FIRST: Transaction = Transaction { groups: &[0], is_durable: true };
const SECOND: Transaction = Transaction { groups: &[1], is_durable: true };
const BOTH: Transaction = Transaction { groups: &[0, 1], is_durable: true };
const IN_MEMORY: Transaction = Transaction { groups: &[0], is_durable: false };

/// A view with this primary in group 0. Node 3 is the primary of group 1.
fn view(roles: [Role; NODES], primary: usize) -> View {
    View { roles, primaries: [primary, 3] }
}

impl Scenario {
    fn new(views: &[View], transactions: &[Transaction]) -> Self {
        Scenario {
            groups: [0, 0, 0, 1],
            views: views.to_vec(),
            transactions: transactions.to_vec(),
            has_read: false,
            completes: false,
            flushes_late: false,
            last_epoch: 2,
            has_second_group: transactions.iter().any(|transaction| transaction.groups.contains(&1)),
        }
    }

    /// Two groups of two nodes. A `memory` commit, a transaction in both groups and one in the second each read the last one's row.
    pub fn dependent() -> Self {
        Scenario { groups: [0, 0, 1, 1], ..Self::new(&[view([Up; NODES], 0)], &[IN_MEMORY, BOTH, SECOND]) }
    }

    /// A read outside a transaction, beside a `memory` commit and a transaction in both groups. Two epochs end.
    pub fn read() -> Self {
        let views = [view([Up, Up, Absent, Up], 0)];
        Scenario {
            has_read: true,
            flushes_late: true,
            last_epoch: 3,
            ..Self::new(&views, &[IN_MEMORY, BOTH])
        }
    }

    /// Two groups of two nodes and a transaction in both. A primary is removed, and runs on without knowing it.
    pub fn failover() -> Self {
        let views = [view([Up; NODES], 0), view([Absent, Up, Up, Up], 1)];
        Scenario { groups: [0, 0, 1, 1], ..Self::new(&views, &[BOTH]) }
    }

    /// The primary or the backup is removed, beside a `memory` commit and a transaction that depends on it.
    pub fn dependent_failover(survivor: usize) -> Self {
        let mut roles = [Absent, Absent, Absent, Up];
        roles[survivor] = Up;
        let views = [view([Up, Up, Absent, Up], 0), view(roles, survivor)];
        Scenario { completes: true, ..Self::new(&views, &[IN_MEMORY, BOTH]) }
    }

    /// A group of three loses its primary, so that a backup remains beside the successor.
    pub fn three_replicas() -> Self {
        Self::new(&[view([Up; NODES], 0), view([Absent, Up, Up, Up], 1)], &[FIRST])
    }

    /// An empty node joins a group of one. An unrelated view comes while it copies.
    pub fn join() -> Self {
        let views = [Absent, Syncing, Syncing, Ready, Up].map(|role| view([role, Up, Absent, Up], 1));
        Scenario { completes: true, last_epoch: 3, ..Self::new(&views, &[FIRST]) }
    }

    /// The primary is removed, rejoins from its disk and becomes primary again.
    pub fn rejoin() -> Self {
        let steps = [(Up, 0), (Absent, 1), (Syncing, 1), (Ready, 1), (Up, 0)];
        let views = steps.map(|(role, primary)| view([role, Up, Absent, Up], primary));
        Scenario { completes: true, last_epoch: 3, ..Self::new(&views, &[FIRST]) }
    }
}
