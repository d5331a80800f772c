//! Prefetches the rows and write sets that the next requests, messages or tasks need. Correctness never depends on it.
//!
//! A row is three dependent cache misses away: its fragment, its index entry and the row itself. Each stage is issued for many
//! rows before the next one starts, so that their misses overlap.

use std::ops::Range;

use smallvec::SmallVec;
use twofold_proto::{
    ids::{PartitionId, TransactionId},
    link::Messages,
    message::{DecideOrd, Kind},
    prefetch,
    wire::Reader,
};
use twofold_storage::{fragment::row_tag, place::Place};

use super::{
    Worker,
    context::Action,
    participant::{Local, parse_operation},
    replica::WriteSet,
    tasks::Task,
};

/// Messages that are parsed before any of them is handled.
pub(super) const RUN: usize = 64;
/// How many rows ahead of its use a row is prefetched.
const DISTANCE: usize = 8;
/// How many bytes beyond its end an output buffer is prefetched.
const APPEND_DISTANCE: usize = 1024;
/// The most bytes of a write set's images that are prefetched.
pub(super) const IMAGE_BYTES_MAX: usize = 1024;
/// Decisions or tasks whose write sets are prefetched together.
pub(super) const GROUP: usize = 8;
/// Fewer tasks, partitions or decisions have too few cache misses to overlap.
pub(super) const OVERLAPPED_MIN: usize = 4;
/// Operations of a statement, or partitions of a commit, that are prefetched together.
pub(super) const WIDE_GROUP: usize = 16;

/// Prefetches the memory that an output buffer will soon grow into, for as many elements as were just appended. Otherwise each
/// store to it misses the cache, and holds up the stores and loads behind it.
#[inline]
pub(super) fn prefetch_end<T>(buffer: &[T], appended: usize) {
    let (ahead, step) = (APPEND_DISTANCE / size_of::<T>(), (prefetch::LINE / size_of::<T>()).max(1));
    (0..appended.min(ahead))
        .step_by(step)
        .for_each(|at| prefetch::element(buffer, buffer.len() + ahead + at));
}

impl Worker {
    /// Calls `each` for all items in order, with their rows prefetched.
    #[inline]
    pub(super) fn for_each_row<T>(
        &mut self,
        items: &[T],
        place: impl Fn(&T) -> Place,
        mut each: impl FnMut(&mut Worker, &T),
    ) {
        if items.len() > 1 {
            self.cx.store.prefetch_entries(items.iter().map(&place));
            self.cx.store.prefetch_rows(items.iter().take(DISTANCE).map(&place));
        }
        for (index, item) in items.iter().enumerate() {
            self.cx.store.prefetch_rows(items.get(index + DISTANCE).map(&place).into_iter());
            each(self, item);
        }
    }

    /// Prefetches the partitions and rows of the next operations of a statement.
    pub(super) fn prefetch_operations(&self, operations: &[u8]) {
        let mut reader = Reader::new(operations, "operations");
        let next = || {
            let (_, operation) = parse_operation(&mut reader).ok()?;
            let partition = operation.hash.partition(self.cx.config.partitions);
            self.cx.store.prefetch_fragments(partition);
            self.cx.partitions[partition].prefetch();
            let tag = row_tag(self.cx.tables.get(operation.table)?, &operation.hash, operation.key);
            Some(Place { table: operation.table, partition, tag })
        };
        let places: SmallVec<[Place; WIDE_GROUP]> = std::iter::from_fn(next).take(WIDE_GROUP).collect();
        self.cx.store.prefetch_entries(places.iter().copied());
        self.cx.store.prefetch_rows(places.iter().copied());
    }

    /// Prefetches what a Prepare or a decision needs for the first of these partitions.
    pub(super) fn prefetch_participants(&self, id: TransactionId, partitions: &[PartitionId]) {
        if partitions.len() < OVERLAPPED_MIN {
            return;
        }
        let group = || partitions.iter().copied().take(WIDE_GROUP);
        let Some(local) = self.participant.find(id) else { return };
        for partition in group() {
            self.cx.partitions.prefetch(partition);
            self.cx.store.prefetch_fragments(partition);
        }
        let parts: SmallVec<[_; WIDE_GROUP]> =
            group().filter_map(|partition| local.partitions.get(partition)).collect();
        let sets: SmallVec<[&WriteSet; WIDE_GROUP]> =
            parts.iter().filter_map(|here| self.write_sets.get(here.write_set?)).collect();
        sets.iter().for_each(|set| set.prefetch());
        parts.iter().for_each(|here| prefetch::lines(&here.images[..here.images.len().min(IMAGE_BYTES_MAX)]));
        self.participant.locks().prefetch(parts.iter().filter_map(|here| here.locks.first().copied()));
        self.prefetch_images(&sets);
    }

    /// Prefetches for the group of `DecideOrd` messages at the start of `messages`. Returns their number.
    pub(super) fn prefetch_decisions(&self, mut messages: Messages<'_>) -> usize {
        let decisions =
            messages.clone().flatten().take_while(|message| message.kind == Kind::DecideOrd as u8);
        if let few @ ..OVERLAPPED_MIN = decisions.take(OVERLAPPED_MIN).count() {
            return few;
        }
        let next = || {
            messages.next_if(|message| {
                let order =
                    (message.kind == Kind::DecideOrd as u8).then(|| DecideOrd::parse(message.body))?.ok()?;
                Some((self.cx.partitions.get(order.partition)?, order))
            })
        };
        let orders: SmallVec<[_; GROUP]> = std::iter::from_fn(next).take(GROUP).collect();
        let open = orders.iter().flat_map(|(state, _)| &state.open);
        open.filter_map(|slot| self.write_sets.get(*slot)).for_each(WriteSet::prefetch);
        let slots = orders
            .iter()
            .filter_map(|(_, order)| self.write_sets.find_numbered(&self.cx, order.partition, order.number));
        let sets: SmallVec<[&WriteSet; GROUP]> = slots.filter_map(|slot| self.write_sets.get(slot)).collect();
        self.prefetch_images(&sets);
        orders.len()
    }

    /// Prefetches the images of write sets, and the first row that each replaces.
    fn prefetch_images(&self, sets: &[&WriteSet]) {
        sets.iter().for_each(|set| set.prefetch_images());
        let places = || sets.iter().filter_map(|set| set.place);
        self.cx.store.prefetch_entries(places());
        self.cx.store.prefetch_rows(places());
    }

    /// To be called before each group of tasks. `first` is set for the first group.
    pub(super) fn look_ahead_in_tasks(&self, first: bool) {
        if first {
            self.prefetch_sets(0..2 * GROUP);
            self.prefetch_confirmed(0..GROUP);
        }
        self.prefetch_confirmed(GROUP..2 * GROUP);
        self.prefetch_sets(2 * GROUP..3 * GROUP);
    }

    fn confirmed_sets(&self, tasks: Range<usize>) -> impl Iterator<Item = &WriteSet> {
        let length = self.cx.tasks.len();
        self.cx.tasks.range(tasks.start.min(length)..tasks.end.min(length)).filter_map(|task| match task {
            Task::Done(Action::Confirm { slot, .. }) => self.write_sets.get(*slot),
            _ => None,
        })
    }

    /// The write sets that these tasks confirm.
    fn prefetch_sets(&self, tasks: Range<usize>) {
        self.confirmed_sets(tasks).for_each(WriteSet::prefetch);
    }

    /// Their transactions, locks and rows.
    fn prefetch_confirmed(&self, tasks: Range<usize>) {
        let sets: SmallVec<[&WriteSet; GROUP]> = self.confirmed_sets(tasks).collect();
        let locals = || sets.iter().filter_map(|set| self.participant.locals().get(set.local?));
        locals().for_each(Local::prefetch);
        self.prefetch_images(&sets);
        self.participant.locks().prefetch(locals().filter_map(|local| local.locks().next()));
    }
}
