//! Transactions that lock one range for update and then change its rows, as an UPDATE does under REPEATABLE READ. They must
//! queue for the range, and never deadlock.

use std::ops::Bound;

use twofold_cluster_client::request::{Answer, End, Isolation};
use twofold_proto::{
    catalog::{Table, schema::ColumnType},
    error::ErrorCode,
    message::TransactionState,
    operation::{Change, LockMode, Operation, range_lock::LockedRange},
    placement::KeyHash,
    row::{index::EntryRange, value::ValueRef},
};

use super::{
    Step, rows,
    users::{Evidence, User, Work, failed_with},
};
use crate::checkers::{Verdict, Violation};

const TABLE: &str = "range updates";
const ROWS: u64 = 4;

/// The workload.
#[derive(Debug)]
pub struct RangeUpdates;

impl Work for RangeUpdates {
    type Waits = ();

    fn tables(&self) -> Vec<Table> {
        vec![rows::table(TABLE, ColumnType::I64)]
    }

    fn opening(&mut self, user: &mut User<'_, ()>) -> Vec<Operation> {
        (0..ROWS).map(|row| rows::insert(&user.schema(TABLE), row, ValueRef::Int(0))).collect()
    }

    fn next(&mut self, user: &mut User<'_, ()>) -> Step {
        let (schema, last) = (user.schema(TABLE), ValueRef::UInt(ROWS));
        let index = &schema.indexes[rows::BY_KEY];
        let range = EntryRange::new(&schema, index, &[], Bound::Unbounded, Bound::Excluded(&last));
        let range = LockedRange {
            everywhere: true,
            of_index: Some((index.id, range.expect("the bound is a number"))),
        };
        let mut lock = Operation::lock_range(&schema, KeyHash::of(&user.fresh().to_be_bytes()), &range);
        lock.lock = LockMode::Exclusive;
        user.begin(Isolation::ReadCommitted);
        let options = user.options();
        user.statement((), &[lock], End::Stay, options)
    }

    fn answered(&mut self, (): (), answer: &Answer, user: &mut User<'_, ()>) -> Step {
        if failed_with(answer, ErrorCode::Deadlock) {
            user.record.blame("false deadlock", format!("{answer:?} at {:?}", user.now));
        }
        match answer {
            Answer::Statement { state: TransactionState::Open, .. } => {
                let (schema, options) = (user.schema(TABLE), user.options());
                let add = |row| rows::update(&schema, row, Change::Add(ValueRef::Int(1)));
                user.record.mark("a range was locked for update");
                user.statement((), &Vec::from_iter((0..ROWS).map(add)), End::Commit, options)
            }
            Answer::Failed(failure) if failure.state == TransactionState::Open => user.roll_back(),
            _ => {
                user.ended(answer, &[]);
                Step::Rest
            }
        }
    }

    fn judge(&mut self, evidence: Evidence<'_>) -> Verdict {
        let values: Vec<i64> = evidence.rows[TABLE].values().map(|row| rows::signed(&row.value)).collect();
        if values.iter().all(|value| *value == values[0]) {
            return Ok(());
        }
        Err(Violation { anomaly: "partial transaction", explanation: format!("the rows are {values:?}") })
    }
}
