//! SQL statements, run by the real parser, planner and executor. Queries of constant tables must return exactly their
//! result, and transfers between accounts must keep the total. A statement may fail only with a temporary error.

mod backend;
mod connection;
pub mod rebuilds;
mod reports;

use std::{
    fmt,
    rc::Rc,
    sync::Arc,
    task::{self, Poll, Waker},
};

use twofold_apinode::{
    query::StepLimits,
    request::{Answer, End, Isolation},
    sql::{
        error::SqlError,
        exec::{Backend, ClusterState, Pending},
    },
};
use twofold_proto::{
    error::ErrorClass,
    format::ClusterVersion,
    operation::{Operation, OperationKind},
    random::Random,
    row::encode_row,
    schema::{Schema, Table},
    time::Time,
    value::ValueRef,
};

use super::{
    Step, rows,
    users::{Evidence, User, Work},
};
use crate::checkers::{Verdict, Violation};
use backend::{Port, SimulatedBackend, Statistics};
use connection::{Connection, Rows};

const TABLES: [(&str, &str); 4] = [
    ("d.accounts", "(id BIGINT UNSIGNED PRIMARY KEY, balance BIGINT NOT NULL)"),
    ("d.customers", "(id BIGINT UNSIGNED PRIMARY KEY, region INT NOT NULL, KEY (region))"),
    (
        "d.orders",
        "(customer BIGINT UNSIGNED, number INT, amount BIGINT UNSIGNED NOT NULL, PRIMARY KEY (customer, number)) \
         PARTITION BY KEY (customer)",
    ),
    (
        "d.ledger",
        "(book BIGINT UNSIGNED, line INT, writer INT, amount BIGINT NOT NULL, PRIMARY KEY (book, line, writer))",
    ),
];
const ACCOUNTS: u64 = 10;
const BOOKS: u64 = 2;
/// A book with this many lines is cut back to its first.
const LINES_MAX: i64 = 6;
const BALANCE: i64 = 100;
const TOTAL: i64 = ACCOUNTS as i64 * BALANCE;

/// Why a script has ended early.
enum Problem {
    Failed(SqlError),
    Wrong(String),
}

impl<E: Into<SqlError>> From<E> for Problem {
    fn from(error: E) -> Problem {
        Problem::Failed(error.into())
    }
}

fn expect(text: &str, found: &Rows, expected: &Rows) -> Result<(), Problem> {
    let Some(row) = (0..found.len().max(expected.len())).find(|&row| found.get(row) != expected.get(row))
    else {
        return Ok(());
    };
    Err(Problem::Wrong(format!("row {row} of `{text}` is {:?}, not {:?}", found.get(row), expected.get(row))))
}

/// Runs a statement in a transaction and commits. Locks may be lost silently before, so only then does the result count.
async fn audit(connection: &mut Connection, is_serializable: bool) -> Result<(), Problem> {
    let (isolation, lock) = if is_serializable {
        (Isolation::Serializable, "")
    } else {
        (Isolation::ReadCommitted, " FOR UPDATE")
    };
    let text = format!("SELECT COUNT(*), SUM(balance) FROM accounts{lock}");
    connection.backend.begin(isolation);
    let found = connection.run(&text).await?;
    connection.backend.end(End::Commit).await?;
    connection.backend.port.mark("an SQL audit was checked");
    expect(&text, &found, &vec![vec![ACCOUNTS as i64, TOTAL]])
}

async fn transfer(connection: &mut Connection, random: &mut Random) -> Result<(), Problem> {
    let from = random.below(ACCOUNTS);
    let (to, amount) = ((from + random.between(1, ACCOUNTS - 1)) % ACCOUNTS, random.between(1, 60) as i64);
    if random.one_in(2) {
        let change = format!("IF(id = {from}, -{amount}, {amount})");
        let text = format!("UPDATE accounts SET balance = balance + {change} WHERE id IN ({from}, {to})");
        return expect(&text, &connection.run(&text).await?, &vec![vec![2]]);
    }
    connection.backend.begin(Isolation::ReadCommitted);
    let before =
        connection.run(&format!("SELECT balance FROM accounts WHERE id = {from} FOR UPDATE")).await?;
    let after = before[0][0] - amount;
    connection.run(&format!("UPDATE accounts SET balance = {after} WHERE id = {from}")).await?;
    if random.one_in(3) {
        // The update above is deferred. It travels with this statement, and must survive its rollback.
        let other = if random.one_in(2) { from } else { (to + 1) % ACCOUNTS };
        match connection.run(&format!("UPDATE accounts SET id = {to} WHERE id = {other}")).await {
            Err(error) if error.number() == 1062 => {
                connection.backend.port.mark("an SQL statement was undone")
            }
            result => {
                return Err(result
                    .map_or_else(Problem::from, |_| Problem::Wrong("a duplicate key was stored".into())));
            }
        }
    }
    // These two conditions need scans, which must see the transaction's own write.
    connection.run(&format!("UPDATE accounts SET balance = balance + {amount} WHERE id + 0 = {to}")).await?;
    let text = format!("SELECT balance FROM accounts WHERE id + 0 = {from}");
    let found = connection.run(&text).await?;
    if random.one_in(8) {
        return Ok(connection.backend.end(End::Rollback).await?);
    }
    connection.backend.end(End::Commit).await?;
    connection.backend.port.mark("an SQL transfer was checked");
    expect(&text, &found, &vec![vec![after]])
}

/// Numbers a new line of a book by counting its lines. Only the lock on the first line keeps two writers apart, so the count must
/// include the lines that were committed while it waited.
async fn append(connection: &mut Connection, random: &mut Random) -> Result<(), Problem> {
    let (book, writer) = (random.below(BOOKS), random.below(1 << 30));
    let limit = if random.one_in(2) { " ORDER BY line LIMIT 99" } else { "" };
    let text = format!("SELECT line FROM ledger WHERE book = {book}{limit} FOR UPDATE");
    connection.backend.begin(if random.one_in(4) {
        Isolation::Serializable
    } else {
        Isolation::ReadCommitted
    });
    let found = connection.run(&text).await?;
    let lines = found.len() as i64;
    // This locks the first line again, and must not release it.
    connection
        .run(&format!(
            "DELETE FROM ledger WHERE book = {book} AND line = 0 AND writer IN (0, 1) AND amount < 0"
        ))
        .await?;
    let change = match lines < LINES_MAX {
        true => format!("INSERT INTO ledger VALUES ({book}, {lines}, {writer}, 1)"),
        false => format!("DELETE FROM ledger WHERE book = {book} AND line > 0"),
    };
    connection.run(&change).await?;
    let changed = connection.run(&text).await?;
    connection.backend.end(End::Commit).await?;
    connection.backend.port.mark("an SQL ledger was checked");
    let numbered = |lines: i64| (0..lines).map(|line| vec![line]).collect::<Rows>();
    expect(&text, &found, &numbered(lines))?;
    expect(&text, &changed, &numbered(if lines < LINES_MAX { lines + 1 } else { 1 }))
}

async fn report(connection: &mut Connection, random: &mut Random) -> Result<(), Problem> {
    let (text, expected) = reports::draw(random);
    let found = connection.run(&text).await?;
    connection.backend.port.mark("an SQL query was checked");
    expect(&text, &found, &expected)
}

async fn script(mut connection: Connection, mut random: Random) -> Result<(), Problem> {
    let backend = &connection.backend;
    let has_locking_scans = backend.cluster().version >= ClusterVersion::V14 && !backend.revisits;
    let result = match random.below(if has_locking_scans { 11 } else { 8 }) {
        8.. => append(&mut connection, &mut random).await,
        0 => audit(&mut connection, random.one_in(2)).await,
        1..4 => transfer(&mut connection, &mut random).await,
        _ => report(&mut connection, &mut random).await,
    };
    let rolled_back = connection.backend.end(End::Rollback).await;
    result.and(rolled_back.map_err(Problem::from))
}

/// A script that waits for the answer to a request.
pub struct Waits {
    port: Rc<Port>,
    script: Pending<'static, Result<(), Problem>>,
}

impl fmt::Debug for Waits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an SQL script")
    }
}

impl Waits {
    fn poll(self, user: &mut User<'_, Waits>) -> Step {
        self.poll_as(user, |waits| waits)
    }

    /// Runs the script up to its next request. `state` makes it the state of a waiting user.
    fn poll_as<W>(mut self, user: &mut User<'_, W>, state: fn(Waits) -> W) -> Step {
        self.port.now.set(user.now.since(Time(0)));
        let polled = self.script.as_mut().poll(&mut task::Context::from_waker(Waker::noop()));
        self.port.marks.take().into_iter().for_each(|name| user.record.mark(name));
        match polled {
            Poll::Pending => {
                let request = self.port.request.take().expect("a script waits only for answers");
                return user.ask(state(self), request);
            }
            Poll::Ready(Ok(())) => {}
            Poll::Ready(Err(Problem::Wrong(text))) => user.record.blame("wrong SQL result", text),
            Poll::Ready(Err(Problem::Failed(error))) => match &error.failure {
                Some(failure)
                    if failure.error.code.class() != ErrorClass::Permanent
                        || failure.error.code == twofold_proto::error::ErrorCode::RegisterLost =>
                {
                    user.record.mark("an SQL statement failed for a temporary reason");
                }
                _ => user.record.blame("SQL error", error.to_string()),
            },
        }
        Step::Rest
    }
}

/// The workload.
#[derive(Debug)]
pub struct Sql {
    partitions: u16,
    statistics: Statistics,
    revisits: bool,
}

impl Sql {
    /// For a cluster with so many partitions. `revisits` puts in the deliberate fault `RevisitOwnWrites`.
    pub fn new(partitions: u16, revisits: bool) -> Sql {
        Sql { partitions, statistics: Statistics::default(), revisits }
    }
}

fn insert(schema: &Schema, row: &[i64]) -> Operation {
    let values: Vec<ValueRef<'_>> = row.iter().copied().map(ValueRef::Int).collect();
    let (key, body) = encode_row(schema, &values).expect("the values fit");
    let mut operation = Operation::new(OperationKind::Insert, schema, key).expect("the key is the table's");
    operation.row = Some(body);
    operation
}

impl Work for Sql {
    type Waits = Waits;

    fn tables(&self) -> Vec<Table> {
        TABLES.map(|(name, columns)| connection::table(&format!("CREATE TABLE {name} {columns}"))).into()
    }

    fn opening(&mut self, user: &mut User<'_, Waits>) -> Vec<Operation> {
        let [accounts, customers, orders, ledger] = TABLES.map(|(name, _)| user.schema(name));
        let accounts = (0..ACCOUNTS as i64).map(|id| insert(&accounts, &[id, BALANCE]));
        let customers = reports::customers().map(|row| insert(&customers, &row));
        let books = (0..BOOKS as i64).map(|book| insert(&ledger, &[book, 0, 0, 1]));
        accounts
            .chain(customers)
            .chain(books)
            .chain(reports::orders().map(|row| insert(&orders, &row)))
            .collect()
    }

    fn next(&mut self, user: &mut User<'_, Waits>) -> Step {
        // Plans without query scans are also tested outside upgrades.
        let has_query_scans = user.version >= ClusterVersion::V5 && !user.random.one_in(6);
        let cluster = ClusterState { partitions: self.partitions, has_query_scans, version: user.version };
        let limits = match user.random.one_in(3) {
            true => StepLimits { effort: 300, items: 10 },
            false => StepLimits::default(),
        };
        let mut backend = SimulatedBackend::new(user.fresh(), cluster, limits, self.statistics.clone());
        backend.revisits = self.revisits;
        let (port, schemas) =
            (backend.port.clone(), TABLES.map(|(name, _)| Arc::new(user.schema(name))).into());
        Waits { port, script: Box::pin(script(Connection { backend, schemas }, user.random.fork())) }
            .poll(user)
    }

    fn answered(&mut self, waits: Waits, answer: &Answer, user: &mut User<'_, Waits>) -> Step {
        waits.port.answer.set(Some(answer.clone()));
        waits.poll(user)
    }

    fn judge(&mut self, evidence: Evidence<'_>) -> Verdict {
        let accounts = &evidence.rows[TABLES[0].0];
        let total: i64 = accounts.values().map(|row| rows::signed(&row.value)).sum();
        if !evidence.opened || total == TOTAL {
            return Ok(());
        }
        Err(Violation {
            anomaly: "wrong total",
            explanation: format!("{total} is not {TOTAL}: {accounts:?}"),
        })
    }
}
