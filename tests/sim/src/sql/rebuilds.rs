//! A table that ALTER TABLE rebuilds again and again, while sessions [write and read](super::writes) its rows.

use std::rc::Rc;

use twofold_sql_exec::Pending;
use twofold_sql_runner::Cluster;

use super::{Outcome, Work, session::Session, writes::Writes};
use crate::history::SystemRestart;

const TABLE: &str = "rebuilt";
/// The clauses for the definitions that the table takes in turn. They differ in layout, placement and indexes.
const DEFINITIONS: [&str; 3] = [
    "MODIFY id BIGINT UNSIGNED NOT NULL, MODIFY value BIGINT UNSIGNED NOT NULL, COMMENT ''",
    "MODIFY id INT UNSIGNED NOT NULL, ADD extra BIGINT UNSIGNED, ADD UNIQUE by_value (value), COMMENT ''",
    "MODIFY value INT UNSIGNED, ADD KEY by_value (value), COMMENT 'twofold=FULLY_REPLICATED'",
];

/// The workload.
#[derive(Default)]
pub struct Rebuilds {
    writes: Writes,
    /// Held by the running rebuilds. Two can overlap.
    running: Rc<()>,
}

async fn rebuild(session: &mut Session) -> Outcome {
    let table = session.port.tables().table(TABLE)?.clone();
    let mut text = format!("ALTER TABLE {TABLE} FORCE, {}", session.random.pick(&DEFINITIONS));
    for (applies, clause) in [
        (table.column_index("extra").is_some(), ", DROP COLUMN extra"),
        (table.index_named("by_value").is_some(), ", DROP KEY by_value"),
        (session.random.one_in(5), ", LOCK = SHARED"),
    ] {
        text += if applies { clause } else { "" };
    }
    let holds_table = session.random.one_in(6);
    if holds_table {
        session.run(&format!("LOCK TABLES {TABLE} WRITE")).await?;
    }
    // Another rebuild may have added or dropped the column or the index since.
    let mut rebuilt = session.define(&text, &[1060, 1061, 1091]).await;
    if holds_table {
        let unlocked = session.run("UNLOCK TABLES").await;
        rebuilt = rebuilt.and_then(|rebuilt| unlocked.map(|_| rebuilt));
        if matches!(rebuilt, Ok(true)) {
            session.mark("a table was rebuilt under LOCK TABLES");
        }
    }
    session.mark(if matches!(rebuilt, Ok(true)) { "a table was rebuilt" } else { "a rebuild failed" });
    rebuilt.map(drop)
}

impl Work for Rebuilds {
    fn definitions(&self) -> Vec<String> {
        vec![format!("CREATE TABLE {TABLE} (id BIGINT UNSIGNED PRIMARY KEY, value BIGINT UNSIGNED NOT NULL)")]
    }

    fn script<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            let odds = if Rc::strong_count(&self.running) == 1 { 20 } else { 1000 };
            if !session.random.one_in(odds) {
                return self.writes.access(TABLE, session).await;
            }
            let _running = self.running.clone();
            rebuild(session).await
        })
    }

    fn verdict<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(self.writes.check(TABLE, session))
    }

    fn restarted(&self, restart: SystemRestart) {
        self.writes.restarted(restart);
    }
}
