//! Functional dependence: the columns whose values follow from the keys of GROUP BY.

use std::{borrow::Cow, cell::Cell, collections::BTreeSet};

use twofold_expr::expression::{Binary, Unary, tree::Expr};

use super::from::{From, Item, Made, Rows, Source, What};
use crate::tree::Select;

/// How often one check follows the conditions of derived tables. Without a limit, nested ones would take exponential time.
const DERIVED_STEPS_MAX: usize = 64;

/// The columns of a query's joined rows that have one value among the rows with equal `keys`.
pub(super) fn determined_by(keys: &[Expr], select: &Select) -> BTreeSet<usize> {
    let steps = Cell::new(0);
    let mut determined = Determined::new(keys.iter().filter_map(column).collect(), &steps);
    determined.close(select);
    determined.columns
}

/// The columns of joined rows that have one value in each group.
struct Determined<'s> {
    columns: BTreeSet<usize>,
    /// Columns that a condition keeps from being NULL, unless an outer join makes their whole table NULL.
    not_null: BTreeSet<usize>,
    /// Counts toward [`DERIVED_STEPS_MAX`].
    steps: &'s Cell<usize>,
}

impl<'s> Determined<'s> {
    fn new(columns: BTreeSet<usize>, steps: &'s Cell<usize>) -> Self {
        Determined { columns, not_null: BTreeSet::new(), steps }
    }

    /// Adds the columns that are functionally dependent on those it has.
    fn close(&mut self, select: &Select) {
        let (items, filter) = simplify_outer_joins(select);
        self.add_not_null(&select.from, &items, &filter, &|_| true);
        loop {
            let before = self.columns.len();
            select.from.sources.iter().for_each(|source| self.add_by_key(source));
            self.add_inner_derived(&select.from, &items);
            self.add_equal(&filter);
            self.add_outer_joined(&select.from, &items);
            if self.columns.len() == before {
                return;
            }
        }
    }

    /// Records the columns for which `conditions` reject NULL, among those that they `restrict`.
    fn add_not_null(
        &mut self,
        from: &From,
        items: &[Item],
        conditions: &[Expr],
        restricts: &dyn Fn(usize) -> bool,
    ) {
        self.not_null.extend(conditions.iter().flat_map(not_null_columns).filter(|&at| restricts(at)));
        for item in items {
            let Item::Left { items, on } = item else { continue };
            let mut inner = Vec::new();
            item.each_source(&mut |source| inner.push(from.sources[source].range()));
            self.add_not_null(from, items, on, &|column| inner.iter().any(|range| range.contains(&column)));
        }
    }

    fn covers(&self, expr: &Expr) -> bool {
        all_columns(expr, |column| self.columns.contains(&column))
    }

    fn add_by_key(&mut self, source: &Source) {
        let has = |at: usize| self.columns.contains(&(source.offset + at));
        let has_key = match &source.rows {
            Rows::Table(table) => {
                let schema = &table.schema;
                let is_not_null =
                    |at: usize| !schema.columns[at].nullable || self.not_null.contains(&(source.offset + at));
                let is_key = |key: &[u16]| key.iter().all(|&at| has(at.into()) && is_not_null(at.into()));
                let mut unique = schema
                    .indexes
                    .iter()
                    .filter(|index| index.is_unique() && index.is_public() && !index.has_prefix());
                is_key(&schema.primary_key) || unique.any(|index| is_key(&index.columns))
            }
            // `mariadb-dump` selects ungrouped columns of a view that never has rows.
            Rows::Made(Made { what: What::System(table), .. }) => table.is_empty(),
            Rows::Made(_) => false,
        };
        if has_key {
            self.columns.extend(source.range());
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
        // A LATERAL table has different rows for different inputs.
        if !select.outer_values().all(|value| self.covers(value)) {
            return;
        }
        let outputs = || source.range().zip(&select.output);
        let known = outputs().filter(|(place, _)| self.columns.contains(place));
        let mut inner =
            Determined::new(known.filter_map(|(_, output)| column(&output.expr)).collect(), self.steps);
        match &select.group {
            Some(group) if !group.rollup && (0..group.keys.len()).all(|key| inner.columns.contains(&key)) => {
                self.columns.extend(source.range())
            }
            Some(_) => {}
            None if self.steps.replace(self.steps.get() + 1) < DERIVED_STEPS_MAX => inner.close(select),
            None => select.from.sources.iter().for_each(|source| inner.add_by_key(source)),
        }
        self.columns
            .extend(outputs().filter(|(_, output)| inner.covers(&output.expr)).map(|(place, _)| place));
    }

    fn add_equal(&mut self, conditions: &[Expr]) {
        for condition in conditions {
            let (left, right) = match condition.split_collated().0 {
                Expr::Binary(Binary::Equal, left, right) => (&**left, &**right),
                Expr::In(of, list) if list.len() == 1 => (&**of, &list[0]),
                _ => continue,
            };
            for (a, b) in [(left, right), (right, left)] {
                if self.covers(b) {
                    self.columns.extend(column(a));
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
                |column| self.columns.contains(&column) || inner.iter().any(|range| range.contains(&column));
            if on.iter().all(|condition| all_columns(condition, is_fixed)) {
                self.add_equal(on);
                self.add_inner_derived(from, items);
                self.add_outer_joined(from, items);
            }
        }
    }
}

/// The joins and the filter of a query, in which each outer join whose NULL rows the filter rejects is an inner join.
fn simplify_outer_joins(select: &Select) -> (Cow<'_, [Item]>, Cow<'_, [Expr]>) {
    let mut filter = Cow::Borrowed(select.filter.as_ref().map(Expr::conjuncts).unwrap_or_default());
    let mut items = Cow::Borrowed(&select.from.items[..]);
    let mut not_null: BTreeSet<usize> = filter.iter().flat_map(not_null_columns).collect();
    let is_inner = |item: &Item, not_null: &BTreeSet<usize>| {
        let mut is_rejected = false;
        item.each_source(&mut |source| {
            is_rejected |= not_null.range(select.from.sources[source].range()).next().is_some()
        });
        is_rejected && matches!(item, Item::Left { .. })
    };
    while let Some(position) = items.iter().position(|item| is_inner(item, &not_null))
        && let Item::Left { items: inner, on } = items.to_mut().remove(position)
    {
        items.to_mut().splice(position..position, inner);
        not_null.extend(on.iter().flat_map(not_null_columns));
        filter.to_mut().extend(on);
    }
    (items, filter)
}

/// The columns that are not NULL if a condition holds.
fn not_null_columns(condition: &Expr) -> impl Iterator<Item = usize> {
    let operands = match condition.split_collated().0 {
        Expr::Binary(operator, left, right)
            if operator.is_comparison() && *operator != Binary::NullSafeEqual =>
        {
            vec![left, right]
        }
        Expr::In(of, _) | Expr::Between(of, _) | Expr::Like(of, ..) => vec![of],
        Expr::Unary(Unary::Not, inner) if let Expr::Unary(Unary::IsNull, of) = &**inner => vec![of],
        _ => Vec::new(),
    };
    operands.into_iter().filter_map(|operand| column(operand))
}

pub fn column(expr: &Expr) -> Option<usize> {
    if let Expr::Column(index, _) = expr { Some(*index) } else { None }
}

fn all_columns(expr: &Expr, holds: impl Fn(usize) -> bool) -> bool {
    let mut all = true;
    expr.each_column(&mut |column| all &= holds(column));
    all
}
