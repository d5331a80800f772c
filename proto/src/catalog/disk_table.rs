//! Disk tables, whose cold rows data nodes move out of memory. See `docs/reference/disk-tables.md`.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::catalog::{Column, Table};

/// Where a table's rows are kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub enum Storage {
    /// All rows are in memory.
    #[default]
    #[n(0)]
    Memory,
    /// Keys, indexed columns and recently used rows are in memory. The rest is on disk.
    #[n(1)]
    Disk,
}

impl Table {
    /// Whether every row's value of this column is in memory.
    pub fn is_resident(&self, column: u16) -> bool {
        !self.is_on_disk()
            || self.primary_key.contains(&column)
            || self.indexes.iter().any(|index| index.columns.contains(&column))
    }

    /// Whether a new index can cover this column without a rebuild. An index that is being dropped does not count, because a
    /// standby has already removed it.
    pub fn can_index(&self, column: u16) -> bool {
        !self.is_on_disk()
            || self.primary_key.contains(&column)
            || self.indexed_columns().any(|at| at == column)
    }

    /// Like [`Table::can_index`], for a column of a later definition.
    pub fn can_index_later(&self, new: &Table, column: u16) -> bool {
        let own = || new.positions_in(self).get(usize::from(column)).copied().flatten();
        !self.is_on_disk() || own().is_some_and(|own| self.can_index(own))
    }

    fn indexed_columns(&self) -> impl Iterator<Item = u16> {
        self.indexes.iter().filter(|index| !index.state.is_going()).flat_map(|index| &index.columns).copied()
    }

    /// A column that `new`, a later definition of this table, indexes although its values may be on disk.
    pub fn nonresident_indexed<'a>(&self, new: &'a Table) -> Option<&'a Column> {
        new.columns
            .get(usize::from(new.indexed_columns().find(|&column| !self.can_index_later(new, column))?))
    }
}

/// The rows of one table whose bodies a worker has only on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ColdRows {
    /// Their number.
    pub rows: u64,
    /// The size of their bodies.
    pub bytes: u64,
    /// The additional memory that they would take in a memory table.
    pub saved_bytes: u64,
}

/// One worker's statistics of all disk tables. Counts start with its process.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DiskTableReport {
    /// Memory of the rows that can be moved to disk.
    pub cached_bytes: u64,
    /// Rows whose bodies are only on disk.
    pub cold_rows: u64,
    /// Key lookups that found their row in memory.
    pub hits: u64,
    /// Key lookups whose row was read from disk.
    pub misses: u64,
    /// Size of the row files, including those that await deletion.
    pub file_bytes: u64,
    /// The part of them that current rows occupy.
    pub live_bytes: u64,
    /// Read requests, including those of scans and compaction.
    pub reads: u64,
    /// Their size.
    pub read_bytes: u64,
    /// Bytes written to row files, including those of compaction.
    pub written_bytes: u64,
    /// Finished compactions.
    pub compactions: u64,
    /// Bytes that compaction has rewritten.
    pub compacted_bytes: u64,
    /// Reads of a row that failed or had the wrong checksum.
    pub damaged_rows: u64,
    /// Those of them that a buddy has repaired.
    pub repaired_rows: u64,
    /// Whether a compaction is running.
    pub is_compacting: bool,
    /// Whether inserts are refused because this node lacks disk space.
    pub is_full: bool,
}
