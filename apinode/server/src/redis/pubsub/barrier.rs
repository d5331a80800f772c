//! Makes a host's commands wait for its earlier `SUBSCRIBE`.
//!
//! Celery, for one, subscribes on one connection and at once triggers the message on another, without reading the
//! confirmation. That works with Redis, where a subscription takes effect on arrival. Here it takes a few requests.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{sync::watch, time::timeout};

use crate::auth::lock;

/// A stalled subscription must not stop the host's other work. The first one also creates tables.
const WAIT_MAX: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(in crate::redis) struct Barrier {
    /// The latest unfinished subscription of each host. Subscriptions finish in order, and drop the sender.
    latest: Mutex<BTreeMap<IpAddr, watch::Receiver<()>>>,
    /// Whether `latest` has entries, which spares ordinary commands its lock.
    is_raised: AtomicBool,
}

impl Barrier {
    /// Holds back the commands of `host` until `subscription` finishes.
    pub(super) async fn during<T>(&self, host: IpAddr, subscription: impl Future<Output = T>) -> T {
        let (_sender, receiver) = watch::channel(());
        self.update(|latest| drop(latest.insert(host, receiver.clone())));
        let result = subscription.await;
        self.update(|latest| {
            if latest.get(&host).is_some_and(|latest| latest.same_channel(&receiver)) {
                latest.remove(&host);
            }
        });
        result
    }

    fn update(&self, change: impl FnOnce(&mut BTreeMap<IpAddr, watch::Receiver<()>>)) {
        let mut latest = lock(&self.latest);
        change(&mut latest);
        self.is_raised.store(!latest.is_empty(), Ordering::Release);
    }

    #[inline]
    pub fn is_raised(&self) -> bool {
        self.is_raised.load(Ordering::Acquire)
    }

    pub async fn wait(&self, host: IpAddr) {
        let Some(mut receiver) = lock(&self.latest).get(&host).cloned() else { return };
        // The commands run in either case.
        let _ = timeout(WAIT_MAX, receiver.changed()).await;
    }
}
