//! The latches under which the frontends of a combined node read from its workers.

use std::sync::Arc;

use twofold_datanode::worker::Worker;
use twofold_proto::{
    ids::WorkerId,
    link::direct::{Attempt, DirectRead, LocalWorkers},
};
use twofold_runtime::{Clock, latch::Latch};

/// The latch of each worker.
#[derive(Clone, Debug)]
pub struct Latches(Vec<Arc<Latch<Worker>>>);

// SAFETY: `Worker` lacks `Send` only because it uses `Rc` for its write plans and expressions. All clones of such an `Rc` are inside
// the same worker: its inputs and effects are `Send`, a direct read passes bytes, and the crates that it consists of have no
// thread-local or static state (`scripts/lib/purity`). The latch gives the worker to one thread at a time, and its mutex orders
// their accesses. Without this, every read would take a hand-off between threads.
#[expect(unsafe_code, reason = "see the safety comment")]
unsafe impl Send for Latches {}

impl Latches {
    pub(crate) fn new(workers: u16) -> Latches {
        Latches((0..workers).map(|_| Arc::default()).collect())
    }

    /// The latch in which a worker's driver leaves it.
    pub(crate) fn of(&self, worker: WorkerId) -> Arc<Latch<Worker>> {
        self.0[usize::from(worker.0)].clone()
    }
}

impl LocalWorkers for Latches {
    fn try_read(&mut self, worker: WorkerId, read: &DirectRead<'_>, reply: &mut Vec<u8>) -> Attempt {
        let Some(latch) = self.0.get(usize::from(worker.0)) else { return Attempt::Declined };
        latch.try_with(|worker| worker.try_read(Clock.now(), read, reply)).unwrap_or(Attempt::Busy)
    }
}
