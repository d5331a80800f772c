//! The values of the [counters](Counter) of SHOW STATUS and the metrics.
//!
//! A session counts for itself and for its thread. Only that thread writes its counters, so counting needs neither a lock nor an
//! atomic read-modify-write. Readers add up all threads.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use twofold_apinode_common::lock;
use twofold_sql_runner::{Counter, Counts};

/// One thread's counters, in cache lines of their own.
#[derive(Debug)]
#[repr(align(128))]
pub(super) struct ThreadCounters([AtomicU64; Counter::COUNT]);

/// The counters of all threads.
#[derive(Debug, Default)]
pub(super) struct NodeCounters(Mutex<Vec<Arc<ThreadCounters>>>);

impl NodeCounters {
    /// New counters, which only the calling thread may write.
    pub fn add_thread(&self) -> Arc<ThreadCounters> {
        let counters = Arc::new(ThreadCounters([const { AtomicU64::new(0) }; Counter::COUNT]));
        lock(&self.0).push(counters.clone());
        counters
    }

    pub fn totals(&self) -> Counts {
        let threads = lock(&self.0);
        Counts(std::array::from_fn(|index| threads.iter().map(|thread| thread.0[index].load(Relaxed)).sum()))
    }
}

/// A session's counters.
pub(super) struct SessionCounters {
    own: RefCell<Counts>,
    thread: Arc<ThreadCounters>,
    /// Counts the end of its connection, if that came now.
    pub ending: Cell<Option<Counter>>,
}

impl SessionCounters {
    pub fn new(thread: Arc<ThreadCounters>) -> Rc<SessionCounters> {
        Rc::new(SessionCounters { own: RefCell::default(), thread, ending: Cell::new(None) })
    }

    pub fn add(&self, counter: Counter, amount: i64) {
        let (own, shared) =
            (&mut self.own.borrow_mut().0[counter as usize], &self.thread.0[counter as usize]);
        *own = own.saturating_add_signed(amount);
        shared.store(shared.load(Relaxed).saturating_add_signed(amount), Relaxed);
    }

    pub fn counts(&self) -> Counts {
        self.own.borrow().clone()
    }

    /// Sets the session's values to zero. The node's stay.
    pub fn reset(&self) {
        self.own.take();
    }
}

impl Drop for SessionCounters {
    fn drop(&mut self) {
        if let Some(counter) = self.ending.get() {
            self.add(counter, 1);
        }
    }
}
