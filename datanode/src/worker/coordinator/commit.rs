//! The two phases of a commit: Prepare, then the decision.

use std::collections::BTreeMap;

use twofold_proto::{
    format::ClusterVersion,
    ids::{Endpoint, Epoch, PartitionId, TransactionId},
    link::links::LinkId,
    message::{
        DecideConf, DecideReq, Kind, Outcome, Participant, PrepareConf, PrepareRef, PrepareReq,
        TransactionConf, TransactionState, WriteSetHeader, put_control,
    },
    view::MemberState,
    wire::Writer,
};

use super::{
    Committing, Coordinated, CoordinatorState, Part, Stage,
    answers::{Reply, answer_transaction, refuse_transaction},
    by_worker::{ByWorker, Workers},
};
use crate::{
    local::Word,
    worker::{
        context::{Context, ROW_WORK},
        participant::Origin,
        tasks::Task,
    },
};

/// A commit is large if it takes more slices than this.
const LARGE_SLICES: u64 = 64;
/// A large commit reserves an epoch that is one ahead for each so much work. Small commits cannot end epochs at that rate.
const WORK_PER_EPOCH: u64 = 8 * ROW_WORK;

impl Coordinated {
    /// The least epoch of its commit. That of a large one lies ahead, so that the current epochs can close while it is logged.
    fn least_epoch(&self, cx: &Context) -> Epoch {
        let view = cx.membership.view();
        let reserves = self.work > LARGE_SLICES * cx.pacing.pace().slice
            && self.parts.len() > 1
            && cx.version >= ClusterVersion::V25
            && view.members.iter().all(|member| member.state == MemberState::Up)
            && view.topology.as_ref().is_none_or(|topology| topology.is_settled());
        Epoch(cx.epoch.0 + if reserves { self.work / WORK_PER_EPOCH } else { 0 })
    }

    /// From here on, only a participant's refusal aborts it.
    pub(super) fn begin_prepare(&mut self, cx: &mut Context) {
        (self.stage, self.unconfirmed, self.prepared) =
            (Stage::Preparing, self.parts.len(), self.least_epoch(cx));
        if let Some(committing) = self.committing.as_ref().filter(|_| self.wrote) {
            self.reply.bytes = committing.reply();
            cx.memory.hold_for_statement(self.reply.bytes.len());
        }
        cx.epochs.open(self.prepared);
        if self.prepared > cx.epoch {
            cx.counters.reserved_epochs += 1;
            cx.epochs.note_stamp(self.prepared, cx.epoch);
        }
    }

    /// The Prepare for each primary of the selected participants, with the reply that it is to keep.
    pub(super) fn prepare_requests(
        &self,
        transaction: TransactionId,
        selects: impl Fn(PartitionId) -> bool,
    ) -> impl Iterator<Item = (Endpoint, PrepareReq, &[u8])> {
        let participants: Vec<Participant> = self
            .parts
            .iter()
            .map(|(&partition, part)| Participant { partition, operations: part.operations })
            .collect();
        self.by_worker(selects).into_iter().map(move |(worker, mut partitions)| {
            let reply = self.reply.address(&mut partitions);
            let request = PrepareReq {
                transaction,
                commit_number: self.commit_number,
                read_only: !self.wrote,
                epoch: self.prepared,
                participants: participants.clone(),
                partitions,
            };
            (worker, request, reply)
        })
    }

    /// Tells the client of the commit, unless that has been done.
    #[inline]
    fn answer_commit(&mut self, cx: &mut Context, epoch: Epoch) {
        match self.committing.take() {
            Some(Committing::Transaction { request, results, held }) => {
                cx.memory.release_from_statement(held);
                let state = TransactionState::Committed;
                let conf = TransactionConf { request, state, epoch, results: results.len() as u16 };
                answer_transaction(cx, self.client, &conf, &results);
            }
            Some(Committing::Operation { request, result }) => {
                cx.answer_write(self.client, request, epoch, &result)
            }
            None => {}
        }
    }

    /// The selected participants by their primary.
    fn by_worker(&self, selects: impl Fn(PartitionId) -> bool) -> ByWorker<Vec<PartitionId>> {
        let mut workers = ByWorker::default();
        for (&partition, part) in self.parts.iter().filter(|(partition, _)| selects(**partition)) {
            workers.get_or_insert_with(part.endpoint, || Vec::with_capacity(4)).push(partition);
        }
        workers
    }
}

impl CoordinatorState {
    /// The partition of an independent write that is prepared is handed over: from here on this worker is its TC as
    /// that of any other transaction, and asks the new primary.
    pub fn coordinate_independent(
        &mut self,
        cx: &mut Context,
        (origin, timestamp, result): (Origin, u64, Vec<u8>),
        header: &WriteSetHeader,
    ) {
        let (client, committing) = match origin {
            Origin::Independent { client, request, .. } => {
                (client, Some(Committing::Operation { request, result }))
            }
            _ => (LinkId::NONE, None),
        };
        // The write set already carries the reply to the new primary.
        let reply =
            Reply { partition: None, bytes: committing.as_ref().map(Committing::reply).unwrap_or_default() };
        cx.memory.hold_for_statement(reply.bytes.len());
        let part = Part { operations: 1, endpoint: cx.own, stamp: None, knows: false };
        let coordinated = Coordinated {
            client,
            timestamp,
            serializable: false,
            stage: Stage::Preparing,
            parts: BTreeMap::from([(header.partition, part)]),
            unconfirmed: 1,
            workers: Workers::default(),
            statement: None,
            wrote: true,
            work: 0,
            awaits_disk: false,
            is_unchecked: false,
            everywhere: false,
            uses_copies: false,
            committing,
            reply,
            commit_number: header.commit_number,
            prepared: header.prepared,
            began: cx.now,
            last_used: cx.now,
        };
        cx.epochs.open(header.prepared);
        cx.peers.opened(client, 1);
        self.coordinated.insert(header.transaction, coordinated);
    }

    /// Asks all participants to prepare.
    pub(super) fn prepare_all(&mut self, cx: &mut Context, id: TransactionId) {
        let coordinated = self.coordinated.get_mut(&id).expect("it commits");
        coordinated.begin_prepare(cx);
        if coordinated.parts.is_empty() {
            return self.conclude(cx, id, Outcome::Committed(cx.epoch));
        }
        self.send_prepare(cx, id, |_| true);
    }

    /// Asks the selected participants to prepare.
    pub(super) fn send_prepare(
        &self,
        cx: &mut Context,
        id: TransactionId,
        selects: impl Fn(PartitionId) -> bool,
    ) {
        for (worker, request, reply) in self.coordinated[&id].prepare_requests(id, selects) {
            if worker == cx.own {
                cx.tasks.push_back(Task::Prepare(request, reply.into()));
            } else if let Some(link) =
                cx.peers.data_links().get(&worker).and_then(|&link| cx.links.get_mut(link))
            {
                link.send(Kind::PrepareReq as u8, 0, |out| {
                    put_control(out, &request);
                    out.put(reply);
                });
            }
        }
    }

    /// A participant is prepared (`PrepareConf`). `sender`: `None` is this worker.
    pub fn on_prepare_conf(&mut self, cx: &mut Context, sender: Option<Endpoint>, conf: PrepareConf) {
        let sender = sender.unwrap_or(cx.own);
        let Some(coordinated) = self.coordinated.get_mut(&conf.transaction) else { return };
        let Some(part) = coordinated.parts.get_mut(&conf.partition) else { return };
        // A primary that the newest view deposed does not count.
        if coordinated.stage != Stage::Preparing || part.endpoint != sender {
            return;
        }
        coordinated.unconfirmed -= usize::from(part.stamp.replace(conf.stamp).is_none());
        #[cfg(feature = "mutations")]
        if cx.mutation == Some(crate::mutation::Mutation::CommitOnFirstConfirmation) {
            return self.conclude(cx, conf.transaction, Outcome::Committed(conf.stamp));
        }
        if coordinated.unconfirmed == 0
            && let Some(epoch) = coordinated.parts.values().filter_map(|part| part.stamp).max()
        {
            self.conclude(cx, conf.transaction, Outcome::Committed(epoch));
        }
    }

    /// A participant refuses (`PrepareRef`).
    pub fn on_prepare_ref(&mut self, cx: &mut Context, sender: Option<Endpoint>, refusal: PrepareRef) {
        let sender = sender.unwrap_or(cx.own);
        let id = refusal.transaction;
        let Some(coordinated) = self.coordinated.get_mut(&id) else { return };
        let part = coordinated.parts.get(&refusal.partition);
        if coordinated.stage != Stage::Preparing || part.is_none_or(|part| part.endpoint != sender) {
            return;
        }
        let client = coordinated.client;
        match coordinated.committing.take() {
            Some(Committing::Transaction { request, held, .. }) => {
                cx.memory.release_from_statement(held);
                refuse_transaction(cx, client, request, TransactionState::Aborted, None, refusal.error);
            }
            Some(Committing::Operation { request, .. }) => {
                cx.refuse_operation(client, request, &refusal.error)
            }
            None => {}
        }
        self.conclude(cx, id, Outcome::Aborted);
    }

    /// The outcome is known: tells the client, then the participants.
    fn conclude(&mut self, cx: &mut Context, id: TransactionId, outcome: Outcome) {
        let coordinated = self.coordinated.get_mut(&id).expect("it was prepared");
        (coordinated.stage, coordinated.unconfirmed) = (Stage::Decided(outcome), coordinated.parts.len());
        let commit_number = coordinated.commit_number;
        cx.counters.rows_entered += u64::from(self.entering.decided(id, outcome));
        let (read_only, awaits_disk) = (!coordinated.wrote, coordinated.awaits_disk);
        match outcome {
            Outcome::Committed(epoch) if !read_only && cx.epochs.is_reserved(epoch) => {
                cx.counters.commits += 1
            }
            Outcome::Committed(epoch) => {
                cx.counters.commits += 1;
                coordinated.answer_commit(cx, epoch);
                if read_only {
                    // Participants let go when they confirmed, and keep nothing that could be asked for.
                    cx.outcomes.keep_read(id, commit_number, epoch);
                    return self.finish(cx, id);
                }
                if awaits_disk {
                    cx.demand.add(epoch);
                }
            }
            Outcome::Aborted => cx.counters.aborts += 1,
        }
        self.send_decision(cx, id, outcome, |_| true);
    }

    pub(super) fn send_decision(
        &self,
        cx: &mut Context,
        id: TransactionId,
        outcome: Outcome,
        selects: impl Fn(PartitionId) -> bool,
    ) {
        for (worker, partitions) in self.coordinated[&id].by_worker(selects) {
            let request = DecideReq { transaction: id, outcome, partitions };
            if worker == cx.own {
                cx.tasks.push_back(Task::Decide(request));
            } else if let Some(&link) = cx.peers.data_links().get(&worker) {
                cx.send_control(link, Kind::DecideReq, &request);
            }
        }
    }

    /// A participant and its replicas know the decision (`DecideConf`). `sender`: `None` is this worker.
    pub fn on_decide_conf(&mut self, cx: &mut Context, sender: Option<Endpoint>, conf: DecideConf) {
        let sender = sender.unwrap_or(cx.own);
        let Some(coordinated) = self.coordinated.get_mut(&conf.transaction) else { return };
        if !matches!(coordinated.stage, Stage::Decided(_)) {
            return;
        }
        // The replicas of a primary that the newest view deposed may have discarded what they acknowledged to it.
        let part = coordinated.parts.get_mut(&conf.partition).filter(|part| part.endpoint == sender);
        if let Some(part) = part {
            coordinated.unconfirmed -= usize::from(!std::mem::replace(&mut part.knows, true));
        }
        if coordinated.unconfirmed > 0 {
            return;
        }
        if !cx.epochs.is_reserved(coordinated.prepared) {
            return self.finish(cx, conf.transaction);
        }
        // Nothing is left to log, so the cluster can skip to the reserved epoch.
        cx.epoch = cx.epoch.max(coordinated.prepared);
        cx.demand.add(coordinated.prepared);
        cx.tell_node(Word::Expedite(coordinated.prepared));
        self.logged.push(conf.transaction);
    }

    /// Ends the large commits whose reserved epochs every worker has reached.
    pub fn finish_logged(&mut self, cx: &mut Context) {
        for id in std::mem::take(&mut self.logged) {
            match self.coordinated.get(&id) {
                Some(coordinated) if cx.epochs.is_reserved(coordinated.prepared) => self.logged.push(id),
                Some(_) => self.finish(cx, id),
                None => {}
            }
        }
    }

    /// Everybody knows: forgets the transaction.
    fn finish(&mut self, cx: &mut Context, id: TransactionId) {
        let mut coordinated = self.coordinated.remove(&id).expect("it was decided");
        if let Stage::Decided(Outcome::Committed(epoch)) = coordinated.stage {
            coordinated.answer_commit(cx, epoch);
        }
        cx.memory.release_from_statement(coordinated.reply.bytes.len());
        cx.peers.ended(coordinated.client, 1);
        cx.epochs.close(coordinated.prepared);
    }

    /// What was decided, of a transaction that is not forgotten yet.
    pub fn coordinated_outcome(&self, id: TransactionId) -> Option<Outcome> {
        match self.coordinated.get(&id)?.stage {
            Stage::Decided(outcome) => Some(outcome),
            _ => None,
        }
    }
}
