//! Numeric functions.

use super::{
    Context, Function,
    arithmetic::{negate, out_of_range},
    convert::{to_count, to_float},
    function::{Call, Typed},
    typing::decimal_type,
};
use crate::{decimal::SCALE_MAX, error::SqlError, types::SqlType, value::Datum, wide::Rounding};

/// The result type of ABS, CEILING, FLOOR, ROUND or TRUNCATE.
pub(super) fn sql_type(call: &Typed<'_>) -> SqlType {
    let (function, of, places) = (call.function, call.types[0], call.arguments.get(1));
    let SqlType::Decimal { precision, scale } = of else {
        return if of.is_integer() {
            SqlType::Integer { bytes: 8, unsigned: of.is_unsigned() }
        } else {
            SqlType::Double
        };
    };
    let digits = precision.saturating_sub(scale);
    let kept = match (function, places) {
        (Function::Abs, _) => return of,
        (Function::Ceiling | Function::Floor, _) if digits + u8::from(scale > 0) < 19 => {
            return SqlType::BIGINT;
        }
        (_, None) => 0,
        (_, Some(places)) => {
            match places.literal_value().map(|value| to_count(&value, &Context::default())) {
                Some(Ok(places)) => places.clamp(0, scale.into()) as u8,
                _ => scale,
            }
        }
    };
    decimal_type(digits + u8::from(kept < scale && function != Function::Truncate), kept)
}

/// Computes a numeric function. No argument is NULL.
pub(super) fn call(&Call { function, values, context, .. }: &Call<'_>) -> Result<Datum, SqlError> {
    let number = match &values[0] {
        exact @ (Datum::Int(_) | Datum::UInt(_) | Datum::Decimal(_) | Datum::Wide(_)) => exact.clone(),
        other => Datum::Double(to_float(other, context)?),
    };
    let sign = || number.sort_order(&Datum::Int(0));
    let rounding = match function {
        Function::Sign => return Ok(Datum::Int(sign() as i64)),
        Function::Abs => {
            return match number {
                Datum::Double(value) => Ok(Datum::Double(value.abs())),
                _ if sign().is_lt() => negate(&number, context),
                _ => Ok(number),
            };
        }
        Function::Ceiling => Rounding::Ceiling,
        Function::Floor => Rounding::Floor,
        Function::Truncate => Rounding::Truncate,
        _ => Rounding::Nearest,
    };
    let places = values.get(1).map_or(Ok(0), |places| to_count(places, context))?.clamp(-400, 400) as i32;
    let overflow =
        |sql_type| out_of_range(sql_type, format_args!("{}({},{places})", function.name(), number.text()));
    let Some(exact) = number.to_wide() else {
        let rounded = round_double(number.to_f64(), places, rounding);
        return if rounded.is_finite() { Ok(Datum::Double(rounded)) } else { Err(overflow("DOUBLE")) };
    };
    let rounded = exact.round(places.min(exact.scale().min(SCALE_MAX.into()) as i32), rounding);
    match number {
        Datum::Int(_) => Datum::integer(rounded.to_i128(rounding), false).ok_or_else(|| overflow("BIGINT")),
        Datum::UInt(_) => {
            Datum::integer(rounded.to_i128(rounding), true).ok_or_else(|| overflow("BIGINT UNSIGNED"))
        }
        _ => Ok(rounded.into()),
    }
}

pub(super) fn round_double(value: f64, places: i32, rounding: Rounding) -> f64 {
    let round = match rounding {
        Rounding::Nearest => f64::round_ties_even,
        Rounding::Truncate => f64::trunc,
        Rounding::Ceiling => f64::ceil,
        Rounding::Floor => f64::floor,
    };
    // Repeated multiplication is exact only up to 10^22.
    let unit = match places.abs() {
        small @ ..=22 => 10f64.powi(small),
        large => format!("1e{large}").parse().unwrap_or(f64::INFINITY),
    };
    match places {
        ..0 if unit.is_infinite() => 0.0,
        ..0 => round(value / unit) * unit,
        _ if (value * unit).is_finite() => round(value * unit) / unit,
        _ => value,
    }
}
