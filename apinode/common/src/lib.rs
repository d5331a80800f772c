//! What the frontends of an API node share: users, memory accounts, connection limits and metrics.

pub mod auth;
pub mod durations;
pub mod evictions;
pub mod memory;
pub mod monitor;
pub mod seats;

use std::{
    net::SocketAddr,
    sync::{Mutex, MutexGuard, PoisonError},
};

use twofold_sql_accounts::account::LOCALHOST;

/// Locks a mutex, although a panic may have poisoned it.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The host of a client, as users have it.
pub fn host(peer: SocketAddr) -> String {
    let address = peer.ip().to_canonical();
    if address.is_loopback() { LOCALHOST.to_owned() } else { address.to_string() }
}
