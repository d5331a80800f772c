//! Connects the executor to a session's transaction, its programs and its host.

use std::{rc::Rc, sync::Arc, time::Duration};

use twofold_cluster_client::{
    query::Query,
    request::{End, Results},
};
use twofold_expr::{
    budget::KeptRows,
    error::SqlError,
    expression::{
        Context,
        stored_call::{CallingView, Request},
        tree::Expr,
        user_lock,
    },
    value::Datum,
};
use twofold_proto::{
    catalog::{Index, schema::Schema},
    error::{Error, ErrorCode},
    failure::Failure,
    ids::{TableId, TableSet},
    limits::LARGE_ROW_BYTES_MAX,
    message::WhenLocked,
    operation::{LARGE_OPERATION_BODY_MAX, LockMode, Operation, metadata_lock::Binding, range_write},
};
use twofold_sql_bind::{system::table::SystemTable, tree::Statement};
use twofold_sql_exec::{
    self as exec, ClusterState, Consistency, Entered, Execution, Halt, IndexScan, LockUse, Locked, Pending,
    Replies, Route, Snapshot, TempFile, Transaction, backend::Backend, statement::Compiled,
};
use twofold_sql_plan::{statement::Query as Plan, statistics::TableStatistics};
use twofold_sql_wire::result::Done;

use super::{
    Counter, Stop, counters,
    output::{Gate, Output},
    programs::Interpreter,
    run::{Outcome, Runner, uses_tables},
    transaction::metadata_locks::{WantedTable, is_refusal},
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
        let mut ahead = None;
        if uses_tables(statement) {
            self.check_cluster_writable(statement)?;
            self.transaction.check_table_locks(&self.cx, statement)?;
            self.transaction.touch(&mut self.cx, !matches!(**statement, Statement::Select(_)))?;
            self.transaction.check_names(statement)?;
            self.transaction.check_snapshot_of(statement)?;
            let must_hold = self.transaction.must_hold_tables(&self.cx, statement, context);
            let tables = if must_hold { self.transaction.tables_to_hold(statement) } else { Vec::new() };
            if self.transaction.may_run_ahead(&self.cx, statement, &tables) && output.rewind() {
                ahead = Some(tables);
            } else if !tables.is_empty()
                && let Some(tables) = self.transaction.defer_hold(&self.cx, statement, context, tables)
            {
                Box::pin(self.transaction.hold_for_statement(&self.cx, tables)).await?;
            }
        }
        if let Some(read) = statement.key_read().filter(|_| ahead.is_none() && select_limit != Some(0))
            && !self.runs_programs()
            && let Some(reply) = self.transaction.read_key(&self.cx, read, context).await
        {
            return self.outcome_of(read.write(&reply, output).await.map(|()| None));
        }
        let execution = Execution {
            now: self.programs.time_of(&self.cx, statement),
            literals: self.session.collation(),
            found_rows: self.found_rows,
            select_limit,
            safe_updates: self.session.has_safe_updates(),
        };
        let (in_transaction, mut delays) = (self.transaction.is_open(), RETRY_DELAYS.into_iter());
        let result = loop {
            let scans = self.transaction.scans();
            let mut result = match ahead.take() {
                Some(tables) => {
                    Box::pin(self.run_ahead(tables, (statement, execution), context, output)).await?
                }
                None => exec::statement::execute(statement, execution, context, self, output).await,
            };
            // Wrong rows can also cause an error, such as that of a subquery with several rows.
            if self.transaction.scans() != scans
                && match &result {
                    Err(Halt::Failed(error)) => error.failure.is_none(),
                    result => result.is_ok(),
                }
                && let Some(open) = self.transaction.in_doubt(&self.cx.handle)
                && let Err(failure) = Box::pin(open.renew(&self.cx.handle)).await
            {
                result = Err(Halt::Failed(failure.into()));
            }
            let is_repeatable =
                matches!(&result, Err(Halt::Failed(error)) if self.can_repeat(error, in_transaction));
            let Some(delay) = delays.next().filter(|_| is_repeatable && output.rewind()) else {
                break result;
            };
            context.warnings.take();
            context.restart();
            self.handle().sleep(delay).await;
        };
        // The query may not have needed its row.
        if self.transaction.take_unmade_lookup() && result.is_ok() {
            Box::pin(self.transaction.hold_tables(&self.cx, statement)).await?;
        }
        self.outcome_of(result)
    }

    /// Holds these tables, and runs a query ahead of the answer. The outer error is that of the hold.
    async fn run_ahead(
        &mut self,
        tables: Vec<WantedTable>,
        (statement, execution): (&Compiled, Execution),
        context: &Context<'_>,
        output: &mut Output<'_>,
    ) -> Result<Result<Option<Done>, Halt>, SqlError> {
        let ahead = self.transaction.begin_ahead(&self.cx, tables).await?;
        let mut writer = Gate { writer: &mut *output.writer, check: async || ahead.before_rows().await };
        let mut confirming = Output::new(&mut writer);
        let result = exec::statement::execute(statement, execution, context, self, &mut confirming).await;
        output.rows = confirming.rows;
        let Some(failure) = self.transaction.end_ahead(&self.cx, ahead).await? else { return Ok(result) };
        if !self.transaction.is_alive() || !output.rewind() {
            return Ok(result.and(Err(Halt::Failed(failure.into()))));
        }
        context.warnings.take();
        context.restart();
        if self.transaction.must_hold_tables(&self.cx, statement, context) {
            self.transaction.hold_tables(&self.cx, statement).await?;
        }
        Ok(exec::statement::execute(statement, execution, context, self, output).await)
    }

    #[inline]
    fn outcome_of(&self, result: Result<Option<Done>, Halt>) -> Result<Outcome, Stop> {
        match result {
            Ok(done) => Ok(done.map_or(Outcome::Rows, Outcome::Done)),
            Err(Halt::Failed(error)) => Err(Stop::Failed(self.wait_failed(error))),
            Err(Halt::Disconnected(error)) => Err(Stop::Gone(error)),
            Err(Halt::Enough) => Err(Error::new(ErrorCode::Internal, "the statement stopped early").into()),
        }
    }

    /// Whether a failed statement has left no trace and could succeed if it ran again. `in_transaction` is the state before it.
    fn can_repeat(&self, error: &SqlError, in_transaction: bool) -> bool {
        let Some(failure) = error.failure.as_ref() else { return false };
        Backend::transaction(self).is_some() == in_transaction
            && !self.runs_programs()
            && !self.transaction.is_stale()
            && match failure.error.code {
                // It would open a newer snapshot.
                ErrorCode::SnapshotTooOld | ErrorCode::TableChanged => {
                    self.transaction.read_consistency(&self.cx) != Consistency::Transaction
                }
                // Only its own transaction was rolled back. It may have met a LOCK TABLES, whatever the order of its rows.
                ErrorCode::Deadlock => !in_transaction,
                _ => false,
            }
    }
}

impl Backend for Runner {
    fn cluster(&self) -> ClusterState {
        let partitions = self.handle().tables().partitions;
        ClusterState { partitions, version: self.handle().cluster_version() }
    }

    fn transaction(&self) -> Option<Transaction<'_>> {
        self.transaction.for_executor()
    }

    fn parent_table(&self, table: TableId) -> Option<Arc<Schema>> {
        self.handle().tables().with_id(table).filter(|_| self.session.checks_foreign_keys()).cloned()
    }

    fn transaction_handle(&self) -> Option<u64> {
        self.transaction.handle()
    }

    fn next_request(&self) -> Option<u32> {
        self.transaction.next_request()
    }

    fn count_rows(&self, counter: Counter, rows: u64) {
        self.presence.count(counter, rows as i64);
    }

    fn note_local_lookup(&self, table: TableId, index: twofold_proto::ids::IndexId) {
        self.presence.note_local_lookup(table, index);
    }

    fn round_trips(&self) -> u64 {
        self.handle().round_trips()
    }

    fn locked(&mut self) -> Option<Locked<'_>> {
        // A commit does not name the session's table locks, so an update that it carried would wait for them.
        let may_defer = self.transaction.is_open() && self.transaction.locks.is_empty();
        if may_defer { self.transaction.locked() } else { None }
    }

    fn consistency(&self) -> Consistency {
        self.transaction.read_consistency(&self.cx)
    }

    fn snapshot(&mut self, tables: TableSet) -> Pending<'_, Result<Rc<dyn Snapshot>, Failure>> {
        Box::pin(
            async move { Ok(self.transaction.open_snapshot(&self.cx, tables).await? as Rc<dyn Snapshot>) },
        )
    }

    fn optimistic_snapshot(&mut self, tables: TableSet) -> Pending<'_, Result<Rc<dyn Snapshot>, Failure>> {
        Box::pin(async move {
            Ok(Rc::new(self.transaction.open_optimistic_snapshot(&self.cx, tables).await?)
                as Rc<dyn Snapshot>)
        })
    }

    fn entry_table(&self, index: &Index) -> Result<Rc<Schema>, Error> {
        self.thread.entry_table(index)
    }

    fn has_deferred_hold(&self) -> bool {
        self.transaction.has_deferred_hold()
    }

    fn take_deferred_hold(&mut self) -> Pending<'_, Result<(), SqlError>> {
        let tables = self.transaction.take_deferred_hold();
        Box::pin(self.transaction.hold_for_statement(&self.cx, tables))
    }

    fn look_up<'a>(
        &'a mut self,
        entries: &'a [Operation],
        row: &'a Operation,
        snapshot: Option<&'a dyn Snapshot>,
        when_locked: WhenLocked,
    ) -> Pending<'a, Result<Option<Results>, Failure>> {
        match entries {
            [entry] if row.lock != LockMode::None => {
                Box::pin(self.transaction.lock_by_entry(&self.cx, entry, row, when_locked))
            }
            _ => Box::pin(self.transaction.send_lookups(&self.cx, entries, row, snapshot)),
        }
    }

    fn upsert<'a>(
        &'a mut self,
        operations: &'a [Operation],
        when_locked: WhenLocked,
    ) -> Pending<'a, Result<Option<Results>, Failure>> {
        Box::pin(self.transaction.send_upsert(&self.cx, operations, when_locked))
    }

    fn enter(&mut self) -> Entered {
        self.transaction.discard_if_ended();
        // Data nodes would not know that the holder waits for this transaction's locks.
        self.transaction.release_holder();
        self.enter_statement()
    }

    fn leave(&mut self, entered: Entered, succeeded: bool) -> Pending<'_, Result<(), SqlError>> {
        // The future that can commit or undo is large.
        if succeeded && !entered.own && self.transaction.is_alive() {
            return Box::pin(std::future::ready(Ok(())));
        }
        Box::pin(self.transaction.end_statement(&self.cx, entered, succeeded))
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
                // It may have been killed while an earlier request waited for a lock.
                if matches!(route, Route::Transaction(End::Commit)) && self.presence.check().is_err() {
                    return Err(Error::new(ErrorCode::Timeout, "the statement was killed").into());
                }
                let result = self.transaction.send(&self.cx, operations, route, purpose).await;
                let is_refused = self.transaction.is_bound()
                    && match &result {
                        Err(failure) => is_refusal(failure),
                        // Independent operations fail singly, and only reads are sent together.
                        Ok(results) => results.iter().any(|result| result.is_err_and(is_refusal)),
                    };
                // Such a request must be the first of its transaction, so it cannot follow the wait.
                let commits_range = || {
                    route == Route::Transaction(End::Commit) && operations.iter().any(range_write::is_request)
                };
                if !is_refused || commits_range() {
                    return result;
                }
                Box::pin(self.transaction.await_tables(&self.cx, operations)).await?;
                // The operations may have ids whose reservation was undone.
                self.check_restart()?;
            }
        })
    }

    fn scan(&mut self, scan: IndexScan) -> Box<dyn Replies<Results>> {
        self.transaction.note_scan(&self.cx.handle);
        self.handle().scan(scan)
    }

    fn query(&mut self, query: Query) -> Box<dyn Replies<Vec<u8>>> {
        self.transaction.note_scan(&self.cx.handle);
        self.handle().query(query)
    }

    fn temp_file(&mut self) -> Result<Box<dyn TempFile>, SqlError> {
        self.handle().temp_file()
    }

    fn pause(&mut self) -> Pending<'_, Result<(), SqlError>> {
        Box::pin(async move {
            if self.handle().elapsed(self.yielded) >= TIME_SLICE {
                self.handle().yield_now().await;
                self.yielded = self.handle().now();
            }
            self.breathe().await
        })
    }

    fn clock(&self) -> Duration {
        self.handle().uptime()
    }

    fn statistics(&self, table: TableId) -> Option<Arc<TableStatistics>> {
        self.handle().statistics(table)
    }

    fn store_statistics(&mut self, statistics: Arc<TableStatistics>) {
        self.handle().store_statistics(statistics);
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

    fn note_rejected(&mut self, rows: u64) {
        self.rejected_rows = rows;
    }

    fn note_skipped(&mut self, rows: u64) {
        self.skipped_rows = rows;
    }

    fn id_series(&self) -> Option<(u64, u64)> {
        self.session.id_series()
    }

    fn site(&self) -> Option<u8> {
        self.session.replication.site
    }

    fn reserve_ids<'a>(&'a mut self, table: &'a Schema, count: u64) -> Pending<'a, Result<u64, SqlError>> {
        Box::pin(counters::reserve(self.handle(), table, count))
    }

    fn forced_id(&self) -> Option<u64> {
        self.session.forced_id.filter(|_| self.programs.substatement().is_none())
    }

    fn reserve_row_ids(&mut self, count: u64) -> Pending<'_, Result<u64, SqlError>> {
        Box::pin(counters::reserve_row_ids(self.handle(), count))
    }

    fn id_floor(&self, table: &Schema) -> u64 {
        counters::floor(self.handle(), table)
    }

    fn system_restart(&self) -> u16 {
        self.handle().system_restart()
    }

    fn pass_id<'a>(&'a mut self, table: &'a Schema, id: u64) -> Pending<'a, Result<(), SqlError>> {
        Box::pin(counters::pass(self.handle(), table, id))
    }

    fn largest_id<'a>(&'a mut self, table: &'a Arc<Schema>) -> Pending<'a, Result<u64, SqlError>> {
        Box::pin(counters::largest_id(self.handle(), table))
    }

    fn takes_shortcuts(&self) -> bool {
        self.session.takes_shortcuts()
    }

    fn runs_programs(&self) -> bool {
        self.programs.tables.is_some()
    }

    fn call_function<'a>(
        &'a mut self,
        call: &'a Request,
        context: &'a Context<'_>,
    ) -> Pending<'a, Result<Datum, SqlError>> {
        Box::pin(async move { Interpreter::new(self).run_function(call, None, context).await })
    }

    fn call_lock_function(&mut self, request: user_lock::Request) -> Pending<'_, Result<Datum, SqlError>> {
        Box::pin(self.perform_lock_call(request))
    }

    fn call_function_from<'a>(
        &'a mut self,
        view: &'a CallingView,
        call: &'a Request,
        context: &'a Context<'_>,
    ) -> Pending<'a, Result<Datum, SqlError>> {
        Box::pin(async move { Interpreter::new(self).run_function_from(view, call, context).await })
    }

    fn fire_triggers<'a>(
        &'a mut self,
        firing: exec::Firing<'a>,
        context: &'a Context<'_>,
    ) -> Pending<'a, Result<Vec<Datum>, SqlError>> {
        Box::pin(async move { Interpreter::new(self).run_triggers(firing, context).await })
    }

    fn system_rows<'a>(
        &'a mut self,
        table: SystemTable,
        is_read: &'a [bool],
        filter: Option<&'a Expr>,
        context: &'a Context<'_>,
    ) -> Pending<'a, Result<KeptRows, SqlError>> {
        Box::pin(self.system_table_rows(table, is_read, filter, context))
    }
}
