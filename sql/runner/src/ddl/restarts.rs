//! Orders schema changes with the rows that they rely on. A system restart rolls back rows, but not the catalog.
//!
//! The cluster client holds a destructive change back until all earlier commits are on disk. It cannot know of a restart that
//! has ended before it gets the change.

use twofold_cluster_client::request::{Answer, Request};
use twofold_expr::error::SqlError;
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Epoch, TableSet},
    message::{Outcome, Status},
};

use crate::context::SessionContext;

impl SessionContext {
    /// Waits until the committed rows are durable, and returns their epoch. `None` means that a system restart rolled it back.
    pub(super) async fn await_durability(&self) -> Result<Option<Epoch>, SqlError> {
        let (_, epoch) = self.handle().open_snapshot(TableSet::EMPTY, true).await?;
        match self.handle().submit(Request::AwaitDurable(epoch)).await {
            Answer::Status(Status::Decided(Outcome::Committed(_))) => Ok(Some(epoch)),
            Answer::Status(Status::Pending) => {
                Err(Error::new(ErrorCode::Timeout, "the rows did not reach the disks in time").into())
            }
            Answer::Failed(failure) => Err(failure.into()),
            _ => Ok(None),
        }
    }
}
