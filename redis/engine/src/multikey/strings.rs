//! MSETNX, BITOP, and the union of HyperLogLogs.

use twofold_redis::{fault::Fault, hyperloglog::Registers, resp::Output, spec::Args, value::Value};

use super::support::{Budget, bulk, checked, count, is, on_each, optional, pace, store_result};
use crate::{Stop, Transaction};

/// Bytes of short BITOP sources that are read in one round trip.
const READ_BYTES: usize = 1 << 20;

pub(super) async fn msetnx(
    tx: &mut Transaction<'_>,
    db: u8,
    args: &[&[u8]],
    out: &mut Output,
) -> Result<(), Stop> {
    let (pairs, []) = args[1..].as_chunks::<2>() else {
        return Err(Fault::reply("ERR wrong number of arguments for 'msetnx' command").into());
    };
    let keys: Vec<&[u8]> = pairs.iter().map(|[key, _]| *key).collect();
    let existing: usize =
        on_each(tx, db, "exists", &keys).await?.into_iter().map(count).sum::<Result<_, _>>()?;
    if existing == 0 {
        let writes: Vec<_> =
            pairs.iter().map(|&[key, value]| Args::from_slice(&[b"set", key, value])).collect();
        for reply in tx.calls(db, &writes).await? {
            checked(reply)?;
        }
    }
    out.integer((existing == 0).into());
    Ok(())
}

pub(super) async fn bitop(
    tx: &mut Transaction<'_>,
    db: u8,
    args: &[&[u8]],
    out: &mut Output,
) -> Result<(), Stop> {
    type Combine = fn(&mut [u8], &[u8]);
    let sources = &args[3..];
    let (identity, combine): (u8, Combine) = match args[1] {
        name if is(name, "and") => (0xff, and),
        name if is(name, "or") => (0, or),
        name if is(name, "xor") => (0, xor),
        name if !is(name, "not") => return Err(Fault::SYNTAX.into()),
        _ if sources.len() == 1 => (0xff, xor),
        _ => return Err(Fault::reply("ERR BITOP NOT must be called with a single source key.").into()),
    };
    let mut length = 0;
    for reply in on_each(tx, db, "strlen", sources).await? {
        length = count(reply)?.max(length);
    }
    let mut budget = Budget::new(tx);
    budget.add(length)?;
    let mut result = vec![identity; length];
    for group in sources.chunks(READ_BYTES / (length + 1) + 1) {
        for reply in on_each(tx, db, "get", group).await? {
            combine(&mut result, &optional(reply)?.unwrap_or_default());
        }
    }
    let mut value = Value::empty(tx.now());
    if length > 0 {
        value.set_string(&result)?;
    }
    drop((result, budget));
    store_result(tx, db, args[2], value, "bitop").await?;
    out.count(length as u64);
    Ok(())
}

/// PFCOUNT of several keys, or PFMERGE.
pub(super) async fn unite(
    tx: &mut Transaction<'_>,
    db: u8,
    args: &[&[u8]],
    stores: bool,
    out: &mut Output,
) -> Result<(), Stop> {
    /// A valid string has at most 33 KiB.
    const GROUP_KEYS: usize = 32;
    let mut union = Registers::default();
    for (step, keys) in args[1..].chunks(GROUP_KEYS).enumerate() {
        let reads: Vec<_> = keys
            .iter()
            .flat_map(|key| {
                [Args::from_slice(&[b"exists", key]), Args::from_slice(&[b"getrange", key, b"0", b"33000"])]
            })
            .collect();
        let mut replies = tx.calls(db, &reads).await?.into_iter();
        while let Some((exists, string)) = replies.next().zip(replies.next()) {
            if count(exists)? > 0 {
                union.merge(&bulk(string)?)?;
            }
        }
        pace(tx, step, GROUP_KEYS).await;
    }
    match stores {
        true => out.reply(&tx.call(db, &[b"_pfmerge", args[1], &union.encode()]).await?),
        false => out.count(union.count()),
    }
    Ok(())
}

fn and(result: &mut [u8], source: &[u8]) {
    result.iter_mut().zip(source).for_each(|(byte, other)| *byte &= other);
    result.get_mut(source.len()..).unwrap_or_default().fill(0);
}

fn or(result: &mut [u8], source: &[u8]) {
    result.iter_mut().zip(source).for_each(|(byte, other)| *byte |= other);
}

fn xor(result: &mut [u8], source: &[u8]) {
    result.iter_mut().zip(source).for_each(|(byte, other)| *byte ^= other);
}
