//! What data nodes report about partition moves. See `docs/internals/partition-moves.md`.

use serde::{Deserialize, Serialize};

use crate::ids::{Epoch, PartitionId, ViewNumber};

/// What the current step of a topology change is waiting for. Later variants are closer to the step's end.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub enum Awaiting {
    /// Workers are adopting the view or taking over partitions.
    #[default]
    View,
    /// Open snapshots need rows that the step would remove.
    Snapshots,
    /// Rows are being copied.
    Rows,
    /// Older transactions are in their grace period.
    Transactions,
    /// The copies of fully replicated tables are being deleted or backfilled.
    Copies,
    /// The step's work is not on all disks yet.
    Durability,
    /// The memory of moved partitions is being freed. From here on, the next step is safe.
    Memory,
    /// Change streams have recently read the redo of a group that is to be removed.
    Streams,
    /// A table rebuild may still ask the source for changed keys.
    Rebuild,
    /// The step is complete.
    Nothing,
}

/// A data node's progress, which is that of its slowest worker.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StepOrd {
    /// The view that defines the step.
    pub view: ViewNumber,
    /// What is missing.
    pub awaiting: Awaiting,
    /// The cluster's latest durable epoch.
    pub durable: Epoch,
}

/// An amount of data, counted on one replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DataSize {
    /// Rows, including those of internal tables.
    pub rows: u64,
    /// The memory of the rows and their indexes.
    pub bytes: u64,
}

impl std::iter::Sum for DataSize {
    fn sum<I: Iterator<Item = DataSize>>(sizes: I) -> DataSize {
        sizes.fold(DataSize::default(), |sum, size| DataSize {
            rows: sum.rows.saturating_add(size.rows),
            bytes: sum.bytes.saturating_add(size.bytes),
        })
    }
}

/// The memory use of a worker or a node.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Usage {
    /// The part of `data_memory` that is allocated.
    pub used_bytes: u64,
    /// The partitions that it holds completely.
    pub partitions: Vec<(PartitionId, DataSize)>,
}
