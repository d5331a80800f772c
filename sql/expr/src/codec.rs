//! The encoding of values and batches in programs, replies and spill files.
//!
//! A batch is its width, its number of rows, and its values row by row. A value is a tag and a payload. Lengths and most numbers
//! are LEB128; signed ones are zigzag-encoded first.

use twofold_proto::wire::{Malformed, Reader, Writer};

use crate::{
    batch::Batch,
    decimal::{Decimal, SCALE_MAX},
    expression::json::typed,
    value::Datum,
    wide::Wide,
};

const NULL: u8 = 0;
const INT: u8 = 1;
const UINT: u8 = 2;
const SHORT_DECIMAL: u8 = 3;
const LONG_DECIMAL: u8 = 4;
const DOUBLE: u8 = 5;
const TEXT: u8 = 6;
const BINARY: u8 = 7;
const DATE: u8 = 8;
const DATE_TIME: u8 = 9;
const TIME: u8 = 10;
const WIDE: u8 = 11;
/// From cluster version 25.
const JSON: u8 = 12;
/// From cluster version 25.
const INVALID_MEMBER: u8 = 13;

/// Appends a batch.
pub fn put_batch(batch: &Batch, out: &mut Vec<u8>) {
    put_length(batch.width(), out);
    put_length(batch.len(), out);
    batch.values().iter().for_each(|value| put_datum(value, out));
}

/// Reads a batch. Its memory is at most proportional to the input.
///
/// # Errors
/// If the bytes are no batch.
pub fn read_batch(reader: &mut Reader<'_>) -> Result<Batch, Malformed> {
    let (width, len) = (reader.varint()? as usize, reader.varint()? as usize);
    // Every value takes at least one byte.
    let count = width.checked_mul(len).filter(|count| *count <= reader.rest().len());
    let count = count.ok_or(Malformed("batch: size"))?;
    let mut values = Vec::with_capacity(count);
    for _ in 0..count {
        values.push(read_datum(reader)?);
    }
    Ok(Batch::from_values(width, len, values))
}

/// Appends a value.
#[inline]
pub(crate) fn put_datum(value: &Datum, out: &mut Vec<u8>) {
    let mut signed = |tag: u8, value: i64| {
        out.push(tag);
        put_signed(value, out);
    };
    match value {
        Datum::Null => out.push(NULL),
        Datum::Int(value) => signed(INT, *value),
        Datum::Date(days) => signed(DATE, (*days).into()),
        Datum::DateTime(at) => signed(DATE_TIME, *at),
        Datum::Time(span) => signed(TIME, *span),
        Datum::UInt(value) => {
            out.push(UINT);
            put_unsigned(*value, out);
        }
        Datum::Decimal(value) => {
            if let Ok(digits) = i64::try_from(value.digits) {
                signed(SHORT_DECIMAL, digits);
            } else {
                out.push(LONG_DECIMAL);
                out.put(&value.digits.to_le_bytes());
            }
            out.push(value.scale);
        }
        Datum::Double(value) => {
            out.push(DOUBLE);
            out.put_u64(value.to_bits());
        }
        Datum::Text(text) => {
            out.push(TEXT);
            put_bytes(text.as_bytes(), out);
        }
        Datum::Binary(bytes) => {
            out.push(BINARY);
            put_bytes(bytes, out);
        }
        Datum::Wide(value) => {
            out.push(WIDE);
            put_bytes(&value.digit_bytes(), out);
            out.put_varint(value.scale());
        }
        _ if value.is_invalid_member() => out.push(INVALID_MEMBER),
        Datum::Json(_, marked) => {
            out.push(JSON);
            put_bytes(marked.as_bytes(), out);
        }
    }
}

/// Reads a value.
///
/// # Errors
/// If the bytes are no value.
#[inline]
pub(crate) fn read_datum(reader: &mut Reader<'_>) -> Result<Datum, Malformed> {
    let decimal = |digits: i128, scale: u8| match scale {
        ..=SCALE_MAX => Ok(Datum::Decimal(Decimal { digits, scale })),
        _ => Err(Malformed("value: scale")),
    };
    Ok(match reader.u8()? {
        NULL => Datum::Null,
        INT => Datum::Int(read_signed(reader)?),
        UINT => Datum::UInt(read_unsigned(reader)?),
        SHORT_DECIMAL => decimal(read_signed(reader)?.into(), reader.u8()?)?,
        LONG_DECIMAL => decimal(i128::from_le_bytes(reader.array()?), reader.u8()?)?,
        DOUBLE => match f64::from_bits(reader.u64()?) {
            value if value.is_finite() => Datum::Double(value),
            _ => return Err(Malformed("value: not finite")),
        },
        TEXT => Datum::Text(read_text(reader)?.to_owned()),
        JSON => typed::datum(read_text(reader)?.to_owned()),
        INVALID_MEMBER => Datum::invalid_member(),
        BINARY => Datum::Binary(read_bytes(reader)?.to_vec()),
        DATE => Datum::Date(read_signed(reader)?.try_into().map_err(|_| Malformed("value: date"))?),
        DATE_TIME => Datum::DateTime(read_signed(reader)?),
        TIME => Datum::Time(read_signed(reader)?),
        WIDE => {
            let value = Wide::from_digit_bytes(read_bytes(reader)?, reader.varint()?);
            Datum::Wide(Box::new(value.ok_or(Malformed("value: too many digits"))?))
        }
        _ => return Err(Malformed("value: unknown tag")),
    })
}

#[inline]
pub(crate) fn put_length(length: usize, out: &mut Vec<u8>) {
    put_unsigned(length as u64, out);
}

#[inline]
pub(crate) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_length(bytes.len(), out);
    out.put(bytes);
}

#[inline]
pub(crate) fn read_bytes<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], Malformed> {
    let length = reader.varint()?;
    reader.bytes(length as usize)
}

#[inline]
pub(crate) fn read_text<'a>(reader: &mut Reader<'a>) -> Result<&'a str, Malformed> {
    std::str::from_utf8(read_bytes(reader)?).map_err(|_| Malformed("text: not UTF-8"))
}

#[inline]
pub(crate) fn put_unsigned(mut value: u64, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

#[inline]
pub(crate) fn read_unsigned(reader: &mut Reader<'_>) -> Result<u64, Malformed> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = reader.u8()?;
        if shift == 63 && byte > 1 {
            break;
        }
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(Malformed("number: too long"))
}

#[inline]
fn put_signed(value: i64, out: &mut Vec<u8>) {
    put_unsigned((value << 1 ^ value >> 63) as u64, out);
}

#[inline]
fn read_signed(reader: &mut Reader<'_>) -> Result<i64, Malformed> {
    read_unsigned(reader).map(|value| (value >> 1) as i64 ^ -((value & 1) as i64))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::any_datum;

    #[test]
    fn a_size_beyond_the_input_is_refused() {
        let bytes = [0xff, 0xff, 0xff, 0xff, 0x0f, 0xff, 0xff, 0xff, 0xff, 0x0f, NULL];
        assert_eq!(read_batch(&mut Reader::new(&bytes, "batch")), Err(Malformed("batch: size")));
    }

    proptest! {
        #[test]
        fn batches_round_trip_exactly(rows in prop::collection::vec([any_datum(), any_datum()], 0..8), width in 0usize..3) {
            let mut batch = Batch::new(width);
            rows.into_iter().for_each(|row| batch.push(row.into_iter().take(width)));
            let mut bytes = Vec::new();
            put_batch(&batch, &mut bytes);
            let mut reader = Reader::new(&bytes, "batch");
            // Unlike equality, the debug form shows scales and the sign of zero.
            prop_assert_eq!(format!("{:?}", read_batch(&mut reader).unwrap()), format!("{batch:?}"));
            prop_assert!(reader.is_empty());
            for cut in 0..bytes.len() {
                prop_assert!(read_batch(&mut Reader::new(&bytes[..cut], "batch")).is_err());
            }
        }
    }
}
