//! The keys that Twofold cannot store. They are remembered so that later commands do not create partial values.

use std::collections::BTreeSet;

use twofold_proto::{error::counted, placement::KeyHash};
use twofold_redis::{
    layout::{DATABASES, check_key},
    rdb::Piece,
};

use super::{
    Words,
    state::{CUTOVER_KEY, SKIPPED_KEY, STATE_KEY},
    target::{Commands, Target},
    words,
};
use crate::redis::{
    report::{self, key_name},
    stop::{Result, Stop, fail},
};

/// About 400 MiB of memory.
const KEYS_MAX: usize = 10_000_000;

/// A database and the hash of a key.
type Id = (u64, [u8; 16]);

pub struct Skipped {
    is_allowed: bool,
    keys: BTreeSet<Id>,
}

pub fn lacks(feature: &str) -> String {
    format!("Twofold does not support {feature}")
}

/// Why no value can be stored under this name. Fails for the import's own keys.
pub fn key_problem(db: u64, key: &[u8]) -> Result<Option<String>> {
    if [STATE_KEY, SKIPPED_KEY, CUTOVER_KEY].map(str::as_bytes).contains(&key) {
        return fail(format!("cannot import {}: the import uses that name itself", key_name(db, key)));
    }
    if db >= DATABASES.into() {
        return Ok(Some(format!("Twofold has only databases 0 to {}", DATABASES - 1)));
    }
    Ok(check_key(key).err().map(|fault| Stop::from(fault).to_string()))
}

pub fn piece_problem(piece: Piece<'_>) -> Option<String> {
    piece.check_size().err().map(|fault| Stop::from(fault).to_string())
}

fn id(db: u64, key: &[u8]) -> Id {
    (db, KeyHash::of(key).0)
}

/// A command that changes the stored copy of the set.
fn record(command: &[u8], (db, hash): Id) -> (u64, Words) {
    (0, words(&[command, SKIPPED_KEY.as_bytes(), &[&db.to_be_bytes()[..], &hash].concat()]))
}

impl Skipped {
    pub fn new(is_allowed: bool) -> Skipped {
        Skipped { is_allowed, keys: BTreeSet::new() }
    }

    pub fn count(&self) -> usize {
        self.keys.len()
    }

    pub fn contains(&self, db: u64, key: &[u8]) -> bool {
        !self.keys.is_empty() && self.keys.contains(&id(db, key))
    }

    /// Reports an omission, or fails if the user has not allowed any.
    pub fn omit(&self, subject: &str, problem: &str) -> Result<()> {
        if !self.is_allowed {
            return fail(format!(
                "cannot import {subject}: {problem}; specify --skip-unsupported to omit it"
            ));
        }
        report::note(&format!("skipped {subject}: {problem}"));
        Ok(())
    }

    /// Skips a key. Returns the commands that record this and delete what has been imported of it.
    pub fn insert(&mut self, db: u64, key: &[u8], problem: &str) -> Result<Commands> {
        if !self.keys.insert(id(db, key)) {
            return Ok(Vec::new());
        }
        if self.keys.len() > KEYS_MAX {
            return fail(format!("cannot skip more than {KEYS_MAX} keys"));
        }
        self.omit(&key_name(db, key), problem)?;
        let deletion = key_problem(db, key)?.is_none().then(|| (db, words(&[b"DEL", key])));
        Ok(deletion.into_iter().chain([record(b"SADD", id(db, key))]).collect())
    }

    /// Forgets a key that was deleted or replaced. Returns the command that records this.
    pub fn remove(&mut self, db: u64, key: &[u8]) -> Option<(u64, Words)> {
        (!self.keys.is_empty() && self.keys.remove(&id(db, key))).then(|| record(b"SREM", id(db, key)))
    }

    /// Moves the keys of each database to another, or forgets them. The stored copy must then be replaced.
    pub fn move_databases(&mut self, destination: impl Fn(u64) -> Option<u64>) {
        self.keys = self.keys.iter().filter_map(|(db, hash)| Some((destination(*db)?, *hash))).collect();
    }

    /// The commands that store a copy, for a resumed import.
    pub fn save(&self) -> impl Iterator<Item = (u64, Words)> {
        self.keys.iter().map(|id| record(b"SADD", *id))
    }

    /// Reads the stored copy.
    pub fn restore(&mut self, target: &mut Target) -> Result<()> {
        let mut cursor = Some("0".to_owned());
        while let Some(at) = cursor {
            let members;
            (cursor, members) = target.scan(0, &["SSCAN", SKIPPED_KEY], &at)?;
            let decode =
                |member: &Vec<u8>| Some((u64::from_be_bytes(*member.first_chunk()?), *member.last_chunk()?));
            self.keys.extend(members.iter().filter_map(decode));
        }
        if !self.is_allowed && !self.keys.is_empty() {
            return fail(format!(
                "this import has skipped {}; specify --skip-unsupported to resume it",
                counted(self.count(), "key")
            ));
        }
        Ok(())
    }
}
