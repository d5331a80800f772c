//! Coordinates the tasks of one thread, under any executor.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    future::poll_fn,
    pin::pin,
    rc::{Rc, Weak},
    task::{Poll, Waker},
};

/// The result of [`first`].
pub(crate) enum Either<L, R> {
    Left(L),
    Right(R),
}

/// Awaits two futures until one is ready, and drops both. `left` is polled first.
pub(crate) async fn first<L, R>(
    left: impl Future<Output = L>,
    right: impl Future<Output = R>,
) -> Either<L, R> {
    let (mut left, mut right) = (pin!(left), pin!(right));
    poll_fn(|task| match left.as_mut().poll(task) {
        Poll::Ready(result) => Poll::Ready(Either::Left(result)),
        Poll::Pending => right.as_mut().poll(task).map(Either::Right),
    })
    .await
}

/// The receiving end of a channel. Dropping it drops the queued values.
pub(crate) struct Receiver<T>(Rc<Queue<T>>);

/// The sending end. Dropping it closes the channel.
pub(crate) struct Sender<T>(Weak<Queue<T>>);

struct Queue<T> {
    values: RefCell<VecDeque<T>>,
    waiting: Cell<Option<Waker>>,
    is_closed: Cell<bool>,
}

/// An unbounded channel from one task to another.
pub(crate) fn channel<T>() -> (Sender<T>, Receiver<T>) {
    let queue =
        Rc::new(Queue { values: RefCell::default(), waiting: Cell::new(None), is_closed: Cell::new(false) });
    (Sender(Rc::downgrade(&queue)), Receiver(queue))
}

impl<T> Sender<T> {
    /// Queues a value, or drops it if the receiver is gone.
    pub fn send(&self, value: T) {
        self.notify(|queue| queue.values.borrow_mut().push_back(value));
    }

    fn notify(&self, change: impl FnOnce(&Queue<T>)) {
        let Some(queue) = self.0.upgrade() else { return };
        change(&queue);
        if let Some(waker) = queue.waiting.take() {
            waker.wake();
        }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.notify(|queue| queue.is_closed.set(true));
    }
}

impl<T> Receiver<T> {
    /// The next value; `None` once the channel is closed and empty. Dropping the future loses no value.
    pub async fn receive(&self) -> Option<T> {
        poll_fn(|task| {
            let value = self.0.values.borrow_mut().pop_front();
            if value.is_some() || self.0.is_closed.get() {
                return Poll::Ready(value);
            }
            self.0.waiting.set(Some(task.waker().clone()));
            Poll::Pending
        })
        .await
    }
}
