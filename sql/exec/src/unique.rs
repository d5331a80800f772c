//! Unique indexes: rows by their entries, and what an INSERT does that meets other rows.

use std::{borrow::Cow, collections::BTreeSet};

use twofold_cluster_client::request::{End, Results};
use twofold_expr::{
    error::{SqlError, codes},
    expression::{Level, tree::Expr},
    value::Datum,
};
use twofold_proto::{
    catalog::{
        Index,
        schema::Schema,
        stored_program::TriggerEvent,
        unique::{Duplicate, LOOKUPS_AT_ONCE, ROW_COLUMN, encode_entry_key, entries_table, named_row},
    },
    error::{Error, ErrorCode},
    failure::Failure,
    ids::TableId,
    message::WhenLocked,
    operation::{Columns, LockMode, Operation, OperationKind, metadata_lock::Intent, result::ResultRef},
    row::{
        encode_row,
        value::{Value, ValueRef},
    },
    wire::Reader,
};
use twofold_sql_bind::{
    table::rows,
    tree::{BoundTable, Conflict, Insert},
};
use twofold_sql_plan::{
    access_path::{Held, stored_as},
    tally::Effect,
};

use super::{
    Env, LockUse, Route, Written,
    constraint::is_violation,
    duplicate_entry::duplicate_entry,
    insert_order::has_row,
    isolation::ReadMode,
    transaction::{duplicate, failed, lock_failed},
};

/// How often entries are looked up whose rows have others by the time that they are read.
const LOOKUPS_MAX: usize = 10;
/// How often an upsert looks for its conflicts. The last time, it keeps its keys while it waits for a range.
const PLACEMENTS_MAX: u32 = 3;

/// Primary keys, each with the entry that names it.
type NamedKeys = Vec<(Vec<u8>, Vec<u8>)>;
/// Rows, each after its primary key.
type KeyedRows = Vec<(Vec<u8>, Vec<Datum>)>;

/// The outcome of [`Env::insert_among`].
pub(super) enum Placement<'i> {
    /// The row was written or skipped.
    Done(Effect),
    /// Another row has the generated primary key. Nothing was written.
    KeyTaken(SqlError),
    /// The caller must apply ON DUPLICATE KEY UPDATE to this locked row.
    Update { key: Vec<u8>, row: Vec<Datum>, assignments: &'i [(usize, Option<Expr>)] },
}

/// The table of an index's entries.
pub(super) fn entries_of(table: &BoundTable, index: usize) -> Result<Schema, Error> {
    entry_table(&table.schema.indexes[index])
}

/// The table of a unique index's entries.
pub fn entry_table(index: &Index) -> Result<Schema, Error> {
    let entries = entries_table(index).map(Schema::new);
    let none = || Error::new(ErrorCode::Internal, "the index is not unique");
    entries.ok_or_else(none)?.map_err(|invalid| Error::new(ErrorCode::BadTable, invalid.0))
}

/// The read of an entry.
pub(super) fn entry_read(entries: &Schema, entry: &[u8], lock: LockMode) -> Result<Operation, Error> {
    let values = [ValueRef::Binary(entry.into()), ValueRef::Binary(Vec::new().into())];
    let (key, _) = encode_row(entries, &values).map_err(|refusal| refusal.error(entries, None))?;
    let mut read = Operation::new(OperationKind::Read, entries, key).map_err(Error::from)?;
    read.before = Columns::List(vec![ROW_COLUMN]);
    read.lock = lock;
    Ok(read)
}

/// The primary key that the entry names that was read; none if there is no entry.
pub(super) fn named(result: &[u8]) -> Result<Option<Vec<u8>>, SqlError> {
    let read = ResultRef::parse(&mut Reader::new(result, "entry")).and_then(|read| named_row(&read));
    Ok(read.map_err(Error::from)?)
}

/// The entry of a row that was read; none if it has none.
pub(super) fn entry_of(table: &BoundTable, index: usize, row: &[Datum]) -> Option<Vec<u8>> {
    let index = &table.schema.indexes[index];
    let mut entry = Vec::new();
    let values = index.columns.iter().map(|&column| {
        match stored_as(table, column.into(), &row[usize::from(column)]) {
            Held::Value(value) => Some(value),
            Held::Nothing | Held::Several => None,
        }
    });
    let values: Vec<Value> = values.collect::<Option<_>>()?;
    encode_entry_key(&table.schema, index, values, &mut entry).ok().filter(|has| *has)?;
    Some(entry)
}

impl Env<'_> {
    /// Reads the rows that these entries of a unique index name.
    ///
    /// Without locks a row may have other values by the time that it is read, and another row those that are wanted: then its entry
    /// is looked up again, so that a row is not missed that was there all the time under one key or another.
    pub(super) async fn read_unique(
        &mut self,
        table: &BoundTable,
        index: usize,
        mut entries: Vec<Vec<u8>>,
        columns: &[u16],
        mode: &ReadMode,
    ) -> Result<KeyedRows, SqlError> {
        let mut all = columns.to_vec();
        all.extend(&table.schema.indexes[index].columns);
        all.sort_unstable();
        all.dedup();
        let schema = self.backend.entry_table(&table.schema.indexes[index])?;
        let mut found = Vec::with_capacity(entries.len());
        for _ in 0..LOOKUPS_MAX {
            let (mut keys, rows) = match self.look_up_at_once(table, &schema, &entries, &all, mode).await? {
                Some(both) => both,
                None => {
                    if mode.lock != LockMode::None {
                        self.hold_tables().await?;
                    }
                    let mut keys = self.keys_of(table.schema.id, &schema, &entries, mode).await?;
                    // The read of a row notices a table lock, but that of a missing entry does so only in a snapshot.
                    if keys.len() < entries.len()
                        && mode.snapshot.is_none()
                        && self.backend.has_deferred_hold()
                    {
                        let mode = ReadMode { snapshot: Some(self.snapshot().await?), ..mode.clone() };
                        let rest = Box::pin(self.read_unique(table, index, entries, columns, &mode)).await?;
                        found.extend(rest);
                        return Ok(found);
                    }
                    keys.sort_unstable();
                    keys.dedup();
                    let mut list: Vec<Vec<u8>> = keys.iter().map(|(key, _)| key.clone()).collect();
                    list.dedup();
                    let rows = if list.is_empty() {
                        Vec::new()
                    } else {
                        self.read(table, &list, &all, mode).await?
                    };
                    (keys, rows)
                }
            };
            for (key, row) in rows {
                let place = keys.iter().position(|(known, entry)| {
                    *known == key && entry_of(table, index, &row).as_ref() == Some(entry)
                });
                if let Some(place) = place {
                    keys.swap_remove(place);
                    found.push((key, row));
                }
            }
            entries = keys.into_iter().map(|(_, entry)| entry).collect();
            // A row may also be missing because it is locked, or because the transaction has changed it since the snapshot.
            if entries.is_empty() || mode.when_locked == WhenLocked::Skip || mode.snapshot.is_some() {
                return Ok(found);
            }
        }
        let name = &table.schema.indexes[index].name;
        let text =
            format!("too many concurrent changes to unique index `{name}` of table `{}`", table.schema.name);
        Err(Error::new(ErrorCode::Overloaded, text).into())
    }

    /// Has a coordinator read entries and then their rows, in one round trip. Returns `None` if that is not possible or has failed.
    async fn look_up_at_once(
        &mut self,
        table: &BoundTable,
        schema: &Schema,
        entries: &[Vec<u8>],
        columns: &[u16],
        mode: &ReadMode,
    ) -> Result<Option<(NamedKeys, KeyedRows)>, SqlError> {
        let is_possible = match mode.lock {
            LockMode::None => entries.len() <= LOOKUPS_AT_ONCE && !self.may_have_written(table.schema.id),
            // The read of an entry cannot have a further intent.
            _ => {
                entries.len() == 1
                    && mode.intent == Intent::Any
                    && mode.snapshot.is_none()
                    && self.in_transaction()
            }
        };
        if !is_possible {
            return Ok(None);
        }
        let reads = entries.iter().map(|entry| entry_read(schema, entry, mode.lock));
        let reads = reads.collect::<Result<Vec<_>, _>>()?;
        let Some(mut row) = reads.first().cloned() else { return Ok(None) };
        (row.table, row.schema_version) = (table.schema.id, table.schema.version);
        (row.key, row.before) = (Vec::new(), Columns::List(columns.to_vec()));
        let keeps = self.keeps_copies(&table.schema, 1, mode);
        if keeps {
            (row.before, row.version) = (Columns::All, true);
        }
        let results = self.backend.look_up(&reads, &row, mode.snapshot.as_deref(), mode.when_locked).await;
        let Some(results) = results.map_err(|failure| lock_failed(failure, mode.when_locked))? else {
            return Ok(None);
        };
        self.allow_for(&results);
        let (mut keys, mut found) = (NamedKeys::new(), KeyedRows::new());
        for (position, entry) in entries.iter().enumerate() {
            if let Some(key) = named(results.get(position)?)? {
                let mut result = Cow::Borrowed(results.get(entries.len() + keys.len())?);
                if let Some(locked) = self.backend.locked().filter(|_| keeps) {
                    let mut read = Operation::new(OperationKind::Read, &table.schema, key.clone())
                        .map_err(Error::from)?;
                    read.before = Columns::List(columns.to_vec());
                    result = locked.rows.keep(&table.schema, &read, &result)?.into();
                }
                found.extend(rows::row(table, columns, &result)?.map(|row| (key.clone(), row)));
                keys.push((key, entry.clone()));
            }
        }
        // Two round trips return the rows in this order too.
        found.sort_by(|a, b| a.0.cmp(&b.0));
        keys.sort_unstable();
        keys.dedup();
        Ok(Some((keys, found)))
    }

    /// The primary key of the committed row with this entry of a unique index. It takes no lock.
    pub(super) async fn committed_key(
        &mut self,
        table: &BoundTable,
        index: usize,
        entry: Vec<u8>,
    ) -> Result<Option<Vec<u8>>, SqlError> {
        let read =
            entry_read(&*self.backend.entry_table(&table.schema.indexes[index])?, &entry, LockMode::None)?;
        named(self.backend.execute(&[read], Route::Independent).await?.get(0)?)
    }

    /// Like [`Env::release`], for entries of a unique index.
    pub(super) async fn release_entries(
        &mut self,
        table: &BoundTable,
        index: usize,
        entries: &[Vec<u8>],
        mark: Option<u32>,
    ) -> Result<(), SqlError> {
        if entries.is_empty() {
            return Ok(());
        }
        let schema = entries_of(table, index)?;
        let keys = entries.iter().map(|entry| Ok(entry_read(&schema, entry, LockMode::None)?.key));
        self.release(&schema, &keys.collect::<Result<Vec<_>, SqlError>>()?, mark).await
    }

    /// The primary keys that entries of a unique index of this table name, each with its entry. An entry can name one row in a
    /// snapshot, and another that the transaction has written.
    async fn keys_of(
        &mut self,
        table: TableId,
        schema: &Schema,
        entries: &[Vec<u8>],
        mode: &ReadMode,
    ) -> Result<NamedKeys, SqlError> {
        let mut reads: Vec<Operation> = entries
            .iter()
            .map(|entry| entry_read(schema, entry, LockMode::None))
            .collect::<Result<_, _>>()?;
        let keys_in = |results: Results| {
            let mut keys = Vec::with_capacity(entries.len());
            for (entry, result) in entries.iter().zip(results.iter()) {
                keys.extend(named(result?)?.map(|key| (key, entry.clone())));
            }
            Ok::<_, SqlError>(keys)
        };
        let Some(snapshot) = &mode.snapshot else {
            let written = |written: &Written| written.may_include(table, None);
            return keys_in(self.look_up(schema, &mut reads, mode, written).await?);
        };
        let mut keys = keys_in(snapshot.read(&reads).await)?;
        if self.may_have_written(table) {
            let latest = keys_in(self.in_open(&reads).await?)?;
            let is_own = |key: &[u8]| {
                self.backend.transaction().is_some_and(|open| open.written.may_include(table, Some(key)))
            };
            keys.extend(latest.into_iter().filter(|(key, _)| is_own(key)));
        }
        Ok(keys)
    }

    async fn insert_or_ignore<'i>(
        &mut self,
        table: &BoundTable,
        put: Operation,
        key_is_generated: bool,
    ) -> Result<Placement<'i>, SqlError> {
        let puts = [put];
        let written = match self.orders_inserts(table) {
            true => {
                Box::pin(self.insert_in_order(table, &puts, Route::Transaction(End::Stay), &mut None)).await
            }
            false => self.write_in_open(&table.schema, &puts).await,
        };
        let Err(failure) = written else { return Ok(Placement::Done(Effect::Inserted(0))) };
        let is_key_taken = failure.error.code == ErrorCode::DuplicateKey;
        let error = failed(table, &puts, failure);
        if error.code != codes::DUPLICATE_KEY && !is_violation(&error) || !self.in_transaction() {
            return Err(error);
        }
        if is_key_taken && key_is_generated {
            return Ok(Placement::KeyTaken(error));
        }
        self.context.warnings.borrow_mut().push(Level::Warning, error);
        Ok(Placement::Done(Effect::Ignored))
    }

    /// Runs the locking reads of a primary key and of unique values. If the key has a row, it does not wait for the values, and may
    /// return only the first result.
    async fn lock_until_found(&mut self, reads: &[Operation]) -> Result<Results, Failure> {
        match self.lock_for_insert(reads, true).await {
            Err(failure) if failure.error.code == ErrorCode::LockWaitTimeout => {}
            results => return results,
        }
        let first = self.lock_for_insert(&reads[..1], false).await?;
        let exists = first.get(0).is_ok_and(has_row);
        if exists { Ok(first) } else { self.lock_for_insert(reads, false).await }
    }

    async fn lock_for_insert(&mut self, reads: &[Operation], is_trial: bool) -> Result<Results, Failure> {
        let purpose = LockUse { intent: Intent::Insert, is_trial };
        self.backend.execute_for(reads, Route::Transaction(End::Stay), purpose).await
    }

    /// Locks the rows that REPLACE is to delete, and returns whether it had to wait. Like InnoDB, it then first gives up the vacant
    /// key that it has locked in the request `mark`.
    async fn awaited_without(
        &mut self,
        table: &BoundTable,
        keys: &[Vec<u8>],
        (vacant, mark): (&[u8], Option<u32>),
    ) -> Result<bool, SqlError> {
        let trial = ReadMode { when_locked: WhenLocked::Fail, ..ReadMode::EXCLUSIVE };
        match self.read_keys(&table.schema, keys, &[], &trial).await {
            Err(error) if error.code == codes::LOCK_NOWAIT => {}
            locked => return locked.map(|_| false),
        }
        self.release(&table.schema, &[vacant.to_vec()], mark).await?;
        self.read_keys(&table.schema, keys, &[], &ReadMode::EXCLUSIVE).await.map(|_| true)
    }

    /// Fails unless the view that REPLACE writes through, which has this condition, shows the row.
    async fn check_replaceable(
        &mut self,
        table: &BoundTable,
        key: &[u8],
        condition: &Expr,
    ) -> Result<(), SqlError> {
        match self.locked_row(table, key).await? {
            Some(row) if !self.with_calls(|context| condition.holds(&row, context)).await? => {
                Err(SqlError::new(
                    codes::REPLACE_HIDDEN_ROW,
                    "REPLACE cannot be executed as it requires deleting rows that are not in the view",
                ))
            }
            _ => Ok(()),
        }
    }

    /// A row of an INSERT that may meet others, by its primary key and by unique indexes: these are locked first, missing ones too.
    pub(super) async fn insert_among<'i>(
        &mut self,
        insert: &'i Insert,
        values: &[Value],
        key_is_generated: bool,
    ) -> Result<Placement<'i>, SqlError> {
        self.place(insert, values, key_is_generated, PLACEMENTS_MAX).await
    }

    async fn place<'i>(
        &mut self,
        insert: &'i Insert,
        values: &[Value],
        key_is_generated: bool,
        attempts: u32,
    ) -> Result<Placement<'i>, SqlError> {
        let table = &insert.table;
        let all: Vec<u16> = (0..table.columns.len() as u16).collect();
        let (key, body) = rows::encode(table, values)?;
        let is_settled = table.schema.indexes.iter().all(|index| !index.is_unique() || index.is_public());
        if insert.conflict == Conflict::Ignore && is_settled && self.has_locking_scans() {
            // A plain insert takes only a shared lock on a duplicate.
            let mut put = Operation::new(OperationKind::Insert, &table.schema, key).map_err(Error::from)?;
            put.row = Some(body);
            return self.insert_or_ignore(table, put, key_is_generated).await;
        }
        let mut own = Operation::new(OperationKind::Read, &table.schema, key.clone()).map_err(Error::from)?;
        own.before = Columns::List(all.clone());
        own.lock = LockMode::Exclusive;
        let mut reads = vec![own];
        let mut entries = Vec::new();
        // Of one that is being built nobody knows yet whether it will be: on account of it no row is replaced, changed or left out.
        let is_kept = |(_, index): &(usize, &Index)| index.is_unique() && index.is_public();
        for (place, index) in table.schema.indexes.iter().enumerate().filter(is_kept) {
            let columns: Vec<_> =
                index.columns.iter().map(|&column| values[usize::from(column)].borrowed()).collect();
            let keys = twofold_proto::catalog::unique::entry_keys(&table.schema, index, &columns);
            for entry in keys.map_err(|refusal| refusal.error(&table.schema, Some(&key)))? {
                reads.push(entry_read(&entries_of(table, place)?, &entry, LockMode::Exclusive)?);
                entries.push((place, entry));
            }
        }
        let since = self.backend.next_request();
        let mark = since.filter(|_| self.is_interactive && self.has_locking_scans());
        let results = match insert.conflict {
            Conflict::Update(_) if reads.len() > 1 && !key_is_generated && self.has_locking_scans() => {
                self.lock_until_found(&reads).await
            }
            _ => self.lock_for_insert(&reads, false).await,
        };
        let results = results.map_err(|failure| failed(table, &reads, failure))?;
        entries.truncate(results.len() - 1);
        let result = |index: usize| results.get(index).map_err(SqlError::from);
        let there = rows::row(table, &all, result(0)?)?;
        let mut others = Vec::new();
        for (number, (place, entry)) in entries.iter().enumerate() {
            if let Some(other) = named(result(number + 1)?)?
                && other != key
            {
                others.push((other, *place, entry));
            }
        }
        others.sort_by_key(|(_, place, _)| table.schema.index_rank(&table.schema.indexes[*place]));
        // A row that is not inserted needs a lock only on the key that it conflicts with, at any isolation level.
        if mark.is_some() && insert.conflict != Conflict::Replace && (there.is_some() || !others.is_empty()) {
            if there.is_none() && !key_is_generated {
                self.release(&table.schema, std::slice::from_ref(&key), mark).await?;
            }
            for (number, (place, entry)) in entries.iter().enumerate() {
                if there.is_some() || named(result(number + 1)?)?.is_none() {
                    self.release_entries(table, *place, std::slice::from_ref(entry), mark).await?;
                }
            }
        }
        if insert.conflict == Conflict::Replace && there.is_none() && attempts > 1 && self.has_locking_scans()
        {
            let others: Vec<Vec<u8>> = others.iter().map(|(other, ..)| other.clone()).collect();
            if !others.is_empty() && Box::pin(self.awaited_without(table, &others, (&key, since))).await? {
                return Box::pin(self.place(insert, values, key_is_generated, attempts - 1)).await;
            }
        }
        if insert.conflict == Conflict::Replace
            && let Some(condition) = &insert.replaceable
        {
            let own = there.as_ref().filter(|_| !key_is_generated).map(|_| &key);
            for old in own.into_iter().chain(others.iter().map(|(other, ..)| other)) {
                Box::pin(self.check_replaceable(table, old, condition)).await?;
            }
        }
        let kind = if there.is_some() { OperationKind::Write } else { OperationKind::Insert };
        let mut put = Operation::new(kind, &table.schema, key.clone()).map_err(Error::from)?;
        put.row = Some(body);
        match (&insert.conflict, there, others.first()) {
            (_, Some(_), _) if key_is_generated => Ok(Placement::KeyTaken(duplicate(table, &put))),
            (Conflict::Replace | Conflict::Update(_), None, None)
                if attempts > 1 && self.has_locking_scans() =>
            {
                match Box::pin(self.insert_vacant(table, put, since)).await? {
                    true => Ok(Placement::Done(Effect::Inserted(0))),
                    false => Box::pin(self.place(insert, values, key_is_generated, attempts - 1)).await,
                }
            }
            (conflict, None, None) => match self.put(table, &[put]).await {
                Err(error)
                    if *conflict == Conflict::Ignore && is_violation(&error) && self.in_transaction() =>
                {
                    self.context.warnings.borrow_mut().push(Level::Warning, error);
                    Ok(Placement::Done(Effect::Ignored))
                }
                written => written.map(|()| Placement::Done(Effect::Inserted(0))),
            },
            (Conflict::Replace, there, _) if table.triggers.watch(TriggerEvent::Delete) => {
                let mut deleted = 0;
                for old in there.map(|_| key).into_iter().chain(others.into_iter().map(|(other, ..)| other)) {
                    deleted += u64::from(Box::pin(self.delete_with_triggers(table, old)).await??);
                }
                self.put(table, &[put]).await.map(|()| Placement::Done(Effect::Inserted(deleted)))
            }
            (Conflict::Replace, there, _) => {
                let mut rest: BTreeSet<Vec<u8>> = others.into_iter().map(|(other, ..)| other).collect();
                // Where there are other unique keys MySQL deletes and inserts, even if nothing changes.
                let may_keep = !table.schema.has_unique() && !table.schema.constraints().is_referenced();
                let is_deleted = |old: &Vec<Datum>| !may_keep || *old != rows::datums(table, values);
                let deleted = u64::from(there.as_ref().is_some_and(is_deleted)) + rest.len() as u64;
                // The row is deleted first, so that foreign keys take their ON DELETE actions.
                rest.extend(there.filter(|_| table.schema.constraints().is_referenced()).map(|_| key));
                let delete = |other| Operation::new(OperationKind::Delete, &table.schema, other);
                let mut operations =
                    rest.into_iter().map(delete).collect::<Result<Vec<_>, _>>().map_err(Error::from)?;
                operations.push(put);
                self.put(table, &operations).await?;
                // Even an identical row is now the transaction's own, whatever its snapshot has.
                if let Some((locked, put)) = self.backend.locked().zip(operations.last()) {
                    locked.written.insert(locked.request - 1, put.table, &put.key);
                }
                Ok(Placement::Done(Effect::Inserted(deleted)))
            }
            (Conflict::Update(assignments), Some(row), _) => Ok(Placement::Update { key, row, assignments }),
            (Conflict::Update(assignments), None, Some((other, place, _))) => {
                let checked = Box::pin(self.check_earlier_parents(&table.schema, &put, *place)).await;
                checked.map_err(|failure| failed(table, &[put], failure))?;
                let other = std::slice::from_ref(other);
                // An autocommit statement still has its vacant key, and needs to give that up only in order to wait.
                let is_trial = mark.is_none() && !key_is_generated && self.has_locking_scans();
                let when_locked = if is_trial { WhenLocked::Fail } else { WhenLocked::Wait };
                let found = match self
                    .read(table, other, &all, &ReadMode { when_locked, ..ReadMode::EXCLUSIVE })
                    .await
                {
                    Err(error) if error.code == codes::LOCK_NOWAIT => {
                        self.release(&table.schema, &[key], since).await?;
                        self.read(table, other, &all, &ReadMode::EXCLUSIVE).await?
                    }
                    found => found?,
                };
                let gone = || SqlError::new(codes::INTERNAL, "a unique index entry does not reference a row");
                let (key, row) = found.into_iter().next().ok_or_else(gone)?;
                Ok(Placement::Update { key, row, assignments })
            }
            (Conflict::Ignore | Conflict::Fail, there, other) => {
                let error = match other {
                    Some((_, place, entry)) if there.is_none() => {
                        let index = &table.schema.indexes[*place];
                        duplicate_entry(
                            table,
                            index,
                            &Duplicate::new(&table.schema, index, entry).values,
                            Some(&put),
                        )
                    }
                    _ => duplicate(table, &put),
                };
                self.context.warnings.borrow_mut().push(Level::Warning, error);
                Ok(Placement::Done(Effect::Ignored))
            }
        }
    }
}
