//! Runs a list of row operations for the gRPC and HTTP frontends: quota, admission, and retries after schema changes.

use std::time::Duration;

use tokio::time::sleep;
use twofold_apinode_common::auth::access::{Permitted, Principal};
use twofold_client_driver::{
    assemble::{Assembled, Shape},
    draft::Draft,
    handle::{Handle, Held},
    whole_rows::Keys,
};
use twofold_cluster_client::request::{
    Answer, Begin, End, Isolation, Locking, Operations, Options, Request, Results, Scope, Statement,
};
use twofold_grpc::v1 as pb;
use twofold_proto::{
    error::{Error, ErrorClass, ErrorCode},
    failure::{Failure, TransactionToken},
    message::WhenLocked,
    operation::OperationKind,
    time::ClusterTime,
};
use twofold_sql_accounts::account::Identity;
use twofold_sql_runner::{NewRows, RowSession};

use super::{
    Service,
    automatic::Automatic,
    convert,
    ids::{self, Ids},
    operation::Operation,
    resolver::Resolver,
    results::{self, Done},
    unexpected,
};

/// How often, and how far apart, a request is assembled again because its table has changed.
const STALE_TRIES: u32 = 5;
const STALE_WAIT: Duration = Duration::from_millis(20);

/// A row operation in the format of a frontend.
pub(crate) trait Assemble: Sync {
    /// Checks the operation against its table and the user's privileges, and encodes it.
    fn assemble(
        &self,
        tables: &mut Resolver<'_>,
        now: ClusterTime,
        automatic: &mut Automatic<'_>,
    ) -> Result<Draft, Error>;
}

impl Assemble for Operation<'_> {
    fn assemble(
        &self,
        tables: &mut Resolver<'_>,
        now: ClusterTime,
        automatic: &mut Automatic<'_>,
    ) -> Result<Draft, Error> {
        convert::operation(tables, now, self, Some(automatic))
    }
}

impl Assemble for pb::Operation {
    fn assemble(
        &self,
        tables: &mut Resolver<'_>,
        now: ClusterTime,
        automatic: &mut Automatic<'_>,
    ) -> Result<Draft, Error> {
        Operation::from(self).assemble(tables, now, automatic)
    }
}

/// One pass over these operations, which assembles each when it is read.
pub(crate) fn assemblies<'a>(
    operations: impl ExactSizeIterator<Item = &'a (impl Assemble + 'a)>,
    tables: &'a Permitted<'_>,
    handle: &'a Handle,
    ids: &'a mut Ids,
) -> impl ExactSizeIterator<Item = Result<Draft, Error>> {
    let (now, mut automatic) = (handle.cluster_time(), Automatic::new(tables.identity, handle, ids));
    let mut tables = Resolver::new(tables);
    operations.enumerate().map(move |(index, given)| {
        automatic.operation(index, |automatic| given.assemble(&mut tables, now, automatic))
    })
}

/// The operations of one request.
pub(crate) struct Batch<'r, T> {
    /// Decides the scope of the operations, and the account of their results.
    pub handle: &'r Handle,
    pub operations: &'r [T],
    pub mode: pb::Mode,
    pub options: Option<&'r pb::Options>,
    pub deadline: Option<Duration>,
}

/// The present privileges of a request's user, and that user if the request may write.
pub(crate) type User<'u> = (&'u Identity, Option<&'u Principal>);

/// The results of a [`Batch`], still in the cluster's encoding.
#[derive(Default)]
pub(crate) struct Executed {
    /// For each operation, its position in `shapes` and `results`, or why it was not sent.
    positions: Vec<Result<usize, Error>>,
    shapes: Vec<Shape>,
    /// Only writes are attempted again, so these are the keys of the first attempt.
    keys: Keys,
    results: Results,
    /// The epoch of a transaction's commit.
    pub epoch: u64,
    pub token: Option<TransactionToken>,
    /// Counts the results against the thread's limit.
    pub held: Option<Held>,
}

impl Executed {
    pub fn count(&self) -> usize {
        self.positions.len()
    }

    /// The result of an operation; `None` for a read that found no row.
    pub fn result(&self, index: usize) -> Result<Option<Done<'_>>, Failure> {
        let position = self.positions[index].clone()?;
        results::parse(&self.shapes[position], self.keys.get(position), self.results.get(position))
    }

    /// The size of all results in the cluster's encoding.
    pub fn bytes(&self) -> usize {
        self.results.bytes()
    }

    /// Replaces the results of these independent operations by those of another attempt.
    fn replace(&mut self, operations: &[usize], again: Executed) {
        let (first, mut results) =
            (self.shapes.len(), Results::new(self.results.len() + again.results.len()));
        for (position, result) in self.results.iter().chain(again.results.iter()).enumerate() {
            match result {
                Ok(bytes) => results.set(position, bytes),
                Err(failure) => results.fail(position, failure.clone()),
            }
        }
        for (&operation, position) in operations.iter().zip(again.positions) {
            self.positions[operation] = position.map(|position| first + position);
        }
        self.shapes.extend(again.shapes);
        self.results = results;
    }
}

/// Independent operations are repeated together, and therefore only if none of them was applied. A table can seem to be
/// missing because ALTER TABLE has changed it, but only if there is a newer catalog.
fn is_stale(outcome: &Result<Executed, Failure>, has_newer_catalog: impl Fn() -> bool) -> bool {
    let stale = |failure: &Failure| match failure.error.code {
        ErrorCode::NoSuchTable => has_newer_catalog(),
        // A data node has learned of a new trigger first.
        ErrorCode::HasTrigger => true,
        code => code == ErrorCode::StaleSchema,
    };
    outcome.as_ref().map_or_else(stale, |executed| {
        (0..executed.count()).all(|index| executed.result(index).as_ref().is_err_and(stale))
    })
}

impl Service {
    /// Runs a batch within the user's quota.
    pub(crate) async fn run(
        &self,
        batch: &Batch<'_, impl Assemble>,
        user: &Principal,
    ) -> Result<Executed, Failure> {
        user.share.take(batch.operations.len()).await?;
        let (mut tries, catalog) = (1, || self.handle.tables().newest().version);
        loop {
            let (identity, known) = (user.current_identity()?, catalog());
            let outcome = self.run_once(batch, (&identity, Some(user))).await;
            if tries == STALE_TRIES || !is_stale(&outcome, || catalog() != known) {
                return outcome;
            }
            tries += 1;
            sleep(STALE_WAIT).await;
        }
    }

    pub(crate) async fn run_once(
        &self,
        batch: &Batch<'_, impl Assemble>,
        user: User<'_>,
    ) -> Result<Executed, Failure> {
        let mut ids = Ids::default();
        let outcome = self.attempt(batch, None, user, &mut ids).await;
        if ids.is_empty() { outcome } else { Box::pin(self.settle_ids(batch, user, ids, outcome)).await }
    }

    /// Repeats the operations whose generated id a row has already.
    async fn settle_ids(
        &self,
        batch: &Batch<'_, impl Assemble>,
        user: User<'_>,
        mut ids: Ids,
        mut outcome: Result<Executed, Failure>,
    ) -> Result<Executed, Failure> {
        // The operations of the latest attempt, by which `ids` numbers them.
        let mut attempted: Vec<usize> = (0..batch.operations.len()).collect();
        for retry in 0..=ids::RETRIES_MAX {
            let code = |index: usize| match &outcome {
                Ok(executed) => executed.result(attempted[index]).err().map(|failure| failure.error.code),
                Err(failure) if failure.operation.is_none_or(|failed| usize::from(failed) == index) => {
                    Some(failure.error.code)
                }
                Err(_) => Some(ErrorCode::TransactionFailed),
            };
            if ids.is_unconfirmed && matches!(code(0), None | Some(ErrorCode::OutcomePending)) {
                // The row is written regardless. A counter that lags catches up when it meets the row.
                _ = ids.confirm(&self.handle, &self.sql.counters).await;
            }
            let taken = ids.taken(|index| code(index) == Some(ErrorCode::DuplicateKey));
            if taken.is_empty() || retry == ids::RETRIES_MAX {
                break;
            }
            ids.catch_up(&taken, retry, &self.handle, &self.sql.counters).await;
            ids = Ids::default();
            match &mut outcome {
                Ok(executed) => {
                    attempted = taken.iter().map(|&index| attempted[index]).collect();
                    let again = self.attempt(batch, Some(&attempted), user, &mut ids).await;
                    // The other operations have been applied, so only these fail.
                    let failed = |failure: Failure| Executed {
                        positions: vec![Err(failure.error); attempted.len()],
                        ..Executed::default()
                    };
                    executed.replace(&attempted, again.unwrap_or_else(failed));
                }
                Err(_) => outcome = self.attempt(batch, None, user, &mut ids).await,
            }
        }
        outcome
    }

    /// See [`Ids::confirm`]. A single write that fails must not move its counter, so it is tried and rolled back first.
    async fn confirm_ids(
        &self,
        ids: &mut Ids,
        operations: &Operations,
        options: Options,
    ) -> Result<bool, Error> {
        let (handle, counters) = (&self.handle, &self.sql.counters);
        if operations.count == 1 && ids.may_move_counter(handle, counters) {
            let trial = handle.new_transaction();
            let statement = Statement {
                handle: trial.handle(),
                begin: Some(Begin::default()),
                number: 1,
                operations: operations.clone(),
                options,
                ..Statement::default()
            };
            let impatient = Scope::Locking(Locking { when_locked: WhenLocked::Fail, ..Locking::default() });
            if let Answer::Failed(failure) =
                handle.within(impatient).submit(Request::Statement(statement)).await
                && failure.error.code.class() == ErrorClass::Permanent
            {
                ids.is_unconfirmed = true;
                return Ok(true);
            }
        }
        ids.confirm(handle, counters).await
    }

    /// Runs a batch, or `only` some of its operations.
    async fn attempt(
        &self,
        batch: &Batch<'_, impl Assemble>,
        only: Option<&[usize]>,
        (identity, writer): User<'_>,
        ids: &mut Ids,
    ) -> Result<Executed, Failure> {
        let catalog = self.handle.tables().newest();
        let tables = Permitted { tables: &catalog, identity };
        let (options, isolation) = convert::options(&tables, batch.options, batch.deadline)?;
        if batch.operations.is_empty() {
            return Err(Error::new(ErrorCode::Malformed, "the request has no operations").into());
        }
        let count = only.map_or(batch.operations.len(), <[usize]>::len);
        let admitted = self.calls.admit(count, &self.handle).await?;
        let (assembled, invalid) = loop {
            let assembled = {
                let operations =
                    (0..count).map(|index| &batch.operations[only.map_or(index, |only| only[index])]);
                let assemblies = assemblies(operations, &tables, &self.handle, ids);
                match batch.mode {
                    pb::Mode::Independent => {
                        Assembled::of_independent_drafts(assemblies.map(|one| one.and_then(convert::alone)))?
                    }
                    _ => (Assembled::of_drafts(assemblies)?, Vec::new()),
                }
            };
            if ids.is_incomplete() {
                Box::pin(ids.reserve(&self.handle, &self.sql.counters)).await;
            } else if ids.is_empty()
                || Box::pin(self.confirm_ids(ids, &assembled.0.operations, options)).await?
            {
                break assembled;
            }
        };
        let keys = Keys::of(&assembled);
        // Its requests are admitted one by one.
        let writer = writer.filter(|_| RowSession::is_needed(&catalog, &assembled.operations));
        let (triggers, admitted) = match writer {
            Some(user) => {
                drop(admitted);
                (Some(self.triggers.open(user, NewRows::Assigned)), None)
            }
            None => (None, admitted),
        };
        if batch.mode == pb::Mode::Independent {
            let (shapes, results, held) = match triggers {
                Some(session) => {
                    let (results, held) =
                        Box::pin(session.execute(assembled.operations, options, catalog)).await;
                    (assembled.shapes, results, held)
                }
                None if assembled.shapes.is_empty() => Default::default(),
                None => batch.handle.cancelling().execute_assembled(assembled, options, Ok(admitted)).await,
            };
            let mut sent = 0..;
            let position =
                |error: Option<Error>| error.map_or_else(|| Ok(sent.next().unwrap_or_default()), Err);
            let positions = invalid.into_iter().map(position).collect();
            return Ok(Executed { positions, shapes, keys, results, held, ..Executed::default() });
        }
        // A transaction of one committed read needs no coordinator, and can then be a direct read.
        if self.handle.has_only_local_primaries()
            && matches!(&assembled.shapes[..], [only] if only.kind == OperationKind::Read)
            && (assembled.locks, isolation) == (false, Isolation::ReadCommitted)
        {
            let (shapes, results, held) =
                batch.handle.execute_assembled(assembled, options, Ok(admitted)).await;
            if let Err(failure) = results.get(0) {
                return Err(self.handle.tables().newest().explain(failure.clone(), [&shapes[0].schema]));
            }
            let epoch = self.handle.local_epoch().0;
            return Ok(Executed { positions: vec![Ok(0)], shapes, keys, results, epoch, token: None, held });
        }
        let Assembled { operations, shapes, .. } = assembled;
        let transaction = self.handle.new_transaction();
        let statement = Statement {
            handle: transaction.handle(),
            begin: Some(Begin { isolation, timestamp: None }),
            number: 1,
            undo: false,
            operations,
            end: End::Commit,
            options,
        };
        // A client that disconnects drops this future, which abandons the transaction.
        let request = Request::Statement(statement);
        let delivery = match &triggers {
            Some(session) => Box::pin(session.submit(request, catalog)).await,
            None => batch.handle.begin_admitted(request, Ok(admitted)).await.delivery().await,
        };
        transaction.ended();
        match delivery {
            (Answer::Statement { epoch, token, results, .. }, held) => {
                let positions = (0..shapes.len().min(results.len())).map(Ok).collect();
                Ok(Executed { positions, shapes, keys, results, epoch: epoch.0, token, held })
            }
            (Answer::Failed(failure), _) => {
                let used = shapes.iter().map(|shape| &shape.schema);
                Err(self.handle.tables().newest().explain(failure, used))
            }
            (other, _) => Err(unexpected(&other)),
        }
    }
}
