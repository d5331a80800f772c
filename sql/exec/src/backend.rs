//! What the executor needs from its surroundings. The runner implements it.

use std::{io, rc::Rc, sync::Arc, time::Duration};

use twofold_cluster_client::{
    query::Query,
    request::{End, Isolation, Results},
    scan::Ranges,
};
use twofold_expr::{
    budget::KeptRows,
    error::SqlError,
    expression::{
        Context,
        stored_call::{self, CallingView, Request},
        tree::Expr,
        user_lock,
    },
    value::Datum,
};
use twofold_proto::{
    catalog::{Index, schema::Schema, stored_program::TriggerEvent},
    failure::Failure,
    format::ClusterVersion,
    ids::{TableId, TableSet},
    message::{Optimistic, WhenLocked},
    operation::{Operation, metadata_lock::Intent},
};
use twofold_sql_bind::system::table::SystemTable;
use twofold_sql_plan::statistics::TableStatistics;
use twofold_sql_syntax::counter::Counter;
use twofold_sql_wire::result::{DefinitionCache, ResultColumn};

use super::{Entered, Locked, Pending, Written};

/// One session's access to the cluster, to temporary files and to its scheduler.
pub trait Backend {
    /// The properties of the cluster that plans depend on.
    fn cluster(&self) -> ClusterState;

    /// The session's open transaction.
    fn transaction(&self) -> Option<Transaction<'_>>;

    /// The cluster client's handle of the open transaction. Without it, locking scans see only committed rows.
    fn transaction_handle(&self) -> Option<u64> {
        None
    }

    /// The number of the open transaction's next request. Without it, every lock lasts until the transaction ends.
    fn next_request(&self) -> Option<u32> {
        None
    }

    /// Adds to a counter, such as that of the rows that statements have written.
    fn count_rows(&self, _: Counter, _rows: u64) {}

    /// The statement has asked every worker for rows that this index could find directly if it were global.
    fn note_local_lookup(&self, _: TableId, _: twofold_proto::ids::IndexId) {}

    /// How often the session has waited for the data nodes so far.
    fn round_trips(&self) -> u64 {
        0
    }

    /// The rows that the open transaction has locked, if the backend sends deferred updates.
    fn locked(&mut self) -> Option<Locked<'_>> {
        None
    }

    /// The rows that reads without locks see at present.
    fn consistency(&self) -> Consistency;

    /// The snapshot that [`Backend::consistency`] calls for. It covers at least these tables.
    fn snapshot(&mut self, tables: TableSet) -> Pending<'_, Result<Rc<dyn Snapshot>, Failure>>;

    /// Like [`Backend::snapshot`], but its reads may fail with `SnapshotTooOld` when they meet a later change.
    fn optimistic_snapshot(&mut self, tables: TableSet) -> Pending<'_, Result<Rc<dyn Snapshot>, Failure>> {
        self.snapshot(tables)
    }

    /// Runs [lookups](twofold_proto::catalog::unique::Lookups::Rows): in the open transaction if they lock, and otherwise outside it. `None`
    /// means that the caller must take any deferred hold, and read the entries and the rows itself.
    fn look_up<'a>(
        &'a mut self,
        _entries: &'a [Operation],
        _row: &'a Operation,
        _snapshot: Option<&'a dyn Snapshot>,
        _when_locked: WhenLocked,
    ) -> Pending<'a, Result<Option<Results>, Failure>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Commits an [upsert](twofold_proto::catalog::unique::Lookups::Upsert) as a transaction of its own. `None` means that it has had no effect.
    fn upsert<'a>(
        &'a mut self,
        _operations: &'a [Operation],
        _when_locked: WhenLocked,
    ) -> Pending<'a, Result<Option<Results>, Failure>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Starts a statement of several requests. If no transaction is open, it gets one of its own.
    fn enter(&mut self) -> Entered;

    /// Ends that statement. A failed one is undone; a successful one commits if the transaction is its own.
    fn leave(&mut self, entered: Entered, succeeded: bool) -> Pending<'_, Result<(), SqlError>>;

    /// Runs operations by key. Outside a transaction, each operation's failure is in its result.
    fn execute<'a>(
        &'a mut self,
        operations: &'a [Operation],
        route: Route,
    ) -> Pending<'a, Result<Results, Failure>>;

    /// Like [`Backend::execute`]. A backend that ignores `purpose` only locks and waits more than it needs to.
    fn execute_for<'a>(
        &'a mut self,
        operations: &'a [Operation],
        route: Route,
        purpose: LockUse,
    ) -> Pending<'a, Result<Results, Failure>> {
        let is_trial = purpose.is_trial && route == Route::Transaction(End::Stay);
        self.execute(operations, if is_trial { Route::WithoutWaiting(WhenLocked::Fail) } else { route })
    }

    /// The definition of a foreign key's parent; `None` if the session does not check foreign keys. The executor uses it only to
    /// check a parent earlier than the cluster would.
    fn parent_table(&self, _table: TableId) -> Option<Arc<Schema>> {
        None
    }

    /// Starts a scan that returns committed rows, in the order of its index if it has one.
    fn scan(&mut self, scan: IndexScan) -> Box<dyn Replies<Results>>;

    /// Starts a query scan, whose replies are encoded.
    fn query(&mut self, query: Query) -> Box<dyn Replies<Vec<u8>>>;

    /// Creates a file that disappears when it is dropped.
    ///
    /// # Errors
    /// If the directory is full or unusable.
    fn temp_file(&mut self) -> Result<Box<dyn TempFile>, SqlError>;

    /// Lets other sessions run. Fails if the statement was killed or has timed out.
    fn pause(&mut self) -> Pending<'_, Result<(), SqlError>>;

    /// A monotonic time, common to all sessions that share statistics.
    fn clock(&self) -> Duration;

    /// The statistics last stored for a table. The backend may forget them.
    fn statistics(&self, table: TableId) -> Option<Arc<TableStatistics>>;

    /// Stores a table's statistics.
    fn store_statistics(&mut self, statistics: Arc<TableStatistics>);

    /// Keeps a plan alive for [`super::PLAN_LIFETIME`], if there is room, so that its statement can use it again.
    fn retain_plan(&mut self, _plan: &Rc<twofold_sql_plan::statement::Query>) {}

    /// `auto_increment_increment` and `auto_increment_offset`, unless ids are consecutive.
    fn id_series(&self) -> Option<(u64, u64)> {
        None
    }

    /// Records how many rows of a batch of LOAD DATA a CHECK constraint has rejected.
    fn note_rejected(&mut self, _rows: u64) {}

    /// The table of a unique index's entries. Building it costs as much as reading an entry, so a backend should keep it.
    fn entry_table(&self, index: &Index) -> Result<Rc<Schema>, twofold_proto::error::Error> {
        super::entry_table(index).map(Rc::new)
    }

    /// Whether the query has yet to hold its tables. Until it does, it may read only by key and in an optimistic snapshot, because
    /// those reads notice a table lock or a schema change.
    fn has_deferred_hold(&self) -> bool {
        false
    }

    /// Holds those tables.
    fn take_deferred_hold(&mut self) -> Pending<'_, Result<(), SqlError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Records how many rows an OFFSET has skipped. If a query returns no row, its own OFFSET is the last to report.
    fn note_skipped(&mut self, _rows: u64) {}

    /// The cluster's number among active-active sites, as the session reports it.
    fn site(&self) -> Option<u8> {
        None
    }

    /// Reserves `count` consecutive AUTO_INCREMENT values and returns the first.
    fn reserve_ids<'a>(&'a mut self, table: &'a Schema, count: u64) -> Pending<'a, Result<u64, SqlError>>;

    /// Reserves `count` consecutive keys for tables without a primary key, and returns the first.
    fn reserve_row_ids(&mut self, count: u64) -> Pending<'_, Result<u64, SqlError>>;

    /// The value of `insert_id`, which replaces the counter for one statement.
    fn forced_id(&self) -> Option<u64> {
        None
    }

    /// A value that a table's AUTO_INCREMENT counter is known to have reached.
    fn id_floor(&self, _table: &Schema) -> u64 {
        0
    }

    /// The number of the latest system restart. What a counter has returned before it is void.
    fn system_restart(&self) -> u16 {
        0
    }

    /// Moves a table's AUTO_INCREMENT counter past `id`.
    fn pass_id<'a>(&'a mut self, table: &'a Schema, id: u64) -> Pending<'a, Result<(), SqlError>>;

    /// The largest committed value of a table's AUTO_INCREMENT column, or 0.
    fn largest_id<'a>(&'a mut self, table: &'a Arc<Schema>) -> Pending<'a, Result<u64, SqlError>>;

    /// Whether simple queries may bypass the operators.
    fn takes_shortcuts(&self) -> bool {
        true
    }

    /// Whether the running statement can call stored functions or fire triggers.
    fn runs_programs(&self) -> bool {
        false
    }

    /// Runs a stored function as a part of the running statement, and adds its warnings to `context`.
    fn call_function<'a>(
        &'a mut self,
        _call: &'a Request,
        _context: &'a Context<'_>,
    ) -> Pending<'a, Result<Datum, SqlError>> {
        Box::pin(std::future::ready(Err(stored_call::misplaced())))
    }

    /// Like [`Backend::call_function`], for a call in the query of a view. A backend that checks privileges must override this.
    fn call_function_from<'a>(
        &'a mut self,
        _view: &'a CallingView,
        call: &'a Request,
        context: &'a Context<'_>,
    ) -> Pending<'a, Result<Datum, SqlError>> {
        self.call_function(call, context)
    }

    /// Performs a call of SLEEP or of a user lock function as a part of the running statement.
    fn call_lock_function(&mut self, _request: user_lock::Request) -> Pending<'_, Result<Datum, SqlError>> {
        Box::pin(std::future::ready(Err(user_lock::misplaced())))
    }

    /// Runs the triggers for one row as a part of the running statement. Returns NEW as they have left it.
    fn fire_triggers<'a>(
        &'a mut self,
        _firing: Firing<'a>,
        _context: &'a Context<'_>,
    ) -> Pending<'a, Result<Vec<Datum>, SqlError>> {
        Box::pin(std::future::ready(Err(SqlError::not_supported("triggers"))))
    }

    /// The rows of a system table for which `filter` holds. A column for which `is_read` is false may have any value.
    fn system_rows<'a>(
        &'a mut self,
        table: SystemTable,
        is_read: &'a [bool],
        filter: Option<&'a Expr>,
        context: &'a Context<'_>,
    ) -> Pending<'a, Result<KeptRows, SqlError>>;
}

/// See [`Backend::fire_triggers`].
#[derive(Debug)]
pub struct Firing<'f> {
    /// The table, as the statement knows it.
    pub table: &'f Arc<Schema>,
    /// The kind of write.
    pub event: TriggerEvent,
    /// Whether the row has been written.
    pub after: bool,
    /// The row before the write; empty for an INSERT. A TIMESTAMP is in the session's time zone.
    pub old: Vec<Datum>,
    /// The row after it; empty for a DELETE.
    pub new: Vec<Datum>,
}

/// See [`Backend::cluster`].
#[derive(Clone, Copy, Debug)]
pub struct ClusterState {
    /// The number of partitions.
    pub partitions: u16,
    /// The cluster version, which decides what programs can contain.
    pub version: ClusterVersion,
}

/// See [`Backend::consistency`]. A SERIALIZABLE transaction locks what it reads instead of using a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Consistency {
    /// A statement sees one moment.
    Statement,
    /// Likewise for an autocommit statement, whose snapshot also excludes all commits that begin after it is open.
    StrictStatement,
    /// Queries see the open transaction's snapshot. Writes and locking reads lock the ranges that they search.
    Transaction,
}

/// The committed rows at one moment. Dropping it and its scans closes it.
pub trait Snapshot {
    /// Runs reads by key. Each one's failure is in its result.
    fn read<'a>(&'a self, reads: &'a [Operation]) -> Pending<'a, Results>;

    /// The optimistic snapshot that shows the same rows, as long as they have not changed.
    fn moment(&self) -> Pending<'_, Option<Optimistic>> {
        Box::pin(std::future::ready(None))
    }

    /// Like [`Backend::scan`].
    fn scan(&self, scan: IndexScan) -> Box<dyn Replies<Results>>;

    /// Like [`Backend::query`].
    fn query(&self, query: Query) -> Box<dyn Replies<Vec<u8>>>;
}

/// An open transaction.
#[derive(Clone, Copy, Debug)]
pub struct Transaction<'t> {
    /// Its isolation level.
    pub isolation: Isolation,
    /// The keys that it has written.
    pub written: &'t Written,
}

/// How [`Backend::execute`] runs operations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Route {
    /// Each as a transaction of its own, sent directly to its row's primary.
    Independent,
    /// As one request of the open transaction, followed by this end.
    Transaction(End),
    /// As one request of the open transaction that does not wait for locks.
    WithoutWaiting(WhenLocked),
}

/// What a request needs its locks for.
#[derive(Clone, Copy, Debug, Default)]
pub struct LockUse {
    /// The purpose of its operations.
    pub intent: Intent,
    /// Whether it fails instead of waiting.
    pub is_trial: bool,
}

impl LockUse {
    pub(super) const TRIAL: LockUse = LockUse { intent: Intent::Any, is_trial: true };

    pub(super) fn of(intent: Intent) -> LockUse {
        LockUse { intent, is_trial: false }
    }
}

/// See [`Backend::scan`].
#[derive(Clone, Debug)]
pub struct IndexScan {
    /// The table.
    pub schema: Arc<Schema>,
    /// The filter and the columns, from [`twofold_cluster_client::scan::program`].
    pub program: Vec<u8>,
    /// `None` reads the whole table in no order.
    pub ranges: Option<Ranges>,
}

/// The replies to a scan.
pub trait Replies<T> {
    /// The next reply, which may be empty; `None` at the end. `rows` is how many rows the caller wants, or 0 for a full reply.
    fn next(&mut self, rows: u32) -> Pending<'_, Result<Option<T>, Failure>>;

    /// Whether the last reply is known to have been returned.
    fn is_finished(&self) -> bool {
        false
    }

    /// Changes the columns of an ordered scan's further replies. Returns whether that is possible.
    fn set_program(&mut self, _program: &[u8]) -> bool {
        false
    }

    /// The longest chain of requests and answers so far; `None` if each reply has taken one round trip.
    fn round_trips(&self) -> Option<u64> {
        None
    }
}

/// See [`Backend::temp_file`].
pub trait TempFile {
    /// Appends bytes and returns their offset.
    fn append(&mut self, bytes: Vec<u8>) -> Pending<'_, Result<u64, SqlError>>;

    /// Reads bytes that were appended.
    fn read(&mut self, offset: u64, length: usize) -> Pending<'_, Result<Vec<u8>, SqlError>>;
}

/// Receives the rows of a statement's result.
pub trait ResultWriter {
    /// Begins the result.
    fn begin(&mut self, columns: &[ResultColumn]);

    /// Like `begin`, for columns that are the same in each execution.
    fn begin_cached(&mut self, columns: &[ResultColumn], _cache: &DefinitionCache) {
        self.begin(columns);
    }

    /// Adds a row. Returns whether [`ResultWriter::send`] must be called before the next.
    fn row(&mut self, columns: &[ResultColumn], row: &[Datum]) -> bool;

    /// Like `row`, without converting the values first. `None` if the writer needs them converted.
    fn stored_row(&mut self, _columns: &[ResultColumn], _row: &super::StoredRow<'_>) -> Option<bool> {
        None
    }

    /// Takes back the result. Returns false if it cannot.
    fn rewind(&mut self) -> bool {
        false
    }

    /// Sends the buffered rows, no faster than the client reads them.
    fn send(&mut self) -> Pending<'_, io::Result<()>>;
}
