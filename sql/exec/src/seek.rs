//! Reads a few places of an index instead of all rows: MySQL's skip scan and loose index scan, and MIN and MAX from the ends
//! of indexes.
//!
//! Finding a value of the leading columns takes a request, so there must be few values. Workers do some skip scans by themselves,
//! and the loose index scans that have no aggregates.

use twofold_cluster_client::scan::{Ranges, program};
use twofold_expr::{
    aggregate::AggregateKind,
    batch::Batch,
    error::{SqlError, codes},
    expression::tree::Expr,
    group::aggregate::{Aggregate, Grouping},
    key::{self, Fold},
    program::tree::Output,
    sort::{SortKey, compare_rows},
};
use twofold_proto::{
    catalog::Index,
    error::Error,
    ids::PartitionId,
    operation::{LockMode, filter::FilterBuilder, result::ResultRef},
    row::{index::EntryRange, value::Value},
    wire::Reader as Bytes,
};
use twofold_sql_bind::rewrite::conditions::{all_columns, column};
use twofold_sql_plan::{
    Access, Pushed, Wish,
    access_path::{Choice, choose, has_collation},
    estimate::{FETCH_ROW, HANDLE_ROW, REQUEST, matching_rows},
    filter::push_down,
    index_choice::{WORKER_SKIP, skipped_index, workers_skip},
    intervals::Derivation,
    operators::{Node, Plan, Scan},
    range::{RANGES_MAX, columns_of, direction, fixed_among},
};

use super::{
    Demand, Env, Flow, Halt, IndexScan, Opened, Sink, Source, finished,
    pipeline::{TIDY_BYTES_MAX, TIDY_ROWS_MAX, leading_columns},
    read::{Path, Reader, union_of},
    sample, scan,
    trace::{AccessReport, measured},
};

/// A skip scan reads its rows once it has so many ranges.
const SKIPPED_RANGES_MAX: usize = 1024;
/// The rows of a group from which a worker's seek costs less than reading them.
const SEEK_ROWS_MIN: f64 = 32.0;
/// The groups of a loose index scan that are priced as workers' seeks. Each takes requests if their spellings differ.
const WORKER_GROUPS_MAX: f64 = 64.0;

/// A search for the first matching row among the entries with one value of the leading columns.
#[derive(Clone, Copy, PartialEq)]
struct Probe {
    index: usize,
    descending: bool,
    /// The column of MIN or MAX, whose NULLs are passed over.
    not_null: Option<usize>,
    partition: Option<PartitionId>,
}

/// A scan that returns only the rows of its probes.
struct Seek<'e> {
    scan: &'e Scan,
    /// The number of leading columns whose values are the groups. Unless it is 0, all probes have the same index.
    depth: usize,
    probes: Vec<Probe>,
}

impl Probe {
    fn first(index: usize) -> Probe {
        Probe { index, descending: false, not_null: None, partition: None }
    }
}

/// Whether a scan can be replaced. Seeks neither lock ranges, nor see the transaction's writes, nor use a join's keys.
fn is_plain(scan: &Scan, demand: &Demand, env: &Env<'_>) -> bool {
    scan.preconditions.is_empty()
        && demand.keys.is_empty()
        && scan.lock == LockMode::None
        && env.range_lock(scan) == LockMode::None
        && !env.may_have_written(scan.table.schema.id)
}

/// Opens a skip scan, if the planner prefers one.
pub(super) fn skip_scan<'e>(
    plan: &'e Plan,
    scan: &'e Scan,
    demand: &Demand,
    env: &mut Env<'e>,
) -> Option<Opened<'e>> {
    let (index, depth) =
        skipped_index(scan).filter(|_| is_plain(scan, demand, env) && scan::can_query(scan, env))?;
    let (mut values, demand) = (LeadingValues::new(scan, index, depth, env).ok()?, demand.clone());
    report(plan, scan, index, "Using index for skip scan", env);
    if workers_skip(scan, (index, depth), &env.context) {
        return Some(scan::query_ranges(plan, scan, (index, vec![EntryRange::default()]), &demand, env));
    }
    Some(Opened::new(async move |env, sink| {
        let mut ranges = Vec::new();
        loop {
            let next = Box::pin(values.next(env)).await?;
            if let Some(prefix) = next.clone() {
                ranges.extend(
                    derivation(scan, Probe::first(index), env).within(prefix, scan.filter.as_ref())?.ranges,
                );
            }
            if next.is_none() && !ranges.is_empty() || ranges.len() >= SKIPPED_RANGES_MAX {
                scan::query_ranges(plan, scan, (index, std::mem::take(&mut ranges)), &demand, env)
                    .run(env, sink)
                    .await?;
            }
            if next.is_none() {
                return Ok(());
            }
        }
    }))
}

/// Whether the workers can seek past the duplicates of a DISTINCT by themselves.
fn workers_find_groups(scan: &Scan, env: &Env<'_>) -> bool {
    scan::can_query(scan, env)
}

fn report(plan: &Plan, scan: &Scan, index: usize, note: &str, env: &mut Env<'_>) {
    if let Some(report) = env.report(plan) {
        let key = Some(scan.table.schema.indexes[index].name.clone());
        report.access =
            Some(AccessReport { kind: "range", key, extra: vec![note.into()], ..AccessReport::default() });
    }
}

/// Opens the input of a grouping or a DISTINCT so that it returns only the rows that decide the result, if that is cheaper.
pub(super) async fn deciding_rows<'e>(
    input: &'e Plan,
    (keys, aggregates): (&[(Expr, Fold)], &[Aggregate]),
    demand: &Demand,
    env: &mut Env<'e>,
) -> Result<Option<Opened<'e>>, Halt> {
    let Node::Scan(scan) = &input.node else { return Ok(None) };
    let own = |expr: &Expr, collation| {
        let own = scan.column(input.columns[column(expr)?])?;
        has_collation(&scan.table, own, collation).then_some(own)
    };
    let key = |(key, fold): &(Expr, Fold)| match (key, *fold) {
        (key, Fold::None) => own(key, Default::default()),
        (key, Fold::Text(collation)) => own(key, collation),
        (_, Fold::Json) => None,
    };
    let extreme = |aggregate: &Aggregate| {
        let is_extreme = matches!(aggregate.kind, AggregateKind::Min | AggregateKind::Max);
        let argument = aggregate.argument.as_ref().filter(|_| is_extreme)?;
        Some((own(argument, aggregate.collation)?, aggregate.kind == AggregateKind::Max))
    };
    let extremes = aggregates.iter().map(extreme).collect::<Option<Vec<_>>>();
    let (Some(keys), Some(extremes)) = (keys.iter().map(key).collect::<Option<Vec<_>>>(), extremes) else {
        return Ok(None);
    };
    let (seek, note) = match (keys.len(), extremes.len()) {
        _ if !is_plain(scan, demand, env) => return Ok(None),
        // An ordinary ordered scan finds a lone extreme.
        (0, 0 | 1) => return Ok(None),
        (0, _) => (Seek::of_extremes(scan, &extremes, env)?, "Using index for MIN and MAX"),
        _ => (Box::pin(Seek::of_groups(scan, &keys, &extremes, env)).await?, "Using index for group-by"),
    };
    if seek.is_none() && extremes.is_empty() {
        return Box::pin(index_of_groups(input, scan, &keys, demand, env)).await;
    }
    Ok(seek.map(|seek| {
        report(input, scan, seek.probes[0].index, note, env);
        measured(input, Opened::new(async move |env, sink| Box::pin(seek.run(input, env, sink)).await), env)
    }))
}

/// Scans an index that begins with the keys of a DISTINCT, whose groups are too many for a request each. Once the consumer has added
/// its grouping to the scan, the workers seek past duplicates.
async fn index_of_groups<'e>(
    plan: &'e Plan,
    scan: &'e Scan,
    keys: &[usize],
    demand: &Demand,
    env: &mut Env<'e>,
) -> Result<Option<Opened<'e>>, Halt> {
    if scan.filter.is_some() || !scan.wish.order.is_empty() || !demand.pushes || !scan::can_query(scan, env) {
        return Ok(None);
    }
    let table = &scan.table;
    let begins_with_keys = |(place, index): (usize, &Index)| {
        let leading = table.schema.key_columns(index).get(..keys.len())?;
        let is_usable =
            table.schema.has_ranges(index) && !index.has_prefix() && !scan.hints.ignored.contains(&place);
        (is_usable && leading.iter().all(|own| keys.contains(&(*own).into()))).then_some(place)
    };
    let Some(index) = table.schema.indexes.iter().enumerate().find_map(begins_with_keys) else {
        return Ok(None);
    };
    let statistics = sample::current(table, env.backend).await?;
    if statistics.rows < (SEEK_ROWS_MIN * statistics.distinct(keys)).max(4.0 * TIDY_ROWS_MAX as f64) {
        return Ok(None);
    }
    report(plan, scan, index, "Using index for group-by", env);
    let opened = scan::open_ranges(plan, scan, (index, vec![EntryRange::default()]), demand, env);
    Ok(Some(measured(plan, opened, env)))
}

impl<'e> Seek<'e> {
    /// One probe for each MIN or MAX, given as its column and whether it is a MAX.
    fn of_extremes(
        scan: &'e Scan,
        extremes: &[(usize, bool)],
        env: &Env<'_>,
    ) -> Result<Option<Seek<'e>>, SqlError> {
        let choice =
            Choice { ignored: &scan.hints.ignored, preference: scan.preference, batches_ranges: false };
        let mut probes = Vec::new();
        for &(column, descending) in extremes {
            let wish = Wish { order: vec![(column, descending)], first: true };
            let found = match choose(&scan.table, scan.filter.as_ref(), &wish, choice, &env.context)? {
                Access::Ranges(found) if found.ordered => found,
                _ => return Ok(None),
            };
            let partition = found.hash.map(|hash| hash.partition(env.backend.cluster().partitions));
            let probe = Probe { descending, not_null: Some(column), partition, ..Probe::first(found.index) };
            probes.extend((!probes.contains(&probe)).then_some(probe));
        }
        Ok(Some(Seek { scan, depth: 0, probes }))
    }

    /// A loose index scan.
    async fn of_groups(
        scan: &'e Scan,
        keys: &[usize],
        extremes: &[(usize, bool)],
        env: &mut Env<'_>,
    ) -> Result<Option<Seek<'e>>, SqlError> {
        let table = &scan.table;
        for (place, index) in table.schema.indexes.iter().enumerate() {
            let declared = table.schema.key_columns(index);
            let is_declared = |column: usize| declared.contains(&(column as u16));
            // Another index might serve a condition on other columns better.
            if !table.schema.has_ranges(index)
                || scan.hints.ignored.contains(&place)
                || !keys.iter().all(|key| is_declared(*key))
                || !scan.filter.iter().all(|filter| all_columns(filter, is_declared))
            {
                continue;
            }
            let fixed = fixed_among(table, columns_of(table, index), scan.filter.as_ref(), &env.context)?;
            let depth =
                declared.iter().rposition(|own| keys.contains(&(*own).into())).map_or(0, |last| last + 1);
            let leading: Vec<usize> = columns_of(table, index).take(depth).collect();
            let gives_order = |last: Option<usize>| {
                let order = leading.iter().copied().chain(last).map(|column| (column, false)).collect();
                direction(table, index, &fixed, &Wish { order, first: false }).is_some()
            };
            if !gives_order(None)
                || !leading.iter().all(|column| keys.contains(column) || fixed.contains(column))
                || !extremes.iter().all(|(column, _)| gives_order(Some(*column)))
            {
                continue;
            }
            let extreme =
                |&(column, descending)| Probe { descending, not_null: Some(column), ..Probe::first(place) };
            let probes: Vec<Probe> = extremes.iter().map(extreme).collect();
            let statistics = sample::current(table, env.backend).await?;
            let requests = (1 + probes.len().max(1)) as f64;
            // A selective filter usually keeps fewer groups too.
            let rows = matching_rows(scan, &statistics, &env.context);
            let groups = statistics.distinct(&leading) * (2.0 * rows / statistics.rows).min(1.0);
            let is_at_workers =
                probes.is_empty() && groups <= WORKER_GROUPS_MAX && workers_find_groups(scan, env);
            let per_group = if is_at_workers { WORKER_SKIP } else { requests * REQUEST };
            if groups.max(1.0) * per_group < rows * (FETCH_ROW + HANDLE_ROW) {
                let probes = if probes.is_empty() { vec![Probe::first(place)] } else { probes };
                return Ok(Some(Seek { scan, depth, probes }));
            }
        }
        Ok(None)
    }

    async fn run(self, plan: &'e Plan, env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
        if self.depth == 0 {
            // All probes must see one snapshot.
            env.footprint.is_single_read = false;
            return self.visit(&[], env, sink).await;
        }
        if let Some(groups) = self.groups_at_workers(plan, env).await? {
            return sink.push(env, groups).await;
        }
        let mut values = LeadingValues::new(self.scan, self.probes[0].index, self.depth, env)?;
        while let Some(values) = values.next(env).await? {
            self.visit(&values, env, sink).await?;
        }
        Ok(())
    }

    /// The distinct rows in the order of the index, from one query scan in which the workers seek past duplicates.
    async fn groups_at_workers(&self, plan: &'e Plan, env: &mut Env<'e>) -> Result<Option<Batch>, Halt> {
        let (scan, probe, schema) = (self.scan, self.probes[0], &self.scan.table.schema);
        if probe.not_null.is_some() || !workers_find_groups(scan, env) {
            return Ok(None);
        }
        let ranges = derivation(scan, probe, env).of(scan.filter.as_ref())?.ranges;
        if ranges.is_empty() {
            return Ok(None);
        }
        let opened = scan::open_ranges(plan, scan, (probe.index, ranges), &Demand::default(), env);
        let Source::Remote(mut pipeline) = opened.source else { return Ok(None) };
        let columns: Vec<u16> = scan.output.iter().map(|at| scan.read[*at]).collect();
        let folding =
            |column: &u16| Fold::of(scan.table.sql_type((*column).into()), schema.column(*column).collation);
        let foldings: Vec<Fold> = columns.iter().map(folding).collect();
        let keys =
            pipeline.values.iter().zip(&foldings).map(|(value, fold)| (value.clone(), *fold)).collect();
        if !pipeline.close(Output::Groups(Grouping { keys, aggregates: Vec::new() })) {
            return Ok(None);
        }
        // Each row is followed by its folded values.
        let (width, mut is_too_large) = (columns.len(), false);
        let mut rows = Batch::new(2 * width);
        let mut collect = async |_: &mut Env<'e>, batch: Batch| {
            for row in batch.rows() {
                let folded = row.iter().zip(&foldings).map(|(value, folding)| folding.apply(value));
                rows.push(row.iter().cloned().chain(folded));
            }
            is_too_large = rows.len() > 8 * TIDY_ROWS_MAX || rows.bytes() > 8 * TIDY_BYTES_MAX;
            if is_too_large { Err(Halt::Enough) } else { Ok(()) }
        };
        let flow = pipeline.stream(env, &mut collect).await;
        finished(flow, is_too_large)?;
        let leading = schema.key_columns(&schema.indexes[probe.index]).iter();
        let places = leading.filter_map(|own| columns.iter().position(|column| column == own));
        let by_index: Vec<SortKey> =
            places.map(|at| SortKey { column: width + at, descending: false }).collect();
        let mut order: Vec<usize> = (0..rows.len()).collect();
        order.sort_by(|a, b| compare_rows(rows.row(*a), rows.row(*b), &by_index));
        // If workers spell a value differently, only a probe can tell which row is the first.
        let mut is_ambiguous = false;
        order.dedup_by(|a, b| {
            let (a, b) = (rows.row(*a), rows.row(*b));
            let is_same_group = key::equal(&a[width..], &b[width..]);
            is_ambiguous |= is_same_group && a[..width] != b[..width];
            is_same_group
        });
        Ok((!is_too_large && !is_ambiguous).then(|| leading_columns(&mut rows, Some(&order), width)))
    }

    /// Runs the probes for one value of the leading columns.
    async fn visit(&self, values: &[Value], env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
        let mut has_row = false;
        for probe in &self.probes {
            has_row |= self.read(*probe, values, env, sink).await?;
        }
        // A group exists even if it has only NULLs.
        if self.depth > 0 && !has_row && self.probes[0].not_null.is_some() {
            self.read(Probe::first(self.probes[0].index), values, env, sink).await?;
        }
        Ok(())
    }

    /// Returns whether it has found a row.
    async fn read(
        &self,
        probe: Probe,
        values: &[Value],
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Result<bool, Halt> {
        let (scan, mut conditions) = (self.scan, FilterBuilder::new());
        let ranges = derivation(scan, probe, env).within(values.to_vec(), scan.filter.as_ref())?.ranges;
        let ranges = ranges.into_iter().map(|range| (range, probe.partition)).collect();
        let is_filtered =
            push_down(&scan.table, scan.filter.as_ref(), &env.context, &mut conditions)? == Pushed::All;
        let reader = Reader {
            is_whole_scan: false,
            scan,
            locks: false,
            sorted: true,
            own: None,
            conditions,
            is_filtered,
            key_filters: Vec::new(),
            rows: Some(1),
            returned: 0,
            mode: env.latest(scan),
        };
        let extreme = probe.not_null.and_then(|column| scan.read.binary_search(&(column as u16)).ok());
        let extreme = extreme.and_then(|read| scan.output.iter().position(|at| *at == read));
        let mut has_row = false;
        let mut pass = async |env: &mut Env<'e>, mut batch: Batch| {
            // The ranges do not exclude NULL if the filter fixes the column to it.
            batch.retain(|row| Ok::<_, SqlError>(extreme.is_none_or(|at| !row[at].is_null())))?;
            batch.truncate(1);
            let is_found = !batch.is_empty();
            sink.push(env, batch).await?;
            has_row = is_found;
            if has_row { Err(Halt::Enough) } else { Ok(()) }
        };
        let path = Path::Ranges { index: probe.index, ranges, descending: probe.descending };
        let flow = reader.run(path, env, &mut pass).await;
        finished(flow, has_row).map(|()| has_row)
    }
}

/// The distinct values of an index's leading columns among the entries that a scan's filter allows, in their order.
struct LeadingValues<'e> {
    scan: &'e Scan,
    index: usize,
    /// The number of columns.
    depth: usize,
    /// What is left to search, last first.
    ranges: Vec<EntryRange>,
}

impl<'e> LeadingValues<'e> {
    fn new(scan: &'e Scan, index: usize, depth: usize, env: &Env<'_>) -> Result<LeadingValues<'e>, SqlError> {
        let mut ranges = derivation(scan, Probe::first(index), env).of(scan.filter.as_ref())?.ranges;
        ranges.reverse();
        Ok(LeadingValues { scan, index, depth, ranges })
    }

    async fn next(&mut self, env: &mut Env<'_>) -> Result<Option<Vec<Value>>, SqlError> {
        // The values and their rows must be read in one snapshot.
        env.footprint.is_single_read = false;
        while let Some(range) = self.ranges.last() {
            let Some(values) = self.first_value(range, env).await? else {
                self.ranges.pop();
                continue;
            };
            // A value can have entries in several ranges.
            match derivation(self.scan, Probe::first(self.index), env)
                .whole(&values)
                .ok_or_else(malformed)?
                .to
            {
                Some(end) => {
                    self.ranges.iter_mut().for_each(|range| range.from = (&end).max(&range.from).clone())
                }
                None => self.ranges.clear(),
            }
            return Ok(Some(values));
        }
        Ok(None)
    }

    /// The leading columns of the first entry in a range.
    async fn first_value(
        &self,
        range: &EntryRange,
        env: &mut Env<'_>,
    ) -> Result<Option<Vec<Value>>, SqlError> {
        if range.is_empty() {
            return Ok(None);
        }
        let (table, index) = (&self.scan.table, &self.scan.table.schema.indexes[self.index]);
        let leading: Vec<u16> =
            columns_of(table, index).take(self.depth).map(|column| column as u16).collect();
        let columns = union_of(&[&leading]);
        let scan = IndexScan {
            schema: table.schema.clone(),
            program: program(&columns, &FilterBuilder::new(), None),
            ranges: Some(Ranges {
                index: index.id,
                ranges: vec![range.clone()],
                descending: false,
                partition: None,
            }),
        };
        let mut replies =
            if env.is_consistent() { env.snapshot().await?.scan(scan) } else { env.backend.scan(scan) };
        while let Some(results) = replies.next(1).await? {
            env.pause().await?;
            let Some(result) = results.iter().next() else { continue };
            let row = ResultRef::parse(&mut Bytes::new(result?, "row")).map_err(Error::from)?.before;
            let values =
                row.ok_or_else(malformed)?.values().collect::<Result<Vec<_>, _>>().map_err(Error::from)?;
            let value =
                |column| Some(values.get(columns.binary_search(column).ok()?)?.borrowed().into_owned());
            return leading.iter().map(value).collect::<Option<_>>().ok_or_else(malformed).map(Some);
        }
        Ok(None)
    }
}

fn derivation<'d>(scan: &'d Scan, probe: Probe, env: &'d Env<'_>) -> Derivation<'d> {
    Derivation {
        table: &scan.table,
        index: &scan.table.schema.indexes[probe.index],
        ranges_max: RANGES_MAX,
        allows_exclusions: true,
        not_null: probe.not_null,
        context: &env.context,
    }
}

fn malformed() -> SqlError {
    SqlError::new(codes::INTERNAL, "malformed response from a data node")
}
