//! Conversions between time zones. A zone is an argument, so that an expression has the same value wherever it runs.

use super::{Call, Function};
use crate::{
    error::SqlError,
    expression::{convert::to_time, time::TIMESTAMPS_END, tree::Expr},
    temporal,
    time_zone::TimeZone,
    types::SqlType,
    value::Datum,
};

/// Which instant stands for a local time that occurs twice, or never, because the clocks were changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Repeated {
    /// The first occurrence, or the instant of the change.
    First,
    /// An instant before which no clock shows this time or a later one.
    LowerBound,
    /// An instant after which no clock shows this time or an earlier one.
    UpperBound,
}

impl Expr {
    /// The local time of an instant in UTC.
    #[must_use]
    pub fn from_utc(self, zone: &TimeZone) -> Expr {
        self.zoned(Function::FromUtc, zone)
    }

    /// The instant in UTC of a local time.
    #[must_use]
    pub fn to_utc(self, zone: &TimeZone, repeated: Repeated) -> Expr {
        let function = match repeated {
            Repeated::First => Function::ToUtc,
            Repeated::LowerBound => Function::ToUtcLower,
            Repeated::UpperBound => Function::ToUtcUpper,
        };
        self.zoned(function, zone)
    }

    fn zoned(self, function: Function, zone: &TimeZone) -> Expr {
        if zone.is_utc() {
            return self;
        }
        // An offset is a number of seconds, which data nodes can apply without a time zone database.
        let zone = match zone.fixed_offset() {
            Some(seconds) => Expr::Constant(Datum::Int(seconds.into()), SqlType::BIGINT),
            None => Expr::Constant(Datum::Text(zone.to_string()), SqlType::Varchar(64)),
        };
        Expr::Call(function, vec![self, zone])
    }

    /// The operand of [`Expr::from_utc`], if this is its result.
    pub fn utc_operand(&self) -> Option<&Expr> {
        if let Expr::Call(Function::FromUtc, arguments) = self { arguments.first() } else { None }
    }
}

/// The conversions of [`Expr::from_utc`] and [`Expr::to_utc`]. A value that is not a date stays as it is.
pub(super) fn shift(call: &Call<'_>) -> Result<Datum, SqlError> {
    let at = match call.values[0] {
        Datum::Date(days) => temporal::date_time(days, 0),
        Datum::DateTime(at) => at,
        _ => return Ok(call.values[0].clone()),
    };
    let zone = match &call.values[1] {
        Datum::Int(seconds) => i32::try_from(*seconds).ok().map(TimeZone::fixed),
        _ => TimeZone::parse(&call.text(1)),
    };
    let zone = zone.ok_or_else(|| call.wrong_arguments())?;
    Ok(Datum::DateTime(match call.function {
        Function::FromUtc => zone.local(at),
        Function::ToUtcLower => zone.instants(at).0,
        Function::ToUtcUpper => zone.instants(at).1,
        _ => zone.instant(at),
    }))
}

/// A time outside the range of UNIX_TIMESTAMP is returned unchanged.
pub(super) fn convert(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (Some(from), Some(to)) = (TimeZone::parse(&call.text(1)), TimeZone::parse(&call.text(2))) else {
        return Ok(Datum::Null);
    };
    let Some(at) = to_time(&call.values[0], call.context)? else { return Ok(Datum::Null) };
    let instant = from.instant(at);
    Ok(Datum::DateTime(if (1_000_000..TIMESTAMPS_END).contains(&instant) { to.local(instant) } else { at }))
}
