//! Runs the Lua scripts of Redis in a sandbox. See `docs/reference/redis-scripts.md`.

pub mod fiber;
pub mod limits;
pub mod lua;
pub mod pool;
pub mod source;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex, although a panic may have poisoned it.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
