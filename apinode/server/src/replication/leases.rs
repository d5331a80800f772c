//! Takes and renews the leases of links. A link's thread can be busy with one row for longer than a lease lasts, so another does this.

use std::{cell::OnceCell, time::Duration};

use tokio::{
    sync::{mpsc, watch},
    task::spawn_local,
    time::sleep,
};
use twofold_client_driver::{
    connect::{Connect, connect},
    handle::Handle,
};
use twofold_runtime::{Metrics, thread};
use twofold_stream::replication::election::{self, Candidate};

/// How often a lease is renewed or tried.
const INTERVAL: Duration = Duration::from_millis(500);

/// The name of a lease, and where to report that it is held.
type Wish = (String, watch::Sender<bool>);

pub(super) struct Leases {
    candidate: Candidate,
    /// The client of the links' thread.
    handle: Handle,
    /// Makes a client for the other thread. Without it, the links' own thread renews their leases.
    connect: Option<Connect>,
    /// That thread starts with the first link, so that a node without links has no further connections.
    wishes: OnceCell<Option<mpsc::UnboundedSender<Wish>>>,
}

impl Leases {
    pub fn new(candidate: Candidate, handle: Handle, connect: Option<Connect>) -> Leases {
        Leases { candidate, handle, connect, wishes: OnceCell::new() }
    }

    /// Competes for a lease until the result is dropped. It becomes true when the lease is won, and is closed when it is lost.
    pub fn compete(&self, name: &str) -> watch::Receiver<bool> {
        let (is_held, result) = watch::channel(false);
        match self.wishes.get_or_init(|| self.start_thread()) {
            Some(wishes) => _ = wishes.send((name.into(), is_held)),
            None => _ = spawn_local(hold(self.handle.clone(), self.candidate, (name.into(), is_held))),
        }
        result
    }

    fn start_thread(&self) -> Option<mpsc::UnboundedSender<Wish>> {
        let (own, candidate, (sender, mut wishes)) =
            (self.connect.clone()?, self.candidate, mpsc::unbounded_channel());
        let started = thread::spawn("leases", move || async move {
            // It serves no requests, so its metrics would only dilute those of the other threads.
            let (driver, handle) = connect(own, Metrics::new().driver("leases"));
            spawn_local(driver.run());
            while let Some(wish) = wishes.recv().await {
                spawn_local(hold(handle.clone(), candidate, wish));
            }
        });
        started
            .inspect_err(|error| tracing::warn!("cannot start a thread for the leases of links: {error}"))
            .ok()
            .map(|_| sender)
    }
}

async fn hold(handle: Handle, candidate: Candidate, (name, is_held): Wish) {
    let compete = async {
        while election::take(&handle, &name, candidate).await != Ok(true) {
            sleep(INTERVAL).await;
        }
        is_held.send_replace(true);
        while election::take(&handle, &name, candidate).await != Ok(false) {
            sleep(INTERVAL).await;
        }
    };
    tokio::select! {
        () = compete => {}
        () = is_held.closed() => {}
    }
}
