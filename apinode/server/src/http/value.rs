//! Converts JSON values to what their columns store. Only floating-point numbers are ever rounded.

use base64::{
    Engine,
    prelude::{BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD},
};
use twofold_expr::{
    budget::Kept,
    declared::Declared,
    expression::{Context, store::stored_value},
    types::SqlType,
    value::{Datum, split_number},
};
use twofold_grpc::v1::{self as pb, value::Kind};
use twofold_proto::{
    catalog::{Column, schema::ColumnType},
    error::{Error, ErrorCode},
    row::value::Value,
};

use super::json::Scalar;
use crate::service::results;

const DAY_MICROSECONDS: i64 = 86_400_000_000;

/// Decodes either alphabet of base64, with or without padding.
pub(super) fn base64(text: &str) -> Option<Vec<u8>> {
    let text = text.trim_end_matches('=');
    BASE64_STANDARD_NO_PAD.decode(text).or_else(|_| BASE64_URL_SAFE_NO_PAD.decode(text)).ok()
}

/// A value to look up, compare with or add. It need not be within the column's declared range or length.
pub(super) fn operand(column: &Column, given: Scalar<'_>) -> Result<pb::Value, Error> {
    convert(column, SqlType::of(column), given).map(message)
}

/// A value to store, checked as by an INSERT in strict mode.
pub(super) fn stored(column: &Column, given: Scalar<'_>) -> Result<pb::Value, Error> {
    let sql_type = SqlType::of(column);
    let value = convert(column, sql_type, given)?;
    // In a new row, it asks for the next id. Elsewhere the operation refuses it.
    if value.is_null() && !column.nullable && Declared::of(column).auto_increment {
        return Ok(message(value));
    }
    let datum = Datum::from_column(value, column.column_type, sql_type);
    let checked = store_as(&datum, column, sql_type)?;
    if sql_type.is_date_or_time()
        && Datum::from_column(checked.borrowed(), column.column_type, sql_type) != datum
    {
        return Err(misfit(column, sql_type));
    }
    Ok(message(checked))
}

fn message(value: Value) -> pb::Value {
    match value {
        // These are moved instead of copied.
        Value::Text(text) => pb::Value { kind: Some(Kind::TextValue(text.into_owned())) },
        Value::Binary(bytes) => pb::Value { kind: Some(Kind::BytesValue(bytes.into_owned().into())) },
        other => results::value(&other),
    }
}

fn store_as(datum: &Datum, column: &Column, sql_type: SqlType) -> Result<Value, Error> {
    stored_value(datum, column, sql_type, 1, &Context::new(&[], Kept::default()))
        .map_err(|error| Error::new(ErrorCode::BadValue, error.text.trim_end_matches(" at row 1")))
}

fn convert(column: &Column, sql_type: SqlType, given: Scalar<'_>) -> Result<Value, Error> {
    let value = match given {
        Scalar::Null => Some(Value::Null),
        Scalar::Text(text) if sql_type.is_text() => Some(text.into_owned().into()),
        Scalar::Text(text) if sql_type.is_binary() => base64(&text).map(Value::from),
        Scalar::Text(text) if sql_type.is_date_or_time() => temporal(column, sql_type, &text)?,
        Scalar::Text(text) => number(column, sql_type, &text),
        Scalar::Number(text) => number(column, sql_type, text),
        Scalar::Bool(value) => number(column, sql_type, if value { "true" } else { "false" }),
    };
    value.ok_or_else(|| misfit(column, sql_type))
}

fn number(column: &Column, sql_type: SqlType, text: &str) -> Option<Value> {
    let exact = || Datum::parse_exact(text).filter(|_| split_number(text).1);
    let finite = |value: f64| value.is_finite().then_some(Value::Float(value));
    match sql_type {
        SqlType::Float => finite(text.parse::<f32>().ok()?.into()),
        SqlType::Double => finite(text.parse().ok()?),
        SqlType::Decimal { scale, .. } => exact()?.to_stored_decimal(column.column_type, scale),
        _ if sql_type.is_integer() => {
            let boolean = || text.parse::<bool>().ok().filter(|_| sql_type == SqlType::Bool).map(i128::from);
            let integer = text.parse().ok().or_else(boolean).or_else(|| {
                let exact = exact()?;
                exact.rescaled(0).filter(|whole| whole.sort_order(&exact).is_eq())?.to_i128()
            })?;
            match column.column_type {
                ColumnType::Bool => matches!(integer, 0 | 1).then_some(Value::Bool(integer == 1)),
                _ => integer.try_into().map(Value::Int).or_else(|_| integer.try_into().map(Value::UInt)).ok(),
            }
        }
        _ => None,
    }
}

/// Reads a date or time at full precision; `None` for a DATE with a time of day.
fn temporal(column: &Column, sql_type: SqlType, text: &str) -> Result<Option<Value>, Error> {
    let widest = if matches!(sql_type, SqlType::Time(_)) { SqlType::Time(6) } else { SqlType::DateTime(6) };
    Ok(match store_as(&text.strip_suffix('Z').unwrap_or(text).into(), column, widest)? {
        Value::Int(at) if sql_type == SqlType::Date => {
            (at % DAY_MICROSECONDS == 0).then_some(Value::Int(at / DAY_MICROSECONDS))
        }
        value => Some(value),
    })
}

fn misfit(column: &Column, sql_type: SqlType) -> Error {
    let wanted = match sql_type {
        SqlType::Bool => "true or false".into(),
        SqlType::Json => "a JSON document".into(),
        SqlType::Float | SqlType::Double => "a finite number".into(),
        SqlType::Decimal { scale, .. } => {
            format!("a number in its range with at most {scale} decimal places")
        }
        SqlType::Date => "a string such as \"2026-02-28\"".into(),
        _ if sql_type.is_date_or_time() => {
            format!("a string with at most {} digits of fractional seconds", sql_type.decimals())
        }
        _ if sql_type.is_integer() => "an integer in its range".into(),
        _ if sql_type.is_binary() => "a base64 string".into(),
        _ => "a string".into(),
    };
    Error::new(ErrorCode::BadValue, format!("column `{}` is {sql_type} and takes {wanted}", column.name))
}
