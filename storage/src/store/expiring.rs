//! Counts the rows that have an expiry time.

use std::collections::{BTreeMap, btree_map::Entry};

use twofold_proto::{ids::TableId, time::ClusterTime};

/// The count of each table that has such rows.
#[derive(PartialEq, Debug, Default)]
pub(super) struct ExpiringRows(pub BTreeMap<TableId, u64>);

impl ExpiringRows {
    /// Counts a change of one row's expiry time. 0 stands for none, and for a missing row.
    #[inline]
    pub fn change(&mut self, table: TableId, old: ClusterTime, new: ClusterTime) {
        if (old.0 == 0) != (new.0 == 0) {
            self.count(table, new.0 != 0);
        }
    }

    #[inline(never)]
    fn count(&mut self, table: TableId, is_added: bool) {
        match self.0.entry(table) {
            entry if is_added => *entry.or_default() += 1,
            Entry::Occupied(mut count) if *count.get() > 1 => *count.get_mut() -= 1,
            _ => drop(self.0.remove(&table)),
        }
    }
}
