//! What others leave for a driver: pushed from anywhere, taken as a batch, waking the driver once per batch.

use std::{
    fmt, mem,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::Waker,
};

#[derive(Debug)]
pub(crate) struct Queue<T> {
    inner: Mutex<Inner<T>>,
    bound: usize,
    /// See [`Queue::is_drained`]. It changes only under the lock.
    is_drained: AtomicBool,
}

#[derive(Debug)]
struct Inner<T> {
    items: Vec<T>,
    /// Of the driver, if it has taken all there was since it was woken last.
    waker: Option<Waker>,
    closed: bool,
    holds: usize,
}

/// While it exists, the items that are gathered in a queue do not wake its consumer. Dropping the last one does.
pub struct Hold(Arc<dyn Release>);

trait Release: Send + Sync {
    fn release(&self);
}

impl<T: Send> Release for Queue<T> {
    fn release(&self) {
        let waker = {
            let mut inner = self.lock();
            inner.holds -= 1;
            let is_due = inner.holds == 0 && !inner.items.is_empty();
            inner.waker.take_if(|_| is_due)
        };
        waker.into_iter().for_each(Waker::wake);
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.release();
    }
}

impl fmt::Debug for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hold")
    }
}

impl<T: Send + 'static> Queue<T> {
    pub fn hold(self: &Arc<Self>) -> Hold {
        self.lock().holds += 1;
        Hold(self.clone())
    }
}

impl<T> Queue<T> {
    /// Holds at most `bound` items.
    pub fn new(bound: usize) -> Queue<T> {
        let inner = Mutex::new(Inner { items: Vec::new(), waker: None, closed: false, holds: 0 });
        Queue { inner, bound, is_drained: AtomicBool::new(false) }
    }

    fn lock(&self) -> MutexGuard<'_, Inner<T>> {
        // Nothing panics while it holds the lock, and a queue is whole between any two of its operations.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an item and wakes the driver; gives the item back if the queue is full or closed.
    pub fn push(&self, item: T) -> Result<(), T> {
        self.push_waking(item, |_| true)
    }

    /// Likewise, but the item waits for the next one that wakes the driver, or for any other event.
    pub fn push_lazily(&self, item: T) -> Result<(), T> {
        self.push_waking(item, |_| false)
    }

    /// Likewise, but only while there is a [`Hold`].
    pub fn gather(&self, item: T) -> Result<(), T> {
        self.push_waking(item, |holds| holds == 0)
    }

    fn push_waking(&self, item: T, wakes: impl FnOnce(usize) -> bool) -> Result<(), T> {
        let waker = {
            let mut inner = self.lock();
            if inner.closed || inner.items.len() >= self.bound {
                return Err(item);
            }
            inner.items.push(item);
            self.is_drained.store(false, Ordering::Release);
            let wakes = wakes(inner.holds);
            inner.waker.take_if(|_| wakes)
        };
        if let Some(waker) = waker {
            waker.wake();
        }
        Ok(())
    }

    /// Takes all there is into `into`, which is empty, and has the next push wake `waker`.
    pub fn take(&self, into: &mut Vec<T>, waker: &Waker) {
        debug_assert!(into.is_empty(), "the batch before was not finished");
        let mut inner = self.lock();
        mem::swap(&mut inner.items, into);
        self.is_drained.store(true, Ordering::Release);
        if !inner.waker.as_ref().is_some_and(|known| known.will_wake(waker)) {
            inner.waker = Some(waker.clone());
        }
    }

    /// Whether nothing was pushed since the last [`Queue::take`]. That call's waker is then still registered, so a consumer whose
    /// waker never changes can omit the next call, and its lock.
    #[inline]
    pub fn is_drained(&self) -> bool {
        self.is_drained.load(Ordering::Acquire)
    }

    pub fn is_held(&self) -> bool {
        self.lock().holds > 0
    }

    pub fn len(&self) -> usize {
        self.lock().items.len()
    }

    /// Refuses items from now on, and drops those it has.
    pub fn close(&self) {
        let dropped = {
            let mut inner = self.lock();
            inner.closed = true;
            mem::take(&mut inner.items)
        };
        drop(dropped);
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
        task::Wake,
    };

    use super::*;

    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_batch_wakes_once_and_keeps_its_order() {
        let count = Arc::new(Count(AtomicUsize::new(0)));
        let waker = Waker::from(count.clone());
        let queue = Queue::new(3);
        let mut batch = Vec::new();
        queue.take(&mut batch, &waker);
        for item in 1..=3 {
            assert_eq!(queue.push(item), Ok(()));
        }
        assert_eq!(queue.push(4), Err(4));
        assert_eq!(count.0.load(Ordering::Relaxed), 1);
        queue.take(&mut batch, &waker);
        assert_eq!(batch, [1, 2, 3]);
        queue.push(5).unwrap();
        assert_eq!(count.0.load(Ordering::Relaxed), 2);
        queue.close();
        assert_eq!((queue.push(6), queue.len()), (Err(6), 0));
    }

    #[test]
    fn a_queue_is_drained_only_while_a_waker_awaits_its_next_item() {
        let (queue, mut batch) = (Queue::new(3), Vec::new());
        assert!(!queue.is_drained(), "no waker is registered yet");
        queue.take(&mut batch, Waker::noop());
        assert!(queue.is_drained());
        queue.push_lazily(1).unwrap();
        assert!(!queue.is_drained());
        queue.take(&mut batch, Waker::noop());
        assert_eq!((queue.is_drained(), batch), (true, vec![1]));
    }

    #[test]
    fn held_items_wake_the_consumer_with_the_last_release() {
        let (count, queue) = (Arc::new(Count(AtomicUsize::new(0))), Arc::new(Queue::new(3)));
        let wakes = || count.0.load(Ordering::Relaxed);
        queue.take(&mut Vec::new(), &Waker::from(count.clone()));
        drop(queue.hold());
        let (first, second) = (queue.hold(), queue.hold());
        queue.gather(1).unwrap();
        drop(first);
        assert_eq!((wakes(), queue.is_held()), (0, true));
        drop(second);
        assert_eq!((wakes(), queue.is_held()), (1, false));
        queue.take(&mut Vec::new(), &Waker::from(count.clone()));
        let _hold = queue.hold();
        queue.push(2).unwrap();
        assert_eq!(wakes(), 2);
    }
}
