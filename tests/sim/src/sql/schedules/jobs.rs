//! SKIP LOCKED hands out each job once and loses none, while RENAME TABLE exchanges two queues.

use std::{cell::RefCell, collections::BTreeSet};

use twofold_sql_exec::Pending;

use super::CHANGE_ODDS;
use crate::{
    history::SystemRestart,
    sql::{
        Flaw, Outcome, Work,
        session::{Problem, Session},
    },
};

const EXCHANGE: &str = "RENAME TABLE jobs TO moved_jobs, later_jobs TO jobs, moved_jobs TO later_jobs";

#[derive(Default)]
pub struct Jobs {
    /// The jobs whose insert, and whose claim, has been acknowledged since the last system restart.
    queued: RefCell<BTreeSet<i64>>,
    claimed: RefCell<BTreeSet<i64>>,
    /// The jobs whose claim may have committed.
    attempted: RefCell<BTreeSet<i64>>,
}

impl Jobs {
    async fn queue(&self, session: &mut Session) -> Outcome {
        let id = session.fresh() as i64;
        session.run(&format!("INSERT INTO jobs VALUES ({id}, 0)")).await?;
        if session.is_current() {
            self.queued.borrow_mut().insert(id);
        }
        Ok(())
    }

    async fn claim(&self, session: &mut Session) -> Outcome {
        let lock = if session.has_flaw(Flaw::UnlockedClaim) { "" } else { " FOR UPDATE SKIP LOCKED" };
        session.begin_any().await?;
        let jobs = session.run(&format!("SELECT id FROM jobs ORDER BY id LIMIT 2{lock}")).await?.concat();
        session.pause(20).await;
        for id in &jobs {
            session.run(&format!("DELETE FROM jobs WHERE id = {id}")).await?;
        }
        self.attempted.borrow_mut().extend(&jobs);
        session.commit().await?;
        for id in jobs.into_iter().filter(|_| session.is_current()) {
            if !self.claimed.borrow_mut().insert(id) {
                return Err(Problem::wrong("a job was claimed twice", format!("job {id}")));
            }
            session.mark("a job was claimed");
        }
        Ok(())
    }

    async fn check_queues(&self, session: &mut Session) -> Outcome {
        let left = session.run("SELECT id FROM jobs UNION ALL SELECT id FROM later_jobs").await?.concat();
        if let Some(id) = left.iter().find(|id| self.claimed.borrow().contains(id)) {
            return Err(Problem::wrong("a job was claimed twice", format!("job {id} is still queued")));
        }
        match self.queued.borrow().difference(&self.attempted.borrow()).find(|id| !left.contains(id)) {
            Some(id) => Err(Problem::wrong("a job was lost", format!("job {id}"))),
            None => Ok(()),
        }
    }
}

impl Work for Jobs {
    fn definitions(&self) -> Vec<String> {
        let create =
            |name| format!("CREATE TABLE {name} (id BIGINT UNSIGNED PRIMARY KEY, value INT NOT NULL)");
        ["jobs", "later_jobs"].map(create).into()
    }

    fn script<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            if session.random.one_in(CHANGE_ODDS) {
                if session.define(EXCHANGE, &[]).await? {
                    session.mark("two queues were exchanged");
                }
                return Ok(());
            }
            if session.random.one_in(2) { self.queue(session).await } else { self.claim(session).await }
        })
    }

    fn verdict<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(self.check_queues(session))
    }

    fn restarted(&self, _: SystemRestart) {
        self.queued.take();
        self.claimed.take();
    }
}
