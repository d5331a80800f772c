//! FLUSHDB, FLUSHALL and SWAPDB.

use twofold_cluster_client::{
    query::Streams,
    request::{Answer, Operations, Request},
    scan,
};
use twofold_proto::{
    catalog::redefine::Redefinition, error::ErrorCode, message::CatalogChange, operation::LockMode,
};
use twofold_redis::{
    fault::Fault,
    layout::{DATABASES, heads_name},
    resp::Output,
    spec::Command,
};

use super::{STEP_KEYS, walk};
use crate::{
    Engine, Stop, Transaction,
    multikey::support::{checked, database, int32, is, on_each},
    stop::Retries,
};

/// Runs FLUSHDB, FLUSHALL or SWAPDB outside a transaction, as changes of the catalog.
pub async fn flush(engine: &Engine, db: u8, command: &Command<'_>, out: &mut Output) -> Result<(), Stop> {
    if command.spec.name == "swapdb" {
        let first = int32(command.args[1]).map_err(|_| Fault::reply("ERR invalid first DB index"))?;
        let second = int32(command.args[2]).map_err(|_| Fault::reply("ERR invalid second DB index"))?;
        swap(engine, database(first)?, database(second)?).await?;
    } else {
        for db in flushed(engine, db, command)? {
            // The sweeper frees the pages. Truncating them as well would lose those of keys written in between.
            let name = engine.database(db).await?.heads.name.clone();
            change(engine, CatalogChange::TruncateTable(name)).await?;
        }
    }
    out.ok();
    Ok(())
}

/// Runs FLUSHDB or FLUSHALL in a transaction, by deleting every key.
pub(crate) async fn delete_all(
    tx: &mut Transaction<'_>,
    db: u8,
    command: &Command<'_>,
    out: &mut Output,
) -> Result<(), Stop> {
    let engine = tx.engine();
    for db in flushed(engine, db, command)? {
        // Otherwise a key could be created behind the scan.
        let mut locks = scan::locks(&tx.database(db).await?.heads, None);
        locks.iter_mut().for_each(|lock| lock.lock = LockMode::Exclusive);
        tx.statement(Operations::encode(locks)).await?;
        let mut walk = walk(tx, db, 0, STEP_KEYS).await?;
        while walk.position() < Streams::END {
            let names: Vec<_> = walk.next().await?.into_iter().map(|key| key.name).collect();
            for reply in on_each(tx, db, "del", &names).await? {
                checked(reply)?;
            }
        }
    }
    out.ok();
    Ok(())
}

/// The databases that a command empties. Memory is always freed in the background, so SYNC and ASYNC look the same to clients.
fn flushed(engine: &Engine, db: u8, command: &Command<'_>) -> Result<Vec<u8>, Fault> {
    match command.args[1..] {
        [] => {}
        [mode] if is(mode, "sync") || is(mode, "async") => {}
        _ => return Err(Fault::SYNTAX),
    }
    let is_included =
        |other| command.spec.name == "flushall" && engine.cluster().table(&heads_name(other)).is_some();
    Ok((0..DATABASES).filter(|&other| other == db || is_included(other)).collect())
}

async fn swap(engine: &Engine, first: u8, second: u8) -> Result<(), Stop> {
    if first == second {
        return Ok(());
    }
    let mut retries = Retries::default();
    loop {
        let (a, b) = (engine.database(first).await?, engine.database(second).await?);
        let renames =
            [(&a.heads, &b.heads), (&b.heads, &a.heads), (&a.pages, &b.pages), (&b.pages, &a.pages)];
        let tables =
            renames.map(|(table, other)| Redefinition::rename(table.table(), other.name.clone())).into();
        match change(engine, CatalogChange::Redefine { tables, views: Vec::new() }).await {
            Err(stop) if stop.code() == Some(ErrorCode::TableChanged) => {
                retries.after(engine.cluster(), stop).await?
            }
            result => return result,
        }
    }
}

async fn change(engine: &Engine, change: CatalogChange) -> Result<(), Stop> {
    match engine.cluster().submit(Request::Change(change.into())).await {
        Answer::Failed(failure) => Err(failure.into()),
        _ => Ok(()),
    }
}
