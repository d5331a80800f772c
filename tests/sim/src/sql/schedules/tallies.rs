//! Upserts through a unique key count the uses of a name. Each name is inserted once, and each upsert counts once.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use twofold_sql_exec::Pending;

use super::CHANGE_ODDS;
use crate::{
    history::SystemRestart,
    sql::{
        Outcome, Work,
        session::{Problem, Session},
    },
};

/// The upserts after which the sessions take a new name.
const USES_MAX: i64 = 8;
/// The distance between explicit ids, which leaves room for the generated ones that follow each.
const ID_SPACING: u64 = 1 << 20;
const WRONG: &str = "an upsert did not count once";

#[derive(Default)]
pub struct Tallies(RefCell<Option<Rc<Tally>>>);

#[derive(Default)]
struct Tally {
    name: u64,
    /// The upserts that have begun and are not known to have failed.
    possible: Cell<i64>,
    acknowledged: Cell<i64>,
    is_inserted: Cell<bool>,
}

impl Tally {
    async fn add(&self, session: &mut Session) -> Outcome {
        // An id of its own makes the coordinator read the primary key first, and never wait.
        let id =
            if session.random.one_in(4) { (session.fresh() * ID_SPACING).to_string() } else { "NULL".into() };
        let text = format!(
            "INSERT INTO tallies VALUES ({id}, {}, 1) ON DUPLICATE KEY UPDATE uses = uses + 1",
            self.name
        );
        self.possible.update(|count| count + 1);
        let affected = session.value(&text).await.inspect_err(|problem| {
            self.possible.update(|count| count - i64::from(!problem.is_in_doubt()));
        })?;
        self.acknowledged.update(|count| count + 1);
        match affected {
            1 if !self.is_inserted.replace(true) => Ok(()),
            2 => Ok(()),
            _ => Err(Problem::wrong(WRONG, format!("`{text}` affects {affected} rows"))),
        }
    }

    async fn check(&self, session: &mut Session) -> Outcome {
        let text = format!("SELECT COALESCE(SUM(uses), 0) FROM tallies WHERE name = {}", self.name);
        let least = self.acknowledged.get();
        let (uses, most) = (session.value(&text).await?, self.possible.get());
        match (least..=most).contains(&uses) {
            true => Ok(()),
            false => Err(Problem::wrong(WRONG, format!("`{text}` returns {uses}, not {least} to {most}"))),
        }
    }
}

impl Tallies {
    fn current(&self, session: &Session) -> Rc<Tally> {
        let mut current = self.0.borrow_mut();
        current.take_if(|tally| tally.possible.get() >= USES_MAX);
        current.get_or_insert_with(|| Rc::new(Tally { name: session.fresh(), ..Tally::default() })).clone()
    }
}

impl Work for Tallies {
    fn definitions(&self) -> Vec<String> {
        vec!["CREATE TABLE tallies (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, name BIGINT UNSIGNED UNIQUE, uses BIGINT)".into()]
    }

    fn script<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            if session.random.one_in(3 * CHANGE_ODDS) {
                return session.define("ALTER TABLE tallies FORCE", &[]).await.map(drop);
            }
            let tally = self.current(session);
            for _ in 0..3 {
                tally.add(session).await?;
            }
            session.mark("upserts were counted");
            tally.check(session).await
        })
    }

    fn verdict<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move { self.current(session).check(session).await })
    }

    fn restarted(&self, _: SystemRestart) {
        self.0.take();
    }
}
