//! The epochs that open transactions keep from becoming complete, and those that large commits have reserved.

use std::collections::BTreeMap;

use twofold_proto::ids::Epoch;

use super::Context;

/// Each [`OpenEpochs::open`] is followed by exactly one [`OpenEpochs::close`] of the same epoch.
#[derive(Debug, Default)]
pub(in crate::worker) struct OpenEpochs {
    /// Open transactions, as TC or as primary, by the epoch in which Prepare was sent.
    open: BTreeMap<Epoch, u32>,
    /// No write set seen here has a later stamp or commit epoch.
    newest: Epoch,
    /// The epochs of large commits that some worker may not have reached. See `docs/internals/large-transactions.md`.
    reserved: Vec<Epoch>,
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

    /// Notes the stamp of a write set, which a large commit has reserved if it is later than the `current` epoch.
    #[inline]
    pub fn note_stamp(&mut self, stamp: Epoch, current: Epoch) {
        self.note_write(stamp);
        if stamp > current && !self.is_reserved(stamp) {
            self.reserved.push(stamp);
        }
    }

    /// Whether the commits of this epoch must stay invisible for now.
    #[inline]
    pub fn is_reserved(&self, epoch: Epoch) -> bool {
        self.reserved.contains(&epoch)
    }

    /// Every worker has left this epoch.
    pub fn note_complete(&mut self, complete: Epoch) {
        self.reserved.retain(|&reserved| reserved > complete.next());
    }
}

impl Context {
    /// Makes the large commits in flight ordinary ones, so that they precede whatever this worker does next.
    pub fn enter_reserved_epochs(&mut self) {
        self.epoch = self.epochs.reserved.drain(..).fold(self.epoch, Epoch::max);
    }
}
