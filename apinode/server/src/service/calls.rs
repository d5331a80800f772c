//! Counts the calls of a thread, to refuse further ones under overload.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use twofold_client_driver::{admission::Places, handle::Handle};
use twofold_proto::error::Error;

/// Operations that count of one call that waits: by itself none keeps the others out.
const WAITING_MAX: usize = 1024;

/// The calls of a thread.
#[derive(Clone, Debug, Default)]
pub(crate) struct Calls {
    /// Those that are not answered.
    open: Counter,
    /// Operations that wait to be admitted.
    waiting: Counter,
}

impl Calls {
    /// Operations that wait to be admitted.
    pub fn waiting(&self) -> usize {
        self.waiting.0.load(Ordering::Relaxed)
    }

    /// Counts a call until the result is dropped.
    ///
    /// # Errors
    /// `TF-3003`: too many others wait.
    pub fn open(&self, handle: &Handle) -> Result<Counts, Error> {
        let call = self.open.add(1);
        handle.check_calls(call.before, self.waiting()).map(|()| call)
    }

    /// Waits until so many operations of a call are admitted.
    ///
    /// # Errors
    /// `TF-3003`: too many wait already, or that takes too long.
    pub async fn admit(&self, operations: usize, handle: &Handle) -> Result<Places, Error> {
        let waiting = self.waiting.add(operations.min(WAITING_MAX));
        handle.check_calls(0, waiting.before)?;
        handle.admit(operations).await
    }
}

#[derive(Clone, Debug, Default)]
struct Counter(Arc<AtomicUsize>);

/// Something counts until this is dropped.
pub(crate) struct Counts {
    counter: Counter,
    count: usize,
    /// What counted before.
    before: usize,
}

impl Counter {
    fn add(&self, count: usize) -> Counts {
        Counts { before: self.0.fetch_add(count, Ordering::Relaxed), count, counter: self.clone() }
    }
}

impl Drop for Counts {
    fn drop(&mut self) {
        self.counter.0.fetch_sub(self.count, Ordering::Relaxed);
    }
}
