//! The epochs that open transactions keep from becoming complete.

use std::collections::BTreeMap;

use twofold_proto::ids::Epoch;

/// Each [`OpenEpochs::open`] is followed by exactly one [`OpenEpochs::close`] of the same epoch.
#[derive(Debug, Default)]
pub(in crate::worker) struct OpenEpochs {
    /// Open transactions, as TC or as primary, by the epoch in which Prepare was sent.
    open: BTreeMap<Epoch, u32>,
    /// No write set seen here has a later stamp or commit epoch.
    newest: Epoch,
}

impl OpenEpochs {
    #[inline]
    pub fn open(&mut self, epoch: Epoch) {
        *self.open.entry(epoch).or_default() += 1;
    }

    pub fn close(&mut self, epoch: Epoch) {
        match self.open.get_mut(&epoch) {
            Some(1) => _ = self.open.remove(&epoch),
            Some(open) => *open -= 1,
            None => panic!("nothing of {epoch:?} is open: {:?}", self.open),
        }
    }

    pub fn oldest_open(&self) -> Option<Epoch> {
        self.open.first_key_value().map(|(epoch, _)| *epoch)
    }

    /// Notes the stamp or the commit epoch of a write set.
    #[inline]
    pub fn note_write(&mut self, epoch: Epoch) {
        self.newest = self.newest.max(epoch);
    }

    /// Assumes that there are writes up to the current epoch, and none later.
    pub fn reset_newest(&mut self, current: Epoch) {
        self.newest = current;
    }

    pub fn newest_write(&self) -> Epoch {
        self.newest
    }
}
