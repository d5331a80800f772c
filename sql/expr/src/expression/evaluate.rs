//! The value of an expression.

use std::cmp::Ordering;

use super::{
    Binary, Context, Function, GivenValue, Unary, arithmetic, cast::cast, common_type, compare::compare,
    convert::as_type, predicate::truth, time, tree::Expr,
};
use crate::{error::SqlError, key::Fold, types::SqlType, value::Datum};

/// A string up to this length does not count toward the statement's memory while it waits for a column or a constant.
const UNCOUNTED_BYTES_MAX: usize = 4096;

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
                    set.answer(&quantified.of.evaluate(row, context)?, quantified, context)
                }
                _ => Ok(Datum::Null),
            },
            Expr::Unary(operator @ (Unary::Negate | Unary::BitNot), inner) => {
                negated(*operator, inner, row, context)
            }
            Expr::Binary(operator, left, right) if !operator.is_comparison() => {
                match self.small_number(row) {
                    Some(number) => Ok(number.into()),
                    None => self.calculate(*operator, left, right, row, context),
                }
            }
            Expr::Unary(..)
            | Expr::Binary(..)
            | Expr::All(_)
            | Expr::Any(_)
            | Expr::In(..)
            | Expr::Between(..)
            | Expr::Like(..) => Ok(self.truth(row, context)?.map_or(Datum::Null, Datum::from)),
            Expr::Case(operand, cases, otherwise) => {
                match branch(operand.as_deref(), cases, row, context)?.or(otherwise.as_deref()) {
                    Some(result) => result.evaluate(row, context),
                    None => Ok(Datum::Null),
                }
            }
            Expr::Collated(inner, collation) => {
                context.with_collation(*collation, || inner.evaluate(row, context))
            }
            Expr::SortKey(inner, collation) => {
                Ok(inner.borrow(row, context, &mut Datum::Null)?.folded_by(*collation))
            }
            Expr::Convert(inner, conversion) => conversion.apply(inner.evaluate(row, context)?, context),
            Expr::Cast(inner, sql_type) => cast(inner.evaluate(row, context)?, *sql_type, context),
            Expr::Call(function, arguments) => call(*function, arguments, row, context),
            Expr::Awaited(call, arguments) => call.evaluate(arguments, row, context),
            Expr::Declared(inner, _) => inner.evaluate(row, context),
        }
    }

    /// The value of an operator that does not compare.
    fn calculate(
        &self,
        operator: Binary,
        left: &Expr,
        right: &Expr,
        row: &[Datum],
        context: &Context<'_>,
    ) -> Result<Datum, SqlError> {
        let (mut first, mut second) = (Datum::Null, Datum::Null);
        let a = left.borrow(row, context, &mut first)?;
        // What is beside a NULL is not computed among exact numbers, so that nothing can be wrong with it.
        if a.is_null()
            && operator.is_arithmetic()
            && (right.stored(row, context).is_some()
                || matches!(self.sql_type(context.parameters), SqlType::Decimal { .. }))
        {
            return Ok(Datum::Null);
        }
        binary(operator, a, right.borrow_beside(a, row, context, &mut second)?, context)
    }

    /// As [`Expr::borrow`], while the memory of `waiting` counts toward the statement's limit.
    #[inline]
    pub(super) fn borrow_beside<'v>(
        &'v self,
        waiting: &Datum,
        row: &'v [Datum],
        context: &'v Context<'_>,
        computed: &'v mut Datum,
    ) -> Result<&'v Datum, SqlError> {
        if let Some(value) = self.stored(row, context) {
            let is_long = waiting.as_bytes().is_some_and(|bytes| bytes.len() > UNCOUNTED_BYTES_MAX);
            return if is_long { context.beside(waiting, || Ok(value)) } else { Ok(value) };
        }
        *computed = context.beside(waiting, || self.evaluate(row, context))?;
        Ok(computed)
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
                Fold::Text(*collation).apply_into(stored, value);
            }
            _ => *value = self.evaluate(row, context)?,
        }
        Ok(())
    }

    /// The value of a column, constant or parameter.
    #[inline]
    pub(super) fn stored<'v>(&'v self, row: &'v [Datum], context: &'v Context<'_>) -> Option<&'v Datum> {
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
    #[inline]
    pub fn holds(&self, row: &[Datum], context: &Context<'_>) -> Result<bool, SqlError> {
        Ok(self.truth(row, context)? == Some(true))
    }
}

/// The result of the first WHEN that applies.
fn branch<'e>(
    operand: Option<&Expr>,
    cases: &'e [(Expr, Expr)],
    row: &[Datum],
    context: &Context<'_>,
) -> Result<Option<&'e Expr>, SqlError> {
    let mut computed = Datum::Null;
    let operand = operand.map(|operand| operand.borrow(row, context, &mut computed)).transpose()?;
    for (condition, result) in cases {
        let holds = match operand {
            None => condition.holds(row, context)?,
            Some(operand) => {
                let mut computed = Datum::Null;
                let value = condition.borrow_beside(operand, row, context, &mut computed)?;
                compare(operand, value, context)? == Some(Ordering::Equal)
            }
        };
        if holds {
            return Ok(Some(result));
        }
    }
    Ok(None)
}

/// Whether BETWEEN compares strings among its operands as numbers, since another one is a number.
pub fn is_numeric_between(of: &Expr, bounds: &(Expr, Expr), context: &Context<'_>) -> bool {
    let types = [of, &bounds.0, &bounds.1].map(|operand| operand.sql_type(context.parameters));
    let is_string = |sql_type: &SqlType| sql_type.is_text() || sql_type.is_binary();
    types.iter().any(is_string) && types.iter().any(|sql_type| sql_type.is_number())
}

fn call(
    function: Function,
    arguments: &[Expr],
    row: &[Datum],
    context: &Context<'_>,
) -> Result<Datum, SqlError> {
    if let Some(value) = chosen(function, arguments, row, context)? {
        return Ok(value);
    }
    if let (Function::Part | Function::SignedPart, [Expr::Constant(Datum::Text(name), _), of]) =
        (function, arguments)
        && let Some(part) = of.stored(row, context).and_then(|value| time::calendar_part(name, value))
    {
        return Ok(Datum::Int(part));
    }
    // UNIX_TIMESTAMP of a TIMESTAMP column is its stored value, even in the hour that is repeated when the clocks go back.
    if let (Function::ToUtc, [Expr::Call(Function::FromUtc, inner), zone]) = (function, arguments)
        && let [instant, own_zone] = &inner[..]
        && own_zone == zone
    {
        return instant.evaluate(row, context);
    }
    let values = arguments.iter().map(|argument| argument.evaluate(row, context));
    function.compute(&context.together(values)?, context)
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

/// `-` or `~`.
fn negated(operator: Unary, operand: &Expr, row: &[Datum], context: &Context<'_>) -> Result<Datum, SqlError> {
    match operand.borrow(row, context, &mut Datum::Null)? {
        Datum::Null => Ok(Datum::Null),
        value if operator == Unary::BitNot => arithmetic::invert(value, context),
        value => arithmetic::negate(value, context),
    }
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
#[inline]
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
