//! Commands on a whole database. Those that read it scan the committed head rows without locks, and replace the keys that
//! their own transaction has written.

mod flush;
mod snapshot;
pub(crate) mod walk;

use std::collections::BTreeMap;

use twofold_cluster_client::query::{QuerySource, Streams};
use twofold_proto::{message::ALL_TAGS, time::ClusterTime};
use twofold_redis::{fault::Fault, glob, number, resp::Output, value::KeyType};

pub(super) use self::flush::delete_all;
pub use self::flush::flush;
pub use self::snapshot::Dump;
use self::walk::{Heads, Key, Walk, count_live, count_rows};
use super::{
    Stop, Transaction,
    multikey::support::{Budget, is, kind, on_each, pause},
};

/// A larger COUNT of SCAN is reduced to this.
const COUNT_MAX: u32 = 10_000;
/// Keys in a step of KEYS and of a transactional flush.
const STEP_KEYS: u32 = 1024;
/// RANDOMKEY chooses among this many neighbours, because the gaps between positions vary widely.
const CANDIDATES: u32 = 16;
/// Steps of pattern matching between pauses. A single key may take no more.
const MATCH_STEPS: usize = 16 << 20;

/// The current type of each key that the transaction may have changed.
async fn own_keys(tx: &mut Transaction<'_>, db: u8) -> Result<BTreeMap<Vec<u8>, Option<KeyType>>, Stop> {
    let keys = tx.written(db);
    let types = on_each(tx, db, "type", &keys).await?;
    keys.into_iter().zip(types).map(|(key, reply)| Ok((key, kind(reply)?))).collect()
}

async fn heads<'e>(tx: &mut Transaction<'e>, db: u8) -> Result<Heads<'e>, Stop> {
    let schema = tx.database(db).await?.heads.clone();
    Ok(Heads { cluster: tx.engine().cluster(), schema, now: ClusterTime(tx.now()), snapshot: None })
}

async fn walk<'e>(tx: &mut Transaction<'e>, db: u8, from: u64, step: u32) -> Result<Walk<'e>, Stop> {
    let (heads, own) = (heads(tx, db).await?, own_keys(tx, db).await?);
    Walk::new(&heads, own, from, step)
}

pub(super) async fn dbsize(tx: &mut Transaction<'_>, db: u8, out: &mut Output) -> Result<(), Stop> {
    let (heads, own) = (heads(tx, db).await?, own_keys(tx, db).await?);
    let present = own.values().flatten().count() as u64;
    let replaced = count_rows(&heads, QuerySource::Keys(own.into_keys().collect())).await?;
    out.count(count_live(&heads).await?.saturating_sub(replaced) + present);
    Ok(())
}

pub(super) async fn scan(
    tx: &mut Transaction<'_>,
    db: u8,
    args: &[&[u8]],
    out: &mut Output,
) -> Result<(), Stop> {
    let cursor = number::cursor(args[1])?;
    let (mut count, mut pattern, mut type_name) = (10, &b"*"[..], None);
    for option in args[2..].chunks(2) {
        match *option {
            [word, value] if is(word, "match") => pattern = value,
            [word, value] if is(word, "type") => type_name = Some(value),
            [word, value] if is(word, "count") => match number::integer(value)? {
                ..=0 => return Err(Fault::SYNTAX.into()),
                wanted => count = wanted.min(COUNT_MAX.into()) as u32,
            },
            _ => return Err(Fault::SYNTAX.into()),
        }
    }
    let mut walk = walk(tx, db, cursor, count).await?;
    let mut found = walk.next().await?;
    found.retain(|key| type_name.is_none_or(|name| key.kind.is_some_and(|kind| is(name, kind.name()))));
    let found = matching(tx, found, pattern).await?;
    let next = if walk.position() == Streams::END { 0 } else { walk.position() };
    out.array(2);
    out.bulk(next.to_string().as_bytes());
    out.bulks(&found);
    Ok(())
}

pub(super) async fn keys(
    tx: &mut Transaction<'_>,
    db: u8,
    pattern: &[u8],
    out: &mut Output,
) -> Result<(), Stop> {
    let mut walk = walk(tx, db, 0, STEP_KEYS).await?;
    let (mut found, mut budget) = (Vec::new(), Budget::new(tx));
    while walk.position() < Streams::END {
        for name in matching(tx, walk.next().await?, pattern).await? {
            budget.hold(&name)?;
            found.push(name);
        }
    }
    out.bulks(&found);
    Ok(())
}

pub(super) async fn random_key(tx: &mut Transaction<'_>, db: u8, out: &mut Output) -> Result<(), Stop> {
    let engine = tx.engine();
    let start = engine.random() % (u64::from(engine.cluster().partitions().max(1)) * ALL_TAGS);
    let mut found = walk(tx, db, start, CANDIDATES).await?.next().await?;
    if found.len() < CANDIDATES as usize {
        let first = walk(tx, db, 0, CANDIDATES).await?.next().await?;
        found.extend(first.into_iter().filter(|key| key.position < start));
    }
    let chosen = (engine.random() as usize).checked_rem(found.len());
    out.optional(chosen.map(|at| &found[at].name[..]));
    Ok(())
}

async fn matching(tx: &Transaction<'_>, keys: Vec<Key>, pattern: &[u8]) -> Result<Vec<Vec<u8>>, Fault> {
    let (mut names, mut steps) = (Vec::new(), 0);
    for key in keys {
        let mut left = MATCH_STEPS;
        let matches = glob::matches_within(pattern, &key.name, &mut left);
        if matches.ok_or_else(|| Fault::reply("ERR the pattern takes too long to match"))? {
            names.push(key.name);
        }
        steps += MATCH_STEPS - left;
        if steps >= MATCH_STEPS {
            steps = 0;
            pause(tx).await;
        }
    }
    Ok(names)
}
