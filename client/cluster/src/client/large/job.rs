//! The procedures that complete a request with large values.

use std::{collections::BTreeMap, sync::Arc};

use twofold_proto::{
    catalog::{constraint::CascadedRow, schema::Schema},
    error::{Error, ErrorCode},
    failure::{Failure, TransactionToken},
    ids::{Epoch, TableId},
    limits::{ROW_BYTES_MAX, TRANSACTION_BYTES_MAX},
    message::TransactionState,
    operation::{OPERATION_BODY_MAX, OperationKind, OperationRef, Projection, result::ResultCode},
    time::{Duration, Time},
    wire::Reader,
};

use super::{parse, port::Port};
use crate::{
    client::calls::{Terms, Within},
    request::{Answer, Begin, End, Operations, Options, Request, Results, Statement},
};

/// How often a job starts its transaction, and the pause before the second attempt. Each further pause is twice as long.
const ATTEMPTS: u32 = 9;
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// Bytes of the ordinary operations that a job sends together.
const RUN_BYTES: usize = TRANSACTION_BYTES_MAX / 4;
/// Stored rows that a job reads together. They must fit the results of one statement.
const READS_AT_ONCE: usize = TRANSACTION_BYTES_MAX / ROW_BYTES_MAX / 2;

/// How a job reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Via {
    /// In its transaction.
    Transaction,
    /// Directly from the rows' workers, possibly in a snapshot.
    Direct(Within),
}

/// The transaction of a job's statement. All its requests have that statement's number, so they are undone together.
#[derive(Default)]
struct Transaction {
    handle: u64,
    /// These two go with the next request.
    begin: Option<Begin>,
    undo: bool,
    number: u32,
    is_open: bool,
    timestamp: u64,
    /// Those of the last answer.
    epoch: Epoch,
    token: Option<TransactionToken>,
}

pub(super) struct Job {
    pub port: Port,
    pub evaluator: Option<super::Evaluator>,
    pub within: Within,
    /// Set if the caller has one. Otherwise each of the job's requests has the default.
    pub deadline: Option<Time>,
    transaction: Transaction,
    /// [Expanded](Schema::expanded) schemas; `None` for internal and unknown tables.
    pub schemas: BTreeMap<TableId, Option<Arc<Schema>>>,
    /// Bytes of the results so far.
    pub returned: usize,
    /// Whether the current operation [starts a move](starts_move), and so leaves its write in `unsent`.
    defers_write: bool,
    unsent: Operations,
}

pub(super) fn unexpected(answer: &Answer) -> Failure {
    match answer {
        Answer::Failed(failure) => failure.clone(),
        other => Error::new(ErrorCode::Internal, format!("unexpected response: {other:?}")).into(),
    }
}

/// Whether a data node can run the operation itself, whichever values of the row are in parts.
fn is_ordinary(schema: Option<&Schema>, operation: &OperationRef<'_>) -> bool {
    let Some(schema) = schema.filter(|schema| schema.owns_parts()) else {
        return operation.body.len() <= OPERATION_BODY_MAX;
    };
    let Ok(body) = operation.parse_body() else { return operation.body.len() <= OPERATION_BODY_MAX };
    let is_large =
        |column: u16| schema.columns.get(usize::from(column)).is_some_and(|at| at.column_type.is_large());
    let returns_large = body.before == Projection::All || body.before.columns().any(is_large);
    let is_simple = match operation.kind {
        OperationKind::Read | OperationKind::Delete | OperationKind::LockRange => true,
        // Columns that were added since the operation's version make the row larger.
        OperationKind::Insert => operation.schema_version == schema.version,
        OperationKind::Update | OperationKind::Write => false,
    };
    is_simple
        && !returns_large
        && body.conditions.is_empty()
        && operation.key.len() + operation.body.len() <= ROW_BYTES_MAX
}

/// Whether the first two operations change a row's primary key. They must share a request, because cascades run at its end and need
/// the new row.
fn starts_move(operations: &[OperationRef<'_>]) -> bool {
    let [delete, insert, ..] = operations else { return false };
    (delete.kind, insert.kind) == (OperationKind::Delete, OperationKind::Insert)
        && delete.key != insert.key
        && delete.parse_body().is_ok_and(|body| body.assignments.is_some())
}

fn encode_borrowed(operations: &[OperationRef<'_>]) -> Operations {
    let mut bytes = Vec::new();
    operations.iter().for_each(|operation| operation.encode(&mut bytes));
    Operations { bytes, count: operations.len() as u16 }
}

impl Job {
    pub fn new(port: Port, terms: Terms, evaluator: Option<super::Evaluator>) -> Job {
        let (within, deadline) = (terms.within, (!terms.is_extensible).then_some(terms.deadline));
        let (transaction, schemas, unsent) = Default::default();
        Job {
            port,
            evaluator,
            within,
            deadline,
            transaction,
            schemas,
            returned: 0,
            defers_write: false,
            unsent,
        }
    }

    pub async fn run_independent(mut self, deferred: Vec<(u16, Vec<u8>)>, mut results: Results) -> Answer {
        for (index, bytes) in deferred {
            let operation = OperationRef::parse_large(&mut Reader::new(&bytes, "operation"));
            let operation = operation.expect("operations were checked");
            let result = match operation.writes() {
                true => self.write_alone(&operation).await,
                false => self.read_alone(&operation).await,
            };
            match result {
                Ok(result) => results.set(index.into(), &result),
                Err(failure) => {
                    results.fail(index.into(), Failure { operation: None, timestamp: 0, ..failure })
                }
            }
        }
        Answer::Operations(results)
    }

    pub async fn run_transaction(self, operations: Operations, begin: Begin) -> Answer {
        let (handle, begin, end) = (self.port.id, Some(begin), End::Commit);
        self.run_statement(Statement { handle, begin, number: 1, operations, end, ..Statement::default() })
            .await
    }

    pub async fn run_statement(mut self, statement: Statement) -> Answer {
        let Statement { handle, begin, number, undo, operations, end, .. } = statement;
        let operations = parse(&operations).expect("operations were checked");
        self.transaction =
            Transaction { handle, begin, undo, number, is_open: begin.is_none(), ..Transaction::default() };
        for attempt in 1.. {
            let failure = match self.execute(&operations, end).await {
                Ok(results) => {
                    let Transaction { epoch, token, timestamp, is_open, .. } = self.transaction;
                    let state = if is_open { TransactionState::Open } else { TransactionState::Committed };
                    return Answer::Statement { state, epoch, token, timestamp, results };
                }
                Err(failure) => self.undo(failure, begin.is_some() && end == End::Commit).await,
            };
            if !self.restart(begin, &failure, attempt).await {
                return Answer::Failed(failure);
            }
        }
        unreachable!("`restart` limits the attempts")
    }

    async fn read_alone(&mut self, operation: &OperationRef<'_>) -> Result<Vec<u8>, Failure> {
        let via =
            Via::Direct(if let Within::Snapshot(_) = self.within { self.within } else { Within::Nothing });
        let stored = self.read_one(operation, via).await?;
        Ok(self.complete(operation, stored, via).await?.0)
    }

    /// Runs a write as a transaction of its own. A refusal is its result, as for any independent operation.
    async fn write_alone(&mut self, operation: &OperationRef<'_>) -> Result<Vec<u8>, Failure> {
        let begin = Some(Begin::default());
        self.transaction = Transaction { handle: self.port.id, begin, number: 1, ..Transaction::default() };
        for attempt in 1.. {
            let written = async {
                let stored = self.read_one(operation, Via::Transaction).await?;
                let (result, refusal) = self.complete(operation, stored, Via::Transaction).await?;
                let end = if refusal.is_some() { End::Rollback } else { End::Commit };
                self.send(Operations::default(), end, Within::Nothing).await?;
                if refusal.is_some() {
                    self.port.await_reads().await?;
                }
                Ok(result)
            };
            let failure = match written.await {
                Ok(result) => return Ok(result),
                Err(failure) => self.undo(failure, true).await,
            };
            if !self.restart(begin, &failure, attempt).await {
                return Err(failure);
            }
        }
        unreachable!("`restart` limits the attempts")
    }

    /// Runs a statement's operations in order, and then its end.
    async fn execute(&mut self, operations: &[OperationRef<'_>], end: End) -> Result<Results, Failure> {
        let mut ordinary = Vec::with_capacity(operations.len());
        for operation in operations {
            ordinary.push(is_ordinary(self.schema(operation.table).await.as_deref(), operation));
        }
        for at in (0..operations.len()).filter(|&at| starts_move(&operations[at..])) {
            let both = ordinary[at] && ordinary[at + 1];
            ordinary[at..at + 2].fill(both);
        }
        self.unsent = Operations::default();
        let (mut results, mut start) = (Results::new(operations.len()), 0);
        while start < operations.len() {
            let at = |offset: u16| Some(start as u16 + offset);
            let place = |failure: Failure| Failure { operation: failure.operation.and_then(at), ..failure };
            let rest = operations[start..].iter().zip(&ordinary[start..]);
            if ordinary[start] {
                let mut bytes = 0;
                let fits = |(operation, is_ordinary): &(&OperationRef<'_>, &bool)| {
                    bytes += operation.key.len() + operation.body.len();
                    **is_ordinary && bytes <= RUN_BYTES
                };
                let end = start + rest.take_while(fits).count();
                let splits_move = end > start && starts_move(&operations[end - 1..]);
                let run = &operations[start..end + usize::from(splits_move)];
                let done = self.send(encode_borrowed(run), End::Stay, self.within).await.map_err(place)?;
                for (offset, result) in done.iter().enumerate() {
                    results.set(start + offset, result.map_err(Failure::clone)?);
                }
                self.count(done.bytes())?;
                start += run.len();
                continue;
            }
            let reads = rest
                .take(READS_AT_ONCE)
                .take_while(|(operation, is_ordinary)| !**is_ordinary && !operation.writes());
            let run = &operations[start..][..reads.count().max(1)];
            self.defers_write = starts_move(&operations[start..]);
            let rows = self.read_stored(run, Via::Transaction).await.map_err(place)?;
            for (offset, (operation, stored)) in run.iter().zip(rows).enumerate() {
                let blame = |failure: Failure| Failure { operation: at(offset as u16), ..failure };
                let (result, refusal) =
                    self.complete(operation, stored, Via::Transaction).await.map_err(blame)?;
                if let Some(error) =
                    refusal.filter(|_| operation.writes() || result[0] != ResultCode::NotFound as u8)
                {
                    return Err(blame(error.into()));
                }
                results.set(start + offset, &result);
            }
            start += run.len();
        }
        if end == End::Commit {
            self.send(Operations::default(), end, Within::Nothing).await?;
        }
        Ok(results)
    }

    /// Takes back what the failed statement has done. With `is_whole`, that includes its transaction.
    async fn undo(&mut self, mut failure: Failure, is_whole: bool) -> Failure {
        if self.transaction.is_open {
            self.transaction.undo = !is_whole;
            let end = if is_whole { End::Rollback } else { End::Stay };
            if let Err(worse) = self.send(Operations::default(), end, Within::Nothing).await
                && !is_whole
            {
                failure = worse;
            }
        }
        let state = if self.transaction.is_open { TransactionState::Open } else { TransactionState::Aborted };
        Failure { state, timestamp: self.transaction.timestamp, ..failure }
    }

    /// Prepares another attempt, if the statement began its transaction and the failure is one that passes by itself.
    async fn restart(&mut self, begin: Option<Begin>, failure: &Failure, attempt: u32) -> bool {
        use ErrorCode::{Deadlock, NotServing, Overloaded, PrimaryChanged, StaleSchema, TransactionFailed};
        let passes = match failure.error.code {
            Deadlock | NotServing | Overloaded | PrimaryChanged | StaleSchema => true,
            TransactionFailed => self.within.lock_options().table_locks == 0,
            _ => false,
        };
        let pause = FIRST_PAUSE * (1 << (attempt - 1));
        let is_late = self.time_left().await.is_some_and(|left| left <= pause);
        let Some(begin) =
            begin.filter(|_| passes && !self.transaction.is_open && attempt < ATTEMPTS && !is_late)
        else {
            return false;
        };
        self.port.sleep(pause).await;
        let timestamp = Some(self.transaction.timestamp).filter(|age| *age > 0).or(begin.timestamp);
        (self.transaction.begin, self.returned) = (Some(Begin { timestamp, ..begin }), 0);
        self.schemas.clear();
        true
    }

    pub async fn time_left(&self) -> Option<Duration> {
        let deadline = self.deadline?;
        Some(self.port.with(move |client| deadline.since(client.now)).await)
    }

    async fn options(&self) -> Options {
        Options { deadline: self.time_left().await, ..Options::default() }
    }

    /// Runs operations in the transaction.
    pub async fn send(
        &mut self,
        operations: Operations,
        end: End,
        within: Within,
    ) -> Result<Results, Failure> {
        // Taking a statement back must not fail because the caller's time is up.
        let takes_back = operations.count == 0 && end != End::Commit;
        let options = if takes_back { Options::default() } else { self.options().await };
        let transaction = &mut self.transaction;
        let (begin, undo) = (transaction.begin.take(), std::mem::take(&mut transaction.undo));
        let Transaction { handle, number, .. } = *transaction;
        let statement = Statement { handle, begin, number, undo, operations, end, options };
        match self.port.request(Request::Statement(statement), within).await {
            Answer::Statement { state, epoch, token, timestamp, results } => {
                transaction.is_open = state == TransactionState::Open;
                (transaction.epoch, transaction.token, transaction.timestamp) = (epoch, token, timestamp);
                Ok(results)
            }
            other => {
                let failure = unexpected(&other);
                transaction.is_open = failure.state == TransactionState::Open;
                transaction.timestamp = transaction.timestamp.max(failure.timestamp);
                Err(failure)
            }
        }
    }

    /// Writes or deletes a row in the transaction. Returns the encoded [`CascadedRow`]s; for a move, its second half has them all.
    pub async fn write_row(&mut self, write: &OperationRef<'_>) -> Result<Vec<u8>, Failure> {
        write.encode(&mut self.unsent.bytes);
        self.unsent.count += 1;
        let mut cascaded = Vec::new();
        if !self.defers_write {
            let writes = std::mem::take(&mut self.unsent);
            for result in self.send(writes, End::Stay, self.within).await?.iter() {
                cascaded.extend(CascadedRow::list(result.map_err(Failure::clone)?));
            }
        }
        Ok(cascaded)
    }

    /// Runs reads. `locking` applies in the transaction.
    pub async fn read(
        &mut self,
        operations: Operations,
        via: Via,
        locking: Within,
    ) -> Result<Results, Failure> {
        let Via::Direct(within) = via else { return self.send(operations, End::Stay, locking).await };
        let options = self.options().await;
        match self.port.request(Request::Independent { operations, options }, within).await {
            Answer::Operations(results) => Ok(results),
            other => Err(unexpected(&other)),
        }
    }
}
