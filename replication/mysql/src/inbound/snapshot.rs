//! Opens several connections to the source that see the same state, at a known position of its log.

use std::{collections::BTreeSet, time::Duration};

use twofold_binlog::{object::Kind, position::Position, read::Scope, table::qualified};
use twofold_sql_accounts::name::TableName;

use super::{
    Console, inventory,
    source::{Settings, Source},
};
use crate::{Error, Result};

/// A pending lock stalls the source's writers, so it is given up soon and tried again.
const LOCK_WAIT_SECONDS: u32 = 2;
const LOCK_ATTEMPTS: u32 = 30;
const LOCK_WAIT_TIMEOUT: u16 = 1205;

/// Connections with equal snapshots.
pub(super) struct Snapshots {
    pub readers: Vec<Source>,
    /// If there are copied tables whose engines have no snapshots, the connection that keeps out their writers.
    pub locker: Option<Source>,
    /// `None` unless it was asked for.
    pub position: Option<Position>,
    /// The source's schema changes wait for as long as this connection lives. Reads and writes go on.
    pub blocker: Source,
    /// False if the user lacks the privilege for that.
    pub blocks_schema_changes: bool,
}

impl Snapshots {
    /// Blocks the source's commits for as long as it takes to begin `count` transactions.
    pub async fn open(
        console: &dyn Console,
        settings: &Settings,
        scope: &Scope,
        count: usize,
        has_position: bool,
        is_copied: impl Fn(&TableName) -> bool,
    ) -> Result<Snapshots> {
        let mut readers = Vec::new();
        for _ in 0..count {
            let mut reader = Source::open(settings).await?;
            reader.execute("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ").await?;
            readers.push(reader);
        }
        let (mut holder, mut blocker) = (Source::open(settings).await?, Source::open(settings).await?);
        let (databases, columns) =
            (inventory::databases(&mut holder, scope).await?, "TABLE_SCHEMA, TABLE_NAME");
        let others =
            inventory::listed(&mut holder, columns, "TABLES", "AND ENGINE <> 'InnoDB'", &databases).await?;
        let others = others.iter().map(|row| inventory::name_in(row)).filter(is_copied);
        let locks: Vec<String> = others.map(|name| format!("{} READ", qualified(&name))).collect();
        let mut locker = if locks.is_empty() { None } else { Some(Source::open(settings).await?) };
        let mut blocks_schema_changes = false;
        if blocker.is_mariadb {
            let statements = ["SET lock_wait_timeout = 120", "BACKUP STAGE START", "BACKUP STAGE BLOCK_DDL"];
            blocks_schema_changes = block_schema_changes(console, &mut blocker, &statements).await?;
        }
        lock(&mut holder, scope).await.map_err(|error| error.within("cannot lock the source's tables"))?;
        // In MySQL, a schema change that waits for this lock would keep out the global one.
        if !blocker.is_mariadb {
            let wait = format!("SET lock_wait_timeout = {LOCK_WAIT_SECONDS}");
            blocks_schema_changes =
                block_schema_changes(console, &mut blocker, &[&wait, "LOCK INSTANCE FOR BACKUP"]).await?;
        }
        if let Some(locker) = &mut locker {
            locker.execute(&format!("SET lock_wait_timeout = {LOCK_WAIT_SECONDS}")).await?;
            let locked = locker.execute(&format!("LOCK TABLES {}", locks.join(", "))).await;
            locked.map_err(|error| {
                error.within("cannot run LOCK TABLES for the tables that do not use InnoDB")
            })?;
        }
        for reader in &mut readers {
            reader.execute("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY").await?;
        }
        let position = if has_position { Some(holder.position().await?) } else { None };
        holder.execute("UNLOCK TABLES").await?;
        Ok(Snapshots { readers, locker, position, blocker, blocks_schema_changes })
    }
}

async fn block_schema_changes(
    console: &dyn Console,
    blocker: &mut Source,
    statements: &[&str],
) -> Result<bool> {
    for statement in statements {
        match blocker.execute(statement).await {
            Err(error) if error.is_denied() => {
                console.warn(&format!("the user may not run {statement}, so make no schema change at the source until this command ends"));
                return Ok(false);
            }
            other => other?,
        }
    }
    Ok(true)
}

async fn lock(holder: &mut Source, scope: &Scope) -> Result<()> {
    holder.execute(&format!("SET lock_wait_timeout = {LOCK_WAIT_SECONDS}")).await?;
    let (mut is_global, mut attempts) = (true, 0);
    loop {
        attempts += 1;
        let result = match is_global {
            true => holder.execute("FLUSH TABLES WITH READ LOCK").await,
            false => lock_tables(holder, scope).await,
        };
        match result {
            // Hosted servers do not grant the global lock.
            Err(error) if error.is_denied() && is_global => is_global = false,
            Err(error) if error.is_denied() => {
                return Err(Error::new(format!(
                    "{error}; the user needs RELOAD, or LOCK TABLES where the global read lock is denied"
                )));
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

/// Locks all tables in a scope, including those that are created meanwhile.
async fn lock_tables(holder: &mut Source, scope: &Scope) -> Result<()> {
    let mut locked = BTreeSet::new();
    loop {
        let databases = inventory::databases(holder, scope).await?;
        let objects = inventory::tables_and_views(holder, &databases).await?;
        let tables = objects.iter().filter(|object| object.kind == Kind::Table);
        let locks: BTreeSet<String> = tables.map(|table| format!("{} READ", table.quoted())).collect();
        if locks.is_subset(&locked) {
            return Ok(());
        }
        holder.execute(&format!("LOCK TABLES {}", Vec::from_iter(locks.clone()).join(", "))).await?;
        locked = locks;
    }
}
