//! Floating-point functions, number bases and FORMAT.

use super::{Call, Function};
use crate::{
    error::{SqlError, codes},
    expression::{arithmetic::out_of_range, convert::warn_truncated, numeric::round_double},
    value::{Datum, number_prefix},
    wide::Rounding,
};

/// The group separator and the decimal point of the locales that FORMAT knows.
const LOCALES: [(&str, &str, char); 5] =
    [("en_US", ",", '.'), ("en_GB", ",", '.'), ("de_DE", ".", ','), ("fr_FR", "", ','), ("es_ES", ".", ',')];

/// A result that is not a number is NULL, and an infinite one is an error.
fn checked(call: &Call<'_>, result: f64) -> Result<Datum, SqlError> {
    match result {
        _ if result.is_finite() => Ok(Datum::Double(result)),
        _ if result.is_nan() && call.function != Function::Power => Ok(Datum::Null),
        _ => {
            let arguments: Vec<String> =
                call.values.iter().map(|value| format!("{:.40}", value.text())).collect();
            Err(out_of_range("DOUBLE", format_args!("{}({})", call.name(), arguments.join(","))))
        }
    }
}

pub(super) fn unary(call: &Call<'_>, compute: fn(f64) -> f64) -> Result<Datum, SqlError> {
    checked(call, compute(call.float(0)?))
}

pub(super) fn power(call: &Call<'_>) -> Result<Datum, SqlError> {
    checked(call, call.float(0)?.powf(call.float(1)?))
}

pub(super) fn atan(call: &Call<'_>) -> Result<Datum, SqlError> {
    let y = call.float(0)?;
    checked(call, if call.values.len() > 1 { y.atan2(call.float(1)?) } else { y.atan() })
}

pub(super) fn logarithm(call: &Call<'_>) -> Result<Datum, SqlError> {
    let first = call.float(0)?;
    let second = (call.values.len() > 1 && first > 0.0).then(|| call.float(1)).transpose()?;
    if first <= 0.0 || second.is_some_and(|second| second <= 0.0 || first == 1.0) {
        return call.null_with(codes::INVALID_LOGARITHM, "Invalid argument for logarithm");
    }
    Ok(Datum::Double(match (call.function, second) {
        (Function::Log2, _) => first.log2(),
        (Function::Log10, _) => first.log10(),
        (_, Some(value)) => value.ln() / first.ln(),
        (_, None) => first.ln(),
    }))
}

pub(super) fn bit_count(call: &Call<'_>) -> Result<Datum, SqlError> {
    Ok(Datum::Int(match &call.values[0] {
        Datum::Binary(bytes) => bytes.iter().map(|byte| i64::from(byte.count_ones())).sum(),
        _ => call.bits(0)?.count_ones().into(),
    }))
}

/// CONV, BIN and OCT. A negative base makes the number signed.
pub(super) fn conv(call: &Call<'_>) -> Result<Datum, SqlError> {
    let (from, to) = match call.function {
        Function::Bin => (10, 2),
        Function::Oct => (10, 8),
        _ => (call.count(1)?, call.count(2)?),
    };
    let text = call.bytes(0);
    if text.is_empty() || [from, to].iter().any(|base| !(2..=36).contains(&base.unsigned_abs())) {
        return Ok(Datum::Null);
    }
    let number = match call.values[0] {
        Datum::UInt(number) => number,
        _ => {
            let (number, is_valid) = parse_in_base(&text, from.unsigned_abs() as u32, from < 0);
            if !is_valid {
                warn_truncated("DECIMAL", &call.values[0], call.context)?;
            }
            number
        }
    };
    let is_negative = to < 0 && (number as i64) < 0;
    let (mut rest, base) = (if is_negative { number.wrapping_neg() } else { number }, to.unsigned_abs());
    let mut digits = Vec::new();
    while rest > 0 || digits.is_empty() {
        digits
            .extend(char::from_digit((rest % base) as u32, base as u32).map(|one| one.to_ascii_uppercase()));
        rest /= base;
    }
    digits.extend(is_negative.then_some('-'));
    Ok(Datum::Text(digits.into_iter().rev().collect()))
}

/// The 64 bits of the number at the start of a text, and whether there is one that fits.
fn parse_in_base(text: &[u8], base: u32, signed: bool) -> (u64, bool) {
    let (sign, digits) = match text.trim_ascii_start() {
        [b'-', rest @ ..] => (-1, rest),
        [b'+', rest @ ..] | rest => (1, rest),
    };
    let digits = digits.iter().map_while(|digit| char::from(*digit).to_digit(base));
    let Some(size) = digits.map(i128::from).reduce(|sum, next| (sum * i128::from(base) + next).min(1 << 65))
    else {
        return (0, false);
    };
    match signed {
        true => {
            let clamped = (sign * size).clamp(i64::MIN.into(), i64::MAX.into());
            (clamped as u64, clamped == sign * size)
        }
        // MySQL reads the text again as a decimal number to learn its sign, so `-z…` counts as positive.
        false if size > u64::MAX.into() => match number_prefix(&String::from_utf8_lossy(text)).0 < 0.0 {
            true => (0, false),
            false => (u64::MAX, false),
        },
        false => ((sign * size) as u64, true),
    }
}

pub(super) fn format(call: &Call<'_>) -> Result<Datum, SqlError> {
    if call.values[1].is_null() {
        return Ok(Datum::Null);
    }
    let (_, separator, point) = match call.values.get(2) {
        None => LOCALES[0],
        Some(Datum::Null) => {
            call.context.warn(codes::UNKNOWN_LOCALE, "Unknown locale: 'NULL'").map(|()| LOCALES[0])?
        }
        Some(_) => {
            let name = call.text(2);
            let known = LOCALES.into_iter().find(|(known, ..)| known.eq_ignore_ascii_case(&name));
            known.ok_or_else(|| SqlError::not_supported(format_args!("locale {name:.64}")))?
        }
    };
    let places = call.count(1)?.clamp(0, 30) as usize;
    let plain = match &call.values[0] {
        exact @ (Datum::Int(_) | Datum::UInt(_) | Datum::Decimal(_) | Datum::Wide(_)) => {
            exact.rescaled(places as u8).unwrap_or_default().text()
        }
        _ => round_double(call.float(0)?, places as i32, Rounding::Nearest).to_string(),
    };
    let (whole, fraction) = plain.split_once('.').unwrap_or((&plain, ""));
    let mut text = String::new();
    for (index, digit) in whole.char_indices() {
        if (whole.len() - index).is_multiple_of(3) && text.ends_with(|last: char| last.is_ascii_digit()) {
            text += separator;
        }
        text.push(digit);
    }
    if places > 0 {
        text += &format!("{point}{fraction:0<places$.places$}");
    }
    Ok(Datum::Text(text))
}
