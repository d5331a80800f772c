//! Runs events. A node claims a run by recording its time in `mysql.event_runs`, so each run happens at most once.

use std::{collections::BTreeMap, io, rc::Rc, sync::Arc, time::Duration};

use twofold_cluster_client::tables::Tables;
use twofold_expr::{error::SqlError, value::Datum};
use twofold_proto::catalog::{
    Column, Index, Table,
    schema::ColumnType,
    stored_program::{ProgramChange, ProgramKey, ProgramKind, Schedule, StoredProgram},
};
use twofold_sql_accounts::{
    account::{Account, LOCALHOST},
    name::TableName,
    privilege::Privilege,
};
use twofold_sql_bind::{
    PRIMARY,
    event::{self, SECOND},
    tree::{Call, Statement},
};
use twofold_sql_exec::{Pending, statement::Compiled};
use twofold_sql_wire::result::ResultColumn;

use crate::{Outcome, Output, Runner, Severity, Source, Stop, Thread, Writer, catalog::ensure};

const RUNS: &str = "mysql.event_runs";
const CLAIM: &str =
    "INSERT INTO mysql.event_runs VALUES (?, ?, ?) ON DUPLICATE KEY UPDATE due = GREATEST(due, VALUES(due))";
/// Runs of one event that a node has in progress at most. It leaves further ones to other nodes.
const OVERLAP_MAX: usize = 8;
/// Attempts to claim a run, which outlast the failover of a data node.
const CLAIM_ATTEMPTS: usize = 20;
/// How long a node leaves it to another one to end an event.
const ENDING_DELAY: Duration = Duration::from_secs(60);

fn is_change(outcome: Outcome) -> bool {
    matches!(outcome, Outcome::Done(done) if done.affected > 0)
}

fn runs_table() -> Table {
    let name = |name| Column::new(name, ColumnType::Text { max_chars: 256 });
    let columns = vec![name("db"), name("name"), Column::new("due", ColumnType::I64)];
    Table { indexes: vec![Index::new(PRIMARY, Vec::new())], ..Table::new(RUNS, columns, vec![0, 1]) }
}

/// An event's name in [`RUNS`]. Release 0.1.3 appends this space, and its nodes compete for the same runs during an upgrade.
fn run_name(event: &StoredProgram) -> String {
    format!("{} ", event.name)
}

struct Scheduled {
    program: Arc<StoredProgram>,
    schedule: Schedule,
    /// The latest run that this node has tried to claim, and whether it has tried to end the event.
    seen: i64,
    is_ended: bool,
    /// Its definition before a rename. Other nodes may have claimed a run under that name.
    former: Option<Arc<StoredProgram>>,
    /// Each run in progress has a copy.
    running: Rc<()>,
}

/// The enabled events.
#[derive(Default)]
pub(super) struct Events(BTreeMap<ProgramKey, Scheduled>);

impl Events {
    pub fn follow(&mut self, catalog: &Tables) {
        let mut known = std::mem::take(&mut self.0);
        for program in catalog.programs() {
            let Some(schedule) = program.schedule.clone().filter(|schedule| schedule.is_enabled) else {
                continue;
            };
            // The source of a standby or of a replication link runs the event.
            let is_own = |name: &str| TableName::from_catalog(name).database == program.database;
            if catalog.definitions().is_link_target(&program.database)
                || catalog.schemas().any(|schema| super::is_replica(schema) && is_own(&schema.name))
            {
                continue;
            }
            // Times from before the event's definition do not count.
            let seen = program.altered - program.altered.rem_euclid(SECOND) - 1;
            let event = known.remove(&program.key()).filter(|event| event.program == *program);
            let is_renamed = |old: &&Scheduled| {
                old.program.created == program.created && catalog.program(&old.program.key()).is_none()
            };
            let fresh = || Scheduled {
                former: known.values().find(is_renamed).map(|old| old.program.clone()),
                program: program.clone(),
                schedule,
                seen,
                is_ended: false,
                running: Rc::default(),
            };
            self.0.insert(program.key(), event.unwrap_or_else(fresh));
        }
    }

    pub fn start_due(&mut self, thread: &Rc<Thread>) {
        let now = thread.handle.wall_clock();
        for event in self.0.values_mut().filter(|event| Rc::strong_count(&event.running) <= OVERLAP_MAX) {
            let due = event::latest_run(&event.schedule, now).filter(|due| *due > event.seen);
            let is_last = event.schedule.is_over(now) && !std::mem::replace(&mut event.is_ended, true);
            if due.is_none() && !is_last {
                continue;
            }
            event.seen = due.unwrap_or(event.seen);
            let (program, schedule, running) =
                (event.program.clone(), event.schedule.clone(), event.running.clone());
            let former =
                event.former.clone().filter(|_| now < program.altered + ENDING_DELAY.as_micros() as i64);
            let mut runner = Runner::of_ours(thread.clone());
            thread.handle.spawn(Box::pin(async move {
                let due = match former.zip(due) {
                    Some((former, due)) => {
                        runner.claim(&former, due).await.is_ok_and(|is_first| is_first).then_some(due)
                    }
                    None => due,
                };
                if let Err(Stop::Failed(error)) = runner.run_event(&program, schedule, due, is_last).await {
                    runner.handle().log(
                        Severity::Warning,
                        format_args!(
                            "event {}.{} has failed with error {}",
                            program.database,
                            program.name,
                            error.summary()
                        ),
                    );
                }
                runner.reset().await;
                drop(running);
            }));
        }
    }
}

/// Discards the results of an event's queries.
struct Discarded;

impl Writer for Discarded {
    fn rewind(&mut self) -> bool {
        true
    }

    fn begin_results(&mut self) -> bool {
        true
    }

    fn begin(&mut self, _: &[ResultColumn]) {}

    fn row(&mut self, _: &[ResultColumn], _: &[Datum]) -> bool {
        false
    }

    fn send(&mut self) -> Pending<'_, io::Result<()>> {
        Box::pin(std::future::ready(Ok(())))
    }
}

impl Runner {
    async fn discarding(&mut self, text: &str, values: &[Datum]) -> Result<Outcome, Stop> {
        Box::pin(self.statement(Source::Text(text), values, &mut Output::new(&mut Discarded))).await
    }

    async fn run_event(
        &mut self,
        program: &StoredProgram,
        schedule: Schedule,
        due: Option<i64>,
        is_last: bool,
    ) -> Result<(), Stop> {
        let mut result = Ok(());
        if let Some(due) = due {
            if self.claim(program, due).await? {
                let mut body = Runner::of_ours(self.thread.clone());
                result = body.call_event(program, &schedule).await;
                body.reset().await;
            } else if is_last {
                // The node that has claimed the last run ends the event afterwards, unless it fails.
                self.handle().sleep(ENDING_DELAY).await;
            }
        }
        if is_last && self.handle().tables().program(&program.key()).is_some_and(|now| **now == *program) {
            let disabled = Schedule { is_enabled: false, ..schedule };
            let change = match disabled.is_preserved {
                true => {
                    let new = StoredProgram { schedule: Some(disabled), ..program.clone() };
                    ProgramChange::Replace { old: Box::new(program.clone()), new }
                }
                false => ProgramChange::Drop(program.key()),
            };
            // Another node may have done the same.
            _ = self.change_programs(change).await;
            if self.handle().tables().table(RUNS).is_ok() {
                result = result.and(self.forget_dropped_events().await);
            }
        }
        result
    }

    /// Runs an event's body in this new session.
    async fn call_event(&mut self, program: &StoredProgram, schedule: &Schedule) -> Result<(), Stop> {
        self.session.runs_event = true;
        self.start_with_globals().await;
        self.session.identity.said = Account::new("event_scheduler", LOCALHOST);
        self.discarding("SET time_zone = ?, durability = DEFAULT", &[schedule.time_zone.as_str().into()])
            .await?;
        let call = Call { key: program.key(), arguments: Statement::Set(Vec::new()), receivers: Vec::new() };
        let call = Compiled::from(Statement::Call(Box::new(call)));
        Box::pin(self.run(&call, &[], &mut Output::new(&mut Discarded))).await.map(drop)
    }

    /// Whether this node is the first to claim a run.
    async fn claim(&mut self, program: &StoredProgram, due: i64) -> Result<bool, Stop> {
        ensure(self.handle(), runs_table).await?;
        let claim = [program.database.as_str().into(), Datum::Text(run_name(program)), Datum::Int(due)];
        for _ in 1..CLAIM_ATTEMPTS {
            match self.discarding(CLAIM, &claim).await {
                Err(Stop::Failed(_)) => self.handle().sleep(super::TICK).await,
                outcome => return outcome.map(is_change),
            }
        }
        self.discarding(CLAIM, &claim).await.map(is_change)
    }

    /// Deletes the claims of events that no longer exist. A recent claim stays for the nodes that have not heard of that.
    async fn forget_dropped_events(&mut self) -> Result<(), Stop> {
        let before = Datum::Int(self.handle().wall_clock() - ENDING_DELAY.as_micros() as i64);
        for row in self.on_ours("SELECT db, name, due FROM mysql.event_runs WHERE due < ?", &[before]).await?
        {
            let key =
                ProgramKey::new(ProgramKind::Event, &row[0].text(), row[1].text().trim_end_matches(' '));
            if self.handle().tables().program(&key).is_none() {
                self.discarding("DELETE FROM mysql.event_runs WHERE db = ? AND name = ? AND due = ?", &row)
                    .await?;
            }
        }
        Ok(())
    }

    /// The rows of `information_schema.EVENTS`.
    pub(crate) async fn event_rows(&mut self) -> Result<Vec<Vec<Datum>>, SqlError> {
        let (catalog, mut runs) = (self.handle().tables(), BTreeMap::new());
        if catalog.table(RUNS).is_ok() {
            let mut ours = Runner::of_ours(self.thread.clone());
            match ours.on_ours("SELECT db, name, due FROM mysql.event_runs", &[]).await {
                Ok(rows) => {
                    runs.extend(rows.iter().map(|row| ((row[0].text(), row[1].text()), row[2].to_i128())))
                }
                Err(Stop::Failed(error)) => return Err(error),
                Err(Stop::Gone(_)) => {}
            }
        }
        let grants = &self.session.identity.grants;
        let row = |program: &Arc<StoredProgram>| {
            let schedule = program
                .schedule
                .as_ref()
                .filter(|_| grants.on_database(&program.database).contains(Privilege::Event))?;
            let last = runs
                .get(&(program.database.clone(), run_name(program)))
                .copied()
                .flatten()
                .map(|due| due as i64);
            // An earlier event may have had its name.
            Some(event::information_row(program, schedule, last.filter(|due| due + SECOND > program.created)))
        };
        Ok(catalog.programs().filter_map(row).collect())
    }
}
