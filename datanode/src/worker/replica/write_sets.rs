//! Write sets that are undecided or not yet applied.

use std::collections::BTreeSet;

use smallvec::SmallVec;
use twofold_proto::{
    ids::{PartitionId, TableId, TableSet, TransactionId, ViewNumber},
    link::links::LinkId,
    message::{Image, Participant, WriteSetHeader},
    prefetch,
    wire::{Malformed, Reader, Writer},
};
use twofold_storage::place::Place;

use super::{
    apply::{Applying, Unapplied},
    doubt::Doubt,
};
use crate::worker::{
    ahead::IMAGE_BYTES_MAX,
    context::{Action, Context},
    slab::Slab,
};

/// A write set that is not decided, or not applied yet: the same at the primary and at replicas.
///
/// Many are under way at once, so what each step looks at is kept in a few cache lines: this and one buffer.
#[derive(Debug)]
#[repr(align(64))]
pub(in crate::worker) struct WriteSet {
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
    pub(super) awaits: ViewNumber,
    pub(super) participants: SmallVec<[Participant; 2]>,
    /// Its images, encoded, followed by the reply to the client (`twofold_proto::operation::reply`) if this partition keeps it.
    pub images: Vec<u8>,
    /// Bytes of that reply.
    pub reply_length: u16,
    /// Who is interested in it, if anybody is.
    pub(super) interest: Option<Box<Interest>>,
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

    /// Has its cache lines brought into the cache; see [`crate::worker::ahead`].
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
    pub(super) fn read(&mut self, body: &[u8]) -> Result<(), Malformed> {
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

/// Who is interested in a write set: few are asked about.
#[derive(Debug, Default)]
pub(in crate::worker) struct Interest {
    /// At the primary: the TC is gone, and the others are being asked.
    pub doubt: Option<Doubt>,
    /// At the primary: links (or here) that asked for the outcome and wait until it is confirmed.
    pub askers: Vec<(Option<LinkId>, PartitionId)>,
    /// Set once it is committed, if it is applied in slices.
    pub applying: Option<Applying>,
    /// Tickets of those who wait until it is applied or aborted.
    pub observers: BTreeSet<u64>,
}

/// The images of a write set, checked before.
pub(super) fn images<'a>(header: &WriteSetHeader, images: &'a [u8]) -> impl Iterator<Item = Image<'a>> {
    let mut reader = Reader::new(images, "images");
    (0..header.images).map(move |_| Image::parse(&mut reader).expect("it was checked"))
}

/// The write sets of a worker, as primary or replica.
///
/// Each is listed exactly once: in its partition's `open` until it is decided, and then in `unapplied` if it is applied in slices.
#[derive(Debug, Default)]
pub(in crate::worker) struct WriteSets {
    pub(super) slab: Slab<WriteSet>,
    pub(super) unapplied: Unapplied,
    /// Up to which view the disk knows them, and the newest one that has dropped a buddy whom commits counted.
    pub(super) remembered: ViewNumber,
    pub(super) bereaved: ViewNumber,
    /// Whether such a buddy may still hold a lease.
    pub(super) has_unfenced: bool,
    /// Write sets that all replicas have which this view counts, and that wait for the disk to know it or for the fence.
    pub(super) unremembered: Vec<Action>,
}

impl WriteSets {
    #[inline]
    pub fn get(&self, slot: u32) -> Option<&WriteSet> {
        self.slab.get(slot)
    }

    pub fn iter(&self) -> impl Iterator<Item = (u32, &WriteSet)> {
        self.slab.iter()
    }

    pub fn len(&self) -> usize {
        self.slab.len()
    }

    pub fn is_empty(&self) -> bool {
        self.slab.is_empty()
    }

    /// A write set for the caller to reset, fill and open.
    #[inline]
    pub fn recycled(&mut self) -> Box<WriteSet> {
        self.slab.recycled()
    }

    /// Records which local transaction holds the locks of a write set that was taken over.
    pub fn set_local(&mut self, slot: u32, local: u32) {
        self.slab.get_mut(slot).expect("it is open").local = Some(local);
    }

    /// Has a `Task::Observer` with this ticket queued when the write set is applied or aborted.
    pub fn observe(&mut self, slot: u32, ticket: u64) {
        self.slab.get_mut(slot).expect("it is open").interest().observers.insert(ticket);
    }

    pub fn forget(&mut self, slot: u32, ticket: u64) {
        self.slab.get_mut(slot).into_iter().for_each(|write_set| write_set.forget(ticket));
    }

    #[inline]
    pub fn unapplied(&self) -> &Unapplied {
        &self.unapplied
    }

    /// The newest view that the disk knows.
    pub fn remembered(&self) -> ViewNumber {
        self.remembered
    }

    /// Adds a write set to its partition's open ones.
    pub fn open_write_set(&mut self, cx: &mut Context, write_set: Box<WriteSet>) -> u32 {
        let header = write_set.header;
        cx.epochs.note_stamp(header.stamp, cx.epoch);
        let slot = self.slab.insert(write_set);
        cx.partitions.get_mut(header.partition).open.push(slot);
        slot
    }

    /// The write sets of a partition that are open, or committed and not applied yet.
    pub fn unapplied_in(&self, cx: &Context, partition: PartitionId) -> impl Iterator<Item = u32> {
        cx.partitions[partition].open.iter().copied().chain(self.unapplied.of(partition))
    }

    pub fn find_numbered(&self, cx: &Context, partition: PartitionId, number: u64) -> Option<u32> {
        let open = &cx.partitions[partition].open;
        let is = |slot: &u32| self.get(*slot).is_some_and(|set| set.header.number == number);
        open.iter().copied().find(is)
    }

    pub fn find_write_set(
        &self,
        cx: &Context,
        partition: PartitionId,
        transaction: TransactionId,
    ) -> Option<u32> {
        let open = &cx.partitions[partition].open;
        let is = |slot: &u32| self.get(*slot).is_some_and(|set| set.header.transaction == transaction);
        open.iter().copied().find(is)
    }

    /// Whether the client of an open write set may have heard «committed» already: its TC is or was another worker, or
    /// may tell it when this partition's decision is still to come.
    pub fn may_be_committed(&self, cx: &Context, slot: u32) -> bool {
        self.get(slot).is_some_and(|write_set| {
            write_set.header.participants > 1
                || write_set.header.coordinator != cx.coordinator_here()
                || write_set.applying().is_some()
        })
    }

    /// The open write sets of a partition that may be committed already.
    pub fn uncertain_in(&self, cx: &Context, partition: PartitionId) -> Vec<u32> {
        self.unapplied_in(cx, partition).filter(|&slot| self.may_be_committed(cx, slot)).collect()
    }

    /// The open write sets of all partitions served here that may be committed already and have rows of this table.
    pub fn uncertain_of(&self, cx: &Context, table: TableId) -> Vec<u32> {
        let open = self.iter().filter(|(slot, write_set)| {
            cx.partitions.serves(write_set.header.partition)
                && self.may_be_committed(cx, *slot)
                && write_set.may_write(table)
        });
        open.map(|(slot, _)| slot).collect()
    }

    pub fn check_write_sets(&self, cx: &Context) {
        for (slot, write_set) in self.iter() {
            let is_listed = self.unapplied_in(cx, write_set.header.partition).any(|other| other == slot);
            assert!(is_listed, "a write set is not in its partition's list: {write_set:?}");
        }
    }
}
