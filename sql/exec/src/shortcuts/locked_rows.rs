//! Copies of the rows that a transaction has locked exclusively. Reads of these rows need no request. Neither does an update that
//! the cluster has no reason to refuse: it is applied to the copy, and travels in front of the transaction's next request.

use std::collections::BTreeMap;

use twofold_cluster_client::request::Results;
use twofold_expr::program::RowExpressions;
use twofold_proto::{
    catalog::{constraint::CascadedRow, schema::Schema},
    error::{Error, ErrorCode},
    failure::Failure,
    ids::{TableId, Version},
    operation::{
        Change, Operation, OperationKind, OperationRef,
        evaluate::{Action, CurrentRow, evaluate_with},
        range_lock::Release,
        range_write,
        result::{ResultRef, ReturnedRow},
    },
    row::RowRef,
    time::ClusterTime,
    wire::Reader,
};

use crate::{Written, transaction::scatter};

/// A transaction makes copies and defers updates only until those and its other writes have this size.
const BYTES_MAX: usize = 256 << 10;
/// The memory of one of them beside its key and body.
const OVERHEAD: usize = 256;
/// The most rows of a locking read that are copied.
const ROWS_AT_ONCE: usize = 16;
/// A request with more operations or bytes carries no deferred updates, which could take it over a limit.
const CARRIER_MAX: (usize, usize) = (1024, 1 << 20);

/// A point in a transaction, to which it can be rolled back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    /// The number of the next request.
    pub request: u32,
    /// The number of updates that were deferred before.
    deferred: usize,
}

impl Position {
    /// The start of a transaction.
    pub const START: Position = Position { request: 1, deferred: 0 };
}

#[derive(Debug)]
struct Row {
    /// The version of the schema that the row was read with.
    known: u32,
    /// The version that its body is laid out by.
    layout: u32,
    body: Vec<u8>,
}

/// One transaction's copies of its locked rows, and its deferred updates.
#[derive(Debug, Default)]
pub struct LockedRows {
    rows: BTreeMap<TableId, BTreeMap<Vec<u8>, Row>>,
    /// They assign only constants, so one can be sent again if its request was abandoned.
    deferred: Vec<Operation>,
    /// The requests that carried the first of `deferred`.
    carriers: Vec<u32>,
    /// Counts towards [`BYTES_MAX`], and never decreases.
    bytes: usize,
}

/// What the executor needs of a transaction to use its locked rows.
#[derive(Debug)]
pub struct Locked<'t> {
    /// The rows.
    pub rows: &'t mut LockedRows,
    /// The keys that the transaction has written.
    pub written: &'t mut Written,
    /// The number of its next request.
    pub request: u32,
}

/// Why a request has failed; see [`LockedRows::finish`].
#[derive(Debug)]
pub enum Refused {
    /// For a reason of its own.
    Request(Failure),
    /// Because of an update whose statement has already succeeded. The transaction must be rolled back.
    Deferred(Failure),
}

impl LockedRows {
    /// The present position, given the number of the next request.
    pub fn position(&self, request: u32) -> Position {
        Position { request, deferred: self.deferred.len() }
    }

    /// The deferred updates that no successful request has carried.
    fn unsent(&self) -> &[Operation] {
        &self.deferred[self.carriers.len()..]
    }

    /// Whether an update is still deferred.
    pub fn has_unsent(&self) -> bool {
        !self.unsent().is_empty()
    }

    /// Accounts for the writes of a routine or a range write, which may have changed any row.
    pub fn note_remote_writes(&mut self, bytes: usize, writes: usize) {
        self.bytes += bytes + writes * OVERHEAD;
        self.rows.clear();
    }

    /// Whether the deferred updates must be sent in a request of their own, before these operations.
    pub fn must_flush_before(&self, operations: &[Operation]) -> bool {
        let unsent = self.unsent();
        // If the outcome of the request were unknown, sending the update again could overwrite the later write.
        let overwrites = |later: &Operation| {
            later.kind.writes()
                && unsent.iter().any(|update| update.table == later.table && update.key == later.key)
        };
        !unsent.is_empty()
            && (operations.len() > CARRIER_MAX.0
                || operations.iter().map(size).sum::<usize>() > CARRIER_MAX.1
                || operations.iter().any(|later| overwrites(later) || range_write::is_request(later)))
    }

    /// Starts a request. Returns the updates that must precede its operations.
    pub fn start(&mut self, operations: &[Operation]) -> &[Operation] {
        for operation in operations.iter().filter(|operation| operation.kind.writes()) {
            self.bytes += size(operation) + OVERHEAD;
            if let Some(rows) = self.rows.get_mut(&operation.table) {
                rows.remove(&operation.key);
            }
        }
        for operation in operations {
            if let Some(release) = Release::of(operation.kind, operation.row.as_deref())
                && let Some(rows) = self.rows.get_mut(&operation.table)
            {
                rows.remove(release.key);
            }
        }
        self.unsent()
    }

    /// Takes the answer to the request that was started last, and removes what concerns the deferred updates.
    ///
    /// # Errors
    /// If the request has failed. It has then had no effect, so the next one carries the same updates.
    pub fn finish(&mut self, request: u32, answer: Result<Results, Failure>) -> Result<Results, Refused> {
        let carried = self.unsent().len();
        if answer.is_err() {
            self.rows.clear();
        }
        let results = answer.map_err(|failure| match failure.operation {
            Some(at) if usize::from(at) < carried && failure.token.is_none() => {
                let text = format!("an earlier update of the transaction was refused: {}", failure.error);
                Refused::Deferred(Error::new(ErrorCode::TransactionFailed, text).into())
            }
            at => Refused::Request(Failure {
                operation: at.and_then(|at| at.checked_sub(carried as u16)),
                ..failure
            }),
        })?;
        self.carriers.resize(self.deferred.len(), request);
        // A foreign key's action can change any row.
        let cascades = |result| CascadedRow::all(result).next().is_some();
        if !self.rows.is_empty() && results.iter().flatten().any(cascades) {
            self.rows.clear();
        }
        if carried == 0 {
            return Ok(results);
        }
        let mut own = Results::new(results.len().saturating_sub(carried));
        scatter(results.iter().skip(carried), 0.., &mut own);
        Ok(own)
    }

    /// Rolls back to a position. An earlier update that travelled with an undone request will be sent again.
    pub fn undo(&mut self, to: Position, written: &mut Written) {
        self.rows.clear();
        self.deferred.truncate(to.deferred);
        self.carriers
            .truncate(self.carriers.partition_point(|carrier| *carrier < to.request).min(to.deferred));
        written.undo(to.request);
        for update in self.unsent() {
            written.insert(to.request, update.table, &update.key);
        }
    }

    /// Whether so many rows of a table should be copied when they are locked.
    pub(crate) fn wants(&self, table: &Schema, rows: usize) -> bool {
        rows <= ROWS_AT_ONCE && self.bytes < BYTES_MAX && is_plain(table)
    }

    /// Copies the row in the result of a read that has locked it, and asked for all of it and for its expiry. Returns the result
    /// of `read`, which asks for less.
    pub(crate) fn keep(&mut self, table: &Schema, read: &Operation, result: &[u8]) -> Result<Vec<u8>, Error> {
        let parsed = ResultRef::parse(&mut Reader::new(result, "row"))?;
        let Some(ReturnedRow::Whole { schema_version, body }) = parsed.before else {
            return Ok(result.to_vec());
        };
        let (row, mut answer) =
            (Row { known: table.version, layout: schema_version, body: body.to_vec() }, Vec::new());
        apply(table, read, &row, &mut answer)
            .ok_or_else(|| Error::new(ErrorCode::Malformed, "malformed row from a data node"))?;
        self.bytes += read.key.len() + body.len() + OVERHEAD;
        if parsed.head.expiry.0 == 0 && self.bytes <= BYTES_MAX {
            self.rows.entry(table.id).or_default().insert(read.key.clone(), row);
        }
        Ok(answer)
    }

    fn row(&self, table: &Schema, operation: &Operation) -> Option<&Row> {
        self.rows.get(&table.id)?.get(&operation.key).filter(|row| row.known == table.version)
    }

    /// Whether there may be copies of rows of this table.
    pub fn has_table(&self, table: TableId) -> bool {
        self.rows.contains_key(&table)
    }

    /// Whether there are copies of all rows of these operations.
    pub(crate) fn has_rows(&self, table: &Schema, operations: &[Operation]) -> bool {
        (1..=ROWS_AT_ONCE).contains(&operations.len())
            && operations.iter().all(|operation| self.row(table, operation).is_some())
    }
}

impl Locked<'_> {
    /// Runs operations on the copies. Does nothing unless all of them succeed.
    pub(crate) fn run(self, table: &Schema, operations: &[Operation]) -> Option<Results> {
        let Locked { rows: locked, written, request } = self;
        let (mut results, mut result) = (Results::new(0), Vec::new());
        let mut changes: Vec<(Operation, Vec<u8>)> = Vec::new();
        for operation in operations {
            let is_repeated = changes.iter().any(|(update, _)| update.key == operation.key);
            let row = locked.row(table, operation).filter(|_| !is_repeated && is_plain(table))?;
            result.clear();
            changes.extend(apply(table, operation, row, &mut result)?);
            results.push(&result);
        }
        let bytes = locked.bytes
            + changes.iter().map(|(update, body)| size(update) + body.len() + OVERHEAD).sum::<usize>();
        if !changes.is_empty() && bytes > BYTES_MAX {
            return None;
        }
        locked.bytes = bytes;
        for (update, body) in changes {
            let row = Row { known: table.version, layout: table.version, body };
            locked.rows.entry(table.id).or_default().insert(update.key.clone(), row);
            written.insert(request, table.id, &update.key);
            locked.deferred.push(update);
        }
        Some(results)
    }
}

fn size(operation: &Operation) -> usize {
    operation.key.len() + operation.body_bytes()
}

/// Whether a table's rows are complete in themselves, and are written in one place.
fn is_plain(table: &Schema) -> bool {
    table.parts().is_none() && table.copies.is_none() && table.next().is_none() && !table.is_closed()
}

/// Whether a new value of this column needs no check and no further lock.
fn is_unconstrained(table: &Schema, column: u16) -> bool {
    let constraints = table.constraints();
    constraints.declared.checks.is_empty()
        && !table.indexes.iter().any(|index| index.columns.contains(&column))
        && !constraints.is_referenced_column(column)
        && !constraints.to_parents.iter().any(|relation| relation.columns.contains(&column))
}

/// Evaluates an operation as a data node would, and appends its result. If it changes the row, returns an update that assigns the
/// new values, and the new body. Returns `None` if only the cluster can run it.
fn apply(
    table: &Schema,
    operation: &Operation,
    row: &Row,
    result: &mut Vec<u8>,
) -> Option<Option<(Operation, Vec<u8>)>> {
    if !matches!(operation.kind, OperationKind::Read | OperationKind::Update)
        || operation.version
        || operation.expiry.is_some()
    {
        return None;
    }
    let (bytes, mut body) = (operation.to_bytes(), Vec::new());
    let parsed = OperationRef::parse(&mut Reader::new(&bytes, "operation")).ok()?;
    let current = CurrentRow {
        row: RowRef::new(table, row.layout, &operation.key, &row.body).ok()?,
        schema_version: row.layout,
        version: Version::default(),
        expiry: ClusterTime(0),
    };
    let expressions = RowExpressions::default();
    let action =
        evaluate_with(&expressions, table, &parsed, Some(&current), ClusterTime(0), &mut body, result);
    if action.ok()? == Action::Nothing {
        return Some(None);
    }
    let after = RowRef::new(table, table.version, &operation.key, &body).ok()?;
    if current.row.has_values_of(&after).ok()? {
        return Some(None);
    }
    // A data node that is short of memory refuses a row that grows.
    if body.len() > row.body.len() {
        return None;
    }
    let mut update = Operation::new(OperationKind::Update, table, operation.key.clone()).ok()?;
    for assignment in parsed.parse_body().ok()?.assignments?.iter() {
        let column = Some(assignment.ok()?.column).filter(|column| is_unconstrained(table, *column))?;
        update.assign(column, Change::Set(after.value(column).ok()?));
    }
    Some(Some((update, body)))
}
