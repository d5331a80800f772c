//! Makes a host's commands wait for its earlier `SUBSCRIBE`.
//!
//! Celery, for one, subscribes on one connection and at once triggers the message on another, without reading the
//! confirmation. That works with Redis, where a subscription takes effect on arrival. Here it takes a few requests.
//!
//! A `SUBSCRIBE` can also wait unread behind an `UNSUBSCRIBE`. Every change therefore holds the barrier until its connection has
//! executed the input that arrived in the meantime.

use std::{
    collections::VecDeque,
    net::IpAddr,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};
use twofold_apinode_common::lock;

/// A stalled subscription must not stop the host's other work. The first one also creates tables.
const WAIT_MAX: Duration = Duration::from_secs(3);

#[derive(Clone)]
struct Hold {
    host: IpAddr,
    deadline: Instant,
    /// The connection releases the hold by dropping the sender.
    released: watch::Receiver<()>,
}

impl Hold {
    fn is_active(&self, now: Instant) -> bool {
        now < self.deadline && self.released.has_changed().is_ok()
    }
}

/// One connection's holds on the barrier, for its latest two reads of input.
#[derive(Default)]
pub(crate) struct Holds {
    current: Option<watch::Sender<()>>,
    previous: Option<watch::Sender<()>>,
}

impl Holds {
    /// Notes that the input of one read has been executed.
    #[inline]
    pub fn advance(&mut self) {
        self.previous = self.current.take();
    }

    #[inline]
    pub fn release(&mut self) {
        *self = Holds::default();
    }
}

#[derive(Default)]
pub(crate) struct Barrier {
    /// Oldest first. Inactive holds are removed when they reach the front.
    holds: Mutex<VecDeque<Hold>>,
    /// Whether `holds` has entries, which spares ordinary commands its lock.
    is_raised: AtomicBool,
}

impl Barrier {
    /// Holds back the commands of `host` on behalf of the connection that has `own`.
    pub(super) fn raise(&self, host: IpAddr, own: &mut Holds) {
        own.current.get_or_insert_with(|| {
            let (sender, released) = watch::channel(());
            self.update(|holds, now| holds.push_back(Hold { host, deadline: now + WAIT_MAX, released }));
            sender
        });
    }

    fn update<T>(&self, change: impl FnOnce(&mut VecDeque<Hold>, Instant) -> T) -> T {
        let (mut holds, now) = (lock(&self.holds), Instant::now());
        while holds.front().is_some_and(|hold| !hold.is_active(now)) {
            holds.pop_front();
        }
        let result = change(&mut holds, now);
        self.is_raised.store(!holds.is_empty(), Ordering::Release);
        result
    }

    #[inline]
    pub fn is_raised(&self) -> bool {
        self.is_raised.load(Ordering::Acquire)
    }

    /// Waits for the holds that `host` has now, and not for later ones.
    pub async fn wait(&self, host: IpAddr) {
        let awaited: Vec<Hold> = self.update(|holds, now| {
            holds.iter().filter(|hold| hold.host == host && hold.is_active(now)).cloned().collect()
        });
        for mut hold in awaited {
            // The commands run in either case.
            let _ = timeout_at(hold.deadline, hold.released.changed()).await;
        }
    }
}
