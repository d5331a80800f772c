//! Players swap teams and points while a global index on the team is dropped and built again. Each team always has the same number
//! of players, and the points in a snapshot add up to 0.

use twofold_sql_exec::Pending;

use super::{
    Outcome, Work,
    session::{Session, expect},
};
use crate::history::SystemRestart;

const TEAMS: u64 = 4;
const TEAM_SIZE: u64 = 3;
const PLAYERS: u64 = TEAMS * TEAM_SIZE;
const WRONG: &str = "a global index returned other rows";

pub struct Teams;

async fn swap(session: &mut Session) -> Outcome {
    let first = session.random.below(PLAYERS - 1);
    let second = session.random.between(first + 1, PLAYERS - 1);
    session.begin("READ COMMITTED").await?;
    let text =
        format!("SELECT team, points FROM players WHERE id IN ({first}, {second}) ORDER BY id FOR UPDATE");
    let [own, other] = &session.run(&text).await?[..] else {
        let rows: Vec<String> = (0..PLAYERS).map(|id| format!("({id}, {}, 0)", id % TEAMS)).collect();
        session.attempt(&format!("INSERT INTO players VALUES {}", rows.join(", ")), &[1062]).await?;
        return session.commit().await;
    };
    for text in [
        format!("UPDATE players SET team = NULL WHERE id = {first}"),
        format!("DELETE FROM players WHERE id = {second}"),
        format!("INSERT INTO players VALUES ({second}, {}, {} + 1)", own[0], other[1]),
        format!("UPDATE players SET team = {}, points = points - 1 WHERE id = {first}", other[0]),
    ] {
        session.run(&text).await?;
    }
    if session.random.one_in(5) { session.run("ROLLBACK").await.map(drop) } else { session.commit().await }
}

async fn audit(session: &mut Session) -> Outcome {
    if session.value("SELECT COUNT(*) FROM players").await? == 0 {
        return Ok(());
    }
    let team = session.random.below(TEAMS);
    let text = "SELECT COUNT(*), COALESCE(SUM(points), 0) FROM players WHERE team IN (0, 1, 2, 3)";
    expect(WRONG, text, &session.run(text).await?, &[vec![PLAYERS as i64, 0]])?;
    let text = format!("SELECT team FROM players WHERE team = {team}");
    expect(WRONG, &text, &session.run(&text).await?, &vec![vec![team as i64]; TEAM_SIZE as usize])?;

    session.begin("REPEATABLE READ").await?;
    let text = |column| {
        format!("SELECT * FROM players WHERE {column} = {team} AND points % 2 = 0 ORDER BY id DESC LIMIT 2")
    };
    let by_scan = session.run(&text("team DIV 1")).await?;
    session.pause(10).await;
    expect(WRONG, &text("team"), &session.run(&text("team")).await?, &by_scan)?;
    session.commit().await
}

async fn redefine(session: &mut Session) -> Outcome {
    let first = *session.random.pick(&["DROP KEY team", "DROP KEY team", "FORCE"]);
    session.define(&format!("ALTER TABLE players {first}"), &[1091]).await?;
    if session.define("ALTER TABLE players ADD KEY team (team) GLOBAL", &[1061, 1091]).await? {
        session.mark("a global index was built");
    }
    Ok(())
}

impl Work for Teams {
    fn definitions(&self) -> Vec<String> {
        vec!["CREATE TABLE players (id BIGINT UNSIGNED PRIMARY KEY, team BIGINT, points BIGINT NOT NULL, KEY (team) GLOBAL)".into()]
    }

    fn script<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            match session.random.below(120) {
                0 => redefine(session).await,
                1..60 => audit(session).await,
                _ => swap(session).await,
            }
        })
    }

    fn verdict<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(audit(session))
    }

    fn restarted(&self, _: SystemRestart) {}
}
