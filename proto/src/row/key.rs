//! Keys: the canonical encoding of key columns, whose bytes compare as the columns do, one after the other.
//!
//! Integers are big-endian, signed ones with the sign bit flipped. Text and binary are escaped (00 becomes 00 FF)
//! and end with 00 00, except in the last column of the encoded list, which is raw. Of text there is the sort key
//! (crate::row::collation), which is the text itself where it compares by code points.
//! Both zeros of a float are encoded as +0. NULL occurs only in entries of indexes (crate::row::index).

use std::{borrow::Cow, ops::Range};

use crate::{
    catalog::{
        Column,
        schema::{ColumnType, Distribution, Family, Schema},
    },
    limits::KEY_BYTES_MAX,
    operation::result::{Refusal, ResultCode},
    placement::KeyHash,
    row::value::{Value, ValueRef},
    wire::Malformed,
};

const BAD_KEY: Malformed = Malformed("key");

/// Appends the key whose columns have these values, given in the primary key's order.
///
/// # Errors
/// The column that does not take its value; [`ResultCode::WrongType`] for another number of values,
/// [`ResultCode::RowTooBig`] past [`KEY_BYTES_MAX`]. `out` is then as it was.
pub fn encode_key(schema: &Schema, values: &[ValueRef<'_>], out: &mut Vec<u8>) -> Result<(), Refusal> {
    if values.len() != schema.primary_key.len() {
        return Err(ResultCode::WrongType.into());
    }
    encode_columns(schema, &schema.primary_key, values, true, out)
}

/// The hash of the distribution key whose columns have these values, given in its order.
///
/// # Errors
/// As [`encode_key`].
pub fn hash_distribution_key(schema: &Schema, values: &[ValueRef<'_>]) -> Result<KeyHash, Refusal> {
    if values.len() != schema.distribution_key.len() {
        return Err(ResultCode::WrongType.into());
    }
    let mut bytes = Vec::new();
    encode_columns(schema, &schema.distribution_key, values, true, &mut bytes)?;
    Ok(hash(schema, &bytes))
}

fn hash(schema: &Schema, distribution_key: &[u8]) -> KeyHash {
    if schema.is_spread() { KeyHash::spread(distribution_key) } else { KeyHash::of(distribution_key) }
}

/// The hash of the key's distribution key: it places the row.
pub fn distribution_hash(schema: &Schema, key: &[u8]) -> Result<KeyHash, Malformed> {
    match schema.distribution {
        Distribution::WholeKey => Ok(hash(schema, key)),
        Distribution::Prefix(bytes) => Ok(hash(schema, key.get(..bytes).ok_or(BAD_KEY)?)),
        Distribution::Columns => {
            let (mut bytes, mut left) = (Vec::with_capacity(key.len()), schema.distribution_key.len());
            for (index, value) in schema.primary_key.iter().zip(KeyReader::new(schema, key)) {
                let value = value?;
                if schema.distribution_key.contains(index) {
                    left -= 1;
                    encode_value(schema.column(*index), &value, left == 0, &mut bytes);
                }
            }
            Ok(hash(schema, &bytes))
        }
    }
}

/// The values of the key's columns, in the primary key's order; of text of which it has only the sort key, a text that is equal.
pub fn decode_key(schema: &Schema, key: &[u8]) -> Result<Vec<Value>, Malformed> {
    let columns = schema.primary_key.iter().map(|&index| schema.column(index));
    let value = |(column, value): (&Column, Result<ValueRef<'_>, _>)| Ok(shown(column, value?).into_owned());
    columns.zip(KeyReader::new(schema, key)).map(value).collect()
}

/// A key for people: its values in brackets, of long ones the beginning.
pub fn key_text(schema: &Schema, key: &[u8]) -> String {
    match decode_key(schema, key) {
        Ok(values) => {
            format!("({})", values.iter().map(ValueRef::excerpt).collect::<Vec<_>>().join(", "))
        }
        Err(malformed) => format!("({malformed})"),
    }
}

/// The value of the column at this position of the primary key; of text its sort key, where that is another one.
pub fn key_column<'a>(schema: &'a Schema, key: &'a [u8], position: usize) -> Result<ValueRef<'a>, Malformed> {
    let mut reader = KeyReader::new(schema, key);
    for _ in 0..position {
        reader.take_column()?;
    }
    reader.next().ok_or(BAD_KEY)?
}

/// Whether the bytes are a key of the table, exactly as [`encode_key`] would write it.
///
/// # Errors
/// The column at fault, or [`ResultCode::Malformed`].
pub fn check_key(schema: &Schema, key: &[u8]) -> Result<(), Refusal> {
    if key.len() > KEY_BYTES_MAX {
        return Err(ResultCode::RowTooBig.into());
    }
    for (&index, value) in schema.primary_key.iter().zip(KeyReader::new(schema, key)) {
        let value = value?;
        let column = schema.column(index);
        if let Some(bytes) = value.as_bytes().filter(|_| column.collation.is_binary()) {
            column.column_type.fit_length(bytes).map_err(Refusal::of_column(index))?;
        } else if matches!(value, ValueRef::Float(float) if float == 0.0 && float.is_sign_negative()) {
            return Err(BAD_KEY.into());
        }
    }
    Ok(())
}

fn encode_columns(
    schema: &Schema,
    columns: &[u16],
    values: &[ValueRef<'_>],
    last_is_raw: bool,
    out: &mut Vec<u8>,
) -> Result<(), Refusal> {
    let start = out.len();
    for (position, (&index, value)) in columns.iter().zip(values).enumerate() {
        let column = schema.column(index);
        let raw = last_is_raw && position + 1 == columns.len();
        let encoded = match (column.column_type.family(), value.as_integer()) {
            (Family::Int | Family::UInt, Some(integer)) => column
                .column_type
                .fit_integer(integer)
                .map(|_| encode_integer(column.column_type, integer as u64, out)),
            _ => column.fit_key(value.borrowed()).map(|value| encode_value(column, &value, raw, out)),
        };
        if let Err(code) = encoded {
            out.truncate(start);
            return Err(Refusal { code, column: Some(index) });
        }
        if out.len() - start > KEY_BYTES_MAX {
            out.truncate(start);
            return Err(Refusal { code: ResultCode::RowTooBig, column: Some(index) });
        }
    }
    Ok(())
}

/// Appends one value, no NULL, which [`ColumnType::fit`] gave: bytes that compare as the values do. A binary value in place of text
/// is its sort key.
pub(crate) fn encode_value(column: &Column, value: &ValueRef<'_>, raw: bool, out: &mut Vec<u8>) {
    let column_type = column.column_type;
    if let (Family::Int | Family::UInt, Some(integer)) = (column_type.family(), value.as_integer()) {
        return encode_integer(column_type, integer as u64, out);
    }
    let Some(width) = column_type.width() else {
        let start = out.len();
        match value {
            ValueRef::Text(text) if !column.collation.is_binary() => column.put_sort_key(text, out),
            _ => out.extend_from_slice(
                value
                    .as_bytes()
                    .unwrap_or_else(|| panic!("{value:?} is no value of a {column_type:?} column")),
            ),
        }
        if !raw {
            terminate(out, start);
        }
        return;
    };
    let start = out.len();
    out.resize(start + width, 0);
    column_type.write_fixed(value, &mut out[start..]);
    out[start..].reverse();
    match column_type.family() {
        // The smaller of two negative floats has the larger bits.
        Family::F32 | Family::F64 if matches!(value, ValueRef::Float(float) if *float < 0.0) => {
            out[start..].iter_mut().for_each(|byte| *byte = !*byte);
        }
        Family::F32 | Family::F64 => out[start] |= 0x80,
        _ => {}
    }
}

/// Escapes the bytes from `start` on, and appends their end mark.
#[inline]
fn terminate(out: &mut Vec<u8>, start: usize) {
    if out[start..].contains(&0) {
        for byte in out.split_off(start) {
            out.push(byte);
            if byte == 0 {
                out.push(0xff);
            }
        }
    }
    out.extend_from_slice(&[0, 0]);
}

/// Appends an integer that fits its type: big-endian, with the sign bit flipped if it has one.
#[inline]
fn encode_integer(column_type: ColumnType, bits: u64, out: &mut Vec<u8>) {
    IntegerPart::of(column_type).put(bits, out);
}

/// An integer column of a key.
#[derive(Clone, Copy, Debug)]
struct IntegerPart {
    width: usize,
    /// The highest bit if it is signed.
    sign: u64,
}

impl IntegerPart {
    #[inline]
    fn of(column_type: ColumnType) -> IntegerPart {
        let sign = u64::from(column_type.family() == Family::Int) << 63;
        IntegerPart { width: column_type.width().unwrap_or(size_of::<u64>()), sign }
    }

    #[inline(always)]
    fn put(self, bits: u64, out: &mut Vec<u8>) {
        let start = out.len();
        // A copy of constant length needs no call.
        out.extend_from_slice(&(bits << (64 - 8 * self.width) ^ self.sign).to_be_bytes());
        out.truncate(start + self.width);
    }
}

/// An encoder for many keys that consist of integers. All of them have the same length.
#[derive(Debug)]
pub struct IntegerKey(Vec<(IntegerPart, Range<i128>)>);

impl IntegerKey {
    /// That of a table, if its primary key has no other columns.
    pub fn of(schema: &Schema) -> Option<IntegerKey> {
        let part = |&column: &u16| {
            let column_type = schema.columns[usize::from(column)].column_type;
            let (part, family) = (IntegerPart::of(column_type), column_type.family());
            let values = 1i128 << (8 * part.width);
            let least = if family == Family::Int { -values / 2 } else { 0 };
            matches!(family, Family::Int | Family::UInt).then_some((part, least..least + values))
        };
        schema.primary_key.iter().map(part).collect::<Option<_>>().map(IntegerKey)
    }

    /// Appends what [`encode_key`] would. Returns false if that would fail, and has then appended nothing.
    #[inline(always)]
    pub fn encode(&self, values: &[ValueRef<'_>], out: &mut Vec<u8>) -> bool {
        let start = out.len();
        for ((part, range), value) in self.0.iter().zip(values) {
            match value.as_integer().filter(|value| range.contains(value) && values.len() == self.0.len()) {
                Some(value) => part.put(value as u64, out),
                None => {
                    out.truncate(start);
                    return false;
                }
            }
        }
        !values.is_empty()
    }
}

/// Reads the values of a key, in the primary key's order. Ends after the first error.
struct KeyReader<'a> {
    schema: &'a Schema,
    rest: &'a [u8],
    position: usize,
}

impl<'a> KeyReader<'a> {
    fn new(schema: &'a Schema, key: &'a [u8]) -> KeyReader<'a> {
        KeyReader { schema, rest: key, position: 0 }
    }

    /// The next column, and its encoded bytes.
    #[inline]
    fn take_column(&mut self) -> Result<(&'a Column, &'a [u8]), Malformed> {
        let index = *self.schema.primary_key.get(self.position).ok_or(BAD_KEY)?;
        let column = self.schema.column(index);
        self.position += 1;
        let last = self.position == self.schema.primary_key.len();
        let length = match column.column_type.width() {
            Some(width) => width,
            None if last => self.rest.len(),
            None => escaped_length(self.rest)?,
        };
        let (bytes, rest) = self.rest.split_at_checked(length).ok_or(BAD_KEY)?;
        if last && !rest.is_empty() {
            return Err(Malformed("key: too long"));
        }
        self.rest = rest;
        Ok((column, bytes))
    }

    fn read(&mut self) -> Result<ValueRef<'a>, Malformed> {
        let (column, bytes) = self.take_column()?;
        let last = self.position == self.schema.primary_key.len();
        if column.column_type.width().is_some() {
            return decode_fixed(column.column_type, bytes);
        }
        let bytes = if last { Cow::Borrowed(bytes) } else { unescape(bytes) };
        decode_bytes(column, bytes)
    }
}

impl<'a> Iterator for KeyReader<'a> {
    type Item = Result<ValueRef<'a>, Malformed>;
    fn next(&mut self) -> Option<Self::Item> {
        if self.position >= self.schema.primary_key.len() {
            return None;
        }
        let value = self.read();
        if value.is_err() {
            self.position = self.schema.primary_key.len();
        }
        Some(value)
    }
}

/// The value of a column that stands escaped at the beginning, for people, and what is behind it.
pub(crate) fn split_value<'a>(
    column: &Column,
    bytes: &'a [u8],
) -> Result<(ValueRef<'a>, &'a [u8]), Malformed> {
    let length = column.column_type.width().map_or_else(|| escaped_length(bytes), Ok)?;
    let (value, rest) = bytes.split_at_checked(length).ok_or(BAD_KEY)?;
    let value = match column.column_type.width() {
        Some(_) => decode_fixed(column.column_type, value)?,
        None => decode_bytes(column, unescape(value))?,
    };
    Ok((shown(column, value), rest))
}

/// A text that has this sort key, if the value is one.
fn shown<'a>(column: &Column, value: ValueRef<'a>) -> ValueRef<'a> {
    match value {
        ValueRef::Binary(key) if column.column_type.family() == Family::Text => {
            ValueRef::from(column.collation.text_of_key(&key))
        }
        value => value,
    }
}

fn decode_bytes<'a>(column: &Column, bytes: Cow<'a, [u8]>) -> Result<ValueRef<'a>, Malformed> {
    if column.column_type.family() == Family::Binary || !column.collation.is_binary() {
        return Ok(ValueRef::Binary(bytes));
    }
    let not_text = Malformed("key: text is not UTF-8");
    Ok(ValueRef::Text(match bytes {
        Cow::Borrowed(bytes) => Cow::Borrowed(std::str::from_utf8(bytes).map_err(|_| not_text)?),
        Cow::Owned(bytes) => Cow::Owned(String::from_utf8(bytes).map_err(|_| not_text)?),
    }))
}

fn decode_fixed<'a>(column_type: ColumnType, bytes: &[u8]) -> Result<ValueRef<'a>, Malformed> {
    let stored = match *bytes {
        [a, b, c, d] => u32::from_be_bytes([a, b, c, d]).into(),
        [a, b, c, d, e, f, g, h] => u64::from_be_bytes([a, b, c, d, e, f, g, h]),
        _ => bytes.iter().fold(0, |number, &byte| number << 8 | u64::from(byte)),
    };
    let sign = 1 << (8 * bytes.len() - 1);
    let bits = match column_type.family() {
        Family::F32 | Family::F64 if stored & sign == 0 => !stored,
        Family::Int | Family::F32 | Family::F64 => stored ^ sign,
        _ => stored,
    };
    column_type.read_fixed(&bits.to_le_bytes()[..bytes.len()])
}

/// Bytes of the escaped value that `bytes` begins with, its end mark included.
fn escaped_length(bytes: &[u8]) -> Result<usize, Malformed> {
    let mut at = 0;
    loop {
        at += bytes[at..].iter().position(|&byte| byte == 0).ok_or(BAD_KEY)?;
        match bytes.get(at + 1) {
            Some(0) => return Ok(at + 2),
            Some(0xff) => at += 2,
            _ => return Err(BAD_KEY),
        }
    }
}

/// The value of a whole escaped one. Values without a 00 need no copy.
fn unescape(escaped: &[u8]) -> Cow<'_, [u8]> {
    let content = &escaped[..escaped.len() - 2];
    if !content.contains(&0) {
        return Cow::Borrowed(content);
    }
    let mut value = Vec::with_capacity(content.len());
    let mut bytes = content.iter();
    while let Some(&byte) = bytes.next() {
        value.push(byte);
        if byte == 0 {
            bytes.next();
        }
    }
    Cow::Owned(value)
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, sample::Index};

    use super::*;
    use crate::catalog::schema::tests::{FOLDED, comparable, fitting_value, key_table};

    fn key(schema: &Schema, values: &[Value]) -> Vec<u8> {
        let mut out = Vec::new();
        encode_key(schema, values, &mut out).unwrap();
        out
    }

    fn key_types() -> impl Strategy<Value = Vec<ColumnType>> {
        use ColumnType::*;
        let types = [Bool, I8, I32, I64, U8, U16, U64, Date, Timestamp, TEXT, BINARY, FOLDED[0], FOLDED[1]];
        proptest::collection::vec(proptest::sample::select(types.to_vec()), 1..5)
    }

    const TEXT: ColumnType = ColumnType::Text { max_chars: 12 };
    const BINARY: ColumnType = ColumnType::Binary { max_bytes: 12 };

    /// A table and two keys of it that often agree in their first columns.
    fn table_and_keys() -> impl Strategy<Value = (Schema, Vec<Value>, Vec<Value>)> {
        key_types().prop_flat_map(|types| {
            let schema = key_table(&types, None);
            let values = || types.iter().map(|&t| fitting_value(t)).collect::<Vec<_>>();
            (Just(schema), values(), values(), 0..=types.len()).prop_map(|(schema, a, mut b, same)| {
                b[..same].clone_from_slice(&a[..same]);
                (schema, a, b)
            })
        })
    }

    fn all_comparable(schema: &Schema, values: &[Value]) -> Vec<Value> {
        schema.columns.iter().zip(values).map(|(column, value)| comparable(column, value)).collect()
    }

    fn has_texts(schema: &Schema) -> bool {
        schema.columns.iter().all(|column| column.collation.is_binary())
    }

    proptest! {
        #[test]
        fn keys_compare_as_their_columns((schema, a, b) in table_and_keys()) {
            let values = all_comparable(&schema, &a).into_iter().zip(all_comparable(&schema, &b));
            let columns = values.map(|(a, b)| a.compare(&b).unwrap().unwrap());
            let expected = columns.fold(std::cmp::Ordering::Equal, std::cmp::Ordering::then);
            prop_assert_eq!(key(&schema, &a).cmp(&key(&schema, &b)), expected);
        }

        #[test]
        fn keys_round_trip((schema, values, _) in table_and_keys()) {
            let key = key(&schema, &values);
            prop_assert_eq!(check_key(&schema, &key), Ok(()));
            let decoded = decode_key(&schema, &key).unwrap();
            prop_assert_eq!(all_comparable(&schema, &decoded), all_comparable(&schema, &values));
            prop_assert!(!has_texts(&schema) || decoded == values);
            for (position, value) in values.iter().enumerate() {
                if has_texts(&schema) {
                    prop_assert_eq!(key_column(&schema, &key, position), Ok(value.borrowed()));
                }
                let mut prefix = Vec::new();
                encode_columns(&schema, &schema.primary_key[..=position], &values[..=position], position + 1 == values.len(), &mut prefix).unwrap();
                prop_assert!(key.starts_with(&prefix));
            }
        }

        #[test]
        fn hostile_keys_are_refused_or_canonical((schema, _, _) in table_and_keys(), bytes: Vec<u8>) {
            let _ = distribution_hash(&schema, &bytes);
            if check_key(&schema, &bytes).is_ok() && has_texts(&schema) {
                let values = decode_key(&schema, &bytes).unwrap();
                prop_assert_eq!(key(&schema, &values), bytes);
            }
        }

        #[test]
        fn the_distribution_key_alone_places(
            (schema, a, b) in table_and_keys(), columns in proptest::collection::vec(any::<bool>(), 4), always: Index,
        ) {
            let types: Vec<ColumnType> = schema.columns.iter().map(|column| column.column_type).collect();
            let always = always.index(types.len());
            let chosen = (0..types.len()).filter(|&i| i == always || columns[i]);
            let chosen: Vec<u16> = chosen.map(|i| i as u16).collect();
            let schema = key_table(&types, Some(chosen.clone()));
            let pick = |values: &[Value]| chosen.iter().map(|&i| values[usize::from(i)].clone()).collect::<Vec<_>>();
            let same = pick(&all_comparable(&schema, &a)) == pick(&all_comparable(&schema, &b));
            let hash = distribution_hash(&schema, &key(&schema, &a)).unwrap();
            prop_assert_eq!(hash_distribution_key(&schema, &pick(&a)), Ok(hash));
            prop_assert_eq!(distribution_hash(&schema, &key(&schema, &b)).unwrap() == hash, same);
            let alone: Vec<ColumnType> = chosen.iter().map(|&i| types[usize::from(i)]).collect();
            let alone = key_table(&alone, None);
            prop_assert_eq!(distribution_hash(&alone, &key(&alone, &pick(&a))).unwrap(), hash);
        }
    }

    #[test]
    fn golden_keys() {
        use ColumnType::*;
        let schema = key_table(&[I16, TEXT, BINARY], None);
        let values = [Value::Int(-2), Value::from("a\0b".to_owned()), Value::from(vec![0, 1])];
        let bytes = [0x7f, 0xfe, b'a', 0, 0xff, b'b', 0, 0, 0, 1];
        assert_eq!(key(&schema, &values), bytes);
        let schema = key_table(&[U32, I8], Some(vec![0]));
        let bytes = key(&schema, &[Value::UInt(7), Value::Int(1)]);
        assert_eq!(bytes, [0, 0, 0, 7, 0x81]);
        assert_eq!(distribution_hash(&schema, &bytes), Ok(KeyHash::of(&[0, 0, 0, 7])));
    }

    #[test]
    fn partition_by_hash_spreads_consecutive_ids() {
        let mut table = key_table(&[ColumnType::I32, ColumnType::I8], Some(vec![0])).table().clone();
        table.columns[0].is_spread = true;
        let schema = Schema::new(table).unwrap();
        let partition = |id: i64| {
            let hash = distribution_hash(&schema, &key(&schema, &[Value::Int(id), Value::Int(7)])).unwrap();
            assert_eq!(hash_distribution_key(&schema, &[Value::Int(id)]), Ok(hash));
            hash.partition(crate::limits::PARTITIONS).0
        };
        assert_eq!([1, 2].map(partition), [2487, 1390]);
        // One node group of 2 nodes with 8 workers each takes partitions in turn.
        let primaries: std::collections::BTreeSet<u16> = (1..=16).map(|id| partition(id) % 16).collect();
        assert_eq!(primaries.len(), 16);
    }

    #[test]
    fn bad_values_name_their_column() {
        let schema = key_table(&[ColumnType::U8, TEXT], None);
        let refused = |values: &[Value]| {
            let mut out = vec![9];
            let refusal = encode_key(&schema, values, &mut out).unwrap_err();
            assert_eq!(out, [9]);
            (refusal.code, refusal.column)
        };
        let text = |text: &str| Value::from(text.to_owned());
        assert_eq!(refused(&[Value::UInt(256), text("")]), (ResultCode::OutOfRange, Some(0)));
        assert_eq!(refused(&[Value::UInt(0), Value::Null]), (ResultCode::NullValue, Some(1)));
        assert_eq!(refused(&[Value::UInt(0), text("thirteen char")]), (ResultCode::ValueTooLong, Some(1)));
        assert_eq!(refused(&[Value::UInt(0)]), (ResultCode::WrongType, None));
    }

    #[test]
    fn keys_for_people_are_short_and_in_brackets() {
        let schema = key_table(&[ColumnType::U8, TEXT, ColumnType::Binary { max_bytes: 100 }], None);
        let text = |name: &str, bytes: Vec<u8>| {
            let mut key = Vec::new();
            let values = [ValueRef::UInt(7), ValueRef::from(name), ValueRef::Binary(bytes.into())];
            encode_key(&schema, &values, &mut key).unwrap();
            key_text(&schema, &key)
        };
        assert_eq!(text("a \"pear\"", b"\x00x".to_vec()), r#"(7, "a \"pear\"", "\x00x")"#);
        assert_eq!(text("", vec![b'x'; 100]), format!("(7, \"\", \"{}…)", "x".repeat(39)));
        assert_eq!(key_text(&schema, &[]), "(malformed key)");
    }
}
