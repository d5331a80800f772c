//! The result that a step collects.

use std::{cmp::Ordering, mem::take};

use super::tree::Output;
use crate::{
    aggregate::AggregateKind,
    batch::Batch,
    codec::{put_batch, put_datum, put_length},
    error::{SqlError, codes},
    expression::{Context, tree::Expr},
    group::{
        GroupTable, RunningAggregate,
        aggregate::{Aggregate, Grouping},
    },
    sort::{SortKey, compare_rows, merge_sort},
    value::Datum,
};

/// The most that one row may add to the result, in bytes. It keeps a reply within the size of a message.
pub(super) const ROW_BYTES_MAX: usize = 16 << 20;
/// Counted for each encoded value and row, because they take much more memory once they are decoded.
const OVERHEAD: usize = 8;
/// The first size of the buffer for encoded rows.
const FIRST_BYTES: usize = 1000;
/// A step stops grouping if so many rows have made nearly as many groups. Hashing would cost more than it saves.
const TRIAL_ROWS: usize = 256;
const TRIAL_GROUPS_MAX: usize = TRIAL_ROWS - TRIAL_ROWS / 32;

#[derive(Debug)]
pub(super) enum Sink<'p> {
    /// Rows are encoded at once, which saves copying their values.
    Rows {
        values: &'p [Expr],
        encoded: Vec<u8>,
        len: usize,
    },
    Top(Top<'p>),
    Groups {
        grouping: &'p Grouping,
        groups: GroupTable<&'p Grouping>,
        added: usize,
    },
    Ungrouped(Ungrouped<'p>),
    /// The rows for a lone `COUNT(*)`.
    Count(i64),
}

fn is_lone_count(grouping: &Grouping) -> bool {
    grouping.keys.is_empty()
        && matches!(
            grouping.aggregates[..],
            [Aggregate { kind: AggregateKind::Count, argument: None, distinct: false, .. }]
        )
}

impl<'p> Sink<'p> {
    pub fn new(output: &'p Output) -> Sink<'p> {
        match output {
            Output::Rows(values) => Sink::Rows { values, encoded: Vec::with_capacity(FIRST_BYTES), len: 0 },
            Output::Top { values, order, count } => Sink::Top(Top {
                values,
                order,
                count: *count as usize,
                rows: Batch::new(values.len()),
                is_pruned: false,
                bytes: 0,
                candidate: vec![Datum::Null; values.len()],
                is_key: order.iter().fold(vec![false; values.len()], |mut is_key, key| {
                    is_key[key.column] = true;
                    is_key
                }),
            }),
            Output::Groups(grouping) if is_lone_count(grouping) => Sink::Count(0),
            Output::Groups(grouping) => {
                Sink::Groups { grouping, groups: GroupTable::new(grouping), added: 0 }
            }
        }
    }

    /// Adds a row. Returns the number of bytes copied.
    #[inline]
    pub fn push(&mut self, row: &[Datum], context: &Context<'_>) -> Result<usize, SqlError> {
        match self {
            Sink::Rows { values, encoded, len } => {
                let start = encoded.len();
                for value in *values {
                    put_value(value, row, context, encoded)?;
                    check_size(encoded.len() - start)?;
                }
                *len += 1;
                Ok(encoded.len() - start)
            }
            Sink::Top(top) => top.push(row, context),
            Sink::Groups { grouping, groups, added } => {
                let before = groups.bytes();
                groups.add(row, context)?;
                let copied = check_size(groups.bytes().saturating_sub(before))?;
                *added += 1;
                if *added == TRIAL_ROWS && groups.len() > TRIAL_GROUPS_MAX {
                    *self = Sink::Ungrouped(Ungrouped::after(grouping, groups));
                }
                Ok(copied)
            }
            Sink::Ungrouped(ungrouped) => ungrouped.push(row, context),
            Sink::Count(rows) => {
                *rows += 1;
                Ok(0)
            }
        }
    }

    pub fn len(&self) -> usize {
        match self {
            Sink::Rows { len, .. } => *len,
            Sink::Top(top) => top.rows.len(),
            Sink::Groups { groups, .. } => groups.len(),
            Sink::Ungrouped(ungrouped) => ungrouped.len,
            Sink::Count(rows) => usize::from(*rows > 0),
        }
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        match self {
            Sink::Rows { values, encoded, len } => encoded.len() + len * (values.len() + 1) * OVERHEAD,
            Sink::Top(top) => top.bytes,
            Sink::Count(rows) => usize::from(*rows > 0) * size_of::<Datum>(),
            Sink::Groups { groups, .. } => groups.bytes(),
            Sink::Ungrouped(Ungrouped { width, encoded, len, .. }) => {
                encoded.len() + len * (width + 1) * OVERHEAD
            }
        }
    }

    /// Appends the result as a batch.
    pub fn encode(self, out: &mut Vec<u8>) {
        match self {
            Sink::Rows { values, encoded, len } => put_encoded(values.len(), len, &encoded, out),
            Sink::Ungrouped(Ungrouped { width, encoded, len, .. }) => put_encoded(width, len, &encoded, out),
            Sink::Count(0) => put_batch(&Batch::new(1), out),
            Sink::Count(rows) => put_batch(&Batch::from_values(1, 1, vec![Datum::Int(rows)]), out),
            Sink::Top(mut top) => {
                top.prune();
                put_batch(&top.rows, out);
            }
            Sink::Groups { mut groups, .. } => put_batch(&groups.take_partial(0..groups.len()), out),
        }
    }
}

fn put_encoded(width: usize, len: usize, values: &[u8], out: &mut Vec<u8>) {
    put_length(width, out);
    put_length(len, out);
    out.extend_from_slice(values);
}

#[inline]
fn put_value(value: &Expr, row: &[Datum], context: &Context<'_>, out: &mut Vec<u8>) -> Result<(), SqlError> {
    match value {
        Expr::Column(column, _) => put_datum(&row[*column], out),
        _ => put_datum(&value.evaluate(row, context)?, out),
    }
    Ok(())
}

#[inline]
fn check_size(bytes: usize) -> Result<usize, SqlError> {
    if bytes <= ROW_BYTES_MAX { Ok(bytes) } else { Err(too_large()) }
}

#[cold]
fn too_large() -> SqlError {
    let text =
        format!("Out of sort memory: a row that a data node returns can have at most {ROW_BYTES_MAX} bytes");
    SqlError::new(codes::OUT_OF_SORT_MEMORY, text)
}

/// Encoded partial groups, to which each further row is added as a group of its own.
#[derive(Debug)]
pub(super) struct Ungrouped<'p> {
    grouping: &'p Grouping,
    accumulators: Vec<RunningAggregate<&'p Aggregate>>,
    /// A buffer for the state of one aggregate.
    state: Vec<Datum>,
    width: usize,
    encoded: Vec<u8>,
    len: usize,
}

impl<'p> Ungrouped<'p> {
    #[cold]
    fn after(grouping: &'p Grouping, groups: &mut GroupTable<&'p Grouping>) -> Ungrouped<'p> {
        let (partials, mut encoded) = (groups.take_partial(0..groups.len()), Vec::new());
        partials.values().iter().for_each(|value| put_datum(value, &mut encoded));
        let accumulators = grouping.aggregates.iter().map(RunningAggregate::new).collect();
        Ungrouped {
            grouping,
            accumulators,
            state: Vec::new(),
            width: partials.width(),
            encoded,
            len: partials.len(),
        }
    }

    fn push(&mut self, row: &[Datum], context: &Context<'_>) -> Result<usize, SqlError> {
        let start = self.encoded.len();
        for (key, _) in &self.grouping.keys {
            put_value(key, row, context, &mut self.encoded)?;
            check_size(self.encoded.len() - start)?;
        }
        for (aggregate, accumulator) in self.grouping.aggregates.iter().zip(&mut self.accumulators) {
            if !aggregate.distinct {
                accumulator.add(row, context)?;
            }
            accumulator.take_partial(&mut self.state);
            self.state.iter().for_each(|value| put_datum(value, &mut self.encoded));
            check_size(self.encoded.len() - start)?;
        }
        self.len += 1;
        Ok(self.encoded.len() - start)
    }
}

/// The first `count` rows of an order, and some candidates that arrived since the last pruning.
#[derive(Debug)]
pub(super) struct Top<'p> {
    values: &'p [Expr],
    order: &'p [SortKey],
    count: usize,
    rows: Batch,
    /// Whether the first `count` rows are sorted, so that the last of them rejects later rows.
    is_pruned: bool,
    bytes: usize,
    /// Holds the sort keys of the current row.
    candidate: Vec<Datum>,
    /// For each value, whether the order has it.
    is_key: Vec<bool>,
}

impl Top<'_> {
    /// The first key of the last row that can be returned, if there are enough rows and it is a DOUBLE.
    pub fn last_score(&self) -> Option<f64> {
        let last = self.count.checked_sub(1).filter(|_| self.is_pruned)?;
        if let Datum::Double(score) = self.rows.row(last)[self.order.first()?.column] {
            Some(score)
        } else {
            None
        }
    }

    /// How a row with this first key compares with that row, in the direction of the order.
    pub fn compare_score(&self, score: f64) -> Option<Ordering> {
        let order = score.partial_cmp(&self.last_score()?)?;
        Some(if self.order[0].descending { order.reverse() } else { order })
    }

    /// Whether the further keys of a row put it before the last one. There must be a [`Top::last_score`].
    pub fn wins_tie(&mut self, row: &[Datum], context: &Context<'_>) -> bool {
        let further = &self.order[1..];
        let mut evaluate = |key: &SortKey| {
            self.values[key.column].evaluate_into(row, context, &mut self.candidate[key.column])
        };
        further.iter().any(|key| evaluate(key).is_err())
            || compare_rows(&self.candidate, self.rows.row(self.count - 1), further).is_lt()
    }

    fn push(&mut self, row: &[Datum], context: &Context<'_>) -> Result<usize, SqlError> {
        let Some(last) = self.count.checked_sub(1) else { return Ok(0) };
        // Most rows lose by their first key, which then need not be copied.
        if let (true, Some(key)) = (self.is_pruned, self.order.first())
            && let Expr::Column(column, _) = self.values[key.column]
            && row[column].sort_order(&self.rows.row(last)[key.column])
                == if key.descending { Ordering::Less } else { Ordering::Greater }
        {
            return Ok(0);
        }
        for key in self.order {
            self.values[key.column].evaluate_into(row, context, &mut self.candidate[key.column])?;
        }
        if self.is_pruned && compare_rows(&self.candidate, self.rows.row(last), self.order).is_ge() {
            return Ok(0);
        }
        let mut bytes = OVERHEAD;
        let columns = self.values.iter().zip(&mut self.candidate).zip(&self.is_key);
        self.rows.try_push(columns.map(|((expr, key), is_key)| {
            let value = if *is_key { take(key) } else { expr.evaluate(row, context)? };
            bytes = check_size(bytes + value.bytes())?;
            Ok::<_, SqlError>(value)
        }))?;
        self.bytes += bytes;
        if self.rows.len() / 2 >= self.count {
            self.prune();
        }
        Ok(bytes)
    }

    fn prune(&mut self) {
        if self.rows.len() <= self.count {
            return;
        }
        let compare = |a, b| compare_rows(self.rows.row(a), self.rows.row(b), self.order);
        let mut kept = Batch::with_capacity(self.rows.width(), self.rows.len());
        for index in merge_sort((0..self.rows.len()).collect(), compare).into_iter().take(self.count) {
            kept.push(self.rows.row_mut(index).iter_mut().map(take));
        }
        (self.bytes, self.rows, self.is_pruned) = (kept.bytes() + self.count * OVERHEAD, kept, true);
    }
}
