//! What became of a transaction whose answer is lost: the TC is asked while its node is in the view, after that the
//! primary of a partition that the transaction wrote. The answer is the truth, so what was aborted is tried again.

use twofold_proto::{
    error::{Error, ErrorCode},
    failure::{Failure, TransactionToken},
    ids::Epoch,
    link::links::LinkId,
    message::{
        Kind, Outcome, Status, StatusConf, StatusReq, TransactionState, control_with_tail, put_control,
    },
    operation::reply,
    time::Duration,
    wire::Malformed,
};

use crate::request::{Answer, Results};

use super::{
    Client,
    calls::{Call, Owner, Stage, Work},
};

/// How soon a question is put again that could not be answered.
const ASK_EVERY: Duration = Duration::from_millis(2);
/// How soon somebody to ask is looked for again, if no view comes before.
const LOOK_EVERY: Duration = Duration::from_millis(50);

impl Client {
    /// A frontend's question.
    pub(super) fn submit_question(&mut self, token: u64, question: TransactionToken) {
        if let Some(grant) = self.grant.as_ref().filter(|grant| !grant.owns(question.transaction.session)) {
            return self.answer_error(token, grant.denial("query the transaction of another certificate"));
        }
        let learned = self.session.learned(question.transaction).map(Status::Decided);
        if let Some(status) = learned.filter(|_| !question.durable) {
            return self.answer(token, Answer::Status(status));
        }
        let deadline = self.deadline(None);
        let opened = self.partitions().and_then(|partitions| {
            if question.partition.0 >= partitions {
                let text = format!(
                    "the token's partition {} is out of range: there are {partitions}",
                    question.partition
                );
                return Err(Error::new(ErrorCode::Malformed, text));
            }
            self.open_call(Work::Question, Owner::Request(token), deadline, question.partition, |_| ())
        });
        match opened {
            Ok(slot) => {
                self.calls.get_mut(slot).token = question;
                match learned {
                    Some(status) => self.answer_question(slot, status),
                    None => self.launch(slot),
                }
            }
            Err(error) => self.answer_error(token, error),
        }
    }

    /// Asks what became of the call's transaction.
    pub(super) fn ask(&mut self, slot: u32) {
        let &Call { token, disowned, .. } = self.calls.get(slot);
        let TransactionToken { transaction, commit_number, coordinator, partition, epoch, .. } = token;
        let id =
            if !disowned && self.cluster.view.contains(coordinator.endpoint.node, coordinator.incarnation) {
                self.links.to(coordinator.endpoint, coordinator.incarnation).unwrap_or(LinkId::NONE)
            } else {
                self.route(partition)
            };
        if transaction.session == self.setup.incarnation {
            self.tell_mark(id);
        }
        let Some(link) = self.links.get_mut(id) else {
            return self.set_stage(slot, Stage::AskLater(self.now + LOOK_EVERY));
        };
        let question =
            StatusReq { request: slot, transaction, commit_number, coordinator, partition, epoch, disowned };
        link.send(Kind::StatusReq as u8, 0, |out| put_control(out, &question));
        self.counters.asked += 1;
        self.set_stage(slot, Stage::Asking(id));
    }

    /// The answer (`StatusConf`).
    pub(super) fn on_status_conf(&mut self, link: LinkId, body: &[u8]) -> Result<(), Malformed> {
        let (conf, reply) = control_with_tail::<StatusConf>(body)?;
        let slot = conf.request;
        let call = self.calls.answered(slot, Stage::Asking(link))?;
        if conf.status == Status::Disowned {
            self.counters.disowned += 1;
            self.calls.get_mut(slot).disowned = true;
            self.ask(slot);
            return Ok(());
        }
        if call.work == Work::Question {
            self.on_frontends_status(slot, conf.status);
            return Ok(());
        }
        match conf.status {
            Status::Pending | Status::AskElsewhere | Status::Disowned => {
                self.set_stage(slot, Stage::AskLater(self.now + ASK_EVERY))
            }
            Status::Decided(Outcome::Aborted) => {
                let node = call.token.coordinator.endpoint.node;
                let text = format!("the transaction was aborted when node {node} left the cluster");
                self.refused(
                    slot,
                    Error::new(ErrorCode::PrimaryChanged, text),
                    None,
                    TransactionState::Aborted,
                );
            }
            Status::Decided(outcome @ Outcome::Committed(epoch)) => {
                if call.owner == Owner::Nobody {
                    self.learn(slot, outcome);
                    self.release(slot);
                } else {
                    self.found_committed(slot, epoch, reply)?;
                }
            }
            // The cluster took this session for ended and has forgotten; nobody will ever know.
            Status::Finished => {
                let text = match call.token.epoch.restart() < self.cluster.view.restart {
                    true => "the whole cluster has restarted, and may have kept the commit",
                    false => "the outcome record expired while this client was disconnected from the cluster",
                };
                let error = Error::new(ErrorCode::OutcomePending, text);
                self.conclude_failed(slot, error, None, TransactionState::Aborted);
            }
        }
        Ok(())
    }

    fn on_frontends_status(&mut self, slot: u32, status: Status) {
        if status == Status::AskElsewhere {
            return self.set_stage(slot, Stage::AskLater(self.now + ASK_EVERY));
        }
        let learned = self.session.learned(self.calls.get(slot).token.transaction);
        self.answer_question(slot, learned.map_or(status, Status::Decided));
    }

    /// Answers a frontend's question, or has it wait for the disks.
    fn answer_question(&mut self, slot: u32, status: Status) {
        match status {
            Status::Decided(Outcome::Committed(epoch)) if self.calls.get(slot).token.durable => {
                self.hold(slot, epoch, Results::new(0));
            }
            _ => {
                self.tell_question(slot, status);
                self.release(slot);
            }
        }
    }

    /// Tells whoever asked; from then on nobody owns the call.
    pub(super) fn tell_question(&mut self, slot: u32, status: Status) {
        let owner = std::mem::replace(&mut self.calls.get_mut(slot).owner, Owner::Nobody);
        if let Owner::Request(token) = owner {
            self.answer(token, Answer::Status(status));
        }
    }

    /// Answers a commit with the reply that was kept with its outcome.
    fn found_committed(&mut self, slot: u32, epoch: Epoch, reply: &[u8]) -> Result<(), Malformed> {
        self.counters.recovered += 1;
        match self.calls.get(slot).work {
            Work::Write(_) => self.deliver_write(slot, epoch, reply::decode(reply, 1)?[0]),
            Work::Statement(statement) => {
                let results = reply::decode(reply, statement.operations.into())?;
                self.deliver_statement(slot, TransactionState::Committed, epoch, &results);
            }
            work => panic!("{work:?} commits nothing"),
        }
        Ok(())
    }

    /// The failure that replaces a result of an applied request. `overflow` is the limit of this client that the result
    /// exceeds; without it, the replicas did not keep the result.
    pub(super) fn result_lost(
        &mut self,
        slot: u32,
        state: TransactionState,
        epoch: Epoch,
        overflow: Option<&Error>,
    ) -> Failure {
        self.counters.results_lost += 1;
        let is_committed = state == TransactionState::Committed;
        let call = self.calls.get(slot);
        let applied = match call.work {
            Work::Write(_) => "the write was applied",
            _ if is_committed => "the transaction was applied",
            _ => "the write was applied in the open transaction",
        };
        let cause = match overflow {
            Some(error) => format!("exceeds a limit ({})", error.text),
            None => format!("was lost with the connection to node {}", call.token.coordinator.endpoint.node),
        };
        let text = format!("{applied} and must not be repeated, but its result {cause}");
        let token = is_committed.then(|| call.users_token());
        if is_committed && self.session.learned(call.token.transaction).is_none() {
            // The data nodes forget the outcome once it is answered, and the caller may still ask with the token.
            self.learn(slot, Outcome::Committed(epoch));
        }
        Failure { state, token, ..Error::new(ErrorCode::OutcomePending, text).into() }
    }
}
