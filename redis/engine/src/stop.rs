//! Why a command did not finish, and whether to try again.

use std::time::Duration;

use twofold_cluster_client::request::{Answer, Results};
use twofold_proto::{
    error::{Error, ErrorClass, ErrorCode},
    failure::Failure,
    wire::Malformed,
};
use twofold_redis::fault::Fault;

use super::Cluster;

/// No attempt starts later than this after the first failure.
const PATIENCE_MS: u64 = 10_000;
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// Why a command did not finish.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Stop {
    /// The command's own error. Its transaction can go on.
    Fault(Fault),
    /// The cluster's error, which ends the transaction.
    Failed(Box<Failure>),
}

impl Stop {
    /// The text of its error reply.
    pub fn text(&self) -> String {
        let error = match self {
            Stop::Fault(fault) => return fault.text().into(),
            Stop::Failed(failure) => &failure.error,
        };
        let prefix = match error.code {
            ErrorCode::TableFull | ErrorCode::DiskFull => "OOM",
            ErrorCode::ReadOnly => "READONLY",
            ErrorCode::AccessDenied => "NOPERM",
            code if code.class() == ErrorClass::Temporary => "TRYAGAIN",
            _ => "ERR",
        };
        format!("{prefix} {error}")
    }

    /// Whether a write may have been applied. RESP has no reply for that, so the connection must be closed.
    pub fn is_in_doubt(&self) -> bool {
        self.code().is_some_and(|code| code.class() == ErrorClass::Unknown)
    }

    pub(super) fn code(&self) -> Option<ErrorCode> {
        match self {
            Stop::Fault(_) => None,
            Stop::Failed(failure) => Some(failure.error.code),
        }
    }

    /// Whether commands that failed together might succeed one by one.
    pub(super) fn is_about_size(&self) -> bool {
        matches!(
            self.code(),
            Some(ErrorCode::TooLarge | ErrorCode::TableFull | ErrorCode::DiskFull | ErrorCode::ReadOnly)
        )
    }

    /// Commands have exceeded the limits of an operation, and nothing was done.
    pub(super) fn overflow() -> Stop {
        Error::new(ErrorCode::TooLarge, "the Redis commands exceed the limits of one operation").into()
    }
}

impl From<Fault> for Stop {
    fn from(fault: Fault) -> Stop {
        Stop::Fault(fault)
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Failed(Box::new(failure))
    }
}

impl From<&Failure> for Stop {
    fn from(failure: &Failure) -> Stop {
        failure.clone().into()
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        Failure::from(error).into()
    }
}

impl From<Malformed> for Stop {
    fn from(malformed: Malformed) -> Stop {
        Error::from(malformed).into()
    }
}

/// The results in the answer to operations or a statement.
pub(super) fn results(answer: Answer) -> Result<Results, Stop> {
    match answer {
        Answer::Operations(results) | Answer::Statement { results, .. } => Ok(results),
        Answer::Failed(failure) => Err(failure.into()),
        other => Err(Error::new(ErrorCode::Internal, format!("unexpected response: {other:?}")).into()),
    }
}

/// Paces the attempts of one request or transaction.
#[derive(Debug, Default)]
pub(crate) struct Retries {
    first_failure: Option<u64>,
    pause: Duration,
}

impl Retries {
    /// Waits before the next attempt, or returns `stop` if there is to be none.
    pub async fn after(&mut self, cluster: &dyn Cluster, stop: Stop) -> Result<(), Stop> {
        let is_temporary = stop.code().is_some_and(|code| match code {
            // FLUSHDB has replaced the table.
            ErrorCode::NoSuchTable => true,
            ErrorCode::TableFull | ErrorCode::DiskFull | ErrorCode::TooMany | ErrorCode::Stopping => false,
            _ => code.class() == ErrorClass::Temporary,
        });
        let now = cluster.time().0;
        if !is_temporary || now >= *self.first_failure.get_or_insert(now) + PATIENCE_MS {
            return Err(stop);
        }
        if stop.code() != Some(ErrorCode::Deadlock) {
            self.pause = (2 * self.pause).clamp(Duration::from_millis(1), LONGEST_PAUSE);
            cluster.sleep(self.pause).await;
        }
        Ok(())
    }
}
