//! UPDATE and DELETE.

use twofold_expr::{
    batch::Batch,
    defaults::{clock_for, current_time},
    error::{SqlError, codes},
    expression::{Context, Level, store::value_for_missing, tree::Expr},
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    error::Error,
    operation::{Change, Operation, OperationKind, result::ResultCode},
    row::value::Value,
};
use twofold_sql_bind::{
    rewrite::conditions::contains,
    table::rows,
    tree::{BoundTable, Statement},
};
use twofold_sql_plan::{
    range::is_indexed,
    sequence::limit_after_cascades,
    statement::{Query, Target},
};
use twofold_sql_syntax::counter::Counter;
use twofold_sql_wire::result::Done;

use super::{
    Demand, Env, Execution, Flow, Halt,
    constraint::is_violation,
    finished, open,
    rows::row_count,
    shortcuts::{
        pushed_write::{Address, DirectWrite, PlainWrite, write_of},
        range_write::{Ending, Method, RangeWrite},
    },
    spill::{Spool, replay},
    transaction::refused,
    trigger::Assignment,
    update::RowUpdate,
};

/// How many rows a statement has found, and how many of them it has changed.
#[derive(Clone, Copy, Default)]
struct Counts {
    found: u64,
    changed: u64,
    /// Whether a row whose change would duplicate a unique key or violate a constraint is skipped, as under IGNORE.
    skips_conflicts: bool,
    /// See [`limit_after_cascades`].
    limit: Option<u64>,
}

impl Counts {
    fn has_reached_limit(&self) -> bool {
        self.limit.is_some_and(|limit| self.changed >= limit)
    }

    /// Takes over the rows that the statement's scan has written.
    fn add_written(&mut self, env: &mut Env<'_>) {
        let (found, changed) =
            env.range_write.as_mut().map(|write| std::mem::take(&mut write.rows)).unwrap_or_default();
        (self.found, self.changed) = (self.found + found, self.changed + changed);
    }
}

/// Runs an UPDATE or DELETE.
pub(super) async fn change<'e>(
    statement: &'e Statement,
    query: &'e Query,
    execution: Execution,
    env: &mut Env<'e>,
) -> Result<Done, Halt> {
    let (mut counts, is_delete) = (Counts::default(), query.targets[0].assignments.is_none());
    counts.skips_conflicts = statement.has_ignore();
    if let Statement::Delete(delete) = statement {
        counts.limit = row_count(limit_after_cascades(delete), &env.context)?;
    }
    let (plain, now) = (PlainWrite::of(statement, env), execution.now);
    let mut direct = plain.as_ref().map(|write| write.direct(now, env)).transpose()?.flatten();
    let single = direct.take_if(|write| !matches!(write.address, Address::Keys(_)));
    let is_done = match single {
        Some(write) => change_directly(&query.targets[0].table, write, &mut counts, env).await?,
        None => false,
    };
    if !is_done {
        Box::pin(find_and_change((statement, query), (plain, direct), now, &mut counts, env)).await?;
    }
    let (Counts { found, changed, .. }, warnings) = (counts, env.context.warnings.borrow().count);
    env.backend.count_rows(if is_delete { Counter::RowsDeleted } else { Counter::RowsUpdated }, changed);
    if is_delete {
        return Ok(Done { affected: changed, ..Done::default() });
    }
    Ok(Done {
        affected: if execution.found_rows { found } else { changed },
        info: update_info(found, changed, warnings),
        insert_id: env.context.assigned_id().unwrap_or(0),
    })
}

/// The text that follows the result of an UPDATE. `format!` would take a twentieth of an UPDATE by key.
fn update_info(found: u64, changed: u64, warnings: usize) -> String {
    let (mut text, mut digits) = (String::with_capacity(64), itoa::Buffer::new());
    for (label, number) in
        [("Rows matched: ", found), ("  Changed: ", changed), ("  Warnings: ", warnings as u64)]
    {
        text.push_str(label);
        text.push_str(digits.format(number));
    }
    text
}

/// Changes the rows that the plan finds, or those of a direct write of several keys.
async fn find_and_change<'e>(
    (statement, query): (&'e Statement, &'e Query),
    (plain, mut direct): (Option<PlainWrite<'e>>, Option<DirectWrite>),
    now: i64,
    counts: &mut Counts,
    env: &mut Env<'e>,
) -> Flow {
    let (mut is_done, mut method) = (false, Some(Method::OneRequest));
    while !is_done {
        let entered = env.backend.enter();
        let is_streamed = is_streamed(statement, query, env);
        env.range_write = plain
            .zip(method)
            .and_then(|(write, method)| RangeWrite::of(write, method, &query.root, (now, is_streamed), env));
        let result = Box::pin(async {
            if let Some(DirectWrite { address: Address::Keys(keys), conditions, .. }) = direct.take()
                && env.write_keys(&keys, &conditions).await?
            {
                return Ok(());
            }
            change_all(query, (now, is_streamed), counts, env).await
        })
        .await;
        counts.add_written(env);
        let ending = env.range_write.take().and_then(|write| write.ending);
        (is_done, method) = match ending {
            Some(Ending::Repeat(method)) => (false, method),
            Some(Ending::Committed) | None => (true, None),
        };
        env.backend.leave(entered, is_done && (result.is_ok() || ending.is_some())).await?;
        finished(result, ending.is_some())?;
    }
    Ok(())
}

/// Runs a statement as one operation. Returns false if that has changed nothing, and the general path must decide.
async fn change_directly(
    table: &BoundTable,
    write: DirectWrite,
    counts: &mut Counts,
    env: &mut Env<'_>,
) -> Result<bool, SqlError> {
    let (key, is_certain) = match write.address {
        Address::Key(key) => (key, true),
        Address::Keys(_) => return Ok(false),
        // The value can pass to another row, whose writer the general path waits for.
        Address::Entry(index, entry) => match Box::pin(env.committed_key(table, index, entry)).await? {
            Some(key) => (key, false),
            None => return Ok(false),
        },
    };
    let (mut operation, mark) = (write_of(table, key, write.changes.as_ref())?, env.lock_mark());
    operation.conditions = write.conditions;
    match env.write_one(table, &operation).await? {
        (ResultCode::Ok, _, changed) => {
            (counts.found, counts.changed) = (1, (changed || write.changes.is_none()).into());
            Ok(true)
        }
        (ResultCode::NotFound | ResultCode::ConditionFalse, ..) => {
            env.release(&table.schema, &[operation.key], mark).await.map(|()| is_certain)
        }
        _ if write.may_be_declined || env.context.ignore.get() => {
            // The general path releases only the locks that it has taken itself.
            env.release(&table.schema, &[operation.key], mark).await.map(|()| false)
        }
        (code, ..) => Err(refused(table, &operation, code)),
    }
}

/// Whether rows can be changed while the plan runs.
fn is_streamed(statement: &Statement, query: &Query, env: &Env<'_>) -> bool {
    // A scan that sees the transaction's earlier writes would also meet a row again that this statement has moved in an index.
    let may_revisit =
        env.is_update && env.has_locking_scans() && env.may_have_written(query.targets[0].table.schema.id);
    // Stored programs can take longer than a scan stays open.
    query.is_single_scan && !may_revisit && !locks_first(statement) && !env.backend.runs_programs()
}

/// Whether MySQL locks all rows of a statement before it writes any: an UPDATE that sorts, or that may move rows in its index.
fn locks_first(statement: &Statement) -> bool {
    let Statement::Update(update) = statement else { return false };
    let is_moved = |part: &Expr| {
        matches!(part, Expr::Column(column, _) if update.assignments.iter().any(|(assigned, _)| assigned == column)
            && is_indexed(&update.table.schema, *column as u16))
    };
    !update.order.is_empty() || update.filter.as_ref().is_some_and(|filter| contains(filter, &is_moved))
}

/// Changes the rows of the plan, which has locked them.
async fn change_all<'e>(
    query: &'e Query,
    (now, is_streamed): (i64, bool),
    counts: &mut Counts,
    env: &mut Env<'e>,
) -> Flow {
    let demand = Demand { visible: true, rows: counts.limit.map(|limit| limit.max(1)), ..Demand::default() };
    let rows = open(&query.root, env, demand).await?;
    let mut has_rows = vec![false; query.immediate_targets];
    let mut write = async |env: &mut Env<'e>, mut batch: Batch| {
        counts.add_written(env);
        for (number, target) in query.targets.iter().enumerate() {
            let own = (query.targets.len() > 1).then_some(Datum::Int(number as i64));
            let before = *counts;
            write_rows(target, own, &mut batch, now, counts, env).await?;
            if let Some(has_rows) = has_rows.get_mut(number).filter(|_| counts.found > before.found) {
                let is_first = !std::mem::replace(has_rows, true);
                counts.changed +=
                    u64::from(is_first && counts.changed == before.changed && !counts.skips_conflicts);
            }
        }
        if counts.has_reached_limit() { Err(Halt::Enough) } else { Ok(()) }
    };
    let flow = if is_streamed {
        rows.run(env, &mut write).await
    } else {
        // A join or a subquery could read a row after it was changed.
        let mut spool = Spool::new(env);
        rows.each(env, async |env, batch| Ok(spool.push(env, batch).await?)).await?;
        replay(&spool.blocks, env, &mut write).await
    };
    finished(flow, counts.has_reached_limit())
}

/// Changes one table's rows. If there are several tables, its rows end with `own`.
async fn write_rows(
    target: &Target,
    own: Option<Datum>,
    batch: &mut Batch,
    now: i64,
    counts: &mut Counts,
    env: &mut Env<'_>,
) -> Result<(), SqlError> {
    let (table, mut deletes, mut updates) = (&target.table, Vec::new(), Vec::new());
    let values = target.assignments.iter().flatten().flat_map(|(_, value)| value);
    if env.needs_whole_rows(table) || env.must_wait_for(values) {
        return Box::pin(write_each(target, own, batch, now, counts, env)).await;
    }
    for index in 0..batch.len() {
        let row = batch.row_mut(index);
        if (own.is_none() || row.last() == own.as_ref())
            && let Datum::Binary(key) = std::mem::take(&mut row[target.key])
        {
            counts.found += 1;
            let Some(assignments) = &target.assignments else {
                deletes.push(Operation::new(OperationKind::Delete, &table.schema, key).map_err(Error::from)?);
                continue;
            };
            let row: Vec<Datum> = target
                .inputs
                .iter()
                .map(|at| at.map(|at| std::mem::take(&mut row[at])).unwrap_or_default())
                .collect();
            let values = changed(table, assignments, &row, None, now, counts.found as usize, &env.context)?;
            updates.extend(values.map(|values| RowUpdate { key, values }));
        }
    }
    let is_constrained = table.schema.constraints().restrict_writes();
    let at_once =
        if counts.skips_conflicts && is_constrained || counts.limit.is_some() { 1 } else { usize::MAX };
    for some in deletes.chunks(at_once) {
        if counts.has_reached_limit() {
            break;
        }
        match env.delete_surviving(table, some).await {
            Ok(deleted) => counts.changed += deleted as u64,
            Err(error) if counts.skips_conflicts => skip_conflict(error, env)?,
            Err(error) => return Err(error),
        }
    }
    if !counts.skips_conflicts
        || !is_constrained && !table.schema.has_unique() && !updates.iter().any(|update| update.moves(table))
    {
        counts.changed += updates.len() as u64;
        return env.update_rows(table, updates).await;
    }
    for update in updates {
        let entered = env.backend.enter();
        let result = env.update_rows(table, vec![update]).await;
        env.backend.leave(entered, result.is_ok()).await?;
        match result {
            Ok(()) => counts.changed += 1,
            Err(error) => skip_conflict(error, env)?,
        }
    }
    Ok(())
}

/// Like [`write_rows`], one row at a time, for a table with triggers, a view with a check option, or assignments that call stored functions.
async fn write_each(
    target: &Target,
    own: Option<Datum>,
    batch: &Batch,
    now: i64,
    counts: &mut Counts,
    env: &mut Env<'_>,
) -> Result<(), SqlError> {
    let table = &target.table;
    for source in batch.rows().filter(|row| own.is_none() || row.last() == own.as_ref()) {
        let Datum::Binary(key) = source[target.key].clone() else { continue };
        if counts.has_reached_limit() {
            break;
        }
        counts.found += 1;
        let written = match &target.assignments {
            None => env.delete_with_triggers(table, key).await?,
            Some(list) => {
                let mut row: Vec<Datum> = target
                    .inputs
                    .iter()
                    .map(|at| at.map(|at| source[at].clone()).unwrap_or_default())
                    .collect();
                if env.needs_whole_rows(table) {
                    let Some(old) = env.locked_row(table, &key).await? else { continue };
                    row.splice(..old.len(), old);
                }
                let change = Assignment { list, row: &row, now, number: counts.found as usize };
                env.update_one(table, key, &change).await?.map(|values| values.is_some())
            }
        };
        match written {
            Ok(is_changed) => counts.changed += u64::from(is_changed),
            Err(error) if counts.skips_conflicts => skip_conflict(error, env)?,
            Err(error) => return Err(error),
        }
        env.pause().await?;
    }
    Ok(())
}

/// Turns the error of one row into a warning, if IGNORE applies to it.
pub(super) fn skip_conflict(error: SqlError, env: &Env<'_>) -> Result<(), SqlError> {
    if error.code != codes::DUPLICATE_KEY && !is_violation(&error) || !env.in_transaction() {
        return Err(error);
    }
    env.context.warnings.borrow_mut().push(Level::Warning, error);
    Ok(())
}

/// The [`RowUpdate::values`] that assignments give a row; `None` if it stays as it is.
pub(super) fn changed(
    table: &BoundTable,
    assignments: &[(usize, Option<Expr>)],
    row: &[Datum],
    new: Option<&[Datum]>,
    now: i64,
    number: usize,
    context: &Context<'_>,
) -> Result<Option<Vec<Option<Value>>>, SqlError> {
    let current = [row, new.unwrap_or_default()].concat();
    let (mut current, mut values) = assign(table, assignments, current, now, number, false, context)?;
    Ok(derive(table, &mut current, &mut values, row, now, number, context)?.then_some(values))
}

/// Applies assignments to `current`, and also returns their values by column. `allows_null` defers the check of NOT NULL.
pub(super) fn assign(
    table: &BoundTable,
    assignments: &[(usize, Option<Expr>)],
    mut current: Vec<Datum>,
    now: i64,
    number: usize,
    allows_null: bool,
    context: &Context<'_>,
) -> Result<(Vec<Datum>, Vec<Option<Value>>), SqlError> {
    let now = |of| clock_for(of, now, &context.time_zone);
    let mut values: Vec<Option<Value>> = vec![None; table.columns.len()];
    // Each sees what those before it did, but for subqueries, whose answers stand behind the row.
    for (column, expr) in assignments {
        let definition = table.schema.column(*column);
        let sql_type = table.sql_type(*column);
        let value = match expr {
            // The local time of a TIMESTAMP would not identify its instant in the hour that is repeated.
            Some(expr)
                if let (Some(Expr::Column(from, of)), SqlType::Timestamp(_)) =
                    (expr.utc_operand(), sql_type)
                    && let (Datum::DateTime(at), true) = (&current[*from], *of == sql_type) =>
            {
                Value::Int(*at)
            }
            Some(expr) => match expr.evaluate(&current, context)? {
                Datum::Null if allows_null => Value::Null,
                value => rows::assigned(table, *column, &value, number, context)?,
            },
            None if table.columns[*column].is_generated() => continue,
            None if let Some(default) = table.computed.iter().find(|(computed, _)| computed == column) => {
                rows::compute(table, default, &mut current, number, context)?
            }
            None => match (rows::default(table, *column, now(sql_type)), definition.members().first()) {
                (Ok(default), _) => default.unwrap_or(Value::Null),
                (Err(_), Some(first)) if !table.columns[*column].is_set => first.clone().into(),
                (Err(missing), _) => value_for_missing(missing, definition, sql_type, context)?,
            },
        };
        current[*column] = Datum::from_column(value.borrowed(), definition.column_type, sql_type);
        values[*column] = Some(value);
    }
    Ok((current, values))
}

/// Whether `current` differs from the old `row`. If so, adds the columns that follow from the assigned ones.
pub(super) fn derive(
    table: &BoundTable,
    current: &mut [Datum],
    values: &mut [Option<Value>],
    row: &[Datum],
    now: i64,
    number: usize,
    context: &Context<'_>,
) -> Result<bool, SqlError> {
    let (width, now) = (table.columns.len(), |of| clock_for(of, now, &context.time_zone));
    if current[..width] == row[..width] {
        return Ok(false);
    }
    for (index, declared) in table.columns.iter().enumerate() {
        if declared.update_now && values[index].is_none() {
            let value = current_time(now(declared.sql_type), declared.sql_type);
            current[index] =
                Datum::from_column(value.borrowed(), declared.sql_type.column_type(), declared.sql_type);
            values[index] = Some(value);
        }
    }
    for generated in table.computed.iter().filter(|(column, _)| table.columns[*column].is_generated()) {
        values[generated.0] = Some(rows::compute(table, generated, current, number, context)?);
    }
    for column in table.schema.primary_key.iter().map(|&column| usize::from(column)) {
        values[column].take_if(|_| current[column] == row[column]);
    }
    Ok(true)
}

pub(super) fn update_of(
    table: &BoundTable,
    key: Vec<u8>,
    changes: Vec<(u16, Change<'static>)>,
) -> Result<Operation, SqlError> {
    let mut operation = Operation::new(OperationKind::Update, &table.schema, key).map_err(Error::from)?;
    for (column, change) in changes {
        operation.assign(column, change);
    }
    Ok(operation)
}
