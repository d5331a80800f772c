//! Which ordered index finds the rows, and where in it they are.

use std::collections::BTreeSet;

use twofold_expr::{
    error::SqlError,
    expression::{Context, Unary, tree::Expr},
};
use twofold_proto::{
    catalog::{Index, schema::Schema},
    placement::KeyHash,
    row::{
        index::{EntryRange, truncation},
        key::hash_distribution_key,
    },
};
use twofold_sql_bind::{rewrite::conditions::column, tree::BoundTable};

use super::{
    access_path::{Choice, KEYS_MAX},
    estimate::without_effects,
    intervals::Derivation,
    operators::Preference,
    span::Restrictor,
};

/// Ranges of a statement: each takes a message to each worker.
pub const RANGES_MAX: usize = 64;

/// In which order the rows are wanted.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Wish {
    /// By these columns; those with `true` from the end.
    pub order: Vec<(usize, bool)>,
    /// Rows in which the first of them is NULL do not count, and the first that counts is enough.
    pub first: bool,
}

/// Ranges of an index that have all rows for which a condition may hold.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ranges {
    /// The place of the index among the table's.
    pub index: usize,
    /// In its order; none overlap.
    pub ranges: Vec<EntryRange>,
    /// From the end.
    pub descending: bool,
    /// The rows come as they are wished.
    pub ordered: bool,
    /// The distribution key, where it is fixed.
    pub hash: Option<KeyHash>,
    /// Of how many columns the ranges say something.
    pub columns: usize,
}

/// The best index for the rows for which `filter` may hold; `None` if none is of use.
pub(crate) fn best_ranges(
    table: &BoundTable,
    filter: Option<&Expr>,
    wish: &Wish,
    choice: Choice<'_>,
    context: &Context<'_>,
) -> Result<Option<Ranges>, SqlError> {
    let (mut best, mut ordered): (Option<Ranges>, Option<Ranges>) = (None, None);
    // A key with a single value needs no index. The last one stays, because an empty order asks for none.
    let leading = wish.order.iter().rev().skip(1).map(|(column, _)| *column);
    let fixed = fixed_among(table, leading, filter, context)?;
    let order = wish.order.iter().filter(|(column, _)| !fixed.contains(column)).copied().collect();
    let wish = &Wish { order, ..*wish };
    let may_serve = |index: &usize| {
        columns_of(table, &table.schema.indexes[*index]).next().is_some_and(|first| {
            table.columns[first].is_generated()
                || wish.order.iter().any(|(column, _)| *column == first)
                || filter
                    .is_some_and(|filter| twofold_sql_bind::rewrite::conditions::reads_column(filter, first))
        })
    };
    for index in
        (0..table.schema.indexes.len()).filter(may_serve).filter(|index| choice.allows(table, *index))
    {
        let found = of_index(table, index, filter, wish, choice, context)?;
        let worth = |ranges: &Ranges| (choice.preference == Preference::Index(ranges.index), ranges.columns);
        let kept = if found.ordered { &mut ordered } else { &mut best };
        let is_useful = found.ordered || found.columns > 0 && choice.preference != Preference::Table;
        if is_useful && kept.as_ref().is_none_or(|kept| worth(&found) > worth(kept)) {
            *kept = Some(found);
        }
    }
    let restricted =
        |ranges: &Ranges| columns_of(table, &table.schema.indexes[ranges.index]).take(ranges.columns);
    let beats = |ordered: &Ranges, other: &Ranges| match choice.preference {
        Preference::Index(index) if index == other.index => {
            restricted(other).all(|column| restricted(ordered).any(|own| own == column))
        }
        preference => preference == Preference::Index(ordered.index) || ordered.columns >= other.columns,
    };
    best = ordered.filter(|ordered| best.as_ref().is_none_or(|other| beats(ordered, other))).or(best);
    let hash = distribution(table, filter, context)?;
    if let (None, Some(_)) = (&best, hash)
        && let Some(whole) = table.schema.indexes.iter().position(|index| index.columns.is_empty())
        && choice.allows(table, whole)
    {
        // One partition is looked at instead of all.
        best = Some(of_index(table, whole, filter, wish, choice, context)?);
    }
    Ok(best.map(|best| Ranges { hash, ..best }))
}

/// Whether a column is in the primary key or in an index.
pub fn is_indexed(schema: &Schema, column: u16) -> bool {
    schema.primary_key.contains(&column)
        || schema.indexes.iter().any(|index| schema.has_ranges(index) && index.columns.contains(&column))
}

/// The columns by which an index is ordered.
pub fn columns_of<'t>(table: &'t BoundTable, index: &'t Index) -> impl Iterator<Item = usize> + 't {
    index.columns.iter().chain(&table.schema.primary_key).map(|&column| usize::from(column))
}

pub(crate) fn of_index(
    table: &BoundTable,
    place: usize,
    filter: Option<&Expr>,
    wish: &Wish,
    choice: Choice<'_>,
    context: &Context<'_>,
) -> Result<Ranges, SqlError> {
    let index = &table.schema.indexes[place];
    let derivation = Derivation {
        table,
        index,
        ranges_max: if choice.batches_ranges { KEYS_MAX } else { RANGES_MAX },
        allows_exclusions: choice.preference == Preference::Index(place),
        not_null: wish.order.first().filter(|_| wish.first).map(|(column, _)| *column),
        context,
    };
    let found = derivation.of(filter)?;
    let direction = direction(table, index, &found.fixed, wish);
    Ok(Ranges {
        index: place,
        ranges: found.ranges,
        descending: direction == Some(true),
        ordered: direction.is_some(),
        hash: None,
        columns: found.columns,
    })
}

/// Whether an index gives the wished order, and whether from its end. `fixed` columns have one value.
pub fn direction(table: &BoundTable, index: &Index, fixed: &[usize], wish: &Wish) -> Option<bool> {
    if truncation(&table.schema, index).is_some() {
        return None;
    }
    let mut ordered = columns_of(table, index);
    let mut direction = None;
    for (position, &(column, descending)) in wish.order.iter().enumerate() {
        let is_decided =
            |own: usize| fixed.contains(&own) || wish.order[..position].iter().any(|key| key.0 == own);
        // No two rows have the same primary key, so later keys decide nothing.
        if table.schema.primary_key.iter().all(|own| is_decided((*own).into())) {
            break;
        }
        if is_decided(column) {
            continue;
        }
        ordered.by_ref().find(|next| !is_decided(*next)).filter(|&next| next == column)?;
        if direction.is_some_and(|direction| direction != descending) {
            return None;
        }
        direction = Some(descending);
    }
    direction.or_else(|| (!wish.order.is_empty()).then_some(false))
}

/// Those of these columns that a filter restricts to a single value.
pub fn fixed_among(
    table: &BoundTable,
    columns: impl Iterator<Item = usize>,
    filter: Option<&Expr>,
    context: &Context<'_>,
) -> Result<Vec<usize>, SqlError> {
    let (mut fixed, conjuncts) = (Vec::new(), filter.map(Expr::conjuncts).unwrap_or_default());
    for column in columns {
        let values = without_effects(context, || Restrictor { table, column, context }.values(conjuncts))?;
        fixed.extend(values.is_some_and(|values| values.len() == 1).then_some(column));
    }
    Ok(fixed)
}

/// Whether a filter allows no value in some column, as in `a = 1 AND a = 2`.
pub fn is_contradiction(table: &BoundTable, filter: &Expr, context: &Context<'_>) -> bool {
    let is_required = |of: &Expr| column(of).is_some_and(|at| !table.schema.columns[at].nullable);
    if filter.conjuncts().iter().any(|part| matches!(part, Expr::Unary(Unary::IsNull, of) if is_required(of)))
    {
        return true;
    }
    let (mut columns, Some(template)) = (BTreeSet::new(), table.schema.indexes.first()) else { return false };
    for part in filter.conjuncts() {
        part.each_child(&mut |operand| columns.extend(column(operand)));
    }
    // A long string can be in a row although it could not be in an index.
    columns.into_iter().filter(|column| !table.sql_type(*column).is_string()).any(|column| {
        let index = &Index { columns: vec![column as u16], ..template.clone() };
        let derivation = Derivation {
            table,
            index,
            ranges_max: RANGES_MAX,
            allows_exclusions: true,
            not_null: None,
            context,
        };
        without_effects(context, || derivation.of(Some(filter))).is_ok_and(|found| found.ranges.is_empty())
    })
}

/// The distribution key that all rows have for which a condition may hold.
fn distribution(
    table: &BoundTable,
    filter: Option<&Expr>,
    context: &Context<'_>,
) -> Result<Option<KeyHash>, SqlError> {
    let (mut key, conjuncts) = (Vec::new(), filter.map(Expr::conjuncts).unwrap_or_default());
    for &column in &table.schema.distribution_key {
        match (Restrictor { table, column: column.into(), context }).values(conjuncts)? {
            Some(mut values) if values.len() == 1 => key.append(&mut values),
            _ => return Ok(None),
        }
    }
    Ok(hash_distribution_key(&table.schema, &key).ok())
}
