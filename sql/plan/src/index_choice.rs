//! Estimates the access paths of a scan, and records the cheapest as its [`Preference`].

use std::collections::BTreeSet;

use twofold_expr::{
    expression::{Binary, Context, tree::Expr},
    program::skip::skipping_column,
};
use twofold_proto::{operation::LockMode, row::index::truncation};
use twofold_sql_bind::rewrite::conditions::{fold, implied, reads_column, reads_only};

use super::{
    Access, Wish,
    access_path::{Choice, KEYS_MAX, choose},
    estimate::{
        FETCH_ROW, REQUEST, SCAN_ROW, SEEK, UNKNOWN_ROWS, locking, matching_rows, selectivity,
        without_effects,
    },
    index_merge,
    intervals::{Derivation, Intervals},
    operators::{Preference, Scan},
    range::{RANGES_MAX, columns_of, direction},
    span::Restrictor,
    statistics::TableStatistics,
};

/// Matching rows are often spread unevenly along an index, so a scan in its order is assumed to read this many times more.
const UNEVENNESS: f64 = 4.0;

/// An OR makes a table scan at most so many times slower, because fetching a row costs more than another test.
const TESTED_BRANCHES_MAX: usize = 2;

/// The cost for all workers of skipping through one value of an index's leading columns.
pub const WORKER_SKIP: f64 = 16.0 * SEEK;

/// What a scan is expected to do.
pub struct ScanEstimate {
    /// The estimated number of rows.
    pub rows: f64,
    /// Without sending the rows.
    pub cost: f64,
    /// Whether several access paths compete for it.
    pub has_choice: bool,
}

/// An index that a filter restricts.
pub(super) struct Candidate {
    index: usize,
    /// The restricted columns.
    pub columns: Vec<usize>,
    /// Whether the filter only excludes some values of the first column.
    pub is_exclusion: bool,
    has_many_ranges: bool,
}

/// An access path, with the rows that it examines.
#[derive(Clone, Copy)]
struct Path {
    preference: Preference,
    examined: f64,
    cost: f64,
}

/// The analysis of one filter of a scan.
#[derive(Clone, Copy)]
pub(super) struct Analysis<'a> {
    pub scan: &'a Scan,
    pub filter: Option<&'a Expr>,
    pub context: &'a Context<'a>,
}

/// Estimates a scan, and records its preference. The consumer stops after `limit` rows in the order of the scan's wish.
pub fn estimate(scan: &mut Scan, limit: Option<f64>, context: &Context<'_>) -> ScanEstimate {
    without_effects(context, || estimate_with(scan, limit, true, context))
}

pub(super) fn estimate_with(
    scan: &mut Scan,
    limit: Option<f64>,
    may_merge: bool,
    context: &Context<'_>,
) -> ScanEstimate {
    let analysis = Analysis::of(scan, context);
    if let Some(keys) = analysis.keys() {
        (scan.examined, scan.preference) = (keys.max(1) as f64, Preference::ByRule);
        return ScanEstimate { rows: scan.examined, cost: REQUEST + scan.examined * SEEK, has_choice: false };
    }
    let candidates = analysis.candidates();
    if super::search::searchable(scan).next().is_some() {
        let statistics = scan.statistics.as_deref();
        let rows =
            (statistics.map_or(UNKNOWN_ROWS, |known| known.rows) * super::search::ASSUMED_SHARE).max(1.0);
        let other = statistics
            .map(|known| analysis.cheapest(known, &candidates, rows))
            .filter(|it| it.examined < rows);
        (scan.examined, scan.preference) =
            other.map_or((rows, Preference::ByRule), |it| (it.examined, it.preference));
        let cost = REQUEST + scan.examined * SEEK;
        return ScanEstimate { rows: scan.examined, cost, has_choice: !candidates.is_empty() };
    }
    let ordering = limit.and_then(|_| analysis.ordering(&scan.wish));
    let skipped = candidates.is_empty().then(|| analysis.skippable()).flatten();
    let disjunction = index_merge::disjunction(analysis, &candidates, limit).filter(|_| may_merge);
    let needs_estimate = |candidate: &Candidate| {
        let is_included = |ordering: &Candidate| includes(&ordering.columns, &candidate.columns);
        candidate.is_exclusion || candidate.has_many_ranges || !ordering.as_ref().is_none_or(is_included)
    };
    let has_choice = candidates.len() > 1
        || candidates.iter().any(needs_estimate)
        || skipped.is_some()
        || disjunction.is_some();
    let Some(statistics) = &scan.statistics else {
        scan.examined = UNKNOWN_ROWS;
        return ScanEstimate { rows: UNKNOWN_ROWS, cost: REQUEST, has_choice };
    };
    let matching = matching_rows(scan, statistics, context);
    let mut best = analysis.cheapest(statistics, &candidates, matching);
    let in_order =
        ordering.zip(limit).map(|(index, limit)| analysis.in_order(statistics, &index, limit, matching));
    best = in_order.filter(|in_order| beats(in_order, best.cost)).unwrap_or(best);
    // A table scan tests most rows against every branch of an OR.
    if best.preference == Preference::Table
        && let Some(Expr::Any(branches)) = disjunction.map(|position| &analysis.conjuncts()[position])
    {
        best.cost *= branches.len().min(TESTED_BRANCHES_MAX) as f64;
    }
    // The paths below cannot stop early.
    let to_beat = match limit.filter(|_| scan.wish.order.is_empty()) {
        Some(limit) => best.cost * (limit / matching).min(1.0),
        None => best.cost,
    };
    let is_forced = scan.hints.force && best.preference == Preference::Table;
    let skipping = skipped.map(|index| analysis.skipping(statistics, index, matching));
    let merge =
        disjunction.map(|disjunction| index_merge::branches(scan, disjunction, context)).map(|merge| Path {
            preference: Preference::ByRule,
            examined: merge.scans.iter().map(|branch| branch.examined).sum(),
            // It locks all matching rows before it returns the first.
            cost: merge.cost + locking(scan, limit.map_or(0.0, |limit| (matching - limit).max(0.0))),
        });
    let other = skipping.into_iter().chain(merge).min_by(|a, b| a.cost.total_cmp(&b.cost));
    best = other.filter(|other| other.cost < to_beat || is_forced).unwrap_or(best);
    (scan.examined, scan.preference) = (best.examined, best.preference);
    let rows = matching.min(scan.examined).max(1.0);
    ScanEstimate { rows, cost: REQUEST + best.cost + locking(scan, rows), has_choice }
}

/// The preference with which an estimated scan finds its first `limit` rows in this order sooner than by its own path.
pub fn for_order(scan: &Scan, wish: &Wish, limit: f64, context: &Context<'_>) -> Option<Preference> {
    without_effects(context, || {
        let (analysis, statistics) = (Analysis::of(scan, context), scan.statistics.as_ref()?);
        let matching = matching_rows(scan, statistics, context);
        let path = analysis.in_order(statistics, &analysis.ordering(wish)?, limit, matching);
        beats(&path, scan.examined * FETCH_ROW).then_some(path.preference)
    })
}

/// Whether a scan in the wanted order should replace a path of this cost. A cheap one stays, because its cost is certain.
fn beats(in_order: &Path, cost: f64) -> bool {
    in_order.cost < cost && cost > REQUEST
}

/// The index whose first columns a scan should skip through, and their number, if its preference calls for that.
pub fn skipped_index(scan: &Scan) -> Option<(usize, usize)> {
    let Preference::Index(place) = scan.preference else { return None };
    let index = &scan.table.schema.indexes[place];
    let depth = unread_columns(scan, scan.filter.as_ref()?, place)?;
    direction(&scan.table, index, &[], &scan.wish).is_none().then_some((place, depth))
}

/// Whether the workers can skip through an index by themselves, because of a condition on its column at this position.
pub fn workers_skip(scan: &Scan, (index, position): (usize, usize), context: &Context<'_>) -> bool {
    let schema = &scan.table.schema;
    let Some(column) =
        schema.key_columns(&schema.indexes[index]).get(position).map(|column| usize::from(*column))
    else {
        return false;
    };
    let mut conditions =
        scan.filter.iter().flat_map(Expr::conjuncts).filter(|part| reads_column(part, column));
    conditions.any(|condition| skipping_column(&fold(condition.clone(), context)) == Some(column))
}

/// The number of an index's columns before the first that a filter reads, if there are any.
fn unread_columns(scan: &Scan, filter: &Expr, index: usize) -> Option<usize> {
    let columns = scan.table.schema.key_columns(&scan.table.schema.indexes[index]);
    columns.iter().position(|column| reads_column(filter, usize::from(*column))).filter(|count| *count > 0)
}

/// What a condition says about these columns alone, for an estimate.
fn weakened(condition: &Expr, columns: &BTreeSet<usize>) -> Option<Expr> {
    let Expr::Between(of, ends) = condition else { return implied(condition, columns) };
    let halves = [(&ends.0, &**of), (&**of, &ends.1)];
    let mut halves =
        halves.into_iter().map(|(low, high)| Expr::binary(Binary::LessOrEqual, low.clone(), high.clone()));
    halves.find(|half| reads_only(half, columns))
}

pub(super) fn includes(all: &[usize], some: &[usize]) -> bool {
    some.iter().all(|column| all.contains(column))
}

impl<'a> Analysis<'a> {
    pub fn of(scan: &'a Scan, context: &'a Context<'a>) -> Analysis<'a> {
        Analysis { scan, filter: scan.filter.as_ref(), context }
    }

    fn choice(&self) -> Choice<'a> {
        Choice { ignored: &self.scan.hints.ignored, ..Choice::default() }
    }

    fn indexes(&self) -> impl Iterator<Item = usize> {
        let table = &self.scan.table;
        (0..table.schema.indexes.len()).filter(|index| self.choice().allows(table, *index))
    }

    fn columns(&self, index: usize) -> impl Iterator<Item = usize> {
        columns_of(&self.scan.table, &self.scan.table.schema.indexes[index])
    }

    fn reads_first_column(&self, index: usize) -> bool {
        self.filter.zip(self.columns(index).next()).is_some_and(|(filter, first)| reads_column(filter, first))
    }

    fn conjuncts(&self) -> &'a [Expr] {
        self.filter.map(Expr::conjuncts).unwrap_or_default()
    }

    /// The number of primary or unique keys that the filter fixes.
    pub fn keys(&self) -> Option<usize> {
        match choose(&self.scan.table, self.filter, &Wish::default(), self.choice(), self.context) {
            Ok(Access::Keys(keys)) => Some(keys.len()),
            Ok(Access::Unique(unique)) => Some(unique.entries.len()),
            _ => None,
        }
    }

    fn intervals(&self, index: usize, allows_exclusions: bool) -> Intervals {
        let (table, context) = (&self.scan.table, self.context);
        let index = &table.schema.indexes[index];
        let derivation =
            Derivation { table, index, ranges_max: KEYS_MAX, allows_exclusions, not_null: None, context };
        derivation.of(self.filter).unwrap_or_default()
    }

    fn candidate(&self, index: usize, intervals: &Intervals, is_exclusion: bool) -> Candidate {
        let columns = self.columns(index).take(intervals.reach).collect();
        Candidate { index, columns, is_exclusion, has_many_ranges: intervals.ranges.len() > RANGES_MAX / 2 }
    }

    /// The indexes that the filter restricts. One whose restricted columns another's include is left out.
    pub fn candidates(&self) -> Vec<Candidate> {
        let mut found: Vec<Candidate> = Vec::new();
        for index in self.indexes().filter(|index| self.reads_first_column(*index)) {
            let own = [false, true].into_iter().find_map(|is_exclusion| {
                let intervals = self.intervals(index, is_exclusion);
                (intervals.columns > 0).then(|| self.candidate(index, &intervals, is_exclusion))
            });
            let covers = |a: &Candidate, b: &Candidate| {
                includes(&a.columns, &b.columns) && (b.is_exclusion || !a.is_exclusion)
            };
            if let Some(own) = own.filter(|own| !found.iter().any(|other| covers(other, own))) {
                found.retain(|other| !covers(&own, other));
                found.push(own);
            }
        }
        found
    }

    /// The most restricted index that gives this order.
    fn ordering(&self, wish: &Wish) -> Option<Candidate> {
        let table = &self.scan.table;
        let ordered = self.indexes().filter(|_| !wish.order.is_empty()).filter_map(|index| {
            let intervals = self.intervals(index, true);
            direction(table, &table.schema.indexes[index], &intervals.fixed, wish)?;
            Some(self.candidate(index, &intervals, false))
        });
        ordered.max_by_key(|candidate| (candidate.columns.len(), std::cmp::Reverse(candidate.index)))
    }

    /// An index of which the filter restricts a column and does not read the earlier ones, with the fewest of those.
    fn skippable(&self) -> Option<(usize, usize)> {
        let (Scan { table, lock, .. }, filter) = (self.scan, self.filter?);
        let is_restricted = |column: usize| {
            let (restrictor, conjuncts) =
                (Restrictor { table, column, context: self.context }, filter.conjuncts());
            matches!(restrictor.values(conjuncts), Ok(Some(_)))
                || restrictor.restrictions(conjuncts).is_ok_and(|all| all.iter().any(|own| !own.is_exclusion))
        };
        let skippable = self.indexes().filter(|_| *lock == LockMode::None).filter_map(|place| {
            let (index, depth) = (&table.schema.indexes[place], unread_columns(self.scan, filter, place)?);
            let is_usable = truncation(&table.schema, index).is_none()
                && direction(table, index, &[], &self.scan.wish).is_none()
                && self.columns(place).nth(depth).is_some_and(is_restricted);
            is_usable.then_some((place, depth))
        });
        skippable.min_by_key(|(_, depth)| *depth)
    }

    /// The rows that satisfy the conditions on these columns. `matching` rows satisfy all conditions.
    fn rows_within(&self, statistics: &TableStatistics, columns: &[usize], matching: f64) -> f64 {
        let columns: BTreeSet<usize> = columns.iter().copied().collect();
        let (own, others): (Vec<&Expr>, Vec<&Expr>) =
            self.conjuncts().iter().partition(|part| reads_only(part, &columns));
        if others.is_empty() {
            return matching;
        }
        let weaker: Vec<Expr> = others.into_iter().filter_map(|part| weakened(part, &columns)).collect();
        statistics.rows
            * selectivity(statistics, &own.into_iter().chain(&weaker).collect::<Vec<_>>(), self.context)
    }

    /// A table scan, or the cheapest candidate.
    fn cheapest(&self, statistics: &TableStatistics, candidates: &[Candidate], matching: f64) -> Path {
        let (rows, scan) = (statistics.rows, self.scan);
        let mut best = Path { preference: Preference::Table, examined: rows, cost: rows * SCAN_ROW };
        for candidate in candidates {
            let examined = self.rows_within(statistics, &candidate.columns, matching);
            // Rows usually lie in memory in the order of their primary key.
            let is_primary = scan.table.schema.indexes[candidate.index].columns.is_empty();
            let cost = examined * if is_primary { SCAN_ROW } else { FETCH_ROW };
            let is_better = match best.preference {
                Preference::Table if scan.hints.force => true,
                // Its ranges can need a request each.
                _ if candidate.is_exclusion => cost + REQUEST <= best.cost,
                // An index also narrows the range locks of a SERIALIZABLE transaction, so only a large scan does without it.
                Preference::Table => cost <= best.cost || cost < REQUEST,
                _ => cost <= best.cost,
            };
            if is_better {
                best = Path { preference: Preference::Index(candidate.index), examined, cost };
            }
        }
        best
    }

    /// A scan in the order of an index, which stops after `limit` rows.
    fn in_order(
        &self,
        statistics: &TableStatistics,
        ordering: &Candidate,
        limit: f64,
        matching: f64,
    ) -> Path {
        let rows = self.rows_within(statistics, &ordering.columns, matching);
        let examined = rows * (UNEVENNESS * limit / matching).min(1.0);
        Path { preference: Preference::Index(ordering.index), examined, cost: examined * FETCH_ROW }
    }

    /// A scan of ranges for each value of an index's first `depth` columns. Finding a value takes a request, unless the workers do it.
    fn skipping(&self, statistics: &TableStatistics, (index, depth): (usize, usize), matching: f64) -> Path {
        let columns: Vec<usize> = self.columns(index).take(depth + 1).collect();
        let examined = self.rows_within(statistics, &columns, matching);
        let per_value =
            if workers_skip(self.scan, (index, depth), self.context) { WORKER_SKIP } else { REQUEST };
        let cost = (statistics.distinct(&columns[..depth]) + 1.0) * per_value + examined * FETCH_ROW;
        Path { preference: Preference::Index(index), examined, cost }
    }
}
