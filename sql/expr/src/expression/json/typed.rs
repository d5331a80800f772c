//! Dates, times, binary strings and numbers in a document, whose types JSON text cannot express.
//!
//! The *marked text* of a document is its normal form, with a tab and a space before each such scalar. The spelling of the scalar
//! then tells its type. Rows store the marked text, so it remains valid JSON for every protocol and for the binary log.
//! SQL shows only the text without marks.

use base64::{Engine, engine::general_purpose::STANDARD};

use super::Rank;
use crate::{kind::Kind, temporal_input::time_from_text, value::Datum};

const MARK: &str = "\t ";
/// For the second type of a spelling: a TIMESTAMP, and an integer of the other signedness.
const SECOND_MARK: &str = "\t\t ";
const BINARY_PREFIX: &str = "base64:type";
/// The bytes that make a line of 76 characters.
const BASE64_LINE_BYTES: usize = 57;

/// The type of a scalar that prints as a string, but is none.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ScalarType {
    Date,
    Time,
    DateTime,
    Timestamp,
    /// A binary string, with MySQL's code of its column type.
    Binary(u8),
}

/// The type of a number, as far as its spelling does not tell it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum NumberType {
    AsSpelled,
    Decimal,
    /// An integer that is signed although it [is spelled as unsigned](is_spelled_as_unsigned), or the reverse.
    OtherSignedness,
}

impl NumberType {
    pub fn of(mark: Option<&str>) -> NumberType {
        match mark {
            None => NumberType::AsSpelled,
            Some(SECOND_MARK) => NumberType::OtherSignedness,
            Some(_) => NumberType::Decimal,
        }
    }

    pub fn mark(self) -> &'static str {
        match self {
            NumberType::AsSpelled => "",
            NumberType::Decimal => MARK,
            NumberType::OtherSignedness => SECOND_MARK,
        }
    }
}

/// MySQL's parser reads only numbers of 32 bits and negative ones as signed.
pub(super) fn is_spelled_as_unsigned(digits: &str) -> bool {
    digits.parse::<u64>().is_ok_and(|number| number > u32::MAX.into())
}

/// The mark that the white space before a scalar is, if any.
pub(super) fn mark_in(space: &str) -> Option<&'static str> {
    [SECOND_MARK, MARK].into_iter().find(|mark| space.ends_with(mark))
}

/// The value of a document's marked text.
pub(crate) fn datum(marked: String) -> Datum {
    // Strings escape their tabs, so every tab belongs to a mark.
    if !marked.contains('\t') {
        return Datum::Text(marked);
    }
    let plain = marked.split('\t').map(|part| part.strip_prefix(' ').unwrap_or(part)).collect();
    Datum::Json(plain, marked.into())
}

/// How a document spells a binary string.
pub(super) fn binary_text(bytes: &[u8], kind: u8) -> String {
    let lines: Vec<String> = bytes.chunks(BASE64_LINE_BYTES).map(|line| STANDARD.encode(line)).collect();
    format!("{BINARY_PREFIX}{kind}:{}", lines.join("\n"))
}

/// The inverse of [`binary_text`].
pub(super) fn binary_bytes(text: &str) -> impl Iterator<Item = u8> {
    text.rsplit(':').next().unwrap_or_default().lines().flat_map(|line| STANDARD.decode(line)).flatten()
}

impl ScalarType {
    /// The type of a marked string; `None` if the string has the spelling of none.
    pub fn of(text: &str, mark: &str) -> Option<ScalarType> {
        if let Some(rest) = text.strip_prefix(BINARY_PREFIX) {
            return rest.split_once(':')?.0.parse().ok().map(ScalarType::Binary);
        }
        let has_shape = |shape: &str| {
            let fits = |(byte, wanted): (u8, u8)| byte == wanted || wanted == b'0' && byte.is_ascii_digit();
            text.strip_prefix('-').unwrap_or(text).len() == shape.len()
                && text.bytes().rev().zip(shape.bytes().rev()).all(fits)
        };
        if has_shape("0000-00-00") {
            Some(ScalarType::Date)
        } else if has_shape("0000-00-00 00:00:00.000000") {
            Some(if mark == SECOND_MARK { ScalarType::Timestamp } else { ScalarType::DateTime })
        } else {
            (has_shape("00:00:00.000000") || has_shape("000:00:00.000000")).then_some(ScalarType::Time)
        }
    }

    pub fn mark(self) -> &'static str {
        if self == ScalarType::Timestamp { SECOND_MARK } else { MARK }
    }

    /// The result of JSON_TYPE.
    pub fn name(self) -> &'static str {
        match self {
            ScalarType::Date => "DATE",
            ScalarType::Time => "TIME",
            ScalarType::DateTime => "DATETIME",
            ScalarType::Timestamp => "TIMESTAMP",
            ScalarType::Binary(kind) if kind == Kind::Bit as u8 => "BIT",
            ScalarType::Binary(_) => "BLOB",
        }
    }

    /// Appends bytes that sort as the scalar with this spelling does.
    pub fn put_key(self, text: &str, key: &mut Vec<u8>) {
        match self {
            ScalarType::Date => key.extend([Rank::Date as u8].iter().chain(text.as_bytes())),
            ScalarType::DateTime | ScalarType::Timestamp => {
                key.extend([Rank::DateTime as u8].iter().chain(text.as_bytes()));
            }
            ScalarType::Time => {
                let span = time_from_text(text.as_bytes()).map_or(0, |read| read.value);
                key.push(Rank::Time as u8);
                key.extend((span ^ i64::MIN).to_be_bytes());
            }
            ScalarType::Binary(kind) => {
                key.extend([Rank::Binary as u8, kind]);
                // The prefix of each byte frees zero for the terminator.
                key.extend(binary_bytes(text).flat_map(|byte| [1, byte]));
                key.push(0);
            }
        }
    }
}
