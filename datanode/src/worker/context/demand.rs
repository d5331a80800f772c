//! What the requests of clients need from the disks. See `docs/internals/durability.md`.

use twofold_proto::{ids::Epoch, link::links::LinkId};

use super::Context;

/// The epochs that clients of this worker wait for.
#[derive(Debug, Default)]
pub(in crate::worker) struct Demand {
    /// Whether the commits of the frame that is being handled wait for the disks. A request that is postponed loses this, and its
    /// client then asks for the epoch.
    pub is_in_durable_frame: bool,
    newest: Epoch,
}

impl Demand {
    #[inline]
    pub fn newest(&self) -> Epoch {
        self.newest
    }

    #[inline]
    pub fn add(&mut self, epoch: Epoch) {
        self.newest = self.newest.max(epoch);
    }

    /// A write of the current frame is certain to commit in this epoch.
    #[inline]
    pub fn note_write(&mut self, epoch: Epoch) {
        if self.is_in_durable_frame {
            self.add(epoch);
        }
    }
}

impl Context {
    /// Must precede the answer to a request that has read rows since `Store::forget_dependency`.
    #[inline]
    pub fn report_dependency(&mut self, client: LinkId, request: u32) {
        if let Some(epoch) = self.store.dependency() {
            self.send_dependency(client, request, epoch);
        }
    }

    pub fn send_dependency(&mut self, client: LinkId, request: u32, epoch: Epoch) {
        self.direct.send_dependency(&mut self.links, client, request, epoch);
    }
}
