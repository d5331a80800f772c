//! Transfers under every kind of lock. Each table keeps its total, so the locks must exclude each other.
//!
//! Transactions that lock rows in ascending order, or a single hot row, must never be deadlock victims. The others deadlock
//! often. Without faults, no wait may end by the cluster's lock timeout.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::{Bound, RangeInclusive},
};

use twofold_cluster_client::request::{
    Answer, Begin, End, Isolation, Locking, Options, Request, Scope, Statement,
};
use twofold_proto::{
    catalog::{
        Table,
        schema::{ColumnType, Schema},
    },
    error::ErrorCode,
    failure::Failure,
    message::{TransactionState, WhenLocked},
    operation::{Change, LockMode, Operation, range_lock::LockedRange},
    placement::KeyHash,
    random::Random,
    row::{index::EntryRange, value::ValueRef},
    time::{Duration, Time},
};

use super::{
    Step, rows,
    users::{Evidence, User, Work, within},
};
use crate::{
    checkers::{Verdict, Violation},
    history::Outcome,
};

/// Its rows are locked in ascending order.
const ORDERED: &str = "locks in order";
/// Its rows and ranges are locked in any order.
const TANGLED: &str = "locks in any order";
/// Sessions lock it as a whole, while others write single statements.
const GUARDED: &str = "table locks";
const TABLES: [&str; 3] = [ORDERED, TANGLED, GUARDED];
const ROWS: u64 = 5;
/// A further row of [`ORDERED`], which counts up.
const HOT_ROW: u64 = ROWS;
/// Without faults, a request that does not wait for locks is answered within this time.
const PROMPTLY: Duration = Duration::from_millis(100);
/// A workload can begin before every node has its first lease. The client retries the refused requests within this time.
const FIRST_LEASES: Duration = Duration::from_millis(300);

/// A statement that takes locks.
#[derive(Debug, Default)]
struct Part {
    operations: Vec<Operation>,
    /// The rows whose balances its first operations return.
    reads: Vec<u64>,
    locking: Locking,
}

/// A transaction that takes its locks, and then moves money between rows that it has read.
#[derive(Debug)]
pub struct Script {
    table: &'static str,
    /// The first is in flight.
    parts: VecDeque<Part>,
    sent: Time,
    balances: BTreeMap<u64, i64>,
    /// Whether it may write rows that it holds in shared mode.
    upgrades: bool,
}

/// What a user waits for.
#[derive(Debug)]
pub enum Waits {
    /// A statement of a script; with no parts left, its commit.
    Script(Script),
    /// The lock on `GUARDED`, by the handle of the transaction that holds it.
    TableLock(u64),
    /// The balances under that lock.
    GuardedRead(u64),
    /// A transfer under that lock.
    GuardedWrite(u64),
    /// The release of that lock.
    Unlock,
}

/// The workload.
#[derive(Debug)]
pub struct Locks {
    /// Whether the run has no faults.
    is_calm: bool,
    /// When the first transaction began.
    started: Option<Time>,
}

fn read_part(schema: &Schema, reads: &[u64], mut mode: impl FnMut() -> LockMode) -> Part {
    let operations = reads.iter().map(|&row| rows::read(schema, row, mode())).collect();
    Part { operations, reads: reads.to_vec(), locking: Locking::default() }
}

fn add(schema: &Schema, row: u64, amount: i64) -> Operation {
    rows::update(schema, row, Change::Add(ValueRef::Int(amount)))
}

/// Locks these keys on all workers, or else the whole table.
fn lock_range(
    schema: &Schema,
    keys: Option<RangeInclusive<u64>>,
    mode: LockMode,
    random: &mut Random,
) -> Operation {
    let of_index = keys.map(|keys| {
        let (index, low, high) =
            (&schema.indexes[rows::BY_KEY], ValueRef::UInt(*keys.start()), ValueRef::UInt(*keys.end()));
        let range = EntryRange::new(schema, index, &[], Bound::Included(&low), Bound::Included(&high));
        (index.id, range.expect("the bounds are numbers"))
    });
    let hash = KeyHash::of(&random.next_u64().to_be_bytes());
    let mut operation = Operation::lock_range(schema, hash, &LockedRange { everywhere: true, of_index });
    operation.lock = mode;
    operation
}

/// Overwrites two of the balances with the result of a transfer.
fn transfer(schema: &Schema, balances: BTreeMap<u64, i64>, random: &mut Random) -> Vec<Operation> {
    let (mut balances, amount) = (Vec::from_iter(balances), random.between(1, 9) as i64);
    random.shuffle(&mut balances);
    let set = |row, value| rows::update(schema, row, Change::Set(ValueRef::Int(value)));
    match balances[..] {
        [(from, rich), (to, poor), ..] => vec![set(from, rich - amount), set(to, poor + amount)],
        _ => Vec::new(),
    }
}

/// Between two and all rows, in any order.
fn some_rows(random: &mut Random) -> Vec<u64> {
    let mut rows: Vec<u64> = (0..ROWS).collect();
    random.shuffle(&mut rows);
    rows.truncate(random.between(2, ROWS) as usize);
    rows
}

impl Locks {
    /// `is_calm` is whether the run has no faults.
    pub fn new(is_calm: bool) -> Locks {
        Locks { is_calm, started: None }
    }

    fn ordered(schema: &Schema, random: &mut Random) -> Vec<Part> {
        if random.one_in(4) {
            let write = Part { operations: vec![add(schema, HOT_ROW, 1)], ..Part::default() };
            let read = random.one_in(2).then(|| read_part(schema, &[HOT_ROW], || LockMode::Exclusive));
            return read.into_iter().chain([write]).collect();
        }
        let mut rows = some_rows(random);
        rows.sort_unstable();
        let size = random.between(1, ROWS) as usize;
        let part = |batch: &[u64]| match random.below(4) {
            0 => {
                Part { operations: batch.iter().map(|&row| add(schema, row, 0)).collect(), ..Part::default() }
            }
            _ => read_part(schema, batch, || {
                if random.one_in(4) { LockMode::Shared } else { LockMode::Exclusive }
            }),
        };
        rows.chunks(size).map(part).collect()
    }

    fn tangled(schema: &Schema, random: &mut Random) -> Vec<Part> {
        let mode = *random.pick(&[LockMode::Shared, LockMode::Exclusive]);
        let mut parts: Vec<Part> = if random.one_in(3) {
            let low = random.below(ROWS - 1);
            let keys = low..=random.between(low + 1, ROWS - 1);
            let range = lock_range(schema, Some(keys.clone()).filter(|_| !random.one_in(4)), mode, random);
            let read = read_part(schema, &Vec::from_iter(keys), || LockMode::None);
            vec![Part { operations: vec![range], ..Part::default() }, read]
        } else {
            let (rows, size) = (some_rows(random), random.between(1, 3) as usize);
            rows[..rows.len().min(3)].chunks(size).map(|batch| read_part(schema, batch, || mode)).collect()
        };
        for part in &mut parts {
            match random.below(10) {
                0 => part.locking.when_locked = WhenLocked::Fail,
                1 => part.locking.when_locked = WhenLocked::Skip,
                2 | 3 => part.locking.timeout = Some(Duration::from_millis(random.between(1, 8))),
                _ => {}
            }
        }
        parts
    }

    fn send(mut script: Script, user: &mut User<'_, Waits>) -> Step {
        let options = user.options();
        script.sent = user.now;
        let Some(part) = script.parts.front() else {
            let writes =
                transfer(&user.schema(script.table), std::mem::take(&mut script.balances), user.random);
            return user.statement(Waits::Script(script), &writes, End::Commit, options);
        };
        let (operations, scope) = (part.operations.clone(), Scope::Locking(part.locking));
        within(scope, user.statement(Waits::Script(script), &operations, End::Stay, options))
    }

    fn check_failure(
        &self,
        failure: &Failure,
        locking: Locking,
        waited: Duration,
        user: &mut User<'_, Waits>,
    ) {
        if failure.error.code != ErrorCode::LockWaitTimeout {
            return;
        }
        let is_wrong = match (locking.when_locked, locking.timeout) {
            (WhenLocked::Wait, None) => self.is_calm,
            (WhenLocked::Wait, Some(timeout)) => {
                user.record.mark("a request's own lock timeout expired");
                waited < timeout / 2
            }
            _ => {
                user.record.mark("a request failed instead of waiting");
                let served = user.now.since(self.started.unwrap_or(user.now)).saturating_sub(FIRST_LEASES);
                self.is_calm && waited.min(served) > PROMPTLY
            }
        };
        if is_wrong {
            let explanation = format!("{failure:?} after {waited:?} with {locking:?}, at {:?}", user.now);
            user.record.blame("lock timeout", explanation);
        }
    }

    fn go_on(&self, mut script: Script, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        let (part, schema) = (script.parts.pop_front().unwrap_or_default(), user.schema(script.table));
        match answer {
            Answer::Statement { state: TransactionState::Open, results, .. } => {
                for ((&row, read), bytes) in part.reads.iter().zip(&part.operations).zip(results.iter()) {
                    match rows::result(&schema, bytes.expect("an open transaction has its results")).before {
                        Some(_) if read.lock == LockMode::Shared && !script.upgrades => {}
                        Some(value) => _ = script.balances.insert(row, rows::signed(&value)),
                        None if part.locking.when_locked == WhenLocked::Skip => {
                            user.record.mark("a locked row was skipped")
                        }
                        None => user.record.blame("missing row", format!("row {row} in {script:?}")),
                    }
                }
                return Locks::send(script, user);
            }
            Answer::Failed(failure) => {
                if script.table == ORDERED && failure.error.code == ErrorCode::Deadlock {
                    user.record.blame("false deadlock", format!("{failure:?} at {:?} in {part:?}", user.now));
                }
                self.check_failure(failure, part.locking, user.now.since(script.sent), user);
                if failure.state == TransactionState::Open {
                    return user.roll_back();
                }
            }
            _ => {}
        }
        user.ended(answer, &[]);
        Step::Rest
    }

    /// Opens a transaction that only holds a table lock. It is not part of the history.
    fn lock_table(user: &mut User<'_, Waits>) -> Step {
        let (handle, lock) =
            (user.fresh(), lock_range(&user.schema(GUARDED), None, LockMode::Exclusive, user.random));
        // A gate must not stand in for the lock, whether it blocks all writers or none.
        let gate = [0, u64::MAX].get(handle as usize % 3);
        let gate = gate.map(|timestamp| Operation::lock_gate(&user.schema(GUARDED), *timestamp));
        let (begin, operations) =
            (Some(Begin::default()), rows::operations(&gate.into_iter().chain([lock]).collect::<Vec<_>>()));
        let statement = Statement { handle, begin, number: 1, operations, ..Statement::default() };
        user.ask(Waits::TableLock(handle), Request::Statement(statement))
    }

    fn run_guarded(waits: Waits, handle: u64, operations: &[Operation], user: &mut User<'_, Waits>) -> Step {
        let isolation = Isolation::ReadCommitted;
        user.begin(isolation);
        let request = Request::Transaction {
            operations: rows::operations(operations),
            isolation,
            options: Options::default(),
        };
        within(
            Scope::Locking(Locking { table_locks: Some(handle), ..Locking::default() }),
            user.ask(waits, request),
        )
    }

    fn unlock_table(handle: u64, user: &mut User<'_, Waits>) -> Step {
        let statement = Statement { handle, number: 2, end: End::Rollback, ..Statement::default() };
        user.ask(Waits::Unlock, Request::Statement(statement))
    }
}

impl Work for Locks {
    type Waits = Waits;

    fn tables(&self) -> Vec<Table> {
        TABLES.map(|name| rows::table(name, ColumnType::I64)).into()
    }

    fn opening(&mut self, user: &mut User<'_, Waits>) -> Vec<Operation> {
        let insert = |name: &str, row| rows::insert(&user.schema(name), row, ValueRef::Int(0));
        let all = TABLES.into_iter().flat_map(|name| (0..ROWS).map(move |row| (name, row)));
        all.chain([(ORDERED, HOT_ROW)]).map(|(name, row)| insert(name, row)).collect()
    }

    fn next(&mut self, user: &mut User<'_, Waits>) -> Step {
        self.started.get_or_insert(user.now);

        let (table, parts) = match user.random.below(16) {
            0 => return Locks::lock_table(user),
            1..3 => {
                let (schema, rows) = (user.schema(GUARDED), some_rows(user.random));
                let operations = vec![add(&schema, rows[0], -1), add(&schema, rows[1], 1)];
                (GUARDED, vec![Part { operations, ..Part::default() }])
            }
            3..10 => (ORDERED, Locks::ordered(&user.schema(ORDERED), user.random)),
            _ => (TANGLED, Locks::tangled(&user.schema(TANGLED), user.random)),
        };
        user.begin(Isolation::ReadCommitted);
        let (parts, balances) = (parts.into(), BTreeMap::new());
        Locks::send(Script { table, parts, sent: user.now, balances, upgrades: table == TANGLED }, user)
    }

    fn answered(&mut self, waits: Waits, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        if let Answer::Failed(failure) = answer
            && !matches!(waits, Waits::Script(_))
        {
            self.check_failure(failure, Locking::default(), Duration::ZERO, user);
        }
        let schema = user.schema(GUARDED);
        match (waits, answer) {
            (Waits::Script(script), _) => self.go_on(script, answer, user),
            (Waits::TableLock(handle), Answer::Statement { .. }) => {
                let reads: Vec<_> = (0..ROWS).map(|row| rows::read(&schema, row, LockMode::None)).collect();
                Locks::run_guarded(Waits::GuardedRead(handle), handle, &reads, user)
            }
            (Waits::TableLock(handle), _) => Locks::unlock_table(handle, user),
            (Waits::GuardedRead(handle), _) => {
                user.ended(answer, &[]);
                let Answer::Statement { results, .. } = answer else {
                    return Locks::unlock_table(handle, user);
                };
                let balance = |(row, bytes): (u64, Result<_, _>)| {
                    Some((row, rows::signed(&rows::result(&schema, bytes.ok()?).before?)))
                };
                let writes =
                    transfer(&schema, (0..).zip(results.iter()).filter_map(balance).collect(), user.random);
                Locks::run_guarded(Waits::GuardedWrite(handle), handle, &writes, user)
            }
            (Waits::GuardedWrite(handle), _) => {
                if let Outcome::Committed { .. } = user.ended(answer, &[]) {
                    user.record.mark("a transaction committed under table locks");
                }
                Locks::unlock_table(handle, user)
            }
            (Waits::Unlock, _) => Step::Rest,
        }
    }

    fn judge(&mut self, evidence: Evidence<'_>) -> Verdict {
        for table in TABLES {
            let total: i64 =
                evidence.rows[table].range(..ROWS).map(|(_, row)| rows::signed(&row.value)).sum();
            if total != 0 {
                return Err(Violation {
                    anomaly: "lost update",
                    explanation: format!("the total of `{table}` is {total}"),
                });
            }
        }
        Ok(())
    }
}
