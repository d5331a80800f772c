//! SELECT.

use std::cell::RefCell;

use twofold_expr::{
    collation::Derivation,
    error::{Code, SqlError, codes},
    expression::tree::Expr,
    group::aggregate::Aggregate,
    sql_mode::SqlMode,
    value::Datum,
};
use twofold_proto::{operation::LockMode, row::collation::Collation};
use twofold_sql_syntax::ast;
use twofold_sql_wire::result::ResultColumn;

use super::{
    expansion::{QUERY_DEPTH, QUERY_SIZE},
    from::{From, Source},
    group::{apply_grouping, check_distinct_order},
};
use crate::{
    Binder,
    expressions::{
        aggregate::misplaced_aggregate,
        names::{GROUP_BY, HAVING, Names, ORDER_BY, uses_aggregate, uses_window},
        subquery::{Apply, Frame, Given},
        window::check_named_count,
    },
    tree::{Delivery, Window},
};

/// Columns that a query gives, as in MySQL.
const OUTPUT_MAX: usize = 4096;
/// The most keys of ROLLUP. Each adds a level of groups.
const ROLLUP_KEYS_MAX: usize = 64;

/// The lock that the rows of a SELECT are read with.
pub type Lock = LockMode;

/// A value that a SELECT gives for each row.
#[derive(Clone, PartialEq, Debug)]
pub struct Output {
    /// Its name.
    pub name: String,
    /// What it is, of a row of the source: a joined one, or one of groups.
    pub expr: Expr,
    /// The column of joined rows that it is, if it is one.
    pub column: Option<usize>,
    /// Why it compares as it does.
    pub derivation: Derivation,
}

/// A key by which rows are sorted.
#[derive(Clone, PartialEq, Debug)]
pub struct Order {
    /// What it is, of a row of the source.
    pub expr: Expr,
    /// The largest first.
    pub descending: bool,
}

/// How rows are grouped. A row of the groups is the keys' values, then the aggregates'.
#[derive(Clone, PartialEq, Debug)]
pub struct Group {
    /// Rows that are equal in these are one group; without any there is one group, be there rows or not.
    pub keys: Vec<Expr>,
    /// By what these compare.
    pub collations: Vec<Collation>,
    /// What is made of a group.
    pub aggregates: Vec<Aggregate>,
    /// Only groups for which this holds.
    pub having: Option<Expr>,
    /// WITH ROLLUP: each prefix of the keys forms groups too, in which the other keys are NULL.
    pub rollup: bool,
    /// Subqueries that are evaluated for each group. Their inputs read the group's row; see [`GROUP_ANSWERS`].
    pub applied: Vec<Apply>,
}

/// In the select list and ORDER BY, column `WINDOWS + i` is the value of `Select::windows[i]`.
pub const WINDOWS: usize = 2 << 20;
/// In a group's row, column `GROUP_ANSWERS + i` is the answer of `Group::applied[i]`.
pub const GROUP_ANSWERS: usize = 3 << 20;
/// In a group's row, this column counts the keys that ROLLUP has not replaced by NULL.
pub const ROLLUP_LEVEL: usize = 4 << 20;

/// A SELECT.
#[derive(Clone, PartialEq, Debug)]
pub struct Select {
    /// Where its rows come from.
    pub from: From,
    /// What is known before it runs.
    pub given: Vec<Given>,
    /// Subqueries of each row. Their answers are columns behind those of `from`.
    pub applied: Vec<Apply>,
    /// Only rows for which this holds.
    pub filter: Option<Expr>,
    /// Whether `filter` includes a HAVING clause, which can refer to the select list.
    pub has_ungrouped_having: bool,
    /// How they are grouped.
    pub group: Option<Group>,
    /// Window functions, computed after HAVING. They read the same rows as the select list; see [`WINDOWS`].
    pub windows: Vec<Window>,
    /// What is given of each.
    pub output: Vec<Output>,
    /// Equal ones once: by what their columns compare.
    pub distinct: Option<Vec<Collation>>,
    /// In which order.
    pub order: Vec<Order>,
    /// How many at most.
    pub limit: Option<Expr>,
    /// After how many others.
    pub offset: Option<Expr>,
    /// The lock on the rows.
    pub lock: Lock,
    /// What becomes of the rows, if it is a statement's outermost query.
    pub delivery: Delivery,
}

impl Select {
    /// A query of all rows of `from` that selects nothing.
    pub(crate) fn of(from: From) -> Select {
        Select {
            from,
            given: Vec::new(),
            applied: Vec::new(),
            filter: None,
            has_ungrouped_having: false,
            group: None,
            windows: Vec::new(),
            output: Vec::new(),
            distinct: None,
            order: Vec::new(),
            limit: None,
            offset: None,
            lock: LockMode::None,
            delivery: Delivery::Send,
        }
    }

    /// Adds a condition to the filter.
    pub(crate) fn require(&mut self, condition: Expr) {
        let conjuncts = |expr| if let Expr::All(list) = expr { list } else { vec![expr] };
        let mut all = self.filter.take().map(conjuncts).unwrap_or_default();
        all.extend(conjuncts(condition));
        self.filter = if all.len() > 1 { Some(Expr::All(all)) } else { all.pop() };
    }

    /// Whether it has an order other than the ranking of its full-text search.
    pub(crate) fn has_explicit_order(&self) -> bool {
        let is_ranked =
            |filter| crate::expressions::search::by_relevance(filter, &self.from.sources) == self.order;
        !self.order.is_empty() && !self.filter.as_ref().is_some_and(is_ranked)
    }

    /// The columns of its result.
    pub fn columns(&self, parameters: &[Datum]) -> Vec<ResultColumn> {
        self.output.iter().map(|output| self.column(output, parameters)).collect()
    }

    fn column(&self, output: &Output, parameters: &[Datum]) -> ResultColumn {
        let sql_type = match &output.expr {
            // Types of aggregates may depend on placeholders.
            Expr::Column(index, sql_type) => match &self.group {
                Some(group) if *index >= group.keys.len() && output.column.is_none() => {
                    let aggregate = group.aggregates.get(index - group.keys.len());
                    aggregate.map_or(*sql_type, |aggregate| aggregate.sql_type(parameters))
                }
                _ => *sql_type,
            },
            other => other.sql_type(parameters),
        };
        self.describe(output, sql_type)
    }
}

impl Binder<'_> {
    /// `parent`: what names mean around it.
    pub(crate) fn query(&self, query: &ast::Query, parent: Option<&Names<'_>>) -> Result<Select, SqlError> {
        let bind = |parent: Option<&Names<'_>>| match &query.body {
            ast::Body::Select(select) => self.select(select, &query.order_by, parent),
            ast::Body::Query(inner) if !query.is_ordered_or_limited() => self.query(inner, parent),
            body => self.union(body, &query.order_by, parent),
        };
        let mut bound = self.deeper(QUERY_DEPTH, || self.with(query.with.as_ref(), parent, bind))?;
        if query.limit.is_some() || query.offset.is_some() {
            (bound.limit, bound.offset) =
                (self.count(query.limit.as_ref())?, self.count(query.offset.as_ref())?);
        }
        for clause in &query.locks {
            self.locking_clause(clause, &mut bound)?;
        }
        Ok(bound)
    }

    /// A number of rows.
    pub(crate) fn count(&self, count: Option<&ast::Expr>) -> Result<Option<Expr>, SqlError> {
        let Some(count) = count else { return Ok(None) };
        if let Some(variable) = self.local_of(count)?.filter(|variable| variable.sql_type.is_integer()) {
            return Ok(Some(Expr::Parameter(variable.slot)));
        }
        match self.untyped(self.expr(count, &Names::none("limit clause"))?) {
            bound @ (Expr::Parameter(_) | Expr::Constant(Datum::Int(0..) | Datum::UInt(_), _)) => {
                Ok(Some(bound))
            }
            _ => Err(crate::syntax_error("LIMIT takes integers that are not negative")),
        }
    }

    pub(crate) fn select(
        &self,
        select: &ast::Select,
        order_by: &[ast::SortKey],
        parent: Option<&Names<'_>>,
    ) -> Result<Select, SqlError> {
        check_named_count(&select.windows)?;
        self.check_found_rows(select)?;
        let distinct = select.is_distinct;
        let frame = Frame { parent, ..Frame::default() };
        let (mut from, conditions) = self.from(&select.from, &frame)?;
        from.straight |= select.is_straight;
        let of = |clause| Names { frame: Some(&frame), ..Names::of(&from, clause) };
        // WHERE is bound first so that its subqueries run first. MySQL reports errors of the select list first.
        let filter =
            select.filter.as_ref().map(|filter| self.where_clause(filter, &from.items, &of("where clause")));
        let filter_answers = frame.applied.borrow().len();
        let (aggregates, windows) = (RefCell::new(Vec::new()), Some(&select.windows[..]));
        let fields = Names { aggregates: Some(&aggregates), windows, ..of("field list") };
        let output = self.output(select, &from, &fields)?;
        self.count_nodes(QUERY_SIZE + output.len() + from.width())?;
        let filter = filter.transpose()?;
        let (keys, rollup) = self.group_keys(select, &Names { selected: &output, ..of(GROUP_BY) })?;
        let names = |clause| Names { clause, selected: &output, keys: &keys, ..fields };
        let having = select
            .having
            .as_ref()
            .map(|having| self.filter(having, &Names { windows: None, ..names(HAVING) }));
        let having = having.transpose()?;
        let is_grouped = !keys.is_empty() || !aggregates.borrow().is_empty();
        let order = self.order_list(order_by, &names(ORDER_BY))?;
        if !rollup && !frame.groupings.borrow().is_empty() {
            return Err(misplaced_aggregate());
        }
        if !is_grouped && !aggregates.borrow().is_empty() {
            let target = "the result of a non-aggregated query";
            return Err(aggregate_in_order(&order, codes::AGGREGATE_ONLY_IN_ORDER, target));
        }
        self.check_windows(&select.windows, &fields)?;
        let collation = |key: &Expr| Ok(self.grouping_collation(key, of(GROUP_BY).derivation(key)?, &fields));
        let collations = keys.iter().map(collation).collect::<Result<Vec<_>, SqlError>>()?;
        // Groups are distinct already if all their keys are selected.
        let is_selected = |key: &Expr| output.iter().any(|output| output.expr == *key);
        let merges_rows = distinct && !(is_grouped && !rollup && keys.iter().all(is_selected));
        let collation = |output: &Output| self.grouping_collation(&output.expr, output.derivation, &fields);
        let distinct = distinct.then(|| output.iter().map(collation).collect());
        let (given, applied, windows) = (frame.given.take(), frame.applied.take(), frame.windows.take());
        let mut bound = Select { given, applied, windows, output, distinct, order, ..Select::of(from) };
        conditions.into_iter().chain(filter).for_each(|condition| bound.require(condition));
        let is_checked = merges_rows && self.session.sql_mode.has(SqlMode::ONLY_FULL_GROUP_BY);
        let ordered = if is_checked { check_distinct_order(&bound) } else { Ok(()) };
        if is_grouped {
            let group = Group {
                keys,
                collations,
                aggregates: aggregates.take(),
                having,
                rollup,
                applied: Vec::new(),
            };
            apply_grouping(&mut bound, group, &frame, filter_answers, self.session.is_grouping_lenient())?;
        } else if let Some(having) = having {
            bound.require(having);
            bound.has_ungrouped_having = true;
        }
        let is_plain = !is_grouped && bound.windows.is_empty();
        if let Some(filter) = bound.filter.as_ref().filter(|_| is_plain && order_by.is_empty()) {
            bound.order = crate::expressions::search::by_relevance(filter, &bound.from.sources);
        }
        if !is_grouped && bound.distinct.is_none() && !bound.order.is_empty() {
            let mut keys: Vec<&mut Expr> = bound.order.iter_mut().map(|key| &mut key.expr).collect();
            self.use_indexed_columns(&mut keys, &bound.from.items, &bound.from.sources)?;
        }
        ordered.map(|()| bound)
    }

    fn output(&self, select: &ast::Select, from: &From, names: &Names<'_>) -> Result<Vec<Output>, SqlError> {
        let mut output = Vec::new();
        for item in &select.items {
            check_width(output.len() + 1)?;
            let (expr, alias, label) = match item {
                ast::SelectItem::Expr { expr, alias, label } => (expr, alias.clone(), label),
                ast::SelectItem::All { table, .. } => {
                    let columns =
                        self.all_columns(from, table.as_ref().map(ast::Name::parts).as_deref(), names)?;
                    output.extend(self.note_wildcard(item, from, columns));
                    continue;
                }
            };
            let bound = self.expr(expr, &Names { selected: &output, ..*names })?;
            let column = match &bound {
                Expr::Column(index, _) if *index < from.width() => Some(*index),
                _ => None,
            };
            let declared = || from.source_of(column?).and_then(|(source, at)| source.fixed_label(at));
            let name = alias.or_else(declared).unwrap_or_else(|| label.clone());
            let derivation = names.derivation(&bound)?;
            output.push(Output { name, expr: bound, column, derivation });
        }
        check_width(output.len())?;
        output.iter_mut().for_each(|output| output.derivation = self.recorded(output.derivation));
        Ok(output)
    }

    /// The keys of GROUP BY, and whether it has ROLLUP.
    fn group_keys(&self, select: &ast::Select, names: &Names<'_>) -> Result<(Vec<Expr>, bool), SqlError> {
        let (list, rollup) = (&select.group_by, select.is_rollup);
        if rollup && list.len() > ROLLUP_KEYS_MAX {
            return Err(SqlError::not_supported(format_args!("ROLLUP of more than {ROLLUP_KEYS_MAX} keys")));
        }
        let keys = list.iter().map(|key| self.sort_or_group_key(key, names));
        Ok((keys.collect::<Result<_, _>>()?, rollup))
    }

    /// The keys of ORDER BY.
    pub(crate) fn order_list(
        &self,
        list: &[ast::SortKey],
        names: &Names<'_>,
    ) -> Result<Vec<Order>, SqlError> {
        let key = |order: &ast::SortKey| {
            let expr = self.sort_or_group_key(&order.expr, names)?;
            let collation = self.collation(names.derivation(&expr)?);
            let expr = names.sort_key(expr, collation);
            Ok(Order { expr, descending: order.is_descending })
        };
        list.iter().map(key).collect()
    }
}

/// The error for an aggregate that ORDER BY must not have; `target` describes the rows that it sorts.
pub(super) fn aggregate_in_order(order: &[Order], code: Code, target: &str) -> SqlError {
    let index = order.iter().position(|order| uses_aggregate(&order.expr) || uses_window(&order.expr));
    let position = index.unwrap_or(0) + 1;
    SqlError::new(
        code,
        format!("Expression #{position} of ORDER BY contains aggregate function and applies to {target}"),
    )
}

pub(crate) fn check_width(columns: usize) -> Result<(), SqlError> {
    if columns <= OUTPUT_MAX {
        return Ok(());
    }
    let text = format!("Too many columns; a query can have at most {OUTPUT_MAX}");
    Err(SqlError::new(codes::TOO_MANY_COLUMNS, text))
}

impl Binder<'_> {
    fn all_columns(
        &self,
        from: &From,
        of: Option<&[&str]>,
        names: &Names<'_>,
    ) -> Result<Vec<Output>, SqlError> {
        let meant = |source: &&Source| of.is_some_and(|of| source.is_meant(of));
        let columns: Vec<usize> = match of {
            None => from.star.clone(),
            Some(_) => {
                from.sources.iter().find(meant).map(|source| source.range().collect()).unwrap_or_default()
            }
        };
        let output = |column: usize| {
            let is_common =
                || of.is_none() && names.frame.is_some_and(|frame| frame.common.borrow().contains(&column));
            let (source, at) =
                from.source_of(column).filter(|(source, at)| !source.is_hidden(*at) || is_common())?;
            let expr = Expr::Column(column, source.sql_type(at));
            let (name, derivation) = (source.name(at).to_owned(), source.derivation(at));
            Some(Output { name, expr, column: Some(column), derivation })
        };
        let output: Vec<Output> = columns.into_iter().filter_map(output).collect();
        match (output.is_empty(), of) {
            (false, _) => self.require_wildcard(from, &output).map(|()| output),
            (true, None) => Err(SqlError::new(codes::NO_TABLES_USED, "No tables used")),
            (true, Some(of)) => {
                Err(SqlError::new(codes::NO_TABLE_TO_DROP, format!("Unknown table '{}'", of.join("."))))
            }
        }
    }
}
