//! Host name resolution, shared by all threads of a process.
//!
//! `getaddrinfo` can take many seconds and cannot be cancelled. Each lookup therefore runs in its own thread, at most
//! one per name, and its result is kept even if the caller has given up. Once a name has resolved, callers get the
//! last known addresses at once while a refresh runs in the background, so DNS never delays a reconnect.
//!
//! All functions take `host:port`.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    net::{IpAddr, SocketAddr, ToSocketAddrs},
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use tokio::{sync::Notify, time::timeout};

use crate::tls::host;

/// How long a lookup is awaited. By default, glibc tries three name servers twice, for 5 s each.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// The minimum pause between two lookups of one name.
const REFRESH_AFTER: Duration = Duration::from_secs(1);

/// Names come from the configuration and the command line, so entries are never evicted.
static NAMES: Mutex<BTreeMap<String, Entry>> = Mutex::new(BTreeMap::new());
/// Both are signalled whenever a lookup finishes.
static WAKE_THREADS: Condvar = Condvar::new();
static WAKE_TASKS: Notify = Notify::const_new();

#[derive(Default)]
struct Entry {
    /// From the last successful lookup.
    addresses: Vec<SocketAddr>,
    /// From the last failed lookup.
    error: String,
    finished: Option<Instant>,
    in_flight: bool,
}

impl Entry {
    fn finish(&mut self, result: io::Result<Vec<SocketAddr>>) {
        (self.in_flight, self.finished) = (false, Some(Instant::now()));
        match result {
            Ok(addresses) if addresses.is_empty() => self.error = "the name lookup found no address".into(),
            Ok(addresses) => self.addresses = addresses,
            Err(error) => self.error = error.to_string(),
        }
    }

    fn is_pending(&self) -> bool {
        self.in_flight && self.addresses.is_empty()
    }

    fn answer(&self, port: u16) -> io::Result<Vec<SocketAddr>> {
        if self.addresses.is_empty() {
            let text = if self.in_flight { "the name lookup has not finished" } else { &self.error };
            return Err(io::Error::new(ErrorKind::NotFound, text));
        }
        let mut addresses = self.addresses.clone();
        addresses.iter_mut().for_each(|address| address.set_port(port));
        Ok(addresses)
    }
}

enum Target<'a> {
    Literal(SocketAddr),
    /// It has an entry in [`NAMES`].
    Name(&'a str, u16),
}

fn names() -> MutexGuard<'static, BTreeMap<String, Entry>> {
    NAMES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Parses the address and starts a lookup if one is due.
fn begin(address: &str) -> io::Result<Target<'_>> {
    let invalid = || io::Error::new(ErrorKind::InvalidInput, "not a valid host and port");
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).ok_or_else(invalid)?;
    let name = host(address);
    if let Ok(ip) = name.parse::<IpAddr>() {
        return Ok(Target::Literal((ip, port).into()));
    }
    let is_scoped_ip = name.split_once('%').is_some_and(|(ip, _)| ip.parse::<IpAddr>().is_ok());
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "._-".contains(c));
    if !is_name && !is_scoped_ip {
        return Err(invalid());
    }
    let mut all = names();
    let entry = all.entry(name.into()).or_default();
    if !entry.in_flight && entry.finished.is_none_or(|at| at.elapsed() >= REFRESH_AFTER) {
        entry.in_flight = true;
        let name = name.to_owned();
        if let Err(error) = thread::Builder::new().name("resolver".into()).spawn(move || look_up(name)) {
            entry.finish(Err(error));
        }
    }
    Ok(Target::Name(name, port))
}

fn look_up(name: String) {
    let result = (name.as_str(), 0).to_socket_addrs().map(Iterator::collect);
    names().entry(name).or_default().finish(result);
    WAKE_THREADS.notify_all();
    WAKE_TASKS.notify_waiters();
}

/// Starts resolving an address that will be needed later. Errors are reported when it is used.
pub fn prefetch(address: &str) {
    let _ = begin(address);
}

/// Returns the last known socket addresses, at least one. If none is known, waits up to [`LOOKUP_TIMEOUT`].
///
/// # Errors
/// [`ErrorKind::InvalidInput`] for a malformed address, and [`ErrorKind::NotFound`] if it has not resolved so far.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    let (name, port) = match begin(address)? {
        Target::Literal(address) => return Ok(vec![address]),
        Target::Name(name, port) => (name, port),
    };
    let answered = async {
        loop {
            // Created before the check, so that no wakeup is missed.
            let finished = WAKE_TASKS.notified();
            if !names()[name].is_pending() {
                return;
            }
            finished.await;
        }
    };
    let _ = timeout(LOOKUP_TIMEOUT, answered).await;
    names()[name].answer(port)
}

/// Resolves these addresses concurrently, so that later uses do not wait. Errors are reported when they are used.
pub async fn warm(addresses: impl IntoIterator<Item = impl ToString>) {
    let mut lookups = tokio::task::JoinSet::new();
    for address in addresses {
        let address = address.to_string();
        lookups.spawn(async move { resolve(&address).await });
    }
    lookups.join_all().await;
}

/// Like [`resolve`], but blocks for up to `patience`.
///
/// # Errors
/// As [`resolve`].
pub fn resolve_blocking(address: &str, patience: Duration) -> io::Result<Vec<SocketAddr>> {
    wait_while(address, patience, Entry::is_pending)
}

/// Like [`resolve_blocking`], but also waits for a refresh: for a last attempt after the known addresses have failed.
///
/// # Errors
/// As [`resolve`].
pub fn refresh_blocking(address: &str) -> io::Result<Vec<SocketAddr>> {
    wait_while(address, LOOKUP_TIMEOUT, |entry| entry.in_flight)
}

fn wait_while(address: &str, patience: Duration, waits: fn(&Entry) -> bool) -> io::Result<Vec<SocketAddr>> {
    match begin(address)? {
        Target::Literal(address) => Ok(vec![address]),
        Target::Name(name, port) => {
            let waited = WAKE_THREADS.wait_timeout_while(names(), patience, |names| waits(&names[name]));
            waited.unwrap_or_else(PoisonError::into_inner).0[name].answer(port)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literal_and_malformed_addresses_need_no_lookup() {
        for address in ["[::1]:7", "::1:7"] {
            assert_eq!(resolve_blocking(address, Duration::ZERO).unwrap(), ["[::1]:7".parse().unwrap()]);
        }
        for address in ["", "host", ":7", "a b:7", "host:7:7", "host:70000"] {
            assert_eq!(
                resolve_blocking(address, Duration::ZERO).unwrap_err().kind(),
                ErrorKind::InvalidInput
            );
        }
    }

    #[test]
    fn a_failed_lookup_keeps_the_last_addresses() {
        let mut entry = Entry::default();
        entry.finish(Err(io::Error::other("no DNS")));
        assert_eq!(entry.answer(7).unwrap_err().to_string(), "no DNS");
        entry.finish(Ok(vec![([127, 0, 0, 2], 0).into()]));
        entry.finish(Err(io::Error::other("no DNS")));
        assert_eq!(entry.answer(7).unwrap(), [([127, 0, 0, 2], 7).into()]);
    }
}
