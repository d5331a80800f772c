//! The addon of the Node.js binding. It passes [packed](twofold_bindings::packed) requests for the package in `lib/`.

use std::cell::RefCell;

use napi::{
    Env, Result,
    bindgen_prelude::{Buffer, BufferSlice, External, Object},
};
use napi_derive::napi;
use twofold_bindings::{
    Handle,
    packed::{Dialect, reply, request},
};

/// Releases a handle when it is garbage-collected, or when its worker thread ends.
pub struct Owner(Handle);

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.release();
    }
}

/// Ties a handle to the result.
#[napi(catch_unwind)]
pub fn own(handle: i64) -> External<Owner> {
    External::new(Owner(Handle(handle as u64)))
}

/// Runs a request that needs no network.
#[napi(catch_unwind)]
pub fn call(bytes: BufferSlice<'_>) -> Buffer {
    reply(request(&bytes, Dialect::JavaScript).wait()).into()
}

/// The requests of one iteration of the event loop.
pub struct Unsent(RefCell<Vec<Box<dyn FnOnce()>>>);

/// An empty list of requests.
#[napi(catch_unwind)]
pub fn unsent() -> External<Unsent> {
    External::new(Unsent(RefCell::default()))
}

/// Parses a request for [`send`], and returns a promise of its reply.
#[napi(catch_unwind)]
pub fn enqueue<'env>(
    env: &'env Env,
    unsent: &External<Unsent>,
    bytes: BufferSlice<'_>,
) -> Result<Object<'env>> {
    let ((deferred, promise), call) = (env.create_deferred()?, request(&bytes, Dialect::JavaScript));
    let done = |result| deferred.resolve(|_| Ok(Buffer::from(reply(result))));
    unsent.0.borrow_mut().push(Box::new(|| call.start(done)));
    Ok(promise)
}

/// Starts the requests together, so that they share packets.
#[napi(catch_unwind)]
pub fn send(unsent: &External<Unsent>) {
    unsent.0.take().into_iter().for_each(|start| start());
}
