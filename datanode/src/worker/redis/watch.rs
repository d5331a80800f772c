//! Tokens for WATCH, and requests that wait for a key on behalf of blocking commands.

use std::collections::BTreeMap;

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::PartitionId,
    link::links::LinkId,
    time::{Duration, Time},
};
use twofold_redis::{
    layout,
    operation::{Outcome, Program},
    value::KeyType,
};
use twofold_storage::{arena::StoredRow, lock::LockKey, place::Place};

use super::{Redis, evaluate::time_of, no_database};
use crate::worker::{
    Worker,
    context::Context,
    participant::{Origin, ParticipantState},
    write::Batches,
};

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

impl Redis {
    fn key_id(&self, key: &LockKey<'_>) -> Result<KeyId, Error> {
        Ok((self.database(key.table).ok_or_else(|| no_database(key.table))?.number, key.partition, key.tag))
    }

    /// Appends the key's token: the version of its head row, or a random number that its next write invalidates.
    pub(super) fn watch(
        &mut self,
        cx: &Context,
        participant: &ParticipantState,
        batches: &Batches,
        program: &Program<'_>,
        key: &LockKey<'_>,
        result: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let id = self.key_id(key)?;
        if let Some(version) = live_head(cx, program, key).map(|row| row.version()) {
            Outcome::Token([version.epoch.0, version.number].map(u64::to_le_bytes).as_flattened())
                .encode(result);
            return Ok(());
        }
        let mut token = self.random.next_u64();
        if !is_being_written(cx, participant, batches, key) {
            let [recent, older] = &mut self.watches.absent;
            token = *recent.entry(id).or_insert(older.remove(&id).unwrap_or(token));
            if recent.len() >= ABSENT_KEYS {
                *older = std::mem::take(recent);
            }
        }
        Outcome::Token(&token.to_le_bytes()).encode(result);
        Ok(())
    }

    /// Reports a pending write of a key. A waiter's next command takes the key's lock, so it waits for the outcome.
    #[inline]
    pub(super) fn signal(&mut self, cx: &mut Context, database: u8, place: Place) {
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::KeepWatchTokens) {
            return;
        }
        let (id, watches) = ((database, place.partition, place.tag), &mut self.watches);
        watches.absent.iter_mut().for_each(|tokens| _ = tokens.remove(&id));
        self.wake_waiters(cx, database, place);
    }

    #[inline]
    pub(super) fn wake_waiters(&mut self, cx: &mut Context, database: u8, place: Place) {
        let watches = &mut self.watches;
        if let Some(waiters) = watches.waiters.remove(&(database, place.partition, place.tag)) {
            watches.waiting -= waiters.len();
            answer_waiters(cx, waiters, true);
        }
    }

    /// Answers all waiters, at once or if that is due. Their clients ask again.
    pub fn release_waiters(&mut self, cx: &mut Context, at_once: bool) {
        let watches = &mut self.watches;
        if at_once || cx.now.since(watches.released) >= RELEASE_EVERY {
            (watches.released, watches.waiting) = (cx.now, 0);
            let waiters = std::mem::take(&mut watches.waiters);
            answer_waiters(cx, waiters.into_values().flatten(), false);
        }
    }
}

impl Worker {
    /// Answers a request as soon as its key may have a type, or the program's command may return 1. `result` is a buffer.
    pub(super) fn await_type(
        &mut self,
        program: &Program<'_>,
        key: &LockKey<'_>,
        kind: KeyType,
        waiter: (LinkId, u32),
        result: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let id = self.redis.key_id(key)?;
        let is_ready = if program.commands.is_empty() {
            let found = live_head(&self.cx, program, key).and_then(|row| {
                KeyType::of_kind(layout::parse_head_body(self.cx.store.or_fetched(row).body()).ok()?.0)
            });
            found == Some(kind)
        } else {
            self.evaluate_commands(program, key, None, None, result)?;
            // The request runs again once its rows have been fetched.
            if result.is_empty() {
                return Ok(());
            }
            !std::mem::take(result).ends_with(b":0\r\n")
        };
        if is_ready || is_being_written(&self.cx, &self.participant, &self.batches, key) {
            answer_waiters(&mut self.cx, [waiter], true);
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
}

fn live_head<'w>(cx: &'w Context, program: &Program<'_>, key: &LockKey<'_>) -> Option<StoredRow<'w>> {
    let row = cx.store.row(key.table, key.partition, key.tag, key.key)?;
    (row.expiry().0 == 0 || row.expiry().0 > time_of(cx, program)).then_some(row)
}

/// Whether a client's write of a key has been signalled, but is not visible yet.
pub(super) fn is_being_written(
    cx: &Context,
    participant: &ParticipantState,
    batches: &Batches,
    key: &LockKey<'_>,
) -> bool {
    let is_pending = participant.locks().find(key).is_some_and(|lock| {
        let Some((owner, is_prepared)) = participant.locks().exclusive(lock) else { return false };
        let is_purge = participant.locals().get(owner).is_some_and(|local| {
            local.origin == Origin::Housekeeping && local.id.session == cx.life.incarnation
        });
        !is_purge && (is_prepared || participant.locks().pending(lock).is_some())
    });
    is_pending || batches.has(Place { table: key.table, partition: key.partition, tag: key.tag })
}

fn answer_waiters(cx: &mut Context, waiters: impl IntoIterator<Item = (LinkId, u32)>, is_ready: bool) {
    let mut result = Vec::new();
    Outcome::Token(if is_ready { &[1] } else { &[] }).encode(&mut result);
    waiters.into_iter().for_each(|(client, request)| cx.answer_operation(client, request, &result));
}
