//! Reads a table with key operations and ordered scans. Unlike a query scan, this can lock rows, return them in the order of an
//! index, and see the transaction's own writes.

use std::collections::BTreeSet;

use twofold_cluster_client::scan::{self, Ranges};
use twofold_expr::{
    batch::Batch,
    key::{self, KeyTable},
    program::KeyFilter,
};
use twofold_proto::{
    filter::FilterBuilder,
    ids::PartitionId,
    index::EntryRange,
    limits::REQUEST_OPERATIONS_MAX,
    operation::{Operation, ResultRef},
    schema::Schema,
    wire::Reader as Bytes,
};

use super::{
    Env, Flow, IndexScan, Sink,
    rows::{all_hold, pick},
};
use crate::{
    bind::BoundTable,
    error::{SqlError, codes},
    expression::Context,
    plan::{Unique, rows, tree::Scan},
    value::Datum,
};

/// Rows that are read by key in one request.
pub const KEYS_AT_ONCE: usize = 512;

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

    /// Its ordered scans; `None` reads the table partition by partition.
    fn scans(&self, schema: &Schema) -> Vec<Option<Ranges>> {
        let Path::Ranges { index, ranges, descending } = self else {
            let whole = schema.indexes.iter().find(|index| index.columns.is_empty() && index.is_public());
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

    /// The operations that lock its ranges against phantoms.
    pub fn locks(&self, schema: &Schema) -> Vec<Operation> {
        match self {
            Path::Ranges { .. } => {
                self.scans(schema).iter().flat_map(|ranges| scan::locks(schema, ranges.as_ref())).collect()
            }
            _ => scan::locks(schema, None),
        }
    }
}

pub(super) async fn lock_ranges(env: &mut Env<'_>, locks: &[Operation]) -> Result<(), SqlError> {
    for some in locks.chunks(KEYS_AT_ONCE.min(REQUEST_OPERATIONS_MAX)) {
        env.in_open(some).await?;
    }
    Ok(())
}

/// Appends the `wanted` values of a result that has `columns`, followed by `extra`. Returns false if there is no row.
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
    let mut values = row.values();
    let all = columns.iter().map(|column| (column, values.next()));
    let datums = all.filter(|(column, _)| columns.len() == wanted.len() || wanted.contains(column)).map(
        |(column, value)| {
            let (index, value) = (usize::from(*column), value.and_then(Result::ok).ok_or_else(broken)?);
            Ok(Datum::from_column(value, table.schema.columns[index].column_type, table.sql_type(index)))
        },
    );
    batch.try_push(datums.chain(extra.map(Ok))).map(|()| true)
}

/// A scan that is ready to run.
pub(super) struct Reader<'e> {
    pub scan: &'e Scan,
    /// Whether the rows that a scan finds are read again under a lock.
    pub locks: bool,
    /// Whether the consumer relies on the order of the index.
    pub sorted: bool,
    /// The part of the filter that an ordered scan evaluates.
    pub conditions: FilterBuilder,
    /// Whether that is the whole filter.
    pub is_filtered: bool,
    pub key_filters: Vec<KeyFilter>,
    /// The rows that the consumer still expects to need.
    pub rows: Option<u64>,
}

impl<'e> Reader<'e> {
    pub async fn run(mut self, path: Path, env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
        match path {
            Path::Keys(keys) => self.by_keys(&keys, None, env, sink).await,
            Path::Unique(unique) => Box::pin(self.by_entries(unique, env, sink)).await,
            path => Box::pin(self.by_scan(path, env, sink)).await,
        }
    }

    fn new_batch(&self, rows: usize) -> Batch {
        Batch::with_capacity(self.scan.read.len() + usize::from(self.scan.returns_key()), rows)
    }

    fn key_value(&self, key: &[u8]) -> Option<Datum> {
        self.scan.returns_key().then(|| Datum::Binary(key.to_vec()))
    }

    /// Passes on the rows that satisfy the filter.
    async fn emit(
        &mut self,
        mut batch: Batch,
        is_filtered: bool,
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        if !is_filtered && !self.scan.conditions.is_empty() {
            batch.retain(|row| all_hold(&self.scan.conditions, row, &env.context))?;
        }
        // A consumer that goes on past its estimate gets full batches.
        self.rows = self.rows.and_then(|rows| rows.checked_sub(batch.len() as u64)).filter(|rows| *rows > 0);
        sink.push(env, pick(batch, &self.scan.output)).await
    }

    /// Reads rows by key. `seen` has the rows as an ordered scan found them; one that has moved since then is skipped.
    async fn by_keys(
        &mut self,
        keys: &[Vec<u8>],
        seen: Option<&Batch>,
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        let Scan { table, read, lock, .. } = self.scan;
        let mut done = 0;
        while done < keys.len() {
            // Lock no more rows than a LIMIT will return.
            let wanted = self
                .rows
                .filter(|_| self.locks)
                .map_or(KEYS_AT_ONCE, |rows| rows.min(KEYS_AT_ONCE as u64) as usize);
            let some = &keys[done..keys.len().min(done + wanted.max(1))];
            let results = env.read_keys(&table.schema, some, read, *lock).await?;
            let mut batch = self.new_batch(some.len());
            for (index, key) in some.iter().enumerate() {
                let exists =
                    decode(table, [read, read], results.get(index)?, self.key_value(key), &mut batch)?;
                if exists
                    && seen.is_some_and(|seen| {
                        self.has_moved(seen.row(done + index), batch.row(batch.len() - 1))
                    })
                {
                    batch.truncate(batch.len() - 1);
                }
            }
            done += some.len();
            self.emit(batch, false, env, sink).await?;
            if done < keys.len() {
                env.pause().await?;
            }
        }
        Ok(())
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
        let Scan { table, read, lock, .. } = self.scan;
        for entries in unique.entries.chunks(KEYS_AT_ONCE) {
            let mut batch = self.new_batch(entries.len());
            for (key, mut row) in env.read_unique(table, unique.index, entries.to_vec(), read, *lock).await? {
                batch.push(
                    read.iter()
                        .map(|column| std::mem::take(&mut row[usize::from(*column)]))
                        .chain(self.key_value(&key)),
                );
            }
            self.emit(batch, false, env, sink).await?;
        }
        Ok(())
    }

    /// Whether a row is worth locking. The filter runs again on the locked row, and reports its warnings and errors then.
    fn may_match(&self, row: &[Datum], context: &Context<'_>) -> bool {
        let (earlier, assigned_id) = (context.warnings.take(), context.assigned_id());
        let has_key = |test: &KeyFilter| {
            let values: Result<Vec<Datum>, _> =
                test.values.iter().map(|value| value.evaluate(row, context)).collect();
            values.map_or(true, |values| test.filter.contains(key::hash(&values)))
        };
        let matches = self.key_filters.iter().all(has_key)
            && (self.is_filtered || all_hold(&self.scan.conditions, row, context).unwrap_or(true));
        context.warnings.replace(earlier);
        context.assign_id(assigned_id);
        matches
    }

    async fn by_scan(&mut self, path: Path, env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
        let Scan { table, read, .. } = self.scan;
        let schema = &table.schema;
        if env.is_serializable() {
            lock_ranges(env, &path.locks(schema)).await?;
        }
        let written =
            env.backend.transaction().map_or(Ok(BTreeSet::new()), |open| open.written.of(schema.id))?;
        let needs_keys = self.locks || !written.is_empty();
        let mut columns: Vec<u16> =
            read.iter().chain(schema.primary_key.iter().filter(|_| needs_keys)).copied().collect();
        columns.sort_unstable();
        columns.dedup();
        let program = scan::program(&columns, &self.conditions, None);
        // A row that moves in a secondary index can be found twice, and must not be changed twice.
        let can_move =
            matches!(&path, Path::Ranges { index, .. } if !schema.indexes[*index].columns.is_empty());
        let (mut found, mut memory) = (KeyTable::new(1), env.context.keep());
        let mut step = 0;
        for ranges in path.scans(schema) {
            let mut replies =
                env.backend.scan(IndexScan { schema: schema.clone(), program: program.clone(), ranges });
            loop {
                // Steps grow while the filter keeps a LIMIT from being reached.
                step = self.rows.map_or(0, |rows| rows.max(4 * step).clamp(1, u32::MAX.into()));
                let Some(results) = replies.next(step as u32).await? else { break };
                let (mut batch, mut keys) = (Batch::with_capacity(read.len(), results.len()), Vec::new());
                for result in results.iter() {
                    let result = result?;
                    let key = if needs_keys { rows::key(table, &columns, result)? } else { Vec::new() };
                    if written.contains(&key)
                        || !decode(table, [&columns, read], result, None, &mut batch)?
                        || !self.locks
                    {
                        continue;
                    }
                    let is_wanted = self.may_match(batch.row(batch.len() - 1), &env.context);
                    match is_wanted && (!can_move || found.insert(&[Datum::Binary(key.clone())]).1) {
                        true => keys.push(key),
                        false => batch.truncate(batch.len() - 1),
                    }
                }
                memory.more(found.bytes().saturating_sub(memory.bytes()))?;
                match self.locks {
                    true => self.by_keys(&keys, self.sorted.then_some(&batch), env, sink).await?,
                    false => self.emit(batch, self.is_filtered, env, sink).await?,
                }
                env.pause().await?;
            }
        }
        self.by_keys(&Vec::from_iter(written), None, env, sink).await
    }
}
