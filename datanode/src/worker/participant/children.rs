//! Finds the rows that may refer to a parent key which a transaction has removed. See `docs/reference/constraints.md`.
//!
//! A search covers a range of a child index in all partitions that the worker serves. It returns the keys of the committed rows and
//! of the transaction's own pending ones. They are only candidates: the coordinator locks each row and tests it again.
//!
//! A search first waits for other transactions that have put a row into the range. The lock on the parent should keep them out, but
//! shared locks do not survive the failure of the parent's primary. An open transaction that wrote in the current view has lost no
//! lock, and may be waiting for the parent, so the search passes it. No range stays locked: any later writer waits for the parent.
//!
//! A search can also carry the write of each child. The worker then tries it on all the candidates, without waiting for a lock.

use std::{collections::BTreeMap, ops::Bound};

use twofold_proto::{
    catalog::{Index, schema::Schema},
    error::{Error, ErrorCode},
    ids::{IndexId, PartitionId},
    message::Image,
    operation::{
        LockMode, Operation, OperationKind, OperationRef,
        metadata_lock::Binding,
        range_lock::LockedRange,
        result::{ResultCode, ResultHead, ResultRef},
    },
    placement::KeyHash,
    row::{
        RowRef,
        index::{EntryRange, encode_entry},
        key::distribution_hash,
    },
    wire::{Malformed, Reader, Writer, put_block_with},
};
use twofold_storage::lock::LockId;

use super::{
    ParticipantState,
    local::{Local, Wait},
    lock_wait::Blocker,
    statement::{Progress, RESULT_FRAME},
};
use crate::worker::{
    Worker,
    context::{Context, LOCK_WORK, ROW_WORK},
    replica::WriteSets,
};

/// The bytes of keys that the searches of one request return together, roughly.
const REQUEST_BYTES: usize = 64 << 10;
/// Prepared write sets are waited for, instead of examined, once a search has examined so many images.
const IMAGES_EXAMINED_MAX: u32 = 8192;
/// The locks that a request may have when a search has written its rows. They may have to be yielded in one step.
const WRITTEN_LOCKS_MAX: usize = 256;

/// A search at the primary of `partition` that visits at most `limit` rows. It is a LockRange whose key is that limit, followed by
/// `write`: nothing, or an encoded operation without a key.
pub(in crate::worker) fn search(
    child: &Schema,
    index: IndexId,
    range: EntryRange,
    partition: PartitionId,
    limit: u16,
    write: &[u8],
) -> Operation {
    let range = LockedRange { everywhere: false, of_index: Some((index, range)) };
    let mut operation = Operation::lock_range(child, KeyHash::in_partition(partition), &range);
    operation.key.put_u16(limit);
    operation.key.put(write);
    operation
}

#[inline]
pub(in crate::worker) fn is_search(operation: &OperationRef<'_>) -> bool {
    operation.kind == OperationKind::LockRange
        && operation.lock == LockMode::Shared
        && !operation.key.is_empty()
}

/// The result of a search.
#[derive(Debug, Default)]
pub(in crate::worker) struct Found {
    pub keys: Vec<Vec<u8>>,
    /// The index entry at which to continue.
    pub next: Option<Vec<u8>>,
    /// The partition of each row on which the worker has tried the search's write. Each counts as an operation.
    pub tried: Vec<PartitionId>,
    /// Whether that has left nothing to do for any of the keys.
    pub is_written: bool,
}

/// The flags of an encoded [`Found`].
const HAS_NEXT: u8 = 1;
const HAS_TRIED: u8 = 1 << 1;
const IS_WRITTEN: u8 = 1 << 2;

impl Found {
    /// Whether the coordinator has to write rows, or to search on.
    pub(crate) fn leaves_work(&self) -> bool {
        self.next.is_some() || !(self.is_written || self.keys.is_empty())
    }

    fn encode(&self, out: &mut Vec<u8>) {
        ResultHead::new(ResultCode::Ok).encode(out);
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        let has_tried = !self.tried.is_empty();
        out.put_u8(
            flag(self.next.is_some(), HAS_NEXT)
                | flag(has_tried, HAS_TRIED)
                | flag(self.is_written, IS_WRITTEN),
        );
        if has_tried {
            out.put_u16(self.tried.len() as u16);
            self.tried.iter().for_each(|partition| out.put_u16(partition.0));
        }
        self.next.iter().chain(&self.keys).for_each(|bytes| out.put_block(bytes));
    }

    pub fn parse(result: &[u8]) -> Result<Found, Malformed> {
        let mut reader = Reader::new(result, "children");
        ResultRef::parse(&mut reader)?;
        let flags = reader.u8()?;
        let count = if flags & HAS_TRIED != 0 { reader.u16()? } else { 0 };
        let tried = (0..count).map(|_| reader.u16().map(PartitionId)).collect::<Result<_, _>>()?;
        let next = (flags & HAS_NEXT != 0).then(|| reader.block()).transpose()?.map(<[u8]>::to_vec);
        let mut keys = Vec::new();
        while !reader.is_empty() {
            keys.push(reader.block()?.to_vec());
        }
        Ok(Found { keys, next, tried, is_written: flags & IS_WRITTEN != 0 })
    }
}

/// The entries that a transaction's pending versions have in one index. The first search builds it, and later ones extend it.
#[derive(Debug, Default)]
pub(in crate::worker) struct PendingIndex {
    /// The partition of each entry and position among that partition's pending versions. Those that were undone stay.
    entries: BTreeMap<(Vec<u8>, u32), PartitionId>,
    /// How many pending versions of each partition have been entered.
    entered: BTreeMap<PartitionId, usize>,
    /// [`Local::writes`] when it was last complete.
    complete_at: Option<u32>,
    /// Its memory, as `transaction_memory` counts it.
    bytes: usize,
}

/// The memory of an entry in a [`PendingIndex`], beyond its bytes.
const PENDING_ENTRY_BYTES: usize = 64;

impl PendingIndex {
    /// Notes that an undo has left so many pending versions in a partition.
    pub fn rewind(&mut self, partition: PartitionId, writes: usize) {
        self.entered.entry(partition).and_modify(|entered| *entered = writes.min(*entered));
        self.complete_at = None;
    }
}

/// The entry of the row that an image puts into the table.
pub(super) fn entry_of(schema: &Schema, index: &Index, image: &Image<'_>) -> Option<Vec<u8>> {
    let (_, body) = image.row.filter(|_| image.table == schema.id)?;
    let row = RowRef::new(schema, image.schema_version.into(), image.key, body).ok()?;
    let mut entry = Vec::new();
    encode_entry(schema, index, &row, &mut entry).ok().map(|()| entry)
}

/// A pending version in a [`PendingIndex`].
pub(super) struct PendingEntry<'a> {
    pub entry: &'a [u8],
    pub partition: PartitionId,
    pub image: Image<'a>,
    lock: LockId,
}

impl Local {
    #[inline]
    pub(super) fn pending_index_bytes(&self) -> usize {
        self.extra.as_ref().map_or(0, |extra| extra.pending_indexes.values().map(|index| index.bytes).sum())
    }

    /// The pending versions in a range.
    pub(super) fn pending_in<'a>(
        &'a self,
        index: IndexId,
        range: &'a EntryRange,
    ) -> impl DoubleEndedIterator<Item = PendingEntry<'a>> {
        let pending = self.extra.as_ref().and_then(|extra| extra.pending_indexes.get(&index));
        let entries = pending.filter(|_| !range.is_empty()).into_iter().flat_map(|pending| {
            let end = range.to.clone().map_or(Bound::Unbounded, |to| Bound::Excluded((to, 0)));
            pending.entries.range((Bound::Included((range.from.clone(), 0)), end))
        });
        entries.filter_map(|((entry, position), &partition)| {
            let here = self.partitions.get(partition)?;
            let write = here.writes.get(*position as usize)?;
            let image = here.image(write);
            entry.ends_with(image.key).then_some(PendingEntry { entry, partition, image, lock: write.lock })
        })
    }
}

impl Worker {
    /// Runs a search, which has this position in its request. The error says whether the transaction can go on.
    #[inline(never)]
    pub(in crate::worker) fn search_children(
        &mut self,
        (slot, position): (u32, u16),
        schema: &Schema,
        operation: &OperationRef<'_>,
    ) -> Result<Progress, (bool, Error)> {
        let parse = || {
            let range = LockedRange::of(operation)?.of_index.ok_or(Malformed("search: no index"))?;
            let mut reader = Reader::new(operation.key, "search");
            let limit = reader.u16()?;
            let write = (!reader.is_empty()).then(|| OperationRef::parse(&mut reader)).transpose()?;
            if write.is_some_and(|write| write.table != schema.id || !write.writes()) {
                return Err(Malformed("search: invalid write"));
            }
            Ok((range, limit, write))
        };
        let (range, limit, write) = parse().map_err(|malformed| (true, malformed.into()))?;
        let found =
            self.participant.find_children(&mut self.cx, &mut self.write_sets, slot, schema, range, limit)?;
        let mut found = match found {
            Ok(found) => found,
            Err(wait) => return Ok(Progress::Waits(wait)),
        };
        if let Some(write) = write {
            found.is_written = self
                .write_children((slot, position), schema, write, &mut found)
                .map_err(|error| (false, error))?;
        }
        let results = self.participant.results_mut(slot);
        results.put_u16(position);
        put_block_with(results, |out| found.encode(out));
        Ok(Progress::Done)
    }

    /// Tries a write on each candidate, and returns whether all have succeeded or are no children. It stops at a lock or a failure,
    /// which the coordinator then meets in the order of the keys. An error ends the transaction.
    fn write_children(
        &mut self,
        (slot, position): (u32, u16),
        schema: &Schema,
        mut write: OperationRef<'_>,
        found: &mut Found,
    ) -> Result<bool, Error> {
        let local = self.participant.locals.get(slot).expect("it runs");
        let locks = local.extra.as_ref().map_or(0, |extra| extra.steps.len());
        if found.next.is_some()
            || locks + found.keys.len() > WRITTEN_LOCKS_MAX
            || !local.statement.as_ref().expect("it runs").tentative
            || self.cx.store.is_disk_table(schema.id)
        {
            return Ok(false);
        }
        let (binding, start) = (Binding::take(&mut write), self.cx.pacing.start());
        for key in &found.keys {
            if self.cx.pacing.is_over(start) {
                return Ok(false);
            }
            self.cx.pacing.charge(ROW_WORK);
            let hash = distribution_hash(schema, key)?;
            let partition = hash.partition(self.cx.config.partitions);
            self.participant.locals.get_mut(slot).expect("it runs").count_operation(partition);
            found.tried.push(partition);
            let frame = self.participant.results_mut(slot).len();
            let progress = self.run_operation(slot, position, &OperationRef { hash, key, ..write }, binding);
            let local = self.participant.locals.get_mut(slot).expect("it runs");
            let statement = local.statement.as_mut().expect("it runs");
            let result = statement.results.get(frame + RESULT_FRAME..).unwrap_or_default();
            let code = ResultRef::parse(&mut Reader::new(result, "result")).map(|result| result.head.code);
            statement.results.truncate(frame);
            statement.has_new_lock = false;
            match (progress, code) {
                (
                    Ok(Progress::Done),
                    Ok(ResultCode::Ok | ResultCode::NotFound | ResultCode::ConditionFalse),
                ) => {}
                (Ok(Progress::Waits(wait)), _) => unreachable!("a tentative write waits for {wait:?}"),
                (Err((false, error)), _) => return Err(error),
                _ => return Ok(false),
            }
        }
        Ok(!found.keys.is_empty())
    }
}

impl ParticipantState {
    /// The candidates in a range of an index, or what their search has to wait for.
    fn find_children(
        &mut self,
        cx: &mut Context,
        write_sets: &mut WriteSets,
        slot: u32,
        schema: &Schema,
        (id, range): (IndexId, EntryRange),
        limit: u16,
    ) -> Result<Result<Found, Wait>, (bool, Error)> {
        if !cx.partitions.serves_all(cx.own) {
            let text = format!("node {} is taking over partitions", cx.own.node);
            return Err((false, Error::new(ErrorCode::NotServing, text)));
        }
        let Some(index) = schema.index(id).filter(|_| cx.store.index_reader(schema.id, id).is_some()) else {
            let text = format!("index number {id} of table `{}` is not available on this node", schema.name);
            return Err((true, Error::new(ErrorCode::StaleSchema, text)));
        };
        let is_writer = |(writer, local): &(u32, &Local)| {
            (*writer == slot || local.extra.as_ref().is_some_and(|extra| extra.spans_views))
                && !local.has_ended
                && local.writes > 0
                && local.tables.contains(&schema.id)
        };
        let writers: Vec<u32> = self.locals.iter().filter(is_writer).map(|(slot, _)| slot).collect();
        let start = cx.pacing.start();
        if !writers.iter().all(|&writer| self.index_pending(cx, writer, schema, index, start)) {
            return Ok(Err(Wait::Turn));
        }
        cx.pacing.charge((self.locals.len() + write_sets.len()) as u64);
        let blockers = self.putting_into(
            cx,
            write_sets,
            writers.into_iter().filter(|writer| *writer != slot),
            schema,
            index,
            &range,
        );
        #[cfg(feature = "mutations")]
        let blockers =
            if cx.mutated(crate::mutation::Mutation::SearchPastWriters) { Vec::new() } else { blockers };
        if !blockers.is_empty() {
            return Ok(Err(self.await_end(cx, write_sets, slot, blockers)));
        }
        Ok(Ok(self.candidates(cx, slot, schema, id, range, limit.into())))
    }

    /// Brings a transaction's [`PendingIndex`] up to date. Returns false if the slice that began at `start` ends first.
    pub(super) fn index_pending(
        &mut self,
        cx: &mut Context,
        slot: u32,
        schema: &Schema,
        index: &Index,
        start: u64,
    ) -> bool {
        let local = self.locals.get_mut(slot).expect("it has written");
        let pending = local.extra.get_or_insert_default().pending_indexes.entry(index.id).or_default();
        if pending.complete_at == Some(local.writes) {
            return true;
        }
        for here in local.partitions.iter().filter(|here| !here.writes.is_empty()) {
            let entered = pending.entered.entry(here.partition).or_default();
            while let Some(write) = here.writes.get(*entered) {
                if cx.pacing.is_over(start) {
                    return false;
                }
                let entry = entry_of(schema, index, &here.image(write));
                cx.pacing.charge(if entry.is_some() { ROW_WORK } else { 1 });
                if let Some(entry) = entry {
                    let bytes = PENDING_ENTRY_BYTES + entry.len();
                    if pending.entries.insert((entry, *entered as u32), here.partition).is_none() {
                        pending.bytes += bytes;
                        self.pending_index_bytes += bytes;
                    }
                }
                *entered += 1;
            }
        }
        cx.pacing.charge(local.partitions.iter().len() as u64);
        pending.complete_at = Some(local.writes);
        true
    }

    /// The undecided writes that put a row into the range: those of these open transactions, and of any prepared one.
    fn putting_into(
        &self,
        cx: &mut Context,
        write_sets: &WriteSets,
        open: impl Iterator<Item = u32>,
        schema: &Schema,
        index: &Index,
        range: &EntryRange,
    ) -> Vec<Blocker> {
        let blocker =
            |slot| Some(Blocker::Lock(self.locals.get(slot)?.pending_in(index.id, range).next()?.lock, slot));
        let mut blockers: Vec<Blocker> = open.filter_map(blocker).collect();
        blockers.extend(prepared_putting(cx, write_sets, schema, index, |entry| range.contains(entry)));
        blockers
    }

    fn candidates(
        &self,
        cx: &mut Context,
        slot: u32,
        schema: &Schema,
        index: IndexId,
        range: EntryRange,
        limit: usize,
    ) -> Found {
        let local = self.locals.get(slot).expect("it runs");
        let free = REQUEST_BYTES.saturating_sub(local.statement.as_ref().expect("it runs").results.len());
        let (mut found, mut work) = (Found::default(), 0);
        // The committed and the pending rows each get the whole allowance, so that both advance.
        let mut visit = |(rows, bytes): &mut (usize, usize), entry: &[u8], key: Option<&[u8]>| {
            if found.next.as_ref().is_some_and(|next| **next <= *entry) {
                return false;
            }
            if *rows >= limit || *bytes >= free {
                found.next = Some(entry.to_vec());
                return false;
            }
            (*rows, *bytes, work) =
                (*rows + 1, *bytes + size_of::<u32>() + key.map_or(0, <[u8]>::len), work + LOCK_WORK);
            found.keys.extend(key.map(<[u8]>::to_vec));
            true
        };
        let (mut committed, mut pending) = ((0, 0), (0, 0));
        let mut reader = cx.store.index_reader(schema.id, index).expect("the caller has checked");
        reader.visit(&range.from, range.to.as_deref(), |entry, partition, row| {
            visit(&mut committed, entry, cx.partitions.serves(partition).then(|| row.key()))
        });
        let own = local.pending_in(index, &range);
        #[cfg(feature = "mutations")]
        let own = own.filter(|_| cx.mutation != Some(crate::mutation::Mutation::ForgetOwnChildren));
        { own }.all(|row| visit(&mut pending, row.entry, Some(row.image.key)));
        cx.pacing.charge(work);
        found
    }
}

/// A prepared write set that may put a row at one of these entries.
pub(super) fn prepared_putting(
    cx: &mut Context,
    write_sets: &WriteSets,
    schema: &Schema,
    index: &Index,
    is_wanted: impl Fn(&[u8]) -> bool,
) -> Option<Blocker> {
    let mut examined = 0;
    let prepared = write_sets.iter().find(|(_, write_set)| {
        let is_in_range = |image| entry_of(schema, index, &image).is_some_and(|entry| is_wanted(&entry));
        if !cx.partitions.serves(write_set.header.partition) || !write_set.may_write(schema.id) {
            return false;
        }
        examined += write_set.header.images;
        examined > IMAGES_EXAMINED_MAX
            || write_set.applying().is_some()
            || write_set.images().any(is_in_range)
    });
    cx.pacing.charge(u64::from(examined.min(IMAGES_EXAMINED_MAX)) * LOCK_WORK);
    prepared.map(|(number, _)| Blocker::WriteSet(number))
}
