//! Follows the change stream for keyspace notifications and client tracking, while this API node needs either.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{Notify, watch},
    task::yield_now,
    time::{sleep, timeout},
};
use twofold_apinode_common::auth::tokens::random;
use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Epoch, TableId},
    message::Catalog,
    operation::change::{RowChange, row_changes},
};
use twofold_redis::{
    event::Note,
    layout::{INTERNAL, database_of},
    rdb::Format,
};
use twofold_redis_engine::{Hooks, Stop};
use twofold_stream::{Event, Feed, Position, Start, feed};

use super::{
    Server, Thread,
    cluster::CLIENT_ID,
    stats::{Counter, Stats},
};

/// How long a command waits for the stream.
const PATIENCE: Duration = Duration::from_secs(10);
const RETRY_WAIT: Duration = Duration::from_secs(1);

pub(super) struct Changes {
    /// The position through which changes have been reported; `None` while the stream is closed.
    progress: watch::Sender<Option<Position>>,
    /// The number of [`Demand`]s.
    demands: Arc<AtomicUsize>,
    wake: Notify,
    /// Marks the writes that this node has reported to its tracking clients itself. It is never 0.
    origin: AtomicU32,
}

/// Keeps the stream open.
pub(super) struct Demand(Arc<AtomicUsize>);

impl Drop for Demand {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

fn new_origin() -> u32 {
    u32::from_le_bytes(random()).max(1)
}

fn user_database(name: &str) -> Option<u8> {
    database_of(name).filter(|&db| db != INTERNAL)
}

impl Default for Changes {
    fn default() -> Changes {
        let (progress, demands, wake) = Default::default();
        Changes { progress, demands, wake, origin: new_origin().into() }
    }
}

impl Changes {
    #[inline]
    fn is_needed(&self, server: &Server) -> bool {
        self.demands.load(Ordering::SeqCst) > 0 || server.settings.notifications().is_enabled()
    }

    pub fn is_open(&self) -> bool {
        self.progress.borrow().is_some()
    }

    /// Opens the stream if it has become necessary.
    pub fn reconsider(&self) {
        self.wake.notify_one();
    }

    /// Returns once every later change will be reported.
    pub async fn demand(&self) -> Result<Demand, Stop> {
        self.demands.fetch_add(1, Ordering::SeqCst);
        let demand = Demand(self.demands.clone());
        self.reconsider();
        self.wait_for(Epoch::default(), 0).await.map(|()| demand)
    }

    /// Returns once the changes that have been acknowledged so far are reported.
    pub async fn catch_up(&self, thread: &Thread) -> Result<(), Stop> {
        let _demand = self.demand().await?;
        let head = feed::head(&thread.handle).await?;
        // A schema change can appear in a later epoch than its reply.
        self.wait_for(head.epoch, head.catalog).await
    }

    async fn wait_for(&self, epoch: Epoch, catalog: u64) -> Result<(), Stop> {
        let is_reached = |at: Position| at.epoch >= epoch && at.catalog >= catalog;
        let mut progress = self.progress.subscribe();
        match timeout(PATIENCE, progress.wait_for(|progress| progress.is_some_and(is_reached))).await {
            Ok(Ok(_)) => Ok(()),
            _ => {
                Err(Error::new(ErrorCode::Overloaded, "this API node cannot follow the change stream").into())
            }
        }
    }

    /// Runs forever.
    pub async fn run(&self, thread: &Thread) {
        loop {
            while !self.is_needed(&thread.server) {
                self.wake.notified().await;
            }
            let Err(error) = self.follow(thread).await else { continue };
            if self.progress.send_replace(None).is_some() {
                tracing::warn!(
                    "Redis: disconnecting the clients that track keys or get keyspace notifications: {error}"
                );
                thread.server.tracking.disconnect_all();
                thread.server.broker.disconnect_keyspace_subscribers();
            }
            sleep(RETRY_WAIT).await;
        }
    }

    /// Returns when the stream is no longer needed.
    async fn follow(&self, thread: &Thread) -> Result<(), Error> {
        let heads = |catalog: &Catalog| {
            catalog
                .tables
                .iter()
                .filter(|table| user_database(&table.name).is_some())
                .map(|table| table.id)
                .collect()
        };
        let mut feed = Feed::open(thread.handle.clone(), Start::Now, Box::new(heads)).await?;
        feed.has_before_images = true;
        let (server, mut databases, mut latest) =
            (&thread.server, BTreeMap::<TableId, u8>::new(), feed.position().epoch);
        self.progress.send_replace(Some(feed.position()));
        loop {
            match feed.next().await? {
                Event::Schema { delta, .. } => {
                    let before = databases.clone();
                    databases.retain(|id, _| {
                        !delta.removed.contains(id) && delta.tables.iter().all(|entry| entry.table.id != *id)
                    });
                    databases.extend(
                        delta
                            .tables
                            .iter()
                            .filter_map(|entry| Some((entry.table.id, user_database(&entry.table.name)?))),
                    );
                    // A database was flushed or swapped.
                    if before.iter().any(|(id, db)| databases.get(id) != Some(db)) {
                        server.tracking.invalidate_all(&thread.stats);
                    }
                }
                Event::Changes { rows, .. } => {
                    for change in row_changes(&rows) {
                        let change = change?;
                        databases.get(&change.image.table).inspect(|&&db| self.report(thread, db, &change));
                    }
                    yield_now().await;
                }
                Event::Checkpoint { position, .. } => {
                    // Clients may have read writes that a restart of the cluster has undone.
                    if std::mem::replace(&mut latest, position.epoch).restart() != latest.restart() {
                        server.tracking.invalidate_all(&thread.stats);
                    }
                    // A new demand either is counted here, or finds the stream closed.
                    self.progress
                        .send_modify(|progress| *progress = self.is_needed(server).then_some(position));
                    if self.progress.borrow().is_none() {
                        return Ok(());
                    }
                }
                Event::Copy(_) | Event::Applied { .. } => {}
            }
        }
    }

    fn report(&self, thread: &Thread, db: u8, change: &RowChange<'_>) {
        let (server, key, note) = (&thread.server, change.image.key, Note::parse(change.notes.key_values));
        if note.is_none_or(|note| note.origin != self.origin.load(Ordering::SeqCst)) {
            server.tracking.invalidate(db, key, None, &thread.stats);
        }
        let wanted = server.settings.notifications();
        for event in note.into_iter().flat_map(Note::events).filter(|event| wanted.has(event.class())) {
            let name = event.name().as_bytes();
            for (letter, kind, subject, payload) in
                [('K', "keyspace", key, name), ('E', "keyevent", name, key)]
            {
                if wanted.has(letter) {
                    server.broker.notify(
                        db,
                        &[format!("__{kind}@{db}__:").as_bytes(), subject].concat(),
                        payload,
                        &thread.stats,
                    );
                }
            }
        }
    }
}

/// Connects a thread's engine to the server.
pub(super) struct EngineHooks(pub Arc<Server>, pub Arc<Stats>);

impl Hooks for EngineHooks {
    fn origin(&self) -> Option<u32> {
        self.0.changes.is_needed(&self.0).then(|| self.0.changes.origin.load(Ordering::Relaxed))
    }

    fn orders_by_key(&self) -> bool {
        self.0.settings.orders_by_key()
    }

    fn rdb_format(&self) -> Format {
        self.0.settings.rdb_format()
    }

    fn count_reads(&self, reads: usize, misses: usize) {
        self.1.add(Counter::Reads, reads);
        if misses > 0 {
            self.1.add(Counter::Misses, misses);
        }
    }

    fn written(&self, db: u8, key: &[u8], is_in_doubt: bool) {
        // A client could read the old value again before the write commits, so the stream must not skip it.
        if is_in_doubt {
            self.0.changes.origin.store(new_origin(), Ordering::SeqCst);
        }
        if self.0.tracking.is_active() {
            self.0.tracking.invalidate(db, key, CLIENT_ID.try_with(|id| *id).ok(), &self.1);
        }
    }
}
