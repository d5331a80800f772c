//! Numbers in arguments and replies, in the syntax that Redis accepts and prints.

mod exact;

pub(crate) use exact::LongDouble;

use crate::fault::{Fault, Result};

pub(crate) const NOT_A_FLOAT: &str = "ERR value is not a valid float";

/// Parses a 64-bit integer in its canonical form: no plus sign, space, leading zero or `-0`.
pub fn integer(text: &[u8]) -> Result<i64> {
    let parsed = match text {
        b"0" => Some(0),
        [b'1'..=b'9', ..] => magnitude(text).and_then(|number| i64::try_from(number).ok()),
        [b'-', b'1'..=b'9', ..] => magnitude(&text[1..]).and_then(|number| 0i64.checked_sub_unsigned(number)),
        _ => None,
    };
    parsed.ok_or_else(|| Fault::reply("ERR value is not an integer or out of range"))
}

/// Parses an integer that is not negative. Anything else fails with `error`.
pub fn unsigned(text: &[u8], error: &'static str) -> Result<u64> {
    integer(text).ok().and_then(|number| u64::try_from(number).ok()).ok_or_else(|| Fault::reply(error))
}

/// Parses the cursor of a scan. A negative cursor wraps around, for clients that have only signed integers.
pub fn cursor(text: &[u8]) -> Result<u64> {
    let (negative, digits) = split_sign(text);
    match magnitude(digits) {
        Some(cursor) if text.is_empty() || !digits.is_empty() => {
            Ok(if negative { cursor.wrapping_neg() } else { cursor })
        }
        _ => Err(Fault::reply("ERR invalid cursor")),
    }
}

/// Parses a decimal or hexadecimal float, or an infinity. Refuses NaN, spaces, overflow and underflow to zero.
pub fn float(text: &[u8]) -> Result<f64> {
    if let Ok(number) = integer(text) {
        return Ok(number as f64);
    }
    let is_in_range = |number: &f64| {
        let is_extreme = *number == 0.0 || number.is_infinite();
        !is_extreme || exact::is_zero_or_infinity(text)
    };
    nearest(text).filter(is_in_range).ok_or_else(|| Fault::reply(NOT_A_FLOAT))
}

/// Like [`float`], for the range of a `long double`. A magnitude beyond that of an `f64` saturates, but never to zero.
pub fn long_float(text: &[u8]) -> Option<f64> {
    float(text).ok().or_else(|| {
        LongDouble::parse(text)?;
        nearest(text).map(|number| number.abs().max(f64::MIN_POSITIVE).copysign(number))
    })
}

/// Parses like C's `strtod`: skips leading spaces, stops at a NUL, saturates, and reads empty text as zero.
pub fn lenient_float(text: &[u8]) -> Option<f64> {
    match &text[..memchr::memchr(0, text).unwrap_or(text.len())] {
        [] => Some(0.0),
        text => nearest(text.trim_ascii_start()),
    }
}

/// Formats like C's `%.17g`.
pub(crate) fn format_double(number: f64) -> String {
    if number.is_nan() {
        return "nan".to_owned();
    }
    if number == 0.0 || number.is_infinite() {
        return number.to_string();
    }
    if number.abs() < 1e17 && number.fract() == 0.0 {
        return itoa::Buffer::new().format(number as i64).to_owned();
    }
    let scientific = format!("{number:.16e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or_default();
    match exponent.parse().unwrap_or(0i32) {
        exponent @ -4..16 => trim_fraction(&format!("{number:.*}", (16 - exponent) as usize)).to_owned(),
        exponent => format!("{}e{exponent:+03}", trim_fraction(digits)),
    }
}

/// Removes the trailing zeros of a number that has a decimal point.
fn trim_fraction(text: &str) -> &str {
    text.trim_end_matches('0').trim_end_matches('.')
}

fn nearest(text: &[u8]) -> Option<f64> {
    let decimal = str::from_utf8(text).ok()?.parse::<f64>().ok();
    decimal.or_else(|| exact::double(text)).filter(|number| !number.is_nan())
}

fn magnitude(digits: &[u8]) -> Option<u64> {
    digits.iter().try_fold(0u64, |sum, &digit| {
        sum.checked_mul(10)?.checked_add(char::from(digit).to_digit(10)?.into())
    })
}

/// Returns whether the number is negative, and the text after its sign.
fn split_sign(text: &[u8]) -> (bool, &[u8]) {
    match text {
        [sign @ (b'-' | b'+'), rest @ ..] => (*sign == b'-', rest),
        _ => (false, text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_must_be_canonical() {
        assert_eq!(integer(b"-9223372036854775808").ok(), Some(i64::MIN));
        for text in ["", "-", "-0", "+1", "01", " 1", "1 ", "9223372036854775808"] {
            assert!(integer(text.as_bytes()).is_err(), "{text}");
        }
    }

    #[test]
    fn floats_follow_c() {
        for (text, printed) in [
            ("0.1", "0.10000000000000001"),
            ("-0e999", "-0"),
            ("1e17", "1e+17"),
            (".00001", "1.0000000000000001e-05"),
            ("0x1.8p1", "3"),
            ("0x1p-1074", "4.9406564584124654e-324"),
            ("-Infinity", "-inf"),
        ] {
            assert_eq!(float(text.as_bytes()).ok().map(format_double).as_deref(), Some(printed));
        }
        for text in ["", ".", "nan", " 1", "1e", "0x", "1_0", "1e309", "1e-400", "0x1p1024"] {
            assert!(float(text.as_bytes()).is_err(), "{text}");
        }
    }

    #[test]
    fn increments_have_64_bits_of_precision() {
        let sum = |a: &str, b: &str| LongDouble::parse(a.as_bytes())?.sum(LongDouble::parse(b.as_bytes())?);
        assert_eq!(sum("0.1", "0.2").as_deref(), Some("0.3"));
        assert_eq!(sum("128", "0.1").as_deref(), Some("128.10000000000000001"));
        assert_eq!(sum("18446744073709551616", "1").as_deref(), Some("18446744073709551616"));
        assert_eq!(sum("0", "-1e-30").as_deref(), Some("0"));
        assert_eq!(sum("1e4932", "1e4932"), None);
        assert_eq!(sum("1e99999999999999999999", "1"), None);
    }
}
