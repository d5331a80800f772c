//! UPDATE and DELETE.

use std::cmp::Ordering;

use twofold_apinode::{
    request::End,
    sql::{
        bind::{Apply, BoundTable, Delete, Order, Update},
        budget::size,
        error::SqlError,
        expression::{Context, Expr, store::store},
        gather,
        plan::{Access, Pushed, Unique, Wish, access, interpreted, push, rows},
        value::Datum,
        wire::result::Done,
    },
};
use twofold_proto::{
    error::Error,
    filter::FilterBuilder,
    operation::{Change, LockMode, Operation, OperationKind, ResultCode},
    value::Value,
};

use super::{
    Stop,
    run::{Runner, failed, refused},
    select::KEYS_AT_ONCE,
};

/// How many rows a statement has found, and how many of them it has changed.
#[derive(Clone, Copy, Default)]
struct Counts {
    found: u64,
    changed: u64,
}

/// A row to be changed, and what it is sorted by.
type Found = (Vec<Datum>, Vec<u8>, Vec<Datum>);

/// What is done with the rows that are found.
enum What<'w> {
    Delete,
    Update(&'w Update, i64),
}

impl Runner {
    pub(super) async fn update(
        &mut self,
        update: &Update,
        now: i64,
        context: &Context<'_>,
    ) -> Result<Done, Stop> {
        self.touch(true)?;
        context.strict.set(true);
        let inner = context.within(self.given(&update.given, Vec::new(), context).await?)?;
        let result = self.update_given(update, now, &inner).await;
        context.warnings.borrow_mut().append(inner.warnings.take());
        result
    }

    async fn update_given(&mut self, update: &Update, now: i64, context: &Context<'_>) -> Result<Done, Stop> {
        let counts = match self.update_at_once(update, context).await? {
            Some(counts) => counts,
            None => {
                let Update { table, applied, filter, order, limit, .. } = update;
                let which = Which { table, applied, filter: filter.as_ref(), order, limit: limit.as_ref() };
                self.change(&which, &What::Update(update, now), context).await?
            }
        };
        let Counts { found, changed } = counts;
        let warnings = context.warnings.borrow().count;
        Ok(Done {
            affected: if self.found_rows { found } else { changed },
            info: format!("Rows matched: {found}  Changed: {changed}  Warnings: {warnings}"),
            insert_id: context.assigned_id().unwrap_or(0),
        })
    }

    pub(super) async fn delete(&mut self, delete: &Delete, context: &Context<'_>) -> Result<Done, Stop> {
        self.touch(true)?;
        context.strict.set(true);
        let inner = context.within(self.given(&delete.given, Vec::new(), context).await?)?;
        let result = self.delete_given(delete, &inner).await;
        context.warnings.borrow_mut().append(inner.warnings.take());
        result
    }

    async fn delete_given(&mut self, delete: &Delete, context: &Context<'_>) -> Result<Done, Stop> {
        let Delete { table, applied, filter, order, limit, .. } = delete;
        if applied.is_empty()
            && let Some((key, conditions)) = single(table, filter.as_ref(), order, limit.as_ref(), context)?
        {
            let mut operation =
                Operation::new(OperationKind::Delete, &table.schema, key).map_err(Error::from)?;
            operation.conditions = conditions;
            let affected = match self.one(operation.clone()).await? {
                (ResultCode::Ok, ..) => 1,
                (ResultCode::NotFound | ResultCode::ConditionFalse, ..) => 0,
                (code, ..) => return Err(refused(table, &operation, code).into()),
            };
            return Ok(Done { affected, ..Done::default() });
        }
        let which = Which { table, applied, filter: filter.as_ref(), order, limit: limit.as_ref() };
        let counts = self.change(&which, &What::Delete, context).await?;
        Ok(Done { affected: counts.changed, ..Done::default() })
    }

    /// An update of one row that its data node can carry out alone: one operation.
    async fn update_at_once(
        &mut self,
        update: &Update,
        context: &Context<'_>,
    ) -> Result<Option<Counts>, SqlError> {
        let Update { table, assignments, applied, filter, order, limit, .. } = update;
        if !applied.is_empty() {
            return Ok(None);
        }
        let Some((key, conditions)) = single(table, filter.as_ref(), order, limit.as_ref(), context)? else {
            return Ok(None);
        };
        let Some(changes) = pushed_changes(table, assignments, None, context) else { return Ok(None) };
        let mut operation = update_of(table, key, changes)?;
        operation.conditions = conditions;
        match self.one(operation.clone()).await? {
            (ResultCode::Ok, _, changed) => Ok(Some(Counts { found: 1, changed: changed.into() })),
            (ResultCode::NotFound | ResultCode::ConditionFalse, ..) => Ok(Some(Counts::default())),
            (code, ..) => Err(refused(table, &operation, code)),
        }
    }

    /// Finds rows, locks and reads them, and changes them.
    async fn change(
        &mut self,
        which: &Which<'_>,
        what: &What<'_>,
        context: &Context<'_>,
    ) -> Result<Counts, Stop> {
        let entered = self.enter();
        let result = self.change_all(which, what, context).await;
        self.leave(entered, result).await
    }

    async fn change_all(
        &mut self,
        which: &Which<'_>,
        what: &What<'_>,
        context: &Context<'_>,
    ) -> Result<Counts, Stop> {
        let limit = gather::rows(which.limit, context)?;
        let mut counts = Counts::default();
        let mut sorted: Vec<Found> = Vec::new();
        let mut kept = context.keep();
        let columns: Vec<u16> = (0..which.table.columns.len() as u16).collect();
        // What does not ask subqueries finds the rows.
        let width = which.table.columns.len();
        let plain = which.filter.and_then(|filter| filter.without_columns_from(width));
        let found = access(which.table, plain.as_ref(), &Wish::default(), context)?;
        let (mut scan, mut keys) = match found {
            Access::Keys(keys) => (None, Some(keys)),
            Access::Unique(Unique { index, entries }) => {
                let mut keys = Vec::with_capacity(entries.len());
                for some in entries.chunks(KEYS_AT_ONCE) {
                    let rows =
                        self.read_unique(which.table, index, some.to_vec(), &[], LockMode::Exclusive).await?;
                    keys.extend(rows.into_iter().map(|(key, _)| key));
                }
                (None, Some(keys))
            }
            found => (Some(self.scan(which.table, plain.as_ref(), &found, None, context).await?), None),
        };
        loop {
            let more = match &mut scan {
                Some(scan) => self.next_keys(scan, which.table).await?,
                None => keys.take(),
            };
            let Some(more) = more else { break };
            for keys in more.chunks(KEYS_AT_ONCE) {
                let (mut batch, mut answers) = (Vec::new(), context.keep());
                for (key, mut row) in self.read(which.table, keys, &columns, LockMode::Exclusive).await? {
                    for apply in which.applied {
                        let answer = self.answer_for(apply, &row, context).await?;
                        answers.more(answer.bytes())?;
                        row.push(answer);
                    }
                    let holds = which.filter.map_or(Ok(true), |filter| filter.holds(&row, context))?;
                    if !holds {
                        continue;
                    }
                    if which.order.is_empty() {
                        batch.push((Vec::new(), key, row));
                        continue;
                    }
                    let by = which.order.iter().map(|order| order.expr.evaluate(&row, context));
                    let by: Vec<Datum> = by.collect::<Result<_, SqlError>>()?;
                    kept.more(size(&row) + size(&by) + key.len())?;
                    sorted.push((by, key, row));
                }
                let left = limit.map_or(u64::MAX, |limit| limit - counts.found);
                batch.truncate(usize::try_from(left).unwrap_or(usize::MAX));
                self.write_found(which.table, batch, what, &mut counts, context).await?;
            }
            if limit.is_some_and(|limit| counts.found >= limit) && which.order.is_empty() {
                break;
            }
        }
        sorted.sort_by(|a, b| {
            let orders = a.0.iter().zip(&b.0).zip(which.order).map(|((a, b), order)| {
                let ascending = a.sort_order(b);
                if order.descending { ascending.reverse() } else { ascending }
            });
            orders.fold(Ordering::Equal, Ordering::then)
        });
        sorted.truncate(limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX));
        while !sorted.is_empty() {
            let rest = sorted.split_off(sorted.len().min(KEYS_AT_ONCE));
            self.write_found(which.table, std::mem::replace(&mut sorted, rest), what, &mut counts, context)
                .await?;
        }
        Ok(counts)
    }

    /// Changes rows that are locked.
    async fn write_found(
        &mut self,
        table: &BoundTable,
        batch: Vec<Found>,
        what: &What<'_>,
        counts: &mut Counts,
        context: &Context<'_>,
    ) -> Result<(), SqlError> {
        let mut operations = Vec::with_capacity(batch.len());
        for (_, key, row) in batch {
            counts.found += 1;
            let operation = match what {
                What::Delete => {
                    Some(Operation::new(OperationKind::Delete, &table.schema, key).map_err(Error::from)?)
                }
                What::Update(update, now) => {
                    let number = counts.found as usize;
                    let changes = changed(table, &update.assignments, &row, None, *now, number, context)?;
                    changes.map(|changes| update_of(table, key, changes)).transpose()?
                }
            };
            operations.extend(operation);
        }
        if operations.is_empty() {
            return Ok(());
        }
        counts.changed += operations.len() as u64;
        self.in_open(&operations, End::Stay).await.map_err(|failure| failed(table, &operations, failure))?;
        Ok(())
    }
}

/// Which rows a statement changes.
struct Which<'w> {
    table: &'w BoundTable,
    applied: &'w [Apply],
    filter: Option<&'w Expr>,
    order: &'w [Order],
    limit: Option<&'w Expr>,
}

/// The key of the one row that can be meant, and conditions on it that its data node can judge alone.
fn single(
    table: &BoundTable,
    filter: Option<&Expr>,
    order: &[Order],
    limit: Option<&Expr>,
    context: &Context<'_>,
) -> Result<Option<(Vec<u8>, FilterBuilder)>, SqlError> {
    if !order.is_empty() || limit.is_some() {
        return Ok(None);
    }
    let Access::Keys(keys) = access(table, filter, &Wish::default(), context)? else { return Ok(None) };
    let [key] = &keys[..] else { return Ok(None) };
    let mut conditions = FilterBuilder::new();
    let pushed = push(table, filter, context, &mut conditions)?;
    Ok((pushed == Pushed::All).then(|| (key.clone(), conditions)))
}

/// What assignments make of a row; `None` if it stays as it is.
pub(super) fn changed(
    table: &BoundTable,
    assignments: &[(usize, Option<Expr>)],
    row: &[Datum],
    new: Option<&[Datum]>,
    now: i64,
    number: usize,
    context: &Context<'_>,
) -> Result<Option<Vec<(u16, Change<'static>)>>, SqlError> {
    let width = table.columns.len();
    // Each sees what those before it did, but for subqueries, whose answers stand behind the row.
    let mut current = row.to_vec();
    current.extend_from_slice(new.unwrap_or_default());
    let mut values: Vec<Option<Value>> = vec![None; width];
    for (column, expr) in assignments {
        let definition = &table.schema.columns[*column];
        let sql_type = table.sql_type(*column);
        let value = match expr {
            Some(expr) => store(&expr.evaluate(&current, context)?, definition, sql_type, number, context)?,
            None => rows::default(table, *column, now)?.unwrap_or(Value::Null),
        };
        current[*column] = Datum::from_column(value.borrowed(), definition.column_type, sql_type);
        values[*column] = Some(value);
    }
    if current[..width] == row[..width] {
        return Ok(None);
    }
    for column in table.schema.primary_key.iter().map(|&column| usize::from(column)) {
        // An upsert may assign a key column its own value.
        if values[column].take().is_some() && current[column] != row[column] {
            return Err(SqlError::not_supported("changing a column of the primary key"));
        }
    }
    for (index, declared) in table.columns.iter().enumerate() {
        if declared.update_now && values[index].is_none() {
            values[index] = Some(rows::current_time(now, declared.sql_type));
        }
    }
    let set = |(index, value): (usize, Option<Value>)| Some((index as u16, Change::Set(value?)));
    Ok(Some(values.into_iter().enumerate().filter_map(set).collect()))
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
    if assignments.iter().any(|(column, _)| table.schema.primary_key.contains(&(*column as u16))) {
        return None;
    }
    // Errors and side effects of the values apply only if the row exists, which is not known yet.
    let (earlier, id) = (context.warnings.take(), context.assigned_id());
    let changes = interpreted(table, assignments, new, context);
    let warned = context.warnings.replace(earlier).count > 0;
    let assigned = context.assign_id(id) != id;
    changes.ok().flatten().filter(|_| !warned && !assigned)
}
