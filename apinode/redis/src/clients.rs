//! The part of each connection that other connections can see and signal.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    ptr,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    task::Waker,
    time::Instant,
};

use twofold_apinode_common::{auth::access::Way, lock};
use twofold_redis::spec::{self, Spec};
use twofold_sql_accounts::account::Account;

use super::{
    pubsub::{Mailbox, Message},
    stats::{Counter, Stats},
};

/// A request to a connection's task. The task checks for these when it waits, so none interrupts a transaction.
#[derive(Clone, Copy)]
pub(super) enum Signal {
    Close,
    /// The mailbox has messages.
    Mail,
    /// The connection has reached the front of a queue of blocked clients.
    Turn,
    UnblockWithTimeout,
    UnblockWithError,
}

/// The state that `CLIENT LIST` shows.
#[derive(Default)]
pub(super) struct Details {
    pub account: Option<Account>,
    pub name: String,
    pub lib_name: String,
    pub lib_version: String,
    pub db: u8,
    pub is_resp3: bool,
    pub is_blocked: bool,
    /// The number of commands since `MULTI`.
    pub queued: Option<usize>,
    /// The numbers of channels, patterns and shard channels.
    pub subscriptions: [usize; 3],
    /// With tracking, the ID of the client that gets the invalidations, or 0.
    pub redirect: Option<u64>,
    pub is_monitor: bool,
    /// Set by CLIENT NO-EVICT.
    pub is_spared: bool,
    pub listening: super::sentinel::Listening,
}

pub(super) struct Client {
    pub id: u64,
    pub way: Way,
    pub local: SocketAddr,
    pub connected: Instant,
    pub mailbox: Mailbox,
    details: Mutex<Details>,
    /// The address of the latest command's `Spec`.
    command: AtomicUsize,
    /// Seconds from `connected` to the latest command.
    active: AtomicU64,
    signals: [AtomicBool; 5],
    task: Waker,
}

impl Client {
    pub fn details(&self) -> MutexGuard<'_, Details> {
        lock(&self.details)
    }

    pub fn signal(&self, signal: Signal) {
        if !self.signals[signal as usize].swap(true, Ordering::AcqRel) {
            self.task.wake_by_ref();
        }
    }

    /// Sends a message, or disconnects the client if it is too far behind.
    pub fn deliver(&self, message: &Arc<Message>, stats: &Stats) {
        if self.has(Signal::Close) {
            return;
        }
        if self.mailbox.push(message) {
            return self.signal(Signal::Mail);
        }
        tracing::warn!("Redis: disconnecting the subscriber at {}, which reads too slowly", self.way.peer);
        stats.add(Counter::Overflows, 1);
        self.signal(Signal::Close);
        self.mailbox.clear();
    }

    pub fn has(&self, signal: Signal) -> bool {
        self.signals[signal as usize].load(Ordering::Acquire)
    }

    /// Clears a signal, and returns whether it was set.
    pub fn take(&self, signal: Signal) -> bool {
        self.has(signal) && self.signals[signal as usize].swap(false, Ordering::AcqRel)
    }

    pub fn record(&self, command: &'static Spec, now: Instant) {
        self.command.store(ptr::from_ref(command).addr(), Ordering::Relaxed);
        self.active.store(now.duration_since(self.connected).as_secs(), Ordering::Relaxed);
    }

    pub fn last_command(&self) -> Option<&'static Spec> {
        let address = self.command.load(Ordering::Relaxed);
        // The compiler can duplicate the table, so only addresses from `find` are comparable.
        let mut specs = spec::all().iter().filter_map(|spec| spec::find(spec.name.as_bytes()));
        specs.find(|&spec| ptr::from_ref(spec).addr() == address)
    }

    pub fn idle_seconds(&self) -> u64 {
        self.connected.elapsed().as_secs().saturating_sub(self.active.load(Ordering::Relaxed))
    }
}

/// The connections of this process.
#[derive(Default)]
pub(super) struct Clients {
    last_id: AtomicU64,
    by_id: Mutex<BTreeMap<u64, Arc<Client>>>,
}

impl Clients {
    /// Registers the connection that `task` serves.
    pub fn add(&self, way: Way, local: SocketAddr, task: Waker) -> Arc<Client> {
        let client = Arc::new(Client {
            id: self.last_id.fetch_add(1, Ordering::Relaxed) + 1,
            way,
            local,
            connected: Instant::now(),
            mailbox: Mailbox::default(),
            details: Mutex::default(),
            command: AtomicUsize::new(0),
            active: AtomicU64::new(0),
            signals: Default::default(),
            task,
        });
        lock(&self.by_id).insert(client.id, client.clone());
        client
    }

    pub fn remove(&self, client: &Client) {
        lock(&self.by_id).remove(&client.id);
    }

    pub fn get(&self, id: u64) -> Option<Arc<Client>> {
        lock(&self.by_id).get(&id).filter(|client| !client.has(Signal::Close)).cloned()
    }

    pub fn all(&self) -> Vec<Arc<Client>> {
        lock(&self.by_id).values().filter(|client| !client.has(Signal::Close)).cloned().collect()
    }

    pub fn blocked(&self) -> usize {
        lock(&self.by_id).values().filter(|client| client.details().is_blocked).count()
    }
}
