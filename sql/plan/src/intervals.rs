//! Derives the ranges of an index from a condition.
//!
//! Equalities fix the leading columns, and other conjuncts restrict the next one. An OR yields the union of its branches'
//! ranges. Ranges that touch are joined, so `a > 1 OR (a = 1 AND b > 2)` becomes one range.

use std::{
    cell::Cell,
    ops::{Bound, Deref},
};

use twofold_expr::{
    error::SqlError,
    expression::{Context, tree::Expr},
};
use twofold_proto::{
    catalog::Index,
    row::{
        index::{EntryRange, truncation},
        value::{Value, ValueRef},
    },
};
use twofold_sql_bind::{rewrite::conditions::reads_column, tree::BoundTable};

use super::{
    estimate::without_effects,
    range::columns_of,
    span::{Bounds, Restriction, Restrictor, Span, bound},
};

/// An OR that is nested deeper than this is left to the filter.
const DEPTH_MAX: usize = 8;
/// The conditions and ranges that a derivation may visit, and as many more for each term of its filter. After that, further
/// conditions are left to the filter, so that the time is linear in the filter's size.
const STEPS: usize = 4096;
const STEPS_PER_TERM: usize = 32;
/// The conditions on one column that are compared with its list of values.
const VALUE_CONDITIONS_MAX: usize = 64;

/// The settings of a derivation.
#[derive(Clone, Copy)]
pub struct Derivation<'d> {
    /// The table.
    pub table: &'d BoundTable,
    /// One of its indexes.
    pub index: &'d Index,
    /// A condition that needs more ranges than this is left to the filter.
    pub ranges_max: usize,
    /// Whether a condition such as `<>` may restrict the first column. Only statistics can tell whether that beats a table scan.
    pub allows_exclusions: bool,
    /// A column whose NULLs are not wanted.
    pub not_null: Option<usize>,
    /// The context in which bounds are evaluated.
    pub context: &'d Context<'d>,
}

/// Ranges that contain the entries of all rows for which a condition holds.
#[derive(Default)]
pub struct Intervals {
    /// Ascending and disjoint.
    pub ranges: Vec<EntryRange>,
    /// The number of leading columns that every range restricts.
    pub columns: usize,
    /// The number of leading columns that some range restricts.
    pub reach: usize,
    /// The columns that have a single value.
    pub fixed: Vec<usize>,
}

impl Derivation<'_> {
    /// The ranges for a filter.
    pub fn of(&self, filter: Option<&Expr>) -> Result<Intervals, SqlError> {
        self.within(Vec::new(), filter)
    }

    /// Likewise, among the entries whose leading columns have these values.
    pub fn within(&self, prefix: Vec<Value>, filter: Option<&Expr>) -> Result<Intervals, SqlError> {
        let (position, conjuncts) = (prefix.len(), filter.map(Expr::conjuncts).unwrap_or_default());
        let steps = Cell::new(STEPS + STEPS_PER_TERM * conjuncts.iter().map(terms).sum::<usize>());
        Search { settings: self, steps }.derive(conjuncts, vec![prefix], position, DEPTH_MAX)
    }
}

fn terms(condition: &Expr) -> usize {
    match condition.split_collated().0 {
        Expr::All(parts) => parts.iter().map(terms).sum(),
        Expr::Any(parts) => parts.iter().map(terms).sum(),
        Expr::In(_, list) => list.len(),
        _ => 1,
    }
}

/// A derivation in progress.
struct Search<'s> {
    settings: &'s Derivation<'s>,
    /// What is left of [`STEPS`].
    steps: Cell<usize>,
}

impl<'s> Deref for Search<'s> {
    type Target = Derivation<'s>;

    fn deref(&self) -> &Derivation<'s> {
        self.settings
    }
}

impl Search<'_> {
    fn spend(&self, steps: usize) {
        self.steps.update(|left| left.saturating_sub(steps));
    }

    fn can_go_on(&self) -> bool {
        self.steps.get() > 0
    }

    /// `prefixes` are the possible values of the columns before `position`.
    fn derive(
        &self,
        conjuncts: &[Expr],
        mut prefixes: Vec<Vec<Value>>,
        mut position: usize,
        depth: usize,
    ) -> Result<Intervals, SqlError> {
        let Derivation { table, index, context, .. } = *self.settings;
        self.spend(conjuncts.len() + prefixes.len());
        let is_truncated = truncation(&table.schema, index).is_some();
        let (mut fixed, mut in_parts, mut next) = (Vec::new(), Vec::new(), None);
        for column in columns_of(table, index).skip(position) {
            // A value that is stored in parts has a place of its own, and may match any condition.
            if is_truncated {
                let place = |prefix: &Vec<Value>| EntryRange::in_parts(&table.schema, index, prefix).ok();
                in_parts.extend(prefixes.iter().filter_map(place));
            }
            let restrictor = Restrictor { table, column, context };
            let values = restrictor.values(conjuncts)?;
            let Some(values) = values.filter(|values| prefixes.len() * values.len() <= self.ranges_max)
            else {
                next = Some(restrictor);
                break;
            };
            let values =
                without_effects(context, || self.allowed(values, restrictor, conjuncts, prefixes.first()))?;
            fixed.extend((values.len() == 1).then_some(column));
            let longer = |prefix: &Vec<Value>| {
                let longer = values.iter().map(|value| prefix.iter().chain([value]).cloned().collect());
                longer.collect::<Vec<Vec<Value>>>()
            };
            (prefixes, position) = (prefixes.iter().flat_map(longer).collect(), position + 1);
        }
        // A value that does not fit its column is in no row.
        let ranges = self.united(prefixes.iter().filter_map(|prefix| self.whole(prefix)).collect());
        let mut found = Intervals { ranges, columns: position, reach: position, fixed };
        if let Some(restrictor) = next {
            let ends = self.restrict(&mut found, restrictor, conjuncts, &prefixes)?;
            let following = columns_of(table, index).nth(position + 1).filter(|_| depth > 0 && !is_truncated);
            if following.is_some_and(|column| conjuncts.iter().any(|part| reads_column(part, column))) {
                for ends in ends.into_iter().take_while(|_| self.can_go_on()) {
                    let trimmed =
                        without_effects(context, || self.trimmed(&ends, conjuncts, &prefixes, depth - 1));
                    if let Ok(Some(ranges)) = trimmed {
                        self.narrow(&mut found, &ranges);
                    }
                }
            }
            for part in conjuncts.iter().take_while(|_| depth > 0 && self.can_go_on()) {
                let Expr::Any(branches) = part else { continue };
                // A row need not evaluate every branch, so only the filter reports their warnings and errors.
                let either =
                    without_effects(context, || self.either(branches, &prefixes, position, depth - 1));
                if let Ok(Some(either)) = either
                    && self.narrow(&mut found, &either.ranges)
                {
                    found.columns = found.columns.max(either.columns);
                    found.reach = found.reach.max(either.reach);
                }
            }
        }
        found.ranges.append(&mut in_parts);
        Ok(Intervals { ranges: self.united(found.ranges), ..found })
    }

    /// Those of the values that the first equality gives a column which its other conditions allow too.
    fn allowed(
        &self,
        mut values: Vec<Value>,
        restrictor: Restrictor<'_>,
        conjuncts: &[Expr],
        prefix: Option<&Vec<Value>>,
    ) -> Result<Vec<Value>, SqlError> {
        let is_relevant = |part: &&Expr| reads_column(part, restrictor.column);
        let Some(prefix) = prefix.filter(|_| conjuncts.iter().filter(is_relevant).count() > 1) else {
            return Ok(values);
        };
        let entries = |value: &Value| self.whole(&[prefix, std::slice::from_ref(value)].concat());
        let mut sets: Vec<Vec<EntryRange>> = Vec::new();
        for part in conjuncts.iter().filter(is_relevant).take(VALUE_CONDITIONS_MAX).map(std::slice::from_ref)
        {
            sets.extend(
                restrictor
                    .values(part)?
                    .map(|values| self.united(values.iter().filter_map(entries).collect())),
            );
            for Restriction { spans, .. } in restrictor.restrictions(part)? {
                sets.push(self.ranges(std::slice::from_ref(prefix), &spans));
            }
        }
        let overlaps = |own: &EntryRange, set: &[EntryRange]| {
            let next = set.partition_point(|range| range.to.as_ref().is_some_and(|to| *to <= own.from));
            set.get(next).is_some_and(|range| own.to.as_ref().is_none_or(|to| range.from < *to))
        };
        values.retain(|value| entries(value).is_none_or(|own| sets.iter().all(|set| overlaps(&own, set))));
        Ok(values)
    }

    /// The entries with these prefixes, except those at an included end of the next column's range which later columns rule out.
    /// `a >= 1 AND b >= 2` thus begins at `(1, 2)`.
    fn trimmed(
        &self,
        ends: &Bounds,
        conjuncts: &[Expr],
        prefixes: &[Vec<Value>],
        depth: usize,
    ) -> Result<Option<Vec<EntryRange>>, SqlError> {
        let mut ranges = Vec::new();
        for prefix in prefixes {
            let Some(mut range) = self.whole(prefix) else { continue };
            for (end, is_lower) in [(&ends.lower, true), (&ends.upper, false)] {
                let Some((value, true)) = end else { continue };
                let longer = [prefix, std::slice::from_ref(value)].concat();
                let mut own = self.derive(conjuncts, vec![longer], prefix.len() + 1, depth)?.ranges;
                match (own.is_empty(), is_lower) {
                    (true, _) => return Ok(None),
                    (false, true) => range.from = own.swap_remove(0).from,
                    (false, false) => range.to = own.pop().and_then(|last| last.to),
                }
            }
            ranges.push(range);
        }
        Ok(Some(self.united(ranges)))
    }

    /// Applies the restrictions of the column after the prefixes. Returns the ends of those that are single intervals.
    fn restrict(
        &self,
        found: &mut Intervals,
        restrictor: Restrictor<'_>,
        conjuncts: &[Expr],
        prefixes: &[Vec<Value>],
    ) -> Result<Vec<Bounds>, SqlError> {
        let ranges_of = |spans: &[Span]| self.ranges(prefixes, spans);
        let (position, mut ends) = (found.columns, Vec::new());
        for mut restriction in
            restrictor.restrictions(conjuncts)?.into_iter().take_while(|_| self.can_go_on())
        {
            if (self.allows_exclusions || position > 0 || !restriction.is_exclusion)
                && self.narrow(found, &ranges_of(&restriction.spans))
            {
                (found.columns, found.reach) = (position + 1, position + 1);
                if let [Span::Between(bounds)] = &mut restriction.spans[..] {
                    ends.push(std::mem::take(bounds));
                }
            }
        }
        if self.not_null == Some(restrictor.column) {
            self.narrow(found, &ranges_of(&[Span::NotNull]));
        }
        Ok(ends)
    }

    /// The union of the branches' ranges; `None` unless each branch restricts the column at `position`.
    fn either(
        &self,
        branches: &[Expr],
        prefixes: &[Vec<Value>],
        position: usize,
        depth: usize,
    ) -> Result<Option<Intervals>, SqlError> {
        let mut all = Intervals::default();
        // This bounds the work, which is done for each prefix in each branch.
        if branches.is_empty() || prefixes.len() * branches.len() > 2 * self.ranges_max {
            return Ok(None);
        }
        for branch in branches {
            if self.is_never(branch) {
                continue;
            }
            let mut own = self.derive(branch.conjuncts(), prefixes.to_vec(), position, depth)?;
            all.ranges.append(&mut own.ranges);
            if own.columns == position || all.ranges.len() > 2 * self.ranges_max {
                return Ok(None);
            }
            all.columns = if all.columns == 0 { own.columns } else { all.columns.min(own.columns) };
            all.reach = all.reach.max(own.reach);
        }
        Ok((all.columns > 0).then(|| Intervals { ranges: self.united(all.ranges), ..all }))
    }

    /// Whether a constant disables a branch, as in `? IS NULL OR a = ?`.
    fn is_never(&self, branch: &Expr) -> bool {
        let is_false = |part: &Expr| {
            matches!(without_effects(self.context, || part.holds(&[], self.context)), Ok(false))
        };
        branch.conjuncts().iter().any(|part| part.is_constant() && is_false(part))
    }

    /// Keeps only what is also in `others`, unless that needs too many ranges. Returns whether it did.
    fn narrow(&self, found: &mut Intervals, others: &[EntryRange]) -> bool {
        self.spend(found.ranges.len() + others.len());
        let common = intersection(&found.ranges, others);
        let fits = common.len() <= self.ranges_max;
        if fits {
            found.ranges = common;
        }
        fits
    }
}

impl Derivation<'_> {
    /// The same entries as ascending ranges that do not overlap. Ranges that touch are joined too, except in a global index, which
    /// looks up each value separately.
    fn united(&self, mut ranges: Vec<EntryRange>) -> Vec<EntryRange> {
        let is_global = self.index.is_global();
        ranges.retain(|range| !range.is_empty());
        ranges.sort_unstable_by(|a, b| a.from.cmp(&b.from));
        ranges.dedup_by(|next, kept| {
            let joins =
                kept.to.as_ref().is_none_or(|end| next.from < *end || next.from == *end && !is_global);
            if joins && ends_first(kept, next) {
                kept.to = next.to.take();
            }
            joins
        });
        ranges
    }

    fn between(&self, prefix: &[Value], lower: Bound<&Value>, upper: Bound<&Value>) -> Option<EntryRange> {
        EntryRange::new(&self.table.schema, self.index, prefix, lower, upper).ok()
    }

    /// The entries that begin with these values.
    pub fn whole(&self, prefix: &[Value]) -> Option<EntryRange> {
        self.between(prefix, Bound::Unbounded, Bound::Unbounded)
    }

    /// The entries that begin with one of the prefixes, and whose next column may be in one of the spans.
    fn ranges(&self, prefixes: &[Vec<Value>], spans: &[Span]) -> Vec<EntryRange> {
        let all = prefixes.iter().flat_map(|prefix| spans.iter().map(move |span| (prefix, span)));
        self.united(
            all.filter_map(|(prefix, span)| self.range(prefix, span).or_else(|| self.whole(prefix)))
                .collect(),
        )
    }

    /// The entries with this prefix whose next column is in a span; `None` if the index cannot express it.
    fn range(&self, prefix: &[Value], span: &Span) -> Option<EntryRange> {
        match span {
            Span::Between(bounds) => self.between(prefix, bound(&bounds.lower), bound(&bounds.upper)),
            Span::NotNull => {
                let nulls = self.whole(&[prefix, &[ValueRef::Null]].concat())?;
                Some(EntryRange { from: nulls.to?, to: self.whole(prefix)?.to })
            }
            Span::Prefix(start) => {
                let longer: Value = match start {
                    ValueRef::Text(text) => format!("{text}a").into(),
                    other => [other.as_bytes()?, b"a"].concat().into(),
                };
                // The bytes that both entries share exclude the padding and the end mark of the shorter string.
                let entry =
                    |value| Some(self.between(prefix, Bound::Included(value), Bound::Unbounded)?.from);
                let shared = entry(start)?.into_iter().zip(entry(&longer)?).take_while(|(a, b)| a == b);
                Some(beginning_with(shared.map(|(byte, _)| byte).collect()))
            }
        }
    }
}

/// The entries that begin with these bytes.
fn beginning_with(from: Vec<u8>) -> EntryRange {
    let last = from.iter().rposition(|byte| *byte != u8::MAX);
    EntryRange { to: last.map(|last| [&from[..last], &[from[last] + 1]].concat()), from }
}

/// Whether the first range ends no later than the second.
fn ends_first(a: &EntryRange, b: &EntryRange) -> bool {
    b.to.as_ref().is_none_or(|end| a.to.as_ref().is_some_and(|own| own <= end))
}

/// The entries that are in both of two results of [`Derivation::united`].
fn intersection<'r>(mut a: &'r [EntryRange], mut b: &'r [EntryRange]) -> Vec<EntryRange> {
    let mut common = Vec::new();
    while let (Some(first), Some(second)) = (a.first(), b.first()) {
        let (ending, rest) = if ends_first(first, second) { (first, &mut a) } else { (second, &mut b) };
        let from = (&first.from).max(&second.from);
        if ending.to.as_ref().is_none_or(|to| from < to) {
            common.push(EntryRange { from: from.clone(), to: ending.to.clone() });
        }
        *rest = &rest[1..];
    }
    common
}
