//! Turns equality lookups in a [global index](twofold_proto::catalog::global_index) into reads by primary key.
//!
//! The index is also an ordered one at every worker, which serves everything else: other ranges, frequent values, locking reads, and
//! transactions that have written the table.

use std::collections::BTreeSet;

use twofold_cluster_client::{
    query::QuerySource,
    scan::{self, Ranges},
};
use twofold_expr::error::SqlError;
use twofold_proto::{
    catalog::{
        Index,
        global_index::{self, Equality},
        schema::Schema,
        unique::ROW_COLUMN,
    },
    error::{Error, ErrorCode},
    ids::PartitionId,
    operation::{LockMode, filter::FilterBuilder},
    row::index::EntryRange,
};
use twofold_sql_plan::operators::Scan;

use super::{
    Env, Flow, IndexScan, Sink,
    pipeline::Pipeline,
    read::{Path, Reader},
    union::first_replies,
    unique::named,
};

/// With more values, or more rows in all, a lookup would reach most workers anyway.
const VALUES_MAX: usize = 16;
const ROWS_MAX: usize = 128;

type RoutedRange = (EntryRange, Option<PartitionId>);

/// The ranges of a scan, if a global index on these columns could find their rows.
fn equalities<'r>(
    scan: &Scan,
    index: &Index,
    ranges: &'r [RoutedRange],
    env: &Env<'_>,
) -> Option<Vec<Equality<'r>>> {
    let schema = &scan.table.schema;
    let is_suitable = ranges.len() <= VALUES_MAX
        && global_index::is_possible(schema.table(), index)
        && ranges.iter().all(|(_, partition)| partition.is_none())
        && env.latest(scan).lock == LockMode::None
        && !env.may_have_written(schema.id);
    is_suitable.then(|| ranges.iter().map(|(range, _)| Equality::of(schema, index, range)).collect())?
}

/// Whether a scan will look its rows up in an entry table. If only the table is missing, the statement statistics record that.
pub(super) fn serves(scan: &Scan, path: &Path, env: &Env<'_>) -> bool {
    let Path::Ranges { index, ranges, .. } = path else { return false };
    let (schema, index) = (&scan.table.schema, &scan.table.schema.indexes[*index]);
    if equalities(scan, index, ranges, env).is_none() {
        return false;
    }
    // The statistics have only the rows of the result, which say nothing about those that an aggregate reads.
    if !index.is_global() && !env.is_dry() && !env.footprint.has_aggregate {
        env.backend.note_local_lookup(schema.id, index.id);
    }
    index.is_global()
}

/// The primary keys that a lookup has found, in the order of the scan.
struct Found {
    keys: Vec<Vec<u8>>,
    /// The part of a single range that follows them.
    rest: Option<EntryRange>,
}

/// Reads the entries of these ranges. With a `limit`, the first entries of a single range suffice. Returns `None` if the ordered
/// index must be scanned instead.
async fn find(
    scan: &Scan,
    (index, ranges): (&Index, &[RoutedRange]),
    descending: bool,
    limit: Option<u64>,
    env: &mut Env<'_>,
) -> Result<Option<Found>, SqlError> {
    let Some(mut wanted) = equalities(scan, index, ranges, env) else { return Ok(None) };
    if descending {
        wanted.reverse();
    }
    let entries = Schema::new(global_index::entry_table(index));
    let entries = std::sync::Arc::new(entries.map_err(|invalid| Error::new(ErrorCode::BadTable, invalid.0))?);
    let places: Vec<_> = wanted.iter().filter_map(|equality| equality.entries(&entries)).collect();
    // Ranges with the same digest could return a row twice.
    if places.iter().map(|(_, hash)| hash).collect::<BTreeSet<_>>().len() < wanted.len() {
        return Ok(None);
    }
    let snapshot = if env.is_consistent() { Some(env.snapshot().await?) } else { None };
    let program = scan::program(&[ROW_COLUMN], &FilterBuilder::new(), None);
    let mut scans = Vec::with_capacity(places.len());
    for (range, hash) in places {
        let partition = Some(hash.partition(env.backend.cluster().partitions));
        let ranges = Some(Ranges { index: index.id, ranges: vec![range], descending, partition });
        let scan = IndexScan { schema: entries.clone(), program: program.clone(), ranges };
        scans.push(match &snapshot {
            Some(snapshot) => snapshot.scan(scan),
            None => env.backend.scan(scan),
        });
    }
    let limit = limit.filter(|rows| scans.len() == 1 && *rows <= ROWS_MAX as u64);
    let mut keys = Vec::new();
    let rows = limit.map_or(ROWS_MAX as u32 + 1, |rows| rows.max(1) as u32);
    for reply in first_replies(&mut scans, rows).await.into_iter().flatten() {
        // The snapshot is older than the entry table.
        if matches!(&reply, Err(failure) if failure.error.code == ErrorCode::TableChanged) {
            return Ok(None);
        }
        for result in reply?.iter().flat_map(|results| results.iter()) {
            keys.extend(named(result?)?);
        }
    }
    if scans.iter().all(|scan| scan.is_finished()) {
        return Ok((keys.len() <= ROWS_MAX).then_some(Found { keys, rest: None }));
    }
    let last = keys.last().filter(|_| limit.is_some());
    let rest = last.map(|key| ranges[0].0.after(&[wanted[0].values, key].concat(), descending));
    Ok(rest.is_some().then_some(Found { keys, rest }))
}

impl<'e> Reader<'e> {
    /// Runs a scan that a global index [`serves`].
    pub(super) async fn by_global_index(
        mut self,
        mut path: Path,
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        if env.is_consistent() {
            self.mode.snapshot = Some(env.snapshot().await?);
        }
        // If the filter rejects some of the first rows, the second pass finds the others.
        for limit in self.rows.map(Some).into_iter().chain([None]) {
            let Path::Ranges { index, ranges, descending } = &mut path else { break };
            let index = &self.scan.table.schema.indexes[*index];
            let Some(found) = find(self.scan, (index, ranges), *descending, limit, env).await? else { break };
            self.by_keys(&found.keys, None, env, sink).await?;
            let Some(rest) = found.rest else { return Ok(()) };
            *ranges = vec![(rest, None)];
        }
        self.run(path, env, sink).await
    }
}

impl Pipeline<'_> {
    /// Replaces lookups in a global index by the keys of their rows, if those are few.
    pub(super) async fn find_global_keys(&mut self, env: &mut Env<'_>) -> Result<(), SqlError> {
        let schema = &self.scan.table.schema;
        if let QuerySource::Ranges { index, ranges } = &self.source
            && let Some(index) = schema.index(*index).filter(|_| self.uses_global_index)
            && let Some(found) = Box::pin(find(self.scan, (index, ranges), false, None, env)).await?
        {
            self.source = QuerySource::Keys(found.keys);
        }
        Ok(())
    }
}
