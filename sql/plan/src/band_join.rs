//! Recognizes joins whose conditions confine a column of one input to a range that the other input's row determines.

use std::collections::BTreeMap;

use twofold_expr::{
    expression::{Binary, set::Class, tree::Expr},
    value::Datum,
};
use twofold_sql_bind::rewrite::conditions::all_columns;

/// A column, and bounds outside which the conditions cannot hold.
pub struct Band<'c> {
    /// The column.
    pub column: usize,
    /// The class of the column and of its bounds: exact numbers or dates.
    pub class: Class,
    /// The least and the greatest value. At least one is present.
    pub bounds: [Option<&'c Expr>; 2],
}

impl<'c> Band<'c> {
    /// The band of one of the columns for which `is_own` holds. One with both bounds is preferred.
    pub fn of(
        conditions: impl IntoIterator<Item = &'c Expr>,
        is_own: impl Fn(usize) -> bool,
        parameters: &[Datum],
    ) -> Option<Band<'c>> {
        let mut bands = BTreeMap::new();
        let class_of = |expr: &Expr| Class::of_type(expr.sql_type(parameters));
        let mut at_most = |low: &'c Expr, high: &'c Expr| {
            for (own, bound, end) in [(high, low, 0), (low, high, 1)] {
                if let Expr::Column(column, _) = *own
                    && let Some(class) = class_of(own).filter(|class| *class != Class::String)
                    && class_of(bound) == Some(class)
                    && is_own(column)
                    && !bound.is_constant()
                    && all_columns(bound, |column| !is_own(column))
                {
                    bands.entry(column).or_insert(Band { column, class, bounds: [None; 2] }).bounds[end] =
                        Some(bound);
                }
            }
        };
        for condition in conditions {
            match condition.split_collated().0 {
                Expr::Binary(Binary::Less | Binary::LessOrEqual, low, high)
                | Expr::Binary(Binary::Greater | Binary::GreaterOrEqual, high, low) => at_most(low, high),
                // With operands of several classes, BETWEEN compares all three in one common type.
                Expr::Between(value, bounds)
                    if [&bounds.0, &bounds.1].iter().all(|bound| class_of(bound) == class_of(value)) =>
                {
                    at_most(&bounds.0, value);
                    at_most(value, &bounds.1);
                }
                _ => {}
            }
        }
        bands.into_values().max_by_key(Band::is_closed)
    }

    /// Whether it has both bounds.
    pub fn is_closed(&self) -> bool {
        self.bounds.iter().all(Option::is_some)
    }
}
