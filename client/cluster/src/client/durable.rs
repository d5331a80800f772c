//! Answers that wait for the disks. See `docs/internals/durability.md`.
//!
//! The client waits, not the TC: who answers may change, and an outcome that had to be asked for waits like any other. A commit
//! keeps its call meanwhile, so that its outcome can be asked for. Any other answer is held without one.
//!
//! While something waits, a worker of the president's node is asked for the newest epoch of all (`SafeReq`, or `DurableReq` for
//! complete epochs); it reports each advance until that one is reached. Any worker's answer is true for good.

use std::collections::{BTreeMap, BTreeSet};

use twofold_proto::{
    Durability,
    error::{Error, ErrorCode},
    failure::Failure,
    format::ClusterVersion,
    ids::{Endpoint, Epoch, PartitionId, WorkerId},
    link::links::LinkId,
    message::{Kind, Outcome, Status, TransactionState},
    time::{Duration, Time},
    wire::{Malformed, Reader, Writer},
};

use crate::request::{Answer, Dependency, Results};

use super::{
    Client, NEVER,
    calls::{Owner, Stage, Terms, Work},
};

/// How soon somebody to ask is looked for again, and how exactly the deadlines of held answers are kept.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// What an answer rests on, and the terms of its request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Basis {
    pub dependency: Dependency,
    pub is_deferred: bool,
    deadline: Time,
    is_extensible: bool,
}

impl Basis {
    #[inline]
    pub fn new(dependency: Dependency, terms: Terms) -> Basis {
        let Terms { deadline, is_extensible, policy, .. } = terms;
        Basis { dependency, is_deferred: policy.is_deferred, deadline, is_extensible }
    }
}

/// An answer without a call.
#[derive(Debug)]
struct HeldAnswer {
    owner: Owner,
    answer: Answer,
    basis: Basis,
    since: Time,
    /// For a batch, the operations whose results rest on the epoch.
    dependent: Vec<u16>,
}

/// An epoch that the client follows.
#[derive(Debug, Default)]
struct Watermark {
    reached: Epoch,
    /// Whom it asked last, and for which epoch.
    asked: Option<(LinkId, Epoch)>,
}

/// What waits for the disks.
#[derive(Debug, Default)]
pub(super) struct Held {
    /// The results of commits, by epoch and call.
    commits: BTreeMap<(Epoch, u32), Results>,
    /// By epoch and arrival.
    answers: BTreeMap<(Epoch, u64), HeldAnswer>,
    arrivals: u64,
    /// The calls that wait for their epochs to be complete as well.
    questions: BTreeSet<(Epoch, u32)>,
    bytes: usize,
    /// No restart undoes the epochs up to this one.
    safe: Watermark,
    /// These are also complete, and so in the change stream.
    durable: Watermark,
    /// Whether the cluster is gone in which they were committed.
    lost: bool,
    look_at: Option<Time>,
}

impl Held {
    /// Bytes of the results.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn has_answers(&self) -> bool {
        !self.answers.is_empty()
    }

    /// Whether no restart can undo this epoch. One from before the last restart may have been undone already.
    #[inline]
    pub fn is_safe(&self, epoch: Epoch) -> bool {
        epoch <= self.safe.reached && epoch.restart() == self.safe.reached.restart()
    }

    /// When [`Client::tick_held`] is due.
    pub fn due(&self) -> Time {
        self.look_at.unwrap_or(NEVER)
    }

    /// Puts default deadlines off until this time, to `total` after their answers arrived at most.
    pub fn extend_deadlines(&mut self, until: Time, total: Duration) {
        for held in self.answers.values_mut().filter(|held| held.basis.is_extensible) {
            held.basis.deadline = held.basis.deadline.max(until.min(held.since + total));
        }
    }
}

/// What became of an epoch.
#[derive(Clone, Copy)]
enum Fate {
    Durable,
    NotYet,
    /// A system restart went back behind it.
    Undone,
    /// That many system restarts have been since that nobody knows.
    Forgotten,
}

impl Client {
    /// Gives an answer, once what it rests on is safe or its frontend has taken that over.
    #[inline]
    pub(super) fn answer_on(&mut self, token: u64, answer: Answer, basis: Basis) {
        if basis.is_deferred {
            self.deliver(token, answer, basis.dependency);
        } else if basis.dependency.must_wait() {
            self.hold_answer(Owner::Request(token), answer, basis, Vec::new());
        } else {
            self.answer(token, answer);
        }
    }

    /// Like [`Self::answer_on`], for a batch. If the wait fails, only the `dependent` results become errors.
    #[inline]
    pub(super) fn answer_operations(
        &mut self,
        token: u64,
        results: Results,
        basis: Basis,
        dependent: Vec<u16>,
    ) {
        let answer = Answer::Operations(results);
        if basis.is_deferred || !basis.dependency.must_wait() {
            return self.answer_on(token, answer, basis);
        }
        self.hold_answer(Owner::Request(token), answer, basis, dependent);
    }

    pub(super) fn hold_answer(&mut self, owner: Owner, answer: Answer, basis: Basis, dependent: Vec<u16>) {
        let held = HeldAnswer { owner, answer, basis, since: self.now, dependent };
        let Dependency { epoch, spans_restart, .. } = held.basis.dependency;
        self.held.bytes += held.answer.result_bytes();
        match self.fate(epoch, &self.held.safe) {
            _ if spans_restart => self.release_answer(held, Fate::Undone),
            Fate::NotYet => {
                self.held.arrivals += 1;
                self.held.answers.insert((epoch, self.held.arrivals), held);
                self.ask_durable();
            }
            fate => self.release_answer(held, fate),
        }
    }

    /// Gives a held answer, or the failure that replaces it.
    fn release_answer(
        &mut self,
        HeldAnswer { owner, mut answer, basis, dependent, .. }: HeldAnswer,
        fate: Fate,
    ) {
        self.held.bytes -= answer.result_bytes();
        let epoch = basis.dependency.epoch;
        let cause = match fate {
            Fate::Durable => None,
            Fate::NotYet => {
                Some(Error::new(ErrorCode::Timeout, format!("epoch {epoch} is not yet on all nodes' disks")))
            }
            Fate::Undone | Fate::Forgotten => {
                Some(Error::new(ErrorCode::PrimaryChanged, "the whole cluster has restarted meanwhile"))
            }
        };
        if let Some(failure) = cause.map(|cause| Failure::from(basis.dependency.error(cause))) {
            match &mut answer {
                Answer::Operations(results) => {
                    dependent.iter().for_each(|&at| results.replace(at.into(), failure.clone()));
                }
                _ => answer = Answer::Failed(failure),
            }
        }
        match (owner, answer) {
            (Owner::Request(token), answer) => self.answer(token, answer),
            (_, Answer::Operations(results)) => {
                self.tell_operation(owner, results.get(0).map_err(Failure::clone))
            }
            (_, answer) => panic!("{answer:?} is not the answer to an operation"),
        }
    }

    /// The call is committed; its answer waits.
    pub(super) fn hold(&mut self, slot: u32, epoch: Epoch, results: Results) {
        self.set_stage(slot, Stage::Held(epoch));
        if self.calls.get(slot).work == Work::Question {
            self.held.questions.insert((epoch, slot));
        } else {
            self.held.bytes += results.bytes();
            self.held.commits.insert((epoch, slot), results);
        }
        self.release_durable();
        self.ask_durable();
    }

    pub(super) fn await_durable(&mut self, token: u64, epoch: Epoch) {
        match self.open_call(
            Work::Question,
            Owner::Request(token),
            self.deadline(None),
            PartitionId(0),
            |_| (),
        ) {
            Ok(slot) => self.hold(slot, epoch, Results::new(0)),
            Err(error) => self.answer_error(token, error),
        }
    }

    /// The cluster was begun anew: what was not known to be durable will never be.
    pub(super) fn lose_held(&mut self) {
        self.held.lost = true;
        self.release_durable();
        (self.held.lost, self.held.safe, self.held.durable) = Default::default();
    }

    fn fate(&self, epoch: Epoch, mark: &Watermark) -> Fate {
        if self.held.lost {
            return Fate::Undone;
        }
        if epoch.restart() >= self.cluster.view.restart {
            return if epoch <= mark.reached { Fate::Durable } else { Fate::NotYet };
        }
        match self.cluster.view.keeps(epoch) {
            _ if !self.cluster.view.knows_cuts_since(epoch) => Fate::Forgotten,
            // What a restart goes back to is durable.
            true => Fate::Durable,
            false => Fate::Undone,
        }
    }

    /// Answers what is safe by now, or will never be.
    pub(super) fn release_durable(&mut self) {
        while let Some((&(epoch, slot), _)) = self.held.commits.first_key_value()
            && let fate @ (Fate::Durable | Fate::Undone | Fate::Forgotten) = self.fate(epoch, &self.held.safe)
        {
            let (_, results) = self.held.commits.pop_first().expect("just seen");
            self.held.bytes -= results.bytes();
            self.release_commit(slot, epoch, results, fate);
        }
        while let Some((&(epoch, _), _)) = self.held.answers.first_key_value()
            && let fate @ (Fate::Durable | Fate::Undone | Fate::Forgotten) = self.fate(epoch, &self.held.safe)
        {
            let (_, held) = self.held.answers.pop_first().expect("just seen");
            self.release_answer(held, fate);
        }
        while let Some(&(epoch, slot)) = self.held.questions.first() {
            let status = match self.fate(epoch, &self.held.durable) {
                Fate::NotYet => break,
                Fate::Durable => Status::Decided(Outcome::Committed(epoch)),
                Fate::Undone => Status::Decided(Outcome::Aborted),
                Fate::Forgotten => Status::Finished,
            };
            self.held.questions.pop_first();
            self.tell_question(slot, status);
            self.release(slot);
        }
    }

    fn release_commit(&mut self, slot: u32, epoch: Epoch, results: Results, fate: Fate) {
        let call = self.calls.get_mut(slot);
        // It waits for nothing any more.
        call.durability = Durability::Memory;
        let (code, text) = match (fate, call.owner) {
            (Fate::Durable, Owner::Nobody) => {
                self.learn(slot, Outcome::Committed(epoch));
                return self.release(slot);
            }
            (Fate::Undone, Owner::Nobody) => {
                self.learn(slot, Outcome::Aborted);
                return self.release(slot);
            }
            (Fate::Durable, _) => return self.tell_held(slot, epoch, results),
            (Fate::Undone, _) => {
                (ErrorCode::PrimaryChanged, "was not yet durable when the whole cluster failed")
            }
            (Fate::NotYet | Fate::Forgotten, _) => (
                ErrorCode::OutcomePending,
                "has an unknown outcome: its record expired while this client was disconnected",
            ),
        };
        let error = Error::new(code, format!("epoch {epoch} {text}"));
        self.conclude_failed(slot, error, None, TransactionState::Aborted);
    }

    fn tell_held(&mut self, slot: u32, epoch: Epoch, results: Results) {
        match self.calls.get(slot).work {
            Work::Write(_) => match results.get(0) {
                Ok(result) => self.deliver_write(slot, epoch, Some(result)),
                Err(failure) => self.tell_write(slot, Err(failure.clone())),
            },
            Work::Statement(_) => self.tell_statement(slot, TransactionState::Committed, epoch, results),
            work => panic!("{work:?} commits nothing"),
        }
    }

    /// The newest epoch that is safe (`SafeConf`), or also complete (`DurableConf`).
    pub(super) fn on_durable_conf(&mut self, kind: Kind, body: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader::new(body, "DurableConf");
        let epoch = Epoch(reader.u64()?);
        reader.finish()?;
        self.held.safe.reached = self.held.safe.reached.max(epoch);
        if kind == Kind::DurableConf {
            self.held.durable.reached = self.held.durable.reached.max(epoch);
        }
        self.release_durable();
        Ok(())
    }

    /// Fails the held answers whose deadlines have passed, and asks again if the president has changed.
    pub(super) fn tick_held(&mut self) {
        if self.held.due() > self.now {
            return;
        }
        self.held.look_at = None;
        let now = self.now;
        let late: Vec<_> = self.held.answers.extract_if(.., |_, held| held.basis.deadline <= now).collect();
        late.into_iter().for_each(|(_, held)| self.release_answer(held, Fate::NotYet));
        self.ask_durable();
    }

    /// Asks for what waits, where that was not asked for yet.
    pub(super) fn ask_durable(&mut self) {
        let Held { commits, answers, questions, safe, durable, look_at, .. } = &mut self.held;
        let for_safety =
            commits.keys().next_back().map(|key| key.0).max(answers.keys().next_back().map(|key| key.0));
        let has_safe_epochs = self.cluster.version >= ClusterVersion::V25;
        let safe_request = if has_safe_epochs { Kind::SafeReq } else { Kind::DurableReq };
        for (epoch, mark, kind) in
            [(for_safety, safe, safe_request), (questions.last().map(|key| key.0), durable, Kind::DurableReq)]
        {
            let Some(epoch) = epoch else { continue };
            look_at.get_or_insert(self.now + LOOK_EVERY);
            let president = self.cluster.view.president().and_then(|node| self.cluster.view.member(node));
            let link = president.and_then(|president| {
                self.links.to(Endpoint::new(president.node, WorkerId(0)), president.incarnation)
            });
            let is_new = |&id: &LinkId| mark.asked.is_none_or(|(link, asked)| link != id || asked < epoch);
            let Some(id) = link.filter(is_new) else { continue };
            self.links.get_mut(id).expect("just found").send(kind as u8, 0, |out| out.put_u64(epoch.0));
            mark.asked = Some((id, epoch));
        }
    }

    pub(super) fn check_held(&self, held: usize) {
        let Held { commits, answers, questions, .. } = &self.held;
        let of_answers = answers.values().map(|held| held.answer.result_bytes());
        let bytes: usize = commits.values().map(Results::bytes).chain(of_answers).sum();
        assert_eq!(self.held.bytes, bytes, "bytes of results that wait for the disks");
        for &(epoch, slot) in commits.keys().chain(questions) {
            assert_eq!(self.calls.get(slot).stage, Stage::Held(epoch), "call {slot}");
        }
        assert_eq!(held, commits.len() + questions.len(), "calls that wait for the disks");
        assert!(answers.is_empty() || self.held.look_at.is_some(), "nobody looks at held answers");
    }
}
