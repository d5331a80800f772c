//! Query scans: a program runs on all workers in parallel, in short steps. See `docs/internals/query-scans.md`.
//!
//! [`Streams`] turns a [`Query`] into requests for the cluster client, and their answers into replies.

mod items;
mod streams;

use std::sync::Arc;

use twofold_proto::{
    catalog::schema::Schema,
    ids::{IndexId, PartitionId},
    row::index::EntryRange,
};

pub use streams::{StepId, StepLimits, Streams};

/// The rows that a query scan reads.
#[derive(Clone, PartialEq, Debug)]
pub enum QuerySource {
    /// Every row, once.
    Table,
    /// The rows of these distinct encoded primary keys.
    Keys(Vec<Vec<u8>>),
    /// The rows in these ranges of an ordered index.
    Ranges {
        /// The index.
        index: IndexId,
        /// Ascending, disjoint ranges. A range with a partition reads only that partition.
        ranges: Vec<(EntryRange, Option<PartitionId>)>,
    },
    /// A uniform, deterministic sample. The replies' counts of examined rows add up to the table's row count.
    Sample {
        /// The expected size. A smaller table is read in full, and 0 only counts.
        rows: u32,
    },
}

/// A query scan, before it runs.
#[derive(Clone, PartialEq, Debug)]
pub struct Query {
    /// The table.
    pub schema: Arc<Schema>,
    /// Its rows to read.
    pub source: QuerySource,
    /// The encoded program that workers run on those rows.
    pub program: Vec<u8>,
    /// A hint that the caller may need only so many result rows; 0 for none. The first steps are then short.
    pub limit: u32,
}
