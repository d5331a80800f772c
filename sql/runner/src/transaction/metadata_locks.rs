//! The metadata locks of statements that read or write rows. See `docs/internals/locking.md`.

use std::{
    rc::{Rc, Weak},
    time::Duration,
};

use twofold_cluster_client::request::{End, Locking, Operations};
use twofold_expr::{
    error::SqlError,
    expression::{Context, tree::Expr},
};
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    failure::Failure,
    ids::TableId,
    message::{Optimistic, WhenLocked},
    operation::{
        LockMode, Operation,
        metadata_lock::{Binding, Intent, MetadataRequest},
    },
    time::Time,
};
use twofold_sql_bind::{
    Lock,
    tree::{BoundTable, NewRows, Rows, Statement},
};
use twofold_sql_exec::statement::Compiled;
use twofold_sql_plan::{Access, Wish, access_path::access, estimate::without_effects};

use super::{ahead::Ahead, open::Open};
use crate::{
    Presence,
    handle::Handle,
    run::Runner,
    table_locks::{TABLES_AT_ONCE, TableLocks, changed_tables, is_stale, request_for, scoped},
};

/// A wait shows in the process list after its first slice, and notices KILL after each.
const FIRST_SLICE: Duration = Duration::from_millis(25);
const SLICE: Duration = Duration::from_millis(100);

const TYPICAL_REQUEST_BYTES: usize = 256;

/// What the running statement has to do with metadata locks.
#[derive(Default)]
pub(crate) struct Metadata {
    /// `None` for the requests of schema changes and of internal sessions.
    pub binding: Option<Binding>,
    /// Holds the tables of a statement that has no transaction.
    pub holder: Option<Open>,
    /// See [`Backend::has_deferred_hold`](twofold_sql_exec::backend::Backend::has_deferred_hold).
    pub deferred: Vec<WantedTable>,
    /// Whether the statement has yet to hold its table, because it [expects a lookup to do so](Runner::holds_by_entry).
    pub holds_by_entry: bool,
    /// Set while a query [runs ahead](Runner::run_ahead).
    pub(super) ahead: Weak<Ahead>,
    /// Whether a data node has found the binding out of date.
    pub is_stale: bool,
}

/// A table to hold, with its schema version and whether it is to be written.
pub(crate) type WantedTable = (TableId, u32, bool);

/// Encodes the operations of a statement.
#[derive(Clone, Copy, Default)]
pub(crate) struct Encoder<'e> {
    pub binding: Option<Binding>,
    /// These hold tables on behalf of the statement's transaction.
    pub holder: Option<&'e Open>,
    pub table_locks: Option<&'e TableLocks>,
}

impl Encoder<'_> {
    /// `held` are the tables that the transaction itself holds.
    pub fn encode<'o>(self, operations: impl Iterator<Item = &'o Operation>, held: &[TableId]) -> Operations {
        let Some(binding) = self.binding else { return Operations::encode(operations) };
        let mut encoded = Operations { bytes: Vec::with_capacity(TYPICAL_REQUEST_BYTES), count: 0 };
        for operation in operations {
            let holds_table = held.contains(&operation.table) || self.holds(operation.table);
            Binding { holds_table, ..binding }.encode(operation, &mut encoded.bytes);
            encoded.count += 1;
        }
        encoded
    }

    /// Encodes the reads of entries, each with a copy of the read of a row. See [`twofold_proto::catalog::unique::Lookups::Rows`].
    pub fn encode_lookups(
        self,
        (entries, row): (&[Operation], &Operation),
        binding: Binding,
        moment: Option<Optimistic>,
        held: &[TableId],
    ) -> Operations {
        let holds_table = held.contains(&row.table) || self.holds(row.table);
        let mut reads = Operations { count: 2 * entries.len() as u16, bytes: Vec::new() };
        for entry in entries {
            Binding { intent: Intent::Entry, holds_table, ..binding }.encode_in(
                moment,
                entry,
                &mut reads.bytes,
            );
        }
        // The lock on the entry holds the table by the time that the row is read.
        let holds_table = holds_table || row.lock != LockMode::None && binding.waits_to_read;
        for _ in entries {
            Binding { holds_table, ..binding }.encode_in(moment, row, &mut reads.bytes);
        }
        reads
    }

    pub fn holds(self, table: TableId) -> bool {
        self.holder.is_some_and(|holder| holder.held().contains(&table))
            || self.table_locks.is_some_and(|locks| locks.has(table))
    }
}

/// A wait for locks on whole tables, which lasts until `lock_wait_timeout` or KILL.
pub(crate) struct TableWait {
    client: Handle,
    locking: Locking,
    presence: Rc<dyn Presence>,
    deadline: Option<Time>,
    is_shown: bool,
}

impl TableWait {
    /// Whether its time is up.
    pub fn is_over(&self) -> bool {
        self.deadline.is_none_or(|deadline| deadline <= self.client.now())
    }

    /// Waits for the transactions that write these tables and began before this timestamp. It keeps no other one out.
    pub async fn for_writers(&mut self, tables: &[&Schema], before: u64) -> Result<(), Failure> {
        let mut open = Open::for_locks(&self.client, None).yielding();
        for some in tables.chunks(TABLES_AT_ONCE) {
            let requests: Vec<_> = some
                .iter()
                .map(|table| request_for(table, MetadataRequest::AwaitWriters { before }))
                .collect();
            self.run(&mut open, &requests, Encoder::default()).await?;
        }
        Ok(())
    }

    /// Limits it to half of its time, and to `most`.
    pub fn shortened(mut self, most: Duration) -> TableWait {
        let now = self.client.now();
        self.deadline = self.deadline.map(|end| now + most.min(end.since(now) / 2));
        self
    }

    /// Runs lock requests, and repeats them for as long as they have to wait. A killed statement fails with a timeout.
    pub async fn run(
        &mut self,
        open: &mut Open,
        requests: &[Operation],
        encoder: Encoder<'_>,
    ) -> Result<(), Failure> {
        loop {
            let slice = if self.is_shown { SLICE } else { FIRST_SLICE };
            let timeout = self.deadline.map(|end| end.since(self.client.now()).min(slice));
            let handle = scoped(&self.client, Locking { timeout, ..self.locking });
            match open.run_bound(handle.as_ref().unwrap_or(&self.client), requests, End::Stay, encoder).await
            {
                Err(failure)
                    if failure.error.code == ErrorCode::LockWaitTimeout
                        && !self.is_over()
                        && self.presence.check().is_ok() => {}
                result => return result.map(drop),
            }
            if !std::mem::replace(&mut self.is_shown, true) {
                self.presence.set_state("Waiting for table metadata lock".into());
            }
        }
    }
}

impl Drop for TableWait {
    fn drop(&mut self) {
        if self.is_shown {
            self.presence.set_state(String::new());
        }
    }
}

/// Whether a data node has refused an operation because of its binding: either a gate stops it, or its table has changed.
pub(crate) fn is_refusal(failure: &Failure) -> bool {
    failure.error.code == ErrorCode::TableChanged
}

/// Whether a statement needs no other rows than those that its operations name by their keys.
pub(crate) fn is_by_key(statement: &Statement, context: &Context<'_>) -> bool {
    let is_one = |table: &BoundTable, filter: &Option<Expr>| {
        let way = access(table, filter.as_ref(), &Wish::default(), context);
        matches!(way, Ok(Access::Keys(keys)) if keys.len() <= 1)
    };
    match statement {
        Statement::Select(select) => {
            let alone = select.given.is_empty() && select.applied.is_empty();
            matches!(&select.from.sources[..], [source]
                if alone && matches!(&source.rows, Rows::Table(table) if is_one(table, &select.filter)))
        }
        Statement::Insert(insert) => matches!(insert.source, NewRows::Rows(_)) && insert.given.is_empty(),
        Statement::Update(update) => {
            update.given.is_empty() && update.applied.is_empty() && is_one(&update.table, &update.filter)
        }
        Statement::Delete(delete) => {
            delete.given.is_empty() && delete.applied.is_empty() && is_one(&delete.table, &delete.filter)
        }
        _ => false,
    }
}

/// Whether a statement is an UPDATE or DELETE that uses only its own table, and not the entries of a unique index.
fn writes_ranges(statement: &Statement, context: &Context<'_>) -> bool {
    let (table, filter) = match statement {
        Statement::Update(update) if update.given.is_empty() && update.applied.is_empty() => {
            (&update.table, &update.filter)
        }
        Statement::Delete(delete) if delete.given.is_empty() && delete.applied.is_empty() => {
            (&delete.table, &delete.filter)
        }
        _ => return false,
    };
    let way = without_effects(context, || access(table, filter.as_ref(), &Wish::default(), context));
    matches!(way, Ok(Access::Keys(_) | Access::Ranges(_) | Access::Scan))
}

impl Runner {
    /// The binding for the operations of a statement.
    pub(crate) fn binding_of(&self, statement: &Compiled) -> Option<Binding> {
        let is_bound = !matches!(**statement, Statement::Define(_));
        statement.origin().filter(|_| is_bound).map(|origin| Binding {
            catalog: origin.catalog,
            waits_to_read: self.session.has_mysql_rules(),
            is_read_committed: match &self.transaction.open {
                Some(open) => open.level.is_read_committed() && !open.reads_snapshot,
                None => self.next_isolation().is_read_committed(),
            },
            ..Binding::default()
        })
    }

    pub(crate) fn table_wait(&self) -> TableWait {
        TableWait {
            client: self.handle().clone(),
            locking: self.locking(WhenLocked::Wait),
            presence: self.presence.clone(),
            deadline: self.session.table_lock_timeout().map(|timeout| self.handle().now() + timeout),
            is_shown: false,
        }
    }

    /// The error of a statement whose wait for a lock has failed.
    pub(crate) fn wait_failed(&self, error: impl Into<SqlError>) -> SqlError {
        let error = error.into();
        let is_timeout = |failure: &Failure| failure.error.code == ErrorCode::LockWaitTimeout;
        match self.presence.check() {
            Err(killed) if error.failure.as_deref().is_some_and(is_timeout) => killed,
            _ => error,
        }
    }

    /// See [`Open::check_names`].
    pub(crate) fn check_names(&mut self, statement: &Compiled) -> Result<(), SqlError> {
        match (&mut self.transaction.open, statement.origin()) {
            (Some(open), Some(origin)) => Ok(open.check_names(&origin.tables)?),
            _ => Ok(()),
        }
    }

    /// Under the InnoDB profile, whether a statement must hold its tables before it runs. Scans and snapshots carry no binding,
    /// and a read without a lock leaves no trace at the data nodes.
    pub(crate) fn must_hold_tables(&self, statement: &Compiled, context: &Context<'_>) -> bool {
        let is_unlocked = || match &**statement {
            Statement::Select(select) => select.from.sources.iter().any(|source| source.lock == Lock::None),
            _ => false,
        };
        self.metadata.binding.is_some_and(|binding| binding.waits_to_read)
            && statement.origin().is_some_and(|origin| {
                let carries_binding = || {
                    *origin.is_by_key.get_or_init(|| is_by_key(statement, context))
                        || self.locks_own_ranges()
                            && *origin.writes_ranges.get_or_init(|| writes_ranges(statement, context))
                };
                self.transaction.open.is_some() && is_unlocked() || !carries_binding()
            })
    }

    /// Whether a write gets a transaction of its own, and locks what it scans.
    fn locks_own_ranges(&self) -> bool {
        self.transaction.open.is_none()
            && !self.next_isolation().is_read_committed()
            && self.session.takes_shortcuts()
    }

    /// Whether a statement is a query in a transaction that only locks the row of one unique value. [That request](Runner::lock_by_entry)
    /// holds the table.
    pub(crate) fn holds_by_entry(&self, statement: &Compiled, context: &Context<'_>) -> bool {
        let Statement::Select(select) = &**statement else { return false };
        let [source] = &select.from.sources[..] else { return false };
        let is_one_value = |table: &BoundTable| {
            let way = || access(table, select.filter.as_ref(), &Wish::default(), context);
            table.schema.has_unique()
                && matches!(without_effects(context, way), Ok(Access::Unique(unique)) if unique.entries.len() == 1)
        };
        source.lock != Lock::None
            && self.transaction.is_alive()
            && select.given.is_empty()
            && select.applied.is_empty()
            && source.hints.ignored.is_empty()
            && statement.program_tables.is_none()
            && self.time_limit.is_none()
            && self.follows_entries()
            && source.table().is_some_and(is_one_value)
    }

    /// Whether a statement can try to do without holding its tables.
    pub(crate) fn may_defer_hold(&self, statement: &Compiled) -> bool {
        matches!(**statement, Statement::Select(_))
            && self.transaction.open.is_none()
            && self.session.takes_shortcuts()
    }

    /// Holds the tables of a statement until the end of its transaction, or of the statement if it has none.
    pub(crate) async fn hold_tables(&mut self, statement: &Compiled) -> Result<(), SqlError> {
        self.hold_for_statement(self.tables_to_hold(statement)).await
    }

    pub(crate) fn tables_to_hold(&self, statement: &Compiled) -> Vec<WantedTable> {
        let Some(origin) = statement.origin().filter(|_| self.metadata.binding.is_some()) else {
            return Vec::new();
        };
        let changed = changed_tables(statement);
        let writes = |table: &Schema| match &**statement {
            Statement::Select(select) => select.from.sources.iter().any(|source| {
                source.lock == Lock::Exclusive
                    && source.table().is_some_and(|locked| locked.schema.id == table.id)
            }),
            Statement::Load(load) => load.insert.table.schema.id == table.id,
            _ => changed.iter().any(|name| name.catalog() == table.name),
        };
        // No other session can use a hidden table.
        let tables = origin.tables.iter().filter(|schema| !schema.is_hidden());
        let is_new = |table| !self.transaction.open.as_ref().is_some_and(|open| open.held().contains(&table));
        let tables = tables.filter(|schema| is_new(schema.id));
        tables.map(|schema| (schema.id, schema.version, writes(schema))).collect()
    }

    pub(crate) async fn hold_for_statement(&mut self, tables: Vec<WantedTable>) -> Result<(), SqlError> {
        let held = self.hold(tables).await;
        self.metadata.holder = held.map_err(|failure| self.wait_failed(failure))?;
        Ok(())
    }

    /// After a [refusal](is_refusal), waits until the operations can be sent again.
    pub(crate) async fn await_tables(&mut self, operations: &[Operation]) -> Result<(), Failure> {
        if self.transaction.open.as_mut().is_some_and(|open| !open.restart_if_ended(&self.handle)) {
            return Err(Error::new(ErrorCode::TableChanged, "a table changed during the transaction").into());
        }
        let mut tables: Vec<_> = operations
            .iter()
            .map(|operation| {
                (operation.table, operation.schema_version, operation.lock == LockMode::Exclusive)
            })
            .collect();
        tables.sort_unstable();
        tables.dedup();
        // A holder that stayed during this wait could be in a deadlock that no data node sees.
        self.metadata.holder = None;
        // This includes the tables that the transaction holds, because LOCK TABLES … READ stops its writes all the same.
        self.hold(tables).await.map(drop)
    }

    /// Holds tables. Returns their holder, unless that is the open transaction.
    async fn hold(&mut self, mut tables: Vec<WantedTable>) -> Result<Option<Open>, Failure> {
        let encoder =
            Encoder { binding: self.metadata.binding, holder: None, table_locks: self.table_locks.as_ref() };
        tables.retain(|(table, ..)| !encoder.holds(*table));
        if tables.is_empty() {
            return Ok(None);
        }
        let (mut wait, mut holder) = (self.table_wait(), None);
        let open = self
            .transaction
            .open
            .as_mut()
            .unwrap_or_else(|| holder.insert(Open::for_locks(&self.handle, self.deadline)));
        let request = |(table, version, writes)| open.hold_request(table, version, writes);
        let requests: Vec<Operation> = tables.into_iter().map(request).collect();
        let result = wait.run(open, &requests, encoder).await;
        self.metadata.is_stale =
            result.as_ref().is_err_and(|failure| is_refusal(failure) || is_stale(&failure.error));
        result.map(|()| holder)
    }
}
