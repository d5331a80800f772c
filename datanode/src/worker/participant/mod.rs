//! The participant: transactions at the primaries of their rows.

mod answers;
mod children;
mod deadlock;
mod handover;
mod independent;
mod intents;
mod local;
mod lock_wait;
mod locking;
mod locking_scan;
mod metadata_locks;
mod pending;
mod prepare;
mod ranges;
mod release;
mod statement;
mod unwind;

use twofold_proto::ids::TransactionId;

pub(super) use self::{
    children::{Found, is_search, search},
    local::{HeldTable, LOCKED_KEY_BYTES, Local, LocalPartition, Origin, Statement, Wait},
    lock_wait::{Blocker, LockWaits, Owner},
    locking::lock_mode,
    metadata_locks::MetadataLocks,
    statement::{PACED, Progress, Results, parse_operation, parse_result, results_too_large},
};
use super::Worker;

impl Worker {
    pub(super) fn begin_local(&mut self, id: TransactionId, timestamp: u64, origin: Origin) -> u32 {
        let mut local = self.locals.recycled();
        local.reset(id, timestamp, origin);
        let indexed = !local.is_independent();
        let slot = self.locals.insert(local);
        if let Origin::Independent { client, .. } = origin {
            self.opened(client);
        }
        if indexed {
            let replaced = self.local_ids.insert(id, slot);
            assert_eq!(replaced, None, "{id:?} is here twice");
        }
        slot
    }
}
