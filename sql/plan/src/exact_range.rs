//! Recognizes a filter that is exactly one range of an index, as in `a = ? AND b BETWEEN ? AND ?` on integers.
//!
//! The index enforces such a filter, so no row has to be tested. A statement remembers the index, and later executions compute only
//! the bounds.

use std::{cell::Cell, ops::Bound};

use twofold_expr::{
    expression::{Binary, Context, tree::Expr},
    types::SqlType,
    value::Datum,
};
use twofold_proto::{
    catalog::schema::ColumnType,
    row::{
        index::EntryRange,
        key::hash_distribution_key,
        value::{Value, ValueRef},
    },
};

use super::{
    access_path::Choice,
    operators::{Preference, Scan},
    point::is_value,
    range::{Ranges, columns_of, direction},
};

/// The index that an earlier execution has chosen for a statement's only scan, and that scan's preference. Results never depend on
/// it, because each execution checks that the index suits the filter.
#[derive(Debug, Default)]
pub struct KnownIndex(Cell<Option<(Preference, usize)>>);

impl KnownIndex {
    /// The range that has the rows of the scan's filter and no others, if the known index has one for the present values.
    pub fn range(&self, scan: &Scan, choice: Choice<'_>, context: &Context<'_>) -> Option<Ranges> {
        let (_, index) = self.0.get().filter(|(preference, _)| *preference == scan.preference)?;
        exact_range(scan, index, choice, context)
    }

    /// Remembers the index of the chosen ranges if they are exact. Returns whether they are.
    pub fn learn(&self, scan: &Scan, chosen: &Ranges, choice: Choice<'_>, context: &Context<'_>) -> bool {
        let is_exact = chosen.ranges.len() == 1
            && exact_range(scan, chosen.index, choice, context).as_ref() == Some(chosen);
        if is_exact {
            self.0.set(Some((scan.preference, chosen.index)));
        }
        is_exact
    }
}

/// The conditions of a filter on one column.
#[derive(Default)]
struct Limits {
    equal: Option<Value>,
    lower: Option<Bound<Value>>,
    upper: Option<Bound<Value>>,
    /// The number of conjuncts that these come from.
    conjuncts: usize,
}

impl Limits {
    /// Fails if the column has two limits of a kind, or one that is no integer.
    fn of(column: usize, conjuncts: &[Expr], context: &Context<'_>) -> Option<Limits> {
        let is_column = |expr: &Expr| matches!(expr, Expr::Column(own, _) if *own == column);
        let mut limits = Limits::default();
        for conjunct in conjuncts {
            match conjunct {
                Expr::Binary(how, left, value) if is_column(left) => limits.add(*how, value, context)?,
                Expr::Binary(how, value, right) if is_column(right) => {
                    limits.add(how.mirrored(), value, context)?
                }
                Expr::Between(of, ends) if is_column(of) => {
                    limits.add(Binary::GreaterOrEqual, &ends.0, context)?;
                    limits.add(Binary::LessOrEqual, &ends.1, context)?;
                }
                _ => continue,
            }
            limits.conjuncts += 1;
        }
        Some(limits)
    }

    fn add(&mut self, how: Binary, value: &Expr, context: &Context<'_>) -> Option<()> {
        let value = match is_value(value).then(|| value.evaluate(&[], context))? {
            Ok(Datum::Int(value)) => ValueRef::Int(value),
            Ok(Datum::UInt(value)) => ValueRef::UInt(value),
            _ => return None,
        };
        let is_first = match how {
            Binary::Equal => self.equal.replace(value).is_none(),
            Binary::Greater => self.lower.replace(Bound::Excluded(value)).is_none(),
            Binary::GreaterOrEqual => self.lower.replace(Bound::Included(value)).is_none(),
            Binary::Less => self.upper.replace(Bound::Excluded(value)).is_none(),
            Binary::LessOrEqual => self.upper.replace(Bound::Included(value)).is_none(),
            _ => false,
        };
        is_first.then_some(())
    }
}

fn exact_range(scan: &Scan, place: usize, choice: Choice<'_>, context: &Context<'_>) -> Option<Ranges> {
    let (table, conjuncts) = (&scan.table, scan.filter.as_ref()?.conjuncts());
    let index = table.schema.indexes.get(place)?;
    if scan.wish.first || !choice.allows_exact(table, place) || index.is_global() {
        return None;
    }
    let (mut fixed, mut equal, mut ends, mut left) = (Vec::new(), Vec::new(), (None, None), conjuncts.len());
    for column in columns_of(table, index) {
        let is_integer = matches!(table.sql_type(column), SqlType::Integer { .. })
            && table.schema.columns[column].column_type != ColumnType::Bool
            && !table.columns[column].is_generated();
        // A column of the primary key can also be one of the index's own.
        if left == 0 || !is_integer || fixed.contains(&column) {
            break;
        }
        let limits = Limits::of(column, conjuncts, context)?;
        left -= limits.conjuncts;
        match limits {
            Limits { equal: Some(value), lower: None, upper: None, .. } => {
                fixed.push(column);
                equal.push(value);
            }
            Limits { equal: Some(_), .. } => return None,
            Limits { lower, upper, .. } => {
                ends = (lower, upper);
                break;
            }
        }
    }
    if left > 0 {
        return None;
    }
    let [lower, upper] = [&ends.0, &ends.1].map(|end| end.as_ref().map_or(Bound::Unbounded, Bound::as_ref));
    // A value that does not fit its column is left to the general derivation.
    let range =
        EntryRange::new(&table.schema, index, &equal, lower, upper).ok().filter(|range| !range.is_empty())?;
    let value_of =
        |column: &u16| Some(equal[fixed.iter().position(|own| *own == usize::from(*column))?].borrowed());
    let key = table.schema.distribution_key.iter().map(value_of).collect::<Option<Vec<_>>>();
    let direction = direction(table, index, &fixed, &scan.wish);
    Some(Ranges {
        index: place,
        ranges: vec![range],
        descending: direction == Some(true),
        ordered: direction.is_some(),
        hash: key.and_then(|key| hash_distribution_key(&table.schema, &key).ok()),
        columns: fixed.len() + usize::from(ends != (None, None)),
    })
}
