//! The locks that one session holds, and the task that renews them.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

use twofold_proto::{error::Error, time::Time};

use super::rows::{LEASE, LockRows, Owner, Wait};
use crate::{
    Presence, Runner, Severity,
    handle::Handle,
    tasks::{Either, Receiver, Sender, channel, first},
};

const RENEW_EVERY: Duration = Duration::from_millis(500);
/// The end of a lease, on which a session does not rely. It allows for the error in this node's estimate of cluster time, so that
/// the session ends before another can get the lock.
const MARGIN: Duration = Duration::from_secs(1);
/// An adaptive lease lasts this many times as long as its slowest write has taken, up to a limit.
const LATENCY_FACTOR: u32 = 16;
const ADAPTIVE_LEASE_MAX: Duration = Duration::from_secs(45);

#[derive(Debug)]
struct Lock {
    token: u64,
    /// How many calls of GET_LOCK have not been released. 0 while the first is in progress, when the row may exist.
    count: u64,
    trusted_until: Time,
}

/// A session's locks. Shared with the renewing task, which outlives the session to release them.
pub(super) struct Leases {
    handle: Handle,
    presence: Rc<dyn Presence>,
    locks: RefCell<BTreeMap<String, Lock>>,
    /// Published in the rows of all held locks, for deadlock detection.
    pub wait: RefCell<Option<Wait>>,
    /// The length of the next lease. It never decreases, so a renewal cannot shorten an earlier one.
    length: Cell<Duration>,
    length_max: Duration,
    /// Once set, it stays set: the session is being closed.
    is_lost: Cell<bool>,
    is_renewing: Cell<bool>,
    closed: (Sender<()>, Receiver<()>),
}

impl Leases {
    pub fn new(runner: &Runner) -> Leases {
        Leases {
            handle: runner.handle().clone(),
            presence: runner.presence.clone(),
            locks: RefCell::default(),
            wait: RefCell::default(),
            length: Cell::new(LEASE),
            length_max: LEASE,
            is_lost: Cell::new(false),
            is_renewing: Cell::new(false),
            closed: channel(),
        }
    }

    /// Leases that grow while writes are slow, so that they outlast an overload.
    pub fn adaptive(runner: &Runner) -> Leases {
        Leases { length_max: ADAPTIVE_LEASE_MAX, ..Leases::new(runner) }
    }

    fn record_latency(&self, sent: Time) {
        self.length
            .update(|length| (self.handle.elapsed(sent) * LATENCY_FACTOR).clamp(length, self.length_max));
    }

    /// The number of names that are held or being acquired.
    pub fn count(&self) -> usize {
        self.locks.borrow().len()
    }

    pub fn holds(&self, name: &str) -> bool {
        self.locks.borrow().get(name).is_some_and(|lock| lock.count > 0)
    }

    /// Counts another acquisition of a lock. Returns false if it is not held.
    pub fn reenter(&self, name: &str) -> bool {
        let mut locks = self.locks.borrow_mut();
        locks.get_mut(name).filter(|lock| lock.count > 0).map(|lock| lock.count += 1).is_some()
    }

    /// Records an acquisition before its row is written, so that the row is deleted if the session ends meanwhile.
    pub fn begin(self: &Rc<Leases>, rows: &LockRows, name: &str, token: u64) {
        self.locks
            .borrow_mut()
            .insert(name.to_owned(), Lock { token, count: 0, trusted_until: self.handle.now() });
        if !self.is_renewing.replace(true) {
            self.handle.spawn(Box::pin(self.clone().keep(rows.clone())));
        }
    }

    /// Tries to complete an acquisition. Returns false if another session holds the lock.
    pub async fn take(&self, rows: &LockRows, name: &str, token: u64, owner: Owner) -> Result<bool, Error> {
        loop {
            let (sent, length) = (self.handle.now(), self.length.get());
            if !rows.take(name, token, owner, length).await? {
                return Ok(false);
            }
            self.record_latency(sent);
            // After a slow write, the lease could lapse before its first renewal.
            if self.length.get() == length {
                self.confirm(name, sent);
                return Ok(true);
            }
        }
    }

    /// Completes an acquisition whose write was sent at `sent`, with the current length.
    pub fn confirm(&self, name: &str, sent: Time) {
        if let Some(lock) = self.locks.borrow_mut().get_mut(name) {
            (lock.count, lock.trusted_until) = (1, sent + (self.length.get() - MARGIN));
        }
    }

    /// Undoes one acquisition, complete or not. Returns the name and token to delete if it was the last.
    pub fn leave(&self, name: &str) -> Option<(String, u64)> {
        let mut locks = self.locks.borrow_mut();
        let lock = locks.get_mut(name)?;
        lock.count = lock.count.saturating_sub(1);
        if lock.count > 0 {
            return None;
        }
        locks.remove_entry(name).map(|(name, lock)| (name, lock.token))
    }

    /// Forgets all locks. Returns the number of acquisitions, and the names and tokens to delete.
    pub fn leave_all(&self) -> (u64, Vec<(String, u64)>) {
        let locks = self.locks.take();
        let count = locks.values().map(|lock| lock.count).sum();
        (count, locks.into_iter().map(|(name, lock)| (name, lock.token)).collect())
    }

    /// Tells the renewing task that the session has ended.
    pub fn close(&self) {
        self.closed.0.send(());
    }

    fn trusted_until(&self) -> Option<Time> {
        self.locks.borrow().values().filter(|lock| lock.count > 0).map(|lock| lock.trusted_until).min()
    }

    /// Whether the session can rely on all its locks. If not, this closes its connection.
    pub fn verify(&self) -> bool {
        if self.trusted_until().is_some_and(|until| until <= self.handle.now()) {
            self.lose("could not be renewed in time");
        }
        !self.is_lost.get()
    }

    fn lose(&self, reason: &str) {
        if !self.is_lost.replace(true) {
            let number = self.presence.number();
            self.handle.log(
                Severity::Warning,
                format_args!("closing connection {number}: one of its user locks {reason}"),
            );
            self.presence.end();
        }
    }

    /// Extends all leases, and publishes [`Leases::wait`].
    pub async fn renew(&self, rows: &LockRows) {
        let held: Vec<(String, u64)> = (self.locks.borrow().iter())
            .filter(|(_, lock)| lock.count > 0)
            .map(|(name, lock)| (name.clone(), lock.token))
            .collect();
        let (wait, sent, length) = (self.wait.borrow().clone(), self.handle.now(), self.length.get());
        let results = rows.renew(&held, wait.as_ref(), length).await;
        self.record_latency(sent);
        for ((name, token), result) in held.iter().zip(results) {
            let mut locks = self.locks.borrow_mut();
            // The session may have released it meanwhile.
            let Some(lock) = locks.get_mut(name).filter(|lock| lock.token == *token) else { continue };
            match result {
                Ok(true) => lock.trusted_until = lock.trusted_until.max(sent + (length - MARGIN)),
                Ok(false) => self.lose("has expired or was deleted"),
                Err(error) => {
                    self.handle.log(Severity::Debug, format_args!("cannot renew user lock '{name}': {error}"))
                }
            }
        }
    }

    /// Renews the locks for as long as there are any, and releases them when the session ends.
    async fn keep(self: Rc<Leases>, rows: LockRows) {
        let renewing = async {
            let mut due = self.handle.now() + RENEW_EVERY;
            loop {
                self.handle.sleep_until(self.trusted_until().map_or(due, |until| until.min(due))).await;
                if !self.verify() {
                    // The other locks are released only once the session's work has stopped.
                    std::future::pending::<()>().await;
                }
                if self.count() == 0 {
                    return;
                }
                due = self.handle.now() + RENEW_EVERY;
                if let Some(until) = self.trusted_until() {
                    self.handle.timeout(until.since(self.handle.now()), self.renew(&rows)).await;
                }
            }
        };
        match first(self.closed.1.receive(), renewing).await {
            Either::Left(_) => rows.release(&self.leave_all().1).await,
            Either::Right(()) => self.is_renewing.set(false),
        }
    }
}
