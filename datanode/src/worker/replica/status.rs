//! Answers a client that asks for the outcome of a transaction.

use std::collections::{BTreeMap, VecDeque};

use twofold_proto::{
    ids::{Incarnation, TransactionId},
    link::links::LinkId,
    message::{Kind, Outcome, Status, StatusConf, StatusReq, put_control},
    time::{Duration, Time},
    wire::Malformed,
};

use crate::worker::{Worker, context::Context};

/// Transactions that were called aborted before they came, and how long they are kept: no request takes as long to come
/// once somebody else can ask about it.
const DISOWNED_MAX: usize = 1 << 16;
const DISOWNED_TIMEOUT: Duration = Duration::from_secs(60);

/// Transactions that never came, and that somebody else than their session was told are aborted.
#[derive(Debug, Default)]
pub(in crate::worker) struct Disowned {
    ids: BTreeMap<TransactionId, Time>,
    /// When each is looked at again.
    order: VecDeque<(Time, TransactionId)>,
}

impl Disowned {
    pub fn contains(&self, id: TransactionId) -> bool {
        self.ids.contains_key(&id)
    }

    fn insert(&mut self, id: TransactionId, now: Time) {
        self.ids.insert(id, now);
        self.order.push_back((now, id));
    }

    /// The session has ended.
    pub fn forget(&mut self, session: Incarnation) {
        self.ids.retain(|id, _| id.session != session);
    }

    pub fn forget_old(&mut self, now: Time) {
        while let Some(&(since, id)) = self.order.front()
            && now.since(since) >= DISOWNED_TIMEOUT
        {
            self.order.pop_front();
            if self.ids.get(&id) == Some(&since) {
                self.ids.remove(&id);
            }
        }
    }
}

impl Worker {
    /// A client asks what became of a transaction (`StatusReq`).
    pub(in crate::worker) fn on_status(
        &mut self,
        client: LinkId,
        request: &StatusReq,
    ) -> Result<(), Malformed> {
        if usize::from(request.partition.0) >= self.cx.partitions.len() {
            return Err(Malformed("StatusReq"));
        }
        let id = request.transaction;
        self.batches.promote_all(&mut self.cx, &mut self.participant, &mut self.write_sets);
        let (status, reply) = match self.cx.outcomes.find_with_reply(request.partition, id) {
            Some((outcome, reply)) => (Status::Decided(outcome), reply),
            None => (self.status(client, request), self.coordinator.committed_reply(id)),
        };
        let (status, reply) = match status {
            Status::Decided(Outcome::Committed(epoch)) if self.cx.epochs.is_reserved(epoch) => {
                (Status::Pending, &[][..])
            }
            _ => (status, reply),
        };
        // Only the session that sent the operations can use their results.
        let reply = if self.cx.session(client) == id.session { reply.to_vec() } else { Vec::new() };
        let conf = StatusConf { request: request.request, status };
        if let Some(link) = self.cx.client_link(client) {
            link.send(Kind::StatusConf as u8, 0, |out| {
                put_control(out, &conf);
                out.extend_from_slice(&reply);
            });
        }
        Ok(())
    }

    /// The status of a transaction whose outcome is not recorded in the partition here.
    fn status(&mut self, client: LinkId, request: &StatusReq) -> Status {
        let id = request.transaction;
        if !request.disowned && self.cx.is_coordinator_alive(&request.coordinator) {
            if request.coordinator != self.cx.coordinator_here() {
                return Status::AskElsewhere;
            }
            let open = self.coordinator.contains(id)
                || self.write_sets.find_write_set(&self.cx, request.partition, id).is_some();
            let waiting = || self.participant.locals().iter().any(|(_, local)| local.id == id);
            let read = || self.cx.outcomes.find_read(id, request.commit_number).map(Outcome::Committed);
            let may_have_read = self.cx.outcomes.may_have_read(id.session, request.commit_number);
            return match self.coordinator.coordinated_outcome(id).or_else(read) {
                Some(outcome) => Status::Decided(outcome),
                None if open || waiting() => Status::Pending,
                None if may_have_read || was_confirmed(&self.cx, request) => Status::Finished,
                // It never came, or it has ended: the partition knows. The session's requests come in order, so none can
                // come after its own question. After another's one could: it is refused from now on.
                None if self.cx.session(client) == id.session => Status::Disowned,
                None if self.disowned.ids.len() >= DISOWNED_MAX => Status::Pending,
                #[cfg(feature = "mutations")]
                None if self.cx.mutated(crate::mutation::Mutation::NotFoundMeansAborted) => {
                    Status::Decided(Outcome::Aborted)
                }
                None => {
                    self.disowned.insert(id, self.cx.now);
                    Status::Disowned
                }
            };
        }
        let state = &self.cx.partitions[request.partition];
        if state.primary != Some(self.cx.own) {
            return Status::AskElsewhere;
        }
        if !state.serving
            || !self.cx.has_lease()
            || self.write_sets.find_write_set(&self.cx, request.partition, id).is_some()
        {
            return Status::Pending;
        }
        if was_confirmed(&self.cx, request) {
            return Status::Finished;
        }
        if request.disowned {
            // The TC ends nothing that is not decided here.
            return Status::Decided(Outcome::Aborted);
        }
        // The client hears of the refusal when it asks again, once all replicas have it. It need not be kept longer than
        // others may be in doubt: who asks late gets another. What the question says of itself is not to be relied on.
        if self.cx.check_outcomes().is_ok() {
            let epoch = self.cx.epoch;
            self.write_sets.plant_refusal(&mut self.cx, request.partition, id, 0, request.coordinator, epoch);
        }
        Status::Pending
    }
}

fn was_confirmed(cx: &Context, request: &StatusReq) -> bool {
    let view = cx.membership.view();
    // Outcomes are not logged, so a system restart can keep a commit without its outcome.
    let may_be_restored = request.epoch.restart() < view.restart
        && (view.keeps(request.epoch) || !view.knows_cuts_since(request.epoch));
    may_be_restored
        || cx.outcomes.has_confirmed(request.transaction.session, request.commit_number)
        || cx.outcomes.may_have_forgotten(request.epoch)
        || (request.epoch <= cx.complete && !cx.outcomes.knows(request.transaction.session))
}
