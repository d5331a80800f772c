//! Correctly rounded binary floats that Rust lacks: the x87 `long double` of `INCRBYFLOAT`, and hexadecimal literals.

use num_bigint::{BigInt, BigUint, Sign};

use super::{magnitude, split_sign, trim_fraction};

/// A literal of any accepted length overflows or underflows with an exponent of this size.
const EXPONENT_LIMIT: u64 = 50_000;
/// Every `long double` but zero lies within this many decimal orders of magnitude of 1.
const DECIMAL_RANGE: i64 = 5000;
/// Decimal places in the result of an increment.
const PLACES: usize = 17;

struct Format {
    /// Significant bits.
    precision: i64,
    /// The smallest positive number is 2 to this power.
    min_exponent: i64,
    /// Finite numbers are below 2 to this power.
    max_exponent: i64,
}

const DOUBLE: Format = Format { precision: 53, min_exponent: -1074, max_exponent: 1024 };
const X87: Format = Format { precision: 64, min_exponent: -16445, max_exponent: 16384 };

/// The number `significand` × 2^`exponent`.
#[derive(Default)]
struct Binary {
    significand: BigInt,
    exponent: i64,
}

impl Binary {
    /// The nearest multiple of 2^`exponent`, with ties to even.
    fn quantize(self, exponent: i64) -> Binary {
        let Ok(dropped @ 1..) = u64::try_from(exponent - self.exponent) else {
            return Binary { significand: self.significand << (self.exponent - exponent), exponent };
        };
        let (sign, bits) = self.significand.into_parts();
        let is_tie = bits.trailing_zeros() == Some(dropped - 1);
        let rounds_up = bits.bit(if is_tie { dropped } else { dropped - 1 });
        Binary { significand: BigInt::from_biguint(sign, (bits >> dropped) + u8::from(rounds_up)), exponent }
    }

    /// The nearest number of a format, or `None` on overflow.
    fn round(self, format: &Format) -> Option<Binary> {
        if self.is_zero() {
            return Some(Binary::default());
        }
        let exponent = (self.order() - format.precision).max(format.min_exponent);
        Some(self.quantize(exponent)).filter(|rounded| rounded.order() <= format.max_exponent)
    }

    fn order(&self) -> i64 {
        self.significand.bits() as i64 + self.exponent
    }

    fn is_zero(&self) -> bool {
        self.significand.sign() == Sign::NoSign
    }
}

/// A finite number in C's syntax.
struct Literal {
    sign: Sign,
    radix: u32,
    /// Digit values, without leading zeros or the point.
    digits: Vec<u8>,
    /// A power of 10 in a decimal literal, and of 2 in a hexadecimal one.
    exponent: i64,
}

impl Literal {
    fn parse(text: &[u8]) -> Option<Literal> {
        if text.len() > LongDouble::MAX_TEXT {
            return None;
        }
        let (negative, text) = split_sign(text);
        let (radix, marker, exponent_per_digit, text) = match text {
            [b'0', b'x' | b'X', rest @ ..] => (16, b'p', 4, rest),
            _ => (10, b'e', 1, text),
        };
        let (text, exponent) = split(text, marker);
        let (whole, fraction) = split(text, b'.');
        let fraction = fraction.unwrap_or_default();
        let (is_small, exponent) = split_sign(exponent.unwrap_or(b"0"));
        if whole.len() + fraction.len() == 0
            || exponent.is_empty()
            || !exponent.iter().all(u8::is_ascii_digit)
        {
            return None;
        }
        let exponent = magnitude(exponent).unwrap_or(u64::MAX).min(EXPONENT_LIMIT) as i64;
        let digits = whole.iter().chain(fraction).skip_while(|&&digit| digit == b'0');
        Some(Literal {
            sign: if negative { Sign::Minus } else { Sign::Plus },
            radix,
            digits: digits
                .map(|&digit| Some(char::from(digit).to_digit(radix)? as u8))
                .collect::<Option<_>>()?,
            exponent: if is_small { -exponent } else { exponent }
                - exponent_per_digit * fraction.len() as i64,
        })
    }

    /// The nearest number of a format, or `None` on overflow.
    fn round(&self, format: &Format) -> Option<Binary> {
        let mut bits = BigUint::from_radix_be(&self.digits, self.radix)?;
        let mut exponent = self.exponent;
        if self.radix == 10 && !self.digits.is_empty() {
            let order = exponent + self.digits.len() as i64;
            if order.abs() > DECIMAL_RANGE {
                return (order < 0).then(Binary::default);
            }
            let fives = BigUint::from(5u8).pow(exponent.unsigned_abs() as u32);
            if exponent >= 0 {
                bits *= fives;
            } else {
                // The quotient has spare bits. Its last one records a remainder, so that no false tie arises.
                let shift = fives.bits() as i64 + format.precision + 2;
                let dividend = bits << shift;
                bits = &dividend / &fives;
                if &bits * fives != dividend {
                    bits.set_bit(0, true);
                }
                exponent -= shift;
            }
        }
        Binary { significand: BigInt::from_biguint(self.sign, bits), exponent }.round(format)
    }
}

fn split(text: &[u8], separator: u8) -> (&[u8], Option<&[u8]>) {
    let mut parts = text.splitn(2, |byte| byte.eq_ignore_ascii_case(&separator));
    (parts.next().unwrap_or_default(), parts.next())
}

fn is_infinity(text: &[u8]) -> bool {
    let (_, word) = split_sign(text);
    word.eq_ignore_ascii_case(b"inf") || word.eq_ignore_ascii_case(b"infinity")
}

/// Whether the text is exactly zero or an infinity, as opposed to rounding to one.
pub(super) fn is_zero_or_infinity(text: &[u8]) -> bool {
    is_infinity(text) || Literal::parse(text).is_some_and(|literal| literal.digits.is_empty())
}

/// The `f64` nearest to a finite literal.
pub(super) fn double(text: &[u8]) -> Option<f64> {
    let literal = Literal::parse(text)?;
    let number = match literal.round(&DOUBLE) {
        None => f64::INFINITY,
        Some(number) if number.is_zero() => 0.0,
        // The leading bit of a normal significand carries into the exponent field.
        Some(Binary { significand, exponent }) => {
            let field = ((exponent - DOUBLE.min_exponent) as u64) << (DOUBLE.precision - 1);
            f64::from_bits(field + u64::try_from(significand.magnitude()).ok()?)
        }
    };
    Some(if literal.sign == Sign::Minus { -number } else { number })
}

/// An 80-bit float. It holds `None` for either infinity.
pub(crate) struct LongDouble(Option<Binary>);

impl LongDouble {
    /// The longest literal that Redis accepts, in bytes.
    pub(crate) const MAX_TEXT: usize = 5119;

    /// Accepts the same syntax as [`super::float`].
    pub(crate) fn parse(text: &[u8]) -> Option<LongDouble> {
        if is_infinity(text) {
            return Some(LongDouble(None));
        }
        let literal = Literal::parse(text)?;
        let number = literal.round(&X87)?;
        (number.is_zero() == literal.digits.is_empty()).then_some(LongDouble(Some(number)))
    }

    pub(crate) fn is_finite(&self) -> bool {
        self.0.is_some()
    }

    /// The sum in plain decimal notation, or `None` if it is not finite.
    pub(crate) fn sum(self, other: LongDouble) -> Option<String> {
        let (a, b) = (self.0?, other.0?);
        let exponent = a.exponent.min(b.exponent);
        let significand = a.quantize(exponent).significand + b.quantize(exponent).significand;
        let mut sum = Binary { significand, exponent }.round(&X87)?;
        sum.significand *= 10u64.pow(PLACES as u32);
        let (sign, digits) = sum.quantize(0).significand.into_parts();
        let mut text = format!("{}{digits:01$}", if sign == Sign::Minus { "-" } else { "" }, PLACES + 1);
        text.insert(text.len() - PLACES, '.');
        text.truncate(trim_fraction(&text).len());
        Some(text)
    }
}
