//! The executor's view of a transaction, and its requests by key.

use twofold_cluster_client::request::{End, Results};
use twofold_expr::{
    error::{SqlError, codes},
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    catalog::{schema::Schema, unique::Duplicate},
    error::{Error, ErrorCode},
    failure::Failure,
    ids::TableId,
    limits::{ROW_BYTES_MAX, TRANSACTION_BYTES_MAX},
    message::WhenLocked,
    operation::{
        Change, Columns, LockMode, Operation, OperationKind, OperationRef,
        range_lock::Release,
        result::{Refusal, ResultCode, ResultRef},
    },
    row::value::Value,
    wire::Reader,
};
use twofold_sql_bind::{table::rows, tree::BoundTable};

use super::{
    Consistency, Env, Flow, Halt, LockUse, Position, Route, Snapshot, Written,
    duplicate_entry::duplicate_entry, isolation::ReadMode,
};

/// The most rows and bytes of a request in a statement that locks or changes many rows.
pub(super) const LARGE_REQUEST_ROWS: usize = 2048;
pub(super) const REQUEST_BYTES: usize = TRANSACTION_BYTES_MAX / 4;

/// A statement of several requests; see [`super::backend::Backend::enter`].
#[derive(Clone, Copy, Debug)]
pub struct Entered {
    /// The transaction is this statement's alone.
    pub own: bool,
    /// Where in the transaction the statement begins.
    pub from: Position,
}

impl Entered {
    /// A statement that has begun its own transaction.
    pub const OWN: Entered = Entered { own: true, from: Position::START };
}

/// Tells a scan whether the writes of its rows have waited. Rows can have appeared meanwhile in the part that it has read ahead.
#[derive(Default)]
pub(super) enum WriteWait {
    /// No scan needs to know.
    #[default]
    Unwatched,
    None,
    /// The write of the row with this key was the first to wait.
    At(Vec<u8>),
}

impl Env<'_> {
    pub(super) fn in_transaction(&self) -> bool {
        self.backend.transaction().is_some()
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

    /// Likewise, with the NOWAIT or SKIP LOCKED of a locking clause.
    pub(super) async fn lock(
        &mut self,
        locks: &[Operation],
        when_locked: WhenLocked,
    ) -> Result<Results, Failure> {
        self.backend.execute(locks, locking_route(when_locked)).await
    }

    /// Releases those of these keys that were first locked after an [`Env::lock_mark`], and have not been written.
    pub(super) async fn release(
        &mut self,
        table: &Schema,
        keys: &[Vec<u8>],
        mark: Option<u32>,
    ) -> Result<(), SqlError> {
        let Some(since) = mark.filter(|_| !keys.is_empty()) else { return Ok(()) };
        let releases = keys.iter().rev().map(|key| Release { since, key }.operation(table));
        let releases = releases.collect::<Result<Vec<_>, _>>().map_err(Error::from)?;
        Box::pin(self.in_open(&releases)).await?;
        Ok(())
    }

    /// Runs operations in ascending order of their keys, so that two such requests cannot deadlock. Results and failures refer to
    /// the given order.
    pub(super) async fn in_key_order(
        &mut self,
        operations: &[Operation],
        route: Route,
        purpose: LockUse,
    ) -> Result<Results, Failure> {
        if operations.is_sorted_by_key(|operation| &operation.key) {
            return self.backend.execute_for(operations, route, purpose).await;
        }
        let mut order: Vec<usize> = (0..operations.len()).collect();
        order.sort_by_key(|index| &operations[*index].key);
        let sorted: Vec<Operation> = order.iter().map(|index| operations[*index].clone()).collect();
        let results = self.backend.execute_for(&sorted, route, purpose).await.map_err(|failure| {
            let operation = failure.operation.and_then(|at| Some(*order.get(usize::from(at))? as u16));
            Failure { operation, ..failure }
        })?;
        let mut restored = Results::new(order.len());
        scatter(results.iter(), order, &mut restored);
        Ok(restored)
    }

    /// Runs operations without a request, if the transaction's copies of its locked rows suffice.
    async fn on_locked_rows(
        &mut self,
        table: &Schema,
        operations: &[Operation],
    ) -> Result<Option<Results>, SqlError> {
        if !self.backend.locked().is_some_and(|locked| locked.rows.has_rows(table, operations)) {
            return Ok(None);
        }
        // This also keeps the transaction from being taken for idle, or finds that it has been.
        self.pause().await?;
        Ok(self.backend.locked().and_then(|locked| locked.run(table, operations)))
    }

    /// Likewise for writes. Those of a table with rules that only SQL applies need an option that the next request may not have.
    async fn defer(&mut self, table: &BoundTable, writes: &[Operation]) -> Result<Option<Results>, SqlError> {
        if table.computed.iter().any(|(column, _)| table.columns[*column].is_generated())
            || !table.schema.triggers().is_empty()
            || table.schema.may_lack_partition()
        {
            return Ok(None);
        }
        self.on_locked_rows(&table.schema, writes).await
    }

    /// Whether the transaction keeps copies of so many rows that are read in this mode.
    pub(super) fn keeps_copies(&mut self, table: &Schema, rows: usize, mode: &ReadMode) -> bool {
        mode.lock == LockMode::Exclusive
            && self.backend.locked().is_some_and(|locked| locked.rows.wants(table, rows))
    }

    /// Reads rows with an exclusive lock, and keeps copies of them.
    async fn lock_and_keep(
        &mut self,
        table: &Schema,
        reads: &mut [Operation],
        mode: &ReadMode,
    ) -> Result<Results, SqlError> {
        let mut asked = Vec::with_capacity(reads.len());
        for read in &mut *reads {
            read.version = true;
            asked.push(std::mem::replace(&mut read.before, Columns::All));
        }
        let (whole, mut results) = (self.look_up(table, reads, mode, |_| true).await?, Results::new(0));
        let ended = || Error::new(ErrorCode::NoSuchTransaction, "the transaction has ended");
        let locked = self.backend.locked().ok_or_else(ended)?;
        for ((read, columns), result) in reads.iter_mut().zip(asked).zip(whole.iter()) {
            (read.before, read.version) = (columns, false);
            results.push(&locked.rows.keep(table, read, result?)?);
        }
        Ok(results)
    }

    /// Writes in the open transaction, in as many requests as their size requires.
    pub(super) async fn put(&mut self, table: &BoundTable, operations: &[Operation]) -> Result<(), SqlError> {
        if self.defer(table, operations).await?.is_some() {
            return Ok(());
        }
        let (mut start, mut bytes) = (0, 0);
        for end in 1..=operations.len() {
            if end < operations.len() {
                bytes += operations[end - 1].key.len() + operations[end - 1].body_bytes();
                // The two operations that change a primary key belong together.
                let is_pair = (operations[end - 1].kind, operations[end].kind)
                    == (OperationKind::Delete, OperationKind::Insert);
                if bytes < REQUEST_BYTES && end - start < LARGE_REQUEST_ROWS || is_pair {
                    continue;
                }
            }
            let some = &operations[start..end];
            self.write_watched(&table.schema, some).await.map_err(|failure| failed(table, some, failure))?;
            (start, bytes) = (end, 0);
        }
        Ok(())
    }

    /// Runs writes in the open transaction, and records a [`WriteWait`].
    async fn write_watched(&mut self, table: &Schema, writes: &[Operation]) -> Result<Results, Failure> {
        if let WriteWait::None = self.write_wait {
            match self.lock(writes, WhenLocked::Fail).await {
                Err(failure) if failure.error.code == ErrorCode::LockWaitTimeout => {
                    let blocked =
                        failure.operation.and_then(|at| writes.get(usize::from(at))).unwrap_or(&writes[0]);
                    self.write_wait = WriteWait::At(blocked.key.clone());
                }
                result => return result,
            }
        }
        self.write_in_open(table, writes).await
    }

    /// Reads the latest rows by key. The reads go through the transaction if they lock, if it may have `written` their rows, or if
    /// its coordinator has a copy of the table. Otherwise they go directly to the rows' primaries.
    pub(super) async fn look_up(
        &mut self,
        table: &Schema,
        reads: &mut [Operation],
        mode: &ReadMode,
        written: impl FnOnce(&Written) -> bool,
    ) -> Result<Results, SqlError> {
        let locks = mode.lock != LockMode::None;
        if !self
            .backend
            .transaction()
            .is_some_and(|open| locks || table.copies.is_some() || written(open.written))
        {
            return Ok(self.backend.execute(reads, Route::Independent).await?);
        }
        reads.iter_mut().for_each(|read| read.lock = mode.lock);
        let results =
            self.in_key_order(reads, locking_route(mode.when_locked), LockUse::of(mode.intent)).await;
        results.map_err(|failure| lock_failed(failure, mode.when_locked))
    }

    /// Reads rows from a snapshot, except those that the transaction has written.
    pub(super) async fn read_snapshot(
        &mut self,
        snapshot: &dyn Snapshot,
        table: &Schema,
        reads: Vec<Operation>,
    ) -> Result<Results, SqlError> {
        let written = self.backend.transaction().map(|open| open.written);
        let Some(written) = written.filter(|written| written.may_include(table.id, None)) else {
            return Ok(snapshot.read(&reads).await);
        };
        // Without all keys, a row that another transaction has changed since the snapshot could pass for an own write.
        if self.backend.consistency() == Consistency::Transaction
            && !reads.iter().all(|read| written.contains(table.id, &read.key))
        {
            written.check_complete(table)?;
        }
        let mut results = Results::new(reads.len());
        let (own, others): (Vec<_>, Vec<_>) = reads
            .into_iter()
            .enumerate()
            .partition(|(_, read)| written.may_include(table.id, Some(&read.key)));
        for (part, is_own) in [(own, true), (others, false)] {
            let (positions, reads): (Vec<usize>, Vec<Operation>) = part.into_iter().unzip();
            if !reads.is_empty() {
                let found = match is_own {
                    true if let Some(found) = self.on_locked_rows(table, &reads).await? => found,
                    true => self.in_open(&reads).await?,
                    false => snapshot.read(&reads).await,
                };
                scatter(found.iter(), positions, &mut results);
            }
        }
        Ok(results)
    }

    /// Reads these columns of the rows with these keys. Returns one result for each key.
    pub(super) async fn read_keys(
        &mut self,
        table: &Schema,
        keys: &[Vec<u8>],
        columns: &[u16],
        mode: &ReadMode,
    ) -> Result<Results, SqlError> {
        let mut reads = Vec::with_capacity(keys.len());
        for key in keys {
            let mut read = Operation::new(OperationKind::Read, table, key.clone()).map_err(Error::from)?;
            read.before = Columns::List(columns.to_vec());
            reads.push(read);
        }
        let written = |written: &Written| keys.iter().any(|key| written.may_include(table.id, Some(key)));
        let results = match &mode.snapshot {
            Some(snapshot) => Box::pin(self.read_snapshot(&**snapshot, table, reads)).await?,
            None if let Some(results) = self.on_locked_rows(table, &reads).await? => results,
            None if self.keeps_copies(table, reads.len(), mode) => {
                Box::pin(self.lock_and_keep(table, &mut reads, mode)).await?
            }
            None => self.look_up(table, &mut reads, mode, written).await?,
        };
        if let Some(failure) = results.iter().find_map(Result::err) {
            return Err(failure.into());
        }
        self.allow_for(&results);
        Ok(results)
    }

    /// Makes room in the statement's memory for the largest of these rows.
    #[inline]
    pub(super) fn allow_for(&self, rows: &Results) {
        if rows.bytes() > ROW_BYTES_MAX {
            self.context.keep().allow_for(rows.iter().flatten().map(<[u8]>::len).max().unwrap_or(0));
        }
    }

    /// Likewise, as the keys that exist with rows of the table's full width.
    pub(super) async fn read(
        &mut self,
        table: &BoundTable,
        keys: &[Vec<u8>],
        columns: &[u16],
        mode: &ReadMode,
    ) -> Result<Vec<(Vec<u8>, Vec<Datum>)>, SqlError> {
        let results = self.read_keys(&table.schema, keys, columns, mode).await?;
        let mut found = Vec::new();
        for (index, key) in keys.iter().enumerate() {
            found.extend(rows::row(table, columns, results.get(index)?)?.map(|row| (key.clone(), row)));
        }
        Ok(found)
    }

    /// Runs one write, in the transaction if there is one. A refusal is returned as its code, as in [`head`].
    pub(super) async fn write_one(
        &mut self,
        table: &BoundTable,
        operation: &Operation,
    ) -> Result<(ResultCode, bool, bool), SqlError> {
        if let Some(results) = self.defer(table, std::slice::from_ref(operation)).await? {
            return head(results.get(0)?);
        }
        let route = if self.in_transaction() { Route::Transaction(End::Stay) } else { Route::Independent };
        let writes = std::slice::from_ref(operation);
        if !self.has_parents(&table.schema) {
            let sent = self.backend.execute(writes, route).await;
            return self.outcome(table, operation, sent);
        }
        let mut entered = None;
        let sent = Box::pin(self.write_children(&table.schema, writes, (route, false), &mut entered)).await;
        let outcome = self.outcome(table, operation, sent);
        if let Some(entered) = entered {
            self.backend.leave(entered, outcome.is_ok()).await?;
        }
        outcome
    }

    /// The result of [`Env::write_one`].
    fn outcome(
        &self,
        table: &BoundTable,
        operation: &Operation,
        sent: Result<Results, Failure>,
    ) -> Result<(ResultCode, bool, bool), SqlError> {
        match sent {
            Ok(results) => head(results.get(0).map_err(|failure| write_failed(table, operation, failure))?),
            Err(failure) if self.in_transaction() => match failure.error.code {
                ErrorCode::NoSuchRow => Ok((ResultCode::NotFound, false, false)),
                ErrorCode::ConditionFalse => Ok((ResultCode::ConditionFalse, true, false)),
                ErrorCode::DuplicateKey => Ok((ResultCode::AlreadyExists, true, false)),
                ErrorCode::BadValue => Ok((ResultCode::OutOfRange, true, false)),
                _ => Err(write_failed(table, operation, &failure)),
            },
            Err(failure) => Err(write_failed(table, operation, &failure)),
        }
    }
}

fn locking_route(when_locked: WhenLocked) -> Route {
    match when_locked {
        WhenLocked::Wait => Route::Transaction(End::Stay),
        other => Route::WithoutWaiting(other),
    }
}

/// Copies each result to its position in `all`.
pub(super) fn scatter<'r>(
    results: impl Iterator<Item = Result<&'r [u8], &'r Failure>>,
    positions: impl IntoIterator<Item = usize>,
    all: &mut Results,
) {
    for (result, position) in results.zip(positions) {
        match result {
            Ok(result) => all.set(position, result),
            Err(failure) => all.fail(position, failure.clone()),
        }
    }
}

/// The error of a request that takes the locks of a locking clause.
pub(super) fn lock_failed(failure: Failure, when_locked: WhenLocked) -> SqlError {
    if when_locked != WhenLocked::Fail || failure.error.code != ErrorCode::LockWaitTimeout {
        return failure.into();
    }
    let text = "Statement aborted because lock(s) could not be acquired immediately and NOWAIT is set.";
    SqlError { failure: Some(failure.into()), ..SqlError::new(codes::LOCK_NOWAIT, text) }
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
    let parsed = OperationRef::parse_large(&mut Reader::new(&bytes, "operation"));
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

/// The error of a single write.
pub(super) fn write_failed(table: &BoundTable, operation: &Operation, failure: &Failure) -> SqlError {
    if failure.error.code != ErrorCode::DuplicateEntry {
        return failure.clone().into();
    }
    failed(table, std::slice::from_ref(operation), Failure { operation: Some(0), ..failure.clone() })
}

/// A statement of these operations that has failed.
pub(super) fn failed(table: &BoundTable, operations: &[Operation], failure: Failure) -> SqlError {
    let operation = failure.operation.and_then(|index| operations.get(usize::from(index)));
    match (failure.error.code, operation) {
        (ErrorCode::DuplicateKey, Some(operation)) => duplicate(table, operation),
        (ErrorCode::DuplicateEntry, _)
            if let Some(Duplicate { table: name, index, values }) = Duplicate::of(&failure.error)
                && name == table.schema.name
                && let Some(index) = table.schema.index_named(index) =>
        {
            let error = duplicate_entry(table, &table.schema.indexes[index], &values, operation);
            SqlError { failure: Some(failure.into()), ..error }
        }
        (ErrorCode::BadValue, Some(operation)) if operation.kind != OperationKind::Read => {
            out_of_range(table, operation)
        }
        _ => failure.into(),
    }
}

/// The insert or write of a whole row.
pub(super) fn put(table: &BoundTable, kind: OperationKind, values: &[Value]) -> Result<Operation, SqlError> {
    let (key, body) = rows::encode(table, values)?;
    let mut operation = Operation::new(kind, &table.schema, key).map_err(Error::from)?;
    operation.row = Some(body);
    Ok(operation)
}
