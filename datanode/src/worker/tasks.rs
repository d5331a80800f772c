//! The queue of work that one handler leaves to another within a step.

use twofold_proto::{
    ids::TransactionId,
    link::links::LinkId,
    message::{self, Coordinator, Kind},
};
use twofold_storage::lock::LockId;

use super::{
    Worker,
    ahead::{GROUP, OVERLAPPED_MIN},
    context::Action,
    participant::{BlindPart, Results, Wait, decided_everywhere},
    read::Observer,
    replica::on_counted,
};

/// What remains to be done in this step, so that handlers need not call each other in circles.
#[derive(Debug)]
pub(super) enum Task {
    /// A lock was granted, or something else changed: go on with the local transaction's statement.
    Resume { slot: u32, transaction: TransactionId, lock: LockId },
    /// For the TC here: a part of a statement is done.
    Executed {
        transaction: TransactionId,
        statement: u32,
        results: Results,
        entries: Vec<u8>,
        blocked: Option<u16>,
    },
    /// For the TC here: a part of a statement failed.
    ExecuteFailed(message::ExecuteRef),
    /// For the TC here.
    Wounded(message::WoundOrd),
    /// For the TC here.
    Prepared(message::PrepareConf),
    /// For the TC here.
    PrepareRefused(message::PrepareRef),
    /// For the TC here.
    DecideConfirmed(message::DecideConf),
    /// For the local handler: the TC here has operations of a statement.
    Execute { request: message::ExecuteReq, operations: Vec<u8>, options: message::LockOptions },
    /// For the participants here, with the reply and the operations.
    Blind(Box<(BlindPart, Vec<u8>, Vec<u8>)>),
    /// For the local handler.
    Yield(Coordinator, message::YieldOrd),
    /// A step of a search for a deadlock.
    Probe(message::ProbeOrd),
    /// A step of its confirmation.
    Cycle(message::CycleOrd),
    /// For the local handler.
    Undo(Coordinator, message::UndoOrd),
    /// For the local handler.
    End(Coordinator, TransactionId),
    /// For the participants here, with the reply that the first of them keeps.
    Prepare(message::PrepareReq, Box<[u8]>),
    /// For the participants here.
    Decide(message::DecideReq),
    /// Write sets that have nobody to wait for any more.
    Done(Action),
    /// A question that was put aside until the partition is served.
    Outcome { link: Option<LinkId>, request: message::OutcomeReq },
    /// An answer from another partition here.
    OutcomeKnown(message::OutcomeConf),
    /// An observer of a lock or of write sets can go on.
    Observer(u64),
}

impl Worker {
    /// Does what handlers left to do, until nothing is left.
    #[inline]
    pub(super) fn run_tasks(&mut self) {
        if !self.cx.tasks.is_empty() {
            self.drain_tasks();
        }
    }

    fn drain_tasks(&mut self) {
        let (own, mut done) = (self.cx.own, 0);
        while !self.cx.tasks.is_empty() {
            if done % GROUP == 0 && self.cx.tasks.len() >= OVERLAPPED_MIN {
                self.look_ahead_in_tasks(done == 0);
            }
            done += 1;
            let Some(task) = self.cx.tasks.pop_front() else { break };
            match task {
                Task::Resume { slot, transaction, lock } => self.resume(slot, transaction, Wait::Lock(lock)),
                Task::Executed { transaction, statement, results, entries, blocked } => {
                    self.coordinator
                        .on_executed(&mut self.cx, own, (transaction, statement), results, &entries, blocked)
                        .expect("written here");
                }
                Task::ExecuteFailed(failure) => self.coordinator.on_execute_ref(&mut self.cx, own, failure),
                Task::Wounded(wound) => self.coordinator.on_wounded(&mut self.cx, wound),
                Task::Prepared(conf) => self.coordinator.on_prepare_conf(&mut self.cx, None, conf),
                Task::PrepareRefused(refusal) => self.coordinator.on_prepare_ref(&mut self.cx, None, refusal),
                Task::DecideConfirmed(conf) => self.coordinator.on_decide_conf(&mut self.cx, None, conf),
                Task::Execute { request, operations, options } => {
                    self.execute(self.cx.coordinator_here(), &request, &operations, options);
                }
                Task::Blind(blind) => {
                    let (part, reply, operations) = *blind;
                    self.on_blind(self.cx.coordinator_here(), part, &reply, &operations);
                }
                Task::Yield(coordinator, order) => {
                    self.participant.on_yield(&mut self.cx, coordinator, order)
                }
                Task::Probe(probe) => self.participant.on_probe(&mut self.cx, &self.coordinator, probe),
                Task::Cycle(order) => self.participant.on_cycle(&mut self.cx, &mut self.write_sets, order),
                Task::Undo(coordinator, undo) => {
                    self.participant.on_undo(&mut self.cx, &mut self.write_sets, coordinator, undo)
                }
                Task::End(coordinator, transaction) => {
                    self.participant.on_end(&mut self.cx, &mut self.write_sets, coordinator, transaction)
                }
                Task::Prepare(request, reply) => self.on_prepare(self.cx.coordinator_here(), request, &reply),
                Task::Decide(request) => self.on_decide(self.cx.coordinator_here(), request),
                Task::Done(action) => self.on_done(action),
                Task::Outcome { link, request } => {
                    self.write_sets.on_outcome_req(&mut self.cx, link, request)
                }
                Task::OutcomeKnown(conf) => self.on_outcome_conf(conf),
                Task::Observer(ticket) => self.on_observed(ticket),
            }
        }
    }

    /// All that had to be waited for has happened.
    fn on_done(&mut self, action: Action) {
        match action {
            Action::Confirm { slot, partition, number, view } => {
                self.on_acknowledged(slot, partition, number, view)
            }
            Action::Batch(slot) => self.commit_batch(slot),
            Action::Decided { coordinator, transaction, partition } => {
                decided_everywhere(&mut self.cx, coordinator, transaction, partition);
            }
            Action::Refused { coordinator, transaction, partition } => {
                self.participant.send_prepare_ref(&mut self.cx, coordinator, transaction, partition);
            }
            Action::Marked { view, epoch } => self.marker.on_marked(&mut self.cx, view, epoch),
            Action::Counted { view, life } => on_counted(&mut self.cx, view, life),
            Action::Continue(number) => self.on_slice_replicated(number),
            Action::Witnessed(epoch) => self.cx.commit_order.note_reached(epoch),
        }
    }

    /// What a statement or a read waited for has happened, once.
    fn on_observed(&mut self, ticket: u64) {
        if let Some((slot, transaction)) = self.participant.unblock(ticket) {
            return self.resume(slot, transaction, Wait::Decision(ticket));
        }
        match self.observers.count_down(&mut self.cx, ticket) {
            Some(Observer { client, kind: Kind::QueryReq, snapshot, body, .. }) => {
                self.query_scans.resume(client, snapshot, body)
            }
            Some(Observer { client, kind, snapshot, body, .. }) => {
                self.repeat_request(client, kind, snapshot, &body)
            }
            None => {}
        }
    }
}
