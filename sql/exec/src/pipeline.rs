//! A query scan, and the program that the operators above it build for the data nodes.

use twofold_cluster_client::query::{Query, QuerySource};
use twofold_expr::{
    batch::Batch,
    error::SqlError,
    expression::{Context, tree::Expr},
    group::aggregate::Grouping,
    key::Fold,
    program::{
        PROGRAM_BYTES_MAX, Reply,
        tree::{KeyFilter, Output, Program},
    },
    sort::{SortKey, compare_rows},
    value::Datum,
};
use twofold_proto::format::ClusterVersion;
use twofold_sql_bind::rewrite::conditions::{column, fold};
use twofold_sql_plan::{
    estimate::matching_rows,
    nesting::index_led_by,
    operators::{Plan, Scan},
};

use super::{
    Env, Flow, Opened, Replies, Sink, isolation::Extent, range_locks::RangeLocks, sample, trace::timed,
};

/// A scan of more rows gains little from an optimistic snapshot, and is likely to meet a change.
const LONG_SCAN_ROWS: f64 = 20_000.0;
/// The Bloom filters of a program. Together they take at most half of it.
pub(super) const KEY_FILTERS_MAX: usize = 2;
/// The encoded size of the rest of a program.
const STAGES_BYTES_MAX: usize = PROGRAM_BYTES_MAX / 4;
/// A result of up to this many rows is put into the order of its index, as applications often assume.
pub(super) const TIDY_ROWS_MAX: usize = 2048;
pub(super) const TIDY_BYTES_MAX: usize = 1 << 20;
/// The estimated rows up to which their order is worth more than grouping them on the data nodes. It allows for a poor estimate.
const UNGROUPED_ROWS_MAX: f64 = 4.0 * TIDY_ROWS_MAX as f64;

/// A scan whose rows have not been read.
pub(super) struct Pipeline<'e> {
    /// The node of the scan, and the last node that the program includes.
    pub bottom: &'e Plan,
    pub top: &'e Plan,
    pub scan: &'e Scan,
    pub source: QuerySource,
    /// Set if it reads a search index.
    pub lookup: Option<super::search::Lookup>,
    /// Whether the source consists of lookups that a global index serves.
    pub uses_global_index: bool,
    /// The range locks that the transaction takes first.
    pub locks: RangeLocks,
    pub extent: Extent,
    /// Whether the program evaluates the scan's whole filter.
    pub is_filtered: bool,
    pub program: Program,
    pub version: ClusterVersion,
    /// Whether the session's time zone is UTC, as that of data nodes is.
    pub is_utc: bool,
    pub key_filters: Vec<KeyFilter>,
    /// The columns of the top node, as expressions of the program's row.
    pub values: Vec<Expr>,
    /// The width of the program's row.
    pub width: usize,
    /// The rows that the consumer expects to need.
    pub rows: Option<u64>,
    /// The sort keys of the index, if the client can see the order of the rows.
    pub index_order: Vec<Expr>,
    /// Whether the program's output has been set to something other than `values`.
    pub is_closed: bool,
    /// The replies, if a union has sent the request already.
    pub started: Option<Box<dyn Replies<Vec<u8>>>>,
}

/// Whether the data nodes accept a program.
pub(super) fn is_acceptable(program: &Program, version: ClusterVersion) -> bool {
    let mut bytes = Vec::new();
    program.suits_any_row_at(version) && {
        program.encode(&mut bytes);
        bytes.len() <= STAGES_BYTES_MAX
    }
}

/// Whether the result of a program depends on the session's time zone, which data nodes do not know.
fn needs_time_zone(program: &Program) -> bool {
    let joins = program.joins.iter().flat_map(|join| join.keys.iter().chain(&join.on).chain(&join.filter));
    let key_filters = program.key_filters.iter().flat_map(|filter| &filter.values);
    let output: Vec<&Expr> = match &program.output {
        Output::Rows(values) | Output::Top { values, .. } => values.iter().collect(),
        Output::Groups(grouping) => {
            let arguments = grouping.aggregates.iter().filter_map(|aggregate| aggregate.argument.as_ref());
            grouping.keys.iter().map(|(key, _)| key).chain(arguments).collect()
        }
    };
    program
        .filter
        .iter()
        .chain(key_filters)
        .chain(joins)
        .chain(output)
        .any(twofold_sql_bind::rewrite::local_time::parses_dates)
}

impl<'e> Pipeline<'e> {
    /// Translates an expression of the top node's columns into one of the program's row.
    pub fn inline(&self, expr: &Expr, context: &Context<'_>) -> Expr {
        inline(expr, &self.values, context)
    }

    /// Changes the program, unless the data nodes would refuse the result.
    pub fn extend(&mut self, change: impl FnOnce(&mut Program)) -> bool {
        let mut program = self.program.clone();
        change(&mut program);
        let is_accepted =
            is_acceptable(&program, self.version) && (self.is_utc || !needs_time_zone(&program));
        if is_accepted {
            self.program = program;
        }
        is_accepted
    }

    /// Makes the workers return groups or the first rows. Nothing can be added afterwards.
    pub fn close(&mut self, output: Output) -> bool {
        self.is_closed = self.extend(|program| program.output = output);
        self.is_closed
    }

    /// Whether the rows are probably few enough to come in the order of their index. If not, gives up that order.
    pub async fn keeps_order(&mut self, env: &mut Env<'_>) -> Result<bool, SqlError> {
        if self.index_order.is_empty() {
            return Ok(false);
        }
        let statistics = sample::current(&self.scan.table, env.backend).await?;
        if statistics.rows <= UNGROUPED_ROWS_MAX
            || matching_rows(self.scan, &statistics, &env.context) <= UNGROUPED_ROWS_MAX
        {
            return Ok(true);
        }
        self.index_order.clear();
        if self.program.joins.is_empty() {
            self.width = self.scan.read.len();
            self.program.columns.truncate(self.width);
            self.program.output = Output::Rows(self.values.clone());
        }
        Ok(false)
    }

    /// Orders the rows of a table scan by an index that begins with its values, as MySQL's DISTINCT does.
    pub fn prefer_index_of_values(&mut self) {
        let (table, columns) = (&self.scan.table, &self.program.columns);
        let own = |value: &Expr| Some(usize::from(columns.get(column(value)?)?.0));
        let Some(own) = self.values.iter().map(own).collect::<Option<Vec<_>>>() else { return };
        let is_scan = matches!(self.source, QuerySource::Table);
        let key = |at: &u16| {
            let value = &self.values[own.iter().position(|own| *own == usize::from(*at))?];
            Some(value.clone().sort_key_by(table.schema.column(*at).collation))
        };
        let index = index_led_by(table, &own).filter(|_| is_scan).unwrap_or_default();
        let keys: Vec<Expr> = index.iter().filter_map(key).collect();
        self.index_order.splice(..0, keys);
    }

    /// Makes each step remove its duplicate rows.
    pub fn close_distinct(&mut self) -> bool {
        let keys: Vec<_> = self.values.iter().map(|value| (value.clone(), Fold::None)).collect();
        !keys.is_empty() && self.close(Output::Groups(Grouping { keys, aggregates: Vec::new() }))
    }

    pub async fn run(self: Box<Self>, env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
        if env.trace.is_none() {
            return self.stream(env, sink).await;
        }
        let top = self.top;
        timed(top, Opened::new(async move |env, sink| self.stream(env, sink).await)).run(env, sink).await
    }

    /// Whether it may read many rows.
    pub fn is_long(&self) -> bool {
        matches!(self.source, QuerySource::Table)
            || self.scan.statistics.is_some() && self.scan.examined > LONG_SCAN_ROWS
    }

    /// The rows that a step should return at most, or 0.
    fn limit(&self) -> u32 {
        self.rows.filter(|_| !self.is_closed).map_or(0, |rows| rows.clamp(1, u32::MAX.into()) as u32)
    }

    /// Completes the program, and moves it and the source into a request.
    pub fn take_query(&mut self) -> Query {
        if self.is_closed {
            self.index_order.clear();
        } else {
            self.program.output = Output::Rows([&self.values[..], &self.index_order].concat());
        }
        self.program.key_filters = std::mem::take(&mut self.key_filters);
        let (source, mut program) = (std::mem::replace(&mut self.source, QuerySource::Table), Vec::new());
        match &self.lookup {
            Some(lookup) => {
                self.program
                    .encode_with_search(&lookup.search(&self.program, &self.scan.table.schema), &mut program);
            }
            None => self.program.encode(&mut program),
        }
        Query { schema: self.scan.table.schema.clone(), source, program, limit: self.limit() }
    }

    /// Runs it without counting its rows for EXPLAIN.
    pub async fn stream(mut self: Box<Self>, env: &mut Env<'e>, sink: &mut dyn Sink<'e>) -> Flow {
        if self.lookup.as_ref().is_some_and(super::search::Lookup::is_approximate) {
            return Box::pin(self.stream_nearest(env, sink)).await;
        }
        let (width, limit) = (self.values.len(), self.limit());
        let (mut replies, mut repeat) = match self.started.take() {
            Some(replies) => (replies, None),
            None => {
                std::mem::take(&mut self.locks).take(self.scan, env).await?;
                if let Some(attempt) = env.attempt.filter(|_| self.is_long() && limit == 0) {
                    attempt.forgo();
                }
                self.find_global_keys(env).await?;
                let query = self.take_query();
                // A trial starts without a snapshot, and restarts in one unless the first reply completes it.
                match env.is_consistent() {
                    false => (env.backend.query(query), None),
                    true if env.may_skip_snapshot(self.extent) => {
                        (env.backend.query(query.clone()), Some(query))
                    }
                    true => (env.snapshot().await?.query(query), None),
                }
            }
        };
        let Pipeline { bottom, scan, is_filtered, index_order, .. } = *self;
        let is_limited =
            limit > 0 && is_filtered && env.footprint.has_exact_limit && scan.wish.order.is_empty();
        let mut held = (!index_order.is_empty()).then(|| Batch::new(width + index_order.len()));
        while let Some(reply) = replies.next(0).await? {
            let Reply { rows: mut batch, warnings, examined } = Reply::decode(&reply)?;
            if let Some(query) = repeat.take()
                && !replies.is_finished()
                && !(is_limited && batch.len() >= limit as usize)
            {
                replies = env.snapshot().await?.query(query);
                continue;
            }
            env.context.warnings.borrow_mut().append(warnings);
            env.report(bottom).into_iter().for_each(|report| report.examined += examined);
            if let Some(all) = held.as_mut().filter(|_| !batch.is_empty()) {
                all.append(std::mem::take(&mut batch));
                if all.len() > TIDY_ROWS_MAX || all.bytes() > TIDY_BYTES_MAX {
                    batch = held.take().unwrap_or_default();
                }
            }
            if !index_order.is_empty() {
                batch = leading_columns(&mut batch, None, width);
            }
            sink.push(env, batch).await?;
            env.pause().await?;
        }
        let Some(mut all) = held else { return Ok(()) };
        let keys: Vec<SortKey> =
            (width..all.width()).map(|column| SortKey { column, descending: false }).collect();
        let mut order: Vec<usize> = (0..all.len()).collect();
        order.sort_by(|a, b| compare_rows(all.row(*a), all.row(*b), &keys));
        sink.push(env, leading_columns(&mut all, Some(&order), width)).await
    }
}

/// Replaces the columns of an expression by these values, and computes its constant parts.
pub(super) fn inline(expr: &Expr, values: &[Expr], context: &Context<'_>) -> Expr {
    fold(expr.with_columns(&|column, _| values[column].clone()), context)
}

/// Moves the first `width` values of each row into a new batch, in the given order of rows.
pub(super) fn leading_columns(batch: &mut Batch, order: Option<&[usize]>, width: usize) -> Batch {
    let mut result = Batch::with_capacity(width, batch.len());
    for index in 0..order.map_or(batch.len(), <[usize]>::len) {
        let row: &mut [Datum] = batch.row_mut(order.map_or(index, |order| order[index]));
        result.push(row[..width].iter_mut().map(std::mem::take));
    }
    result
}
