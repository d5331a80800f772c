//! Fast reads of one column from many rows.

use super::{RowRef, is_null};
use crate::schema::{Family, Place, Schema};

/// The position of a column in rows of the schema's newest layout, computed once for a scan.
///
/// Its methods cover the common cases and return `None` for the rest: NULL, other types, rows of other layouts and malformed
/// rows. The caller then uses [`RowRef::get`].
#[derive(Clone, Copy, Debug)]
pub struct Accessor {
    /// The number of columns, which identifies a layout among those of a table.
    columns: usize,
    position: Position,
}

#[derive(Clone, Copy, Debug)]
enum Position {
    KeyInteger { offset: usize, width: usize, signed: bool },
    BodyInteger { bit: usize, offset: usize, width: usize, signed: bool },
    Variable { bit: usize, rank: usize },
    Other,
}

impl Accessor {
    /// For a column of this schema's table.
    pub fn new(schema: &Schema, column: u16) -> Accessor {
        let places = &schema.newest_layout().places;
        let type_of = |column: u16| schema.columns[usize::from(column)].column_type;
        let position = places.get(usize::from(column)).and_then(|place| {
            let family = type_of(column).family();
            let (signed, is_integer) = (family == Family::Int, matches!(family, Family::Int | Family::UInt));
            match *place {
                Place::Key(position) if is_integer => {
                    let before = schema.primary_key[..position].iter().map(|column| type_of(*column).width());
                    let offset = before.sum::<Option<usize>>()?;
                    Some(Position::KeyInteger { offset, width: type_of(column).width()?, signed })
                }
                Place::Fixed { bit, offset, width } if is_integer => {
                    Some(Position::BodyInteger { bit, offset, width, signed })
                }
                Place::Variable { bit, rank } => Some(Position::Variable { bit, rank }),
                Place::Key(_) | Place::Fixed { .. } => None,
            }
        });
        Accessor { columns: places.len(), position: position.unwrap_or(Position::Other) }
    }

    /// The value of an integer, date or time column. An unsigned value is cast to `i64`.
    #[inline(always)]
    pub fn integer(&self, row: &RowRef<'_>) -> Option<i64> {
        match self.position {
            Position::BodyInteger { bit, offset, width, signed } => {
                if row.layout.places.len() != self.columns || is_null(row.body, bit) {
                    return None;
                }
                let bytes = row.body.get(offset..)?;
                let bits = match width {
                    8 => return Some(i64::from_le_bytes(*bytes.first_chunk()?)),
                    4 => u32::from_le_bytes(*bytes.first_chunk()?).into(),
                    2 => u16::from_le_bytes(*bytes.first_chunk()?).into(),
                    _ => i64::from(*bytes.first()?),
                };
                let unused = if signed { 64 - 8 * width } else { 0 };
                Some(bits << unused >> unused)
            }
            Position::KeyInteger { offset, width, signed } => {
                let bytes = row.key.get(offset..)?;
                let bits = match width {
                    8 => i64::from_be_bytes(*bytes.first_chunk()?),
                    4 => u32::from_be_bytes(*bytes.first_chunk()?).into(),
                    2 => u16::from_be_bytes(*bytes.first_chunk()?).into(),
                    _ => i64::from(*bytes.first()?),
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
        let Position::Variable { bit, rank } = self.position else { return None };
        if row.layout.places.len() != self.columns || is_null(row.body, bit) {
            return None;
        }
        // Only lengths that take one byte.
        let length_at =
            |at: usize| row.body.get(at).filter(|length| **length < 0x80).map(|length| usize::from(*length));
        let mut at = row.layout.variable_start;
        for _ in 0..rank {
            at += 1 + length_at(at)?;
        }
        row.body.get(at + 1..at + 1 + length_at(at)?)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{
        row::encode_row,
        schema::{Column, ColumnType::*, Table},
        value::ValueRef,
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
                prop_assert_eq!(accessor.bytes(&row), value.as_bytes().filter(|_| text.len() < 0x80));
            }
        }
    }
}
