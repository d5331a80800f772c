//! A job's access to its client.

use std::{
    any::Any,
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll},
};

use twofold_proto::{
    error::{Error, ErrorCode},
    time::Duration,
};

use crate::{
    client::{Client, calls::Within},
    request::{Answer, Dependency, Request},
};

type Call = Box<dyn FnOnce(&mut Client) + Send>;

#[derive(Default)]
struct Exchange {
    /// What the client is to do for the job. It leads to one delivery, at once or later.
    call: Option<Call>,
    delivered: Option<Box<dyn Any + Send>>,
}

#[expect(clippy::disallowed_types, reason = "never contended: unlike `RefCell`, it keeps the client `Send`")]
type Shared = std::sync::Mutex<Exchange>;

/// Shared by a job and its client.
#[derive(Clone)]
pub(in crate::client) struct Port {
    /// The job's ID.
    pub id: u64,
    exchange: Arc<Shared>,
}

impl Port {
    pub fn new(id: u64) -> Port {
        Port { id, exchange: Arc::default() }
    }

    fn exchange<T>(&self, access: impl FnOnce(&mut Exchange) -> T) -> T {
        access(&mut self.exchange.lock().expect("no access panics"))
    }

    pub fn take_call(&self) -> Call {
        self.exchange(|exchange| exchange.call.take()).expect("a job waits only for its client")
    }

    pub fn put(&self, value: impl Send + 'static) {
        self.exchange(|exchange| exchange.delivered = Some(Box::new(value)));
    }

    /// Has the client run `call`, which must cause the delivery of a `T`. The answer to a request with the job's ID is one.
    pub async fn wait<T: 'static>(&self, call: impl FnOnce(&mut Client) + Send + 'static) -> T {
        self.exchange(|exchange| exchange.call = Some(Box::new(call)));
        let delivered = |_: &mut Context<'_>| {
            self.exchange(|exchange| exchange.delivered.take()).map_or(Poll::Pending, Poll::Ready)
        };
        *poll_fn(delivered).await.downcast().expect("the call determines the type")
    }

    /// Runs a function on the client.
    pub async fn with<T: Send + 'static>(
        &self,
        function: impl FnOnce(&mut Client) -> T + Send + 'static,
    ) -> T {
        let id = self.id;
        self.wait(move |client| {
            let value = function(client);
            client.jobs.deliver(id, value);
        })
        .await
    }

    pub async fn sleep(&self, span: Duration) {
        let id = self.id;
        self.wait(move |client| {
            client.jobs.sleeping.insert((client.now + span, id));
        })
        .await
    }

    /// Waits until no restart can undo what the job's statements have read, unless its frontend does that.
    pub async fn await_reads(&self) -> Result<(), Error> {
        let id = self.id;
        let take = move |client: &mut Client| {
            let job = client.jobs.running.get_mut(&id).expect("it runs");
            if job.terms.policy.is_deferred {
                Dependency::default()
            } else {
                std::mem::take(&mut job.dependency)
            }
        };
        let dependency = self.with(take).await;
        if !dependency.must_wait() {
            return Ok(());
        }
        dependency.outcome(self.request(Request::AwaitSafe(dependency), Within::Nothing).await)
    }

    pub async fn request(&self, request: Request, within: Within) -> Answer {
        let id = self.id;
        self.wait(move |client| {
            // The frontend's transaction has ended, and must not be begun again.
            if client.jobs.running[&id].is_abandoned {
                let error = Error::new(ErrorCode::NoSuchTransaction, "the transaction was abandoned");
                return client.answer_error(id, error);
            }
            client.policy = client.jobs.running[&id].terms.policy;
            client.submit_within(id, request, within);
        })
        .await
    }
}
