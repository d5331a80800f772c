//! Subscriptions to committed changes. See `docs/reference/changes.md`.
//!
//! ```no_run
//! use twofold_client::changes::{Change, Filter, Origin};
//!
//! # async fn example(cluster: twofold_client::Cluster) -> Result<(), twofold_client::Error> {
//! let mut changes = cluster.subscribe(Filter::default().table("shop.orders"), Origin::Copy).await?;
//! loop {
//!     match changes.next().await? {
//!         Change::Rows(batch) => {
//!             for row in batch.rows() {
//!                 let row = row?;
//!                 println!("{:?} {} {:?}", row.kind, row.table.name(), row.key()?);
//!             }
//!         }
//!         Change::Checkpoint { token, .. } => println!("resume after {token}"),
//!         _ => {}
//!     }
//! }
//! # }
//! ```

use std::{fmt, pin::Pin, sync::Arc};

use twofold_client_driver::handle::Handle;
use twofold_proto::error;
use twofold_stream::subscription;
pub use twofold_stream::subscription::{
    Action, Change, ChangedRow, Field, Filter, Object, Origin, ResumeToken, RowBatch, RowKind, SchemaChange,
    StreamTable,
};

use crate::{Cluster, Error};

type Reader = Box<subscription::Subscription<Handle>>;
/// Owns the reader, so that a read outlives a cancelled call of [`Subscription::next`].
type Read = Pin<Box<dyn Future<Output = Result<(Change, Reader), error::Error>> + Send>>;

fn read(mut reader: Reader) -> Read {
    Box::pin(async move { Ok((reader.next().await?, reader)) })
}

/// A stream of changes. It fetches them only while it is read, and holds nothing in the cluster.
pub struct Subscription {
    read: Result<Read, error::Error>,
    /// Keeps the client's threads running.
    _cluster: Cluster,
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").finish_non_exhaustive()
    }
}

impl Subscription {
    /// Waits for the next change. Dropping the future loses nothing.
    ///
    /// # Errors
    /// `StreamGap` if the changes are no longer retained, or a temporary error that has lasted for a minute. Every later call
    /// returns the same error; subscribe again after the last checkpoint.
    pub async fn next(&mut self) -> Result<Change, Error> {
        match self.read.as_mut().map_err(|error| error.clone())?.await {
            Ok((change, reader)) => {
                self.read = Ok(read(reader));
                Ok(change)
            }
            Err(error) => {
                self.read = Err(error.clone());
                Err(error.into())
            }
        }
    }
}

impl Cluster {
    /// Subscribes to the changes of some tables, including every commit that begins after this returns.
    ///
    /// # Errors
    /// `NoSuchTable` if a named table is missing, and `StreamGap` if the token cannot be resumed.
    pub async fn subscribe(&self, filter: Filter, origin: Origin) -> Result<Subscription, Error> {
        let everything: subscription::MayRead = Arc::new(|_| true);
        let reader = subscription::Subscription::open(self.stream_host(), filter, origin, everything).await?;
        Ok(Subscription { read: Ok(read(Box::new(reader))), _cluster: self.clone() })
    }
}
