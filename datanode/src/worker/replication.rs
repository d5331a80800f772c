//! Write sets and decisions: from the primary to the replicas, and at the replicas.

use std::collections::BTreeSet;

use super::{
    Said, Task, Worker,
    ahead::{IMAGE_BYTES_MAX, RUN},
    apply::Applying,
    local::Origin,
    outcome::Doubt,
    pacing::{BYTES_PER_UNIT, ROW_WORK},
    partition::Part,
    slab::{spare, spare_list},
    waits::Action,
};
use smallvec::SmallVec;
use twofold_proto::{
    ids::{PartitionId, TableId, TableSet, Version, ViewNumber},
    link::Messages,
    links::{LinkId, Links},
    message::{DecideOrd, Image, Kind, Outcome, Participant, WriteSetHeader},
    prefetch,
    wire::{Malformed, Reader, Writer},
};
use twofold_storage::store::Place;

/// A write set that is not decided, or not applied yet: the same at the primary and at replicas.
///
/// Many are under way at once, so what each step looks at is kept in a few cache lines: this and one buffer.
#[derive(Debug)]
#[repr(align(64))]
pub(super) struct WriteSet {
    pub header: WriteSetHeader,
    /// Where the row of the first image is.
    pub place: Option<Place>,
    /// The tables of its images.
    pub tables: TableSet,
    /// At the primary: the local transaction that holds its locks.
    pub local: Option<u32>,
    /// At the primary: all replicas that its view counts have it.
    pub confirmed: bool,
    /// At the primary: the TC has not been answered.
    pub answer_coordinator: bool,
    /// At the primary: the link to the replica that has committed it by getting it.
    pub commits_at: Option<LinkId>,
    /// At the primary: the view whose replicas it waits for.
    awaits: ViewNumber,
    participants: SmallVec<[Participant; 2]>,
    /// Its images, encoded, followed by the reply to the client (`twofold_proto::reply`) if this partition keeps it.
    pub images: Vec<u8>,
    /// Bytes of that reply.
    pub reply_length: u16,
    /// Who is interested in it, if anybody is.
    interest: Option<Box<Interest>>,
}

/// Who is interested in a write set: few are asked about.
#[derive(Debug, Default)]
pub(super) struct Interest {
    /// At the primary: the TC is gone, and the others are being asked.
    pub doubt: Option<Doubt>,
    /// At the primary: links (or here) that asked for the outcome and wait until it is confirmed.
    pub askers: Vec<(Option<LinkId>, PartitionId)>,
    /// Set once it is committed, if it is applied in slices.
    pub applying: Option<Applying>,
    /// Tickets of those who wait until it is applied or aborted.
    pub observers: BTreeSet<u64>,
}

impl Default for WriteSet {
    fn default() -> WriteSet {
        WriteSet {
            header: WriteSetHeader {
                partition: PartitionId::default(),
                number: 0,
                transaction: Default::default(),
                commit_number: 0,
                coordinator: Default::default(),
                prepared: Default::default(),
                stamp: Default::default(),
                refusal: false,
                participants: 0,
                images: 0,
            },
            place: None,
            tables: TableSet::EMPTY,
            local: None,
            confirmed: false,
            answer_coordinator: false,
            commits_at: None,
            awaits: ViewNumber::default(),
            participants: SmallVec::new(),
            images: Vec::new(),
            reply_length: 0,
            interest: None,
        }
    }
}

impl WriteSet {
    /// Makes a used one new, without images yet.
    pub fn reset(&mut self, header: WriteSetHeader, local: Option<u32>, participants: &[Participant]) {
        assert_eq!(usize::from(header.participants), participants.len(), "{header:?}");
        (self.header, self.place, self.local) = (header, None, local);
        (self.confirmed, self.answer_coordinator, self.commits_at) = (false, false, None);
        (self.interest, self.tables) = (None, TableSet::EMPTY);
        self.participants.clear();
        self.participants.extend_from_slice(participants);
        self.images.clear();
        self.reply_length = 0;
    }

    /// Has its cache lines brought into the cache; see [`super::ahead`].
    pub fn prefetch(&self) {
        prefetch::line(&self.header.transaction);
        prefetch::line(&self.header.number);
        prefetch::line(&self.header.stamp);
        prefetch::line(&self.place);
        prefetch::line(&self.participants);
        prefetch::line(&self.images);
        prefetch::line(&self.interest);
        prefetch::line(&self.local);
        prefetch::line(&self.confirmed);
    }

    /// Likewise the images.
    pub fn prefetch_images(&self) {
        prefetch::lines(&self.images[..self.images.len().min(IMAGE_BYTES_MAX)]);
    }

    /// Takes a message in. If it is malformed, this is no write set.
    fn read(&mut self, body: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader::new(body, "WriteSetReq");
        let header = WriteSetHeader::parse(&mut reader)?;
        self.reset(WriteSetHeader { participants: 0, ..header }, None, &[]);
        self.header = header;
        for _ in 0..header.participants {
            self.participants.push(Participant::parse(&mut reader)?);
        }
        let images = reader.rest();
        for _ in 0..header.images {
            let Image { table, tag, .. } = Image::parse(&mut reader)?;
            self.place.get_or_insert(Place { table, partition: header.partition, tag });
            self.tables.insert(table);
        }
        self.reply_length = reader.rest().len().try_into().map_err(|_| Malformed("WriteSetReq"))?;
        self.images.extend_from_slice(images);
        Ok(())
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        self.header.encode(out);
        self.participants.iter().for_each(|participant| participant.encode(out));
        out.put(&self.images);
    }

    /// The participants.
    pub fn participants(&self) -> &[Participant] {
        &self.participants
    }

    /// Whether its partition is the first participant, which finds the outcome for all if the TC is gone.
    pub fn leads(&self) -> bool {
        self.participants.first().is_none_or(|first| first.partition == self.header.partition)
    }

    /// The images.
    pub fn images(&self) -> impl Iterator<Item = Image<'_>> {
        images(&self.header, &self.images)
    }

    /// Whether it may have a row of this table.
    pub fn may_write(&self, table: TableId) -> bool {
        self.tables.may_contain(table)
    }

    /// How far it is applied, if it is committed.
    pub fn applying(&self) -> Option<Applying> {
        self.interest.as_ref()?.applying
    }

    /// The search for its outcome, if it is in doubt.
    pub fn doubt(&self) -> Option<&Doubt> {
        self.interest.as_ref()?.doubt.as_ref()
    }

    /// Who is interested in it.
    pub fn interest(&mut self) -> &mut Interest {
        self.interest.get_or_insert_default()
    }

    /// An observer does not wait any more.
    pub fn forget(&mut self, ticket: u64) {
        if let Some(interest) = &mut self.interest {
            interest.observers.remove(&ticket);
        }
    }

    /// Those who asked for the outcome and were not answered; they will be now.
    pub fn take_askers(&mut self) -> Vec<(Option<LinkId>, PartitionId)> {
        self.interest.as_mut().map(|interest| std::mem::take(&mut interest.askers)).unwrap_or_default()
    }

    /// This worker is no primary any more: makes it what it is at any replica. Returns who held its locks.
    pub fn step_down(&mut self) -> Option<u32> {
        (self.confirmed, self.answer_coordinator, self.commits_at) = (false, false, None);
        if let Some(interest) = &mut self.interest {
            interest.doubt = None;
            interest.askers.clear();
        }
        self.local.take()
    }
}

/// A `CommitOrd`, read in place.
struct CommitOrd<'a> {
    message: &'a [u8],
    header: WriteSetHeader,
    /// Where the row of the first image is.
    place: Place,
    /// The images, followed by the reply.
    body: &'a [u8],
    reply_length: u16,
}

impl<'a> CommitOrd<'a> {
    #[inline]
    fn parse(message: &'a [u8]) -> Result<CommitOrd<'a>, Malformed> {
        let mut reader = Reader::new(message, "CommitOrd");
        let header = WriteSetHeader::parse(&mut reader)?;
        for _ in 0..header.participants {
            Participant::parse(&mut reader)?;
        }
        let (body, mut place) = (reader.rest(), Place { partition: header.partition, ..Place::default() });
        for index in 0..header.images {
            let Image { table, tag, .. } = Image::parse(&mut reader)?;
            if index == 0 {
                (place.table, place.tag) = (table, tag);
            }
        }
        let reply_length = reader.rest().len().try_into().map_err(|_| Malformed("CommitOrd"))?;
        Ok(CommitOrd { message, header, place, body, reply_length })
    }
}

/// The images of a write set, checked before.
fn images<'a>(header: &WriteSetHeader, images: &'a [u8]) -> impl Iterator<Item = Image<'a>> {
    let mut reader = Reader::new(images, "images");
    (0..header.images).map(move |_| Image::parse(&mut reader).expect("it was checked"))
}

/// What of a link is yet to be acknowledged. Who has acknowledged everything says nothing more.
pub(super) fn outstanding(links: &Links, link: LinkId) -> Option<(LinkId, u64)> {
    let sent = links.get(link)?;
    (sent.acknowledged() < sent.position()).then_some((link, sent.position()))
}

impl Worker {
    /// Adds a write set to its partition's open ones.
    pub(super) fn open_write_set(&mut self, write_set: Box<WriteSet>) -> u32 {
        let header = write_set.header;
        self.snapshots.newest = self.snapshots.newest.max(header.stamp);
        let slot = self.write_sets.insert(write_set);
        self.partition(header.partition).open.push(slot);
        slot
    }

    /// Sends a new write set to every replica that gets it, and waits for those that count.
    ///
    /// With a single participant and a single other replica it is committed as soon as it is there, whoever lives on: so that
    /// replica is told at once.
    pub(super) fn replicate(&mut self, slot: u32) {
        let write_set = self.write_sets.get_mut(slot).expect("it was just opened");
        let header = write_set.header;
        *self.open_epochs.entry(header.prepared).or_default() += 1;
        let replicas = &self.partitions[usize::from(header.partition.0)].replicas;
        let mut kind = Kind::WriteSetReq;
        let is_alone = header.participants == 1 && !header.refusal;
        if is_alone && let [(link, Part::Counts)] = replicas[..] {
            (kind, write_set.commits_at) = (Kind::CommitOrd, Some(link));
        }
        #[cfg(feature = "mutations")]
        if is_alone && self.mutation == Some(crate::mutation::Mutation::CommitAtFirstReplica) {
            kind = Kind::CommitOrd;
        }
        for &(link, part) in replicas {
            let Some(link) = self.links.get_mut(link).filter(|_| part >= Part::Gets) else { continue };
            link.send(kind as u8, 0, |out| write_set.encode(out));
            if part == Part::Counts {
                link.want_acknowledgement();
            }
        }
        self.counters.write_sets += 1;
        self.await_confirmation(slot);
    }

    /// The write set is confirmed when all replicas that count have what was sent to them so far.
    pub(super) fn await_confirmation(&mut self, slot: u32) {
        let write_set = self.write_sets.get_mut(slot).expect("it is open");
        write_set.confirmed = false;
        write_set.awaits = self.view.number;
        let header = &write_set.header;
        let (partition, number) = (header.partition, header.number);
        let action = Action::Confirm { slot, partition, number, view: self.view.number };
        let links = &self.links;
        let counted = self.partitions[usize::from(partition.0)].replicas(Part::Counts);
        #[cfg(feature = "mutations")]
        let counted =
            counted.filter(|_| self.mutation != Some(crate::mutation::Mutation::CommitWithoutReplicas));
        let outstanding = counted.filter_map(|link| outstanding(links, link));
        self.waits.add(outstanding, action, &mut self.tasks);
    }

    /// `action`, once all replicas but those that are still being copied to have what was sent to them so far.
    pub(super) fn when_replicated(&mut self, partition: PartitionId, action: Action) {
        let links = &self.links;
        let replicas = self.partitions[usize::from(partition.0)].replicas(Part::Included);
        let outstanding = replicas.filter_map(|link| outstanding(links, link));
        self.waits.add(outstanding, action, &mut self.tasks);
    }

    /// The disk knows the views up to this one.
    pub(super) fn on_remembered(&mut self, view: ViewNumber) {
        self.remembered = self.remembered.max(view);
        if !self.is_unheard_of() {
            self.tasks.extend(self.unremembered.drain(..).map(Task::Done));
        }
    }

    /// Whether what is committed now would be missing at somebody who, for all that is on disk here, has everything: if this
    /// node dies, and the register is lost, that one would serve in its place.
    pub(super) fn is_unheard_of(&self) -> bool {
        #[cfg(feature = "mutations")]
        if self.mutated(crate::mutation::Mutation::CommitUnheardOf) {
            return false;
        }
        self.remembered < self.bereaved
    }

    /// All that had to be waited for has happened.
    pub(super) fn on_done(&mut self, action: Action) {
        match action {
            Action::Confirm { .. } if self.is_unheard_of() => self.unremembered.push(action),
            Action::Confirm { slot, partition, number, view } => {
                // Under a newer view it was put to wait again, or is another primary's.
                // A slot is used again; a number names a write set of its partition alone.
                let waits =
                    |set: &&WriteSet| set.header.number == number && !set.confirmed && set.awaits == view;
                let Some(write_set) = self.write_sets.get(slot).filter(waits) else { return };
                if write_set.header.partition != partition {
                    self.counters.strayed += 1;
                    #[cfg(feature = "mutations")]
                    if self.mutated(crate::mutation::Mutation::ConfirmBySlotAlone) {
                        return self.confirmed(slot);
                    }
                    return;
                }
                let state = &self.partitions[usize::from(write_set.header.partition.0)];
                if state.primary == Some(self.own) && state.serving {
                    self.confirmed(slot);
                }
            }
            Action::Batch(slot) => self.commit_batch(slot),
            Action::Decided { coordinator, transaction, partition } => {
                self.decided_everywhere(coordinator, transaction, partition);
            }
            Action::Refused { coordinator, transaction, partition } => {
                self.send_prepare_ref(coordinator, transaction, partition);
            }
            Action::Marked { view, epoch } => self.on_marked(view, epoch),
            Action::Counted { view, life } => self.on_counted(view, life),
            Action::Continue(number) => self.on_slice_replicated(number),
        }
    }

    /// The write set is on all replicas that count.
    fn confirmed(&mut self, slot: u32) {
        let write_set = self.write_sets.get_mut(slot).expect("it is open");
        write_set.confirmed = true;
        let (header, local) = (write_set.header, write_set.local);
        #[cfg(feature = "mutations")]
        self.note_confirmed(&header);
        if header.refusal {
            return self.decide(slot, Outcome::Aborted);
        }
        let alone = header.participants == 1;
        let local = local.and_then(|local| self.locals.get(local));
        let independent = local.is_some_and(|local| !matches!(local.origin, Origin::Coordinated(_)));
        if independent {
            return self.decide(slot, Outcome::Committed(header.stamp));
        }
        self.answer_leader(slot);
        self.confirm_to_coordinator(slot);
        let Some(write_set) = self.write_sets.get(slot) else { return };
        if write_set.doubt().is_some() {
            if alone { self.decide(slot, Outcome::Committed(header.stamp)) } else { self.try_resolve(slot) }
        }
    }

    /// Ends an open write set at its primary: applies it or not, frees its locks, tells the replicas.
    pub(super) fn decide(&mut self, slot: u32, outcome: Outcome) {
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
        for link in self.partitions[usize::from(header.partition.0)].replicas(Part::Gets) {
            if let Some(link) = self.links.get_mut(link).filter(|_| commits_at != Some(link)) {
                link.send_later(Kind::DecideOrd as u8, 0, |out| order.encode(out));
            }
        }
        self.less_open(header.prepared);
        self.answer_decided(slot, outcome);
        self.close(slot, outcome);
    }

    /// Takes a write set out of the open ones, at primary and replica alike: keeps the outcome, and applies it now or later if
    /// it is committed.
    pub(super) fn close(&mut self, slot: u32, outcome: Outcome) {
        let write_set = self.write_sets.get_mut(slot).expect("it is open");
        let (header, reply_length) = (write_set.header, write_set.reply_length.into());
        let body = std::mem::take(&mut write_set.images);
        let open = &mut self.partitions[usize::from(header.partition.0)].open;
        let place = open.iter().position(|&other| other == slot).expect("open write sets are listed");
        open.remove(place);
        let at_once = self.applies_at_once(&header);
        let rows = if at_once { u64::from(header.images) } else { 0 };
        self.pacing.charge(rows * ROW_WORK + (body.len() / BYTES_PER_UNIT) as u64);
        self.settle(&header, &body, reply_length, outcome, at_once);
        self.write_sets.get_mut(slot).expect("it is open").images = body;
        match outcome {
            Outcome::Committed(epoch) if !at_once => self.apply_later(slot, epoch),
            _ => {
                let write_set = self.write_sets.remove(slot).expect("it is open");
                self.finish_write_set(write_set, outcome);
            }
        }
    }

    /// Ends a write set that is applied or aborted: wakes its observers and, at the primary, frees its locks.
    pub(super) fn finish_write_set(&mut self, mut write_set: Box<WriteSet>, outcome: Outcome) {
        if let Some(interest) = write_set.interest.take() {
            self.tasks.extend(interest.observers.into_iter().map(Task::Observer));
        }
        let (local, partition) = (write_set.local, write_set.header.partition);
        spare(&mut write_set.images);
        spare_list(&mut write_set.participants);
        self.write_sets.recycle(write_set);
        if let Some(local) = local {
            self.independent_decided(local, outcome);
            self.release_partition(local, partition);
        }
    }

    /// The write sets of a partition that are open, or committed and not applied yet.
    pub(super) fn unapplied_in(&self, partition: PartitionId) -> impl Iterator<Item = u32> {
        self.partitions[usize::from(partition.0)].open.iter().copied().chain(self.unapplied.of(partition))
    }

    /// Logs a write set if it is committed, applies it if `applies`, and keeps the outcome. `body` holds the images and then the
    /// reply, which is not logged.
    #[inline]
    pub(super) fn settle(
        &mut self,
        header: &WriteSetHeader,
        body: &[u8],
        reply_length: usize,
        outcome: Outcome,
        applies: bool,
    ) {
        let (encoded, reply) = body.split_at(body.len() - reply_length);
        if let Outcome::Committed(epoch) = outcome {
            self.snapshots.newest = self.snapshots.newest.max(epoch);
            let version = Version { epoch, number: header.number };
            for image in images(header, encoded).take_while(|_| applies) {
                if self.keeps(image.table, image.schema_version) {
                    self.store.apply(header.partition, version, &image);
                    #[cfg(feature = "mutations")]
                    {
                        self.observed.work += 1;
                    }
                }
            }
            self.log_commit(header, epoch, encoded);
        }
        #[cfg(feature = "mutations")]
        if self.mutated(crate::mutation::Mutation::ForgetOutcomeEarly) {
            return;
        }
        #[cfg(feature = "mutations")]
        let reply: &[u8] = match self.mutation.filter(|_| !self.is_primary(header.partition)) {
            Some(crate::mutation::Mutation::ForgetReplies) => &[],
            Some(crate::mutation::Mutation::GuessReplies) if reply.len() == 2 => &[0, 2],
            _ => reply,
        };
        self.outcomes.record(header, outcome, reply);
    }

    /// Whether a row laid out by this version is to be kept: its table may have been dropped since.
    pub(super) fn keeps(&mut self, table: TableId, schema_version: u16) -> bool {
        match self.schemas.get(&table) {
            Some(schema) if u32::from(schema_version) <= schema.version => true,
            Some(_) => {
                self.raise_version(table);
                true
            }
            // Ids are not used again.
            None if table.0 < self.next_table => false,
            None => {
                self.unheard.insert(table);
                true
            }
        }
    }

    /// Whether what a replica hears of the partition counts: its primary says it, and as such. What it said before it
    /// lost the partition and got it back does not.
    pub(super) fn is_word_of_primary(&self, partition: PartitionId, said: Said) -> bool {
        let state = self.partitions.get(usize::from(partition.0));
        state.is_some_and(|state| state.primary == Some(said.sender) && said.under >= state.changed)
    }

    /// Whether this worker is the partition's primary under the newest view.
    pub(super) fn is_primary(&self, partition: PartitionId) -> bool {
        self.partitions.get(usize::from(partition.0)).is_some_and(|state| state.primary == Some(self.own))
    }

    /// At a replica: a write set of the primary (`WriteSetReq`).
    pub(super) fn on_write_set(&mut self, said: Said, body: &[u8]) -> Result<(), Malformed> {
        let mut write_set = self.write_sets.recycled();
        write_set.read(body)?;
        let header = write_set.header;
        let listed = || self.find_numbered(header.partition, header.number);
        if !self.is_word_of_primary(header.partition, said) || listed().is_some() {
            self.write_sets.recycle(write_set);
            return Ok(());
        }
        self.counters.replicated += 1;
        let state = self.partition(header.partition);
        state.number = state.number.max(header.number);
        self.open_write_set(write_set);
        Ok(())
    }

    /// At the only other replica: commits the write sets of the `CommitOrd` messages at the start of `messages`, and advances past
    /// them.
    pub(super) fn on_commit_ords(
        &mut self,
        said: Said,
        messages: &mut Messages<'_>,
    ) -> Result<(), Malformed> {
        let mut run = SmallVec::<[CommitOrd<'_>; RUN]>::new();
        loop {
            run.clear();
            while run.len() < RUN
                && let Some(body) = messages
                    .next_if(|message| (message.kind == Kind::CommitOrd as u8).then_some(message.body))
            {
                let order = CommitOrd::parse(body)?;
                if let Some(state) = self.partitions.get(usize::from(order.place.partition.0)) {
                    state.prefetch();
                    self.store.prefetch_fragments(order.place.partition);
                    run.push(order);
                }
            }
            self.for_each_row(&run, |order| order.place, |worker, order| worker.on_commit_ord(said, order));
            if run.len() < RUN {
                return Ok(());
            }
        }
    }

    #[inline]
    fn on_commit_ord(&mut self, said: Said, order: &CommitOrd<'_>) {
        let header = &order.header;
        if !self.is_word_of_primary(header.partition, said) {
            return;
        }
        self.counters.replicated += 1;
        let state = self.partition(header.partition);
        state.number = state.number.max(header.number);
        let outcome = Outcome::Committed(header.stamp);
        if self.applies_at_once(header) {
            self.settle(header, order.body, order.reply_length.into(), outcome, true);
        } else {
            let mut write_set = self.write_sets.recycled();
            write_set.read(order.message).expect("it was parsed before");
            let slot = self.open_write_set(write_set);
            self.close(slot, outcome);
        }
    }

    pub(super) fn find_numbered(&self, partition: PartitionId, number: u64) -> Option<u32> {
        let open = &self.partitions[usize::from(partition.0)].open;
        let is = |slot: &u32| self.write_sets.get(*slot).is_some_and(|set| set.header.number == number);
        open.iter().copied().find(is)
    }

    /// At a replica: a decision of the primary (`DecideOrd`).
    pub(super) fn on_decide_ord(&mut self, said: Said, body: &[u8]) -> Result<(), Malformed> {
        let order = DecideOrd::parse(body)?;
        if !self.is_word_of_primary(order.partition, said) {
            return Ok(());
        }
        if let Some(slot) = self.find_numbered(order.partition, order.number) {
            let header = &self.write_sets.get(slot).expect("just found").header;
            assert_eq!(header.transaction, order.transaction, "{order:?} {header:?}");
            self.close(slot, order.outcome);
        }
        Ok(())
    }
}
