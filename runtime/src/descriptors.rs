//! How many descriptors a process may have open: each connection is one.

use std::{
    io,
    os::fd::AsRawFd,
    sync::atomic::{AtomicU64, Ordering},
};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::net::{TcpListener, TcpStream};

/// Clients get only descriptors below this number.
static CLIENT_END: AtomicU64 = AtomicU64::new(u64::MAX);

/// Raises the limit of this process as far as it goes, and keeps `count` descriptors of it, or at most half, from clients.
pub fn reserve(count: u64) {
    let limit = getrlimit(Resource::Nofile);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    if let Some(limit) = if raised.is_ok() { limit.maximum } else { limit.current } {
        CLIENT_END.store(limit - count.min(limit / 2), Ordering::Relaxed);
    }
}

/// Accepts a client's connection.
///
/// # Errors
/// Also if it would take a [reserved](reserve) descriptor. The connection is then closed.
pub async fn accept_client(listener: &TcpListener) -> io::Result<TcpStream> {
    let (stream, _) = listener.accept().await?;
    // The system assigns the lowest free number.
    match u64::from(stream.as_raw_fd().unsigned_abs()) < CLIENT_END.load(Ordering::Relaxed) {
        true => Ok(stream),
        false => Err(io::Error::other(
            "the remaining file descriptors are reserved for the data node; raise ulimit -n",
        )),
    }
}

/// Raises the limit of this process, if it is below `needed`.
///
/// # Errors
/// If the system does not allow so many.
pub fn allow(needed: u64) -> io::Result<()> {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current.is_some_and(|current| current < needed) {
        limit.current = Some(needed);
        limit.maximum = limit.maximum.map(|maximum| maximum.max(needed));
        setrlimit(Resource::Nofile, limit)?;
    }
    Ok(())
}
