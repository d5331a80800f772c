//! The coordinator's queue of the work that foreign keys add to a statement. See `docs/reference/constraints.md`.
//!
//! Primaries report [changed keys](crate::worker::write::KEY_CHANGE). A new child value needs a shared lock on its parent. A removed parent key needs
//! a [search](crate::worker::participant::search) at every worker, and then one operation on each row that it finds, which may report further changes.
//! The queue works depth first in rounds of bounded size, so its memory does not depend on the size of a cascade.
//!
//! Two shortcuts save rounds. Searches can share theirs with the removal of index entries. In a statement that is a whole transaction,
//! they are *delegated*: each carries its operation, and the workers write the rows that they find. Unless all of them succeed, they yield
//! those locks, and the rows are written from here.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Bound,
    sync::Arc,
};

use twofold_proto::{
    catalog::{
        constraint::{CASCADE_DEPTH_MAX, CascadedRow, ReferentialAction, Relation},
        schema::Schema,
        unique::{EntryChange, encode_entry_key},
    },
    error::{Error, ErrorCode},
    ids::{PartitionId, TableId},
    limits::{KEY_BYTES_MAX, ROW_BYTES_MAX, TRANSACTION_BYTES_MAX},
    operation::{
        Change, Columns, LockMode, Operation, OperationKind,
        filter::Comparison,
        metadata_lock::{Binding, Intent},
        range_write::template,
        result::{Refusal, ResultCode, ResultRef},
    },
    row::{
        encode_row,
        index::EntryRange,
        key::encode_key,
        value::{Value, ValueRef},
    },
    time::ClusterTime,
    wire::{Malformed, Reader},
};

use super::action_order;
use crate::worker::{
    participant::{Found, Results, search},
    upkeep::Tables,
    write::cannot_expire,
};

/// The most operations of a round, and roughly the most bytes of them and of the rows that they return.
const ROUND_OPERATIONS: usize = 2048;
const ROUND_BYTES: usize = TRANSACTION_BYTES_MAX / 4;
/// The rows that a search visits. One that only has to find any child starts small, because each candidate is locked.
const SEARCH_ROWS_MIN: u16 = 8;
const SEARCH_ROWS_MAX: u16 = 2048;
/// The most removed keys whose searches are delegated in one round. More would rarely fit the limits of the workers.
const DELEGATED_MAX: usize = 64;
/// The bytes of the [`CascadedRow`]s of one statement. With its results, they fit a message.
const CASCADED_BYTES_MAX: usize = 6 << 20;

/// An error, and the position of the statement's operation that has caused it.
pub(super) type Failed = (u16, Error);

/// A change that a primary has reported.
#[derive(Debug)]
struct Reported {
    origin: u16,
    /// The number of referential actions between the statement's operation and the changed row.
    depth: usize,
    child: TableId,
    name: Vec<u8>,
    needs_parent: bool,
    values: Vec<u8>,
}

/// A parent key that has been removed.
#[derive(Debug)]
struct Removal {
    origin: u16,
    /// That of its children; see [`Reported::depth`].
    depth: usize,
    relation: Arc<Relation>,
    /// The child's schema version, by which the relation numbers its columns.
    child_version: u32,
    old: Vec<Value>,
    /// Empty if the parent was deleted.
    new: Vec<Value>,
    /// The number of foreign keys that must wait for this one; see [`action_order`].
    later_keys: usize,
}

/// Work with a greater value comes first.
type Priority = (usize, usize, bool);

impl Removal {
    fn action(&self) -> ReferentialAction {
        self.relation.action(self.new.is_empty())
    }

    /// The child table, unless it has dropped a column meanwhile.
    fn child<'t>(&self, tables: &'t Tables) -> Result<&'t Schema, Error> {
        let child = schema(tables, self.relation.child)?;
        if self.child_version < child.oldest_version() { Err(stale(child.id)) } else { Ok(child) }
    }

    /// Deeper work comes first. Where the order of the foreign keys is free, cascades precede checks.
    fn priority(&self) -> Priority {
        (self.depth, self.later_keys, self.action().writes())
    }

    /// Whether it writes its children. Otherwise, finding one is an error.
    fn writes(&self) -> bool {
        self.action().writes() && self.depth < CASCADE_DEPTH_MAX
    }

    /// Whether it changes the primary key of its children.
    fn moves(&self, child: &Schema) -> bool {
        let changes = self.relation.columns.iter().zip(self.old.iter().zip(&self.new));
        self.writes() && self.action() == ReferentialAction::Cascade && { changes }
            .any(|(column, (old, new))| old != new && child.primary_key.contains(column))
    }

    /// Whether the parent's own lock keeps new children out. Those of a unique key lock its entry instead.
    fn is_under_row_lock(&self) -> bool {
        let parent = self.relation.parent.as_ref();
        parent.is_some_and(|parent| parent.index.as_ref().is_none_or(|index| index.entries.is_none()))
    }

    /// Whether workers can write its children as they find them. A new key could put them into the range of another search, and
    /// copies of rows are too large.
    fn can_delegate(&self, tables: &Tables) -> bool {
        let child = tables.get(self.relation.child);
        self.writes()
            && self.new.is_empty()
            && child.is_some_and(|child| child.copies.is_none() && !child.is_on_disk())
    }

    fn violation(&self) -> Error {
        self.relation.violation(ErrorCode::RowIsReferenced)
    }
}

#[derive(Debug)]
struct Search {
    removal: Arc<Removal>,
    /// A partition of the worker to ask; `None` until it is split into one search for each.
    partition: Option<PartitionId>,
    range: EntryRange,
    limit: u16,
}

/// The work of one [priority](Removal::priority).
#[derive(Debug, Default)]
struct Level {
    searches: VecDeque<Search>,
    /// The keys that searches have found.
    rows: VecDeque<(Arc<Removal>, Vec<u8>)>,
}

impl Level {
    fn is_empty(&self) -> bool {
        self.searches.is_empty() && self.rows.is_empty()
    }
}

/// An operation of the current round.
#[derive(Debug)]
enum Step {
    LockParent { origin: u16, relation: Arc<Relation> },
    Search(Search),
    Act(Arc<Removal>, Vec<u8>),
    Reinsert(Arc<Removal>, Vec<u8>),
}

impl Step {
    /// Its [`Reported::origin`] and [`Reported::depth`].
    fn cause(&self) -> (u16, usize) {
        match self {
            Step::LockParent { origin, .. } => (*origin, 0),
            Step::Search(Search { removal, .. }) | Step::Act(removal, _) | Step::Reinsert(removal, _) => {
                (removal.origin, removal.depth)
            }
        }
    }
}

/// The work of one statement.
#[derive(Debug, Default)]
pub(super) struct ForeignKeys {
    reported: Vec<Reported>,
    /// The reads that lock parents, by table and key, so that all statements lock them in the same order.
    parents: BTreeMap<(TableId, Vec<u8>), (Step, Operation)>,
    levels: BTreeMap<Priority, Level>,
    /// The results of [`action_order::matters`], by its arguments.
    is_ordered: BTreeMap<(TableId, bool), bool>,
    /// The second halves of changes of primary keys.
    reinserts: VecDeque<(Arc<Removal>, Operation)>,
    /// The current round. An operation that yields to a lock wait runs again, so results count only when the round is over.
    steps: Vec<(Step, Vec<u8>)>,
    /// The position of the first step in its request. Removals of entries precede it.
    first: u16,
    /// Whether the steps are delegated searches.
    is_delegated: bool,
    /// Whether workers have left rows of such a round unwritten. No later round is delegated.
    has_declined: bool,
    /// By origin, the encoded [`CascadedRow`]s.
    cascaded: BTreeMap<u16, Vec<u8>>,
    cascaded_bytes: usize,
    unlisted: BTreeSet<TableId>,
    /// Whether it has searched. The results are complete only under one membership view.
    pub has_searched: bool,
    #[cfg(feature = "mutations")]
    pub skips_parent_locks: bool,
    #[cfg(feature = "mutations")]
    pub searches_before_entries: bool,
}

impl ForeignKeys {
    pub fn is_under_way(&self) -> bool {
        !self.steps.is_empty()
    }

    /// Whether the current round locks parents.
    pub fn locks_parents(&self) -> bool {
        matches!(self.steps.first(), Some((Step::LockParent { .. }, _)))
    }

    /// Whether the current round consists of delegated searches. It must then be tentative.
    pub fn is_delegated(&self) -> bool {
        self.is_delegated
    }

    /// The statement's operation behind the one at this position of the current request.
    pub fn origin(&self, position: u16) -> u16 {
        self.cause(position).0
    }

    /// The error if the read at this position has found a child.
    pub fn violation(&self, position: u16) -> Option<Error> {
        match self.step(position)? {
            Step::Act(removal, _) => Some(removal.violation()),
            _ => None,
        }
    }

    fn step(&self, position: u16) -> Option<&Step> {
        Some(&self.steps.get(usize::from(position.checked_sub(self.first)?))?.0)
    }

    fn cause(&self, position: u16) -> (u16, usize) {
        self.step(position).map_or((position, 0), Step::cause)
    }

    pub fn note(&mut self, change: &EntryChange<'_>) {
        let ((origin, depth), child, needs_parent) =
            (self.cause(change.operation), change.table, change.comes);
        let (name, values) = (change.entry.to_vec(), change.row.to_vec());
        self.reported.push(Reported { origin, depth, child, name, needs_parent, values });
    }

    pub fn record(&mut self, results: Results) {
        for (position, result) in results {
            let place = position.checked_sub(self.first);
            if let Some((_, recorded)) = place.and_then(|place| self.steps.get_mut(usize::from(place))) {
                *recorded = result;
            }
        }
    }

    /// The partition of each operation that a worker has added to delegated searches with these results.
    pub fn added_operations(&self, results: &Results) -> Result<Vec<PartitionId>, Malformed> {
        let mut partitions = Vec::new();
        for (_, result) in results.iter().filter(|(position, _)| self.is_delegated && *position >= self.first)
        {
            partitions.extend(Found::parse(result)?.tried);
        }
        Ok(partitions)
    }

    /// Takes a finished round of delegated searches back, unless the workers have done all its work. Returns the position from which
    /// they must then yield, if they have tried any write.
    pub fn take_back_if_declined(&mut self) -> Option<u16> {
        let results = self.steps.iter().filter(|_| self.is_delegated);
        let found: Vec<Found> = results.filter_map(|(_, result)| Found::parse(result).ok()).collect();
        if !found.iter().any(Found::leaves_work) {
            return None;
        }
        (self.is_delegated, self.has_declined) = (false, true);
        found.iter().any(|found| !found.tried.is_empty()).then_some(self.first)
    }

    /// Acts on the results of the current round, if there is one. Of several errors, that of the earliest origin counts.
    pub fn end_round(&mut self, tables: &Tables) -> Result<(), Failed> {
        let mut first: Option<Failed> = None;
        let searched = match self.steps.first() {
            Some((Step::Search(search), _)) => Some(search.removal.priority()),
            _ => None,
        };
        for (step, result) in std::mem::take(&mut self.steps) {
            let origin = step.cause().0;
            if first.as_ref().is_none_or(|(earlier, _)| origin < *earlier)
                && let Err(error) = self.end_step(step, &result, tables)
            {
                first = Some((origin, error));
            }
        }
        // The order of the locks should not depend on which worker has a row.
        if let Some(level) = searched.and_then(|priority| self.levels.get_mut(&priority)) {
            level.rows.make_contiguous().sort_by(|a, b| (a.0.origin, &a.1).cmp(&(b.0.origin, &b.1)));
        }
        self.is_delegated = false;
        first.map_or(Ok(()), Err)
    }

    /// Turns the changes that primaries have reported into work.
    pub fn enqueue_reported(&mut self, tables: &Tables) -> Result<(), Failed> {
        self.reported.sort_by_key(|change| change.origin);
        for change in std::mem::take(&mut self.reported) {
            self.enqueue(&change, tables).map_err(|error| (change.origin, error))?;
        }
        Ok(())
    }

    /// Whether the next round consists of searches, and all that wait with them pass this test.
    fn next_searches_are(&self, test: impl FnMut(&Search) -> bool) -> bool {
        self.reinserts.is_empty()
            && self.parents.len() < ROUND_OPERATIONS
            && self.next_level().is_some_and(|level| level.rows.is_empty() && level.searches.iter().all(test))
    }

    fn next_level(&self) -> Option<&Level> {
        self.levels.values().rfind(|level| !level.is_empty())
    }

    /// Whether the next round may begin before the entries of the removed keys are locked.
    pub fn can_join_entries(&self) -> bool {
        #[cfg(feature = "mutations")]
        if self.searches_before_entries {
            return self.next_searches_are(|_| true);
        }
        self.next_searches_are(|search| search.removal.is_under_row_lock())
    }

    /// Starts the next round, appends its operations to so many others, and returns them all. `workers` has a partition of each.
    pub fn next_round(
        &mut self,
        tables: &Tables,
        workers: &[PartitionId],
        binding: Option<Binding>,
        may_delegate: bool,
        (first, mut bytes): (u16, Vec<u8>),
    ) -> Result<Option<(u16, Vec<u8>)>, Failed> {
        self.first = first;
        self.is_delegated = may_delegate
            && !self.has_declined
            && self.next_level().is_some_and(|level| level.searches.len() <= DELEGATED_MAX)
            && self.next_searches_are(|search| search.removal.can_delegate(tables));
        let (bytes_max, mut returned) = (bytes.len() + ROUND_BYTES, 0);
        while self.steps.len() < ROUND_OPERATIONS
            && bytes.len() + returned < bytes_max
            && let Some((step, operation)) = self.next_step(tables, workers, binding)?
        {
            // Moved rows and their copies pass through the coordinator.
            if let (Step::Act(..), Some(schema)) = (&step, tables.get(operation.table))
                && (operation.before != Columns::None || schema.copies.is_some())
            {
                let widths = schema.columns.iter().map(|column| column.column_type.index_bytes_max());
                returned += widths.sum::<usize>().min(ROW_BYTES_MAX);
            }
            let intent = match &step {
                Step::LockParent { .. } => Intent::Row,
                Step::Act(..) if operation.kind.writes() => Intent::Cascade,
                Step::Act(removal, _) if !removal.action().writes() => Intent::Reference,
                _ => Intent::Any,
            };
            encode(&operation, binding, intent, &mut bytes);
            self.steps.push((step, Vec::new()));
        }
        Ok(self.is_under_way().then_some((first + self.steps.len() as u16, bytes)))
    }

    /// Appends the rows that each operation has cascaded to, to its result.
    pub fn list_cascaded(self, results: &mut [Option<Vec<u8>>]) {
        for (origin, list) in self.cascaded {
            if let Some(Some(result)) = results.get_mut(usize::from(origin)) {
                result.extend(list);
            }
        }
    }

    fn enqueue(&mut self, change: &Reported, tables: &Tables) -> Result<(), Error> {
        let child = schema(tables, change.child)?;
        let mut relations = child.constraints().to_parents.iter();
        let relation = relations.find(|relation| relation.key.name.as_bytes() == change.name);
        let relation = relation.ok_or_else(|| stale(change.child))?.clone();
        let (mut reader, mut values) = (Reader::new(&change.values, "foreign key"), Vec::new());
        while !reader.is_empty() {
            values.push(ValueRef::parse(&mut reader)?.into_owned());
        }
        if ![1, 2].map(|times| times * relation.columns.len()).contains(&values.len()) {
            return Err(stale(change.child));
        }
        if change.needs_parent {
            let mut read = parent_read(&relation, &values, tables)?;
            read.lock = LockMode::Shared;
            #[cfg(feature = "mutations")]
            if self.skips_parent_locks {
                read.lock = LockMode::None;
            }
            let step = Step::LockParent { origin: change.origin, relation };
            self.parents.entry((read.table, read.key.clone())).or_insert((step, read));
            return Ok(());
        }
        let new = values.split_off(relation.columns.len());
        let index = relation.index.and_then(|index| child.index(index)).ok_or_else(|| stale(change.child))?;
        // No child has a value that does not fit its column.
        let Ok(range) = EntryRange::new(child, index, &values, Bound::Unbounded, Bound::Unbounded) else {
            return Ok(());
        };
        let (origin, depth) = (change.origin, change.depth + 1);
        let parent = relation.parent.as_ref().map(|key| key.table).filter(|&parent| {
            let matters = || action_order::matters(parent, new.is_empty(), tables);
            *self.is_ordered.entry((parent, new.is_empty())).or_insert_with(matters)
        });
        let later_keys = parent.map_or(0, |parent| action_order::later_keys(&relation, parent, tables));
        let removal = Arc::new(Removal {
            origin,
            depth,
            relation,
            child_version: child.version,
            old: values,
            new,
            later_keys,
        });
        let limit = if removal.writes() { SEARCH_ROWS_MAX } else { SEARCH_ROWS_MIN };
        self.level(&removal).searches.push_back(Search { removal, partition: None, range, limit });
        Ok(())
    }

    fn level(&mut self, removal: &Removal) -> &mut Level {
        self.levels.entry(removal.priority()).or_default()
    }

    /// The next operation for the current round. All of a round's steps are of one kind and priority.
    fn next_step(
        &mut self,
        tables: &Tables,
        workers: &[PartitionId],
        binding: Option<Binding>,
    ) -> Result<Option<(Step, Operation)>, Failed> {
        self.levels.retain(|_, level| !level.is_empty());
        let (current, is_idle) = (self.steps.first().map(|(step, _)| step), self.levels.is_empty());
        let reinserts = !self.reinserts.is_empty();
        // Parents are locked last, when the children have their final values, unless too many have accumulated.
        let locks_parents = is_idle || self.parents.len() >= ROUND_OPERATIONS;
        let priority = match current {
            None if !reinserts && !locks_parents => self.levels.keys().next_back().copied(),
            Some(Step::Search(Search { removal, .. }) | Step::Act(removal, _)) => Some(removal.priority()),
            None | Some(Step::Reinsert(..)) if reinserts => {
                let next = self.reinserts.pop_front();
                return Ok(
                    next.map(|(removal, insert)| (Step::Reinsert(removal, insert.key.clone()), insert))
                );
            }
            None | Some(Step::LockParent { .. }) => {
                return Ok(self.parents.pop_first().map(|(_, read)| read));
            }
            Some(Step::Reinsert(..)) => None,
        };
        let Some(level) = priority.and_then(|priority| self.levels.get_mut(&priority)) else {
            return Ok(None);
        };
        if let Some((removal, key)) = level.rows.pop_front() {
            let operation =
                action(&removal, Some(key.clone()), tables).map_err(|error| (removal.origin, error))?;
            return Ok(Some((Step::Act(removal, key), operation)));
        }
        let Some(mut next) = level.searches.pop_front_if(|_| !matches!(current, Some(Step::Act(..)))) else {
            return Ok(None);
        };
        let Removal { origin, relation, .. } = &*next.removal;
        let is_stale = || (*origin, stale(relation.child));
        let partition = next.partition.or(workers.first().copied()).ok_or_else(is_stale)?;
        if next.partition.replace(partition).is_none() {
            for &other in &workers[1..] {
                let (removal, range) = (next.removal.clone(), next.range.clone());
                level.searches.push_front(Search {
                    removal,
                    partition: Some(other),
                    range,
                    limit: next.limit,
                });
            }
        }
        let (child, index) = tables.get(relation.child).zip(relation.index).ok_or_else(is_stale)?;
        self.has_searched = true;
        let mut write = Vec::new();
        if self.is_delegated {
            let operation = action(&next.removal, None, tables).map_err(|error| (*origin, error))?;
            encode(&operation, binding, Intent::Cascade, &mut write);
        }
        let write = if write.len() + size_of::<u16>() <= KEY_BYTES_MAX { &write[..] } else { &[] };
        let operation = search(child, index, next.range.clone(), partition, next.limit, write);
        Ok(Some((Step::Search(next), operation)))
    }

    fn end_step(&mut self, step: Step, bytes: &[u8], tables: &Tables) -> Result<(), Error> {
        use ResultCode::{AlreadyExists, ConditionFalse, NotFound, NullValue, ValueTooLong};
        let result = ResultRef::parse(&mut Reader::new(bytes, "foreign key"))?;
        match (step, result.head.code) {
            (Step::LockParent { relation, .. }, ResultCode::Ok) if result.head.expiry != ClusterTime(0) => {
                return Err(cannot_expire(&relation.key.parent));
            }
            (Step::LockParent { .. }, ResultCode::Ok) => {}
            (Step::LockParent { relation, .. }, _) => return Err(relation.violation(ErrorCode::NoParentRow)),
            // The workers have written the rows.
            (Step::Search(_), _) if self.is_delegated => _ = Found::parse(bytes)?,
            (Step::Search(search), _) => {
                let (Found { keys, next, .. }, level) = (Found::parse(bytes)?, self.level(&search.removal));
                level.rows.extend(keys.into_iter().map(|key| (search.removal.clone(), key)));
                if let Some(next) = next {
                    let (range, limit) =
                        (search.range.rest(next, false), SEARCH_ROWS_MAX.min(4 * search.limit));
                    level.searches.push_front(Search { range, limit, ..search });
                }
            }
            // The candidate is no longer a child.
            (Step::Act(..), NotFound | ConditionFalse) => {}
            (Step::Act(removal, _), ResultCode::Ok) if !removal.action().writes() => {
                return Err(removal.violation());
            }
            (Step::Act(removal, _), ResultCode::Ok) if !removal.writes() => {
                let text =
                    format!("foreign key cascade delete/update exceeds max depth of {CASCADE_DEPTH_MAX}");
                return Err(Error::new(ErrorCode::CascadeTooDeep, text));
            }
            (Step::Act(removal, key) | Step::Reinsert(removal, key), ResultCode::Ok) => {
                self.list(&removal, &key);
                if result.before.is_some() {
                    let insert = reinsertion(&removal, &result, tables)?;
                    self.reinserts.push_back((removal, insert));
                }
            }
            (Step::Act(removal, _), NullValue | ValueTooLong) => return Err(removal.violation()),
            (Step::Reinsert(removal, _), AlreadyExists) => {
                let Relation { key, child_name, .. } = &*removal.relation;
                let text = format!(
                    "foreign key `{}` would duplicate a primary key of table `{child_name}`",
                    key.name
                );
                return Err(Error::new(ErrorCode::DuplicateEntry, text));
            }
            (Step::Act(removal, key) | Step::Reinsert(removal, key), code) => {
                let refusal = Refusal { code, column: result.head.column };
                return Err(refusal.error(removal.child(tables)?, Some(&key)));
            }
        }
        Ok(())
    }

    fn list(&mut self, removal: &Removal, key: &[u8]) {
        let (table, key) =
            (removal.relation.child, Some(key).filter(|_| self.cascaded_bytes < CASCADED_BYTES_MAX));
        if key.is_some() || self.unlisted.insert(table) {
            let list = self.cascaded.entry(removal.origin).or_default();
            let before = list.len();
            CascadedRow { table, key }.encode(list);
            self.cascaded_bytes += list.len() - before;
        }
    }
}

/// Appends an operation. Reads and cascades inherit the binding of their statement.
fn encode(operation: &Operation, binding: Option<Binding>, intent: Intent, out: &mut Vec<u8>) {
    match binding.filter(|_| operation.kind == OperationKind::Read || intent == Intent::Cascade) {
        Some(binding) => Binding { intent, ..binding }.encode(operation, out),
        None => operation.encode(out),
    }
}

fn stale(table: TableId) -> Error {
    Error::new(ErrorCode::StaleSchema, format!("the foreign keys of table number {table} are being changed"))
}

fn schema(tables: &Tables, table: TableId) -> Result<&Schema, Error> {
    tables.get(table).map(|schema| &**schema).ok_or_else(|| stale(table))
}

/// The read of the parent row with these values, or of its entry in a unique index.
fn parent_read(relation: &Relation, values: &[Value], tables: &Tables) -> Result<Operation, Error> {
    let orphan = || relation.violation(ErrorCode::NoParentRow);
    let parent = relation.parent.as_ref().ok_or_else(orphan)?;
    let (mut table, mut key) = (schema(tables, parent.table)?, Vec::new());
    match parent.index.as_ref().and_then(|index| Some((index, index.entries?))) {
        None => encode_key(table, values, &mut key).map_err(|_| orphan())?,
        Some((index, entries)) => {
            let mut entry = Vec::new();
            encode_entry_key(table, index, values.iter().map(Value::borrowed), &mut entry)
                .map_err(|_| orphan())?;
            table = schema(tables, entries)?;
            encode_key(table, &[entry.into()], &mut key).map_err(|_| orphan())?;
        }
    }
    let mut read = Operation::new(OperationKind::Read, table, key)?;
    read.version = true;
    Ok(read)
}

/// The operation on a row that a search has found, or the write for any such row. It has no effect unless the row still refers to the
/// removed key.
fn action(removal: &Removal, key: Option<Vec<u8>>, tables: &Tables) -> Result<Operation, Error> {
    let (child, columns) = (removal.child(tables)?, &removal.relation.columns);
    let moves = removal.moves(child);
    let kind = match removal.action() {
        _ if !removal.writes() => OperationKind::Read,
        ReferentialAction::Cascade if removal.new.is_empty() || moves => OperationKind::Delete,
        _ => OperationKind::Update,
    };
    let mut operation = match key {
        Some(key) => Operation::new(kind, child, key)?,
        None => template(kind, child),
    };
    operation.lock = operation.lock.max(LockMode::Shared);
    for (at, (&column, old)) in columns.iter().zip(&removal.old).enumerate() {
        operation.conditions.compare(column, Comparison::Equal, old);
        let new = match removal.action() {
            _ if kind == OperationKind::Read => None,
            ReferentialAction::SetNull => Some(&Value::Null),
            _ => removal.new.get(at).filter(|new| *new != old),
        };
        if let Some(new) = new {
            operation.assign(column, Change::Set(new.borrowed()));
        }
    }
    if moves {
        // The row may have values in columns that this node cannot write yet.
        if child.next().is_some() {
            return Err(stale(child.id));
        }
        (operation.before, operation.version) =
            (Columns::List((0..child.columns.len() as u16).collect()), true);
    }
    Ok(operation)
}

/// The insert of a deleted child row under its new primary key.
fn reinsertion(removal: &Removal, deleted: &ResultRef<'_>, tables: &Tables) -> Result<Operation, Error> {
    let child = removal.child(tables)?;
    let row = deleted.before.ok_or(Malformed("foreign key: no row"))?;
    let mut values = row.values().collect::<Result<Vec<_>, _>>()?;
    if values.len() != child.columns.len() {
        return Err(stale(child.id));
    }
    for (&column, new) in removal.relation.columns.iter().zip(&removal.new) {
        values[usize::from(column)] = new.borrowed();
    }
    let (key, body) = encode_row(child, &values).map_err(|_| removal.violation())?;
    let mut insert = Operation::new(OperationKind::Insert, child, key)?;
    (insert.row, insert.expiry) = (Some(body), Some(deleted.head.expiry));
    Ok(insert)
}
