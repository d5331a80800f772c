//! Large values. See `docs/internals/large-values.md`.
//!
//! A row that would exceed [`ROW_BYTES_MAX`](crate::limits::ROW_BYTES_MAX) holds a [`Reference`] in place of its longest
//! values. Their bytes are *parts*: immutable rows of an internal table, which the cluster client writes and reads. Data
//! nodes delete the parts of a reference that leaves its row.
//!
//! ```text
//! reference  u64 session, u64 number, u32 bytes of the value; its column's null bit is set
//! part       key: the reference's session and number and a u32 index, all big-endian; one column of bytes
//! ```

use crate::{
    catalog::{
        Column, Table,
        schema::{ColumnType, Schema},
        unique::EntryChange,
    },
    ids::TableId,
    limits::VALUE_BYTES_MAX,
    operation::{Columns, Operation, OperationKind},
    row::{RowRef, encode_body, value::ValueRef},
    wire::{Malformed, Reader, Writer},
};

/// Bytes of every part of a value but the last. With its key and header, a part fills whole pages. This is a stored format.
pub const PART_BYTES: usize = 131_000;
/// Bytes of an encoded [`Reference`].
pub const REFERENCE_BYTES: usize = 20;
/// The error of [`RowRef::get`] for a column that holds a reference.
pub const IN_PARTS: Malformed = Malformed("row: the value is stored in parts");
/// A projection of this column alone returns the row as it is stored, with its references.
pub const STORED_ROW: u16 = u16::MAX - 1;
/// The [`EntryChange::version`] of a change that deletes the parts of the reference in [`EntryChange::entry`].
pub const PARTS_CHANGE: u32 = u32::MAX;

const DATA_COLUMN: u16 = 3;

/// Names a value that is stored in parts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reference {
    /// The incarnation of the session that wrote the value.
    pub session: u64,
    /// Unique within that session.
    pub number: u64,
    /// Bytes of the value.
    pub length: u32,
}

impl Reference {
    /// Reads what [`Reference::to_bytes`] wrote.
    ///
    /// # Errors
    /// If the bytes are no reference, or its value is empty or too long.
    pub fn parse(bytes: &[u8]) -> Result<Reference, Malformed> {
        let mut reader = Reader::new(bytes, "reference");
        let reference = Reference { session: reader.u64()?, number: reader.u64()?, length: reader.u32()? };
        reader.finish()?;
        let is_valid = (1..=VALUE_BYTES_MAX).contains(&(reference.length as usize));
        is_valid.then_some(reference).ok_or(Malformed("reference: length"))
    }

    /// Its encoding, of [`REFERENCE_BYTES`].
    pub fn to_bytes(self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(REFERENCE_BYTES);
        bytes.put_u64(self.session);
        bytes.put_u64(self.number);
        bytes.put_u32(self.length);
        bytes
    }

    /// The number of its parts.
    pub fn parts(self) -> u32 {
        self.length.div_ceil(PART_BYTES as u32)
    }

    /// Inserts a part. `parts` is the schema of [`parts_table`], as in the other operations.
    ///
    /// # Panics
    /// Panics if `data` is longer than [`PART_BYTES`].
    pub fn insert(self, parts: &Schema, index: u32, data: &[u8]) -> Operation {
        let mut body = Vec::with_capacity(data.len() + 8);
        let values = [ValueRef::Null, ValueRef::Null, ValueRef::Null, ValueRef::Binary(data.into())];
        encode_body(parts, &values, &mut body).expect("a part fits its column");
        let mut insert = self.operation(OperationKind::Insert, parts, index);
        insert.row = Some(body);
        insert
    }

    /// Reads the bytes of a part.
    pub fn read(self, parts: &Schema, index: u32) -> Operation {
        let mut read = self.operation(OperationKind::Read, parts, index);
        read.before = Columns::List(vec![DATA_COLUMN]);
        read
    }

    /// Deletes a part.
    pub fn delete(self, parts: &Schema, index: u32) -> Operation {
        self.operation(OperationKind::Delete, parts, index)
    }

    fn operation(self, kind: OperationKind, parts: &Schema, index: u32) -> Operation {
        let key =
            [&self.session.to_be_bytes()[..], &self.number.to_be_bytes(), &index.to_be_bytes()].concat();
        Operation::new(kind, parts, key).expect("the key has the table's three integers")
    }
}

/// The internal table that holds the parts of one table's values.
pub fn parts_table(id: TableId) -> Table {
    let columns = vec![
        Column::new("session", ColumnType::U64),
        Column::new("number", ColumnType::U64),
        Column::new("index", ColumnType::U32),
        Column::new("data", ColumnType::Binary { max_bytes: PART_BYTES as u32 }),
    ];
    Table { id, ..Table::new(format!("large values number {id}"), columns, vec![0, 1, 2]) }
}

/// Appends an [`EntryChange`] for each reference that `before` has and `after` lacks. `parts` is the table of their parts.
pub fn part_changes(
    parts: TableId,
    operation: u16,
    before: &RowRef<'_>,
    after: Option<&RowRef<'_>>,
    out: &mut Vec<u8>,
) {
    for (column, reference) in before.references() {
        if after.is_none_or(|after| after.reference(column) != Some(reference)) {
            let entry = &reference.to_bytes();
            EntryChange { operation, table: parts, comes: false, version: PARTS_CHANGE, entry, row: &[] }
                .encode(out);
        }
    }
}

#[cfg(test)]
mod tests;
