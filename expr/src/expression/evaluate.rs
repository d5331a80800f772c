//! The value of an expression.

use std::cmp::Ordering;

use super::{
    Binary, Context, Expr, Function, GivenValue, Unary, arithmetic,
    cast::cast,
    common_type,
    compare::{compare, to_float},
    pattern,
};
pub use super::{convert::as_type, pattern::like};
use crate::{error::SqlError, key::Folding, types::SqlType, value::Datum};

impl Expr {
    /// Its value for this row of the input.
    ///
    /// # Errors
    /// 1690 for numbers that do not fit their type, and what the context takes for errors.
    pub fn evaluate(&self, row: &[Datum], context: &Context<'_>) -> Result<Datum, SqlError> {
        match self {
            Expr::Constant(datum, _) => Ok(datum.clone()),
            Expr::Parameter(index) => Ok(context.parameters.get(*index).cloned().unwrap_or(Datum::Null)),
            Expr::Column(index, _) => Ok(row.get(*index).cloned().unwrap_or(Datum::Null)),
            Expr::Given(index, _) => match context.given.get(*index) {
                Some(GivenValue::Value(datum)) => Ok(datum.clone()),
                _ => Ok(Datum::Null),
            },
            Expr::Among(quantified, index) => match context.given.get(*index) {
                Some(GivenValue::Set(set)) => {
                    set.compare(&quantified.of.evaluate(row, context)?, quantified, context)
                }
                _ => Ok(Datum::Null),
            },
            Expr::Unary(operator, inner) => unary(*operator, inner.evaluate(row, context)?, context),
            Expr::Binary(operator, left, right) => {
                let left = left.evaluate(row, context)?;
                // What is beside a NULL is not computed among exact numbers, so that nothing can be wrong with it.
                let sums = operator.is_arithmetic();
                if left.is_null()
                    && sums
                    && matches!(self.sql_type(context.parameters), SqlType::Decimal { .. })
                {
                    return Ok(Datum::Null);
                }
                let right = context.beside(&left, || right.evaluate(row, context))?;
                binary(*operator, &left, &right, context)
            }
            Expr::All(list) => logic(list, row, context, false),
            Expr::Any(list) => logic(list, row, context, true),
            Expr::In(of, list) => {
                let of = of.evaluate(row, context)?;
                context.beside(&of, || in_list(&of, list, row, context))
            }
            Expr::Between(of, bounds) => between(of, bounds, row, context),
            Expr::Like(of, pattern, escape) => {
                let of = of.evaluate(row, context)?;
                let pattern = context.beside(&of, || pattern.evaluate(row, context))?;
                if of.is_null() || pattern.is_null() {
                    return Ok(Datum::Null);
                }
                pattern::is_like(&of, &pattern, *escape, context).map(Datum::from)
            }
            Expr::Case(operand, cases, otherwise) => {
                let operand = operand.as_ref().map(|operand| operand.evaluate(row, context)).transpose()?;
                for (condition, result) in cases {
                    let holds = match &operand {
                        None => condition.holds(row, context)?,
                        Some(operand) => {
                            let condition = context.beside(operand, || condition.evaluate(row, context))?;
                            let order = compare(operand, &condition, context)?;
                            order == Some(Ordering::Equal)
                        }
                    };
                    if holds {
                        return result.evaluate(row, context);
                    }
                }
                match otherwise {
                    Some(otherwise) => otherwise.evaluate(row, context),
                    None => Ok(Datum::Null),
                }
            }
            Expr::Collated(inner, collation) => {
                let around = context.collation.replace(*collation);
                let value = inner.evaluate(row, context);
                context.collation.set(around);
                value
            }
            Expr::SortKey(inner, collation) => match &**inner {
                Expr::Column(index, _) => {
                    Ok(row.get(*index).map_or(Datum::Null, |value| value.folded(*collation)))
                }
                inner => Ok(inner.evaluate(row, context)?.folded(*collation)),
            },
            Expr::Convert(inner, conversion) => conversion.apply(inner.evaluate(row, context)?, context),
            Expr::Cast(inner, sql_type) => cast(inner.evaluate(row, context)?, *sql_type, context),
            Expr::Call(function, arguments) => {
                if let Some(value) = chosen(*function, arguments, row, context)? {
                    return Ok(value);
                }
                let values = arguments.iter().map(|argument| argument.evaluate(row, context));
                function.compute(&context.together(values)?, context)
            }
        }
    }

    /// As [`Expr::evaluate`], but borrows a column, constant or parameter. Any other value is stored in `computed`.
    ///
    /// # Errors
    /// As [`Expr::evaluate`].
    #[inline]
    pub fn borrow<'v>(
        &'v self,
        row: &'v [Datum],
        context: &'v Context<'_>,
        computed: &'v mut Datum,
    ) -> Result<&'v Datum, SqlError> {
        if let Some(value) = self.stored(row, context) {
            return Ok(value);
        }
        *computed = self.evaluate(row, context)?;
        Ok(computed)
    }

    /// As [`Expr::evaluate`], but reuses the buffer of `value` when it copies a string.
    ///
    /// # Errors
    /// As [`Expr::evaluate`].
    #[inline]
    pub fn evaluate_into(
        &self,
        row: &[Datum],
        context: &Context<'_>,
        value: &mut Datum,
    ) -> Result<(), SqlError> {
        match (self.stored(row, context), self) {
            (Some(stored), _) => value.assign(stored),
            (_, Expr::SortKey(inner, collation)) if let Some(stored) = inner.stored(row, context) => {
                Folding::Collation(*collation).apply_into(stored, value);
            }
            _ => *value = self.evaluate(row, context)?,
        }
        Ok(())
    }

    /// The value of a column, constant or parameter.
    #[inline]
    fn stored<'v>(&'v self, row: &'v [Datum], context: &'v Context<'_>) -> Option<&'v Datum> {
        match self {
            Expr::Column(index, _) => row.get(*index),
            Expr::Constant(value, _) => Some(value),
            Expr::Parameter(index) => context.parameters.get(*index),
            _ => None,
        }
    }

    /// Whether the condition holds for this row.
    ///
    /// # Errors
    /// As [`Expr::evaluate`].
    pub fn holds(&self, row: &[Datum], context: &Context<'_>) -> Result<bool, SqlError> {
        truth(&self.evaluate(row, context)?, context).map(|truth| truth == Some(true))
    }
}

fn truth(datum: &Datum, context: &Context<'_>) -> Result<Option<bool>, SqlError> {
    if datum.is_string() {
        return Ok(Some(to_float(datum, context)? != 0.0));
    }
    Ok(datum.truth())
}

/// AND (`until` a part is false), OR (`until` one is true); else NULL if a part is.
fn logic(list: &[Expr], row: &[Datum], context: &Context<'_>, until: bool) -> Result<Datum, SqlError> {
    let mut unknown = false;
    for part in list {
        match truth(&part.evaluate(row, context)?, context)? {
            Some(found) if found == until => return Ok(until.into()),
            Some(_) => {}
            None => unknown = true,
        }
    }
    Ok(if unknown { Datum::Null } else { (!until).into() })
}

fn in_list(of: &Datum, list: &[Expr], row: &[Datum], context: &Context<'_>) -> Result<Datum, SqlError> {
    let mut unknown = of.is_null();
    for item in list {
        match compare(of, &item.evaluate(row, context)?, context)? {
            Some(Ordering::Equal) => return Ok(true.into()),
            Some(_) => {}
            None => unknown = true,
        }
    }
    Ok(if unknown { Datum::Null } else { false.into() })
}

/// Whether BETWEEN compares strings among its operands as numbers, since another one is a number.
pub fn compares_as_numbers(of: &Expr, bounds: &(Expr, Expr), context: &Context<'_>) -> bool {
    let types = [of, &bounds.0, &bounds.1].map(|operand| operand.sql_type(context.parameters));
    let is_string = |sql_type: &SqlType| sql_type.is_text() || sql_type.is_binary();
    types.iter().any(is_string) && types.iter().any(|sql_type| sql_type.is_number())
}

/// All three are compared as one type: where one is a number, all are.
fn between(
    of: &Expr,
    bounds: &(Expr, Expr),
    row: &[Datum],
    context: &Context<'_>,
) -> Result<Datum, SqlError> {
    let as_numbers = compares_as_numbers(of, bounds, context);
    let value = |operand: &Expr| {
        let value = operand.evaluate(row, context)?;
        if as_numbers && value.is_string() { to_float(&value, context).map(Datum::Double) } else { Ok(value) }
    };
    let of = value(of)?;
    let to = |bound: &Expr| context.beside(&of, || compare(&of, &value(bound)?, context));
    let least = to(&bounds.0)?.map(Ordering::is_ge);
    let most = to(&bounds.1)?.map(Ordering::is_le);
    Ok(match (least, most) {
        (Some(false), _) | (_, Some(false)) => false.into(),
        (Some(true), Some(true)) => true.into(),
        _ => Datum::Null,
    })
}

/// IF, IFNULL, COALESCE: what is not chosen is not computed. `None` for other functions.
fn chosen(
    function: Function,
    arguments: &[Expr],
    row: &[Datum],
    context: &Context<'_>,
) -> Result<Option<Datum>, SqlError> {
    match (function, arguments) {
        (Function::If, [condition, yes, no]) => {
            if condition.holds(row, context)? { yes } else { no }.evaluate(row, context).map(Some)
        }
        (Function::Coalesce | Function::IfNull, _) => {
            for argument in arguments {
                let value = argument.evaluate(row, context)?;
                if !value.is_null() {
                    return Ok(Some(value));
                }
            }
            Ok(Some(Datum::Null))
        }
        _ => Ok(None),
    }
}

fn unary(operator: Unary, datum: Datum, context: &Context<'_>) -> Result<Datum, SqlError> {
    Ok(match operator {
        Unary::IsNull => datum.is_null().into(),
        Unary::IsTrue => (truth(&datum, context)? == Some(true)).into(),
        Unary::IsFalse => (truth(&datum, context)? == Some(false)).into(),
        _ if datum.is_null() => Datum::Null,
        Unary::Not => match truth(&datum, context)? {
            Some(truth) => (!truth).into(),
            None => Datum::Null,
        },
        Unary::BitNot => arithmetic::invert(&datum, context)?,
        Unary::Negate => arithmetic::negate(&datum, context)?,
    })
}

/// The value of an operator of two operands.
///
/// # Errors
/// As [`Expr::evaluate`].
pub fn binary(operator: Binary, a: &Datum, b: &Datum, context: &Context<'_>) -> Result<Datum, SqlError> {
    if operator == Binary::NullSafeEqual {
        let both_null = a.is_null() && b.is_null();
        return Ok((both_null || compare(a, b, context)? == Some(Ordering::Equal)).into());
    }
    if operator.is_comparison() {
        let order = compare(a, b, context)?;
        return Ok(order.map_or(Datum::Null, |order| holds(operator, order).into()));
    }
    if operator == Binary::Xor {
        let both = (truth(a, context)?, truth(b, context)?);
        return Ok(if let (Some(a), Some(b)) = both { (a != b).into() } else { Datum::Null });
    }
    if a.is_null() || b.is_null() {
        return Ok(Datum::Null);
    }
    match operator.is_bitwise() {
        true => arithmetic::bitwise(operator, a, b, context),
        false => arithmetic::calculate(operator, a, b, context),
    }
}

/// Whether values of this order compare so.
pub fn holds(operator: Binary, order: Ordering) -> bool {
    match operator {
        Binary::NotEqual => order.is_ne(),
        Binary::Less => order.is_lt(),
        Binary::LessOrEqual => order.is_le(),
        Binary::Greater => order.is_gt(),
        Binary::GreaterOrEqual => order.is_ge(),
        _ => order.is_eq(),
    }
}

/// The value that a function of alternatives gives, as one of their common type.
///
/// # Errors
/// None yet.
pub fn alternative(chosen: &Datum, types: impl IntoIterator<Item = SqlType>) -> Result<Datum, SqlError> {
    as_type(chosen.clone(), types.into_iter().reduce(common_type).unwrap_or(SqlType::Null))
}
