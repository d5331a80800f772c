//! RENAME, RENAMENX, COPY and MOVE. A value's rows are placed by its key, so all four copy the value.

use std::borrow::Cow;

use twofold_redis::{event::Event, fault::Fault, resp::Output, value::Value};

use super::support::{count, exists, is, parse_database, together};
use crate::{Stop, Transaction};

const SAME_OBJECT: Fault = Fault::Reply(Cow::Borrowed("ERR source and destination objects are the same"));

/// A database and a key in it.
type Location<'a> = (u8, &'a [u8]);

pub(super) async fn rename(
    tx: &mut Transaction<'_>,
    db: u8,
    args: &[&[u8]],
    replaces: bool,
    out: &mut Output,
) -> Result<(), Stop> {
    let (from, to) = (args[1], args[2]);
    let [source, target] = together(tx, db, [&[b"exists", from], &[b"exists", to]]).await?;
    if count(source)? == 0 {
        return Err(Fault::reply("ERR no such key").into());
    }
    let is_renamed = from != to
        && (replaces || count(target)? == 0)
        && duplicate(tx, (db, from), (db, to), true, Event::RenameTo).await?;
    if is_renamed {
        tx.replace(db, from, Value::empty(tx.now()), Event::RenameFrom).await?;
    }
    if replaces {
        out.ok()
    } else {
        out.integer(is_renamed.into())
    }
    Ok(())
}

pub(super) async fn copy(
    tx: &mut Transaction<'_>,
    db: u8,
    args: &[&[u8]],
    out: &mut Output,
) -> Result<(), Stop> {
    let (mut target, mut replaces, mut options) = (db, false, args[3..].iter());
    while let Some(word) = options.next() {
        match word {
            _ if is(word, "replace") => replaces = true,
            _ if is(word, "db") => target = parse_database(options.next().ok_or(Fault::SYNTAX)?)?,
            _ => return Err(Fault::SYNTAX.into()),
        }
    }
    out.integer(duplicate(tx, (db, args[1]), (target, args[2]), replaces, Event::CopyTo).await?.into());
    Ok(())
}

pub(super) async fn move_key(
    tx: &mut Transaction<'_>,
    db: u8,
    args: &[&[u8]],
    out: &mut Output,
) -> Result<(), Stop> {
    let (key, target) = (args[1], parse_database(args[2])?);
    let is_moved = duplicate(tx, (db, key), (target, key), false, Event::MoveTo).await?;
    if is_moved {
        tx.replace(db, key, Value::empty(tx.now()), Event::MoveFrom).await?;
    }
    out.integer(is_moved.into());
    Ok(())
}

/// Copies a value with its expiry. Returns false if there is none, or if the destination is taken.
async fn duplicate(
    tx: &mut Transaction<'_>,
    from: Location<'_>,
    to: Location<'_>,
    replaces: bool,
    event: Event,
) -> Result<bool, Stop> {
    if from == to {
        return Err(SAME_OBJECT.into());
    }
    if from.0 != to.0 {
        tx.lock([(to.0, to.1, true)]).await?;
    }
    if !replaces && exists(tx, to.0, to.1).await? {
        return Ok(false);
    }
    tx.copy(from, to, event).await
}
