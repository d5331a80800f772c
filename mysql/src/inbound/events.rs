//! Hands the scheduled events over at the cutover. Until then, they are disabled here.

use twofold_binlog::table::{literal, qualified};
use twofold_sql::{bind::TableName, parse::text::quoted};

use super::{
    Console,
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

/// The source's enabled events.
pub(super) struct Enabled {
    /// Each with its definer.
    events: Vec<(TableName, String)>,
    has_scheduler: bool,
}

impl Enabled {
    pub async fn read(console: &dyn Console, source: &mut Source, databases: &[String]) -> Result<Enabled> {
        for name in hidden_in(source, databases).await? {
            console.warn(&format!("the user cannot see the events of database `{name}`, so none is enabled here; create or enable them yourself"));
        }
        let rows = inventory::listed(
            source,
            "EVENT_SCHEMA, EVENT_NAME, DEFINER",
            "EVENTS",
            "AND STATUS = 'ENABLED'",
            databases,
        )
        .await?;
        let events = rows.iter().map(|row| (inventory::name_in(row), row[2].clone())).collect();
        Ok(Enabled { events, has_scheduler: source.variable("event_scheduler").await? == "ON" })
    }

    /// Whether the source runs any.
    pub fn are_running(&self) -> bool {
        self.has_scheduler && !self.events.is_empty()
    }

    /// Enables them here, unless they have not been running at the source.
    pub async fn enable(&self, console: &dyn Console, session: Server<'_>) {
        for (name, definer) in &self.events {
            let (user, host) = definer.rsplit_once('@').unwrap_or((definer, "%"));
            let statement = format!(
                "ALTER DEFINER = {}@{} EVENT {} ENABLE",
                literal(user),
                literal(host),
                qualified(name)
            );
            if !self.has_scheduler {
                console.warn(&format!("event `{name}` stays disabled, because the source's event_scheduler is off; to start it, run {statement}"));
                continue;
            }
            match session.execute(statement).await {
                Ok(_) => console.note(&format!("enabled event `{name}`")),
                Err(error) => console.warn(&format!("cannot enable event `{name}`: {error}")),
            }
        }
    }
}
