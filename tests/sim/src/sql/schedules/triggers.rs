//! No committed write misses a trigger that was already created, and no row survives a later TRUNCATE.
//!
//! Once CREATE TRIGGER has returned, the number of events without a row in the trigger's log must not grow. Each trigger has a name and
//! log rows of its own, so that a late schema change of a failed session cannot break that.

use std::{cell::Cell, rc::Rc};

use twofold_sql_exec::Pending;
use twofold_sql_runner::Cluster;

use super::CHANGE_ODDS;
use crate::{
    history::SystemRestart,
    sql::{
        Flaw, Outcome, Work,
        session::{Problem, Session, expect},
    },
};

#[derive(Default)]
pub struct Triggers {
    /// Held by the session that checks a trigger.
    running: Rc<()>,
    /// The ID of the last acknowledged event.
    last_event: Cell<u64>,
}

impl Triggers {
    async fn insert(&self, session: &mut Session) -> Outcome {
        let id = session.fresh();
        let text = format!("INSERT INTO events VALUES ({id}, 0)");
        if session.random.one_in(2) {
            session.run(&text).await?;
        } else {
            session.begin_any().await?;
            session.run(&text).await?;
            session.pause(30).await;
            session.commit().await?;
        }
        self.last_event.set(id);
        Ok(())
    }

    async fn check_trigger(&self, session: &mut Session) -> Outcome {
        let (_running, number) = (self.running.clone(), session.fresh());
        let tables = session.port.tables();
        for trigger in tables.triggers("events") {
            session.run(&format!("DROP TRIGGER IF EXISTS {}", trigger.name)).await?;
        }
        let text = format!("SELECT id FROM events WHERE id = {}", self.last_event.get());
        if session.define("TRUNCATE TABLE events", &[]).await? {
            expect("a row survived TRUNCATE", &text, &session.run(&text).await?, &[])?;
        }
        session.pause(20).await;
        let skipped = if session.has_flaw(Flaw::PartialTrigger) { "NEW.id % 3 = 0" } else { "NEW.id = 0" };
        let body = format!("IF NOT ({skipped}) THEN INSERT INTO event_log VALUES ({number}, NEW.id); END IF");
        let create = format!("CREATE TRIGGER log{number} AFTER INSERT ON events FOR EACH ROW {body}");
        if !session.define(&create, &[]).await? {
            return Ok(());
        }
        let missed = format!(
            "SELECT id FROM events e WHERE NOT EXISTS (SELECT 1 FROM event_log l WHERE number = {number} AND l.id = e.id)"
        );
        let before = session.run(&missed).await?;
        session.pause(200).await;
        let after = session.run(&missed).await?;
        session.mark("a new trigger was checked");
        match after.iter().find(|event| !before.contains(event)) {
            Some(event) => {
                Err(Problem::wrong("a write missed a trigger", format!("event {event:?} missed log{number}")))
            }
            None => Ok(()),
        }
    }
}

impl Work for Triggers {
    fn definitions(&self) -> Vec<String> {
        vec![
            "CREATE TABLE events (id BIGINT UNSIGNED PRIMARY KEY, value INT NOT NULL)".into(),
            "CREATE TABLE event_log (number BIGINT, id BIGINT UNSIGNED, PRIMARY KEY (number, id))".into(),
        ]
    }

    fn script<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            match Rc::strong_count(&self.running) == 1 && session.random.one_in(CHANGE_ODDS / 2) {
                true => self.check_trigger(session).await,
                false => self.insert(session).await,
            }
        })
    }

    fn verdict<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(self.check_trigger(session))
    }

    fn restarted(&self, _: SystemRestart) {}
}
