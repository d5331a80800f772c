//! Opens several connections to the source that see the same state, at a known position of its log.

use std::time::Duration;

use twofold_binlog::{position::Position, table::qualified};

use super::{
    Console, Scope, inventory,
    source::{Settings, Source},
};
use crate::{Error, Result};

/// A pending lock stalls the source's writers, so it is given up soon and tried again.
const LOCK_WAIT_SECONDS: u32 = 2;
const LOCK_ATTEMPTS: u32 = 30;
const LOCK_WAIT_TIMEOUT: u16 = 1205;
const DENIED: [u16; 2] = [1045, 1227];

/// Connections with equal snapshots.
pub(super) struct Snapshots {
    pub readers: Vec<Source>,
    /// `None` unless it was asked for.
    pub position: Option<Position>,
    /// The source's schema changes wait for as long as this connection lives. Reads and writes go on.
    pub blocker: Source,
}

impl Snapshots {
    /// Blocks the source's commits for as long as it takes to begin `count` transactions.
    pub async fn open(
        console: &dyn Console,
        settings: &Settings,
        scope: &Scope,
        count: usize,
        has_position: bool,
    ) -> Result<Snapshots> {
        let mut readers = Vec::new();
        for _ in 0..count {
            let mut reader = Source::open(settings).await?;
            reader.execute("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ").await?;
            readers.push(reader);
        }
        let (mut holder, mut blocker) = (Source::open(settings).await?, Source::open(settings).await?);
        if blocker.is_mariadb {
            block_schema_changes(console, &mut blocker, &["BACKUP STAGE START", "BACKUP STAGE BLOCK_DDL"])
                .await?;
        }
        lock(&mut holder, scope).await.map_err(|error| error.within("cannot lock the source's tables"))?;
        // In MySQL, a schema change that waits for this lock would keep out the global one.
        if !blocker.is_mariadb {
            let wait = format!("SET lock_wait_timeout = {LOCK_WAIT_SECONDS}");
            block_schema_changes(console, &mut blocker, &[&wait, "LOCK INSTANCE FOR BACKUP"]).await?;
        }
        for reader in &mut readers {
            reader.execute("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY").await?;
        }
        let position = if has_position { Some(holder.position().await?) } else { None };
        holder.execute("UNLOCK TABLES").await?;
        Ok(Snapshots { readers, position, blocker })
    }
}

async fn block_schema_changes(
    console: &dyn Console,
    blocker: &mut Source,
    statements: &[&str],
) -> Result<()> {
    for statement in statements {
        match blocker.execute(statement).await {
            Err(error) if DENIED.contains(&error.number) => {
                console.warn(&format!("the user may not run {statement}, so make no schema change at the source until this command ends"));
                break;
            }
            other => other?,
        }
    }
    Ok(())
}

async fn lock(holder: &mut Source, scope: &Scope) -> Result<()> {
    holder.execute(&format!("SET lock_wait_timeout = {LOCK_WAIT_SECONDS}")).await?;
    let (mut statement, mut attempts) = ("FLUSH TABLES WITH READ LOCK".to_owned(), 0);
    loop {
        attempts += 1;
        match holder.execute(&statement).await {
            // Hosted servers do not grant the global lock.
            Err(error) if DENIED.contains(&error.number) && attempts == 1 => {
                let databases = inventory::databases(holder, scope).await?;
                let tables = inventory::tables(holder, &databases).await?;
                let locks: Vec<String> =
                    tables.iter().map(|table| format!("{} READ", qualified(&table.name))).collect();
                statement = format!("LOCK TABLES {}", locks.join(", "));
            }
            Err(error) if error.number == LOCK_WAIT_TIMEOUT && attempts < LOCK_ATTEMPTS => {
                tokio::time::sleep(Duration::from_secs(LOCK_WAIT_SECONDS.into())).await;
            }
            Err(error) if error.number == LOCK_WAIT_TIMEOUT => {
                return Err(Error::new(
                    "a statement or transaction has been running there for two minutes; try again after it",
                ));
            }
            other => return other,
        }
    }
}
