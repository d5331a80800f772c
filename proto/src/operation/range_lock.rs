//! What a [`LockRange`](crate::operation::OperationKind::LockRange) locks: rows of a table that are there and rows that may come, so that nobody else writes one of them
//! until the transaction has ended.
//!
//! ```text
//! u8 whether of all partitions, else of that of the operation's hash
//! u8 0 for all rows; 1 for an index: u32 index, range of its entries (crate::row::index); 2 for a gate: u64 timestamp;
//!    3 for a release: u32 first request, key
//! ```
//!
//! It stands where other operations have their row. Requests for metadata locks use the same operation.

use crate::{
    catalog::schema::Schema,
    ids::{IndexId, TableId},
    operation::{
        Operation, OperationKind, OperationRef,
        metadata_lock::{MetadataRequest, REQUEST_MARK},
        range_write,
    },
    placement::KeyHash,
    row::{index::EntryRange, key::distribution_hash},
    wire::{Malformed, Reader, Writer},
};

const GATE: u8 = 2;
const RELEASE: u8 = 3;

/// Which rows of a table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LockedRange {
    /// Those of all partitions; else those of the operation's own.
    pub everywhere: bool,
    /// Those that have an entry within this range of this index; `None`: all.
    pub of_index: Option<(IndexId, EntryRange)>,
}

impl LockedRange {
    /// Appends it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u8(u8::from(self.everywhere));
        out.put_u8(u8::from(self.of_index.is_some()));
        if let Some((index, range)) = &self.of_index {
            out.put_u32(index.0);
            range.encode(out);
        }
    }

    /// Reads that of an operation.
    pub fn of(operation: &OperationRef<'_>) -> Result<LockedRange, Malformed> {
        LockedRange::with_gate(operation).map(|(range, _)| range)
    }

    /// Whether a `LockRange` only locks a range. The same kind also carries gates, releases, searches, range writes and routines.
    pub fn is_plain(operation: &OperationRef<'_>) -> bool {
        operation.key.is_empty()
            && operation.parse_body().is_ok_and(|body| matches!(body.row, Some([0 | 1, 0 | 1, ..])))
            && LockedRange::of(operation).is_ok()
    }

    /// Like [`LockedRange::of`], and also returns the timestamp of a [gate](Operation::lock_gate).
    pub fn with_gate(operation: &OperationRef<'_>) -> Result<(LockedRange, Option<u64>), Malformed> {
        let body = operation.parse_body()?;
        let mut reader = Reader::new(body.row.unwrap_or_default(), "locked range");
        let everywhere = reader.u8()? != 0;
        let (of_index, gate) = match reader.u8()? {
            0 => (None, None),
            RELEASE => return Ok((LockedRange { everywhere, of_index: None }, None)),
            range_write::REQUEST_MARK => return Err(Malformed("a range write must be alone in its request")),
            GATE => (None, Some(reader.u64()?)),
            REQUEST_MARK => MetadataRequest::parse(&mut reader).map(|_| (None, None))?,
            _ => (Some((IndexId(reader.u32()?), EntryRange::parse(&mut reader)?)), None),
        };
        reader.finish()?;
        Ok((LockedRange { everywhere, of_index }, gate))
    }
}

impl Operation {
    /// Keeps transactions that begin at `timestamp` or later from starting to write to a table, so that a lock on the whole
    /// table can follow. It waits for nothing and guarantees nothing about the rows.
    pub fn lock_gate(schema: &Schema, timestamp: u64) -> Operation {
        let mut row = vec![1, GATE];
        row.put_u64(timestamp);
        let all = LockedRange { everywhere: true, of_index: None };
        let mut operation = Operation::lock_range(schema, KeyHash::of(schema.name.as_bytes()), &all);
        operation.row = Some(row);
        operation
    }
}

/// Gives up the lock on a key that the transaction has not written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Release<'a> {
    /// A lock that the transaction already held before the request with this number stays.
    pub since: u32,
    /// The key, in the operation's table.
    pub key: &'a [u8],
}

impl<'a> Release<'a> {
    /// Its operation.
    pub fn operation(self, schema: &Schema) -> Result<Operation, Malformed> {
        Ok(self.at(schema.id, schema.version, distribution_hash(schema, self.key)?))
    }

    /// Its operation, given another one on the same key.
    pub fn beside(self, other: &Operation) -> Operation {
        self.at(other.table, other.schema_version, other.hash)
    }

    fn at(self, table: TableId, schema_version: u32, hash: KeyHash) -> Operation {
        let mut row = vec![0, RELEASE];
        row.put_u32(self.since);
        row.put(self.key);
        Operation::lock_with(table, schema_version, hash, row)
    }

    /// The release that an operation of this kind and with this row is, if it is one.
    pub fn of(kind: OperationKind, row: Option<&'a [u8]>) -> Option<Release<'a>> {
        let (since, key) = row
            .filter(|_| kind == OperationKind::LockRange)?
            .strip_prefix(&[0, RELEASE])?
            .split_first_chunk()?;
        Some(Release { since: u32::from_le_bytes(*since), key })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        catalog::{
            Column, Table,
            schema::{ColumnType, Schema},
        },
        ids::TableId,
        operation::{LockMode, Operation},
        placement::KeyHash,
    };

    #[test]
    fn ranges_survive_the_wire_and_what_is_cut_does_not() {
        let schema = Schema::new(Table {
            id: TableId(1),
            ..Table::new("t", vec![Column::new("k", ColumnType::U64)], vec![0])
        })
        .unwrap();
        let range = EntryRange { from: vec![1], to: Some(vec![2, 3]) };
        for of_index in [None, Some((IndexId(7), range)), Some((IndexId(8), EntryRange::default()))] {
            let locked = LockedRange { everywhere: of_index.is_none(), of_index };
            let operation = Operation::lock_range(&schema, KeyHash::of(b"x"), &locked);
            let bytes = operation.to_bytes();
            let parsed = OperationRef::parse(&mut Reader::new(&bytes, "operation")).unwrap();
            assert_eq!((parsed.lock, parsed.writes()), (LockMode::Shared, false));
            assert_eq!(LockedRange::of(&parsed), Ok(locked));
            let cut = OperationRef { body: &parsed.body[..parsed.body.len() - 1], ..parsed };
            assert!(LockedRange::of(&cut).is_err());
        }
    }
}
