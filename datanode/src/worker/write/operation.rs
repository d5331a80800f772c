//! Runs one operation of a statement.

use smallvec::SmallVec;
use twofold_proto::{
    change::{Notes, RowChange},
    copies::copy_changes,
    error::{Error, ErrorCode},
    ids::TableId,
    limits::{LINK_BYTES_MAX, TRANSACTION_BYTES_MAX},
    message::Image,
    metadata_lock::{Binding, Intent},
    operation::{OperationKind, OperationRef},
    replication::{Role, read_only},
    reply::PLAIN_RESULT_BYTES,
    result::ResultCode,
    row::RowRef,
    schema::Schema,
    time::ClusterTime,
    unique::entry_changes,
    wire::Writer,
};
use twofold_redis::operation::is_command;
use twofold_storage::{
    evaluate::{Action, CurrentRow, evaluate, evaluate_verbatim},
    fragment::row_tag,
    lock::{LockId, LockKey, Mode},
    store::{Place, TAG_ROWS_MAX},
};

use super::{constraints::key_changes, large::follow_references, memory::may_grow, stamps::is_noop_update};
use crate::worker::{
    Worker,
    context::BYTES_PER_UNIT,
    participant::{Blocker, PendingWrite, Progress, is_search, lock_mode},
    replica::Part,
};

impl Worker {
    /// Refuses an operation on a closed table if it takes a lock. Its client repeats it when the catalog has changed.
    #[cold]
    pub(in crate::worker) fn check_closed(
        &self,
        slot: u32,
        schema: &Schema,
        operation: &OperationRef<'_>,
    ) -> Result<(), Error> {
        let statement = self.locals.get(slot).and_then(|local| local.statement.as_ref()).expect("it runs");
        if operation.kind == OperationKind::Read && lock_mode(operation, statement.serializable).is_none() {
            return Ok(());
        }
        Err(Error::new(
            ErrorCode::StaleSchema,
            format!("table `{}` is being replaced by ALTER TABLE", schema.name),
        ))
    }

    /// Runs one operation. The error says whether the transaction can go on.
    pub(in crate::worker) fn run_operation(
        &mut self,
        slot: u32,
        index: u16,
        operation: &OperationRef<'_>,
        binding: Option<Binding>,
    ) -> Result<Progress, (bool, Error)> {
        let partition = operation.hash.partition(self.config.partitions);
        self.check_serving(partition).map_err(|error| (false, error))?;
        let schema = self.schema(operation.table, operation.schema_version).map_err(|error| (true, error))?;
        if schema.is_closed() {
            self.check_closed(slot, &schema, operation).map_err(|error| (true, error))?;
        }
        if let Some(progress) = self.use_table((slot, index), &schema, operation, binding)? {
            return Ok(progress);
        }
        if operation.kind == OperationKind::LockRange {
            return match is_search(operation) {
                true => self.search_children(slot, index, &schema, operation),
                false => self.lock_range(slot, index, &schema, operation, binding),
            };
        }
        let local = self.locals.get_mut(slot).expect("it runs");
        let statement = local.statement.as_ref().expect("it runs");
        let (serializable, enters) = (statement.serializable, statement.enters);
        let is_verbatim =
            local.options().is_verbatim && operation.writes() && operation.kind != OperationKind::Update;
        let (role, version) = if is_verbatim {
            (Role::Ordinary, operation.schema_version)
        } else {
            (schema.role(), schema.version)
        };
        if role == Role::ReadOnly && operation.writes() {
            return Err((true, read_only(&format!("table `{}`", schema.name))));
        }
        let mode = lock_mode(operation, serializable);
        #[cfg(feature = "mutations")]
        let mode = mode.filter(|&mode| {
            mode == Mode::Exclusive || !self.mutated(crate::mutation::Mutation::SkipReadLocks)
        });
        let key = LockKey {
            table: operation.table,
            partition,
            tag: row_tag(&schema, &operation.hash, operation.key),
            key: operation.key,
        };
        let is_futile = role == Role::Ordinary
            && !is_verbatim
            && !is_command(operation)
            && self.is_futile(slot, operation, &key, binding.is_some());
        let mode = match binding.zip(mode) {
            _ if is_futile => Some(Mode::Shared),
            Some(asked) if asked.0.intent != Intent::Any && !operation.writes() => {
                self.mode_for((slot, index), (&schema, operation), &key, asked)
            }
            _ => mode,
        };
        let lock = match mode {
            Some(mode) => match self.lock(slot, index, &key, mode).map_err(|error| (true, error))? {
                Ok(lock) => Some(lock),
                Err(progress) => return Ok(progress),
            },
            None => {
                if let Some((lock, holder)) = self.undecided(&key) {
                    return Ok(Progress::Waits(self.await_end(slot, vec![Blocker::Lock(lock, holder)])));
                }
                self.locks.find(&key).filter(|&lock| self.locks.exclusive(lock).map(|h| h.0) == Some(slot))
            }
        };
        if let (Some(lock), Some(Mode::Shared)) = (lock, mode) {
            self.admit_futile_waiters(lock, &schema, &key);
        }
        if is_command(operation) && !is_verbatim {
            return self.run_command((slot, index), operation, &key, lock).map_err(|error| (true, error));
        }
        let pending = lock.and_then(|lock| self.locks.pending(lock));
        #[cfg(feature = "mutations")]
        let forgets = self.mutated(crate::mutation::Mutation::ForgetOldEntries);
        #[cfg(not(feature = "mutations"))]
        let forgets = false;
        #[cfg(feature = "mutations")]
        let inserts_look = !self.mutated(crate::mutation::Mutation::InsertIntoRanges);
        #[cfg(not(feature = "mutations"))]
        let inserts_look = true;
        let mut new_body = std::mem::take(&mut self.scratch);
        new_body.clear();
        let local = self.locals.get_mut(slot).expect("it runs");
        let mut results = std::mem::take(&mut local.statement.as_mut().expect("it runs").results);
        let frame = results.len();
        results.put_u16(index);
        results.put_u32(0);
        let start = results.len();
        let local = self.locals.get(slot).expect("it runs");
        let (mut skeleton, mut stored_bytes) = (Vec::new(), None);
        let current = match pending {
            Some(pending) => local.partitions.get(partition).expect("it has written there").pending_row(
                pending,
                &schema,
                operation.key,
            ),
            None => {
                let row = match operation.kind {
                    OperationKind::Read => self.store.read(key.table, partition, key.tag, key.key),
                    _ => self.store.row(key.table, partition, key.tag, key.key),
                };
                stored_bytes = row.map(|row| row.body_length());
                // The row has been fetched, unless its skeleton suffices for this operation.
                row.map(|row| CurrentRow::stored(&schema, self.store.or_fetched(row).indexed(&mut skeleton)))
            }
        };
        let mut action = match is_verbatim {
            true => evaluate_verbatim(&schema, operation, current.is_some(), &mut new_body, &mut results),
            false => evaluate(&schema, operation, current.as_ref(), self.time, &mut new_body, &mut results),
        };
        if action.is_ok()
            && (is_futile || role != Role::Ordinary && is_noop_update(operation, &results[start..]))
        {
            action = Ok(Action::Nothing);
        }
        // Only a transaction's last write of a key is logged, so the stream knows the key as it was committed.
        let former_key = |new: Option<(u32, &[u8])>| match pending
            .map(|_| self.store.row(key.table, partition, key.tag, key.key))
        {
            Some(Some(row)) => {
                self.former_key(Some(&CurrentRow::stored(&schema, row.indexed(&mut Vec::new()))), new)
            }
            Some(None) if new.is_some() => Vec::new(),
            _ => self.former_key(current.as_ref(), new),
        };
        let former_key = match action {
            Ok(Action::Put { .. }) if schema.has_collated_key() => former_key(Some((version, &new_body))),
            Ok(Action::Delete) => former_key(None),
            _ => Vec::new(),
        };
        let is_new = current.is_none();
        let replaced = current
            .as_ref()
            .map(|current| (stored_bytes.unwrap_or(current.row.body().len()), current.expiry));
        self.pacing.charge((replaced.map_or(0, |(bytes, _)| bytes) / BYTES_PER_UNIT) as u64);
        let barring = match &action {
            Ok(Action::Put { .. } | Action::Delete)
                if !self.ranges.is_empty() && (inserts_look || !is_new) =>
            {
                let after = matches!(action, Ok(Action::Put { .. }));
                let after = after.then(|| RowRef::new(&schema, version, operation.key, &new_body));
                let after = after.transpose().expect("just built");
                let versions: SmallVec<[RowRef<'_>; 2]> =
                    current.iter().map(|current| current.row).chain(after).collect();
                self.barring(slot, &schema, partition, &versions)
            }
            _ if !self.ranges.is_empty() && mode == Some(Mode::Exclusive) && !enters => {
                // A row that is locked exclusively conflicts like a written one, so that its update never has to wait.
                let locked = current.as_ref().filter(|_| self.locks.is_in_arrival_order());
                self.barring(
                    slot,
                    &schema,
                    partition,
                    locked.map(|current| [current.row; 2]).as_slice().as_flattened(),
                )
            }
            _ => Vec::new(),
        };
        let mut entries = match &action {
            Ok(Action::Nothing) if enters => {
                let mut entries = Vec::new();
                if let Some(copies) = schema.copies.filter(|_| self.entering.fills_copies_of(schema.id)) {
                    copy_changes(
                        copies,
                        index,
                        None,
                        current.map(|row| (row.schema_version, row.row)),
                        &mut entries,
                    );
                }
                let row = current.as_ref().map(|current| &current.row);
                entry_changes(&schema, index, None, row, &mut entries)
                    .map(|()| entries)
                    .map_err(|refusal| refusal.error(&schema, Some(operation.key)))
            }
            Ok(action) if schema.is_followed() && *action != Action::Nothing => {
                let live = |row: &&CurrentRow<'_>| row.is_live(self.time) && !forgets;
                let before = current.as_ref().filter(live);
                let copies = schema.copies.filter(|_| self.groups.are_several());
                #[cfg(feature = "mutations")]
                let copies = copies.filter(|_| {
                    let updates = before.is_some() && *action != Action::Delete;
                    !updates || self.mutation != Some(crate::mutation::Mutation::SkipCopiesAtUpdate)
                });
                match is_verbatim {
                    true => Ok(verbatim_copies(
                        &schema,
                        index,
                        operation,
                        before,
                        (*action != Action::Delete).then_some(&new_body),
                        copies,
                    )),
                    false => entries_of(&schema, index, operation, *action, before, &new_body, copies),
                }
            }
            _ => Ok(Vec::new()),
        };
        if schema.owns_parts()
            && !is_verbatim
            && let (Ok(action @ (Action::Put { .. } | Action::Delete)), Ok(changes)) = (action, &mut entries)
        {
            let after = RowRef::new(&schema, schema.version, operation.key, &new_body);
            let after = if let Action::Put { expiry } = action {
                after.as_ref().ok().zip(Some(expiry))
            } else {
                None
            };
            let before = current.as_ref().map(|current| &current.row);
            #[cfg(feature = "mutations")]
            let before = before.filter(|_| self.mutation != Some(crate::mutation::Mutation::KeepParts));
            if let Err(error) = follow_references(&schema, index, before, after, changes) {
                entries = Err(error);
            }
        }
        if matches!(action, Ok(Action::Put { .. }))
            && self.generated.contains(&schema.id)
            && !(is_verbatim || local.options().maintains_generated)
        {
            let text = format!(
                "table `{}` has generated columns, so only SQL can insert or update its rows",
                schema.name
            );
            entries = Err(Error::new(ErrorCode::NotSupported, text));
        }
        if schema.resolved_constraints().is_some()
            && !is_verbatim
            && let (Ok(action @ (Action::Put { .. } | Action::Delete)), Ok(changes)) = (action, &mut entries)
        {
            let before = current.as_ref().filter(|row| row.is_live(self.time)).map(|current| &current.row);
            let mut after = None;
            let mut checked = Ok(());
            if let Action::Put { expiry } = action {
                let row = RowRef::new(&schema, schema.version, operation.key, &new_body).expect("just built");
                checked = self.checks.admit(after.insert(row), before, expiry);
            }
            if checked.is_ok() && !local.options().skips_foreign_keys {
                checked = key_changes(&schema, (index, operation), before, after.as_ref(), changes)
                    .map_err(Error::from);
            }
            entries = checked.and(entries);
        }
        let (mut held_up, mut stamp) = (None, None);
        if let Some(lock) = lock.filter(|_| !self.ranges.is_empty() || !self.lock_waits.barred.is_empty()) {
            let has_body = matches!(action, Ok(Action::Put { .. })) && version == schema.version;
            held_up = self.make_way(slot, &schema, &barring, (lock, has_body.then_some(&new_body[..])));
        }
        if role != Role::Ordinary && held_up.is_none() && action.is_ok_and(|action| action != Action::Nothing)
        {
            match self.lock_stamp(slot, index, role, &key) {
                Ok(Ok(locked)) => stamp = locked,
                Ok(Err(progress)) => held_up = Some(progress),
                Err(error) => entries = Err(error),
            }
        }
        if let Some(binding) = binding {
            let is_child = binding.intent == Intent::Reference && action.is_ok();
            if is_child {
                entries = Err(Error::new(ErrorCode::RowIsReferenced, "a child row refers to the key"));
            }
            // The operation fails once it is sent alone, when no earlier one waits and no later one has a lock.
            if (is_child || action.is_err_and(|refusal| refusal.code == ResultCode::AlreadyExists))
                && self
                    .locals
                    .get(slot)
                    .and_then(|local| local.statement.as_ref())
                    .expect("it runs")
                    .tentative
            {
                held_up = Some(Progress::Conflict);
            }
        }
        if let Some(progress) = held_up {
            results.truncate(frame);
            self.locals.get_mut(slot).expect("it runs").statement.as_mut().expect("it runs").results =
                results;
            self.scratch = new_body;
            return Ok(progress);
        }
        let length = (results.len() - start) as u32;
        results[frame + 2..start].copy_from_slice(&length.to_le_bytes());
        let local = self.locals.get_mut(slot).expect("it runs");
        let independent = local.is_independent();
        if !independent && mode == Some(Mode::Exclusive) && !local.tables.contains(&key.table) {
            local.tables.push(key.table);
        }
        let statement = local.statement.as_mut().expect("it runs");
        statement.results = results;
        let answers_refusals = statement.alone || independent;
        let entries = match entries {
            Ok(entries) => entries,
            Err(error) => {
                self.scratch = new_body;
                return Err((true, error));
            }
        };
        if !entries.is_empty() {
            statement.entries.get_or_insert_default().0.extend(entries);
        }
        let done = match (action, lock) {
            (Ok(Action::Put { .. }), Some(_))
                if is_new && self.store.is_crowded(operation.table, partition, key.tag) =>
            {
                let row = self.row_text(&key);
                let text = format!("{row}: limit reached: {TAG_ROWS_MAX} other keys have the same hash");
                Err((true, Error::new(ErrorCode::TooMany, text)))
            }
            (Ok(action @ (Action::Put { .. } | Action::Delete)), Some(lock)) => {
                let row =
                    if let Action::Put { expiry } = action { Some((expiry, &new_body[..])) } else { None };
                let grows = row.is_some_and(|(expiry, body)| may_grow((body.len(), expiry), replaced));
                let notes = Notes {
                    key_values: &former_key,
                    ..stamp.as_ref().map(|stamp| stamp.notes).unwrap_or_default()
                };
                let image = Image {
                    table: key.table,
                    schema_version: version as u16,
                    tag: key.tag,
                    key: key.key,
                    row,
                };
                self.pend(slot, lock, image.schema_version, row, notes, grows)
                    .and_then(|()| {
                        stamp.map_or(Ok(()), |stamp| {
                            self.pend_stamp(slot, &stamp, &schema, &RowChange { image, notes })
                        })
                    })
                    .map_err(|error| (true, error))
            }
            (Ok(Action::Nothing), _) => Ok(()),
            // The answer says what is wrong.
            (Err(_), _) if answers_refusals => Ok(()),
            // That a row is not there is what a read was to find out.
            (Err(refusal), _) if !operation.writes() && refusal.code == ResultCode::NotFound => Ok(()),
            (Err(refusal), _) => Err((true, refusal.error(&schema, Some(operation.key)))),
            (Ok(action), None) => panic!("{action:?} without a lock: {operation:?}"),
        };
        self.scratch = new_body;
        done.map(|()| Progress::Done)
    }

    /// Whether who writes a row of this table has to change others elsewhere: entries of unique indexes, built or not, copies, the
    /// parts of large values, or the other side of a foreign key.
    pub(in crate::worker) fn is_followed(&self, table: TableId) -> bool {
        let is_copied = |schema: &Schema| schema.copies.is_some() && self.groups.are_several();
        self.schemas.get(&table).is_some_and(|schema| {
            schema.has_unique()
                || schema.parts().is_some()
                || is_copied(schema)
                || schema.constraints().has_relations()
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
        let key = self.locks.key(lock);
        let local = self.locals.get(slot).expect("it runs");
        let bytes =
            Image::HEADER_BYTES + key.key.len() + row.map_or(0, |(_, body)| body.len()) + notes.bytes();
        if local.partitions.get(key.partition).map_or(0, |here| here.images.len()) + bytes
            > TRANSACTION_BYTES_MAX
        {
            let text =
                format!("the transaction writes more than {TRANSACTION_BYTES_MAX} bytes in one partition");
            return Err(Error::new(ErrorCode::TooLarge, text));
        }
        if let Some(row) = row {
            let kept = |link| self.links.get(link).map_or(0, |link| link.kept_bytes());
            let mut replicas = self.partitions[usize::from(key.partition.0)].replicas(Part::Gets);
            if let Some(kept) =
                replicas.find_map(|link| Some(kept(link)).filter(|&kept| kept > LINK_BYTES_MAX))
            {
                let text = format!("a replica of partition {} is {kept} bytes behind", key.partition);
                return Err(Error::new(ErrorCode::Overloaded, text));
            }
            if self.cold.space.exists() {
                self.check_space(key.table, key.partition, grows)?;
            }
            self.check_transaction_memory(local, bytes)?;
            if grows {
                self.check_memory(&key, row, bytes, local)?;
            }
        }
        let local = self.locals.get_mut(slot).expect("it runs");
        let here = local.partitions.get_mut(key.partition).expect("it has the lock");
        if here.images.capacity() == 0 {
            here.images = self.spare_images.take();
        }
        // The reply is appended to this buffer at Prepare, which should not copy a large row again. Growing by a quarter
        // keeps the real memory of a large transaction close to what is counted.
        if here.images.capacity() - here.images.len() < bytes + PLAIN_RESULT_BYTES {
            here.images.reserve_exact(bytes + PLAIN_RESULT_BYTES + here.images.len() / 4);
        }
        let from = here.images.len() as u32;
        let image = Image { table: key.table, schema_version, tag: key.tag, key: key.key, row };
        RowChange { image, notes }.encode(&mut here.images);
        let bytes = here.images.len() as u32 - from;
        let reserved = if grows { bytes } else { 0 };
        (here.bytes, here.reserved) = (here.bytes + bytes, here.reserved + reserved);
        (local.bytes, local.writes) = (local.bytes + bytes as usize, local.writes + 1);
        self.pending_bytes += bytes as usize;
        self.reserved_bytes += reserved as usize;
        let statement = local.statement.as_ref().map_or(0, |statement| statement.number);
        here.writes.push(PendingWrite {
            statement,
            lock,
            from,
            previous: self.locks.pending(lock),
            reserves: grows,
        });
        let is_head = self.redis.has_heads(key.table);
        self.locks.set_pending(lock, Some(here.writes.len() as u32 - 1));
        if is_head {
            let LockKey { table, partition, tag, key } = self.locks.key(lock);
            let key = SmallVec::<[u8; 64]>::from_slice(key);
            self.note_head_write(Place { table, partition, tag }, &key, row.map(|(_, body)| body));
        }
        Ok(())
    }
}

/// What an operation does to the entries of unique indexes, and to the copies in that table if there is one, encoded.
fn entries_of(
    schema: &Schema,
    index: u16,
    operation: &OperationRef<'_>,
    action: Action,
    before: Option<&CurrentRow<'_>>,
    new_body: &[u8],
    copies: Option<TableId>,
) -> Result<Vec<u8>, Error> {
    let after = match action {
        Action::Put { expiry } if expiry != ClusterTime(0) => {
            // Entries and copies would go at another time than their row: each worker has its own idea of the time.
            let has = if schema.has_unique() { "has a unique index" } else { "is fully replicated" };
            let text = format!("table `{}` {has}, so its rows cannot expire", schema.name);
            return Err(Error::new(ErrorCode::NotSupported, text));
        }
        Action::Put { .. } => Some(RowRef::new(schema, schema.version, operation.key, new_body)?),
        _ => None,
    };
    let mut entries = Vec::new();
    entry_changes(schema, index, before.map(|row| &row.row), after.as_ref(), &mut entries)
        .map_err(|refusal| refusal.error(schema, Some(operation.key)))?;
    if let Some(table) = copies {
        let before = before.map(|row| (row.schema_version, row.row));
        copy_changes(table, index, before, after.map(|row| (schema.version, row)), &mut entries);
    }
    Ok(entries)
}

/// Like [`entries_of`] for a verbatim write, whose sender writes the entries itself.
fn verbatim_copies(
    schema: &Schema,
    index: u16,
    operation: &OperationRef<'_>,
    before: Option<&CurrentRow<'_>>,
    new_body: Option<&[u8]>,
    copies: Option<TableId>,
) -> Vec<u8> {
    let (version, mut changes) = (operation.schema_version, Vec::new());
    if let Some(table) = copies {
        let after = new_body
            .map(|body| (version, RowRef::new(schema, version, operation.key, body).expect("just checked")));
        copy_changes(table, index, before.map(|row| (row.schema_version, row.row)), after, &mut changes);
    }
    changes
}
