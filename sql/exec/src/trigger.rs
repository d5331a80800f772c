//! Writes that fire triggers. They go row by row, because each trigger must see the rows before its own.

use twofold_expr::{
    defaults::clock_for,
    error::SqlError,
    expression::{
        Context,
        store::{POSITION_ZERO, stored_value},
        tree::Expr,
    },
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    catalog::stored_program::TriggerEvent,
    error::Error,
    operation::{Operation, OperationKind},
    row::value::Value,
};
use twofold_sql_bind::{
    table::rows,
    tree::{BoundTable, Insert},
};

use super::{Env, Firing, isolation::ReadMode, update::RowUpdate, write};

/// A stored row as a trigger sees it, in the session's time zone and with each JSON column as SQL shows it.
fn localized(table: &BoundTable, mut row: Vec<Datum>, context: &Context<'_>) -> Vec<Datum> {
    // A BEFORE trigger may have yet to supply what the expression needs.
    let local = |expr: &Expr| expr.evaluate(&row, context).unwrap_or(Datum::Null);
    let local: Vec<_> =
        table.local_columns.iter().filter(|_| !row.is_empty()).map(|(at, expr)| (*at, local(expr))).collect();
    rows::normalize_json(table, &mut row);
    for (value, declared) in row.iter_mut().zip(&table.columns) {
        if let (Datum::DateTime(at), SqlType::Timestamp(_)) = (value, declared.sql_type) {
            *at = context.time_zone.local(*at);
        }
    }
    local.into_iter().for_each(|(at, value)| row[at] = value);
    row
}

/// A value of NEW, ready to be stored. The trigger has checked it, so an empty ENUM is no error.
fn from_trigger(table: &BoundTable, column: usize, value: Datum) -> Datum {
    let is_empty = matches!(&value, Datum::Text(text) if text.is_empty());
    if is_empty && matches!(table.sql_type(column), SqlType::Enum(_)) { POSITION_ZERO.into() } else { value }
}

/// The row that a BEFORE INSERT trigger sees. NOT NULL is checked only after the trigger, and an id is 0 until it is generated.
fn preview(
    insert: &Insert,
    given: &[Option<Datum>],
    number: usize,
    now: i64,
    context: &Context<'_>,
) -> Result<Vec<Datum>, SqlError> {
    // Storing the row reports the warnings of its values.
    let (table, quiet) = (&insert.table, context.within(Vec::new())?);
    let mut values = Vec::with_capacity(table.columns.len());
    for (column, (definition, declared)) in table.schema.columns.iter().zip(&table.columns).enumerate() {
        let own =
            insert.columns.iter().position(|listed| *listed == column).and_then(|at| given.get(at)?.as_ref());
        let value = match own.filter(|_| !declared.is_generated()) {
            Some(Datum::Null) => None,
            Some(datum) => Some(stored_value(datum, definition, declared.sql_type, number, &quiet)?),
            None => rows::default(table, column, clock_for(declared.sql_type, now, &context.time_zone))
                .ok()
                .flatten(),
        };
        values.push(match value {
            None if declared.auto_increment => {
                stored_value(&Datum::Int(0), definition, declared.sql_type, number, &quiet)?
            }
            value => value.unwrap_or(Value::Null),
        });
    }
    let mut row = rows::datums(table, &values);
    for computed in table.computed.iter().filter(|(column, _)| is_computed(insert, given, *column)) {
        // It may need a value that the trigger has yet to supply.
        _ = rows::compute(table, computed, &mut row, number, &quiet);
    }
    Ok(localized(table, row, context))
}

/// Whether a column with an expression takes its value from it.
fn is_computed(insert: &Insert, given: &[Option<Datum>], column: usize) -> bool {
    let is_given =
        insert.columns.iter().zip(given).any(|(listed, value)| *listed == column && value.is_some());
    !is_given || insert.table.columns[column].is_generated()
}

impl Env<'_> {
    /// Whether triggers, a view's check option or logical partitions read the rows that the statement writes.
    pub(super) fn needs_whole_rows(&self, table: &BoundTable) -> bool {
        !table.triggers.is_empty() || table.row_checks.is_some()
    }

    /// The error if a row does not satisfy the check option of the view that it is written through, or has no partition.
    pub(super) async fn check_violation(
        &mut self,
        table: &BoundTable,
        row: &[Datum],
    ) -> Result<Option<SqlError>, SqlError> {
        let Some(check) = &table.row_checks else { return Ok(None) };
        self.with_calls(|context| check.violation(row, context)).await
    }

    /// Fires the triggers for one row, given as it is stored. Returns NEW as they have left it, in local time.
    pub(super) async fn fire(
        &mut self,
        table: &BoundTable,
        (event, after): (TriggerEvent, bool),
        old: &[Datum],
        new: &[Datum],
    ) -> Result<Vec<Datum>, SqlError> {
        let [old, new] = [old, new].map(|row| localized(table, row.to_vec(), &self.context));
        if !table.triggers.has(event, after) {
            return Ok(new);
        }
        self.backend
            .fire_triggers(Firing { table: &table.schema, event, after, old, new }, &self.context)
            .await
    }

    /// Like [`rows::stored`], with the changes of the table's BEFORE INSERT triggers.
    pub(super) async fn before_insert(
        &mut self,
        insert: &Insert,
        given: &[Option<Datum>],
        number: usize,
        now: i64,
    ) -> Result<Vec<Option<Value>>, SqlError> {
        let (table, mut columns, mut values) = (&insert.table, insert.columns.clone(), given.to_vec());
        // `VALUES ()` has no value for any column.
        values.resize(columns.len(), None);
        let seen = preview(insert, given, number, now, &self.context)?;
        let firing = Firing {
            table: &table.schema,
            event: TriggerEvent::Insert,
            after: false,
            old: Vec::new(),
            new: seen.clone(),
        };
        let new = self.backend.fire_triggers(firing, &self.context).await?;
        for (column, value) in
            new.into_iter().enumerate().filter(|(column, _)| !table.columns[*column].is_generated())
        {
            // A default such as UUID() must keep the value that the trigger has seen.
            let is_default = table.columns[column].computed.is_some() && is_computed(insert, given, column);
            if value != seen[column] || is_default && !value.is_null() {
                let value = from_trigger(table, column, value);
                match columns.iter().position(|listed| *listed == column) {
                    Some(at) => values[at] = Some(value),
                    None => {
                        columns.push(column);
                        values.push(Some(value));
                    }
                }
            }
        }
        rows::stored(table, &columns, &values, number, now, &self.context)
    }

    /// All columns of a row that the statement has locked; `None` if a cascade has deleted it since.
    pub(super) async fn locked_row(
        &mut self,
        table: &BoundTable,
        key: &[u8],
    ) -> Result<Option<Vec<Datum>>, SqlError> {
        let all: Vec<u16> = (0..table.columns.len() as u16).collect();
        Ok(self.read(table, &[key.to_vec()], &all, &ReadMode::EXCLUSIVE).await?.pop().map(|(_, row)| row))
    }

    /// Deletes a locked row between its triggers. The inner result is that of the write itself: whether there was a row.
    pub(super) async fn delete_with_triggers(
        &mut self,
        table: &BoundTable,
        key: Vec<u8>,
    ) -> Result<Result<bool, SqlError>, SqlError> {
        let Some(old) = self.locked_row(table, &key).await? else { return Ok(Ok(false)) };
        self.fire(table, (TriggerEvent::Delete, false), &old, &[]).await?;
        let delete = Operation::new(OperationKind::Delete, &table.schema, key).map_err(Error::from)?;
        let deleted = self.delete_surviving(table, &[delete]).await;
        if deleted.is_ok() {
            self.fire(table, (TriggerEvent::Delete, true), &old, &[]).await?;
        }
        Ok(deleted.map(|count| count > 0))
    }

    /// Updates a locked row between its triggers, if it has any. The assignments may call stored functions. The inner result is
    /// that of the write itself: the [`RowUpdate::values`], unless the row stays as it is.
    pub(super) async fn update_one(
        &mut self,
        table: &BoundTable,
        key: Vec<u8>,
        change: &Assignment<'_>,
    ) -> Result<Result<Option<Vec<Option<Value>>>, SqlError>, SqlError> {
        let Assignment { list, row, now, number } = *change;
        let (old, has_before) =
            (&row[..table.columns.len()], table.triggers.has(TriggerEvent::Update, false));
        let assign = |context: &Context<'_>| {
            write::assign(table, list, row.to_vec(), now, number, has_before, context)
        };
        let (mut current, mut values) = self.with_calls(assign).await?;
        if has_before {
            let (mut seen, mut preview) = (current.clone(), values.clone());
            // Generated columns and ON UPDATE CURRENT_TIMESTAMP may need a value that the trigger has yet to supply.
            _ = write::derive(
                table,
                &mut seen,
                &mut preview,
                old,
                now,
                number,
                &self.context.within(Vec::new())?,
            );
            seen.truncate(old.len());
            let new = self.fire(table, (TriggerEvent::Update, false), old, &seen).await?;
            let seen = localized(table, seen, &self.context);
            for (column, value) in
                new.iter().enumerate().filter(|(column, _)| !table.columns[*column].is_generated())
            {
                if *value != seen[column] || values[column] == Some(Value::Null) {
                    let (definition, sql_type) = (table.schema.column(column), table.sql_type(column));
                    let value = from_trigger(table, column, value.clone());
                    let value = stored_value(&value, definition, sql_type, number, &self.context)?;
                    current[column] = Datum::from_column(value.borrowed(), definition.column_type, sql_type);
                    values[column] = Some(value);
                }
            }
        }
        let is_changed = write::derive(table, &mut current, &mut values, old, now, number, &self.context)?;
        if is_changed {
            if let Some(error) = self.check_violation(table, &current[..old.len()]).await? {
                return Ok(Err(error));
            }
            let entered = self.backend.enter();
            let written = self.update_rows(table, vec![RowUpdate { key, values: values.clone() }]).await;
            self.backend.leave(entered, written.is_ok()).await?;
            if let Err(error) = written {
                return Ok(Err(error));
            }
        }
        self.fire(table, (TriggerEvent::Update, true), old, &current[..old.len()]).await?;
        Ok(Ok(is_changed.then_some(values)))
    }
}

/// The assignments of an UPDATE, for one row.
#[derive(Clone, Copy)]
pub(super) struct Assignment<'a> {
    pub list: &'a [(usize, Option<Expr>)],
    /// The values that they read. The table's columns come first, and are complete if it has triggers.
    pub row: &'a [Datum],
    pub now: i64,
    /// The row's number in the statement.
    pub number: usize,
}
