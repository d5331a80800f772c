//! Locks the rows of an index range in the index's order. See `docs/reference/sql-transactions.md`.
//!
//! Rows are locked in batches, but the result is that of a cursor which locks one row before it looks for the next. After each
//! batch, the range is scanned again from the batch's first row. A locked row is returned once that scan has reached it without
//! meeting a row that is not locked.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use twofold_cluster_client::{request::Results, scan::Ranges};
use twofold_expr::{
    batch::Batch, budget::Kept, error::SqlError, expression::tree::Expr, program::tree::KeyFilter,
    value::Datum,
};
use twofold_proto::{
    catalog::Index,
    error::Error,
    ids::{PartitionId, Version},
    message::WhenLocked,
    operation::{
        BodyRef, LockMode, Projection,
        locking_scan::{self, Claim, Contended, LockingProgram},
        metadata_lock::Intent,
        result::{ResultCode, ResultRef},
    },
    row::index::{EntryRange, truncation},
    wire::Reader as Bytes,
};
use twofold_sql_bind::table::rows;
use twofold_sql_plan::{operators::Scan, range::is_indexed};

use super::{
    Env, Flow, Halt, IndexScan, Replies, Sink,
    isolation::{ReadMode, is_dismissal, is_index_condition},
    range_locks::{self, AwaitedRow, ROW_WAITS_MAX},
    read::{KEY_OVERHEAD, Path, Reader, decode, entry_start, may_pass, union_of},
    transaction::{LARGE_REQUEST_ROWS, WriteWait},
};

/// The most rows of a step: a batch to confirm, and the next one to lock.
const STEP_ROWS_MAX: u64 = 2 * LARGE_REQUEST_ROWS as u64;
/// The rows that a step asks for beyond those that a LIMIT needs, because other transactions may lock some first.
const SPARE_ROWS: u64 = 16;
/// How often the end of a range may recede before the scan ignores later rows. Steady inserts would otherwise keep it running.
const CHASES_MAX: u32 = 16;
/// SKIP LOCKED scans again once it has lost rows of this many batches. It would otherwise trail its rivals through rows that they have taken.
const LOSSES_MAX: u32 = 3;
/// How often a range lock is extended by just the rows that are missing. It then grows faster, and after twice as many extensions
/// covers the whole range.
const EXACT_EXTENSIONS: u32 = 8;

/// An index entry whose row is worth locking.
struct Candidate {
    entry: Vec<u8>,
    key: Vec<u8>,
    claim: Claim,
    /// Its committed row, if that can be returned without a lock on its key.
    row: Option<Vec<Datum>>,
    /// Set if its row is free, and the scan [writes](super::range_write) such rows.
    version: Option<Version>,
}

impl Candidate {
    fn is_contended(&self) -> bool {
        matches!(self.claim, Claim::Busy | Claim::Pending | Claim::Unmatched)
    }
}

/// A row that is locked and passes the filter, but has not been returned.
struct Held {
    row: Vec<Datum>,
    /// The start of its entry, unless the index is truncated.
    place: Option<Vec<u8>>,
    /// Whether the transaction had locked it before this scan.
    is_own: bool,
}

impl Held {
    fn may_be_at(&self, entry: &[u8]) -> bool {
        self.place.as_ref().is_none_or(|place| entry.starts_with(place))
    }
}

/// How far the next range lock of a scan should reach.
#[derive(Default)]
struct Survey {
    /// The entry at which the consumer will probably have enough.
    last: Option<Vec<u8>>,
    /// The row that the scan must wait for before it gets that far.
    contended: Option<Candidate>,
    /// Whether the row that it has last waited for is among the needed ones.
    has_awaited: bool,
}

/// A running scan.
struct Cursor<'e> {
    reader: Reader<'e>,
    index: &'e Index,
    descending: bool,
    program: Vec<u8>,
    /// The columns that a step returns of committed rows, and of the versions of locked ones.
    columns: Vec<u16>,
    indexed: Vec<u16>,
    /// The tests that a version of a locked row must pass to be waited for. They read only `indexed`.
    index_conditions: Vec<Expr>,
    index_filters: Vec<KeyFilter>,
    /// Whether rows can appear between a step and its locks, and must be found.
    rescans: bool,
    held: BTreeMap<Vec<u8>, Held>,
    /// The keys of locked rows that have left the entry where they were found, and have not been met again.
    strays: BTreeSet<Vec<u8>>,
    /// The keys that were returned, if a row can appear at several entries that cannot be told apart.
    returned: Option<BTreeSet<Vec<u8>>>,
    /// The keys that were returned from entries which the scan reads again.
    passed: BTreeSet<Vec<u8>>,
    memory: Kept,
    /// The most rows of a request for locks.
    batch_rows: usize,
    /// Whether the range that it walks is the last part of the scan.
    is_in_last_range: bool,
}

/// The table's columns that these tests of a scan's rows read.
fn columns_of(scan: &Scan, conditions: &[Expr], filters: &[KeyFilter]) -> Vec<u16> {
    let mut columns = Vec::new();
    for expr in conditions.iter().chain(filters.iter().flat_map(|filter| &filter.values)) {
        expr.each_column(&mut |at| columns.push(scan.read[at]));
    }
    union_of(&[&columns])
}

/// Runs a scan of the index at this position, which is the primary key's for [`Path::Table`].
pub(super) async fn run<'e>(
    reader: Reader<'e>,
    (path, index): (Path, usize),
    contended: Contended,
    env: &mut Env<'e>,
    sink: &mut dyn Sink<'e>,
) -> Flow {
    let scan = reader.scan;
    let (mut ranges, descending) = match path {
        Path::Ranges { ranges, descending, .. } => (ranges, descending),
        _ => (vec![(EntryRange::default(), None)], false),
    };
    let place = (scan.table.schema.indexes[index].id, &ranges[..]);
    if env.range_write.is_some() && Box::pin(env.write_at_workers(&reader, place, contended)).await? {
        return Ok(());
    }
    if descending {
        ranges.reverse();
    }
    let mut cursor = Cursor::new(reader, &scan.table.schema.indexes[index], descending, contended, env);
    for (later, (range, partition)) in (0..ranges.len()).rev().zip(ranges) {
        match env.range_lock(scan) {
            LockMode::None => {
                cursor.is_in_last_range = later == 0;
                cursor.walk(range, partition, env, sink).await?
            }
            _ => Box::pin(cursor.walk_prefixes(range, partition, env, sink)).await?,
        }
    }
    // These rows have moved behind the cursor, so only an unsorted scan can still return them.
    cursor.forget_held(&[])?;
    let strays: Vec<Vec<u8>> = cursor.strays.into_iter().filter(|_| !cursor.reader.sorted).collect();
    cursor.reader.by_keys(&strays, None, env, sink).await
}

impl<'e> Cursor<'e> {
    fn new(
        reader: Reader<'e>,
        index: &'e Index,
        descending: bool,
        contended: Contended,
        env: &Env<'e>,
    ) -> Cursor<'e> {
        let (scan, schema) = (reader.scan, &reader.scan.table.schema);
        let index_conditions: Vec<Expr> = (scan.conditions.iter())
            .filter(|condition| is_index_condition(scan, condition, |column| is_indexed(schema, column)))
            .cloned()
            .collect();
        let is_index_filter = |filter: &&KeyFilter| {
            columns_of(scan, &filter.values, &[]).into_iter().all(|column| is_indexed(schema, column))
        };
        let index_filters: Vec<KeyFilter> =
            reader.key_filters.iter().filter(is_index_filter).cloned().collect();
        let indexed = columns_of(scan, &index_conditions, &index_filters);
        let tested = columns_of(scan, reader.residual(), &reader.key_filters);
        let columns = union_of(&[if reader.locks { &tested } else { &scan.read }, &schema.primary_key]);
        let includes_own = env.may_have_written(schema.id);
        let as_list =
            |columns: &[u16]| columns.iter().flat_map(|column| column.to_le_bytes()).collect::<Vec<u8>>();
        let (returned, mut body) = (as_list(&columns), Vec::new());
        BodyRef {
            conditions: reader.conditions.filter(),
            before: Projection::Columns(&returned),
            version: env.range_write.is_some() && scan.returns_key() && reader.is_exact(),
            ..BodyRef::default()
        }
        .encode(&mut body);
        let program = LockingProgram {
            transaction: env.backend.transaction_handle().unwrap_or_default(),
            is_exclusive: reader.mode.lock == LockMode::Exclusive,
            includes_own,
            contended,
            indexed: &as_list(&indexed),
            body: &body,
        }
        .to_bytes();
        Cursor {
            index,
            descending,
            program,
            columns,
            indexed,
            index_conditions,
            index_filters,
            rescans: contended != Contended::Omitted && env.range_lock(scan) == LockMode::None,
            held: BTreeMap::new(),
            strays: BTreeSet::new(),
            passed: BTreeSet::new(),
            returned: (includes_own && truncation(schema, index).is_some()).then(BTreeSet::new),
            memory: env.context.keep(),
            batch_rows: LARGE_REQUEST_ROWS,
            is_in_last_range: false,
            reader,
        }
    }

    fn ranges(&self, range: EntryRange, partition: Option<PartitionId>) -> Ranges {
        Ranges { index: self.index.id, ranges: vec![range], descending: self.descending, partition }
    }

    fn steps(&self, range: &EntryRange, partition: Option<PartitionId>, env: &mut Env<'e>) -> Steps {
        let (schema, ranges) = (self.reader.scan.table.schema.clone(), self.ranges(range.clone(), partition));
        let replies =
            env.backend.scan(IndexScan { schema, program: self.program.clone(), ranges: Some(ranges) });
        let rows = self.reader.rows.map_or(STEP_ROWS_MAX, |rows| 2 * rows.min(STEP_ROWS_MAX) + SPARE_ROWS);
        Steps { replies, rows }
    }

    /// The part of a range up to and including an entry.
    fn through(&self, range: &EntryRange, entry: &[u8]) -> EntryRange {
        range.rest(entry.to_vec(), !self.descending)
    }

    /// Locks ever longer prefixes of a range against phantoms, and returns their rows, until the consumer has enough. A prefix
    /// ends before a row that the scan must wait for, so that it does not block writes to the rest meanwhile.
    async fn walk_prefixes(
        &mut self,
        range: EntryRange,
        partition: Option<PartitionId>,
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        let (scan, mut rest, mut awaited) = (self.reader.scan, range.clone(), None::<AwaitedRow>);
        for extension in 0.. {
            let Survey { last, contended, has_awaited } =
                self.survey((&rest, partition), extension, awaited.as_ref(), env).await?;
            let (prefix, next) = match (&contended, last) {
                // This will probably fail, and should then leave no locks behind.
                (Some(row), _) if scan.when_locked == WhenLocked::Fail => {
                    awaited = AwaitedRow::lock(scan, row.key.clone(), env).await?;
                    continue;
                }
                (Some(Candidate { entry, .. }), _) => {
                    (range.after(entry, !self.descending), Some(rest.rest(entry.clone(), self.descending)))
                }
                (None, Some(last)) => (self.through(&range, &last), Some(rest.after(&last, self.descending))),
                (None, None) => (range.clone(), None),
            };
            let unread = match self.descending {
                true => EntryRange { from: prefix.from.clone(), to: rest.to },
                false => EntryRange { from: rest.from, to: prefix.to.clone() },
            };
            range_locks::lock(scan, &self.ranges(prefix, partition), env).await?;
            if let Some(awaited) = awaited.take().filter(|_| !has_awaited) {
                awaited.release(scan, env).await?;
            }
            self.walk(unread, partition, env, sink).await?;
            let Some(next) = next else { break };
            rest = next;
            if let Some(row) = contended {
                awaited = AwaitedRow::lock(scan, row.key, env).await?;
            }
        }
        Ok(())
    }

    /// Reads a range without locks, up to the entry at which the consumer will probably have enough or the scan has to wait.
    async fn survey(
        &self,
        (range, partition): (&EntryRange, Option<PartitionId>),
        extension: u32,
        awaited: Option<&AwaitedRow>,
        env: &mut Env<'e>,
    ) -> Result<Survey, SqlError> {
        let (mut survey, waits_singly) = (Survey::default(), extension < ROW_WAITS_MAX);
        let is_limited = self.reader.rows.is_some() && extension < 2 * EXACT_EXTENSIONS;
        if !(waits_singly || is_limited) || range.is_empty() {
            return Ok(survey);
        }
        let rows = self.reader.rows.unwrap_or(u64::MAX);
        let mut wanted = rows.max(1).saturating_mul(4u64.pow(extension.saturating_sub(EXACT_EXTENSIONS)));
        let mut steps = self.steps(range, partition, env);
        while let Some(results) = steps.next(env).await? {
            for candidate in self.candidates(&results, waits_singly, env).await? {
                let is_awaited = awaited.is_some_and(|awaited| awaited.key == candidate.key);
                if candidate.is_contended() && waits_singly && !is_awaited {
                    return Ok(Survey { contended: Some(candidate), ..survey });
                }
                survey.has_awaited |= is_awaited;
                wanted -= 1;
                if wanted == 0 {
                    return Ok(Survey { last: Some(candidate.entry), ..survey });
                }
            }
        }
        Ok(survey)
    }

    /// Locks and returns the rows of a range.
    async fn walk(
        &mut self,
        mut range: EntryRange,
        partition: Option<PartitionId>,
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        // What lay beyond the last entry when a step last reached the end.
        let (mut beyond, mut chases) = (range.clone(), 0);
        let skips = self.reader.mode.when_locked == WhenLocked::Skip;
        'scan: while !range.is_empty() {
            let (mut steps, mut losses, mut unmatched) = (self.steps(&range, partition, env), 0, None);
            while let Some(results) = steps.next(env).await? {
                let mut candidates = self.candidates(&results, false, env).await?;
                self.keep_first_unmatched(&mut candidates, &mut unmatched);
                if let Some(last) = candidates.back()
                    && steps.replies.is_finished()
                    && beyond.contains(&last.entry)
                {
                    (beyond, chases) = (beyond.after(&last.entry, self.descending), chases + 1);
                    if chases > CHASES_MAX {
                        range = self.through(&range, &last.entry);
                    }
                }
                loop {
                    let held = candidates.iter().take_while(|row| self.held.contains_key(&row.key)).count();
                    if let Some(entry) = self.emit(candidates.drain(..held), env, sink).await? {
                        range = range.after(&entry, self.descending);
                        continue 'scan;
                    }
                    if candidates.is_empty() {
                        break;
                    }
                    let count = self.batch_length(&candidates);
                    let is_end = steps.replies.is_finished() && count == candidates.len();
                    let written = self.write(&candidates.make_contiguous()[..count], is_end, env).await?;
                    if written > 0 {
                        candidates.drain(..written);
                        continue;
                    }
                    let count = match self.lock(&mut candidates.make_contiguous()[..count], env).await {
                        Err(error) if is_dismissal(&error) => {
                            range = range.rest(candidates[0].entry.clone(), self.descending);
                            continue 'scan;
                        }
                        locked => locked?,
                    };
                    if !self.rescans || candidates.iter().take(count).all(|row| row.claim == Claim::Own) {
                        let is_lost =
                            |row: &Candidate| row.claim != Claim::Own && !self.held.contains_key(&row.key);
                        losses += u32::from(skips && candidates.iter().take(count).any(is_lost));
                        let last = candidates[count - 1].entry.clone();
                        self.emit(candidates.drain(..count), env, sink).await?;
                        if losses < LOSSES_MAX {
                            continue;
                        }
                        range = range.after(&last, self.descending);
                        continue 'scan;
                    }
                    let entry = candidates[0].entry.clone();
                    let first = self.held.get(&candidates[0].key).filter(|held| held.may_be_at(&entry));
                    // A lone row needs no confirmation, which spares LIMIT 1 the second scan.
                    if first.is_none_or(|held| count == 1 && held.place.is_some()) {
                        self.emit(candidates.drain(..1), env, sink).await?;
                        range = range.after(&entry, self.descending);
                    } else {
                        range = range.rest(entry, self.descending);
                    }
                    continue 'scan;
                }
            }
            break;
        }
        Ok(())
    }

    /// Changes the first of these rows at once, if the statement allows that. Returns their number. `is_end` tells that the range
    /// has no later ones.
    async fn write(&self, batch: &[Candidate], is_end: bool, env: &mut Env<'e>) -> Result<usize, Halt> {
        let rows = batch.iter().map(|row| Some((&row.key[..], row.version?))).collect::<Option<Vec<_>>>();
        let Some(rows) = rows.filter(|_| self.held.is_empty() && self.strays.is_empty()) else {
            return Ok(0);
        };
        let is_whole = is_end && self.is_in_last_range && self.reader.returned == 0;
        Box::pin(env.write_free_rows(&rows, is_whole)).await
    }

    /// Removes the locked rows that do not match. If the scan has to wait anyway, it waits at the first of them, as InnoDB does, and
    /// so finds the rows that are inserted after that one meanwhile. `earlier` is such a row from a step that had no others.
    fn keep_first_unmatched(&self, candidates: &mut VecDeque<Candidate>, earlier: &mut Option<Candidate>) {
        if let Some(row) = earlier.take() {
            candidates.push_front(row);
        }
        let Some(at) = candidates.iter().position(|row| row.claim == Claim::Unmatched) else { return };
        let first = candidates.remove(at).expect("it was found");
        candidates.retain(|row| row.claim != Claim::Unmatched);
        let wanted = self.reader.rows.map_or(usize::MAX, |rows| usize::try_from(rows).unwrap_or(usize::MAX));
        let must_wait = |row: &Candidate| row.is_contended() && !self.held.contains_key(&row.key);
        if candidates.iter().take(wanted).skip(at).any(must_wait) {
            candidates.insert(at, first);
        } else if candidates.is_empty() {
            *earlier = Some(first);
        }
    }

    /// Decodes a step, without the rows that are not worth locking. A range lock waits for `all_pending` rows, whatever their values.
    async fn candidates(
        &self,
        results: &Results,
        all_pending: bool,
        env: &mut Env<'e>,
    ) -> Result<VecDeque<Candidate>, SqlError> {
        let (reader, mut candidates) = (&self.reader, VecDeque::with_capacity(results.len()));
        for result in results.iter() {
            let locking_scan::Candidate { claim, entry, key, versions } =
                locking_scan::Candidate::parse(result?).map_err(Error::from)?;
            let (mut key, mut row, mut seen) = (key.to_vec(), None, None);
            let mut is_wanted = false;
            if let (Claim::Free | Claim::Busy, [version]) = (claim, &versions[..]) {
                let head = ResultRef::parse(&mut Bytes::new(version, "row")).map_err(Error::from)?.head;
                if head.code == ResultCode::RowTooBig {
                    key = head.key.unwrap_or_default().to_vec();
                    is_wanted = !reader.locks || Box::pin(self.large_row_may_match(&key, env)).await?;
                } else if reader.locks && reader.is_exact() {
                    key = rows::key(&reader.scan.table, &self.columns, version)?;
                    (is_wanted, seen) = (true, head.version.filter(|_| claim == Claim::Free));
                } else {
                    key = rows::key(&reader.scan.table, &self.columns, version)?;
                    let values = self.spread(&self.columns, version)?;
                    is_wanted = may_pass(reader.residual(), &reader.key_filters, &values, &env.context);
                    row = Some(values).filter(|_| !reader.locks);
                }
            } else {
                for version in &versions {
                    let values = self.spread(&self.indexed, version)?;
                    is_wanted |= may_pass(&self.index_conditions, &self.index_filters, &values, &env.context);
                }
                is_wanted |= versions.is_empty() || all_pending && claim == Claim::Pending;
                is_wanted &= self.rescans || claim != Claim::Unmatched;
            }
            if is_wanted
                && !self.passed.contains(&key)
                && !self.returned.as_ref().is_some_and(|returned| returned.contains(&key))
            {
                candidates.push_back(Candidate { entry: entry.to_vec(), key, claim, row, version: seen });
            }
        }
        Ok(candidates)
    }

    /// Tests a row whose filter needs a value that is stored in parts, without locking it.
    async fn large_row_may_match(&self, key: &[u8], env: &mut Env<'e>) -> Result<bool, SqlError> {
        let (scan, filters) = (self.reader.scan, &self.reader.key_filters);
        let columns = columns_of(scan, &scan.conditions, filters);
        let mode = ReadMode { lock: LockMode::None, ..ReadMode::EXCLUSIVE };
        let results = env.read_keys(&scan.table.schema, &[key.to_vec()], &columns, &mode).await?;
        Ok(may_pass(&scan.conditions, filters, &self.spread(&columns, results.get(0)?)?, &env.context))
    }

    /// A result with these columns as a row of the scan. The other columns are NULL.
    fn spread(&self, columns: &[u16], result: &[u8]) -> Result<Vec<Datum>, SqlError> {
        let Scan { table, read, .. } = self.reader.scan;
        let (mut row, mut batch) = (vec![Datum::Null; read.len()], Batch::new(columns.len()));
        if decode(table, [columns, columns], result, None, &mut batch)? {
            for (column, value) in columns.iter().zip(batch.row_mut(0)) {
                if let Ok(at) = read.binary_search(column) {
                    row[at] = std::mem::take(value);
                }
            }
        }
        Ok(row)
    }

    /// How many of the first candidates to lock together. The scan waits for a row with no later one locked.
    fn batch_length(&self, candidates: &VecDeque<Candidate>) -> usize {
        let all = candidates.iter().take(self.batch_rows);
        // The transaction's own rows are locked already, so a LIMIT need not split them.
        let own = all.clone().take_while(|row| row.claim == Claim::Own).count();
        let wanted = self.reader.rows.map_or(usize::MAX, |rows| usize::try_from(rows).unwrap_or(usize::MAX));
        let free = all.take(wanted).take_while(|row| !(self.rescans && row.is_contended())).count();
        if own > 0 && self.reader.rows.is_some() { own } else { free.max(1) }
    }

    /// Forgets the held rows that are not among these candidates.
    fn forget_held(&mut self, kept: &[Candidate]) -> Result<(), SqlError> {
        if self.held.is_empty() {
            return Ok(());
        }
        let kept: BTreeSet<&Vec<u8>> = kept.iter().map(|candidate| &candidate.key).collect();
        // Each version of an own row is a candidate, so the scan does not miss it.
        for (key, _) in
            self.held.extract_if(.., |key, _| !kept.contains(key)).filter(|(_, held)| !held.is_own)
        {
            self.memory.more(key.len() + KEY_OVERHEAD)?;
            self.strays.insert(key);
        }
        Ok(())
    }

    /// Locks the first of these candidates, and holds those that pass the filter. Returns how many it has handled.
    async fn lock(&mut self, candidates: &mut [Candidate], env: &mut Env<'e>) -> Result<usize, SqlError> {
        self.forget_held(candidates)?;
        let (scan, mut missing, mut keys) = (self.reader.scan, Vec::new(), Vec::new());
        for (at, candidate) in candidates.iter_mut().enumerate() {
            if let Some(row) = candidate.row.take() {
                self.held.insert(candidate.key.clone(), Held { row, place: None, is_own: false });
            } else if !self.held.contains_key(&candidate.key) {
                missing.push(at);
                keys.push(candidate.key.clone());
            }
        }
        if keys.is_empty() {
            return Ok(candidates.len());
        }
        let (schema, is_exact) = (&scan.table.schema, truncation(&scan.table.schema, self.index).is_none());
        let placing: &[u16] = if is_exact { &self.index.columns } else { &[] };
        let columns = union_of(&[&scan.read, placing]);
        let (mark, mut unused) = (env.lock_mark(), Vec::new());
        let usual = self.reader.mode.intent;
        if let [Candidate { claim: Claim::Pending, .. }] = candidates {
            self.reader.mode.intent = Intent::Candidate;
        }
        let results = self.reader.read_some(&keys, &columns, &mut self.batch_rows, env).await;
        self.reader.mode.intent = usual;
        let results = results?;
        for ((key, at), result) in keys.into_iter().zip(&missing).zip(results.iter()) {
            let (result, mut batch) = (result?, Batch::new(scan.read.len()));
            let is_own = !self.strays.remove(&key) && candidates[*at].claim == Claim::Own;
            if !decode(&scan.table, [&columns, &scan.read], result, None, &mut batch)?
                || !may_pass(&scan.conditions, &self.reader.key_filters, batch.row(0), &env.context)
            {
                // As in InnoDB, a row stays locked if the scan has had to wait for it, unless it has left the index range.
                let candidate = &candidates[*at];
                // A row that was skipped looks like a missing one, but is not locked.
                let is_unused = if batch.is_empty() {
                    scan.when_locked != WhenLocked::Skip
                } else {
                    !candidate.is_contended()
                        || !placing.is_empty()
                            && !may_pass(
                                &self.index_conditions,
                                &self.index_filters,
                                batch.row(0),
                                &env.context,
                            )
                };
                if candidate.claim != Claim::Own && is_unused {
                    unused.push(key);
                }
                continue;
            }
            let place = is_exact.then(|| entry_start(schema, self.index, &columns, result)).flatten();
            let row = batch.row_mut(0).iter_mut().map(std::mem::take).collect();
            self.held.insert(key, Held { row, place, is_own });
        }
        env.release(schema, &unused, mark).await?;
        Ok(missing.get(results.len()).copied().unwrap_or(candidates.len()))
    }

    /// Returns the held rows that are at these entries. If the write of one has waited, the scan should go on after its entry.
    async fn emit(
        &mut self,
        candidates: impl Iterator<Item = Candidate>,
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Result<Option<Vec<u8>>, Halt> {
        let (mut batch, mut sent) = (self.reader.new_batch(candidates.size_hint().0), Vec::new());
        let is_watched = self.rescans && self.reader.scan.returns_key();
        for Candidate { entry, key, .. } in candidates {
            if self.held.get(&key).is_some_and(|held| held.may_be_at(&entry))
                && let Some(Held { row, .. }) = self.held.remove(&key)
            {
                if let Some(returned) = &mut self.returned {
                    self.memory.more(key.len() + KEY_OVERHEAD)?;
                    if !returned.insert(key.clone()) {
                        continue;
                    }
                }
                batch.push(row.into_iter().chain(self.reader.key_value(&key)));
                sent.extend(is_watched.then_some((entry, key)));
            }
        }
        if batch.is_empty() {
            return Ok(None);
        }
        env.write_wait = if is_watched { WriteWait::None } else { WriteWait::Unwatched };
        let emitted = self.reader.emit(batch, false, env, sink).await;
        let (wait, ()) = (std::mem::take(&mut env.write_wait), emitted?);
        let WriteWait::At(blocked) = wait else { return Ok(None) };
        let mut rest = sent.into_iter().skip_while(|(_, key)| *key != blocked);
        let entry = rest.next().map(|(entry, _)| entry);
        for (_, key) in rest {
            self.memory.more(key.len() + KEY_OVERHEAD)?;
            self.passed.insert(key);
        }
        Ok(entry)
    }
}

/// The steps of one pass over a range. They grow while the filter keeps a LIMIT from being reached.
struct Steps {
    replies: Box<dyn Replies<Results>>,
    rows: u64,
}

impl Steps {
    async fn next(&mut self, env: &mut Env<'_>) -> Result<Option<Results>, SqlError> {
        env.pause().await?;
        let rows = self.rows.min(STEP_ROWS_MAX);
        self.rows = 4 * rows;
        let results = self.replies.next(rows as u32).await?;
        results.iter().for_each(|results| env.allow_for(results));
        Ok(results)
    }
}
