//! One row operation as a SQL statement. Its conditions, arithmetic and expiry work as at a data node, on the locked row.

use std::{borrow::Cow, sync::Arc};

use twofold_cluster_client::request::{End, Results};
use twofold_expr::{error::SqlError, time_zone::TimeZone, types::SqlType, value::Datum};
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    operation::{
        Assignment, Assignments, BodyRef, Change, Columns, LockMode, Operation, OperationKind, OperationRef,
        Projection,
        evaluate::{CurrentRow, append_row, evaluate, holds},
        metadata_lock::Binding,
        result::{Refusal, ResultCode, ResultHead, ResultRef, ReturnedRow},
    },
    row::{RowRef, key::encode_key, value::ValueRef},
    time::ClusterTime,
    wire::{Malformed, Reader},
};
use twofold_sql_accounts::name::{TableName, quoted};
use twofold_sql_exec::{Route, backend::Backend};

use crate::{Outcome, Output, Runner, Source, Stop, output::Collected};

/// How the inserts and writes that can fire triggers have their rows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NewRows {
    /// As for a data node.
    Encoded,
    /// As assignments of the columns that the client has given, and without a key.
    Assigned,
}

/// An operation that has had no effect, because of its row or its conditions.
pub(super) struct Refused {
    pub result: Vec<u8>,
    pub error: Error,
}

/// A value for each column; `None` is its default.
type Values<'v> = Vec<(u16, Option<ValueRef<'v>>)>;

/// The given columns of an insert or write, and its key unless that is yet to be generated.
fn new_row<'o>(
    table: &'o Schema,
    operation: &OperationRef<'o>,
    row: &'o [u8],
    format: NewRows,
) -> Result<(Values<'o>, Option<Vec<u8>>), Error> {
    let mut values = Values::new();
    if format == NewRows::Encoded {
        let row = RowRef::new(table, operation.schema_version, operation.key, row)?;
        for at in (0..table.columns.len() as u16).filter(|&at| table.column(at).generated.is_none()) {
            values.push((at, Some(row.get(at)?)));
        }
        return Ok((values, Some(operation.key.to_vec())));
    }
    for assignment in Assignments(row).iter() {
        let Assignment { column, change: Change::Set(value) } = assignment? else {
            return Err(Malformed("a new row can only be assigned values").into());
        };
        values.push((column, Some(value)));
    }
    let given = |at: &u16| values.iter().find(|(column, _)| column == at)?.1.as_ref().map(ValueRef::borrowed);
    let (parts, mut key) = (table.primary_key.iter().map(given).collect::<Option<Vec<_>>>(), Vec::new());
    let has_key = parts.is_some_and(|parts| encode_key(table, &parts, &mut key).is_ok());
    Ok((values, has_key.then_some(key)))
}

/// The values of a row that replaces another. Its key stays, and so does its id unless it has a new one.
fn replacement<'v>(table: &Schema, mut given: Values<'v>) -> Values<'v> {
    let is_reset = |at: &u16| {
        let column = table.column(*at);
        column.generated.is_none() && !column.auto_increment && given.iter().all(|(other, _)| other != at)
    };
    let reset: Values<'v> = (0..table.columns.len() as u16).filter(is_reset).map(|at| (at, None)).collect();
    given.extend(reset);
    given.retain(|(at, _)| !table.primary_key.contains(at));
    given
}

/// A parameter, and whether it is a TIMESTAMP in UTC.
type Parameter = (Datum, bool);

/// The zone in which a statement runs, and its parameters in that zone. That is `global`, unless the local time of a TIMESTAMP
/// occurs twice there.
fn in_zone(parameters: Vec<Parameter>, global: TimeZone) -> (TimeZone, Vec<Datum>) {
    let repeated_offset = parameters.iter().find_map(|parameter| {
        let &(Datum::DateTime(instant), true) = parameter else { return None };
        let local = global.local(instant);
        let (first, last) = global.instants(local);
        (first != last).then_some(((local - instant) / 60_000_000 * 60) as i32)
    });
    let zone = repeated_offset.map_or(global, TimeZone::fixed);
    let localized = parameters.into_iter().map(|parameter| match parameter {
        (Datum::DateTime(instant), true) => Datum::DateTime(zone.local(instant)),
        (other, _) => other,
    });
    let localized = localized.collect();
    (zone, localized)
}

/// The INSERT, or for an `old` row the UPDATE or DELETE, and its parameters.
fn statement_of(
    table: &Schema,
    kind: OperationKind,
    values: &Values<'_>,
    old: Option<&RowRef<'_>>,
) -> Result<(String, Vec<Parameter>), Malformed> {
    let name = |at: u16| quoted(&table.column(at).name);
    let datum = |at: u16, value: ValueRef<'_>| {
        let sql_type = SqlType::of(table.column(at));
        (
            Datum::from_column(value, table.column(at).column_type, sql_type),
            matches!(sql_type, SqlType::Timestamp(_)),
        )
    };
    let TableName { database, table: own } = TableName::from_catalog(&table.name);
    let target = format!("{}.{}", quoted(&database), quoted(&own));
    let given = values.iter().filter_map(|(at, value)| Some(datum(*at, value.as_ref()?.borrowed())));
    let mut parameters: Vec<Parameter> = given.collect();
    let mark = |value: &Option<ValueRef<'_>>| if value.is_some() { "?" } else { "DEFAULT" };
    let Some(old) = old else {
        let (names, marks): (Vec<_>, Vec<_>) =
            values.iter().map(|(at, value)| (name(*at), mark(value))).unzip();
        return Ok((
            format!("INSERT INTO {target} ({}) VALUES ({})", names.join(", "), marks.join(", ")),
            parameters,
        ));
    };
    let mut by_key = Vec::new();
    for &at in &table.primary_key {
        by_key.push(format!("{} = ?", name(at)));
        parameters.push(datum(at, old.get(at)?));
    }
    let assignments: Vec<_> =
        values.iter().map(|(at, value)| format!("{} = {}", name(*at), mark(value))).collect();
    let action = match kind {
        OperationKind::Delete => format!("DELETE FROM {target}"),
        _ => format!("UPDATE {target} SET {}", assignments.join(", ")),
    };
    Ok((format!("{action} WHERE {}", by_key.join(" AND ")), parameters))
}

/// The row in the result of [`Runner::lock_whole_row`].
fn found<'r>(
    table: &'r Schema,
    key: &'r [u8],
    results: &'r Results,
) -> Result<Option<CurrentRow<'r>>, Error> {
    let result = results.get(0).map_err(|failure| failure.error.clone())?;
    let ResultRef { head, before, .. } = ResultRef::parse(&mut Reader::new(result, "row"))?;
    let Some(ReturnedRow::Whole { schema_version, body }) = before else { return Ok(None) };
    let row = RowRef::new(table, schema_version, key, body)?;
    Ok(Some(CurrentRow {
        row,
        schema_version,
        version: head.version.unwrap_or_default(),
        expiry: head.expiry,
    }))
}

impl Runner {
    /// Runs a write in the open transaction, and returns its encoded result.
    pub(super) async fn write_row(
        &mut self,
        schema: &Arc<Schema>,
        operation: &OperationRef<'_>,
        format: NewRows,
    ) -> Result<Result<Vec<u8>, Refused>, SqlError> {
        let table = &*match schema.owns_parts() {
            true => Cow::Owned(Schema::clone(schema).expanded()),
            false => Cow::Borrowed(&**schema),
        };
        let body = operation.parse_body().map_err(Error::from)?;
        let (given, key) = match body.row {
            Some(row) => new_row(table, operation, row, format)?,
            None => (Values::new(), Some(operation.key.to_vec())),
        };
        let locked = match &key {
            Some(key) => Some(self.lock_whole_row(table, key).await?),
            None => None,
        };
        let key = key.unwrap_or_default();
        let old = locked.as_ref().map_or(Ok(None), |locked| found(table, &key, locked))?;

        let (mut changed, mut result) = (Vec::new(), Vec::new());
        let kind = match operation.kind {
            OperationKind::Write if old.is_some() => OperationKind::Update,
            OperationKind::Write => OperationKind::Insert,
            kind => kind,
        };
        let tested = match (kind, &old) {
            (OperationKind::Insert, None) => holds(&body.conditions, None)
                .and_then(|holds| holds.then_some(()).ok_or(ResultCode::ConditionFalse.into()))
                .inspect_err(|refusal: &Refusal| ResultHead::new(refusal.code).encode(&mut result)),
            _ => {
                let (mut bytes, row) = (Vec::new(), (kind == OperationKind::Insert).then_some(&[][..]));
                BodyRef { row, after: Projection::None, ..body }.encode(&mut bytes);
                let trial = OperationRef { kind, key: &key, body: &bytes, ..*operation };
                // The data node has found the row unexpired, and any row is so at time 0.
                evaluate(table, &trial, old.as_ref(), ClusterTime(0), &mut changed, &mut result).map(drop)
            }
        };
        if let Err(refusal) = tested {
            return Ok(Err(Refused {
                result,
                error: refusal.error(table, locked.is_some().then_some(&key)),
            }));
        }

        let replaces = kind == OperationKind::Update && body.row.is_some() && body.assignments.is_none();
        let values = match kind {
            OperationKind::Insert => given,
            OperationKind::Update if replaces => replacement(table, given),
            OperationKind::Update => {
                let new = RowRef::new(table, table.version, &key, &changed).map_err(Error::from)?;
                let assigned =
                    body.assignments.unwrap_or_default().iter().flatten().map(|assignment| assignment.column);
                assigned.map(|at| Ok((at, Some(new.get(at)?)))).collect::<Result<_, Error>>()?
            }
            _ => Values::new(),
        };
        let (mut is_changed, mut new_key) = (false, key.clone());
        if kind != OperationKind::Update || !values.is_empty() {
            let (text, parameters) =
                statement_of(table, kind, &values, old.as_ref().map(|old| &old.row)).map_err(Error::from)?;
            let (zone, parameters) = in_zone(parameters, self.global_zone());
            self.session.use_time_zone(&zone);
            self.transaction.last_put = Some((table.id, new_key));
            let (mut rows, source) = (Collected::default(), Source::Text(&text));
            let outcome = Box::pin(self.statement(source, &parameters, &mut Output::new(&mut rows))).await;
            new_key = self.transaction.last_put.take().map(|(_, key)| key).unwrap_or_default();
            is_changed = match outcome {
                Ok(outcome) => matches!(outcome, Outcome::Done(done) if done.affected > 0),
                Err(Stop::Failed(error)) => return Err(error),
                Err(Stop::Gone(error)) => {
                    return Err(Error::new(ErrorCode::Internal, error.to_string()).into());
                }
            };
        }
        let old_expiry = old.map_or(ClusterTime(0), |old| old.expiry);
        let expiry = body.expiry.or(replaces.then_some(ClusterTime(0)));
        if expiry.is_some_and(|expiry| expiry != old_expiry) {
            let mut update =
                Operation::new(OperationKind::Update, table, new_key.clone()).map_err(Error::from)?;
            (update.expiry, is_changed) = (expiry, true);
            self.run_operation(update).await?;
        }

        let written = match body.after {
            Projection::None => None,
            _ => Some(self.lock_whole_row(table, &new_key).await?),
        };
        let new = written.as_ref().map_or(Ok(None), |written| found(table, &new_key, written))?;
        let (asked, before) = (old.filter(|_| body.version), old.filter(|_| body.before != Projection::None));
        result.clear();
        ResultHead {
            existed: old.is_some(),
            changed: is_changed,
            version: asked.map(|old| old.version),
            expiry: asked.map_or(ClusterTime(0), |old| old.expiry),
            before: before.is_some(),
            after: new.is_some(),
            ..ResultHead::new(ResultCode::Ok)
        }
        .encode(&mut result);
        for (row, projection) in [(before, body.before), (new, body.after)] {
            let Some(CurrentRow { row, schema_version, .. }) = row else { continue };
            append_row(&row, schema_version, table.version, &projection, &mut result)
                .map_err(|refusal| refusal.error(table, None))?;
        }
        Ok(Ok(result))
    }

    async fn lock_whole_row(&mut self, table: &Schema, key: &[u8]) -> Result<Results, SqlError> {
        let mut read = Operation::new(OperationKind::Read, table, key.to_vec()).map_err(Error::from)?;
        (read.lock, read.before, read.version) = (LockMode::Exclusive, Columns::All, true);
        self.run_operation(read).await
    }

    /// Runs an operation as a statement would, so that it waits for schema changes instead of blocking them.
    async fn run_operation(&mut self, operation: Operation) -> Result<Results, SqlError> {
        self.began_after = self.handle.system_restart();
        let outer = self.transaction.bind(Some(Binding {
            catalog: self.version().number,
            waits_to_read: self.session.has_mysql_rules(),
            is_read_committed: self.transaction.level().is_some_and(|level| level.is_read_committed()),
            ..Binding::default()
        }));
        let results = self.execute(&[operation], Route::Transaction(End::Stay)).await;
        self.transaction.bind(outer);
        Ok(results?)
    }
}
