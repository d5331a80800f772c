//! Finds the newest commit that a read depends on, and detects that a read in an optimistic snapshot has met a later change. See
//! `docs/internals/durability.md` and `docs/internals/snapshots.md`.

use std::cell::Cell;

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
    /// The epochs of the latest insertions, by table.
    insertions: Box<[Epoch; TABLE_BUCKETS]>,
    /// Commits up to this epoch are no dependencies.
    pub settled: Epoch,
    /// The newest epoch that the read has met, and at least `settled`.
    newest: Cell<Epoch>,
    /// A row counts as changed if it expires after the first time, and by the second.
    expiries: Cell<[ClusterTime; 2]>,
    has_met_change: Cell<bool>,
    /// Deliberate fault: reads overlook deleted rows and removed index entries.
    #[cfg(feature = "mutations")]
    pub ignores_removals: bool,
}

impl Default for Watch {
    fn default() -> Watch {
        Watch {
            by_tag: Box::new([Epoch(0); TAG_BUCKETS]),
            by_table: Box::new([Epoch(0); TABLE_BUCKETS]),
            insertions: Box::new([Epoch(0); TABLE_BUCKETS]),
            settled: Epoch(u64::MAX),
            newest: Cell::default(),
            expiries: Cell::default(),
            has_met_change: Cell::default(),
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

    #[inline]
    pub fn note_insertion(&mut self, table: TableId, epoch: Epoch) {
        let latest = &mut self.insertions[table.0 as usize % TABLE_BUCKETS];
        *latest = epoch.max(*latest);
    }

    /// An epoch after which no row with this tag was deleted.
    #[inline]
    pub fn deletion_of_tag(&self, tag: u32) -> Epoch {
        self.by_tag[tag as usize % TAG_BUCKETS]
    }

    /// Likewise for the rows of a table.
    pub fn deletion_in_table(&self, table: TableId) -> Epoch {
        self.by_table[table.0 as usize % TABLE_BUCKETS]
    }

    /// The read has counted the rows of a table without examining them.
    pub fn pass_count(&self, table: TableId) {
        self.depend_on(self.deletion_in_table(table).max(self.insertions[table.0 as usize % TABLE_BUCKETS]));
    }

    #[inline]
    pub fn forget_dependency(&self) {
        self.newest.set(self.settled);
    }

    /// The read's result would be different without the commits of this epoch.
    #[inline]
    pub fn depend_on(&self, epoch: Epoch) {
        if epoch > self.newest.get() {
            self.newest.set(epoch);
        }
    }

    #[inline]
    pub fn dependency(&self) -> Option<Epoch> {
        Some(self.newest.get()).filter(|&newest| newest > self.settled)
    }

    /// A read in an optimistic snapshot begins.
    pub fn reset(&self, after: ClusterTime, by: ClusterTime) {
        self.expiries.set([after, by]);
        self.has_met_change.set(false);
    }

    pub fn has_met_change(&self) -> bool {
        self.has_met_change.get()
    }

    /// That read has examined a row.
    #[inline]
    pub fn pass_row(&self, is_newer: bool, expiry: ClusterTime) {
        let [after, by] = self.expiries.get();
        if is_newer || (after < expiry && expiry <= by) {
            self.has_met_change.set(true);
        }
    }

    /// That read has passed a place from which a row may have been removed.
    #[inline]
    pub fn pass_gap(&self, is_newer: bool) {
        #[cfg(feature = "mutations")]
        let is_newer = is_newer && !self.ignores_removals;
        if is_newer {
            self.has_met_change.set(true);
        }
    }
}
