//! Sends write sets and decisions from the primary to the other replicas.

use twofold_proto::{
    ids::{PartitionId, ViewNumber},
    message::{Coordinator, DecideOrd, Kind, Outcome},
};

use super::{
    partition::Part,
    write_sets::{WriteSet, WriteSets},
};
use crate::worker::{
    Worker,
    context::{Action, Context, outstanding},
    participant::{Origin, send_prepare_conf},
    tasks::Task,
};

/// The flag of a `WriteSetReq` that also answers the Prepare of its receiver.
pub(super) const CONFIRMS: u8 = 1;

impl WriteSets {
    /// Sends a new write set to every replica that gets it, and waits for those that count.
    ///
    /// With a single participant and a single other replica it is committed as soon as it is there, whoever lives on: so that
    /// replica is told at once.
    pub fn replicate(&mut self, cx: &mut Context, slot: u32) {
        let flags = if self.is_confirmed_by_coordinator(cx, slot) { CONFIRMS } else { 0 };
        let write_set = self.slab.get_mut(slot).expect("it was just opened");
        let header = write_set.header;
        cx.epochs.open(header.prepared);
        let replicas = &cx.partitions[header.partition].replicas;
        let mut kind = Kind::WriteSetReq;
        let is_alone = header.participants == 1 && !header.refusal;
        // A reader must not see a write at the backup, and then miss it here.
        let shared = cx.tables.with_backup_reads();
        let is_read_there =
            !shared.is_empty() && write_set.images().any(|image| shared.contains(&image.table));
        #[cfg(feature = "mutations")]
        let is_read_there =
            is_read_there && cx.mutation != Some(crate::mutation::Mutation::BackupCommitsFirst);
        if is_alone
            && !is_read_there
            && let [(link, Part::Counts)] = replicas[..]
        {
            (kind, write_set.commits_at) = (Kind::CommitOrd, Some(link));
        }
        #[cfg(feature = "mutations")]
        if is_alone && cx.mutation == Some(crate::mutation::Mutation::CommitAtFirstReplica) {
            kind = Kind::CommitOrd;
        }
        for &(link, part) in replicas {
            let Some(link) = cx.links.get_mut(link).filter(|_| part >= Part::Gets) else { continue };
            link.send(kind as u8, flags, |out| write_set.encode(out));
            if part == Part::Counts {
                link.want_acknowledgement();
            }
        }
        cx.counters.write_sets += 1;
        self.await_confirmation(cx, slot);
    }

    /// Whether a write set waits only for its arrival at its TC, which then need not wait for the acknowledgement to come back.
    fn is_confirmed_by_coordinator(&self, cx: &Context, slot: u32) -> bool {
        let WriteSet { header, answer_coordinator, tables, .. } = self.get(slot).expect("it is open");
        let replicas = &cx.partitions[header.partition].replicas[..];
        let (&[(link, Part::Counts)], Coordinator { endpoint, incarnation }) = (replicas, header.coordinator)
        else {
            return false;
        };
        *answer_coordinator
            && cx
                .links
                .get(link)
                .is_some_and(|link| (link.peer(), link.incarnation()) == (endpoint, incarnation))
            && !self.holds_commits(cx)
            && !cx.commit_order.needs_witnesses(header.stamp, *tables)
    }

    /// The write set is confirmed when all replicas that count have what was sent to them so far.
    pub fn await_confirmation(&mut self, cx: &mut Context, slot: u32) {
        let write_set = self.slab.get_mut(slot).expect("it is open");
        write_set.confirmed = false;
        write_set.awaits = cx.membership.view().number;
        let header = &write_set.header;
        let (partition, number) = (header.partition, header.number);
        let action = Action::Confirm { slot, partition, number, view: cx.membership.view().number };
        let witnesses = cx.witnesses(header.stamp, write_set.tables);
        let links = &cx.links;
        let counted = cx.partitions[partition].replicas(Part::Counts);
        #[cfg(feature = "mutations")]
        let counted =
            counted.filter(|_| cx.mutation != Some(crate::mutation::Mutation::CommitWithoutReplicas));
        let outstanding = counted.filter_map(|link| outstanding(links, link));
        cx.waits.add(outstanding.chain(witnesses), action, &mut cx.tasks);
    }

    /// The disk knows the views up to this one.
    pub fn on_remembered(&mut self, cx: &mut Context, view: ViewNumber) {
        self.remembered = self.remembered.max(view);
        self.release_commits(cx);
    }

    /// Whether commits must wait because a buddy was dropped. Until it is fenced, it may still answer reads as a backup.
    #[inline]
    pub fn holds_commits(&self, cx: &Context) -> bool {
        self.is_unheard_of(cx) || self.has_unfenced && !cx.tables.with_backup_reads().is_empty()
    }

    pub(super) fn release_commits(&mut self, cx: &mut Context) {
        if !self.holds_commits(cx) {
            cx.tasks.extend(self.unremembered.drain(..).map(Task::Done));
        }
    }

    /// Whether what is committed now would be missing at somebody who, for all that is on disk here, has everything: if this
    /// node dies, and the register is lost, that one would serve in its place.
    #[cfg_attr(not(feature = "mutations"), expect(unused_variables, reason = "only a mutation uses `cx`"))]
    fn is_unheard_of(&self, cx: &Context) -> bool {
        #[cfg(feature = "mutations")]
        if cx.mutated(crate::mutation::Mutation::CommitUnheardOf) {
            return false;
        }
        self.remembered < self.bereaved
    }

    /// The write set is confirmed: tells whoever waits for that.
    fn confirm_to_coordinator(&mut self, cx: &mut Context, slot: u32) {
        let WriteSet { header, answer_coordinator, .. } = self.slab.get_mut(slot).expect("confirmed");
        if std::mem::take(answer_coordinator) {
            let header = *header;
            send_prepare_conf(cx, header.coordinator, header.transaction, header.partition, header.stamp);
        }
    }

    /// The TC has repeated its Prepare: answers it as soon as the write set is confirmed.
    pub fn confirm_again(&mut self, cx: &mut Context, slot: u32) {
        let write_set = self.slab.get_mut(slot).expect("it is open");
        write_set.answer_coordinator = true;
        if write_set.confirmed {
            self.confirm_to_coordinator(cx, slot);
        }
    }
}

impl Worker {
    /// The replicas that `view` counts have acknowledged the write set that was in this slot.
    pub(in crate::worker) fn on_acknowledged(
        &mut self,
        slot: u32,
        partition: PartitionId,
        number: u64,
        view: ViewNumber,
    ) {
        if self.write_sets.holds_commits(&self.cx) {
            return self.write_sets.unremembered.push(Action::Confirm { slot, partition, number, view });
        }
        // Under a newer view it was put to wait again, or is another primary's.
        // A slot is used again; a number names a write set of its partition alone.
        let waits = |set: &&WriteSet| set.header.number == number && !set.confirmed && set.awaits == view;
        let Some(write_set) = self.write_sets.get(slot).filter(waits) else { return };
        if write_set.header.partition != partition {
            self.cx.counters.strayed += 1;
            #[cfg(feature = "mutations")]
            if self.cx.mutated(crate::mutation::Mutation::ConfirmBySlotAlone) {
                return self.confirmed(slot);
            }
            return;
        }
        let state = &self.cx.partitions[write_set.header.partition];
        if state.primary == Some(self.cx.own) && state.serving {
            self.confirmed(slot);
        }
    }

    /// The write set is on all replicas that count.
    fn confirmed(&mut self, slot: u32) {
        let write_set = self.write_sets.slab.get_mut(slot).expect("it is open");
        write_set.confirmed = true;
        let (header, local) = (write_set.header, write_set.local);
        #[cfg(feature = "mutations")]
        self.cx.note_confirmed(&header);
        if header.refusal {
            return self.decide(slot, Outcome::Aborted);
        }
        let alone = header.participants == 1;
        let local = local.and_then(|local| self.participant.locals().get(local));
        let independent = local.is_some_and(|local| !matches!(local.origin, Origin::Coordinated(_)));
        if independent {
            return self.decide(slot, Outcome::Committed(header.stamp));
        }
        self.write_sets.answer_leader(&mut self.cx, slot);
        self.write_sets.confirm_to_coordinator(&mut self.cx, slot);
        let Some(write_set) = self.write_sets.get(slot) else { return };
        if write_set.doubt().is_some() {
            if alone { self.decide(slot, Outcome::Committed(header.stamp)) } else { self.try_resolve(slot) }
        }
    }

    /// Ends an open write set at its primary: applies it or not, frees its locks, tells the replicas.
    pub(in crate::worker) fn decide(&mut self, slot: u32, outcome: Outcome) {
        let WriteSet { header, commits_at, .. } = *self.write_sets.get(slot).expect("it is open");
        assert!(
            commits_at.is_none() || outcome == Outcome::Committed(header.stamp),
            "{outcome:?} {header:?}"
        );
        let order = DecideOrd {
            partition: header.partition,
            number: header.number,
            transaction: header.transaction,
            outcome,
        };
        for link in self.cx.partitions[header.partition].replicas(Part::Gets) {
            if let Some(link) = self.cx.links.get_mut(link).filter(|_| commits_at != Some(link)) {
                link.send_later(Kind::DecideOrd as u8, 0, |out| order.encode(out));
            }
        }
        self.cx.epochs.close(header.prepared);
        self.write_sets.answer_decided(&mut self.cx, slot, outcome);
        self.close(slot, outcome);
    }
}
