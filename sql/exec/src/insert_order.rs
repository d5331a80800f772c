//! Gives a batch of inserts into a table with unique indexes the waits and the error that its rows would have one by one.
//!
//! The cluster writes all rows of a request before it checks their unique values. A batch could thus wait for a later row, or for
//! a range, although it is bound to fail. It is therefore sent without waiting, and split where it meets a lock or a duplicate.

use twofold_cluster_client::request::{End, Results};
use twofold_expr::error::SqlError;
use twofold_proto::{
    catalog::unique::{duplicate, entry_keys},
    error::{Error, ErrorCode},
    failure::Failure,
    message::WhenLocked,
    operation::{LockMode, Operation, OperationKind, range_lock::Release, result::ResultCode},
    row::RowRef,
};
use twofold_sql_bind::tree::BoundTable;

use super::{
    Entered, Env, LockUse, Route,
    transaction::{LARGE_REQUEST_ROWS, failed, head, scatter},
    unique::{entries_of, entry_read},
};

/// A key that an insert needs to be vacant.
struct NewKey {
    /// Reads it with a shared lock.
    read: Operation,
    /// The error if it is taken, unless it is the primary key.
    duplicate: Option<Error>,
}

impl Env<'_> {
    /// Whether inserts into this table go through [`Env::insert_in_order`].
    pub(super) fn orders_inserts(&self, table: &BoundTable) -> bool {
        table.schema.has_unique()
    }

    /// Runs inserts. A failure names the first row that fails, and the rows before it may have been written.
    ///
    /// The transaction can be left open whatever the route. If this has had to begin one, it sets `entered`.
    pub(super) async fn insert_in_order(
        &mut self,
        table: &BoundTable,
        inserts: &[Operation],
        route: Route,
        entered: &mut Option<Entered>,
    ) -> Result<Results, Failure> {
        if route != Route::Transaction(End::Stay) && self.is_repeatable(route) {
            let result = self.backend.execute_for(inserts, route, LockUse::TRIAL).await;
            let failure = result.as_ref().map_or_else(Some, |results| results.iter().find_map(Result::err));
            if !failure
                .is_some_and(|failure| is_locked(failure) || inserts.len() > 1 && is_duplicate(failure))
            {
                return result;
            }
            if !self.in_transaction() {
                *entered = Some(self.backend.enter());
            }
        }
        let (mut results, mut start, mut count) = (Results::new(inserts.len()), 0, inserts.len());
        while start < inserts.len() {
            let (some, mark) =
                (&inserts[start..inserts.len().min(start + count)], self.backend.next_request());
            let written =
                match self.backend.execute_for(some, Route::Transaction(End::Stay), LockUse::TRIAL).await {
                    Err(failure) if !self.in_transaction() => Err(failure),
                    Err(failure) if some.len() > 1 && (is_locked(&failure) || is_duplicate(&failure)) => {
                        Box::pin(self.release_new_keys(table, some, mark)).await?;
                        count = failure.operation.map_or(0, usize::from).clamp(1, some.len() - 1);
                        continue;
                    }
                    Err(failure) if is_locked(&failure) => {
                        Box::pin(self.insert_waiting(table, &some[0], mark)).await
                    }
                    written => written,
                };
            let in_batch = |failure: Failure| Failure {
                operation: failure.operation.map(|at| at + start as u16),
                ..failure
            };
            scatter(written.map_err(in_batch)?.iter(), start.., &mut results);
            // Growing gradually keeps the work linear if many rows are locked.
            (start, count) = (start + some.len(), 2 * count);
        }
        Ok(results)
    }

    /// Inserts a row that has met a lock in the request `mark`. Like InnoDB, it waits for its keys before it waits for a range.
    async fn insert_waiting(
        &mut self,
        table: &BoundTable,
        insert: &Operation,
        mark: Option<u32>,
    ) -> Result<Results, Failure> {
        let (inserts, mut duplicate) = (std::slice::from_ref(insert), None);
        // The insert itself waits in the right order, except for a committed duplicate of a unique value.
        let keys = new_keys(table, insert)?;
        let mut reads: Vec<Operation> = keys.iter().map(|key| key.read.clone()).collect();
        reads.iter_mut().for_each(|read| read.lock = LockMode::None);
        let committed = self.backend.execute(&reads, Route::Independent).await?;
        if committed.iter().skip(1).flatten().any(has_row) || self.may_have_written(table.schema.id) {
            let mut vacant = Vec::new();
            for key in keys {
                if self.in_open(std::slice::from_ref(&key.read)).await?.iter().flatten().any(has_row) {
                    duplicate = key.duplicate;
                    break;
                }
                vacant.push(key);
            }
            self.release_keys(vacant, mark).await?;
        }
        match duplicate {
            Some(error) => Err(Failure { operation: Some(0), ..error.into() }),
            None => self.write_in_open(&table.schema, inserts).await,
        }
    }

    /// Inserts a row whose keys were found vacant and locked in the request `mark`. It gives them up if it has to wait, because the
    /// owner of a range may want the same keys. Returns false if another transaction has then taken one.
    pub(super) async fn insert_vacant(
        &mut self,
        table: &BoundTable,
        insert: Operation,
        mark: Option<u32>,
    ) -> Result<bool, SqlError> {
        let inserts = [insert];
        let mut written = self.lock(&inserts, WhenLocked::Fail).await;
        if written.as_ref().is_err_and(is_locked) && self.in_transaction() {
            self.release_new_keys(table, &inserts, mark).await?;
            written = self.write_in_open(&table.schema, &inserts).await;
            if written.as_ref().is_err_and(is_duplicate) && self.in_transaction() {
                self.release_new_keys(table, &inserts, mark).await?;
                return Ok(false);
            }
        }
        written.map(|_| true).map_err(|failure| failed(table, &inserts, failure))
    }

    /// Releases the locks that a failed request has left on the duplicates of these rows.
    async fn release_new_keys(
        &mut self,
        table: &BoundTable,
        inserts: &[Operation],
        mark: Option<u32>,
    ) -> Result<(), Failure> {
        for some in inserts.chunks((LARGE_REQUEST_ROWS / (1 + table.schema.indexes.len())).max(1)) {
            let keys = some.iter().map(|insert| new_keys(table, insert)).collect::<Result<Vec<_>, _>>()?;
            self.release_keys(keys.into_iter().flatten().collect(), mark).await?;
        }
        Ok(())
    }

    async fn release_keys(&mut self, keys: Vec<NewKey>, mark: Option<u32>) -> Result<(), Failure> {
        let Some(since) = mark.filter(|_| !keys.is_empty()) else { return Ok(()) };
        let releases = keys.iter().map(|key| Release { since, key: &key.read.key }.beside(&key.read));
        self.in_open(&releases.collect::<Vec<_>>()).await.map(drop)
    }
}

pub(super) fn has_row(result: &[u8]) -> bool {
    matches!(head(result), Ok((ResultCode::Ok, ..)))
}

pub(super) fn is_locked(failure: &Failure) -> bool {
    match failure.error.code {
        ErrorCode::LockWaitTimeout => true,
        // A request that was to commit reports the end of its transaction instead.
        ErrorCode::TransactionFailed => failure.operation.is_some() && failure.token.is_none(),
        _ => false,
    }
}

pub(super) fn is_duplicate(failure: &Failure) -> bool {
    matches!(failure.error.code, ErrorCode::DuplicateKey | ErrorCode::DuplicateEntry)
}

/// The primary key of an insert, and then its unique values in the order in which MySQL checks them.
fn new_keys(table: &BoundTable, insert: &Operation) -> Result<Vec<NewKey>, Error> {
    let schema = &table.schema;
    let mut read = Operation::new(OperationKind::Read, schema, insert.key.clone())?;
    read.lock = LockMode::Shared;
    let mut keys = vec![NewKey { read, duplicate: None }];
    let row = RowRef::new(schema, schema.version, &insert.key, insert.row.as_deref().unwrap_or_default())?;
    let mut unique: Vec<_> = schema
        .indexes
        .iter()
        .enumerate()
        .filter(|(_, index)| index.is_unique() && index.is_public())
        .collect();
    unique.sort_by_key(|(_, index)| schema.index_rank(index));
    for (place, index) in unique {
        let values = index.columns.iter().map(|&column| row.get(column)).collect::<Result<Vec<_>, _>>();
        // A value without an entry has no lock, and the insert reports one that is invalid.
        for entry in
            values.ok().and_then(|values| entry_keys(schema, index, &values).ok()).unwrap_or_default()
        {
            let read = entry_read(&entries_of(table, place)?, &entry, LockMode::Shared)?;
            keys.push(NewKey { read, duplicate: Some(duplicate(schema, index, &entry)) });
        }
    }
    Ok(keys)
}
