//! Sends the executor's operations, in the open transaction or on their own.

use std::sync::Arc;

use super::{Transactions, metadata_locks::Encoder, open::Open};
use crate::context::SessionContext;
use twofold_cluster_client::request::{Answer, End, Isolation, Operations, Request, Results};
use twofold_expr::expression::Context;
use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorClass, ErrorCode},
    failure::Failure,
    limits::ROW_BYTES_MAX,
    message::WhenLocked,
    operation::{
        LockMode, Operation, OperationKind,
        metadata_lock::{Binding, Intent},
    },
};
use twofold_sql_exec::{KeyRead, LockUse, Route, Snapshot};

/// A worker refuses a blind transaction that does not fit in one slice of its work.
const BLIND_ROWS_MAX: usize = 128;
const BLIND_BYTES_MAX: usize = 64 << 10;

/// Whether the general path would report this failure of a read, instead of waiting for the table or repeating the query.
fn is_final(failure: &Failure) -> bool {
    !matches!(failure.error.code, ErrorCode::TableChanged | ErrorCode::SnapshotTooOld)
}

impl Transactions {
    /// Sends operations of the executor once.
    pub(crate) async fn send(
        &mut self,
        cx: &SessionContext,
        operations: &[Operation],
        route: Route,
        purpose: LockUse,
    ) -> Result<Results, Failure> {
        let (end, when_locked) = match route {
            Route::Independent => (None, WhenLocked::Wait),
            Route::Transaction(end) => (Some(end), WhenLocked::Wait),
            Route::WithoutWaiting(when_locked) => (Some(End::Stay), when_locked),
        };
        let when_locked = if purpose.is_trial { WhenLocked::Fail } else { when_locked };
        if let Some((table, key)) = &mut self.last_put
            && let Some(put) = operations.iter().rfind(|operation| {
                operation.table == *table
                    && matches!(operation.kind, OperationKind::Insert | OperationKind::Write)
            })
        {
            key.clone_from(&put.key);
        }
        if end == Some(End::Commit)
            && self.suits_blind_transaction(cx, operations)
            && let Some(results) = Box::pin(self.commit_blind(cx, operations)).await?
        {
            return Ok(results);
        }
        let (options, scoped) = (cx.options(), self.locks.handle_for(cx, operations, when_locked));
        let handle = scoped.as_ref().unwrap_or(cx.handle());
        let encoder = Encoder {
            binding: self.metadata.binding.map(|binding| Binding { intent: purpose.intent, ..binding }),
            holder: self.metadata.holder.as_ref(),
            table_locks: self.locks.held.as_ref(),
        };
        let results = match (end, &mut self.open) {
            (Some(end), Some(open)) => open.run_bound(handle, operations, end, encoder).await?,
            (Some(_), None) => {
                return Err(Error::new(ErrorCode::Internal, "there is no open transaction").into());
            }
            (None, Some(open)) => {
                open.stay(cx.handle()).await?;
                // A transaction may hold locks, so it does not wait for admission.
                handle.execute_admitted(encoder.encode(operations.iter(), open.held()), options).await
            }
            (None, None) => handle.execute(encoder.encode(operations.iter(), &[]), options).await,
        };
        #[cfg(feature = "mutations")]
        if let Some(open) = self.open.as_mut().filter(|_| self.revisits_writes) {
            open.written.put_first(open.position().request - 1);
        }
        Ok(results)
    }

    /// Fetches the row of a compiled read, if one request can do so in the present state. Returns `None` if the general path must run
    /// the query, also after a failure that is not [final](is_final).
    pub(crate) async fn read_key(
        &mut self,
        cx: &SessionContext,
        read: &KeyRead,
        context: &Context<'_>,
    ) -> Option<Results> {
        let table = read.schema().id;
        if !cx.session.takes_shortcuts()
            || self.locks.held.is_some()
            || self.metadata.holder.is_some()
            || !self.metadata.deferred.is_empty()
        {
            return None;
        }
        let (mut binding, mut snapshot) = (self.metadata.binding, None);
        if let Some(open) = &self.open {
            if open.isolation != Isolation::ReadCommitted
                || open.has_used_rows_of(table)
                || !open.is_fresh(cx.handle())
            {
                return None;
            }
            binding = binding.map(|binding| Binding { holds_table: open.held().contains(&table), ..binding });
            if open.reads_snapshot {
                (binding, snapshot) = (None, Some(&open.snapshot.as_ref()?.handle));
            }
        }
        let (request, options) = (read.request(binding, context)?, cx.options());
        let scoped = snapshot.is_none().then(|| self.locks.locking_handle(cx, WhenLocked::Wait)).flatten();
        let handle = snapshot.or(scoped.as_ref()).unwrap_or(cx.handle());
        let reply = match self.is_open() {
            true => handle.execute_admitted(request, options).await,
            false => handle.execute(request, options).await,
        };
        reply.get(0).err().is_none_or(is_final).then_some(reply)
    }

    /// Whether these operations are a whole transaction of a few inserts, which need neither follow-ups nor lock options.
    fn suits_blind_transaction(&self, cx: &SessionContext, operations: &[Operation]) -> bool {
        let is_insert =
            |own: &Operation| own.kind == OperationKind::Insert && own.table == operations[0].table;
        let is_plain = |table: &Arc<Schema>| {
            !(table.is_followed()
                || table.constraints().has_relations()
                || table.parts().is_some()
                || table.is_on_disk()
                || table.has_generated_columns())
        };
        (2..=BLIND_ROWS_MAX).contains(&operations.len())
            && operations.iter().all(is_insert)
            && operations.iter().map(Operation::body_bytes).sum::<usize>() <= BLIND_BYTES_MAX
            && self.open.as_ref().is_some_and(Open::can_commit_blind)
            && self.locks.held.is_none()
            && !cx.session.is_replica
            && cx.session.takes_shortcuts()
            && cx.handle.tables().with_id(operations[0].table).is_some_and(is_plain)
    }

    /// Commits with one round between the data nodes less. Returns `None` if that has had no effect.
    async fn commit_blind(
        &mut self,
        cx: &SessionContext,
        inserts: &[Operation],
    ) -> Result<Option<Results>, Failure> {
        let operations =
            Encoder { binding: self.metadata.binding, ..Encoder::default() }.encode(inserts.iter(), &[]);
        let request = Request::BlindTransaction(operations, cx.session.durability);
        let result = match cx.handle.submit(request).await {
            Answer::Statement { results, .. } => Ok(Some(results)),
            Answer::Failed(failure) if failure.error.code.class() != ErrorClass::Unknown => return Ok(None),
            Answer::Failed(failure) => Err(failure),
            other => Err(Error::new(
                ErrorCode::Internal,
                format!("unexpected response to a transaction: {other:?}"),
            )
            .into()),
        };
        self.open.iter_mut().for_each(Open::forget);
        result
    }

    /// See [`Backend::look_up`](twofold_sql_exec::backend::Backend::look_up).
    pub(crate) async fn send_lookups(
        &mut self,
        cx: &SessionContext,
        entries: &[Operation],
        row: &Operation,
        snapshot: Option<&dyn Snapshot>,
    ) -> Result<Option<Results>, Failure> {
        let Some(binding) = self.metadata.binding else { return Ok(None) };
        // Two direct reads cost less than one request to a coordinator.
        if cx.handle.host().has_only_local_primaries() {
            return Ok(None);
        }
        let moment = match snapshot {
            // Only the snapshot's own reads know which tables and indexes are newer than it.
            Some(snapshot) => match snapshot.moment().await {
                Some(moment) if moment.catalog >= binding.catalog => Some(moment),
                _ => return Ok(None),
            },
            None => None,
        };
        if let Some(open) = &mut self.open {
            open.stay(cx.handle()).await?;
        }
        let (holder, table_locks) = (self.metadata.holder.as_ref(), self.locks.held.as_ref());
        let held = self.open.as_ref().map_or(&[][..], Open::held);
        let reads = Encoder { binding: None, holder, table_locks }.encode_lookups(
            (entries, row),
            binding,
            moment,
            held,
        );
        match cx.handle.run_together(reads, cx.options(), self.is_open()).await {
            Ok(results) => Ok(Some(results)),
            Err(failure) if failure.error.code == ErrorCode::Timeout => Err(failure),
            Err(_) => Ok(None),
        }
    }

    /// Whether coordinators may lock and write rows by their entries for this session.
    pub(super) fn follows_entries(&self, cx: &SessionContext) -> bool {
        cx.session.takes_shortcuts()
    }

    /// Like [`Transactions::send_lookups`], for one entry and its row, which the open transaction locks.
    pub(crate) async fn lock_by_entry(
        &mut self,
        cx: &SessionContext,
        entry: &Operation,
        row: &Operation,
        when_locked: WhenLocked,
    ) -> Result<Option<Results>, Failure> {
        let (is_allowed, scoped) = (self.follows_entries(cx), self.locks.handle_for(cx, &[], when_locked));
        let (Some(binding), Some(open)) = (self.metadata.binding, &mut self.open) else {
            return Ok(None);
        };
        let (holder, table_locks) = (self.metadata.holder.as_ref(), self.locks.held.as_ref());
        let encoder = Encoder { binding: None, holder, table_locks };
        if is_allowed && !open.has_deferred_updates() {
            let handle = scoped.as_ref().unwrap_or(cx.handle());
            match open.lock_by_entry(handle, (entry, row), binding, encoder).await {
                // The general path deals with gates, large values and changed tables.
                Err(failure)
                    if !open.has_ended()
                        && !matches!(failure.error.code, ErrorCode::LockWaitTimeout | ErrorCode::Timeout) => {
                }
                result => return result.map(Some),
            }
        }
        if std::mem::take(&mut self.metadata.holds_by_entry) && !open.held().contains(&row.table) {
            self.metadata.deferred = vec![(row.table, row.schema_version, row.lock == LockMode::Exclusive)];
        }
        Ok(None)
    }

    /// See [`Backend::upsert`](twofold_sql_exec::backend::Backend::upsert).
    pub(crate) async fn send_upsert(
        &mut self,
        cx: &SessionContext,
        operations: &[Operation],
        when_locked: WhenLocked,
    ) -> Result<Option<Results>, Failure> {
        let fits = operations.iter().map(Operation::body_bytes).sum::<usize>() <= ROW_BYTES_MAX;
        let Some((binding, insert)) = self.metadata.binding.zip(operations.last()) else { return Ok(None) };
        if !fits || !self.follows_entries(cx) {
            return Ok(None);
        }
        let (holder, table_locks) = (self.metadata.holder.as_ref(), self.locks.held.as_ref());
        let holds_table = Encoder { binding: None, holder, table_locks }.holds(insert.table);
        let mut encoded = Operations { count: operations.len() as u16, bytes: Vec::new() };
        for (position, operation) in operations.iter().enumerate() {
            let intent = if position == 0 { Intent::Upsert } else { Intent::Any };
            Binding { holds_table, intent, ..binding }.encode(operation, &mut encoded.bytes);
        }
        let scoped = self.locks.handle_for(cx, operations, when_locked);
        match scoped.as_ref().unwrap_or(cx.handle()).run_together(encoded, cx.options(), false).await {
            Err(failure) if failure.error.code == ErrorCode::ConditionFalse => Ok(None),
            result => result.map(Some),
        }
    }
}
