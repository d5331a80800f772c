//! Interactive transactions, and the decision to retry one.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::{runtime, sync::Mutex, time::sleep};
use twofold_client::{Isolation, Operation, Outcome};

use crate::{Call, Connection, Error, Object, Result};

/// A transaction. Dropping it rolls it back. Concurrent statements run one after another.
pub struct Transaction {
    pub(crate) connection: Arc<Connection>,
    isolation: Isolation,
    /// The start of the first attempt.
    begun: Instant,
    state: Mutex<State>,
}

struct State {
    /// `None` once it has ended. A statement takes it, so that cancelling the statement rolls the transaction back.
    open: Option<Open>,
    /// The error that ended it, or else the latest one.
    failure: Option<twofold_client::Error>,
    /// The pause before the first statement of a retry.
    delay: Option<Duration>,
}

/// Drops a transaction within its runtime, which it needs to roll back when the client's queue is full.
struct Open(Option<twofold_client::Transaction>, runtime::Handle);

impl Open {
    fn take(&mut self) -> twofold_client::Transaction {
        self.0.take().expect("a transaction ends once")
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        let _runtime = self.1.enter();
        self.0 = None;
    }
}

impl Object for Transaction {
    const NAME: &str = "transaction";
}

impl Transaction {
    /// Begins a transaction. Nothing is sent before its first statement.
    pub fn begin(connection: Arc<Connection>, is_serializable: bool) -> Result<Transaction> {
        let isolation = if is_serializable { Isolation::Serializable } else { Isolation::ReadCommitted };
        let live = connection.live()?;
        let open = Some(Open(Some(live.cluster.begin(isolation)), live.runtime.clone()));
        let state = Mutex::new(State { open, failure: None, delay: None });
        Ok(Transaction { connection, isolation, begun: Instant::now(), state })
    }

    pub(crate) fn execute(
        self: Arc<Self>,
        operations: Vec<Operation>,
        commits: bool,
    ) -> Result<Call<Vec<Outcome>>> {
        self.connection.clone().call(|_| async move {
            let mut state = self.state.lock().await;
            let Some(mut open) = state.open.take() else {
                let ended = || Error::misuse("the transaction is closed");
                return Err(state.failure.clone().map_or_else(ended, Error::from));
            };
            let earlier = state.failure.take();
            if let Some(delay) = state.delay.take() {
                sleep(delay).await;
            }
            let result = match open.0.as_mut().filter(|_| !commits) {
                Some(transaction) => transaction.batch(operations).await,
                None => open.take().commit_with(operations).await.map(|commit| commit.outcomes),
            };
            state.open = open.0.as_ref().is_some_and(|transaction| !transaction.has_ended()).then_some(open);
            state.failure = result.as_ref().err().cloned().or(earlier.filter(|_| !commits));
            Ok(result?)
        })
    }

    /// Rolls back, unless the transaction has ended.
    pub fn rollback(self: Arc<Self>) -> Result<Call<()>> {
        self.connection.clone().call(|_| async move {
            let mut state = self.state.lock().await;
            if let Some(mut open) = state.open.take() {
                state.failure = None;
                // It ends even if no node confirms that.
                _ = open.take().rollback().await;
            }
            Ok(())
        })
    }

    /// The next attempt, if this one has had a retryable error and the connection's timeout has not passed since the first one.
    /// It keeps the transaction's age, so it eventually wins lock conflicts.
    pub fn retry(self: Arc<Self>) -> Result<Call<Option<Transaction>>> {
        self.connection.clone().call(|live| async move {
            let mut state = self.state.lock().await;
            state.open = None;
            Ok(state.failure.as_ref().and_then(|failure| {
                let delay = Some(live.cluster.retry_delay(failure, self.begun)?);
                let open =
                    Some(Open(Some(live.cluster.begin_again(self.isolation, failure)), live.runtime.clone()));
                let state = Mutex::new(State { open, failure: None, delay });
                Some(Transaction { connection: self.connection.clone(), state, ..*self })
            }))
        })
    }
}
