//! The native methods of `twofold.Native`. They pass [packed](twofold_bindings::packed) requests for the classes in `twofold/`.
//!
//! A Java thread collects the replies, so no thread of the client is ever attached to the virtual machine.

#![expect(unsafe_code, reason = "JNI finds its methods by their unmangled names")]

use std::{
    collections::VecDeque,
    sync::{Condvar, Mutex, PoisonError},
};

use jni::{
    EnvUnowned,
    errors::{Error, ThrowRuntimeExAndDefault},
    objects::{JByteArray, JClass},
    sys::jlong,
};
use twofold_bindings::packed::{Dialect, reply, request};

/// Each reply is followed by the number of its request.
static REPLIES: Mutex<VecDeque<Vec<u8>>> = Mutex::new(VecDeque::new());
static HAS_REPLIES: Condvar = Condvar::new();

/// Runs a request on the calling thread.
#[unsafe(no_mangle)]
pub extern "system" fn Java_twofold_Native_call<'a>(
    mut env: EnvUnowned<'a>,
    _: JClass<'a>,
    bytes: JByteArray<'a>,
) -> JByteArray<'a> {
    env.with_env(|env| {
        let call = request(&env.convert_byte_array(&bytes)?, Dialect::Java);
        env.byte_array_from_slice(&reply(call.wait()))
    })
    .resolve::<ThrowRuntimeExAndDefault>()
}

/// Starts a request, whose reply comes from `take`.
#[unsafe(no_mangle)]
pub extern "system" fn Java_twofold_Native_submit<'a>(
    mut env: EnvUnowned<'a>,
    _: JClass<'a>,
    bytes: JByteArray<'a>,
    number: jlong,
) {
    env.with_env(|env| {
        request(&env.convert_byte_array(&bytes)?, Dialect::Java).start(move |result| {
            let mut reply = reply(result);
            reply.extend(number.to_be_bytes());
            REPLIES.lock().unwrap_or_else(PoisonError::into_inner).push_back(reply);
            HAS_REPLIES.notify_one();
        });
        Ok::<_, Error>(())
    })
    .resolve::<ThrowRuntimeExAndDefault>();
}

/// Waits for the next reply. Only one thread calls it. If the heap has no room for the reply, it stays in the queue.
#[unsafe(no_mangle)]
pub extern "system" fn Java_twofold_Native_take<'a>(
    mut env: EnvUnowned<'a>,
    _: JClass<'a>,
) -> JByteArray<'a> {
    let replies = || REPLIES.lock().unwrap_or_else(PoisonError::into_inner);
    env.with_env(|env| {
        let ready = HAS_REPLIES.wait_while(replies(), |replies| replies.is_empty());
        let reply = ready.unwrap_or_else(PoisonError::into_inner).pop_front().unwrap_or_default();
        env.byte_array_from_slice(&reply).inspect_err(|_| replies().push_back(reply))
    })
    .resolve::<ThrowRuntimeExAndDefault>()
}
