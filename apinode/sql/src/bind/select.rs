//! SELECT.

use std::cell::RefCell;

use sqlparser::ast;
use twofold_proto::{collation::Collation, operation::LockMode};

use super::{
    Aggregate, Binder, Window,
    from::{From, Made, Rows, Source, What},
    group::{apply_grouping, check_distinct_order},
    names::{GROUP_BY, HAVING, Names, ORDER_BY, uses_aggregate},
    refuse,
    subquery::{Apply, Frame, Given},
};
use crate::{
    collation::Coercibility,
    error::{Code, SqlError, codes},
    expression::Expr,
    value::Datum,
    wire::result::ResultColumn,
};

/// Columns that a query gives, as in MySQL.
const OUTPUT_MAX: usize = 4096;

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
    pub coercibility: Coercibility,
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
}

impl Select {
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
    pub(super) fn query(&self, query: &ast::Query, parent: Option<&Names<'_>>) -> Result<Select, SqlError> {
        let ast::Query {
            with,
            body,
            order_by,
            limit_clause,
            fetch,
            locks,
            for_clause,
            settings,
            format_clause,
            pipe_operators,
        } = query;
        refuse([
            (with.is_some(), "WITH"),
            (fetch.is_some(), "FETCH"),
            (for_clause.is_some(), "FOR in queries"),
            (settings.is_some(), "SETTINGS"),
            (format_clause.is_some(), "FORMAT"),
            (!pipe_operators.is_empty(), "pipes"),
        ])?;
        let mut bound = match &**body {
            ast::SetExpr::Select(select) => self.select(select, order_by.as_ref(), parent)?,
            ast::SetExpr::SetOperation { op: ast::SetOperator::Union, .. } => {
                self.union(body, order_by.as_ref(), parent)?
            }
            ast::SetExpr::Query(inner) => match (order_by, limit_clause) {
                (None, None) => self.query(inner, parent)?,
                _ => self.union(body, order_by.as_ref(), parent)?,
            },
            ast::SetExpr::SetOperation { op, .. } => return Err(SqlError::not_supported(op)),
            ast::SetExpr::Values(_) => return Err(SqlError::not_supported("VALUES as a query")),
            _ => return Err(SqlError::not_supported("this form of query")),
        };
        (bound.limit, bound.offset) = match limit_clause {
            None => (bound.limit, bound.offset),
            Some(ast::LimitClause::LimitOffset { limit, offset, limit_by }) => {
                refuse([(!limit_by.is_empty(), "LIMIT BY")])?;
                let offset = offset.as_ref().map(|offset| &offset.value);
                (self.count(limit.as_ref())?, self.count(offset)?)
            }
            Some(ast::LimitClause::OffsetCommaLimit { offset, limit }) => {
                (self.count(Some(limit))?, self.count(Some(offset))?)
            }
        };
        let is_made = |source: &Source| matches!(&source.rows, Rows::Made(Made { what: What::Parts(_), .. }));
        for lock in locks {
            refuse([
                (bound.from.sources.iter().any(is_made), "locking reads of a UNION or a derived table"),
                (lock.of.is_some(), "OF in locking reads"),
                (lock.nonblock == Some(ast::NonBlock::Nowait), "NOWAIT"),
                (lock.nonblock == Some(ast::NonBlock::SkipLocked), "SKIP LOCKED"),
            ])?;
            bound.lock = match lock.lock_type {
                ast::LockType::Share => LockMode::Shared.max(bound.lock),
                ast::LockType::Update => LockMode::Exclusive,
            };
        }
        Ok(bound)
    }

    /// A number of rows.
    pub(super) fn count(&self, count: Option<&ast::Expr>) -> Result<Option<Expr>, SqlError> {
        let Some(count) = count else { return Ok(None) };
        match self.untyped(self.expr(count, &Names::none("limit clause"))?) {
            bound @ (Expr::Parameter(_) | Expr::Constant(Datum::Int(0..) | Datum::UInt(_), _)) => {
                Ok(Some(bound))
            }
            _ => Err(SqlError::new(
                codes::SYNTAX,
                format!("You have an error in your SQL syntax: LIMIT {count}"),
            )),
        }
    }

    pub(super) fn select(
        &self,
        select: &ast::Select,
        order_by: Option<&ast::OrderBy>,
        parent: Option<&Names<'_>>,
    ) -> Result<Select, SqlError> {
        check_clauses(select)?;
        let distinct = match &select.distinct {
            None | Some(ast::Distinct::All) => false,
            Some(ast::Distinct::Distinct) => true,
            Some(ast::Distinct::On(_)) => return Err(SqlError::not_supported("DISTINCT ON")),
        };
        let frame = Frame { parent, ..Frame::default() };
        let within = |clause| Names { frame: Some(&frame), ..Names::none(clause) };
        let (from, mut conditions) = self.from(&select.from, &within("from clause"))?;
        frame.width.set(Some(from.width()));
        let of = |clause| Names { frame: Some(&frame), ..Names::of(&from, clause) };
        // WHERE is bound first so that its subqueries run first. MySQL reports errors of the select list first.
        let filter = select.selection.as_ref().map(|filter| self.condition(filter, &of("where clause")));
        let aggregates = RefCell::new(Vec::new());
        let output = self.output(select, &from, &frame, &aggregates)?;
        conditions.extend(filter.transpose()?.iter().flat_map(Expr::conjuncts).cloned());
        let keys = self.group_keys(&select.group_by, &Names { selected: &output, ..of(GROUP_BY) })?;
        let names =
            |clause| Names { aggregates: Some(&aggregates), selected: &output, keys: &keys, ..of(clause) };
        let having =
            select.having.as_ref().map(|having| self.condition(having, &names(HAVING))).transpose()?;
        let is_grouped = !keys.is_empty() || !aggregates.borrow().is_empty();
        let order = self.order(order_by, &names(ORDER_BY))?;
        if !is_grouped {
            refuse_aggregates(
                &order,
                codes::AGGREGATE_ONLY_IN_ORDER,
                "the result of a non-aggregated query",
            )?;
            conditions.extend(having.iter().flat_map(Expr::conjuncts).cloned());
        }
        let collation = |key: &Expr| Ok(self.collation(of(GROUP_BY).coercibility(key)?));
        let collations = keys.iter().map(collation).collect::<Result<Vec<Collation>, SqlError>>()?;
        let filter = match conditions.len() {
            0 | 1 => conditions.pop(),
            _ => Some(Expr::All(conditions)),
        };
        let all = || output.iter().map(|output| self.collation(output.coercibility)).collect();
        // Groups are distinct already if all their keys are selected.
        let is_selected = |key: &Expr| output.iter().any(|output| output.expr == *key);
        let merges_rows = distinct && !(is_grouped && keys.iter().all(is_selected));
        let distinct = distinct.then(all);
        let (given, applied) = (frame.given.take(), frame.applied.take());
        let (group, limit, offset, lock) = (None, None, None, LockMode::None);
        let mut bound = Select {
            from,
            given,
            applied,
            filter,
            group,
            windows: Vec::new(),
            output,
            distinct,
            order,
            limit,
            offset,
            lock,
        };
        let ordered = if merges_rows { check_distinct_order(&bound) } else { Ok(()) };
        if is_grouped {
            apply_grouping(
                &mut bound,
                Group {
                    keys,
                    collations,
                    aggregates: aggregates.take(),
                    having,
                    rollup: false,
                    applied: Vec::new(),
                },
            )?;
        }
        ordered.map(|()| bound)
    }

    fn output(
        &self,
        select: &ast::Select,
        from: &From,
        frame: &Frame<'_>,
        aggregates: &RefCell<Vec<Aggregate>>,
    ) -> Result<Vec<Output>, SqlError> {
        let names =
            Names { aggregates: Some(aggregates), frame: Some(frame), ..Names::of(from, "field list") };
        let mut output = Vec::new();
        for (index, item) in select.projection.iter().enumerate() {
            check_width(output.len() + 1)?;
            let (expr, alias) = match item {
                ast::SelectItem::UnnamedExpr(expr) => (expr, None),
                ast::SelectItem::ExprWithAlias { expr, alias } => (expr, Some(alias.value.clone())),
                ast::SelectItem::Wildcard(_) => {
                    output.extend(all_columns(from, None)?);
                    continue;
                }
                ast::SelectItem::QualifiedWildcard(
                    ast::SelectItemQualifiedWildcardKind::ObjectName(name),
                    _,
                ) => {
                    output.extend(all_columns(from, Some(&super::identifiers(name)?))?);
                    continue;
                }
                _ => return Err(SqlError::not_supported(item)),
            };
            let bound = self.expr(expr, &Names { selected: &output, ..names })?;
            let column = match &bound {
                Expr::Column(index, _) if *index < from.width() => Some(*index),
                _ => None,
            };
            let declared = || from.source_of(column?).and_then(|(source, at)| source.fixed_label(at));
            let name = alias.or_else(declared).unwrap_or_else(|| self.parsed.label(select, index, expr));
            let coercibility = names.coercibility(&bound)?;
            output.push(Output { name, expr: bound, column, coercibility });
        }
        check_width(output.len())?;
        Ok(output)
    }

    fn group_keys(&self, group_by: &ast::GroupByExpr, names: &Names<'_>) -> Result<Vec<Expr>, SqlError> {
        let ast::GroupByExpr::Expressions(list, modifiers) = group_by else {
            return Err(SqlError::not_supported("GROUP BY ALL"));
        };
        refuse([(!modifiers.is_empty(), "WITH ROLLUP")])?;
        list.iter().map(|key| self.sort_or_group_key(key, names)).collect()
    }

    /// The keys of ORDER BY.
    pub(super) fn order(
        &self,
        order_by: Option<&ast::OrderBy>,
        names: &Names<'_>,
    ) -> Result<Vec<Order>, SqlError> {
        let list = match order_by {
            None => return Ok(Vec::new()),
            Some(ast::OrderBy { kind: ast::OrderByKind::Expressions(list), interpolate: None }) => list,
            Some(_) => return Err(SqlError::not_supported("this form of ORDER BY")),
        };
        self.order_list(list, names)
    }

    /// The keys of ORDER BY.
    pub(super) fn order_list(
        &self,
        list: &[ast::OrderByExpr],
        names: &Names<'_>,
    ) -> Result<Vec<Order>, SqlError> {
        let key = |order: &ast::OrderByExpr| {
            refuse([
                (order.options.nulls_first.is_some(), "NULLS FIRST"),
                (order.with_fill.is_some(), "WITH FILL"),
            ])?;
            let descending = match &order.options.sort {
                None | Some(ast::OrderBySort::Asc) => false,
                Some(ast::OrderBySort::Desc) => true,
                Some(_) => return Err(SqlError::not_supported("ORDER BY USING")),
            };
            let expr = self.sort_or_group_key(&order.expr, names)?;
            let collation = self.collation(names.coercibility(&expr)?);
            let expr = names.sort_key(expr, collation);
            Ok(Order { expr, descending })
        };
        list.iter().map(key).collect()
    }
}

/// Fails if ORDER BY has an aggregate; `target` describes the rows that it sorts.
pub(super) fn refuse_aggregates(order: &[Order], code: Code, target: &str) -> Result<(), SqlError> {
    let Some(index) = order.iter().position(|order| uses_aggregate(&order.expr)) else { return Ok(()) };
    let text =
        format!("Expression #{} of ORDER BY contains aggregate function and applies to {target}", index + 1);
    Err(SqlError::new(code, text))
}

fn check_width(columns: usize) -> Result<(), SqlError> {
    if columns <= OUTPUT_MAX {
        return Ok(());
    }
    let text = format!("Too many columns; a query can have at most {OUTPUT_MAX}");
    Err(SqlError::new(codes::TOO_MANY_COLUMNS, text))
}

fn all_columns(from: &From, of: Option<&[&str]>) -> Result<Vec<Output>, SqlError> {
    let meant = |source: &&Source| of.is_some_and(|of| source.is_meant(of));
    let columns: Vec<usize> = match of {
        None => from.star.clone(),
        Some(_) => from.sources.iter().find(meant).map(|source| source.range().collect()).unwrap_or_default(),
    };
    let output = |column: usize| {
        let (source, at) = from.source_of(column)?;
        let expr = Expr::Column(column, source.sql_type(at));
        let (name, coercibility) = (source.name(at).to_owned(), source.coercibility(at));
        Some(Output { name, expr, column: Some(column), coercibility })
    };
    let output: Vec<Output> = columns.into_iter().filter_map(output).collect();
    match (output.is_empty(), of) {
        (false, _) => Ok(output),
        (true, None) => Err(SqlError::new(codes::NO_TABLES_USED, "No tables used")),
        (true, Some(of)) => {
            Err(SqlError::new(codes::NO_TABLE_TO_DROP, format!("Unknown table '{}'", of.join("."))))
        }
    }
}

/// Refuses what other dialects have, and MySQL's that is not supported.
fn check_clauses(select: &ast::Select) -> Result<(), SqlError> {
    let ast::Select {
        select_token: _,
        optimizer_hints: _,
        distinct: _,
        select_modifiers,
        top,
        top_before_distinct: _,
        projection: _,
        exclude,
        into,
        from: _,
        lateral_views,
        prewhere,
        selection: _,
        connect_by,
        group_by: _,
        cluster_by,
        distribute_by,
        sort_by,
        having: _,
        named_window,
        qualify,
        window_before_qualify: _,
        value_table_mode,
        flavor,
    } = select;
    let modified = |is: fn(&ast::SelectModifiers) -> bool| select_modifiers.as_ref().is_some_and(is);
    // The others tell what is cached, and how: nothing is.
    refuse([
        (modified(|modifiers| modifiers.sql_calc_found_rows), "SQL_CALC_FOUND_ROWS"),
        (modified(|modifiers| modifiers.straight_join), "STRAIGHT_JOIN"),
        (into.is_some(), "SELECT INTO"),
        (!named_window.is_empty(), "window functions"),
        (
            top.is_some() || exclude.is_some() || prewhere.is_some() || qualify.is_some(),
            "this form of SELECT",
        ),
        (
            !lateral_views.is_empty() || !connect_by.is_empty() || value_table_mode.is_some(),
            "this form of SELECT",
        ),
        (!cluster_by.is_empty() || !distribute_by.is_empty() || !sort_by.is_empty(), "this form of SELECT"),
        (*flavor != ast::SelectFlavor::Standard, "this form of SELECT"),
    ])
}
