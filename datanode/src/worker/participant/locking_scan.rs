//! Steps of index scans that also report locked and uncommitted rows, for a transaction that is about to lock what it finds.
//! See `docs/internals/transactions.md`.

use std::collections::BTreeMap;

use twofold_proto::{
    catalog::{Index, schema::Schema},
    ids::{PartitionId, TableId, TransactionId},
    limits::{ENTRY_BYTES_MAX, SCAN_BATCH_BYTES},
    link::links::LinkId,
    message::{Image, TABLE_LOCK_TIMESTAMP},
    operation::{
        BodyRef, OperationKind, Projection,
        evaluate::{CurrentRow, append_scanned},
        locking_scan::{Candidate, Claim, Contended, LockingProgram},
        result::{Refusal, ResultCode},
    },
    partition_set::PartitionSet,
    row::{
        RowRef,
        index::{EntryRange, encode_entry},
        key::distribution_hash,
    },
    wire::{Reader, Writer, put_block_with},
};
use twofold_storage::{
    fragment::row_tag,
    lock::{LockKey, Mode},
    range_lock::{RangeLock, Rows},
    store::RangeStep,
};

use super::{ParticipantState, local::Local};
use crate::worker::{
    context::{Context, LOCK_WORK},
    replica::{Partitions, WriteSets},
};

/// A step waits for the prepared write sets of its table if they have more images than this.
const IMAGES_EXAMINED_MAX: u32 = 8192;
/// A step tests its rows against this many range locks. The others show only when a row is locked.
const RANGES_EXAMINED_MAX: usize = 16;
/// The most pending versions of one transaction that a step returns.
const PENDING_MAX: usize = 1024;
/// A candidate whose versions are larger than this is returned without them.
const VERSIONS_BYTES_MAX: usize = 1024;

/// The locked rows that a step has met.
struct Claims<'a> {
    schema: &'a Schema,
    index: &'a Index,
    schema_version: u32,
    /// What to return of each version.
    body: BodyRef<'a>,
    /// Whether the step returns a [`Claim::Unmatched`] row.
    reports_unmatched: bool,
    by_entry: BTreeMap<Vec<u8>, Claimed>,
}

struct Claimed {
    claim: Claim,
    key: Vec<u8>,
    /// `None` once they are too large.
    versions: Option<Vec<Vec<u8>>>,
}

impl Claims<'_> {
    /// Adds a version of a row, if its entry is in the range.
    fn add(&mut self, claim: Claim, row: &CurrentRow<'_>, range: &EntryRange) {
        let mut entry = Vec::new();
        if encode_entry(self.schema, self.index, &row.row, &mut entry).is_err() || !range.contains(&entry) {
            return;
        }
        let new = || Claimed { claim, key: row.row.key().to_vec(), versions: Some(Vec::new()) };
        let claimed = self.by_entry.entry(entry).or_insert_with(new);
        let is_needed = claim != Claim::Busy || self.reports_unmatched;
        let Some(versions) = claimed.versions.as_mut().filter(|_| is_needed) else { return };
        let mut version = Vec::new();
        let is_encoded = append_scanned(row, self.schema_version, &self.body, &mut version).is_ok();
        if !versions.contains(&version) {
            versions.push(version);
        }
        if !is_encoded || versions.iter().map(Vec::len).sum::<usize>() > VERSIONS_BYTES_MAX {
            claimed.versions = None;
        }
    }

    /// Likewise for the row that an image puts into the table.
    fn add_image(&mut self, claim: Claim, image: &Image<'_>, range: &EntryRange) {
        let (schema, schema_version) = (self.schema, image.schema_version.into());
        if let Some((expiry, body)) = image.row.filter(|_| image.table == schema.id)
            && let Ok(row) = RowRef::new(schema, schema_version, image.key, body)
        {
            self.add(claim, &CurrentRow { row, schema_version, version: Default::default(), expiry }, range);
        }
    }
}

/// The part of a step's range that precedes `rest`.
fn covered(step: &RangeStep<'_>, rest: Option<&EntryRange>) -> EntryRange {
    let EntryRange { from, to } = step.range.clone();
    match rest {
        None => EntryRange { from, to },
        Some(rest) if step.descending => EntryRange { from: rest.to.clone().unwrap_or_default(), to },
        Some(rest) => EntryRange { from, to: Some(rest.from.clone()) },
    }
}

impl ParticipantState {
    /// Like `Store::scan_range_as_of`, but each result is a [`Candidate`].
    pub fn scan_candidates(
        &mut self,
        cx: &mut Context,
        write_sets: &WriteSets,
        (client, schema): (LinkId, &Schema),
        (step, program): (&RangeStep<'_>, &LockingProgram<'_>),
        is_read: impl Fn(&Partitions, PartitionId) -> bool,
        out: &mut Vec<u8>,
    ) -> Result<(Option<EntryRange>, u32), Option<Refusal>> {
        let index = schema.index(step.index).ok_or(None)?;
        let malformed = |_| Some(Refusal::from(ResultCode::Malformed));
        if BodyRef::parse(OperationKind::Read, program.body).map_err(malformed)?.aggregates.is_some() {
            return Err(Some(ResultCode::Malformed.into()));
        }
        let id = TransactionId { session: cx.session(client), number: program.transaction };
        let own = self.local_ids.get(&id).copied();
        let claim_of = |slot| if Some(slot) == own { Claim::Own } else { Claim::Pending };
        let is_reported = |slot| match claim_of(slot) {
            Claim::Own => program.includes_own,
            _ => program.contended == Contended::AllVersions,
        };
        let is_writer = |local: &Local| {
            local.writes > 0
                && local.tables.contains(&schema.id)
                && local
                    .partitions
                    .iter()
                    .any(|here| !here.writes.is_empty() && is_read(&cx.partitions, here.partition))
        };
        let writers = self.locals.iter().filter(|(slot, local)| is_reported(*slot) && is_writer(local));
        let writers: Vec<u32> = writers.map(|(slot, _)| slot).collect();
        if !self.index_writers(cx, &writers, schema, index) {
            // The client asks again. The rest of a descending step needs an end.
            let end = || step.descending.then(|| vec![u8::MAX; ENTRY_BYTES_MAX + 1]);
            return Ok((
                Some(EntryRange { to: step.range.to.clone().or_else(end), ..step.range.clone() }),
                0,
            ));
        }

        // Finding a row's lock takes a hash of its key, which most rows are spared.
        let mut locked = PartitionSet::default();
        for (_, local) in self.locals.iter().filter(|(slot, _)| Some(*slot) != own || program.includes_own) {
            local.partitions.iter().for_each(|here| locked.insert(here.partition));
        }
        let scanned = Rows { partition: None, of_index: Some((index.id, step.range.clone())) };
        let bars_writes = |lock: &&RangeLock| {
            program.is_exclusive
                && Some(lock.owner) != own
                && lock.age.0 != TABLE_LOCK_TIMESTAMP
                && self.locals.get(lock.owner).is_some_and(|local| !local.prepared)
        };
        let ranges: Vec<_> = self
            .ranges
            .held_among(schema.id, &scanned)
            .filter(bars_writes)
            .take(RANGES_EXAMINED_MAX)
            .collect();
        let body = BodyRef { before: Projection::Columns(program.indexed), ..BodyRef::default() };
        let mut claims = Claims {
            schema,
            index,
            schema_version: step.schema_version,
            body,
            reports_unmatched: program.contended == Contended::AllVersions && index.columns.is_empty(),
            by_entry: BTreeMap::new(),
        };
        let (mode, mut committed) =
            (if program.is_exclusive { Mode::Exclusive } else { Mode::Shared }, Vec::new());
        let (mut rest, _) = cx.store.scan_range_where(
            schema,
            &RangeStep { program: program.body, ..*step },
            |partition, row| {
                if !is_read(&cx.partitions, partition) {
                    return false;
                }
                let by_key = || {
                    let hash =
                        locked.contains(partition).then(|| distribution_hash(schema, row.key()))?.ok()?;
                    let (tag, owner) = (row_tag(schema, &hash, row.key()), own.unwrap_or(u32::MAX));
                    let key = LockKey { table: schema.id, partition, tag, key: row.key() };
                    match self.locks.exclusive(self.locks.find(&key)?) {
                        Some((holder, _)) if is_reported(holder) => Some(claim_of(holder)),
                        _ if self.locks.peek(&key, owner, mode).0 || self.locks.is_ending(&key, owner) => {
                            None
                        }
                        _ => Some(Claim::Busy),
                    }
                };
                let by_range = || {
                    let mut skeleton = Vec::new();
                    let row = CurrentRow::stored(schema, row.indexed(&mut skeleton)).row;
                    let lock = ranges.iter().find(|lock| lock.rows.have(schema, partition, &row))?;
                    Some(if lock.is_for_update() && is_reported(lock.owner) {
                        Claim::Pending
                    } else {
                        Claim::Busy
                    })
                };
                let claim = match by_key().or_else(|| (!ranges.is_empty()).then(by_range)?) {
                    None => return true,
                    Some(Claim::Busy) if program.contended == Contended::Omitted => return false,
                    Some(claim) => claim,
                };
                claims.add(claim, &CurrentRow::stored(schema, row.indexed(&mut Vec::new())), step.range);
                claim == Claim::Busy
            },
            cx.time,
            &mut committed,
        )?;

        let (mut range, mut examined) = (covered(step, rest.as_ref()), 0);
        for &slot in &writers {
            let local = self.locals.get(slot).expect("just listed");
            let bounds = range.clone();
            let mut pending =
                local.pending_in(index.id, &bounds).filter(|row| is_read(&cx.partitions, row.partition));
            let (mut taken, mut first) = (0, None);
            while let Some(row) = if step.descending { pending.next_back() } else { pending.next() } {
                // The versions of one entry stay together, so that the step advances.
                if taken >= PENDING_MAX.min(step.limit.rows as usize)
                    && *first.get_or_insert(row.entry) != row.entry
                {
                    rest = Some(step.range.rest(row.entry.to_vec(), step.descending));
                    range = covered(step, rest.as_ref());
                    break;
                }
                claims.add_image(claim_of(slot), &row.image, &range);
                taken += 1;
            }
            examined += taken;
        }
        if program.contended == Contended::AllVersions {
            for (_, write_set) in write_sets.iter() {
                if write_set.may_write(schema.id) && is_read(&cx.partitions, write_set.header.partition) {
                    write_set.images().for_each(|image| claims.add_image(Claim::Pending, &image, &range));
                    examined += write_set.header.images as usize;
                }
            }
        }
        cx.pacing.charge(examined as u64 * LOCK_WORK + (self.locals.len() + write_sets.len()) as u64);
        let (count, omitted) = merge(&claims, &committed, &range, step.descending, out);
        Ok((omitted.map(|entry| step.range.rest(entry, step.descending)).or(rest), count))
    }

    /// Indexes the pending versions of these transactions. Returns false if this event-loop iteration has no time left for it.
    fn index_writers(&mut self, cx: &mut Context, writers: &[u32], schema: &Schema, index: &Index) -> bool {
        loop {
            let start = cx.pacing.start();
            if writers.iter().all(|&writer| self.index_pending(cx, writer, schema, index, start)) {
                return true;
            }
            if cx.pacing.is_spent() {
                return false;
            }
        }
    }
}

/// Appends the candidates in a range, given the rows of an ordinary step. Returns their number, and the first entry that did not fit.
fn merge(
    claims: &Claims<'_>,
    committed: &[u8],
    range: &EntryRange,
    descending: bool,
    out: &mut Vec<u8>,
) -> (u32, Option<Vec<u8>>) {
    let mut candidates = Vec::new();
    let mut unmatched = BTreeMap::new();
    for (entry, Claimed { claim, key, versions }) in &claims.by_entry {
        let versions = || versions.iter().flatten().map(Vec::as_slice).collect();
        if *claim != Claim::Busy {
            candidates.push(Candidate { claim: *claim, entry, key, versions: versions() });
        } else if claims.reports_unmatched {
            unmatched
                .insert(&entry[..], Candidate { claim: Claim::Unmatched, entry, key, versions: versions() });
        }
    }
    let mut reader = Reader::new(committed, "rows");
    while let (Ok(entry), Ok(result)) = (reader.block(), reader.block()) {
        let (claim, key) =
            claims.by_entry.get(entry).map_or((Claim::Free, &[][..]), |row| (row.claim, &row.key[..]));
        if matches!(claim, Claim::Free | Claim::Busy) {
            candidates.push(Candidate { claim, entry, key, versions: vec![result] });
        }
        unmatched.remove(entry);
    }
    candidates
        .extend(if descending { unmatched.pop_last() } else { unmatched.pop_first() }.map(|(_, row)| row));
    candidates.retain(|candidate| range.contains(candidate.entry));
    candidates.sort_by(|a, b| if descending { b.entry.cmp(a.entry) } else { a.entry.cmp(b.entry) });
    for (count, candidate) in candidates.iter().enumerate() {
        if out.len() >= 2 * SCAN_BATCH_BYTES {
            return (count as u32, Some(candidate.entry.to_vec()));
        }
        out.put_block(candidate.entry);
        put_block_with(out, |out| candidate.encode(out));
    }
    (candidates.len() as u32, None)
}

/// The write sets that a step must wait for, because they are too large to examine.
pub(in crate::worker) fn unexaminable(
    cx: &Context,
    write_sets: &WriteSets,
    table: TableId,
    program: &[u8],
) -> Vec<u32> {
    if LockingProgram::parse(program).is_none_or(|program| program.contended != Contended::AllVersions) {
        return Vec::new();
    }
    let prepared = || {
        let all = write_sets.iter();
        all.filter(|(_, write_set)| {
            write_set.may_write(table) && cx.partitions.serves(write_set.header.partition)
        })
    };
    let is_large = prepared().map(|(_, write_set)| u64::from(write_set.header.images)).sum::<u64>()
        > IMAGES_EXAMINED_MAX.into();
    let awaited = prepared().filter(|(_, write_set)| is_large || write_set.applying().is_some());
    awaited.map(|(slot, _)| slot).collect()
}
