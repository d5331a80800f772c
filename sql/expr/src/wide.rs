//! Exact numbers that do not fit a [`Decimal`], such as the product of two wide DECIMAL columns.
//!
//! MySQL computes in nine groups of nine digits. The integer part takes the groups that it needs and the fraction is truncated to the
//! rest, so the same bounds give the same digits here.

use std::{cmp::Ordering, fmt};

use num_bigint::{BigInt, Sign};

use super::decimal::{self, Decimal};

/// Digits of an intermediate result.
pub const DIGITS_MAX: u32 = 81;
/// Digits of the type of an expression.
pub const PRECISION_MAX: u8 = 65;
const GROUP_DIGITS: u32 = 9;
/// Bytes of a stored value.
pub const BYTES: u32 = 32;

/// `digits` × 10^−`scale`.
#[derive(Clone, Debug)]
pub struct Wide {
    digits: BigInt,
    scale: u32,
}

/// The direction in which dropped digits move a number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rounding {
    /// To the nearest value; ties go away from zero.
    Nearest,
    /// Toward zero.
    Truncate,
    /// Toward positive infinity.
    Ceiling,
    /// Toward negative infinity.
    Floor,
}

fn power(exponent: u32) -> BigInt {
    10u128.checked_pow(exponent).map_or_else(|| BigInt::from(10).pow(exponent), BigInt::from)
}

impl From<Decimal> for Wide {
    fn from(value: Decimal) -> Wide {
        Wide { digits: value.digits.into(), scale: value.scale.into() }
    }
}

impl Wide {
    /// Parses a number such as `-12.50` or `1e-3`. Returns `None` for other text, and if the integer part is too long.
    pub fn parse(text: &str) -> Option<Wide> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let exponent = exponent.parse::<f64>().ok()?.clamp(-1e9, 1e9) as i64;
        let unsigned = mantissa.strip_prefix(['-', '+']).unwrap_or(mantissa);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let all = [whole, fraction].concat();
        if all.is_empty() || !all.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let significant = all.trim_start_matches('0');
        let (length, scale, most) =
            (significant.len() as i64, fraction.len() as i64 - exponent, DIGITS_MAX.into());
        if length > 0 && length - scale > most {
            return None;
        }
        // The text may be megabytes long, so drop the excess fraction before converting it.
        let kept = (length - (scale - most).max(0)).max(0) as usize;
        let digits =
            significant[..kept].parse::<BigInt>().unwrap_or_default() * power((-scale).clamp(0, most) as u32);
        let digits = if mantissa.starts_with('-') { -digits } else { digits };
        Wide { digits, scale: scale.clamp(0, most) as u32 }.bounded()
    }

    /// The shortest decimal that converts back to `value`; `None` if it is too large.
    pub(crate) fn from_f64(value: f64) -> Option<Wide> {
        Wide::parse(&format!("{value:e}"))
    }

    /// The value of DECIMAL(`precision`, `scale`) that is farthest from zero.
    pub fn limit(precision: u8, scale: u8, negative: bool) -> Wide {
        let digits: BigInt = power(precision.into()) - 1;
        Wide { digits: if negative { -digits } else { digits }, scale: scale.into() }
    }

    /// The digits in two's complement, least significant byte first.
    pub(crate) fn digit_bytes(&self) -> Vec<u8> {
        self.digits.to_signed_bytes_le()
    }

    /// Reverses [`Wide::digit_bytes`]; `None` for a number that is longer than rounding can make any.
    pub(crate) fn from_digit_bytes(bytes: &[u8], scale: u32) -> Option<Wide> {
        (bytes.len() <= DIGITS_MAX as usize && scale <= 2 * DIGITS_MAX)
            .then(|| Wide { digits: BigInt::from_signed_bytes_le(bytes), scale })
    }

    /// The digits as a big-endian integer with the sign bit inverted, so that the bytes sort numerically; `None` if they do not fit.
    pub fn to_bytes(&self) -> Option<Vec<u8>> {
        let digits = self.digits.to_signed_bytes_be();
        let mut bytes =
            vec![if self.sign().is_lt() { 0xff } else { 0 }; (BYTES as usize).checked_sub(digits.len())?];
        bytes.extend(digits);
        bytes[0] ^= 0x80;
        Some(bytes)
    }

    /// Reverses [`Wide::to_bytes`]; `None` for another number of bytes.
    pub fn from_bytes(bytes: &[u8], scale: u8) -> Option<Wide> {
        let mut bytes = <[u8; BYTES as usize]>::try_from(bytes).ok()?;
        bytes[0] ^= 0x80;
        Some(Wide { digits: BigInt::from_signed_bytes_be(&bytes), scale: scale.into() })
    }

    /// The same number in the compact representation, if it fits.
    pub fn narrow(&self) -> Option<Decimal> {
        let scale = u8::try_from(self.scale).ok().filter(|scale| *scale <= decimal::SCALE_MAX)?;
        let digits = i128::try_from(&self.digits).ok().filter(|digits| *digits != i128::MIN)?;
        Some(Decimal { digits, scale })
    }

    /// Digits before the decimal point, without leading zeros.
    pub fn integer_digits(&self) -> u32 {
        let length = match u128::try_from(self.digits.magnitude()) {
            Ok(small) => small.checked_ilog10().map_or(0, |log| log + 1),
            Err(_) => self.digits.magnitude().to_string().len() as u32,
        };
        length.saturating_sub(self.scale)
    }

    /// Digits after the decimal point.
    pub fn scale(&self) -> u32 {
        self.scale
    }

    /// How it compares with zero.
    pub fn sign(&self) -> Ordering {
        self.digits.sign().cmp(&Sign::NoSign)
    }

    /// Rounds to `scale` digits after the point. A negative scale zeroes digits before the point.
    #[must_use]
    pub fn round(&self, scale: i32, rounding: Rounding) -> Wide {
        let scale = scale.clamp(-2 * DIGITS_MAX as i32, 2 * DIGITS_MAX as i32);
        let dropped = self.scale as i32 - scale;
        let unit = power(dropped.unsigned_abs());
        if dropped <= 0 {
            return Wide { digits: &self.digits * unit, scale: scale as u32 };
        }
        let (kept, rest) = (&self.digits / &unit, &self.digits % &unit);
        let away = match rounding {
            Rounding::Nearest => rest.magnitude() * 2u8 >= *unit.magnitude(),
            Rounding::Truncate => false,
            Rounding::Ceiling => rest.sign() == Sign::Plus,
            Rounding::Floor => rest.sign() == Sign::Minus,
        };
        let kept = if away { kept + self.sign() as i8 } else { kept };
        Wide { digits: kept * power(scale.min(0).unsigned_abs()), scale: scale.max(0) as u32 }
    }

    /// Rounds to an integer, saturating at ±`i128::MAX`.
    pub fn to_i128(&self, rounding: Rounding) -> i128 {
        self.round(0, rounding).narrow().map_or(i128::MAX * self.sign() as i128, |whole| whole.digits)
    }

    /// The nearest floating-point number.
    pub fn to_f64(&self) -> f64 {
        self.to_string().parse().unwrap_or_default()
    }

    fn bounded(self) -> Option<Wide> {
        let room = DIGITS_MAX.checked_sub(self.integer_digits().next_multiple_of(GROUP_DIGITS))?;
        Some(if self.scale > room { self.round(room as i32, Rounding::Truncate) } else { self })
    }

    fn aligned(&self, other: &Wide) -> (BigInt, BigInt, u32) {
        let scale = self.scale.max(other.scale);
        (&self.digits * power(scale - self.scale), &other.digits * power(scale - other.scale), scale)
    }

    /// The same number with the opposite sign.
    #[must_use]
    pub(crate) fn negate(self) -> Wide {
        Wide { digits: -self.digits, scale: self.scale }
    }

    /// The sum; `None` on overflow.
    pub fn plus(&self, other: &Wide) -> Option<Wide> {
        let (a, b, scale) = self.aligned(other);
        Wide { digits: a + b, scale }.bounded()
    }

    /// The product; `None` on overflow.
    pub(crate) fn multiply(&self, other: &Wide) -> Option<Wide> {
        Wide { digits: &self.digits * &other.digits, scale: self.scale + other.scale }.bounded()
    }

    /// The truncated quotient; `None` on overflow or if `other` is zero.
    pub(crate) fn divide(&self, other: &Wide) -> Option<Wide> {
        let scale = decimal::computed_quotient_scale(self.scale, other.scale);
        let shifted = &self.digits * power(scale + other.scale - self.scale);
        Wide { digits: shifted.checked_div(&other.digits)?, scale }.bounded()
    }

    /// The remainder, which has the sign of `self`; `None` if `other` is zero.
    pub fn remainder(&self, other: &Wide) -> Option<Wide> {
        let (a, b, scale) = self.aligned(other);
        other.sign().is_ne().then(|| Wide { digits: a % b, scale })
    }

    /// Compares by numeric value.
    pub fn compare(&self, other: &Wide) -> Ordering {
        let (a, b, _) = self.aligned(other);
        a.cmp(&b)
    }
}

impl PartialEq for Wide {
    fn eq(&self, other: &Wide) -> bool {
        self.compare(other).is_eq()
    }
}

impl fmt::Display for Wide {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scale = self.scale as usize;
        let digits = format!("{:0width$}", self.digits.magnitude(), width = scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        let sign = if self.sign().is_lt() { "-" } else { "" };
        write!(f, "{sign}{whole}{}{fraction}", if scale > 0 { "." } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parsing_is_bounded() {
        let read = |text: &str| Wide::parse(text).map(|value| value.to_string());
        assert_eq!(read("-1.50e1").as_deref(), Some("-15.0"));
        assert_eq!(read("0e99999999999999999999").as_deref(), Some("0"));
        assert_eq!(read("1e81"), None);
        assert_eq!(read(&"9".repeat(1 << 20)), None);
        assert_eq!(read(&format!("1.{}", "3".repeat(1 << 20))), Some(format!("1.{}", "3".repeat(72))));
        assert!(Wide::parse("1e-999999999999").unwrap().sign().is_eq());
    }

    proptest! {
        #[test]
        fn agrees_with_the_compact_representation(a: i32, b in 1i32.., s in 0u8..9, t in 0u8..9) {
            let (a, b) = (Decimal { digits: a.into(), scale: s }, Decimal { digits: b.into(), scale: t });
            let (x, y) = (Wide::from(a), Wide::from(b));
            let rounded = Some(x.round(t.into(), Rounding::Nearest));
            let wide = [x.plus(&y), x.multiply(&y), x.divide(&y), x.remainder(&y), rounded];
            let compact = [a.plus(b), a.multiply(b), a.full_quotient(b), a.remainder(b), a.rescale(t)];
            for (wide, compact) in wide.into_iter().zip(compact) {
                if let Some(compact) = compact {
                    prop_assert_eq!(wide.unwrap().to_string(), compact.to_string());
                }
            }
        }
    }
}
