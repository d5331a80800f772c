//! The epoch that the worker threads of a node share.

use std::sync::atomic::{AtomicU64, Ordering};

use twofold_datanode::worker::NodeEpoch;
use twofold_proto::ids::Epoch;

/// Every worker reads it for each input, so it has a cache line of its own.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct SharedEpoch {
    current: AtomicU64,
    closing: AtomicU64,
}

impl NodeEpoch for SharedEpoch {
    fn get(&self) -> Epoch {
        Epoch(self.current.load(Ordering::Acquire))
    }

    fn raise(&self, epoch: Epoch) {
        // The test keeps the cache line shared while the epoch lasts.
        if epoch > self.get() {
            self.current.fetch_max(epoch.0, Ordering::AcqRel);
        }
    }

    fn is_first_to_close(&self, epoch: Epoch) -> bool {
        self.closing.fetch_max(epoch.0, Ordering::AcqRel) < epoch.0
    }
}
