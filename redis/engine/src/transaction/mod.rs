//! Interactive transactions, for scripts, WATCH, commands on several keys, and anything too large for one operation.
//!
//! Locking a key fetches its value if that is small. Commands then run on this local copy, which is written back at the commit.
//! Of a large list or stream it fetches both ends, which serve in the same way until a command needs another page. Other commands
//! run at their primaries.

mod deferred;
mod execute;
mod fetch;
pub(super) mod transfer;

use std::{any::Any, collections::BTreeMap, rc::Rc};

use hashbrown::HashTable;
use twofold_cluster_client::request::{Answer, Begin, End, Operations, Request, Results, Statement};
use twofold_proto::{error::ErrorCode, message::TransactionState, operation::LockMode, placement::KeyHash};
use twofold_redis::{
    event::Event,
    fault::Fault,
    operation::{Program, Task},
    value::{OwnedValue, partial::PartialValue},
};

use super::{
    Database, Engine, Stop, Watch,
    engine::token,
    stop::{Retries, results},
};

/// Bytes of the commands in one operation.
pub(super) const PROGRAM_BYTES_MAX: usize = 2 << 20;
/// Bytes of the replies to one request.
pub(super) const RESULTS_BYTES: usize = 12 << 20;
/// Keys that one statement locks.
const STATEMENT_KEYS: usize = 1024;
/// Memory is reserved in steps of this size. A transaction that needs less reserves nothing.
const RESERVED_STEP: usize = 256 << 10;

/// A key. Keys are locked in this order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Name {
    db: u8,
    hash: KeyHash,
    key: Rc<[u8]>,
}

impl Name {
    pub(crate) fn new(db: u8, key: &[u8]) -> Name {
        Name { db, hash: KeyHash::of(key), key: key.into() }
    }
}

/// A hash for finding a locked key. Scripts do that for every command, and it is much cheaper than the key's MD5.
fn quick_hash(key: &[u8]) -> u64 {
    u64::from(crc32fast::hash(key)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// A locked key.
#[derive(Debug, Default)]
pub(crate) struct Locked {
    is_exclusive: bool,
    /// Its current value, unless only the primary has it.
    pub local: Option<OwnedValue>,
    /// Whether `local` must be written.
    is_changed: bool,
    /// Whether the transaction has given it a value that `local` may no longer show.
    has_existed: bool,
    /// A part of its current value, if `local` is `None`.
    partial: Option<Box<PartialValue>>,
    /// Whether it is not locked yet, and is assumed to have been absent.
    is_assumed: bool,
    /// The keyspace events of the changes in `local`.
    events: Vec<Event>,
    /// Bytes that commands have written at the primary.
    written: usize,
}

impl Locked {
    fn is_absent(&self) -> bool {
        self.local.as_ref().is_some_and(|value| value.key_type().is_none())
    }

    fn has_changes(&self) -> bool {
        self.is_changed || self.written > 0 || self.partial.as_ref().is_some_and(|partial| partial.is_changed)
    }
}

/// An open transaction. Dropping it rolls it back.
pub struct Transaction<'e> {
    engine: &'e Engine,
    /// From its first statement on.
    handle: Option<(u64, Box<dyn Any>)>,
    statements: u32,
    timestamp: Option<u64>,
    now: u64,
    databases: BTreeMap<u8, Rc<Database>>,
    keys: HashTable<(Name, Locked)>,
    /// The keys that are assumed to be absent and not locked yet.
    assumed: Vec<Name>,
    deferred: deferred::Deferred,
    /// The keys of an attempt that ended in a conflict, with whether their locks are exclusive.
    contended: Vec<(Name, bool)>,
    /// Only the first attempt assumes anything.
    may_assume: bool,
    has_assumed: bool,
    has_misjudged: bool,
    /// How often the running script will run again in it.
    pub(super) further_runs: usize,
    /// Whether commands run on partial values. Unlike a command at the primary, writing their pages fails when memory is full.
    may_write_pages: bool,
    /// Why it can no longer commit.
    failure: Option<Stop>,
    unreserved_bytes: usize,
    reservations: Vec<Box<dyn Any>>,
}

impl Engine {
    /// Runs `body` in a transaction, and commits if it succeeds. After a deadlock or a failover, `body` runs again, and
    /// its first locks include all keys that it used before.
    pub async fn transact<T>(
        &self,
        mut body: impl AsyncFnMut(&mut Transaction<'_>) -> Result<T, Stop>,
    ) -> Result<T, Stop> {
        let (mut retries, mut timestamp, mut contended) = (Retries::default(), None, Vec::new());
        let (mut may_assume, mut may_write_pages, mut has_misjudged) = (true, true, false);
        loop {
            let mut transaction = Transaction {
                engine: self,
                handle: None,
                statements: 0,
                timestamp,
                now: self.cluster().time().0,
                databases: BTreeMap::new(),
                keys: HashTable::new(),
                assumed: Vec::new(),
                deferred: Vec::new(),
                contended,
                may_assume,
                has_assumed: false,
                has_misjudged,
                further_runs: 0,
                may_write_pages,
                failure: None,
                unreserved_bytes: 0,
                reservations: Vec::new(),
            };
            let stop = match (body(&mut transaction).await, transaction.failure.take()) {
                (_, Some(stop)) | (Err(stop), None) => stop,
                (Ok(value), None) => match Box::pin(transaction.commit()).await {
                    Ok(()) => return Ok(value),
                    Err(stop) => stop,
                },
            };
            (timestamp, has_misjudged, may_assume) =
                (transaction.timestamp, transaction.has_misjudged, false);
            let is_full = matches!(stop.code(), Some(ErrorCode::TableFull | ErrorCode::DiskFull));
            let has_partial_changes =
                transaction.keys.iter().any(|(_, locked)| locked.partial.is_some() && locked.has_changes());
            contended = transaction.into_used_keys();
            contended.retain(|_| stop.code() == Some(ErrorCode::Deadlock));
            if !(is_full && has_partial_changes && std::mem::take(&mut may_write_pages)) {
                retries.after(self.cluster(), stop).await?;
            }
        }
    }
}

impl<'e> Transaction<'e> {
    /// Its engine.
    pub fn engine(&self) -> &'e Engine {
        self.engine
    }

    /// The time of all its commands, in Unix milliseconds.
    pub fn now(&self) -> u64 {
        self.now
    }

    /// The keys of a database that it may have changed.
    pub fn written(&self, db: u8) -> Vec<Vec<u8>> {
        let exclusive = self.keys.iter().filter(|(name, locked)| name.db == db && locked.is_exclusive);
        let mut names: Vec<_> = exclusive.map(|(name, _)| name).collect();
        names.sort_unstable();
        names.into_iter().map(|name| name.key.to_vec()).collect()
    }

    /// Whether an earlier attempt has assumed that a key or an element was absent, and was wrong.
    pub fn has_misjudged(&self) -> bool {
        self.has_misjudged
    }

    /// The keys that it has locked or tried to lock. A script can derive new keys on every run, so their number is limited.
    fn into_used_keys(self) -> Vec<(Name, bool)> {
        let locked = self.keys.into_iter().map(|(name, locked)| (name, locked.is_exclusive));
        self.contended.into_iter().chain(locked).take(STATEMENT_KEYS).collect()
    }

    /// A database, with the same tables throughout the transaction.
    pub async fn database(&mut self, db: u8) -> Result<Rc<Database>, Stop> {
        if let Some(database) = self.databases.get(&db) {
            return Ok(database.clone());
        }
        let database = self.engine.database(db).await?;
        Ok(self.databases.entry(db).or_insert(database).clone())
    }

    /// Runs operations as one statement.
    pub async fn statement(&mut self, operations: Operations) -> Result<Results, Stop> {
        self.submit(operations, End::Stay).await
    }

    async fn submit(&mut self, operations: Operations, end: End) -> Result<Results, Stop> {
        match self.deferred.is_empty() {
            true => self.submit_statement(operations, end).await,
            false => Box::pin(self.submit_with_deferred(operations, end)).await,
        }
    }

    async fn submit_statement(&mut self, operations: Operations, end: End) -> Result<Results, Stop> {
        self.failure.clone().map_or(Ok(()), Err)?;
        let cluster = self.engine.cluster();
        let begin = self.handle.is_none().then_some(Begin { timestamp: self.timestamp, ..Begin::default() });
        let handle = self.handle.get_or_insert_with(|| cluster.new_transaction()).0;
        self.statements += 1;
        let statement =
            Statement { handle, begin, number: self.statements, operations, end, ..Statement::default() };
        let answer = cluster.submit(Request::Statement(statement)).await;
        match &answer {
            Answer::Statement { timestamp, .. } => self.timestamp = Some(*timestamp),
            Answer::Failed(failure) if failure.state != TransactionState::Open => {
                self.failure = Some(failure.into())
            }
            _ => {}
        }
        if begin.is_some() {
            // The first locks may have taken long, and no command has run yet.
            self.now = cluster.time().0;
        }
        results(answer)
    }

    /// Prevents the commit, because a command has failed in a way that cannot be undone alone.
    fn fail(&mut self, fault: Fault) -> Stop {
        self.failure.get_or_insert(fault.into()).clone()
    }

    /// Accounts for memory that is held until the transaction ends.
    fn hold(&mut self, bytes: usize) -> Result<(), Stop> {
        self.unreserved_bytes += bytes;
        if self.unreserved_bytes >= RESERVED_STEP {
            self.reservations
                .push(self.engine.cluster().reserve(std::mem::take(&mut self.unreserved_bytes))?);
        }
        Ok(())
    }

    /// Appends an operation on a key whose database has been opened.
    fn encode(&self, program: Program<'_>, name: &Name, lock: LockMode, operations: &mut Operations) {
        program.encode(
            (name.db, self.databases[&name.db].heads.id),
            (&name.key, name.hash),
            lock,
            &mut operations.bytes,
        );
        operations.count += 1;
    }

    /// A program for a key that is locked already.
    fn program(&self, task: Task) -> Program<'static> {
        Program { is_time_fixed: true, ..Program::new(task, self.now) }
    }

    #[inline]
    fn find(&self, db: u8, key: &[u8]) -> Option<&(Name, Locked)> {
        self.keys.find(quick_hash(key), |(name, _)| name.db == db && *name.key == *key)
    }

    pub(crate) fn state(&self, name: &Name) -> &Locked {
        &self.find(name.db, &name.key).expect("the key is locked").1
    }

    fn locked(&mut self, name: &Name) -> &mut Locked {
        &mut self.keys.find_mut(quick_hash(&name.key), |(own, _)| own == name).expect("the key is locked").1
    }

    /// Adds a key unless it is known, and returns its state.
    fn insert(&mut self, name: &Name, locked: Locked) -> &mut Locked {
        let entry =
            self.keys.entry(quick_hash(&name.key), |(own, _)| own == name, |(own, _)| quick_hash(&own.key));
        &mut entry.or_insert_with(|| (name.clone(), locked)).into_mut().1
    }

    /// Locks watched keys, and returns whether none has been modified. This must precede the transaction's commands.
    pub async fn is_unchanged(&mut self, watches: &[Watch]) -> Result<bool, Stop> {
        self.lock(watches.iter().map(|watch| (watch.db, &watch.key[..], true))).await?;
        for some in watches.chunks(STATEMENT_KEYS) {
            let mut operations = Operations::default();
            for watch in some {
                self.encode(
                    Program::new(Task::Watch, self.now),
                    &Name::new(watch.db, &watch.key),
                    LockMode::Shared,
                    &mut operations,
                );
            }
            for (watch, result) in some.iter().zip(self.statement(operations).await?.iter()) {
                if token(result?)? != watch.token {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}
