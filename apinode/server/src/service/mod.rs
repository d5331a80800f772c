//! What the gRPC and HTTP frontends share: row operations, scans and SQL. Its requests and responses are the messages of `twofold.proto`.

pub mod automatic;
pub mod caller;
pub mod calls;
pub mod convert;
pub mod execute;
pub mod ids;
pub mod operation;
pub mod query;
pub mod resolver;
pub mod responses;
pub mod results;
pub mod scan;
pub mod status;

use std::sync::Arc;

use prost::bytes::Bytes;
use twofold_apinode_common::auth::access::Principal;
use twofold_apinode_mysql::{self as sql, triggers::Triggers};
use twofold_client_driver::handle::Handle;
use twofold_cluster_client::request::{Answer, Request as Ask};
use twofold_grpc::v1 as pb;
use twofold_proto::{
    error::{Error, ErrorCode},
    failure::{Failure, TransactionToken},
    message::{Outcome, Status as TransactionStatus},
};

use self::{calls::Calls, query::Queries};

/// The service of one frontend in one thread.
#[derive(Clone, Debug)]
pub(crate) struct Service {
    pub handle: Handle,
    pub queries: Queries,
    pub triggers: Triggers,
    pub calls: Calls,
    /// Has the AUTO_INCREMENT counters.
    pub sql: Arc<sql::Server>,
}

pub(crate) fn token_bytes(token: Option<TransactionToken>) -> Bytes {
    token.map(|token| Bytes::from(token.encode())).unwrap_or_default()
}

pub(crate) fn unexpected(answer: &Answer) -> Failure {
    Error::new(ErrorCode::Internal, format!("unexpected response from the cluster client: {answer:?}")).into()
}

impl Service {
    /// The service for the calling thread, which needs a runtime for local tasks.
    pub fn new(handle: Handle, sql: Arc<sql::Server>) -> Service {
        let queries = Queries::new(sql.clone(), handle.clone());
        let triggers = Triggers::new(sql.clone(), handle.clone());
        Service { handle, queries, triggers, calls: Calls::default(), sql }
    }

    /// Fails if so many operations are queued that another request is not worth decoding.
    pub fn check_load(&self) -> Result<(), Error> {
        self.handle.check_calls(0, self.calls.waiting())
    }

    /// The outcome of the transaction with this signed token.
    pub async fn outcome(
        &self,
        known: &Principal,
        token: &[u8],
    ) -> Result<pb::TransactionStatusResponse, Failure> {
        known.share.take(1).await?;
        known.current_identity()?;
        let token = known.signer.verify(token)?;
        let (state, epoch) = match self.handle.submit(Ask::Status(token)).await {
            Answer::Status(TransactionStatus::Decided(Outcome::Committed(epoch))) => {
                (pb::State::Committed, epoch.0)
            }
            Answer::Status(TransactionStatus::Decided(Outcome::Aborted)) => (pb::State::Aborted, 0),
            Answer::Status(TransactionStatus::Pending) => (pb::State::Pending, 0),
            Answer::Status(TransactionStatus::Finished) => (pb::State::Finished, 0),
            Answer::Failed(failure) => return Err(failure),
            other => return Err(unexpected(&other)),
        };
        Ok(pb::TransactionStatusResponse { state: state.into(), epoch })
    }
}
