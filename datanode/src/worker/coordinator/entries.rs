//! The TC's part in unique indexes and fully replicated tables: when the operations of a statement have run it has the entries and the
//! copies changed that they concern, and answers then. See `twofold_proto::catalog::unique` and `twofold_proto::catalog::copies`.

use std::collections::BTreeMap;

use twofold_proto::{
    catalog::{
        Index,
        global_index::ROW_KEY_BYTES_MAX,
        schema::Schema,
        unique::{EntryChange, ROW_COLUMN, duplicate, named_row},
    },
    error::{Error, ErrorCode},
    ids::{GroupId, IndexId, TableId, TransactionId},
    limits::{REQUEST_OPERATIONS_MAX, TRANSACTION_BYTES_MAX},
    message::ExecuteRef,
    operation::{
        BodyRef, Columns, Operation, OperationKind, OperationRef,
        filter::{Comparison, Condition},
        metadata_lock::Binding,
        result::{Refusal, ResultCode, ResultRef},
    },
    placement::Groups,
    row::{
        encode_row,
        large::{PARTS_CHANGE, Reference},
        value::ValueRef,
    },
    topology::CopyState,
    wire::{Malformed, Reader},
};

use super::{CoordinatorState, Statement, foreign_keys::ForeignKeys};
use crate::worker::{context::Context, participant::is_search, upkeep::Tables, write::KEY_CHANGE};

/// What workers are asked to change at once, about: bytes, and entries or copies.
const ROUND_BYTES: usize = TRANSACTION_BYTES_MAX / 4;
const ROUND_OPERATIONS: usize = REQUEST_OPERATIONS_MAX;
/// The most removals of entries that share a round with the searches of foreign keys.
const JOINED_MAX: usize = 256;

/// An entry that comes or goes, or a copy, which all other groups have: as [`EntryChange`] has it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Entry {
    table: TableId,
    version: u32,
    key: Vec<u8>,
    row: Vec<u8>,
}

impl Entry {
    fn is_copy(&self) -> bool {
        self.version > 0 && self.version != PARTS_CHANGE
    }

    /// What makes it come, or go.
    fn operation(&self, comes: bool, schema: &Schema) -> Result<Operation, Error> {
        let kind = if comes { OperationKind::Insert } else { OperationKind::Delete };
        if self.version > 0 {
            let mut change = Operation::new(kind, schema, self.key.clone())?;
            (change.schema_version, change.row) = (self.version, comes.then(|| self.row.clone()));
            return Ok(change);
        }
        let value = |bytes: &[u8]| ValueRef::Binary(bytes.to_vec().into());
        let (key, body) = encode_row(schema, &[value(&self.key), value(&self.row)])
            .map_err(|refusal| refusal.error(schema, None))?;
        let mut change = Operation::new(kind, schema, key)?;
        if comes {
            (change.row, change.before) = (Some(body), Columns::List(vec![ROW_COLUMN]));
        } else {
            // While the index is being built another row may have the entry of these values.
            change.conditions.compare(ROW_COLUMN, Comparison::Equal, &value(&self.row));
        }
        Ok(change)
    }
}

/// A change that a worker has been asked for.
#[derive(Debug)]
struct Asked {
    /// The operation on account of which.
    operation: u16,
    comes: bool,
    entry: Entry,
}

/// What a statement does to entries of unique indexes, and to copies.
#[derive(Debug, Default)]
pub(super) struct Entries {
    /// Of each: how often it comes more than it goes, and the last operation that has to do with it. A row that a statement changes
    /// twice may come to where it was.
    changes: BTreeMap<Entry, (i32, u16)>,
    /// What workers have been asked to do last, in its order.
    asked: Vec<Asked>,
    /// Whether some entry has come or gone.
    pub have_changed: bool,
    /// The index on account of which the statement fails.
    pub fault: Option<IndexId>,
    /// The binding of the statement's operations, which the checks of foreign keys inherit.
    pub binding: Option<Binding>,
    /// The work that foreign keys add. It starts when no entry is left to change, or together with the last removals.
    pub foreign_keys: Option<Box<ForeignKeys>>,
}

impl Entries {
    /// Notes what a worker says of the operations that it has run.
    pub fn note(&mut self, changes: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader::new(changes, "entries");
        while !reader.is_empty() {
            let change = EntryChange::parse(&mut reader)?;
            if change.version == KEY_CHANGE {
                self.foreign_keys.get_or_insert_default().note(&change);
                continue;
            }
            let EntryChange { table, version, entry, row, .. } = change;
            let entry = Entry { table, version, key: entry.to_vec(), row: row.to_vec() };
            let (count, operation) = self.changes.entry(entry).or_default();
            *count += if change.comes { 1 } else { -1 };
            *operation =
                self.foreign_keys.as_ref().map_or(change.operation, |work| work.origin(change.operation));
        }
        Ok(())
    }

    /// Whether there is something to be done.
    pub fn are_to_be_changed(&self) -> bool {
        self.changes.values().any(|(count, _)| *count != 0)
    }

    /// Whether that is only to remove a few index entries, which cannot be duplicates, while foreign keys have work too.
    pub fn could_join_searches(&self) -> bool {
        self.foreign_keys.is_some()
            && self.changes.len() <= JOINED_MAX
            && self.changes.iter().all(|(entry, &(times, _))| times == 0 || times < 0 && entry.version == 0)
    }

    /// Whether the operation at this position of the current round belongs to the foreign key work.
    pub fn is_of_foreign_keys(&self, position: u16) -> bool {
        usize::from(position) >= self.asked.len()
            && self.foreign_keys.as_ref().is_some_and(|work| work.is_under_way())
    }

    /// Whether workers have been asked to do it.
    pub fn under_way(&self) -> bool {
        !self.asked.is_empty()
    }

    /// Notes that they have done it, and that the statement goes on with other operations.
    pub fn end_round(&mut self) {
        self.asked.clear();
    }

    /// The foreign key work, if the current round is its own.
    pub fn foreign_key_round(&mut self) -> Option<&mut ForeignKeys> {
        self.foreign_keys.as_deref_mut().filter(|work| work.is_under_way())
    }

    /// The next operations that do it, and how many: entries go before others come, so that a statement may give values from row to
    /// row.
    pub fn operations(&mut self, tables: &Tables, groups: &Groups) -> Result<(u16, Vec<u8>), Error> {
        self.asked.clear();
        // Those of an index that was dropped have gone with it.
        self.changes.retain(|entry, (times, _)| {
            *times != 0 && (tables.contains(entry.table) || entry.table.0 >= tables.next_table())
        });
        let mut bytes = Vec::new();
        for comes in [false, true] {
            let mut due = self.changes.extract_if(.., |_, (times, _)| (*times > 0) == comes);
            while bytes.len() < ROUND_BYTES
                && self.asked.len() < ROUND_OPERATIONS
                && let Some((mut entry, (_, operation))) = due.next()
            {
                let schema = tables.get(entry.table).ok_or_else(|| missing(entry.table))?;
                if entry.version == PARTS_CHANGE {
                    let reference = Reference::parse(&std::mem::take(&mut entry.key))?;
                    for index in 0..reference.parts() {
                        reference.delete(schema, index).encode(&mut bytes);
                        self.asked.push(Asked { operation, comes, entry: entry.clone() });
                    }
                    continue;
                }
                if entry.row.len() > ROW_KEY_BYTES_MAX
                    && let Some((owner, index)) =
                        index_of(tables, entry.table).filter(|(_, index)| !index.is_unique())
                {
                    // Such a row never had an entry.
                    if !comes {
                        continue;
                    }
                    self.fault = Some(index.id);
                    let text = format!(
                        "the primary key of a row of table `{}` has {} bytes, but global index `{}` allows {ROW_KEY_BYTES_MAX}",
                        owner.name,
                        entry.row.len(),
                        index.name
                    );
                    return Err(Error::new(ErrorCode::KeyTooLarge, text));
                }
                let mut change = entry.operation(comes, schema)?;
                if entry.version == 0 {
                    change.encode(&mut bytes);
                    self.asked.push(Asked { operation, comes, entry });
                    continue;
                }
                // It has gone into the operation, and results name no copies.
                entry.row = Vec::new();
                let row = change.hash;
                for copy in groups.copies(row) {
                    change.hash = copy;
                    change.encode(&mut bytes);
                    self.asked.push(Asked { operation, comes, entry: entry.clone() });
                }
            }
        }
        match u16::try_from(self.asked.len()) {
            Ok(count) if bytes.len() <= TRANSACTION_BYTES_MAX => Ok((count, bytes)),
            _ => {
                let text = format!("the copies of a row exceed {TRANSACTION_BYTES_MAX} bytes in total");
                Err(Error::new(ErrorCode::TooLarge, text))
            }
        }
    }

    /// What came of a change. The error says on account of which operation it is.
    pub fn changed(
        &mut self,
        place: u16,
        result: &[u8],
        tables: &Tables,
        copies: CopyState,
    ) -> Result<(), (u16, Error)> {
        let Some(Asked { operation, comes, entry }) = self.asked.get(usize::from(place)) else {
            return Err((0, Malformed("result: no matching entry").into()));
        };
        let result = ResultRef::parse(&mut Reader::new(result, "entry"))
            .map_err(|malformed| (*operation, malformed.into()))?;
        let code = result.head.code;
        if code == ResultCode::Ok {
            self.have_changed = true;
            return Ok(());
        }
        if entry.version == PARTS_CHANGE && code == ResultCode::NotFound {
            // A row that has lost its parts can still be deleted.
            return Ok(());
        }
        if entry.version > 0 {
            let error = match (code, tables.get(entry.table)) {
                (ResultCode::AlreadyExists | ResultCode::NotFound, _)
                    if copies != CopyState::Readable && entry.is_copy() =>
                {
                    return Ok(());
                }
                (ResultCode::AlreadyExists | ResultCode::NotFound, _) | (_, None) => {
                    let text = format!("a row and its copy in table number {} differ: {code}", entry.table);
                    Error::new(ErrorCode::Internal, text)
                }
                (code, Some(schema)) => Refusal::from(code).error(schema, None),
            };
            return Err((*operation, error));
        }
        // Rows lack entries while the index is built, or dropped.
        if !comes && matches!(code, ResultCode::NotFound | ResultCode::ConditionFalse) {
            return Ok(());
        }
        if code == ResultCode::AlreadyExists && named_row(&result).ok().flatten().as_ref() == Some(&entry.row)
        {
            return Ok(());
        }
        let Some((schema, index)) = index_of(tables, entry.table) else {
            return Err((*operation, missing(entry.table)));
        };
        self.fault = Some(index.id);
        let error = match code {
            ResultCode::AlreadyExists => duplicate(schema, index, &entry.key),
            code => Refusal::from(code).error(schema, None),
        };
        Err((*operation, error))
    }

    /// Words the failure of a change as one of the operation on account of which it was to be.
    pub fn explain(&mut self, failure: &mut ExecuteRef, tables: &Tables) {
        if failure.operation.is_none_or(|position| self.is_of_foreign_keys(position))
            && let Some(work) = self.foreign_key_round()
        {
            if failure.error.code == ErrorCode::RowIsReferenced
                && let Some(violation) = failure.operation.and_then(|position| work.violation(position))
            {
                failure.error = violation;
            }
            failure.operation = failure.operation.map(|position| work.origin(position));
            if failure.error.code == ErrorCode::NoSuchTable {
                failure.error.code = ErrorCode::StaleSchema;
            }
            return;
        }
        let place = failure.operation.map(usize::from);
        let Some(asked) = place.and_then(|place| self.asked.get(place)) else { return };
        let table = asked.entry.table;
        failure.operation = Some(asked.operation);
        self.fault = index_of(tables, table).map(|(_, index)| index.id);
        if failure.error.code == ErrorCode::NoSuchTable {
            failure.error = missing(table);
        }
    }
}

/// The index that has its entries in this table, and its own table.
fn index_of(tables: &Tables, entries: TableId) -> Option<(&Schema, &Index)> {
    let schema = &**tables.get(tables.catalog().owner_of(entries)?.id)?;
    Some((schema, schema.indexes.iter().find(|index| index.entry_table_id() == Some(entries))?))
}

/// The index has gone, or the table, or it is not known everywhere yet.
fn missing(table: TableId) -> Error {
    let text = format!(
        "internal table number {table} (index entries, row copies or large values) is unknown on this node"
    );
    Error::new(ErrorCode::StaleSchema, text)
}

/// The same read of the copy that this group has, if the row itself is elsewhere and its table fully replicated. The version of a copy
/// is another one than the row's, so whoever asks for that is sent there, and so is who locks, writes or reads in a snapshot.
///
/// `at_rows` has the tables of which the statement has sent an operation to the rows themselves. They are read there from then on: an
/// operation may wait for a lock there, and see what copies did not have yet when the rest of the statement ran.
pub(super) fn nearest<'a>(
    operation: &OperationRef<'a>,
    is_locked: bool,
    tables: &Tables,
    groups: &Groups,
    group: GroupId,
    at_rows: &mut Vec<TableId>,
) -> Option<OperationRef<'a>> {
    if !groups.are_several() || is_search(operation) {
        return None;
    }
    let table = tables.get(operation.table)?.copies?;
    let is_of_column = |condition: Result<Condition<'_>, Malformed>| {
        matches!(condition, Ok(Condition::Column { .. } | Condition::IsNull(_) | Condition::IsNotNull(_)))
    };
    let is_of_columns = |body: BodyRef<'_>| !body.version && body.conditions.conditions().all(is_of_column);
    if at_rows.contains(&table) {
        return None;
    }
    if is_locked
        || !operation.parse_body().is_ok_and(is_of_columns)
        || !matches!(Binding::snapshot(operation.body), Ok(None))
    {
        at_rows.push(table);
        return None;
    }
    Some(OperationRef { table, hash: groups.copy(&operation.hash, group)?, ..*operation })
}

impl CoordinatorState {
    /// Has the entries and copies changed that a statement concerns, whose operations have run.
    pub(super) fn change_entries(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        mut statement: Box<Statement>,
    ) {
        match statement.entries.operations(&cx.tables, cx.membership.groups()) {
            Ok((count, operations)) => {
                if statement.entries.asked.iter().any(|asked| asked.entry.is_copy()) {
                    self.coordinated.get_mut(&id).expect("it has a statement").uses_copies = true;
                }
                statement.first = 0;
                let sent = self.send_operations(cx, id, statement, count, &operations);
                sent.expect("they were encoded here");
            }
            Err(error) => self.fail_statement(cx, id, statement, None, error),
        }
    }
}
