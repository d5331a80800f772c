//! What an answer rests on, and who waits for that to be safe. See `docs/internals/durability.md`.

use twofold_proto::{
    Durability,
    error::{Error, ErrorCode},
    ids::Epoch,
};

use super::Answer;

/// How a frontend wants its requests treated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Policy {
    /// The choice for requests that make none.
    pub durability: Option<Durability>,
    /// Whether answers come at once, each with its [`Dependency`]. The frontend then waits once for many, by
    /// [`Request::AwaitSafe`](super::Request::AwaitSafe), before it tells anybody. A request that chooses `Disk` itself still waits.
    pub is_deferred: bool,
}

impl Policy {
    /// The policy of a request with this choice.
    #[must_use]
    #[inline]
    pub fn with(self, choice: Option<Durability>) -> Policy {
        Policy {
            durability: choice.or(self.durability),
            is_deferred: self.is_deferred && choice != Some(Durability::Disk),
        }
    }
}

/// The commits that answers rest on, and that a restart of the cluster might still undo.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Dependency {
    /// Their newest epoch; the default if there are none.
    pub epoch: Epoch,
    /// Whether one of the requests, or of their tables, is durable. Otherwise nobody waits.
    pub is_durable: bool,
    /// Whether one of the commits is the requests' own.
    pub has_commit: bool,
    /// Whether the cluster has restarted between two of the commits, so that the newest says nothing about the others.
    pub spans_restart: bool,
}

impl Dependency {
    /// Whether there are no such commits.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.epoch == Epoch::default()
    }

    /// Whether the answers must be kept back.
    #[inline]
    pub fn must_wait(&self) -> bool {
        self.is_durable && !self.is_empty()
    }

    /// Adds what another answer rests on.
    #[inline]
    pub fn merge(&mut self, other: Dependency) {
        let differs = !self.is_empty() && !other.is_empty() && self.epoch.restart() != other.epoch.restart();
        self.epoch = self.epoch.max(other.epoch);
        self.is_durable |= other.is_durable;
        self.has_commit |= other.has_commit;
        self.spans_restart |= other.spans_restart || differs;
    }

    /// Interprets the answer to [`Request::AwaitSafe`](super::Request::AwaitSafe).
    ///
    /// # Errors
    /// The error that replaces the answers.
    pub fn outcome(&self, answer: Answer) -> Result<(), Error> {
        match answer {
            Answer::Safe => Ok(()),
            Answer::Failed(failure) if failure.error.code == ErrorCode::Stopping => {
                Err(self.error(failure.error))
            }
            Answer::Failed(failure) => Err(failure.error),
            other => {
                Err(self.error(Error::new(ErrorCode::Internal, format!("unexpected response: {other:?}"))))
            }
        }
    }

    /// What replaces the answers if the commits do not become safe, for this temporary `cause`.
    pub fn error(&self, cause: Error) -> Error {
        match self.has_commit {
            true => Error::new(ErrorCode::OutcomePending, format!("the commit may be lost: {}", cause.text)),
            false => Error::new(cause.code, format!("the result rests on recent commits: {}", cause.text)),
        }
    }
}
