//! A session as scripts use it, and the errors that they may meet.

use std::rc::Rc;

use twofold_datanode::mutation::Mutation;
use twofold_expr::{
    error::{SqlError, codes},
    value::Datum,
};
use twofold_proto::{
    error::{ErrorClass, ErrorCode},
    random::Random,
    time::Duration,
};
use twofold_sql_accounts::name::OWN_DATABASE;
use twofold_sql_runner::{self as runner, Cluster, Runner, Scheduler, Stop};

use super::{Flaw, Outcome, Work, host::Port, node::Connection};
use crate::checkers::Violation;

/// A result whose values are all integers.
pub type Rows = Vec<Vec<i64>>;

/// Why a script has ended early.
#[derive(Debug)]
pub enum Problem {
    Failed(SqlError),
    Wrong(Violation),
}

impl Problem {
    pub fn wrong(anomaly: &'static str, explanation: String) -> Problem {
        Problem::Wrong(Violation { anomaly, explanation })
    }

    fn code(&self) -> Option<ErrorCode> {
        let Problem::Failed(error) = self else { return None };
        Some(error.failure.as_ref()?.error.code)
    }

    /// Whether it is the error with this MySQL number.
    pub fn has_number(&self, number: u16) -> bool {
        matches!(self, Problem::Failed(error) if error.number() == number)
    }

    /// Whether the statement may have committed all the same.
    pub fn is_in_doubt(&self) -> bool {
        self.code().is_some_and(|code| code.class() == ErrorClass::Unknown)
    }

    /// Whether faults or concurrent sessions explain it.
    pub fn is_temporary(&self) -> bool {
        let Problem::Failed(error) = self else { return false };
        let retried = [codes::DEADLOCK, codes::LOCK_WAIT_TIMEOUT, codes::TABLE_CHANGED, codes::TEMPORARY];
        retried.contains(&error.code)
            || self
                .code()
                .is_some_and(|code| code.class() != ErrorClass::Permanent || code == ErrorCode::RegisterLost)
    }
}

impl<E: Into<SqlError>> From<E> for Problem {
    fn from(error: E) -> Problem {
        Problem::Failed(error.into())
    }
}

/// Fails with this anomaly unless the statement `text` has returned the expected rows.
pub fn expect(anomaly: &'static str, text: &str, found: &[Vec<i64>], expected: &[Vec<i64>]) -> Outcome {
    let Some(row) = (0..found.len().max(expected.len())).find(|&row| found.get(row) != expected.get(row))
    else {
        return Ok(());
    };
    Err(Problem::wrong(
        anomaly,
        format!("row {row} of `{text}` is {:?}, not {:?}", found.get(row), expected.get(row)),
    ))
}

/// A session of root, whose statements have the least `query_memory`.
pub struct Session {
    pub runner: Runner,
    pub port: Rc<Port>,
    pub random: Random,
    connection: Rc<Connection>,
    /// The number of system restarts before the running script.
    restarts: u64,
}

impl Session {
    pub fn new(
        mut runner: Runner,
        connection: Rc<Connection>,
        port: Rc<Port>,
        mut random: Random,
    ) -> Session {
        runner.session.database = Some(OWN_DATABASE.into());
        runner.set_last_pass_rows(*random.pick(&[1, 8, 100]));
        if port.shared.mutation == Some(Mutation::RevisitOwnWrites) {
            runner.revisit_own_writes();
        }
        Session { runner, port, random, connection, restarts: 0 }
    }

    /// Runs a statement. The result of a write is one row with the number of affected rows.
    pub async fn run(&mut self, text: &str) -> Outcome<Rows> {
        let integer =
            |value: &Datum| value.text().parse().unwrap_or_else(|_| panic!("{value:?} from `{text}`"));
        let number = self.runner.session.connection;
        self.port.shared.say(|| format!("SQL session {number} runs {text}"));
        let result = match self.runner.collect(text).await {
            Ok((runner::Outcome::Done(done), _)) => Ok(vec![vec![done.affected as i64]]),
            Ok((runner::Outcome::Rows, rows)) => {
                Ok(rows.iter().map(|row| row.iter().map(integer).collect()).collect())
            }
            Err(Stop::Failed(error)) => {
                Err(SqlError { text: format!("{text}: {}", error.text), ..error }.into())
            }
            Err(Stop::Gone(error)) => panic!("{text}: {error}"),
        };
        self.port.shared.say(|| match &result {
            Err(Problem::Failed(error)) => format!("SQL session {number} fails: {error}"),
            result => format!("SQL session {number} gets {result:?}"),
        });
        result
    }

    /// Runs a query of one value.
    pub async fn value(&mut self, text: &str) -> Outcome<i64> {
        match &self.run(text).await?[..] {
            [row] => Ok(row[0]),
            rows => Err(Problem::wrong("wrong SQL result", format!("`{text}` returns {rows:?}"))),
        }
    }

    /// Runs a statement that may fail with one of these error numbers. Returns whether it succeeded.
    pub async fn attempt(&mut self, text: &str, expected: &[u16]) -> Outcome<bool> {
        match self.run(text).await {
            Err(problem) if expected.iter().any(|&number| problem.has_number(number)) => Ok(false),
            result => result.map(|_| true),
        }
    }

    /// Likewise for a schema change, whose table another one may replace while it waits.
    pub async fn define(&mut self, text: &str, expected: &[u16]) -> Outcome<bool> {
        match self.attempt(text, expected).await {
            Err(problem) if problem.code() == Some(ErrorCode::NoSuchTable) => Ok(false),
            result => result,
        }
    }

    /// Begins a transaction at this isolation level.
    pub async fn begin(&mut self, level: &str) -> Outcome {
        self.run(&format!("SET TRANSACTION ISOLATION LEVEL {level}")).await?;
        self.run("BEGIN").await.map(drop)
    }

    /// Begins a transaction at any level.
    pub async fn begin_any(&mut self) -> Outcome {
        let level =
            *self.random.pick(&["READ COMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]);
        self.begin(level).await
    }

    pub async fn commit(&mut self) -> Outcome {
        self.run("COMMIT").await.map(drop)
    }

    /// Waits for a random time of at most so many milliseconds.
    pub async fn pause(&mut self, millis: u64) {
        self.port.sleep(Duration::from_micros(self.random.below(millis * 1000))).await;
    }

    pub fn mark(&self, name: &'static str) {
        self.port.shared.mark(name);
    }

    pub fn fresh(&self) -> u64 {
        self.port.shared.fresh()
    }

    pub fn has_flaw(&self, flaw: Flaw) -> bool {
        self.port.shared.flaw == Some(flaw)
    }

    /// Whether there has been no system restart since the script began. Only then are its commits known to last.
    pub fn is_current(&self) -> bool {
        self.restarts == self.port.shared.restarts.get()
    }

    /// Creates the workloads' tables, before any fault.
    pub async fn create(mut self, definitions: Vec<String>) {
        for text in definitions {
            self.run(&text).await.expect("the definition is valid");
        }
        self.port.shared.created.set(self.port.tables().version);
    }

    /// Runs scripts until the work ends.
    pub(super) async fn serve(mut self, work: &dyn Work) {
        let shared = self.port.shared.clone();
        self.port.wait_for(shared.created.get()).await;
        // All checks hold with and without shortcuts.
        if self.runner.session.connection.is_multiple_of(5) {
            let result = self.run("SET query_shortcuts = 0").await;
            self.judge(result.map(drop)).await;
        }
        while !shared.is_ending.get() {
            if !shared.is_calm && self.random.one_in(200) {
                let closes_at = self.port.now() + Duration::from_micros(self.random.below(10_000));
                self.connection.closes_at.set(Some(closes_at));
            }
            self.restarts = shared.restarts.get();
            let result = work.script(&mut self).await;
            if self.judge(result).await {
                shared.finished.update(|count| count + 1);
            }
            let longest = if self.random.one_in(10) { shared.rest.as_millis() as u64 } else { 3 };
            self.pause(longest).await;
        }
    }

    /// Checks the final state of each workload.
    pub(super) async fn check(mut self, works: Vec<Rc<dyn Work>>) {
        for work in works {
            loop {
                self.restarts = self.port.shared.restarts.get();
                let result = work.verdict(&mut self).await;
                if self.judge(result).await || self.port.shared.violation.borrow().is_some() {
                    break;
                }
                self.pause(100).await;
            }
        }
    }

    /// Records the result of a script, and rolls back what it has left open. Returns whether it succeeded.
    async fn judge(&mut self, result: Outcome) -> bool {
        let has_succeeded = result.is_ok();
        let violation = match result {
            Ok(()) => None,
            Err(problem) if problem.is_temporary() => {
                self.mark("an SQL statement failed for a temporary reason");
                None
            }
            Err(Problem::Wrong(violation)) => Some(violation).filter(|_| self.is_current()),
            Err(Problem::Failed(error)) => {
                Some(Violation { anomaly: "SQL error", explanation: error.to_string() })
            }
        };
        if let Some(violation) = violation {
            self.port.shared.violation.borrow_mut().get_or_insert(violation);
        }
        if self.runner.in_transaction() {
            // The transaction has ended even if this fails.
            _ = self.run("ROLLBACK").await;
        }
        has_succeeded
    }
}
