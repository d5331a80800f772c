//! The executor's view of a transaction, and its requests by key.

use std::collections::{BTreeMap, BTreeSet};

use twofold_cluster_client::request::{End, Isolation, Results};
use twofold_proto::{
    error::{Error, ErrorCode},
    failure::Failure,
    ids::TableId,
    operation::{
        Change, Columns, LockMode, Operation, OperationKind, OperationRef, Refusal, ResultCode, ResultRef,
    },
    schema::Schema,
    wire::Reader,
};

use super::{Env, Flow, Halt, Route};
use crate::{
    bind::BoundTable,
    error::{SqlError, codes},
    plan::rows,
    types::SqlType,
    value::Datum,
};

/// Keys that a transaction remembers to have written, and their bytes.
const WRITTEN_MAX: usize = 65_536;
const WRITTEN_BYTES_MAX: usize = 8 << 20;

/// The keys that a transaction has written. A scan sees only committed rows, so these rows are read by key instead.
#[derive(Debug, Default)]
pub struct Written {
    keys: BTreeMap<TableId, BTreeSet<Vec<u8>>>,
    count: usize,
    bytes: usize,
}

impl Written {
    fn has_overflowed(&self) -> bool {
        self.count > WRITTEN_MAX || self.bytes > WRITTEN_BYTES_MAX
    }

    /// Records the writes among these operations.
    pub fn record(&mut self, operations: &[Operation]) {
        for operation in operations.iter().filter(|operation| operation.kind.writes()) {
            if self.has_overflowed() {
                return self.keys.clear();
            }
            if self.keys.entry(operation.table).or_default().insert(operation.key.clone()) {
                (self.count, self.bytes) = (self.count + 1, self.bytes + operation.key.len());
            }
        }
    }

    /// The written keys of a table. Fails with 1235 if the transaction has written too many to remember.
    pub(super) fn of(&self, table: TableId) -> Result<BTreeSet<Vec<u8>>, SqlError> {
        if self.has_overflowed() {
            let what = format!("a scan in a transaction that has written more than {WRITTEN_MAX} rows");
            return Err(SqlError::not_supported(what));
        }
        Ok(self.keys.get(&table).cloned().unwrap_or_default())
    }

    /// Whether the row of this key, or any row of the table, may have been written.
    pub(super) fn may_include(&self, table: TableId, key: Option<&[u8]>) -> bool {
        self.has_overflowed()
            || self.keys.get(&table).is_some_and(|keys| key.is_none_or(|key| keys.contains(key)))
    }
}

/// A statement of several requests; see [`super::Backend::enter`].
#[derive(Clone, Copy, Debug)]
pub struct Entered {
    /// The transaction is this statement's alone.
    pub own: bool,
    /// The number of the statement's first request in the transaction.
    pub from: u32,
}

impl Env<'_> {
    pub(super) fn in_transaction(&self) -> bool {
        self.backend.transaction().is_some()
    }

    pub(super) fn is_serializable(&self) -> bool {
        self.backend.transaction().is_some_and(|open| open.isolation == Isolation::Serializable)
    }

    pub(super) fn may_have_written(&self, table: TableId) -> bool {
        self.backend.transaction().is_some_and(|open| open.written.may_include(table, None))
    }

    /// Ends a statement that has entered with its result.
    pub(super) async fn leave(&mut self, entered: Entered, result: Flow) -> Flow {
        self.backend.leave(entered, result.is_ok()).await.map_err(Halt::from).and(result)
    }

    /// Runs operations as one request of the open transaction.
    pub(super) async fn in_open(&mut self, operations: &[Operation]) -> Result<Results, Failure> {
        self.backend.execute(operations, Route::Transaction(End::Stay)).await
    }

    /// Writes in the open transaction.
    pub(super) async fn put(&mut self, table: &BoundTable, operations: &[Operation]) -> Result<(), SqlError> {
        self.in_open(operations).await.map(drop).map_err(|failure| failed(table, operations, failure))
    }

    /// Runs reads by key. They go through the transaction if they lock, if it may have `written` their rows, or if its
    /// coordinator has a copy of the table. Otherwise they go directly to the rows' primaries.
    pub(super) async fn look_up(
        &mut self,
        table: &Schema,
        reads: &mut [Operation],
        lock: LockMode,
        written: impl FnOnce(&Written) -> bool,
    ) -> Result<Results, Failure> {
        let in_transaction = self.backend.transaction().is_some_and(|open| {
            let locks = lock != LockMode::None || open.isolation == Isolation::Serializable;
            locks || table.copies.is_some() || written(open.written)
        });
        if !in_transaction {
            return self.backend.execute(reads, Route::Independent).await;
        }
        reads.iter_mut().for_each(|read| read.lock = lock);
        self.in_open(reads).await
    }

    /// Reads these columns of the rows with these keys. Returns one result for each key.
    pub(super) async fn read_keys(
        &mut self,
        table: &Schema,
        keys: &[Vec<u8>],
        columns: &[u16],
        lock: LockMode,
    ) -> Result<Results, SqlError> {
        let mut reads = Vec::with_capacity(keys.len());
        for key in keys {
            let mut read = Operation::new(OperationKind::Read, table, key.clone()).map_err(Error::from)?;
            read.before = Columns::List(columns.to_vec());
            reads.push(read);
        }
        let written = |written: &Written| keys.iter().any(|key| written.may_include(table.id, Some(key)));
        Ok(self.look_up(table, &mut reads, lock, written).await?)
    }

    /// Likewise, as the keys that exist with rows of the table's full width.
    pub(super) async fn read(
        &mut self,
        table: &BoundTable,
        keys: &[Vec<u8>],
        columns: &[u16],
        lock: LockMode,
    ) -> Result<Vec<(Vec<u8>, Vec<Datum>)>, SqlError> {
        let results = self.read_keys(&table.schema, keys, columns, lock).await?;
        let mut found = Vec::new();
        for (index, key) in keys.iter().enumerate() {
            found.extend(rows::row(table, columns, results.get(index)?)?.map(|row| (key.clone(), row)));
        }
        Ok(found)
    }

    /// Runs one write, in the transaction if there is one. A refusal is returned as its code, as in [`head`].
    pub(super) async fn write_one(
        &mut self,
        operation: &Operation,
    ) -> Result<(ResultCode, bool, bool), SqlError> {
        let route = if self.in_transaction() { Route::Transaction(End::Stay) } else { Route::Independent };
        match self.backend.execute(std::slice::from_ref(operation), route).await {
            Ok(results) => head(results.get(0)?),
            Err(failure) if self.in_transaction() => match failure.error.code {
                ErrorCode::NoSuchRow => Ok((ResultCode::NotFound, false, false)),
                ErrorCode::ConditionFalse => Ok((ResultCode::ConditionFalse, true, false)),
                ErrorCode::DuplicateKey => Ok((ResultCode::AlreadyExists, true, false)),
                ErrorCode::BadValue => Ok((ResultCode::OutOfRange, true, false)),
                _ => Err(failure.into()),
            },
            Err(failure) => Err(failure.into()),
        }
    }
}

/// How an operation ended, whether there was a row, and whether it has become another one.
pub(super) fn head(result: &[u8]) -> Result<(ResultCode, bool, bool), SqlError> {
    let head = ResultRef::parse(&mut Reader::new(result, "result")).map_err(Error::from)?.head;
    Ok((head.code, head.existed, head.changed))
}

/// A write that the cluster refuses.
pub(super) fn refused(table: &BoundTable, operation: &Operation, code: ResultCode) -> SqlError {
    match code {
        ResultCode::AlreadyExists => duplicate(table, operation),
        ResultCode::OutOfRange => out_of_range(table, operation),
        code => Refusal::from(code).error(&table.schema, Some(&operation.key)).into(),
    }
}

/// A sum does not fit its column: as MySQL has it, either it does not fit the type that sums have, or not the column.
fn out_of_range(table: &BoundTable, operation: &Operation) -> SqlError {
    let bytes = operation.to_bytes();
    let parsed = OperationRef::parse(&mut Reader::new(&bytes, "operation"));
    let body = parsed.as_ref().ok().and_then(|parsed| parsed.parse_body().ok());
    let mut changes = body.and_then(|body| body.assignments).unwrap_or_default().iter().flatten();
    let sum = changes.find_map(|assignment| match assignment.change {
        Change::Add(number) => Some((usize::from(assignment.column), number)),
        _ => None,
    });
    let Some((column, number)) = sum else {
        let text = format!("Out of range value in an update of table '{}'", table.name.table);
        return SqlError::new(codes::OUT_OF_RANGE, text);
    };
    let (name, sql_type) = (&table.schema.columns[column].name, table.sql_type(column));
    let below_zero = sql_type.is_unsigned() && number.as_integer().is_some_and(|number| number < 0);
    if below_zero || sql_type == SqlType::BIGINT || sql_type == SqlType::UNSIGNED {
        let kind = if sql_type.is_unsigned() { "BIGINT UNSIGNED" } else { "BIGINT" };
        let text = format!("{kind} value is out of range in '(`{name}` + {})'", number.excerpt());
        return SqlError::new(codes::NUMBER_OUT_OF_RANGE, text);
    }
    SqlError::new(codes::OUT_OF_RANGE, format!("Out of range value for column '{name}' at row 1"))
}

/// The key is there already.
pub(super) fn duplicate(table: &BoundTable, operation: &Operation) -> SqlError {
    let values = rows::key_text(table, &operation.key, operation.row.as_deref());
    SqlError::duplicate_entry(&values, &table.name.table, "PRIMARY")
}

/// A statement of these operations that has failed.
pub(super) fn failed(table: &BoundTable, operations: &[Operation], failure: Failure) -> SqlError {
    let operation = failure.operation.and_then(|index| operations.get(usize::from(index)));
    match (failure.error.code, operation) {
        (ErrorCode::DuplicateKey, Some(operation)) => duplicate(table, operation),
        (ErrorCode::BadValue, Some(operation)) if operation.kind != OperationKind::Read => {
            out_of_range(table, operation)
        }
        _ => failure.into(),
    }
}
