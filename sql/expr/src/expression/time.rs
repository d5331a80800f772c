//! Date and time functions.

use super::{
    Context, Function,
    convert::{read_date, to_exact, to_integer, to_span, to_time, to_time_or_zero, warn_no_date},
    function::{Call, Typed},
    tree::Expr,
    typing::{characters, decimal_type, second_digits, second_digits_of, string_type},
};
use crate::{
    decimal::Decimal,
    error::{SqlError, codes},
    interval::{self, Unit},
    temporal,
    temporal_input::Fields,
    types::SqlType,
    value::Datum,
    wide::Rounding,
};

/// Microseconds since 1970 until MySQL's timestamps end.
pub(super) const TIMESTAMPS_END: i64 = 32_536_771_200_000_000;

fn unit_of(datum: &Datum) -> Result<Unit, SqlError> {
    let name = datum.text();
    Unit::from_name(&name).ok_or_else(|| {
        SqlError::new(
            codes::SYNTAX,
            format!("You have an error in your SQL syntax: {name} is not a time unit"),
        )
    })
}

/// The result type of a function whose type depends on its arguments.
pub(super) fn sql_type(&Typed { function, types, arguments }: &Typed<'_>) -> SqlType {
    match function {
        Function::DateFormat | Function::TimeFormat => {
            string_type(characters(types[1]).saturating_mul(10), false)
        }
        Function::FromUnixTime => SqlType::DateTime(second_digits(types[0])),
        Function::UnixTime => match second_digits_of(arguments.first(), types[0]) {
            0 => SqlType::BIGINT,
            digits => decimal_type(11, digits),
        },
        _ => {
            let unit = arguments.get(2).and_then(Expr::literal_value).and_then(|unit| unit_of(&unit).ok());
            let digits = match unit {
                Some(Unit::Micros(1)) => 6,
                Some(Unit::SECOND) => second_digits(types[1]),
                _ => 0,
            };
            match types[0] {
                SqlType::Date if unit.is_some_and(Unit::is_of_days) => SqlType::Date,
                SqlType::Time(own) => SqlType::Time(own.max(digits)),
                date if date.is_temporal() => SqlType::DateTime(date.decimals().max(digits)),
                _ => SqlType::Char(29),
            }
        }
    }
}

/// Computes a date or time function. No argument is NULL.
pub(super) fn call(&Call { function, values, context, .. }: &Call<'_>) -> Result<Datum, SqlError> {
    let at = |index: usize| to_time(&values[index], context);
    let day = |at: i64| temporal::split(at).0;
    let result = match function {
        Function::Later | Function::Earlier => shifted(values, function == Function::Earlier, context)?,
        Function::Between => {
            let unit = unit_of(&values[0])?;
            at(1)?.zip(at(2)?).map(|(from, to)| Datum::Int(interval::between(from, to, unit)))
        }
        Function::Part => {
            part(&values[0].text(), &values[1], context)?.map(|part| Datum::Int(part.saturating_abs()))
        }
        Function::SignedPart => part(&values[0].text(), &values[1], context)?.map(Datum::Int),
        Function::DateDiff => at(0)?.zip(at(1)?).map(|(a, b)| Datum::Int((day(a) - day(b)).into())),
        Function::DateOf => to_time_or_zero(&values[0], context)?.map(|at| Datum::Date(day(at))),
        Function::LastDay => fields(&values[0], context)?.and_then(|date| {
            let last = (28..=31).rev().find_map(|day| Fields { day, micros: 0, ..date }.instant());
            last.map(|at| Datum::Date(day(at)))
        }),
        Function::UnixTime => {
            let micros = at(0)?.filter(|at| (1_000_000..TIMESTAMPS_END).contains(at)).unwrap_or(0);
            Some(Datum::Decimal(Decimal { digits: micros.into(), scale: 6 }))
        }
        _ => {
            let micros = microseconds(&values[0], Rounding::Nearest, context)?;
            micros.filter(|micros| (0..TIMESTAMPS_END).contains(micros)).map(Datum::DateTime)
        }
    };
    Ok(result.unwrap_or_default())
}

/// The fields of a date whose month or day may be zero.
pub(super) fn fields(value: &Datum, context: &Context<'_>) -> Result<Option<Fields>, SqlError> {
    match read_date(value) {
        Some(read) if read.value.is_partial() && !(read.value.is_zero() && value.is_string()) => {
            if !read.complete {
                warn_no_date(value, context)?;
            }
            Ok(Some(read.value))
        }
        _ => Ok(to_time(value, context)?.map(|at| Fields::of(at, true))),
    }
}

/// The year, month or day of a date between the years 1 and 9999; `None` for anything else.
pub(super) fn calendar_part(name: &str, value: &Datum) -> Option<i64> {
    let (year, month, day) = match value {
        Datum::Date(days) => temporal::civil(*days),
        Datum::DateTime(at) => temporal::civil(temporal::split(*at).0),
        _ => return None,
    };
    match name {
        _ if !(1..=9999).contains(&year) => None,
        "year" => Some(year),
        "month" => Some(month),
        "day" | "dayofmonth" => Some(day),
        _ => None,
    }
}

fn part(name: &str, value: &Datum, context: &Context<'_>) -> Result<Option<i64>, SqlError> {
    Ok(match name {
        "hour" => to_span(value, context)?.map(|span| span / 3_600_000_000),
        "minute" | "second" | "microsecond" => to_span(value, context)?
            .and_then(|span| Some(interval::part(name, span.saturating_abs())? * span.signum())),
        "year" => fields(value, context)?.map(|date| date.year),
        "quarter" => fields(value, context)?.map(|date| (date.month + 2) / 3),
        "month" => fields(value, context)?.map(|date| date.month),
        "day" | "dayofmonth" => fields(value, context)?.map(|date| date.day),
        _ => to_time(value, context)?.and_then(|at| interval::part(name, at)),
    })
}

pub(super) fn microseconds(
    seconds: &Datum,
    rounding: Rounding,
    context: &Context<'_>,
) -> Result<Option<i64>, SqlError> {
    let exact = to_exact(seconds, context)?.round(6, rounding).narrow();
    Ok(exact.and_then(|exact| exact.digits.try_into().ok()))
}

/// Adds or subtracts an interval. `values` are the start, the count and the unit.
fn shifted(values: &[Datum], earlier: bool, context: &Context<'_>) -> Result<Option<Datum>, SqlError> {
    let start = &values[0];
    let from = if let Datum::Time(span) = start { Some(*span) } else { to_time(start, context)? };
    let Some(from) = from else { return Ok(None) };
    // Only seconds have fractions.
    let (count, unit) = match unit_of(&values[2])? {
        Unit::SECOND => (microseconds(&values[1], Rounding::Truncate, context)?, Unit::Micros(1)),
        unit => (to_integer(&values[1], context)?.try_into().ok(), unit),
    };
    let count = if earlier { count.and_then(i64::checked_neg) } else { count };
    let to = count.and_then(|count| interval::later(from, count, unit));
    let Some(to) = to.filter(|to| !matches!(start, Datum::Time(_)) || to.abs() <= temporal::SPAN_MAX) else {
        return context
            .warn(codes::TIME_OVERFLOW, "Datetime function: datetime field overflow")
            .map(|()| None);
    };
    let is_date = unit.is_of_days() && read_date(start).is_some_and(|read| !read.value.has_time);
    let result = if is_date { Datum::Date(temporal::split(to).0) } else { Datum::DateTime(to) };
    Ok(Some(match start {
        Datum::Time(_) => Datum::Time(to),
        Datum::Date(_) | Datum::DateTime(_) => result,
        _ => Datum::Text(result.text()),
    }))
}
