//! Runs a list of row operations for the gRPC and HTTP frontends: quota, admission, and retries after schema changes.

use std::time::Duration;

use tokio::time::sleep;
use twofold_apinode::{
    request::{Answer, Begin, End, Failure, Request, Results, Statement, TransactionToken},
    sql::session::Identity,
};
use twofold_client::{
    assemble::{Assembled, Assembly, Shape},
    handle::Held,
};
use twofold_grpc::v1 as pb;
use twofold_proto::{
    error::{Error, ErrorCode},
    operation::ResultRef,
    time::ClusterTime,
};

use super::{Twofold, convert, results, unexpected};
use crate::access::{Permitted, Principal};

/// How often, and how far apart, a request is assembled again because its table has changed.
const STALE_TRIES: u32 = 5;
const STALE_WAIT: Duration = Duration::from_millis(20);

/// A row operation in the format of a frontend.
pub(crate) trait Assemble: Sync {
    /// Checks the operation against its table and the user's privileges, and encodes it.
    fn assemble(&self, tables: &Permitted<'_>, now: ClusterTime) -> Result<Assembly, Error>;
}

impl Assemble for pb::Operation {
    fn assemble(&self, tables: &Permitted<'_>, now: ClusterTime) -> Result<Assembly, Error> {
        convert::operation(tables, now, self)
    }
}

/// The operations of one request.
pub(crate) struct Batch<'r, T> {
    pub operations: &'r [T],
    pub mode: pb::Mode,
    pub options: Option<&'r pb::Options>,
    pub deadline: Option<Duration>,
}

/// The results of a [`Batch`], still in the cluster's encoding.
#[derive(Default)]
pub(crate) struct Executed {
    /// For each operation, its position in `shapes` and `results`, or why it was not sent.
    positions: Vec<Result<usize, Error>>,
    shapes: Vec<Shape>,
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
    pub fn result(&self, index: usize) -> Result<Option<(&Shape, ResultRef<'_>)>, Failure> {
        let position = self.positions[index].clone()?;
        let (shape, bytes) = (&self.shapes[position], self.results.get(position).map_err(Failure::clone)?);
        Ok(results::parse(shape, bytes)?.map(|result| (shape, result)))
    }
}

/// Independent operations are repeated together, and therefore only if none of them was applied.
fn is_stale(outcome: &Result<Executed, Failure>) -> bool {
    let stale = |failure: &Failure| failure.error.code == ErrorCode::StaleSchema;
    outcome.as_ref().map_or_else(stale, |executed| {
        (0..executed.count()).all(|index| executed.result(index).as_ref().is_err_and(stale))
    })
}

impl Twofold {
    /// Runs a batch within the user's quota.
    pub(crate) async fn run(
        &self,
        batch: &Batch<'_, impl Assemble>,
        user: &Principal,
    ) -> Result<Executed, Failure> {
        user.share.take(batch.operations.len()).await?;
        let mut tries = 1;
        loop {
            let identity = user.current_identity()?;
            let outcome = self.run_once(batch, &identity).await;
            if tries == STALE_TRIES || !is_stale(&outcome) {
                return outcome;
            }
            tries += 1;
            sleep(STALE_WAIT).await;
        }
    }

    pub(super) async fn run_once(
        &self,
        batch: &Batch<'_, impl Assemble>,
        identity: &Identity,
    ) -> Result<Executed, Failure> {
        let tables = self.handle.tables().newest();
        let tables = Permitted { tables: &tables, identity };
        let (options, isolation) = convert::options(&tables, batch.options, batch.deadline)?;
        if batch.operations.is_empty() {
            return Err(Error::new(ErrorCode::Malformed, "the request has no operations").into());
        }
        let admitted = self.calls.admit(batch.operations.len(), &self.handle).await?;
        let now = self.handle.cluster_time();
        let assemble = |index: usize| batch.operations[index].assemble(&tables, now);
        let assemblies = (0..batch.operations.len()).map(assemble);
        if batch.mode == pb::Mode::Independent {
            let (assembled, invalid) =
                Assembled::independent(assemblies.map(|one| one.and_then(convert::alone)))?;
            let (shapes, results, held) = match assembled.shapes.is_empty() {
                true => Default::default(),
                false => self.handle.execute_assembled(assembled, options, Ok(admitted)).await,
            };
            let mut sent = 0..;
            let position =
                |error: Option<Error>| error.map_or_else(|| Ok(sent.next().unwrap_or_default()), Err);
            let positions = invalid.into_iter().map(position).collect();
            return Ok(Executed { positions, shapes, results, held, ..Executed::default() });
        }
        let Assembled { operations, shapes, .. } = Assembled::new(assemblies)?;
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
        let pending = self.handle.begin_admitted(Request::Statement(statement), Ok(admitted)).await;
        let delivery = pending.delivery().await;
        transaction.ended();
        match delivery {
            (Answer::Statement { epoch, token, results, .. }, held) => {
                let positions = (0..shapes.len().min(results.len())).map(Ok).collect();
                Ok(Executed { positions, shapes, results, epoch: epoch.0, token, held })
            }
            (Answer::Failed(failure), _) => {
                let used = shapes.iter().map(|shape| &shape.schema);
                Err(self.handle.tables().newest().explain(failure, used))
            }
            (other, _) => Err(unexpected(&other)),
        }
    }
}
