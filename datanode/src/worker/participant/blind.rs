//! A worker's part of a blind transaction: it runs the operations and prepares at once, or refuses.
//!
//! Other participants may already be prepared, and cannot give up their locks. A blind transaction therefore never waits.

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::ViewNumber,
    message::{Coordinator, ExecuteReq, LockOptions, PrepareRef, PrepareReq},
    wire::Reader,
};

use super::{answers::send_refusal, statement::Ran};
use crate::worker::Worker;

/// The two requests that the coordinator has combined.
#[derive(Debug)]
pub(in crate::worker) struct BlindPart {
    pub execute: ExecuteReq,
    pub prepare: PrepareReq,
    /// The view in which it chose the primaries.
    pub view: ViewNumber,
}

impl Worker {
    /// The first partition of the Prepare keeps `reply`.
    pub(in crate::worker) fn on_blind(
        &mut self,
        coordinator: Coordinator,
        part: BlindPart,
        reply: &[u8],
        operations: &[u8],
    ) {
        let Err(error) = self.execute_blind(coordinator, &part, operations) else {
            return self.on_prepare(coordinator, part.prepare, reply);
        };
        // No replica can have a write set, so there is nothing to wait for, and one refusal aborts the transaction.
        let (transaction, partition) = (part.execute.transaction, part.prepare.partitions[0]);
        send_refusal(&mut self.cx, coordinator, PrepareRef { transaction, partition, error });
    }

    /// Leaves nothing of the transaction behind if it fails.
    fn execute_blind(
        &mut self,
        coordinator: Coordinator,
        part: &BlindPart,
        operations: &[u8],
    ) -> Result<(), Error> {
        let id = part.execute.transaction;
        // A partition may have moved away and back, and the other primary may have refused a repeated Prepare.
        if part.view != self.cx.membership.view().number || self.participant.local_ids.contains_key(&id) {
            return Err(Error::new(ErrorCode::PrimaryChanged, "the membership view has changed"));
        }
        let slot = self.begin_statement(coordinator, &part.execute, operations, LockOptions::default())?;
        let would_wait = || Error::new(ErrorCode::LockWaitTimeout, "a blind transaction would have to wait");
        let error = match self.run_operations(slot, &mut Reader::new(operations, "operations")) {
            Ran::Complete => {
                let statement =
                    self.participant.locals.get_mut(slot).and_then(|local| local.statement.take());
                if statement.is_some_and(|statement| statement.entries.is_none()) {
                    return Ok(());
                }
                Error::new(
                    ErrorCode::StaleSchema,
                    "a blind transaction cannot change index entries or copies",
                )
            }
            Ran::Blocked(_) => would_wait(),
            Ran::Waits { wait, operations } => {
                // Only a recorded wait is cancelled below.
                self.participant.suspend(&mut self.cx, &mut self.write_sets, slot, wait, operations);
                would_wait()
            }
            Ran::Failed { error, .. } => error,
        };
        if let Some(&slot) = self.participant.local_ids.get(&id) {
            self.participant.end_local(&mut self.cx, &mut self.write_sets, slot);
        }
        Err(error)
    }
}
