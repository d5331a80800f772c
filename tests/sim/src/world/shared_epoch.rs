//! The epoch that the workers of a simulated node share.
#![expect(clippy::disallowed_types, reason = "the trait requires Sync, although one thread runs all workers")]

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use twofold_datanode::worker::NodeEpoch;
use twofold_proto::ids::Epoch;

#[derive(Debug, Default)]
pub(super) struct SharedEpoch(AtomicU64);

impl NodeEpoch for SharedEpoch {
    fn get(&self) -> Epoch {
        Epoch(self.0.load(Relaxed))
    }

    fn raise(&self, epoch: Epoch) {
        self.0.fetch_max(epoch.0, Relaxed);
    }
}
