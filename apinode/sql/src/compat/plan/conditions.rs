//! See `rewrite::conditions`.

use std::collections::BTreeSet;

use twofold_expr::compat::{expression::Expr, released::Released};
use twofold_proto::collation::Collation;

use crate::{
    expression::Context,
    rewrite::conditions::{self, ColumnId},
    value::Datum,
};

pub fn column(expr: &Expr) -> Option<ColumnId> {
    conditions::column(&expr.current())
}

pub fn all_columns(expr: &Expr, holds: impl FnMut(ColumnId) -> bool) -> bool {
    conditions::all_columns(&expr.current(), holds)
}

pub fn reads_only(expr: &Expr, columns: &BTreeSet<ColumnId>) -> bool {
    conditions::reads_only(&expr.current(), columns)
}

pub fn contains(expr: &Expr, found: &impl Fn(&Expr) -> bool) -> bool {
    let mut any = found(expr);
    expr.each_child(&mut |child| any = any || contains(child, found));
    any
}

pub fn map_operands(expr: Expr, mut replace: impl FnMut(Expr) -> Expr) -> Expr {
    expr.map_children(&mut |child| Ok(replace(child))).expect("the replacement cannot fail")
}

pub fn conjunction(conditions: Vec<Expr>) -> Option<Expr> {
    Released::of(&conditions::conjunction(conditions.current()))
}

pub fn integer(value: usize) -> Expr {
    Expr::of(&conditions::integer(value))
}

pub fn split(condition: Expr, out: &mut Vec<Expr>) {
    let mut parts = Vec::new();
    conditions::split(condition.current(), &mut parts);
    out.extend(parts.iter().map(Expr::of));
}

pub fn implied(condition: &Expr, columns: &BTreeSet<ColumnId>) -> Option<Expr> {
    Released::of(&conditions::implied(&condition.current(), columns))
}

pub fn rejects_nulls(condition: &Expr, columns: &BTreeSet<ColumnId>) -> bool {
    conditions::rejects_nulls(&condition.current(), columns)
}

pub fn fold(expr: Expr, context: &Context<'_>) -> Expr {
    Expr::of(&conditions::fold(expr.current(), context))
}

/// A condition without the collation that it compares by, and that collation.
pub fn uncollated(condition: &Expr) -> (&Expr, Collation) {
    (condition.part(|it| it.split_collated().0), condition.current().split_collated().1.base())
}

/// The sides of an equality that a hash table can test, and its collation.
pub fn equality<'c>(condition: &'c Expr, parameters: &[Datum]) -> Option<([&'c Expr; 2], Collation)> {
    let current = condition.current();
    let ([a, b], collator) = conditions::hash_equality(&current, parameters)?;
    Some(([condition.counterpart(&current, a)?, condition.counterpart(&current, b)?], collator.base()))
}

/// Likewise, for an equality between these columns and others.
pub fn correlation<'c>(
    condition: &'c Expr,
    columns: &BTreeSet<ColumnId>,
    parameters: &[Datum],
) -> Option<([&'c Expr; 2], Collation)> {
    let current = condition.current();
    let ([a, b], collator) = conditions::correlating_equality(&current, columns, parameters)?;
    Some(([condition.counterpart(&current, a)?, condition.counterpart(&current, b)?], collator.base()))
}
