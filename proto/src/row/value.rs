//! Values of columns: in memory, and tagged on the wire.

use std::{borrow::Cow, cmp::Ordering};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::{
    operation::result::ResultCode,
    wire::{Malformed, Reader, Writer},
};

/// A value that may borrow its bytes. The variants are families: a column's type says which it takes, and how wide
/// they are in a row (see [`crate::catalog::schema::ColumnType`]).
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, Encode, Decode)]
pub enum ValueRef<'a> {
    /// SQL's NULL.
    #[n(0)]
    Null,
    /// Of `Bool` columns.
    #[n(1)]
    Bool(#[n(0)] bool),
    /// Of signed integer columns, and of dates (days since 1970) and times (microseconds since 1970).
    #[n(2)]
    Int(#[n(0)] i64),
    /// Of unsigned integer columns.
    #[n(3)]
    UInt(#[n(0)] u64),
    /// Of `F32` and `F64` columns; finite.
    #[n(4)]
    Float(#[n(0)] f64),
    /// Of `Text` columns.
    #[n(5)]
    Text(#[n(0)] Cow<'a, str>),
    /// Of `Binary` columns.
    #[n(6)]
    Binary(#[cbor(n(0), with = "minicbor::bytes")] Cow<'a, [u8]>),
}

/// Floats of columns are finite, so equality is total.
impl Eq for ValueRef<'_> {}

/// A value that owns its bytes.
pub type Value = ValueRef<'static>;

const TAG_NULL: u8 = 0;
const TAG_FALSE: u8 = 1;
const TAG_TRUE: u8 = 2;
pub(crate) const TAG_INT: u8 = 3;
pub(crate) const TAG_UINT: u8 = 4;
const TAG_FLOAT: u8 = 5;
pub(crate) const TAG_TEXT: u8 = 6;
pub(crate) const TAG_BINARY: u8 = 7;

impl<'a> ValueRef<'a> {
    /// The value with bytes of its own.
    #[inline]
    pub fn into_owned(self) -> Value {
        match self {
            ValueRef::Null => ValueRef::Null,
            ValueRef::Bool(value) => ValueRef::Bool(value),
            ValueRef::Int(value) => ValueRef::Int(value),
            ValueRef::UInt(value) => ValueRef::UInt(value),
            ValueRef::Float(value) => ValueRef::Float(value),
            ValueRef::Text(text) => ValueRef::Text(Cow::Owned(text.into_owned())),
            ValueRef::Binary(bytes) => ValueRef::Binary(Cow::Owned(bytes.into_owned())),
        }
    }

    /// The value, borrowing the bytes of this one.
    #[inline]
    pub fn borrowed(&self) -> ValueRef<'_> {
        match self {
            ValueRef::Text(text) => ValueRef::Text(Cow::Borrowed(text)),
            ValueRef::Binary(bytes) => ValueRef::Binary(Cow::Borrowed(bytes)),
            ValueRef::Null => ValueRef::Null,
            &ValueRef::Bool(value) => ValueRef::Bool(value),
            &ValueRef::Int(value) => ValueRef::Int(value),
            &ValueRef::UInt(value) => ValueRef::UInt(value),
            &ValueRef::Float(value) => ValueRef::Float(value),
        }
    }

    /// The binary value of a text's bytes.
    pub(crate) fn binary_of_text(text: Cow<'a, str>) -> ValueRef<'a> {
        ValueRef::Binary(match text {
            Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
            Cow::Owned(text) => Cow::Owned(text.into_bytes()),
        })
    }

    /// Whether it is NULL.
    pub fn is_null(&self) -> bool {
        matches!(self, ValueRef::Null)
    }

    /// The integer, of either signedness.
    pub fn as_integer(&self) -> Option<i128> {
        match *self {
            ValueRef::Int(value) => Some(value.into()),
            ValueRef::UInt(value) => Some(value.into()),
            _ => None,
        }
    }

    /// The bytes of a text or binary value.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            ValueRef::Text(text) => Some(text.as_bytes()),
            ValueRef::Binary(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// The value for people; of a long one the beginning.
    pub fn excerpt(&self) -> String {
        const CHARS_MAX: usize = 40;
        let text = match self {
            ValueRef::Null => "NULL".into(),
            ValueRef::Bool(value) => value.to_string(),
            ValueRef::Int(value) => value.to_string(),
            ValueRef::UInt(value) => value.to_string(),
            ValueRef::Float(value) => value.to_string(),
            ValueRef::Text(text) => format!("{:?}", text.chars().take(CHARS_MAX).collect::<String>()),
            ValueRef::Binary(bytes) => {
                format!("\"{}\"", bytes[..bytes.len().min(CHARS_MAX)].escape_ascii())
            }
        };
        match text.char_indices().nth(CHARS_MAX) {
            Some((end, _)) => format!("{}…", &text[..end]),
            None => text,
        }
    }

    /// How this compares with `other`, as SQL says: `None` if either is NULL. Numbers compare exactly, whatever
    /// their families; texts and binaries by their bytes.
    ///
    /// # Errors
    /// [`ResultCode::WrongType`] where the families do not compare.
    pub fn compare(&self, other: &ValueRef<'_>) -> Result<Option<Ordering>, ResultCode> {
        if self.is_null() || other.is_null() {
            return Ok(None);
        }
        if let (Some(a), Some(b)) = (self.as_integer(), other.as_integer()) {
            return Ok(Some(a.cmp(&b)));
        }
        if let (Some(a), Some(b)) = (self.as_bytes(), other.as_bytes()) {
            return Ok(Some(a.cmp(b)));
        }
        match (self, other) {
            (ValueRef::Bool(a), ValueRef::Bool(b)) => Ok(Some(a.cmp(b))),
            (ValueRef::Float(a), ValueRef::Float(b)) => Ok(a.partial_cmp(b)),
            (ValueRef::Float(a), b) => {
                let b = b.as_integer().ok_or(ResultCode::WrongType)?;
                Ok(compare_integer_float(b, *a).map(Ordering::reverse))
            }
            (a, ValueRef::Float(b)) => {
                let a = a.as_integer().ok_or(ResultCode::WrongType)?;
                Ok(compare_integer_float(a, *b))
            }
            _ => Err(ResultCode::WrongType),
        }
    }

    /// Appends the value as [`ValueRef::parse`] reads it: a tag, then 8 bytes of a number, or a LEB128 length and
    /// the bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            ValueRef::Null => out.put_u8(TAG_NULL),
            ValueRef::Bool(false) => out.put_u8(TAG_FALSE),
            ValueRef::Bool(true) => out.put_u8(TAG_TRUE),
            ValueRef::Int(value) => {
                out.put_u8(TAG_INT);
                out.put(&value.to_le_bytes());
            }
            ValueRef::UInt(value) => {
                out.put_u8(TAG_UINT);
                out.put_u64(*value);
            }
            ValueRef::Float(value) => {
                out.put_u8(TAG_FLOAT);
                out.put_u64(value.to_bits());
            }
            ValueRef::Text(text) => {
                out.put_u8(TAG_TEXT);
                put_bytes(text.as_bytes(), out);
            }
            ValueRef::Binary(bytes) => {
                out.put_u8(TAG_BINARY);
                put_bytes(bytes, out);
            }
        }
    }

    /// Reads what [`ValueRef::encode`] wrote.
    pub fn parse(reader: &mut Reader<'a>) -> Result<ValueRef<'a>, Malformed> {
        RawValue::parse(reader)?.validate()
    }
}

/// A [`ValueRef`] whose text has not been validated. Text is validated when it is written, so a reader that only passes on a stored
/// value need not do that again.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum RawValue<'a> {
    /// NULL.
    Null,
    /// A boolean.
    Bool(bool),
    /// A signed integer.
    Int(i64),
    /// An unsigned integer.
    UInt(u64),
    /// A floating-point number.
    Float(f64),
    /// Bytes that should be UTF-8.
    Text(&'a [u8]),
    /// A binary string.
    Binary(&'a [u8]),
}

impl<'a> RawValue<'a> {
    /// Reads what [`ValueRef::encode`] wrote.
    #[inline(always)]
    pub fn parse(reader: &mut Reader<'a>) -> Result<RawValue<'a>, Malformed> {
        Ok(match reader.u8()? {
            TAG_NULL => RawValue::Null,
            TAG_FALSE => RawValue::Bool(false),
            TAG_TRUE => RawValue::Bool(true),
            TAG_INT => RawValue::Int(reader.i64()?),
            TAG_UINT => RawValue::UInt(reader.u64()?),
            TAG_FLOAT => {
                let value = f64::from_bits(reader.u64()?);
                if !value.is_finite() {
                    return Err(Malformed("float: not finite"));
                }
                RawValue::Float(value)
            }
            tag @ (TAG_TEXT | TAG_BINARY) => {
                let length = reader.varint()?;
                let bytes = reader.bytes(length as usize)?;
                if tag == TAG_TEXT { RawValue::Text(bytes) } else { RawValue::Binary(bytes) }
            }
            _ => return Err(Malformed("value: unknown tag")),
        })
    }

    /// Fails only for text that is not UTF-8.
    #[inline(always)]
    pub fn validate(self) -> Result<ValueRef<'a>, Malformed> {
        Ok(match self {
            RawValue::Null => ValueRef::Null,
            RawValue::Bool(value) => ValueRef::Bool(value),
            RawValue::Int(value) => ValueRef::Int(value),
            RawValue::UInt(value) => ValueRef::UInt(value),
            RawValue::Float(value) => ValueRef::Float(value),
            RawValue::Text(bytes) => {
                let text = std::str::from_utf8(bytes).map_err(|_| Malformed("text: not UTF-8"))?;
                ValueRef::Text(Cow::Borrowed(text))
            }
            RawValue::Binary(bytes) => ValueRef::Binary(Cow::Borrowed(bytes)),
        })
    }
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.put_varint(u32::try_from(bytes.len()).expect("values are below 4 GiB"));
    out.put(bytes);
}

/// A whole number that needs more than 64 bits, as bytes that have its order: big-endian, the sign bit turned over.
pub fn wide_bytes(number: i128) -> [u8; 16] {
    (number as u128 ^ 1 << 127).to_be_bytes()
}

/// The number of such bytes; `None` if they are too few, or too many.
pub fn wide_number(bytes: &[u8]) -> Option<i128> {
    Some((u128::from_be_bytes(bytes.try_into().ok()?) ^ 1 << 127) as i128)
}

/// Exact: rounding to a float is monotone, so only where it gives equality does the integer have to be looked at.
fn compare_integer_float(integer: i128, float: f64) -> Option<Ordering> {
    let rounded = (integer as f64).partial_cmp(&float)?;
    Some(rounded.then_with(|| integer.cmp(&(float as i128))))
}

impl<'a> From<&'a str> for ValueRef<'a> {
    fn from(text: &'a str) -> ValueRef<'a> {
        ValueRef::Text(Cow::Borrowed(text))
    }
}

impl<'a> From<&'a [u8]> for ValueRef<'a> {
    fn from(bytes: &'a [u8]) -> ValueRef<'a> {
        ValueRef::Binary(Cow::Borrowed(bytes))
    }
}

macro_rules! from_numbers {
    ($($variant:ident: $($number:ty),*;)*) => {
        $($(impl From<$number> for ValueRef<'_> {
            fn from(value: $number) -> Self {
                ValueRef::$variant(value.into())
            }
        })*)*
    };
}

from_numbers! {
    Bool: bool;
    Int: i8, i16, i32, i64;
    UInt: u8, u16, u32, u64;
    Float: f32, f64;
}

impl<'a, T: Into<ValueRef<'a>>> From<Option<T>> for ValueRef<'a> {
    fn from(value: Option<T>) -> ValueRef<'a> {
        value.map_or(ValueRef::Null, T::into)
    }
}

impl From<String> for Value {
    fn from(text: String) -> Value {
        ValueRef::Text(Cow::Owned(text))
    }
}

impl From<Vec<u8>> for Value {
    fn from(bytes: Vec<u8>) -> Value {
        ValueRef::Binary(Cow::Owned(bytes))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Any value, numbers often at their bounds.
    pub(crate) fn any_value() -> impl Strategy<Value = Value> {
        prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::Bool),
            prop_oneof![any::<i64>(), -3i64..3, Just(i64::MIN), Just(i64::MAX)].prop_map(Value::Int),
            prop_oneof![any::<u64>(), 0u64..3, Just(u64::MAX)].prop_map(Value::UInt),
            (any::<i64>(), -60i32..60).prop_map(|(m, e)| Value::Float(m as f64 * f64::from(e).exp2())),
            ".{0,12}".prop_map(Value::from),
            proptest::collection::vec(prop_oneof![Just(0u8), Just(255), any::<u8>()], 0..12)
                .prop_map(Value::from),
        ]
    }

    proptest! {
        #[test]
        fn values_survive_the_wire(value in any_value()) {
            let mut out = Vec::new();
            value.encode(&mut out);
            let mut reader = Reader::new(&out, "value");
            prop_assert_eq!(ValueRef::parse(&mut reader), Ok(value));
            prop_assert!(reader.is_empty());
            for cut in 0..out.len() {
                prop_assert!(ValueRef::parse(&mut Reader::new(&out[..cut], "value")).is_err());
            }
        }

        #[test]
        fn hostile_bytes_never_panic(bytes: Vec<u8>) {
            let mut reader = Reader::new(&bytes, "value");
            while !reader.is_empty() && ValueRef::parse(&mut reader).is_ok() {}
        }

        #[test]
        fn comparison_is_antisymmetric(a in any_value(), b in any_value()) {
            prop_assert_eq!(a.compare(&b), b.compare(&a).map(|order| order.map(Ordering::reverse)));
        }
    }

    #[test]
    fn wide_numbers_have_the_order_of_their_bytes() {
        let numbers = [i128::MIN, -1, 0, 1, i128::from(u64::MAX) + 1, i128::MAX];
        let bytes = numbers.map(wide_bytes);
        assert!(bytes.is_sorted());
        assert_eq!(bytes.map(|bytes| wide_number(&bytes)), numbers.map(Some));
        assert_eq!(wide_number(&[0; 15]), None);
    }

    #[test]
    fn integers_and_floats_compare_exactly() {
        let two_53 = 9_007_199_254_740_992i64;
        let compare = |a: Value, b: Value| a.compare(&b);
        let float = Value::Float(two_53 as f64);
        assert_eq!(compare(Value::Int(two_53 + 1), float.clone()), Ok(Some(Ordering::Greater)));
        assert_eq!(compare(Value::Int(two_53), float), Ok(Some(Ordering::Equal)));
        assert_eq!(compare(Value::UInt(u64::MAX), Value::Float(2f64.powi(64))), Ok(Some(Ordering::Less)));
        assert_eq!(compare(Value::Int(-1), Value::UInt(u64::MAX)), Ok(Some(Ordering::Less)));
        assert_eq!(compare(Value::Float(0.5), Value::Int(0)), Ok(Some(Ordering::Greater)));
        assert_eq!(compare(Value::Null, Value::Int(0)), Ok(None));
        assert_eq!(compare(Value::Bool(true), Value::Int(1)), Err(ResultCode::WrongType));
        assert_eq!(compare(Value::Bool(true), Value::from("1".to_owned())), Err(ResultCode::WrongType));
    }
}
