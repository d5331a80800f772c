//! The addon of the Node.js binding. It passes [packed](twofold_bindings::packed) requests for the package in `lib/`.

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

/// Starts a request, and returns a promise of its reply.
#[napi(catch_unwind)]
pub fn start<'env>(env: &'env Env, bytes: BufferSlice<'_>) -> Result<Object<'env>> {
    let (deferred, promise) = env.create_deferred()?;
    request(&bytes, Dialect::JavaScript)
        .start(|result| deferred.resolve(|_| Ok(Buffer::from(reply(result)))));
    Ok(promise)
}
