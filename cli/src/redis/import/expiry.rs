//! Keeps keys from expiring before the cut-over.
//!
//! Only the source can decide that a key has expired, because a command that extends its life may still be on its way. Expiry
//! times are therefore stored 1,000 years late, which lets RENAME, COPY and KEEPTTL carry them as usual.

use std::ops::Range;

use twofold_redis::layout::DATABASES;

use super::{target::Target, words};
use crate::redis::{decimal, stop::Result};

const YEAR_MS: i64 = 31_556_952_000;
/// The deferred forms of the times from 1970 to 2270. Later times need no deferral.
const DEFERRED: Range<i64> = 1000 * YEAR_MS..1300 * YEAR_MS;

/// The time to store for an expiry time in Unix milliseconds.
pub fn defer(time: i64) -> Vec<u8> {
    decimal(match time.max(0).saturating_add(DEFERRED.start) {
        deferred if DEFERRED.contains(&deferred) => deferred,
        // It would be mistaken for a deferred time.
        _ if DEFERRED.contains(&time) => DEFERRED.end,
        _ => time,
    })
}

/// Gives all keys their real expiry times. It is safe to repeat. `step` receives the number of keys visited.
pub fn activate(target: &mut Target, mut step: impl FnMut(&mut Target, usize) -> Result<()>) -> Result<()> {
    let mut visited = 0;
    for db in 0..DATABASES.into() {
        let mut cursor = Some("0".to_owned());
        while let Some(at) = cursor {
            let keys;
            (cursor, keys) = target.scan(db, &["SCAN"], &at)?;
            let times = target.request_in(db, |connection| {
                keys.iter().for_each(|key| connection.write(&[b"PEXPIRETIME", &key[..]]));
                connection.drain()?;
                keys.iter().map(|_| connection.reply()).collect::<Result<Vec<_>>>()
            })?;
            for (key, time) in keys.iter().zip(times) {
                if let Some(time) = time.as_integer().filter(|time| DEFERRED.contains(time)) {
                    target.push(vec![(db, words(&[b"PEXPIREAT", key, &decimal(time - DEFERRED.start)]))])?;
                }
            }
            visited += keys.len();
            step(target, visited)?;
        }
    }
    target.commit()
}
