//! The metadata locks of statements that read or write rows. See `docs/internals/locking.md`.

use std::rc::Weak;

use twofold_cluster_client::request::Operations;
use twofold_expr::{
    error::SqlError,
    expression::{Context, tree::Expr},
};
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    failure::Failure,
    ids::TableId,
    message::Optimistic,
    operation::{
        LockMode, Operation,
        metadata_lock::{Binding, Intent},
    },
};
use twofold_sql_bind::{
    Lock,
    tree::{BoundTable, NewRows, Rows, Statement},
};
use twofold_sql_exec::statement::Compiled;
use twofold_sql_plan::{Access, Wish, access_path::access, estimate::without_effects};

use super::{
    Transactions,
    ahead::Ahead,
    open::Open,
    table_locks::{TableLocks, changed_tables},
    table_wait::is_stale,
};
use crate::context::SessionContext;

const TYPICAL_REQUEST_BYTES: usize = 256;

/// What the running statement has to do with metadata locks.
#[derive(Default)]
pub(super) struct Metadata {
    /// `None` for the requests of schema changes and of internal sessions.
    pub binding: Option<Binding>,
    /// Holds the tables of a statement that has no transaction.
    pub holder: Option<Open>,
    /// See [`Backend::has_deferred_hold`](twofold_sql_exec::backend::Backend::has_deferred_hold).
    pub deferred: Vec<WantedTable>,
    /// Whether the statement has yet to hold its table, because it [expects a lookup to do so](Transactions::holds_by_entry).
    pub holds_by_entry: bool,
    /// Set while a query [runs ahead](super::ahead).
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

impl Transactions {
    /// The binding for the operations of a statement.
    pub(crate) fn binding_of(&self, cx: &SessionContext, statement: &Compiled) -> Option<Binding> {
        let is_bound = !matches!(**statement, Statement::Define(_));
        statement.origin().filter(|_| is_bound).map(|origin| Binding {
            catalog: origin.catalog,
            waits_to_read: cx.session.has_mysql_rules(),
            is_read_committed: match &self.open {
                Some(open) => open.level.is_read_committed() && !open.reads_snapshot,
                None => self.next_isolation(cx).is_read_committed(),
            },
            ..Binding::default()
        })
    }

    /// Begins a statement whose operations have this binding. Returns the binding of the enclosing statement.
    #[inline]
    pub(crate) fn bind(&mut self, binding: Option<Binding>) -> Option<Binding> {
        self.metadata.is_stale = false;
        std::mem::replace(&mut self.metadata.binding, binding)
    }

    /// Ends that statement.
    #[inline]
    pub(crate) fn unbind(&mut self, outer: Option<Binding>) {
        (self.metadata.binding, self.metadata.holder, self.statement_level) = (outer, None, None);
        self.metadata.deferred.clear();
    }

    /// Whether the operations of the running statement have a binding.
    pub(crate) fn is_bound(&self) -> bool {
        self.metadata.binding.is_some()
    }

    /// Whether a data node has found that binding out of date.
    pub(crate) fn is_stale(&self) -> bool {
        self.metadata.is_stale
    }

    /// Releases the tables that a statement without a transaction holds.
    pub(crate) fn release_holder(&mut self) {
        self.metadata.holder = None;
    }

    /// Lets a statement try to do without holding these tables, or hold them by its lookup. Returns them if it can do neither.
    #[inline]
    pub(crate) fn defer_hold(
        &mut self,
        cx: &SessionContext,
        statement: &Compiled,
        context: &Context<'_>,
        tables: Vec<WantedTable>,
    ) -> Option<Vec<WantedTable>> {
        if matches!(**statement, Statement::Select(_)) && self.open.is_none() && cx.session.takes_shortcuts()
        {
            self.metadata.deferred = tables;
        } else if self.holds_by_entry(cx, statement, context) {
            self.metadata.holds_by_entry = true;
        } else {
            return Some(tables);
        }
        None
    }

    pub(crate) fn has_deferred_hold(&self) -> bool {
        !self.metadata.deferred.is_empty()
    }

    pub(crate) fn take_deferred_hold(&mut self) -> Vec<WantedTable> {
        std::mem::take(&mut self.metadata.deferred)
    }

    /// Whether the statement was to hold its table by a lookup that it has not made. Forgets that.
    pub(crate) fn take_unmade_lookup(&mut self) -> bool {
        std::mem::take(&mut self.metadata.holds_by_entry)
    }

    /// See [`Open::check_names`].
    pub(crate) fn check_names(&mut self, statement: &Compiled) -> Result<(), SqlError> {
        match (&mut self.open, statement.origin()) {
            (Some(open), Some(origin)) => Ok(open.check_names(&origin.tables)?),
            _ => Ok(()),
        }
    }

    /// Under the InnoDB profile, whether a statement must hold its tables before it runs. Scans and snapshots carry no binding,
    /// and a read without a lock leaves no trace at the data nodes.
    pub(crate) fn must_hold_tables(
        &self,
        cx: &SessionContext,
        statement: &Compiled,
        context: &Context<'_>,
    ) -> bool {
        let is_unlocked = || match &**statement {
            Statement::Select(select) => select.from.sources.iter().any(|source| source.lock == Lock::None),
            _ => false,
        };
        self.metadata.binding.is_some_and(|binding| binding.waits_to_read)
            && statement.origin().is_some_and(|origin| {
                let carries_binding = || {
                    *origin.is_by_key.get_or_init(|| is_by_key(statement, context))
                        || self.locks_own_ranges(cx)
                            && *origin.writes_ranges.get_or_init(|| writes_ranges(statement, context))
                };
                self.open.is_some() && is_unlocked() || !carries_binding()
            })
    }

    /// Whether a write gets a transaction of its own, and locks what it scans.
    fn locks_own_ranges(&self, cx: &SessionContext) -> bool {
        self.open.is_none() && !self.next_isolation(cx).is_read_committed() && cx.session.takes_shortcuts()
    }

    /// Whether a statement is a query in a transaction that only locks the row of one unique value. [That request](Transactions::lock_by_entry)
    /// holds the table.
    fn holds_by_entry(&self, cx: &SessionContext, statement: &Compiled, context: &Context<'_>) -> bool {
        let Statement::Select(select) = &**statement else { return false };
        let [source] = &select.from.sources[..] else { return false };
        let is_one_value = |table: &BoundTable| {
            let way = || access(table, select.filter.as_ref(), &Wish::default(), context);
            table.schema.has_unique()
                && matches!(without_effects(context, way), Ok(Access::Unique(unique)) if unique.entries.len() == 1)
        };
        source.lock != Lock::None
            && self.is_alive()
            && select.given.is_empty()
            && select.applied.is_empty()
            && source.hints.ignored.is_empty()
            && statement.program_tables.is_none()
            && cx.time_limit.is_none()
            && self.follows_entries(cx)
            && source.table().is_some_and(is_one_value)
    }

    /// Holds the tables of a statement until the end of its transaction, or of the statement if it has none.
    pub(crate) async fn hold_tables(
        &mut self,
        cx: &SessionContext,
        statement: &Compiled,
    ) -> Result<(), SqlError> {
        self.hold_for_statement(cx, self.tables_to_hold(statement)).await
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
        let is_new = |table| !self.open.as_ref().is_some_and(|open| open.held().contains(&table));
        let tables = tables.filter(|schema| is_new(schema.id));
        tables.map(|schema| (schema.id, schema.version, writes(schema))).collect()
    }

    pub(crate) async fn hold_for_statement(
        &mut self,
        cx: &SessionContext,
        tables: Vec<WantedTable>,
    ) -> Result<(), SqlError> {
        let held = self.hold(cx, tables).await;
        self.metadata.holder = held.map_err(|failure| cx.wait_failed(failure))?;
        Ok(())
    }

    /// After a [refusal](is_refusal), waits until the operations can be sent again.
    pub(crate) async fn await_tables(
        &mut self,
        cx: &SessionContext,
        operations: &[Operation],
    ) -> Result<(), Failure> {
        if self.open.as_mut().is_some_and(|open| !open.restart_if_ended(cx.handle())) {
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
        self.hold(cx, tables).await.map(drop)
    }

    /// Holds tables. Returns their holder, unless that is the open transaction.
    async fn hold(
        &mut self,
        cx: &SessionContext,
        mut tables: Vec<WantedTable>,
    ) -> Result<Option<Open>, Failure> {
        let encoder =
            Encoder { binding: self.metadata.binding, holder: None, table_locks: self.locks.held.as_ref() };
        tables.retain(|(table, ..)| !encoder.holds(*table));
        if tables.is_empty() {
            return Ok(None);
        }
        let (mut wait, mut holder) = (self.locks.table_wait(cx), None);
        let open =
            self.open.as_mut().unwrap_or_else(|| holder.insert(Open::for_locks(cx.handle(), cx.deadline)));
        let request = |(table, version, writes)| open.hold_request(table, version, writes);
        let requests: Vec<Operation> = tables.into_iter().map(request).collect();
        let result = wait.run(open, &requests, encoder).await;
        self.metadata.is_stale =
            result.as_ref().is_err_and(|failure| is_refusal(failure) || is_stale(&failure.error));
        result.map(|()| holder)
    }
}
