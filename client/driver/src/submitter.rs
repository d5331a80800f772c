//! Passes the requests of handles to their cluster client: by a call on the client's own thread, and otherwise through a channel.

use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    hash::{BuildHasherDefault, Hasher},
    rc::{self, Rc},
    sync::{Arc, Weak, atomic::AtomicU64},
};

use tokio::{
    select,
    sync::{Notify, mpsc},
};
use twofold_cluster_client::{
    client::{Client, Input},
    request::Request,
};
use twofold_runtime::{Local, panics};

use crate::{
    connect::{ClientOwner, cancel_requests},
    handle::{Handle, Holder, Reply, Submission},
};

/// A map by numbers that this process counts up itself, so that no user can make them collide.
type Numbered<T> = Rc<RefCell<HashMap<u64, T, BuildHasherDefault<NumberHasher>>>>;

/// The unanswered requests, by token.
pub type Waiting = Numbered<Reply>;

/// The accounts that have begun interactive transactions, by handle. Ended transactions are removed when the map has doubled.
pub type Begun = Numbered<Weak<dyn Holder>>;
const BEGUN_MIN: usize = 64;

/// Fibonacci hashing.
#[derive(Default)]
pub struct NumberHasher(u64);

impl Hasher for NumberHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|&byte| self.write_u64(byte.into()));
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
}

thread_local! {
    /// That of the thread's latest client. Handles of an earlier one use its channel.
    static OWN: RefCell<rc::Weak<Submitter>> = const { RefCell::new(rc::Weak::new()) };
}

pub struct Submitter {
    client: Local<Client, ClientOwner>,
    /// Identifies the client's handles.
    transactions: Arc<AtomicU64>,
    waiting: Waiting,
    begun: Begun,
    begun_max: Cell<usize>,
    token: Cell<u64>,
    /// Signals that the answer of a [cancellable](Handle::cancelling) request has been dropped.
    cancellations: Notify,
}

impl Submitter {
    /// Must be called on the client's thread.
    pub fn new(
        client: Local<Client, ClientOwner>,
        handle: &Handle,
        waiting: Waiting,
        begun: Begun,
    ) -> Rc<Self> {
        let (transactions, begun_max) = (handle.transactions.clone(), Cell::new(BEGUN_MIN));
        let submitter = Rc::new(Submitter {
            client,
            transactions,
            waiting,
            begun,
            begun_max,
            token: Cell::new(0),
            cancellations: Notify::new(),
        });
        OWN.set(Rc::downgrade(&submitter));
        submitter
    }

    /// That of a handle's client, if the client runs on this thread.
    #[inline]
    pub fn of(handle: &Handle) -> Option<Rc<Submitter>> {
        let own = OWN.try_with(|own| own.borrow().upgrade()).ok()??;
        Arc::ptr_eq(&own.transactions, &handle.transactions).then_some(own)
    }

    /// Empties the channel until all handles are gone.
    pub async fn serve(self: Rc<Self>, mut submissions: mpsc::Receiver<Submission>) {
        loop {
            let submission = select! {
                submission = submissions.recv() => submission,
                () = self.cancellations.notified() => {
                    cancel_requests(&self.client, Reply::take_cancellation);
                    continue;
                }
            };
            match submission {
                Some(Submission::Request(request, mut reply)) => {
                    if !reply.take_cancellation() {
                        self.submit(request, reply);
                    }
                }
                Some(Submission::Abandon(handle)) => self.client.step(Input::Abandon { handle }),
                None => return,
            }
        }
    }

    /// Has the thread's client look for cancelled requests.
    #[cold]
    pub(crate) fn note_cancellation() {
        if let Ok(Some(own)) = OWN.try_with(|own| own.borrow().upgrade()) {
            own.cancellations.notify_one();
        }
    }

    #[inline]
    pub fn submit(&self, request: Request, reply: Reply) {
        panics::uncontained(|| {
            panics::provoke("panic-in-client", &request);
            let token = self.token.get() + 1;
            self.token.set(token);
            if let Some(holder) = &reply.handed_out.holder
                && let Some(handle) = begins(&request)
            {
                self.note_begun(handle, holder);
            }
            let policy = reply.policy;
            self.waiting.borrow_mut().insert(token, reply);
            self.client.step(Input::Submit { token, request, policy });
        });
    }

    fn note_begun(&self, handle: u64, holder: &Arc<dyn Holder>) {
        let mut begun = self.begun.borrow_mut();
        if begun.len() >= self.begun_max.get() {
            begun.retain(|handle, _| self.client.machine().has_transaction(*handle));
            self.begun_max.set(BEGUN_MIN.max(2 * begun.len()));
        }
        begun.insert(handle, Arc::downgrade(holder));
    }
}

/// The handle of the interactive transaction that a request begins.
fn begins(request: &Request) -> Option<u64> {
    match request {
        Request::Statement(statement) => statement.begin.map(|_| statement.handle),
        Request::Within(_, request) => begins(request),
        _ => None,
    }
}
