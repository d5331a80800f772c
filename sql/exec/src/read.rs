//! Reads a table with key operations and ordered scans. Unlike a query scan, this can lock rows, return them in the order of an
//! index, and see the transaction's own writes.

use std::{collections::BTreeSet, ops::Bound};

use twofold_cluster_client::{
    request::Results,
    scan::{self, Ranges},
};
use twofold_expr::{
    batch::Batch,
    budget::Kept,
    error::{SqlError, codes},
    expression::{Context, tree::Expr},
    key,
    program::tree::KeyFilter,
    value::Datum,
};
use twofold_proto::{
    catalog::{Index, schema::Schema},
    error::Error,
    ids::PartitionId,
    operation::{LockMode, filter::FilterBuilder, result::ResultRef},
    row::{index::EntryRange, key::distribution_hash},
    wire::Reader as Bytes,
};
use twofold_sql_bind::{table::rows, tree::BoundTable};
use twofold_sql_plan::{Unique, estimate::without_effects, operators::Scan};

use super::{
    Env, Flow, IndexScan, Replies, Sink,
    isolation::{Extent, ReadMode, locks_missing_keys},
    own_rows::OwnRows,
    range_locks::RangeLocks,
    rows::{all_hold, pick},
    scan::may_read_parts,
    stored_row::Sent,
    transaction::LARGE_REQUEST_ROWS,
    unique::entry_of,
};

/// Rows that are read by key in one request.
pub const KEYS_AT_ONCE: usize = 512;
/// The least rows of a step that should complete a scan whose filter runs on the API node.
const TRIAL_ROWS_MIN: u64 = 64;
/// The least OFFSET that is worth a round trip of its own, in which its rows come without their values.
const SKIPPED_ROWS_MIN: u64 = 256;
/// The memory of a key in a set, beside its bytes.
pub(super) const KEY_OVERHEAD: usize = 64;

/// Where a scan's rows are.
pub(super) enum Path {
    Keys(Vec<Vec<u8>>),
    Unique(Unique),
    /// Each range with its partition, if it has only one. All have one, or none.
    Ranges {
        index: usize,
        ranges: Vec<(EntryRange, Option<PartitionId>)>,
        descending: bool,
    },
    Table,
}

impl Path {
    /// The number of ordered scans that it takes.
    pub fn requests(&self) -> usize {
        if let Path::Ranges { ranges, .. } = self { ranges.len() } else { 1 }
    }

    /// Whether all its rows are known to be in one of so many partitions.
    pub fn has_one_partition(&self, schema: &Schema, partitions: u16) -> bool {
        fn are_same(mut all: impl Iterator<Item = Option<PartitionId>>) -> bool {
            all.next().is_none_or(|first| first.is_some() && all.all(|other| other == first))
        }
        match self {
            Path::Keys(keys) => are_same(
                keys.iter().map(|key| Some(distribution_hash(schema, key).ok()?.partition(partitions))),
            ),
            Path::Ranges { ranges, .. } => are_same(ranges.iter().map(|(_, partition)| *partition)),
            Path::Unique(_) | Path::Table => false,
        }
    }

    /// Its extent for a [`Reader`].
    fn extent(&self, schema: &Schema, env: &Env<'_>) -> Extent {
        match self {
            Path::Keys(keys) if keys.len() <= 1 => Extent::Row,
            Path::Keys(keys)
                if keys.len() <= KEYS_AT_ONCE
                    && self.has_one_partition(schema, env.backend.cluster().partitions) =>
            {
                Extent::Lookup
            }
            Path::Unique(unique) if unique.entries.len() <= 1 => Extent::Row,
            Path::Ranges { ranges, .. } if matches!(&ranges[..], [] | [(_, Some(_))]) => Extent::Partition,
            _ => Extent::Wide,
        }
    }

    /// Its ordered scans; `None` reads the table partition by partition.
    pub fn scans(&self, schema: &Schema) -> Vec<Option<Ranges>> {
        let Path::Ranges { index, ranges, descending } = self else {
            let whole = key_index(schema).map(|position| &schema.indexes[position]);
            let ranges = vec![EntryRange::default()];
            return vec![whole.map(|index| Ranges {
                index: index.id,
                ranges,
                descending: false,
                partition: None,
            })];
        };
        let of_partition = |ranges: &[(EntryRange, Option<PartitionId>)]| {
            let (partition, ranges) = (ranges[0].1, ranges.iter().map(|(range, _)| range.clone()).collect());
            Some(Ranges { index: schema.indexes[*index].id, ranges, descending: *descending, partition })
        };
        ranges.chunk_by(|a, b| a.1 == b.1).map(of_partition).collect()
    }

    /// Ranges of primary keys that contain all its rows, ascending by their start.
    fn key_ranges(&self, schema: &Schema) -> Vec<EntryRange> {
        match self {
            Path::Ranges { index, ranges, .. } if schema.indexes[*index].columns.is_empty() => {
                let mut ranges: Vec<EntryRange> = ranges.iter().map(|(range, _)| range.clone()).collect();
                ranges.sort_unstable_by(|a, b| a.from.cmp(&b.from));
                ranges
            }
            _ => vec![EntryRange::default()],
        }
    }
}

/// The position of the ordered index on the primary key. A table that another protocol has created may have none.
pub(super) fn key_index(schema: &Schema) -> Option<usize> {
    schema.indexes.iter().position(|index| index.columns.is_empty() && index.is_public())
}

/// The start of a row's entry in an index, up to its primary key. `columns` are those of the result.
pub(super) fn entry_start(schema: &Schema, index: &Index, columns: &[u16], result: &[u8]) -> Option<Vec<u8>> {
    if index.columns.is_empty() {
        return Some(Vec::new());
    }
    let stored = ResultRef::parse(&mut Bytes::new(result, "row")).ok()?.before?;
    let values = stored.values().collect::<Result<Vec<_>, _>>().ok()?;
    let value = |column| Some(values.get(columns.binary_search(column).ok()?)?.borrowed());
    let equal = index.columns.iter().map(value).collect::<Option<Vec<_>>>()?;
    Some(EntryRange::new(schema, index, &equal, Bound::Unbounded, Bound::Unbounded).ok()?.from)
}

/// Appends the `wanted` values of a result that has `columns`, followed by `extra`. Both lists ascend, and a value that the result
/// lacks is NULL. Returns false if there is no row.
pub(super) fn decode(
    table: &BoundTable,
    [columns, wanted]: [&[u16]; 2],
    result: &[u8],
    extra: Option<Datum>,
    batch: &mut Batch,
) -> Result<bool, SqlError> {
    let broken = || SqlError::new(codes::INTERNAL, "malformed response from a data node");
    let Some(row) = ResultRef::parse(&mut Bytes::new(result, "row")).map_err(|_| broken())?.before else {
        return Ok(false);
    };
    let (mut values, mut columns) = (row.values(), columns.iter().peekable());
    let datums = wanted.iter().map(|column| {
        while columns.next_if(|own| *own < column).is_some() {
            values.next();
        }
        if columns.next_if_eq(&column).is_none() {
            return Ok(Datum::Null);
        }
        let (index, value) = (usize::from(*column), values.next().and_then(Result::ok).ok_or_else(broken)?);
        Ok(Datum::from_column(value, table.schema.columns[index].column_type, table.sql_type(index)))
    });
    batch.try_push(datums.chain(extra.map(Ok))).map(|()| true)
}

/// Whether a read has failed only because its rows are too large for one reply. `in_transaction` is the state before it.
pub(super) fn needs_fewer_rows(error: &SqlError, in_transaction: bool, env: &Env<'_>) -> bool {
    error.code == codes::TRANSACTION_TOO_LARGE && env.in_transaction() == in_transaction
}

/// The columns of all these lists, ascending.
pub(super) fn union_of(lists: &[&[u16]]) -> Vec<u16> {
    let mut columns = lists.concat();
    columns.sort_unstable();
    columns.dedup();
    columns
}

/// Whether a row may pass these tests. They run again on the locked row, and report their warnings and errors then.
pub(super) fn may_pass(
    conditions: &[Expr],
    filters: &[KeyFilter],
    row: &[Datum],
    context: &Context<'_>,
) -> bool {
    let has_key = |test: &KeyFilter| {
        let values: Result<Vec<Datum>, _> =
            test.values.iter().map(|value| value.evaluate(row, context)).collect();
        values.map_or(true, |values| test.filter.contains(key::hash(&values)))
    };
    without_effects(context, || {
        filters.iter().all(has_key) && all_hold(conditions, row, context).unwrap_or(true)
    })
}

/// A scan that is ready to run.
pub(super) struct Reader<'e> {
    pub scan: &'e Scan,
    /// Whether the rows that a scan finds are read again under a lock.
    pub locks: bool,
    /// Whether the consumer relies on the order of the index.
    pub sorted: bool,
    /// Set if the rows that the transaction has written are merged into that order.
    pub own: Option<OwnRows>,
    /// The part of the filter that an ordered scan evaluates.
    pub conditions: FilterBuilder,
    /// Whether that is the whole filter.
    pub is_filtered: bool,
    pub key_filters: Vec<KeyFilter>,
    /// The rows that the consumer still expects to need.
    pub rows: Option<u64>,
    /// The rows that have been passed on.
    pub returned: u64,
    pub mode: ReadMode,
    /// Whether its path has all rows of its plan node, in one range.
    pub is_whole_scan: bool,
}

/// The rows of one reply of an ordered scan.
pub(super) struct Found {
    /// The columns that the scan reads.
    rows: Batch,
    /// Their keys, if they are to be locked.
    keys: Vec<Vec<u8>>,
    /// Their values of [`Moves::columns`], if they are to be locked.
    positions: Batch,
}

/// Keeps a locking scan from returning a row twice. A locked row cannot move, so a scan of a secondary index can meet it again
/// only if it moved between the scan and the lock.
pub(super) struct Moves {
    /// The columns of the index, ascending. Empty if rows cannot move in it.
    columns: Vec<u16>,
    /// The keys of the rows that have moved.
    keys: BTreeSet<Vec<u8>>,
    memory: Kept,
}

impl<'e> Reader<'e> {
    pub async fn run(mut self, path: Path, env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
        let is_consistent = !self.locks && env.is_consistent();
        // A scan reads each large value after the reply that has its row.
        let is_one_reply = matches!(path, Path::Unique(_))
            || matches!(&path, Path::Keys(keys) if keys.len() <= 1)
            || !may_read_parts(self.scan) && !self.skips_offset(sink);
        let may_skip =
            is_consistent && is_one_reply && env.may_skip_snapshot(path.extent(&self.scan.table.schema, env));
        if is_consistent && !may_skip {
            self.mode.snapshot = Some(env.snapshot().await?);
        }
        match path {
            Path::Keys(keys) => self.by_keys(&keys, None, env, sink).await,
            Path::Unique(unique) => Box::pin(self.by_entries(unique, env, sink)).await,
            path => Box::pin(self.by_scan(path, may_skip, env, sink)).await,
        }
    }

    pub(crate) fn new_batch(&self, rows: usize) -> Batch {
        let has_extra = self.scan.returns_key() || self.tidy_index().is_some();
        Batch::with_capacity(self.scan.read.len() + usize::from(has_extra), rows)
    }

    /// See [`OwnRows::index`].
    fn tidy_index(&self) -> Option<&'e Index> {
        Some(&self.scan.table.schema.indexes[self.own.as_ref()?.index?])
    }

    /// The value that ends a row if there is a [`Reader::tidy_index`].
    fn entry_value(&self, key: &[u8], columns: &[u16], result: &[u8]) -> Option<Datum> {
        let index = self.tidy_index()?;
        if self.own.as_ref().is_some_and(|own| !own.is_filling() && !own.has_rows()) {
            return Some(Datum::Null);
        }
        let start = entry_start(&self.scan.table.schema, index, columns, result).unwrap_or_default();
        Some(Datum::Binary([&start[..], key].concat()))
    }

    pub(crate) fn key_value(&self, key: &[u8]) -> Option<Datum> {
        self.scan.returns_key().then(|| Datum::Binary(key.to_vec()))
    }

    /// Passes on the rows that satisfy the filter.
    pub(crate) async fn emit(
        &mut self,
        mut batch: Batch,
        is_filtered: bool,
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        if !is_filtered && !self.scan.conditions.is_empty() {
            batch.retain(|row| all_hold(&self.scan.conditions, row, &env.context))?;
        }
        match &mut self.own {
            Some(own) if own.is_filling() => match own.add(batch)? {
                Some(overflow) => batch = overflow,
                None => return Ok(()),
            },
            Some(own) => batch = own.merge(batch),
            None => {}
        }
        // A consumer that goes on past its estimate gets growing batches. They grow slowly if their rows stay locked.
        self.returned += batch.len() as u64;
        let further =
            Some(if self.mode.lock == LockMode::None { self.returned } else { self.returned / 2 } + 1);
        self.rows = self
            .rows
            .and_then(|rows| rows.checked_sub(batch.len() as u64).filter(|rows| *rows > 0).or(further));
        sink.push(env, pick(batch, &self.scan.output)).await
    }

    /// The most rows of the next request. It locks no more than a LIMIT will return.
    pub(crate) fn request_rows(&self, most: usize) -> usize {
        self.rows.filter(|_| self.locks).map_or(most, |rows| rows.clamp(1, most as u64) as usize)
    }

    /// Reads at most `most` of the first keys in one request, and lowers that number if the rows are too large.
    pub(crate) async fn read_some(
        &self,
        keys: &[Vec<u8>],
        columns: &[u16],
        most: &mut usize,
        env: &mut Env<'e>,
    ) -> Result<Results, SqlError> {
        loop {
            let (some, in_transaction) = (&keys[..keys.len().min(*most)], env.in_transaction());
            match env.read_keys(&self.scan.table.schema, some, columns, &self.mode).await {
                Err(error) if some.len() > 1 && needs_fewer_rows(&error, in_transaction, env) => {
                    *most = some.len().div_ceil(4);
                }
                results => return results,
            }
        }
    }

    /// Reads rows by key. `seen` has the rows as an ordered scan found them; in a sorted scan, one that has moved since is skipped.
    pub(crate) async fn by_keys(
        &mut self,
        keys: &[Vec<u8>],
        mut seen: Option<(&Found, &mut Moves)>,
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        let Scan { table, read, .. } = self.scan;
        let placing = seen.as_ref().map(|(_, moves)| &moves.columns);
        let extended =
            placing.or(self.tidy_index().map(|index| &index.columns)).map(|more| union_of(&[read, more]));
        let columns = extended.as_ref().unwrap_or(read);
        let (mut done, mut most) = (0, if seen.is_some() { LARGE_REQUEST_ROWS } else { KEYS_AT_ONCE });
        while done < keys.len() {
            let wanted = &keys[done..keys.len().min(done + self.request_rows(most))];
            let (mark, mut unused) = (self.locks.then(|| env.lock_mark()).flatten(), Vec::new());
            let results = self.read_some(wanted, columns, &mut most, env).await?;
            let some = &wanted[..results.len()];
            let mut batch = self.new_batch(some.len());
            for (index, key) in some.iter().enumerate() {
                let result = results.get(index)?;
                let extra = self.key_value(key).or_else(|| self.entry_value(key, columns, result));
                let exists = decode(table, [columns, read], result, extra, &mut batch)?;
                if mark.is_some()
                    && !self.needs_lock(exists.then(|| batch.row(batch.len() - 1)), &env.context)
                {
                    unused.push(key.clone());
                }
                if exists && let Some((found, moves)) = &mut seen {
                    if !moves.columns.is_empty() {
                        let mut position = Batch::new(moves.columns.len());
                        decode(table, [columns, &moves.columns], result, None, &mut position)?;
                        if position.row(0) != found.positions.row(done + index) {
                            moves.memory.more(key.len() + KEY_OVERHEAD)?;
                            moves.keys.insert(key.clone());
                        }
                    }
                    if self.sorted && self.has_moved(found.rows.row(done + index), batch.row(batch.len() - 1))
                    {
                        batch.truncate(batch.len() - 1);
                    }
                }
            }
            done += some.len();
            env.release(&table.schema, &unused, mark).await?;
            self.emit(batch, false, env, sink).await?;
            if done < keys.len() {
                env.pause().await?;
            }
        }
        Ok(())
    }

    /// Whether the lock on a key that was looked up must stay, given its row.
    fn needs_lock(&self, row: Option<&[Datum]>, context: &Context<'_>) -> bool {
        row.map_or(locks_missing_keys(self.scan), |row| may_pass(&self.scan.conditions, &[], row, context))
    }

    fn has_moved(&self, seen: &[Datum], locked: &[Datum]) -> bool {
        let positions = self
            .scan
            .wish
            .order
            .iter()
            .filter_map(|(column, _)| self.scan.read.binary_search(&(*column as u16)).ok());
        positions.into_iter().any(|at| seen[at] != locked[at])
    }

    async fn by_entries(&mut self, unique: Unique, env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
        let Scan { table, read, .. } = self.scan;
        let (mut left, mut most) = (&unique.entries[..], KEYS_AT_ONCE);
        while !left.is_empty() {
            let (entries, in_transaction) =
                (&left[..self.request_rows(most).min(left.len())], env.in_transaction());
            let mark = self.locks.then(|| env.lock_mark()).flatten();
            let rows = match env.read_unique(table, unique.index, entries.to_vec(), read, &self.mode).await {
                Err(error) if entries.len() > 1 && needs_fewer_rows(&error, in_transaction, env) => {
                    most = entries.len().div_ceil(4);
                    continue;
                }
                rows => rows?,
            };
            left = &left[entries.len()..];
            let mut batch = self.new_batch(entries.len());
            let mut missing: BTreeSet<Vec<u8>> = entries.iter().filter(|_| mark.is_some()).cloned().collect();
            let (mut unused_keys, mut unused_entries) = (Vec::new(), Vec::new());
            for (key, mut row) in rows {
                let entry = mark.and_then(|_| missing.take(&entry_of(table, unique.index, &row)?));
                batch.push(
                    read.iter()
                        .map(|column| std::mem::take(&mut row[usize::from(*column)]))
                        .chain(self.key_value(&key)),
                );
                if entry.is_some() && !self.needs_lock(Some(batch.row(batch.len() - 1)), &env.context) {
                    unused_keys.push(key);
                    unused_entries.extend(entry);
                }
            }
            unused_entries.extend(missing.into_iter().filter(|_| !locks_missing_keys(self.scan)));
            env.release(&table.schema, &unused_keys, mark).await?;
            env.release_entries(table, unique.index, &unused_entries, mark).await?;
            self.emit(batch, false, env, sink).await?;
        }
        Ok(())
    }

    /// The conditions that the rows of an ordered scan may still fail.
    pub(crate) fn residual(&self) -> &'e [Expr] {
        if self.is_filtered { &[] } else { &self.scan.conditions }
    }

    /// Whether every row of an ordered scan passes all tests.
    pub fn is_exact(&self) -> bool {
        self.residual().is_empty() && self.key_filters.is_empty()
    }

    /// Whether a row is worth locking.
    fn may_match(&self, row: &[Datum], context: &Context<'_>) -> bool {
        may_pass(self.residual(), &self.key_filters, row, context)
    }

    /// Decodes a reply that has these columns, without the rows that the transaction has written or that are not worth locking.
    fn found(
        &self,
        results: &Results,
        columns: &[u16],
        has_written: bool,
        moves: &Moves,
        env: &Env<'_>,
    ) -> Result<Found, SqlError> {
        let Scan { table, read, .. } = self.scan;
        let written = env.backend.transaction().filter(|_| has_written).map(|open| open.written);
        let mut batch =
            Batch::with_capacity(read.len() + usize::from(self.tidy_index().is_some()), results.len());
        let (mut keys, mut positions) = (Vec::new(), Batch::new(moves.columns.len()));
        for result in results.iter() {
            let result = result?;
            let key = if self.locks || has_written { rows::key(table, columns, result)? } else { Vec::new() };
            if written.is_some_and(|written| written.contains(table.schema.id, &key))
                || !decode(
                    table,
                    [columns, read],
                    result,
                    self.entry_value(&key, columns, result),
                    &mut batch,
                )?
                || !self.locks
            {
                continue;
            }
            if moves.keys.contains(&key) || !self.may_match(batch.row(batch.len() - 1), &env.context) {
                batch.truncate(batch.len() - 1);
                continue;
            }
            keys.push(key);
            if !moves.columns.is_empty() {
                decode(table, [columns, &moves.columns], result, None, &mut positions)?;
            }
        }
        Ok(Found { rows: batch, keys, positions })
    }

    /// Whether the consumer will certainly stop within these rows.
    fn satisfies_limit(&self, rows: &Batch, env: &Env<'_>) -> bool {
        let is_limited = env.footprint.has_exact_limit && (self.sorted || self.scan.wish.order.is_empty());
        let counts = |row: &&[Datum]| {
            // MIN and MAX go on past NULLs.
            !(env.footprint.has_aggregate && row.iter().any(Datum::is_null))
                && self.may_match(row, &env.context)
        };
        is_limited && self.rows.is_some_and(|wanted| rows.rows().filter(counts).count() as u64 >= wanted)
    }

    /// Whether the consumer discards so many rows that they should be counted without their values.
    fn skips_offset(&self, sink: &mut dyn Sink<'e>) -> bool {
        sink.offset().is_some_and(|offset| *offset >= SKIPPED_ROWS_MIN)
            && !self.locks
            && self.own.is_none()
            && self.is_exact()
    }

    /// Passes over the rows that the consumer discards, reading one key column of each. Later replies are for `program`.
    async fn skip_offset(
        &mut self,
        replies: &mut dyn Replies<Results>,
        program: &[u8],
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        let Some(offset) = sink.offset() else { return Ok(()) };
        let narrow = scan::program(&self.scan.table.schema.primary_key[..1], &self.conditions, None);
        if !replies.set_program(&narrow) {
            return Ok(());
        }
        while *offset > 0
            && let Some(results) = replies.next((*offset).min(u32::MAX.into()) as u32).await?
        {
            let mut skipped = 0;
            for result in results.iter() {
                let result = ResultRef::parse(&mut Bytes::new(result?, "row")).map_err(Error::from)?;
                skipped += u64::from(result.before.is_some());
            }
            *offset -= skipped;
            self.rows = self.rows.map(|rows| rows.saturating_sub(skipped).max(1));
            env.pause().await?;
        }
        replies.set_program(program);
        Ok(())
    }

    /// The columns to fetch if no row is tested here: those that only the filter reads stay at the data nodes.
    fn output_columns(&self, env: &Env<'_>) -> Option<Vec<u16>> {
        let Scan { read, output, .. } = self.scan;
        // `satisfies_limit` looks for NULLs in all columns of an aggregate.
        if output.is_empty()
            || self.scan.returns_key()
            || env.footprint.has_aggregate
            || !env.backend.takes_shortcuts()
        {
            return None;
        }
        Some((0..read.len()).filter(|at| output.contains(at)).map(|at| read[at]).collect())
    }

    /// With `is_trial`, the scan starts without a snapshot, and restarts in one unless the first reply completes it.
    async fn by_scan(
        &mut self,
        path: Path,
        mut is_trial: bool,
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        let Scan { table, read, .. } = self.scan;
        let schema = &table.schema;
        RangeLocks::of(&path, self.scan, env).take(self.scan, env).await?;
        let written = env.backend.transaction().map(|open| open.written);
        let written = written.filter(|written| written.may_include(schema.id, None));
        let mark =
            written.map(|written| written.check_complete(schema).map(|()| written.mark())).transpose()?;
        if let Some(mark) = mark.filter(|_| self.own.is_some()) {
            // These rows are already locked, so a LIMIT need not split the request.
            let rows = self.rows.take();
            self.by_written_keys(&path.key_ranges(schema), mark, env, sink).await?;
            self.rows = rows;
            self.own.iter_mut().for_each(OwnRows::seal);
        }
        let key: &[u16] = if self.locks || mark.is_some() { &schema.primary_key } else { &[] };
        let moving: &[u16] = match &path {
            Path::Ranges { index, .. } if self.locks => &schema.indexes[*index].columns,
            _ => &[],
        };
        let placing = self.tidy_index().map_or(&[][..], |index| &index.columns);
        let is_plain =
            self.is_whole_scan && !self.locks && mark.is_none() && self.own.is_none() && self.is_exact();
        let columns = match is_plain.then(|| self.output_columns(env)).flatten() {
            Some(columns) => columns,
            None => union_of(&[read, key, moving, placing]),
        };
        let mut moves =
            Moves { columns: union_of(&[moving]), keys: BTreeSet::new(), memory: env.context.keep() };
        let program = scan::program(&columns, &self.conditions, None);
        let mut step = 0;
        for ranges in path.scans(schema) {
            let scan = IndexScan { schema: schema.clone(), program: program.clone(), ranges };
            let mut repeat = std::mem::take(&mut is_trial).then(|| scan.clone());
            let mut replies = match &self.mode.snapshot {
                Some(snapshot) => snapshot.scan(scan),
                None => env.backend.scan(scan),
            };
            let mut is_first = is_plain;
            if mark.is_none() && self.skips_offset(sink) {
                is_first = false;
                Box::pin(self.skip_offset(&mut *replies, &program, env, sink)).await?;
            }
            loop {
                // Steps grow while the filter keeps a LIMIT from being reached.
                let least = if repeat.is_some() && !self.is_filtered { TRIAL_ROWS_MIN } else { 1 };
                step = self.rows.map_or(0, |rows| rows.max(4 * step).clamp(least, u32::MAX.into()));
                let Some(mut results) = replies.next(step as u32).await? else { break };
                env.allow_for(&results);
                if std::mem::take(&mut is_first)
                    && env.take_short_range(self, &columns, &mut results, replies.is_finished())
                {
                    return Ok(env.pause().await?);
                }
                let is_final = !self.locks && mark.is_none() && self.is_filtered && self.rows.is_none();
                if is_final
                    && (repeat.is_none() || replies.is_finished())
                    && let Some(client) = sink.client()
                {
                    let sent = Sent { table, columns: &columns };
                    client.write_reply(sent, &results, &sent.positions(self.scan)).await?;
                    env.pause().await?;
                    continue;
                }
                let found = self.found(&results, &columns, mark.is_some(), &moves, env)?;
                if let Some(scan) = repeat.take()
                    && !replies.is_finished()
                    && !self.satisfies_limit(&found.rows, env)
                {
                    replies = self.mode.snapshot.insert(env.snapshot().await?).scan(scan);
                    continue;
                }
                match self.locks {
                    true => self.by_keys(&found.keys, Some((&found, &mut moves)), env, sink).await?,
                    false => self.emit(found.rows, self.is_filtered, env, sink).await?,
                }
                env.pause().await?;
            }
        }
        let mut rest = self.new_batch(0);
        match (self.own.take(), mark) {
            (Some(own), _) => {
                own.finish(&mut rest);
                self.emit(rest, true, env, sink).await
            }
            (None, Some(mark)) => self.by_written_keys(&path.key_ranges(schema), mark, env, sink).await,
            (None, None) => Ok(()),
        }
    }

    /// Reads the rows in these ranges of primary keys that the transaction wrote before `mark`.
    async fn by_written_keys(
        &mut self,
        ranges: &[EntryRange],
        mark: usize,
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        let (table, mut ranges, mut last) = (self.scan.table.schema.id, ranges, None::<Vec<u8>>);
        while let Some(open) = env.backend.transaction().filter(|_| !ranges.is_empty()) {
            let mut keys: Vec<Vec<u8>> = Vec::new();
            while let [range, rest @ ..] = ranges
                && keys.len() < KEYS_AT_ONCE
            {
                let more = open.written.in_range(table, range, last.as_deref(), mark);
                keys.extend(more.take(KEYS_AT_ONCE - keys.len()).map(<[u8]>::to_vec));
                last = keys.last().cloned().or(last);
                if keys.len() < KEYS_AT_ONCE {
                    ranges = rest;
                }
            }
            self.by_keys(&keys, None, env, sink).await?;
            env.pause().await?;
        }
        Ok(())
    }
}
