//! Connections that write more to a cache database than fits in memory, and check what eviction leaves.

use std::{ops::Range, rc::Rc};

use twofold_cluster_client::request::Request;
use twofold_proto::{
    catalog::{Table, TableComment, eviction::EVICT_LRU},
    error::ErrorCode,
    message::CatalogChange,
};
use twofold_redis::{
    layout,
    resp::{Output, Protocol, Reply},
};
use twofold_redis_engine::Engine;

use super::{
    CONNECTIONS,
    connection::{Connection, command, is_refusal, replies},
    oracle::Call,
};

/// The database whose keys may be evicted.
pub const DB: u8 = 2;
/// The `data_memory` of a scenario with a cache.
pub const MEMORY: u64 = 4 << 20;
/// The mark of a write that failed for lack of memory.
pub const REFUSED: &str = "a cache refused a write";

/// A list whose only write was acknowledged.
struct Written {
    db: u8,
    /// Names its key.
    group: usize,
    elements: Range<i64>,
    /// The system restarts before the write. A later one may undo the write or the eviction.
    restarts: u64,
    is_evicted: bool,
}

impl Connection {
    pub async fn use_cache(mut self) {
        let (shared, mut written) = (self.shared.clone(), Vec::<Written>::new());
        for group in (self.number..).step_by(CONNECTIONS) {
            if shared.is_ending.get() {
                break;
            }
            let engine = shared.engine(self.client).await;
            if engine.existing(DB).is_none() {
                create(&engine).await;
            } else if written.is_empty() || !self.random.one_in(3) {
                written.extend(self.write(&engine, group).await);
            } else {
                let at = self.random.below(written.len() as u64) as usize;
                self.read(&engine, &mut written[at]).await;
            }
            self.pause(40).await;
        }
    }

    /// The reply, unless a fault has kept the command from running or has left it in doubt.
    async fn run(&self, engine: &Rc<Engine>, db: u8, words: &[String]) -> Option<Reply> {
        let mut out = Output::new(Protocol::Resp2);
        if let Err(stop) = engine.run(db, &[command(words)], &mut out).await {
            assert!(stop.is_in_doubt(), "{stop:?} ended a pipeline");
        }
        match replies(&out.bytes).pop()? {
            Reply::Error(text) if text.starts_with(&format!("OOM TF-{}", ErrorCode::TableFull as u16)) => {
                self.shared.mark(REFUSED);
            }
            Reply::Error(text) => assert!(is_refusal(&text), "{} got {text}", words[0]),
            reply => {
                self.shared.record.borrow_mut().finished += 1;
                return Some(reply);
            }
        }
        None
    }

    async fn write(&mut self, engine: &Rc<Engine>, group: usize) -> Option<Written> {
        // The first goes to an ordinary database, and the second fits in its head row.
        let shapes = [(0, 1, 20), (DB, 1, 3000), (DB, 12, 2000), (DB, 12, 4000), (DB, 100, 100)];
        let (db, count, bytes) = *self.random.pick(&shapes);
        let (first, restarts) = (group as i64 * 1000, self.shared.restarts.get());
        let elements = first..first + count;
        self.shared.cached_bytes.update(|total| total + count as u64 * bytes as u64);
        let reply = self.run(engine, db, &Call::Push(0, elements.clone(), bytes).words(group)).await?;
        assert_eq!(reply, Reply::Integer(count), "key {group} was written twice");
        Some(Written { db, group, elements, restarts, is_evicted: false })
    }

    async fn read(&self, engine: &Rc<Engine>, written: &mut Written) {
        let Written { db, group, .. } = *written;
        let Some(reply) = self.run(engine, db, &Call::Elements(0).words(group)).await else { return };
        let is_durable = self.shared.restarts.get() == written.restarts;
        if reply != Reply::Array(Vec::new()) {
            assert_eq!(
                reply,
                Reply::Array(written.elements.clone().map(Reply::Integer).collect()),
                "key {group}"
            );
            assert!(!(is_durable && written.is_evicted), "key {group} is back after its eviction");
        } else if is_durable {
            assert_eq!(db, DB, "key {group} is missing from an ordinary database");
            assert!(
                self.shared.cached_bytes.get() > MEMORY / 4,
                "key {group} was evicted from a small cache"
            );
            written.is_evicted = true;
            self.shared.mark("an evicted key was read");
        }
    }
}

/// Creates the cache's tables. The caller repeats this until they exist.
async fn create(engine: &Engine) {
    for table in
        [layout::pages_table(DB), Table { comment: TableComment::new(EVICT_LRU), ..layout::heads_table(DB) }]
    {
        if engine.cluster().table(&table.name).is_none() {
            engine.cluster().submit(Request::Change(CatalogChange::CreateTable(table).into())).await;
        }
    }
}
