//! Unique indexes that come to tables with rows: each primary goes through its rows, and sees to it that they have their entries. See
//! `docs/internals/indexes.md`. The same pass deletes and backfills the copies of fully replicated tables when their layout changes.

use std::collections::BTreeMap;

use twofold_proto::{
    catalog::{Index, schema::IndexState, unique::entry_changes},
    error::{Error, ErrorClass, ErrorCode},
    ids::{Epoch, IndexId, PartitionId, TableId, TransactionId, ViewNumber},
    link::links::LinkId,
    message::{IndependentWrite, Outcome},
    operation::{LockMode, Operation, OperationKind, evaluate::CurrentRow},
    topology::CopyState,
};

use super::CoordinatorState;
use crate::{
    local::Word,
    worker::{Worker, context::Context, participant::ParticipantState, replica::Redo, upkeep::Moves},
};

/// Rows whose entries are being made at once.
const UNDER_WAY_MAX: usize = 512;
/// The same for copies, while the worker gives way to requests.
const UNDER_WAY_BUSY_MAX: usize = 32;
/// Rows and partitions looked at at each tick.
const VISITED_MAX: usize = 4096;

/// A row that is to have its entries.
#[derive(Debug)]
struct Row {
    table: TableId,
    partition: PartitionId,
    key: Vec<u8>,
}

/// What unique indexes that are being built lack of this worker's rows.
#[derive(Debug, Default)]
pub(in crate::worker) struct Entering {
    /// The indexes, by table. The tables of `copies` are listed even without any.
    indexes: BTreeMap<TableId, Vec<IndexId>>,
    /// The tables of copies that are being cleared, or the fully replicated tables whose copies are being filled.
    copies: BTreeMap<TableId, CopyState>,
    /// Where there are rows yet to be looked at, from which tag on.
    left: BTreeMap<(TableId, PartitionId), u64>,
    /// Transactions that may have written rows of these tables when nobody here told of entries that come, or under another primary. They
    /// are waited for: then their rows are there to be seen. `None`: yet to be listed.
    earlier: Option<Vec<(u32, TransactionId)>>,
    under_way: BTreeMap<TransactionId, Row>,
    again: Vec<Row>,
    /// The epoch in which all was found to be done.
    done: Option<Epoch>,
    /// Whether the next step need not wait for a tick.
    is_due: bool,
    unbuildable: BTreeMap<IndexId, Error>,
    /// What the node was told.
    told: (ViewNumber, u64),
    told_unbuildable: Option<IndexId>,
}

impl Entering {
    /// Whether the transaction is one that sees to a row's entries.
    pub fn is_under_way(&self, id: TransactionId) -> bool {
        self.under_way.contains_key(&id)
    }

    /// The row needs no more. Returns whether the transaction was about one.
    pub fn end(&mut self, id: TransactionId) -> bool {
        self.take(id).is_some()
    }

    fn take(&mut self, id: TransactionId) -> Option<Row> {
        let row = self.under_way.remove(&id)?;
        self.is_due |= self.under_way.is_empty();
        Some(row)
    }

    /// Whether [`Worker::continue_backfill`] has something to do.
    #[inline]
    pub fn is_due(&self) -> bool {
        self.is_due
    }

    /// [`Entering::end`] for a transaction that changed no entry. The deletion of a copy changes none, and must commit.
    pub fn end_unless_deleting(&mut self, id: TransactionId) -> bool {
        self.under_way.get(&id).is_some_and(|row| !self.clears(row.table)) && self.end(id)
    }

    fn clears(&self, table: TableId) -> bool {
        self.copies.get(&table) == Some(&CopyState::Clearing)
    }

    pub fn fills_copies_of(&self, table: TableId) -> bool {
        self.copies.get(&table) == Some(&CopyState::Filling)
    }

    pub fn has_copies_left(&self) -> bool {
        !self.copies.is_empty() && self.done.is_none()
    }

    /// A transaction has ended. If it was about a row, this is tried again where it has failed. Returns whether a row has got its entries.
    pub fn decided(&mut self, id: TransactionId, outcome: Outcome) -> bool {
        let Some(row) = self.take(id) else { return false };
        let is_entered = outcome != Outcome::Aborted;
        self.again.extend(Some(row).filter(|_| !is_entered));
        is_entered
    }

    /// This worker begins to serve a partition: what its rows lack is seen to anew.
    pub fn serves(&mut self, partition: PartitionId) {
        let tables = self.indexes.keys().copied().collect::<Vec<_>>();
        tables.into_iter().for_each(|table| self.begin(table, [partition]));
    }

    fn begin(&mut self, table: TableId, partitions: impl IntoIterator<Item = PartitionId>) {
        self.left.extend(partitions.into_iter().map(|partition| ((table, partition), 0)));
        (self.earlier, self.done) = (None, None);
    }
}

impl CoordinatorState {
    /// The tables have changed, or the state of the copies.
    pub fn find_unentered(&mut self, cx: &mut Context) {
        let mut indexes = BTreeMap::new();
        for schema in
            cx.tables.with_upkeep().map(|plan| &plan.schema).filter(|schema| schema.has_entry_tables())
        {
            let is_building = |index: &&Index| matches!(index.state, IndexState::Building { .. });
            let with_entries = schema.indexes.iter().filter(|index| index.entry_table_id().is_some());
            let building: Vec<IndexId> = with_entries.filter(is_building).map(|index| index.id).collect();
            if !building.is_empty() {
                indexes.insert(schema.id, building);
            }
        }
        let state = cx.membership.copy_state();
        let copies = cx.tables.with_upkeep().map(|plan| &plan.schema).filter_map(|schema| {
            match (state, schema.copies?) {
                (CopyState::Clearing, copies) => Some((copies, state)),
                (CopyState::Filling, _) if cx.membership.groups().are_several() => Some((schema.id, state)),
                _ => None,
            }
        });
        let entering = &mut self.entering;
        let earlier_copies = std::mem::replace(&mut entering.copies, copies.collect());
        entering.copies.keys().for_each(|&table| _ = indexes.entry(table).or_default());
        entering.left.retain(|(table, _), _| indexes.contains_key(table));
        entering.again.retain(|row| indexes.contains_key(&row.table));
        entering.unbuildable.retain(|index, _| indexes.values().flatten().any(|building| building == index));
        for (&table, building) in &indexes {
            let known = entering.indexes.get(&table);
            if building.iter().any(|index| known.is_none_or(|known| !known.contains(index)))
                || entering.copies.contains_key(&table) && !earlier_copies.contains_key(&table)
            {
                let served = (0..cx.config.partitions).map(PartitionId);
                let served = served.filter(|partition| cx.partitions.serves(*partition));
                entering.begin(table, served);
            }
        }
        (entering.is_due, entering.indexes) = (!indexes.is_empty(), indexes);
        self.tell_unbuildable(cx);
    }

    /// More epochs are durable.
    pub fn note_durable(&mut self) {
        self.entering.is_due |= self.entering.done.is_some() && !self.entering.indexes.is_empty();
    }

    fn are_earlier_open(&mut self, participant: &ParticipantState) -> bool {
        let (locks, indexes) = (participant.locks(), &self.entering.indexes);
        let earlier = self.entering.earlier.get_or_insert_with(|| {
            let locals = participant.locals().iter().filter(|(_, local)| {
                local.locks().any(|lock| {
                    locks.exclusive(lock).is_some() && indexes.contains_key(&locks.key(lock).table)
                })
            });
            locals.map(|(slot, local)| (slot, local.id)).collect()
        });
        earlier.retain(|&(slot, id)| participant.locals().get(slot).is_some_and(|local| local.id == id));
        !earlier.is_empty()
    }

    fn look_for_rows(&mut self, cx: &mut Context, moves: &Moves) {
        let mut visited = 0;
        while let Some((&(table, partition), &tag)) = self.entering.left.first_key_value() {
            let concerns_copies = self.entering.copies.contains_key(&table);
            let most = if concerns_copies && moves.yields_to_requests(cx) {
                UNDER_WAY_BUSY_MAX
            } else {
                UNDER_WAY_MAX
            };
            let room = most.saturating_sub(self.entering.under_way.len());
            if room == 0 || visited >= VISITED_MAX {
                return;
            }
            visited += 1;
            let schema = cx.tables[table].clone();
            let (mut rows, mut fault, mut next) = (Vec::new(), None, None);
            if cx.partitions.serves(partition) {
                let (stored, behind) = cx.store.rows_from(table, partition, tag, room);
                next = behind;
                visited += stored.len();
                let mut skeleton = Vec::new();
                for row in stored {
                    let row = CurrentRow::stored(&schema, row.indexed(&mut skeleton));
                    let mut changes = Vec::new();
                    let lacks = entry_changes(&schema, 0, None, Some(&row.row), &mut changes);
                    if row.expiry.0 != 0 {
                        let text = format!(
                            "table `{}` has rows that expire, and cannot have a unique index",
                            schema.name
                        );
                        fault = Some(Error::new(ErrorCode::NotSupported, text));
                    } else if let Err(refusal) = lacks {
                        fault = Some(refusal.error(&schema, Some(row.row.key())));
                    } else if concerns_copies || !changes.is_empty() {
                        rows.push(Row { table, partition, key: row.row.key().to_vec() });
                    }
                }
            }
            if let Some(error) = fault {
                // Others may be built that the table has been given: once this one is dropped it goes on here.
                return self.note_unbuildable(cx, table, None, error);
            }
            match next {
                Some(tag) => _ = self.entering.left.insert((table, partition), tag),
                None => _ = self.entering.left.remove(&(table, partition)),
            }
            rows.into_iter().for_each(|row| self.enter_row(cx, row));
        }
    }

    /// Has the entries made that a row lacks: a transaction reads it with a lock, and its TC, this worker, makes them.
    fn enter_row(&mut self, cx: &mut Context, row: Row) {
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::SkipOldRows) {
            return;
        }
        let id = cx.own_transaction();
        let deletes = self.entering.clears(row.table);
        let kind = if deletes { OperationKind::Delete } else { OperationKind::Read };
        let operation = Operation::new(kind, &cx.tables[row.table], row.key.clone());
        let mut operation = operation.expect("stored rows have keys of their tables");
        match deletes {
            true => operation.hash = operation.hash.moved(row.partition),
            false => operation.lock = LockMode::Shared,
        }
        self.entering.under_way.insert(id, row);
        // As the youngest it makes way for everybody.
        let write = IndependentWrite { request: 0, number: id.number, timestamp: u64::MAX, commit_number: 0 };
        self.coordinate_write(cx, LinkId::NONE, id, &write, &operation.to_bytes(), Default::default())
            .expect("its number is new");
    }

    /// A transaction has failed. If it was about a row's entries, these may be of an index that cannot be. The row is tried again nevertheless:
    /// other indexes may want it.
    pub(super) fn cannot_enter(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        index: Option<IndexId>,
        error: &Error,
    ) {
        let is_final = error.code.class() == ErrorClass::Permanent || error.code.is_out_of_space();
        if is_final && let Some(row) = self.entering.under_way.get(&id) {
            self.note_unbuildable(cx, row.table, index, error.clone());
        }
    }

    /// An index of the table cannot be built: this one, if it is known which.
    fn note_unbuildable(&mut self, cx: &mut Context, table: TableId, index: Option<IndexId>, error: Error) {
        let Some(building) = self.entering.indexes.get(&table).filter(|building| !building.is_empty()) else {
            return;
        };
        let index = index.filter(|index| building.contains(index)).unwrap_or(building[0]);
        self.entering.unbuildable.entry(index).or_insert(error);
        self.tell_unbuildable(cx);
    }

    fn tell_unbuildable(&mut self, cx: &mut Context) {
        let first = self.entering.unbuildable.first_key_value().map(|(&index, error)| (index, error.clone()));
        let index = first.as_ref().map(|(index, _)| *index);
        if std::mem::replace(&mut self.entering.told_unbuildable, index) != index {
            cx.tell_node(Word::Unbuildable(first));
        }
    }

    /// Tells the node once no row of this worker lacks an entry, and none will after a restart of the cluster.
    fn tell_entered(&mut self, cx: &mut Context, redo: &Redo) {
        let is_taking_over = !cx.partitions.serves_all(cx.own);
        let entering = &mut self.entering;
        let is_open = !entering.left.is_empty()
            || !entering.under_way.is_empty()
            || !entering.again.is_empty()
            || entering.earlier.as_ref().is_none_or(|earlier| !earlier.is_empty());
        if is_open || is_taking_over {
            entering.done = None;
            return;
        }
        if entering.done.is_none() {
            cx.tell_node(Word::Expedite(cx.epoch));
        }
        let done = *entering.done.get_or_insert(cx.epoch);
        let told = (cx.membership.view().number, cx.tables.catalog_version());
        if redo.durable() >= done && std::mem::replace(&mut entering.told, told) != told {
            cx.tell_node(Word::Entered(told.0, told.1));
        }
    }
}

impl Worker {
    /// Takes the next step of building an index between ticks. Ticks still pace the copies, rows that have met a lock, and the
    /// later rows of a busy worker.
    pub(in crate::worker) fn continue_backfill(&mut self) {
        let entering = &mut self.coordinator.entering;
        if !std::mem::take(&mut entering.is_due) || !entering.copies.is_empty() || !entering.again.is_empty()
        {
            return;
        }
        if entering.earlier.is_none() || entering.left.is_empty() || !self.moves.is_busy(self.cx.now) {
            self.enter_rows();
        }
    }

    /// Goes on with the rows that unique indexes lack.
    pub(in crate::worker) fn enter_rows(&mut self) {
        let entering = &self.coordinator.entering;
        if entering.indexes.is_empty() || !entering.unbuildable.is_empty() || !self.cx.has_lease() {
            return;
        }
        if !self.coordinator.are_earlier_open(&self.participant)
            && self.redo.check_writes(&mut self.cx).is_ok()
        {
            for row in std::mem::take(&mut self.coordinator.entering.again) {
                // Who serves it now, or again, begins anew.
                let is_served = self.cx.partitions.serves(row.partition);
                if is_served && self.coordinator.entering.indexes.contains_key(&row.table) {
                    self.coordinator.enter_row(&mut self.cx, row);
                }
            }
            self.coordinator.look_for_rows(&mut self.cx, &self.moves);
            self.run_tasks();
        }
        self.coordinator.tell_entered(&mut self.cx, &self.redo);
    }
}
