//! A table drops its first column and appends another, which renumbers the rest. Each value tells the column that it was written to.

use twofold_sql_exec::Pending;
use twofold_sql_runner::Cluster;

use crate::{
    history::SystemRestart,
    sql::{
        Outcome, Work,
        session::{Problem, Session},
    },
};

const ROWS: u64 = 12;
/// The values of the column `cN` lie between N and N + 1 times this.
const SPAN: u64 = 1000;
const UNKNOWN_COLUMN: u16 = 1054;
/// Also a duplicate column, and one that cannot be dropped.
const LOST_RACE: [u16; 3] = [UNKNOWN_COLUMN, 1060, 1091];

pub struct Columns;

/// The numbers in the names of the columns that this session's API node knows, ascending.
fn numbers(session: &Session) -> Outcome<Vec<u64>> {
    let table = session.port.tables().table("shifting")?.clone();
    Ok(table.columns.iter().filter_map(|column| column.name.strip_prefix('c')?.parse().ok()).collect())
}

fn definition(number: u64) -> String {
    format!("c{number} {} NOT NULL DEFAULT {}", ["BIGINT", "VARCHAR(20)"][number as usize % 2], number * SPAN)
}

async fn shift(session: &mut Session) -> Outcome {
    let numbers = numbers(session)?;
    let (first, next) = (numbers[0], numbers[numbers.len() - 1] + 1);
    let more = *session.random.pick(&["", "", "", "", "", ", FORCE", ", COMMENT 'twofold=FULLY_REPLICATED'"]);
    let text = format!("ALTER TABLE shifting DROP c{first}, ADD {}{more}", definition(next));
    if session.define(&text, &LOST_RACE).await? && more.is_empty() {
        session.mark("a column was dropped in place");
    }
    Ok(())
}

async fn write(session: &mut Session) -> Outcome {
    let numbers = numbers(session)?;
    let number = *session.random.pick(&numbers);
    let (id, value) = (session.random.below(ROWS), number * SPAN + session.random.below(SPAN));
    let text = match session.random.below(4) {
        0 => format!("REPLACE INTO shifting (id, tag, c{number}) VALUES ({id}, {id}, {value})"),
        1 => format!("UPDATE shifting SET c{number} = {value} WHERE tag BETWEEN {id} AND {id} + 1"),
        _ => format!("UPDATE shifting SET c{number} = {value} WHERE id = {id}"),
    };
    session.attempt(&text, &[UNKNOWN_COLUMN]).await.map(drop)
}

async fn check(session: &mut Session) -> Outcome {
    let (numbers, id) = (numbers(session)?, session.random.below(ROWS));
    let wanted = &numbers[..session.random.between(1, numbers.len() as u64) as usize];
    let list: Vec<String> = wanted.iter().map(|number| format!("c{number}")).collect();
    let filter = *session.random.pick(&["id =", "tag =", "id <>"]);
    let text = format!("SELECT {} FROM shifting WHERE {filter} {id}", list.join(", "));
    let rows = match session.run(&text).await {
        Err(problem) if problem.has_number(UNKNOWN_COLUMN) => return Ok(()),
        rows => rows?,
    };
    match rows.iter().find(|row| !row.iter().map(|&value| value as u64 / SPAN).eq(wanted.iter().copied())) {
        Some(row) => {
            Err(Problem::wrong("a value is in the wrong column", format!("`{text}` returns {row:?}")))
        }
        None => Ok(()),
    }
}

impl Work for Columns {
    fn definitions(&self) -> Vec<String> {
        let [c1, c2, c3] = [1, 2, 3].map(definition);
        vec![format!(
            "CREATE TABLE shifting ({c1}, {c2}, {c3}, tag BIGINT, id BIGINT UNSIGNED PRIMARY KEY, KEY (tag))"
        )]
    }

    fn script<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            if session.random.one_in(super::CHANGE_ODDS) {
                return shift(session).await;
            }
            write(session).await?;
            check(session).await
        })
    }

    fn verdict<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(check(session))
    }

    fn restarted(&self, _: SystemRestart) {}
}
