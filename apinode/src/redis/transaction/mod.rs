//! Interactive transactions, for scripts, WATCH, commands on several keys, and anything too large for one operation.
//!
//! Locking a key fetches its value if that is small. Commands then run on this local copy, which is written back at the commit.
//! Commands on other values run at their primaries.

mod execute;
mod transfer;

use std::{any::Any, collections::BTreeMap, rc::Rc};

use twofold_proto::{message::TransactionState, operation::LockMode, placement::KeyHash};
use twofold_redis::{
    fault::Fault,
    layout,
    operation::{Outcome, Program, Task},
    value::OwnedValue,
};

use super::{
    Database, Engine, Stop, Watch,
    engine::token,
    stop::{Retries, results},
};
use crate::request::{Answer, Begin, End, Operations, Request, Results, Statement};

/// Bytes of the commands in one operation.
pub(super) const PROGRAM_BYTES_MAX: usize = 2 << 20;
/// Bytes of the replies to one request.
pub(super) const RESULTS_BYTES: usize = 12 << 20;
/// Keys that one statement locks, and the size of a head row that is fetched with its lock.
const STATEMENT_KEYS: usize = 1024;
const FETCHED_BYTES_MAX: usize = 8 << 10;
/// Memory is reserved in steps of this size. A transaction that needs less reserves nothing.
const RESERVED_STEP: usize = 256 << 10;

/// A key. Keys are locked in this order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Name {
    db: u8,
    hash: KeyHash,
    key: Vec<u8>,
}

impl Name {
    fn new(db: u8, key: &[u8]) -> Name {
        Name { db, hash: KeyHash::of(key), key: key.to_vec() }
    }
}

/// A locked key.
#[derive(Debug, Default)]
struct Locked {
    is_exclusive: bool,
    /// Its current value, unless only the primary has it.
    local: Option<OwnedValue>,
    /// Whether `local` must be written.
    is_changed: bool,
    /// Bytes that commands have written at the primary.
    written: usize,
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
    keys: BTreeMap<Name, Locked>,
    /// Why it can no longer commit.
    failure: Option<Stop>,
    unreserved_bytes: usize,
    reservations: Vec<Box<dyn Any>>,
}

impl Engine {
    /// Runs `body` in a transaction, and commits if it succeeds. After a deadlock or a failover, `body` runs again.
    pub async fn transact<T>(
        &self,
        mut body: impl AsyncFnMut(&mut Transaction<'_>) -> Result<T, Stop>,
    ) -> Result<T, Stop> {
        let (mut retries, mut timestamp) = (Retries::default(), None);
        loop {
            let mut transaction = Transaction {
                engine: self,
                handle: None,
                statements: 0,
                timestamp,
                now: self.cluster().time().0,
                databases: BTreeMap::new(),
                keys: BTreeMap::new(),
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
            timestamp = transaction.timestamp;
            drop(transaction);
            retries.after(self.cluster(), stop).await?;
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
        exclusive.map(|(name, _)| name.key.clone()).collect()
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

    fn locked(&mut self, name: &Name) -> &mut Locked {
        self.keys.get_mut(name).expect("the key is locked")
    }

    /// Locks keys, each given with its database and whether the lock is exclusive. Transactions that lock all of their keys in
    /// one call cannot deadlock. Keys that are too long are left for their commands to report.
    pub async fn lock<'k>(
        &mut self,
        keys: impl IntoIterator<Item = (u8, &'k [u8], bool)>,
    ) -> Result<(), Stop> {
        let mut wanted = BTreeMap::<Name, bool>::new();
        for (db, key, is_exclusive) in keys.into_iter().filter(|(_, key, _)| layout::check_key(key).is_ok()) {
            let name = Name::new(db, key);
            if self.keys.get(&name).is_none_or(|locked| is_exclusive && !locked.is_exclusive) {
                *wanted.entry(name).or_default() |= is_exclusive;
            }
        }
        while !wanted.is_empty() {
            let some = std::iter::from_fn(|| wanted.pop_first()).take(STATEMENT_KEYS).collect();
            Box::pin(self.lock_and_fetch(some)).await?;
        }
        Ok(())
    }

    async fn lock_and_fetch(&mut self, keys: Vec<(Name, bool)>) -> Result<(), Stop> {
        let mut operations = Operations::default();
        for (name, is_exclusive) in &keys {
            self.database(name.db).await?;
            let program = Program { reply_limit: FETCHED_BYTES_MAX, ..Program::new(Task::Fetch, self.now) };
            self.encode(
                program,
                name,
                if *is_exclusive { LockMode::Exclusive } else { LockMode::Shared },
                &mut operations,
            );
        }
        self.hold(operations.bytes.len() + keys.len() * size_of::<Locked>())?;
        let found = self.statement(operations).await?;
        self.hold(found.bytes())?;
        for ((name, is_exclusive), result) in keys.into_iter().zip(found.iter()) {
            let local = match Outcome::parse(result?)? {
                Outcome::Token(head) => {
                    Some(self.copy_of(head)).filter(|(_, head)| head.is_none()).map(|(value, _)| value)
                }
                _ => None,
            };
            self.keys.entry(name).or_insert(Locked { local, ..Locked::default() }).is_exclusive =
                is_exclusive;
        }
        Ok(())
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
