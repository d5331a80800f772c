//! Single-row autocommit writes that are not batched. The primary is their coordinator.

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::TransactionId,
    links::LinkId,
    message::{self, IndependentWrite, LockOptions, Outcome},
    operation::OperationRef,
    wire::{Malformed, Reader},
};
use twofold_storage::lock::LockKey;

use super::local::{LOCKED_KEY_BYTES, LocalPartition, Origin, Statement};
use crate::worker::Worker;

impl Worker {
    pub(in crate::worker) fn on_write(
        &mut self,
        client: LinkId,
        body: &[u8],
        options: LockOptions,
    ) -> Result<(), Malformed> {
        let mut reader = Reader::new(body, "WriteReq");
        let write = IndependentWrite::parse(&mut reader)?;
        let IndependentWrite { request, number, timestamp, commit_number } = write;
        let bytes = reader.rest();
        let operation = OperationRef::parse(&mut reader)?;
        reader.finish()?;
        if !operation.writes() {
            return Err(Malformed("WriteReq"));
        }
        let partition = operation.hash.partition(self.cx.config.partitions);
        let checked = self.check_serving(partition).and_then(|()| self.check_load(client));
        if let Err(error) = checked.and_then(|()| self.check_writes()) {
            self.refuse_operation(client, request, &error);
            return Ok(());
        }
        self.cx.counters.writes += 1;
        let id = TransactionId { session: self.session(client), number };
        if self.disowned.contains(id) {
            let error = Error::new(
                ErrorCode::NoSuchTransaction,
                "the transaction was abandoned before its request arrived",
            );
            self.refuse_operation(client, request, &error);
            return Ok(());
        }
        if self.needs_coordinator(operation.table) {
            // Entries of unique indexes, or copies, are elsewhere.
            return self.coordinate_write(client, id, &write, bytes, options);
        }
        let slot = self.begin_local(id, timestamp, Origin::Independent { client, request, commit_number });
        let local = self.participant.locals.get_mut(slot).expect("just begun");
        local.count_operation(partition);
        local.set_options(options);
        self.execute_independent(slot, bytes);
        Ok(())
    }

    /// An independent operation has run: prepares what it writes, or answers at once if that is nothing.
    pub(in crate::worker) fn independent_done(&mut self, slot: u32) {
        let local = self.participant.locals.get_mut(slot).expect("it has run");
        let origin = local.origin;
        if local.writes == 0 {
            if let Origin::Independent { client, request, .. } = origin {
                let result = std::mem::take(&mut local.result);
                self.answer_operation(client, request, &result);
            }
            return self.end_local(slot);
        }
        let commit_number = match origin {
            Origin::Independent { commit_number, .. } => commit_number,
            _ => 0,
        };
        // The result waits beside the pending version until the decision.
        let &LocalPartition { partition, operations, .. } =
            local.partitions.iter().next().expect("it has written");
        let participants = [message::Participant { partition, operations }];
        self.prepare_partition(
            slot,
            partition,
            (commit_number, &[]),
            self.coordinator_here(),
            self.cx.epoch,
            &participants,
        );
    }

    /// Tells the client of an independent write that was decided.
    pub(in crate::worker) fn independent_decided(&mut self, slot: u32, outcome: Outcome) {
        let local = self.participant.locals.get_mut(slot).expect("it was prepared");
        if let Origin::Independent { client, request, .. } = local.origin {
            let result = std::mem::take(&mut local.result);
            match outcome {
                Outcome::Committed(epoch) => {
                    self.cx.counters.commits += 1;
                    self.answer_write(client, request, epoch, &result);
                }
                Outcome::Aborted => {
                    self.cx.counters.aborts += 1;
                    let text = format!("node {} is no longer the row's primary", self.cx.own.node);
                    self.refuse_operation(client, request, &Error::new(ErrorCode::PrimaryChanged, text));
                }
            }
            if let Some(local) = self.participant.locals.get_mut(slot) {
                local.result = result;
            }
        }
    }

    /// Begins an independent write. `operation` has been parsed from `bytes` already.
    fn execute_independent(&mut self, slot: u32, bytes: &[u8]) {
        let local = self.participant.locals.get_mut(slot).expect("just begun");
        let mut results = std::mem::take(&mut local.result);
        results.clear();
        local.statement = Some(Statement { left: 1, results, ..Statement::default() });
        self.run_statement(slot, bytes);
    }

    /// Creates the prepared transaction of a batched write, whose image has `bytes` bytes. Returns its slot.
    pub(in crate::worker) fn adopt_batched(
        &mut self,
        id: TransactionId,
        origin: Origin,
        key: &LockKey<'_>,
        (bytes, reserved): (u32, u32),
        result: &[u8],
    ) -> u32 {
        // A prepared transaction's age is never used.
        let slot = self.begin_local(id, 0, origin);
        let lock = self.participant.locks.hold_prepared(key, slot, (0, id), 0);
        let local = self.participant.locals.get_mut(slot).expect("just begun");
        (local.prepared, local.writes) = (true, 1);
        local.bytes += LOCKED_KEY_BYTES + bytes as usize;
        local.result.clear();
        local.result.extend_from_slice(result);
        let here = local.partitions.entry(key.partition);
        (here.operations, here.bytes, here.reserved) = (1, bytes, reserved);
        here.locks.push(lock);
        slot
    }
}
