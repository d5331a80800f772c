//! Counts the results that a thread's client has handed to frontends, until they are written.

use std::{
    any::Any,
    fmt::Debug,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use twofold_cluster_client::request::{self, ResultDemand};

/// The memory account to which a handle's results are charged.
pub trait Holder: Any + Debug + Send + Sync {
    /// Charges results that have already arrived.
    fn hold(&self, bytes: usize);
    /// Reverses [`Holder::hold`].
    fn release(&self, bytes: usize);
    /// Whether a further result may be buffered. It is asked only when more than half of the thread's limit would be in use.
    fn admits(&self, demand: ResultDemand) -> bool;
}

/// Counts the bytes of results that a client has handed to frontends, and that these have not written yet.
#[derive(Clone, Default, Debug)]
pub struct HandedOut {
    total: Arc<AtomicUsize>,
    pub(crate) holder: Option<Arc<dyn Holder>>,
}

impl HandedOut {
    /// So many more, until what this returns is dropped.
    pub fn hold(&self, bytes: usize) -> Held {
        self.clone().into_held(bytes)
    }

    pub(crate) fn into_held(self, bytes: usize) -> Held {
        self.total.fetch_add(bytes, Ordering::Relaxed);
        if let Some(holder) = &self.holder {
            holder.hold(bytes);
        }
        Held { bytes, of: self }
    }
}

impl request::HandedOut for HandedOut {
    fn bytes(&self) -> usize {
        self.total.load(Ordering::Relaxed)
    }
}

/// Results that are counted as handed out while this is there.
#[derive(Debug)]
pub struct Held {
    bytes: usize,
    of: HandedOut,
}

impl Drop for Held {
    fn drop(&mut self) {
        self.of.total.fetch_sub(self.bytes, Ordering::Relaxed);
        if let Some(holder) = &self.of.holder {
            holder.release(self.bytes);
        }
    }
}
