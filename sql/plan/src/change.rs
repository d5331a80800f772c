//! Changes that data nodes carry out themselves, without sending the row first.

use twofold_expr::{
    error::SqlError,
    expression::{Binary, Context, tree::Expr},
    types::SqlType,
    value::Datum,
};
use twofold_proto::{operation::Change, row::value::ValueRef};
use twofold_sql_bind::{rewrite::conditions::all_columns, table::rows, tree::BoundTable};

/// The values that assignments read, with NULL for those of the row that changes.
pub fn unknown_row(table: &BoundTable, new: Option<&[Datum]>) -> Vec<Datum> {
    let mut row = vec![Datum::Null; table.columns.len()];
    row.extend_from_slice(new.unwrap_or_default());
    row
}

/// An assignment of a constant or of a sum with one, given the [`unknown_row`].
pub fn simple_change(
    table: &BoundTable,
    column: usize,
    expr: &Expr,
    row: &[Datum],
    context: &Context<'_>,
) -> Result<Option<Change<'static>>, SqlError> {
    if reads_row(table, expr) {
        return sum(table, column, expr, row, context);
    }
    let datum = expr.evaluate(row, context)?;
    Ok(Some(Change::Set(rows::assigned(table, column, &datum, 1, context)?)))
}

/// Whether an expression reads the row that changes. Later columns are those of an upsert's new row.
fn reads_row(table: &BoundTable, expr: &Expr) -> bool {
    !all_columns(expr, |column| column >= table.columns.len())
}

/// `c = c + 5`, `c = c - 5`, `c = 5 + c`.
fn sum(
    table: &BoundTable,
    column: usize,
    expr: &Expr,
    row: &[Datum],
    context: &Context<'_>,
) -> Result<Option<Change<'static>>, SqlError> {
    let Expr::Binary(operator, left, right) = expr else { return Ok(None) };
    let is_column = |expr: &Expr| matches!(expr, Expr::Column(index, _) if *index == column);
    let fixed = |expr: &Expr| !reads_row(table, expr);
    let number = match operator {
        Binary::Add if is_column(left) && fixed(right) => right,
        Binary::Add if is_column(right) && fixed(left) => left,
        Binary::Subtract if is_column(left) && fixed(right) => right,
        _ => return Ok(None),
    };
    let datum = number.evaluate(row, context)?;
    // Types that hold less than what they are kept as have to refuse what the data nodes would not.
    let scaled = match (table.sql_type(column), &datum) {
        // The sum is unsigned then, and must not become negative.
        (signed, Datum::UInt(_)) if !signed.is_unsigned() => None,
        (SqlType::Integer { .. } | SqlType::Bool, Datum::Int(_) | Datum::UInt(_)) => datum.to_i128(),
        _ => None,
    };
    let kept_as_bool =
        table.schema.columns[column].column_type == twofold_proto::catalog::schema::ColumnType::Bool;
    let medium = matches!(table.sql_type(column), SqlType::Integer { bytes: 3, .. });
    let signed = scaled.map(|value| if *operator == Binary::Subtract { -value } else { value });
    let signed = signed.and_then(|value| i64::try_from(value).ok()).filter(|_| !kept_as_bool && !medium);
    Ok(signed.map(|value| Change::Add(ValueRef::Int(value))))
}
