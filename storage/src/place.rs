//! The address of a row.

use twofold_proto::ids::{PartitionId, TableId};

/// Where a row is, if it is there.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Place {
    /// Its table.
    pub table: TableId,
    /// The partition.
    pub partition: PartitionId,
    /// Its tag.
    pub tag: u32,
}
