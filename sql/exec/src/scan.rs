//! Opens a scan: chooses its access path, and whether it runs as a query scan or through [`Reader`].

use std::collections::BTreeSet;

use twofold_cluster_client::query::QuerySource;
use twofold_expr::{
    error::{SqlError, codes},
    expression::{Context, tree::Expr},
    program::{
        cost::is_pushable_at,
        tree::{KeyFilter, Output, Program},
    },
};
use twofold_proto::{
    error::counted,
    message::WhenLocked,
    operation::{LockMode, filter::FilterBuilder},
    row::{index::EntryRange, key::distribution_hash},
};
use twofold_sql_bind::{
    rewrite::conditions::{contains, fold},
    tree::Order,
};
use twofold_sql_plan::{
    Access, Pushed, Wish,
    access_path::{Choice, choose},
    estimate::{REQUEST, SHIP_ROW},
    exact_range::KnownIndex,
    filter::push_down,
    index_choice::workers_skip,
    operators::{Plan, Preference, Scan},
    range::{Ranges, columns_of, is_contradiction},
};

use super::{
    Demand, Env, Halt, Opened, Source, cursor, first_unlocked, global_index,
    isolation::Extent,
    lookup::{self, Chosen},
    own_rows::OwnRows,
    pipeline::{KEY_FILTERS_MAX, Pipeline, is_acceptable},
    range_locks::RangeLocks,
    read::{Path, Reader, key_index},
    rows,
    search::Lookup,
    seek,
    trace::AccessReport,
};

/// Up to this many keys are read by ordinary operations, which cost less than setting up a program.
const FEW_KEYS: usize = 32;
/// Likewise, the rows of a range that an ordered scan reads.
const SHORT_RANGE_ROWS: f64 = 1000.0;
/// The values of a subquery that are sent to the data nodes as an IN list.
const SET_VALUES_MAX: usize = 4096;

/// A read that locks no rows locks its whole ranges if its LIMIT is larger than this, and can then be a query scan.
const PREFIX_ROWS_MAX: u64 = 16_384;

/// The way to a scan's rows.
struct Way {
    path: Path,
    /// Whether the rows come in the order that the planner asked for.
    sorted: bool,
    /// Whether the keys of a join determine the path.
    is_lookup: bool,
    /// Whether a global index serves it.
    is_global: bool,
    /// Whether the path has only rows that satisfy the filter.
    is_exact: bool,
    /// The columns that the path restricts.
    columns: usize,
    key_filters: Vec<KeyFilter>,
    /// Set if a search index finds the rows. The path is then the table.
    search: Option<Lookup>,
}

pub(super) fn open<'e>(
    plan: &'e Plan,
    scan: &'e Scan,
    env: &mut Env<'e>,
    demand: Demand,
) -> Result<Opened<'e>, Halt> {
    for condition in &scan.preconditions {
        if !condition.holds(&[], &env.context)? && !env.is_dry() {
            return Ok(Opened::new(async |_, _| Ok(())));
        }
    }
    if let Some(opened) = seek::skip_scan(plan, scan, &demand, env) {
        return Ok(opened);
    }
    let (locks, has_written) = (env.locks_rows(scan), env.may_have_written(scan.table.schema.id));
    let can_query = can_query(scan, env);
    // The rows that the transaction has written are read separately. Merging them into the order is worthwhile under a LIMIT.
    let wants_order = !scan.wish.order.is_empty();
    let key_index = key_index(&scan.table.schema);
    let locks_ranges = env.range_lock(scan) != LockMode::None;
    // A cursor finds uncommitted rows, the transaction's own included, and locks no further than it has read.
    let may_walk = (locks || locks_ranges && demand.rows.is_some_and(|rows| rows <= PREFIX_ROWS_MAX))
        && key_index.is_some()
        && env.has_locking_scans();
    let merges = has_written && wants_order && demand.rows.is_some() && !may_walk;
    let own = merges.then(|| OwnRows::for_scan(scan, env)).flatten();
    let can_sort = wants_order && (!has_written || own.is_some() || may_walk);
    let is_plain_read = !locks && !locks_ranges && !has_written && demand.keys.is_empty();
    let known_index = env.known_index.filter(|_| is_plain_read);
    let mut way = find_way(scan, env, &demand, (can_query, can_sort, locks), known_index)?;
    if !scan.table.schema.search_indexes().is_empty() {
        way.prefer_search(scan, &env.context)?;
    }
    if way.columns == 0
        && !env.is_dry()
        && scan.filter.as_ref().is_some_and(|filter| is_contradiction(&scan.table, filter, &env.context))
        && !(env.requires_key && scan.returns_key())
    {
        return Ok(Opened::new(async |_, _| Ok(())));
    }
    // Reads by key see the transaction's writes themselves, so this must precede the sorting of keys.
    let own = own.filter(|_| way.sorted);
    if locks && demand.rows.is_some() {
        way.sort_keys(scan);
    }
    way.is_global = global_index::serves(scan, &way.path, env);
    let is_sorted_later = !way.sorted && (wants_order || demand.sorting.is_some());
    let walked = match &way.path {
        _ if !may_walk || !locks && is_sorted_later || way.search.is_some() => None,
        Path::Ranges { index, ranges, .. } => {
            Some(*index).filter(|_| !locks_ranges || way.sorted || ranges.len() <= FEW_KEYS)
        }
        Path::Table => key_index,
        Path::Keys(_) | Path::Unique(_) => None,
    };
    if env.requires_key && scan.returns_key() && !way.is_lookup && way.search.is_none() {
        check_uses_key(scan, &env.context)?;
    }
    let mut conditions = FilterBuilder::new();
    let pushed = match way.path {
        Path::Keys(_) | Path::Unique(_) => Pushed::Nothing,
        _ if way.is_exact => Pushed::All,
        _ => push_down(&scan.table, scan.filter.as_ref(), &env.context, &mut conditions)?,
    };
    let is_query = can_query
        && walked.is_none()
        && match &way.path {
            Path::Keys(keys) => keys.len() > FEW_KEYS && !env.locks_plain_reads(),
            Path::Unique(_) => false,
            _ if way.search.is_some() => true,
            _ if way.sorted => false,
            // LIMIT without ORDER BY should return the same rows each time.
            _ if demand.visible
                && demand.rows.is_some()
                && scan.wish.order.is_empty()
                && !way.is_lookup
                && way.path.requests() == 1 =>
            {
                false
            }
            // Hashing the text of a few rows on the workers costs more than sending it.
            Path::Ranges { .. } if pushed == Pushed::All && returns_text(scan) && is_narrow(scan, &way) => {
                false
            }
            // An ordered scan of one short range costs less than setting up a program.
            Path::Ranges { ranges, index, .. } => {
                let is_long = !demand.visible && !way.is_lookup && scan.examined > SHORT_RANGE_ROWS;
                let mut later =
                    way.columns + 1..scan.table.schema.key_columns(&scan.table.schema.indexes[*index]).len();
                ranges.len() > 1
                    || later.any(|position| workers_skip(scan, (*index, position), &env.context))
                    || is_long
                    || pushed != Pushed::All
                    || demand.pushes
                    || !way.key_filters.is_empty()
            }
            Path::Table => true,
        };
    if env.trace.is_some() {
        let mut report = describe(scan, &way, is_query, pushed, &demand, env);
        way.search.iter().for_each(|search| search.describe(&scan.table.schema, &mut report));
        env.report(plan).into_iter().for_each(|own| own.access = Some(report.clone()));
    }
    if is_query {
        return Ok(query(plan, scan, way, &demand, env));
    }
    let Way { path, sorted, key_filters, is_lookup, is_global, columns, search, .. } = way;
    let own =
        match has_written && search.is_none() && !sorted && !locks && walked.is_none() && !scan.returns_key()
        {
            true => OwnRows::for_tidy_result(scan, &path, &demand, env),
            false => own,
        };
    let mut reader = Reader {
        scan,
        locks,
        sorted,
        own,
        conditions,
        is_filtered: pushed == Pushed::All,
        key_filters,
        rows: demand.rows.filter(|_| !(locks && is_sorted_later)),
        returned: 0,
        is_whole_scan: false,
        mode: env.latest(scan),
    };
    if let Some(search) = search {
        return Ok(Opened::new(async move |env, sink| Box::pin(reader.by_search(search, env, sink)).await));
    }
    if locks
        && is_sorted_later
        && scan.when_locked == WhenLocked::Skip
        && !env.is_dry()
        && let Some((order, rows)) = limited_order(scan, &demand)
    {
        reader.rows = Some(rows);
        let run = async move |env: &mut Env<'e>, sink: &mut dyn super::Sink<'e>| {
            Box::pin(first_unlocked::run(reader, order, demand.keys, env, sink)).await
        };
        return Ok(Opened::new(run).sorted(true));
    }
    if let Some(index) = walked {
        let is_streamed = walked == key_index && !is_lookup && !is_sorted_later;
        let contended = env.contended(scan, is_streamed.then_some(columns));
        let run = async move |env: &mut Env<'e>, sink: &mut dyn super::Sink<'e>| {
            Box::pin(cursor::run(reader, (path, index), contended, env, sink)).await
        };
        return Ok(Opened::new(run).sorted(sorted));
    }
    if is_global {
        return Ok(
            Opened::new(async move |env, sink| reader.by_global_index(path, env, sink).await).sorted(sorted)
        );
    }
    reader.is_whole_scan = !is_lookup && path.requests() == 1;
    Ok(Opened::new(async move |env, sink| reader.run(path, env, sink).await).sorted(sorted))
}

/// Whether a query scan can serve a scan. It neither locks rows nor sees the transaction's writes.
pub(super) fn can_query(scan: &Scan, env: &Env<'_>) -> bool {
    !env.locks_rows(scan)
        && !env.may_have_written(scan.table.schema.id)
        && !may_read_parts(scan)
        && Program::can_return(scan.read.iter().map(|column| scan.table.sql_type((*column).into())))
}

/// A query scan of these ranges of the index at this position.
pub(super) fn query_ranges<'e>(
    plan: &'e Plan,
    scan: &'e Scan,
    (index, ranges): (usize, Vec<EntryRange>),
    demand: &Demand,
    env: &mut Env<'e>,
) -> Opened<'e> {
    match open_ranges(plan, scan, (index, ranges), demand, env).source {
        // The caller counts the rows for EXPLAIN.
        Source::Remote(pipeline) => Opened::new(async move |env, sink| pipeline.stream(env, sink).await),
        source => Opened { source, sorted: false },
    }
}

/// Like [`query_ranges`], but the caller can still add work for the data nodes.
pub(super) fn open_ranges<'e>(
    plan: &'e Plan,
    scan: &'e Scan,
    (index, ranges): (usize, Vec<EntryRange>),
    demand: &Demand,
    env: &mut Env<'e>,
) -> Opened<'e> {
    let ranges = ranges.into_iter().map(|range| (range, None)).collect();
    query(plan, scan, Way::of(Path::Ranges { index, ranges, descending: false }, 2), demand, env)
}

/// The order that the consumer wants, by positions in [`Scan::read`], if it needs only so many of the first rows.
fn limited_order(scan: &Scan, demand: &Demand) -> Option<(Vec<Order>, u64)> {
    if let Some(sorting) = &demand.sorting {
        let as_read = |key: &Order| Order {
            expr: key.expr.with_columns(&|at, sql_type| Expr::Column(scan.output[at], sql_type)),
            descending: key.descending,
        };
        return Some((sorting.order.iter().map(as_read).collect(), sorting.rows?));
    }
    let as_read = |&(column, descending): &(usize, bool)| {
        let value =
            Expr::Column(scan.read.binary_search(&(column as u16)).ok()?, scan.table.sql_type(column));
        Some(Order { expr: value.sort_key_by(scan.table.schema.column(column).collation), descending })
    };
    Some((
        scan.wish.order.iter().map(as_read).collect::<Option<_>>()?,
        demand.rows.filter(|_| !scan.wish.first)?,
    ))
}

/// Fails unless an index could serve the scan's filter, whichever path the statistics favor.
fn check_uses_key(scan: &Scan, context: &Context<'_>) -> Result<(), SqlError> {
    match choose(&scan.table, scan.filter.as_ref(), &Wish::default(), Choice::default(), context)? {
        Access::Scan | Access::Ranges(Ranges { columns: 0, .. }) => Err(SqlError::new(
            codes::UNSAFE_UPDATE,
            "You are using safe update mode and you tried to update a table without a WHERE that uses a KEY column.",
        )),
        _ => Ok(()),
    }
}

/// Whether a scan may meet values that are stored in parts, which a query scan cannot read.
pub(super) fn may_read_parts(scan: &Scan) -> bool {
    let schema = &scan.table.schema;
    schema.parts().is_some()
        && scan.read.iter().any(|column| schema.columns[usize::from(*column)].column_type.is_large())
}

fn find_way(
    scan: &Scan,
    env: &Env<'_>,
    demand: &Demand,
    (can_query, can_sort, locks): (bool, bool, bool),
    known_index: Option<&KnownIndex>,
) -> Result<Way, SqlError> {
    let (table, filter, context) = (&scan.table, scan.filter.as_ref(), &env.context);
    let choice =
        Choice { ignored: &scan.hints.ignored, preference: scan.preference, batches_ranges: can_query };
    if let Some(found) = known_index.and_then(|known| known.range(scan, choice, context)) {
        return Ok(Way { is_exact: true, ..Way::of_ranges(found, env) });
    }
    let no_wish = Wish::default();
    let mut access = choose(table, filter, if can_sort { &scan.wish } else { &no_wish }, choice, context)?;
    if let Access::Ranges(ranges) = &mut access
        && ranges.ordered
    {
        let is_slow = match demand.rows {
            Some(_) => ranges.ranges.len() > 64,
            // Sorting is faster than a request for each range, or than sending every row for a filter on the API node.
            None if can_query => {
                ranges.ranges.len() > 4
                    || ranges.columns == 0
                        && push_down(table, filter, context, &mut FilterBuilder::new())? != Pushed::All
            }
            // A row can move in a secondary index before it is locked.
            None => locks && !table.schema.indexes[ranges.index].columns.is_empty(),
        };
        if is_slow {
            access = choose(table, filter, &no_wish, choice, context)?;
        }
    }
    // Even with a request for each, many ranges cost less than a large table.
    if !can_query
        && access == Access::Scan
        && let Some(statistics) = &scan.statistics
    {
        let all = choose(table, filter, &no_wish, Choice { batches_ranges: true, ..choice }, context)?;
        if matches!(&all, Access::Ranges(all) if all.ranges.len() as f64 * REQUEST < statistics.rows * SHIP_ROW)
        {
            access = all;
        }
    }
    let mut way = match access {
        Access::Keys(keys) => Way::of(Path::Keys(keys), table.schema.primary_key.len()),
        Access::Unique(unique) => {
            let columns = table.schema.indexes[unique.index].columns.len();
            Way::of(Path::Unique(unique), columns)
        }
        Access::Scan => Way::of(Path::Table, 0),
        Access::Ranges(found) => {
            let is_exact = known_index.is_some_and(|known| known.learn(scan, &found, choice, context));
            Way { is_exact, ..Way::of_ranges(found, env) }
        }
    };
    if demand.keys.is_empty() {
        return Ok(way);
    }
    let mut exhausted = None;
    if !matches!(way.path, Path::Keys(_) | Path::Unique(_))
        && let Some(Chosen { lookup, path, exhausts }) = lookup::choose(scan, &demand.keys, can_query, env)?
    {
        (way, exhausted) = (Way { is_lookup: true, ..Way::of(path, lookup.keyed().count()) }, exhausts);
    }
    let sets = demand.keys.iter().enumerate().filter(|(position, _)| Some(*position) != exhausted);
    way.key_filters = sets.filter_map(|(_, set)| set.filter(scan)).take(KEY_FILTERS_MAX).collect();
    Ok(way)
}

fn returns_text(scan: &Scan) -> bool {
    scan.output
        .iter()
        .filter_map(|at| scan.read.get(*at))
        .any(|column| scan.table.sql_type((*column).into()).is_text())
}

/// Whether a way is one range of an integer primary key that has room for only a few rows.
fn is_narrow(scan: &Scan, way: &Way) -> bool {
    let (Path::Ranges { index, ranges, .. }, [key]) = (&way.path, &scan.table.schema.primary_key[..]) else {
        return false;
    };
    let [(EntryRange { from, to: Some(to) }, _)] = &ranges[..] else { return false };
    let is_integer = scan.table.schema.indexes[*index].columns.is_empty()
        && scan.table.sql_type((*key).into()).is_integer();
    // Such an entry is a big-endian number, which a bound may extend or shorten.
    let width = from.len().min(to.len()).min(size_of::<u64>());
    let number =
        |entry: &[u8]| entry[..width].iter().fold(0u64, |number, byte| number << 8 | u64::from(*byte));
    is_integer && width >= 3 && (number(to).saturating_sub(number(from)) as f64) < SHORT_RANGE_ROWS
}

impl Way {
    fn of(path: Path, columns: usize) -> Way {
        Way {
            path,
            sorted: false,
            is_lookup: false,
            is_global: false,
            is_exact: false,
            columns,
            key_filters: Vec::new(),
            search: None,
        }
    }

    fn of_ranges(found: Ranges, env: &Env<'_>) -> Way {
        let partition = found.hash.map(|hash| hash.partition(env.backend.cluster().partitions));
        let ranges = found.ranges.into_iter().map(|range| (range, partition)).collect();
        let path = Path::Ranges { index: found.index, ranges, descending: found.descending };
        Way { sorted: found.ordered, ..Way::of(path, found.columns) }
    }

    /// Changes to a search index, unless the way reads only a few rows.
    #[cold]
    fn prefer_search(&mut self, scan: &Scan, context: &Context<'_>) -> Result<(), SqlError> {
        let is_selective = self.is_lookup
            || matches!(self.path, Path::Keys(_) | Path::Unique(_))
            || self.columns > 0 && matches!(scan.preference, Preference::Index(_));
        if !is_selective && let search @ Some(_) = Lookup::of(scan, context)? {
            *self =
                Way { search, key_filters: std::mem::take(&mut self.key_filters), ..Way::of(Path::Table, 0) };
        }
        Ok(())
    }

    /// Puts a list of keys into the order that the planner asked for, if that is the primary key's.
    fn sort_keys(&mut self, scan: &Scan) {
        let (order, key) = (&scan.wish.order, &scan.table.schema.primary_key);
        let (Path::Keys(keys), Some(&(_, descending))) = (&mut self.path, order.first()) else { return };
        if order.iter().zip(key).all(|(wanted, column)| *wanted == (usize::from(*column), descending)) {
            keys.sort_unstable_by(|a, b| if descending { b.cmp(a) } else { a.cmp(b) });
            self.sorted = true;
        }
    }
}

/// A condition that must hold, as a worker can evaluate it.
pub(super) fn for_workers(condition: &Expr, context: &Context<'_>) -> Expr {
    match (condition, context.given_set(condition)) {
        // A NULL in the set turns false into NULL, and neither holds.
        (Expr::Among(comparison, _), Some(set)) if (1..=SET_VALUES_MAX).contains(&set.values().len()) => {
            let values = set
                .values()
                .iter()
                .map(|value| Expr::Constant(value.clone(), twofold_expr::expression::datum_type(value)));
            let list =
                Expr::In(Box::new(fold(comparison.of.clone(), context)), values.collect::<Vec<_>>().into());
            list.collated_by(Some(comparison.collation))
        }
        _ => fold(condition.clone(), context),
    }
}

fn query<'e>(plan: &'e Plan, scan: &'e Scan, way: Way, demand: &Demand, env: &mut Env<'e>) -> Opened<'e> {
    let (table, context) = (&scan.table, &env.context);
    let mut columns: Vec<_> =
        scan.read.iter().map(|column| (*column, table.sql_type((*column).into()))).collect();
    let read: Vec<Expr> =
        columns.iter().enumerate().map(|(at, (_, sql_type))| Expr::Column(at, *sql_type)).collect();
    let mut index_order = Vec::new();
    if demand.visible && demand.rows.is_none() {
        let key = table.schema.primary_key.iter().map(|column| usize::from(*column));
        let order: Vec<usize> = match &way.path {
            Path::Ranges { index, .. } => columns_of(table, &table.schema.indexes[*index]).collect(),
            _ => key.collect(),
        };
        for column in order {
            let (own, collation) =
                ((column as u16, table.sql_type(column)), table.schema.column(column).collation);
            let position = columns.iter().position(|known| *known == own).unwrap_or_else(|| {
                columns.push(own);
                columns.len() - 1
            });
            index_order.push(Expr::Column(position, own.1).sort_key_by(collation));
        }
    }
    let strict = context.strict.get() && !context.ignore.get();
    let mut program = Program {
        columns,
        filter: vec![],
        key_filters: vec![],
        joins: vec![],
        output: Output::Rows(read.clone()),
        strict,
    };
    let (mut residual, version) = (Vec::new(), env.backend.cluster().version);
    let is_utc = context.time_zone.is_utc();
    for condition in scan.conditions.iter().filter(|_| !way.is_exact) {
        match for_workers(condition, context) {
            folded
                if is_pushable_at(&folded, version)
                    && (is_utc || !twofold_sql_bind::rewrite::local_time::parses_dates(&folded)) =>
            {
                program.filter.push(folded)
            }
            _ => residual.push(condition.clone()),
        }
    }
    // Comparisons of numbers and dates read the stored bytes directly, so they should discard rows first.
    let is_slow = |part: &Expr| part.is_call() || matches!(part, Expr::Like(..) | Expr::Collated(..));
    program.filter.sort_by_key(|condition| contains(condition, &is_slow));
    if !program.filter.is_empty() && !is_acceptable(&program, version) {
        (program.filter, residual) = (Vec::new(), scan.conditions.clone());
    }
    if let Some(access) = env.report(plan).and_then(|report| report.access.as_mut()) {
        let pushed = match (residual.is_empty(), program.filter.is_empty()) {
            (true, _) => Pushed::All,
            (false, false) => Pushed::Part,
            (false, true) => Pushed::Nothing,
        };
        access.extra.splice(..0, scan.filter.as_ref().map(|_| where_clause(pushed).to_owned()));
    }
    let locks = RangeLocks::of(&way.path, scan, env);
    let has_one_partition = way.path.has_one_partition(&table.schema, env.backend.cluster().partitions);
    let source = match way.path {
        _ if let Some(search) = &way.search => search.source(),
        Path::Keys(keys) => QuerySource::Keys(keys),
        Path::Ranges { index, ranges, .. } => {
            QuerySource::Ranges { index: table.schema.indexes[index].id, ranges }
        }
        Path::Table | Path::Unique(_) => QuerySource::Table,
    };
    let values =
        if residual.is_empty() { scan.output.iter().map(|at| read[*at].clone()).collect() } else { read };
    let (width, key_filters, rows) = (program.columns.len(), way.key_filters, demand.rows);
    let pipeline = Pipeline {
        bottom: plan,
        top: plan,
        scan,
        source,
        lookup: way.search,
        uses_global_index: way.is_global,
        locks,
        extent: if has_one_partition { Extent::Partition } else { Extent::Wide },
        is_filtered: residual.is_empty(),
        program,
        version,
        is_utc,
        key_filters,
        values,
        width,
        rows,
        index_order,
        is_closed: false,
        started: None,
    };
    let pipeline = Box::new(pipeline);
    if residual.is_empty() {
        return Opened { source: Source::Remote(pipeline), sorted: false };
    }
    Opened::new(async move |env, sink| {
        let mut rest = async |env: &mut Env<'e>, mut batch: twofold_expr::batch::Batch| {
            batch.retain(|row| rows::all_hold(&residual, row, &env.context))?;
            sink.push(env, rows::pick(batch, &scan.output)).await
        };
        pipeline.stream(env, &mut rest).await
    })
}

fn where_clause(pushed: Pushed) -> &'static str {
    match pushed {
        Pushed::All => "Using where at data nodes",
        Pushed::Part => "Using where, partly at data nodes",
        Pushed::Nothing => "Using where",
    }
}

/// A way in the terms of EXPLAIN. A query scan adds where its filter runs.
fn describe(
    scan: &Scan,
    way: &Way,
    is_query: bool,
    pushed: Pushed,
    demand: &Demand,
    env: &Env<'_>,
) -> AccessReport {
    let (schema, all) = (&scan.table.schema, env.backend.cluster().partitions);
    let by_key = |count: usize| if count == 1 { "const" } else { "range" };
    let whole = EntryRange::default();
    let (kind, index, partitions, rows, requests) = match &way.path {
        Path::Keys(_) if way.is_lookup => ("eq_ref", None, None, None, "batched lookups".to_owned()),
        Path::Unique(unique) if way.is_lookup => {
            ("eq_ref", Some(unique.index), None, None, "batched lookups".to_owned())
        }
        Path::Ranges { index, .. } if way.is_global && !way.is_lookup => {
            ("ref", Some(*index), None, None, "Using global index".to_owned())
        }
        Path::Ranges { index, .. } if way.is_lookup => {
            ("ref", Some(*index), None, None, "batched lookups".to_owned())
        }
        Path::Keys(keys) => {
            let asked: BTreeSet<_> = keys
                .iter()
                .filter_map(|key| Some(distribution_hash(schema, key).ok()?.partition(all)))
                .collect();
            let requests =
                if is_query { "batched lookups".to_owned() } else { counted(keys.len(), "request") };
            (by_key(keys.len()), None, Some(asked.len()), Some(keys.len()), requests)
        }
        Path::Unique(unique) => {
            let count = unique.entries.len();
            (
                by_key(count),
                Some(unique.index),
                None,
                Some(count),
                format!("at most {}", counted(2 * count, "request")),
            )
        }
        Path::Ranges { index, ranges, .. } => {
            let is_routed = ranges.iter().any(|(_, partition)| partition.is_some());
            let kind = if way.columns == 0 || ranges.iter().any(|(range, _)| *range == whole) {
                "index"
            } else {
                "range"
            };
            let count = counted(if is_query { 1 } else { ranges.len() }, "request");
            let requests = format!("at least {count}{}", if is_routed { "" } else { " to each worker" });
            (kind, Some(*index), Some(if is_routed { 1 } else { all.into() }), None, requests)
        }
        Path::Table if is_query || schema.indexes.iter().any(|index| index.columns.is_empty()) => {
            ("ALL", None, Some(all.into()), None, "at least 1 request to each worker".to_owned())
        }
        Path::Table => {
            ("ALL", None, Some(all.into()), None, format!("at least {}", counted(all.into(), "request")))
        }
    };
    let is_by_key = matches!(way.path, Path::Keys(_) | Path::Unique(_));
    let has_filter = scan.conditions.len() > if is_by_key && !way.is_lookup { way.columns } else { 0 };
    let mut extra: Vec<String> =
        (has_filter && !is_query).then(|| where_clause(pushed).to_owned()).into_iter().collect();
    extra.push(requests);
    extra.extend((!way.key_filters.is_empty()).then(|| "Using join key filter".to_owned()));
    let limit = demand
        .rows
        .filter(|_| !is_by_key && pushed == Pushed::All && (way.sorted || scan.wish.order.is_empty()));
    extra.extend(
        limit
            .filter(|_| !demand.pushes || way.sorted)
            .map(|rows| format!("Using limit {rows} at data nodes")),
    );
    let key = index
        .map(|index| schema.indexes[index].name.clone())
        .or_else(|| is_by_key.then(|| "PRIMARY".to_owned()));
    let columns = index.iter().flat_map(|index| &schema.indexes[*index].columns).chain(&schema.primary_key);
    let lengths = columns.take(way.columns).map(|at| schema.column(*at).key_bytes(None));
    let key_bytes = matches!(kind, "const" | "range").then(|| lengths.sum());
    AccessReport { kind, key, key_bytes, partitions, rows, extra }
}
