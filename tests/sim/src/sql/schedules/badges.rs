//! Rows swap their unique badges and pass on points, while coordinators read or lock them by badge or in a procedure. Each badge always has
//! one row, and the points in a snapshot add up to 0.

use twofold_sql_exec::Pending;

use super::CHANGE_ODDS;
use crate::{
    history::SystemRestart,
    sql::{
        Outcome, Work,
        session::{Session, expect},
    },
};

const ROWS: u64 = 3;
const MIXED: &str = "a coordinator read rows of different moments";
const AUDIT: &str = "CREATE PROCEDURE audit_badges() BEGIN
    DECLARE place, own, total BIGINT DEFAULT 0;
    WHILE place < 3 DO
        SELECT points INTO own FROM badges WHERE id = place;
        SET total = total + own, place = place + 1;
    END WHILE;
    SET @total = total;
END";

pub struct Badges;

async fn swap(session: &mut Session) -> Outcome {
    let (first, points) = (session.random.below(ROWS - 1), session.random.between(1, 9));
    session.begin("READ COMMITTED").await?;
    let text = format!("SELECT badge FROM badges WHERE id IN ({first}, {first} + 1) ORDER BY id FOR UPDATE");
    let [own, other] = &session.run(&text).await?[..] else {
        session.attempt("INSERT INTO badges VALUES (0, 0, 0), (1, 1, 0), (2, 2, 0)", &[1062]).await?;
        return session.commit().await;
    };
    for text in [
        format!("UPDATE badges SET badge = NULL WHERE id = {first}"),
        format!("UPDATE badges SET badge = {}, points = points + {points} WHERE id = {first} + 1", own[0]),
        format!("UPDATE badges SET badge = {}, points = points - {points} WHERE id = {first}", other[0]),
    ] {
        session.run(&text).await?;
    }
    session.commit().await
}

/// Stores a value that it has computed from a row which it has locked by its badge.
async fn give(session: &mut Session) -> Outcome {
    let (badge, receiver) = (session.random.below(ROWS), session.random.below(ROWS));
    session.begin_any().await?;
    let text = format!("SELECT id, points FROM badges WHERE badge = {badge} FOR UPDATE");
    if let [giver] = &session.run(&text).await?[..] {
        session.pause(5).await;
        session.run(&format!("UPDATE badges SET points = {} WHERE id = {}", giver[1] - 1, giver[0])).await?;
        session.run(&format!("UPDATE badges SET points = points + 1 WHERE id = {receiver}")).await?;
    }
    session.commit().await
}

async fn audit(session: &mut Session) -> Outcome {
    if session.value("SELECT COUNT(*) FROM badges").await? == 0 {
        return Ok(());
    }
    let text = "SELECT COUNT(*), COALESCE(SUM(points), 0) FROM badges WHERE badge IN (0, 1, 2)";
    expect(MIXED, text, &session.run(text).await?, &[vec![ROWS as i64, 0]])?;
    let text = format!("SELECT badge FROM badges WHERE badge = {}", session.random.below(ROWS));
    session.value(&text).await?;

    session.begin("REPEATABLE READ").await?;
    let mut total = 0;
    for badge in 0..ROWS {
        session.run("CALL audit_badges()").await?;
        expect(MIXED, "CALL audit_badges()", &session.run("SELECT @total").await?, &[vec![0]])?;
        session.pause(10).await;
        total += session.value(&format!("SELECT points FROM badges WHERE badge = {badge}")).await?;
    }
    expect(MIXED, "SELECT points FROM badges WHERE badge = ?", &[vec![total]], &[vec![0]])?;
    session.mark("coordinators read a transaction's snapshot");
    session.commit().await
}

impl Work for Badges {
    fn definitions(&self) -> Vec<String> {
        let table = "CREATE TABLE badges (id BIGINT UNSIGNED PRIMARY KEY, badge BIGINT UNIQUE, points BIGINT NOT NULL)";
        vec![table.into(), AUDIT.into()]
    }

    fn script<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            if session.random.one_in(3 * CHANGE_ODDS) {
                return session.define("ALTER TABLE badges FORCE", &[]).await.map(drop);
            }
            match session.random.below(6) {
                0..2 => audit(session).await,
                2..4 => give(session).await,
                _ => swap(session).await,
            }
        })
    }

    fn verdict<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(audit(session))
    }

    fn restarted(&self, _: SystemRestart) {}
}
