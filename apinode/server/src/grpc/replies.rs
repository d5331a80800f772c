//! Writes the results of row operations as protobuf, straight from the cluster's encoding.
//!
//! The bytes are those that prost would write, except that a row has its columns in the requested order, not sorted by name.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use prost::{
    bytes::Bytes,
    encoding::{encode_varint, encoded_len_varint, message},
};
use twofold_client_driver::whole_rows::visit_columns;
use twofold_grpc::v1 as pb;
use twofold_proto::{
    catalog::schema::{ColumnType, Schema},
    error::Error,
    failure::Failure,
    ids::TableId,
    operation::{
        OperationKind,
        result::{ResultRef, ReturnedRow},
    },
    row::{Accessor, RowRef, value::ValueRef},
    wire::Malformed,
};

use crate::service::results::{Done, failed};

/// The number of the field `results` in each response.
pub(super) const EXECUTE_RESULTS: u8 = 1;
pub(super) const SESSION_RESULTS: u8 = 5;
pub(super) const SNAPSHOT_RESULTS: u8 = 2;

/// Columns whose names a thread keeps encoded. Beyond that it starts again, which also forgets dropped tables.
const COLUMNS_KEPT_MAX: usize = 16_384;
const VARINT_BYTES_MAX: usize = 10;
/// The size of an integer column's template. It is fixed, so that copying it takes no call.
const INTEGER_ENTRY_BYTES: usize = 48;
/// The most bytes that a response reserves by the size of its first result.
const RESERVED_BYTES_MAX: usize = 256 << 10;

/// A first guess at the size of a response whose results take `bytes` in the cluster's encoding.
pub(super) fn capacity(results: usize, bytes: usize) -> usize {
    128 + 48 * results + bytes
}

const fn varint_key(number: u8) -> u8 {
    number << 3
}

const fn delimited_key(number: u8) -> u8 {
    number << 3 | 2
}

/// The keys of the fields of `Value`.
const NULL: u8 = varint_key(1);
const BOOL: u8 = varint_key(2);
const INT: u8 = varint_key(3);
const UINT: u8 = varint_key(4);
const FLOAT: u8 = 5 << 3 | 1;
const TEXT: u8 = delimited_key(6);
const BYTES: u8 = delimited_key(7);

#[inline]
fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

/// Starts a nested message, and returns the position of its content. Its length is assumed to take two bytes.
#[inline]
fn begin_message(out: &mut Vec<u8>, number: u8) -> usize {
    out.extend_from_slice(&[delimited_key(number), 0, 0]);
    out.len()
}

#[inline]
fn end_message(out: &mut Vec<u8>, start: usize) {
    match out.len() - start {
        length @ ..0x80 => {
            out[start - 2] = length as u8;
            out.remove(start - 1);
        }
        length @ 0x80..0x4000 => {
            out[start - 2..start].copy_from_slice(&[length as u8 | 0x80, (length >> 7) as u8]);
        }
        length => {
            let mut encoded = Vec::new();
            encode_varint(length as u64, &mut encoded);
            out.splice(start - 2..start, encoded);
        }
    }
}

/// How a column is written: as an entry of the map `Row.columns`.
#[derive(Debug)]
struct Column {
    /// An entry with an integer: the key, the length, the name field, the key and length of the value, and the integer's key and
    /// varint. The lengths and the varint are yet to be filled in.
    template: Box<[u8]>,
    /// The position of the value's length in `template`.
    value_at: usize,
    /// For an integer column with a short name: how to read it, and `template` with padding.
    integer: Option<(Accessor, [u8; INTEGER_ENTRY_BYTES])>,
    is_signed: bool,
}

impl Column {
    fn new(schema: &Schema, index: u16) -> Column {
        use ColumnType::{Date, DateTime, I8, I16, I32, I64, Timestamp, U8, U16, U32, U64};
        let column = &schema.columns[usize::from(index)];
        let is_signed = matches!(column.column_type, I8 | I16 | I32 | I64 | Date | DateTime | Timestamp);
        let is_integer = is_signed || matches!(column.column_type, U8 | U16 | U32 | U64);
        let mut template = vec![delimited_key(1), 0, delimited_key(1)];
        encode_varint(column.name.len() as u64, &mut template);
        template.extend_from_slice(column.name.as_bytes());
        template.push(delimited_key(2));
        let value_at = template.len();
        template.extend([0, if is_signed { INT } else { UINT }]);
        template.extend([0; VARINT_BYTES_MAX]);
        let padded = || std::array::from_fn(|at| template.get(at).copied().unwrap_or(0));
        let is_short = template.len() <= INTEGER_ENTRY_BYTES;
        let integer = (is_integer && is_short).then(|| (Accessor::new(schema, index), padded()));
        Column { template: template.into(), value_at, integer, is_signed }
    }

    /// Writes a value that [`Column::integer`] has read.
    #[inline]
    fn put_integer(&self, out: &mut Vec<u8>, template: &[u8; INTEGER_ENTRY_BYTES], value: i64) {
        let start = out.len();
        out.extend_from_slice(template);
        let entry = &mut out[start..];
        let mut rest = if self.is_signed { zigzag(value) } else { value as u64 };
        let mut last = self.value_at + 2;
        while rest >= 0x80 {
            entry[last] = rest as u8 | 0x80;
            (rest, last) = (rest >> 7, last + 1);
        }
        entry[last] = rest as u8;
        entry[1] = (last - 1) as u8;
        entry[self.value_at] = (last - self.value_at) as u8;
        out.truncate(start + last + 1);
    }

    fn put(&self, out: &mut Vec<u8>, value: &ValueRef<'_>) {
        let float;
        let (key, varint, bytes): (u8, Option<u64>, &[u8]) = match value {
            ValueRef::Null => (NULL, Some(1), &[]),
            ValueRef::Bool(value) => (BOOL, Some(u64::from(*value)), &[]),
            ValueRef::Int(value) => (INT, Some(zigzag(*value)), &[]),
            ValueRef::UInt(value) => (UINT, Some(*value), &[]),
            ValueRef::Float(value) => {
                float = value.to_le_bytes();
                (FLOAT, None, &float)
            }
            ValueRef::Text(text) => (TEXT, Some(text.len() as u64), text.as_bytes()),
            ValueRef::Binary(bytes) => (BYTES, Some(bytes.len() as u64), bytes),
        };
        let name = &self.template[2..self.value_at];
        let length = 1 + varint.map_or(0, encoded_len_varint) + bytes.len();
        out.push(delimited_key(1));
        encode_varint((name.len() + encoded_len_varint(length as u64) + length) as u64, out);
        out.extend_from_slice(name);
        encode_varint(length as u64, out);
        out.push(key);
        if let Some(varint) = varint {
            encode_varint(varint, out);
        }
        out.extend_from_slice(bytes);
    }
}

#[derive(Debug)]
struct Table {
    /// Identifies the definition, since a column can be renamed within a schema version.
    schema: Weak<Schema>,
    columns: Vec<Column>,
}

/// Writes results, and keeps the encoded column names of their tables.
#[derive(Debug, Default)]
pub(super) struct Writer {
    tables: BTreeMap<TableId, Table>,
    /// The columns that were encoded since `tables` was last cleared.
    encoded: usize,
}

impl Writer {
    /// Appends a `repeated Result` field with this number. `sign` is applied to the token of each failure.
    pub fn results<'r>(
        &mut self,
        out: &mut Vec<u8>,
        number: u8,
        results: impl Iterator<Item = Result<Option<Done<'r>>, Failure>>,
        sign: impl Fn(&mut Bytes),
    ) {
        let mut expected = results.size_hint().0;
        for result in results {
            let (before, start) = (out.len(), begin_message(out, number));
            let written = match result {
                Ok(Some(done)) => self.result(out, &done).map_err(|malformed| Error::from(malformed).into()),
                Ok(None) => Ok(()),
                Err(failure) => Err(failure),
            };
            match written {
                Ok(()) => {
                    end_message(out, start);
                    let bytes = (out.len() - before) * std::mem::take(&mut expected);
                    out.reserve(bytes.min(RESERVED_BYTES_MAX));
                }
                Err(failure) => {
                    let mut result = failed(&failure);
                    sign(&mut result.token);
                    out.truncate(before);
                    message::encode(number.into(), &result, out);
                }
            }
        }
    }

    fn result(&mut self, out: &mut Vec<u8>, done: &Done<'_>) -> Result<(), Malformed> {
        let Done { shape, key, result: ResultRef { head, before, after } } = done;
        if head.existed {
            out.extend_from_slice(&[varint_key(2), 1]);
        }
        if head.changed {
            out.extend_from_slice(&[varint_key(3), 1]);
        }
        let is_read = shape.kind == OperationKind::Read;
        if let Some(row) = after.as_ref().filter(|_| !is_read) {
            self.row(out, 4, &shape.schema, &shape.after, key, row)?;
        }
        if let Some(row) = before {
            self.row(out, if is_read { 4 } else { 5 }, &shape.schema, &shape.before, key, row)?;
        }
        if let Some(version) = head.version {
            message::encode(6, &pb::Version { epoch: version.epoch.0, number: version.number }, out);
        }
        if head.expiry.0 != 0 {
            out.push(varint_key(7));
            encode_varint(head.expiry.0, out);
        }
        Ok(())
    }

    /// Appends a `Row` field with this number.
    fn row(
        &mut self,
        out: &mut Vec<u8>,
        number: u8,
        schema: &Arc<Schema>,
        listed: &[u16],
        key: &[u8],
        returned: &ReturnedRow<'_>,
    ) -> Result<(), Malformed> {
        let (columns, start) = (self.columns(schema), begin_message(out, number));
        if let (ReturnedRow::Whole { schema_version, body }, []) = (*returned, listed) {
            let row = RowRef::new(schema, schema_version, key, body)?;
            for (index, column) in columns.iter().enumerate() {
                match &column.integer {
                    Some((accessor, template)) if let Some(value) = accessor.integer(&row) => {
                        column.put_integer(out, template, value)
                    }
                    _ => column.put(out, &row.get(index as u16)?),
                }
            }
        } else {
            visit_columns(schema, listed, key, returned, |index, value| {
                columns[usize::from(index)].put(out, &value)
            })?;
        }
        end_message(out, start);
        Ok(())
    }

    fn columns(&mut self, schema: &Arc<Schema>) -> &[Column] {
        if self.tables.get(&schema.id).is_none_or(|table| table.schema.as_ptr() != Arc::as_ptr(schema)) {
            if self.encoded > COLUMNS_KEPT_MAX {
                *self = Writer::default();
            }
            self.encoded += schema.columns.len();
            let columns = (0..schema.columns.len() as u16).map(|index| Column::new(schema, index)).collect();
            self.tables.insert(schema.id, Table { schema: Arc::downgrade(schema), columns });
        }
        &self.tables[&schema.id].columns
    }
}

#[cfg(test)]
#[path = "replies_tests.rs"]
mod tests;
