//! The inspection of lock waits, and its encoding as an inspection of locks.
//!
//! A wait is sent as a [`LockReport`] that is not granted, followed by a granted one for each blocker. Without a key, `exclusive`
//! distinguishes a table from a range.

use super::{LockReport, Subject};
use crate::ids::{PartitionId, TableId, TransactionId};

impl Subject {
    /// The worker's `WaitReport`s. Workers of release 0.1.1 report none.
    pub const LOCK_WAITS: Subject = Subject::Locks(u32::MAX);
}

/// A request that waits for a lock.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WaitReport {
    /// The lock's table.
    pub table: TableId,
    /// Its partition.
    pub partition: PartitionId,
    /// The lock.
    pub lock: AwaitedLock,
    /// The request's transaction.
    pub waiter: TransactionId,
    /// The transactions that it waits for.
    pub blockers: Vec<TransactionId>,
}

/// The lock that a request waits for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AwaitedLock {
    /// That of a row.
    Key {
        /// The encoded key.
        key: Vec<u8>,
        /// Whether it is requested exclusively.
        is_exclusive: bool,
    },
    /// That of a range of rows.
    Range,
    /// A metadata lock on the whole table.
    Table,
}

impl WaitReport {
    /// The request without its blockers.
    pub fn request(&self) -> LockReport {
        let (key, exclusive) = match &self.lock {
            AwaitedLock::Key { key, is_exclusive } => (Some(key.clone()), *is_exclusive),
            AwaitedLock::Range => (None, false),
            AwaitedLock::Table => (None, true),
        };
        LockReport {
            table: self.table,
            partition: self.partition,
            key,
            exclusive,
            granted: false,
            transaction: self.waiter,
        }
    }

    /// Its entries in [`Report::locks`](super::Report::locks).
    pub fn encode(self) -> impl Iterator<Item = LockReport> {
        let request = self.request();
        let granted = LockReport { key: None, granted: true, ..request };
        let blockers =
            self.blockers.into_iter().map(move |transaction| LockReport { transaction, ..granted.clone() });
        std::iter::once(request).chain(blockers)
    }

    /// The waits in an answer to [`Subject::LOCK_WAITS`].
    pub fn decode(locks: &[LockReport]) -> impl Iterator<Item = WaitReport> {
        locks.chunk_by(|_, next| next.granted).map(|entries| {
            let LockReport { table, partition, key, exclusive, transaction: waiter, .. } = entries[0].clone();
            let lock = match key {
                Some(key) => AwaitedLock::Key { key, is_exclusive: exclusive },
                None if exclusive => AwaitedLock::Table,
                None => AwaitedLock::Range,
            };
            let blockers = entries[1..].iter().map(|entry| entry.transaction).collect();
            WaitReport { table, partition, lock, waiter, blockers }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_survive_their_encoding() {
        let id = |number| TransactionId { number, ..TransactionId::default() };
        let key = |is_exclusive| AwaitedLock::Key { key: vec![1], is_exclusive };
        let wait = |(lock, blockers)| WaitReport {
            table: TableId(3),
            partition: PartitionId(4),
            lock,
            waiter: id(9),
            blockers: (0..blockers).map(id).collect(),
        };
        let waits =
            [(key(true), 2), (key(false), 0), (AwaitedLock::Range, 1), (AwaitedLock::Table, 1)].map(wait);
        let entries: Vec<_> = waits.clone().into_iter().flat_map(WaitReport::encode).collect();
        assert_eq!(WaitReport::decode(&entries).collect::<Vec<_>>(), waits);
    }
}
