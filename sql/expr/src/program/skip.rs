//! Lets a scan of an index seek past the entries that its filter rejects because of a later column of the index.
//!
//! With an index on `(site, seq)` and the condition `seq = 77`, a worker reads a few entries of each site instead of all. It decides
//! from the rows that it meets, so the request needs nothing but the filter. Likewise, it seeks past the entries that would only repeat
//! a distinct value of the leading columns.

use std::ops::Bound;

use twofold_proto::{
    catalog::{Index, schema::Schema},
    row::{
        RowRef,
        collation::Collation,
        index::{EntryRange, truncation},
        value::ValueRef,
    },
};

use super::{
    Prepared, Runner,
    condition::{Domain, Test, direct},
    source::{Form, Source},
    stored_test::stored_bounds,
    tree::Output,
};
use crate::{expression::tree::Expr, group::aggregate::Grouping, key::Fold};

/// The rejected rows after which the first place to seek to is computed. A seek follows once two of them agree.
const GAP_MIN: u32 = 2;
const GAP_MAX: u32 = 4096;
/// The gap grows by one after so many seeks, because a seek costs as much as reading dozens of rows.
const SEEKS_PER_GAP: u32 = 8;

/// The duplicates that cost about as much to read as a seek past them.
const DUPLICATES_PER_SEEK: usize = 12;
/// A scan for distinct values leaves so many groups at their first duplicate. It then reads on until it meets a large group again.
const EARLY_SEEKS: u32 = 15;

/// The column that a condition confines to one range, and the inclusive bounds. The extreme values mean an open end.
fn range_of(condition: &Expr) -> Option<(usize, Domain, i64, i64)> {
    let (column, Test::Range { domain, low, high, inside }) = direct(condition, Collation::Binary)? else {
        return None;
    };
    match (inside, low, high) {
        (true, ..) => Some((column, domain, low, high)),
        (false, i64::MIN, _) => Some((column, domain, high.checked_add(1)?, i64::MAX)),
        (false, _, i64::MAX) => Some((column, domain, i64::MIN, low.checked_sub(1)?)),
        _ => None,
    }
}

/// The column by which a worker can skip entries for a condition whose values are constants.
pub fn skipping_column(condition: &Expr) -> Option<usize> {
    range_of(condition).map(|(column, ..)| column)
}

/// How many leading columns of an index determine a row's group, if the program returns nothing but the keys of its groups.
fn distinct_depth(prepared: &Prepared, schema: &Schema, index: &Index) -> Option<usize> {
    let program = prepared.source();
    let Output::Groups(Grouping { keys, aggregates }) = &program.output else { return None };
    if !aggregates.is_empty() || !program.joins.is_empty() || index.has_prefix() {
        return None;
    }
    let depth = |key| {
        let &(Expr::Column(ref at, _), fold) = key else { return None };
        let &(column, sql_type) = program.columns.get(*at)?;
        let position = schema.key_columns(index).iter().position(|own| *own == column)?;
        (fold == Fold::of(sql_type, schema.column(column).collation)).then_some(position + 1)
    };
    keys.iter().try_fold(0, |deepest, key| Some(depth(key)?.max(deepest))).filter(|depth| *depth > 0)
}

#[derive(Debug)]
struct Bounds {
    /// The column's position in the index.
    position: usize,
    source: Source,
    /// In the column's stored unit.
    low: i64,
    high: i64,
}

/// Watches the rows of one step.
#[derive(Debug)]
pub struct Skipper<'s> {
    schema: &'s Schema,
    index: &'s Index,
    /// By ascending position.
    bounds: Vec<Bounds>,
    /// The consecutive rows that were out of bounds since `target` was computed.
    rejected: u32,
    gap: u32,
    seeks: u32,
    target: Option<Vec<u8>>,
    /// See [`distinct_depth`].
    distinct_depth: Option<usize>,
    /// The step's groups and duplicates at the start of the current group, or at the last seek.
    counts: (usize, usize),
    /// What is left of [`EARLY_SEEKS`].
    early_seeks: u32,
}

impl<'s> Skipper<'s> {
    /// `None` unless the program's filter bounds a column of the index other than the first, or it returns distinct values of the index.
    pub fn new(prepared: &Prepared, schema: &'s Schema, index: &'s Index) -> Option<Skipper<'s>> {
        let (program, columns) = (prepared.source(), schema.key_columns(index));
        let bounds = |condition| {
            let (at, domain, low, high) = range_of(condition)?;
            let column = *program.columns.get(at)?;
            let position =
                columns.iter().position(|own| *own == column.0).filter(|position| *position > 0)?;
            let source = Source::all(schema, &[column], 0).ok()?.pop()?;
            let form = if source.form == Form::UInt { Form::Int } else { source.form };
            stored_bounds(form, domain, low, high).map(|(low, high)| Bounds { position, source, low, high })
        };
        let mut bounds: Vec<Bounds> =
            program.filter.iter().filter(|_| columns.len() > 1).filter_map(bounds).collect();
        bounds.sort_by_key(|bounds| bounds.position);
        let distinct_depth = distinct_depth(prepared, schema, index);
        let is_usable =
            (!bounds.is_empty() || distinct_depth.is_some()) && truncation(schema, index).is_none();
        is_usable.then_some(Skipper {
            schema,
            index,
            bounds,
            rejected: 0,
            gap: GAP_MIN,
            seeks: 0,
            target: None,
            distinct_depth,
            counts: (0, 0),
            early_seeks: EARLY_SEEKS,
        })
    }

    /// Takes the next row, and the runner that has just been given it. Returns the entry at which the scan
    /// should continue, if it should skip. No row before that entry and after this one would change the result.
    #[inline]
    pub fn observe(&mut self, row: &RowRef<'_>, runner: &Runner<'_>) -> Option<Vec<u8>> {
        if let Some(depth) = self.distinct_depth
            && self.leaves_group(runner.rows(), runner.duplicates())
        {
            return self.next_entry(row, depth, None);
        }
        let violation = self.bounds.iter().find_map(|bounds| {
            let value = bounds.source.accessor.integer(row)?;
            let value = if value < 0 && bounds.source.form == Form::UInt { i64::MAX } else { value };
            let low = (value < bounds.low).then_some(bounds.low);
            (low.is_some() || value > bounds.high).then_some((bounds.position, low))
        });
        let Some((position, low)) = violation else {
            (self.rejected, self.target) = (0, None);
            return None;
        };
        self.rejected += 1;
        if self.rejected < self.gap {
            return None;
        }
        self.rejected = 0;
        let target = self.next_entry(row, position, low);
        if target.is_some() && target == self.target {
            self.seeks += 1;
            (self.gap, self.target) = (GAP_MAX.min(GAP_MIN + self.seeks / SEEKS_PER_GAP), None);
            return target;
        }
        if target.is_none() || self.target.is_some() {
            // The leading columns change too often for a seek to pay.
            self.gap = GAP_MAX.min(2 * self.gap);
        }
        self.target = target;
        None
    }

    /// Whether to seek past the group of the last row. That row is then a duplicate, so its group is in the result.
    fn leaves_group(&mut self, groups: usize, duplicates: usize) -> bool {
        let needed = if self.early_seeks > 0 { 1 } else { DUPLICATES_PER_SEEK };
        let leaves = groups == self.counts.0 && duplicates >= self.counts.1 + needed;
        if leaves {
            self.early_seeks = self.early_seeks.checked_sub(1).unwrap_or(EARLY_SEEKS);
        }
        if leaves || groups != self.counts.0 {
            self.counts = (groups, duplicates);
        }
        leaves
    }

    /// The first entry with the row's columns before `position` and at least `low` there, or else the first with greater columns.
    fn next_entry(&self, row: &RowRef<'_>, position: usize, low: Option<i64>) -> Option<Vec<u8>> {
        let leading =
            self.schema.key_columns(self.index)[..position].iter().map(|column| row.get(*column).ok());
        let (leading, low) = (leading.collect::<Option<Vec<_>>>()?, low.map(ValueRef::Int));
        let lower = low.as_ref().map_or(Bound::Unbounded, Bound::Included);
        let range = EntryRange::new(self.schema, self.index, &leading, lower, Bound::Unbounded).ok()?;
        if low.is_some() { Some(range.from) } else { range.to }
    }
}
