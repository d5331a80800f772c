//! Fast reads of one column from many rows.

use super::RowRef;
use crate::{
    catalog::schema::{Family, Layout, Place, Schema},
    row::value::{TAG_BINARY, TAG_INT, TAG_TEXT, TAG_UINT},
    wire::Writer,
};

/// The position of a column in rows of the schema's newest layout, computed once for a scan.
///
/// Its methods cover the common cases and return `None` for the rest: NULL, other types, rows of other layouts and malformed
/// rows. The caller then uses [`RowRef::get`].
#[derive(Clone, Copy, Debug)]
pub struct Accessor {
    /// The first schema version with that layout.
    since: u32,
    /// The byte of the null bitmap that has the column's bit, and the mask of that bit.
    null: (u32, u8),
    position: Position,
    /// The tag of the column's encoded values, if it has a position.
    tag: u8,
}

/// The two most common types have variants of their own, which saves a second dispatch per value.
#[derive(Clone, Copy, Debug)]
enum Position {
    I64 { offset: u32 },
    I32 { offset: u32 },
    BodyInteger { offset: u32, width: u8, signed: bool },
    KeyInteger { offset: u32, width: u8, signed: bool },
    Variable { rank: u32 },
    Other,
}

impl Accessor {
    /// For a column of this schema's table.
    pub fn new(schema: &Schema, column: u16) -> Accessor {
        let Layout { places, since, .. } = schema.newest_layout();
        let type_of = |column: u16| schema.columns[usize::from(column)].column_type;
        let position = places.get(usize::from(column)).and_then(|place| {
            let family = type_of(column).family();
            let (signed, is_integer) = (family == Family::Int, matches!(family, Family::Int | Family::UInt));
            match *place {
                Place::Key(position) if is_integer => {
                    let before = schema.primary_key[..position].iter().map(|column| type_of(*column).width());
                    let offset = before.sum::<Option<usize>>()?;
                    Some(Position::KeyInteger {
                        offset: offset as u32,
                        width: type_of(column).width()? as u8,
                        signed,
                    })
                }
                Place::Fixed { offset, width: 8, .. } if is_integer => {
                    Some(Position::I64 { offset: offset as u32 })
                }
                Place::Fixed { offset, width: 4, .. } if signed => {
                    Some(Position::I32 { offset: offset as u32 })
                }
                Place::Fixed { offset, width, .. } if is_integer => {
                    Some(Position::BodyInteger { offset: offset as u32, width: width as u8, signed })
                }
                Place::Variable { rank, .. } => Some(Position::Variable { rank: rank as u32 }),
                Place::Key(_) | Place::Fixed { .. } => None,
            }
        });
        let null = match places.get(usize::from(column)) {
            Some(Place::Fixed { bit, .. } | Place::Variable { bit, .. }) => (*bit as u32 / 8, 1 << (bit % 8)),
            _ => (0, 0),
        };
        let tag = match position.map(|_| type_of(column).family()) {
            Some(Family::Int) => TAG_INT,
            Some(Family::UInt) => TAG_UINT,
            Some(Family::Text) => TAG_TEXT,
            _ => TAG_BINARY,
        };
        Accessor { since: *since, null, position: position.unwrap_or(Position::Other), tag }
    }

    /// The row's body, if it has the expected layout and the column is not NULL.
    #[inline(always)]
    fn body<'a>(&self, row: &RowRef<'a>) -> Option<&'a [u8]> {
        let (byte, mask) = self.null;
        (row.layout.since == self.since && row.body.get(byte as usize)? & mask == 0).then_some(row.body)
    }

    /// The value of an integer, date or time column. An unsigned value is cast to `i64`.
    #[inline(always)]
    pub fn integer(&self, row: &RowRef<'_>) -> Option<i64> {
        match self.position {
            Position::I64 { offset } => chunk(self.body(row)?, offset).map(i64::from_le_bytes),
            Position::I32 { offset } => {
                chunk(self.body(row)?, offset).map(|bytes| i32::from_le_bytes(bytes).into())
            }
            Position::BodyInteger { offset, width, signed } => {
                let body = self.body(row)?;
                Some(match (width, signed) {
                    (4, _) => u32::from_le_bytes(chunk(body, offset)?).into(),
                    (2, true) => i16::from_le_bytes(chunk(body, offset)?).into(),
                    (2, false) => u16::from_le_bytes(chunk(body, offset)?).into(),
                    (_, true) => i8::from_le_bytes(chunk(body, offset)?).into(),
                    (_, false) => u8::from_le_bytes(chunk(body, offset)?).into(),
                })
            }
            Position::KeyInteger { offset, width, signed } => {
                let bits = match width {
                    8 => i64::from_be_bytes(chunk(row.key, offset)?),
                    4 => u32::from_be_bytes(chunk(row.key, offset)?).into(),
                    2 => u16::from_be_bytes(chunk(row.key, offset)?).into(),
                    _ => u8::from_be_bytes(chunk(row.key, offset)?).into(),
                };
                // Flipping the sign bit has added half of the range.
                Some(bits.wrapping_sub(i64::from(signed) << (8 * width - 1)))
            }
            Position::Variable { .. } | Position::Other => None,
        }
    }

    /// The bytes of a text or binary column.
    #[inline(always)]
    pub fn bytes<'a>(&self, row: &RowRef<'a>) -> Option<&'a [u8]> {
        let Position::Variable { rank } = self.position else { return None };
        let body = self.body(row)?;
        // Only lengths that take one or two bytes.
        let content_at = |at: usize| match *body.get(at..)? {
            [length @ ..0x80, ..] => Some(at + 1..at + 1 + usize::from(length)),
            [low, high @ ..0x80, ..] => {
                Some(at + 2..at + 2 + (usize::from(low & 0x7f) | usize::from(high) << 7))
            }
            _ => None,
        };
        let mut at = row.layout.variable_start;
        for _ in 0..rank {
            at = content_at(at)?.end;
        }
        body.get(content_at(at)?)
    }

    /// Appends the value as [`ValueRef::encode`](crate::row::value::ValueRef::encode) does. Text is not validated again, so the row must
    /// be a stored one.
    #[inline(always)]
    pub fn encode(&self, row: &RowRef<'_>, out: &mut Vec<u8>) -> Option<()> {
        if let Position::Variable { .. } = self.position {
            let bytes = self.bytes(row)?;
            match bytes.len() {
                length @ ..0x80 => out.put(&[self.tag, length as u8]),
                length => out.put(&[self.tag, length as u8 | 0x80, (length >> 7) as u8]),
            }
            out.put(bytes);
        } else {
            let mut encoded = [self.tag; 9];
            encoded[1..].copy_from_slice(&self.integer(row)?.to_le_bytes());
            out.put(&encoded);
        }
        Some(())
    }
}

#[inline(always)]
fn chunk<const N: usize>(bytes: &[u8], offset: u32) -> Option<[u8; N]> {
    bytes.get(offset as usize..offset as usize + N)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{
        catalog::{Column, Table, schema::ColumnType::*},
        row::{encode_row, value::ValueRef},
    };

    proptest! {
        #[test]
        fn it_agrees_with_get(bits: i64, text in "[a-z]{0,140}", null: bool) {
            let integers = [I8, I16, I32, I64, U8, U16, U32, U64];
            let types = integers.into_iter().chain(integers).chain([Text { max_chars: 140 }; 2]);
            let column = |(index, of)| Column { nullable: index >= 8, ..Column::new(format!("c{index}"), of) };
            let schema = Schema::new(Table::new("t", types.enumerate().map(column).collect(), (0..8).collect())).unwrap();
            let mut values: Vec<ValueRef<'_>> = vec![(bits as i8).into(), (bits as i16).into(), (bits as i32).into(), bits.into()];
            values.extend([(bits as u8).into(), (bits as u16).into(), (bits as u32).into(), ValueRef::UInt(bits as u64)]);
            values.extend_from_within(..);
            values.extend([text.as_str().into(), ValueRef::from("last")]);
            if null {
                values[8..].fill(ValueRef::Null);
            }
            let (key, body) = encode_row(&schema, &values).unwrap();
            let row = RowRef::new(&schema, 1, &key, &body).unwrap();
            for (column, value) in values.iter().enumerate() {
                let accessor = Accessor::new(&schema, column as u16);
                prop_assert_eq!(accessor.integer(&row), value.as_integer().map(|value| value as i64));
                prop_assert_eq!(accessor.bytes(&row), value.as_bytes());
                let (mut direct, mut expected) = (Vec::new(), Vec::new());
                value.encode(&mut expected);
                prop_assert_eq!(accessor.encode(&row, &mut direct).map(|()| direct), (!value.is_null()).then_some(expected));
            }
        }
    }
}
