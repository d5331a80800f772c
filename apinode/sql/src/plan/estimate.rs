//! Row estimates and costs. A cost is an approximate time in nanoseconds; only the ratios matter.

use twofold_expr::program::is_pushable;
use twofold_proto::operation::LockMode;

use super::{
    Access, Wish,
    access::{Choice, KEYS_MAX, choose},
    conditions::{all_columns, column, contains, map_operands, uncollated},
    lookup::Lookup,
    range::{columns_of, of_index},
    statistics::TableStatistics,
    tree::{Preference, Scan},
};
use crate::{
    expression::{Binary, Context, Expr, Unary},
    value::Datum,
};

/// A round trip to the data nodes.
pub const REQUEST: f64 = 60_000.0;
/// Examining a row in a table scan.
const SCAN_ROW: f64 = 35.0;
/// Examining a row that an index or a key has found, which misses the CPU cache.
pub const FETCH_ROW: f64 = 120.0;
/// Testing a row against a Bloom filter.
const TEST_KEY: f64 = 15.0;
/// Encoding, sending and seeking one key.
const SEEK: f64 = 600.0;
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
    match uncollated(condition).0 {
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
    match uncollated(condition).0 {
        Expr::Binary(Binary::Equal, left, right) if right.is_constant() => Some((column(left)?, 1)),
        Expr::Binary(Binary::Equal, left, right) if left.is_constant() => Some((column(right)?, 1)),
        Expr::In(of, list) if list.iter().all(Expr::is_constant) => Some((column(of)?, list.len())),
        _ => None,
    }
}

/// The fraction of a table's rows for which all conditions hold.
fn selectivity(statistics: &TableStatistics, conditions: &[&Expr], context: &Context<'_>) -> f64 {
    let (mut sampled, mut fixed, mut fraction, mut fallback) = (Vec::new(), Vec::new(), 1.0, 1.0);
    for &condition in conditions {
        // The values of subqueries and outer references are not known yet.
        let can_sample = !contains(condition, &|part| matches!(part, Expr::Given(..) | Expr::Among(..)))
            && statistics.covers(condition)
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
            None if can_sample => sampled.push(condition),
            None => fraction *= guess(condition),
        }
    }
    if !fixed.is_empty() {
        fixed.sort_unstable();
        fixed.dedup();
        fraction /= statistics.distinct(&fixed);
    }
    if !sampled.is_empty() {
        fraction *= statistics.fraction(&sampled, fallback, context);
    }
    fraction.min(1.0)
}

/// The number of rows that a scan's filter keeps.
pub fn matching_rows(scan: &Scan, statistics: &TableStatistics, context: &Context<'_>) -> f64 {
    let conditions: Vec<&Expr> = scan.filter.iter().flat_map(Expr::conjuncts).collect();
    let (earlier, assigned_id) = (context.warnings.take(), context.assigned_id());
    let fraction = selectivity(statistics, &conditions, context);
    context.warnings.replace(earlier);
    context.assign_id(assigned_id);
    statistics.rows * fraction
}

/// The indexes that a filter restricts, each with the restricted columns. One whose columns another's include is left out.
fn candidates(scan: &Scan, context: &Context<'_>) -> Vec<(usize, Vec<usize>)> {
    let (table, choice) = (&scan.table, Choice { ignored: &scan.hints.ignored, ..Choice::default() });
    let mut found: Vec<(usize, Vec<usize>)> = Vec::new();
    for index in (0..table.schema.indexes.len()).filter(|index| choice.allows(table, *index)) {
        let ranges = of_index(table, index, scan.filter.as_ref(), &Wish::default(), KEYS_MAX, context);
        let columns: Vec<usize> = columns_of(table, &table.schema.indexes[index])
            .take(ranges.map_or(0, |ranges| ranges.columns))
            .collect();
        let includes = |all: &[usize], some: &[usize]| some.iter().all(|column| all.contains(column));
        if !columns.is_empty() && !found.iter().any(|(_, other)| includes(other, &columns)) {
            found.retain(|(_, other)| !includes(&columns, other));
            found.push((index, columns));
        }
    }
    found
}

/// What a scan is expected to do.
pub struct ScanEstimate {
    pub rows: f64,
    /// Without sending the rows.
    pub cost: f64,
    /// Whether several indexes compete for it.
    pub has_choice: bool,
}

/// Estimates a scan, and records in it the access path that examines the fewest rows.
pub fn scan(scan: &mut Scan, context: &Context<'_>) -> ScanEstimate {
    // The executor reports the warnings and errors of constants.
    let earlier = context.warnings.take();
    let assigned_id = context.assigned_id();
    let estimate = estimate_scan(scan, context);
    context.warnings.replace(earlier);
    context.assign_id(assigned_id);
    estimate
}

fn estimate_scan(scan: &mut Scan, context: &Context<'_>) -> ScanEstimate {
    let choice = Choice { ignored: &scan.hints.ignored, ..Choice::default() };
    let keys = match choose(&scan.table, scan.filter.as_ref(), &Wish::default(), choice, context) {
        Ok(Access::Keys(keys)) => Some(keys.len()),
        Ok(Access::Unique(unique)) => Some(unique.entries.len()),
        _ => None,
    };
    if let Some(keys) = keys {
        scan.examined = keys.max(1) as f64;
        return ScanEstimate { rows: scan.examined, cost: REQUEST + scan.examined * SEEK, has_choice: false };
    }
    let candidates = candidates(scan, context);
    let has_choice = candidates.len() > 1;
    let Some(statistics) = scan.statistics.clone() else {
        scan.examined = UNKNOWN_ROWS;
        return ScanEstimate { rows: UNKNOWN_ROWS, cost: REQUEST, has_choice };
    };
    let conditions: Vec<&Expr> = scan.filter.iter().flat_map(Expr::conjuncts).collect();
    let fraction = selectivity(&statistics, &conditions, context);
    let mut best = (statistics.rows * SCAN_ROW, statistics.rows, Preference::Table);
    for (index, columns) in candidates {
        let on_index = |condition: &&Expr| all_columns(condition, |column| columns.contains(&column));
        let own: Vec<&Expr> = conditions.iter().copied().filter(on_index).collect();
        let rows = statistics.rows
            * if own.len() == conditions.len() { fraction } else { selectivity(&statistics, &own, context) };
        // Rows usually lie in memory in the order of their primary key.
        let cost =
            rows * if scan.table.schema.indexes[index].columns.is_empty() { SCAN_ROW } else { FETCH_ROW };
        // An index also narrows the range locks of a SERIALIZABLE transaction, so only a large scan does without it.
        let is_cheap = cost < REQUEST || scan.hints.force;
        if cost <= best.0 || is_cheap && best.2 == Preference::Table {
            best = (cost, rows, Preference::Index(index));
        }
    }
    (scan.examined, scan.preference) = (best.1, best.2);
    let rows = (statistics.rows * fraction).min(scan.examined).max(1.0);
    ScanEstimate { rows, cost: REQUEST + best.0 + locking(scan, rows), has_choice }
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
        (Some(_), false) => REQUEST,
        // A key that does not determine its partition goes to every worker.
        _ if !lookup.is_routed => 1.5 * SEEK,
        _ => SEEK,
    };
    (keys - 1.0).max(0.0) * seek + keys * lookup.rows_per_key(scan) * FETCH_ROW
}
