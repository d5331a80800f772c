//! Functions of days, weeks and months.

use super::{Call, Function};
use crate::{
    date_format::{self, MONTHS, WEEKDAYS},
    error::{SqlError, codes},
    expression::{
        convert::{to_integer, to_time, to_year, warn_truncated},
        string::check_length,
        time::fields,
    },
    interval,
    temporal::{self, DAY},
    temporal_input::two_digit_year,
    value::Datum,
};

/// TO_DAYS of 1970-01-01.
const EPOCH_DAYS: i64 = 719_528;

fn of_instant(call: &Call<'_>, compute: impl FnOnce(i64) -> Datum) -> Result<Datum, SqlError> {
    Ok(to_time(&call.values[0], call.context)?.map_or(Datum::Null, compute))
}

pub(super) fn day_name(call: &Call<'_>) -> Result<Datum, SqlError> {
    of_instant(call, |at| WEEKDAYS[temporal::weekday(temporal::split(at).0)].into())
}

pub(super) fn month_name(call: &Call<'_>) -> Result<Datum, SqlError> {
    let month = fields(&call.values[0], call.context)?
        .and_then(|date| MONTHS.get((date.month as usize).checked_sub(1)?));
    Ok(month.map_or(Datum::Null, |name| (*name).into()))
}

pub(super) fn year(call: &Call<'_>) -> Result<Datum, SqlError> {
    let value = &call.values[0];
    let year = match value.as_bytes().map(<[u8]>::trim_ascii_start) {
        _ if matches!(value, Datum::Date(_) | Datum::DateTime(_)) => to_year(value, 0),
        Some([b'0'..=b'9', ..] | [b'+', b'0'..=b'9', ..]) => {
            to_year(&Datum::Null, to_integer(value, call.context)?)
                .map(|year| if year == 0 { 2000 } else { year })
        }
        Some(_) => None,
        None => to_year(&Datum::Null, to_integer(value, call.context)?),
    };
    match year {
        Some(year) => Ok(Datum::UInt(year)),
        None => warn_truncated("YEAR", value, call.context).map(|()| Datum::Null),
    }
}

pub(super) fn year_month(call: &Call<'_>) -> Result<Datum, SqlError> {
    Ok(fields(&call.values[0], call.context)?
        .map_or(Datum::Null, |date| Datum::Int(date.year * 100 + date.month)))
}

/// WEEK, WEEKOFYEAR and YEARWEEK.
pub(super) fn week(call: &Call<'_>) -> Result<Datum, SqlError> {
    let mode = match call.values.get(1) {
        None if call.function == Function::WeekOfYear => 3,
        None | Some(Datum::Null) => 0,
        Some(_) => call.bits(1)? as u8,
    };
    of_instant(call, |at| match call.function {
        Function::YearWeek => {
            let (year, week) = date_format::week(temporal::split(at).0, mode | 2);
            Datum::Int(year * 100 + week)
        }
        _ => Datum::Int(date_format::week(temporal::split(at).0, mode).1),
    })
}

fn day_number(at: i64) -> i64 {
    at.div_euclid(DAY) + EPOCH_DAYS
}

pub(super) fn to_days(call: &Call<'_>) -> Result<Datum, SqlError> {
    of_instant(call, |at| Datum::Int(day_number(at)))
}

pub(super) fn to_seconds(call: &Call<'_>) -> Result<Datum, SqlError> {
    of_instant(call, |at| Datum::Int(day_number(at) * 86_400 + at.rem_euclid(DAY) / 1_000_000))
}

fn date(at: Option<i64>) -> Datum {
    at.map_or(Datum::Null, |at| Datum::Date(temporal::split(at).0))
}

pub(super) fn from_days(call: &Call<'_>) -> Result<Datum, SqlError> {
    Ok(date(interval::later(0, call.count(0)?.saturating_sub(EPOCH_DAYS), interval::Unit::Micros(DAY))))
}

pub(super) fn make_date(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (year, day) = (call.count(0)?, call.count(1)?);
    let year = if (0..100).contains(&year) { two_digit_year(year) } else { year };
    let first = temporal::days(year, 1, 1).filter(|_| day > 0).map(|days| temporal::date_time(days, 0));
    Ok(date(first.and_then(|first| interval::later(first, day - 1, interval::Unit::Micros(DAY)))))
}

/// The months since the year 0 of a period, which is YYMM or YYYYMM.
fn period(call: &Call<'_>, index: usize) -> Result<i64, SqlError> {
    let period = call.count(index)?;
    let (year, month) = (period / 100, period % 100);
    if !(1..=12).contains(&month) {
        return Err(call.wrong_arguments());
    }
    Ok(if year < 100 { two_digit_year(year) } else { year } * 12 + month - 1)
}

pub(super) fn period_add(call: &Call<'_>) -> Result<Datum, SqlError> {
    let months = period(call, 0)?.checked_add(call.count(1)?).filter(|months| *months >= 0);
    let sum = months.and_then(|months| (months / 12).checked_mul(100)?.checked_add(months % 12 + 1));
    sum.map(Datum::Int).ok_or_else(|| {
        SqlError::new(codes::NUMBER_OUT_OF_RANGE, "BIGINT value is out of range in 'period_add'")
    })
}

pub(super) fn period_diff(call: &Call<'_>) -> Result<Datum, SqlError> {
    Ok(Datum::Int(period(call, 0)? - period(call, 1)?))
}

pub(super) fn format_date(call: &Call<'_>) -> Result<Datum, SqlError> {
    let date = fields(&call.values[0], call.context)?;
    date.map_or(Ok(Datum::Null), |date| formatted(call, |format| date_format::date(date, format)))
}

/// Applies the format in the second argument. An empty result is NULL.
pub(super) fn formatted(
    call: &Call<'_>,
    apply: impl FnOnce(&str) -> Option<String>,
) -> Result<Datum, SqlError> {
    let format = call.text(1);
    // A specifier of two bytes expands to at most eleven.
    check_length(format.len() * 6)?;
    Ok(apply(&format).filter(|_| !format.is_empty()).map_or(Datum::Null, Datum::Text))
}

pub(super) fn get_format(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (date, time, both) = match call.text(1).to_ascii_lowercase().as_str() {
        "usa" => ("%m.%d.%Y", "%h:%i:%s %p", "%Y-%m-%d %H.%i.%s"),
        "jis" | "iso" => ("%Y-%m-%d", "%H:%i:%s", "%Y-%m-%d %H:%i:%s"),
        "eur" => ("%d.%m.%Y", "%H.%i.%s", "%Y-%m-%d %H.%i.%s"),
        "internal" => ("%Y%m%d", "%H%i%s", "%Y%m%d%H%i%s"),
        _ => return Ok(Datum::Null),
    };
    Ok(Datum::from(match &*call.text(0) {
        "date" => date,
        "time" => time,
        _ => both,
    }))
}

/// The count of a compound interval such as `'1 2:30' DAY_MINUTE`, in its smallest unit.
pub(super) fn interval_count(call: &Call<'_>) -> Result<Datum, SqlError> {
    let unit = interval::Compound::from_name(&call.text(1)).ok_or_else(|| call.wrong_arguments())?;
    match unit.count(&call.bytes(0)) {
        Some(count) => Ok(Datum::Int(count)),
        None => call.null_with(codes::TIME_OVERFLOW, "Datetime function: date_add_interval field overflow"),
    }
}
