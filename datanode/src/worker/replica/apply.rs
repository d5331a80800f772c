//! Applies large committed write sets in slices. See `docs/internals/large-transactions.md`.
//!
//! Such a write set is logged and its outcome is recorded at the decision, so it does not hold its epoch open. Until it is
//! applied, it keeps its locks at the primary, and readers of its rows wait. A replica has no locks, so it queues the later
//! write sets of the partition behind it. One whose epoch is reserved stays queued until every worker has reached that.

use std::collections::{BTreeMap, VecDeque};

use smallvec::SmallVec;
use twofold_proto::{
    ids::{Epoch, PartitionId, Version},
    message::{Image, Outcome, WriteSetHeader},
    wire::Reader,
};
use twofold_storage::place::Place;

use super::write_sets::{WriteSet, WriteSets};
use crate::worker::{
    Worker,
    context::{BYTES_PER_UNIT, Context, ROW_WORK},
};

/// Rows that are brought into the cache together.
const GROUP_ROWS: usize = 16;

/// How far a committed write set is applied.
#[derive(Clone, Copy, Debug)]
pub(in crate::worker) struct Applying {
    pub epoch: Epoch,
    /// The position of the next image.
    offset: usize,
}

/// The slots of committed write sets that are not fully applied, by partition in commit order. No queue is empty.
#[derive(Debug, Default)]
pub(in crate::worker) struct Unapplied {
    queues: BTreeMap<PartitionId, VecDeque<u32>>,
    /// The partition whose turn is next.
    next: PartitionId,
}

impl Unapplied {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    #[inline]
    pub fn has(&self, partition: PartitionId) -> bool {
        !self.is_empty() && self.queues.contains_key(&partition)
    }

    pub fn of(&self, partition: PartitionId) -> impl Iterator<Item = u32> {
        self.queues.get(&partition).into_iter().flatten().copied()
    }
}

impl WriteSets {
    /// Whether the write set in this slot of a queue can be applied now.
    fn is_due(&self, cx: &Context, slot: u32) -> bool {
        self.get(slot)
            .and_then(WriteSet::applying)
            .is_some_and(|applying| !cx.epochs.is_reserved(applying.epoch))
    }

    /// The next partition in turn that has something to apply now.
    #[inline]
    pub fn next_to_apply(&self, cx: &Context) -> Option<PartitionId> {
        let Unapplied { queues, next } = &self.unapplied;
        if queues.is_empty() {
            return None;
        }
        let mut in_turn = queues.range(next..).chain(queues.range(..next));
        in_turn.find(|(_, queue)| self.is_due(cx, queue[0])).map(|(&partition, _)| partition)
    }

    /// Whether a committed write set is applied in the step that decides it.
    #[inline]
    pub(super) fn applies_at_once(&self, cx: &Context, header: &WriteSetHeader) -> bool {
        let rows = u64::from(header.images);
        let is_small = rows <= 1 || rows * ROW_WORK <= cx.pacing.pace().least;
        let overtakes = self.unapplied.has(header.partition) && !cx.partitions.serves(header.partition);
        #[cfg(feature = "mutations")]
        let overtakes = overtakes && !cx.mutated(crate::mutation::Mutation::OvertakeUnapplied);
        (rows == 0 || is_small && !overtakes) && !cx.epochs.is_reserved(header.stamp)
    }
}

impl Worker {
    /// Queues a committed write set that is no longer open.
    pub(super) fn apply_later(&mut self, slot: u32, epoch: Epoch) {
        let write_set = self.write_sets.slab.get_mut(slot).expect("it was just decided");
        let WriteSetHeader { partition, images, .. } = write_set.header;
        write_set.confirmed = true;
        let interest = write_set.interest();
        (interest.applying, interest.doubt) = (Some(Applying { epoch, offset: 0 }), None);
        let queue = self.write_sets.unapplied.queues.entry(partition).or_default();
        queue.push_back(slot);
        // Each small write set does its share, so that a queue shrinks however fast they arrive.
        let share = if queue.len() > 1 && images as usize <= GROUP_ROWS { 2 } else { 0 };
        for _ in 0..share {
            self.apply_group(partition);
        }
        while self.cx.pacing.may_apply() && self.apply_group(partition) {}
        self.cx.counters.applied_later += u64::from(self.write_sets.unapplied.has(partition));
    }

    pub(in crate::worker) fn apply_slice(&mut self) {
        while self.cx.pacing.may_apply() {
            let Some(partition) = self.write_sets.next_to_apply(&self.cx) else { return };
            self.write_sets.unapplied.next = PartitionId(partition.0 + 1);
            while self.cx.pacing.may_apply() && self.apply_group(partition) {}
        }
    }

    /// Applies all committed write sets of a partition now.
    pub(super) fn apply_all(&mut self, partition: PartitionId) {
        self.cx.enter_reserved_epochs();
        while self.apply_group(partition) {}
    }

    /// Applies the next few rows of a partition. Returns false if there are none, or if their epoch is reserved.
    fn apply_group(&mut self, partition: PartitionId) -> bool {
        let first = self.write_sets.unapplied.of(partition).next();
        let Some(slot) = first.filter(|&slot| self.write_sets.is_due(&self.cx, slot)) else { return false };
        let write_set = self.write_sets.slab.get_mut(slot).expect("queued write sets exist");
        let Applying { epoch, offset } = write_set.applying().expect("it is queued");
        let version = Version { epoch, number: write_set.header.number };
        let end = write_set.images.len() - usize::from(write_set.reply_length);
        let bytes = std::mem::take(&mut write_set.images);

        let mut reader = Reader::new(&bytes[offset..end], "images");
        let (mut group, mut work) = (SmallVec::<[Image<'_>; GROUP_ROWS]>::new(), 0);
        while !reader.is_empty() && group.len() < GROUP_ROWS && work < self.cx.pacing.pace().slice {
            let image = Image::parse(&mut reader).expect("it was checked");
            let schema = self.cx.tables.get(image.table);
            let indexes = schema.map_or(0, |schema| schema.indexes.len());
            for index in schema.map_or(&[][..], |schema| schema.search_indexes()) {
                // The size of a deleted row is not known here.
                work += index.work(image.row.map_or(1024, |(_, body)| body.len()));
            }
            let copies = 1 + u64::from(self.cx.store.versions().pins() > 0);
            work += copies * (1 + indexes as u64) * ROW_WORK
                + (image.row.map_or(0, |(_, body)| body.len()) / BYTES_PER_UNIT) as u64;
            group.push(image);
        }
        let places = || group.iter().map(|&Image { table, tag, .. }| Place { table, partition, tag });
        self.cx.store.prefetch_entries(places());
        self.cx.store.prefetch_rows(places());
        for image in group {
            if self.cx.keeps(image.table, image.schema_version) {
                self.cx.store.apply(partition, version, &image);
                #[cfg(feature = "mutations")]
                {
                    self.cx.observed.work += 1;
                }
            }
        }
        self.cx.pacing.charge_applying(work);
        let offset = end - reader.rest().len();

        let write_set = self.write_sets.slab.get_mut(slot).expect("queued write sets exist");
        write_set.images = bytes;
        write_set.interest().applying = Some(Applying { epoch, offset });
        if offset == end {
            let queue = self.write_sets.unapplied.queues.get_mut(&partition).expect("it is queued");
            queue.pop_front();
            if queue.is_empty() {
                self.write_sets.unapplied.queues.remove(&partition);
            }
            let write_set = self.write_sets.slab.remove(slot).expect("just seen");
            self.write_sets.finish_write_set(
                &mut self.cx,
                &mut self.participant,
                write_set,
                Outcome::Committed(epoch),
            );
            self.redo.resume_checkpoint(&mut self.cx, &self.write_sets, &self.reclaim);
        }
        true
    }
}
