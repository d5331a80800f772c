//! Lets a pipeline wait for the disks once. Its commands are answered at once, and the replies are kept back until they are safe.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use twofold_client_driver::handle::Handle;
use twofold_cluster_client::request::Dependency;
use twofold_redis_engine::Stop;

use super::{clients::Signal, session::Session, socket::Broken};

tokio::task_local! {
    /// Set while the connection that a task serves runs a pipeline. All connections of a thread share one engine.
    pub(super) static DEFERRAL: RefCell<Option<Rc<Deferral>>>;
}

/// What the unsent replies of a pipeline rest on.
pub(super) struct Deferral {
    /// Collects that for the pipeline's own requests.
    pub handle: Handle,
    /// The same for the writes that other connections have sent together with their own.
    adopted: Cell<Dependency>,
}

impl Deferral {
    /// That of the calling task.
    #[inline]
    pub fn current() -> Option<Rc<Deferral>> {
        DEFERRAL.try_with(|deferral| deferral.borrow().clone()).ok().flatten()
    }

    pub fn adopt(&self, mut dependency: Dependency) {
        dependency.merge(self.adopted.get());
        self.adopted.set(dependency);
    }

    fn take(&self) -> Dependency {
        let mut dependency = self.handle.take_dependency();
        dependency.merge(self.adopted.take());
        dependency
    }
}

impl Session {
    /// Defers the waits of the following commands.
    #[inline]
    pub(super) fn defer(&mut self) {
        if self.deferral.is_none() {
            let deferral = Deferral { handle: self.thread.handle.deferring(), adopted: Cell::default() };
            self.deferral = Some(Rc::new(deferral));
            DEFERRAL.with(|current| current.replace(self.deferral.clone()));
        }
    }

    /// Waits until the output can be sent. If it cannot, the connection closes without it.
    pub(super) async fn await_deferred(&mut self) {
        let Some(dependency) = self.deferral.as_deref().map(Deferral::take).filter(Dependency::must_wait)
        else {
            return;
        };
        if let Err(fault) = self.socket.charge_unsent(&self.output.bytes) {
            self.output.bytes.clear();
            return self.disconnect(Broken::Overflow(fault));
        }
        if let Err(error) = Box::pin(self.thread.handle.await_safe(dependency)).await {
            self.output.bytes.clear();
            self.fail(&Stop::from(error));
            // The other commands have lost their replies.
            self.client.signal(Signal::Close);
        }
    }

    /// Waits for the deferred commands and stops deferring, so that each later command waits for the disks itself.
    pub(super) async fn end_deferral(&mut self) {
        self.await_deferred().await;
        if self.deferral.take().is_some() {
            DEFERRAL.with(RefCell::take);
        }
    }
}
