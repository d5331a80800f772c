//! The path of one operation at its primary. [`Worker::run_on_row`] lists its steps, and the rest of the file has them in order:
//!
//! 1. **Lock** the key.
//! 2. **Evaluate** the operation on the row that the transaction sees.
//! 3. **Check** the new row, and **derive** its follow-ups: the changes of other rows that the coordinator must make.
//! 4. **Make way**: wait for range locks, and lock the row's stamp.
//! 5. **Stage** the new row as a pending version.
//!
//! The table's [`WritePlan`] says which checks and follow-ups apply. Steps 2 and 3 change nothing, so an operation that has to wait
//! runs again from its start. A write that needs none of this but its evaluation can take the shortcut of [`super::batch`].

use std::rc::Rc;

use smallvec::SmallVec;
use twofold_proto::{
    catalog::{copies::copy_changes, replication::Role, schema::Schema, unique::entry_changes},
    error::{Error, ErrorCode},
    ids::PartitionId,
    limits::{LINK_BYTES_MAX, TRANSACTION_BYTES_MAX},
    message::{Image, LockOptions},
    operation::{
        OperationKind, OperationRef,
        change::{Notes, RowChange},
        evaluate::{Action, CurrentRow, evaluate_verbatim, evaluate_with},
        metadata_lock::{Binding, Intent},
        range_write::is_range_write,
        result::{Refusal, ResultCode},
    },
    row::RowRef,
    time::ClusterTime,
    wire::Writer,
};
use twofold_redis::operation::is_command;
use twofold_storage::{
    fragment::row_tag,
    lock::{LockId, LockKey, Mode},
    place::Place,
    range_lock::RangeId,
    store::TAG_ROWS_MAX,
};

use super::{
    before_image::with_before_image,
    constraints::key_changes,
    former_key::former_key,
    large::follow_references,
    memory::may_grow,
    plan::{WritePlan, is_of_sql},
    stamps::{LockedStamp, is_noop_update},
};
use crate::worker::{
    Worker,
    context::BYTES_PER_UNIT,
    participant::{Blocker, Local, Progress, is_search, lock_mode},
    redis::carried_events,
    replica::Part,
};

/// An operation on one row, and the rules by which it runs.
struct RowOperation<'a> {
    /// The slot of its transaction, and its position in its request.
    slot: u32,
    index: u16,
    operation: &'a OperationRef<'a>,
    binding: Option<Binding>,
    plan: &'a WritePlan,
    key: LockKey<'a>,
    /// The lock that it asks for.
    mode: Option<Mode>,
    /// Whether it stores its row as it is. Its sender then writes the entries, parts and stamps itself.
    is_verbatim: bool,
    role: Role,
    /// The schema version of the new row.
    version: u32,
    /// Whether it backfills the entries and copies of the row that it reads.
    enters: bool,
    /// Whether a refusal is reported in its result, instead of failing the statement.
    answers_refusals: bool,
}

/// The lock that an operation has got.
#[derive(Clone, Copy)]
struct Locked {
    /// A read without a mode has one only if its transaction has locked the key exclusively before.
    lock: Option<LockId>,
    mode: Option<Mode>,
    /// Whether it is a write that is known to change nothing, and so has only a shared lock.
    is_futile: bool,
}

/// A row as a transaction sees it before an operation.
struct Before<'a> {
    row: Option<CurrentRow<'a>>,
    /// Whether it is the transaction's own pending version.
    is_pending: bool,
    /// The size of its whole body, and its expiry time.
    size: Option<(usize, ClusterTime)>,
}

/// What an operation would do.
struct Evaluated<'a> {
    action: Result<Action, Refusal>,
    /// The new row, if the action puts one.
    body: &'a [u8],
    /// The [`Before::size`] of the row that it replaces.
    replaced: Option<(usize, ClusterTime)>,
    former_key: Vec<u8>,
}

/// Whether an operation stores its row as it is, in the layout of its own schema version.
#[inline]
fn is_verbatim_write(options: LockOptions, operation: &OperationRef<'_>) -> bool {
    options.is_verbatim
        && !options.is_of_link()
        && operation.writes()
        && operation.kind != OperationKind::Update
}

impl<'a> RowOperation<'a> {
    #[inline]
    fn new(
        (slot, index): (u32, u16),
        local: &Local,
        (operation, binding): (&'a OperationRef<'a>, Option<Binding>),
        plan: &'a WritePlan,
        partition: PartitionId,
    ) -> RowOperation<'a> {
        let statement = local.statement.as_ref().expect("it runs");
        let (options, mut is_verbatim) = (local.options(), false);
        let (mut role, mut version) = (plan.role, plan.version);
        if options.is_of_link() {
            role = if plan.schema.admits_only_link() { Role::Ordinary } else { role };
        } else if is_verbatim_write(options, operation) {
            (is_verbatim, role, version) = (true, Role::Ordinary, operation.schema_version);
        }
        let tag = row_tag(&plan.schema, &operation.hash, operation.key);
        RowOperation {
            slot,
            index,
            operation,
            binding,
            plan,
            key: LockKey { table: operation.table, partition, tag, key: operation.key },
            mode: lock_mode(operation, statement.serializable),
            is_verbatim,
            role,
            version,
            enters: statement.enters,
            answers_refusals: statement.alone || local.is_independent(),
        }
    }

    fn refusal(&self, refusal: Refusal) -> Error {
        refusal.error(&self.plan.schema, Some(self.operation.key))
    }
}

impl Worker {
    /// Runs one operation. The error says whether the transaction can go on.
    #[inline]
    pub(in crate::worker) fn run_operation(
        &mut self,
        slot: u32,
        index: u16,
        operation: &OperationRef<'_>,
        binding: Option<Binding>,
    ) -> Result<Progress, (bool, Error)> {
        let partition = operation.hash.partition(self.cx.config.partitions);
        // The partition of a range write only selects the worker.
        self.cx.check_serving(partition).map_err(|error| (is_range_write(operation), error))?;
        let plan = match self.cx.plan(operation.table, operation.schema_version) {
            Ok(plan) => plan,
            Err(error) => self.plan_for_old_row(slot, operation).ok_or((true, error))?,
        };
        let schema = &*plan.schema;
        if !operation.key.is_empty() && !is_search(operation) {
            self.cx.sampler.note(self.cx.now, schema.id, partition, operation.key);
        }
        if plan.is_closed {
            self.check_closed(slot, schema, operation).map_err(|error| (true, error))?;
        }
        if let Some(progress) = self.participant.use_table(
            &mut self.cx,
            &mut self.write_sets,
            (slot, index),
            schema,
            operation,
            binding,
        )? {
            return Ok(progress);
        }
        if operation.kind == OperationKind::LockRange {
            if is_range_write(operation) {
                return self.write_range((slot, index), schema, operation, binding);
            }
            return match is_search(operation) {
                true => self.search_children((slot, index), schema, operation),
                false => self.lock_range(slot, index, schema, operation, binding),
            };
        }
        let local = self.participant.locals().get(slot).expect("it runs");
        let op = RowOperation::new((slot, index), local, (operation, binding), &plan, partition);
        if op.role == Role::ReadOnly
            && operation.writes()
            && let Some(refusal) = schema.refusal_to_write(&schema.name)
        {
            return Err((true, refusal));
        }
        self.run_on_row(&op).map_err(|error| (true, error))
    }

    /// The plan for a write of a whole row that still has dropped columns: one from a change stream, or the copy of a stored row.
    /// Unlike other requests of that version, it names no column.
    #[cold]
    fn plan_for_old_row(&self, slot: u32, operation: &OperationRef<'_>) -> Option<Rc<WritePlan>> {
        let (plan, options) =
            (self.cx.tables.plan(operation.table)?, self.participant.locals().get(slot)?.options());
        let is_whole = is_verbatim_write(options, operation) || plan.is_internal && operation.writes();
        (is_whole && (1..plan.oldest_version).contains(&operation.schema_version)).then(|| plan.clone())
    }

    #[inline]
    fn run_on_row(&mut self, op: &RowOperation<'_>) -> Result<Progress, Error> {
        // 1. Lock.
        let locked = match self.lock_row(op)? {
            Ok(locked) => locked,
            Err(progress) => return Ok(progress),
        };
        if is_command(op.operation) && !op.is_verbatim {
            // A Redis command can change many rows, and takes the remaining steps for all of them.
            return self.run_command((op.slot, op.index), op.operation, &op.key, locked.lock);
        }

        // 2. Evaluate.
        let (mut body, mut skeleton) = (std::mem::take(&mut self.cx.scratch), Vec::new());
        body.clear();
        let mut results = std::mem::take(self.participant.results_mut(op.slot));
        let frame = results.len();
        let before = self.row_before(op, locked, &mut skeleton);
        let action = self.evaluate_row(op, locked, &before, &mut body, &mut results);
        let former_key = self.committed_key(op, &before, action, &body);
        let change = Evaluated { action, body: &body, replaced: before.size, former_key };

        // 3. Check, and derive follow-ups.
        let mut follow_ups = match action {
            Ok(Action::Put { .. } | Action::Delete)
                if op.plan.rules.is_some()
                    && let Err(error) = self.check_rules(op, before.row.as_ref(), &change) =>
            {
                Err(error)
            }
            Ok(Action::Put { .. } | Action::Delete) if !op.plan.is_plain => {
                self.check_and_derive(op, before.row.as_ref(), &change)
            }
            Ok(Action::Nothing) if op.enters => self.derive_backfill(op, before.row.as_ref()),
            _ => Ok(Vec::new()),
        };

        // 4. Make way.
        let barring = self.ranges_in_the_way(op, locked, before.row.as_ref(), &change);
        let bytes = change.replaced.map_or(0, |(bytes, _)| bytes) + self.cx.expressions.take_cost();
        self.cx.pacing.charge((bytes / BYTES_PER_UNIT) as u64);
        let way = self.make_way_for(op, locked, &change, &barring, &mut follow_ups);
        if way.is_err() {
            results.truncate(frame);
        }
        *self.participant.results_mut(op.slot) = results;

        // 5. Stage.
        let progress = match way {
            Ok(stamp) => self.stage(op, locked, &change, follow_ups, stamp).map(|()| Progress::Done),
            Err(progress) => Ok(progress),
        };
        self.cx.scratch = body;
        progress
    }

    /// Takes the weakest lock that an operation needs, or returns how it goes on without one.
    #[inline]
    fn lock_row(&mut self, op: &RowOperation<'_>) -> Result<Result<Locked, Progress>, Error> {
        let &RowOperation { slot, index, operation, binding, ref key, mode, .. } = op;
        #[cfg(feature = "mutations")]
        let mode = mode.filter(|&mode| {
            mode == Mode::Exclusive || !self.cx.mutated(crate::mutation::Mutation::SkipReadLocks)
        });
        let is_futile = op.role == Role::Ordinary
            && !op.is_verbatim
            && !is_command(operation)
            && self.is_futile(slot, operation, key, binding.is_some());
        let mode = match binding.zip(mode) {
            _ if is_futile => Some(Mode::Shared),
            Some(asked) if asked.0.intent != Intent::Any && !operation.writes() => {
                self.mode_for((slot, index), (&op.plan.schema, operation), key, asked)
            }
            _ => mode,
        };
        let lock = match mode {
            Some(mode) => match self.lock(slot, index, key, mode)? {
                Ok(lock) => Some(lock),
                Err(progress) => return Ok(Err(progress)),
            },
            None => {
                if let Some((lock, holder)) = self.participant.undecided(&self.cx, &self.write_sets, key) {
                    return Ok(Err(Progress::Waits(self.participant.await_end(
                        &mut self.cx,
                        &mut self.write_sets,
                        slot,
                        vec![Blocker::Lock(lock, holder)],
                    ))));
                }
                self.participant
                    .locks()
                    .find(key)
                    .filter(|&lock| self.participant.locks().exclusive(lock).map(|h| h.0) == Some(slot))
            }
        };
        if let (Some(lock), Some(Mode::Shared)) = (lock, mode) {
            self.participant.admit_futile_waiters(&mut self.cx, lock, &op.plan.schema, key);
        }
        Ok(Ok(Locked { lock, mode, is_futile }))
    }

    /// The transaction's own version of the row, or else the committed one.
    #[inline]
    fn row_before<'a>(
        &'a self,
        op: &RowOperation<'a>,
        locked: Locked,
        skeleton: &'a mut Vec<u8>,
    ) -> Before<'a> {
        let (LockKey { table, partition, tag, key }, schema) = (op.key, &*op.plan.schema);
        if let Some(pending) = locked.lock.and_then(|lock| self.participant.locks().pending(lock)) {
            let here =
                self.participant.locals().get(op.slot).and_then(|local| local.partitions.get(partition));
            let row = here.expect("it has written there").pending_row(pending, schema, key);
            let size = row.as_ref().map(|row| (row.row.body().len(), row.expiry));
            return Before { row, is_pending: true, size };
        }
        let stored = match op.operation.kind {
            OperationKind::Read => self.cx.store.read(table, partition, tag, key),
            _ => self.cx.store.row(table, partition, tag, key),
        };
        let Some(stored) = stored else { return Before { row: None, is_pending: false, size: None } };
        // The row has been fetched, unless its skeleton suffices for this operation.
        let row = CurrentRow::stored(schema, self.cx.store.or_fetched(stored).indexed(skeleton));
        Before { size: Some((stored.body_length(), row.expiry)), row: Some(row), is_pending: false }
    }

    /// Builds the new row in `body`, and appends the operation's position and result to `results`.
    #[inline]
    fn evaluate_row(
        &self,
        op: &RowOperation<'_>,
        locked: Locked,
        before: &Before<'_>,
        body: &mut Vec<u8>,
        results: &mut Vec<u8>,
    ) -> Result<Action, Refusal> {
        let (schema, operation) = (&*op.plan.schema, op.operation);
        results.put_u16(op.index);
        results.put_u32(0);
        let start = results.len();
        let action = match op.is_verbatim {
            true => evaluate_verbatim(schema, operation, before.row.is_some(), body, results),
            false => evaluate_with(
                &self.cx.expressions,
                schema,
                operation,
                before.row.as_ref(),
                self.cx.time,
                body,
                results,
            ),
        };
        let length = (results.len() - start) as u32;
        results[start - size_of::<u32>()..start].copy_from_slice(&length.to_le_bytes());
        let is_noop =
            || locked.is_futile || op.role != Role::Ordinary && is_noop_update(operation, &results[start..]);
        if action.is_ok() && is_noop() { Ok(Action::Nothing) } else { action }
    }

    /// The spelling of the key that the write loses, if any. Only a transaction's last write of a key is logged, so the stream knows
    /// the key as it was committed.
    #[inline]
    fn committed_key(
        &self,
        op: &RowOperation<'_>,
        before: &Before<'_>,
        action: Result<Action, Refusal>,
        body: &[u8],
    ) -> Vec<u8> {
        let new = match action {
            Ok(Action::Put { .. }) if op.plan.has_collated_key => Some((op.version, body)),
            Ok(Action::Delete) => None,
            _ => return Vec::new(),
        };
        let LockKey { table, partition, tag, key } = op.key;
        match before.is_pending.then(|| self.cx.store.row(table, partition, tag, key)) {
            Some(Some(row)) => former_key(
                op.plan,
                Some(&CurrentRow::stored(&op.plan.schema, row.indexed(&mut Vec::new()))),
                new,
            ),
            Some(None) if new.is_some() => Vec::new(),
            _ => former_key(op.plan, before.row.as_ref(), new),
        }
    }

    fn check_rules(
        &self,
        op: &RowOperation<'_>,
        before: Option<&CurrentRow<'_>>,
        change: &Evaluated<'_>,
    ) -> Result<(), Error> {
        let options = self.participant.locals().get(op.slot).expect("it runs").options();
        let after = (change.action != Ok(Action::Delete)).then_some(change.body);
        op.plan.check_rules(&self.cx, (op.operation, op.binding), options, (before, after))
    }

    /// Checks a write that puts or deletes a row, and encodes its follow-ups. The order decides which of several errors is reported.
    fn check_and_derive(
        &self,
        op: &RowOperation<'_>,
        before: Option<&CurrentRow<'_>>,
        change: &Evaluated<'_>,
    ) -> Result<Vec<u8>, Error> {
        let (plan, schema, mut follow_ups) = (op.plan, &*op.plan.schema, Vec::new());
        let live = before.filter(|row| row.is_live(self.cx.time));
        let expiry = if let Ok(Action::Put { expiry }) = change.action { Some(expiry) } else { None };
        let after = expiry.map(|_| RowRef::new(schema, op.version, op.key.key, change.body)).transpose()?;
        let entered = live;
        #[cfg(feature = "mutations")]
        let entered = entered.filter(|_| !self.cx.mutated(crate::mutation::Mutation::ForgetOldEntries));
        // SQL tests its rows itself, also by conditions that data nodes cannot evaluate.
        let is_of_sql = is_of_sql(op.binding);
        if let (Some(limits), Some(after)) = (&plan.mysql_limits, &after) {
            limits.admit(after, is_of_sql)?;
        }
        if op.is_verbatim {
            self.derive_copies(op, entered, after, &mut follow_ups);
            return Ok(follow_ups);
        }
        let options = self.participant.locals().get(op.slot).expect("it runs").options();

        if plan.has_generated_columns && after.is_some() && !options.applies_sql_rules {
            let text = format!(
                "table `{}` has generated columns, so only SQL can insert or update its rows",
                schema.name
            );
            return Err(Error::new(ErrorCode::NotSupported, text));
        }
        // Entries and copies would go at another time than their row: each worker has its own idea of the time.
        if (plan.has_entry_tables || plan.copies.is_some()) && expiry.is_some_and(|expiry| expiry.0 != 0) {
            let has = match plan.has_entry_tables {
                true if schema.has_unique() => "has a unique index",
                true => "has a global index",
                false => "is fully replicated",
            };
            let text = format!("table `{}` {has}, so its rows cannot expire", schema.name);
            return Err(Error::new(ErrorCode::NotSupported, text));
        }
        if plan.has_entry_tables {
            entry_changes(schema, op.index, entered.map(|row| &row.row), after.as_ref(), &mut follow_ups)
                .map_err(|refusal| op.refusal(refusal))?;
        }
        self.derive_copies(op, entered, after, &mut follow_ups);
        if plan.has_large_values {
            let before = before.map(|row| &row.row);
            #[cfg(feature = "mutations")]
            let before = before.filter(|_| !self.cx.mutated(crate::mutation::Mutation::KeepParts));
            follow_references(schema, op.index, before, after.as_ref().zip(expiry), &mut follow_ups)?;
        }
        let live = live.map(|row| &row.row);
        if let Some((after, expiry)) = after.as_ref().zip(expiry) {
            let checked_at =
                op.binding.filter(|binding| binding.intent == Intent::Checked).map(|binding| binding.catalog);
            if let Some(catalog) = checked_at {
                self.cx.tables.changes().check_constraints_unchanged(schema.id, catalog)?;
            }
            plan.checks.admit(after, live, expiry, checked_at.is_some())?;
            if let Some(purged) = plan.purged_rows.as_ref().filter(|_| !is_of_sql) {
                purged.admit(after, live)?;
            }
        }
        if plan.has_foreign_keys && !options.skips_foreign_keys {
            key_changes(schema, (op.index, op.operation), live, after.as_ref(), &mut follow_ups)?;
        }
        Ok(follow_ups)
    }

    /// Appends the changes of the copies that other node groups have of the row.
    #[inline]
    fn derive_copies(
        &self,
        op: &RowOperation<'_>,
        before: Option<&CurrentRow<'_>>,
        after: Option<RowRef<'_>>,
        follow_ups: &mut Vec<u8>,
    ) {
        #[cfg(feature = "mutations")]
        if before.is_some()
            && after.is_some()
            && self.cx.mutated(crate::mutation::Mutation::SkipCopiesAtUpdate)
        {
            return;
        }
        if let Some(copies) = op.plan.copies.filter(|_| self.cx.membership.groups().are_several()) {
            let before = before.map(|row| (row.schema_version, row.row));
            copy_changes(copies, op.index, before, after.map(|row| (op.version, row)), follow_ups);
        }
    }

    /// The follow-ups that give an existing row its copies and its entries in unique indexes.
    fn derive_backfill(&self, op: &RowOperation<'_>, row: Option<&CurrentRow<'_>>) -> Result<Vec<u8>, Error> {
        let mut follow_ups = Vec::new();
        if let Some(copies) =
            op.plan.copies.filter(|_| self.coordinator.entering().fills_copies_of(op.key.table))
        {
            copy_changes(
                copies,
                op.index,
                None,
                row.map(|row| (row.schema_version, row.row)),
                &mut follow_ups,
            );
        }
        entry_changes(&op.plan.schema, op.index, None, row.map(|row| &row.row), &mut follow_ups)
            .map_err(|refusal| op.refusal(refusal))?;
        Ok(follow_ups)
    }

    /// The range locks of others that contain the row, as it was or as it becomes.
    #[inline]
    fn ranges_in_the_way(
        &self,
        op: &RowOperation<'_>,
        locked: Locked,
        before: Option<&CurrentRow<'_>>,
        change: &Evaluated<'_>,
    ) -> Vec<RangeId> {
        if self.participant.ranges().is_empty() {
            return Vec::new();
        }
        let (schema, before) = (&*op.plan.schema, before.map(|row| row.row));
        let writes = matches!(change.action, Ok(Action::Put { .. } | Action::Delete));
        #[cfg(feature = "mutations")]
        let writes =
            writes && (before.is_some() || !self.cx.mutated(crate::mutation::Mutation::InsertIntoRanges));
        let versions: SmallVec<[RowRef<'_>; 2]> = if writes {
            let after = matches!(change.action, Ok(Action::Put { .. }))
                .then(|| RowRef::new(schema, op.version, op.key.key, change.body).expect("just built"));
            before.into_iter().chain(after).collect()
        } else if locked.mode == Some(Mode::Exclusive) && !op.enters {
            // A row that is locked exclusively conflicts like a written one, so that its update never has to wait.
            before.into_iter().flat_map(|row| [row; 2]).collect()
        } else {
            return Vec::new();
        };
        self.participant.barring(op.slot, schema, op.key.partition, &versions)
    }

    /// Returns the locked stamp of the row if it needs one, or else how an operation goes on that cannot be staged yet. An error
    /// replaces the follow-ups, and counts only if nothing holds the operation up.
    #[inline]
    fn make_way_for(
        &mut self,
        op: &RowOperation<'_>,
        locked: Locked,
        change: &Evaluated<'_>,
        barring: &[RangeId],
        follow_ups: &mut Result<Vec<u8>, Error>,
    ) -> Result<Option<LockedStamp>, Progress> {
        let (action, mut way) = (change.action, Ok(None));
        if let Some(lock) = locked.lock.filter(|_| self.participant.has_any_range_locks()) {
            let has_body = matches!(action, Ok(Action::Put { .. })) && op.version == op.plan.version;
            let held_up = self.participant.make_way(
                &mut self.cx,
                &mut self.write_sets,
                op.slot,
                &op.plan.schema,
                barring,
                (lock, has_body.then_some(change.body)),
            );
            way = held_up.map_or(Ok(None), Err);
        }
        if op.role != Role::Ordinary && way.is_ok() && action.is_ok_and(|action| action != Action::Nothing) {
            match self.lock_stamp(op.slot, op.index, op.role, &op.key) {
                Ok(stamp) => way = stamp,
                Err(error) => *follow_ups = Err(error),
            }
        }
        if let Some(binding) = op.binding {
            let is_child = binding.intent == Intent::Reference && action.is_ok();
            if is_child {
                *follow_ups = Err(Error::new(ErrorCode::RowIsReferenced, "a child row refers to the key"));
            }
            // The operation fails once it is sent alone, when no earlier one waits and no later one has a lock.
            if (is_child || action.is_err_and(|refusal| refusal.code == ResultCode::AlreadyExists))
                && self
                    .participant
                    .locals()
                    .get(op.slot)
                    .and_then(|local| local.statement.as_ref())
                    .expect("it runs")
                    .tentative
            {
                return Err(Progress::Conflict(None));
            }
        }
        way
    }

    /// Adds an operation's follow-ups, its new row and its stamp to the transaction.
    #[inline]
    fn stage(
        &mut self,
        op: &RowOperation<'_>,
        locked: Locked,
        change: &Evaluated<'_>,
        follow_ups: Result<Vec<u8>, Error>,
        stamp: Option<LockedStamp>,
    ) -> Result<(), Error> {
        let (slot, LockKey { table, partition, tag, key }) = (op.slot, op.key);
        if locked.mode == Some(Mode::Exclusive) {
            self.participant.note_exclusive(slot, table);
        }
        let follow_ups = follow_ups?;
        if !follow_ups.is_empty() {
            self.participant.add_follow_ups(slot, follow_ups);
        }
        let row = match change.action {
            Ok(Action::Put { expiry }) => Some((expiry, change.body)),
            Ok(Action::Delete) => None,
            Ok(Action::Nothing) => return Ok(()),
            Err(_) if op.answers_refusals => return Ok(()),
            // That a row is not there is what a read was to find out.
            Err(refusal) if !op.operation.writes() && refusal.code == ResultCode::NotFound => return Ok(()),
            Err(refusal) => return Err(op.refusal(refusal)),
        };
        let lock = locked.lock.unwrap_or_else(|| panic!("a write without a lock: {:?}", op.operation));
        if row.is_some() && change.replaced.is_none() && self.cx.store.is_crowded(table, partition, tag) {
            let row = self.cx.row_text(&op.key);
            let text = format!("{row}: limit reached: {TAG_ROWS_MAX} other keys have the same hash");
            return Err(Error::new(ErrorCode::TooMany, text));
        }
        let grows = row.is_some_and(|(expiry, body)| may_grow((body.len(), expiry), change.replaced));
        let notes = Notes {
            key_values: &change.former_key,
            ..stamp.as_ref().map(|stamp| stamp.notes).unwrap_or_default()
        };
        let image = Image { table, schema_version: op.version as u16, tag, key, row };
        self.pend(slot, lock, image.schema_version, row, notes, grows)?;
        stamp.map_or(Ok(()), |stamp| {
            self.pend_stamp(slot, &stamp, &op.plan.schema, &RowChange { image, notes })
        })
    }

    /// Adds a pending version to a locked key. `grows` is whether the row may need more memory than the one that it replaces.
    pub(in crate::worker) fn pend(
        &mut self,
        slot: u32,
        lock: LockId,
        schema_version: u16,
        row: Option<(ClusterTime, &[u8])>,
        notes: Notes<'_>,
        grows: bool,
    ) -> Result<(), Error> {
        let key = self.participant.locks().key(lock);
        let local = self.participant.locals().get(slot).expect("it runs");
        let is_head = self.redis.has_heads(key.table);
        let events =
            is_head.then(|| carried_events(&self.participant, slot, lock, notes.key_values)).flatten();
        let notes = events.as_ref().map_or(notes, |key_values| Notes { key_values, ..notes });
        let noted = with_before_image(&self.cx, &key, notes);
        let notes = noted.as_ref().map_or(notes, |key_values| Notes { key_values, ..notes });
        let bytes =
            Image::HEADER_BYTES + key.key.len() + row.map_or(0, |(_, body)| body.len()) + notes.bytes();
        if local.partitions.get(key.partition).map_or(0, |here| here.images.len()) + bytes
            > TRANSACTION_BYTES_MAX
        {
            let text =
                format!("the transaction writes more than {TRANSACTION_BYTES_MAX} bytes in one partition");
            return Err(Error::new(ErrorCode::TooLarge, text));
        }
        let index_units =
            grows.then(|| self.cx.tables.plan(key.table).map_or(0, |plan| plan.index_units_for(bytes)));
        if let Some(row) = row {
            let kept = |link| self.cx.links.get(link).map_or(0, |link| link.kept_bytes());
            let mut replicas = self.cx.partitions[key.partition].replicas(Part::Gets);
            if let Some(kept) =
                replicas.find_map(|link| Some(kept(link)).filter(|&kept| kept > LINK_BYTES_MAX))
            {
                let text = format!("a replica of partition {} is {kept} bytes behind", key.partition);
                return Err(Error::new(ErrorCode::Overloaded, text));
            }
            if self.cold.lacks_space() {
                self.cold.check_space(&self.cx, key.table, key.partition, grows)?;
            }
            self.check_transaction_memory(local, bytes)?;
            if let Some(index_units) = index_units {
                self.check_memory(&key, row, bytes + super::index_bytes(index_units), local)?;
            }
        }
        self.participant.add_pending(
            &mut self.cx,
            slot,
            lock,
            (schema_version, row),
            notes,
            (bytes, index_units),
        );
        if is_head {
            let LockKey { table, partition, tag, key } = self.participant.locks().key(lock);
            let key = SmallVec::<[u8; 64]>::from_slice(key);
            self.redis.note_head_write(
                &mut self.cx,
                Place { table, partition, tag },
                &key,
                row.map(|(_, body)| body),
            );
        }
        Ok(())
    }

    /// Refuses an operation on a closed table if it takes a lock. Its client repeats it when the catalog has changed.
    #[cold]
    pub(in crate::worker) fn check_closed(
        &self,
        slot: u32,
        schema: &Schema,
        operation: &OperationRef<'_>,
    ) -> Result<(), Error> {
        let statement =
            self.participant.locals().get(slot).and_then(|local| local.statement.as_ref()).expect("it runs");
        if operation.kind == OperationKind::Read && lock_mode(operation, statement.serializable).is_none() {
            return Ok(());
        }
        Err(Error::new(
            ErrorCode::StaleSchema,
            format!("table `{}` is being changed by ALTER TABLE", schema.name),
        ))
    }
}
