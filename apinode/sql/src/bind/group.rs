//! Which expressions a grouped or DISTINCT query may use: MySQL's `ONLY_FULL_GROUP_BY` rules.

use std::collections::BTreeSet;

use twofold_proto::collation::Collation;

use super::{
    Aggregate, AggregateKind, Apply, Group, Output, Select,
    from::{From, Item, Made, Rows, Source, What},
    names::{AGGREGATES, uses_aggregate},
};
use crate::{
    error::{SqlError, codes},
    expression::{Binary, Expr},
};

/// Turns a query over joined rows into one over these groups.
pub(super) fn apply_grouping(select: &mut Select, mut group: Group) -> Result<(), SqlError> {
    if group.keys.is_empty() {
        // There is one row at most.
        select.order.clear();
    }
    let mut determined = Determined(group.keys.iter().filter_map(column).collect());
    determined.close(select);
    let Group { keys, aggregates, having, .. } = &mut group;
    let mut grouper = Grouper { from: &select.from, applied: &select.applied, keys, aggregates, determined };
    let output = select.output.iter_mut().map(|output| &mut output.expr);
    for expr in output.chain(select.order.iter_mut().map(|order| &mut order.expr)).chain(having) {
        *expr = grouper.rewrite(std::mem::replace(expr, Expr::NULL))?;
    }
    select.group = Some(group);
    Ok(())
}

struct Grouper<'a> {
    from: &'a From,
    applied: &'a [Apply],
    keys: &'a [Expr],
    aggregates: &'a mut Vec<Aggregate>,
    determined: Determined,
}

impl Grouper<'_> {
    /// Rewrites an expression to read a group's row: its keys, then its aggregates.
    fn rewrite(&mut self, expr: Expr) -> Result<Expr, SqlError> {
        if expr.is_constant() {
            return Ok(expr);
        }
        if let Some(index) = self.keys.iter().position(|key| *key == expr) {
            return Ok(Expr::Column(index, expr.sql_type(&[])));
        }
        let Expr::Column(index, sql_type) = expr else {
            return expr.map_children(&mut |child| self.rewrite(child));
        };
        if let Some(aggregate) = index.checked_sub(AGGREGATES) {
            return Ok(Expr::Column(self.keys.len() + aggregate, sql_type));
        }
        self.check_determined(index)?;
        // Every row of the group has the same value, so the least one stands for all.
        let any = Aggregate {
            kind: AggregateKind::Min,
            argument: Some(expr),
            distinct: false,
            collation: Collation::Binary,
            concat: None,
        };
        let place = self.aggregates.iter().position(|known| *known == any).unwrap_or_else(|| {
            self.aggregates.push(any);
            self.aggregates.len() - 1
        });
        Ok(Expr::Column(self.keys.len() + place, sql_type))
    }

    fn check_determined(&mut self, column: usize) -> Result<(), SqlError> {
        if self.determined.0.contains(&column) {
            return Ok(());
        }
        if let Some((source, at)) = self.from.source_of(column) {
            let code = if self.keys.is_empty() { codes::NOT_AGGREGATED } else { codes::NOT_GROUPED };
            return Err(SqlError::new(code, format!("'{}' isn't in GROUP BY", source.name(at))));
        }
        for input in self.applied[column - self.from.width()].inputs() {
            self.rewrite(input.clone())?;
        }
        // Subqueries run for each joined row, and the only group may have none.
        if self.keys.is_empty() {
            return Err(SqlError::not_supported(
                "a correlated subquery alongside aggregates without GROUP BY",
            ));
        }
        self.determined.0.insert(column);
        Ok(())
    }
}

/// The columns of joined rows that have one value in each group.
struct Determined(BTreeSet<usize>);

impl Determined {
    /// Adds the columns that are functionally dependent on those it has.
    fn close(&mut self, select: &Select) {
        loop {
            let before = self.0.len();
            select.from.sources.iter().for_each(|source| self.add_by_key(source));
            self.add_inner_derived(&select.from, &select.from.items);
            self.add_equal(select.filter.as_ref().map(Expr::conjuncts).unwrap_or_default());
            self.add_outer_joined(&select.from, &select.from.items);
            if self.0.len() == before {
                return;
            }
        }
    }

    fn covers(&self, expr: &Expr) -> bool {
        all_columns(expr, |column| self.0.contains(&column))
    }

    fn add_by_key(&mut self, source: &Source) {
        let has = |at: usize| self.0.contains(&(source.offset + at));
        let has_key = match &source.rows {
            Rows::Table(table) => {
                let schema = &table.schema;
                let is_key = |key: &[u16]| {
                    key.iter().all(|&at| has(at.into()) && !schema.columns[usize::from(at)].nullable)
                };
                let mut unique = schema.indexes.iter().filter(|index| index.is_unique() && index.is_public());
                is_key(&schema.primary_key) || unique.any(|index| is_key(&index.columns))
            }
            // `mariadb-dump` selects ungrouped columns of a view that never has rows.
            Rows::Made(Made { what: What::View(view), .. }) => view.is_empty(),
            Rows::Made(_) => false,
        };
        if has_key {
            self.0.extend(source.range());
        }
    }

    /// Uses the derived tables among these items. Those in an outer join can be NULL in some rows of a group.
    fn add_inner_derived(&mut self, from: &From, items: &[Item]) {
        for item in items {
            if let Item::Source(source) = item
                && let Some(select) = from.sources[*source].derived()
            {
                self.add_derived(&from.sources[*source], select);
            }
        }
    }

    fn add_derived(&mut self, source: &Source, select: &Select) {
        let outputs = || source.range().zip(&select.output);
        let known = outputs().filter(|(place, _)| self.0.contains(place));
        let mut inner = Determined(known.filter_map(|(_, output)| column(&output.expr)).collect());
        match &select.group {
            Some(group) if (0..group.keys.len()).all(|key| inner.0.contains(&key)) => {
                self.0.extend(source.range())
            }
            Some(_) => {}
            // Keys only: a fixed point for each level of nesting would take exponential time.
            None => select.from.sources.iter().for_each(|source| inner.add_by_key(source)),
        }
        self.0.extend(outputs().filter(|(_, output)| inner.covers(&output.expr)).map(|(place, _)| place));
    }

    fn add_equal(&mut self, conditions: &[Expr]) {
        for condition in conditions {
            let condition = if let Expr::Collated(inner, _) = condition { inner } else { condition };
            let Expr::Binary(Binary::Equal, left, right) = condition else { continue };
            for (a, b) in [(left, right), (right, left)] {
                if self.covers(b) {
                    self.0.extend(column(a));
                }
            }
        }
    }

    /// The equalities of an outer join count only if all rows of a group find the same partners.
    fn add_outer_joined(&mut self, from: &From, items: &[Item]) {
        for item in items {
            let Item::Left { items, on } = item else { continue };
            let mut inner = Vec::new();
            item.each_source(&mut |source| inner.push(from.sources[source].range()));
            let is_fixed =
                |column| self.0.contains(&column) || inner.iter().any(|range| range.contains(&column));
            if on.iter().all(|condition| all_columns(condition, is_fixed)) {
                self.add_equal(on);
                self.add_inner_derived(from, items);
                self.add_outer_joined(from, items);
            }
        }
    }
}

fn column(expr: &Expr) -> Option<usize> {
    if let Expr::Column(index, _) = expr { Some(*index) } else { None }
}

fn all_columns(expr: &Expr, holds: impl Fn(usize) -> bool) -> bool {
    let mut all = true;
    expr.each_column(&mut |column| all &= holds(column));
    all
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
