//! LOCK TABLES. A separate transaction holds a range lock on each whole table, and the session's requests may pass those locks.

use std::{cell::Cell, collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use twofold_cluster_client::{
    request::{CatalogVersion, End, Locking, Scope},
    scan,
    tables::Tables,
};
use twofold_expr::error::{SqlError, codes};
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    failure::Failure,
    ids::TableId,
    message::WhenLocked,
    operation::{
        LockMode, Operation, OperationKind,
        metadata_lock::{Barred, Binding, MetadataRequest},
    },
    placement::KeyHash,
    time::Time,
};
use twofold_sql_accounts::name::TableName;
use twofold_sql_bind::{Define, TableLock, session::SYSTEM_DATABASE, tree::Statement};

use super::{
    ddl::alter::was_overtaken,
    handle::Handle,
    run::Runner,
    tasks::{Receiver, Sender, channel},
    transaction::{
        Open,
        metadata_locks::{Encoder, TableWait},
    },
};

/// The longest time between two requests that keep the holder alive, and so notice its end.
const RENEWAL_MAX: Duration = Duration::from_millis(500);
/// Tables that are locked by one request.
pub(super) const TABLES_AT_ONCE: usize = 512;
/// More tables than this get their gates at once, which saves two round trips for each.
const ORDERED_TABLES_MAX: usize = 16;
/// How long new writers can pass a READ lock that waits, under the InnoDB profile. In MySQL they can starve it.
const WRITERS_FIRST: Duration = Duration::from_secs(5);
/// The time that running transactions get to finish behind a gate, from the second attempt on.
const DRAIN_MIN: Duration = Duration::from_millis(10);
const DRAIN_MAX: Duration = Duration::from_secs(2);
/// How often, and how long, a lock is requested again while its table is closed or catalogs differ.
const CATALOG_RETRY: Duration = Duration::from_millis(10);
const CATALOG_PATIENCE: Duration = Duration::from_secs(30);
/// How often, and how long, it is requested again after an overloaded data node has ended the transaction.
const LAPSE_RETRY: Duration = Duration::from_millis(100);
const LAPSE_PATIENCE: Duration = Duration::from_secs(10);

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

/// How exclusive table locks treat the statements of other sessions.
#[derive(Clone, Copy)]
pub(super) struct Gates {
    /// The statements that they stop. If that is all of them, they also wait for every transaction that holds a table.
    pub barred: Barred,
    /// The catalog version of the tables' definitions.
    pub bound: u64,
    /// Whether new readers pass for as long as the locks wait for writers.
    pub readers_pass: bool,
}

impl Gates {
    pub fn of(barred: Barred, bound: u64) -> Gates {
        Gates { barred, bound, readers_pass: false }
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

pub(super) fn conflicting_read_lock() -> SqlError {
    let text = "Can't execute the query because you have a conflicting read lock";
    SqlError::new(codes::CONFLICTING_READ_LOCK, text)
}

/// Whether a data node has refused a request because a table is closed, or because its catalog differs from this node's.
pub(super) fn is_stale(error: &Error) -> bool {
    matches!(error.code, ErrorCode::StaleSchema | ErrorCode::NoSuchTable)
}

/// The operation that locks a whole table.
fn lock_of(schema: &Schema, lock: LockMode) -> Operation {
    let mut operation = scan::locks(schema, None).pop().expect("a table is one range");
    operation.lock = lock;
    operation
}

/// A request about the metadata lock of a table, for all workers.
pub(super) fn request_for(schema: &Schema, request: MetadataRequest) -> Operation {
    request.operation(schema.id, schema.version, KeyHash::of(schema.name.as_bytes()))
}

/// The handle for requests with these options, unless they are the default ones.
pub(super) fn scoped(handle: &Handle, locking: Locking) -> Option<Handle> {
    (locking != Locking::default()).then(|| handle.within(Scope::Locking(locking)))
}

/// The tables whose rows a statement changes.
pub(super) fn changed_tables(statement: &Statement) -> Vec<&TableName> {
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

impl Runner {
    /// The handle for requests that take locks, if they need other options than the default ones.
    pub(super) fn locking_handle(&self, when_locked: WhenLocked) -> Option<Handle> {
        scoped(self.handle(), self.locking(when_locked))
    }

    /// Like [`Runner::locking_handle`], for operations of the executor, which has applied their tables' rules.
    pub(super) fn handle_for(&self, operations: &[Operation], when_locked: WhenLocked) -> Option<Handle> {
        let mut written =
            operations.iter().filter(|operation| operation.kind != OperationKind::Read).peekable();
        let applies_sql_rules = self.session.is_replica
            || written.peek().is_some() && {
                let tables = self.handle().tables();
                written.any(|operation| tables.definitions().has_sql_rules(operation.table))
            };
        scoped(self.handle(), Locking { applies_sql_rules, ..self.locking(when_locked) })
    }

    /// The session's options for requests that take locks.
    pub(super) fn locking(&self, when_locked: WhenLocked) -> Locking {
        Locking {
            when_locked,
            timeout: self.session.row_lock_timeout(),
            table_locks: self.table_locks.as_ref().and_then(|locks| Some(locks.holder.as_ref()?.handle)),
            skips_foreign_keys: !self.session.checks_foreign_keys(),
            // Together, these two mark the link from MySQL.
            applies_sql_rules: self.session.is_replica,
            is_verbatim: self.session.is_replica,
            skips_triggers: false,
        }
    }

    /// Whether the session's table locks are those of FLUSH TABLES WITH READ LOCK, which BEGIN does not release.
    pub(super) fn has_global_lock(&self) -> bool {
        self.table_locks.is_some() && !self.session.locked_tables
    }

    /// FLUSH TABLES WITH READ LOCK. It omits the system tables, which hold the leases and counters that readers need.
    pub(super) async fn lock_all_tables(&mut self) -> Result<(), SqlError> {
        if self.session.locked_tables {
            let text = "Can't execute the given command because you have active locked tables or an active transaction";
            return Err(SqlError::new(codes::LOCK_OR_ACTIVE_TRANSACTION, text));
        }
        self.commit().await?;
        if self.has_global_lock() {
            return self.check_locks_held();
        }
        self.lock_chosen(self.table_wait(), |catalog| {
            let names =
                catalog.names().map(TableName::from_catalog).filter(|name| name.database != SYSTEM_DATABASE);
            names.map(|name| TableLock { name, is_write: false }).collect()
        })
        .await
    }

    /// LOCK TABLES. The session must hold no table locks.
    pub(super) async fn lock_tables(&mut self, wanted: &[TableLock]) -> Result<(), SqlError> {
        let wait = self.table_wait();
        if self.session.has_mysql_rules() && wanted.iter().all(|lock| !lock.is_write) {
            let catalog = self.handle().tables();
            let shared = wanted.iter().filter(|lock| self.stored_name(&lock.name) == lock.name);
            let tables: Vec<&Schema> =
                shared.flat_map(|lock| catalog.table(&lock.name.catalog())).map(|table| &**table).collect();
            // Taking the locks meets the same failure, if it lasts.
            _ = self.table_wait().shortened(WRITERS_FIRST).for_writers(&tables, u64::MAX).await;
            self.presence.check()?;
        }
        self.lock_chosen(wait, |_| wanted.to_vec()).await
    }

    /// Locks tables by name, and starts again whenever one of them is replaced meanwhile.
    async fn lock_chosen(
        &mut self,
        mut wait: TableWait,
        choose: impl Fn(&Tables) -> Vec<TableLock>,
    ) -> Result<(), SqlError> {
        loop {
            let catalog = self.handle().tables();
            match self.lock_in(&catalog, &choose(&catalog), &mut wait).await {
                Err(error) if was_overtaken(&error) => self.presence.check()?,
                result => return result,
            }
        }
    }

    /// Locks tables in the order of their IDs.
    async fn lock_in(
        &mut self,
        catalog: &Tables,
        wanted: &[TableLock],
        wait: &mut TableWait,
    ) -> Result<(), SqlError> {
        let mut tables: BTreeMap<TableId, (&Arc<Schema>, TableLock)> = BTreeMap::new();
        // No other session can use a temporary table.
        for lock in wanted.iter().filter(|lock| self.stored_name(&lock.name) == lock.name) {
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
        self.take_locks(&read, Gates::of(Barred::Writers, bound), wait)
            .await?
            .end(self.handle(), End::Rollback)
            .await?;
        let mode = |lock: &TableLock| if lock.is_write { LockMode::Exclusive } else { LockMode::Shared };
        let locks: Vec<_> = tables.values().map(|(schema, lock)| (&***schema, mode(lock))).collect();
        let open = self.take_locks(&locks, Gates::of(self.barred_by_write_lock(), bound), wait).await?;
        self.table_locks = Some(TableLocks {
            tables: tables.into_iter().map(|(id, (_, lock))| (id, lock)).collect(),
            version: catalog.version,
            holder: Some(self.holder_of(open)),
        });
        Ok(())
    }

    fn holder_of(&self, open: Open) -> Holder {
        let renewal = self.session.cluster.map_or(RENEWAL_MAX, |cluster| cluster.idle_transaction / 4);
        Holder::new(open, self.handle().clone(), renewal.min(RENEWAL_MAX))
    }

    /// Treats the exclusive locks of a schema change like those of LOCK TABLES … WRITE.
    pub(super) fn as_table_locks(&self, tables: &[TableId], open: Open) -> TableLocks {
        let catalog = self.handle().tables();
        let lock = |id: &TableId| {
            Some((
                *id,
                TableLock { name: TableName::from_catalog(&catalog.with_id(*id)?.name), is_write: true },
            ))
        };
        TableLocks {
            tables: tables.iter().filter_map(lock).collect(),
            version: catalog.version,
            holder: Some(self.holder_of(open)),
        }
    }

    fn barred_by_write_lock(&self) -> Barred {
        if self.session.has_mysql_rules() { Barred::All } else { Barred::Writers }
    }

    /// A new transaction that has locked these tables.
    ///
    /// A table is locked at each worker separately, so this can deadlock with a writer that has rows at one worker and needs
    /// another. It then gives way and starts again, until `lock_wait_timeout` has passed. So that writers cannot starve it,
    /// each attempt first keeps new transactions out, and gives the running ones more time to finish than the last did.
    ///
    /// # Errors
    /// One for which [`was_overtaken`] holds if a table has been changed, dropped or replaced.
    pub(super) async fn take_locks(
        &self,
        tables: &[(&Schema, LockMode)],
        gates: Gates,
        wait: &mut TableWait,
    ) -> Result<Open, SqlError> {
        let (mut drain, mut stale_since, mut lost_since) = (Duration::ZERO, None, None);
        loop {
            let failure = match self.try_locks(tables, gates, drain, wait).await {
                Ok(open) => return Ok(open),
                Err(failure) => failure,
            };
            if is_stale(&failure.error) {
                let schemas = tables.iter().map(|(schema, _)| *schema);
                self.await_catalogs(schemas, &mut stale_since, failure.error).await?;
                continue;
            }
            match failure.error.code {
                ErrorCode::Deadlock if wait.is_over() => {
                    let text = "other transactions kept writing to the table";
                    return Err(Error::new(ErrorCode::LockWaitTimeout, text).into());
                }
                ErrorCode::Deadlock => drain = (2 * drain).clamp(DRAIN_MIN, DRAIN_MAX),
                ErrorCode::PrimaryChanged if !wait.is_over() => self.handle().sleep(CATALOG_RETRY).await,
                ErrorCode::TransactionFailed | ErrorCode::NoSuchTransaction
                    if !wait.is_over()
                        && self.handle().elapsed(*lost_since.get_or_insert(self.handle().now()))
                            < LAPSE_PATIENCE =>
                {
                    self.handle().sleep(LAPSE_RETRY).await
                }
                _ => return Err(self.wait_failed(failure)),
            }
            self.presence.check()?;
        }
    }

    /// Pauses before another attempt to lock tables, after an error that [`is_stale`]. `since` keeps the time of the first.
    pub(super) async fn await_catalogs(
        &self,
        tables: impl IntoIterator<Item = &Schema>,
        since: &mut Option<Time>,
        error: Error,
    ) -> Result<(), SqlError> {
        let catalog = self.handle().tables();
        let is_replaced = |old: &&Schema| !catalog.table(&old.name).is_ok_and(|new| new.id == old.id);
        if let Some(old) = tables.into_iter().find(is_replaced) {
            let text = format!("table `{}` was dropped or replaced concurrently", old.name);
            return Err(Error::new(ErrorCode::TableChanged, text).into());
        }
        if self.handle().elapsed(*since.get_or_insert(self.handle().now())) >= CATALOG_PATIENCE {
            return Err(error.into());
        }
        self.handle().sleep(CATALOG_RETRY).await;
        self.presence.check()
    }

    async fn try_locks(
        &self,
        tables: &[(&Schema, LockMode)],
        Gates { barred, bound, readers_pass }: Gates,
        drain: Duration,
        wait: &mut TableWait,
    ) -> Result<Open, Failure> {
        let mut open = Open::for_locks(self.handle(), None).yielding();
        let mut run = async |open: &mut Open, requests: Vec<Operation>, binding| {
            for some in requests.chunks(TABLES_AT_ONCE) {
                wait.run(open, some, Encoder { binding, ..Encoder::default() }).await?;
            }
            Ok::<(), Failure>(())
        };
        // Closing the gates halfway tolerates clocks that are ahead as well as behind.
        let from = self.handle().wall_clock() as u64 + drain.as_micros() as u64 / 2;
        let barred_by = |mode: LockMode| if mode == LockMode::Exclusive { barred } else { Barred::Writers };
        let gates = |admits_before| {
            let gate = |(schema, mode): &(&Schema, LockMode)| {
                request_for(schema, MetadataRequest::Gate { barred: barred_by(*mode), admits_before })
            };
            tables.iter().map(gate).collect()
        };
        let drained = tables.iter().filter(|(_, mode)| barred_by(*mode) == Barred::All);
        let drains: Vec<_> = drained.map(|(schema, _)| request_for(schema, MetadataRequest::Drain)).collect();
        let binding = Some(Binding { catalog: bound, ..Binding::default() });
        // After a deadlock, the running transactions may need tables that they do not hold yet.
        let is_repeated = !drain.is_zero();
        if readers_pass && !is_repeated {
            let gate = MetadataRequest::Gate { barred: Barred::Writers, admits_before: 0 };
            for request in [gate, MetadataRequest::AwaitWriters { before: u64::MAX }] {
                run(
                    &mut open,
                    tables.iter().map(|(schema, _)| request_for(schema, request)).collect(),
                    binding,
                )
                .await?;
            }
        }
        if !is_repeated && (2..=ORDERED_TABLES_MAX).contains(&drains.len()) {
            // As in MySQL, a table stays in use while the statement waits for one whose name comes earlier.
            let mut by_name: Vec<_> =
                tables.iter().filter(|(_, mode)| barred_by(*mode) == Barred::All).collect();
            by_name.sort_unstable_by_key(|(schema, _)| &schema.name);
            for (schema, _) in by_name {
                for request in [MetadataRequest::Gate { barred, admits_before: 0 }, MetadataRequest::Drain] {
                    run(&mut open, vec![request_for(schema, request)], binding).await?;
                }
            }
        }
        run(&mut open, gates(if is_repeated { from } else { 0 }), binding).await?;
        // Clients other than SQL cannot say which tables they hold, so this gate goes by the age of their transactions.
        let from = from.max(self.handle().wall_clock() as u64);
        run(&mut open, tables.iter().map(|(schema, _)| Operation::lock_gate(schema, from)).collect(), None)
            .await?;
        let end = self.handle().now() + drain;
        while let Some(left) = Some(end.since(self.handle().now())).filter(|left| !left.is_zero()) {
            self.handle().sleep(left.min(DRAIN_MIN * 8)).await;
            open.stay(self.handle()).await?;
        }
        if is_repeated {
            run(&mut open, drains.clone(), binding).await?;
            run(&mut open, gates(0), binding).await?;
        }
        run(&mut open, drains, binding).await?;
        run(&mut open, tables.iter().map(|(schema, mode)| lock_of(schema, *mode)).collect(), None).await?;
        Ok(open)
    }

    /// Releases the table locks.
    ///
    /// # Errors
    /// 1213 if they were lost and the session has not been told.
    pub(super) async fn unlock_tables(&mut self) -> Result<(), SqlError> {
        self.session.locked_tables = false;
        let Some(mut locks) = self.table_locks.take() else { return Ok(()) };
        let is_intact = self.are_current(&mut locks);
        let Some(holder) = locks.holder else { return Ok(()) };
        if holder.release().await && is_intact { Ok(()) } else { Err(lost()) }
    }

    /// Whether the locked tables still have the IDs that were locked.
    fn are_current(&self, locks: &mut TableLocks) -> bool {
        let catalog = self.handle().tables();
        let is_current = |(id, lock): (&TableId, &TableLock)| {
            catalog.table(&lock.name.catalog()).is_ok_and(|schema| schema.id == *id)
        };
        let are_current = catalog.version == locks.version || locks.tables.iter().all(is_current);
        if are_current {
            locks.version = catalog.version;
        }
        are_current
    }

    /// Checks that the session still has its table locks, if it took any. Their loss rolls back the open transaction.
    ///
    /// # Errors
    /// 1213 from the loss until UNLOCK TABLES, so that a client that retries does not go on without locks.
    pub(super) fn check_locks_held(&mut self) -> Result<(), SqlError> {
        let Some(mut locks) = self.table_locks.take() else { return Ok(()) };
        let are_held =
            self.are_current(&mut locks) && locks.holder.as_ref().is_some_and(|holder| !holder.is_lost.get());
        if !are_held {
            locks.holder = None;
            self.transaction.discard();
        }
        self.table_locks = Some(locks);
        if are_held { Ok(()) } else { Err(lost()) }
    }

    /// Checks that the table locks are held and allow this statement.
    ///
    /// # Errors
    /// 1099 if it changes a table that is locked for reading.
    pub(super) fn check_table_locks(&mut self, statement: &Statement) -> Result<(), SqlError> {
        self.check_locks_held()?;
        let Some(locks) = &self.table_locks else { return Ok(()) };
        let is_read_locked =
            |name: &&TableName| locks.tables.values().any(|lock| !lock.is_write && lock.name == **name);
        let Some(name) = changed_tables(statement).into_iter().find(is_read_locked) else { return Ok(()) };
        if self.has_global_lock() {
            return Err(conflicting_read_lock());
        }
        let text = format!("Table '{}' was locked with a READ lock and can't be updated", name.table);
        Err(SqlError::new(codes::TABLE_NOT_LOCKED_FOR_WRITE, text))
    }

    /// Locks the copy that is about to replace a table, if LOCK TABLES has locked that table.
    pub(super) async fn lock_copy(&self, table: TableId, copy: &Schema) -> Result<(), SqlError> {
        match self.table_locks.as_ref().filter(|locks| locks.tables.contains_key(&table)) {
            Some(locks) => {
                let holder = locks.holder.as_ref().ok_or_else(lost)?;
                let gate = MetadataRequest::Gate { barred: self.barred_by_write_lock(), admits_before: 0 };
                holder.extend(request_for(copy, gate)).await?;
                holder.extend(lock_of(copy, LockMode::Exclusive)).await
            }
            None => Ok(()),
        }
    }

    /// Records that the session has truncated or rebuilt a table, and that any lock on it now covers its replacement.
    pub(super) fn move_table_lock(&mut self, old: TableId, new: TableId) {
        if let Some(locks) = &mut self.table_locks
            && let Some(lock) = locks.tables.remove(&old)
        {
            locks.tables.insert(new, lock);
        }
    }

    /// After the session's own schema change: follows renamed tables, and forgets dropped ones.
    pub(super) fn update_table_locks(&mut self) {
        let catalog = self.handle().tables();
        let Some(locks) = &mut self.table_locks else { return };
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
