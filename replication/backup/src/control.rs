//! How a caller watches and stops a command.

use std::future::pending;

use tokio::sync::watch;

use crate::Error;

/// Receives a command's reports.
pub trait Observer {
    /// `done` of the `total` steps of a phase are complete. This is called often.
    fn progress(&self, phase: &'static str, done: usize, total: usize);
    /// A normal event.
    fn note(&self, text: &str);
    /// A problem that does not end the command.
    fn warn(&self, text: &str);
}

/// Asks a command to clean up and return, once the channel's value is true.
#[derive(Clone, Debug)]
pub struct Stop(pub watch::Receiver<bool>);

impl Stop {
    pub(crate) async fn requested(&self) {
        if self.0.clone().wait_for(|&stop| stop).await.is_err() {
            pending::<()>().await;
        }
    }

    /// Runs `work`, and drops it if a stop is requested.
    pub(crate) async fn cancels<T, E: Into<Error>>(
        &self,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            () = self.requested() => Err(Error::Interrupted),
            result = work => result.map_err(Into::into),
        }
    }
}
