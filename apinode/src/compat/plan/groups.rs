//! Groups that data nodes make of a table's rows, so that the rows need not be sent.

#![deprecated(note = "use `sql::exec`")]

use twofold_proto::{
    aggregate::Aggregate,
    operation::ResultRef,
    schema::ColumnType,
    value::ValueRef,
    wire::{Malformed, Reader},
};

use super::{
    access::is_by_own,
    rows::{needed, needed_by, row},
};
use crate::sql::{
    bind::{self, AggregateKind, BoundTable, Select},
    decimal::DIGITS_MAX,
    error::{SqlError, codes},
    expression::{Context, Expr},
    types::SqlType,
    value::Datum,
};

/// Digits by which the sum of the rows that a data node looks at together may be longer than each number.
const SUM_DIGITS: u8 = 4;

/// What data nodes make of the rows of a table: groups, of which the API node makes those of the SELECT. They tell values apart by
/// their bytes, so theirs are never larger.
#[derive(Clone, PartialEq, Debug)]
pub struct Groups {
    /// Rows that are the same in these are one group.
    pub columns: Vec<u16>,
    /// For each aggregate of the SELECT.
    parts: Vec<Part>,
}

/// What data nodes do for an aggregate of a SELECT.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Part {
    /// Nothing: the group's columns have all that it reads, and it does not matter in how many rows.
    Nothing,
    /// They count rows, or those where a column is not NULL.
    Count(Option<u16>),
    /// They sum a column up, or find the least or largest value.
    Value(AggregateKind, u16),
}

/// What has come of an aggregate for some rows.
#[derive(Clone, PartialEq, Debug)]
pub struct Partial {
    /// Their sum, least or largest value; NULL if there is none, or they are only counted.
    pub value: Datum,
    /// How many values count, where that matters.
    pub count: i64,
}

impl Part {
    fn of(
        aggregate: &bind::Aggregate,
        table: &BoundTable,
        context: &Context<'_>,
    ) -> Result<Option<Part>, SqlError> {
        if aggregate.distinct {
            return Ok(Some(Part::Nothing));
        }
        let column = match &aggregate.argument {
            None => return Ok(Some(Part::Count(None))),
            Some(Expr::Column(column, _)) => *column,
            Some(value) if aggregate.kind == AggregateKind::Count && value.is_constant() => {
                let counts = !value.evaluate(&[], context)?.is_null();
                return Ok(counts.then_some(Part::Count(None)));
            }
            Some(_) => return Ok(None),
        };
        let runs_there = match aggregate.kind {
            AggregateKind::Count => return Ok(Some(Part::Count(Some(column as u16)))),
            AggregateKind::Min | AggregateKind::Max => is_by_own(table, column, aggregate.collation),
            AggregateKind::Sum | AggregateKind::Avg => match table.sql_type(column) {
                _ if table.schema.columns[column].column_type == ColumnType::Bool => false,
                SqlType::Decimal { precision, .. } => precision <= DIGITS_MAX - SUM_DIGITS,
                other => other.is_number(),
            },
            _ => false,
        };
        Ok(runs_there.then_some(Part::Value(aggregate.kind, column as u16)))
    }
}

impl Groups {
    /// Those that are enough for a SELECT from this table alone; `None` if it needs the rows.
    ///
    /// # Errors
    /// Those of values that are computed.
    pub fn of(
        select: &Select,
        table: &BoundTable,
        context: &Context<'_>,
    ) -> Result<Option<Groups>, SqlError> {
        let (mut columns, mut parts) = (Vec::new(), Vec::new());
        match &select.group {
            Some(group) => {
                let distinct = group.aggregates.iter().filter(|aggregate| aggregate.distinct);
                let arguments = distinct.filter_map(|aggregate| aggregate.argument.as_ref());
                columns.extend(needed(group.keys.iter().chain(arguments)));
                for aggregate in &group.aggregates {
                    let Some(part) = Part::of(aggregate, table, context)? else { return Ok(None) };
                    parts.push(part);
                }
            }
            None if select.distinct.is_some() => columns.extend(needed_by(select)),
            None => return Ok(None),
        }
        // Then each row would be a group.
        let has_key = table.schema.primary_key.iter().all(|column| columns.contains(column));
        Ok((!has_key).then_some(Groups { columns, parts }))
    }

    /// What data nodes are to make of each group.
    pub fn aggregates(&self) -> Vec<Aggregate> {
        let mut aggregates = Vec::new();
        for part in &self.parts {
            match *part {
                Part::Nothing => {}
                Part::Count(None) => aggregates.push(Aggregate::Rows),
                Part::Count(Some(column)) => aggregates.push(Aggregate::Count(column)),
                Part::Value(AggregateKind::Min, column) => aggregates.push(Aggregate::Min(column)),
                Part::Value(AggregateKind::Max, column) => aggregates.push(Aggregate::Max(column)),
                Part::Value(_, column) => {
                    aggregates.extend([Aggregate::Sum(column), Aggregate::Count(column)]);
                }
            }
        }
        aggregates
    }

    /// A group that a data node has answered: a row with the columns that all of its rows have, and what has come of the aggregates of
    /// the SELECT; `None` for those that are made of this row.
    ///
    /// # Errors
    /// 1815 if the answer makes no sense.
    pub fn read(
        &self,
        table: &BoundTable,
        result: &[u8],
    ) -> Result<(Vec<Datum>, Vec<Option<Partial>>), SqlError> {
        let broken = |_| SqlError::new(codes::INTERNAL, "a data node returned a malformed group");
        let nothing = Malformed("group");
        let common = row(table, &self.columns, result)?.ok_or_else(|| broken(nothing))?;
        let result = ResultRef::parse(&mut Reader::new(result, "group")).map_err(broken)?;
        let values = result.before.iter().flat_map(|row| row.values());
        let mut values = values.skip(self.columns.len()).map(|value| value.map_err(broken));
        let mut next = || values.next().unwrap_or_else(|| Err(broken(nothing)));
        let count = |value: ValueRef<'_>| value.as_integer().unwrap_or_default() as i64;
        let mut partials = Vec::with_capacity(self.parts.len());
        for part in &self.parts {
            partials.push(match *part {
                Part::Nothing => None,
                Part::Count(_) => Some(Partial { value: Datum::Null, count: count(next()?) }),
                Part::Value(kind, column) => {
                    let column = usize::from(column);
                    let (column_type, sql_type) =
                        (table.schema.columns[column].column_type, table.sql_type(column));
                    let extreme = matches!(kind, AggregateKind::Min | AggregateKind::Max);
                    // Of sums it counts how many digits stand behind the point.
                    let summed = SqlType::Decimal { precision: DIGITS_MAX, scale: sql_type.decimals() };
                    let sql_type = if extreme { sql_type } else { summed };
                    let value = Datum::from_column(next()?, column_type, sql_type);
                    Some(Partial { value, count: if extreme { 1 } else { count(next()?) } })
                }
            });
        }
        Ok((common, partials))
    }
}
