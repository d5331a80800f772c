//! Queries of constant tables must return exactly their result, and transfers between accounts must keep the total.

use std::cell::Cell;

use twofold_sql_exec::Pending;

use super::{
    Outcome, Work, reports,
    session::{Problem, Rows, Session, expect},
};
use crate::history::SystemRestart;

const TABLES: [&str; 4] = [
    "balances (id BIGINT UNSIGNED PRIMARY KEY, balance BIGINT NOT NULL)",
    "customers (id BIGINT UNSIGNED PRIMARY KEY, region INT NOT NULL, KEY (region))",
    "orders (customer BIGINT UNSIGNED, number INT, amount BIGINT UNSIGNED NOT NULL, PRIMARY KEY (customer, number)) \
     PARTITION BY KEY (customer)",
    "ledger (book BIGINT UNSIGNED, line INT, writer INT, amount BIGINT NOT NULL, PRIMARY KEY (book, line, writer))",
];
const ACCOUNTS: u64 = 10;
const BOOKS: u64 = 2;
/// A book with this many lines is cut back to its first.
const LINES_MAX: i64 = 6;
const BALANCE: i64 = 100;
const TOTAL: i64 = ACCOUNTS as i64 * BALANCE;
const WRONG: &str = "wrong SQL result";

/// Runs a statement in a transaction and commits. Locks may be lost silently before, so only then does the result count.
async fn audit(session: &mut Session) -> Outcome {
    let (level, lock) = *session.random.pick(&[("SERIALIZABLE", ""), ("READ COMMITTED", " FOR UPDATE")]);
    let text = format!("SELECT COUNT(*), COALESCE(SUM(balance), 0) FROM balances{lock}");
    session.begin(level).await?;
    let found = session.run(&text).await?;
    session.commit().await?;
    session.mark("an SQL audit was checked");
    expect("wrong total", &text, &found, &[vec![ACCOUNTS as i64, TOTAL]])
}

async fn transfer(session: &mut Session) -> Outcome {
    let random = &mut session.random;
    let from = random.below(ACCOUNTS);
    let (to, amount) = ((from + random.between(1, ACCOUNTS - 1)) % ACCOUNTS, random.between(1, 60) as i64);
    if random.one_in(2) {
        let change = format!("IF(id = {from}, -{amount}, {amount})");
        let text = format!("UPDATE balances SET balance = balance + {change} WHERE id IN ({from}, {to})");
        return expect(WRONG, &text, &session.run(&text).await?, &[vec![2]]);
    }
    session.begin("READ COMMITTED").await?;
    let after =
        session.value(&format!("SELECT balance FROM balances WHERE id = {from} FOR UPDATE")).await? - amount;
    let requests = session.port.requests();
    session.run(&format!("UPDATE balances SET balance = {after} WHERE id = {from}")).await?;
    if session.port.requests() == requests {
        session.mark("an SQL update was deferred");
    }
    if session.random.one_in(3) {
        // The deferred update travels with this statement, and must survive its rollback.
        let other = if session.random.one_in(2) { from } else { (to + 1) % ACCOUNTS };
        if session.attempt(&format!("UPDATE balances SET id = {to} WHERE id = {other}"), &[1062]).await? {
            return Err(Problem::wrong(WRONG, "a duplicate key was stored".into()));
        }
        session.mark("an SQL statement was undone");
    }
    // These two conditions need scans, which must see the transaction's own write.
    session.run(&format!("UPDATE balances SET balance = balance + {amount} WHERE id + 0 = {to}")).await?;
    let text = format!("SELECT balance FROM balances WHERE id + 0 = {from}");
    let found = session.run(&text).await?;
    if session.random.one_in(8) {
        return session.run("ROLLBACK").await.map(drop);
    }
    session.commit().await?;
    session.mark("an SQL transfer was checked");
    expect(WRONG, &text, &found, &[vec![after]])
}

/// Numbers a new line of a book by counting its lines. Only the lock on the first line keeps two writers apart, so the count must
/// include the lines that were committed while it waited.
async fn append(session: &mut Session) -> Outcome {
    let random = &mut session.random;
    let (book, writer) = (random.below(BOOKS), random.below(1 << 30));
    let limit = if random.one_in(2) { " ORDER BY line LIMIT 99" } else { "" };
    let level = if random.one_in(4) { "SERIALIZABLE" } else { "READ COMMITTED" };
    let text = format!("SELECT line FROM ledger WHERE book = {book}{limit} FOR UPDATE");
    session.begin(level).await?;
    let found = session.run(&text).await?;
    let lines = found.len() as i64;
    if lines == 0 {
        return expect(WRONG, &text, &found, &[vec![0]]);
    }
    // This locks the first line again, and must not release it.
    session
        .run(&format!(
            "DELETE FROM ledger WHERE book = {book} AND line = 0 AND writer IN (0, 1) AND amount < 0"
        ))
        .await?;
    let change = match lines < LINES_MAX {
        true => format!("INSERT INTO ledger VALUES ({book}, {lines}, {writer}, 1)"),
        false => format!("DELETE FROM ledger WHERE book = {book} AND line > 0"),
    };
    session.run(&change).await?;
    let changed = session.run(&text).await?;
    session.commit().await?;
    session.mark("an SQL ledger was checked");
    let numbered = |lines: i64| (0..lines).map(|line| vec![line]).collect::<Rows>();
    expect(WRONG, &text, &found, &numbered(lines))?;
    expect(WRONG, &text, &changed, &numbered(if lines < LINES_MAX { lines + 1 } else { 1 }))
}

async fn report(session: &mut Session) -> Outcome {
    let (text, expected) = reports::draw(&mut session.random);
    let found = session.run(&text).await?;
    session.mark("an SQL query was checked");
    expect(WRONG, &text, &found, &expected)
}

fn insert<const N: usize>(table: &str, rows: impl Iterator<Item = [i64; N]>) -> String {
    let rows: Vec<String> =
        rows.map(|row| format!("({})", row.map(|value| value.to_string()).join(", "))).collect();
    format!("INSERT INTO {table} VALUES {}", rows.join(", "))
}

/// The workload.
#[derive(Default)]
pub struct Transfers {
    /// Whether the first rows are known to exist.
    is_filled: Cell<bool>,
}

impl Transfers {
    /// Inserts the first rows of all tables in one transaction, unless that has committed before.
    async fn fill(&self, session: &mut Session) -> Outcome {
        if self.is_filled.get() {
            return Ok(());
        }
        session.begin("READ COMMITTED").await?;
        if session.attempt(&insert("balances", (0..ACCOUNTS as i64).map(|id| [id, BALANCE])), &[1062]).await?
        {
            session.run(&insert("customers", reports::customers())).await?;
            session.run(&insert("orders", reports::orders())).await?;
            session.run(&insert("ledger", (0..BOOKS as i64).map(|book| [book, 0, 0, 1]))).await?;
        }
        session.commit().await?;
        if session.is_current() {
            self.is_filled.set(true);
        }
        Ok(())
    }
}

impl Work for Transfers {
    fn definitions(&self) -> Vec<String> {
        TABLES.map(|table| format!("CREATE TABLE {table}")).into()
    }

    fn script<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            self.fill(session).await?;
            let has_locking_scans = session.port.shared.mutation.is_none();
            match session.random.below(if has_locking_scans { 11 } else { 8 }) {
                8.. => append(session).await,
                0 => audit(session).await,
                1..4 => transfer(session).await,
                _ => report(session).await,
            }
        })
    }

    fn verdict<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            self.fill(session).await?;
            audit(session).await
        })
    }

    fn restarted(&self, _: SystemRestart) {
        self.is_filled.set(false);
    }
}
