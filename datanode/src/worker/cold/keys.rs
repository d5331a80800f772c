//! The cold rows that key operations need.

use twofold_proto::{
    catalog::schema::Schema,
    error::Error,
    operation::{OperationKind, OperationRef},
    wire::Reader,
};
use twofold_redis::operation::is_command;
use twofold_storage::{arena::StoredRow, fragment::row_tag, place::Place, store::Lookup};

use super::{Cold, fetch::Waiter};
use crate::worker::{
    context::Context,
    participant::{ParticipantState, Wait, parse_operation},
};

/// Later operations of a statement whose rows are fetched together with the one that it waits for.
const OPERATIONS_AHEAD: usize = 128;

impl Cold {
    /// Whether a key's row must be fetched before it can be read. Otherwise the row counts as used.
    #[inline]
    pub fn is_cold(&mut self, cx: &mut Context, place: Place, key: &[u8]) -> bool {
        cx.store.is_disk_table(place.table) && self.look_up(cx, place, key) == Lookup::Miss
    }

    #[inline(never)]
    fn look_up(&mut self, cx: &mut Context, place: Place, key: &[u8]) -> Lookup {
        let lookup = cx.store.look_up(place, key);
        self.counts.hits += u64::from(lookup == Lookup::Hit);
        self.counts.misses += u64::from(lookup == Lookup::Fetched);
        lookup
    }

    fn awaits_spill_for(&self, cx: &Context, operation: &OperationRef<'_>) -> bool {
        operation.writes()
            && operation.kind != OperationKind::Delete
            && self.awaits_spill(cx, operation.key.len() + operation.body.len())
    }

    /// Whether a write to a disk table needs a transaction, because it may have to wait or fail.
    #[inline(never)]
    pub fn bars_batching(&mut self, cx: &mut Context, place: Place, operation: &OperationRef<'_>) -> bool {
        let is_barred = self.space.exists() || self.awaits_spill_for(cx, operation);
        let lookup = if is_barred { Lookup::Miss } else { cx.store.look_up(place, operation.key) };
        self.counts.hits += u64::from(lookup == Lookup::Hit);
        matches!(lookup, Lookup::Miss | Lookup::Fetched)
    }

    /// Returns what an operation must wait for while there are disk tables. This precedes its lock, so that others need not
    /// wait for the disk too. `later` holds the statement's remaining operations.
    #[inline(never)]
    pub fn await_operation(
        &mut self,
        cx: &mut Context,
        participant: &ParticipantState,
        slot: u32,
        operation: &OperationRef<'_>,
        later: &[u8],
    ) -> Result<Option<Wait>, Error> {
        if self.awaits_spill_for(cx, operation) {
            return Ok(Some(Wait::Memory));
        }
        let is_on_disk =
            operation.kind != OperationKind::LockRange && cx.store.is_disk_table(operation.table);
        let schema = is_on_disk.then(|| cx.tables.get(operation.table)).flatten();
        let Some(place) = schema.map(|schema| place_of(cx, schema, operation)) else { return Ok(None) };
        if !cx.partitions.serves(place.partition)
            || !self.is_cold(cx, place, operation.key)
            || needed_stub(cx, operation).is_none()
        {
            return Ok(None);
        }
        cx.store.require(place, operation.key);
        let mut reader = Reader::new(later, "operations");
        for (_, next) in std::iter::from_fn(|| parse_operation(&mut reader).ok()).take(OPERATIONS_AHEAD) {
            if cx.store.is_step_spent(OPERATIONS_AHEAD) {
                break;
            }
            needed_stub(cx, &next).into_iter().for_each(|place| cx.store.require(place, next.key));
        }
        self.await_statement_rows(cx, participant, slot)
    }

    /// Ends an operation that may have met cold rows. Returns what its statement must wait for, if anything.
    pub fn await_statement_rows(
        &mut self,
        cx: &mut Context,
        participant: &ParticipantState,
        slot: u32,
    ) -> Result<Option<Wait>, Error> {
        let transaction = participant.locals().get(slot).expect("it runs").id;
        Ok(self.await_rows(cx, true, || Waiter::Statement { slot, transaction })?.map(Wait::Rows))
    }
}

/// The place of an operation's row, if that is a stub and the operation needs more than its skeleton.
fn needed_stub(cx: &Context, operation: &OperationRef<'_>) -> Option<Place> {
    let schema = cx.tables.get(operation.table).filter(|_| operation.kind != OperationKind::LockRange)?;
    let place = place_of(cx, schema, operation);
    let row = cx.store.row(place.table, place.partition, place.tag, operation.key)?;
    (row.is_stub() && !is_blind(cx, schema, operation, row)).then_some(place)
}

fn place_of(cx: &Context, schema: &Schema, operation: &OperationRef<'_>) -> Place {
    let partition = operation.hash.partition(cx.config.partitions);
    Place { table: schema.id, partition, tag: row_tag(schema, &operation.hash, operation.key) }
}

/// Whether an operation has the same result on a stub's skeleton as on its row. This saves a read, and lets users delete or
/// replace a row that is lost.
fn is_blind(cx: &Context, schema: &Schema, operation: &OperationRef<'_>, stub: StoredRow<'_>) -> bool {
    // The changes of a fully replicated table's copies carry the old row, and so does the binary log.
    let is_logged = cx.tables.has_binary_log && cx.tables.plan(schema.id).is_some_and(|plan| plan.is_logged);
    if is_command(operation) || schema.copies.is_some() || is_logged {
        return false;
    }
    let Ok(body) = operation.parse_body() else { return false };
    // The result of a Write says whether the row has changed, and CHECK constraints skip unchanged rows.
    let surely_changes = |new: &[u8]| {
        [operation.schema_version, stub.schema_version()] == [schema.version; 2]
            && schema.resolved_constraints().is_none()
            && stub.address().is_some_and(|address| !address.matches(new))
            && stub.indexed(&mut Vec::new()).body() != new
    };
    cx.store.stubs_answer(schema.id, &body)
        && match operation.kind {
            OperationKind::Read | OperationKind::Insert | OperationKind::Delete => true,
            OperationKind::Write => body.assignments.is_none() && body.row.is_some_and(surely_changes),
            #[cfg(feature = "mutations")]
            OperationKind::Update if cx.mutated(crate::mutation::Mutation::UpdateStubs) => true,
            OperationKind::Update | OperationKind::LockRange => false,
        }
}
