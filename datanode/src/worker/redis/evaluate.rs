//! Runs commands on the rows of a key, without changing them.

use std::{cell::RefCell, collections::BTreeMap};

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::Epoch,
    placement::KeyHash,
    schema::Schema,
    time::ClusterTime,
    wire::Malformed,
};
use twofold_redis::{
    layout,
    operation::{Outcome, Program},
    tree::PageSource,
    value::{Limits, Value},
};
use twofold_storage::{
    evaluate::Action,
    fragment::row_tag,
    lock::{LockKey, LockTable},
    store::{Place, Store},
};

use super::no_database;
use crate::worker::{Worker, local::LocalPartition, pacing::BYTES_PER_UNIT, slab::spare};

/// Parsing or formatting a byte costs about as much as reading this many.
const TEXT_WEIGHT: usize = 4;

/// The rows of a partition as a transaction sees them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rows<'w> {
    store: &'w Store,
    locks: &'w LockTable,
    /// The transaction's slot and its state here, if it has pending versions.
    own: Option<(u32, &'w LocalPartition)>,
}

impl<'w> Rows<'w> {
    /// The transaction's own version of a row, if it has one.
    #[inline]
    fn pending(&self, key: &LockKey<'_>) -> Option<Option<(ClusterTime, &'w [u8])>> {
        let (slot, here) = self.own?;
        let lock = self
            .locks
            .find(key)
            .filter(|&lock| self.locks.exclusive(lock).is_some_and(|(owner, _)| owner == slot))?;
        Some(here.image(&here.writes[self.locks.pending(lock)? as usize]).row)
    }

    /// The expiry time and body of a row.
    #[inline]
    pub fn get(&self, key: &LockKey<'_>) -> Option<(ClusterTime, &'w [u8])> {
        self.pending(key).unwrap_or_else(|| {
            self.store.row(key.table, key.partition, key.tag, key.key).map(|row| (row.expiry(), row.body()))
        })
    }
}

#[derive(Debug)]
struct StoredPages<'w> {
    rows: Rows<'w>,
    table: &'w Schema,
    head: &'w LockKey<'w>,
    /// The key's hash and a buffer for page keys. Most values have no pages and never need them.
    lookup: RefCell<Option<(KeyHash, Vec<u8>)>>,
}

impl PageSource for StoredPages<'_> {
    fn page(&self, generation: u64, number: u64) -> Option<&[u8]> {
        let mut lookup = self.lookup.borrow_mut();
        let (hash, key) = lookup.get_or_insert_with(|| (KeyHash::of(self.head.key), Vec::with_capacity(64)));
        key.clear();
        layout::put_page_key(self.head.key, generation, number, key);
        let page = LockKey { table: self.table.id, tag: row_tag(self.table, hash, key), key, ..*self.head };
        layout::parse_page_body(self.rows.get(&page)?.1).ok()
    }
}

/// What commands would write.
#[derive(Debug)]
pub(super) struct Changes {
    pub head: Action,
    pub generation: u64,
    pub pages: BTreeMap<u64, Option<Vec<u8>>>,
}

impl Worker {
    pub(super) fn rows_of_transaction(&self, slot: Option<u32>, key: &LockKey<'_>) -> Rows<'_> {
        let own = slot.and_then(|slot| Some((slot, self.locals.get(slot)?.partitions.get(key.partition)?)));
        Rows { store: &self.store, locks: &self.locks, own: own.filter(|(_, here)| !here.writes.is_empty()) }
    }

    /// The time by which a program's keys expire.
    pub(super) fn time_of(&self, program: &Program<'_>) -> u64 {
        if program.is_time_fixed { program.now } else { program.now.max(self.time.0) }
    }

    /// Appends the result of [`Task::Fetch`](twofold_redis::operation::Task::Fetch).
    pub(super) fn fetch_head(
        &self,
        program: &Program<'_>,
        key: &LockKey<'_>,
        slot: Option<u32>,
        result: &mut Vec<u8>,
    ) -> Result<(), Error> {
        self.redis.database(key.table).ok_or_else(|| no_database(key.table))?;
        let stored = || {
            self.store.read(key.table, key.partition, key.tag, key.key).map(|row| (row.expiry(), row.body()))
        };
        let head = self.rows_of_transaction(slot, key).pending(key).unwrap_or_else(stored);
        match head.filter(|(expiry, _)| expiry.0 == 0 || expiry.0 > self.time_of(program)) {
            None => Outcome::Token(&[]).encode(result),
            Some((_, body)) if body.len() > program.reply_limit => Outcome::Overflow(0).encode(result),
            Some((expiry, body)) => Outcome::Token(&[&expiry.0.to_le_bytes(), body].concat()).encode(result),
        }
        Ok(())
    }

    /// Runs a program in the transaction `slot`, and appends its result. A write passes a buffer for the new head row.
    pub(super) fn evaluate_commands(
        &mut self,
        program: &Program<'_>,
        key: &LockKey<'_>,
        slot: Option<u32>,
        body: Option<&mut Vec<u8>>,
        result: &mut Vec<u8>,
    ) -> Result<Option<Changes>, Error> {
        let (mut replies, seed) = (std::mem::take(&mut self.redis.replies), self.redis.random.next_u64());
        replies.bytes.clear();
        let database = self.redis.database(key.table).ok_or_else(|| no_database(key.table))?;
        layout::check_key(key.key).map_err(|fault| Error::new(ErrorCode::KeyTooLarge, fault.text()))?;
        let (rows, now) = (self.rows_of_transaction(slot, key), self.time_of(program));
        let pages = StoredPages { rows, table: &database.pages, head: key, lookup: RefCell::new(None) };
        let stored = self.store.read(key.table, key.partition, key.tag, key.key);
        let mut value = Value::absent(now, seed, Limits::WORKER);
        let modified = match rows.pending(key).unwrap_or(stored.map(|row| (row.expiry(), row.body()))) {
            Some((ClusterTime(expiry), head)) if expiry == 0 || expiry > now => {
                value.open(head, (expiry != 0).then_some(expiry), Some(&pages));
                stored.map_or(self.epoch, |row| row.version().epoch)
            }
            // It may have expired only just now.
            Some(_) => Epoch(u64::MAX),
            None => self.store.latest_deletion(key.tag).max(self.redis.view_epoch),
        };
        #[cfg(feature = "mutations")]
        let modified = match (self.mutation, stored) {
            (Some(crate::mutation::Mutation::IgnoreDeletionEpochs), None)
            | (Some(crate::mutation::Mutation::IgnoreModificationEpochs), Some(_)) => Epoch(0),
            _ => modified,
        };
        let (number, was_absent) = (database.number, value.kind().is_none());
        let mut changes = None;
        let overflow = program.run(key.key, &mut value, &mut replies)?;
        let work = value.work() + ((program.commands.len() + replies.bytes.len()) * TEXT_WEIGHT) as u64;
        let outcome = match overflow {
            Some(fit) => Outcome::Overflow(fit),
            None if value.changes() == 0 => {
                Outcome::Read { modified, complete: self.complete, replies: &replies.bytes }
            }
            None => {
                let body = body.ok_or(Malformed("command operation: a read changes its key"))?;
                let (exists, expiry, bytes) =
                    (value.encode(body), ClusterTime(value.expiry().unwrap_or(0)), value.bytes());
                let (generation, pages) = value.into_pages();
                let bytes = bytes + pages.len() * key.key.len();
                match exists {
                    Ok(exists) if bytes <= Limits::WORKER.written => {
                        let head = if exists { Action::Put { expiry } } else { Action::Delete };
                        changes = Some(Changes { head, generation, pages });
                        Outcome::Written { bytes: bytes as u32, replies: &replies.bytes }
                    }
                    _ => Outcome::Overflow(0),
                }
            }
        };
        self.pacing.commands += work;
        self.pacing.charge(work / BYTES_PER_UNIT as u64);
        if program.must_fit && matches!(outcome, Outcome::Overflow(_)) {
            return Err(Error::new(
                ErrorCode::TooLarge,
                "the Redis commands exceed the limits of one operation",
            ));
        }
        outcome.encode(result);
        spare(&mut replies.bytes);
        self.redis.replies = replies;
        // The commands have created the key and deleted it again, which WATCH must notice.
        if was_absent && matches!(changes, Some(Changes { head: Action::Delete, .. })) {
            self.signal(number, Place { table: key.table, partition: key.partition, tag: key.tag });
        }
        Ok(changes)
    }
}
