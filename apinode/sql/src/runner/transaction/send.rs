//! Sends the executor's operations, in the open transaction or on their own.

use super::metadata_locks::Encoder;
use crate::{
    exec::{LockUse, Route},
    runner::Runner,
};
use twofold_cluster_client::request::{End, Failure, Results};
use twofold_proto::{
    error::{Error, ErrorCode},
    message::WhenLocked,
    metadata_lock::Binding,
    operation::Operation,
};

impl Runner {
    /// Sends operations of the executor once.
    pub(crate) async fn send(
        &mut self,
        operations: &[Operation],
        route: Route,
        purpose: LockUse,
    ) -> Result<Results, Failure> {
        let (end, when_locked) = match route {
            Route::Independent => (None, WhenLocked::Wait),
            Route::Transaction(end) => (Some(end), WhenLocked::Wait),
            Route::WithoutWaiting(when_locked) => (Some(End::Stay), when_locked),
        };
        let when_locked = if purpose.is_trial { WhenLocked::Fail } else { when_locked };
        let (options, scoped) = (self.options(), self.handle_for(operations, when_locked));
        let handle = scoped.as_ref().unwrap_or(&self.handle);
        let encoder = Encoder {
            binding: self.metadata.binding.map(|binding| Binding { intent: purpose.intent, ..binding }),
            holder: self.metadata.holder.as_ref(),
            table_locks: self.table_locks.as_ref(),
        };
        let results = match (end, &mut self.transaction.open) {
            (Some(end), Some(open)) => open.run_bound(handle, operations, end, encoder).await?,
            (Some(_), None) => {
                return Err(Error::new(ErrorCode::Internal, "there is no open transaction").into());
            }
            (None, Some(open)) => {
                open.stay(&self.handle).await?;
                // A transaction may hold locks, so it does not wait for admission.
                handle.execute_admitted(encoder.encode(operations.iter(), open.held()), options).await
            }
            (None, None) => handle.execute(encoder.encode(operations.iter(), &[]), options).await,
        };
        #[cfg(feature = "mutations")]
        if let Some(open) = self.transaction.open.as_mut().filter(|_| self.transaction.revisits_writes) {
            open.written.put_first(open.position().request - 1);
        }
        Ok(results)
    }
}
