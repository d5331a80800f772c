//! Connects the SQL executor to the cluster client, to temporary files and to Tokio.

use std::{
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use twofold_apinode::{
    query::Query,
    request::{End, Failure, Results},
    sql::{
        bind::Statement,
        budget::KeptRows,
        error::SqlError,
        exec::{
            self, Backend, ClusterState, Compiled, Consistency, Entered, Execution, Halt, IndexScan, LockUse,
            Locked, Pending, Replies, Route, Snapshot, TempFile, Transaction,
        },
        expression::{
            Context, Expr,
            stored_call::{CallingView, Request},
        },
        plan::{query::Query as Plan, statistics::TableStatistics, tree::SystemSource},
        value::Datum,
    },
};
use twofold_client::{handle::Handle, query::QueryScan, scan::Steps};
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{TableId, TableSet},
    limits::LARGE_ROW_BYTES_MAX,
    message::WhenLocked,
    metadata_lock::Binding,
    operation::{LARGE_OPERATION_BODY_MAX, Operation},
    schema::Schema,
};

use super::{
    SpillFile, Stop, counters,
    metadata_locks::{Encoder, is_refusal},
    output::Output,
    run::{Outcome, Runner, uses_tables},
};

/// How long a statement runs before it lets the other connections of its thread have a turn.
const TIME_SLICE: Duration = Duration::from_micros(500);
/// The plans that a thread keeps for statements that are repeated.
const RETAINED_PLANS_MAX: usize = 256;
/// The pause before each repetition of a statement; see [`Runner::can_repeat`].
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(10), Duration::from_millis(100)];

impl Runner {
    /// Runs a statement through the executor. A query without LIMIT returns at most `select_limit` rows.
    pub(super) async fn run_query(
        &mut self,
        statement: &Compiled,
        select_limit: Option<u64>,
        context: &Context<'_>,
        output: &mut Output<'_>,
    ) -> Result<Outcome, Stop> {
        if uses_tables(statement) {
            self.check_standby(statement)?;
            self.check_table_locks(statement)?;
            self.touch(!matches!(**statement, Statement::Select(_)))?;
            self.check_names(statement)?;
            if self.must_hold_tables(statement, context) {
                Box::pin(self.hold_tables(statement)).await?;
            }
        }
        let execution = Execution {
            now: self.time_of(statement),
            literals: self.session.collation(),
            found_rows: self.found_rows,
            select_limit,
            safe_updates: self.session.has_safe_updates(),
        };
        let (in_transaction, mut delays) = (self.open.is_some(), RETRY_DELAYS.into_iter());
        let result = loop {
            let result = exec::execute(statement, execution, context, self, output).await;
            let is_repeatable =
                matches!(&result, Err(Halt::Failed(error)) if self.can_repeat(error, in_transaction));
            let Some(delay) = delays.next().filter(|_| is_repeatable && output.rewind()) else {
                break result;
            };
            context.warnings.take();
            context.variables.map(std::cell::RefCell::take);
            Box::pin(tokio::time::sleep(delay)).await;
        };
        match result {
            Ok(done) => Ok(done.map_or(Outcome::Rows, Outcome::Done)),
            Err(Halt::Failed(error)) => Err(Stop::Failed(self.wait_failed(error))),
            Err(Halt::Disconnected(error)) => Err(Stop::Gone(error)),
            Err(Halt::Enough) => Err(Error::new(ErrorCode::Internal, "the statement stopped early").into()),
        }
    }

    /// Sends operations of the executor once.
    async fn send(
        &mut self,
        operations: &[Operation],
        route: Route,
        purpose: LockUse,
    ) -> Result<Results, Failure> {
        let (end, when_locked) = match route {
            Route::Independent => (None, WhenLocked::Wait),
            Route::Transaction(end) => (Some(end), WhenLocked::Wait),
            Route::WithoutWaiting(when_locked) => (Some(End::Stay), when_locked),
        };
        let when_locked = if purpose.is_trial { WhenLocked::Fail } else { when_locked };
        let (options, scoped) = (self.options(), self.handle_for(operations, when_locked));
        let handle = scoped.as_ref().unwrap_or(&self.thread.handle);
        let encoder = Encoder {
            binding: self.metadata.binding.map(|binding| Binding { intent: purpose.intent, ..binding }),
            holder: self.metadata.holder.as_ref(),
            table_locks: self.table_locks.as_ref(),
        };
        let (results, _held) = match (end, &mut self.open) {
            (Some(end), Some(open)) => open.run_bound(handle, operations, end, encoder).await?,
            (Some(_), None) => {
                return Err(Error::new(ErrorCode::Internal, "there is no open transaction").into());
            }
            (None, Some(open)) => {
                open.stay(&self.thread.handle).await?;
                // A transaction may hold locks, so it does not wait for admission.
                handle
                    .execute_admitted(encoder.encode(operations.iter(), open.held()), options, Ok(None))
                    .await
            }
            (None, None) => handle.execute(encoder.encode(operations.iter(), &[]), options).await,
        };
        Ok(results)
    }

    /// Whether a failed statement has left no trace and could succeed if it ran again. `in_transaction` is the state before it.
    fn can_repeat(&self, error: &SqlError, in_transaction: bool) -> bool {
        let Some(failure) = error.failure.as_ref().filter(|_| self.has_snapshots()) else { return false };
        Backend::transaction(self).is_some() == in_transaction
            && !self.runs_programs()
            && !self.metadata.is_stale
            && match failure.error.code {
                // It would open a newer snapshot.
                ErrorCode::SnapshotTooOld | ErrorCode::TableChanged => {
                    self.read_consistency() != Consistency::Transaction
                }
                // Only its own transaction was rolled back. It may have met a LOCK TABLES, whatever the order of its rows.
                ErrorCode::Deadlock => !in_transaction,
                _ => false,
            }
    }
}

impl Backend for Runner {
    fn cluster(&self) -> ClusterState {
        let partitions = self.handle().tables().newest().partitions;
        ClusterState {
            partitions,
            has_query_scans: QueryScan::is_available(self.handle()),
            version: self.handle().cluster_version(),
        }
    }

    fn transaction(&self) -> Option<Transaction<'_>> {
        let open = self.open.as_ref().filter(|open| !open.has_ended())?;
        Some(Transaction { isolation: open.isolation, written: &open.written })
    }

    fn parent_table(&self, table: TableId) -> Option<Arc<Schema>> {
        self.handle().tables().newest().with_id(table).filter(|_| self.session.checks_foreign_keys()).cloned()
    }

    fn transaction_handle(&self) -> Option<u64> {
        self.open.as_ref()?.handle()
    }

    fn next_request(&self) -> Option<u32> {
        Some(self.open.as_ref()?.position().request)
    }

    fn locked(&mut self) -> Option<Locked<'_>> {
        // A commit does not name the session's table locks, so an update that it carried would wait for them.
        let may_defer = self.open.is_some() && self.table_locks.is_none() && self.has_snapshots();
        self.open.as_mut().filter(|_| may_defer)?.locked()
    }

    fn consistency(&self) -> Consistency {
        self.read_consistency()
    }

    fn snapshot(&mut self, tables: TableSet) -> Pending<'_, Result<Rc<dyn Snapshot>, Failure>> {
        Box::pin(async move { Ok(self.open_snapshot(tables).await? as Rc<dyn Snapshot>) })
    }

    fn enter(&mut self) -> Entered {
        self.open.take_if(|open| open.has_ended());
        // Data nodes would not know that the holder waits for this transaction's locks.
        self.metadata.holder = None;
        self.enter_statement()
    }

    fn leave(&mut self, entered: Entered, succeeded: bool) -> Pending<'_, Result<(), SqlError>> {
        Box::pin(self.end_statement(entered, succeeded))
    }

    fn execute<'a>(
        &'a mut self,
        operations: &'a [Operation],
        route: Route,
    ) -> Pending<'a, Result<Results, Failure>> {
        self.execute_for(operations, route, LockUse::default())
    }

    fn execute_for<'a>(
        &'a mut self,
        operations: &'a [Operation],
        route: Route,
        purpose: LockUse,
    ) -> Pending<'a, Result<Results, Failure>> {
        Box::pin(async move {
            if operations
                .iter()
                .any(|operation| operation.body_bytes() + Binding::BYTES > LARGE_OPERATION_BODY_MAX)
            {
                let text = format!("the values of a row exceed {LARGE_ROW_BYTES_MAX} bytes");
                return Err(Error::new(ErrorCode::RowTooLarge, text).into());
            }
            loop {
                let result = self.send(operations, route, purpose).await;
                let is_refused = self.metadata.binding.is_some()
                    && match &result {
                        Err(failure) => is_refusal(failure),
                        // Independent operations fail singly, and only reads are sent together.
                        Ok(results) => results.iter().any(|result| result.is_err_and(is_refusal)),
                    };
                if !is_refused {
                    return result;
                }
                Box::pin(self.await_tables(operations)).await?;
            }
        })
    }

    fn scan(&mut self, scan: IndexScan) -> Box<dyn Replies<Results>> {
        index_scan(self.handle(), scan)
    }

    fn query(&mut self, query: Query) -> Box<dyn Replies<Vec<u8>>> {
        query_scan(self.handle(), query)
    }

    fn temp_file(&mut self) -> Result<Box<dyn TempFile>, SqlError> {
        Ok(Box::new(self.thread.server.spill.create()?))
    }

    fn pause(&mut self) -> Pending<'_, Result<(), SqlError>> {
        Box::pin(async move {
            if self.yielded.elapsed() >= TIME_SLICE {
                tokio::task::yield_now().await;
                self.yielded = Instant::now();
            }
            self.breathe().await
        })
    }

    fn clock(&self) -> Duration {
        self.thread.server.statistics.clock()
    }

    fn statistics(&self, table: TableId) -> Option<Arc<TableStatistics>> {
        self.thread.server.statistics.get(table)
    }

    fn store_statistics(&mut self, statistics: Arc<TableStatistics>) {
        self.thread.server.statistics.store(statistics);
    }

    fn retain_plan(&mut self, plan: &Rc<Plan>) {
        let (now, mut retained) = (self.clock(), self.thread.retained_plans.borrow_mut());
        while retained.front().is_some_and(|(expires, _)| *expires <= now) {
            retained.pop_front();
        }
        if retained.len() < RETAINED_PLANS_MAX {
            retained.push_back((now + exec::PLAN_LIFETIME, plan.clone()));
        }
    }

    fn site(&self) -> Option<u8> {
        self.session.replication.site
    }

    fn reserve_ids<'a>(&'a mut self, table: &'a Schema, count: u64) -> Pending<'a, Result<u64, SqlError>> {
        Box::pin(self.thread.server.counters.reserve(self.handle(), table, count))
    }

    fn reserve_row_ids(&mut self, count: u64) -> Pending<'_, Result<u64, SqlError>> {
        Box::pin(self.thread.server.counters.reserve_row_ids(self.handle(), count))
    }

    fn pass_id<'a>(&'a mut self, table: &'a Schema, id: u64) -> Pending<'a, Result<(), SqlError>> {
        Box::pin(self.thread.server.counters.pass(self.handle(), table, id))
    }

    fn largest_id<'a>(&'a mut self, table: &'a Arc<Schema>) -> Pending<'a, Result<u64, SqlError>> {
        Box::pin(counters::largest_id(self.handle(), table))
    }

    fn runs_programs(&self) -> bool {
        self.programs.tables.is_some()
    }

    fn call_function<'a>(
        &'a mut self,
        call: &'a Request,
        context: &'a Context<'_>,
    ) -> Pending<'a, Result<Datum, SqlError>> {
        match twofold_apinode::sql::expression::user_lock::request_of(call, context) {
            Some(request) => Box::pin(async move { self.perform_lock_call(request?).await }),
            None => Box::pin(self.run_function(call, None, context)),
        }
    }

    fn call_function_from<'a>(
        &'a mut self,
        view: &'a CallingView,
        call: &'a Request,
        context: &'a Context<'_>,
    ) -> Pending<'a, Result<Datum, SqlError>> {
        Box::pin(self.run_function_from(view, call, context))
    }

    fn fire_triggers<'a>(
        &'a mut self,
        firing: exec::Firing<'a>,
        context: &'a Context<'_>,
    ) -> Pending<'a, Result<Vec<Datum>, SqlError>> {
        Box::pin(self.run_triggers(firing, context))
    }

    fn system_rows<'a>(
        &'a mut self,
        source: SystemSource,
        filter: Option<&'a Expr>,
        context: &'a Context<'_>,
    ) -> Pending<'a, Result<KeptRows, SqlError>> {
        Box::pin(async move {
            let width = if let SystemSource::Information(view) = source { view.columns().len() } else { 0 };
            self.system_columns(source, &vec![true; width], filter, context).await
        })
    }

    fn system_columns<'a>(
        &'a mut self,
        source: SystemSource,
        is_read: &'a [bool],
        filter: Option<&'a Expr>,
        context: &'a Context<'_>,
    ) -> Pending<'a, Result<KeptRows, SqlError>> {
        Box::pin(async move {
            let view = match source {
                SystemSource::Cluster(system) => {
                    return self.system(system, is_read.len(), filter, context).await;
                }
                SystemSource::Information(view) => view,
            };
            let mut rows = KeptRows::new(context.keep());
            for row in self.view_rows(view, is_read, filter, context).await? {
                if filter.map_or(Ok(true), |filter| filter.holds(&row, context))? {
                    rows.push(row)?;
                }
            }
            Ok(rows)
        })
    }
}

pub(super) fn index_scan(handle: &Handle, scan: IndexScan) -> Box<dyn Replies<Results>> {
    let steps = Steps::new(handle, &scan.schema, scan.program, 0, 0);
    Box::new(Ordered(match scan.ranges {
        Some(ranges) => steps.by_index(ranges),
        None => steps,
    }))
}

pub(super) fn query_scan(handle: &Handle, query: Query) -> Box<dyn Replies<Vec<u8>>> {
    Box::new(Unordered(QueryScan::new(handle, query)))
}

struct Ordered(Steps);

impl Replies<Results> for Ordered {
    fn next(&mut self, rows: u32) -> Pending<'_, Result<Option<Results>, Failure>> {
        self.0.set_batch(rows);
        Box::pin(async move { Ok(self.0.next().await?.map(|step| step.rows)) })
    }

    fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}

struct Unordered(QueryScan);

impl Replies<Vec<u8>> for Unordered {
    fn next(&mut self, _rows: u32) -> Pending<'_, Result<Option<Vec<u8>>, Failure>> {
        Box::pin(self.0.next())
    }

    fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}

impl TempFile for SpillFile {
    fn append(&mut self, bytes: Vec<u8>) -> Pending<'_, Result<u64, SqlError>> {
        Box::pin(SpillFile::append(self, bytes))
    }

    fn read(&mut self, offset: u64, length: usize) -> Pending<'_, Result<Vec<u8>, SqlError>> {
        Box::pin(SpillFile::read(self, offset, length))
    }
}
