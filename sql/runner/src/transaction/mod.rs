//! A session's transactions and table locks.

mod ahead;
mod control;
pub(super) mod metadata_locks;
mod open;
mod routine;
mod send;
mod serializable;
pub(super) mod snapshot;
pub(super) mod table_locks;
pub(super) mod table_wait;
mod used_tables;

use twofold_cluster_client::request::Begin;
use twofold_proto::{Durability, failure::Failure, ids::TableId};
use twofold_sql_exec::{self as exec, Locked};
use twofold_sql_syntax::ast::Isolation;

use self::{metadata_locks::Metadata, table_locks::Locks};
pub(super) use self::{
    open::{Open, Receipt, Savepoint},
    used_tables::UsedTables,
};
use super::handle::Handle;

/// The open transaction, and what one transaction passes on to the next.
#[derive(Default)]
pub(crate) struct Transactions {
    open: Option<Open>,
    metadata: Metadata,
    pub locks: Locks,
    pub used_tables: UsedTables,
    /// The age of the last autocommit statement that lost a deadlock. The next one takes it over, so that a client that retries
    /// cannot lose forever.
    lost_age: Option<u64>,
    /// The level that SET TRANSACTION chose for the running autocommit statement, which may roll back and begin again.
    statement_level: Option<Isolation>,
    /// How many scans of the latest rows the session's transactions have begun. It wraps around.
    scans: u32,
    /// While a row operation runs as a statement: its table, and the key of the last row that was put there. A trigger can change that.
    pub last_put: Option<(TableId, Vec<u8>)>,
    /// See [`Runner::revisit_own_writes`](super::Runner::revisit_own_writes).
    #[cfg(feature = "mutations")]
    revisits_writes: bool,
}

impl Transactions {
    /// Whether the session has a transaction, even one that the data nodes have ended during the running statement.
    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// The isolation level of that transaction, and whether it is read-only.
    pub fn characteristics(&self) -> Option<(Isolation, bool)> {
        self.open.as_ref().map(|open| (open.level, open.read_only))
    }

    /// Whether it has one that is not known to have ended.
    pub fn is_alive(&self) -> bool {
        self.open.as_ref().is_some_and(|open| !open.has_ended())
    }

    /// Its isolation level.
    pub fn level(&self) -> Option<Isolation> {
        self.open.as_ref().map(|open| open.level)
    }

    /// Rolls it back without waiting.
    pub fn discard(&mut self) {
        self.open = None;
    }

    pub fn discard_if_ended(&mut self) {
        self.open.take_if(|open| open.has_ended());
    }

    /// See [`Open::stay`].
    pub async fn stay(&mut self, handle: &Handle) -> Result<(), Failure> {
        match &mut self.open {
            Some(open) => open.stay(handle).await,
            None => Ok(()),
        }
    }

    /// Records the timestamp of an autocommit statement that has lost a deadlock.
    pub fn keep_age(&mut self, timestamp: u64) {
        self.lost_age = Some(timestamp).filter(|age| ![0, Begin::YIELDING].contains(age));
    }

    pub fn set_durability(&mut self, durability: Option<Durability>) {
        if let Some(open) = &mut self.open {
            open.durability = durability;
        }
    }

    /// Exchanges the savepoints. A function or trigger has its own.
    pub fn replace_savepoints(&mut self, savepoints: Vec<(String, Savepoint)>) -> Vec<(String, Savepoint)> {
        self.open.as_mut().map(|open| std::mem::replace(&mut open.savepoints, savepoints)).unwrap_or_default()
    }

    /// Makes the holder of a rebuild's table lock the session's transaction, which is kept alive between steps.
    pub fn adopt(&mut self, holder: Option<Open>) {
        self.open = holder;
    }

    /// The open transaction.
    pub fn current(&mut self) -> Option<&mut Open> {
        self.open.as_mut()
    }

    /// Leaves the end of the open transaction to the caller.
    pub fn take(&mut self) -> Option<Open> {
        self.open.take()
    }

    /// Gives a transaction that has just begun the timestamp of an earlier attempt.
    pub fn set_age(&mut self, timestamp: Option<u64>) {
        self.open = self.open.take().map(|open| open.with_timestamp(timestamp));
    }

    /// See [`exec::Backend::transaction`].
    pub fn for_executor(&self) -> Option<exec::Transaction<'_>> {
        let open = self.open.as_ref().filter(|open| !open.has_ended())?;
        Some(exec::Transaction { isolation: open.isolation, written: &open.written })
    }

    /// Records that the open transaction, if any, begins a scan of the latest rows.
    pub fn note_scan(&mut self, handle: &super::handle::Handle) {
        let Some(open) = &mut self.open else { return };
        open.scan_restart = open.scan_restart.or(std::num::NonZero::new(handle.system_restart()));
        self.scans = self.scans.wrapping_add(1);
    }

    /// A number that changes with each [`Transactions::note_scan`] in a transaction.
    pub fn scans(&self) -> u32 {
        self.scans
    }

    /// The transaction, if it [may have lost its locks](Open::may_have_lost_locks).
    pub fn in_doubt(&mut self, handle: &Handle) -> Option<&mut Open> {
        self.open.as_mut().filter(|open| open.may_have_lost_locks(handle))
    }

    /// See [`exec::Backend::transaction_handle`].
    pub fn handle(&self) -> Option<u64> {
        #[cfg(feature = "mutations")]
        if self.revisits_writes {
            return None;
        }
        self.open.as_ref()?.handle()
    }

    /// See [`exec::Backend::next_request`].
    pub fn next_request(&self) -> Option<u32> {
        Some(self.open.as_ref()?.position().request)
    }

    /// See [`exec::Backend::locked`].
    pub fn locked(&mut self) -> Option<Locked<'_>> {
        #[cfg(feature = "mutations")]
        if self.revisits_writes {
            return None;
        }
        self.open.as_mut()?.locked()
    }
}

#[cfg(feature = "mutations")]
impl super::Runner {
    /// A deliberate fault for the simulator: scans take their own statement's writes for those of earlier statements. It also turns
    /// off locking scans and deferred updates, which do not merge written keys.
    pub fn revisit_own_writes(&mut self) {
        self.transaction.revisits_writes = true;
    }
}
