//! The epoch that the workers of a simulated node share.
#![expect(clippy::disallowed_types, reason = "the trait requires Sync, although one thread runs all workers")]

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use twofold_datanode::worker::NodeEpoch;
use twofold_proto::ids::Epoch;

#[derive(Debug, Default)]
pub(super) struct SharedEpoch {
    current: AtomicU64,
    closing: AtomicU64,
}

impl NodeEpoch for SharedEpoch {
    fn get(&self) -> Epoch {
        Epoch(self.current.load(Relaxed))
    }

    fn raise(&self, epoch: Epoch) {
        self.current.fetch_max(epoch.0, Relaxed);
    }

    fn is_first_to_close(&self, epoch: Epoch) -> bool {
        self.closing.fetch_max(epoch.0, Relaxed) < epoch.0
    }
}
