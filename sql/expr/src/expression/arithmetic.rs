//! Arithmetic and bit operators on values that are not NULL. Exact operands give an exact result or an error.

use std::fmt::Display;

use super::{
    Binary, Context,
    convert::{to_exact, to_float, to_integer},
};
use crate::{
    decimal::SCALE_MAX,
    error::{SqlError, codes},
    value::Datum,
    wide::Rounding,
};

pub(crate) fn out_of_range(sql_type: &str, operation: impl Display) -> SqlError {
    SqlError::new(codes::NUMBER_OUT_OF_RANGE, format!("{sql_type} value is out of range in '{operation}'"))
}

/// Computes `+`, `-`, `*`, `/`, `DIV` or `%`.
///
/// # Errors
/// 1690 if the result does not fit its type, and warnings that are errors in this context.
pub(crate) fn calculate(
    operator: Binary,
    a: &Datum,
    b: &Datum,
    context: &Context<'_>,
) -> Result<Datum, SqlError> {
    let is_integer = |datum: &Datum| matches!(datum, Datum::Int(_) | Datum::UInt(_));
    let is_approximate = |datum: &Datum| datum.is_string() || matches!(datum, Datum::Double(_));
    let unsigned =
        matches!(a, Datum::UInt(_)) || matches!(b, Datum::UInt(_)) && operator != Binary::Remainder;
    let integer = |value: Option<i128>| {
        (
            value.and_then(|value| Datum::integer(value, unsigned)),
            if unsigned { "BIGINT UNSIGNED" } else { "BIGINT" },
        )
    };
    let mut by_zero = false;
    let (result, sql_type) = if is_integer(a) && is_integer(b) && operator != Binary::Divide {
        integer(integers(operator, a, b))
    } else if operator == Binary::IntegerDivide {
        let (a, b) = (to_exact(a, context)?, to_exact(b, context)?);
        by_zero = b.sign().is_eq();
        integer(a.divide(&b).map(|quotient| quotient.to_i128(Rounding::Truncate)))
    } else if is_approximate(a) || is_approximate(b) {
        (floats(operator, to_float(a, context)?, to_float(b, context)?), "DOUBLE")
    } else {
        (compact(operator, a, b).or_else(|| wide(operator, a, b)), "DECIMAL")
    };
    if let Some(result) = result {
        return Ok(result);
    }
    let symbol = match operator {
        Binary::Add => "+",
        Binary::Subtract => "-",
        Binary::Multiply => "*",
        _ if by_zero || b.truth() == Some(false) => {
            return context.warn(codes::DIVISION_BY_ZERO, "Division by 0").map(|()| Datum::Null);
        }
        Binary::Divide => "/",
        Binary::IntegerDivide => "DIV",
        _ => "%",
    };
    Err(out_of_range(sql_type, format_args!("({:.90} {symbol} {:.90})", a.text(), b.text())))
}

fn integers(operator: Binary, a: &Datum, b: &Datum) -> Option<i128> {
    let (a, b) = (a.to_i128()?, b.to_i128()?);
    match operator {
        Binary::Add => a.checked_add(b),
        Binary::Subtract => a.checked_sub(b),
        Binary::Multiply => a.checked_mul(b),
        Binary::IntegerDivide => a.checked_div(b),
        _ => a.checked_rem(b),
    }
}

/// Computes without allocating; `None` if the result needs [`wide`].
fn compact(operator: Binary, a: &Datum, b: &Datum) -> Option<Datum> {
    let (a, b) = (a.to_decimal()?, b.to_decimal()?);
    let result = match operator {
        Binary::Add => a.plus(b),
        Binary::Subtract => a.subtract(b),
        Binary::Multiply if a.scale + b.scale > SCALE_MAX => None,
        Binary::Multiply => a.multiply(b),
        Binary::Divide => a.full_quotient(b),
        _ => a.remainder(b),
    };
    result.map(Datum::Decimal)
}

fn wide(operator: Binary, a: &Datum, b: &Datum) -> Option<Datum> {
    let (a, b) = (a.to_wide()?, b.to_wide()?);
    let result = match operator {
        Binary::Add => a.plus(&b),
        Binary::Subtract => a.plus(&b.negate()),
        Binary::Multiply => a.multiply(&b),
        Binary::Divide => a.divide(&b),
        _ => a.remainder(&b),
    };
    result.map(Datum::from)
}

fn floats(operator: Binary, a: f64, b: f64) -> Option<Datum> {
    let result = match operator {
        Binary::Add => a + b,
        Binary::Subtract => a - b,
        Binary::Multiply => a * b,
        Binary::Divide => a / b,
        _ => a % b,
    };
    result.is_finite().then_some(Datum::Double(result))
}

pub(super) fn negate(datum: &Datum, context: &Context<'_>) -> Result<Datum, SqlError> {
    let negated = match datum {
        Datum::Int(_) | Datum::UInt(_) => datum.to_i128().and_then(|value| Datum::integer(-value, false)),
        Datum::Decimal(_) | Datum::Wide(_) => {
            return calculate(Binary::Subtract, &Datum::Int(0), datum, context);
        }
        other => Some(Datum::Double(-to_float(other, context)?)),
    };
    negated.ok_or_else(|| out_of_range("BIGINT", format_args!("-({})", datum.text())))
}

pub(super) fn invert(datum: &Datum, context: &Context<'_>) -> Result<Datum, SqlError> {
    Ok(match datum {
        Datum::Binary(bytes) => Datum::Binary(bytes.iter().map(|byte| !byte).collect()),
        other => Datum::UInt(!(to_integer(other, context)? as u64)),
    })
}

/// Computes `|`, `&`, `^`, `<<` or `>>`, on binary strings or on 64 bits.
pub(crate) fn bitwise(
    operator: Binary,
    a: &Datum,
    b: &Datum,
    context: &Context<'_>,
) -> Result<Datum, SqlError> {
    let compute = |a: u64, b: u64| match operator {
        Binary::BitOr => a | b,
        Binary::BitAnd => a & b,
        Binary::BitXor => a ^ b,
        _ if b >= 64 => 0,
        Binary::ShiftLeft => a << b,
        _ => a >> b,
    };
    let bits = |datum: &Datum| to_integer(datum, context).map(|number| number as u64);
    Ok(match (a, b) {
        (Datum::Binary(bytes), _) if operator.is_shift() => {
            let distance = bits(b)?.min(8 * bytes.len() as u64) as i64;
            Datum::Binary(shift_left(bytes, if operator == Binary::ShiftLeft { distance } else { -distance }))
        }
        (Datum::Binary(a), Datum::Binary(b)) if a.len() == b.len() => {
            Datum::Binary(a.iter().zip(b).map(|(a, b)| compute((*a).into(), (*b).into()) as u8).collect())
        }
        (Datum::Binary(_), Datum::Binary(_)) => {
            let text = "Binary operands of bitwise operators must be of equal length";
            return Err(SqlError::new(codes::BITWISE_LENGTHS, text));
        }
        _ => Datum::UInt(compute(bits(a)?, bits(b)?)),
    })
}

fn shift_left(bytes: &[u8], bits: i64) -> Vec<u8> {
    let byte =
        |index: i64| usize::try_from(index).ok().and_then(|index| bytes.get(index)).map_or(0, |byte| *byte);
    let shifted =
        |index: i64| (u16::from_be_bytes([byte(index), byte(index + 1)]) << bits.rem_euclid(8) >> 8) as u8;
    (bits.div_euclid(8)..).take(bytes.len()).map(shifted).collect()
}
