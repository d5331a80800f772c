//! INSERT and REPLACE.
//!
//! A counter cannot know every id in use: other frontends bypass it, and an explicit id may lie among those that another API
//! node has cached. So a row with a generated id is only ever inserted, whatever the statement says about duplicates. If the
//! id is taken, the statement is undone and runs again with ids above the table's largest.

use std::{borrow::Cow, ops::Range};

use twofold_cluster_client::request::End;
use twofold_expr::{
    budget::Kept,
    defaults::clock_for,
    error::{SqlError, codes},
    expression::{Context, GivenValue, Level, store::stored_value, tree::Expr},
    value::Datum,
};
use twofold_proto::{
    catalog::{replication::Role, stored_program::TriggerEvent},
    error::ErrorCode,
    failure::Failure,
    limits::{REQUEST_OPERATIONS_MAX, TRANSACTION_BYTES_MAX},
    operation::{Operation, OperationKind, result::ResultCode},
    row::value::Value,
};
use twofold_sql_bind::{
    row_expiry,
    table::rows,
    tree::{Conflict, Insert, NewRows},
    value_count,
};
use twofold_sql_plan::{
    statement::Query,
    tally::{Effect, RowId, Tally},
};
use twofold_sql_wire::result::Done;

use super::{
    Demand, Entered, Env, Execution, Flow, Halt, LockUse, Route,
    constraint::is_violation,
    insert_order::is_duplicate,
    open,
    shortcuts::{pushed_write::RowChanges, upsert::OnDuplicate},
    spill::Spool,
    statement::run_subqueries,
    transaction::{duplicate, failed, head, put, refused, write_failed},
    trigger::Assignment,
    unique::Placement,
    update::RowUpdate,
    write::{changed, skip_conflict},
};
use crate::auto_increment::{StatementIds, exhausted, type_max};

/// Bytes of the rows of a request.
const REQUEST_BYTES: usize = TRANSACTION_BYTES_MAX / 4;
/// Rows of a request.
const REQUEST_ROWS: usize = REQUEST_OPERATIONS_MAX / 4;
/// How many hidden keys an INSERT … SELECT reserves at a time.
const ROW_IDS_AT_ONCE: u64 = 1 << 16;
/// How often a statement runs before it gives up finding free ids.
const ATTEMPTS_MAX: u32 = 12;
/// How many requests a failed batch spends on finding its first duplicate.
const PROBES_MAX: u32 = 12;

/// The values that a statement gives for a row; `None` is the column's default. After those of the listed columns come the
/// columns of a SELECT's sources that ON DUPLICATE KEY UPDATE reads, or else the row's expiry time.
type Given = Vec<Option<Datum>>;

/// The rows of a statement. They are all computed first: an attempt may be repeated, and a SELECT must not see the new rows.
struct NewValues {
    listed: Vec<Given>,
    selected: Option<Spool>,
}

/// Runs an INSERT.
pub(super) async fn insert<'e>(
    insert: &Insert,
    query: &'e Query,
    execution: Execution,
    env: &mut Env<'e>,
) -> Result<Done, Halt> {
    let (mut source, mut kept) = (NewValues { listed: Vec::new(), selected: None }, env.context.keep());
    if let NewRows::Rows(rows) = &insert.source {
        source.listed.reserve_exact(rows.len());
        for row in rows {
            let mut given = |context: &Context<'_>| evaluate(insert, row, execution.now, &mut kept, context);
            source.listed.push(match env.must_wait_for(row.iter().flatten()) {
                true => Box::pin(env.with_calls(given)).await?,
                false => given(&env.context)?,
            });
        }
    }
    if matches!(insert.source, NewRows::Select(_)) {
        let spool = source.selected.insert(Spool::new(env));
        let rows = open(&query.root, env, Demand { visible: true, ..Demand::default() }).await?;
        rows.each(env, async |env, batch| Ok(spool.push(env, batch).await?)).await?;
    }
    let (schema, in_transaction) = (&insert.table.schema, env.in_transaction());
    let (warnings, assigned_id) = (env.context.warnings.borrow().clone(), env.context.assigned_id());
    let mut has_been_declined = false;
    for attempt in 0..ATTEMPTS_MAX {
        let mut inserter = Inserter { has_been_declined, ..Inserter::new(env, insert, query, execution.now) };
        let result = inserter.run(&source).await;
        let Inserter { tally, taken_id, may_be_declined, has_been_declined: is_declined, .. } = inserter;
        if may_be_declined && is_declined && env.in_transaction() == in_transaction {
            has_been_declined = true;
            env.context.warnings.replace(warnings.clone());
            env.context.assign_id(assigned_id);
            continue;
        }
        let context = &env.context;
        // A statement cannot run again in a transaction that has ended.
        let Some(taken_id) =
            taken_id.filter(|_| env.in_transaction() == in_transaction && env.backend.forced_id().is_none())
        else {
            let done = tally.outcome(
                insert,
                execution.found_rows,
                context.assigned_id(),
                context.warnings.borrow().count,
            );
            context.assign_id(tally.first_generated.or(context.assigned_id()));
            result?;
            tally.written().for_each(|(counter, rows)| env.backend.count_rows(counter, rows));
            if context.loaded_rows.is_some() {
                env.backend.note_rejected(tally.rejected);
            }
            return Ok(done);
        };
        // A growing margin outruns a client that keeps storing ascending ids.
        let margin = 4u64.pow(attempt.saturating_sub(1)) - 1;
        let largest = env.backend.largest_id(schema).await?.max(taken_id);
        env.backend.pass_id(schema, largest.saturating_add(margin)).await?;
        env.context.warnings.replace(warnings.clone());
        env.context.assign_id(assigned_id);
        env.pause().await?;
    }
    let text = format!(
        "IDs generated for table '{}' repeatedly conflicted with other clients' rows; try again",
        insert.table.name
    );
    Err(SqlError::new(codes::TEMPORARY, text).into())
}

/// A row to insert.
#[derive(Clone, Copy)]
struct NewRow<'r> {
    values: &'r [Value],
    /// The rest of its [`Given`].
    carried: &'r [Option<Datum>],
    id: RowId,
    key_is_generated: bool,
    /// Its number in the statement.
    number: usize,
}

impl NewRow<'_> {
    /// What ON DUPLICATE KEY UPDATE reads after the columns of the existing row.
    fn datums(&self, insert: &Insert) -> Vec<Datum> {
        let mut all = rows::datums(&insert.table, self.values);
        all.extend(self.carried.iter().map(|value| value.clone().unwrap_or_default()));
        all
    }
}

/// One attempt at a statement.
struct Inserter<'i, 'c> {
    env: &'i mut Env<'c>,
    insert: &'i Insert,
    query: &'c Query,
    now: i64,
    /// The AUTO_INCREMENT column and the largest value of its type.
    id_column: Option<(usize, u64)>,
    ids: StatementIds,
    /// Whether that column is in the primary key.
    id_is_key: bool,
    /// The hidden key of a table without a primary key.
    row_id_column: Option<usize>,
    /// The values that are reserved for it, and how many to reserve at a time.
    row_ids: Range<u64>,
    row_ids_wanted: u64,
    /// The system restart in which it first relied on a counter.
    counted_in: Option<u16>,
    /// A value that the counter has reached, once a row has had an explicit id, and whether such an id may be beyond the counter.
    id_floor: Option<u64>,
    must_pass: bool,
    /// `None` while the statement can be a single-row autocommit write.
    entered: Option<Entered>,
    /// Writes that have not been sent, the id of each, and their size.
    pending: Vec<Operation>,
    pending_ids: Vec<RowId>,
    pending_bytes: usize,
    tally: Tally,
    /// The generated id that made the attempt fail because a row has it.
    taken_id: Option<u64>,
    /// Whether it has queued an upsert that [may be declined](RowChanges::may_be_declined).
    may_be_declined: bool,
    /// Whether a primary has refused a value in this attempt or an earlier one. No further such upserts are then sent.
    has_been_declined: bool,
}

impl<'i, 'c> Inserter<'i, 'c> {
    fn new(env: &'i mut Env<'c>, insert: &'i Insert, query: &'c Query, now: i64) -> Self {
        let count = match &insert.source {
            NewRows::Rows(rows) => Some((rows.len() + insert.more.count()) as u64),
            NewRows::Select(_) => None,
        };
        let id_column = insert.table.columns.iter().position(|column| column.auto_increment);
        let series = env.backend.id_series();
        let site = match insert.table.schema.role() {
            Role::Active { site, .. } => Some(site),
            // Drivers compute the keys of every table from the same `auto_increment_increment`.
            _ => env.backend.site(),
        };
        Inserter {
            entered: (count != Some(1) || env.in_transaction() || skips_violations(insert))
                .then(|| env.backend.enter()),
            env,
            insert,
            query,
            now,
            id_column: id_column.map(|column| (column, type_max(insert.table.sql_type(column)))),
            ids: StatementIds::new(count).in_series(series).at_site(site),
            id_is_key: id_column
                .is_some_and(|column| insert.table.schema.primary_key.contains(&(column as u16))),
            row_id_column: insert
                .table
                .columns
                .iter()
                .position(|column| column.is_hidden && !column.is_generated()),
            row_ids: 0..0,
            row_ids_wanted: count.unwrap_or(ROW_IDS_AT_ONCE),
            counted_in: None,
            id_floor: None,
            must_pass: false,
            pending: Vec::new(),
            pending_ids: Vec::new(),
            pending_bytes: 0,
            tally: Tally::default(),
            taken_id: None,
            may_be_declined: false,
            has_been_declined: false,
        }
    }

    /// Writes all of the statement's rows, or none.
    async fn run(&mut self, source: &NewValues) -> Flow {
        let added = self.add_all(source).await;
        let end = match (&added, &self.entered) {
            (Ok(()), Some(Entered { own: true, .. })) if !self.must_pass => End::Commit,
            _ => End::Stay,
        };
        // The rows before an invalid one are sent too, because the first error is the one to report.
        let mut written = self.flush(end).await.and(added);
        // The counter moves before the commit, so that no restart keeps the rows without it.
        if self.must_pass && written.is_ok() {
            written = self.pass_explicit_ids().await;
        }
        let mut result = written.map_err(Halt::from);
        if let Some(entered) = self.entered.take() {
            result = self.env.leave(entered, result).await;
        }
        // The rows of a failed statement move the counter too. Others may be committed, so this must not fail the statement.
        if let Err(error) = self.pass_explicit_ids().await {
            self.env.context.warnings.borrow_mut().push(Level::Warning, error);
        }
        result
    }

    async fn add_all(&mut self, source: &NewValues) -> Result<(), SqlError> {
        let (insert, mut number) = (self.insert, 0);
        for given in source.listed.iter().map(Cow::Borrowed).chain(insert.more.iter().map(Cow::Owned)) {
            number += 1;
            if number > source.listed.len()
                && given.len() != insert.columns.len() + usize::from(self.insert.sets_expiry)
            {
                return Err(value_count(number));
            }
            self.add(&given, number).await?;
        }
        for block in source.selected.iter().flat_map(|spool| &spool.blocks) {
            let mut batch = block.read().await?;
            for index in 0..batch.len() {
                number += 1;
                self.add(
                    &batch.row_mut(index).iter_mut().map(|value| Some(std::mem::take(value))).collect(),
                    number,
                )
                .await?;
            }
            self.env.pause().await?;
        }
        Ok(())
    }

    /// Queues or writes the row with this number in the statement.
    async fn add(&mut self, given: &Given, number: usize) -> Result<(), SqlError> {
        if self.pending.len() == REQUEST_ROWS || self.pending_bytes > REQUEST_BYTES {
            self.flush(End::Stay).await?;
        }
        let (insert, table) = (self.insert, &self.insert.table);
        let (given, carried) = given.split_at(given.len().min(insert.columns.len()));
        let mut values = match table.triggers.has(TriggerEvent::Insert, false) {
            true => Box::pin(self.env.before_insert(insert, given, number, self.now)).await?,
            false => rows::stored(table, &insert.columns, given, number, self.now, &self.env.context)?,
        };
        let id = match self.id_column {
            None => RowId::Absent,
            Some((column, max)) => match &values[column] {
                Some(value) => value.as_integer().map_or(RowId::Absent, RowId::Explicit),
                None => {
                    let (id, definition) = (self.generate(max).await?, table.schema.column(column));
                    values[column] = Some(stored_value(
                        &Datum::UInt(id),
                        definition,
                        table.sql_type(column),
                        number,
                        &self.env.context,
                    )?);
                    RowId::Generated(id)
                }
            },
        };
        if let (RowId::Explicit(_), Some(id)) = (id, id.unsigned()) {
            self.note_explicit(id);
        }
        let mut key_is_generated = id.is_generated() && self.id_is_key;
        if let Some(column) = self.row_id_column.filter(|column| values[*column].is_none()) {
            (values[column], key_is_generated) = (Some(Value::UInt(self.next_row_id().await?)), true);
        }
        let values: Vec<Value> = values.into_iter().map(|value| value.unwrap_or(Value::Null)).collect();
        if table.row_checks.is_some()
            && let Some(error) =
                Box::pin(self.env.check_violation(table, &rows::datums(table, &values))).await?
        {
            if insert.conflict != Conflict::Ignore && !self.insert.ignores_updates {
                return Err(error);
            }
            self.tally.skip(id, &error);
            self.env.context.warnings.borrow_mut().push(Level::Warning, error);
            return Ok(());
        }
        let row = NewRow { values: &values, carried, id, key_is_generated, number };
        let expiry = match carried {
            [Some(value)] if self.insert.sets_expiry => row_expiry::from_value(value, number)?,
            _ => None,
        };
        // The blind write of INSERT IGNORE would give its expiry time to an existing row.
        let must_read = self.reads_conflicts() || expiry.is_some() && insert.conflict == Conflict::Ignore;
        if !must_read && let Some(mut operation) = self.blind_write(&row)? {
            operation.expiry = expiry;
            self.pending_bytes += operation.key.len() + operation.row.as_ref().map_or(0, Vec::len);
            self.pending.push(operation);
            self.pending_ids.push(id);
            self.ids.advance(id.unsigned());
            return if table.triggers.is_empty() {
                Ok(())
            } else {
                Box::pin(self.after_insert(&values)).await
            };
        }
        self.check_counted()?;
        let (id, effect) = match Box::pin(self.upsert_at_once(&row)).await? {
            Some(done) => done,
            None => {
                self.entered.get_or_insert_with(|| self.env.backend.enter());
                self.flush(End::Stay).await?;
                self.tally.note_attempt(insert, id);
                self.read_and_write(&row).await?
            }
        };
        if expiry.is_some() && matches!(effect, Effect::Inserted(_)) {
            let mut write = [put(table, OperationKind::Write, &values)?];
            write[0].expiry = expiry;
            self.env.in_open(&write).await.map_err(|failure| failed(table, &write, failure))?;
        }
        self.ids.advance(id.unsigned().filter(|_| matches!(effect, Effect::Inserted(_))));
        self.tally.count(id, effect);
        if !table.triggers.is_empty() && matches!(effect, Effect::Inserted(_)) {
            Box::pin(self.after_insert(&values)).await?;
        }
        Ok(())
    }

    /// Sends a new row if it is still pending, and fires its AFTER INSERT triggers.
    async fn after_insert(&mut self, values: &[Value]) -> Result<(), SqlError> {
        self.flush(End::Stay).await?;
        let table = &self.insert.table;
        self.env.fire(table, (TriggerEvent::Insert, true), &[], &rows::datums(table, values)).await?;
        self.env.pause().await
    }

    /// The id for the next row, in a column whose largest value is `max`.
    async fn generate(&mut self, max: u64) -> Result<u64, SqlError> {
        if self.ids.peek().is_none() {
            self.flush(End::Stay).await?;
            self.pass_explicit_ids().await?;
            let (schema, count) = (&self.insert.table.schema, self.ids.wanted());
            if let Some(forced) = self.env.backend.forced_id() {
                let first = self.ids.end().max(forced);
                self.env.backend.pass_id(schema, first.saturating_add(count - 1).min(max)).await?;
                self.ids.reserved(first);
                return self.ids.peek().filter(|id| *id <= max).ok_or_else(exhausted);
            }
            let first = self.env.backend.reserve_ids(schema, count).await?;
            // As in MySQL, an exhausted counter keeps yielding the largest value, which is then a duplicate.
            self.ids.reserved(first.min(max));
            self.note_counted();
        }
        self.ids.peek().filter(|id| *id <= max).ok_or_else(exhausted)
    }

    async fn next_row_id(&mut self) -> Result<u64, SqlError> {
        if self.row_ids.is_empty() {
            let first = self.env.backend.reserve_row_ids(self.row_ids_wanted).await?;
            self.row_ids = first..first.saturating_add(self.row_ids_wanted);
            self.note_counted();
        }
        self.row_ids.next().ok_or_else(exhausted)
    }

    /// An id that may move the counter needs a transaction, because only a row that was written moves it.
    fn note_explicit(&mut self, id: u64) {
        let backend = &mut self.env.backend;
        if id >= *self.id_floor.get_or_insert_with(|| backend.id_floor(&self.insert.table.schema)) {
            self.must_pass = true;
            self.entered.get_or_insert_with(|| backend.enter());
        }
        self.note_counted();
    }

    fn note_counted(&mut self) {
        self.counted_in.get_or_insert_with(|| self.env.backend.system_restart());
    }

    /// Fails if a system restart may have undone a write of a counter that the rows rely on.
    fn check_counted(&self) -> Result<(), SqlError> {
        if self.counted_in.is_none_or(|restart| restart == self.env.backend.system_restart()) {
            return Ok(());
        }
        Err(SqlError::new(codes::TEMPORARY, "The cluster restarted while ids were being assigned; try again"))
    }

    async fn pass_explicit_ids(&mut self) -> Result<(), SqlError> {
        let Some(id) = self.tally.largest_explicit.take() else { return Ok(()) };
        self.env.backend.pass_id(&self.insert.table.schema, id).await
    }

    /// Records that a row's primary key is taken. If it was generated and larger ids exist, the statement runs again.
    fn note_duplicate(&mut self, id: RowId) {
        if let (RowId::Generated(id), Some((_, max)), true) = (id, self.id_column, self.id_is_key) {
            self.taken_id = (id < max).then_some(id);
        }
    }

    /// Sends the pending writes, followed by this end of the transaction.
    async fn flush(&mut self, end: End) -> Result<(), SqlError> {
        if self.pending.is_empty() {
            return Ok(());
        }
        self.check_counted()?;
        let (operations, ids) = (std::mem::take(&mut self.pending), std::mem::take(&mut self.pending_ids));
        self.pending_bytes = 0;
        let route = if self.entered.is_some() { Route::Transaction(end) } else { Route::Independent };
        // With a unique index, the order decides which of two conflicting rows is reported.
        let sent = match self.insert.table.schema.has_unique() {
            _ if skips_violations(self.insert) => {
                Box::pin(self.env.skipping_violations(&self.insert.table, &operations)).await
            }
            true if self.env.orders_inserts(&self.insert.table) => {
                Box::pin(self.env.insert_in_order(&self.insert.table, &operations, route, &mut self.entered))
                    .await
            }
            true => self.env.backend.execute(&operations, route).await,
            false if self.env.has_parents(&self.insert.table.schema) => {
                let schema = &self.insert.table.schema;
                Box::pin(self.env.write_children(schema, &operations, (route, true), &mut self.entered)).await
            }
            false => self.env.in_key_order(&operations, route, LockUse::default()).await,
        };
        let results = match sent {
            Ok(sent) => sent,
            Err(failure) => {
                self.has_been_declined |= failure.error.code == ErrorCode::BadValue;
                return Err(self.batch_failed(&operations, &ids, end, failure).await);
            }
        };
        let table = &self.insert.table;
        for (index, (operation, &id)) in operations.iter().zip(&ids).enumerate() {
            let result = results.get(index).map_err(|failure| {
                if failure.error.code == ErrorCode::DuplicateKey {
                    self.note_duplicate(id);
                }
                write_failed(table, operation, failure)
            });
            let (code, existed, changed) = match result {
                Err(error) if skips_violations(self.insert) && is_violation(&error) => {
                    self.tally.skip(id, &error);
                    self.env.context.warnings.borrow_mut().push(Level::Warning, error);
                    continue;
                }
                result => head(result?)?,
            };
            if code == ResultCode::AlreadyExists {
                self.note_duplicate(id);
            }
            self.has_been_declined |= code != ResultCode::Ok;
            let effect = match &self.insert.conflict {
                _ if code != ResultCode::Ok => return Err(refused(table, operation, code)),
                _ if !existed => Effect::Inserted(0),
                Conflict::Fail | Conflict::Replace => Effect::Inserted(changed.into()),
                Conflict::Ignore => {
                    self.env.context.warnings.borrow_mut().push(Level::Warning, duplicate(table, operation));
                    Effect::Ignored
                }
                Conflict::Update(_) if changed => Effect::Updated,
                Conflict::Update(_) => Effect::Unchanged,
            };
            self.tally.count(id, effect);
        }
        Ok(())
    }

    /// The error for a batch that failed. Partitions work in parallel, so `failure` may name any duplicate row. To find the
    /// first, the rows before it are written again; they are undone with the rest of the statement.
    async fn batch_failed(
        &mut self,
        operations: &[Operation],
        ids: &[RowId],
        end: End,
        mut failure: Failure,
    ) -> SqlError {
        let probes = if self.env.orders_inserts(&self.insert.table) { 0 } else { PROBES_MAX };
        for probes_left in (0..=probes).rev() {
            let Some(index) = failure.operation.map(usize::from).filter(|index| *index < ids.len()) else {
                break;
            };
            if failure.error.code == ErrorCode::DuplicateKey {
                self.note_duplicate(ids[index]);
            }
            if is_duplicate(&failure) && index > 0 && probes_left > 0 && self.taken_id.is_none() {
                // A failed commit ends the statement's own transaction.
                if end == End::Commit && !self.env.in_transaction() {
                    self.entered = Some(self.env.backend.enter());
                }
                if let Err(earlier) = self.env.in_open(&operations[..index]).await {
                    failure = earlier;
                    continue;
                }
            }
            // As in MySQL, the rows before the failing one leave their mark on the counter and on LAST_INSERT_ID().
            ids[..index].iter().for_each(|&id| self.tally.count(id, Effect::Inserted(0)));
            self.tally.note_attempt(self.insert, ids[index]);
            break;
        }
        failed(&self.insert.table, operations, failure)
    }

    /// The write of a new row; `None` if the rows that it may conflict with must be read first.
    fn blind_write(&mut self, row: &NewRow<'_>) -> Result<Option<Operation>, SqlError> {
        let (insert, table) = (self.insert, &self.insert.table);
        if (table.schema.has_unique() || !table.triggers.is_empty()) && insert.conflict != Conflict::Fail {
            return Ok(None);
        }
        if insert.conflict == Conflict::Replace
            && (table.schema.constraints().is_referenced() || insert.replaceable.is_some())
        {
            return Ok(None);
        }
        let conflict = if row.key_is_generated { &Conflict::Fail } else { &insert.conflict };
        let kind = if *conflict == Conflict::Fail { OperationKind::Insert } else { OperationKind::Write };
        let mut operation = put(table, kind, row.values)?;
        match conflict {
            Conflict::Fail | Conflict::Replace => {}
            Conflict::Ignore => _ = operation.keep_existing(),
            Conflict::Update(_) => {
                let Some(changes) = self.changes(row) else { return Ok(None) };
                if changes.may_be_declined(self.env) {
                    // Another attempt would repeat the effects of stored functions.
                    if self.has_been_declined || self.env.backend.runs_programs() {
                        return Ok(None);
                    }
                    self.may_be_declined = true;
                }
                changes.add_to(operation.keep_existing());
            }
        }
        Ok(Some(operation))
    }

    /// The ON DUPLICATE KEY UPDATE of a row, if a primary can evaluate it.
    fn changes(&self, row: &NewRow<'_>) -> Option<RowChanges> {
        let Conflict::Update(assignments) = &self.insert.conflict else { return None };
        RowChanges::of(&self.insert.table, assignments, Some(&row.datums(self.insert)), self.now, self.env)
    }

    /// Runs the statement's only row through [`Env::upsert_at_once`], if that can serve it.
    async fn upsert_at_once(&mut self, row: &NewRow<'_>) -> Result<Option<(RowId, Effect)>, SqlError> {
        let table = &self.insert.table;
        let is_possible = self.entered.is_none()
            && self.env.orders_inserts(table)
            && table.schema.indexes.iter().all(|index| index.is_public())
            && table.triggers.is_empty()
            // An exhausted counter repeats the largest id, which must fail as a duplicate.
            && !matches!((row.id, self.id_column), (RowId::Generated(id), Some((_, max))) if id == max)
            && !self.reads_conflicts();
        let (Conflict::Update(assignments), true) = (&self.insert.conflict, is_possible) else {
            return Ok(None);
        };
        let changes = OnDuplicate::of(table, assignments, &row.datums(self.insert), self.now, self.env);
        let Some(changes) = changes else { return Ok(None) };
        self.env.upsert_at_once(table, (row.values, row.id, row.key_is_generated), &changes).await
    }

    /// Whether an upsert has clauses that a data node cannot apply.
    fn reads_conflicts(&self) -> bool {
        matches!(self.insert.conflict, Conflict::Update(_))
            && (self.insert.ignores_updates
                || self.insert.table.row_checks.is_some()
                || !self.query.upsert_inputs.is_empty())
    }

    /// Runs the subqueries of ON DUPLICATE KEY UPDATE that read the existing row or the new one.
    async fn run_upsert_subqueries(&mut self, row: &[Datum]) -> Result<Kept, SqlError> {
        let (query, mut memory) = (self.query, self.env.context.keep());
        for &(slot, column) in &query.upsert_inputs {
            self.env.context.given[slot] = GivenValue::Value(row[column].clone());
        }
        match run_subqueries(query, query.upsert_subqueries.., false, &mut memory, self.env).await {
            Ok(_) => Ok(memory),
            Err(Halt::Failed(error)) => Err(error),
            Err(_) => Err(SqlError::new(codes::INTERNAL, "a subquery has stopped without an error")),
        }
    }

    /// Writes a row after locking and reading those that it conflicts with. Returns the id of the row that was affected.
    ///
    /// IGNORE skips a row that would be a duplicate or violate a constraint. It neither undoes a trigger's writes nor skips its errors.
    async fn read_and_write(&mut self, new: &NewRow<'_>) -> Result<(RowId, Effect), SqlError> {
        let (NewRow { values, id, key_is_generated, .. }, ignores) = (*new, self.insert.ignores_updates);
        let entered = ignores.then(|| self.env.backend.enter());
        let placed = self.env.insert_among(self.insert, values, key_is_generated).await;
        if let Some(entered) = entered {
            self.env.backend.leave(entered, !matches!(placed, Err(_) | Ok(Placement::KeyTaken(_)))).await?;
        }
        let written = match placed {
            Ok(Placement::Done(effect)) => Ok((id, effect)),
            Ok(Placement::KeyTaken(error)) => {
                self.note_duplicate(id);
                Err(error)
            }
            Ok(Placement::Update { key, row, assignments }) => {
                self.update_duplicate(new, key, row, assignments).await?
            }
            Err(error) => Err(error),
        };
        match written {
            Err(error) if ignores && self.taken_id.is_none() => {
                skip_conflict(error, self.env).map(|()| (id, Effect::Ignored))
            }
            written => written,
        }
    }

    /// Applies ON DUPLICATE KEY UPDATE to a locked row. The inner result is that of the write itself.
    async fn update_duplicate(
        &mut self,
        new: &NewRow<'_>,
        key: Vec<u8>,
        row: Vec<Datum>,
        assignments: &[(usize, Option<Expr>)],
    ) -> Result<Result<(RowId, Effect), SqlError>, SqlError> {
        let (table, number, new) = (&self.insert.table, new.number, new.datums(self.insert));
        let id = self.id_column.and_then(|(column, _)| row[column].to_i128());
        let id = id.map_or(RowId::Absent, RowId::Explicit);
        let _answers = match self.query.upsert_inputs.is_empty() {
            true => None,
            false => Some(Box::pin(self.run_upsert_subqueries(&[&row[..], &new].concat())).await?),
        };
        let is_plain = !(table.triggers.watch(TriggerEvent::Update)
            || self.insert.ignores_updates
            || table.row_checks.is_some()
            || self.env.must_wait_for(assignments.iter().flat_map(|(_, value)| value)));
        let values = if is_plain {
            changed(table, assignments, &row, Some(&new), self.now, number, &self.env.context)?
        } else {
            let change = Assignment { list: assignments, row: &[row, new].concat(), now: self.now, number };
            match Box::pin(self.env.update_one(table, key.clone(), &change)).await? {
                Ok(values) => values,
                Err(error) => return Ok(Err(error)),
            }
        };
        let Some(values) = values else { return Ok(Ok((id, Effect::Unchanged))) };
        let new_id = self.id_column.and_then(|(column, _)| values[column].as_ref()?.as_integer());
        if is_plain {
            self.env.update_rows(table, vec![RowUpdate { key, values }]).await?;
        }
        Ok(Ok((new_id.map_or(id, RowId::Explicit), Effect::Updated)))
    }
}

/// Whether rows can be skipped because they violate a constraint.
fn skips_violations(insert: &Insert) -> bool {
    insert.conflict == Conflict::Ignore && insert.table.schema.constraints().restrict_writes()
}

/// Evaluates a row of a VALUES list. A value can read the columns that are set before it; the others have their defaults.
fn evaluate(
    insert: &Insert,
    row: &[Option<Expr>],
    now: i64,
    kept: &mut Kept,
    context: &Context<'_>,
) -> Result<Given, SqlError> {
    let (table, read) = (&insert.table, rows::needed(row.iter().flatten()));
    let mut current = vec![Datum::Null; read.last().map_or(0, |last| usize::from(*last) + 1)];
    // Storing the row reports the warnings and errors of its values.
    let as_stored = |column: usize, value: Option<&Datum>| {
        let (definition, sql_type) = (table.schema.column(column), table.sql_type(column));
        let lenient = context.within(Vec::new())?;
        lenient.ignore.set(true);
        lenient.rejects_null.set(false);
        let stored = match value {
            Some(value) => stored_value(value, definition, sql_type, 1, &lenient)?,
            None => match rows::default(table, column, clock_for(sql_type, now, &context.time_zone)) {
                Ok(Some(default)) => default,
                _ => stored_value(&Datum::Null, definition, sql_type, 1, &lenient)?,
            },
        };
        Ok::<_, SqlError>(Datum::from_column(stored, definition.column_type, sql_type))
    };
    for column in read.iter().map(|&column| usize::from(column)) {
        current[column] = as_stored(column, None)?;
    }
    let value = |(at, expr): (usize, &Option<Expr>)| {
        let Some(expr) = expr else { return Ok(None) };
        let value = expr.evaluate(&current, context)?;
        kept.more_for(&value)?;
        if let Some(&column) = insert.columns.get(at).filter(|column| read.contains(&(**column as u16))) {
            current[column] = as_stored(column, Some(&value))?;
        }
        Ok(Some(value))
    };
    row.iter().enumerate().map(value).collect()
}
