//! Runs commands on the rows of a key, without changing them.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    ids::Epoch,
    operation::{evaluate::Action, reply::LONG_RESULTS_BYTES_MAX},
    placement::KeyHash,
    time::ClusterTime,
    wire::{Malformed, Writer},
};
use twofold_redis::{
    event::Note,
    layout,
    operation::{Options, Outcome, Program, RESULT_OVERHEAD},
    tree::PageSource,
    value::{
        Limits, Value, field_expiry,
        head::{KeyHead, KeyType},
        partial,
    },
};
use twofold_storage::{
    fragment::row_tag,
    lock::{LockId, LockKey, LockTable},
    place::Place,
    store::Store,
};

use super::{Redis, no_database};
use crate::worker::{
    Worker,
    context::{BYTES_PER_UNIT, Context},
    participant::{LocalPartition, ParticipantState},
    slab::spare,
};

/// A direct read that exceeds these is declined.
const DIRECT_LIMITS: Limits = Limits { work: 128 << 10, output: 128 << 10, ..Limits::WORKER };

/// Parsing or formatting a byte costs about as much as reading this many.
const TEXT_WEIGHT: usize = 4;
/// Cold pages that a command must have met before others are read ahead. A lookup meets fewer.
const READ_AHEAD_AFTER: usize = 8;
/// The most that is read ahead: pages in each direction, and bytes.
const READ_AHEAD_MAX: usize = 256;
const READ_AHEAD_BYTES: usize = 1 << 20;
/// The pages of the largest hash, set or sorted set that is read ahead.
const READ_AHEAD_VALUE_PAGES: u64 = 32_768;
/// The pages that an operation remembers having found.
const FOUND_PAGES: usize = 64;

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

    /// The size and expiry time of a row, and a body that has at least its indexed columns.
    #[inline]
    pub fn replaced(
        &self,
        key: &LockKey<'_>,
        skeleton: &'w mut Vec<u8>,
    ) -> Option<(usize, ClusterTime, &'w [u8])> {
        if let Some(pending) = self.pending(key) {
            return pending.map(|(expiry, body)| (body.len(), expiry, body));
        }
        let row = self.store.row(key.table, key.partition, key.tag, key.key)?;
        Some((row.body_length(), row.expiry(), row.indexed(skeleton).body()))
    }
}

/// The generation and the number of a page, and its data.
type FoundPage<'w> = ((u64, u64), &'w [u8]);

#[derive(Debug)]
struct StoredPages<'w> {
    rows: Rows<'w>,
    table: &'w Schema,
    head: &'w LockKey<'w>,
    /// The key's hash and a buffer for page keys. Most values have no pages and never need them.
    lookup: RefCell<Option<(KeyHash, Vec<u8>)>>,
    /// Direct-mapped by page number. A change looks its pages up again, and the commands of a pipeline share the upper ones.
    found: RefCell<Vec<Option<FoundPage<'w>>>>,
    /// The numbers of the cold pages that were asked for, and of the first one that has not been fetched.
    cold: RefCell<(BTreeSet<u64>, Option<u64>)>,
}

impl<'w> StoredPages<'w> {
    #[inline]
    fn new(rows: Rows<'w>, table: &'w Schema, head: &'w LockKey<'w>) -> StoredPages<'w> {
        StoredPages {
            rows,
            table,
            head,
            lookup: RefCell::new(None),
            found: RefCell::default(),
            cold: RefCell::default(),
        }
    }

    #[inline]
    fn with_key<T>(&self, generation: u64, number: u64, visit: impl FnOnce(&LockKey<'_>) -> T) -> T {
        let mut lookup = self.lookup.borrow_mut();
        let (hash, key) = lookup.get_or_insert_with(|| (KeyHash::of(self.head.key), Vec::with_capacity(64)));
        key.clear();
        layout::put_page_key(self.head.key, generation, number, key);
        visit(&LockKey { table: self.table.id, tag: row_tag(self.table, hash, key), key, ..*self.head })
    }

    /// A command stops at its first missing page, so one that reads many would run once for each. The pages with neighboring
    /// numbers are likely to follow in a list, and in any value that is not too large.
    #[cold]
    fn read_ahead(&self, head: &[u8]) {
        let require = |&LockKey { table, partition, tag, key }: &LockKey<'_>| {
            self.rows.store.require(Place { table, partition, tag }, key)
        };
        require(self.head);
        if let ((met, Some(missed)), Ok(head)) = (&*self.cold.borrow(), KeyHead::of_body(head))
            && met.len() >= READ_AHEAD_AFTER
            && (matches!(head.kind, KeyType::List | KeyType::Stream)
                || head.last_page <= READ_AHEAD_VALUE_PAGES)
        {
            let distance = met.len().min(READ_AHEAD_MAX) as u64;
            let limit = self.rows.store.accessed_bytes() + READ_AHEAD_BYTES;
            let neighbors =
                (1..=distance).flat_map(|step| [missed.wrapping_add(step), missed.wrapping_sub(step)]);
            for number in neighbors.take_while(|_| self.rows.store.accessed_bytes() < limit) {
                self.with_key(head.generation, number, require);
            }
        }
    }
}

impl PageSource for StoredPages<'_> {
    fn page(&self, generation: u64, number: u64) -> Option<&[u8]> {
        let (store, mut found) = (self.rows.store, self.found.borrow_mut());
        if found.is_empty() {
            found.resize(FOUND_PAGES, None);
        }
        let found = &mut found[number as usize % FOUND_PAGES];
        if let Some((_, data)) = found.filter(|(known, _)| *known == (generation, number)) {
            return Some(data);
        }
        let body = self.with_key(generation, number, |page| {
            if let Some(pending) = self.rows.pending(page) {
                return pending.map(|(_, body)| body);
            }
            let mut row = store.row(page.table, page.partition, page.tag, page.key)?;
            if row.is_stub_or_idle() {
                let (met, missed) = &mut *self.cold.borrow_mut();
                if !row.is_stub() || met.insert(number) {
                    store.whole(page.table, page.partition, row);
                }
                row = store.or_fetched(row);
                *missed = missed.or(row.is_stub().then_some(number));
            }
            (!row.is_stub()).then(|| row.body())
        });
        let data = layout::parse_page_body(body?).ok()?;
        *found = Some(((generation, number), data));
        Some(data)
    }
}

/// What commands would write.
#[derive(Debug)]
pub(super) struct Changes {
    pub head: Action,
    pub generation: u64,
    pub pages: BTreeMap<u64, Option<Vec<u8>>>,
    /// The [`Note`] of the keyspace events; empty unless the program asks for it.
    pub note: Vec<u8>,
    /// The size of the result, which the write set carries after its images.
    pub result_bytes: usize,
}

/// Only a key's last pending version is committed, so its note must include the events of the one before, if there are any.
#[inline]
pub(in crate::worker) fn carried_events(
    participant: &ParticipantState,
    slot: u32,
    lock: LockId,
    note: &[u8],
) -> Option<Vec<u8>> {
    let earlier = participant.locks().pending(lock)? as usize;
    let here = participant.locals().get(slot)?.partitions.get(participant.locks().key(lock).partition)?;
    Some(Note::parse(here.notes(&here.writes[earlier]).key_values)?.followed_by(Note::parse(note)))
}

impl Redis {
    /// Appends the result of [`Task::Fetch`](twofold_redis::operation::Task::Fetch).
    pub(super) fn fetch_head(
        &self,
        cx: &Context,
        participant: &ParticipantState,
        program: &Program<'_>,
        key: &LockKey<'_>,
        slot: Option<u32>,
        result: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let database = self.database(key.table).ok_or_else(|| no_database(key.table))?;
        let stored = || {
            cx.store
                .read(key.table, key.partition, key.tag, key.key)
                .map(|row| (row.expiry(), cx.store.or_fetched(row).body()))
        };
        let (rows, (options, _)) =
            (rows_of_transaction(cx, participant, slot, key), Options::split(program.commands)?);
        let head = rows.pending(key).unwrap_or_else(stored);
        match head.filter(|(expiry, _)| expiry.0 == 0 || expiry.0 > time_of(cx, program)) {
            None => Outcome::Token(&[]).encode(result),
            Some((_, body)) if body.len() > program.reply_limit => Outcome::Overflow(0).encode(result),
            Some((expiry, body)) if options.fetches_ends => {
                let (mut token, pages) =
                    (expiry.0.to_le_bytes().to_vec(), StoredPages::new(rows, &database.pages, key));
                token.put_block(body);
                // The commands may not need pages that would have to be read from disk.
                let head = KeyHead::of_body(body)
                    .ok()
                    .filter(|head| head.generation != 0 && !database.pages.is_on_disk());
                for (number, data) in head.iter().flat_map(|head| partial::ends(head, &pages)) {
                    token.put_u64(number);
                    token.put_block(data);
                }
                Outcome::Token(&token).encode(result);
            }
            Some((expiry, body)) => Outcome::Token(&[&expiry.0.to_le_bytes(), body].concat()).encode(result),
        }
        Ok(())
    }
}

impl Worker {
    /// Runs a program in the transaction `slot`, and appends its result. A write passes a buffer for the new head row.
    /// If a page must be fetched first, it appends nothing.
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
        let (rows, now) =
            (rows_of_transaction(&self.cx, &self.participant, slot, key), time_of(&self.cx, program));
        let (pages, (options, _)) =
            (StoredPages::new(rows, &database.pages, key), Options::split(program.commands)?);
        let stored = self.cx.store.read(key.table, key.partition, key.tag, key.key);
        let limits = if self.cx.direct.is_active() { DIRECT_LIMITS } else { Limits::WORKER };
        let mut value = Value::absent(now, seed, limits);

        let head = rows
            .pending(key)
            .unwrap_or(stored.map(|row| (row.expiry(), self.cx.store.or_fetched(row).body())));
        let modified = match head {
            Some((ClusterTime(expiry), head)) if expiry == 0 || expiry > now => {
                value.open(head, (expiry != 0).then_some(expiry), Some(&pages));
                stored.map_or(self.cx.epoch, |row| row.version().epoch)
            }
            // It may have expired only just now.
            Some(_) => Epoch(u64::MAX),
            None => self.cx.store.latest_deletion(key.tag).max(self.redis.view_epoch),
        };
        #[cfg(feature = "mutations")]
        let modified = match (self.cx.mutation, stored) {
            (Some(crate::mutation::Mutation::IgnoreDeletionEpochs), None)
            | (Some(crate::mutation::Mutation::IgnoreModificationEpochs), Some(_)) => Epoch(0),
            _ => modified,
        };
        let (number, was_absent) = (database.number, value.key_type().is_none());
        let mut changes = None;
        if let Some(row) =
            stored.filter(|row| options.origin.is_some() && (1..=now).contains(&row.expiry().0))
        {
            value.record_events();
            database
                .expiry_events(|| row.body(), row.expiry().0)
                .iter()
                .for_each(|&event| value.notify(event));
        }
        let overflow = program.run(key.key, &mut value, &mut replies);
        let work = value.work() + ((program.commands.len() + replies.bytes.len()) * TEXT_WEIGHT) as u64;
        if self.cx.store.has_missed() {
            pages.read_ahead(head.map_or(&[], |(_, body)| body));
            self.cx.pacing.charge(work / BYTES_PER_UNIT as u64);
            return Ok(None);
        }
        let expiry = if value.changes() == 0 { head.map(|(expiry, _)| expiry.0) } else { value.row_expiry() };
        let due = expiry.filter(|&expiry| expiry != 0 && options.origin.is_some());
        let fields_due =
            head.and_then(|(_, body)| field_expiry::State::of_body(body)).map(|state| state.earliest);
        let outcome = match overflow? {
            Some(fit) => Outcome::Overflow(fit),
            None if value.changes() == 0 => {
                Outcome::Read { modified, complete: self.cx.complete, replies: &replies.bytes }
            }
            None => {
                let body = body.ok_or(Malformed("command operation: a read changes its key"))?;
                let (exists, expiry, bytes) =
                    (value.encode(body), ClusterTime(value.row_expiry().unwrap_or(0)), value.bytes());
                let note =
                    options.origin.map_or_else(Vec::new, |origin| Note::encode(origin, value.take_events()));
                let (generation, pages) = value.into_pages();
                let bytes = bytes + pages.len() * key.key.len();
                match exists {
                    Ok(exists) if bytes <= Limits::WORKER.written => {
                        let head = if exists { Action::Put { expiry } } else { Action::Delete };
                        let result_bytes =
                            (replies.bytes.len() + RESULT_OVERHEAD).min(LONG_RESULTS_BYTES_MAX);
                        changes = Some(Changes { head, generation, pages, note, result_bytes });
                        Outcome::Written { bytes: bytes as u32, replies: &replies.bytes }
                    }
                    _ => Outcome::Overflow(0),
                }
            }
        };
        self.cx.pacing.charge_commands(work);
        self.cx.pacing.charge(work / BYTES_PER_UNIT as u64);
        if (program.must_fit || self.cx.direct.is_active()) && matches!(outcome, Outcome::Overflow(_)) {
            return Err(Error::new(
                ErrorCode::TooLarge,
                "the Redis commands exceed the limits of one operation",
            ));
        }
        outcome.encode(result);
        spare(&mut replies.bytes);
        self.redis.replies = replies;
        due.into_iter().chain(fields_due).for_each(|time| self.redis.timers.set(time, key));
        // The commands have created the key and deleted it again, which WATCH must notice.
        if was_absent && matches!(changes, Some(Changes { head: Action::Delete, .. })) {
            self.redis.signal(
                &mut self.cx,
                number,
                Place { table: key.table, partition: key.partition, tag: key.tag },
            );
        }
        Ok(changes)
    }
}

pub(super) fn rows_of_transaction<'w>(
    cx: &'w Context,
    participant: &'w ParticipantState,
    slot: Option<u32>,
    key: &LockKey<'_>,
) -> Rows<'w> {
    let own =
        slot.and_then(|slot| Some((slot, participant.locals().get(slot)?.partitions.get(key.partition)?)));
    Rows {
        store: &cx.store,
        locks: participant.locks(),
        own: own.filter(|(_, here)| !here.writes.is_empty()),
    }
}

/// The time by which a program's keys expire.
pub(super) fn time_of(cx: &Context, program: &Program<'_>) -> u64 {
    if program.is_time_fixed { program.now } else { program.now.max(cx.time.0) }
}
