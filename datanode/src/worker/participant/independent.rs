//! Single-row autocommit writes that are not batched. The primary is their coordinator.

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::TransactionId,
    link::links::LinkId,
    message::{self, IndependentWrite, Kind, LockOptions, Outcome},
    operation::OperationRef,
    wire::{Malformed, Reader},
};
use twofold_storage::lock::LockKey;

use super::{
    ParticipantState,
    local::{LOCKED_KEY_BYTES, LocalPartition, Origin, Statement},
};
use crate::worker::{Worker, context::Context};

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
        let checked = self.cx.check_serving(partition).and_then(|()| self.check_load(client));
        let id = TransactionId { session: self.cx.session(client), number };
        if checked.is_ok() && self.redo.delay(&self.cx, (client, id), (Kind::WriteReq, options, body)) {
            return Ok(());
        }
        if let Err(error) = checked.and_then(|()| self.redo.check_writes(&mut self.cx)) {
            self.cx.refuse_operation(client, request, &error);
            return Ok(());
        }
        self.cx.counters.writes += 1;
        if self.disowned.contains(id) {
            let error = Error::new(
                ErrorCode::NoSuchTransaction,
                "the transaction was abandoned before its request arrived",
            );
            self.cx.refuse_operation(client, request, &error);
            return Ok(());
        }
        if self.cx.needs_coordinator(operation.table) {
            // Entries of unique indexes, or copies, are elsewhere.
            return self.coordinator.coordinate_write(&mut self.cx, client, id, &write, bytes, options);
        }
        let slot = self.participant.begin_local(
            &mut self.cx,
            id,
            timestamp,
            Origin::Independent { client, request, commit_number },
        );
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
                self.cx.answer_operation(client, request, &result);
            }
            return self.participant.end_local(&mut self.cx, &mut self.write_sets, slot);
        }
        let commit_number = match origin {
            Origin::Independent { commit_number, .. } => commit_number,
            _ => 0,
        };
        // The result waits beside the pending version until the decision.
        let &LocalPartition { partition, operations, .. } =
            local.partitions.iter().next().expect("it has written");
        let participants = [message::Participant { partition, operations }];
        if origin != Origin::Housekeeping {
            self.cx.demand.note_write(self.cx.epoch);
        }
        self.prepare_partition(
            slot,
            partition,
            (commit_number, &[]),
            self.cx.coordinator_here(),
            self.cx.epoch,
            &participants,
        );
    }

    /// Begins an independent write. `operation` has been parsed from `bytes` already.
    fn execute_independent(&mut self, slot: u32, bytes: &[u8]) {
        let local = self.participant.locals.get_mut(slot).expect("just begun");
        let mut results = std::mem::take(&mut local.result);
        results.clear();
        local.statement = Some(Statement { left: 1, results, ..Statement::default() });
        self.run_statement(slot, bytes);
    }
}

impl ParticipantState {
    /// Tells the client of an independent write that was decided.
    pub fn independent_decided(&mut self, cx: &mut Context, slot: u32, outcome: Outcome) {
        let local = self.locals.get_mut(slot).expect("it was prepared");
        if let Origin::Independent { client, request, .. } = local.origin {
            let result = std::mem::take(&mut local.result);
            match outcome {
                Outcome::Committed(epoch) => {
                    cx.counters.commits += 1;
                    cx.answer_write(client, request, epoch, &result);
                }
                Outcome::Aborted => {
                    cx.counters.aborts += 1;
                    let text = format!("node {} is no longer the row's primary", cx.own.node);
                    cx.refuse_operation(client, request, &Error::new(ErrorCode::PrimaryChanged, text));
                }
            }
            if let Some(local) = self.locals.get_mut(slot) {
                local.result = result;
            }
        }
    }

    /// Creates the prepared transaction of a batched write, whose image has `bytes` bytes. Returns its slot.
    pub fn adopt_batched(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        origin: Origin,
        key: &LockKey<'_>,
        (bytes, reserved): (u32, u32),
        result: &[u8],
    ) -> u32 {
        // A prepared transaction's age is never used.
        let slot = self.begin_local(cx, id, 0, origin);
        let lock = self.locks.hold_prepared(key, slot, 0);
        let local = self.locals.get_mut(slot).expect("just begun");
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
