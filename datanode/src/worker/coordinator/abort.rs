//! Ends transactions before Prepare, and follows changes of primaries.

use std::collections::BTreeSet;

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Endpoint, Incarnation, PartitionId, TransactionId},
    link::links::LinkId,
    message::{Kind, Outcome, TransactionState, WoundOrd},
    time::Duration,
};

use super::{CoordinatorState, Stage, Statement, answers::refuse_statement_of, tell_worker};
use crate::worker::{context::Context, tasks::Task};

impl CoordinatorState {
    /// A participant has taken the locks away to resolve a deadlock (`WoundOrd`), or has lost them otherwise.
    pub fn on_wounded(&mut self, cx: &mut Context, wound: WoundOrd) {
        self.fail_coordinated(cx, wound.transaction, wound.error);
    }

    /// Ends a transaction that is not in Prepare, and tells its client at once if it waits, else with its next request.
    pub fn fail_coordinated(&mut self, cx: &mut Context, id: TransactionId, error: Error) {
        let Some(coordinated) = self.coordinated.get(&id) else { return };
        if coordinated.stage != Stage::Executing {
            // The participant refuses Prepare, or has been told the decision.
            return;
        }
        let client = coordinated.client;
        if let Some(statement) = self.abandon(cx, id) {
            self.answer_aborted(cx, (client, id), statement, None, error);
        } else {
            self.failed.insert(id, (cx.now, error));
        }
    }

    /// Answers the statement of a transaction that has been abandoned.
    pub(super) fn answer_aborted(
        &mut self,
        cx: &mut Context,
        (client, id): (LinkId, TransactionId),
        mut statement: Box<Statement>,
        operation: Option<u16>,
        error: Error,
    ) {
        // A procedure's handlers must meet the error at the statement that was running. A client repeats a first request by
        // itself, and one that has cancelled expects a refusal.
        match statement.routine.take().filter(|_| !statement.begins && error.code != ErrorCode::Timeout) {
            Some(routine) => {
                routine.answer(cx, client);
                self.failed.insert(id, (cx.now, error));
            }
            None => refuse_statement_of(cx, client, &statement, TransactionState::Aborted, operation, error),
        }
    }

    /// Ends a transaction that is not in Prepare; the statement that it was in.
    pub(super) fn abandon(&mut self, cx: &mut Context, id: TransactionId) -> Option<Box<Statement>> {
        if self.coordinated.get(&id)?.stage != Stage::Executing {
            return None;
        }
        cx.counters.aborts += 1;
        self.entering.decided(id, Outcome::Aborted);
        let coordinated = self.coordinated.remove(&id).expect("just seen");
        cx.memory
            .release_from_statement(coordinated.statement.as_ref().map_or(0, |statement| statement.held()));
        cx.peers.ended(coordinated.client, 1);
        for worker in coordinated.workers.workers() {
            tell_worker(cx, worker, Kind::EndOrd, &id, Task::End(cx.coordinator_here(), id));
        }
        coordinated.statement
    }

    /// Ends what a session has open, but for what is prepared.
    pub fn abort_session(&mut self, cx: &mut Context, session: Incarnation) {
        let first = TransactionId { session, number: 0 };
        let last = TransactionId { session, number: u64::MAX };
        let open: Vec<TransactionId> = self.coordinated.range(first..=last).map(|(id, _)| *id).collect();
        for id in open {
            self.abandon(cx, id);
        }
    }

    /// A view has changed primaries: what is under way goes on with the new ones, or fails.
    pub fn redirect_coordinated(
        &mut self,
        cx: &mut Context,
        changed: &BTreeSet<PartitionId>,
        gone: &BTreeSet<Endpoint>,
    ) {
        #[cfg(feature = "mutations")]
        let holds_on = !cx.mutated(crate::mutation::Mutation::LoseRangeLocks);
        #[cfg(not(feature = "mutations"))]
        let holds_on = true;
        let ids: Vec<TransactionId> = self.coordinated.keys().copied().collect();
        for id in ids {
            let coordinated = self.coordinated.get_mut(&id).expect("listed");
            let map = cx.membership.map();
            let mut moved = BTreeSet::new();
            for (&partition, part) in &mut coordinated.parts {
                let Some(primary) = map.primary(partition) else { continue };
                if changed.contains(&partition) {
                    part.endpoint = primary;
                    let was_confirmed = part.stamp.take().is_some() && coordinated.stage == Stage::Preparing;
                    coordinated.unconfirmed += usize::from(was_confirmed);
                    moved.insert(partition);
                }
            }
            match coordinated.stage {
                Stage::Executing => {
                    let statement = coordinated.statement.as_ref();
                    let waits = statement.is_some_and(|statement| statement.waits.has_any(gone));
                    let used = coordinated.workers.has_any(gone);
                    // What was locked everywhere was so under one view.
                    let unlocked = coordinated.everywhere && holds_on && !changed.is_empty();
                    if !moved.is_empty() || waits || used || unlocked {
                        let text = "a node used by the transaction has left the cluster or handed over its \
                             partitions";
                        self.fail_coordinated(cx, id, Error::new(ErrorCode::PrimaryChanged, text));
                    }
                }
                Stage::Preparing => self.send_prepare(cx, id, |partition| moved.contains(&partition)),
                Stage::Decided(outcome) => {
                    moved.retain(|partition| !coordinated.parts[partition].knows);
                    self.send_decision(cx, id, outcome, |partition| moved.contains(&partition));
                }
            }
        }
    }

    /// Ends transactions that their clients have forgotten.
    pub fn end_idle_transactions(&mut self, cx: &mut Context) {
        let limit = Duration::from_millis(cx.config.idle_transaction_ms.into());
        let now = cx.now;
        let idle: Vec<TransactionId> = self
            .coordinated
            .iter()
            .filter(|(_, transaction)| {
                transaction.stage == Stage::Executing && transaction.statement.is_none()
            })
            .filter(|(_, transaction)| now.since(transaction.last_used) > limit)
            .map(|(id, _)| *id)
            .collect();
        for id in idle {
            let text = format!("the transaction was idle for more than {} ms", cx.config.idle_transaction_ms);
            self.fail_coordinated(cx, id, Error::new(ErrorCode::NoSuchTransaction, text));
        }
        self.failed.retain(|_, (since, _)| now.since(*since) <= limit);
    }
}
