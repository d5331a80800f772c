//! A request that a caller either waits for or starts with a callback.

use std::{
    future::{poll_fn, ready},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
    time::{Duration, Instant},
};

use tokio::runtime;

use crate::{Error, Result, connection::Live, guard};

/// A request that has not been sent yet. Dropping it after a timed wait cancels it as dropping the Rust client's future does.
#[must_use]
pub struct Call<T> {
    future: Pin<Box<dyn Future<Output = Result<T>> + Send>>,
    /// Absent while connecting or closing, and if the result is already known.
    live: Option<Arc<Live>>,
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Calls back with an error if its task is dropped, so that no caller waits forever.
struct Callback<T>(Option<Box<dyn FnOnce(Result<T>) + Send>>);

impl<T> Callback<T> {
    fn call(&mut self, result: impl FnOnce() -> Result<T>) {
        if let Some(done) = self.0.take() {
            done(result());
        }
    }
}

impl<T> Drop for Callback<T> {
    fn drop(&mut self) {
        self.call(|| Err(Error::panicked()));
    }
}

impl<T: Send + 'static> Call<T> {
    pub(crate) fn new(
        live: Option<Arc<Live>>,
        future: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Call<T> {
        Call { future: Box::pin(future), live }
    }

    /// A call whose result is known.
    pub fn ready(result: Result<T>) -> Call<T> {
        Call::new(None, ready(result))
    }

    /// The call that `prepare` returns, or one that fails with its error or panic.
    pub fn prepare(prepare: impl FnOnce() -> Result<Call<T>>) -> Call<T> {
        guard(prepare).unwrap_or_else(|error| Call::ready(Err(error)))
    }

    /// Converts the result.
    pub fn map<U: Send + 'static>(self, convert: impl FnOnce(T) -> U + Send + 'static) -> Call<U> {
        let future = self.future;
        Call::new(self.live, async move { future.await.map(convert) })
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<T>> {
        match guard(|| Ok(self.future.as_mut().poll(context))) {
            Ok(Poll::Pending) => Poll::Pending,
            // Requests that a failed client has dropped report that nothing was applied, which may be untrue.
            Ok(_) if self.live.as_ref().is_some_and(|live| live.has_failed()) => {
                Poll::Ready(Err(Error::panicked()))
            }
            Ok(ready) => ready,
            Err(error) => Poll::Ready(Err(error)),
        }
    }

    /// Runs the call on this thread for at most `timeout`. After `None` it can be resumed.
    pub fn wait_for(&mut self, timeout: Duration) -> Option<Result<T>> {
        if runtime::Handle::try_current().is_ok() {
            return Some(Err(Error::misuse("a callback must not wait for a request")));
        }
        let live = self.live.clone();
        let _timers = live.as_ref().map(|live| live.runtime.enter());
        let (waker, start) = (Waker::from(Arc::new(Unpark(thread::current()))), Instant::now());
        loop {
            if let Poll::Ready(result) = self.poll(&mut Context::from_waker(&waker)) {
                return Some(result);
            }
            thread::park_timeout(timeout.checked_sub(start.elapsed())?);
        }
    }

    /// Runs the call on this thread.
    pub fn wait(mut self) -> Result<T> {
        self.wait_for(Duration::MAX).expect("the timeout cannot pass")
    }

    /// Runs the call in the background. `done` is called exactly once: on this thread if the result is already known, and otherwise
    /// on a thread that it must not block.
    pub fn start(mut self, done: impl FnOnce(Result<T>) + Send + 'static) {
        let mut callback = Callback(Some(Box::new(done)));
        if let Some(live) = self.live.clone() {
            _ = live.tasks.send(Box::pin(async move {
                let result = poll_fn(|context| self.poll(context)).await;
                callback.call(|| result);
            }));
        } else if let Poll::Ready(result) = self.poll(&mut Context::from_waker(Waker::noop())) {
            callback.call(|| result);
        } else {
            drop(
                thread::Builder::new()
                    .name("twofold-wait".into())
                    .spawn(move || callback.call(|| self.wait())),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::ErrorClass;

    #[test]
    fn a_panic_becomes_an_unknown_outcome() {
        let calls = || [Call::<()>::prepare(|| panic!()), Call::ready(Ok(())).map(|()| panic!())];
        let (sender, results) = mpsc::channel();
        for (waited, started) in calls().into_iter().zip(calls()) {
            let sender = sender.clone();
            started.start(move |result| sender.send(result).unwrap());
            for result in [waited.wait(), results.recv().unwrap()] {
                let error = result.unwrap_err();
                assert_eq!((error.class, error.code), (ErrorClass::Unknown, 9001));
            }
        }
    }
}
