//! Decides which snapshot a scan reads, and which locks it takes.

use std::rc::Rc;

use twofold_cluster_client::request::Isolation;
use twofold_expr::{error::SqlError, expression::tree::Expr};
use twofold_proto::{
    error::ErrorCode,
    message::WhenLocked,
    operation::{LockMode, locking_scan::Contended, metadata_lock::Intent},
};
use twofold_sql_bind::rewrite::conditions::contains;
use twofold_sql_plan::{operators::Scan, statement::Footprint};

use super::{Consistency, Env, Snapshot, backend::Backend};

/// How rows are read by key.
#[derive(Clone)]
pub(super) struct ReadMode {
    pub lock: LockMode,
    pub when_locked: WhenLocked,
    pub intent: Intent,
    /// The source of the rows that the transaction has not written. Without it, the latest rows are read.
    pub snapshot: Option<Rc<dyn Snapshot>>,
}

impl ReadMode {
    /// The latest rows, locked for a write.
    pub const EXCLUSIVE: ReadMode = ReadMode {
        lock: LockMode::Exclusive,
        when_locked: WhenLocked::Wait,
        intent: Intent::Any,
        snapshot: None,
    };
}

/// The rows that a scan covers. A small extent can be consistent without a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Extent {
    /// At most one row, by its primary key or by a unique value.
    Row,
    /// A batch of keys in one partition.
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
    footprint.has_locking_reads && backend.transaction().is_none()
}

/// Whether a scan keeps the lock on a key that it looks up and that has no row, at any isolation level.
pub(super) fn locks_missing_keys(scan: &Scan) -> bool {
    scan.lock == LockMode::Exclusive && !scan.returns_key()
}

/// Whether a read with [`Intent::Candidate`] has stopped waiting, so that its scan must look for the row again.
pub(super) fn is_dismissal(error: &SqlError) -> bool {
    error.failure.as_ref().is_some_and(|failure| failure.error.code == ErrorCode::ConditionFalse)
}

/// Whether one of a scan's conditions only compares such columns with values, so that InnoDB could serve it from an index.
pub(super) fn is_index_condition(scan: &Scan, condition: &Expr, is_usable: impl Fn(u16) -> bool) -> bool {
    !contains(condition, &|part| match part {
        Expr::Column(at, _) => !is_usable(scan.read[*at]),
        Expr::Binary(operator, ..) if operator.is_comparison() => false,
        _ if part.is_call() || matches!(part, Expr::Binary(..) | Expr::Cast(..) | Expr::Case(..)) => {
            contains(part, &|operand| matches!(operand, Expr::Column(..)))
        }
        _ => false,
    })
}

impl Env<'_> {
    pub(super) fn locks_plain_reads(&self) -> bool {
        !self.reads_latest && locks_plain_reads(self.backend, self.footprint.is_write && !self.is_dry())
    }

    /// Whether scans can report locked and uncommitted rows to the open transaction.
    pub(super) fn has_locking_scans(&self) -> bool {
        self.backend.transaction_handle().is_some()
    }

    /// Marks the locks taken so far, if those that the next requests take in vain should be [released](Env::release). As in
    /// InnoDB, that is the case at READ COMMITTED.
    pub(super) fn lock_mark(&self) -> Option<u32> {
        let is_read_committed = self.backend.consistency() != Consistency::Transaction
            && self.backend.transaction()?.isolation == Isolation::ReadCommitted;
        self.backend
            .next_request()
            .filter(|_| self.is_interactive && is_read_committed && self.has_locking_scans())
    }

    /// Which versions of other transactions' rows a locking scan considers. `key_columns` is the number of columns that restrict
    /// it, if it reads the primary key's index and its rows are changed as they come.
    pub(super) fn contended(&self, scan: &Scan, key_columns: Option<usize>) -> Contended {
        let leads_index = |column| {
            let indexes = &scan.table.schema.indexes;
            indexes.iter().any(|index| index.is_public() && index.columns.first() == Some(&column))
        };
        let has_index =
            || scan.conditions.iter().any(|condition| is_index_condition(scan, condition, leads_index));
        if scan.when_locked == WhenLocked::Skip {
            Contended::Omitted
        } else if self.is_update
            && scan.returns_key()
            && self.range_lock(scan) == LockMode::None
            && key_columns.is_some_and(|columns| columns > 0 || !has_index())
        {
            // InnoDB's semi-consistent read.
            Contended::Committed
        } else {
            Contended::AllVersions
        }
    }

    /// The lock on the ranges that a scan searches, which prevents phantoms.
    pub(super) fn range_lock(&self, scan: &Scan) -> LockMode {
        let (consistency, locks_all) = (self.backend.consistency(), self.locks_plain_reads());
        match scan.lock {
            _ if scan.when_locked == WhenLocked::Skip => LockMode::None,
            LockMode::Exclusive if locks_all => LockMode::Exclusive,
            _ if locks_all => LockMode::Shared,
            lock if consistency == Consistency::Transaction => lock,
            _ => LockMode::None,
        }
    }

    /// How a scan reads the latest rows by key.
    pub(super) fn latest(&self, scan: &Scan) -> ReadMode {
        let least = if self.locks_plain_reads() { LockMode::Shared } else { LockMode::None };
        let intent = if scan.returns_key() { Intent::Row } else { Intent::Any };
        ReadMode { lock: scan.lock.max(least), when_locked: scan.when_locked, intent, snapshot: None }
    }

    /// Whether a scan keeps locks on the rows that it returns.
    pub(super) fn locks_rows(&self, scan: &Scan) -> bool {
        // The sources of a write need no more than the locks that their ranges get anyway.
        let is_covered = scan.lock == LockMode::Shared
            && scan.when_locked == WhenLocked::Wait
            && self.footprint.is_write
            && self.locks_plain_reads();
        scan.lock != LockMode::None && !is_covered && (self.in_transaction() || scan.returns_key())
    }

    /// Whether a scan without a locking clause must show the same moment as the statement's other reads.
    pub(super) fn is_consistent(&self) -> bool {
        !self.locks_plain_reads() && !self.is_dry() && !self.reads_latest
    }

    /// Whether a consistent scan needs no snapshot, provided that one reply completes it.
    pub(super) fn may_skip_snapshot(&self, extent: Extent) -> bool {
        self.footprint.is_single_read
            && match (self.backend.consistency(), extent) {
                (Consistency::Transaction, _) | (_, Extent::Wide) => false,
                (_, Extent::Row) => true,
                _ if self.backend.has_deferred_hold() => false,
                (_, Extent::Partition) => true,
                (Consistency::StrictStatement, _) => false,
                (_, Extent::Lookup) => true,
            }
    }

    /// See [`Backend::has_deferred_hold`].
    pub(super) async fn hold_tables(&mut self) -> Result<(), SqlError> {
        if self.backend.has_deferred_hold() { self.backend.take_deferred_hold().await } else { Ok(()) }
    }

    /// The statement's snapshot. The first call opens it.
    pub(super) async fn snapshot(&mut self) -> Result<Rc<dyn Snapshot>, SqlError> {
        if let Some(snapshot) = &self.snapshot {
            return Ok(snapshot.clone());
        }
        let snapshot = match self.attempt.is_some_and(|attempt| attempt.open(self.backend.round_trips())) {
            true => self.backend.optimistic_snapshot(self.footprint.tables).await?,
            false => {
                self.hold_tables().await?;
                self.backend.snapshot(self.footprint.tables).await?
            }
        };
        Ok(self.snapshot.insert(snapshot).clone())
    }
}
