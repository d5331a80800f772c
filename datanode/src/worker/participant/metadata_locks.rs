//! Metadata locks: schema changes wait for the transactions that hold a table, and statements that were bound before a change
//! are refused after it. See `docs/internals/locking.md`.

use std::collections::{BTreeMap, BTreeSet};

use twofold_proto::{
    catalog::schema::Schema,
    error::{Error, ErrorCode},
    ids::{Epoch, TableId},
    message::WhenLocked,
    operation::{
        OperationKind, OperationRef,
        metadata_lock::{Barred, Binding, Intent, MetadataRequest},
        range_lock::LockedRange,
        result::ResultCode,
    },
};
use twofold_storage::lock::{Mode, Woken};

use super::{
    ParticipantState,
    local::{HeldTable, Statement},
    lock_wait::Blocker,
    locking::lock_mode,
    statement::Progress,
};
use crate::worker::{context::Context, replica::WriteSets, upkeep::TableChanges};

#[derive(Clone, Copy, Debug)]
struct Gate {
    /// The slot of its transaction.
    owner: u32,
    barred: Barred,
    admits_before: u64,
}

/// Whoever wants to use a table that it does not hold.
#[derive(Clone, Copy)]
struct Newcomer {
    /// Its own slot and that of its table locks.
    own: [Option<u32>; 2],
    timestamp: u64,
    writes: bool,
}

impl Newcomer {
    /// A request without a transaction. No gate admits it for its age.
    fn independent(writes: bool) -> Newcomer {
        Newcomer { own: [None; 2], timestamp: u64::MAX, writes }
    }
}

#[derive(Debug, Default)]
pub(in crate::worker) struct MetadataLocks {
    /// In order of arrival.
    gates: BTreeMap<TableId, Vec<Gate>>,
    /// By table, the worker's epoch when a gate last ceased to stop readers.
    lifted: BTreeMap<TableId, Epoch>,
    /// By slot, the tickets of the statements that wait for the end of its transaction.
    observers: BTreeMap<u32, BTreeSet<u64>>,
    /// The transactions that were waiting, or had a gate, when another table took the name of a table.
    overtaken: BTreeSet<(u32, TableId)>,
}

impl MetadataLocks {
    /// Whether an operation without a transaction certainly passes all checks.
    #[inline]
    pub fn is_clear(&self, changes: &TableChanges, binding: Option<Binding>) -> bool {
        changes.is_clear(binding)
            && if binding.is_some() { self.gates.is_empty() } else { self.overtaken.is_empty() }
    }

    /// Checks an operation that has no transaction.
    pub fn check_independent(
        &self,
        changes: &TableChanges,
        schema: &Schema,
        operation: &OperationRef<'_>,
        binding: Option<Binding>,
    ) -> Result<(), Error> {
        changes.check_entries(operation)?;
        let Some(binding) = binding.filter(|binding| !binding.holds_table) else { return Ok(()) };
        changes.check_binding(schema, binding)?;
        match operation.writes() || binding.waits_to_read {
            true => self.check_gates(schema, Newcomer::independent(operation.writes())),
            false => Ok(()),
        }
    }

    /// Fails a read in an optimistic snapshot while a gate stops readers. Its query has not held its tables, and may use any.
    #[inline]
    pub fn check_optimistic_read(&self) -> Result<(), Error> {
        match !self.gates.is_empty() && self.gates.values().flatten().any(|gate| gate.barred.has_readers()) {
            true => Err(Error::new(ErrorCode::SnapshotTooOld, "a table is locked against readers")),
            false => Ok(()),
        }
    }

    /// Fails an early hold unless the table's readers have passed ever since the worker left this epoch.
    pub fn check_ungated_since(&self, table: TableId, epoch: Epoch) -> Result<(), Error> {
        let is_gated = self.gates_of(table).iter().any(|gate| gate.barred.has_readers());
        match is_gated || self.lifted.get(&table).is_some_and(|lifted| *lifted > epoch) {
            true => Err(Error::new(ErrorCode::SnapshotTooOld, "the table has been locked against readers")),
            false => Ok(()),
        }
    }

    fn check_gates(&self, schema: &Schema, newcomer: Newcomer) -> Result<(), Error> {
        if self.stopping(schema.id, newcomer).next().is_none() {
            return Ok(());
        }
        Err(locked(schema))
    }

    /// Refuses a write without a binding that has waited for the RENAME which retired its table, or would wait for it. Its client
    /// chose the table by the old name.
    fn check_not_overtaken(&self, slot: u32, schema: &Schema) -> Result<(), Error> {
        let mut slots = self.gates_of(schema.id).iter().map(|gate| gate.owner).chain([slot]);
        if !slots.any(|slot| self.overtaken.contains(&(slot, schema.id))) {
            return Ok(());
        }
        Err(name_taken(schema))
    }

    fn gates_of(&self, table: TableId) -> &[Gate] {
        self.gates.get(&table).map_or(&[], Vec::as_slice)
    }

    /// The owners of the gates that stop a newcomer.
    fn stopping(&self, table: TableId, newcomer: Newcomer) -> impl Iterator<Item = u32> {
        let stops = move |gate: &&Gate| {
            !newcomer.own.contains(&Some(gate.owner))
                && (newcomer.writes || gate.barred.has_readers())
                && newcomer.timestamp >= gate.admits_before
        };
        self.gates_of(table).iter().filter(stops).map(|gate| gate.owner)
    }

    fn set_gate(&mut self, table: TableId, gate: Gate, epoch: Epoch, woken: &mut Woken) {
        let gates = self.gates.entry(table).or_default();
        match gates.iter_mut().find(|earlier| earlier.owner == gate.owner) {
            Some(earlier) => {
                self.lifted.extend(earlier.barred.has_readers().then_some((table, epoch)));
                *earlier = gate;
                // It may stop fewer statements now.
                woken.observers.extend(self.observers.remove(&gate.owner).unwrap_or_default());
            }
            None => gates.push(gate),
        }
    }

    /// Moves the gates of a table that is gone to its replacement, if it has one.
    pub fn pass_on(&mut self, table: TableId, successor: Option<TableId>) {
        self.lifted.remove(&table);
        if let Some((gates, successor)) = self.gates.remove(&table).zip(successor) {
            self.gates.insert(successor, gates);
        }
    }

    pub fn observe(&mut self, slot: u32, ticket: u64) {
        self.observers.entry(slot).or_default().insert(ticket);
    }

    pub fn forget(&mut self, slot: u32, ticket: u64) {
        self.observers.get_mut(&slot).map(|tickets| tickets.remove(&ticket));
    }

    /// A transaction has ended.
    #[inline]
    pub fn release(&mut self, slot: u32, epoch: Epoch, woken: &mut Woken) {
        if self.gates.is_empty() && self.observers.is_empty() && self.overtaken.is_empty() {
            return;
        }
        self.overtaken.retain(|(other, _)| *other != slot);
        self.gates.retain(|table, gates| {
            for gate in gates.extract_if(.., |gate| gate.owner == slot) {
                self.lifted.extend(gate.barred.has_readers().then_some((*table, epoch)));
            }
            !gates.is_empty()
        });
        woken.observers.extend(self.observers.remove(&slot).unwrap_or_default());
    }

    /// The slots of all transactions that have gates or are waited for.
    pub fn slots(&self) -> impl Iterator<Item = u32> {
        self.gates.values().flatten().map(|gate| gate.owner).chain(self.observers.keys().copied())
    }
}

#[cold]
pub(super) fn name_taken(schema: &Schema) -> Error {
    let text = format!("another table has just taken the former name of table `{}`", schema.name);
    Error::new(ErrorCode::TableChanged, text)
}

/// The sender of the refused operation waits with a `Hold` request, and then finds out whether its statement is still valid.
fn locked(schema: &Schema) -> Error {
    Error::new(ErrorCode::TableChanged, format!("table `{}` is locked by another session", schema.name))
}

/// Whether an operation is the check or the action of a foreign key, which has a binding only for its intent: its statement has not
/// named this table. The only other bound operation of a request that is sent alone is an autocommit write.
#[inline]
fn is_of_foreign_key(statement: &Statement, operation: &OperationRef<'_>, binding: Binding) -> bool {
    statement.alone && (!operation.writes() || binding.intent == Intent::Cascade)
}

/// The table whose unique index has these entries, or else the table itself.
fn owner_of<'c>(cx: &'c Context, schema: &'c Schema) -> &'c Schema {
    let owner = cx.tables.catalog().owner_of(schema.id).and_then(|owner| cx.tables.get(owner.id));
    owner.map_or(schema, |owner| owner)
}

/// Whether a locking read of an entry with this binding stands for a hold request on the index's table.
#[inline]
fn holds_owner(binding: Binding) -> bool {
    match binding.intent {
        Intent::Entry => binding.waits_to_read && !binding.holds_table,
        Intent::Upsert => !binding.holds_table,
        _ => false,
    }
}

impl ParticipantState {
    /// Checks an operation of a transaction against metadata locks, and records that the transaction holds its table. Returns the
    /// progress of a [`MetadataRequest`], and `None` for any other operation, which can now run.
    #[inline]
    pub fn use_table(
        &mut self,
        cx: &mut Context,
        write_sets: &mut WriteSets,
        (slot, index): (u32, u16),
        schema: &Schema,
        operation: &OperationRef<'_>,
        binding: Option<Binding>,
    ) -> Result<Option<Progress>, (bool, Error)> {
        let local = self.locals.get(slot).expect("it runs");
        if operation.kind == OperationKind::LockRange {
            if let Some(request) = MetadataRequest::of(operation) {
                return self
                    .run_metadata_request(cx, write_sets, (slot, index), schema, request, binding)
                    .map(Some);
            }
            if matches!(LockedRange::with_gate(operation), Ok((_, Some(_)))) {
                return Ok(None);
            }
        }
        let statement = local.statement.as_ref().expect("it runs");
        let mode = lock_mode(operation, statement.serializable);
        let is_unbound = binding.is_none();
        let binding = binding.filter(|binding| !is_of_foreign_key(statement, operation, *binding));
        if let Some((binding, mode)) = binding.zip(mode).filter(|(binding, _)| holds_owner(*binding)) {
            self.hold_owner(cx, slot, schema, operation, (binding, mode))?;
        }
        if !self.metadata.is_clear(cx.tables.changes(), binding) {
            if is_unbound && operation.writes() && operation.kind != OperationKind::LockRange {
                self.metadata.check_not_overtaken(slot, schema).map_err(|error| (true, error))?;
            }
            self.check_operation(cx, slot, schema, operation, (binding, mode))?;
        }
        // These gates do not stop operations without a binding. An unending series of them would starve a drain, and one that waits
        // at the gate of the table lock would deadlock with it. The table lock waits for their writes.
        let local = self.locals.get_mut(slot).expect("it runs");
        if mode.is_some()
            && (binding.is_some() || !local.is_independent() && self.metadata.gates_of(schema.id).is_empty())
        {
            let writes = mode == Some(Mode::Exclusive);
            local.hold_table(HeldTable { table: schema.id, is_bound: binding.is_some(), writes });
        }
        Ok(None)
    }

    /// Checks and holds the table that owns an operation's table, as if the operation locked one of its rows.
    #[cold]
    fn hold_owner(
        &mut self,
        cx: &Context,
        slot: u32,
        schema: &Schema,
        operation: &OperationRef<'_>,
        (binding, mode): (Binding, Mode),
    ) -> Result<(), (bool, Error)> {
        let owner = owner_of(cx, schema);
        self.check_operation(cx, slot, owner, operation, (Some(binding), Some(mode)))?;
        let held = HeldTable { table: owner.id, is_bound: true, writes: mode == Mode::Exclusive };
        self.locals.get_mut(slot).expect("it runs").hold_table(held);
        Ok(())
    }

    /// Another table has taken the name of this one.
    pub fn retire_table(&mut self, table: TableId) {
        let Some(gates) = self.metadata.gates.get(&table) else { return };
        let waiting = self.locals.iter().filter(|(_, local)| local.statement.is_some()).map(|(slot, _)| slot);
        let slots = gates.iter().map(|gate| gate.owner).chain(waiting);
        self.metadata.overtaken.extend(slots.map(|slot| (slot, table)));
    }

    fn newcomer(&self, slot: u32, writes: bool) -> Newcomer {
        let local = self.locals.get(slot).expect("it runs");
        let timestamp = if local.is_independent() { u64::MAX } else { local.timestamp };
        Newcomer { own: [Some(slot), self.table_lock_holder(local)], timestamp, writes }
    }

    fn holds_table(&self, slot: u32, table: TableId, binding: Option<Binding>) -> bool {
        binding.is_some_and(|binding| binding.holds_table)
            || self.locals.get(slot).expect("it runs").holds_table(table)
    }

    #[cold]
    fn check_operation(
        &self,
        cx: &Context,
        slot: u32,
        schema: &Schema,
        operation: &OperationRef<'_>,
        (binding, mode): (Option<Binding>, Option<Mode>),
    ) -> Result<(), (bool, Error)> {
        cx.tables.changes().check_entries(operation).map_err(|error| (true, error))?;
        let Some(binding) = binding else { return Ok(()) };
        let writes = mode == Some(Mode::Exclusive);
        if self.holds_table(slot, schema.id, Some(binding)) {
            if writes && self.metadata.gates_of(schema.id).iter().any(|gate| gate.barred.fails_writers()) {
                let text =
                    format!("a rebuild of table `{}` blocks writes and waits for readers", schema.name);
                return Err((false, Error::new(ErrorCode::Deadlock, text)));
            }
            if writes && binding.waits_to_read && !self.table_lockers(slot, schema.id).is_empty() {
                return Err((true, locked(schema)));
            }
            return Ok(());
        }
        // An entry may be missing, and then no row of its table is read.
        let schema =
            if binding.intent == Intent::Entry && mode.is_none() { owner_of(cx, schema) } else { schema };
        cx.tables.changes().check_binding(schema, binding).map_err(|error| (true, error))?;
        if mode.is_some() || binding.waits_to_read {
            self.metadata.check_gates(schema, self.newcomer(slot, writes)).map_err(|error| (true, error))?;
        }
        Ok(())
    }

    fn run_metadata_request(
        &mut self,
        cx: &mut Context,
        write_sets: &mut WriteSets,
        (slot, index): (u32, u16),
        schema: &Schema,
        request: MetadataRequest,
        binding: Option<Binding>,
    ) -> Result<Progress, (bool, Error)> {
        let (table, holds) = (schema.id, self.holds_table(slot, schema.id, binding));
        if let Some(binding) = binding.filter(|_| !holds) {
            cx.tables.changes().check_binding(schema, binding).map_err(|error| (true, error))?;
        }
        let blockers: Vec<u32> = match request {
            MetadataRequest::Hold { writes: true } if holds => self.table_lockers(slot, table),
            MetadataRequest::Hold { .. } if holds => Vec::new(),
            MetadataRequest::Hold { writes } => {
                self.metadata.stopping(table, self.newcomer(slot, writes)).collect()
            }
            MetadataRequest::Gate { barred, admits_before } => {
                self.metadata.set_gate(
                    table,
                    Gate { owner: slot, barred, admits_before },
                    cx.epoch,
                    &mut self.woken,
                );
                self.wake(cx);
                Vec::new()
            }
            MetadataRequest::Drain => self.holders_of(cx, slot, table),
            MetadataRequest::AwaitWriters { before } => self.writers_of(cx, slot, table, before),
        };
        if blockers.is_empty() {
            if let MetadataRequest::Hold { writes } = request {
                self.locals.get_mut(slot).expect("it runs").hold_table(HeldTable {
                    table,
                    is_bound: true,
                    writes,
                });
            }
            return Ok(self.plain_result(slot, index, ResultCode::Ok));
        }
        let local = self.locals.get(slot).expect("it runs");
        if local.statement.as_ref().is_some_and(|statement| statement.tentative)
            || local.options().when_locked != WhenLocked::Wait
        {
            return Ok(Progress::Conflict(None));
        }
        Ok(Progress::Waits(self.await_end(
            cx,
            write_sets,
            slot,
            blockers.into_iter().map(Blocker::Transaction).collect(),
        )))
    }

    /// The other sessions whose LOCK TABLES has been granted here. They stop the writes even of a transaction that holds the table.
    fn table_lockers(&self, slot: u32, table: TableId) -> Vec<u32> {
        let owners = self.metadata.stopping(table, self.newcomer(slot, true));
        owners.filter(|owner| self.ranges.holds_all(*owner, table)).collect()
    }

    /// The transactions that must end before the one in `slot` can change a table.
    fn holders_of(&self, cx: &mut Context, slot: u32, table: TableId) -> Vec<u32> {
        cx.pacing.charge(self.locals.len() as u64);
        let own = self.newcomer(slot, true).own;
        let holders = self.locals.iter().filter(|(other, local)| {
            !own.contains(&Some(*other)) && !local.has_ended && local.holds_table(table)
        });
        // Gates that came after the session's own table lock are waiting for that lock.
        let earlier = self.metadata.gates_of(table).iter().map(|gate| gate.owner);
        holders
            .map(|(other, _)| other)
            .chain(earlier.take_while(|owner| !own.contains(&Some(*owner))))
            .collect()
    }

    /// The other transactions that began before this time and hold a table in order to write.
    fn writers_of(&self, cx: &mut Context, slot: u32, table: TableId, before: u64) -> Vec<u32> {
        cx.pacing.charge(self.locals.len() as u64);
        let own = self.newcomer(slot, true).own;
        let writers = self.locals.iter().filter(|(other, local)| {
            !own.contains(&Some(*other))
                && !local.has_ended
                && local.timestamp < before
                && local.held_tables.iter().any(|held| held.table == table && held.writes)
        });
        writers.map(|(other, _)| other).collect()
    }
}
