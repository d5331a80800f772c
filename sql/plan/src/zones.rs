//! TIMESTAMP columns in a session whose time zone is not UTC.
//!
//! Rows and indexes hold instants in UTC. Wherever a statement reads such a column, its plan has a conversion to the local
//! time. Conditions are then restated in terms of the column itself, so that indexes and data nodes can use them.

use twofold_expr::{
    expression::{Binary, function::Repeated, tree::Expr},
    time_zone::TimeZone,
    types::SqlType,
};
use twofold_sql_bind::{rewrite::conditions::conjunction, tree::From};

use super::range::is_indexed;

/// The stored value behind an expression that `localized` has made of a column.
pub fn stored(expr: &Expr) -> &Expr {
    expr.utc_operand()
        .filter(|column| matches!(column, Expr::Column(_, SqlType::Timestamp(_))))
        .unwrap_or(expr)
}

/// The indexed TIMESTAMP columns of a query's tables, as it sees them. `columns` are those of a joined row.
pub(super) fn indexed_times<'c>(from: &From, columns: &'c [Expr]) -> Vec<&'c Expr> {
    let mut times = Vec::new();
    for source in &from.sources {
        let Some(table) = source.table() else { continue };
        let own = (0..).zip(columns.get(source.range()).unwrap_or_default());
        let indexed = own.filter(|(at, local)| instant(local).is_some() && is_indexed(&table.schema, *at));
        times.extend(indexed.map(|(_, local)| local));
    }
    times
}

/// Replaces each of these values that is one of the [`indexed_times`] by the stored value, so that the index can give its groups or
/// its extremes. MySQL then also tells two instants apart that have the same local time. Returns the positions of the replaced values,
/// and the conversions that their results need.
pub(super) fn use_instants<'v>(
    values: impl Iterator<Item = Option<&'v mut Expr>>,
    indexed: &[&Expr],
) -> Vec<(usize, Expr)> {
    let take_conversion = |(position, local): (usize, Option<&mut Expr>)| {
        let local = local.filter(|local| indexed.contains(&&**local))?;
        let instant = instant(local)?;
        Some((position, std::mem::replace(local, instant)))
    };
    values.enumerate().filter_map(take_conversion).collect()
}

/// A condition that holds for the same rows, with comparisons of stored values where that is possible.
pub(crate) fn restated(condition: Expr, zone: &TimeZone) -> Expr {
    let each = |parts: Vec<Expr>| parts.into_iter().map(|part| restated(part, zone)).collect();
    match condition {
        _ if zone.is_utc() => condition,
        Expr::All(parts) => Expr::All(each(parts)),
        Expr::Any(parts) => Expr::any(each(std::sync::Arc::unwrap_or_clone(parts))),
        _ if zone.fixed_offset().is_some() => shifted(&condition, zone).unwrap_or(condition),
        // Local times repeat when the clocks go back, so instants only narrow the search.
        _ => {
            let mut parts = bounds(&condition, zone);
            parts.push(condition);
            conjunction(parts).expect("it has the condition")
        }
    }
}

fn instant(expr: &Expr) -> Option<Expr> {
    Some(stored(expr)).filter(|column| *column != expr).cloned()
}

fn is_date_constant(expr: &Expr) -> bool {
    expr.is_constant() && expr.bound_type().is_temporal()
}

/// A comparison with every operand in UTC. This is exact for a fixed offset.
fn shifted(condition: &Expr, zone: &TimeZone) -> Option<Expr> {
    let compares = match condition {
        Expr::Binary(operator, ..) => operator.is_comparison(),
        other => matches!(other, Expr::In(..) | Expr::Between(..)),
    };
    let (mut reads, mut all) = (false, compares);
    condition.each_child(&mut |operand| match instant(operand) {
        Some(_) => reads = true,
        None => all = all && is_date_constant(operand),
    });
    let mut shift =
        |operand: Expr| Ok(instant(&operand).unwrap_or_else(|| operand.to_utc(zone, Repeated::First)));
    (reads && all).then(|| condition.clone().map_children(&mut shift).ok())?
}

/// Bounds on a stored value that a comparison of its local time with constants implies.
fn bounds(condition: &Expr, zone: &TimeZone) -> Vec<Expr> {
    use Binary::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual};
    let (local, lower, upper) = match condition {
        Expr::Between(of, bounds) => (&**of, Some(&bounds.0), Some(&bounds.1)),
        Expr::Binary(operator, left, right) => {
            let (operator, local, value) = match left.is_constant() {
                true => (operator.mirrored(), &**right, &**left),
                false => (*operator, &**left, &**right),
            };
            let lower = matches!(operator, Equal | Greater | GreaterOrEqual).then_some(value);
            (local, lower, matches!(operator, Equal | Less | LessOrEqual).then_some(value))
        }
        _ => return Vec::new(),
    };
    let bound = |(value, operator, side): (Option<&Expr>, Binary, Repeated)| {
        let value = value.filter(|value| is_date_constant(value))?;
        Some(Expr::binary(operator, instant(local)?, value.clone().to_utc(zone, side)))
    };
    let sides = [(lower, GreaterOrEqual, Repeated::LowerBound), (upper, LessOrEqual, Repeated::UpperBound)];
    sides.into_iter().filter_map(bound).collect()
}
