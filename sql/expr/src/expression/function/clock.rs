//! Functions of TIME values.

use super::{Call, Function, Typed, calendar::formatted};
use crate::{
    date_format,
    error::{SqlError, codes},
    expression::{
        convert::{read_date, to_span, to_time, warn_truncated},
        time::microseconds,
    },
    interval::{self, Compound, Unit},
    temporal::{self, SPAN_MAX},
    temporal_input::has_date_and_time,
    types::SqlType,
    value::Datum,
    wide::Rounding,
};

const SECOND: i64 = 1_000_000;

/// An argument that can be a TIME or a DATETIME, in microseconds.
#[derive(Clone, Copy)]
enum Moment {
    Span(i64),
    At(i64),
}

fn has_date(value: &Datum) -> bool {
    match value {
        Datum::Date(_) | Datum::DateTime(_) => true,
        Datum::Time(_) => false,
        Datum::Text(_) | Datum::Json(..) | Datum::Binary(_) => {
            value.as_bytes().is_some_and(has_date_and_time)
        }
        number => number.to_f64() >= 1e10 && read_date(number).is_some(),
    }
}

fn moment(call: &Call<'_>, index: usize) -> Result<Option<Moment>, SqlError> {
    let value = &call.values[index];
    Ok(match has_date(value) {
        true => to_time(value, call.context)?.map(Moment::At),
        false => to_span(value, call.context)?.map(Moment::Span),
    })
}

/// A TIME, moved into its range with a warning.
fn clamped(call: &Call<'_>, span: i64) -> Result<Datum, SqlError> {
    if span.unsigned_abs() > SPAN_MAX as u64 {
        warn_truncated("time", &Datum::Time(span), call.context)?;
    }
    Ok(Datum::Time(span.clamp(-SPAN_MAX, SPAN_MAX)))
}

pub(super) fn time(call: &Call<'_>) -> Result<Datum, SqlError> {
    Ok(to_span(&call.values[0], call.context)?.map_or(Datum::Null, Datum::Time))
}

pub(super) fn time_to_sec(call: &Call<'_>) -> Result<Datum, SqlError> {
    Ok(to_span(&call.values[0], call.context)?.map_or(Datum::Null, |span| Datum::Int(span / SECOND)))
}

pub(super) fn sec_to_time(call: &Call<'_>) -> Result<Datum, SqlError> {
    let beyond = if call.values[0].to_f64() < 0.0 { -i64::MAX } else { i64::MAX };
    clamped(call, microseconds(&call.values[0], Rounding::Nearest, call.context)?.unwrap_or(beyond))
}

pub(super) fn make_time(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (hours, minutes) = (call.count(0)?, call.count(1)?);
    let micros = microseconds(&call.values[2], Rounding::Nearest, call.context)?;
    match micros.filter(|micros| (0..60 * SECOND).contains(micros) && (0..60).contains(&minutes)) {
        Some(micros) => {
            let span = (hours.saturating_abs().min(1 << 20) * 60 + minutes) * 60 * SECOND + micros;
            clamped(call, if hours < 0 { -span } else { span })
        }
        None => Ok(Datum::Null),
    }
}

pub(super) fn time_diff(call: &Call<'_>) -> Result<Datum, SqlError> {
    // A DATE can only be subtracted from another date without a time.
    if call.values.iter().any(|value| matches!(value, Datum::Date(_))) {
        let day = |value: &Datum| read_date(value).filter(|read| !read.value.has_time)?.value.instant();
        let days = day(&call.values[0]).zip(day(&call.values[1]));
        return days.map_or(Ok(Datum::Null), |(a, b)| clamped(call, a.saturating_sub(b)));
    }
    match (moment(call, 0)?, moment(call, 1)?) {
        (Some(Moment::Span(a)), Some(Moment::Span(b))) | (Some(Moment::At(a)), Some(Moment::At(b))) => {
            clamped(call, a.saturating_sub(b))
        }
        _ => Ok(Datum::Null),
    }
}

/// The result type of ADDTIME and SUBTIME.
pub(super) fn sum_type(call: &Typed<'_>) -> SqlType {
    let digits = call.time_digits(0).max(call.time_digits(1));
    match call.types[0] {
        SqlType::Time(_) => SqlType::Time(digits),
        date if date.is_temporal() => SqlType::DateTime(digits),
        _ => SqlType::Char(29),
    }
}

/// ADDTIME, SUBTIME and TIMESTAMP.
pub(super) fn add_time(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (first, is_timestamp) = (&call.values[0], call.function == Function::Timestamp);
    let start = if is_timestamp { to_time(first, call.context)?.map(Moment::At) } else { moment(call, 0)? };
    let Some(start) = start else { return Ok(Datum::Null) };
    let span = match call.values.get(1) {
        None => Some(0),
        Some(value) if has_date(value) => None,
        Some(value) => to_span(value, call.context)?,
    };
    let Some(span) = span else { return Ok(Datum::Null) };
    let span = if call.function == Function::SubTime { span.saturating_neg() } else { span };
    let sum = match start {
        Moment::Span(start) => clamped(call, start.saturating_add(span))?,
        Moment::At(start) => match interval::later(start, span, Unit::Micros(1)) {
            Some(at) => Datum::DateTime(at),
            None => {
                return call.null_with(codes::TIME_OVERFLOW, "Datetime function: add_time field overflow");
            }
        },
    };
    let is_typed = is_timestamp || matches!(first, Datum::Date(_) | Datum::DateTime(_) | Datum::Time(_));
    Ok(if is_typed { sum } else { Datum::Text(sum.text()) })
}

pub(super) fn format_time(call: &Call<'_>) -> Result<Datum, SqlError> {
    let span = to_span(&call.values[0], call.context)?;
    span.map_or(Ok(Datum::Null), |span| formatted(call, |format| date_format::time(span, format)))
}

/// EXTRACT with a compound unit: the digits of its fields, one after the other.
pub(super) fn extract(call: &Call<'_>) -> Result<Datum, SqlError> {
    let unit = Compound::from_name(&call.text(0)).ok_or_else(|| call.wrong_arguments())?;
    Ok(match moment(call, 1)? {
        Some(Moment::Span(span)) => Datum::Int(unit.digits(0, span.saturating_abs()) * span.signum()),
        Some(Moment::At(at)) => {
            let (days, micros) = temporal::split(at);
            Datum::Int(unit.digits(temporal::civil(days).2, micros))
        }
        None => Datum::Null,
    })
}
