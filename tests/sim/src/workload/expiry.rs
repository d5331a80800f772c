//! Rows that expire. By every clock that there is, a row is there before its time and not after it; and what was seen to
//! have expired is not seen again.

use std::collections::BTreeMap;

use twofold_cluster_client::request::{Answer, Isolation, Options, Request};
use twofold_proto::{
    catalog::{Table, schema::ColumnType},
    operation::{LockMode, result::ResultCode},
    row::value::ValueRef,
    time::{ClusterTime, Time},
};

use super::{
    Step, WINDOW, rows,
    users::{Evidence, User, Work},
};
use crate::{
    checkers::{Verdict, Violation},
    history::{Condition, Operation, Outcome, SystemRestart},
};

pub(crate) const TABLE: &str = "expiring";
/// True time in milliseconds since 1970 at the world's time 0; hosts' clocks are ahead of it by up to some seconds, if
/// somebody sets them.
const WALL: u64 = 1_700_000_000_000;

/// What a user waits for.
#[derive(Debug)]
pub enum Waits {
    /// A row of this number to be there.
    Write(u64, Written),
    /// What the row of this number holds, which it asked then.
    Read(u64, Time),
}

/// A row of one writer: nobody writes it twice.
#[derive(Clone, Copy, Debug)]
pub struct Written {
    value: u64,
    /// In milliseconds since 1970.
    expiry: u64,
    /// When its writer was told so.
    answered: Time,
    /// When a read that did not find it was answered first.
    gone: Option<Time>,
}

/// The workload.
#[derive(Debug)]
pub struct Expiry {
    written: BTreeMap<u64, Written>,
    /// Milliseconds by which cluster time may be ahead of true time.
    ahead: u64,
}

impl Expiry {
    /// Wall clocks are up to so many milliseconds ahead.
    pub fn new(ahead: u64) -> Expiry {
        Expiry { written: BTreeMap::new(), ahead }
    }

    fn read_answered(&mut self, row: u64, asked: Time, found: Option<u64>, user: &mut User<'_, Waits>) {
        let Some(written) = self.written.get_mut(&row) else { return };
        let now = user.now;
        let explanation = match found {
            Some(value) if value != written.value => {
                format!("row {row} is {value}, not {}", written.value)
            }
            Some(_) if written.gone.is_some_and(|gone| gone < asked) => {
                format!("row {row} had expired by {:?}, and was there again at {now:?}", written.gone)
            }
            None if millis(now) + self.ahead < written.expiry && written.answered < asked => {
                format!("row {row} is not there at {now:?}, but expires only at {} ms", written.expiry)
            }
            _ => {
                if found.is_none() && written.answered < asked {
                    written.gone.get_or_insert(now);
                }
                return;
            }
        };
        user.record.blame("expiry", explanation);
    }
}

/// Milliseconds since 1970.
pub(crate) fn millis(now: Time) -> u64 {
    WALL + now.0 / 1_000_000
}

impl Work for Expiry {
    type Waits = Waits;
    const ASKS_AT_ONCE: bool = true;

    fn tables(&self) -> Vec<Table> {
        vec![rows::table(TABLE, ColumnType::U64)]
    }

    fn next(&mut self, user: &mut User<'_, Waits>) -> Step {
        let schema = user.schema(TABLE);
        let recent = self.written.keys().rev().take(12).copied().collect::<Vec<_>>();
        if !recent.is_empty() && user.random.below(3) > 0 {
            let row = *user.random.pick(&recent);
            let asked = user.now;
            return user.operate(Waits::Read(row, asked), &rows::read(&schema, row, LockMode::None));
        }
        let (row, value) = (user.fresh(), user.fresh());
        let soon = [user.random.between(1, 300), user.random.between(200, 4000), 3_600_000];
        let expiry = millis(user.now) + *user.random.pick(&soon);
        let handle = user.begin(Isolation::ReadCommitted);
        let operation = Operation::write_if(rows::key(&schema, row), Condition::Always, Some(value));
        user.record.history.push(handle, operation);
        let write = rows::write_until(&schema, row, ValueRef::UInt(value), ClusterTime(expiry));
        let (operations, options) = (rows::operations(&[write]), Options::default());
        let written = Written { value, expiry, answered: user.now, gone: None };
        user.ask(Waits::Write(row, written), Request::Independent { operations, options })
    }

    fn answered(&mut self, waits: Waits, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        let schema = user.schema(TABLE);
        match (waits, answer) {
            (Waits::Write(row, written), _) => {
                if let Outcome::Committed { .. } = user.ended_alone(answer, &[], &schema) {
                    self.written.insert(row, Written { answered: user.now, ..written });
                }
            }
            (Waits::Read(row, asked), Answer::Operations(results)) => {
                if let Ok(bytes) = results.get(0) {
                    let result = rows::result(&schema, bytes);
                    let found = (result.code == ResultCode::Ok)
                        .then(|| rows::number(&result.before.expect("whole rows were asked for")));
                    self.read_answered(row, asked, found, user);
                }
            }
            (_, other) => panic!("{other:?} answers no operation"),
        }
        Step::Rest
    }

    fn restarted(&mut self, restart: SystemRestart) {
        // What was written a moment ago may be lost.
        let last_write = self.written.values().map(|written| written.answered).max().unwrap_or_default();
        let crashed = restart.after(last_write).crashed;
        self.written.retain(|_, written| crashed.since(written.answered) > WINDOW);
        // Where clocks were set back, cluster time goes on from what is on disk.
        for written in self.written.values_mut() {
            written.gone = written.gone.filter(|gone| crashed.since(*gone) > WINDOW);
        }
    }

    fn judge(&mut self, evidence: Evidence<'_>) -> Verdict {
        let (found, last) = (&evidence.rows[TABLE], millis(evidence.now) + self.ahead);
        let lost =
            self.written.iter().find(|(row, written)| written.expiry > last && !found.contains_key(row));
        if let Some((row, written)) = lost {
            let explanation = format!("row {row} is not there in the end: {written:?}");
            return Err(Violation { anomaly: "lost row", explanation });
        }
        Ok(())
    }
}
