//! Decides which snapshot a scan reads, and which locks it takes.

use std::rc::Rc;

use twofold_cluster_client::request::Isolation;
use twofold_proto::{message::WhenLocked, operation::LockMode};

use super::{Backend, Consistency, Env, Snapshot};
use crate::{
    error::SqlError,
    plan::{query::Footprint, tree::Scan},
};

/// How rows are read by key.
#[derive(Clone)]
pub(super) struct ReadMode {
    pub lock: LockMode,
    pub when_locked: WhenLocked,
    /// The source of the rows that the transaction has not written. Without it, the latest rows are read.
    pub snapshot: Option<Rc<dyn Snapshot>>,
}

impl ReadMode {
    /// The latest rows, locked for a write.
    pub const EXCLUSIVE: ReadMode =
        ReadMode { lock: LockMode::Exclusive, when_locked: WhenLocked::Wait, snapshot: None };
}

/// The rows that a scan covers. A small extent can be consistent without a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Extent {
    /// At most one row, by its primary key.
    Row,
    /// One value of a unique index, or a batch of keys in one partition.
    Lookup,
    /// A scan of one partition. Each of its replies shows one moment.
    Partition,
    /// Anything else.
    Wide,
}

/// Whether the transaction locks what a statement reads without a locking clause.
pub(super) fn locks_plain_reads(backend: &dyn Backend, is_write: bool) -> bool {
    backend.transaction().is_some_and(|open| {
        open.isolation == Isolation::Serializable
            || is_write && backend.consistency() == Consistency::Transaction
    })
}

/// Whether an autocommit statement needs a transaction from its start, to hold the locks of its locking clauses.
pub(super) fn needs_transaction(backend: &dyn Backend, footprint: &Footprint) -> bool {
    footprint.has_locking_reads
        && backend.transaction().is_none()
        && match backend.consistency() {
            Consistency::Latest => false,
            Consistency::Statement => footprint.is_write || footprint.avoids_waits,
            Consistency::StrictStatement | Consistency::Transaction => true,
        }
}

impl Env<'_> {
    pub(super) fn locks_plain_reads(&self) -> bool {
        locks_plain_reads(self.backend, self.footprint.is_write && !self.is_dry())
    }

    /// The lock on the ranges that a scan searches, which prevents phantoms.
    pub(super) fn range_lock(&self, scan: &Scan) -> LockMode {
        let (consistency, locks_all) = (self.backend.consistency(), self.locks_plain_reads());
        match scan.lock {
            _ if scan.when_locked == WhenLocked::Skip => LockMode::None,
            LockMode::Exclusive if locks_all && consistency != Consistency::Latest => LockMode::Exclusive,
            _ if locks_all => LockMode::Shared,
            lock if consistency == Consistency::Transaction => lock,
            _ => LockMode::None,
        }
    }

    /// How a scan reads the latest rows by key.
    pub(super) fn latest(&self, scan: &Scan) -> ReadMode {
        let least = if self.locks_plain_reads() { LockMode::Shared } else { LockMode::None };
        ReadMode { lock: scan.lock.max(least), when_locked: scan.when_locked, snapshot: None }
    }

    /// Whether a scan keeps locks on the rows that it returns.
    pub(super) fn locks_rows(&self, scan: &Scan) -> bool {
        scan.lock != LockMode::None && (self.in_transaction() || scan.returns_key())
    }

    /// Whether a scan without a locking clause must show the same moment as the statement's other reads.
    pub(super) fn is_consistent(&self) -> bool {
        self.backend.consistency() != Consistency::Latest && !self.locks_plain_reads() && !self.is_dry()
    }

    /// Whether a consistent scan needs no snapshot, provided that one reply completes it.
    pub(super) fn may_skip_snapshot(&self, extent: Extent) -> bool {
        self.footprint.is_single_read
            && match (self.backend.consistency(), extent) {
                (Consistency::Transaction, _) | (_, Extent::Wide) => false,
                (_, Extent::Row | Extent::Partition) => true,
                (Consistency::StrictStatement, _) => false,
                (_, Extent::Lookup) => true,
            }
    }

    /// The statement's snapshot. The first call opens it.
    pub(super) async fn snapshot(&mut self) -> Result<Rc<dyn Snapshot>, SqlError> {
        if let Some(snapshot) = &self.snapshot {
            return Ok(snapshot.clone());
        }
        let snapshot = self.backend.snapshot(self.footprint.tables).await?;
        Ok(self.snapshot.insert(snapshot).clone())
    }
}
