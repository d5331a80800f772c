//! All rows of one worker: its arena, and the fragments in it by partition and table. It knows nothing of transactions:
//! what it has is committed.

use std::{cmp::Ordering, collections::BTreeSet, sync::Arc};

use smallvec::SmallVec;
use twofold_proto::{
    catalog::schema::Schema,
    ids::{Epoch, IndexId, PartitionId, TableId, Version},
    message::{CopyRow, FragmentReport, Image, IndexReport},
    operation::evaluate::compare_versions,
    placement::KeyHash,
    prefetch,
    row::index::EntryRange,
    time::ClusterTime,
};

use crate::{
    arena::{Arena, NewRow, RowId, StoredRow},
    cold::Address,
    fragment::{Fragment, Group},
    lock::LockKey,
    ordered::{BuildProgress, Indexes},
    place::Place,
    versions::{AsOf, Versions, Watch},
};

mod changes;
mod cold;
mod dirty;
mod expiring;
mod export;
mod fetched;
mod fragments;
mod recency;
mod reclaim;
mod search;
mod spill;
mod steps;
mod walk;

pub use cold::RowHandle;
pub use dirty::Changes;
pub use fetched::{Accesses, Lookup};
use fragments::{Fragments, OfTable};
pub use recency::Candidate;
pub use reclaim::Compaction;
pub use spill::Hand;
pub use walk::{Score, Stop, Visitor};

/// The rows of one worker.
#[derive(Debug)]
pub struct Store {
    arena: Arena,
    /// By partition.
    partitions: Vec<Fragments>,
    indexes: Indexes,
    versions: Versions,
    recency: recency::Recency,
    disk_tables: cold::DiskTables,
    fetched: fetched::Fetched,
    expiring: expiring::ExpiringRows,
    /// Of dropped tables and partitions: freed bit by bit, so that nobody waits for it.
    doomed: Vec<Fragment>,
    doomed_rows: u64,
    watch: Watch,
    dirty: dirty::Dirty,
}

/// Keys of equal tag in a fragment past which there is no other. Tags are 32 bits of hash: even a fragment of 2^31 rows
/// has no such groups, unless somebody makes them, to whom each is a row that others wait for.
pub const TAG_ROWS_MAX: usize = 16;

/// Bytes that entering a row in an index takes, about: an entry in a leaf that has just been split.
const BUILT_BYTES_MAX: usize = 64;

/// Rows that are brought into the cache before they are copied.
const COPIED_AHEAD: usize = 16;
/// Rows of dropped tables that are brought into the cache together.
const FREED_TOGETHER: usize = 16;

/// Where copying a partition goes on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CopyCursor {
    /// The table.
    pub table: TableId,
    /// From this tag on.
    pub tag: u64,
    /// So many rows of this tag are copied. It must go on before anything changes.
    pub skip: usize,
}

impl CopyCursor {
    /// Behind all rows.
    pub const END: CopyCursor = CopyCursor { table: TableId(u32::MAX), tag: u64::MAX, skip: 0 };
}

/// A row that a replica has, and should not have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stray {
    /// The table.
    pub table: TableId,
    /// The tag in the hash index.
    pub tag: u32,
    /// The row's version.
    pub version: Version,
    /// The encoded primary key.
    pub key: Box<[u8]>,
}

/// What tells a version of a row from all others of its partition, but for one in 2^64.
pub fn fingerprint(table: TableId, key: &[u8], version: Version) -> u64 {
    let number = u64::from(version.number as u32) << 32 | u64::from(table.0);
    let mixed = version.epoch.0.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32) ^ number;
    KeyHash::of(key).index_seed() ^ mixed.wrapping_mul(0xff51_afd7_ed55_8ccd)
}

#[inline]
fn copy_row<'a>(table: TableId, tag: u32, row: StoredRow<'a>, body: &'a [u8]) -> CopyRow<'a> {
    let (Version { epoch, number }, schema_version) = (row.version(), row.schema_version() as u16);
    CopyRow {
        table,
        schema_version,
        tag,
        epoch,
        number: number as u32,
        expiry: row.expiry(),
        key: row.key(),
        body,
    }
}

/// How much a step of a scan gives out at most. One group of rows of equal tag is given out whole.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ScanLimit {
    /// Rows.
    pub rows: u32,
    /// Bytes of their results.
    pub bytes: usize,
    /// Rows looked at, matching or not.
    pub visited: u32,
}

/// One step of a scan over a fragment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ScanStep<'a> {
    /// The version of the schema that is known to who asks.
    pub schema_version: u32,
    /// The partition.
    pub partition: PartitionId,
    /// Where to begin.
    pub cursor: u64,
    /// Filter and projection: the body of a Read.
    pub program: &'a [u8],
    /// Where to stop.
    pub limit: ScanLimit,
}

/// One step of a scan of an ordered index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RangeStep<'a> {
    /// The version of the schema that is known to who asks.
    pub schema_version: u32,
    /// The index.
    pub index: IndexId,
    /// What of it.
    pub range: &'a EntryRange,
    /// Whether the last entry comes first.
    pub descending: bool,
    /// Filter and projection: the body of a Read.
    pub program: &'a [u8],
    /// Where to stop.
    pub limit: ScanLimit,
}

/// A row as it is, for comparing replicas.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RowContent {
    /// Its table.
    pub table: TableId,
    /// Its encoded key.
    pub key: Vec<u8>,
    /// Its version, of the number the low 32 bits.
    pub version: Version,
    /// When it expires; 0: never.
    pub expiry: ClusterTime,
    /// Its encoded body.
    pub body: Vec<u8>,
}

/// An expired row.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Expired {
    /// Its table.
    pub table: TableId,
    /// Its tag.
    pub tag: u32,
    /// Its key.
    pub key: Vec<u8>,
}

/// What a search for expired rows has found.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Found {
    /// The rows.
    pub rows: Vec<Expired>,
    /// Where to go on, if the partition is not through.
    pub next: Option<(TableId, u64)>,
}

impl Store {
    /// No rows, of a cluster with so many partitions. `data_memory`: bytes for rows and indexes.
    pub fn new(partitions: u16, data_memory: u64) -> Store {
        Store {
            arena: Arena::new(data_memory),
            partitions: (0..partitions).map(|_| Fragments::default()).collect(),
            indexes: Indexes::default(),
            versions: Versions::default(),
            recency: Default::default(),
            disk_tables: Default::default(),
            fetched: Default::default(),
            expiring: Default::default(),
            doomed: Vec::new(),
            doomed_rows: 0,
            watch: Watch::default(),
            dirty: Default::default(),
        }
    }

    /// The pins of snapshots, and the replaced rows that they need.
    pub fn versions(&self) -> &Versions {
        &self.versions
    }

    /// The same, to change them.
    pub fn versions_mut(&mut self) -> &mut Versions {
        &mut self.versions
    }

    /// Bytes of rows and indexes in use.
    pub fn used_bytes(&self) -> u64 {
        self.arena.used_bytes()
    }

    /// Bytes for rows and indexes.
    pub fn data_memory(&self) -> u64 {
        self.arena.data_memory()
    }

    /// Changes [`Store::data_memory`]. Who has more already keeps it, and takes no more.
    pub fn set_data_memory(&mut self, bytes: u64) {
        self.arena.set_data_memory(bytes);
    }

    /// Rows of all tables.
    pub fn rows(&self) -> u64 {
        self.arena.rows() - self.doomed_rows
    }

    /// Whether a fragment has so many keys of this tag that no other may come.
    pub fn is_crowded(&self, table: TableId, partition: PartitionId, tag: u32) -> bool {
        self.fragment(table, partition).is_some_and(|fragment| fragment.count(tag) >= TAG_ROWS_MAX)
    }

    /// An epoch after which this store has applied no deletion of a row with this tag.
    pub fn latest_deletion(&self, tag: u32) -> Epoch {
        self.watch.deletion_of_tag(tag)
    }

    /// Begins a read in an optimistic snapshot. A row counts as changed if it is live at only one of these times.
    pub fn watch_changes(&self, [one, other]: [ClusterTime; 2]) {
        self.watch.reset(one.min(other), one.max(other));
    }

    /// The rows for such a read. Its result is valid unless it [has met a change](Store::has_met_change).
    pub fn unchanged_since(&self, epoch: Epoch) -> AsOf<'_> {
        AsOf::optimistic(&self.watch, epoch)
    }

    /// The rows of a table for a read in a pinned snapshot.
    #[inline]
    pub fn as_of(&self, table: TableId, epoch: Epoch) -> AsOf<'_> {
        self.versions.as_of(table, epoch).watched_by(&self.watch)
    }

    /// The current rows for a read.
    #[inline]
    pub fn latest(&self) -> AsOf<'_> {
        AsOf::LATEST.watched_by(&self.watch)
    }

    /// Commits up to this epoch cannot be undone, so no read [depends](Store::dependency) on them. At first that holds for all.
    pub fn settle_through(&mut self, epoch: Epoch) {
        self.watch.settled = epoch;
    }

    /// Begins a request whose [`Store::dependency`] is wanted. Without this call, that can only be too late.
    #[inline]
    pub fn forget_dependency(&self) {
        self.watch.forget_dependency();
    }

    /// The newest epoch of the rows that the request has examined, and of the deletions that it may have noticed, unless that is settled.
    #[inline]
    pub fn dependency(&self) -> Option<Epoch> {
        self.watch.dependency()
    }

    /// Whether the rows that the read has examined or missed may have changed after its epoch.
    pub fn has_met_change(&self) -> bool {
        self.watch.has_met_change()
    }

    /// A deliberate fault: such reads overlook removals.
    #[cfg(feature = "mutations")]
    pub fn ignore_removals(&mut self, ignores: bool) {
        self.watch.ignores_removals = ignores;
    }

    /// Rows of a table in a partition.
    pub fn rows_of(&self, table: TableId, partition: PartitionId) -> usize {
        self.fragment(table, partition).map_or(0, Fragment::len)
    }

    /// Whether an ordinary write of so many bytes may go on.
    pub fn has_room(&self, bytes: usize) -> bool {
        self.arena.has_room(bytes)
    }

    /// Whether a row may be written though [`Store::has_room`] says no: it stands where its former version did, or where others of
    /// its size were deleted, of which so many bytes are about to be stored.
    pub fn reuses_room(&self, key: &LockKey<'_>, (expiry, body): (ClusterTime, &[u8]), bytes: usize) -> bool {
        let former = self.row(key.table, key.partition, key.tag, key.key);
        let row = NewRow { version: Version::default(), schema_version: 0, expiry, key: key.key, body };
        self.arena.reuses(&row, former, bytes)
    }

    /// Whether a row may replace its stored version when memory is full; see [`Arena::can_replace`].
    pub fn can_replace(
        &self,
        key: &LockKey<'_>,
        (expiry, body): (ClusterTime, &[u8]),
        reserved: usize,
    ) -> bool {
        let fragment = self.fragment(key.table, key.partition);
        let former = fragment.and_then(|fragment| fragment.find(key.tag, key.key, &self.arena));
        let row = NewRow { version: Version::default(), schema_version: 0, expiry, key: key.key, body };
        former.is_some_and(|former| self.arena.can_replace(former, &row, reserved))
    }

    /// Whether row ids run out, not memory.
    pub fn is_out_of_ids(&self) -> bool {
        self.arena.is_out_of_ids()
    }

    #[inline]
    fn of_table(&self, table: TableId, partition: PartitionId) -> Option<&OfTable> {
        self.partitions[usize::from(partition.0)].of(table)
    }

    #[inline]
    fn fragment(&self, table: TableId, partition: PartitionId) -> Option<&Fragment> {
        self.of_table(table, partition).map(|of| &of.fragment)
    }

    /// The row of a key. In a disk table it can be a stub.
    #[inline(always)]
    pub fn row(&self, table: TableId, partition: PartitionId, tag: u32, key: &[u8]) -> Option<StoredRow<'_>> {
        self.depend_on_key(tag, self.find(Place { table, partition, tag }, key).map(|id| self.arena.row(id)))
    }

    #[inline(always)]
    fn depend_on_key<'a>(&self, tag: u32, row: Option<StoredRow<'a>>) -> Option<StoredRow<'a>> {
        self.watch.depend_on(row.map_or_else(|| self.watch.deletion_of_tag(tag), |row| row.version().epoch));
        row
    }

    /// The same for somebody who reads it, which is counted.
    #[inline]
    pub fn read(
        &self,
        table: TableId,
        partition: PartitionId,
        tag: u32,
        key: &[u8],
    ) -> Option<StoredRow<'_>> {
        let of = self.of_table(table, partition)?;
        of.reads.set(of.reads.get() + 1);
        let Some(id) = of.fragment.find(tag, key, &self.arena) else { return self.depend_on_key(tag, None) };
        let row = self.arena.row(id);
        if self.recency.covers(table) {
            self.recency.read(Place { table, partition, tag }, id, row);
        }
        self.depend_on_key(tag, Some(row))
    }

    /// What there is to tell of a partition's fragments, by table.
    pub fn fragments(&self, partition: PartitionId) -> Vec<FragmentReport> {
        self.unsorted_fragments(partition).collect()
    }

    /// The same without collecting them.
    pub fn unsorted_fragments(&self, partition: PartitionId) -> impl Iterator<Item = FragmentReport> {
        self.partitions[usize::from(partition.0)].iter().map(move |of| of.report(partition))
    }

    /// What there is to tell of the ordered indexes, by table.
    pub fn indexes(&self) -> impl Iterator<Item = IndexReport> {
        self.indexes.reports()
    }

    /// Prefetches the start of a partition's list of fragments.
    #[inline]
    pub fn prefetch_fragments(&self, partition: PartitionId) {
        prefetch::element(&self.partitions, partition.0.into());
    }

    /// Has the index entries of these places brought into the cache. Nothing depends on it.
    pub fn prefetch_entries(&self, places: impl Iterator<Item = Place>) {
        // A fragment in a list is one more cache miss away, so those are prefetched together first.
        let mut listed = SmallVec::<[(&OfTable, u32); 32]>::new();
        for place in places {
            let fragments = &self.partitions[usize::from(place.partition.0)];
            match (fragments, fragments.of(place.table)) {
                (_, None) => {}
                (Fragments::One(_), Some(of)) => of.fragment.prefetch(place.tag),
                (Fragments::List { .. }, Some(of)) => {
                    // It can span two cache lines.
                    (0..2).for_each(|next| prefetch::element(std::slice::from_ref(of), next));
                    listed.push((of, place.tag));
                }
            }
        }
        listed.iter().for_each(|(of, tag)| of.fragment.prefetch(*tag));
    }

    /// Likewise the rows, by entries that have come meanwhile.
    pub fn prefetch_rows(&self, places: impl Iterator<Item = Place>) {
        for place in places {
            let fragment = self.fragment(place.table, place.partition);
            if let Some(row) = fragment.and_then(|fragment| fragment.candidate(place.tag)) {
                prefetch::lines(self.arena.cell(row));
            }
        }
    }

    /// Makes a committed image the row of its key, unless a newer one is there. Never refuses: memory was found when the
    /// write was admitted.
    pub fn apply(&mut self, partition: PartitionId, version: Version, image: &Image<'_>) {
        let &Image { table, schema_version, tag, key, row: content } = image;
        let fragments = &mut self.partitions[usize::from(partition.0)];
        if content.is_none() && fragments.of(table).is_none() {
            return;
        }
        let OfTable { fragment, units, writes, .. } = fragments.entry(table);
        let (old, mut replaced, mut old_expiry) =
            (fragment.find(tag, key, &self.arena), None, ClusterTime(0));
        if let Some(old) = old {
            let stored = self.arena.row(old);
            if compare_versions(stored.version(), version) != Ordering::Less {
                return;
            }
            replaced = Some(stored.version().epoch);
            old_expiry = stored.expiry();
            self.disk_tables.uncount(table, stored);
            let is_retained = self.versions.covers(table);
            #[cfg(feature = "mutations")]
            let is_retained = is_retained && (content.is_some() || !self.versions.skips_deleted);
            if is_retained {
                self.versions.retain(Place { table, partition, tag }, stored, version.epoch);
            }
        }
        *writes += 1;
        self.expiring.change(table, old_expiry, content.map_or(ClusterTime(0), |(expiry, _)| expiry));
        let bytes = content.map(|(_, body)| key.len() + body.len());
        self.dirty.note(Place { table, partition, tag }, (replaced, version.epoch), bytes, &self.arena);
        let row = content.map(|(expiry, body)| {
            let schema_version = schema_version.into();
            NewRow { version, schema_version, expiry, key, body }
        });
        let place = Place { table, partition, tag };
        self.indexes.update_terms(place, (old, row.as_ref()), version.epoch, &mut self.arena);
        self.indexes.leave(table, old, row.as_ref(), version.epoch, &mut self.arena);
        let Some(row) = row else {
            if let Some(old) = old {
                self.watch.note_deletion(table, tag, version.epoch);
                fragment.remove(tag, old, &mut self.arena);
                *units = units.wrapping_sub(self.arena.units(old));
                self.arena.free(old);
            }
            return;
        };
        if let Some(old) = old.filter(|&old| self.arena.overwrite(old, &row)) {
            self.recency.written(table, old, false, &mut self.arena);
            self.disk_tables.admit(table, old, &mut self.arena);
            return self.indexes.enter(table, partition, old, Some(old), &mut self.arena);
        }
        let new = self.arena.store_always(&row);
        self.recency.written(table, new, true, &mut self.arena);
        self.disk_tables.admit(table, new, &mut self.arena);
        self.indexes.enter(table, partition, new, old, &mut self.arena);
        *units = units.wrapping_add(self.arena.units(new));
        match old {
            Some(old) => {
                fragment.replace(tag, old, new);
                *units = units.wrapping_sub(self.arena.units(old));
                self.arena.free(old);
            }
            None => {
                self.watch.note_insertion(table, version.epoch);
                fragment.insert(tag, new, &mut self.arena);
            }
        }
    }

    /// Takes all rows of a table away. Their memory is in use until [`Store::free_doomed`] has come to them.
    pub fn drop_table(&mut self, table: TableId) {
        self.indexes.drop_table(table);
        self.versions.drop_table(table);
        self.disk_tables.remove(table);
        self.expiring.0.remove(&table);
        for partition in 0..self.partitions.len() {
            if let Some(of) = self.partitions[partition].remove(table) {
                self.doom(of.fragment);
            }
        }
    }

    fn doom(&mut self, fragment: Fragment) {
        self.doomed_rows += fragment.len() as u64;
        self.doomed.push(fragment);
    }

    /// Takes a table's definition: keeps the ordered indexes that it has from now on. Where there are rows already they are built bit by bit.
    pub fn define(&mut self, schema: &Arc<Schema>) {
        let has_rows = (0..self.partitions.len())
            .any(|partition| self.rows_of(schema.id, PartitionId(partition as u16)) > 0);
        self.indexes.define(schema, has_rows);
        self.versions.define(schema);
    }

    /// Puts a deliberate fault in: from now on updates change no entry of an index.
    #[cfg(feature = "mutations")]
    pub fn skip_index_at_update(&mut self) {
        self.indexes.skip_updates = true;
    }

    /// Puts a deliberate fault in: from now on indexes are asked that are not built yet.
    #[cfg(feature = "mutations")]
    pub fn answer_by_unbuilt_indexes(&mut self) {
        self.indexes.answer_unbuilt = true;
    }

    /// Enters so many rows at most into indexes that are being built. What it takes must fit beside the rows, but for indexes
    /// that are public; it waits for what dropped tables and indexes still take.
    pub fn build_indexes(&mut self, rows: u32) -> BuildProgress {
        let mut left = rows;
        let has_room = self.arena.has_room(BUILT_BYTES_MAX * rows as usize);
        let is_freeing = self.is_freeing();
        for table in self.indexes.forget_built() {
            for index in self.indexes.of_mut(table) {
                while let Some((partition, tag)) = index.building {
                    if !has_room && index.is_optional() {
                        return if is_freeing { BuildProgress::Unfinished } else { BuildProgress::Full };
                    }
                    if left == 0 {
                        return BuildProgress::Unfinished;
                    }
                    let Some(fragments) = self.partitions.get(usize::from(partition.0)) else {
                        index.building = None;
                        break;
                    };
                    // Passing this many partitions costs about as much as entering a row.
                    left -= u32::from(partition.0.is_multiple_of(32));
                    index.building = Some((PartitionId(partition.0 + 1), 0));
                    let fragment = fragments.of(table).map(|of| &of.fragment);
                    for group in fragment.into_iter().flat_map(|fragment| fragment.groups(tag)) {
                        if left == 0 {
                            index.building = Some((partition, u64::from(group.tag)));
                            break;
                        }
                        for entry in group.rows {
                            index.enter(entry.row(), partition, &mut self.arena);
                            left = left.saturating_sub(1);
                        }
                    }
                }
            }
            match self.build_inverted(table, &mut left, has_room) {
                BuildProgress::Done => {}
                BuildProgress::Full if is_freeing => return BuildProgress::Unfinished,
                other => return other,
            }
        }
        BuildProgress::Done
    }

    /// Up to which version of the catalog all indexes that came with it are built, while some are not.
    pub fn indexes_built_up_to(&self) -> u64 {
        self.indexes.built_up_to()
    }

    /// Whether the ordered indexes have exactly the rows of their tables. Walks them all: for tests and samples.
    ///
    /// # Panics
    /// Panics where they have not.
    pub fn check_indexes(&self) {
        let rows_of = |table| {
            let fragments = self.partitions.iter().enumerate().flat_map(|(partition, fragments)| {
                fragments.iter().map(move |of| (PartitionId(partition as u16), of.table, &of.fragment))
            });
            let of_table = fragments.filter(|(_, id, _)| *id == table);
            let entries = of_table.flat_map(|(partition, _, fragment)| {
                let rows = fragment.groups(0).flat_map(|group| group.rows);
                rows.map(move |entry| (partition, entry.row()))
            });
            entries.collect()
        };
        self.indexes.check(rows_of, &self.arena);
        self.check_inverted();
    }

    /// Whether fragments tell what their rows take. Walks them all: for tests and samples.
    ///
    /// # Panics
    /// Panics where they do not.
    pub fn check_fragments(&self) {
        for (partition, of) in self
            .partitions
            .iter()
            .enumerate()
            .flat_map(|(partition, fragments)| fragments.iter().map(move |of| (partition, of)))
        {
            let rows = of.fragment.groups(0).flat_map(|group| group.rows);
            let units = rows.fold(0u32, |sum, entry| sum.wrapping_add(self.arena.units(entry.row())));
            assert_eq!(of.units, units, "memory of the rows of {:?} in partition {partition}", of.table);
        }
    }

    /// Whether dropped tables or indexes still take memory.
    pub fn is_freeing(&self) -> bool {
        !self.doomed.is_empty() || self.indexes.is_freeing()
    }

    /// Frees so many rows of dropped tables at most.
    pub fn free_doomed(&mut self, rows: usize) {
        self.indexes.free_doomed(rows / 8 + 1, &mut self.arena);
        let mut left = rows;
        while left > 0
            && let Some(fragment) = self.doomed.last_mut()
        {
            let together = left.min(FREED_TOGETHER);
            let rows: SmallVec<[RowId; FREED_TOGETHER]> =
                std::iter::from_fn(|| fragment.pop()).take(together).collect();
            if rows.len() < together {
                fragment.clear(&mut self.arena);
                self.doomed.pop();
            }
            rows.iter().for_each(|row| prefetch::lines(self.arena.cell(*row)));
            for row in &rows {
                self.arena.free(*row);
            }
            self.doomed_rows -= rows.len() as u64;
            left -= rows.len();
        }
    }

    /// Appends rows of a partition, from a cursor on, until they are as many bytes as the first limit. Stops behind a whole tag, but
    /// where that would make them more than the second. Of rows that are not newer than `since` only the fingerprints are
    /// appended, to `kept`. Returns where to go on, and how many rows it appended. Cold rows must have been fetched.
    pub fn copy_out(
        &self,
        partition: PartitionId,
        from: CopyCursor,
        since: Epoch,
        limits: (usize, usize),
        out: &mut Vec<u8>,
        kept: &mut Vec<u64>,
    ) -> (Option<CopyCursor>, u64) {
        let (mut rows, start) = (0, out.len());
        let next = self.visit_from(partition, from, limits, |table, tag, row| {
            if row.version().epoch <= since {
                kept.push(fingerprint(table, row.key(), row.version()));
            } else {
                copy_row(table, tag, row, self.or_fetched(row).body()).encode(out);
                rows += 1;
            }
            out.len() - start + size_of::<u64>() * kept.len()
        });
        (next, rows)
    }

    /// Like [`Store::copy_out`], for about `bytes` of a checkpoint. Rows that are on disk go to `stubs` instead.
    pub fn checkpoint_out(
        &self,
        partition: PartitionId,
        from: CopyCursor,
        bytes: usize,
        out: &mut Vec<u8>,
        stubs: &mut Vec<u8>,
    ) -> Option<CopyCursor> {
        let (start, mut scratch) = (out.len() + stubs.len(), Vec::new());
        self.visit_from(partition, from, (bytes, bytes), |table, tag, row| {
            let out_here = if row.address().is_some() { &mut *stubs } else { &mut *out };
            self.checkpoint_row((table, tag), row, &mut scratch, out_here);
            out.len() + stubs.len() - start
        })
    }

    /// Appends a row as a checkpoint has it: with a stub for its body, if that is on disk.
    #[inline]
    fn checkpoint_row(
        &self,
        (table, tag): (TableId, u32),
        row: StoredRow<'_>,
        stub: &mut Vec<u8>,
        out: &mut Vec<u8>,
    ) {
        let Some(address) = row.address() else { return copy_row(table, tag, row, row.body()).encode(out) };
        address.to_bytes()[..].clone_into(stub);
        self.disk_tables.put_packed(table, row, stub);
        copy_row(table, tag, row, stub).encode(out);
    }

    /// Visits rows within the limits of [`Store::copy_out`]. `visit` returns the size of its output so far.
    fn visit_from(
        &self,
        partition: PartitionId,
        from: CopyCursor,
        limits: (usize, usize),
        mut visit: impl FnMut(TableId, u32, StoredRow<'_>) -> usize,
    ) -> Option<CopyCursor> {
        let mut length = 0;
        for (table, fragment) in self.tables_from(partition, from.table) {
            let first = if table == from.table { from } else { CopyCursor { table, tag: 0, skip: 0 } };
            // Rows of neighbouring tags are anywhere in memory.
            let prefetch = |group: Group<'_>| {
                group.rows.iter().for_each(|entry| prefetch::lines(self.arena.cell(entry.row())));
            };
            let mut ahead = fragment.groups(first.tag);
            ahead.by_ref().take(COPIED_AHEAD).for_each(prefetch);
            for group in fragment.groups(first.tag) {
                ahead.next().into_iter().for_each(prefetch);
                let tag = u64::from(group.tag);
                if length >= limits.0 {
                    return Some(CopyCursor { table, tag, skip: 0 });
                }
                let done = if tag == first.tag { first.skip } else { 0 };
                for (skip, entry) in group.rows.iter().enumerate().skip(done) {
                    if length >= limits.1 {
                        return Some(CopyCursor { table, tag, skip });
                    }
                    length = visit(table, group.tag, self.arena.row(entry.row()));
                }
            }
        }
        None
    }

    /// The rows of a partition from one cursor to before another that are not among those `told`. What is met is taken out
    /// of these: what is left in the end is missing here.
    pub fn strays(
        &self,
        partition: PartitionId,
        from: CopyCursor,
        to: CopyCursor,
        told: &mut BTreeSet<u64>,
    ) -> Vec<Stray> {
        let mut strays = Vec::new();
        for (table, fragment) in self.tables_from(partition, from.table) {
            let first = if table == from.table { from.tag } else { 0 };
            let is_before = |group: &Group<'_>| (table, u64::from(group.tag)) < (to.table, to.tag);
            for group in fragment.groups(first).take_while(is_before) {
                for entry in group.rows {
                    let row = self.arena.row(entry.row());
                    if !told.remove(&fingerprint(table, row.key(), row.version())) {
                        let (tag, version) = (group.tag, row.version());
                        strays.push(Stray { table, tag, version, key: row.key().into() });
                    }
                }
            }
        }
        strays
    }

    /// Whether the partition has no rows.
    pub fn is_empty(&self, partition: PartitionId) -> bool {
        self.partitions[usize::from(partition.0)].iter().all(|of| of.fragment.is_empty())
    }

    /// The fragments of a partition from a table on, by table.
    fn tables_from(
        &self,
        partition: PartitionId,
        table: TableId,
    ) -> impl Iterator<Item = (TableId, &Fragment)> {
        self.partitions[usize::from(partition.0)].starting_at(table).iter().map(|of| (of.table, &of.fragment))
    }

    /// Looks at rows of a partition, from a table and a cursor on, for those that have expired: at so many others at most, and until
    /// there are so many. Both numbers are counted down.
    pub fn find_expired(
        &self,
        partition: PartitionId,
        table: TableId,
        cursor: u64,
        now: ClusterTime,
        (others, wanted): (&mut u32, &mut u32),
    ) -> Found {
        let mut found = Found::default();
        if !self.has_expiring_rows() {
            return found;
        }
        for (id, fragment) in self.tables_from(partition, table) {
            for group in fragment.groups(if id == table { cursor } else { 0 }) {
                if *others == 0 || *wanted == 0 {
                    found.next = Some((id, u64::from(group.tag)));
                    return found;
                }
                for entry in group.rows {
                    let row = self.arena.row(entry.row());
                    let has_expired = row.expiry().0 != 0 && row.expiry() <= now;
                    let left = if has_expired { &mut *wanted } else { &mut *others };
                    *left = left.saturating_sub(1);
                    if has_expired {
                        found.rows.push(Expired { table: id, tag: group.tag, key: row.key().to_vec() });
                    }
                }
            }
        }
        found
    }

    /// Whether any row has an expiry time.
    #[inline]
    pub fn has_expiring_rows(&self) -> bool {
        !self.expiring.0.is_empty()
    }

    /// The tables that have rows with an expiry time.
    pub fn expiring_tables(&self) -> impl Iterator<Item = TableId> {
        self.expiring.0.keys().copied()
    }

    /// Some rows of a table in a partition, from a tag on, and where to go on. Those of one tag come together, so there may be some more.
    pub fn rows_from(
        &self,
        table: TableId,
        partition: PartitionId,
        tag: u64,
        rows: usize,
    ) -> (Vec<StoredRow<'_>>, Option<u64>) {
        let mut found = Vec::new();
        for group in self.fragment(table, partition).into_iter().flat_map(|fragment| fragment.groups(tag)) {
            if found.len() >= rows {
                return (found, Some(group.tag.into()));
            }
            found.extend(group.rows.iter().map(|entry| self.arena.row(entry.row())));
        }
        (found, None)
    }

    /// Every row of a partition, by table and key.
    ///
    /// # Panics
    /// Panics if a row is only on disk.
    pub fn contents(&self, partition: PartitionId) -> Vec<RowContent> {
        self.contents_with(partition, |address| panic!("a row is on disk, at {address:?}"))
    }

    /// [`Store::contents`], with a function that reads the bodies of stubs.
    pub fn contents_with(
        &self,
        partition: PartitionId,
        mut read: impl FnMut(Address) -> Vec<u8>,
    ) -> Vec<RowContent> {
        let fragments = self.tables_from(partition, TableId(0));
        let entries = fragments.flat_map(|(table, fragment)| {
            fragment.groups(0).flat_map(|group| group.rows).map(move |entry| (table, entry.row()))
        });
        let mut rows: Vec<RowContent> = entries
            .map(|(table, row)| (table, self.arena.row(row)))
            .map(|(table, row)| RowContent {
                table,
                key: row.key().to_vec(),
                version: row.version(),
                expiry: row.expiry(),
                body: row.address().filter(|_| row.is_stub()).map_or_else(|| row.body().to_vec(), &mut read),
            })
            .collect();
        rows.sort();
        rows
    }
}

#[cfg(test)]
mod tests {
    use twofold_proto::{
        catalog::{Column, Table, schema::ColumnType},
        ids::Epoch,
        operation::{BodyRef, Projection, result::ResultCode},
        row::{encode_row, value::ValueRef},
    };

    use super::*;

    const TABLE: TableId = TableId(3);
    const PARTITION: PartitionId = PartitionId(1);

    fn image<'a>(table: TableId, tag: u32, key: &'a [u8], row: Option<(ClusterTime, &'a [u8])>) -> Image<'a> {
        Image { table, schema_version: 1, tag, key, row }
    }

    fn version(epoch: u64, number: u64) -> Version {
        Version { epoch: Epoch::new(1, epoch), number }
    }

    #[test]
    fn an_older_image_changes_nothing() {
        let mut store = Store::new(2, 1 << 20);
        let image = |row| image(TABLE, 7, b"k", row);
        store.apply(PARTITION, version(5, 2), &image(Some((ClusterTime(0), b"new"))));
        store.apply(PARTITION, version(5, 1), &image(Some((ClusterTime(0), b"old"))));
        store.apply(PARTITION, version(4, 9), &image(None));
        assert_eq!(store.row(TABLE, PARTITION, 7, b"k").unwrap().body(), b"new");
        store.apply(PARTITION, version(6, 1), &image(None));
        assert!(store.row(TABLE, PARTITION, 7, b"k").is_none());
        assert_eq!(store.rows(), 0);
    }

    #[test]
    fn fragments_tell_what_they_have_and_what_was_done() {
        let mut store = Store::new(2, 1 << 20);
        let long = [7; 100];
        for (number, table, tag, body) in
            [(1, 5, 1, &long[..]), (2, 5, 2, b"x"), (3, 4, 1, b""), (4, 5, 1, b"")]
        {
            let row = Some((ClusterTime(0), body));
            store.apply(PARTITION, version(1, number), &image(TableId(table), tag, b"k", row));
        }
        assert!(store.read(TableId(5), PARTITION, 1, b"k").is_some());
        assert!(store.read(TableId(5), PARTITION, 3, b"k").is_none());
        let counts = |store: &Store| {
            let told = store.fragments(PARTITION).into_iter();
            told.map(|told| (told.table.0, told.rows, told.reads, told.writes)).collect::<Vec<_>>()
        };
        assert_eq!(counts(&store), [(4, 1, 0, 1), (5, 2, 2, 3)]);
        assert_eq!(store.fragments(PartitionId(0)), []);
        // Of 21 and 22 bytes each, in cells of 24, beside 8 places of 8 bytes.
        assert_eq!(store.fragments(PARTITION)[1].bytes, 2 * 24 + 8 * 8);
        for tag in [1, 2] {
            store.apply(PARTITION, version(2, tag.into()), &image(TableId(5), tag, b"k", None));
        }
        assert_eq!(counts(&store), [(4, 1, 0, 1), (5, 0, 2, 5)]);
        assert_eq!(store.fragments(PARTITION)[1].bytes, 0);
    }

    #[test]
    fn a_copy_in_small_chunks_is_whole() {
        // Tags of a few rows, and one of all rows of a table.
        for mask in [0xffff_fff0, 0] {
            let (mut from, mut to) = (Store::new(2, 1 << 20), Store::new(2, 1 << 20));
            for n in 0..500u32 {
                let table = TableId(1 + n % 3);
                let key = n.to_be_bytes();
                let tag = n.wrapping_mul(0x9e37_79b9) & mask;
                let row = Some((ClusterTime(n.into()), &key[..]));
                from.apply(PARTITION, version(1, n.into()), &image(table, tag, &key, row));
            }
            let (mut next, mut copied) = (Some(CopyCursor::default()), 0);
            while let Some(cursor) = next {
                // Behind what stands there already.
                let mut out = vec![0; 1000];
                let rows;
                (next, rows) =
                    from.copy_out(PARTITION, cursor, Epoch(0), (300, 600), &mut out, &mut Vec::new());
                let out = &out[1000..];
                assert!(rows > 0 && out.len() < 700, "{rows} rows, {} bytes", out.len());
                copied += rows;
                let mut reader = twofold_proto::wire::Reader::new(out, "test");
                while !reader.is_empty() {
                    let row = CopyRow::parse(&mut reader).unwrap();
                    let version = Version { epoch: row.epoch, number: row.number.into() };
                    to.apply(PARTITION, version, &row.image());
                }
            }
            assert_eq!(copied, 500);
            assert_eq!(from.contents(PARTITION), to.contents(PARTITION));
            assert_eq!(from.expiring, to.expiring);
        }
    }

    /// The other has the state of an older epoch, and lacks a row of it if `hole`: what is sent, the fingerprints of the rest and
    /// the removal of strays make both equal, or the hole is noticed.
    #[test]
    fn a_copy_of_what_is_newer_makes_both_equal() {
        for hole in [false, true] {
            let (mut from, mut to) = (Store::new(2, 1 << 20), Store::new(2, 1 << 20));
            let key = |n: u32| n.to_be_bytes();
            let tag = |n: u32| n.wrapping_mul(0x9e37_79b9) & 0xffff_ff00;
            for n in 0..900u32 {
                let row = Some((ClusterTime(n.into()), &b"old"[..]));
                for store in [&mut from, &mut to] {
                    store.apply(
                        PARTITION,
                        version(1, n.into()),
                        &image(TableId(1 + n % 2), tag(n), &key(n), row),
                    );
                }
            }
            for n in (0..900u32).step_by(7) {
                // Changed, deleted, or made again after that.
                let row = Some((ClusterTime(0), &b"new"[..]));
                let table = TableId(1 + n % 2);
                if n % 3 > 0 {
                    from.apply(PARTITION, version(2, n.into()), &image(table, tag(n), &key(n), None));
                }
                if n % 3 < 2 {
                    from.apply(PARTITION, version(2, u64::from(n) + 1), &image(table, tag(n), &key(n), row));
                }
            }
            if hole {
                to.apply(PARTITION, version(1, 5000), &image(TableId(2), tag(5), &key(5), None));
            }
            let (mut told, mut at, mut next) =
                (BTreeSet::new(), CopyCursor::default(), Some(CopyCursor::default()));
            while let Some(cursor) = next {
                let (mut rows, mut kept) = (Vec::new(), Vec::new());
                (next, _) =
                    from.copy_out(PARTITION, cursor, version(1, 0).epoch, (300, 600), &mut rows, &mut kept);
                told.extend(kept);
                let mut reader = twofold_proto::wire::Reader::new(&rows, "test");
                while !reader.is_empty() {
                    let row = CopyRow::parse(&mut reader).unwrap();
                    let version = Version { epoch: row.epoch, number: row.number.into() };
                    to.apply(PARTITION, version, &row.image());
                    told.insert(fingerprint(row.table, row.key, version));
                }
                let end = next.unwrap_or(CopyCursor::END);
                for Stray { table, tag, version, key } in to.strays(PARTITION, at, end, &mut told) {
                    let version = Version { number: version.number + 1, ..version };
                    to.apply(PARTITION, version, &image(table, tag, &key, None));
                }
                at = end;
            }
            assert_eq!(told.len(), usize::from(hole));
            assert_eq!(from.contents(PARTITION) == to.contents(PARTITION), !hole);
        }
    }

    #[test]
    fn what_is_dropped_is_gone_at_once_and_freed_bit_by_bit() {
        let mut store = Store::new(2, 1 << 20);
        for n in 0..500u32 {
            let table = TableId(1 + n % 2);
            let partition = PartitionId((n % 4 / 2) as u16);
            let content = Some((ClusterTime(n.into()), &b"x"[..]));
            store.apply(partition, version(1, n.into()), &image(table, n << 20, &n.to_be_bytes(), content));
        }
        let used = store.used_bytes();
        store.drop_table(TableId(1));
        assert_eq!((store.rows(), store.used_bytes()), (250, used));
        assert_eq!(store.contents(PartitionId(0)).len(), 125);
        // The table may be made again meanwhile.
        let again = Some((ClusterTime(0), &b"again"[..]));
        store.apply(PARTITION, version(2, 1), &image(TableId(2), 7, b"k", again));
        for left in (0..250usize).step_by(25).rev() {
            store.free_doomed(25);
            assert_eq!(store.arena.rows(), 251 + left as u64);
        }
        store.free_doomed(1);
        assert!(store.doomed.is_empty() && store.doomed_rows == 0 && store.expiring.0.values().eq(&[250]));
        assert_eq!(store.rows(), 251);
        store.drop_table(TableId(2));
        store.free_doomed(1000);
        assert_eq!((store.rows(), store.expiring_tables().count(), store.used_bytes()), (0, 0, 0));
    }

    #[test]
    fn rows_of_one_tag_are_bounded() {
        let mut store = Store::new(2, 1 << 30);
        let table = Table {
            id: TABLE,
            ..Table::new(
                "t",
                vec![
                    Column::new("k", ColumnType::U32),
                    Column::new("d", ColumnType::Binary { max_bytes: 1 << 20 }),
                ],
                vec![0],
            )
        };
        let schema = Schema::new(table).unwrap();
        let data = vec![1; 1 << 20];
        let mut scanned = Vec::new();
        let limit = ScanLimit { rows: 1, bytes: 1, visited: 1 };
        let mut program = Vec::new();
        BodyRef { before: Projection::All, ..BodyRef::default() }.encode(&mut program);
        for n in 0..20u32 {
            assert_eq!(store.is_crowded(TABLE, PARTITION, 7), n as usize >= TAG_ROWS_MAX);
            assert!(!store.is_crowded(TABLE, PARTITION, 8));
            let row = [ValueRef::UInt(n.into()), ValueRef::Binary(data.as_slice().into())];
            let (key, body) = encode_row(&schema, &row).unwrap();
            let content = Some((ClusterTime(0), &body[..]));
            store.apply(PARTITION, version(1, n.into()), &image(TABLE, 7, &key, content));
            scanned.clear();
            let step =
                ScanStep { schema_version: 1, partition: PARTITION, cursor: 0, program: &program, limit };
            let result =
                store.scan_as_of(crate::versions::AsOf::LATEST, &schema, &step, ClusterTime(0), &mut scanned);
            match n {
                0..16 => assert_eq!(result, Ok((None, n + 1))),
                _ => assert_eq!(result.unwrap_err().code, ResultCode::RowTooBig),
            }
        }
    }

    #[test]
    fn expired_rows_are_found_step_by_step() {
        let mut store = Store::new(2, 1 << 20);
        for n in 1..=100u32 {
            let content = Some((ClusterTime(n.into()), &b"x"[..]));
            store.apply(PARTITION, version(1, n.into()), &image(TABLE, n << 20, &n.to_be_bytes(), content));
        }
        let (mut at, mut found) = ((TableId(0), 0), 0);
        loop {
            let (mut others, mut wanted) = (16, 9);
            let left = (&mut others, &mut wanted);
            let step = store.find_expired(PARTITION, at.0, at.1, ClusterTime(40), left);
            assert!(step.rows.len() <= 9 && step.next.is_none_or(|_| others == 0 || wanted == 0));
            found += step.rows.len();
            match step.next {
                Some(next) => at = next,
                None => break,
            }
        }
        assert_eq!(found, 40);
    }
}
