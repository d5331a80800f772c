//! Rows: the same bytes in memory and on the wire.
//!
//! ```text
//! key    the primary key's columns (crate::row::key); its length travels beside it
//! body   null bitmap of the other columns, in column order, lowest bit first; unused bits 0; columns of the key of which it has a
//!        sort key alone (crate::row::collation) are among these others
//!        the fixed-width ones, in column order, little-endian, 0 if NULL
//!        the variable-width ones, in column order: LEB128 length and the bytes, length 0 if NULL;
//!        with the null bit set, other bytes are a reference to a large value (crate::row::large)
//! ```
//!
//! A row has exactly one encoding, so equal rows have equal bytes. One that was written under an older version of
//! the schema lacks the columns added since: they read as [`Column::initial_value`](crate::catalog::Column::initial_value). It
//! keeps the values of the columns dropped since, which are skipped.

mod accessor;
pub mod collation;
pub mod dropped_columns;
pub mod index;
pub mod key;
pub mod large;
mod references;
mod skeleton;
pub mod value;

use std::{borrow::Cow, ops::Range};

pub use self::accessor::Accessor;
use crate::{
    catalog::schema::{ColumnType, Family, Layout, Place, Schema},
    operation::result::{Refusal, ResultCode},
    row::{
        key::{check_key, encode_key, key_column},
        large::{IN_PARTS, Reference},
        value::{Value, ValueRef},
    },
    wire::{Malformed, Reader, Writer},
};

/// A row, read in place. Bytes that make no sense give [`Malformed`] where they are read.
#[derive(Clone, Copy, Debug)]
pub struct RowRef<'a> {
    schema: &'a Schema,
    layout: &'a Layout,
    key: &'a [u8],
    body: &'a [u8],
}

impl<'a> RowRef<'a> {
    /// The row of this key and body, laid out by this version of the schema. One of the next version has that schema.
    ///
    /// # Errors
    /// If the schema has no such version (yet), or the body is too short for it.
    #[inline]
    pub fn new(
        schema: &'a Schema,
        version: u32,
        key: &'a [u8],
        body: &'a [u8],
    ) -> Result<RowRef<'a>, Malformed> {
        let Some(layout) = schema.layout(version) else {
            let next = schema.next().ok_or(Malformed("row: unknown version of the schema"))?;
            return RowRef::new(next, version, key, body);
        };
        if body.len() < layout.variable_start {
            return Err(Malformed("row: too short"));
        }
        Ok(RowRef { schema, layout, key, body })
    }

    /// The schema.
    pub fn schema(&self) -> &'a Schema {
        self.schema
    }

    /// The encoded key.
    pub fn key(&self) -> &'a [u8] {
        self.key
    }

    /// The encoded body.
    pub fn body(&self) -> &'a [u8] {
        self.body
    }

    /// The value of a column.
    ///
    /// # Errors
    /// If the bytes, or the index, make no sense; [`IN_PARTS`] if the column holds a reference.
    #[inline]
    pub fn get(&self, column: u16) -> Result<ValueRef<'a>, Malformed> {
        let Some(&place) = self.layout.places.get(usize::from(column)) else {
            let added = self.schema.columns.get(usize::from(column));
            return added.map(|column| column.initial_value()).ok_or(Malformed("column index"));
        };
        match place {
            Place::Key(position) => key_column(self.schema, self.key, position),
            Place::Variable { bit, is_large: true, .. } if is_null(self.body, bit) => {
                self.reference(column).map_or(Ok(ValueRef::Null), |_| Err(IN_PARTS))
            }
            Place::Fixed { bit, .. } | Place::Variable { bit, .. } if is_null(self.body, bit) => {
                Ok(ValueRef::Null)
            }
            Place::Fixed { offset, width, .. } => {
                self.column_type(column).read_fixed(&self.body[offset..offset + width])
            }
            Place::Variable { rank, .. } => {
                let bytes = &self.body[variable_range(self.layout, self.body, rank)?.content];
                variable_value(self.column_type(column), bytes)
            }
        }
    }

    /// Calls `visit` with the index and value of every column, in one pass over the row.
    ///
    /// # Errors
    /// As [`RowRef::get`].
    #[inline]
    pub fn visit(&self, mut visit: impl FnMut(u16, ValueRef<'a>)) -> Result<(), Malformed> {
        let mut variable = self.variable_part();
        for (index, (column, place)) in (0..).zip(self.schema.columns.iter().zip(&self.layout.places)) {
            visit(index, self.next_value(index, column.column_type, Some(place), &mut variable)?);
        }
        self.later_columns().try_for_each(|index| self.get(index).map(|value| visit(index, value)))
    }

    /// The value of every column, in one pass over the row. Those after an error are meaningless.
    #[inline]
    pub fn iter(self) -> impl ExactSizeIterator<Item = Result<ValueRef<'a>, Malformed>> {
        let mut variable = self.variable_part();
        self.schema.columns.iter().enumerate().map(move |(index, column)| {
            self.next_value(index as u16, column.column_type, self.layout.places.get(index), &mut variable)
        })
    }

    /// Fails if [`RowRef::get`] would fail for some column. Integers outside the key need no reading for this.
    ///
    /// # Errors
    /// As [`RowRef::get`].
    #[inline]
    pub fn check_readable(&self) -> Result<(), Malformed> {
        let mut variable = self.variable_part();
        for &index in &self.layout.restricted {
            let place = self.layout.places.get(usize::from(index));
            self.next_value(index, self.column_type(index), place, &mut variable)?;
        }
        self.schema.primary_key.iter().try_for_each(|&index| self.get(index).map(drop))
    }

    fn variable_part(&self) -> Reader<'a> {
        Reader::new(&self.body[self.layout.variable_start..], "row")
    }

    /// Like [`RowRef::get`], if `variable` has passed all variable-width columns before this one.
    #[inline(always)]
    fn next_value(
        &self,
        index: u16,
        column_type: ColumnType,
        place: Option<&Place>,
        variable: &mut Reader<'a>,
    ) -> Result<ValueRef<'a>, Malformed> {
        match place {
            Some(&Place::Fixed { bit, offset, width }) if !is_null(self.body, bit) => {
                column_type.read_fixed(&self.body[offset..offset + width])
            }
            Some(&Place::Variable { bit, skipped, .. }) => {
                skip_values(variable, skipped)?;
                let length = variable.varint()?;
                let bytes = variable.bytes(length as usize)?;
                if is_null(self.body, bit) { self.get(index) } else { variable_value(column_type, bytes) }
            }
            _ => self.get(index),
        }
    }

    /// The columns that it lacks, as they were added later.
    pub(crate) fn later_columns(&self) -> Range<u16> {
        self.layout.places.len() as u16..self.schema.columns.len() as u16
    }

    /// Whether it is laid out as new rows are.
    #[inline]
    pub fn has_newest_layout(&self) -> bool {
        std::ptr::eq(self.layout, self.schema.newest_layout())
    }

    /// Whether the other row, of the same table, has equal values.
    ///
    /// # Errors
    /// As [`RowRef::get`].
    pub fn has_values_of(&self, other: &RowRef<'_>) -> Result<bool, Malformed> {
        if self.layout.since == other.layout.since && !self.layout.has_dropped {
            return Ok(self.body == other.body);
        }
        // A row in an older layout is rewritten with its references, so the same value has the same reference.
        for column in 0..self.schema.columns.len() as u16 {
            if !self.has_value_of(other, column)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the other row has an equal value, or the same reference, in one column.
    ///
    /// # Errors
    /// As [`RowRef::get`].
    pub fn has_value_of(&self, other: &RowRef<'_>, column: u16) -> Result<bool, Malformed> {
        Ok(match (self.reference(column), other.reference(column)) {
            (None, None) => self.get(column)? == other.get(column)?,
            (own, others) => own == others,
        })
    }

    /// Whether it has the same values in the columns of an index as another version of the row. This costs less than their entries.
    pub fn has_entry_of(&self, other: &RowRef<'_>, columns: &[u16]) -> bool {
        columns.iter().all(|&column| match (self.content(column), other.content(column)) {
            (Some(own), Some(others)) if own == others => true,
            _ => self.has_value_of(other, column) == Ok(true),
        })
    }

    /// The unvalidated bytes of a column, if the body has a value for it.
    #[inline]
    fn content(&self, column: u16) -> Option<&'a [u8]> {
        match *self.layout.places.get(usize::from(column))? {
            Place::Fixed { bit, offset, width } if !is_null(self.body, bit) => {
                self.body.get(offset..offset + width)
            }
            Place::Variable { bit, rank, .. } if !is_null(self.body, bit) => {
                self.body.get(variable_range(self.layout, self.body, rank).ok()?.content)
            }
            _ => None,
        }
    }

    /// Like [`RowRef::get`]. A reference is refused as [`ResultCode::RowTooBig`], which tells the client to fetch the value.
    ///
    /// # Errors
    /// The refusal names the column.
    #[inline]
    pub fn value(&self, column: u16) -> Result<ValueRef<'a>, Refusal> {
        self.get(column).map_err(|malformed| Refusal { column: Some(column), ..malformed.into() })
    }

    /// Appends its body as an older version of the schema lays rows out: without what was added since.
    ///
    /// # Errors
    /// If there is no such version, or the row is malformed.
    pub fn encode_as_of(&self, version: u32, out: &mut Vec<u8>) -> Result<(), Refusal> {
        let layout = self.schema.layout(version).filter(|layout| !layout.has_dropped);
        let layout = layout.ok_or(Malformed("row: unknown version of the schema"))?;
        encode_layout(self.schema, layout, 0..layout.places.len() as u16, |column| self.value(column), out)
    }

    /// The values of all columns.
    ///
    /// # Errors
    /// As [`RowRef::get`].
    pub fn values(&self) -> Result<Vec<Value>, Malformed> {
        let mut values = Vec::with_capacity(self.schema.columns.len());
        self.visit(|_, value| values.push(value.into_owned()))?;
        Ok(values)
    }

    #[inline]
    fn column_type(&self, column: u16) -> ColumnType {
        self.schema.columns[usize::from(column)].column_type
    }
}

#[inline]
fn variable_value(column_type: ColumnType, bytes: &[u8]) -> Result<ValueRef<'_>, Malformed> {
    if column_type.family() == Family::Binary {
        return Ok(ValueRef::Binary(Cow::Borrowed(bytes)));
    }
    let text = std::str::from_utf8(bytes).map_err(|_| Malformed("row: text is not UTF-8"))?;
    Ok(ValueRef::Text(Cow::Borrowed(text)))
}

#[inline]
fn is_null(body: &[u8], bit: usize) -> bool {
    body[bit / 8] & (1 << (bit % 8)) != 0
}

#[inline]
fn set_null(body: &mut [u8], bit: usize, null: bool) {
    let mask = 1 << (bit % 8);
    if null {
        body[bit / 8] |= mask;
    } else {
        body[bit / 8] &= !mask;
    }
}

/// Passes the variable-width values of so many dropped columns.
#[inline(always)]
fn skip_values(variable: &mut Reader<'_>, count: u16) -> Result<(), Malformed> {
    #[cold]
    fn skip(variable: &mut Reader<'_>) -> Result<(), Malformed> {
        let length = variable.varint()?;
        variable.bytes(length as usize).map(drop)
    }
    (0..count).try_for_each(|_| skip(variable))
}

/// Where a variable-width value is.
struct VariableRange {
    /// Where its length begins.
    start: usize,
    content: Range<usize>,
}

fn variable_range(layout: &Layout, body: &[u8], rank: usize) -> Result<VariableRange, Malformed> {
    let mut reader = Reader::new(&body[layout.variable_start..], "row");
    for _ in 0..rank {
        let length = reader.varint()?;
        reader.bytes(length as usize)?;
    }
    let start = body.len() - reader.rest().len();
    let length = reader.varint()? as usize;
    let content = body.len() - reader.rest().len();
    reader.bytes(length)?;
    Ok(VariableRange { start, content: content..content + length })
}

/// Bytes of a number as LEB128.
fn varint_length(value: usize) -> usize {
    (value | 1).ilog2() as usize / 7 + 1
}

/// The row of this key and body, if they are one of the table under this version, exactly as [`encode_row`] would have written it.
///
/// # Errors
/// The column at fault, [`ResultCode::RowTooBig`], or [`ResultCode::Malformed`].
pub fn check_row<'a>(
    schema: &'a Schema,
    version: u32,
    key: &'a [u8],
    body: &'a [u8],
) -> Result<RowRef<'a>, Refusal> {
    let layout = schema.layout(version).ok_or(Malformed("row: unknown version of the schema"))?;
    check_key(schema, key)?;
    check_body(schema, layout, key.len(), body)?;
    let row = RowRef { schema, layout, key, body };
    let folds = |&column: &u16| !schema.column(column).collation.is_binary();
    if schema.primary_key.iter().any(folds) {
        for (position, &column) in schema.primary_key.iter().enumerate().filter(|(_, column)| folds(column)) {
            let (in_key, text) = (key_column(schema, key, position)?, row.get(column)?);
            let mut sort_key = Vec::new();
            if let ValueRef::Text(text) = &text {
                schema.column(column).put_sort_key(text, &mut sort_key);
            }
            if !matches!(text, ValueRef::Text(_)) || in_key.as_bytes() != Some(&sort_key) {
                return Err(Refusal::of_column(column)(ResultCode::Malformed));
            }
        }
    }
    Ok(row)
}

fn check_body(schema: &Schema, layout: &Layout, key_length: usize, body: &[u8]) -> Result<(), Refusal> {
    if key_length + body.len() > schema.row_bytes_max() {
        return Err(ResultCode::RowTooBig.into());
    }
    let fixed = body.get(..layout.variable_start).ok_or(Malformed("row: too short"))?;
    let (nulls, _) = fixed.split_at(layout.bitmap);
    let mut variable = Reader::new(&body[layout.variable_start..], "row");
    if nulls.iter().all(|&byte| byte == 0) {
        // Nothing can be wrong with an integer that is no NULL.
        for &column in &layout.restricted {
            check_column(schema, layout, column, fixed, &mut variable)?;
        }
    } else {
        if (layout.bits..layout.bitmap * 8).any(|bit| is_null(fixed, bit)) {
            return Err(Malformed("row: unused bits of the null bitmap are set").into());
        }
        for column in 0..layout.places.len() as u16 {
            check_column(schema, layout, column, fixed, &mut variable)?;
        }
    }
    skip_values(&mut variable, layout.trailing)?;
    variable.finish().map_err(Refusal::from)
}

/// Checks one column of a row: its fixed-width part is `fixed`, its variable-width values from this column's on are
/// what `variable` has left.
fn check_column(
    schema: &Schema,
    layout: &Layout,
    index: u16,
    fixed: &[u8],
    variable: &mut Reader<'_>,
) -> Result<(), Refusal> {
    let column = schema.column(index);
    let refuse = Refusal::of_column(index);
    let null = match layout.places[usize::from(index)] {
        Place::Key(_) => return Ok(()),
        Place::Fixed { bit, offset, width } => {
            let bytes = &fixed[offset..offset + width];
            let null = is_null(fixed, bit);
            if null && bytes.iter().any(|&byte| byte != 0) {
                return Err(refuse(ResultCode::Malformed));
            }
            column.column_type.read_fixed(bytes).map_err(|_| refuse(ResultCode::Malformed))?;
            null
        }
        Place::Variable { bit, skipped, is_large, .. } => {
            skip_values(variable, skipped)?;
            let before = variable.rest().len();
            let length = variable.varint()? as usize;
            let canonical = before - variable.rest().len() == varint_length(length);
            let bytes = variable.bytes(length)?;
            let null = is_null(fixed, bit);
            if null && is_large && canonical && length != 0 {
                return Reference::parse(bytes).map(drop).map_err(|_| refuse(ResultCode::Malformed));
            }
            let text = column.column_type.family() == Family::Text;
            if !text && !null && !column.fits_vector(bytes) {
                return Err(refuse(ResultCode::WrongType));
            }
            if !canonical || null && length != 0 || text && std::str::from_utf8(bytes).is_err() {
                return Err(refuse(ResultCode::Malformed));
            }
            column.column_type.fit_length(bytes).map_err(&refuse)?;
            null
        }
    };
    if null && !column.nullable {
        return Err(refuse(ResultCode::NullValue));
    }
    Ok(())
}

/// The key and the body of the row whose columns have these values, one for each column.
///
/// # Errors
/// The column that does not take its value; [`ResultCode::WrongType`] for another number of values,
/// [`ResultCode::RowTooBig`].
pub fn encode_row(schema: &Schema, values: &[ValueRef<'_>]) -> Result<(Vec<u8>, Vec<u8>), Refusal> {
    let estimate = |value: &ValueRef<'_>| match value {
        ValueRef::Text(text) => text.len() + size_of::<u32>(),
        ValueRef::Binary(bytes) => bytes.len() + size_of::<u32>(),
        _ => size_of::<u64>(),
    };
    let mut key = Vec::with_capacity(schema.primary_key.len() * size_of::<u64>());
    let mut body = Vec::with_capacity(values.iter().map(estimate).sum());
    encode_body(schema, values, &mut body)?;
    let columns = schema.primary_key.iter();
    let key_values: Vec<ValueRef<'_>> = columns.map(|&index| values[usize::from(index)].borrowed()).collect();
    encode_key(schema, &key_values, &mut key)?;
    if key.len() + body.len() > schema.written_bytes_max() {
        return Err(ResultCode::RowTooBig.into());
    }
    Ok((key, body))
}

/// Appends the body of the row whose columns have these values, one for each column; those that the key has are skipped.
///
/// # Errors
/// As [`encode_row`], but for the row's size. `out` is then as it was.
pub fn encode_body(schema: &Schema, values: &[ValueRef<'_>], out: &mut Vec<u8>) -> Result<(), Refusal> {
    if values.len() != schema.columns.len() {
        return Err(ResultCode::WrongType.into());
    }
    encode_body_with(schema, |column| Ok(values[usize::from(column)].borrowed()), out)
}

/// Appends the body of the row whose columns have the values that `value_of` gives: for those outside the key, in
/// their order.
///
/// # Errors
/// As [`encode_body`], and those of `value_of`.
pub fn encode_body_with<'v>(
    schema: &Schema,
    value_of: impl FnMut(u16) -> Result<ValueRef<'v>, Refusal>,
    out: &mut Vec<u8>,
) -> Result<(), Refusal> {
    encode_columns_with(schema, 0..schema.columns.len() as u16, value_of, out)
}

/// Like [`encode_body_with`], for some columns in ascending order. Each other column outside the key must have an
/// [`integer_offset`], and is left as 0.
///
/// # Errors
/// As [`encode_body_with`].
pub fn encode_columns_with<'v>(
    schema: &Schema,
    columns: impl Iterator<Item = u16>,
    value_of: impl FnMut(u16) -> Result<ValueRef<'v>, Refusal>,
    out: &mut Vec<u8>,
) -> Result<(), Refusal> {
    encode_layout(schema, schema.newest_layout(), columns, value_of, out)
}

/// Where a body of the newest layout has the little-endian value of an integer column that cannot be NULL.
pub fn integer_offset(schema: &Schema, column: u16) -> Option<usize> {
    let (index, places) = (usize::from(column), &schema.newest_layout().places);
    let (column, &Place::Fixed { offset, .. }) = (schema.column(index), places.get(index)?) else {
        return None;
    };
    (!column.nullable && matches!(column.column_type.family(), Family::Int | Family::UInt)).then_some(offset)
}

fn encode_layout<'v>(
    schema: &Schema,
    layout: &Layout,
    columns: impl Iterator<Item = u16>,
    mut value_of: impl FnMut(u16) -> Result<ValueRef<'v>, Refusal>,
    out: &mut Vec<u8>,
) -> Result<(), Refusal> {
    let start = out.len();
    out.resize(start + layout.variable_start, 0);
    for index in columns {
        let (column, place) = (schema.column(index), &layout.places[usize::from(index)]);
        if let Place::Key(_) = place {
            continue;
        }
        let fitted = value_of(index).and_then(|value| column.fit(value).map_err(Refusal::of_column(index)));
        let value = match fitted {
            Ok(value) => value,
            Err(refusal) => {
                out.truncate(start);
                return Err(refusal);
            }
        };
        if let Place::Fixed { bit, .. } | Place::Variable { bit, .. } = *place {
            set_null(&mut out[start..], bit, value.is_null());
        }
        match *place {
            Place::Fixed { offset, width, .. } if !value.is_null() => {
                column.column_type.write_fixed(&value, &mut out[start + offset..start + offset + width]);
            }
            Place::Variable { .. } => {
                let bytes = value.as_bytes().unwrap_or_default();
                out.put_varint(u32::try_from(bytes.len()).expect("lengths of values fit 32 bits"));
                out.put(bytes);
            }
            _ => {}
        }
    }
    Ok(())
}

/// Replaces a range by two slices. Unlike `Vec::splice`, this copies them in bulk.
fn replace(body: &mut Vec<u8>, range: Range<usize>, [first, second]: [&[u8]; 2]) {
    let (middle, old_length) = (range.start + first.len(), body.len());
    let end = middle + second.len();
    let new_length = end + old_length - range.end;
    body.resize(old_length.max(new_length), 0);
    body.copy_within(range.end..old_length, end);
    body[range.start..middle].copy_from_slice(first);
    body[middle..end].copy_from_slice(second);
    body.truncate(new_length);
}

/// Changes the columns of a row, one after the other, in a buffer of the caller.
#[derive(Debug)]
pub struct RowEditor<'a> {
    schema: &'a Schema,
    key: &'a [u8],
    body: &'a mut Vec<u8>,
}

impl<'a> RowEditor<'a> {
    /// Puts the body of `row`, brought to the newest version of the schema, into `body`.
    ///
    /// # Errors
    /// If the row is malformed.
    pub fn new(row: &RowRef<'a>, body: &'a mut Vec<u8>) -> Result<RowEditor<'a>, Refusal> {
        body.clear();
        if row.has_newest_layout() {
            body.extend_from_slice(row.body);
        } else {
            encode_body_with(row.schema, |column| row.value(column), body)?;
        }
        Ok(RowEditor { schema: row.schema, key: row.key, body })
    }

    /// The row as it is now.
    pub fn row(&self) -> RowRef<'_> {
        RowRef { schema: self.schema, layout: self.schema.newest_layout(), key: self.key, body: self.body }
    }

    /// Sets a column.
    ///
    /// # Errors
    /// What the column has against the value; a column of the key, or none, is [`ResultCode::Malformed`].
    pub fn set(&mut self, index: u16, value: ValueRef<'_>) -> Result<(), Refusal> {
        let schema = self.schema;
        let refuse = Refusal::of_column(index);
        let layout = schema.newest_layout();
        let place = *layout.places.get(usize::from(index)).ok_or_else(|| refuse(ResultCode::Malformed))?;
        let column = schema.column(index);
        let value = column.fit(value).map_err(&refuse)?;
        match place {
            Place::Key(_) => return Err(refuse(ResultCode::Malformed)),
            // Its sort key is in the key.
            _ if !column.collation.is_binary() && schema.primary_key.contains(&index) => {
                return Err(refuse(ResultCode::Malformed));
            }
            Place::Fixed { bit, offset, width } => {
                set_null(self.body, bit, value.is_null());
                let bytes = &mut self.body[offset..offset + width];
                if value.is_null() {
                    bytes.fill(0);
                } else {
                    column.column_type.write_fixed(&value, bytes);
                }
            }
            Place::Variable { bit, rank, .. } => {
                let bytes = value.as_bytes().unwrap_or_default();
                let range = variable_range(layout, self.body, rank)?;
                let mut length = Vec::with_capacity(5);
                length.put_varint(u32::try_from(bytes.len()).expect("lengths of values fit 32 bits"));
                // Editing in several steps must not grow a row without bound before its size is checked.
                let size = self.body.len() - (range.content.end - range.start) + length.len() + bytes.len();
                if self.key.len() + size > schema.row_bytes_max() {
                    return Err(refuse(ResultCode::RowTooBig));
                }
                replace(self.body, range.start..range.content.end, [&length, bytes]);
                set_null(self.body, bit, value.is_null());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "row_tests.rs"]
pub(crate) mod tests;
