//! Types of placeholders.
//!
//! A placeholder has the type of its value, so a statement is bound for the types that it is executed with. The binder records
//! the types that it relied on, and the plan is reused for as long as they hold.

use std::collections::BTreeMap;

use super::Binder;
use crate::{
    expression::{Conversion, Expr, convert::exact_number, datum_type, typing},
    types::SqlType,
    value::Datum,
};

/// The types that a bound statement assumes for the values of its placeholders; `None` if it was bound without values.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct PlaceholderTypes(BTreeMap<Use, Option<SqlType>>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Use {
    index: usize,
    /// Whether a string counts as the number in it.
    numeric: bool,
}

impl PlaceholderTypes {
    /// Whether the statement can run with these values.
    pub fn hold_for(&self, values: &[Datum]) -> bool {
        self.0
            .iter()
            .all(|(of, assumed)| values.get(of.index).map(|value| type_of(value, of.numeric)) == *assumed)
    }
}

/// The type of a value, without the lengths that would differ between executions.
fn type_of(value: &Datum, numeric: bool) -> SqlType {
    match value {
        _ if numeric && let Some(number) = exact_number(value) => type_of(&number, false),
        Datum::Text(_) => SqlType::Varchar(16_383),
        Datum::Binary(_) => SqlType::Varbinary(65_535),
        Datum::Decimal(_) | Datum::Wide(_) => typing::decimal_type(u8::MAX, datum_type(value).decimals()),
        _ => datum_type(value),
    }
}

impl<'a> Binder<'a> {
    /// Binds for these values of the placeholders.
    #[must_use]
    pub fn with_values(self, values: &'a [Datum]) -> Binder<'a> {
        Binder { values, ..self }
    }

    /// The types that the bound statement relies on.
    pub fn placeholder_types(self) -> PlaceholderTypes {
        self.placeholder_types.into_inner()
    }

    pub(super) fn placeholder(&self, index: usize, numeric: bool) -> Expr {
        let sql_type = self.values.get(index).map(|value| type_of(value, numeric));
        self.placeholder_types.borrow_mut().0.insert(Use { index, numeric }, sql_type);
        let conversions = [numeric.then_some(Conversion::Exact), sql_type.map(Conversion::Declare)];
        conversions
            .into_iter()
            .flatten()
            .fold(Expr::Parameter(index), |inner, conversion| Expr::Convert(Box::new(inner), conversion))
    }

    /// The value of a literal or a placeholder, where the plan itself depends on it.
    pub(super) fn known_value(&self, expr: &Expr) -> Option<Datum> {
        let Some(index) = expr.placeholder() else { return expr.literal_value() };
        self.volatile.set(true);
        Some(self.values.get(index).cloned().unwrap_or_default())
    }

    /// Drops the type of a placeholder whose value is used as it is, so that another type does not need another plan.
    pub(super) fn untyped(&self, expr: Expr) -> Expr {
        let Some(index) = expr.placeholder() else { return expr };
        self.placeholder_types.borrow_mut().0.remove(&Use { index, numeric: false });
        Expr::Parameter(index)
    }

    /// Reads a string placeholder beside an exact number as an exact number. Drivers send decimals and large integers as strings.
    pub(super) fn typed_like(&self, expr: Expr, other: SqlType) -> Expr {
        let is_exact = other.is_integer() || matches!(other, SqlType::Decimal { .. });
        match expr.placeholder().and_then(|index| Some((index, self.values.get(index)?))) {
            Some((index, value)) if is_exact && value.is_string() => {
                let numeric = self.placeholder(index, true);
                if numeric.bound_type().is_number() { numeric } else { expr }
            }
            _ => expr,
        }
    }

    /// Applies [`Binder::typed_like`] with the common type of the operands that are not placeholders.
    pub(super) fn typed_by_neighbours(&self, operands: Vec<Expr>) -> Vec<Expr> {
        let others = typing::merged_type(operands.iter().filter(|operand| operand.placeholder().is_none()));
        operands.into_iter().map(|operand| self.typed_like(operand, others)).collect()
    }
}
