//! Gives each write of an active-active table a stamp, in the same write set. See `docs/operating/replication.md`.

use std::sync::Arc;

use twofold_proto::{
    catalog::{
        replication::{Role, Stamp},
        schema::Schema,
    },
    error::Error,
    operation::{
        OperationRef,
        change::{Notes, RowChange},
        evaluate::CurrentRow,
        result::ResultRef,
    },
    time::ClusterTime,
    wire::Reader,
};
use twofold_storage::lock::{LockId, LockKey, Mode};

use crate::worker::{Worker, participant::Progress};

/// The locked stamp of a row that is about to be written.
pub(super) struct LockedStamp {
    lock: LockId,
    stamps: Arc<Schema>,
    /// The new stamp and the previous one.
    pub notes: Notes<'static>,
}

/// Whether an operation's assignments left its row unchanged, as those of an ignored INSERT do.
///
/// Such a row must keep its stamp, or its old values would win over a concurrent write at another site.
#[cold]
pub(super) fn is_noop_update(operation: &OperationRef<'_>, result: &[u8]) -> bool {
    operation.parse_body().is_ok_and(|body| body.assignments.is_some())
        && ResultRef::parse(&mut Reader::new(result, "result")).is_ok_and(|result| !result.head.changed)
}

impl Worker {
    /// Locks the stamp of a locked row, if its table has stamps. `Err(progress)` means that the operation must run again.
    #[cold]
    pub(super) fn lock_stamp(
        &mut self,
        slot: u32,
        index: u16,
        role: Role,
        key: &LockKey<'_>,
    ) -> Result<Result<Option<LockedStamp>, Progress>, Error> {
        let Role::Active { stamps: table, site, grace_ms } = role else { return Ok(Ok(None)) };
        let stamps = self.cx.schema(table, 1)?;
        let lock = match self.lock(slot, index, &LockKey { table, ..*key }, Mode::Exclusive)? {
            Ok(lock) => lock,
            Err(progress) => return Ok(Err(progress)),
        };
        let stored = self.cx.store.row(table, key.partition, key.tag, key.key);
        let previous =
            stored.map_or(Ok(Stamp::NONE), |row| Stamp::of(&CurrentRow::stored(&stamps, row).row))?;
        self.participant.set_commit_deadline(slot, ClusterTime(self.cx.time.0.saturating_add(grace_ms / 2)));
        #[cfg(feature = "mutations")]
        let previous =
            if self.cx.mutated(crate::mutation::Mutation::StampByClock) { Stamp::NONE } else { previous };
        let notes = Notes { stamp: previous.next(self.cx.time, site), previous, key_values: &[] };
        Ok(Ok(Some(LockedStamp { lock, stamps, notes })))
    }

    /// Adds the pending stamp of a change of the table `schema`.
    #[cold]
    pub(super) fn pend_stamp(
        &mut self,
        slot: u32,
        stamp: &LockedStamp,
        schema: &Schema,
        change: &RowChange<'_>,
    ) -> Result<(), Error> {
        let expiry = change.image.row.map(|(expiry, _)| expiry);
        let body = stamp.notes.stamp.body(&stamp.stamps, change.key_values(schema)?, expiry);
        let body = body.map_err(|refusal| refusal.error(schema, Some(change.image.key)))?;
        // A deletion must succeed when memory is full.
        let grows = stamp.notes.previous == Stamp::NONE && expiry.is_some();
        self.pend(slot, stamp.lock, 1, Some((ClusterTime(0), &body)), Notes::default(), grows)
    }
}
