//! Ends transactions before Prepare, and follows changes of primaries.

use std::collections::BTreeSet;

use twofold_proto::{
    error::{Error, ErrorCode},
    ids::{Endpoint, Incarnation, PartitionId, TransactionId},
    message::{Kind, Outcome, TransactionState, WoundOrd},
    time::Duration,
};

use super::{Stage, Statement};
use crate::worker::{Worker, tasks::Task};

impl Worker {
    /// A participant has taken the locks away to resolve a deadlock (`WoundOrd`), or has lost them otherwise.
    pub(in crate::worker) fn on_wounded(&mut self, wound: WoundOrd) {
        self.fail_coordinated(wound.transaction, wound.error);
    }

    /// Ends a transaction that is not in Prepare, and tells its client at once if it waits, else with its next request.
    pub(in crate::worker) fn fail_coordinated(&mut self, id: TransactionId, error: Error) {
        let Some(coordinated) = self.coordinator.coordinated.get(&id) else { return };
        if coordinated.stage != Stage::Executing {
            // The participant refuses Prepare, or has been told the decision.
            return;
        }
        let client = coordinated.client;
        if let Some(statement) = self.abandon(id) {
            self.refuse_statement_of(client, &statement, TransactionState::Aborted, None, error);
        } else {
            self.coordinator.failed.insert(id, (self.cx.now, error));
        }
    }

    /// Ends a transaction that is not in Prepare; the statement that it was in.
    pub(super) fn abandon(&mut self, id: TransactionId) -> Option<Statement> {
        if self.coordinator.coordinated.get(&id)?.stage != Stage::Executing {
            return None;
        }
        self.cx.counters.aborts += 1;
        self.coordinator.entering.decided(id, Outcome::Aborted);
        let coordinated = self.coordinator.coordinated.remove(&id).expect("just seen");
        self.cx.memory.release_from_statement(coordinated.statement.as_ref().map_or(0, Statement::held));
        self.cx.peers.ended(coordinated.client, 1);
        for worker in coordinated.workers {
            self.tell_worker(worker, Kind::EndOrd, &id, Task::End(self.coordinator_here(), id));
        }
        coordinated.statement
    }

    /// Ends what a session has open, but for what is prepared.
    pub(in crate::worker) fn abort_session(&mut self, session: Incarnation) {
        let first = TransactionId { session, number: 0 };
        let last = TransactionId { session, number: u64::MAX };
        let open: Vec<TransactionId> =
            self.coordinator.coordinated.range(first..=last).map(|(id, _)| *id).collect();
        for id in open {
            self.abandon(id);
        }
    }

    /// A view has changed primaries: what is under way goes on with the new ones, or fails.
    pub(in crate::worker) fn redirect_coordinated(
        &mut self,
        changed: &BTreeSet<PartitionId>,
        gone: &BTreeSet<Endpoint>,
    ) {
        #[cfg(feature = "mutations")]
        let holds_on = !self.mutated(crate::mutation::Mutation::LoseRangeLocks);
        #[cfg(not(feature = "mutations"))]
        let holds_on = true;
        let ids: Vec<TransactionId> = self.coordinator.coordinated.keys().copied().collect();
        for id in ids {
            let coordinated = self.coordinator.coordinated.get_mut(&id).expect("listed");
            let map = self.cx.membership.map();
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
                    let waits = statement.is_some_and(|statement| !statement.waits.is_disjoint(gone));
                    let used = coordinated.workers.intersection(gone).next().is_some();
                    // What was locked everywhere was so under one view.
                    let unlocked = coordinated.everywhere && holds_on && !changed.is_empty();
                    if !moved.is_empty() || waits || used || unlocked {
                        let text = "a node used by the transaction has left the cluster or handed over its \
                             partitions";
                        self.fail_coordinated(id, Error::new(ErrorCode::PrimaryChanged, text));
                    }
                }
                Stage::Preparing => self.send_prepare(id, moved),
                Stage::Decided(outcome) => {
                    moved.retain(|partition| !coordinated.parts[partition].knows);
                    self.send_decision(id, outcome, moved);
                }
            }
        }
    }

    /// Ends transactions that their clients have forgotten.
    pub(in crate::worker) fn end_idle_transactions(&mut self) {
        let limit = Duration::from_millis(self.cx.config.idle_transaction_ms.into());
        let now = self.cx.now;
        let idle: Vec<TransactionId> = self
            .coordinator
            .coordinated
            .iter()
            .filter(|(_, transaction)| {
                transaction.stage == Stage::Executing && transaction.statement.is_none()
            })
            .filter(|(_, transaction)| now.since(transaction.last_used) > limit)
            .map(|(id, _)| *id)
            .collect();
        for id in idle {
            let text =
                format!("the transaction was idle for more than {} ms", self.cx.config.idle_transaction_ms);
            self.fail_coordinated(id, Error::new(ErrorCode::NoSuchTransaction, text));
        }
        self.coordinator.failed.retain(|_, (since, _)| now.since(*since) <= limit);
    }
}
