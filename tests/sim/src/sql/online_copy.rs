//! A table that is replaced again and again with the statements of `pt-online-schema-change`, while sessions
//! [write and read](super::writes) its rows.
//!
//! A schema change with an unknown outcome may take effect later. Each copy therefore has names of its own, and one whose RENAME may
//! have been sent is given up only after a change that makes that RENAME fail.

use std::{cell::Cell, rc::Rc};

use twofold_expr::error::codes;
use twofold_proto::Durability;
use twofold_sql_exec::Pending;
use twofold_sql_runner::Cluster;

use super::{
    Flaw, Outcome, Work,
    session::{Problem, Session},
    writes::Writes,
};
use crate::history::SystemRestart;

const TABLE: &str = "copied";
const CHUNK_ROWS: usize = 6;
const CHUNK_ATTEMPTS: u32 = 5;
const EVENTS: [&str; 3] = ["DELETE", "UPDATE", "INSERT"];
const CHANGES: [&str; 3] =
    ["MODIFY value BIGINT NOT NULL", "MODIFY value INT UNSIGNED", "ADD KEY (value), FORCE"];

/// The workload.
#[derive(Default)]
pub struct OnlineCopy {
    writes: Writes,
    /// Held by the session that copies.
    running: Rc<()>,
    /// The number of the latest copy.
    number: Cell<u64>,
    /// Whether that copy is complete, and its RENAME is not known to have happened.
    is_renaming: Cell<bool>,
    /// The number of system restarts before that copy.
    restarts: Cell<u64>,
}

impl OnlineCopy {
    async fn copy(&self, session: &mut Session) -> Outcome {
        let _running = self.running.clone();
        if !self.is_renaming.get() {
            self.clean_up(session).await?;
            self.number.update(|number| number + 1);
            self.restarts.set(session.port.shared.restarts.get());
            let durability = session.runner.session.durability.replace(Durability::Memory);
            let filled = self.fill(session).await;
            session.runner.session.durability = durability;
            filled?;
            self.is_renaming.set(true);
        }
        let (old, new) = (format!("{TABLE}_old{}", self.number.get()), self.new_table());
        // A system restart undoes copied rows, but keeps the triggers.
        if self.restarts.get() != session.port.shared.restarts.get() {
            session
                .define(&format!("ALTER TABLE {new} COMMENT 'given up {}'", session.fresh()), &[1146])
                .await?;
            self.is_renaming.set(false);
            return Ok(());
        }
        let text = format!("RENAME TABLE {TABLE} TO {old}, {new} TO {TABLE}");
        if session.define(&text, &[1050, 1146]).await? || session.port.tables().table(&old).is_ok() {
            self.is_renaming.set(false);
            session.mark("a table was replaced by its online copy");
            session.run(&format!("DROP TABLE IF EXISTS {old}")).await?;
        }
        Ok(())
    }

    fn new_table(&self) -> String {
        format!("{TABLE}_new{}", self.number.get())
    }

    /// Drops the triggers of earlier copies, and then their tables.
    async fn clean_up(&self, session: &mut Session) -> Outcome {
        let tables = session.port.tables();
        // This API node may not know the triggers of the latest copy yet.
        let latest = EVENTS.map(|event| format!("on_{event}{}", self.number.get()));
        for name in tables.triggers(TABLE).iter().map(|trigger| &trigger.name).chain(&latest) {
            session.run(&format!("DROP TRIGGER IF EXISTS {name}")).await?;
        }
        let left: Vec<String> = tables.schemas().map(|table| table.name.clone()).collect();
        for name in left.iter().filter(|name| name.starts_with(&format!("{TABLE}_"))) {
            session.run(&format!("DROP TABLE IF EXISTS {name}")).await?;
        }
        Ok(())
    }

    /// Creates the new table and the triggers, and copies the rows.
    async fn fill(&self, session: &mut Session) -> Outcome {
        let (new, number) = (self.new_table(), self.number.get());
        session
            .run(&format!("CREATE TABLE {new} (id BIGINT UNSIGNED PRIMARY KEY, value BIGINT NOT NULL)"))
            .await?;
        let change = *session.random.pick(&CHANGES);
        session.run(&format!("ALTER TABLE {new} {change}")).await?;
        let replace = format!("REPLACE INTO {new} (id, value) VALUES (NEW.id, NEW.value)");
        let bodies = [
            format!("DELETE IGNORE FROM {new} WHERE {new}.id <=> OLD.id"),
            format!(
                "BEGIN DELETE IGNORE FROM {new} WHERE !(OLD.id <=> NEW.id) AND {new}.id <=> OLD.id; {replace}; END"
            ),
            replace,
        ];
        for (event, body) in EVENTS.into_iter().zip(bodies) {
            if event != "UPDATE" || !session.has_flaw(Flaw::MissingUpdateTrigger) {
                session
                    .run(&format!(
                        "CREATE TRIGGER on_{event}{number} AFTER {event} ON {TABLE} FOR EACH ROW {body}"
                    ))
                    .await?;
            }
        }
        let (ids, mut lower) = (session.run(&format!("SELECT id FROM {TABLE} ORDER BY id")).await?, 0);
        for chunk in ids.chunks(CHUNK_ROWS) {
            let upper = chunk[chunk.len() - 1][0];
            let text = format!(
                "INSERT LOW_PRIORITY IGNORE INTO {new} (id, value) SELECT id, value FROM {TABLE} FORCE INDEX (PRIMARY) \
                 WHERE id >= {lower} AND id <= {upper} LOCK IN SHARE MODE"
            );
            copy_chunk(&text, session).await?;
            lower = upper + 1;
        }
        Ok(())
    }

    async fn access(&self, session: &mut Session) -> Outcome {
        match self.writes.access(TABLE, session).await {
            // Under faults, a trigger can be created late, or fire in a transaction that has lost its tables.
            Err(Problem::Failed(error))
                if error.code == codes::NO_SUCH_TABLE
                    && error.text.contains("_new")
                    && !session.port.shared.is_calm =>
            {
                Ok(())
            }
            result => result,
        }
    }
}

async fn copy_chunk(text: &str, session: &mut Session) -> Outcome {
    for _ in 1..CHUNK_ATTEMPTS {
        match session.run(text).await {
            Err(problem) if problem.is_temporary() => session.mark("a chunk of an online copy was repeated"),
            result => return result.map(drop),
        }
    }
    session.run(text).await.map(drop)
}

impl Work for OnlineCopy {
    fn definitions(&self) -> Vec<String> {
        vec![format!("CREATE TABLE {TABLE} (id BIGINT UNSIGNED PRIMARY KEY, value BIGINT NOT NULL)")]
    }

    fn script<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            if Rc::strong_count(&self.running) == 1 && session.random.one_in(20) {
                return self.copy(session).await;
            }
            session.pause(20).await;
            self.access(session).await
        })
    }

    fn verdict<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(self.writes.check(TABLE, session))
    }

    fn restarted(&self, restart: SystemRestart) {
        self.writes.restarted(restart);
    }
}
