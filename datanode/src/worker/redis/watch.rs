//! Tokens for WATCH, and requests that wait for a key on behalf of blocking commands.

use std::collections::BTreeMap;

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::PartitionId,
    links::LinkId,
    time::{Duration, Time},
};
use twofold_redis::{
    layout,
    operation::{Outcome, Program},
    value::Type,
};
use twofold_storage::{arena::StoredRow, lock::LockKey, store::Place};

use super::no_database;
use crate::worker::{Worker, participant::Origin};

/// At least this many of the most recently watched absent keys are remembered. EXEC fails for a forgotten one.
const ABSENT_KEYS: usize = 65_536;
const WAITERS_MAX: usize = 200_000;
/// All waiters are answered this often, well within the deadline of their requests.
const RELEASE_EVERY: Duration = Duration::from_secs(1);

/// A key by its database, partition and tag. It stays the same when the database is flushed.
type KeyId = (u8, PartitionId, u32);

#[derive(Debug, Default)]
pub(super) struct Watches {
    /// The tokens of watched keys that have stayed absent: the recent ones, and those that are forgotten next.
    absent: [BTreeMap<KeyId, u64>; 2],
    /// Each request by its client and number.
    waiters: BTreeMap<KeyId, Vec<(LinkId, u32)>>,
    waiting: usize,
    released: Time,
}

impl Watches {
    pub fn forget_absent_keys(&mut self) {
        self.absent = Default::default();
    }
}

impl Worker {
    fn key_id(&self, key: &LockKey<'_>) -> Result<KeyId, Error> {
        Ok((
            self.redis.database(key.table).ok_or_else(|| no_database(key.table))?.number,
            key.partition,
            key.tag,
        ))
    }

    fn live_head(&self, program: &Program<'_>, key: &LockKey<'_>) -> Option<StoredRow<'_>> {
        let row = self.cx.store.row(key.table, key.partition, key.tag, key.key)?;
        (row.expiry().0 == 0 || row.expiry().0 > self.time_of(program)).then_some(row)
    }

    /// Whether a client's write of a key has been signalled, but is not visible yet.
    pub(super) fn is_being_written(&self, key: &LockKey<'_>) -> bool {
        let is_pending = self.participant.locks().find(key).is_some_and(|lock| {
            let Some((owner, is_prepared)) = self.participant.locks().exclusive(lock) else { return false };
            let is_purge = self.participant.locals().get(owner).is_some_and(|local| {
                local.origin == Origin::Housekeeping && local.id.session == self.cx.life.incarnation
            });
            !is_purge && (is_prepared || self.participant.locks().pending(lock).is_some())
        });
        is_pending || self.batches.has(Place { table: key.table, partition: key.partition, tag: key.tag })
    }

    /// Appends the key's token: the version of its head row, or a random number that its next write invalidates.
    pub(super) fn watch(
        &mut self,
        program: &Program<'_>,
        key: &LockKey<'_>,
        result: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let id = self.key_id(key)?;
        if let Some(version) = self.live_head(program, key).map(|row| row.version()) {
            Outcome::Token([version.epoch.0, version.number].map(u64::to_le_bytes).as_flattened())
                .encode(result);
            return Ok(());
        }
        let mut token = self.redis.random.next_u64();
        if !self.is_being_written(key) {
            let [recent, older] = &mut self.redis.watches.absent;
            token = *recent.entry(id).or_insert(older.remove(&id).unwrap_or(token));
            if recent.len() >= ABSENT_KEYS {
                *older = std::mem::take(recent);
            }
        }
        Outcome::Token(&token.to_le_bytes()).encode(result);
        Ok(())
    }

    /// Answers a request as soon as its key may have a type.
    pub(super) fn await_type(
        &mut self,
        program: &Program<'_>,
        key: &LockKey<'_>,
        kind: Type,
        waiter: (LinkId, u32),
    ) -> Result<(), Error> {
        let id = self.key_id(key)?;
        let found = self.live_head(program, key).and_then(|row| {
            Type::of_kind(layout::parse_head_body(self.cx.store.or_fetched(row).body()).ok()?.0)
        });
        if found == Some(kind) || self.is_being_written(key) {
            self.answer_waiters([waiter], true);
        } else if self.redis.watches.waiting < WAITERS_MAX {
            self.redis.watches.waiting += 1;
            self.redis.watches.waiters.entry(id).or_default().push(waiter);
        } else {
            let text =
                format!("{WAITERS_MAX} requests are waiting for Redis keys on node {}", self.cx.own.node);
            return Err(Error::new(ErrorCode::TooMany, text));
        }
        Ok(())
    }

    /// Reports a pending write of a key. A waiter's next command takes the key's lock, so it waits for the outcome.
    #[inline]
    pub(super) fn signal(&mut self, database: u8, place: Place) {
        #[cfg(feature = "mutations")]
        if self.mutated(crate::mutation::Mutation::KeepWatchTokens) {
            return;
        }
        let (id, watches) = ((database, place.partition, place.tag), &mut self.redis.watches);
        watches.absent.iter_mut().for_each(|tokens| _ = tokens.remove(&id));
        if let Some(waiters) = watches.waiters.remove(&id) {
            watches.waiting -= waiters.len();
            self.answer_waiters(waiters, true);
        }
    }

    /// Answers all waiters, at once or if that is due. Their clients ask again.
    pub(in crate::worker) fn release_waiters(&mut self, at_once: bool) {
        let watches = &mut self.redis.watches;
        if at_once || self.cx.now.since(watches.released) >= RELEASE_EVERY {
            (watches.released, watches.waiting) = (self.cx.now, 0);
            let waiters = std::mem::take(&mut watches.waiters);
            self.answer_waiters(waiters.into_values().flatten(), false);
        }
    }

    fn answer_waiters(&mut self, waiters: impl IntoIterator<Item = (LinkId, u32)>, is_ready: bool) {
        let mut result = Vec::new();
        Outcome::Token(if is_ready { &[1] } else { &[] }).encode(&mut result);
        waiters.into_iter().for_each(|(client, request)| self.answer_operation(client, request, &result));
    }
}
