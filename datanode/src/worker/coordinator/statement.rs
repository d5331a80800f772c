//! Sends a statement's operations to the primaries, and collects their results.

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Endpoint, PartitionId, TransactionId},
    limits::TRANSACTION_BYTES_MAX,
    message::{
        ALONE, ENTER, ExecuteConf, ExecuteRef, ExecuteReq, Kind, LockOptions, SERIALIZABLE, TENTATIVE,
        TransactionConf, TransactionState, UndoOrd, WhenLocked,
    },
    operation::{
        OperationKind, OperationRef,
        metadata_lock::{Binding, Intent},
        range_lock::LockedRange,
        result::ResultCode,
    },
    placement::KeyHash,
    topology::CopyState,
    wire::{Malformed, Reader, Writer},
};

use super::{
    Committing, CoordinatorState, Stage, Statement,
    answers::{answer_transaction, refuse_statement_of},
    by_worker::ByWorker,
    entries::nearest,
    rounds::{Round, Selection},
    tell_worker,
};
use crate::worker::{
    context::{BYTES_PER_UNIT, Context, ROW_WORK, check_statement_bytes},
    participant::{PACED, Results, lock_mode, parse_result, results_too_large},
    tasks::Task,
};

impl CoordinatorState {
    /// Sends operations of a statement to the primaries.
    pub(super) fn send_operations(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        statement: Box<Statement>,
        count: u16,
        operations: &[u8],
    ) -> Result<(), Malformed> {
        self.send_round(cx, id, statement, count, operations, Selection::From(0))
    }

    pub(super) fn send_round(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        mut statement: Box<Statement>,
        count: u16,
        operations: &[u8],
        selection: Selection,
    ) -> Result<(), Malformed> {
        // The first worker that is to take a lock, and whether another one is too.
        let (mut locking, mut locks_at_several, mut next) = (None, false, None);
        let mut parts = ByWorker::<(u16, Vec<u8>)>::default();
        let mut reader = Reader::new(operations, "operations");
        let reads_copies = cx.membership.copy_state() == CopyState::Readable;
        #[cfg(feature = "mutations")]
        let reads_copies = reads_copies || cx.mutated(crate::mutation::Mutation::ReadUnfilledCopies);
        let coordinated = self.coordinated.get_mut(&id).expect("it has a statement");
        let (mut lost, mut at_rows) = (None, Vec::new());
        for index in statement.first..count {
            let before = reader.rest();
            let operation = OperationRef::parse(&mut reader)?;
            let bytes = &before[..before.len() - reader.rest().len()];
            let is_locked = lock_mode(&operation, coordinated.serializable).is_some();
            let copy = cx.membership.group().filter(|_| reads_copies).and_then(|group| {
                nearest(&operation, is_locked, &cx.tables, cx.membership.groups(), group, &mut at_rows)
            });
            if !selection.has_operation(index) {
                continue;
            }
            cx.counters.copies_read += u64::from(copy.is_some());
            coordinated.uses_copies |= copy.is_some();
            let operation = copy.unwrap_or(operation);
            let own = operation.hash.partition(cx.config.partitions);
            if statement.alone {
                coordinated.reply.partition.get_or_insert(own);
            }
            let everywhere =
                operation.kind == OperationKind::LockRange && LockedRange::of(&operation)?.everywhere;
            coordinated.everywhere |= everywhere;
            if cx.tables.has_foreign_keys() && statement.entries.binding.is_none() {
                statement.entries.binding = Binding::split(operation.body).0;
            }
            next = matches!(selection, Selection::Only(..))
                .then_some(Selection::From(index + u16::from(!everywhere)));
            // What all workers are to lock counts as an operation of one partition of each.
            let partitions = if everywhere { cx.membership.spread() } else { std::slice::from_ref(&own) };
            for &partition in partitions {
                let Some(primary) = cx.membership.map().primary(partition) else {
                    lost = Some(partition);
                    continue;
                };
                if !selection.has_worker(primary) {
                    continue;
                }
                let (count, buffer) = parts
                    .get_or_insert_with(primary, || (0, Vec::with_capacity(size_of::<u16>() + bytes.len())));
                *count += 1;
                buffer.put_u16(index);
                match everywhere {
                    true => {
                        OperationRef { hash: KeyHash::in_partition(partition), ..operation }.encode(buffer);
                    }
                    false if copy.is_some() => operation.encode(buffer),
                    false => buffer.put(bytes),
                }
                if operation.writes() {
                    coordinated.wrote = true;
                    coordinated.work += ROW_WORK + (bytes.len() / BYTES_PER_UNIT) as u64;
                }
                if is_locked {
                    coordinated.count_operation(partition, primary);
                    locks_at_several |= *locking.get_or_insert(primary) != primary;
                }
            }
        }
        if statement.commit && !reader.is_empty() {
            coordinated.reply.partition = Some(PartitionId(reader.u16()?));
        }
        reader.finish()?;
        if let Some(partition) = lost {
            let client = coordinated.client;
            self.abandon(cx, id);
            let error =
                Error::new(ErrorCode::NotServing, format!("no node is serving partition {partition}"));
            self.answer_aborted(cx, (client, id), statement, None, error);
            return Ok(());
        }
        let flag = |set: bool, flag: u8| if set { flag } else { 0 };
        let of_entries = statement.entries.under_way() || statement.entries.foreign_key_round().is_some();
        let mut options = statement.options;
        // Referential actions fire no triggers, and SQL refuses those that would change a generated column or its inputs.
        options.applies_sql_rules |= statement.entries.foreign_key_round().is_some();
        if options.when_locked == WhenLocked::Wait
            && statement.entries.binding.is_some_and(|binding| binding.intent == Intent::Child)
            && statement.entries.foreign_key_round().is_some_and(|work| work.locks_parents())
        {
            options.when_locked = WhenLocked::Skip;
        }
        let is_delegated = matches!(selection, Selection::From(_))
            && statement.entries.foreign_key_round().is_some_and(|work| work.is_delegated());
        let is_tentative = (locks_at_several || is_delegated) && options.when_locked != WhenLocked::Skip;
        if is_tentative || next.is_some() {
            let (operations, workers) = (operations.to_vec(), parts.workers().collect());
            statement.round = Some(Box::new(Round { operations, count, workers, next, ..Round::default() }));
        }
        let flags = flag(coordinated.serializable, SERIALIZABLE)
            | flag(is_tentative, TENTATIVE)
            | flag(statement.alone || of_entries, ALONE)
            | flag(!of_entries && self.entering.is_under_way(id), ENTER);
        self.dispatch(cx, id, statement, parts, (flags, options));
        Ok(())
    }

    /// Sends each worker its number of operations and their bytes, and makes the statement wait for the answers.
    pub(super) fn dispatch(
        &mut self,
        cx: &mut Context,
        id: TransactionId,
        mut statement: Box<Statement>,
        parts: ByWorker<(u16, Vec<u8>)>,
        (flags, options): (u8, LockOptions),
    ) {
        let coordinated = self.coordinated.get_mut(&id).expect("it has a statement");
        statement.waits.clear();
        for worker in parts.workers() {
            coordinated.workers.insert(worker);
            statement.waits.insert(worker);
        }
        let (timestamp, number) = (coordinated.timestamp, statement.number);
        let paced = if statement.is_stepwise() || statement.routine.is_some() { PACED } else { 0 };
        cx.memory.hold_for_statement(statement.held());
        coordinated.statement = Some(statement);
        for (worker, (count, operations)) in parts {
            let request =
                ExecuteReq { transaction: id, timestamp, statement: number, flags, operations: count };
            if worker == cx.own {
                let request = ExecuteReq { flags: flags | paced, ..request };
                cx.tasks.push_back(Task::Execute { request, operations, options });
            } else if let Some(link) =
                cx.peers.data_links().get(&worker).and_then(|&link| cx.links.get_mut(link))
            {
                link.send_locking(Kind::ExecuteReq, options, |out| {
                    request.encode(out);
                    out.put(&operations);
                });
            }
        }
        self.statement_answered(cx, id);
    }

    /// A worker has run its part (`ExecuteConf`), or the start of it (`BlockedConf`).
    pub fn on_execute_conf(
        &mut self,
        cx: &mut Context,
        sender: Endpoint,
        kind: Kind,
        body: &[u8],
    ) -> Result<(), Malformed> {
        let mut reader = Reader::new(body, "ExecuteConf");
        let blocked = (kind == Kind::BlockedConf).then(|| reader.u16()).transpose()?;
        let conf = ExecuteConf::parse(&mut reader)?;
        let mut results = Results::with_capacity(conf.results.into());
        for _ in 0..conf.results {
            results.push(parse_result(&mut reader)?);
        }
        self.on_executed(cx, sender, (conf.transaction, conf.statement), results, reader.rest(), blocked)
    }

    pub fn on_executed(
        &mut self,
        cx: &mut Context,
        sender: Endpoint,
        (id, number): (TransactionId, u32),
        mut results: Results,
        entries: &[u8],
        blocked: Option<u16>,
    ) -> Result<(), Malformed> {
        let Some(coordinated) = self.coordinated.get_mut(&id) else { return Ok(()) };
        let Some(statement) = coordinated.statement.as_mut().filter(|statement| statement.number == number)
        else {
            return Ok(());
        };
        let counted = match (statement.entries.foreign_key_round(), results.first()) {
            (Some(work), _) => {
                let added = work.added_operations(&results)?;
                coordinated.count_added(cx, sender, added)
            }
            (None, Some((_, result))) => coordinated.collect(cx, sender, result),
            (None, None) => Ok(()),
        };
        if let Err(error) = counted {
            self.fail_coordinated(cx, id, error);
            return Ok(());
        }
        let statement = coordinated.statement.as_mut().expect("it was just seen");
        if let Some(round) = &mut statement.round {
            round.blocked =
                round.blocked.into_iter().chain(blocked.map(|operation| (operation, sender))).min();
        }
        if statement.entries.under_way() {
            let entries = &mut statement.entries;
            let (searches, others): (Results, Results) =
                results.into_iter().partition(|(place, _)| entries.is_of_foreign_keys(*place));
            results = searches;
            let changed = |(place, result): (u16, Vec<u8>)| {
                entries.changed(place, &result, &cx.tables, cx.membership.copy_state())
            };
            if let Err((operation, error)) = others.into_iter().try_for_each(changed)
                && statement.failure.is_none()
            {
                let (operation, open) = (Some(operation), true);
                let failure = ExecuteRef { transaction: id, statement: number, operation, open, error };
                cx.memory.release_from_statement(statement.fail(failure));
            }
            if statement.entries.foreign_key_round().is_none() {
                statement.waits.remove(sender);
                self.statement_answered(cx, id);
                return Ok(());
            }
        }
        if statement.failure.is_none() {
            match &mut statement.round {
                Some(round) => round.entries.put(entries),
                None => statement.entries.note(entries)?,
            }
            if let Some(work) = statement.entries.foreign_key_round() {
                work.record(results);
                statement.waits.remove(sender);
                self.statement_answered(cx, id);
                return Ok(());
            }
            let bytes = entries.len() + results.iter().map(|(_, result)| result.len()).sum::<usize>();
            statement.result_bytes += bytes;
            cx.memory.hold_for_statement(bytes);
            for (index, result) in results {
                if let Some(place) = statement.results.get_mut(usize::from(index)) {
                    let replaced = place.replace(result).map_or(0, |earlier| earlier.len());
                    statement.result_bytes -= replaced;
                    cx.memory.release_from_statement(replaced);
                }
            }
            let error = if statement.result_bytes > TRANSACTION_BYTES_MAX {
                Some(results_too_large())
            } else {
                check_statement_bytes(cx.own, cx.memory.statement_bytes()).err()
            };
            if let Some(error) = error {
                let (operation, open) = (None, true);
                let failure = ExecuteRef { transaction: id, statement: number, operation, open, error };
                cx.memory.release_from_statement(statement.fail(failure));
            }
        }
        statement.waits.remove(sender);
        self.statement_answered(cx, id);
        Ok(())
    }

    /// A worker could not run its part (`ExecuteRef`).
    pub fn on_execute_ref(&mut self, cx: &mut Context, sender: Endpoint, mut failure: ExecuteRef) {
        let id = failure.transaction;
        let Some(coordinated) = self.coordinated.get_mut(&id) else { return };
        let statement =
            coordinated.statement.as_mut().filter(|statement| statement.number == failure.statement);
        let Some(statement) = statement else { return };
        statement.entries.explain(&mut failure, &cx.tables);
        // The failure that ends the transaction counts most, then the first.
        if statement.failure.as_ref().is_none_or(|other| other.open && !failure.open) {
            cx.memory.release_from_statement(statement.fail(failure));
        }
        statement.waits.remove(sender);
        self.statement_answered(cx, id);
    }

    /// Goes on if all workers have answered.
    pub(super) fn statement_answered(&mut self, cx: &mut Context, id: TransactionId) {
        let coordinated = self.coordinated.get_mut(&id).expect("it has a statement");
        let Some(mut statement) = coordinated.statement.take_if(|statement| statement.waits.is_empty())
        else {
            return;
        };
        cx.memory.release_from_statement(statement.held());
        let client = coordinated.client;
        if let Some(mut failure) = statement.failure.take() {
            if let Some(lookups) = &statement.lookups {
                lookups.decline(&mut failure, statement.options);
            }
            if !failure.open || (statement.begins && statement.commit) {
                self.cannot_enter(cx, id, statement.entries.fault, &failure.error);
                self.abandon(cx, id);
                return self.answer_aborted(cx, (client, id), statement, failure.operation, failure.error);
            }
            let undo = UndoOrd { transaction: id, statement: statement.number };
            for worker in coordinated.workers.workers() {
                tell_worker(cx, worker, Kind::UndoOrd, &undo, Task::Undo(cx.coordinator_here(), undo));
            }
            if let Some(collected) = statement.range_write {
                return collected.decline(cx, client, statement.request);
            }
            return match statement.routine {
                Some(routine) => routine.fail(cx, client, &failure.error),
                None => refuse_statement_of(
                    cx,
                    client,
                    &statement,
                    TransactionState::Open,
                    failure.operation,
                    failure.error,
                ),
            };
        }
        let Some(statement) = self.end_range_steps(cx, id, statement) else { return };
        let Some(statement) = self.continue_lookups(cx, id, statement) else { return };
        let Some(statement) = self.after_round(cx, id, statement) else { return };
        let Some(statement) = self.end_foreign_key_round(cx, id, statement) else { return };
        if statement.alone
            && let Some(Some(result)) = statement.results.first()
            && result.first() != Some(&(ResultCode::Ok as u8))
        {
            if result.first() == Some(&(ResultCode::NotFound as u8)) {
                // A row that has gone needs no entries.
                self.entering.end(id);
            }
            self.abandon(cx, id);
            return cx.answer_operation(client, statement.request, result);
        }
        if statement.entries.are_to_be_changed() && !statement.entries.could_join_searches() {
            return self.change_entries(cx, id, statement);
        }
        let Some(mut statement) = self.continue_statement(cx, id, statement) else { return };
        if let Some(routine) = statement.routine.take() {
            return self.continue_routine(
                cx,
                id,
                routine,
                &statement.results.pop().flatten().unwrap_or_default(),
            );
        }
        let (held, coordinated) =
            (statement.held(), self.coordinated.get_mut(&id).expect("it has a statement"));
        if !statement.entries.have_changed && self.entering.end_unless_deleting(id) {
            self.abandon(cx, id);
            return;
        }
        if statement.commit {
            let Statement { request, mut results, alone, .. } = *statement;
            coordinated.committing = Some(match alone {
                false => {
                    cx.memory.hold_for_statement(held);
                    Committing::Transaction { request, results, held }
                }
                true => {
                    let result = results.pop().flatten().unwrap_or_default();
                    Committing::Operation { request, result }
                }
            });
            return self.prepare_all(cx, id);
        }
        let conf = TransactionConf {
            request: statement.request,
            state: TransactionState::Open,
            epoch: cx.epoch,
            results: statement.results.len() as u16,
        };
        answer_transaction(cx, client, &conf, &statement.results);
    }

    /// Whether a statement of a transaction that is coordinated here is under way.
    pub fn is_in_statement(&self, id: TransactionId) -> bool {
        self.coordinated.get(&id).is_some_and(|coordinated| coordinated.statement.is_some())
    }

    /// Whether it has sent the transaction's Prepare, and has not decided.
    pub fn is_preparing(&self, id: TransactionId) -> bool {
        self.coordinated.get(&id).is_some_and(|coordinated| matches!(coordinated.stage, Stage::Preparing))
    }
}
