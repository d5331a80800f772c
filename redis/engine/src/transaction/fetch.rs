//! Locks keys, and fetches as much of their values as is cheap.

use std::collections::BTreeMap;

use twofold_cluster_client::request::Operations;
use twofold_proto::{
    error::{Error, ErrorCode},
    operation::LockMode,
    wire::Reader,
};
use twofold_redis::{
    layout,
    operation::{Options, Outcome, Program, Task},
    value::{KeyType, partial::PartialValue},
};

use super::{Locked, Name, STATEMENT_KEYS, Transaction};
use crate::Stop;

/// The size of a head row that is fetched with its lock.
const FETCHED_BYTES_MAX: usize = 8 << 10;
/// A statement that locks more keys fetches no pages.
const PAGED_KEYS_MAX: usize = 256;

impl Transaction<'_> {
    /// Locks keys, each given with its database and whether the lock is exclusive. Transactions that lock all of their keys in
    /// one call cannot deadlock. Keys that are too long are left for their commands to report.
    pub async fn lock<'k>(
        &mut self,
        keys: impl IntoIterator<Item = (u8, &'k [u8], bool)>,
    ) -> Result<(), Stop> {
        let mut wanted = BTreeMap::<Name, bool>::new();
        for (db, key, is_exclusive) in keys.into_iter().filter(|(_, key, _)| layout::check_key(key).is_ok()) {
            if self.find(db, key).is_none_or(|(_, locked)| is_exclusive && !locked.is_exclusive) {
                *wanted.entry(Name::new(db, key)).or_default() |= is_exclusive;
            }
        }
        if wanted.is_empty() { Ok(()) } else { Box::pin(self.lock_names(wanted)).await }
    }

    /// Also locks the keys that are assumed to be absent, and those of an attempt that ended in a conflict.
    pub(super) async fn lock_names(&mut self, mut wanted: BTreeMap<Name, bool>) -> Result<(), Stop> {
        let assumed = std::mem::take(&mut self.assumed).into_iter().map(|name| (name, true));
        for (name, is_exclusive) in std::mem::take(&mut self.contended).into_iter().chain(assumed) {
            *wanted.entry(name).or_default() |= is_exclusive;
        }
        while !wanted.is_empty() {
            let some: Vec<_> = std::iter::from_fn(|| wanted.pop_first()).take(STATEMENT_KEYS).collect();
            if let Err(stop) = self.lock_and_fetch(&some).await {
                // Some assumptions may now be unchecked.
                if self.has_assumed {
                    self.failure.get_or_insert(stop.clone());
                }
                self.contended.extend(some);
                return Err(stop);
            }
        }
        Ok(())
    }

    async fn lock_and_fetch(&mut self, keys: &[(Name, bool)]) -> Result<(), Stop> {
        let (mut operations, fetches_ends) =
            (Operations::default(), keys.len() <= PAGED_KEYS_MAX && self.may_write_pages);
        for (name, is_exclusive) in keys {
            self.database(name.db).await?;
            let lock = if *is_exclusive { LockMode::Exclusive } else { LockMode::Shared };
            self.encode_fetch(
                Program::new(Task::Fetch, self.now),
                (name, lock),
                fetches_ends,
                &mut operations,
            );
        }
        self.hold(operations.bytes.len() + keys.len() * size_of::<Locked>())?;
        let found = self.statement(operations).await?;
        self.hold(found.bytes())?;
        for ((name, is_exclusive), result) in keys.iter().zip(found.iter()) {
            let fetched = self.fetched(result?, fetches_ends)?;
            let is_absent = fetched.is_absent();
            let locked = self.insert(name, fetched);
            locked.is_exclusive = *is_exclusive;
            if std::mem::take(&mut locked.is_assumed) && !is_absent {
                return Err(self.misjudged());
            }
        }
        Ok(())
    }

    /// Makes the transaction run again, because a key or an element that it assumed to be absent exists.
    pub(super) fn misjudged(&mut self) -> Stop {
        self.has_misjudged = true;
        Error::new(ErrorCode::Deadlock, "a key or an element that a script was expected to create exists")
            .into()
    }

    pub(super) fn encode_fetch(
        &self,
        program: Program<'_>,
        (name, lock): (&Name, LockMode),
        fetches_ends: bool,
        operations: &mut Operations,
    ) {
        let mut options = Vec::new();
        Options { fetches_ends, ..Options::default() }.encode(&mut options);
        self.encode(
            Program { reply_limit: FETCHED_BYTES_MAX, commands: &options, ..program },
            name,
            lock,
            operations,
        );
    }

    /// What the result of [`Transaction::encode_fetch`] has of a value.
    pub(super) fn fetched(&self, result: &[u8], has_ends: bool) -> Result<Locked, Stop> {
        let Outcome::Token(token) = Outcome::parse(result)? else { return Ok(Locked::default()) };
        let (mut reader, mut row) = (Reader::new(token, "fetched value"), None);
        if !token.is_empty() {
            row = Some((reader.u64()?, if has_ends { reader.block()? } else { reader.rest() }));
        }
        Ok(match self.copy_of(row) {
            (value, None) => Locked { local: Some(value), ..Locked::default() },
            (_, Some(head)) if has_ends && head.kind != KeyType::String => {
                let ((expiry, body), mut pages) = (row.unwrap_or_default(), BTreeMap::new());
                while !reader.is_empty() {
                    pages.insert(reader.u64()?, reader.block()?.to_vec());
                }
                let partial = PartialValue::new(&head, body, (expiry != 0).then_some(expiry), pages);
                Locked { partial: Some(Box::new(partial)), ..Locked::default() }
            }
            _ => Locked::default(),
        })
    }

    /// Whether a key is locked exclusively, or is assumed to be absent.
    pub(crate) fn has_locked(&self, db: u8, key: &[u8]) -> bool {
        self.find(db, key).is_some_and(|(_, locked)| locked.is_exclusive)
    }

    pub(crate) fn knows_absence(&self, db: u8, key: &[u8]) -> bool {
        self.find(db, key).is_some_and(|(_, locked)| locked.is_absent())
    }

    /// Treats a key as locked and absent, and checks that with the next locks or before the commit. If the key exists, the
    /// transaction runs again without assumptions. Returns false if it has to be locked now.
    pub(crate) fn assume_absent(&mut self, db: u8, key: &[u8]) -> bool {
        let can_assume = self.may_assume
            && self.handle.is_some()
            && self.assumed.len() < STATEMENT_KEYS
            && self.databases.contains_key(&db)
            && layout::check_key(key).is_ok()
            && self.find(db, key).is_none();
        if can_assume {
            let (name, local) = (Name::new(db, key), Some(self.new_value()));
            self.insert(&name, Locked { is_exclusive: true, is_assumed: true, local, ..Locked::default() });
            self.assumed.push(name);
            self.has_assumed = true;
        }
        can_assume
    }
}
