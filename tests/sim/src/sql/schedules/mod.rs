//! Concurrent transactions beside schema changes. Each module has its own tables and invariant.

pub(super) mod badges;
mod books;
pub(super) mod columns;
mod families;
mod jobs;
mod piles;
pub(super) mod shelves;
mod tallies;
pub(super) mod totals;
mod triggers;

use twofold_sql_exec::Pending;

use super::{Outcome, Work, session::Session};
use crate::history::SystemRestart;

/// One script in so many changes a schema.
const CHANGE_ODDS: u64 = 10;

/// The workload.
pub struct Schedules([Box<dyn Work>; 10]);

impl Default for Schedules {
    fn default() -> Schedules {
        Schedules([
            Box::new(totals::Totals),
            Box::<books::Books>::default(),
            Box::<triggers::Triggers>::default(),
            Box::new(families::Families),
            Box::<jobs::Jobs>::default(),
            Box::<piles::Piles>::default(),
            Box::new(badges::Badges),
            Box::<shelves::Shelves>::default(),
            Box::<tallies::Tallies>::default(),
            Box::new(columns::Columns),
        ])
    }
}

impl Work for Schedules {
    fn definitions(&self) -> Vec<String> {
        self.0.iter().flat_map(|work| work.definitions()).collect()
    }

    fn script<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        session.random.pick(&self.0).script(session)
    }

    fn verdict<'a>(&'a self, session: &'a mut Session) -> Pending<'a, Outcome> {
        Box::pin(async move {
            for work in &self.0 {
                work.verdict(session).await?;
            }
            Ok(())
        })
    }

    fn restarted(&self, restart: SystemRestart) {
        self.0.iter().for_each(|work| work.restarted(restart));
    }
}
