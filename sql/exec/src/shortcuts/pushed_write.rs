//! Turns the filter and the assignments of a statement into a write that a row's primary evaluates.
//!
//! Whatever could warn or fail there makes the primary decline the write. The statement then takes the general path.

use twofold_expr::{
    defaults::{clock_for, current_time},
    error::SqlError,
    expression::tree::Expr,
    program::RowExpressions,
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    error::Error,
    operation::{
        Change, Operation, OperationKind,
        evaluate::EXPRESSION_COLUMN,
        filter::{Comparison, FilterBuilder},
    },
    row::value::Value,
};
use twofold_sql_bind::{
    Answer,
    rewrite::{
        conditions::{contains, fold},
        json_text::normalized,
        local_time::parses_dates,
    },
    tree::{BoundTable, Given, Statement},
};
use twofold_sql_plan::{
    Access, Pushed, Wish,
    access_path::access,
    change::{simple_change, unknown_row},
    filter::push_down,
    point::Point,
};

use crate::{Env, KEYS_AT_ONCE, scan::for_workers};

type Assignments = [(usize, Option<Expr>)];

enum NewValue {
    Simple(Change<'static>),
    /// An encoded expression.
    Computed(Vec<u8>),
    /// ON UPDATE CURRENT_TIMESTAMP.
    IfChanged(Value),
}

/// What a write does to an existing row.
pub(crate) struct RowChanges(Vec<(u16, NewValue)>);

impl RowChanges {
    /// `None` if the row must be read first. `new` is the row of an upsert, and `now` the statement's time.
    pub fn of(
        table: &BoundTable,
        assignments: &Assignments,
        new: Option<&[Datum]>,
        now: i64,
        env: &Env<'_>,
    ) -> Option<RowChanges> {
        let context = &env.context;
        // A new id must advance the counter.
        let is_special = |(column, value): &(usize, Option<Expr>)| {
            table.columns[*column].auto_increment || value.as_ref().is_none_or(Expr::assigns)
        };
        if table.may_move(assignments)
            || assignments.iter().any(is_special)
            || table.columns.iter().any(|column| column.is_generated())
        {
            return None;
        }
        // Errors and side effects of the values apply only if the row exists, which is not known yet.
        let (earlier, id) = (context.warnings.take(), context.assigned_id());
        // Only the columns of a new row are read here.
        let row = if new.is_some() { unknown_row(table, new) } else { Vec::new() };
        let change = |(column, expr): &(usize, Option<Expr>)| {
            let expr = expr.as_ref()?;
            let value = match simple_change(table, *column, expr, &row, context).ok()? {
                Some(change) => NewValue::Simple(change),
                None => NewValue::Computed(computed_value(table, *column, expr, &row, env)?),
            };
            Some((*column as u16, value))
        };
        let changes: Option<Vec<_>> = assignments.iter().map(change).collect();
        let has_warned = context.warnings.replace(earlier).count > 0;
        let has_assigned = context.assign_id(id) != id;
        let mut changes = changes.filter(|_| !has_warned && !has_assigned)?;
        for (column, declared) in table.columns.iter().enumerate() {
            if declared.update_now && assignments.iter().all(|(assigned, _)| *assigned != column) {
                if table.schema.parts().is_some() {
                    return None;
                }
                let now = clock_for(declared.sql_type, now, &context.time_zone);
                changes.push((column as u16, NewValue::IfChanged(current_time(now, declared.sql_type))));
            }
        }
        Some(RowChanges(changes))
    }

    /// Whether the general path may succeed, or fail differently, where the primary refuses these changes.
    pub fn may_be_declined(&self, env: &Env<'_>) -> bool {
        self.0.iter().any(|(_, value)| match value {
            NewValue::Simple(Change::Set(_)) | NewValue::IfChanged(_) => false,
            // Without a strict mode, a sum that does not fit is adjusted.
            NewValue::Simple(_) => env.context.ignore.get(),
            NewValue::Computed(_) => true,
        })
    }

    pub fn assigns(&self, column: u16) -> bool {
        self.0.iter().any(|(assigned, _)| *assigned == column)
    }

    pub fn add_to(&self, operation: &mut Operation) {
        for (column, value) in &self.0 {
            match value {
                NewValue::Simple(Change::Set(value)) => {
                    operation.assign(*column, Change::Set(value.borrowed()))
                }
                NewValue::Simple(change) => operation.assign(*column, change.clone()),
                NewValue::Computed(expression) => operation.set_computed(*column, expression),
                NewValue::IfChanged(value) => operation.set_if_changed(*column, value),
            };
        }
    }
}

/// The update with these changes, or else the delete, of a row.
pub(crate) fn write_of(
    table: &BoundTable,
    key: Vec<u8>,
    changes: Option<&RowChanges>,
) -> Result<Operation, Error> {
    let kind = if changes.is_some() { OperationKind::Update } else { OperationKind::Delete };
    let mut operation = Operation::new(kind, &table.schema, key)?;
    changes.inspect(|changes| changes.add_to(&mut operation));
    Ok(operation)
}

/// Encodes the value of an assignment, given the [`unknown_row`].
fn computed_value(
    table: &BoundTable,
    column: usize,
    expr: &Expr,
    row: &[Datum],
    env: &Env<'_>,
) -> Option<Vec<u8>> {
    let (schema, sql_type, number) = (&table.schema, table.sql_type(column), column as u16);
    // The API node needs these values to lock a parent and to report a duplicate.
    let is_key = schema.indexes.iter().any(|index| index.is_unique() && index.columns.contains(&number))
        || schema.constraints().to_parents.iter().any(|relation| relation.columns.contains(&number));
    let needs_zone = matches!(sql_type, SqlType::Timestamp(_))
        || sql_type.is_date_or_time() && expr.sql_type(env.context.parameters).is_string();
    if is_key || needs_zone && !env.context.time_zone.is_utc() || reads_local_time(expr, env) {
        return None;
    }
    let known = expr.with_columns(&|at, sql_type| match row.get(at).filter(|_| at >= table.columns.len()) {
        Some(value) => Expr::Constant(value.clone(), sql_type),
        None => Expr::Column(at, sql_type),
    });
    encoded(table, &fold(known, &env.context), env)
}

fn encoded(table: &BoundTable, expr: &Expr, env: &Env<'_>) -> Option<Vec<u8>> {
    // The cluster client evaluates writes to a table with large values.
    if table.schema.parts().is_some() || !env.context.time_zone.is_utc() && parses_dates(expr) {
        return None;
    }
    RowExpressions::encode(&normalized(expr.clone(), &table.schema), env.backend.cluster().version)
}

/// Only the planner converts TIMESTAMP columns to the session's time zone.
fn reads_local_time(expr: &Expr, env: &Env<'_>) -> bool {
    !env.context.time_zone.is_utc()
        && contains(expr, &|part| matches!(part, Expr::Column(_, SqlType::Timestamp(_))))
}

/// An UPDATE or DELETE of one table, whose rows can be changed in any order and without a look at them.
#[derive(Clone, Copy)]
pub(crate) struct PlainWrite<'s> {
    pub table: &'s BoundTable,
    filter: Option<&'s Expr>,
    /// `None` for a DELETE.
    pub assignments: Option<&'s Assignments>,
}

/// The rows of a [`DirectWrite`].
pub(crate) enum Address {
    Key(Vec<u8>),
    Keys(Vec<Vec<u8>>),
    /// A value of the unique index at this position.
    Entry(usize, Vec<u8>),
}

/// A statement that one request can run.
pub(crate) struct DirectWrite {
    pub address: Address,
    pub conditions: FilterBuilder,
    /// `None` for a DELETE.
    pub changes: Option<RowChanges>,
    /// See [`RowChanges::may_be_declined`].
    pub may_be_declined: bool,
}

impl<'s> PlainWrite<'s> {
    pub fn of(statement: &'s Statement, env: &Env<'_>) -> Option<PlainWrite<'s>> {
        let (write, given, is_simple) = match statement {
            Statement::Update(update) => {
                let is_simple =
                    update.applied.is_empty() && update.order.is_empty() && update.limit.is_none();
                let (filter, assignments) = (update.filter.as_ref(), Some(&update.assignments[..]));
                // A duplicate key would fail the operation.
                (
                    PlainWrite { table: &update.table, filter, assignments },
                    &update.given,
                    is_simple && !update.ignore,
                )
            }
            Statement::Delete(delete) => {
                let is_simple =
                    delete.applied.is_empty() && delete.order.is_empty() && delete.limit.is_none();
                let skips = delete.ignore && delete.table.schema.constraints().restrict_writes();
                let write =
                    PlainWrite { table: &delete.table, filter: delete.filter.as_ref(), assignments: None };
                (write, &delete.given, is_simple && !skips)
            }
            _ => return None,
        };
        // The planner may have turned such a subquery into a join, and then its slot has no value.
        let is_set =
            |given: &Given| matches!(given, Given::Subquery(subquery) if subquery.answer != Answer::Value);
        // Only the planner computes local columns.
        Some(write)
            .filter(|write| write.table.local_columns.is_empty())
            .filter(|write| is_simple && !given.iter().any(is_set) && !env.needs_whole_rows(write.table))
    }

    /// The changes of an UPDATE, or `Some(None)` for a DELETE.
    pub fn changes(&self, now: i64, env: &Env<'_>) -> Option<Option<RowChanges>> {
        self.assignments.map_or(Some(None), |list| RowChanges::of(self.table, list, None, now, env).map(Some))
    }

    /// The whole filter as one condition, if primaries can evaluate it.
    pub fn filter_as_expression(&self, env: &Env<'_>) -> Option<FilterBuilder> {
        let filter = self.filter.filter(|filter| !reads_local_time(filter, env))?;
        let expression = encoded(self.table, &for_workers(filter, &env.context), env)?;
        let mut conditions = FilterBuilder::new();
        conditions.compare(EXPRESSION_COLUMN, Comparison::Equal, &expression.into());
        Some(conditions)
    }

    /// The write that does the whole statement, if that names its rows and their primaries can evaluate it.
    pub fn direct(&self, now: i64, env: &Env<'_>) -> Result<Option<DirectWrite>, SqlError> {
        let (&PlainWrite { table, filter, .. }, context) = (self, &env.context);
        if filter.is_some_and(|filter| reads_local_time(filter, env)) {
            return Ok(None);
        }
        let (mut conditions, mut may_be_declined) = (FilterBuilder::new(), false);
        let address = match Point::of(table, filter, context) {
            Some(Point { key, is_exact: true }) => Address::Key(key),
            _ => {
                let address = match access(table, filter, &Wish::default(), context)? {
                    Access::Keys(mut keys) if keys.len() == 1 => Address::Key(keys.remove(0)),
                    Access::Keys(keys) if (2..=KEYS_AT_ONCE).contains(&keys.len()) => Address::Keys(keys),
                    // A transaction also locks the entry.
                    Access::Unique(mut unique) if unique.entries.len() == 1 && !env.in_transaction() => {
                        Address::Entry(unique.index, unique.entries.remove(0))
                    }
                    _ => return Ok(None),
                };
                if push_down(table, filter, context, &mut conditions)? != Pushed::All {
                    let Some(expression) = self.filter_as_expression(env) else { return Ok(None) };
                    (conditions, may_be_declined) = (expression, true);
                }
                address
            }
        };
        let Some(changes) = self.changes(now, env) else { return Ok(None) };
        may_be_declined |= changes.as_ref().is_some_and(|changes| changes.may_be_declined(env));
        Ok(Some(DirectWrite { address, conditions, changes, may_be_declined }))
    }
}
