//! The task that owns this process's subscriptions and reads its inbox.
//!
//! If a message may have been lost, it disconnects all subscribers. A subscriber therefore never sees a gap.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, sleep, sleep_until},
};
use twofold_apinode_common::lock;
use twofold_redis::{
    fault::Fault,
    layout::INTERNAL,
    request::{Parser, Request},
    value::KeyType,
};
use twofold_redis_engine::{Engine, Stop};

use super::{
    Kind, MATCH_STEPS, Store,
    mailbox::{Message, Requires},
    matches, may_be_keyspace,
    registry::{Node, RENEWAL_INTERVAL, TAKE_CHUNKS},
};
use crate::{
    clients::{Client, Signal},
    stats::Stats,
};

const COUNTS_PER_WRITE: usize = 1024;
const RETRY_WAIT: Duration = Duration::from_millis(100);

/// Subscriptions that a client adds or removes.
pub(super) struct Change {
    pub client: Arc<Client>,
    pub kind: Kind,
    pub names: Vec<Vec<u8>>,
    pub subscribes: bool,
}

type Pending = (Change, oneshot::Sender<Result<(), Fault>>);

#[derive(Default)]
pub(crate) struct Broker {
    /// At most one for each connection.
    pending: Mutex<Vec<Pending>>,
    wake: Notify,
    /// Indexed by [`Kind`].
    subscribers: Mutex<[Subscribers; 3]>,
}

impl Broker {
    /// Returns once publishers see the change, and the messages published before the call are in their mailboxes.
    pub(super) async fn apply(&self, change: Change) -> Result<(), Fault> {
        let (done, result) = oneshot::channel();
        lock(&self.pending).push((change, done));
        self.wake.notify_one();
        result.await.unwrap_or(Err(Fault::reply("ERR this API node is stopping")))
    }

    /// Runs forever. It sends no request while the process has no subscribers.
    pub async fn run(&self, engine: &Engine, stats: &Stats) {
        loop {
            self.wake.notified().await;
            let mut changes = self.take_pending();
            let result = match changes.iter().any(|(change, _)| change.subscribes) {
                true => self.run_registered(engine, stats, &mut changes).await,
                false => Ok(()),
            };
            complete(&mut changes, &result.map_err(|stop| Fault::reply(stop.text())));
        }
    }

    /// Sends a keyspace notification of a database to this process's subscribers.
    pub fn notify(&self, db: u8, channel: &[u8], payload: &[u8], stats: &Stats) {
        let [channels, patterns, _] = &*lock(&self.subscribers);
        let mut steps = MATCH_STEPS;
        deliver(channels, &[b"message", channel, payload], Requires::Database(db), stats);
        for pattern in patterns.keys().filter(|pattern| matches(pattern, channel, &mut steps) == Ok(true)) {
            deliver(patterns, &[b"pmessage", pattern, channel, payload], Requires::Database(db), stats);
        }
    }

    /// Disconnects the subscribers that may have missed keyspace notifications.
    pub fn disconnect_keyspace_subscribers(&self) {
        for (kind, subscribers) in Kind::ALL.into_iter().zip(&*lock(&self.subscribers)) {
            let clients = subscribers
                .iter()
                .filter(|(name, _)| may_be_keyspace(kind, name))
                .flat_map(|(_, clients)| clients.values());
            clients.for_each(|client| client.signal(Signal::Close));
        }
    }

    fn take_pending(&self) -> Vec<Pending> {
        std::mem::take(&mut lock(&self.pending))
    }

    async fn run_registered(
        &self,
        engine: &Engine,
        stats: &Stats,
        changes: &mut Vec<Pending>,
    ) -> Result<(), Stop> {
        let node = Store::Autocommit(engine).register().await?;
        let mut registration = Registration {
            engine,
            stats,
            node: &node,
            renewal: Instant::now() + RENEWAL_INTERVAL,
            subscribers: &self.subscribers,
            partial: Vec::new(),
            parser: Parser::default(),
        };
        let result = registration.serve(self, changes).await;
        if let Err(stop) = &result {
            tracing::warn!(
                "Redis: disconnecting all subscribers, because messages may be lost: {}",
                stop.text()
            );
            let subscribers = std::mem::take(&mut *lock(&self.subscribers));
            let clients = subscribers.iter().flat_map(BTreeMap::values).flat_map(BTreeMap::values);
            clients.for_each(|client| client.signal(Signal::Close));
        }
        // If this fails, the lease expires.
        let _ = Store::Autocommit(engine).unregister(&node).await;
        result
    }
}

fn complete(changes: &mut Vec<Pending>, result: &Result<(), Fault>) {
    for (_, done) in changes.drain(..) {
        // The receiver is gone only when its thread stops.
        let _ = done.send(result.clone());
    }
}

/// The clients of each channel or pattern, by their IDs.
type Subscribers = BTreeMap<Vec<u8>, BTreeMap<u64, Arc<Client>>>;

struct Registration<'r> {
    engine: &'r Engine,
    stats: &'r Stats,
    node: &'r Node,
    renewal: Instant,
    subscribers: &'r Mutex<[Subscribers; 3]>,
    /// The start of a message whose other chunks are still in the inbox.
    partial: Vec<u8>,
    parser: Parser,
}

impl Registration<'_> {
    /// Returns when a renewal is due and no subscriber is left.
    async fn serve(&mut self, broker: &Broker, changes: &mut Vec<Pending>) -> Result<(), Stop> {
        let (engine, node) = (self.engine, self.node);
        let poll_inbox = || engine.wait_for(INTERNAL, &node.inbox, KeyType::List);
        let mut poll = Box::pin(poll_inbox());
        loop {
            if !changes.is_empty() {
                self.drain().await?;
                self.apply(changes).await?;
                complete(changes, &Ok(()));
            }
            tokio::select! {
                () = broker.wake.notified() => *changes = broker.take_pending(),
                () = sleep_until(self.renewal) => {
                    if lock(self.subscribers).iter().all(BTreeMap::is_empty) {
                        return Ok(());
                    }
                    self.renew().await?;
                }
                has_messages = &mut poll => {
                    poll.set(poll_inbox());
                    if has_messages.is_err() {
                        sleep(RETRY_WAIT).await;
                    }
                    if has_messages.unwrap_or(true) {
                        self.drain().await?;
                    }
                }
            }
        }
    }

    async fn renew(&mut self) -> Result<(), Stop> {
        self.renewal = Instant::now() + RENEWAL_INTERVAL;
        match Store::Autocommit(self.engine).renew(self.node).await? {
            true => Ok(()),
            false => {
                Err(Fault::reply("ERR this API node's subscription lease expired, or its inbox overflowed")
                    .into())
            }
        }
    }

    async fn apply(&mut self, changes: &[Pending]) -> Result<(), Stop> {
        let mut counts = Vec::new();
        for (Change { client, kind, names, subscribes }, _) in changes {
            let subscribers = &mut lock(self.subscribers)[*kind as usize];
            for name in names {
                let clients = subscribers.entry(name.clone()).or_default();
                match subscribes {
                    true => clients.insert(client.id, client.clone()),
                    false => clients.remove(&client.id),
                };
                counts.push((*kind, name.as_slice(), clients.len()));
                if clients.is_empty() {
                    subscribers.remove(name);
                }
            }
        }
        for counts in counts.chunks(COUNTS_PER_WRITE) {
            self.renew_if_due().await?;
            Store::Autocommit(self.engine).set_counts(self.node, counts).await?;
        }
        Ok(())
    }

    async fn renew_if_due(&mut self) -> Result<(), Stop> {
        if Instant::now() < self.renewal { Ok(()) } else { self.renew().await }
    }

    /// Delivers at least the messages that are in the inbox now.
    async fn drain(&mut self) -> Result<(), Stop> {
        let mut remaining = None;
        while remaining != Some(0) {
            self.renew_if_due().await?;
            let mut store = Store::Autocommit(self.engine);
            let taken = store.take(self.node, &mut self.partial).await?;
            self.deliver_complete()?;
            remaining = Some(match remaining {
                _ if taken < TAKE_CHUNKS => 0,
                Some(remaining) => u64::saturating_sub(remaining, taken),
                None => store.backlog(self.node).await?,
            });
        }
        Ok(())
    }

    fn deliver_complete(&mut self) -> Result<(), Fault> {
        let mut consumed = 0;
        while let Some((request, length)) =
            self.parser.parse(&self.partial[consumed..], true).map_err(|_| Fault::Corrupt)?
        {
            let Request::Borrowed(words) = request else { return Err(Fault::Corrupt) };
            let [tag, channel, payload, patterns @ ..] = &words[..] else { return Err(Fault::Corrupt) };
            self.deliver(if tag == b"smessage" { Kind::Shard } else { Kind::Channel }, &words[..3]);
            for pattern in patterns {
                self.deliver(Kind::Pattern, &[b"pmessage", pattern, channel, payload]);
            }
            consumed += length;
        }
        self.partial.drain(..consumed);
        Ok(())
    }

    fn deliver(&self, kind: Kind, words: &[&[u8]]) {
        deliver(&lock(self.subscribers)[kind as usize], words, Requires::Channels, self.stats);
    }
}

/// Sends a message to the subscribers of the name in its second word.
fn deliver(subscribers: &Subscribers, words: &[&[u8]], requires: Requires, stats: &Stats) {
    if let Some(clients) = subscribers.get(words[1]) {
        let message = Message::new(words, requires, clients.len());
        clients.values().for_each(|client| client.deliver(&message, stats));
    }
}
