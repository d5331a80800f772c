//! Detects that a read in an optimistic snapshot has met a later change. See `docs/internals/snapshots.md`.

#![expect(
    clippy::disallowed_types,
    reason = "never shared: unlike `Cell`, atomics keep the released `AsOf` `Sync`"
)]

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use twofold_proto::{
    ids::{Epoch, TableId},
    time::ClusterTime,
};

const TAG_BUCKETS: usize = 2048;
const TABLE_BUCKETS: usize = 256;

/// The epochs of the latest deletions, and the state of the running read. Ordered indexes keep such epochs in their leaves.
#[derive(Debug)]
pub(crate) struct Watch {
    by_tag: Box<[Epoch; TAG_BUCKETS]>,
    by_table: Box<[Epoch; TABLE_BUCKETS]>,
    /// A row counts as changed if it expires after the first time, and by the second.
    expiries: [AtomicU64; 2],
    has_met_change: AtomicBool,
    /// Deliberate fault: reads overlook deleted rows and removed index entries.
    #[cfg(feature = "mutations")]
    pub ignores_removals: bool,
}

impl Default for Watch {
    fn default() -> Watch {
        Watch {
            by_tag: Box::new([Epoch(0); TAG_BUCKETS]),
            by_table: Box::new([Epoch(0); TABLE_BUCKETS]),
            expiries: Default::default(),
            has_met_change: Default::default(),
            #[cfg(feature = "mutations")]
            ignores_removals: false,
        }
    }
}

impl Watch {
    pub fn note_deletion(&mut self, table: TableId, tag: u32, epoch: Epoch) {
        let by_table = &mut self.by_table[table.0 as usize % TABLE_BUCKETS];
        for latest in [&mut self.by_tag[tag as usize % TAG_BUCKETS], by_table] {
            *latest = epoch.max(*latest);
        }
    }

    /// An epoch after which no row with this tag was deleted.
    pub fn deletion_of_tag(&self, tag: u32) -> Epoch {
        self.by_tag[tag as usize % TAG_BUCKETS]
    }

    /// Likewise for the rows of a table.
    pub fn deletion_in_table(&self, table: TableId) -> Epoch {
        self.by_table[table.0 as usize % TABLE_BUCKETS]
    }

    /// A read begins.
    pub fn reset(&self, after: ClusterTime, by: ClusterTime) {
        self.expiries[0].store(after.0, Relaxed);
        self.expiries[1].store(by.0, Relaxed);
        self.has_met_change.store(false, Relaxed);
    }

    pub fn has_met_change(&self) -> bool {
        self.has_met_change.load(Relaxed)
    }

    /// The read has examined a row.
    #[inline]
    pub fn pass_row(&self, is_newer: bool, expiry: ClusterTime) {
        let [after, by] = self.expiries.each_ref().map(|time| ClusterTime(time.load(Relaxed)));
        if is_newer || (after < expiry && expiry <= by) {
            self.has_met_change.store(true, Relaxed);
        }
    }

    /// The read has passed a place from which a row may have been removed.
    #[inline]
    pub fn pass_gap(&self, is_newer: bool) {
        #[cfg(feature = "mutations")]
        let is_newer = is_newer && !self.ignores_removals;
        if is_newer {
            self.has_met_change.store(true, Relaxed);
        }
    }
}
