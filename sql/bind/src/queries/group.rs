//! Which expressions a grouped or DISTINCT query may use: MySQL's `ONLY_FULL_GROUP_BY` rules.

use std::collections::{BTreeMap, BTreeSet};

use twofold_expr::{
    aggregate::AggregateKind,
    error::{SqlError, codes},
    expression::{Binary, tree::Expr},
    group::aggregate::Aggregate,
    types::SqlType,
    value::Datum,
};
use twofold_proto::row::collation::Collation;

use super::dependence::{column, determined_by};
use crate::{
    GROUP_ANSWERS, ROLLUP_LEVEL, WINDOWS, constant,
    expressions::{
        names::{AGGREGATES, GROUPINGS, uses_aggregate, uses_window},
        subquery::Frame,
    },
    tree::{Apply, From, Group, Output, Select},
};

/// Turns a query over joined rows into one over these groups. The first `filter_answers` applied subqueries belong to FROM and
/// WHERE. If `is_lenient`, columns that the keys do not determine take their values from one row of the group.
pub(super) fn apply_grouping(
    select: &mut Select,
    mut group: Group,
    frame: &Frame<'_>,
    filter_answers: usize,
    is_lenient: bool,
) -> Result<(), SqlError> {
    if group.keys.is_empty() {
        // There is one row at most.
        select.order.clear();
    }
    // Nothing depends on a key that ROLLUP has replaced by NULL.
    let determined = if group.rollup { BTreeSet::new() } else { determined_by(&group.keys, select) };
    let mut having = group.having.take();
    let mut grouper = Grouper {
        from: &select.from,
        applied: &select.applied,
        groupings: frame.groupings.take(),
        any_values: frame.any_values.take(),
        determined,
        is_lenient,
        answers: BTreeMap::new(),
        group: &mut group,
    };
    let mut result = Ok(());
    let mut rewrite = |expr: &mut Expr| {
        if result.is_ok() {
            result = grouper.rewrite(std::mem::replace(expr, Expr::NULL)).map(|grouped| *expr = grouped);
        }
    };
    let output = select.output.iter_mut().map(|output| &mut output.expr);
    output
        .chain(select.order.iter_mut().map(|order| &mut order.expr))
        .chain(&mut having)
        .for_each(&mut rewrite);
    select.windows.iter_mut().for_each(|window| window.each_expr_mut(&mut rewrite));
    result?;
    group.having = having;
    drop_unread_answers(select, &mut group, filter_answers);
    select.group = Some(group);
    Ok(())
}

/// Removes the subqueries that are now evaluated only for groups. The first `fixed` ones keep their columns.
fn drop_unread_answers(select: &mut Select, group: &mut Group, fixed: usize) {
    if select.applied.len() == fixed {
        return;
    }
    let mut each_input = |visit: &mut dyn FnMut(&mut Expr)| {
        group.keys.iter_mut().for_each(&mut *visit);
        group.aggregates.iter_mut().for_each(|aggregate| aggregate.each_expr_mut(visit));
    };
    let (first, mut read) = (select.from.width() + fixed, BTreeSet::new());
    each_input(&mut |expr| expr.each_column(&mut |column| _ = read.insert(column)));
    let mut rest = select.applied.split_off(fixed);
    for (index, apply) in rest.iter().enumerate().rev() {
        if read.contains(&(first + index)) {
            apply.inputs().for_each(|input| input.each_column(&mut |column| _ = read.insert(column)));
        }
    }
    let mut columns = first..;
    rest.retain(|_| columns.next().is_some_and(|column| read.contains(&column)));
    let place =
        |column: usize| if column < first { column } else { first + read.range(first..column).count() };
    let mut renumber =
        |expr: &mut Expr| *expr = expr.with_columns(&|column, of| Expr::Column(place(column), of));
    each_input(&mut renumber);
    rest.iter_mut().flat_map(Apply::inputs_mut).for_each(renumber);
    select.applied.append(&mut rest);
}

struct Grouper<'a> {
    from: &'a From,
    applied: &'a [Apply],
    /// See [`Frame::groupings`].
    groupings: Vec<Vec<Expr>>,
    /// See [`Frame::any_values`].
    any_values: Vec<Expr>,
    determined: BTreeSet<usize>,
    is_lenient: bool,
    /// For the answer of a subquery in joined rows, its column in a group's row.
    answers: BTreeMap<usize, usize>,
    group: &'a mut Group,
}

impl Grouper<'_> {
    /// Rewrites an expression to read a group's row: its keys, then its aggregates.
    fn rewrite(&mut self, expr: Expr) -> Result<Expr, SqlError> {
        if expr.is_constant() && !self.group.rollup {
            return Ok(expr);
        }
        if let Some(index) = self.group.keys.iter().position(|key| *key == expr) {
            return Ok(Expr::Column(index, expr.sql_type(&[])));
        }
        if self.any_values.contains(&expr) {
            return expr.map_children(&mut |child| self.rewrite_any(child));
        }
        let Expr::Column(index, sql_type) = expr else {
            return expr.map_children(&mut |child| self.rewrite(child));
        };
        match index {
            WINDOWS.. => Ok(expr),
            GROUPINGS.. => self.grouping(index - GROUPINGS),
            AGGREGATES.. => Ok(Expr::Column(self.group.keys.len() + index - AGGREGATES, sql_type)),
            // All rows of the group have the same value.
            _ if self.determined.contains(&index) => Ok(self.aggregated(AggregateKind::Min, expr)),
            _ => match self.from.source_of(index) {
                None => Ok(Expr::Column(self.answer(index)?, sql_type)),
                Some(_) if self.is_lenient => Ok(self.aggregated(AggregateKind::SameRow, expr)),
                Some((source, at)) => {
                    let code =
                        if self.group.keys.is_empty() { codes::NOT_AGGREGATED } else { codes::NOT_GROUPED };
                    Err(SqlError::new(code, format!("'{}' isn't in GROUP BY", source.name(at))))
                }
            },
        }
    }

    /// Rewrites the argument of ANY_VALUE().
    fn rewrite_any(&mut self, expr: Expr) -> Result<Expr, SqlError> {
        self.rewrite(expr.clone()).or_else(|error| {
            let mut reads_groups = uses_aggregate(&expr) || uses_window(&expr);
            expr.each_column(&mut |column| reads_groups |= self.reads_aggregate(column));
            match expr {
                _ if !reads_groups => Ok(self.aggregated(AggregateKind::SameRow, expr)),
                Expr::Column(..) => Err(error),
                _ => expr.map_children(&mut |child| self.rewrite_any(child)),
            }
        })
    }

    /// Whether a column is the answer of a subquery that may depend on an aggregate.
    fn reads_aggregate(&self, column: usize) -> bool {
        let earlier = column.checked_sub(self.from.width()).and_then(|last| self.applied.get(..=last));
        earlier.is_some_and(|applied| applied.iter().flat_map(Apply::inputs).any(uses_aggregate))
    }

    /// The column of a group's row that has this aggregate, whose type is that of its argument.
    fn aggregated(&mut self, kind: AggregateKind, expr: Expr) -> Expr {
        let (sql_type, aggregates) = (expr.bound_type(), &mut self.group.aggregates);
        let any = Aggregate {
            kind,
            argument: Some(expr),
            distinct: false,
            collation: Collation::Binary,
            concat: None,
        };
        let place = aggregates.iter().position(|known| *known == any).unwrap_or_else(|| {
            aggregates.push(any);
            aggregates.len() - 1
        });
        Expr::Column(self.group.keys.len() + place, sql_type)
    }

    /// Evaluates the subquery behind a column of joined rows for each group instead. Returns the new column.
    fn answer(&mut self, column: usize) -> Result<usize, SqlError> {
        if let Some(known) = self.answers.get(&column) {
            return Ok(*known);
        }
        let original = &self.applied[column - self.from.width()];
        let inputs =
            original.inputs().map(|input| self.rewrite(input.clone())).collect::<Result<Vec<_>, _>>()?;
        let mut apply = original.clone();
        apply.inputs_mut().zip(inputs).for_each(|(input, grouped)| *input = grouped);
        let answer = GROUP_ANSWERS + self.group.applied.len();
        self.group.applied.push(apply);
        self.answers.insert(column, answer);
        Ok(answer)
    }

    /// The value of a call of GROUPING(): one bit for each argument, which is set if ROLLUP has replaced that key.
    fn grouping(&self, call: usize) -> Result<Expr, SqlError> {
        let (arguments, number) = (&self.groupings[call], |value: usize| constant(&Datum::Int(value as i64)));
        let mut bits = Vec::with_capacity(arguments.len());
        for (index, argument) in arguments.iter().enumerate() {
            let Some(key) = self.group.keys.iter().position(|key| key == argument) else {
                let text = format!("Argument #{} of GROUPING function is not in GROUP BY", index + 1);
                return Err(SqlError::new(codes::GROUPING_ARGUMENT, text));
            };
            bits.push(Expr::binary(
                Binary::LessOrEqual,
                Expr::Column(ROLLUP_LEVEL, SqlType::BIGINT),
                number(key),
            ));
        }
        let append =
            |high, bit| Expr::binary(Binary::Add, Expr::binary(Binary::Multiply, high, number(2)), bit);
        Ok(bits.into_iter().reduce(append).unwrap_or(Expr::NULL))
    }
}

/// Checks that rows which DISTINCT merges have the same sort keys. The query is not grouped yet.
pub(super) fn check_distinct_order(select: &Select) -> Result<(), SqlError> {
    // The answers of subqueries follow from the select list if their inputs do.
    let mut answers = BTreeSet::new();
    for (index, apply) in select.applied.iter().enumerate() {
        if apply.inputs().all(|input| follows(input, &select.output, &answers)) {
            answers.insert(select.from.width() + index);
        }
    }
    match select.order.iter().position(|order| !follows(&order.expr, &select.output, &answers)) {
        None => Ok(()),
        Some(index) if uses_aggregate(&select.order[index].expr) => {
            Err(SqlError::not_supported("SELECT DISTINCT ordered by an aggregate that is not selected"))
        }
        Some(index) => {
            let text = format!(
                "Expression #{} of ORDER BY clause is not in SELECT list; this is incompatible with DISTINCT",
                index + 1
            );
            Err(SqlError::new(codes::ORDER_NOT_SELECTED, text))
        }
    }
}

/// Whether an expression can be computed from the select list and these columns.
fn follows(expr: &Expr, output: &[Output], columns: &BTreeSet<usize>) -> bool {
    if output.iter().any(|output| output.expr == *expr) {
        return true;
    }
    let mut all = column(expr).is_none_or(|column| columns.contains(&column));
    expr.each_child(&mut |child| all &= follows(child, output, columns));
    all
}
