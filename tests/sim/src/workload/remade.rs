//! A table that is dropped, and made anew under its name, while others write and scan it. What was written before that is never seen again,
//! whoever dies and restarts; what was written since is there.

use std::collections::BTreeSet;

use twofold_cluster_client::request::{Answer, Isolation, Options, Request};
use twofold_proto::{
    catalog::{
        Table,
        schema::{ColumnType, Schema},
    },
    error::ErrorCode,
    message::CatalogChange,
    row::value::ValueRef,
};

use super::{
    Step,
    cursor::Cursor,
    rows,
    users::{Evidence, User, Work, failed_with},
};
use crate::{
    checkers::{Verdict, Violation},
    history::{Condition, Operation, Outcome, SystemRestart},
};

const TABLE: &str = "remade";

/// What a user waits for.
#[derive(Debug)]
pub enum Waits {
    /// The table to be made.
    Make,
    /// It to be dropped, with all rows below this number.
    Drop(u64),
    /// This row to be there; how many drops were over when it was asked for.
    Write(u64, u64),
    /// The next rows.
    Scan(Scan),
}

/// A scan of the whole table.
#[derive(Debug)]
pub struct Scan {
    cursor: Cursor,
    /// As they were when it began.
    dropped: u64,
    over: u64,
    present: BTreeSet<u64>,
}

/// The workload.
#[derive(Debug)]
pub struct Remade {
    partitions: u16,
    /// Rows below this number went with their table. Numbers ascend.
    dropped: u64,
    /// How many drops were asked for, and how many of them are over. One that is not may come at any time.
    asked: u64,
    over: u64,
    /// Rows that are there for sure: written since the last drop.
    present: BTreeSet<u64>,
}

fn table() -> Table {
    rows::table(TABLE, ColumnType::U64)
}

impl Remade {
    /// Of a cluster with so many partitions.
    pub fn new(partitions: u16) -> Remade {
        Remade { partitions, dropped: 0, asked: 0, over: 0, present: BTreeSet::new() }
    }

    fn drop_table(&mut self, user: &mut User<'_, Waits>) -> Step {
        self.asked += 1;
        self.present.clear();
        let below = user.fresh();
        user.ask(Waits::Drop(below), Request::Change(CatalogChange::DropTable(TABLE.into()).into()))
    }

    fn write(&self, schema: &Schema, user: &mut User<'_, Waits>) -> Step {
        let row = user.fresh();
        let handle = user.begin(Isolation::ReadCommitted);
        let operation = Operation::write_if(rows::key(schema, row), Condition::Always, Some(row));
        user.record.history.push(handle, operation);
        let operations = rows::operations(&[rows::write(schema, row, ValueRef::UInt(row))]);
        let options = Options::default();
        user.ask(Waits::Write(row, self.over), Request::Independent { operations, options })
    }

    /// The next step of a scan, or its end.
    fn scan(&self, scan: Scan, user: &mut User<'_, Waits>) -> Step {
        let Some(schema) = user.table(TABLE) else { return Step::Rest };
        if !scan.cursor.is_through() {
            let step = scan.cursor.step(&schema, 0);
            return user.ask(Waits::Scan(scan), step);
        }
        // What it has seen is taken out.
        if self.asked == scan.over && !scan.present.is_empty() {
            user.record.blame("missing row", format!("it ended at {:?} without these: {scan:?}", user.now));
        }
        Step::Rest
    }

    fn scanned(&self, mut scan: Scan, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        // The table may be gone.
        let Some(schema) = user.table(TABLE).filter(|_| !matches!(answer, Answer::Failed(_))) else {
            return Step::Rest;
        };
        for bytes in scan.cursor.take(answer).into_iter().flat_map(|rows| rows.iter()) {
            let (row, _) = rows::found(&schema, bytes.expect("rows are whole"));
            scan.present.remove(&row);
            if row < scan.dropped {
                user.record
                    .blame("row of a dropped table", format!("row {row}, at {:?}: {scan:?}", user.now));
            }
        }
        self.scan(scan, user)
    }
}

impl Work for Remade {
    type Waits = Waits;
    const ASKS_AT_ONCE: bool = true;

    fn tables(&self) -> Vec<Table> {
        Vec::new()
    }

    fn next(&mut self, user: &mut User<'_, Waits>) -> Step {
        let Some(schema) = user.table(TABLE) else {
            return user.ask(Waits::Make, Request::Change(CatalogChange::CreateTable(table()).into()));
        };
        match user.random.below(40) {
            0 => self.drop_table(user),
            1..6 => {
                let (cursor, present) = (Cursor::rows(0..self.partitions), self.present.clone());
                self.scan(Scan { cursor, dropped: self.dropped, over: self.over, present }, user)
            }
            _ => self.write(&schema, user),
        }
    }

    fn answered(&mut self, waits: Waits, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        match waits {
            // Another one may have been faster, or there may be no leader.
            Waits::Make => assert!(matches!(answer, Answer::Catalog(_) | Answer::Failed(_)), "{answer:?}"),
            Waits::Drop(below) => {
                self.over += u64::from(!failed_with(answer, ErrorCode::OutcomePending));
                if let Answer::Catalog(_) = answer {
                    self.dropped = self.dropped.max(below);
                }
            }
            Waits::Write(row, over) => {
                // The one that it was written to may be gone; they are all alike.
                let schema = Schema::new(table()).expect("the register has taken it");
                let outcome = user.ended_alone(answer, &[ErrorCode::NoSuchTable], &schema);
                if matches!(outcome, Outcome::Committed { .. }) && self.asked == over {
                    self.present.insert(row);
                }
            }
            Waits::Scan(scan) => return self.scanned(scan, answer, user),
        }
        Step::Rest
    }

    fn restarted(&mut self, _: SystemRestart) {
        self.present.clear();
    }

    fn judge(&mut self, evidence: Evidence<'_>) -> Verdict {
        let found: BTreeSet<u64> =
            evidence.rows.get(TABLE).into_iter().flat_map(|rows| rows.keys().copied()).collect();
        let wrong = |anomaly, row| {
            Err(Violation { anomaly, explanation: format!("row {row} in the end: {found:?}, {self:?}") })
        };
        match (found.first(), self.present.difference(&found).next()) {
            (Some(row), _) if *row < self.dropped => wrong("row of a dropped table", row),
            (_, Some(row)) => wrong("lost row", row),
            _ => Ok(()),
        }
    }
}
