//! The truth of a condition, computed without building a value for it.

use std::{cmp::Ordering, sync::Arc};

use super::{
    Binary, Context, Unary,
    compare::compare,
    evaluate::{holds, is_numeric_between},
    long_list, pattern,
    tree::Expr,
};
use crate::{error::SqlError, expression::convert::to_float, value::Datum};

/// `None` is NULL.
type Truth = Result<Option<bool>, SqlError>;

impl Expr {
    /// Its value as a condition; `None` if that is NULL.
    ///
    /// # Errors
    /// As [`Expr::evaluate`].
    pub fn truth(&self, row: &[Datum], context: &Context<'_>) -> Result<Option<bool>, SqlError> {
        match self {
            Expr::Binary(operator, left, right) if operator.is_comparison() => {
                match (left.stored(row, context), right.stored(row, context)) {
                    (Some(a), Some(b)) => comparison(*operator, a, b, context),
                    _ => with_both(left, right, row, context, |a, b| comparison(*operator, a, b, context)),
                }
            }
            Expr::Collated(inner, collation) => {
                context.with_collation(*collation, || inner.truth(row, context))
            }
            Expr::All(list) => logic(list.iter(), row, context, false),
            Expr::Any(list) if list.len() >= long_list::LENGTH_MIN => long_disjunction(list, row, context),
            Expr::Any(list) => logic(list.iter(), row, context, true),
            Expr::Unary(Unary::Not, inner) => Ok(inner.truth(row, context)?.map(|truth| !truth)),
            Expr::Unary(Unary::IsTrue, inner) => Ok(Some(inner.truth(row, context)? == Some(true))),
            Expr::Unary(Unary::IsFalse, inner) => Ok(Some(inner.truth(row, context)? == Some(false))),
            Expr::Unary(Unary::IsNull, inner) => {
                with_value(inner, row, context, |value| Ok(Some(value.is_null())))
            }
            Expr::In(of, list) => with_value(of, row, context, |of| in_list(of, list, row, context)),
            Expr::Between(of, bounds) => between(of, bounds, row, context),
            Expr::Like(of, pattern, escape) => with_both(of, pattern, row, context, |of, pattern| {
                (!of.is_null() && !pattern.is_null())
                    .then(|| pattern::is_like(of, pattern, *escape, context))
                    .transpose()
            }),
            _ => with_value(self, row, context, |value| truth(value, context)),
        }
    }
}

/// The truth of a value.
#[inline]
pub(super) fn truth(datum: &Datum, context: &Context<'_>) -> Truth {
    if datum.is_string() {
        return Ok(Some(to_float(datum, context)? != 0.0));
    }
    Ok(datum.truth())
}

// These two are not inlined, to keep the stack frame of the recursion small.
#[inline(never)]
fn with_value(
    expr: &Expr,
    row: &[Datum],
    context: &Context<'_>,
    test: impl FnOnce(&Datum) -> Truth,
) -> Truth {
    test(expr.borrow(row, context, &mut Datum::Null)?)
}

#[inline(never)]
fn with_both(
    left: &Expr,
    right: &Expr,
    row: &[Datum],
    context: &Context<'_>,
    test: impl FnOnce(&Datum, &Datum) -> Truth,
) -> Truth {
    let (mut first, mut second) = (Datum::Null, Datum::Null);
    let a = left.borrow(row, context, &mut first)?;
    test(a, right.borrow_beside(a, row, context, &mut second)?)
}

#[inline]
fn comparison(operator: Binary, a: &Datum, b: &Datum, context: &Context<'_>) -> Truth {
    Ok(match compare(a, b, context)? {
        Some(order) => Some(holds(operator, order)),
        None => (operator == Binary::NullSafeEqual).then(|| a.is_null() && b.is_null()),
    })
}

/// AND (`until` a part is false), OR (`until` one is true); else NULL if a part is.
fn logic<'e>(
    list: impl Iterator<Item = &'e Expr>,
    row: &[Datum],
    context: &Context<'_>,
    until: bool,
) -> Truth {
    let mut unknown = false;
    for part in list {
        match part.truth(row, context)? {
            Some(found) if found == until => return Ok(Some(until)),
            Some(_) => {}
            None => unknown = true,
        }
    }
    Ok((!unknown).then_some(!until))
}

#[inline(never)]
fn long_disjunction(list: &Arc<Vec<Expr>>, row: &[Datum], context: &Context<'_>) -> Truth {
    match context.long_lists.candidates(list, row, context) {
        Some(positions) => logic(positions.into_iter().map(|at| &list[at]), row, context, true),
        None => logic(list.iter(), row, context, true),
    }
}

fn in_list(of: &Datum, list: &Arc<Vec<Expr>>, row: &[Datum], context: &Context<'_>) -> Truth {
    if list.len() >= long_list::LENGTH_MIN
        && let Some(truth) = context.long_lists.look_up(of, list, context)
    {
        return Ok(truth);
    }
    let (mut unknown, mut computed) = (of.is_null(), Datum::Null);
    for item in list.iter() {
        match compare(of, item.borrow_beside(of, row, context, &mut computed)?, context)? {
            Some(Ordering::Equal) => return Ok(Some(true)),
            Some(_) => {}
            None => unknown = true,
        }
        // A long item must not stay in memory, uncounted, while the next one is computed.
        computed = Datum::Null;
    }
    Ok((!unknown).then_some(false))
}

/// All three are compared as one type: where one is a number, all are.
#[inline(never)]
fn between(of: &Expr, bounds: &(Expr, Expr), row: &[Datum], context: &Context<'_>) -> Truth {
    // The types matter only for strings, and take time to infer.
    let mut as_numbers = None;
    let mut number = |value: &Datum| {
        let converts =
            value.is_string() && *as_numbers.get_or_insert_with(|| is_numeric_between(of, bounds, context));
        converts.then(|| to_float(value, context).map(Datum::Double)).transpose()
    };
    let mut computed = Datum::Null;
    let value = of.borrow(row, context, &mut computed)?;
    let converted = number(value)?;
    let mut to = |bound: &Expr| {
        let mut computed = Datum::Null;
        let bound = bound.borrow_beside(value, row, context, &mut computed)?;
        compare(converted.as_ref().unwrap_or(value), number(bound)?.as_ref().unwrap_or(bound), context)
    };
    let least = to(&bounds.0)?.map(Ordering::is_ge);
    let most = to(&bounds.1)?.map(Ordering::is_le);
    Ok(match (least, most) {
        (Some(false), _) | (_, Some(false)) => Some(false),
        _ => least.and(most),
    })
}
