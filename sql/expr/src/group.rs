//! Hash aggregation. Workers build partial groups, and the API node merges them or aggregates rows itself.

mod accumulator;
pub mod aggregate;
mod concat;
mod state;
mod sum;
#[cfg(test)]
mod tests;

use std::{
    borrow::Cow,
    cmp::Ordering,
    mem::take,
    ops::{Deref, Range},
};

pub use self::accumulator::RunningAggregate;
use self::state::States;
use crate::{
    batch::Batch,
    budget::STATEMENT_MAX,
    error::{SqlError, codes},
    expression::{Context, tree::Expr},
    key::{self, Fold, KeyTable},
    value::Datum,
};

/// The size of [`GroupTable::recent`].
const RECENT: usize = 256;

/// Groups, numbered in order of appearance. A group shows the key values of its first row, which is the least one if
/// the rows have [ranks](crate::aggregate::AggregateKind::Rank).
///
/// [`aggregate::Aggregate::distinct`] is not applied here: the caller removes duplicates and calls [`GroupTable::add_to`].
#[derive(Debug)]
pub struct GroupTable<G> {
    grouping: G,
    /// The folded keys.
    table: KeyTable,
    /// The keys as the groups show them, if they are folded.
    shown: Option<Batch>,
    /// The positions of the keys in an input row, if all keys are columns.
    columns: Option<Vec<usize>>,
    /// Group numbers by the hash of the unfolded keys. A hit saves computing sort keys.
    recent: Vec<u32>,
    /// See [`aggregate::Grouping::unranked`].
    unranked: usize,
    /// One entry per aggregate.
    states: Vec<States>,
    /// The bytes of all states of one new group.
    state_bytes: usize,
    /// The bytes of `shown` and `states`.
    bytes: usize,
    /// Buffers for the keys of the current row.
    values: Vec<Datum>,
    folded: Vec<Datum>,
}

impl<G: Deref<Target = aggregate::Grouping>> GroupTable<G> {
    /// No groups yet.
    pub fn new(grouping: G) -> GroupTable<G> {
        let width = grouping.keys.len();
        let folds = grouping.keys.iter().any(|(_, folding)| *folding != Fold::None);
        let column = |(key, _): &(Expr, Fold)| {
            if let Expr::Column(index, _) = key { Some(*index) } else { None }
        };
        let states: Vec<States> = grouping.aggregates.iter().map(States::new).collect();
        GroupTable {
            table: KeyTable::new(width),
            shown: folds.then(|| Batch::new(width)),
            columns: grouping.keys.iter().map(column).collect(),
            recent: vec![u32::MAX; if folds { RECENT } else { 0 }],
            unranked: grouping.unranked(),
            state_bytes: states.iter().map(States::group_bytes).sum(),
            states,
            bytes: 0,
            values: vec![Datum::Null; width],
            folded: vec![Datum::Null; width],
            grouping,
        }
    }

    /// Keeps a rank if it is the group's least so far, and returns whether it is. `part` returns one of its values.
    fn lower_rank<'v>(
        &mut self,
        group: usize,
        part: impl Fn(usize, &aggregate::Aggregate) -> Result<Cow<'v, Datum>, SqlError>,
    ) -> Result<bool, SqlError> {
        let (ranks, states) = (&self.grouping.aggregates[self.unranked..], &mut self.states[self.unranked..]);
        let mut is_lower = matches!(states.last(), Some(States::Values(least)) if least[group].is_null());
        for (at, (rank, states)) in ranks.iter().zip(states).enumerate() {
            let (States::Values(least), value) = (states, part(at, rank)?) else { return Err(malformed()) };
            if !is_lower {
                match state::order(rank, &value, &least[group]) {
                    Ordering::Greater => return Ok(false),
                    order => is_lower = order.is_lt(),
                }
            }
            if is_lower {
                self.bytes += value.bytes().saturating_sub(least[group].bytes());
                least[group].assign(&value);
            }
        }
        Ok(is_lower)
    }

    fn show(&mut self, group: usize, keys: &[Datum]) {
        for (shown, key) in self.shown.iter_mut().flat_map(|shown| shown.row_mut(group)).zip(keys) {
            self.bytes += key.bytes().saturating_sub(shown.bytes());
            shown.assign(key);
        }
    }

    #[inline(never)]
    fn show_if_first(&mut self, group: usize, row: &[Datum], context: &Context<'_>) -> Result<(), SqlError> {
        let part = |_, rank: &aggregate::Aggregate| match &rank.argument {
            Some(Expr::Column(at, _)) if let Some(value) = row.get(*at) => Ok(Cow::Borrowed(value)),
            other => other.as_ref().ok_or_else(malformed)?.evaluate(row, context).map(Cow::Owned),
        };
        if self.lower_rank(group, part)? {
            // Computed keys are still in the buffer.
            let mut keys = take(&mut self.values);
            if self.columns.is_some() {
                for ((key, _), value) in self.grouping.keys.iter().zip(&mut keys) {
                    key.evaluate_into(row, context, value)?;
                }
            }
            self.show(group, &keys);
            self.values = keys;
        }
        Ok(())
    }

    /// Finds or makes the row's group and adds the row to all aggregates that are not `distinct`. Returns the group's number.
    ///
    /// # Errors
    /// Those of the expressions, and 1690 if a sum overflows.
    pub fn add(&mut self, row: &[Datum], context: &Context<'_>) -> Result<usize, SqlError> {
        let (group, before) = (self.group_of_row(row, context)?, self.bytes);
        for (aggregate, states) in self.grouping.aggregates[..self.unranked].iter().zip(&mut self.states) {
            if !aggregate.distinct {
                states.add(aggregate, group, row, context, &mut self.bytes)?;
            }
            // The caller checks its budget only between rows, and each aggregate can keep a large value of this one.
            if self.bytes > before + STATEMENT_MAX {
                context.keep().more(self.bytes - before)?;
            }
        }
        if self.unranked < self.states.len() {
            self.show_if_first(group, row, context)?;
        }
        Ok(group)
    }

    /// Finds or makes the row's group and adds the row to one aggregate only.
    ///
    /// # Errors
    /// As [`GroupTable::add`].
    pub fn add_to(&mut self, aggregate: usize, row: &[Datum], context: &Context<'_>) -> Result<(), SqlError> {
        let group = self.group_of_row(row, context)?;
        self.states[aggregate].add(&self.grouping.aggregates[aggregate], group, row, context, &mut self.bytes)
    }

    /// Merges a row of [`GroupTable::take_partial`].
    ///
    /// # Errors
    /// 1815 if the row is malformed, and 1690 if a sum overflows.
    pub fn merge(&mut self, partial: &[Datum], context: &Context<'_>) -> Result<(), SqlError> {
        if partial.len() != self.grouping.partial_width() {
            return Err(malformed());
        }
        let (keys, mut rest) = partial.split_at(self.grouping.keys.len());
        let group = self.group_of_keys(keys);
        for (aggregate, states) in self.grouping.aggregates[..self.unranked].iter().zip(&mut self.states) {
            let state;
            (state, rest) = rest.split_at(state::width(aggregate.kind));
            states.merge(aggregate, group, state, context, &mut self.bytes)?;
        }
        if !rest.is_empty() && self.lower_rank(group, |at, _| Ok(Cow::Borrowed(&rest[at])))? {
            self.show(group, keys);
        }
        Ok(())
    }

    /// Makes the one group of a grouping without keys, if no row has.
    pub fn ensure_group(&mut self) {
        if self.grouping.keys.is_empty() {
            self.group_of_keys(&[]);
        }
    }

    /// The number of groups.
    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// Whether there are no groups.
    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// The approximate memory of the groups in bytes. Takes constant time, and does not decrease when groups are taken.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.table.bytes() + self.bytes
    }

    /// Moves out the partial rows of these groups. Each group can be taken once.
    pub fn take_partial(&mut self, groups: Range<usize>) -> Batch {
        let (width, len) = (self.grouping.partial_width(), groups.len());
        let mut values = Vec::with_capacity(width * len);
        for group in groups {
            self.take_keys(group, &mut values);
            for (aggregate, states) in self.grouping.aggregates.iter().zip(&mut self.states) {
                states.take_partial(aggregate, group, &mut values);
            }
        }
        Batch::from_values(width, len, values)
    }

    /// Moves out the results of these groups: the keys, then one value per aggregate. Each group can be taken once.
    ///
    /// # Errors
    /// Warnings that are errors in this context, and 1690 for a result that does not fit its type.
    pub fn take_final(&mut self, groups: Range<usize>, context: &Context<'_>) -> Result<Batch, SqlError> {
        let (width, len) = (self.grouping.keys.len() + self.states.len(), groups.len());
        let mut values = Vec::with_capacity(width * len);
        for group in groups {
            self.take_keys(group, &mut values);
            for (aggregate, states) in self.grouping.aggregates.iter().zip(&mut self.states) {
                values.push(states.take_final(aggregate, group, context)?);
            }
        }
        Ok(Batch::from_values(width, len, values))
    }

    fn take_keys(&mut self, group: usize, out: &mut Vec<Datum>) {
        let keys = self.shown.as_mut().unwrap_or(self.table.keys_mut());
        out.extend(keys.row_mut(group).iter_mut().map(take));
    }

    #[inline]
    fn group_of_row(&mut self, row: &[Datum], context: &Context<'_>) -> Result<usize, SqlError> {
        let mut slot = None;
        match (self.columns.as_deref(), &self.shown) {
            (Some([]), _) if !self.is_empty() => return Ok(0),
            (Some(&[column]), None) if column < row.len() => {
                return Ok(self.group_of_keys(&row[column..=column]));
            }
            (Some(columns), Some(shown)) => {
                let keys = columns.iter().map(|column| row.get(*column).unwrap_or(&Datum::Null));
                let index = *slot.insert(key::hash_each(keys.clone()) as usize % RECENT);
                let group = self.recent[index] as usize;
                if group < shown.len() && keys.zip(shown.row(group)).all(|(a, b)| is_identical(a, b)) {
                    return Ok(group);
                }
            }
            _ => {}
        }
        for ((key, _), value) in self.grouping.keys.iter().zip(&mut self.values) {
            key.evaluate_into(row, context, value)?;
        }
        let values = take(&mut self.values);
        let group = self.group_of_keys(&values);
        self.values = values;
        if let Some(index) = slot {
            self.recent[index] = group as u32;
        }
        Ok(group)
    }

    fn group_of_keys(&mut self, keys: &[Datum]) -> usize {
        let (group, is_new) = if self.shown.is_some() {
            for ((value, (_, fold)), folded) in keys.iter().zip(&self.grouping.keys).zip(&mut self.folded) {
                fold.apply_into(value, folded);
            }
            self.table.insert(&self.folded)
        } else {
            self.table.insert(keys)
        };
        if is_new {
            if let Some(shown) = &mut self.shown {
                shown.push(keys.iter().cloned());
                self.bytes += keys.iter().map(Datum::bytes).sum::<usize>();
            }
            self.states.iter_mut().for_each(States::push);
            self.bytes += self.state_bytes;
        }
        group
    }
}

/// Whether two values are certain to fold to equal keys. Text is folded and binary strings are not, so they must not mix.
#[inline]
fn is_identical(a: &Datum, b: &Datum) -> bool {
    std::mem::discriminant(a) == std::mem::discriminant(b) && key::equal_values(a, b)
}

fn malformed() -> SqlError {
    SqlError::new(codes::INTERNAL, "Internal error: malformed partial aggregate")
}
