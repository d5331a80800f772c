//! Finds the outcome of a prepared transaction whose coordinator is gone.

use std::collections::BTreeSet;

use twofold_proto::{
    ids::{Epoch, PartitionId, TransactionId},
    link::links::LinkId,
    message::{Coordinator, Kind, Known, Outcome, OutcomeConf, OutcomeReq, Participant, WriteSetHeader},
};

use super::{partition::Parked, write_sets::WriteSets};
use crate::worker::{
    Worker,
    context::{Context, Job, PARTITION_WORK},
    tasks::Task,
};

/// The search for the outcome of a prepared transaction whose TC is gone: its first participant asks all others, these ask the first.
#[derive(Debug)]
pub(in crate::worker) struct Doubt {
    /// What those that are asked know; `None`: not answered yet, by the worker that was asked last.
    answers: Vec<(PartitionId, Option<Known>)>,
}

impl Worker {
    /// Asks other participants about a prepared transaction whose TC is gone.
    pub(super) fn doubt(&mut self, slot: u32) {
        self.cx.counters.in_doubt += 1;
        self.cx.enter_reserved_epochs();
        let write_set = self.write_sets.slab.get_mut(slot).expect("it is open");
        let (first, rest) = write_set.participants().split_first().expect("it is one itself");
        let asked = if write_set.leads() { rest } else { std::slice::from_ref(first) };
        let others: Vec<PartitionId> = asked.iter().map(|other| other.partition).collect();
        write_set.interest().doubt =
            Some(Doubt { answers: others.iter().map(|&other| (other, None)).collect() });
        if write_set.confirmed && others.is_empty() {
            let stamp = write_set.header.stamp;
            return self.decide(slot, Outcome::Committed(stamp));
        }
        for other in others {
            self.write_sets.ask(&mut self.cx, slot, other);
        }
    }

    /// An answer to a question of ours (`OutcomeConf`). It is binding, whoever is primary by now.
    pub(in crate::worker) fn on_outcome_conf(&mut self, conf: OutcomeConf) {
        let Some(slot) = self.write_sets.find_write_set(&self.cx, conf.asking, conf.transaction) else {
            return;
        };
        let Some(write_set) =
            self.write_sets.slab.get_mut(slot).filter(|write_set| write_set.doubt().is_some())
        else {
            return;
        };
        let Some(doubt) = &mut write_set.interest().doubt else { return };
        let answer = doubt.answers.iter_mut().find(|(partition, _)| *partition == conf.asked);
        if let Some((_, answer)) = answer {
            *answer = Some(conf.known);
        }
        self.try_resolve(slot);
    }

    /// Decides a transaction in doubt, if enough is known.
    pub(in crate::worker) fn try_resolve(&mut self, slot: u32) {
        let Some(write_set) = self.write_sets.get(slot) else { return };
        let Some(doubt) = write_set.doubt() else { return };
        let mut stamp = write_set.header.stamp;
        let (mut all, mut decided) = (write_set.confirmed, None);
        for (_, known) in &doubt.answers {
            match known {
                Some(Known::Decided(outcome)) => decided = decided.or(Some(*outcome)),
                Some(Known::Prepared(other)) => stamp = stamp.max(*other),
                None => all = false,
            }
        }
        let Some(outcome) = decided.or(all.then_some(Outcome::Committed(stamp))) else { return };
        if self.cx.pacing.is_spent() {
            let WriteSetHeader { partition, transaction, .. } = write_set.header;
            return self.cx.postpone(Job::Resolve(partition, transaction));
        }
        self.cx.pacing.charge(PARTITION_WORK);
        self.decide(slot, outcome);
    }
}

impl WriteSets {
    fn ask(&self, cx: &mut Context, slot: u32, asked: PartitionId) {
        let header = self.get(slot).expect("in doubt").header;
        let request = OutcomeReq {
            transaction: header.transaction,
            commit_number: header.commit_number,
            coordinator: header.coordinator,
            prepared: header.prepared,
            asked,
            asking: header.partition,
        };
        match cx.membership.map().primary(asked) {
            Some(primary) if primary == cx.own => cx.tasks.push_back(Task::Outcome { link: None, request }),
            Some(primary) => {
                if let Some(&link) = cx.peers.data_links().get(&primary) {
                    cx.send_control(link, Kind::OutcomeReq, &request);
                }
            }
            // Its group has no `up` member: a later view names one.
            None => {}
        }
    }

    /// A view has changed these partitions' primaries: puts the questions that they have not answered again.
    pub(super) fn ask_again(&self, cx: &mut Context, changed: &BTreeSet<PartitionId>) {
        let mut questions = Vec::new();
        for (slot, write_set) in self.iter() {
            let answers = write_set.doubt().into_iter().flat_map(|doubt| &doubt.answers);
            let open = answers.filter(|(partition, known)| known.is_none() && changed.contains(partition));
            questions.extend(open.map(|(partition, _)| (slot, *partition)));
        }
        for (slot, partition) in questions {
            self.ask(cx, slot, partition);
        }
    }

    /// Another participant is in doubt (`OutcomeReq`); `link`: `None` if it is a partition of this worker.
    pub fn on_outcome_req(&mut self, cx: &mut Context, link: Option<LinkId>, request: OutcomeReq) {
        let partition = request.asked;
        let state = cx.partitions.get_mut(partition);
        if state.primary != Some(cx.own) {
            // The asker has yet to learn of the view; it will ask the new primary.
            return;
        }
        if request.prepared <= cx.complete {
            // A question put twice: nobody is in doubt in a complete epoch.
            return;
        }
        if !state.serving {
            state.handover.parked.push(Parked::Outcome(link, request));
            return;
        }
        if let Some(slot) = self.find_write_set(cx, partition, request.transaction) {
            let write_set = self.slab.get_mut(slot).expect("just found");
            write_set.interest().askers.push((link, request.asking));
            if write_set.confirmed {
                self.answer_leader(cx, slot);
            }
            return;
        }
        if cx.pacing.is_spent() {
            return cx.postpone(Job::Outcome(link, request));
        }
        cx.pacing.charge(PARTITION_WORK + cx.outcomes.search_work());
        if let Some(outcome) = cx.outcomes.find(partition, request.transaction) {
            let known = Known::Decided(outcome);
            let conf = OutcomeConf {
                transaction: request.transaction,
                asked: partition,
                asking: request.asking,
                known,
            };
            return answer_outcome(cx, link, conf);
        }
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::NotFoundMeansAborted) {
            let known = Known::Decided(Outcome::Aborted);
            let conf = OutcomeConf {
                transaction: request.transaction,
                asked: partition,
                asking: request.asking,
                known,
            };
            return answer_outcome(cx, link, conf);
        }
        let slot = self.plant_refusal(
            cx,
            partition,
            request.transaction,
            request.commit_number,
            request.coordinator,
            request.prepared,
        );
        if let Some(write_set) = slot.and_then(|slot| self.slab.get_mut(slot)) {
            write_set.interest().askers.push((link, request.asking));
        }
    }

    /// Makes it impossible for a transaction to be prepared in a partition: on all replicas, before anybody hears.
    pub(super) fn plant_refusal(
        &mut self,
        cx: &mut Context,
        partition: PartitionId,
        transaction: TransactionId,
        commit_number: u64,
        coordinator: Coordinator,
        prepared: Epoch,
    ) -> Option<u32> {
        cx.counters.planted += 1;
        let number = cx.partitions.next_number(partition);
        let header = WriteSetHeader {
            partition,
            number,
            transaction,
            commit_number,
            coordinator,
            prepared,
            stamp: cx.epoch,
            refusal: true,
            participants: 1,
            images: 0,
        };
        let mut write_set = self.recycled();
        write_set.reset(header, None, &[Participant { partition, operations: 0 }]);
        let slot = self.open_write_set(cx, write_set);
        self.replicate(cx, slot);
        Some(slot)
    }

    /// The write set is confirmed: tells the transaction's first participant, if it has asked. Those who ask that one hear what it decides.
    pub(super) fn answer_leader(&mut self, cx: &mut Context, slot: u32) {
        let write_set = self.slab.get_mut(slot).expect("confirmed");
        if write_set.leads() {
            return;
        }
        let (header, askers) = (write_set.header, write_set.take_askers());
        for (link, asking) in askers {
            let known = Known::Prepared(header.stamp);
            let conf =
                OutcomeConf { transaction: header.transaction, asked: header.partition, asking, known };
            answer_outcome(cx, link, conf);
        }
    }

    /// The write set is decided: tells those who asked and were not answered.
    pub(super) fn answer_decided(&mut self, cx: &mut Context, slot: u32, outcome: Outcome) {
        let write_set = self.slab.get_mut(slot).expect("it is open");
        let (header, askers) = (write_set.header, write_set.take_askers());
        for (link, asking) in askers {
            let known = Known::Decided(outcome);
            let conf =
                OutcomeConf { transaction: header.transaction, asked: header.partition, asking, known };
            answer_outcome(cx, link, conf);
        }
    }
}

fn answer_outcome(cx: &mut Context, link: Option<LinkId>, conf: OutcomeConf) {
    match link {
        None => cx.tasks.push_back(Task::OutcomeKnown(conf)),
        Some(link) => cx.send_control(link, Kind::OutcomeConf, &conf),
    }
}
