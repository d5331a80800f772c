//! UPDATE and DELETE.

use twofold_expr::batch::Batch;
use twofold_proto::{
    error::Error,
    filter::FilterBuilder,
    operation::{Change, Operation, OperationKind, ResultCode},
    value::Value,
};

use super::{
    Demand, Env, Execution, Flow, Halt,
    constraint::is_violation,
    isolation::is_indexed,
    open,
    spill::{Spool, replay},
    transaction::refused,
    trigger::Assignment,
    update::RowUpdate,
};
use crate::{
    bind::{Answer, BoundTable, Given, Statement},
    error::{SqlError, codes},
    expression::{Context, Expr, Level, store::store},
    plan::{
        Access, Pushed, Wish, access,
        conditions::contains,
        interpreted,
        point::Point,
        push,
        query::{Query, Target},
        rows,
    },
    types::SqlType,
    value::Datum,
    wire::result::Done,
};

/// How many rows a statement has found, and how many of them it has changed.
#[derive(Clone, Copy, Default)]
struct Counts {
    found: u64,
    changed: u64,
    /// Whether a row whose change would duplicate a unique key or violate a constraint is skipped, as under IGNORE.
    skips_conflicts: bool,
}

/// Runs an UPDATE or DELETE.
pub(super) async fn change<'e>(
    statement: &Statement,
    query: &'e Query,
    execution: Execution,
    env: &mut Env<'e>,
) -> Result<Done, Halt> {
    let (mut counts, is_delete) = (Counts::default(), query.targets[0].assignments.is_none());
    counts.skips_conflicts = statement.has_ignore();
    let mut is_done = false;
    if let Some(operation) = direct_write(statement, env)? {
        is_done = true;
        let mark = env.lock_mark();
        match env.write_one(&query.targets[0].table, &operation).await? {
            (ResultCode::Ok, _, changed) => {
                (counts.found, counts.changed) = (1, (changed || is_delete).into())
            }
            (ResultCode::NotFound | ResultCode::ConditionFalse, ..) => {
                env.release(&query.targets[0].table.schema, &[operation.key], mark).await?;
            }
            // Without a strict mode, a sum that does not fit is adjusted instead.
            _ if env.context.ignore.get() => is_done = false,
            (code, ..) => return Err(refused(&query.targets[0].table, &operation, code).into()),
        }
    }
    if !is_done {
        let entered = env.backend.enter();
        let result =
            Box::pin(change_all(query, (execution.now, locks_first(statement)), &mut counts, env)).await;
        env.leave(entered, result).await?;
    }
    let (Counts { found, changed, .. }, warnings) = (counts, env.context.warnings.borrow().count);
    if is_delete {
        return Ok(Done { affected: changed, ..Done::default() });
    }
    Ok(Done {
        affected: if execution.found_rows { found } else { changed },
        info: format!("Rows matched: {found}  Changed: {changed}  Warnings: {warnings}"),
        insert_id: env.context.assigned_id().unwrap_or(0),
    })
}

/// The one operation that does the whole statement, if it changes one row and the data node can do that alone.
pub(super) fn direct_write(statement: &Statement, env: &Env<'_>) -> Result<Option<Operation>, SqlError> {
    let context = &env.context;
    let (table, given, is_simple, filter, assignments) = match statement {
        Statement::Update(update) => {
            let is_simple = update.applied.is_empty() && update.order.is_empty() && update.limit.is_none();
            // A duplicate key would fail the operation.
            let is_simple = is_simple && !update.ignore;
            (&update.table, &update.given, is_simple, update.filter.as_ref(), Some(&update.assignments))
        }
        Statement::Delete(delete) => {
            let is_simple = delete.applied.is_empty() && delete.order.is_empty() && delete.limit.is_none();
            let is_simple =
                is_simple && !(delete.ignore && delete.table.schema.constraints().restrict_writes());
            (&delete.table, &delete.given, is_simple, delete.filter.as_ref(), None)
        }
        _ => return Ok(None),
    };
    // The planner may have turned such a subquery into a join, and then its slot has no value.
    let is_set =
        |given: &Given| matches!(given, Given::Subquery(subquery) if subquery.answer != Answer::Value);
    if !is_simple || given.iter().any(is_set) || env.needs_whole_rows(table) {
        return Ok(None);
    }
    // Only the planner converts TIMESTAMP columns to the session's time zone.
    let is_timestamp = |part: &Expr| matches!(part, Expr::Column(_, SqlType::Timestamp(_)));
    if !context.time_zone.is_utc() && filter.is_some_and(|filter| contains(filter, &is_timestamp)) {
        return Ok(None);
    }
    let mut conditions = FilterBuilder::new();
    let key = match Point::of(table, filter, context) {
        Some(Point { key, is_exact: true }) => key,
        _ => {
            let Access::Keys(mut keys) = access(table, filter, &Wish::default(), context)? else {
                return Ok(None);
            };
            let (Some(key), true) = (keys.pop(), keys.is_empty()) else { return Ok(None) };
            if push(table, filter, context, &mut conditions)? != Pushed::All {
                return Ok(None);
            }
            key
        }
    };
    let mut operation = match assignments.map(|assignments| pushed_changes(table, assignments, None, context))
    {
        Some(Some(changes)) => update_of(table, key, changes)?,
        Some(None) => return Ok(None),
        None => Operation::new(OperationKind::Delete, &table.schema, key).map_err(Error::from)?,
    };
    operation.conditions = conditions;
    Ok(Some(operation))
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
    (now, locks_first): (i64, bool),
    counts: &mut Counts,
    env: &mut Env<'e>,
) -> Flow {
    let rows = open(&query.root, env, Demand { visible: true, ..Demand::default() }).await?;
    let mut has_rows = vec![false; query.immediate_targets];
    let mut write = async |env: &mut Env<'e>, mut batch: Batch| {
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
        Ok(())
    };
    // A scan that sees the transaction's earlier writes would also meet a row again that this statement has moved in an index.
    let may_revisit =
        env.is_update && env.has_locking_scans() && env.may_have_written(query.targets[0].table.schema.id);
    // Stored programs can take longer than a scan stays open.
    if query.is_single_scan && !may_revisit && !locks_first && !env.backend.runs_programs() {
        return rows.run(env, &mut write).await;
    }
    // A join or a subquery could read a row after it was changed.
    let mut spool = Spool::new(env);
    rows.each(env, async |env, batch| Ok(spool.push(env, batch).await?)).await?;
    replay(&spool.blocks, env, &mut write).await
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
    let at_once = if counts.skips_conflicts && is_constrained { 1 } else { usize::MAX };
    for some in deletes.chunks(at_once) {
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
    let now = |of| rows::clock_for(of, now, &context.time_zone);
    let mut values: Vec<Option<Value>> = vec![None; table.columns.len()];
    // Each sees what those before it did, but for subqueries, whose answers stand behind the row.
    for (column, expr) in assignments {
        let definition = &table.schema.columns[*column];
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
                value => store(&value, definition, sql_type, number, context)?,
            },
            None if table.columns[*column].is_generated() => continue,
            None if let Some(default) = table.computed.iter().find(|(computed, _)| computed == column) => {
                rows::compute(table, default, &mut current, number, context)?
            }
            None => rows::default(table, *column, now(sql_type))?.unwrap_or(Value::Null),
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
    let (width, now) = (table.columns.len(), |of| rows::clock_for(of, now, &context.time_zone));
    if current[..width] == row[..width] {
        return Ok(false);
    }
    for (index, declared) in table.columns.iter().enumerate() {
        if declared.update_now && values[index].is_none() {
            let value = rows::current_time(now(declared.sql_type), declared.sql_type);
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

/// The assignments as changes that a data node applies by itself; `None` if the row must be read first.
pub(super) fn pushed_changes(
    table: &BoundTable,
    assignments: &[(usize, Option<Expr>)],
    new: Option<&[Datum]>,
    context: &Context<'_>,
) -> Option<Vec<(u16, Change<'static>)>> {
    // A new id must advance the counter.
    if table.may_move(assignments)
        || assignments.iter().any(|(column, _)| table.columns[*column].auto_increment)
    {
        return None;
    }
    if assignments.iter().any(|(_, value)| value.as_ref().is_some_and(Expr::assigns)) {
        return None;
    }
    // Errors and side effects of the values apply only if the row exists, which is not known yet.
    let (earlier, id) = (context.warnings.take(), context.assigned_id());
    let changes = interpreted(table, assignments, new, context);
    let warned = context.warnings.replace(earlier).count > 0;
    let assigned = context.assign_id(id) != id;
    // An upsert has no second attempt in which to adjust a sum that does not fit.
    let may_be_refused = |changes: &Vec<(u16, Change<'_>)>| {
        new.is_some()
            && context.ignore.get()
            && changes.iter().any(|(_, change)| !matches!(change, Change::Set(_)))
    };
    changes.ok().flatten().filter(|changes| !warned && !assigned && !may_be_refused(changes))
}
