//! Hands the scheduled events over at the cutover. Until then, they are disabled here.

use twofold_binlog::table::qualified;
use twofold_sql_accounts::name::{TableName, quoted};

use super::{
    Console, accounts,
    check::{Findings, Level, Subject},
    inventory::{self, Server},
    source::Source,
};
use crate::Result;

/// The databases in which the user cannot see events.
pub(super) async fn hidden_in(source: &mut Source, databases: &[String]) -> Result<Vec<String>> {
    let mut hidden = Vec::new();
    for name in databases {
        match source.execute(&format!("SHOW EVENTS FROM {}", quoted(name))).await {
            Err(error) if error.is_denied() => hidden.push(name.clone()),
            Err(error) if error.is_temporary => return Err(error),
            _ => {}
        }
    }
    Ok(hidden)
}

struct Event {
    name: TableName,
    /// Its quoted account.
    definer: String,
    /// False if the scheduler is off, or if the source's primary runs it.
    is_running: bool,
}

/// The source's events that are not disabled.
pub(super) struct Enabled(Vec<Event>);

impl Enabled {
    /// Reads them, and reports those that would no longer run after the cutover.
    pub async fn read(
        source: &mut Source,
        session: Server<'_>,
        subject: &Subject<'_>,
        findings: &mut Findings,
    ) -> Result<Enabled> {
        let databases = subject.databases;
        for name in hidden_in(source, databases).await? {
            findings.add(
                Level::Problem,
                format!("the user cannot see the events of database `{name}`; grant EVENT"),
            );
        }
        let has_scheduler = source.variable("event_scheduler").await? == "ON";
        let columns = "EVENT_SCHEMA, EVENT_NAME, DEFINER, STATUS";
        let rows =
            inventory::listed(source, columns, "EVENTS", "AND STATUS <> 'DISABLED'", databases).await?;
        let ours = inventory::listed(session, columns, "EVENTS", "", databases).await?;
        let (accounts, mut events) = (accounts::existing(session).await?, Vec::new());
        for row in rows {
            let (user, host) = row[2].rsplit_once('@').unwrap_or((&row[2], "%"));
            let (name, definer) = (inventory::name_in(&row), accounts::name_in(&[user.into(), host.into()]));
            let is_running = has_scheduler && row[3] == "ENABLED";
            if ours.iter().all(|own| own[..2] != row[..2]) {
                let text = format!(
                    "event `{name}` is missing here; create it, disabled, after SET twofold_replica = ON"
                );
                findings.add_unsupported(subject, text);
            } else if is_running && !accounts.contains(&definer) {
                let text = format!(
                    "event `{name}` cannot run here; create its definer {definer}, with its privileges"
                );
                findings.add_unsupported(subject, text);
            }
            events.push(Event { name, definer, is_running });
        }
        Ok(Enabled(events))
    }

    /// Whether the source runs any.
    pub fn are_running(&self) -> bool {
        self.0.iter().any(|event| event.is_running)
    }

    /// Enables here those that have been running at the source.
    pub async fn enable(
        &self,
        console: &dyn Console,
        session: Server<'_>,
        subject: &Subject<'_>,
        findings: &mut Findings,
    ) {
        for Event { name, definer, is_running } in &self.0 {
            let statement = format!("ALTER DEFINER = {definer} EVENT {} ENABLE", qualified(name));
            if !is_running {
                console.warn(&format!("event `{name}` stays disabled, because the source does not run it; to start it, run {statement}"));
                continue;
            }
            let level = if subject.exceptions.skips_unsupported { Level::Warning } else { Level::Problem };
            match session.execute(&statement).await {
                Ok(_) => console.note(&format!("enabled event `{name}`")),
                Err(error) => findings.add(level, format!("{statement} has failed: {error}")),
            }
        }
    }
}
