//! Converts between SQL values and their stored form, with the code that SQL itself uses.

use std::borrow::Cow;

use twofold_client::{ColumnType, ValueRef};
use twofold_expr::{
    budget::Kept,
    declared::{Declared, type_text},
    expression::{
        Context,
        json::{normal_column, normal_input},
        store::stored_value,
    },
    temporal::{self, DAY},
    types::SqlType,
    value::{Datum, split_number},
};
use twofold_proto::catalog::{self, schema::Schema};

use crate::{Error, Result};

/// 0001-01-01, in days since 1970.
const FIRST_DAY: i32 = -719_162;

/// A SQL value.
#[derive(Clone, PartialEq, Debug)]
pub enum Value<'a> {
    /// NULL.
    Null,
    /// An integer. Booleans are 0 and 1, as in SQL.
    Int(i64),
    /// An unsigned integer. Only columns that can exceed `i64` return it.
    UInt(u64),
    /// FLOAT or DOUBLE.
    Float(f64),
    /// Text or a JSON document. Decimals, dates and times accept it too, and a zero date is returned as text.
    Text(Cow<'a, str>),
    /// A binary string.
    Bytes(Cow<'a, [u8]>),
    /// The digits of a DECIMAL.
    Decimal(Cow<'a, str>),
    /// A DATE, in days since 1970.
    Date(i64),
    /// A DATETIME, in microseconds since 1970 without a time zone.
    DateTime(i64),
    /// A TIMESTAMP, in microseconds since 1970 in UTC.
    Timestamp(i64),
    /// A TIME, in microseconds.
    Time(i64),
}

impl Value<'_> {
    fn description(&self) -> &'static str {
        match self {
            Value::Null => "NULL",
            Value::Int(_) | Value::UInt(_) => "an integer",
            Value::Float(_) => "a floating-point number",
            Value::Text(_) => "a string",
            Value::Bytes(_) => "bytes",
            Value::Decimal(_) => "a decimal",
            Value::Date(_) => "a date",
            Value::DateTime(_) => "a date and time without a time zone",
            Value::Timestamp(_) => "a date and time with a time zone",
            Value::Time(_) => "a time",
        }
    }
}

/// A column of a table.
#[derive(Clone, Debug)]
pub struct Column {
    pub(crate) stored: catalog::Column,
    pub(crate) declared: Declared,
    has_normal_json: bool,
}

impl Column {
    pub(crate) fn new(schema: &Schema, stored: &catalog::Column) -> Column {
        let declared = Declared::of(stored);
        let has_normal_json = declared.sql_type == SqlType::Json && schema.has_normal_json();
        Column { stored: stored.clone(), declared, has_normal_json }
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.stored.name
    }

    /// Its type, as in SHOW CREATE TABLE.
    pub fn sql_type(&self) -> String {
        type_text(&self.stored)
    }

    /// Whether it holds integers that a JavaScript number cannot.
    pub(crate) fn is_wide(&self) -> bool {
        self.declared.sql_type.integer_range().is_some_and(|(_, most)| most >= 1 << 53)
    }

    /// The SQL value of a stored one. It borrows the bytes that the stored one borrows.
    #[inline]
    pub(crate) fn read<'v>(&self, value: &ValueRef<'v>) -> Value<'v> {
        match (value, self.declared.sql_type) {
            (ValueRef::Null, _) => Value::Null,
            (_, SqlType::Decimal { .. }) => Value::Decimal(self.render(value).into()),
            (&ValueRef::Int(days), SqlType::Date) if days >= FIRST_DAY.into() => Value::Date(days),
            (&ValueRef::Int(at), SqlType::DateTime(_)) if is_in_calendar(at) => Value::DateTime(at),
            (&ValueRef::Int(at), SqlType::Timestamp(_)) if is_in_calendar(at) => Value::Timestamp(at),
            (_, SqlType::Date | SqlType::DateTime(_) | SqlType::Timestamp(_)) => {
                Value::Text(self.render(value).into())
            }
            (&ValueRef::Int(span), SqlType::Time(_)) => Value::Time(span),
            (&ValueRef::Int(value), _) => Value::Int(value),
            (&ValueRef::UInt(value), SqlType::UNSIGNED | SqlType::Bit(64)) => Value::UInt(value),
            (&ValueRef::UInt(value), _) => value.try_into().map_or(Value::UInt(value), Value::Int),
            (&ValueRef::Bool(value), _) => Value::Int(value.into()),
            (&ValueRef::Float(value), _) => Value::Float(value),
            (ValueRef::Text(text), _) if self.has_normal_json => {
                Value::Text(normal_column(text).map_or_else(|| text.clone(), Cow::Owned))
            }
            (ValueRef::Text(text), _) => Value::Text(text.clone()),
            (ValueRef::Binary(bytes), _) => Value::Bytes(bytes.clone()),
        }
    }

    /// A stored value as SQL prints it.
    pub(crate) fn render(&self, value: &ValueRef<'_>) -> String {
        let sql_type = self.declared.sql_type;
        Datum::from_column(value.borrowed(), self.stored.column_type, sql_type).render(sql_type)
    }

    /// A value to store, rounded and checked as by an INSERT in strict mode.
    pub(crate) fn store(&self, value: &Value<'_>) -> Result<twofold_client::Value> {
        let datum = match self.datum(value)? {
            Datum::Text(text) if self.has_normal_json => Datum::Text(normal_input(&text).unwrap_or(text)),
            datum => datum,
        };
        self.store_as(&datum, self.declared.sql_type)
    }

    /// A value to look up, compare with or add. It is never rounded.
    #[inline]
    pub(crate) fn operand<'v>(&self, value: &'v Value<'_>) -> Result<ValueRef<'v>> {
        match (value, self.declared.sql_type) {
            (&Value::Int(value), SqlType::Integer { .. }) => Ok(ValueRef::Int(value)),
            (
                Value::Text(text),
                SqlType::Char(_) | SqlType::Varchar(_) | SqlType::Text(_) | SqlType::Enum(_),
            ) => Ok(ValueRef::from(&**text)),
            (Value::Bytes(bytes), sql_type) if sql_type.is_binary() => Ok(ValueRef::from(&**bytes)),
            _ => self.converted_operand(&self.datum(value)?),
        }
    }

    fn converted_operand(&self, datum: &Datum) -> Result<twofold_client::Value> {
        let exact = match self.declared.sql_type {
            _ if datum.is_null() => Some(ValueRef::Null),
            SqlType::Json => return Err(self.refusal("can be compared only with NULL")),
            SqlType::Decimal { scale, .. } => datum.to_stored_decimal(self.stored.column_type, scale),
            SqlType::Float | SqlType::Double => Some(datum.to_f64().into()),
            SqlType::Time(_) => Some(self.store_as(datum, SqlType::Time(6))?),
            SqlType::DateTime(_) | SqlType::Timestamp(_) => Some(self.store_as(datum, SqlType::DateTime(6))?),
            SqlType::Date => match self.store_as(datum, SqlType::DateTime(6))? {
                ValueRef::Int(at) if at % DAY == 0 => Some(ValueRef::Int(at / DAY)),
                _ => None,
            },
            _ if self.stored.column_type == ColumnType::Bool => Some(self.store_as(datum, SqlType::Bool)?),
            _ => match *datum {
                Datum::Int(value) => Some(value.into()),
                Datum::UInt(value) => Some(value.into()),
                _ => None,
            },
        };
        exact.ok_or_else(|| self.refusal(&format!("cannot represent {} exactly", datum.text())))
    }

    fn store_as(&self, datum: &Datum, sql_type: SqlType) -> Result<twofold_client::Value> {
        stored_value(datum, &self.stored, sql_type, 1, &Context::new(&[], Kept::default()))
            .map_err(|error| Error::bad_value(error.text.trim_end_matches(" at row 1")))
    }

    /// Checks the value's type. SQL's implicit conversions would hide mistakes, so there are only the lossless ones.
    fn datum(&self, value: &Value<'_>) -> Result<Datum> {
        let sql_type = self.declared.sql_type;
        let datum = match (value, sql_type) {
            (Value::Null, _) => Some(Datum::Null),
            (&Value::Int(value), _) if sql_type.is_number() => Some(Datum::Int(value)),
            (&Value::UInt(value), _) if sql_type.is_number() => Some(Datum::UInt(value)),
            (&Value::Float(value), SqlType::Float | SqlType::Double) => {
                value.is_finite().then_some(Datum::Double(value))
            }
            (Value::Decimal(text) | Value::Text(text), SqlType::Decimal { .. }) => {
                Datum::parse_exact(text).filter(|_| split_number(text).1)
            }
            (Value::Text(text), _) if sql_type.is_text() || sql_type.is_date_or_time() => {
                Some(Datum::from(&**text))
            }
            (Value::Bytes(bytes), _) if sql_type.is_binary() => Some(Datum::Binary(bytes.to_vec())),
            (&Value::Date(days), SqlType::Date | SqlType::DateTime(_)) => {
                is_in_calendar(days.saturating_mul(DAY)).then_some(Datum::Date(days as i32))
            }
            (&Value::DateTime(at), SqlType::DateTime(_)) | (&Value::Timestamp(at), SqlType::Timestamp(_)) => {
                is_in_calendar(at).then_some(Datum::DateTime(at))
            }
            (&Value::Time(span), SqlType::Time(_)) => {
                (span.saturating_abs() <= temporal::SPAN_MAX).then_some(Datum::Time(span))
            }
            (Value::Decimal(_), _) if sql_type.is_integer() => {
                return Err(self.refusal("cannot take a decimal, or an integer beyond 64 bits"));
            }
            _ => return Err(self.refusal(&format!("cannot take {}", value.description()))),
        };
        datum.ok_or_else(|| self.refusal("the value is invalid or out of range"))
    }

    pub(crate) fn refusal(&self, reason: &str) -> Error {
        Error::bad_value(format!("column `{}` is {}, and {reason}", self.name(), self.sql_type()))
    }
}

/// Whether a time is in the years 1 to 9999.
fn is_in_calendar(microseconds: i64) -> bool {
    (i64::from(FIRST_DAY) * DAY..temporal::END).contains(&microseconds)
}
