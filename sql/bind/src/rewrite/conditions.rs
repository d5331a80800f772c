//! Analysis and rewriting of conditions.

use std::collections::BTreeSet;

use twofold_expr::{
    expression::{Binary, Context, Conversion, Function, Unary, set::Class, tree::Expr},
    types::SqlType,
    value::Datum,
};
use twofold_proto::row::collation::Collation;

/// Identifies a column within a statement.
pub type ColumnId = usize;

/// The largest value that [`fold`] computes in advance.
const FOLDED_BYTES_MAX: usize = 4096;
/// The same for the vector or the text of a search, which must not be computed again for each row.
const FOLDED_ARGUMENT_BYTES_MAX: usize = 64 << 10;

/// The ID of an expression that is a column.
pub fn column(expr: &Expr) -> Option<ColumnId> {
    if let Expr::Column(id, _) = expr { Some(*id) } else { None }
}

/// Whether `holds` is true for every column that an expression reads.
pub fn all_columns(expr: &Expr, mut holds: impl FnMut(ColumnId) -> bool) -> bool {
    let mut all = true;
    expr.each_column(&mut |id| all = all && holds(id));
    all
}

/// Whether an expression reads this column.
pub fn reads_column(expr: &Expr, column: ColumnId) -> bool {
    !all_columns(expr, |id| id != column)
}

/// Whether an expression reads one of these columns.
pub fn reads_any(expr: &Expr, columns: &BTreeSet<ColumnId>) -> bool {
    !all_columns(expr, |id| !columns.contains(&id))
}

/// Whether an expression reads only these columns.
pub fn reads_only(expr: &Expr, columns: &BTreeSet<ColumnId>) -> bool {
    all_columns(expr, |id| columns.contains(&id))
}

/// Whether `found` is true for the expression or a part of it.
pub fn contains(expr: &Expr, found: &impl Fn(&Expr) -> bool) -> bool {
    let mut any = found(expr);
    expr.each_child(&mut |child| any = any || contains(child, found));
    any
}

/// Replaces each direct operand of an expression.
pub fn map_operands(expr: Expr, mut replace: impl FnMut(Expr) -> Expr) -> Expr {
    expr.map_children(&mut |child| Ok(replace(child))).expect("the replacement cannot fail")
}

/// The conjunction of conditions; `None` if there are none.
pub fn conjunction(mut conditions: Vec<Expr>) -> Option<Expr> {
    if conditions.len() > 1 { Some(Expr::All(conditions)) } else { conditions.pop() }
}

/// An integer constant.
pub fn integer(value: usize) -> Expr {
    Expr::Constant(Datum::Int(value as i64), SqlType::BIGINT)
}

/// The conjuncts of the first branch of an OR that are looked for in the others.
const COMMON_MAX: usize = 64;

/// Appends the conjuncts of a condition. Those that every branch of an OR has are moved out of it.
pub fn split(condition: Expr, out: &mut Vec<Expr>) {
    match condition {
        Expr::All(parts) => parts.into_iter().for_each(|part| split(part, out)),
        Expr::Any(branches) if branches.iter().any(|branch| matches!(branch, Expr::All(_))) => {
            let in_all = |part: &&Expr| branches[1..].iter().all(|branch| branch.conjuncts().contains(part));
            let common: Vec<Expr> =
                branches[0].conjuncts().iter().take(COMMON_MAX).filter(in_all).cloned().collect();
            if common.is_empty() {
                return out.push(Expr::Any(branches));
            }
            let rest = |branch: &Expr| {
                conjunction(
                    branch.conjuncts().iter().filter(|part| !common.contains(part)).cloned().collect(),
                )
            };
            // A branch with nothing left makes the OR true.
            let rest: Option<Vec<Expr>> = branches.iter().map(rest).collect();
            common.into_iter().for_each(|part| split(part, out));
            out.extend(rest.map(Expr::any));
        }
        other => out.push(other),
    }
}

/// A weaker condition that an OR implies and that reads only these columns.
pub fn implied(condition: &Expr, columns: &BTreeSet<ColumnId>) -> Option<Expr> {
    let Expr::Any(branches) = condition else { return None };
    let is_own = |part: &&Expr| !part.is_constant() && reads_only(part, columns);
    let own = |branch: &Expr| conjunction(branch.conjuncts().iter().filter(is_own).cloned().collect());
    branches.iter().map(own).collect::<Option<_>>().map(Expr::any)
}

/// The sides of an equality that a hash table can test, and its collation.
pub fn hash_equality<'c>(condition: &'c Expr, parameters: &[Datum]) -> Option<([&'c Expr; 2], Collation)> {
    let (Expr::Binary(Binary::Equal, left, right), collation) = condition.split_collated() else {
        return None;
    };
    let types = [left, right].map(|side| side.sql_type(parameters));
    let is_hashable = match types {
        [SqlType::Float | SqlType::Double, SqlType::Float | SqlType::Double] => true,
        [SqlType::Time(_), SqlType::Time(_)] => true,
        // Bytes compare with text as bytes, whatever the collation.
        _ if !collation.is_binary() && types.iter().any(|side| side.is_binary()) => false,
        [left, right] => Class::of_type(left).is_some_and(|class| Class::of_type(right) == Some(class)),
    };
    is_hashable.then_some(([left, right], collation))
}

/// Likewise, for an equality between these columns and others. The side that reads these columns comes second.
pub fn correlating_equality<'c>(
    condition: &'c Expr,
    columns: &BTreeSet<ColumnId>,
    parameters: &[Datum],
) -> Option<([&'c Expr; 2], Collation)> {
    let ([a, b], collation) = hash_equality(condition, parameters)?;
    let fits = |outer: &Expr, inner: &Expr| {
        !outer.is_constant()
            && !inner.is_constant()
            && reads_only(inner, columns)
            && all_columns(outer, |id| !columns.contains(&id))
    };
    [[a, b], [b, a]].into_iter().find(|[outer, inner]| fits(outer, inner)).map(|sides| (sides, collation))
}

/// Whether an expression is NULL whenever all of these columns are.
fn is_null_with(expr: &Expr, columns: &BTreeSet<ColumnId>) -> bool {
    let is_null = |operand: &Expr| is_null_with(operand, columns);
    match expr {
        Expr::Column(id, _) => columns.contains(id),
        _ if let Some(instant) = expr.utc_operand() => is_null(instant),
        Expr::Binary(Binary::NullSafeEqual, ..) => false,
        Expr::Binary(_, left, right) | Expr::Like(left, right, _) => is_null(left) || is_null(right),
        Expr::Unary(Unary::Not | Unary::Negate | Unary::BitNot, operand)
        | Expr::In(operand, _)
        | Expr::Between(operand, _)
        | Expr::Collated(operand, _)
        | Expr::SortKey(operand, _)
        | Expr::Convert(operand, Conversion::Declare(_) | Conversion::Widen(_) | Conversion::Double) => {
            is_null(operand)
        }
        _ => false,
    }
}

/// Whether a condition cannot hold for a row in which all of these columns are NULL.
pub fn rejects_nulls(condition: &Expr, columns: &BTreeSet<ColumnId>) -> bool {
    match condition {
        Expr::Unary(Unary::Not, inner) if let Expr::Unary(Unary::IsNull, operand) = &**inner => {
            is_null_with(operand, columns)
        }
        Expr::All(parts) => parts.iter().any(|part| rejects_nulls(part, columns)),
        Expr::Any(parts) => parts.iter().all(|part| rejects_nulls(part, columns)),
        other => is_null_with(other, columns),
    }
}

/// Replaces the parts that read no column by their values. A part that warns or fails stays, so that it does so for each row.
pub fn fold(expr: Expr, context: &Context<'_>) -> Expr {
    fold_within(expr, context, FOLDED_BYTES_MAX)
}

fn fold_within(expr: Expr, context: &Context<'_>, bytes_max: usize) -> Expr {
    let has_effect = |part: &Expr| matches!(part, Expr::Call(Function::SetInsertId, _));
    if !matches!(expr, Expr::Constant(..)) && expr.is_constant() && !contains(&expr, &has_effect) {
        let earlier = context.warnings.take();
        let value = expr.evaluate(&[], context);
        let has_warned = context.warnings.replace(earlier).count > 0;
        if let Some(value) = value.ok().filter(|value| !has_warned && value.bytes() <= bytes_max) {
            return Expr::Constant(value, expr.sql_type(context.parameters));
        }
    }
    let collation = matches!(expr, Expr::Collated(..)).then(|| expr.split_collated().1);
    let bytes_max = if matches!(expr, Expr::Call(function, _) if function.is_newer()) {
        FOLDED_ARGUMENT_BYTES_MAX
    } else {
        FOLDED_BYTES_MAX
    };
    let fold = || map_operands(expr, |operand| fold_within(operand, context, bytes_max));
    match collation {
        Some(collation) => context.with_collation(collation, fold),
        None => fold(),
    }
}

/// A call of [`Function::Match`] and its arguments, if a condition holds only for rows whose score is not 0.
pub fn required_match(condition: &Expr) -> Option<(&Expr, &[Expr])> {
    let (operator, score, bound) = match condition {
        Expr::Unary(Unary::IsTrue, inner) | Expr::Convert(inner, _) => return required_match(inner),
        Expr::Binary(operator, left, right) if right.is_constant() => (*operator, left, right),
        Expr::Binary(operator, left, right) => (operator.mirrored(), right, left),
        _ => return Some((condition, condition.arguments_of(Function::Match)?)),
    };
    let arguments = score.arguments_of(Function::Match)?;
    let bound = bound.literal_value().filter(|value| !value.is_null())?.to_f64();
    let excludes_zero = match operator {
        Binary::Greater => bound >= 0.0,
        Binary::GreaterOrEqual | Binary::Equal => bound > 0.0,
        Binary::NotEqual => bound == 0.0,
        _ => false,
    };
    excludes_zero.then_some((score, arguments))
}
