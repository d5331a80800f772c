//! Weakens the lock of a read whose binding states its [`Intent`]. See `docs/internals/locking.md`.

use twofold_proto::{
    catalog::{Index, schema::Schema},
    error::{Error, ErrorCode},
    ids::PartitionId,
    operation::{
        OperationRef,
        evaluate::CurrentRow,
        filter::Condition,
        metadata_lock::{Binding, Intent},
    },
    row::index::{EntryRange, encode_entry, truncation},
};
use twofold_storage::{
    lock::{LockKey, Mode},
    range_lock::Rows,
};

use super::{
    ParticipantState,
    children::entry_of,
    local::{Local, PendingWrite, Taken},
};
use crate::worker::{Worker, context::Context, replica::WriteSets};

/// With this many range locks at the worker, a foreign key check locks the row instead of its entry.
const ENTRY_LOCKS_MAX: usize = 256;
/// Likewise if the row has more pending versions than this.
const VERSIONS_EXAMINED_MAX: usize = 16;

impl Worker {
    /// The lock that a read needs on its key, if it has asked for `mode`.
    #[cold]
    pub(in crate::worker) fn mode_for(
        &mut self,
        (slot, index): (u32, u16),
        (schema, operation): (&Schema, &OperationRef<'_>),
        key: &LockKey<'_>,
        (binding, mode): (Binding, Mode),
    ) -> Option<Mode> {
        match binding.intent {
            Intent::Insert => {
                self.participant.locals.get_mut(slot)?.statement.as_mut()?.locks_for_insert = true
            }
            Intent::Row | Intent::Candidate
                if self.cx.store.row(key.table, key.partition, key.tag, key.key).is_none()
                    && self.participant.is_settled(
                        &mut self.cx,
                        &mut self.batches,
                        &mut self.write_sets,
                        slot,
                        key,
                    ) =>
            {
                if !binding.is_read_committed {
                    return Some(Mode::Shared);
                }
                if let Some(lock) = self.participant.locks.find(key) {
                    self.participant.release_if_new(&mut self.cx, slot, lock, key.partition);
                }
                return None;
            }
            Intent::Reference
                if self.participant.lock_entry(&self.cx, (slot, index), schema, operation, key).is_some() =>
            {
                return None;
            }
            Intent::Any
            | Intent::Entry
            | Intent::Row
            | Intent::Candidate
            | Intent::Reference
            | Intent::Child
            | Intent::Cascade
            | Intent::Checked
            | Intent::Ranges
            | Intent::Upsert => {}
        }
        Some(mode)
    }
}

impl ParticipantState {
    /// Locks a child row's entry in the index of the foreign key that a read tests, unless an open write may remove that entry.
    fn lock_entry(
        &mut self,
        cx: &Context,
        (slot, position): (u32, u16),
        schema: &Schema,
        operation: &OperationRef<'_>,
        key: &LockKey<'_>,
    ) -> Option<()> {
        let column = |condition| {
            if let Ok(Condition::Column { column, .. }) = condition { Some(column) } else { None }
        };
        let columns: Vec<u16> =
            operation.parse_body().ok()?.conditions.conditions().map(column).collect::<Option<_>>()?;
        let relation = schema.constraints().to_parents.iter().find(|relation| relation.columns == columns)?;
        let index = schema.index(relation.index?).filter(|index| truncation(schema, index).is_none())?;
        let entry =
            committed_entry(cx, schema, index, key).filter(|_| self.ranges.len() < ENTRY_LOCKS_MAX)?;
        if let Some(lock) = self.locks.find(key)
            && let Some((holder, is_prepared)) = self.locks.exclusive(lock)
        {
            let here = self.locals.get(holder).filter(|_| !is_prepared)?.partitions.get(key.partition)?;
            let mut version = self.locks.pending(lock);
            for _ in 0..VERSIONS_EXAMINED_MAX {
                let Some(at) = version else { break };
                let write = here.writes.get(at as usize)?;
                entry_of(schema, index, &here.image(write)).filter(|pending| *pending == entry)?;
                version = write.previous;
            }
            if version.is_some() {
                return None;
            }
        }
        let range = EntryRange { to: Some([&entry[..], &[0]].concat()), from: entry };
        let (local, partition) = (self.locals.get_mut(slot)?, key.partition);
        let rows = Rows { partition: Some(partition), of_index: Some((index.id, range)) };
        let id = self.ranges.add_entry_lock(schema.id, (slot, local.age()), partition, rows);
        if local.statement.as_ref()?.tentative {
            local.record_step(position, partition, Taken::Range(id));
        }
        Some(())
    }

    /// The scans that wait for the row of a transaction's latest write in a partition, if that write has moved the row in an index.
    pub(super) fn scans_awaiting(&self, cx: &Context, slot: u32, partition: PartitionId) -> Vec<u32> {
        let here = self.locals.get(slot).and_then(|local| local.partitions.get(partition));
        let Some((here, write @ PendingWrite { lock, .. })) =
            here.and_then(|here| Some((here, here.writes.last()?)))
        else {
            return Vec::new();
        };
        let is_scan = |waiter: &u32| {
            let read = self.locals.get(*waiter).and_then(Local::waiting_operation);
            read.and_then(|read| Binding::split(read.body).0)
                .is_some_and(|binding| binding.intent == Intent::Candidate)
        };
        let (scans, key) =
            (self.locks.waiters(*lock).filter(is_scan).collect::<Vec<_>>(), self.locks.key(*lock));
        let has_moved = cx.tables.get(key.table).filter(|_| !scans.is_empty()).is_some_and(|schema| {
            schema.indexes.iter().any(|index| {
                let pending = entry_of(schema, index, &here.image(write));
                pending.is_some() && pending != committed_entry(cx, schema, index, &key)
            })
        });
        if has_moved { scans } else { Vec::new() }
    }

    /// Tells scans that the entry which they wait at may be gone, although its row is still locked.
    pub(super) fn dismiss(&mut self, cx: &mut Context, write_sets: &mut WriteSets, scans: Vec<u32>) {
        for scan in scans {
            let error = Error::new(ErrorCode::ConditionFalse, "the awaited write was undone");
            self.statement_failed(cx, write_sets, scan, None, true, error);
        }
    }
}

/// The entry of a committed row.
fn committed_entry(cx: &Context, schema: &Schema, index: &Index, key: &LockKey<'_>) -> Option<Vec<u8>> {
    let (mut skeleton, mut entry) = (Vec::new(), Vec::new());
    let row = cx.store.row(key.table, key.partition, key.tag, key.key)?.indexed(&mut skeleton);
    encode_entry(schema, index, &CurrentRow::stored(schema, row).row, &mut entry).ok().map(|()| entry)
}
