//! LOCK TABLES. A separate transaction holds a range lock on each whole table, and the session's requests may pass those locks.

use std::{cell::Cell, collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use twofold_cluster_client::{
    request::{CatalogVersion, End, Locking},
    tables::Tables,
};
use twofold_expr::error::{SqlError, codes};
use twofold_proto::{
    catalog::schema::Schema,
    failure::Failure,
    ids::TableId,
    message::WhenLocked,
    operation::{
        LockMode, Operation, OperationKind,
        metadata_lock::{Barred, MetadataRequest},
    },
};
use twofold_sql_accounts::name::TableName;
use twofold_sql_bind::{Define, TableLock, session::SYSTEM_DATABASE, tree::Statement};

use super::{
    Open,
    table_wait::{Gates, TableWait, lock_of, request_for, scoped, was_overtaken},
};
use crate::{
    context::SessionContext,
    handle::Handle,
    tasks::{Receiver, Sender, channel},
};

/// The longest time between two requests that keep the holder alive, and so notice its end.
const RENEWAL_MAX: Duration = Duration::from_millis(500);
/// How long new writers can pass a READ lock that waits, under the InnoDB profile. In MySQL they can starve it.
const WRITERS_FIRST: Duration = Duration::from_secs(5);
/// The table locks of a session. Dropping them releases them.
pub(crate) struct TableLocks {
    tables: BTreeMap<TableId, TableLock>,
    /// The catalog version in which the tables last had these IDs.
    version: CatalogVersion,
    /// `None` once the session has been told that the locks are lost.
    holder: Option<Holder>,
}

impl TableLocks {
    /// Whether this table is among them.
    pub fn has(&self, table: TableId) -> bool {
        self.tables.contains_key(&table)
    }
}

/// A further lock for the holder to take, and where to report the result.
type Extension = (Operation, Sender<Result<(), Failure>>);

/// The transaction that holds the locks, and the task that keeps it alive.
struct Holder {
    handle: u64,
    is_lost: Rc<Cell<bool>>,
    /// Closing this releases the locks.
    extensions: Sender<Extension>,
    /// Receives whether the locks were held until their release.
    released: Receiver<bool>,
}

impl Holder {
    fn new(mut open: Open, client: Handle, renewal: Duration) -> Holder {
        let handle = open.handle().expect("the transaction has just taken its locks");
        let (is_lost, (extensions, requests)) = (Rc::new(Cell::new(false)), channel::<Extension>());
        let (report, (was_held, released)) = (is_lost.clone(), channel());
        client.host().spawn(Box::pin(async move {
            while !open.has_ended() {
                match client.timeout(renewal, requests.receive()).await {
                    Some(Some((lock, result))) => {
                        result.send(open.run(&client, &[lock], End::Stay).await.map(drop))
                    }
                    // A commit fails if any data node has lost its locks.
                    Some(None) => return was_held.send(open.end(&client, End::Commit).await.is_ok()),
                    None => _ = open.renew(&client).await,
                }
            }
            report.set(true);
        }));
        Holder { handle, is_lost, extensions, released }
    }

    async fn extend(&self, lock: Operation) -> Result<(), SqlError> {
        let (result, taken) = channel();
        self.extensions.send((lock, result));
        Ok(taken.receive().await.ok_or_else(lost)??)
    }

    /// Returns whether the locks were held until now.
    async fn release(self) -> bool {
        drop(self.extensions);
        self.released.receive().await.unwrap_or(false)
    }
}

fn lost() -> SqlError {
    let text = "The locks of LOCK TABLES were lost, because a data node failed or a locked table was dropped or \
                truncated; run UNLOCK TABLES or lock the tables again";
    SqlError::new(codes::DEADLOCK, text)
}

pub(crate) fn has_active_locks() -> SqlError {
    let text =
        "Can't execute the given command because you have active locked tables or an active transaction";
    SqlError::new(codes::LOCK_OR_ACTIVE_TRANSACTION, text)
}

pub(crate) fn conflicting_read_lock() -> SqlError {
    let text = "Can't execute the query because you have a conflicting read lock";
    SqlError::new(codes::CONFLICTING_READ_LOCK, text)
}

/// The tables whose rows a statement changes.
pub(crate) fn changed_tables(statement: &Statement) -> Vec<&TableName> {
    match statement {
        Statement::Insert(insert) => vec![&insert.table.name],
        Statement::Update(update) => vec![&update.table.name],
        Statement::Delete(delete) => vec![&delete.table.name],
        Statement::Modify(modify) => {
            let sources = modify.targets.iter().map(|target| &modify.select.from.sources[target.source]);
            sources.filter_map(|source| Some(&source.table()?.name)).collect()
        }
        Statement::Define(define) => match &**define {
            Define::Truncate(name) => vec![name],
            Define::Alter(alteration) => vec![&alteration.name],
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}

fn holder_of(cx: &SessionContext, open: Open) -> Holder {
    let renewal = cx.session.cluster.map_or(RENEWAL_MAX, |cluster| cluster.idle_transaction / 4);
    Holder::new(open, cx.handle().clone(), renewal.min(RENEWAL_MAX))
}

fn barred_by_write_lock(cx: &SessionContext) -> Barred {
    if cx.session.has_mysql_rules() { Barred::All } else { Barred::Writers }
}

/// Whether the locked tables still have the IDs that were locked.
fn are_current(cx: &SessionContext, locks: &mut TableLocks) -> bool {
    let catalog = cx.handle().tables();
    let is_current = |(id, lock): (&TableId, &TableLock)| {
        catalog.table(&lock.name.catalog()).is_ok_and(|schema| schema.id == *id)
    };
    let are_current = catalog.version == locks.version || locks.tables.iter().all(is_current);
    if are_current {
        locks.version = catalog.version;
    }
    are_current
}

/// The locks of LOCK TABLES or FLUSH TABLES WITH READ LOCK, if the session has any.
#[derive(Default)]
pub(crate) struct Locks {
    pub(super) held: Option<TableLocks>,
}

impl Locks {
    /// Treats the exclusive locks of a schema change like those of LOCK TABLES … WRITE.
    pub(crate) fn of_schema_change(cx: &SessionContext, tables: &[TableId], open: Open) -> Locks {
        let catalog = cx.handle().tables();
        let lock = |id: &TableId| {
            Some((
                *id,
                TableLock { name: TableName::from_catalog(&catalog.with_id(*id)?.name), is_write: true },
            ))
        };
        let tables = tables.iter().filter_map(lock).collect();
        Locks {
            held: Some(TableLocks { tables, version: catalog.version, holder: Some(holder_of(cx, open)) }),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.held.is_none()
    }

    /// Whether this table is locked.
    pub(crate) fn has(&self, table: TableId) -> bool {
        self.held.as_ref().is_some_and(|locks| locks.has(table))
    }

    pub(crate) fn table_wait(&self, cx: &SessionContext) -> TableWait {
        TableWait::new(cx, self.locking(cx, WhenLocked::Wait))
    }

    /// The handle for requests that take locks, if they need other options than the default ones.
    pub(crate) fn locking_handle(&self, cx: &SessionContext, when_locked: WhenLocked) -> Option<Handle> {
        scoped(cx.handle(), self.locking(cx, when_locked))
    }

    /// Like [`Locks::locking_handle`], for operations of the executor, which has applied their tables' rules.
    pub(crate) fn handle_for(
        &self,
        cx: &SessionContext,
        operations: &[Operation],
        when_locked: WhenLocked,
    ) -> Option<Handle> {
        let mut written =
            operations.iter().filter(|operation| operation.kind != OperationKind::Read).peekable();
        let applies_sql_rules = cx.session.is_replica
            || written.peek().is_some() && {
                let tables = cx.handle().tables();
                written.any(|operation| tables.definitions().has_sql_rules(operation.table))
            };
        scoped(cx.handle(), Locking { applies_sql_rules, ..self.locking(cx, when_locked) })
    }

    /// The session's options for requests that take locks.
    pub(crate) fn locking(&self, cx: &SessionContext, when_locked: WhenLocked) -> Locking {
        Locking {
            when_locked,
            timeout: cx.session.row_lock_timeout(),
            table_locks: self.held.as_ref().and_then(|locks| Some(locks.holder.as_ref()?.handle)),
            skips_foreign_keys: !cx.session.checks_foreign_keys(),
            // Together, these two mark the link from MySQL.
            applies_sql_rules: cx.session.is_replica,
            is_verbatim: cx.session.is_replica,
            skips_triggers: false,
        }
    }

    /// Whether the session's table locks are those of FLUSH TABLES WITH READ LOCK, which BEGIN does not release.
    pub(crate) fn has_global_lock(&self, cx: &SessionContext) -> bool {
        self.held.is_some() && !cx.session.locked_tables
    }

    /// FLUSH TABLES WITH READ LOCK. It omits the system tables, which hold the leases and counters that readers need.
    pub(crate) async fn lock_all_tables(&mut self, cx: &SessionContext) -> Result<(), SqlError> {
        self.lock_chosen(cx, self.table_wait(cx), |catalog| {
            let names =
                catalog.names().map(TableName::from_catalog).filter(|name| name.database != SYSTEM_DATABASE);
            names.map(|name| TableLock { name, is_write: false }).collect()
        })
        .await
    }

    /// LOCK TABLES. The session must hold no table locks.
    pub(crate) async fn lock_tables(
        &mut self,
        cx: &SessionContext,
        wanted: &[TableLock],
    ) -> Result<(), SqlError> {
        let wait = self.table_wait(cx);
        if cx.session.has_mysql_rules() && wanted.iter().all(|lock| !lock.is_write) {
            let catalog = cx.handle().tables();
            let shared = wanted.iter().filter(|lock| cx.stored_name(&lock.name) == lock.name);
            let tables: Vec<&Schema> =
                shared.flat_map(|lock| catalog.table(&lock.name.catalog())).map(|table| &**table).collect();
            // Taking the locks meets the same failure, if it lasts.
            _ = self.table_wait(cx).shortened(WRITERS_FIRST).for_writers(&tables, u64::MAX).await;
            cx.presence.check()?;
        }
        self.lock_chosen(cx, wait, |_| wanted.to_vec()).await
    }

    /// Locks tables by name, and starts again whenever one of them is replaced meanwhile.
    async fn lock_chosen(
        &mut self,
        cx: &SessionContext,
        mut wait: TableWait,
        choose: impl Fn(&Tables) -> Vec<TableLock>,
    ) -> Result<(), SqlError> {
        loop {
            let catalog = cx.handle().tables();
            match self.lock_in(cx, &catalog, &choose(&catalog), &mut wait).await {
                Err(error) if was_overtaken(&error) => cx.presence.check()?,
                result => return result,
            }
        }
    }

    /// Locks tables in the order of their IDs.
    async fn lock_in(
        &mut self,
        cx: &SessionContext,
        catalog: &Tables,
        wanted: &[TableLock],
        wait: &mut TableWait,
    ) -> Result<(), SqlError> {
        let mut tables: BTreeMap<TableId, (&Arc<Schema>, TableLock)> = BTreeMap::new();
        // No other session can use a temporary table.
        for lock in wanted.iter().filter(|lock| cx.stored_name(&lock.name) == lock.name) {
            let schema = catalog.table(&lock.name.catalog())?;
            tables.entry(schema.id).or_insert_with(|| (schema, lock.clone())).1.is_write |= lock.is_write;
        }
        if tables.is_empty() {
            return Ok(());
        }
        // A shared range lock does not conflict with a WRITE lock. A READ lock waits for those by briefly taking one itself.
        let read = tables.values().filter(|(_, lock)| !lock.is_write);
        let read: Vec<_> = read.map(|(schema, _)| (&***schema, LockMode::Exclusive)).collect();
        let bound = catalog.version.number;
        wait.take_locks(cx, &read, Gates::of(Barred::Writers, bound))
            .await?
            .end(cx.handle(), End::Rollback)
            .await?;
        let mode = |lock: &TableLock| if lock.is_write { LockMode::Exclusive } else { LockMode::Shared };
        let locks: Vec<_> = tables.values().map(|(schema, lock)| (&***schema, mode(lock))).collect();
        let open = wait.take_locks(cx, &locks, Gates::of(barred_by_write_lock(cx), bound)).await?;
        self.held = Some(TableLocks {
            tables: tables.into_iter().map(|(id, (_, lock))| (id, lock)).collect(),
            version: catalog.version,
            holder: Some(holder_of(cx, open)),
        });
        Ok(())
    }

    /// Releases the table locks.
    ///
    /// # Errors
    /// 1213 if they were lost and the session has not been told.
    pub(crate) async fn unlock_tables(&mut self, cx: &mut SessionContext) -> Result<(), SqlError> {
        cx.session.locked_tables = false;
        let Some(mut locks) = self.held.take() else { return Ok(()) };
        let is_intact = are_current(cx, &mut locks);
        let Some(holder) = locks.holder else { return Ok(()) };
        if holder.release().await && is_intact { Ok(()) } else { Err(lost()) }
    }

    /// # Errors
    /// 1213 from the loss of the locks until UNLOCK TABLES, so that a client that retries does not go on without them.
    #[inline]
    pub(super) fn check_held(&mut self, cx: &SessionContext) -> Result<(), SqlError> {
        let Some(locks) = &mut self.held else { return Ok(()) };
        if are_current(cx, locks) && locks.holder.as_ref().is_some_and(|holder| !holder.is_lost.get()) {
            return Ok(());
        }
        locks.holder = None;
        Err(lost())
    }

    /// # Errors
    /// 1099 if the statement changes a table that is locked for reading.
    #[inline]
    pub(super) fn check_allowed(&self, cx: &SessionContext, statement: &Statement) -> Result<(), SqlError> {
        let Some(locks) = &self.held else { return Ok(()) };
        let is_read_locked =
            |name: &&TableName| locks.tables.values().any(|lock| !lock.is_write && lock.name == **name);
        let Some(name) = changed_tables(statement).into_iter().find(is_read_locked) else { return Ok(()) };
        if self.has_global_lock(cx) {
            return Err(conflicting_read_lock());
        }
        let text = format!("Table '{}' was locked with a READ lock and can't be updated", name.table);
        Err(SqlError::new(codes::TABLE_NOT_LOCKED_FOR_WRITE, text))
    }

    /// Locks the copy that is about to replace a table, if LOCK TABLES has locked that table.
    pub(crate) async fn lock_copy(
        &self,
        cx: &SessionContext,
        table: TableId,
        copy: &Schema,
    ) -> Result<(), SqlError> {
        match self.held.as_ref().filter(|locks| locks.tables.contains_key(&table)) {
            Some(locks) => {
                let holder = locks.holder.as_ref().ok_or_else(lost)?;
                let gate = MetadataRequest::Gate { barred: barred_by_write_lock(cx), admits_before: 0 };
                holder.extend(request_for(copy, gate)).await?;
                holder.extend(lock_of(copy, LockMode::Exclusive)).await
            }
            None => Ok(()),
        }
    }

    /// Records that the session has truncated or rebuilt a table, and that any lock on it now covers its replacement.
    pub(crate) fn move_table_lock(&mut self, old: TableId, new: TableId) {
        if let Some(locks) = &mut self.held
            && let Some(lock) = locks.tables.remove(&old)
        {
            locks.tables.insert(new, lock);
        }
    }

    /// After the session's own schema change: follows renamed tables, and forgets dropped ones.
    pub(crate) fn update_table_locks(&mut self, cx: &SessionContext) {
        let catalog = cx.handle().tables();
        let Some(locks) = &mut self.held else { return };
        locks.tables.retain(|id, lock| match catalog.with_id(*id) {
            Some(schema) => {
                lock.name = TableName::from_catalog(&schema.name);
                true
            }
            // Another session has replaced it, which the next statement reports.
            None => catalog.table(&lock.name.catalog()).is_ok(),
        });
    }
}
