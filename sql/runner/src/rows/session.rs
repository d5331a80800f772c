//! Runs requests of row operations in a SQL session, so that they fire triggers. It answers as the cluster client would.

use std::{sync::Arc, time::Duration};

use twofold_cluster_client::{
    client::DEFAULT_DEADLINE,
    request::{Answer, Begin, End, Isolation, Operations, Options, Request, Results, Statement},
    tables::Tables,
};
use twofold_expr::{error::SqlError, sql_mode::SqlMode};
use twofold_proto::{
    Durability,
    catalog::schema::Schema,
    error::{Error, ErrorClass, ErrorCode},
    failure::Failure,
    message::TransactionState,
    operation::{Operation, OperationRef},
};
use twofold_sql_accounts::account::Grants;
use twofold_sql_exec::Position;
use twofold_sql_syntax::ast;

use super::write::{NewRows, Refused};
use crate::{
    Runner,
    durable::await_safe,
    transaction::{Open, Receipt},
};

/// The pause before an independent write is repeated, after it has lost its transaction.
const RETRY_DELAY: Duration = Duration::from_millis(5);

/// Runs one transaction at a time.
pub struct RowSession {
    runner: Runner,
    new_rows: NewRows,
    /// The API node's choice for the client's protocol.
    durability: Option<Durability>,
    /// The number of each statement of the open transaction, and the position before it.
    positions: Vec<(u32, Position)>,
}

/// The table of an operation that can fire a trigger.
fn triggered<'t>(tables: &'t Tables, operation: &OperationRef<'_>) -> Option<&'t Arc<Schema>> {
    tables.with_id(operation.table).filter(|table| table.triggers().concern(operation.kind))
}

fn failure_of(error: SqlError) -> Failure {
    let code = match error.nearest_code() {
        ErrorCode::Malformed => ErrorCode::CheckViolated,
        code => code,
    };
    match error.failure {
        // Unlike a SQL statement, the request may have to be assembled again.
        Some(failure) if failure.error.code == ErrorCode::TableChanged => {
            Failure { error: Error::new(ErrorCode::StaleSchema, failure.error.text.clone()), ..*failure }
        }
        Some(failure) => *failure,
        None => Error::new(code, format!("SQL error {error}")).into(),
    }
}

impl RowSession {
    /// Whether one of these operations can fire a trigger.
    pub fn is_needed(tables: &Tables, operations: &Operations) -> bool {
        tables.definitions().has_triggers()
            && operations.iter().any(|operation| triggered(tables, &operation).is_some())
    }

    /// The frontend must have checked the user's privileges. Triggers have those of their definers.
    pub fn new(mut runner: Runner, new_rows: NewRows) -> RowSession {
        runner.session.identity.grants = Grants::everything();
        runner.session.use_sql_mode(SqlMode::default() | SqlMode::NO_AUTO_VALUE_ON_ZERO);
        RowSession { durability: runner.session.durability, runner, new_rows, positions: Vec::new() }
    }

    /// Answers a [`Request::Statement`] or [`Request::Independent`] that was assembled for these tables.
    pub async fn run(&mut self, request: Request, tables: &Tables) -> Answer {
        match request {
            Request::Statement(statement) => self.statement(statement, tables).await,
            Request::Independent { operations, options } => {
                Answer::Operations(self.independent(&operations, options, tables).await)
            }
            _ => Answer::Failed(Error::new(ErrorCode::Internal, "the request has no row operations").into()),
        }
    }

    async fn use_options(&mut self, options: Options) {
        let (now, cx) = (self.runner.handle.now(), &mut self.runner.cx);
        cx.update_settings(now).await;
        cx.session.lock_wait_timeout = cx.session.cluster.map(|cluster| cluster.lock_wait_timeout);
        cx.session.durability = options.durability.or(self.durability);
        cx.deadline = Some(now + options.deadline.unwrap_or(DEFAULT_DEADLINE));
        if let Some(open) = self.runner.transaction.current() {
            (open.durability, open.deadline) = (cx.session.durability, cx.deadline);
        }
    }

    fn begin(&mut self, Begin { isolation, timestamp }: Begin) {
        self.runner.session.next_isolation = Some(match isolation {
            Isolation::ReadCommitted => ast::Isolation::ReadCommitted,
            Isolation::Serializable => ast::Isolation::Serializable,
        });
        self.runner.transaction.begin(&mut self.runner.cx, None);
        self.runner.transaction.set_age(timestamp);
        self.positions.clear();
    }

    fn open(open: Option<&mut Open>) -> Result<&mut Open, Error> {
        open.ok_or_else(|| Error::new(ErrorCode::NoSuchTransaction, "the transaction has ended"))
    }

    /// Commits the transaction if its last statement has succeeded, and else rolls it back.
    async fn finish<T>(&mut self, result: Result<T, Failure>) -> Result<(T, Receipt), Failure> {
        let result = match result {
            Ok(result) => result,
            Err(failure) => {
                self.runner.transaction.roll_back(&self.runner.cx).await;
                return Err(failure);
            }
        };
        let mut open = self.runner.transaction.take();
        let open = RowSession::open(open.as_mut())?;
        open.run(&self.runner.cx.handle, &[], End::Commit).await?;
        Ok((result, open.receipt))
    }

    async fn statement(&mut self, statement: Statement, tables: &Tables) -> Answer {
        self.use_options(statement.options).await;
        statement.begin.into_iter().for_each(|begin| self.begin(begin));
        let (state, mut outcome) = match statement.end {
            End::Rollback => {
                self.runner.transaction.roll_back(&self.runner.cx).await;
                (TransactionState::Aborted, Ok((Results::default(), Receipt::default())))
            }
            End::Stay => {
                let results = self.step(&statement, tables).await;
                let receipt = self.runner.transaction.current().map(|open| open.receipt).unwrap_or_default();
                (TransactionState::Open, results.map(|results| (results, receipt)))
            }
            End::Commit => {
                let results = self.step(&statement, tables).await;
                (TransactionState::Committed, self.finish(results).await)
            }
        };
        let is_final = |failure: &Failure| failure.error.code.class() == ErrorClass::Permanent;
        if statement.end == End::Commit
            && outcome.as_ref().err().is_none_or(is_final)
            && let Some(dependency) = Some(self.runner.take_awaited()).filter(|all| !all.is_empty())
            && let Err(error) = await_safe(&*self.runner.handle, dependency).await
        {
            outcome =
                Err(Failure { token: outcome.ok().and_then(|(_, receipt)| receipt.token), ..error.into() });
        }
        match outcome {
            Ok((results, Receipt { epoch, token, timestamp })) => {
                Answer::Statement { state, epoch, token, timestamp, results }
            }
            Err(failure) if self.runner.transaction.is_alive() => {
                Answer::Failed(Failure { state: TransactionState::Open, ..failure })
            }
            Err(failure) => Answer::Failed(Failure { state: TransactionState::Aborted, ..failure }),
        }
    }

    /// Runs all operations of a statement, or none.
    async fn step(&mut self, statement: &Statement, tables: &Tables) -> Result<Results, Failure> {
        let open = RowSession::open(self.runner.transaction.current())?;
        if statement.undo {
            let kept = self.positions.partition_point(|(number, _)| *number < statement.number);
            let first = self.positions.split_off(kept).into_iter().next();
            if let Some((_, position)) = first {
                open.undo(&self.runner.cx.handle, position).await?;
            }
        }
        self.positions.push((statement.number, open.position()));
        let entered = self.runner.transaction.enter(&mut self.runner.cx);
        let results = self.run_operations(&statement.operations, tables).await;
        if statement.end == End::Stay {
            self.runner
                .transaction
                .end_statement(&self.runner.cx, entered, results.is_ok())
                .await
                .map_err(failure_of)?;
        }
        results
    }

    async fn run_operations(&mut self, operations: &Operations, tables: &Tables) -> Result<Results, Failure> {
        let (mut rest, mut results) = (operations.iter().peekable(), Results::default());
        while let Some(&first) = rest.peek() {
            let done = results.len() as u16;
            if let Some(table) = triggered(tables, &first) {
                rest.next();
                let failure = match self.runner.write_row(table, &first, self.new_rows).await {
                    Ok(Ok(result)) => {
                        results.push(&result);
                        None
                    }
                    Ok(Err(Refused { error, .. })) => Some(error.into()),
                    Err(error) => Some(failure_of(error)),
                };
                failure.map_or(Ok(()), |failure| Err(Failure { operation: Some(done), ..failure }))?;
            } else {
                let plain =
                    std::iter::from_fn(|| rest.next_if(|operation| triggered(tables, operation).is_none()));
                let plain: Vec<_> = plain
                    .map(|operation| Operation::try_from(&operation))
                    .collect::<Result<_, _>>()
                    .map_err(Error::from)?;
                let open = RowSession::open(self.runner.transaction.current())?;
                let own = open.run(&self.runner.cx.handle, &plain, End::Stay).await;
                let own = own.map_err(|failure| Failure {
                    operation: failure.operation.map(|at| done + at),
                    ..failure
                })?;
                own.iter()
                    .try_for_each(|result| result.map(|result| results.push(result)))
                    .map_err(Failure::clone)?;
            }
        }
        Ok(results)
    }

    /// Runs each operation that can fire a trigger in a transaction of its own, and then waits once for the disks.
    async fn independent(&mut self, operations: &Operations, options: Options, tables: &Tables) -> Results {
        self.use_options(options).await;
        let mut plain = Operations::default();
        for operation in operations.iter().filter(|operation| triggered(tables, operation).is_none()) {
            operation.encode(&mut plain.bytes);
            plain.count += 1;
        }
        let plain = match plain.count {
            0 => Results::default(),
            _ => {
                self.runner
                    .handle
                    .execute(plain, Options { durability: self.runner.session.durability, ..options })
                    .await
            }
        };
        let (mut plain, mut outcomes, mut dependency) =
            (plain.iter(), Vec::new(), self.runner.take_awaited());
        for operation in operations.iter() {
            outcomes.push(match triggered(tables, &operation) {
                Some(table) => self.write_alone(table, &operation).await,
                None => plain
                    .next()
                    .expect("each operation has a result")
                    .map(<[u8]>::to_vec)
                    .map_err(Failure::clone),
            });
            dependency.merge(self.runner.take_awaited());
        }
        let safe = match dependency.is_empty() {
            true => Ok(()),
            false => await_safe(&*self.runner.handle, dependency).await,
        };
        let mut results = Results::new(outcomes.len());
        for (position, outcome) in outcomes.into_iter().enumerate() {
            match outcome.and_then(|result| Ok(safe.clone().map(|()| result)?)) {
                Ok(result) => results.set(position, &result),
                Err(failure) => results.fail(position, failure),
            }
        }
        results
    }

    /// Like an independent write at a data node, it reports a refusal in its result, and does not fail because of a deadlock.
    async fn write_alone(
        &mut self,
        table: &Arc<Schema>,
        operation: &OperationRef<'_>,
    ) -> Result<Vec<u8>, Failure> {
        let mut timestamp = None;
        loop {
            self.begin(Begin { timestamp, ..Begin::default() });
            let written = self.runner.write_row(table, operation, self.new_rows).await;
            let result =
                written.map(|written| written.unwrap_or_else(|refused| refused.result)).map_err(failure_of);
            match self.finish(result).await {
                Err(failure)
                    if matches!(failure.error.code, ErrorCode::Deadlock | ErrorCode::PrimaryChanged)
                        && self.runner.deadline > Some(self.runner.handle.now()) =>
                {
                    timestamp = Some(failure.timestamp).filter(|age| *age > 0);
                    self.runner.handle.sleep(RETRY_DELAY).await;
                }
                outcome => return outcome.map(|(result, _)| result),
            }
        }
    }
}
