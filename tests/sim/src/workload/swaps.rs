//! Two tables exchange their names under [metadata locks](twofold_proto::operation::metadata_lock), while transactions write to one name as
//! SQL does: each statement looks the name up again, and carries its binding.

use std::collections::VecDeque;

use twofold_cluster_client::request::{
    Answer, Begin, End, Isolation, Operations, Options, Request, Statement,
};
use twofold_proto::{
    catalog::{
        Table,
        redefine::Redefinition,
        schema::{ColumnType, Schema},
    },
    error::ErrorCode,
    ids::TableId,
    message::{CatalogChange, TransactionState},
    operation::{
        LockMode, Operation,
        metadata_lock::{Barred, Binding, MetadataRequest},
        range_lock::LockedRange,
    },
    placement::KeyHash,
    row::value::ValueRef,
    time::{Duration, Time},
};

use super::{
    Step, rows,
    users::{Evidence, User, Work, failed_with},
};
use crate::{
    checkers::{Verdict, Violation},
    history::Outcome,
    world::World,
};

const TABLES: [&str; 2] = ["live", "spare"];
/// Rows from this number on are written singly, and the others in pairs.
const SINGLE: u64 = 1 << 40;

/// A transaction that writes the rows `2 * pair` and `2 * pair + 1`.
#[derive(Clone, Copy, Debug)]
pub struct Writer {
    pair: u64,
    table: TableId,
    /// The catalog version of its first statement.
    bound: u64,
    /// When it sent its latest statement.
    active: Time,
}

/// What a user waits for.
#[derive(Debug)]
pub enum Waits {
    /// The hold request that precedes a transaction's writes.
    Hold(Writer),
    /// Its first write.
    First(Writer),
    /// Its second write and its commit, or a single write. Whether it was bound before a swap that has been acknowledged.
    Commit(bool),
    /// A step of taking the lock with this handle; the next statement's number, and the remaining steps.
    Lock(u64, u32, VecDeque<Vec<Operation>>),
    /// The swap: its lock's handle and next statement, if it has one; its number; and the catalog version that it was made from,
    /// unless an earlier swap may still be in flight.
    Swap(Option<(u64, u32)>, u64, Option<u64>),
    /// The release of the lock.
    Unlock,
}

/// The workload.
#[derive(Debug)]
pub struct Swaps {
    /// Whether no transaction may be rolled back by a swap: the run has no faults, and all swaps take their locks.
    is_orderly: bool,
    /// The cluster rolls back a transaction that is idle for longer, which then holds no table.
    idle_limit: Duration,
    /// Statements that were bound under an older catalog than this have missed an acknowledged swap.
    swapped: u64,
    /// How many swaps were requested, and how many of those are over. A worker can miss two that overlap, as they cancel out.
    asked: u64,
    over: u64,
}

fn lock_steps(schemas: &[Schema; 2], hash: KeyHash) -> VecDeque<Vec<Operation>> {
    let ask = |request: MetadataRequest| {
        schemas.iter().map(|schema| request.operation(schema.id, schema.version, hash)).collect()
    };
    let lock = |schema: &Schema| {
        let mut lock = Operation::lock_range(schema, hash, &LockedRange { everywhere: true, of_index: None });
        lock.lock = LockMode::Exclusive;
        lock
    };
    let gate = MetadataRequest::Gate { barred: Barred::All, admits_before: 0 };
    [ask(gate), ask(MetadataRequest::Drain), schemas.iter().map(lock).collect()].into()
}

fn bound(operation: &Operation, holds_table: bool, user: &User<'_, Waits>) -> Operations {
    let mut operations = Operations { bytes: Vec::new(), count: 1 };
    let binding = Binding { catalog: user.catalog_version(), holds_table, ..Binding::default() };
    binding.encode(operation, &mut operations.bytes);
    operations
}

fn write(row: u64, user: &User<'_, Waits>) -> Operation {
    rows::write(&user.schema(TABLES[0]), row, ValueRef::UInt(row))
}

fn statement(waits: Waits, operations: Operations, end: End, user: &mut User<'_, Waits>) -> Step {
    let Step::Ask(Request::Statement(statement)) = user.statement(waits, &[], end, Options::default()) else {
        unreachable!("it has asked for a statement")
    };
    Step::Ask(Request::Statement(Statement { operations, ..statement }))
}

impl Swaps {
    /// `is_orderly` is only for runs without faults.
    pub fn new(is_orderly: bool, idle_limit: Duration) -> Swaps {
        Swaps { is_orderly, idle_limit, swapped: 0, asked: 0, over: 0 }
    }

    fn lock(
        &mut self,
        handle: u64,
        number: u32,
        mut steps: VecDeque<Vec<Operation>>,
        user: &mut User<'_, Waits>,
    ) -> Step {
        let Some(step) = steps.pop_front() else { return self.swap(Some((handle, number)), user) };
        let begin = (number == 1).then_some(Begin { timestamp: Some(Begin::YIELDING), ..Begin::default() });
        let statement =
            Statement { handle, begin, number, operations: rows::operations(&step), ..Statement::default() };
        user.ask(Waits::Lock(handle, number + 1, steps), Request::Statement(statement))
    }

    fn swap(&mut self, lock: Option<(u64, u32)>, user: &mut User<'_, Waits>) -> Step {
        let rename =
            |from: usize| Redefinition::rename(user.schema(TABLES[from]).table(), TABLES[1 - from].into());
        let change = CatalogChange::Redefine { tables: vec![rename(0), rename(1)], views: Vec::new() };
        let from = (self.asked == self.over).then(|| user.catalog_version());
        self.asked += 1;
        user.ask(Waits::Swap(lock, self.asked, from), Request::Change(change.into()))
    }

    fn unlock(handle: u64, number: u32, user: &mut User<'_, Waits>) -> Step {
        let statement = Statement { handle, number, end: End::Rollback, ..Statement::default() };
        user.ask(Waits::Unlock, Request::Statement(statement))
    }

    /// Ends a writer whose statement has failed.
    fn failed(&self, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        if let Answer::Failed(failure) = answer {
            match (failure.error.code, failure.state) {
                (ErrorCode::TableChanged, _) => user.record.mark("a bound statement was refused"),
                (ErrorCode::StaleSchema, TransactionState::Aborted) if self.is_orderly => {
                    user.record.blame("swap overtook a holder", format!("{failure:?} at {:?}", user.now));
                }
                (ErrorCode::StaleSchema, _) => user.record.mark("a swap rolled back a holder"),
                _ => {}
            }
            if failure.state == TransactionState::Open {
                return user.roll_back();
            }
        }
        user.ended(answer, &[ErrorCode::TableChanged]);
        Step::Rest
    }
}

impl Work for Swaps {
    type Waits = Waits;

    fn tables(&self) -> Vec<Table> {
        TABLES.map(|name| rows::table(name, ColumnType::U64)).into()
    }

    fn next(&mut self, user: &mut User<'_, Waits>) -> Step {
        let (number, catalog) = (user.fresh(), user.catalog_version());
        let (writer, hash) = (
            Writer { pair: number, table: user.schema(TABLES[0]).id, bound: catalog, active: user.now },
            KeyHash::of(&number.to_be_bytes()),
        );
        match user.random.below(60) {
            0 if !self.is_orderly => return self.swap(None, user),
            0 | 1 => {
                // An abandoned lock would let the swap overtake later writers.
                let handle = if self.is_orderly && World::abandons(number) { user.fresh() } else { number };
                return self.lock(
                    handle,
                    1,
                    lock_steps(&TABLES.map(|name| (*user.schema(name)).clone()), hash),
                    user,
                );
            }
            _ => _ = user.begin(Isolation::ReadCommitted),
        }
        match user.random.below(3) {
            0 => {
                let operations = bound(&write(SINGLE + number, user), false, user);
                let request = Request::Independent { operations, options: Options::default() };
                user.ask(Waits::Commit(catalog < self.swapped), request)
            }
            1 => {
                let schema = user.schema(TABLES[0]);
                let hold = MetadataRequest::Hold { writes: true }.operation(schema.id, schema.version, hash);
                statement(Waits::Hold(writer), bound(&hold, false, user), End::Stay, user)
            }
            _ => {
                statement(Waits::First(writer), bound(&write(2 * number, user), false, user), End::Stay, user)
            }
        }
    }

    fn answered(&mut self, waits: Waits, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        match (waits, answer) {
            (Waits::Hold(writer), Answer::Statement { .. }) if writer.table != user.schema(TABLES[0]).id => {
                user.roll_back()
            }
            (Waits::Hold(writer), Answer::Statement { .. }) => {
                user.record.mark("a table was held");
                statement(
                    Waits::First(Writer { active: user.now, ..writer }),
                    bound(&write(2 * writer.pair, user), true, user),
                    End::Stay,
                    user,
                )
            }
            // An idle holder gives a swap the time to overtake it.
            (Waits::First(writer), Answer::Statement { .. }) => user.rest(Waits::First(writer)),
            (Waits::Commit(is_stale), Answer::Statement { .. } | Answer::Operations(_)) => {
                let outcome = match answer {
                    Answer::Operations(results) => match results.get(0) {
                        Ok(_) => {
                            user.end(Outcome::Committed { epoch: None });
                            Outcome::Committed { epoch: None }
                        }
                        Err(failure) => user.fail(failure, &[ErrorCode::TableChanged]),
                    },
                    _ => user.ended(answer, &[]),
                };
                if is_stale && matches!(outcome, Outcome::Committed { .. }) {
                    user.record.blame("stale binding", format!("{answer:?} at {:?}", user.now));
                }
                Step::Rest
            }
            (Waits::Hold(_) | Waits::First(_) | Waits::Commit(_), _) => self.failed(answer, user),
            (Waits::Lock(handle, number, steps), Answer::Statement { .. }) => {
                self.lock(handle, number, steps, user)
            }
            (Waits::Lock(handle, number, _), _) => Swaps::unlock(handle, number, user),
            (Waits::Swap(lock, number, from), _) => {
                if failed_with(answer, ErrorCode::TableChanged) {
                    self.over = self.asked.min(self.over + 1);
                } else if number == self.asked && matches!(answer, Answer::Catalog(_)) {
                    self.over = number;
                    user.record.mark("two tables were swapped");
                    self.swapped = self.swapped.max(from.map_or(0, |from| from + 1));
                }
                lock.map_or(Step::Rest, |(handle, number)| Swaps::unlock(handle, number, user))
            }
            (Waits::Unlock, _) => Step::Rest,
        }
    }

    fn rested(&mut self, waits: Waits, user: &mut User<'_, Waits>) -> Step {
        let Waits::First(writer) = waits else { panic!("only a writer rests: {waits:?}") };
        let second = write(2 * writer.pair + 1, user);
        if second.table != writer.table {
            let is_open = !user.is_abandoned() && user.now.since(writer.active) <= self.idle_limit;
            if self.is_orderly && is_open {
                user.record.blame("swap overtook a holder", format!("{writer:?} at {:?}", user.now));
            }
            return user.roll_back();
        }
        statement(Waits::Commit(writer.bound < self.swapped), bound(&second, true, user), End::Commit, user)
    }

    fn judge(&mut self, evidence: Evidence<'_>) -> Verdict {
        for table in TABLES {
            let rows = &evidence.rows[table];
            if let Some((row, _)) = rows.range(..SINGLE).find(|(row, _)| !rows.contains_key(&(**row ^ 1))) {
                let explanation = format!("`{table}` has row {row} without its partner");
                return Err(Violation { anomaly: "two tables under one name", explanation });
            }
        }
        Ok(())
    }
}
