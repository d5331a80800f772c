//! MySQL's binary JSON.

use std::{collections::BTreeMap, fmt::Write as _};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Value, value::RawValue};
use twofold_expr::value::double_text;
use twofold_proto::{
    limits::VALUE_BYTES_MAX,
    wire::{Malformed, Reader},
};

use crate::{
    bytes::{Read, Write},
    decimal,
    format::column,
};

const SMALL_OBJECT: u8 = 0;
const LARGE_OBJECT: u8 = 1;
const SMALL_ARRAY: u8 = 2;
const LARGE_ARRAY: u8 = 3;
const LITERAL: u8 = 4;
const INT16: u8 = 5;
const UINT16: u8 = 6;
const INT32: u8 = 7;
const UINT32: u8 = 8;
const INT64: u8 = 9;
const UINT64: u8 = 10;
const DOUBLE: u8 = 11;
const STRING: u8 = 12;
const OPAQUE: u8 = 15;

const LITERALS: [&str; 3] = ["null", "true", "false"];
const DEPTH_MAX: usize = 100;
/// The text of a document is at most so many times as long as its bytes, unless its values overlap.
const EXPANSION_MAX: usize = 8;
const DECIMAL_DIGITS_MAX: usize = 65;
const DECIMAL_SCALE_MAX: usize = 30;
const INVALID: Malformed = Malformed("JSON value");

/// Whether a container with offsets of this width holds the value in its entry.
fn is_inline(kind: u8, width: usize) -> bool {
    matches!(kind, LITERAL | INT16 | UINT16) || width == 4 && matches!(kind, INT32 | UINT32)
}

/// A DOUBLE in a document always has a fraction or an exponent.
fn double_digits(value: f64) -> String {
    let text = double_text(value);
    if text.contains(['.', 'e']) { text } else { text + ".0" }
}

/// The document as MySQL prints it.
pub(crate) fn decode(document: &[u8]) -> Result<String, Malformed> {
    let Some((&kind, bytes)) = document.split_first() else { return Ok(LITERALS[0].into()) };
    let limit = (document.len() * EXPANSION_MAX + 512).min(VALUE_BYTES_MAX);
    let mut printer = Printer { out: String::new(), limit };
    printer.value(kind, bytes, 0)?;
    Ok(printer.out)
}

struct Printer {
    out: String,
    limit: usize,
}

fn variable_bytes<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], Malformed> {
    let mut length = 0;
    for shift in (0..35).step_by(7) {
        let byte = reader.u8()?;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return reader.bytes(length);
        }
    }
    Err(INVALID)
}

impl Printer {
    fn value(&mut self, kind: u8, bytes: &[u8], depth: usize) -> Result<(), Malformed> {
        if depth > DEPTH_MAX || self.out.len() > self.limit {
            return Err(INVALID);
        }
        let (mut reader, out) = (Reader::new(bytes, "JSON value"), &mut self.out);
        _ = match kind {
            SMALL_OBJECT..=LARGE_ARRAY => return self.container(kind, bytes, depth),
            LITERAL => write!(out, "{}", LITERALS.get(usize::from(reader.u8()?)).ok_or(INVALID)?),
            INT16 => write!(out, "{}", reader.u16()? as i16),
            UINT16 => write!(out, "{}", reader.u16()?),
            INT32 => write!(out, "{}", reader.u32()? as i32),
            UINT32 => write!(out, "{}", reader.u32()?),
            INT64 => write!(out, "{}", reader.u64()? as i64),
            UINT64 => write!(out, "{}", reader.u64()?),
            DOUBLE => write!(out, "{}", double_digits(f64::from_bits(reader.u64()?))),
            STRING => return self.string(variable_bytes(&mut reader)?),
            OPAQUE => return self.opaque(reader.u8()?, variable_bytes(&mut reader)?),
            _ => return Err(INVALID),
        };
        Ok(())
    }

    fn string(&mut self, bytes: &[u8]) -> Result<(), Malformed> {
        _ = write!(self.out, "{}", Value::from(str::from_utf8(bytes).map_err(|_| INVALID)?));
        Ok(())
    }

    fn container(&mut self, kind: u8, bytes: &[u8], depth: usize) -> Result<(), Malformed> {
        let (is_object, width) =
            (kind <= LARGE_OBJECT, if matches!(kind, LARGE_OBJECT | LARGE_ARRAY) { 4 } else { 2 });
        let at = |offset: u64| bytes.get(offset as usize..).ok_or(INVALID);
        let mut entries = Reader::new(bytes, "JSON value");
        let (count, _size) = (entries.little(width)? as usize, entries.little(width)?);
        let mut keys =
            Reader::new(entries.bytes(if is_object { count * (width + 2) } else { 0 })?, "JSON value");
        self.out.push(if is_object { '{' } else { '[' });
        for position in 0..count {
            self.out.push_str(if position > 0 { ", " } else { "" });
            if is_object {
                let key = at(keys.little(width)?)?;
                self.string(key.get(..keys.u16()?.into()).ok_or(INVALID)?)?;
                self.out.push_str(": ");
            }
            let kind = entries.u8()?;
            let value =
                if is_inline(kind, width) { entries.bytes(width)? } else { at(entries.little(width)?)? };
            self.value(kind, value, depth + 1)?;
        }
        self.out.push(if is_object { '}' } else { ']' });
        Ok(())
    }

    /// A value of an SQL type.
    fn opaque(&mut self, kind: u8, bytes: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader::new(bytes, "JSON value");
        if kind == column::DECIMAL {
            let (precision, scale) = (reader.u8()?, reader.u8()?);
            return decimal::decode(&mut reader, precision, scale, &mut self.out);
        }
        if !matches!(kind, column::DATE | column::TIME | column::DATETIME | column::TIMESTAMP) {
            return self.string(format!("base64:type{kind}:{}", BASE64_STANDARD.encode(bytes)).as_bytes());
        }
        let packed = reader.u64()? as i64;
        let (whole, micros) = (packed.unsigned_abs() >> 24, packed.unsigned_abs() & 0xff_ffff);
        let date = format!("{:04}-{:02}-{:02}", (whole >> 22) / 13, (whole >> 22) % 13, whole >> 17 & 31);
        let time = |hours: u64| format!("{hours:02}:{:02}:{:02}.{micros:06}", whole >> 6 & 63, whole & 63);
        _ = match kind {
            column::DATE => write!(self.out, "\"{date}\""),
            column::TIME => {
                write!(self.out, "\"{}{}\"", if packed < 0 { "-" } else { "" }, time(whole >> 12 & 1023))
            }
            _ => write!(self.out, "\"{date} {}\"", time(whole >> 12 & 31)),
        };
        Ok(())
    }
}

/// The bytes that MySQL stores for this text. Text that is not JSON becomes a string.
pub(crate) fn encode(text: &str) -> Vec<u8> {
    let document = serde_json::from_str(text).ok().and_then(|value| encoded(value, 0));
    let (kind, bytes) = document.unwrap_or_else(|| (STRING, with_length(text.as_bytes())));
    [&[kind], &bytes[..]].concat()
}

/// Works on the text of values, because a parsed number would have lost digits.
fn encoded(value: &RawValue, depth: usize) -> Option<(u8, Vec<u8>)> {
    let text = value.get();
    let all = |values: Vec<&RawValue>| -> Option<Vec<_>> {
        values.into_iter().map(|value| encoded(value, depth + 1)).collect()
    };
    Some(match text.as_bytes().first()? {
        _ if depth > DEPTH_MAX => return None,
        b'"' => (STRING, with_length(serde_json::from_str::<String>(text).ok()?.as_bytes())),
        b'[' => container(SMALL_ARRAY, &[], &all(serde_json::from_str(text).ok()?)?),
        b'{' => {
            let members: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
            let mut keys: Vec<&str> = members.keys().map(String::as_str).collect();
            keys.sort_unstable_by_key(|key| (key.len(), *key));
            container(SMALL_OBJECT, &keys, &all(keys.iter().map(|key| members[*key]).collect())?)
        }
        _ => match LITERALS.iter().position(|literal| *literal == text) {
            Some(at) => (LITERAL, vec![at as u8]),
            None => number(text)?,
        },
    })
}

/// A number that MySQL would print otherwise as a DOUBLE, such as `19.90`, is a DECIMAL.
fn number(text: &str) -> Option<(u8, Vec<u8>)> {
    let fixed = |kind, bits: u64, bytes: usize| (kind, bits.to_le_bytes()[..bytes].to_vec());
    Some(match (text.parse::<u64>(), text.parse::<i64>()) {
        (Ok(large), _) if large > u32::MAX.into() => fixed(UINT64, large, 8),
        (_, Ok(small)) if i16::try_from(small).is_ok() => fixed(INT16, small as u64, 2),
        (_, Ok(medium)) if i32::try_from(medium).is_ok() => fixed(INT32, medium as u64, 4),
        (_, Ok(large)) => fixed(INT64, large as u64, 8),
        _ => {
            let double = text.parse().ok().filter(|double: &f64| double.is_finite())?;
            let digits = text.bytes().filter(u8::is_ascii_digit).count();
            let scale = text.split_once('.').map_or(0, |(_, fraction)| fraction.len());
            let fits =
                !text.contains(['e', 'E']) && digits <= DECIMAL_DIGITS_MAX && scale <= DECIMAL_SCALE_MAX;
            if !fits || double_digits(double) == text {
                return Some(fixed(DOUBLE, double.to_bits(), 8));
            }
            let mut content = vec![digits as u8, scale as u8];
            decimal::encode(text, digits as u8, scale as u8, &mut content);
            (OPAQUE, [vec![column::DECIMAL], with_length(&content)].concat())
        }
    })
}

fn with_length(content: &[u8]) -> Vec<u8> {
    let (mut bytes, mut length) = (Vec::with_capacity(content.len() + 2), content.len());
    while length >= 0x80 {
        bytes.push(length as u8 | 0x80);
        length >>= 7;
    }
    bytes.push(length as u8);
    bytes.extend_from_slice(content);
    bytes
}

fn container(small: u8, keys: &[&str], values: &[(u8, Vec<u8>)]) -> (u8, Vec<u8>) {
    let entries = |width: usize| 2 * width + keys.len() * (width + 2) + values.len() * (width + 1);
    let outside =
        |width| values.iter().filter(move |(kind, _)| !is_inline(*kind, width)).map(|(_, bytes)| bytes);
    let size = |width| {
        entries(width)
            + keys.iter().map(|key| key.len()).sum::<usize>()
            + outside(width).map(Vec::len).sum::<usize>()
    };
    let (kind, width) = if size(2) <= u16::MAX.into() { (small, 2) } else { (small + 1, 4) };
    let (mut out, mut offset) = (Vec::with_capacity(size(width)), entries(width));
    out.little(values.len() as u64, width);
    out.little(size(width) as u64, width);
    for key in keys {
        out.little(offset as u64, width);
        out.little(key.len() as u64, 2);
        offset += key.len();
    }
    for (kind, bytes) in values {
        out.push(*kind);
        if is_inline(*kind, width) {
            let sign = if *kind == INT16 && bytes[1] >= 0x80 { 0xff } else { 0 };
            out.extend(bytes.iter().copied().chain([sign; 4]).take(width));
        } else {
            out.little(offset as u64, width);
            offset += bytes.len();
        }
    }
    keys.iter().for_each(|key| out.extend_from_slice(key.as_bytes()));
    outside(width).for_each(|bytes| out.extend_from_slice(bytes));
    (kind, out)
}
