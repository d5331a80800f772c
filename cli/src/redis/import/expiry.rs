//! Keeps keys and hash fields from expiring before the cut-over.
//!
//! Only the source can decide that a key has expired, because a command that extends its life may still be on its way. Expiry
//! times are therefore stored 1,000 years late, which lets RENAME, COPY and KEEPTTL carry them as usual.

use std::ops::Range;

use twofold_redis::{layout::DATABASES, rdb::Piece, resp::Reply};

use super::{state::Expiries, target::Target, words};
use crate::redis::{decimal, now, stop::Result};

const YEAR_MS: i64 = 31_556_952_000;
/// The deferred forms of the times from 1970 to 2270. Later times need no deferral.
const DEFERRED: Range<i64> = 1000 * YEAR_MS..1300 * YEAR_MS;
/// The source's clock may be this far ahead.
const SKEW_MS: i64 = 2000;

/// The time to store for an expiry time in Unix milliseconds.
pub fn defer(time: i64) -> Vec<u8> {
    decimal(deferred(time))
}

/// A piece with the time to store, if it has one. Records that in `expiries`.
pub fn defer_piece<'p>(piece: Piece<'p>, expiries: &mut Expiries) -> Piece<'p> {
    let Piece::ExpiringField(field, value, time) = piece else { return piece };
    expiries.include(Expiries::Fields);
    Piece::ExpiringField(field, value, deferred(time as i64) as u64)
}

fn deferred(time: i64) -> i64 {
    match time.max(0).saturating_add(DEFERRED.start) {
        deferred if DEFERRED.contains(&deferred) => deferred,
        // It would be mistaken for a deferred time.
        _ if DEFERRED.contains(&time) => DEFERRED.end,
        _ => time,
    }
}

/// Whether the cluster has a key that is not about to expire.
pub fn is_alive(target: &mut Target, db: u64, key: &[u8]) -> Result<bool> {
    let time = target.request_in(db, |connection| connection.call(&[b"PEXPIRETIME", key]))?.as_integer();
    let real = time.map(|time| if DEFERRED.contains(&time) { time - DEFERRED.start } else { time });
    Ok(real.is_some_and(|time| time == -1 || time > now() + SKEW_MS))
}

/// Gives all keys their real expiry times. It is safe to repeat. `step` receives the number of keys visited.
pub fn activate(target: &mut Target, mut step: impl FnMut(&mut Target, usize) -> Result<()>) -> Result<()> {
    let mut visited = 0;
    for db in 0..DATABASES.into() {
        let mut cursor = Some("0".to_owned());
        while let Some(at) = cursor {
            let keys;
            (cursor, keys) = target.scan(db, &["SCAN"], &at)?;
            let times = pipeline(
                target,
                db,
                &keys.iter().map(|key| words(&[b"PEXPIRETIME", key])).collect::<Vec<_>>(),
            )?;
            for (key, time) in keys.iter().zip(times) {
                if let Some(time) = time.as_integer().filter(|time| DEFERRED.contains(time)) {
                    target.push(vec![(db, words(&[b"PEXPIREAT", key, &decimal(time - DEFERRED.start)]))])?;
                }
            }
            if target.state.expiries == Expiries::Fields {
                activate_fields(target, db, &keys, &mut |target| step(target, visited))?;
            }
            visited += keys.len();
            step(target, visited)?;
        }
    }
    target.commit()
}

/// Gives the fields of those keys that are hashes their real expiry times.
fn activate_fields(
    target: &mut Target,
    db: u64,
    keys: &[Vec<u8>],
    step: &mut dyn FnMut(&mut Target) -> Result<()>,
) -> Result<()> {
    let types = pipeline(target, db, &keys.iter().map(|key| words(&[b"TYPE", key])).collect::<Vec<_>>())?;
    let hashes = keys.iter().zip(types).filter(|(_, kind)| kind.as_bytes() == Some(b"hash"));
    let mut scans: Vec<(&[u8], Vec<u8>)> = hashes.map(|(key, _)| (&key[..], b"0".into())).collect();
    while !scans.is_empty() {
        let commands: Vec<_> = scans
            .iter()
            .map(|(key, cursor)| words(&[b"HSCAN", key, cursor, b"COUNT", b"200", b"NOVALUES"]))
            .collect();
        let mut hashes = Vec::new();
        for ((key, _), reply) in std::mem::take(&mut scans).into_iter().zip(pipeline(target, db, &commands)?)
        {
            if let [Reply::Bulk(cursor), Reply::Array(fields)] = &reply.into_items()[..] {
                scans.extend((cursor != b"0").then(|| (key, cursor.clone())));
                let fields: Vec<Vec<u8>> = fields.iter().filter_map(Reply::as_bytes).map(Vec::from).collect();
                hashes.extend((!fields.is_empty()).then_some((key, fields)));
            }
        }
        let ask = |(key, fields): &(&[u8], Vec<Vec<u8>>)| {
            [words(&[b"HPEXPIRETIME", key, b"FIELDS", &decimal(fields.len())]), fields.clone()].concat()
        };
        for ((key, fields), times) in
            hashes.iter().zip(pipeline(target, db, &hashes.iter().map(ask).collect::<Vec<_>>())?)
        {
            for (field, time) in fields.iter().zip(times.into_items()) {
                if let Some(time) = time.as_integer().filter(|time| DEFERRED.contains(time)) {
                    target.push(vec![(
                        db,
                        words(&[b"HPEXPIREAT", key, &decimal(time - DEFERRED.start), b"FIELDS", b"1", field]),
                    )])?;
                }
            }
        }
        step(target)?;
    }
    Ok(())
}

fn pipeline(target: &mut Target, db: u64, commands: &[Vec<Vec<u8>>]) -> Result<Vec<Reply>> {
    target.request_in(db, |connection| {
        commands.iter().for_each(|command| connection.write(command));
        connection.drain()?;
        commands.iter().map(|_| connection.reply()).collect()
    })
}
