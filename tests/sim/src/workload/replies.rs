//! Replies: every result of a committed request is exactly what its operation produced, whichever node answers.
//!
//! A user has a set of rows to itself during a transaction, so each result can be predicted. All results are small
//! enough to be kept with the outcome, so none may be missing.

use std::collections::BTreeMap;

use twofold_cluster_client::request::{Answer, End, Isolation, Request, Results};
use twofold_proto::{
    catalog::{
        Table,
        schema::{ColumnType, Schema},
    },
    message::TransactionState,
    operation::{Change, Columns, LockMode, Operation, result::ResultRef},
    row::value::ValueRef,
    wire::Reader,
};

use super::{
    Step, rows,
    users::{Evidence, User, Work},
};
use crate::{
    checkers::{Verdict, Violation},
    history::{Outcome, SystemRestart},
};

const TABLE: &str = "replies";
const ROWS_IN_SET: usize = 4;

/// Keys and values; `None` if the row does not exist.
type RowSet = BTreeMap<u64, Option<u64>>;

/// The content of a result.
#[derive(PartialEq, Eq, Debug)]
struct Reply {
    existed: bool,
    changed: bool,
    before: Option<u64>,
    after: Option<u64>,
}

/// A request in flight.
#[derive(Debug)]
pub struct Waits {
    /// The rows if the transaction aborts.
    old: RowSet,
    /// The rows if it commits.
    new: RowSet,
    expected: Vec<Reply>,
}

impl Waits {
    /// Draws the operations of the next request and predicts their results.
    fn draw(&mut self, count: u64, user: &mut User<'_, Waits>) -> Vec<Operation> {
        let schema = user.schema(TABLE);
        let keys: Vec<u64> = self.new.keys().copied().collect();
        self.expected.clear();
        let mut operations = Vec::new();
        for _ in 0..count {
            let key = *user.random.pick(&keys);
            let old = self.new[&key];
            let (mut operation, new) = match user.random.below(6) {
                0 => (rows::read(&schema, key, LockMode::None), old),
                1 if old.is_some() => (rows::delete(&schema, key), None),
                _ => {
                    let delta = user.random.below(3);
                    let mut upsert = rows::write(&schema, key, ValueRef::UInt(key));
                    upsert.assign(1, Change::Add(ValueRef::UInt(delta)));
                    if user.random.one_in(3) {
                        upsert.after = Columns::All;
                    }
                    (upsert, Some(old.map_or(key, |old| old + delta)))
                }
            };
            if user.random.one_in(4) {
                operation.before = Columns::All;
            }
            self.expected.push(Reply {
                existed: old.is_some(),
                changed: old != new,
                before: old.filter(|_| operation.before == Columns::All),
                after: new.filter(|_| operation.after == Columns::All),
            });
            self.new.insert(key, new);
            operations.push(operation);
        }
        operations
    }

    fn check(&self, results: &Results, user: &mut User<'_, Waits>) {
        let schema = user.schema(TABLE);
        for (index, expected) in self.expected.iter().enumerate() {
            let received = results.get(index).map(|bytes| reply(&schema, bytes));
            if received.as_ref() != Ok(expected) {
                let (now, rows) = (user.now, &self.old);
                let text = format!(
                    "operation {index} on {rows:?} returned {received:?} at {now:?}, not {expected:?}"
                );
                user.record.blame("wrong reply", text);
            }
        }
    }
}

fn reply(schema: &Schema, bytes: &[u8]) -> Reply {
    let head = ResultRef::parse(&mut Reader::new(bytes, "result")).expect("workers answer results").head;
    let read = rows::result(schema, bytes);
    let [before, after] = [read.before, read.after].map(|row| row.as_ref().map(rows::number));
    Reply { existed: head.existed, changed: head.changed, before, after }
}

/// The workload.
#[derive(Debug, Default)]
pub struct Replies {
    /// Sets that no user holds. A set is abandoned when an outcome is unknown.
    idle: Vec<RowSet>,
}

impl Work for Replies {
    type Waits = Waits;

    fn tables(&self) -> Vec<Table> {
        vec![rows::table(TABLE, ColumnType::U64)]
    }

    fn next(&mut self, user: &mut User<'_, Waits>) -> Step {
        let old = self.idle.pop().unwrap_or_else(|| (0..ROWS_IN_SET).map(|_| (user.fresh(), None)).collect());
        let mut waits = Waits { new: old.clone(), old, expected: Vec::new() };
        user.begin(Isolation::ReadCommitted);
        if user.random.one_in(2) {
            let (operations, options) = (rows::operations(&waits.draw(1, user)), user.options());
            return user.ask(waits, Request::Independent { operations, options });
        }
        let operations = waits.draw(user.random.between(1, 5), user);
        if user.random.one_in(2) {
            return user.ask_whole(waits, &operations);
        }
        let options = user.options();
        user.statement(waits, &operations, End::Stay, options)
    }

    fn answered(&mut self, mut waits: Waits, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        let outcome = match answer {
            Answer::Operations(results) => match results.get(0) {
                Err(failure) if !failure.is_applied() => user.fail(failure, &[]),
                _ => {
                    waits.check(results, user);
                    let outcome = Outcome::Committed { epoch: None };
                    user.end(outcome);
                    outcome
                }
            },
            Answer::Statement { state, results, .. } => {
                waits.check(results, user);
                if *state == TransactionState::Open {
                    let (operations, options) = (waits.draw(user.random.below(3), user), user.options());
                    return user.statement(waits, &operations, End::Commit, options);
                }
                user.ended(answer, &[])
            }
            Answer::Failed(failure) if failure.state == TransactionState::Open => return user.roll_back(),
            _ => user.ended(answer, &[]),
        };
        match outcome {
            Outcome::Committed { .. } => self.idle.push(waits.new),
            Outcome::Aborted => self.idle.push(waits.old),
            Outcome::Unknown => {}
        }
        Step::Rest
    }

    fn restarted(&mut self, _: SystemRestart) {
        self.idle.clear();
    }

    fn judge(&mut self, evidence: Evidence<'_>) -> Verdict {
        for (key, expected) in self.idle.iter().flatten() {
            let found = evidence.rows[TABLE].get(key).map(|row| rows::number(&row.value));
            if found != *expected {
                let explanation = format!("row {key} ends as {found:?}, but the replies imply {expected:?}");
                return Err(Violation { anomaly: "wrong reply", explanation });
            }
        }
        Ok(())
    }
}
