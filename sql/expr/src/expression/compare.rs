//! Comparison of values. Rules that depend on more than the two values are applied first, by `bind/expressions/comparison.rs`.

use std::cmp::Ordering;

use super::convert::to_compared_time;
use super::{Context, convert::to_float};
use crate::{error::SqlError, temporal, value::Datum};

/// Compares two values; `None` if either is NULL.
///
/// Texts compare by the context's collation and other strings by their bytes. A string compares with a date as a date, with a TIME
/// as text, and with a number as a DOUBLE. Everything else compares by [`order`].
///
/// # Errors
/// The warning about a string that is no number or date, where it is an error.
#[inline]
pub fn compare(a: &Datum, b: &Datum, context: &Context<'_>) -> Result<Option<Ordering>, SqlError> {
    Ok(Some(match (a, b) {
        (Datum::Int(a), Datum::Int(b)) => a.cmp(b),
        (Datum::Date(a), Datum::Date(b)) => a.cmp(b),
        (Datum::Text(a), Datum::Text(b)) => context.collation().compare(a, b),
        _ => return compare_others(a, b, context),
    }))
}

fn compare_others(a: &Datum, b: &Datum, context: &Context<'_>) -> Result<Option<Ordering>, SqlError> {
    Ok(match (a, b) {
        (Datum::Null, _) | (_, Datum::Null) => None,
        (Datum::Text(a) | Datum::Json(a, _), Datum::Text(b) | Datum::Json(b, _)) => {
            Some(context.collation().compare(a, b))
        }
        _ if a.is_string() == b.is_string() => Some(order(a, b)),
        // A string that is no date sorts before every date.
        (Datum::Date(_) | Datum::DateTime(_), _) | (_, Datum::Date(_) | Datum::DateTime(_)) => {
            Some(to_compared_time(a, context)?.cmp(&to_compared_time(b, context)?))
        }
        (Datum::Time(_), _) => compare(&Datum::Text(a.text()), b, context)?,
        (_, Datum::Time(_)) => compare(a, &Datum::Text(b.text()), context)?,
        _ => to_float(a, context)?.partial_cmp(&to_float(b, context)?),
    })
}

/// Compares two values that are not NULL, without collations or warnings. Numbers compare exactly unless one is a DOUBLE.
pub fn order(a: &Datum, b: &Datum) -> Ordering {
    match (a, b) {
        (Datum::Int(a), Datum::Int(b)) => a.cmp(b),
        (Datum::UInt(a), Datum::UInt(b)) => a.cmp(b),
        (Datum::Decimal(a), Datum::Decimal(b)) => a.compare(*b),
        (Datum::Double(a), Datum::Double(b)) => a.partial_cmp(b).unwrap_or(Ordering::Equal),
        (Datum::Binary(a), Datum::Binary(b)) => a.cmp(b),
        (Datum::Date(a), Datum::Date(b)) => a.cmp(b),
        // A day that is out of range has no exact microsecond, but every microsecond has a day.
        (Datum::Date(a), Datum::DateTime(b)) => (*a, 0).cmp(&temporal::split(*b)),
        (Datum::DateTime(a), Datum::Date(b)) => temporal::split(*a).cmp(&(*b, 0)),
        (Datum::DateTime(a), Datum::DateTime(b)) | (Datum::Time(a), Datum::Time(b)) => a.cmp(b),
        _ => {
            let strings = || Some(a.as_bytes()?.cmp(b.as_bytes()?));
            let compact = || Some(a.to_decimal()?.compare(b.to_decimal()?));
            let is_exact = !matches!(b, Datum::Double(_));
            let wide = || is_exact.then(|| Some(a.to_wide()?.compare(&b.to_wide()?)))?;
            let floats = || a.to_f64().partial_cmp(&b.to_f64());
            strings().or_else(compact).or_else(wide).or_else(floats).unwrap_or(Ordering::Equal)
        }
    }
}
