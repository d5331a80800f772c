//! Conversions of values between types, as MySQL performs them.
//!
//! The binder decides which conversion an operand needs (`bind/expressions/coerce.rs`); this module carries it out. A conversion that loses
//! information warns, and the warning is an error in a statement that writes.

use super::{Context, function::Argument, json, typing};
use crate::{
    decimal::Decimal,
    error::{SqlError, codes},
    expression::{
        Function,
        function::{Definition, newer},
    },
    sql_mode::SqlMode,
    temporal,
    temporal_input::{self, Fields, Read},
    types::SqlType,
    value::{Datum, double_text_within, number_prefix, split_number},
    wide::{PRECISION_MAX, Rounding, Wide},
};

/// The longest DOUBLE as a string operand. Any value fits with an exponent.
const DOUBLE_TEXT_MAX: usize = 24;

/// An implicit conversion of an operand.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Conversion {
    /// Leaves the value as it is, and declares its type.
    Declare(SqlType),
    /// Leaves the value as it is, and marks a hexadecimal or bit literal: a number in a numeric context.
    HexLiteral {
        /// Whether that number is unsigned. A bit literal is signed.
        unsigned: bool,
    },
    /// From the bytes of such a literal to a BIGINT UNSIGNED.
    HexNumber,
    /// To this type, which can represent the value.
    Widen(SqlType),
    /// To the text that a value of this type is displayed as.
    Render(SqlType),
    /// From an exact number to text with at most this many fractional digits.
    RenderUnpadded(u8),
    /// From bytes to characters.
    Decode,
    /// To DOUBLE.
    Double,
    /// From a string or a DOUBLE to an exact number.
    Exact,
    /// From a string or a number to a DATETIME; NULL if it is none.
    DateTime,
    /// From a string to a DATETIME; an invalid one is the zero date.
    DateTimeOrZero,
    /// From a TIME to a DATETIME on this day, counted from 1970.
    OnDay(i32),
    /// From a string that is compared with a date. It is an error if the string is no date.
    DateConstant,
    /// From a constant to the type of the column that it is compared with. A constant that does not convert stays as it is.
    ColumnConstant(SqlType),
    /// From a JSON document to the number in it, which stays text if it is in a string.
    JsonScalar,
    /// From a JSON document to the string in it; NULL, with a warning, if it holds anything else.
    JsonString,
    /// From a value of this type to bytes that sort in the order of JSON values.
    JsonKey(SqlType),
    /// To this type, as if stored in a column: a value that does not fit is an error.
    Store(SqlType),
}

impl Conversion {
    /// The type of the result for an operand of type `from`.
    pub fn sql_type(self, from: SqlType) -> SqlType {
        match self {
            Conversion::Declare(to) | Conversion::Widen(to) | Conversion::Store(to) => to,
            Conversion::HexLiteral { .. } => from,
            Conversion::HexNumber => SqlType::UNSIGNED,
            Conversion::Render(_)
            | Conversion::RenderUnpadded(_)
            | Conversion::Decode
            | Conversion::JsonScalar
            | Conversion::JsonString => typing::string_type(typing::characters(from), false),
            Conversion::Double => SqlType::Double,
            Conversion::Exact => SqlType::Decimal { precision: PRECISION_MAX, scale: 30 },
            Conversion::OnDay(_) => SqlType::DateTime(from.decimals()),
            Conversion::DateTime | Conversion::DateTimeOrZero | Conversion::DateConstant => {
                SqlType::DateTime(6)
            }
            Conversion::ColumnConstant(column) => column,
            Conversion::JsonKey(_) => SqlType::Blob(u32::MAX),
        }
    }

    /// Converts a value. NULL stays NULL.
    ///
    /// # Errors
    /// Warnings that are errors in this context, 1525 for a constant that is no date, and 3854 for bytes that are no text.
    pub fn apply(self, value: Datum, context: &Context<'_>) -> Result<Datum, SqlError> {
        Ok(match (self, value) {
            (_, Datum::Null) => Datum::Null,
            (Conversion::Widen(to), value) => as_type(value, to)?,
            (Conversion::Render(SqlType::Double), Datum::Double(value)) => {
                Datum::Text(double_text_within(value, DOUBLE_TEXT_MAX))
            }
            (Conversion::Render(from), value) => Datum::Text(value.render(from)),
            (Conversion::RenderUnpadded(most), value) => {
                let scale = typing::datum_type(&value).decimals().min(most);
                Datum::Text(value.rescaled(scale).unwrap_or(value).text())
            }
            (Conversion::Decode, Datum::Binary(bytes)) => {
                Datum::Text(String::from_utf8(bytes).map_err(|error| {
                    let text = format!(
                        "Cannot convert string '{}' from binary to utf8mb4",
                        escaped(error.as_bytes())
                    );
                    SqlError::new(codes::CANNOT_CONVERT_STRING, text)
                })?)
            }
            (Conversion::Double, value) => Datum::Double(to_float(&value, context)?),
            (Conversion::Exact, Datum::Double(value)) => Wide::from_f64(value)
                .filter(|exact| exact.to_f64() == value)
                .map_or(Datum::Double(value), Datum::from),
            (Conversion::Exact, value) if value.is_string() => match exact_number(&value) {
                Some(number) => number,
                None => to_exact(&value, context)?.into(),
            },
            (Conversion::DateTime, value) => {
                to_time_or_zero(&value, context)?.map_or(Datum::Null, Datum::DateTime)
            }
            (Conversion::DateTimeOrZero, value) => Datum::DateTime(to_compared_time(&value, context)?),
            (Conversion::HexNumber, value) => match value.as_bytes().and_then(hex_number) {
                Some(number) => number,
                None => warn_truncated("BINARY", &value, context).map(|()| Datum::UInt(0))?,
            },
            (Conversion::OnDay(day), Datum::Time(span)) => Datum::DateTime(temporal::date_time(day, span)),
            (Conversion::DateConstant, value) => date_constant(value, context)?,
            (Conversion::ColumnConstant(column), value) => {
                column_constant(&value, column, context)?.unwrap_or(value)
            }
            (Conversion::JsonScalar, value) => json_number(value, context)?,
            (Conversion::JsonString, value) => match json::string(value) {
                text @ Datum::Text(_) => text,
                other => warn_json("a date or time", &other, context).map(|()| Datum::Null)?,
            },
            (Conversion::JsonKey(from), value) => Datum::Binary(json::sort_key(&value, from)),
            (Conversion::Store(to), value) => super::store::as_stored(&value, to, context)?,
            (_, value) => value,
        })
    }
}

/// See [`Conversion::JsonScalar`]. Any other document warns, and converts by the numeric prefix of its text.
fn json_number(document: Datum, context: &Context<'_>) -> Result<Datum, SqlError> {
    let scalar = json::scalar(document);
    let Datum::Text(text) = &scalar else { return Ok(scalar) };
    let (number, complete) = split_number(text);
    if complete || text.trim_ascii().is_empty() {
        return Ok(scalar);
    }
    warn_json("a number", &scalar, context)?;
    // As a YEAR, the text "0" would be 2000.
    Ok(if number.is_empty() { Datum::Int(0) } else { number.into() })
}

pub(super) fn warn_json(wanted: &str, value: &Datum, context: &Context<'_>) -> Result<(), SqlError> {
    context
        .warn(codes::JSON_CAST, format!("Invalid JSON value for CAST to {wanted}: '{:.128}'", value.text()))
}

pub(crate) const JSON_INTEGER: Definition = newer(&[Argument::Any], SqlType::Json, json::for_integer);

impl super::tree::Expr {
    /// Prepares a JSON document for an integer column. A DECIMAL is rounded away from zero at a half.
    /// A string that is more than an integer warns, and keeps its leading digits.
    #[must_use]
    pub fn json_for_integer(self) -> Self {
        Self::Call(Function::JsonInteger, vec![self])
    }
}

/// The number that the bytes of a hexadecimal literal stand for; `None` past 64 bits.
pub fn hex_number(bytes: &[u8]) -> Option<Datum> {
    bytes
        .iter()
        .try_fold(0u64, |number, byte| Some(number.checked_mul(256)? | u64::from(*byte)))
        .map(Datum::UInt)
}

/// The first bytes of a string that is not valid text, for a message.
pub(super) fn escaped(bytes: &[u8]) -> String {
    bytes[..bytes.len().min(32)].escape_ascii().to_string()
}

/// The same value in the representation of `wanted`, the common type of several values.
///
/// # Errors
/// None at present.
pub(crate) fn as_type(datum: Datum, wanted: SqlType) -> Result<Datum, SqlError> {
    Ok(match (wanted, datum) {
        (_, Datum::Null) => Datum::Null,
        (SqlType::Decimal { scale, .. }, datum) => datum.rescaled(scale).unwrap_or(datum),
        (SqlType::Double, datum) => Datum::Double(datum.to_f64()),
        (SqlType::Float, datum) => {
            Datum::Double(f64::from((datum.to_f64() as f32).clamp(f32::MIN, f32::MAX)))
        }
        (SqlType::Integer { unsigned, .. }, datum) => {
            datum.to_i128().and_then(|number| Datum::integer(number, unsigned)).unwrap_or(datum)
        }
        (SqlType::DateTime(_), Datum::Date(days)) => Datum::DateTime(temporal::date_time(days, 0)),
        (SqlType::Date, Datum::DateTime(at)) => Datum::Date(temporal::split(at).0),
        (SqlType::Json, datum @ Datum::Json(..)) => datum,
        (_, datum @ Datum::Text(_)) if wanted.is_text() => datum,
        (_, datum) if wanted.is_text() => Datum::Text(datum.text()),
        (_, datum) if wanted.is_binary() => Datum::Binary(datum.into_bytes()),
        (_, datum) => datum,
    })
}

pub(super) fn warn_truncated(kind: &str, value: &Datum, context: &Context<'_>) -> Result<(), SqlError> {
    context.warn(codes::WRONG_VALUE, format!("Truncated incorrect {kind} value: '{:.128}'", value.text()))
}

pub(super) fn warn_no_date(value: &Datum, context: &Context<'_>) -> Result<(), SqlError> {
    context.warn(codes::WRONG_VALUE, format!("Incorrect datetime value: '{:.128}'", value.text()))
}

/// The value as a DOUBLE. A string converts by its numeric prefix.
///
/// # Errors
/// The warning about a string that is not a number, where it is an error.
pub(crate) fn to_float(datum: &Datum, context: &Context<'_>) -> Result<f64, SqlError> {
    let Some(bytes) = datum.as_bytes() else { return Ok(datum.to_f64()) };
    let (value, complete) = number_prefix(&String::from_utf8_lossy(bytes));
    if !complete && !bytes.trim_ascii().is_empty() {
        warn_truncated("DOUBLE", datum, context)?;
    }
    Ok(value)
}

/// The integer or decimal that a string consists of; `None` for any other value.
pub fn exact_number(datum: &Datum) -> Option<Datum> {
    let text = std::str::from_utf8(datum.as_bytes()?).ok()?;
    let (number, complete) = split_number(text);
    complete.then(|| Datum::parse_exact(number))?
}

/// The value as an exact number, saturating at 65 digits.
pub(super) fn to_exact(datum: &Datum, context: &Context<'_>) -> Result<Wide, SqlError> {
    let (exact, complete) = match datum {
        Datum::Double(value) => (Wide::from_f64(*value), true),
        Datum::Text(_) | Datum::Json(..) | Datum::Binary(_) => match split_number(&datum.text()) {
            ("", _) => (Some(Decimal::integer(0).into()), false),
            (number, complete) => (Wide::parse(number), complete),
        },
        other => (other.to_wide(), true),
    };
    if !complete || exact.is_none() {
        warn_truncated("DECIMAL", datum, context)?;
    }
    Ok(exact.unwrap_or_else(|| Wide::limit(PRECISION_MAX, 0, datum.to_f64() < 0.0)))
}

/// The value as an integer between `i64::MIN` and `u64::MAX`. Decimals round half away from zero and doubles half to even, both
/// saturating at the range of BIGINT. A string converts by its leading digits.
pub(super) fn to_integer(datum: &Datum, context: &Context<'_>) -> Result<i128, SqlError> {
    let (number, most, complete) = match datum {
        Datum::Int(value) => return Ok((*value).into()),
        Datum::UInt(value) => return Ok((*value).into()),
        Datum::Double(value) => (value.round_ties_even() as i128, i64::MAX.into(), true),
        Datum::Text(_) | Datum::Json(..) | Datum::Binary(_) => {
            let text = datum.as_bytes().unwrap_or_default().trim_ascii();
            let (sign, rest) = match text {
                [b'-', rest @ ..] => (-1, rest),
                [b'+', rest @ ..] | rest => (1, rest),
            };
            let digits = rest.iter().take_while(|byte| byte.is_ascii_digit());
            let number =
                digits.fold(0, |number: i128, digit| (number * 10 + i128::from(digit - b'0')).min(1 << 65));
            (sign * number, u64::MAX.into(), !rest.is_empty() && rest.iter().all(u8::is_ascii_digit))
        }
        other => (other.to_i128().unwrap_or(0), i64::MAX.into(), true),
    };
    let clamped = number.clamp(i64::MIN.into(), most);
    if !complete || clamped != number {
        warn_truncated("INTEGER", datum, context)?;
    }
    Ok(clamped)
}

/// A count or a position, saturating at the range of BIGINT.
pub(super) fn to_count(datum: &Datum, context: &Context<'_>) -> Result<i64, SqlError> {
    if let Datum::Double(value) = datum {
        // The limit has the same effect as any larger count, so this needs no warning.
        return Ok(value.round_ties_even() as i64);
    }
    let number = to_integer(datum, context)?;
    // MySQL reads a string as 64 signed bits.
    Ok(if datum.is_string() { number as i64 } else { number.min(i64::MAX.into()) as i64 })
}

/// The integer part of a number, and its fraction in millionths.
fn split_fraction(number: &Datum) -> Option<(i128, i64)> {
    if let Datum::Double(value) = number {
        return Some((*value as i128, (value.fract() * 1e6).round() as i64));
    }
    let exact = number.to_wide()?;
    let (whole, rounded) = (exact.to_i128(Rounding::Truncate), exact.round(6, Rounding::Nearest).narrow()?);
    Some((whole, (rounded.digits - whole * 1_000_000) as i64))
}

/// Reads a value as a date without warning.
pub(super) fn read_date(datum: &Datum) -> Option<Read<Fields>> {
    let value = match datum {
        Datum::Date(days) => Fields::of(temporal::date_time(*days, 0), false),
        Datum::DateTime(at) => Fields::of(*at, true),
        Datum::Time(_) => return None,
        Datum::Text(_) | Datum::Json(..) | Datum::Binary(_) => {
            return temporal_input::date_from_text(datum.as_bytes()?);
        }
        number => {
            let (whole, micros) = split_fraction(number)?;
            return temporal_input::date_from_number(whole, micros);
        }
    };
    Some(Read { value, complete: true })
}

/// Reads a value as a TIME, in microseconds, without warning.
pub(super) fn read_span(datum: &Datum) -> Option<Read<i64>> {
    let value = match datum {
        Datum::Date(_) => 0,
        Datum::DateTime(at) => temporal::split(*at).1,
        Datum::Time(span) => *span,
        Datum::Text(_) | Datum::Json(..) | Datum::Binary(_) => {
            return temporal_input::time_from_text(datum.as_bytes()?);
        }
        number => {
            let (whole, micros) = split_fraction(number)?;
            return temporal_input::time_from_number(whole, micros);
        }
    };
    Some(Read { value, complete: true })
}

/// The value in microseconds since 1970; `None`, with a warning, if it is no date.
///
/// # Errors
/// The warning, where it is an error.
pub(crate) fn to_time(datum: &Datum, context: &Context<'_>) -> Result<Option<i64>, SqlError> {
    let read = match datum {
        Datum::Date(days) if *days != temporal::ZERO_DAY => return Ok(Some(temporal::date_time(*days, 0))),
        Datum::DateTime(at) if temporal::split(*at).0 != temporal::ZERO_DAY => return Ok(Some(*at)),
        Datum::Date(_) | Datum::DateTime(_) => return Ok(None),
        other => read_date(other),
    };
    let at = read.and_then(|read| read.value.local(&context.time_zone));
    if at.is_none() || read.is_some_and(|read| !read.complete) {
        warn_no_date(datum, context)?;
    }
    Ok(at)
}

/// Like [`to_time`], but a zero date stays one. A string or number is read as one unless the session has `NO_ZERO_DATE`.
pub(super) fn to_time_or_zero(datum: &Datum, context: &Context<'_>) -> Result<Option<i64>, SqlError> {
    match datum {
        Datum::Date(days) => Ok(Some(temporal::date_time(*days, 0))),
        Datum::DateTime(at) => Ok(Some(*at)),
        _ if !context.sql_mode.has(SqlMode::NO_ZERO_DATE)
            && let Some(zero) = zero_date(datum) =>
        {
            Ok(Some(zero))
        }
        _ => to_time(datum, context),
    }
}

/// The time as which a value compares with a date. An invalid one is the zero date. This does not depend on `sql_mode`, which data
/// nodes do not know.
pub(super) fn to_compared_time(datum: &Datum, context: &Context<'_>) -> Result<i64, SqlError> {
    match datum {
        Datum::Date(days) => Ok(temporal::date_time(*days, 0)),
        Datum::DateTime(at) => Ok(*at),
        _ if let Some(zero) = zero_date(datum) => Ok(zero),
        _ => Ok(to_time(datum, context)?.unwrap_or(temporal::ZERO)),
    }
}

/// The value in microseconds since 1970, if it is written as the zero date.
fn zero_date(datum: &Datum) -> Option<i64> {
    read_date(datum).filter(|read| read.complete && read.value.is_zero())?.value.instant_or_zero()
}

/// The value as a TIME in microseconds; `None`, with a warning, if it is no time.
pub(super) fn to_span(datum: &Datum, context: &Context<'_>) -> Result<Option<i64>, SqlError> {
    let read = read_span(datum);
    if !read.is_some_and(|read| read.complete) {
        warn_truncated("time", datum, context)?;
    }
    Ok(read.map(|read| read.value))
}

/// The YEAR that a value stands for, given that it rounds to `number`; `None` if it is out of range.
pub(super) fn to_year(datum: &Datum, number: i128) -> Option<u64> {
    let number = match datum {
        Datum::Date(_) | Datum::DateTime(_) => read_date(datum)?.value.year.into(),
        Datum::Decimal(value) if value.digits < 0 => return None,
        Datum::Double(value) if !(0.0..=2155.0).contains(value) => return None,
        Datum::Double(value) => *value as i128,
        _ => number,
    };
    match u64::try_from(number).ok()? {
        0 if datum.as_bytes().is_some_and(|text| text.len() != 4) => Some(2000),
        year @ 1..=69 => Some(2000 + year),
        year @ 70..=99 => Some(1900 + year),
        year @ (0 | 1901..=2155) => Some(year),
        _ => None,
    }
}

fn date_constant(value: Datum, context: &Context<'_>) -> Result<Datum, SqlError> {
    // Applications test for the zero date, whatever their `sql_mode`.
    if let Some(zero) = zero_date(&value) {
        return Ok(Datum::DateTime(zero));
    }
    match to_time(&value, context)? {
        Some(at) => Ok(Datum::DateTime(at)),
        None => Err(SqlError::new(
            codes::WRONG_LITERAL,
            format!("Incorrect DATETIME value: '{:.128}'", value.text()),
        )),
    }
}

fn column_constant(value: &Datum, column: SqlType, context: &Context<'_>) -> Result<Option<Datum>, SqlError> {
    Ok(match column {
        SqlType::Year => {
            let number = match value.as_bytes() {
                Some(_) => {
                    Wide::parse(split_number(&value.text()).0).map(|number| number.to_i128(Rounding::Nearest))
                }
                None => value.to_i128(),
            };
            to_float(value, context)?;
            match value {
                Datum::Date(_) | Datum::DateTime(_) => {
                    read_date(value).map(|read| Datum::Int(read.value.year))
                }
                _ => number.and_then(|number| to_year(value, number)).map(Datum::UInt),
            }
        }
        SqlType::Time(digits) => match read_span(value).filter(|read| read.complete) {
            Some(read) => Some(Datum::Time(temporal::round_span(read.value, digits))),
            None => warn_truncated("time", value, context).map(|()| None)?,
        },
        _ if column.is_temporal() => {
            let Some(Read { value: date, complete }) =
                read_date(value).filter(|read| !read.value.is_partial() || read.value.is_zero())
            else {
                return warn_no_date(value, context).map(|()| None);
            };
            if !complete {
                warn_no_date(value, context)?;
            }
            let day = (date.year * 100 + date.month) * 100 + date.day;
            Some(match (date.local(&context.time_zone).or(date.instant_or_zero()), column) {
                (Some(at), SqlType::Date) => Datum::Date(temporal::split(temporal::round(at, 0)).0),
                (Some(at), _) => Datum::DateTime(temporal::round(at, column.decimals())),
                // A day such as February 30 still has its place in the numeric order.
                (None, SqlType::Date) => Datum::Int(day),
                (None, _) => Datum::Int(day * 1_000_000),
            })
        }
        _ => {
            let approximate = to_float(value, context)?;
            let nearest = match value {
                Datum::Double(value) => Some(*value as i128),
                _ => Datum::parse_exact(split_number(&value.text()).0).and_then(|number| number.to_i128()),
            };
            // A number outside the column's range stays exact too. As a DOUBLE it could equal the largest keys.
            let exact = |number| {
                Datum::integer(number, column.is_unsigned())
                    .unwrap_or(Datum::Decimal(Decimal::integer(number)))
            };
            Some(
                nearest
                    .filter(|nearest| *nearest as f64 == approximate)
                    .map_or(Datum::Double(approximate), exact),
            )
        }
    })
}
