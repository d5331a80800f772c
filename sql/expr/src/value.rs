//! Values while a statement works with them, and their texts.

use std::cmp::Ordering;

use twofold_proto::{
    catalog::schema::ColumnType,
    row::{collation::Collation, value::ValueRef},
};

use super::{
    decimal::Decimal,
    expression::json,
    temporal,
    types::SqlType,
    wide::{Rounding, Wide},
};

/// A value.
#[derive(Clone, PartialEq, Debug, Default)]
pub enum Datum {
    /// NULL.
    #[default]
    Null,
    /// A whole number.
    Int(i64),
    /// A whole number that is not negative; of BIGINT UNSIGNED, where it matters.
    UInt(u64),
    /// An exact number.
    Decimal(Decimal),
    /// A float; finite.
    Double(f64),
    /// Characters.
    Text(String),
    /// Bytes.
    Binary(Vec<u8>),
    /// A day, from 1970-01-01.
    Date(i32),
    /// Microseconds since 1970-01-01 00:00.
    DateTime(i64),
    /// Microseconds: a span, or a time of day.
    Time(i64),
    /// An exact number that does not fit a [`Decimal`].
    Wide(Box<Wide>),
    /// A JSON document with dates, times, binary strings or decimals: its text, and the same text with their types marked.
    /// Only JSON functions, comparisons and columns read the second. Any other document is a [`Datum::Text`].
    /// See also [`Datum::invalid_member`].
    Json(String, Box<str>),
}

/// Whether this text is [`Datum::invalid_member`] if an ENUM column stores it.
#[inline]
pub fn is_stored_invalid_member(text: &[u8]) -> bool {
    matches!(text, [b' ' | 0x1f])
}

/// Floats of statements are finite, so equality is total.
impl Eq for Datum {}

impl From<bool> for Datum {
    fn from(value: bool) -> Datum {
        Datum::Int(value.into())
    }
}

impl From<&str> for Datum {
    fn from(text: &str) -> Datum {
        Datum::Text(text.to_owned())
    }
}

impl From<Wide> for Datum {
    fn from(value: Wide) -> Datum {
        value.narrow().map_or_else(|| Datum::Wide(Box::new(value)), Datum::Decimal)
    }
}

impl Datum {
    /// A BIGINT or BIGINT UNSIGNED; `None` if `value` is out of range.
    pub fn integer(value: i128, unsigned: bool) -> Option<Datum> {
        if unsigned { value.try_into().ok().map(Datum::UInt) } else { value.try_into().ok().map(Datum::Int) }
    }

    /// Parses an integer or a decimal, which may have an exponent; `None` for other text, and past 81 digits.
    pub fn parse_exact(text: &str) -> Option<Datum> {
        let integer = text.parse().map(Datum::Int).or_else(|_| text.parse().map(Datum::UInt)).ok();
        integer
            .or_else(|| Decimal::parse(text).map(Datum::Decimal))
            .or_else(|| Wide::parse(text).map(Datum::from))
    }

    /// The value of an exact number of any size, or of a date or time as a number.
    pub(crate) fn to_wide(&self) -> Option<Wide> {
        match self {
            Datum::Wide(value) => Some((**value).clone()),
            other => other.to_decimal().map(Wide::from),
        }
    }

    /// An exact number rounded to `scale` digits after the point; `None` for other values.
    pub fn rescaled(&self, scale: u8) -> Option<Datum> {
        let compact = self
            .to_decimal()
            .filter(|_| scale <= super::decimal::SCALE_MAX)
            .and_then(|value| value.rescale(scale));
        compact
            .map(Datum::Decimal)
            .or_else(|| Some(self.to_wide()?.round(scale.into(), Rounding::Nearest).into()))
    }

    /// The bytes of a string, or of any other value's text.
    pub fn into_bytes(self) -> Vec<u8> {
        match self {
            Datum::Binary(bytes) => bytes,
            Datum::Text(text) | Datum::Json(text, _) => text.into_bytes(),
            other => other.text().into_bytes(),
        }
    }

    /// The value without the types that a JSON document has beyond its text.
    #[must_use]
    pub fn untyped(self) -> Datum {
        if let Datum::Json(text, _) = self { Datum::Text(text) } else { self }
    }

    /// Whether it is NULL.
    #[inline]
    pub fn is_null(&self) -> bool {
        matches!(self, Datum::Null)
    }

    /// Replaces the value by a copy of `other`, reusing its buffer if both are strings of the same kind.
    #[inline]
    pub fn assign(&mut self, other: &Datum) {
        match (&mut *self, other) {
            (Datum::Text(buffer), Datum::Text(text)) => buffer.clone_from(text),
            (Datum::Binary(buffer), Datum::Binary(bytes)) => buffer.clone_from(bytes),
            _ => *self = other.clone(),
        }
    }

    /// Whether it is characters or bytes.
    #[inline]
    pub fn is_string(&self) -> bool {
        matches!(self, Datum::Text(_) | Datum::Json(..) | Datum::Binary(_))
    }

    /// The bytes of a string.
    #[inline]
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Datum::Text(text) | Datum::Json(text, _) => Some(text.as_bytes()),
            Datum::Binary(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Position 0 of an ENUM that also has the member `''`. Both are the empty string, and only the marked text tells them apart.
    pub fn invalid_member() -> Datum {
        Datum::Json(String::new(), "\"\"".into())
    }

    /// Whether it is [`Datum::invalid_member`]. No document is empty.
    pub fn is_invalid_member(&self) -> bool {
        matches!(self, Datum::Json(text, _) if text.is_empty())
    }

    /// A column's value as the cluster keeps it.
    pub fn from_column(value: ValueRef<'_>, column_type: ColumnType, sql_type: SqlType) -> Datum {
        match value {
            ValueRef::Null => Datum::Null,
            ValueRef::Bool(value) => value.into(),
            ValueRef::Int(value) => match (column_type, sql_type) {
                (ColumnType::Date, _) => Datum::Date(value as i32),
                (ColumnType::DateTime | ColumnType::Timestamp, _) => Datum::DateTime(value),
                (_, SqlType::Time(_)) => Datum::Time(value),
                (_, SqlType::Decimal { scale, .. }) => {
                    Datum::Decimal(Decimal { digits: value.into(), scale })
                }
                _ => Datum::Int(value),
            },
            ValueRef::UInt(value) => Datum::UInt(value),
            ValueRef::Float(value) => Datum::Double(value),
            ValueRef::Text(text) if sql_type == SqlType::Json => json::column_value(text.into_owned()),
            ValueRef::Text(text)
                if is_stored_invalid_member(text.as_bytes()) && matches!(sql_type, SqlType::Enum(_)) =>
            {
                Datum::invalid_member()
            }
            ValueRef::Text(text) => Datum::Text(text.into_owned()),
            ValueRef::Binary(bytes) => match sql_type {
                SqlType::Decimal { precision, scale } if precision > super::decimal::DIGITS_MAX => {
                    Wide::from_bytes(&bytes, scale).map_or(Datum::Null, Datum::from)
                }
                SqlType::Decimal { scale, .. } => {
                    Decimal::from_bytes(&bytes, scale).map_or(Datum::Null, Datum::Decimal)
                }
                _ => Datum::Binary(bytes.into_owned()),
            },
        }
    }

    /// An exact number as a DECIMAL column with this storage and scale holds it; `None` if no stored value equals it.
    pub fn to_stored_decimal(&self, column_type: ColumnType, scale: u8) -> Option<ValueRef<'static>> {
        let scaled = self.rescaled(scale).filter(|scaled| scaled.sort_order(self).is_eq())?;
        Some(match column_type {
            ColumnType::Binary { max_bytes: super::wide::BYTES } => scaled.to_wide()?.to_bytes()?.into(),
            ColumnType::Binary { .. } => scaled.to_decimal()?.to_bytes().to_vec().into(),
            _ => ValueRef::Int(scaled.to_decimal()?.digits.try_into().ok()?),
        })
    }

    /// The bytes of a BIT value of this many bits.
    pub fn bit_bytes(&self, bits: u8) -> Vec<u8> {
        let bytes = (self.to_i128().unwrap_or(0) as u64).to_be_bytes();
        bytes[bytes.len().saturating_sub(bits.div_ceil(8).into())..].to_vec()
    }

    /// The whole number that is nearest; `None` for strings and NULL.
    pub fn to_i128(&self) -> Option<i128> {
        match self {
            Datum::Int(value) => Some((*value).into()),
            Datum::UInt(value) => Some((*value).into()),
            Datum::Decimal(value) => Some(value.rounded()),
            Datum::Wide(value) => Some(value.to_i128(Rounding::Nearest)),
            // Ties go away from zero, as in MySQL's round.
            Datum::Double(value) => Some(value.round() as i128),
            Datum::Date(_) => self.time_number().map(Decimal::rounded),
            Datum::DateTime(at) => {
                Datum::DateTime(temporal::round(*at, 0)).time_number().map(Decimal::rounded)
            }
            Datum::Time(span) => {
                Datum::Time(temporal::round_span(*span, 0)).time_number().map(Decimal::rounded)
            }
            Datum::Null | Datum::Text(_) | Datum::Json(..) | Datum::Binary(_) => None,
        }
    }

    /// The float that is nearest; of strings by the number that they begin with.
    pub fn to_f64(&self) -> f64 {
        match self {
            Datum::Null => 0.0,
            Datum::Int(value) => *value as f64,
            Datum::UInt(value) => *value as f64,
            Datum::Decimal(value) => value.to_f64(),
            Datum::Wide(value) => value.to_f64(),
            Datum::Double(value) => *value,
            Datum::Text(_) | Datum::Json(..) | Datum::Binary(_) => {
                number_prefix(&String::from_utf8_lossy(self.as_bytes().unwrap_or_default())).0
            }
            Datum::Date(_) | Datum::DateTime(_) | Datum::Time(_) => {
                self.time_number().map_or(0.0, Decimal::to_f64)
            }
        }
    }

    /// The exact number of a whole or exact one, or of a time.
    #[inline]
    pub(crate) fn to_decimal(&self) -> Option<Decimal> {
        match self {
            Datum::Int(value) => Some(Decimal::integer((*value).into())),
            Datum::UInt(value) => Some(Decimal::integer((*value).into())),
            Datum::Decimal(value) => Some(*value),
            Datum::Date(_) | Datum::DateTime(_) | Datum::Time(_) => self.time_number(),
            _ => None,
        }
    }

    /// A day or time as a number: `20240229`, `20240229120000.5`.
    fn time_number(&self) -> Option<Decimal> {
        let date = |days: i32| {
            let (year, month, day) = temporal::civil(days);
            i128::from(year * 10_000 + month * 100 + day)
        };
        let number = |days: i128, micros: i64| {
            let seconds = micros / 1_000_000;
            let time = seconds / 3600 * 10_000 + seconds / 60 % 60 * 100 + seconds % 60;
            let whole = days * 1_000_000 + i128::from(time);
            match i128::from(micros % 1_000_000) {
                0 => Decimal::integer(whole),
                fraction => Decimal { digits: whole * 1_000_000 + fraction, scale: 6 },
            }
        };
        match *self {
            Datum::Date(days) => Some(Decimal::integer(date(days))),
            Datum::DateTime(at) => {
                let (days, micros) = temporal::split(at);
                Some(number(date(days), micros))
            }
            Datum::Time(span) => Some(number(0, span)),
            _ => None,
        }
    }

    /// Its text, as a value of this type has it; of strings themselves.
    pub fn render(&self, sql_type: SqlType) -> String {
        match self {
            Datum::Null => "NULL".into(),
            Datum::Int(value) => value.to_string(),
            Datum::UInt(value) if sql_type == SqlType::Year => format!("{value:04}"),
            Datum::UInt(value) => value.to_string(),
            Datum::Decimal(_) | Datum::Wide(_) if let SqlType::Decimal { scale, .. } = sql_type => {
                self.rescaled(scale).unwrap_or_default().text()
            }
            Datum::Decimal(value) => value.to_string(),
            Datum::Wide(value) => value.to_string(),
            Datum::Double(value) if sql_type == SqlType::Float => float_text(*value as f32),
            Datum::Double(value) => double_text(*value),
            Datum::Text(text) | Datum::Json(text, _) => text.clone(),
            Datum::Binary(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            Datum::Date(days) => temporal::date_text(*days),
            Datum::DateTime(at) => temporal::date_time_text(*at, sql_type.decimals().min(6)),
            Datum::Time(span) => temporal::span_text(*span, sql_type.decimals().min(6)),
        }
    }

    /// Its text where no type is known of it.
    pub fn text(&self) -> String {
        match self {
            Datum::DateTime(at) if at.rem_euclid(1_000_000) != 0 => temporal::date_time_text(*at, 6),
            Datum::Time(span) if span % 1_000_000 != 0 => temporal::span_text(*span, 6),
            _ => self.render(SqlType::Null),
        }
    }

    /// Whether a condition that has this value holds; `None` for NULL.
    #[inline]
    pub fn truth(&self) -> Option<bool> {
        match self {
            Datum::Null => None,
            Datum::Int(value) => Some(*value != 0),
            Datum::UInt(value) => Some(*value != 0),
            Datum::Decimal(value) => Some(value.digits != 0),
            other => Some(other.to_f64() != 0.0),
        }
    }

    /// The order in which rows are sorted and grouped: NULL first. Both are values of one column.
    #[inline]
    pub fn sort_order(&self, other: &Datum) -> Ordering {
        match (self, other) {
            (Datum::Int(a), Datum::Int(b)) => a.cmp(b),
            (Datum::Decimal(a), Datum::Decimal(b)) if a.scale == b.scale => a.digits.cmp(&b.digits),
            (Datum::Null, Datum::Null) => Ordering::Equal,
            (Datum::Null, _) => Ordering::Less,
            (_, Datum::Null) => Ordering::Greater,
            _ => super::expression::compare::order(self, other),
        }
    }

    /// The sort key of a text, or a copy of any other value.
    pub fn folded_by(&self, collation: Collation) -> Datum {
        match self {
            Datum::Text(text) | Datum::Json(text, _) if !collation.is_binary() => {
                Datum::Binary(collation.sort_key(text))
            }
            other => other.clone(),
        }
    }

    /// How much memory it takes, about.
    #[inline]
    pub fn bytes(&self) -> usize {
        size_of::<Datum>()
            + match self {
                Datum::Text(text) => text.len(),
                Datum::Binary(bytes) => bytes.len(),
                Datum::Wide(_) => 2 * size_of::<Wide>(),
                Datum::Json(text, marked) => text.len() + marked.len(),
                _ => 0,
            }
    }
}

/// The number that a text begins with, and whether it is all of it (but for spaces).
pub fn number_prefix(text: &str) -> (f64, bool) {
    let (number, complete) = split_number(text);
    let value: f64 = number.parse().unwrap_or(0.0);
    (value.clamp(f64::MIN, f64::MAX), complete && value.is_finite())
}

/// The numeric prefix of a text, which is empty if there is none, and whether only spaces surround it.
pub fn split_number(text: &str) -> (&str, bool) {
    let text = text.trim_ascii_start();
    let bytes = text.as_bytes();
    let digits = |from: usize| bytes[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let sign = usize::from(matches!(bytes.first(), Some(b'-' | b'+')));
    let whole = digits(sign);
    let mut end = sign + whole;
    let mut fraction = 0;
    if bytes.get(end) == Some(&b'.') {
        fraction = digits(end + 1);
        if whole + fraction > 0 {
            end += 1 + fraction;
        }
    }
    if whole + fraction == 0 {
        return ("", false);
    }
    if matches!(bytes.get(end), Some(b'e' | b'E')) {
        let sign = usize::from(matches!(bytes.get(end + 1), Some(b'-' | b'+')));
        let exponent = if end + 1 + sign <= bytes.len() { digits(end + 1 + sign) } else { 0 };
        if exponent > 0 {
            end += 1 + sign + exponent;
        }
    }
    (&text[..end], text[end..].trim_ascii_end().is_empty())
}

/// As MySQL prints a DOUBLE: the shortest text that reads as the same number, with an exponent where it is far from 1.
pub fn double_text(value: f64) -> String {
    let shortest = format!("{value:e}");
    let digits = significant_digits(&shortest);
    // Of two shortest texts that are equally close, MySQL prints the one with the even last digit.
    let even =
        (digits > 15).then(|| format!("{value:.*e}", digits - 1)).filter(|text| text.parse() == Ok(value));
    digits_text(&even.unwrap_or(shortest))
}

/// The text of a DOUBLE for a column of `length` characters: rounded if that makes it fit, otherwise in full.
pub(crate) fn double_text_within(value: f64, length: usize) -> String {
    let full = double_text(value);
    if full.len() <= length {
        return full;
    }
    let forms = |digits: usize| {
        let scientific = format!("{value:.digits$e}");
        let (mantissa, exponent) = scientific.split_once('e').unwrap_or_default();
        [digits_text(&scientific), format!("{}e{exponent}", digits_text(mantissa))]
    };
    let digits = significant_digits(&format!("{value:e}"));
    (0..digits).rev().flat_map(forms).find(|text| text.len() <= length).unwrap_or(full)
}

/// As MySQL prints a FLOAT: six digits.
pub(crate) fn float_text(value: f32) -> String {
    digits_text(&format!("{value:.5e}"))
}

fn significant_digits(scientific: &str) -> usize {
    scientific.bytes().take_while(|byte| *byte != b'e').filter(u8::is_ascii_digit).count()
}

/// From `-1.5e3`.
fn digits_text(scientific: &str) -> String {
    /// Digits before the point, or zeros behind it, past which there is an exponent.
    const PLAIN_MAX: i32 = 15;
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let (sign, mantissa) = match mantissa.strip_prefix('-') {
        Some(rest) => ("-", rest),
        None => ("", mantissa),
    };
    let all: String = mantissa.chars().filter(char::is_ascii_digit).collect();
    let digits = all.trim_end_matches('0');
    if digits.is_empty() {
        return format!("{sign}0");
    }
    let point = exponent + 1;
    if point <= -PLAIN_MAX || point > PLAIN_MAX && digits.len() <= point as usize {
        let (first, rest) = digits.split_at(1);
        let rest = if rest.is_empty() { String::new() } else { format!(".{rest}") };
        return format!("{sign}{first}{rest}e{exponent}");
    }
    if point <= 0 {
        return format!("{sign}0.{}{digits}", "0".repeat(-point as usize));
    }
    let point = point as usize;
    if digits.len() <= point {
        return format!("{sign}{digits}{}", "0".repeat(point - digits.len()));
    }
    format!("{sign}{}.{}", &digits[..point], &digits[point..])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn golden_floats() {
        let texts = [0.0, -0.0, 0.1, 1.5, -100.0, 1e14, 1e15, 123456789012345680.0, 1e-5, 1.5e-20, 1e308]
            .map(double_text);
        let expected = [
            "0",
            "-0",
            "0.1",
            "1.5",
            "-100",
            "100000000000000",
            "1e15",
            "1.2345678901234568e17",
            "0.00001",
            "1.5e-20",
            "1e308",
        ];
        assert_eq!(texts, expected);
        assert_eq!(
            [0.1f32, 16777216.0, 2.7654321, 1e-7].map(float_text),
            ["0.1", "16777200", "2.76543", "0.0000001"]
        );
    }

    #[test]
    fn texts_begin_with_numbers() {
        let cases = [
            ("12", 12.0, true),
            (" -1.5e2 ", -150.0, true),
            ("12abc", 12.0, false),
            ("abc", 0.0, false),
            ("", 0.0, false),
            (".5", 0.5, true),
            ("5.", 5.0, true),
            (".", 0.0, false),
            ("1e", 1.0, false),
            ("+3", 3.0, true),
            ("1e+", 1.0, false),
        ];
        for (text, value, all) in cases {
            assert_eq!(number_prefix(text), (value, all), "{text:?}");
        }
    }

    #[test]
    fn times_are_numbers_too() {
        let at = temporal::date_time(temporal::days(2024, 2, 29).unwrap(), 3_723_500_000);
        assert_eq!(Datum::DateTime(at).to_f64(), 20_240_229_010_203.5);
        assert_eq!(Datum::Date(0).to_i128(), Some(19_700_101));
        assert_eq!(Datum::DateTime(at).render(SqlType::DateTime(1)), "2024-02-29 01:02:03.5");
    }

    proptest! {
        #[test]
        fn doubles_survive_their_text(value in proptest::num::f64::NORMAL) {
            prop_assert_eq!(double_text(value).parse::<f64>().unwrap(), value);
        }

        #[test]
        fn odd_texts_never_panic(text: String, near in "[0-9.eE+ -]{0,12}") {
            number_prefix(&text);
            number_prefix(&near);
        }
    }
}
