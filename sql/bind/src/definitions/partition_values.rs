//! Checks that no row can belong to two logical partitions. Values compare in the types and collations of their columns.

use std::{cmp::Ordering, collections::BTreeSet};

use twofold_expr::{
    budget::Kept,
    error::{SqlError, codes},
    expression::store::stored_value,
    types::SqlType,
    value::Datum,
};
use twofold_proto::catalog::{Column, Table};
use twofold_sql_accounts::name::quoted;
use twofold_sql_syntax::{
    logical_partitions::{LogicalPartitions, MAXVALUE, Partition},
    parse_expression,
};

use crate::{Binder, expressions::names::same_name, session::Session};

/// The values of a partition in the form in which they compare. `None` is MAXVALUE.
type Tuple = Vec<Option<Datum>>;

/// The column that a key of `PARTITION BY … COLUMNS` names.
pub(super) fn key_column<'t>(table: &'t Table, key: &str) -> Option<&'t Column> {
    table.columns.iter().find(|column| same_name(&quoted(&column.name), key))
}

/// The collations of the table's columns must be final.
pub fn check_partition_values(table: &Table, session: &Session) -> Result<(), SqlError> {
    let Some(text) = &table.partitioning else { return Ok(()) };
    let all = LogicalPartitions::parse(text)?;
    let mut tuples = tuples_of(&all.partitions, &all, table, session)?;
    if all.is_list() {
        tuples.sort_by(compare);
    }
    let Some([first, _]) = tuples.array_windows().find(|[a, b]| compare(a, b).is_ge()) else { return Ok(()) };
    Err(if all.is_list() {
        SqlError::new(
            codes::PARTITION_VALUE_REPEATED,
            "Multiple definition of same constant in list partitioning",
        )
    } else if !all.has_columns && first[0].is_none() {
        SqlError::new(codes::PARTITION_MAXVALUE, "MAXVALUE can only be used in last partition definition")
    } else {
        SqlError::new(
            codes::PARTITION_ORDER,
            "VALUES LESS THAN value must be strictly increasing for each partition",
        )
    })
}

/// Checks that replacing the ranges at these positions moves no row into or out of another partition.
pub(super) fn check_reorganized(
    all: &LogicalPartitions,
    removed: &BTreeSet<usize>,
    added: &[Partition],
    table: &Table,
    session: &Session,
) -> Result<(), SqlError> {
    let (Some(&first), Some(&last), Some(new)) = (removed.first(), removed.last(), added.last()) else {
        return Ok(());
    };
    if last - first >= removed.len() {
        let text = "When reorganizing a set of partitions they must be in consecutive order";
        return Err(SqlError::new(codes::PARTITIONS_NOT_ADJACENT, text));
    }
    let bounds = tuples_of([new, &all.partitions[last]], all, table, session)?;
    match compare(&bounds[0], &bounds[1]) {
        Ordering::Equal => Ok(()),
        Ordering::Greater if last + 1 == all.partitions.len() => Ok(()),
        _ => Err(SqlError::new(
            codes::PARTITION_RANGE_CHANGED,
            "Reorganize of range partitions cannot change total ranges except for last partition where it can extend the range",
        )),
    }
}

/// The partitions from which to build conditions on rows. Beside a bare YEAR column, the bound 1 would mean 2001.
/// Strings get the padding of their columns.
pub(crate) fn for_conditions(mut all: LogicalPartitions, table: &Table) -> LogicalPartitions {
    let mut values = all.partitions.iter().flat_map(|partition| &partition.tuples).flatten();
    if !all.has_columns
        && key_column(table, &all.keys[0]).is_some_and(|column| SqlType::of(column) == SqlType::Year)
        && values.any(|value| matches!(value.parse(), Ok(1..=99_u8)))
    {
        all.keys[0] = format!("({} + 0)", all.keys[0]);
    }
    for (at, key) in all.keys.iter().enumerate().filter(|_| all.has_columns) {
        let padded = |value: &str| match key_column(table, key).map(SqlType::of) {
            Some(SqlType::Binary(length)) => Some(format!("CAST({value} AS BINARY({length}))")),
            Some(SqlType::Char(_)) if value.ends_with(" '") => Some(format!("RTRIM({value})")),
            _ => None,
        };
        let values =
            all.partitions.iter_mut().flat_map(|partition| &mut partition.tuples).map(|tuple| &mut tuple[at]);
        for value in values.filter(|value| value.ends_with('\'')) {
            *value = padded(value).unwrap_or_else(|| value.clone());
        }
    }
    all
}

fn tuples_of<'p>(
    partitions: impl IntoIterator<Item = &'p Partition>,
    all: &LogicalPartitions,
    table: &Table,
    session: &Session,
) -> Result<Vec<Tuple>, SqlError> {
    let columns: Vec<_> =
        all.keys.iter().map(|key| key_column(table, key).filter(|_| all.has_columns)).collect();
    let evaluate = |literal: &str| {
        Binder::new(&|_| None, session, 0, &parse_expression(literal)?.0).value_of_text(literal)
    };
    let value = |(literal, column): (&String, &Option<&Column>)| match literal.as_str() {
        MAXVALUE => Ok(None),
        _ => comparable(evaluate(literal)?, *column, session).map(Some),
    };
    partitions
        .into_iter()
        .flat_map(|partition| &partition.tuples)
        .map(|tuple| tuple.iter().zip(&columns).map(value).collect())
        .collect()
}

fn comparable(value: Datum, column: Option<&Column>, session: &Session) -> Result<Datum, SqlError> {
    let Some(column) = column.filter(|_| !value.is_null()) else { return Ok(value) };
    let (sql_type, context) = (SqlType::of(column), session.context(&[], Kept::default()));
    match stored_value(&value, column, sql_type, 1, &context) {
        Ok(stored)
            if context.warnings.borrow().count == 0
                && sql_type.is_integer() == value.as_bytes().is_none() =>
        {
            Ok(Datum::from_column(stored.borrowed(), column.column_type, sql_type)
                .folded_by(column.collation))
        }
        _ => Err(SqlError::new(
            codes::PARTITION_VALUE_TYPE,
            format!("Partition column values of incorrect type for column '{}'", column.name),
        )),
    }
}

/// Values after MAXVALUE do not count.
fn compare(a: &Tuple, b: &Tuple) -> Ordering {
    let decide = |pair: (&Option<Datum>, &Option<Datum>)| match pair {
        (Some(a), Some(b)) => Some(a.sort_order(b)).filter(|order| order.is_ne()),
        (a, b) => Some(a.is_none().cmp(&b.is_none())),
    };
    a.iter().zip(b).find_map(decide).unwrap_or(Ordering::Equal)
}
