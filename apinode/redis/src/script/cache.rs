//! Scripts by digest: this API node's cache, and behind it the scripts that SCRIPT LOAD stored in the cluster.
//!
//! The store is used outside the caller's transaction, so no script holds a lock on it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use twofold_redis::{layout::INTERNAL, resp::Reply};
use twofold_redis_engine::{Engine, Stop, Transaction};
use twofold_redis_lua::{lock, source::Script};

/// A hash from digest to text.
const TEXTS: &[u8] = b"scripts:texts";
/// A sorted set of digests, by the time of their last SCRIPT LOAD.
const LOADED: &[u8] = b"scripts:loaded";
/// The sum of the stored scripts' weights.
const WEIGHT: &[u8] = b"scripts:weight";
/// The number of SCRIPT FLUSH commands so far.
const FLUSHES: &[u8] = b"scripts:flushes";

/// The total weight of the store, and of each cache.
const CAPACITY: i64 = 16 << 20;
const FLUSH_CHECK_INTERVAL: Duration = Duration::from_secs(1);

static CACHE: Mutex<Cache> = Mutex::new(Cache::new(Reply::Null));

struct Cache {
    scripts: BTreeMap<String, Arc<Script>>,
    oldest_first: VecDeque<Arc<Script>>,
    weight: i64,
    /// The value of `FLUSHES`, and when it was read.
    flushes: Reply,
    checked: Option<Instant>,
}

impl Cache {
    const fn new(flushes: Reply) -> Cache {
        Cache { scripts: BTreeMap::new(), oldest_first: VecDeque::new(), weight: 0, flushes, checked: None }
    }
}

/// The bytes charged for a script. The minimum bounds the number of scripts.
fn weight(text: &[u8]) -> i64 {
    text.len().max(1024) as i64
}

/// Empties the cache if SCRIPT FLUSH has run on any API node since the last check.
pub(super) async fn refresh(engine: &Engine) -> Result<(), Stop> {
    let flushes = engine.call(INTERNAL, &[b"GET", FLUSHES]).await?;
    let mut cache = lock(&CACHE);
    if cache.flushes != flushes {
        *cache = Cache::new(flushes);
    }
    cache.checked = Some(Instant::now());
    Ok(())
}

pub(super) async fn refresh_if_due(engine: &Engine) -> Result<(), Stop> {
    let due = lock(&CACHE).checked.is_none_or(|checked| checked.elapsed() > FLUSH_CHECK_INTERVAL);
    if due { refresh(engine).await } else { Ok(()) }
}

/// The cached script with the same digest, which knows how its earlier runs went, or else this one.
pub(super) fn known(script: Script) -> Arc<Script> {
    lock(&CACHE).scripts.get(&script.sha).cloned().unwrap_or_else(|| Arc::new(script))
}

pub(super) fn remember(script: &Arc<Script>) {
    let mut cache = lock(&CACHE);
    if cache.scripts.contains_key(&script.sha) {
        return;
    }
    cache.scripts.insert(script.sha.clone(), script.clone());
    cache.oldest_first.push_back(script.clone());
    cache.weight += weight(&script.text);
    while cache.weight > CAPACITY
        && let Some(oldest) = cache.oldest_first.pop_front()
    {
        cache.scripts.remove(&oldest.sha);
        cache.weight -= weight(&oldest.text);
    }
}

pub(super) async fn find(engine: &Engine, sha: &[u8]) -> Result<Option<Arc<Script>>, Stop> {
    if sha.len() != 40 {
        return Ok(None);
    }
    let sha = String::from_utf8_lossy(sha).to_ascii_lowercase();
    if let Some(script) = lock(&CACHE).scripts.get(&sha) {
        return Ok(Some(script.clone()));
    }
    let text = engine.call(INTERNAL, &[b"HGET", TEXTS, sha.as_bytes()]).await?;
    let script = text.as_bytes().map(Script::parse).transpose()?;
    Ok(script.filter(|script| script.sha == sha).map(Arc::new).inspect(remember))
}

/// Stores a script for all API nodes, and evicts the least recently loaded ones beyond the capacity.
pub(super) async fn store(engine: &Engine, script: &Script) -> Result<(), Stop> {
    let sha = script.sha.as_bytes();
    let insert = async |tx: &mut Transaction<'_>| {
        let now = tx.now().to_string();
        if tx.call(INTERNAL, &[b"ZADD", LOADED, now.as_bytes(), sha]).await?.as_integer() == Some(0) {
            return Ok(());
        }
        tx.call(INTERNAL, &[b"HSET", TEXTS, sha, &script.text]).await?;
        let mut total = add_weight(tx, weight(&script.text)).await?;
        while total > CAPACITY {
            let popped = tx.call(INTERNAL, &[b"ZPOPMIN", LOADED]).await?.into_items();
            let Some(oldest) = popped.first().and_then(Reply::as_bytes) else { break };
            let text = tx.call(INTERNAL, &[b"HGET", TEXTS, oldest]).await?;
            tx.call(INTERNAL, &[b"HDEL", TEXTS, oldest]).await?;
            total = add_weight(tx, -weight(text.as_bytes().unwrap_or_default())).await?;
        }
        Ok(())
    };
    engine.transact(insert).await
}

async fn add_weight(tx: &mut Transaction<'_>, change: i64) -> Result<i64, Stop> {
    let total = tx.call(INTERNAL, &[b"INCRBY", WEIGHT, change.to_string().as_bytes()]).await?;
    Ok(total.as_integer().unwrap_or(0))
}

pub(super) async fn flush(engine: &Engine) -> Result<(), Stop> {
    let clear = async |tx: &mut Transaction<'_>| {
        for key in [LOADED, TEXTS, WEIGHT] {
            tx.call(INTERNAL, &[b"DEL", key]).await?;
        }
        tx.call(INTERNAL, &[b"INCR", FLUSHES]).await
    };
    engine.transact(clear).await?;
    refresh(engine).await
}

/// The number of scripts that this API node has cached.
pub(crate) fn cached_scripts() -> usize {
    lock(&CACHE).scripts.len()
}
