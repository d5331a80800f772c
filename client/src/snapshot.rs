//! Reads of the whole cluster at one moment.

use twofold_proto::ids::Epoch;

use crate::{
    cluster::Cluster,
    error::Error,
    operation::{Operation, Table},
    row::Outcome,
    scan::Scan,
};

/// All tables as they were when [`Cluster::snapshot`] was called. It takes no locks and survives the failure of a data node.
///
/// Data nodes keep the rows that change meanwhile, up to `snapshot_memory`, until the snapshot, its clones and its scans are
/// dropped. Beyond that, reads of the oldest snapshot fail with [`SnapshotTooOld`](crate::ErrorCode::SnapshotTooOld).
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// Its requests go to the snapshot.
    pub(crate) cluster: Cluster,
    pub(crate) epoch: Epoch,
}

impl Snapshot {
    /// The snapshot contains exactly the commits of this epoch and of earlier ones.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Reads one row.
    ///
    /// # Errors
    /// As [`Cluster::run`], or if the operation is not a read.
    pub async fn run(&self, operation: Operation) -> Result<Outcome, Error> {
        self.cluster.run(operation).await
    }

    /// Reads many rows in one request.
    ///
    /// # Errors
    /// As [`Cluster::batch`]. An operation that is not a read fails alone.
    pub async fn batch(
        &self,
        operations: impl IntoIterator<Item = Operation>,
    ) -> Result<Vec<Result<Outcome, Error>>, Error> {
        self.cluster.batch(operations).await
    }

    /// Starts to describe a scan, as [`Cluster::scan`] does.
    pub fn scan(&self, table: &Table) -> Scan {
        self.cluster.scan(table)
    }
}
