//! No child is an orphan, while deletes and key changes of parents cascade, and both tables are rebuilt, truncated or replaced.

use twofold_sql_exec::Pending;

use super::CHANGE_ODDS;
use crate::{
    history::SystemRestart,
    sql::{
        Flaw, Outcome, Work,
        session::{Session, expect},
    },
};

const PARENTS: u64 = 4;
const CREATE_CHILDREN: &str = "CREATE TABLE IF NOT EXISTS children (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, \
    parent BIGINT UNSIGNED NOT NULL, FOREIGN KEY (parent) REFERENCES parents (id) ON DELETE CASCADE ON UPDATE CASCADE)";
const CHANGES: [&str; 4] = [
    "TRUNCATE TABLE children",
    "ALTER TABLE children FORCE",
    "ALTER TABLE parents FORCE",
    "DROP TABLE IF EXISTS children",
];
const DUPLICATE: u16 = 1062;
const NO_TABLE: u16 = 1146;
const NO_PARENT: u16 = 1452;

pub struct Families;

async fn write(session: &mut Session) -> Outcome {
    if session.has_flaw(Flaw::UncheckedForeignKeys) {
        session.run("SET foreign_key_checks = 0").await?;
    }
    session.begin_any().await?;
    for _ in 0..session.random.between(1, 3) {
        let (id, other) = (session.random.below(PARENTS), session.random.below(PARENTS));
        let text = match session.random.below(8) {
            0 => format!("DELETE FROM parents WHERE id = {id}"),
            1 => format!("UPDATE parents SET id = {other} WHERE id = {id}"),
            2 | 3 => format!("INSERT INTO parents VALUES ({id}, 0)"),
            _ => format!("INSERT INTO children (parent) VALUES ({id})"),
        };
        if session.attempt(&text, &[DUPLICATE, NO_TABLE, NO_PARENT]).await? && text.contains("children") {
            session.mark("an SQL statement inserted a child");
        }
        session.pause(3).await;
    }
    session.commit().await
}

async fn find_orphans(session: &mut Session) -> Outcome {
    let text =
        "SELECT c.id, c.parent FROM children c LEFT JOIN parents p ON p.id = c.parent WHERE p.id IS NULL";
    match session.run(text).await {
        Err(problem) if problem.has_number(NO_TABLE) => session.define(CREATE_CHILDREN, &[]).await.map(drop),
        found => expect("orphan row", text, &found?, &[]),
    }
}

impl Work for Families {
    fn definitions(&self) -> Vec<String> {
        vec![
            "CREATE TABLE parents (id BIGINT UNSIGNED PRIMARY KEY, value INT NOT NULL)".into(),
            CREATE_CHILDREN.into(),
        ]
    }

    fn script<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            if session.random.one_in(CHANGE_ODDS) {
                let text = *session.random.pick(&CHANGES);
                if session.define(text, &[NO_TABLE]).await? && text.starts_with("DROP") {
                    session.define(CREATE_CHILDREN, &[]).await?;
                    session.mark("a child table was dropped and created again");
                }
                return Ok(());
            }
            if session.random.one_in(4) { find_orphans(session).await } else { write(session).await }
        })
    }

    fn verdict<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            find_orphans(session).await?;
            // The last check of a run drops all tables, and takes a child to be newer than its parent.
            session.run("DROP TABLE IF EXISTS children").await.map(drop)
        })
    }

    fn restarted(&self, _: SystemRestart) {}
}
