//! Conversion between stored values and the values of expressions.

use twofold_proto::{
    catalog::schema::{ColumnType, Schema},
    row::{Accessor, RowRef, value::ValueRef},
    wire::Malformed,
};

use super::check::require;
use crate::{
    decimal::{Decimal, SCALE_MAX},
    types::SqlType,
    value::{Datum, is_stored_invalid_member},
};

/// A stored column and its place in the program's row.
#[derive(Clone, Debug)]
pub(super) struct Source {
    pub target: usize,
    pub accessor: Accessor,
    pub form: Form,
    pub column: u16,
    column_type: ColumnType,
    pub sql_type: SqlType,
}

/// The variant of [`Datum`] that [`Datum::from_column`] produces, where there is a fast path for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Form {
    Int,
    UInt,
    Decimal(u8),
    Date,
    DateTime,
    Text,
    Other,
}

impl Source {
    /// The sources of these columns, whose values go to the row from position `start` on.
    pub fn all(schema: &Schema, columns: &[(u16, SqlType)], start: usize) -> Result<Vec<Source>, Malformed> {
        let mut sources = Vec::with_capacity(columns.len());
        for (target, &(column, sql_type)) in (start..).zip(columns) {
            sources.push(Source::new(schema, column, sql_type, target)?);
        }
        Ok(sources)
    }

    fn new(schema: &Schema, column: u16, sql_type: SqlType, target: usize) -> Result<Source, Malformed> {
        use ColumnType::*;
        let column_type =
            schema.columns.get(usize::from(column)).ok_or(Malformed("program: no such column"))?.column_type;
        let agrees = match (column_type, sql_type) {
            (Text { .. }, _) => sql_type.is_string(),
            (_, SqlType::Decimal { scale, .. }) => scale <= SCALE_MAX,
            _ => column_type.width().is_none() == sql_type.is_string(),
        };
        require(agrees, "program: a column has another type")?;
        let form = match (column_type, sql_type) {
            (Date, _) => Form::Date,
            (DateTime | Timestamp, _) => Form::DateTime,
            (I8 | I16 | I32 | I64, SqlType::Decimal { scale, .. }) => Form::Decimal(scale),
            (I8 | I16 | I32 | I64, _) if sql_type.is_integer() => Form::Int,
            (U8 | U16 | U32 | U64, _) => Form::UInt,
            (Text { .. }, _) => Form::Text,
            _ => Form::Other,
        };
        Ok(Source { target, accessor: Accessor::new(schema, column), form, column, column_type, sql_type })
    }

    /// Reads an integer into `value` if that is of the same variant already, as it is after an earlier row. Returns whether it did.
    #[inline(always)]
    pub fn reload(&self, row: &RowRef<'_>, value: &mut Datum) -> bool {
        let Some(integer) = self.accessor.integer(row) else { return false };
        match (self.form, value) {
            (Form::Int, Datum::Int(old)) | (Form::DateTime, Datum::DateTime(old)) => *old = integer,
            (Form::Decimal(scale), Datum::Decimal(old)) => *old = Decimal { digits: integer.into(), scale },
            (Form::Date, Datum::Date(old)) => *old = integer as i32,
            (Form::UInt, Datum::UInt(old)) => *old = integer as u64,
            _ => return false,
        }
        true
    }

    /// Reads the column into `value`, reusing its buffer. Returns the length of a string, or 0.
    #[inline]
    pub fn load(&self, row: &RowRef<'_>, value: &mut Datum) -> Result<usize, Malformed> {
        if let (Form::Text, Datum::Text(buffer)) = (self.form, &mut *value)
            && let Some(bytes) = self.accessor.bytes(row)
            && !is_stored_invalid_member(bytes)
        {
            buffer.clear();
            match bytes {
                &[letter @ ..0x80] => buffer.push(letter.into()),
                _ => buffer
                    .push_str(std::str::from_utf8(bytes).map_err(|_| Malformed("row: text is not UTF-8"))?),
            }
            return Ok(bytes.len());
        }
        self.load_any(row, value)
    }

    #[inline(never)]
    fn load_any(&self, row: &RowRef<'_>, value: &mut Datum) -> Result<usize, Malformed> {
        match (row.get(self.column)?, &mut *value) {
            (ValueRef::Text(text), Datum::Text(buffer)) if !is_stored_invalid_member(text.as_bytes()) => {
                (*text).clone_into(buffer)
            }
            (stored, _) => *value = Datum::from_column(stored, self.column_type, self.sql_type),
        }
        Ok(value.as_bytes().map_or(0, <[u8]>::len))
    }
}

/// The stored form of a value for a lookup in a column of these types; `None` if no stored value equals it.
pub(super) fn stored_form(value: &Datum, column_type: ColumnType, sql_type: SqlType) -> Option<ValueRef<'_>> {
    Some(match (value, sql_type) {
        (
            Datum::Int(_) | Datum::UInt(_) | Datum::Decimal(_) | Datum::Wide(_),
            SqlType::Decimal { scale, .. },
        ) => value.to_stored_decimal(column_type, scale)?,
        (Datum::Int(value @ (0 | 1)), _) if column_type == ColumnType::Bool => ValueRef::Bool(*value == 1),
        (Datum::Int(value) | Datum::DateTime(value) | Datum::Time(value), _) => ValueRef::Int(*value),
        (Datum::UInt(value), _) => ValueRef::UInt(*value),
        (Datum::Date(days), _) => ValueRef::Int((*days).into()),
        (Datum::Double(value), _) => ValueRef::Float(*value),
        (Datum::Text(text) | Datum::Json(text, _), _) => text.as_str().into(),
        (Datum::Binary(bytes), _) => bytes.as_slice().into(),
        (Datum::Null | Datum::Decimal(_) | Datum::Wide(_), _) => return None,
    })
}
