//! Restates a scan's conditions in forms from which index ranges can be derived. The results hold for any placeholder values.

use std::sync::Arc;

use twofold_expr::{
    expression::{Binary, Unary, tree::Expr},
    types::SqlType,
    value::Datum,
};
use twofold_sql_bind::rewrite::conditions::column;

/// Constants are propagated into this many conjuncts. Each takes a search of all others.
const PROPAGATED_MAX: usize = 64;

/// The condition with each NOT moved inward, and nested lists flattened.
pub(super) fn normal_form(condition: Expr) -> Expr {
    normalized(condition, false)
}

fn normalized(condition: Expr, is_negated: bool) -> Expr {
    match condition {
        Expr::Unary(Unary::Not, inner) => normalized(*inner, !is_negated),
        Expr::All(parts) => list(parts, !is_negated, is_negated),
        Expr::Any(parts) => list(Arc::unwrap_or_clone(parts), is_negated, is_negated),
        Expr::Collated(..)
            if is_negated
                && let (inner, collation) = condition.split_collated()
                && is_invertible(inner) =>
        {
            normalized(inner.clone(), true).collated_by(Some(collation))
        }
        Expr::Binary(operator, left, right) if is_negated && let Some(opposite) = opposite(operator) => {
            Expr::Binary(opposite, left, right)
        }
        other => other.negated(is_negated),
    }
}

/// The AND or the OR of these parts, each of which may be negated.
fn list(parts: Vec<Expr>, is_conjunction: bool, is_negated: bool) -> Expr {
    let mut all = Vec::with_capacity(parts.len());
    for part in parts {
        match normalized(part, is_negated) {
            Expr::All(inner) if is_conjunction => all.extend(inner),
            Expr::Any(inner) if !is_conjunction => all.extend(Arc::unwrap_or_clone(inner)),
            other => all.push(other),
        }
    }
    if is_conjunction { Expr::All(all) } else { Expr::any(all) }
}

fn is_invertible(condition: &Expr) -> bool {
    matches!(condition, Expr::Binary(operator, ..) if opposite(*operator).is_some())
}

/// The comparison that holds where this one is false.
fn opposite(operator: Binary) -> Option<Binary> {
    Some(match operator {
        Binary::Equal => Binary::NotEqual,
        Binary::NotEqual => Binary::Equal,
        Binary::Less => Binary::GreaterOrEqual,
        Binary::LessOrEqual => Binary::Greater,
        Binary::Greater => Binary::LessOrEqual,
        Binary::GreaterOrEqual => Binary::Less,
        _ => return None,
    })
}

/// Given `a < b AND b = 5`, replaces the first by `a < 5`. Only integers are certain to compare alike after that.
pub(super) fn propagate_constants(conjuncts: &mut [Expr], parameters: &[Datum]) {
    let is_integer = |expr: &Expr| matches!(expr.sql_type(parameters), SqlType::Integer { .. });
    // A placeholder's type can differ between executions of a plan, unless a conversion declares it.
    let is_fixed =
        |value: &Expr| value.is_constant() && matches!(value.bound_type(), SqlType::Integer { .. });
    for position in 0..conjuncts.len().min(PROPAGATED_MAX) {
        let Expr::Binary(operator, left, right) = &conjuncts[position] else { continue };
        if !operator.is_comparison()
            || ![left, right].iter().all(|side| column(side).is_some() && is_integer(side))
        {
            continue;
        }
        let value_of = |side: &Expr| {
            conjuncts.iter().find_map(|other| match other {
                Expr::Binary(Binary::Equal, own, value) if **own == *side && is_fixed(value) => {
                    Some(value.clone())
                }
                _ => None,
            })
        };
        conjuncts[position] = match (value_of(left), value_of(right)) {
            (_, Some(value)) => Expr::Binary(*operator, left.clone(), value),
            (Some(value), None) => Expr::Binary(*operator, value, right.clone()),
            (None, None) => continue,
        };
    }
}
