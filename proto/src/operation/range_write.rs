//! An update or delete of the rows in ranges of an index, which the primaries find themselves. See
//! `docs/internals/range-writes.md`.
//!
//! ```text
//! request: u8 0, u8 18, a RangeWrite
//! result:  that of an operation, with a RangeResult in the place of its new row
//! ```
//!
//! The request is the only operation of a statement, and stands where a [`LockRange`](OperationKind::LockRange) has its range.

use serde::{Deserialize, Serialize};

use crate::{
    catalog::schema::Schema,
    ids::{IndexId, PartitionId, ViewNumber},
    message::{control, put_control},
    operation::{
        LockMode, Operation, OperationKind, OperationRef,
        result::{ResultCode, ResultHead, ResultRef, ReturnedRow},
    },
    placement::KeyHash,
    row::index::EntryRange,
    wire::{Malformed, Reader},
};

/// The second byte of a request, which distinguishes it from a range.
pub(crate) const REQUEST_MARK: u8 = 18;
const MARK: [u8; 2] = [0, REQUEST_MARK];

/// A request, or the step that its TC sends to one worker.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RangeWrite {
    /// The ordered index.
    pub index: IndexId,
    /// Ascending and disjoint.
    pub ranges: Vec<EntryRange>,
    /// Whether the rows can be in any partition, instead of that of the request's hash.
    pub is_everywhere: bool,
    /// Whether a row counts as contended if its uncommitted version might match, although its committed one does not.
    pub sees_pending: bool,
    /// Whether it may leave rows for further requests.
    pub is_resumable: bool,
    /// The [`RangeResult::rest`] of the previous request.
    pub rest: Rest,
    /// An encoded [`template`]. Its conditions select the rows.
    pub write: Vec<u8>,
}

/// Where the workers continue.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Rest {
    /// The membership view, which decides the partitions of each worker.
    pub view: ViewNumber,
    /// For each worker that has rows left, one of its partitions and its next entry.
    pub cursors: Vec<(PartitionId, Vec<u8>)>,
}

/// What a request or a step has done.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RangeResult {
    /// Whether it has given up. The TC has then undone the request, but its locks remain.
    pub is_declined: bool,
    /// The rows that matched.
    pub found: u32,
    /// Those that were changed or deleted.
    pub changed: u32,
    /// It has no cursors if all ranges are finished.
    pub rest: Rest,
    /// The partition of each row operation. The client gets only the first, as a participant to ask for the outcome.
    pub partitions: Vec<PartitionId>,
    /// The locked keys, and whether each row has changed. Empty if the request commits or is resumable.
    pub keys: Vec<(Vec<u8>, bool)>,
}

/// An Update or Delete without a key, for [`RangeWrite::write`].
pub fn template(kind: OperationKind, schema: &Schema) -> Operation {
    let mut write = Operation::lock_with(schema.id, schema.version, KeyHash([0; 16]), Vec::new());
    (write.kind, write.lock, write.row) = (kind, LockMode::Exclusive, None);
    write
}

fn encoded<'a>(operation: &OperationRef<'a>) -> Option<&'a [u8]> {
    if operation.kind != OperationKind::LockRange {
        return None;
    }
    operation.parse_body().ok()?.row?.strip_prefix(&MARK)
}

/// Whether an operation is a request or a step.
#[inline]
pub fn is_range_write(operation: &OperationRef<'_>) -> bool {
    operation.kind == OperationKind::LockRange && encoded(operation).is_some()
}

/// Likewise.
pub fn is_request(operation: &Operation) -> bool {
    operation.kind == OperationKind::LockRange
        && operation.row.as_ref().is_some_and(|row| row.starts_with(&MARK))
}

/// Whether an operation is a request that commits, or its step in the request's own partition. That partition is a participant even
/// if it has none of the rows, so that the client knows one before it has a result.
#[inline]
pub fn is_anchor(operation: &OperationRef<'_>) -> bool {
    operation.lock == LockMode::Exclusive && is_range_write(operation)
}

/// The operation of a statement that consists of a request.
#[inline]
pub fn request_in(count: u16, operations: &[u8]) -> Option<OperationRef<'_>> {
    if count != 1 || operations.first() != Some(&(OperationKind::LockRange as u8)) {
        return None;
    }
    OperationRef::parse(&mut Reader::new(operations, "operation")).ok().filter(is_range_write)
}

impl RangeWrite {
    /// The operation that carries it to the primary of `hash`. See [`is_anchor`].
    pub fn operation(&self, write: &OperationRef<'_>, hash: KeyHash, is_anchor: bool) -> Operation {
        let mut row = MARK.to_vec();
        put_control(&mut row, self);
        let mut operation = Operation::lock_with(write.table, write.schema_version, hash, row);
        if is_anchor {
            operation.lock = LockMode::Exclusive;
        }
        operation
    }

    /// Reads and checks that of an operation.
    pub fn of(operation: &OperationRef<'_>) -> Result<RangeWrite, Malformed> {
        let request: RangeWrite = control(encoded(operation).ok_or(Malformed("range write: no request"))?)?;
        if !request.has_ordered_ranges() {
            return Err(Malformed("range write: ranges are not ascending"));
        }
        let write = request.template()?;
        if !matches!(write.kind, OperationKind::Update | OperationKind::Delete)
            || (write.table, write.schema_version) != (operation.table, operation.schema_version)
        {
            return Err(Malformed("range write: not an update or delete of its table"));
        }
        Ok(request)
    }

    /// Whether its ranges are valid, ascending and disjoint.
    pub fn has_ordered_ranges(&self) -> bool {
        self.ranges.iter().all(|range| range.fits() && !range.is_empty())
            && self.ranges.is_sorted_by(|a, b| a.to.as_ref().is_some_and(|to| *to <= b.from))
    }

    /// Its [`RangeWrite::write`].
    pub fn template(&self) -> Result<OperationRef<'_>, Malformed> {
        OperationRef::parse(&mut Reader::new(&self.write, "range write"))
    }
}

impl RangeResult {
    /// Appends it in the form of any other result, which lets replicas keep it with the outcome of a commit.
    pub fn encode(&self, out: &mut Vec<u8>) {
        ResultHead { after: true, ..ResultHead::new(ResultCode::Ok) }.encode(out);
        let Ok(()) = ReturnedRow::encode_values(out, |out| {
            put_control(out, self);
            Ok::<_, std::convert::Infallible>(())
        });
    }

    /// Reads it. [Cascaded rows](crate::catalog::constraint::CascadedRow) may follow.
    pub fn parse(result: &[u8]) -> Result<RangeResult, Malformed> {
        match ResultRef::parse(&mut Reader::new(result, "range write result"))?.after {
            Some(ReturnedRow::Values(bytes)) => control(bytes),
            _ => Err(Malformed("range write result: no counts")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        catalog::{Column, Table, schema::ColumnType},
        ids::TableId,
        operation::{range_lock::LockedRange, reply},
    };

    fn sent(kind: OperationKind, bounds: &[(u8, Option<u8>)]) -> (RangeWrite, Vec<u8>) {
        let table = Table::new("t", vec![Column::new("k", ColumnType::U64)], vec![0]);
        let schema = Schema::new(Table { id: TableId(1), ..table }).unwrap();
        let range =
            |&(from, to): &(u8, Option<u8>)| EntryRange { from: vec![from], to: to.map(|to| vec![to]) };
        let request = RangeWrite {
            ranges: bounds.iter().map(range).collect(),
            write: template(kind, &schema).to_bytes(),
            ..RangeWrite::default()
        };
        let bytes = request.operation(&request.template().unwrap(), KeyHash::of(b"x"), true).to_bytes();
        (request, bytes)
    }

    #[test]
    fn a_request_survives_the_wire_and_is_no_range_lock() {
        let (request, bytes) = sent(OperationKind::Delete, &[(1, Some(2)), (2, None)]);
        let operation = request_in(1, &bytes).unwrap();
        assert_eq!(RangeWrite::of(&operation), Ok(request));
        assert!(is_anchor(&operation) && LockedRange::of(&operation).is_err());
    }

    #[test]
    fn requests_that_could_write_a_row_twice_or_insert_one_are_refused() {
        for (kind, bounds) in [
            (OperationKind::Update, &[(1, Some(3)), (2, None)][..]),
            (OperationKind::Update, &[(1, None), (2, None)]),
            (OperationKind::Update, &[(5, Some(1)), (2, None)]),
            (OperationKind::Write, &[(1, None)]),
        ] {
            assert!(RangeWrite::of(&request_in(1, &sent(kind, bounds).1).unwrap()).is_err(), "{bounds:?}");
        }
    }

    #[test]
    fn a_result_can_be_recovered_with_its_outcome() {
        let (counts, mut result, mut kept) =
            (RangeResult { found: 1000, changed: 999, ..RangeResult::default() }, Vec::new(), Vec::new());
        counts.encode(&mut result);
        reply::encode([&result[..]], &mut kept);
        assert_eq!(RangeResult::parse(reply::decode(&kept, 1).unwrap()[0].unwrap()), Ok(counts));
    }
}
