//! The values of a column's SQL type, which can be fewer than its storage holds. Writers other than SQL are held to them.

use twofold_proto::{
    catalog::{
        Column, DeclaredType,
        schema::{ColumnType, Schema},
    },
    error::{Error, ErrorCode},
    row::value::{Value, ValueRef},
};

use crate::{
    budget::Kept,
    declared::type_text,
    expression::{
        Context,
        store::{invalid_member, stored_value},
    },
    temporal::{self, DAY},
    types::SqlType,
    value::Datum,
};

/// 0000-01-01, in microseconds since 1970.
const CALENDAR_START: i64 = -719_528 * DAY;

/// Whether the column's storage holds values that its type does not have.
#[inline]
pub fn is_restricted(column: &Column) -> bool {
    use DeclaredType::*;
    match column.declared_type {
        Native | Unknown(_) => {
            matches!(column.column_type, ColumnType::Date | ColumnType::DateTime | ColumnType::Timestamp)
        }
        Bool | Varchar(_) | Varbinary(_) | Blob(_) | Vector(_) => false,
        Integer { bytes, .. } => bytes == 3,
        Float(digits, flags) | Double(digits, flags) => digits.is_some() || flags.unsigned,
        Bit(_)
        | Decimal { .. }
        | Char(_)
        | Text(_)
        | Binary(_)
        | Enum(_)
        | Set(_)
        | Json
        | Year
        | Time(_)
        | Date
        | DateTime(_)
        | Timestamp(_)
        | Geometry(_) => true,
    }
}

/// A quick test for the usual values. If it fails, [`converted`] decides.
#[inline]
pub fn is_plain(column: &Column, value: &ValueRef<'_>) -> bool {
    let has_digits = |at: i64, digits: u8| at % 10i64.pow(6 - u32::from(digits.min(6))) == 0;
    match (&column.declared_type, value) {
        _ if !is_restricted(column) => true,
        (_, ValueRef::Null) => true,
        (&DeclaredType::Decimal { precision, flags, .. }, &ValueRef::Int(digits)) => {
            10u64.checked_pow(precision.into()).is_some_and(|bound| digits.unsigned_abs() < bound)
                && (digits >= 0 || !flags.unsigned)
        }
        (DeclaredType::Char(_), ValueRef::Text(text)) => !text.ends_with(' '),
        (DeclaredType::Text(size), ValueRef::Text(text)) => text.len() <= size.bytes() as usize,
        (&DeclaredType::Binary(length), ValueRef::Binary(bytes)) => bytes.len() == length as usize,
        (DeclaredType::Enum(members), ValueRef::Text(text)) => members.iter().any(|member| member == text),
        (&(DeclaredType::DateTime(digits) | DeclaredType::Timestamp(digits)), &ValueRef::Int(at)) => {
            is_in_calendar(at) && has_digits(at, digits)
        }
        _ => instant(column, value).is_some_and(is_in_calendar),
    }
}

/// What an INSERT in strict mode stores for a value that [fits](Column::fit) the column's storage; `None` if that is the value itself.
///
/// # Errors
/// [`ErrorCode::BadValue`] if that INSERT fails.
pub fn converted(table: &Schema, column: &Column, value: &ValueRef<'_>) -> Result<Option<Value>, Error> {
    if is_plain(column, value) || column.default.as_ref() == Some(value) {
        return Ok(None);
    }
    let sql_type = SqlType::of(column);
    let is_in_range = match (sql_type, value) {
        (SqlType::Time(_), &ValueRef::Int(span)) => span.saturating_abs() <= temporal::SPAN_MAX,
        _ => instant(column, value).is_none_or(is_in_calendar),
    };
    let datum = is_in_range.then(|| Datum::from_column(value.borrowed(), column.column_type, sql_type));
    let datum = datum.filter(|datum| !datum.is_null()).ok_or_else(|| refusal(table, column, value))?;
    match stored_value(&datum, column, sql_type, 1, &Context::new(&[], Kept::default())) {
        Ok(stored) => Ok(Some(stored).filter(|stored| stored != value)),
        Err(_) => Err(refusal(table, column, value)),
    }
}

/// Checks that SQL can store exactly this value, in some `sql_mode`. The sum of two floats need not be rounded.
///
/// # Errors
/// [`ErrorCode::BadValue`].
#[inline]
pub fn check(table: &Schema, column: &Column, value: &ValueRef<'_>) -> Result<(), Error> {
    if is_plain(column, value) {
        return Ok(());
    }
    let is_empty_enum = matches!(column.declared_type, DeclaredType::Enum(_))
        && (value.as_bytes() == Some(&[]) || *value == invalid_member(column));
    if is_empty_enum || instant(column, value) == Some(temporal::ZERO) {
        return Ok(());
    }
    match converted(table, column, value)? {
        None | Some(Value::Float(_)) => Ok(()),
        Some(_) => Err(refusal(table, column, value)),
    }
}

/// The error for a value that is not one of the column's type.
pub fn refusal(table: &Schema, column: &Column, value: &ValueRef<'_>) -> Error {
    let (table, name, value) = (&table.name, &column.name, value.excerpt());
    let text =
        format!("table `{table}`, column `{name}`: {value} is not a value of type {}", type_text(column));
    Error::new(ErrorCode::BadValue, text)
}

/// The value of a DATE, DATETIME or TIMESTAMP column, in microseconds since 1970.
fn instant(column: &Column, value: &ValueRef<'_>) -> Option<i64> {
    match (column.column_type, value) {
        (ColumnType::Date, ValueRef::Int(days)) => Some(days.saturating_mul(DAY)),
        (ColumnType::DateTime | ColumnType::Timestamp, &ValueRef::Int(at)) => Some(at),
        _ => None,
    }
}

fn is_in_calendar(at: i64) -> bool {
    (CALENDAR_START..temporal::END).contains(&at)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use twofold_proto::catalog::{Column, Table};

    use super::*;

    const TYPES: [&str; 17] = [
        "mediumint",
        "bit(3)",
        "decimal(4,2)",
        "decimal(4,2) unsigned",
        "decimal(30,2)",
        "float(5,2)",
        "char(3)",
        "tinytext",
        "binary(3)",
        "enum('a','1')",
        "set('a','b')",
        "json",
        "year",
        "time(2)",
        "date",
        "datetime(3)",
        "point",
    ];

    fn values() -> impl Strategy<Value = Value> {
        prop_oneof![
            (any::<i64>(), 0..64).prop_map(|(number, shift)| Value::Int(number >> shift)),
            (-2000.0..2000.0).prop_map(Value::Float),
            "[ab1, ]{0,4}".prop_map(Value::from),
            proptest::collection::vec(any::<u8>(), 0..20).prop_map(Value::from),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20_000))]

        #[test]
        fn accepted_values_are_those_that_sql_stores(name in proptest::sample::select(&TYPES[..]), value in values()) {
            let table = Schema::new(Table::new("t", vec![Column::new("id", ColumnType::U8)], vec![0])).unwrap();
            let declared_type = DeclaredType::named(name);
            let sql_type = SqlType::of_declared(&declared_type).unwrap();
            let column = Column { declared_type, ..Column::new("c", sql_type.column_type()) };
            if let Ok(value) = column.fit(value)
                && let Ok(changed) = converted(&table, &column, &value)
            {
                let accepted = changed.unwrap_or(value);
                let datum = Datum::from_column(accepted.borrowed(), column.column_type, sql_type);
                let stored = stored_value(&datum, &column, sql_type, 1, &Context::new(&[], Kept::default()));
                prop_assert!(check(&table, &column, &accepted).is_ok());
                prop_assert!(stored.as_ref() == Ok(&accepted) || accepted == Value::from(String::new()), "{stored:?}");
            }
        }
    }
}
