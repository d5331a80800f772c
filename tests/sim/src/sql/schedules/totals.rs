//! Transfers with savepoints, or by a procedure, keep the sum of all purses at 0 while ALTER TABLE changes their table.

use twofold_sql_exec::Pending;

use super::CHANGE_ODDS;
use crate::{
    history::SystemRestart,
    sql::{
        Flaw, Outcome, Work,
        session::{Session, expect},
    },
};

const PURSES: u64 = 4;
/// The TC runs most statements of these procedures. The duplicate ends its run inside a call, after a write that must stay.
const CREDIT: &str = "CREATE PROCEDURE credit(target INT, INOUT amount INT) BEGIN
    DECLARE CONTINUE HANDLER FOR 1062 BEGIN END;
    IF amount > 6 THEN INSERT INTO purses (id, balance) VALUES (target, 1000); END IF;
    UPDATE purses SET balance = balance + amount WHERE id = target;
    SET amount = 0;
END";
const PAY: &str = "CREATE PROCEDURE pay(source INT, target INT, amount INT) BEGIN
    DECLARE old_balance, unlocked_balance BIGINT;
    DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN ROLLBACK; RESIGNAL; END;
    START TRANSACTION;
    IF amount < 4 THEN SELECT balance INTO unlocked_balance FROM purses WHERE id = target; END IF;
    SELECT balance INTO old_balance FROM purses WHERE id = source FOR UPDATE;
    IF old_balance IS NOT NULL THEN
        UPDATE purses SET balance = old_balance - amount WHERE id = source;
        CALL credit(target, amount);
        UPDATE purses SET balance = balance + 1000 * amount WHERE id = source;
    END IF;
    COMMIT;
END";
const CHANGES: [&str; 5] =
    ["FORCE", "ADD note INT", "DROP COLUMN note", "ADD KEY by_balance (balance)", "DROP KEY by_balance"];

pub struct Totals;

async fn transfer(session: &mut Session) -> Outcome {
    let random = &mut session.random;
    let from = random.below(PURSES);
    let (to, amount) = ((from + random.between(1, PURSES - 1)) % PURSES, random.between(1, 9) as i64);
    if random.one_in(3) {
        session.run(&format!("CALL pay({from}, {to}, {amount})")).await?;
        session.mark("a procedure committed a transfer");
        return Ok(());
    }
    let lock = if session.has_flaw(Flaw::UnlockedTransfer) { "" } else { " FOR UPDATE" };
    session.begin_any().await?;
    let Some(row) = session.run(&format!("SELECT balance FROM purses WHERE id = {from}{lock}")).await?.pop()
    else {
        let rows: Vec<String> = (0..PURSES).map(|id| format!("({id}, 0)")).collect();
        session
            .attempt(&format!("INSERT INTO purses (id, balance) VALUES {}", rows.join(", ")), &[1062])
            .await?;
        return session.commit().await;
    };
    session.run(&format!("UPDATE purses SET balance = {} WHERE id = {from}", row[0] - amount)).await?;
    if session.random.one_in(2) {
        session.run("SAVEPOINT paid").await?;
        session
            .run(&format!("UPDATE purses SET balance = balance + 1000 WHERE id IN ({from}, {to})"))
            .await?;
        session.run("ROLLBACK TO paid").await?;
        session.mark("an SQL transaction returned to a savepoint");
    }
    session.pause(5).await;
    session.run(&format!("UPDATE purses SET balance = balance + {amount} WHERE id = {to}")).await?;
    session.commit().await
}

async fn audit(session: &mut Session) -> Outcome {
    let text = "SELECT COALESCE(SUM(balance), 0) FROM purses";
    let found = session.run(text).await?;
    expect("wrong total", text, &found, &[vec![0]])
}

impl Work for Totals {
    fn definitions(&self) -> Vec<String> {
        vec![
            "CREATE TABLE purses (id BIGINT UNSIGNED PRIMARY KEY, balance BIGINT NOT NULL)".into(),
            CREDIT.into(),
            PAY.into(),
        ]
    }

    fn script<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            if session.random.one_in(CHANGE_ODDS) {
                let text = format!("ALTER TABLE purses {}", session.random.pick(&CHANGES));
                if session.define(&text, &[1060, 1061, 1091]).await? {
                    session.mark("a table was altered beside transfers");
                }
                return Ok(());
            }
            if session.random.one_in(4) { audit(session).await } else { transfer(session).await }
        })
    }

    fn verdict<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(audit(session))
    }

    fn restarted(&self, _: SystemRestart) {}
}
