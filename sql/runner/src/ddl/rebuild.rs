//! Runs a table rebuild for ALTER TABLE. See `docs/internals/schema-changes.md`.

use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use twofold_cluster_client::request::{Answer, Locking, Request, Scope};
use twofold_expr::{
    error::{SqlError, codes},
    expression::Context,
    sql_mode::SqlMode,
};
use twofold_proto::{
    catalog::{
        Table,
        constraint::{Constraints, Revision},
        redefine::Redefinition,
        schema::Schema,
    },
    error::{Error, ErrorCode},
    failure::Failure,
    ids::{PartitionId, TableId, TableSet},
    message::{Report, Subject, Swap},
    operation::{
        LockMode,
        metadata_lock::{Barred, MetadataRequest},
    },
};
use twofold_sql_accounts::name::TableName;
use twofold_sql_bind::{Binder, system::check_room};
use twofold_sql_exec::{
    self as exec, DatedSnapshot, Pending, Progress, RebuildHost, Snapshot, backend::Backend,
};
use twofold_sql_syntax::parse;

use crate::{
    Severity, Stop, counters,
    ddl::SchemaChange,
    run::Runner,
    transaction::{
        metadata_locks::Encoder,
        snapshot::OpenSnapshot,
        table_wait::{Gates, request_for},
    },
};

/// Copying this many changed rows takes a few milliseconds, for which writers wait.
const LAST_PASS_ROWS: usize = 2000;

/// How often a rebuild begins before a node failure or a lapsed lease fails its statement.
const ATTEMPTS: u32 = 4;

/// A new definition for a table whose stored rows do not fit it.
pub(crate) struct Rebuild {
    pub old: Arc<Schema>,
    pub new: Table,
    /// Columns of `new`, each with the column of `old` that has its values.
    pub copied: Vec<(u16, u16)>,
    /// Whether writers wait throughout.
    pub blocks_writes: bool,
    /// The change of the table's constraints.
    pub revision: Revision,
    /// The constraints that the copy has while it is filled.
    pub of_copy: Constraints,
    /// The value of the option AUTO_INCREMENT.
    pub next_id: Option<u64>,
}

impl SchemaChange<'_> {
    /// Replaces a table by a converted copy, and returns the number of its rows. On failure the table is unchanged.
    pub(crate) async fn rebuild(&mut self, rebuild: Rebuild, context: &Context<'_>) -> Result<u64, Stop> {
        let handle = self.handle().clone();
        self.check_trigger_move(&rebuild.old.name, &rebuild.new.name)?;
        let rename = Redefinition::rename(rebuild.old.table(), rebuild.new.name.clone());
        self.check_renamed_constraints(&[Redefinition {
            constraints: Some(rebuild.revision.clone()),
            ..rename
        }])?;
        if rebuild.old.is_on_disk() && !rebuild.new.is_on_disk() {
            self.check_memory(&rebuild.old, &rebuild.new).await?;
        }
        let mut attempts = 0;
        let (shadow, rows) = loop {
            attempts += 1;
            if rebuild.copied.len() < rebuild.old.columns.len() {
                self.check_restart()?;
            }
            let is_logged = self.must_log_rows(&rebuild, context);
            let hidden = self.create_hidden(rebuild.new.clone(), rebuild.of_copy.clone(), is_logged).await?;
            let shadow = hidden.schema()?;
            if !shadow.is_logged() && rebuild.old.is_logged() {
                self.note_rebuild(&rebuild, &shadow).await?;
            }
            let result = self.fill_and_swap(&rebuild, &shadow, context).await;
            // Dropping the transaction releases the lock.
            self.transaction.discard();
            self.presence.set_state(String::new());
            let error = match result {
                Ok(rows) => break (shadow, rows),
                Err(error) => explain(error, &shadow.name, &rebuild.old.name),
            };
            // If this fails too, the management leader reopens the table. Otherwise the swap can no longer happen.
            let is_undone =
                hidden.remove().await.is_ok() && handle.tables().with_id(rebuild.old.id).is_some();
            // The failure may have taken the locks of LOCK TABLES too.
            if !is_temporary(&error) || !is_undone || attempts == ATTEMPTS || self.session.locked_tables {
                return Err(error.into());
            }
            handle
                .log(Severity::Info, format_args!("rebuilding `{}` again: {}", rebuild.old.name, error.text));
            self.await_open(rebuild.old.id).await?;
            self.breathe().await?;
        };
        self.transaction.locks.move_table_lock(rebuild.old.id, shadow.id);
        counters::discard(&handle, &rebuild.old).await;
        self.await_open(shadow.id).await?;
        Ok(rows as u64)
    }

    /// Refuses a copy that would fill the memory, because other sessions' writes would fail too.
    pub(super) async fn check_memory(&self, old: &Schema, new: &Table) -> Result<(), Error> {
        let mut reports = BTreeMap::<_, Report>::new();
        for subject in [Subject::Worker, Subject::Fragments(PartitionId(0)), Subject::DiskTables] {
            // Without the reports, the copy itself finds out.
            let Ok(inspected) = self.inspect(Some(subject)).await else { return Ok(()) };
            for (worker, report) in inspected.reports {
                reports.entry(worker).or_default().extend(report.unwrap_or_default());
            }
        }
        let tables = self.handle().tables();
        let pages = |cache: &Schema| Some(tables.table(&cache.redis_pages()?).ok()?.id);
        let caches = tables.names().flat_map(|name| tables.table(name)).filter(|table| table.is_cache());
        let evictable = caches.flat_map(|cache| [Some(cache.id), pages(cache)]).flatten().collect();
        reports.iter().try_for_each(|(worker, report)| check_room(old, new, &evictable, worker.node, report))
    }

    async fn fill_and_swap(
        &mut self,
        rebuild: &Rebuild,
        shadow: &Arc<Schema>,
        context: &Context<'_>,
    ) -> Result<usize, SqlError> {
        let (now, parsed) = (self.programs.statement_time(&self.cx), parse("DO 0")?);
        let (conversion, coverage) = {
            let binder = Binder::new(&|_| None, &self.session, now, &parsed);
            let conversion = binder.row_conversion(&rebuild.old, shadow, &rebuild.copied);
            let coverage = binder.coverage_of(&conversion.new)?;
            (conversion, coverage)
        };
        context.strict.set(true);
        context.ignore.set(!context.sql_mode.has(SqlMode::STRICT));
        let swap = Swap {
            old: rebuild.old.table().clone(),
            shadow: shadow.id,
            name: rebuild.new.name.clone(),
            constraints: rebuild.revision.clone(),
        };
        let blocks_writes = rebuild.blocks_writes;
        let steps = exec::rebuild::Rebuild {
            conversion,
            swap,
            blocks_writes,
            last_pass_rows: self.schema_changes.last_pass_rows.unwrap_or(LAST_PASS_ROWS),
            now,
        };
        let held = self.schema_changes.take_change_lock(rebuild.old.id);
        self.transaction.adopt(held);
        let (old, lock) = (&rebuild.old, if self.transaction.is_open() { Lock::Initial } else { Lock::None });
        let rows = steps
            .run_checking(
                coverage.as_ref(),
                context,
                &mut Host { runner: self.runner, old, shadow, lock, next_id: rebuild.next_id },
            )
            .await;
        // A system restart can bring back rows that the copy had deleted from the shadow.
        if rows.as_ref().is_err_and(|error| error.code == codes::DUPLICATE_KEY) {
            self.check_restart()?;
        }
        rows
    }

    /// Waits until all data nodes accept writes to a table that has just been swapped in, or has dropped a column.
    pub(super) async fn await_open(&mut self, table: TableId) -> Result<(), SqlError> {
        let handle = self.handle().clone();
        loop {
            let tables = handle.tables();
            let Some(schema) = tables.with_id(table) else { return Ok(()) };
            if !schema.is_closed() {
                self.await_data_nodes(schema).await;
                return Ok(());
            }
            if self.patiently(handle.wait_for(tables.version.next())).await.is_err() {
                // It is too late to cancel the statement.
                return Ok(());
            }
        }
    }
}

fn is_temporary(error: &SqlError) -> bool {
    use ErrorCode::{NoSuchTransaction, PrimaryChanged, TransactionFailed};
    let code = error.failure.as_ref().map(|failure| failure.error.code);
    error.code == codes::TEMPORARY
        || matches!(code, Some(PrimaryChanged | TransactionFailed | NoSuchTransaction))
}

/// Words the error of a rebuild for the table that the user has named.
fn explain(mut error: SqlError, hidden: &str, name: &str) -> SqlError {
    let [hidden, name] = [hidden, name].map(TableName::from_catalog);
    super::temporary::unhide(&mut error, &hidden, &name);
    match error.failure.as_ref().map(|failure| failure.error.code) {
        Some(ErrorCode::NoSuchTable | ErrorCode::StaleSchema) => SqlError::new(
            codes::TABLE_CHANGED,
            format!("Table '{}' was changed by another statement: {}", name.table, error.text),
        ),
        _ => error,
    }
}

/// The lock on the old table, whose transaction is the session's open one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lock {
    None,
    /// The statement began with it. A small table is rebuilt without releasing it.
    Initial,
    /// The rebuild has asked for it.
    Full,
    /// It admits readers during a long copy.
    Shared,
}

struct Host<'r> {
    runner: &'r mut Runner,
    old: &'r Schema,
    shadow: &'r Schema,
    next_id: Option<u64>,
    lock: Lock,
}

impl Host<'_> {
    /// Keeps other sessions waiting only for as long as the present step needs.
    async fn adjust_lock(&mut self, progress: Progress) -> Result<(), SqlError> {
        let is_long = matches!(progress, Progress::Copying(rows) if rows > self.runner.schema_changes.last_pass_rows.unwrap_or(LAST_PASS_ROWS));
        let gate = |barred| MetadataRequest::Gate { barred, admits_before: 0 };
        let (lock, requests) = match self.lock {
            Lock::Initial if is_long => {
                self.lock = Lock::None;
                self.runner.transaction.discard();
                return Ok(());
            }
            Lock::Full if is_long => (Lock::Shared, vec![gate(Barred::WritersOfRebuild)]),
            Lock::Shared if progress == Progress::Swapping => {
                (Lock::Full, vec![gate(Barred::AllOfRebuild), MetadataRequest::Drain])
            }
            _ => return Ok(()),
        };
        self.lock = lock;
        let mut wait = self.runner.transaction.locks.table_wait(&self.runner.cx);
        for request in requests {
            let open = self.runner.transaction.current().ok_or_else(lost_lock)?;
            let result = wait.run(open, &[request_for(self.old, request)], Encoder::default()).await;
            result.map_err(|failure| self.runner.wait_failed(failure))?;
        }
        Ok(())
    }
}

fn lost_lock() -> SqlError {
    SqlError::new(codes::DEADLOCK, "The lock on the table was lost")
}

impl RebuildHost for Host<'_> {
    fn submit(&mut self, request: Request) -> Pending<'_, Answer> {
        Box::pin(async move {
            let handle = self.runner.handle();
            let answer = match request {
                // These are the converted rows.
                Request::Independent { .. } | Request::Transaction { .. }
                    if handle.tables().has_generated_columns(self.shadow.id) =>
                {
                    let locking = Locking { applies_sql_rules: true, ..Locking::default() };
                    handle.within(Scope::Locking(locking)).submit(request).await
                }
                _ => handle.submit(request).await,
            };
            if let Answer::Catalog(version) = answer {
                handle.wait_for(version).await;
            }
            answer
        })
    }

    fn snapshot(&mut self, table: TableId) -> Pending<'_, Result<DatedSnapshot, Failure>> {
        Box::pin(async move {
            let (handle, epoch) =
                self.runner.handle().open_snapshot(TableSet::from_iter([table]), true).await?;
            let snapshot =
                OpenSnapshot { handle, deadline: self.runner.deadline, is_admitted: true, epoch: None };
            Ok((Rc::new(snapshot) as Rc<dyn Snapshot>, epoch))
        })
    }

    fn lock<'a>(&'a mut self, table: &'a Schema) -> Pending<'a, Result<(), SqlError>> {
        Box::pin(async move {
            if std::mem::replace(&mut self.lock, Lock::Full) == Lock::None {
                let (locks, bound) = ([(table, LockMode::Exclusive)], self.runner.version().number);
                let mut wait = self.runner.transaction.locks.table_wait(self.runner);
                let open = wait.take_locks(self.runner, &locks, Gates::of(Barred::All, bound)).await?;
                self.runner.transaction.adopt(Some(open));
            }
            Ok(())
        })
    }

    fn unlock(&mut self) -> Pending<'_, Result<(), SqlError>> {
        Box::pin(async move {
            if self.runner.transaction.is_open() {
                self.runner.transaction.commit(&self.runner.cx).await
            } else {
                Err(lost_lock())
            }
        })
    }

    fn carry_counter(&mut self, largest_id: u64) -> Pending<'_, Result<(), SqlError>> {
        Box::pin(async move {
            let handle = self.runner.handle();
            let next = counters::next_ids(handle, [self.old, self.shadow]).await?;
            let used = next.get(&self.old.id).map_or(0, |next| next - 1).max(largest_id);
            if used > 0 && next.contains_key(&self.shadow.id) {
                counters::pass(handle, self.shadow, used).await?;
            }
            Ok(())
        })
    }

    fn first_id(&self) -> u64 {
        self.next_id.unwrap_or(1)
    }

    fn pause(&mut self, progress: Progress) -> Pending<'_, Result<(), SqlError>> {
        Box::pin(async move {
            self.adjust_lock(progress).await?;
            // The shadow refuses locks once its table is closed.
            if progress == Progress::Swapping {
                SchemaChange::new(self.runner).await_large_values(self.old).await?;
                self.runner.transaction.locks.lock_copy(&self.runner.cx, self.old.id, self.shadow).await?;
            }
            // A real wait for the lock sets its own state.
            if progress != Progress::Locking {
                self.runner.presence.set_state(progress.to_string());
            }
            Backend::pause(self.runner).await
        })
    }
}
