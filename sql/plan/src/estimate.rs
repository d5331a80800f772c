//! Row estimates and costs. A cost is an approximate time in nanoseconds; only the ratios matter.

use twofold_expr::{
    expression::{Binary, Context, Unary, tree::Expr},
    program::cost::is_pushable,
    value::Datum,
};
use twofold_proto::operation::LockMode;
use twofold_sql_bind::rewrite::conditions::{column, contains, map_operands};

use super::{
    lookup::Lookup,
    operators::{Preference, Scan},
    statistics::TableStatistics,
};

/// A round trip to the data nodes.
pub const REQUEST: f64 = 60_000.0;
/// Examining a row in a table scan.
pub const SCAN_ROW: f64 = 35.0;
/// Examining a row that an index or a key has found, which misses the CPU cache.
pub const FETCH_ROW: f64 = 120.0;
/// Testing a row against a Bloom filter.
const TEST_KEY: f64 = 15.0;
/// Encoding, sending and seeking one key.
pub const SEEK: f64 = 600.0;
/// Sending a row to the API node.
pub const SHIP_ROW: f64 = 200.0;
/// Locking a row. This is high because a needless lock also delays other transactions.
const LOCK_ROW: f64 = 5000.0;
/// Adding a row to a hash table or a group, or producing one.
pub const HANDLE_ROW: f64 = 80.0;
/// The rows assumed where nothing is known.
pub const UNKNOWN_ROWS: f64 = 1000.0;
/// An equality on a column with at least this many values is estimated without the sample, which is faster.
const MANY_VALUES: f64 = 200.0;

/// The selectivity of a condition about which nothing is known.
pub fn guess(condition: &Expr) -> f64 {
    match condition.split_collated().0 {
        Expr::Binary(Binary::Equal | Binary::NullSafeEqual, ..) | Expr::Among(..) | Expr::In(..) => 0.1,
        Expr::Binary(Binary::NotEqual, ..) => 0.9,
        Expr::Unary(Unary::Not, inner) => 1.0 - guess(inner),
        Expr::Any(_) => 0.5,
        _ => 0.3,
    }
}

/// Whether a worker can evaluate an expression once its constants are computed.
pub fn will_be_pushable(expr: &Expr, parameters: &[Datum]) -> bool {
    fn with_constants(expr: Expr, parameters: &[Datum]) -> Expr {
        match expr.is_constant() {
            true => Expr::Constant(Datum::Null, expr.sql_type(parameters)),
            false => map_operands(expr, |operand| with_constants(operand, parameters)),
        }
    }
    is_pushable(&with_constants(expr.clone(), parameters))
}

/// The column that a condition restricts to some constants, and their number.
fn fixed_column(condition: &Expr) -> Option<(usize, usize)> {
    match condition.split_collated().0 {
        Expr::Binary(Binary::Equal, left, right) if right.is_constant() => Some((column(left)?, 1)),
        Expr::Binary(Binary::Equal, left, right) if left.is_constant() => Some((column(right)?, 1)),
        Expr::In(of, list) if list.iter().all(Expr::is_constant) => Some((column(of)?, list.len())),
        _ => None,
    }
}

/// The selectivity of equalities on columns with many values, which is taken to be the same for all values.
pub fn average_share(statistics: &TableStatistics, condition: &Expr) -> Option<f64> {
    match condition {
        Expr::Any(branches) => Some(
            branches.iter().map(|branch| average_share(statistics, branch)).sum::<Option<f64>>()?.min(1.0),
        ),
        Expr::Unary(Unary::Not, inner) if let Expr::Unary(Unary::IsTrue, inner) = &**inner => {
            Some(1.0 - average_share(statistics, inner)?)
        }
        _ => {
            let (column, count) = fixed_column(condition)?;
            let distinct = statistics.distinct(&[column]);
            (distinct >= MANY_VALUES).then(|| (count as f64 / distinct).min(1.0))
        }
    }
}

/// Whether a condition bounds a value from one side or both.
pub fn is_range(condition: &Expr) -> bool {
    use Binary::{Greater, GreaterOrEqual, Less, LessOrEqual};
    matches!(
        condition.split_collated().0,
        Expr::Between(..) | Expr::Binary(Greater | GreaterOrEqual | Less | LessOrEqual, ..)
    )
}

/// The fraction of a table's rows for which all conditions hold.
pub fn selectivity(statistics: &TableStatistics, conditions: &[&Expr], context: &Context<'_>) -> f64 {
    let (mut sampled, mut fixed, mut fraction, mut fallback) = (Vec::new(), Vec::new(), 1.0, 1.0);
    for &condition in conditions {
        // The values of subqueries and outer references are not known yet.
        let can_sample = !contains(condition, &|part| matches!(part, Expr::Given(..) | Expr::Among(..)))
            && statistics.can_estimate(condition)
            && will_be_pushable(condition, context.parameters);
        match fixed_column(condition)
            .map(|(column, count)| (column, count as f64, statistics.distinct(&[column])))
        {
            Some((column, count, distinct)) if !can_sample || distinct >= MANY_VALUES => {
                fixed.push(column);
                fraction *= count.min(distinct);
            }
            Some((_, count, distinct)) => {
                fallback *= (count / distinct).min(1.0);
                sampled.push(condition);
            }
            None if let Some(share) = average_share(statistics, condition) => fraction *= share,
            None if can_sample => sampled.push(condition),
            None if let Expr::Any(branches) = condition => {
                let share = |branch: &Expr| {
                    selectivity(statistics, &branch.conjuncts().iter().collect::<Vec<_>>(), context)
                };
                fraction *= branches.iter().map(share).sum::<f64>().min(1.0);
            }
            // A range around an outer row's value is usually narrow.
            None if contains(condition, &|part| matches!(part, Expr::Given(..))) && is_range(condition) => {
                fraction *= 0.1;
            }
            None => fraction *= guess(condition),
        }
    }
    if !fixed.is_empty() {
        fixed.sort_unstable();
        fixed.dedup();
        fraction /= statistics.distinct(&fixed);
    }
    if !sampled.is_empty() {
        fraction *= statistics.sampled_fraction(&sampled, fallback, context);
    }
    fraction.min(1.0)
}

/// The number of rows that a scan's filter keeps.
pub fn matching_rows(scan: &Scan, statistics: &TableStatistics, context: &Context<'_>) -> f64 {
    let conditions: Vec<&Expr> = scan.filter.iter().flat_map(Expr::conjuncts).collect();
    statistics.rows * without_effects(context, || selectivity(statistics, &conditions, context))
}

/// Discards the warnings and side effects of expressions that are evaluated again later.
pub fn without_effects<T>(context: &Context<'_>, evaluate: impl FnOnce() -> T) -> T {
    let (earlier, assigned_id) = (context.warnings.take(), context.assigned_id());
    let result = evaluate();
    context.warnings.replace(earlier);
    context.assign_id(assigned_id);
    result
}

/// The cost of locking so many of a scan's rows.
pub fn locking(scan: &Scan, rows: f64) -> f64 {
    if scan.lock == LockMode::None { 0.0 } else { rows * LOCK_ROW }
}

/// The cost of a scan's own access path if it also tests each row against a join's keys.
pub fn own_access_with_keys(scan: &Scan) -> f64 {
    own_access(scan) + scan.examined * TEST_KEY
}

/// The cost of a scan's own access path, without its request.
pub fn own_access(scan: &Scan) -> f64 {
    scan.examined * if matches!(scan.preference, Preference::Index(_)) { FETCH_ROW } else { SCAN_ROW }
}

/// The cost of looking up so many keys, without the request. `batched` is false where each range needs a request of its own.
pub fn lookups(scan: &Scan, lookup: &Lookup, keys: f64, batched: bool) -> f64 {
    let seek = match (lookup.index, batched) {
        (Some(_), false) if lookup.is_unique => 2.0 * SEEK,
        (Some(_), false) => REQUEST,
        // A key that does not determine its partition goes to every worker.
        _ if !lookup.is_routed => 1.5 * SEEK,
        _ => SEEK,
    };
    (keys - 1.0).max(0.0) * seek + keys * lookup.matches_per_key(scan) * FETCH_ROW
}
