//! Reads a table through a search index. See `docs/internals/search-indexes.md`.
//!
//! The index only yields candidates. The scan's conditions are evaluated on each of them, as in any other scan.

use std::sync::Arc;

use twofold_cluster_client::query::{Query, QuerySource};
use twofold_expr::{
    batch::Batch,
    error::{SqlError, codes},
    expression::{Context, Function, tree::Expr},
    program::{
        Reply,
        tree::{Output, Program},
    },
    search::TextQuery,
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    catalog::schema::{ColumnType, Schema},
    ids::IndexId,
    row::{index::EntryRange, key::encode_key, value::ValueRef},
    search::{Method, Search, SearchTerm, TERMS_MAX, centroids, elements},
};
use twofold_sql_bind::rewrite::conditions::column;
use twofold_sql_plan::{
    operators::Scan,
    search::{Searchable, index_of, searchable, usable_indexes},
};

use super::{
    Env, Flow, Replies, Sink,
    pipeline::Pipeline,
    range_locks::RangeLocks,
    read::{KEY_OVERHEAD, Path, Reader},
    trace::AccessReport,
};

/// The share of a vector index's lists that a search reads by default, and their least number.
const PROBED_DIVISOR: usize = 16;
const PROBES_MIN: usize = 8;
/// The factor by which a vector search widens if it has found too few rows.
const WIDENING: usize = 4;

/// What a scan looks for in a search index.
pub(super) struct Lookup {
    pub index: IndexId,
    wanted: Wanted,
}

enum Wanted {
    /// A full-text query, after its encoding.
    Text(Datum, TextQuery),
    Elements(Search),
    /// The lists of a vector index, the nearest first.
    Nearest(Vec<usize>),
}

impl Lookup {
    /// The first condition of a scan that an index can serve with its current values.
    pub fn of(scan: &Scan, context: &Context<'_>) -> Result<Option<Lookup>, SqlError> {
        for Searchable { index, arguments } in searchable(scan) {
            let wanted = if index.method == Method::Array {
                let (values, needs_all) =
                    (arguments[1].evaluate(&[], context)?, arguments[2].holds(&[], context)?);
                let term = |key: &[u8]| SearchTerm {
                    key: key.to_vec(),
                    is_required: needs_all,
                    ..SearchTerm::default()
                };
                let terms: Vec<SearchTerm> =
                    values.as_bytes().into_iter().flat_map(elements).map(term).collect();
                (1..=TERMS_MAX)
                    .contains(&terms.len())
                    .then(|| Wanted::Elements(Search { terms, ..Search::default() }))
            } else {
                let encoded = arguments[0].evaluate(&[], context)?;
                encoded.as_bytes().and_then(TextQuery::decode).map(|query| Wanted::Text(encoded, query))
            };
            if let Some(wanted) = wanted {
                return Ok(Some(Lookup { index: index.id, wanted }));
            }
        }
        Ok(None)
    }

    pub fn source(&self) -> QuerySource {
        source(self.index)
    }

    /// The search for a program. If that keeps the rows with the highest scores, workers can pass over most others.
    pub fn search(&self, program: &Program, schema: &Schema) -> Search {
        match &self.wanted {
            Wanted::Text(encoded, query) => {
                let indexed = schema.search_index(self.index).map_or(&[][..], |index| &index.columns);
                let is_own = |arguments: &[Expr]| {
                    let columns = arguments[1..].iter().map(|it| Some(program.columns.get(column(it)?)?.0));
                    matches!(&arguments[0], Expr::Constant(own, _) if own == encoded)
                        && columns.eq(indexed.iter().copied().map(Some))
                };
                let ranks = first_key(program, true)
                    .and_then(|key| key.arguments_of(Function::Match))
                    .is_some_and(is_own);
                let is_exact = match &program.output {
                    Output::Top { values, .. }
                        if ranks && program.joins.is_empty() && program.key_filters.is_empty() =>
                    {
                        query.is_sum_of_words()
                            && program.filter.iter().chain(values).all(|it| has_only(it, &is_own))
                    }
                    _ => false,
                };
                Search { is_exact, ..query.candidates(ranks) }
            }
            Wanted::Elements(search) => search.clone(),
            Wanted::Nearest(lists) => of_lists(lists),
        }
    }

    pub(crate) fn is_approximate(&self) -> bool {
        matches!(self.wanted, Wanted::Nearest(_))
    }

    /// Makes a report for EXPLAIN describe it.
    pub fn describe(&self, schema: &Schema, report: &mut AccessReport) {
        (report.kind, report.key_bytes) = match self.wanted {
            Wanted::Text(..) => ("fulltext", Some(0)),
            Wanted::Elements(_) => ("ref", None),
            Wanted::Nearest(_) => ("index", None),
        };
        report.key = schema.index(self.index).map(|index| index.name.clone());
    }
}

/// Whether all calls of MATCH in an expression have such arguments.
fn has_only(expr: &Expr, is_own: &dyn Fn(&[Expr]) -> bool) -> bool {
    let mut holds = expr.arguments_of(Function::Match).is_none_or(is_own);
    expr.each_child(&mut |child| holds &= has_only(child, is_own));
    holds
}

fn source(index: IndexId) -> QuerySource {
    QuerySource::Ranges { index, ranges: vec![(EntryRange::default(), None)] }
}

fn of_lists(lists: &[usize]) -> Search {
    let term = |list: &usize| SearchTerm { key: centroids::term(*list).to_vec(), ..SearchTerm::default() };
    Search { terms: lists.iter().map(term).collect(), ..Search::default() }
}

/// The first key of a program that returns the first rows of an order, if it has this direction.
fn first_key(program: &Program, descending: bool) -> Option<&Expr> {
    let Output::Top { values, order, .. } = &program.output else { return None };
    order.first().filter(|key| key.descending == descending).map(|key| &values[key.column])
}

/// A program that returns these columns of every row.
fn projection(columns: Vec<(u16, SqlType)>) -> Program {
    let values = columns.iter().enumerate().map(|(at, (_, sql_type))| Expr::Column(at, *sql_type)).collect();
    Program {
        columns,
        filter: vec![],
        key_filters: vec![],
        joins: vec![],
        output: Output::Rows(values),
        strict: false,
    }
}

fn query(schema: &Arc<Schema>, index: IndexId, program: &Program, search: &Search) -> Query {
    let mut bytes = Vec::new();
    program.encode_with_search(search, &mut bytes);
    Query { schema: schema.clone(), source: source(index), program: bytes, limit: 0 }
}

impl Env<'_> {
    async fn start(
        &mut self,
        query: Query,
        is_consistent: bool,
    ) -> Result<Box<dyn Replies<Vec<u8>>>, SqlError> {
        Ok(if is_consistent { self.snapshot().await?.query(query) } else { self.backend.query(query) })
    }

    /// Weighs the words of a statement's full-text searches by their frequencies among the committed rows. The text of a search can
    /// be the result of a subquery, so this runs again after each of those.
    pub(super) async fn weigh_searches(
        &mut self,
        statement: &twofold_sql_plan::statement::Query,
    ) -> Result<(), SqlError> {
        for arguments in &statement.searches {
            let values = self.context.together(arguments.iter().map(|it| it.evaluate(&[], &self.context)))?;
            let index = index_of(arguments).filter(|_| self.context.searches.find(&values).is_none());
            let mut schemas = statement.scans().into_iter().map(|scan| &scan.table.schema);
            let Some((index, schema)) =
                index.and_then(|id| Some((id, schemas.find(|it| it.search_index(id).is_some())?)))
            else {
                continue;
            };
            let mut text = TextQuery::of_arguments(&values[2], &values[3])?;
            let search = text.frequencies();
            if !search.terms.is_empty() && !self.is_dry() {
                let mut totals = vec![0; search.terms.len() + 1];
                let mut replies = self.backend.query(query(schema, index, &projection(Vec::new()), &search));
                while let Some(reply) = replies.next(0).await? {
                    for (total, count) in totals.iter_mut().zip(Reply::decode(&reply)?.rows.values()) {
                        *total += count.to_i128().unwrap_or(0) as u64;
                    }
                    self.backend.pause().await?;
                }
                text.weigh(&totals, totals[search.terms.len()]);
            }
            let known = self.context.searches.weighted.iter().flat_map(|known| known.iter().cloned());
            self.context.searches.weighted = Some(known.chain([(values, text.encode())]).collect());
        }
        Ok(())
    }
}

impl<'e> Pipeline<'e> {
    /// Reads only the nearest lists of a vector index, if the program keeps the nearest rows of a table scan.
    pub(super) fn use_vector_index(&mut self, env: &mut Env<'e>) {
        let distance = first_key(&self.program, false).and_then(Expr::as_distance);
        let Some((metric, at, vector)) = distance.filter(|_| self.source == QuerySource::Table) else {
            return;
        };
        let Some((column, _)) = self.program.columns.get(at) else { return };
        let lookup = usable_indexes(self.scan).find_map(|index| {
            let is_suitable = index.columns == [*column]
                && matches!(index.method, Method::Vector { metric: own, .. } if own == metric);
            let centroids = index.centroids().filter(|centroids| is_suitable && centroids.lists() > 1)?;
            Some(Lookup { index: index.id, wanted: Wanted::Nearest(centroids.by_distance(vector)?) })
        });
        if let Some((lookup, report)) =
            lookup.as_ref().zip(env.report(self.bottom).and_then(|it| it.access.as_mut()))
        {
            lookup.describe(&self.scan.table.schema, report);
        }
        self.lookup = lookup;
    }

    /// Runs an approximate search. If the filter leaves too few rows of the probed lists, it starts again with more lists.
    pub(super) async fn stream_nearest(
        mut self: Box<Self>,
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        let (Some(Lookup { index, wanted: Wanted::Nearest(lists) }), &Output::Top { count, .. }) =
            (self.lookup.take(), &self.program.output)
        else {
            return Err(SqlError::new(codes::INTERNAL, "a vector search has no limit").into());
        };
        std::mem::take(&mut self.locks).take(self.scan, env).await?;
        self.program.key_filters = std::mem::take(&mut self.key_filters);
        let mut probes = match env.context.searches.probes {
            0 => PROBES_MIN.max(lists.len() / PROBED_DIVISOR),
            wanted => wanted,
        };
        let distance = first_key(&self.program, false).and_then(Expr::as_distance);
        let vector = distance.map(|(.., vector)| vector.to_vec()).unwrap_or_default();
        loop {
            let search = Search { nearest_to: vector.clone(), ..of_lists(&lists[..probes.min(lists.len())]) };
            let query = query(&self.scan.table.schema, index, &self.program, &search);
            let mut replies = env.start(query, env.is_consistent()).await?;
            let (mut held, mut rows) = (Vec::<Batch>::new(), 0);
            while let Some(reply) = replies.next(0).await? {
                let Reply { rows: batch, warnings, examined } = Reply::decode(&reply)?;
                env.context.warnings.borrow_mut().append(warnings);
                env.report(self.bottom).into_iter().for_each(|report| report.examined += examined);
                rows += batch.len();
                held.push(batch);
                if rows >= count as usize || probes >= lists.len() {
                    for batch in held.drain(..) {
                        sink.push(env, batch).await?;
                    }
                }
                env.pause().await?;
            }
            if rows >= count as usize || probes >= lists.len() {
                return Ok(());
            }
            probes *= WIDENING;
        }
    }
}

impl<'e> Reader<'e> {
    /// Serves a scan that locks rows, must see the transaction's writes, or reads large values. It collects the keys of the
    /// candidates and of the written rows, and then reads those rows.
    pub(super) async fn by_search(
        mut self,
        lookup: Lookup,
        env: &mut Env<'e>,
        sink: &mut dyn Sink<'e>,
    ) -> Flow {
        let schema = &self.scan.table.schema;
        // A range of a search index cannot be locked.
        RangeLocks::of(&Path::Table, self.scan, env).take(self.scan, env).await?;
        let is_consistent = !self.locks && env.is_consistent();
        if is_consistent {
            self.mode.snapshot = Some(env.snapshot().await?);
        }
        let (mut keys, mut memory) = (Vec::new(), env.context.keep());
        if let Some(open) = env.backend.transaction().filter(|_| env.may_have_written(schema.id)) {
            open.written.check_complete(schema)?;
            let (all, mark) = (EntryRange::default(), open.written.mark());
            keys.extend(open.written.in_range(schema.id, &all, None, mark).map(<[u8]>::to_vec));
        }
        let stored_type = |at: &u16| schema.columns[usize::from(*at)].column_type;
        let program =
            projection(schema.primary_key.iter().map(|at| (*at, plain_type(stored_type(at)))).collect());
        let search = lookup.search(&program, schema);
        let mut replies = env.start(query(schema, lookup.index, &program, &search), is_consistent).await?;
        while let Some(reply) = replies.next(0).await? {
            for row in Reply::decode(&reply)?.rows.rows() {
                let values = row
                    .iter()
                    .zip(&schema.primary_key)
                    .map(|(value, at)| stored_value(value, stored_type(at)));
                let mut key = Vec::new();
                encode_key(schema, &values.collect::<Vec<_>>(), &mut key)
                    .map_err(|_| SqlError::new(codes::INTERNAL, "a data node's response has no key"))?;
                memory.more(key.len() + KEY_OVERHEAD)?;
                keys.push(key);
            }
            env.pause().await?;
        }
        keys.sort_unstable();
        keys.dedup();
        self.by_keys(&keys, None, env, sink).await
    }
}

/// The type in which a program returns a column's stored values unchanged.
fn plain_type(stored: ColumnType) -> SqlType {
    SqlType::of(&twofold_proto::catalog::Column::new("", stored))
}

fn stored_value(value: &Datum, stored: ColumnType) -> ValueRef<'_> {
    match value {
        Datum::Int(number) if stored == ColumnType::Bool => ValueRef::Bool(*number != 0),
        Datum::Int(number) | Datum::DateTime(number) => ValueRef::Int(*number),
        Datum::Date(days) => ValueRef::Int((*days).into()),
        Datum::UInt(number) => ValueRef::UInt(*number),
        Datum::Double(number) => ValueRef::Float(*number),
        Datum::Text(text) | Datum::Json(text, _) => text.as_str().into(),
        Datum::Binary(bytes) => bytes.as_slice().into(),
        _ => ValueRef::Null,
    }
}
