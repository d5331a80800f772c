//! Reads a table as of a snapshot: the current rows that are old enough, merged with the retained versions.

use std::{cmp::Ordering, iter::Peekable};

use twofold_proto::ids::{Epoch, IndexId, PartitionId, TableId};

use super::{TableVersions, Watch, fragment_position, visible};
use crate::arena::StoredRow;

/// The retained versions of one table, and the epoch of a snapshot.
#[derive(Clone, Copy, Debug)]
pub struct AsOf<'a> {
    epoch: Epoch,
    table: Option<&'a TableVersions>,
    /// Set for a read whose dependencies count.
    watch: Option<&'a Watch>,
    /// An optimistic snapshot has no retained versions, and reports later changes to `watch`.
    is_optimistic: bool,
    /// Rows up to this epoch are visible, and are no dependencies.
    plain: Epoch,
}

/// A position in a scan that has retained versions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OldEntry<'a> {
    /// The key or range of the scan that it belongs to.
    pub item: u32,
    pub position: &'a [u8],
    pub partition: PartitionId,
    /// The version that the snapshot sees, if any.
    pub row: Option<StoredRow<'a>>,
}

impl<'a> AsOf<'a> {
    /// Reads the current rows, for the store's own use.
    pub const LATEST: AsOf<'static> = AsOf::new(Epoch(u64::MAX), None);

    pub(super) const fn new(epoch: Epoch, table: Option<&'a TableVersions>) -> AsOf<'a> {
        AsOf { epoch, table, watch: None, is_optimistic: false, plain: epoch }
    }

    /// The same rows for a read that reports its dependencies.
    #[inline]
    pub(crate) fn watched_by(self, watch: &'a Watch) -> AsOf<'a> {
        AsOf { watch: Some(watch), plain: self.epoch.min(watch.settled), ..self }
    }

    pub(crate) fn optimistic(watch: &'a Watch, epoch: Epoch) -> AsOf<'a> {
        AsOf { is_optimistic: true, ..AsOf::new(epoch, None).watched_by(watch) }
    }

    /// A later change hides the epoch of the state that the snapshot sees, which is at most its own.
    #[inline]
    pub(crate) fn depend_on(&self, change: Epoch) {
        if change > self.plain
            && let Some(watch) = self.watch
        {
            watch.depend_on(change.min(self.epoch));
        }
    }

    /// Notes that a read has passed index entries, among which one was removed in this epoch.
    #[inline]
    pub(crate) fn pass_removal(&self, epoch: Epoch) {
        self.depend_on(epoch);
        if let Some(watch) = self.watch.filter(|_| self.is_optimistic) {
            watch.pass_gap(epoch > self.epoch);
        }
    }

    /// Notes that a read has found no row for a key with this tag.
    #[inline]
    pub(crate) fn pass_missing(&self, tag: u32) {
        self.watch.inspect(|watch| self.pass_removal(watch.deletion_of_tag(tag)));
    }

    /// Notes that a read goes through a table in hash order.
    pub(crate) fn pass_table(&self, table: TableId) {
        self.watch.inspect(|watch| self.pass_removal(watch.deletion_in_table(table)));
    }

    /// The version of a key that the snapshot sees, given its current row.
    #[inline]
    pub fn row(
        &self,
        partition: PartitionId,
        tag: u32,
        key: &[u8],
        current: Option<StoredRow<'a>>,
    ) -> Option<StoredRow<'a>> {
        if current.is_none() {
            self.pass_missing(tag);
        }
        current.and_then(|row| self.current(row)).or_else(|| self.old_row(partition, tag, key))
    }

    /// A current row, if the snapshot sees it.
    #[inline]
    pub(crate) fn current(&self, row: StoredRow<'a>) -> Option<StoredRow<'a>> {
        let epoch = row.version().epoch;
        if self.is_optimistic
            && let Some(watch) = self.watch
        {
            watch.pass_row(epoch > self.epoch, row.expiry());
        }
        if epoch <= self.plain {
            return Some(row);
        }
        self.depend_on(epoch);
        (epoch <= self.epoch).then_some(row)
    }

    pub(crate) fn old_row(&self, partition: PartitionId, tag: u32, key: &[u8]) -> Option<StoredRow<'a>> {
        visible(self.table?.by_place.0.get(&fragment_position(partition, tag, key)[..])?, self.epoch)
    }

    /// Whether the table has any retained version.
    pub(crate) fn has_versions(&self) -> bool {
        self.table.is_some()
    }

    /// The entries between two positions of [`fragment_position`].
    pub(crate) fn by_place(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> impl Iterator<Item = OldEntry<'a>> + use<'a> {
        self.table.map(|table| table.by_place.range(from, to, self.epoch)).into_iter().flatten()
    }

    /// The entries in a range of an ordered index.
    pub(crate) fn by_index(
        &self,
        index: IndexId,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = OldEntry<'a>> + use<'a> {
        let order = self.table.and_then(|table| table.by_index.get(&index));
        order.map(|(_, order)| order.range(from, to, self.epoch)).into_iter().flatten()
    }

    /// Merges current rows with these entries, which must come in the order of the scan.
    pub(crate) fn merger<'i>(&self, entries: impl Iterator<Item = OldEntry<'a>> + 'i) -> Merger<'a, 'i> {
        let entries = self.table.map(|_| (Box::new(entries) as Box<dyn Iterator<Item = _>>).peekable());
        Merger { as_of: *self, entries }
    }

    /// Merges current rows with the versions in a range of an ordered index.
    pub fn index_merger(&self, index: IndexId, from: &[u8], to: Option<&[u8]>) -> Merger<'a, 'a> {
        self.merger(self.by_index(index, from, to))
    }
}

/// Interleaves retained versions with the current rows of a scan. A position yields at most one row, so a scan can stop and
/// continue anywhere, even if the row is replaced in between.
///
/// Each `order` argument compares an entry with the current row, in the direction of the scan.
pub struct Merger<'a, 'i> {
    as_of: AsOf<'a>,
    entries: Option<Peekable<Box<dyn Iterator<Item = OldEntry<'a>> + 'i>>>,
}

impl std::fmt::Debug for Merger<'_, '_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "merger at {:?}", self.as_of.epoch)
    }
}

impl<'a> Merger<'a, '_> {
    /// Takes the next entry if it precedes the current row.
    #[inline]
    pub(crate) fn before(&mut self, order: impl FnOnce(&OldEntry<'a>) -> Ordering) -> Option<OldEntry<'a>> {
        self.entries.as_mut()?.next_if(|entry| order(entry).is_lt())
    }

    /// The row that the snapshot sees at the position of the current row, once all earlier entries are taken.
    #[inline]
    pub(crate) fn resolve(
        &mut self,
        current: StoredRow<'a>,
        order: impl FnOnce(&OldEntry<'a>) -> Ordering,
    ) -> Option<StoredRow<'a>> {
        let old = self.entries.as_mut().and_then(|entries| entries.next_if(|entry| order(entry).is_eq()));
        self.as_of.current(current).or_else(|| old?.row)
    }

    /// Calls `visit` for the entries up to an index key, and then for the current row of that key. Without a current row,
    /// calls it for all remaining entries. Returns false as soon as `visit` does.
    #[inline]
    pub fn visit_through(
        &mut self,
        current: Option<(&[u8], PartitionId, StoredRow<'a>)>,
        visit: &mut impl FnMut(&[u8], PartitionId, Option<StoredRow<'a>>) -> bool,
    ) -> bool {
        let order =
            |entry: &OldEntry<'_>| current.map_or(Ordering::Less, |(key, ..)| entry.position.cmp(key));
        while let Some(entry) = self.before(order) {
            if !visit(entry.position, entry.partition, entry.row) {
                return false;
            }
        }
        current.is_none_or(|(key, partition, row)| visit(key, partition, self.resolve(row, order)))
    }
}
